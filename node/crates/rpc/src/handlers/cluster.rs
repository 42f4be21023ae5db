//! The Cluster service: membership calls (etcd `v3rpc/member.go`).

use std::sync::Arc;

use api::etcdserverpb as pb;
use membership::{Member, MemberId};
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;

use crate::call::admission;
use crate::call::context::{ChangeOptions, Context};
use crate::config::Config;
use crate::limits::{Limit, LimitCounts};
use crate::status::Status;

/// Peer URLs in one request. Real members have one or two.
pub const PEER_URLS_MAX: usize = 1024;

/// `Cluster.MemberAdd`
pub(crate) async fn add(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::MemberAddRequest,
    options: ChangeOptions,
) -> Result<pb::MemberAddResponse, Status> {
    let urls = membership::parse_urls(&request.peer_urls).map_err(|_| api::Error::MemberBadUrls)?;
    let member = context.member.clone();
    let raft_client = context.raft_client.clone();
    // In a task, so that the learner is also promoted if the client disconnects meanwhile.
    let adding = tokio::spawn(async move {
        let add = member.member_add(
            &raft_client,
            urls,
            request.is_learner,
            options.expected,
            &credentials,
        );
        let (added, members) = add.await?;
        if options.promote_when_ready && added.is_learner {
            member.promote_when_ready(&raft_client, added.id);
        }
        Ok::<_, api::Error>((added, members))
    });
    let (added, members) = adding.await.map_err(|_| api::Error::Stopped)??;
    Ok(pb::MemberAddResponse {
        header: Some(context.header(0)),
        member: Some(pb::Member {
            id: added.id.0,
            peer_urls: added.peer_urls.clone(),
            is_learner: added.is_learner,
            ..Default::default()
        }),
        members: to_proto(&members),
    })
}

/// `Cluster.MemberRemove`
pub(crate) async fn remove(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::MemberRemoveRequest,
    options: ChangeOptions,
) -> Result<pb::MemberRemoveResponse, Status> {
    let members = context
        .member
        .member_remove(&context.raft_client, request.id, options.expected, &credentials)
        .await?;
    Ok(pb::MemberRemoveResponse { header: Some(context.header(0)), members: to_proto(&members) })
}

/// `Cluster.MemberUpdate`. etcd writes URLs that it cannot parse into the log; this function
/// rejects them.
pub(crate) async fn update(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::MemberUpdateRequest,
    options: ChangeOptions,
) -> Result<pb::MemberUpdateResponse, Status> {
    if context.member.state.get().cluster.get().member(MemberId(request.id)).is_none() {
        return Err(api::Error::MemberNotFound.into());
    }
    membership::parse_urls(&request.peer_urls).map_err(|_| api::Error::MemberBadUrls)?;
    let members = context
        .member
        .member_update(
            &context.raft_client,
            request.id,
            request.peer_urls,
            options.expected,
            &credentials,
        )
        .await?;
    Ok(pb::MemberUpdateResponse { header: Some(context.header(0)), members: to_proto(&members) })
}

/// `Cluster.MemberPromote`
pub(crate) async fn promote(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::MemberPromoteRequest,
    options: ChangeOptions,
) -> Result<pb::MemberPromoteResponse, Status> {
    let members = context
        .member
        .member_promote(&context.raft_client, request.id, options.expected, Some(&credentials))
        .await?;
    Ok(pb::MemberPromoteResponse { header: Some(context.header(0)), members: to_proto(&members) })
}

/// `Cluster.MemberList`: linearizable only on request, by the read before its permission check.
/// Also returns the digest of the listed members.
pub(crate) async fn list(
    context: Arc<Context>,
    _: Credentials,
    request: pb::MemberListRequest,
) -> Result<(pb::MemberListResponse, Digest), Status> {
    if !request.linearizable && admission::is_joining(&context) {
        let reason = "this member has not received the users and roles of its cluster yet; ask another member";
        return Err(api::Error::Unhealthy.with_reason(reason).into());
    }
    let cluster = context.member.state.get().cluster.get();
    let members: Vec<Member> = cluster.members().cloned().collect();
    let response =
        pb::MemberListResponse { header: Some(context.header(0)), members: to_proto(&members) };
    Ok((response, Digest::of(&members)))
}

fn to_proto(members: &[Member]) -> Vec<pb::Member> {
    members
        .iter()
        .map(|member| pb::Member {
            id: member.id.0,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            client_urls: member.client_urls.clone(),
            is_learner: member.is_learner,
        })
        .collect()
}

/// Rejects a request with too many peer URLs before it is decoded.
pub(crate) fn check_encoded_urls(
    request: &bytes::Bytes,
    _: &Config,
    limits: &LimitCounts,
) -> Result<(), Status> {
    // The request has one other field.
    if api::nesting::fields_exceed(request, PEER_URLS_MAX + 1) {
        limits.count(Limit::PeerUrls);
        let reason = format!(
            "the request has more than {PEER_URLS_MAX} peer URLs; list only those of one member"
        );
        return Err(api::Error::MemberBadUrls.with_reason(reason).into());
    }
    Ok(())
}
