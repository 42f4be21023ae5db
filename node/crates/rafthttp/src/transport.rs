//! The transport: its peers and the functions by which raft sends messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use http::{HeaderMap, HeaderValue};
use parking_lot::{Mutex, RwLock};
use raftpb::{MemberId, Message, MessageType};
use tokio::runtime;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinHandle;
use workers::Workers;

use crate::client::Client;
use crate::codec::StreamKind;
use crate::config::Config;
use crate::duplicate_member::DuplicateMembers;
use crate::error::Error;
use crate::member_api::MemberApi;
use crate::peer::{Peer, Route};
use crate::probe::Probe;
use crate::snapshot::Report;
use crate::stats::StatsView;
use crate::traits::{PeerApi, Raft, SnapshotSource, SnapshotStore};
use crate::url::{self, PeerUrl};
use crate::version::header;
use crate::{pipeline, probe, snapshot, stream_reader};

/// The state that the parts of the transport share.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) raft: Arc<dyn Raft>,
    pub(crate) member_api: MemberApi,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    pub(crate) stream_client: Client,
    pub(crate) pipeline_client: Client,
    pub(crate) snapshot_client: Client,
    pub(crate) ask_client: Client,
    /// Bytes of POSTs that are being received.
    pub(crate) post_bytes: AtomicUsize,
    /// [`crate::Limits::snapshots_received_max`]
    pub(crate) snapshot_permits: Arc<Semaphore>,
    /// [`crate::Limits::connections_max`]
    pub(crate) connection_permits: Arc<Semaphore>,
    pub(crate) stop: watch::Sender<bool>,
    /// See [`Handle::rejected_requests`]. A server only sends a few different statuses.
    pub(crate) rejected: Mutex<BTreeMap<u16, u64>>,
    pub(crate) duplicates: DuplicateMembers,
    identity: HeaderMap,
    /// Peers and remotes. They are few, so a linear search is the fastest.
    peers: RwLock<Vec<Arc<Peer>>>,
    stopped: AtomicBool,
    /// Notified after messages were queued for a pipeline: the pump posts them.
    queued: Notify,
    runtime: runtime::Handle,
    /// They read and write the streams.
    pub(crate) workers: Workers,
}

/// A handle to the transport of one member, cheap to clone. Its functions may be called from any
/// thread, and none blocks.
#[derive(Clone)]
pub struct Handle {
    pub(crate) shared: Arc<Shared>,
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
        let identity = identity(&config)?;
        let timeouts = &config.timeouts;
        let tls = &config.tls;
        let shared = Arc::new(Shared {
            stream_client: Client::for_streams(timeouts, tls, &workers),
            pipeline_client: Client::for_pipeline(timeouts, tls),
            snapshot_client: Client::for_snapshots(timeouts, tls),
            ask_client: Client::for_requests(timeouts, tls),
            post_bytes: AtomicUsize::new(0),
            snapshot_permits: Arc::new(Semaphore::new(config.limits.snapshots_received_max)),
            connection_permits: Arc::new(Semaphore::new(config.limits.connections_max)),
            stop: watch::channel(false).0,
            rejected: Mutex::default(),
            duplicates: DuplicateMembers::default(),
            identity,
            peers: RwLock::new(Vec::new()),
            stopped: AtomicBool::new(false),
            queued: Notify::new(),
            runtime: runtime.clone(),
            workers,
            member_api: MemberApi {
                api,
                cluster_id: config.cluster_id,
                read_timeout: timeouts.read,
            },
            config,
            raft,
            snapshots,
        });
        runtime.spawn(pump(shared.clone()));
        Ok(Handle { shared })
    }
}

/// Posts the messages that are queued for pipelines.
async fn pump(shared: Arc<Shared>) {
    let mut stop = shared.stop.subscribe();
    loop {
        tokio::select! {
            () = shared.queued.notified() => {}
            _ = stop.wait_for(|stopped| *stopped) => return,
        }
        let peers = shared.peers.read().clone();
        for peer in peers {
            pipeline::run(&shared, &peer);
        }
    }
}

impl Handle {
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
            let peers = self.shared.peers.read();
            for message in messages {
                if message.to == 0 {
                    continue;
                }
                let to = MemberId(message.to);
                if message.msg_type == MessageType::MsgSnap as i32 {
                    tracing::warn!(remote_peer_id = %to, "dropped a snapshot message without its database");
                    drop(Report::new(self.shared.raft.clone(), &message));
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
            self.shared.queued.notify_one();
        }
    }

