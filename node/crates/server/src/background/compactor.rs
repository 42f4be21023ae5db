//! Decides when the leader compacts automatically (etcd `v3compactor`), from times and revisions
//! only.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::config::AutoCompaction;

/// The interval of the checks in revision mode.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The interval of compactions in periodic mode, unless the retention is shorter.
const PERIODIC_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// The number of revisions that periodic mode records in one interval.
const RECORDS_PER_INTERVAL: u32 = 10;

#[derive(Debug)]
pub(super) enum Compactor {
    /// Keeps the last revisions.
    Revision {
        keep: i64,
        /// The revision of the last compaction.
        last: i64,
    },
    /// Keeps the revisions that are newer than the retention.
    Periodic {
        retention: Duration,
        /// The revisions at the last checks, the oldest first.
        noted: VecDeque<i64>,
        /// The revision of the last compaction.
        last: i64,
        /// The time of the last compaction, or of the start.
        last_at: Instant,
        /// The time until the next compaction: a whole retention for the first one, then an
        /// interval.
        wait: Duration,
    },
}

impl Compactor {
    /// Periodic mode counts the retention from `now`.
    pub(super) fn new(mode: AutoCompaction, now: Instant) -> Self {
        match mode {
            AutoCompaction::Revision(keep) => Self::Revision { keep, last: 0 },
            AutoCompaction::Periodic(retention) => Self::Periodic {
                retention,
                noted: VecDeque::new(),
                last: 0,
                last_at: now,
                wait: retention,
            },
        }
    }

    /// The time between two checks.
    pub(super) fn interval(&self) -> Duration {
        match self {
            Self::Revision { .. } => REVISION_INTERVAL,
            Self::Periodic { retention, .. } => {
                (*retention).min(PERIODIC_INTERVAL_MAX) / RECORDS_PER_INTERVAL
            }
        }
    }

    /// Records the current revision of the store, before each wait of [`Compactor::interval`].
    pub(super) fn note(&mut self, revision: i64) {
        let interval = self.interval();
        if let Self::Periodic { retention, noted, .. } = self {
            noted.push_back(revision);
            let kept = retention.as_nanos() / interval.as_nanos().max(1) + 1;
            if noted.len() as u128 > kept {
                noted.pop_front();
            }
        }
    }

    /// Returns the revision to compact to, if a compaction is due after the wait.
    pub(super) fn due(&self, revision: i64, now: Instant) -> Option<i64> {
        match self {
            Self::Revision { keep, last } => {
                let target = revision - keep;
                (target > 0 && target != *last).then_some(target)
            }
            Self::Periodic { noted, last, last_at, wait, .. } => {
                let target = *noted.front()?;
                let is_time = now.saturating_duration_since(*last_at) >= *wait;
                (is_time && target != *last).then_some(target)
            }
        }
    }

    /// Records the result of a due compaction. `compacted` is also true if another client was
    /// faster.
    pub(super) fn done(&mut self, target: i64, compacted: bool, now: Instant) {
        match self {
            Self::Revision { last, .. } => {
                if compacted {
                    *last = target;
                }
            }
            Self::Periodic { retention, last, last_at, wait, .. } => {
                *wait = (*retention).min(PERIODIC_INTERVAL_MAX);
                if compacted {
                    *last = target;
                    *last_at = now;
                }
            }
        }
    }
}

/// Logs an automatic compaction with etcd's messages, which name the mode.
pub(super) fn log_result(
    mode: AutoCompaction,
    revision: i64,
    took: Duration,
    error: Option<&api::Error>,
) {
    let (mode, compact_period, revision_compaction_retention) = match mode {
        AutoCompaction::Periodic(period) => ("periodic", Some(format!("{period:?}")), None),
        AutoCompaction::Revision(count) => ("revision", None, Some(count)),
    };
    match error {
        None => tracing::info!(
            revision,
            compact_period,
            revision_compaction_retention,
            ?took,
            "completed auto {mode} compaction"
        ),
        Some(error) => tracing::warn!(
            revision,
            compact_period,
            revision_compaction_retention,
            %error,
            "failed auto {mode} compaction"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates this time with one new revision per second. Returns the time and revision of each
    /// compaction.
    fn run(mode: AutoCompaction, lasts: Duration) -> Vec<(u64, i64)> {
        let began = Instant::now();
        let mut compactor = Compactor::new(mode, began);
        let mut now = began;
        let revision = |now: Instant| 1 + (now - began).as_secs().cast_signed();
        let mut compacted = Vec::new();
        while now - began < lasts {
            compactor.note(revision(now));
            now += compactor.interval();
            if let Some(target) = compactor.due(revision(now), now) {
                compacted.push(((now - began).as_secs(), target));
                compactor.done(target, true, now);
            }
        }
        compacted
    }

    #[test]
    fn revision_mode_compacts_every_five_minutes() {
        let compacted = run(AutoCompaction::Revision(400), Duration::from_secs(1000));
        assert_eq!(compacted, [(600, 201), (900, 501), (1200, 801)]);
    }

    #[test]
    fn periodic_mode_compacts_once_per_retention() {
        let retention = AutoCompaction::Periodic(Duration::from_secs(600));
        let compacted = run(retention, Duration::from_secs(2400));
        // As in etcd, the oldest of eleven recorded revisions; the first time there are only ten.
        assert_eq!(compacted, [(600, 1), (1200, 541), (1800, 1141), (2400, 1741)]);
    }

    #[test]
    fn with_a_long_retention_compactions_are_hourly() {
        let hours = |hours: u64| Duration::from_secs(3600 * hours);
        let compacted = run(AutoCompaction::Periodic(hours(3)), hours(5));
        let at: Vec<u64> = compacted.iter().map(|(at, _)| at / 3600).collect();
        assert_eq!(at, [3, 4, 5]);
        for (at, revision) in compacted {
            let kept = at.cast_signed() - revision;
            assert!((3 * 3600 - 1..4 * 3600).contains(&kept), "{kept} s kept");
        }
    }

    #[test]
    fn a_failed_compaction_is_retried_and_an_idle_store_is_not_compacted_again() {
        let began = Instant::now();
        let retention = Duration::from_secs(100);
        let mut compactor = Compactor::new(AutoCompaction::Periodic(retention), began);
        let mut now = began;
        for _ in 0..10 {
            compactor.note(7);
            now += compactor.interval();
        }
        assert_eq!(compactor.due(7, now), Some(7));
        compactor.done(7, false, now);
        compactor.note(7);
        now += compactor.interval();
        assert_eq!(compactor.due(7, now), Some(7));
        compactor.done(7, true, now);
        compactor.note(7);
        assert_eq!(compactor.due(7, now + 2 * retention), None);
    }
}
