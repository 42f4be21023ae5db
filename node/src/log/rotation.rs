//! Log rotation, with the settings and the file names of lumberjack, the library that etcd uses.
//!
//! ```text
//!   etcd.log ── full ──▶ etcd-2026-01-31T23-59-59.999.log ──▶ ….log.gz ──▶ removed
//! ```
//!
//! The writer of the log renames the file. Another thread compresses and removes the backups,
//! at the start and after each rotation. Failures are written to standard error, since the log is what
//! has failed, and never stop the member.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, mpsc};

use anyhow::{Context as _, Result, bail};
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value};

/// The time in the name of a backup.
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// `--log-rotation-config-json`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rotation {
    file_bytes_max: u64,
    age_days_max: Option<i64>,
    backups_max: Option<usize>,
    /// The names of backups have the local time, not UTC.
    is_local_time: bool,
    compresses: bool,
}

impl Rotation {
    /// Parses the settings as Go does: keys have any case, and unknown ones are ignored. A number
    /// that is not positive is the default.
    pub(crate) fn from_json(text: &str) -> Result<Rotation> {
        let mut rotation = Rotation {
            file_bytes_max: 100 << 20,
            age_days_max: None,
            backups_max: None,
            is_local_time: false,
            compresses: false,
        };
        let json: Value =
            serde_json::from_str(text).context("improperly formatted log rotation config")?;
        let settings = match json {
            Value::Object(settings) => settings,
            Value::Null => Map::new(),
            _ => bail!(
                "invalid log rotation config: expected an object such as {{\"maxsize\": 100}}"
            ),
        };
        for (key, value) in settings.iter().filter(|(_, value)| !value.is_null()) {
            let invalid = |expected| {
                format!("invalid log rotation config: {key} is {value}, expected {expected}")
            };
            let switch = || value.as_bool().with_context(|| invalid("true or false"));
            let positive = || {
                let number = value.as_i64().with_context(|| invalid("a whole number"));
                number.map(|number| Some(number).filter(|number| *number > 0))
            };
            match key.to_ascii_lowercase().as_str() {
                "maxsize" => {
                    if let Some(megabytes) = positive()? {
                        rotation.file_bytes_max = (megabytes as u64).saturating_mul(1 << 20);
                    }
                }
                "maxage" => rotation.age_days_max = positive()?,
                "maxbackups" => rotation.backups_max = positive()?.map(|count| count as usize),
                "localtime" => rotation.is_local_time = switch()?,
                "compress" => rotation.compresses = switch()?,
                _ => {}
            }
        }
        Ok(rotation)
    }

    /// The time as the names of backups have it.
    fn now(&self) -> DateTime {
        let now = Timestamp::now();
        let seconds =
            if self.is_local_time { platform::local_offset_seconds(now.as_second()) } else { 0 };
        let offset = Offset::from_seconds(seconds).unwrap_or(Offset::UTC);
        offset.to_datetime(now)
    }
}

/// A log file that is renamed when it is full.
pub(crate) struct RotatedFile {
    path: PathBuf,
    rotation: Rotation,
    state: Mutex<State>,
    /// Wakes the thread for the backups, which ends with this sender.
    clean: mpsc::SyncSender<()>,
}

#[derive(Default)]
struct State {
    /// The open file and its size.
    file: Option<(File, u64)>,
    /// The last line has met a failure, which was reported.
    has_failed: bool,
}

impl RotatedFile {
    /// Starts the thread for the backups. The file is opened for the first line.
    pub(crate) fn new(path: PathBuf, rotation: Rotation) -> io::Result<RotatedFile> {
        let (clean, requests) = mpsc::sync_channel(1);
        let log = path.clone();
        let thread = std::thread::Builder::new().name("log-backups".to_owned());
        thread.spawn(move || {
            for () in requests {
                if let Err(error) = clean_backups(&log, &rotation, rotation.now()) {
                    report("compress or remove the backups of", &log, &error);
                }
            }
        })?;
        Ok(RotatedFile { path, rotation, state: Mutex::default(), clean })
    }

    /// Appends a line. If the file cannot be renamed, it grows beyond its limit.
    pub(crate) fn write(&self, line: &[u8]) -> io::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let rotated = self.make_room(&mut state, line.len() as u64);
        let written = match &mut state.file {
            Some((file, bytes)) => file.write_all(line).map(|()| *bytes += line.len() as u64),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        let failure = rotated.as_ref().err().or(written.as_ref().err());
        if let (Some(error), false) = (failure, state.has_failed) {
            report("write or rotate", &self.path, error);
        }
        state.has_failed = failure.is_some();
        written
    }

