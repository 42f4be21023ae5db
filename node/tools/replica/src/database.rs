//! The database of a snapshot, in a local file.

use std::fmt;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use backend::{Backend, Bucket, Committer, Writer};
use mvcc::{
    Arrived, COMPACT_STEP_RECORDS, CompactStep, HASH_STEP_RECORDS, Mvcc, MvccWriter, RangeOptions,
    ReadView as _,
};
use platform::RealDisk;

use crate::state::State;

/// Checks the storage version in the status of a member, so that no snapshot is transferred only to be
/// refused. etcd before 3.6 reports none.
pub fn check_storage_version(text: &str) -> Result<()> {
    match text.parse() {
        Ok(version) => Ok(membership::newer::check("storage", &version)?),
        Err(_) => Ok(()),
    }
}

/// The error for a snapshot with damaged pages. Its text has no keys, because it may reach the status
/// of an object in Kubernetes.
#[derive(Debug)]
pub struct Damaged {
    pages: u64,
    /// One line for each page, with its keys. The caller logs them.
    pub lines: Vec<String>,
}

impl std::error::Error for Damaged {}

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pages = self.pages;
        write!(
            f,
            "the snapshot is damaged in {pages} of its pages; the log of this command names their keys"
        )
    }
}

/// An open database. Nothing is written to its file before [`Database::commit`].
pub struct Database {
    pub writer: Writer,
    pub mvcc: Arc<Mvcc>,
    pub keys: MvccWriter,
    /// `None` for a database of etcd 3.4.
    pub storage_version: Option<String>,
    /// Whether all pages had checksums when it was opened. Those of etcd have none.
    pub is_covered: bool,
    file: PathBuf,
    committer: Committer,
}

impl Database {
    /// Verifies every page and every record, and fails with [`Damaged`] if a page is damaged. Reads
    /// only the leaves that have not `arrived`.
    pub fn open(file: &Path, arrived: Arrived) -> Result<Self> {
        let database = Self::open_any(file, arrived)?;
        ensure!(
            database.storage_version.is_some(),
            "the snapshot has no storage version, expected one of etcd 3.5 or later; restore it with etcd, upgrade that, and save a new snapshot"
        );
        Ok(database)
    }

    /// The same, also for a database of etcd 3.4.
    pub fn open_any(file: &Path, arrived: Arrived) -> Result<Self> {
        // The backend would create it.
        ensure!(file.try_exists()?, "{} does not exist", file.display());
        // Opening stops at the first damage. Only then is the file read again, to find all of it.
        Self::verify(file, arrived).map_err(|error| match backend::check_file(&RealDisk, file) {
            Ok(report) if report.damaged_count > 0 => {
                Damaged { pages: report.damaged_count, lines: mvcc::describe_damage(&report) }
                    .into()
            }
            _ => error,
        })
    }

    fn verify(file: &Path, arrived: Arrived) -> Result<Self> {
        const INVALID: &str = "the snapshot is not a valid database";
        let options = backend::Options { defer_check_bytes: 0, ..backend::Options::default() };
        let (backend, mut writer, mut committer) =
            Backend::open(Arc::new(RealDisk), file, options).context(INVALID)?;
        let read_bytes = AtomicU64::new(0);
        if let Some(check) = committer.page_check() {
            let free = check.run_after(&arrived.leaves, &read_bytes);
            committer.add_free(free.context(INVALID)?);
        }
        // A record is verified when it is read, and the index reads only those of the keys.
        for bucket in Bucket::ALL.into_iter().filter(|bucket| *bucket != Bucket::Key) {
            let view = backend.view();
            view.scan(bucket, &[], None, &mut |_, _| ControlFlow::Continue(())).context(INVALID)?;
        }
        let is_covered = backend.uncovered_bytes() == Some(0);
        let version =
            membership::store::schema_version(&backend.view())?.map(|version| version.to_string());
        membership::store::check_not_newer(&backend.view())
            .context("the snapshot cannot be used")?;
        membership::store::check_schema(&backend.view()).with_context(|| {
            let version = version.as_deref().unwrap_or_default();
            format!("the snapshot has the storage version {version}; use a version of Quorate that supports it")
        })?;
        let (mvcc, keys, _) = arrived
            .index(backend, &read_bytes)
            .and_then(|indexed| Mvcc::open_indexed(indexed, &mut writer))
            .context("the snapshot has an invalid record")?;
        let file = file.to_owned();
        Ok(Self { writer, mvcc, keys, storage_version: version, is_covered, file, committer })
    }

