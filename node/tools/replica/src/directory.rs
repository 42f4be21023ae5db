//! Turns a database into the data directory of a new cluster with one member.
//!
//! The directory is that of a member that has just installed a raft snapshot: a database, and a log
//! without entries. Members that join therefore receive the database. Keys, leases, users and roles
//! are kept; members and alarms are not.
//!
//! The directory is built under another name and then renamed, so a member never starts on a part
//! of it.

use std::fs::{self, File};
use std::io::Write as _;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use backend::{Bucket, Writer};
use membership::{LEARNERS_MAX_DEFAULT, Member, Membership};
use platform::{Disk as _, RealDisk};
use raftpb::{ConfState, HardState, Snapshot, SnapshotMetadata};
use snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

use crate::database::Database;

/// No cluster reaches this index or term. A snapshot with a higher one is rejected.
const INDEX_MAX: u64 = 1 << 60;

/// The name of `member` until it is complete.
const UNFINISHED: &str = "member.restoring";

/// A data directory that is being built.
pub struct NewDirectory {
    data_dir: PathBuf,
    /// Where the log is written.
    wal_dir: PathBuf,
    membership: Membership,
}

impl NewDirectory {
    /// The IDs are derived from the peer URLs and the token, as for a new cluster.
    pub fn new(data_dir: &Path, name: &str, peer_urls: &[String], token: &str) -> Result<Self> {
        let initial = [(name.to_owned(), membership::parse_urls(peer_urls)?)].into();
        Ok(Self {
            data_dir: data_dir.to_owned(),
            wal_dir: data_dir.join(UNFINISHED).join("wal"),
            membership: Membership::seed(&initial, token, LEARNERS_MAX_DEFAULT)?,
        })
    }

    /// For a member with `--wal-dir`.
    pub fn with_wal_dir(mut self, wal_dir: Option<&Path>) -> Result<Self> {
        if let Some(wal_dir) = wal_dir {
            let wal_dir = std::path::absolute(wal_dir).context("--wal-dir")?;
            let member = std::path::absolute(self.data_dir.join("member"))?;
            let inner = wal_dir.strip_prefix(member).map(|inner| self.unfinished().join(inner));
            self.wal_dir = inner.unwrap_or(wal_dir);
        }
        Ok(self)
    }

    /// Tests that a log can be created in a directory outside of `member`, and that it is empty.
    pub fn try_wal_dir(&self) -> Result<()> {
        if self.wal_dir.starts_with(self.unfinished()) {
            return Ok(());
        }
        let shown = self.wal_dir.display();
        // The trial would remove the copy.
        if let (Ok(data_dir), Ok(wal_dir)) =
            (self.data_dir.canonicalize(), self.wal_dir.canonicalize())
        {
            ensure!(
                !data_dir.starts_with(wal_dir),
                "--wal-dir {shown} is or contains the data directory; use an empty directory of its own"
            );
        }
        // In a folder, because a member would start with a log that an interruption has left.
        let trial = self.wal_dir.join(UNFINISHED);
        let create = || -> Result<Vec<String>> {
            if trial.try_exists()? {
                fs::remove_dir_all(&trial)?;
            }
            let ids = wal::Metadata { node_id: self.member().id.0, cluster_id: self.cluster_id() };
            let created = Wal::create(Arc::new(RealDisk), &trial, ids).and_then(Wal::close);
            let removed = fs::remove_dir_all(&trial);
            created?;
            removed?;
            Ok(RealDisk.read_dir(&self.wal_dir)?)
        };
        let names = create().with_context(|| format!("cannot create a log in {shown}"))?;
        match names.iter().find(|name| *name != "lost+found") {
            Some(name) => bail!("--wal-dir {shown} contains {name}; use an empty directory"),
            None => Ok(()),
        }
    }

    /// The only member.
    pub fn member(&self) -> &Member {
        let mut members = self.membership.members();
        members.next().expect("the list has one member")
    }

    /// The ID of the new cluster.
    pub fn cluster_id(&self) -> u64 {
        self.membership.cluster_id()
    }

