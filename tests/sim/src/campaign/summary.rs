//! The sums over many seeds, and the paths that they must reach.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use anyhow::{Result, ensure};
use rustix::time::{ClockId, clock_gettime};

use super::Outcome;
use crate::Subject;

const DAY_SECONDS: f64 = 86_400.0;

/// A run of this many days must reach every mark and every path.
const LONG_RUN_DAYS: f64 = 10.0;

/// The rare paths of the simulation itself. The program has its own marks.
const PATHS: &[&str] = &[
    "alarm disarmed",
    "ambush",
    "backup taken",
    "change refused",
    "damage healed",
    "database damaged",
    "file damaged",
    "file deleted",
    "hashes compared",
    "leader moved",
    "learner added",
    "learner promoted",
    "liveness checked next to a sick voter",
    "lock abandoned",
    "lock acquired",
    "lock contended",
    "lock granted by the service",
    "member removed",
    "member updated",
    "membership change torn",
    "no good copy is left",
    "no space",
    "old auth revision",
    "permission denied",
    "read of a compacted revision",
    "removed member has ended",
    "renewal of an expired lease",
    "thread stalled at a line",
    "token rejected",
    "txn failed",
    "txn succeeded",
    "voter added",
    "watch cancelled for damage",
    "watch compacted",
    "watch fragment",
    "watch progress",
    "watch resumed",
    "watcher stalled",
];

/// Of the seeds that passed.
#[derive(Default)]
pub struct Summary {
    seeds: u64,
    completed: u64,
    events: u64,
    faults: u64,
    all: Time,
    /// Of the clusters that began with three members.
    of_three: Time,
    /// The number of seeds that have reached each path.
    reached: BTreeMap<String, u64>,
}

#[derive(Default)]
struct Time {
    simulated_seconds: f64,
    cpu_seconds: f64,
}

impl Summary {
    /// Counts a seed if it has passed.
    pub fn add(&mut self, outcome: &Outcome) {
        let Ok(report) = &outcome.result else { return };
        self.seeds += 1;
        self.completed += report.completed;
        self.events += report.events;
        self.faults += report.faults;
        for time in
            [&mut self.all].into_iter().chain((report.members == 3).then_some(&mut self.of_three))
        {
            time.simulated_seconds += report.simulated_ms as f64 / 1000.0;
            time.cpu_seconds += outcome.cpu_seconds;
        }
        for path in &report.reached {
            *self.reached.entry(path.clone()).or_default() += 1;
        }
    }

    pub(super) fn days(&self) -> f64 {
        self.all.simulated_seconds / DAY_SECONDS
    }

    /// Fails if a long run has missed a mark or a path. For a short one it only lists them.
    pub(super) fn check_reached(&self, subject: &Subject) -> Result<()> {
        let wanted: Vec<&str> = subject.marks().into_iter().chain(PATHS.iter().copied()).collect();
        let mut counts: Vec<(u64, &str)> = wanted
            .iter()
            .map(|path| (self.reached.get(*path).copied().unwrap_or(0), *path))
            .collect();
        counts.sort_unstable();
        let missed = counts.partition_point(|(count, _)| *count == 0);
        eprintln!("reached {} of {} marks and paths", wanted.len() - missed, wanted.len());
        if self.seeds > 1 {
            for (count, path) in counts.iter().filter(|(count, _)| count * 200 < self.seeds) {
                eprintln!("{count:>6} seeds: {path}");
            }
        }
        ensure!(
            missed == 0 || self.days() < LONG_RUN_DAYS,
            "no seed has reached {missed} of the marks and paths; add a fault or a workload that leads there"
        );
        Ok(())
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { seeds, completed, events, faults, .. } = self;
        writeln!(
            f,
            "{seeds} seeds passed: {:.2} simulated days, {faults} faults, {completed} successful calls, {events} events",
            self.days()
        )?;
        let speed = |time: &Time| time.simulated_seconds / time.cpu_seconds.max(f64::MIN_POSITIVE);
        write!(
            f,
            "simulated seconds for each second of one core: {:.0}, and {:.0} with three members",
            speed(&self.all),
            speed(&self.of_three)
        )
    }
}

/// A line for each file in this folder, and one for all.
pub(super) fn coverage(subject: &Subject, folder: &str) -> String {
    let mut files: BTreeMap<&str, [u64; 2]> = BTreeMap::new();
    for ((file, _), is_reached) in subject.coverage(folder) {
        let name = file.split_once(folder).map_or(file, |(_, name)| name);
        for name in [name, "all files"] {
            let [reached, lines] = files.entry(name).or_default();
            *reached += u64::from(is_reached);
            *lines += 1;
        }
    }
    let mut text = String::new();
    for (name, [reached, lines]) in files {
        let _ = writeln!(text, "{:>3} % of {lines:>4} lines: {name}", 100 * reached / lines);
    }
    text
}

/// The time for which this thread has run.
pub(super) fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
