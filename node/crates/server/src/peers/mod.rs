//! The connections to the other members: requests to them ([`Peers`]), raft messages from them
//! ([`inbound`]) and to them ([`outbound`]), databases from them ([`snapshots`]). `rafthttp`
//! implements the protocol.

pub(crate) mod changes_to_test;
pub(crate) mod hashes;
pub(crate) mod inbound;
pub(crate) mod metrics;
pub(crate) mod outbound;
pub(crate) mod relay;
pub(crate) mod repair;
pub(crate) mod serving;
pub(crate) mod snapshots;
mod storage_test;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use api::etcdserverpb as pb;
use bytes::Bytes;
use membership::{Member as MemberInfo, json};
use platform::{RealRng, Rng as _};
use rafthttp::{ClusterId, Handle, HashKv, PeerApi, PeerClient, Transport, Versions};
use raftpb::MemberId;

use crate::peers::inbound::Inbound;
use crate::peers::snapshots::ReceivedSnapshots;
use crate::state::CurrentState;

/// The program that a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Quorate,
    Etcd,
}

/// Sends requests to other members, and keeps the peers of the transport equal to the membership.
pub struct Peers {
    id: MemberId,
    cluster_id: ClusterId,
    handle: Handle,
    peer_client: PeerClient,
    state: Arc<CurrentState>,
    /// See [`rafthttp::Config::process`].
    process: u64,
    /// The processes of peers that have relayed calls, see `relay.rs`.
    confirmed_processes: parking_lot::Mutex<BTreeMap<MemberId, u64>>,
}

impl Peers {
    /// Starts the transport with the members that are known now.
    pub fn start(
        mut transport: rafthttp::Config,
        state: Arc<CurrentState>,
        inbound: Inbound,
        snapshots: ReceivedSnapshots,
        api: Arc<dyn PeerApi>,
        runtime: &tokio::runtime::Handle,
        workers: &workers::Workers,
    ) -> Result<Peers> {
        let id = transport.member_id;
        let cluster_id = transport.cluster_id;
        let process = RealRng::new().next_u64().max(1);
        transport.process = process;
        let peer_client = PeerClient::new(&transport.timeouts, &transport.limits, &transport.tls);
        let handle = Transport::start(
            transport,
            Arc::new(inbound),
            api,
            Arc::new(snapshots),
            runtime.clone(),
            workers.clone(),
        )?;
        let confirmed_processes = Default::default();
        let peers =
            Peers { id, cluster_id, handle, peer_client, state, process, confirmed_processes };
        peers.follow_membership();
        Ok(peers)
    }

    /// The transport.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Serves the peer port in the current runtime.
    pub fn serve(&self, listener: tls::Listener) -> io::Result<()> {
        let listener = listener.serve()?;
        let handle = self.handle.clone();
        tokio::spawn(async move { handle.serve(listener).await });
        Ok(())
    }

    /// Adds, updates and removes peers of the transport according to the membership.
    pub(crate) fn follow_membership(&self) {
        let cluster = self.state.get().cluster.get();
        for member in cluster.members().filter(|member| member.id != self.id) {
            let known = self.handle.peers().iter().any(|p| p.id == member.id && !p.remote);
            let result = if known {
                self.handle.update_peer(member.id, &member.peer_urls)
            } else {
                self.handle.add_peer(member.id, &member.peer_urls)
            };
            if let Err(error) = result {
                tracing::warn!(peer = %member.id, %error, "a member's peer URLs cannot be used");
            }
        }
        for peer in self.handle.peers() {
            if !peer.remote && cluster.member(peer.id).is_none() {
                self.handle.remove_peer(peer.id);
            }
        }
    }

    /// Since when a member has been connected without interruption.
    pub fn active_since(&self, id: MemberId) -> Option<Instant> {
        self.handle.active_since(id)
    }

    /// Whether a member ran Quorate when it last connected. Unlike [`Peers::program`], it sends no
    /// request. False for a member that has not connected since this one started.
    pub fn runs_quorate(&self, id: MemberId) -> bool {
        id == self.id || self.handle.runs_quorate(id)
    }

    /// Whether [`Peers::runs_quorate`] holds for every voter.
    pub fn all_voters_run_quorate(&self) -> bool {
        let cluster = self.state.get().cluster.get();
        cluster.members().all(|member| member.is_learner || self.runs_quorate(member.id))
    }

    /// Why a member is not connected; `None` if it is.
    pub(crate) fn why_not_connected(&self, id: MemberId) -> Option<String> {
        let peers = self.handle.peers();
        let peer = peers.iter().find(|peer| peer.id == id && !peer.remote)?;
        if peer.active_since.is_some() {
            return None;
        }
        let failure = peer.probe.failure.as_ref();
        let failure = failure.map_or_else(String::new, |error| format!(": {error}"));
        Some(format!("it is not connected{failure}"))
    }

    /// The number of connected members.
    pub(crate) fn active_count(&self) -> usize {
        self.handle.peers().iter().filter(|peer| peer.active_since.is_some()).count()
    }

