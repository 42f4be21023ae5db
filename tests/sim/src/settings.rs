//! The settings and limits of a run, drawn from its seed.
//!
//! Production's values are so large that a run would never reach them. Small and varied ones make
//! the rare paths common, in other combinations for each seed.

use platform::{Rng, SeededRng};

use crate::{MILLISECOND_US, Scenario};

/// All members of a run have the same settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Members at the start.
    pub members: u64,
    /// Number of keys that clients write and read.
    pub keys: u64,
    /// Whether a client enables authentication.
    pub has_users: bool,
    pub lease_ttl_seconds: i64,
    pub wal_segment_bytes: u64,
    /// Size of the log in memory. Older entries for peers are read from the WAL.
    pub log_bytes_max: u64,
    /// Entries between two snapshots.
    pub snapshot_entries: u64,
    /// Entries that stay in the log behind a snapshot.
    pub catch_up_entries: u64,
    /// A snapshot travels in pieces of up to this size.
    pub piece_bytes_max: u64,
    /// Entries that the applier takes at a time.
    pub apply_batch: usize,
    /// Changes after which a commit of the database is due.
    pub batch_changes: usize,
    pub quota_bytes: Option<u64>,
    pub auto_defrag: bool,
    pub index_cache_bytes_min: Option<u64>,
    /// Records of one step that hashes, deletes, or lets watchers catch up.
    pub step_records: usize,
    /// Longest time between two such steps.
    pub step_pause_us_max: u64,
    /// Memory for the events that wait for their streams.
    pub event_bytes_max: usize,
    /// Responses that the connection of a watch stream buffers.
    pub connection_responses: usize,
    /// A larger response of a watch is split, if its client allows that.
    pub fragment_bytes: usize,
}

impl Settings {
    /// Draws the settings, except those that the scenario needs.
    pub(crate) fn draw(rng: &mut SeededRng, scenario: Scenario) -> Settings {
        let mut settings = Settings {
            members: pick(rng, &[1, 3, 3, 3, 3, 3, 5, 5]),
            keys: pick(rng, &[6, 12, 40]),
            has_users: rng.one_in(2),
            lease_ttl_seconds: pick(rng, &[2, 3, 4]),
            wal_segment_bytes: pick(rng, &[32 << 10, 64 << 10, 256 << 10]),
            log_bytes_max: pick(rng, &[2 << 10, 2 << 10, 64 << 10]),
            snapshot_entries: pick(rng, &[80, 200, 200]),
            catch_up_entries: pick(rng, &[5, 40, 100]),
            piece_bytes_max: pick(rng, &[6_000, 40_000, 200_000]),
            apply_batch: pick(rng, &[4, 64]),
            batch_changes: pick(rng, &[20, 500]),
            quota_bytes: pick(rng, &[None, Some(192 << 10), Some(256 << 10)]),
            auto_defrag: !rng.one_in(3),
            index_cache_bytes_min: pick(rng, &[None, Some(0), Some(0), Some(96 << 10)]),
            step_records: pick(rng, &[16, 64, 512]),
            step_pause_us_max: pick(rng, &[1, 20, 60]) * MILLISECOND_US,
            event_bytes_max: pick(rng, &[8 << 10, 64 << 10, usize::MAX]),
            connection_responses: pick(rng, &[2, 16]),
            fragment_bytes: pick(rng, &[200, 4_000]),
        };
        if scenario == Scenario::TornChanges {
            settings.members = 3;
            // The member that was cut off must receive entries, not a snapshot.
            settings.catch_up_entries = 10_000;
        }
        settings
    }
}

/// Returns one of the choices.
pub(crate) fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}
