//! The tasks that a member runs in the background: it publishes its name, decides the cluster
//! version, revokes expired leases, compacts, defragments, writes the index cache, compares
//! members and hashes, and judges its health. They run on the peers' runtime until the member stops.

mod agreement;
mod checksums;
mod compactor;
pub mod corrupt;
mod forecast;
mod forwarded_changes;
mod health;
mod index_cache;
mod lease_times;
mod pace;
mod reclaim;
mod repair;
mod scrub;
mod signs;
mod space;
mod versions;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::membershippb;
use lease::LeaseId;
use mvcc::watch::{SYNC_STEP_RECORDS, SyncStep};
use tokio::sync::{Semaphore, mpsc};

use crate::background::compactor::Compactor;
use crate::config::AutoCompaction;
use crate::loops::raft_client::{RaftClient, Reply};
use crate::member::Member;
use crate::repair::running::Repairer;
use crate::v2_keys;

/// The pause between two attempts to publish this member.
const PUBLISH_PAUSE: Duration = Duration::from_millis(100);

/// The pause after the events of a watcher could not be read, in which a repair can end.
const DAMAGED_SYNC_PAUSE: Duration = Duration::from_millis(100);

/// Starts all tasks in the current runtime. `no_space` receives the replies that wait for the
/// NOSPACE alarm, and `changes` the membership changes that etcd followers forward.
pub(crate) fn start(
    member: &Arc<Member>,
    raft_client: &Arc<RaftClient>,
    no_space: mpsc::UnboundedReceiver<(u64, Reply)>,
    changes: mpsc::Receiver<raftpb::Message>,
    repairer: Repairer,
) {
    let m = || member.clone();
    let c = || raft_client.clone();
    spawn(member, follow_membership(m()));
    spawn(member, advance_ticks(m()));
    spawn(member, publish(m(), c()));
    spawn(member, health::run(m(), c()));
    spawn(member, agreement::compare_members(m(), c()));
    spawn(member, forwarded_changes::run(m(), c(), changes));
    spawn(member, demote_lessor(m()));
    spawn(member, lease_times::run(m()));
    spawn(member, m().warn_of_conflicting_permissions());
    spawn(member, end_leases(m(), c()));
    spawn(member, versions::decide(m(), c()));
    spawn(member, versions::end_downgrades(m(), c()));
    spawn(member, raise_no_space(m(), c(), no_space));
    spawn(member, space::run(m(), c()));
    spawn(member, sync_watchers(m()));
    spawn(member, report_v2_keys(m()));
    spawn(member, corrupt::check_periodically(m(), c()));
    spawn(member, corrupt::check_compactions(m(), c()));
    spawn(member, repair::run(m(), repairer));
    spawn(member, checksums::run(m()));
    spawn(member, scrub::run(m(), c()));
    if let Some(hold) = member.config.cluster.version_hold.clone() {
        spawn(member, versions::log_hold(m(), hold));
    }
    if let Some(mode) = member.config.background.auto_compaction {
        spawn(member, compact(m(), c(), mode));
    } else if let Some(quota) = member.quota.bytes() {
        spawn(member, forecast::run(m(), quota));
    }
    if !member.config.storage.prefix_budgets.is_empty() {
        spawn(member, space::scan_budgets(m()));
    }
    if member.config.storage.auto_defrag {
        spawn(member, reclaim::run(m()));
    }
    spawn(member, index_cache::keep_recent(m()));
    spawn(member, index_cache::compare_with_records(m()));
}

/// Runs a task until the member stops. A panic of the task stops the member.
fn spawn(member: &Member, task: impl Future<Output = ()> + Send + 'static) {
    let guard = member.lifecycle.guard("a task of the member");
    let mut stopping = member.lifecycle.stopping();
    // Boxed, so that tokio's code for a task is compiled once, and not for each caller.
    let task: futures::future::BoxFuture<'static, ()> = Box::pin(async move {
        let _guard = guard;
        tokio::select! {
            () = task => {}
            _ = stopping.wait_for(Option::is_some) => {}
        }
    });
    tokio::spawn(task);
}