    /// Reads all keys at a revision; `None` if it is compacted.
    pub fn state_at(&self, revision: i64) -> Result<Option<State>> {
        State::read(|key, limit| {
            let options = RangeOptions { end: b"\0", revision, limit, ..RangeOptions::key(&key) };
            match self.mvcc.range(&options) {
                Err(mvcc::Error::Compacted) => Ok(None),
                result => Ok(Some(result?.kvs)),
            }
        })
    }

    /// Reads all current keys.
    pub fn state(&self) -> Result<State> {
        let state = self.state_at(0)?;
        state.context("the current revision of the snapshot is compacted")
    }

    /// Applies the events of the next revision. Returns whether they continue this database, which is
    /// the case if they give the same revision and the same versions of the keys.
    pub fn apply(&mut self, revision: i64, events: &[Event]) -> Result<bool> {
        let mut txn = self.keys.txn(&mut self.writer);
        for event in events {
            let Some(kv) = event.kv.as_ref().filter(|kv| !kv.key.is_empty()) else {
                return Ok(false);
            };
            if event.r#type() != EventType::Delete {
                txn.put(kv.key.clone(), kv.value.clone(), kv.lease)?;
            } else if txn.delete_range(&kv.key, &[])?.len() != 1 {
                return Ok(false);
            }
        }
        let Some(made) = txn.end() else {
            return Ok(false);
        };
        let numbers = |kv: &KeyValue| (kv.create_revision, kv.mod_revision, kv.version);
        let found = made.changes.iter().map(|change| numbers(&change.kv));
        let expected = events.iter().flat_map(|event| &event.kv);
        Ok(made.revision == revision && found.eq(expected.map(numbers)))
    }

    /// Begins a compaction, which [`Database::compaction_step`] continues, or a member at its start.
    pub fn compact(&mut self, revision: i64) -> Result<()> {
        Ok(self.keys.compact(&mut self.writer, revision)?)
    }

    /// Returns whether the compaction has more steps.
    pub fn compaction_step(&mut self) -> Result<bool> {
        Ok(self.mvcc.compaction_hash_step(HASH_STEP_RECORDS.size())?
            || self.keys.compact_step(&mut self.writer, COMPACT_STEP_RECORDS.size())?
                != CompactStep::Idle)
    }

    /// The size of the file.
    pub fn size_bytes(&self) -> Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Writes all changes to the file, and syncs it.
    pub fn commit(&mut self) -> Result<()> {
        self.writer.end_local();
        let all = self.committer.commit_all(Duration::ZERO)?;
        assert!(all, "the only writer has ended its changes");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use ring::digest::{SHA256, digest};

    use super::*;
    use crate::snapshot_file::SnapshotFile;

    /// A database whose keys and users each fill several pages.
    fn database() -> Result<Vec<u8>> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("db");
        let (backend, mut writer, mut committer) =
            Backend::open(Arc::new(RealDisk), &file, backend::Options::default())?;
        let (_, mut keys, _) = Mvcc::open(backend, &mut writer)?;
        for number in 0..20 {
            let value = |kind| format!("{kind}={number:02}{:500}", "");
            let mut txn = keys.txn(&mut writer);
            txn.put(format!("account-{number}").into(), value("balance").into(), 0)?;
            txn.end();
            let user = format!("user-{number}");
            writer.put(Bucket::AuthUsers, user.as_bytes(), value("password").into());
        }
        writer.end_local();
        committer.commit_all(Duration::ZERO)?;
        Ok(std::fs::read(file)?)
    }

    /// The sender has computed the SHA-256 after the damage, as etcd does.
    fn receive(database: &[u8]) -> Result<Database> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("db");
        let mut file = SnapshotFile::create(&path)?;
        file.write_all(database)?;
        file.write_all(digest(&SHA256, database).as_ref())?;
        Database::open_any(&path, file.finish()?.arrived)
    }

    #[test]
    fn a_damaged_record_of_any_bucket_is_rejected_and_named() {
        let intact = database().expect("a database");
        assert!(receive(&intact).expect("no damage").is_covered);
        for (value, name) in [("balance=07", "key \"account-7\""), ("password=07", "\"user-7\"")] {
            let at = intact.windows(value.len()).position(|seen| seen == value.as_bytes());
            let mut damaged = intact.clone();
            damaged[at.expect("the value is in the file")] ^= 1;
            let error = receive(&damaged).err().expect("damage");
            let error: Damaged = error.downcast().expect("a damaged page");
            assert!(error.lines[0].contains(name), "{error:?}");
            assert!(!error.to_string().contains(name), "{error}");
        }
    }
}
