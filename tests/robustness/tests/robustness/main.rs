//! Tests with real members that are killed, paused and cut off from each other.
//!
//! The history test runs clients that put, read and txn while members are killed and restarted. A
//! checker that shares no code with the store then looks for a lost write, a stale read, a write
//! that was applied twice, a gap or a duplicate in a watch, a lease that ended too early, and an
//! election that took too long.
//!
//! `QUORATE_HISTORY_S` sets the duration (60 s by default). `QUORATE_SEED_FIRST` determines which
//! members are killed when. A failure prints the seed and keeps the history.

mod clients;
mod compactions;
mod leases;
mod walks;
mod watcher;

use std::cmp::Ordering;
use std::io::Write as _;
use std::process::Command;
use std::time::{Duration, Instant};

use clients::{Clients, Operation};
use leases::Holders;
use testkit::{Cluster, Kind, Rng, Signal, Spec, eventually, report_skipped_test, tool};
use watcher::{Event, Watched, Watcher};

const CLIENTS: usize = 30;

/// Limit for the median time from the kill of a leader to the next acknowledged write. An election
/// begins after one to two seconds, and each split vote takes as long again.
const LEADERLESS_MAX: Duration = Duration::from_secs(4);

/// A leader is paused for longer than the TTL of a lease.
const LEADER_PAUSE: Duration = Duration::from_secs(7);

#[test]
fn a_history_under_kills_is_linearizable_and_watches_are_complete() {
    let Some(checker) = tool("historycheck") else {
        return report_skipped_test("history", "historycheck is missing; run `make tools`");
    };
    let Some(mut cluster) =
        Cluster::start(&Spec::of(Kind::Quorate, 3).flag("--snapshot-count=2000"))
    else {
        return report_skipped_test("history", "etcdctl is missing; run `make tools`");
    };
    let seed = number("QUORATE_SEED_FIRST", 1);
    let length = Duration::from_secs(number("QUORATE_HISTORY_S", 60));
    eprintln!("history: seed {seed}, {} s", length.as_secs());

    let endpoints = cluster.endpoints();
    let watcher = Watcher::start(&endpoints);
    let holders = Holders::start(seed);
    holders.endpoints(endpoints.clone());
    let clients = Clients::start(&endpoints, CLIENTS, seed);
    let began = Instant::now();
    let mut rng = Rng::new(seed);
    let mut kills = 0;
    let mut leaders_killed = Vec::new();
    while began.elapsed() < length {
        pause(&mut rng, 1500, 3500);
        // Every second time, kill the leader.
        let is_leader = kills % 2 == 0;
        let member = if is_leader { cluster.leader() } else { rng.index(3) };
        if is_leader {
            leaders_killed.push(clients.now());
        }
        cluster.members[member].kill();
        kills += 1;
        pause(&mut rng, 500, 2500);
        cluster.members[member].start();
        if kills == 1 {
            pause_leader(&cluster);
        }
    }
    let history = clients.finish();
    let completed = history.iter().filter(|operation| operation.known).count();
    let unknown = history.len() - completed;
    eprintln!("history: {completed} operations, {unknown} more without a response, {kills} kills");
    assert!(
        kills > 0 && completed > 1000 && completed > 2 * unknown,
        "too few responses: {completed} operations, {unknown} more without a response"
    );
    let leaderless = leaderless(&history, &leaders_killed);
    eprintln!("history: time without a write after the kill of a leader: {leaderless:?}");
    assert!(
        leaderless[leaderless.len() / 2] <= LEADERLESS_MAX,
        "seed {seed}: elections take too long: {leaderless:?}"
    );
    let renewed = holders.finish().unwrap_or_else(|lost| panic!("seed {seed}: {lost}"));
    assert!(renewed > 20, "only {renewed} leases were renewed");

    let events = watcher.finish(&endpoints);
    if let Err(what) = check_watch(&events, &history) {
        panic!("seed {seed}: {what}");
    }
    check_linearizable(&checker, &history, seed, cluster.dir());
    for endpoint in &endpoints {
        eventually("expiry of all leases", Duration::from_secs(30), || {
            match leases::count(endpoint) {
                Ok(0) => Ok(()),
                count => Err(format!("{endpoint} has {count:?}")),
            }
        });
    }
}

/// Pauses the leader until another one is elected and all leases have expired by its own clock.
fn pause_leader(cluster: &Cluster) {
    let leader = &cluster.members[cluster.leader()];
    leader.signal(Signal::STOP);
    std::thread::sleep(LEADER_PAUSE);
    leader.signal(Signal::CONT);
}

