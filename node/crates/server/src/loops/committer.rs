//! The committer: the thread that writes the database file.
//!
//! It commits a batch when the applier has filled one, and otherwise `--backend-batch-interval`
//! after its first change. Without that flag a small batch waits for seconds, because the log has
//! already made its changes durable. If the disk is full it retries. Meanwhile the
//! batch can be read from memory, the verdict on health has the cause, and a leader transfers its
//! leadership. If a commit needs a damaged page, the thread ends, and the requests wait for that of a
//! repaired database.

mod covering;
mod defragmentation;
mod replaced_files;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use backend::{Backend, Committer};
use health::Finding;
use marks::mark;
use parking_lot::Mutex;
use quorum::DATABASE_STALL_MIN;
use tokio::sync::{oneshot, watch};

use metrics::Histogram;

use self::covering::Covering;
pub(crate) use self::defragmentation::Cause;
use self::defragmentation::{Defragmentation, Request};
pub(crate) use self::replaced_files::free_later;
use crate::config;

/// The pause before a failed commit is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A smaller batch costs mostly the two syncs of its commit and the pages above its leaves.
const DEFERRED_BYTES_MAX: u64 = 256 << 10;

/// The longest wait of such a batch, by which a copy of the bare file can be older than the log.
const DEFERRED_TIME_MAX: Duration = Duration::from_secs(5);

/// A commit that takes longer is logged (etcd's threshold for a slow fdatasync).
const SLOW_COMMIT: Duration = Duration::from_secs(1);

/// After this time in one commit, a leader transfers its leadership. Even a slow disk writes the largest batch
/// faster.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(20);

/// While commits fail, the cause is logged this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// After commits, free memory is returned to the system this often.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// The same without commits, for the memory of reads and of closed connections.
const IDLE_RELEASE_INTERVAL: Duration = Duration::from_secs(30);

/// Requests to the thread, and its state.
pub struct Control {
    stop: AtomicBool,
    /// The database of the running thread, through which a request wakes it.
    backend: Mutex<Option<Backend>>,
    /// `--memory-mlock`
    locks_memory: bool,
    /// An automatic defragmentation may increase the part in use up to this.
    reclaimed_bytes_max: u64,
    /// Small batches are deferred while the file is smaller than this.
    deferring_bytes_max: u64,
    /// See [`Control::set_has_other_voters`].
    has_other_voters: AtomicBool,
    /// See [`CommitterThread::hurry`].
    hurried_index: AtomicU64,
    defragment: Waiters<Request>,
    committed: Waiters<oneshot::Sender<()>>,
    progress: Mutex<Progress>,
    /// `etcd_disk_backend_commit_duration_seconds`
    pub(crate) commit_seconds: Histogram,
    /// `etcd_disk_backend_defrag_duration_seconds`
    pub(crate) defragment_seconds: Histogram,
    /// A defragmentation that a client has requested is running. The client may have disconnected.
    pub defragmenting: watch::Sender<bool>,
    /// An automatic one is running.
    reclaiming: AtomicBool,
    /// See [`Control::cover`].
    cover_within_bytes: Mutex<Option<u64>>,
    is_blocked: AtomicBool,
}

impl Default for Control {
    fn default() -> Self {
        Self {
            stop: AtomicBool::default(),
            backend: Mutex::default(),
            locks_memory: false,
            reclaimed_bytes_max: u64::MAX,
            deferring_bytes_max: 0,
            has_other_voters: AtomicBool::default(),
            hurried_index: AtomicU64::default(),
            defragment: Waiters::default(),
            committed: Waiters::default(),
            progress: Mutex::default(),
            commit_seconds: Histogram::default(),
            // etcd's buckets: from 100 ms to 409.6 s.
            defragment_seconds: Histogram::doubling(Duration::from_millis(100), 13),
            defragmenting: watch::Sender::new(false),
            reclaiming: AtomicBool::default(),
            cover_within_bytes: Mutex::default(),
            is_blocked: AtomicBool::default(),
        }
    }
}

#[derive(Default)]
struct Progress {
    /// The start of the current commit or step of a defragmentation.
    began: Option<Instant>,
    /// Why the last commit failed, and since when commits fail.
    failure: Option<(String, Instant)>,
}

