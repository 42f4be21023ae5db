//! The gRPC messages behind [`super::Members`], for `quorate migrate verify` and the operator.
//!
//! Each program provides its connections, its login and its timeouts as [`Calls`].

use std::time::Duration;

use api::etcdserverpb as pb;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use quorum::MemberId;

use super::{Auth, Count, Hash, Position, stall};

/// Requests for the TTL of a lease that are in flight.
const TTL_REQUESTS_MAX: usize = 32;

/// Sends unary calls to members.
pub trait Calls: Sync {
    /// It must end after a timeout. The error is the reason, for a person.
    fn call<Response: Message + Default>(
        &self,
        member: MemberId,
        method: Method,
        request: &impl Message,
    ) -> impl Future<Output = Result<Response, String>> + Send;
}

/// The calls of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Status,
    ReadAhead,
    Leases,
    TimeToLive,
    Hash,
    Count,
    AuthStatus,
}

impl Method {
    /// The path of its gRPC method.
    pub fn path(self) -> &'static str {
        match self {
            Method::Status => "/etcdserverpb.Maintenance/Status",
            Method::ReadAhead => "/etcdserverpb.Maintenance/Hash",
            Method::Leases => "/etcdserverpb.Lease/LeaseLeases",
            Method::TimeToLive => "/etcdserverpb.Lease/LeaseTimeToLive",
            Method::Hash => "/etcdserverpb.Maintenance/HashKV",
            Method::Count => "/etcdserverpb.KV/Range",
            Method::AuthStatus => "/etcdserverpb.Auth/AuthStatus",
        }
    }
}

/// See [`super::Members::status`].
pub async fn status(calls: &impl Calls, member: MemberId) -> Result<Position, String> {
    let status: pb::StatusResponse =
        calls.call(member, Method::Status, &pb::StatusRequest {}).await?;
    let header = status.header.unwrap_or_default();
    Ok(Position {
        member: MemberId(header.member_id),
        revision: header.revision,
        committed: status.raft_index,
        applied: status.raft_applied_index,
        version: status.version,
    })
}

/// See [`super::Members::read_ahead`]; the caller measures the time.
pub async fn read_ahead(calls: &impl Calls, member: MemberId) {
    let _: Result<pb::HashResponse, _> =
        calls.call(member, Method::ReadAhead, &pb::HashRequest {}).await;
}

/// See [`super::Members::shortest_ttl`].
pub async fn shortest_ttl(
    calls: &impl Calls,
    member: MemberId,
) -> Result<Option<Duration>, String> {
    let list: pb::LeaseLeasesResponse =
        calls.call(member, Method::Leases, &pb::LeaseLeasesRequest {}).await?;
    let requests = stream::iter(list.leases).map(|lease| async move {
        let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: false };
        let lease: pb::LeaseTimeToLiveResponse =
            calls.call(member, Method::TimeToLive, &request).await?;
        Ok::<_, String>(lease.granted_ttl)
    });
    let granted: Vec<i64> = requests.buffer_unordered(TTL_REQUESTS_MAX).try_collect().await?;
    Ok(stall::shortest_ttl(granted.into_iter()))
}

/// See [`super::Members::hash`].
pub async fn hash(calls: &impl Calls, member: MemberId, revision: i64) -> Result<Hash, String> {
    let response: pb::HashKvResponse =
        calls.call(member, Method::Hash, &pb::HashKvRequest { revision }).await?;
    let header = response.header.unwrap_or_default();
    Ok(Hash {
        member: MemberId(header.member_id),
        current_revision: header.revision,
        compact_revision: response.compact_revision,
        hash: response.hash,
    })
}

/// See [`super::Members::count`].
pub async fn count(calls: &impl Calls, member: MemberId, revision: i64) -> Result<Count, String> {
    let all_keys = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        revision,
        serializable: true,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let range: pb::RangeResponse = calls.call(member, Method::Count, &all_keys).await?;
    Ok(Count { member: MemberId(range.header.unwrap_or_default().member_id), keys: range.count })
}

/// See [`super::Members::auth`].
pub async fn auth(calls: &impl Calls, member: MemberId) -> Result<Auth, String> {
    let status: pb::AuthStatusResponse =
        calls.call(member, Method::AuthStatus, &pb::AuthStatusRequest {}).await?;
    let member = MemberId(status.header.unwrap_or_default().member_id);
    Ok(Auth { member, is_enabled: status.enabled, revision: status.auth_revision })
}
