//! The files of databases that peers send, from the first byte until raft has decided.
//!
//! ```text
//!  tmp<n> ── limits, check ──▶ <index>.snap.db ── raft ──┬ accepts ──▶ db
//!    └ removed after any error                           └ ignores ──▶ removed
//! ```
//!
//! A member gives up its own database only for one that it has opened and read completely, because
//! a leader's file may be damaged, and the sender may not be a member. The next start removes the
//! files that a kill has left at any of these points.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apply::Applier;
use backend::Committer;
use marks::mark;
use mvcc::{Arrived, Arriving};
use parking_lot::Mutex;
use platform::Disk;
use raftpb::{MemberId, Snapshot};
use snap::{DatabaseReceiver, Snapshotter};

use crate::bootstrap::{self, CheckedDatabase};
use crate::config::Config;

/// The largest received database, as a multiple of the space quota, or of the largest recommended
/// quota if that is higher. A database exceeds the quota of its member only a little, but members
/// may have different quotas. A larger one is rejected.
pub const DATABASE_QUOTAS_MAX: u64 = 2;

/// The largest quota that etcd recommends.
pub const BYTES_RECOMMENDED_MAX: u64 = 8 << 30;

/// Free bytes that a received database leaves on the disk: the next segment of the log. At this
/// limit the database is rejected, and the member continues to write its log.
pub const FREE_BYTES_MIN: u64 = 64 << 20;

/// The free space is checked each time that this number of bytes has been received.
const FREE_CHECK_BYTES: u64 = 16 << 20;

