//! `ci`: builds the tools and the tests, runs the suites, and prints a summary.
//!
//! A suite is a profile of `.config/nextest.toml`, which selects its tests, and a row here with its
//! tools. The suites of the core tier need only Rust and etcd, and are `make test`. Those of the large
//! tier need other tools too, such as Kubernetes or etcd's test programs; `make test-all` runs both.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use crate::build::{self, Built};
use crate::test_run::{self, Outcome, Settings};
use crate::{Result, git, help, nextest, paths, tools};

struct Suite {
    /// Also that of its profile.
    name: &'static str,
    tier: Tier,
    about: &'static str,
    /// The packages of its tests; if empty, all that no other suite names.
    packages: &'static [&'static str],
    /// Toolsets of `make tools` (tools.rs). If one is missing, the whole suite is skipped.
    needs: &'static [&'static str],
    /// Toolsets without which only some of its tests are skipped.
    also_uses: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tier {
    Core,
    Large,
}

const SUITES: &[Suite] = &[
    Suite {
        name: "fast",
        tier: Tier::Core,
        about: "the unit, script, property and crash tests of all crates, the planner's model, the \
                model checker and the simulation",
        packages: &[],
        needs: &[],
        also_uses: &["certificates", "etcd", "kubetraffic"],
    },
    Suite {
        name: "store",
        tier: Tier::Core,
        about: "real members, next to etcd and in mixed clusters; membership changes, and short \
                random sequences of them",
        packages: &["e2e", "robustness"],
        needs: &["etcd", "etcd-3.5.16", "etcd-3.5.35", "etcd-3.5.37", "etcd-last-release"],
        also_uses: &[],
    },
    Suite {
        name: "history",
        tier: Tier::Large,
        about: "one minute of kills; the Porcupine checker verifies that the history is linearizable",
        packages: &["robustness"],
        needs: &["etcd", "history"],
        also_uses: &[],
    },
    Suite {
        name: "conformance",
        tier: Tier::Large,
        about: "the quick functions of etcd's suites `common` and `e2e`, one variant of each long \
                function of `common`, and the watches of `integration`",
        packages: &["conformance"],
        needs: &["etcd", "etcd-common", "etcd-last-release", "etcd-watch"],
        also_uses: &[],
    },
    Suite {
        name: "kube",
        tier: Tier::Large,
        about: "a Kubernetes API server on three members, with a small load",
        packages: &["kubetest"],
        needs: &["etcd", "kube", "kubeload"],
        also_uses: &[],
    },
    Suite {
        name: "operator",
        tier: Tier::Large,
        about: "the operator, its CRDs and its charts with a real API server, in the short variants",
        packages: &["kubetest"],
        needs: &["cert-manager", "etcd", "etcd-3.5.37", "gitops", "helm", "kube", "kubeload", "s3"],
        also_uses: &["moto", "prometheus"],
    },
];

/// What `make test-changed` runs of `store` after a change of the member.
const API: Suite = Suite {
    name: "api",
    tier: Tier::Core,
    about: "the responses of the member's API, compared with those of etcd and of a model",
    packages: &["e2e"],
    needs: &["etcd"],
    also_uses: &[],
};

/// `cargo xtask ci [--core | --large | SUITE..]`
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    if help::is_wanted(arguments) {
        print!("{}", help_text());
        return Ok(());
    }
    run(&select(arguments)?, test_run::ALL)
}

/// Runs the tests of the `affected` packages in `fast` and [`API`], and in `store` if one of its own
/// packages was `edited`. Names the remaining affected suites.
pub(crate) fn run_affected(affected: &BTreeSet<&str>, edited: &BTreeSet<&str>) -> Result<()> {
    let (now, later) = split_affected(affected, edited);
    if !later.is_empty() {
        let names = names(&later).join(" ");
        println!("== also affected, but too long to run now: cargo xtask ci {names}");
    }
    if now.is_empty() {
        // No test runs, but the change must compile.
        return build::everything().map(drop);
    }
    run(&now, &nextest::of_packages(affected.iter().copied()))
}

/// Runs the tests of these packages in all suites, or all tests, so that they write their expected
/// output.
pub(crate) fn bless(packages: &[String]) -> Result<()> {
    let start = Instant::now();
    let built = build::everything()?;
    let filter = match packages {
        [] => test_run::ALL.to_owned(),
        _ => nextest::of_packages(packages.iter().map(String::as_str)),
    };
    let mut sum = Outcome::default();
    for profile in profiles(&SUITES.iter().collect::<Vec<_>>()) {
        let environment = vec![("QUORATE_BLESS".into(), "1".into())];
        let settings = Settings { filter: &filter, environment, ..Settings::of(profile) };
        sum.add(test_run::run(&built, settings)?);
    }
    close(&sum, start.elapsed())
}

