//! Raft messages and reports from the peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rafthttp::Raft;
use raftpb::{EntryType, MemberId, Message, MessageType};

use crate::log_window::LogWindow;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::raft_inbox::RaftInbox;
use crate::metrics::stats::Stats;
use crate::peers::changes_to_test::ChangesToTest;
use crate::state::CurrentState;
use crate::state::peer_diagnostics::PeerDiagnostics;

/// How long a member continues to run after a peer has reported its removal. If this member was the
/// leader, the client that requested the removal may still wait for the response. A removed leader
/// waits for the same time in the raft core.
const REMOVED_STOP_DELAY: Duration = Duration::from_secs(1);

/// The pause before raft learns that a second database in a row has failed, and so before it sends
/// the next one. It doubles with each failure up to the maximum. A follower that rejects the damaged
/// database of this leader would otherwise receive it again and again without a pause.
const SNAPSHOT_RETRY_MIN: Duration = Duration::from_millis(500);
const SNAPSHOT_RETRY_MAX: Duration = Duration::from_secs(10);

/// Passes messages and reports from the transport to the raft loop.
pub struct Inbound {
    pub id: MemberId,
    pub(crate) inbox: Arc<RaftInbox>,
    pub state: Arc<CurrentState>,
    pub lifecycle: Arc<Lifecycle>,
    pub(crate) peer_diagnostics: Arc<PeerDiagnostics>,
    pub runtime: tokio::runtime::Handle,
    pub stats: Arc<Stats>,
    pub(crate) changes: ChangesToTest,
    /// Limits the log lines about rejected proposals.
    pub rejected: Mutex<LogWindow>,
    /// Databases in a row that did not arrive, by peer.
    pub(crate) snapshot_failures: Mutex<BTreeMap<MemberId, u32>>,
    /// Set when the first peer has reported the removal of this member.
    pub(crate) removal_reported: AtomicBool,
}

impl Inbound {
    /// Removes the entries of a forwarded proposal that could not be applied. Returns whether
    /// anything is left of the message.
    fn keeps(&self, message: &mut Message) -> bool {
        if message.msg_type != i32::from(MessageType::MsgProp) {
            return true;
        }
        let before = message.entries.len();
        let from = MemberId(message.from);
        let cluster = self.state.get().cluster.get();
        message.entries.retain(|entry| {
            if entry.entry_type != i32::from(EntryType::EntryNormal) {
                return true; // raft checks conf changes
            }
            let Err(reason) = apply::check_proposal(&entry.data, &cluster) else {
                return true;
            };
            if let Some(suppressed) = self.rejected.lock().line(Instant::now()) {
                tracing::warn!(
                    %from, reason, suppressed,
                    "rejected a forwarded proposal that this member or an etcd member cannot apply"
                );
            }
            false
        });
        let rejected = before - message.entries.len();
        if rejected > 0 {
            self.stats.proposals_rejected.inc_by(rejected as u64);
        }
        rejected < before
    }
}

impl Raft for Inbound {
    fn process(&self, mut batch: Vec<Message>) -> bool {
        batch.retain_mut(|message| self.keeps(message) && !self.changes.takes(message));
        if !batch.is_empty() {
            self.inbox.messages(batch);
        }
        true
    }

    fn process_posted(&self, mut message: Message) -> bool {
        if self.keeps(&mut message) && !self.changes.takes(&mut message) {
            self.inbox.posted(message);
        }
        true
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.state.get().cluster.get().is_removed(member)
    }

    fn report_unreachable(&self, member: MemberId) {
        self.inbox.unreachable(member);
    }

    fn report_stream_ended(&self, member: MemberId) {
        self.inbox.stream_ended(member);
    }

    fn report_snapshot_stuck(&self, member: MemberId) {
        self.inbox.snapshot_stuck(member);
    }

    fn removal(&self, member: MemberId) -> Option<String> {
        self.peer_diagnostics.removal(member)
    }

    fn report_snapshot(
        &self,
        member: MemberId,
        term: u64,
        index: u64,
        delivered: Result<(), String>,
    ) {
        let arrived = delivered.is_ok();
        self.peer_diagnostics.snapshot(member, delivered);
        let sent = raftnode::SnapshotSent { peer: member, term, index, ok: arrived };
        let mut failures = self.snapshot_failures.lock();
        if arrived {
            failures.remove(&member);
            return self.inbox.snapshot_sent(sent);
        }
        let before = failures.entry(member).or_default();
        let pause = retry_pause(*before);
        *before = before.saturating_add(1);
        let inbox = self.inbox.clone();
        self.runtime.spawn(async move {
            tokio::time::sleep(pause).await;
            inbox.snapshot_sent(sent);
        });
    }

    fn report_duplicate(&self, peer: MemberId, reason: &str) {
        self.lifecycle.fatal(format!(
            "another process runs as member {}, according to member {peer}: {reason}. Two processes of one member could vote twice. One of the data directories is a copy: stop one of the processes permanently; to run an additional member, add it (`etcdctl member add`) and start it with an empty directory",
            self.id
        ));
    }

    fn report_removed(&self, peer: MemberId, reason: &str) {
        self.lifecycle.set_removal_known(peer);
        if self.removal_reported.swap(true, Ordering::Relaxed) {
            return;
        }
        let reason = format!(
            "member {peer} reports that this member was removed from the cluster ({reason}); its data directory must be removed before it can be added again: delete it, `etcdctl member add` it as a new member, and start it with --initial-cluster-state=existing"
        );
        let id = self.id;
        let state = self.state.clone();
        let lifecycle = self.lifecycle.clone();
        self.runtime.spawn(async move {
            tokio::time::sleep(REMOVED_STOP_DELAY).await;
            // If this member has applied its removal, the raft core stops it, with a more exact
            // reason.
            if !state.get().cluster.get().is_removed(id) {
                lifecycle.removed(reason);
            }
        });
    }
}

/// The pause after a database has failed, if this number of others have failed directly before.
fn retry_pause(failures_before: u32) -> Duration {
    match failures_before.checked_sub(1) {
        None => Duration::ZERO,
        Some(doublings) => SNAPSHOT_RETRY_MIN
            .saturating_mul(2_u32.saturating_pow(doublings))
            .min(SNAPSHOT_RETRY_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_fails_again_and_again_is_sent_more_rarely() {
        let pauses = [0, 1, 2, 3, 100, u32::MAX].map(|before| retry_pause(before).as_millis());
        assert_eq!(pauses, [0, 500, 1000, 2000, 10_000, 10_000]);
    }
}
