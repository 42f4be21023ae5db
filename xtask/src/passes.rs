//! The committed table with the last pass of each suite of `make qualify`.
//!
//! A pass belongs to a commit. It holds for the working tree as long as the two differ only in
//! files that the suite does not read (readers.rs), so committing the table invalidates nothing.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::readers::Runs;
use crate::{Result, git, paths};

pub(crate) const FILE: &str = "tests/qualified.md";

/// Files and folders that neither a build nor a test reads. The other documents count as code,
/// because tests run their commands.
const ONLY_TEXT: &[&str] = &[
    FILE,
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "docs/README.md",
    "docs/decisions/",
    "tests/README.md",
    "tests/requirements.md",
    "xtask/site/",
    // These have the figures of the gate's own benchmarks, which must not invalidate their run.
    "docs/performance.svg",
    "docs/reference/large-databases.md",
    "docs/reference/operator-performance.md",
    "docs/reference/performance.md",
];

const INTRODUCTION: &str = "\
# The last pass of each suite

`make qualify` writes this table; \"Before a release\" in README.md of this folder has the steps.
The duration of a target of `make` includes what it had to build.

| suite | commit | duration |
|---|---|---|
";

/// In the column of the commit.
const NEVER: &str = "not passed yet";

/// The passes by the names of their suites.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Passes(BTreeMap<String, Pass>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pass {
    pub(crate) commit: String,
    pub(crate) took: Duration,
}

impl Passes {
    pub(crate) fn read() -> Result<Passes> {
        Passes::read_from(&path())
    }

    fn read_from(table: &Path) -> Result<Passes> {
        let text = fs::read_to_string(table)
            .map_err(|error| format!("cannot read {FILE}: {error}; restore it from git"))?;
        Passes::parse(&text)
    }

    pub(crate) fn parse(text: &str) -> Result<Passes> {
        let mut passes = Passes::default();
        for row in text.lines().filter(|line| line.starts_with("| `")) {
            let invalid = || {
                format!(
                    "{FILE}: expected a row like \"| `fuzz` | 0123456789 | 2 min 5 s |\", found \
                     {row:?}; restore the file from git"
                )
            };
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let ["", suite, commit, took, ""] = cells[..] else {
                return Err(invalid());
            };
            if commit == NEVER {
                continue;
            }
            if commit.is_empty() || !commit.chars().all(|digit| digit.is_ascii_hexdigit()) {
                return Err(invalid());
            }
            let took = parse_duration(took).ok_or_else(invalid)?;
            passes.record(suite.trim_matches('`'), Pass { commit: commit.to_owned(), took });
        }
        Ok(passes)
    }

    pub(crate) fn of(&self, suite: &str) -> Option<&Pass> {
        self.0.get(suite)
    }

    /// Replaces the earlier pass of the suite.
    pub(crate) fn record(&mut self, suite: &str, pass: Pass) {
        self.0.insert(suite.to_owned(), pass);
    }

    /// The page, with one row for each of `suites`.
    pub(crate) fn page(&self, suites: &[&str]) -> String {
        let mut page = INTRODUCTION.to_owned();
        for suite in suites {
            let _ = match self.of(suite) {
                Some(Pass { commit, took }) => {
                    writeln!(page, "| `{suite}` | {commit} | {} |", duration(*took))
                }
                None => writeln!(page, "| `{suite}` | {NEVER} | |"),
            };
        }
        page
    }
}

/// Changes the table, and leaves it with one row for each of `suites`.
pub(crate) fn update(
    table: &Path,
    suites: &[&str],
    change: impl FnOnce(&mut Passes),
) -> Result<()> {
    let failed = |error| format!("cannot write {FILE}: {error}");
    // Suites may run in several terminals. The lock is on the folder, because the file is replaced.
    let folder =
        fs::File::open(table.parent().expect("the table is in a folder")).map_err(failed)?;
    folder.lock().map_err(failed)?;
    let mut passes = Passes::read_from(table)?;
    change(&mut passes);
    // The rename leaves a whole table at any time. This name begins with `FILE`, so it is not code.
    let new = table.with_added_extension("new");
    fs::write(&new, passes.page(suites)).and_then(|()| fs::rename(&new, table)).map_err(failed)
}

impl Pass {
    /// Whether the working tree has the code that passed. False for a commit that git does not have.
    pub(crate) fn holds(&self, suite: Runs) -> bool {
        changed_code(&self.commit, suite).is_ok_and(|files| files.is_empty())
    }
}

