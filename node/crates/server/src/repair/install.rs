//! Replaces the damaged database by a verified one, before the member starts.
//!
//! | after a crash behind this step | the next start |
//! |---|---|
//! | the file gets the name of a received snapshot | repairs again |
//! | the damaged database is renamed | repairs again, or applies a complete log to a new database |
//! | the log records the snapshot | renames the file, as after any received snapshot |
//! | the file becomes the database | needs nothing |
//!
//! The damaged file goes before the record: a start that finds both would overwrite or prefer it.

use std::path::Path;
use std::sync::Arc;

use platform::Disk;
use raftpb::Snapshot;
use snap::{DatabaseReceiver, Snapshotter};

use crate::bootstrap;
use crate::config::Storage;
use crate::repair::log::Log;

pub(super) fn install(
    disk: &Arc<dyn Disk>,
    config: &Storage,
    snapshotter: &Snapshotter,
    log: &mut Log,
    file: DatabaseReceiver,
    snapshot: &Snapshot,
) -> Result<(), String> {
    let rename = |from: &Path, to: &Path| {
        let renamed = disk.rename(from, to).and_then(|()| disk.sync_dir(&config.snap_dir()));
        renamed.map_err(|error| format!("cannot rename {}: {error}", from.display()))
    };
    let received = snapshotter.database_path(snapshot.index());
    file.sync().map_err(|error| error.to_string())?;
    rename(file.path(), &received)?;
    bootstrap::keep_database(disk, config).map_err(|error| error.to_string())?;
    log.record(snapshotter, snapshot)?;
    rename(&received, &config.database_path())
}

#[cfg(test)]
mod tests {
    use platform::{OpenMode, SeededRng};
    use raftpb::{Entry, HardState, SnapshotMetadata};
    use testplatform::{Fault, FaultOperation, MemDisk};

    use super::*;
    use crate::bootstrap::testing::{config, metadata, new_member, received_database, restart};

    const GARBAGE: &[u8] = &[7; 9000];

    /// A member of term 1 with the entries up to 12, of which 5 are committed. Returns its ID.
    fn damaged_member(disk: &Arc<dyn Disk>) -> u64 {
        let mut member = new_member(disk);
        let entry = |index| Entry { index, term: 1, ..Entry::default() };
        let entries: Vec<Entry> = (2..=12).map(entry).collect();
        let hard_state = HardState { term: 1, vote: member.id.0, commit: 5 };
        member.wal.save(Some(&hard_state), &entries).expect("a write");
        member.wal.sync().expect("a sync");
        let file = disk.open(&config().storage.database_path(), OpenMode::ReadWrite);
        let file = file.expect("the database");
        file.write_all_at(GARBAGE, 0).and_then(|()| file.sync_all()).expect("a write");
        member.id.0
    }

    fn repair(disk: &Arc<dyn Disk>, position: &SnapshotMetadata) -> Result<(), String> {
        let peer: Arc<dyn Disk> = Arc::new(MemDisk::new());
        received_database(&peer, Path::new("/db"), position.index);
        let bytes = platform::read_all(peer.as_ref(), Path::new("/db"), 1 << 30).expect("a file");
        let config = config();
        let snapshotter = Snapshotter::new(disk.clone(), &config.storage.snap_dir());
        let mut log = Log::open(disk, &config, &snapshotter)?;
        let mut file = snapshotter.receive_database(0).map_err(|error| error.to_string())?;
        file.write(&bytes).map_err(|error| error.to_string())?;
        let snapshot = Snapshot { metadata: Some(position.clone()), ..Snapshot::default() };
        install(disk, &config.storage, &snapshotter, &mut log, file, &snapshot)
    }

    /// The database is within the log, beyond it, or of a later term that has replaced entries.
    #[test]
    fn a_crash_at_any_point_loses_neither_a_promise_nor_the_damaged_file() {
        use FaultOperation::{Name, Sync, SyncDir, Write};
        let mut outcomes = [0; 3];
        for (index, term, entries_left) in [(8, 1, 4), (20, 1, 0), (8, 2, 0)] {
            let position = SnapshotMetadata { term, ..metadata(index) };
            for operation in [Write, Sync, SyncDir, Name] {
                for after in 0.. {
                    let memory = MemDisk::new();
                    let disk: Arc<dyn Disk> = Arc::new(memory.clone());
                    let id = damaged_member(&disk);
                    memory.inject(Fault { operation, after, forever: true, os_error: 5 });
                    let is_done = repair(&disk, &position).is_ok();
                    memory.clear_faults();
                    for seed in 0..3 {
                        let place = format!("{index}/{term}: {operation:?} {after}, seed {seed}");
                        let disk: Arc<dyn Disk> =
                            Arc::new(memory.crashed(&mut SeededRng::new(seed)));
                        let mut started = restart(&disk);
                        let is_repeated = started.is_err();
                        if is_repeated {
                            repair(&disk, &position).expect(&place);
                            started = restart(&disk);
                        }
                        let recovered = started.expect(&place).recovered;
                        if recovered.applied == 0 {
                            assert_eq!(recovered.entries.len(), 12, "{place}");
                        } else {
                            assert_eq!(recovered.snapshot_index, index, "{place}");
                            assert_eq!(recovered.entries.len(), entries_left, "{place}");
                        }
                        assert!(!is_done || !is_repeated && recovered.applied == index, "{place}");
                        let state = &recovered.hard_state;
                        assert_eq!(state.vote, if state.term == 1 { id } else { 0 }, "{place}");
                        let kept = config().storage.kept_database_path();
                        let kept = platform::read_all(disk.as_ref(), &kept, 1 << 30).expect(&place);
                        assert!(kept.starts_with(GARBAGE), "{place}");
                        outcomes
                            [if is_repeated { 2 } else { usize::from(recovered.applied > 0) }] += 1;
                    }
                    if is_done {
                        break;
                    }
                }
            }
        }
        assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
    }
}