    /// Removes what an earlier attempt has left. Returns the path for the database.
    pub fn prepare(&self) -> Result<PathBuf> {
        let unfinished = self.unfinished();
        let prepare = || {
            if unfinished.try_exists()? {
                fs::remove_dir_all(&unfinished)?;
            }
            platform::create_durable_dir(&RealDisk, &unfinished.join("snap"))
        };
        prepare().with_context(|| format!("cannot create {}", unfinished.display()))?;
        Ok(unfinished.join("snap/db"))
    }

    /// Writes a file that appears in `member` when the directory is complete.
    pub fn add_file(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.unfinished().join(name);
        let write = || {
            let mut file = File::create(&path)?;
            file.write_all(content)?;
            file.sync_all()
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    /// Commits the database at the path of [`NewDirectory::prepare`], and completes the directory.
    pub fn finish(&self, database: &mut Database) -> Result<()> {
        if database.storage_version.is_none() {
            // No member starts in a cluster of version 3.4. The leader sets the version again.
            database.writer.delete(Bucket::Cluster, b"clusterVersion");
        }
        let position = replace_members(&mut database.writer, self.member())?;
        database.commit()?;
        let unfinished = self.unfinished();
        write_log(&unfinished, &self.wal_dir, &self.membership, self.member(), position)?;
        File::open(&unfinished)?.sync_all()?;
        fs::rename(&unfinished, self.data_dir.join("member"))?;
        File::open(&self.data_dir)?.sync_all()?;
        Ok(File::open(self.data_dir.join(".."))?.sync_all()?)
    }

    fn unfinished(&self) -> PathBuf {
        self.data_dir.join(UNFINISHED)
    }
}

/// Whether the log of a completed directory is intact, and no member has added an entry to it.
pub fn is_unused(wal_dir: &Path) -> bool {
    let start = wal::start_snapshot(&RealDisk, wal_dir, |_| true);
    let log = start.and_then(|start| wal::read(&RealDisk, wal_dir, &start));
    // A member that has run has voted for itself.
    log.is_ok_and(|log| log.entries.is_empty() && log.hard_state.vote == 0)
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
    writer.put(Bucket::Members, member.id.to_string().as_bytes(), member.to_json().into());
    let conf_state = ConfState { voters: vec![member.id.0], ..ConfState::default() };
    membership::store::save_conf_state(writer, &conf_state);
    let applied = writer.applied();
    ensure!(
        applied.index.max(applied.term) < INDEX_MAX,
        "the snapshot is damaged: it has the index {} and the term {}",
        applied.index,
        applied.term
    );
    let index = applied.index + 1;
    let term = applied.term + 1;
    writer.end_entry(index, term);
    Ok(SnapshotRecord { index, term, conf_state: Some(conf_state) })
}

fn write_log(
    directory: &Path,
    wal_dir: &Path,
    membership: &Membership,
    member: &Member,
    position: SnapshotRecord,
) -> Result<()> {
    let disk = Arc::new(RealDisk);
    let ids = wal::Metadata { node_id: member.id.0, cluster_id: membership.cluster_id() };
    let mut wal = Wal::create(disk.clone(), wal_dir, ids)?;
    wal.save_snapshot(&position)?;
    let SnapshotRecord { index, term, conf_state } = position;
    wal.save(Some(&HardState { term, vote: 0, commit: index }), &[])?;
    wal.close()?;
    Snapshotter::new(disk, &directory.join("snap")).save(&Snapshot {
        data: membership::v2store::encode(membership).into(),
        metadata: Some(SnapshotMetadata { conf_state, index, term }),
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_for_the_log_that_is_or_contains_the_data_directory_is_rejected() {
        let top = tempfile::tempdir().unwrap();
        let data_dir = top.path().join("data");
        fs::create_dir(&data_dir).unwrap();
        std::os::unix::fs::symlink(&data_dir, top.path().join("link")).unwrap();
        let try_with = |name: &str| {
            let directory = NewDirectory::new(&data_dir, "a", &["http://a:1".into()], "t").unwrap();
            directory.with_wal_dir(Some(&top.path().join(name))).unwrap().try_wal_dir()
        };
        for name in ["data", "link", "."] {
            let error = try_with(name).unwrap_err().to_string();
            assert!(error.contains("is or contains the data directory"), "{name}: {error}");
        }
        try_with("data/wal").unwrap();
    }
}
