//! Runs test programs, measures the duration of each test, and kills a program if one of its tests
//! hangs.
//!
//! The test harness of stable Rust prints a line when a test ends, but not when it starts. It
//! starts tests in alphabetical order, as many as it has threads, and the next one whenever a test
//! ends. The start of each test can therefore be derived from the list of names and the times of
//! the lines:
//!
//! ```text
//! two threads, list a b c d     0 s   a b start
//! 1 s  "test b ... ok"          b took 1 s, c starts
//! 4 s  "test a ... ok"          a took 4 s, d starts     killed at 5 s: c ran for 4 s, d for 1 s
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::build::{Part, TestProgram};
use crate::{Result, steps};

/// A program reports its progress at most this often, so the quick ones print only their outcome.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(120);

/// How to run a set of programs.
pub(crate) struct Settings<'a> {
    /// All programs are killed at this time. Their unfinished tests count neither as passed nor as
    /// failed.
    pub(crate) deadline: Option<Instant>,
    /// Timeout of a test. Its program is killed, and the test counts as failed.
    pub(crate) test_max: Duration,
    /// How many programs run concurrently.
    pub(crate) at_once: usize,
    /// How many tests run concurrently in each program.
    pub(crate) threads: usize,
    pub(crate) environment: &'a [(String, String)],
}

impl Settings<'_> {
    fn past_deadline(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }
}

/// The result of one program.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) program: String,
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    /// Tests that had not ended when the program was killed, without the one that hung.
    pub(crate) unfinished: usize,
    /// The test that ran longer than [`Settings::test_max`]; included in `failed`.
    pub(crate) hung: Option<String>,
    pub(crate) ignored: usize,
    pub(crate) took: Duration,
    /// Standard output and standard error.
    pub(crate) output: String,
    pub(crate) tests: Vec<Timed>,
}

#[derive(Debug, Clone)]
pub(crate) struct Timed {
    pub(crate) name: String,
    pub(crate) took: Duration,
    /// The test was running when its program was killed or crashed.
    pub(crate) unfinished: bool,
}

