//! Recovery: reads a log from its files, to continue it or only to inspect it.
//!
//! Recovery starts from a snapshot. It reads the records in order, from the segment that the index
//! of the snapshot selects.
//!
//! - An entry replaces the entry of the same index and all entries after it. This also applies to
//!   an entry that the snapshot covers: it replaces all entries read so far. (etcd skips such an
//!   entry and keeps the later ones; after a restart it can hold entries that were replaced.)
//! - An entry whose index is more than one beyond the last entry is an error.
//! - The last state record is valid.
//! - The log must have a record of the snapshot with the same term.
//! - If the term of a snapshot record differs from that of the entry at its index, the snapshot was
//!   received from a leader. Once a state commits it, it replaces all entries before it in the log,
//!   also those with a higher index. etcd keeps these entries.
//! - A snapshot record is valid if its index is not beyond the commit index of the last state. The
//!   record is written after the snapshot file is durable, so every valid snapshot has its file.
//! - etcd starts from the last valid record, so a member does not record its own snapshot after it
//!   has received a newer one.
//!
//! # Torn tail
//!
//! A record in the last segment, other than its first, is torn if
//!
//! - the file ends within its frame, and the record's own fields do not contradict the length of
//!   the frame; or
//! - it cannot be decoded or its checksum is wrong, and its part of some 512-byte sector is all
//!   zeros.
//!
//! A complete record behind a wrong length is damaged, not torn.
//!
//! A torn segment is copied to `.broken` and truncated before that frame. After a torn write, no
//! record in the removed part was acknowledged. The format cannot distinguish that from damage to a
//! record whose own data has a sector of zeros, so the log must also reach the offset in the file
//! `synced`, and the index that the database has applied. Both are checked before anything is changed.
//!
//! When a log is opened for writing, everything after its last record is cleared to zeros, and the
//! segment, its directory and the parent directory are synced before the first write. So a record
//! never partly overwrites the remains of an older one, and a power failure cannot remove records
//! that recovery has read.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use marks::mark;
use platform::{Disk, DiskFile, OpenMode};
use prost::Message;
use raftpb::{Entry, EntryType, HardState};

use crate::decode::{Decoder, Segment, Step};
use crate::error::Error;
use crate::index::Index;
use crate::names::{self, SegmentName};
use crate::record::{Metadata, SnapshotRecord, kind};
use crate::synced::Synced;

/// The contents of a log after a snapshot.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Recovered {
    pub metadata: Metadata,
    /// The last hard state; default if none was saved.
    pub hard_state: HardState,
    /// Entries after the snapshot, without a gap. The leader may still replace those beyond
    /// `hard_state.commit`.
    pub entries: Vec<Entry>,
    /// The torn tail that was cut off, if there was one.
    pub repaired: Option<Repair>,
}

/// The repair of a torn tail: its last record was only partly written, and so never acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    pub file: PathBuf,
    /// Length of the file after the repair.
    pub offset: u64,
    /// Copy of the file before the repair.
    pub copy: PathBuf,
}

/// The end of the log, from which the writer continues.
pub(crate) struct Tail {
    pub(crate) segments: Vec<Segment>,
    /// End of the last record in the last segment.
    pub(crate) offset: u64,
    pub(crate) crc: u32,
    pub(crate) torn: bool,
    pub(crate) last_index: u64,
    pub(crate) index: Index,
}

/// Reads the log after `after` without locking or changing any file, and ignores a torn tail. For
/// tools, also on the log of a running member.
pub fn read(disk: &dyn Disk, dir: &Path, after: &SnapshotRecord) -> Result<Recovered, Error> {
    let synced = Synced::read(disk, dir);
    let segments = open_segments(disk, dir, after.index, OpenMode::Read)?;
    Ok(replay(segments, dir, after, synced)?.0)
}

