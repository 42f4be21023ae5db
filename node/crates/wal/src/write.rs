//! [`Wal`], the writer of the log.
//!
//! All records saved since the last sync are written with one pwrite after the last record,
//! followed by one fdatasync; `zeros` may write more zeros between the two. Before a new segment
//! begins, the old one is truncated at its last byte and synced, so only the last segment has zeros
//! after its records. The new one is preallocated under its temporary name, gets its first records,
//! is synced and renamed, and the directory is synced.
//!
//! After each sync, one more pwrite notes the offset in the file `synced`, which is not synced.
//!
//! After a failed write or sync the log tries to truncate the last segment to its synced part, and
//! rejects all further calls.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use marks::mark;
use parking_lot::Mutex;
use platform::{Disk, DiskFile, OpenMode};
use raftpb::{Entry, HardState};

use crate::decode::Place;
use crate::error::Error;
use crate::index::{Index, Reader};
use crate::names::{self, SegmentName};
use crate::open::{self, Recovered};
use crate::record::{self, Metadata, SnapshotRecord, kind};
use crate::spare::{Preallocation, Spare, reserve_segment};
use crate::synced::{Note, Synced};
use crate::zeros::Zeros;
use crate::{SEGMENT_BYTES, exists};

/// Encoded bytes in memory. When the buffer reaches this size, `save` writes it (without a sync),
/// so that a caller that rarely syncs uses no more memory than this and one batch.
const BUFFER_BYTES_MAX: usize = 1 << 20;

/// Buffer capacity that is kept between batches, so that one large batch does not keep its memory
/// allocated.
const BUFFER_BYTES_KEPT: usize = 2 << 20;

/// The log, open for writing. One thread owns it.
///
/// ```text
/// let disk: Arc<dyn platform::Disk> = Arc::new(testplatform::MemDisk::new());
/// let dir = Path::new("/member/wal");
/// let mut wal = Wal::create(disk.clone(), dir, Metadata { node_id: 1, cluster_id: 2 })?;
/// let entry = raftpb::Entry { index: 1, term: 1, ..Default::default() };
/// let hard_state = raftpb::HardState { term: 1, vote: 1, commit: 0 };
/// if wal.save(Some(&hard_state), &[entry])? {
///     wal.sync()?;
/// }
/// drop(wal);
/// let (_wal, recovered) = Wal::open(disk, dir, SnapshotRecord::default())?;
/// assert_eq!(recovered.entries.len(), 1);
/// ```
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    metadata: Metadata,
    segment_bytes: u64,
    no_sync: bool,
    /// The segments that this log has locked, oldest first; the last one is the tail.
    files: VecDeque<(SegmentName, Arc<dyn DiskFile>)>,
    spare: Arc<Mutex<Spare>>,
    /// Encoded records that are not yet written.
    buffer: Vec<u8>,
    /// Bytes written to the tail; the offset of the next write.
    written: u64,
    /// Bytes written to all segments since this log was created or opened.
    total: u64,
    /// Bytes of the tail that are durable.
    synced: u64,
    /// The end of the last write, which the next sync writes to `note`.
    last_write: Synced,
    note: Note,
    zeros: Zeros,
    /// Whether records were buffered or written since the last sync.
    unsynced: bool,
    crc: u32,
    /// The last hard state saved: `save` compares it to decide on a sync, and every segment repeats
    /// it.
    state: HardState,
    /// Index of the last entry saved, or of a later snapshot.
    last_index: u64,
    /// Index of the newest snapshot that was saved since the log was opened.
    snapshot_index: u64,
    index: Arc<Mutex<Index>>,
    stopped: Option<String>,
}

