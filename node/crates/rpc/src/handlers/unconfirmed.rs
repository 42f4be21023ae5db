//! Watches whose permission was checked against users and roles that may be old.
//!
//! A watch is created without a quorum, as in etcd, and later checks use only the name of its user.
//! A member that is cut off or behind would therefore accept a token that has ended, for example with
//! a change of the password, and send it all later changes. So a new watch is unconfirmed until a
//! linearizable read has shown that the member was up to date. If the member applies a change of users
//! or roles before, the watch is checked again with its token before its next response. No watch waits
//! for this.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use apply::PermissionCheck;
use bytes::Bytes;
use parking_lot::Mutex;
use server::member::access::Credentials;
use tokio::sync::Notify;

use crate::call::context::Context;
use crate::status::Status;

/// Memory of the ranges in a batch. Beyond it they are replaced by the range of all keys, so that
/// the stream may end although its watches are still permitted.
const BATCH_BYTES_MAX: usize = 64 * 1024;

/// The pause after a read has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The unconfirmed watches of one stream.
pub(crate) struct Unconfirmed {
    context: Arc<Context>,
    credentials: Credentials,
    batches: Mutex<Batches>,
    added: Notify,
}

#[derive(Default)]
struct Batches {
    /// Created before the read that is in progress.
    reading: Option<Batch>,
    /// Created since.
    next: Option<Batch>,
}

struct Batch {
    /// No watch of the batch was checked against an earlier [`auth::Auth::version`].
    checked: u64,
    ranges: Vec<pb::RangeRequest>,
    bytes: usize,
}

impl Unconfirmed {
    pub(crate) fn new(context: Arc<Context>, credentials: Credentials) -> Self {
        Self { context, credentials, batches: Mutex::default(), added: Notify::new() }
    }

    /// Adds the range of a watch, with the version from before its permission check.
    pub(crate) fn add(&self, range: &pb::RangeRequest, checked: u64) {
        // Copied, because the request shares its buffer with others.
        let copy = |key: &[u8], end: &[u8]| pb::RangeRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(end),
            ..Default::default()
        };
        let mut batches = self.batches.lock();
        let batch = batches.next.get_or_insert(Batch { checked, ranges: Vec::new(), bytes: 0 });
        // `check` may have advanced the version of the batch during the check of this watch.
        batch.checked = batch.checked.min(checked);
        batch.bytes += size_of_val(range) + range.key.len() + range.range_end.len();
        if batch.bytes <= BATCH_BYTES_MAX {
            batch.ranges.push(copy(&range.key, &range.range_end));
        } else {
            batch.ranges = vec![copy(&[0], &[0])];
        }
        self.added.notify_one();
    }

    /// Whether all watches are confirmed.
    pub(crate) fn is_empty(&self) -> bool {
        let batches = self.batches.lock();
        batches.reading.is_none() && batches.next.is_none()
    }

    /// Whether [`Unconfirmed::check`] has nothing to do.
    pub(crate) fn is_checked(&self) -> bool {
        let Batches { reading, next } = &*self.batches.lock();
        let mut batches = reading.iter().chain(next);
        batches.all(|batch| batch.checked == self.context.member.state.get().auth.version())
    }

    /// Checks the unconfirmed watches again if users or roles have changed.
    ///
    /// # Errors
    /// One is not permitted any more. Clients retry the code, and then get the result for each watch.
    pub(crate) fn check(&self) -> Result<(), Status> {
        let Batches { reading, next } = &mut *self.batches.lock();
        for batch in reading.iter_mut().chain(next) {
            let version = self.context.member.state.get().auth.version();
            let permits = |check: &PermissionCheck<'_>| {
                batch.ranges.iter().try_for_each(|range| check.range(range))
            };
            if version != batch.checked
                && !self.context.member.is_permitted(&self.credentials, permits)
            {
                return Err(Status::new(
                    api::Code::Unavailable,
                    "quorate: users or roles had changed before this member checked the permission of a watch; create the watches again",
                ));
            }
            batch.checked = version;
        }
        Ok(())
    }

    /// Confirms watches as they are added. Returns only with the error of [`Unconfirmed::check`].
    pub(crate) async fn confirm(&self) -> Status {
        let mut leadership = self.context.member.progress.leadership();
        loop {
            self.added.notified().await;
            {
                let mut batches = self.batches.lock();
                batches.reading = batches.next.take();
            }
            loop {
                let _ = leadership.wait_for(|soft| soft.leader.is_some()).await;
                if self.context.raft_client.linearizable_read().await.is_ok() {
                    break;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            if let Err(status) = self.check() {
                return status;
            }
            self.batches.lock().reading = None;
        }
    }
}
