//! Automatic defragmentation: when the free pages of the database are worth a copy of the rest.
//!
//! `docs/start/sizing.md` has the thresholds. A copy is discarded if it is not smaller than the
//! file, or has more in use than both the file and 80 % of the quota.

use std::sync::Arc;
use std::time::Duration;

use marks::{Limit, mark};

use crate::background::pace;
use crate::loops::committer::Cause;
use crate::member::Member;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Less is not worth a copy, unless the quota is near.
static GAIN_BYTES_MIN: Limit = Limit::new("server::GAIN_BYTES_MIN", 64 << 20);
static GAIN_BYTES_MIN_NEAR_QUOTA: Limit = Limit::new("server::GAIN_BYTES_MIN_NEAR_QUOTA", 1 << 20);

/// For how long pages must stay free. New writes reuse them, so a store that is compacted regularly
/// would get its size back after each copy. Whenever it does, the time is four times as long.
const PATIENCE_FIRST: Duration = Duration::from_secs(30);
const PATIENCE_MAX: Duration = Duration::from_secs(8 * 3600);

/// The pause after an attempt that has failed or has not helped. It doubles with each further one.
const PAUSE_FIRST: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// A copy leaves this much of the disk to the log, or is given up.
const DISK_RESERVE_BYTES: u64 = 192 << 20;
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
struct Sizes {
    file: u64,
    in_use: u64,
}

/// Decides when to defragment. Times are those of a monotonic clock.
#[derive(Debug)]
struct Policy {
    quota: u64,
    wasteful_since: Option<Duration>,
    patience: Duration,
    /// The size of the file before the last defragmentation.
    last_file: Option<u64>,
    pause: Duration,
    not_before: Duration,
}

pub(super) async fn run(member: Arc<Member>) {
    let mut policy = Policy::new(member.quota.bytes());
    loop {
        pace::wait(&member, CHECK_INTERVAL).await;
        let (sizes, is_compacting) = {
            let state = member.state.get();
            let file = state.backend.size_bytes();
            let in_use = state.backend.size_in_use_bytes();
            (Sizes { file, in_use }, state.mvcc.is_compacting())
        };
        let is_due = policy.is_due(member.clock.now(), sizes, is_compacting);
        // A copy would fail at the damaged page.
        if !is_due || member.health.doubts_its_data() || member.committer.is_defragmenting() {
            continue;
        }
        let Some(result) = defragment(&member, sizes).await else {
            continue;
        };
        policy.record(member.clock.now(), sizes, result.as_ref().ok().copied());
        match result {
            Ok(size_bytes_after) => tracing::info!(
                size_bytes_before = sizes.file,
                size_bytes_after,
                "finished automatic defragmentation"
            ),
            Err(error) => tracing::warn!(
                error,
                next_attempt_in = ?policy.pause,
                "automatic defragmentation failed; the database is unchanged"
            ),
        }
    }
}

/// Returns the new size of the file; `None` if a client's defragmentation or a snapshot came first.
async fn defragment(member: &Member, sizes: Sizes) -> Option<Result<u64, String>> {
    let check_disk = async |needed: u64| {
        let dir = member.config.storage.snap_dir();
        match tokio::task::spawn_blocking(move || platform::free_bytes(&dir)).await {
            Ok(Ok(free)) if free < needed => Err(format!(
                "the disk has {free} free bytes, expected {needed} for the copy and the log; enlarge it"
            )),
            // If the free space is unknown, the copy itself fails on a full disk.
            _ => Ok(()),
        }
    };
    if let Err(error) = check_disk(sizes.in_use + DISK_RESERVE_BYTES).await {
        return Some(Err(error));
    }
    tracing::info!(
        size_bytes = sizes.file,
        size_in_use_bytes = sizes.in_use,
        "starting automatic defragmentation"
    );
    let mut done = member.committer.defragment(Cause::Automatic);
    loop {
        if let Ok(result) = tokio::time::timeout(DISK_CHECK_INTERVAL, &mut done).await {
            return Some(result.ok()?.map(|sizes| sizes.size_bytes_after));
        }
        if let Err(error) = check_disk(DISK_RESERVE_BYTES).await {
            return Some(Err(error));
        }
    }
}

