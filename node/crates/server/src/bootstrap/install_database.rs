//! Replaces the database of a member by one that a leader has sent: while the member runs, and at a
//! restart after a crash between the record of the snapshot and the rename of the file.

use std::path::Path;
use std::sync::Arc;

use apply::Applier;
use backend::{Backend, Committer, Writer};
use marks::mark;
use membership::{Cluster, Membership};
use mvcc::{Arrived, Indexed};
use platform::Disk;
use raftpb::{MemberId, Snapshot};
use snap::Snapshotter;

use crate::bootstrap::database::{apply_config, exists, open_backend_at};
use crate::bootstrap::error::{Error, replacement};
use crate::bootstrap::{index, members};
use crate::config::{self, Config};
use crate::index_cache;

/// Renames the file of a received snapshot to the path of the database, if a crash has prevented
/// that after the record of the snapshot was written.
pub(super) fn adopt_received_database(
    disk: &Arc<dyn Disk>,
    config: &Config,
    snapshotter: &Snapshotter,
    index: u64,
) -> Result<(), Error> {
    let received = snapshotter.database_path(index);
    let db = config.storage.database_path();
    if index == 0 {
        return Ok(());
    }
    if !exists(disk, &received)? {
        if exists(disk, &db)? {
            return Ok(());
        }
        // Opening would create an empty database, and the log does not contain the entries before
        // the snapshot.
        return Err(Error::DatabaseBehind {
            db,
            applied: 0,
            snapshot: index,
            remedy: replacement(config),
        });
    }
    let behind = if exists(disk, &db)? {
        let (backend, _, _) = Backend::open(disk.clone(), &db, backend::Options::default())?;
        backend.committed_index() < index
    } else {
        true
    };
    if behind {
        mark!("restart installs a received database");
        tracing::info!(snapshot_index = index, "Recovering from snapshot backend");
        open_received(disk, config, &received, Arrived::default(), index)?;
        install_database(disk, config, &received)?;
    }
    Ok(())
}

/// A received database that is open, has been read completely, and has its index.
pub(crate) struct CheckedDatabase {
    indexed: Indexed,
    writer: Writer,
    committer: Committer,
    /// The members in its buckets.
    stored: Membership,
}

/// Checks that a received database can replace that of this member, and returns it with its
/// membership.
///
/// # Errors
/// The file is damaged, belongs to another snapshot, or has other members than the snapshot.
pub(crate) fn check_received(
    disk: &Arc<dyn Disk>,
    config: &Config,
    received: &Path,
    arrived: Arrived,
    snapshot: &Snapshot,
) -> Result<(CheckedDatabase, Membership), Error> {
    let database = open_received(disk, config, received, arrived, snapshot.index())?;
    let reconciled = members::of_received(&database.writer.view(), &database.stored, snapshot);
    Ok((database, reconciled.map_err(unusable(received))?.membership))
}

fn open_received(
    disk: &Arc<dyn Disk>,
    config: &Config,
    received: &Path,
    arrived: Arrived,
    index: u64,
) -> Result<CheckedDatabase, Error> {
    let unusable = unusable(received);
    let opened = open_backend_at(disk, &config.storage, received);
    let (backend, writer, committer) = opened.map_err(|error| unusable(error.to_string()))?;
    check_index(&backend, index).map_err(&unusable)?;
    if let Err(membership::Error::Newer(reason)) =
        membership::store::check_not_newer(&backend.view())
    {
        return Err(Error::ReceivedNewer(reason));
    }
    read_all(config, writer, committer, arrived).map_err(|error| unusable(error.to_string()))
}

/// Checks a database that was fetched for a repair, and returns its stores. The file is not changed.
pub(crate) fn open_fetched(
    disk: &Arc<dyn Disk>,
    config: &Config,
    fetched: &Path,
    arrived: Arrived,
    cluster_id: u64,
    local: MemberId,
) -> Result<(Applier, Committer), Error> {
    let (_, writer, committer) = open_backend_at(disk, &config.storage, fetched)?;
    let CheckedDatabase { indexed, writer, committer, .. } =
        read_all(config, writer, committer, arrived)?;
    let stored = Membership::load(&writer.view(), cluster_id, local, config.cluster.max_learners)?;
    let cluster = Arc::new(Cluster::new(stored));
    Ok((Applier::open_indexed(indexed, writer, cluster, apply_config(config)?)?, committer))
}

fn read_all(
    config: &Config,
    writer: Writer,
    mut committer: Committer,
    arrived: Arrived,
) -> Result<CheckedDatabase, Error> {
    let indexed = index::rebuild(&mut committer, arrived)?;
    let stored = apply::check_database(&committer.backend().view(), apply_config(config)?.lease)?;
    Ok(CheckedDatabase { indexed, writer, committer, stored })
}

