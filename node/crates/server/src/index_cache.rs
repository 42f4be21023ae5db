//! The files of the index cache, and when it is written.
//!
//! `member/index` has the key index (see `mvcc`), and `member/index.lineage` proves that no other
//! program has changed the database since (see `backend`). Both can be deleted at any time.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use backend::{Backend, Committer};
use mvcc::{CacheError, Indexed};
use parking_lot::Mutex;
use platform::{Disk, DiskFile, OpenMode, RealRng, Rng as _};

use crate::config::Storage;
use crate::state::State;

const INDEX: &str = "index";
const UNFINISHED: &str = "index.tmp";
const LINEAGE: &str = "index.lineage";

/// Bytes of one read or write. Each write is synced, so that a sync of the log never waits for more.
const BUFFER_BYTES: usize = 1 << 20;

/// The cache is not written if less is free: the log and the database need the space.
const DISK_FREE_BYTES_MIN: u64 = 256 << 20;

/// A start replays this many records in about a tenth of a second.
const LAG_MIN: u64 = 100_000;

/// The cache is written again after one change for this many keys. Replaying a record takes about
/// as long as loading that many.
const KEYS_PER_CHANGE: u64 = 20;

/// Writes the cache of a running member.
pub(crate) struct IndexCache {
    disk: Arc<dyn Disk>,
    config: Storage,
    /// Locked during a write.
    written: Mutex<Option<Position>>,
}

#[derive(Clone, Copy)]
struct Position {
    revision: i64,
    /// The number of puts of this process, since a revision can have many.
    puts: u64,
}

/// Whether a database is large enough for a cache.
pub(crate) fn is_wanted(config: &Storage, backend: &Backend) -> bool {
    (config.index_cache_bytes_min).is_some_and(|min| backend.size_bytes() >= min)
}

/// Returns the index and the revision of the cache, or why there is none. Nothing may have been
/// committed since the database was opened.
pub(crate) fn load(
    disk: &dyn Disk,
    config: &Storage,
    committer: &mut Committer,
) -> Result<(Indexed, i64), String> {
    let open = |name, mode| {
        let opened = disk.open(&path(config, name), mode);
        opened.map_err(|error| format!("member/{name}: {error}"))
    };
    let file = open(INDEX, OpenMode::Read)?;
    let backend = committer.backend();
    let lineage = backend.lineage_in(open(LINEAGE, OpenMode::ReadWrite)?);
    let lineage = lineage
        .ok_or("another program or a snapshot has changed the database, or the power has failed")?;
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, Reader { file, offset: 0 });
    let loaded = Indexed::from_cache(backend, lineage.id, &mut reader);
    let loaded = loaded.map_err(|error| error.to_string())?;
    committer.continue_lineage(lineage);
    Ok(loaded)
}

impl IndexCache {
    /// `loaded`: the revision of the cache that the start has used.
    pub(crate) fn new(disk: Arc<dyn Disk>, config: Storage, loaded: Option<i64>) -> IndexCache {
        let written = loaded.map(|revision| Position { revision, puts: 0 });
        IndexCache {
            disk,
            config,
            written: Mutex::new(written),
        }
    }

    /// Writes the cache if a start would otherwise be much slower.
    pub(crate) fn update(&self, state: &State) -> Result<(), CacheError> {
        let mut written = self.written.lock();
        let (backend, mvcc) = (&state.backend, &state.mvcc);
        let is_recent = written.is_some_and(|last| {
            let revisions = mvcc.revision().abs_diff(last.revision);
            let lag = revisions.max(mvcc.operations().puts - last.puts);
            let is_near = lag < LAG_MIN || lag < mvcc.keys() as u64 / KEYS_PER_CHANGE;
            is_near && mvcc.compact_revision() <= last.revision && backend.lineage().is_some()
        });
        if is_recent || !is_wanted(&self.config, backend) {
            return Ok(());
        }
        let lineage = match backend.lineage() {
            Some(id) => id,
            None => {
                *written = None;
                self.remove();
                let file = self.disk.open(&self.path(LINEAGE), OpenMode::CreateNew)?;
                let id = RealRng::new().next_u64();
                backend.begin_lineage(id, file);
                id
            }
        };
        let (began, puts) = (Instant::now(), mvcc.operations().puts);
        let revision = self.write(state, lineage).inspect_err(|_| {
            let _ = self.disk.remove_file(&self.path(UNFINISHED));
        })?;
        *written = Some(Position { revision, puts });
        tracing::info!(revision, took = ?began.elapsed(), "wrote the cache of the key index");
        Ok(())
    }

    /// Removes the files that the start has not used, and that of an interrupted write.
    pub(crate) fn clean_up(&self) {
        match *self.written.lock() {
            Some(_) => drop(self.disk.remove_file(&self.path(UNFINISHED))),
            None => self.remove(),
        }
    }

    /// Makes the next start read and check the whole database.
    pub(crate) fn remove(&self) {
        for name in [LINEAGE, INDEX, UNFINISHED] {
            let _ = self.disk.remove_file(&self.path(name));
        }
    }

    fn write(&self, state: &State, lineage: u64) -> Result<i64, CacheError> {
        let unfinished = self.path(UNFINISHED);
        let file = self.disk.open(&unfinished, OpenMode::Create)?;
        file.set_len(0)?;
        let writer = Writer {
            file,
            offset: 0,
            config: &self.config,
        };
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
        let revision = state.mvcc.write_cache(lineage, &mut writer)?;
        // A cache that is newer than the last commit is not used.
        state.backend.request_commit();
        writer.flush()?;
        self.disk.rename(&unfinished, &self.path(INDEX))?;
        Ok(revision)
    }

    fn path(&self, name: &str) -> PathBuf {
        path(&self.config, name)
    }
}

fn path(config: &Storage, name: &str) -> PathBuf {
    config.data_dir.join("member").join(name)
}

struct Reader {
    file: Arc<dyn DiskFile>,
    offset: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

struct Writer<'a> {
    file: Arc<dyn DiskFile>,
    offset: u64,
    config: &'a Storage,
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Ok(free @ ..DISK_FREE_BYTES_MIN) = platform::free_bytes(&self.config.data_dir) {
            let text = format!("the disk has {free} free bytes, expected {DISK_FREE_BYTES_MIN}");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        self.file.write_all_at(bytes, self.offset)?;
        self.file.sync_data()?;
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
