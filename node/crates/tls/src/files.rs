//! Files that are read again when they were replaced.
//!
//! Before each handshake their attributes are compared (one `stat` each, a few microseconds); they
//! are only read when an attribute changed. A certificate and its key are replaced one after the
//! other, so the first attempt may find a pair that does not match: then the previous pair stays in
//! use until a later attempt succeeds.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;

use crate::error::Error;

/// The times in a file's attributes advance with the kernel's clock tick (up to 10 ms). A file that
/// changed this recently could change again without a different time, so it is read once more.
const RECENT: Duration = Duration::from_millis(100);

/// After a failure, unchanged files are read again this much later: the cause may be outside of them,
/// as when the process has no free file descriptor.
const RETRY_AFTER: Duration = Duration::from_secs(1);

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
    files: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, Error> + Send + Sync>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: T,
    stamps: Vec<Stamp>,
    /// A file was so recent that its attributes do not show every change.
    recent: bool,
    /// When to try again, if the last attempt failed.
    retry_at: Option<Instant>,
}

impl<T: Clone> Reloaded<T> {
    /// Builds the first value.
    pub(crate) fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Reloaded<T>, Error> {
        let stamps = files.iter().map(|path| stamp(path)).collect();
        let recent = files.iter().any(|path| is_recent(path));
        let value = load()?;
        Ok(Reloaded {
            files,
            load: Box::new(load),
            state: Mutex::new(State {
                value,
                stamps,
                recent,
                retry_at: None,
            }),
        })
    }

    /// The value of the present files, or the previous one if they are invalid.
    pub(crate) fn get(&self) -> T {
        let mut state = self.state.lock();
        let stamps: Vec<Stamp> = self.files.iter().map(|path| stamp(path)).collect();
        let changed = stamps != state.stamps;
        let is_due = state.retry_at.is_some_and(|at| at <= Instant::now());
        if changed || state.recent || is_due {
            state.recent = self.files.iter().any(|path| is_recent(path));
            state.stamps = stamps;
            let loaded = (self.load)();
            let had_failed = state.retry_at.is_some();
            state.retry_at = loaded.is_err().then(|| Instant::now() + RETRY_AFTER);
            match loaded {
                Ok(value) => {
                    state.value = value;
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
        state.value.clone()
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
    use std::sync::Arc;

    use super::*;

    #[test]
    fn files_that_could_not_be_opened_are_read_again_without_a_change() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("crl.der");
        let outcome: Arc<Mutex<Result<u8, Error>>> = Arc::new(Mutex::new(Ok(1)));
        let loaded = outcome.clone();
        let reloaded = Reloaded::new(vec![path.clone()], move || loaded.lock().clone());
        let reloaded = reloaded.expect("the first value");

        let file = fs::File::create(&path).expect("a file");
        let not_recent = SystemTime::now() - Duration::from_secs(60);
        file.set_modified(not_recent).expect("an own file");
        *outcome.lock() = Err(Error::new("too many open files"));
        assert_eq!(reloaded.get(), 1);

        *outcome.lock() = Ok(2);
        std::thread::sleep(RETRY_AFTER);
        assert_eq!(reloaded.get(), 2);

        *outcome.lock() = Ok(3);
        assert_eq!(reloaded.get(), 2, "a success ends the attempts");
    }
}