/// For each of these times, the duration until the first acknowledgement of a write that began
/// later, in ascending order.
fn leaderless(history: &[Operation], times: &[i64]) -> Vec<Duration> {
    let after = |time: &i64| {
        let writes = history.iter().filter(|operation| operation.known && operation.wrote());
        let later = writes.filter(|operation| operation.call > *time);
        let first = later.map(|operation| operation.end).min().unwrap_or(i64::MAX);
        Duration::from_nanos((first - time).unsigned_abs())
    };
    let mut all: Vec<Duration> = times.iter().map(after).collect();
    all.sort_unstable();
    all
}

#[test]
fn detects_a_long_time_without_a_leader() {
    let write = |call: i64, end: i64, known: bool| Operation {
        client: 1,
        key: "k".into(),
        kind: "put",
        value: "v".into(),
        expect: String::new(),
        found: true,
        known,
        revision: 2,
        call,
        end,
    };
    // One write was in flight at the kill, and one got no response.
    let history = [write(1, 5, true), write(3, 6, false), write(4, 90, true), write(50, 80, true)];
    let found = leaderless(&history, &[2, 40, 70]);
    assert_eq!(found[..2], [40, 78].map(Duration::from_nanos));
    assert!(found[2] > LEADERLESS_MAX, "there is no write after the last time");
}

/// Checks the events of two watches: one that ran during the kills, and one over the finished
/// history. Both must have received the same events, with every revision exactly once and in order,
/// no write applied twice, and every acknowledged write.
fn check_watch(events: &Watched, history: &[Operation]) -> Result<(), String> {
    // No other client writes here, and each write changes one key, so the revisions are
    // consecutive.
    for (which, events) in [("during the kills", &events.during), ("afterwards", &events.after)] {
        for pair in events.windows(2) {
            let expected = pair[0].revision + 1;
            let found = pair[1].revision;
            let what = match found.cmp(&expected) {
                Ordering::Equal => continue,
                Ordering::Greater => "a gap",
                Ordering::Less => "a duplicate, or a wrong order",
            };
            return Err(format!(
                "the watch {which} has {what}: {:?} follows {:?}",
                pair[1], pair[0]
            ));
        }
    }
    if let Some((during, after)) = events.during.iter().zip(&events.after).find(|(a, b)| a != b) {
        return Err(format!(
            "the watch during the kills received {during:?} where the later one received {after:?}"
        ));
    }
    if events.during.len() != events.after.len() {
        return Err(format!(
            "the watch during the kills received {} events, the later one {}",
            events.during.len(),
            events.after.len()
        ));
    }
    // Each write has a unique value.
    let mut values = std::collections::HashMap::new();
    for event in &events.after {
        if let Some(first) = values.insert(event.value.as_str(), event) {
            return Err(format!("a write was applied twice: {first:?}, and again {event:?}"));
        }
    }
    let written: std::collections::HashMap<(&str, i64), &str> = events
        .after
        .iter()
        .map(|event| ((event.key.as_str(), event.revision), event.value.as_str()))
        .collect();
    let acknowledged = history.iter().filter(|operation| operation.known && operation.wrote());
    for operation in acknowledged {
        let found = written.get(&(operation.key.as_str(), operation.revision));
        if found.copied() != Some(operation.value.as_str()) {
            return Err(format!(
                "an acknowledged write is not in the watch: {operation:?}, but {found:?}"
            ));
        }
    }
    Ok(())
}

