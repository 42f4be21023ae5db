//! The database of a snapshot, in a local file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use backend::{Backend, Committer, Writer};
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

/// An open database. Nothing is written to its file before [`Database::commit`].
pub struct Database {
    pub writer: Writer,
    pub mvcc: Arc<Mvcc>,
    pub keys: MvccWriter,
    /// `None` for a database of etcd 3.4.
    pub storage_version: Option<String>,
    file: PathBuf,
    committer: Committer,
}

impl Database {
    /// Checks every page and every record, as a member does at its start. Reads only the leaves that
    /// have not `arrived`.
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
        const INVALID: &str = "the snapshot is not a valid database";
        let options = backend::Options { defer_check_bytes: 0, ..backend::Options::default() };
        let (backend, mut writer, mut committer) =
            Backend::open(Arc::new(RealDisk), file, options).context(INVALID)?;
        let read_bytes = AtomicU64::new(0);
        if let Some(check) = committer.page_check() {
            let free = check.run_after(&arrived.leaves, &read_bytes);
            committer.add_free(free.context(INVALID)?);
        }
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
        Ok(Self { writer, mvcc, keys, storage_version: version, file: file.to_owned(), committer })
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
