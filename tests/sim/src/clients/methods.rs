//! The gRPC method and the messages of each [`Request`].

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::response_op::Response as OpResponse;
use api::{Error, v3lockpb};
use prost::Message;

use super::channel::Target;
use crate::calls::{AuthChange, LOCK, Reply, Request, Response};

/// Of all users.
const PASSWORD: &str = "password";

pub(super) async fn send(target: Target<'_>, request: &Request) -> Reply {
    Ok(match request {
        Request::Kv(op) => Response::of_kv(send_op(target, op).await?),
        Request::Compact(revision) => {
            let request =
                pb::CompactionRequest { revision: *revision, physical: revision % 8 == 0 };
            done(target, "etcdserverpb.KV/Compact", request).await?
        }
        Request::LeaseGrant { id, ttl } => {
            let request = pb::LeaseGrantRequest { id: *id, ttl: *ttl };
            let granted: pb::LeaseGrantResponse =
                target.unary("etcdserverpb.Lease/LeaseGrant", &request).await?;
            Response::Ttl(granted.ttl)
        }
        Request::LeaseRevoke(id) => {
            done(target, "etcdserverpb.Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: *id })
                .await?
        }
        Request::LeaseKeepAlive(id) => {
            let request = pb::LeaseKeepAliveRequest { id: *id };
            let renewed: pb::LeaseKeepAliveResponse =
                target.unary("etcdserverpb.Lease/LeaseKeepAlive", &request).await?;
            Response::Ttl(renewed.ttl)
        }
        Request::Lock(lease) => {
            let request = v3lockpb::LockRequest { name: LOCK.into(), lease: *lease };
            done(target, "v3lockpb.Lock/Lock", request).await?
        }
        Request::Alarm(request) => {
            let listed: pb::AlarmResponse =
                target.unary("etcdserverpb.Maintenance/Alarm", request).await?;
            let mut alarms = listed.alarms;
            // The API leaves their order open.
            alarms.sort_by_key(|alarm| (alarm.alarm, alarm.member_id));
            Response::Alarms(alarms)
        }
        Request::Defragment => done(target, "etcdserverpb.Maintenance/Defragment", ()).await?,
        Request::Authenticate(name) => {
            let request = pb::AuthenticateRequest { name: name.clone(), password: PASSWORD.into() };
            let login: pb::AuthenticateResponse =
                target.unary("etcdserverpb.Auth/Authenticate", &request).await?;
            Response::Token(login.token)
        }
        Request::Auth(change) => change_auth(target, change.clone()).await?,
    })
}

async fn send_op(target: Target<'_>, op: &Op) -> Result<OpResponse, Error> {
    match op {
        Op::RequestRange(range) => {
            target.unary("etcdserverpb.KV/Range", range).await.map(OpResponse::ResponseRange)
        }
        Op::RequestPut(put) => {
            target.unary("etcdserverpb.KV/Put", put).await.map(OpResponse::ResponsePut)
        }
        Op::RequestDeleteRange(delete) => {
            let deleted = target.unary("etcdserverpb.KV/DeleteRange", delete).await;
            deleted.map(OpResponse::ResponseDeleteRange)
        }
        Op::RequestTxn(txn) => {
            target.unary("etcdserverpb.KV/Txn", txn).await.map(OpResponse::ResponseTxn)
        }
    }
}

async fn change_auth(target: Target<'_>, change: AuthChange) -> Reply {
    let password = PASSWORD.to_owned();
    match change {
        AuthChange::Enable => done(target, "etcdserverpb.Auth/AuthEnable", ()).await,
        AuthChange::Disable => done(target, "etcdserverpb.Auth/AuthDisable", ()).await,
        AuthChange::UserAdd(name) => {
            let request = pb::AuthUserAddRequest { name, password, ..Default::default() };
            done(target, "etcdserverpb.Auth/UserAdd", request).await
        }
        AuthChange::UserChangePassword(name) => {
            let request =
                pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
            done(target, "etcdserverpb.Auth/UserChangePassword", request).await
        }
        AuthChange::UserGrantRole { user, role } => {
            let request = pb::AuthUserGrantRoleRequest { user, role };
            done(target, "etcdserverpb.Auth/UserGrantRole", request).await
        }
        AuthChange::RoleAdd(name) => {
            done(target, "etcdserverpb.Auth/RoleAdd", pb::AuthRoleAddRequest { name }).await
        }
        AuthChange::RoleGrantPermission(name, permission) => {
            let request = pb::AuthRoleGrantPermissionRequest { name, perm: Some(permission) };
            done(target, "etcdserverpb.Auth/RoleGrantPermission", request).await
        }
        AuthChange::RoleRevokePermission { role, key, range_end } => {
            let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            done(target, "etcdserverpb.Auth/RoleRevokePermission", request).await
        }
    }
}

/// Makes a call of which only the success matters.
async fn done(target: Target<'_>, method: &str, request: impl Message) -> Reply {
    target.unary(method, &request).await.map(|()| Response::Done)
}
