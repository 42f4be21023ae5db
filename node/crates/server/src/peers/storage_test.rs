//! Requests that test whether another member can store entries. Their futures own what they need,
//! so that each can run in a task.

use std::time::{Duration, Instant};

use health::Finding;
use raftpb::MemberId;

use crate::peers::Peers;

/// etcd can serve a read in the turn that writes an entry, before its sync. It begins the next turn
/// only after the sync, so a second read proves it.
const READS: u32 = 2;

/// The pause after a read that has failed.
const READ_RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Peers {
    /// Lets a member test its disks, and returns its errors. There are none from etcd, which has
    /// no such request, and none without a response.
    pub(crate) fn test_disks(
        &self,
        id: MemberId,
        within: Duration,
    ) -> impl Future<Output = Vec<Finding>> + use<> {
        let urls = self.urls(id);
        let peer_client = self.peer_client.within(within);
        async move {
            match tokio::time::timeout(within, peer_client.test_disks(&urls)).await {
                Ok(Ok(errors)) => Finding::parse_all(&errors),
                Ok(Err(_)) | Err(_) => Vec::new(),
            }
        }
    }

    /// Whether a member has stored the entries that are committed now, with `within` for each read.
    /// The peer protocol has no request for that, but every version makes a linearizable read
    /// before it answers `/downgrade/enabled`.
    pub(crate) fn has_stored_committed(
        &self,
        id: MemberId,
        within: Duration,
    ) -> impl Future<Output = bool> + use<> {
        let urls = self.urls(id);
        let peer_client = self.peer_client.within(within);
        async move {
            for _ in 0..READS {
                let deadline = Instant::now() + within;
                while peer_client.downgrade_enabled(&urls).await.is_err() {
                    if Instant::now() >= deadline {
                        return false;
                    }
                    tokio::time::sleep(READ_RETRY_PAUSE).await;
                }
            }
            true
        }
    }
}
