//! A collector of metrics whose values are read at each scrape.
//!
//! It serves values that the program has anyway, such as the size of the database, and arrays of
//! counters that a request finds by an index.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};

use crate::histogram::Histogram;
use crate::registry::{Registry, VALID};

/// Metrics that are computed from one source, which each scrape reads once.
///
/// A member runs the functions on a serving thread, so they must not wait for a disk or a peer.
#[must_use = "call `register`"]
pub struct Computed<S> {
    read: Box<dyn Fn() -> Option<S> + Send + Sync>,
    metrics: Vec<(Desc, MetricType, Fill<S>)>,
}

/// Adds the series of one metric.
type Fill<S> = Box<dyn Fn(&S, &mut Samples<'_>) + Send + Sync>;

/// The series of a counter or a gauge with `N` labels.
pub struct Series<'a, 'b, const N: usize>(&'a mut Samples<'b>);

/// The series of a histogram with `N` labels.
pub struct Histograms<'a, 'b, const N: usize>(&'a mut Samples<'b>);

/// The series of one metric in one scrape.
struct Samples<'a> {
    descriptor: &'a Desc,
    kind: MetricType,
    series: Vec<Metric>,
}

/// The value of a counter or a gauge.
pub trait Number {
    /// The value as Prometheus stores it; `true` is 1.
    fn to_f64(self) -> f64;
}

impl<T: Send + Sync + 'static> Computed<Arc<T>> {
    /// Metrics of `source`, which the registry keeps alive.
    pub fn of(source: &Arc<T>) -> Self {
        let source = Arc::clone(source);
        Self::new(move || Some(Arc::clone(&source)))
    }
}

impl<S: 'static> Computed<S> {
    /// Metrics of what `read` returns. They have no series while that is `None`.
    pub fn new(read: impl Fn() -> Option<S> + Send + Sync + 'static) -> Self {
        Self { read: Box::new(read), metrics: Vec::new() }
    }

    /// Metrics of what `read` takes from `owner`. They have no series without the owner, so they can be
    /// declared for the reference with `Weak::new()`.
    pub fn via<T: Send + Sync + 'static>(owner: &Weak<T>, read: fn(Arc<T>) -> S) -> Self {
        let owner = Weak::clone(owner);
        Self::new(move || owner.upgrade().map(read))
    }

    /// Declares a counter.
    pub fn counter<V: Number + 'static>(self, name: &str, help: &str, value: fn(&S) -> V) -> Self {
        self.counters(name, help, [], move |source, series| series.add([], value(source)))
    }

    /// Declares a gauge.
    pub fn gauge<V: Number + 'static>(self, name: &str, help: &str, value: fn(&S) -> V) -> Self {
        self.gauges(name, help, [], move |source, series| series.add([], value(source)))
    }

    /// Declares a histogram.
    pub fn histogram(self, name: &str, help: &str, value: fn(&S) -> &Histogram) -> Self {
        self.histograms(name, help, [], move |source, series| series.add([], value(source)))
    }

    /// Declares a counter with labels, whose series `fill` adds.
    pub fn counters<const N: usize>(
        self,
        name: &str,
        help: &str,
        labels: [&str; N],
        fill: impl Fn(&S, &mut Series<'_, '_, N>) + Send + Sync + 'static,
    ) -> Self {
        let fill: Fill<S> = Box::new(move |source, samples| fill(source, &mut Series(samples)));
        self.declare(MetricType::COUNTER, name, help, &labels, fill)
    }

    /// Declares a gauge with labels, whose series `fill` adds.
    pub fn gauges<const N: usize>(
        self,
        name: &str,
        help: &str,
        labels: [&str; N],
        fill: impl Fn(&S, &mut Series<'_, '_, N>) + Send + Sync + 'static,
    ) -> Self {
        let fill: Fill<S> = Box::new(move |source, samples| fill(source, &mut Series(samples)));
        self.declare(MetricType::GAUGE, name, help, &labels, fill)
    }

    /// Declares a histogram with labels, whose series `fill` adds.
    pub fn histograms<const N: usize>(
        self,
        name: &str,
        help: &str,
        labels: [&str; N],
        fill: impl Fn(&S, &mut Histograms<'_, '_, N>) + Send + Sync + 'static,
    ) -> Self {
        let fill: Fill<S> = Box::new(move |source, samples| fill(source, &mut Histograms(samples)));
        self.declare(MetricType::HISTOGRAM, name, help, &labels, fill)
    }

    /// Adds the declared metrics to a registry.
    pub fn register(self, registry: &mut Registry) {
        let kinds: Vec<MetricType> = self.metrics.iter().map(|(_, kind, _)| *kind).collect();
        registry.register(Box::new(self), kinds);
    }

    fn declare(
        mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        labels: &[&str],
        fill: Fill<S>,
    ) -> Self {
        self.metrics.push((describe(name, help, labels), kind, fill));
        self
    }
}

