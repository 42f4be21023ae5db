//! Runs etcd's `benchmark` tool, whose client is the one that most applications have.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::measure::{Latency, Seen};

/// Runs the tool with the arguments of a case.
pub(super) fn run(program: &Path, arguments: &[String]) -> Result<Seen> {
    let mut command = Command::new(program);
    command.args(arguments).arg("--precise").stdin(Stdio::null());
    let output = command.output().with_context(|| format!("cannot start {}", program.display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let last_error = errors.lines().last().unwrap_or_default();
    ensure!(
        output.status.success(),
        "{} ended with {}: {last_error}",
        program.display(),
        output.status
    );
    let report = String::from_utf8_lossy(&output.stdout);
    parse(&report).with_context(|| {
        format!(
            "{} printed {report:?}, expected a summary; build it again with `make tools`",
            program.display()
        )
    })
}

fn parse(report: &str) -> Option<Seen> {
    let number = |label: &str| -> Option<f64> {
        let rest = report.lines().find_map(|line| line.trim_start().strip_prefix(label))?;
        rest.split_whitespace().next()?.parse().ok()
    };
    let seconds = number("Total:")?;
    let mut seen = Seen {
        operations: number("Requests/sec:")? * seconds,
        elapsed: Duration::try_from_secs_f64(seconds).ok()?,
        latency: Latency { p50: number("50% in")? * 1e3, p99: number("99% in")? * 1e3 },
        ..Seen::default()
    };
    // Left out for fewer than 1000 requests.
    seen.p999 = number("99.9% in").map_or(seen.latency.p99, |seconds| seconds * 1e3);
    let errors = report.split_once("Error distribution:").map_or("", |(_, errors)| errors);
    for line in errors.lines().filter(|line| !line.trim().is_empty()) {
        let (count, text) = line.trim().strip_prefix('[')?.split_once(']')?;
        seen.errors.insert(text.trim().to_owned(), count.parse().ok()?);
    }
    Some(seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_gives_the_successful_requests_their_latencies_and_the_errors() {
        let report = "\
Summary:
  Total:\t2.5 secs.
  Requests/sec:\t400

Latency distribution:
  50% in 0.00125 secs.
  99% in 0.004 secs.
  99.9% in 8e-03 secs.

Error distribution:
  [7]\tetcdserver: too many requests
";
        let seen = parse(report).unwrap();
        assert_eq!((seen.operations, seen.elapsed.as_millis()), (1000.0, 2500));
        assert_eq!((seen.latency.p50, seen.latency.p99, seen.p999), (1.25, 4.0, 8.0));
        assert_eq!(seen.errors["etcdserver: too many requests"], 7);
        assert!(parse("Error distribution:\n  [7]\trefused\n").is_none());
    }
}
