//! Reads the files of audit logs: once for the query, and once more for the calls on the leases that
//! the result names.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

use anyhow::Result;

use crate::entry::Entry;
use crate::query::Query;
use crate::report::Report;
use crate::source::{Source, open};

/// Searches the logs at these paths, with their rotated files.
///
/// # Errors
/// A file cannot be read.
pub fn search<'a>(query: &'a Query, paths: &[PathBuf]) -> Result<Report<'a>> {
    let mut report = Report::new(query);
    let sources = open(paths, &mut report)?;
    // The lines of calls whose result has not been read yet.
    let mut started: HashMap<(String, u64), Vec<Entry>> = HashMap::new();
    let mut periods: BTreeMap<String, (String, String)> = BTreeMap::new();
    let mut stops = HashMap::new();
    for source in &sources {
        let mut damaged = 0;
        source.read(|line| {
            let Some(entry) = Entry::parse(line) else {
                damaged += 1;
                return;
            };
            let period = periods.entry(entry.member.clone());
            period.or_insert_with(|| (entry.time.clone(), String::new())).1.clone_from(&entry.time);
            if let Some(note) = gap(&entry, &mut stops) {
                report.note(note);
            }
            if let Some(writes) = entry.writes.as_ref().filter(|writes| *writes != "all") {
                report.note(format!("{}: has run with --audit-writes={writes}", entry.member));
            }
            let call = (entry.member.clone(), entry.id);
            if entry.result != "Started" {
                started.remove(&call);
                if query.selects(&entry) {
                    report.add(entry);
                }
            } else if query.selects(&entry) {
                started.entry(call).or_default().push(entry);
            }
        })?;
        if damaged > 0 {
            let path = source.path.display();
            report.note(format!(
                "{path}: skipped lines that are torn or not of an audit log: {damaged}"
            ));
        }
    }
    started.into_values().flatten().for_each(|entry| report.add(entry));
    for (member, (first, last)) in periods {
        report.note(format!("{member}: the log covers {first} to {last}"));
    }
    if query.follows_leases() {
        add_calls_on_leases(query, &sources, &mut report)?;
    }
    Ok(report)
}

/// The note for a line before which others are missing. `stops` has, for each member, the time of its
/// last line if that is the line of a stop.
fn gap(entry: &Entry, stops: &mut HashMap<String, Option<String>>) -> Option<String> {
    let Entry { member, time, .. } = entry;
    let stop = (entry.method == "AuditStopped").then(|| time.clone());
    match (entry.method.as_str(), stops.insert(member.clone(), stop)) {
        ("AuditDropped", _) => Some(format!("{member}: lines were dropped before {time}")),
        ("AuditStarted", Some(None)) => Some(format!(
            "{member}: the last lines before the start at {time} may be missing, since it did not stop in order"
        )),
        ("AuditStarted", Some(Some(stop))) => {
            Some(format!("{member}: was stopped, or ran without the log, from {stop} to {time}"))
        }
        _ => None,
    }
}

