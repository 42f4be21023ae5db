//! The results of applied entries, collected for raft and for the raft clients.
//!
//! Each raft client receives one list and one wake-up for a whole batch of entries.

use std::sync::Arc;

use raftnode::ConfResult;
use tokio::sync::mpsc;

use crate::loops::raft_client::{RaftClients, Reply};
use crate::loops::raft_inbox::RaftInbox;
use crate::state::progress::RaftProgress;

/// Results that are not published yet, and their receivers.
pub(crate) struct Publisher {
    raft: Arc<RaftInbox>,
    progress: Arc<RaftProgress>,
    raft_clients: Arc<RaftClients>,
    /// Replies that are sent when the NOSPACE alarm is applied.
    no_space: mpsc::UnboundedSender<(u64, Reply)>,
    conf_results: Vec<ConfResult>,
    /// The replies for each raft client.
    replies: Vec<Vec<(u64, Reply)>>,
    /// Waiting read rounds: index, raft client, round.
    reads: Vec<(u64, u8, u64)>,
}

impl Publisher {
    pub(crate) fn new(
        raft: Arc<RaftInbox>,
        progress: Arc<RaftProgress>,
        raft_clients: Arc<RaftClients>,
        no_space: mpsc::UnboundedSender<(u64, Reply)>,
    ) -> Publisher {
        Publisher {
            conf_results: Vec::new(),
            replies: raft_clients.all().iter().map(|_| Vec::new()).collect(),
            reads: Vec::new(),
            raft,
            progress,
            raft_clients,
            no_space,
        }
    }

    /// Whether the request comes from a raft client of this member, and so needs a response.
    pub(super) fn is_local(&self, request_id: u64) -> bool {
        self.raft_clients.index_of(request_id).is_some()
    }

    pub(super) fn add_conf_result(&mut self, result: ConfResult) {
        self.conf_results.push(result);
    }

    /// Adds a reply, unless the request comes from another member.
    pub(super) fn add_reply(&mut self, request_id: u64, reply: Reply) {
        if let Some(raft_client) = self.raft_clients.index_of(request_id)
            && let Some(replies) = self.replies.get_mut(usize::from(raft_client))
        {
            replies.push((request_id, reply));
        }
    }

    /// Passes on a reply that is sent when the NOSPACE alarm is applied.
    pub(super) fn reply_after_alarm(&self, request_id: u64, reply: Reply) {
        // A closed channel means that the member stops.
        let _ = self.no_space.send((request_id, reply));
    }

    /// Adds a read round, which ends when `index` is published.
    pub(super) fn add_read(&mut self, index: u64, raft_client: u8, round: u64) {
        self.reads.push((index, raft_client, round));
    }

    /// Publishes the applied index, and then sends the replies: a client that has its reply finds
    /// the index.
    pub(super) fn publish(&mut self, applied: u64) {
        // A read that was answered for the published index relies on a state that is no older.
        let published = self.progress.applied();
        assert!(applied >= published, "index {applied} is published after {published}");
        if applied > published || !self.conf_results.is_empty() {
            self.progress.set_applied(applied);
            self.raft.applied(applied, &mut self.conf_results);
        }
        for (raft_client, replies) in self.raft_clients.all().iter().zip(&mut self.replies) {
            if !replies.is_empty() {
                raft_client.push_replies(replies);
            }
        }
        self.reads.retain(|&(index, raft_client, round)| {
            if index > applied {
                return true;
            }
            if let Some(raft_client) = self.raft_clients.get(raft_client) {
                raft_client.push_read(round, Ok(()));
            }
            false
        });
    }

    /// Reports entries as done to raft only. They are not applied, so reads must not pass them.
    pub(super) fn publish_passed_over(&self, index: u64) {
        self.raft.applied(index, &mut Vec::new());
    }

    /// Publishes the index of an installed snapshot.
    pub(super) fn publish_snapshot(&self, applied: u64) {
        self.progress.set_committed(applied);
        self.progress.set_applied(applied);
        self.raft.snapshot_installed(applied);
    }
}
