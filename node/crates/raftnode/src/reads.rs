//! Linearizable reads (raft's ReadIndex), confirmed in batches.
//!
//! A linearizable read needs an index that was committed after the read began, from a leader that a
//! majority still followed at that time. The implementation in raft-rs has three faults: it drops
//! reads before the first commit of a term, it confirms a retry with late responses to the first
//! request, and it identifies both by bytes that the caller has chosen. This module therefore
//! implements the protocol itself, and uses only raft-rs's heartbeats with a request context:
//!
//! ```text
//!   own reads, MsgReadIndex of peers ──▶ waiting ──▶ one round ──▶ own: index
//!                                           ▲            │         peer: MsgReadIndexResp
//!                                           │            ▼
//!                reads that arrive during   │   leader:   heartbeats with the context
//!                a round                    │   follower: MsgReadIndex to the leader
//! ```
//!
//! There is one round at a time. It serves all reads that were waiting when it began, so a thousand
//! reads cost one exchange of heartbeats. If a round gets no response, it is repeated with a new
//! context. A response to any of its contexts is valid, because each was sent after all of its
//! reads had arrived. A context is never reused, not even after a restart: the counter starts at a
//! random number.
//!
//! A follower adds its term to its request, which etcd returns unchanged. If that is the leader's term,
//! the request proves what the response to a heartbeat would: the follower had not voted in a later
//! term when its reads began. Where these two members are a majority, as two of three are, the leader
//! therefore responds at once, without a round.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{Raft, RawNode, StateRole};
use raftpb::{Entry, MemberId, Message, MessageType};

use crate::admit::Refusal;
use crate::forwarded::forward;
use crate::log::Log;
use crate::turn::{Effects, ReadFailure, ReadResult};

/// The maximum number of waiting reads, including those of peers. Beyond this limit they fail
/// immediately. The API accepts far fewer concurrent requests.
pub(crate) const READS_WAITING_MAX: usize = 1 << 16;

/// The maximum number of contexts of a round. With a retry every 500 ms, this is more than a round
/// needs before it times out.
const CONTEXTS_MAX: usize = 32;

/// The origin of a read.
#[derive(Debug, Clone, PartialEq)]
enum Reader {
    /// A read of this member, with its tag.
    Own(u64),
    /// A read of a follower. Its entry is returned unchanged.
    Peer(MemberId, Entry),
}

#[derive(Debug)]
struct Waiting {
    reader: Reader,
    since: u64,
}

/// The term and the leader to which a round was sent. If they change, the round is sent again.
type Target = (u64, MemberId);

#[derive(Debug)]
struct Round {
    contexts: Vec<u64>,
    readers: Vec<Waiting>,
    sent_at: u64,
    sent_to: Option<Target>,
}

/// The reads that have no index yet.
#[derive(Debug)]
pub(crate) struct Reads {
    waiting: VecDeque<Waiting>,
    round: Option<Round>,
    next_context: u64,
    retry_ticks: u64,
    timeout_ticks: u64,
    /// The earliest ticks for the next warnings of [`Reads::log_slow`].
    next_retry_line: u64,
    next_timeout_line: u64,
}

impl Reads {
    pub(crate) fn new(first_context: u64, retry_ticks: u64, timeout_ticks: u64) -> Reads {
        Reads {
            waiting: VecDeque::new(),
            round: None,
            next_context: first_context,
            retry_ticks,
            timeout_ticks,
            next_retry_line: 0,
            next_timeout_line: 0,
        }
    }

    /// Asserts what holds between two turns.
    pub(crate) fn assert_invariants(&self) {
        // A round without reads would never time out, and the waiting reads would stay behind it.
        // One without a context could not be confirmed.
        if let Some(round) = &self.round {
            assert!(
                !round.readers.is_empty() && (1..=CONTEXTS_MAX).contains(&round.contexts.len()),
                "a round has {} reads and {} contexts",
                round.readers.len(),
                round.contexts.len()
            );
        }
    }

