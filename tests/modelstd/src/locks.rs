//! The mutex and the condition variable of parking_lot, on the mutex of shuttle.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use crate::clock;
use crate::steps::{step, trace, wait_until};

const NO_PANIC: &str = "no thread has panicked with this lock";

thread_local! {
    /// See [`contended_locks`].
    static CONTENDED: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
}

/// The names of the types in the mutexes that two threads have wanted at the same time.
pub fn contended_locks() -> Vec<&'static str> {
    CONTENDED.with_borrow(Vec::clone)
}

pub(crate) fn reset() {
    CONTENDED.take();
}

/// `parking_lot::Mutex`
#[derive(Debug, Default)]
pub struct Mutex<T> {
    inner: shuttle::sync::Mutex<T>,
    /// The threads that hold the lock or want it.
    users: AtomicUsize,
}

impl<T> Mutex<T> {
    pub fn new(value: T) -> Mutex<T> {
        Mutex { inner: shuttle::sync::Mutex::new(value), users: AtomicUsize::new(0) }
    }

    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        if self.users.fetch_add(1, Ordering::Relaxed) > 0 {
            CONTENDED.with_borrow_mut(|names| names.push(std::any::type_name::<T>()));
        }
        let inner = self.inner.lock().expect(NO_PANIC);
        trace("lock");
        MutexGuard { mutex: self, inner: Some(inner) }
    }
}

/// `parking_lot::MutexGuard`
pub struct MutexGuard<'a, T> {
    mutex: &'a Mutex<T>,
    /// `None` during the wait on a [`Condvar`].
    inner: Option<shuttle::sync::MutexGuard<'a, T>>,
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.inner.as_ref().expect("the lock is held")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.inner.as_mut().expect("the lock is held")
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        self.inner = None;
        self.mutex.users.fetch_sub(1, Ordering::Relaxed);
    }
}

/// `parking_lot::Condvar`: first in, first out, and without spurious wake-ups. That of shuttle has
/// no timeouts.
#[derive(Debug, Default)]
pub struct Condvar(std::sync::Mutex<VecDeque<Waiter>>);

/// A waiting thread, with its waker as soon as it sleeps. It is notified when the queue drops it.
type Waiter = Arc<OnceLock<Waker>>;

impl Condvar {
    pub fn new() -> Condvar {
        Condvar::default()
    }

    #[track_caller]
    pub fn notify_one(&self) {
        step("notify_one");
        self.notify(1);
    }

    #[track_caller]
    pub fn notify_all(&self) {
        step("notify_all");
        self.notify(usize::MAX);
    }

    #[track_caller]
    pub fn wait_while_for<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        mut condition: impl FnMut(&mut T) -> bool,
        timeout: Duration,
    ) {
        let deadline = clock::now() + timeout;
        let mut is_notified = true;
        while is_notified && condition(guard) {
            step("wait");
            // Before the unlock, so that a notification under the lock finds this thread.
            let waiter = Waiter::default();
            self.queue().push_back(waiter.clone());
            guard.inner = None;
            wait_until(|waker| {
                waiter.get_or_init(|| waker.clone());
                is_notified = Arc::strong_count(&waiter) == 1;
                is_notified || clock::has_reached(deadline, waker)
            });
            self.queue().retain(|other| !Arc::ptr_eq(other, &waiter));
            guard.inner = Some(guard.mutex.inner.lock().expect(NO_PANIC));
            trace(if is_notified { "notified" } else { "timed out" });
        }
    }

    fn notify(&self, count_max: usize) {
        let waiters = std::iter::from_fn(|| self.queue().pop_front());
        for waiter in waiters.take(count_max) {
            if let Some(waker) = waiter.get() {
                waker.wake_by_ref();
            }
        }
    }

    fn queue(&self) -> std::sync::MutexGuard<'_, VecDeque<Waiter>> {
        self.0.lock().expect(NO_PANIC)
    }
}
