//! State that the threads of a member share: the stores that requests read ([`State`]), the
//! progress of raft ([`progress`]), its [`health`], and information about the other members
//! ([`peer_diagnostics`]).

pub(crate) mod confirmation;
pub(crate) mod health;
pub(crate) mod peer_diagnostics;
pub(crate) mod progress;
pub(crate) mod running_clock;

use std::sync::{Arc, OnceLock};

use auth::Auth;
use backend::Backend;
use lease::Lessor;
use membership::Cluster;
use mvcc::Mvcc;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::damage::{self, Damage};

/// The stores of one database.
pub struct State {
    pub backend: Backend,
    pub mvcc: Arc<Mvcc>,
    pub lessor: Arc<Lessor>,
    pub cluster: Arc<Cluster>,
    pub alarms: Arc<apply::Alarms>,
    pub auth: Arc<Auth>,
    /// Damage that the stores do not record themselves.
    found: OnceLock<Damage>,
}

impl State {
    /// The stores that this applier writes.
    pub fn of(applier: &apply::Applier) -> State {
        State {
            backend: applier.backend().clone(),
            mvcc: applier.mvcc().clone(),
            lessor: applier.lessor().clone(),
            cluster: applier.cluster().clone(),
            alarms: applier.alarms().clone(),
            auth: applier.auth().clone(),
            found: OnceLock::new(),
        }
    }

    /// What is known to be wrong with this database.
    pub(crate) fn damage(&self) -> Option<Damage> {
        let missing = || self.mvcc.contradiction().map(|error| error.to_string());
        let recorded = self.backend.damage().or_else(missing);
        recorded.map(Damage::Structure).or_else(|| self.found.get().cloned())
    }

    /// Records damage, unless some is known already.
    pub(crate) fn set_damage(&self, damage: Damage) {
        let _ = self.found.set(damage);
    }

    /// Records an error of the key-value store, if it proves damage.
    pub(crate) fn note_error(&self, error: &mvcc::Error) {
        if damage::is_in_store(error) {
            self.set_damage(Damage::Structure(error.to_string()));
        }
    }

    /// Whether this member is a learner.
    pub fn is_learner(&self) -> bool {
        self.cluster.get().is_local_learner()
    }
}

/// The current [`State`], which a received snapshot replaces as a whole, and notifications of the
/// applier about changes that other components wait for.
pub struct CurrentState {
    current: RwLock<Arc<State>>,
    membership_changes: watch::Sender<u64>,
    compacted: watch::Sender<i64>,
}

impl CurrentState {
    /// Starts without changes of the membership or finished compactions.
    pub fn new(state: State) -> CurrentState {
        CurrentState {
            current: RwLock::new(Arc::new(state)),
            membership_changes: watch::Sender::new(0),
            compacted: watch::Sender::new(0),
        }
    }

    /// The current stores. They stay the same for the caller if a snapshot replaces them.
    pub fn get(&self) -> Arc<State> {
        self.current.read().clone()
    }

    /// Replaces all stores, after a snapshot was received.
    pub fn replace(&self, state: State) {
        *self.current.write() = Arc::new(state);
    }

    /// Called by the applier after each conf change and each received snapshot.
    pub(crate) fn membership_changed(&self) {
        self.membership_changes.send_modify(|changes| *changes += 1);
    }

    /// The number of membership changes that this process has applied.
    pub(crate) fn membership_changes(&self) -> watch::Receiver<u64> {
        self.membership_changes.subscribe()
    }

    /// Called by the applier when all records that a compaction to this revision removes are
    /// deleted. A revision below the last one changes nothing.
    pub(crate) fn compaction_finished(&self, revision: i64) {
        self.compacted.send_if_modified(|finished| {
            let later = revision > *finished;
            *finished = revision.max(*finished);
            later
        });
    }

    /// The revision of the last finished compaction.
    pub(crate) fn compactions_finished(&self) -> watch::Receiver<i64> {
        self.compacted.subscribe()
    }

    /// Whether a request waits for the end of a compaction.
    pub(crate) fn is_compaction_awaited(&self) -> bool {
        self.compacted.receiver_count() > 0
    }
}