    /// Adds a read of this member, or fails it.
    pub(crate) fn add_own(&mut self, tag: u64, is_removed: bool, now: u64, effects: &mut Effects) {
        let failure = if is_removed {
            ReadFailure::Removed
        } else if self.add(Reader::Own(tag), now) {
            return;
        } else {
            ReadFailure::TooMany
        };
        effects.reads.push(ReadResult { tag, result: Err(failure) });
    }

    /// Processes a peer's MsgReadIndex: the leader adds the read, a follower forwards it.
    pub(crate) fn on_request(
        &mut self,
        raft: &Raft<Log>,
        mut message: Message,
        now: u64,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        if raft.state != StateRole::Leader {
            return forward(raft, message, effects);
        }
        let entry = message.entries.pop().expect("checked by `admit`");
        // A follower in another term may follow a newer leader. Before the first commit of its own
        // term, this leader's commit index may lack writes that its predecessor has acknowledged.
        // And only a quorum excludes that the other voters have elected a successor.
        let is_confirmed = entry.term == raft.term
            && raft.commit_to_current_term()
            && raft.prs().has_quorum(&[raft.id, message.from].into_iter().collect());
        let reader = Reader::Peer(MemberId(message.from), entry);
        if is_confirmed {
            respond(raft, vec![reader], raft.raft_log.committed, effects);
            return Ok(());
        }
        if self.add(reader, now) {
            Ok(())
        } else {
            Err(Refusal::NotNow("too many reads are waiting"))
        }
    }

    /// Processes the leader's response to a round of reads. It is valid even if there is another
    /// leader now, because a majority confirmed it after these reads had begun.
    pub(crate) fn on_response(
        &mut self,
        raft: &Raft<Log>,
        message: &Message,
        effects: &mut Effects,
    ) {
        let data = message.entries.first().map(|entry| entry.data.as_ref());
        if let Some(context) = data.and_then(|data| <[u8; 8]>::try_from(data).ok()) {
            let readers = self.confirmed(u64::from_be_bytes(context));
            respond(raft, readers, message.index, effects);
        }
    }

    /// Ends the round that raft has confirmed, and starts the next one if reads are waiting.
    pub(crate) fn run(&mut self, raw: &mut RawNode<Log>, now: u64, effects: &mut Effects) {
        // At most the current round, the next one, and in a cluster with one voter its immediate
        // response.
        for _ in 0..3 {
            for state in std::mem::take(&mut raw.raft.read_states) {
                if let Ok(context) = <[u8; 8]>::try_from(state.request_ctx.as_slice()) {
                    let readers = self.confirmed(u64::from_le_bytes(context));
                    respond(&raw.raft, readers, state.index, effects);
                }
            }
            if self.is_empty() {
                return;
            }
            let raft = &raw.raft;
            let id = raft.id;
            let leader = raft.leader_id;
            let target = (raft.term, MemberId(leader));
            match raft.state {
                // A new leader does not know the commit index before it has committed an entry of
                // its term. raft-rs would drop the request, and the reads would wait for the retry.
                StateRole::Leader if raft.commit_to_current_term() => {
                    let Some(context) = self.request(target, now) else {
                        return;
                    };
                    let context = context.to_le_bytes().to_vec();
                    raw.read_index(context);
                }
                StateRole::Follower if leader != raft::INVALID_ID => {
                    if let Some(context) = self.request(target, now) {
                        let data = context.to_be_bytes().to_vec().into();
                        effects.messages.push(Message {
                            msg_type: MessageType::MsgReadIndex.into(),
                            from: id,
                            to: leader,
                            entries: vec![Entry { term: raft.term, data, ..Entry::default() }],
                            ..Message::default()
                        });
                    }
                    return;
                }
                _ => return,
            }
        }
    }

    /// Adds a read. Returns false if too many are waiting.
    fn add(&mut self, reader: Reader, now: u64) -> bool {
        let open = self.round.as_ref().map_or(0, |round| round.readers.len());
        if self.waiting.len() + open >= READS_WAITING_MAX {
            return false;
        }
        self.waiting.push_back(Waiting { reader, since: now });
        true
    }

