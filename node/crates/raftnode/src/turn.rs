//! The input and output types of a turn.

use bytes::Bytes;
use platform::Rng;
use raftpb::{ConfChange, ConfState, Entry, HardState, MemberId, Message, Snapshot};

use crate::Refusal;
use crate::log::Fetch;
use crate::status::{Role, Status};

/// Identifies a write: returned in [`Persist`] and passed back in [`Inputs::persisted`].
pub type PersistNumber = u64;

/// The configuration of a [`RaftNode`](crate::RaftNode). Durations are in ticks (etcd's
/// `--heartbeat-interval`, 100 ms).
pub struct Config {
    /// This member; not 0.
    pub id: MemberId,
    /// Ticks between two heartbeats of a leader; etcd: 1.
    pub heartbeat_ticks: u32,
    /// The minimum number of ticks without a leader before a campaign. The actual timeout is drawn
    /// from `election_ticks..2 * election_ticks` after each change of term, role or leader.
    pub election_ticks: u32,
    /// The duration of a tick, for the log and for times that follow those of the transport.
    pub tick: std::time::Duration,
    /// Ticks after which a read index is requested again if there was no response (etcd: 500 ms).
    pub read_retry_ticks: u32,
    /// Ticks after which a read fails with [`ReadFailure::TimedOut`] (etcd: 5 s and two election
    /// timeouts).
    pub read_timeout_ticks: u32,
    /// Whether to request pre-votes before raising the term (etcd's `--pre-vote`).
    pub pre_vote: bool,
    /// See [`crate::LOG_BYTES_MAX`].
    pub log_bytes_max: u64,
    /// See [`crate::UNAPPLIED_BYTES_MAX`].
    pub unapplied_bytes_max: u64,
    /// See [`crate::FOLLOWER_UNAPPLIED_BYTES_MAX`].
    pub follower_unapplied_bytes_max: u64,
    /// The source of the election timeouts and of the first request context for reads.
    pub rng: Box<dyn Rng>,
    /// The strict reconfiguration check, called in the turn that appends a conf change. `None`
    /// allows every valid change.
    pub checker: Option<Box<dyn ConfChangeChecker>>,
}

impl Config {
    /// etcd's defaults: ticks of 100 ms, elections after 1 s.
    pub fn new(id: MemberId, rng: Box<dyn Rng>) -> Config {
        Config {
            id,
            heartbeat_ticks: 1,
            election_ticks: 10,
            tick: std::time::Duration::from_millis(100),
            read_retry_ticks: 5,
            read_timeout_ticks: 70,
            pre_vote: true,
            log_bytes_max: crate::LOG_BYTES_MAX,
            unapplied_bytes_max: crate::UNAPPLIED_BYTES_MAX,
            follower_unapplied_bytes_max: crate::FOLLOWER_UNAPPLIED_BYTES_MAX,
            rng,
            checker: None,
        }
    }
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config")
            .field("id", &self.id)
            .field("heartbeat_ticks", &self.heartbeat_ticks)
            .field("election_ticks", &self.election_ticks)
            .field("read_retry_ticks", &self.read_retry_ticks)
            .field("read_timeout_ticks", &self.read_timeout_ticks)
            .field("pre_vote", &self.pre_vote)
            .field("log_bytes_max", &self.log_bytes_max)
            .field("unapplied_bytes_max", &self.unapplied_bytes_max)
            .field("follower_unapplied_bytes_max", &self.follower_unapplied_bytes_max)
            .finish_non_exhaustive()
    }
}

/// Checks a conf change on the leader, in the turn that appends it.
///
/// Raft allows one conf change between the leader's applied index and the end of its log, so this
/// check and the append are atomic. It is called once for each change that would otherwise be
/// appended, whether it was proposed here or forwarded by a peer, and must not block.
pub trait ConfChangeChecker: Send {
    /// `from` is the peer that forwarded the change, or `None` if it was proposed here. `condition`
    /// is the one of [`Payload::ConfChangeHere`].
    ///
    /// # Errors
    ///
    /// The reason for which the change must not be appended. It is then dropped with
    /// [`DropReason::Refused`].
    fn check(
        &mut self,
        change: &ConfChange,
        from: Option<MemberId>,
        condition: Option<u64>,
        status: &Status,
    ) -> Result<(), String>;
}

