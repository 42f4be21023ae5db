//! Declares all metrics of a member, and computes those that are read from its state.

use std::convert::identity;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use health::Cause;
use metrics::{Computed, Registry};

use crate::config::{self, ANNOUNCED_VERSION, QUORATE_VERSION};
use crate::member::Member;
use crate::metrics::{process, unmeasured};
use crate::peers;
use crate::reconfig_check::ReconfigChecker;
use crate::version_hold::Effect;

impl Member {
    /// Declares the metrics of a member. The reference needs no values, and passes `Weak::new()`.
    pub fn declare_metrics(member: &Weak<Member>, registry: &mut Registry) {
        let stats = member.upgrade().map(|member| member.stats.clone()).unwrap_or_default();
        registry.include(&stats.registry);
        raft(member, registry);
        settings(member, registry);
        cluster(member, registry);
        health(member, registry);
        disk(member, registry);
        store(member, registry);
        watches(member, registry);
        let checker = Computed::via(member, |member| member.reconfig_checker.clone());
        ReconfigChecker::metrics(checker).register(registry);
        let links = Computed::via(member, |member| member.peers.links());
        peers::metrics::of(links).register(registry);
        let audit = Computed::via(member, |member| member.audit.clone());
        audit::metrics(audit).register(registry);
        unmeasured::declare(registry);
        process::declare(registry);
    }
}

fn raft(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, identity)
        .gauge(
            "etcd_server_has_leader",
            "Whether or not a leader exists. 1 is existence, 0 is not.",
            |member| member.progress.leader() != 0,
        )
        .gauge(
            "etcd_server_is_leader",
            "Whether or not this member is a leader. 1 if is, 0 otherwise.",
            |member| member.progress.is_leader(),
        )
        .counter(
            "etcd_server_leader_changes_seen_total",
            "The number of leader changes seen.",
            |member| member.progress.leader_changes(),
        )
        .gauge(
            "etcd_server_proposals_committed_total",
            "The total number of consensus proposals committed.",
            |member| member.progress.committed(),
        )
        .gauge(
            "etcd_server_proposals_applied_total",
            "The total number of consensus proposals applied.",
            |member| member.progress.applied(),
        )
        .gauge(
            "etcd_server_proposals_pending",
            "The current number of pending proposals to commit.",
            |member| {
                let clients = member.raft_clients.all().iter();
                clients.map(|client| client.waiting_count()).sum::<usize>()
            },
        )
        .counter(
            "etcd_server_proposals_failed_total",
            "The total number of failed proposals seen.",
            |member| {
                let clients = member.raft_clients.all().iter();
                let unanswered: u64 = clients.map(|client| client.unanswered_count()).sum();
                member.stats.proposals_failed.load(Ordering::Relaxed) + unanswered
            },
        )
        .register(registry);
}

fn settings(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, identity)
        .gauges(
            "etcd_server_id",
            "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
            ["server_id"],
            |member, series| series.add([&member.id], 1),
        )
        .gauges(
            "etcd_server_version",
            "Which version is running. 1 for 'server_version' label with current version.",
            ["server_version"],
            |_, series| series.add([&ANNOUNCED_VERSION], 1),
        )
        .gauges("quorate_build_info", "Quorate's own version.", ["version"], |_, series| {
            series.add([&QUORATE_VERSION], 1)
        })
        .gauges(
            "etcd_server_go_version",
            "Which Go version server is running with. 1 for 'server_go_version' label with current version.",
            ["server_go_version"],
            |_, series| series.add([&"none"], 1),
        )
        .gauge(
            "etcd_server_quota_backend_bytes",
            "Current backend storage quota size in bytes.",
            |member| member.quota_bytes(),
        )
        .gauges(
            "etcd_server_feature_enabled",
            "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
            ["name", "stage"],
            |member, series| {
                for (name, stage, is_enabled) in features(&member.config.features) {
                    series.add([&name, &stage], is_enabled);
                }
            },
        )
        .gauge(
            "quorate_cluster_version_held",
            "1 if --hold-cluster-version of this member keeps the cluster at its current version, otherwise 0.",
            |member| is_version_held(member),
        )
        .register(registry);
}

/// etcd's feature gates. Gates that have no effect here have the value that describes this member.
fn features(config: &config::Features) -> [(&'static str, &'static str, bool); 11] {
    [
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
}

fn is_version_held(member: &Member) -> bool {
    let cluster = member.state.get().cluster.get();
    member.config.cluster.version_hold.as_ref().is_some_and(|hold| {
        cluster.version().is_none_or(|version| hold.effect(version) == Effect::Holds)
    })
}

fn cluster(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, |member| member.state.get())
        .gauge(
            "etcd_server_is_learner",
            "Whether or not this member is a learner. 1 if is, 0 otherwise.",
            |state| state.is_learner(),
        )
        .gauges(
            "etcd_cluster_version",
            "Which version is running. 1 for 'cluster_version' label with current cluster version",
            ["cluster_version"],
            |state, series| {
                if let Some(version) = state.cluster.get().version() {
                    series.add([&format!("{}.{}", version.major, version.minor)], 1);
                }
            },
        )
        .gauges(
            "etcd_network_known_peers",
            "The current number of known peers.",
            ["Local", "Remote"],
            |state, series| {
                let cluster = state.cluster.get();
                for other in cluster.members() {
                    series.add([&cluster.local_id(), &other.id], 1);
                }
            },
        )
        .gauge("etcd_debugging_auth_revision", "The current revision of auth store.", |state| {
            state.auth.revision()
        })
        .register(registry);
    Computed::via(member, |member| member.stats.alarms(&member.state.get().alarms.get(0)))
        .gauges(
            "etcd_debugging_server_alarms",
            "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label with type of this alarm",
            ["alarm_type", "server_id"],
            |alarms, series| {
                for ((kind, id), is_active) in alarms {
                    series.add([kind, &format!("{id:x}")], *is_active);
                }
            },
        )
        .register(registry);
}