fn check_linearizable(
    checker: &std::path::Path,
    history: &[Operation],
    seed: u64,
    dir: &std::path::Path,
) {
    let path = dir.join("history.jsonl");
    let mut file =
        std::io::BufWriter::new(std::fs::File::create(&path).expect("the directory is writable"));
    for operation in history {
        writeln!(file, "{}", operation.to_json()).expect("the file is writable");
    }
    file.into_inner().expect("the file is writable");
    let output = Command::new(checker).arg(&path).output().expect("historycheck starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let kept = std::env::temp_dir().join(format!("quorate-history-{seed}.jsonl"));
        let _ = std::fs::copy(&path, &kept);
        panic!(
            "seed {seed}: the history is not linearizable, or could not be checked; it is kept at {}\n{stdout}{}",
            kept.display(),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    eprintln!("historycheck: {}", stdout.trim());
}

/// Proves that `check_watch` detects every kind of wrong watch.
#[test]
fn detects_gaps_duplicates_and_a_wrong_order_in_watches() {
    let event = |revision: i64| Event {
        revision,
        key: format!("r/{}", revision % 2),
        value: format!("v{revision}"),
    };
    let put = |revision: i64| Operation {
        client: 1,
        key: event(revision).key,
        kind: "put",
        value: event(revision).value,
        expect: String::new(),
        found: true,
        known: true,
        revision,
        call: revision,
        end: revision,
    };
    let history: Vec<Operation> = (2..8).map(put).collect();
    let correct: Vec<Event> = (2..8).map(event).collect();
    let check = |during: &[Event], after: &[Event]| {
        let seen = Watched { during: during.to_vec(), after: after.to_vec() };
        check_watch(&seen, &history)
    };
    assert_eq!(check(&correct, &correct), Ok(()));

    let changed = |change: fn(&mut Vec<Event>)| {
        let mut events = correct.clone();
        change(&mut events);
        events
    };
    for (name, wrong, expected) in [
        ("a gap", changed(|events| drop(events.remove(2))), "a gap"),
        (
            "no first event",
            changed(|events| drop(events.remove(0))),
            "where the later one received",
        ),
        ("no last event", changed(|events| drop(events.pop())), "5 events, the later one 6"),
        (
            "a duplicate",
            changed(|events| events.insert(3, events[2].clone())),
            "a duplicate, or a wrong order",
        ),
        (
            "a wrong order",
            // The first of the two swapped events also leaves a gap.
            changed(|events| events.swap(2, 3)),
            "a gap",
        ),
        (
            "another value",
            changed(|events| events[2].value = "v0".into()),
            "where the later one received",
        ),
    ] {
        let error = check(&wrong, &correct).expect_err(name);
        assert!(error.contains(expected), "{name}: {error}");
        // The check also fails if both watches are wrong in the same way.
        check(&wrong, &wrong).expect_err(name);
    }

    // Both watches agree, but one write was applied again after the others.
    let mut twice = correct.clone();
    twice.push(Event { revision: 8, ..correct[1].clone() });
    let error = check(&twice, &twice).expect_err("a write that was applied twice");
    assert!(error.contains("applied twice"), "{error}");
}

/// Proves that `historycheck` detects a stale read and a lost write.
#[test]
fn historycheck_detects_a_stale_read_and_a_lost_write() {
    let Some(checker) = tool("historycheck") else {
        return report_skipped_test("checker_twin", "historycheck is missing; run `make tools`");
    };
    let put = |value: &str, call: i64, end: i64| Operation {
        client: 1,
        key: "k".into(),
        kind: "put",
        value: value.into(),
        expect: String::new(),
        found: true,
        known: true,
        revision: 2,
        call,
        end,
    };
    let get = |value: &str, call: i64, end: i64| Operation {
        kind: "get",
        found: !value.is_empty(),
        client: 2,
        ..put(value, call, end)
    };
    let check = |history: &[Operation]| {
        let dir = std::env::temp_dir().join(format!("quorate-checker-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("the directory is writable");
        let path = dir.join("h.jsonl");
        let lines: Vec<String> = history.iter().map(Operation::to_json).collect();
        std::fs::write(&path, lines.join("\n")).expect("the directory is writable");
        let code =
            Command::new(&checker).arg(&path).output().expect("historycheck starts").status.code();
        std::fs::remove_dir_all(&dir).expect("the directory is writable");
        code
    };
    assert_eq!(check(&[put("a", 1, 2), put("b", 3, 4), get("b", 5, 6)]), Some(0));
    assert_eq!(check(&[put("a", 1, 2), put("b", 3, 4), get("a", 5, 6)]), Some(1), "a stale read");
    assert_eq!(check(&[put("a", 1, 2), get("", 3, 4)]), Some(1), "a lost write");
    let unknown = Operation { known: false, ..put("b", 3, 4) };
    assert_eq!(check(&[put("a", 1, 2), unknown.clone(), get("a", 5, 6)]), Some(0));
    assert_eq!(check(&[put("a", 1, 2), unknown, get("b", 5, 6), get("a", 7, 8)]), Some(1));
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Sleeps between two faults. The duration is part of the fault plan; no condition is awaited.
fn pause(rng: &mut Rng, from_ms: u64, to_ms: u64) {
    let ms = from_ms + rng.below(to_ms - from_ms);
    std::thread::sleep(Duration::from_millis(ms));
}
