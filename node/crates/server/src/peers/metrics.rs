//! The metrics of the connections to peers.

use metrics::{Computed, Series};
use rafthttp::{PeerView, StatsView};
use raftpb::MemberId;

use crate::peers::Peers;

/// The state of the peer port at one scrape.
pub(crate) struct Links {
    local: MemberId,
    /// Each ID once.
    peers: Vec<PeerView>,
    remotes: usize,
    connections_available: usize,
    /// By HTTP status.
    rejected: Vec<(u16, u64)>,
}

impl Peers {
    /// Reads the values of the metrics.
    pub(crate) fn links(&self) -> Links {
        let mut peers = self.handle.peers();
        let remotes = peers.iter().filter(|peer| peer.remote).count();
        // A peer seen while joining is counted until it is in the membership.
        let known: Vec<MemberId> =
            peers.iter().filter(|peer| !peer.remote).map(|peer| peer.id).collect();
        peers.retain(|peer| !peer.remote || !known.contains(&peer.id));
        Links {
            local: self.id,
            peers,
            remotes,
            connections_available: self.handle.connections_available(),
            rejected: self.handle.rejected_requests(),
        }
    }
}

/// Declares the metrics.
pub(crate) fn of(links: Computed<Links>) -> Computed<Links> {
    links
        .gauges(
            "etcd_network_active_peers",
            "The current number of active peer connections.",
            ["Local", "Remote"],
            |links, series| {
                for peer in &links.peers {
                    series.add([&links.local, &peer.id], peer.active_since.is_some());
                }
            },
        )
        .counters(
            "etcd_network_disconnected_peers_total",
            "The total number of disconnected peers.",
            ["Local", "Remote"],
            |links, series| {
                for peer in &links.peers {
                    series.add([&links.local, &peer.id], peer.stats.disconnected);
                }
            },
        )
        .counters(
            "etcd_network_peer_sent_bytes_total",
            "The total number of bytes sent to peers.",
            ["To"],
            by_peer(|stats| stats.sent_bytes),
        )
        .counters(
            "etcd_network_peer_received_bytes_total",
            "The total number of bytes received from peers.",
            ["From"],
            by_peer(|stats| stats.received_bytes),
        )
        .counters(
            "etcd_network_peer_sent_failures_total",
            "The total number of send failures from peers.",
            ["To"],
            by_peer(|stats| stats.sent_failures),
        )
        .counters(
            "etcd_network_peer_received_failures_total",
            "The total number of receive failures from peers.",
            ["From"],
            by_peer(|stats| stats.received_failures),
        )
        .histograms(
            "etcd_network_peer_round_trip_time_seconds",
            "Round-Trip-Time histogram between peers",
            ["To"],
            |links, series| {
                for peer in &links.peers {
                    series.add([&peer.id], &peer.stats.rtt);
                }
            },
        )
        .counters(
            "etcd_network_snapshot_send_success",
            "Total number of successful snapshot sends",
            ["To"],
            by_peer(|stats| stats.snapshot_sent.successes),
        )
        .counters(
            "etcd_network_snapshot_send_failures",
            "Total number of snapshot send failures",
            ["To"],
            by_peer(|stats| stats.snapshot_sent.failures),
        )
        .gauges(
            "etcd_network_snapshot_send_inflights_total",
            "Total number of inflight snapshot sends",
            ["To"],
            by_peer(|stats| stats.snapshot_sent.in_flight),
        )
        .histograms(
            "etcd_network_snapshot_send_total_duration_seconds",
            "Total latency distributions of v3 snapshot sends",
            ["To"],
            |links, series| {
                for peer in &links.peers {
                    series.add([&peer.id], &peer.stats.snapshot_sent.seconds);
                }
            },
        )
        .counters(
            "etcd_network_snapshot_receive_success",
            "Total number of successful snapshot receives",
            ["From"],
            by_peer(|stats| stats.snapshot_received.successes),
        )
        .counters(
            "etcd_network_snapshot_receive_failures",
            "Total number of snapshot receive failures",
            ["From"],
            by_peer(|stats| stats.snapshot_received.failures),
        )
        .gauges(
            "etcd_network_snapshot_receive_inflights_total",
            "Total number of inflight snapshot receives",
            ["From"],
            by_peer(|stats| stats.snapshot_received.in_flight),
        )
        .histograms(
            "etcd_network_snapshot_receive_total_duration_seconds",
            "Total latency distributions of v3 snapshot receives",
            ["From"],
            |links, series| {
                for peer in &links.peers {
                    series.add([&peer.id], &peer.stats.snapshot_received.seconds);
                }
            },
        )
        .gauge(
            "quorate_peer_connections_available",
            "The number of further connections that the peer port accepts.",
            |links| links.connections_available,
        )
        .gauge(
            "quorate_peer_remotes",
            "The number of peers that have connected and are not in the membership.",
            |links| links.remotes,
        )
        .counters(
            "quorate_peer_requests_rejected_total",
            "The total number of requests on the peer port that were rejected, by HTTP status.",
            ["status"],
            |links, series| {
                for (status, count) in &links.rejected {
                    series.add([status], *count);
                }
            },
        )
}

/// One series for each peer, with its ID as the label.
fn by_peer(value: fn(&StatsView) -> u64) -> impl Fn(&Links, &mut Series<'_, '_, 1>) {
    move |links, series| {
        for peer in &links.peers {
            series.add([&peer.id], value(&peer.stats));
        }
    }
}
