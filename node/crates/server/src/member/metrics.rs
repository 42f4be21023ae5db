//! The metrics of a member.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::config::{ANNOUNCED_VERSION, QUORATE_VERSION};
use crate::member::Member;
use crate::metrics::process;
use crate::version_hold::Effect;
use metrics::Text;

impl Member {
    /// The body of `GET /metrics`.
    pub fn metrics_text(&self) -> String {
        let mut text = Text::default();
        let progress = &self.progress;
        let stats = &self.stats;
        let raft_clients = self.raft_clients.all().iter();
        let state = self.state.get();
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        text.gauge(
            "etcd_server_has_leader",
            "Whether or not a leader exists. 1 is existence, 0 is not.",
            u8::from(progress.leader() != 0),
        );
        text.gauge(
            "etcd_server_is_leader",
            "Whether or not this member is a leader. 1 if is, 0 otherwise.",
            u8::from(progress.is_leader()),
        );
        text.gauge(
            "etcd_server_is_learner",
            "Whether or not this member is a learner. 1 if is, 0 otherwise.",
            u8::from(state.is_learner()),
        );
        text.labelled(
            "etcd_server_id",
            "gauge",
            "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
            &[(format!("server_id=\"{}\"", self.id), 1)],
        );
        text.counter(
            "etcd_server_leader_changes_seen_total",
            "The number of leader changes seen.",
            progress.leader_changes(),
        );
        text.gauge(
            "etcd_server_proposals_committed_total",
            "The total number of consensus proposals committed.",
            progress.committed(),
        );
        text.gauge(
            "etcd_server_proposals_applied_total",
            "The total number of consensus proposals applied.",
            progress.applied(),
        );
        text.gauge(
            "etcd_server_proposals_pending",
            "The current number of pending proposals to commit.",
            raft_clients.clone().map(|raft_client| raft_client.waiting_count()).sum::<usize>(),
        );
        text.counter(
            "etcd_server_proposals_failed_total",
            "The total number of failed proposals seen.",
            count(&stats.proposals_failed)
                + raft_clients.map(|raft_client| raft_client.unanswered_count()).sum::<u64>(),
        );
        text.counter(
            "etcd_server_read_indexes_failed_total",
            "The total number of failed read indexes seen.",
            count(&stats.read_indexes_failed),
        );
        text.counter(
            "etcd_server_slow_apply_total",
            "The total number of slow apply requests (likely overloaded from slow disk).",
            count(&stats.slow_apply),
        );
        text.counter(
            "etcd_server_health_success",
            "The total number of successful health checks",
            count(&stats.health_success),
        );
        text.counter(
            "etcd_server_health_failures",
            "The total number of failed health checks",
            count(&stats.health_failures),
        );
        text.gauge(
            "etcd_server_quota_backend_bytes",
            "Current backend storage quota size in bytes.",
            self.quota_bytes(),
        );
        text.gauge(
            "quorate_history_full_seconds",
            "Estimated time until old revisions that nothing compacts fill the quota; 0 if that is not expected soon.",
            count(&stats.history_full_seconds),
        );
        text.labelled(
            "etcd_server_version",
            "gauge",
            "Which version is running. 1 for 'server_version' label with current version.",
            &[(format!("server_version=\"{ANNOUNCED_VERSION}\""), 1)],
        );
        text.labelled(
            "quorate_build_info",
            "gauge",
            "Quorate's own version.",
            &[(format!("version=\"{QUORATE_VERSION}\""), 1)],
        );
        if let Some(version) = state.cluster.get().version() {
            text.labelled("etcd_cluster_version", "gauge", "Which version is running. 1 for 'cluster_version' label with current cluster version", &[(format!("cluster_version=\"{}.{}\"", version.major, version.minor), 1)]);
        }
        let hold = self.config.cluster.version_hold.as_ref();
        let cluster = state.cluster.get();
        let is_held = hold.is_some_and(|hold| {
            cluster.version().is_none_or(|version| hold.effect(version) == Effect::Holds)
        });
        text.gauge(
            "quorate_cluster_version_held",
            "1 if --hold-cluster-version of this member keeps the cluster at its current version, otherwise 0.",
            u64::from(is_held),
        );
        text.histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "The latency distributions of fsync called by WAL.",
            &self.wal_metrics.fsync_seconds,
        );
        text.histogram(
            "etcd_disk_wal_write_duration_seconds",
            "The latency distributions of write called by WAL.",
            &self.wal_metrics.write_seconds,
        );
        text.histogram(
            "etcd_debugging_snap_save_total_duration_seconds",
            "The total latency distributions of save called by snapshot.",
            &self.wal_metrics.snap_save_seconds,
        );
        text.gauge(
            "etcd_disk_wal_write_bytes_total",
            "Total number of bytes written in WAL.",
            count(&self.wal_metrics.written_bytes),
        );
        text.histogram(
            "etcd_disk_backend_commit_duration_seconds",
            "The latency distributions of commit called by backend.",
            &self.committer.commit_seconds,
        );
        text.histogram(
            "etcd_disk_backend_defrag_duration_seconds",
            "The latency distribution of backend defragmentation.",
            &self.committer.defragment_seconds,
        );
        text.gauge(
            "etcd_disk_defrag_inflight",
            "Whether or not defrag is active on the member. 1 means active, 0 means not.",
            u8::from(self.committer.is_defragmenting()),
        );
        text.gauge(
            "etcd_mvcc_db_total_size_in_bytes",
            "Total size of the underlying database physically allocated in bytes.",
            state.backend.size_bytes(),
        );
        text.gauge(
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Total size of the underlying database logically in use in bytes.",
            state.backend.size_in_use_bytes(),
        );
        text.gauge("etcd_debugging_mvcc_keys_total", "Total number of keys.", state.mvcc.keys());
        text.gauge(
            "etcd_debugging_mvcc_current_revision",
            "The current revision of store.",
            state.mvcc.revision(),
        );
        text.gauge(
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction in store.",
            state.mvcc.compact_revision(),
        );
        self.write_health_metrics(&mut text);
        self.reconfig_checker.write_metrics(&mut text);
        self.peers.write_metrics(&mut text);
        stats.write(&mut text, &state, &self.config.features, &self.wal_metrics.snap_save_seconds);
        process::write(&mut text);
        text.finish()
    }
}
