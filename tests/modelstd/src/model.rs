//! Runs a scenario once for each seed, and gives it control of the clock.
//!
//! A scenario starts threads, calls [`settle`], and then asserts that all work is done. The clock
//! stands still meanwhile, so work that is left has lost its wake-up.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

pub use shuttle::future::block_on;
use shuttle::{Config, FailurePersistence, MaxSteps, Runner};

pub use crate::locks::contended_locks;
use crate::scheduler::{Priorities, SEED, SETTLING};
pub use crate::steps::choose;
use crate::steps::step;
use crate::thread::{Builder, JoinHandle, RUNNING};
use crate::{clock, kernel, locks};

/// An execution with more steps fails as a livelock. The scenarios need a few thousand.
const STEPS_MAX: usize = 200_000;

/// Runs `scenario` with each seed.
///
/// # Panics
///
/// If a thread panics, spins, or never ends. The message has the command that repeats the
/// execution, for which `test` must be the package and the name of the test.
pub fn check(test: &str, seeds: impl IntoIterator<Item = u64>, scenario: fn()) {
    let mut config = Config::new();
    config.max_steps = MaxSteps::FailAfter(STEPS_MAX);
    config.failure_persistence = FailurePersistence::None;
    let runner = Runner::new(Priorities::new(seeds.into_iter().collect()), config);
    let execution = move || {
        clock::reset();
        locks::reset();
        kernel::with(std::mem::take);
        RUNNING.set(0);
        scenario();
    };
    if catch_unwind(AssertUnwindSafe(|| runner.run(execution))).is_err() {
        let seed = SEED.get();
        panic!(
            "seed {seed} failed, see the previous message. To repeat it and print each step:\n\
             QUORATE_SEED_FIRST={seed} QUORATE_SEEDS=1 QUORATE_TRACE=1 cargo test -p {test}"
        );
    }
}

/// Starts a thread with this name.
pub fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    Builder::new().name(name.to_owned()).spawn(run).expect("a thread")
}

/// Returns when all other threads are blocked or have ended. Only one thread may call this.
#[track_caller]
pub fn settle() {
    SETTLING.set(Some(shuttle::current::me()));
    step("settled");
    SETTLING.set(None);
}

/// Moves the clock, which ends the sleeps, timeouts and timers that are then due.
#[track_caller]
pub fn advance(duration: Duration) {
    step("advance clock");
    clock::advance(duration);
    kernel::with(kernel::Kernel::expire_timers);
}

/// The threads that have not ended, without that of the scenario.
pub fn running_threads() -> usize {
    RUNNING.get()
}

/// The threads that wait for events.
pub fn idle_threads() -> usize {
    kernel::with(|kernel| kernel.waiting_threads)
}

/// The file descriptors that are not closed.
pub fn open_files() -> usize {
    kernel::with(|kernel| kernel.files.len())
}
