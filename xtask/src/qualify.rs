//! `qualify`: runs everything that a release must pass, and records each pass (passes.rs).
//!
//! Only a whole suite counts: all its rounds, without a budget and without a skipped test. The table
//! is written after each pass, so the next run continues with the suites that have not passed on
//! this code. A failure does not stop the other suites.

use std::time::{Duration, Instant};

use crate::passes::{self, Pass, Passes};
use crate::readers::Runs;
use crate::{Result, git, more, steps};

/// A suite that consists of targets of `make`.
struct MakeSuite {
    /// In the table.
    name: &'static str,
    targets: &'static [&'static str],
    runs: Runs,
}

const fn suite(name: &'static str, targets: &'static [&'static str], runs: Runs) -> MakeSuite {
    MakeSuite { name, targets, runs }
}

const BEFORE_LONG_SUITES: &[MakeSuite] = &[suite("test-all", &["test-all"], Runs::Everything)];
const AFTER_LONG_SUITES: &[MakeSuite] = &[
    suite("test-profiles", &["test-profiles"], Runs::Only(&["e2e"])),
    // These two are commands of the member's program.
    suite("bench", &["bench"], Runs::Only(&[])),
    suite("bench-size", &["bench-size"], Runs::Only(&[])),
    suite("bench-faults", &["bench-faults"], Runs::Only(&["faults"])),
    suite("bench-backup", &["bench-backup"], Runs::Only(&["kubetest"])),
    suite("bench-operator", &["bench-operator"], Runs::Only(&["kubetest"])),
    // The other half of `make test-kube` consists of long suites, which have their own rows.
    suite("test-kube", &["kube-scenarios"], Runs::Only(&["kubecluster"])),
    suite("test-release", &["release", "test-release"], Runs::Only(&["release"])),
];

/// Variables of the tests that do not change what they check.
const HARMLESS_VARIABLES: &[&str] =
    &["QUORATE_TESTS", "QUORATE_KUBE_DIR", "QUORATE_KUBE_NO_INSTALL"];

/// The length of a commit hash in the table, as in `quorate --version`.
const HASH_DIGITS: usize = 10;

/// `cargo xtask qualify [SUITE..]`
pub(crate) fn command(chosen: &[String]) -> Result<()> {
    let all = names();
    if let Some(unknown) = chosen.iter().find(|name| !all.contains(&name.as_str())) {
        return Err(format!("unknown suite {unknown:?}, expected {}", all.join(", ")));
    }
    let variables = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    if let Some(variable) = variables.into_iter().find(|name| changes_tests(name)) {
        return Err(format!("{variable} is set, which can change what the tests check; unset it"));
    }
    let mut commit = git::commit().ok_or("a pass belongs to a commit; run this in a clone")?;
    commit.truncate(HASH_DIGITS);
    is_checked_out(&commit, Runs::Everything)?;

    let wanted: Vec<&str> = match chosen {
        [] => all.clone(),
        _ => chosen.iter().map(String::as_str).collect(),
    };
    let has_passed =
        |passes: &Passes, suite: &str| passes.of(suite).is_some_and(|pass| pass.holds(runs(suite)));
    let mut failed = Vec::new();
    // Every time: it is short, and reads the pages whose changes do not invalidate a pass.
    if chosen.is_empty() && make("check", &["check"]).is_err() {
        failed.push("check");
    }
    for suite in wanted {
        if has_passed(&Passes::read()?, suite) {
            println!("== qualify: {suite} has already passed on this code");
            continue;
        }
        println!("== qualify: {suite}");
        let runs = runs(suite);
        is_checked_out(&commit, runs)?;
        let written = passes::write_times(runs)?;
        let result = run(suite);
        // The result of a suite during which the code changed belongs to no commit.
        is_checked_out(&commit, runs)?;
        let written_now = passes::write_times(runs)?;
        let rewritten = written.iter().find(|(file, time)| written_now.get(*file) != Some(time));
        let result = match rewritten {
            Some((file, _)) => Err(format!("{file} was written while the suite ran")),
            None => result,
        };
        match result {
            Ok(took) => {
                println!("== qualify: {suite} passed in {}", passes::duration(took));
                let pass = Pass { commit: commit.clone(), took };
                passes::update(&passes::path(), &all, |passes| passes.record(suite, pass))?;
            }
            Err(error) => {
                println!("== qualify: {suite} failed: {error}");
                failed.push(suite);
            }
        }
    }
    let passes = Passes::read()?;
    let open: Vec<&str> = all.iter().copied().filter(|suite| !has_passed(&passes, suite)).collect();
    println!(
        "\nqualify: {} of {} suites have passed on this code",
        all.len() - open.len(),
        all.len()
    );
    if !open.is_empty() {
        println!("qualify: not passed: {}", open.join(", "));
    }
    if failed.is_empty() {
        return Ok(());
    }
    let commands: Vec<String> = failed.iter().map(|suite| repeat_command(suite)).collect();
    Err(format!("failed: {}; repeat with {}", failed.join(", "), commands.join(", ")))
}

/// The command that runs a suite again, also with uncommitted changes.
fn repeat_command(suite: &str) -> String {
    match make_suite(suite) {
        Some(found) => format!("`make {}`", found.targets.join(" ")),
        None if suite == "check" => "`make check`".to_owned(),
        None => format!("`make more SUITES={suite}`"),
    }
}

/// `None` for a long suite.
fn make_suite(name: &str) -> Option<&'static MakeSuite> {
    BEFORE_LONG_SUITES.iter().chain(AFTER_LONG_SUITES).find(|suite| suite.name == name)
}

