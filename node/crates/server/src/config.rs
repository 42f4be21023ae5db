//! The configuration of a member. The program builds it from flags, environment variables or a
//! file, and validates it before the start.
//!
//! [`Config`] consists of parts, and a component receives the parts that it reads. Only the
//! bootstrap, which also installs received databases, and [`Member`](crate::Member) receive all.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use crate::version_hold::VersionHold;

/// The etcd version that this member reports to clients and peers. It is only raised when the tests
/// pass against that version of etcd; `cargo xtask tidy` lists the pins and pages that must follow.
pub const ANNOUNCED_VERSION: &str = "3.7.5";

/// The lowest compatible version of a peer, which etcd 3.7 sends, too.
pub const MIN_CLUSTER_VERSION: &str = "3.0.0";

/// The version of Quorate. A build can set a higher one, to test an upgrade with the same source.
pub const QUORATE_VERSION: &str = match option_env!("QUORATE_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

pub use overload::Budget;

/// The quota for `--quota-backend-bytes=0`, as in etcd: 2 GiB.
pub const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;

/// The settings of a member. The names of the fields of each part correspond to etcd's flags.
#[derive(Debug, Clone, Default)]
pub struct Config {
    pub cluster: Cluster,
    pub raft: Raft,
    pub transport: Transport,
    pub storage: Storage,
    pub requests: Requests,
    pub auth: Auth,
    pub background: Background,
    pub features: Features,
    pub repair: Repair,
}

/// The identity of this member, the cluster that it starts in, and the rules for membership changes.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// `--name`
    pub name: String,
    /// `--initial-advertise-peer-urls`
    pub advertise_peer_urls: Vec<String>,
    /// `--advertise-client-urls`
    pub advertise_client_urls: Vec<String>,
    /// `--initial-cluster`: names and peer URLs in the given order. A name may occur more than
    /// once.
    pub initial_cluster: Vec<(String, String)>,
    /// `--initial-cluster-token`
    pub initial_cluster_token: String,
    /// Whether the token was given explicitly. It then identifies the cluster, even if the peers
    /// run in another one.
    pub initial_cluster_token_given: bool,
    /// `--initial-cluster-state`: `new` is true
    pub new_cluster: bool,
    /// `--force-new-cluster`
    pub force_new_cluster: bool,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--quorate-membership-rule`: `strict` is true, `etcd` keeps etcd's own check only
    pub strict_membership_rule: bool,
    /// `--max-learners`
    pub max_learners: usize,
    /// `--hold-cluster-version`
    pub version_hold: Option<VersionHold>,
}

/// Heartbeats and elections. The timeout of requests follows from them.
#[derive(Debug, Clone)]
pub struct Raft {
    /// `--heartbeat-interval`: one tick
    pub tick: Duration,
    /// `--election-timeout` over `--heartbeat-interval`
    pub election_ticks: u32,
    /// `--initial-election-tick-advance`
    pub initial_election_tick_advance: bool,
    /// `--pre-vote`
    pub pre_vote: bool,
}

/// The connections to peers.
#[derive(Debug, Clone)]
pub struct Transport {
    /// For peers with https URLs: `--peer-cert-file`, `--peer-trusted-ca-file` and others
    pub peer_tls: tls::Connector,
    /// `--raft-read-timeout`
    pub raft_read_timeout: Duration,
    /// `--raft-write-timeout`
    pub raft_write_timeout: Duration,
}

/// The log, the snapshots and the database.
#[derive(Debug, Clone)]
pub struct Storage {
    /// `--data-dir`
    pub data_dir: PathBuf,
    /// `--wal-dir`; `None`: `<data-dir>/member/wal`
    pub wal_dir: Option<PathBuf>,
    /// `--unsafe-no-fsync`
    pub unsafe_no_fsync: bool,
    /// `--v2-deprecation=write-only-drop-data`
    pub may_drop_v2_keys: bool,
    /// `--memory-mlock`
    pub memory_mlock: bool,
    /// `--snapshot-count`
    pub snapshot_count: u64,
    /// `--snapshot-catchup-entries`
    pub snapshot_catchup_entries: u64,
    /// `--max-snapshots`, 0: keep all
    pub max_snapshots: usize,
    /// `--max-wals`, 0: keep all
    pub max_wals: usize,
    /// `--quota-backend-bytes`; `None`: no quota (a negative flag)
    pub quota_bytes: Option<u64>,
    /// `--auto-limit`
    pub auto_limit: bool,
    /// `--prefix-budgets`
    pub prefix_budgets: Vec<Budget>,
    /// `--auto-defrag`
    pub auto_defrag: bool,
    /// `--index-cache-min-bytes`; `None`: no cache (a negative flag)
    pub index_cache_bytes_min: Option<u64>,
    /// `--backend-batch-interval`; `None`: 100 ms, and longer for a small batch
    pub backend_batch_interval: Option<Duration>,
    /// `--backend-batch-limit`
    pub backend_batch_limit: usize,
    /// The memory of the machine or the container; no flag sets it.
    pub memory_bytes: u64,
    /// The memory for the pairs that one write returns.
    pub results_bytes_max: usize,
}

/// The limits and intervals for requests of clients.
#[derive(Debug, Clone)]
pub struct Requests {
    /// `--max-txn-ops`
    pub max_txn_ops: usize,
    /// `--max-request-bytes`
    pub max_request_bytes: usize,
    /// `--watch-progress-notify-interval`
    pub watch_progress_notify_interval: Duration,
    /// `--warning-apply-duration`
    pub warning_apply_duration: Duration,
    /// `--auto-withdraw`
    pub auto_withdraw: bool,
}

/// How clients are authenticated.
#[derive(Debug, Clone)]
pub struct Auth {
    /// `--auth-token`
    pub auth_token: AuthToken,
    /// `--auth-token-ttl`, for simple tokens
    pub auth_token_ttl: Duration,
    /// `--bcrypt-cost`
    pub bcrypt_cost: u32,
    /// `--client-cert-auth`: the common name of a client's certificate is its user.
    pub client_cert_auth: bool,
}

/// Compactions and periodic checks.
#[derive(Debug, Clone)]
pub struct Background {
    /// `--auto-compaction-mode` and `-retention`; `None`: off
    pub auto_compaction: Option<AutoCompaction>,
    /// `--compaction-batch-limit`
    pub compaction_batch_limit: usize,
    /// `--compaction-sleep-interval`
    pub compaction_sleep_interval: Duration,
    /// `--corrupt-check-time`; zero: off
    pub corrupt_check_time: Duration,
    /// `--compact-hash-check-time`
    pub compact_hash_check_time: Duration,
    /// `--downgrade-check-time`; with zero, a completed downgrade does not end automatically
    pub downgrade_check_time: Duration,
}

/// The search for damage in the database, and its repair from a peer.
#[derive(Debug, Clone)]
pub struct Repair {
    /// `--auto-repair`
    pub is_enabled: bool,
    /// `--scrub-interval`; zero: off
    pub scrub_interval: Duration,
    /// The TLS settings of this member's ports. One of them may be accepted by the client port of a
    /// peer that runs etcd.
    pub identities: Vec<tls::Settings>,
}

/// The gates of `--feature-gates` that have an effect.
#[derive(Debug, Clone, Default)]
pub struct Features {
    /// `InitialCorruptCheck`
    pub initial_corrupt_check: bool,
    /// `CompactHashCheck`
    pub compact_hash_check: bool,
    /// `LeaseCheckpoint`
    pub lease_checkpoint: bool,
    /// `LeaseCheckpointPersist`
    pub lease_checkpoint_persist: bool,
    /// `FastLeaseKeepAlive=false`: a renewal waits until the committed entries are applied.
    pub slow_lease_keep_alive: bool,
    /// `PriorityRequest`
    pub priority_request: bool,
    /// `SetMemberLocalAddr`; the address is part of [`Transport::peer_tls`].
    pub set_member_local_addr: bool,
    /// `StopGRPCServiceOnDefrag`
    pub stop_grpc_service_on_defrag: bool,
}

/// `--auto-compaction-mode` with its retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keeps the revisions that are newer than this.
    Periodic(Duration),
    /// Keeps this many revisions.
    Revision(i64),
}

/// `--auth-token`: the tokens that clients get when they log in.
#[derive(Debug, Clone)]
pub enum AuthToken {
    /// Random texts that the members keep in memory.
    Simple,
    /// Signed texts that contain the user and the auth revision.
    Jwt(Arc<jwt::Jwt>),
    /// None: users can only be identified by their certificates.
    None,
}

impl Cluster {
    /// The reconfiguration rule that is enabled.
    pub(crate) fn membership_rule(&self) -> quorum::Rule {
        match (self.strict_reconfig_check, self.strict_membership_rule) {
            (false, _) => quorum::Rule::Off,
            (true, false) => quorum::Rule::Etcd,
            (true, true) => quorum::Rule::Strict,
        }
    }

    /// `--initial-cluster`: the peer URLs of each name, sorted.
    pub(crate) fn peer_urls_by_name(&self) -> BTreeMap<String, Vec<String>> {
        let mut by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, url) in &self.initial_cluster {
            by_name.entry(name.clone()).or_default().push(url.clone());
        }
        for urls in by_name.values_mut() {
            urls.sort();
        }
        by_name
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            name: "default".into(),
            advertise_peer_urls: vec!["http://localhost:2380".into()],
            advertise_client_urls: vec!["http://localhost:2379".into()],
            initial_cluster: vec![("default".into(), "http://localhost:2380".into())],
            initial_cluster_token: "etcd-cluster".into(),
            initial_cluster_token_given: false,
            new_cluster: true,
            force_new_cluster: false,
            strict_reconfig_check: true,
            strict_membership_rule: true,
            max_learners: 1,
            version_hold: None,
        }
    }
}

impl Raft {
    /// `--election-timeout`
    pub fn election_timeout(&self) -> Duration {
        self.tick * self.election_ticks
    }

    /// The timeout of requests: 5 s for queues, disk and network, and two elections (etcd
    /// `config.ReqTimeout`).
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout()
    }
}

impl Default for Raft {
    fn default() -> Self {
        Self {
            tick: Duration::from_millis(100),
            election_ticks: 10,
            initial_election_tick_advance: true,
            pre_vote: true,
        }
    }
}

impl Transport {
    /// The timeouts of connections to peers. Connecting may take 1 s and one election (etcd
    /// `config.PeerDialTimeout`).
    pub(crate) fn timeouts(&self, raft: &Raft) -> rafthttp::Timeouts {
        rafthttp::Timeouts {
            read: self.raft_read_timeout,
            write: self.raft_write_timeout,
            dial: Duration::from_secs(1) + raft.election_timeout(),
            ..rafthttp::Timeouts::default()
        }
    }
}

impl Default for Transport {
    fn default() -> Self {
        Self {
            peer_tls: tls::Connector::default(),
            raft_read_timeout: Duration::from_secs(5),
            raft_write_timeout: Duration::from_secs(5),
        }
    }
}

impl Storage {
    /// An automatic defragmentation may increase the part in use up to this. Nearer to the quota, the
    /// room for writes must not shrink.
    #[must_use]
    pub(crate) fn reclaimed_bytes_max(&self) -> u64 {
        self.quota_bytes.map_or(u64::MAX, |quota| quota / 5 * 4)
    }

    /// The longest time between a change and its commit, unless the commit is deferred.
    pub(crate) fn batch_interval(&self) -> Duration {
        self.backend_batch_interval.unwrap_or(Duration::from_millis(100))
    }

    /// The commits of small batches are deferred while the file is smaller than this. Near the quota
    /// its size must be current. If the log has another disk, only commits show that this one hangs.
    pub(crate) fn deferring_bytes_max(&self) -> u64 {
        const QUOTA_MARGIN_BYTES: u64 = 4 << 20;
        // Before the first start, that of the nearest parent.
        let device = |dir: PathBuf| {
            dir.ancestors().find_map(|path| Some(std::fs::metadata(path).ok()?.dev()))
        };
        let shares_disk = device(self.wal_dir()) == device(self.snap_dir());
        if self.backend_batch_interval.is_some() || !shares_disk {
            return 0;
        }
        self.quota_bytes.map_or(u64::MAX, |quota| quota.saturating_sub(QUOTA_MARGIN_BYTES))
    }

    /// `<data-dir>/member`
    pub fn member_dir(&self) -> PathBuf {
        self.data_dir.join("member")
    }

    /// `<data-dir>/member/snap`
    pub fn snap_dir(&self) -> PathBuf {
        self.member_dir().join("snap")
    }

    /// `--wal-dir`, or its default in the data directory.
    pub fn wal_dir(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.member_dir().join("wal"))
    }

    /// `<data-dir>/member/snap/db`
    pub fn database_path(&self) -> PathBuf {
        self.snap_dir().join("db")
    }

    /// The damaged database that a repair or a snapshot has replaced.
    pub(crate) fn kept_database_path(&self) -> PathBuf {
        self.snap_dir().join("db.broken")
    }
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            data_dir: "default.etcd".into(),
            wal_dir: None,
            unsafe_no_fsync: false,
            may_drop_v2_keys: false,
            memory_mlock: false,
            snapshot_count: 10_000,
            snapshot_catchup_entries: 5_000,
            max_snapshots: 5,
            max_wals: 5,
            quota_bytes: Some(QUOTA_BYTES_DEFAULT),
            auto_limit: true,
            prefix_budgets: Vec::new(),
            auto_defrag: true,
            index_cache_bytes_min: Some(64 << 20),
            backend_batch_interval: None,
            backend_batch_limit: 10_000,
            memory_bytes: u64::MAX,
            results_bytes_max: usize::MAX,
        }
    }
}

impl Default for Requests {
    fn default() -> Self {
        Self {
            max_txn_ops: 128,
            max_request_bytes: 1_572_864,
            watch_progress_notify_interval: Duration::from_secs(600),
            warning_apply_duration: Duration::from_millis(100),
            auto_withdraw: true,
        }
    }
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            auth_token: AuthToken::Simple,
            auth_token_ttl: Duration::from_secs(300),
            bcrypt_cost: 10,
            client_cert_auth: false,
        }
    }
}

impl Default for Repair {
    fn default() -> Self {
        Self {
            is_enabled: true,
            scrub_interval: Duration::from_secs(24 * 3600),
            identities: Vec::new(),
        }
    }
}

impl Default for Background {
    fn default() -> Self {
        Self {
            auto_compaction: None,
            compaction_batch_limit: 1000,
            compaction_sleep_interval: Duration::from_millis(10),
            corrupt_check_time: Duration::ZERO,
            compact_hash_check_time: Duration::from_secs(60),
            downgrade_check_time: Duration::from_secs(5),
        }
    }
}
