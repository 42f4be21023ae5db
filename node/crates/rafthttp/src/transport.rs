//! The transport: builds its parts, and has the functions by which the member uses them.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use raftpb::{MemberId, Message, MessageType};
use tokio::runtime;
use tokio::sync::{Notify, Semaphore, watch};
use workers::Workers;

use crate::caller::Caller;
use crate::client::Client;
use crate::codec::StreamKind;
use crate::config::Config;
use crate::error::Error;
use crate::listener::PeerPort;
use crate::member_api::MemberApi;
use crate::peer::{Peer, Route};
use crate::peers::Peers;
use crate::probe::Probe;
use crate::raft_intake::RaftIntake;
use crate::server::Server;
use crate::snapshot_sender::Report;
use crate::stats::StatsView;
use crate::traits::{PeerApi, Raft, SnapshotSource, SnapshotStore};
use crate::url;
use crate::{pipeline, prober, repair, snapshot_sender, stream_reader};

/// A handle to the transport of one member, cheap to clone. Its functions may be called from any
/// thread, and none blocks.
#[derive(Clone)]
pub struct Handle {
    parts: Arc<Parts>,
}

/// The parts of the transport. Only this file uses them together: a task gets those that it needs.
struct Parts {
    config: Arc<Config>,
    raft: Arc<dyn Raft>,
    peers: Arc<Peers>,
    streams: Arc<Caller>,
    pipeline: Arc<Caller>,
    snapshots: Arc<Caller>,
    probe_client: Client,
    peer_port: Arc<PeerPort>,
    /// Notified after messages were queued for a pipeline: the pump posts them.
    queued: Notify,
    stop: watch::Sender<bool>,
    /// See [`Handle::set_term`].
    term: watch::Sender<u64>,
    runtime: runtime::Handle,
    /// They read the streams.
    workers: Workers,
}

/// Starts the transport.
pub struct Transport;

impl Transport {
    /// Builds the clients and starts the pump. Open streams are on `workers`, all else is on
    /// `runtime`. Add peers with [`Handle::add_peer`], and serve the peer port with [`Handle::serve`].
    ///
    /// # Errors
    /// This member's peer URLs are not valid in a header.
    pub fn start(
        config: Config,
        raft: Arc<dyn Raft>,
        api: Arc<dyn PeerApi>,
        snapshots: Arc<dyn SnapshotStore>,
        runtime: runtime::Handle,
        workers: Workers,
    ) -> Result<Handle, Error> {
        let config = Arc::new(config);
        let timeouts = &config.timeouts;
        let tls = &config.tls;
        let caller = |client| Caller::new(config.clone(), raft.clone(), client).map(Arc::new);
        let peers = Arc::new(Peers::new(config.clone(), raft.clone()));
        let intake = RaftIntake::new(
            config.clone(),
            raft.clone(),
            peers.clone(),
            snapshots,
            runtime.clone(),
        );
        let member_api =
            MemberApi { api, cluster_id: config.cluster_id, read_timeout: timeouts.read };
        let repair_inbox = repair::RepairInbox::new(config.cluster_id, timeouts.clone());
        let peer_port = Arc::new(PeerPort {
            config: config.clone(),
            peers: peers.clone(),
            server: Server::new(peers.clone(), intake, member_api, repair_inbox),
            connection_permits: Arc::new(Semaphore::new(config.limits.connections_max)),
            workers: workers.clone(),
        });
        let parts = Arc::new(Parts {
            streams: caller(Client::for_streams(timeouts, tls, &workers))?,
            pipeline: caller(Client::for_pipeline(timeouts, tls))?,
            snapshots: caller(Client::for_snapshots(timeouts, tls))?,
            probe_client: Client::for_requests(timeouts, tls),
            config,
            raft,
            peers,
            peer_port,
            queued: Notify::new(),
            stop: watch::channel(false).0,
            term: watch::Sender::new(0),
            runtime,
            workers,
        });
        parts.runtime.spawn(pump(parts.clone()));
        Ok(Handle { parts })
    }
}

/// Posts the messages that are queued for pipelines.
async fn pump(parts: Arc<Parts>) {
    let mut stop = parts.stop.subscribe();
    loop {
        tokio::select! {
            () = parts.queued.notified() => {}
            _ = stop.wait_for(|stopped| *stopped) => return,
        }
        let peers = parts.peers.read().clone();
        for peer in peers {
            pipeline::run(&parts.pipeline, &peer);
        }
    }
}

impl Handle {
    /// Serves the peer port on `listener` until [`Handle::stop`]. Call it once for each listener,
    /// on the runtime of the transport.
    ///
    /// A connection that is idle, or does not complete the head of its request, is closed after the
    /// read timeout. When the limit of connections is reached, further ones wait. A TLS connection
    /// is counted after its handshake, so that callers without a certificate cannot use up the
    /// limit; beyond it, the connection is closed.
    pub async fn serve(&self, listener: tls::Serving) {
        self.parts.peer_port.serve(listener, self.parts.stop.subscribe()).await;
    }

