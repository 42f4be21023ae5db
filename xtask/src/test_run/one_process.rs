//! Runs the operator's tests in one process, with Rust's own test harness.
//!
//! They share a control plane, which the first of them starts. Under nextest, each would start its own.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use super::{Limits, Outcome, Settings};
use crate::Result;
use crate::nextest::Test;

/// nextest's ID of the test program.
pub(super) const PROGRAM: &str = "kubetest::operator";

/// For the suite `operator`. Its tests often wait until members have been healthy for five seconds,
/// so many run at once; with 12 they miss their deadlines on a slow machine. The longest takes five
/// minutes.
const LIMITS: Limits = Limits { at_once: 8, test_max: Duration::from_secs(900) };

/// Runs `$@`, and kills its process group when the input closes. That happens however xtask ends,
/// so no member of a test survives.
const UNTIL_INPUT_CLOSES: &str = r#"
exec 3<&0
(read -r _ <&3; kill -9 0) > /dev/null 2>&1 &
exec "$@" < /dev/null 3<&-
"#;

/// Runs tests of one program, and prints its output.
///
/// The harness does not report when a test starts. So the tests count as hanging if none has ended
/// for [`Limits::test_max`].
pub(super) fn run(tests: &[Test], settings: &Settings<'_>) -> Result<Outcome> {
    let limits = settings.limits.unwrap_or(LIMITS);
    let mut child = start(tests, limits, settings)?;
    let lines = lines_of(&mut child);
    let mut open: BTreeSet<&str> = tests.iter().map(|test| test.name.as_str()).collect();
    let mut outcome = Outcome::default();
    let mut hangs_at = Instant::now() + limits.test_max;
    let has_ended = loop {
        let until = settings.deadline.map_or(hangs_at, |deadline| deadline.min(hangs_at));
        let line = match lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(line) => line,
            Err(error) => break error == RecvTimeoutError::Disconnected,
        };
        println!("{line}");
        if line.starts_with("test result: ") {
            // Not the end of the output: a process that a test has left behind may keep it open.
            break true;
        }
        if let Some((name, has_passed)) = result_in(&line)
            && open.remove(name)
        {
            hangs_at = Instant::now() + limits.test_max;
            if has_passed {
                outcome.passed += 1;
            } else {
                outcome.failed.push(format!("{PROGRAM} {name}"));
            }
        }
    };
    // `wait` would close the input, and so kill a program that is about to exit.
    let input = child.stdin.take().filter(|_| has_ended);
    let status = child.wait().map_err(|error| format!("cannot wait for {PROGRAM}: {error}"))?;
    drop(input);

    if status.success() {
        // The output of a test's child process may have hidden a line.
        outcome.passed = tests.len();
    } else if !has_ended && settings.is_past_deadline() {
        outcome.is_interrupted = true;
    } else {
        let reason = if has_ended {
            format!("the program has ended with {status}")
        } else {
            format!("no test has ended for {} s", limits.test_max.as_secs())
        };
        let unfinished = open.iter().map(|name| format!("{PROGRAM} {name}: no result; {reason}"));
        outcome.failed.extend(unfinished);
        if outcome.failed.is_empty() {
            return Err(format!("the tests of {PROGRAM} have passed, but {reason}"));
        }
    }
    Ok(outcome)
}

fn start(tests: &[Test], limits: Limits, settings: &Settings<'_>) -> Result<Child> {
    let Test { file, folder, .. } = &tests[0];
    Command::new("sh")
        .args(["-c", UNTIL_INPUT_CLOSES, "sh"])
        .arg(file)
        .args([&format!("--test-threads={}", limits.at_once), "--exact"])
        .args(tests.iter().map(|test| &test.name))
        .current_dir(folder)
        .env("CARGO_MANIFEST_DIR", folder)
        .env("QUORATE_PRINT_PANICS", "1")
        .envs(settings.environment.iter().cloned())
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| format!("cannot start {}: {error}", file.display()))
}