impl Policy {
    fn new(quota: Option<u64>) -> Policy {
        Policy {
            quota: quota.unwrap_or(u64::MAX),
            wasteful_since: None,
            patience: PATIENCE_FIRST,
            last_file: None,
            pause: Duration::ZERO,
            not_before: Duration::ZERO,
        }
    }

    fn is_due(&mut self, now: Duration, sizes: Sizes, is_compacting: bool) -> bool {
        let file = sizes.file;
        let free = sizes.file.saturating_sub(sizes.in_use);
        let frees = |part: u64, min: u64| free >= (file / part).max(min);
        let is_wasteful = frees(2, GAIN_BYTES_MIN.get())
            || file >= self.quota / 5 * 4 && frees(5, GAIN_BYTES_MIN_NEAR_QUOTA.get());
        self.wasteful_since = is_wasteful.then(|| self.wasteful_since.unwrap_or(now));
        let has_waited = self.wasteful_since.is_some_and(|since| now >= since + self.patience);
        let is_urgent = file >= self.quota && frees(20, GAIN_BYTES_MIN_NEAR_QUOTA.get());
        // A compaction would leave free pages in the copy, too.
        let may_begin = !is_compacting || file >= self.quota.saturating_add(self.quota / 10);
        (has_waited || is_urgent) && may_begin && now >= self.not_before
    }

    /// `after`: the new size of the file, unless the attempt has failed.
    fn record(&mut self, now: Duration, before: Sizes, after: Option<u64>) {
        self.wasteful_since = None;
        if after.is_none_or(|after| after > before.file / 50 * 49) {
            self.pause = (2 * self.pause).clamp(PAUSE_FIRST, PAUSE_MAX);
            self.not_before = now + self.pause;
            return;
        }
        mark!("automatic defragmentation shrinks the file");
        self.pause = Duration::ZERO;
        self.patience = match self.last_file.replace(before.file) {
            Some(last) if before.file >= last / 4 * 3 => (4 * self.patience).min(PATIENCE_MAX),
            _ => PATIENCE_FIRST,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The seconds of a day at which a defragmentation begins, with a quota of 2000 MiB.
    fn attempts(mut file: u64, in_use: impl Fn(u64) -> u64, succeeds: bool) -> Vec<u64> {
        let mut policy = Policy::new(Some(2000 * MIB));
        let attempt = |second: &u64| {
            let now = Duration::from_secs(*second);
            let in_use = in_use(*second);
            file = file.max(in_use);
            let sizes = Sizes { file: file * MIB, in_use: in_use * MIB };
            let is_due = policy.is_due(now, sizes, false);
            if is_due {
                policy.record(now, sizes, succeeds.then_some(sizes.in_use));
                file = if succeeds { in_use } else { file };
            }
            is_due
        };
        (0..86_400).step_by(2).filter(attempt).collect()
    }

    #[test]
    fn less_free_space_suffices_the_nearer_the_quota_is() {
        for (file, in_use, expected) in [
            (100, 40, &[][..]),
            (1000, 510, &[]),
            (1000, 500, &[30]),
            (1600, 1300, &[]),
            (1600, 1280, &[30]),
            (2000, 1910, &[]),
            (2000, 1900, &[0]),
        ] {
            assert_eq!(attempts(file, |_| in_use, true), expected, "{file} {in_use}");
        }
    }

    #[test]
    fn a_store_that_reuses_its_free_pages_is_left_alone_soon() {
        let compacted_every_five_minutes = |second| 100 + second % 300 * 3;
        let attempts = attempts(0, compacted_every_five_minutes, true);
        assert!((1..=3).contains(&attempts.len()), "{attempts:?}");
    }

    #[test]
    fn failed_attempts_become_rare() {
        let attempts = attempts(2000, |_| 100, false);
        assert_eq!(attempts[..4], [0, 60, 180, 420]);
        assert!(attempts.len() < 32, "{attempts:?}");
    }

    #[test]
    fn a_compaction_ends_first_unless_the_file_keeps_growing() {
        let is_due = |file| {
            let mut policy = Policy::new(Some(100 * MIB));
            let in_use = MIB;
            policy.is_due(Duration::ZERO, Sizes { file, in_use }, true)
        };
        assert_eq!([100 * MIB, 110 * MIB].map(is_due), [false, true]);
    }
}
