//! Files that are read again when they were replaced.
//!
//! Before each handshake their attributes are compared (one `stat` each, a few microseconds); they
//! are only read when an attribute changed. A certificate and its key are replaced one after the
//! other, so the first attempt may find a pair that does not match: then the previous pair stays in
//! use until a later attempt succeeds.
//!
//! A thread of its own does this, because a file system can hang, and the thread of a handshake also
//! serves other connections.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::error::Error;

/// The times in a file's attributes advance with the kernel's clock tick (up to 10 ms). A file that
/// changed this recently could change again without a different time, so it is read once more.
const RECENT: Duration = Duration::from_millis(100);

/// After a failure, unchanged files are read again this much later: the cause may be outside of them,
/// as when the process has no free file descriptor.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A handshake waits this long for the check of the files. After that it uses the previous ones, and
/// further handshakes do not wait until a check has ended.
pub const FILES_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Without previous files a connection waits longer, and then fails.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Handshakes that wait for a check. Further ones use the previous files.
const WAITING_MAX: usize = 4096;

/// The attributes by which a replaced or rewritten file is noticed; `None` if there is no file.
type Stamp = Option<(u64, u64, u64, i64, i64, i64, i64)>;

fn stamp(path: &Path) -> Stamp {
    let file = fs::metadata(path).ok()?;
    Some((
        file.dev(),
        file.ino(),
        file.size(),
        file.mtime(),
        file.mtime_nsec(),
        file.ctime(),
        file.ctime_nsec(),
    ))
}

fn is_recent(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|file| file.modified());
    let age = modified.map(|modified| SystemTime::now().duration_since(modified));
    matches!(age, Ok(Ok(age)) if age < RECENT)
}

/// A value that is built from files.
pub(crate) struct Reloaded<T> {
    shared: Arc<Shared<T>>,
    /// Requests for a check. The thread starts with the first one, and ends with this sender.
    requests: Mutex<Option<mpsc::SyncSender<oneshot::Sender<()>>>>,
}

struct Shared<T> {
    files: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, Error> + Send + Sync>,
    /// An error until the files were valid once. This lock is never held during I/O.
    value: Mutex<Result<T, Error>>,
    seen: Mutex<Seen>,
    /// A check has exceeded [`FILES_CHECK_TIMEOUT`], and has not ended.
    is_stalled: AtomicBool,
}

/// The files at the last check.
#[derive(Default)]
struct Seen {
    stamps: Vec<Stamp>,
    /// A file was so recent that its attributes do not show every change.
    recent: bool,
    /// When to try again, if the last attempt failed.
    retry_at: Option<Instant>,
}

impl<T: Clone + Send + 'static> Reloaded<T> {
    /// The files are not read yet.
    pub(crate) fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, Error> + Send + Sync + 'static,
    ) -> Reloaded<T> {
        let unread = Error::new(format!(
            "the TLS files {files:?} were not read in time: check their file system"
        ));
        Reloaded {
            shared: Arc::new(Shared {
                files,
                load: Box::new(load),
                value: Mutex::new(Err(unread)),
                seen: Mutex::default(),
                is_stalled: AtomicBool::new(false),
            }),
            requests: Mutex::new(None),
        }
    }

    /// Reads the files on this thread, at the start of a program.
    pub(crate) fn read_now(&self) -> Result<(), Error> {
        self.shared.check();
        self.shared.value.lock().clone().map(drop)
    }

    /// The value of the present files, or the previous one if they are invalid or cannot be read in
    /// time. Fails if there is no previous one.
    pub(crate) async fn get(&self) -> Result<T, Error> {
        let shared = &self.shared;
        let has_value = shared.value.lock().is_ok();
        if !has_value {
            if let Some(checked) = self.request_check() {
                let _ = tokio::time::timeout(FIRST_READ_TIMEOUT, checked).await;
            }
        } else if !shared.files.is_empty()
            && let Some(checked) = self.request_check()
            && !shared.is_stalled.load(Ordering::Relaxed)
            && tokio::time::timeout(FILES_CHECK_TIMEOUT, checked).await.is_err()
            && !shared.is_stalled.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                files = ?shared.files,
                "the file system of the TLS files does not respond; new connections use the previous ones"
            );
        }
        shared.value.lock().clone()
    }

    /// The result is ready when a check that began after this call has ended. `None` if too many
    /// wait, or the thread cannot start.
    fn request_check(&self) -> Option<oneshot::Receiver<()>> {
        let mut requests = self.requests.lock();
        if requests.is_none() {
            let (sender, receiver) = mpsc::sync_channel(WAITING_MAX);
            let shared = self.shared.clone();
            let thread = std::thread::Builder::new().name("tls-files".to_owned());
            thread.spawn(move || shared.serve(&receiver)).ok()?;
            *requests = Some(sender);
        }
        let (done, checked) = oneshot::channel();
        requests.as_ref()?.try_send(done).ok()?;
        Some(checked)
    }
}