/// Adds the grant and the end of each lease, and the last call that attached the key to it.
fn add_calls_on_leases(query: &Query, sources: &[Source], report: &mut Report<'_>) -> Result<()> {
    let leases = report.leases();
    if leases.is_empty() {
        return Ok(());
    }
    // By lease and method.
    let mut attaching: HashMap<(String, String), Entry> = HashMap::new();
    // A start counts only without its result, so that a call that fails displaces no other.
    let mut started: HashMap<(String, u64), Entry> = HashMap::new();
    for source in sources {
        source.read(|line| {
            let entry = line.contains("\"lease\":").then(|| Entry::parse(line)).flatten();
            let Some(entry) = entry else { return };
            let call = (entry.member.clone(), entry.id);
            if entry.result != "Started" {
                started.remove(&call);
            }
            let attached = entry.ops.iter().filter(|operation| query.has_key(operation));
            let is_lock = attached.clone().any(|operation| operation.op == "lock");
            let own = entry.lease.iter().filter(|_| entry.ops.is_empty() || is_lock);
            let mut named = attached.flat_map(|operation| &operation.lease).chain(own);
            let Some(lease) = named.find(|lease| leases.contains(*lease)) else { return };
            let key = (lease.clone(), entry.method.clone());
            if !entry.may_have_effect() {
                return;
            }
            if entry.result == "Started" {
                started.insert(call, entry);
            } else if entry.ops.is_empty() || entry.result != "OK" {
                // All of them, since a client can use the ID of a lease again.
                report.add(entry);
            } else if attaching.get(&key).is_none_or(|known| known.time <= entry.time) {
                attaching.insert(key, entry);
            }
        })?;
    }
    attaching.into_values().chain(started.into_values()).for_each(|entry| report.add(entry));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::write::GzEncoder;

    use super::*;
    use crate::Flags;

    fn line(time: u32, id: u32, method: &str, result: &str, rest: &str) -> String {
        format!(
            r#"{{"time":"{time}","member":"m","id":{id},"method":"{method}","result":"{result}"{rest}}}"#
        ) + "\n"
    }

    #[test]
    fn a_start_counts_only_without_its_result_and_gaps_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let delete = r#","effect":"unknown","ops":[{"op":"delete","key":"a","range_end":"\\x00"}]"#;
        let hostile = format!(r#","user":"\u001b[2J x=y"{delete}"#);
        let older = line(1, 1, "Txn", "Started", delete) + &line(2, 2, "Txn", "Started", &hostile);
        std::fs::write(path.with_extension("log.9"), older).unwrap();
        std::fs::write(path.with_extension("log.10"), line(3, 1, "Txn", "OK", "")).unwrap();
        let newer = line(4, 3, "AuditStarted", "OK", "") + &line(5, 4, "AuditDropped", "OK", "");
        std::fs::write(&path, format!("{{\"time\n{newer}")).unwrap();

        let files = ["log", "log.10", "log.9"].map(|end| path.with_extension(end));
        let flags: Flags = cli::parse(&["--deleted", "--key=k", "f"].map(str::to_owned)).unwrap();
        let text = search(&flags.query, &files).unwrap().finish(false);
        let found: Vec<_> = text.lines().filter(|line| !line.starts_with("note: ")).collect();
        let expected = r#"2 m Txn Started effect=unknown user="\x1b[2J x=y"; delete a to \x00"#;
        assert_eq!(found, [expected]);
        for note in ["covers 1 to 5", "dropped before 5", "start at 4 may be missing", "torn"] {
            assert!(text.contains(note), "{note}: {text}");
        }

        let mut joined = Report::new(&flags.query);
        (0..2).for_each(|_| joined.join(&search(&flags.query, &files).unwrap().finish(true)));
        assert_eq!(joined.finish(false), text);
    }

    #[test]
    fn the_files_of_the_member_of_an_earlier_release_and_of_logrotate_are_read_in_order() {
        for suffixes in [
            [".9.full", ".10.full", ".11.full"],
            [".9", ".10", ".11"],
            [".9", ".10", ".1.full"],
            [".3.gz", ".2.gz", ".1"],
            ["-20270101.gz", ".1.full", "-20270102"],
        ] {
            let dir = tempfile::tempdir().unwrap();
            let methods = ["AuditStarted", "AuditStopped", "AuditStarted", "AuditStopped"];
            for ((suffix, method), time) in suffixes.iter().chain(&[""]).zip(methods).zip(1..) {
                let mut bytes = line(time, time, method, "OK", "").into_bytes();
                if suffix.contains("gz") {
                    let mut packed = GzEncoder::new(Vec::new(), flate2::Compression::fast());
                    packed.write_all(&bytes).unwrap();
                    bytes = packed.finish().unwrap();
                }
                std::fs::write(dir.path().join(format!("audit.log{suffix}")), bytes).unwrap();
            }
            let flags: Flags = cli::parse(&["--key=k", "f"].map(str::to_owned)).unwrap();
            let text = search(&flags.query, &[dir.path().join("audit.log")]).unwrap().finish(false);
            let is_complete = text.contains("covers 1 to 4") && text.contains("from 2 to 3");
            assert!(is_complete && text.matches("note: ").count() == 2, "{suffixes:?}: {text}");
        }
    }

    #[test]
    fn later_calls_on_a_lease_hide_no_revocation_and_periods_without_lines_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let by = |user: &str| format!(r#","user":"{user}","lease":"7""#);
        let started = |user: &str| by(user) + r#","effect":"unknown""#;
        let end = r#","lease":"7","ops":[{"op":"delete","key":"k","deleted":1}]"#;
        let older = [
            line(1, 1, "LeaseRevoke", "Started", &started("ann")),
            line(2, 2, "Applied.LeaseEnd", "OK", end),
            line(3, 1, "LeaseRevoke", "OK", &by("ann")),
            line(4, 3, "LeaseRevoke", "Started", &started("bob")),
            line(5, 3, "LeaseRevoke", "NotFound", &by("bob")),
            line(6, 4, "LeaseRevoke", "OK", &by("eve")),
            line(7, 5, "AuditStopped", "OK", ""),
        ];
        std::fs::write(path.with_extension("log.1"), older.concat()).unwrap();
        std::fs::write(path.with_extension("log.3"), "").unwrap();
        std::fs::write(&path, line(8, 6, "AuditStarted", "OK", r#","writes":"/a""#)).unwrap();

        let flags: Flags = cli::parse(&["--deleted", "--key=k", "f"].map(str::to_owned)).unwrap();
        let text = search(&flags.query, &[path]).unwrap().finish(false);
        assert!(text.contains("3 m LeaseRevoke OK lease=7 user=ann"), "{text}");
        assert!(!text.contains("bob") && !text.contains("Started"), "{text}");
        for note in ["from 7 to 8", "--audit-writes=/a", "log.3 is missing"] {
            assert!(text.contains(note), "{note}: {text}");
        }
    }
}
