//! The log of a member that is repaired, and which databases fit it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use backend::{Applied, Backend};
use membership::Membership;
use platform::Disk;
use rafthttp::ClusterId;
use raftpb::conf::decode_conf_change;
use raftpb::{ConfChangeType, EntryType, HardState, MemberId, Snapshot};
use snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

use crate::config::Config;

/// The identity in a log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ids {
    pub member: MemberId,
    pub cluster: ClusterId,
}

/// An open log. Its lock keeps other processes out of the directory.
pub(super) struct Log {
    wal: Wal,
    pub ids: Ids,
    pub position: Position,
    /// The peer URLs in the last snapshot and in the entries after it.
    pub peer_urls: BTreeSet<String>,
    /// The members whose removal is committed, with an index that includes it.
    removed: BTreeMap<MemberId, u64>,
}

/// The indexes and terms of a log.
#[derive(Debug)]
pub(super) struct Position {
    snapshot: Applied,
    /// The terms of the entries after the snapshot.
    terms: Vec<u64>,
    hard_state: HardState,
}

impl Log {
    /// Opens the log, and fails if anything shows that it has lost what this member has promised.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        config: &Config,
        snapshotter: &Snapshotter,
    ) -> Result<Log, String> {
        let unusable = |error: wal::Error| format!("the log cannot be used either: {error}");
        let dir = config.storage.wal_dir();
        let records = wal::valid_snapshots(disk.as_ref(), &dir).map_err(unusable)?;
        let last = records.into_iter().max_by_key(|record| record.index).unwrap_or_default();
        let applied = applied_index(disk, config);
        let opened = Wal::open_durable_to(disk.clone(), &dir, last.clone(), applied);
        let (wal, on_disk) = opened.map_err(unusable)?;
        let position = Position {
            snapshot: Applied { index: last.index, term: last.term },
            terms: on_disk.entries.iter().map(|entry| entry.term).collect(),
            hard_state: on_disk.hard_state,
        };
        if position.hard_state == HardState::default() {
            return Err("the log is empty, so it may have lost a vote".to_owned());
        }
        let needed = position.hard_state.commit;
        if position.last_index() < needed {
            return Err(format!(
                "the log ends at index {}, expected at least {needed}: it has lost entries",
                position.last_index()
            ));
        }
        let is_conf_change = |entry: &&raftpb::Entry| entry.entry_type() != EntryType::EntryNormal;
        let changed = on_disk.entries.iter().filter(is_conf_change).filter_map(|entry| {
            Some(membership::Change::decode(&decode_conf_change(entry).ok()?).ok()?.member)
        });
        let store = snapshotter.of_record(last.metadata()).data;
        let committed =
            on_disk.entries.iter().filter(|entry| entry.index <= position.hard_state.commit);
        let removals = committed
            .filter(is_conf_change)
            .filter_map(|entry| Some((decode_conf_change(entry).ok()?, entry.index)))
            .filter(|(change, _)| change.change_type() == ConfChangeType::ConfChangeRemoveNode);
        let earlier = membership::v2store::removed(&store).into_iter().map(|id| (id, last.index));
        let removals = removals.map(|(change, index)| (MemberId(change.node_id), index));
        let removed = removals.chain(earlier).collect();
        let listed = membership::v2store::members(&store);
        let members = listed.into_iter().chain(changed);
        let ids = Ids {
            member: MemberId(on_disk.metadata.node_id),
            cluster: ClusterId(on_disk.metadata.cluster_id),
        };
        Ok(Log {
            wal,
            ids,
            position,
            removed,
            peer_urls: members.flat_map(|member| member.peer_urls).collect(),
        })
    }

    /// It also has some of the entries before the last snapshot.
    pub(super) fn reader(&self) -> wal::Reader {
        self.wal.reader()
    }

    /// Checks the members in a database at `index` against the removals in this log.
    pub(super) fn check_members(&self, stored: &Membership, index: u64) -> Result<(), String> {
        let is_removed = |id| self.removed.get(id).is_some_and(|removal| *removal <= index);
        match stored.members().find(|member| is_removed(&member.id)) {
            None => Ok(()),
            Some(removed) => Err(format!(
                "its database lists member {}, whose removal this log has committed: the peers continue another history, as after --force-new-cluster; stop them",
                removed.id
            )),
        }
    }

    /// Records the snapshot of a database that [`Position::check`] has accepted, in the order of the WAL
    /// writer. The entries after it stay if they continue it, as they do after an own snapshot.
    pub(super) fn record(
        &mut self,
        snapshotter: &Snapshotter,
        snapshot: &Snapshot,
    ) -> Result<(), String> {
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        let applied = Applied { index: metadata.index, term: metadata.term };
        let record = SnapshotRecord {
            index: applied.index,
            term: applied.term,
            conf_state: metadata.conf_state,
        };
        snapshotter.save(snapshot).map_err(|error| error.to_string())?;
        let mut write = || {
            self.wal.save_snapshot(&record)?;
            self.wal.save(Some(&self.position.hard_state_with(applied)), &[])?;
            self.wal.sync()
        };
        write().map_err(|error| error.to_string())
    }
}

