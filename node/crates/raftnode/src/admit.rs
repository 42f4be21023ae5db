//! The admission check for messages from peers.
//!
//! raft-rs trusts its peers, and panics on many messages that can arrive from the network. Each
//! rule here prevents one of these panics, or a wrong conclusion. No message that passes the check
//! can end the process. Only one invalid message has consequences: if the leader proves that the
//! local disk has lost acknowledged entries, the member shuts down ([`Refusal::LostEntries`]).
//!
//! A rejected message is dropped and counted. Raft tolerates the loss of any message.

use raft::{Raft, StateRole};
use raftpb::{EntryType, MemberId, Message, MessageType, SnapshotMetadata};

use crate::PROPOSAL_BYTES_MAX;
use crate::log::Log;

/// The highest valid term. No cluster reaches it, and raft must be able to increment a term.
const TERM_MAX: u64 = u64::MAX >> 1;

/// The highest valid index. No log reaches it, and raft must be able to increment an index.
const INDEX_MAX: u64 = u64::MAX >> 1;

/// The limit for request contexts, which are kept in memory and returned. Those of etcd have 8 or
/// 16 bytes.
const CONTEXT_BYTES_MAX: usize = 64;

/// Memory used by an entry in addition to its data.
const ENTRY_OVERHEAD_BYTES: usize = 16;

/// The state of the node that the check needs in addition to raft's.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View {
    /// See `RaftNode::all_durable`.
    pub(crate) all_durable: bool,
    /// A received snapshot has not replaced the database yet.
    pub installing: bool,
    /// This member was removed from the cluster.
    pub removed: bool,
    /// See `ApplyMonitor::can_lead`.
    pub can_lead: bool,
    /// Too many bytes are unapplied: a follower accepts no new entries.
    pub(crate) too_many_unapplied: bool,
}

