//! Builds an index from records in any order: sorts them by key in runs that fit into the
//! processor's cache, and merges these. Inserting them into a large tree would miss that cache several
//! times for each record.
//!
//! In a run, each record has the length that its key shares with the previous one and that of the
//! rest, the rest, and its numbers; all as varints.

use std::cmp::Reverse;
use std::collections::binary_heap::{BinaryHeap, PeekMut};
use std::mem::take;
use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::entry::{Entry, Origin, Put};
use super::tree::Builder;
use super::{Index, sub_of};
use crate::record::RecordHead;
use crate::{RecordKey, Revision};

/// A run ends when its records take this many bytes before they are sorted.
const RUN_BYTES: usize = if cfg!(test) { 16 << 10 } else { 8 << 20 };

/// A run is freed in blocks of this size while the index grows.
const BLOCK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 32 << 10 };

/// A record without its key and value. The order is that of the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    main: i64,
    sub: u32,
    tombstone: bool,
    created: i64,
    version: i64,
    lease: i64,
    source: usize,
}

/// Blocks, of which the first is at the end.
type Run = Vec<Box<[u8]>>;

#[derive(Debug, Default)]
pub(crate) struct Runs {
    sorted: Vec<Run>,
    sorted_bytes: usize,
    /// The next run, with the positions of its keys in `keys`.
    unsorted: Vec<(Range<usize>, Record)>,
    keys: Vec<u8>,
}

impl Runs {
    /// `source` is for the filter of [`Runs::merge`].
    pub(crate) fn push(&mut self, at: RecordKey, head: &RecordHead<'_>, source: usize) {
        let record = Record {
            main: at.revision.main,
            sub: sub_of(at.revision),
            tombstone: at.tombstone,
            created: head.created,
            version: head.version,
            lease: head.lease,
            source,
        };
        let start = self.keys.len();
        self.keys.extend_from_slice(head.key);
        self.unsorted.push((start..self.keys.len(), record));
        if self.keys.len() + size_of_val(&self.unsorted[..]) >= RUN_BYTES {
            self.end_run();
        }
    }

    /// The memory of all runs that have ended.
    pub(crate) fn bytes(&self) -> usize {
        self.sorted_bytes
    }

    fn end_run(&mut self) {
        let keyed = (self.unsorted.iter()).map(|(key, record)| (&self.keys[key.clone()], record));
        let mut records: Vec<_> = keyed.collect();
        records.sort_unstable();
        let (mut run, mut block, mut previous) = (Run::new(), Vec::new(), &[][..]);
        for (key, record) in records {
            if block.len() >= BLOCK_BYTES {
                run.push(block.as_slice().into());
                block.clear();
            }
            let shared = previous.iter().zip(key).take_while(|(a, b)| a == b).count();
            encode_varint(shared as u64, &mut block);
            encode_varint((key.len() - shared) as u64, &mut block);
            block.extend_from_slice(&key[shared..]);
            record.encode(&mut block);
            previous = key;
        }
        run.extend((!block.is_empty()).then(|| block.into()));
        run.reverse();
        self.sorted_bytes += run.iter().map(|block| block.len()).sum::<usize>();
        self.sorted.push(run);
        self.unsorted.clear();
        self.keys.clear();
    }

    /// Returns the index of the records whose source `is_used`, the revision of the last one, and the
    /// keys with a lease.
    pub(crate) fn merge(
        parts: Vec<Runs>,
        is_used: &dyn Fn(usize) -> bool,
    ) -> (Index, i64, Vec<(Bytes, i64)>) {
        let mut readers = BinaryHeap::new();
        for mut part in parts {
            part.end_run();
            for run in part.sorted {
                let mut reader = Box::new(Reader {
                    run,
                    ..Reader::default()
                });
                readers.extend(reader.advance(is_used).map(|()| Reverse(reader)));
            }
        }
        let mut merged = Merged::default();
        while let Some(mut first) = readers.peek_mut() {
            merged.push(&first.0.key, first.0.record);
            if first.0.advance(is_used).is_none() {
                PeekMut::pop(first);
            }
        }
        merged.end_key();
        let index = Index::built(merged.builder, merged.last_main);
        (index, merged.last_main, merged.leases)
    }
}

impl Record {
    fn encode(&self, bytes: &mut Vec<u8>) {
        for number in [
            self.main as u64,
            u64::from(self.sub) << 1 | u64::from(self.tombstone),
            self.main.wrapping_sub(self.created) as u64,
            self.version as u64,
            self.lease as u64,
            self.source as u64,
        ] {
            encode_varint(number, bytes);
        }
    }

    fn decode(bytes: &mut &[u8]) -> Record {
        let [main, sub, age, version, lease, source] = [(); 6].map(|()| number(bytes));
        Record {
            main: main as i64,
            sub: (sub >> 1) as u32,
            tombstone: sub & 1 == 1,
            created: main.wrapping_sub(age) as i64,
            version: version as i64,
            lease: lease as i64,
            source: source as usize,
        }
    }
}

fn number(bytes: &mut &[u8]) -> u64 {
    decode_varint(bytes).expect("a block has whole records")
}

/// Ordered by its current record.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Reader {
    key: Vec<u8>,
    record: Record,
    run: Run,
    /// In the first block.
    offset: usize,
}

impl Reader {
    /// Moves to the next record that is used. `None`: the run has ended.
    fn advance(&mut self, is_used: &dyn Fn(usize) -> bool) -> Option<()> {
        loop {
            let block = self.run.last()?;
            let mut bytes = &block[self.offset..];
            let [shared, rest] = [(); 2].map(|()| number(&mut bytes) as usize);
            self.key.truncate(shared);
            self.key.extend_from_slice(&bytes[..rest]);
            bytes = &bytes[rest..];
            self.record = Record::decode(&mut bytes);
            self.offset = block.len() - bytes.len();
            if bytes.is_empty() {
                self.run.pop();
                self.offset = 0;
            }
            if is_used(self.record.source) {
                return Some(());
            }
        }
    }
}

/// The index of the records so far.
#[derive(Default)]
struct Merged {
    builder: Builder,
    leases: Vec<(Bytes, i64)>,
    last_main: i64,
    /// The last key, which may get more revisions.
    key: Vec<u8>,
    entry: Option<Entry>,
    lease: i64,
}

impl Merged {
    fn push(&mut self, key: &[u8], record: Record) {
        if self.key != key {
            self.end_key();
            key.clone_into(&mut self.key);
        }
        let Record { main, sub, .. } = record;
        self.last_main = self.last_main.max(main);
        let leased = record.lease != 0;
        let (put, created, version) = (Put { main, sub, leased }, record.created, record.version);
        let origin = Origin { created, version };
        match (&mut self.entry, record.tombstone) {
            (None, false) => self.entry = Some(Entry::restore(put, origin)),
            (None, true) => self.entry = Some(Entry::restore_tombstone(main, sub)),
            (Some(entry), _) if entry.modified() >= Revision::new(main, sub.into()) => return,
            (Some(entry), false) => entry.put(put, origin),
            (Some(entry), true) if entry.is_live() => entry.tombstone(main, sub),
            (Some(_), true) => {}
        }
        self.lease = if record.tombstone { 0 } else { record.lease };
    }

    fn end_key(&mut self) {
        let Some(entry) = self.entry.take() else {
            return;
        };
        if self.lease != 0 {
            let key = Bytes::copy_from_slice(&self.key);
            self.leases.push((key, take(&mut self.lease)));
        }
        let is_ascending = self.builder.push(&self.key, entry);
        assert!(is_ascending, "each run is sorted");
    }
}
