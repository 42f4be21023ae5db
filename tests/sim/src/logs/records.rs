//! Reads the records that a member writes to its WAL. `wal::record` has the format.

use std::path::Path;

use bytes::Bytes;
use platform::{Disk as _, DiskFile, OpenMode};
use prost::Message;
use raftpb::{Entry, HardState};
use testplatform::MemDisk;

use crate::cluster::WAL;

const ENTRY: i64 = 2;
const STATE: i64 = 3;
const SNAPSHOT: i64 = 5;

/// The records of interest.
pub(crate) enum Record {
    Entry(Entry),
    State(HardState),
    Snapshot { index: u64, term: u64 },
}

/// The bytes of a file that were written since its last sync.
#[derive(Default)]
pub(super) struct Unsynced {
    offset: u64,
    bytes: Vec<u8>,
    pub may_be_lost: bool,
}

#[derive(Message)]
struct Frame {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

#[derive(Message)]
struct Snapshot {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

impl Unsynced {
    /// Whether this offset was written before.
    pub(super) fn has(&self, offset: u64) -> bool {
        offset < self.offset + self.bytes.len() as u64
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        match offset.checked_sub(self.offset).filter(|kept| *kept <= self.bytes.len() as u64) {
            Some(kept) => self.bytes.truncate(kept as usize),
            None => *self = Unsynced { offset, ..Unsynced::default() },
        }
        self.bytes.extend(bytes);
    }

    /// Takes the records that have become durable.
    pub(super) fn take(&mut self, disk: &MemDisk, file: u64) -> Vec<Record> {
        if std::mem::take(&mut self.may_be_lost) {
            let mut found = vec![0; self.bytes.len()];
            let len = open(disk, file).and_then(|file| file.read_at(&mut found, self.offset).ok());
            let pairs = self.bytes.iter().zip(&found[..len.unwrap_or(0)]);
            let kept = pairs.take_while(|(written, found)| written == found).count();
            // The next start cuts off a part of a record.
            self.bytes.truncate(read(&self.bytes[..kept]).1);
        }
        let (records, len) = read(&self.bytes);
        self.bytes.drain(..len);
        self.offset += len as u64;
        records
    }
}

/// Returns the records of the whole frames with which these bytes begin, and the length of those.
pub(crate) fn read(bytes: &[u8]) -> (Vec<Record>, usize) {
    let mut records = Vec::new();
    let mut rest = bytes;
    while let Some((header, body)) = rest.split_first_chunk()
        && let len @ 1.. = u64::from_le_bytes(*header) as usize & ((1 << 56) - 1)
        && let Some((padded, next)) = body.split_at_checked(len.next_multiple_of(8))
        && let Ok(Frame { kind, data }) = Frame::decode(&padded[..len])
    {
        rest = next;
        records.extend(match kind {
            ENTRY => Entry::decode(data).ok().map(Record::Entry),
            STATE => HardState::decode(data).ok().map(Record::State),
            SNAPSHOT => {
                let snapshot = Snapshot::decode(data).ok();
                snapshot.map(|Snapshot { index, term }| Record::Snapshot { index, term })
            }
            _ => None,
        });
    }
    (records, bytes.len() - rest.len())
}

/// Opens the file of the WAL that has this inode.
pub(crate) fn open(disk: &MemDisk, inode: u64) -> Option<std::sync::Arc<dyn DiskFile>> {
    let mut paths =
        disk.read_dir(Path::new(WAL)).ok()?.into_iter().map(|name| Path::new(WAL).join(name));
    let path = paths.find(|path| disk.inode(path).is_ok_and(|found| found.number == inode))?;
    disk.open(&path, OpenMode::ReadWrite).ok()
}
