//! `std::thread`, on the threads of shuttle.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

pub use shuttle::thread::{JoinHandle, current, panicking};
#[doc(hidden)]
pub use shuttle::thread_local as shuttle_local;

use crate::clock;
use crate::steps::{step, wait_until};

thread_local! {
    /// The threads that were started and have not ended.
    pub(crate) static RUNNING: Cell<usize> = const { Cell::new(0) };
}

/// `std::thread::Builder`
#[derive(Debug, Default)]
pub struct Builder(shuttle::thread::Builder);

impl Builder {
    pub fn new() -> Builder {
        Builder::default()
    }

    pub fn name(self, name: String) -> Builder {
        Builder(self.0.name(name))
    }

    /// All threads have the same size, so that shuttle can use their stacks again.
    pub fn stack_size(self, _bytes: usize) -> Builder {
        self
    }

    pub fn spawn<T: Send + 'static>(
        self,
        run: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<JoinHandle<T>> {
        RUNNING.set(RUNNING.get() + 1);
        self.0.spawn(move || {
            let result = run();
            RUNNING.set(RUNNING.get() - 1);
            result
        })
    }
}

/// Blocks until the scenario has moved the clock this far.
#[track_caller]
pub fn sleep(duration: Duration) {
    step("sleep");
    let deadline = clock::now() + duration;
    wait_until(|waker| clock::has_reached(deadline, waker));
}

/// `std::thread::LocalKey`, with the methods for cells that the one of shuttle lacks.
pub struct LocalKey<T: 'static>(pub &'static shuttle::thread::LocalKey<T>);

impl<T: Copy> LocalKey<Cell<T>> {
    pub fn get(&self) -> T {
        self.0.with(Cell::get)
    }

    pub fn set(&self, value: T) {
        self.replace(value);
    }

    pub fn replace(&self, value: T) -> T {
        self.0.with(|cell| cell.replace(value))
    }
}

impl<T> LocalKey<RefCell<T>> {
    pub fn with_borrow<R>(&self, access: impl FnOnce(&T) -> R) -> R {
        self.0.with(|cell| access(&cell.borrow()))
    }

    pub fn with_borrow_mut<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        self.0.with(|cell| access(&mut cell.borrow_mut()))
    }
}