impl<T> Shared<T> {
    /// One check serves all requests that were waiting before it.
    fn serve(&self, requests: &mpsc::Receiver<oneshot::Sender<()>>) {
        while let Ok(first) = requests.recv() {
            let others: Vec<_> = requests.try_iter().take(WAITING_MAX).collect();
            self.check();
            self.is_stalled.store(false, Ordering::Relaxed);
            for done in others.into_iter().chain([first]) {
                let _ = done.send(());
            }
        }
    }

    /// Builds the value again if a file has changed.
    fn check(&self) {
        let mut seen = self.seen.lock();
        let has_value = self.value.lock().is_ok();
        let stamps: Vec<Stamp> = self.files.iter().map(|path| stamp(path)).collect();
        let changed = stamps != seen.stamps;
        let is_due = seen.retry_at.is_some_and(|at| at <= Instant::now());
        if has_value && !changed && !seen.recent && !is_due {
            return;
        }
        seen.recent = self.files.iter().any(|path| is_recent(path));
        seen.stamps = stamps;
        let loaded = (self.load)();
        let had_failed = seen.retry_at.is_some();
        seen.retry_at = loaded.is_err().then(|| Instant::now() + RETRY_AFTER);
        match loaded {
            _ if !has_value => *self.value.lock() = loaded,
            Ok(value) => {
                *self.value.lock() = Ok(value);
                if changed || had_failed {
                    tracing::info!(files = ?self.files, "loaded replaced TLS files");
                }
            }
            Err(error) if changed => tracing::warn!(
                %error,
                "replaced TLS files are invalid; new connections use the previous ones"
            ),
            Err(_) => {}
        }
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|error| {
        // Go's words, by which users of etcd find the cause.
        let reason = match error.kind() {
            io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            _ => error.to_string(),
        };
        Error::new(format!("open {}: {reason}", path.display()))
    })
}

/// etcd skips a PEM block that it cannot read without a message, and then rejects certificates.
pub(crate) fn warn_of_skipped_block(path: &Path, content: &[u8]) {
    if let Some(problem) = x509::Pem::parse(content).problem {
        tracing::warn!(file = %path.display(), %problem, "a part of a PEM file is ignored");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_that_could_not_be_opened_are_read_again_without_a_change() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("crl.der");
        let outcome: Arc<Mutex<Result<u8, Error>>> = Arc::new(Mutex::new(Ok(1)));
        let loaded = outcome.clone();
        let reloaded = Reloaded::new(vec![path.clone()], move || loaded.lock().clone());
        reloaded.read_now().expect("the first value");

        let file = fs::File::create(&path).expect("a file");
        let not_recent = SystemTime::now() - Duration::from_secs(60);
        file.set_modified(not_recent).expect("an own file");
        *outcome.lock() = Err(Error::new("too many open files"));
        assert_eq!(reloaded.get().await.expect("a value"), 1);

        *outcome.lock() = Ok(2);
        std::thread::sleep(RETRY_AFTER);
        assert_eq!(reloaded.get().await.expect("a value"), 2);

        *outcome.lock() = Ok(3);
        assert_eq!(reloaded.get().await.expect("a value"), 2, "a success ends the attempts");
    }

    /// The test has one thread, like a serving runtime.
    #[tokio::test]
    async fn a_file_system_that_hangs_blocks_no_handshake() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("cert.pem");
        let (respond, responses) = mpsc::channel();
        let responses = Mutex::new(responses);
        let load = move || Ok(responses.lock().recv().unwrap_or(0));
        let reloaded = Reloaded::new(vec![path.clone()], load);
        respond.send(1).expect("the receiver exists");
        assert_eq!(reloaded.get().await.expect("the first value"), 1);

        let file = fs::File::create(&path).expect("a file");
        let not_recent = SystemTime::now() - Duration::from_secs(60);
        file.set_modified(not_recent).expect("an own file");
        assert_eq!(reloaded.get().await.expect("the previous value"), 1);
        tokio::select! {
            biased;
            value = reloaded.get() => assert_eq!(value.expect("the previous value"), 1),
            () = std::future::ready(()) => panic!("a second handshake waits"),
        }

        respond.send(2).expect("the receiver exists");
        let checked = reloaded.request_check().expect("the queue has room");
        checked.await.expect("the thread runs");
        assert_eq!(reloaded.get().await.expect("the new value"), 2);
    }
}
