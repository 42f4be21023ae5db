//! `restore`: creates the data directory of a new cluster with one member.
//!
//! The directory is that of a member that has just installed a raft snapshot: a database, and a log
//! without entries. Members that join therefore receive the database. Keys, leases, users and roles
//! are kept; members and alarms are not.
//!
//! The directory is built under another name and then renamed, so a member never starts on a part
//! of it.

use std::fs::{self, DirBuilder, File};
use std::ops::ControlFlow;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use api::authpb::{User, UserAddOptions};
use backend::{Bucket, Writer};
use bytes::Bytes;
use clap::Args;
use jiff::Timestamp;
use membership::{LEARNERS_MAX_DEFAULT, Member, Membership};
use platform::RealDisk;
use prost::Message as _;
use raftpb::{ConfState, HardState, Snapshot, SnapshotMetadata};
use serde_json::json;
use snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

use crate::database::Database;
use crate::layout::{Directory, Manifest};
use crate::progress::Progress;
use crate::store::{self, Store};
use crate::target::{self, Target};

/// Added to a revision that is ahead of the clock: more than a week of 1000 writes per second.
const REVISION_INCREASE: i64 = 1_000_000_000;

/// No cluster reaches this index or term. A snapshot with a higher one is rejected.
const INDEX_MAX: u64 = 1 << 60;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The key of the snapshot in the store: a backup, or a file of `etcdctl snapshot save`
    #[arg(long, value_name = "KEY")]
    snapshot: String,
    /// The checksum of that object, as printed by sha256sum
    #[arg(long, value_name = "HEX")]
    sha256: String,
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
    /// A text that no other cluster has used; the new IDs are derived from it
    #[arg(long, value_name = "TEXT")]
    initial_cluster_token: String,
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
        revision
            .or(self.time.map(Target::Time))
            .or(self.latest.then_some(Target::Latest))
    }
}

/// Returns the restored revision and its time as JSON, unless the data is restored already.
pub(crate) fn run(flags: &Flags, progress: &Progress) -> Result<String> {
    let urls = membership::parse_urls(&flags.initial_advertise_peer_urls)?;
    let initial = [(flags.name.clone(), urls)].into();
    let membership =
        Membership::seed(&initial, &flags.initial_cluster_token, LEARNERS_MAX_DEFAULT)?;
    let member = membership
        .members()
        .next()
        .expect("the list has one member");
    let finished = flags.data_dir.join("member");
    if finished.try_exists()? {
        return check_restored(&finished, member);
    }
    progress.step("connecting to the store");
    let store = Store::open(&flags.store)?;
    let replay = flags
        .target()
        .map(|target| target::plan(&store, &flags.snapshot, target));
    let replay = replay.transpose()?;

    let unfinished = flags.data_dir.join("member.restoring");
    prepare(&unfinished).with_context(|| format!("cannot create {}", unfinished.display()))?;
    let file = unfinished.join("snap/db");
    let mut database = Database::download(&store, &flags.snapshot, &flags.sha256, &file, progress)?;
    adapt_auth(&mut database.writer, flags)?;
    let time = match replay {
        Some(replay) => Some(replay.run(&store, &mut database, progress)?),
        None => snapshot_time(&store, &flags.snapshot),
    };

    progress.step("writing the data directory");
    let (revision, keys) = (database.mvcc.revision(), database.mvcc.keys());
    let raised = raised_revision(revision, Timestamp::now());
    // The member continues at this revision, and runs the compaction when it starts.
    let scheduled = Bytes::copy_from_slice(&mvcc::Revision::new(raised, 0).to_bytes());
    database
        .writer
        .put(Bucket::Meta, b"scheduledCompactRev", scheduled);
    let position = replace_members(&mut database.writer, member)?;
    database.commit()?;
    write_log(&unfinished, &membership, member, position)?;
    File::open(&unfinished)?.sync_all()?;
    fs::rename(&unfinished, &finished)?;
    File::open(&flags.data_dir)?.sync_all()?;
    File::open(flags.data_dir.join(".."))?.sync_all()?;
    let cluster_id = format!("{:016x}", membership.cluster_id());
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
    let database = Database::open(&directory.join("snap/db")).with_context(exists)?;
    let record = database
        .writer
        .get(Bucket::Members, member.id.to_string().as_bytes())?;
    record.with_context(exists)?;
    Ok(format!("{} is restored already", directory.display()))
}

fn prepare(directory: &Path) -> std::io::Result<()> {
    if directory.try_exists()? {
        fs::remove_dir_all(directory)?;
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory.join("snap"))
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
        writer.put(
            Bucket::AuthUsers,
            name.as_bytes(),
            user.encode_to_vec().into(),
        );
    }
    Ok(())
}

/// Makes `member` the only one, as if by one more entry of the log. Returns its position.
fn replace_members(writer: &mut Writer, member: &Member) -> Result<SnapshotRecord> {
    for bucket in [Bucket::Members, Bucket::MembersRemoved, Bucket::Alarm] {
        let mut keys = Vec::new();
        writer.scan(bucket, &[0], None, &mut |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        for key in keys {
            writer.delete(bucket, &key);
        }
    }
    writer.delete(Bucket::Cluster, b"downgrade");
    writer.put(
        Bucket::Members,
        member.id.to_string().as_bytes(),
        member.to_json().into(),
    );
    let conf_state = ConfState {
        voters: vec![member.id.0],
        ..ConfState::default()
    };
    membership::store::save_conf_state(writer, &conf_state);
    let applied = writer.applied();
    ensure!(
        applied.index.max(applied.term) < INDEX_MAX,
        "the snapshot is damaged: it has the index {} and the term {}",
        applied.index,
        applied.term
    );
    let (index, term) = (applied.index + 1, applied.term + 1);
    writer.end_entry(index, term);
    Ok(SnapshotRecord {
        index,
        term,
        conf_state: Some(conf_state),
    })
}

fn write_log(
    directory: &Path,
    membership: &Membership,
    member: &Member,
    position: SnapshotRecord,
) -> Result<()> {
    let disk = Arc::new(RealDisk);
    let ids = wal::Metadata {
        node_id: member.id.0,
        cluster_id: membership.cluster_id(),
    };
    let mut wal = Wal::create(disk.clone(), &directory.join("wal"), ids)?;
    wal.save_snapshot(&position)?;
    let SnapshotRecord {
        index,
        term,
        conf_state,
    } = position;
    wal.save(
        Some(&HardState {
            term,
            vote: 0,
            commit: index,
        }),
        &[],
    )?;
    wal.close()?;
    Snapshotter::new(disk, &directory.join("snap")).save(&Snapshot {
        data: membership::v2store::encode(membership).into(),
        metadata: Some(SnapshotMetadata {
            conf_state,
            index,
            term,
        }),
    })?;
    Ok(())
}
