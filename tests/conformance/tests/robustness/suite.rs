//! Runs a function of the suite, and reports which failpoint fired in each of its cases.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use conformance::{Case, Outcome, module, publish};
use testkit::{quorate, tool};

/// Time limit of a function, after which Go prints all goroutines and exits. A case takes from 10 s
/// to six minutes, and a function has at most ten.
const TIMEOUT: &str = "1h";

/// Runs a function. Panics if one of its cases fails or is skipped.
pub(crate) fn run(function: &str) {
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
    let results = Path::new(env!("CARGO_TARGET_TMPDIR")).join("robustness");
    fs::create_dir_all(&results).expect("the target directory is writable");
    let log = results.join(format!("{function}.log"));
    let output = File::create(&log).expect("the target directory is writable");
    let module = module().expect("go, which has built the suite, returns the folder of its module");
    let status = Command::new(program("etcd-robustness-test"))
        // The suite finds its certificates at ../fixtures.
        .current_dir(module.join("robustness"))
        .args(["-test.v", "-test.timeout", TIMEOUT])
        .args(["-test.run", &format!("^{function}$")])
        .arg("-bin-dir")
        .arg(folder.path())
        // For each failed case, its history and the data directories.
        .env("RESULTS_DIR", &results)
        .stdout(output.try_clone().expect("the descriptor can be duplicated"))
        .stderr(output)
        .status()
        .expect("the suite starts");
    let output = fs::read(&log).expect("the log was written");
    let cases = Case::all(&String::from_utf8_lossy(&output));
    let report: Vec<String> = cases.iter().map(describe).collect();
    let report = report.join("\n");
    publish(&report);
    let passed = |case: &Case| case.outcome == Outcome::Pass;
    assert!(
        status.success() && !cases.is_empty() && cases.iter().all(passed),
        "{function} ended with {status}:\n{report}\nfull output: {}",
        log.display()
    );
}

/// Locks the ports of the suite, which are fixed and begin at 20000. So only one function runs at
/// a time, even if two test processes run on one machine. Closing the file releases the lock.
fn lock_ports() -> File {
    let file = std::env::temp_dir().join("quorate-common-ports.lock");
    let file = File::create(&file)
        .unwrap_or_else(|error| panic!("cannot create {}: {error}", file.display()));
    file.lock().expect("the temporary directory supports locks");
    file
}

/// The result of a case, and what the suite did to the cluster, if it reports that.
fn describe(case: &Case) -> String {
    let result = format!("{:?} {}, {}", case.outcome, case.name, case.duration);
    let fired = case.output.split_once("Finished triggering failpoint");
    // zap's fields: {"failpoint": "beforeCommit=panic"}
    match fired.and_then(|(_, fields)| fields.split('"').nth(3)) {
        Some(failpoint) => format!("{result}, fired {failpoint}"),
        None => result,
    }
}

#[test]
fn a_case_has_its_result_and_the_failpoint_that_fired() {
    let output = "=== RUN   TestA\n=== RUN   TestA/b\n=== RUN   TestA/b/c=panic\n    \
                  logger.go:146: INFO\tFinished triggering failpoint\t{\"failpoint\": \"c=panic\"}\n\
                  === RUN   TestA/d\n--- FAIL: TestA (3.00s)\n    --- PASS: TestA/b (2.00s)\n        \
                  --- PASS: TestA/b/c=panic (2.00s)\n    --- SKIP: TestA/d (1.00s)\n";
    let cases: Vec<String> = Case::all(output).iter().map(describe).collect();
    assert!(cases.contains(&"Pass TestA/b/c=panic, 2.00s, fired c=panic".to_owned()));
    assert!(cases.contains(&"Skip TestA/d, 1.00s".to_owned()));
}
