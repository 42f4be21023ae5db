//! A snapshot in a local file: a database followed by its SHA-256, as etcd sends it.

use std::fs::File;
use std::io::{self, BufWriter, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backend::{Backend, Committer, Writer};
use mvcc::{Mvcc, MvccWriter, RangeOptions, ReadView as _};
use platform::RealDisk;

use crate::codec::{Hashing, hex};
use crate::progress::Progress;
use crate::state::State;
use crate::store::Store;

const CHECKSUM_BYTES: usize = 32;
const WRITE_BYTES: usize = 1 << 20;

/// The error for a stored object that is not the expected one.
#[derive(Debug)]
pub(crate) struct WrongObject(String);

impl std::error::Error for WrongObject {}

impl std::fmt::Display for WrongObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// An open database. Nothing is written to its file before [`Database::commit`].
pub(crate) struct Database {
    pub(crate) writer: Writer,
    pub(crate) mvcc: Arc<Mvcc>,
    pub(crate) keys: MvccWriter,
    pub(crate) storage_version: String,
    file: PathBuf,
    committer: Committer,
}

impl Database {
    /// Checks every page and every record, as a member does at its start.
    pub(crate) fn open(file: &Path) -> Result<Self> {
        // The backend would create it.
        ensure!(file.try_exists()?, "{} does not exist", file.display());
        let (backend, mut writer, committer) =
            Backend::open(Arc::new(RealDisk), file, backend::Options::default())
                .context("the snapshot is not a valid database")?;
        let version = membership::store::schema_version(&backend.view())?.context(
            "the snapshot has no storage version, expected one of etcd 3.5 or later; restore it with etcd, upgrade that, and save a new snapshot",
        )?;
        membership::store::check_schema(&backend.view()).with_context(|| {
            format!("the snapshot has the storage version {version}; use a version of Quorate that supports it")
        })?;
        let (mvcc, keys, _) =
            Mvcc::open(backend, &mut writer).context("the snapshot has an invalid record")?;
        Ok(Self {
            writer,
            mvcc,
            keys,
            storage_version: version.to_string(),
            file: file.to_owned(),
            committer,
        })
    }

    /// Downloads a snapshot into a file, checks both of its checksums, and opens it.
    pub(crate) fn download(
        store: &Store,
        key: &str,
        sha256: &str,
        file: &Path,
        progress: &Progress,
    ) -> Result<Self> {
        progress.step("downloading the snapshot");
        let object = store.get_snapshot(key)?;
        let size = object.size();
        let mut stored = Hashing::new(progress.reading(object, size));
        let decoded = store.codec.decode(&mut stored).and_then(|mut snapshot| {
            let mut output = create(file)?;
            io::copy(&mut snapshot, &mut output)?;
            Ok(output.flush()?)
        });
        // A wrong checksum explains an error of the decoder, so it is reported first.
        let found = hex(stored.finish()?);
        ensure!(
            found.eq_ignore_ascii_case(sha256),
            WrongObject(format!(
                "the snapshot is damaged, truncated or another one: its SHA-256 is {found}, expected {sha256}; check the key, or use another backup"
            ))
        );
        decoded.context("cannot unpack the snapshot")?;
        progress.step("checking the database");
        remove_checksum(file)?;
        Self::open(file)
    }

    /// Reads all keys at a revision; `None` if it is compacted.
    pub(crate) fn state_at(&self, revision: i64) -> Result<Option<State>> {
        State::read(|key, limit| {
            let options = RangeOptions {
                end: b"\0",
                revision,
                limit,
                ..RangeOptions::key(&key)
            };
            match self.mvcc.range(&options) {
                Err(mvcc::Error::Compacted) => Ok(None),
                result => Ok(Some(result?.kvs)),
            }
        })
    }

    /// Reads all current keys.
    pub(crate) fn state(&self) -> Result<State> {
        let state = self.state_at(0)?;
        state.context("the current revision of the snapshot is compacted")
    }

    pub(crate) fn size_bytes(&self) -> Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Writes all changes to the file, and syncs it.
    pub(crate) fn commit(&mut self) -> Result<()> {
        self.writer.end_local();
        let all = self.committer.commit_all(Duration::ZERO)?;
        assert!(all, "the only writer has ended its changes");
        Ok(())
    }
}

/// Creates a file that only its owner can read.
pub(crate) fn create(file: &Path) -> Result<BufWriter<File>> {
    let created = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(file);
    let created = created.with_context(|| format!("cannot create {}", file.display()))?;
    Ok(BufWriter::with_capacity(WRITE_BYTES, created))
}

/// Verifies the checksum at the end of a snapshot, and cuts it off.
pub(crate) fn remove_checksum(file: &Path) -> Result<[u8; CHECKSUM_BYTES]> {
    let mut file = File::options().read(true).write(true).open(file)?;
    let size = file.metadata()?.len();
    // etcd's test: pages are multiples of 512 bytes.
    ensure!(
        size > 512 && size % 512 == CHECKSUM_BYTES as u64,
        "the object is truncated or not a snapshot: its {size} bytes do not end with a checksum; expected a backup or a file of `etcdctl snapshot save`"
    );
    let size = size - CHECKSUM_BYTES as u64;
    let found = Hashing::new((&file).take(size)).finish()?;
    let mut checksum = [0; CHECKSUM_BYTES];
    file.read_exact(&mut checksum)?;
    ensure!(
        found.as_ref() == checksum,
        "the snapshot is damaged: the database does not match the checksum at its end; use another backup"
    );
    file.set_len(size)?;
    Ok(checksum)
}