impl Control {
    pub(crate) fn new(config: &config::Storage) -> Control {
        Control {
            locks_memory: config.memory_mlock,
            reclaimed_bytes_max: config.reclaimed_bytes_max(),
            deferring_bytes_max: config.deferring_bytes_max(),
            ..Control::default()
        }
    }

    /// The reason why the database cannot be written now, if there is one.
    pub(crate) fn failure(&self) -> Option<Finding> {
        let progress = self.progress.lock();
        if let Some((failure, since)) = &progress.failure {
            let seconds = since.elapsed().as_secs();
            let text = format!("{failure} (for {seconds} s)");
            return Some(Finding::new(health::Cause::DiskFails, text));
        }
        let took = progress.began?.elapsed();
        (took > DATABASE_STALL_MIN).then(|| {
            let text = format!(
                "a commit of the database has not returned for {} s: its disk does not answer",
                took.as_secs()
            );
            Finding::new(health::Cause::DiskHangs, text)
        })
    }

    /// Whether the last commit has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.progress.lock().failure.is_some()
    }

    /// Whether no commit fails or hangs.
    pub(crate) fn is_writable(&self) -> bool {
        let progress = self.progress.lock();
        progress.failure.is_none()
            && progress.began.is_none_or(|began| began.elapsed() <= COMMIT_TIME_MAX)
    }

    /// Returns a channel that receives a value when everything applied so far is committed. It is
    /// closed if there will be no commit.
    pub fn commit(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.committed.push(sender);
        self.wake();
        receiver
    }

    /// Requests a defragmentation. The channel receives its result, or is closed if there will be
    /// none.
    pub(crate) fn defragment(
        &self,
        cause: Cause,
    ) -> oneshot::Receiver<Result<backend::Defragmented, String>> {
        let (done, receiver) = oneshot::channel();
        self.defragment.push(Request { cause, done });
        self.wake();
        receiver
    }

    /// Adds the missing checksums in the background, while the file stays below this size.
    pub(crate) fn cover(&self, size_bytes_max: u64) {
        *self.cover_within_bytes.lock() = Some(size_bytes_max);
        self.wake();
    }

    /// Whether a damaged page prevents all further commits to this database.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::SeqCst)
    }

    /// `etcd_disk_defrag_inflight`
    pub(crate) fn is_defragmenting(&self) -> bool {
        *self.defragmenting.borrow() || self.reclaiming.load(Ordering::Relaxed)
    }

    /// To be called after a request is stored. A thread that starts later finds the request before
    /// its first wait.
    fn wake(&self) {
        if let Some(backend) = &*self.backend.lock() {
            backend.request_commit();
        }
    }

    /// The only voter defers no commit: if its log is lost, its database is all that is left.
    pub(crate) fn set_has_other_voters(&self, has_other_voters: bool) {
        self.has_other_voters.store(has_other_voters, Ordering::Relaxed);
    }

    /// Whether small batches may wait for longer than the interval.
    pub(crate) fn may_defer(&self) -> bool {
        self.deferring_bytes_max > 0 && self.has_other_voters.load(Ordering::Relaxed)
    }

    /// Whether a batch that is neither full nor requested may wait on.
    fn defers(&self, backend: &Backend) -> bool {
        self.may_defer()
            && backend.size_bytes() < self.deferring_bytes_max
            && backend.committed_index() >= self.hurried_index.load(Ordering::Relaxed)
            && backend.uncommitted_bytes() < DEFERRED_BYTES_MAX
    }

    fn has_requests(&self) -> bool {
        self.stop.load(Ordering::Relaxed) || self.committed.any() || self.defragment.any()
    }

    /// Closes the channels of all waiting requests, and of each later one: there will be no commit.
    fn close(&self) {
        self.defragment.close();
        self.committed.close();
    }
}

/// Requests that wait for the thread; `None` after the thread has ended.
struct Waiters<T>(Mutex<Option<Vec<T>>>);

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self(Mutex::new(Some(Vec::new())))
    }
}

impl<T> Waiters<T> {
    fn push(&self, waiter: T) {
        self.extend([waiter]);
    }

    /// After [`Waiters::close`] this drops them, which closes their channels.
    fn extend(&self, waiters: impl IntoIterator<Item = T>) {
        if let Some(list) = &mut *self.0.lock() {
            list.extend(waiters);
        }
    }

    fn any(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|list| !list.is_empty())
    }

    fn take(&self) -> Vec<T> {
        self.0.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn close(&self) {
        *self.0.lock() = None;
    }
}

