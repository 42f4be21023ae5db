//! The other voters as their leader sees them, which is the input of both monitors.

use raft::{ProgressState, Raft};

use crate::log::Log;

/// A voter other than the leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Voter {
    pub id: u64,
    /// The index up to which its log matches the leader's.
    pub matched: u64,
    /// Whether it has sent a message within an election timeout.
    pub is_connected: bool,
    pub source: Source,
}

/// From where a voter gets what it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Memory,
    /// The WAL, or a snapshot that is not on its way yet.
    Disk,
    Snapshot,
}

pub(crate) fn other_voters(leader: &Raft<Log>, is_connected: impl Fn(u64) -> bool) -> Vec<Voter> {
    let members = leader.prs().iter();
    members
        .filter(|&(&id, _)| id != leader.id && leader.prs().conf().voters().contains(id))
        .map(|(&id, progress)| Voter {
            id,
            matched: progress.matched,
            is_connected: is_connected(id),
            source: match progress.state {
                ProgressState::Snapshot => Source::Snapshot,
                _ if progress.next_idx < leader.store().memory_first() => Source::Disk,
                _ => Source::Memory,
            },
        })
        .collect()
}
