//! Proposals and reads that a peer has forwarded to this member.
//!
//! ```text
//!                     ┌─ this member leads ──▶ the node appends it
//!   MsgProp ▶ route ──┼─ another one leads ──▶ forward, only once ◀── MsgReadIndex on a follower
//!               ▲     └─ no leader ──▶ queue ─┐
//!               └────────── release ──────────┘
//! ```
//!
//! A follower sends each proposal to the leader once, and etcd's only response is the committed entry.
//! It cannot send the proposal again, because the first one may still be committed, and the write
//! would be applied twice. A lost proposal therefore costs the client the whole request timeout.
//!
//! So a follower puts its tag into the index of each entry, which a leader overwrites, and a member
//! that drops such entries returns their tags in a rejecting MsgUnreachable. Members of etcd set no
//! tags, and ignore that type of message from the network.
//!
//! During a leadership transfer the old leader accepts no proposals, and for a moment it knows no
//! other leader. Proposals that arrive in this time wait here and are sent to the next leader. etcd
//! drops them.

use std::collections::VecDeque;

use bytes::Bytes;
use marks::mark;
use raft::{Raft, StateRole};
use raftpb::{Entry, Message, MessageType};

use crate::admit::Refusal;
use crate::log::Log;
use crate::turn::{DropReason, Effects};

/// The context of a message that a follower has forwarded to the leader. The leader only checks
/// whether it is empty; etcd ignores it.
const FORWARDED: &[u8] = b"forwarded";

/// Memory of the queue. One proposal always fits, however large.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Memory used by a message in addition to its entries.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// The proposals that wait for a leader.
#[derive(Debug)]
pub(crate) struct Forwarded {
    /// In the order of their arrival, each with its tick.
    messages: VecDeque<(u64, Message)>,
    bytes: usize,
    /// Ticks after which a waiting proposal is dropped.
    ticks_max: u64,
}

impl Forwarded {
    pub(crate) fn new(ticks_max: u64) -> Forwarded {
        Forwarded { messages: VecDeque::new(), bytes: 0, ticks_max }
    }

    /// Returns the proposal if this member is the leader and must append it. Otherwise sends it to
    /// the leader, or queues it until there is one.
    pub(crate) fn route(
        &mut self,
        raft: &Raft<Log>,
        mut message: Message,
        now: u64,
        effects: &mut Effects,
    ) -> Result<Option<Message>, Refusal> {
        if !has_leader(raft) {
            return self.hold(message, now).map(|()| None);
        }
        if raft.state == StateRole::Leader {
            return Ok(Some(message));
        }
        if raft.leader_id == message.from {
            // The sender has become the leader since it sent the message.
            message.from = raft.id;
        }
        forward(raft, message, effects).map(|()| None)
    }

    /// Removes the waiting proposals if there is a leader. The caller routes them again.
    pub(crate) fn release(&mut self, raft: &Raft<Log>) -> impl Iterator<Item = Message> + use<> {
        let mut released = VecDeque::new();
        if !self.messages.is_empty() && has_leader(raft) {
            released = std::mem::take(&mut self.messages);
            self.bytes = 0;
        }
        released.into_iter().map(|(_, message)| message)
    }

    /// Drops the proposals whose clients have timed out.
    pub(crate) fn expire(&mut self, now: u64) {
        let tick = now.saturating_sub(self.ticks_max);
        while let Some((arrived, message)) = self.messages.front()
            && *arrived < tick
        {
            self.bytes -= bytes(message);
            self.messages.pop_front();
        }
    }

    /// Queues a proposal, unless [`QUEUE_BYTES_MAX`] bytes are already queued.
    fn hold(&mut self, message: Message, now: u64) -> Result<(), Refusal> {
        let bytes = bytes(&message);
        if !self.messages.is_empty() && self.bytes + bytes > QUEUE_BYTES_MAX {
            return Err(Refusal::NotNow("there is no leader, and too many proposals wait for one"));
        }
        self.bytes += bytes;
        mark!("forwarded proposal waits for a leader");
        self.messages.push_back((now, message));
        Ok(())
    }
}

/// Forwards a proposal or read of a peer to the leader, but only once: two members that
/// consider each other the leader would otherwise exchange the message endlessly. The context,
/// which is not used in these messages, marks a forwarded message.
pub(crate) fn forward(
    raft: &Raft<Log>,
    mut message: Message,
    effects: &mut Effects,
) -> Result<(), Refusal> {
    let leader = raft.leader_id;
    if leader == raft::INVALID_ID || leader == message.from {
        return Err(Refusal::NotNow("there is no other leader to forward it to"));
    }
    if !message.context.is_empty() {
        return Err(Refusal::NotNow("the message was already forwarded"));
    }
    message.context = Bytes::from_static(FORWARDED);
    message.to = leader;
    effects.messages.push(message);
    Ok(())
}

/// The tags of a forwarded proposal; none if it is from etcd.
pub(crate) fn tags(message: &Message) -> Vec<u64> {
    message.entries.iter().map(|entry| entry.index).filter(|tag| *tag != 0).collect()
}

/// Informs `to` that its proposals with these tags are in no log, and never will be.
pub(crate) fn decline(raft: &Raft<Log>, to: u64, tags: Vec<u64>, effects: &mut Effects) {
    if tags.is_empty() {
        return;
    }
    mark!("dropped forwarded proposal is answered");
    effects.messages.push(Message {
        msg_type: MessageType::MsgUnreachable.into(),
        from: raft.id,
        to,
        reject: true,
        // A leader has no room. Any other member has no way to a leader.
        reject_hint: u64::from(raft.state == StateRole::Leader),
        entries: tags.into_iter().map(|index| Entry { index, ..Entry::default() }).collect(),
        ..Message::default()
    });
}

/// Takes the message of [`decline`].
pub(crate) fn on_declined(message: &Message, effects: &mut Effects) {
    let is_full = message.reject_hint != 0;
    let reason = if is_full { DropReason::TooManyUnapplied } else { DropReason::NoLeader };
    effects.declined.extend(tags(message).into_iter().map(|tag| (tag, reason.clone())));
}

/// Whether there is a leader for forwarded proposals: this member, or another one. False during a
/// leadership transfer.
fn has_leader(raft: &Raft<Log>) -> bool {
    match raft.state {
        StateRole::Leader => raft.lead_transferee.is_none(),
        StateRole::Follower => raft.leader_id != raft::INVALID_ID,
        StateRole::PreCandidate | StateRole::Candidate => false,
    }
}

fn bytes(message: &Message) -> usize {
    let data: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
    let entries = message.entries.len() * size_of::<raftpb::Entry>();
    MESSAGE_OVERHEAD_BYTES + entries + data
}
