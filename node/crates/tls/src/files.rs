//! Files that are read again when they were replaced.
//!
//! Before each handshake their attributes are compared (one `stat` each, a few microseconds); they
//! are only read when an attribute changed. A certificate and its key are replaced one after the
//! other, so the first attempt may find a pair that does not match: then the previous pair stays in
//! use until the next change.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use crate::error::Error;

/// The times in a file's attributes advance with the kernel's clock tick (up to 10 ms). A file that
/// changed this recently could change again without a different time, so it is read once more.
const RECENT: Duration = Duration::from_millis(100);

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
            }),
        })
    }

    /// The value of the present files, or the previous one if they are invalid.
    pub(crate) fn get(&self) -> T {
        let mut state = self.state.lock();
        let stamps: Vec<Stamp> = self.files.iter().map(|path| stamp(path)).collect();
        let changed = stamps != state.stamps;
        if changed || state.recent {
            state.recent = self.files.iter().any(|path| is_recent(path));
            state.stamps = stamps;
            match (self.load)() {
                Ok(value) => {
                    state.value = value;
                    if changed {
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
