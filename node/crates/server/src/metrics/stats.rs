//! Counters and histograms of a member that only `/metrics` shows.
//!
//! The names are etcd's, so that dashboards and alerts work. Metrics of etcd for things that this
//! member does not do, or does not measure separately, are always zero;
//! `docs/reference/known-differences-settings.md` lists them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmMember;
use apply::Response;
use parking_lot::Mutex;

use crate::config;
use crate::state::State;
use metrics::{Histogram, Text};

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
    fn new(empty: impl Fn() -> Histogram) -> Self {
        Self(std::array::from_fn(|_| [empty(), empty()]))
    }

    fn observe(&self, request: &str, success: bool, took: Duration) {
        if let Some(at) = REQUESTS.iter().position(|name| *name == request) {
            self.0[at][usize::from(success)].observe(took);
        }
    }

    /// The histograms that are not empty. `labels` returns the labels for a type and its success.
    fn series(
        &self,
        labels: impl Fn(&str, bool) -> String,
    ) -> impl Iterator<Item = (String, &Histogram)> {
        REQUESTS
            .iter()
            .zip(&self.0)
            .flat_map(|(request, [failed, done])| {
                [(*request, false, failed), (*request, true, done)]
            })
            .filter(|(_, _, seen)| seen.count() > 0)
            .map(move |(request, success, seen)| (labels(request, success), seen))
    }
}

/// For each kind and name: successes, failures, and whether the last check succeeded.
type Checks = BTreeMap<(&'static str, &'static str), (u64, u64, bool)>;

#[derive(Debug)]
pub struct Stats {
    /// Proposals that raft dropped. `etcd_server_proposals_failed_total` also contains those that
    /// the raft clients count as unanswered.
    pub(crate) proposals_failed: AtomicU64,
    /// Raft messages that the admission check has rejected.
    pub(crate) raft_messages_rejected: AtomicU64,
    /// Forwarded proposals that this member or an etcd member cannot apply.
    pub(crate) proposals_rejected: AtomicU64,
    pub(crate) read_indexes_failed: AtomicU64,
    pub(crate) slow_apply: AtomicU64,
    /// The time until old revisions fill the quota; 0 without a warning.
    pub(crate) history_full_seconds: AtomicU64,
    pub(crate) health_success: AtomicU64,
    pub(crate) health_failures: AtomicU64,
    /// Leases that this leader revoked because they had expired.
    pub(crate) leases_expired: AtomicU64,
    leases_granted: AtomicU64,
    leases_revoked: AtomicU64,
    /// Renewals by this member as the leader.
    pub leases_renewed: AtomicU64,
    lease_ttl: Histogram,
    /// Events sent to watchers.
    pub events: AtomicU64,
    /// Records that compactions deleted.
    pub(crate) compacted_records: AtomicU64,
    /// The end of the last compaction, in Unix seconds.
    pub(crate) compacted_at: AtomicU64,
    pub(crate) compaction_steps: Histogram,
    pub compactions: Histogram,
    applied: RequestDurations,
    /// Ranges, without the wait for the read index: failures, then successes.
    range: [Histogram; 2],
    /// Hashes of the whole database.
    pub hash: Histogram,
    /// Hashes of the keys up to a revision.
    pub(crate) hash_rev: Histogram,
    /// Databases sent to clients.
    pub snapshots: Histogram,
    promoted: AtomicU64,
    /// Promotions that this leader rejected, by the text of the error.
    not_promoted: Mutex<BTreeMap<String, u64>>,
    /// Heartbeats that this leader sent late.
    pub(crate) heartbeat_send_failures: AtomicU64,
    /// Read rounds without a response in time.
    pub(crate) slow_read_indexes: AtomicU64,
    /// 1 while a received snapshot is being installed.
    pub(crate) applying_snapshot: AtomicU64,
    /// Received databases: the sync and the rename.
    pub(crate) database_synced: Histogram,
    /// Received databases: from the first byte to the synced file.
    pub(crate) database_saved: Histogram,
    /// Failed streams of clients, by direction and API.
    stream_failures: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
    requests: RequestDurations,
    /// The checks of `/livez` and `/readyz`.
    checks: Mutex<Checks>,
}

