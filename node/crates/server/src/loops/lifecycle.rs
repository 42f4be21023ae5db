//! The stages of a running member: published, cluster version decided, removed, stopping.
//!
//! A member stops in one way only. The first reason is kept, and every request that waits for raft
//! fails at once instead of waiting for a response that may never come.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftpb::MemberId;
use tokio::sync::watch;

use crate::loops::raft_client::RaftClients;

pub struct Lifecycle {
    raft_clients: Arc<RaftClients>,
    /// The same as `published`, cheap enough to read for each request.
    is_published: AtomicBool,
    published: watch::Sender<bool>,
    version_decided: watch::Sender<bool>,
    has_v2_keys: watch::Sender<bool>,
    /// The peers that have applied the removal of this member.
    removal_known: watch::Sender<BTreeSet<MemberId>>,
    /// The reason, once the member must stop.
    stopping: watch::Sender<Option<String>>,
    has_failed: AtomicBool,
    stops_for_removal: AtomicBool,
}

/// Stops the member if the thread or task that holds it panics. Without one of its threads a member
/// would still send heartbeats and stay the leader, but answer no request.
pub struct PanicGuard {
    lifecycle: Arc<Lifecycle>,
    what: &'static str,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.lifecycle.fatal(format!(
                "{} panicked: a bug in this program, see the previous message. Nothing that was not on disk has been acknowledged; start this member again, and report the message",
                self.what
            ));
        }
    }
}

impl Lifecycle {
    /// `raft_clients` fail all requests when the member stops.
    pub fn new(raft_clients: Arc<RaftClients>) -> Lifecycle {
        Lifecycle {
            raft_clients,
            is_published: AtomicBool::new(false),
            published: watch::Sender::new(false),
            version_decided: watch::Sender::new(false),
            has_v2_keys: watch::Sender::new(false),
            removal_known: watch::Sender::default(),
            stopping: watch::Sender::new(None),
            has_failed: AtomicBool::new(false),
            stops_for_removal: AtomicBool::new(false),
        }
    }

    /// The name and the client URLs of this member are in the membership.
    pub(crate) fn set_published(&self) {
        self.is_published.store(true, Ordering::Relaxed);
        self.published.send_replace(true);
    }

    /// Whether the name of this member is in the membership.
    pub fn is_published(&self) -> bool {
        self.is_published.load(Ordering::Relaxed)
    }

    /// Becomes true when the name of this member is in the membership.
    pub fn published(&self) -> watch::Receiver<bool> {
        self.published.subscribe()
    }

    /// The cluster version is decided, and the schema of the database corresponds to it.
    pub(crate) fn set_version_decided(&self) {
        self.version_decided.send_if_modified(|decided| !std::mem::replace(decided, true));
    }

    /// Becomes true when the cluster version is decided.
    pub(crate) fn version_decided(&self) -> watch::Receiver<bool> {
        self.version_decided.subscribe()
    }

    /// Records whether keys of the v2 API may exist at the applied index.
    pub(crate) fn set_has_v2_keys(&self, has_keys: bool) {
        self.has_v2_keys.send_if_modified(|had| std::mem::replace(had, has_keys) != has_keys);
    }

    /// Whether keys of the v2 API may exist at the applied index.
    pub(crate) fn has_v2_keys(&self) -> watch::Receiver<bool> {
        self.has_v2_keys.subscribe()
    }

    /// This peer has applied the removal of this member.
    pub(crate) fn set_removal_known(&self, peer: MemberId) {
        self.removal_known.send_if_modified(|known| known.insert(peer));
    }

    /// The peers that have applied the removal of this member.
    pub(crate) fn removal_known(&self) -> watch::Receiver<BTreeSet<MemberId>> {
        self.removal_known.subscribe()
    }

    /// Whether this member stops, or will because a peer has applied its removal.
    pub fn is_leaving(&self) -> bool {
        self.is_stopping() || !self.removal_known.borrow().is_empty()
    }

    /// Whether this member must stop.
    pub fn is_stopping(&self) -> bool {
        self.stopping.borrow().is_some()
    }

    /// Whether an error has occurred that stops the member.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Stops the member because of an error.
    pub fn fatal(&self, reason: String) {
        self.has_failed.store(true, Ordering::Relaxed);
        if self.stop_for(reason.clone()) {
            tracing::error!(reason, "the member stops");
            self.raft_clients.fail_all(&api::Error::Stopped);
        }
    }

    /// Stops the member because it was removed from the cluster.
    pub(crate) fn removed(&self, reason: String) {
        // Set first, so that it is visible to everyone who sees the stop.
        if !self.is_stopping() {
            self.stops_for_removal.store(true, Ordering::SeqCst);
        }
        self.fatal(reason);
    }

    /// Whether the first reason to stop was the removal of this member.
    pub fn stops_for_removal(&self) -> bool {
        self.stops_for_removal.load(Ordering::SeqCst)
    }

    /// Stops the member because a signal requested it.
    pub fn stop(&self) {
        self.stop_for("the member received a signal to stop".to_owned());
    }

    /// Returns whether this is the first reason.
    fn stop_for(&self, reason: String) -> bool {
        self.stopping.send_if_modified(|stopping| {
            let first = stopping.is_none();
            stopping.get_or_insert(reason);
            first
        })
    }

    /// Becomes `Some` with the reason once the member must stop.
    pub fn stopping(&self) -> watch::Receiver<Option<String>> {
        self.stopping.subscribe()
    }

    /// A guard for a thread or task that the member cannot run without.
    pub fn guard(self: &Arc<Self>, what: &'static str) -> PanicGuard {
        PanicGuard { lifecycle: self.clone(), what }
    }
}
