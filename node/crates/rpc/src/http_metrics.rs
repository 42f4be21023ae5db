//! Counts the requests for `/metrics`, under the names of Prometheus' Go library.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use metrics::Text;

static IN_FLIGHT: AtomicU64 = AtomicU64::new(0);
static ANSWERED: AtomicU64 = AtomicU64::new(0);

/// A request for the metrics, which counts as answered when it is dropped.
pub(crate) struct Scrape(());

impl Scrape {
    /// Counts a request as in flight.
    pub(crate) fn begin() -> Scrape {
        IN_FLIGHT.fetch_add(1, Relaxed);
        Scrape(())
    }

    /// Writes the counters. A scrape cannot fail here, but etcd has a series for two errors.
    pub(crate) fn write(&self, text: &mut Text) {
        text.gauge(
            "promhttp_metric_handler_requests_in_flight",
            "Requests for the metrics that are being answered.",
            IN_FLIGHT.load(Relaxed),
        );
        let codes = [(200, ANSWERED.load(Relaxed)), (500, 0), (503, 0)];
        text.labelled(
            "promhttp_metric_handler_requests_total",
            "counter",
            "Answered requests for the metrics, by their HTTP status.",
            &codes.map(|(code, count)| (format!("code=\"{code}\""), count)),
        );
    }
}

impl Drop for Scrape {
    fn drop(&mut self) {
        IN_FLIGHT.fetch_sub(1, Relaxed);
        ANSWERED.fetch_add(1, Relaxed);
    }
}