    /// Returns the context for a request that must be sent to this leader now, or `None` if there
    /// is nothing to send. The caller has checked that the leader can respond.
    fn request(&mut self, target: Target, now: u64) -> Option<u64> {
        // Reads never join an open round: its confirmation may be older than they are, and so lack a
        // write that was acknowledged before they began.
        if self.round.is_none() {
            if self.waiting.is_empty() {
                return None;
            }
            self.round = Some(Round {
                contexts: Vec::new(),
                readers: self.waiting.drain(..).collect(),
                sent_at: now,
                sent_to: None,
            });
        }
        let round = self.round.as_mut()?;
        if round.sent_to == Some(target) && now < round.sent_at + self.retry_ticks {
            return None;
        }
        let context = self.next_context;
        self.next_context = self.next_context.wrapping_add(1);
        if round.contexts.len() == CONTEXTS_MAX {
            round.contexts.remove(0);
        }
        round.contexts.push(context);
        round.sent_at = now;
        round.sent_to = Some(target);
        Some(context)
    }

    /// Ends the round with this context and returns its reads; none if the response is late or
    /// unknown.
    fn confirmed(&mut self, context: u64) -> Vec<Reader> {
        let is_current = |round: &Round| round.contexts.contains(&context);
        if !self.round.as_ref().is_some_and(is_current) {
            return Vec::new();
        }
        let round = self.round.take().expect("checked above");
        round.readers.into_iter().map(|waiting| waiting.reader).collect()
    }

    /// Drops the reads of peers when this member is not the leader: they send them to the new
    /// leader.
    pub(crate) fn drop_forwarded(&mut self) {
        let own = |waiting: &Waiting| matches!(waiting.reader, Reader::Own(_));
        self.waiting.retain(own);
        if let Some(round) = &mut self.round {
            round.readers.retain(own);
        }
        self.close_if_empty();
    }

    /// Logs etcd's warnings about the oldest read of this member, at etcd's intervals. To be called
    /// before [`Reads::expire`].
    pub(crate) fn log_slow(&mut self, now: u64, tick: Duration) {
        let open = self.round.iter().flat_map(|round| &round.readers);
        let oldest = open.chain(&self.waiting).find_map(|waiting| match waiting.reader {
            Reader::Own(tag) => Some((tag, waiting.since)),
            Reader::Peer(..) => None,
        });
        let Some((tag, since)) = oldest else {
            return;
        };
        let duration = |ticks: u64| tick.saturating_mul(ticks as u32);
        if now >= self.next_timeout_line.max(since + self.timeout_ticks) {
            self.next_timeout_line = now + self.timeout_ticks;
            tracing::warn!(
                timeout = ?duration(self.timeout_ticks),
                "timed out waiting for read index response (local node might have slow network)"
            );
        } else if now >= self.next_retry_line.max(since + self.retry_ticks + 1) {
            self.next_retry_line = now + self.retry_ticks;
            tracing::warn!(
                sent_request_id = tag,
                retry_timeout = ?duration(self.retry_ticks),
                "waiting for ReadIndex response took too long, retrying"
            );
        }
    }

    /// Fails the reads that have timed out.
    pub(crate) fn expire(&mut self, now: u64, results: &mut Vec<ReadResult>) {
        let timeout = self.timeout_ticks;
        let mut keep = |waiting: &Waiting| {
            let lives = now < waiting.since + timeout;
            if !lives && let Reader::Own(tag) = waiting.reader {
                results.push(ReadResult { tag, result: Err(ReadFailure::TimedOut) });
            }
            lives
        };
        if let Some(round) = &mut self.round
            && round.readers.first().is_some_and(|first| now >= first.since + timeout)
        {
            round.readers.retain(&mut keep);
        }
        // They are in the order of their arrival.
        while let Some(front) = self.waiting.front()
            && !keep(front)
        {
            self.waiting.pop_front();
        }
        self.close_if_empty();
    }

