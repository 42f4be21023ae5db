//! Formats the usage for a terminal. Names stand last in a row, since they can be long.

use std::fmt::Write as _;

use readable::printable;
use usage::{Key, Rate, Space};

use crate::members::Observed;

/// `is_live` omits tables, so that the rest fits on a screen.
pub(crate) fn render(observed: &Observed, rows: usize, is_live: bool) -> String {
    let mut text = String::new();
    let report = &observed.report;
    if let Some(percent) = report.scan_percent {
        let _ = writeln!(text, "scanning the database: {percent} %");
    }
    if let Some(space) = &report.space {
        of_space(space, rows, &mut text);
        if !is_live {
            of_keys(space, rows, &mut text);
        }
    }
    if let Some(load) = &report.load {
        let seconds = load.seconds;
        let members = observed.members.len();
        let plural = if members == 1 { "" } else { "s" };
        let _ = writeln!(text, "load of the last {seconds:.0} s, on {members} member{plural}");
        let tables = [
            ("CLIENT, METHOD AND PREFIX", &load.flows),
            ("CLIENT", &load.clients),
            ("PREFIX", &load.prefixes),
            ("METHOD", &load.methods),
            ("KEY", &load.keys),
        ];
        for &(name, rates) in &tables[..if is_live { 1 } else { tables.len() }] {
            let head = ["REQUESTS/S", "BYTES/S", "MEAN TIME", "TIME/S", name];
            table(head, rates.iter().take(rows).map(of_rate), &mut text);
        }
    }
    let watchers = report.watchers.iter().take(rows).map(|row| {
        let [all, lagging, behind] =
            [row.watchers, row.lagging, row.revisions_behind].map(|count| count.to_string());
        [all, lagging, behind, row.client.clone()]
    });
    let head = ["WATCHERS", "LAGGING", "BEHIND", "CLIENT"];
    table(head, watchers, &mut text);
    for missing in connect::summarize(&observed.missing) {
        let _ = writeln!(text, "not included: {missing}");
    }
    text
}

fn of_space(space: &Space, rows: usize, text: &mut String) {
    let history =
        |amount| if space.has_history { readable::size(amount) } else { "unknown".to_owned() };
    let sum =
        |of: fn(&usage::Prefix) -> u64| space.prefixes.iter().map(of).fold(0, u64::saturating_add);
    let _ = writeln!(
        text,
        "space at revision {}, {} s ago: {} keys, {} live, history {}",
        space.revision,
        space.age_seconds,
        sum(|row| row.keys),
        readable::size(sum(|row| row.live_bytes)),
        history(sum(|row| row.history_bytes)),
    );
    let prefixes = space.prefixes.iter().take(rows).map(|row| {
        let live = readable::size(row.live_bytes);
        let old = history(row.history_bytes);
        [row.keys.to_string(), live, old, row.prefix.clone()]
    });
    table(["KEYS", "LIVE", "HISTORY", "PREFIX"], prefixes, text);
}

fn of_keys(space: &Space, rows: usize, text: &mut String) {
    let largest = |key: &Key| [readable::size(key.amount), key.key.clone()];
    let largest = space.largest_keys.iter().take(rows).map(largest);
    table(["SIZE", "KEY"], largest, text);
    let revised = |key: &Key| [key.amount.to_string(), key.key.clone()];
    let revised = space.most_revisions.iter().take(rows).map(revised);
    table(["REVISIONS", "KEY"], revised, text);
}

fn of_rate(rate: &Rate) -> [String; 5] {
    let mean_ms = 1e3 * rate.seconds_per_second / rate.requests_per_second;
    [
        format!("{:.1}", rate.requests_per_second),
        readable::size(rate.bytes_per_second as u64),
        format!("{mean_ms:.2} ms"),
        format!("{:.1} ms", 1e3 * rate.seconds_per_second),
        rate.name.clone(),
    ]
}

/// Writes nothing for a table without rows.
fn table<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    text: &mut String,
) {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return;
    }
    for row in std::iter::once(head.map(str::to_owned)).chain(rows) {
        for number in &row[..N - 1] {
            let _ = write!(text, "{number:>12}");
        }
        let _ = writeln!(text, "  {}", printable(&row[N - 1]));
    }
    text.push('\n');
}