/// Runs all programs in the given order, and calls `report` with each outcome as soon as it is
/// known.
pub(crate) fn run(
    programs: &[TestProgram],
    settings: &Settings<'_>,
    mut report: impl FnMut(&Outcome),
) -> Result<Vec<Outcome>> {
    let queue = Mutex::new(programs.iter().collect::<VecDeque<_>>());
    let (ended, outcomes) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..settings.at_once.max(1) {
            let queue = &queue;
            let ended = ended.clone();
            scope.spawn(move || {
                loop {
                    let next = queue
                        .lock()
                        .expect("no worker panics while it holds the queue")
                        .pop_front();
                    let Some(program) = next else { return };
                    if ended.send(run_one(program, settings)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(ended);
        let mut all = Vec::new();
        for outcome in outcomes {
            let outcome = outcome?;
            report(&outcome);
            all.push(outcome);
        }
        Ok(all)
    })
}

/// The tests of a program that will run, in the order in which they start.
pub(crate) fn list(program: &TestProgram) -> Result<Vec<String>> {
    list_and_count_ignored(program).map(|(names, _)| names)
}

/// Like [`list`], with the number of tests that would run without their `#[ignore]`.
fn list_and_count_ignored(program: &TestProgram) -> Result<(Vec<String>, usize)> {
    let names = |ignored: bool| -> Result<Vec<String>> {
        let mut command = Command::new(&program.file);
        command.current_dir(&program.folder).args(["--list", "--format", "terse"]);
        if ignored {
            command.arg("--ignored");
        }
        let text = steps::output(&mut command)?;
        let names = text.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.filter(|name| program.part.matches(name)).map(str::to_owned).collect())
    };
    let ignored = names(true)?;
    let mut names = names(false)?;
    names.retain(|name| !ignored.contains(name));
    Ok((names, ignored.len()))
}

/// The test name prefixes in `Part::Only` that match no test, because it was renamed or removed.
///
/// # Errors A program cannot list its tests.
pub(crate) fn unmatched(programs: &[TestProgram]) -> Result<Vec<String>> {
    let mut matched: BTreeMap<(&str, &str), bool> = BTreeMap::new();
    for program in programs {
        let Part::Only(prefixes) = &program.part else {
            continue;
        };
        let names = list(program)?;
        for prefix in prefixes {
            let found = names.iter().any(|name| name.starts_with(prefix));
            *matched.entry((&program.package, prefix)).or_default() |= found;
        }
    }
    let missing = matched.into_iter().filter(|(_, found)| !found);
    Ok(missing.map(|((package, prefix), _)| format!("{package} {prefix}")).collect())
}

/// The harness arguments that select exactly these tests.
fn exactly(program: &TestProgram, names: &[String]) -> Vec<String> {
    if program.part == Part::ALL {
        return Vec::new();
    }
    let mut arguments = vec!["--exact".to_owned()];
    arguments.extend_from_slice(names);
    arguments
}

fn run_one(program: &TestProgram, settings: &Settings<'_>) -> Result<Outcome> {
    // The harness does not count an ignored test that `exactly` leaves out.
    let (names, ignored) = list_and_count_ignored(program)?;
    let mut outcome = Outcome {
        program: format!("{} ({})", program.package, program.target),
        ignored,
        ..Outcome::default()
    };
    if names.is_empty() || settings.past_deadline() {
        outcome.unfinished = names.len();
        return Ok(outcome);
    }
    let start = Instant::now();
    let mut child = Command::new(&program.file)
        .current_dir(&program.folder)
        .env("CARGO_MANIFEST_DIR", &program.folder)
        .env("QUORATE_PRINT_PANICS", "1")
        .envs(settings.environment.iter().map(|(name, value)| (name, value)))
        .arg(format!("--test-threads={}", settings.threads.max(1)))
        .args(exactly(program, &names))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("cannot start {}: {error}", program.file.display()))?;

    let output = Arc::new(Mutex::new(String::new()));
    let timings = Arc::new(Mutex::new(Timings::new(names, settings.threads.max(1))));
    let readers = read_output(&mut child, &outcome.program, start, &output, &timings);
    let status = loop {
        if let Some(status) = child
            .try_wait()
            .map_err(|error| format!("cannot wait for {}: {error}", outcome.program))?
        {
            break Some(status);
        }
        outcome.hung = timings
            .lock()
            .expect("the reader threads do not panic")
            .hung(start.elapsed(), settings.test_max);
        if outcome.hung.is_some() || settings.past_deadline() {
            kill_tree(&mut child);
            break None;
        }
        // The standard library has no wait with a timeout.
        thread::sleep(Duration::from_millis(10));
    };
    outcome.took = start.elapsed();
    // A process that a test left running may keep the pipe open; its later output is ignored.
    let read_until = Instant::now() + Duration::from_secs(2);
    while readers.iter().any(|reader| !reader.is_finished()) && Instant::now() < read_until {
        thread::sleep(Duration::from_millis(5));
    }
    outcome.output = output.lock().expect("the reader threads do not panic").clone();
    let timings = timings.lock().expect("the reader threads do not panic");
    outcome.tests = timings.all(outcome.took);
    let unfinished = outcome.tests.iter().filter(|test| test.unfinished).count();
    match (status, Totals::read(&outcome.output)) {
        (Some(status), Some(totals)) if status.success() || totals.failed > 0 => {
            outcome.passed = totals.passed;
            outcome.failed = totals.failed;
        }
        (status, _) => {
            outcome.passed = timings.passed;
            outcome.failed = timings.failed;
            let open = (unfinished + timings.waiting.len()).max(1);
            match (status, &outcome.hung) {
                (None, Some(test)) => {
                    outcome.failed += 1;
                    outcome.unfinished = open - 1;
                    outcome.output.push_str(&format!(
                        "\ntest {test} did not end within {:.0} s; the program was killed\n",
                        settings.test_max.as_secs_f64()
                    ));
                }
                (None, None) => outcome.unfinished = open,
                // The program crashed: the tests that had not ended count as failed.
                (Some(status), _) => {
                    outcome.failed += open;
                    outcome.output.push_str(&format!("\nthe program exited with {status}\n"));
                }
            }
        }
    }
    Ok(outcome)
}

/// Starts two threads that collect standard output and standard error. The first also records when
/// tests end, and prints the progress.
fn read_output(
    child: &mut Child,
    program: &str,
    start: Instant,
    output: &Arc<Mutex<String>>,
    timings: &Arc<Mutex<Timings>>,
) -> Vec<thread::JoinHandle<()>> {
    let copy = |pipe: Box<dyn Read + Send>, timings: Option<Arc<Mutex<Timings>>>| {
        let output = Arc::clone(output);
        let program = program.to_owned();
        thread::spawn(move || {
            let mut reader = BufReader::new(pipe);
            let mut line = Vec::new();
            while reader.read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
                let text = String::from_utf8_lossy(&line);
                if let Some(timings) = &timings {
                    let progress = timings
                        .lock()
                        .expect("the reader threads do not panic")
                        .line(text.trim_end(), start.elapsed());
                    if let Some(progress) = progress {
                        println!("   {program}: {progress}");
                    }
                }
                output.lock().expect("the reader threads do not panic").push_str(&text);
                line.clear();
            }
        })
    };
    let stdout = child.stdout.take().expect("stdout is a pipe");
    let stderr = child.stderr.take().expect("stderr is a pipe");
    vec![copy(Box::new(stdout), Some(Arc::clone(timings))), copy(Box::new(stderr), None)]
}

