//! A running member, and the operations that clients and peers request from it.

pub mod access;
mod admission;
mod changes;
mod defragment;
pub(crate) mod downgrade;
pub(crate) mod hashes;
mod health;
pub(crate) mod leases;
mod metrics;
pub(crate) mod peer_api;
mod relay;
pub mod removed_member;
mod repair;
mod storage_test;
mod timeout_reason;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use apply::quota::Quota;
use backend::Backend;
use marks::mark;
use platform::{Clock, Disk};
use raftpb::MemberId;
use tokio::sync::watch;

use crate::config::{ANNOUNCED_VERSION, Config, QUORATE_VERSION, QUOTA_BYTES_DEFAULT};
use crate::index_cache::IndexCache;
use crate::loops::committer;
use crate::loops::disks::Disks;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::raft_client::{RaftClient, RaftClients, Reply};
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::wal_writer::WalMetrics;
use crate::member::access::{PasswordHashing, VerifiedTokens};
use crate::member::admission::{Admission, Turns};
use crate::metrics::stats::Stats;
use crate::peers::Peers;
use crate::reconfig_check::ReconfigChecker;
use crate::state::CurrentState;
use crate::state::health::HealthState;
use crate::state::peer_diagnostics::PeerDiagnostics;
use crate::state::progress::RaftProgress;
use crate::state::space::Space;

/// How long [`Member::wait_applied`] waits.
const WAIT_APPLIED_MAX: Duration = Duration::from_secs(1);

pub struct Member {
    pub id: MemberId,
    pub cluster_id: u64,
    pub config: Config,
    pub state: Arc<CurrentState>,
    pub progress: Arc<RaftProgress>,
    pub lifecycle: Arc<Lifecycle>,
    pub raft_clients: Arc<RaftClients>,
    pub(crate) inbox: Arc<RaftInbox>,
    pub(crate) reconfig_checker: Arc<ReconfigChecker>,
    pub peers: Peers,
    pub(crate) peer_diagnostics: Arc<PeerDiagnostics>,
    pub health: Arc<HealthState>,
    /// The time of leases and tokens, see `RunningClock`.
    pub clock: Arc<dyn Clock>,
    pub committer: Arc<committer::Control>,
    pub stats: Arc<Stats>,
    /// `None` without `--audit-log-path`.
    pub audit: Option<Arc<audit::Log>>,
    pub(crate) wal_metrics: Arc<WalMetrics>,
    pub(crate) disks: Arc<Disks>,
    pub quota: Quota,
    pub(crate) space: Arc<Space>,
    pub(crate) turns: Turns,
    /// The origin of the times in `turns`, which go on while [`Member::clock`] stands still.
    pub(crate) started: Instant,
    /// Whether this member has raised its NOSPACE alarm for a full database.
    pub(crate) was_full: AtomicBool,
    pub(crate) index_cache: IndexCache,
    pub(crate) password_hashing: PasswordHashing,
    pub(crate) verified_tokens: VerifiedTokens,
    /// Locked from the choice of lease checkpoints until they are applied, and shared by the renewals
    /// that clear one. So no checkpoint from before a renewal comes after its entry.
    pub(crate) checkpointing: tokio::sync::RwLock<()>,
    /// The number of leader changes before the last [`Member::catch_up`].
    pub(crate) caught_up_with: AtomicU64,
    /// The peers to which the database is being sent for their repair.
    pub(crate) repair_transfers: parking_lot::Mutex<BTreeSet<MemberId>>,
    pub(crate) tunnels: relay::Tunnels,
    pub(crate) disk: Arc<dyn Disk>,
}

/// Whether a proposal was applied, with any result.
fn was_applied(reply: &Reply) -> bool {
    use api::Error::{NotLeader, RequestTooLarge, TooManyRequests};
    reply.as_ref().err().is_none_or(|error| {
        error.code() != api::Code::Unavailable
            && !matches!(error, NotLeader | RequestTooLarge | TooManyRequests)
    })
}

