//! Compares an index with the records of its database.
//!
//! An index that was built from the records agrees with them. One from the cache does only if no
//! program has edited the pages, and no compaction has left a record behind.
//!
//! A sum over the index and a sum over the records take one sequential pass each. Only if they
//! differ, each record is looked up. Every pass runs in chunks, so that a running store can be
//! compared too.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};

use backend::{Bucket, View};

use crate::index::{Index, Standing};
use crate::indexed::read_record;
use crate::{Error, Indexed, Mvcc, RecordKey, Revision};

/// Records of one chunk. Writers wait for their lookups, about 100 µs, but not for the disk.
const CHUNK_RECORDS: usize = 512;

/// How the records differ from an index.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// Records at or below the last compaction that the index does not name, the oldest first. No
    /// read returns them, but an index that is built from the records would take them for live.
    pub stale: Vec<RecordKey>,
    /// The number of records that the index needs and the database lacks, and of later ones that
    /// only the database has. Only an edit or damage of the file explains them.
    pub contradictions: u64,
}

impl Indexed {
    /// Compares the index with the records. Reads the key of each record, and adds its size to
    /// `read_bytes`, twice if there is a difference.
    pub fn compare(&self, read_bytes: &AtomicU64) -> Result<Difference, Error> {
        let state = &self.state;
        compare_fixed(
            &state.index,
            &state.backend.view(),
            state.compacted,
            state.current,
            read_bytes,
        )
    }
}

impl Mvcc {
    /// [`Indexed::compare`] while transactions continue; must not run on the applier's thread.
    ///
    /// Returns `None` if a compaction or a snapshot changes the index, or if `keep_going`, which is
    /// called between chunks, returns false.
    pub fn compare(&self, keep_going: &dyn Fn() -> bool) -> Result<Option<Difference>, Error> {
        let state = self.state.read();
        // A compaction removes records from the index before it deletes them.
        if self.is_compacting() {
            return Ok(None);
        }
        let source = Running {
            mvcc: self,
            compacted: state.compacted,
            lineage: state.backend.lineage(),
            keep_going,
        };
        let comparison = Comparison { source, compacted: state.compacted, revision: state.current };
        drop(state);
        match comparison.run() {
            Ok(difference) => Ok(Some(difference)),
            Err(Stop::Interrupted) => Ok(None),
            Err(Stop::Failed(error)) => Err(error),
        }
    }
}

/// Compares the records up to `revision` with an index that does not change. Those that a
/// compaction at `compacted` removes may be missing.
pub(crate) fn compare_fixed(
    index: &Index,
    view: &View,
    compacted: i64,
    revision: i64,
    read_bytes: &AtomicU64,
) -> Result<Difference, Error> {
    let comparison = Comparison { source: Fixed { index, view, read_bytes }, compacted, revision };
    comparison.run().map_err(|stop| match stop {
        Stop::Failed(error) => error,
        Stop::Interrupted => unreachable!("only a running store interrupts a comparison"),
    })
}

enum Stop {
    Interrupted,
    Failed(Error),
}

/// Access to an index and its records, for one chunk at a time.
trait Source {
    fn scan(&self, from: &[u8], to: &[u8], visit: &mut backend::Visit<'_>) -> Result<(), Error>;

    /// Also confirms that the records that were scanned before belong to this index.
    fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> Result<T, Stop>;
}

struct Fixed<'a> {
    index: &'a Index,
    view: &'a View,
    read_bytes: &'a AtomicU64,
}

impl Source for Fixed<'_> {
    fn scan(&self, from: &[u8], to: &[u8], visit: &mut backend::Visit<'_>) -> Result<(), Error> {
        let mut bytes = 0;
        self.view.scan(Bucket::Key, from, Some(to), &mut |key, value| {
            bytes += (key.len() + value.len()) as u64;
            visit(key, value)
        })?;
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> Result<T, Stop> {
        Ok(read(self.index))
    }
}

struct Running<'a> {
    mvcc: &'a Mvcc,
    compacted: i64,
    lineage: Option<u64>,
    keep_going: &'a dyn Fn() -> bool,
}

impl Source for Running<'_> {
    fn scan(&self, from: &[u8], to: &[u8], visit: &mut backend::Visit<'_>) -> Result<(), Error> {
        Ok(self.mvcc.view().scan(Bucket::Key, from, Some(to), visit)?)
    }

    fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> Result<T, Stop> {
        if !(self.keep_going)() {
            return Err(Stop::Interrupted);
        }
        let state = self.mvcc.state.read();
        if state.compacted != self.compacted || state.backend.lineage() != self.lineage {
            return Err(Stop::Interrupted);
        }
        Ok(read(&state.index))
    }
}

