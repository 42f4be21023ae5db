//! Starts the loops of a member, and stops them in the reverse order.
//!
//! ```text
//! start: WAL writer ▶ snapshot writer ▶ committer ▶ applier ▶ raft loop ▶ peer port
//!        ▶ background tasks
//! stop:  transfer of the leadership ▶ raft loop ▶ snapshot writer ▶ WAL writer ▶ applier
//!        ▶ last commit ▶ index cache
//! ```
//!
//! A stop does not wait forever for a disk that is full or hangs. Everything that was acknowledged
//! is in the log; the last commit only makes the next start faster.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::time::{Duration, Instant};

use apply::Applier;
use backend::Committer;
use marks::{Limit, mark};
use membership::{Membership, V2Keys};
use parking_lot::Mutex;
use platform::{Clock, Disk, RealRng, Rng as _};
use rafthttp::ClusterId;
use raftnode::{RaftNode, Recovered};
use raftpb::MemberId;
use snap::Snapshotter;
use tokio::sync::mpsc::UnboundedReceiver;
use wal::Wal;
use workers::{Kind, Timer, Workers};

use crate::background;
use crate::bootstrap::{self, Bootstrapped, Source};
use crate::config::{self, Config};
use crate::index_cache::{Files, IndexCache};
use crate::log_window::LogWindow;
use crate::loops::applier::ApplierLoop;
use crate::loops::applier::compaction::{Compaction, CompactionPace};
use crate::loops::applier::inbox::ApplierInbox;
use crate::loops::applier::publisher::Publisher;
use crate::loops::applier::replacement::Replacements;
use crate::loops::applier::storage_version::StorageVersion;
use crate::loops::background_pool::BackgroundPool;
use crate::loops::committer::{self, CommitterThread};
use crate::loops::disks::Disks;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::log_hold::LogHold;
use crate::loops::raft_client::{RaftClient, RaftClients, Reply};
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::raft_loop::RaftLoop;
use crate::loops::received_databases::ReceivedDatabases;
use crate::loops::snapshot_writer::{SnapshotInbox, SnapshotWriter};
use crate::loops::snapshots::{self, PinnedSnapshots, Snapshots};
use crate::loops::wal_writer::{CommitSync, WalInbox, WalMetrics, WalWriter};
use crate::member::Member;
use crate::member::access::{PasswordHashing, VerifiedTokens};
use crate::member::peer_api::MemberApi;
use crate::metrics::stats::Stats;
use crate::peers::Peers;
use crate::peers::changes_to_test::ChangesToTest;
use crate::peers::inbound::Inbound;
use crate::peers::outbound::RaftOutbound;
use crate::peers::snapshots::ReceivedSnapshots;
use crate::reconfig_check::{self, ReconfigChecker};
use crate::repair::{self, running::Repairer};
use crate::state::health::HealthState;
use crate::state::peer_diagnostics::PeerDiagnostics;
use crate::state::progress::RaftProgress;
use crate::state::running_clock::RunningClock;
use crate::state::space::Space;
use crate::state::{CurrentState, State};

/// Bytes of applied entries that stay in memory although no active follower needs them. For a
/// follower that was away for longer, entries are read from the files of the log, which is not
/// slower. The limit is low because this is the largest part of the memory of an idle member.
static LOG_BYTES_MAX: Limit = Limit::new("server::LOG_BYTES_MAX", 1 << 20);

/// A request for a read index without a response is sent again after this time (etcd
/// `readIndexRetryTime`).
const READ_RETRY_MS: u128 = 500;

/// How long a stopping leader waits for its successor.
const TRANSFER_ON_STOP: Duration = Duration::from_secs(1);

/// How long a stop waits for the threads that write to a disk. The largest last commit takes less,
/// unless the disk hangs. Kubernetes kills the process after 30 seconds by default.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// The raft loop waits for nothing, so any thread may run it, unless a failpoint can make it sleep.
const RAFT_KIND: Kind = if failpoint::ARE_BUILT_IN { Kind::Blocking } else { Kind::Quick };

