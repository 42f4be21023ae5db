//! The buckets of a Prometheus histogram, and its quantiles.

/// Limit for the buckets in metrics, which are data from the network.
const BUCKETS_MAX: usize = 64;

/// Upper bounds in ascending order, each with the number of all values up to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Buckets(Vec<(f64, f64)>);

impl Buckets {
    /// Adds the bucket of one series.
    pub(crate) fn count(&mut self, bound: f64, count: f64) {
        match self.find(bound) {
            Ok(at) => self.0[at].1 += count,
            Err(at) if self.0.len() < BUCKETS_MAX => self.0.insert(at, (bound, count)),
            Err(_) => {}
        }
    }

    pub(crate) fn add(&mut self, other: &Buckets) {
        for (bound, count) in &other.0 {
            self.count(*bound, *count);
        }
    }

    pub(crate) fn since(&self, earlier: &Buckets) -> Buckets {
        let grown = |&(bound, count): &(f64, f64)| {
            let old = earlier.find(bound).map_or(0.0, |at| earlier.0[at].1);
            (bound, (count - old).max(0.0))
        };
        Buckets(self.0.iter().map(grown).collect())
    }

    pub(crate) fn total(&self) -> f64 {
        self.0.last().map_or(0.0, |(_, count)| *count)
    }

    /// As Prometheus estimates it: linear within a bucket, and at most the highest finite bound.
    pub(crate) fn quantile(&self, quantile: f64) -> Option<f64> {
        let rank = quantile * self.total();
        let mut below = (0.0, 0.0);
        for &(bound, count) in self.0.iter().take_while(|_| rank > 0.0) {
            if !bound.is_finite() {
                return Some(below.0);
            }
            if count >= rank {
                return Some(below.0 + (bound - below.0) * (rank - below.1) / (count - below.1));
            }
            below = (bound, count);
        }
        None
    }

    fn find(&self, bound: f64) -> Result<usize, usize> {
        self.0.binary_search_by(|(known, _)| known.total_cmp(&bound))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_values_since_the_earlier_reading() {
        let buckets = |[up_to_1, up_to_3, all]: [f64; 3]| {
            let mut buckets = Buckets::default();
            for (bound, count) in [("+Inf", all), ("1", up_to_1), ("3", up_to_3)] {
                buckets.count(bound.parse().unwrap(), count);
            }
            buckets
        };
        let earlier = buckets([1000.0; 3]);
        let grown = buckets([1000.0, 1008.0, 1008.0]).since(&earlier);
        assert_eq!(grown.quantile(0.5), Some(2.0));
        assert_eq!(buckets([0.0, 1.0, 9.0]).quantile(0.99), Some(3.0));
        assert_eq!(earlier.since(&earlier).quantile(0.5), None);
    }
}
