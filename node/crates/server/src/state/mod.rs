//! State that the threads of a member share: the stores that requests read ([`State`]), the
//! progress of raft ([`progress`]), its [`health`], and information about the other members
//! ([`peer_diagnostics`]).

pub(crate) mod confirmation;
pub(crate) mod findings;
pub(crate) mod health;
pub(crate) mod peer_diagnostics;
pub(crate) mod progress;
pub(crate) mod returning_watches;
pub(crate) mod running_clock;
pub(crate) mod space;

use std::sync::Arc;

use auth::Auth;
use backend::Backend;
use lease::Lessor;
use membership::Cluster;
use mvcc::Mvcc;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::state::findings::{Finding, Findings};

/// The stores of one database.
pub struct State {
    pub backend: Backend,
    pub mvcc: Arc<Mvcc>,
    pub lessor: Arc<Lessor>,
    pub cluster: Arc<Cluster>,
    pub alarms: Arc<apply::Alarms>,
    pub auth: Arc<Auth>,
    pub(crate) findings: Findings,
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
            findings: Findings::default(),
        }
    }

    /// The first proof that this database is damaged.
    pub(crate) fn damage(&self) -> Option<String> {
        let found = self.findings.damage.lock().clone();
        let missing = || self.mvcc.contradiction().map(|error| error.to_string());
        self.backend.damage().or(found).or_else(missing)
    }

    /// Records damage, unless some is known already.
    pub(crate) fn set_damage(&self, text: String) {
        self.findings.damage.lock().get_or_insert(text);
    }

    /// Ends the finding, after a check of the whole file.
    pub(crate) fn clear_damage(&self) {
        self.backend.clear_damage();
        *self.findings.damage.lock() = None;
        self.findings.set_repair_failed(false);
    }

    /// Ends a divergence when a person has decided it, by removing all members that differed.
    pub(crate) fn end_divergence_from_former_members(&self) {
        let cluster = self.cluster.get();
        self.findings.divergence.lock().take_if(|text| {
            let peers = findings::differing_peers(text);
            !peers.is_empty() && peers.iter().all(|peer| cluster.member(*peer).is_none())
        });
    }

    /// Records an error of the key-value store if it proves damage, and returns whether it does.
    pub(crate) fn note_error(&self, error: &mvcc::Error) -> bool {
        if error.is_damage() {
            self.set_damage(error.to_string());
        }
        error.is_damage()
    }

    /// The damage, or else the difference from the peers.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let diverged = || self.findings.divergence.lock().clone().map(Finding::Diverged);
        self.damage().map(Finding::Damaged).or_else(diverged)
    }

    /// Takes over the finding of a previous process.
    pub(crate) fn set_finding(&self, finding: Finding) {
        match finding {
            Finding::Damaged(text) => self.set_damage(text),
            Finding::Diverged(text) => *self.findings.divergence.lock() = Some(text),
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
    replacements: watch::Sender<()>,
    membership_changes: watch::Sender<u64>,
    compacted: watch::Sender<i64>,
}

impl CurrentState {
    /// Starts without changes of the membership or finished compactions.
    pub fn new(state: State) -> CurrentState {
        CurrentState {
            current: RwLock::new(Arc::new(state)),
            replacements: watch::Sender::new(()),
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
        self.replacements.send_replace(());
    }

    /// Changes with each later [`CurrentState::replace`].
    pub(crate) fn replacements(&self) -> watch::Receiver<()> {
        self.replacements.subscribe()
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