fn unusable(received: &Path) -> impl Fn(String) -> Error {
    move |reason| Error::Received { file: received.to_owned(), reason }
}

fn check_index(backend: &Backend, index: u64) -> Result<(), String> {
    match backend.committed_index() {
        found if found == index => Ok(()),
        found => {
            Err(format!("its consistent index is {found}, expected that of its snapshot, {index}"))
        }
    }
}

/// Checks and installs a received database in one step.
///
/// # Errors
/// The received database cannot be used.
pub(crate) fn install_received(
    disk: &Arc<dyn Disk>,
    config: &Config,
    received: &Path,
    snapshot: &Snapshot,
    applier: &mut Applier,
) -> Result<Committer, Error> {
    let (database, _) = check_received(disk, config, received, Arrived::default(), snapshot)?;
    database.install(disk, config, received, snapshot, applier)
}

impl CheckedDatabase {
    /// Replaces the state of the applier by that of this database, and then the file of the database
    /// by `received`. Returns the committer of the new database. After an error the previous file is
    /// unchanged, and the member must stop.
    pub(crate) fn install(
        mut self,
        disk: &Arc<dyn Disk>,
        config: &Config,
        received: &Path,
        snapshot: &Snapshot,
        applier: &mut Applier,
    ) -> Result<Committer, Error> {
        let view = self.writer.view();
        let stored = Membership::load(&view, 0, applier.local_id(), 0)?;
        let reconciled =
            members::of_received(&view, &stored, snapshot).map_err(unusable(received))?;
        drop(view);
        members::store(&reconciled, &mut self.writer)?;
        applier.replace(self.indexed, self.writer)?;
        install_database(disk, config, received)?;
        self.committer.renamed(&config.storage.database_path());
        Ok(self.committer)
    }
}

/// Renames the database to [`config::Storage::kept_database_path`], if it exists.
pub(crate) fn keep_database(disk: &Arc<dyn Disk>, config: &config::Storage) -> Result<(), Error> {
    // The files of two idle members can have the same fingerprint.
    index_cache::Files::new(disk.clone(), config.clone()).remove_index();
    disk.sync_dir(&config.member_dir()).map_err(Error::io("sync", &config.member_dir()))?;
    let db = config.database_path();
    if exists(disk, &db)? {
        disk.rename(&db, &config.kept_database_path()).map_err(Error::io("rename", &db))?;
    }
    disk.sync_dir(&config.snap_dir()).map_err(Error::io("sync", &config.snap_dir()))
}