    /// Queues a batch of raft messages. Messages with `to` 0 or to an unknown member are dropped,
    /// as in etcd. When a queue is full the message is dropped, and this function reports the peer
    /// as unreachable.
    ///
    /// A MsgSnap needs its database and is sent by [`Handle::send_snapshot`]; here it is reported
    /// as failed.
    pub fn send(&self, messages: Vec<Message>) {
        let mut is_posted = false;
        let mut unreachable: Option<MemberId> = None;
        {
            let peers = self.parts.peers.read();
            for message in messages {
                if message.to == 0 {
                    continue;
                }
                let to = MemberId(message.to);
                if message.msg_type == MessageType::MsgSnap as i32 {
                    tracing::warn!(remote_peer_id = %to, "dropped a snapshot message without its database");
                    drop(Report::new(self.parts.raft.clone(), &message));
                    continue;
                }
                let Some(peer) = peers.iter().find(|peer| peer.id == to) else {
                    tracing::debug!(remote_peer_id = %to, "dropped a message to an unknown peer");
                    continue;
                };
                match peer.push(message) {
                    Some(route) => is_posted |= route == Route::Pipeline,
                    None if unreachable == Some(to) => {}
                    None => {
                        unreachable = Some(to);
                        peer.report_unreachable();
                    }
                }
            }
        }
        if is_posted {
            self.parts.queued.notify_one();
        }
    }

    /// Sends a snapshot message followed by its database. [`Raft::report_snapshot`] follows, unless
    /// its term ends first; if the receiver is unknown or stopped, this function calls it.
    pub fn send_snapshot(&self, message: Message, source: Box<dyn SnapshotSource>) {
        let to = MemberId(message.to);
        let report = Report::new(self.parts.raft.clone(), &message);
        match self.parts.peers.find(to) {
            Some(peer) if !peer.is_paused() && !peer.remote => {
                let sending = snapshot_sender::send(
                    self.parts.snapshots.clone(),
                    peer.clone(),
                    message,
                    source,
                    report,
                    self.parts.term.subscribe(),
                );
                let task = self.parts.runtime.spawn(sending);
                peer.own(task.abort_handle());
            }
            _ => tracing::warn!(remote_peer_id = %to, "no such peer to send a snapshot to"),
        }
    }

    /// Ends the snapshots of earlier terms, without a report. Their receivers would discard them, and
    /// need the link for those of the new leader.
    pub fn set_term(&self, term: u64) {
        self.parts.term.send_replace(term);
    }

    /// Receives the databases that this member requests for its repair.
    pub fn repair_inbox(&self) -> repair::RepairInbox {
        self.parts.peer_port.server.repair_inbox.clone()
    }

    /// Sends a database to the [`crate::RepairInbox`] of a member, with the token of its request. Raft
    /// is not involved.
    ///
    /// # Errors
    /// The member is not a peer, waits for no database with this token, or the transfer fails.
    pub async fn send_for_repair(
        &self,
        to: MemberId,
        token: u64,
        source: Box<dyn SnapshotSource>,
    ) -> Result<(), Error> {
        // The URLs of a remote come from its own requests, and not from the membership.
        let peer = self.parts.peers.find(to).filter(|peer| !peer.remote);
        let url = peer.ok_or(Error::NoUrl { what: "the database" })?.pick_url();
        let head = token.to_be_bytes().to_vec().into();
        let caller = &self.parts.snapshots;
        snapshot_sender::post(caller, &url, repair::DATABASE_PATH, head, source, || ()).await
    }