    /// Opens the file, and replaces it if it has no room for `needed` bytes.
    fn make_room(&self, state: &mut State, needed: u64) -> io::Result<()> {
        let (file, bytes) = match &mut state.file {
            Some(open) => open,
            closed => closed.insert(self.open(None)?),
        };
        if *bytes == 0 || *bytes + needed <= self.rotation.file_bytes_max {
            return Ok(());
        }
        let previous = file.metadata()?;
        if !previous.is_file() {
            // A device or a pipe, such as `/dev/null`, belongs to others and is never full.
            return Ok(());
        }
        let backup = backup_path(&self.path, self.rotation.now());
        if backup.exists() {
            // The next millisecond has another name.
            return Ok(());
        }
        match fs::rename(&self.path, backup) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => state.file = None,
        }
        state.file = Some(self.open(Some(&previous))?);
        Ok(())
    }

    fn open(&self, previous: Option<&Metadata>) -> io::Result<(File, u64)> {
        let mut directories = fs::DirBuilder::new();
        let directories = directories.recursive(true).mode(0o755);
        directories.create(directory_of(&self.path))?;
        let mut options = File::options();
        let options = options.create(true).append(true).mode(0o600);
        let file = options.open(&self.path)?;
        if let Some(previous) = previous {
            inherit(&file, previous);
        }
        // If the channel is full, the thread has a request already.
        let _ = self.clean.try_send(());
        let bytes = file.metadata()?.len();
        Ok((file, bytes))
    }
}

/// Gives a file the owner and the mode of another, as far as this process may.
fn inherit(file: &File, from: &Metadata) {
    let _ = std::os::unix::fs::fchown(file, Some(from.uid()), Some(from.gid()));
    let _ = file.set_permissions(from.permissions());
}