/// The files that differ between a commit and the working tree, and can change the suite's result.
pub(crate) fn changed_code(commit: &str, suite: Runs) -> Result<Vec<String>> {
    let mut files = git::changed_since(commit)?;
    files.retain(|file| is_code(file) && suite.reads(file));
    Ok(files)
}

/// When each tracked file that the suite reads was last written. Unlike [`changed_code`], this also shows a
/// change that was undone.
pub(crate) fn write_times(suite: Runs) -> Result<BTreeMap<String, Option<SystemTime>>> {
    let workspace = paths::workspace();
    let tracked = git::output(&["ls-files", "-z"])?;
    let code = tracked.split_terminator('\0').filter(|file| is_code(file) && suite.reads(file));
    let time = |file| fs::symlink_metadata(workspace.join(file)).and_then(|file| file.modified());
    Ok(code.map(|file| (file.to_owned(), time(file).ok())).collect())
}

fn is_code(file: &str) -> bool {
    !ONLY_TEXT.iter().any(|text| file.starts_with(text))
}

pub(crate) fn path() -> PathBuf {
    paths::workspace().join(FILE)
}

pub(crate) fn duration(took: Duration) -> String {
    format!("{} min {} s", took.as_secs() / 60, took.as_secs() % 60)
}

fn parse_duration(text: &str) -> Option<Duration> {
    let (minutes, seconds) = text.strip_suffix(" s")?.split_once(" min ")?;
    let minutes: u32 = minutes.parse().ok()?;
    let seconds: u32 = seconds.parse().ok()?;
    Some(Duration::from_secs(u64::from(minutes) * 60 + u64::from(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(commit: &str, seconds: u64) -> Pass {
        Pass { commit: commit.to_owned(), took: Duration::from_secs(seconds) }
    }

    #[test]
    fn the_page_has_only_the_last_pass_of_each_existing_suite() {
        let mut passes = Passes::default();
        passes.record("fuzz", pass("aaaa", 1));
        passes.record("removed", pass("aaaa", 1));
        passes.record("fuzz", pass("bbbb", 125));
        let page = passes.page(&["fuzz", "walks"]);
        let rows = "|---|\n| `fuzz` | bbbb | 2 min 5 s |\n| `walks` | not passed yet | |\n";
        assert!(page.ends_with(rows), "{page}");
        let read = Passes::parse(&page).unwrap();
        assert_eq!(read, Passes([("fuzz".to_owned(), pass("bbbb", 125))].into()));
    }

    #[test]
    fn passes_that_are_recorded_at_the_same_time_are_all_kept() {
        let folder = tempfile::tempdir().unwrap();
        let table = folder.path().join("qualified.md");
        fs::write(&table, INTRODUCTION).unwrap();
        let names: Vec<String> = (0..32).map(|number| format!("suite-{number}")).collect();
        let suites: Vec<&str> = names.iter().map(String::as_str).collect();
        std::thread::scope(|scope| {
            for suite in &suites {
                let record = |passes: &mut Passes| passes.record(suite, pass("aaaa", 1));
                let table = &table;
                let suites = &suites;
                scope.spawn(move || update(table, suites, record).unwrap());
            }
        });
        assert_eq!(Passes::read_from(&table).unwrap().0.len(), suites.len());
    }

    #[test]
    fn a_damaged_row_is_an_error() {
        for row in [
            "| `a` | aaaa |",
            "| `a` | aaaa | soon |",
            "| `a` | | 0 min 1 s |",
            "| `a` | --output=x | 0 min 1 s |",
        ] {
            let error = Passes::parse(row).unwrap_err();
            assert!(error.contains("restore the file from git"), "{error}");
        }
    }

    #[test]
    fn pages_that_tests_run_count_as_code() {
        for file in ["docs/kubernetes/operations.md", "README.md", "Cargo.lock", "node/src/main.rs"]
        {
            assert!(is_code(file), "{file}");
        }
        for file in [FILE, "CHANGELOG.md", "docs/decisions/0001-one-set-of-formats.md"] {
            assert!(!is_code(file), "{file}");
        }
    }

    #[test]
    fn the_index_the_pointers_and_the_settings_of_the_site_are_not_code() {
        for file in ["docs/README.md", "xtask/site/book.toml"] {
            assert!(!is_code(file), "{file}");
        }
        assert!(is_code("docs/machines/standalone.md"));
    }

    #[test]
    fn new_figures_keep_the_passes_that_measured_them() {
        assert!(!is_code("docs/reference/performance.md"));
        assert!(is_code("docs/reference/known-differences.md"));
    }

    #[test]
    fn a_pass_of_an_unknown_commit_does_not_hold() {
        assert!(!pass("0123456789", 1).holds(Runs::Everything));
    }
}
