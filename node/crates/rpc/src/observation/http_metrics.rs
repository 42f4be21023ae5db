//! Counts the requests for `/metrics`, under the names of Prometheus' Go library, and the rejected
//! requests for a profile.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use metrics::Text;

/// The counters of plain HTTP, for all listeners of a member.
#[derive(Default)]
pub(crate) struct HttpMetrics {
    scrapes_in_flight: AtomicU64,
    scrapes_answered: AtomicU64,
    profiles_rejected: AtomicU64,
}

/// A request for the metrics, which counts as answered when it is dropped.
pub(crate) struct Scrape<'a>(&'a HttpMetrics);

impl HttpMetrics {
    /// Counts a request for the metrics as in flight.
    pub(crate) fn begin_scrape(&self) -> Scrape<'_> {
        self.scrapes_in_flight.fetch_add(1, Relaxed);
        Scrape(self)
    }

    pub(crate) fn count_rejected_profile(&self) {
        self.profiles_rejected.fetch_add(1, Relaxed);
    }

    /// Writes the counter of profiles.
    pub(crate) fn write_profiles(&self, text: &mut Text) {
        text.counter(
            "quorate_profiles_rejected_total",
            "Requests for a CPU profile that exceeded a limit or failed.",
            self.profiles_rejected.load(Relaxed),
        );
    }
}

impl Scrape<'_> {
    /// Writes the counters. A scrape cannot fail here, but etcd has a series for two errors.
    pub(crate) fn write(&self, text: &mut Text) {
        text.gauge(
            "promhttp_metric_handler_requests_in_flight",
            "Requests for the metrics that are being answered.",
            self.0.scrapes_in_flight.load(Relaxed),
        );
        let codes = [(200, self.0.scrapes_answered.load(Relaxed)), (500, 0), (503, 0)];
        text.labelled(
            "promhttp_metric_handler_requests_total",
            "counter",
            "Answered requests for the metrics, by their HTTP status.",
            &codes.map(|(code, count)| (format!("code=\"{code}\""), count)),
        );
    }
}

impl Drop for Scrape<'_> {
    fn drop(&mut self) {
        self.0.scrapes_in_flight.fetch_sub(1, Relaxed);
        self.0.scrapes_answered.fetch_add(1, Relaxed);
    }
}
