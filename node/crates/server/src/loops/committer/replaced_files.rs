//! Frees replaced database files, each on a thread of its own.
//!
//! That thread is the last user of its file, so that neither a request, a commit nor a turn of raft
//! waits while the file system frees it.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use backend::ReplacedFile;
use parking_lot::Mutex;

/// A program that copies the file has this long to read its meta pages; the rest stays readable.
/// Until then, a kill of this member would pass the lock of a valid file to a tool that waits for it.
const OTHER_READERS_TIME: Duration = Duration::from_secs(1);

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Between two steps that free a file, the log can be synced.
const SHRINK_PAUSE: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct ReplacedFiles(Mutex<Vec<Weak<ReplacedFile>>>);

impl ReplacedFiles {
    pub(super) fn free_later(&self, file: ReplacedFile) {
        let file = Arc::new(file);
        let mut files = self.0.lock();
        files.retain(|file| file.strong_count() > 0);
        files.push(Arc::downgrade(&file));
        drop(files);
        // If the thread cannot start, the last user frees the file.
        let thread = std::thread::Builder::new().name("replaced-file".into());
        let _ = thread.spawn(move || free(&file));
    }

    /// Called when the member stops: the end of the process releases the locks.
    pub(super) fn invalidate(&self) {
        let files = std::mem::take(&mut *self.0.lock());
        for file in files.iter().filter_map(Weak::upgrade) {
            file.invalidate();
        }
    }
}

fn free(file: &ReplacedFile) {
    let replaced = Instant::now();
    while file.may_have_other_readers() && replaced.elapsed() < OTHER_READERS_TIME {
        std::thread::sleep(CHECK_INTERVAL);
    }
    file.invalidate();
    while file.is_in_use() {
        std::thread::sleep(CHECK_INTERVAL);
    }
    let mut began = Instant::now();
    while file.shrink() {
        std::thread::sleep(began.elapsed().max(SHRINK_PAUSE));
        began = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use backend::{Backend, Options};
    use platform::MemDisk;

    use super::*;

    #[test]
    fn a_pinned_snapshot_is_not_the_last_user_of_a_replaced_file() {
        let opened = Backend::open(
            Arc::new(MemDisk::new()),
            Path::new("db"),
            Options::default(),
        );
        let (backend, _writer, mut committer) = opened.expect("a database");
        let pinned = backend.snapshot();
        let replaced = loop {
            if let Some((_, file)) = committer.defragment_step().expect("a step") {
                break Arc::new(file);
            }
        };
        let (ended, has_ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            free(&replaced);
            ended.send(replaced.is_in_use())
        });
        assert!(has_ended.recv_timeout(2 * CHECK_INTERVAL).is_err());
        drop(pinned);
        assert_eq!(has_ended.recv_timeout(Duration::from_secs(30)), Ok(false));
    }
}
