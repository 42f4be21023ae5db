//! Runs the functions of etcd's suites and evaluates their output.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::{quorate, report_skipped_test, tool};

use crate::etcd_suites::{Suite, lock_ports, module, publish};

/// Time limit of a Go function, after which Go prints all goroutines and exits. The longest
/// function, TestMemberAdd, takes two minutes, most of which it sleeps.
const TIMEOUT: &str = "5m";

/// Reasons for which a subtest may skip itself. Any other reason is a failure.
const MAY_SKIP: [&str; 3] = [
    "RangeStream is not supported by this cluster",
    "Skipping test for single-member cluster",
    "options not supported by RangeStream",
];

const MISSING: &str = "the suite is not built; run `make tools`";

/// Tests that etcd runs against any kind of cluster.
pub(crate) const COMMON: Suite = Suite {
    name: "common",
    program: "etcd-common-test",
};

/// Whether to run all functions in all configurations.
pub(crate) fn whole() -> bool {
    std::env::var("QUORATE_COMMON").is_ok_and(|value| value == "whole")
}

impl Suite {
    /// Panics if a function of the suite for which `is_relevant` returns true is neither in `run` nor
    /// in `later.toml`.
    pub(crate) fn assert_complete(
        &self,
        test: &str,
        run: &[&str],
        later: &BTreeSet<String>,
        is_relevant: impl Fn(&str) -> bool,
    ) {
        let Some(suite) = tool(self.program) else {
            return report_skipped_test(test, MISSING);
        };
        let run: BTreeSet<String> = run.iter().map(|&name| name.to_owned()).collect();
        let both: Vec<_> = run.intersection(later).collect();
        assert!(
            both.is_empty(),
            "run, but also listed in later.toml: {both:?}"
        );

        let listed = Command::new(suite)
            .args(["-test.list", "^Test"])
            .output()
            .expect("the suite starts");
        let listed = String::from_utf8_lossy(&listed.stdout);
        let available: BTreeSet<String> = listed
            .lines()
            .filter(|line| line.starts_with("Test") && is_relevant(line))
            .map(str::to_owned)
            .collect();
        let covered: BTreeSet<String> = run.union(later).cloned().collect();
        let missing: Vec<_> = available.difference(&covered).collect();
        let unknown: Vec<_> = covered.difference(&available).collect();
        assert!(
            missing.is_empty(),
            "neither run nor listed in later.toml: {missing:?}"
        );
        assert!(
            unknown.is_empty(),
            "listed, but not in the suite: {unknown:?}"
        );
    }

    /// Runs one function, with `short` only that subtest of it. Panics with the output of the suite
    /// if it fails.
    pub(crate) fn run(&self, function: &str, short: &str) {
        let Some(last_release) = tool("etcd-last-release") else {
            return report_skipped_test(&format!("conformance::{function}"), MISSING);
        };
        if let Err(failure) = self.attempt(function, short, &last_release) {
            panic!("{failure}");
        }
    }

    /// Runs the first one of these functions in `make test`, and all in `make more`. All together
    /// must end within the time limit of a test.
    pub(crate) fn run_group(&self, functions: &[&str]) {
        let count = if whole() { functions.len() } else { 1 };
        for function in &functions[..count] {
            self.run(function, "");
        }
    }

    /// Like [`Suite::run`], with etcd itself as the last release, for functions that compare two
    /// programs.
    pub(crate) fn run_with_etcd(&self, function: &str) {
        let Some(etcd) = tool("etcd") else {
            return report_skipped_test(&format!("conformance::{function}"), MISSING);
        };
        if let Err(failure) = self.attempt(function, "", &etcd) {
            panic!("{failure}");
        }
    }