fn describe(name: &str, help: &str, labels: &[&str]) -> Desc {
    let labels = labels.iter().map(|label| (*label).to_owned()).collect();
    Desc::new(name.to_owned(), help.to_owned(), labels, HashMap::new()).expect(VALID)
}

impl<S> Collector for Computed<S> {
    fn desc(&self) -> Vec<&Desc> {
        self.metrics.iter().map(|(descriptor, _, _)| descriptor).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let Some(source) = (self.read)() else {
            return Vec::new();
        };
        let mut families = Vec::with_capacity(self.metrics.len());
        for (descriptor, kind, fill) in &self.metrics {
            let mut samples = Samples { descriptor, kind: *kind, series: Vec::new() };
            fill(&source, &mut samples);
            families.push(samples.finish());
        }
        families
    }
}

impl<const N: usize> Series<'_, '_, N> {
    /// Adds a series. The values of its labels may be any text, and have the order of the declaration.
    pub fn add(&mut self, labels: [&dyn Display; N], value: impl Number) {
        self.0.add_number(&labels, value.to_f64());
    }
}

impl<const N: usize> Histograms<'_, '_, N> {
    /// Adds a series, as [`Series::add`] does.
    pub fn add(&mut self, labels: [&dyn Display; N], histogram: &Histogram) {
        self.0.add_histogram(&labels, histogram);
    }
}

impl Samples<'_> {
    fn add_number(&mut self, labels: &[&dyn Display], value: f64) {
        let mut metric = self.labelled(labels);
        if self.kind == MetricType::COUNTER {
            let mut counter = proto::Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        self.series.push(metric);
    }

    fn add_histogram(&mut self, labels: &[&dyn Display], histogram: &Histogram) {
        let is_in_ms = self.descriptor.fq_name.ends_with("_milliseconds");
        let unit = if is_in_ms { Duration::from_millis(1) } else { Duration::from_secs(1) };
        let mut metric = self.labelled(labels);
        metric.set_histogram(histogram.sample(unit));
        self.series.push(metric);
    }

    fn labelled(&self, values: &[&dyn Display]) -> Metric {
        let mut pairs = Vec::with_capacity(values.len());
        for (name, value) in self.descriptor.variable_labels.iter().zip(values) {
            let mut pair = LabelPair::default();
            pair.set_name(name.clone());
            pair.set_value(value.to_string());
            pairs.push(pair);
        }
        Metric::from_label(pairs)
    }

    fn finish(self) -> MetricFamily {
        let mut family = MetricFamily::default();
        family.set_name(self.descriptor.fq_name.clone());
        family.set_help(self.descriptor.help.clone());
        family.set_field_type(self.kind);
        family.set_metric(self.series);
        family
    }
}

impl Number for bool {
    fn to_f64(self) -> f64 {
        f64::from(self)
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Number for $type {
            fn to_f64(self) -> f64 {
                self as f64
            }
        }
    )*};
}

numbers!(i32, i64, u64, usize, f64);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    fn series(registry: &Registry) -> Vec<String> {
        registry.text().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn a_scrape_reads_the_source_once_and_only_while_it_exists() {
        let reads = Arc::new(AtomicU64::new(1));
        let mut registry = Registry::default();
        Computed::via(&Arc::downgrade(&reads), |reads| reads.fetch_add(1, Ordering::Relaxed))
            .counter("a", "A.", |reads| *reads)
            .gauges("b", "B.", ["z", "y"], |reads, series| series.add([&"\"\n\\", &7], *reads))
            .register(&mut registry);
        assert_eq!(series(&registry), ["a 1", r#"b{z="\"\n\\",y="7"} 1"#]);
        assert_eq!(series(&registry)[0], "a 2");
        drop(reads);
        assert_eq!(registry.text(), "");
    }

    #[test]
    fn a_histogram_has_the_unit_of_its_name() {
        let mut registry = Registry::default();
        for name in ["a_seconds", "b_milliseconds"] {
            let histogram = registry.histogram(name, "Help.", Histogram::with_bounds_ms(&[100]));
            histogram.observe(Duration::from_millis(250));
        }
        let expected = [
            r#"a_seconds_bucket{le="0.1"} 0"#,
            r#"a_seconds_bucket{le="+Inf"} 1"#,
            "a_seconds_sum 0.25",
            "a_seconds_count 1",
            r#"b_milliseconds_bucket{le="100"} 0"#,
            r#"b_milliseconds_bucket{le="+Inf"} 1"#,
            "b_milliseconds_sum 250",
            "b_milliseconds_count 1",
        ];
        assert_eq!(series(&registry), expected);
    }
}