impl Member {
    /// Waits until this member has published its name through raft. This requires a connection to a
    /// leader; etcd accepts no client before it.
    ///
    /// # Errors
    /// [`api::Error::Unhealthy`] after the request timeout: clients try another member.
    pub async fn wait_published(&self) -> Result<(), api::Error> {
        self.wait_until(self.lifecycle.published(), api::Error::Unhealthy).await
    }

    /// Waits until the cluster version is decided, and the schema of the database corresponds to
    /// it.
    ///
    /// # Errors
    /// [`api::Error::ClusterVersionUnavailable`] after the request timeout.
    pub async fn wait_version_decided(&self) -> Result<(), api::Error> {
        let decided = self.lifecycle.version_decided();
        self.wait_until(decided, api::Error::ClusterVersionUnavailable).await
    }

    async fn wait_until(
        &self,
        mut value: watch::Receiver<bool>,
        late: api::Error,
    ) -> Result<(), api::Error> {
        if *value.borrow() {
            return Ok(());
        }
        let mut stopping = self.lifecycle.stopping();
        tokio::select! {
            _ = value.wait_for(|value| *value) => Ok(()),
            _ = stopping.wait_for(Option::is_some) => Err(api::Error::Stopped),
            () = tokio::time::sleep(self.config.raft.request_timeout()) => Err(late),
        }
    }

    /// Sends a client's request through raft, when it has its turn. It is rejected if the applier is
    /// too far behind, or its prefix is limited.
    pub fn propose(
        &self,
        raft_client: &RaftClient,
        request: pb::InternalRaftRequest,
    ) -> impl Future<Output = Reply> {
        let admission = self.admit(&request).map(|()| self.begin_admission(&request));
        let request_type = apply::request_type(&request);
        let reply = raft_client.propose(request, self.config.requests.max_request_bytes);
        async move {
            let reply = self.timed(request_type, reply);
            let turn = match admission? {
                Admission::Granted(turn) => turn,
                // Boxed, so that the tasks of other writes stay small.
                Admission::Pending(write) => return Box::pin(self.in_turn(write, reply)).await,
            };
            let reply = reply.await;
            if let Some(turn) = turn {
                self.end_turn(&turn, was_applied(&reply));
            }
            reply
        }
    }

    /// Sends a request of this member itself through raft, even if the applier is behind.
    pub(crate) fn propose_own(
        &self,
        raft_client: &RaftClient,
        request: pb::InternalRaftRequest,
    ) -> impl Future<Output = Reply> {
        let request_type = apply::request_type(&request);
        let reply = raft_client.propose(request, usize::MAX);
        self.timed(request_type, reply)
    }

    /// Sends a decision that this member made as the leader of `term` through raft. If it is not
    /// the leader of that term any more, the reasons for the decision may be wrong: the reply is
    /// `not leader`, and nothing was appended.
    pub(crate) fn propose_here(
        &self,
        raft_client: &RaftClient,
        request: pb::InternalRaftRequest,
        term: u64,
    ) -> impl Future<Output = Reply> {
        let admitted = self.admit(&request);
        let request_type = apply::request_type(&request);
        let reply = raft_client.propose_here(request, self.config.requests.max_request_bytes, term);
        async move {
            admitted?;
            self.timed(request_type, reply).await
        }
    }

    /// With the feature gate `PriorityRequest`, leases are still revoked while other requests are
    /// rejected, so that their keys do not accumulate under overload.
    fn admit(&self, request: &pb::InternalRaftRequest) -> Result<(), api::Error> {
        self.progress.admit_proposal().or_else(|error| {
            if self.config.features.priority_request && request.lease_revoke.is_some() {
                self.progress.admit_priority_proposal()
            } else {
                Err(error)
            }
        })
    }

    /// Waits for the reply, and records its duration, also if the client gives up first.
    async fn timed(&self, request_type: &str, reply: impl Future<Output = Reply>) -> Reply {
        let mut timer = self.stats.time_request(request_type);
        let reply = reply.await;
        timer.has_succeeded = was_applied(&reply);
        reply
    }

