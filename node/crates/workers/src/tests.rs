use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::{Kind, Socket, Timer, Workers, run_here, run_next, yield_now};

const PATIENCE: Duration = Duration::from_secs(60);

fn start() -> (Runtime, Workers) {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime");
    let workers = Workers::start(2, 1 << 20, runtime.handle().clone()).expect("threads");
    (runtime, workers)
}

/// A task that calls `step` for each message. Returns when the task waits for its first one.
fn task(
    workers: &Workers,
    kind: Kind,
    mut step: impl FnMut() + Send + 'static,
) -> UnboundedSender<()> {
    let (sender, mut receiver) = unbounded_channel();
    let (waits, waiting) = mpsc::channel();
    let next = workers.clone();
    workers.spawn(kind, async move {
        // This runs after the first poll has ended.
        run_next(|| next.spawn(Kind::Quick, async move { waits.send(()).unwrap() }));
        while receiver.recv().await.is_some() {
            step();
        }
    });
    waiting.recv_timeout(PATIENCE).unwrap();
    sender
}

fn reporter(reports: &mpsc::Sender<ThreadId>) -> impl Fn() + Send + use<> {
    let reports = reports.clone();
    move || reports.send(thread::current().id()).unwrap()
}

#[test]
fn one_thread_runs_a_chain_of_tasks() {
    let (_runtime, workers) = start();
    let (reports, threads) = mpsc::channel();
    let last = task(&workers, Kind::Quick, reporter(&reports));
    let report = reporter(&reports);
    let blocking = task(&workers, Kind::Blocking, move || {
        report();
        run_next(|| last.send(()).unwrap());
    });
    let report = reporter(&reports);
    let first = task(&workers, Kind::Quick, move || {
        report();
        blocking.send(()).unwrap();
    });
    first.send(()).unwrap();
    let ids = [(); 3].map(|()| threads.recv_timeout(PATIENCE).unwrap());
    assert_eq!(ids, [ids[0]; 3]);
}

#[test]
fn a_caller_runs_quick_tasks_and_no_blocking_ones() {
    let (_runtime, workers) = start();
    let (reports, threads) = mpsc::channel();
    let blocking = task(&workers, Kind::Blocking, reporter(&reports));
    let report = reporter(&reports);
    let quick = task(&workers, Kind::Quick, move || {
        blocking.send(()).unwrap();
        report();
    });
    run_here(|| quick.send(()).unwrap());
    assert_eq!(threads.try_recv(), Ok(thread::current().id()));
    let other = threads.recv_timeout(PATIENCE).unwrap();
    assert_ne!(other, thread::current().id());
}

#[test]
fn no_task_waits_behind_a_blocked_one() {
    let (_runtime, workers) = start();
    let (reports, threads) = mpsc::channel();
    let quick = task(&workers, Kind::Quick, reporter(&reports));
    let mut unblock = Vec::new();
    let blocking = [(); 2].map(|()| {
        let (sender, blocked) = mpsc::channel::<()>();
        unblock.push(sender);
        let report = reporter(&reports);
        let quick = quick.clone();
        task(&workers, Kind::Blocking, move || {
            report();
            quick.send(()).unwrap();
            let _ = blocked.recv();
        })
    });
    let both = task(&workers, Kind::Quick, move || {
        blocking.iter().for_each(|task| task.send(()).unwrap());
    });
    both.send(()).unwrap();
    for _ in 0..4 {
        threads.recv_timeout(PATIENCE).unwrap();
    }
}

#[test]
fn a_task_that_never_ends_holds_up_neither_its_caller_nor_a_blocking_task() {
    let (_runtime, workers) = start();
    let is_done = Arc::new(AtomicBool::new(false));
    let set = is_done.clone();
    let blocking = task(&workers, Kind::Blocking, move || {
        set.store(true, Ordering::Relaxed);
    });
    let (ends, ended) = mpsc::channel();
    run_here(|| {
        workers.spawn(Kind::Quick, async move {
            blocking.send(()).unwrap();
            while !is_done.load(Ordering::Relaxed) {
                yield_now().await;
            }
            ends.send(()).unwrap();
        });
    });
    ended.recv_timeout(PATIENCE).unwrap();
}

#[test]
fn a_panic_ends_only_its_task_and_a_dropped_task_is_dropped() {
    let (runtime, workers) = start();
    for _ in 0..5 {
        let panics = workers.run(async { panic!("on purpose") });
        assert_eq!(runtime.block_on(panics), None::<()>);
    }
    assert_eq!(runtime.block_on(workers.run(async { 7 })), Some(7));
    let held = Arc::new(());
    let copy = held.clone();
    drop(workers.run(async move {
        let _copy = copy;
        std::future::pending::<()>().await;
    }));
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn a_timer_follows_its_deadline_in_both_directions() {
    let (runtime, workers) = start();
    let mut timer = Timer::new(&workers).unwrap();
    let waits = workers.run(async move {
        for set_to in [Duration::ZERO, Duration::from_millis(1), PATIENCE * 2] {
            timer.set(Instant::now() + set_to);
            let deadline = Instant::now() + Duration::from_millis(5);
            poll_fn(|cx| timer.poll_until(cx, deadline)).await;
            assert!((deadline..deadline + PATIENCE).contains(&Instant::now()));
        }
    });
    assert_eq!(runtime.block_on(waits), Some(()));
}

/// A lost event would stop this echo, and so would a missed end after the last bytes.
#[test]
fn a_socket_loses_no_event() {
    let (_runtime, workers) = start();
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    let mut socket = Socket::new(ours.into(), &workers).unwrap();
    workers.spawn(Kind::Quick, async move {
        let mut buffer = [0; 1000];
        while let count @ 1.. = socket.read(&mut buffer).await.unwrap() {
            socket.write_all(&buffer[..count]).await.unwrap();
        }
    });
    let sent: Vec<u8> = (0..4_000_000_u32).map(|n| (n % 251) as u8).collect();
    let mut reader = theirs.try_clone().unwrap();
    reader.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut received = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            sent.chunks(777).for_each(|piece| theirs.write_all(piece).unwrap());
            theirs.shutdown(std::net::Shutdown::Write).unwrap();
        });
        reader.read_to_end(&mut received).unwrap();
    });
    assert!(received == sent);
}
