//! Counters of each peer for etcd's metrics, returned by [`crate::Handle::peers`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metrics::Histogram;

/// The counters of one peer. Names are those of etcd's metrics without `etcd_network_`.
#[derive(Debug)]
pub(crate) struct Stats {
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    sent_failures: AtomicU64,
    received_failures: AtomicU64,
    disconnected: AtomicU64,
    pub(crate) snapshot_sent: Transfers,
    pub(crate) snapshot_received: Transfers,
    pub(crate) rtt: Histogram,
}

/// Snapshots in one direction.
#[derive(Debug)]
pub(crate) struct Transfers {
    pub(crate) successes: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) in_flight: AtomicU64,
    pub(crate) seconds: Histogram,
}

impl Default for Stats {
    fn default() -> Self {
        Self {
            sent_bytes: AtomicU64::default(),
            received_bytes: AtomicU64::default(),
            sent_failures: AtomicU64::default(),
            received_failures: AtomicU64::default(),
            disconnected: AtomicU64::default(),
            snapshot_sent: Transfers::default(),
            snapshot_received: Transfers::default(),
            rtt: Histogram::doubling(Duration::from_micros(100), 16),
        }
    }
}

impl Default for Transfers {
    fn default() -> Self {
        Self {
            successes: AtomicU64::default(),
            failures: AtomicU64::default(),
            in_flight: AtomicU64::default(),
            seconds: Histogram::doubling(Duration::from_millis(100), 10),
        }
    }
}

/// Snapshots in one direction.
#[derive(Clone, Debug)]
pub struct TransfersView {
    /// `snapshot_send_success`, `snapshot_receive_success`
    pub successes: u64,
    /// `snapshot_send_failures`, `snapshot_receive_failures`
    pub failures: u64,
    /// `snapshot_send_inflights_total`, `snapshot_receive_inflights_total`
    pub in_flight: u64,
    /// `snapshot_send_total_duration_seconds`, `snapshot_receive_total_duration_seconds`
    pub seconds: Histogram,
}

/// The values of a peer's counters.
#[derive(Clone, Debug)]
pub struct StatsView {
    /// `peer_sent_bytes_total`
    pub sent_bytes: u64,
    /// `peer_received_bytes_total`
    pub received_bytes: u64,
    /// `peer_sent_failures_total`
    pub sent_failures: u64,
    /// `peer_received_failures_total`
    pub received_failures: u64,
    /// `disconnected_peers_total`
    pub disconnected: u64,
    /// Snapshots to the peer.
    pub snapshot_sent: TransfersView,
    /// Snapshots from the peer.
    pub snapshot_received: TransfersView,
    /// `peer_round_trip_time_seconds`
    pub rtt: Histogram,
}

impl Stats {
    pub(crate) fn add_sent(&self, bytes: usize) {
        add(&self.sent_bytes, bytes as u64);
    }

    pub(crate) fn add_received(&self, bytes: usize) {
        add(&self.received_bytes, bytes as u64);
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn add_sent_failure(&self) -> u64 {
        add(&self.sent_failures, 1)
    }

    pub(crate) fn add_received_failure(&self) -> u64 {
        add(&self.received_failures, 1)
    }

    pub(crate) fn add_disconnected(&self) {
        add(&self.disconnected, 1);
    }

    pub(crate) fn add_rtt(&self, rtt: Duration) {
        self.rtt.observe(rtt);
    }

    pub(crate) fn view(&self) -> StatsView {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        StatsView {
            sent_bytes: load(&self.sent_bytes),
            received_bytes: load(&self.received_bytes),
            sent_failures: load(&self.sent_failures),
            received_failures: load(&self.received_failures),
            disconnected: load(&self.disconnected),
            snapshot_sent: self.snapshot_sent.view(),
            snapshot_received: self.snapshot_received.view(),
            rtt: self.rtt.clone(),
        }
    }
}

impl Transfers {
    pub(crate) fn begin(&self) {
        add(&self.in_flight, 1);
    }

    pub(crate) fn end(&self, success: bool, took: Duration) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        if success {
            add(&self.successes, 1);
            self.seconds.observe(took);
        } else {
            add(&self.failures, 1);
        }
    }

    fn view(&self) -> TransfersView {
        TransfersView {
            successes: self.successes.load(Ordering::Relaxed),
            failures: self.failures.load(Ordering::Relaxed),
            in_flight: self.in_flight.load(Ordering::Relaxed),
            seconds: self.seconds.clone(),
        }
    }
}

fn add(counter: &AtomicU64, by: u64) -> u64 {
    counter.fetch_add(by, Ordering::Relaxed) + by
}
