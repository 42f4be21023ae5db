//! The proposals of this member as log entries, and the batches in which they are appended.

use raft::{Raft, StateRole, eraftpb};
use raftpb::conf::Change;
use raftpb::{Entry, EntryType, convert};

use crate::PROPOSAL_BYTES_MAX;
use crate::log::Log;
use crate::turn::{DropReason, Dropped, Effects, Payload, Proposal};

/// Proposals that are appended together.
#[derive(Default)]
pub(crate) struct Batch {
    /// The size of the data of all entries.
    pub(crate) bytes: usize,
    pub(crate) entries: Vec<Entry>,
    pub(crate) proposals: Vec<Proposal>,
}

impl Batch {
    pub(crate) fn push(&mut self, entry: Entry, proposal: Proposal) {
        self.bytes += entry.data.len();
        self.entries.push(entry);
        self.proposals.push(proposal);
    }

    /// Returns the message with which the leader `id` appends the entries.
    pub(crate) fn message(&self, id: u64) -> eraftpb::Message {
        eraftpb::Message {
            msg_type: eraftpb::MessageType::MsgPropose,
            from: id,
            entries: self
                .entries
                .iter()
                .map(|entry| {
                    convert::entry_to_raft(entry.clone())
                        .expect("a normal entry, or a conf change that was checked")
                })
                .collect::<Vec<_>>()
                .into(),
            ..Default::default()
        }
    }

    /// Returns the entries for the leader, with their tags; see `forwarded.rs`.
    pub(crate) fn into_forwarded(mut self) -> Vec<Entry> {
        for (entry, proposal) in self.entries.iter_mut().zip(&self.proposals) {
            entry.index = proposal.tag;
        }
        self.entries
    }

    /// Returns all proposals to the caller of the turn.
    pub(crate) fn drop(self, reason: &DropReason, effects: &mut Effects) {
        for proposal in self.proposals {
            effects.dropped.push(Dropped {
                tag: proposal.tag,
                reason: reason.clone(),
                payload: proposal.payload,
            });
        }
    }
}

/// Returns the entry for a proposal, or the reason why this member must drop it.
pub(crate) fn entry_of(
    proposal: &Proposal,
    raft: &Raft<Log>,
    is_removed: bool,
) -> Result<Entry, DropReason> {
    if is_removed {
        return Err(DropReason::Removed);
    }
    if let Payload::DataHere { term, .. } = proposal.payload {
        let leads = raft.state == StateRole::Leader && raft.lead_transferee.is_none();
        if !leads || raft.term != term {
            return Err(DropReason::NotLeader);
        }
    }
    let entry = match &proposal.payload {
        Payload::Data(data) | Payload::DataHere { data, .. } => {
            Entry { data: data.clone(), ..Entry::default() }
        }
        Payload::ConfChange(change) | Payload::ConfChangeHere { change, .. } => {
            Change::from_conf_change(change).map_err(DropReason::Invalid)?;
            Entry {
                entry_type: EntryType::EntryConfChange.into(),
                data: prost::Message::encode_to_vec(change).into(),
                ..Entry::default()
            }
        }
    };
    if entry.data.len() > PROPOSAL_BYTES_MAX {
        return Err(DropReason::TooLarge { bytes: entry.data.len(), max: PROPOSAL_BYTES_MAX });
    }
    Ok(entry)
}