    /// Rejects a request that exceeds the space quota. Also raises the NOSPACE alarm, which stops the
    /// writes of all clients, but only if the request `is_accepted` otherwise: valid and permitted.
    /// etcd raises it for any request, so that a client without a login can stop all writes.
    pub async fn check_quota(
        &self,
        raft_client: &RaftClient,
        cost: u64,
        is_accepted: impl FnOnce() -> bool,
    ) -> Result<(), api::Error> {
        if self.quota.allows(&self.state.get().backend, cost) {
            return Ok(());
        }
        if is_accepted() && !Box::pin(self.activate_no_space(raft_client)).await {
            return Err(api::Error::Damaged);
        }
        Err(api::Error::NoSpace)
    }

    /// Whether the database takes at most this part of the quota, by the measure of the alarm.
    pub(crate) fn fits_percent(&self, percent: u64) -> bool {
        let free_bytes = self.quota.bytes().unwrap_or(0) / 100 * (100 - percent);
        self.quota.allows(&self.state.get().backend, free_bytes)
    }

    /// Records whether the database is full, when this member raises NOSPACE or starts with it.
    pub(crate) fn note_if_full(&self) {
        const FULL_PERCENT: u64 = 90;
        self.was_full.fetch_or(!self.fits_percent(FULL_PERCENT), Ordering::Relaxed);
    }

    /// Raises the NOSPACE alarm for this member. Returns false if it has halted instead.
    pub(crate) async fn activate_no_space(&self, raft_client: &RaftClient) -> bool {
        if self.halts_instead_of_alarm().await {
            return false;
        }
        self.note_if_full();
        let alarm = pb::AlarmRequest {
            member_id: self.id.0,
            action: pb::alarm_request::AlarmAction::Activate as i32,
            alarm: pb::AlarmType::Nospace as i32,
        };
        let request = pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
        if let Err(error) = self.propose_own(raft_client, request).await {
            tracing::warn!(%error, "raising the NOSPACE alarm failed");
        }
        true
    }

    /// Waits until the compaction to this revision has deleted its records, and this is on disk.
    pub async fn wait_compacted(&self, revision: i64) -> Result<(), api::Error> {
        let mut finished = self.state.compactions_finished();
        let mut stopping = self.lifecycle.stopping();
        tokio::select! {
            _ = finished.wait_for(|finished| *finished >= revision) => {}
            _ = stopping.wait_for(Option::is_some) => return Err(api::Error::Stopped),
        }
        self.commit().await
    }

    /// Waits until everything applied so far is on disk.
    pub async fn commit(&self) -> Result<(), api::Error> {
        self.committer.commit().await.map_err(|_| api::Error::Stopped)
    }

    /// The hash of the whole database, and the current revision.
    pub async fn hash(&self) -> Result<(u32, i64), api::Error> {
        self.commit().await?;
        let state = self.state.get();
        let revision = state.mvcc.revision();
        let began = Instant::now();
        let hash = tokio::task::spawn_blocking(move || hash_of(&state.backend))
            .await
            .map_err(|_| api::Error::Stopped)?
            .map_err(|error| from_mvcc(&error.into()))?;
        self.stats.hash.observe(began.elapsed());
        Ok((hash, revision))
    }

    /// The hash of the keys up to a revision, and the current revision.
    pub async fn hash_kv(&self, revision: i64) -> Result<(mvcc::KeyValueHash, i64), api::Error> {
        let state = self.state.get();
        let began = Instant::now();
        let hash = tokio::task::spawn_blocking(move || state.mvcc.hash_by_revision(revision))
            .await
            .map_err(|_| api::Error::Stopped)?
            .map_err(|error| from_mvcc(&error))?;
        self.stats.hash_rev.observe(began.elapsed());
        Ok(hash)
    }

    /// Commits the database, and returns its committed state, unless it is known to be damaged.
    pub async fn snapshot(&self) -> Result<backend::Snapshot, api::Error> {
        if let Some(damage) = self.state.get().damage() {
            return Err(api::Error::DamagedForGood.with_reason(damage));
        }
        self.commit().await?;
        Ok(self.state.get().backend.snapshot())
    }

