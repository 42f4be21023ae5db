//! The counters and histograms that a member updates only for `/metrics`.
//!
//! Most names are etcd's, so that dashboards and alerts work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmMember;
use apply::Response;
use metrics::{Computed, Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};
use parking_lot::Mutex;

/// Alarms that keep their series after they are cleared. A client can raise one for any ID; beyond this
/// number, the series of an alarm ends with it.
const SEEN_ALARMS_MAX: usize = 64;

/// etcd's names for the types of requests: `ReadonlyTxn`, and those of [`apply::request_type`].
/// Frequent types are first, because the list is searched from the start.
const REQUESTS: [&str; 13] = [
    "Put",
    "Txn",
    "Range",
    "ReadonlyTxn",
    "DeleteRange",
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseCheckpoint",
    "Compaction",
    "Alarm",
    "ClusterVersionSet",
    "ClusterMemberAttrSet",
    "DowngradeInfoSet",
];

/// Durations for each type of request: failures, then successes.
#[derive(Debug)]
struct RequestDurations([[Histogram; 2]; REQUESTS.len()]);

impl RequestDurations {
    fn new(empty: &Histogram) -> Self {
        Self(std::array::from_fn(|_| [empty.clone(), empty.clone()]))
    }

    fn observe(&self, request: &str, success: bool, took: Duration) {
        if let Some(at) = REQUESTS.iter().position(|name| *name == request) {
            self.0[at][usize::from(success)].observe(took);
        }
    }

    /// The histograms that are not empty, each with its type of request and its success.
    fn used(&self) -> impl Iterator<Item = (&'static str, bool, &Histogram)> {
        REQUESTS
            .into_iter()
            .zip(&self.0)
            .flat_map(|(request, [failed, done])| [(request, false, failed), (request, true, done)])
            .filter(|(_, _, seen)| seen.count() > 0)
    }
}

/// The histograms that every request updates. It finds its series by an index, without a lock.
#[derive(Debug)]
struct Durations {
    requests: RequestDurations,
    applied: RequestDurations,
    /// Ranges, without the wait for the read index: failures, then successes.
    range: [Histogram; 2],
}

impl Durations {
    fn declare(registry: &mut Registry) -> Arc<Self> {
        let fine = Histogram::doubling(Duration::from_micros(100), 20);
        let durations = Arc::new(Self {
            requests: RequestDurations::new(&Histogram::default()),
            applied: RequestDurations::new(&fine),
            range: [fine.clone(), fine],
        });
        Computed::of(&durations)
            .histograms(
                "etcd_server_request_duration_seconds",
                "Response latency distribution in seconds for each type.",
                ["success", "type"],
                |durations, series| {
                    for (request, success, seen) in durations.requests.used() {
                        series.add([&success, &request], seen);
                    }
                },
            )
            .histograms(
                "etcd_server_apply_duration_seconds",
                "The latency distributions of v2 apply called by backend.",
                ["op", "success", "version"],
                |durations, series| {
                    for (request, success, seen) in durations.applied.used() {
                        series.add([&request, &success, &"v3"], seen);
                    }
                },
            )
            .histograms(
                "etcd_server_range_duration_seconds",
                "The latency distributions of txn.Range",
                ["success"],
                |durations, series| {
                    let [failed, done] = &durations.range;
                    series.add([&true], done);
                    if failed.count() > 0 {
                        series.add([&false], failed);
                    }
                },
            )
            .register(registry);
        durations
    }
}

