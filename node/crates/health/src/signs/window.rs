//! The last samples of a sign, so that it neither begins nor ends with a single one.

use std::collections::VecDeque;

pub(super) const SAMPLES: usize = 5;

/// A sign begins when this many of the samples are bad, and ends when none is.
const BAD_SAMPLES_MIN: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Window<T> {
    samples: VecDeque<(T, bool)>,
    has_begun: bool,
}

impl<T> Window<T> {
    /// Adds a sample, and returns whether the sign is present.
    pub(super) fn push(&mut self, sample: T, is_bad: bool) -> bool {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((sample, is_bad));
        let bad = self.samples.iter().filter(|(_, is_bad)| *is_bad).count();
        self.has_begun = bad >= if self.has_begun { 1 } else { BAD_SAMPLES_MIN };
        self.has_begun
    }

    pub(super) fn samples(&self) -> impl Iterator<Item = &T> {
        self.samples.iter().map(|(sample, _)| sample)
    }

    /// The time that the samples cover.
    pub(super) fn seconds(&self) -> u64 {
        self.samples.len() as u64 * super::INTERVAL.as_secs()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_begins_with_three_of_five_samples_and_ends_with_none() {
        let mut window = Window::default();
        let mut push = |sample| if window.push((), sample == 'x') { '!' } else { '.' };
        let seen: String = "xx...x.x.x....x......".chars().map(&mut push).collect();
        assert_eq!(seen, ".........!!!!!!!!!!..");
    }
}
