//! Runs the simulation: some seeds, one of them twice, the scenarios of a blocked leader, one of
//! damage, and one run for each deliberate fault.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::rc::Rc;

use sim::{Breakage, Options, Report, Scenario, Subject, run};

/// Seeds of `make test`, which begin with a runaway and with a flood.
/// `QUORATE_SEED_FIRST` selects others, and `QUORATE_SEEDS` another number.
const SEEDS: u64 = 2;

/// Any change of the member changes what a seed does, so a deliberate fault gets several.
const ATTEMPTS: u64 = 30;

#[test]
fn seeds_hold_all_properties() {
    let subject = subject();
    let reports: Vec<Report> =
        testplatform::seeds(0..SEEDS).map(|seed| passed(&subject, seed, None)).collect();
    let sum = |of: fn(&Report) -> u64| reports.iter().map(of).sum::<u64>();
    assert!(sum(|report| report.completed) > 0, "{reports:?}");
    assert!(sum(|report| report.events) > 0, "{reports:?}");
    assert!(sum(|report| report.faults) > 0, "{reports:?}");
    let marks = subject.marks();
    let mut reached = reports.iter().flat_map(|report| &report.reached);
    assert!(reached.any(|path| marks.contains(path.as_str())), "{reports:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let subject = subject();
    let first = passed(&subject, 9, None);
    assert!(first.members == 3 && first.system_calls > 10_000, "{first:?}");
    assert_eq!(first, passed(&subject, 9, None));
}

#[test]
fn a_leader_that_blocks_the_commits_is_replaced() {
    let subject = subject();
    for scenario in [Scenario::HungLeader, Scenario::OnlyHeartbeats] {
        let mut reached =
            (0..ATTEMPTS).flat_map(|seed| passed(&subject, seed, Some(scenario)).reached);
        assert!(reached.any(|mark| mark.contains("blocks the commits")), "{scenario:?}");
    }
}

#[test]
fn a_damaged_member_heals_next_to_a_lost_one() {
    let subject = subject();
    let scenario = Some(Scenario::DamagedAndLost);
    // The first of these has few calls.
    let seeds = 11..11 + ATTEMPTS;
    let mut reached = seeds.flat_map(|seed| passed(&subject, seed, scenario).reached);
    assert!(reached.any(|path| path == "damage healed"));
}

#[test]
fn deliberate_faults_violate_their_properties() {
    let subject = subject();
    let detects =
        |breakage, properties, unchecked| detects(&subject, breakage, properties, unchecked);
    detects(Breakage::NoSync, &["raft", "exit", "records"], &[]);
    detects(Breakage::StaleRead, &["serializability"], &[]);
    detects(Breakage::ReadWithoutPermission, &["serializability"], &[]);
    detects(Breakage::FastClock, &["leases"], &["mutual exclusion"]);
    detects(Breakage::FastClock, &["mutual exclusion"], &["leases"]);
    detects(Breakage::DroppedEvents, &["watches"], &[]);
    detects(Breakage::ChangedRecord, &["records"], &["hashes", "alarms", "log", "serializability"]);
    detects(Breakage::ChangedRecord, &["hashes"], &["records", "alarms", "log", "serializability"]);
    detects(Breakage::FalseAlarm, &["alarms"], &[]);
    detects(Breakage::Stuck, &["liveness"], &[]);
    detects(Breakage::NoWithdrawal, &["withdrawal"], &[]);
    detects(Breakage::NoRelay, &["relay"], &["withdrawal"]);
    detects(Breakage::NoLimit, &["fairness"], &[]);
}

fn subject() -> Rc<Subject> {
    Rc::new(Subject::read(&testkit::quorate()).expect("the member is built"))
}

fn passed(subject: &Rc<Subject>, seed: u64, scenario: Option<Scenario>) -> Report {
    run(subject, seed, Options { scenario, ..Options::default() }).unwrap_or_else(|failure| {
        let program = testkit::quorate();
        let program = program.display();
        let scenario = scenario.map(Scenario::argument).unwrap_or_default();
        let simulation = env!("CARGO_BIN_EXE_sim");
        panic!("{failure}\nto repeat it: {simulation} --program={program} --seed={seed} --trace {scenario}")
    })
}

/// Runs seeds until the fault violates one of these properties.
fn detects(
    subject: &Rc<Subject>,
    breakage: Breakage,
    properties: &[&str],
    unchecked: &'static [&'static str],
) {
    let options = Options { breakage, unchecked, ..Options::default() };
    let mut failures = (0..ATTEMPTS).filter_map(|seed| run(subject, seed, options).err());
    let Some(failure) = failures.find(|failure| properties.contains(&failure.violation.property))
    else {
        panic!("{breakage:?} has violated none of {properties:?} in {ATTEMPTS} seeds");
    };
    assert!(failure.timeline.iter().any(|line| line.ends_with("n1 starts")), "{failure}");
    eprintln!("{breakage:?}: seed {} at {} us, {}", failure.seed, failure.at_us, failure.violation);
}
