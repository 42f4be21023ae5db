//! Reads the files of audit logs: once for the query, and once more for the calls on the leases that
//! the result names.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::entry::Entry;
use crate::query::Query;
use crate::report::Report;

/// No member writes a line of this length. A longer one is read in pieces, which count as damaged.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// An open file, which a rotation does not affect.
struct Source {
    path: PathBuf,
    file: File,
}

/// Searches the logs at these paths, with their rotated files.
pub(crate) fn search<'a>(query: &'a Query, paths: &[PathBuf]) -> Result<Report<'a>> {
    let sources = open(paths)?;
    let mut report = Report::new(query);
    // The lines of calls whose result has not been read yet.
    let mut started: HashMap<(String, u64), Vec<Entry>> = HashMap::new();
    let mut periods: BTreeMap<String, (String, String)> = BTreeMap::new();
    let mut running = HashSet::new();
    for source in &sources {
        let mut damaged = 0;
        source.read(|line| {
            let Some(entry) = Entry::parse(line) else {
                damaged += 1;
                return;
            };
            let period = periods.entry(entry.member.clone());
            period.or_insert_with(|| (entry.time.clone(), String::new())).1.clone_from(&entry.time);
            if let Some(note) = gap(&entry, &mut running) {
                report.note(note);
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

/// The note for a line before which others are missing. `running` has the members whose last line
/// is not that of a stop.
fn gap(entry: &Entry, running: &mut HashSet<String>) -> Option<String> {
    let Entry { member, time, .. } = entry;
    if entry.method == "AuditStopped" {
        running.remove(member);
        return None;
    }
    let was_running = running.contains(member) || !running.insert(member.clone());
    match entry.method.as_str() {
        "AuditDropped" => Some(format!("{member}: lines were dropped before {time}")),
        "AuditStarted" if was_running => Some(format!(
            "{member}: the last lines before the start at {time} may be missing, since it did not stop in order"
        )),
        _ => None,
    }
}

/// Adds the grant and the end of each lease, and the last call that attached the key to it.
fn add_calls_on_leases(query: &Query, sources: &[Source], report: &mut Report<'_>) -> Result<()> {
    let leases = report.leases();
    if leases.is_empty() {
        return Ok(());
    }
    // By lease and method. A result replaces the line of its start.
    let mut latest: HashMap<(String, String), Entry> = HashMap::new();
    for source in sources {
        source.read(|line| {
            let entry = line.contains("\"lease\":").then(|| Entry::parse(line)).flatten();
            let Some(entry) = entry else { return };
            let attached = entry.ops.iter().filter(|operation| query.has_key(operation));
            let own = entry.lease.iter().filter(|_| entry.ops.is_empty());
            let mut named = attached.flat_map(|operation| &operation.lease).chain(own);
            let Some(lease) = named.find(|lease| leases.contains(*lease)) else { return };
            let key = (lease.clone(), entry.method.clone());
            let known = latest.get(&key);
            if entry.may_have_effect() {
                if known.is_none_or(|known| known.time <= entry.time) {
                    latest.insert(key, entry);
                }
            } else if known.is_some_and(|known| known.id == entry.id) {
                latest.remove(&key);
            }
        })?;
    }
    latest.into_values().for_each(|entry| report.add(entry));
    Ok(())
}

/// Opens the files of each log, the oldest first, and each file once.
fn open(paths: &[PathBuf]) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    let mut seen = HashSet::new();
    // A pattern of the shell names the rotated files too, but not in their order.
    let is_rotated = |path: &Path| {
        let number = path.extension().and_then(|text| text.to_str()?.parse::<u64>().ok());
        number.is_some() && paths.contains(&path.with_extension(""))
    };
    for path in paths.iter().filter(|path| !is_rotated(path)) {
        let cannot = |path: &Path| format!("cannot read {}", path.display());
        ensure!(
            path.metadata().with_context(|| cannot(path))?.is_file(),
            "{} is not a file; expected the --audit-log-path of a member, or a copy",
            path.display()
        );
        // Before the list, so that a rotation between the two hides no file.
        let current = (path.clone(), File::open(path));
        let rotated = audit::rotated_files(path).with_context(|| cannot(path))?;
        let rotated = rotated.into_iter().map(|(_, path)| (path.clone(), File::open(path)));
        let is_removed = |file: &io::Result<File>| {
            file.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        for (path, file) in rotated.filter(|(_, file)| !is_removed(file)).chain([current]) {
            let file = file.with_context(|| cannot(&path))?;
            let metadata = file.metadata().with_context(|| cannot(&path))?;
            if seen.insert((metadata.dev(), metadata.ino())) {
                sources.push(Source { path, file });
            }
        }
    }
    Ok(sources)
}

impl Source {
    /// Passes on each line that the file has now.
    fn read(&self, mut each: impl FnMut(&str)) -> Result<()> {
        let mut read = || {
            (&self.file).rewind()?;
            let mut reader = BufReader::new((&self.file).take(self.file.metadata()?.len()));
            let mut line = Vec::new();
            while reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
                each(String::from_utf8_lossy(&line).trim_end());
                line.clear();
            }
            io::Result::Ok(())
        };
        read().with_context(|| format!("cannot read {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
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
}