    /// Transfers the leadership to another voter, and waits until it is the leader.
    pub async fn move_leader(&self, target: u64) -> Result<(), api::Error> {
        if !self.progress.is_leader() {
            return Err(api::Error::NotLeader);
        }
        let cluster = self.state.get().cluster.get();
        match cluster.member(MemberId(target)) {
            Some(member) if !member.is_learner => {}
            _ => return Err(api::Error::BadLeaderTransferee),
        }
        let began = Instant::now();
        tracing::info!(
            local_member_id = %self.id,
            current_leader_member_id = %self.id,
            transferee_member_id = %MemberId(target),
            "leadership transfer starting"
        );
        let mut leadership = self.progress.leadership();
        self.inbox.transfer_to(MemberId(target));
        let moved = leadership.wait_for(|soft| soft.leader == Some(MemberId(target)));
        match tokio::time::timeout(self.config.raft.request_timeout(), moved).await {
            Ok(_) => {
                tracing::info!(
                    local_member_id = %self.id,
                    old_leader_member_id = %self.id,
                    new_leader_member_id = %MemberId(target),
                    took = ?began.elapsed(),
                    "leadership transfer finished"
                );
                Ok(())
            }
            Err(_) => Err(api::Error::TimeoutLeaderTransfer),
        }
    }

    /// The space quota as etcd reports it; -1 if there is none.
    pub fn quota_bytes(&self) -> i64 {
        match self.config.storage.quota_bytes {
            None => -1,
            Some(0) => QUOTA_BYTES_DEFAULT as i64,
            Some(bytes) => bytes as i64,
        }
    }

    /// The storage version that a snapshot contains; empty before version 3.6. A new cluster that has
    /// a leader decides it within a moment, for which this function waits.
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn snapshot_version(&self) -> Result<String, api::Error> {
        if self.progress.leader() != 0 {
            // A snapshot without a version is better than none.
            let _ = self.wait_version_decided().await;
        }
        membership::store::storage_version(&self.state.get().backend.view())
            .map(|version| version.map_or_else(String::new, |version| version.to_string()))
            .map_err(|error| api::Error::Other(error.to_string().into()))
    }

    /// The schema version of the database; empty if it has none yet.
    ///
    /// # Errors
    /// The database cannot be read.
    pub fn storage_version(&self) -> Result<String, api::Error> {
        membership::store::schema_version(&self.state.get().backend.view())
            .map(|version| version.map_or_else(String::new, |version| version.to_string()))
            .map_err(|error| api::Error::Other(error.to_string().into()))
    }

    /// Counts and logs a slow read, as etcd does for slow entries. `describe` returns the texts of
    /// the request and of its result.
    pub fn note_read(
        &self,
        prefix: &'static str,
        took: Duration,
        describe: impl FnOnce() -> (String, Result<String, String>),
    ) {
        if took > self.config.requests.warning_apply_duration {
            self.stats.slow_apply.inc();
            let (request, result) = describe();
            tracing::warn!(
                ?took,
                expected_duration = ?self.config.requests.warning_apply_duration,
                prefix,
                request,
                response = result.as_deref().unwrap_or_default(),
                error = result.as_ref().err(),
                "apply request took too long"
            );
        }
    }

    /// The body of `GET /version` on the client port, with the same fields as in etcd.
    pub fn version_json(&self) -> String {
        format!("{{{}}}", self.versions(ANNOUNCED_VERSION))
    }

    /// The body of `GET /version` on the peer port. The additional fields show other members that
    /// this one runs Quorate.
    pub(crate) fn peer_version_json(&self) -> String {
        format!(
            "{{{},\"quorate\":\"{QUORATE_VERSION}\",\"maxLearners\":{}}}",
            self.versions(&self.version_for_peers()),
            self.config.cluster.max_learners
        )
    }

    /// The version of this member from which a leader decides the cluster version.
    pub(crate) fn version_for_peers(&self) -> String {
        let Some(hold) = &self.config.cluster.version_hold else {
            return ANNOUNCED_VERSION.to_owned();
        };
        let cluster = self.state.get().cluster.get();
        hold.announced(cluster.version()).to_string()
    }

