//! The queue of forwarded membership changes that wait for a test of the members.

use std::sync::Arc;

use quorum::Rule;
use raftpb::{EntryType, Message, MessageType};
use tokio::sync::mpsc;

use crate::state::progress::RaftProgress;

/// Forwarded changes that wait for their test. Further ones reach raft without a test, and the
/// check refuses them.
const FORWARDED_CHANGES_MAX: usize = 16;

/// The sending side, for the transport.
pub(crate) struct ChangesToTest {
    rule: Rule,
    progress: Arc<RaftProgress>,
    queue: mpsc::Sender<Message>,
}

impl ChangesToTest {
    /// Also returns the receiving side.
    pub(crate) fn new(rule: Rule, progress: Arc<RaftProgress>) -> (Self, mpsc::Receiver<Message>) {
        let (queue, receiver) = mpsc::channel(FORWARDED_CHANGES_MAX);
        let changes = ChangesToTest { rule, progress, queue };
        (changes, receiver)
    }

    /// Moves a message into the queue if it proposes a change that this member checks as the
    /// leader. Returns whether it has done so.
    pub(super) fn takes(&self, message: &mut Message) -> bool {
        let is_change = |entry: &raftpb::Entry| entry.entry_type() == EntryType::EntryConfChange;
        let needs_test = message.msg_type == i32::from(MessageType::MsgProp)
            && message.entries.iter().any(is_change)
            && self.rule == Rule::Strict
            && self.progress.is_leader();
        if !needs_test {
            return false;
        }
        let Ok(place) = self.queue.try_reserve() else {
            return false;
        };
        place.send(std::mem::take(message));
        true
    }
}
