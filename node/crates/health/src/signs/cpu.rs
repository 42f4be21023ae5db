//! [`Cause::CpuThrottled`](crate::Cause::CpuThrottled), from the counters of a control group.

use std::time::Duration;

use super::INTERVAL;
use super::window::{SAMPLES, Window};

/// A sample counts if the limit was reached in this share of its periods,
const THROTTLED_PERCENT_MIN: u64 = 25;

/// and has stopped the member for this long in each interval. A short stop at the end of a period delays no client.
const STOPPED_MS_MIN: u64 = 200;

/// The counters in the file `cpu.stat`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttling {
    /// The periods of the limit in which the group has run; 0 without a limit.
    pub periods: u64,
    throttled_periods: u64,
    /// Summed over the cores.
    stopped_ms: u64,
}

impl Throttling {
    /// Reads the file in version 1 or 2 of control groups; a missing counter is 0.
    pub fn parse(text: &str) -> Throttling {
        let counter = |name: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once(' '));
            let found = lines.find(|(key, _)| *key == name);
            found.and_then(|(_, value)| value.parse::<u64>().ok()).unwrap_or(0)
        };
        Throttling {
            periods: counter("nr_periods"),
            throttled_periods: counter("nr_throttled"),
            stopped_ms: counter("throttled_usec") / 1000 + counter("throttled_time") / 1_000_000,
        }
    }
}

/// The rule for one control group.
#[derive(Debug, Default)]
pub struct Cpu {
    last: Option<Throttling>,
    window: Window<Throttling>,
}

impl Cpu {
    /// Processes the next sample, which covers `span`. A member that is throttled takes its samples late,
    /// so a long one counts for each of its intervals.
    pub fn sample(&mut self, now: Throttling, span: Duration) -> Option<String> {
        let last = self.last.replace(now)?;
        let added = Throttling {
            periods: now.periods.saturating_sub(last.periods),
            throttled_periods: now.throttled_periods.saturating_sub(last.throttled_periods),
            stopped_ms: now.stopped_ms.saturating_sub(last.stopped_ms),
        };
        let intervals = (span.div_duration_f64(INTERVAL).round() as u64).max(1);
        let is_bad = added.throttled_periods * 100 >= added.periods * THROTTLED_PERCENT_MIN
            && added.stopped_ms / intervals >= STOPPED_MS_MIN;
        for _ in 1..intervals.min(SAMPLES as u64) {
            self.window.push(Throttling::default(), is_bad);
        }
        self.window.push(added, is_bad).then(|| {
            let throttled: u64 = self.window.samples().map(|added| added.throttled_periods).sum();
            let periods: u64 = self.window.samples().map(|added| added.periods).sum();
            format!(
                "the CPU limit has stopped this member in {throttled} of its last {periods} periods"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result after five seconds with ten periods each.
    fn judge(throttled_periods: u64, stopped_ms: u64) -> Option<String> {
        let mut cpu = Cpu::default();
        let samples = (100..=105).map(|second| Throttling {
            periods: 10 * second,
            throttled_periods: throttled_periods * second,
            stopped_ms: stopped_ms * second,
        });
        samples.fold(None, |_, sample| cpu.sample(sample, INTERVAL))
    }

    #[test]
    fn only_frequent_and_long_stops_count() {
        let text = "the CPU limit has stopped this member in 45 of its last 50 periods";
        assert_eq!(judge(9, 800).as_deref(), Some(text));
        assert_eq!([judge(0, 0), judge(2, 800), judge(9, 50)], [None, None, None]);
    }

    #[test]
    fn a_late_sample_counts_for_all_its_time() {
        let judge = |seconds, stopped_ms| {
            let mut cpu = Cpu::default();
            cpu.sample(Throttling::default(), INTERVAL);
            let counters = Throttling { periods: 30, throttled_periods: 30, stopped_ms };
            cpu.sample(counters, Duration::from_secs(seconds)).is_some()
        };
        assert_eq!([judge(3, 2700), judge(1, 2700), judge(3, 300)], [true, false, false]);
    }

    #[test]
    fn both_versions_of_the_file_are_read() {
        let expected = Throttling { periods: 40, throttled_periods: 7, stopped_ms: 650 };
        let first = "nr_periods 40\nnr_throttled 7\nthrottled_time 650000000\nnr_bursts 0\n";
        let second = "usage_usec 9\nnr_periods 40\nnr_throttled 7\nthrottled_usec 650000\n";
        assert_eq!([first, second].map(Throttling::parse), [expected; 2]);
        assert_eq!(Throttling::parse("usage_usec 9\nnr_periods x\n\n"), Throttling::default());
    }
}
