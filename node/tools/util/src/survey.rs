//! Reads a member's data directory without changing it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::etcdserverpb::{AlarmMember, AlarmType};
use backend::{Applied, Backend, Bucket, View};
use membership::{Change, History, Member, MemberId, Membership, V2Keys};
use platform::{Disk, OpenMode};
use prost::Message as _;
use raftpb::conf::decode_conf_change;
use raftpb::{ConfChangeType, Entry};
use snap::Snapshotter;
use wal::SnapshotRecord;

use crate::readonly::ReadOnly;

/// The location of a member's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    /// `--data-dir`
    pub data_dir: PathBuf,
    /// `--wal-dir`, if it is not inside the data directory.
    pub wal_dir: Option<PathBuf>,
}

impl Paths {
    /// The directory of the WAL.
    #[must_use]
    pub fn wal(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.data_dir.join("member/wal"))
    }

    /// The directory of the snapshots and the database.
    #[must_use]
    pub fn snap(&self) -> PathBuf {
        self.data_dir.join("member/snap")
    }

    /// The database file.
    #[must_use]
    pub fn database(&self) -> PathBuf {
        self.snap().join("db")
    }
}

/// The state of a member's data directory.
#[derive(Clone, Debug)]
pub struct Survey {
    pub paths: Paths,
    pub member: MemberId,
    pub cluster: u64,
    /// The snapshot record in the WAL from which the member would start.
    pub snapshot: SnapshotRecord,
    /// The log after `snapshot`.
    pub log: wal::Recovered,
    /// The last entry applied to the database.
    pub applied: Applied,
    /// The MVCC revision at `applied`.
    pub revision: i64,
    /// The members with which a member would start, with the committed conf changes after `applied`.
    pub members: Vec<Member>,
    /// The removed members, likewise.
    pub removed: BTreeSet<MemberId>,
    /// For example `3.7.0`.
    pub cluster_version: Option<String>,
    /// Raised alarms: the member, and `NOSPACE` or `CORRUPT`.
    pub alarms: Vec<(MemberId, String)>,
    /// The file with the data: the database, or a received one that is not installed yet.
    pub database: PathBuf,
    pub database_bytes: u64,
    /// Whether that file is too old for the log, which rebuilds the database without it.
    pub is_database_stale: bool,
    /// Whether clients have written keys through the v2 API, which the database does not have.
    pub has_v2_keys: bool,
    /// The damaged pages of the database. Only a recovery reads all records to find them.
    pub(crate) damage: Vec<String>,
}

/// Why a data directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0} contains no member: there is no WAL in {1}")]
    NoMember(PathBuf, PathBuf),
    /// A running process has locked the database.
    #[error(
        "{data_dir} is in use by the running member {member} of cluster {cluster:x}; stop the member first, or query it by its endpoint"
    )]
    Held { data_dir: PathBuf, member: MemberId, cluster: u64 },
    /// The WAL does not contain the entries between the database and its last snapshot.
    #[error(
        "the applied index {applied} of the database {db} is lower than the index {snapshot} of the last snapshot in the WAL: the database is too old for this WAL"
    )]
    DatabaseBehind { db: PathBuf, applied: u64, snapshot: u64 },
    #[error(transparent)]
    Wal(#[from] wal::Error),
    #[error(transparent)]
    Backend(#[from] backend::Error),
    #[error("{0}: {1}")]
    Membership(PathBuf, membership::Error),
    #[error("cannot read {0}: {1}")]
    Io(PathBuf, std::io::Error),
}

impl Error {
    /// Whether a running process has locked the database.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        matches!(self, Error::Held { .. } | Error::Backend(backend::Error::Locked { .. }))
    }
}

impl Survey {
    /// Index of the last entry of the log.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        let last = self.log.entries.last();
        last.map_or(self.snapshot.index, |entry| entry.index)
    }

    /// Term of the last entry of the log.
    #[must_use]
    pub fn last_term(&self) -> u64 {
        let last = self.log.entries.last();
        last.map_or(self.snapshot.term, |entry| entry.term)
    }

    /// The highest index that this member knows to be committed.
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.log.hard_state.commit.max(self.applied.index)
    }

    /// The log as [`membership::force_new_cluster`] expects it.
    #[must_use]
    pub(crate) fn as_log(&self) -> membership::Log<'_> {
        membership::Log {
            members: &self.members,
            begin: (self.snapshot.index, self.snapshot.term),
            hard_state: self.log.hard_state,
            entries: &self.log.entries,
            applied: self.applied.index,
        }
    }

    /// The name of a member, if it is known.
    #[must_use]
    pub fn name_of(&self, id: MemberId) -> Option<&str> {
        let member = self.members.iter().find(|member| member.id == id)?;
        (!member.name.is_empty()).then_some(&member.name)
    }
}

