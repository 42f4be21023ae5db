//! Many waiters on one lock. `QUORATE_LOCK_WAITERS` sets their number.

use std::time::{Duration, Instant};

use testkit::{
    Cluster, Kind, Member, Spec, eventually, metric, report_skipped_test, required_metric,
};
use tonic::Code;

use super::{Client, MISSING, TIMEOUT};

const WAITERS_DEFAULT: i64 = 1000;

/// What the limit of memory assumes for a waiter, with a margin for the allocator.
const WAITER_BYTES_MAX: i64 = 32 << 10;

/// An idle member uses a few milliseconds in each second for the ticks of raft.
const IDLE_CPU_MAX: Duration = Duration::from_millis(50);

#[test]
fn many_waiters_use_no_cpu_time_and_get_the_lock_in_order() {
    let waiters = std::env::var("QUORATE_LOCK_WAITERS")
        .map_or(WAITERS_DEFAULT, |count| count.parse().expect("a number"));
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("locks_crowd", MISSING);
    };
    let member = &cluster.members[0];
    let other = Client::of(member);
    let connections = [(); 4].map(|()| Client::of(member));
    let holder = waiters + 1;
    other.grant_all(1..=holder);
    other.lock("l", holder).ok();

    let before = resident_bytes(member);
    let mut calls: Vec<_> =
        (1..=waiters).map(|lease| Some(connections[lease as usize % 4].lock("l", lease))).collect();
    other.lock("unrelated", holder).ok();
    other.wait_for_keys("l/", holder as usize);
    let bytes = (resident_bytes(member) - before) / waiters;
    println!("{waiters} waiters, {bytes} bytes each");
    assert!(bytes < WAITER_BYTES_MAX, "{bytes} bytes for each waiter");

    eventually("an idle second", TIMEOUT, || {
        let began = Instant::now();
        let before = cpu_time(member);
        std::thread::sleep(Duration::from_secs(1));
        let used = cpu_time(member) - before;
        println!("{used:?} of CPU time in {:?}", began.elapsed());
        (used <= IDLE_CPU_MAX).then_some(()).ok_or(format!("{used:?}"))
    });

    let keys = other.keys("l/");
    let before = cpu_time(member);
    for pair in keys.windows(2).take(100) {
        other.unlock(&super::text(&pair[0].key)).ok();
        let successor = calls[pair[1].lease as usize - 1].take();
        assert_eq!(successor.expect("one turn").ok().key, pair[1].key);
    }
    println!("{:?} for each hand-over", (cpu_time(member) - before) / 100);
    assert!(calls.iter().flatten().all(|call| !call.has_ended()));

    drop((calls, connections));
    other.wait_for_keys("l/", 1);
    eventually("the release of the memory", TIMEOUT, || {
        let bytes = lock_bytes(member);
        (bytes == 0).then_some(()).ok_or(format!("{bytes} bytes"))
    });
}

#[test]
fn waiters_hold_a_limited_amount_of_memory() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("locks_memory", MISSING);
    };
    cluster.members[0].limit_memory(128 << 20);
    cluster.start_all();
    let member = &cluster.members[0];
    let client = Client::of(member);
    client.grant_all(1..=6);
    client.lock("l", 1).ok();
    // Each is counted with 3 MiB; waiters may have 12 MiB.
    let value = "v".repeat(768 << 10);
    let mut waiters: Vec<_> = (2..=4)
        .map(|lease| {
            let waiter = client.campaign("l", lease, &value);
            client.wait_for_keys("l/", lease as usize);
            waiter
        })
        .collect();
    let (code, message) = client.campaign("l", 5, &value).error();
    assert_eq!(code, Code::ResourceExhausted, "{message}");
    assert!(message.contains("wait with fewer calls"), "{message}");
    let counter = "quorate_client_requests_over_limit_total{limit=\"locks\"}";
    assert_eq!(metric(&member.endpoint(), counter), 1.0);
    client.campaign("free", 6, &value).ok();
    client.unlock("l/1").ok();
    waiters.remove(0).ok();
}

/// The memory that the member counts for locks; 0 when all calls have ended and deleted their keys.
pub(super) fn lock_bytes(member: &Member) -> u64 {
    required_metric(&member.endpoint(), "quorate_client_lock_bytes") as u64
}

fn resident_bytes(member: &Member) -> i64 {
    let bytes = member.pid().and_then(testkit::memory::anonymous_bytes);
    bytes.expect("the member runs") as i64
}

fn cpu_time(member: &Member) -> Duration {
    Duration::from_secs_f64(required_metric(&member.endpoint(), "process_cpu_seconds_total"))
}