/// Returns the snapshot records that are not beyond the committed index, oldest first (etcd's
/// `ValidSnapshotEntries`). A record beyond it belongs to a snapshot that was received but not yet
/// committed.
pub fn valid_snapshots(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotRecord>, Error> {
    snapshots(disk, dir, Abandoned::Keep)
}

/// Returns the record from which a member starts. `has_database` says whether it has a database with
/// at least this applied index.
///
/// That is the newest record, which is not always the last one: etcd and earlier versions may write
/// their own snapshot after they have received a newer one. An abandoned record is passed over only
/// if its database is missing, because a start from it releases the earlier segments.
pub fn start_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    has_database: impl Fn(u64) -> bool,
) -> Result<SnapshotRecord, Error> {
    let newest =
        |records: Vec<SnapshotRecord>| records.into_iter().max_by_key(|record| record.index);
    let record = newest(valid_snapshots(disk, dir)?).unwrap_or_default();
    if has_database(record.index) {
        return Ok(record);
    }
    let earlier = newest(snapshots(disk, dir, Abandoned::Skip)?);
    Ok(earlier.filter(|earlier| has_database(earlier.index)).unwrap_or(record))
}

/// Whether the log has every entry from the first, and these turn an empty database into that of each
/// of its snapshots.
///
/// Only an empty database is a safe beginning. Nothing proves that an old one came from this log: a
/// backup of the cluster's predecessor has the same IDs, and may have the same index and term.
pub fn is_complete(disk: &dyn Disk, dir: &Path) -> bool {
    let Ok(log) = read(disk, dir, &SnapshotRecord::default()) else { return false };
    valid_snapshots(disk, dir)
        .is_ok_and(|records| records.iter().all(|record| leads_to(&log.entries, record)))
}

/// Whether the entries from the first one on give the database of a snapshot.
///
/// They do not if that was received, or made by a restore, a mirror or a recovery: the log then has a
/// gap or another term at its index. Only etcdutl writes entries up to a restored snapshot, which are
/// the conf changes of a first start.
fn leads_to(entries: &[Entry], snapshot: &SnapshotRecord) -> bool {
    let entries = &entries[..entries.partition_point(|entry| entry.index <= snapshot.index)];
    let is_normal = |entry: &Entry| entry.entry_type == i32::from(EntryType::EntryNormal);
    let is_at_snapshot = |last: &Entry| (last.index, last.term) == (snapshot.index, snapshot.term);
    snapshot.index == 0
        || entries.last().is_some_and(is_at_snapshot) && entries.iter().any(is_normal)
}

/// What to do with the record of a received snapshot that never took effect: the process ended
/// before the hard state that commits it, and the next one got the entries instead. The record looks
/// valid once those are committed.
#[derive(Clone, Copy, PartialEq)]
enum Abandoned {
    Keep,
    Skip,
}

fn snapshots(
    disk: &dyn Disk,
    dir: &Path,
    abandoned: Abandoned,
) -> Result<Vec<SnapshotRecord>, Error> {
    /// A running member may purge a segment after this function listed it and before it opens it.
    const ATTEMPTS_MAX: usize = 3;
    let mut attempt = 1;
    loop {
        match snapshots_once(disk, dir, abandoned) {
            Err(Error::Io { source, .. })
                if source.kind() == io::ErrorKind::NotFound && attempt < ATTEMPTS_MAX =>
            {
                attempt += 1;
            }
            result => return result,
        }
    }
}

fn snapshots_once(
    disk: &dyn Disk,
    dir: &Path,
    abandoned: Abandoned,
) -> Result<Vec<SnapshotRecord>, Error> {
    let names = names::list(disk, dir)?;
    let mut segments = Vec::new();
    for &name in names::consecutive(&names) {
        segments.push(Segment::open(disk, dir, name, OpenMode::Read)?);
    }
    let mut decoder = Decoder::new(segments);
    let mut snapshots = Vec::new();
    let mut state = HardState::default();
    while let Step::Record(record) = decoder.next()? {
        match record.kind {
            kind::SNAPSHOT => snapshots.push(decode_snapshot(&decoder, record.data)?),
            kind::STATE => state = decode_state(&decoder, record.data)?,
            kind::ENTRY if abandoned == Abandoned::Skip => {
                let entry = decode_entry(&decoder, record.data)?;
                snapshots.retain(|snapshot| snapshot.index < entry.index);
            }
            _ => {}
        }
    }
    snapshots.retain(|snapshot| snapshot.index <= state.commit);
    Ok(snapshots)
}