/// Derives when each test started from the order in which the harness starts them.
struct Timings {
    waiting: VecDeque<String>,
    running: BTreeMap<String, Duration>,
    ended: Vec<Timed>,
    passed: usize,
    failed: usize,
    /// When the last progress was reported.
    reported: Duration,
}

impl Timings {
    fn new(names: Vec<String>, threads: usize) -> Timings {
        let mut waiting: VecDeque<String> = names.into();
        let first = threads.min(waiting.len());
        let running = waiting.drain(..first).map(|name| (name, Duration::ZERO)).collect();
        Timings {
            waiting,
            running,
            ended: Vec::new(),
            passed: 0,
            failed: 0,
            reported: Duration::ZERO,
        }
    }

    /// Reads a line of the harness, and returns what to tell the user now. Some programs run for
    /// hours, so a failure does not wait for their end.
    fn line(&mut self, line: &str, now: Duration) -> Option<String> {
        let (name, verdict) = line.strip_prefix("test ")?.split_once(" ... ")?;
        let name = name.trim_end_matches(" - should panic");
        let started = self.running.remove(name)?;
        match verdict {
            "ok" => self.passed += 1,
            _ => self.failed += 1,
        }
        self.ended.push(Timed {
            name: name.to_owned(),
            took: now.saturating_sub(started),
            unfinished: false,
        });
        if let Some(next) = self.waiting.pop_front() {
            self.running.insert(next, now);
        }
        if verdict == "FAILED" {
            return Some(format!("{name} failed; its output follows when the program ends"));
        }
        self.progress(now)
    }

    /// `None` too soon after the last report, and at the end, when the outcome follows.
    fn progress(&mut self, now: Duration) -> Option<String> {
        let left = self.running.len() + self.waiting.len();
        if left == 0 || now < self.reported + PROGRESS_INTERVAL {
            return None;
        }
        self.reported = now;
        let ended = self.ended.len();
        Some(format!("{ended} of {} tests have ended after {} s", ended + left, now.as_secs()))
    }

    /// A running test that started more than `test_max` before `now`.
    fn hung(&self, now: Duration, test_max: Duration) -> Option<String> {
        let mut running = self.running.iter();
        let (name, _) = running.find(|(_, started)| now.saturating_sub(**started) > test_max)?;
        Some(name.clone())
    }

    /// All tests that have started; the duration of running ones is measured until `now`.
    fn all(&self, now: Duration) -> Vec<Timed> {
        let still = self.running.iter().map(|(name, started)| Timed {
            name: name.clone(),
            took: now.saturating_sub(*started),
            unfinished: true,
        });
        self.ended.iter().cloned().chain(still).collect()
    }
}

/// The numbers in the last line of the harness.
#[derive(Debug, PartialEq, Eq)]
struct Totals {
    passed: usize,
    failed: usize,
}

impl Totals {
    fn read(output: &str) -> Option<Totals> {
        let line = output.lines().rev().find_map(|line| line.strip_prefix("test result: "))?;
        let number = |word: &str| -> Option<usize> {
            line.split(['.', ';'])
                .find_map(|part| part.trim().strip_suffix(word)?.trim().parse().ok())
        };
        Some(Totals { passed: number("passed")?, failed: number("failed")? })
    }
}

