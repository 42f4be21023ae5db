//! `restore`: creates the data directory of a new cluster with one member.
//!
//! It has the snapshot, the archived revisions up to a target, and a revision that no client has seen.

mod record;
mod seen;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use api::authpb::{User, UserAddOptions};
use backend::{Bucket, Writer};
use clap::Args;
use jiff::Timestamp;
use prost::Message as _;
use replica::database::Damaged;
use replica::directory::NewDirectory;
use serde_json::json;

use self::record::Record;
use crate::catalog::Catalog;
use crate::choice;
use crate::codec::hex;
use crate::encryption::random;
use crate::layout::{Directory, Manifest};
use crate::progress::Progress;
use crate::snapshot;
use crate::store::{self, Store};
use crate::target::{self, Target};
use crate::users::AuthVersion;

/// The member's variable for `--wal-dir`. Its settings are often loaded for a restore.
const WAL_DIR_VARIABLE: &str = "ETCD_WAL_DIR";

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The key of the snapshot in the store: a backup, or a file of `etcdctl snapshot save`
    #[arg(long, value_name = "KEY", requires = "sha256", required_unless_present = "directory")]
    snapshot: Option<String>,
    /// The checksum of that object, as printed by sha256sum
    #[arg(long, value_name = "HEX", requires = "snapshot")]
    sha256: Option<String>,
    /// Without --snapshot, choose one in this directory of `schedule`
    #[arg(long, value_name = "PREFIX")]
    directory: Option<Directory>,
    /// Use the backup with this name in that directory, as printed by `list`
    #[arg(long, value_name = "NAME", conflicts_with = "snapshot")]
    backup: Option<String>,
    /// Apply archived revisions up to this one
    #[arg(long, group = "target")]
    revision: Option<i64>,
    /// Apply archived revisions up to this time, such as 2026-12-24T18:00:00Z
    #[arg(long, group = "target", value_parser = undo::parse_time)]
    time: Option<Timestamp>,
    /// Apply all archived revisions
    #[arg(long, group = "target")]
    latest: bool,
    /// Apply archived revisions although users, roles or auth have changed since the snapshot; access
    /// that was revoked since then returns
    #[arg(long)]
    accept_old_users: bool,
    /// The data directory of the new member
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// Its --wal-dir, which must be empty [default: $ETCD_WAL_DIR]
    #[arg(long, value_name = "DIRECTORY")]
    wal_dir: Option<OsString>,
    /// The name of the new member
    #[arg(long)]
    name: String,
    /// The peer URLs of the new member, separated by commas
    #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
    initial_advertise_peer_urls: Vec<String>,
    /// A text that no other cluster has used; the new IDs are derived from it [default: a random one]
    #[arg(long, value_name = "TEXT")]
    initial_cluster_token: Option<String>,
    /// Continue above this revision, if clients have seen one of a cluster that has no backup here
    #[arg(long, value_name = "REVISION", value_parser = cli::number(1..=seen::REVISION_MAX))]
    seen_revision: Option<i64>,
    /// If auth is enabled in the snapshot, add this user with the root role and without a password
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    root_user: Option<String>,
    /// Fail if auth is enabled in the snapshot
    #[arg(long, conflicts_with = "root_user")]
    reject_auth: bool,
    #[command(flatten)]
    store: store::Flags,
}

impl Flags {
    fn wal_dir(&self) -> Option<PathBuf> {
        let given = self.wal_dir.clone().or_else(|| std::env::var_os(WAL_DIR_VARIABLE));
        given.filter(|dir| !dir.is_empty()).map(PathBuf::from)
    }

    /// With the ID of an earlier cluster, the backups of the new one would go to that one's directory.
    /// The token of a finished restore is used only to recognise it.
    fn token(&self, member: &Path) -> Result<String> {
        let known = self.initial_cluster_token.clone().or_else(|| Record::read(member)?.token);
        known.map_or_else(|| Ok(hex(random::<16>()?)), Ok)
    }

    fn record(&self, directory: &NewDirectory, token: &str, sha256: &str, revision: i64) -> Record {
        Record {
            member_id: directory.member().id.to_string(),
            token: self.initial_cluster_token.is_none().then(|| token.to_owned()),
            sha256: sha256.to_ascii_lowercase(),
            target: self.target().map(|target| match target {
                Target::Revision(revision) => format!("--revision={revision}"),
                Target::Time(time) => format!("--time={time}"),
                Target::Latest => "--latest".to_owned(),
            }),
            root_user: self.root_user.clone(),
            wal_dir: self.wal_dir().map(|dir| dir.display().to_string()),
            seen_revision: self.seen_revision,
            revision,
        }
    }

    fn target(&self) -> Option<Target> {
        let revision = self.revision.map(Target::Revision);
        revision.or(self.time.map(Target::Time)).or(self.latest.then_some(Target::Latest))
    }

