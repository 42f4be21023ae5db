//! Timers and sockets: the events of the kernel reach their tasks.

use std::future::poll_fn;
use std::model::{advance, choose, settle, spawn};
use std::net::socket_pair;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;

use super::{assert_stopped, either, start_workers};
use crate::pool::Kind;
use crate::socket::Socket;
use crate::timer::Timer;

const SECOND: Duration = Duration::from_secs(1);

/// A task waits for two deadlines. Its timer may be set to an earlier or a later time before, and
/// the clock may move while it is being set.
pub fn a_timer_wakes_its_task_at_each_deadline() {
    let workers = start_workers(choose(3));
    let mut timer = Timer::new(&workers).expect("a timer");
    let start = Instant::now();
    let first = 1 + choose(2);
    let deadlines = [first, first + 1 + choose(2)].map(|count| start + SECOND * count as u32);
    let reached = Arc::new(AtomicUsize::new(0));
    let counted = reached.clone();
    workers.spawn(Kind::Quick, async move {
        for deadline in deadlines {
            if either() {
                timer.set(start + SECOND * choose(7) as u32);
            }
            poll_fn(|cx| timer.poll_until(cx, deadline)).await;
            assert!(Instant::now() >= deadline, "the wait has ended early");
            counted.fetch_add(1, Ordering::SeqCst);
        }
    });
    // The setting is relative, so a timer is late by the time that passes while it is being set.
    let delay = SECOND * choose(3) as u32;
    (0..delay.as_secs()).for_each(|_| advance(SECOND));
    settle();
    for _ in 0..4 + delay.as_secs() {
        // One nanosecond is the shortest setting.
        for duration in [SECOND, Duration::from_nanos(1)] {
            advance(duration);
            settle();
        }
        let now = Instant::now();
        let due = deadlines.iter().filter(|deadline| **deadline + delay <= now).count();
        assert!(reached.load(Ordering::SeqCst) >= due, "a deadline has passed without a poll");
    }
    drop(workers);
    assert_stopped();
}

/// One task writes to another through small buffers. The end comes with the last bytes, or after
/// they must have arrived without it.
pub fn a_socket_loses_no_bytes_and_no_end() {
    let workers = start_workers(choose(3));
    let [output, input] = socket_pair([1, 3, 32][choose(3)]);
    let sent: Vec<u8> = (0..[1, 2, 5, 18][choose(4)]).collect();
    let (ends, may_end) = oneshot::channel::<()>();
    let ends = either().then_some(ends);
    let (releases, may_close) = oneshot::channel::<()>();
    let mut output = Socket::new(output, &workers).expect("a socket");
    let bytes = sent.clone();
    workers.spawn(Kind::Quick, async move {
        for piece in bytes.chunks([2, 32][choose(2)]) {
            output.write_all(piece).await.expect("a write");
        }
        let _ = may_end.await;
        if either() {
            output.shutdown().await.expect("a shutdown");
            let _ = may_close.await;
        }
    });
    let received = Arc::new(Mutex::new(Vec::<u8>::new()));
    let reader = {
        let received = received.clone();
        let workers = workers.clone();
        move || {
            let mut input = Socket::new(input, &workers).expect("a socket");
            workers.spawn(Kind::Quick, async move {
                let mut buffer = vec![0; [1, 2, 32][choose(3)]];
                while let count @ 1.. = input.read(&mut buffer).await.expect("a read") {
                    received.lock().extend(&buffer[..count]);
                }
            });
        }
    };
    spawn("listener", reader);
    settle();
    assert_eq!(*received.lock(), sent, "an event for input or for room is lost");
    drop(ends);
    settle();
    assert_eq!(Arc::strong_count(&received), 1, "the reader has missed the end");
    drop(releases);
    settle();
    drop(workers);
    assert_stopped();
}

/// A writer waits for room that will never come.
pub fn a_closed_peer_ends_a_write() {
    let workers = start_workers(choose(3));
    let [output, input] = socket_pair(1);
    let mut output = Socket::new(output, &workers).expect("a socket");
    let held = workers.clone();
    workers.spawn(Kind::Quick, async move {
        let _held = held;
        output.write_all(b"ab").await.expect_err("the peer reads nothing");
    });
    drop(workers);
    drop(input);
    assert_stopped();
}
