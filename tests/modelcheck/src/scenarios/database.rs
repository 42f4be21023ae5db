//! A database on a disk in memory with its committer, an applier, and clients with requests.

use std::model::{advance, block_on, choose, settle, spawn};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use platform::SeededRng;
use testplatform::MemDisk;

use super::{assert_stopped, either};
use crate::loops::committer::{Cause, CommitterThread, Control};
use crate::shared::Shared;
use crate::store::Store;
use crate::writer::Writer;
use crate::{Bucket, Committer, Options};

/// `--backend-batch-interval`, and the timeout of the applier's wait for room.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);

/// Each entry has two changes, so that a commit can come between them.
pub(super) const CHANGES_PER_ENTRY: u8 = 2;

const PATH: &str = "db";

pub(super) struct Database {
    pub disk: Arc<MemDisk>,
    pub options: Options,
    /// The last entry that has ended.
    pub applied: AtomicU64,
    /// The requests of clients that have no response yet.
    pub requests: AtomicUsize,
    /// Those of them that request an automatic defragmentation.
    pub automatic_requests: AtomicUsize,
    /// The applier ends its wait for room, and a request may fail.
    pub is_stopping: AtomicBool,
    control: Arc<Control>,
}

/// What the applier owns.
pub(super) struct Applier {
    committer: CommitterThread,
    database: Arc<Database>,
    writer: Writer,
}

/// Limits of a batch that a few entries reach, or not.
pub(super) fn random_options() -> Options {
    let batch_bytes = [1, 300, usize::MAX][choose(3)];
    Options {
        batch_changes: [1, 4, usize::MAX][choose(3)],
        batch_bytes,
        pending_bytes_max: [1, 300][choose(2)],
        growth_bytes: 4096,
        map_bytes: 1 << 16,
        defer_check_bytes: [0, u64::MAX][choose(2)],
        ..Options::default()
    }
}

/// As `Backend::open`, which is in the root of its crate.
fn open(disk: &Arc<MemDisk>, options: &Options) -> (Writer, Committer) {
    let (store, tree) = Store::open(disk.clone(), Path::new(PATH), options).expect("a database");
    let shared = Shared::new(options.clone(), tree, &store);
    (Writer::new(shared.clone()), Committer::new(shared, store))
}

fn key(index: u64, change: u8) -> [u8; 2] {
    [index as u8, change]
}

impl Database {
    /// Returns when the committer has just been started, or is idle.
    pub(super) fn start(options: Options) -> (Arc<Database>, Applier) {
        let disk = Arc::new(MemDisk::new());
        let (writer, committer) = open(&disk, &options);
        let database = Arc::new(Database {
            disk,
            options,
            applied: AtomicU64::new(0),
            requests: AtomicUsize::new(0),
            automatic_requests: AtomicUsize::new(0),
            is_stopping: AtomicBool::new(false),
            control: Arc::default(),
        });
        // A second panic would abort the process before it prints the seed.
        let fatal = Arc::new(|reason| assert!(std::thread::panicking(), "{reason}"));
        let committer =
            CommitterThread::start(committer, database.control.clone(), INTERVAL, fatal);
        let committer = committer.expect("a thread");
        if either() {
            settle();
        }
        (database.clone(), Applier { committer, database, writer })
    }

    /// Starts a client that requests a commit. Everything that was applied before the request must
    /// be durable at the response.
    pub(super) fn request_commit(self: &Arc<Self>) {
        self.request(|database| {
            let applied = database.applied.load(Ordering::SeqCst);
            let is_done = block_on(database.control.commit()).is_ok();
            if is_done {
                let durable = database.durable_index();
                assert!(durable >= applied, "entry {applied} is not in a commit up to {durable}");
            }
            is_done
        });
    }

    /// Starts a client that requests a defragmentation.
    pub(super) fn request_defragmentation(self: &Arc<Self>) {
        self.request(|database| {
            let cause = if either() { Cause::Requested } else { Cause::Automatic };
            let automatic = usize::from(cause == Cause::Automatic);
            database.automatic_requests.fetch_add(automatic, Ordering::SeqCst);
            let result = block_on(database.control.defragment(cause));
            database.automatic_requests.fetch_sub(automatic, Ordering::SeqCst);
            // An automatic one may gain nothing, or give way to another.
            cause == Cause::Automatic || matches!(result, Ok(Ok(_)))
        });
    }

    fn request(self: &Arc<Self>, request: fn(&Database) -> bool) {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let database = self.clone();
        spawn("client", move || {
            let has_succeeded = request(&database);
            assert!(has_succeeded || database.is_stopping.load(Ordering::SeqCst), "it has failed");
            database.requests.fetch_sub(1, Ordering::SeqCst);
        });
    }

    /// The consistent index after a power failure now. The file must have all changes of that
    /// entry, and none of the next one.
    pub(super) fn durable_index(&self) -> u64 {
        let disk = Arc::new(self.disk.crashed(&mut SeededRng::new(0)));
        let opened = real_backend::Backend::open(disk, Path::new(PATH), self.options.clone());
        let (backend, ..) = opened.expect("a database");
        let index = backend.committed_index();
        let has = |key: [u8; 2]| {
            backend.view().get(real_backend::Bucket::Key, &key).expect("a read").is_some()
        };
        assert!(index == 0 || has(key(index, CHANGES_PER_ENTRY - 1)), "entry {index} is in part");
        assert!(!has(key(index + 1, 0)), "the commit up to {index} has a part of the next entry");
        index
    }

    /// Asserts that all threads end, after the applier was dropped.
    pub(super) fn assert_stopped(self: Arc<Self>) {
        settle();
        assert_eq!(self.requests.load(Ordering::SeqCst), 0, "a request waits after the stop");
        drop(self);
        // The thread that frees a replaced file polls.
        advance(Duration::from_secs(1));
        assert_stopped();
    }
}

impl Applier {
    /// Applies this many entries, and waits for room as `ApplierLoop` does.
    pub(super) fn apply(&mut self, count: u64) {
        let backend = self.writer.backend();
        for _ in 0..count {
            while !backend.has_room() && !backend.wait_for_room(INTERVAL) {
                if self.database.is_stopping.load(Ordering::SeqCst) {
                    return;
                }
            }
            let index = self.database.applied.load(Ordering::SeqCst) + 1;
            for change in 0..CHANGES_PER_ENTRY {
                self.writer.put(Bucket::Key, &key(index, change), Bytes::new());
            }
            self.writer.end_entry(index, 1);
            self.database.applied.store(index, Ordering::SeqCst);
        }
    }

    /// Makes the first change of the next entry, which [`Applier::apply`] then repeats and ends.
    pub(super) fn begin_entry(&mut self) {
        let index = self.database.applied.load(Ordering::SeqCst) + 1;
        self.writer.put(Bucket::Key, &key(index, 0), Bytes::new());
    }

    /// Replaces the database by an empty one, with the steps of `Snapshots::install`.
    pub(super) fn install(&mut self) {
        self.committer.stop();
        let (writer, committer) = open(&Arc::new(MemDisk::new()), &self.database.options);
        self.writer = writer;
        self.committer.restart(committer);
    }
}
