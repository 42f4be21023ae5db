//! `more`: the long test suites, with or without a time budget.
//!
//! A suite runs in rounds. Without a budget, each suite runs all its rounds. With `BUDGET_S`, the
//! suites run one round each, again and again, until the budget is used up; those that have waited
//! longest begin (turns.rs). The commit hash determines the seeds, so that runs of successive
//! commits cover different cases. A round that the budget interrupts is not a failure, but a test
//! that failed in it is, and so is a test that hangs.

mod options;
mod table;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::build::{self, Built};
use crate::nextest::{self, Test};
use crate::test_run::{self, Limits, Outcome, Settings};
use crate::{Result, git, help, steps, suites, tools};
use options::{Options, ROUND_AT_LEAST};
use table::{LongSuite, Member, Seeds, Tests};

/// The profile of `.config/nextest.toml` that has all tests.
const PROFILE: &str = "long";

/// The result of all rounds of a suite.
#[derive(Default)]
struct Ran {
    rounds: u64,
    took: Duration,
    outcome: Outcome,
}

/// `cargo xtask more [SUITE..] [BUDGET_S=600] [ROUNDS=1] [ONLY=TEXT]`
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    if help::is_wanted(arguments) {
        print!("{}", options::help_text());
        return Ok(());
    }
    let options = Options::read(arguments, std::env::var("BUDGET_S").ok())?;
    let seed = suites::commit_seed();
    let mut listed = turns::order(seed);
    listed.retain(|suite| options.suites.is_empty() || options.suites.contains(&suite.name));
    let mut suites = listed.clone();
    suites.retain(|suite| options.budget.is_none() || !suite.only_without_budget);

    let builds = build_for(&suites, options.budget)?;
    for (member, built) in builds.iter().filter(|(member, _)| **member != Member::Release) {
        // Also of the suites that do not run now, so that a renamed test is noticed at once.
        let tests = test_run::list(built, PROFILE, test_run::ALL)?;
        let has_failpoints = *member == Member::Failpoints;
        let is_of_build =
            |suite: &&&LongSuite| (suite.member == Member::Failpoints) == has_failpoints;
        listed.iter().filter(is_of_build).try_for_each(|suite| check_names(suite, &tests))?;
    }
    let order: Vec<&str> = suites.iter().map(|suite| suite.name).collect();
    let commit = git::commit().unwrap_or_else(|| "unknown".into());
    println!("== more: commit {commit}, order: {}", order.join(", "));

    let start = Instant::now();
    let ran = take_turns(suites, &options, |suite, round, deadline| {
        let built = builds.get(&member_of(suite, options.budget));
        run_round(suite, variables(suite, round, seed), options.only.as_deref(), deadline, built)
    })?;
    close(&listed, ran, start.elapsed())
}

/// Fails if these arguments of [`command`] are wrong.
#[cfg(test)]
pub(crate) fn check_arguments(arguments: &[String]) -> Result<()> {
    Options::read(arguments, None).map(drop)
}

/// Runs one round of each suite, again and again, until their rounds or the budget end.
fn take_turns(
    mut suites: Vec<&'static LongSuite>,
    options: &Options,
    run_round: impl Fn(&LongSuite, u64, Option<Instant>) -> Result<Outcome>,
) -> Result<BTreeMap<&'static str, Ran>> {
    let deadline = options.budget.map(|budget| Instant::now() + budget);
    let mut all: BTreeMap<&str, Ran> = BTreeMap::new();
    for round in 0.. {
        // A suite that has failed does not run again; the others do.
        suites.retain(|suite| {
            let usual = if deadline.is_some() { u64::MAX } else { suite.rounds };
            let has_failed = all.get(suite.name).is_some_and(|ran| !ran.outcome.failed.is_empty());
            !has_failed && round < options.rounds.unwrap_or(usual)
        });
        if suites.is_empty() {
            break;
        }
        for suite in &suites {
            let start = Instant::now();
            if deadline.is_some_and(|deadline| start + ROUND_AT_LEAST > deadline) {
                return Ok(all);
            }
            println!("== more: suite {}, round {round}", suite.name);
            let outcome = run_round(suite, round, deadline)?;
            // An interrupted suite keeps its place, unless it had the whole budget: a suite that is
            // longer than the budget would otherwise be first in every run.
            if !outcome.is_interrupted || all.is_empty() {
                turns::record(suite.name);
            }
            let ran = all.entry(suite.name).or_default();
            ran.rounds += 1;
            ran.took += start.elapsed();
            ran.outcome.add(outcome);
        }
    }
    Ok(all)
}

fn member_of(suite: &LongSuite, budget: Option<Duration>) -> Member {
    match suite.member {
        Member::Release if budget.is_some() => Member::Test,
        member => member,
    }
}