/// The WAL writer, the snapshot writer, the applier, and see [`RAFT_KIND`].
const BLOCKING_LOOPS: usize = 3 + failpoint::ARE_BUILT_IN as usize;

/// A member with its loops.
pub struct Running {
    pub member: Arc<Member>,
    raft: Loop,
    wal: Loop,
    snapshot_writer: Loop,
    applier: Loop,
    wal_inbox: Arc<WalInbox>,
    snapshot_inbox: Arc<SnapshotInbox>,
    applier_inbox: Arc<ApplierInbox>,
}

/// The environment of a member.
pub struct Surroundings {
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    /// The number of serving runtimes. Each has a raft client, and the member has one more for
    /// itself.
    pub serving_runtimes: u8,
    pub peers_runtime: tokio::runtime::Handle,
    pub audit: Option<Arc<audit::Log>>,
}

/// Starts all threads and background tasks, and serves the peer port on `peer_listeners`.
pub fn start(
    config: Config,
    bootstrapped: Bootstrapped,
    surroundings: &Surroundings,
    peer_listeners: Vec<tls::Listener>,
) -> anyhow::Result<Running> {
    let Bootstrapped {
        id,
        cluster_id,
        wal,
        snapshotter,
        recovered,
        mut applier,
        committer,
        source,
        loaded_cache,
        v2_keys,
    } = bootstrapped;
    log_cluster(&applier.cluster().get(), source, recovered.hard_state.commit);
    warn_of_request_size(&config.requests);
    let was_removed = recovered.removed;
    let last_snapshot = recovered.snapshot_index;
    let applied_bytes = snapshots::applied_bytes(&recovered);
    let needs_snapshot = applier.log_needs_snapshot(&recovered.entries);
    crate::v2_keys::take_over(surroundings.disk.as_ref(), &config.storage);

    let shared = Shared::new(id, cluster_id, &config, &applier, &recovered, &wal, surroundings)?;
    let files = repair::files::Files::new(surroundings.disk.as_ref(), &config.storage);
    if let Some(finding) = files.stored_finding() {
        shared.state.get().set_finding(finding);
    }
    let checker = reconfig_checker(&config.cluster, &config.raft, &shared);
    let node = raft_node(&config.raft, id, recovered, &checker)?;

    let wal_reader = wal.reader();
    let wal_loop = start_wal_writer(&config.storage, &shared, wal, snapshotter.clone())?;
    let snapshot_writer = start_snapshot_writer(&config.storage, &shared, snapshotter.clone())?;
    let committer = start_committer(&config.storage, &shared, committer)?;

    let received = Arc::new(ReceivedDatabases::new(
        config.clone(),
        surroundings.disk.clone(),
        snapshotter,
        platform::free_bytes,
    ));
    let mut snapshots = Snapshots {
        config: config.storage.clone(),
        writer: shared.snapshot_inbox.clone(),
        committer,
        received: received.clone(),
        hold: shared.log_hold.clone(),
        raft_inbox: shared.raft_inbox.clone(),
        last: last_snapshot,
        applied_bytes,
        wanted: None,
        forced: false,
        holds_segments: false,
    };
    if needs_snapshot {
        snapshots.force();
    }
    let (applier_loop, no_space) = start_applier(
        &config.raft,
        &config.requests,
        &config.background,
        &shared,
        applier,
        snapshots,
        v2_keys,
    )?;

    let (changes, forwarded_changes) = ChangesToTest::new(checker.rule(), shared.progress.clone());
    let peers = start_transport(
        &config.cluster,
        &config.raft,
        &config.transport,
        &shared,
        received.clone(),
        changes,
    )?;
    checker.set_transport(peers.handle());
    let parts = repair::running::Parts {
        id,
        cluster: ClusterId(cluster_id),
        inbox: peers.handle().repair_inbox(),
        databases: received.clone(),
        replacements: shared.replacements.clone(),
        applier: shared.applier_inbox.clone(),
        progress: shared.progress.clone(),
    };
    let repairer = Repairer::new(&config, &surroundings.disk, parts);
    let raft_loop = start_raft_loop(&config.raft, &shared, node, &peers, wal_reader, received)?;

    let cache_files = Files::new(surroundings.disk.clone(), config.storage.clone());
    let index_cache = IndexCache::new(cache_files, loaded_cache);
    let member =
        create_member(config, &shared, checker, peers, index_cache, surroundings.disk.clone());
    let _inside = shared.runtime.enter();
    for listener in peer_listeners {
        member.peers.serve(listener)?;
    }
    shared.runtime.spawn(shared.own_client.clone().run());
    if !was_removed {
        background::start(&member, &shared.own_client, no_space, forwarded_changes, repairer);
    }
    Ok(Running {
        member,
        raft: raft_loop,
        wal: wal_loop,
        snapshot_writer,
        applier: applier_loop,
        wal_inbox: shared.wal_inbox.clone(),
        snapshot_inbox: shared.snapshot_inbox.clone(),
        applier_inbox: shared.applier_inbox.clone(),
    })
}

