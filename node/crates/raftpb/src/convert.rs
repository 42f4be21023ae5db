//! Conversion between the raft messages of etcd and those of raft-rs.
//!
//! The documentation of the crate explains why it is needed. Three rules:
//!
//! 1. Only fields 1 to 12 of a message are converted, in both directions. The `commit` of a vote
//!    request or response is set to 0: together with its own fields 15 and 16, raft-rs would
//!    advance the commit index by it, which etcd does not do. raft-rs also sets `commit` in the
//!    responses to MsgApp and MsgHeartbeat; it is set to 0 before they are sent, since etcd's have
//!    none.
//! 2. For raft-rs, a conf change entry has a stub as its data and etcd's bytes in `context`, a
//!    field that etcd's entries do not have.
//! 3. Only MsgSnap keeps its snapshot. Releases up to 3.6 send an empty one in every message.
//!
//! Byte fields are [`Bytes`] on both sides and are moved, not copied.

use bytes::Bytes;
use prost::Message as _;
use protobuf::Message as _;
use raft_proto::eraftpb;

use crate::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, Error, HardState, Message,
    MessageType, Snapshot, SnapshotMetadata,
};

/// Converts an entry from the network, the WAL or a proposal for raft-rs.
///
/// # Errors
///
/// If the type is neither normal nor conf change, or if the data is not a conf change of etcd. The
/// context of a conf change is not checked, since an entry in the log must mean the same on all
/// members. A proposal must pass [`crate::conf::check_conf_change`] first.
pub fn entry_to_raft(entry: Entry) -> Result<eraftpb::Entry, Error> {
    let Entry { entry_type, term, index, data } = entry;
    let mut raft_entry = eraftpb::Entry { term, index, ..Default::default() };
    match EntryType::try_from(entry_type) {
        Ok(EntryType::EntryNormal) => raft_entry.data = data,
        Ok(EntryType::EntryConfChange) => {
            raft_entry.entry_type = eraftpb::EntryType::EntryConfChange;
            raft_entry.data = conf_change_stub(index, &data)?;
            raft_entry.context = data;
        }
        Ok(EntryType::EntryConfChangeV2) => return Err(Error::ConfChangeV2 { index }),
        Err(_) => return Err(Error::EntryType { index, entry_type }),
    }
    Ok(raft_entry)
}

/// Converts an entry from raft-rs for the network, the WAL and the applier.
///
/// # Panics
///
/// On a conf change that was not converted by [`entry_to_raft`]: raft-rs creates conf changes only
/// for joint consensus, which etcd does not use.
pub fn entry_from_raft(entry: eraftpb::Entry) -> Entry {
    let (entry_type, data) = match entry.entry_type {
        eraftpb::EntryType::EntryNormal => (EntryType::EntryNormal, entry.data),
        eraftpb::EntryType::EntryConfChange => {
            assert!(
                !entry.context.is_empty(),
                "conf change at index {} lacks the bytes of etcd's conf change",
                entry.index
            );
            (EntryType::EntryConfChange, entry.context)
        }
        eraftpb::EntryType::EntryConfChangeV2 => {
            panic!("raft-rs created a joint conf change at index {}", entry.index)
        }
    };
    Entry { entry_type: entry_type.into(), term: entry.term, index: entry.index, data }
}

/// Converts a message from the network for raft-rs.
///
/// # Errors
///
/// If raft-rs does not have the type (etcd's storage messages 19 to 22 and ForgetLeader 23 are
/// local to a member), or if [`entry_to_raft`] rejects an entry.
pub fn message_to_raft(message: Message) -> Result<eraftpb::Message, Error> {
    let unknown = || Error::MessageType { msg_type: message.msg_type, from: message.from };
    let msg_type = MessageType::try_from(message.msg_type).map_err(|_| unknown())?;
    let raft_type = message_type_to_raft(msg_type).ok_or_else(unknown)?;
    let entries = message.entries.into_iter().map(entry_to_raft).collect::<Result<Vec<_>, _>>()?;
    let mut raft_message = eraftpb::Message {
        msg_type: raft_type,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: entries.into(),
        commit: message.commit,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context,
        ..Default::default()
    };
    if is_vote(msg_type) {
        raft_message.commit = 0;
    }
    if msg_type == MessageType::MsgSnap {
        let snapshot = message.snapshot.unwrap_or_default();
        raft_message.set_snapshot(snapshot_to_raft(snapshot));
    }
    Ok(raft_message)
}