/// Replaces the database file by a received one.
pub(crate) fn install_database(
    disk: &Arc<dyn Disk>,
    config: &Config,
    received: &Path,
) -> Result<(), Error> {
    let db = config.storage.database_path();
    disk.rename(received, &db).map_err(Error::io("rename", received))?;
    disk.sync_dir(&config.storage.snap_dir())
        .map_err(Error::io("sync", &config.storage.snap_dir()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::testing::{
        config, entries, metadata, new_member, received_database, restart, save_snapshot,
        write_applied,
    };
    use crate::loops::wal_writer::{WalJob, WalWriter};
    use platform::SeededRng;
    use raftnode::Persist;
    use raftpb::{HardState, SnapshotMetadata};
    use testplatform::{Fault, FaultOperation, MemDisk};

    #[test]
    fn promise_06_a_received_database_is_renamed_to_the_default_path() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut bootstrapped = new_member(&disk);
        let received = bootstrapped.snapshotter.database_path(50);
        received_database(&disk, &received, 50);
        // The crash was after the record and before the rename.
        save_snapshot(&mut bootstrapped, 50);
        drop(bootstrapped);

        // The first start renames the file, the second one finds it renamed.
        for _ in 0..2 {
            let bootstrapped = restart(&disk).expect("a start");
            assert_eq!(bootstrapped.recovered.applied, 50);
            assert_eq!(bootstrapped.applier.backend().committed_index(), 50);
            assert!(!disk.exists(&received).expect("a look"), "it was copied, not renamed");
        }
    }

    #[test]
    fn a_received_database_without_a_snapshot_record_is_ignored() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let bootstrapped = new_member(&disk);
        let received = bootstrapped.snapshotter.database_path(50);
        received_database(&disk, &received, 50);
        drop(bootstrapped);
        let bootstrapped = restart(&disk).expect("a start");
        assert_eq!(bootstrapped.recovered.applied, 0);
        assert_eq!(bootstrapped.recovered.entries.len(), 1);
    }

    /// Under its old name, a database with later commits would not match its snapshot any more.
    #[test]
    fn an_installed_database_keeps_its_later_commits() {
        let memory = MemDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        let mut bootstrapped = new_member(&disk);
        let received = bootstrapped.snapshotter.database_path(50);
        received_database(&disk, &received, 50);
        save_snapshot(&mut bootstrapped, 50);
        bootstrapped.wal.save(None, &entries(51..=52, 1)).expect("a write");
        bootstrapped.wal.sync().expect("a sync");
        let (_, mut writer, mut committer) =
            Backend::open(disk.clone(), &received, backend::Options::default()).expect("a file");
        install_database(&disk, &config(), &received).expect("a rename");
        write_applied(&mut writer, 52);
        committer.commit().expect("a commit");
        for seed in 0..8 {
            let disk: Arc<dyn Disk> = Arc::new(memory.crashed(&mut SeededRng::new(seed)));
            // Raft has not decided on this one, which the same leader has sent again.
            if seed % 4 == 0 {
                received_database(&disk, &received, 50);
            }
            assert_eq!(restart(&disk).expect("a start").recovered.applied, 52, "seed {seed}");
        }
    }

    /// Writes the database that a leader of term 2 sends at index 8, and two entries of the same
    /// turn of raft.
    fn receive_snapshot(
        disk: &Arc<dyn Disk>,
        writer: &mut WalWriter,
        database: &[u8],
    ) -> anyhow::Result<()> {
        let snapshotter = writer.snapshotter.clone();
        snapshotter.save_database(8, &mut &*database)?;
        let persist = Persist {
            number: 2,
            hard_state: Some(HardState { term: 2, vote: 0, commit: 9 }),
            entries: entries(9..=10, 2),
            snapshot: Some(Snapshot {
                metadata: Some(SnapshotMetadata { term: 2, ..metadata(8) }),
                ..Snapshot::default()
            }),
            must_sync: true,
        };
        writer.turn(&mut vec![WalJob::Persist(persist)], |_| ())?;
        install_database(disk, &config(), &snapshotter.database_path(8))?;
        Ok(())
    }

    #[test]
    fn a_member_restarts_after_a_crash_at_any_point_of_receiving_a_snapshot() {
        let leader: Arc<dyn Disk> = Arc::new(MemDisk::new());
        received_database(&leader, Path::new("/db"), 8);
        let database =
            platform::read_all(leader.as_ref(), Path::new("/db"), 1 << 30).expect("a file");
        let operations = [
            FaultOperation::Write,
            FaultOperation::Sync,
            FaultOperation::SyncDir,
            FaultOperation::Name,
        ];
        let mut starts = [0, 0];
        for operation in operations {
            for after in 0.. {
                let memory = MemDisk::new();
                let disk: Arc<dyn Disk> = Arc::new(memory.clone());
                let bootstrapped = new_member(&disk);
                let mut writer = WalWriter {
                    wal: bootstrapped.wal,
                    snapshotter: bootstrapped.snapshotter,
                    max_wals: 5,
                    metrics: Arc::default(),
                };
                let before = Persist {
                    number: 1,
                    hard_state: Some(HardState { term: 1, vote: bootstrapped.id.0, commit: 5 }),
                    entries: entries(2..=12, 1),
                    snapshot: None,
                    must_sync: true,
                };
                let written = writer.turn(&mut vec![WalJob::Persist(before)], |_| ());
                assert_eq!(written.expect("a write"), Some(1));

                memory.inject(Fault { operation, after, forever: true, os_error: 5 });
                let is_done = receive_snapshot(&disk, &mut writer, &database).is_ok();
                memory.clear_faults();
                for seed in 0..12 {
                    let mut rng = SeededRng::new(seed);
                    let disk: Arc<dyn Disk> = Arc::new(memory.crashed(&mut rng));
                    let place = format!("{operation:?} {after}, seed {seed}");
                    let recovered =
                        restart(&disk).unwrap_or_else(|error| panic!("{place}: {error}")).recovered;
                    let terms: Vec<_> = recovered.entries.iter().map(|e| e.term).collect();
                    let has_snapshot = recovered.snapshot_index == 8;
                    if has_snapshot {
                        assert_eq!(recovered.applied, 8, "{place}");
                        assert!(terms.len() <= 2 && terms.iter().all(|&t| t == 2), "{place}");
                    } else {
                        assert!(!is_done, "{place}: the snapshot is lost");
                        assert_eq!(terms, [1; 12], "{place}");
                    }
                    starts[usize::from(has_snapshot)] += 1;
                    let config = raftnode::Config::new(bootstrapped.id, Box::new(rng));
                    raftnode::RaftNode::new(config, recovered)
                        .unwrap_or_else(|error| panic!("{place}: {error}"));
                }
                if is_done {
                    break;
                }
            }
        }
        assert!(starts.iter().all(|&count| count > 50), "{starts:?}");
    }
}
