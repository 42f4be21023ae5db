//! One peer: its URLs, its outgoing streams and pipeline, and whether it is active.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use marks::mark;
use parking_lot::Mutex;
use raftpb::{MemberId, Message, MessageType};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::codec::StreamKind;
use crate::config::Config;
use crate::contact::Contact;
use crate::pipeline_queue::PipelineQueue;
use crate::probe::Probe;
use crate::shared_socket::WeakSocket;
use crate::stats::Stats;
use crate::stream_queue::{Pushed, StreamQueue};
use crate::traits::Raft;
use crate::url::{PeerUrl, Picker};

/// A peer, or a remote: a member that dialled this one and is not in its membership yet. A remote
/// gets messages through the pipeline only, which is enough for either to catch up.
pub(crate) struct Peer {
    pub(crate) id: MemberId,
    /// This member, for the log.
    pub(crate) local_id: MemberId,
    pub(crate) remote: bool,
    raft: Arc<dyn Raft>,
    picker: Mutex<Picker>,
    msgapp: StreamQueue,
    message: StreamQueue,
    pub(crate) pipeline: PipelineQueue,
    contact: Mutex<Contact>,
    paused: AtomicBool,
    stopped: AtomicBool,
    /// Whether the last stream that the peer has opened came from Quorate; false before the first.
    pub(crate) runs_quorate: AtomicBool,
    /// Notified when the peer has sent a request: its streams are then dialled immediately. One for
    /// each stream.
    pub(crate) redial: [Notify; 2],
    pub(crate) probe: Mutex<Probe>,
    /// The connection of each outgoing stream, with a number that no other of this peer has.
    pub(crate) sockets: Mutex<[(u64, WeakSocket); 2]>,
    pub(crate) stats: Stats,
    tasks: Mutex<Vec<AbortHandle>>,
}

/// The way of a queued message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Stream,
    Pipeline,
}

impl Peer {
    pub(crate) fn new(
        config: &Config,
        raft: Arc<dyn Raft>,
        id: MemberId,
        urls: Vec<PeerUrl>,
        remote: bool,
    ) -> Peer {
        let limits = &config.limits;
        let stream_queue =
            || StreamQueue::new(limits.stream_queue_messages_max, limits.stream_queue_bytes_max);
        Peer {
            id,
            local_id: config.member_id,
            remote,
            raft,
            picker: Mutex::new(Picker::new(urls)),
            msgapp: stream_queue(),
            message: stream_queue(),
            pipeline: PipelineQueue::new(
                limits.pipeline_queue_messages_max,
                limits.stream_queue_bytes_max,
                limits.pipeline_posts_max,
            ),
            contact: Mutex::default(),
            paused: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
            runs_quorate: AtomicBool::new(false),
            redial: [Notify::new(), Notify::new()],
            probe: Mutex::new(Probe::default()),
            sockets: Mutex::default(),
            stats: Stats::default(),
            tasks: Mutex::new(Vec::new()),
        }
    }

    pub(crate) fn stream_queue(&self, kind: StreamKind) -> &StreamQueue {
        match kind {
            StreamKind::MsgApp => &self.msgapp,
            StreamKind::Message => &self.message,
        }
    }

    /// Queues a message: an append for the msgapp stream, any other for the message stream, or for
    /// the pipeline while that stream is down. `None`: it was dropped; report it to raft.
    pub(crate) fn push(&self, message: Message) -> Option<Route> {
        if self.is_paused() {
            return Some(Route::Stream);
        }
        let message_type = message.msg_type();
        // Unlike in etcd, an append never takes the message stream. Where large packets are lost, it
        // would block the heartbeats there, and the follower would lose its leader.
        let pushed = match message_type {
            _ if self.remote => Pushed::Detached(message),
            MessageType::MsgApp => self.msgapp.push(message),
            _ => self.message.push(message),
        };
        let route = match pushed {
            Pushed::Queued => Some(Route::Stream),
            Pushed::Full => None,
            Pushed::Detached(message) => self.pipeline.push(message).then_some(Route::Pipeline),
        };
        if route.is_none() {
            mark!("full queue of a peer drops a message");
            let failures = self.stats.add_sent_failure();
            // Thousands may be dropped for a slow peer; powers of two keep the log short.
            if failures.is_power_of_two() {
                tracing::warn!(
                    ?message_type,
                    local_member_id = %self.local_id,
                    remote_peer_id = %self.id,
                    dropped_so_far = failures,
                    "dropped internal Raft message since sending buffer is full (overloaded network)"
                );
            }
        }
        route
    }