    /// Fails all reads.
    pub(crate) fn fail_all(&mut self, failure: ReadFailure, results: &mut Vec<ReadResult>) {
        let open = self.round.take().map_or(Vec::new(), |round| round.readers);
        for waiting in open.into_iter().chain(self.waiting.drain(..)) {
            if let Reader::Own(tag) = waiting.reader {
                results.push(ReadResult { tag, result: Err(failure) });
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.round.is_none() && self.waiting.is_empty()
    }

    fn close_if_empty(&mut self) {
        if self.round.as_ref().is_some_and(|round| round.readers.is_empty()) {
            self.round = None;
        }
    }
}

/// Returns the confirmed index to the readers of a round.
fn respond(raft: &Raft<Log>, readers: Vec<Reader>, index: u64, effects: &mut Effects) {
    for reader in readers {
        match reader {
            Reader::Own(tag) => effects.reads.push(ReadResult { tag, result: Ok(index) }),
            Reader::Peer(peer, entry) => effects.messages.push(Message {
                msg_type: MessageType::MsgReadIndexResp.into(),
                to: peer.0,
                from: raft.id,
                term: raft.term,
                index,
                entries: vec![entry],
                ..Message::default()
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Target = (1, MemberId(1));
    const B: Target = (2, MemberId(2));

    fn reads() -> Reads {
        Reads::new(u64::MAX, 5, 20)
    }

    #[test]
    fn a_round_serves_only_reads_that_arrived_before_it() {
        let mut reads = reads();
        reads.add(Reader::Own(1), 0);
        reads.add(Reader::Own(2), 0);
        let context = reads.request(A, 0).expect("two reads");
        reads.add(Reader::Own(3), 0);
        assert_eq!(reads.request(A, 0), None, "one round at a time");
        assert_eq!(reads.confirmed(context), [Reader::Own(1), Reader::Own(2)]);
        assert_eq!(reads.confirmed(context), [], "late");
        let second = reads.request(A, 0).expect("one read");
        assert_ne!(context, second);
        assert_eq!(reads.confirmed(context), []);
        assert_eq!(reads.confirmed(second), [Reader::Own(3)]);
        assert!(reads.is_empty());
    }

    #[test]
    fn a_retry_has_a_new_context_and_any_response_is_valid() {
        let mut reads = reads();
        reads.add(Reader::Own(1), 0);
        let first = reads.request(A, 0).expect("one read");
        assert_eq!(reads.request(A, 4), None, "too early");
        let second = reads.request(A, 5).expect("time to retry");
        assert_ne!(first, second);
        let third = reads.request(B, 5).expect("another leader");
        assert_ne!(second, third);
        assert_eq!(reads.confirmed(first), [Reader::Own(1)]);
        assert_eq!(reads.confirmed(third), []);
    }

    #[test]
    fn reads_time_out_and_those_of_peers_are_dropped() {
        let mut reads = reads();
        let mut results = Vec::new();
        reads.add(Reader::Own(1), 0);
        reads.add(Reader::Peer(MemberId(2), Entry::default()), 0);
        reads.request(A, 0);
        reads.add(Reader::Own(3), 7);
        reads.drop_forwarded();
        reads.expire(19, &mut results);
        assert_eq!(results, []);
        reads.expire(20, &mut results);
        assert_eq!(results, [ReadResult { tag: 1, result: Err(ReadFailure::TimedOut) }]);
        assert!(!reads.is_empty());
        reads.expire(27, &mut results);
        assert_eq!(results.len(), 2);
        assert!(reads.is_empty());
    }

    #[test]
    fn a_round_that_is_never_confirmed_has_limits() {
        let mut reads = reads();
        reads.add(Reader::Own(0), 0);
        for retry in 0..100 {
            reads.request(A, 5 * retry).expect("time to retry");
            reads.assert_invariants();
        }
        let tags = 1..2 * READS_WAITING_MAX as u64;
        let added = tags.take_while(|tag| reads.add(Reader::Own(*tag), 0));
        assert_eq!(added.count(), READS_WAITING_MAX - 1);
    }
}