/// Held by the thread. If the thread fails, this closes the channels of waiting requests. If it
/// panics, this also stops the member, which would otherwise run without a committer until its
/// memory is full.
struct Guard {
    control: Arc<Control>,
    fatal: Arc<dyn Fn(String) + Send + Sync>,
    stopped_in_order: bool,
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.stopped_in_order {
            return;
        }
        self.control.close();
        if std::thread::panicking() {
            (self.fatal)("the committer of the database panicked: a bug in this program, see the previous message. Nothing that was not on disk has been acknowledged; start this member again, and report the message".to_owned());
        }
    }
}

pub(crate) struct CommitterThread {
    control: Arc<Control>,
    interval: Duration,
    fatal: Arc<dyn Fn(String) + Send + Sync>,
    thread: Option<JoinHandle<()>>,
}

impl CommitterThread {
    /// Starts the thread. `fatal` stops the member.
    pub(crate) fn start(
        committer: Committer,
        control: Arc<Control>,
        interval: Duration,
        fatal: Arc<dyn Fn(String) + Send + Sync>,
    ) -> std::io::Result<Self> {
        let mut this = Self { control, interval, fatal, thread: None };
        this.restart(committer);
        Ok(this)
    }

    #[cfg(test)]
    pub(crate) fn control(&self) -> &Arc<Control> {
        &self.control
    }

    /// Defers no commit until the entry with this index is committed.
    pub(crate) fn hurry(&self, index: u64) {
        self.control.hurried_index.store(index, Ordering::Relaxed);
    }

    /// Starts the thread again with another database. It must have been stopped.
    pub(crate) fn restart(&mut self, committer: Committer) {
        // The previous thread could still write the replaced database, or take its path back.
        assert!(self.thread.is_none(), "a committer starts before the previous one has stopped");
        self.control.stop.store(false, Ordering::Relaxed);
        *self.control.progress.lock() = Progress::default();
        let control = self.control.clone();
        let interval = self.interval;
        let fatal = self.fatal.clone();
        *self.control.backend.lock() = Some(committer.backend());
        let thread = std::thread::Builder::new().name("committer".into()).spawn(move || {
            let mut guard = Guard { control, fatal, stopped_in_order: false };
            guard.stopped_in_order = run(committer, &guard.control, interval, &*guard.fatal);
        });
        match thread {
            Ok(thread) => self.thread = Some(thread),
            Err(error) => (self.fatal)(format!("the committer's thread cannot start: {error}")),
        }
    }

    /// Stops the thread after a last commit. If that fails, its entries are still in the log, and
    /// the next start applies them again.
    pub(crate) fn stop(&mut self) {
        self.control.stop.store(true, Ordering::Relaxed);
        self.control.wake();
        *self.control.backend.lock() = None;
        let Some(thread) = self.thread.take() else {
            return;
        };
        if thread.join().is_err() {
            // The cause was logged by the guard.
            tracing::error!("the committer's thread panicked");
        }
        self.control.is_blocked.store(false, Ordering::SeqCst);
        *self.control.cover_within_bytes.lock() = None;
    }
}

impl Drop for CommitterThread {
    fn drop(&mut self) {
        self.stop();
        self.control.close();
    }
}