fn help_text() -> String {
    let rows = |tier: Tier| {
        let suites = SUITES.iter().filter(move |suite| suite.tier == tier);
        help::table(suites.map(|suite| (suite.name, suite.about)))
    };
    format!(
        "cargo xtask ci [--core | --large | SUITE..]\n\n\
         Builds the tools and the tests, and runs all suites or the selected ones.\n\n\
         The core tier (= make test) needs only Rust and Go:\n{}\n\
         The large tier, which make test-all adds:\n{}",
        rows(Tier::Core),
        rows(Tier::Large)
    )
}

fn split_affected(
    affected: &BTreeSet<&str>,
    edited: &BTreeSet<&str>,
) -> (Vec<&'static Suite>, Vec<&'static Suite>) {
    let suites = SUITES.iter().filter(|suite| has_one_of(suite, affected));
    let (mut now, later): (Vec<_>, Vec<_>) = suites.partition(|suite| {
        suite.name == "fast" || suite.tier == Tier::Core && has_one_of(suite, edited)
    });
    if has_one_of(&API, affected) && !names(&now).contains(&"store") {
        now.push(&API);
    }
    (now, later)
}

fn has_one_of(suite: &Suite, packages: &BTreeSet<&str>) -> bool {
    packages.iter().any(|package| match suite.packages {
        [] => SUITES.iter().all(|other| !other.packages.contains(package)),
        own => own.contains(package),
    })
}

fn select(arguments: &[String]) -> Result<Vec<&'static Suite>> {
    let selects = |argument: &str, suite: &Suite| match argument {
        "--core" => suite.tier == Tier::Core,
        "--large" => suite.tier == Tier::Large,
        name => suite.name == name,
    };
    let is_known = |argument: &str| SUITES.iter().any(|suite| selects(argument, suite));
    if let Some(unknown) = arguments.iter().find(|argument| !is_known(argument)) {
        let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
        let names = names.join(", ");
        return Err(format!("unknown suite {unknown:?}, expected --core, --large, {names}"));
    }
    let is_selected = |suite: &&Suite| {
        arguments.is_empty() || arguments.iter().any(|argument| selects(argument, suite))
    };
    Ok(SUITES.iter().filter(is_selected).collect())
}

/// Runs the tests of these suites that match a filterset.
fn run(suites: &[&Suite], filter: &str) -> Result<()> {
    let start = Instant::now();
    let (built, missing) = prepare(&tools_of(suites))?;
    let mut sum = Outcome::default();
    let mut runnable = Vec::new();
    for suite in suites {
        if let Some(reason) = suite.needs.iter().find_map(|name| missing.get(name)) {
            let tests = test_run::list(&built, suite.name, filter)?.len();
            sum.skipped += tests;
            sum.reasons.push(format!("suite {} with {tests} tests: {reason}", suite.name));
        } else {
            runnable.push(*suite);
        }
    }
    for profile in profiles(&runnable) {
        println!("== suite {profile}");
        sum.add(test_run::run(&built, Settings { filter, ..Settings::of(profile) })?);
    }
    close(&sum, start.elapsed())
}

/// `fast` and `store` share a run, in which the tests that mostly wait run next to the others.
fn profiles(suites: &[&Suite]) -> Vec<&'static str> {
    match names(suites).as_slice() {
        ["fast", "store", others @ ..] => [&["core"], others].concat(),
        names => names.to_vec(),
    }
}

fn names(suites: &[&Suite]) -> Vec<&'static str> {
    suites.iter().map(|suite| suite.name).collect()
}

/// Prints the summary.
fn close(sum: &Outcome, took: Duration) -> Result<()> {
    println!();
    for failure in &sum.failed {
        println!("failed: {failure}");
    }
    println!("{}", summary(sum, took));
    // The last line has the same three numbers for programs.
    println!("{} passed, {} failed, {} skipped", sum.passed, sum.failed.len(), sum.skipped);
    sum.verdict(all_or_fail())?;
    if sum.passed == 0 {
        return Err("no test ran".into());
    }
    Ok(())
}

/// The numbers of tests and the reasons for skipped ones, on one line.
fn summary(sum: &Outcome, took: Duration) -> String {
    let reasons = sum.reasons.join("; ").split_whitespace().collect::<Vec<_>>().join(" ");
    format!(
        "{} tests ran in {:.0} s, {} failed, {} skipped{}",
        sum.passed + sum.failed.len(),
        took.as_secs_f64(),
        sum.failed.len(),
        sum.skipped,
        if reasons.is_empty() { reasons } else { format!(" ({reasons})") },
    )
}

