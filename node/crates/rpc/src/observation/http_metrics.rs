//! Counts the requests for `/metrics`, under the names of Prometheus' Go library, and the rejected
//! requests for a profile.

use metrics::{IntCounter, IntGauge, Registry};

/// The counters of plain HTTP, for all listeners of a member.
pub(crate) struct HttpMetrics {
    scrapes_in_flight: IntGauge,
    scrapes_answered: IntCounter,
    pub(crate) profiles_rejected: IntCounter,
}

/// A request for the metrics, which counts as answered when it is dropped.
pub(crate) struct Scrape<'a>(&'a HttpMetrics);

impl HttpMetrics {
    /// Declares the metrics.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let scrapes = registry.counters(
            "promhttp_metric_handler_requests_total",
            "Answered requests for the metrics, by their HTTP status.",
            &["code"],
        );
        // A scrape cannot fail here, but etcd has a series for two errors.
        for code in ["500", "503"] {
            scrapes.with_label_values(&[code]);
        }
        Self {
            scrapes_in_flight: registry.gauge(
                "promhttp_metric_handler_requests_in_flight",
                "Requests for the metrics that are being answered.",
            ),
            scrapes_answered: scrapes.with_label_values(&["200"]),
            profiles_rejected: registry.counter(
                "quorate_profiles_rejected_total",
                "Requests for a CPU profile that exceeded a limit or failed.",
            ),
        }
    }

    /// Counts a request for the metrics as in flight.
    pub(crate) fn begin_scrape(&self) -> Scrape<'_> {
        self.scrapes_in_flight.inc();
        Scrape(self)
    }
}

impl Drop for Scrape<'_> {
    fn drop(&mut self) {
        self.0.scrapes_in_flight.dec();
        self.0.scrapes_answered.inc();
    }
}
