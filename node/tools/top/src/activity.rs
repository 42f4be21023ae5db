//! What a member has done between two readings of its metrics, which have etcd's names.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::buckets::Buckets;

/// The services of applications. The others have the queries of tools such as this one, or locks,
/// which wait by design.
const SERVICES: [&str; 3] = ["etcdserverpb.KV", "etcdserverpb.Lease", "etcdserverpb.Auth"];

/// The codes of a member that does not serve. `Canceled` is a client that has given up.
const FAILURES: [&str; 7] = [
    "Canceled",
    "DataLoss",
    "DeadlineExceeded",
    "Internal",
    "ResourceExhausted",
    "Unavailable",
    "Unknown",
];

/// Limit for the peers in metrics, which are data from the network.
const PEERS_MAX: usize = 64;

/// The metrics of a member at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reading {
    pub(crate) member: u64,
    started: f64,
    handled: f64,
    failed: f64,
    /// etcd 3.5 and 3.6 do not have them.
    request_times: Buckets,
    sync_times: Buckets,
    sync_running_seconds: f64,
    database_bytes: f64,
    peers: BTreeMap<u64, Peer>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    is_connected: bool,
    probes: f64,
    probes_seconds: f64,
}

/// The work of a member in a span of time.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    seconds: f64,
    requests: f64,
    failed: f64,
    waiting: f64,
    request_times: Buckets,
    sync_times: Buckets,
    sync_running_seconds: f64,
    database_bytes: f64,
    /// To the peers that are connected.
    round_trip_seconds: BTreeMap<u64, f64>,
}

impl Reading {
    /// `None` if the text is not the metrics of a member.
    pub(crate) fn of(metrics: &str) -> Option<Reading> {
        let mut reading = Reading::default();
        for (name, labels, value) in metrics.lines().filter_map(parse) {
            reading.add(name, labels, value);
        }
        (reading.member != 0).then_some(reading)
    }

    fn add(&mut self, name: &str, labels: &str, value: f64) -> Option<()> {
        let label = |name: &str| {
            let mut pairs = labels.split(',');
            pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
        };
        let id = |name: &str| u64::from_str_radix(label(name)?, 16).ok();
        let is_request = || {
            label("grpc_service").is_some_and(|service| SERVICES.contains(&service))
                && label("grpc_type") != Some("bidi_stream")
        };
        match name {
            "etcd_server_id" => self.member = id("server_id")?,
            "grpc_server_started_total" if is_request() => self.started += value,
            "grpc_server_handled_total" if value > 0.0 && is_request() => {
                self.handled += value;
                if FAILURES.contains(&label("grpc_code")?) {
                    self.failed += value;
                }
            }
            "etcd_server_request_duration_seconds_bucket" => {
                self.request_times.count(label("le")?.parse().ok()?, value);
            }
            "etcd_disk_wal_fsync_duration_seconds_bucket" => {
                self.sync_times.count(label("le")?.parse().ok()?, value);
            }
            "quorate_wal_write_running_seconds" => self.sync_running_seconds = value,
            "etcd_mvcc_db_total_size_in_bytes" => self.database_bytes = value,
            "etcd_network_active_peers" => self.peer(id("Remote")?)?.is_connected = value > 0.0,
            "etcd_network_peer_round_trip_time_seconds_count" => {
                self.peer(id("To")?)?.probes = value;
            }
            "etcd_network_peer_round_trip_time_seconds_sum" => {
                self.peer(id("To")?)?.probes_seconds = value;
            }
            _ => {}
        }
        Some(())
    }

    fn peer(&mut self, id: u64) -> Option<&mut Peer> {
        (self.peers.len() < PEERS_MAX).then(|| self.peers.entry(id).or_default())
    }

    /// The activity in the seconds since an earlier reading. `before` is the one that ended then.
    pub(crate) fn since(&self, earlier: &Reading, seconds: f64, before: &Activity) -> Activity {
        // A restart resets the counters.
        let has_restarted =
            self.started < earlier.started || self.sync_times.total() < earlier.sync_times.total();
        let zero = Reading::default();
        let earlier = if has_restarted { &zero } else { earlier };
        // Probes are seconds apart, so a time stays until the next one. The first is the mean of all.
        let round_trip = |(id, peer): (&u64, &Peer)| {
            let old = earlier.peers.get(id).copied().unwrap_or_default();
            let seconds = if peer.probes > old.probes {
                (peer.probes_seconds - old.probes_seconds) / (peer.probes - old.probes)
            } else {
                let known = before.round_trip_seconds.get(id).copied();
                known.unwrap_or(peer.probes_seconds / peer.probes)
            };
            (peer.is_connected && seconds.is_finite()).then_some((*id, seconds))
        };
        Activity {
            seconds,
            requests: self.started - earlier.started,
            failed: (self.failed - earlier.failed).max(0.0),
            waiting: (self.started - self.handled).max(0.0),
            request_times: self.request_times.since(&earlier.request_times),
            sync_times: self.sync_times.since(&earlier.sync_times),
            sync_running_seconds: self.sync_running_seconds,
            database_bytes: self.database_bytes,
            round_trip_seconds: self.peers.iter().filter_map(round_trip).collect(),
        }
    }
}

