//! The restart of a member from its log and its database.

use std::sync::Arc;

use apply::Applier;
use backend::Backend;
use jiff::Timestamp;
use marks::mark;
use membership::{Cluster, History, Membership, V2Keys};
use platform::Disk;
use raftnode::Recovered;
use raftpb::{HardState, MemberId};
use snap::Snapshotter;
use wal::Wal;

use crate::bootstrap::bootstrapped::{Bootstrapped, Source};
use crate::bootstrap::database::{
    apply_config, check_version_and_read_applied, exists, open_backend,
};
use crate::bootstrap::error::{Error, log_replacement, replacement};
use crate::bootstrap::first_start::write_bootstrap;
use crate::bootstrap::install_database::adopt_received_database;
use crate::bootstrap::{force_new_cluster, index, members};
use crate::config::Config;
use crate::index_cache;

pub(super) fn restart(
    disk: &Arc<dyn Disk>,
    config: &Config,
    may_be_removed: bool,
) -> Result<Bootstrapped, Error> {
    let applied = check_version_and_read_applied(disk, &config.storage)?;
    let snap_dir = config.storage.snap_dir();
    let snapshotter = Snapshotter::new(disk.clone(), &snap_dir);
    let has_database = |index| index <= applied || snapshotter.may_have_database(index);
    let wal_dir = config.storage.wal_dir();
    let newest = wal::start_snapshot(disk.as_ref(), &wal_dir, has_database)?;
    let rebuilds = !has_database(newest.index) && wal::is_complete(disk.as_ref(), &wal_dir);
    let last = if rebuilds { wal::SnapshotRecord::default() } else { newest };
    if exists(disk, &snap_dir)? {
        snapshotter.clean_up()?;
    } else if last.index == 0 {
        tracing::warn!(dir = %snap_dir.display(), "the directory of the database is missing; rebuilding the database from the log");
        platform::create_durable_dir(disk.as_ref(), &snap_dir)
            .map_err(Error::io("create", &snap_dir))?;
    }

    // The previous process may have ended between a write and its sync, so each file is synced before
    // the other one comes to depend on it. Opening the log syncs the record of a received database.
    // An entry is applied only after its sync.
    let (mut wal, mut on_disk) =
        Wal::open_durable_to(disk.clone(), &wal_dir, last.clone(), applied).map_err(|error| {
            match error {
                wal::Error::Behind { last, durable } => log_behind(config, last, durable),
                error => error.into(),
            }
        })?;
    if let Some(repair) = &on_disk.repaired {
        tracing::warn!(
            path = %repair.file.display(),
            offset = repair.offset,
            copy = %repair.copy.display(),
            "cut off the log at a torn record; unless the member crashed or its disk was full, check the disk"
        );
    }
    wal.set_unsafe_no_fsync(config.storage.unsafe_no_fsync);
    if rebuilds {
        prepare_rebuild(disk, config, &snapshotter)?;
    }
    adopt_received_database(disk, config, &snapshotter, last.index)?;
    let id = MemberId(on_disk.metadata.node_id);
    let cluster_id = on_disk.metadata.cluster_id;
    let (backend, mut writer, mut committer) = open_backend(disk, &config.storage)?;
    membership::store::check_schema(&backend.view())?;
    let applied = backend.committed_index();
    if applied < last.index {
        return Err(Error::DatabaseBehind {
            db: config.storage.database_path(),
            applied,
            snapshot: last.index,
            remedy: replacement(config),
        });
    }
    if applied == 0
        && last.index == 0
        && on_disk.hard_state == HardState::default()
        && let Some(membership) = unfinished_bootstrap(config, id, cluster_id)?
    {
        mark!("interrupted first start is repeated");
        tracing::info!("the first start was interrupted before its log was written; repeating it");
        let recovered = write_bootstrap(&mut wal, &membership)?;
        let cluster = Arc::new(Cluster::new(membership));
        let applier = Applier::open(backend, writer, cluster, apply_config(config)?)?;
        return Ok(Bootstrapped {
            id,
            cluster_id,
            wal,
            snapshotter,
            recovered,
            applier,
            committer,
            source: Source::Flags,
            loaded_cache: None,
            v2_keys: V2Keys::default(),
        });
    }
    let last_index = on_disk.entries.last().map_or(last.index, |entry| entry.index);
    if last_index < applied {
        return Err(log_behind(config, last_index, applied));
    }
    let (indexed, loaded_cache) = index::load(disk, config, &mut writer, &mut committer)?;
    let history = History {
        snapshot: &snapshotter.of_record(last.metadata()),
        entries: &on_disk.entries,
        applied,
    };
    let reconciled = Membership::load(&backend.view(), cluster_id, id, config.cluster.max_learners)
        .and_then(|stored| stored.reconcile(&backend.view(), &history))
        .map_err(|error| Error::Members {
            db: config.storage.database_path(),
            error: Box::new(error),
            remedy: replacement(config),
        })?;
    let removed = reconciled.membership.is_removed(id);
    if removed && !may_be_removed {
        return Err(Error::Removed {
            id,
            cluster: cluster_id,
            when: removed_when(disk, config, id, &on_disk.entries),
            db: config.storage.database_path(),
        });
    }
    let v2_keys_after = |entries| V2Keys::after(&reconciled.membership, history.snapshot, entries);
    if !v2_keys_after(&on_disk.entries).is_empty() {
        crate::v2_keys::allow_start(disk.as_ref(), &config.storage)?;
    }
    let applied_count = on_disk.entries.partition_point(|entry| entry.index <= applied);
    let v2_keys = v2_keys_after(&on_disk.entries[..applied_count]);
    // A snapshot at the applied index needs no further commit.
    committer.sync_last_commit()?;
    if members::store(&reconciled, &mut writer)? {
        // A snapshot may be due at once. It takes its members from the last commit, and replaces
        // the entries from which the corrections come.
        committer.commit()?;
    }
    let membership = reconciled.membership;
    if config.cluster.force_new_cluster {
        force_new_cluster::new_cluster(
            config,
            &mut wal,
            &mut on_disk,
            &last,
            applied,
            &membership,
        )?;
    }
    let recovered = Recovered {
        hard_state: on_disk.hard_state,
        snapshot_index: last.index,
        snapshot_term: last.term,
        conf_state: membership.conf_state().clone(),
        entries: on_disk.entries,
        applied,
        removed,
    };
    let cluster = Arc::new(Cluster::new(membership));
    let applier = Applier::open_indexed(indexed, writer, cluster, apply_config(config)?)?;
    // The database is open and contains the last snapshot. Others were received, and the process
    // ended before raft decided.
    for name in snapshotter.release_databases(u64::MAX)? {
        mark!("restart removes a received database");
        tracing::info!(name, "removed a received database that was not installed");
    }
    Ok(Bootstrapped {
        id,
        cluster_id,
        wal,
        snapshotter,
        recovered,
        applier,
        committer,
        source: Source::Database,
        loaded_cache,
        v2_keys,
    })
}

