//! Runs a selection of tests, and counts what passed, failed and was skipped.
//!
//! nextest selects the tests, and runs each in a process of its own (`each_process`). Only the
//! operator's tests, which share an API server, run in one process (`one_process`).
//!
//! Rust's tests cannot skip themselves. A test that cannot run therefore appends the line
//! `name<TAB>reason` to the file that `QUORATE_SKIPPED_FILE` names, and returns.

mod each_process;
mod one_process;

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::build::Built;
use crate::nextest::{self, Test};
use crate::{Result, paths};

/// The filterset that leaves the selection to the profile.
pub(crate) const ALL: &str = "all()";

/// The programs that tests start, and the variables that name them.
const PROGRAMS: [(&str, &str); 3] = [
    ("quorate", "QUORATE_BIN"),
    ("quorate-operator", "QUORATE_OPERATOR_BIN"),
    ("kubectl-quorate", "QUORATE_PLUGIN_BIN"),
];

/// Which tests run, and how.
pub(crate) struct Settings<'a> {
    /// A profile of `.config/nextest.toml`.
    pub(crate) profile: &'a str,
    /// A filterset, which narrows the tests of the profile.
    pub(crate) filter: &'a str,
    /// Replaces the limits of the profile.
    pub(crate) limits: Option<Limits>,
    /// All tests are killed at this time, and count neither as passed nor as failed.
    pub(crate) deadline: Option<Instant>,
    pub(crate) environment: Vec<(String, String)>,
}

#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// How many tests run concurrently.
    pub(crate) at_once: usize,
    /// A test that runs longer is killed, and fails.
    pub(crate) test_max: Duration,
}

/// The result of one run, or the sum of several.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) passed: usize,
    /// For each failed test its name, and the start of its message if that is known.
    pub(crate) failed: Vec<String>,
    pub(crate) skipped: usize,
    /// Why tests were skipped.
    pub(crate) reasons: Vec<String>,
    /// The deadline came before the last test had ended.
    pub(crate) is_interrupted: bool,
}

impl<'a> Settings<'a> {
    /// All tests of a profile, with its limits.
    pub(crate) fn of(profile: &'a str) -> Self {
        Settings { profile, filter: ALL, limits: None, deadline: None, environment: Vec::new() }
    }

    fn is_past_deadline(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }
}

impl Outcome {
    /// Adds the result of another run.
    pub(crate) fn add(&mut self, other: Outcome) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.skipped += other.skipped;
        for reason in other.reasons {
            // Each round of a long suite skips the same tests.
            if !self.reasons.contains(&reason) {
                self.reasons.push(reason);
            }
        }
        self.is_interrupted |= other.is_interrupted;
    }

    /// Fails if a test has failed or, with `all_or_fail`, was skipped.
    pub(crate) fn verdict(&self, all_or_fail: bool) -> Result<()> {
        if !self.failed.is_empty() {
            return Err(format!("{} tests failed", self.failed.len()));
        }
        if all_or_fail && self.skipped > 0 {
            return Err("QUORATE_TESTS=all is set, but tests were skipped".into());
        }
        Ok(())
    }
}

/// The tests of a profile that match a filterset.
pub(crate) fn list(built: &Built, profile: &str, filter: &str) -> Result<Vec<Test>> {
    nextest::list(&Files::new(built)?.programs(), profile, filter)
}

/// Runs the tests, and prints the output of those that fail and the figures that they measure.
///
/// # Errors The tests could not be started. A failed test is not an error.
pub(crate) fn run(built: &Built, mut settings: Settings<'_>) -> Result<Outcome> {
    let files = Files::new(built)?;
    let skipped_file = files.0.join("skipped");
    let figures_file = files.0.join("figures");
    let programs = PROGRAMS
        .iter()
        .filter_map(|(name, variable)| Some((*variable, built.binaries.get(*name)?.clone())));
    let others = [
        ("QUORATE_TOOLS", paths::tools_dir()),
        ("QUORATE_SKIPPED_FILE", skipped_file.clone()),
        ("QUORATE_FIGURES", figures_file.clone()),
    ];
    for (variable, path) in programs.chain(others) {
        settings.environment.push((variable.to_owned(), path.display().to_string()));
    }

    let tests = nextest::list(&files.programs(), settings.profile, settings.filter)?;
    let (ignored, tests): (Vec<Test>, Vec<Test>) =
        tests.into_iter().partition(|test| test.is_ignored);
    let (together, alone): (Vec<Test>, Vec<Test>) =
        tests.into_iter().partition(|test| test.program == one_process::PROGRAM);
    let mut outcome = Outcome::default();
    if !alone.is_empty() {
        outcome.add(each_process::run(alone.len(), &settings, &files)?);
    }
    if !together.is_empty() {
        outcome.add(one_process::run(&together, &settings)?);
    }

    // Each of the two files exists only if a test has written to it.
    print!("{}", fs::read_to_string(figures_file).unwrap_or_default());
    let skipped = fs::read_to_string(skipped_file).unwrap_or_default();
    outcome.reasons.extend(skipped.lines().map(|line| line.replacen('\t', ": ", 1)));
    // A skipped test returns without an error, so it was counted as passed.
    outcome.passed = outcome.passed.saturating_sub(outcome.reasons.len());
    outcome.reasons.extend(ignored.iter().map(|test| format!("{}: #[ignore]", test.name)));
    outcome.skipped = outcome.reasons.len();
    Ok(outcome)
}

/// A directory for the files of one run, which is removed afterwards.
struct Files(PathBuf);

impl Files {
    fn new(built: &Built) -> Result<Files> {
        let name = format!("target/nextest/xtask-{}", std::process::id());
        let files = Files(paths::workspace().join(name));
        // A run that was killed may have had the same process ID.
        let _ = fs::remove_dir_all(&files.0);
        fs::create_dir_all(&files.0)
            .and_then(|()| fs::write(files.programs(), &built.tests))
            .map_err(|error| format!("cannot write to {}: {error}", files.0.display()))?;
        Ok(files)
    }

    fn programs(&self) -> PathBuf {
        self.0.join("programs.json")
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_test_is_a_failure_only_if_all_tests_must_run() {
        let passed = Outcome { passed: 3, ..Outcome::default() };
        let skipped = Outcome { skipped: 1, ..Outcome::default() };
        let failed = Outcome { failed: vec!["wal a".into()], ..Outcome::default() };
        assert!(passed.verdict(true).is_ok());
        assert!(skipped.verdict(false).is_ok());
        assert!(skipped.verdict(true).is_err());
        assert!(failed.verdict(false).is_err());
    }
}
