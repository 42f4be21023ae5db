//! What is known to be wrong with one database. A database that replaces it starts without findings.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raftpb::MemberId;

/// The findings that the stores do not record themselves.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(super) damage: Mutex<Option<String>>,
    /// The hash differs from that of peers. This proves a fault, but not whose.
    pub(crate) divergence: Mutex<Option<String>>,
    is_halted: AtomicBool,
    is_being_repaired: AtomicBool,
    has_repair_failed: AtomicBool,
}

/// While it exists, the log keeps the entries that a fetched database will need.
pub(crate) struct RepairGuard<'a>(&'a Findings);

impl Findings {
    /// Gives this state up: the applier no longer changes it, and clients no longer read it. Only
    /// another database ends that.
    pub(crate) fn halt(&self) {
        self.is_halted.store(true, Ordering::Relaxed);
    }

    /// See [`Findings::halt`].
    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::Relaxed)
    }

    /// Marks the time in which the database of a peer is fetched.
    pub(crate) fn begin_repair(&self) -> RepairGuard<'_> {
        self.is_being_repaired.store(true, Ordering::Relaxed);
        RepairGuard(self)
    }

    pub(crate) fn set_repair_failed(&self, has_failed: bool) {
        self.has_repair_failed.store(has_failed, Ordering::Relaxed);
    }

    /// Whether an attempt to repair the present damage has failed.
    pub(crate) fn has_repair_failed(&self) -> bool {
        self.has_repair_failed.load(Ordering::Relaxed)
    }

    /// Whether a [`RepairGuard`] exists.
    pub(crate) fn is_being_repaired(&self) -> bool {
        self.is_being_repaired.load(Ordering::Relaxed)
    }
}

impl Drop for RepairGuard<'_> {
    fn drop(&mut self) {
        self.0.is_being_repaired.store(false, Ordering::Relaxed);
    }
}

/// How the text of a divergence names a peer.
pub(crate) fn peer_with_hash(peer: MemberId, hash: u32) -> String {
    format!("member {peer} has {hash}")
}

/// The peers that the text of a divergence names.
pub(super) fn differing_peers(text: &str) -> Vec<MemberId> {
    let id = |rest: &str| u64::from_str_radix(rest.split_once(" has ")?.0, 16).ok();
    text.split("member ").filter_map(id).map(MemberId).collect()
}

/// What a member keeps across a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Finding {
    Damaged(String),
    Diverged(String),
}

impl Finding {
    /// What was seen.
    pub(crate) fn text(&self) -> &str {
        match self {
            Finding::Damaged(text) | Finding::Diverged(text) => text,
        }
    }
}