/// `default` declares the metric of each field.
#[derive(Debug)]
pub struct Stats {
    /// Proposals that raft dropped. `etcd_server_proposals_failed_total` adds those that the raft clients
    /// count as unanswered.
    pub(crate) proposals_failed: AtomicU64,
    pub(crate) raft_messages_rejected: IntCounter,
    pub(crate) proposals_rejected: IntCounter,
    pub(crate) read_indexes_failed: IntCounter,
    pub(crate) slow_read_indexes: IntCounter,
    pub(crate) heartbeat_send_failures: IntCounter,
    pub(crate) slow_apply: IntCounter,
    pub(crate) history_full_seconds: IntGauge,
    pub(crate) writes_limited: IntCounter,
    pub(crate) writes_shed: IntCounter,
    health_success: IntCounter,
    health_failures: IntCounter,
    last_checks: IntGaugeVec,
    checks: IntCounterVec,
    pub(crate) leases_expired: IntCounter,
    leases_granted: IntCounter,
    leases_revoked: IntCounter,
    pub(crate) leases_renewed: IntCounter,
    lease_ttl: Arc<Histogram>,
    pub events: IntCounter,
    pub(crate) compacted_records: IntCounter,
    pub(crate) compacted_at: IntGauge,
    pub(crate) compaction_steps: Arc<Histogram>,
    pub(crate) compactions: Arc<Histogram>,
    pub(crate) hash: Arc<Histogram>,
    pub(crate) hash_rev: Arc<Histogram>,
    /// Databases sent to clients.
    pub snapshots: Arc<Histogram>,
    promoted: IntCounter,
    not_promoted: IntCounterVec,
    pub(crate) applying_snapshot: IntGauge,
    /// Received databases: the sync and the rename.
    pub(crate) database_synced: Arc<Histogram>,
    /// Received databases: from the first byte to the synced file.
    pub(crate) database_saved: Arc<Histogram>,
    stream_failures: IntCounterVec,
    durations: Arc<Durations>,
    /// The type and the member of each alarm since the start.
    seen_alarms: Mutex<BTreeSet<(&'static str, u64)>>,
    pub(crate) registry: Registry,
}

impl Default for Stats {
    fn default() -> Self {
        let from_ms = |first, buckets| Histogram::doubling(Duration::from_millis(first), buckets);
        let mut registry = Registry::default();
        Self {
            proposals_failed: AtomicU64::default(),
            raft_messages_rejected: registry.counter(
                "quorate_raft_messages_rejected_total",
                "The total number of raft messages of other members that were rejected.",
            ),
            proposals_rejected: registry.counter(
                "quorate_forwarded_proposals_rejected_total",
                "The total number of proposals of other members that were rejected because they cannot be applied.",
            ),
            read_indexes_failed: registry.counter(
                "etcd_server_read_indexes_failed_total",
                "The total number of failed read indexes seen.",
            ),
            slow_read_indexes: registry.counter(
                "etcd_server_slow_read_indexes_total",
                "The total number of pending read indexes not in sync with leader's or timed out read index requests.",
            ),
            heartbeat_send_failures: registry.counter(
                "etcd_server_heartbeat_send_failures_total",
                "The total number of leader heartbeat send failures (likely overloaded from slow disk).",
            ),
            slow_apply: registry.counter(
                "etcd_server_slow_apply_total",
                "The total number of slow apply requests (likely overloaded from slow disk).",
            ),
            history_full_seconds: registry.gauge(
                "quorate_history_full_seconds",
                "Estimated time until old revisions that nothing compacts fill the quota; 0 if that is not expected soon.",
            ),
            writes_limited: registry.counter(
                "quorate_writes_limited_total",
                "Writes that were refused because their prefix is limited or over its budget.",
            ),
            writes_shed: registry.counter(
                "quorate_writes_shed_total",
                "Writes that were refused with `too many requests` while they waited for their turn.",
            ),
            health_success: registry.counter(
                "etcd_server_health_success",
                "The total number of successful health checks",
            ),
            health_failures: registry
                .counter("etcd_server_health_failures", "The total number of failed health checks"),
            last_checks: registry.gauges(
                "etcd_server_healthcheck",
                "The result of each kind of healthcheck.",
                &["name", "type"],
            ),
            checks: registry.counters(
                "etcd_server_healthchecks_total",
                "The total number of each kind of healthcheck.",
                &["name", "status", "type"],
            ),
            leases_expired: registry.counter(
                "etcd_debugging_server_lease_expired_total",
                "The total number of expired leases.",
            ),
            leases_granted: registry.counter(
                "etcd_debugging_lease_granted_total",
                "The total number of granted leases.",
            ),
            leases_revoked: registry.counter(
                "etcd_debugging_lease_revoked_total",
                "The total number of revoked leases.",
            ),
            leases_renewed: registry.counter(
                "etcd_debugging_lease_renewed_total",
                "The number of renewed leases seen by the leader.",
            ),
            lease_ttl: registry.histogram(
                "etcd_debugging_lease_ttl_total",
                "Bucketed histogram of lease TTLs.",
                from_ms(1000, 24),
            ),
            events: registry.counter(
                "etcd_debugging_mvcc_events_total",
                "Total number of events sent by this member.",
            ),
            compacted_records: registry.counter(
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Total number of db keys compacted.",
            ),
            compacted_at: registry.gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "The unix time of the last db compaction. Resets to 0 on start.",
            ),
            compaction_steps: registry.histogram(
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                "Bucketed histogram of db compaction pause duration.",
                from_ms(1, 13),
            ),
            compactions: registry.histogram(
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Bucketed histogram of db compaction total duration.",
                from_ms(100, 14),
            ),
            hash: registry.histogram(
                "etcd_mvcc_hash_duration_seconds",
                "The latency distribution of storage hash operation.",
                from_ms(10, 15),
            ),
            hash_rev: registry.histogram(
                "etcd_mvcc_hash_rev_duration_seconds",
                "The latency distribution of storage hash by revision operation.",
                from_ms(10, 15),
            ),
            snapshots: registry.histogram(
                "etcd_disk_backend_snapshot_duration_seconds",
                "The latency distribution of backend snapshots.",
                from_ms(10, 17),
            ),
            promoted: registry.counter(
                "etcd_server_learner_promote_successes",
                "The total number of successful learner promotions while this member is leader.",
            ),
            not_promoted: registry.counters(
                "etcd_server_learner_promote_failures",
                "The total number of failed learner promotions (likely learner not ready) while this member is leader.",
                &["Reason"],
            ),
            applying_snapshot: registry.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "1 if the server is applying the incoming snapshot. 0 if none.",
            ),
            database_synced: registry.histogram(
                "etcd_snap_db_fsync_duration_seconds",
                "The latency distributions of fsyncing .snap.db file",
                Histogram::default(),
            ),
            database_saved: registry.histogram(
                "etcd_snap_db_save_total_duration_seconds",
                "The total latency distributions of v3 snapshot save",
                from_ms(100, 10),
            ),
            stream_failures: registry.counters(
                "etcd_network_server_stream_failures_total",
                "The total number of stream failures from the local server.",
                &["API", "Type"],
            ),
            durations: Durations::declare(&mut registry),
            seen_alarms: Mutex::default(),
            registry,
        }
    }
}

