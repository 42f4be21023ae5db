//! Frees replaced database files, each on a thread of its own.
//!
//! That thread is the last user of its file, so that neither a request, a commit nor a turn of raft
//! waits while the file system frees it.

use std::time::{Duration, Instant};

use backend::ReplacedFile;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Between two steps that free a file, the log can be synced.
const SHRINK_PAUSE: Duration = Duration::from_millis(5);

/// Makes the file unusable for a tool that waits for its lock, and frees it when it has no user.
pub(crate) fn free_later(file: ReplacedFile) {
    // At once, because a kill of this member would release the lock.
    file.invalidate();
    // If the thread cannot start, the last user frees the file.
    let thread = std::thread::Builder::new().name("replaced-file".into());
    let _ = thread.spawn(move || free(&file));
}

fn free(file: &ReplacedFile) {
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
    use std::sync::Arc;

    use backend::{Backend, Options};
    use testplatform::MemDisk;

    use super::*;

    #[test]
    fn a_pinned_snapshot_is_not_the_last_user_of_a_replaced_file() {
        let opened = Backend::open(Arc::new(MemDisk::new()), Path::new("db"), Options::default());
        let (backend, _writer, mut committer) = opened.expect("a database");
        let pinned = backend.snapshot();
        let replaced = loop {
            if let Some((_, file)) = committer.defragment_step().expect("a step") {
                break file;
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
