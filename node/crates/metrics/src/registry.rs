//! A registry of `prometheus`, which also lists the metrics that have no series yet.

use std::sync::Arc;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, TextEncoder};

use crate::computed::Computed;
use crate::histogram::Histogram;

/// The message of the panic for a wrong declaration.
pub(crate) const VALID: &str = "a metric has a valid name, valid labels and a help text";

/// The metrics of a program, or of one of its parts.
///
/// # Panics
/// A declaration panics if its name is invalid or taken. Declarations depend on no input, and the
/// test of the reference pages makes all of them.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    collectors: prometheus::Registry,
    /// The library returns only metrics that have a series, and its descriptors have no type.
    pub(crate) declared: Vec<(Desc, MetricType)>,
}

impl Registry {
    /// Declares a counter.
    pub fn counter(&mut self, name: &str, help: &str) -> IntCounter {
        self.add(MetricType::COUNTER, IntCounter::new(name, help))
    }

    /// Declares a gauge.
    pub fn gauge(&mut self, name: &str, help: &str) -> IntGauge {
        self.add(MetricType::GAUGE, IntGauge::new(name, help))
    }

    /// Declares a counter with labels. `with_label_values` takes a lock and computes a hash, so code on
    /// the path of a request calls it once and keeps the result.
    pub fn counters(&mut self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.add(MetricType::COUNTER, IntCounterVec::new(Opts::new(name, help), labels))
    }

    /// Declares a gauge with labels, which has the cost of [`Registry::counters`].
    pub fn gauges(&mut self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.add(MetricType::GAUGE, IntGaugeVec::new(Opts::new(name, help), labels))
    }

    /// Declares a histogram with the buckets of `empty`.
    pub fn histogram(&mut self, name: &str, help: &str, empty: Histogram) -> Arc<Histogram> {
        let histogram = Arc::new(empty);
        Computed::of(&histogram).histogram(name, help, |histogram| histogram).register(self);
        histogram
    }

    /// Adds the metrics that a part has declared in its own registry.
    pub fn include(&mut self, part: &Registry) {
        self.register(Box::new(part.clone()), part.declared.iter().map(|(_, kind)| *kind));
    }

    /// The current values in the text format, sorted by name. As in etcd, a metric without a series
    /// is left out.
    pub fn text(&self) -> String {
        let text = TextEncoder::new().encode_to_string(&self.collectors.gather());
        text.expect("each gathered metric has a name and a series")
    }

    fn add<C: Collector + Clone + 'static>(
        &mut self,
        kind: MetricType,
        metric: prometheus::Result<C>,
    ) -> C {
        let metric = metric.expect(VALID);
        self.register(Box::new(metric.clone()), [kind]);
        metric
    }

    /// `kinds` has the type of each descriptor of the collector.
    pub(crate) fn register(
        &mut self,
        collector: Box<dyn Collector>,
        kinds: impl IntoIterator<Item = MetricType>,
    ) {
        let descriptors: Vec<Desc> = collector.desc().into_iter().cloned().collect();
        if let Err(error) = self.collectors.register(collector) {
            let names: Vec<&String> = descriptors.iter().map(|metric| &metric.fq_name).collect();
            panic!("one of the metrics {names:?} is declared twice: {error}");
        }
        self.declared.extend(descriptors.into_iter().zip(kinds));
    }
}

impl Collector for Registry {
    fn desc(&self) -> Vec<&Desc> {
        self.declared.iter().map(|(descriptor, _)| descriptor).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.collectors.gather()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_keeps_its_name_and_is_shown_by_the_registry_that_includes_it() {
        let mut part = Registry::default();
        let successes = part.counter("health_success", "Successes.");
        part.counters("failures", "Without a series.", &["reason"]);
        let mut whole = Registry::default();
        whole.include(&part);
        successes.inc();
        let expected =
            "# HELP health_success Successes.\n# TYPE health_success counter\nhealth_success 1\n";
        assert_eq!(whole.text(), expected);
    }

    #[test]
    #[should_panic(expected = "[\"calls\"] is declared twice")]
    fn two_parts_cannot_declare_the_same_name() {
        let mut part = Registry::default();
        part.counter("calls", "Calls.");
        let mut whole = Registry::default();
        Computed::new(|| Some(())).gauge("calls", "Calls.", |()| 1).register(&mut whole);
        whole.include(&part);
    }
}
