//! `more`: the long test suites, with or without a time budget.
//!
//! A suite runs in rounds. Without a budget, each suite runs all its rounds. With `BUDGET_S`, the
//! suites run one round each, again and again, until the budget is used up; those that have waited
//! longest begin (turns.rs). The commit hash determines the seeds, so that runs of successive
//! commits cover different cases. A round that the budget interrupts is not a failure, but a test
//! that failed in it is, and so is a test that hangs.

mod table;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use crate::build::{self, Built, Part, TestProgram};
use crate::readers::Runs;
use crate::runner::{self, Settings};
use crate::{Result, git, packaged, releases, speed, suites, tools};
use table::{
    APPLICATIONS, CLIENTS, CLOUDS, LONG_SUITES, LongSuite, MIGRATION, Member, Seeds, UPGRADE,
    UPSTREAM,
};

/// No round starts if less than this is left of the budget.
const ROUND_AT_LEAST: Duration = Duration::from_secs(10);

/// `cargo xtask more [SUITE..] [BUDGET_S=600]`
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    let (chosen, arguments) = suites_in(arguments)?;
    let budget = budget(&arguments)?;
    let mut suites = turns::order(suites::commit_seed())?;
    suites.retain(|suite| chosen.is_empty() || chosen.iter().any(|name| name == suite.name));
    if budget.is_some() {
        let mut named = suites.iter().filter(|_| !chosen.is_empty());
        if let Some(suite) = named.find(|suite| suite.only_without_budget) {
            return Err(format!("the suite {} runs only whole; omit BUDGET_S", suite.name));
        }
    }
    run(&suites, budget, suites::all_or_fail()).map(drop)
}

/// The names of the long suites.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    LONG_SUITES.iter().map(|suite| suite.name)
}

/// What the long suite of this name runs.
pub(crate) fn runs(name: &str) -> Option<Runs> {
    let suite = LONG_SUITES.iter().find(|suite| suite.name == name)?;
    Some(Runs::packages(suite.packages))
}

/// Runs all rounds of a suite, and returns their duration. A skipped test is a failure.
pub(crate) fn whole(name: &str) -> Result<Duration> {
    let suite = LONG_SUITES.iter().find(|suite| suite.name == name);
    run(&[suite.ok_or_else(|| format!("unknown suite {name:?}"))?], None, true)
}

/// Returns the duration of the rounds, without that of the builds.
fn run(
    listed: &[&'static LongSuite],
    budget: Option<Duration>,
    all_or_fail: bool,
) -> Result<Duration> {
    let mut suites = listed.to_vec();
    suites.retain(|suite| budget.is_none() || !suite.only_without_budget);
    let builds = build_for(&suites, budget)?;
    // Also of the suites that do not run now, so that a renamed test is noticed at once.
    if let Some(built) = builds.get(&Member::Test) {
        for suite in listed.iter().filter(|suite| suite.member != Member::Failpoints) {
            programs_of(suite, built)?;
        }
    }
    let start = Instant::now();
    let deadline = budget.map(|budget| start + budget);
    let seed = suites::commit_seed();
    let order: Vec<&str> = suites.iter().map(|suite| suite.name).collect();
    let commit = git::commit().unwrap_or_else(|| "unknown".into());
    println!("== more: commit {commit}, order: {}", order.join(", "));

    let mut ran: Vec<Ran> = Vec::new();
    'rounds: for round in 0.. {
        // A suite that has failed does not run again; the others do.
        suites.retain(|suite| {
            let has_failed = ran.iter().any(|ran| ran.suite == suite.name && ran.failed > 0);
            !has_failed && (deadline.is_some() || round < suite.rounds)
        });
        if suites.is_empty() {
            break;
        }
        for suite in &suites {
            if deadline.is_some_and(|deadline| Instant::now() + ROUND_AT_LEAST > deadline) {
                break 'rounds;
            }
            let built = &builds[&member_of(suite, budget)];
            let result = run_round(suite, round, seed, deadline, built)?;
            // An interrupted suite keeps its place, unless it had the whole budget: a suite that is
            // longer than the budget would otherwise be first in every run.
            if !result.interrupted || ran.is_empty() {
                turns::record(suite.name);
            }
            ran.push(result);
        }
    }
    let took = start.elapsed();
    close(listed, &ran, took, all_or_fail).map(|()| took)
}