/// Keeps the peers of the transport equal to the membership.
async fn follow_membership(member: Arc<Member>) {
    let mut changes = member.state.membership_changes();
    loop {
        member.peers.follow_membership();
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Advances raft's clock for an earlier first election (etcd `adjustTicks`): immediately if there
/// is no other member, otherwise when the first one is connected.
async fn advance_ticks(member: Arc<Member>) {
    let ticks = member.config.raft.election_ticks;
    if member.state.get().cluster.get().members().count() <= 1 {
        member.inbox.advance_ticks(ticks.saturating_sub(1));
        return;
    }
    if !member.config.raft.initial_election_tick_advance {
        return;
    }
    let deadline = Instant::now() + Duration::from_secs(5);
    while Instant::now() < deadline {
        if member.peers.active_count() > 0 {
            member.inbox.advance_ticks(ticks.saturating_sub(2));
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Publishes the name and the client URLs of this member through raft.
async fn publish(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    loop {
        let attributes = membershippb::Attributes {
            name: member.config.cluster.name.clone(),
            client_urls: member.config.cluster.advertise_client_urls.clone(),
        };
        let request = pb::InternalRaftRequest {
            cluster_member_attr_set: Some(membershippb::ClusterMemberAttrSetRequest {
                member_id: member.id.0,
                member_attributes: Some(attributes),
            }),
            ..Default::default()
        };
        let published = async {
            versions::exclude_old_members(&member).await?;
            member.propose_own(&raft_client, request).await
        };
        let mut replacements = member.state.replacements();
        let result = tokio::select! {
            biased;
            result = published => result,
            // A snapshot may contain the entry. It is then never applied here, and gets no reply.
            Ok(()) = replacements.changed() => continue,
        };
        match result {
            // The member has caught up, so it has also applied the deletions of keys.
            Ok(_) if refuses_v2_keys(&member) => {
                return member.lifecycle.fatal(v2_keys::WouldDrop.to_string());
            }
            Ok(_) => {
                tracing::info!(
                    local_member_id = %member.id,
                    cluster_id = format!("{:x}", member.cluster_id),
                    "published local member to cluster through raft"
                );
                member.lifecycle.set_published();
                return;
            }
            Err(api::Error::Stopped) => return,
            Err(error) => {
                tracing::warn!(%error, "failed to publish local member to cluster through raft");
            }
        }
        tokio::time::sleep(PUBLISH_PAUSE).await;
    }
}

/// Whether this member ends instead of serving. A voter never does, because the quorum may need it.
fn refuses_v2_keys(member: &Member) -> bool {
    let cluster = member.state.get().cluster.get();
    let is_learner = cluster.member(member.id).is_some_and(|own| own.is_learner);
    let has_keys = *member.lifecycle.has_v2_keys().borrow();
    is_learner && has_keys && !member.config.storage.may_drop_v2_keys
}

/// Logs keys of the v2 API, once the member serves.
async fn report_v2_keys(member: Arc<Member>) {
    let _ = member.lifecycle.published().wait_for(|done| *done).await;
    v2_keys::report(member.lifecycle.has_v2_keys(), &member.config.storage).await;
}

/// Demotes the lessor when this member is not the leader any more: only the leader expires leases.
async fn demote_lessor(member: Arc<Member>) {
    let mut leadership = member.progress.leadership();
    while leadership.changed().await.is_ok() {
        let soft = *leadership.borrow_and_update();
        // The applier may have promoted the lessor since this state was read.
        member.state.get().lessor.demote(soft.last_lost_term());
    }
}

/// Revokes expired leases, and writes checkpoints with the remaining time of others.
///
/// Both are only valid while this member is the leader: the next leader extends every lease, and
/// clients renew their leases there. Each request is therefore bound to the term, and raft neither
/// forwards nor holds it.
async fn end_leases(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let revokes = Arc::new(Semaphore::new(lease::REVOKES_IN_FLIGHT_MAX));
    let mut interval = tokio::time::interval(lease::EXPIRY_CHECK_INTERVAL);
    let mut leadership = member.progress.leadership();
    loop {
        let _ = leadership.wait_for(|soft| soft.role == raftnode::Role::Leader).await;
        interval.tick().await;
        interval.reset_after(pace::pause(&member, lease::EXPIRY_CHECK_INTERVAL));
        let state = member.state.get();
        let Some(term) = state.lessor.primary_term() else {
            continue;
        };
        let now = member.clock.now();
        let expired = state.lessor.expired(now, lease::EXPIRED_PER_CHECK);
        if !expired.is_empty() && !member.ensure_leadership(&raft_client).await {
            tracing::warn!("ignored ended leases because this member isn't the leader any more");
            continue;
        }
        for id in expired {
            let Ok(permit) = revokes.clone().acquire_owned().await else {
                return;
            };
            let member = member.clone();
            let raft_client = raft_client.clone();
            tokio::spawn(async move {
                revoke(&member, &raft_client, id, term).await;
                drop(permit);
            });
        }
        checkpoint(&member, &raft_client, term).await;
    }
}

/// Proposes the checkpoints that are due.
async fn checkpoint(member: &Member, raft_client: &RaftClient, term: u64) {
    // They stay due. To wait for a renewal would delay the ends of leases.
    let Ok(_checkpointing) = member.checkpointing.try_write() else { return };
    let lessor = member.state.get().lessor.clone();
    let due = lessor.due_checkpoints(member.clock.now(), lease::CHECKPOINTS_PER_ENTRY_MAX);
    if due.is_empty() || !member.ensure_leadership(raft_client).await {
        return;
    }
    let checkpoints = due
        .into_iter()
        .map(|(id, remaining_ttl)| pb::LeaseCheckpoint { id: id.0, remaining_ttl })
        .collect();
    let request = pb::InternalRaftRequest {
        lease_checkpoint: Some(pb::LeaseCheckpointRequest { checkpoints }),
        ..Default::default()
    };
    if let Err(error) = member.propose_here(raft_client, request, term).await {
        tracing::warn!(%error, "writing lease checkpoints failed");
    }
}

/// Revokes a lease if it is still expired and this member is still the leader of `term`. The
/// revocations before this one may have taken long.
async fn revoke(member: &Member, raft_client: &RaftClient, id: LeaseId, term: u64) {
    if !member.ensure_leadership(raft_client).await
        || !member.state.get().lessor.has_expired(id, member.clock.now())
    {
        return;
    }
    let mut request = pb::InternalRaftRequest {
        lease_revoke: Some(pb::LeaseRevokeRequest { id: id.0 }),
        ..Default::default()
    };
    member.set_root(&mut request);
    // Only this member has the cause: the entry is the same as for a client's call.
    let audit = member.audit.as_deref().filter(|log| {
        let writes = &log.config.policy.writes;
        member
            .state
            .get()
            .lessor
            .with_keys(id, |mut keys| Iterator::any(&mut keys, |key| writes.overlap(key, b"")))
    });
    match member.propose_here(raft_client, request, term).await {
        Ok(_) => {
            member.stats.leases_expired.inc();
            if let Some(log) = audit {
                log.add_own("LeaseExpired", &audit::subjects::lease(id.0), Default::default());
            }
        }
        Err(error) => {
            tracing::warn!(lease = format!("{:016x}", id.0), %error, "failed to revoke lease")
        }
    }
}

/// Reads missed events for watchers that are behind, on a blocking thread.
async fn sync_watchers(member: Arc<Member>) {
    let wake = Arc::new(tokio::sync::Notify::new());
    let mvcc = member.state.get().mvcc.clone();
    mvcc.watch_hub().set_sync_waker({
        let wake = wake.clone();
        Box::new(move || wake.notify_one())
    });
    loop {
        let stepping = mvcc.clone();
        let step = move || {
            while let SyncStep::More = stepping.sync_watchers(SYNC_STEP_RECORDS.size())? {}
            Ok::<(), mvcc::Error>(())
        };
        match tokio::task::spawn_blocking(step).await {
            Ok(Ok(())) => wake.notified().await,
            Ok(Err(error)) if member.state.get().note_error(&error) => {
                tokio::time::sleep(DAMAGED_SYNC_PAUSE).await;
            }
            Ok(Err(error)) => {
                member.lifecycle.fatal(format!("reading for watchers failed: {error}"));
                return;
            }
            Err(_) => return,
        }
    }
}

/// Raises the NOSPACE alarm when a request was applied that exceeds the quota. The client then
/// receives its reply.
async fn raise_no_space(
    member: Arc<Member>,
    raft_client: Arc<RaftClient>,
    mut waiting: mpsc::UnboundedReceiver<(u64, Reply)>,
) {
    while let Some((id, reply)) = waiting.recv().await {
        let quota = member.quota_bytes();
        tracing::warn!(
            quota_size_bytes = quota,
            quota_size = readable::size(quota.unsigned_abs()),
            error = %api::Error::NoSpace,
            "message exceeded backend quota; raising alarm"
        );
        member.activate_no_space(&raft_client).await;
        member.raft_clients.reply(id, reply);
    }
}

/// Compacts according to `--auto-compaction-mode` while this member is the leader.
async fn compact(member: Arc<Member>, raft_client: Arc<RaftClient>, mode: AutoCompaction) {
    let mut compactor = Compactor::new(mode, Instant::now());
    loop {
        compactor.note(member.state.get().mvcc.revision());
        tokio::time::sleep(compactor.interval()).await;
        let Some(term) = member.progress.leading_term() else {
            continue;
        };
        let revision = member.state.get().mvcc.revision();
        let Some(target) = compactor.due(revision, Instant::now()) else {
            continue;
        };
        member.peers.wait_for_lagging_voters(Duration::MAX).await;
        let request = pb::InternalRaftRequest {
            compaction: Some(pb::CompactionRequest { revision: target, physical: false }),
            ..Default::default()
        };
        let began = Instant::now();
        let error = member.propose_here(&raft_client, request, term).await.err();
        let error = error.filter(|error| *error != api::Error::Compacted);
        compactor::log_result(mode, target, began.elapsed(), error.as_ref());
        let compacted = error.is_none();
        compactor.done(target, compacted, Instant::now());
    }
}
