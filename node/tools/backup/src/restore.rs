//! `restore`: creates the data directory of a new cluster with one member.
//!
//! It has the snapshot, the archived revisions up to a target, and a revision that no client has seen.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use api::authpb::{User, UserAddOptions};
use backend::{Bucket, Writer};
use bytes::Bytes;
use clap::Args;
use jiff::Timestamp;
use membership::Member;
use prost::Message as _;
use replica::database::Database;
use replica::directory::NewDirectory;
use serde_json::json;

use crate::catalog::Catalog;
use crate::choice;
use crate::codec::hex;
use crate::encryption::random;
use crate::layout::{Directory, Manifest};
use crate::progress::Progress;
use crate::snapshot;
use crate::store::{self, Store};
use crate::target::{self, Target};

/// Added to a revision that is ahead of the clock: more than a week of 1000 writes per second.
const REVISION_INCREASE: i64 = 1_000_000_000;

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
    #[arg(long, group = "target")]
    time: Option<Timestamp>,
    /// Apply all archived revisions
    #[arg(long, group = "target")]
    latest: bool,
    /// The data directory of the new member
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// The name of the new member
    #[arg(long)]
    name: String,
    /// The peer URLs of the new member, separated by commas
    #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
    initial_advertise_peer_urls: Vec<String>,
    /// A text that no other cluster has used; the new IDs are derived from it [default: a random one]
    #[arg(long, value_name = "TEXT")]
    initial_cluster_token: Option<String>,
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
    // With the ID of an earlier cluster, the backups of the new one would go to that one's directory.
    let token = flags.initial_cluster_token.clone().unwrap_or(hex(random::<16>()?));
    let directory = NewDirectory::new(&flags.data_dir, &flags.name, urls, &token)?;
    let finished = flags.data_dir.join("member");
    if finished.try_exists()? {
        return check_restored(&finished, directory.member());
    }
    progress.step("connecting to the store");
    let store = Store::open(&flags.store)?;
    let (key, sha256) = flags.snapshot(&store, progress)?;
    let replay = flags.target().map(|target| target::plan(&store, &key, target));
    let replay = replay.transpose()?;

    let file = directory.prepare()?;
    let mut database = snapshot::download(&store, &key, &sha256, &file, progress)?;
    adapt_auth(&mut database.writer, flags)?;
    let time = match replay {
        Some(replay) => Some(replay.run(&store, &mut database, progress)?),
        None => snapshot_time(&store, &key),
    };

    progress.step("writing the data directory");
    let revision = database.mvcc.revision();
    let keys = database.mvcc.keys();
    let raised = raised_revision(revision, Timestamp::now());
    // The member continues at this revision, and runs the compaction when it starts.
    let scheduled = Bytes::copy_from_slice(&mvcc::Revision::new(raised, 0).to_bytes());
    database.writer.put(Bucket::Meta, b"scheduledCompactRev", scheduled);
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

/// An init container may run again, and must then keep the data.
fn check_restored(directory: &Path, member: &Member) -> Result<String> {
    let exists = || {
        format!(
            "{} has the data of another member; use an empty data directory",
            directory.display()
        )
    };
    let file = directory.join("snap/db");
    let database = Database::open(&file, mvcc::Arrived::default()).with_context(exists)?;
    let record = database.writer.get(Bucket::Members, member.id.to_string().as_bytes())?;
    record.with_context(exists)?;
    Ok(format!("{} is restored already", directory.display()))
}

/// A revision that no client has seen: the time in microseconds, since no cluster makes a million
/// revisions per second. A fixed increase would repeat revisions if a backup is restored twice.
fn raised_revision(revision: i64, now: Timestamp) -> i64 {
    match now.as_microsecond() {
        now if now > revision => now,
        _ => revision + REVISION_INCREASE,
    }
}

fn adapt_auth(writer: &mut Writer, flags: &Flags) -> Result<()> {
    if writer.get(Bucket::Auth, b"authEnabled")?.as_deref() != Some(&[1]) {
        return Ok(());
    }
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