/// Why a received database was rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejected {
    #[error(
        "it has more than {max} bytes; if the leader's database is this large, raise --quota-backend-bytes of this member to the leader's value"
    )]
    TooLarge { max: u64 },
    #[error(
        "No space left on device: the disk has {free} free bytes, and at least {FREE_BYTES_MIN} are kept for the log"
    )]
    DiskFull { free: u64 },
    #[error(transparent)]
    Unusable(#[from] bootstrap::Error),
    #[error("another database of the same snapshot has already arrived and is not installed yet")]
    Undecided,
    #[error("it does not list this member, {0}")]
    NotListed(MemberId),
    #[error(transparent)]
    Snap(#[from] snap::Error),
}

/// A database that is being received. Dropping it removes the file.
pub(crate) struct Incoming {
    pub file: DatabaseReceiver,
    arrival: Arriving,
}

impl Incoming {
    /// The file after its last byte, and what was read of it on the way.
    pub(crate) fn complete(self) -> (DatabaseReceiver, Arrived) {
        (self.file, self.arrival.finish())
    }
}

/// The received databases of a member.
pub(crate) struct ReceivedDatabases {
    config: Config,
    disk: Arc<dyn Disk>,
    snapshotter: Snapshotter,
    free_bytes: fn(&Path) -> io::Result<u64>,
    /// See [`DATABASE_QUOTAS_MAX`].
    bytes_max: u64,
    /// The databases that were passed to raft, and are neither installed nor ignored, by index.
    /// Another database of the same index must not replace such a file.
    undecided: Mutex<BTreeMap<u64, CheckedDatabase>>,
}

impl ReceivedDatabases {
    /// `free_bytes` returns the free space of the disk with this path.
    pub(crate) fn new(
        config: Config,
        disk: Arc<dyn Disk>,
        snapshotter: Snapshotter,
        free_bytes: fn(&Path) -> io::Result<u64>,
    ) -> ReceivedDatabases {
        let quota = config.storage.quota_bytes.unwrap_or(u64::MAX);
        let bytes_max = quota.max(BYTES_RECOMMENDED_MAX).saturating_mul(DATABASE_QUOTAS_MAX);
        let undecided = Mutex::default();
        ReceivedDatabases { config, disk, snapshotter, free_bytes, bytes_max, undecided }
    }

    /// Begins to receive the database of the snapshot at `index`.
    pub(crate) fn receive(&self, index: u64) -> Result<Incoming, Rejected> {
        if self.undecided.lock().contains_key(&index) {
            return Err(Rejected::Undecided);
        }
        self.check_free_space()?;
        Ok(Incoming {
            file: self.snapshotter.receive_database(index)?,
            arrival: Arriving::default(),
        })
    }

    /// Writes the next bytes, within the limits.
    pub(crate) fn write(&self, incoming: &mut Incoming, bytes: &[u8]) -> Result<(), Rejected> {
        let receiver = &mut incoming.file;
        let before = receiver.written();
        let after = receiver.written() + bytes.len() as u64;
        let max = self.bytes_max;
        if after > max {
            return Err(Rejected::TooLarge { max });
        }
        if before / FREE_CHECK_BYTES != after / FREE_CHECK_BYTES {
            self.check_free_space()?;
        }
        incoming.arrival.push(bytes);
        Ok(receiver.write(bytes)?)
    }

    /// Checks a complete database, and gives it its final name. The caller then passes the message
    /// to raft.
    pub(crate) fn finish(
        &self,
        incoming: Incoming,
        snapshot: &Snapshot,
        local: MemberId,
    ) -> Result<PathBuf, Rejected> {
        let index = snapshot.index();
        let (receiver, arrived) = incoming.complete();
        tracing::info!(
            index,
            read_leaves = arrived.leaves.count(),
            "a database has arrived; indexing its keys"
        );
        // The disk writes while the processors check, and before the lock is taken, for which the
        // applier may wait.
        let (checked, synced) = std::thread::scope(|scope| {
            let sync = std::thread::Builder::new().spawn_scoped(scope, || receiver.sync());
            let checked = bootstrap::check_received(
                &self.disk,
                &self.config,
                receiver.path(),
                arrived,
                snapshot,
            );
            let synced = sync.ok().and_then(|thread| thread.join().ok());
            (checked, synced.unwrap_or_else(|| receiver.sync()))
        });
        let (database, members) = checked?;
        if members.member(local).is_none() {
            return Err(Rejected::NotListed(local));
        }
        // The sync in `finish` would not report the error again, although the pages are lost.
        synced?;
        let mut undecided = self.undecided.lock();
        if undecided.contains_key(&index) {
            return Err(Rejected::Undecided);
        }
        let path = receiver.finish()?;
        undecided.insert(index, database);
        Ok(path)
    }

    /// Removes the database of a snapshot that raft has ignored.
    pub(crate) fn ignored(&self, index: u64) {
        let mut undecided = self.undecided.lock();
        if undecided.remove(&index).is_none() {
            return;
        }
        mark!("raft ignores a received snapshot");
        match self.snapshotter.remove_database(index) {
            Ok(()) => {
                tracing::info!(index, "removed the database of a snapshot that is not needed")
            }
            Err(error) => {
                tracing::warn!(%error, "cannot remove a received database; the next start tries again");
            }
        }
    }

    /// Replaces the state and the database by the received one.
    pub(crate) fn install(
        &self,
        snapshot: &Snapshot,
        applier: &mut Applier,
    ) -> Result<Committer, bootstrap::Error> {
        let index = snapshot.index();
        let mut undecided = self.undecided.lock();
        let received = self.snapshotter.database_path(index);
        let disk = &self.disk;
        let config = &self.config;
        match undecided.remove(&index) {
            Some(database) => database.install(disk, config, &received, snapshot, applier),
            None => bootstrap::install_received(disk, config, &received, snapshot, applier),
        }
    }

    /// Keeps the database under another name, for a person to examine.
    pub(crate) fn keep_database(&self) -> Result<(), bootstrap::Error> {
        bootstrap::keep_database(&self.disk, &self.config.storage)
    }

    /// Makes a fetched file the database. After a crash between the two renames, the next start
    /// finds no database, and repairs that.
    pub(crate) fn install_for_repair(
        &self,
        file: DatabaseReceiver,
        committer: &mut Committer,
    ) -> Result<(), bootstrap::Error> {
        self.keep_database()?;
        bootstrap::install_database(&self.disk, &self.config, file.path())?;
        committer.renamed(&self.config.storage.database_path());
        Ok(())
    }

    fn check_free_space(&self) -> Result<(), Rejected> {
        // If the free space is unknown, the write itself fails on a full disk.
        match (self.free_bytes)(&self.config.storage.snap_dir()) {
            Ok(free) if free < FREE_BYTES_MIN => Err(Rejected::DiskFull { free }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use backend::Backend;
    use testplatform::{Fault, FaultOperation, MemDisk};

    use super::*;

    const LOCAL: MemberId = MemberId(0xa);
    const INDEX: u64 = 50;

    fn config() -> Config {
        let mut config = Config::default();
        config.storage.data_dir = PathBuf::from("/data");
        config
    }

    fn received_databases(
        free_bytes: fn(&Path) -> io::Result<u64>,
    ) -> (MemDisk, ReceivedDatabases) {
        let memory = MemDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        let dir = config().storage.snap_dir();
        disk.create_dir_all(&dir).expect("a directory");
        let snapshotter = Snapshotter::new(disk.clone(), &dir);
        let received = ReceivedDatabases::new(config(), disk, snapshotter, free_bytes);
        (memory, received)
    }

    /// The file of a leader's database, with members, keys and this consistent index.
    fn database(index: u64, change: impl FnOnce(&mut backend::Writer)) -> Vec<u8> {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let path = Path::new("/db");
        let options = backend::Options { growth_bytes: 1 << 16, ..backend::Options::default() };
        let (_, mut writer, mut committer) =
            Backend::open(disk.clone(), path, options).expect("a database");
        let member = format!(r#"{{"id":{},"peerURLs":["http://a:1"],"name":"a"}}"#, LOCAL.0);
        writer.put(backend::Bucket::Members, b"a", member.into());
        for main in 2..1000_u64 {
            let key = [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
            writer.put(backend::Bucket::Key, &key, vec![0x0a, 1, b'k'].into());
        }
        change(&mut writer);
        writer.end_entry(index, 1);
        committer.commit().expect("a commit");
        platform::read_all(disk.as_ref(), path, 1 << 30).expect("a file")
    }

    fn receive(received: &ReceivedDatabases, bytes: &[u8]) -> Result<PathBuf, Rejected> {
        let mut receiver = received.receive(INDEX)?;
        for piece in bytes.chunks(1 << 20) {
            received.write(&mut receiver, piece)?;
        }
        received.finish(receiver, &snapshot(), LOCAL)
    }

    fn snapshot() -> Snapshot {
        let conf_state =
            raftpb::ConfState { voters: vec![LOCAL.0], ..raftpb::ConfState::default() };
        Snapshot {
            metadata: Some(raftpb::SnapshotMetadata {
                conf_state: Some(conf_state),
                index: INDEX,
                term: 1,
            }),
            ..Snapshot::default()
        }
    }

    fn files(disk: &MemDisk) -> Vec<String> {
        disk.read_dir(&config().storage.snap_dir()).expect("a directory")
    }

    #[test]
    fn only_a_database_that_can_be_installed_is_accepted() {
        let good = database(INDEX, |_| ());
        let mut damaged = good.clone();
        damaged[2 * 4096..10 * 4096].fill(0xff);
        let bad_record = |writer: &mut backend::Writer| {
            writer.put(backend::Bucket::Key, b"no revision", vec![1].into());
        };
        let last_revision = |writer: &mut backend::Writer| {
            let key = [&i64::MAX.to_be_bytes()[..], b"_", &[0; 8]].concat();
            writer.put(backend::Bucket::Key, &key, vec![0x0a, 1, b'k'].into());
        };
        let unlisted = |writer: &mut backend::Writer| {
            writer.delete(backend::Bucket::Members, b"a");
        };
        let more_voters = |writer: &mut backend::Writer| {
            let member = r#"{"id":11,"peerURLs":["http://b:1"]}"#;
            writer.put(backend::Bucket::Members, b"b", member.into());
        };
        for (what, bytes) in [
            ("other voters than raft has", database(INDEX, more_voters)),
            ("an empty file", Vec::new()),
            ("zeros", vec![0; 8192]),
            ("random bytes", (0..100_000_u32).map(|n| (n.wrapping_mul(n) >> 7) as u8).collect()),
            ("the beginning of a database", good[..3 * 4096].to_vec()),
            ("damaged pages", damaged),
            ("another index", database(INDEX + 1, |_| ())),
            ("an invalid record", database(INDEX, bad_record)),
            ("a revision without a successor", database(INDEX, last_revision)),
            ("a database of other members", database(INDEX, unlisted)),
        ] {
            let (disk, received) = received_databases(|_| Ok(u64::MAX));
            assert!(receive(&received, &bytes).is_err(), "{what}");
            assert!(files(&disk).is_empty(), "{what}: {:?}", files(&disk));
        }
        let (disk, received) = received_databases(|_| Ok(u64::MAX));
        receive(&received, &good).expect("a good database");
        assert_eq!(files(&disk), [format!("{INDEX:016x}.snap.db")]);
    }

    #[test]
    fn a_database_leaves_space_for_the_log() {
        let (disk, received) = received_databases(|_| Ok(FREE_BYTES_MIN - 1));
        let rejected = receive(&received, &database(INDEX, |_| ())).expect_err("a full disk");
        assert!(matches!(rejected, Rejected::DiskFull { .. }), "{rejected}");
        assert!(files(&disk).is_empty());
    }

    #[test]
    fn a_database_stays_until_raft_has_decided() {
        let (disk, received) = received_databases(|_| Ok(u64::MAX));
        let good = database(INDEX, |_| ());
        let mut second = received.receive(INDEX).expect("two may arrive at a time");
        received.write(&mut second, &good).expect("enough space");
        receive(&received, &good).expect("a good database");
        let rejected = received.finish(second, &snapshot(), LOCAL);
        assert!(matches!(rejected, Err(Rejected::Undecided)));
        assert!(matches!(received.receive(INDEX), Err(Rejected::Undecided)), "before any byte");
        assert_eq!(files(&disk).len(), 1);
        received.ignored(INDEX);
        assert!(files(&disk).is_empty());
        receive(&received, &good).expect("it may be sent again");
        assert_eq!(files(&disk).len(), 1);
    }

    #[test]
    fn a_transfer_ends_when_it_is_too_large_or_fills_the_disk() {
        static FREE_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
        let (_, mut received) = received_databases(|_| Ok(FREE_BYTES.load(Ordering::Relaxed)));
        received.bytes_max = FREE_CHECK_BYTES;
        let mut incoming = received.receive(INDEX).expect("enough space");
        let bytes = vec![0; FREE_CHECK_BYTES as usize + 1];
        assert!(matches!(received.write(&mut incoming, &bytes), Err(Rejected::TooLarge { .. })));
        FREE_BYTES.store(0, Ordering::Relaxed);
        let written = received.write(&mut incoming, &bytes[1..]);
        assert!(matches!(written, Err(Rejected::DiskFull { .. })));
    }

    #[test]
    fn an_intact_database_is_rejected_if_this_member_cannot_rely_on_it() {
        let (disk, received) = received_databases(|_| Ok(u64::MAX));
        let arrived = |bytes: &[u8]| {
            let mut incoming = received.receive(INDEX).expect("enough space");
            received.write(&mut incoming, bytes).expect("enough space");
            incoming
        };
        let good = database(INDEX, |_| ());
        let rejected = received.finish(arrived(&good), &snapshot(), MemberId(0xb));
        assert!(matches!(rejected, Err(Rejected::NotListed(_))), "{rejected:?}");

        // The member stops at this error, or the leader would send the database again and again.
        let newer = database(INDEX, |writer| {
            writer.put(backend::Bucket::Cluster, b"clusterVersion", "3.99.0".into());
        });
        let rejected = received.finish(arrived(&newer), &snapshot(), LOCAL);
        let Err(Rejected::Unusable(bootstrap::Error::ReceivedNewer(_))) = rejected else {
            panic!("{rejected:?}");
        };

        let incoming = arrived(&good);
        disk.inject(Fault {
            operation: FaultOperation::Sync,
            after: 0,
            forever: false,
            os_error: 5,
        });
        let rejected = received.finish(incoming, &snapshot(), LOCAL).expect_err("a failed sync");
        assert!(rejected.to_string().contains("os error 5"), "{rejected}");
        assert!(files(&disk).is_empty());
    }
}
