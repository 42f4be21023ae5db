//! The raft logs of the members, as they write them to their disks, and the committed log that
//! follows from them.
//!
//! Only synced records count. An entry is committed once a member has a commit index at or above
//! it. That is known later than a client may know it, so each entry has the time of its first sync
//! on any member: no client can have seen it before.
//!
//! This also checks the safety of raft: entries with the same index and term are equal, all members
//! commit the same entries, and no member votes twice in a term or forgets a term.

pub(crate) mod membership;
pub(crate) mod records;

use std::collections::BTreeMap;

use raftpb::{Entry, EntryType, HardState};
use simkernel::MachineId;
use testplatform::MemDisk;

use self::membership::Membership;
use self::records::{Record, Unsynced};
use crate::violation::{Checked, Violation};

#[derive(Default)]
pub(crate) struct Logs {
    members: BTreeMap<MachineId, Log>,
    /// All entries that were ever synced, by index and term.
    synced: BTreeMap<(u64, u64), Synced>,
    /// The terms of the committed entries, from index 1 on.
    committed_terms: Vec<u64>,
    /// The membership after each committed change, by its index.
    memberships: BTreeMap<u64, Membership>,
    no_members: Membership,
}

#[derive(Default)]
struct Log {
    /// By file.
    unsynced: BTreeMap<u64, Unsynced>,
    /// The terms of its entries above its commit index.
    terms: BTreeMap<u64, u64>,
    /// The indexes of all its membership changes.
    changes: Vec<u64>,
    state: HardState,
    /// The index of its last snapshot.
    snapshot: u64,
    is_damaged: bool,
}

struct Synced {
    entry: Entry,
    /// The members that have synced it, with the times, in this order.
    by: Vec<(MachineId, u64)>,
}

impl Logs {
    /// Returns whether the write appends to the log.
    pub(crate) fn on_write(
        &mut self,
        machine: MachineId,
        path: &str,
        file: u64,
        offset: u64,
        bytes: &[u8],
    ) -> bool {
        // This file has no records.
        if path.ends_with("/synced") {
            return false;
        }
        let log = self.members.entry(machine).or_default();
        let unsynced = log.unsynced.entry(file).or_default();
        // Zeros ahead of the records.
        if !unsynced.has(offset) && bytes.iter().all(|byte| *byte == 0) {
            return false;
        }
        // A start copies a segment with a torn tail, and writes the last one again from its beginning.
        let is_repeated = path.ends_with(".wal") && unsynced.has(offset);
        let is_copy =
            path.ends_with(".broken") || (is_repeated && (offset == 0 || !log.is_damaged));
        if !is_copy {
            unsynced.write(offset, bytes);
        }
        !is_copy
    }

    /// The process of a member has ended. The next one may cut off what was not synced.
    pub(crate) fn on_end(&mut self, machine: MachineId) {
        for unsynced in self.members.entry(machine).or_default().unsynced.values_mut() {
            unsynced.may_be_lost = true;
        }
    }

    /// A damaged log may seem to end earlier, and its member then continues from there.
    pub(crate) fn on_damage(&mut self, machine: MachineId) {
        self.members.entry(machine).or_default().is_damaged = true;
    }

    /// One file of a member's log has become durable, or all of them.
    pub(crate) fn on_sync(
        &mut self,
        machine: MachineId,
        disk: &MemDisk,
        synced: Option<u64>,
        now_us: u64,
    ) -> Checked {
        let files = self.members.entry(machine).or_default().unsynced.iter_mut();
        let files = files.filter(|(file, _)| synced.is_none_or(|synced| synced == **file));
        let records: Vec<Record> =
            files.flat_map(|(file, unsynced)| unsynced.take(disk, *file)).collect();
        records.into_iter().try_for_each(|record| match record {
            Record::Entry(entry) => self.append(machine, entry, now_us),
            Record::State(state) => self.set_state(machine, state),
            Record::Snapshot { index, term } => {
                let log = self.members.entry(machine).or_default();
                log.snapshot = log.snapshot.max(index);
                // A leader's snapshot replaces a log that does not lead to it.
                if index > log.state.commit && log.terms.get(&index) != Some(&term) {
                    log.terms.clear();
                    log.changes.retain(|change| *change <= log.state.commit);
                }
                Ok(())
            }
        })
    }

    /// The number of committed entries.
    pub(crate) fn committed(&self) -> u64 {
        self.committed_terms.len() as u64
    }

    /// A committed entry, and the time of its first sync.
    pub(crate) fn entry(&self, index: u64) -> (&Entry, u64) {
        let synced = self.committed_entry(index);
        (&synced.entry, synced.by[0].1)
    }

    /// The membership after the committed entries.
    pub(crate) fn membership(&self) -> &Membership {
        self.memberships.values().next_back().unwrap_or(&self.no_members)
    }

