//! Runs the simulation: fifty seeds, one seed twice, and one run per deliberate bug.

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
    let runs = run_all(&seeds, Breakage::Nothing);
    let ran: Vec<u64> = reports(&runs).map(|report| report.seed).collect();
    assert!(runs.iter().any(Result::is_err) || ran == seeds, "{ran:?}");
    let mut total = 0;
    for result in &runs {
        let report = match result {
            Ok(report) => report,
            Err(failure) => panic!("{failure}"),
        };
        println_report(report);
        let counters = &report.counters;
        let faults: u64 = counters.faults.values().sum();
        assert!(report.simulated_ms >= SIMULATED_MS_MIN, "{report:?}");
        assert!(counters.completed >= ANSWERED_MIN, "{report:?}");
        assert!(faults >= FAULTS_MIN, "{report:?}");
        assert!(counters.snapshots_written >= 1, "{report:?}");
        assert!(counters.leases_renewed >= LEASES_RENEWED_MIN, "{report:?}");
        total += counters.completed;
    }
    let installed: u64 = reports(&runs).map(|r| r.counters.snapshots_installed).sum();
    let mut happened: BTreeMap<&str, u64> = BTreeMap::new();
    for report in reports(&runs) {
        let counters = &report.counters;
        for (kind, count) in counters.changes.iter().chain(&counters.faults) {
            *happened.entry(kind).or_default() += count;
        }
    }
    let inside: u64 = reports(&runs).map(|r| r.counters.snapshots_inside_log).sum();
    let fetches: u64 = reports(&runs).map(|r| r.counters.fetches).sum();
    let seeds = seeds.len() as u64;
    if seeds >= SEEDS {
        assert!(installed > 0, "no snapshot was installed");
        assert!(inside > 0, "no snapshot replaced uncommitted entries");
        assert!(fetches > 0, "no entries were read from the WAL for a peer");
        for kind in ["add", "promote", "remove", "update", "pause", "move"] {
            assert!(
                happened.get(kind).is_some_and(|count| *count > 0),
                "no {kind} in {happened:?}"
            );
        }
    }
    eprintln!(
        "{seeds} seeds, {total} requests, {installed} snapshots installed, {inside} of them over uncommitted entries, {fetches} reads of the WAL; {happened:?}"
    );
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let twice = [run(7, Options::default()), run(7, Options::default())];
    let [first, second] = twice.map(|result| result.unwrap_or_else(|failure| panic!("{failure}")));
    assert_eq!(first, second);
    assert!(first.lines > 10_000, "{first:?}");
    let other = run(8, Options::default()).unwrap_or_else(|failure| panic!("{failure}"));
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

#[test]
fn detects_a_wal_without_fsync() {
    detects(Breakage::NoSync);
}

#[test]
fn detects_writes_reported_durable_too_early() {
    detects(Breakage::PersistedTooEarly);
}

#[test]
fn detects_reads_without_a_read_index() {
    detects(Breakage::StaleRead);
}

#[test]
fn detects_a_repeated_proposal() {
    detects(Breakage::RepeatedProposal);
}

#[test]
fn detects_a_lease_revoke_by_a_former_leader() {
    detects(Breakage::LateRevoke);
}

fn detects(breakage: Breakage) {
    // Always the same seeds: whether they suffice to detect the bug does not depend on the run.
    let runs = run_all(&Vec::from_iter(0..SEEDS), breakage);
    let found = runs.iter().find_map(|result| result.as_ref().err());
    let Some(failure) = found else {
        panic!("{breakage:?} was not detected in {SEEDS} seeds");
    };
    eprintln!("{breakage:?}: seed {}, {}", failure.seed, failure.violation);
}

/// Runs the seeds on all cores until the first failure. Returns the results in the order of the
/// seeds.
fn run_all(seeds: &[u64], breakage: Breakage) -> Vec<Result<Report, Failure>> {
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
                    let options = Options { breakage, ..Options::default() };
                    let result = run(seed, options);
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
