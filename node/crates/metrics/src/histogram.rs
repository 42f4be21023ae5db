//! A histogram of durations in which neither an observation nor a scrape waits for another thread.
//!
//! The histogram of `prometheus` adds to its sum in a compare-and-swap loop, for which all serving
//! threads would compete, and its scrape spins until every observation that has begun has ended.
//! This one counts nanoseconds, so that an observation is two atomic additions.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus::proto;

/// The most buckets that a histogram has, without `+Inf`: those of etcd's lease TTLs.
const BUCKETS_MAX: usize = 24;

/// Durations in buckets. A scrape shows them in seconds, or in milliseconds if the name of the metric
/// ends with `_milliseconds`.
#[derive(Debug)]
pub struct Histogram {
    buckets: usize,
    /// Upper bounds, of which the first `buckets` are used.
    bounds_nanos: [u64; BUCKETS_MAX],
    /// By bucket; the one after the last bound counts longer durations.
    counts: [AtomicU64; BUCKETS_MAX + 1],
    sum_nanos: AtomicU64,
}

impl Default for Histogram {
    /// The buckets of etcd's disk histograms: from 1 ms to 8.192 s.
    fn default() -> Self {
        Self::doubling(Duration::from_millis(1), 14)
    }
}

impl Clone for Histogram {
    fn clone(&self) -> Self {
        let copy = |counter: &AtomicU64| AtomicU64::new(counter.load(Ordering::Relaxed));
        Self {
            buckets: self.buckets,
            bounds_nanos: self.bounds_nanos,
            counts: std::array::from_fn(|bucket| copy(&self.counts[bucket])),
            sum_nanos: copy(&self.sum_nanos),
        }
    }
}

impl Histogram {
    /// `first` is the bound of the first bucket; the bound of each further one is twice the
    /// previous one.
    pub const fn doubling(first: Duration, buckets: usize) -> Self {
        let mut histogram = Self::with_bounds_ms(&[]);
        histogram.buckets = buckets;
        let mut bucket = 0;
        while bucket < buckets {
            histogram.bounds_nanos[bucket] = (first.as_nanos() as u64) << bucket;
            bucket += 1;
        }
        histogram
    }

    /// The upper bounds in milliseconds, in ascending order.
    pub const fn with_bounds_ms(bounds: &[u64]) -> Self {
        let mut bounds_nanos = [0; BUCKETS_MAX];
        let mut bucket = 0;
        while bucket < bounds.len() {
            bounds_nanos[bucket] = bounds[bucket] * 1_000_000;
            bucket += 1;
        }
        Self {
            buckets: bounds.len(),
            bounds_nanos,
            counts: [const { AtomicU64::new(0) }; BUCKETS_MAX + 1],
            sum_nanos: AtomicU64::new(0),
        }
    }

    /// Counts a duration in its bucket.
    pub fn observe(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bounds = &self.bounds_nanos[..self.buckets];
        let bucket = bounds.partition_point(|bound| *bound < nanos);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// The number of observations.
    pub fn count(&self) -> u64 {
        let counts = self.counts.iter();
        counts.map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// The values for a scrape, in multiples of `unit`.
    pub(crate) fn sample(&self, unit: Duration) -> proto::Histogram {
        let in_units = |nanos: u64| nanos as f64 / unit.as_nanos() as f64;
        // Each bucket is read once, so the count equals that of `+Inf` during observations too.
        let mut total = 0;
        let mut buckets = Vec::with_capacity(self.buckets);
        for (bound, count) in self.bounds_nanos[..self.buckets].iter().zip(&self.counts) {
            total += count.load(Ordering::Relaxed);
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(in_units(*bound));
            bucket.set_cumulative_count(total);
            buckets.push(bucket);
        }
        let mut sample = proto::Histogram::default();
        sample.set_bucket(buckets);
        sample.set_sample_count(total + self.counts[self.buckets].load(Ordering::Relaxed));
        sample.set_sample_sum(in_units(self.sum_nanos.load(Ordering::Relaxed)));
        sample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_observation_is_counted_from_the_first_bucket_whose_bound_it_does_not_exceed() {
        let histogram = Histogram::doubling(Duration::from_millis(100), 3);
        for millis in [0, 100, 300, 400, 700] {
            histogram.observe(Duration::from_millis(millis));
        }
        let sample = histogram.clone().sample(Duration::from_secs(1));
        let buckets = sample.get_bucket().iter();
        let buckets: Vec<_> =
            buckets.map(|bucket| (bucket.upper_bound(), bucket.cumulative_count())).collect();
        assert_eq!(buckets, [(0.1, 2), (0.2, 2), (0.4, 4)]);
        assert_eq!((sample.get_sample_count(), sample.get_sample_sum()), (5, 1.5));
        assert_eq!(histogram.count(), 5);
    }
}
