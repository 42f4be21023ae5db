//! Lets the periodic tasks share their wake-ups.
//!
//! Most of these tasks only compare a few numbers, so an idle member spends more CPU time on waking
//! its thread than on them. Their pauses therefore end together with a sample of the health monitor.

use std::time::Duration;

use health::SAMPLE_INTERVAL;

use crate::member::Member;

/// A pause differs from its period by at most the period divided by this. The health monitor counts
/// time in samples, so a task that was late must not catch up in one step.
const SLACK_DIVISOR: u32 = 50;

/// The time until the next turn of a task. `period` should be a multiple of [`SAMPLE_INTERVAL`].
pub(super) fn pause(member: &Member, period: Duration) -> Duration {
    // This clock stands still during a stall. The tasks then move to new common times, within the slack.
    pause_at(member.clock.now(), period)
}

/// Waits for the next turn of a task.
pub(super) async fn wait(member: &Member, period: Duration) {
    tokio::time::sleep(pause(member, period)).await;
}

/// Ends at a multiple of [`SAMPLE_INTERVAL`] if the slack allows it, and else moves towards the next.
fn pause_at(now: Duration, period: Duration) -> Duration {
    let slack = period / SLACK_DIVISOR;
    let shortest = period - slack;
    let past = now.saturating_add(shortest).as_nanos() % SAMPLE_INTERVAL.as_nanos();
    let missing = SAMPLE_INTERVAL - Duration::from_nanos(past as u64);
    shortest.saturating_add(missing.min(2 * slack))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_pause_is_within_two_percent_of_its_period(now in any::<u64>(), period in any::<u64>()) {
            let period = Duration::from_nanos(period);
            let pause = pause_at(Duration::from_nanos(now), period);
            prop_assert!(pause.abs_diff(period) <= period / 50);
        }

        #[test]
        fn a_task_reaches_the_common_times_and_stays_there(
            start_us in 0..10_000_000_u64,
            samples in 1..20_u32,
            late_us in 0..3_000_u64,
        ) {
            let mut due = Duration::from_micros(start_us);
            for turn in 0..100 {
                let woken = due + Duration::from_micros(late_us);
                due = woken + pause_at(woken, SAMPLE_INTERVAL * samples);
                prop_assert!(turn < 50 || due.as_nanos().is_multiple_of(SAMPLE_INTERVAL.as_nanos()));
            }
        }
    }

    #[test]
    fn the_longest_period_does_not_overflow() {
        assert!(pause_at(Duration::from_secs(1), Duration::MAX) > Duration::MAX / 2);
    }
}
