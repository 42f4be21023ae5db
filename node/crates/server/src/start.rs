//! Starts the threads of a member, and stops them in the reverse order.
//!
//! ```text
//! start: WAL writer ▶ committer ▶ applier ▶ raft loop ▶ peer port ▶ background tasks
//! stop:  transfer of the leadership ▶ raft loop ▶ WAL writer ▶ applier ▶ last commit
//! ```
//!
//! A stop does not wait forever for a disk that is full or hangs. Everything that was acknowledged
//! is in the log; the last commit only makes the next start faster.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use apply::quota::BYTES_RECOMMENDED_MAX;
use membership::Membership;
use parking_lot::Mutex;
use platform::{Clock, Disk, RealRng, Rng as _};
use raftnode::RaftNode;

use crate::background;
use crate::bootstrap::{self, Bootstrapped, Source};
use crate::config::Config;
use crate::log_window::LogWindow;
use crate::loops::applier::{ApplierInbox, ApplierLoop, CompactionPace};
use crate::loops::background_pool::BackgroundPool;
use crate::loops::committer::{self, CommitterThread};
use crate::loops::lifecycle::Lifecycle;
use crate::loops::raft_client::{RaftClient, RaftClients};
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::raft_loop::RaftLoop;
use crate::loops::received_databases::ReceivedDatabases;
use crate::loops::snapshots::{PinnedSnapshots, Snapshots};
use crate::loops::wal_writer::{WalInbox, WalMetrics, WalWriter};
use crate::member::Member;
use crate::member::access::{PasswordHashing, VerifiedTokens};
use crate::member::peer_api::MemberApi;
use crate::metrics::stats::Stats;
use crate::peers::Peers;
use crate::peers::inbound::Inbound;
use crate::peers::outbound::RaftOutbound;
use crate::peers::snapshots::ReceivedSnapshots;
use crate::reconfig_check::{self, ReconfigChecker};
use crate::state::peer_diagnostics::PeerDiagnostics;
use crate::state::progress::RaftProgress;
use crate::state::{CurrentState, State};

/// Bytes of applied entries that stay in memory although no active follower needs them. For a
/// follower that was away for longer, entries are read from the files of the log, which is not
/// slower. The limit is low because this is the largest part of the memory of an idle member.
const LOG_BYTES_MAX: u64 = 2 << 20;

/// A request for a read index without a response is sent again after this time (etcd
/// `readIndexRetryTime`).
const READ_RETRY_MS: u128 = 500;

/// How long a stopping leader waits for its successor.
const TRANSFER_ON_STOP: Duration = Duration::from_secs(1);