impl Default for Stats {
    fn default() -> Self {
        let from = Histogram::doubling;
        let ms = Duration::from_millis;
        Self {
            proposals_failed: AtomicU64::default(),
            raft_messages_rejected: AtomicU64::default(),
            proposals_rejected: AtomicU64::default(),
            read_indexes_failed: AtomicU64::default(),
            slow_apply: AtomicU64::default(),
            history_full_seconds: AtomicU64::default(),
            health_success: AtomicU64::default(),
            health_failures: AtomicU64::default(),
            leases_expired: AtomicU64::default(),
            leases_granted: AtomicU64::default(),
            leases_revoked: AtomicU64::default(),
            leases_renewed: AtomicU64::default(),
            lease_ttl: from(Duration::from_secs(1), 24),
            events: AtomicU64::default(),
            compacted_records: AtomicU64::default(),
            compacted_at: AtomicU64::default(),
            compaction_steps: from(ms(1), 13),
            compactions: from(ms(100), 14),
            applied: RequestDurations::new(|| from(Duration::from_micros(100), 20)),
            range: std::array::from_fn(|_| from(Duration::from_micros(100), 20)),
            hash: from(ms(10), 15),
            hash_rev: from(ms(10), 15),
            snapshots: from(ms(10), 17),
            promoted: AtomicU64::default(),
            not_promoted: Mutex::default(),
            heartbeat_send_failures: AtomicU64::default(),
            slow_read_indexes: AtomicU64::default(),
            applying_snapshot: AtomicU64::default(),
            database_synced: Histogram::default(),
            database_saved: from(ms(100), 10),
            stream_failures: Mutex::default(),
            requests: RequestDurations::new(Histogram::default),
            checks: Mutex::default(),
        }
    }
}

