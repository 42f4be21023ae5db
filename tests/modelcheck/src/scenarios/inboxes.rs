//! The inboxes, between three tasks that use them as the raft loop, the WAL writer and the applier
//! do. Entries are only their indexes.

use std::collections::VecDeque;
use std::model::{advance, choose, settle, spawn};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use raftnode::{Inputs, Payload, Proposal};
use raftpb::Entry;

use super::{FOREVER, HangingDisk, a_future_was_contended, assert_stopped, either, start_workers};
use crate::loops::applier::inbox::{ApplierInbox, Job};
use crate::loops::inbox::Inbox;
use crate::loops::raft_inbox::RaftInbox;
use crate::pool::{Kind, Workers, run_here, run_next};
use crate::timer::Timer;

const TICK: Duration = Duration::from_millis(100);

/// Raft takes proposals and the results of the WAL writer, and ticks, while the disks of the WAL
/// writer and of the applier hang. Afterwards each entry is applied once, in order.
pub fn raft_continues_while_the_disks_hang() {
    let member = Member::new(HangingDisk::after(choose(3)), HangingDisk::after(choose(2)));
    let ends = member.start();
    let proposed = member.propose();
    settle();
    let before = *member.progress.lock();
    assert_eq!(before.appended, proposed, "raft has not taken all proposals");
    assert_eq!(before.committed, before.persisted, "raft has not taken the WAL writer's result");
    advance(TICK);
    settle();
    assert_eq!(member.progress.lock().ticks, 1, "raft has not ticked");
    member.log_disk.repair();
    member.database_disk.repair();
    settle();
    assert_eq!(member.progress.lock().applied, proposed, "an entry is not applied");
    member.stop(ends);
}

/// The stop competes with proposals and a tick.
pub fn a_stop_finishes_the_queued_jobs() {
    let member = Member::new(HangingDisk::after(usize::MAX), HangingDisk::after(usize::MAX));
    let ends = member.start();
    if either() {
        settle();
    }
    member.propose();
    if either() {
        advance(TICK);
    }
    member.stop(ends);
}

struct Member {
    raft: RaftInbox,
    wal: Inbox<Vec<u64>>,
    applier: ApplierInbox,
    log_disk: HangingDisk,
    database_disk: HangingDisk,
    progress: Mutex<Progress>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    appended: u64,
    persisted: u64,
    committed: u64,
    applied: u64,
    ticks: u64,
}

impl Member {
    fn new(log_disk: HangingDisk, database_disk: HangingDisk) -> Arc<Member> {
        Arc::new(Member {
            raft: Inbox::default(),
            wal: Inbox::default(),
            applier: Inbox::default(),
            log_disk,
            database_disk,
            progress: Mutex::default(),
        })
    }

    /// Returns channels that are closed when raft, the WAL writer and the applier have ended.
    fn start(self: &Arc<Self>) -> [Receiver<()>; 3] {
        let workers = start_workers(2);
        [
            start_loop(&workers, Kind::Quick, |timer| self.clone().run_raft(timer)),
            start_loop(&workers, Kind::Blocking, |timer| self.clone().run_wal_writer(timer)),
            start_loop(&workers, Kind::Blocking, |timer| self.clone().run_applier(timer)),
        ]
    }

    /// Starts serving threads, and returns the number of their proposals.
    fn propose(self: &Arc<Self>) -> u64 {
        let counts: Vec<usize> = (0..=choose(2)).map(|_| 1 + choose(2)).collect();
        for count in counts.clone() {
            let member = self.clone();
            spawn("serve", move || {
                for _ in 0..count {
                    let proposal = Proposal { tag: 0, payload: Payload::Data(Bytes::new()) };
                    run_here(|| member.raft.submit(vec![proposal], None));
                }
            });
        }
        counts.iter().sum::<usize>() as u64
    }

    /// In the order of a member's stop.
    fn stop(self: Arc<Self>, [raft, wal, applier]: [Receiver<()>; 3]) {
        self.raft.stop();
        raft.recv().expect_err("it sends nothing");
        self.wal.stop();
        wal.recv().expect_err("it sends nothing");
        self.applier.stop();
        applier.recv().expect_err("it sends nothing");
        let progress = *self.progress.lock();
        assert_eq!(progress.persisted, progress.appended, "the WAL writer has left a job");
        assert_eq!(progress.applied, progress.committed, "the applier has left a job");
        drop(self);
        assert_stopped();
        assert!(!a_future_was_contended(), "two threads have polled one task");
    }

    async fn run_raft(self: Arc<Self>, mut timer: Timer) {
        let mut next_tick = Instant::now() + TICK;
        let mut appended = 0;
        let mut committed = 0;
        loop {
            self.raft.wait(&mut timer, next_tick).await;
            let mut inputs = Inputs::default();
            if self.raft.take(&mut inputs) {
                return;
            }
            let has_ticked = Instant::now() >= next_tick;
            if has_ticked {
                next_tick = next_tick + TICK;
            }
            for _ in inputs.proposals {
                appended += 1;
                self.wal.change(|jobs| jobs.push(appended));
            }
            if let Some(persisted) = inputs.persisted {
                let entry = |index| Entry { index, ..Entry::default() };
                let entries = (committed + 1..=persisted).map(entry).collect();
                self.applier.try_push(Job::Entries(entries)).expect("room in the queue");
                committed = persisted;
            }
            let mut progress = self.progress.lock();
            progress.appended = appended;
            progress.committed = committed;
            progress.ticks += u64::from(has_ticked);
        }
    }

    async fn run_wal_writer(self: Arc<Self>, mut timer: Timer) {
        let deadline = Instant::now() + FOREVER;
        loop {
            self.wal.wait(&mut timer, deadline).await;
            let mut jobs = Vec::new();
            if self.wal.take(&mut jobs) && jobs.is_empty() {
                return;
            }
            if let Some(last) = jobs.pop() {
                self.log_disk.write();
                self.progress.lock().persisted = last;
                run_next(|| self.raft.persisted(last));
            }
        }
    }

    async fn run_applier(self: Arc<Self>, mut timer: Timer) {
        let deadline = Instant::now() + FOREVER;
        loop {
            self.applier.wait(&mut timer, deadline).await;
            let mut jobs = VecDeque::new();
            if self.applier.take(&mut jobs) && jobs.is_empty() {
                return;
            }
            for job in jobs {
                let Job::Entries(entries) = job else { panic!("raft has not sent {job:?}") };
                self.database_disk.write();
                let mut progress = self.progress.lock();
                for entry in entries {
                    progress.applied += 1;
                    assert_eq!(entry.index, progress.applied, "an entry is out of order");
                }
            }
        }
    }
}

fn start_loop<F: Future<Output = ()> + Send + 'static>(
    workers: &Workers,
    kind: Kind,
    run: impl FnOnce(Timer) -> F,
) -> Receiver<()> {
    let (ends, ended) = channel();
    let running = run(Timer::new(workers).expect("a timer"));
    let held = (ends, workers.clone());
    workers.spawn(kind, async move {
        let _held = held;
        running.await;
    });
    ended
}
