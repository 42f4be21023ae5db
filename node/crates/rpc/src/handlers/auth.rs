//! The Auth service (etcd `v3rpc/auth.go`).
//!
//! Changes and logins go through the log. Requests that only read are answered from the state of
//! this member after a linearizable read; etcd sends them through the log, too.

mod grant;

use std::sync::Arc;

use api::etcdserverpb as pb;
use apply::check;
use auth::Identity;
use server::member::access::Credentials;

pub(crate) use self::grant::{role_grant_permission, user_grant_role};
use crate::call::context::Context;
use crate::status::Status;

/// `Auth.AuthStatus`
pub(crate) async fn status(
    context: Arc<Context>,
    credentials: Credentials,
    _: pb::AuthStatusRequest,
) -> Result<pb::AuthStatusResponse, Status> {
    // Every client may read the status, but an invalid token is an error.
    identify_reader(&context, &credentials).await?;
    let state = context.member.state.get();
    Ok(pb::AuthStatusResponse {
        header: Some(context.header(state.mvcc.revision())),
        enabled: state.auth.is_enabled(),
        auth_revision: state.auth.revision(),
    })
}

/// `Auth.Authenticate`
pub(crate) async fn authenticate(
    context: Arc<Context>,
    _: Credentials,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    let token = context.member.login(&context.raft_client, request).await?;
    Ok(pb::AuthenticateResponse {
        header: Some(context.header(context.member.state.get().mvcc.revision())),
        token,
    })
}

/// `Auth.UserAdd`
pub(crate) async fn user_add(
    context: Arc<Context>,
    credentials: Credentials,
    mut request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    let options = request.options.unwrap_or_default();
    if !options.no_password {
        let password = std::mem::take(&mut request.password);
        request.hashed_password = hash_password(&context, &credentials, password).await?;
    }
    let raft = pb::InternalRaftRequest { auth_user_add: Some(request), ..Default::default() };
    let header = change(&context, &credentials, raft).await?;
    Ok(pb::AuthUserAddResponse { header })
}

/// `Auth.UserChangePassword`
pub(crate) async fn user_change_password(
    context: Arc<Context>,
    credentials: Credentials,
    mut request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    if !request.password.is_empty() {
        let password = std::mem::take(&mut request.password);
        request.hashed_password = hash_password(&context, &credentials, password).await?;
    }
    let raft =
        pb::InternalRaftRequest { auth_user_change_password: Some(request), ..Default::default() };
    let header = change(&context, &credentials, raft).await?;
    Ok(pb::AuthUserChangePasswordResponse { header })
}

/// `Auth.UserGet`: an administrator sees every user, others only themselves.
pub(crate) async fn user_get(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    let identity = identify_reader(&context, &credentials).await?;
    let state = context.member.state.get();
    if request.name != identity.user {
        state.auth.check(&identity).root()?;
    }
    Ok(pb::AuthUserGetResponse {
        header: Some(context.header(state.mvcc.revision())),
        roles: state.auth.user_roles(&request.name)?,
    })
}

