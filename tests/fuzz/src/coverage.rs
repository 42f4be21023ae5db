//! Runs a target under libFuzzer, which keeps the inputs that reach new code and changes them further.
//!
//! The fuzzer is the crate's own test program, so a target can use private items and test helpers.
//! `cargo xtask fuzz` compiles that program with LLVM's coverage counters, and starts one test.
//!
//! An input is eight bytes of a seed, for the random choices of the target, and then its bytes.

use std::cell::RefCell;
use std::ffi::{CString, c_char, c_int};
use std::path::PathBuf;

use crate::{Rng as _, SeededRng, watchdog};

/// Generated inputs with which a corpus starts.
const SEEDS: u64 = 200;

type Target = Box<dyn FnMut(&[u8])>;

thread_local! {
    /// libFuzzer's callback has no argument for a closure.
    static TARGET: RefCell<Option<Target>> = const { RefCell::new(None) };
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    TARGET.with_borrow_mut(|target| target.as_mut().expect("it is set before the start")(input));
});

/// What `cargo xtask fuzz` asks for.
pub(crate) struct Session {
    /// libFuzzer's command line, one argument on each line.
    arguments: String,
    /// The directory for the generated inputs; `None` to repeat one input.
    seeds: Option<PathBuf>,
}

impl Session {
    pub(crate) fn from_environment() -> Option<Session> {
        let arguments = std::env::var("LIBFUZZER_ARGUMENTS").ok()?;
        Some(Session { arguments, seeds: std::env::var_os("LIBFUZZER_SEEDS").map(PathBuf::from) })
    }

    /// Ends the process: with 0 when the time is over, otherwise after it has saved the input.
    pub(crate) fn run(
        self,
        name: &'static str,
        mut generate: impl FnMut(&mut SeededRng) -> Vec<u8>,
        mut check: impl FnMut(&mut SeededRng, &[u8]) -> bool + 'static,
    ) -> ! {
        if let Some(directory) = &self.seeds {
            for seed in 0..SEEDS {
                let mut rng = SeededRng::new(seed);
                let input = [&rng.next_u64().to_le_bytes()[..], &generate(&mut rng)].concat();
                std::fs::write(directory.join(seed.to_string()), input).expect("a new file");
            }
        }
        // libFuzzer's own timeout is a signal, which it ignores on the main thread of the test harness.
        let watchdog = watchdog(move |_| format!("fuzz {name} hangs"));
        TARGET.set(Some(Box::new(move |input| {
            if let Some((seed, bytes)) = input.split_first_chunk() {
                let seed = u64::from_le_bytes(*seed);
                watchdog.send(seed).expect("the watchdog runs");
                check(&mut SeededRng::new(seed), bytes);
            }
        })));
        std::process::exit(drive(std::iter::once(name).chain(self.arguments.lines())))
    }
}

#[expect(unsafe_code, reason = "libfuzzer-sys has no binding for a program with its own `main`")]
fn drive<'a>(arguments: impl Iterator<Item = &'a str>) -> c_int {
    type Callback = unsafe extern "C" fn(*const u8, usize) -> c_int;
    unsafe extern "C" {
        fn LLVMFuzzerRunDriver(
            argc: *mut c_int,
            argv: *mut *mut *mut c_char,
            test: Callback,
        ) -> c_int;
        /// libfuzzer-sys defines it, and calls the body of `fuzz_target!`.
        fn LLVMFuzzerTestOneInput(data: *const u8, size: usize) -> c_int;
    }
    let to_c = |argument| CString::new(argument).expect("a variable has no NUL").into_raw();
    let mut pointers: Vec<*mut c_char> = arguments.map(to_c).collect();
    let mut count = c_int::try_from(pointers.len()).expect("a few arguments");
    pointers.push(std::ptr::null_mut());
    let mut argv = pointers.as_mut_ptr();
    // SAFETY: `argv` has `count` strings that are never freed and a null pointer, as that of `main`.
    unsafe { LLVMFuzzerRunDriver(&raw mut count, &raw mut argv, LLVMFuzzerTestOneInput) }
}