pub(crate) fn open_segments(
    disk: &dyn Disk,
    dir: &Path,
    index: u64,
    mode: OpenMode,
) -> Result<Vec<Segment>, Error> {
    let names = names::list(disk, dir)?;
    let names = names::from_index(dir, &names, index)?;
    names.into_iter().map(|name| Segment::open(disk, dir, name, mode)).collect()
}

/// Reads all records of the segments and applies etcd's rules.
pub(crate) fn replay(
    segments: Vec<Segment>,
    dir: &Path,
    after: &SnapshotRecord,
    synced: Option<Synced>,
) -> Result<(Recovered, Tail), Error> {
    let mut recovered = Recovered::default();
    let mut metadata = None;
    let mut index = Index::default();
    let mut last_index = 0;
    let mut snapshot_seen = false;
    let mut replaced = Replaced::default();
    for segment in &segments {
        index.add_segment(segment.name, segment.len);
    }
    let mut decoder = Decoder::new(segments);
    let torn = loop {
        let record = match decoder.next()? {
            Step::Record(record) => record,
            Step::End => break false,
            Step::Torn => break true,
        };
        match record.kind {
            kind::ENTRY => {
                let entry = decode_entry(&decoder, record.data)?;
                last_index = entry.index;
                index.add_entry(entry.index, record.place);
                // An entry replaces the earlier entry of the same index and all entries after it,
                // also if the snapshot covers the entry itself. etcd keeps the later entries in
                // that case: with entries 2 and 3 of term 1, then entry 2 of term 2 and a snapshot
                // at 2, entry 3 of term 1 is back after a restart. The term of the last entry is
                // then too low, and the member may vote for a leader that lacks the committed entry
                // 2.
                if entry.index <= after.index {
                    recovered.entries.clear();
                }
                replaced.entry(&entry, after);
                if let Some(position) = entry.index.checked_sub(after.index + 1) {
                    let entries = &mut recovered.entries;
                    if position > entries.len() as u64 {
                        return Err(Error::EntryMissing {
                            file: decoder.segment().path.clone(),
                            offset: record.place.offset,
                            expected: after.index + 1 + entries.len() as u64,
                            found: entry.index,
                        });
                    }
                    entries.truncate(position as usize);
                    entries.push(entry);
                }
            }
            kind::STATE => {
                recovered.hard_state = decode_state(&decoder, record.data)?;
                if replaced.state(&recovered.hard_state, after) {
                    mark!("replay drops entries that a received snapshot replaced");
                    recovered.entries.clear();
                }
            }
            kind::METADATA => {
                let found = Metadata::decode(record.data)
                    .map_err(|error| decoder.corrupt("metadata".into(), error.to_string()))?;
                let expected = *metadata.get_or_insert(found);
                if expected != found {
                    return Err(metadata_conflict(&decoder, expected, found));
                }
            }
            kind::SNAPSHOT => {
                let snapshot = decode_snapshot(&decoder, record.data)?;
                if snapshot.index == after.index {
                    if snapshot.term != after.term {
                        return Err(Error::SnapshotMismatch {
                            index: after.index,
                            expected: after.term,
                            found: snapshot.term,
                        });
                    }
                    snapshot_seen = true;
                    replaced.snapshot(after);
                }
                last_index = last_index.max(snapshot.index);
            }
            _ => {}
        }
    };
    // Before the other checks, because lost records are the cause of whatever else is missing.
    if let Some(synced) = synced {
        synced.check(decoder.segment(), decoder.offset(), torn)?;
    }
    if !snapshot_seen {
        return Err(Error::SnapshotNotFound { index: after.index, term: after.term });
    }
    recovered.metadata = metadata.ok_or_else(|| Error::Corrupt {
        file: dir.to_owned(),
        offset: 0,
        expected: "a metadata record at the start of a segment".into(),
        found: "none".into(),
    })?;
    // The writer increments the sequence for its next segment.
    if decoder.segment().name.sequence > u64::MAX >> 1 {
        return Err(Error::Corrupt {
            file: decoder.segment().path.clone(),
            offset: 0,
            expected: "a name whose sequence number is below 2^63".into(),
            found: decoder.segment().name.to_string(),
        });
    }
    let offset = decoder.offset();
    let crc = decoder.crc();
    let tail = Tail {
        segments: decoder.into_segments(),
        offset,
        crc,
        torn,
        // The last record can be an entry that the snapshot covers.
        last_index: last_index.max(after.index),
        index,
    };
    Ok((recovered, tail))
}