/// Whether a skipped test is a failure.
pub(crate) fn all_or_fail() -> bool {
    std::env::var("QUORATE_TESTS").is_ok_and(|value| value == "all")
}

/// Builds the workspace and these toolsets at the same time: each build has phases in which it
/// downloads or links on one core. Also returns the missing toolsets, with the reasons.
pub(crate) fn prepare(toolsets: &[&str]) -> Result<(Built, BTreeMap<&'static str, String>)> {
    let (built, missing) = thread::scope(|scope| {
        let tools = scope.spawn(|| tools::ensure(toolsets));
        (build::everything(), tools.join().expect("the build of the tools does not panic"))
    });
    for (name, reason) in &missing {
        println!("== tools: {name}: {reason}");
    }
    match missing.iter().next() {
        Some((name, reason)) if all_or_fail() => {
            Err(format!("QUORATE_TESTS=all is set, but the tools {name} are missing: {reason}"))
        }
        _ => Ok((built?, missing)),
    }
}

/// The toolsets of the suites that the arguments of [`command`] select.
pub(crate) fn tools_of_selection(arguments: &[String]) -> Result<Vec<&'static str>> {
    Ok(tools_of(&select(arguments)?))
}

/// The toolsets of the core tier, and of the other suites with tests of these packages.
pub(crate) fn tools_of_packages(packages: &BTreeSet<&str>) -> Vec<&'static str> {
    let is_needed = |suite: &&Suite| suite.tier == Tier::Core || has_one_of(suite, packages);
    tools_of(&SUITES.iter().filter(is_needed).collect::<Vec<_>>())
}

fn tools_of(suites: &[&Suite]) -> Vec<&'static str> {
    suites.iter().flat_map(|suite| [suite.needs, suite.also_uses]).flatten().copied().collect()
}

/// A number derived from the commit. It selects tests and seeds, so that runs of successive commits
/// cover different cases.
pub(crate) fn commit_seed() -> u64 {
    let commit = git::commit().unwrap_or_default();
    paths::fingerprint([commit.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_the_numbers_and_the_reasons_for_skipped_tests() {
        let mut sum = Outcome { passed: 40, failed: vec![String::new(); 2], ..Outcome::default() };
        let took = Duration::from_millis(61_400);
        assert_eq!(summary(&sum, took), "42 tests ran in 61 s, 2 failed, 0 skipped");
        sum.skipped = 4;
        sum.reasons = vec![
            "suite kube with 3 tests: go: not found;\n  install Go".to_owned(),
            "swap: bbolt is missing".to_owned(),
        ];
        assert_eq!(
            summary(&sum, took),
            "42 tests ran in 61 s, 2 failed, 4 skipped \
             (suite kube with 3 tests: go: not found; install Go; swap: bbolt is missing)"
        );
    }

    #[test]
    fn the_core_tier_is_one_run_and_needs_no_large_tool() {
        let core = select(&["--core".to_owned()]).unwrap();
        assert_eq!(profiles(&core), ["core"]);
        assert_eq!(profiles(&core[..1]), ["fast"]);
        for large in ["kube", "helm", "etcd-common", "s3", "cert-manager", "moto"] {
            assert!(!tools_of(&core).contains(&large), "{large}");
        }
    }

    #[test]
    fn a_change_runs_the_quick_suites_and_those_of_edited_tests() {
        let (now, later) = split_affected(&["mvcc", "e2e"].into(), &["mvcc"].into());
        assert_eq!(names(&now), ["fast", "api"]);
        assert_eq!(names(&later), ["store"]);
        let (now, later) = split_affected(&["e2e"].into(), &["e2e"].into());
        assert_eq!(names(&now), ["store"]);
        assert!(later.is_empty());
    }

    /// The package `e2e` in `fast` would run twice, or without its tools.
    #[test]
    fn the_profile_fast_leaves_out_the_packages_of_the_other_suites() {
        let config = include_str!("../../.config/nextest.toml");
        let filter = |suite: &str| {
            let (_, profile) = config.split_once(&format!("[profile.{suite}]\n")).expect(suite);
            profile.lines().find(|line| line.starts_with("default-filter")).expect(suite)
        };
        for suite in SUITES.iter().chain([&API]) {
            for package in suite.packages {
                assert!(filter(suite.name).contains(package), "{}: {package}", suite.name);
                assert!(filter("fast").contains(&format!("package({package})")), "{package}");
            }
        }
    }
}
