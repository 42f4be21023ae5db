//! The files of repairs in the directory `member`. etcd ignores them, and each can be deleted.
//!
//! | file | content |
//! |---|---|
//! | `repair-request` | the finding: `structure` for damage or `diverged`, a line break, and what was seen |
//! | `repairs` | in its last line, the time of the last repair in seconds since 1970 |
//! | `snap/db.broken` | the database that the last repair has replaced |

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use platform::{Disk, OpenMode};

use crate::config::Storage;
use crate::loops::received_databases::FREE_BYTES_MIN;
use crate::state::findings::Finding;

/// A larger file is ignored.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The free space for the log, in addition to that for a copy of the database. With less, the kept
/// database is removed.
const RESERVE_BYTES: u64 = 256 << 20;

/// The files of one member.
pub(crate) struct Files<'a> {
    disk: &'a dyn Disk,
    config: &'a Storage,
}

impl<'a> Files<'a> {
    /// Opens nothing yet.
    pub(crate) fn new(disk: &'a dyn Disk, config: &'a Storage) -> Files<'a> {
        Files { disk, config }
    }

    /// The path of the kept database.
    pub(crate) fn kept_path(&self) -> PathBuf {
        self.config.kept_database_path()
    }

    /// Whether there is a kept database.
    pub(crate) fn has_kept(&self) -> bool {
        self.disk.exists(&self.kept_path()).unwrap_or(false)
    }

    /// Removes the kept database if a snapshot, a defragmentation or the next repair of a database of
    /// this size would not fit next to it.
    pub(crate) fn make_room(&self, database_bytes: u64) {
        if !self.has_kept() {
            return;
        }
        let needed_bytes = database_bytes.saturating_add(RESERVE_BYTES);
        let path = self.kept_path();
        if let Ok(free_bytes) = platform::free_bytes(&self.config.snap_dir())
            && free_bytes < needed_bytes
            && self.disk.remove_file(&path).is_ok()
        {
            tracing::warn!(path = %path.display(), free_bytes, needed_bytes, "removed the damaged database of an earlier repair, because its space is needed");
        }
    }

    /// Fails if a second database of this size would be rejected, or would fill the disk on its way.
    pub(super) fn check_room(&self, database_bytes: u64) -> Result<(), String> {
        self.make_room(database_bytes);
        let needed_bytes = database_bytes.saturating_add(FREE_BYTES_MIN);
        match platform::free_bytes(&self.config.snap_dir()) {
            Ok(free_bytes) if free_bytes < needed_bytes => Err(format!(
                "the database of a peer cannot be stored next to the damaged one: the disk has {free_bytes} free bytes, expected {needed_bytes}"
            )),
            _ => Ok(()),
        }
    }

    /// The size of the database; 0 if it is missing.
    pub(super) fn database_bytes(&self) -> u64 {
        let file = self.disk.open(&self.config.database_path(), OpenMode::Read);
        file.and_then(|file| file.len()).unwrap_or(0)
    }

    /// Stores the finding for the next start, or that there is none. Returns whether that has worked.
    pub(crate) fn store_finding(&self, finding: Option<&Finding>) -> bool {
        let path = self.finding_path();
        let stored = match finding {
            Some(Finding::Damaged(text)) => self.write(&path, &format!("structure\n{text}\n")),
            Some(Finding::Diverged(text)) => self.write(&path, &format!("diverged\n{text}\n")),
            // A file that comes back causes one repair too many, which does no harm.
            None => self.disk.remove_file(&path),
        };
        stored.is_ok() || finding.is_none()
    }

    /// The finding of a previous process.
    pub(crate) fn stored_finding(&self) -> Option<Finding> {
        let content = self.read(&self.finding_path())?;
        match content.trim_end().split_once('\n')? {
            ("structure", text) => Some(Finding::Damaged(text.to_owned())),
            ("diverged", text) => Some(Finding::Diverged(text.to_owned())),
            _ => None,
        }
    }

    fn finding_path(&self) -> PathBuf {
        self.config.member_dir().join("repair-request")
    }

    /// Records that another database has replaced the damaged one.
    pub(crate) fn end_repair(&self) {
        self.store_finding(None);
        let content = format!("{}\n", seconds(SystemTime::now()));
        if let Err(error) = self.write(&self.history_path(), &content) {
            tracing::warn!(%error, "cannot record the time of the repair");
        }
    }

    /// Whether the last repair was near `now`.
    pub(crate) fn was_repaired_within(&self, span: Duration, now: SystemTime) -> bool {
        let content = self.read(&self.history_path()).unwrap_or_default();
        let last = content.lines().last().and_then(|line| line.parse::<u64>().ok());
        last.is_some_and(|time| time.abs_diff(seconds(now)) < span.as_secs())
    }

    fn history_path(&self) -> PathBuf {
        self.config.member_dir().join("repairs")
    }

    fn read(&self, path: &Path) -> Option<String> {
        String::from_utf8(platform::read_all(self.disk, path, FILE_BYTES_MAX).ok()?).ok()
    }

    fn write(&self, path: &Path, content: &str) -> io::Result<()> {
        let file = self.disk.open(path, OpenMode::Create)?;
        file.write_all_at(content.as_bytes(), 0)?;
        file.set_len(content.len() as u64)?;
        file.sync_all()?;
        self.disk.sync_dir(&self.config.member_dir())
    }
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