/// Sets aside a database that is older than the last snapshot, so that the log is applied to an
/// empty one. Fails for a database that is damaged or in use.
fn prepare_rebuild(
    disk: &Arc<dyn Disk>,
    config: &Config,
    snapshotter: &Snapshotter,
) -> Result<(), Error> {
    let db = config.storage.database_path();
    let length = || disk.open(&db, platform::OpenMode::Read).and_then(|file| file.len());
    if !exists(disk, &db)? || length().map_err(Error::io("read", &db))? == 0 {
        tracing::warn!(path = %db.display(), "the database is missing or empty; rebuilding it from the log");
        return Ok(());
    }
    let (backend, _, _) = Backend::open(disk.clone(), &db, backend::Options::default())?;
    index_cache::Files::new(disk.clone(), config.storage.clone()).remove_index();
    let kept = snapshotter.set_database_aside()?;
    tracing::warn!(
        applied = backend.committed_index(),
        kept = %kept.display(),
        "the database is too old for the log; rebuilding it from the log. To go back to a backup, restore that instead of copying it"
    );
    Ok(())
}

/// The error for a log that ends at `last`, before the applied index of the database.
fn log_behind(config: &Config, last: u64, applied: u64) -> Error {
    if config.cluster.force_new_cluster {
        tracing::error!(
            adjusted_commit_index = applied,
            last_wal_entry_index = last,
            "adjusted commit index is ahead of the last WAL entry"
        );
    }
    Error::LogBehind {
        wal: config.storage.wal_dir(),
        last,
        db: config.storage.database_path(),
        applied,
        remedy: log_replacement(config),
    }
}