fn member_of(suite: &LongSuite, budget: Option<Duration>) -> Member {
    match suite.member {
        Member::Release if budget.is_some() => Member::Test,
        member => member,
    }
}

/// Builds the programs and tools of the suites, for each build of the member that they start.
fn build_for(suites: &[&LongSuite], budget: Option<Duration>) -> Result<BTreeMap<Member, Built>> {
    let needs = |member| suites.iter().any(|suite| member_of(suite, budget) == member);
    let mut builds = BTreeMap::new();
    if needs(Member::Test) || needs(Member::Release) {
        let built = without_failpoints(suites)?;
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

/// Builds the test programs and the tools of the suites without [`Member::Failpoints`].
fn without_failpoints(suites: &[&LongSuite]) -> Result<Built> {
    let runs = |name: &str| suites.iter().any(|suite| suite.name == name);
    if runs(UPGRADE) {
        releases::ensure(releases::LATEST)?;
    }
    let packages: Vec<&str> = suites.iter().flat_map(|suite| suite.packages).copied().collect();
    let mut tools = suites::tools_of_packages(&packages);
    if runs(APPLICATIONS) {
        tools.extend(packaged::APPLICATIONS);
    }
    if runs(CLOUDS) {
        tools.push(packaged::AZURITE);
    }
    if runs(CLIENTS) {
        tools.extend(packaged::CLIENTS);
    }
    if runs(MIGRATION) {
        tools.extend(tools::MIGRATION);
    }
    tools.extend(tools::OF_LONG_SUITES.iter().filter(|name| runs(name)));
    if runs(UPSTREAM) {
        tools.push(tools::NEXT_RELEASE);
    }
    // A test without its tool is reported as skipped.
    let (built, _missing) = suites::prepare(&tools)?;
    Ok(built)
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

/// Splits the arguments into the names of suites and the others.
fn suites_in(arguments: &[String]) -> Result<(Vec<String>, Vec<String>)> {
    let (others, chosen): (Vec<String>, Vec<String>) =
        arguments.iter().cloned().partition(|argument| argument.contains('='));
    let known = |name: &String| LONG_SUITES.iter().any(|suite| suite.name == *name);
    if let Some(unknown) = chosen.iter().find(|name| !known(name)) {
        let names: Vec<&str> = LONG_SUITES.iter().map(|suite| suite.name).collect();
        let names = names.join(", ");
        return Err(format!("unknown suite {unknown:?}, expected {names}"));
    }
    Ok((chosen, others))
}

/// The result of one round of a suite.
struct Ran {
    suite: &'static str,
    took: Duration,
    passed: usize,
    failed: usize,
    skipped: usize,
    /// The skipped tests, with the reasons.
    skipped_tests: Vec<String>,
    interrupted: bool,
}

/// The tests of a suite. Fails if it names one that does not exist.
fn programs_of(suite: &LongSuite, built: &Built) -> Result<Vec<TestProgram>> {
    let programs: Vec<TestProgram> = match suite.packages {
        [] => suites::fast_programs(built)?,
        names => built
            .tests
            .iter()
            .filter(|test| names.contains(&test.package.as_str()))
            .map(|test| TestProgram {
                part: match suite.only {
                    [] => test.part.clone(),
                    only => Part::Only(only.to_vec()),
                },
                ..test.clone()
            })
            .collect(),
    };
    if programs.is_empty() {
        return Err(format!(
            "the long suite {} has no tests; correct xtask/src/more/table.rs",
            suite.name
        ));
    }
    suites::names_match(suite.name, &programs)?;
    Ok(programs)
}

fn run_round(
    suite: &'static LongSuite,
    round: u64,
    seed: u64,
    deadline: Option<Instant>,
    built: &Built,
) -> Result<Ran> {
    let programs = programs_of(suite, built)?;
    let chosen = variables(suite, round, seed);
    let settings: Vec<String> =
        chosen.iter().map(|(name, value)| format!("{name}={value}")).collect();
    println!("== more: suite {}, round {round}: {}", suite.name, settings.join(" "));
    let mut environment = suites::environment(built);
    environment.extend(chosen);
    let skipped_file = suites::SkippedTests::new(suite.name)?;
    environment.push(skipped_file.variable());
    let figures =
        std::env::temp_dir().join(format!("quorate-figures-{}-{}", suite.name, std::process::id()));
    environment.push(("QUORATE_FIGURES".into(), figures.display().to_string()));
    let start = Instant::now();
    let settings = Settings {
        deadline,
        test_max: Duration::from_secs(suite.test_max_s).mul_f64(speed::slowdown()),
        at_once: suite.at_once,
        threads: suite.at_once,
        environment: &environment,
    };
    let outcomes = runner::run(&programs, &settings, suites::print_outcome)?;
    // Some tests write measurements to this file.
    if let Ok(text) = fs::read_to_string(&figures) {
        print!("{text}");
        let _ = fs::remove_file(&figures);
    }
    let skipped_tests = skipped_file.read()?;
    let passed: usize = outcomes.iter().map(|outcome| outcome.passed).sum();
    let ignored: usize = outcomes.iter().map(|outcome| outcome.ignored).sum();
    Ok(Ran {
        suite: suite.name,
        took: start.elapsed(),
        // A skipped test returns without an error, so the test harness counts it as passed.
        passed: passed.saturating_sub(skipped_tests.len()),
        failed: outcomes.iter().map(|outcome| outcome.failed).sum(),
        skipped: ignored + skipped_tests.len(),
        skipped_tests,
        interrupted: outcomes
            .iter()
            .any(|outcome| outcome.unfinished > 0 && outcome.hung.is_none()),
    })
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
        chosen.push(("PROPTEST_CASES".into(), suite.cases.to_string()));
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

/// Prints the summary. Returns an error if a test failed or, with `QUORATE_TESTS=all`
/// (`all_or_fail`), was skipped.
fn close(suites: &[&LongSuite], ran: &[Ran], took: Duration, all_or_fail: bool) -> Result<()> {
    println!("\nmore: summary after {:.0} s", took.as_secs_f64());
    for suite in suites {
        let rounds: Vec<&Ran> = ran.iter().filter(|round| round.suite == suite.name).collect();
        if rounds.is_empty() {
            println!("more: suite {}: not run", suite.name);
            continue;
        }
        let seconds: f64 = rounds.iter().map(|round| round.took.as_secs_f64()).sum();
        let sum = |of: fn(&Ran) -> usize| rounds.iter().map(|round| of(round)).sum::<usize>();
        let passed = sum(|round| round.passed);
        let failed = sum(|round| round.failed);
        let note = if rounds.iter().any(|round| round.interrupted) {
            ", the last one interrupted by the budget"
        } else {
            ""
        };
        println!(
            "more: suite {}: {} rounds{note}, {seconds:.0} s, {passed} passed, {failed} failed, {} skipped",
            suite.name,
            rounds.len(),
            sum(|round| round.skipped)
        );
        // Each round skips the same tests.
        let skipped: BTreeSet<&String> =
            rounds.iter().flat_map(|round| &round.skipped_tests).collect();
        for reason in skipped {
            println!("more: suite {}: skipped: {reason}", suite.name);
        }
    }
    let failed: usize = ran.iter().map(|round| round.failed).sum();
    let skipped: usize = ran.iter().map(|round| round.skipped).sum();
    match (failed, skipped) {
        (1.., _) => Err(format!("{failed} tests of the long suites failed")),
        (0, 1..) if all_or_fail => {
            Err("QUORATE_TESTS=all is set, but tests of the long suites were skipped".into())
        }
        (0, _) => Ok(()),
    }
}

fn budget(arguments: &[String]) -> Result<Option<Duration>> {
    let mut value = std::env::var("BUDGET_S").ok().filter(|value| !value.is_empty());
    for argument in arguments {
        let given = argument
            .strip_prefix("BUDGET_S=")
            .ok_or_else(|| format!("unknown argument {argument:?}, expected BUDGET_S=seconds"))?;
        value = Some(given.to_owned());
    }
    let Some(value) = value else { return Ok(None) };
    let budget = value.parse().map(Duration::from_secs).ok();
    let budget = budget.filter(|budget| *budget > ROUND_AT_LEAST).ok_or_else(|| {
        let least = ROUND_AT_LEAST.as_secs();
        format!("BUDGET_S is {value:?}, expected a number of seconds above {least}")
    })?;
    Ok(Some(budget))
}

#[cfg(test)]
mod tests {
    use super::*;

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

    /// A module of the operator's tests that is not listed would run in the suite `kube`, which may
    /// lack its tools.
    #[test]
    fn every_module_of_the_operators_tests_is_in_its_suites() {
        let main = crate::paths::workspace().join("tests/kubetest/tests/operator/main.rs");
        let folder = main.parent().expect("the file has a parent directory");
        let text = fs::read_to_string(&main).expect("the file exists");
        let modules = text.lines().filter_map(|line| {
            let name = line.strip_prefix("mod ")?.strip_suffix(';')?;
            let has_tests = fs::read_to_string(folder.join(format!("{name}.rs")))
                .is_ok_and(|text| text.contains("#[test]"))
                || folder.join(name).is_dir();
            has_tests.then(|| format!("{name}::"))
        });
        let mut modules: Vec<String> = modules.collect();
        // `make bench-operator` runs the first, the third needs no more tools than `kube`, and the
        // others have suites of their own.
        let others =
            ["bench::", "clouds::", "fake_kubelet::", "long_migration::", "shards::", "thousand::"];
        modules.retain(|name| !others.contains(&&**name));
        modules.sort();
        assert_eq!(modules, suites::OPERATOR_MODULES);
    }

    #[test]
    fn a_skipped_test_is_a_failure_only_if_all_tests_must_run() {
        let ran = |failed, skipped| Ran {
            suite: LONG_SUITES[0].name,
            took: Duration::from_secs(1),
            passed: 3,
            failed,
            skipped,
            skipped_tests: vec!["bbolt: not built".to_owned(); skipped],
            interrupted: false,
        };
        let close = |failed, skipped, all| {
            close(&[&LONG_SUITES[0]], &[ran(failed, skipped)], Duration::ZERO, all)
        };
        assert!(close(0, 0, true).is_ok());
        assert!(close(0, 1, false).is_ok());
        assert!(close(0, 1, true).is_err());
        assert!(close(1, 0, false).is_err());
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
        for name in tools::OF_LONG_SUITES {
            let suite = LONG_SUITES.iter().find(|suite| suite.name == *name).expect(name);
            assert!(suite.only_without_budget && !of_tiers.contains(name), "{name}");
        }
    }

    #[test]
    fn a_budget_is_given_in_seconds() {
        let arguments = |argument: &str| vec![argument.to_owned()];
        assert_eq!(budget(&arguments("BUDGET_S=600")), Ok(Some(Duration::from_secs(600))));
        assert!(budget(&arguments("BUDGET_S=ten")).is_err());
        assert!(budget(&arguments("BUDGET_S=10")).is_err(), "no round would start");
        assert!(budget(&arguments("600")).is_err());
    }
}
