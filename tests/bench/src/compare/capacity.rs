//! The search for the largest number of nodes whose traffic a cluster carries.

use anyhow::Result;
use bench::kubernetes::EVENT;

use super::measure::Sample;

/// A load is carried if 99 % of the writes, and of the events, take at most this long.
const P99_MS_MAX: f64 = 50.0;
/// The search begins here, and doubles or halves until it has a load on each side of the limit.
const NODES_FIRST: usize = 4000;
/// A result of zero means that not even this load was carried.
const NODES_MIN: usize = 250;
/// The search ends here, within the limit of the case.
const NODES_MAX: usize = 512_000;
/// The search ends when the smallest load that was not carried is at most this many times the result.
const PRECISION: f64 = 1.1;

pub(super) fn is_carried(sample: &Sample) -> bool {
    sample.p99 <= P99_MS_MAX && sample.kinds[EVENT].p99 <= P99_MS_MAX
}

/// Returns the largest number of nodes for which `carries` returned true. Each load has two attempts,
/// because one stall of the machine would otherwise decide the search.
pub(super) fn search(mut carries: impl FnMut(usize) -> Result<bool>) -> Result<usize> {
    let mut carried = None;
    let mut too_many = None;
    let mut nodes = NODES_FIRST;
    loop {
        if carries(nodes)? || carries(nodes)? {
            carried = Some(nodes);
        } else {
            too_many = Some(nodes);
        }
        nodes = match (carried, too_many) {
            (Some(low), Some(high)) if high as f64 > low as f64 * PRECISION => (low * high).isqrt(),
            (Some(low), None) if low < NODES_MAX => low * 2,
            (None, Some(high)) if high > NODES_MIN => high / 2,
            _ => return Ok(carried.unwrap_or(0)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_was_carried_and_is_within_a_tenth_of_the_capacity() {
        for capacity in (NODES_MIN..NODES_MAX).step_by(173) {
            let mut tried = Vec::new();
            let found = search(|nodes| {
                tried.push(nodes);
                Ok(nodes <= capacity)
            });
            let found = found.unwrap();
            tried.dedup();
            assert!(tried.contains(&found) && tried.len() <= 11, "{capacity}: {tried:?}");
            assert!(found <= capacity && capacity as f64 <= found as f64 * PRECISION, "{tried:?}");
        }
    }

    #[test]
    fn one_stall_does_not_change_the_result() {
        let steady = search(|nodes| Ok(nodes <= 30_000)).unwrap();
        for stalled in 0..12 {
            let mut attempts = 0..;
            let found = search(|nodes| Ok(attempts.next() != Some(stalled) && nodes <= 30_000));
            assert_eq!(found.unwrap(), steady);
        }
    }

    #[test]
    fn the_search_ends_if_every_load_or_none_is_carried() {
        assert_eq!(search(|_| Ok(true)).unwrap(), NODES_MAX);
        assert_eq!(search(|_| Ok(false)).unwrap(), 0);
    }
}