    /// Sends a snapshot message followed by its database. Exactly one [`Raft::report_snapshot`]
    /// follows; if the receiver is unknown or stopped, this function calls it.
    pub fn send_snapshot(&self, message: Message, source: Box<dyn SnapshotSource>) {
        let to = MemberId(message.to);
        let report = Report::new(self.shared.raft.clone(), &message);
        match self.shared.find(to) {
            Some(peer) if !peer.is_paused() && !peer.remote => {
                let sending =
                    snapshot::send(self.shared.clone(), peer.clone(), message, source, report);
                let task = self.shared.runtime.spawn(sending);
                peer.own(task.abort_handle());
            }
            _ => tracing::warn!(remote_peer_id = %to, "no such peer to send a snapshot to"),
        }
    }

    /// Adds a peer and dials it. An existing peer and this member itself are ignored; a remote
    /// becomes a peer.
    ///
    /// # Errors
    /// None of the URLs can be used.
    pub fn add_peer(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        let shared = &self.shared;
        if id == shared.config.member_id {
            return Ok(());
        }
        let parsed = url::parse_all(urls)?;
        let peer = {
            let mut peers = shared.peers.write();
            if shared.stopped.load(Ordering::Acquire)
                || peers.iter().any(|peer| peer.id == id && !peer.remote)
            {
                return Ok(());
            }
            let peer = Arc::new(Peer::new(shared, id, parsed, false));
            peers.retain(|known| {
                let stays = known.id != id;
                if !stays {
                    known.stop();
                }
                stays
            });
            peers.push(peer.clone());
            peer
        };
        for kind in [StreamKind::MsgApp, StreamKind::Message] {
            let reading = stream_reader::run(shared.clone(), peer.clone(), kind);
            peer.own(shared.runtime.spawn(reading).abort_handle());
        }
        let probing = probe::run(shared.clone(), peer.clone());
        peer.own(shared.runtime.spawn(probing).abort_handle());
        tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "added remote peer");
        Ok(())
    }

    /// Replaces the URLs of a peer, if there is one with this ID.
    ///
    /// # Errors
    /// None of the URLs can be used; the previous ones stay.
    pub fn update_peer(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        let parsed = url::parse_all(urls)?;
        if let Some(peer) = self.shared.find(id).filter(|peer| !peer.remote)
            && peer.move_to(parsed)
        {
            tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "updated remote peer");
        }
        Ok(())
    }

    /// Removes a peer, see [`Peer::stop`].
    pub fn remove_peer(&self, id: MemberId) {
        let mut peers = self.shared.peers.write();
        peers.retain(|peer| {
            if peer.id == id && !peer.remote {
                peer.stop();
                return false;
            }
            true
        });
    }

    /// Returns since when a peer has been active without interruption, or `None` if it is inactive.
    /// A stream or POST that succeeds makes it active. A failure makes it inactive, unless one of
    /// its streams is open or something has succeeded since the failed attempt began. A stream that
    /// breaks is an interruption even then.
    pub fn active_since(&self, id: MemberId) -> Option<Instant> {
        let peer = self.shared.find(id)?;
        (!peer.remote).then(|| peer.active_since()).flatten()
    }

    /// The present state of all peers and remotes, for metrics, status and the log.
    pub fn peers(&self) -> Vec<PeerView> {
        let peers = self.shared.peers.read();
        let view = |peer: &Arc<Peer>| PeerView {
            id: peer.id,
            remote: peer.remote,
            active_since: peer.active_since(),
            msgapp_stream_attached: peer.stream_writer(StreamKind::MsgApp).is_attached(),
            message_stream_attached: peer.stream_writer(StreamKind::Message).is_attached(),
            probe: peer.probe.lock().clone(),
            stats: peer.stats.view(),
        };
        peers.iter().map(view).collect()
    }

    /// How many more connections the peer port accepts. A listener without TLS reserves one for its
    /// next connection.
    pub fn connections_available(&self) -> usize {
        self.shared.connection_permits.available_permits()
    }

    /// The number of requests on the peer port that this member has rejected, by HTTP status.
    pub fn rejected_requests(&self) -> Vec<(u16, u64)> {
        let rejected = self.shared.rejected.lock();
        rejected.iter().map(|(status, count)| (*status, *count)).collect()
    }

    /// Drops all messages to and from this member until [`Handle::resume`], like a network that loses
    /// every packet. The connections stay open.
    pub fn pause(&self, id: MemberId) {
        if let Some(peer) = self.shared.find(id) {
            peer.set_paused(true);
        }
    }

    /// Ends [`Handle::pause`].
    pub fn resume(&self, id: MemberId) {
        if let Some(peer) = self.shared.find(id) {
            peer.set_paused(false);
        }
    }

    /// Stops all listeners, connections and tasks. Snapshots in flight are still reported to raft.
    pub fn stop(&self) {
        let shared = &self.shared;
        shared.stopped.store(true, Ordering::Release);
        shared.stop.send_replace(true);
        for peer in shared.peers.write().drain(..) {
            peer.stop();
        }
        for client in [
            &shared.stream_client,
            &shared.pipeline_client,
            &shared.snapshot_client,
            &shared.ask_client,
        ] {
            client.close_idle();
        }
    }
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

