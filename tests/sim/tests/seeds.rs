//! Runs the simulation: many seeds, some twice, and one run per deliberate bug.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use sim::{Breakage, Failure, Options, Report, Scenario, run};

/// Seeds of `make test`. `QUORATE_SEED_FIRST` selects others, `QUORATE_SEEDS` another number of
/// them, `QUORATE_SEED` a single one.
const SEEDS: u64 = 50;

/// A run counts only if at least this much happened in it.
const ANSWERED_MIN: u64 = 1000;
const LEASES_RENEWED_MIN: u64 = 20;
const FAULTS_MIN: u64 = 5;
const SIMULATED_MS_MIN: u64 = 60_000;
const EVENTS_MIN: u64 = 20;

/// The rare paths, faults and changes that some seed must reach. Each occurs in about a fifth of all
/// seeds or more, so any [`SEEDS`] seeds suffice. A rarer one needs a [`Scenario`].
const PATHS: &[&str] = &[
    "add",
    "promote",
    "remove",
    "update",
    "pause",
    "move",
    "stop",
    "txn succeeded",
    "txn failed",
    "read of a compacted revision",
    "watch resumed",
    "watch compacted",
    "watch fragment",
    "watch progress",
    "watchers catch up in steps",
    "events sent by the applier",
    "stream stalled",
    "stream shed",
    "renewal of an expired lease",
    "lock acquired",
    "lock contended",
    "lock abandoned",
    "permission denied",
    "token rejected",
    "old auth revision",
    "compactions queued",
    "end during a compaction",
    "hashes compared",
    "start from the cache",
    "cache rejected",
    "cache put off by a compaction",
    "pages checked after the start",
    "defragmented",
    "reclaimed",
    "commit during a defragmentation",
    "no space",
    "quota exceeded by the applier",
    "alarm disarmed",
    "transfer interrupted",
    "snapshot under a watch stream",
];

#[test]
fn seeds_hold_all_properties() {
    if let Some(seed) = number("QUORATE_SEED") {
        let print = std::env::var_os("QUORATE_TRACE").is_some();
        let options = Options { print, ..Options::default() };
        match run(seed, options) {
            Ok(report) => println_report(&report),
            Err(failure) => panic!("{failure}"),
        }
        return;
    }
    let seeds: Vec<u64> = testplatform::seeds(0..SEEDS).collect();
    let first = *seeds.first().expect("QUORATE_SEEDS is at least 1");
    eprintln!("{} seeds, the first one is {first}", seeds.len());
    let runs = run_all(&seeds);
    let ran: Vec<u64> = reports(&runs).map(|report| report.seed).collect();
    assert!(runs.iter().any(Result::is_err) || ran == seeds, "{ran:?}");
    let mut total = 0;
    for result in &runs {
        let report = match result {
            Ok(report) => report,
            Err(failure) => panic!("{failure}"),
        };
        println_report(report);
        assert!(report.simulated_ms >= SIMULATED_MS_MIN, "{report:?}");
        total += report.counters.completed;
    }
    // The faults of a new seed may leave little time for requests. That violates no property, and
    // each run has checked the progress after its faults.
    let quiet: Vec<&Report> = reports(&runs).filter(|report| !counts(report)).collect();
    let quiet_max = if first == 0 { 0 } else { seeds.len() / 10 };
    assert!(quiet.len() <= quiet_max, "too little has happened in {quiet:?}");
    let installed: u64 = reports(&runs).map(|r| r.counters.snapshots_installed).sum();
    let mut happened: BTreeMap<&str, u64> = BTreeMap::new();
    for report in reports(&runs) {
        let counters = &report.counters;
        for (kind, count) in
            counters.changes.iter().chain(&counters.faults).chain(&counters.reached)
        {
            *happened.entry(kind).or_default() += u64::from(*count > 0);
        }
    }
    let inside: u64 = reports(&runs).map(|r| r.counters.snapshots_inside_log).sum();
    let fetches: u64 = reports(&runs).map(|r| r.counters.fetches).sum();
    let seeds = seeds.len() as u64;
    if seeds >= SEEDS {
        assert!(installed > 0, "no snapshot was installed");
        assert!(inside > 0, "no snapshot replaced uncommitted entries");
        assert!(fetches > 0, "no entries were read from the WAL for a peer");
        for kind in PATHS {
            assert!(
                happened.get(kind).is_some_and(|count| *count > 0),
                "no {kind} in {happened:?}"
            );
        }
    }
    eprintln!(
        "{seeds} seeds, {total} requests, {installed} snapshots installed, {inside} of them over uncommitted entries, {fetches} reads of the WAL; seeds with each path: {happened:?}"
    );
}

fn counts(report: &Report) -> bool {
    let counters = &report.counters;
    counters.completed >= ANSWERED_MIN
        && counters.faults.values().sum::<u64>() >= FAULTS_MIN
        && counters.snapshots_written >= 1
        && counters.leases_renewed >= LEASES_RENEWED_MIN
        && counters.events >= EVENTS_MIN
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run_seed =
        |seed| run(seed, Options::default()).unwrap_or_else(|failure| panic!("{failure}"));
    let first = run_seed(7);
    assert_eq!(first, run_seed(7));
    assert!(first.lines > 5_000, "{first:?}");
    let other = run_seed(8);
    assert_eq!(other, run_seed(8));
    assert_ne!(first.fingerprint, other.fingerprint);
}

