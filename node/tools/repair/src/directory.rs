//! The files of the member: what state they are in, where the old ones go, and the new ones.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use membership::MemberId;
use platform::{Disk, RealDisk};
use rustix::io::Errno;
use server::bootstrap::{self, Start};
use server::config::{Config, Storage};

use crate::plan::{Files, Log};
use crate::record::Record;

/// The peer ports of the member. While this command has them, neither a supervisor nor a second
/// command can start on the files. Unlike the lock of the database, they also show a member whose
/// directory was deleted while it ran.
pub(crate) struct Claim {
    _listeners: Vec<TcpListener>,
}

impl Claim {
    /// `None` if another process has a port.
    pub(crate) fn take(addresses: &[SocketAddr]) -> Result<Option<Claim>> {
        let mut addresses = addresses.to_vec();
        for address in addresses.iter_mut().filter(|address| address.ip().is_unspecified()) {
            // For a member both forms include IPv4, and the kernel may have no IPv6.
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        addresses.sort();
        addresses.dedup();
        let mut listeners = Vec::new();
        for address in addresses {
            match TcpListener::bind(address) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Ok(None),
                bound => listeners.push(bound.with_context(|| {
                    format!(
                        "cannot listen on {address} of --listen-peer-urls; run this command on the machine and in the network of the member"
                    )
                })?),
            }
        }
        Ok(Some(Claim { _listeners: listeners }))
    }
}

/// Reads the files without changing them.
pub(crate) fn inspect(storage: &Storage) -> Result<Files> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let paths =
        util::Paths { data_dir: storage.data_dir.clone(), wal_dir: storage.wal_dir.clone() };
    let (applied, members) = match util::survey::database(&disk, &paths) {
        Ok((applied, members)) => (applied.index, members),
        Err(error) if error.is_locked() => return Ok(Files::in_use()),
        // The log decides; a damaged database is no reason for a new ID.
        Err(_) => (0, Vec::new()),
    };
    let mut is_empty = true;
    for (dir, _) in dirs(storage) {
        is_empty &= files_in(&dir)?.is_empty();
    }
    let log = match read_log(&storage.wal_dir(), applied) {
        Ok(log) => log,
        Err(wal::Error::Io { operation, path, source })
            if source.raw_os_error() != Some(Errno::IO.raw_os_error()) =>
        {
            return Err(source).with_context(|| format!("cannot {operation} {}", path.display()));
        }
        Err(error) => Log::Unusable(error.to_string()),
    };
    let existing = storage.data_dir.ancestors().find(|dir| dir.exists());
    let free_bytes = platform::free_bytes(existing.unwrap_or(Path::new("."))).unwrap_or(u64::MAX);
    Ok(Files { log, members, is_empty, free_bytes })
}

/// No log can be created next to a folder, and [`keep`] moves only files.
pub(crate) fn check_log_dir(storage: &Storage) -> Result<()> {
    let entries = fs::read_dir(storage.wal_dir()).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()) {
        anyhow::ensure!(
            !path.is_dir() || path.ends_with("lost+found"),
            "the log needs a directory of its own; move {} away, or correct --wal-dir",
            path.display()
        );
    }
    Ok(())
}

/// Makes the checks of a restart. A torn tail is no damage.
fn read_log(dir: &Path, applied: u64) -> Result<Log, wal::Error> {
    if !wal::exists(&RealDisk, dir)? {
        return Ok(Log::Unusable(format!("{} contains no log", dir.display())));
    }
    let snapshot = last_snapshot(dir)?;
    let log = wal::read(&RealDisk, dir, &snapshot)?;
    let last = log.entries.last().map_or(snapshot.index, |entry| entry.index);
    if last < applied {
        return Ok(Log::Unusable(format!(
            "the log ends at index {last}, but the database has applied index {applied}"
        )));
    }
    Ok(Log::Intact { member: MemberId(log.metadata.node_id), cluster: log.metadata.cluster_id })
}

/// The last term in the log. It takes no lock, so it cannot disturb a member that starts.
pub(crate) fn term(storage: &Storage) -> Result<u64, wal::Error> {
    let dir = storage.wal_dir();
    Ok(wal::read(&RealDisk, &dir, &last_snapshot(&dir)?)?.hard_state.term)
}

