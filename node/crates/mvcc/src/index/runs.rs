//! Builds an index from records in any order: sorts them by key in runs that fit into the
//! processor's cache, and merges these. Inserting them into a large tree would miss that cache several
//! times for each record.
//!
//! In a run, each record has its key as in the cache of the index, and its numbers as varints.

use std::cmp::Reverse;
use std::collections::binary_heap::{BinaryHeap, PeekMut};
use std::mem::take;
use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::bulk::{decode_key, encode_key};
use super::entry::{Entry, Origin, Put};
use super::tree::Builder;
use super::{Index, sub_of};
use crate::record::RecordHead;
use crate::{RecordKey, Revision};

/// A run ends when its records take this many bytes before they are sorted.
const RUN_BYTES: usize = if cfg!(test) { 16 << 10 } else { 8 << 20 };

/// A run is freed in blocks of this size while the index grows.
const BLOCK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 32 << 10 };

/// Each run has its own copy of a key. The runs are combined into one when their keys exceed twice
/// those after the last time by this many bytes, and [`KEY_BYTES_PER_RECORD`] for each record.
const KEY_BYTES: usize = 2 * RUN_BYTES;

/// Ordinary keys share most of their bytes with the previous one, and are merged only once.
const KEY_BYTES_PER_RECORD: usize = 32;

const WHOLE: &str = "a block has whole records";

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
    size: Size,
    /// The bytes of keys after the runs were last combined.
    distinct_bytes: usize,
    /// The next run, with the positions of its keys in `keys`.
    unsorted: Vec<(Range<usize>, Record)>,
    keys: Vec<u8>,
}

/// Of all sorted runs.
#[derive(Debug, Default)]
struct Size {
    records: usize,
    bytes: usize,
    key_bytes: usize,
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
            let records_bytes = self.size.records * KEY_BYTES_PER_RECORD;
            if self.size.key_bytes > 2 * self.distinct_bytes + KEY_BYTES + records_bytes {
                self.combine();
            }
        }
    }

    /// The memory of all runs that have ended.
    pub(crate) fn bytes(&self) -> usize {
        self.size.bytes
    }

    fn end_run(&mut self) {
        let keyed = self.unsorted.iter().map(|(key, record)| (&self.keys[key.clone()], record));
        let mut records: Vec<_> = keyed.collect();
        records.sort_unstable();
        let mut writer = Writer::default();
        for (key, record) in records {
            writer.push(key, record, &mut self.size);
        }
        self.sorted.push(writer.finish());
        self.unsorted.clear();
        self.keys.clear();
    }

    fn combine(&mut self) {
        let mut writer = Writer::default();
        let mut size = Size::default();
        in_order(take(&mut self.sorted), &|_| true, |key, record| {
            writer.push(key, record, &mut size);
        });
        self.sorted.push(writer.finish());
        self.distinct_bytes = size.key_bytes;
        self.size = size;
    }

    /// Returns the index of the records whose source `is_used`, the revision of the last one, and the
    /// keys with a lease.
    pub(crate) fn merge(
        parts: Vec<Runs>,
        is_used: &dyn Fn(usize) -> bool,
    ) -> (Index, i64, Vec<(Bytes, i64)>) {
        let runs = parts.into_iter().flat_map(|mut part| {
            part.end_run();
            part.sorted
        });
        let mut merged = Merged::default();
        in_order(runs, is_used, |key, record| merged.push(key, *record));
        merged.end_key();
        let index = Index::built(merged.builder, merged.last_main);
        (index, merged.last_main, merged.leases)
    }
}

/// Visits the records of all runs, by key and then by revision.
fn in_order(
    runs: impl IntoIterator<Item = Run>,
    is_used: &dyn Fn(usize) -> bool,
    mut visit: impl FnMut(&[u8], &Record),
) {
    let mut readers = BinaryHeap::new();
    for run in runs {
        let mut reader = Box::new(Reader { run, ..Reader::default() });
        readers.extend(reader.advance(is_used).map(|()| Reverse(reader)));
    }
    while let Some(mut first) = readers.peek_mut() {
        visit(&first.0.key, &first.0.record);
        if first.0.advance(is_used).is_none() {
            PeekMut::pop(first);
        }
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
        let [main, sub, age, version, lease, source] =
            [(); 6].map(|()| decode_varint(bytes).expect(WHOLE));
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

#[derive(Default)]
struct Writer {
    blocks: Vec<Box<[u8]>>,
    block: Vec<u8>,
    previous: Vec<u8>,
}

impl Writer {
    fn push(&mut self, key: &[u8], record: &Record, size: &mut Size) {
        let block = &mut self.block;
        if block.len() >= BLOCK_BYTES {
            self.blocks.push(block.as_slice().into());
            block.clear();
        }
        let start = block.len();
        size.key_bytes += encode_key(&self.previous, key, block);
        record.encode(block);
        key.clone_into(&mut self.previous);
        size.records += 1;
        size.bytes += block.len() - start;
    }

    fn finish(mut self) -> Run {
        self.blocks.extend((!self.block.is_empty()).then(|| self.block.into()));
        self.blocks.reverse();
        self.blocks
    }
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
            decode_key(&mut bytes, &mut self.key).expect(WHOLE);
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
        let put = Put { main, sub, leased };
        let created = record.created;
        let version = record.version;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_revisions_of_long_keys_do_not_each_keep_a_copy() {
        const KEYS: i64 = 200;
        let key = |number: i64| format!("{:03}{}", number % KEYS, "k".repeat(997));
        let mut runs = Runs::default();
        for main in 1..=KEYS * 50 {
            let at = RecordKey { revision: Revision::new(main, 0), tombstone: false };
            let key = key(main);
            let head = RecordHead { key: key.as_bytes(), ..RecordHead::default() };
            runs.push(at, &head, main as usize);
            let bytes: usize = runs.sorted.iter().flatten().map(|run| run.len()).sum();
            assert_eq!(runs.bytes(), bytes);
            assert!(bytes < 3 * 200_000 + 50 * main as usize, "{bytes} at {main}");
        }
        let (index, last, _) = Runs::merge(vec![runs], &|source| source % 7 != 0);
        assert_eq!(last, KEYS * 50);
        for main in 1..=last {
            let found = index.get(key(main).as_bytes(), main);
            assert_eq!(found.is_some_and(|entry| entry.modified.main == main), main % 7 != 0);
        }
    }
}
