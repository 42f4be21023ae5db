//! Histograms, and the text format of Prometheus.
//!
//! The output has the names, labels and buckets of etcd's metrics. The `prometheus-client` crate
//! cannot write them: it appends `_total` to the name of every counter.
#![forbid(unsafe_code)]

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The most buckets that a histogram has, without `+Inf`: those of etcd's lease TTLs.
const BUCKETS_MAX: usize = 24;

/// Durations in buckets.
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
}

/// A size as etcd logs it: `20 kB`, `2.1 GB`.
pub fn size_text(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = bytes.ilog10() / 3;
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize];
    let value = (bytes as f64 / 1000_u64.pow(power) as f64 * 10.0).round() / 10.0;
    let decimals = usize::from(value < 10.0);
    format!("{value:.decimals$} {unit}")
}

/// The body of a response, built metric by metric.
#[derive(Debug, Default)]
pub struct Text {
    out: String,
}

impl Text {
    /// Returns the body.
    pub fn finish(self) -> String {
        self.out
    }

    fn head(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Writes a counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.plain(name, "counter", help, value);
    }

    /// Writes a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl std::fmt::Display) {
        self.plain(name, "gauge", help, value);
    }

    /// Writes a metric of any kind without labels.
    pub fn plain(&mut self, name: &str, kind: &str, help: &str, value: impl std::fmt::Display) {
        self.head(name, kind, help);
        let _ = writeln!(self.out, "{name} {value}");
    }

    /// Writes `name{labels} value` for each pair.
    pub fn labelled(&mut self, name: &str, kind: &str, help: &str, values: &[(String, u64)]) {
        self.head(name, kind, help);
        for (labels, value) in values {
            let _ = writeln!(self.out, "{name}{{{labels}}} {value}");
        }
    }

    /// Writes a histogram in seconds.
    pub fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.head(name, "histogram", help);
        self.series(name, "", histogram, Duration::from_secs(1));
    }

    /// Writes a histogram in milliseconds.
    pub fn histogram_in_ms(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.head(name, "histogram", help);
        self.series(name, "", histogram, Duration::from_millis(1));
    }

    /// Writes histograms in seconds, each with its labels.
    pub fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        histograms: impl IntoIterator<Item = (String, &'a Histogram)>,
    ) {
        self.head(name, "histogram", help);
        for (labels, histogram) in histograms {
            self.series(name, &labels, histogram, Duration::from_secs(1));
        }
    }

    fn series(&mut self, name: &str, labels: &str, histogram: &Histogram, unit: Duration) {
        let comma = if labels.is_empty() { "" } else { "," };
        let in_units = |nanos: u64| nanos as f64 / unit.as_nanos() as f64;
        let mut total = 0;
        let bounds = &histogram.bounds_nanos[..histogram.buckets];
        for (bound, count) in bounds.iter().zip(&histogram.counts) {
            total += count.load(Ordering::Relaxed);
            let le = in_units(*bound);
            let _ = writeln!(self.out, "{name}_bucket{{{labels}{comma}le=\"{le}\"}} {total}");
        }
        total += histogram.counts[histogram.buckets].load(Ordering::Relaxed);
        let sum = in_units(histogram.sum_nanos.load(Ordering::Relaxed));
        let of = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let _ = writeln!(
            self.out,
            "{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {total}\n{name}_sum{of} {sum}\n{name}_count{of} {total}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_units_and_digits_of_etcd() {
        let texts = [9, 999, 20_480, 2 << 30, u64::MAX].map(size_text);
        assert_eq!(texts, ["9 B", "999 B", "20 kB", "2.1 GB", "18 EB"]);
    }

    #[test]
    fn a_histogram_with_labels_has_cumulative_counts() {
        let histogram = Histogram::doubling(Duration::from_millis(100), 3);
        for millis in [100, 300, 400, 700] {
            histogram.observe(Duration::from_millis(millis));
        }
        let mut text = Text::default();
        text.histograms("h", "help", [("To=\"1\"".to_owned(), &histogram.clone())]);
        let expected = "# HELP h help\n# TYPE h histogram\n\
            h_bucket{To=\"1\",le=\"0.1\"} 1\n\
            h_bucket{To=\"1\",le=\"0.2\"} 1\n\
            h_bucket{To=\"1\",le=\"0.4\"} 3\n\
            h_bucket{To=\"1\",le=\"+Inf\"} 4\n\
            h_sum{To=\"1\"} 1.5\n\
            h_count{To=\"1\"} 4\n";
        assert_eq!(text.finish(), expected);
        assert_eq!(histogram.count(), 4);
    }

    #[test]
    fn an_observation_is_counted_in_the_first_bucket_with_a_higher_bound() {
        let histogram = Histogram::default();
        for millis in [0, 1, 2, 3, 5000, 100_000] {
            histogram.observe(Duration::from_millis(millis));
        }
        let mut text = Text::default();
        text.histogram("h", "help", &histogram);
        let text = text.finish();
        for line in [
            "h_bucket{le=\"0.001\"} 2",
            "h_bucket{le=\"0.002\"} 3",
            "h_bucket{le=\"0.004\"} 4",
            "h_bucket{le=\"4.096\"} 4",
            "h_bucket{le=\"8.192\"} 5",
            "h_bucket{le=\"+Inf\"} 6",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
    }
}
