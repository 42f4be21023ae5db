//! Lease renewals and queries. They do not go through the log but to the leader, through its peer
//! port if it is another member (etcd `LeaseRenew`, `LeaseTimeToLive`).

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use failpoint::failpoint;
use futures::FutureExt as _;
use lease::{LeaseId, Renewal, WaitEnd};
use marks::mark;
use raftpb::MemberId;

use crate::loops::raft_client::RaftClient;
use crate::member::Member;

/// The pause between two attempts to reach the leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The response to [`rafthttp::Question::LeaseTimes`], whose request is the term: the ID of each
/// lease, and its milliseconds left.
pub(crate) type LeaseTimes = Vec<(i64, u64)>;

impl Member {
    /// Renews a lease. Returns its new remaining time in seconds.
    ///
    /// A leader that hangs or is isolated fails after the request timeout, so that the client renews
    /// its lease at another member before it expires (etcd issue 15247).
    ///
    /// Fails with `AuthOldRevision` if another member leads, runs Quorate, and has newer users or roles
    /// than those that have permitted the renewal, whose [`auth::Auth::version`] is `auth_version`.
    pub async fn lease_renew(
        &self,
        raft_client: &RaftClient,
        id: i64,
        auth_version: Option<u64>,
    ) -> Result<i64, api::Error> {
        let deadline = Instant::now() + self.config.raft.request_timeout();
        loop {
            let leader = if self.progress.is_leader() {
                self.id
            } else {
                self.wait_leader(deadline).await?
            };
            if leader == self.id {
                match self.lease_renew_here(raft_client, id).await {
                    // A new leader can renew leases when the first entry of its term is applied.
                    Err(api::Error::NotPrimary) => {}
                    result => return result,
                }
            } else {
                let renewal = self.lease_renew_at(raft_client, leader, id, auth_version, deadline);
                match self.while_leads(leader, renewal).await {
                    Ok(ttl) => return Ok(ttl),
                    Err(error @ (api::Error::LeaseNotFound | api::Error::AuthOldRevision)) => {
                        return Err(error);
                    }
                    Err(error) => tracing::debug!(%error, "renewing a lease at the leader failed"),
                }
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(api::Error::Timeout);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Whether the leader is known to run Quorate.
    pub fn leader_runs_quorate(&self) -> bool {
        self.peers.runs_quorate(MemberId(self.progress.leader()))
    }

    /// Renews a lease at another member. A leader that runs etcd also answers after it was replaced,
    /// so this member has it confirmed.
    async fn lease_renew_at(
        &self,
        raft_client: &RaftClient,
        leader: MemberId,
        id: i64,
        auth_version: Option<u64>,
        deadline: Instant,
    ) -> Result<i64, api::Error> {
        let arrived = Instant::now();
        let soft = *self.progress.leadership().borrow();
        if soft.leader != Some(leader) {
            return Err(api::Error::LeaderChanged);
        }
        let ttl = self.peers.lease_renew(leader, id, auth_version, deadline).await?;
        if !self.peers.runs_quorate(leader) {
            let confirmed = self.confirm_renewal(raft_client, soft.term, arrived);
            let confirmed = tokio::time::timeout_at(deadline.into(), confirmed).await;
            confirmed.map_err(|_| api::Error::Timeout)??;
        }
        Ok(ttl)
    }

    /// Returns when it is certain that the leader of `term` had no successor when a renewal `arrived`,
    /// see [`crate::state::confirmation`]. Frequent renewals share one round of heartbeats.
    async fn confirm_renewal(
        &self,
        raft_client: &RaftClient,
        term: u64,
        arrived: Instant,
    ) -> Result<(), api::Error> {
        let confirmation = &self.progress.confirmation;
        if confirmation.read().covers(term, arrived, self.config.raft.election_timeout()) {
            return Ok(());
        }
        let began = Instant::now();
        if raft_client.confirm_leader().await.is_err() || self.progress.term() != term {
            return Err(api::Error::NotPrimary);
        }
        confirmation.write().record(term, began);
        Ok(())
    }

    /// Abandons a request to the leader when another member leads: a leader that is frozen would
    /// not answer before the client has given its lease up.
    fn while_leads<T>(
        &self,
        leader: MemberId,
        request: impl Future<Output = Result<T, api::Error>>,
    ) -> impl Future<Output = Result<T, api::Error>> {
        let mut leadership = self.progress.leadership();
        // Boxed, so that the tasks of other calls stay small.
        Box::pin(async move {
            let replaced = leadership.wait_for(|soft| soft.leader.is_some_and(|now| now != leader));
            tokio::select! {
                result = request => result,
                _ = replaced => {
                    mark!("request about a lease follows a change of the leader");
                    Err(api::Error::LeaderChanged)
                }
            }
        })
    }

    /// Renews a lease if this member is the leader. Also answers `/leases` on the peer port.
    pub(crate) async fn lease_renew_here(
        &self,
        raft_client: &RaftClient,
        id: i64,
    ) -> Result<i64, api::Error> {
        let arrived = Instant::now();
        if !self.ensure_leadership(raft_client).await {
            return Err(api::Error::NotPrimary);
        }
        let state = self.state.get();
        let id = LeaseId(id);
        if self.config.features.slow_lease_keep_alive || !state.lessor.contains(id) {
            // Its grant may be committed but not applied yet.
            self.wait_for_grant(raft_client, id).await?;
        }
        failpoint!("beforeCheckpointInLeaseRenew", await);
        loop {
            let term = state.lessor.primary_term().ok_or(api::Error::NotPrimary)?;
            match state.lessor.renew(id, self.clock.now()).map_err(from_lease)? {
                Renewal::Renewed(seconds) => {
                    // After the renewal, so that the lease cannot expire during a slow confirmation.
                    self.confirm_renewal(raft_client, term, arrived).await?;
                    self.stats.leases_renewed.inc();
                    return Ok(seconds);
                }
                Renewal::Expired => {
                    mark!("renewal finds its lease expired");
                    let (sender, receiver) = tokio::sync::oneshot::channel();
                    let wait = Box::new(move |end| {
                        let _ = sender.send(end);
                    });
                    state.lessor.wait(id, wait).map_err(from_lease)?;
                    return match tokio::time::timeout(self.config.raft.request_timeout(), receiver)
                        .await
                    {
                        Ok(Ok(WaitEnd::Revoked)) => Err(api::Error::LeaseNotFound),
                        Ok(_) => Err(api::Error::NotPrimary),
                        Err(_) => Err(api::Error::Timeout),
                    };
                }
                Renewal::ClearCheckpoint => {
                    mark!("renewal clears the checkpoint of its lease");
                    let _clearing = self.checkpointing.read().await;
                    let checkpoint = pb::LeaseCheckpointRequest {
                        checkpoints: vec![pb::LeaseCheckpoint { id: id.0, remaining_ttl: 0 }],
                    };
                    let request = pb::InternalRaftRequest {
                        lease_checkpoint: Some(checkpoint),
                        ..Default::default()
                    };
                    match self.propose_here(raft_client, request, term).await {
                        Err(api::Error::NotLeader) => return Err(api::Error::NotPrimary),
                        result => drop(result?),
                    }
                }
            }
        }
    }

    /// The remaining time and the keys of a lease. Only the leader has the time.
    pub async fn lease_time_to_live(
        &self,
        raft_client: &RaftClient,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, api::Error> {
        if self.progress.is_leader() {
            match self.lease_time_to_live_here(raft_client, &request).await {
                Err(api::Error::NotPrimary) => {}
                result => return result,
            }
        }
        let deadline = Instant::now() + self.config.raft.request_timeout();
        loop {
            let leader = self.wait_leader(deadline).await?;
            let result = if leader == self.id {
                self.lease_time_to_live_here(raft_client, &request).await
            } else {
                self.while_leads(leader, self.peers.lease_time_to_live(leader, &request, deadline))
                    .await
            };
            match result {
                Ok(response) => return Ok(response),
                Err(api::Error::LeaseNotFound) => return Err(api::Error::LeaseNotFound),
                Err(error) => tracing::debug!(%error, "requesting a lease from the leader failed"),
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(api::Error::Timeout);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Answers from this member's state if it is the leader. Also answers `/leases/internal` on the
    /// peer port.
    pub(crate) async fn lease_time_to_live_here(
        &self,
        raft_client: &RaftClient,
        request: &pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, api::Error> {
        self.wait_for_grant(raft_client, LeaseId(request.id)).await?;
        let state = self.state.get();
        let known = state
            .lessor
            .time_to_live(LeaseId(request.id), request.keys, self.clock.now())
            .map_err(from_lease)?;
        let Some(remaining) = known.remaining_seconds else {
            return Err(api::Error::NotPrimary);
        };
        Ok(pb::LeaseTimeToLiveResponse {
            header: None,
            id: request.id,
            ttl: remaining,
            granted_ttl: known.granted_seconds,
            keys: known.keys,
        })
    }

    /// Returns the times of the leases to the successor of this leader. It is empty unless this member
    /// has handed over by itself: after a requested transfer, leases are extended as in etcd.
    pub(crate) async fn lease_times(&self, request: &[u8]) -> Result<bytes::Bytes, &'static str> {
        let term: u64 = serde_json::from_slice(request).map_err(|_| "expected a term")?;
        if !self.progress.has_handed_over(term) {
            return Ok("[]".into());
        }
        let mut leadership = self.progress.leadership();
        let ended = leadership.wait_for(|soft| soft.term > term).map(drop);
        let ended = tokio::time::timeout(self.config.raft.election_timeout(), ended).await;
        ended.map_err(|_| "this member is still in that term")?;
        let lessor = self.state.get().lessor.clone();
        let now = self.clock.now();
        let encoded = tokio::task::spawn_blocking(move || {
            // No renewal may succeed after the times are taken.
            lessor.demote(term);
            let times = lessor.take_times(term, now).into_iter();
            let times: LeaseTimes =
                times.map(|(id, left)| (id.0, left.as_millis() as u64 + 1)).collect();
            serde_json::to_vec(&times).expect("it has only numbers").into()
        });
        encoded.await.map_err(|_| crate::peers::STARTING_OR_STOPPING)
    }

    /// Waits until this member has the lease, if a client can know of its grant.
    ///
    /// A client gives up a lease that is not found. A leader that is cut off goes on for up to two
    /// election timeouts, in which its successor can grant leases, so only a quorum can confirm that.
    async fn wait_for_grant(
        &self,
        raft_client: &RaftClient,
        id: LeaseId,
    ) -> Result<(), api::Error> {
        self.wait_applied(raft_client).await?;
        if self.state.get().lessor.contains(id) {
            return Ok(());
        }
        match raft_client.linearizable_read().await {
            Err(api::Error::LeaderChanged) => Err(api::Error::NotPrimary),
            result => result,
        }
    }
}

fn from_lease(error: lease::Error) -> api::Error {
    match error {
        lease::Error::NotFound => api::Error::LeaseNotFound,
        lease::Error::NotPrimary => api::Error::NotPrimary,
        other => api::Error::Other(other.to_string().into()),
    }
}
