//! Forwarded proposals that wait for a leader.
//!
//! A follower sends each proposal to the leader once, and the only response is the committed entry.
//! It cannot send the proposal again, because the first one may still be committed, and the write
//! would be applied twice. A dropped proposal therefore costs the client the whole request timeout.
//! During a leadership transfer the old leader accepts no proposals, and for a moment it knows no
//! other leader. Proposals that arrive in this time wait here and are sent to the next leader. etcd
//! drops them.

use std::collections::VecDeque;

use raftpb::Message;

use crate::admit::Refusal;

/// Memory of the queue. One proposal always fits, however large.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Memory used by a message in addition to its entries.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// Proposals in the order of their arrival, each with its tick.
#[derive(Debug, Default)]
pub(crate) struct Forwarded {
    messages: VecDeque<(u64, Message)>,
    bytes: usize,
}

impl Forwarded {
    /// Queues a proposal, unless [`QUEUE_BYTES_MAX`] bytes are already queued.
    pub(crate) fn hold(&mut self, message: Message, now: u64) -> Result<(), Refusal> {
        let bytes = bytes(&message);
        if !self.is_empty() && self.bytes + bytes > QUEUE_BYTES_MAX {
            return Err(Refusal::NotNow(
                "there is no leader, and too many proposals wait for one",
            ));
        }
        self.bytes += bytes;
        self.messages.push_back((now, message));
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Removes all proposals and returns them.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = Message> + use<> {
        let taken = std::mem::take(self);
        taken.messages.into_iter().map(|(_, message)| message)
    }

    /// Drops the proposals that arrived before this tick: their clients have timed out.
    pub(crate) fn drop_before(&mut self, tick: u64) {
        while let Some((arrived, message)) = self.messages.front()
            && *arrived < tick
        {
            self.bytes -= bytes(message);
            self.messages.pop_front();
        }
    }
}

fn bytes(message: &Message) -> usize {
    let data: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
    let entries = message.entries.len() * size_of::<raftpb::Entry>();
    MESSAGE_OVERHEAD_BYTES + entries + data
}
