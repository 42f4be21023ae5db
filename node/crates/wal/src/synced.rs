//! The file `synced`, which notes how far the last segment is durable; see decision 89.
//!
//! etcd's format cannot distinguish a torn write from damage that leaves a sector of zeros. Below the
//! synced offset no write can be torn. The writer overwrites the note after each sync, but does not
//! sync it: after a power failure it is older, and so still a lower bound.
//!
//! ```text
//!  offset  bytes  content; numbers are little-endian
//!       0      4  "qws1"
//!       4      8  sequence number of the segment
//!      12      8  offset after the last synced byte that is not zero
//!      20     16  the bytes of the segment before that offset
//!      36      4  CRC-32C of all that precedes
//! ```
//!
//! A file with any other content is no note. etcd ignores the file, and only appends to the log.
//!
//! A copy or a restore can put a note next to an older state of the segment. So an early end of the log
//! is damage only if the segment shows that it once was longer: it ends in a broken record, or it has
//! the noted bytes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, DiskFile, OpenMode};

use crate::decode::Segment;
use crate::error::Error;
use crate::names::SYNCED;

const MAGIC: &[u8; 4] = b"qws1";
const LAST_BYTES: usize = 16;
const NOTE_BYTES: usize = 40;

/// How far a start searches the end of the records for bytes that are not zero.
const SEARCH_BYTES: u64 = 4096;

/// The end of the durable part of a segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Synced {
    sequence: u64,
    offset: u64,
    last: [u8; LAST_BYTES],
}

impl Synced {
    /// The end of `bytes`, which begin at `offset` of a segment. Zeros at their end are left out, because
    /// the unwritten part of a segment has those too.
    pub(crate) fn after(sequence: u64, offset: u64, bytes: &[u8]) -> Synced {
        let len = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        match bytes[..len].last_chunk() {
            Some(last) => Synced { sequence, offset: offset + len as u64, last: *last },
            None => Synced { sequence, offset: offset + bytes.len() as u64, last: [0; LAST_BYTES] },
        }
    }

    /// The end of the records of a segment, which is at `end`.
    pub(crate) fn of_segment(segment: &Segment, end: u64) -> Result<Synced, Error> {
        let start = end.saturating_sub(SEARCH_BYTES);
        let mut bytes = vec![0; (end - start) as usize];
        read(segment, &mut bytes, start)?;
        Ok(Synced::after(segment.name.sequence, start, &bytes))
    }

    /// Reads the note of a log, if it has one. To be called before the segments are opened, since a
    /// running member may write on.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Option<Synced> {
        let mut bytes = [0; NOTE_BYTES];
        disk.open(&dir.join(SYNCED), OpenMode::Read).ok()?.read_exact_at(&mut bytes, 0).ok()?;
        let (sequence, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (offset, rest) = rest.split_first_chunk()?;
        let synced = Synced {
            sequence: u64::from_le_bytes(*sequence),
            offset: u64::from_le_bytes(*offset),
            last: *rest.first_chunk()?,
        };
        (synced.encode() == bytes).then_some(synced)
    }

    /// Fails if the readable records of the last segment, which end at `end`, lack synced ones.
    pub(crate) fn check(&self, segment: &Segment, end: u64, is_torn: bool) -> Result<(), Error> {
        let ends_early = segment.name.sequence == self.sequence && end < self.offset;
        if !ends_early || !(is_torn || self.is_in(segment)?) {
            return Ok(());
        }
        Err(Error::Corrupt {
            file: segment.path.clone(),
            offset: end,
            expected: format!("the records that were synced, up to offset {}", self.offset),
            found: if is_torn { "a broken record" } else { "a length of zero" }.into(),
        })
    }

    fn is_in(&self, segment: &Segment) -> Result<bool, Error> {
        let mut found = [0; LAST_BYTES];
        if self.last == found || !(LAST_BYTES as u64..=segment.len).contains(&self.offset) {
            return Ok(false);
        }
        read(segment, &mut found, self.offset - LAST_BYTES as u64)?;
        Ok(found == self.last)
    }

    fn encode(&self) -> [u8; NOTE_BYTES] {
        let mut bytes = [0; NOTE_BYTES];
        bytes[..4].copy_from_slice(MAGIC);
        bytes[4..12].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[12..20].copy_from_slice(&self.offset.to_le_bytes());
        bytes[20..36].copy_from_slice(&self.last);
        let crc = crc32c::crc32c(&bytes[..36]);
        bytes[36..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }
}

/// The file. The log works without it, as on a full disk, so its errors stop nothing.
#[derive(Debug)]
pub(crate) struct Note {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Created by the first sync, so that a refused start adds no file.
    file: Option<Arc<dyn DiskFile>>,
}

impl Note {
    /// Replaces an existing note durably. It may be ahead of a restored log, and after a power failure
    /// it would make a torn write look like damage.
    pub(crate) fn begin(disk: &Arc<dyn Disk>, dir: &Path, synced: Synced) -> Note {
        let path = dir.join(SYNCED);
        let replace = || -> io::Result<_> {
            let file = disk.open(&path, OpenMode::ReadWrite)?;
            file.write_all_at(&synced.encode(), 0)?;
            file.sync_data()?;
            Ok(file)
        };
        let file = replace().inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                let _ = disk.remove_file(&path);
            }
        });
        Note { disk: disk.clone(), path, file: file.ok() }
    }

    /// Notes a sync that has succeeded. After an error the earlier note stays, which is a lower bound.
    pub(crate) fn write(&mut self, synced: Synced) {
        if self.file.is_none() {
            self.file = self.disk.open(&self.path, OpenMode::Create).ok();
        }
        if let Some(file) = &self.file {
            let _ = file.write_all_at(&synced.encode(), 0);
        }
    }
}

fn read(segment: &Segment, buffer: &mut [u8], offset: u64) -> Result<(), Error> {
    let result = segment.file.read_exact_at(buffer, offset);
    result.map_err(|source| Error::io("read", &segment.path, source))
}