fn lines_of(child: &mut Child) -> Receiver<String> {
    let output = BufReader::new(child.stdout.take().expect("the output is a pipe"));
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in output.split(b'\n').map_while(std::io::Result::ok) {
            let _ = sender.send(String::from_utf8_lossy(&line).into_owned());
        }
    });
    lines
}

/// The test whose end a line of the harness reports, and whether it has passed.
fn result_in(line: &str) -> Option<(&str, bool)> {
    match line.strip_prefix("test ")?.split_once(" ... ")? {
        (name, "ok") => Some((name, true)),
        (name, "FAILED") => Some((name, false)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const LONG: Duration = Duration::from_secs(120);
    const SHORT: Duration = Duration::from_secs(2);

    /// Runs a shell script as the program with the tests `a` and `b`.
    fn run_script(script: &str, test_max: Duration, budget: Duration) -> Result<Outcome> {
        let folder = tempfile::tempdir().unwrap();
        // Another process writes it. A child of a concurrent test would inherit this one's open
        // file, and Linux does not execute a file that is open for writing.
        let written = Command::new("sh")
            .args(["-c", r#"printf '#!/bin/sh\n%s\n' "$0" > program; chmod +x program"#, script])
            .current_dir(&folder)
            .status();
        assert!(written.unwrap().success());
        let tests = ["a", "b"].map(|name| Test {
            package: "kubetest".into(),
            program: PROGRAM.into(),
            file: folder.path().join("program"),
            folder: folder.path().into(),
            name: name.into(),
            is_ignored: false,
        });
        let settings = Settings {
            limits: Some(Limits { at_once: 2, test_max }),
            deadline: Some(Instant::now() + budget),
            ..Settings::of("operator")
        };
        run(&tests, &settings)
    }

    #[test]
    fn passed_and_failed_tests_are_counted() {
        let end = "echo 'test result: .'";
        let passed = run_script(&format!("{end}; exit 0"), LONG, LONG);
        assert_eq!(passed, Ok(Outcome { passed: 2, ..Outcome::default() }));
        let script = format!("echo 'test a ... ok'; echo 'test b ... FAILED'; {end}; exit 101");
        let outcome = run_script(&script, LONG, LONG).unwrap();
        assert_eq!(outcome.passed, 1);
        assert_eq!(outcome.failed, ["kubetest::operator b"]);
    }

    #[test]
    fn a_test_that_hangs_fails() {
        let outcome = run_script("echo 'test a ... ok'; exec sleep 1000", SHORT, LONG).unwrap();
        assert_eq!(outcome.failed, ["kubetest::operator b: no result; no test has ended for 2 s"]);
    }

    #[test]
    fn a_crash_is_never_a_pass() {
        let outcome = run_script("echo 'test a ... ok'; kill -9 $$", LONG, LONG).unwrap();
        assert!(outcome.failed[0].contains("b: no result; the program has ended with signal: 9"));
        let script = "echo 'test a ... ok'; echo 'test b ... ok'; exit 3";
        assert!(run_script(script, LONG, LONG).unwrap_err().contains("exit status: 3"));
    }

    #[test]
    fn the_deadline_kills_the_program_and_its_children() {
        let folder = tempfile::tempdir().unwrap();
        let lock = folder.path().join("lock");
        let script = format!("echo 'test a ... ok'; flock '{}' sleep 1000 & wait", lock.display());
        let outcome = run_script(&script, LONG, SHORT);
        assert_eq!(outcome, Ok(Outcome { passed: 1, is_interrupted: true, ..Outcome::default() }));
        assert!(fs::exists(&lock).unwrap(), "the child has started");
        let taken = Command::new("flock").args(["--timeout", "60"]).arg(&lock).arg("true").status();
        assert!(taken.unwrap().success(), "the child still has its lock");
    }
}
