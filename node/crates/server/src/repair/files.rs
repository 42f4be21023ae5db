//! The files of repairs in the directory `member`. etcd ignores them, and each can be deleted.
//!
//! | file | content |
//! |---|---|
//! | `repair-request` | `structure`, a line break, and what was seen; earlier versions also wrote `diverged`, which is not followed |
//! | `repairs` | the times of the recent repairs, in seconds since 1970, one in each line |
//! | `snap/db.broken` | the database that the last repair has replaced |

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use platform::{Disk, OpenMode};

use crate::config::Storage;
use crate::damage::Damage;

/// A larger file is ignored.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The free space for the log, in addition to that for a copy of the database. With less, the kept
/// database is removed.
const RESERVE_BYTES: u64 = 256 << 20;

/// Repairs within an hour. Damage that returns so often has a cause that no repair removes, and each
/// costs a peer a transfer. Beyond it the start fails.
const REPAIRS_PER_HOUR_MAX: usize = 3;

const HOUR: Duration = Duration::from_secs(3600);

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
        self.config.snap_dir().join("db.broken")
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

    /// Fails if a repair of a database of this size is known to fail.
    pub(crate) fn check_repairable(&self, database_bytes: u64) -> Result<(), String> {
        self.check_frequency()?;
        self.make_room(database_bytes);
        match platform::free_bytes(&self.config.snap_dir()) {
            Ok(free_bytes) if free_bytes < database_bytes => Err(format!(
                "a second database of {database_bytes} bytes does not fit into {free_bytes} free bytes"
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn check_frequency(&self) -> Result<(), String> {
        let recent = self.repairs_within(HOUR, SystemTime::now()).len();
        if recent < REPAIRS_PER_HOUR_MAX {
            return Ok(());
        }
        Err(format!(
            "the database was already repaired {recent} times within an hour; check the disk and the memory of this machine"
        ))
    }

    /// The size of the database; `None` if it is missing.
    pub(super) fn database_bytes(&self) -> Option<u64> {
        self.disk.open(&self.config.database_path(), OpenMode::Read).ok()?.len().ok()
    }

    fn request_path(&self) -> PathBuf {
        self.config.member_dir().join("repair-request")
    }

    pub(super) fn write_request(&self, damage: &Damage) -> Result<(), String> {
        let content = format!("structure\n{}\n", damage.text());
        let path = self.request_path();
        self.write(&path, &content)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    pub(super) fn read_request(&self) -> Option<Damage> {
        let content = self.read(&self.request_path())?;
        match content.trim_end().split_once('\n')? {
            ("structure", text) => Some(Damage::Structure(text.to_owned())),
            ("diverged", text) => Some(Damage::Diverged(text.to_owned())),
            _ => None,
        }
    }

    /// A request that stays causes one repair too many, which does no harm.
    pub(super) fn remove_request(&self) {
        let _ = self.disk.remove_file(&self.request_path());
    }

    /// The times of the repairs near `now`. The file has the last one, and those of the hour before it.
    pub(crate) fn repairs_within(&self, span: Duration, now: SystemTime) -> Vec<u64> {
        let content = self.read(&self.history_path()).unwrap_or_default();
        let times = content.lines().filter_map(|line| line.parse::<u64>().ok());
        times.filter(|time| time.abs_diff(seconds(now)) < span.as_secs()).collect()
    }

    pub(super) fn count_repair(&self, now: SystemTime) {
        let times = self.repairs_within(HOUR, now).into_iter().chain([seconds(now)]);
        let content: String = times.map(|time| format!("{time}\n")).collect();
        if let Err(error) = self.write(&self.history_path(), &content) {
            tracing::warn!(%error, "cannot record the time of the repair");
        }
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
