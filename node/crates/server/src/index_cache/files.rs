//! The files of the index cache in the directory `member`.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mvcc::{CacheError, CacheHeader};
use platform::{Disk, DiskFile, OpenMode};

use crate::config::Storage;

const INDEX: &str = "index";
const UNFINISHED: &str = "index.tmp";
const LINEAGE: &str = "index.lineage";

/// Bytes of one read or write. Each write is synced, so that a sync of the log never waits for more.
const BUFFER_BYTES: usize = 1 << 20;

/// The cache is not written if less is free: the log and the database need the space.
const DISK_FREE_BYTES_MIN: u64 = 256 << 20;

/// A commit writes its meta page at most this long after `index.lineage`, unless the disk stalls. If
/// the database was written later, the start compares it with the cache.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(2);

/// The files of one member.
pub(crate) struct Files {
    disk: Arc<dyn Disk>,
    pub(super) config: Storage,
}

impl Files {
    /// Opens nothing yet.
    pub(crate) fn new(disk: Arc<dyn Disk>, config: Storage) -> Files {
        Files { disk, config }
    }

    /// Opens `index`. The error names the file.
    pub(crate) fn open_index(&self) -> Result<impl Read + use<>, String> {
        let file = self.open(INDEX, OpenMode::Read)?;
        let reader = Reader { file, offset: 0 };
        Ok(BufReader::with_capacity(BUFFER_BYTES, reader))
    }

    /// Opens `index.lineage`. The error names the file.
    pub(crate) fn open_lineage(&self) -> Result<Arc<dyn DiskFile>, String> {
        self.open(LINEAGE, OpenMode::ReadWrite)
    }

    /// Whether the times of the files show that something has written the database without a commit
    /// of this program, as a copy or an edit of its pages does.
    pub(crate) fn is_database_touched(&self) -> bool {
        let modified = |path| Some(self.disk.metadata(path).ok()??.modified);
        let database = self.config.database_path();
        let lineage = self.path(LINEAGE);
        let times = modified(&database).zip(modified(&lineage));
        // An unknown time counts as a change, which costs only a comparison.
        times.is_none_or(|(database, lineage)| database.saturating_sub(lineage) > COMMIT_TIME_MAX)
    }

    /// Removes the files that contain keys.
    pub(crate) fn remove_index(&self) {
        self.remove(INDEX);
        self.remove_unfinished();
    }

    pub(super) fn remove_unfinished(&self) {
        self.remove(UNFINISHED);
    }

    pub(super) fn remove_all(&self) {
        // First, because no start uses an index without it, even if the next removal fails.
        self.remove(LINEAGE);
        self.remove_index();
    }

    pub(super) fn create_lineage(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.path(LINEAGE), OpenMode::CreateNew)
    }

    /// Replaces `index` by what `write` writes, unless that fails.
    pub(super) fn write_index(
        &self,
        write: impl FnOnce(&mut dyn Write) -> Result<CacheHeader, CacheError>,
    ) -> Result<CacheHeader, CacheError> {
        let unfinished = self.path(UNFINISHED);
        let file = self.disk.open(&unfinished, OpenMode::Create)?;
        // An interrupted write may have left a longer file.
        file.set_len(0)?;
        let writer = Writer { file, offset: 0, config: &self.config };
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
        let header = write(&mut writer)?;
        writer.flush()?;
        // `Writer` has synced all bytes. If a power failure undoes the rename, the start finds the
        // previous cache, and checks it like any other.
        self.disk.rename(&unfinished, &self.path(INDEX))?;
        Ok(header)
    }

    fn open(&self, name: &str, mode: OpenMode) -> Result<Arc<dyn DiskFile>, String> {
        let opened = self.disk.open(&self.path(name), mode);
        opened.map_err(|error| format!("member/{name}: {error}"))
    }

    fn remove(&self, name: &str) {
        let _ = self.disk.remove_file(&self.path(name));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.config.data_dir.join("member").join(name)
    }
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
        // Before each write, because the cache can be larger than the reserve.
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
