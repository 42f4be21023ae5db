//! The inbox of the raft loop: collects all input until the next turn.
//!
//! No caller waits for the raft loop: a call adds to the [`Inputs`] of the next turn and returns.

use raftnode::{Inputs, Proposal};
use raftpb::{MemberId, Message};

use crate::loops::inbox::Inbox;

/// The bits of a read tag that contain the number of the round; the 8 bits above them are the index
/// of the raft client.
const ROUND_BITS: u32 = 56;

pub(crate) type RaftInbox = Inbox<Inputs>;

/// The tag of a read round in [`Inputs`].
fn read_tag(raft_client: u8, round: u64) -> u64 {
    u64::from(raft_client) << ROUND_BITS | round & (u64::MAX >> (u64::BITS - ROUND_BITS))
}

/// The raft client and its read round.
pub(super) fn split_read_tag(tag: u64) -> (u8, u64) {
    ((tag >> ROUND_BITS) as u8, tag & (u64::MAX >> (u64::BITS - ROUND_BITS)))
}

impl RaftInbox {
    /// Adds the proposals of a raft client, and the numbers of its next read rounds with its index.
    pub(crate) fn submit(
        &self,
        mut proposals: Vec<Proposal>,
        reads: impl IntoIterator<Item = (u8, u64)>,
    ) {
        self.change(|inputs| {
            inputs.proposals.append(&mut proposals);
            let tags = reads.into_iter().map(|(raft_client, round)| read_tag(raft_client, round));
            inputs.reads.extend(tags);
        });
    }

    /// Adds messages from peers, in the order of their stream.
    pub fn messages(&self, mut messages: Vec<Message>) {
        self.change(|inputs| inputs.messages.append(&mut messages));
    }

    /// Adds a message that was posted, see [`Inputs::posted`]. A MsgSnap has no database here, and
    /// must be one that raft ignores.
    pub fn posted(&self, message: Message) {
        self.change(|inputs| inputs.posted.push(message));
    }

    /// The WAL writer has synced everything up to this number.
    pub fn persisted(&self, number: u64) {
        self.change(|inputs| inputs.persisted = Some(number));
    }

    /// The applier has applied all entries up to `index`, with these results of conf changes.
    ///
    /// The index alone does not wake the raft loop: only memory depends on it, and the loop reads
    /// it with the next message or tick. A turn for it would be a fifth of the loop's work.
    pub fn applied(&self, index: u64, conf_results: &mut Vec<raftnode::ConfResult>) {
        if conf_results.is_empty() {
            self.quietly(|inputs| inputs.applied = Some(index));
            return;
        }
        self.change(|inputs| {
            inputs.conf_results.append(conf_results);
            inputs.applied = Some(index);
        });
    }

    /// The applier has installed a received snapshot.
    pub fn snapshot_installed(&self, index: u64) {
        self.change(|inputs| inputs.snapshot_installed = Some(index));
    }

    /// A snapshot for a peer was created, or failed.
    pub fn snapshot_ready(&self, ready: raftnode::SnapshotReady) {
        self.change(|inputs| inputs.snapshots_ready.push(ready));
    }

    /// A snapshot was sent to a peer, or failed.
    pub fn snapshot_sent(&self, sent: raftnode::SnapshotSent) {
        self.change(|inputs| inputs.snapshots_sent.push(sent));
    }

    /// A message to this peer was lost.
    pub fn unreachable(&self, peer: MemberId) {
        self.change(|inputs| add_once(&mut inputs.unreachable, peer));
    }

    /// A stream of appends to this peer has ended.
    pub fn stream_ended(&self, peer: MemberId) {
        self.change(|inputs| add_once(&mut inputs.streams_ended, peer));
    }

    /// The snapshot for this peer has not moved for long.
    pub fn snapshot_stuck(&self, peer: MemberId) {
        self.change(|inputs| add_once(&mut inputs.snapshots_stuck, peer));
    }

    /// Entries that were not in memory any more, read from the WAL.
    pub fn fetched(&self, fetched: raftnode::Fetched) {
        self.change(|inputs| inputs.fetched.push(fetched));
    }

    /// A peer that needs the entries up to this index can get a snapshot instead.
    pub fn compact_to(&self, index: u64) {
        self.change(|inputs| inputs.compact_to = inputs.compact_to.max(Some(index)));
    }

    /// Transfers the leadership to this member.
    pub fn transfer_to(&self, member: MemberId) {
        self.change(|inputs| inputs.transfer_to = Some(member));
    }

    /// Advances raft's clock, for an earlier first election.
    pub(crate) fn advance_ticks(&self, ticks: u32) {
        self.change(|inputs| inputs.ticks += ticks);
    }
}

fn add_once(peers: &mut Vec<MemberId>, peer: MemberId) {
    if !peers.contains(&peer) {
        peers.push(peer);
    }
}
