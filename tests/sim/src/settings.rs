//! The settings and limits of a run, drawn from its seed.
//!
//! Production's values are so large that a run would never reach them. Small and varied ones make
//! the rare paths common, in other combinations for each seed.

use platform::{Rng, SeededRng};

use crate::{Breakage, MILLISECOND_US, Options, SECOND_US};

/// The clock of a machine is off by at most this many millionths.
pub(crate) const DRIFT_PPM_MAX: u64 = 10_000;

/// With this `GOMEMLIMIT`, clients reach the limits of a member's memory.
pub(crate) const SHORT_MEMORY: &str = "8MiB";

/// The smaller of the two quotas.
pub(crate) const SMALL_QUOTA_BYTES: u64 = 192 << 10;

/// A tenth of it holds the writes that are under way when a limit begins, with their pages.
const RUNAWAY_QUOTA_BYTES: u64 = 4 << 20;

/// A runaway or a flood has ended by then.
pub(crate) const OVERLOAD_TO_US: u64 = 30 * SECOND_US;

/// A flag keeps its default in one of four runs, and otherwise has one of these values.
const FLAGS: &[(&str, &[&str])] = &[
    ("snapshot-count", &["20", "80", "200"]),
    ("snapshot-catchup-entries", &["2", "10", "100"]),
    ("max-snapshots", &["1", "2"]),
    ("max-wals", &["1", "2"]),
    ("backend-batch-limit", &["1", "20", "500"]),
    ("backend-batch-interval", &["10ms", "1s", "5s"]),
    ("compaction-batch-limit", &["4", "64"]),
    ("compaction-sleep-interval", &["1ms", "50ms"]),
    ("auto-defrag", &["true", "true", "false"]),
    ("index-cache-min-bytes", &["0", "0", "98304"]),
    ("max-request-bytes", &["26000", "100000"]),
    ("watch-progress-notify-interval", &["1s", "5s"]),
    ("scrub-interval", &["3s", "20s"]),
    ("corrupt-check-time", &["0s", "20s"]),
    ("compact-hash-check-time", &["2s", "10s"]),
    ("initial-election-tick-advance", &["true", "false"]),
    ("bootstrap-defrag-threshold-megabytes", &["0", "0", "1"]),
    (
        "feature-gates",
        &[
            "CompactHashCheck=true",
            "CompactHashCheck=true,InitialCorruptCheck=true",
            "CompactHashCheck=true,LeaseCheckpoint=true,LeaseCheckpointPersist=true",
        ],
    ),
];

/// The same for the limits of the program (see the crate `marks`).
const LIMITS: &[(&str, &[u64])] = &[
    ("backend::PENDING_BYTES_MAX", &[1 << 10, 64 << 10]),
    ("backend::STEP_BYTES", &[256, 8 << 10]),
    ("mvcc::BATCH_BYTES_MAX", &[256, 16 << 10]),
    ("mvcc::BATCH_REVISIONS_MAX", &[2, 30]),
    ("mvcc::CHUNK_RECORDS", &[2, 16]),
    ("mvcc::COMPACT_STEP_RECORDS", &[4, 32]),
    ("mvcc::HASH_STEP_RECORDS", &[4, 32]),
    ("mvcc::QUEUE_BYTES_MAX", &[1 << 10, 16 << 10]),
    ("mvcc::SYNC_STEP_RECORDS", &[8, 64]),
    ("rpc::LARGE_READ_BYTES", &[64, 4 << 10]),
    ("rpc::READ_INLINE_BYTES_MAX", &[256, 16 << 10]),
    ("server::COMPARED_BYTES_MAX", &[0, 128 << 10]),
    ("server::ENTRIES_PER_PUBLISH", &[1, 10]),
    ("server::GAIN_BYTES_MIN", &[16 << 10, 64 << 10]),
    ("server::GAIN_BYTES_MIN_NEAR_QUOTA", &[4 << 10, 16 << 10]),
    ("server::JOBS_MAX", &[2, 20]),
    ("server::LAG_MIN", &[5, 200]),
    ("server::LARGE_BYTES", &[0, 128 << 10]),
    ("server::LEASE_CHECKPOINT_SECONDS", &[1, 2]),
    ("server::LOG_BYTES_MAX", &[0, 2 << 10, 64 << 10]),
    ("server::SNAPSHOT_CHUNK_BYTES", &[4 << 10, 32 << 10]),
    ("server::UNAPPLIED_MAX", &[20, 200]),
];