/// How long a stop waits for the threads that write to a disk. The largest last commit takes less,
/// unless the disk hangs. Kubernetes kills the process after 30 seconds by default.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// A member with its threads.
pub struct Running {
    pub member: Arc<Member>,
    raft: Thread,
    wal: Thread,
    applier: Thread,
    wal_inbox: Arc<WalInbox>,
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
        applier,
        committer,
        source,
    } = bootstrapped;
    let Surroundings {
        disk,
        clock,
        serving_runtimes,
        peers_runtime,
    } = surroundings;
    log_cluster(&applier.cluster().get(), source);
    warn_of_quota(&config);
    warn_of_request_size(&config);
    let last_snapshot = recovered.snapshot_index;
    let was_removed = recovered.removed;
    // The previous process may have ended before the snapshot that a downgrade needs.
    let forced = applier.cluster().get().downgrade().enabled && recovered.applied > last_snapshot;

    let inbox: Arc<RaftInbox> = Arc::default();
    let stats: Arc<Stats> = Arc::default();
    let peer_diagnostics: Arc<PeerDiagnostics> = Arc::default();
    let pinned: Arc<PinnedSnapshots> = Arc::default();
    let state = Arc::new(CurrentState::new(State::of(&applier)));
    let progress = Arc::new(RaftProgress::new(
        id,
        config.tick,
        recovered.hard_state.term,
        recovered.applied,
    ));
    // The raft clients exist before the member, which they need for the errors of late requests.
    let weak_member: Arc<OnceLock<Weak<Member>>> = Arc::default();
    let mut rng = RealRng::new();
    let raft_clients = (0..=*serving_runtimes).map(|index| {
        let weak_member = weak_member.clone();
        let timeout_reason = Box::new(move |began| {
            weak_member
                .get()
                .and_then(Weak::upgrade)
                .map_or(api::Error::Stopped, |member: Arc<Member>| {
                    member.timeout_reason(began)
                })
        });
        let (random, timeout) = (rng.next_u64(), config.request_timeout());
        Arc::new(RaftClient::new(
            index,
            id,
            random,
            timeout,
            inbox.clone(),
            timeout_reason,
        ))
    });
    let raft_clients = Arc::new(RaftClients::new(id, raft_clients.collect()));
    let lifecycle = Arc::new(Lifecycle::new(raft_clients.clone()));

    let reconfig_checker = Arc::new(ReconfigChecker::new(
        config.membership_rule(),
        config.tick,
        config.election_timeout(),
        state.clone(),
        progress.clone(),
        peer_diagnostics.clone(),
    ));
    let mut raft_config = raftnode::Config::new(id, Box::new(RealRng::new()));
    raft_config.checker = Some(Box::new(reconfig_check::Leader(reconfig_checker.clone())));
    raft_config.election_ticks = config.election_ticks;
    raft_config.pre_vote = config.pre_vote;
    raft_config.log_bytes_max = LOG_BYTES_MAX;
    let tick_ms = config.tick.as_millis().max(1);
    raft_config.read_retry_ticks = (READ_RETRY_MS / tick_ms).max(1) as u32;
    raft_config.read_timeout_ticks = (config.request_timeout().as_millis() / tick_ms).max(1) as u32;
    let node = RaftNode::new(raft_config, recovered)?;

    let wal_inbox: Arc<WalInbox> = Arc::default();
    let wal_metrics: Arc<WalMetrics> = Arc::default();
    let wal_reader = wal.reader();
    let writer = WalWriter {
        wal,
        snapshotter: snapshotter.clone(),
        max_wals: config.max_wals,
        max_snapshots: config.max_snapshots,
        metrics: wal_metrics.clone(),
    };
    let wal_thread = spawn("wal", &lifecycle, {
        let (wal, raft, lifecycle) = (wal_inbox.clone(), inbox.clone(), lifecycle.clone());
        move || writer.run(&wal, &raft, &lifecycle)
    })?;

    let control: Arc<committer::Control> = Arc::default();
    let committer_thread =
        CommitterThread::start(committer, control.clone(), config.backend_batch_interval, {
            let lifecycle = lifecycle.clone();
            Arc::new(move |reason| lifecycle.fatal(reason))
        })?;

    let received = Arc::new(ReceivedDatabases::new(
        config.clone(),
        disk.clone(),
        snapshotter,
        platform::free_bytes,
    ));
    let applier_inbox: Arc<ApplierInbox> = Arc::default();
    let (no_space, no_space_replies) = tokio::sync::mpsc::unbounded_channel();
    let applier_loop = ApplierLoop {
        applier,
        snapshots: Snapshots {
            config: config.clone(),
            wal: wal_inbox.clone(),
            committer: committer_thread,
            received: received.clone(),
            last: last_snapshot,
            wanted: None,
            forced,
        },
        raft: inbox.clone(),
        progress: progress.clone(),
        state: state.clone(),
        lifecycle: lifecycle.clone(),
        raft_clients: raft_clients.clone(),
        no_space,
        peer_diagnostics: peer_diagnostics.clone(),
        stats: stats.clone(),
        clock: clock.clone(),
        warning: config.warning_apply_duration,
        election_timeout: config.election_timeout(),
        runtime: peers_runtime.clone(),
        version_changed: true,
        compaction: CompactionPace::new(
            config.compaction_batch_limit,
            config.compaction_sleep_interval,
        ),
        invalid_changes: LogWindow::default(),
    };
    let applier_thread = spawn_with_stack("applier", apply::STACK_BYTES, &lifecycle, {
        let inbox = applier_inbox.clone();
        move || applier_loop.run(&inbox)
    })?;

    let peer_api: Arc<MemberApi> = Arc::default();
    let peers = Peers::start(
        &config,
        state.clone(),
        Inbound {
            id,
            inbox: inbox.clone(),
            state: state.clone(),
            lifecycle: lifecycle.clone(),
            peer_diagnostics: peer_diagnostics.clone(),
            runtime: peers_runtime.clone(),
            stats: stats.clone(),
            rejected: Mutex::default(),
            snapshot_failures: Mutex::default(),
            removal_reported: AtomicBool::new(false),
        },
        ReceivedSnapshots {
            id,
            databases: received.clone(),
            inbox: inbox.clone(),
            state: state.clone(),
            progress: progress.clone(),
            stats: stats.clone(),
        },
        peer_api.clone(),
        peers_runtime,
    )?;
    reconfig_checker.set_transport(peers.handle());

    let raft_loop = RaftLoop {
        node,
        inbox: inbox.clone(),
        wal: wal_inbox.clone(),
        applier: applier_inbox.clone(),
        committer: control.clone(),
        outbound: Box::new(RaftOutbound::new(
            peers.handle(),
            inbox.clone(),
            pinned.clone(),
            stats.clone(),
            peers_runtime.clone(),
            config.tick,
        )),
        background: Box::new(BackgroundPool {
            runtime: peers_runtime.clone(),
            inbox: inbox.clone(),
            state: state.clone(),
            pinned: pinned.clone(),
            wal: wal_reader,
            received,
        }),
        pinned,
        progress: progress.clone(),
        lifecycle: lifecycle.clone(),
        raft_clients: raft_clients.clone(),
        stats: stats.clone(),
        tick: config.tick,
        election_ticks: config.election_ticks,
    };
    let raft_thread = spawn("raft", &lifecycle, move || raft_loop.run())?;

    let own_client = raft_clients.all()[usize::from(*serving_runtimes)].clone();
    let member = Arc::new(Member {
        id,
        cluster_id,
        quota: bootstrap::quota(&config),
        config,
        state,
        progress,
        lifecycle,
        raft_clients,
        inbox,
        reconfig_checker,
        peers,
        peer_diagnostics,
        clock: clock.clone(),
        committer: control,
        stats,
        wal_metrics,
        password_hashing: PasswordHashing::default(),
        verified_tokens: VerifiedTokens::default(),
        caught_up_with: 0.into(),
    });
    assert!(
        weak_member.set(Arc::downgrade(&member)).is_ok(),
        "the member is set once"
    );
    peer_api.set(&member, own_client.clone());
    {
        let _inside = peers_runtime.enter();
        for listener in peer_listeners {
            member.peers.serve(listener)?;
        }
        peers_runtime.spawn(own_client.clone().run());
        if !was_removed {
            background::start(&member, &own_client, no_space_replies);
        }
    }
    Ok(Running {
        member,
        raft: raft_thread,
        wal: wal_thread,
        applier: applier_thread,
        wal_inbox,
        applier_inbox,
    })
}

