//! Reader for old entries, usable while the log is being written.
//!
//! A follower that was unreachable for long needs entries that the leader no longer has in memory.
//! The writer keeps a sparse index in memory: every 64 KiB a *mark* with the index of an entry and
//! the position of its frame. A read begins at the last mark before the first requested entry, so
//! its cost depends on the number of entries read, not on their position in the log.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use platform::{Disk, OpenMode};
use prost::Message;
use raftpb::Entry;

use crate::decode::{Decoder, Place, Segment, Step};
use crate::error::Error;
use crate::names::SegmentName;
use crate::record::kind;

/// Bytes between marks. A read fetches at most this much more than it returns; a full segment has a
/// thousand marks, which take 32 KB of memory.
const MARK_BYTES: u64 = 64 * 1024;

/// The positions of entries in the segments.
///
/// Marks are ordered by index and by position: when an entry overwrites others, the marks of those
/// are removed. So no entry with a lower index follows a mark.
#[derive(Debug, Default)]
pub(crate) struct Index {
    segments: VecDeque<(SegmentName, u64)>,
    marks: VecDeque<Mark>,
    last: u64,
}

#[derive(Debug, Clone, Copy)]
struct Mark {
    index: u64,
    place: Place,
}

impl Index {
    /// Adds a segment of which `len` bytes can be read.
    pub(crate) fn add_segment(&mut self, name: SegmentName, len: u64) {
        self.segments.push_back((name, len));
    }

    /// Sets how many bytes of the last segment can be read.
    pub(crate) fn set_tail_len(&mut self, len: u64) {
        if let Some((_, tail)) = self.segments.back_mut() {
            *tail = len;
        }
    }

    pub(crate) fn add_entry(&mut self, index: u64, place: Place) {
        let mut due = true;
        if index <= self.last {
            while self.marks.back().is_some_and(|mark| mark.index >= index) {
                self.marks.pop_back();
            }
        } else if index > self.last + 1 {
            // A received snapshot left a gap: followers cannot use the entries before it.
            self.marks.clear();
        } else if let Some(mark) = self.marks.back() {
            due = mark.place.sequence != place.sequence
                || place.offset - mark.place.offset >= MARK_BYTES;
        }
        if due {
            self.marks.push_back(Mark { index, place });
        }
        self.last = index;
    }

    /// Removes the segments before this one, after their files were removed.
    pub(crate) fn remove_before(&mut self, sequence: u64) {
        while self.segments.front().is_some_and(|(name, _)| name.sequence < sequence) {
            self.segments.pop_front();
        }
        while self.marks.front().is_some_and(|mark| mark.place.sequence < sequence) {
            self.marks.pop_front();
        }
    }

    /// Returns an offset in the last segment that is at or before the entry with this index.
    pub(crate) fn tail_offset(&self, index: u64) -> u64 {
        let mark = self.marks.iter().rfind(|mark| mark.index <= index);
        match (mark, self.segments.back()) {
            (Some(mark), Some((tail, _))) if mark.place.sequence == tail.sequence => {
                mark.place.offset
            }
            _ => 0,
        }
    }

    /// Returns the part of the log to read for `from..to`. It ends at the first mark at or after
    /// `to`, or at an earlier one that lies more than `bytes_max` after the start.
    fn find(&self, from: u64, to: u64, bytes_max: u64) -> Option<Span> {
        let after = self.marks.partition_point(|mark| mark.index <= from);
        let start = self.marks.get(after.checked_sub(1)?)?.place;
        let enough =
            after.saturating_add(usize::try_from(bytes_max / MARK_BYTES + 1).unwrap_or(usize::MAX));
        let end = self.marks.get(enough.min(self.marks.partition_point(|mark| mark.index < to)));
        let last = end.map_or(u64::MAX, |mark| mark.place.sequence);
        let segments = self
            .segments
            .iter()
            .filter(|(name, _)| (start.sequence..=last).contains(&name.sequence))
            .copied();
        Some(Span {
            start,
            end: end.map(|mark| mark.place),
            to: end.map_or(to, |mark| mark.index.min(to)),
            segments: segments.collect(),
        })
    }
}

/// A part of the log; all entries below `to` lie before `end`.
struct Span {
    start: Place,
    end: Option<Place>,
    to: u64,
    segments: Vec<(SegmentName, u64)>,
}

/// Reads entries while the log is being written. Cheap to clone; usable from any thread.
#[derive(Debug, Clone)]
pub struct Reader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    index: Arc<Mutex<Index>>,
}

impl Reader {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, index: Arc<Mutex<Index>>) -> Reader {
        Reader { disk, dir: dir.to_owned(), index }
    }

    /// Returns entries `from..to`, in order, without a gap and beginning with `from`: at least one,
    /// and no more than `bytes_max` encoded bytes. Returns fewer if the writer has not written the
    /// others yet, or if the sparse index ends the read earlier; the caller then asks for the rest.
    /// Returns [`Error::Unavailable`] if the files do not hold the first entry.
    pub fn entries(&self, from: u64, to: u64, bytes_max: u64) -> Result<Vec<Entry>, Error> {
        let unavailable = || Error::Unavailable { from };
        if from >= to {
            return Ok(Vec::new());
        }
        let Span { start, end, to, segments } =
            self.index.lock().find(from, to, bytes_max).ok_or_else(unavailable)?;
        let mut open = Vec::with_capacity(segments.len());
        for (name, len) in segments {
            match Segment::open(&*self.disk, &self.dir, name, OpenMode::Read) {
                // A full segment is truncated after its last write, so the file may be shorter.
                Ok(segment) => open.push(Segment { len: len.min(segment.len), ..segment }),
                // Purged since `find` returned.
                Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                    return Err(unavailable());
                }
                Err(error) => return Err(error),
            }
        }
        let mut decoder = Decoder::at(open, start);
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let record = match decoder.next()? {
                Step::Record(record) => record,
                Step::End => break,
                // The length in the index covers complete records only.
                Step::Torn => {
                    return Err(decoder.corrupt("a complete record".into(), "a torn one".into()));
                }
            };
            if end == Some(record.place) {
                break;
            }
            if record.kind != kind::ENTRY {
                continue;
            }
            let entry = Entry::decode(record.data)
                .map_err(|error| decoder.corrupt("an entry".into(), error.to_string()))?;
            if entry.index < from || entry.index >= to {
                // An entry below `from` replaces all entries read so far. It cannot have an index
                // below that of the mark at which this read began: see `Index`.
                if entry.index < from {
                    entries.clear();
                }
                continue;
            }
            entries.truncate((entry.index - from) as usize);
            if entries.len() as u64 == entry.index - from {
                entries.push(entry);
            }
        }
        limit(&mut entries, bytes_max);
        if entries.is_empty() { Err(unavailable()) } else { Ok(entries) }
    }
}

/// Keeps the first entry, and the following ones that fit into `bytes_max`.
pub(super) fn limit(entries: &mut Vec<Entry>, bytes_max: u64) {
    let mut bytes = 0u64;
    let fit = entries.iter().take_while(|entry| {
        bytes = bytes.saturating_add(entry.encoded_len() as u64);
        bytes <= bytes_max
    });
    let fit = fit.count().max(1);
    entries.truncate(fit);
}