    pub(crate) fn report_unreachable(&self) {
        if !self.is_stopped() {
            self.raft.report_unreachable(self.id);
        }
    }

    pub(crate) fn report_stream_ended(&self) {
        if !self.is_stopped() {
            self.raft.report_stream_ended(self.id);
        }
    }

    pub(crate) fn pick_url(&self) -> PeerUrl {
        self.picker.lock().pick()
    }

    pub(crate) fn has_url(&self, matches: impl Fn(&PeerUrl) -> bool) -> bool {
        self.picker.lock().urls().iter().any(matches)
    }

    pub(crate) fn url_failed(&self, url: &PeerUrl) {
        self.picker.lock().failed(url);
    }

    /// Replaces the URLs. Returns whether they differ from the previous ones.
    pub(crate) fn move_to(&self, urls: Vec<PeerUrl>) -> bool {
        {
            let mut picker = self.picker.lock();
            if picker.is_of(&urls) {
                return false;
            }
            *picker = Picker::new(urls);
        }
        self.dial_now();
        true
    }

    /// Ends the pause before the next attempt to dial the peer's streams.
    pub(crate) fn dial_now(&self) {
        for redial in &self.redial {
            redial.notify_one();
        }
    }

    /// A request was answered, or the peer opened a stream to this member.
    pub(crate) fn succeeded(&self) {
        let became_active = self.contact.lock().succeeded(Instant::now());
        self.log_active(became_active);
    }

    /// See [`Contact::stream_opened`].
    pub(crate) fn stream_opened(&self) {
        let became_active = self.contact.lock().stream_opened(Instant::now());
        self.log_active(became_active);
    }

    /// See [`Contact::stream_closed`].
    pub(crate) fn stream_closed(&self) {
        self.contact.lock().stream_closed();
    }

    /// See [`Contact::stream_broken`].
    pub(crate) fn stream_broken(&self) {
        self.contact.lock().stream_broken(Instant::now());
    }

    fn log_active(&self, became_active: bool) {
        if became_active {
            tracing::info!(peer_id = %self.id, "peer became active");
        }
    }

    /// An attempt that began at `began` has failed. The peer becomes inactive, unless a request or
    /// a stream has succeeded since.
    pub(crate) fn failed(&self, began: Instant, source: &str, action: &str, reason: &str) {
        let became_inactive = self.contact.lock().failed(began);
        if self.is_stopped() {
            return;
        }
        if became_inactive {
            self.stats.add_disconnected();
            tracing::warn!(
                peer_id = %self.id, error = reason, source, action,
                "peer became inactive (message send to peer failed)"
            );
        } else {
            tracing::debug!(
                remote_peer_id = %self.id, source, action, reason,
                "a request to a peer failed"
            );
        }
    }

    pub(crate) fn has_worked_since(&self, began: Instant) -> bool {
        self.contact.lock().has_worked_since(began)
    }

    pub(crate) fn active_since(&self) -> Option<Instant> {
        self.contact.lock().active_since()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    pub(crate) fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::Relaxed);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Aborts the task when the peer is stopped.
    pub(crate) fn own(&self, task: AbortHandle) {
        let mut tasks = self.tasks.lock();
        tasks.retain(|task| !task.is_finished());
        if self.is_stopped() {
            task.abort();
        } else {
            tasks.push(task);
        }
    }

    /// Stops all tasks of the peer. Messages queued for its streams are still sent; those queued
    /// for the pipeline are lost.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
        self.msgapp.close();
        self.message.close();
        tracing::info!(remote_peer_id = %self.id, "stopped the connections to a peer");
    }
}
