//! Tests of the loops of one member, without sockets and on a disk in memory.

mod follower;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use bytes::Bytes;
use platform::{Disk, SeededRng};
use prost::Message as _;
use rafthttp::SnapshotStore as _;
use raftnode::{Fetch, Inputs, Payload, Proposal, RaftNode, Recovered, Role, SoftState};
use raftpb::{ConfState, Entry, MemberId, Message, MessageType, Snapshot, SnapshotMetadata};
use testplatform::{ManualClock, MemDisk};
use workers::{Kind, Timer, Workers};

use crate::bootstrap::{Bootstrapped, testing};
use crate::config::Config;
use crate::log_window::LogWindow;
use crate::loops::applier::ApplierLoop;
use crate::loops::applier::compaction::{Compaction, CompactionPace};
use crate::loops::applier::inbox::{ApplierInbox, JOBS_MAX, Job};
use crate::loops::applier::publisher::Publisher;
use crate::loops::applier::replacement::Replacements;
use crate::loops::applier::storage_version::StorageVersion;
use crate::loops::background_pool::BackgroundPool;
use crate::loops::committer::CommitterThread;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::log_hold::LogHold;
use crate::loops::raft_client::{RaftClient, RaftClients};
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::raft_loop::{BackgroundWork, Outbound, RaftLoop};
use crate::loops::received_databases::ReceivedDatabases;
use crate::loops::snapshot_writer::{OwnSnapshot, SnapshotInbox, SnapshotWriter};
use crate::loops::snapshots::{PinnedSnapshots, Snapshots};
use crate::loops::wal_writer::{WalInbox, WalJob, WalWriter};
use crate::metrics::stats::Stats;
use crate::peers::snapshots::ReceivedSnapshots;
use crate::state::progress::{RaftProgress, UNAPPLIED_MAX};
use crate::state::{CurrentState, State};

/// The parts of a new cluster with one member.
struct Parts {
    disk: Arc<dyn Disk>,
    /// The same disk.
    memory: MemDisk,
    config: Config,
    bootstrapped: Bootstrapped,
    shared: Shared,
}

/// The shared state of the threads.
#[derive(Clone)]
struct Shared {
    inbox: Arc<RaftInbox>,
    state: Arc<CurrentState>,
    progress: Arc<RaftProgress>,
    raft_clients: Arc<RaftClients>,
    lifecycle: Arc<Lifecycle>,
    pinned: Arc<PinnedSnapshots>,
}

fn parts() -> Parts {
    let memory = MemDisk::new();
    let disk: Arc<dyn Disk> = Arc::new(memory.clone());
    let config = testing::config();
    let bootstrapped = testing::new_member(&disk);
    let id = bootstrapped.id;
    let inbox: Arc<RaftInbox> = Arc::default();
    let timeout_reason = Box::new(|_| api::Error::Timeout);
    let raft_client =
        RaftClient::new(0, id, 1, Duration::from_secs(60), inbox.clone(), timeout_reason);
    let raft_clients = Arc::new(RaftClients::new(id, vec![Arc::new(raft_client)]));
    let shared = Shared {
        inbox,
        state: Arc::new(CurrentState::new(State::of(&bootstrapped.applier))),
        progress: Arc::new(RaftProgress::new(id, config.raft.tick, 1, 0)),
        lifecycle: Arc::new(Lifecycle::new(raft_clients.clone())),
        raft_clients,
        pinned: Arc::default(),
    };
    Parts { disk, memory, config, bootstrapped, shared }
}

/// A loop on threads of its own.
struct Running {
    /// Receives a value at its end, and is only disconnected if it panics.
    ended: mpsc::Receiver<()>,
    _workers: Workers,
    _runtime: tokio::runtime::Runtime,
}

impl Running {
    fn join(self) -> Result<(), mpsc::RecvTimeoutError> {
        self.ended.recv_timeout(Duration::from_secs(60))
    }
}

fn spawn<F: Future<Output = ()> + Send + 'static>(run: impl FnOnce(Timer) -> F) -> Running {
    let runtime = runtime();
    let workers = Workers::start(1, 8 << 20, runtime.handle().clone()).expect("threads");
    let running = run(Timer::new(&workers).expect("a timer"));
    let (ends, ended) = mpsc::channel();
    workers.spawn(Kind::Blocking, async move {
        running.await;
        let _ = ends.send(());
    });
    Running { ended, _workers: workers, _runtime: runtime }
}

fn spawn_wal_writer(
    wal: wal::Wal,
    snapshotter: snap::Snapshotter,
    inbox: &Arc<WalInbox>,
    shared: &Shared,
) -> Running {
    let writer = WalWriter { wal, snapshotter, max_wals: 5, metrics: Arc::default() };
    let lifecycle = shared.lifecycle.clone();
    spawn(|timer| writer.run(inbox.clone(), shared.inbox.clone(), lifecycle, None, timer))
}

fn until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !done() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::yield_now();
    }
}

/// A member without peers.
struct NoPeers;