/// The state that was read from the disk at the start.
#[derive(Debug, Clone, Default)]
pub struct Recovered {
    /// The last hard state in the WAL. If its commit index is lower than `applied`, it is raised.
    pub hard_state: HardState,
    /// Index of the snapshot after which the log begins; 0 for a new member.
    pub snapshot_index: u64,
    /// Term of that snapshot.
    pub snapshot_term: u64,
    /// Voters and learners at the index `applied`. Empty if nothing has been applied: the first
    /// voters are then read from the conf changes that the bootstrap wrote at the beginning of
    /// `entries`.
    pub conf_state: ConfState,
    /// The log after the snapshot, without gaps.
    pub entries: Vec<Entry>,
    /// The database's consistent index. Committed entries after it are returned again.
    pub applied: u64,
    /// The membership in the database says that this member was removed. It then only votes and
    /// acknowledges entries, for members that have not applied the removal yet, until the caller
    /// stops it.
    pub removed: bool,
}

/// All events since the last turn. They are processed in the order of the fields: results of the
/// disk come before messages.
#[derive(Debug, Default)]
pub struct Inputs {
    /// All writes up to this number are durable.
    pub persisted: Option<PersistNumber>,
    /// The applier's results for conf changes, in log order, each exactly once.
    pub conf_results: Vec<ConfResult>,
    /// The applied index. The conf results up to this index must be in the same or an earlier turn.
    pub applied: Option<u64>,
    /// False while another voter would be a better leader: a commit of the database finds a full disk
    /// or does not return, or this member alone is slow.
    pub is_fit_to_lead: Option<bool>,
    /// The snapshot of [`Effects::install`] with this index has replaced the database.
    pub snapshot_installed: Option<u64>,
    /// Results of [`Effects::fetches`].
    pub fetched: Vec<Fetched>,
    /// Results of [`Effects::snapshots_wanted`].
    pub snapshots_ready: Vec<SnapshotReady>,
    /// The result of sending each MsgSnap. Without it, raft sends nothing more to the peer.
    pub snapshots_sent: Vec<SnapshotSent>,
    /// Peers to which a message could not be sent.
    pub unreachable: Vec<MemberId>,
    /// Peers to which a stream of appends has ended. The last ones may have arrived or not.
    pub streams_ended: Vec<MemberId>,
    /// Peers whose snapshot has not moved for long.
    pub snapshots_stuck: Vec<MemberId>,
    /// Messages from peers. The admission check rejects invalid ones.
    pub messages: Vec<Message>,
    /// Messages that anyone may have sent in the name of a peer, see [`Stop::LostEntries`].
    pub posted: Vec<Message>,
    /// Transfer the leadership to this voter.
    pub transfer_to: Option<MemberId>,
    /// Proposals to append to the log.
    pub proposals: Vec<Proposal>,
    /// Requests for a read index, identified by the caller's tags.
    pub reads: Vec<u64>,
    /// The log can be compacted up to this index, because a snapshot includes these entries.
    pub compact_to: Option<u64>,
    /// Number of ticks since the last turn.
    pub ticks: u32,
    /// Further ticks during which this member did not run, see [`Inputs::add_due_ticks`].
    pub missed_ticks: u32,
}

impl Inputs {
    /// Adds the ticks that are due. After a pause, most of them age contacts and waiting requests, but
    /// not raft's timers: the leader may have been paused too, and its heartbeats had no chance to
    /// arrive. Go's ticker also drops them.
    pub fn add_due_ticks(&mut self, due: u32) {
        /// An idle follower sleeps through one tick.
        const TICKS_AT_ONCE_MAX: u32 = 2;
        let ticks = due.min(TICKS_AT_ONCE_MAX);
        self.ticks += ticks;
        self.missed_ticks += due - ticks;
    }

    /// Empties all lists and keeps their memory.
    pub fn clear(&mut self) {
        self.persisted = None;
        self.conf_results.clear();
        self.applied = None;
        self.is_fit_to_lead = None;
        self.snapshot_installed = None;
        self.fetched.clear();
        self.snapshots_ready.clear();
        self.snapshots_sent.clear();
        self.unreachable.clear();
        self.streams_ended.clear();
        self.snapshots_stuck.clear();
        self.messages.clear();
        self.posted.clear();
        self.transfer_to = None;
        self.proposals.clear();
        self.reads.clear();
        self.compact_to = None;
        self.ticks = 0;
        self.missed_ticks = 0;
    }
}

/// A proposal to append one entry.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// Chosen by the caller, and returned in [`Dropped`].
    pub tag: u64,
    pub payload: Payload,
}