/// The queues and the state through which the threads are connected. It exists only during the
/// start: each step gives its component the handles that the component uses.
struct Shared {
    id: MemberId,
    cluster_id: u64,
    clock: Arc<dyn Clock>,
    runtime: tokio::runtime::Handle,
    workers: Workers,
    state: Arc<CurrentState>,
    progress: Arc<RaftProgress>,
    lifecycle: Arc<Lifecycle>,
    raft_clients: Arc<RaftClients>,
    /// The raft client for the requests of the member itself and of its peers.
    own_client: Arc<RaftClient>,
    /// Set by [`create_member`].
    member: Arc<OnceLock<Weak<Member>>>,
    peer_api: Arc<MemberApi>,
    raft_inbox: Arc<RaftInbox>,
    wal_inbox: Arc<WalInbox>,
    snapshot_inbox: Arc<SnapshotInbox>,
    applier_inbox: Arc<ApplierInbox>,
    replacements: Arc<Replacements>,
    committer: Arc<committer::Control>,
    peer_diagnostics: Arc<PeerDiagnostics>,
    health: Arc<HealthState>,
    space: Arc<Space>,
    stats: Arc<Stats>,
    wal_metrics: Arc<WalMetrics>,
    log_hold: Arc<LogHold>,
    audit: Option<Arc<audit::Log>>,
}

impl Shared {
    fn new(
        id: MemberId,
        cluster_id: u64,
        config: &Config,
        applier: &Applier,
        recovered: &Recovered,
        wal: &Wal,
        surroundings: &Surroundings,
    ) -> io::Result<Shared> {
        let raft = &config.raft;
        let raft_inbox = Arc::default();
        let member = Arc::default();
        let serving = surroundings.serving_runtimes;
        let raft_clients = Arc::new(raft_clients(raft, id, serving, &raft_inbox, &member));
        let term = recovered.hard_state.term;
        let runtime = surroundings.peers_runtime.clone();
        let progress = Arc::new(RaftProgress::new(id, raft.tick, term, recovered.applied));
        let wal_metrics: Arc<WalMetrics> = Arc::default();
        let wal_dir = config.storage.wal_dir();
        let space = Arc::new(Space::new(&config.storage));
        applier.mvcc().observe(space.clone());
        Ok(Shared {
            space,
            log_hold: Arc::new(LogHold::new(progress.clone(), wal_metrics.clone(), wal_dir)),
            id,
            cluster_id,
            clock: Arc::new(RunningClock {
                progress: progress.clone(),
                wall: surroundings.clock.clone(),
            }),
            workers: Workers::start(BLOCKING_LOOPS, apply::STACK_BYTES, runtime.clone())?,
            runtime,
            state: Arc::new(CurrentState::new(State::of(applier))),
            progress,
            lifecycle: Arc::new(Lifecycle::new(raft_clients.clone())),
            own_client: raft_clients.all()[usize::from(serving)].clone(),
            raft_clients,
            member,
            peer_api: Arc::default(),
            raft_inbox,
            wal_inbox: Arc::default(),
            snapshot_inbox: Arc::default(),
            applier_inbox: Arc::default(),
            replacements: Arc::new(Replacements { log: wal.reader(), offer: Mutex::default() }),
            committer: Arc::new(committer::Control::new(&config.storage)),
            peer_diagnostics: Arc::default(),
            health: Arc::default(),
            stats: Arc::default(),
            wal_metrics,
            audit: surroundings.audit.clone(),
        })
    }
}

