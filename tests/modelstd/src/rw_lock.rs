//! The reader-writer lock of parking_lot: a waiting writer holds up new readers.
//!
//! A thread may therefore read twice at once only if no writer comes between, as the committer does
//! with a frozen batch. The lock of shuttle rejects that in any case.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{self, Mutex};
use std::task::Waker;

use crate::steps::{step, wait_until};

/// `parking_lot::RwLock`
#[derive(Debug, Default)]
pub struct RwLock<T> {
    value: sync::RwLock<T>,
    waiting_writers: AtomicUsize,
    waiters: Mutex<Vec<Waker>>,
}

/// Wakes the waiting threads when it is dropped. None of them runs before the next step.
pub struct Guard<'a, G> {
    inner: G,
    waiters: &'a Mutex<Vec<Waker>>,
}

/// `parking_lot::RwLockReadGuard`
pub type RwLockReadGuard<'a, T> = Guard<'a, sync::RwLockReadGuard<'a, T>>;

impl<T> RwLock<T> {
    pub fn new(value: T) -> RwLock<T> {
        let value = sync::RwLock::new(value);
        RwLock { value, waiting_writers: AtomicUsize::new(0), waiters: Mutex::default() }
    }

    #[track_caller]
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        step("read");
        let is_open = || self.waiting_writers.load(Ordering::Relaxed) == 0;
        self.acquire(|| self.value.try_read().ok().filter(|_| is_open()))
    }

    #[track_caller]
    pub fn write(&self) -> Guard<'_, sync::RwLockWriteGuard<'_, T>> {
        step("write");
        self.waiting_writers.fetch_add(1, Ordering::Relaxed);
        let guard = self.acquire(|| self.value.try_write().ok());
        self.waiting_writers.fetch_sub(1, Ordering::Relaxed);
        guard
    }

    fn acquire<G>(&self, attempt: impl Fn() -> Option<G>) -> Guard<'_, G> {
        let mut inner = None;
        wait_until(|waker| {
            inner = attempt();
            if inner.is_none() {
                self.waiters.lock().expect("no panic with this lock").push(waker.clone());
            }
            inner.is_some()
        });
        Guard { inner: inner.expect("the wait has ended"), waiters: &self.waiters }
    }
}

impl<G: Deref> Deref for Guard<'_, G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.inner
    }
}

impl<G: DerefMut> DerefMut for Guard<'_, G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.inner
    }
}

impl<G> Drop for Guard<'_, G> {
    fn drop(&mut self) {
        self.waiters.lock().expect("no panic with this lock").drain(..).for_each(Waker::wake);
    }
}
