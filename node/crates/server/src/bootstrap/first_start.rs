//! The first start of a member: creates its directories, its log with the first entries, and its
//! database. If it fails, it removes everything that it has created.

use std::sync::Arc;

use apply::Applier;
use backend::Committer;
use membership::{Cluster, Membership, V2Keys};
use platform::Disk;
use raftnode::Recovered;
use raftpb::HardState;
use snap::Snapshotter;
use wal::{Metadata, Wal};

use crate::bootstrap::bootstrapped::{Bootstrapped, Source};
use crate::bootstrap::database::{apply_config, open_backend};
use crate::bootstrap::dirs::CreatedDirs;
use crate::bootstrap::error::{Error, log_replacement};
use crate::config::Config;

pub(super) fn first_start(
    disk: &Arc<dyn Disk>,
    config: &Config,
    membership: Membership,
    bootstrap: bool,
) -> Result<Bootstrapped, Error> {
    check_no_database(disk.as_ref(), config)?;
    let db = config.storage.database_path();
    let id = membership.local_id();
    let cluster_id = membership.cluster_id();
    let created = CreatedDirs::create(disk.as_ref(), &config.storage)?;
    let metadata = Metadata { node_id: id.0, cluster_id };
    let mut wal = Wal::create(disk.clone(), &config.storage.wal_dir(), metadata)?;
    wal.set_unsafe_no_fsync(config.storage.unsafe_no_fsync);
    match fill(disk, config, &mut wal, membership, bootstrap) {
        Ok((recovered, applier, committer)) => {
            created.keep();
            Ok(Bootstrapped {
                loaded_cache: None,
                v2_keys: V2Keys::default(),
                id,
                cluster_id,
                wal,
                snapshotter: Snapshotter::new(disk.clone(), &config.storage.snap_dir()),
                recovered,
                applier,
                committer,
                source: if bootstrap { Source::Flags } else { Source::Peers },
            })
        }
        Err(error) => {
            // This start has created both: there was no database before, and the log has been
            // locked since its creation.
            // A power failure must not leave the database without its log.
            let removed =
                disk.remove_file(&db).and_then(|()| disk.sync_dir(&config.storage.snap_dir()));
            let removed = match removed {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    Err(Error::io("remove", &db)(error))
                }
                _ => wal.discard().map_err(Error::from),
            };
            if let Err(error) = removed {
                tracing::warn!(%error, "cannot remove the files of a failed start");
            }
            Err(error)
        }
    }
}

/// Checks that a member without a log has no database either.
pub(super) fn check_no_database(disk: &dyn Disk, config: &Config) -> Result<(), Error> {
    let db = config.storage.database_path();
    if disk.exists(&db).map_err(Error::io("access", &db))? {
        return Err(Error::LogMissing {
            db,
            wal: config.storage.wal_dir(),
            remedy: log_replacement(config),
        });
    }
    Ok(())
}

/// Writes the first entries of a new log, and creates the database.
fn fill(
    disk: &Arc<dyn Disk>,
    config: &Config,
    wal: &mut Wal,
    membership: Membership,
    bootstrap: bool,
) -> Result<(Recovered, Applier, Committer), Error> {
    let recovered =
        if bootstrap { write_bootstrap(wal, &membership)? } else { Recovered::default() };
    // Until the first entries are applied, the peers are only known from the configuration.
    let (backend, writer, committer) = open_backend(disk, &config.storage)?;
    let cluster = Arc::new(Cluster::new(membership));
    let applier = Applier::open(backend, writer, cluster, apply_config(config)?)?;
    Ok((recovered, applier, committer))
}