/// Returns true when it was stopped or is blocked, and false after an error that stops the member.
fn run(
    mut committer: Committer,
    control: &Control,
    interval: Duration,
    fatal: &dyn Fn(String),
) -> bool {
    let mut released = Instant::now();
    let mut committed = false;
    let mut logged = None;
    let mut lock_has_failed = false;
    let mut defragmentation = Defragmentation::new(control);
    let mut covering = Covering::new(control);
    let mut last_commit = Instant::now();
    let mut first_change = None;
    let backend = committer.backend();
    let page_check = check_pages(&committer);
    loop {
        match page_check.try_recv() {
            Ok(Ok(free)) => {
                mark!("deferred page check finishes");
                committer.add_free(free);
                tracing::info!("checked all pages of the database");
            }
            // The database has recorded it. Its free pages stay unused until the repair.
            Ok(Err(error)) if error.is_damage() => {}
            Ok(Err(error)) => {
                fatal(format!("checking the database failed: {error}"));
                return false;
            }
            Err(_) => {}
        }
        if control.locks_memory {
            let locked = committer.lock_in_memory();
            if let (Err(error), false) = (&locked, lock_has_failed) {
                tracing::error!(%error, "--memory-mlock: a part of the database is not locked; raise the limit of locked memory (`ulimit -l`, LimitMEMLOCK), or grant CAP_IPC_LOCK");
            }
            lock_has_failed = locked.is_err();
        }
        let since = released.elapsed();
        if committed && since >= RELEASE_INTERVAL || since >= IDLE_RELEASE_INTERVAL {
            platform::release_unused_memory();
            released = Instant::now();
            committed = false;
        }
        let work = if let Some(pause) = defragmentation.pause().or_else(|| covering.pause()) {
            committer.wait(pause.min(interval))
                && (committer.is_due() || last_commit.elapsed() >= interval)
        } else if control.has_requests() {
            // Its wake-up may have ended an earlier wait, or gone to the previous thread.
            committer.wait(Duration::ZERO)
        } else {
            committer.wait_for_changes(RELEASE_INTERVAL);
            let since = first_change.unwrap_or_else(Instant::now);
            let has_changes = committer.wait(interval);
            // An open entry hides the changes, and must not make them new.
            first_change = (has_changes || backend.uncommitted_bytes() > 0).then_some(since);
            if first_change.is_some() && since.elapsed() >= DEFERRED_TIME_MAX.max(interval) {
                backend.request_commit();
                first_change = None;
            }
            has_changes && (committer.is_due() || !control.defers(&backend))
        };
        let stop = control.stop.load(Ordering::Relaxed);
        let waiting = control.committed.take();
        if work || stop || !waiting.is_empty() {
            let began = Instant::now();
            control.progress.lock().began = Some(began);
            // A waiting request and the stop need everything that was applied before them, not only
            // the next batch.
            let result = if waiting.is_empty() && !stop {
                committer.commit().map(|_| true)
            } else {
                committer.commit_all(interval)
            };
            control.progress.lock().began = None;
            last_commit = Instant::now();
            first_change = None;
            if let Err(error) = &result {
                // Its copy may be what has filled the disk.
                defragmentation.fail(&mut committer, error);
            }
            match result {
                Ok(all) => {
                    let took = began.elapsed();
                    control.commit_seconds.observe(took);
                    if took > SLOW_COMMIT {
                        tracing::warn!(
                            ?took,
                            expected_duration = ?SLOW_COMMIT,
                            "slow database commit"
                        );
                    }
                    if control.progress.lock().failure.take().is_some() {
                        mark!("commit succeeds after a failed one");
                        tracing::info!("the database can be written again");
                    }
                    committed = true;
                    if all {
                        for done in waiting {
                            let _ = done.send(());
                        }
                    } else {
                        control.committed.extend(waiting);
                    }
                }
                Err(error) if error.can_be_retried() && stop => {
                    tracing::warn!(%error, "the last commit of the database failed; its entries are still in the log");
                    control.committed.extend(waiting);
                    return true;
                }
                Err(error) if error.can_be_retried() => {
                    if logged.is_none_or(|logged: Instant| logged.elapsed() > LOG_INTERVAL) {
                        tracing::error!(%error, "committing the database failed; trying again");
                        logged = Some(Instant::now());
                    }
                    let since = match &control.progress.lock().failure {
                        Some((_, since)) => *since,
                        None => began,
                    };
                    control.progress.lock().failure = Some((error.to_string(), since));
                    control.committed.extend(waiting);
                    std::thread::sleep(RETRY_PAUSE);
                }
                Err(error) if error.is_damage() => {
                    mark!("commit needs a damaged page");
                    control.is_blocked.store(true, Ordering::SeqCst);
                    control.committed.extend(waiting);
                    return true;
                }
                Err(error) => {
                    fatal(format!("committing the database failed: {error}"));
                    return false;
                }
            }
        }
        if stop {
            return true;
        }
        // No commit can begin during a step, so one that hangs counts like a commit.
        control.progress.lock().began = Some(Instant::now());
        defragmentation.step(&mut committer);
        let covered = covering.step(&mut committer);
        control.progress.lock().began = None;
        if let Err(error) = covered {
            fatal(format!("committing the database failed: {error}"));
            return false;
        }
    }
}

