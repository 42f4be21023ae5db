//! Keeps a pass over a file that is larger than the memory from displacing the pages of requests; see
//! decision 50.

use std::collections::VecDeque;
use std::ops::Range;

use parking_lot::Mutex;
use platform::Mapping;

/// The pages that passes have read stay in memory until this many bytes have followed.
const HELD_BYTES_MAX: u64 = 32 << 20;

/// The pages of one file that are in memory only because a pass has read them.
#[derive(Debug)]
pub(crate) struct Passing {
    memory_bytes: u64,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    /// The oldest first.
    ranges: VecDeque<Range<u64>>,
    bytes: u64,
}

impl Passing {
    pub(crate) fn new(memory_bytes: u64) -> Passing {
        Passing { memory_bytes, held: Mutex::default() }
    }

    /// Whether a file of this size can stay in memory next to the rest of the process.
    pub(crate) fn fits(&self, file_bytes: u64) -> bool {
        file_bytes <= self.memory_bytes / 4 * 3
    }

    /// The most memory that a pass may take from the pages of requests.
    pub(crate) fn share_bytes(&self) -> u64 {
        self.memory_bytes / 8
    }

    /// Begins to read those of these bytes that are not in memory, and evicts as many older ones.
    pub(crate) fn read_ahead(&self, mapping: &dyn Mapping, bytes: Range<u64>) {
        for missing in mapping.missing(bytes) {
            let len = missing.end - missing.start;
            let bytes_max = self.share_bytes().min(HELD_BYTES_MAX);
            let oldest = self.held.lock().push(missing.clone(), bytes_max);
            oldest.into_iter().for_each(|bytes| mapping.evict(bytes));
            mapping.read_ahead(missing.start, len as usize);
        }
    }
}

impl Held {
    /// Adds a range, and returns the older ones that no longer fit.
    fn push(&mut self, range: Range<u64>, bytes_max: u64) -> Vec<Range<u64>> {
        self.bytes += range.end - range.start;
        let mut oldest = Vec::new();
        while self.bytes > bytes_max
            && let Some(first) = self.ranges.pop_front()
        {
            self.bytes -= first.end - first.start;
            oldest.push(first);
        }
        self.ranges.push_back(range);
        oldest
    }
}
