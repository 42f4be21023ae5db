//! Keeps the message of a failed test if its program is killed.
//!
//! The test harness prints such messages after its last test. A budget or a test that hangs ends
//! the program before that.

use std::io::{self, Write as _};
use std::sync::Once;
use std::{env, panic, thread};

/// With `QUORATE_PRINT_PANICS`, which xtask sets for the tests that share a process,
/// each later panic is also printed at once.
pub(crate) fn print_at_once() {
    static HOOK: Once = Once::new();
    // A thread that panics cannot change the hook.
    if env::var_os("QUORATE_PRINT_PANICS").is_none() || thread::panicking() {
        return;
    }
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let message = format!("{} {panic}\n", thread::current().name().unwrap_or("a thread"));
            // The harness would capture `eprintln!`.
            let _ = io::stderr().write_all(message.as_bytes());
            previous(panic);
        }));
    });
}