/// Runs the check that the start has deferred on another thread, which then wakes this one.
fn check_pages(committer: &Committer) -> Receiver<Result<backend::FreePages, backend::Error>> {
    let (sender, receiver) = channel();
    let Some(check) = committer.page_check() else {
        return receiver;
    };
    let backend = committer.backend();
    let thread = std::thread::Builder::new().name("page-check".into());
    let spawned = thread.spawn(move || {
        let _ = sender.send(check.run(&AtomicU64::new(0)));
        backend.request_commit();
    });
    if let Err(error) = spawned {
        tracing::warn!(%error, "cannot start a thread to check the database; its free pages stay unused");
    }
    receiver
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::mpsc;

    use testplatform::{Fault, FaultOperation, MemDisk};

    use super::*;

    #[test]
    fn requests_fail_after_the_committer_has_failed() {
        let disk = Arc::new(MemDisk::new());
        let path = Path::new("/db");
        let options = backend::Options::default();
        let (_, mut writer, committer) =
            backend::Backend::open(disk.clone(), path, options).expect("a database");
        let control: Arc<Control> = Arc::default();
        let (sender, fatal) = mpsc::channel();
        let tell = Arc::new(move |reason: String| {
            let _ = sender.send(reason);
        });
        let _thread =
            CommitterThread::start(committer, control.clone(), Duration::from_millis(1), tell)
                .expect("a thread");
        disk.inject(Fault {
            operation: FaultOperation::Sync,
            after: 0,
            forever: true,
            os_error: 5, // EIO
        });
        writer.put(backend::Bucket::Key, b"k", bytes::Bytes::from_static(b"v"));
        writer.end_entry(1, 1);
        let waiting = control.commit();
        assert!(waiting.blocking_recv().is_err());
        let reason = fatal.recv().expect("the member ends");
        assert!(reason.contains("committing the database failed"), "{reason}");
        // The same for later requests.
        assert!(control.commit().blocking_recv().is_err());
        assert!(control.defragment(Cause::Requested).blocking_recv().is_err());
    }

    /// A backup is a copy of the committed state. It must contain every write that was acknowledged
    /// before.
    #[test]
    fn a_requested_commit_contains_everything_applied_before() {
        let disk = Arc::new(MemDisk::new());
        let options = backend::Options { batch_changes: 1, ..backend::Options::default() };
        let (backend, mut writer, mut committer) =
            backend::Backend::open(disk.clone(), Path::new("/db"), options).expect("a database");
        let mut apply = |index| {
            writer.put(backend::Bucket::Key, b"k", bytes::Bytes::from_static(b"v"));
            writer.end_entry(index, 1);
        };
        let mut syncs_per_commit = 0;
        for index in [1, 2] {
            let before = disk.stats().syncs;
            apply(index);
            committer.commit().expect("a commit");
            syncs_per_commit = disk.stats().syncs - before;
        }
        // Entry 3 is in a full batch and entry 4 in the next one, for which the disk has no space.
        apply(3);
        apply(4);
        disk.inject(Fault {
            operation: FaultOperation::Sync,
            after: syncs_per_commit,
            forever: true,
            os_error: 28, // ENOSPC
        });
        let control: Arc<Control> = Arc::default();
        let mut waiting = control.commit();
        let fatal = Arc::new(|reason| panic!("{reason}"));
        let _thread =
            CommitterThread::start(committer, control.clone(), Duration::from_millis(1), fatal)
                .expect("a thread");
        while control.failure().is_none() {
            std::thread::yield_now();
        }
        assert_eq!(backend.committed_index(), 3);
        assert!(waiting.try_recv().is_err(), "entry 4 is not on disk");
        disk.clear_faults();
        waiting.blocking_recv().expect("the disk has space again");
        assert_eq!(backend.committed_index(), 4);
    }

    #[test]
    fn a_panic_stops_the_member_and_fails_requests() {
        let control: Arc<Control> = Arc::default();
        let (sender, fatal) = mpsc::channel();
        let waiting = control.commit();
        let guard = Guard {
            control: control.clone(),
            fatal: Arc::new(move |reason: String| {
                let _ = sender.send(reason);
            }),
            stopped_in_order: false,
        };
        let thread = std::thread::spawn(move || {
            let _guard = guard;
            panic!("injected by the test");
        });
        assert!(thread.join().is_err());
        assert!(waiting.blocking_recv().is_err());
        assert!(fatal.recv().expect("a fatal error").contains("panicked"));
    }
}