/// Builds the programs and tools of the suites, for each build of the member that they start.
fn build_for(suites: &[&LongSuite], budget: Option<Duration>) -> Result<BTreeMap<Member, Built>> {
    let mut suites = suites.to_vec();
    suites.retain(|suite| !matches!(suite.tests, Tests::Xtask(_)));
    let needs = |member| suites.iter().any(|suite| member_of(suite, budget) == member);
    let mut builds = BTreeMap::new();
    if needs(Member::Test) || needs(Member::Release) {
        // A test without its tool is reported as skipped.
        let (built, _missing) = suites::prepare(&tools_of(&suites))?;
        if needs(Member::Release) {
            let mut with_release = built.clone();
            with_release.binaries.extend(build::release_member()?.binaries);
            builds.insert(Member::Release, with_release);
        }
        builds.insert(Member::Test, built);
    }
    if needs(Member::Failpoints) {
        builds.insert(Member::Failpoints, with_failpoints()?);
    }
    Ok(builds)
}

fn tools_of(suites: &[&LongSuite]) -> Vec<&'static str> {
    let mut packages = BTreeSet::new();
    for suite in suites {
        if let Tests::OfSuite(_, own) | Tests::Named(own, _) = suite.tests {
            packages.extend(own);
        }
    }
    let mut tools = suites::tools_of_packages(&packages);
    tools.extend(suites.iter().flat_map(|suite| suite.tools));
    tools
}

/// Builds the programs and tools of the suites with [`Member::Failpoints`]. A missing tool is an
/// error: these suites must not skip anything.
fn with_failpoints() -> Result<Built> {
    let missing = tools::ensure(&["etcd", "etcd-common", "etcd-robustness", "etcd-last-release"]);
    match missing.into_iter().next() {
        Some((name, reason)) => Err(format!("the tools {name} are missing: {reason}")),
        None => build::with_failpoints(),
    }
}

/// Fails if a suite names tests that do not exist: it would pass without them.
fn check_names(suite: &LongSuite, tests: &[Test]) -> Result<()> {
    let Tests::Named(packages, prefixes) = suite.tests else {
        return Ok(());
    };
    let is_in_package = |package: &str, prefix: &str| {
        tests.iter().any(|test| test.package == package && test.name.starts_with(prefix))
    };
    let prefixes = if prefixes.is_empty() { &[""] } else { prefixes };
    for package in packages {
        if let Some(prefix) = prefixes.iter().find(|prefix| !is_in_package(package, prefix)) {
            return Err(format!(
                "the suite {} names the tests {prefix}* of {package}, which do not exist; correct \
                 xtask/src/more/table.rs",
                suite.name
            ));
        }
    }
    Ok(())
}

/// `built` is `None` only for a suite that builds its own programs.
fn run_round(
    suite: &LongSuite,
    environment: Vec<(String, String)>,
    only: Option<&str>,
    deadline: Option<Instant>,
    built: Option<&Built>,
) -> Result<Outcome> {
    for (name, value) in &environment {
        println!("   {name}={value}");
    }
    let (profile, mut filter) = match suite.tests {
        Tests::OfSuite(profile, _) => (profile, test_run::ALL.to_owned()),
        Tests::Named(packages, prefixes) => (PROFILE, filter_of(packages, prefixes)),
        Tests::Xtask(arguments) => return Ok(run_xtask(suite.name, arguments, environment)),
    };
    if let Some(part) = only {
        filter += &format!(" & test(~{part})");
    }
    let limits = Limits { at_once: suite.at_once, test_max: Duration::from_secs(2 * suite.slow_s) };
    let settings =
        Settings { profile, filter: &filter, limits: Some(limits), deadline, environment };
    let outcome = test_run::run(built.expect("the tests of each suite were built"), settings)?;
    if outcome == Outcome::default() {
        return Err(format!("no test of the suite {} matches {filter}", suite.name));
    }
    if outcome.is_interrupted {
        println!(
            "== more: the budget has ended; the tests that it has killed do not count as failed"
        );
    }
    Ok(outcome)
}

fn filter_of(packages: &[&str], prefixes: &[&str]) -> String {
    let packages = nextest::of_packages(packages.iter().copied());
    match prefixes {
        [] => packages,
        _ => format!("{packages} & test(/^({})/)", prefixes.join("|")),
    }
}

/// The whole command counts as one test.
fn run_xtask(name: &str, arguments: &[&str], environment: Vec<(String, String)>) -> Outcome {
    // Not `steps::cargo`, which would pass `--locked` to xtask.
    let mut cargo = steps::in_workspace("cargo".as_ref());
    match steps::step(name, cargo.arg("xtask").args(arguments).envs(environment)) {
        Ok(()) => Outcome { passed: 1, ..Outcome::default() },
        Err(error) => Outcome { failed: vec![error], ..Outcome::default() },
    }
}

/// The environment variables of a round.
fn variables(suite: &LongSuite, round: u64, seed: u64) -> Vec<(String, String)> {
    let mut chosen: Vec<(String, String)> = Vec::new();
    if let Seeds::Count(count) = suite.seeds {
        chosen.push(("QUORATE_SEEDS".into(), count.to_string()));
    }
    if suite.seeds.stride() > 0 {
        let first = first_seed(suite.seeds, round, seed);
        chosen.push(("QUORATE_SEED_FIRST".into(), first.to_string()));
    }
    // A variable that is set already has precedence.
    for (name, value) in suite.environment {
        let value = std::env::var(name).unwrap_or_else(|_| (*value).to_owned());
        chosen.push(((*name).to_owned(), value));
    }
    chosen
}