/// One raft client for each serving runtime, and a last one for the member. They exist before the
/// member, which they need for the errors of late requests.
fn raft_clients(
    raft: &config::Raft,
    id: MemberId,
    serving_runtimes: u8,
    inbox: &Arc<RaftInbox>,
    weak_member: &Arc<OnceLock<Weak<Member>>>,
) -> RaftClients {
    let mut rng = RealRng::new();
    let raft_clients = (0..=serving_runtimes).map(|index| {
        let weak_member = weak_member.clone();
        let timeout_reason = Box::new(move |began| {
            weak_member
                .get()
                .and_then(Weak::upgrade)
                .map_or(api::Error::Stopped, |member: Arc<Member>| member.timeout_reason(began))
        });
        let random = rng.next_u64();
        let timeout = raft.request_timeout();
        Arc::new(RaftClient::new(index, id, random, timeout, inbox.clone(), timeout_reason))
    });
    RaftClients::new(id, raft_clients.collect())
}

fn reconfig_checker(
    cluster: &config::Cluster,
    raft: &config::Raft,
    shared: &Shared,
) -> Arc<ReconfigChecker> {
    Arc::new(ReconfigChecker::new(
        cluster.membership_rule(),
        raft.tick,
        raft.election_timeout(),
        shared.state.clone(),
        shared.progress.clone(),
        shared.peer_diagnostics.clone(),
    ))
}

fn raft_node(
    raft: &config::Raft,
    id: MemberId,
    recovered: Recovered,
    checker: &Arc<ReconfigChecker>,
) -> anyhow::Result<RaftNode> {
    let mut config = raftnode::Config::new(id, Box::new(RealRng::new()));
    config.checker = Some(Box::new(reconfig_check::Leader(checker.clone())));
    config.election_ticks = raft.election_ticks;
    config.tick = raft.tick;
    config.pre_vote = raft.pre_vote;
    config.log_bytes_max = LOG_BYTES_MAX.get();
    let tick_ms = raft.tick.as_millis().max(1);
    config.read_retry_ticks = (READ_RETRY_MS / tick_ms).max(1) as u32;
    config.read_timeout_ticks = (raft.request_timeout().as_millis() / tick_ms).max(1) as u32;
    Ok(RaftNode::new(config, recovered)?)
}

fn start_wal_writer(
    storage: &config::Storage,
    shared: &Shared,
    wal: Wal,
    snapshotter: Snapshotter,
) -> io::Result<Loop> {
    let writer = WalWriter {
        wal,
        snapshotter,
        max_wals: storage.max_wals,
        metrics: shared.wal_metrics.clone(),
    };
    let wal = shared.wal_inbox.clone();
    let raft = shared.raft_inbox.clone();
    let lifecycle = shared.lifecycle.clone();
    let commit_sync = CommitSync {
        interval: storage.batch_interval(),
        progress: shared.progress.clone(),
        committer: shared.committer.clone(),
    };
    Loop::spawn("the WAL writer", Kind::Blocking, shared, |timer| {
        writer.run(wal, raft, lifecycle, Some(commit_sync), timer)
    })
}

fn start_snapshot_writer(
    storage: &config::Storage,
    shared: &Shared,
    snapshotter: Snapshotter,
) -> io::Result<Loop> {
    let writer = SnapshotWriter {
        snapshotter,
        max_snapshots: storage.max_snapshots,
        metrics: shared.wal_metrics.clone(),
    };
    let inbox = shared.snapshot_inbox.clone();
    let wal = shared.wal_inbox.clone();
    let lifecycle = shared.lifecycle.clone();
    Loop::spawn("the snapshot writer", Kind::Blocking, shared, |timer| {
        writer.run(inbox, wal, lifecycle, timer)
    })
}

