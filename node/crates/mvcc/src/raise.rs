//! The revision at which a store continues after it has lost revisions, in a restore or a recovery.
//!
//! Clients have seen revisions that the store lacks, and nobody knows the highest one. A fixed
//! increase would repeat revisions if one backup is restored twice, so the revision is taken from the
//! clock (`docs/decisions/0088-lost-revisions-are-not-used-again.md`).

use backend::{Bucket, Writer};
use bytes::Bytes;

use crate::Revision;
use crate::indexed::SCHEDULED_COMPACT;

/// lua-cjson, and so APISIX, rounds numbers from this one on.
const ROUNDED_FROM: i64 = 100_000_000_000_000;

/// The beginning of 2026, in microseconds since 1970.
const EPOCH_US: i64 = 1_767_225_600_000_000;

/// The clock stays ahead of a cluster that makes fewer than 100,000 revisions per second on average.
const TICK_US: i64 = 10;

/// The year 2054. A later clock is not used, so that a cluster has room below [`ROUNDED_FROM`].
const TICKS_MAX: i64 = 90_000_000_000_000;

/// The least increase if the clock is of no use: more than a week of 1000 writes per second.
const INCREASE_MIN: i64 = 1_000_000_000;

/// That increase grows with the time for this long, 11 days, so that two restores differ.
const INCREASE_PERIOD_TICKS: i64 = 100_000_000_000;

/// A revision that no client has seen. `seen` is the highest one that is known, and `now_us` the time
/// in microseconds since 1970.
#[must_use]
pub fn unused_revision(seen: i64, now_us: i64) -> i64 {
    let ticks = now_us.saturating_sub(EPOCH_US) / TICK_US;
    // Revisions never fall, so a cluster that was restored to the time in microseconds stays there.
    let clock = if seen >= ROUNDED_FROM {
        Some(now_us)
    } else {
        Some(ticks).filter(|ticks| *ticks < TICKS_MAX)
    };
    let increase = INCREASE_MIN + ticks.rem_euclid(INCREASE_PERIOD_TICKS);
    clock.filter(|clock| *clock > seen).unwrap_or(seen.saturating_add(increase))
}

/// Makes the member that opens this database continue at `revision`, and compact all earlier ones.
/// Watchers then get an error, and read the keys again.
pub fn raise_revision(writer: &mut Writer, revision: i64) {
    let scheduled = Bytes::copy_from_slice(&Revision::new(revision, 0).to_bytes());
    writer.put(Bucket::Meta, SCHEDULED_COMPACT, scheduled);
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: i64 = 1_000_000;
    const YEAR_US: i64 = 365 * 86_400 * SECOND_US;

    #[test]
    fn the_revision_has_at_most_14_digits_whatever_the_clock_shows() {
        for years in [-56, -1, 0, 1, 28, 29, 32, 500] {
            for seen in [1, 5_000_000_000, 50_000_000_000_000] {
                let raised = unused_revision(seen, EPOCH_US + years * YEAR_US);
                assert!(seen < raised && raised < ROUNDED_FROM, "{years} {seen}: {raised}");
            }
        }
    }

    #[test]
    fn a_second_restore_exceeds_what_the_first_cluster_has_made() {
        let now_us = EPOCH_US + YEAR_US;
        // The last two are from a restore to the time in microseconds, with a right and a wrong clock.
        for seen in [1, 50_000_000_000_000, now_us - SECOND_US, now_us + YEAR_US] {
            let first = unused_revision(seen, now_us);
            let second = unused_revision(seen, now_us + 60 * SECOND_US);
            assert!(seen < first && first + 60 * 99_000 < second, "{seen}: {first} {second}");
        }
    }
}