/// Decides whether a received snapshot has replaced the entries after its index.
///
/// A member that was the leader of a minority can hold more entries than the snapshot covers. raft
/// drops all of them when it restores the snapshot, but the log on disk only gets the snapshot
/// record. If a restart kept those entries, the member would have a log that no member ever had: it
/// may end in an older term than the snapshot, and then this member could vote for a leader that
/// lacks committed entries. (etcd keeps them.)
///
/// A snapshot that this member took itself replaces nothing: the log has the same term at its
/// index. A received snapshot takes effect with the hard state that commits it. If the process
/// ended between the two records, the member continued with the old log, and may have received the
/// snapshot again later.
#[derive(Default)]
struct Replaced {
    /// Term of the log at the snapshot's index.
    term: Option<u64>,
    /// The log has a record of a received snapshot, but no hard state that commits it yet.
    pending: bool,
    /// After that record, the log has a new entry at the index that follows the snapshot.
    continued: bool,
}

impl Replaced {
    fn entry(&mut self, entry: &Entry, after: &SnapshotRecord) {
        if entry.index <= after.index {
            self.term = (entry.index == after.index).then_some(entry.term);
            self.pending = false;
        }
        self.continued |= entry.index == after.index + 1;
    }

    fn snapshot(&mut self, after: &SnapshotRecord) {
        if self.term.is_some_and(|term| term != after.term) {
            self.pending = true;
            self.continued = false;
        }
    }

    /// Returns whether the caller must drop the entries read so far.
    fn state(&mut self, state: &HardState, after: &SnapshotRecord) -> bool {
        if !self.pending || state.commit < after.index {
            return false;
        }
        self.pending = false;
        self.term = Some(after.term);
        !self.continued
    }
}

/// Locks the segments against any other member, etcd's included.
pub(crate) fn lock(segments: &[Segment]) -> Result<(), Error> {
    for segment in segments {
        let locked = segment.file.try_lock_exclusive();
        if !locked.map_err(|source| Error::io("lock", &segment.path, source))? {
            return Err(Error::Locked { file: segment.path.clone() });
        }
    }
    Ok(())
}

/// Fails if the log, whose last entry is `last`, lacks entries up to `durable`.
pub(crate) fn check_reaches(tail: &Tail, last: u64, durable: u64) -> Result<(), Error> {
    if last >= durable {
        return Ok(());
    }
    if !tail.torn {
        return Err(Error::Behind { last, durable });
    }
    Err(Error::Corrupt {
        file: tail.segments.last().expect("a log has a segment").path.clone(),
        offset: tail.offset,
        expected: format!("the entries up to {durable}, which the database has applied"),
        found: "a broken record".into(),
    })
}

/// Prepares the last segment for writing: clears everything after its last record to preallocated
/// zeros. [`sync_tail`] must follow.
///
/// Those bytes were never acknowledged, but they must be cleared durably before the next write. If
/// a later power failure left half of a new record over half of an old one, no sector of it would
/// be zero, and the torn write would look like damage.
pub(crate) fn clear_after_tail(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    tail: &Tail,
) -> Result<Option<Repair>, Error> {
    let segment = tail.segments.last().expect("a log has a segment");
    let repair =
        if tail.torn { Some(copy_segment(&**disk, dir, segment, tail.offset)?) } else { None };
    let failed = |source| Error::io("clear the end of", &segment.path, source);
    if tail.offset < segment.len {
        segment.file.set_len(tail.offset).map_err(failed)?;
        // A torn segment is not preallocated again, as in etcd's repair.
        if !tail.torn {
            segment.file.allocate(tail.offset, segment.len - tail.offset).map_err(failed)?;
        }
    }
    Ok(repair)
}

