//! The findings on this member's health that tasks collect, whether it serves, and the recent changes.
//!
//! `Member::verdict` adds the state of the disks, which is read when somebody asks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use health::{Cause, Event, Finding, Service};
use parking_lot::Mutex;
use raftpb::MemberId;
use tokio::sync::watch;

use crate::state::returning_watches::ReturningWatches;

/// Older events are dropped; the log has them all.
const EVENTS_MAX: usize = 100;

/// What a member with a damaged database leaves to the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Retreat {
    #[default]
    None,
    FromLeading,
    /// Its clients too.
    FromClients,
}

#[derive(Debug, Default)]
pub struct HealthState {
    /// The findings of the monitor.
    progress: Mutex<Vec<Finding>>,
    signs: Mutex<BTreeMap<Cause, String>>,
    /// The decisions of the monitor and of the repair, from which `service` follows.
    decided: Mutex<(Service, Retreat)>,
    service: watch::Sender<Service>,
    relay: watch::Sender<Option<MemberId>>,
    pub returning_watches: ReturningWatches,
    /// A copy for the admission of each call, which must take no lock.
    is_withdrawn: AtomicBool,
    is_slower_than_peers: AtomicBool,
    events: Mutex<VecDeque<Event>>,
}

impl HealthState {
    /// Whether this member accepts the calls that need progress.
    pub fn service(&self) -> Service {
        if !self.is_withdrawn.load(Ordering::Relaxed) {
            return Service::Serving;
        }
        let service = *self.service.borrow();
        // The relay is announced first, and a call that it has interrupted must not begin here again.
        if service == Service::Serving && self.relay().is_some() {
            Service::Relaying
        } else {
            service
        }
    }

    /// Changes of [`HealthState::service`].
    pub fn service_changes(&self) -> watch::Receiver<Service> {
        self.service.subscribe()
    }

    /// The peer that executes the calls of this member's clients.
    pub fn relay(&self) -> Option<MemberId> {
        self.is_withdrawn.load(Ordering::Relaxed).then(|| *self.relay.borrow()).flatten()
    }

    /// Changes of [`HealthState::relay`].
    pub fn relay_changes(&self) -> watch::Receiver<Option<MemberId>> {
        self.relay.subscribe()
    }

    /// Sets what was seen of a cause that the monitor does not judge; `None` when it has ended.
    pub fn set_sign(&self, cause: Cause, text: Option<String>) {
        let mut signs = self.signs.lock();
        match text {
            Some(text) => signs.insert(cause, text),
            None => signs.remove(&cause),
        };
    }

    /// The recent events, the oldest first.
    pub fn events(&self) -> Vec<Event> {
        self.events.lock().iter().cloned().collect()
    }

    /// Adds an event that has happened at this time since 1970.
    pub(crate) fn add_event(&self, unix: Duration, text: String) {
        let mut events = self.events.lock();
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(Event { unix_ms: unix.as_millis() as u64, text });
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = self.progress.lock().clone();
        findings.extend(self.signs.lock().iter().map(|(cause, text)| Finding::new(*cause, text)));
        findings
    }

    /// Whether this member reports that its database is damaged, or differs from those of peers.
    pub(crate) fn doubts_its_data(&self) -> bool {
        self.signs.lock().keys().any(|cause| matches!(cause, Cause::Damaged | Cause::Diverged))
    }

    /// Whether this member has withdrawn because of its data, and so serves no read at all.
    pub fn has_withdrawn_its_data(&self) -> bool {
        self.decided.lock().1 == Retreat::FromClients
    }

    /// Whether another voter should lead instead of this member.
    pub(crate) fn should_not_lead(&self) -> bool {
        self.is_slower_than_peers.load(Ordering::Relaxed) || self.decided.lock().1 != Retreat::None
    }

    pub(crate) fn set_retreat(&self, retreat: Retreat) {
        self.decide(|decided| decided.1 = retreat);
    }

    /// Called with the results of the monitor.
    pub(crate) fn set_progress(&self, monitor: &health::Monitor, is_leader: bool) {
        *self.progress.lock() = monitor.findings();
        self.is_slower_than_peers.store(monitor.is_slower_than_peers(is_leader), Ordering::Relaxed);
        let relay = monitor.relay().map(MemberId);
        if relay.is_some() {
            // Before the relay is announced, because its listeners read this flag.
            self.is_withdrawn.store(true, Ordering::Relaxed);
        }
        // Before the service, so that no call is rejected that could be relayed.
        self.relay.send_if_modified(|known| std::mem::replace(known, relay) != relay);
        self.decide(|decided| decided.0 = monitor.service());
    }

    fn decide(&self, change: impl FnOnce(&mut (Service, Retreat))) {
        let mut decided = self.decided.lock();
        change(&mut decided);
        let service = match *decided {
            (Service::Serving | Service::Relaying, Retreat::FromClients) => Service::Withdrawn,
            (service, _) => service,
        };
        self.is_withdrawn.store(service.is_withdrawn(), Ordering::Relaxed);
        // Each stream of a client listens, so only a change is sent.
        self.service.send_if_modified(|known| std::mem::replace(known, service) != service);
    }
}