/// Converts a message from raft-rs for the network.
pub fn message_from_raft(message: eraftpb::Message) -> Message {
    let msg_type = message_type_from_raft(message.msg_type);
    let has_commit = !is_vote(msg_type)
        && !matches!(msg_type, MessageType::MsgAppResp | MessageType::MsgHeartbeatResp);
    let snapshot = (msg_type == MessageType::MsgSnap)
        .then(|| snapshot_from_raft(message.snapshot.into_option().unwrap_or_default()));
    Message {
        msg_type: msg_type.into(),
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: message.entries.into_vec().into_iter().map(entry_from_raft).collect(),
        commit: if has_commit { message.commit } else { 0 },
        snapshot,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context,
    }
}

/// Converts a hard state for raft-rs.
pub fn hard_state_to_raft(hard_state: &HardState) -> eraftpb::HardState {
    eraftpb::HardState {
        term: hard_state.term,
        vote: hard_state.vote,
        commit: hard_state.commit,
        ..Default::default()
    }
}

/// Converts a hard state from raft-rs.
pub fn hard_state_from_raft(hard_state: &eraftpb::HardState) -> HardState {
    HardState { term: hard_state.term, vote: hard_state.vote, commit: hard_state.commit }
}

/// Converts a conf state for raft-rs.
pub fn conf_state_to_raft(conf_state: ConfState) -> eraftpb::ConfState {
    eraftpb::ConfState {
        voters: conf_state.voters,
        learners: conf_state.learners,
        voters_outgoing: conf_state.voters_outgoing,
        learners_next: conf_state.learners_next,
        auto_leave: conf_state.auto_leave,
        ..Default::default()
    }
}

/// Converts a conf state from raft-rs.
pub fn conf_state_from_raft(conf_state: eraftpb::ConfState) -> ConfState {
    ConfState {
        voters: conf_state.voters,
        learners: conf_state.learners,
        voters_outgoing: conf_state.voters_outgoing,
        learners_next: conf_state.learners_next,
        auto_leave: conf_state.auto_leave,
    }
}

/// Converts a snapshot for raft-rs.
pub fn snapshot_to_raft(snapshot: Snapshot) -> eraftpb::Snapshot {
    let metadata = snapshot.metadata.unwrap_or_default();
    let mut raft_metadata = eraftpb::SnapshotMetadata {
        index: metadata.index,
        term: metadata.term,
        ..Default::default()
    };
    raft_metadata.set_conf_state(conf_state_to_raft(metadata.conf_state.unwrap_or_default()));
    let mut raft_snapshot = eraftpb::Snapshot { data: snapshot.data, ..Default::default() };
    raft_snapshot.set_metadata(raft_metadata);
    raft_snapshot
}

/// Converts a snapshot from raft-rs.
pub fn snapshot_from_raft(snapshot: eraftpb::Snapshot) -> Snapshot {
    let metadata = snapshot.metadata.into_option().unwrap_or_default();
    let conf_state = metadata.conf_state.into_option().unwrap_or_default();
    Snapshot {
        data: snapshot.data,
        metadata: Some(SnapshotMetadata {
            conf_state: Some(conf_state_from_raft(conf_state)),
            index: metadata.index,
            term: metadata.term,
        }),
    }
}

/// Returns the conf change that raft-rs must apply for a conf change of etcd.
///
/// An update of a member changes nothing in raft. It becomes a change of node 0, which raft-rs
/// ignores as etcd's raft does. See [`empty_conf_change_to_raft`] for a change that failed
/// validation.
///
/// # Errors
///
/// If etcd does not have the type.
pub fn conf_change_to_raft(change: &ConfChange) -> Result<eraftpb::ConfChange, Error> {
    let change_type = ConfChangeType::try_from(change.change_type)
        .map_err(|_| Error::ConfChangeType(change.change_type))?;
    let (raft_type, node_id) = match change_type {
        ConfChangeType::ConfChangeAddNode => (eraftpb::ConfChangeType::AddNode, change.node_id),
        ConfChangeType::ConfChangeRemoveNode => {
            (eraftpb::ConfChangeType::RemoveNode, change.node_id)
        }
        ConfChangeType::ConfChangeUpdateNode => (eraftpb::ConfChangeType::AddNode, 0),
        ConfChangeType::ConfChangeAddLearnerNode => {
            (eraftpb::ConfChangeType::AddLearnerNode, change.node_id)
        }
    };
    Ok(eraftpb::ConfChange { change_type: raft_type, node_id, id: change.id, ..Default::default() })
}

/// Returns the conf change that raft-rs must apply in place of one that failed validation when it
/// was applied. It is a change of node 0: no conf change is pending any more, and nothing else
/// changes.
pub fn empty_conf_change_to_raft() -> eraftpb::ConfChange {
    eraftpb::ConfChange::default()
}

