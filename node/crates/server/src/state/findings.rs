//! What is known to be wrong with one database. A database that replaces it starts without findings.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// The findings that the stores do not record themselves.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(super) damage: Mutex<Option<String>>,
    /// The hash differs from that of peers. This proves a fault, but not whose.
    pub(crate) divergence: Mutex<Option<String>>,
    is_halted: AtomicBool,
    is_being_repaired: AtomicBool,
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