impl Wal {
    /// Creates a log in `dir`. The directory may exist, but must hold no files other than leftovers
    /// of a log ([`Error::ForeignFiles`]).
    ///
    /// The first segment gets its name only when its content is durable, so a power failure leaves
    /// a complete log or none. No other file is changed or removed, and the directory itself is
    /// never replaced, because it may be a mount point.
    pub fn create(disk: Arc<dyn Disk>, dir: &Path, metadata: Metadata) -> Result<Wal, Error> {
        platform::create_durable_dir(&*disk, dir)
            .map_err(|source| Error::io("create", dir, source))?;
        names::reject_foreign_files(&*disk, dir)?;
        let (temporary, file) = reserve_segment(&*disk, dir, 0, SEGMENT_BYTES.get())?;
        let name = SegmentName { sequence: 0, index: 0 };
        let path = dir.join(name.to_string());
        let mut buffer = Vec::new();
        let mut crc = 0;
        record::encode_crc(&mut buffer, crc);
        metadata.encode(&mut buffer, &mut crc);
        // Only the first segment of a log begins with a snapshot record, that of the empty
        // snapshot.
        SnapshotRecord::default().encode(&mut buffer, &mut crc);
        let publish = || {
            file.write_all_at(&buffer, 0)
                .and_then(|()| file.sync_all())
                .map_err(|source| Error::io("write", &temporary, source))?;
            disk.rename(&temporary, &path)
                .map_err(|source| Error::io("rename", &temporary, source))?;
            sync_dir_and_parent(&*disk, dir)
        };
        // Checked while the temporary file is locked: if two processes start on one directory, the
        // second must not replace the log of the first.
        if exists(&*disk, dir)? {
            let _ = disk.remove_file(&temporary);
            return Err(Error::AlreadyExists { dir: dir.to_owned() });
        }
        if let Err(error) = publish() {
            // Best effort, under either name: the next attempt can use what is left.
            let _ = disk.remove_file(&temporary);
            let _ = disk.remove_file(&path);
            return Err(error);
        }

        let mut index = Index::default();
        index.add_segment(name, buffer.len() as u64);
        let last_write = Synced::after(name.sequence, 0, &buffer);
        Ok(Wal {
            last_write,
            note: Note::begin(&disk, dir, last_write),
            disk,
            dir: dir.to_owned(),
            metadata,
            segment_bytes: SEGMENT_BYTES.get(),
            no_sync: false,
            files: VecDeque::from([(name, file)]),
            spare: Arc::default(),
            written: buffer.len() as u64,
            total: buffer.len() as u64,
            synced: buffer.len() as u64,
            zeros: Zeros::new(SEGMENT_BYTES.get()),
            buffer: Vec::new(),
            unsynced: false,
            crc,
            state: HardState::default(),
            last_index: 0,
            snapshot_index: 0,
            index: Arc::new(Mutex::new(index)),
            stopped: None,
        })
    }