impl Shared {
    pub(crate) fn find(&self, id: MemberId) -> Option<Arc<Peer>> {
        let peers = self.peers.read();
        peers.iter().find(|peer| peer.id == id).cloned()
    }

    /// The other members that have such a peer URL.
    pub(crate) fn members_with_url(&self, matches: impl Fn(&PeerUrl) -> bool) -> Vec<MemberId> {
        let peers = self.peers.read();
        let found = peers.iter().filter(|peer| !peer.remote && peer.has_url(&matches));
        found.map(|peer| peer.id).collect()
    }

    pub(crate) fn add_remote(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        if id == self.config.member_id || id.0 == 0 || self.raft.is_removed(id) {
            return Ok(());
        }
        let known = self.find(id);
        if known.as_ref().is_some_and(|peer| !peer.remote) {
            return Ok(());
        }
        let parsed = url::parse_all(urls)?;
        // These URLs come from a header. A caller on the network must not choose a local socket.
        let is_unix = |url: &String| PeerUrl::parse(url).is_ok_and(|url| url.is_unix());
        if parsed.iter().any(PeerUrl::is_unix) && !self.config.peer_urls.iter().any(is_unix) {
            return Ok(());
        }
        if let Some(remote) = known {
            // etcd keeps the first URLs, and cannot reach a remote that has moved.
            if remote.move_to(parsed) {
                tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "updated remote");
            }
            return Ok(());
        }
        let mut peers = self.peers.write();
        let known = peers.iter().any(|peer| peer.id == id);
        if known || self.stopped.load(Ordering::Acquire) {
            return Ok(());
        }
        let remotes = peers.iter().filter(|peer| peer.remote).count();
        if remotes >= self.config.limits.remotes_max
            && let Some(oldest) = peers.iter().position(|peer| peer.remote)
        {
            // It has not become a member for a long time.
            peers.remove(oldest).stop();
        }
        peers.push(Arc::new(Peer::new(self, id, parsed, true)));
        tracing::info!(remote_peer_id = %id, remote_peer_urls = ?urls, "added remote");
        Ok(())
    }

    /// Runs a task until it ends or the transport's runtime stops, also if nobody waits for it.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// Sets the headers that identify this member.
    pub(crate) fn identify(&self, headers: &mut HeaderMap, url: &PeerUrl) {
        headers.clone_from(&self.identity);
        if let Ok(host) = HeaderValue::try_from(url.authority()) {
            headers.insert(http::header::HOST, host);
        }
    }
}

fn identity(config: &Config) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    let urls = config.peer_urls.join(",");
    let values = [
        (header::SERVER_FROM, config.member_id.to_string()),
        (header::SERVER_VERSION, config.server_version.to_string()),
        (header::MIN_CLUSTER_VERSION, config.min_cluster_version.to_string()),
        (header::CLUSTER_ID, config.cluster_id.to_string()),
        (header::PEER_URLS, urls.clone()),
    ];
    for (name, value) in values {
        let value = HeaderValue::try_from(value).map_err(|_| Error::BadUrl {
            url: urls.clone(),
            reason: "it cannot be put into a header",
        })?;
        headers.insert(name, value);
    }
    if config.process != 0 {
        let process = HeaderValue::try_from(format!("{:x}", config.process))
            .expect("hexadecimal digits are a valid header");
        headers.insert(header::PROCESS, process);
    }
    Ok(headers)
}
