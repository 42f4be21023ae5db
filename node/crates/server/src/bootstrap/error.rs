//! The reasons why a member cannot start from its data directory, and what to do.

use std::io;
use std::path::{Path, PathBuf};

use raftpb::MemberId;

use crate::config::Config;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {what} {path}: {error}{}", remedy(error))]
    Io {
        what: &'static str,
        path: PathBuf,
        /// Not the source of this error, which would be printed again after the remedy.
        error: io::Error,
    },
    #[error(
        "{db} exists, but {wal} contains no log: this member's log was lost or moved. A member must not vote without its log. Restore the log directory if you can. {remedy}"
    )]
    LogMissing { db: PathBuf, wal: PathBuf, remedy: String },
    #[error("{error}. A member must not vote with a damaged log, so do not cut it. {remedy}")]
    LogDamaged { error: Box<wal::Error>, remedy: String },
    #[error(
        "failed to find database snapshot file (snap: snapshot file doesn't exist): database file ({db} index {applied}) does not match with snapshot (index {snapshot}): the database is too old for the log. Restore the newer database if you can. {remedy}"
    )]
    DatabaseBehind {
        db: PathBuf,
        /// The consistent index of the database.
        applied: u64,
        /// The index of the last snapshot record in the log.
        snapshot: u64,
        remedy: String,
    },
    #[error("the members in {db} cannot be used: {error}. {remedy}")]
    Members { db: PathBuf, error: Box<membership::Error>, remedy: String },
    #[error(
        "the database {file}, received from a leader, cannot be used: {reason}. It was not installed. If this member does not start because of it and the others have a quorum, replace it by running `quorate repair --force` with its settings"
    )]
    Received { file: PathBuf, reason: String },
    #[error("the leader's database was not installed: {0}")]
    ReceivedNewer(String),
    #[error(
        "the log in {wal} ends at index {last}, but the database {db} has applied index {applied}: log files are missing, or the end of the last one is lost. Restore them if you can. {remedy}"
    )]
    LogBehind {
        wal: PathBuf,
        /// The last index of the log.
        last: u64,
        db: PathBuf,
        /// The consistent index of the database.
        applied: u64,
        remedy: String,
    },
    #[error(
        "member {id} was removed from cluster {cluster:x}{when}, according to the database {db}. Its ID cannot be used again. To run a member here, delete the data directory, add it as a new member (`etcdctl member add`), and start it with --initial-cluster-state=existing"
    )]
    Removed {
        id: MemberId,
        cluster: u64,
        /// When it was removed, if the disk shows it.
        when: String,
        db: PathBuf,
    },
    #[error(
        "--force-new-cluster: according to the log in {wal}, member {id} is not a member of the cluster: it was removed, or has never received the log. Use the disk of another member"
    )]
    NotListed { id: MemberId, wal: PathBuf },
    #[error("cannot start on {db}: {reason}")]
    Newer { db: PathBuf, reason: String },
    #[error("{0}")]
    NotRepaired(String),
    #[error(transparent)]
    V2Keys(#[from] crate::v2_keys::WouldDrop),
    #[error(transparent)]
    Wal(#[from] wal::Error),
    #[error(transparent)]
    Snap(#[from] snap::Error),
    #[error(transparent)]
    Backend(#[from] backend::Error),
    #[error(transparent)]
    Membership(#[from] membership::Error),
    #[error(transparent)]
    Apply(#[from] apply::Fatal),
    #[error("the announced version cannot be read: {0}")]
    Version(String),
}

impl Error {
    pub(super) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |error| Error::Io { what, path, error }
    }
}

/// Returns what to do with a data directory from which this member cannot start. With
/// `--force-new-cluster` there is no other member from which it could get the data again.
pub(super) fn replacement(config: &Config) -> String {
    with_quorum(config, "replace this member by running `quorate repair --force` with its settings")
}

/// The same for a log that is damaged or lost.
pub(super) fn log_replacement(config: &Config) -> String {
    with_quorum(config, "replace this member by running `quorate repair` with its settings")
}

fn with_quorum(config: &Config, step: &str) -> String {
    let restore = format!(
        "keep it, and create a new cluster from a backup or from its database: `etcdutl snapshot restore {} --skip-hash-check --data-dir NEW_DIRECTORY`",
        config.storage.database_path().display()
    );
    if config.cluster.force_new_cluster {
        return format!("This may be the last copy of the data: {restore}");
    }
    format!(
        "If the other members have a quorum, {step}. If this is the last copy of the data, {restore}"
    )
}

/// Returns what to do about an error of the disk.
fn remedy(error: &io::Error) -> &'static str {
    use io::ErrorKind as Kind;
    match error.kind() {
        Kind::PermissionDenied => {
            ": the user that runs this member must own the directory (`chown -R`), with mode 0700"
        }
        Kind::NotADirectory => {
            ": a part of the path is a file; move the file, or specify another directory"
        }
        Kind::StorageFull | Kind::QuotaExceeded => ": free some space on this disk",
        Kind::ReadOnlyFilesystem => {
            ": its file system is read-only; mount it for writing, or specify another directory"
        }
        Kind::NotFound => ": it does not exist; specify the directory of this member",
        _ => ": check the disk and its file system (`dmesg`)",
    }
}