/// A summary of a set of records that does not depend on their order.
#[derive(Default, PartialEq, Eq)]
struct Sum {
    records: u64,
    checksums: u64,
}

impl Sum {
    fn add(&mut self, key: &[u8], record: RecordKey) {
        let checksum = crc32c::crc32c_append(crc32c::crc32c(key), &record.to_bytes());
        self.records += 1;
        // A CRC is linear: without the square, keys that swap their records could cancel out.
        let square = u64::from(checksum).pow(2);
        self.checksums = self.checksums.wrapping_add(square);
    }
}

/// Records with their keys.
#[derive(Default)]
struct Chunk {
    keys: Vec<u8>,
    /// Each with the end of its key.
    records: Vec<(RecordKey, usize)>,
}

impl Chunk {
    fn iter(&self) -> impl Iterator<Item = (&[u8], RecordKey)> {
        let mut start = 0;
        self.records.iter().map(move |&(record, end)| {
            let key = &self.keys[start..end];
            start = end;
            (key, record)
        })
    }
}

struct Comparison<S> {
    source: S,
    compacted: i64,
    revision: i64,
}

impl<S: Source> Comparison<S> {
    fn run(&self) -> Result<Difference, Stop> {
        let mut needed = Sum::default();
        self.each_named(self.compacted, &mut |key, record| needed.add(key, record))?;
        let mut stored = Sum::default();
        self.each_stored(|_, key, record| stored.add(key, record))?;
        if needed == stored {
            return Ok(Difference::default());
        }

        let mut found = 0;
        let mut later = 0;
        let mut stale = BTreeSet::new();
        self.each_stored(|index, key, record| {
            let main = record.revision.main;
            match index.standing(key, record, self.compacted) {
                Standing::Needed => found += 1,
                Standing::Obsolete => {}
                Standing::Unknown if main <= self.compacted => {
                    stale.insert(record);
                }
                // No index has the second of two tombstones in a row.
                Standing::Unknown if record.tombstone && index.get(key, main).is_none() => {}
                Standing::Unknown => later += 1,
            }
        })?;
        if !stale.is_empty() {
            // A record that the index has under another key is damaged, and may be the only copy.
            self.each_named(-1, &mut |_, record| {
                stale.remove(&record);
            })?;
        }
        Ok(Difference {
            stale: stale.into_iter().collect(),
            contradictions: needed.records.abs_diff(found) + later,
        })
    }

    /// Visits the records of the index that a compaction at `compacted` keeps.
    fn each_named(
        &self,
        compacted: i64,
        visit: &mut dyn FnMut(&[u8], RecordKey),
    ) -> Result<(), Stop> {
        let mut next = Some(Box::default());
        while let Some(from) = next {
            next = self.source.with_index(|index| {
                index.visit_records(&from, compacted, &mut |key, record| {
                    if record.revision.main <= self.revision {
                        visit(key, record);
                    }
                })
            })?;
        }
        Ok(())
    }

    /// Visits the records of the database.
    fn each_stored(&self, mut visit: impl FnMut(&Index, &[u8], RecordKey)) -> Result<(), Stop> {
        let mut next = Some(Box::default());
        while let Some(from) = next {
            let mut chunk = Chunk::default();
            next = self.read(&from, &mut chunk).map_err(Stop::Failed)?;
            self.source.with_index(|index| {
                for (key, record) in chunk.iter() {
                    visit(index, key, record);
                }
            })?;
        }
        Ok(())
    }

    /// Returns the record key at which the next chunk begins.
    fn read(&self, from: &[u8], chunk: &mut Chunk) -> Result<Option<Box<[u8]>>, Error> {
        let end = Revision::new(self.revision.saturating_add(1), 0).to_bytes();
        let mut next = Ok(None);
        self.source.scan(from, &end, &mut |record_key, value| {
            if chunk.records.len() == CHUNK_RECORDS {
                next = Ok(Some(record_key.into()));
                return ControlFlow::Break(());
            }
            match read_record(record_key, value) {
                Ok((record, head)) => {
                    chunk.keys.extend_from_slice(head.key);
                    chunk.records.push((record, chunk.keys.len()));
                    ControlFlow::Continue(())
                }
                Err(error) => {
                    next = Err(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        next
    }
}

#[cfg(test)]
mod tests;
