//! The scenarios. Each is one execution, in which the seed decides the settings, the input and the
//! order of the threads.
//!
//! They are functions of this library because they use private items of the included files.

mod database;
pub mod events;
pub mod handover;
pub mod inboxes;
pub mod pool;

use std::model::{choose, contended_locks, open_files, running_threads, settle};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::pool::Workers;

/// Longer than any scenario moves the clock.
const FOREVER: Duration = Duration::from_secs(3600);

fn start_workers(blocking_max: usize) -> Workers {
    Workers::start(blocking_max, 0, tokio::runtime::Handle).expect("threads")
}

/// Whether the seed has chosen one of two equally likely cases.
fn either() -> bool {
    choose(2) == 0
}

/// Whether two threads have wanted the future of one task at the same time. Its lock keeps them
/// apart, so the task cannot notice; but the second thread waits as long as the task blocks.
fn a_future_was_contended() -> bool {
    contended_locks().iter().any(|name| name.contains("Future"))
}

/// Asserts a clean stop, without any timeout.
#[track_caller]
fn assert_stopped() {
    settle();
    assert_eq!(running_threads(), 0, "threads are left after the stop");
    assert_eq!(open_files(), 0, "file descriptors are left after the stop");
}

/// A disk that hangs after some writes, until it is repaired.
struct HangingDisk {
    state: Mutex<DiskState>,
    repaired: Condvar,
}

struct DiskState {
    writes_left: usize,
    /// The threads that hang.
    hanging: usize,
}

impl HangingDisk {
    fn after(writes: usize) -> HangingDisk {
        let state = Mutex::new(DiskState { writes_left: writes, hanging: 0 });
        HangingDisk { state, repaired: Condvar::new() }
    }

    fn write(&self) {
        let mut state = self.state.lock();
        state.hanging += 1;
        self.repaired.wait_while_for(&mut state, |state| state.writes_left == 0, FOREVER);
        state.hanging -= 1;
        state.writes_left -= 1;
    }

    fn hanging_threads(&self) -> usize {
        self.state.lock().hanging
    }

    fn repair(&self) {
        self.state.lock().writes_left = usize::MAX;
        self.repaired.notify_all();
    }
}