    /// Fails with the output of the suite.
    fn attempt(&self, function: &str, short: &str, last_release: &Path) -> Result<(), String> {
        let (Some(suite), Some(etcdctl), Some(etcdutl)) =
            (tool(self.program), tool("etcdctl"), tool("etcdutl"))
        else {
            report_skipped_test(&format!("conformance::{function}"), MISSING);
            return Ok(());
        };
        let _ports = lock_ports();
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let node = fs::canonicalize(quorate()).expect("the program was found");
        let last_release = fs::canonicalize(last_release).expect("the program was found");
        for (name, program) in [
            ("etcd", &node),
            ("etcd-last-release", &last_release),
            ("etcdctl", &etcdctl),
            ("etcdutl", &etcdutl),
        ] {
            symlink(program, folder.path().join(name))
                .expect("the temporary directory is writable");
        }
        // The suites look for keys and certificates in `../fixtures`. Without Go, the functions that
        // need them report a missing file.
        let current = folder.path().join("suite");
        fs::create_dir(&current).expect("the temporary directory is writable");
        if let Some(module) = module() {
            symlink(module.join("fixtures"), folder.path().join("fixtures"))
                .expect("the temporary directory is writable");
        }
        let whole = whole();
        let output = Command::new(suite)
            .current_dir(&current)
            .args(["-test.v", "-test.timeout", TIMEOUT])
            .args([
                "-test.run",
                &pattern(function, if whole { "" } else { short }),
            ])
            .arg("-bin-dir")
            .arg(folder.path())
            .output()
            .expect("the suite starts");
        let output_text =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        let results = Results::read(&output_text);
        if whole {
            publish(&format!(
                "{}: {function}: {} cases passed, {} skipped",
                self.name,
                results.passed.len(),
                results.skipped
            ));
        }
        let passed = output.status.success()
            && !results.passed.is_empty()
            && results.skipped == results.skipped_with_reason;
        if passed {
            return Ok(());
        }
        let log = write_log(self.name, function, &output_text);
        Err(format!(
            "{function} ended with {}: {} cases passed, {} of {} skipped cases had a known reason\n\
             {}\nfull output: {}",
            output.status,
            results.passed.len(),
            results.skipped_with_reason,
            results.skipped,
            extract(&output_text),
            log.display()
        ))
    }
}

/// Returns `^TestCompact$/^Physical$` for `TestCompact` and `Physical`.
fn pattern(function: &str, short: &str) -> String {
    let whole = |part: &str| format!("^{part}$");
    let mut parts = vec![whole(function)];
    parts.extend(short.split('/').filter(|part| !part.is_empty()).map(whole));
    parts.join("/")
}

/// The results in the output of a suite. A case is a test without subtests.
#[derive(Debug, Default)]
struct Results {
    passed: Vec<String>,
    skipped: usize,
    skipped_with_reason: usize,
}

impl Results {
    fn read(output: &str) -> Results {
        let named = |result: &str| -> Vec<String> {
            output
                .lines()
                .filter_map(|line| line.trim_start().strip_prefix(result))
                .map(|rest| {
                    rest.rsplit_once(" (")
                        .map_or(rest, |(name, _)| name)
                        .to_owned()
                })
                .collect()
        };
        let all = named("--- PASS: ");
        let skipped = named("--- SKIP: ");
        let is_case = |name: &String| {
            let below = format!("{name}/");
            all.iter()
                .chain(&skipped)
                .all(|other| !other.starts_with(&below))
        };
        Results {
            passed: all.iter().filter(|name| is_case(name)).cloned().collect(),
            skipped: skipped.len(),
            skipped_with_reason: output
                .lines()
                .filter(|line| MAY_SKIP.iter().any(|reason| line.ends_with(reason)))
                .count(),
        }
    }
}

/// The lines that report failures. The logs of the members between them are long.
fn extract(output: &str) -> String {
    const LINES_MAX: usize = 100;
    let is_failure = |line: &&str| {
        let line = line.trim_start();
        ["--- FAIL", "Error", "panic:", "match not found"]
            .iter()
            .any(|word| line.starts_with(word))
            || line.contains("_test.go:")
            || line.contains("cluster.go:")
    };
    output
        .lines()
        .filter(is_failure)
        .take(LINES_MAX)
        .collect::<Vec<_>>()
        .join("\n")
}

fn write_log(suite: &str, function: &str, output: &str) -> PathBuf {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{suite}-{function}.log"));
    fs::write(&file, output).expect("the target directory is writable");
    file
}

#[test]
fn patterns_have_the_form_of_go() {
    assert_eq!(pattern("TestAlarm", ""), "^TestAlarm$");
    assert_eq!(pattern("TestA", "b/c d"), "^TestA$/^b$/^c d$");
}

#[test]
fn counts_only_cases_without_subtests() {
    let output = "=== RUN   TestA\n    a_test.go:1: Skipping test for single-member cluster\n\
                --- PASS: TestA (1.00s)\n    --- SKIP: TestA/one (0.00s)\n    --- PASS: TestA/two (1.00s)\n";
    let results = Results::read(output);
    assert_eq!(results.passed, ["TestA/two"]);
    assert_eq!((results.skipped, results.skipped_with_reason), (1, 1));
    // A function whose cases were all skipped has no passed case.
    let output = "--- PASS: TestA (1.00s)\n    --- SKIP: TestA/one (0.00s)\n";
    assert!(Results::read(output).passed.is_empty());
}
