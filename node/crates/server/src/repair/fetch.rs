//! Fetches the database of a peer into a temporary file.
//!
//! A Quorate peer sends it to the peer port of this member. etcd has no request for that, and its
//! leader sends a snapshot only for entries that a follower has not acknowledged. There this member
//! calls `Snapshot` on the client port, which checks its permission like that of any client.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use bytes::Bytes;
use client::{Connection, Security};
use membership::Member as MemberInfo;
use platform::{Disk, RealRng, Rng as _};
use rafthttp::RepairInbox;
use raftpb::MemberId;
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use crate::bootstrap::set_progress;
use crate::config::Config;
use crate::loops::applier::replacement::Replacement;
use crate::loops::received_databases::{Incoming, ReceivedDatabases};
use crate::peers::hashes::PeerPorts;
use crate::peers::repair::Request;
use crate::repair::log::Ids;

/// The time between two reports of the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Received bytes go to a thread that may wait for the disk in pieces of this size.
const WRITE_BYTES: usize = 256 << 10;

/// Where a database is requested.
#[derive(Debug, Clone, Copy)]
enum Route {
    PeerPort,
    ClientPort,
}

/// Why no database was fetched.
enum Failure {
    /// The peer runs etcd or an earlier version of Quorate.
    NoSuchRoute,
    /// This member cannot store it, whichever peer sends it.
    Here(String),
    There(String),
}

/// What a transfer needs.
pub(super) struct Fetcher {
    pub config: Config,
    pub disk: Arc<dyn Disk>,
    pub ids: Ids,
    pub ports: PeerPorts,
    inbox: RepairInbox,
    databases: Arc<ReceivedDatabases>,
}

/// The file of a transfer.
struct Saving {
    databases: Arc<ReceivedDatabases>,
    incoming: Incoming,
    unwritten: Vec<u8>,
    reported: Instant,
}

impl Fetcher {
    pub(super) fn new(
        config: &Config,
        disk: &Arc<dyn Disk>,
        ids: Ids,
        inbox: RepairInbox,
        databases: Arc<ReceivedDatabases>,
    ) -> Fetcher {
        let ports = PeerPorts::new(config, ids.cluster);
        Fetcher { config: config.clone(), disk: disk.clone(), ids, ports, inbox, databases }
    }

    /// Tries the other members in turn, first on their peer ports, until `accept` takes a verified
    /// database. Returns its result, and the sender.
    pub(super) async fn fetch_any<T, Accepted: Future<Output = Result<T, String>>>(
        &self,
        members: &[MemberInfo],
        accept: impl Fn(Replacement, MemberInfo) -> Accepted,
    ) -> Result<(T, MemberId), String> {
        let mut peers = members.to_vec();
        peers.retain(|member| member.id != self.ids.member && !member.peer_urls.is_empty());
        peers.sort_by_key(|peer| peer.is_learner);
        let mut attempts: VecDeque<(usize, Route)> =
            (0..peers.len()).map(|at| (at, Route::PeerPort)).collect();
        let mut reasons = Vec::new();
        while let Some((at, route)) = attempts.pop_front() {
            let source = &peers[at];
            let verified = match self.fetch(source, route).await {
                Ok(incoming) => self.verify(incoming, source, &peers).await,
                Err(Failure::NoSuchRoute) => {
                    attempts.push_back((at, Route::ClientPort));
                    continue;
                }
                Err(Failure::Here(reason)) => return Err(reason),
                Err(Failure::There(reason)) => Err(reason),
            };
            let accepted = match verified {
                Ok(replacement) => accept(replacement, source.clone()).await,
                Err(reason) => Err(reason),
            };
            match accepted {
                Ok(accepted) => return Ok((accepted, source.id)),
                Err(reason) => {
                    tracing::warn!(peer = %source.id, reason, "the database of a peer cannot be used for the repair");
                    reasons.push(format!("member {}: {reason}", source.id));
                }
            }
        }
        Err(format!("no peer has provided a usable database ({})", reasons.join("; ")))
    }

    /// Returns the complete file, which nothing has checked yet.
    async fn fetch(&self, source: &MemberInfo, route: Route) -> Result<Incoming, Failure> {
        match route {
            Route::PeerPort => self.through_peer_port(source).await,
            Route::ClientPort => self.through_client_port(source).await,
        }
    }

    async fn through_peer_port(&self, source: &MemberInfo) -> Result<Incoming, Failure> {
        let token = RealRng::new().next_u64();
        let arrival = self.inbox.expect(token);
        self.request(source, Request::Send { to: self.ids.member, token }).await?;
        let time_limit = self.config.raft.request_timeout();
        let Ok(Ok(mut transfer)) = timeout(time_limit, arrival).await else {
            return Err(Failure::There(format!(
                "its database has not arrived within {time_limit:?}; see its log, and check that it reaches the peer URL of this member"
            )));
        };
        let mut saving = self.begin(source).await?;
        while let Some(bytes) = transfer.next().await.map_err(Failure::There)? {
            saving = saving.write(&bytes).await?;
        }
        Ok(saving.flush().await?.incoming)
    }

