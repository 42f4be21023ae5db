//! What a mirror queries of its source, next to the snapshot and the watch. etcd 3.4 has all but the
//! status of auth.

use std::time::Duration;

use anyhow::{Context as _, Result};
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use client::Error;
use connect::Cause;
use replica::member::{Member, STREAM_TIMEOUT};

/// The member reads its whole database for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

/// Leases that are queried at the same time.
const QUERIES_MAX: usize = 64;

const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";

/// What shows a change of users, roles or passwords.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Auth {
    /// Whether it is enabled, and the number that each change raises.
    Revision(bool, u64),
    /// The source has no such number, but it has no users and no roles either.
    Unused,
    /// Each user with its roles, and each role with its permissions. Passwords cannot be seen.
    Listed(Vec<(String, Vec<String>)>, Vec<(String, Vec<Permission>)>),
}

fn call<T: prost::Message + Default>(
    member: &Member,
    path: &'static str,
    request: &impl prost::Message,
    timeout: Duration,
) -> Result<Result<T, Error>> {
    member.while_alive(timeout, async {
        match member.unary::<T>(path, request).await {
            Err(error) if Cause::of(&error).is_denial() => Err(error),
            result => Ok(result),
        }
    })
}

fn unary<T: prost::Message + Default>(
    member: &Member,
    path: &'static str,
    request: &impl prost::Message,
) -> Result<T> {
    Ok(call(member, path, request, STREAM_TIMEOUT)??)
}

pub(super) fn auth(member: &Member) -> Result<Auth> {
    let path = "/etcdserverpb.Auth/AuthStatus";
    let request = pb::AuthStatusRequest {};
    match call::<pb::AuthStatusResponse>(member, path, &request, STREAM_TIMEOUT)? {
        Err(Error::Status { code, .. }) if code == api::Code::Unimplemented as u32 => {}
        status => {
            return Ok(status.map(|status| Auth::Revision(status.enabled, status.auth_revision))?);
        }
    }
    let request = pb::AuthUserListRequest {};
    let users: pb::AuthUserListResponse = unary(member, "/etcdserverpb.Auth/UserList", &request)?;
    let request = pb::AuthRoleListRequest {};
    let roles: pb::AuthRoleListResponse = unary(member, "/etcdserverpb.Auth/RoleList", &request)?;
    if users.users.is_empty() && roles.roles.is_empty() {
        return Ok(Auth::Unused);
    }
    let users = users.users.into_iter().map(|name| {
        let request = pb::AuthUserGetRequest { name };
        let user: pb::AuthUserGetResponse = unary(member, "/etcdserverpb.Auth/UserGet", &request)?;
        Ok((request.name, user.roles))
    });
    let roles = roles.roles.into_iter().map(|role| {
        let request = pb::AuthRoleGetRequest { role };
        let role: pb::AuthRoleGetResponse = unary(member, "/etcdserverpb.Auth/RoleGet", &request)?;
        Ok((request.role, role.perm))
    });
    let users: Result<_> = users.collect();
    let roles: Result<_> = roles.collect();
    Ok(Auth::Listed(users?, roles?))
}

/// The hash of the member's current revision, which is in the header.
pub(super) fn hash(member: &Member) -> Result<(pb::HashKvResponse, i64)> {
    let path = "/etcdserverpb.Maintenance/HashKV";
    let request = pb::HashKvRequest { revision: 0 };
    let hash: pb::HashKvResponse = call(member, path, &request, HASH_TIMEOUT)??;
    let header = hash.header.as_ref().context("the hash has no header")?;
    let revision = if hash.hash_revision > 0 { hash.hash_revision } else { header.revision };
    Ok((hash, revision))
}

/// The revision of the last compaction, if it is above `known` and not above `current`. Only the
/// costly hash reports it, so this searches for the first revision that can be read.
pub(super) fn compaction(member: &Member, known: i64, current: i64) -> Result<Option<i64>> {
    let is_compacted = |revision| -> Result<bool> {
        let request = pb::RangeRequest {
            key: "\0".into(),
            count_only: true,
            serializable: true,
            revision,
            ..pb::RangeRequest::default()
        };
        match call::<pb::RangeResponse>(member, "/etcdserverpb.KV/Range", &request, STREAM_TIMEOUT)?
        {
            Err(Error::Status { text, .. }) if text.contains("compacted") => Ok(true),
            read => Ok(read.map(|_| false)?),
        }
    };
    let mut compacted = known.max(1);
    let mut readable = current;
    if compacted >= readable || !is_compacted(compacted)? || is_compacted(readable)? {
        return Ok(None);
    }
    while readable - compacted > 1 {
        let middle = compacted.midpoint(readable);
        if is_compacted(middle)? {
            compacted = middle;
        } else {
            readable = middle;
        }
    }
    Ok(Some(readable))
}

pub(super) fn leases(member: &Member) -> Result<Vec<i64>> {
    let request = pb::LeaseLeasesRequest {};
    let list: pb::LeaseLeasesResponse = unary(member, "/etcdserverpb.Lease/LeaseLeases", &request)?;
    Ok(list.leases.iter().map(|lease| lease.id).collect())
}

/// The IDs with the TTLs with which they were granted. A lease that has ended is left out.
pub(super) fn granted(member: &Member, ids: &[i64]) -> Result<Vec<(i64, i64)>> {
    let mut granted = Vec::new();
    for ids in ids.chunks(QUERIES_MAX) {
        let queries = ids.iter().map(|&id| {
            let member = member.clone();
            tokio::spawn(async move {
                let request = pb::LeaseTimeToLiveRequest { id, keys: false };
                let path = "/etcdserverpb.Lease/LeaseTimeToLive";
                member.unary::<pb::LeaseTimeToLiveResponse>(path, &request).await
            })
        });
        for query in queries.collect::<Vec<_>>() {
            let lease = member.while_alive(STREAM_TIMEOUT, async { Ok(query.await) })???;
            granted.extend((lease.granted_ttl > 0).then_some((lease.id, lease.granted_ttl)));
        }
    }
    Ok(granted)
}

pub(super) fn status(member: &Member) -> Result<pb::StatusResponse> {
    unary(member, "/etcdserverpb.Maintenance/Status", &pb::StatusRequest {})
}

pub(super) fn members(member: &Member) -> Result<Vec<pb::Member>> {
    let request = pb::MemberListRequest::default();
    let list: pb::MemberListResponse = unary(member, "/etcdserverpb.Cluster/MemberList", &request)?;
    Ok(list.members)
}

pub(super) fn alarms(member: &Member) -> Result<Vec<pb::AlarmMember>> {
    let list: pb::AlarmResponse = unary(member, ALARM, &pb::AlarmRequest::default())?;
    Ok(list.alarms)
}

pub(super) fn set_alarm(
    member: &Member,
    member_id: u64,
    kind: pb::AlarmType,
    action: AlarmAction,
) -> Result<()> {
    let request = pb::AlarmRequest { action: action.into(), member_id, alarm: kind.into() };
    unary::<pb::AlarmResponse>(member, ALARM, &request).map(drop)
}
