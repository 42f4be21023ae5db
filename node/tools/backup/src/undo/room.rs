//! Keeps an undo below the quota, at which the writes of all clients would stop.
//!
//! A key takes between one and three times its size in the database. So a plan is refused if the lower
//! figure does not fit, and the writes stop if the higher one may not.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use readable::size;

use super::cluster::Cluster;

/// The record of a key has this much in addition to the key and the value.
const RECORD_BYTES: u64 = 64;
const GROWTH_FACTOR_MAX: u64 = 3;

/// This part of the quota stays free for other clients, or half of the rest if that is less.
const RESERVE_DIVISOR: u64 = 10;

/// etcd adds this for each key when it compares a request and its file with the quota.
const REQUEST_KEY_BYTES: u64 = 256;

/// The size is read again after this part of the free room, or after so many estimated bytes, because
/// other clients write too.
const UNREAD_DIVISOR: u64 = 8;
const UNREAD_BYTES_MAX: u64 = 256 << 20;

/// The longest wait for a commit. It is a hundred times the default of `--backend-batch-interval`.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);
const COMMIT_POLL: Duration = Duration::from_millis(100);

const ADVICE: &str = "raise --quota-backend-bytes, or make room; a compaction also removes the revisions to undo from, so save a snapshot first";

/// The database at its last commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Sizes {
    pub(super) used: u64,
    /// With the free pages.
    pub(super) file: u64,
}

/// The last sizes, and the most that the writes which they may lack can have added.
#[derive(Clone, Copy)]
struct Usage {
    sizes: Sizes,
    /// Written before the sizes were read.
    uncommitted: u64,
    /// Written since.
    unread: u64,
}

impl Usage {
    /// Only a change of the sizes proves a commit, which has the writes from before the last reading.
    fn with(self, sizes: Sizes) -> Self {
        let earlier = if sizes == self.sizes { self.uncommitted } else { 0 };
        Self { sizes, uncommitted: earlier + self.unread, unread: 0 }
    }

    fn bytes_max(self) -> u64 {
        self.sizes.used + self.uncommitted + self.unread
    }
}

pub(super) struct Room {
    quota: u64,
    /// The size at which the writes stop.
    limit: u64,
    usage: Cell<Usage>,
}

impl Room {
    /// `None` if the member does not report its size and its quota to this user.
    pub(super) fn of(cluster: &Cluster<'_>) -> Result<Option<Self>> {
        let Some(sizes) = cluster.sizes()? else { return Ok(None) };
        let Some(quota) = cluster.quota_bytes()? else { return Ok(None) };
        let reserve = (quota / RESERVE_DIVISOR).min(quota.saturating_sub(sizes.used) / 2);
        let usage = Cell::new(Usage { sizes, uncommitted: 0, unread: 0 });
        Ok(Some(Self { quota, limit: quota - reserve, usage }))
    }

    pub(super) fn check_plan(&self, keys: u64, bytes: u64) -> Result<()> {
        let needed = bytes + keys * RECORD_BYTES;
        ensure!(
            needed <= self.free(),
            "the store is too full, so nothing was written: the plan needs at least {}, and {}; {ADVICE}",
            size(needed),
            self.describe()
        );
        Ok(())
    }

    /// Fails unless a transaction is sure to fit.
    pub(super) fn take(&self, cluster: &Cluster<'_>, keys: u64, bytes: u64) -> Result<()> {
        let needed = GROWTH_FACTOR_MAX * (bytes + keys * RECORD_BYTES);
        if self.usage.get().unread + needed > (self.free() / UNREAD_DIVISOR).min(UNREAD_BYTES_MAX) {
            self.read(cluster)?;
        }
        let start = Instant::now();
        while keys > 0 && self.usage.get().bytes_max() + needed > self.limit {
            ensure!(
                needed <= self.free(),
                "the store is too full for the rest: {}; {ADVICE}",
                self.describe()
            );
            ensure!(
                start.elapsed() < COMMIT_WAIT_MAX,
                "the store may be too full for the rest: {}, and that size has not changed for {COMMIT_WAIT_MAX:?}, so it may lack the last writes; check the member's disk and --backend-batch-interval, and wait for its next commit",
                self.describe()
            );
            std::thread::sleep(COMMIT_POLL);
            self.read(cluster)?;
        }
        // A file above the quota is that of a member which limits only the pages in use.
        let file = self.usage.get().sizes.file;
        ensure!(
            file >= self.quota || file + bytes + keys * REQUEST_KEY_BYTES < self.quota,
            "the store is too full for the rest: its file has {} of the quota of {}, which counts free pages too; run `etcdctl defrag`, which keeps the history",
            size(file),
            size(self.quota)
        );
        self.usage.update(|usage| Usage { unread: usage.unread + needed, ..usage });
        Ok(())
    }

    fn read(&self, cluster: &Cluster<'_>) -> Result<()> {
        if let Some(sizes) = cluster.sizes()? {
            self.usage.update(|usage| usage.with(sizes));
        }
        Ok(())
    }

    fn free(&self) -> u64 {
        self.limit.saturating_sub(self.usage.get().sizes.used)
    }

    fn describe(&self) -> String {
        let used = size(self.usage.get().sizes.used);
        format!("{used} of the quota of {} are in use", size(self.quota))
    }
}