/// The content of a proposal.
#[derive(Debug, Clone, PartialEq)]
pub enum Payload {
    /// The data of a normal entry.
    Data(Bytes),
    /// A normal entry that only this member may append, as the leader of this term. Otherwise it is
    /// dropped with [`DropReason::NotLeader`], and neither forwarded nor kept for a later term.
    /// Used for decisions that are only valid while this member is the leader.
    DataHere {
        data: Bytes,
        /// The term in which the decision was made.
        term: u64,
    },
    /// A membership change; forwarded to the leader.
    ConfChange(ConfChange),
    /// A membership change that only this member may append, as the leader. Otherwise it is dropped
    /// with [`DropReason::NotLeader`], because its condition cannot be forwarded.
    ConfChangeHere {
        change: ConfChange,
        /// Passed to the checker. It is returned with the change in [`Dropped`], so that the change
        /// can be proposed again with the same condition.
        condition: Option<u64>,
    },
}

/// The applier's result for a committed conf change.
#[derive(Debug, Clone)]
pub struct ConfResult {
    pub index: u64,
    /// The change; `None` if it failed validation and has no effect.
    pub change: Option<ConfChange>,
}

/// The result of a [`Fetch`].
#[derive(Debug, Clone)]
pub struct Fetched {
    /// The same as in the [`Fetch`].
    pub from: u64,
    /// The entries from `from` on, without gaps, possibly fewer than requested. `None` or empty if
    /// the WAL no longer has them: the peer then gets a snapshot.
    pub entries: Option<Vec<Entry>>,
}

/// A snapshot for a peer that needs entries before the beginning of the log.
#[derive(Debug, Clone)]
pub struct SnapshotReady {
    pub peer: MemberId,
    /// The metadata and etcd's v2 store; the database is sent separately. `None` if no snapshot
    /// could be made: it is then requested again.
    pub snapshot: Option<Snapshot>,
}

/// The result of sending a MsgSnap.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotSent {
    pub peer: MemberId,
    /// The term of the message. A later term can send a snapshot of the same index.
    pub term: u64,
    /// The index of the snapshot. A result for another snapshot than the last one that was sent is
    /// ignored.
    pub index: u64,
    /// Whether the peer responded with status 204.
    pub ok: bool,
}

/// The actions that the caller must execute after a turn, in the order of the fields.
#[derive(Debug, Default)]
pub struct Effects {
    /// Messages that can be sent now. Each MsgSnap must be followed by one
    /// [`Inputs::snapshots_sent`].
    pub messages: Vec<Message>,
    /// Data to write. Messages that depend on it are returned when it is persisted.
    pub persist: Option<Persist>,
    /// A received snapshot whose record is durable. It must replace the database before `committed`
    /// of this and later effects is applied.
    pub install: Option<Snapshot>,
    /// Committed entries to apply: each once, in order, and durable on this member. Their data is
    /// shared with the log in memory.
    pub committed: Vec<Entry>,
    /// Results of requests for a read index.
    pub reads: Vec<ReadResult>,
    /// Proposals that were not appended or forwarded.
    pub dropped: Vec<Dropped>,
    /// The tags of forwarded proposals that a peer has dropped. They are never appended.
    pub declined: Vec<(u64, DropReason)>,
    /// Set if the term, the role or the leader has changed.
    pub soft_state: Option<SoftState>,
    /// Set if conf results have changed the voters or learners, which are sorted.
    pub conf_state: Option<ConfState>,
    /// Peers that need a snapshot. Each is returned once until its [`Inputs::snapshots_ready`].
    pub snapshots_wanted: Vec<MemberId>,
    /// Ranges of the log to read from the WAL.
    pub fetches: Vec<Fetch>,
    /// Messages that the admission check has rejected, to count and to log with a rate limit.
    pub refused: Vec<Refused>,
    /// The term in which this leader has begun a transfer that nobody has requested.
    pub hands_over: Option<u64>,
    /// Set if this member must shut down.
    pub stop: Option<Stop>,
}

impl Effects {
    /// Empties all lists and keeps their memory.
    pub fn clear(&mut self) {
        self.messages.clear();
        self.persist = None;
        self.install = None;
        self.committed.clear();
        self.reads.clear();
        self.dropped.clear();
        self.declined.clear();
        self.soft_state = None;
        self.conf_state = None;
        self.snapshots_wanted.clear();
        self.fetches.clear();
        self.refused.clear();
        self.hands_over = None;
        self.stop = None;
    }
}