fn value(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn add(counter: &AtomicU64, by: u64) {
    if by > 0 {
        counter.fetch_add(by, Ordering::Relaxed);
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
    /// Counts the leases that an applied entry granted or revoked.
    pub(crate) fn count_applied(&self, response: &Response) {
        match response {
            Response::LeaseGrant(grant) => {
                add(&self.leases_granted, 1);
                self.lease_ttl.observe(Duration::from_secs(grant.ttl.max(0).cast_unsigned()));
            }
            Response::LeaseRevoke(_) => add(&self.leases_revoked, 1),
            _ => {}
        }
    }

    /// Counts a response to `/health`.
    pub fn count_health(&self, healthy: bool) {
        let counter = if healthy { &self.health_success } else { &self.health_failures };
        add(counter, 1);
    }

    /// Counts a range request, without its wait for the read index.
    pub fn count_range(&self, success: bool, took: Duration) {
        self.range[usize::from(success)].observe(took);
    }

    /// As in etcd, every applied request is a success, even if its response is an error.
    pub fn count_request(&self, request: &str, success: bool, took: Duration) {
        self.requests.observe(request, success, took);
    }

    /// Begins to measure a request.
    pub(crate) fn time_request<'a>(&'a self, request: &'a str) -> RequestTimer<'a> {
        RequestTimer { stats: self, request, began: Instant::now(), has_succeeded: false }
    }

    /// Counts an applied request of this type.
    pub(crate) fn count_apply(&self, request: &str, success: bool, took: Duration) {
        self.applied.observe(request, success, took);
    }

    /// Counts a promotion that this member decided as the leader.
    pub(crate) fn count_promotion(&self, error: Option<&api::Error>) {
        let Some(error) = error else {
            return add(&self.promoted, 1);
        };
        let reason = match error.without_reason() {
            // These texts contain numbers, and each text would be a series of its own.
            api::Error::Refused(_) | api::Error::Other(_) => "other",
            error => error.text(),
        };
        let mut not_promoted = self.not_promoted.lock();
        *not_promoted.entry(reason.to_owned()).or_default() += 1;
    }

    /// Counts one check of `/livez` or `/readyz`; `root` is the path without the slash.
    pub fn count_check(&self, root: &'static str, name: &'static str, success: bool) {
        let mut checks = self.checks.lock();
        let check = checks.entry((root, name)).or_default();
        *(if success { &mut check.0 } else { &mut check.1 }) += 1;
        check.2 = success;
    }

    /// Counts a failed stream of a client. `direction` is `receive` or `send`, `api` is etcd's name
    /// of the service, such as `watch` or `lease-keepalive`.
    pub fn count_stream_failure(&self, direction: &'static str, api: &'static str) {
        *self.stream_failures.lock().entry((direction, api)).or_default() += 1;
    }

    /// `snap_save` are the durations of writing `.snap` files.
    pub fn write(
        &self,
        text: &mut Text,
        state: &State,
        config: &config::Features,
        snap_save: &Histogram,
    ) {
        self.write_store(text, state);
        self.write_leases(text);
        self.write_requests(text);
        write_cluster(text, state);
        write_features(text, config);
        self.write_disk(text, state, snap_save);
        self.write_failures(text);
        write_unmeasured(text);
    }

    fn write_store(&self, text: &mut Text, state: &State) {
        let mvcc = &state.mvcc;
        let operations = mvcc.operations();
        text.counter(
            "etcd_mvcc_put_total",
            "Total number of puts seen by this member.",
            operations.puts,
        );
        text.counter(
            "etcd_mvcc_delete_total",
            "Total number of deletes seen by this member.",
            operations.deletes,
        );
        text.counter(
            "etcd_mvcc_range_total",
            "Total number of ranges seen by this member.",
            operations.ranges,
        );
        text.counter(
            "etcd_mvcc_txn_total",
            "Total number of txns seen by this member.",
            operations.txns,
        );
        text.gauge(
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            "The total size of put kv pairs seen by this member.",
            mvcc.put_bytes(),
        );
        let watches = mvcc.watch_hub().counts();
        text.gauge(
            "etcd_debugging_mvcc_watch_stream_total",
            "Total number of watch streams.",
            watches.streams,
        );
        text.gauge(
            "etcd_debugging_mvcc_watcher_total",
            "Total number of watchers.",
            watches.watchers,
        );
        text.gauge(
            "etcd_debugging_mvcc_slow_watcher_total",
            "Total number of unsynced slow watchers.",
            watches.slow,
        );
        text.gauge(
            "etcd_debugging_mvcc_pending_events_total",
            "Total number of pending events to be sent.",
            watches.pending_events,
        );
        text.counter(
            "etcd_debugging_mvcc_events_total",
            "Total number of events sent by this member.",
            value(&self.events),
        );
        text.histogram(
            "etcd_mvcc_hash_duration_seconds",
            "The latency distribution of storage hash operation.",
            &self.hash,
        );
        text.histogram(
            "etcd_mvcc_hash_rev_duration_seconds",
            "The latency distribution of storage hash by revision operation.",
            &self.hash_rev,
        );
        text.counter(
            "etcd_debugging_mvcc_db_compaction_keys_total",
            "Total number of db keys compacted.",
            value(&self.compacted_records),
        );
        text.gauge(
            "etcd_debugging_mvcc_db_compaction_last",
            "The unix time of the last db compaction. Resets to 0 on start.",
            value(&self.compacted_at),
        );
        text.histogram_in_ms(
            "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "Bucketed histogram of db compaction pause duration.",
            &self.compaction_steps,
        );
        text.histogram_in_ms(
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            "Bucketed histogram of db compaction total duration.",
            &self.compactions,
        );
    }

    fn write_leases(&self, text: &mut Text) {
        text.counter(
            "etcd_debugging_lease_granted_total",
            "The total number of granted leases.",
            value(&self.leases_granted),
        );
        text.counter(
            "etcd_debugging_lease_revoked_total",
            "The total number of revoked leases.",
            value(&self.leases_revoked),
        );
        text.counter(
            "etcd_debugging_lease_renewed_total",
            "The number of renewed leases seen by the leader.",
            value(&self.leases_renewed),
        );
        text.histogram(
            "etcd_debugging_lease_ttl_total",
            "Bucketed histogram of lease TTLs.",
            &self.lease_ttl,
        );
        text.counter(
            "etcd_debugging_server_lease_expired_total",
            "The total number of expired leases.",
            value(&self.leases_expired),
        );
    }

    fn write_requests(&self, text: &mut Text) {
        text.histograms(
            "etcd_server_request_duration_seconds",
            "Response latency distribution in seconds for each type.",
            self.requests
                .series(|request, success| format!("success=\"{success}\",type=\"{request}\"")),
        );
        text.histograms(
            "etcd_server_range_duration_seconds",
            "The latency distributions of txn.Range",
            ["false", "true"]
                .into_iter()
                .zip(&self.range)
                .filter(|(success, seen)| *success == "true" || seen.count() > 0)
                .map(|(success, seen)| (format!("success=\"{success}\""), seen)),
        );
        text.histograms(
            "etcd_server_apply_duration_seconds",
            "The latency distributions of v2 apply called by backend.",
            self.applied.series(|request, success| {
                format!("op=\"{request}\",success=\"{success}\",version=\"v3\"")
            }),
        );
        let checks = self.checks.lock();
        let all: Vec<(String, u64)> = checks
            .iter()
            .map(|((root, name), check)| {
                (format!("name=\"{name}\",type=\"{root}\""), u64::from(check.2))
            })
            .collect();
        text.labelled(
            "etcd_server_healthcheck",
            "gauge",
            "The result of each kind of healthcheck.",
            &all,
        );
        let all: Vec<(String, u64)> = checks
            .iter()
            .flat_map(|((root, name), check)| {
                [("error", check.1), ("success", check.0)].map(|(status, count)| {
                    (format!("name=\"{name}\",status=\"{status}\",type=\"{root}\""), count)
                })
            })
            .filter(|(_, count)| *count > 0)
            .collect();
        text.labelled(
            "etcd_server_healthchecks_total",
            "counter",
            "The total number of each kind of healthcheck.",
            &all,
        );
        text.counter(
            "etcd_server_learner_promote_successes",
            "The total number of successful learner promotions while this member is leader.",
            value(&self.promoted),
        );
        let not_promoted = self.not_promoted.lock();
        let not_promoted: Vec<(String, u64)> = not_promoted
            .iter()
            .map(|(reason, count)| (format!("Reason=\"{reason}\""), *count))
            .collect();
        text.labelled("etcd_server_learner_promote_failures", "counter", "The total number of failed learner promotions (likely learner not ready) while this member is leader.", &not_promoted);
    }

    fn write_disk(&self, text: &mut Text, state: &State, snap_save: &Histogram) {
        text.gauge(
            "etcd_mvcc_db_open_read_transactions",
            "The number of currently open read transactions",
            state.backend.open_reads(),
        );
        // These files have a few hundred bytes, so that almost all of the time is their sync.
        text.histogram(
            "etcd_snap_fsync_duration_seconds",
            "The latency distributions of fsync called by snap.",
            snap_save,
        );
        text.histogram(
            "etcd_snap_db_fsync_duration_seconds",
            "The latency distributions of fsyncing .snap.db file",
            &self.database_synced,
        );
        text.histogram(
            "etcd_snap_db_save_total_duration_seconds",
            "The total latency distributions of v3 snapshot save",
            &self.database_saved,
        );
        text.histogram(
            "etcd_disk_backend_snapshot_duration_seconds",
            "The latency distribution of backend snapshots.",
            &self.snapshots,
        );
    }

    fn write_failures(&self, text: &mut Text) {
        text.counter(
            "etcd_server_heartbeat_send_failures_total",
            "The total number of leader heartbeat send failures (likely overloaded from slow disk).",
            value(&self.heartbeat_send_failures),
        );
        text.counter(
            "etcd_server_slow_read_indexes_total",
            "The total number of pending read indexes not in sync with leader's or timed out read index requests.",
            value(&self.slow_read_indexes),
        );
        text.counter(
            "quorate_raft_messages_rejected_total",
            "The total number of raft messages of other members that were rejected.",
            value(&self.raft_messages_rejected),
        );
        text.counter(
            "quorate_forwarded_proposals_rejected_total",
            "The total number of proposals of other members that were rejected because they cannot be applied.",
            value(&self.proposals_rejected),
        );
        text.gauge(
            "etcd_server_snapshot_apply_in_progress_total",
            "1 if the server is applying the incoming snapshot. 0 if none.",
            value(&self.applying_snapshot),
        );
        let failures: Vec<(String, u64)> = self
            .stream_failures
            .lock()
            .iter()
            .map(|((direction, api), count)| {
                (format!("API=\"{api}\",Type=\"{direction}\""), *count)
            })
            .collect();
        text.labelled(
            "etcd_network_server_stream_failures_total",
            "counter",
            "The total number of stream failures from the local server.",
            &failures,
        );
    }
}

fn write_cluster(text: &mut Text, state: &State) {
    let cluster = state.cluster.get();
    let local = cluster.local_id();
    let known: Vec<(String, u64)> = cluster
        .members()
        .map(|other| (format!("Local=\"{local}\",Remote=\"{}\"", other.id), 1))
        .collect();
    text.labelled(
        "etcd_network_known_peers",
        "gauge",
        "The current number of known peers.",
        &known,
    );
    let alarm = |alarm: &AlarmMember| {
        let kind = alarm.alarm().as_str_name();
        (format!("alarm_type=\"{kind}\",server_id=\"{:x}\"", alarm.member_id), 1)
    };
    let alarms: Vec<(String, u64)> = state.alarms.get(0).iter().map(alarm).collect();
    text.labelled("etcd_debugging_server_alarms", "gauge", "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label with type of this alarm", &alarms);
    text.labelled("etcd_server_go_version", "gauge", "Which Go version server is running with. 1 for 'server_go_version' label with current version.", &[("server_go_version=\"none\"".to_owned(), 1)]);
    text.gauge(
        "etcd_debugging_auth_revision",
        "The current revision of auth store.",
        state.auth.revision(),
    );
}

/// etcd's feature gates. Gates that have no effect here have the value that describes this member.
fn write_features(text: &mut Text, config: &config::Features) {
    let features = [
        ("AllAlpha", "ALPHA", false),
        ("AllBeta", "BETA", false),
        ("CompactHashCheck", "ALPHA", config.compact_hash_check),
        ("FastLeaseKeepAlive", "BETA", !config.slow_lease_keep_alive),
        ("InitialCorruptCheck", "ALPHA", config.initial_corrupt_check),
        ("LeaseCheckpoint", "ALPHA", config.lease_checkpoint),
        ("LeaseCheckpointPersist", "ALPHA", config.lease_checkpoint_persist),
        ("PriorityRequest", "ALPHA", config.priority_request),
        ("SetMemberLocalAddr", "ALPHA", config.set_member_local_addr),
        ("StopGRPCServiceOnDefrag", "ALPHA", config.stop_grpc_service_on_defrag),
        ("TxnModeWriteWithSharedBuffer", "BETA", true),
    ]
    .map(|(name, stage, on)| {
        let labels = format!("name=\"{name}\",stage=\"{stage}\"");
        (labels, u64::from(on))
    });
    text.labelled(
        "etcd_server_feature_enabled",
        "gauge",
        "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
        &features,
    );
}

/// Metrics of etcd that are always zero here, so that queries for them still work.
fn write_unmeasured(text: &mut Text) {
    text.histogram_in_ms(
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "Not measured apart; always empty.",
        &Histogram::doubling(Duration::from_micros(500), 14),
    );
    for name in [
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        "etcd_debugging_disk_backend_commit_spill_duration_seconds",
        "etcd_debugging_disk_backend_commit_write_duration_seconds",
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
        "etcd_debugging_snap_save_marshalling_duration_seconds",
    ] {
        text.histogram(name, "Not measured apart; always empty.", &Histogram::default());
    }
    for (name, kind) in [
        ("etcd_debugging_store_expires_total", "counter"),
        ("etcd_debugging_store_watch_requests_total", "counter"),
        ("etcd_debugging_store_watchers", "gauge"),
        ("etcd_grpc_proxy_cache_hits_total", "gauge"),
        ("etcd_grpc_proxy_cache_keys_total", "gauge"),
        ("etcd_grpc_proxy_cache_misses_total", "gauge"),
        ("etcd_grpc_proxy_events_coalescing_total", "counter"),
        ("etcd_grpc_proxy_watchers_coalescing_total", "gauge"),
    ] {
        text.plain(name, kind, "Not measured apart; always zero.", 0);
    }
    for (name, action) in [
        ("etcd_debugging_store_reads_total", "getRecursive"),
        ("etcd_debugging_store_writes_total", "create"),
    ] {
        let series = [(format!("action=\"{action}\""), 0)];
        text.labelled(name, "counter", "Not measured apart; always zero.", &series);
    }
}
