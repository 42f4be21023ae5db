//! The program under test, and what the simulation finds in it: marks, limits, and places for stalls.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result};
use simkernel::{Line, Program};

/// Threads are stalled in these crates, which have threads or are used by several. `lines.toml` gives
/// them line tables.
const STALLED_CRATES: &[&str] =
    &["apply", "auth", "backend", "lease", "mvcc", "rafthttp", "rpc", "server", "workers"];

/// Most work passes between threads here, so these files are chosen more often.
const CENTRAL_FOLDERS: &[&str] = &["server/src/loops", "server/src/state", "workers/src"];

/// Without debug information, a group of places has this many neighbouring functions.
const FUNCTIONS_IN_GROUP: usize = 60;

/// Offsets in a record of the crate `marks`.
const VALUE_OFFSET: usize = 8;
const NAME_OFFSET: usize = 16;

/// A build of `quorate`.
pub struct Subject {
    /// Further variables for its processes, as `NAME=value`.
    pub environment: Vec<String>,
    pub(crate) program: Program,
    /// The addresses of their values, by name. A mark may have several copies.
    pub(crate) marks: BTreeMap<u64, String>,
    pub(crate) limits: BTreeMap<String, u64>,
    /// Addresses at which threads may be stalled; a group is usually a source file.
    pub(crate) places: Vec<Vec<u64>>,
    /// The addresses of the measured lines that no run has reached yet.
    pub(crate) uncovered: RefCell<BTreeSet<u64>>,
    lines: Vec<Line>,
}

impl Subject {
    /// Reads the program.
    pub fn read(path: &Path) -> Result<Subject> {
        let cannot = || format!("cannot load {}; build it with `cargo build`", path.display());
        let program = Program::read(path).with_context(cannot)?;
        let is_stalled = |file: &str| {
            STALLED_CRATES.iter().any(|name| file.contains(&format!("node/crates/{name}/src/")))
        };
        let lines = program.lines(is_stalled).with_context(cannot)?;
        let limits = records(&program, marks::LIMIT_TAG).into_iter();
        Ok(Subject {
            environment: Vec::new(),
            marks: records(&program, marks::MARK_TAG),
            limits: limits.map(|(address, name)| (name, address)).collect(),
            places: if lines.is_empty() { functions(&program) } else { files(&lines) },
            uncovered: RefCell::default(),
            lines,
            program,
        })
    }

    /// The names of its marks.
    pub fn marks(&self) -> BTreeSet<&str> {
        self.marks.values().map(String::as_str).collect()
    }

    /// Lets the following runs record which lines of the files with this part of a path they reach.
    pub fn measure_coverage(&self, folder: &str) {
        self.uncovered.replace(self.lines_in(folder).map(|line| line.address).collect());
    }

    /// For each line of these files that has code, whether a run has reached it.
    pub fn coverage(&self, folder: &str) -> BTreeMap<(&str, u64), bool> {
        let uncovered = self.uncovered.borrow();
        let mut coverage = BTreeMap::new();
        for line in self.lines_in(folder) {
            let is_reached = coverage.entry((&*line.file, line.number)).or_insert(false);
            *is_reached |= !uncovered.contains(&line.address);
        }
        coverage
    }

    fn lines_in(&self, folder: &str) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(move |line| line.file.contains(folder))
    }
}

/// The names of the records with this tag, by the addresses of their values.
fn records(program: &Program, tag: u64) -> BTreeMap<u64, String> {
    let found = program.find_data(tag, size_of::<marks::Record>()).into_iter();
    let named = found.map(|(address, record)| {
        let name = String::from_utf8_lossy(&record[NAME_OFFSET..]);
        (address + VALUE_OFFSET as u64, name.trim_end_matches('\0').to_owned())
    });
    named.collect()
}

fn files(lines: &[Line]) -> Vec<Vec<u64>> {
    let mut files: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for line in lines {
        files.entry(&line.file).or_default().push(line.address);
    }
    let weighted = files.into_iter().flat_map(|(file, addresses)| {
        let is_central = CENTRAL_FOLDERS.iter().any(|folder| file.contains(folder));
        vec![addresses; if is_central { 4 } else { 1 }]
    });
    weighted.collect()
}

fn functions(program: &Program) -> Vec<Vec<u64>> {
    // A mangled name has the length of each part before it.
    let prefixes: Vec<String> =
        STALLED_CRATES.iter().map(|name| format!("{}{name}", name.len())).collect();
    let functions = program.functions(|name| prefixes.iter().any(|prefix| name.contains(prefix)));
    functions.chunks(FUNCTIONS_IN_GROUP).map(<[u64]>::to_vec).collect()
}
