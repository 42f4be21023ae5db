//! Lease: grants and their keep-alives (etcd `v3rpc/lease.go`).

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use apply::PermissionCheck;
use prost::Message as _;
use server::member::access::Credentials;

use crate::call::admission;
use crate::call::audited;
use crate::call::context::{CallInfo, Context};
use crate::call::relay::{self, Encoded, Relay};
use crate::call::stream::{Encode, Requests, Responses, Sender};
use crate::call::withdrawal;
use crate::observation::spans;
use crate::status::Status;

/// Keep-alive responses that are queued for the client.
const KEEP_ALIVES_WAITING: usize = 16;

/// `Lease.LeaseGrant`
pub(crate) async fn grant(
    context: Arc<Context>,
    _: Credentials,
    mut request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Status> {
    let cost = apply::quota::lease_grant_cost(&request);
    context.member.check_quota(&context.raft_client, cost, || true).await?;
    while request.id == 0 {
        request.id = (context.raft_client.next_id() & (i64::MAX as u64)) as i64;
    }
    let raft = pb::InternalRaftRequest { lease_grant: Some(request), ..Default::default() };
    match context.member.propose(&context.raft_client, raft).await? {
        apply::Response::LeaseGrant(mut response) => {
            response.header = Some(context.header(context.member.state.get().mvcc.revision()));
            Ok(response)
        }
        other => Err(unexpected(&other)),
    }
}

/// `Lease.LeaseRevoke`
pub(crate) async fn revoke(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::LeaseRevokeRequest,
) -> Result<pb::LeaseRevokeResponse, Status> {
    let raft = pb::InternalRaftRequest { lease_revoke: Some(request), ..Default::default() };
    match context.member.propose_as(&context.raft_client, &credentials, raft).await? {
        apply::Response::LeaseRevoke(mut response) => {
            context.fill(&mut response.header);
            Ok(response)
        }
        other => Err(unexpected(&other)),
    }
}

/// `Lease.LeaseTimeToLive`: only the leader has the remaining time; an unknown lease has TTL -1.
pub(crate) async fn time_to_live(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    let id = request.id;
    let shows_keys = request.keys;
    let member = &context.member;
    let raft_client = &context.raft_client;
    let permits =
        |check: &PermissionCheck<'_>| if shows_keys { check.read_lease(id) } else { Ok(()) };
    member.permit_read(raft_client, &credentials, permits).await?;
    let revision = member.state.get().mvcc.revision();
    let mut response = match member.lease_time_to_live(raft_client, request).await {
        Ok(response) => response,
        Err(api::Error::LeaseNotFound) => {
            pb::LeaseTimeToLiveResponse { id, ttl: -1, ..Default::default() }
        }
        Err(error) => return Err(error.into()),
    };
    // The leader may have keys that this member has not applied yet.
    let permits = |check: &PermissionCheck<'_>| check.read_lease_keys(&response.keys);
    member.permit_read(raft_client, &credentials, permits).await?;
    response.header = Some(context.header(revision));
    Ok(response)
}

/// `Lease.LeaseLeases`. It is linearizable, because its admission waits for a read index.
pub(crate) async fn leases(
    context: Arc<Context>,
    credentials: Credentials,
    _: pb::LeaseLeasesRequest,
) -> Result<pb::LeaseLeasesResponse, Status> {
    let member = &context.member;
    let identity = member.identify(&context.raft_client, &credentials).await?;
    let state = member.state.get();
    let leases = PermissionCheck::new(&state.auth, &state.lessor, &identity).leases()?;
    Ok(pb::LeaseLeasesResponse {
        header: Some(context.header(state.mvcc.revision())),
        leases: leases.into_iter().map(|id| pb::LeaseStatus { id: id.0 }).collect(),
    })
}

/// `Lease.LeaseKeepAlive`: one response for each request, in order; the TTL of an unknown lease is
/// 0.
pub(crate) async fn keep_alive(
    context: Arc<Context>,
    call: CallInfo,
    mut requests: impl Requests,
    encode: Encode<pb::LeaseKeepAliveResponse>,
) -> Result<Responses, Status> {
    let (sender, responses) = Sender::new(&context.shared.memory, KEEP_ALIVES_WAITING, encode);
    tokio::spawn(async move {
        let mut stopping = context.member.lifecycle.stopping();
        let result = tokio::select! {
            result = renew_all(&context, &call, &mut requests, &sender) => result,
            status = admission::leader_lost(&context), if call.require_leader => Err(status),
            () = sender.closed() => return,
            _ = stopping.wait_for(Option::is_some) => Err(api::Error::Stopped.into()),
        };
        sender.end(result).await;
    });
    Ok(responses)
}

/// Renews a lease for each request, until the client sends no more.
async fn renew_all(
    context: &Arc<Context>,
    call: &CallInfo,
    requests: &mut impl Requests,
    sender: &Sender<pb::LeaseKeepAliveResponse>,
) -> Result<(), Status> {
    let member = &context.member;
    loop {
        let request = match requests.next::<pb::LeaseKeepAliveRequest>().await {
            Ok(Some(request)) => request,
            Ok(None) => return Ok(()),
            Err(status) => {
                if status.code != api::Code::Canceled {
                    member.stats.count_stream_failure("receive", "lease-keepalive");
                }
                return Err(status);
            }
        };
        let began = Instant::now();
        let _span = call.span.child(|| spans::lease_renew(&request));
        let renewed = renew_anywhere(context, call, request).await?;
        if let Some(chosen) = context.choose_for_usage(call, began) {
            let bytes = request.encoded_len() + renewed.encoded_len();
            chosen.count("LeaseRenew", None, bytes, began.elapsed());
        }
        if !sender.message(&renewed).await {
            return Ok(());
        }
    }
}

/// Renews a lease here, or at the peer to which this member relays. A renewal may arrive twice.
async fn renew_anywhere(
    context: &Arc<Context>,
    call: &CallInfo,
    request: pb::LeaseKeepAliveRequest,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    const PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
    loop {
        let relay_begins = relay::begins(context);
        if relay::peer_for(context, call).is_some() {
            let encoded = Encoded(request.encode_to_vec().into());
            // Boxed, so that the tasks of streams stay small.
            let relayed = Box::pin(relay::unary(context, call, PATH, Relay::Read, &encoded));
            if let Some(renewed) = relayed.await {
                return prost::Message::decode(renewed?)
                    .map_err(|_| Status::undecodable_in_stream());
            }
        }
        let renewed = tokio::select! {
            biased;
            renewed = renew(context, call, request.id) => renewed,
            () = relay_begins => continue,
            status = withdrawal::renewal_is_late(context, call) => return Err(status),
        };
        if !renewed.as_ref().is_err_and(withdrawal::is_interruption) {
            return renewed.inspect_err(|status| {
                let subject = || audit::subjects::only_denials().of_lease(request.id);
                audited::stream_failed(context, call, "LeaseKeepAlive", subject, status);
            });
        }
    }
}

async fn renew(
    context: &Context,
    call: &CallInfo,
    id: i64,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let member = &context.member;
    let raft_client = &context.raft_client;
    // Such a member cannot catch up. It uses the users that it has, unless the leader has newer ones.
    let lags = member.health.service().is_withdrawn() && member.progress.leader() != 0;
    if member.progress.leader() == 0 {
        // For the error `no leader`, at which clients with `hasleader` give their leases up.
        let deadline = Instant::now() + member.config.raft.request_timeout();
        let leader = member.wait_leader(deadline).await;
        leader.map_err(|_| admission::no_leader(context))?;
    }
    if !lags {
        member.catch_up(raft_client).await.map_err(|error| match error {
            // The leader was lost during the wait.
            api::Error::Timeout if member.progress.leader() == 0 => admission::no_leader(context),
            error => error,
        })?;
    }
    // As in etcd, the header is taken before the renewal.
    let header = context.header(member.state.get().mvcc.revision());
    let attempt = |auth_version| async move {
        let permits = |check: &PermissionCheck<'_>| check.renew_lease(id);
        member.permit_read(raft_client, &call.credentials, permits).await?;
        Ok::<_, api::Error>(member.lease_renew(raft_client, id, auth_version).await)
    };
    let auth = member.state.get().auth.clone();
    // etcd does not compare its users with those of this member.
    let mut renewed = if lags && auth.is_enabled() && !member.leader_runs_quorate() {
        Err(api::Error::AuthOldRevision)
    } else {
        attempt(Some(auth.version())).await?
    };
    if renewed == Err(api::Error::AuthOldRevision) {
        raft_client.linearizable_read().await?;
        renewed = attempt(None).await?;
    }
    let ttl = match renewed {
        Ok(ttl) => ttl,
        Err(api::Error::LeaseNotFound) => 0,
        Err(error) => return Err(error.into()),
    };
    Ok(pb::LeaseKeepAliveResponse { header: Some(header), id, ttl })
}

fn unexpected(response: &apply::Response) -> Status {
    Status::new(api::Code::Internal, format!("a lease request was answered by {response:?}"))
}