/// The name, the labels and the value in a line of metrics.
fn parse(line: &str) -> Option<(&str, &str, f64)> {
    let (series, value) = line.rsplit_once(' ')?;
    let value = value.parse().ok().filter(|value: &f64| value.is_finite() && *value >= 0.0)?;
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    Some((name, labels.trim_end_matches('}'), value))
}

impl Activity {
    /// Adds the span that follows. Peaks stay, so that a short outage remains visible.
    pub fn extend(&mut self, next: &Activity) {
        self.seconds += next.seconds;
        self.requests += next.requests;
        self.failed += next.failed;
        self.waiting = self.waiting.max(next.waiting);
        self.request_times.add(&next.request_times);
        self.sync_times.add(&next.sync_times);
        self.sync_running_seconds = self.sync_running_seconds.max(next.sync_running_seconds);
        self.database_bytes = next.database_bytes;
        for (peer, seconds) in &next.round_trip_seconds {
            let known = self.round_trip_seconds.entry(*peer).or_default();
            *known = known.max(*seconds);
        }
    }

    /// The JSON of `docs/on-call/top.md`. A time is null if nothing has happened.
    pub fn to_json(&self) -> Value {
        // A sync that hangs is in no bucket.
        let running = Some(self.sync_running_seconds).filter(|seconds| *seconds > 0.0);
        let sync = self.sync_times.quantile(0.99).into_iter().chain(running).reduce(f64::max);
        let round_trips = self.round_trip_seconds.iter();
        let round_trips = round_trips.map(|(peer, seconds)| (format!("{peer:x}"), *seconds));
        json!({
            "requests_per_second": self.requests / self.seconds,
            "failed_per_second": self.failed / self.seconds,
            "waiting": self.waiting as u64,
            "request_p50_seconds": self.request_times.quantile(0.5),
            "request_p99_seconds": self.request_times.quantile(0.99),
            "sync_p99_seconds": sync,
            "database_bytes": self.database_bytes as u64,
            "round_trip_seconds": round_trips.collect::<Value>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(started: u32, [ok, not_found, failed]: [u32; 3], rest: &str) -> Reading {
        let put = r#"grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
        let metrics = format!(
            r#"etcd_server_id{{server_id="a"}} 1
grpc_server_started_total{{{put}}} {started}
grpc_server_started_total{{grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}} {started}
grpc_server_started_total{{grpc_service="etcdserverpb.Maintenance",grpc_type="unary"}} {started}
grpc_server_handled_total{{grpc_code="OK",{put}}} {ok}
grpc_server_handled_total{{grpc_code="NotFound",{put}}} {not_found}
grpc_server_handled_total{{grpc_code="Unavailable",{put}}} {failed}
{rest}"#
        );
        Reading::of(&metrics).unwrap()
    }

    #[test]
    fn an_outage_shows_as_failed_and_waiting_requests_and_as_the_age_of_the_sync_that_hangs() {
        let before = reading(100, [100, 0, 0], "");
        let during = reading(140, [110, 4, 6], "quorate_wal_write_running_seconds 7.5");
        let seen = during.since(&before, 2.0, &Activity::default()).to_json();
        assert_eq!(seen["requests_per_second"], 20.0);
        assert_eq!(seen["failed_per_second"], 3.0);
        assert_eq!(seen["waiting"], 20);
        assert_eq!(seen["sync_p99_seconds"], 7.5);
        assert!(seen["request_p99_seconds"].is_null());

        let restarted = reading(8, [8, 0, 0], "").since(&during, 2.0, &Activity::default());
        assert_eq!(restarted.to_json()["requests_per_second"], 4.0);
    }

    #[test]
    fn a_round_trip_time_stays_until_the_next_probe_or_the_loss_of_the_link() {
        let mut earlier = Reading::default();
        let mut activity = Activity::default();
        for (active, probes, seconds, expected) in [
            (1, 4, 1, json!(0.25)),
            (1, 5, 3, json!(2.0)),
            (1, 5, 3, json!(2.0)),
            (0, 5, 3, Value::Null),
        ] {
            let metrics = format!(
                "etcd_network_active_peers{{Local=\"a\",Remote=\"b\"}} {active}\n\
                etcd_network_peer_round_trip_time_seconds_count{{To=\"b\"}} {probes}\n\
                etcd_network_peer_round_trip_time_seconds_sum{{To=\"b\"}} {seconds}"
            );
            let now = reading(0, [0; 3], &metrics);
            activity = now.since(&earlier, 1.0, &activity);
            assert_eq!(activity.to_json()["round_trip_seconds"]["b"], expected);
            earlier = now;
        }
    }
}
