//! Selects the functions of a suite, runs several of them at once, and reports the results.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use conformance::{Case, publish};
use testkit::report_skipped_test;

use crate::exceptions::{Exceptions, Verdict, is_in};
use crate::sandbox::{Layout, Sandbox};

/// A function that is inconclusive this often has failed. One that relies on the 100 ms for which etcd
/// delays old events loses its race about every other time.
const ATTEMPTS_MAX: u32 = 50;

/// A Go package of tests. Its lists only affect when a function runs: one that is in none of them runs
/// in `make test-all` too, unless the whole suite is only in `make more`. A name that ends with `*`
/// stands for all functions that begin with it.
pub(crate) struct Suite {
    /// The name in `exceptions.yaml` and in the output.
    pub name: &'static str,
    /// The tool that `go test -c` has built.
    pub program: &'static str,
    /// Fails with the reason why the suite cannot run on this machine.
    pub layout: fn() -> Result<Layout, String>,
    /// Functions that run at once for each core. Those of etcd wait most of the time, for elections
    /// and for members to count as connected; with too many of them, their time limits expire.
    pub at_once_per_core: usize,
    /// Functions that take too long for `make test-all`, the longest first, as they are started. If a
    /// subtest follows the name (`TestA/b`), `make test-all` runs that subtest.
    pub long: &'static [&'static str],
    /// Functions that measure times or need all cores. They run one at a time after the others, and
    /// not in `make test-all`.
    pub alone: &'static [&'static str],
}

/// The result of a function.
struct Report {
    verdicts: Vec<Verdict>,
    /// What has not ended as expected, with the lines of the output that explain it.
    problems: Vec<String>,
}