fn start_committer(
    storage: &config::Storage,
    shared: &Shared,
    committer: Committer,
) -> io::Result<CommitterThread> {
    let lifecycle = shared.lifecycle.clone();
    CommitterThread::start(
        committer,
        shared.committer.clone(),
        storage.batch_interval(),
        Arc::new(move |reason| lifecycle.fatal(reason)),
    )
}

/// Returns the loop, and the replies that it holds back until the alarm `NOSPACE` is raised.
fn start_applier(
    raft: &config::Raft,
    requests: &config::Requests,
    background: &config::Background,
    shared: &Shared,
    applier: Applier,
    snapshots: Snapshots,
    v2_keys: V2Keys,
) -> io::Result<(Loop, UnboundedReceiver<(u64, Reply)>)> {
    shared.lifecycle.set_has_v2_keys(!v2_keys.is_empty());
    let (no_space, no_space_replies) = tokio::sync::mpsc::unbounded_channel();
    let applier_loop = ApplierLoop {
        applier,
        health: shared.health.clone(),
        space: shared.space.clone(),
        snapshots,
        v2_keys,
        publisher: Publisher::new(
            shared.raft_inbox.clone(),
            shared.progress.clone(),
            shared.raft_clients.clone(),
            no_space,
        ),
        compaction: Compaction {
            pace: CompactionPace::new(
                background.compaction_batch_limit,
                background.compaction_sleep_interval,
            ),
            runtime: shared.runtime.clone(),
            lifecycle: shared.lifecycle.clone(),
            state: shared.state.clone(),
            stats: shared.stats.clone(),
            hasher: None,
            began: None,
        },
        storage_version: StorageVersion { lifecycle: shared.lifecycle.clone(), is_due: true },
        progress: shared.progress.clone(),
        state: shared.state.clone(),
        lifecycle: shared.lifecycle.clone(),
        peer_diagnostics: shared.peer_diagnostics.clone(),
        stats: shared.stats.clone(),
        clock: shared.clock.clone(),
        warning: requests.warning_apply_duration,
        election_timeout: raft.election_timeout(),
        invalid_changes: LogWindow::default(),
        failed_requests: LogWindow::default(),
        audit: shared.audit.clone(),
        replacements: shared.replacements.clone(),
        passed_over: None,
    };
    let inbox = shared.applier_inbox.clone();
    let run = |timer| applier_loop.run(inbox, timer);
    let applier_loop = Loop::spawn("the applier", Kind::Blocking, shared, run)?;
    Ok((applier_loop, no_space_replies))
}

fn start_transport(
    cluster: &config::Cluster,
    raft: &config::Raft,
    transport: &config::Transport,
    shared: &Shared,
    databases: Arc<ReceivedDatabases>,
    changes: ChangesToTest,
) -> anyhow::Result<Peers> {
    let inbound = Inbound {
        id: shared.id,
        inbox: shared.raft_inbox.clone(),
        state: shared.state.clone(),
        lifecycle: shared.lifecycle.clone(),
        peer_diagnostics: shared.peer_diagnostics.clone(),
        runtime: shared.runtime.clone(),
        stats: shared.stats.clone(),
        changes,
        rejected: Mutex::default(),
        snapshot_failures: Mutex::default(),
        removal_reported: AtomicBool::new(false),
    };
    let snapshots = ReceivedSnapshots {
        id: shared.id,
        databases,
        inbox: shared.raft_inbox.clone(),
        state: shared.state.clone(),
        progress: shared.progress.clone(),
        stats: shared.stats.clone(),
        lifecycle: shared.lifecycle.clone(),
    };
    let members = shared.state.get().cluster.get();
    let id = members.local_id();
    let cluster_id = ClusterId(members.cluster_id());
    let mut config = rafthttp::Config::new(id, cluster_id, cluster.advertise_peer_urls.clone());
    config.retransmissions = |socket| Some(platform::tcp_counters(socket)?.timeouts);
    config.silence = |socket| platform::tcp_counters(socket)?.silence;
    config.timeouts = transport.timeouts(raft);
    config.tls = transport.peer_tls.clone();
    let state = shared.state.clone();
    let api = shared.peer_api.clone();
    Peers::start(config, state, inbound, snapshots, api, &shared.runtime, &shared.workers)
}

