//! Tests of the loops of a follower that is behind its leader: its reads, and the snapshots that it
//! receives.

use super::*;

const LEADER: u64 = 7;

/// The raft loop and the WAL writer of a follower that has applied entry 1. The test plays the leader
/// and the applier.
struct Follower {
    id: u64,
    shared: Shared,
    applier: Arc<ApplierInbox>,
    wal: Arc<WalInbox>,
    sent: mpsc::Receiver<Message>,
    ignored: mpsc::Receiver<u64>,
    threads: [Running; 2],
}

/// Passes the indexes of ignored snapshots to the test.
struct Ignored(mpsc::Sender<u64>);

impl BackgroundWork for Ignored {
    fn make_snapshot(&self, _: MemberId) {}
    fn fetch(&self, _: Fetch) {}
    fn snapshot_ignored(&self, index: u64) {
        let _ = self.0.send(index);
    }
}

impl Follower {
    fn start() -> Follower {
        let Parts { bootstrapped, shared, .. } = parts();
        let id = bootstrapped.id.0;
        let conf_state = ConfState { voters: vec![id, LEADER], ..ConfState::default() };
        let recovered = Recovered { conf_state, applied: 1, ..bootstrapped.recovered };
        let mut config = raftnode::Config::new(bootstrapped.id, Box::new(SeededRng::new(1)));
        // Nothing times out, however slow the machine is.
        config.election_ticks = 1_000_000;
        config.read_retry_ticks = 1_000_000;
        config.read_timeout_ticks = 1_000_000;
        let node = RaftNode::new(config, recovered).expect("a log of one entry");
        shared.progress.set_applied(1);
        let (wal, applier): (Arc<WalInbox>, Arc<ApplierInbox>) = Default::default();
        let wal_thread =
            spawn_wal_writer(bootstrapped.wal, bootstrapped.snapshotter, &wal, &shared);
        let (outbound, sent) = mpsc::channel();
        let (background, ignored) = mpsc::channel();
        let outbound = Box::new(Sent(outbound));
        let raft =
            raft_loop(node, &shared, &wal, &applier, outbound, Box::new(Ignored(background)));
        let threads = [spawn(|timer| raft.run(timer)), wal_thread];
        Follower { id, shared, applier, wal, sent, ignored, threads }
    }

    fn receive(&self, msg_type: MessageType, message: Message) {
        let msg_type = msg_type.into();
        let message = Message { msg_type, from: LEADER, to: self.id, term: 1, ..message };
        self.shared.inbox.messages(vec![message]);
    }

    /// Appends and commits an entry, and waits until the raft loop has passed it on.
    fn commit(&self, index: u64) {
        let entries = vec![Entry { index, term: 1, ..Entry::default() }];
        let append =
            Message { index: index - 1, log_term: 1, entries, commit: index, ..Message::default() };
        self.receive(MessageType::MsgApp, append);
        until("the commit", || self.shared.progress.committed() == index);
    }

    /// Starts a round of reads that no handler waits for, and confirms it with this index.
    fn confirm_read(&self, index: u64) {
        self.shared.inbox.submit(Vec::new(), [(0, 0)]);
        let mut sent = std::iter::from_fn(|| self.sent.recv_timeout(Duration::from_secs(30)).ok());
        let request = sent.find(|message| message.msg_type() == MessageType::MsgReadIndex);
        let entries = request.expect("a request to the leader").entries;
        self.receive(
            MessageType::MsgReadIndexResp,
            Message { index, entries, ..Message::default() },
        );
    }

    fn stop(self) {
        let [raft, wal] = self.threads;
        self.shared.inbox.stop();
        raft.join().expect("the raft loop did not panic");
        self.wal.stop();
        wal.join().expect("the WAL writer did not panic");
    }
}

fn snapshot(index: u64, voters: Vec<u64>) -> Snapshot {
    let conf_state = Some(ConfState { voters, ..ConfState::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index, term: 1 });
    Snapshot { metadata, ..Snapshot::default() }
}

#[test]
fn a_read_waits_until_its_index_is_applied() {
    let follower = Follower::start();
    follower.commit(2);
    assert!(!follower.shared.progress.has_applied_acknowledged());
    follower.confirm_read(2);
    follower.commit(3);
    assert_eq!(follower.shared.raft_clients.all()[0].results.lock().reads, []);
    let is_read = |job: &Job| matches!(job, Job::Read { index: 2, .. });
    until("the job of the read", || follower.applier.quietly(|jobs| jobs.iter().any(is_read)));
    follower.stop();
}

