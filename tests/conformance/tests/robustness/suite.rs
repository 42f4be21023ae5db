//! Runs a function of the suite, and reports which failpoint fired in each of its cases.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use testkit::{quorate, tool};

use crate::etcd_suites::{Suite, lock_ports, module, publish};

/// Time limit of a function, after which Go prints all goroutines and exits. A case takes from 10 s
/// to six minutes, and a function has at most ten.
const TIMEOUT: &str = "1h";

pub(crate) const ROBUSTNESS: Suite = Suite {
    name: "robustness",
    program: "etcd-robustness-test",
};

/// A case of `TestHTTPHealthHandler` that is left out, because it expects that a slow write blocks
/// reads.
pub(crate) const BLOCKED_READS: &str =
    "^TestHTTPHealthHandler$/^slow_buffer_write_back_with_auth_enabled$";

/// Runs functions, separated by `|`. Panics if one of their cases fails or is skipped.
pub(crate) fn run(suite: &Suite, functions: &str) {
    let program = |name: &str| {
        tool(name).unwrap_or_else(|| {
            panic!("{name} is missing; run `cargo xtask more etcd-regressions`, which builds it")
        })
    };
    let _ports = lock_ports();
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    for (name, file) in [
        ("etcd", quorate()),
        ("etcd-last-release", program("etcd-last-release")),
        ("etcdctl", program("etcdctl")),
        ("etcdutl", program("etcdutl")),
    ] {
        let file = fs::canonicalize(file).expect("the program was found");
        symlink(file, folder.path().join(name)).expect("the temporary directory is writable");
    }
    let results = Path::new(env!("CARGO_TARGET_TMPDIR")).join(suite.name);
    fs::create_dir_all(&results).expect("the target directory is writable");
    let first = functions.split('|').next().unwrap_or_default();
    let log = results.join(format!("{first}.log"));
    let output = File::create(&log).expect("the target directory is writable");
    let module = module().expect("go, which has built the suite, returns the folder of its module");
    let status = Command::new(program(suite.program))
        // The suite finds its certificates at ../fixtures.
        .current_dir(module.join(suite.name))
        .args(["-test.v", "-test.timeout", TIMEOUT])
        .args(["-test.run", &format!("^({functions})$")])
        .args(["-test.skip", BLOCKED_READS])
        .arg("-bin-dir")
        .arg(folder.path())
        // For each failed case, its history and the data directories.
        .env("RESULTS_DIR", &results)
        .stdout(
            output
                .try_clone()
                .expect("the descriptor can be duplicated"),
        )
        .stderr(output)
        .status()
        .expect("the suite starts");
    let output = fs::read(&log).expect("the log was written");
    let cases = Case::all(&String::from_utf8_lossy(&output));
    let report: Vec<String> = cases.iter().map(Case::to_string).collect();
    let report = report.join("\n");
    publish(&report);
    let passed = |case: &Case| case.result == "PASS";
    assert!(
        status.success() && !cases.is_empty() && cases.iter().all(passed),
        "{functions} ended with {status}:\n{report}\nfull output: {}",
        log.display()
    );
}

/// A test without subtests.
#[derive(Debug, PartialEq)]
struct Case {
    name: String,
    /// `PASS`, `FAIL` or `SKIP`.
    result: String,
    duration: String,
    /// What the suite did to the cluster; `None` if that failed, or if the suite does not report it.
    failpoint: Option<String>,
}

impl std::fmt::Display for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Case {
            name,
            result,
            duration,
            failpoint,
        } = self;
        write!(f, "{result} {name}, {duration}")?;
        match failpoint {
            Some(failpoint) => write!(f, ", fired {failpoint}"),
            None => Ok(()),
        }
    }
}

impl Case {
    fn all(output: &str) -> Vec<Case> {
        let mut cases: Vec<Case> = Vec::new();
        let mut running = "";
        // By test. A repeated test replaces its entry before its result is printed.
        let mut fired = BTreeMap::new();
        let mut parent = String::new();
        for line in output.lines() {
            if let Some(name) = line.strip_prefix("=== RUN   ") {
                running = name;
            } else if let Some((_, fields)) = line.split_once("Finished triggering failpoint") {
                // zap's fields: {"failpoint": "beforeCommit=panic"}
                fired.insert(running, fields.split('"').nth(3).unwrap_or_default());
            } else if let Some((result, name, duration)) = result(line) {
                // Go prints a test directly before its subtests.
                if name.starts_with(&parent) && !parent.is_empty() {
                    cases.pop();
                }
                parent = format!("{name}/");
                cases.push(Case {
                    name: name.to_owned(),
                    result: result.to_owned(),
                    duration: duration.to_owned(),
                    failpoint: fired.remove(name).map(str::to_owned),
                });
            }
        }
        cases
    }
}

/// Parses `--- PASS: TestA/b (1.00s)`.
fn result(line: &str) -> Option<(&str, &str, &str)> {
    let (result, rest) = line.trim_start().strip_prefix("--- ")?.split_once(": ")?;
    let (name, duration) = rest.rsplit_once(" (")?;
    Some((result, name, duration.trim_end_matches(')')))
}

#[test]
fn a_case_has_its_result_and_the_failpoint_that_fired() {
    let output = "=== RUN   TestA\n=== RUN   TestA/b\n=== RUN   TestA/b/c=panic\n    \
                  logger.go:146: INFO\tFinished triggering failpoint\t{\"failpoint\": \"c=panic\"}\n\
                  === RUN   TestA/d\n--- FAIL: TestA (3.00s)\n    --- PASS: TestA/b (2.00s)\n        \
                  --- PASS: TestA/b/c=panic (2.00s)\n    --- SKIP: TestA/d (1.00s)\n";
    let cases: Vec<String> = Case::all(output).iter().map(Case::to_string).collect();
    assert_eq!(
        cases,
        [
            "PASS TestA/b/c=panic, 2.00s, fired c=panic",
            "SKIP TestA/d, 1.00s"
        ]
    );
}
