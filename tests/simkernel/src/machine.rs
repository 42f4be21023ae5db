//! A simulated machine: its clock, its disk, and the faults of both. It runs at most one process.

use std::ops::Range;

use testplatform::MemDisk;

use crate::ids::ThreadId;
use crate::process::Process;
use crate::{MICROSECOND, MILLISECOND, SECOND};

const MILLION: i64 = 1_000_000;

/// [`Kernel::machine`](crate::Kernel::machine) changes it.
pub struct Machine {
    pub disk: MemDisk,
    pub clock: Clock,
    /// The number of cores that a process finds. Any number of threads run at once.
    pub cores: u32,
    /// How long a sync takes.
    pub sync_ns: Range<u64>,
    /// Each applies to the paths with its prefix.
    pub disk_faults: Vec<(&'static str, DiskFault)>,
    /// Writes and syncs of the paths with this prefix are reported as notices.
    pub observed: Option<&'static str>,
    pub ambush: Option<Ambush>,
    /// No thread runs, as after SIGSTOP.
    pub is_paused: bool,
    /// If nobody reads standard error: the bytes that its pipe still takes.
    pub log_room: Option<u64>,
    pub(crate) process: Option<Process>,
    /// The threads that wait until the machine is changed.
    pub(crate) waiting: Vec<ThreadId>,
}

/// The clocks of a machine.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// The monotonic time at the start of the simulation.
    pub uptime_ns: u64,
    /// How much faster than the simulation it runs, in millionths. A change makes it jump.
    pub drift_ppm: i64,
    /// The wall time minus the monotonic time.
    pub wall_ns: u64,
}

/// A fault of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// Each operation takes up to this long.
    Slow { ns: u64 },
    /// No operation returns.
    Hangs,
    /// Writes fail with `ENOSPC`, some of them after a part.
    Full,
    /// This operation fails with `EIO`.
    Fails(DiskOperation),
}

/// The kinds of calls that access a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskOperation {
    Read,
    /// Also a change of the length.
    Write,
    /// Of a file or a directory.
    Sync,
    /// Creates, renames or removes a file or a directory.
    Name,
}

/// Causes [`Notice::Ambushed`](crate::Notice::Ambushed) just before an operation, so that a crash can
/// hit a moment that a random time would rarely meet.
#[derive(Debug, Clone, Copy)]
pub struct Ambush {
    /// Of the paths.
    pub prefix: &'static str,
    /// The operations are counted from the next one of this kind on.
    pub from: Option<DiskOperation>,
    /// The number of operations that pass first.
    pub after: u64,
}

impl Default for Machine {
    fn default() -> Machine {
        Machine {
            disk: MemDisk::new(),
            clock: Clock {
                uptime_ns: 1000 * SECOND,
                drift_ppm: 0,
                wall_ns: 1_800_000_000 * SECOND,
            },
            cores: 2,
            sync_ns: 500 * MICROSECOND..3 * MILLISECOND,
            disk_faults: Vec::new(),
            observed: None,
            ambush: None,
            is_paused: false,
            log_room: None,
            process: None,
            waiting: Vec::new(),
        }
    }
}

impl Machine {
    pub(crate) fn faults_of(&self, path: &str) -> impl Iterator<Item = DiskFault> {
        let faults = self.disk_faults.iter().filter(move |(prefix, _)| path.starts_with(prefix));
        faults.map(|(_, fault)| *fault)
    }

    pub(crate) fn has_fault(&self, path: &str, wanted: DiskFault) -> bool {
        self.faults_of(path).any(|fault| fault == wanted)
    }

    /// Counts an operation, and returns whether the ambush ends with it.
    pub(crate) fn is_ambushed(&mut self, path: &str, operation: DiskOperation) -> bool {
        let Some(ambush) = &mut self.ambush else { return false };
        if !path.starts_with(ambush.prefix) || ambush.from.is_some_and(|from| from != operation) {
            return false;
        }
        ambush.from = None;
        match ambush.after.checked_sub(1) {
            Some(after) => ambush.after = after,
            None => self.ambush = None,
        }
        self.ambush.is_none()
    }
}

impl Clock {
    /// The monotonic time at a time of the simulation.
    pub(crate) fn monotonic(self, now: u64) -> u64 {
        (self.uptime_ns + now).saturating_add_signed(now as i64 * self.drift_ppm / MILLION)
    }

    /// The time of the simulation in which this clock advances by at least `ns`.
    pub(crate) fn duration(self, ns: u64) -> u64 {
        let scaled = u128::from(ns) * MILLION as u128 / (MILLION + self.drift_ppm) as u128;
        // Two more, because both this and `monotonic` round.
        scaled.min(u128::from(u64::MAX / 2)) as u64 + 2
    }
}
