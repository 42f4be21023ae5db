//! Decoder that reads the records of consecutive segments in order.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, DiskFile, OpenMode};
use prost::Message;

use crate::error::Error;
use crate::names::SegmentName;
use crate::record::{
    FRAME_HEADER_BYTES, Record, declared_size, fits_head, fits_kind, frame_size, kind,
};

/// The largest unit that a disk writes atomically, as etcd assumes it.
const SECTOR_BYTES: u64 = 512;

/// Bytes per read call: large enough to make the cost of the call negligible, small enough for a
/// short log.
const READ_BYTES: usize = 256 * 1024;

/// A segment to read.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) name: SegmentName,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
    /// Bytes to read: the length of the file, or less if a writer has not written all of it yet.
    pub(crate) len: u64,
}

impl Segment {
    pub(crate) fn open(
        disk: &dyn Disk,
        dir: &Path,
        name: SegmentName,
        mode: OpenMode,
    ) -> Result<Segment, Error> {
        let path = dir.join(name.to_string());
        let file = disk.open(&path, mode).map_err(|source| Error::io("open", &path, source))?;
        let len = file.len().map_err(|source| Error::io("get the size of", &path, source))?;
        Ok(Segment { name, path, file, len })
    }
}

/// A record and its position.
#[derive(Debug)]
pub(crate) struct Located {
    pub(crate) kind: i64,
    pub(crate) data: Bytes,
    pub(crate) place: Place,
}

/// Position of a frame, and the running checksum before it, so that a decoder can start there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) sequence: u64,
    pub(crate) offset: u64,
    pub(crate) crc: u32,
}

/// The result of [`Decoder::next`].
#[derive(Debug)]
pub(crate) enum Step {
    Record(Located),
    /// The end of the last segment's records.
    End,
    /// The last segment ends in a record that was only partly written.
    Torn,
}

/// Reads the records of consecutive segments.
#[derive(Debug)]
pub(crate) struct Decoder {
    segments: Vec<Segment>,
    current: usize,
    offset: u64,
    crc: u32,
    /// Whether the last record was the first of its segment.
    expects_metadata: bool,
    buffer: Vec<u8>,
    /// Offset in the file at which the buffer begins.
    buffer_offset: u64,
}

impl Decoder {
    pub(crate) fn new(segments: Vec<Segment>) -> Decoder {
        Decoder {
            segments,
            current: 0,
            offset: 0,
            crc: 0,
            expects_metadata: false,
            buffer: Vec::new(),
            buffer_offset: 0,
        }
    }

    /// Starts at `place`, which is in the first segment.
    pub(crate) fn at(segments: Vec<Segment>, place: Place) -> Decoder {
        Decoder { offset: place.offset, crc: place.crc, ..Decoder::new(segments) }
    }

    /// The running checksum after the last record.
    pub(crate) fn crc(&self) -> u32 {
        self.crc
    }

    /// Offset in the current segment at which the last record ended.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// The current segment; after the end of the log, the last one.
    pub(crate) fn segment(&self) -> &Segment {
        &self.segments[self.current]
    }

    pub(crate) fn into_segments(self) -> Vec<Segment> {
        self.segments
    }

    pub(crate) fn next(&mut self) -> Result<Step, Error> {
        loop {
            if let Some(step) = self.next_in_segment()? {
                return Ok(step);
            }
            if self.is_last() {
                return Ok(Step::End);
            }
            self.current += 1;
            self.offset = 0;
            self.buffer.clear();
            self.buffer_offset = 0;
        }
    }