    /// The fields in etcd's order. Versions contain no characters that JSON escapes.
    fn versions(&self, server: &str) -> String {
        let cluster = self.state.get().cluster.get();
        let cluster = cluster.version().map_or("not_decided".to_owned(), ToString::to_string);
        let storage = match self.storage_version() {
            Ok(version) if !version.is_empty() => version,
            Ok(_) => "unknown".to_owned(),
            Err(error) => {
                tracing::warn!(%error, "the storage version cannot be read");
                "unknown".to_owned()
            }
        };
        format!(
            "\"etcdserver\":\"{server}\",\"etcdcluster\":\"{cluster}\",\"storage\":\"{storage}\""
        )
    }

    /// Whether this member is still the leader: either the raft loop has ticked without a pause, and in
    /// contact with a quorum, since this was last confirmed, or a round of reads confirms it now.
    /// A leader that was stuck on its disk must not revoke leases (etcd `ensureLeadership`, issue
    /// 15247), and one that is cut off must not renew them for longer than its successor allows for.
    pub(crate) async fn ensure_leadership(&self, raft_client: &RaftClient) -> bool {
        if !self.progress.is_leader() {
            return false;
        }
        let doubts = match self.progress.doubts() {
            Ok(()) => return true,
            Err(doubts) => doubts,
        };
        mark!("leader confirms its leadership after a doubt");
        // A lessor of an earlier term may not know what another leader has revoked since.
        let leads = raft_client.confirm_leader().await.is_ok()
            && self.progress.is_leader()
            && self.state.get().lessor.primary_term() == Some(self.progress.term());
        if leads {
            self.progress.confirm_leadership(doubts);
        }
        leads
    }

    /// Waits until everything that is committed now is applied (etcd `waitAppliedIndex`).
    pub(crate) async fn wait_applied(&self, raft_client: &RaftClient) -> Result<(), api::Error> {
        if self.progress.has_applied_acknowledged() {
            return Ok(());
        }
        let read = raft_client.linearizable_read();
        match tokio::time::timeout(WAIT_APPLIED_MAX, read).await {
            Ok(result) => result,
            Err(_) => Err(api::Error::TimeoutWaitAppliedIndex),
        }
    }

    /// Waits until there is a leader, and returns its ID.
    pub async fn wait_leader(&self, deadline: Instant) -> Result<MemberId, api::Error> {
        let mut leadership = self.progress.leadership();
        let known = leadership.wait_for(|soft| soft.leader.is_some());
        match tokio::time::timeout_at(deadline.into(), known).await {
            Ok(Ok(soft)) => soft.leader.ok_or(api::Error::NoLeader),
            Ok(Err(_)) => Err(api::Error::Stopped),
            Err(_) => Err(api::Error::NoLeader),
        }
    }
}

/// CRC-32C over the names of buckets, keys and values (etcd's legacy Hash). It omits the values
/// that differ between members: the term, the consistent index and the storage version in `meta`.
fn hash_of(backend: &Backend) -> Result<u32, backend::Error> {
    let view = backend.view();
    let mut hash = 0;
    for name in view.bucket_names() {
        hash = crc32c::crc32c_append(hash, &name);
        view.scan_named(&name, &mut |key, value| {
            let local = matches!(key, b"term" | b"consistent_index" | b"storageVersion");
            if !(name.as_ref() == b"meta" && local) {
                hash = crc32c::crc32c_append(hash, key);
                hash = crc32c::crc32c_append(hash, value);
            }
            std::ops::ControlFlow::Continue(())
        })?;
    }
    Ok(hash)
}

/// Converts an error of the store to the error for clients.
pub fn from_mvcc(error: &mvcc::Error) -> api::Error {
    if error.is_damage() {
        // `Unavailable`, so that a client repeats a read at another member.
        return api::Error::Damaged.with_reason(error);
    }
    apply::mvcc_error(error).unwrap_or_else(|| api::Error::Other(error.to_string().into()))
}