/// Returns the initial members if the first start of a new cluster was interrupted between the
/// creation of the log and its first entries. Without a hard state this member has never voted or
/// acknowledged anything, so that the first start can be repeated. The log of a joining member is
/// empty at first, and is not changed.
fn unfinished_bootstrap(
    config: &Config,
    id: MemberId,
    cluster_id: u64,
) -> Result<Option<Membership>, Error> {
    if !config.cluster.new_cluster {
        return Ok(None);
    }
    let by_name = config.cluster.peer_urls_by_name();
    let mut membership = Membership::seed(
        &by_name,
        &config.cluster.initial_cluster_token,
        config.cluster.max_learners,
    )?;
    let same = membership.cluster_id() == cluster_id
        && membership.member_by_name(&config.cluster.name).is_some_and(|member| member.id == id);
    if !same {
        tracing::warn!(
            member = %id, cluster = format!("{cluster_id:x}"),
            "the log is empty and was created with another --initial-cluster or --name: this member waits until a leader connects to it; if there is no leader, use the flags of its first start again"
        );
        return Ok(None);
    }
    membership.set_ids(id, cluster_id);
    Ok(Some(membership))
}

/// Describes when a member was removed. It stopped soon afterwards, so the time of the last write
/// to the database is about the time of the removal, or of a later start for its vote.
fn removed_when(
    disk: &Arc<dyn Disk>,
    config: &Config,
    id: MemberId,
    entries: &[raftpb::Entry],
) -> String {
    let removes = |entry: &&raftpb::Entry| {
        let kind = i32::from(raftpb::ConfChangeType::ConfChangeRemoveNode);
        entry.entry_type == i32::from(raftpb::EntryType::EntryConfChange)
            && raftpb::conf::decode_conf_change(entry)
                .is_ok_and(|change| change.node_id == id.0 && change.change_type == kind)
    };
    let mut when = String::new();
    if let Some(entry) = entries.iter().rev().find(removes) {
        when = format!(" by the conf change at index {} of term {}", entry.index, entry.term);
    }
    if let Ok(Some(metadata)) = disk.metadata(&config.storage.database_path()) {
        let time = Timestamp::from_second(metadata.modified.as_secs() as i64).unwrap_or_default();
        when.push_str(&format!(" (its data was last written at {time})"));
    }
    when
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::dirs::CreatedDirs;
    use crate::bootstrap::testing::{
        config, entries, metadata, new_member, received_database, restart, save_snapshot, seed,
        write_applied,
    };
    use crate::bootstrap::{Start, bootstrap};
    use crate::loops::snapshots::of_committed;
    use backend::{Backend, Bucket};
    use platform::SeededRng;
    use testplatform::{Fault, FaultOperation, MemDisk};
    use wal::Metadata;

    #[test]
    fn a_first_start_interrupted_before_its_first_entries_is_repeated() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let membership = seed(&config());
        CreatedDirs::create(disk.as_ref(), &config().storage).expect("directories").keep();
        let ids =
            Metadata { node_id: membership.local_id().0, cluster_id: membership.cluster_id() };
        drop(Wal::create(disk.clone(), &config().storage.wal_dir(), ids).expect("a log"));

        for _ in 0..2 {
            let bootstrapped = restart(&disk).expect("a start");
            assert_eq!(bootstrapped.recovered.hard_state.commit, 1);
            assert_eq!(bootstrapped.recovered.entries.len(), 1);
            assert_eq!(bootstrapped.id, membership.local_id());
        }
    }

    #[test]
    fn a_joining_member_with_an_empty_log_waits_for_its_leader() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut config = config();
        config.cluster.new_cluster = false;
        drop(bootstrap(&disk, &config, Start::Join(seed(&config))).expect("a first start"));
        let bootstrapped = bootstrap(&disk, &config, Start::Restart).expect("a start");
        assert!(bootstrapped.recovered.entries.is_empty());
        assert_eq!(bootstrapped.recovered.hard_state, HardState::default());
    }

    #[test]
    fn a_snapshot_right_after_the_start_has_the_corrected_members() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut bootstrapped = new_member(&disk);
        let path = bootstrapped.snapshotter.database_path(50);
        received_database(&disk, &path, 50);
        save_snapshot(&mut bootstrapped, 50);
        drop(bootstrapped);
        {
            let (_backend, mut writer, mut committer) =
                Backend::open(disk.clone(), &path, backend::Options::default())
                    .expect("a database");
            for member in seed(&config()).members() {
                let learner = membership::Member { is_learner: true, ..member.clone() };
                let key = member.id.to_string();
                writer.put(Bucket::Members, key.as_bytes(), learner.to_json().into());
            }
            writer.end_local();
            committer.commit().expect("a commit");
        }

        let started = restart(&disk).expect("a start");
        let database = started.applier.backend().snapshot();
        let snapshot = of_committed(&database, started.cluster_id, started.id).expect("members");
        assert_eq!(snapshot.metadata, Some(metadata(50)));
    }

    const EIO: i32 = 5;

    fn assert_starts_after_a_power_failure(memory: &MemDisk) {
        for seed in 0..20 {
            let disk: Arc<dyn Disk> = Arc::new(memory.crashed(&mut SeededRng::new(seed)));
            restart(&disk).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }

    #[test]
    fn a_snapshot_of_a_commit_that_the_last_process_did_not_sync_survives_a_power_failure() {
        let memory = MemDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        drop(new_member(&disk));
        let (_, mut writer, mut committer) =
            open_backend(&disk, &config().storage).expect("a database");
        committer.commit().expect("a commit");
        write_applied(&mut writer, 1);
        // The second sync is that of the meta page.
        let operation = FaultOperation::Sync;
        memory.inject(Fault { operation, after: 1, forever: false, os_error: EIO });
        committer.commit().expect_err("a failed sync");
        memory.kill();

        let mut bootstrapped = restart(&disk).expect("a start");
        assert_eq!(bootstrapped.recovered.applied, 1);
        save_snapshot(&mut bootstrapped, 1);
        assert_starts_after_a_power_failure(&memory);
    }

    #[test]
    fn a_received_database_is_not_installed_before_its_record_is_synced() {
        for after in 0.. {
            let memory = MemDisk::new();
            let disk: Arc<dyn Disk> = Arc::new(memory.clone());
            let mut bootstrapped = new_member(&disk);
            received_database(&disk, &bootstrapped.snapshotter.database_path(50), 50);
            bootstrapped.wal.set_unsafe_no_fsync(true);
            save_snapshot(&mut bootstrapped, 50);
            memory.kill();

            let operation = FaultOperation::Sync;
            memory.inject(Fault { operation, after, forever: true, os_error: EIO });
            let started = restart(&disk);
            memory.clear_faults();
            assert_starts_after_a_power_failure(&memory);
            if let Ok(started) = started {
                assert_eq!(started.recovered.applied, 50);
                break;
            }
        }
    }

    /// The log of a new member that has synced and applied this many entries.
    fn log_after_applying(disk: &Arc<dyn Disk>, applied: u64) -> Wal {
        let Bootstrapped { mut wal, mut applier, mut committer, .. } = new_member(disk);
        wal.save(None, &entries(2..=applied, 1)).and_then(|_| wal.sync()).expect("a write");
        write_applied(applier.writer(), applied);
        committer.commit().expect("a commit");
        wal
    }

    /// On a copy-on-write file system each write takes space.
    #[test]
    fn the_writes_of_a_restart_do_not_grow_with_the_applied_entries() {
        let writes = |applied| {
            let memory = MemDisk::new();
            let disk: Arc<dyn Disk> = Arc::new(memory.clone());
            drop(log_after_applying(&disk, applied));
            let before = memory.stats().writes;
            restart(&disk).expect("a start");
            memory.stats().writes - before
        };
        assert_eq!(writes(5000), writes(5));
    }

    #[test]
    fn entries_whose_sync_has_failed_are_durable_after_a_restart() {
        assert_durable_after_a_failed_sync(|disk| new_member(disk).wal, 2);
        assert_durable_after_a_failed_sync(|disk| log_after_applying(disk, 250), 251);
    }

    fn assert_durable_after_a_failed_sync(log: fn(&Arc<dyn Disk>) -> Wal, next_index: u64) {
        let memory = MemDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        let mut wal = log(&disk);
        wal.set_unsafe_no_fsync(true);
        wal.save(None, &entries(next_index..=500, 1)).and_then(|_| wal.sync()).expect("a write");
        // Not through the log, because the process ends before it can cut the entries off.
        let path = config().storage.wal_dir().join("0000000000000000-0000000000000000.wal");
        let segment = disk.open(&path, platform::OpenMode::ReadWrite).expect("a segment");
        let operation = FaultOperation::Sync;
        memory.inject(Fault { operation, after: 0, forever: false, os_error: EIO });
        segment.sync_data().expect_err("a failed sync");
        memory.kill();

        assert_eq!(restart(&disk).expect("a start").recovered.entries.len(), 500);
        for seed in 0..20 {
            let disk: Arc<dyn Disk> = Arc::new(memory.crashed(&mut SeededRng::new(seed)));
            assert_eq!(restart(&disk).expect("a start").recovered.entries.len(), 500);
        }
    }

    #[test]
    fn a_snapshot_whose_entries_arrived_instead_is_not_needed() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut bootstrapped = new_member(&disk);
        received_database(&disk, &bootstrapped.snapshotter.database_path(50), 50);
        let record =
            wal::SnapshotRecord { index: 50, term: 1, conf_state: metadata(50).conf_state };
        // The process ends between the record and the commit index.
        bootstrapped.wal.save_snapshot(&record).expect("a record");
        drop(bootstrapped);

        let mut wal = restart(&disk).expect("a start").wal;
        let hard_state = HardState { term: 1, vote: 0, commit: 55 };
        wal.save(Some(&hard_state), &entries(2..=60, 1)).expect("a write");
        wal.close().expect("a sync");

        let recovered = restart(&disk).expect("a start").recovered;
        assert_eq!(recovered.snapshot_index, 0);
        assert_eq!(recovered.entries[1..], entries(2..=60, 1));
    }

    fn assert_database_behind(disk: &Arc<dyn Disk>) {
        let refused = restart(disk).err().expect("a refusal");
        assert!(
            matches!(refused, Error::DatabaseBehind { applied: 0, snapshot: 50, .. }),
            "{refused}"
        );
    }

    #[test]
    fn a_missing_database_is_rejected_if_the_log_is_not_complete() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut bootstrapped = new_member(&disk);
        save_snapshot(&mut bootstrapped, 50);
        drop(bootstrapped);
        let db = config().storage.database_path();
        disk.remove_file(&db).expect("the database exists");
        assert_database_behind(&disk);
        // The failed start has not created an empty database.
        assert!(!disk.exists(&db).expect("a look"));
    }

    #[test]
    fn an_empty_database_is_rejected_if_the_log_is_not_complete() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut bootstrapped = new_member(&disk);
        save_snapshot(&mut bootstrapped, 50);
        drop(bootstrapped);
        assert_database_behind(&disk);
    }

    #[test]
    fn a_complete_log_rebuilds_a_stale_empty_or_missing_database() {
        let db = config().storage.database_path();
        for loss in ["stale", "empty", "missing"] {
            let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
            let mut bootstrapped = new_member(&disk);
            bootstrapped.wal.save(None, &entries(2..=60, 1)).expect("a write");
            write_applied(bootstrapped.applier.writer(), 25);
            bootstrapped.committer.commit().expect("a commit");
            for index in [20, 40, 50] {
                save_snapshot(&mut bootstrapped, index);
            }
            drop(bootstrapped);
            if loss != "stale" {
                disk.remove_file(&db).expect("the database exists");
            }
            if loss == "empty" {
                disk.open(&db, platform::OpenMode::Create).expect("a file");
            }
            let recovered = restart(&disk).expect(loss).recovered;
            assert_eq!((recovered.snapshot_index, recovered.applied), (0, 0), "{loss}");
            assert_eq!(recovered.entries.len(), 60, "{loss}");
            if loss == "stale" {
                // A rebuild that is repeated does not replace the file that was set aside.
                restart(&disk).expect("a second start");
                let kept = db.with_file_name("db.broken");
                let opened = Backend::open(disk.clone(), &kept, backend::Options::default());
                assert_eq!(opened.expect("the stale database").0.committed_index(), 25);
            }
        }
    }

    #[test]
    fn the_data_that_etcdutl_has_restored_is_not_rebuilt_from_the_log() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut bootstrapped = new_member(&disk);
        bootstrapped.wal.save(None, &entries(2..=60, 1)).expect("a write");
        // As after a restore, the first snapshot has only the conf change.
        for index in [1, 50] {
            save_snapshot(&mut bootstrapped, index);
        }
        drop(bootstrapped);
        assert_database_behind(&disk);

        // Nor from the backup, although its index is beyond that snapshot.
        received_database(&disk, &config().storage.database_path(), 25);
        let refused = restart(&disk).err().expect("a refusal");
        assert!(matches!(refused, Error::DatabaseBehind { applied: 25, .. }), "{refused}");
    }

    #[test]
    fn the_newest_snapshot_is_used_even_if_an_older_one_was_written_later() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let mut bootstrapped = new_member(&disk);
        received_database(&disk, &bootstrapped.snapshotter.database_path(50), 50);
        save_snapshot(&mut bootstrapped, 50);
        save_snapshot(&mut bootstrapped, 20);
        drop(bootstrapped);
        let bootstrapped = restart(&disk).expect("a start");
        assert_eq!(
            (bootstrapped.recovered.snapshot_index, bootstrapped.recovered.applied),
            (50, 50)
        );
    }
}
