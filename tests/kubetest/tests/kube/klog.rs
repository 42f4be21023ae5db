//! Warnings and errors about the store in the log of an API server.
//!
//! A line of Kubernetes has the format `E1123 20:28:00.123456   4711 file.go:17] text`: level,
//! month and day, time, process. Lines of the etcd client are JSON, with `level`, `ts` and
//! `"logger":"etcd-client"`.

/// Seconds of a day.
const DAY: f64 = 86_400.0;

/// A warning or an error about the store.
#[derive(Debug, PartialEq)]
pub(crate) struct Warning<'a> {
    /// Seconds since midnight UTC.
    pub second: f64,
    /// The whole line.
    pub line: &'a str,
}

/// Returns the warnings and errors about the store.
pub(crate) fn storage_warnings(log: &str) -> Vec<Warning<'_>> {
    log.lines()
        .filter_map(|line| {
            client_warning(line).or_else(|| klog_warning(line).filter(is_about_store))
        })
        .collect()
}

/// Whether the line comes from the storage layer, the etcd client or gRPC, by its words.
fn is_about_store(warning: &Warning<'_>) -> bool {
    let words = [
        "etcd",
        "grpc",
        "rpc error",
        "storage error",
        "leader",
        "compact",
        "deadline",
        "timed out",
        "cacher",
        "connection refused",
    ];
    words.iter().any(|word| warning.line.contains(word))
}

fn client_warning(line: &str) -> Option<Warning<'_>> {
    let is_warning = line.contains("\"logger\":\"etcd-client\"")
        && !line.contains("\"level\":\"info\"")
        && !line.contains("\"level\":\"debug\"");
    let (_, rest) = line.split_once("\"ts\":\"").filter(|_| is_warning)?;
    let time = rest.split_once('T')?.1.split_once('Z')?.0;
    Some(Warning { second: second_of_day(time)?, line })
}

fn klog_warning(line: &str) -> Option<Warning<'_>> {
    let mut words = line.split_ascii_whitespace();
    let level = words.next()?;
    let is_warning = level.len() == 5
        && level.starts_with(['W', 'E', 'F'])
        && level[1..].bytes().all(|byte| byte.is_ascii_digit());
    if !is_warning {
        return None;
    }
    Some(Warning { second: second_of_day(words.next()?)?, line })
}

/// Parses `20:28:00.5`.
fn second_of_day(time: &str) -> Option<f64> {
    let mut parts = time.split(':').map(str::parse::<f64>);
    let mut next = || parts.next()?.ok();
    let hours = next()?;
    let minutes = next()?;
    let seconds = next()?;
    Some((hours * 60.0 + minutes) * 60.0 + seconds)
}

/// Whether a second of the day is between two Unix times in milliseconds, also over midnight.
pub(crate) fn between(second: f64, from_ms: u64, to_ms: u64) -> bool {
    let from = (from_ms % (DAY as u64 * 1000)) as f64 / 1000.0;
    let length = (to_ms.saturating_sub(from_ms)) as f64 / 1000.0;
    (second - from).rem_euclid(DAY) <= length
}

#[test]
fn a_log_line_has_a_level_a_time_and_a_subject() {
    let log = "I1123 20:28:00.500000 1 a.go:1] etcd is well\n\
               E1123 20:28:01.500000 1 a.go:1] \"x\" err=\"rpc error\"\n\
               W1123 00:00:00.250000 1 a.go:1] a deprecated thing\n\
               goroutine 1 [running]:\nE1123\n\
               {\"level\":\"warn\",\"ts\":\"2026-11-23T20:28:02.5Z\",\"logger\":\"etcd-client\"}\n";
    let seconds: Vec<f64> = storage_warnings(log).iter().map(|warning| warning.second).collect();
    assert_eq!(seconds, [73_681.5, 73_682.5]);
    assert!(between(73_681.5, 73_681_000, 73_682_000));
    assert!(!between(73_681.5, 73_682_000, 73_683_000));
    // Over midnight.
    assert!(between(0.5, 86_399_000, 86_401_000));
    assert!(!between(2.5, 86_399_000, 86_401_000));
}