fn start_raft_loop(
    raft: &config::Raft,
    shared: &Shared,
    node: RaftNode,
    peers: &Peers,
    wal_reader: wal::Reader,
    received: Arc<ReceivedDatabases>,
) -> io::Result<Loop> {
    let pinned: Arc<PinnedSnapshots> = Arc::default();
    let raft_loop = RaftLoop {
        node,
        inbox: shared.raft_inbox.clone(),
        wal: shared.wal_inbox.clone(),
        applier: shared.applier_inbox.clone(),
        committer: shared.committer.clone(),
        health: shared.health.clone(),
        outbound: Box::new(RaftOutbound::new(
            peers.handle(),
            shared.raft_inbox.clone(),
            pinned.clone(),
            shared.stats.clone(),
            shared.runtime.clone(),
            raft.tick,
        )),
        background: Box::new(BackgroundPool {
            runtime: shared.runtime.clone(),
            inbox: shared.raft_inbox.clone(),
            state: shared.state.clone(),
            pinned: pinned.clone(),
            hold: shared.log_hold.clone(),
            wal: wal_reader,
            received,
        }),
        pinned,
        progress: shared.progress.clone(),
        lifecycle: shared.lifecycle.clone(),
        raft_clients: shared.raft_clients.clone(),
        stats: shared.stats.clone(),
        tick: raft.tick,
        election_ticks: raft.election_ticks,
    };
    Loop::spawn("the raft loop", RAFT_KIND, shared, |timer| raft_loop.run(timer))
}

/// Creates the member, and passes it to the raft clients and the peer API, which exist before it.
fn create_member(
    config: Config,
    shared: &Shared,
    reconfig_checker: Arc<ReconfigChecker>,
    peers: Peers,
    index_cache: IndexCache,
    disk: Arc<dyn Disk>,
) -> Arc<Member> {
    let member = Arc::new(Member {
        id: shared.id,
        cluster_id: shared.cluster_id,
        quota: bootstrap::quota(&config),
        index_cache,
        config,
        state: shared.state.clone(),
        progress: shared.progress.clone(),
        lifecycle: shared.lifecycle.clone(),
        raft_clients: shared.raft_clients.clone(),
        inbox: shared.raft_inbox.clone(),
        reconfig_checker,
        peers,
        peer_diagnostics: shared.peer_diagnostics.clone(),
        health: shared.health.clone(),
        clock: shared.clock.clone(),
        committer: shared.committer.clone(),
        stats: shared.stats.clone(),
        audit: shared.audit.clone(),
        wal_metrics: shared.wal_metrics.clone(),
        disks: Arc::new(Disks {
            wal: shared.wal_inbox.clone(),
            wal_metrics: shared.wal_metrics.clone(),
            committer: shared.committer.clone(),
            state: shared.state.clone(),
            progress: shared.progress.clone(),
        }),
        password_hashing: PasswordHashing::default(),
        verified_tokens: VerifiedTokens::default(),
        checkpointing: tokio::sync::RwLock::default(),
        caught_up_with: 0.into(),
        space: shared.space.clone(),
        turns: Mutex::default(),
        started: std::time::Instant::now(),
        was_full: false.into(),
        tunnels: Default::default(),
        repair_transfers: Mutex::default(),
        disk,
    });
    assert!(shared.member.set(Arc::downgrade(&member)).is_ok(), "the member is set once");
    shared.peer_api.set(&member, shared.own_client.clone());
    member
}

/// Logs the members of the cluster with their IDs and URLs, and the source of this information.
fn log_cluster(cluster: &Membership, source: Source, commit_index: u64) {
    let local_member_id = cluster.local_id();
    let cluster_id = format!("{:x}", cluster.cluster_id());
    if source == Source::Database {
        tracing::info!(cluster_id, %local_member_id, commit_index, "restarting local member");
    } else {
        tracing::info!(%local_member_id, cluster_id, "starting local member");
    }
    let members: Vec<String> = cluster
        .members()
        .map(|member| {
            let name = match member.name.as_str() {
                "" => "(not started)",
                name => name,
            };
            let role = if member.is_learner { "learner" } else { "voter" };
            format!("{} {name} {role} {}", member.id, member.peer_urls.join(","))
        })
        .collect();
    tracing::info!(
        %local_member_id,
        cluster_id,
        members = members.join("; "),
        source = source.text(),
        "loaded cluster"
    );
}

