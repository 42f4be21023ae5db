//! Formats the health of a cluster for a terminal.

use std::fmt::Write as _;

use readable::printable;
use serde_json::Value;

use crate::events::{list, text};

/// `health` is the result of [`crate::HealthHistory::to_json`]. `is_live` limits the findings to `rows` too.
pub(crate) fn render(health: &Value, unix_ms: u64, rows: usize, is_live: bool) -> String {
    let mut out = String::new();
    let members = list(&health["members"]);
    if !members.is_empty() {
        let head = ["MEMBER", "REQ/S", "FAILED/S", "WAITING", "P50", "P99", "SYNC P99", "HEALTH"];
        let mut table = vec![head.map(str::to_owned)];
        table.extend(members.iter().map(row));
        explain::columns(&table, &mut out);
        round_trips(members, &mut out);
        out.push('\n');
    }

    let findings = list(&health["findings"]).iter();
    let findings = findings.filter(|finding| finding["severity"] != "note");
    let length = out.len();
    for finding in findings.take(if is_live { rows } else { usize::MAX }) {
        let [severity, message, remedy] =
            ["severity", "message", "remedy"].map(|key| printable(text(&finding[key])));
        let _ = writeln!(out, "{severity}: {message}\n  do: {remedy}");
    }
    for event in list(&health["events"]).iter().take(rows) {
        let age = age(unix_ms.saturating_sub(event["unix_ms"].as_u64().unwrap_or(0)) / 1000);
        let members: Vec<&str> = list(&event["members"]).iter().map(text).collect();
        let members = if members.is_empty() { "cluster".to_owned() } else { members.join(", ") };
        let _ = writeln!(out, "{age:>8} ago  {members}: {}", printable(text(&event["text"])));
    }
    if out.len() > length {
        out.push('\n');
    }
    out
}

fn row(member: &Value) -> [String; 8] {
    let cell = |key: &str, format: fn(f64) -> String| {
        member["activity"][key].as_f64().map_or("-".to_owned(), format)
    };
    let role = if member["is_leader"] == true { " (leader)" } else { "" };
    [
        format!("{}{role}", text(&member["name"])),
        cell("requests_per_second", |rate| format!("{rate:.1}")),
        cell("failed_per_second", |rate| format!("{rate:.1}")),
        cell("waiting", |count| count.to_string()),
        cell("request_p50_seconds", duration),
        cell("request_p99_seconds", duration),
        cell("sync_p99_seconds", duration),
        member["verdict"].as_str().unwrap_or("unknown").to_owned(),
    ]
}

/// One line with the longer time of each pair of members.
fn round_trips(members: &[Value], out: &mut String) {
    let mut pairs = Vec::new();
    for (index, first) in members.iter().enumerate() {
        for second in &members[index + 1..] {
            let seconds = [(first, second), (second, first)]
                .into_iter()
                .filter_map(|(from, to)| {
                    from["activity"]["round_trip_seconds"][text(&to["id"])].as_f64()
                })
                .reduce(f64::max);
            let time = seconds.map_or("unknown".to_owned(), duration);
            pairs.push(format!("{} to {} {time}", text(&first["name"]), text(&second["name"])));
        }
    }
    if !pairs.is_empty() {
        let _ = writeln!(out, "  round trips: {}", pairs.join(", "));
    }
}

fn duration(seconds: f64) -> String {
    if seconds < 1.0 { format!("{:.1} ms", seconds * 1e3) } else { format!("{seconds:.1} s") }
}

fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}