/// The reason why a message was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// This member was removed from the cluster.
    #[error("this member was removed from the cluster")]
    Removed,
    /// The message is addressed to another member.
    #[error("message is for {to}, this member is {id}")]
    NotForUs { to: MemberId, id: MemberId },
    /// The sender is 0 or this member.
    #[error("invalid sender {0}: expected another member")]
    From(MemberId),
    /// An unknown type, or one that is only used within a member.
    #[error("message type {0} is not valid between members")]
    Type(i32),
    /// A response from a sender that is not a member.
    #[error("response from {0}, which is not a member")]
    NotAMember(MemberId),
    /// A term beyond the limit, a missing term, or a term in a message that must not have one.
    #[error("message of type {msg_type} has invalid term {term}")]
    Term { msg_type: i32, term: u64 },
    /// An index beyond the limit.
    #[error("index {0} is out of range")]
    Index(u64),
    /// A request context that is too long.
    #[error("request context of {0} bytes, expected at most {CONTEXT_BYTES_MAX}")]
    Context(usize),
    /// An invalid number of entries for the type.
    #[error("message of type {msg_type} has an invalid number of entries: {entries}")]
    EntryCount { msg_type: i32, entries: usize },
    /// The entries are too large for the type.
    #[error("message of type {msg_type} has {bytes} bytes of entries, expected at most {max}")]
    EntryBytes { msg_type: i32, bytes: usize, max: usize },
    /// The indexes of the entries are not consecutive.
    #[error("entry {found}, expected {expected}")]
    EntryIndex { found: u64, expected: u64 },
    /// An entry with a lower term than the one before, or a higher one than the message.
    #[error("entry {index} has term {term}, expected {low} to {high}")]
    EntryTerm {
        index: u64,
        term: u64,
        /// The term of the entry before.
        low: u64,
        /// The term of the message.
        high: u64,
    },
    /// The leader's log differs from a committed entry of this member: one of the two logs is
    /// damaged. This member does not follow such a leader.
    #[error(
        "entry {index} of {from} has term {theirs}, but it is committed with term {ours} on this member: one of the two logs is damaged"
    )]
    Conflict { from: MemberId, index: u64, theirs: u64, ours: u64 },
    /// A heartbeat with a commit index after the end of the log, from another member than the
    /// known leader.
    #[error("heartbeat with commit index {commit}, but the log ends at {last_index}")]
    CommitBeyondLog { commit: u64, last_index: u64 },
    /// The same from the known leader, or while none is known: the disk has lost acknowledged entries.
    #[error(
        "the leader has committed {commit}, which this member acknowledged, but the log ends at {last_index}"
    )]
    LostEntries { commit: u64, last_index: u64 },
    /// An acknowledgement of an index after the end of the log.
    #[error("acknowledgement of {index}, but the log ends at {last_index}")]
    AckBeyondLog { index: u64, last_index: u64 },
    /// The hint of a rejected append is after the rejected index.
    #[error("rejection of {index} with invalid hint {hint}")]
    Hint { index: u64, hint: u64 },
    /// A snapshot that etcd could not have created.
    #[error("invalid snapshot at index {index}, term {term}: {reason}")]
    Snapshot { index: u64, term: u64, reason: &'static str },
    /// A valid message that cannot be processed in the current state; raft sends it again.
    #[error("cannot process the message now: {0}")]
    NotNow(&'static str),
    /// A forwarded conf change that the checker has rejected.
    #[error("conf change rejected: {0}")]
    Refused(String),
    /// An entry or a type that cannot be converted for raft-rs.
    #[error(transparent)]
    Form(#[from] raftpb::Error),
}

/// Checks whether a message can be passed to `step`.
///
/// # Errors
///
/// The reason why the message must be dropped.
pub(crate) fn admit(message: &Message, raft: &Raft<Log>, view: View) -> Result<(), Refusal> {
    if view.removed && !is_for_a_removed_member(message) {
        return Err(Refusal::Removed);
    }
    if message.to != raft.id {
        return Err(Refusal::NotForUs { to: MemberId(message.to), id: MemberId(raft.id) });
    }
    if message.from == 0 || message.from == raft.id {
        return Err(Refusal::From(MemberId(message.from)));
    }
    let not_a_type = Refusal::Type(message.msg_type);
    let Ok(msg_type) = MessageType::try_from(message.msg_type) else {
        return Err(not_a_type);
    };
    bounds(message, msg_type)?;
    if follows_a_member(raft) {
        check_sender(message, raft)?;
    }
    match msg_type {
        MessageType::MsgProp => {
            check_sender(message, raft)?;
            proposal(message)
        }
        // The answer to a dropped proposal, see `forwarded.rs`.
        MessageType::MsgUnreachable if message.reject => check_sender(message, raft),
        MessageType::MsgReadIndex => {
            one_small_entry(message)?;
            check_sender(message, raft)
        }
        MessageType::MsgReadIndexResp => {
            one_small_entry(message)?;
            check_sender(message, raft)
        }
        MessageType::MsgApp => {
            append(message, raft)?;
            if view.too_many_unapplied && only_extends_the_log(message, raft) {
                return Err(Refusal::NotNow("too many unapplied bytes in the log"));
            }
            Ok(())
        }
        MessageType::MsgAppResp => append_response(message, raft),
        MessageType::MsgSnap => snapshot(message, raft, view),
        MessageType::MsgHeartbeat => heartbeat(message, raft),
        MessageType::MsgHeartbeatResp => check_sender(message, raft),
        MessageType::MsgVote | MessageType::MsgPreVote => Ok(()),
        MessageType::MsgVoteResp | MessageType::MsgPreVoteResp => {
            check_sender(message, raft)?;
            // raft-rs asserts that the whole log is persisted when an election is won, and a leader
            // whose own vote is lost in a crash could vote for another one in the same term. Valid
            // responses never arrive earlier, because the vote request is only sent when the own
            // vote is durable.
            let counts = match raft.state {
                StateRole::PreCandidate => msg_type == MessageType::MsgPreVoteResp,
                StateRole::Candidate => msg_type == MessageType::MsgVoteResp,
                StateRole::Follower | StateRole::Leader => false,
            };
            if counts && !message.reject && !view.all_durable {
                return Err(Refusal::NotNow(
                    "a vote arrived before this member's own vote is durable",
                ));
            }
            Ok(())
        }
        MessageType::MsgTimeoutNow => timeout_now(message, raft, view),
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader
        | MessageType::MsgStorageAppend
        | MessageType::MsgStorageAppendResp
        | MessageType::MsgStorageApply
        | MessageType::MsgStorageApplyResp
        | MessageType::MsgForgetLeader => Err(not_a_type),
    }
}

/// A member that has not learned that a removal is committed still counts the removed member in its
/// quorum. It may need its vote to become leader, and its acknowledgement to commit the removal.
fn is_for_a_removed_member(message: &Message) -> bool {
    matches!(
        MessageType::try_from(message.msg_type),
        Ok(MessageType::MsgVote
            | MessageType::MsgPreVote
            | MessageType::MsgApp
            | MessageType::MsgHeartbeat)
    )
}

/// Checks the fields that all types have in common.
fn bounds(message: &Message, msg_type: MessageType) -> Result<(), Refusal> {
    let has_no_term = matches!(
        msg_type,
        MessageType::MsgProp | MessageType::MsgReadIndex | MessageType::MsgUnreachable
    );
    if has_no_term != (message.term == 0) || message.term > TERM_MAX {
        return Err(Refusal::Term { msg_type: message.msg_type, term: message.term });
    }
    for index in [message.index, message.commit, message.reject_hint] {
        if index > INDEX_MAX {
            return Err(Refusal::Index(index));
        }
    }
    if message.context.len() > CONTEXT_BYTES_MAX {
        return Err(Refusal::Context(message.context.len()));
    }
    Ok(())
}

/// Whether this member is the leader, or has received a message within the election timeout from a
/// leader that is in its configuration. The configuration is then up to date, and a sender that it
/// does not contain is not a member.
///
/// Otherwise an unknown sender may be the present leader: the configuration of a new member is
/// empty, and all members in the configuration may have been replaced while this member was down. If
/// the leadership moves to a new member before this one has applied its addition, its messages are
/// accepted after one election timeout.
fn follows_a_member(raft: &Raft<Log>) -> bool {
    raft.state == StateRole::Leader
        || raft.prs().get(raft.leader_id).is_some()
            && raft.election_elapsed < raft.election_timeout()
}

/// The senders of responses, of read requests and of proposals must be members.
fn check_sender(message: &Message, raft: &Raft<Log>) -> Result<(), Refusal> {
    if raft.prs().get(message.from).is_some() {
        Ok(())
    } else {
        Err(Refusal::NotAMember(MemberId(message.from)))
    }
}

/// raft-rs panics if MsgProp or MsgReadIndex has no entry.
fn proposal(message: &Message) -> Result<(), Refusal> {
    if message.entries.is_empty() {
        return Err(Refusal::EntryCount { msg_type: message.msg_type, entries: 0 });
    }
    let bytes = message.entries.iter().map(|entry| entry.data.len() + ENTRY_OVERHEAD_BYTES).sum();
    if bytes > PROPOSAL_BYTES_MAX {
        return Err(Refusal::EntryBytes {
            msg_type: message.msg_type,
            bytes,
            max: PROPOSAL_BYTES_MAX,
        });
    }
    for entry in &message.entries {
        raftpb::conf::check_conf_change(entry)?;
    }
    Ok(())
}

fn one_small_entry(message: &Message) -> Result<(), Refusal> {
    let [entry] = message.entries.as_slice() else {
        return Err(Refusal::EntryCount {
            msg_type: message.msg_type,
            entries: message.entries.len(),
        });
    };
    if entry.data.len() > CONTEXT_BYTES_MAX {
        return Err(Refusal::EntryBytes {
            msg_type: message.msg_type,
            bytes: entry.data.len(),
            max: CONTEXT_BYTES_MAX,
        });
    }
    Ok(())
}

fn append(message: &Message, raft: &Raft<Log>) -> Result<(), Refusal> {
    // raft-rs returns term 0 for an index after the end of the log. An append with log term 0 would
    // match there, and leave a gap.
    if (message.index == 0) != (message.log_term == 0) || message.log_term > message.term {
        return Err(Refusal::EntryTerm {
            index: message.index,
            term: message.log_term,
            low: u64::from(message.index != 0),
            high: message.term,
        });
    }
    let mut before = message.index;
    let mut low = message.log_term.max(1);
    for entry in &message.entries {
        if entry.index != before + 1 {
            return Err(Refusal::EntryIndex { found: entry.index, expected: before + 1 });
        }
        if entry.term < low || entry.term > message.term {
            return Err(Refusal::EntryTerm {
                index: entry.index,
                term: entry.term,
                low,
                high: message.term,
            });
        }
        if entry.entry_type == i32::from(EntryType::EntryConfChangeV2) {
            return Err(raftpb::Error::ConfChangeV2 { index: entry.index }.into());
        }
        before = entry.index;
        low = entry.term;
    }
    if message.term < raft.term {
        return Ok(()); // raft only responds with the current term
    }
    let previous = std::iter::once((message.index, message.log_term));
    let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
    for (index, theirs) in previous.chain(entries) {
        if index > raft.raft_log.committed {
            break;
        }
        if index == 0 || index + 1 < raft.raft_log.first_index() {
            continue; // compacted
        }
        if let Ok(ours) = raft.raft_log.term(index)
            && ours != theirs
        {
            return Err(Refusal::Conflict { from: MemberId(message.from), index, theirs, ours });
        }
    }
    Ok(())
}

/// Whether an append only adds entries at the end of the log. An append that does not match needs a
/// response, and one that replaces entries does not make the log longer.
fn only_extends_the_log(message: &Message, raft: &Raft<Log>) -> bool {
    !message.entries.is_empty()
        && message.index == raft.raft_log.last_index()
        && raft.raft_log.match_term(message.index, message.log_term)
}

fn append_response(message: &Message, raft: &Raft<Log>) -> Result<(), Refusal> {
    check_sender(message, raft)?;
    if message.reject {
        if message.reject_hint > message.index {
            return Err(Refusal::Hint { index: message.index, hint: message.reject_hint });
        }
        return Ok(());
    }
    // raft-rs would accept an acknowledgement after the end of the log, and continue from there
    // with log term 0. With a higher term, the message only makes this member a follower.
    let last_index = raft.raft_log.last_index();
    if message.term <= raft.term && message.index > last_index {
        return Err(Refusal::AckBeyondLog { index: message.index, last_index });
    }
    Ok(())
}

fn heartbeat(message: &Message, raft: &Raft<Log>) -> Result<(), Refusal> {
    let last_index = raft.raft_log.last_index();
    if message.term < raft.term || message.commit <= last_index {
        return Ok(());
    }
    let commit = message.commit;
    // The leader sends at most the index that this member has acknowledged to it in this term.
    // After a start no leader is known, and an idle one sends nothing but these heartbeats.
    let is_known_leader = message.term == raft.term && message.from == raft.leader_id;
    if is_known_leader || raft.leader_id == raft::INVALID_ID {
        Err(Refusal::LostEntries { commit, last_index })
    } else {
        Err(Refusal::CommitBeyondLog { commit, last_index })
    }
}

/// Checks a MsgSnap as far as this is possible without the state of raft, and returns the metadata of
/// its snapshot. The receiver calls it before it reads the database that follows the message.
///
/// # Errors
///
/// [`Refusal::Snapshot`]
pub fn check_snapshot(message: &Message) -> Result<&SnapshotMetadata, Refusal> {
    let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
    let (index, term) = metadata.map_or((0, 0), |metadata| (metadata.index, metadata.term));
    let wrong = |reason| Err(Refusal::Snapshot { index, term, reason });
    let Some((metadata, conf_state)) =
        metadata.and_then(|metadata| Some((metadata, metadata.conf_state.as_ref()?)))
    else {
        return wrong("no conf state");
    };
    if index == 0 || index > INDEX_MAX {
        return wrong("index out of range");
    }
    if term == 0 || term > message.term {
        return wrong("term is 0 or higher than that of the message");
    }
    if conf_state.voters.is_empty() {
        return wrong("no voters");
    }
    if !conf_state.voters_outgoing.is_empty()
        || !conf_state.learners_next.is_empty()
        || conf_state.auto_leave
    {
        return wrong("joint conf state, which etcd does not use");
    }
    let mut ids: Vec<u64> = conf_state.voters.iter().chain(&conf_state.learners).copied().collect();
    ids.sort_unstable();
    if ids[0] == 0 || ids.windows(2).any(|pair| pair[0] == pair[1]) {
        return wrong("ID 0 or a duplicate ID");
    }
    Ok(metadata)
}

fn snapshot(message: &Message, raft: &Raft<Log>, view: View) -> Result<(), Refusal> {
    let &SnapshotMetadata { index, term, .. } = check_snapshot(message)?;
    if message.term < raft.term {
        return Ok(()); // ignored by raft
    }
    if index == raft.raft_log.committed && raft.raft_log.term(index).is_ok_and(|ours| ours != term)
    {
        return Err(Refusal::Snapshot {
            index,
            term,
            reason: "its term differs from that of the committed entry",
        });
    }
    if view.installing {
        return Err(Refusal::NotNow("an earlier snapshot is being installed"));
    }
    Ok(())
}

fn timeout_now(message: &Message, raft: &Raft<Log>, view: View) -> Result<(), Refusal> {
    if message.from != raft.leader_id || message.term != raft.term {
        return Err(Refusal::NotNow("MsgTimeoutNow was not sent by the leader"));
    }
    if raft.state == StateRole::Follower && !view.all_durable {
        return Err(Refusal::NotNow("no campaign before the log is durable"));
    }
    if !view.can_lead {
        return Err(Refusal::NotNow("this member cannot apply entries"));
    }
    Ok(())
}
