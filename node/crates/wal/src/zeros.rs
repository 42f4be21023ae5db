//! Zeros that are written ahead of the records, so that most syncs change no metadata; see decision 80.
//!
//! Preallocated space only reads as zeros. The first write to each of its blocks changes the file's map of
//! blocks, and the sync then waits for the file system's journal as well. With small records that is
//! every third sync or so. Therefore such a sync also writes the next blocks with zeros.
//!
//! ```text
//!   │ records │ written zeros │ preallocated                  │
//!             ▲ written       ▲ end                           ▲ segment_len
//! ```
//!
//! The owner of the log writes the zeros itself, and only after its last record, so they cannot
//! overwrite one. They replace zeros, so a power failure during the write changes nothing.

use platform::DiskFile;

/// One write of zeros. For a longer one the kernel would take a larger unit of the page cache, which
/// each later sync then has to search.
const BLOCK_BYTES: u64 = 4096;

/// The zeros of one sync: a single request to the disk, which adds little to that sync's latency.
const AHEAD_BYTES: u64 = 64 << 10;

/// After a larger sync no zeros are written. They would double the bytes, and spare only a few syncs.
const SYNC_BYTES_MAX: u64 = AHEAD_BYTES / 8;

/// The zeros in the last segment.
#[derive(Debug)]
pub(crate) struct Zeros {
    end: u64,
    /// Zeros never make the file longer, so it has the length that etcd's would have.
    segment_len: u64,
}

impl Zeros {
    pub(crate) fn new(segment_len: u64) -> Self {
        Self { end: 0, segment_len }
    }

    /// Call it before the sync of the bytes from `synced` to `written`, which is the end of the log.
    pub(crate) fn write_ahead(&mut self, segment: &dyn DiskFile, synced: u64, written: u64) {
        if written <= self.end || written - synced > SYNC_BYTES_MAX {
            return;
        }
        let start = written.next_multiple_of(BLOCK_BYTES);
        self.end = start + AHEAD_BYTES;
        let last = self.end.min(self.segment_len).saturating_sub(BLOCK_BYTES);
        for offset in (start..=last).step_by(BLOCK_BYTES as usize) {
            // No record depends on them. A disk that is full or broken fails a write of records, or the sync.
            if segment.write_all_at(&[0; BLOCK_BYTES as usize], offset).is_err() {
                return;
            }
        }
    }
}