/// Reads the data directory of a stopped member.
///
/// # Errors
/// See [`Error`]; for a running member it is [`Error::Held`].
pub fn survey(disk: &Arc<dyn Disk>, paths: &Paths) -> Result<Survey, Error> {
    read(disk, paths, false)
}

/// Reads the last applied entry and the members from the database alone, for a member without a log.
///
/// # Errors
/// The database is missing, damaged or [locked](Error::is_locked).
pub fn database(disk: &Arc<dyn Disk>, paths: &Paths) -> Result<(Applied, Vec<Member>), Error> {
    let disk = Arc::new(ReadOnly { disk: disk.clone(), caller_has_lock: false });
    let path = paths.database();
    let (backend, _, _) = Backend::open(disk, &path, backend::Options::default())?;
    let stored = Membership::load(&backend.view(), 0, MemberId(0), usize::MAX)
        .map_err(|error| Error::Membership(path, error))?;
    Ok((backend.committed(), stored.members().cloned().collect()))
}

/// [`survey`] for a caller that may hold the lock of the database.
pub(crate) fn read(
    disk: &Arc<dyn Disk>,
    paths: &Paths,
    caller_has_lock: bool,
) -> Result<Survey, Error> {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnly { disk: disk.clone(), caller_has_lock });
    let wal_dir = paths.wal();
    if !wal::exists(&*disk, &wal_dir)? {
        return Err(Error::NoMember(paths.data_dir.clone(), wal_dir));
    }
    let open = |path: &Path| Backend::open(disk.clone(), path, backend::Options::default());
    let snapshotter = Snapshotter::new(disk.clone(), &paths.snap());
    let mut path = paths.database();
    // Its error is reported later, with the IDs from the log.
    let opened = open(&path);
    let is_empty = match disk.open(&path, OpenMode::Read) {
        Ok(file) => file.len().is_ok_and(|bytes| bytes == 0),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    let has_database = |index| match &opened {
        Ok((backend, _, _)) => {
            index <= backend.committed_index() || snapshotter.may_have_database(index)
        }
        Err(_) => !is_empty || index == 0 || snapshotter.may_have_database(index),
    };
    let snapshot = wal::start_snapshot(&*disk, &wal_dir, has_database)?;
    let rebuilds = !has_database(snapshot.index) && wal::is_complete(&*disk, &wal_dir);
    let snapshot = if rebuilds { SnapshotRecord::default() } else { snapshot };
    let log = wal::read(&*disk, &wal_dir, &snapshot)?;
    let member = MemberId(log.metadata.node_id);
    let cluster = log.metadata.cluster_id;
    if is_empty && snapshot.index == 0 {
        return Ok(of_complete_log(paths, log));
    }
    let held = |error| match error {
        backend::Error::Locked { .. } => {
            Error::Held { data_dir: paths.data_dir.clone(), member, cluster }
        }
        error => Error::Backend(error),
    };
    let (mut backend, _, _) = opened.map_err(held)?;
    if backend.committed_index() < snapshot.index {
        // At its next start the member would replace the database with the received one.
        let received = snapshotter.database_path(snapshot.index);
        let is_there =
            disk.exists(&received).map_err(|error| Error::Io(received.clone(), error))?;
        if is_there {
            path = received;
            (backend, _, _) = open(&path).map_err(held)?;
        }
    }
    membership::store::check_not_newer(&backend.view())
        .map_err(|error| Error::Membership(path.clone(), error))?;
    if rebuilds {
        return Ok(Survey { is_database_stale: true, ..of_complete_log(paths, log) });
    }
    let applied = backend.committed();
    if applied.index < snapshot.index {
        return Err(Error::DatabaseBehind {
            db: path,
            applied: applied.index,
            snapshot: snapshot.index,
        });
    }
    let view = backend.view();
    let history = History {
        snapshot: &snapshotter.of_record(snapshot.metadata()),
        entries: &log.entries,
        applied: applied.index,
    };
    let reconciled = Membership::load(&view, cluster, member, usize::MAX)
        .and_then(|stored| stored.reconcile(&view, &history))
        .map_err(|error| Error::Membership(path.clone(), error))?;
    let membership = reconciled.membership;
    let has_v2_keys = !V2Keys::after(&membership, history.snapshot, &log.entries).is_empty();
    let mut members = membership.members().map(|member| (member.id, member.clone())).collect();
    let mut removed = membership.removed().collect();
    let committed = log.hard_state.commit;
    for entry in &log.entries {
        if entry.index > applied.index && entry.index <= committed {
            change(entry, &mut members, &mut removed);
        }
    }
    Ok(Survey {
        paths: paths.clone(),
        member,
        cluster,
        snapshot,
        log,
        applied,
        revision: revision(&view)?,
        members: members.into_values().collect(),
        removed,
        cluster_version: membership.version().map(ToString::to_string),
        alarms: alarms(&view)?,
        database: path,
        database_bytes: backend.size_bytes(),
        is_database_stale: false,
        has_v2_keys,
        damage: Vec::new(),
    })
}

