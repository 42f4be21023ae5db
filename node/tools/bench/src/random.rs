//! Random numbers and values that are the same in every run.

use bytes::Bytes;

/// A value of random bytes, the same in every run.
pub fn value(size: usize) -> Bytes {
    let mut random = Random::default();
    (0..size).map(|_| random.next_u64() as u8).collect()
}

/// A random number generator (splitmix64) with a fixed seed, so that all runs send the same
/// requests.
pub struct Random(u64);

impl Default for Random {
    fn default() -> Self {
        Self(0x5851_f42d_4c95_7f2d)
    }
}

impl Random {
    pub(crate) fn seeded(seed: u64) -> Self {
        Self(seed)
    }

    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number in `0.0..1.0`.
    pub(crate) fn fraction(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_fractions_have_a_mean_of_one_half() {
        let mut random = Random::default();
        let mean = (0..10_000).map(|_| random.fraction()).sum::<f64>() / 10_000.0;
        assert!((0.48..0.52).contains(&mean), "{mean}");
    }
}