/// Makes the last segment durable, of which the entries up to `durable` already are.
///
/// Its records may be only in the page cache, if the previous process ended between a write and its
/// sync. If that sync has failed, the kernel has marked their pages as clean, and another one would
/// succeed without writing them. Writing the same bytes marks them as dirty.
pub(crate) fn sync_tail(tail: &Tail, durable: u64) -> Result<(), Error> {
    let segment = tail.segments.last().expect("a log has a segment");
    copy_bytes(segment, &*segment.file, tail.index.tail_offset(durable)..tail.offset)
        .map_err(|source| Error::io("rewrite the end of", &segment.path, source))?;
    segment.file.sync_data().map_err(|source| Error::io("sync", &segment.path, source))
}

fn copy_segment(
    disk: &dyn Disk,
    dir: &Path,
    segment: &Segment,
    offset: u64,
) -> Result<Repair, Error> {
    mark!("torn tail of the log is cut off");
    let copy = dir.join(format!("{}.broken", segment.name));
    let failed = |source| Error::io("write", &copy, source);
    let target = disk.open(&copy, OpenMode::Create).map_err(failed)?;
    target.set_len(0).map_err(failed)?;
    copy_bytes(segment, &*target, 0..segment.len).map_err(failed)?;
    target.set_len(segment.len).map_err(failed)?;
    target.sync_all().map_err(failed)?;
    Ok(Repair { file: segment.path.clone(), offset, copy })
}

fn copy_bytes(segment: &Segment, target: &dyn DiskFile, range: Range<u64>) -> io::Result<()> {
    const COPY_BYTES: usize = 1 << 20;
    let mut buffer = vec![0; COPY_BYTES];
    let mut done = range.start;
    while done < range.end {
        let piece = &mut buffer[..(range.end - done).min(COPY_BYTES as u64) as usize];
        segment.file.read_exact_at(piece, done)?;
        // Zeros are not written, so that the copy stays a sparse file.
        if piece.iter().any(|&byte| byte != 0) {
            target.write_all_at(piece, done)?;
        }
        done += piece.len() as u64;
    }
    Ok(())
}

fn decode_entry(decoder: &Decoder, data: Bytes) -> Result<Entry, Error> {
    let entry = Entry::decode(data)
        .map_err(|error| decoder.corrupt("an entry".into(), error.to_string()))?;
    if entry.index == 0 || entry.index == u64::MAX {
        return Err(
            decoder.corrupt("an entry with a valid index".into(), format!("index {}", entry.index))
        );
    }
    Ok(entry)
}

fn decode_state(decoder: &Decoder, data: Bytes) -> Result<HardState, Error> {
    HardState::decode(data)
        .map_err(|error| decoder.corrupt("a hard state".into(), error.to_string()))
}

fn decode_snapshot(decoder: &Decoder, data: Bytes) -> Result<SnapshotRecord, Error> {
    let snapshot = SnapshotRecord::decode(data)
        .map_err(|error| decoder.corrupt("a snapshot record".into(), error.to_string()))?;
    if snapshot.index == u64::MAX {
        return Err(
            decoder.corrupt("a snapshot with a valid index".into(), format!("index {}", u64::MAX))
        );
    }
    Ok(snapshot)
}

fn metadata_conflict(decoder: &Decoder, expected: Metadata, found: Metadata) -> Error {
    let show =
        |metadata: Metadata| format!("{:x} of cluster {:x}", metadata.node_id, metadata.cluster_id);
    Error::MetadataConflict {
        file: decoder.segment().path.clone(),
        expected: show(expected),
        found: show(found),
    }
}

/// Returns the names and files of the segments, for the writer.
pub(crate) fn into_files(
    segments: Vec<Segment>,
) -> impl Iterator<Item = (SegmentName, Arc<dyn DiskFile>)> {
    segments.into_iter().map(|segment| (segment.name, segment.file))
}