/// The state of a member whose database is empty, missing or stale, and follows from the log.
fn of_complete_log(paths: &Paths, log: wal::Recovered) -> Survey {
    let mut members = BTreeMap::new();
    let mut removed = BTreeSet::new();
    for entry in log.entries.iter().filter(|entry| entry.index <= log.hard_state.commit) {
        change(entry, &mut members, &mut removed);
    }
    let mut v2_keys = V2Keys::default();
    for entry in &log.entries {
        v2_keys.apply_entry(entry);
    }
    Survey {
        paths: paths.clone(),
        member: MemberId(log.metadata.node_id),
        cluster: log.metadata.cluster_id,
        snapshot: SnapshotRecord::default(),
        log,
        applied: Applied::default(),
        revision: 1,
        members: members.into_values().collect(),
        removed,
        cluster_version: None,
        alarms: Vec::new(),
        database: paths.database(),
        database_bytes: 0,
        is_database_stale: false,
        has_v2_keys: !v2_keys.is_empty(),
        damage: Vec::new(),
    }
}

/// Applies a committed conf change that the database does not have yet. One that cannot be decoded
/// has no effect, as in the applier.
fn change(
    entry: &Entry,
    members: &mut BTreeMap<MemberId, Member>,
    removed: &mut BTreeSet<MemberId>,
) {
    let change = decode_conf_change(entry).ok();
    let Some(change) = change.and_then(|change| Change::decode(&change).ok()) else {
        return;
    };
    let id = change.node;
    match change.kind {
        ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
            if let Some(member) = members.get_mut(&id) {
                member.is_learner &= !change.is_promote;
            } else if !removed.contains(&id) {
                members.insert(id, change.member);
            }
        }
        ConfChangeType::ConfChangeRemoveNode => {
            if members.remove(&id).is_some() {
                removed.insert(id);
            }
        }
        ConfChangeType::ConfChangeUpdateNode => {
            if let Some(member) = members.get_mut(&id) {
                member.peer_urls = change.member.peer_urls;
            }
        }
    }
}

/// The highest revision in the database: that of its last key or of the last compaction. The last
/// key is found by binary search because a bucket can only be scanned forwards.
fn revision(view: &View) -> Result<i64, backend::Error> {
    let first_from = |main: u64| -> Result<Option<u64>, backend::Error> {
        let mut found = None;
        view.scan(Bucket::Key, &main.to_be_bytes(), None, &mut |key, _| {
            found = key.first_chunk().map(|main| u64::from_be_bytes(*main));
            ControlFlow::Break(())
        })?;
        Ok(found)
    };
    // `low` is zero or the revision of a key; there is no key at `high` or above.
    let mut low = first_from(0)?.unwrap_or(0);
    let mut high = i64::MAX as u64;
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        match first_from(middle)? {
            Some(found) if found < high => low = found,
            _ => high = middle,
        }
    }
    let mut compacted = 0;
    for key in [b"finishedCompactRev".as_slice(), b"scheduledCompactRev"] {
        let value = view.get(Bucket::Meta, key)?;
        let main = value.and_then(|value| value.first_chunk().copied());
        compacted = compacted.max(main.map_or(0, i64::from_be_bytes));
    }
    // An empty store has revision 1.
    Ok(i64::try_from(low).unwrap_or(i64::MAX).max(compacted).max(1))
}

fn alarms(view: &View) -> Result<Vec<(MemberId, String)>, backend::Error> {
    let mut alarms = Vec::new();
    view.scan(Bucket::Alarm, b"", None, &mut |key, _| {
        if let Ok(alarm) = AlarmMember::decode(key) {
            let kind = AlarmType::try_from(alarm.alarm).map_or_else(
                |_| format!("alarm {}", alarm.alarm),
                |kind| kind.as_str_name().to_owned(),
            );
            alarms.push((MemberId(alarm.member_id), kind));
        }
        ControlFlow::Continue(())
    })?;
    alarms.sort();
    Ok(alarms)
}
