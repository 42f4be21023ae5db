//! One lock for the threads that write to the same pipe, socket or terminal.
//!
//! A large write to such an output is not atomic once its buffer is full, and under systemd standard
//! output and standard error are one socket. Only the writers of the audit log and of the member's log
//! take the lock, so no other thread waits for it; an output that hangs delays no other output.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// By device and inode.
type Locks = BTreeMap<(u64, u64), Weak<Mutex<()>>>;

static LOCKS: Mutex<Locks> = Mutex::new(BTreeMap::new());

/// The lock of one output.
#[derive(Debug, Clone, Default)]
pub struct OutputLock(Arc<Mutex<()>>);

impl OutputLock {
    /// The same lock for all descriptors of an output.
    pub fn of(output: &Metadata) -> OutputLock {
        let mut locks = LOCKS.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let known = locks.entry((output.dev(), output.ino())).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        OutputLock(lock)
    }

    /// Runs a write of whole lines while no other thread writes to the output.
    pub fn hold<T>(&self, write: impl FnOnce() -> T) -> T {
        let _held = self.0.lock();
        write()
    }
}