/// Logs the members of the cluster with their IDs and URLs, and the source of this information.
fn log_cluster(cluster: &Membership, source: Source) {
    let members: Vec<String> = cluster
        .members()
        .map(|member| {
            let name = match member.name.as_str() {
                "" => "(not started)",
                name => name,
            };
            let role = match member.is_learner {
                true => "learner",
                false => "voter",
            };
            format!("{} {name} {role} {}", member.id, member.peer_urls.join(","))
        })
        .collect();
    tracing::info!(
        local_member_id = %cluster.local_id(),
        cluster_id = format!("{:x}", cluster.cluster_id()),
        members = members.join("; "),
        source = source.text(),
        "loaded cluster"
    );
}

/// Logs a space quota above the recommended maximum, with etcd's message.
fn warn_of_quota(config: &Config) {
    if let Some(bytes) = config.quota_bytes
        && bytes > BYTES_RECOMMENDED_MAX
    {
        tracing::warn!(
            quota_size_bytes = bytes,
            quota_maximum_size_bytes = BYTES_RECOMMENDED_MAX,
            "quota exceeds the maximum value"
        );
    }
}

/// Logs a size limit of requests that the peer protocol does not allow.
fn warn_of_request_size(config: &Config) {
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

    /// Stops all threads.
    pub fn stop(self) {
        let deadline = Instant::now() + STOP_TIME_MAX;
        self.member.peers.stop();
        self.member.inbox.stop();
        self.raft.join(deadline);
        self.wal_inbox.stop();
        self.wal.join(deadline);
        self.applier_inbox.stop();
        // The applier owns the committer, which makes its last commit when it is dropped.
        self.applier.join(deadline);
        self.member.raft_clients.fail_all(&api::Error::Stopped);
    }
}

struct Thread {
    name: &'static str,
    handle: JoinHandle<()>,
    /// Disconnected when the thread has ended.
    ended: mpsc::Receiver<()>,
}

impl Thread {
    /// Waits for the end of the thread. After the deadline it is ignored, and ends with the
    /// process.
    fn join(self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        if let Err(mpsc::RecvTimeoutError::Timeout) = self.ended.recv_timeout(left) {
            tracing::error!(
                thread = self.name,
                "a thread does not stop because its disk does not respond; the process exits without it. All acknowledged writes are in the log"
            );
            return;
        }
        if self.handle.join().is_err() {
            tracing::error!(thread = self.name, "a thread of the member panicked");
        }
    }
}

fn spawn(
    name: &'static str,
    lifecycle: &Arc<Lifecycle>,
    body: impl FnOnce() + Send + 'static,
) -> std::io::Result<Thread> {
    /// The default of Rust's standard library.
    const STACK_BYTES: usize = 2 << 20;
    spawn_with_stack(name, STACK_BYTES, lifecycle, body)
}

fn spawn_with_stack(
    name: &'static str,
    stack_bytes: usize,
    lifecycle: &Arc<Lifecycle>,
    body: impl FnOnce() + Send + 'static,
) -> std::io::Result<Thread> {
    let guard = lifecycle.guard(name);
    let (ends, ended) = mpsc::channel();
    let handle = std::thread::Builder::new()
        .name(name.to_owned())
        .stack_size(stack_bytes)
        .spawn(move || {
            let _ends: mpsc::Sender<()> = ends;
            let _guard = guard;
            body();
        })?;
    Ok(Thread {
        name,
        handle,
        ended,
    })
}