/// Runs the functions that `QUORATE_ETCD_TESTS` selects, one suite after the other. Panics if one does
/// not end as expected.
pub(crate) fn run(suites: &[Suite]) {
    let ran: Vec<Vec<Report>> = suites.iter().filter_map(Suite::run).collect();
    if ran.is_empty() {
        return;
    }
    let reports: Vec<Report> = ran.into_iter().flatten().collect();
    let names: Vec<&str> = suites.iter().map(|suite| suite.name).collect();
    assert!(!reports.is_empty(), "QUORATE_ETCD_TESTS matches no function of {names:?}");
    let problems: Vec<String> = reports.into_iter().flat_map(|report| report.problems).collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

impl Suite {
    /// `None` if the suite cannot run on this machine.
    fn run(&self) -> Option<Vec<Report>> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let member = variable("QUORATE_ETCD_PROGRAM");
        let test = format!("conformance::functions_of_{}", self.name);
        let sandbox = match Sandbox::new(self.program, self.layout, member.as_deref()) {
            Ok(sandbox) => sandbox,
            Err(reason) => {
                report_skipped_test(&test, &reason);
                return None;
            }
        };
        let exceptions = Exceptions::read(self.name, member.is_some());
        let all = sandbox.functions(".");
        self.assert_names_exist(&all, &exceptions);
        let (together, alone) = match variable("QUORATE_ETCD_TESTS").as_deref() {
            None => (self.slice(&all), Vec::new()),
            Some("all") => self.order(all),
            Some(pattern) => self.order(sandbox.functions(pattern)),
        };

        let start = Instant::now();
        let run = |test: &str| self.run_one(test, &sandbox, &exceptions);
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let mut reports = in_parallel(&together, self.at_once_per_core * cores, run);
        reports.extend(alone.iter().map(|test| run(test)));
        if reports.is_empty() {
            return Some(reports);
        }

        let functions: Vec<Verdict> = reports.iter().map(Report::verdict).collect();
        let cases: Vec<Verdict> =
            reports.iter().flat_map(|report| report.verdicts.clone()).collect();
        publish(&format!(
            "{name}: {} functions in {:.0} s: {}\n{name}: {} cases: {}",
            functions.len(),
            start.elapsed().as_secs_f64(),
            count(&functions),
            cases.len(),
            count(&cases),
            name = self.name,
        ));
        // The etcd of the tools never has failpoints.
        if cases.contains(&Verdict::NeedsFailpoints) && member.is_none() {
            let reason = "some cases need a build with failpoints; run `make more SUITES=etcd-e2e`";
            report_skipped_test(&test, reason);
        }
        Some(reports)
    }

    fn assert_names_exist(&self, all: &[String], exceptions: &Exceptions) {
        let scheduled = self.long.iter().chain(self.alone).copied();
        let unknown: Vec<&str> = scheduled
            .chain(exceptions.tests())
            .filter(|entry| !all.iter().any(|function| names(entry, function)))
            .collect();
        assert!(unknown.is_empty(), "not in the suite: {unknown:?}");
    }

    /// The functions and subtests of `make test-all`.
    fn slice(&self, all: &[String]) -> Vec<String> {
        let subtests = self.long.iter().filter(|entry| entry.contains('/'));
        let quick = all.iter().filter(|function| {
            position(self.long, function).is_none() && position(self.alone, function).is_none()
        });
        let subtests = subtests.map(|&test| test.to_owned());
        subtests.chain(quick.cloned()).collect()
    }

    /// The functions that run together, the longest first, and those that run alone.
    fn order(&self, mut functions: Vec<String>) -> (Vec<String>, Vec<String>) {
        functions.sort_by_key(|function| position(self.long, function).unwrap_or(usize::MAX));
        let functions = functions.into_iter();
        functions.partition(|function| position(self.alone, function).is_none())
    }

    /// Runs a function or a subtest and prints one line. Its log is kept only if it has failed.
    fn run_one(&self, test: &str, sandbox: &Sandbox, exceptions: &Exceptions) -> Report {
        if exceptions.excludes(test) {
            publish(&format!("{}: {test}: listed, not run", self.name));
            return Report { verdicts: vec![Verdict::Listed], problems: Vec::new() };
        }
        let name = format!("{}-{}.log", self.name, function_of(test));
        let log = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let start = Instant::now();
        let mut attempts = 0;
        let (status, output) = loop {
            let status = sandbox.run(test, &log);
            let output = fs::read(&log).expect("the log was written");
            let output = String::from_utf8_lossy(&output).into_owned();
            attempts += 1;
            if attempts == ATTEMPTS_MAX || !exceptions.is_inconclusive(&Case::all(&output)) {
                break (status, output);
            }
            publish(&format!("{}: {test}: inconclusive, runs again", self.name));
        };
        let mut report = Report::new(test, &output, exceptions);
        if report.problems.is_empty() {
            fs::remove_file(&log).expect("the target directory is writable");
        } else {
            let end = format!("{test} ended with {status}; its output: {}", log.display());
            report.problems.push(end);
        }
        publish(&format!(
            "{}: {test}: {} ({:.0} s)",
            self.name,
            count(&report.verdicts),
            start.elapsed().as_secs_f64()
        ));
        report
    }
}

impl Report {
    /// Judges the output of a function. Its exit status is not used: that is also 1 if the function
    /// has passed, but has stopped a member without waiting for the end of its output.
    fn new(test: &str, output: &str, exceptions: &Exceptions) -> Report {
        let mut report = Report { verdicts: Vec::new(), problems: Vec::new() };
        let cases = Case::all(output);
        for case in &cases {
            match exceptions.judge(case) {
                Ok(verdict) => report.verdicts.push(verdict),
                Err(problem) => report.fail(format!("{problem}\n{}", extract(&case.output))),
            }
        }
        if !output.lines().any(|line| line == "PASS" || line == "FAIL") {
            report.fail(format!("{test} has crashed or hung\n{}", extract(output)));
            return report;
        }
        // Go reports no error if a pattern matches no subtest.
        let listed = exceptions.tests().filter(|listed| is_in(listed, test));
        for expected in listed.chain([test]).collect::<BTreeSet<_>>() {
            if !cases.iter().any(|case| is_in(&case.name, expected)) {
                report.fail(format!("{expected} has not run; correct its name"));
            }
        }
        report
    }

