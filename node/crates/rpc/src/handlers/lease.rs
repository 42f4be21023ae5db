//! Lease: grants and their keep-alives (etcd `v3rpc/lease.go`).

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use apply::PermissionCheck;
use http::Response;
use server::member::access::Credentials;

use crate::grpc::{Messages, ReplyBody, Sender, Status};
use crate::handlers::watch;
use crate::router::{Call, Router};

/// Keep-alive responses that are queued for the client.
const KEEP_ALIVES_WAITING: usize = 16;

/// `Lease.LeaseGrant`
pub(crate) async fn grant(
    router: Arc<Router>,
    mut request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Status> {
    let cost = apply::quota::lease_grant_cost(&request);
    router
        .member
        .check_quota(&router.raft_client, cost, || true)
        .await?;
    while request.id == 0 {
        request.id = (router.raft_client.next_id() & (i64::MAX as u64)) as i64;
    }
    let raft = pb::InternalRaftRequest {
        lease_grant: Some(request),
        ..Default::default()
    };
    match router.member.propose(&router.raft_client, raft).await? {
        apply::Response::LeaseGrant(mut response) => {
            response.header = Some(router.header(router.member.state.get().mvcc.revision()));
            Ok(response)
        }
        other => Err(unexpected(&other)),
    }
}

/// `Lease.LeaseRevoke`
pub(crate) async fn revoke(
    router: Arc<Router>,
    credentials: Credentials,
    request: pb::LeaseRevokeRequest,
) -> Result<pb::LeaseRevokeResponse, Status> {
    let raft = pb::InternalRaftRequest {
        lease_revoke: Some(request),
        ..Default::default()
    };
    match router
        .member
        .propose_as(&router.raft_client, &credentials, raft)
        .await?
    {
        apply::Response::LeaseRevoke(mut response) => {
            router.fill(&mut response.header);
            Ok(response)
        }
        other => Err(unexpected(&other)),
    }
}

/// `Lease.LeaseTimeToLive`: only the leader has the remaining time; an unknown lease has TTL -1.
pub(crate) async fn time_to_live(
    router: Arc<Router>,
    credentials: Credentials,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    let id = request.id;
    let shows_keys = request.keys;
    let (member, raft_client) = (&router.member, &router.raft_client);
    let permits = |check: &PermissionCheck<'_>| match shows_keys {
        true => check.read_lease(id),
        false => Ok(()),
    };
    member
        .permit_read(raft_client, &credentials, permits)
        .await?;
    let revision = member.state.get().mvcc.revision();
    let mut response = match member.lease_time_to_live(raft_client, request).await {
        Ok(response) => response,
        Err(api::Error::LeaseNotFound) => pb::LeaseTimeToLiveResponse {
            id,
            ttl: -1,
            ..Default::default()
        },
        Err(error) => return Err(error.into()),
    };
    // The leader may have keys that this member has not applied yet.
    let permits = |check: &PermissionCheck<'_>| check.read_lease_keys(&response.keys);
    member
        .permit_read(raft_client, &credentials, permits)
        .await?;
    response.header = Some(router.header(revision));
    Ok(response)
}

/// `Lease.LeaseLeases`
pub(crate) async fn leases(
    router: Arc<Router>,
    credentials: Credentials,
    _: pb::LeaseLeasesRequest,
) -> Result<pb::LeaseLeasesResponse, Status> {
    let member = &router.member;
    let leases = member.lease_leases();
    let check = |check: &PermissionCheck<'_>| {
        let mut leases = leases.iter();
        leases.try_for_each(|id| check.read_lease(*id))
    };
    member
        .permit_read(&router.raft_client, &credentials, check)
        .await?;
    Ok(pb::LeaseLeasesResponse {
        header: Some(router.header(router.member.state.get().mvcc.revision())),
        leases: leases
            .into_iter()
            .map(|id| pb::LeaseStatus { id })
            .collect(),
    })
}

/// `Lease.LeaseKeepAlive`: one response for each request, in order; the TTL of an unknown lease is
/// 0.
pub(crate) async fn keep_alive(
    router: Arc<Router>,
    call: Call,
    mut messages: Messages,
) -> Result<Response<ReplyBody>, Status> {
    router.admit_stream(&call).await?;
    let (sender, response) = Sender::new(KEEP_ALIVES_WAITING);
    tokio::spawn(async move {
        let mut stopping = router.member.lifecycle.stopping();
        let result = tokio::select! {
            result = renew_all(&router, &call.credentials, &mut messages, &sender) => result,
            status = watch::leader_lost(&router), if call.require_leader => Err(status),
            () = sender.closed() => return,
            _ = stopping.wait_for(Option::is_some) => Err(api::Error::Stopped.into()),
        };
        sender.end(result).await;
    });
    Ok(response)
}

/// Renews a lease for each request, until the client sends no more.
async fn renew_all(
    router: &Router,
    credentials: &Credentials,
    messages: &mut Messages,
    sender: &Sender,
) -> Result<(), Status> {
    let (member, raft_client) = (&router.member, &router.raft_client);
    loop {
        let request = match messages.next::<pb::LeaseKeepAliveRequest>().await {
            Ok(Some(request)) => request,
            Ok(None) => return Ok(()),
            Err(status) => {
                if status.code != api::Code::Canceled {
                    member
                        .stats
                        .count_stream_failure("receive", "lease-keepalive");
                }
                return Err(status);
            }
        };
        if member.progress.leader() == 0 {
            // For the error `no leader`, at which clients with `hasleader` give their leases up.
            let deadline = Instant::now() + member.config.raft.request_timeout();
            let leader = member.wait_leader(deadline).await;
            leader.map_err(|_| router.no_leader())?;
        }
        member.catch_up(raft_client).await?;
        // As in etcd, the header is taken before the renewal.
        let header = router.header(member.state.get().mvcc.revision());
        let id = request.id;
        let permits = |check: &PermissionCheck<'_>| check.renew_lease(id);
        member
            .permit_read(raft_client, credentials, permits)
            .await?;
        let ttl = match member.lease_renew(raft_client, id).await {
            Ok(ttl) => ttl,
            Err(api::Error::LeaseNotFound) => 0,
            Err(error) => return Err(error.into()),
        };
        let renewed = pb::LeaseKeepAliveResponse {
            header: Some(header),
            id,
            ttl,
        };
        if !sender.message(&renewed).await {
            return Ok(());
        }
    }
}

fn unexpected(response: &apply::Response) -> Status {
    Status::new(
        api::Code::Internal,
        format!("a lease request was answered by {response:?}"),
    )
}