#[test]
fn the_applier_answers_only_the_reads_whose_index_it_has_reached() {
    let runtime = runtime();
    let parts = parts();
    let raft_client = parts.shared.raft_clients.all()[0].clone();
    let applier = applier_loop(parts, &runtime);
    let inbox = Arc::new(ApplierInbox::default());
    for index in [2, 3] {
        inbox.try_push(Job::Read { raft_client: 0, round: index, index }).expect("free capacity");
    }
    inbox.try_push(Job::Entries(entries(2, 10))).expect("free capacity");
    inbox.stop();
    spawn(|timer| applier.run(inbox, timer)).join().expect("no panic");
    assert_eq!(raft_client.results.lock().reads, [(2, Ok(()))]);
}

#[test]
fn reads_that_have_timed_out_do_not_pile_up_before_a_stopped_applier() {
    let follower = Follower::start();
    while follower.applier.try_push(Job::Entries(Vec::new())).is_ok() {}
    follower.commit(2);
    follower.confirm_read(2);
    follower.commit(3);
    // Each tick publishes a status. The second one has begun after the read.
    for _ in 0..2 {
        let status = follower.shared.progress.status();
        until("a tick", || !Arc::ptr_eq(&status, &follower.shared.progress.status()));
    }
    follower.applier.quietly(VecDeque::clear);
    until("the jobs that have waited", || follower.applier.len() >= 2);
    let is_read = |job: &Job| matches!(job, Job::Read { .. });
    assert!(!follower.applier.quietly(|jobs| jobs.iter().any(is_read)));
    follower.stop();
}

#[test]
fn only_the_database_of_an_ignored_snapshot_is_removed() {
    let follower = Follower::start();
    for index in [1, 50] {
        let snapshot = Some(snapshot(index, vec![follower.id, LEADER]));
        follower.receive(MessageType::MsgSnap, Message { snapshot, ..Message::default() });
    }
    let is_install = |job: &Job| matches!(job, Job::Install(_));
    until("the installation", || follower.applier.quietly(|jobs| jobs.iter().any(is_install)));
    assert_eq!(follower.ignored.try_iter().collect::<Vec<_>>(), [1]);
    follower.stop();
}

#[test]
fn a_received_snapshot_counts_as_committed_and_replaces_an_own_one() {
    let runtime = runtime();
    let parts = parts();
    let shared = parts.shared.clone();
    let id = parts.bootstrapped.id.0;
    let received = parts.bootstrapped.snapshotter.database_path(50);
    let options = backend::Options::default();
    let (_, mut writer, mut committer) =
        backend::Backend::open(parts.disk.clone(), &received, options).expect("a database");
    writer.put(backend::Bucket::Cluster, b"clusterVersion", "3.0.0".into());
    testing::write_applied(&mut writer, 50);
    committer.commit().expect("a commit");
    drop((writer, committer));
    let mut applier = applier_loop(parts, &runtime);
    applier.snapshots.config.snapshot_count = 10;
    applier.snapshots.wanted = Some(1);
    let own = applier.snapshots.writer.clone();
    let inbox = Arc::new(ApplierInbox::default());
    inbox.try_push(Job::Install(Box::new(snapshot(50, vec![id])))).expect("free capacity");
    let thread = spawn({
        let inbox = inbox.clone();
        move |timer| applier.run(inbox, timer)
    });
    until("the installation", || shared.progress.applied() == 50);
    // An own snapshot would take two steps, and each batch of jobs causes one.
    inbox.try_push(Job::Entries(Vec::new())).expect("free capacity");
    inbox.stop();
    thread.join().expect("no panic");
    assert!(own.quietly(|own| own.is_none()));
    assert_eq!(shared.progress.committed(), 50, "the same database would be received again");
    assert!(
        *shared.lifecycle.version_decided().borrow(),
        "the cluster version came with the snapshot"
    );
}

/// The segments before the snapshot are released, so a restart must not pass over its record.
#[test]
fn an_own_snapshot_is_valid_before_raft_has_written_its_commit_index() {
    let Parts { disk, config, bootstrapped, .. } = parts();
    let mut writer = WalWriter {
        wal: bootstrapped.wal,
        snapshotter: bootstrapped.snapshotter,
        max_wals: 5,
        metrics: Arc::default(),
    };
    writer.wal.save(None, &testing::entries(2..=8, 1)).expect("a write");
    let own = OwnSnapshot { snapshot: snapshot(8, vec![1]), keep_after: 8, compact_to: 8 };
    writer.turn(&mut vec![WalJob::Snapshot(own)], |_| ()).expect("a write");
    let start = wal::start_snapshot(&*disk, &config.storage.wal_dir(), |_| true);
    assert_eq!(start.expect("a log").index, 8);
}
