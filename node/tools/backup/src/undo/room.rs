//! Keeps an undo below the quota, at which the writes of all clients would stop.
//!
//! A key takes between one and three times its size in the database. So a plan is refused if the lower
//! figure does not fit, and the writes stop if the higher one may not.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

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
    /// The writes that the last status may lack, oldest first.
    unseen: RefCell<Unseen>,
}

#[derive(Default)]
struct Unseen {
    /// When each transaction began, and the most that it can have added.
    writes: VecDeque<(Instant, u64)>,
    bytes: u64,
}

impl Unseen {
    fn push(&mut self, began: Instant, bytes: u64) {
        self.writes.push_back((began, bytes));
        self.bytes += bytes;
    }

    /// Drops the writes that a status has if it was requested at this time. A transaction has ended
    /// when the next one begins, so the last one stays.
    fn pass(&mut self, requested: Instant) {
        while self.writes.get(1).is_some_and(|(next, _)| *next + COMMIT_DELAY <= requested) {
            self.bytes -= self.writes.pop_front().map_or(0, |(_, bytes)| bytes);
        }
    }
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
            unseen: RefCell::default(),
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
        let mut unseen = self.unseen.borrow_mut();
        let fits = |unseen: &Unseen| unseen.bytes + needed <= self.free().min(UNSEEN_BYTES_MAX);
        // Far below the quota, a status that lacks the last writes is enough, and nothing waits.
        if !fits(&unseen) {
            let requested = Instant::now();
            if let Some(used) = cluster.used_bytes()? {
                self.used.set(used);
                unseen.pass(requested);
            }
        }
        if !fits(&unseen) {
            std::thread::sleep(COMMIT_DELAY);
            self.used.set(cluster.used_bytes()?.unwrap_or(self.used.get() + unseen.bytes));
            *unseen = Unseen::default();
            ensure!(
                needed <= self.free(),
                "the store is too full for the rest: {}; {ADVICE}",
                self.describe()
            );
        }
        unseen.push(Instant::now(), needed);
        Ok(())
    }

    fn free(&self) -> u64 {
        self.limit.saturating_sub(self.used.get())
    }

    fn describe(&self) -> String {
        format!("{} of the quota of {} are in use", size(self.used.get()), size(self.quota))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_only_the_writes_that_ended_a_commit_delay_before_it() {
        let start = Instant::now();
        let mut unseen = Unseen::default();
        for (delays, bytes) in [(0, 1), (2, 10), (3, 100)] {
            unseen.push(start + COMMIT_DELAY * delays, bytes);
        }
        for (delays, bytes) in [(2, 111), (3, 110), (9, 100)] {
            unseen.pass(start + COMMIT_DELAY * delays);
            assert_eq!(unseen.bytes, bytes, "after {delays}");
        }
    }
}
