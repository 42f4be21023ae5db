//! The order of the long suites: those that have waited longest come first.
//!
//! A suite waits since its last turn on this machine. On a fresh machine, such as that of a CI, the
//! commit selects the first suite.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use super::table::{LONG_SUITES, LongSuite};
use crate::paths;

/// All long suites, in the order in which they run.
pub(super) fn order(seed: u64) -> Vec<&'static LongSuite> {
    order_by(seed, |suite| fs::metadata(mark(suite)?).ok()?.modified().ok())
}

/// Records that a suite has had its turn. Without a writable cache only the order suffers.
pub(super) fn record(suite: &str) {
    if let Some(file) = mark(suite)
        && let Some(folder) = file.parent()
    {
        let _ = fs::create_dir_all(folder).and_then(|()| fs::write(&file, suite));
    }
}

/// `waits_since` returns `None` for a suite that has never run. Among suites that have waited
/// equally long, the seed selects the first one, so that fresh machines cover different ones.
fn order_by(
    seed: u64,
    waits_since: impl Fn(&str) -> Option<SystemTime>,
) -> Vec<&'static LongSuite> {
    let (mut suites, without_budget): (Vec<_>, Vec<_>) =
        LONG_SUITES.iter().partition(|suite| !suite.only_without_budget);
    let first = usize::try_from(seed % suites.len() as u64).expect("it is less than a length");
    suites.rotate_left(first);
    suites.extend(without_budget);
    suites.sort_by_cached_key(|suite| waits_since(suite.name));
    suites
}

fn mark(suite: &str) -> Option<PathBuf> {
    Some(paths::cache().ok()?.join("turns").join(suite))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;

    fn names(seed: u64, waits_since: impl Fn(&str) -> Option<u64>) -> Vec<&'static str> {
        let time = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let order = order_by(seed, |suite| waits_since(suite).map(time));
        order.iter().map(|suite| suite.name).collect()
    }

    #[test]
    fn the_order_contains_all_suites_for_each_commit() {
        let mut all: Vec<&str> = LONG_SUITES.iter().map(|suite| suite.name).collect();
        all.sort_unstable();
        for seed in 0..7 {
            let mut names = names(seed, |_| None);
            names.sort_unstable();
            assert_eq!(names, all);
        }
    }

    #[test]
    fn the_suites_that_have_waited_longest_come_first() {
        let waits_since = |suite: &str| match suite {
            "locks" => None,
            "fuzz" => Some(1),
            "walks" => Some(2),
            _ => Some(3),
        };
        for seed in 0..7 {
            assert_eq!(names(seed, waits_since)[..3], ["locks", "fuzz", "walks"]);
        }
    }

    #[test]
    fn after_equal_waits_each_suite_with_a_budget_is_first_equally_often() {
        let with_budget = LONG_SUITES.iter().filter(|suite| !suite.only_without_budget);
        let with_budget: BTreeSet<&str> = with_budget.map(|suite| suite.name).collect();
        let first = (0..with_budget.len() as u64).map(|seed| names(seed, |_| Some(1))[0]);
        assert_eq!(first.collect::<BTreeSet<_>>(), with_budget);
    }
}
