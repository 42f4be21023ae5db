//! The remaining duties of a removed member.
//!
//! A removal is committed by the voters of the old configuration, which includes the removed
//! member. A voter that has not learned that it is committed still counts the removed member in its
//! quorum: if one of two voters is removed, the other one cannot become leader without its vote. A
//! removed member therefore continues to vote and to acknowledge entries, as raft requires of every
//! server regardless of its own configuration, until the caller stops it. It never campaigns.
//!
//! A removed leader does more, so that its vote is rarely needed. For some ticks it sends the
//! commit index to the others in heartbeats. This is safe because there is no other leader in its
//! term, and nothing is appended. It also sends MsgTimeoutNow to the voter with the longest log, so
//! that the others need not wait for an election timeout. It stops both when it receives a message
//! of a later term.

use marks::mark;
use raft::{Raft, StateRole, eraftpb};
use raftpb::{Message, MessageType, convert};

use crate::log::Log;

/// Ticks between the removal and the shutdown (etcd: `stopWithDelay`, ten ticks).
const REMOVED_LEADER_TICKS: u32 = 10;

/// The tick in which MsgTimeoutNow is sent. By then the voter has applied the removal.
const TIMEOUT_NOW_TICK: u32 = 2;

#[derive(Debug)]
struct Peer {
    id: u64,
    matched: u64,
    is_voter: bool,
}

/// The state of a removed member.
#[derive(Debug)]
pub(crate) struct RemovedLeader {
    id: u64,
    term: u64,
    committed: u64,
    peers: Vec<Peer>,
    ticks: u32,
}

impl RemovedLeader {
    /// Created when the removal is applied, while a leader still has the progress of its followers.
    /// A removed follower sends nothing on its own.
    pub(crate) fn new(raft: &Raft<Log>) -> RemovedLeader {
        let mut peers = Vec::new();
        if raft.state == StateRole::Leader {
            mark!("leader applies its own removal");
            peers.extend(raft.prs().iter().map(|(&id, progress)| Peer {
                id,
                matched: progress.matched,
                is_voter: raft.prs().conf().voters().contains(id),
            }));
            peers.sort_unstable_by_key(|peer| peer.id);
        }
        RemovedLeader {
            id: raft.id,
            term: raft.term,
            committed: raft.raft_log.committed,
            peers,
            ticks: 0,
        }
    }

    /// Stops sending when there is a later term.
    pub(crate) fn on_message(&mut self, message: &Message) {
        let is_pre_vote = message.msg_type == i32::from(MessageType::MsgPreVote);
        if message.term > self.term && !is_pre_vote {
            self.peers.clear();
        }
    }

    /// Adds the messages that are due in this tick.
    pub(crate) fn tick(&mut self, messages: &mut Vec<Message>) {
        self.ticks += 1;
        if self.is_over() {
            return;
        }
        for peer in &self.peers {
            messages.push(Message {
                commit: peer.matched.min(self.committed),
                ..self.message(MessageType::MsgHeartbeat, peer.id)
            });
        }
        let voters = self.peers.iter().filter(|peer| peer.is_voter);
        let longest = voters.max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.id)));
        if let Some(next) = longest
            && self.ticks == TIMEOUT_NOW_TICK
        {
            messages.push(self.message(MessageType::MsgTimeoutNow, next.id));
        }
    }

    /// Whether the member can shut down.
    pub(crate) fn is_over(&self) -> bool {
        self.ticks >= REMOVED_LEADER_TICKS
    }

    fn message(&self, msg_type: MessageType, to: u64) -> Message {
        Message {
            msg_type: msg_type.into(),
            from: self.id,
            to,
            term: self.term,
            ..Message::default()
        }
    }
}

/// Converts a message to etcd's format. A removed member adds the commit index and its term to
/// the rejection of a vote, see `RaftNode::update_commit`; etcd ignores these fields.
pub(crate) fn outgoing(raft: &Raft<Log>, is_removed: bool, message: eraftpb::Message) -> Message {
    let mut message = convert::message_from_raft(message);
    if is_removed && rejects_vote(&message) {
        (message.commit, message.log_term) = raft.raft_log.commit_info();
    }
    message
}

pub(crate) fn rejects_vote(message: &Message) -> bool {
    message.reject
        && (message.msg_type == i32::from(MessageType::MsgVoteResp)
            || message.msg_type == i32::from(MessageType::MsgPreVoteResp))
}