    /// The key and the checksum of the snapshot.
    fn snapshot(&self, store: &Store, progress: &Progress) -> Result<(String, String)> {
        if let Some(given) = self.snapshot.clone().zip(self.sha256.clone()) {
            return Ok(given);
        }
        let base = self.directory.as_ref().context("set --snapshot or --directory")?;
        let catalogs = Catalog::of_all_clusters(store, base)?;
        let backup = choice::choose(&catalogs, self.backup.as_deref(), self.target())?;
        progress.step(format!("restoring from {}", backup.name));
        Ok((backup.manifest.key.clone(), backup.manifest.sha256.clone()))
    }
}

/// Returns the restored revision and its time as JSON, unless the data is restored already.
pub(crate) fn run(flags: &Flags, progress: &Progress) -> Result<String> {
    let urls = &flags.initial_advertise_peer_urls;
    let finished = flags.data_dir.join("member");
    let token = flags.token(&finished)?;
    let directory = NewDirectory::new(&flags.data_dir, &flags.name, urls, &token)?;
    let directory = directory.with_wal_dir(flags.wal_dir().as_deref())?;
    if finished.try_exists()? {
        return check_restored(flags, &directory, &token, &finished, progress);
    }
    progress.step("connecting to the store");
    let store = Store::open(&flags.store)?;
    let (key, sha256) = flags.snapshot(&store, progress)?;
    let replay = flags.target().map(|target| target::plan(&store, &key, target));
    let replay = replay.transpose()?;

    let file = directory.prepare()?;
    directory.try_wal_dir()?;
    let mut database =
        snapshot::download(&store, &key, &sha256, &file, progress).map_err(|error| {
            if error.is::<Damaged>() { anyhow!("{error}; use another backup") } else { error }
        })?;
    let auth = AuthVersion::of_database(&database.writer)?;
    if auth.is_enabled() {
        adapt_auth(&mut database.writer, flags)?;
    }
    let required_auth = (!flags.accept_old_users).then_some(auth);
    let time = match replay {
        Some(replay) => Some(replay.run(&store, &mut database, required_auth, progress)?),
        None => snapshot_time(&store, &key),
    };

    progress.step("writing the data directory");
    let revision = database.mvcc.revision();
    let keys = database.mvcc.keys();
    let seen = seen::highest_revision(&store, &key).max(flags.seen_revision.unwrap_or(0));
    let raised = mvcc::unused_revision(revision.max(seen), Timestamp::now().as_microsecond());
    mvcc::raise_revision(&mut database.writer, raised);
    let record = flags.record(&directory, &token, &sha256, revision);
    directory.add_file(record::FILE, &record.encode()?)?;
    directory.finish(&mut database)?;
    let cluster_id = format!("{:016x}", directory.cluster_id());
    let result = json!({"revision": revision, "time": time, "keys": keys,
        "clusterID": cluster_id, "raisedRevision": raised});
    Ok(result.to_string())
}

/// A snapshot of etcdctl has no manifest, and a restore must not depend on one.
fn snapshot_time(store: &Store, key: &str) -> Option<Timestamp> {
    let (directory, attempt) = Directory::of_snapshot(key)?;
    let manifest: Manifest = store.get_signed(&directory.manifest(attempt)).ok()??;
    Some(manifest.time)
}

/// Succeeds only if the same restore has made the directory `member`.
fn check_restored(
    flags: &Flags,
    directory: &NewDirectory,
    token: &str,
    member: &Path,
    progress: &Progress,
) -> Result<String> {
    let refusal = |content: &str| {
        format!(
            "{} has {content}, so nothing was restored; move it away, or use an empty data directory",
            member.display()
        )
    };
    let found = Record::read(member).with_context(|| refusal("the data of an earlier cluster"))?;
    let is_same_member = found.member_id == directory.member().id.to_string();
    ensure!(is_same_member, refusal("the data of another member"));
    let mut revision = found.revision;
    // The operator names the snapshot and the token. Its Pod may start again when the member has
    // run, and must not depend on the store then.
    let sha256 = if let Some(sha256) = &flags.sha256
        && flags.initial_cluster_token.is_some()
    {
        sha256.clone()
    } else {
        let wal_dir = flags.wal_dir().unwrap_or_else(|| member.join("wal"));
        let is_unused = replica::directory::is_unused(&wal_dir);
        ensure!(is_unused, refusal("data that has changed since its restore"));
        let store = Store::open(&flags.store)?;
        let (key, sha256) = flags.snapshot(&store, progress)?;
        if flags.latest {
            revision = target::plan(&store, &key, Target::Latest)?.last;
        }
        sha256
    };
    ensure!(
        found == flags.record(directory, token, &sha256, revision),
        refusal(&format!(
            "revision {} from a restore with another snapshot, target or flag",
            found.revision
        ))
    );
    Ok(format!("{} is restored already; this command has changed nothing", member.display()))
}

fn adapt_auth(writer: &mut Writer, flags: &Flags) -> Result<()> {
    ensure!(
        !flags.reject_auth,
        "auth is enabled in the snapshot, but not in the new cluster; create the cluster with TLS and auth"
    );
    if let Some(name) = &flags.root_user {
        let user = User {
            name: name.clone().into(),
            roles: vec!["root".to_owned()],
            options: Some(UserAddOptions { no_password: true }),
            ..User::default()
        };
        writer.put(Bucket::AuthUsers, name.as_bytes(), user.encode_to_vec().into());
    }
    Ok(())
}