    /// Opens the log in `dir` for writing and returns its contents after the snapshot `after`,
    /// which is one of [`crate::valid_snapshots`], or the default to read from the beginning.
    ///
    /// A torn tail is cut off (see [`Recovered::repaired`]); other damage is [`Error::Corrupt`].
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        after: SnapshotRecord,
    ) -> Result<(Wal, Recovered), Error> {
        Wal::open_durable_to(disk, dir, after, 0)
    }

    /// [`Wal::open`] for a caller that knows that the entries up to `durable` were synced. Only the
    /// rest of the last segment is written again, which takes space on a copy-on-write file system.
    /// A log that lacks such an entry is an error, and is not changed.
    pub fn open_durable_to(
        disk: Arc<dyn Disk>,
        dir: &Path,
        after: SnapshotRecord,
        durable: u64,
    ) -> Result<(Wal, Recovered), Error> {
        let segments = open::open_segments(&*disk, dir, after.index, OpenMode::ReadWrite)?;
        open::lock(&segments)?;
        let (mut recovered, tail) = open::replay(segments, dir, &after, Synced::read(&*disk, dir))?;
        let last_entry = recovered.entries.last().map_or(after.index, |entry| entry.index);
        // Before anything is cut off, so that a log that is refused stays as it was found.
        open::check_reaches(&tail, last_entry, durable)?;
        recovered.repaired = open::clear_after_tail(&disk, dir, &tail)?;
        open::sync_tail(&tail, durable)?;
        let segment = tail.segments.last().expect("a log has a segment");
        let last_write = Synced::of_segment(segment, tail.offset)?;
        let note = Note::begin(&disk, dir, last_write);
        // The name of a segment may be only in the page cache, if the previous process ended
        // between the rename and the sync of the directory.
        sync_dir_and_parent(&*disk, dir)?;
        // A torn segment was truncated.
        let last = tail.segments.last().filter(|_| !tail.torn);
        let zeros = Zeros::new(last.map_or(0, |segment| segment.len));
        let mut index = tail.index;
        index.set_tail_len(tail.offset);
        let wal = Wal {
            disk,
            dir: dir.to_owned(),
            metadata: recovered.metadata,
            segment_bytes: SEGMENT_BYTES.get(),
            no_sync: false,
            files: open::into_files(tail.segments).collect(),
            spare: Arc::default(),
            buffer: Vec::new(),
            written: tail.offset,
            total: 0,
            synced: tail.offset,
            last_write,
            note,
            zeros,
            unsynced: false,
            crc: tail.crc,
            state: recovered.hard_state,
            last_index: tail.last_index,
            snapshot_index: 0,
            index: Arc::new(Mutex::new(index)),
            stopped: None,
        };
        Ok((wal, recovered))
    }

    /// Sets a segment size other than [`SEGMENT_BYTES`], for tests.
    pub fn set_segment_bytes(&mut self, bytes: u64) {
        self.segment_bytes = bytes;
    }

    /// Implements etcd's `--unsafe-no-fsync`: saved records survive the end of the process, but not
    /// a power failure.
    pub fn set_unsafe_no_fsync(&mut self, no_fsync: bool) {
        self.no_sync = no_fsync;
    }

    /// Returns the member and the cluster that the log belongs to.
    pub fn metadata(&self) -> Metadata {
        self.metadata
    }

    /// Returns the last saved hard state, also one saved before the log was opened.
    pub fn hard_state(&self) -> HardState {
        self.state
    }

    /// Returns the index of the last saved entry, or of a later snapshot.
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Returns the number of bytes written to segments since this log was created or opened.
    pub fn written_bytes(&self) -> u64 {
        self.total
    }

    /// Returns a reader for old entries, which other threads may use.
    pub fn reader(&self) -> Reader {
        Reader::new(self.disk.clone(), &self.dir, self.index.clone())
    }

    /// Appends entries, then the hard state if it is not empty. Returns whether raft must wait for
    /// a [`Wal::sync`] before it continues: if there are entries, or if the term or the vote
    /// changed. A new commit index alone needs no sync.
    ///
    /// If the segment was already full, this is its last save: the segment is synced and the next
    /// one begun. etcd does the same, so its files are identical byte for byte.
    ///
    /// # Panics
    /// If the entries would leave a gap in the log: this is a bug in the caller, and a log with a
    /// gap cannot be opened again.
    pub fn save(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<bool, Error> {
        self.check()?;
        let hard_state = hard_state.filter(|state| **state != HardState::default());
        if hard_state.is_none() && entries.is_empty() {
            return Ok(false);
        }
        let must_sync = !entries.is_empty()
            || hard_state.is_some_and(|state| {
                state.term != self.state.term || state.vote != self.state.vote
            });
        self.unsynced = true;
        // The entries come first: a write that is torn between the two must not leave a commit index
        // without its entries.
        self.append(entries);
        if let Some(state) = hard_state {
            self.state = *state;
            record::encode(&mut self.buffer, &mut self.crc, kind::STATE, state);
        }
        if self.written >= self.segment_bytes {
            self.cut()?;
        } else if self.buffer.len() >= BUFFER_BYTES_MAX {
            self.write()?;
        }
        Ok(must_sync)
    }

    /// Makes all saved records durable with one write and one fdatasync; does nothing if there are
    /// no new records. The caller may acknowledge a record only after this returns.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.check()?;
        if !self.unsynced {
            return Ok(());
        }
        self.write()?;
        let (_, tail) = self.files.back().expect("a log has a tail");
        let result = if self.no_sync {
            Ok(())
        } else {
            self.zeros.write_ahead(&**tail, self.synced, self.written);
            tail.sync_data()
        };
        self.check_io(result, "sync")?;
        // Only after the sync: recovery takes a broken record below the note for damage, and refuses
        // to start.
        if !self.no_sync {
            self.note.write(self.last_write);
        }
        self.unsynced = false;
        self.synced = self.written;
        Ok(())
    }

    /// Whether [`Wal::sync`] would have records to write.
    pub fn has_unsynced(&self) -> bool {
        self.unsynced
    }

    /// Appends the record of a snapshot and syncs it. The `.snap` file, and the database at that
    /// index, must already be durable.
    pub fn save_snapshot(&mut self, snapshot: &SnapshotRecord) -> Result<(), Error> {
        self.check()?;
        assert!(
            snapshot.conf_state.is_some() || snapshot.index == 0,
            "the snapshot record at index {} needs a conf state",
            snapshot.index
        );
        snapshot.encode(&mut self.buffer, &mut self.crc);
        self.unsynced = true;
        self.last_index = self.last_index.max(snapshot.index);
        self.snapshot_index = self.snapshot_index.max(snapshot.index);
        self.sync()
    }

    /// Whether a snapshot above this index was saved since the log was opened.
    pub fn has_snapshot_after(&self, index: u64) -> bool {
        self.snapshot_index > index
    }

    /// Unlocks the segments that are not needed after a snapshot at `index`, so that [`Wal::purge`]
    /// may remove them: all before the last segment that begins below `index` (etcd's
    /// `ReleaseLockTo`).
    pub fn release_to(&mut self, index: u64) -> Result<(), Error> {
        self.check()?;
        let first_not_below = self.files.iter().position(|(name, _)| name.index >= index);
        let keep_from = first_not_below.unwrap_or(self.files.len()).saturating_sub(1);
        self.files.drain(..keep_from);
        // The tail is still written, and its lock keeps a second process out of this directory.
        assert!(!self.files.is_empty(), "the release to {index} has unlocked the last segment");
        Ok(())
    }

    /// Removes the oldest segment if it is unlocked and there are more than `segments_max`; 0 means
    /// no limit. Returns the open file: the thread that closes it waits until its space is freed.
    pub fn purge(&mut self, segments_max: usize) -> Result<Option<Arc<dyn DiskFile>>, Error> {
        self.check()?;
        if segments_max == 0 {
            return Ok(None);
        }
        let names = names::list(&*self.disk, &self.dir)?;
        let first_locked = self.files.front().map_or(0, |(name, _)| name.sequence);
        let is_unused = |name: &&SegmentName| name.sequence < first_locked;
        let Some(name) = names.first().filter(is_unused).filter(|_| names.len() > segments_max)
        else {
            return Ok(None);
        };
        let path = self.dir.join(name.to_string());
        let remove = || {
            let file = self.disk.open(&path, OpenMode::Read)?;
            self.disk.remove_file(&path).map(|()| file)
        };
        let file = remove().map_err(|source| Error::io("remove", &path, source))?;
        // Sync after each removal, so that after a power failure no later segment is missing
        // while an earlier one is still there.
        self.disk.sync_dir(&self.dir).map_err(|source| Error::io("sync", &self.dir, source))?;
        mark!("old log segment is purged");
        self.index.lock().remove_before(name.sequence + 1);
        Ok(Some(file))
    }

    /// Returns the work of creating the next segment, for any thread. If it has not run by then, the
    /// cut does it, and writes wait meanwhile.
    pub fn preallocation(&self) -> Preallocation {
        Preallocation {
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            bytes: self.segment_bytes,
            spare: self.spare.clone(),
        }
    }

    /// Returns whether it is time for a [`Wal::preallocation`]: the tail is half full, and none has
    /// run or is running.
    pub fn should_preallocate(&self) -> bool {
        self.written >= self.segment_bytes / 2
            && self.spare.try_lock().is_some_and(|spare| spare.is_missing())
    }

    /// Syncs and closes the log. Dropping it without this call loses records that were not synced.
    pub fn close(mut self) -> Result<(), Error> {
        self.sync()?;
        let unused = self.spare.lock().close();
        if let Some((path, _)) = unused {
            self.disk.remove_file(&path).map_err(|source| Error::io("remove", &path, source))?;
        }
        Ok(())
    }

    /// Removes the files of this log and no others, for a first start that fails after it created
    /// the log.
    pub fn discard(self) -> Result<(), Error> {
        let next = self.spare.lock().close().map(|(path, _)| path);
        // It may not exist, and a new log replaces it.
        let _ = self.disk.remove_file(&self.dir.join(names::SYNCED));
        let segments = self.files.iter();
        let segments = segments.map(|(name, _)| self.dir.join(name.to_string()));
        for path in next.into_iter().chain(segments) {
            self.disk.remove_file(&path).map_err(|source| Error::io("remove", &path, source))?;
        }
        Ok(())
    }

    fn append(&mut self, entries: &[Entry]) {
        if entries.is_empty() {
            return;
        }
        let (name, _) = self.files.back().expect("a log has a tail");
        let sequence = name.sequence;
        let mut index = self.index.lock();
        for entry in entries {
            // `last_index` is never below the last entry that recovery has returned, whatever the
            // files held, so a caller that continues from there cannot fail here.
            assert!(
                entry.index != 0 && entry.index <= self.last_index + 1,
                "entry {} would leave a gap after entry {}",
                entry.index,
                self.last_index
            );
            let offset = self.written + self.buffer.len() as u64;
            index.add_entry(entry.index, Place { sequence, offset, crc: self.crc });
            record::encode(&mut self.buffer, &mut self.crc, kind::ENTRY, entry);
            self.last_index = entry.index;
        }
    }

    /// Writes the buffer to the end of the tail.
    fn write(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        // Recovery relies on lengths that never cross a sector. The decoder rejects a frame that ends
        // elsewhere, so a log that was opened begins aligned too.
        assert!(
            self.written.is_multiple_of(8) && self.buffer.len().is_multiple_of(8),
            "{} bytes at offset {} are not whole frames",
            self.buffer.len(),
            self.written
        );
        // A write over synced records could tear what has been acknowledged.
        assert!(
            self.synced <= self.written,
            "a write at offset {} of a segment that is synced up to {}",
            self.written,
            self.synced
        );
        let result = self.tail().write_all_at(&self.buffer, self.written);
        self.check_io(result, "write")?;
        let (name, _) = self.files.back().expect("a log has a tail");
        self.last_write = Synced::after(name.sequence, self.written, &self.buffer);
        self.written += self.buffer.len() as u64;
        self.total += self.buffer.len() as u64;
        self.index.lock().set_tail_len(self.written);
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        Ok(())
    }

    /// Truncates the tail after its last record and begins the next segment.
    ///
    /// The first records of the new segment (running checksum, metadata, hard state) are written
    /// and synced under its temporary name before the rename, so that no segment exists without
    /// them.
    fn cut(&mut self) -> Result<(), Error> {
        self.write()?;
        let result = self.tail().set_len(self.written);
        self.check_io(result, "truncate")?;
        self.zeros = Zeros::new(self.written);
        self.sync()?;
        // Recovery accepts a torn record only in the last segment.
        assert!(
            self.buffer.is_empty() && self.synced == self.written,
            "a segment ends with {} of {} bytes synced and {} buffered",
            self.synced,
            self.written,
            self.buffer.len()
        );

        let next = self.preallocation().take();
        let (path, file) = next.map_err(|error| self.stop(error))?;
        let (old, _) = self.files.back().expect("a log has a tail");
        let name = SegmentName { sequence: old.sequence + 1, index: self.last_index + 1 };

        let mut head = Vec::new();
        record::encode_crc(&mut head, self.crc);
        self.metadata.encode(&mut head, &mut self.crc);
        if self.state != HardState::default() {
            record::encode(&mut head, &mut self.crc, kind::STATE, &self.state);
        }
        let result = file
            .write_all_at(&head, 0)
            .and_then(|()| if self.no_sync { Ok(()) } else { file.sync_data() });
        result.map_err(|source| self.stop(Error::io("write", &path, source)))?;
        let target = self.dir.join(name.to_string());
        let renamed = self.disk.rename(&path, &target).and_then(|()| self.disk.sync_dir(&self.dir));
        renamed.map_err(|source| self.stop(Error::io("rename", &path, source)))?;

        let file_len = file.len().unwrap_or(0);
        self.files.push_back((name, file));
        self.written = head.len() as u64;
        self.total += self.written;
        self.synced = self.written;
        self.zeros = Zeros::new(file_len);
        self.index.lock().add_segment(name, self.written);
        Ok(())
    }

    fn tail(&self) -> &dyn DiskFile {
        let (_, file) = self.files.back().expect("a log has a tail");
        &**file
    }

    /// Stops the log if an operation on the tail failed, and tries to truncate the tail to the part
    /// that is known to be durable.
    ///
    /// This is needed because the kernel marks the pages as clean after a failed fdatasync. Without
    /// the truncation, a process that restarts on this machine would read those pages from the
    /// cache and sync successfully, because there is nothing to write. It would then acknowledge
    /// further records, and the next power failure would lose them all.
    fn check_io(
        &mut self,
        result: std::io::Result<()>,
        operation: &'static str,
    ) -> Result<(), Error> {
        result.map_err(|source| {
            mark!("log is truncated after a failed write or sync");
            let _ = self.tail().set_len(self.synced);
            let (name, _) = self.files.back().expect("a log has a tail");
            let path = self.dir.join(name.to_string());
            self.stop(Error::io(operation, &path, source))
        })
    }

    fn stop(&mut self, error: Error) -> Error {
        self.stopped = Some(error.to_string());
        error
    }

    fn check(&self) -> Result<(), Error> {
        match &self.stopped {
            None => Ok(()),
            Some(reason) => Err(Error::Stopped { reason: reason.clone() }),
        }
    }
}

impl Drop for Wal {
    /// A preallocation that runs late must not touch the files of the next owner of the directory.
    fn drop(&mut self) {
        self.spare.lock().close();
    }
}

fn sync_dir_and_parent(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let parent = match dir.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    for dir in [dir, parent] {
        disk.sync_dir(dir).map_err(|source| Error::io("sync", dir, source))?;
    }
    Ok(())
}