/// Does not overlap with the seeds of `make test`, which start at 0 or 1, and is short enough to
/// type.
fn first_seed(seeds: Seeds, round: u64, seed: u64) -> u64 {
    1_000_000 + (seed % 1_000_000) * 20_000 + round * seeds.stride()
}

/// Prints the summary. Fails if a test failed or, with `QUORATE_TESTS=all`, was skipped.
fn close(suites: &[&LongSuite], mut all: BTreeMap<&str, Ran>, took: Duration) -> Result<()> {
    println!("\nmore: summary after {:.0} s", took.as_secs_f64());
    let mut sum = Outcome::default();
    for LongSuite { name, .. } in suites {
        let Some(Ran { rounds, took, outcome }) = all.remove(name) else {
            println!("more: suite {name}: not run");
            continue;
        };
        println!(
            "more: suite {name}: {rounds} rounds{}, {:.0} s, {} passed, {} failed, {} skipped",
            if outcome.is_interrupted { ", the last one interrupted by the budget" } else { "" },
            took.as_secs_f64(),
            outcome.passed,
            outcome.failed.len(),
            outcome.skipped
        );
        for failure in &outcome.failed {
            println!("more: suite {name}: failed: {failure}");
        }
        for reason in &outcome.reasons {
            println!("more: suite {name}: skipped: {reason}");
        }
        sum.add(outcome);
    }
    sum.verdict(suites::all_or_fail())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{packaged, variables};
    use table::LONG_SUITES;

    fn suite(name: &str) -> &'static LongSuite {
        LONG_SUITES.iter().find(|suite| suite.name == name).unwrap()
    }

    #[test]
    fn the_seeds_of_rounds_do_not_overlap() {
        for suite in LONG_SUITES.iter().filter(|suite| suite.seeds.stride() > 0) {
            let of = |round, seed| {
                let first = first_seed(suite.seeds, round, seed);
                let variable = ("QUORATE_SEED_FIRST".to_owned(), first.to_string());
                assert!(variables(suite, round, seed).contains(&variable), "{}", suite.name);
                first..first + suite.seeds.stride()
            };
            let mut all: Vec<_> = (0..3)
                .flat_map(|seed| (0..suite.rounds).map(move |round| (round, seed)))
                .map(|(round, seed)| of(round, seed))
                .collect();
            all.sort_by_key(|seeds| seeds.start);
            assert!(all[0].start > 100_000, "`make test` uses the small seeds");
            for two in all.windows(2) {
                assert!(two[0].end <= two[1].start, "{}: {two:?}", suite.name);
            }
        }
    }

    #[test]
    fn a_prefix_that_matches_no_test_is_an_error() {
        let test = |name: &str| Test {
            package: "robustness".into(),
            program: "robustness".into(),
            file: "/t/robustness".into(),
            folder: "/w".into(),
            name: name.into(),
            is_ignored: false,
        };
        let tests = [test("a_history_holds"), test("compactions::a")];
        assert_eq!(check_names(suite("history"), &tests), Ok(()));
        let error = check_names(suite("history"), &tests[..1]).unwrap_err();
        assert!(error.contains("compactions::* of robustness"), "{error}");
        assert!(check_names(suite("schedules"), &tests).is_err());
    }

    #[test]
    fn a_budget_never_builds_a_release() {
        let budget = Some(Duration::from_secs(600));
        assert!(LONG_SUITES.iter().any(|suite| member_of(suite, None) == Member::Release));
        assert!(LONG_SUITES.iter().all(|suite| member_of(suite, budget) != Member::Release));
    }

    #[test]
    fn a_budget_and_the_tiers_never_build_the_tools_of_a_long_suite() {
        let of_tiers = suites::tools_of_selection(&[]).unwrap();
        for suite in LONG_SUITES {
            for name in suite.tools {
                assert!(suite.only_without_budget && !of_tiers.contains(name), "{name}");
            }
        }
        assert_eq!(suite("applications").tools, packaged::APPLICATIONS);
        for name in tools::OF_LONG_SUITES {
            assert_eq!(suite(name).tools, [*name]);
        }
    }

    #[test]
    fn a_budget_never_runs_a_command_that_it_cannot_interrupt() {
        for suite in LONG_SUITES.iter().filter(|suite| matches!(suite.tests, Tests::Xtask(_))) {
            assert!(suite.only_without_budget, "{}", suite.name);
        }
    }

    #[test]
    fn the_help_lists_the_variables_of_the_suites() {
        for (name, _) in LONG_SUITES.iter().flat_map(|suite| suite.environment) {
            assert!(variables::is_listed(name), "{name}");
        }
    }
}