    async fn request(&self, source: &MemberInfo, request: Request) -> Result<(), Failure> {
        let mut reason = "it has no peer URL".to_owned();
        for url in &source.peer_urls {
            match self.ports.client.repair(url, self.ids.cluster, request.encode()).await {
                Ok(_) => return Ok(()),
                Err(rafthttp::Error::Status { status: 404, .. }) => {
                    return Err(Failure::NoSuchRoute);
                }
                Err(error) => reason = error.to_string(),
            }
        }
        Err(Failure::There(reason))
    }

    async fn through_client_port(&self, source: &MemberInfo) -> Result<Incoming, Failure> {
        let mut reasons = Vec::new();
        for url in &source.client_urls {
            let count = if url.starts_with("https:") { usize::MAX } else { 1 };
            for identity in self.config.repair.identities.iter().take(count) {
                match self.call_snapshot(source, url, identity).await {
                    Err(Failure::There(reason)) => reasons.push(format!("{url}: {reason}")),
                    result => return result,
                }
            }
        }
        reasons.dedup();
        Err(Failure::There(format!(
            "it runs etcd or an earlier version of Quorate, which gives its database only to a client, and with auth only to root: {}",
            reasons.join(", ")
        )))
    }

    async fn call_snapshot(
        &self,
        source: &MemberInfo,
        url: &str,
        identity: &tls::Settings,
    ) -> Result<Incoming, Failure> {
        let there = |error: client::Error| Failure::There(error.to_string());
        let security = if url.starts_with("https:") {
            security_of(identity).map_err(there)?
        } else {
            Security::default()
        };
        let timeouts = self.config.transport.timeouts(&self.config.raft);
        let stall = timeouts.snapshot_stall;
        let stalled = |_| Failure::There(format!("nothing arrived for {stall:?}"));
        let open = async {
            let endpoint = security.endpoint(url);
            let mut connection =
                Connection::open_within(&endpoint, &security, timeouts.ask).await?;
            // A client URL such as localhost may lead to another cluster.
            let status: pb::StatusResponse =
                connection.unary("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await?;
            let mut stream = connection.exchange("/etcdserverpb.Maintenance/Snapshot").await?;
            stream.send_last(&pb::SnapshotRequest {})?;
            Ok((status.header.unwrap_or_default(), stream))
        };
        let (header, mut stream) = timeout(stall, open).await.map_err(stalled)?.map_err(there)?;
        if (header.cluster_id, header.member_id) != (self.ids.cluster.0, source.id.0) {
            return Err(Failure::There(format!(
                "member {:x} of cluster {:x} responds there",
                header.member_id, header.cluster_id
            )));
        }
        let mut saving = self.begin(source).await?;
        let mut digest = Sha256::new();
        // The last message is the SHA-256 of the others.
        let mut last = Bytes::new();
        while let Some(response) = timeout(stall, stream.next::<pb::SnapshotResponse>())
            .await
            .map_err(stalled)?
            .map_err(there)?
        {
            digest.update(&last);
            saving = saving.write(&last).await?;
            last = response.blob;
        }
        if digest.finalize()[..] != last[..] {
            return Err(Failure::There("its snapshot has a wrong checksum".to_owned()));
        }
        Ok(saving.flush().await?.incoming)
    }

    async fn begin(&self, source: &MemberInfo) -> Result<Saving, Failure> {
        tracing::info!(peer = %source.id, "receiving a database for the repair");
        let databases = self.databases.clone();
        let begin = move || {
            // Its index is only known when it is complete.
            let incoming = databases.receive(0).map_err(not_stored)?;
            Ok(Saving { databases, incoming, unwritten: Vec::new(), reported: Instant::now() })
        };
        blocking(begin).await.map_err(Failure::Here)
    }
}

impl Saving {
    async fn write(mut self, bytes: &[u8]) -> Result<Saving, Failure> {
        self.unwritten.extend_from_slice(bytes);
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.reported = Instant::now();
            let size = readable::size(self.incoming.file.written());
            set_progress(format!("repairing the database: received {size}"));
        }
        if self.unwritten.len() < WRITE_BYTES { Ok(self) } else { self.flush().await }
    }

    async fn flush(mut self) -> Result<Saving, Failure> {
        let write = move || {
            self.databases.write(&mut self.incoming, &self.unwritten).map_err(not_stored)?;
            self.unwritten.clear();
            Ok(self)
        };
        blocking(write).await.map_err(Failure::Here)
    }
}

/// Runs work that may wait for the disk. The runtime serves the peers meanwhile.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

fn not_stored(error: impl std::fmt::Display) -> String {
    format!("the database of a peer cannot be stored next to the damaged one: {error}")
}

/// The settings of a client that has the certificate of a port, and trusts what that port trusts.
fn security_of(port: &tls::Settings) -> Result<Security, client::Error> {
    let files = port.client_certificate.clone().or_else(|| port.certificate.clone());
    let (cert, key) = files.map(|files| (files.cert, files.key)).unzip();
    Security::new(port.trusted_ca_file.clone(), cert, key, false)
}