fn report(action: &str, path: &Path, error: &io::Error) {
    super::to_stderr(&format!(
        "quorate: cannot {action} {}: {error}; --enable-log-rotation needs free space and write access to the file and its directory",
        path.display()
    ));
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

/// The parts of the name of a backup before and after its time.
fn name_parts(log: &Path) -> (String, String) {
    let name = log.file_name().unwrap_or_default().to_string_lossy();
    let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
    (format!("{stem}-"), extension.to_owned())
}

fn backup_path(log: &Path, time: DateTime) -> PathBuf {
    let (start, end) = name_parts(log);
    log.with_file_name(format!("{start}{}{end}", time.strftime(TIME_FORMAT)))
}

/// The times of the backups of a log, compressed or not.
fn backup_times(log: &Path) -> io::Result<BTreeSet<DateTime>> {
    let (start, end) = name_parts(log);
    let time_of = |name: &str| {
        let time = name.strip_prefix(&start)?.strip_suffix(&end)?;
        DateTime::strptime(TIME_FORMAT, time).ok()
    };
    let mut times = BTreeSet::new();
    for entry in fs::read_dir(directory_of(log))? {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        for name in [Some(&*name), name.strip_suffix(".gz")].into_iter().flatten() {
            // The parser also accepts other forms, which are not names of backups.
            times.extend(time_of(name).filter(|time| backup_path(log, *time).ends_with(name)));
        }
    }
    Ok(times)
}

/// Removes the backups that are too many or too old, and compresses the others. A failure with one
/// does not affect the rest.
fn clean_backups(log: &Path, rotation: &Rotation, now: DateTime) -> io::Result<()> {
    let mut result = Ok(());
    for (newer, time) in backup_times(log)?.into_iter().rev().enumerate() {
        let plain = backup_path(log, time);
        let compressed = plain.with_added_extension("gz");
        let is_older = |days: i64| {
            now.duration_since(time) > SignedDuration::from_secs(days.saturating_mul(24 * 3600))
        };
        if rotation.backups_max.is_some_and(|max| newer >= max)
            || rotation.age_days_max.is_some_and(is_older)
        {
            for path in [plain, compressed].iter().filter(|path| path.is_file()) {
                result = result.and(fs::remove_file(path));
            }
        } else if rotation.compresses && plain.is_file() {
            result = result.and(compress(&plain, &compressed));
        }
    }
    result
}

/// If the process ends meanwhile, the plain file stays, and the next start compresses it again.
fn compress(plain: &Path, compressed: &Path) -> io::Result<()> {
    let mut source = File::open(plain)?;
    let mut options = File::options();
    let options = options.create(true).write(true).truncate(true).mode(0o600);
    let target = options.open(compressed)?;
    inherit(&target, &source.metadata()?);
    let mut encoder = GzEncoder::new(target, Compression::default());
    io::copy(&mut source, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(plain)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    #[test]
    fn settings_are_read_as_by_go() {
        let read = |text| Rotation::from_json(text).map_err(|error| format!("{error:#}"));
        let all = r#"{"MaxSize": 2, "maxage": 14, "maxbackups": 3, "localtime": true, "compress": true, "x": []}"#;
        let expected = Rotation {
            file_bytes_max: 2 << 20,
            age_days_max: Some(14),
            backups_max: Some(3),
            is_local_time: true,
            compresses: true,
        };
        assert_eq!(read(all), Ok(expected));
        let zeros = r#"{"maxsize": 0, "maxage": -1, "maxbackups": 0, "compress": null}"#;
        assert_eq!(read(zeros), read("{}"));
        for (text, part) in [
            ("", "improperly formatted"),
            ("[]", "expected an object"),
            (r#"{"maxsize": 1.5}"#, "maxsize is 1.5"),
            (r#"{"compress": "true"}"#, "expected true or false"),
        ] {
            assert!(read(text).unwrap_err().contains(part), "{text}");
        }
    }

    #[test]
    fn rotation_loses_no_line_and_keeps_the_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/etcd.log");
        let rotation = Rotation { file_bytes_max: 10, ..Rotation::from_json("{}").unwrap() };
        let mut expected = String::new();
        // The second file continues the first, as after a restart.
        for lines in [["1111\n", "2222\n"], ["longer than a file\n", "3\n"]] {
            let file = RotatedFile::new(path.clone(), rotation).unwrap();
            for line in lines {
                file.write(line.as_bytes()).unwrap();
                expected += line;
            }
            if expected.len() == 10 {
                assert_eq!(names(directory_of(&path)), ["etcd.log"]);
                fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
            }
        }
        let files = names(directory_of(&path)).into_iter();
        let read = |name| fs::read_to_string(path.with_file_name(name)).unwrap();
        let files: Vec<String> = files.map(read).collect();
        assert_eq!(files[0], "1111\n2222\n");
        assert_eq!(files.concat(), expected);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
    }

    #[test]
    fn a_device_is_not_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("null");
        std::os::unix::fs::symlink("/dev/null", &path).unwrap();
        let rotation = Rotation { file_bytes_max: 1, ..Rotation::from_json("{}").unwrap() };
        let file = RotatedFile::new(path, rotation).unwrap();
        file.write(b"1\n").unwrap();
        file.write(b"2\n").unwrap();
        assert_eq!(names(dir.path()), ["null"]);
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_tried_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        fs::create_dir(&path).unwrap();
        let file = RotatedFile::new(path.clone(), Rotation::from_json("{}").unwrap()).unwrap();
        file.write(b"1\n").unwrap_err();
        fs::remove_dir(&path).unwrap();
        file.write(b"2\n").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"2\n");
    }

    #[test]
    fn only_backups_are_removed_and_compressed() {
        const OTHERS: [&str; 3] =
            ["a-2026-01-01T00-00-00.log", "a.log", "b-2026-01-01T00-00-00.000.log"];
        const OLD: &str = "a-2026-01-02T00-00-00.000.log.gz";
        const NEW: &str = "a-2026-01-09T00-00-00.120.log";
        const NEW_GZ: &str = "a-2026-01-09T00-00-00.120.log.gz";
        for (settings, expected) in [
            ("{}", &[OLD, NEW, NEW_GZ][..]),
            (r#"{"maxbackups": 2}"#, &[OLD, NEW, NEW_GZ]),
            (r#"{"maxbackups": 1}"#, &[NEW, NEW_GZ]),
            (r#"{"maxage": 7}"#, &[NEW, NEW_GZ]),
            (r#"{"maxage": 8, "compress": true}"#, &[OLD, NEW_GZ]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for name in OTHERS.iter().chain(&[OLD, NEW, NEW_GZ]) {
                fs::write(dir.path().join(name), name).unwrap();
            }
            let rotation = Rotation::from_json(settings).unwrap();
            let now = "2026-01-10T00:00:00".parse().unwrap();
            clean_backups(&dir.path().join("a.log"), &rotation, now).unwrap();
            let mut expected = [&OTHERS, expected].concat();
            expected.sort_unstable();
            assert_eq!(names(dir.path()), expected, "{settings}");
            if rotation.compresses {
                let file = File::open(dir.path().join(NEW_GZ)).unwrap();
                let text = io::read_to_string(flate2::read::GzDecoder::new(file));
                assert_eq!(text.unwrap(), NEW);
            }
        }
    }
}
