//! The kinds of faults, and how long each lasts.

use platform::{Rng, SeededRng};

use crate::{MILLISECOND_US, SECOND_US};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// One member loses power. Part of what it had not synced is lost.
    PowerCut,
    /// All members lose power at once.
    PowerCutOfAll,
    /// One member's process is killed. Its disk keeps all that was written.
    Kill,
    /// One member is stopped with SIGTERM.
    Stop,
    /// The network splits into two parts.
    Partition,
    /// One member receives no messages, or its messages do not arrive.
    OneWay,
    LeaderCutOff,
    /// The leader is cut off and accepts many writes that will never be committed. Meanwhile the
    /// other members commit so many entries that it will need a snapshot.
    LongTail,
    /// Messages are lost and delayed.
    Loss,
    SlowDisk,
    /// The disk of one member's database is full; the disk of its WAL is not.
    DatabaseFull,
    /// The disk of one member's database hangs; the disk of its WAL does not.
    DatabaseHangs,
    /// One member, often the leader, is paused for the duration of several elections.
    Pause,
    /// One member's process ends and starts again at another address.
    Move,
    /// The leadership is transferred to another member.
    Transfer,
}

/// The possible faults. Those that find the most bugs are listed twice.
const KINDS: [Fault; 21] = [
    Fault::PowerCut,
    Fault::PowerCut,
    Fault::PowerCutOfAll,
    Fault::PowerCutOfAll,
    Fault::Kill,
    Fault::Stop,
    Fault::Stop,
    Fault::Partition,
    Fault::OneWay,
    Fault::LeaderCutOff,
    Fault::LeaderCutOff,
    Fault::LongTail,
    Fault::Loss,
    Fault::SlowDisk,
    Fault::SlowDisk,
    Fault::DatabaseFull,
    Fault::DatabaseHangs,
    Fault::Pause,
    Fault::Pause,
    Fault::Move,
    Fault::Transfer,
];

impl Fault {
    /// Returns a random fault.
    pub(crate) fn any(rng: &mut SeededRng) -> Fault {
        KINDS[rng.below(KINDS.len() as u64) as usize]
    }

    /// The name in traces and reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Fault::PowerCut => "power cut",
            Fault::PowerCutOfAll => "power cut of all",
            Fault::Kill => "kill",
            Fault::Stop => "stop",
            Fault::Partition => "partition",
            Fault::OneWay => "one-way cut",
            Fault::LeaderCutOff => "leader cut off",
            Fault::LongTail => "long tail",
            Fault::Loss => "loss",
            Fault::SlowDisk => "slow disk",
            Fault::DatabaseFull => "database full",
            Fault::DatabaseHangs => "database hangs",
            Fault::Pause => "pause",
            Fault::Move => "move",
            Fault::Transfer => "transfer",
        }
    }
}

/// State of the disk under a member's database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Database {
    #[default]
    Works,
    /// Writes fail with `ENOSPC`.
    Full,
    /// Writes do not return.
    Hangs,
}

pub(crate) fn gap_us(rng: &mut SeededRng) -> u64 {
    500 * MILLISECOND_US + rng.below(4 * SECOND_US)
}

/// Duration of a pause. Half of the pauses outlast the member's connections and its leadership.
pub(crate) fn pause_us(rng: &mut SeededRng) -> u64 {
    if rng.one_in(2) {
        2 * SECOND_US + rng.below(18 * SECOND_US)
    } else {
        50 * MILLISECOND_US + rng.below(2 * SECOND_US)
    }
}

/// Duration of a fault: mostly short, sometimes long enough for elections and snapshots.
pub(crate) fn duration_us(rng: &mut SeededRng) -> u64 {
    if rng.one_in(3) {
        2 * SECOND_US + rng.below(6 * SECOND_US)
    } else {
        50 * MILLISECOND_US + rng.below(2 * SECOND_US)
    }
}
