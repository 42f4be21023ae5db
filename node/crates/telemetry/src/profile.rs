//! CPU profiles in the format of Go's pprof.
//!
//! The crate `pprof` takes the samples: the kernel sends `SIGPROF` to the running thread after every
//! 10 ms of CPU time, and the handler unwinds its stack. `symbols` then finds the names of the
//! functions, and `format` encodes the result. All of this but the handler runs on one thread of its
//! own.
//!
//! The handler skips a sample that interrupts the C library, and therefore each one in a system call.
//! `threads` measures the CPU time of each thread, and the profile shows the difference as
//! [`UNSAMPLED`], so that its percentages are those of the whole process.
//!
//! After a profile the timer is off and `SIGPROF` is ignored, but `pprof` keeps an empty table for
//! the next one; see [`PROFILE_MEMORY_BYTES_MIN`].

mod format;
mod symbols;
mod threads;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::oneshot;

use self::format::Builder;
use self::symbols::Symbols;

/// The longest profile. Each different stack takes 4 KiB until the profile ends.
pub const PROFILE_DURATION_MAX: Duration = Duration::from_secs(300);

/// The memory that a profile may need for a moment. The table of `pprof` takes about 70 MiB and exists
/// twice, and a program with debug information needs 100 to 200 MiB to load that.
pub const PROFILE_PEAK_BYTES: usize = 352 * 1024 * 1024;

/// The memory of a process that may be profiled. Its clients can take much at any moment, so the peak
/// of a profile must leave room.
pub const PROFILE_MEMORY_BYTES_MIN: usize = 512 * 1024 * 1024;

/// Samples per second of CPU time, as in Go. `/proc` reports CPU time in the same unit.
const FREQUENCY: i32 = 100;

/// Parts of the names of libraries in which no stack is unwound. The unwinder uses their locks, so
/// it could deadlock there, and not all of their code has unwind tables.
const BLOCKLIST: [&str; 7] =
    ["/libc.so", "/libc-", "/libgcc_s", "/libpthread", "/ld-linux", "/ld-2.", "vdso"];

/// The name under which a profile shows the CPU time that has no samples.
const UNSAMPLED: &str = "[kernel and C library]";

/// The signal handler of `pprof`.
const HANDLER: &[u8] = b"perf_signal_handler";

/// `pprof` iterates over its table with a recursion of 4096 levels.
const STACK_BYTES: usize = 16 << 20;

/// The folder for the temporary file of `pprof`, which exists while a profile runs.
const FOLDER: &str = "profile.tmp";

/// The timer and the signal handler belong to the process, so there is one profile at a time.
static IS_RUNNING: AtomicBool = AtomicBool::new(false);

/// The reason why there is no profile.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Go's text.
    #[error("cpu profiling already in use")]
    InUse,
    #[error("{0}")]
    Failed(String),
}

/// Profiles this process for `duration`, or until `stop` returns. Returns a gzipped `profile.proto`.
/// Dropping the future ends the profile.
///
/// `data_dir` holds a temporary file meanwhile; in a container it may be the only writable
/// directory. It must be the same in each call.
pub async fn cpu(
    duration: Duration,
    data_dir: &Path,
    stop: impl Future<Output = ()>,
) -> Result<Vec<u8>, Error> {
    let running = Running::begin().ok_or(Error::InUse)?;
    let (keep_sampling, stopped) = mpsc::channel::<()>();
    let (sender, mut result) = oneshot::channel();
    let folder = data_dir.join(FOLDER);
    let thread = std::thread::Builder::new().name("profiler".to_owned());
    let spawned = thread.stack_size(STACK_BYTES).spawn(move || {
        let profile = record(folder, || {
            let _ = stopped.recv_timeout(duration);
        });
        platform::release_unused_memory();
        drop(running);
        let _ = sender.send(profile);
    });
    spawned.map_err(|error| Error::Failed(format!("cannot start a thread: {error}")))?;
    let result = tokio::select! {
        result = &mut result => result,
        () = stop => {
            drop(keep_sampling);
            result.await
        }
    };
    result
        .unwrap_or_else(|_| Err("the profiler has panicked; see the log".to_owned()))
        .map_err(Error::Failed)
}