    /// Returns the next record of the current segment, or None at its end.
    fn next_in_segment(&mut self) -> Result<Option<Step>, Error> {
        let rest = self.segment().len.saturating_sub(self.offset);
        if rest == 0 {
            return Ok(None);
        }
        if rest < FRAME_HEADER_BYTES {
            return self.truncated(format!(
                "only {rest} bytes at the end of the file, and a frame header takes 8"
            ));
        }
        let length = self.read_header()?;
        if length == 0 {
            // A power failure can keep a sector and lose the one before it.
            if !(self.offset + FRAME_HEADER_BYTES).is_multiple_of(SECTOR_BYTES) {
                self.check_length()?;
            }
            return Ok(None);
        }
        let (record_bytes, pad) = frame_size(length);
        if record_bytes > rest - FRAME_HEADER_BYTES
            || pad > rest - FRAME_HEADER_BYTES - record_bytes
        {
            return self.beyond_end(record_bytes, rest - FRAME_HEADER_BYTES);
        }
        let offset = self.offset + FRAME_HEADER_BYTES;
        let bytes = Bytes::copy_from_slice(self.read(offset, record_bytes as usize)?);
        let record = match Record::decode(bytes.clone()) {
            Ok(record) => record,
            Err(error) => {
                return self.torn_or_corrupt(&bytes, "a record".into(), error.to_string());
            }
        };
        let place =
            Place { sequence: self.segment().name.sequence, offset: self.offset, crc: self.crc };
        let kind = record.kind.unwrap_or_default();
        let data = record.data.unwrap_or_default();
        let stored = record.crc.unwrap_or_default();
        if kind == kind::CRC {
            // The first record of a segment. The checksum is still zero in the segment where the
            // decoder started.
            if self.crc != 0 && stored != self.crc {
                return Err(self.corrupt(
                    format!("checksum {:08x} of the previous segment", self.crc),
                    format!("{stored:08x}"),
                ));
            }
            self.crc = stored;
        } else {
            let crc = crc32c::crc32c_append(self.crc, &data);
            if crc != stored {
                return self.torn_or_corrupt(
                    &bytes,
                    format!("data with checksum {stored:08x}"),
                    format!("{crc:08x}"),
                );
            }
            self.crc = crc;
        }
        if !(record_bytes + pad).is_multiple_of(8) {
            return Err(self.corrupt(
                "a frame that ends at a multiple of 8 bytes".into(),
                format!("{record_bytes} bytes with {pad} bytes of padding"),
            ));
        }
        self.check_kind(kind, &data)?;
        self.expects_metadata = self.offset == 0;
        self.offset = offset + record_bytes + pad;
        Ok(Some(Step::Record(Located { kind, data, place })))
    }

    /// The checksum does not cover the type of a record, so its position and its data must confirm it.
    fn check_kind(&self, kind: i64, data: &Bytes) -> Result<(), Error> {
        // A segment that was truncated to its beginning is continued without these two records.
        let (fits, expected) = if self.offset == 0 && fits_head(data) {
            (kind == kind::CRC, "the checksum that begins a segment")
        } else if self.expects_metadata && (kind == kind::METADATA || fits_head(data)) {
            (kind == kind::METADATA, "the metadata of a segment")
        } else {
            (fits_kind(kind, data), "an entry, a hard state or a snapshot with data of its type")
        };
        if fits {
            return Ok(());
        }
        Err(self.corrupt(expected.into(), format!("a record of type {kind}")))
    }

    /// Fails if the current frame has a complete record of another length than its header says. The
    /// checksum does not cover the header, and a damaged one can look like the end of the log or like
    /// a torn write. Either would drop records that were synced.
    fn check_length(&mut self) -> Result<(), Error> {
        let start = self.offset + FRAME_HEADER_BYTES;
        let rest = self.segment().len - start;
        let declared = declared_size(self.read(start, rest.min(SECTOR_BYTES) as usize)?);
        let Some(declared) = declared.filter(|declared| *declared <= rest) else { return Ok(()) };
        let Ok(record) = Record::decode(self.read(start, declared as usize)?) else {
            return Ok(());
        };
        if record.crc != Some(crc32c::crc32c_append(self.crc, &record.data.unwrap_or_default())) {
            return Ok(());
        }
        // A running member may have written the frame after its header was read.
        self.buffer.clear();
        let (record_bytes, _) = frame_size(self.read_header()?);
        if record_bytes == declared {
            Ok(())
        } else {
            Err(self.wrong_length(declared, record_bytes))
        }
    }

