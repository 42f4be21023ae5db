//! The permission of a stream, which is checked when a watcher is created and when it may have been
//! lost.
//!
//! Both checks hold the lock of the hub, and the applier makes the second one before its next entry.
//! So a watcher gets no event that was written after the loss, however far its client is behind.

use std::fmt;

/// Decides which keys a stream may watch. It is called under the lock of the hub, and must not call
/// the hub.
pub trait Permit: Send + Sync {
    /// The arguments are those of a range request.
    fn may_read(&self, key: &[u8], range_end: &[u8]) -> bool;

    /// Grows with each change of the permissions.
    fn version(&self) -> u64 {
        0
    }
}

/// Another member, which is ahead of this store, has permitted a watcher.
#[derive(Clone, Copy, Debug, Default)]
pub struct Permitted {
    /// Its revision, which is what "now" means for the watcher.
    pub revision: i64,
    /// Its [`Permit::version`]. The earlier permissions, which this store has yet to pass, do not count.
    pub version: u64,
}

impl fmt::Debug for dyn Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Permit")
    }
}

/// The `cancel_reason` for a watcher without permission, as etcd words it.
pub(super) fn denial() -> String {
    api::Error::PermissionDenied.status_text()
}
