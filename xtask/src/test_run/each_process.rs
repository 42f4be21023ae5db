//! Runs tests with nextest, and reads their results from its JUnit report.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};

use super::{Files, Outcome, Settings, one_process};
use crate::{Result, nextest, steps};

/// nextest's message for a test that it has killed at the deadline. A test that it has killed for
/// hanging has none.
const KILLED: &str = "process aborted with signal 9 (SIGKILL)";

/// How much of a failure the summary repeats, because a CI may keep only the end of a long log.
const MESSAGE_LINES_MAX: usize = 16;

/// Runs the selected tests, of which there are `count`.
pub(super) fn run(count: usize, settings: &Settings<'_>, files: &Files) -> Result<Outcome> {
    let report = files.0.join("junit.xml");
    let config = files.0.join("nextest.toml");
    fs::write(&config, configuration(settings, &report))
        .map_err(|error| format!("cannot write {}: {error}", config.display()))?;
    let mut nextest = nextest::command("run")?;
    nextest
        .arg("--binaries-metadata")
        .arg(files.programs())
        .arg(format!("--tool-config-file=xtask:{}", config.display()))
        .args(["--profile", settings.profile])
        .arg(format!("--filterset=({}) - binary_id(={})", settings.filter, one_process::PROGRAM))
        .envs(settings.environment.iter().cloned())
        .stdin(Stdio::null());
    let status = nextest.status().map_err(|error| format!("cannot start nextest: {error}"))?;
    let failed = || format!("{} failed ({status})", steps::command_line(&nextest));
    let report = fs::read_to_string(report).map_err(|_| failed())?;
    let is_past_deadline = settings.is_past_deadline();
    let mut outcome = read(&report, is_past_deadline)
        .map_err(|error| format!("cannot read nextest's report: {error}"))?;
    let is_complete = outcome.passed + outcome.failed.len() == count;
    outcome.is_interrupted = is_past_deadline && !is_complete;
    let has_passed = status.success() && is_complete;
    if !has_passed && outcome.failed.is_empty() && !outcome.is_interrupted {
        return Err(failed());
    }
    Ok(outcome)
}

/// The settings for which nextest has no flags. Those in `.config/nextest.toml` have precedence.
fn configuration(settings: &Settings<'_>, report: &Path) -> String {
    // A string of JSON is also one of TOML.
    let report = serde_json::Value::from(report.to_string_lossy());
    let mut text = format!("[profile.{}]\njunit.path = {report}\n", settings.profile);
    if let Some(limits) = settings.limits {
        let half_s = limits.test_max.as_secs().div_ceil(2);
        text += &format!("test-threads = {}\n", limits.at_once);
        text += &format!(
            "slow-timeout = {{ period = '{half_s}s', terminate-after = 2, grace-period = '0s' }}\n"
        );
    }
    if let Some(deadline) = settings.deadline {
        let left = deadline.saturating_duration_since(Instant::now());
        text += &format!("global-timeout = '{}ms'\n", left.as_millis() + 1);
    }
    text
}

fn read(report: &str, is_past_deadline: bool) -> quick_xml::Result<Outcome> {
    let mut reader = Reader::from_str(report);
    reader.config_mut().expand_empty_elements = true;
    let mut outcome = Outcome::default();
    let mut test = String::new();
    loop {
        let element = match reader.read_event()? {
            Event::Start(element) => element,
            Event::Eof => return Ok(outcome),
            _ => continue,
        };
        match element.name().as_ref() {
            "testcase" => {
                let program = attribute(&element, "classname")?;
                test = format!("{program} {}", attribute(&element, "name")?);
                outcome.passed += 1;
            }
            "failure" | "error" => {
                outcome.passed = outcome.passed.saturating_sub(1);
                if is_past_deadline && attribute(&element, "message")? == KILLED {
                    continue;
                }
                let text = reader.read_text(element.name())?;
                let text = unescape(&text)?;
                let lines = text.lines().take_while(|line| *line != "stack backtrace:");
                let lines = lines.filter(|line| !line.is_empty()).take(MESSAGE_LINES_MAX);
                let message: String = lines.map(|line| format!("\n   {line:.400}")).collect();
                outcome.failed.push(format!("{test}: {}{message}", attribute(&element, "type")?));
            }
            _ => {}
        }
    }
}

/// Empty if the element does not have it.
fn attribute(element: &BytesStart<'_>, name: &str) -> quick_xml::Result<String> {
    let found = element.try_get_attribute(name)?;
    Ok(found.map(|found| found.value.into_owned()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In the form of nextest 0.9.132, without the times.
    const REPORT: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="nextest-run" tests="4" failures="3" errors="0">
    <testsuite name="wal" tests="4" disabled="0" errors="0" failures="3">
        <testcase name="passes" classname="wal">
        </testcase>
        <testcase name="fails" classname="wal">
            <failure message="thread &apos;fails&apos; panicked" type="test failure with exit code 101">thread &apos;fails&apos; panicked
1 &lt; 0
stack backtrace:
   0: fails</failure>
            <system-out>output</system-out>
        </testcase>
        <testcase name="hangs" classname="wal">
            <failure type="test timeout"/>
        </testcase>
        <testcase name="killed" classname="wal">
            <failure message="process aborted with signal 9 (SIGKILL)" type="test abort">process aborted with signal 9 (SIGKILL)</failure>
        </testcase>
    </testsuite>
</testsuites>"#;

    #[test]
    fn the_deadline_excuses_only_the_tests_that_it_has_killed() {
        let outcome = read(REPORT, true).unwrap();
        assert_eq!(outcome.passed, 1);
        assert_eq!(
            outcome.failed,
            [
                "wal fails: test failure with exit code 101\n   thread 'fails' panicked\n   1 < 0",
                "wal hangs: test timeout"
            ]
        );
    }

    #[test]
    fn a_test_that_is_killed_before_the_deadline_has_failed() {
        let outcome = read(REPORT, false).unwrap();
        assert_eq!((outcome.passed, outcome.failed.len()), (1, 3));
    }
}
