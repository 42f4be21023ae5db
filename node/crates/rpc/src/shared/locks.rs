//! The state of the locks and elections for which calls wait on this member. The module `mutex` of
//! the handlers describes how a lock works.
//!
//! - [`queue`]: decides whose turn it is; pure.
//! - [`queues`]: one queue for each lock for which calls wait.
//! - [`claims`]: decides whether an abandoned call may delete a key that other calls use too.

pub(crate) mod claims;
pub(crate) mod queue;
pub(crate) mod queues;

use std::sync::Arc;

use tokio::sync::Semaphore;

use self::claims::Claims;
use self::queues::Queues;

/// Keys of contenders that this member creates or deletes at a time; further calls wait. Thousands of
/// calls can arrive or be abandoned at once, and the writes of other clients would queue behind theirs.
pub const LOCK_WRITES_MAX: usize = 128;

/// What the calls of `Lock` and `Campaign` share on one member.
pub(crate) struct Locks {
    pub queues: Queues,
    pub claims: Arc<Claims>,
    /// See [`LOCK_WRITES_MAX`].
    pub writes: Semaphore,
}

impl Default for Locks {
    fn default() -> Self {
        Self {
            queues: Queues::default(),
            claims: Arc::default(),
            writes: Semaphore::new(LOCK_WRITES_MAX),
        }
    }
}