fn last_snapshot(dir: &Path) -> Result<wal::SnapshotRecord, wal::Error> {
    let snapshots = wal::valid_snapshots(&RealDisk, dir)?;
    Ok(snapshots.into_iter().max_by_key(|record| record.index).unwrap_or_default())
}

/// The directory of the old files. It has the layout of a data directory, for etcdutl and `explain`.
pub(crate) fn kept_dir(storage: &Storage, record: &Record) -> PathBuf {
    storage.data_dir.join(format!("damaged-{}", record.began_unix_seconds))
}

/// Moves all files of the member below `kept`. The directories stay, since they may be mount points
/// or links. The log goes last and from its beginning, so that an interruption leaves no log that
/// lacks its end.
pub(crate) fn keep(storage: &Storage, kept: &Path) -> Result<()> {
    for (dir, inner) in dirs(storage) {
        let names = files_in(&dir)?;
        if names.is_empty() {
            continue;
        }
        let target = kept.join(inner);
        platform::create_durable_dir(&RealDisk, &target)
            .with_context(|| format!("cannot create {}", target.display()))?;
        for name in names {
            let from = dir.join(&name);
            move_file(&from, &target, &name).with_context(|| {
                format!("cannot move {} to {}", from.display(), target.display())
            })?;
        }
        for dir in [&target, &dir] {
            RealDisk.sync_dir(dir).with_context(|| format!("cannot sync {}", dir.display()))?;
        }
    }
    Ok(())
}

/// Creates an empty log and database with the IDs of `start`, as the first start of a member does.
pub(crate) fn create(config: &Config, start: Start) -> Result<()> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    Ok(bootstrap::bootstrap(&disk, config, start)?.wal.close()?)
}

/// The directories of a member, each with its place in a data directory.
fn dirs(storage: &Storage) -> [(PathBuf, &'static str); 3] {
    [
        (storage.snap_dir(), "member/snap"),
        (storage.member_dir(), "member"),
        (storage.wal_dir(), "member/wal"),
    ]
}

/// The sorted names of the files that must move. Copies that are never read stay where they are.
fn files_in(dir: &Path) -> Result<Vec<String>> {
    let mut names = match RealDisk.read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        names => names.with_context(|| format!("cannot list {}", dir.display()))?,
    };
    names.retain(|name| !dir.join(name).is_dir() && !name.ends_with(".wal.broken"));
    names.sort();
    Ok(names)
}

fn move_file(from: &Path, target: &Path, name: &str) -> io::Result<()> {
    let to = target.join(name);
    match fs::rename(from, &to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    let Err(error) = fs::copy(from, &to).and_then(|_| File::open(&to)?.sync_all()) else {
        RealDisk.sync_dir(target)?;
        return fs::remove_file(from);
    };
    let _ = fs::remove_file(&to);
    // A segment with an unreadable sector cannot be copied, so it is kept on its own disk.
    let broken = from.with_added_extension("broken");
    if !name.ends_with(".wal") || broken.exists() {
        return Err(error);
    }
    fs::rename(from, broken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_on_another_file_system_is_kept_and_its_directory_stays() {
        let data = tempfile::tempdir().unwrap();
        let log = tempfile::tempdir_in("/dev/shm").unwrap();
        let storage = Storage {
            data_dir: data.path().to_owned(),
            wal_dir: Some(log.path().to_owned()),
            ..Storage::default()
        };
        fs::create_dir_all(storage.snap_dir()).unwrap();
        fs::write(storage.database_path(), "database").unwrap();
        fs::create_dir(log.path().join("lost+found")).unwrap();
        fs::write(log.path().join("0000000000000000-0000000000000000.wal"), "damaged").unwrap();
        assert!(!inspect(&storage).unwrap().is_empty);

        let kept = data.path().join("kept");
        keep(&storage, &kept).unwrap();
        let read = |name| fs::read_to_string(kept.join("member").join(name)).unwrap();
        assert_eq!(read("snap/db"), "database");
        assert_eq!(read("wal/0000000000000000-0000000000000000.wal"), "damaged");
        assert!(inspect(&storage).unwrap().is_empty);
        assert_eq!(RealDisk.read_dir(log.path()).unwrap(), ["lost+found"]);
    }
}
