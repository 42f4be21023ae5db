//! The pool: wake-ups, the choice of a thread, and the stop.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::model::{block_on, choose, idle_threads, settle, spawn};
use std::panic::{OnPurpose, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use super::{HangingDisk, a_future_was_contended, assert_stopped, either, start_workers};
use crate::pool::{Kind, Workers, run_here, run_next, yield_now};

/// Tasks pass messages to each other in all the ways that the pool offers.
pub fn no_wake_is_lost_and_no_task_is_on_two_threads() {
    let relay = Relay::start(choose(3), HangingDisk::after(usize::MAX));
    relay.send_from_other_threads();
    relay.assert_settled();
    relay.stop();
}

/// The same while blocking tasks hang, up to all of them.
pub fn no_task_waits_behind_one_that_blocks() {
    let relay = Relay::start(1 + choose(3), HangingDisk::after(choose(2)));
    for _ in 0..2 {
        relay.send_from_other_threads();
        relay.assert_settled();
    }
    relay.disk.repair();
    relay.assert_settled();
    relay.stop();
}

/// The blocking task and the caller of `run_here` must both get their turn.
pub fn a_busy_task_holds_up_no_other() {
    let workers = start_workers(1);
    let turns = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
    let busy = {
        let workers = workers.clone();
        let turns = turns.clone();
        async move {
            let blocking_turns = turns.clone();
            let blocking = async move { blocking_turns[0].store(true, Ordering::SeqCst) };
            workers.spawn(Kind::Blocking, blocking);
            while !turns.iter().all(|turn| turn.load(Ordering::SeqCst)) {
                yield_now().await;
            }
        }
    };
    maybe_here(|| workers.spawn(Kind::Quick, busy));
    turns[1].store(true, Ordering::SeqCst);
    drop(workers);
    assert_stopped();
}

/// The stop comes at any time, also before the threads have begun to wait.
pub fn all_threads_end_with_the_last_handle() {
    let blocking_max = choose(4);
    let workers = start_workers(blocking_max);
    for index in 0..choose(3) {
        let held = workers.clone();
        let kind = if index < blocking_max && either() { Kind::Blocking } else { Kind::Quick };
        workers.spawn(kind, async move { drop(held) });
    }
    drop(workers);
    assert_stopped();
}

/// The drop of the result competes with the polls of the task.
pub fn a_dropped_or_panicked_task_releases_what_it_owns() {
    let workers = start_workers(choose(2));
    let owned = Arc::new(());
    let held = owned.clone();
    let dropped = workers.run(async move {
        let _held = held;
        yield_now().await;
        pending::<()>().await;
    });
    let panics = workers.run(async { resume_unwind(Box::new(OnPurpose)) });
    drop(dropped);
    assert_eq!(Arc::strong_count(&owned), 1, "the future has outlived its result");
    assert_eq!(block_on(panics), None::<()>);
    assert_eq!(block_on(workers.run(async { 7 })), Some(7));
    settle();
    drop(workers);
    assert_stopped();
}

/// The check for a task on two threads must be able to fail: here a drop waits for a poll.
pub fn a_second_thread_at_a_task_is_noticed() {
    let workers = start_workers(0);
    let disk = Arc::new(HangingDisk::after(0));
    let hangs = disk.clone();
    let task = workers.run(async move { hangs.write() });
    settle();
    assert!(!a_future_was_contended());
    spawn("dropper", move || drop(task));
    settle();
    assert!(a_future_was_contended());
    disk.repair();
}

fn maybe_here(wake: impl FnOnce()) {
    if either() { run_here(wake) } else { wake() }
}

/// Tasks that forward messages to random others. There are few messages, because a later wake-up
/// would hide a lost one.
struct Relay {
    mailboxes: Vec<Mailbox>,
    threads: usize,
    disk: HangingDisk,
}

/// Unlike an inbox, it wakes its task for each message, whatever the state of the task is.
#[derive(Default)]
struct Mailbox {
    messages: Mutex<VecDeque<Message>>,
    waker: OnceLock<Waker>,
    is_writing: AtomicBool,
}

enum Message {
    Forward { hops: usize },
    Stop,
}

impl Relay {
    fn start(blocking: usize, disk: HangingDisk) -> Arc<Relay> {
        let workers = start_workers(blocking);
        let tasks = blocking + 1 + choose(2);
        let mailboxes = (0..tasks).map(|_| Mailbox::default()).collect();
        let relay = Arc::new(Relay { mailboxes, threads: blocking + 1, disk });
        for index in 0..tasks {
            let kind = if index < blocking { Kind::Blocking } else { Kind::Quick };
            workers.spawn(kind, relay.clone().run(index, kind, workers.clone()));
        }
        if either() {
            settle();
        }
        relay
    }

    /// As in a member, the tasks keep the pool alive.
    async fn run(self: Arc<Self>, index: usize, kind: Kind, _workers: Workers) {
        let mailbox = &self.mailboxes[index];
        while let Message::Forward { hops } = mailbox.receive().await {
            let forward = || self.send(hops);
            match (kind, choose(3)) {
                (_, 0) => {
                    run_next(forward);
                    yield_now().await;
                }
                (Kind::Blocking, _) => {
                    // A call that has woken nothing must not affect later wake-ups.
                    run_next(|| ());
                    maybe_here(forward);
                    mailbox.is_writing.store(true, Ordering::SeqCst);
                    self.disk.write();
                    mailbox.is_writing.store(false, Ordering::SeqCst);
                }
                (Kind::Quick, _) => maybe_here(forward),
            }
        }
    }

    fn send(&self, hops: usize) {
        if let Some(hops) = hops.checked_sub(1) {
            self.mailboxes[choose(self.mailboxes.len())].send(Message::Forward { hops });
        }
    }

    fn send_from_other_threads(self: &Arc<Self>) {
        for _ in 0..=choose(3) {
            let relay = self.clone();
            spawn("sender", move || {
                maybe_here(|| (0..=choose(2)).for_each(|_| relay.send(1 + choose(3))));
            });
        }
    }

    /// Only a task that hangs may have messages, and only its thread may be busy.
    fn assert_settled(&self) {
        settle();
        for (index, mailbox) in self.mailboxes.iter().enumerate() {
            let is_served = mailbox.messages.lock().is_empty();
            let hangs = mailbox.is_writing.load(Ordering::SeqCst);
            assert!(is_served || hangs, "task {index} has a message and is not polled");
        }
        assert!(!a_future_was_contended(), "two threads have polled one task");
        let free = self.threads - self.disk.hanging_threads();
        assert_eq!(idle_threads(), free, "a thread is lost, or a sender runs a blocking task");
    }

    fn stop(self: Arc<Self>) {
        self.mailboxes.iter().for_each(|mailbox| maybe_here(|| mailbox.send(Message::Stop)));
        drop(self);
        assert_stopped();
    }
}

impl Mailbox {
    fn send(&self, message: Message) {
        self.messages.lock().push_back(message);
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }

    async fn receive(&self) -> Message {
        poll_fn(|cx| {
            self.waker.get_or_init(|| cx.waker().clone());
            self.messages.lock().pop_front().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
