//! Fetches the database of a peer into a temporary file.
//!
//! A Quorate peer sends it to the peer port of this member. etcd has no request for that, and its
//! leader sends a snapshot only for entries that a follower has not acknowledged. There this member
//! calls `Snapshot` on the client port, which checks its permission like that of any client.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use bytes::Bytes;
use client::{Connection, Security};
use membership::Member as MemberInfo;
use platform::{RealRng, Rng as _};
use rafthttp::RepairPort;
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use crate::bootstrap::set_progress;
use crate::config::Config;
use crate::loops::received_databases::{Incoming, ReceivedDatabases};
use crate::peers::repair::Request;
use crate::repair::log::Ids;
use crate::repair::majority::peer_client;

/// The time between two reports of the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Where a database is requested.
#[derive(Debug, Clone, Copy)]
pub(super) enum Route {
    PeerPort,
    ClientPort,
}

/// Why no database was fetched.
pub(super) enum Failure {
    /// The peer runs etcd or an earlier version of Quorate.
    NoSuchRoute,
    /// This member cannot store it, whichever peer sends it.
    Here(String),
    There(String),
}

/// What a transfer needs.
pub(super) struct Fetcher<'a> {
    pub config: &'a Config,
    pub ids: Ids,
    pub port: RepairPort,
    pub databases: ReceivedDatabases,
    pub identities: [&'a tls::Settings; 2],
}

/// The file of a transfer.
struct Saving<'a> {
    databases: &'a ReceivedDatabases,
    incoming: Incoming,
    reported: Instant,
}

impl Fetcher<'_> {
    /// Returns the complete file, which nothing has checked yet.
    pub(super) async fn fetch(
        &self,
        source: &MemberInfo,
        route: Route,
    ) -> Result<Incoming, Failure> {
        match route {
            Route::PeerPort => self.through_peer_port(source).await,
            Route::ClientPort => self.through_client_port(source).await,
        }
    }

    async fn through_peer_port(&self, source: &MemberInfo) -> Result<Incoming, Failure> {
        let token = RealRng::new().next_u64();
        let arrival = self.port.expect(token);
        self.request(source, Request::Send { to: self.ids.member, token }).await?;
        let time_limit = self.config.raft.request_timeout();
        let Ok(Ok(mut transfer)) = timeout(time_limit, arrival).await else {
            return Err(Failure::There(format!(
                "its database has not arrived within {time_limit:?}; see its log, and check that it reaches the peer URL of this member"
            )));
        };
        let mut saving = self.begin(source)?;
        while let Some(bytes) = transfer.next().await.map_err(Failure::There)? {
            saving.write(&bytes)?;
        }
        Ok(saving.incoming)
    }

    async fn request(&self, source: &MemberInfo, request: Request) -> Result<(), Failure> {
        let peer_client = peer_client(self.config);
        let mut reason = "it has no peer URL".to_owned();
        for url in &source.peer_urls {
            match peer_client.repair(url, self.ids.cluster, request.encode()).await {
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
            let identities = if url.starts_with("https:") { self.identities.len() } else { 1 };
            for identity in &self.identities[..identities] {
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
        let mut saving = self.begin(source)?;
        let mut digest = Sha256::new();
        // The last message is the SHA-256 of the others.
        let mut last = Bytes::new();
        while let Some(response) = timeout(stall, stream.next::<pb::SnapshotResponse>())
            .await
            .map_err(stalled)?
            .map_err(there)?
        {
            digest.update(&last);
            saving.write(&last)?;
            last = response.blob;
        }
        if digest.finalize()[..] != last[..] {
            return Err(Failure::There("its snapshot has a wrong checksum".to_owned()));
        }
        Ok(saving.incoming)
    }

    fn begin(&self, source: &MemberInfo) -> Result<Saving<'_>, Failure> {
        tracing::info!(peer = %source.id, "receiving a database for the repair");
        // Its index is only known when it is complete.
        let incoming = self.databases.receive(0).map_err(not_stored)?;
        Ok(Saving { databases: &self.databases, incoming, reported: Instant::now() })
    }
}

impl Saving<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.databases.write(&mut self.incoming, bytes).map_err(not_stored)?;
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.reported = Instant::now();
            let size = readable::size(self.incoming.file.written());
            set_progress(format!("repairing the database: received {size}"));
        }
        Ok(())
    }
}

fn not_stored(error: impl std::fmt::Display) -> Failure {
    Failure::Here(format!(
        "the database of a peer cannot be stored next to the damaged one: {error}"
    ))
}

/// The settings of a client that has the certificate of a port, and trusts what that port trusts.
fn security_of(port: &tls::Settings) -> Result<Security, client::Error> {
    let files = port.client_certificate.clone().or_else(|| port.certificate.clone());
    let (cert, key) = files.map(|files| (files.cert, files.key)).unzip();
    Security::new(port.trusted_ca_file.clone(), cert, key, false)
}
