//! The warning that old revisions will fill the quota, because nothing compacts them.

use std::sync::Arc;
use std::time::Duration;

use crate::background::pace;
use crate::member::Member;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(3600);

/// The rate of growth is that of this time at least, and of twice this time at most.
const WINDOW: Duration = Duration::from_secs(30 * 60);

/// Kubernetes compacts every five minutes, and for the first time after ten.
const UNCOMPACTED_MIN: Duration = Duration::from_secs(15 * 60);

/// How early the warning begins in a store that was never compacted.
const HORIZON: Duration = Duration::from_secs(7 * 24 * 3600);

/// The same in another store, which a client may compact a few times a day.
const HORIZON_AFTER_COMPACTION: Duration = Duration::from_secs(6 * 3600);

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    at: Duration,
    in_use_bytes: u64,
    puts: u64,
    keys: u64,
    compacted: i64,
}

/// Two samples since the last compaction.
struct Forecast {
    quota: u64,
    older: Sample,
    newer: Sample,
}

pub(super) async fn run(member: Arc<Member>, quota: u64) {
    let mut forecast = Forecast::new(quota, sample(&member));
    let mut next_line = Duration::ZERO;
    loop {
        pace::wait(&member, SAMPLE_INTERVAL).await;
        let now = sample(&member);
        let left = forecast.time_left(now);
        let seconds = left.map_or(0, |left| left.as_secs().max(1));
        member.stats.history_full_seconds.set(i64::try_from(seconds).unwrap_or(i64::MAX));
        if let Some(left) = left.filter(|_| now.at >= next_line) {
            next_line = now.at + (left / 2).clamp(12 * SAMPLE_INTERVAL, LOG_INTERVAL);
            tracing::warn!(
                minutes_left = seconds.div_ceil(60),
                size_in_use_bytes = now.in_use_bytes,
                quota_bytes = quota,
                "old revisions fill the database, and nothing compacts them; at the quota all members reject writes. Set --auto-compaction-retention, for example to 1h, or run `etcdctl compact`"
            );
        }
    }
}

fn sample(member: &Member) -> Sample {
    let state = member.state.get();
    Sample {
        at: member.clock.now(),
        in_use_bytes: state.backend.size_in_use_bytes(),
        puts: state.mvcc.operations().puts,
        keys: state.mvcc.keys() as u64,
        compacted: state.mvcc.compact_revision(),
    }
}

impl Forecast {
    fn new(quota: u64, first: Sample) -> Forecast {
        Forecast { quota, older: first, newer: first }
    }

    /// The time until the quota is reached, if that deserves a warning.
    fn time_left(&mut self, now: Sample) -> Option<Duration> {
        if now.compacted != self.older.compacted {
            *self = Forecast::new(self.quota, now);
        } else if now.at >= self.newer.at + WINDOW {
            self.older = std::mem::replace(&mut self.newer, now);
        }
        let then = self.older;
        let was_compacted = now.compacted > 0;
        let observed = now.at.saturating_sub(then.at);
        let is_late = !was_compacted && now.in_use_bytes >= self.quota / 2;
        let is_history = now.puts - then.puts > 2 * now.keys.saturating_sub(then.keys);
        let grown = now.in_use_bytes.checked_sub(then.in_use_bytes)?;
        let room = self.quota.saturating_sub(now.in_use_bytes);
        let left_s = observed.as_secs_f64() * room as f64 / grown as f64;
        let left = Duration::try_from_secs_f64(left_s).ok()?;
        let horizon = if was_compacted { HORIZON_AFTER_COMPACTION } else { HORIZON };
        (is_history && left <= horizon && (is_late || observed >= UNCOMPACTED_MIN)).then_some(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minute of the first warning, and the minutes that it gives. The quota is a million puts.
    fn warning(puts_a_minute: u64, change: impl Fn(u64, &mut Sample)) -> Option<(u64, u64)> {
        let mut forecast = Forecast::new(1_000_000, Sample::default());
        (1..30_000).find_map(|minute| {
            let mut sample = Sample {
                at: Duration::from_secs(60 * minute),
                in_use_bytes: minute * puts_a_minute,
                puts: minute * puts_a_minute,
                ..Sample::default()
            };
            change(minute, &mut sample);
            Some((minute, forecast.time_left(sample)?.as_secs() / 60))
        })
    }

    #[test]
    fn the_warning_comes_early_and_has_the_time_left() {
        assert_eq!(warning(1000, |_, _| ()), Some((15, 985)));
        assert_eq!(warning(100_000, |_, _| ()), Some((5, 5)));
        assert_eq!(warning(50, |_, _| ()), Some((9920, 7 * 24 * 60)));
    }

    #[test]
    fn new_keys_and_compacted_history_cause_no_warning() {
        assert_eq!(warning(0, |_, _| ()), None);
        assert_eq!(warning(1000, |_, now| now.keys = now.puts), None);
        let like_kubernetes = |minute, now: &mut Sample| now.compacted = minute as i64 / 10;
        assert_eq!(warning(1000, like_kubernetes), None);
    }
}