    /// The memberships after the committed changes from this index on.
    pub(crate) fn memberships_from(&self, index: u64) -> impl Iterator<Item = &Membership> {
        self.memberships.range(index..).map(|(_, membership)| membership)
    }

    /// The memberships with which a member may count votes now: the committed one, the one before it
    /// unless all its voters know that, and those after changes that may be committed.
    pub(crate) fn possible_memberships(&self) -> Vec<Membership> {
        let mut possible = Vec::new();
        for (index, membership) in self.memberships.iter().rev().take(2) {
            possible.push(membership.clone());
            let knows =
                |voter| self.members.get(voter).is_some_and(|log| log.state.commit >= *index);
            if membership.voters().iter().all(knows) {
                break;
            }
        }
        for log in self.members.values() {
            let mut membership = self.membership().clone();
            for index in log.changes.iter().filter(|index| **index > self.committed()) {
                let Some(term) = log.terms.get(index) else { continue };
                membership.apply(&self.synced[&(*index, *term)].entry);
                possible.push(membership.clone());
            }
        }
        possible
    }

    /// The index of a change that a member must regard as committed, because its log has a later one.
    pub(crate) fn last_change_but_one(&self, machine: MachineId) -> u64 {
        let changes = self.members.get(&machine).map(|log| log.changes.iter().rev().nth(1));
        changes.flatten().copied().unwrap_or(0)
    }

    /// Whether the log of a member has all entries after those that another one has committed.
    pub(crate) fn continues(&self, machine: MachineId, other: MachineId) -> bool {
        let snapshot = self.members.get(&machine).map_or(0, |log| log.snapshot);
        self.members.get(&other).is_some_and(|log| log.state.commit >= snapshot.max(1))
    }

    /// Checks that a majority had synced a committed entry by this time. The leader may not have
    /// applied the last change before the entry.
    pub(crate) fn check_durable(&self, index: u64, at_us: u64) -> Checked {
        let by = self.committed_entry(index).by.iter().filter(|(_, synced_us)| *synced_us <= at_us);
        let holders: Vec<MachineId> = by.map(|(machine, _)| *machine).collect();
        let mut memberships = self.memberships.range(..index).rev().take(2);
        if memberships.any(|(_, members)| members.has_quorum(|voter| holders.contains(&voter))) {
            return Ok(());
        }
        let what = format!("a client has seen entry {index}, which only {holders:?} have synced");
        Err(Violation::new("durability", what))
    }

    fn committed_entry(&self, index: u64) -> &Synced {
        &self.synced[&(index, self.committed_terms[index as usize - 1])]
    }

    fn append(&mut self, machine: MachineId, entry: Entry, now_us: u64) -> Checked {
        let Entry { index, term, .. } = entry;
        let log = self.members.entry(machine).or_default();
        log.terms.split_off(&index);
        log.terms.insert(index, term);
        log.changes.retain(|change| *change < index);
        if entry.entry_type != i32::from(EntryType::EntryNormal) {
            log.changes.push(index);
        }
        let first = Synced { entry: entry.clone(), by: Vec::new() };
        let synced = self.synced.entry((index, term)).or_insert(first);
        synced.by.push((machine, now_us));
        if synced.entry != entry {
            let other = synced.by[0].0;
            let what = format!("n{machine} and n{other} differ in entry {index} of term {term}");
            return Err(Violation::new("raft", what));
        }
        Ok(())
    }

    fn set_state(&mut self, machine: MachineId, state: HardState) -> Checked {
        let log = self.members.entry(machine).or_default();
        let before = std::mem::replace(&mut log.state, state);
        let has_voted_twice = state.term == before.term && ![0, state.vote].contains(&before.vote);
        if (state.term < before.term || has_voted_twice) && !log.is_damaged {
            return Err(Violation::new(
                "raft",
                format!("n{machine} has {state:?} after {before:?}"),
            ));
        }
        // After a snapshot, a log may begin above the entries that are known to be committed. Its
        // entries are then kept until another member has closed the gap.
        while let Some(first) =
            self.members.get_mut(&machine).and_then(|log| log.terms.first_entry())
            && *first.key() <= state.commit.min(self.committed_terms.len() as u64 + 1)
        {
            let (index, term) = first.remove_entry();
            match self.committed_terms.get(index as usize - 1) {
                Some(known) if *known != term => {
                    let what =
                        format!("n{machine} commits entry {index} of term {term}, not {known}");
                    return Err(Violation::new("raft", what));
                }
                Some(_) => {}
                None => self.commit(index, term),
            }
        }
        Ok(())
    }

    fn commit(&mut self, index: u64, term: u64) {
        self.committed_terms.push(term);
        let entry = &self.synced[&(index, term)].entry;
        if entry.entry_type != i32::from(EntryType::EntryNormal) {
            let mut membership = self.membership().clone();
            membership.apply(entry);
            self.memberships.insert(index, membership);
        }
    }
}