/// Counts its request when it is dropped. During an outage most clients give up before the member does,
/// and percentiles without their requests would look healthy.
pub(crate) struct RequestTimer<'a> {
    stats: &'a Stats,
    request: &'a str,
    began: Instant,
    pub(crate) has_succeeded: bool,
}

impl Drop for RequestTimer<'_> {
    fn drop(&mut self) {
        self.stats.count_request(self.request, self.has_succeeded, self.began.elapsed());
    }
}

impl Stats {
    /// Counts the leases that an applied entry granted or revoked, and notes its alarms.
    pub(crate) fn count_applied(&self, response: &Response) {
        match response {
            Response::LeaseGrant(grant) => {
                self.leases_granted.inc();
                self.lease_ttl.observe(Duration::from_secs(grant.ttl.max(0).cast_unsigned()));
            }
            Response::LeaseRevoke(_) => self.leases_revoked.inc(),
            Response::Alarm(response) => {
                let mut seen = self.seen_alarms.lock();
                for alarm in &response.alarms {
                    if seen.len() < SEEN_ALARMS_MAX {
                        seen.insert(alarm_key(alarm));
                    }
                }
            }
            _ => {}
        }
    }

    /// The type and the member of each alarm, and whether it is active. As in etcd, one that was
    /// cleared stays, so that its series falls to 0.
    pub(crate) fn alarms(&self, active: &[AlarmMember]) -> BTreeMap<(&'static str, u64), bool> {
        let mut alarms: BTreeMap<_, _> =
            self.seen_alarms.lock().iter().map(|key| (*key, false)).collect();
        alarms.extend(active.iter().map(|alarm| (alarm_key(alarm), true)));
        alarms
    }

    /// Counts a response to `/health`.
    pub fn count_health(&self, healthy: bool) {
        let counter = if healthy { &self.health_success } else { &self.health_failures };
        counter.inc();
    }

    /// Counts a range request, without its wait for the read index.
    pub fn count_range(&self, success: bool, took: Duration) {
        self.durations.range[usize::from(success)].observe(took);
    }

    /// As in etcd, every applied request is a success, even if its response is an error.
    pub fn count_request(&self, request: &str, success: bool, took: Duration) {
        self.durations.requests.observe(request, success, took);
    }

    /// Begins to measure a request.
    pub(crate) fn time_request<'a>(&'a self, request: &'a str) -> RequestTimer<'a> {
        RequestTimer { stats: self, request, began: Instant::now(), has_succeeded: false }
    }

    /// Counts an applied request of this type.
    pub(crate) fn count_apply(&self, request: &str, success: bool, took: Duration) {
        self.durations.applied.observe(request, success, took);
    }

    /// Counts a promotion that this member decided as the leader.
    pub(crate) fn count_promotion(&self, error: Option<&api::Error>) {
        let Some(error) = error else {
            return self.promoted.inc();
        };
        let reason = match error.without_reason() {
            // These texts contain numbers, and each text would be a series of its own.
            api::Error::Refused(_) | api::Error::Other(_) => "other",
            error => error.text(),
        };
        self.not_promoted.with_label_values(&[reason]).inc();
    }

    /// Counts one check of `/livez` or `/readyz`; `root` is the path without the slash.
    pub fn count_check(&self, root: &'static str, name: &'static str, success: bool) {
        let status = if success { "success" } else { "error" };
        self.checks.with_label_values(&[name, status, root]).inc();
        self.last_checks.with_label_values(&[name, root]).set(i64::from(success));
    }

    /// Counts a failed stream of a client. `direction` is `receive` or `send`, `api` is etcd's name
    /// of the service, such as `watch` or `lease-keepalive`.
    pub fn count_stream_failure(&self, direction: &'static str, api: &'static str) {
        self.stream_failures.with_label_values(&[api, direction]).inc();
    }
}

fn alarm_key(alarm: &AlarmMember) -> (&'static str, u64) {
    (alarm.alarm().as_str_name(), alarm.member_id)
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb::{AlarmResponse, AlarmType};

    use super::*;

    #[test]
    fn a_limited_number_of_cleared_alarms_stay_and_every_active_one_is_shown() {
        let stats = Stats::default();
        let alarm = |member_id| AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
        let alarms = (0..1000).map(alarm).collect();
        stats.count_applied(&Response::Alarm(AlarmResponse { header: None, alarms }));
        let shown = stats.alarms(&[alarm(1), alarm(999)]);
        assert_eq!(shown.len(), SEEN_ALARMS_MAX + 1);
        assert_eq!([0, 1, 999].map(|id| shown[&("NOSPACE", id)]), [false, true, true]);
    }
}
