//! Seeds for randomized tests: a fixed range, or another one set by environment variables.

use std::iter::FusedIterator;
use std::ops::Range;

/// Returns the seeds for a test: `default`, or the same number of seeds from `QUORATE_SEED_FIRST`
/// on. `QUORATE_SEEDS` sets another number.
///
/// A test may assert that something happened with at least one of its seeds. It must do so only if
/// [`Seeds::left`] returned at least the default number before the first seed.
/// If the test panics in a loop such as `for seed in seeds(0..30)`, the seed is printed.
///
/// # Panics
///
/// If one of the variables is set, but is not a number.
pub fn seeds(default: Range<u64>) -> Seeds {
    let rest = select(default, number("QUORATE_SEED_FIRST"), number("QUORATE_SEEDS"));
    Seeds { rest, current: None }
}

/// Iterator returned by [`seeds`].
#[derive(Debug)]
pub struct Seeds {
    rest: Range<u64>,
    current: Option<u64>,
}

impl Seeds {
    /// Returns the number of remaining seeds.
    pub fn left(&self) -> u64 {
        self.rest.end - self.rest.start
    }
}

impl Iterator for Seeds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.current = self.rest.next();
        self.current
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.rest.size_hint()
    }
}

impl FusedIterator for Seeds {}

impl Drop for Seeds {
    fn drop(&mut self) {
        if let Some(seed) = self.current.filter(|_| std::thread::panicking()) {
            eprintln!(
                "failed with seed {seed}; to run only this seed: QUORATE_SEED_FIRST={seed} QUORATE_SEEDS=1"
            );
        }
    }
}

fn select(default: Range<u64>, first: Option<u64>, count: Option<u64>) -> Range<u64> {
    let count = count.unwrap_or(default.end - default.start);
    let first = first.unwrap_or(default.start);
    first..first.saturating_add(count)
}

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is {text:?}, expected a number")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_override_the_default_seeds() {
        assert_eq!(select(1..13, None, None), 1..13);
        assert_eq!(select(1..13, None, Some(3)), 1..4);
        assert_eq!(select(1..13, Some(77), Some(1)), 77..78);
    }

    #[test]
    fn another_first_seed_keeps_the_number_of_seeds() {
        let default = 0..30;
        let one = select(default.clone(), Some(1_000_000), None);
        let other = select(default.clone(), Some(1_000_030), None);
        for seeds in [&one, &other] {
            assert_eq!(seeds.end - seeds.start, 30);
            assert!(seeds.clone().all(|seed| !default.contains(&seed)));
        }
        assert!(one.clone().all(|seed| !other.contains(&seed)));
    }
}