fn health(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, |member| member.verdict())
        .gauges(
            "quorate_health_finding",
            "1 while the verdict of this member on its health has this cause, otherwise 0.",
            ["cause"],
            |verdict, series| {
                for cause in Cause::ALL.iter() {
                    series.add([&cause.name()], verdict.has(*cause));
                }
            },
        )
        .gauge(
            "quorate_withdrawn",
            "1 while this member relays the calls of its clients or sends them to the others, otherwise 0.",
            |verdict| verdict.service.is_withdrawn(),
        )
        .register(registry);
    Computed::via(member, identity)
        .gauge(
            "quorate_auth_passwords_waiting",
            "Passwords of logins and of new users that wait for their hash.",
            |member| member.passwords_waiting(),
        )
        .register(registry);
}

fn disk(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, |member| Arc::clone(&member.wal_metrics))
        .histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "The latency distributions of fsync called by WAL.",
            |wal| &wal.fsync_seconds,
        )
        .histogram(
            "etcd_disk_wal_write_duration_seconds",
            "The latency distributions of write called by WAL.",
            |wal| &wal.write_seconds,
        )
        .gauge("etcd_disk_wal_write_bytes_total", "Total number of bytes written in WAL.", |wal| {
            wal.written_bytes.load(Ordering::Relaxed)
        })
        .gauge(
            "quorate_wal_write_running_seconds",
            "For how long the running write of the log has not returned; 0 if there is none.",
            |wal| wal.activity.running_for().unwrap_or_default().as_secs_f64(),
        )
        .histogram(
            "etcd_debugging_snap_save_total_duration_seconds",
            "The total latency distributions of save called by snapshot.",
            |wal| &wal.snap_save_seconds,
        )
        // These files have a few hundred bytes, so that almost all of the time is their sync.
        .histogram(
            "etcd_snap_fsync_duration_seconds",
            "The latency distributions of fsync called by snap.",
            |wal| &wal.snap_save_seconds,
        )
        .register(registry);
    Computed::via(member, |member| Arc::clone(&member.committer))
        .histogram(
            "etcd_disk_backend_commit_duration_seconds",
            "The latency distributions of commit called by backend.",
            |committer| &committer.commit_seconds,
        )
        .histogram(
            "etcd_disk_backend_defrag_duration_seconds",
            "The latency distribution of backend defragmentation.",
            |committer| &committer.defragment_seconds,
        )
        .gauge(
            "etcd_disk_defrag_inflight",
            "Whether or not defrag is active on the member. 1 means active, 0 means not.",
            |committer| committer.is_defragmenting(),
        )
        .register(registry);
}

fn store(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, |member| member.state.get())
        .gauge(
            "etcd_mvcc_db_total_size_in_bytes",
            "Total size of the underlying database physically allocated in bytes.",
            |state| state.backend.size_bytes(),
        )
        .gauge(
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Total size of the underlying database logically in use in bytes.",
            |state| state.backend.size_in_use_bytes(),
        )
        .gauge(
            "quorate_db_checksummed_ratio",
            "The share of the database in use that checksums cover, from 0 to 1; NaN until all pages were checked after a start.",
            |state| {
                let in_use = state.backend.size_in_use_bytes() as f64;
                state.backend.uncovered_bytes().map_or(f64::NAN, |bytes| 1.0 - bytes as f64 / in_use)
            },
        )
        .gauge(
            "etcd_mvcc_db_open_read_transactions",
            "The number of currently open read transactions",
            |state| state.backend.open_reads(),
        )
        .gauge("etcd_debugging_mvcc_keys_total", "Total number of keys.", |state| state.mvcc.keys())
        .gauge("etcd_debugging_mvcc_current_revision", "The current revision of store.", |state| {
            state.mvcc.revision()
        })
        .gauge(
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction in store.",
            |state| state.mvcc.compact_revision(),
        )
        .gauge(
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            "The total size of put kv pairs seen by this member.",
            |state| state.mvcc.put_bytes(),
        )
        .gauge(
            "quorate_watch_event_bytes",
            "Memory of the events that wait for watch streams.",
            |state| state.mvcc.watch_hub().event_bytes(),
        )
        .register(registry);
    Computed::via(member, |member| member.state.get().mvcc.operations())
        .counter("etcd_mvcc_put_total", "Total number of puts seen by this member.", |operations| {
            operations.puts
        })
        .counter(
            "etcd_mvcc_delete_total",
            "Total number of deletes seen by this member.",
            |operations| operations.deletes,
        )
        .counter(
            "etcd_mvcc_range_total",
            "Total number of ranges seen by this member.",
            |operations| operations.ranges,
        )
        .counter("etcd_mvcc_txn_total", "Total number of txns seen by this member.", |operations| {
            operations.txns
        })
        .register(registry);
}

fn watches(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, |member| member.state.get().mvcc.watch_hub().counts())
        .gauge(
            "etcd_debugging_mvcc_watch_stream_total",
            "Total number of watch streams.",
            |counts| counts.streams,
        )
        .gauge("etcd_debugging_mvcc_watcher_total", "Total number of watchers.", |counts| {
            counts.watchers
        })
        .gauge(
            "etcd_debugging_mvcc_slow_watcher_total",
            "Total number of unsynced slow watchers.",
            |counts| counts.slow,
        )
        .gauge(
            "etcd_debugging_mvcc_pending_events_total",
            "Total number of pending events to be sent.",
            |counts| counts.pending_events,
        )
        .register(registry);
}