/// Kills a test program and all its descendants, so that no member of a test cluster survives.
fn kill_tree(child: &mut Child) {
    let mut pids = descendants(child.id());
    pids.push(child.id());
    let arguments: Vec<String> = pids.iter().map(u32::to_string).collect();
    // The parent first, because it could start new processes. Errors mean that a process has
    // already ended.
    let _ = child.kill();
    let _ = Command::new("sh")
        .arg("-c")
        .arg("kill -9 \"$@\" 2>/dev/null")
        .arg("kill")
        .args(arguments)
        .status();
    let _ = child.wait();
}

fn descendants(root: u32) -> Vec<u32> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(id) = entry.file_name().to_string_lossy().parse::<u32>() else {
            continue;
        };
        if let Some(parent) = parent_of(&entry.path()) {
            children.entry(parent).or_default().push(id);
        }
    }
    let mut found = Vec::new();
    let mut open = vec![root];
    while let Some(id) = open.pop() {
        let direct = children.remove(&id).unwrap_or_default();
        open.extend(&direct);
        found.extend(direct);
    }
    found
}

/// The fourth field of `/proc/PID/stat`. The second one is a name in parentheses, which may contain
/// spaces.
fn parent_of(process: &Path) -> Option<u32> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    fn took(timed: &[Timed], name: &str) -> (u64, bool) {
        let found = timed.iter().find(|test| test.name == name).expect("the test is in the list");
        (found.took.as_secs(), found.unfinished)
    }

    #[test]
    fn durations_are_derived_from_the_test_order_and_the_end_times() {
        let mut timings = Timings::new(["a", "b", "c", "d"].map(str::to_owned).into(), 2);
        timings.line("running 4 tests", seconds(0));
        timings.line("test b ... ok", seconds(1));
        timings.line("test a ... FAILED", seconds(4));
        let all = timings.all(seconds(5));
        assert_eq!(took(&all, "b"), (1, false));
        assert_eq!(took(&all, "a"), (4, false));
        assert_eq!(took(&all, "c"), (4, true), "c started when b ended");
        assert_eq!(took(&all, "d"), (1, true), "d started when a ended");
        assert_eq!((timings.passed, timings.failed), (1, 1));
    }

    #[test]
    fn a_failure_is_reported_at_once_and_the_progress_at_intervals() {
        let mut timings = Timings::new(["a", "b", "c", "d", "e"].map(str::to_owned).into(), 1);
        assert_eq!(timings.line("test a ... ok", seconds(1)), None);
        assert_eq!(
            timings.line("test b ... FAILED", seconds(2)).as_deref(),
            Some("b failed; its output follows when the program ends")
        );
        assert_eq!(
            timings.line("test c ... ok", seconds(130)).as_deref(),
            Some("3 of 5 tests have ended after 130 s")
        );
        assert_eq!(timings.line("test d ... ok", seconds(249)), None, "too soon after the last");
        assert_eq!(timings.line("test e ... ok", seconds(900)), None, "the outcome follows");
    }

    #[test]
    fn totals_are_read_from_the_last_line_of_the_harness() {
        let output = "test a ... ok\n\ntest result: FAILED. 3 passed; 1 failed; 2 ignored; 0 measured; 0 filtered out; finished in 0.01s\n";
        assert_eq!(Totals::read(output), Some(Totals { passed: 3, failed: 1 }));
        assert_eq!(Totals::read("nothing"), None);
    }

    /// A shell script that prints lines like the test harness, for the tests a, b and the ignored c.
    fn script(folder: &Path, body: &str) -> TestProgram {
        use std::os::unix::fs::PermissionsExt;
        let file = folder.join("program");
        let list = "case \"$*\" in *--ignored*) echo 'c: test'; exit;; \
                    *--list*) printf '%s: test\\n' a b c; exit;; esac";
        // Another process writes it. A child of a concurrent test would inherit this one's open
        // file, and Linux does not execute a file that is open for writing.
        let written = std::process::Command::new("sh")
            .args(["-c", r#"printf %s "$1" > "$0""#])
            .arg(&file)
            .arg(format!("#!/bin/sh\n{list}\n{body}\n"))
            .status();
        assert!(written.expect("sh starts").success());
        fs::set_permissions(&file, fs::Permissions::from_mode(0o700))
            .expect("the owner can change the mode");
        TestProgram {
            package: "wal".into(),
            target: "lib".into(),
            file,
            folder: folder.into(),
            part: Part::ALL,
        }
    }

    fn folder(name: &str) -> std::path::PathBuf {
        let folder =
            std::env::temp_dir().join(format!("xtask-runner-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).expect("a temporary directory can be created");
        folder
    }

    fn run_script(name: &str, body: &str, until: Duration, test_max: Duration) -> Outcome {
        let folder = folder(name);
        let settings = Settings {
            deadline: Some(Instant::now() + until),
            test_max,
            at_once: 1,
            threads: 1,
            environment: &[],
        };
        let all = run(&[script(&folder, body)], &settings, |_| {}).expect("the program starts");
        let _ = fs::remove_dir_all(folder);
        all.into_iter().next().expect("one program, one outcome")
    }

    #[test]
    fn a_test_that_hangs_is_reported_as_failed() {
        let body = "echo 'test a ... ok'; exec sleep 1000";
        let outcome = run_script("hangs", body, seconds(60), seconds(1));
        assert_eq!(outcome.hung.as_deref(), Some("b"));
        assert_eq!((outcome.passed, outcome.failed, outcome.unfinished), (1, 1, 0));
        assert!(outcome.output.contains("test b did not end within 1 s"));
    }

    #[test]
    fn a_prefix_that_matches_no_test_is_reported() {
        let folder = folder("unmatched");
        let mut program = script(&folder, "exit 1");
        program.part = Part::Only(vec!["a", "c::"]);
        let unmatched = unmatched(&[program]);
        let _ = fs::remove_dir_all(folder);
        assert_eq!(unmatched, Ok(vec!["wal c::".to_owned()]));
    }

    #[test]
    fn a_program_and_its_children_are_killed_at_the_deadline() {
        let body = "echo 'test a ... ok'; sleep 1000 & echo \"child $!\"; wait";
        let outcome = run_script("deadline", body, seconds(1), seconds(60));
        assert_eq!((outcome.passed, outcome.failed, outcome.unfinished), (1, 0, 1));
        assert!(outcome.tests.iter().any(|test| test.name == "b" && test.unfinished));
        let child = outcome
            .output
            .lines()
            .find_map(|line| line.strip_prefix("child "))
            .expect("the program printed the PID of its child");
        // A zombie may remain if no process reaps it.
        let state = fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
        assert!(
            state.is_empty() || state.contains(") Z"),
            "child {child} is still running: {state}"
        );
    }

    #[test]
    fn unfinished_tests_of_a_crashed_program_count_as_failed() {
        let outcome =
            run_script("dies", "echo 'test a ... ok'; kill -9 $$", seconds(20), seconds(20));
        assert_eq!((outcome.passed, outcome.failed, outcome.unfinished), (1, 1, 0));
        assert!(outcome.output.contains("signal: 9"), "{}", outcome.output);
    }

    #[test]
    fn an_ignored_test_counts_in_the_part_that_selects_it() {
        let folder = tempfile::tempdir().unwrap();
        let body = "echo 'test a ... ok'; echo 'test result: ok. 1 passed; 0 failed; 0 ignored'";
        let settings = Settings {
            deadline: None,
            test_max: seconds(20),
            at_once: 1,
            threads: 1,
            environment: &[],
        };
        for (prefixes, ignored) in [(vec!["a", "c"], 1), (vec!["c"], 1), (vec!["a"], 0)] {
            let program = TestProgram { part: Part::Only(prefixes), ..script(folder.path(), body) };
            assert_eq!(run_one(&program, &settings).unwrap().ignored, ignored);
        }
    }

    #[test]
    fn the_totals_of_a_passing_program_are_reported() {
        let body = "echo 'test a ... ok'; echo 'test b ... ok'; echo 'test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured'";
        let outcome = run_script("passes", body, seconds(20), seconds(20));
        assert_eq!((outcome.passed, outcome.failed, outcome.unfinished), (2, 0, 0));
    }
}