/// `Auth.RoleGet`: an administrator sees every role, others only their own.
pub(crate) async fn role_get(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse, Status> {
    let identity = identify_reader(&context, &credentials).await?;
    let state = context.member.state.get();
    {
        let check = state.auth.check(&identity);
        if !check.has_role(&request.role) {
            check.root()?;
        }
    }
    Ok(pb::AuthRoleGetResponse {
        header: Some(context.header(state.mvcc.revision())),
        perm: state.auth.role_permissions(&request.role)?,
    })
}

/// `Auth.UserList`
pub(crate) async fn user_list(
    context: Arc<Context>,
    credentials: Credentials,
    _: pb::AuthUserListRequest,
) -> Result<pb::AuthUserListResponse, Status> {
    let identity = identify_reader(&context, &credentials).await?;
    let state = context.member.state.get();
    state.auth.check(&identity).root()?;
    Ok(pb::AuthUserListResponse {
        header: Some(context.header(state.mvcc.revision())),
        users: state.auth.users(),
    })
}

/// `Auth.RoleList`
pub(crate) async fn role_list(
    context: Arc<Context>,
    credentials: Credentials,
    _: pb::AuthRoleListRequest,
) -> Result<pb::AuthRoleListResponse, Status> {
    let identity = identify_reader(&context, &credentials).await?;
    let state = context.member.state.get();
    state.auth.check(&identity).root()?;
    Ok(pb::AuthRoleListResponse {
        header: Some(context.header(state.mvcc.revision())),
        roles: state.auth.roles(),
    })
}

/// Returns the user of a request that reads users, roles or the status, after a linearizable read.
async fn identify_reader(context: &Context, credentials: &Credentials) -> Result<Identity, Status> {
    let member = &context.member;
    let raft_client = &context.raft_client;
    raft_client.linearizable_read().await?;
    Ok(member.identify(raft_client, credentials).await?)
}

/// Hashes the password of a new or changed user, so that only the hash enters the log.
async fn hash_password(
    context: &Context,
    credentials: &Credentials,
    password: String,
) -> Result<String, Status> {
    let member = &context.member;
    let raft_client = &context.raft_client;
    member.require_root_to_hash(raft_client, credentials).await?;
    Ok(member.hash_password(password).await?)
}

/// The methods that only send their request through the log.
macro_rules! changes {
    ($($name:ident, $field:ident, $request:ident, $response:ident;)*) => {$(
        /// Sends the request through the log.
        pub(crate) async fn $name(
            context: Arc<Context>,
            credentials: Credentials,
            request: pb::$request,
        ) -> Result<pb::$response, Status> {
            let raft = pb::InternalRaftRequest {
                $field: Some(request),
                ..Default::default()
            };
            let header = change(&context, &credentials, raft).await?;
            Ok(pb::$response { header })
        }
    )*};
}

changes! {
    enable, auth_enable, AuthEnableRequest, AuthEnableResponse;
    disable, auth_disable, AuthDisableRequest, AuthDisableResponse;
    user_delete, auth_user_delete, AuthUserDeleteRequest, AuthUserDeleteResponse;
    user_revoke_role, auth_user_revoke_role, AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse;
    role_add, auth_role_add, AuthRoleAddRequest, AuthRoleAddResponse;
    role_delete, auth_role_delete, AuthRoleDeleteRequest, AuthRoleDeleteResponse;
    role_revoke_permission, auth_role_revoke_permission, AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse;
}

/// Sends a change of users, roles or authentication through the log, and returns the header of the
/// response.
async fn change(
    context: &Context,
    credentials: &Credentials,
    request: pb::InternalRaftRequest,
) -> Result<Option<pb::ResponseHeader>, Status> {
    let request_type = apply::request_type(&request);
    let (user, role) = names(&request);
    for name in [&user, &role].into_iter().flatten() {
        check::check_auth_name(name)?;
    }
    let member = &context.member;
    let mut response = member.propose_as(&context.raft_client, credentials, request).await?;
    tracing::info!(request_type, user, role, "changed users, roles or authentication");
    let mut header = response.header_mut().cloned();
    context.fill(&mut header);
    Ok(header)
}

/// The user and the role that a request changes, for the log.
fn names(request: &pb::InternalRaftRequest) -> (Option<String>, Option<String>) {
    let user = |name: &str| (Some(name.to_owned()), None);
    let role = |name: &str| (None, Some(name.to_owned()));
    if let Some(add) = &request.auth_user_add {
        user(&add.name)
    } else if let Some(delete) = &request.auth_user_delete {
        user(&delete.name)
    } else if let Some(change) = &request.auth_user_change_password {
        user(&change.name)
    } else if let Some(grant) = &request.auth_user_grant_role {
        (Some(grant.user.clone()), Some(grant.role.clone()))
    } else if let Some(revoke) = &request.auth_user_revoke_role {
        (Some(revoke.name.clone()), Some(revoke.role.clone()))
    } else if let Some(add) = &request.auth_role_add {
        role(&add.name)
    } else if let Some(delete) = &request.auth_role_delete {
        role(&delete.role)
    } else if let Some(grant) = &request.auth_role_grant_permission {
        role(&grant.name)
    } else if let Some(revoke) = &request.auth_role_revoke_permission {
        role(&revoke.role)
    } else {
        (None, None)
    }
}