/// The consistent index of the damaged database; 0 if it cannot be read.
fn applied_index(disk: &Arc<dyn Disk>, config: &Config) -> u64 {
    let path = config.storage.database_path();
    // Opening would create it.
    if !disk.exists(&path).unwrap_or(false) {
        return 0;
    }
    let options = backend::Options { defer_check_bytes: 0, ..backend::Options::default() };
    Backend::open(disk.clone(), &path, options).map_or(0, |(backend, ..)| backend.committed_index())
}

impl Position {
    /// The index of the last snapshot, before which no database can be installed.
    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.index
    }

    /// Whether this log has committed entries that a database lacks.
    pub(super) fn is_ahead_of(&self, database: Applied) -> bool {
        database.index < self.commit()
    }

    /// Checks that a database continues the committed part of this log or, if it `may_lag`, that the
    /// log continues the database.
    pub(super) fn check(&self, database: Applied, may_lag: bool) -> Result<(), String> {
        let commit = self.commit();
        let commit_term = self.term_at(commit).unwrap_or(0);
        // raft must be able to increment both.
        let is_valid = database.term > 0 && database.term.max(database.index) < u64::MAX >> 1;
        let continues = match database.index.cmp(&commit) {
            std::cmp::Ordering::Less => {
                may_lag && self.term_at(database.index) == Some(database.term)
            }
            std::cmp::Ordering::Equal => database.term == commit_term,
            std::cmp::Ordering::Greater => database.term >= commit_term,
        };
        if is_valid && continues {
            return Ok(());
        }
        Err(format!(
            "its database ends at index {} of term {}, but the log of this member has committed index {commit} of term {commit_term}",
            database.index, database.term
        ))
    }

    /// The vote stays, unless the database is from a later term, in which this member has not voted.
    fn hard_state_with(&self, database: Applied) -> HardState {
        let commit = self.hard_state.commit.max(database.index);
        if database.term > self.hard_state.term {
            HardState { term: database.term, vote: 0, commit }
        } else {
            HardState { commit, ..self.hard_state }
        }
    }

    fn commit(&self) -> u64 {
        self.hard_state.commit.max(self.snapshot.index)
    }

    fn last_index(&self) -> u64 {
        self.snapshot.index + self.terms.len() as u64
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.snapshot.index)? {
            0 => Some(self.snapshot.term),
            after => self.terms.get(after as usize - 1).copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries 11 and 12 are committed, 13 and 14 are not.
    fn position() -> Position {
        Position {
            snapshot: Applied { index: 10, term: 2 },
            terms: vec![2, 3, 3, 5],
            hard_state: HardState { term: 6, vote: 9, commit: 12 },
        }
    }

    #[test]
    fn a_database_must_continue_the_committed_entries() {
        let fits = |index, term| position().check(Applied { index, term }, false).is_ok();
        assert!(fits(12, 3) && fits(13, 3) && fits(14, 4) && fits(99, 7));
        assert!(!fits(0, 0) && !fits(10, 2) && !fits(11, 2));
        assert!(!fits(12, 4) && !fits(99, 2));
        assert!(!fits(u64::MAX, 7) && !fits(99, u64::MAX));
        let is_continued = |index, term| position().check(Applied { index, term }, true).is_ok();
        assert!(is_continued(10, 2) && is_continued(11, 2));
        assert!(!is_continued(9, 2) && !is_continued(11, 1));
    }

    #[test]
    fn the_vote_stays_for_its_term() {
        let after = |term| position().hard_state_with(Applied { index: 20, term });
        assert_eq!(after(4), HardState { term: 6, vote: 9, commit: 20 });
        assert_eq!(after(6), HardState { term: 6, vote: 9, commit: 20 });
        assert_eq!(after(7), HardState { term: 7, vote: 0, commit: 20 });
    }
}