impl Outbound for NoPeers {
    fn send(&mut self, _: Vec<Message>) {}
    fn set_term(&mut self, _: u64) {}
    fn send_snapshot(&mut self, _: Message) {}
}

impl BackgroundWork for NoPeers {
    fn make_snapshot(&self, _: MemberId) {}
    fn fetch(&self, _: Fetch) {}
    fn snapshot_ignored(&self, _: u64) {}
}

/// A raft loop with ticks of 10 ms.
fn raft_loop(
    node: RaftNode,
    shared: &Shared,
    wal: &Arc<WalInbox>,
    applier: &Arc<ApplierInbox>,
    outbound: Box<dyn Outbound>,
    background: Box<dyn BackgroundWork>,
) -> RaftLoop {
    let Shared { inbox, progress, raft_clients, lifecycle, pinned, .. } = shared.clone();
    RaftLoop {
        health: Arc::default(),
        node,
        inbox,
        wal: wal.clone(),
        applier: applier.clone(),
        committer: Arc::default(),
        outbound,
        background,
        pinned,
        progress,
        lifecycle,
        raft_clients,
        stats: Arc::default(),
        tick: Duration::from_millis(10),
        election_ticks: 10,
    }
}

fn put(id: u64, value: u64) -> Bytes {
    let request = pb::InternalRaftRequest {
        header: Some(pb::RequestHeader { id, ..Default::default() }),
        put: Some(pb::PutRequest {
            key: Bytes::from_static(b"k"),
            value: value.to_string().into_bytes().into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    request.encode_to_vec().into()
}

#[test]
fn promise_02_raft_never_waits_for_the_applier() {
    /// Proposals per turn: few, so that the queue of jobs is full before proposals are rejected.
    const EACH: u64 = 4;
    let Parts { bootstrapped, shared, .. } = parts();
    let id = bootstrapped.id;
    let recovered = Recovered {
        conf_state: ConfState { voters: vec![id.0], ..ConfState::default() },
        applied: 1,
        ..bootstrapped.recovered
    };
    let node = RaftNode::new(raftnode::Config::new(id, Box::new(SeededRng::new(1))), recovered)
        .expect("a log of one entry");
    let (wal, applier): (Arc<WalInbox>, Arc<ApplierInbox>) = Default::default();
    let wal_thread = spawn_wal_writer(bootstrapped.wal, bootstrapped.snapshotter, &wal, &shared);
    let mut raft = raft_loop(node, &shared, &wal, &applier, Box::new(NoPeers), Box::new(NoPeers));
    // No time passes: a leader that applies nothing for some election timeouts steps down.
    raft.tick = Duration::from_secs(3600);
    let raft_thread = spawn(|timer| raft.run(timer));
    shared.inbox.advance_ticks(30);
    until("the first entry of the term", || {
        shared.progress.is_leader() && shared.progress.committed() > 1
    });

    // The applier does not run, but entries are still committed.
    shared.progress.set_applied(1);
    let mut proposed = 0;
    while shared.progress.committed() <= 1 + UNAPPLIED_MAX.get() {
        assert_eq!(shared.progress.admit_proposal(), Ok(()), "at {}", shared.progress.committed());
        let goal = shared.progress.committed() + EACH;
        let batch =
            (0..EACH).map(|n| Proposal { tag: n, payload: Payload::Data(put(n, n)) }).collect();
        shared.inbox.submit(batch, None);
        proposed += EACH;
        until("the commit of a batch", || shared.progress.committed() >= goal);
    }
    assert_eq!(
        applier.len(),
        JOBS_MAX.size(),
        "the queue is full, and the raft loop keeps the rest"
    );
    assert_eq!(shared.progress.admit_proposal(), Err(api::Error::TooManyRequests));
    assert_eq!(shared.progress.admit_priority_proposal(), Ok(()));

    // The confirmation for a lease does not wait for the applier either.
    let raft_client = shared.raft_clients.all()[0].clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(async {
        tokio::spawn(raft_client.clone().run());
        assert_eq!(raft_client.confirm_leader().await, Ok(()));
    });

    // All entries are passed on once, in the order of the log.
    let mut jobs = VecDeque::new();
    let mut next = 2;
    until("the rest of the entries", || {
        applier.take(&mut jobs);
        for job in jobs.drain(..) {
            let Job::Entries(entries) = job else { panic!("only entries were committed: {job:?}") };
            for entry in entries {
                assert_eq!(entry.index, next);
                next += 1;
            }
        }
        next > 2 + proposed
    });
    shared.progress.set_applied(next - 1);
    assert_eq!(shared.progress.admit_proposal(), Ok(()));

    shared.inbox.stop();
    raft_thread.join().expect("the raft loop did not panic");
    wal.stop();
    wal_thread.join().expect("the WAL writer did not panic");
}

fn applier_loop(parts: Parts, runtime: &tokio::runtime::Runtime) -> ApplierLoop {
    let Parts { disk, config, bootstrapped, shared, .. } = parts;
    let fatal = Arc::new(|reason: String| panic!("{reason}"));
    let committer = CommitterThread::start(
        bootstrapped.committer,
        Arc::default(),
        Duration::from_millis(100),
        fatal,
    )
    .expect("a thread");
    let stats: Arc<Stats> = Arc::default();
    let no_space = tokio::sync::mpsc::unbounded_channel().0;
    let wal_dir = config.storage.wal_dir();
    let hold = Arc::new(LogHold::new(shared.progress.clone(), Arc::default(), wal_dir));
    ApplierLoop {
        space: Arc::new(crate::state::space::Space::new(&config.storage)),
        health: Arc::default(),
        audit: None,
        replacements: Arc::new(Replacements {
            log: bootstrapped.wal.reader(),
            offer: Default::default(),
        }),
        passed_over: None,
        v2_keys: Default::default(),
        applier: bootstrapped.applier,
        publisher: Publisher::new(
            shared.inbox.clone(),
            shared.progress.clone(),
            shared.raft_clients,
            no_space,
        ),
        compaction: Compaction {
            pace: CompactionPace::new(0, Duration::ZERO),
            runtime: runtime.handle().clone(),
            lifecycle: shared.lifecycle.clone(),
            state: shared.state.clone(),
            stats: stats.clone(),
            hasher: None,
            began: None,
        },
        storage_version: StorageVersion { lifecycle: shared.lifecycle.clone(), is_due: false },
        progress: shared.progress,
        state: shared.state,
        lifecycle: shared.lifecycle,
        peer_diagnostics: Arc::default(),
        stats,
        snapshots: Snapshots {
            received: received_databases(config.clone(), disk, bootstrapped.snapshotter),
            config: config.storage,
            writer: Arc::default(),
            committer,
            hold,
            raft_inbox: shared.inbox,
            last: 0,
            applied_bytes: 0,
            wanted: None,
            forced: false,
            holds_segments: false,
        },
        clock: Arc::new(ManualClock::new(Duration::ZERO)),
        warning: Duration::from_secs(60),
        election_timeout: Duration::from_secs(1),
        invalid_changes: LogWindow::default(),
        failed_requests: LogWindow::default(),
    }
}

fn received_databases(
    config: Config,
    disk: Arc<dyn Disk>,
    snapshotter: snap::Snapshotter,
) -> Arc<ReceivedDatabases> {
    let free_bytes = |_: &std::path::Path| Ok(u64::MAX);
    Arc::new(ReceivedDatabases::new(config, disk, snapshotter, free_bytes))
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime")
}

#[test]
fn promise_03_entries_are_applied_in_order_in_a_separate_queue() {
    const ENTRIES: u64 = 500;
    let runtime = runtime();
    let parts = parts();
    let shared = parts.shared.clone();
    let raft_client = shared.raft_clients.all()[0].clone();
    let applier = applier_loop(parts, &runtime);
    let inbox: Arc<ApplierInbox> = Arc::default();

    // Queueing a job does not apply it.
    let ids: Vec<u64> = (0..ENTRIES).map(|_| raft_client.next_id()).collect();
    for (index, id) in (1..).zip(&ids) {
        let entry = Entry { term: 1, index, data: put(*id, index), ..Entry::default() };
        inbox.try_push(Job::Read { raft_client: 0, round: index, index }).expect("free capacity");
        inbox.try_push(Job::Entries(vec![entry])).expect("free capacity");
    }
    assert_eq!(shared.progress.applied(), 0);
    assert_eq!(inbox.len(), 2 * ENTRIES as usize);

    let thread = spawn({
        let inbox = inbox.clone();
        move |timer| applier.run(inbox, timer)
    });
    until("the last apply", || shared.progress.applied() == ENTRIES);
    inbox.stop();
    thread.join().expect("the applier did not panic");

    let results = std::mem::take(&mut *raft_client.results.lock());
    let revisions: Vec<(u64, i64)> = results
        .replies
        .into_iter()
        .map(|(id, reply)| match reply {
            Ok(apply::Response::Put(put)) => (id, put.header.map_or(0, |header| header.revision)),
            other => panic!("the response to a put is {other:?}"),
        })
        .collect();
    assert_eq!(revisions, ids.into_iter().zip(2..).collect::<Vec<_>>());
    let reads: Vec<u64> = results.reads.into_iter().map(|(round, _)| round).collect();
    assert_eq!(reads, (1..=ENTRIES).collect::<Vec<_>>());
}

#[test]
fn results_of_conf_changes_reach_raft_before_the_next_snapshot() {
    let runtime = runtime();
    let parts = parts();
    let shared = parts.shared.clone();
    let entries = parts.bootstrapped.recovered.entries.clone();
    let applier = applier_loop(parts, &runtime);
    let inbox = Arc::new(ApplierInbox::default());
    let metadata = SnapshotMetadata { index: 50, term: 1, ..SnapshotMetadata::default() };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    inbox.try_push(Job::Entries(entries)).expect("free capacity");
    // Its database was not received, so the applier stops with an error.
    inbox.try_push(Job::Install(Box::new(snapshot))).expect("free capacity");
    spawn(|timer| applier.run(inbox, timer)).join().expect("no panic");
    let mut inputs = Inputs::default();
    shared.inbox.take(&mut inputs);
    assert_eq!(inputs.conf_results.len(), 1);
    assert_eq!((inputs.applied, inputs.snapshot_installed), (Some(1), None));
    let reason = shared.lifecycle.stopping().borrow().clone();
    assert!(reason.is_some_and(|reason| reason.contains("applying snapshot 50 failed")));
}

#[test]
fn a_panic_of_a_loop_stops_the_member_and_fails_requests() {
    let Parts { shared, .. } = parts();
    let runtime = runtime();
    let raft_client = shared.raft_clients.all()[0].clone();
    let guard = shared.lifecycle.guard("the raft loop");
    let panicked = spawn(|_| async move {
        let _guard = guard;
        panic!("on purpose");
    })
    .join();
    assert!(panicked.is_err());
    let reason = shared.lifecycle.stopping().borrow().clone().expect("a reason");
    assert!(reason.contains("the raft loop panicked"), "{reason}");
    assert_eq!(runtime.block_on(raft_client.linearizable_read()), Err(api::Error::Stopped));
}

#[test]
fn a_database_pinned_for_a_peer_is_released_with_the_leadership() {
    let Parts { shared, .. } = parts();
    let peer = MemberId(7);
    let pinned = PinnedSnapshots::default();
    let snapshot = || shared.state.get().backend.snapshot();
    assert!(!pinned.pin(peer, snapshot()), "only a leader sends snapshots");
    pinned.set_leader(true);
    assert!(pinned.pin(peer, snapshot()));
    assert!(pinned.take(peer).is_some());
    assert!(pinned.pin(peer, snapshot()));
    pinned.set_leader(false);
    assert!(pinned.take(peer).is_none(), "its pages would never be reused");
}

/// The old database is replaced with the records that the compaction was deleting.
#[test]
fn a_received_snapshot_finishes_a_compaction() {
    let runtime = runtime();
    let parts = parts();
    let shared = parts.shared.clone();
    let received = parts.bootstrapped.snapshotter.database_path(50);
    let options = backend::Options::default();
    let (_, mut writer, mut committer) =
        backend::Backend::open(parts.disk.clone(), &received, options).expect("a database");
    let revision = [&5u64.to_be_bytes()[..], b"_", &0u64.to_be_bytes()].concat();
    for key in ["scheduledCompactRev", "finishedCompactRev"] {
        let value = Bytes::from(revision.clone());
        writer.put(backend::Bucket::Meta, key.as_bytes(), value);
    }
    writer.end_entry(50, 1);
    committer.commit().expect("a commit");
    drop((writer, committer));
    let applier = applier_loop(parts, &runtime);
    let inbox = Arc::new(ApplierInbox::default());
    let finished = shared.state.compactions_finished();
    assert_eq!(*finished.borrow(), 0);
    let metadata = SnapshotMetadata { index: 50, term: 1, ..SnapshotMetadata::default() };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    inbox.try_push(Job::Install(Box::new(snapshot))).expect("free capacity");
    let thread = spawn({
        let inbox = inbox.clone();
        move |timer| applier.run(inbox, timer)
    });
    until("the compaction's end", || *finished.borrow() >= 5);
    inbox.stop();
    thread.join().expect("no panic");
    assert_eq!(*shared.lifecycle.stopping().borrow(), None);
}

fn entries(count: u64, value_bytes: usize) -> Vec<Entry> {
    let request = pb::InternalRaftRequest {
        put: Some(pb::PutRequest {
            key: Bytes::from_static(b"k"),
            value: vec![b'x'; value_bytes].into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let data: Bytes = request.encode_to_vec().into();
    (1..=count)
        .map(|index| Entry { term: 1, index, data: data.clone(), ..Entry::default() })
        .collect()
}

#[test]
fn the_entries_of_earlier_processes_count_for_a_snapshot() {
    let mut recovered = parts().bootstrapped.recovered;
    recovered.entries = entries(5, 10_000);
    recovered.applied = 3;
    // The applier counts the other two.
    let bytes = 3 * recovered.entries[0].data.len() as u64;
    assert_eq!(crate::loops::snapshots::applied_bytes(&recovered), bytes);
}

#[test]
fn entries_that_a_start_could_not_hold_in_memory_cause_a_snapshot() {
    let runtime = runtime();
    let parts = parts();
    let shared = parts.shared.clone();
    let mut applier = applier_loop(parts, &runtime);
    applier.snapshots.config.memory_bytes = 8 * 95_000;
    let writer = applier.snapshots.writer.clone();
    let inbox = Arc::<ApplierInbox>::default();
    let thread = spawn({
        let inbox = inbox.clone();
        move |timer| applier.run(inbox, timer)
    });
    for entry in entries(20, 10_000) {
        let index = entry.index;
        // A later snapshot would replace one that came too early.
        assert!(writer.quietly(|own| own.is_none()), "before {index}");
        inbox.try_push(Job::Entries(vec![entry])).expect("free capacity");
        until("the apply", || shared.progress.applied() == index);
        if index % 10 == 0 {
            until("a snapshot", || writer.quietly(|own| own.is_some()));
            let own = writer.quietly(Option::take).expect("a snapshot");
            assert_eq!(own.keep_after, index);
        }
    }
    inbox.stop();
    thread.join().expect("the applier did not panic");
}

#[test]
fn the_log_that_is_held_for_a_follower_is_released_when_the_disk_fills() {
    static FREE_BYTES: AtomicUsize = AtomicUsize::new(usize::MAX);
    let runtime = runtime();
    let parts = parts();
    let shared = parts.shared.clone();
    let mut applier = applier_loop(parts, &runtime);
    let hold = LogHold::new(shared.progress.clone(), Arc::default(), "wal".into())
        .with_free_bytes(|_| Ok(FREE_BYTES.load(Ordering::Relaxed) as u64));
    hold.begin(MemberId(7), 1, 0);
    applier.snapshots.hold = Arc::new(hold);
    applier.snapshots.force();
    let writer = applier.snapshots.writer.clone();
    let inbox = Arc::<ApplierInbox>::default();
    let mut entries = entries(6, 10).into_iter();
    let first = Job::Entries(entries.by_ref().take(5).collect());
    inbox.try_push(first).expect("free capacity");
    let thread = spawn({
        let inbox = inbox.clone();
        move |timer| applier.run(inbox, timer)
    });
    let next_snapshot = || {
        until("a snapshot", || {
            // Each job causes a step.
            let _ = inbox.try_push(Job::Entries(Vec::new()));
            writer.quietly(|own| own.is_some())
        });
        writer.quietly(Option::take).expect("a snapshot")
    };
    assert_eq!(next_snapshot().keep_after, 1);
    let last: Vec<_> = entries.collect();
    until("free capacity", || inbox.try_push(Job::Entries(last.clone())).is_ok());
    FREE_BYTES.store(500 << 20, Ordering::Relaxed);
    let own = next_snapshot();
    assert_eq!(own.keep_after, own.snapshot.index());
    inbox.stop();
    thread.join().expect("the applier did not panic");
}

/// The applier waits for the committer, which waits for space on the disk. Stopping both must not
/// deadlock.
#[test]
fn an_applier_with_a_full_disk_continues_when_there_is_space_and_can_be_stopped() {
    let runtime = runtime();
    for room_comes_back in [true, false] {
        let parts = parts();
        let disk = parts.memory.clone();
        let shared = parts.shared.clone();
        disk.set_capacity(Some(disk.used_bytes() + (1 << 20)));
        let applier = applier_loop(parts, &runtime);
        let control = applier.snapshots.committer.control().clone();
        let inbox = Arc::new(ApplierInbox::default());
        // More than the database keeps in memory.
        let entries = entries(200, 1 << 20);
        inbox.try_push(Job::Entries(entries)).expect("free capacity");
        let thread = spawn({
            let inbox = inbox.clone();
            move |timer| applier.run(inbox, timer)
        });
        until("a full database", || !shared.state.get().backend.has_room());
        until("the cause", || control.failure().is_some());
        assert!(!control.is_writable());
        until("publishing of the applied index", || shared.progress.applied() > 50);
        assert!(shared.progress.applied() < 200);
        if room_comes_back {
            disk.set_capacity(None);
            until("the rest", || shared.progress.applied() == 200);
            until("a successful commit", || control.failure().is_none());
        }
        inbox.stop();
        thread.join().expect("no panic");
        assert_eq!(*shared.lifecycle.stopping().borrow(), None);
    }
}

/// Passes sent messages to the test.
struct Sent(mpsc::Sender<Message>);

impl Outbound for Sent {
    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            let _ = self.0.send(message);
        }
    }
    fn set_term(&mut self, _: u64) {}
    fn send_snapshot(&mut self, message: Message) {
        let _ = self.0.send(message);
    }
}

fn background_pool(parts: &Parts, runtime: &tokio::runtime::Runtime) -> BackgroundPool {
    let Parts { disk, config, bootstrapped, shared, .. } = parts;
    let hold = LogHold::new(shared.progress.clone(), Arc::default(), config.storage.wal_dir());
    let snapshotter = bootstrapped.snapshotter.clone();
    BackgroundPool {
        runtime: runtime.handle().clone(),
        inbox: shared.inbox.clone(),
        state: shared.state.clone(),
        pinned: shared.pinned.clone(),
        hold: Arc::new(hold),
        wal: bootstrapped.wal.reader(),
        received: received_databases(config.clone(), disk.clone(), snapshotter),
    }
}

/// Raft rejects a snapshot that ends before its log begins, and requests the next one.
#[test]
fn snapshots_for_a_peer_come_to_include_entries_that_have_changed_nothing() {
    const PEER: MemberId = MemberId(7);
    let runtime = runtime();
    let parts = parts();
    let background = background_pool(&parts, &runtime);
    let Parts { mut bootstrapped, shared, .. } = parts;
    let first = &bootstrapped.recovered.entries[0];
    bootstrapped.applier.apply_entry(first, &|_| false, Duration::ZERO).expect("the first member");
    bootstrapped.committer.commit().expect("a commit");
    bootstrapped.applier.writer().end_entry(2, 2);
    assert!(!bootstrapped.committer.wait(Duration::ZERO), "such an entry causes no commit");

    shared.pinned.set_leader(true);
    let is_pinned = |index| shared.pinned.take(PEER).is_some_and(|db| db.applied().index == index);
    background.make_snapshot(PEER);
    until("the first snapshot", || is_pinned(1));
    assert!(bootstrapped.committer.wait(Duration::ZERO), "a commit is due");
    bootstrapped.committer.commit().expect("a commit");
    background.make_snapshot(PEER);
    until("a snapshot with the last entry", || is_pinned(2));
}

/// Counts the requested snapshots.
struct Counted(BackgroundPool, Arc<AtomicUsize>);

impl BackgroundWork for Counted {
    fn make_snapshot(&self, peer: MemberId) {
        self.0.make_snapshot(peer);
        self.1.fetch_add(1, Ordering::Relaxed);
    }
    fn fetch(&self, fetch: Fetch) {
        self.0.fetch(fetch);
    }
    fn snapshot_ignored(&self, index: u64) {
        self.0.snapshot_ignored(index);
    }
}

/// The thread that creates snapshots is blocked, and the leader still commits entries.
#[test]
fn promise_07_commits_continue_while_the_creation_of_a_snapshot_is_blocked() {
    const LEARNER: MemberId = MemberId(7);
    let pool = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(1)
        .build()
        .expect("a runtime");
    let (unblock, blocked) = mpsc::channel::<()>();
    pool.spawn_blocking(move || blocked.recv());

    let parts = parts();
    let background = background_pool(&parts, &pool);
    let Parts { mut bootstrapped, shared, .. } = parts;
    let id = bootstrapped.id;
    let first = bootstrapped.recovered.entries[0].clone();
    let wanted: Arc<AtomicUsize> = Arc::default();
    let background = Counted(background, wanted.clone());
    let recovered = Recovered {
        conf_state: ConfState {
            voters: vec![id.0],
            learners: vec![LEARNER.0],
            ..ConfState::default()
        },
        applied: 1,
        ..bootstrapped.recovered
    };
    let config = raftnode::Config::new(id, Box::new(SeededRng::new(1)));
    let node = RaftNode::new(config, recovered).expect("a log of one entry");
    let (wal, applier): (Arc<WalInbox>, Arc<ApplierInbox>) = Default::default();
    let wal_thread = spawn_wal_writer(bootstrapped.wal, bootstrapped.snapshotter, &wal, &shared);
    let (sent, messages) = mpsc::channel();
    let outbound = Box::new(Sent(sent));
    let background = Box::new(background);
    let raft = raft_loop(node, &shared, &wal, &applier, outbound, background);
    let raft_thread = spawn(|timer| raft.run(timer));
    shared.inbox.advance_ticks(30);
    until("the first entry of the term", || {
        shared.progress.is_leader() && shared.progress.committed() > 1
    });

    // The log begins after the entries in the database, and the learner has no entries.
    let applied = shared.progress.committed();
    bootstrapped.applier.apply_entry(&first, &|_| false, Duration::ZERO).expect("the first member");
    bootstrapped.applier.writer().end_entry(applied, shared.progress.term());
    bootstrapped.committer.commit().expect("a commit");
    shared.inbox.applied(applied, &mut Vec::new());
    shared.inbox.compact_to(applied);
    let mut snapshots = 0;
    let mut answer = || {
        for message in messages.try_iter() {
            match message.msg_type() {
                MessageType::MsgSnap => snapshots += 1,
                MessageType::MsgApp | MessageType::MsgHeartbeat => {
                    let is_append = message.msg_type() == MessageType::MsgApp;
                    shared.inbox.messages(vec![Message {
                        msg_type: if is_append {
                            MessageType::MsgAppResp.into()
                        } else {
                            MessageType::MsgHeartbeatResp.into()
                        },
                        from: LEARNER.0,
                        to: id.0,
                        term: message.term,
                        index: message.index,
                        reject: is_append,
                        ..Message::default()
                    }]);
                }
                _ => {}
            }
        }
        snapshots
    };
    until("a snapshot request", || {
        answer();
        wanted.load(Ordering::Relaxed) > 0
    });

    for round in 0..20 {
        let goal = shared.progress.committed() + 1;
        let payload = Payload::Data(put(round, round));
        let tag = round;
        shared.inbox.submit(vec![Proposal { tag, payload }], None);
        until("a commit in the meantime", || shared.progress.committed() >= goal);
    }
    assert_eq!(answer(), 0, "the raft loop has created the snapshot itself");
    drop(unblock);
    until("sending of the snapshot", || answer() > 0);

    shared.inbox.stop();
    raft_thread.join().expect("the raft loop did not panic");
    wal.stop();
    wal_thread.join().expect("the WAL writer did not panic");
}

/// Freeing a segment takes milliseconds, which a write must not wait for.
#[test]
fn old_segments_are_removed_after_the_turn_of_their_snapshot() {
    let Parts { disk, config, bootstrapped, shared, .. } = parts();
    let mut writer = WalWriter {
        wal: bootstrapped.wal,
        snapshotter: bootstrapped.snapshotter,
        max_wals: 2,
        metrics: Arc::default(),
    };
    writer.wal.set_segment_bytes(1);
    for index in 1..=8 {
        let entry = raftpb::Entry { index, term: 1, ..Default::default() };
        writer.wal.save(None, &[entry]).expect("an entry");
    }
    let segments = || {
        let names = disk.read_dir(&config.storage.wal_dir()).expect("a directory");
        names.iter().filter(|name| name.ends_with(".wal")).count()
    };
    let job = WalJob::Snapshot(OwnSnapshot {
        snapshot: Snapshot {
            metadata: Some(SnapshotMetadata {
                index: 8,
                term: 1,
                conf_state: Some(ConfState::default()),
            }),
            ..Snapshot::default()
        },
        keep_after: 8,
        compact_to: 0,
    });
    // Writes would wait for the file system of the database.
    let files = || disk.read_dir(&config.storage.snap_dir()).expect("files");
    let before = files();
    writer.turn(&mut vec![job], |_| ()).expect("a snapshot");
    assert_eq!(files(), before);
    assert!(segments() > 8, "{}", segments());
    let inbox: Arc<WalInbox> = Arc::default();
    let thread = spawn({
        let inbox = inbox.clone();
        let shared = shared.clone();
        move |timer| writer.run(inbox, shared.inbox, shared.lifecycle, None, timer)
    });
    until("only the needed segments", || segments() <= 4);
    inbox.stop();
    thread.join().expect("no panic");
}

/// etcd starts from the last record, and would find a gap in the entries after it.
#[test]
fn an_own_snapshot_is_not_recorded_after_a_newer_one() {
    let parts = parts();
    let mut writer = WalWriter {
        wal: parts.bootstrapped.wal,
        snapshotter: parts.bootstrapped.snapshotter,
        max_wals: 5,
        metrics: Arc::default(),
    };
    let snapshot = |index| Snapshot {
        metadata: Some(SnapshotMetadata { index, term: 1, conf_state: Some(ConfState::default()) }),
        ..Snapshot::default()
    };
    let own = |index| {
        WalJob::Snapshot(OwnSnapshot {
            snapshot: snapshot(index),
            keep_after: index,
            compact_to: index,
        })
    };
    let received = WalJob::Persist(raftnode::Persist {
        number: 1,
        snapshot: Some(snapshot(200)),
        hard_state: None,
        entries: Vec::new(),
        must_sync: true,
    });
    let mut compacted = Vec::new();
    let mut jobs = vec![received, own(68), own(200)];
    writer.turn(&mut jobs, |index| compacted.push(index)).expect("a write");
    let records = wal::valid_snapshots(&*parts.disk, &parts.config.storage.wal_dir());
    let indexes: Vec<_> = records.expect("a log").iter().map(|record| record.index).collect();
    assert_eq!((indexes, compacted), (vec![0, 200, 200], vec![200]));
}

/// etcd keeps the files for the same time, and one of its tests counts them.
#[test]
fn old_snapshot_files_are_removed_in_intervals() {
    const SNAPSHOTS: u64 = 8;
    let Parts { disk, config, bootstrapped, shared, .. } = parts();
    let writer = SnapshotWriter {
        snapshotter: bootstrapped.snapshotter,
        max_snapshots: 5,
        metrics: Arc::default(),
    };
    let files = || {
        let names = disk.read_dir(&config.storage.snap_dir()).expect("a directory");
        let is_snapshot = |name: &&String| name.ends_with(".snap");
        names.iter().filter(is_snapshot).count()
    };
    let snapshot = Snapshot {
        metadata: Some(SnapshotMetadata {
            index: 1,
            term: 1,
            conf_state: Some(ConfState { voters: vec![1], ..ConfState::default() }),
        }),
        ..Snapshot::default()
    };
    for term in 1..=SNAPSHOTS {
        let mut snapshot = snapshot.clone();
        snapshot.metadata.get_or_insert_default().term = term;
        let own = OwnSnapshot { keep_after: snapshot.index(), snapshot, compact_to: 0 };
        writer.write(own).expect("a snapshot");
    }
    assert_eq!(files(), SNAPSHOTS as usize);
    // The first removal is at the start.
    let inbox = Arc::<SnapshotInbox>::default();
    let wal = Arc::<WalInbox>::default();
    let thread = spawn({
        let inbox = inbox.clone();
        let wal = wal.clone();
        move |timer| writer.run(inbox, wal, shared.lifecycle, timer)
    });
    until("the removal", || files() == 5);
    // A downgrade needs its snapshot, also if the member is stopped at once.
    let last = OwnSnapshot { keep_after: 1, snapshot, compact_to: 0 };
    inbox.quietly(|next| *next = Some(last));
    inbox.stop();
    thread.join().expect("no panic");
    assert_eq!(files(), 6);
    assert!(wal.quietly(|jobs| matches!(jobs[..], [WalJob::Snapshot(_)])));
}

/// A new member has an empty membership after a restart, so it knows the leader only from raft.
#[test]
fn a_snapshot_is_received_from_a_member_or_the_present_leader() {
    const LEADER: MemberId = MemberId(99);
    let runtime = runtime();
    let Parts { disk, config, bootstrapped, shared, .. } = parts();
    let id = bootstrapped.id;
    let store = ReceivedSnapshots {
        id,
        databases: received_databases(config, disk, bootstrapped.snapshotter),
        inbox: shared.inbox.clone(),
        state: shared.state.clone(),
        progress: shared.progress.clone(),
        stats: Arc::default(),
        lifecycle: shared.lifecycle.clone(),
    };
    let refusal = |from: MemberId, term: u64, voters: &[MemberId]| {
        let conf_state =
            ConfState { voters: voters.iter().map(|id| id.0).collect(), ..ConfState::default() };
        let message = Message {
            msg_type: MessageType::MsgSnap.into(),
            from: from.0,
            to: id.0,
            term,
            snapshot: Some(Snapshot {
                metadata: Some(SnapshotMetadata { conf_state: Some(conf_state), index: 50, term }),
                ..Snapshot::default()
            }),
            ..Message::default()
        };
        let received = runtime.block_on(store.receive(&message));
        received.err().map_or_else(String::new, |error| error.to_string())
    };
    let both = [id, LEADER];
    assert!(refusal(LEADER, 5, &both).contains("is not a member"));
    shared.progress.set_soft_state(SoftState {
        leader: Some(LEADER),
        role: Role::Follower,
        term: 5,
    });
    assert_eq!(refusal(LEADER, 5, &both), "");
    assert!(refusal(MemberId(98), 5, &both).contains("is not a member"));
    assert!(refusal(LEADER, 5, &[id]).contains("is not a member"));
    assert!(refusal(LEADER, 4, &both).contains("in term 4"));
    assert!(refusal(LEADER, 5, &[LEADER]).contains("does not contain this member"));
    assert!(refusal(LEADER, 5, &[]).contains("no voters"));

    // Raft answers the message, so that the leader continues after the committed entries.
    shared.progress.set_committed(50);
    assert!(refusal(LEADER, 5, &both).contains("already committed"));
    let mut inputs = Inputs::default();
    shared.inbox.take(&mut inputs);
    assert_eq!((inputs.messages.len(), inputs.posted.len()), (0, 1));
}

/// A doubt makes the renewals of leases wait for a quorum.
#[test]
fn a_leader_whose_peer_is_silent_doubts_its_leadership() {
    const PEER: u64 = 7;
    let Parts { bootstrapped, mut shared, .. } = parts();
    let id = bootstrapped.id;
    // With such ticks, a busy machine causes no pause, which would be a doubt too.
    shared.progress = Arc::new(RaftProgress::new(id, Duration::from_secs(3600), 1, 0));
    let recovered = Recovered {
        conf_state: ConfState { voters: vec![id.0, PEER], ..ConfState::default() },
        applied: 1,
        ..bootstrapped.recovered
    };
    let config = raftnode::Config::new(id, Box::new(SeededRng::new(1)));
    let node = RaftNode::new(config, recovered).expect("a log of one entry");
    let wal: Arc<WalInbox> = Arc::default();
    let wal_thread = spawn_wal_writer(bootstrapped.wal, bootstrapped.snapshotter, &wal, &shared);
    let (sent, messages) = mpsc::channel();
    let applier = Arc::default();
    let raft = raft_loop(node, &shared, &wal, &applier, Box::new(Sent(sent)), Box::new(NoPeers));
    let raft_thread = spawn(|timer| raft.run(timer));

    messages.recv_timeout(Duration::from_secs(30)).expect("a campaign");
    assert_eq!(shared.progress.doubts(), Ok(()));
    until("a doubt", || {
        for request in messages.try_iter() {
            let response = match request.msg_type() {
                MessageType::MsgPreVote => MessageType::MsgPreVoteResp,
                MessageType::MsgVote => MessageType::MsgVoteResp,
                _ => continue,
            };
            shared.inbox.messages(vec![Message {
                msg_type: response.into(),
                from: PEER,
                to: id.0,
                term: request.term,
                ..Message::default()
            }]);
        }
        shared.progress.doubts().is_err()
    });

    shared.inbox.stop();
    raft_thread.join().expect("the raft loop did not panic");
    wal.stop();
    wal_thread.join().expect("the WAL writer did not panic");
}