/// As in etcd, the first entries are one conf change for each member, committed in term 1.
pub(super) fn write_bootstrap(wal: &mut Wal, membership: &Membership) -> Result<Recovered, Error> {
    let entries = membership::bootstrap_entries(membership);
    let hard_state = HardState { term: 1, vote: 0, commit: entries.len() as u64 };
    wal.save(Some(&hard_state), &entries)?;
    wal.sync()?;
    Ok(Recovered { hard_state, entries, ..Recovered::default() })
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;
    use crate::bootstrap::testing::{config, seed};
    use crate::bootstrap::{Start, bootstrap};
    use testplatform::MemDisk;

    /// Acknowledged writes are in the files when the process ends. Only a failure of the machine
    /// can lose them.
    #[test]
    fn without_fsync_writes_survive_the_process() {
        let memory = MemDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        let mut config = config();
        config.storage.unsafe_no_fsync = true;
        for life in 0..3 {
            let start = match life {
                0 => Start::New(seed(&config)),
                _ => Start::Restart,
            };
            let bootstrapped = bootstrap(&disk, &config, start).expect("a start");
            let syncs = memory.stats().syncs;
            let last = bootstrapped.recovered.entries.last().expect("the first entry");
            assert_eq!(last.index, 1 + life);
            let entry =
                raftpb::Entry { index: last.index + 1, term: 1, ..raftpb::Entry::default() };
            let mut writer = crate::loops::wal_writer::WalWriter {
                wal: bootstrapped.wal,
                snapshotter: bootstrapped.snapshotter,
                max_wals: 5,
                metrics: Arc::default(),
            };
            let persist = raftnode::Persist {
                number: 7,
                hard_state: None,
                entries: vec![entry],
                snapshot: None,
                must_sync: true,
            };
            let mut jobs = vec![crate::loops::wal_writer::WalJob::Persist(persist)];
            let acknowledged = writer.turn(&mut jobs, |_| {}).expect("a write");
            assert_eq!(acknowledged, Some(7));
            assert_eq!(memory.stats().syncs, syncs, "fsync was called");
            drop((writer, bootstrapped.applier, bootstrapped.committer));
            memory.kill();
        }
    }

    /// Several members are often started at the same time in one new directory.
    #[test]
    fn a_failed_start_does_not_remove_directories_of_another_member() {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let config = |name: &str| {
            let mut config = config();
            config.storage.data_dir = PathBuf::from(format!("/cluster/{name}"));
            config
        };
        let created =
            CreatedDirs::create(disk.as_ref(), &config("a").storage).expect("directories");
        let other =
            bootstrap(&disk, &config("b"), Start::New(seed(&config("b")))).expect("a start");
        drop(created);
        drop(other);
        assert_eq!(disk.read_dir(Path::new("/cluster")).expect("the directory exists"), ["b"]);
        bootstrap(&disk, &config("b"), Start::Restart).expect("its log exists");
    }

    /// Tests an error at each disk operation. The failed start removes everything that it has
    /// created, and nothing else.
    #[test]
    fn a_failed_first_start_leaves_the_disk_unchanged() {
        use testplatform::FaultOperation::{Name, Sync, SyncDir, Write};
        const EIO: i32 = 5;
        fn names(disk: &dyn Disk, dir: &Path) -> Vec<PathBuf> {
            let Ok(found) = disk.read_dir(dir) else {
                return Vec::new();
            };
            let below = found.iter().flat_map(|name| {
                let path = dir.join(name);
                std::iter::once(path.clone()).chain(names(disk, &path))
            });
            below.collect()
        }
        let mut failures = 0;
        for operation in [Write, Sync, SyncDir, Name] {
            for after in 0.. {
                let memory = MemDisk::new();
                let disk: Arc<dyn Disk> = Arc::new(memory.clone());
                let notes = config().storage.snap_dir().join("notes.txt");
                disk.create_dir_all(&config().storage.snap_dir()).expect("a directory");
                disk.open(&notes, platform::OpenMode::Create).expect("a file");
                let before = names(disk.as_ref(), Path::new("/"));
                memory.inject(testplatform::Fault {
                    operation,
                    after,
                    forever: false,
                    os_error: EIO,
                });
                if bootstrap(&disk, &config(), Start::New(seed(&config()))).is_ok() {
                    break;
                }
                let left = names(disk.as_ref(), Path::new("/"));
                assert_eq!(left, before, "{operation:?} after {after}");
                for seed in 0..8 {
                    let crashed = memory.crashed(&mut platform::SeededRng::new(seed));
                    crate::bootstrap::has_log(&crashed, &config()).expect("no database alone");
                }
                failures += 1;
            }
        }
        assert!(failures >= 12, "only {failures} starts failed");
    }
}
