//! `--force-new-cluster`: makes a cluster of one from the disk of a single surviving member.

use std::collections::BTreeMap;

use raftpb::conf::{Change, decode_conf_change};
use raftpb::{ConfChangeType, Entry, EntryType, HardState};

use crate::{Error, Member, MemberId, newer};

/// The log of a member, as read from its disk.
#[derive(Clone, Copy, Debug)]
pub struct Log<'a> {
    /// The members at `applied`, or at a later committed index.
    pub members: &'a [Member],
    /// The index and term of the last snapshot; zeros if there is none.
    pub begin: (u64, u64),
    pub hard_state: HardState,
    /// All entries after the snapshot.
    pub entries: &'a [Entry],
    /// The index up to which the database has applied the log.
    pub applied: u64,
}

/// The treatment of entries that are not known to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uncommitted {
    /// Drop them, like `--force-new-cluster`.
    Drop,
    /// Commit them: the lost members may have acknowledged them.
    Keep,
}

/// The new log of a cluster of one.
#[derive(Clone, Debug, PartialEq)]
pub struct ForcedLog {
    /// The number of existing entries to keep.
    pub kept: usize,
    /// The entries to append: a promotion if this member is a learner (raft's configuration must
    /// always have a voter), then the removal of all other members in ascending order of IDs.
    pub forced: Vec<Entry>,
    /// The hard state that commits all these entries.
    pub hard_state: HardState,
}

/// Computes the log that makes `local_id` the only member of its cluster.
///
/// The members include those of the conf changes that the database has not applied. If such a change
/// is not valid, the removal of its member has no effect either.
///
/// # Errors
/// [`Error::IdNotFound`] if this member is not in the log, because it was removed or the log is
/// empty. [`Error::LogEndsEarly`]. Invalid conf changes. [`Error::Newer`] if this program would stop
/// before the new entries: etcd would then apply them unasked, and remove the healthy members.
pub fn force_new_cluster(
    log: &Log<'_>,
    local_id: MemberId,
    uncommitted: Uncommitted,
) -> Result<ForcedLog, Error> {
    let last = log.entries.last().map_or(log.begin.0, |entry| entry.index);
    // The commit index is not always synced on its own, but applied entries were certainly
    // committed.
    let committed = log.hard_state.commit.max(log.applied);
    if last < committed {
        return Err(Error::LogEndsEarly { last, committed });
    }
    let end = match uncommitted {
        Uncommitted::Drop => committed,
        Uncommitted::Keep => last,
    };
    let kept = log.entries.partition_point(|entry| entry.index <= end);
    let entries = &log.entries[..kept];
    let applied = entries.partition_point(|entry| entry.index <= log.applied);
    newer::check_entries(&entries[applied..])?;
    let members = members_after(log.members, &entries[applied..])?;
    let is_learner = *members.get(&local_id).ok_or(Error::IdNotFound)?;

    let last_term = entries.last().map_or(log.begin.1, |entry| entry.term);
    let mut hard_state = log.hard_state;
    if hard_state.term < last_term {
        // A torn write. No vote was cast in that term.
        hard_state.term = last_term;
        hard_state.vote = 0;
    }
    let promotion = is_learner.then_some(Change::Promote(local_id));
    let others = members.keys().filter(|id| **id != local_id);
    let changes = promotion.into_iter().chain(others.map(|id| Change::Remove(*id)));
    let forced: Vec<Entry> = (end + 1..)
        .zip(changes)
        .map(|(index, change)| Entry { term: hard_state.term, index, ..change.to_entry(0) })
        .collect();
    hard_state.commit = end + forced.len() as u64;
    Ok(ForcedLog { kept, forced, hard_state })
}