#[test]
fn a_leader_that_cannot_write_its_database_is_replaced() {
    let options = Options { scenario: Scenario::DatabasesFail, ..Options::default() };
    let mut leaders_replaced = 0;
    for seed in 0..6 {
        match run(seed, options) {
            Ok(report) => leaders_replaced += report.counters.leaders_replaced,
            Err(failure) => panic!("{failure}"),
        }
    }
    assert!(leaders_replaced >= 12, "{leaders_replaced}");
}

#[test]
fn a_member_restarts_after_a_torn_write_of_two_membership_changes() {
    let options = Options { scenario: Scenario::TornChanges, ..Options::default() };
    let report = run(0, options).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(report.counters.faults.contains_key("torn changes"), "{report:?}");
}

/// In this seed, root logs in while auth is disabled, and then makes no call that needs a token.
#[test]
fn watchers_log_in_after_auth_was_enabled_again() {
    run(5_053_080_074, Options::default()).unwrap_or_else(|failure| panic!("{failure}"));
}

/// In the first seed the quota is full after the faults, and the second has slow compactions.
#[test]
fn a_full_quota_and_queued_compactions_do_not_prevent_the_recovery() {
    for seed in [13_484_460_342, 13_484_463_037] {
        run(seed, Options::default()).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn detects_a_wal_without_fsync() {
    detects(Breakage::NoSync, "restart", &[]);
}

#[test]
fn detects_writes_reported_durable_too_early() {
    detects(Breakage::PersistedTooEarly, "node", &[]);
}

#[test]
fn detects_reads_without_a_read_index() {
    detects(Breakage::StaleRead, "serializability", &[]);
}

#[test]
fn detects_a_repeated_proposal() {
    detects(Breakage::RepeatedProposal, "at most once", &[]);
}

#[test]
fn detects_a_lease_revoke_by_a_former_leader() {
    detects(Breakage::LateRevoke, "leases", &[]);
}

#[test]
fn detects_a_transaction_without_a_read_index() {
    detects(Breakage::StaleTxn, "serializability", &[]);
}

#[test]
fn detects_a_read_without_permission() {
    detects(Breakage::ReadWithoutPermission, "serializability", &[]);
}

#[test]
fn detects_a_lease_that_ends_early() {
    detects(Breakage::FastLeaseClock, "leases", &[]);
}

#[test]
fn detects_two_holders_of_a_lock() {
    detects(Breakage::FastLeaseClock, "mutual exclusion", &["leases"]);
}

#[test]
fn detects_dropped_events() {
    detects(Breakage::DroppedEvents, "watches", &[]);
}

#[test]
fn detects_an_index_that_differs_from_the_records() {
    detects(Breakage::LostRecord, "index", &[]);
}

#[test]
fn detects_a_changed_record() {
    detects(Breakage::ChangedRecord, "records", &["hashes"]);
}

#[test]
fn detects_different_hashes() {
    detects(Breakage::ChangedRecord, "hashes", &["records", "index"]);
}

#[test]
fn detects_an_alarm_without_a_cause() {
    detects(Breakage::FalseAlarm, "alarms", &[]);
}

/// Runs seeds until the bug violates this property. They are always the same, so whether they suffice
/// does not depend on the run.
fn detects(breakage: Breakage, property: &str, unchecked: &'static [&'static str]) {
    let options = Options { breakage, unchecked, ..Options::default() };
    let mut failures = (0..SEEDS).filter_map(|seed| run(seed, options).err());
    let Some(failure) = failures.find(|failure| failure.violation.property == property) else {
        panic!("{breakage:?} did not violate {property:?} in {SEEDS} seeds");
    };
    eprintln!("{breakage:?}: seed {} at {} ms, {}", failure.seed, failure.at_ms, failure.violation);
}

/// Runs the seeds on all cores until the first failure. Returns the results in the order of the
/// seeds.
fn run_all(seeds: &[u64]) -> Vec<Result<Report, Failure>> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) else {
                        return;
                    };
                    let panics = PanicsWithSeed(seed);
                    let result = run(seed, Options::default());
                    drop(panics);
                    if result.is_err() {
                        next.store(seeds.len(), Ordering::Relaxed);
                    }
                    results.lock().expect("no seed panicked").push((seed, result));
                }
            });
        }
    });
    let mut results = results.into_inner().expect("no seed panicked");
    results.sort_by_key(|(seed, _)| *seed);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Prints how to repeat the run if it panics.
struct PanicsWithSeed(u64);

impl Drop for PanicsWithSeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "to repeat it: QUORATE_SEED={} cargo test -p sim seeds -- --nocapture",
                self.0
            );
        }
    }
}

fn reports(runs: &[Result<Report, Failure>]) -> impl Iterator<Item = &Report> {
    runs.iter().filter_map(|result| result.as_ref().ok())
}

fn println_report(report: &Report) {
    eprintln!("{report:?}");
}

fn number(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name}={value:?}, expected a number")))
}