    /// Adds a peer and dials it. An existing peer and this member itself are ignored; a remote
    /// becomes a peer.
    ///
    /// # Errors
    /// None of the URLs can be used.
    pub fn add_peer(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        let parts = &self.parts;
        let Some(peer) = parts.peers.add_peer(id, urls)? else {
            return Ok(());
        };
        for kind in [StreamKind::MsgApp, StreamKind::Message] {
            let reading = stream_reader::run(
                parts.streams.clone(),
                parts.workers.clone(),
                peer.clone(),
                kind,
            );
            peer.own(parts.runtime.spawn(reading).abort_handle());
        }
        let probing = prober::run(parts.probe_client.clone(), parts.config.clone(), peer.clone());
        peer.own(parts.runtime.spawn(probing).abort_handle());
        tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "added remote peer");
        Ok(())
    }

    /// Replaces the URLs of a peer, if there is one with this ID.
    ///
    /// # Errors
    /// None of the URLs can be used; the previous ones stay.
    pub fn update_peer(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        let parsed = url::parse_all(urls)?;
        if let Some(peer) = self.parts.peers.find(id).filter(|peer| !peer.remote)
            && peer.move_to(parsed)
        {
            tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "updated remote peer");
        }
        Ok(())
    }

    /// Removes a peer, see [`Peer::stop`].
    pub fn remove_peer(&self, id: MemberId) {
        self.parts.peers.remove_peer(id);
    }

    /// Returns since when a peer has been active without interruption, or `None` if it is inactive.
    /// A stream or POST that succeeds makes it active. A failure makes it inactive, unless one of
    /// its streams is open or something has succeeded since the failed attempt began. A stream that
    /// breaks is an interruption even then.
    pub fn active_since(&self, id: MemberId) -> Option<Instant> {
        let peer = self.parts.peers.find(id)?;
        (!peer.remote).then(|| peer.active_since()).flatten()
    }

    /// Whether a peer ran Quorate when it last connected. False if it has not connected yet.
    pub fn runs_quorate(&self, id: MemberId) -> bool {
        self.parts.peers.find(id).is_some_and(|peer| peer.runs_quorate.load(Ordering::Relaxed))
    }

    /// The present state of all peers and remotes, for metrics, status and the log.
    pub fn peers(&self) -> Vec<PeerView> {
        let peers = self.parts.peers.read();
        let view = |peer: &Arc<Peer>| PeerView {
            id: peer.id,
            remote: peer.remote,
            active_since: peer.active_since(),
            msgapp_stream_attached: peer.stream_queue(StreamKind::MsgApp).is_attached(),
            message_stream_attached: peer.stream_queue(StreamKind::Message).is_attached(),
            probe: peer.probe.lock().clone(),
            stats: peer.stats.view(),
        };
        peers.iter().map(view).collect()
    }

    /// The links to all peers. `inspect` gets the socket of each outgoing stream, and must not block.
    pub fn links<T>(&self, inspect: fn(BorrowedFd<'_>) -> Option<T>) -> Vec<LinkView<T>> {
        let peers = self.parts.peers.read().clone();
        let view = |peer: &Arc<Peer>| {
            let sockets = peer.sockets.lock().clone();
            let streams = sockets
                .iter()
                .filter_map(|(number, socket)| Some((*number, socket.inspect(inspect)??)));
            LinkView {
                id: peer.id,
                streams: streams.collect(),
                received_bytes: peer.stats.received_bytes(),
                probe: peer.probe.lock().clone(),
            }
        };
        peers.iter().filter(|peer| !peer.remote).map(view).collect()
    }

    /// How many more connections the peer port accepts. A listener without TLS reserves one for its
    /// next connection.
    pub fn connections_available(&self) -> usize {
        self.parts.peer_port.connection_permits.available_permits()
    }

    /// The number of requests on the peer port that this member has rejected, by HTTP status.
    pub fn rejected_requests(&self) -> Vec<(u16, u64)> {
        self.parts.peer_port.server.rejected_requests()
    }

    /// Drops all messages to and from this member until [`Handle::resume`], like a network that loses
    /// every packet. The connections stay open.
    pub fn pause(&self, id: MemberId) {
        if let Some(peer) = self.parts.peers.find(id) {
            peer.set_paused(true);
        }
    }

    /// Ends [`Handle::pause`].
    pub fn resume(&self, id: MemberId) {
        if let Some(peer) = self.parts.peers.find(id) {
            peer.set_paused(false);
        }
    }

    /// Stops all listeners, connections and tasks. Snapshots in flight are still reported to raft.
    pub fn stop(&self) {
        let parts = &self.parts;
        parts.stop.send_replace(true);
        parts.peers.stop();
        for caller in [&parts.streams, &parts.pipeline, &parts.snapshots] {
            caller.client.close_idle();
        }
        parts.probe_client.close_idle();
    }
}

/// The network between this member and a peer, see [`Handle::links`].
#[derive(Clone, Debug)]
pub struct LinkView<T> {
    pub id: MemberId,
    /// For each open connection, a number that no other of this peer has, and what was read from it.
    pub streams: Vec<(u64, T)>,
    /// As [`StatsView::received_bytes`].
    pub received_bytes: u64,
    pub probe: Probe,
}

/// The state of a peer at one moment.
#[derive(Clone, Debug)]
pub struct PeerView {
    pub id: MemberId,
    /// A member that dialled this one and is not in its membership yet.
    pub remote: bool,
    /// As [`Handle::active_since`].
    pub active_since: Option<Instant>,
    /// The peer has opened its stream for appends.
    pub msgapp_stream_attached: bool,
    /// The peer has opened its stream for other messages.
    pub message_stream_attached: bool,
    pub probe: Probe,
    pub stats: StatsView,
}
