//! The Cluster service: membership calls (etcd `v3rpc/member.go`).

use std::sync::Arc;

use api::etcdserverpb as pb;
use membership::{Member, MemberId};

use http::{HeaderMap, HeaderName, HeaderValue};
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;

use crate::grpc::Status;
use crate::router::Router;

/// Peer URLs in one request. Real members have one or two.
const PEER_URLS_MAX: usize = 1024;

/// The digest of the membership (`docs/membership.md`): response metadata of `MemberList`, and
/// request metadata that makes a membership call conditional.
const DIGEST: HeaderName = HeaderName::from_static("quorate-expected-membership");

/// Request metadata of `MemberAdd`; `true`: promote the learner as soon as it is ready.
const PROMOTE: HeaderName = HeaderName::from_static("quorate-promote-when-ready");

/// Whether to promote a learner as soon as it is ready; not by default.
pub(crate) fn promote_when_ready(metadata: &HeaderMap) -> bool {
    metadata.get(PROMOTE).is_some_and(|value| value == "true")
}

/// The condition of a membership call, if it has one.
///
/// # Errors
/// The condition is invalid. The call must not be executed without it.
pub(crate) fn expected(metadata: &HeaderMap) -> Result<Option<Digest>, Status> {
    let mut values = metadata.get_all(DIGEST).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    let digest = value.to_str().ok().and_then(Digest::parse);
    match (digest, values.next()) {
        (Some(digest), None) => Ok(Some(digest)),
        _ => Err(Status::new(
            api::Code::InvalidArgument,
            format!(
                "{}metadata {DIGEST} is {value:?}, expected 16 hexadecimal digits once",
                api::QUORATE_PREFIX
            ),
        )),
    }
}

/// `Cluster.MemberAdd`
pub(crate) async fn add(
    router: Arc<Router>,
    credentials: Credentials,
    request: pb::MemberAddRequest,
    expected: Option<Digest>,
    promote_when_ready: bool,
) -> Result<pb::MemberAddResponse, Status> {
    let urls = membership::parse_urls(&request.peer_urls).map_err(|_| api::Error::MemberBadUrls)?;
    let (member, raft_client) = (router.member.clone(), router.raft_client.clone());
    // In a task, so that the learner is also promoted if the client disconnects meanwhile.
    let adding = tokio::spawn(async move {
        let add = member.member_add(
            &raft_client,
            urls,
            request.is_learner,
            expected,
            &credentials,
        );
        let (added, members) = add.await?;
        if promote_when_ready && added.is_learner {
            member.promote_when_ready(&raft_client, added.id);
        }
        Ok::<_, api::Error>((added, members))
    });
    let (added, members) = adding.await.map_err(|_| api::Error::Stopped)??;
    Ok(pb::MemberAddResponse {
        header: Some(router.header(0)),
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
    router: Arc<Router>,
    credentials: Credentials,
    request: pb::MemberRemoveRequest,
    expected: Option<Digest>,
) -> Result<pb::MemberRemoveResponse, Status> {
    let members = router
        .member
        .member_remove(&router.raft_client, request.id, expected, &credentials)
        .await?;
    Ok(pb::MemberRemoveResponse {
        header: Some(router.header(0)),
        members: to_proto(&members),
    })
}

/// `Cluster.MemberUpdate`. etcd writes URLs that it cannot parse into the log; this function
/// rejects them.
pub(crate) async fn update(
    router: Arc<Router>,
    credentials: Credentials,
    request: pb::MemberUpdateRequest,
    expected: Option<Digest>,
) -> Result<pb::MemberUpdateResponse, Status> {
    if router
        .member
        .state
        .get()
        .cluster
        .get()
        .member(MemberId(request.id))
        .is_none()
    {
        return Err(api::Error::MemberNotFound.into());
    }
    membership::parse_urls(&request.peer_urls).map_err(|_| api::Error::MemberBadUrls)?;
    let members = router
        .member
        .member_update(
            &router.raft_client,
            request.id,
            request.peer_urls,
            expected,
            &credentials,
        )
        .await?;
    Ok(pb::MemberUpdateResponse {
        header: Some(router.header(0)),
        members: to_proto(&members),
    })
}

/// `Cluster.MemberPromote`
pub(crate) async fn promote(
    router: Arc<Router>,
    credentials: Credentials,
    request: pb::MemberPromoteRequest,
    expected: Option<Digest>,
) -> Result<pb::MemberPromoteResponse, Status> {
    let members = router
        .member
        .member_promote(
            &router.raft_client,
            request.id,
            expected,
            Some(&credentials),
        )
        .await?;
    Ok(pb::MemberPromoteResponse {
        header: Some(router.header(0)),
        members: to_proto(&members),
    })
}

/// `Cluster.MemberList`: linearizable only on request, by the read before its permission check.
/// Also returns the digest of the listed members.
pub(crate) async fn list(
    router: Arc<Router>,
    request: pb::MemberListRequest,
) -> Result<(pb::MemberListResponse, HeaderName, HeaderValue), Status> {
    if !request.linearizable && router.is_joining() {
        let reason = "this member has not received the users and roles of its cluster yet; ask another member";
        return Err(api::Error::Unhealthy.with_reason(reason).into());
    }
    let cluster = router.member.state.get().cluster.get();
    let members: Vec<Member> = cluster.members().cloned().collect();
    let digest = HeaderValue::from_str(&Digest::of(&members).to_string())
        .expect("hexadecimal digits are a valid header");
    let response = pb::MemberListResponse {
        header: Some(router.header(0)),
        members: to_proto(&members),
    };
    Ok((response, DIGEST, digest))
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
pub(crate) fn check_encoded_urls(request: &bytes::Bytes) -> Result<(), Status> {
    // The request has one other field.
    if api::nesting::fields_exceed(request, PEER_URLS_MAX + 1) {
        crate::limits::Limit::PeerUrls.count();
        let reason = format!(
            "the request has more than {PEER_URLS_MAX} peer URLs; list only those of one member"
        );
        return Err(api::Error::MemberBadUrls.with_reason(reason).into());
    }
    Ok(())
}
