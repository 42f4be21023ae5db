//! A limit for the unacknowledged bytes to one peer.
//!
//! raft-rs counts only messages. [`INFLIGHT_MESSAGES_MAX`] full ones would overflow the queue of the
//! peer's stream and [`FOLLOWER_UNAPPLIED_BYTES_MAX`], and all that is dropped there is sent again. So
//! the window is narrow while the messages are large, or while entries wait and will be sent in full ones.

use std::collections::BTreeMap;

use raft::{Progress, Raft, StateRole};
use raftpb::{Message, MessageType};

use crate::log::Log;
use crate::outbox::bytes_of;
use crate::{FOLLOWER_UNAPPLIED_BYTES_MAX, INFLIGHT_MESSAGES_MAX, MESSAGE_BYTES_MAX};

/// Half of what a follower accepts, because the next message can be larger than the last one.
const BYTES_MAX: u64 = FOLLOWER_UNAPPLIED_BYTES_MAX / 2;

/// A whole window of messages of this size fits into [`BYTES_MAX`].
const SMALL_BYTES_MAX: u64 = BYTES_MAX / INFLIGHT_MESSAGES_MAX as u64;

/// See the documentation of this module.
#[derive(Debug, Default)]
pub(crate) struct Inflight {
    /// For each peer, the end and the size of its last large append.
    large: BTreeMap<u64, (u64, u64)>,
}

impl Inflight {
    /// Sets the windows for the next turn, after this one has sent `messages`.
    pub(crate) fn adjust(&mut self, raft: &mut Raft<Log>, messages: &[Message]) {
        if raft.state != StateRole::Leader {
            return self.large.clear();
        }
        for message in messages {
            let bytes = bytes_of(message);
            if message.msg_type() == MessageType::MsgApp && bytes > SMALL_BYTES_MAX {
                let end = message.index + message.entries.len() as u64;
                self.large.insert(message.to, (end, bytes));
            }
        }
        let last = raft.raft_log.last_index();
        let id = raft.id;
        for (peer, progress) in raft.mut_prs().iter_mut().filter(|(peer, _)| **peer != id) {
            // Never below the count: if appends were lost, the response to a heartbeat frees one
            // place, and only the append in that place shows the loss.
            let narrow =
                self.narrow(*peer, progress, last).map(|max| max.max(progress.ins.count()));
            progress.ins.set_cap(narrow.unwrap_or(INFLIGHT_MESSAGES_MAX));
        }
    }

    /// Called before raft-rs gets an acknowledgement, after which it fills the window at once.
    pub(crate) fn before_acknowledgement(&self, raft: &mut Raft<Log>, peer: u64) {
        let last = raft.raft_log.last_index();
        if let Some(progress) = raft.mut_prs().get_mut(peer)
            && let Some(messages_max) = self.narrow(peer, progress, last)
        {
            progress.ins.set_cap(messages_max);
        }
    }

    /// The messages that fit, if the window must be narrow.
    fn narrow(&self, peer: u64, progress: &Progress, last_index: u64) -> Option<usize> {
        let large = self.large.get(&peer).filter(|(end, _)| *end > progress.matched);
        let bytes = large.map_or(0, |(_, bytes)| *bytes).max(MESSAGE_BYTES_MAX);
        let is_narrow = large.is_some() || progress.next_idx <= last_index;
        is_narrow.then(|| (BYTES_MAX / bytes).max(1) as usize)
    }
}