    fn fail(&mut self, problem: String) {
        self.verdicts.push(Verdict::Failed);
        self.problems.push(problem);
    }

    fn verdict(&self) -> Verdict {
        *self.verdicts.iter().max().expect("no case is a failure")
    }
}

/// Calls `run` for each test, in their order, on `threads` threads.
fn in_parallel(
    tests: &[String],
    threads: usize,
    run: impl Fn(&str) -> Report + Sync,
) -> Vec<Report> {
    let queue = Mutex::new(tests.iter());
    let next = || queue.lock().expect("no thread panics with the lock").next();
    let work = || std::iter::from_fn(next).map(|test| run(test)).collect::<Vec<_>>();
    thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let threads = threads.into_iter();
        threads.flat_map(|thread| thread.join().expect("the functions can be started")).collect()
    })
}

fn position(list: &[&str], function: &str) -> Option<usize> {
    list.iter().position(|entry| names(entry, function))
}

/// Whether an entry of a list names this function or one of its subtests.
fn names(entry: &str, function: &str) -> bool {
    match entry.strip_suffix('*') {
        Some(prefix) => function.starts_with(prefix),
        None => function_of(entry) == function,
    }
}

fn function_of(test: &str) -> &str {
    test.split_once('/').map_or(test, |(function, _)| function)
}

/// For example `5 passed, 1 listed`.
fn count(verdicts: &[Verdict]) -> String {
    let counts = [
        (Verdict::Passed, "passed"),
        (Verdict::NotApplicable, "not applicable"),
        (Verdict::Listed, "listed"),
        (Verdict::NeedsFailpoints, "not run without failpoints"),
        (Verdict::Failed, "FAILED"),
    ]
    .into_iter()
    .filter_map(|(kind, words)| {
        let count = verdicts.iter().filter(|verdict| **verdict == kind).count();
        (count > 0).then(|| format!("{count} {words}"))
    });
    counts.collect::<Vec<_>>().join(", ")
}

/// The last messages of a test. The logs of the framework and the stacks between them are long.
fn extract(output: &str) -> String {
    /// The indentation of the further lines of an error of testify.
    const CONTINUED: &str = "\t            \t";
    const LINES_MAX: usize = 8;
    const LINE_CHARACTERS_MAX: usize = 400;
    let is_message = |line: &&str| {
        ["_test.go:", "Error:", "Messages:", "panic:", CONTINUED]
            .iter()
            .any(|word| line.contains(word))
            && !line.contains(" +0x")
    };
    let lines: Vec<&str> = output.lines().filter(is_message).collect();
    let shorten = |line: &&str| {
        let line: String = line.trim().chars().take(LINE_CHARACTERS_MAX).collect();
        format!("    {line}")
    };
    let last = lines[lines.len().saturating_sub(LINES_MAX)..].iter();
    last.map(shorten).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_function_fails_if_it_crashes_or_an_expected_subtest_does_not_run() {
    let list = "entries: [{tests: [TestB/gone], outcome: fail, output: x, reason: y}]";
    let exceptions: Exceptions = serde_yaml::from_str(list).expect("the list is valid");
    let verdict = |test, output| Report::new(test, output, &exceptions).verdict();
    let passed = "--- PASS: TestA (1.00s)\nPASS\n";
    assert_eq!(verdict("TestA", passed), Verdict::Passed);
    for (test, output) in [
        ("TestA", "=== RUN   TestA\npanic: test timed out after 6m0s\n"),
        ("TestA", "--- PASS: TestA (1.00s)\npanic: in a goroutine\n"),
        ("TestA", "testing: warning: no tests to run\nPASS\n"),
        ("TestA/renamed", passed),
        ("TestB", "--- PASS: TestB (1.00s)\nPASS\n"),
    ] {
        assert_eq!(verdict(test, output), Verdict::Failed, "{test}: {output}");
    }
}