    /// Stops the transport.
    pub fn stop(&self) {
        self.handle.stop();
    }

    fn urls(&self, id: MemberId) -> Vec<String> {
        let cluster = self.state.get().cluster.get();
        cluster.member(id).map_or_else(Vec::new, |member| member.peer_urls.clone())
    }

    fn peer_client(&self, deadline: Instant) -> PeerClient {
        self.peer_client.within(deadline.saturating_duration_since(Instant::now()))
    }

    /// Renews a lease at the leader.
    pub async fn lease_renew(
        &self,
        leader: MemberId,
        lease: i64,
        auth_version: Option<u64>,
        deadline: Instant,
    ) -> Result<i64, api::Error> {
        let mut last = api::Error::NoLeader;
        for (url, deadline) in with_deadlines(&self.urls(leader), Instant::now(), deadline) {
            match self.peer_client(deadline).lease_renew(&url, lease, auth_version).await {
                Ok(ttl) => return Ok(ttl),
                Err(error) => last = lease_error(&error),
            }
            if matches!(last, api::Error::LeaseNotFound | api::Error::AuthOldRevision) {
                break;
            }
        }
        Err(last)
    }

    /// Requests the remaining time of a lease from the leader.
    pub async fn lease_time_to_live(
        &self,
        leader: MemberId,
        request: &pb::LeaseTimeToLiveRequest,
        deadline: Instant,
    ) -> Result<pb::LeaseTimeToLiveResponse, api::Error> {
        let mut last = api::Error::NoLeader;
        for (url, deadline) in with_deadlines(&self.urls(leader), Instant::now(), deadline) {
            match self
                .peer_client(deadline)
                .lease_time_to_live(&url, request.id, request.keys)
                .await
            {
                Ok(known) => {
                    return Ok(pb::LeaseTimeToLiveResponse {
                        header: None,
                        id: known.id,
                        ttl: known.ttl,
                        granted_ttl: known.granted_ttl,
                        keys: known.keys,
                    });
                }
                Err(error) => last = lease_error(&error),
            }
            if last == api::Error::LeaseNotFound {
                break;
            }
        }
        Err(last)
    }

    /// Posts a question to the first URL of a member that answers it.
    pub(crate) async fn ask(
        &self,
        id: MemberId,
        question: rafthttp::Question,
        request: Bytes,
        deadline: Instant,
    ) -> Option<Bytes> {
        for (url, deadline) in with_deadlines(&self.urls(id), Instant::now(), deadline) {
            let peer_client = self.peer_client(deadline);
            match peer_client.ask(&url, self.cluster_id, question, request.clone()).await {
                Ok(answer) => return Some(answer),
                Err(error) => tracing::debug!(%error, ?question, "a peer has not answered"),
            }
        }
        None
    }

    /// The program that a member runs; `None` if it does not respond.
    pub async fn program(&self, id: MemberId, deadline: Instant) -> Option<Program> {
        let versions = self.versions(&self.urls(id), deadline).await?;
        Some(match versions.quorate {
            Some(_) => Program::Quorate,
            None => Program::Etcd,
        })
    }

    /// Sends a membership change to a leader that runs Quorate. After `NotLeader` the change has
    /// certainly not been decided there; after `Timeout` this is not known.
    pub async fn membership(
        &self,
        leader: MemberId,
        request: String,
        deadline: Instant,
    ) -> Result<Bytes, api::Error> {
        let request = Bytes::from(request);
        for url in self.urls(leader) {
            let peer_client = self.peer_client(deadline);
            let response = peer_client.membership(&url, self.cluster_id, request.clone());
            match response.await {
                Ok(response) => return Ok(response),
                Err(rafthttp::Error::Unreachable { .. } | rafthttp::Error::BadUrl { .. }) => {}
                Err(error) if was_not_processed(&error) => {
                    tracing::warn!(%error, %leader, "the leader does not accept membership requests");
                    return Err(api::Error::NotLeader);
                }
                Err(error) => {
                    tracing::warn!(%error, %leader, "it is not known whether the leader has decided the membership change");
                    return Err(api::Error::Timeout);
                }
            }
        }
        Err(api::Error::NotLeader)
    }

    /// Requests the promotion of a learner from the leader, with the client's token. Returns the
    /// members after it.
    pub async fn promote(
        &self,
        leader: MemberId,
        id: MemberId,
        token: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        let mut last = api::Error::NoLeader;
        for url in self.urls(leader) {
            match self.peer_client(deadline).promote(&url, id, token).await {
                Ok(body) => {
                    return json::decode_member_list(&body)
                        .map_err(|error| api::Error::Other(error.to_string().into()));
                }
                Err(rafthttp::Error::Status { status: 404, body, .. })
                    if body.contains("ID not found") =>
                {
                    return Err(api::Error::MemberNotFound);
                }
                Err(rafthttp::Error::Status { status: 412, body, .. })
                    if body.contains("learner") =>
                {
                    // etcd members distinguish the two errors by the same text.
                    return Err(if body.contains("in sync with leader") {
                        api::Error::LearnerNotReady
                    } else {
                        api::Error::MemberNotLearner
                    });
                }
                Err(error) => last = api::Error::Other(error.to_string().into()),
            }
        }
        Err(last)
    }

