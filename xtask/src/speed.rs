//! Measures the current speed of this machine relative to the reference machine.
//!
//! The same suite may take twice as long on another machine, or on the same machine under load. The
//! budgets of suites and the timeout of tests are therefore multiplied by the factor measured here.

use std::thread;
use std::time::Instant;

/// Duration of [`work`] on two idle cores of the reference machine, on which the times in
/// `suites.rs` were measured. This program is not optimised.
const REFERENCE_S: f64 = 0.17;

/// The tests use two cores too.
const THREADS: usize = 2;

/// The count of numbers that each thread sorts: more than fit into the cache of one core.
const NUMBERS: u64 = 1 << 18;

/// The factor by which this machine is slower than the reference machine; at least 1.
///
/// On a faster machine the times are not reduced, because many tests wait for elections.
pub(crate) fn slowdown() -> f64 {
    let start = Instant::now();
    thread::scope(|scope| {
        for seed in 0..THREADS as u64 {
            scope.spawn(move || std::hint::black_box(work(seed)));
        }
    });
    (start.elapsed().as_secs_f64() / REFERENCE_S).max(1.0)
}

/// Sorts pseudo-random numbers, which takes arithmetic, branches and memory accesses, as tests do.
fn work(seed: u64) -> u64 {
    let mut state = seed + 1;
    let mut numbers: Vec<u64> = (0..NUMBERS)
        .map(|_| {
            // xorshift64
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state
        })
        .collect();
    numbers.sort_unstable();
    numbers[numbers.len() / 2]
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_slowdown_is_at_least_one() {
        assert!(super::slowdown() >= 1.0);
    }
}