/// Encodes the conf change that raft-rs decodes instead of etcd's bytes.
fn conf_change_stub(index: u64, data: &Bytes) -> Result<Bytes, Error> {
    let undecodable = |reason: String| Error::ConfChangeBytes { index, length: data.len(), reason };
    if data.is_empty() {
        // With empty bytes in `context`, `entry_from_raft` could not restore the entry.
        return Err(undecodable("no bytes".to_owned()));
    }
    let change =
        ConfChange::decode(data.clone()).map_err(|error| undecodable(error.to_string()))?;
    let stub = conf_change_to_raft(&change)?
        .write_to_bytes()
        .map_err(|error| undecodable(error.to_string()))?;
    Ok(stub.into())
}

fn is_vote(msg_type: MessageType) -> bool {
    matches!(
        msg_type,
        MessageType::MsgVote
            | MessageType::MsgVoteResp
            | MessageType::MsgPreVote
            | MessageType::MsgPreVoteResp
    )
}

fn message_type_to_raft(msg_type: MessageType) -> Option<eraftpb::MessageType> {
    Some(match msg_type {
        MessageType::MsgHup => eraftpb::MessageType::MsgHup,
        MessageType::MsgBeat => eraftpb::MessageType::MsgBeat,
        MessageType::MsgProp => eraftpb::MessageType::MsgPropose,
        MessageType::MsgApp => eraftpb::MessageType::MsgAppend,
        MessageType::MsgAppResp => eraftpb::MessageType::MsgAppendResponse,
        MessageType::MsgVote => eraftpb::MessageType::MsgRequestVote,
        MessageType::MsgVoteResp => eraftpb::MessageType::MsgRequestVoteResponse,
        MessageType::MsgSnap => eraftpb::MessageType::MsgSnapshot,
        MessageType::MsgHeartbeat => eraftpb::MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResp => eraftpb::MessageType::MsgHeartbeatResponse,
        MessageType::MsgUnreachable => eraftpb::MessageType::MsgUnreachable,
        MessageType::MsgSnapStatus => eraftpb::MessageType::MsgSnapStatus,
        MessageType::MsgCheckQuorum => eraftpb::MessageType::MsgCheckQuorum,
        MessageType::MsgTransferLeader => eraftpb::MessageType::MsgTransferLeader,
        MessageType::MsgTimeoutNow => eraftpb::MessageType::MsgTimeoutNow,
        MessageType::MsgReadIndex => eraftpb::MessageType::MsgReadIndex,
        MessageType::MsgReadIndexResp => eraftpb::MessageType::MsgReadIndexResp,
        MessageType::MsgPreVote => eraftpb::MessageType::MsgRequestPreVote,
        MessageType::MsgPreVoteResp => eraftpb::MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgStorageAppend
        | MessageType::MsgStorageAppendResp
        | MessageType::MsgStorageApply
        | MessageType::MsgStorageApplyResp
        | MessageType::MsgForgetLeader => return None,
    })
}

fn message_type_from_raft(msg_type: eraftpb::MessageType) -> MessageType {
    match msg_type {
        eraftpb::MessageType::MsgHup => MessageType::MsgHup,
        eraftpb::MessageType::MsgBeat => MessageType::MsgBeat,
        eraftpb::MessageType::MsgPropose => MessageType::MsgProp,
        eraftpb::MessageType::MsgAppend => MessageType::MsgApp,
        eraftpb::MessageType::MsgAppendResponse => MessageType::MsgAppResp,
        eraftpb::MessageType::MsgRequestVote => MessageType::MsgVote,
        eraftpb::MessageType::MsgRequestVoteResponse => MessageType::MsgVoteResp,
        eraftpb::MessageType::MsgSnapshot => MessageType::MsgSnap,
        eraftpb::MessageType::MsgHeartbeat => MessageType::MsgHeartbeat,
        eraftpb::MessageType::MsgHeartbeatResponse => MessageType::MsgHeartbeatResp,
        eraftpb::MessageType::MsgUnreachable => MessageType::MsgUnreachable,
        eraftpb::MessageType::MsgSnapStatus => MessageType::MsgSnapStatus,
        eraftpb::MessageType::MsgCheckQuorum => MessageType::MsgCheckQuorum,
        eraftpb::MessageType::MsgTransferLeader => MessageType::MsgTransferLeader,
        eraftpb::MessageType::MsgTimeoutNow => MessageType::MsgTimeoutNow,
        eraftpb::MessageType::MsgReadIndex => MessageType::MsgReadIndex,
        eraftpb::MessageType::MsgReadIndexResp => MessageType::MsgReadIndexResp,
        eraftpb::MessageType::MsgRequestPreVote => MessageType::MsgPreVote,
        eraftpb::MessageType::MsgRequestPreVoteResponse => MessageType::MsgPreVoteResp,
    }
}
