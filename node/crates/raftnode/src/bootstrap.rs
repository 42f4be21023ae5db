//! The state with which a node starts: the checks of the recovered log, and the first voters of a
//! new cluster.

use raftpb::conf::Change;
use raftpb::{ConfState, Entry, EntryType, HardState};

use crate::Error;
use crate::turn::Recovered;

/// The term of the entries that a bootstrap writes, as in etcd.
const BOOTSTRAP_TERM: u64 = 1;

/// The highest term or index on a disk. It is far above the limit for messages, because a member
/// may have continued from the highest term or index that a peer can send, and must start again.
pub(crate) const STORED_MAX: u64 = 3 << 62;

/// Checks the recovered state, and returns the initial hard state. The assertions of this crate and
/// of raft-rs rely on it: they see nothing of the disk that has not passed here.
pub(crate) fn check_recovered(recovered: &Recovered) -> Result<HardState, Error> {
    let mut index = recovered.snapshot_index;
    let mut term = recovered.snapshot_term;
    for entry in &recovered.entries {
        if Some(entry.index) != index.checked_add(1) || entry.term < term {
            return Err(Error::LogGap {
                index: entry.index,
                term: entry.term,
                after_index: index,
                after_term: term,
            });
        }
        index = entry.index;
        term = entry.term;
    }
    let highest_term = term.max(recovered.hard_state.term);
    if highest_term > STORED_MAX || index > STORED_MAX {
        return Err(Error::OutOfRange { term: highest_term, last_index: index });
    }
    // raft-rs builds its configuration from these lists, and panics if the result differs from them.
    let ConfState { voters, learners, .. } = &recovered.conf_state;
    let is_valid = |id: &u64| *id != 0 && !(voters.contains(id) && learners.contains(id));
    if !voters.is_empty() && !voters.iter().chain(learners).all(is_valid) {
        return Err(Error::Members { voters: voters.clone(), learners: learners.clone() });
    }
    if recovered.applied < recovered.snapshot_index {
        return Err(Error::AppliedBeforeLog {
            applied: recovered.applied,
            snapshot_index: recovered.snapshot_index,
        });
    }
    let mut hard_state = recovered.hard_state;
    // After a crash the database may be ahead of the last commit index that was synced. All applied
    // entries were committed.
    hard_state.commit = hard_state.commit.max(recovered.applied);
    hard_state.commit = hard_state.commit.max(implied_commit(&recovered.entries));
    if hard_state.commit > index {
        return Err(Error::LogEndsEarly {
            last_index: index,
            committed: recovered.hard_state.commit,
            applied: recovered.applied,
        });
    }
    // A torn write can leave entries of a term without the hard state that followed them. No
    // message that depends on this write was sent, so this member has not voted in that term.
    if hard_state.term < term {
        hard_state.term = term;
        hard_state.vote = 0;
    }
    Ok(hard_state)
}

/// Returns the index of the last conf change but one, or 0. It is committed, because a leader appends
/// a conf change only after it has applied the previous one.
///
/// A torn write can keep two conf changes and lose the commit index that followed them. raft-rs
/// applies only committed changes before it campaigns, and a majority of voters that are two changes
/// old need not share a member with a majority of the current ones.
fn implied_commit(entries: &[Entry]) -> u64 {
    let mut changes =
        entries.iter().rev().filter(|entry| entry.entry_type != i32::from(EntryType::EntryNormal));
    match (changes.next(), changes.next()) {
        // No leader has appended the entries of a bootstrap, and a part of them is no configuration.
        (Some(last), Some(previous)) if last.term > BOOTSTRAP_TERM => previous.index,
        _ => 0,
    }
}

/// Returns the voters that the bootstrap wrote at the beginning of the log. raft-rs needs them
/// before the entries are applied, because a member that is not a voter does not campaign. Applying
/// the entries then changes nothing. Empty for a member that joins with an empty log.
pub(crate) fn first_conf_state(entries: &[Entry], commit: u64) -> ConfState {
    let voters = entries
        .iter()
        .take_while(|entry| {
            entry.index <= commit
                && entry.term == BOOTSTRAP_TERM
                && entry.entry_type == i32::from(EntryType::EntryConfChange)
        })
        .map_while(|entry| match raftpb::conf::check_conf_change(entry) {
            Ok(Some((_, Change::Add(member)))) => Some(member.id.0),
            _ => None,
        })
        .collect();
    ConfState { voters, ..ConfState::default() }
}
