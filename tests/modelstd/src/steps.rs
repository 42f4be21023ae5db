//! Steps, the points at which another thread may run, and waits for a condition.

use std::future::poll_fn;
use std::panic::Location;
use std::sync::LazyLock;
use std::task::{Poll, Waker};
use std::time::Duration;

static IS_TRACED: LazyLock<bool> = LazyLock::new(|| std::env::var_os("QUORATE_TRACE").is_some());

/// Lets the scheduler choose the thread that continues.
#[track_caller]
pub(crate) fn step(operation: &str) {
    // shuttle has no time: its sleep only switches.
    shuttle::thread::sleep(Duration::ZERO);
    trace(operation);
}

/// With `QUORATE_TRACE`, prints the thread, the operation and the line that has called it.
#[track_caller]
pub(crate) fn trace(operation: &str) {
    if *IS_TRACED && !std::thread::panicking() {
        let thread = shuttle::thread::current();
        let number = usize::from(thread.id());
        let name = thread.name().unwrap_or("thread");
        let caller = Location::caller();
        let file = caller.file().rsplit("../").next().unwrap_or_default();
        eprintln!("{number:>2} {name:<13} {operation:<15} {file}:{}", caller.line());
    }
}

/// Returns a number below `bound`, which the seed decides.
pub fn choose(bound: usize) -> usize {
    use shuttle::rand::RngCore as _;
    (shuttle::rand::thread_rng().next_u64() % bound as u64) as usize
}

/// Blocks until `is_ready`. That function must not make a step, and must store the waker of the
/// thread if it returns false.
pub(crate) fn wait_until(mut is_ready: impl FnMut(&Waker) -> bool) {
    let poll = poll_fn(|cx| if is_ready(cx.waker()) { Poll::Ready(()) } else { Poll::Pending });
    shuttle::future::block_on(poll);
}
