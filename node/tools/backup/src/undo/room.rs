//! Keeps an undo below the quota, at which the writes of all clients would stop.
//!
//! A key takes between one and three times its size in the database. So a plan is refused if the lower
//! figure does not fit, and the writes stop if the higher one may not.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use readable::size;

use super::cluster::Cluster;

/// The record of a key has this much in addition to the key and the value.
const RECORD_BYTES: u64 = 64;
const GROWTH_FACTOR_MAX: u64 = 3;

/// This part of the quota stays free for other clients, or half of the rest if that is less.
const RESERVE_DIVISOR: u64 = 10;

/// The size is read again after this many estimated bytes, because other clients write too.
const UNSEEN_BYTES_MAX: u64 = 256 << 20;

/// The size in a status has the writes from before this time.
const COMMIT_DELAY: Duration = Duration::from_millis(250);

const ADVICE: &str = "raise --quota-backend-bytes, or make room; a compaction also removes the revisions to undo from, so save a snapshot first";

pub(super) struct Room {
    quota: u64,
    /// The size at which the writes stop.
    limit: u64,
    used: Cell<u64>,
    /// The most that the writes since the last status can have added.
    unseen: Cell<u64>,
}

impl Room {
    /// `None` if the member does not report its size and its quota to this user.
    pub(super) fn of(cluster: &Cluster<'_>) -> Result<Option<Self>> {
        let Some(used) = cluster.used_bytes()? else { return Ok(None) };
        let Some(quota) = cluster.quota_bytes()? else { return Ok(None) };
        let reserve = (quota / RESERVE_DIVISOR).min(quota.saturating_sub(used) / 2);
        Ok(Some(Self {
            quota,
            limit: quota - reserve,
            used: Cell::new(used),
            unseen: Cell::new(0),
        }))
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
        if self.unseen.get() + needed > self.free().min(UNSEEN_BYTES_MAX) {
            std::thread::sleep(COMMIT_DELAY);
            self.used.set(cluster.used_bytes()?.unwrap_or(self.used.get() + self.unseen.get()));
            self.unseen.set(0);
            ensure!(
                needed <= self.free(),
                "the store is too full for the rest: {}; {ADVICE}",
                self.describe()
            );
        }
        self.unseen.update(|unseen| unseen + needed);
        Ok(())
    }

    fn free(&self) -> u64 {
        self.limit.saturating_sub(self.used.get())
    }

    fn describe(&self) -> String {
        format!("{} of the quota of {} are in use", size(self.used.get()), size(self.quota))
    }
}
