//! Applies conf changes.

use membership::{Applied, Change, Membership};
use prost::Message;
use raftpb::conf::Member;
use raftpb::{ConfChange, ConfState, Entry};

use backend::Writer;

use crate::Fatal;
use crate::error::membership_error;

/// The result of a conf change.
#[derive(Debug, Clone)]
pub struct ConfResult {
    /// The change to apply in raft. A rejected change has node zero: it changes nothing, but allows
    /// the next change to be proposed.
    pub raft: ConfChange,
    /// Raft's configuration after the entry.
    pub conf_state: ConfState,
    /// The response to the client: all members, ordered by ID.
    pub result: Result<Vec<Member>, api::Error>,
    /// The effect on the membership; `None` if the change was rejected or replayed.
    pub applied: Option<Applied>,
    /// Why the change was rejected, for the log.
    pub refused: Option<membership::Error>,
}

/// Decodes the conf change of an entry.
fn decode(entry: &Entry) -> (ConfChange, Result<Change, membership::Error>) {
    match ConfChange::decode(entry.data.clone()) {
        Ok(raft) => {
            let change = Change::decode(&raft);
            (raft, change)
        }
        Err(error) => {
            let error =
                membership::Error::BadJson { what: "conf change", reason: error.to_string() };
            (ConfChange::default(), Err(error))
        }
    }
}

/// Validates and applies a conf change.
pub(crate) fn apply(
    membership: &mut Membership,
    entry: &Entry,
    writer: &mut Writer,
) -> Result<(u64, ConfResult), Fatal> {
    let (mut raft, change) = decode(entry);
    let index = entry.index;
    let change = change.map_err(|error| Fatal::ConfChange { index, error })?;
    let (result, applied, refused) = match membership.validate(&change) {
        Ok(()) => {
            let applied = membership.apply(&change, writer);
            (Ok(membership.members().cloned().collect()), Some(applied), None)
        }
        Err(error) => {
            raft.node_id = 0;
            (Err(membership_error(&error)), None, Some(error))
        }
    };
    let request_id = raft.id;
    let conf_state = membership.conf_state().clone();
    Ok((request_id, ConfResult { raft, conf_state, result, applied, refused }))
}

/// Returns the result for an entry that the database has already applied. Raft either started with
/// a configuration that contains the change, or applies it again.
pub(crate) fn replay(membership: &Membership, entry: &Entry) -> (u64, ConfResult) {
    let (raft, change) = decode(entry);
    let result = ConfResult {
        conf_state: membership.conf_state().clone(),
        result: Ok(membership.members().cloned().collect()),
        applied: None,
        refused: change.err(),
        raft,
    };
    (result.raft.id, result)
}
