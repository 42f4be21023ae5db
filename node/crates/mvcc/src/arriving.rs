//! Indexes a database while its bytes arrive; see decision 46.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use backend::{Arrival, Backend, Bucket, Leaves, Visit};

use crate::index::Runs;
use crate::indexed::{read_record, read_records};
use crate::{Error, Indexed};

/// The records may take this much memory, and an eighth of the bytes so far: all of them may be in
/// free pages. Further leaves are read from the file at the end.
const MEMORY_BYTES: usize = 256 << 20;

/// The source of the records that are read at the end.
const FILE: usize = 0;

/// A database that is arriving.
#[derive(Debug, Default)]
pub struct Arriving {
    arrival: Arrival,
    runs: Runs,
    bytes: usize,
}

/// The sorted records of a database, including those of its free pages. The default has none.
#[derive(Debug, Default)]
pub struct Arrived {
    pub leaves: Arc<Leaves>,
    runs: Runs,
}

impl Arriving {
    /// Takes the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        self.arrival.push(bytes, &mut |leaf, key, value| {
            let has_room = self.runs.bytes() < MEMORY_BYTES + self.bytes / 8;
            let record = read_record(key, value).ok().filter(|_| has_room);
            record.map(|(at, head)| self.runs.push(at, &head, leaf)).is_some()
        });
    }

    pub fn finish(self) -> Arrived {
        Arrived { leaves: self.arrival.finish(), runs: self.runs }
    }
}

impl Arrived {
    /// Completes the index of the opened file, and adds the size of the records that it has to read to
    /// `read_bytes`.
    pub fn index(self, backend: Backend, read_bytes: &AtomicU64) -> Result<Indexed, Error> {
        let Arrived { leaves, mut runs } = self;
        let view = backend.view();
        let scan = |others: &mut Visit<'_>| leaves.scan(&view, Bucket::Key, others);
        let used = read_records(scan, read_bytes, |at, head| runs.push(at, head, FILE))?;
        drop(leaves);
        let is_used = |source| source == FILE || used.get(source) == Some(&true);
        let (index, last, leases) = Runs::merge(vec![runs], &is_used);
        Indexed::new(backend, index, last, leases)
    }
}