/// All members of a run have the same settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Voters at the start.
    pub members: usize,
    /// Number of keys that clients write and read.
    pub keys: u64,
    /// Whether a client enables authentication.
    pub has_users: bool,
    pub lease_ttl_seconds: i64,
    /// Longest time between a reply and the next call, unless a workload has a reason for another.
    pub think_us: u64,
    /// Longest time between two faults.
    pub fault_gap_us: u64,
    /// Longest time between two membership changes.
    pub change_gap_us: u64,
    /// Longest time of a system call, of a thread's stall, and of a sync.
    pub call_ns: u64,
    pub stall_us: u64,
    pub sync_us: u64,
    /// Longest time of a packet on a link.
    pub delay_us: u64,
    pub quota_bytes: Option<u64>,
    /// `GOMEMLIMIT`
    pub memory: &'static str,
    pub overload: Option<Overload>,
    pub flags: Vec<(&'static str, &'static str)>,
    pub limits: Vec<(&'static str, u64)>,
}

/// The client with which a run begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overload {
    Runaway,
    Flood,
}

impl Overload {
    fn of(seed: u64, options: Options) -> Option<Overload> {
        match (options.breakage, options.scenario, seed % 16) {
            (Breakage::NoLimit, ..) | (Breakage::Nothing, None, 0) => Some(Overload::Runaway),
            (Breakage::Nothing, None, 1) => Some(Overload::Flood),
            _ => None,
        }
    }
}

impl Settings {
    /// Draws the settings, except those that the breakage or the overload needs.
    pub(crate) fn draw(rng: &mut SeededRng, seed: u64, options: Options) -> Settings {
        let breakage = options.breakage;
        let mut settings = Settings {
            members: pick(rng, &[1, 3, 3, 3, 3, 3, 3, 5]),
            keys: pick(rng, &[6, 12, 40]),
            has_users: rng.one_in(3),
            lease_ttl_seconds: pick(rng, &[2, 4, 8]),
            think_us: pick(rng, &[200, 1000, 1000, 3000, 3000, 3000]) * MILLISECOND_US,
            fault_gap_us: pick(rng, &[4, 4, 8, 8, 8, 20, 20, 60]) * SECOND_US,
            change_gap_us: pick(rng, &[3, 15, 60]) * SECOND_US,
            call_ns: pick(rng, &[2_000, 10_000, 50_000]),
            stall_us: pick(rng, &[3, 30, 300]) * MILLISECOND_US,
            sync_us: pick(rng, &[200, 3_000, 20_000]),
            delay_us: pick(rng, &[100, 1_000, 10_000]),
            quota_bytes: pick(rng, &[None, None, Some(SMALL_QUOTA_BYTES), Some(384 << 10)]),
            memory: pick(rng, &["4GiB", "4GiB", SHORT_MEMORY]),
            overload: Overload::of(seed, options),
            flags: draw_some(rng, FLAGS),
            limits: draw_some(rng, LIMITS),
        };
        // Never the real size: a start copies a whole segment that has a torn tail.
        settings.limits.push(("wal::SEGMENT_BYTES", pick(rng, &[8 << 10, 64 << 10, 1 << 20])));
        if breakage != Breakage::Nothing {
            settings.members = 3;
            settings.has_users = breakage == Breakage::ReadWithoutPermission;
            settings.quota_bytes = None;
            settings.think_us = SECOND_US / 4;
        }
        if matches!(breakage, Breakage::NoWithdrawal | Breakage::NoRelay) {
            settings.flags.push(("auto-withdraw", "false"));
        }
        if let Some(kind) = settings.overload {
            settings.quota_bytes = (kind == Overload::Runaway).then_some(RUNAWAY_QUOTA_BYTES);
            // These would have a member delay or reject anybody, whatever the others write.
            settings.has_users = false;
            settings.memory = "4GiB";
            settings.stall_us = settings.stall_us.min(3 * MILLISECOND_US);
            let kept = ["wal::", "mvcc::", "rpc::"];
            settings.limits.retain(|(name, _)| kept.iter().any(|start| name.starts_with(start)));
            settings.flags.retain(|(name, _)| !name.starts_with("compaction-"));
            // Without it the quota counts free pages, and one commit can free a tenth of so small a file.
            settings.flags.retain(|(name, _)| *name != "auto-defrag");
        }
        settings
    }

    /// Until then there is neither a fault nor a change of the membership.
    pub(crate) fn calm_until_us(&self) -> u64 {
        self.overload.map_or(0, |_| OVERLOAD_TO_US)
    }

    /// Whether each member reads all of its database several times in a run.
    pub(crate) fn has_scrub(&self) -> bool {
        self.flags.iter().any(|(name, _)| *name == "scrub-interval")
    }
}

/// Returns one of the choices.
pub(crate) fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

fn draw_some<T: Copy>(
    rng: &mut SeededRng,
    table: &[(&'static str, &[T])],
) -> Vec<(&'static str, T)> {
    let drawn = |(name, choices): &(&'static str, &[T])| {
        (!rng.one_in(4)).then(|| (*name, pick(rng, choices)))
    };
    table.iter().filter_map(drawn).collect()
}
