//! The findings on this member's health that tasks collect, whether it serves, and the recent changes.
//!
//! `Member::verdict` adds the state of the disks, which is read when somebody asks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use health::{Cause, Event, Finding, Service};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Older events are dropped; the log has them all.
const EVENTS_MAX: usize = 100;

#[derive(Debug, Default)]
pub struct HealthState {
    /// The findings of the monitor.
    progress: Mutex<Vec<Finding>>,
    signs: Mutex<BTreeMap<Cause, String>>,
    service: watch::Sender<Service>,
    /// A copy for the admission of each call, which must take no lock.
    is_withdrawn: AtomicBool,
    is_slower_than_peers: AtomicBool,
    events: Mutex<VecDeque<Event>>,
}

impl HealthState {
    /// Whether this member accepts the calls that need progress.
    pub fn service(&self) -> Service {
        if self.is_withdrawn.load(Ordering::Relaxed) {
            *self.service.borrow()
        } else {
            Service::Serving
        }
    }

    /// Changes of [`HealthState::service`].
    pub fn service_changes(&self) -> watch::Receiver<Service> {
        self.service.subscribe()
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

    /// Whether another voter should lead instead of this member.
    pub(crate) fn is_slower_than_peers(&self) -> bool {
        self.is_slower_than_peers.load(Ordering::Relaxed)
    }

    /// Called with the results of the monitor.
    pub(crate) fn set_progress(&self, findings: Vec<Finding>, service: Service, is_slower: bool) {
        *self.progress.lock() = findings;
        self.is_slower_than_peers.store(is_slower, Ordering::Relaxed);
        self.is_withdrawn.store(service.is_withdrawn(), Ordering::Relaxed);
        // Each stream of a client listens, so only a change is sent.
        self.service.send_if_modified(|known| std::mem::replace(known, service) != service);
    }
}
