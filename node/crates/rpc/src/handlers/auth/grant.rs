//! Grants of permissions and roles, which are checked against the present users and roles before
//! they are proposed ([`auth::GrantPlan`]).

use std::sync::Arc;

use api::authpb::Permission;
use api::etcdserverpb as pb;
use apply::check;
use auth::GrantPlan;
use server::member::access::Credentials;

use super::change;
use crate::call::context::Context;
use crate::status::Status;

/// A grant is repeated if another member has changed the role between its plan and its entry. After
/// this many attempts the call fails.
const ATTEMPTS_MAX: usize = 3;

/// `Auth.RoleGrantPermission`: replaces any other permission of the role for the same range.
pub(crate) async fn role_grant_permission(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<pb::AuthRoleGrantPermissionResponse, Status> {
    check::check_auth_name(&request.name)?;
    let member = &context.member;
    let raft_client = &context.raft_client;
    raft_client.linearizable_read().await?;
    member.require_root(raft_client, &credentials).await?;
    let role = request.name;
    let permission = request.perm.ok_or(api::Error::PermissionNotGiven)?;
    let granting = context.shared.granting.clone().lock_owned().await;
    // In a task, because a client that cancels its call must not stop it after the revoke.
    let granted = tokio::spawn(async move {
        let _granting = granting;
        grant_until_alone(&context, &credentials, &role, &permission).await?;
        let header = context.header(context.member.state.get().mvcc.revision());
        Ok(pb::AuthRoleGrantPermissionResponse { header: Some(header) })
    });
    let stopped = |_| Err(api::Error::Stopped.into());
    granted.await.unwrap_or_else(stopped)
}

/// `Auth.UserGrantRole`
pub(crate) async fn user_grant_role(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::AuthUserGrantRoleRequest,
) -> Result<pb::AuthUserGrantRoleResponse, Status> {
    let member = &context.member;
    let raft_client = &context.raft_client;
    let auth = member.state.get().auth.clone();
    if auth.check_room_for_role(&request.user, &request.role).is_err() {
        // This member may be behind, and only an administrator gets the size of a user.
        raft_client.linearizable_read().await?;
        member.require_root(raft_client, &credentials).await?;
        auth.check_room_for_role(&request.user, &request.role)?;
    }
    let raft =
        pb::InternalRaftRequest { auth_user_grant_role: Some(request), ..Default::default() };
    let header = change(&context, &credentials, raft).await?;
    Ok(pb::AuthUserGrantRoleResponse { header })
}

/// Grants a permission, until the role has its range with only one type.
async fn grant_until_alone(
    context: &Context,
    credentials: &Credentials,
    role: &str,
    permission: &Permission,
) -> Result<(), Status> {
    let auth = context.member.state.get().auth.clone();
    for _ in 0..ATTEMPTS_MAX {
        match auth.plan_grant(role, permission)? {
            GrantPlan::Nothing => return Ok(()),
            GrantPlan::Grant => grant(context, credentials, role, permission).await?,
            GrantPlan::RevokeFirst => {
                revoke(context, credentials, role, permission).await?;
                let granted = grant(context, credentials, role, permission).await;
                granted.map_err(|status| after_revoke(status, role))?;
            }
        }
        if !auth.has_conflict(role, permission) {
            return Ok(());
        }
    }
    let reason = "other clients grant the same range to this role at the same time, with another type; repeat the grant";
    Err(api::Error::refused(reason).into())
}

async fn grant(
    context: &Context,
    credentials: &Credentials,
    role: &str,
    permission: &Permission,
) -> Result<(), Status> {
    let raft = pb::InternalRaftRequest {
        auth_role_grant_permission: Some(pb::AuthRoleGrantPermissionRequest {
            name: role.to_owned(),
            perm: Some(permission.clone()),
        }),
        ..Default::default()
    };
    change(context, credentials, raft).await.map(drop)
}

async fn revoke(
    context: &Context,
    credentials: &Credentials,
    role: &str,
    permission: &Permission,
) -> Result<(), Status> {
    let raft = pb::InternalRaftRequest {
        auth_role_revoke_permission: Some(pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: permission.key.clone(),
            range_end: permission.range_end.clone(),
        }),
        ..Default::default()
    };
    match change(context, credentials, raft).await {
        // Another client has revoked it meanwhile.
        Err(status) if status.message == api::Error::PermissionNotGranted.text() => Ok(()),
        result => result.map(drop),
    }
}

/// Keeps code and text of the error, by which clients decide whether they retry.
fn after_revoke(mut status: Status, role: &str) -> Status {
    const REASON: &str = "the previous permission for the range was revoked, but the new one may not have been granted; repeat the grant";
    tracing::warn!(role, error = status.message, "{REASON}");
    status.reason = Some(REASON.to_owned());
    status
}