/// A write to the WAL: the snapshot, then entries and hard state, then one sync.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Persist {
    /// Must be passed to [`Inputs::persisted`] when the write is durable. Numbers increase, and
    /// each includes the writes before it.
    pub number: PersistNumber,
    /// Set if it has changed.
    pub hard_state: Option<HardState>,
    /// Entries to append. If the index of the first one exists in the log, the log is truncated
    /// before it.
    pub entries: Vec<Entry>,
    /// False if only the commit index has changed: a sync is not necessary, but the write must
    /// still be reported as persisted, in order.
    pub must_sync: bool,
    /// A snapshot received from the leader. Its `.snap` file and WAL record are written before the
    /// entries.
    pub snapshot: Option<Snapshot>,
}

/// The result of a request for a read index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadResult {
    pub tag: u64,
    /// The read can use any state at or after this index.
    pub result: Result<u64, ReadFailure>,
}

/// The reason why a request for a read index has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadFailure {
    /// No leader confirmed one within `read_timeout_ticks`.
    #[error("no leader confirmed the read index in time")]
    TimedOut,
    /// `READS_WAITING_MAX` reads are already waiting.
    #[error("too many reads wait for a read index")]
    TooMany,
    /// This member was removed from the cluster.
    #[error("the member was removed from the cluster")]
    Removed,
}

/// A proposal that was not appended or forwarded.
#[derive(Debug, Clone)]
pub struct Dropped {
    pub tag: u64,
    pub reason: DropReason,
    /// Returned so that it can be proposed again.
    pub payload: Payload,
}

/// The reason why a proposal was dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DropReason {
    /// There is no leader. etcd lets the request wait: propose it again later.
    #[error("no leader")]
    NoLeader,
    /// This member is not the leader, and the proposal must not be forwarded.
    #[error("this member is not the leader")]
    NotLeader,
    /// A leadership transfer is in progress. Propose it again later.
    #[error("the leadership is being transferred to {0}")]
    Transferring(MemberId),
    /// The uncommitted entries exceed [`crate::UNCOMMITTED_BYTES_MAX`].
    #[error("too many uncommitted bytes in the log")]
    TooManyUncommitted,
    /// The unapplied entries exceed [`crate::UNAPPLIED_BYTES_MAX`].
    #[error("too many unapplied bytes in the log")]
    TooManyUnapplied,
    /// Larger than [`crate::PROPOSAL_BYTES_MAX`].
    #[error("proposal of {bytes} bytes, expected at most {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("an earlier conf change is not applied yet")]
    ConfChangePending,
    /// etcd could not apply it.
    #[error("invalid conf change: {0}")]
    Invalid(raftpb::Error),
    /// Rejected by the [`ConfChangeChecker`].
    #[error("{0}")]
    Refused(String),
    /// This member was removed from the cluster.
    #[error("the member was removed from the cluster")]
    Removed,
}

/// The leader, and the role and term of this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SoftState {
    pub leader: Option<MemberId>,
    pub role: Role,
    pub term: u64,
}

impl SoftState {
    /// The last term in which this member is sure never to lead from now on. That stays true however
    /// old this state is: a candidate may have won its term meanwhile.
    pub fn last_lost_term(self) -> u64 {
        self.term - u64::from(matches!(self.role, Role::Candidate | Role::Leader))
    }
}

/// A message that the admission check has rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The sender according to the message.
    pub from: MemberId,
    /// etcd's number of the message type.
    pub msg_type: i32,
    pub reason: Refusal,
}

/// The reason why this member must shut down.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// The leader has committed entries that this member acknowledged and no longer has: the disk
    /// has lost synced data. With an incomplete log this member could elect a leader without
    /// committed entries. etcd panics in this case. Only a message in [`Inputs::messages`] proves
    /// it; otherwise one forged message could stop a healthy member.
    #[error(
        "leader {leader} has committed entry {commit}, which this member acknowledged, but the log ends at {last_index}: the disk has lost synced entries"
    )]
    LostEntries {
        leader: MemberId,
        /// The commit index that the leader has sent.
        commit: u64,
        last_index: u64,
    },
    /// The conf change at this index has removed this member. Returned ten ticks after it was
    /// applied, as in etcd, so that a removed leader can send the commit index to the others. The
    /// member continues to vote and to acknowledge entries while the caller executes turns. The
    /// caller must do so until a majority of the remaining voters has applied the removal.
    #[error("the conf change at index {index} has removed this member")]
    Removed { index: u64 },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_has_not_lost_its_term() {
        let lost = |role| SoftState { leader: None, role, term: 11 }.last_lost_term();
        assert_eq!([Role::Candidate, Role::Leader].map(lost), [10, 10]);
        assert_eq!([Role::Follower, Role::PreCandidate].map(lost), [11, 11]);
    }
}