    /// Requests the hash of a member's keys at a revision.
    pub async fn hash_kv(
        &self,
        urls: &[String],
        revision: i64,
        deadline: Instant,
    ) -> Result<HashKv, rafthttp::Error> {
        let mut last = rafthttp::Error::NoUrl { what: "the hash request" };
        for (url, deadline) in with_deadlines(urls, Instant::now(), deadline) {
            match self.peer_client(deadline).hash_kv(&url, self.cluster_id, revision).await {
                Ok(hash) => return Ok(hash),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Requests the member list of a member of this cluster.
    pub(crate) async fn members(&self, id: MemberId, deadline: Instant) -> Option<Vec<MemberInfo>> {
        for (url, deadline) in with_deadlines(&self.urls(id), Instant::now(), deadline) {
            if let Ok((body, cluster)) = self.peer_client(deadline).members(&url).await
                && cluster == self.cluster_id
            {
                let members = json::decode_member_list(&body).ok();
                return members.filter(|members| !members.is_empty());
            }
        }
        None
    }

    /// Waits until a member has applied its committed entries. The peer protocol has no request for
    /// that, but a member does so before it reports that no lease has the ID zero.
    pub(crate) async fn wait_applied(&self, id: MemberId, deadline: Instant) -> Option<()> {
        let request = pb::LeaseTimeToLiveRequest::default();
        let response = self.lease_time_to_live(id, &request, deadline).await;
        matches!(response, Err(api::Error::LeaseNotFound)).then_some(())
    }

    /// Requests `/version` from a member.
    pub async fn versions(&self, urls: &[String], deadline: Instant) -> Option<Versions> {
        for (url, deadline) in with_deadlines(urls, Instant::now(), deadline) {
            match self.peer_client(deadline).version(&[url]).await {
                Ok(versions) => return Some(versions),
                Err(error) => tracing::debug!(%error, "requesting the version of a member failed"),
            }
        }
        None
    }
}

/// Gives each URL of a member its own deadline, so that a silent one leaves time for the next. Not for
/// changes of the membership, which must not be sent again after a timeout.
fn with_deadlines(urls: &[String], now: Instant, deadline: Instant) -> Vec<(String, Instant)> {
    let count = u32::try_from(urls.len().max(1)).unwrap_or(u32::MAX);
    let share = deadline.saturating_duration_since(now) / count;
    let turns = urls.iter().zip(1_u32..);
    turns.map(|(url, turn)| (url.clone(), now + share * turn)).collect()
}

/// The text of the 503 with which a member rejects the requests of its peers.
pub(crate) const STARTING_OR_STOPPING: &str = "the member is starting or stopping";

/// The text of the 400 with which a member refuses the hash of a revision without keys.
pub(crate) const NO_KEYS_TO_HASH: &str =
    "no key exists at this revision, so its hash is not compared";

/// A proxy responds with 5xx also after the peer has received the request.
fn was_not_processed(error: &rafthttp::Error) -> bool {
    matches!(error, rafthttp::Error::Status { status, body, .. }
        if *status < 500 || body.contains(STARTING_OR_STOPPING))
}

fn lease_error(error: &rafthttp::Error) -> api::Error {
    match error {
        // A client gives its lease up after this error, so a proxy's 404 must not cause it.
        rafthttp::Error::Status { status: 404, body, .. } if body.contains("lease not found") => {
            api::Error::LeaseNotFound
        }
        rafthttp::Error::Status { status: 409, .. } => api::Error::AuthOldRevision,
        rafthttp::Error::Timeout { .. } => api::Error::Timeout,
        other => api::Error::Other(other.to_string().into()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_silent_url_leaves_time_for_the_next() {
        let now = Instant::now();
        let after = |seconds| now + Duration::from_secs(seconds);
        let deadlines = |count: usize| -> Vec<Instant> {
            let turns = with_deadlines(&vec![String::new(); count], now, after(6));
            turns.into_iter().map(|(_, deadline)| deadline).collect()
        };
        assert!(deadlines(0).is_empty());
        assert_eq!(deadlines(1), [after(6)]);
        assert_eq!(deadlines(3), [after(2), after(4), after(6)]);
    }

    #[test]
    fn only_the_404_of_a_leader_ends_a_lease() {
        let after = |body: &str| {
            lease_error(&rafthttp::Error::Status {
                url: "http://leader:2380/leases".to_owned(),
                status: 404,
                body: body.to_owned(),
            })
        };
        assert_eq!(after("lease not found"), api::Error::LeaseNotFound);
        assert_ne!(after("404 page not found"), api::Error::LeaseNotFound);
    }
}