/// Returns the members after these entries, and whether each is a learner.
fn members_after(before: &[Member], entries: &[Entry]) -> Result<BTreeMap<MemberId, bool>, Error> {
    let mut members: BTreeMap<MemberId, bool> =
        before.iter().map(|member| (member.id, member.is_learner)).collect();
    for entry in entries {
        if entry.entry_type != i32::from(EntryType::EntryConfChange) {
            continue;
        }
        let change = decode_conf_change(entry).map_err(|error| Error::BadJson {
            what: "conf change",
            reason: format!("entry {}: {error}", entry.index),
        })?;
        let change = crate::Change::decode(&change)?;
        let id = change.node;
        match change.kind {
            ConfChangeType::ConfChangeAddNode if change.is_promote => {
                members.entry(id).and_modify(|is_learner| *is_learner = false);
            }
            ConfChangeType::ConfChangeAddNode => {
                members.entry(id).or_insert(false);
            }
            ConfChangeType::ConfChangeAddLearnerNode => {
                members.entry(id).or_insert(true);
            }
            ConfChangeType::ConfChangeRemoveNode => {
                members.remove(&id);
            }
            ConfChangeType::ConfChangeUpdateNode => {}
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use raftpb::ConfState;

    use super::*;

    const A: MemberId = MemberId(0xa);
    const B: MemberId = MemberId(0xb);
    const C: MemberId = MemberId(0xc);

    fn entry(index: u64, change: &Change) -> Entry {
        Entry { term: 2, index, ..change.to_entry(7) }
    }

    fn member(id: MemberId) -> Member {
        Member { id, ..Member::default() }
    }

    fn changes(entries: &[Entry]) -> Vec<(u64, u64, i32, u64)> {
        let change = |entry: &Entry| decode_conf_change(entry).expect("a valid conf change");
        entries
            .iter()
            .map(|entry| {
                let change = change(entry);
                (entry.index, entry.term, change.change_type, change.node_id)
            })
            .collect()
    }

    /// Runs [`force_new_cluster`] at term 5 with `committed` as commit index; a snapshot covers the log
    /// before `entries`.
    fn alone(
        snapshot: Option<&ConfState>,
        entries: &[Entry],
        committed: u64,
        local_id: MemberId,
        uncommitted: Uncommitted,
    ) -> Result<ForcedLog, Error> {
        let begin = entries.first().map_or(committed, |entry| entry.index - 1);
        let hard_state = HardState { term: 5, vote: B.0, commit: committed };
        let state = snapshot.cloned().unwrap_or_default();
        let ids = state.voters.iter().chain(&state.learners);
        let members: Vec<Member> = ids
            .map(|id| Member { is_learner: state.learners.contains(id), ..member(MemberId(*id)) })
            .collect();
        let log = Log { members: &members, begin: (begin, 2), hard_state, entries, applied: begin };
        force_new_cluster(&log, local_id, uncommitted)
    }

    fn normal(index: u64) -> Entry {
        Entry { term: 2, index, ..Entry::default() }
    }

    #[test]
    fn all_other_members_are_removed_also_those_added_after_the_snapshot() {
        let snapshot = ConfState { voters: vec![A.0, B.0], ..ConfState::default() };
        let log = [
            entry(11, &Change::Remove(B)),
            normal(12),
            entry(13, &Change::AddLearner(member(C))),
            normal(14),
        ];
        let alone = |uncommitted| alone(Some(&snapshot), &log, 13, A, uncommitted);
        let dropped = alone(Uncommitted::Drop).expect("a member of the log");
        assert_eq!(changes(&dropped.forced), [(14, 5, 1, C.0)]);
        assert_eq!((dropped.kept, dropped.hard_state.commit), (3, 14));
        let kept = alone(Uncommitted::Keep).expect("a member of the log");
        assert_eq!(changes(&kept.forced), [(15, 5, 1, C.0)]);
        assert_eq!((kept.kept, kept.hard_state.commit), (4, 15));
        assert_eq!((kept.hard_state.term, kept.hard_state.vote), (5, B.0));
    }

    /// A dropped entry may be the one that added or removed a member.
    #[test]
    fn dropped_conf_changes_have_no_effect() {
        let snapshot = ConfState { voters: vec![A.0, B.0], ..ConfState::default() };
        let log = [normal(11), entry(12, &Change::Remove(B))];
        let dropped = alone(Some(&snapshot), &log, 11, A, Uncommitted::Drop);
        assert_eq!(changes(&dropped.expect("a member of the log").forced), [(12, 5, 1, B.0)]);
        let kept = alone(Some(&snapshot), &log, 11, A, Uncommitted::Keep);
        assert_eq!(kept.expect("a member of the log").forced, []);
    }

    #[test]
    fn applied_entries_are_kept_and_not_evaluated_again() {
        // The addition was not valid, and the commit index was not written.
        let entries = [entry(1, &Change::Add(member(C))), normal(2), normal(3)];
        let log = Log {
            members: &[member(A), member(B)],
            begin: (0, 0),
            hard_state: HardState::default(),
            entries: &entries,
            applied: 2,
        };
        let alone = force_new_cluster(&log, A, Uncommitted::Drop).expect("a member of the log");
        assert_eq!(changes(&alone.forced), [(3, 2, 1, B.0)]);
    }

    #[test]
    fn a_learner_is_promoted_before_the_voters_are_removed() {
        let snapshot =
            ConfState { voters: vec![A.0, B.0], learners: vec![C.0], ..ConfState::default() };
        let alone =
            alone(Some(&snapshot), &[], 20, C, Uncommitted::Drop).expect("a member of the log");
        assert_eq!(changes(&alone.forced), [(21, 5, 0, C.0), (22, 5, 1, A.0), (23, 5, 1, B.0)]);
        assert!(
            String::from_utf8_lossy(&alone.forced[0].data).contains("\"isPromote\":true"),
            "the first entry must be a promotion, not an add"
        );
    }

    #[test]
    fn a_member_that_is_not_in_the_log_is_rejected() {
        let log = [entry(1, &Change::Add(member(A))), entry(2, &Change::Remove(A))];
        let alone = |log: &[Entry]| alone(None, log, 2, A, Uncommitted::Drop);
        assert_eq!(alone(&log), Err(Error::IdNotFound));
        assert_eq!(alone(&[]), Err(Error::IdNotFound));
    }

    #[test]
    fn a_log_without_all_committed_entries_is_rejected() {
        let log = [entry(1, &Change::Add(member(A)))];
        let expected = Error::LogEndsEarly { last: 1, committed: 3 };
        assert_eq!(alone(None, &log, 3, A, Uncommitted::Keep), Err(expected));
    }
}
