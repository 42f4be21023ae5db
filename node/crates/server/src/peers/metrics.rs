//! etcd's metrics about the connections to peers.

use rafthttp::PeerView;
use raftpb::MemberId;

use crate::peers::Peers;
use metrics::Text;

impl Peers {
    /// Writes the metrics of all peers.
    pub(crate) fn write_metrics(&self, text: &mut Text) {
        let mut peers = self.handle.peers();
        // A peer seen while joining is counted until it is in the membership.
        let known: Vec<MemberId> =
            peers.iter().filter(|peer| !peer.remote).map(|peer| peer.id).collect();
        peers.retain(|peer| !peer.remote || !known.contains(&peer.id));
        let local = self.id;
        let pair = |peer: &PeerView| format!("Local=\"{local}\",Remote=\"{}\"", peer.id);
        let to = |peer: &PeerView| format!("To=\"{}\"", peer.id);
        let from = |peer: &PeerView| format!("From=\"{}\"", peer.id);
        let mut write =
            |kind, name, help, label: &dyn Fn(&PeerView) -> String, value: fn(&PeerView) -> u64| {
                let series: Vec<(String, u64)> =
                    peers.iter().map(|peer| (label(peer), value(peer))).collect();
                text.labelled(name, kind, help, &series);
            };
        write(
            "gauge",
            "etcd_network_active_peers",
            "The current number of active peer connections.",
            &pair,
            |peer| u64::from(peer.active_since.is_some()),
        );
        write(
            "counter",
            "etcd_network_disconnected_peers_total",
            "The total number of disconnected peers.",
            &pair,
            |peer| peer.stats.disconnected,
        );
        write(
            "counter",
            "etcd_network_peer_sent_bytes_total",
            "The total number of bytes sent to peers.",
            &to,
            |peer| peer.stats.sent_bytes,
        );
        write(
            "counter",
            "etcd_network_peer_received_bytes_total",
            "The total number of bytes received from peers.",
            &from,
            |peer| peer.stats.received_bytes,
        );
        write(
            "counter",
            "etcd_network_peer_sent_failures_total",
            "The total number of send failures from peers.",
            &to,
            |peer| peer.stats.sent_failures,
        );
        write(
            "counter",
            "etcd_network_peer_received_failures_total",
            "The total number of receive failures from peers.",
            &from,
            |peer| peer.stats.received_failures,
        );
        write(
            "counter",
            "etcd_network_snapshot_send_success",
            "Total number of successful snapshot sends",
            &to,
            |peer| peer.stats.snapshot_sent.successes,
        );
        write(
            "counter",
            "etcd_network_snapshot_send_failures",
            "Total number of snapshot send failures",
            &to,
            |peer| peer.stats.snapshot_sent.failures,
        );
        write(
            "gauge",
            "etcd_network_snapshot_send_inflights_total",
            "Total number of inflight snapshot sends",
            &to,
            |peer| peer.stats.snapshot_sent.in_flight,
        );
        write(
            "counter",
            "etcd_network_snapshot_receive_success",
            "Total number of successful snapshot receives",
            &from,
            |peer| peer.stats.snapshot_received.successes,
        );
        write(
            "counter",
            "etcd_network_snapshot_receive_failures",
            "Total number of snapshot receive failures",
            &from,
            |peer| peer.stats.snapshot_received.failures,
        );
        write(
            "gauge",
            "etcd_network_snapshot_receive_inflights_total",
            "Total number of inflight snapshot receives",
            &from,
            |peer| peer.stats.snapshot_received.in_flight,
        );
        text.gauge(
            "quorate_peer_connections_available",
            "The number of further connections that the peer port accepts.",
            self.handle.connections_available(),
        );
        text.gauge(
            "quorate_peer_remotes",
            "The number of peers that have connected and are not in the membership.",
            self.handle.peers().iter().filter(|peer| peer.remote).count(),
        );
        let rejected = self.handle.rejected_requests();
        let rejected: Vec<(String, u64)> = rejected
            .into_iter()
            .map(|(status, count)| (format!("status=\"{status}\""), count))
            .collect();
        text.labelled(
            "quorate_peer_requests_rejected_total",
            "counter",
            "The total number of requests on the peer port that were rejected, by HTTP status.",
            &rejected,
        );
        text.histograms(
            "etcd_network_peer_round_trip_time_seconds",
            "Round-Trip-Time histogram between peers",
            peers.iter().map(|peer| (to(peer), &peer.stats.rtt)),
        );
        text.histograms(
            "etcd_network_snapshot_send_total_duration_seconds",
            "Total latency distributions of v3 snapshot sends",
            peers.iter().map(|peer| (to(peer), &peer.stats.snapshot_sent.seconds)),
        );
        text.histograms(
            "etcd_network_snapshot_receive_total_duration_seconds",
            "Total latency distributions of v3 snapshot receives",
            peers.iter().map(|peer| (from(peer), &peer.stats.snapshot_received.seconds)),
        );
    }
}