    fn wrong_length(&self, declared: u64, record_bytes: u64) -> Error {
        self.corrupt(
            format!("a frame for a record of {declared} bytes"),
            format!("one for {record_bytes}"),
        )
    }

    fn read_header(&mut self) -> Result<u64, Error> {
        let header = self.read(self.offset, FRAME_HEADER_BYTES as usize)?;
        Ok(u64::from_le_bytes(header.try_into().expect("eight bytes were read")))
    }

    /// Handles a frame that claims more bytes than the file has left. In the last segment the
    /// record may be torn; then the length in its own fields agrees with the frame. If they
    /// disagree, the frame's length is damaged, and truncating here would drop records that were
    /// synced.
    fn beyond_end(&mut self, record_bytes: u64, rest: u64) -> Result<Option<Step>, Error> {
        let in_sector = SECTOR_BYTES - (self.offset + FRAME_HEADER_BYTES) % SECTOR_BYTES;
        let prefix = self.read(self.offset + FRAME_HEADER_BYTES, rest.min(in_sector) as usize)?;
        if let Some(declared) = declared_size(prefix)
            && declared != record_bytes
        {
            return Err(self.wrong_length(declared, record_bytes));
        }
        self.check_length()?;
        self.truncated(format!(
            "a record of {record_bytes} bytes with only {rest} bytes left in the file"
        ))
    }

    fn truncated(&self, found: String) -> Result<Option<Step>, Error> {
        if self.may_be_torn() {
            return Ok(Some(Step::Torn));
        }
        let expected = if self.is_last() {
            "a complete record at the start of a segment"
        } else {
            "complete records, since another segment follows"
        };
        Err(self.corrupt(expected.into(), found))
    }

    /// Handles a record that does not match its checksum: it is torn if one of its sectors was
    /// never written, otherwise the file is damaged.
    fn torn_or_corrupt(
        &mut self,
        record: &[u8],
        expected: String,
        found: String,
    ) -> Result<Option<Step>, Error> {
        if self.may_be_torn() && has_zero_sector(record, self.offset + FRAME_HEADER_BYTES) {
            self.check_length()?;
            return Ok(Some(Step::Torn));
        }
        Err(self.corrupt(expected, found))
    }

    pub(crate) fn corrupt(&self, expected: String, found: String) -> Error {
        Error::Corrupt { file: self.segment().path.clone(), offset: self.offset, expected, found }
    }

    /// A segment gets its name after its first records are durable.
    fn may_be_torn(&self) -> bool {
        self.is_last() && self.offset > 0
    }

    fn is_last(&self) -> bool {
        self.current + 1 == self.segments.len()
    }

    /// Reads bytes of the current segment. The caller has checked that they lie within its length.
    fn read(&mut self, offset: u64, len: usize) -> Result<&[u8], Error> {
        let end = offset + len as u64;
        if offset < self.buffer_offset || end > self.buffer_offset + self.buffer.len() as u64 {
            let segment = &self.segments[self.current];
            let rest = usize::try_from(segment.len - offset).unwrap_or(usize::MAX);
            self.buffer.clear();
            self.buffer.resize(len.max(READ_BYTES).min(rest), 0);
            self.buffer_offset = offset;
            segment
                .file
                .read_exact_at(&mut self.buffer, offset)
                .map_err(|source| Error::io("read", &segment.path, source))?;
        }
        let start = (offset - self.buffer_offset) as usize;
        Ok(&self.buffer[start..start + len])
    }
}

/// Returns whether `record`, which begins at `offset`, has only zeros in its part of any one
/// sector.
fn has_zero_sector(mut record: &[u8], mut offset: u64) -> bool {
    while !record.is_empty() {
        let len = record.len().min((SECTOR_BYTES - offset % SECTOR_BYTES) as usize);
        let (sector, rest) = record.split_at(len);
        if sector.iter().all(|&byte| byte == 0) {
            return true;
        }
        record = rest;
        offset += len as u64;
    }
    false
}