fn runs(suite: &str) -> Runs {
    let of_make = make_suite(suite).map(|found| found.runs);
    of_make.or_else(|| more::runs(suite)).unwrap_or(Runs::Everything)
}

/// All suites, in the order of a run and of the table.
pub(crate) fn names() -> Vec<&'static str> {
    let of = |suites: &'static [MakeSuite]| suites.iter().map(|suite| suite.name);
    of(BEFORE_LONG_SUITES).chain(more::names()).chain(of(AFTER_LONG_SUITES)).collect()
}

/// For `tidy`: the table has a row for each suite, and no other.
pub(crate) fn check_table() -> Result<Option<String>> {
    let page = Passes::read()?.page(&names());
    let is_current = std::fs::read_to_string(passes::path()).is_ok_and(|text| text == page);
    Ok((!is_current).then(|| {
        format!(
            "{} does not list the current suites; run `cargo xtask bless reference`",
            passes::FILE
        )
    }))
}

/// Adds the rows of new suites, and removes those of deleted ones.
pub(crate) fn update_table() -> Result<()> {
    passes::update(&passes::path(), &names(), |_| {})
}

fn changes_tests(variable: &str) -> bool {
    let is_of_tests = variable.starts_with("QUORATE_") || variable.starts_with("PROPTEST_");
    is_of_tests && !HARMLESS_VARIABLES.contains(&variable)
}

fn is_checked_out(commit: &str, suite: Runs) -> Result<()> {
    match passes::changed_code(commit, suite)?.first() {
        None => Ok(()),
        Some(file) => Err(format!(
            "{file} is new or has changed since the commit {commit}, to which the passes belong; \
             commit or undo that, and run `make qualify` again"
        )),
    }
}

fn run(suite: &str) -> Result<Duration> {
    match make_suite(suite) {
        Some(found) => make(suite, found.targets),
        None => more::whole(suite),
    }
}

fn make(name: &str, targets: &[&str]) -> Result<Duration> {
    let start = Instant::now();
    let mut make = steps::in_workspace("make".as_ref());
    // The arguments of `make qualify` must not reach these targets: ARGS=--quick would shorten them.
    for variable in ["MAKEFLAGS", "MFLAGS", "ARCHITECTURES", "ARGS", "IMAGES", "SUITES"] {
        make.env_remove(variable);
    }
    steps::step(name, make.env("QUORATE_TESTS", "all").args(targets))?;
    Ok(start.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_that_tests_or_measures_is_a_part() {
        let makefile = include_str!("../../Makefile");
        let defined: Vec<&str> =
            makefile.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
        let suites = BEFORE_LONG_SUITES.iter().chain(AFTER_LONG_SUITES);
        for target in suites.flat_map(|suite| suite.targets) {
            assert!(defined.contains(target), "the Makefile has no target {target}");
        }
        let names = names();
        for target in defined {
            // `test-all` contains the tests of `test` and `test-changed`.
            let is_part = target.starts_with("bench") || target.starts_with("test-");
            assert!(!is_part || target == "test-changed" || names.contains(&target), "{target}");
        }
    }

    #[test]
    fn suites_have_different_names() {
        let names = names();
        let different: std::collections::BTreeSet<_> = names.iter().collect();
        assert_eq!(different.len(), names.len());
    }

    #[test]
    fn variables_that_can_shorten_a_suite_are_rejected() {
        for variable in ["QUORATE_MIGRATION_MB", "QUORATE_BIN", "PROPTEST_CASES"] {
            assert!(changes_tests(variable), "{variable}");
        }
        assert!(!changes_tests("QUORATE_TESTS") && !changes_tests("PATH"));
    }
}