/// The memory of this process that the kernel cannot drop, unlike pages of the database; 0 if unknown.
pub fn anonymous_bytes() -> usize {
    let memory = procfs::process::Process::myself().and_then(|process| process.statm());
    let pages = memory.map_or(0, |memory| memory.resident.saturating_sub(memory.shared));
    (pages * procfs::page_size()) as usize
}

/// Takes samples while `wait` runs.
fn record(folder: PathBuf, wait: impl FnOnce()) -> Result<Vec<u8>, String> {
    let symbols = Symbols::of_this_program()
        .map_err(|error| format!("cannot read the symbol table of this program: {error}"))?;
    let _folder = Folder::create(folder)?;
    let start = || {
        let builder = pprof::ProfilerGuardBuilder::default().frequency(FREQUENCY);
        let guard = builder.blocklist(&BLOCKLIST).build();
        // `pprof` resolves one backtrace at each start, and would keep all debug information of the
        // program in memory for that, which is more than its table.
        backtrace::clear_symbol_cache();
        platform::release_unused_memory();
        guard.map_err(|error| format!("cannot start the profiler: {error}; restart the member"))
    };
    // `pprof` creates the file for a profile when the previous one ends, and that file was removed
    // with its folder.
    drop(start()?);
    let guard = start()?;
    let before = threads::Times::now();
    wait();
    let mut unsampled = threads::Times::now().since(&before);
    let report = guard.report().build_unresolved();
    drop(guard);
    let report = report.map_err(|error| format!("cannot read the samples: {error}"))?;

    let mut profile = Builder::new(FREQUENCY, report.timing.start_time, report.timing.duration);
    for (stack, &count) in &report.data {
        let thread = String::from_utf8_lossy(&stack.thread_name[..stack.thread_name_length]);
        let addresses: Vec<u64> = stack.frames.iter().map(|frame| frame.ip() as u64).collect();
        profile.add(&thread, interrupted(&symbols, &addresses), count as i64);
        if let Some(ticks) = unsampled.get_mut(&*thread) {
            *ticks -= count as i64;
        }
    }
    for (thread, &ticks) in unsampled.iter().filter(|(_, ticks)| **ticks > 0) {
        profile.add(thread, [UNSAMPLED.as_bytes()], ticks);
    }
    profile.finish().map_err(|error| format!("cannot compress the profile: {error}"))
}

/// The functions of this program that the signal has interrupted, the innermost first. `stack` begins
/// with the unwinder, the signal handler, and the trampoline that returns from it.
fn interrupted<'a>(symbols: &'a Symbols, stack: &[u64]) -> impl Iterator<Item = &'a [u8]> {
    // A return address follows its call, so it can belong to the next function.
    let caller = |address: &u64| symbols.function_at(address.wrapping_sub(1));
    let handler = stack.iter().position(|at| caller(at) == Some(HANDLER));
    let mut addresses = stack.iter().skip(handler.map_or(0, |index| index + 2));
    let innermost = addresses.next().and_then(|at| symbols.function_at(*at));
    innermost.into_iter().chain(addresses.filter_map(caller))
}

/// Sets [`IS_RUNNING`] while it exists.
struct Running;

impl Running {
    fn begin() -> Option<Self> {
        // Not `then_some`, which would drop a value and so clear the flag.
        if IS_RUNNING.swap(true, Ordering::Acquire) { None } else { Some(Self) }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        IS_RUNNING.store(false, Ordering::Release);
    }
}

/// The folder of temporary files while it exists. `pprof` never removes its last file.
struct Folder(PathBuf);

impl Folder {
    /// Also proves that a file can be created: after one failure of that, `pprof` never works again.
    fn create(path: PathBuf) -> Result<Self, String> {
        let folder = Self(path);
        let path = &folder.0;
        // Only the first call has an effect.
        let _ = tempfile::env::override_temp_dir(path);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created
            .and_then(|()| tempfile::NamedTempFile::new())
            .map_err(|error| format!("cannot create a file in {}: {error}", path.display()))?;
        Ok(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