/// Logs a size limit of requests that the peer protocol does not allow.
fn warn_of_request_size(config: &config::Requests) {
    if config.max_request_bytes > raftnode::PROPOSAL_BYTES_MAX {
        tracing::warn!(
            max_request_bytes = config.max_request_bytes,
            write_bytes_max = raftnode::PROPOSAL_BYTES_MAX,
            "--max-request-bytes is larger than a write can be, because it must fit into one message to a peer; larger writes fail with `request is too large`"
        );
    }
}

impl Running {
    /// Transfers the leadership to the voter that has been connected for the longest time, if there
    /// is one.
    pub async fn transfer_leadership(&self) {
        let member = &self.member;
        if !member.progress.is_leader() {
            return;
        }
        let cluster = member.state.get().cluster.get();
        let next = cluster
            .voters()
            .filter(|voter| voter.id != member.id)
            .filter_map(|voter| Some((member.peers.active_since(voter.id)?, voter.id)))
            .min();
        let Some((_, next)) = next else { return };
        let moved = member.move_leader(next.0);
        if tokio::time::timeout(TRANSFER_ON_STOP, moved).await.is_err() {
            tracing::warn!(to = %next, "the leadership could not be transferred in time");
        }
    }

    /// Stops all loops.
    pub fn stop(self) {
        let deadline = Instant::now() + STOP_TIME_MAX;
        self.member.peers.stop();
        self.member.inbox.stop();
        self.raft.join(deadline);
        self.snapshot_inbox.stop();
        self.snapshot_writer.join(deadline);
        self.wal_inbox.stop();
        self.wal.join(deadline);
        self.applier_inbox.stop();
        // The applier owns the committer, which makes its last commit when it is dropped.
        self.applier.join(deadline);
        self.member.raft_clients.fail_all(&api::Error::Stopped);
        leave_index_cache(self.member, deadline);
    }
}

/// Updates the cache for the next start. After a failure it is removed instead, so that damage is
/// found before the member serves again.
fn leave_index_cache(member: Arc<Member>, deadline: Instant) {
    let (ends, ended) = mpsc::channel::<()>();
    let _ = std::thread::Builder::new().spawn(move || {
        let _ends = ends;
        if member.lifecycle.has_failed() || member.state.get().findings.is_halted() {
            member.index_cache.remove();
        } else if let Err(error) = member.index_cache.update(&member.state.get()) {
            tracing::info!(%error, "the cache of the key index is not updated");
        }
    });
    let _ = ended.recv_timeout(deadline.saturating_duration_since(Instant::now()));
}

/// A task that the member cannot run without.
struct Loop {
    name: &'static str,
    /// Disconnected when the task has ended.
    ended: mpsc::Receiver<()>,
}

impl Loop {
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        kind: Kind,
        shared: &Shared,
        run: impl FnOnce(Timer) -> F,
    ) -> io::Result<Loop> {
        let guard = shared.lifecycle.guard(name);
        let (ends, ended) = mpsc::channel();
        let running = run(Timer::new(&shared.workers)?);
        let workers = shared.workers.clone();
        shared.workers.spawn(kind, async move {
            let _held = (ends, guard, workers);
            running.await;
        });
        Ok(Loop { name, ended })
    }

    /// Waits for the end of the task. After the deadline it is ignored, and ends with the process.
    fn join(self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        if let Err(mpsc::RecvTimeoutError::Timeout) = self.ended.recv_timeout(left) {
            mark!("stop leaves a loop whose disk hangs");
            tracing::error!(
                thread = self.name,
                "a thread does not stop because its disk does not respond; the process exits without it. All acknowledged writes are in the log"
            );
        }
    }
}
