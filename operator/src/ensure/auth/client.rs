//! The gRPC client for the Auth service of a member.

use api::authpb::{Permission, permission};
use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use crd::Access;
use futures::future::try_join_all;
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;

use super::changes::Change;
use crate::cluster::accounts::{Accounts, Range};
use crate::member_client::{CALL, Error, Members, answer};

/// Bytes of one response: the names of some ten thousand users.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

pub(super) struct Client {
    service: AuthClient<Channel>,
    /// Without it, the user is that of the operator's certificate.
    token: Option<AsciiMetadataValue>,
}

/// Calls a method with the client's token.
macro_rules! call {
    ($client:expr, $what:literal, $method:ident, $message:expr) => {{
        let mut service = $client.service.clone();
        answer($what, CALL, service.$method($client.request($message))).await
    }};
}

impl Client {
    pub(super) fn new(members: &Members, url: &str) -> Result<Self, Error> {
        let service = AuthClient::new(members.channel(url)?);
        Ok(Self {
            service: service.max_decoding_message_size(RESPONSE_BYTES_MAX),
            token: members.login().and_then(|login| login.token(url)),
        })
    }

    /// Returns a client for this user.
    pub(super) async fn log_in(&self, user: &str, password: &str) -> Result<Self, Error> {
        let request =
            pb::AuthenticateRequest { name: user.to_owned(), password: password.to_owned() };
        let response = call!(self, "authenticate", authenticate, request)?;
        Ok(Self { service: self.service.clone(), token: response.token.parse().ok() })
    }

    /// Whether authentication is enabled, and the revision that each change of a user or role raises.
    pub(super) async fn status(&self) -> Result<(bool, u64), Error> {
        let status = call!(self, "auth status", auth_status, pb::AuthStatusRequest {})?;
        Ok((status.enabled, status.auth_revision))
    }

    /// Reads the names of all users and roles, and the details of those in `desired`.
    pub(super) async fn accounts(&self, desired: &Accounts) -> Result<Accounts, Error> {
        let (enabled, _) = self.status().await?;
        let users = call!(self, "user list", user_list, pb::AuthUserListRequest {})?.users;
        let roles = call!(self, "role list", role_list, pb::AuthRoleListRequest {})?.roles;
        let mut accounts = Accounts {
            enabled,
            users: users.into_iter().map(|name| (name, [].into())).collect(),
            roles: roles.into_iter().map(|name| (name, Vec::new())).collect(),
        };
        let mut users = Vec::new();
        for (name, roles) in &mut accounts.users {
            if desired.users.contains_key(name) {
                users.push(async move {
                    let request = pb::AuthUserGetRequest { name: name.clone() };
                    call!(self, "user get", user_get, request).map(|user| roles.extend(user.roles))
                });
            }
        }
        try_join_all(users).await?;
        let mut roles = Vec::new();
        for (name, permissions) in &mut accounts.roles {
            if desired.roles.contains_key(name) {
                roles.push(async move {
                    let request = pb::AuthRoleGetRequest { role: name.clone() };
                    call!(self, "role get", role_get, request)
                        .map(|role| permissions.extend(role.perm.iter().map(from_wire)))
                });
            }
        }
        try_join_all(roles).await?;
        Ok(accounts)
    }

    /// `password` is that of a user that the change adds.
    pub(super) async fn apply(&self, change: Change, password: &str) -> Result<(), Error> {
        match change {
            Change::Enable => {
                call!(self, "auth enable", auth_enable, pb::AuthEnableRequest {}).map(drop)
            }
            Change::Disable => {
                let request = pb::AuthDisableRequest {};
                call!(self, "auth disable", auth_disable, request).map(drop)
            }
            Change::AddUser(name) => {
                let request = pb::AuthUserAddRequest {
                    name,
                    password: password.to_owned(),
                    ..Default::default()
                };
                call!(self, "user add", user_add, request).map(drop)
            }
            Change::DeleteUser(name) => {
                let request = pb::AuthUserDeleteRequest { name };
                call!(self, "user delete", user_delete, request).map(drop)
            }
            Change::GrantRole { user, role } => {
                let request = pb::AuthUserGrantRoleRequest { user, role };
                call!(self, "user grant-role", user_grant_role, request).map(drop)
            }
            Change::RevokeRole { user, role } => {
                let request = pb::AuthUserRevokeRoleRequest { name: user, role };
                call!(self, "user revoke-role", user_revoke_role, request).map(drop)
            }
            Change::AddRole(name) => {
                call!(self, "role add", role_add, pb::AuthRoleAddRequest { name }).map(drop)
            }
            Change::DeleteRole(role) => {
                let request = pb::AuthRoleDeleteRequest { role };
                call!(self, "role delete", role_delete, request).map(drop)
            }
            Change::GrantPermission(name, range, access) => {
                let perm = Some(to_wire(range, access));
                let request = pb::AuthRoleGrantPermissionRequest { name, perm };
                call!(self, "grant-permission", role_grant_permission, request).map(drop)
            }
            Change::RevokePermission(role, range) => {
                let request = pb::AuthRoleRevokePermissionRequest {
                    role,
                    key: range.key.into(),
                    range_end: range.end.into(),
                };
                call!(self, "revoke-permission", role_revoke_permission, request).map(drop)
            }
        }
    }

    /// This ends the tokens of the user.
    pub(super) async fn set_password(&self, user: &str, password: &str) -> Result<(), Error> {
        let request = pb::AuthUserChangePasswordRequest {
            name: user.to_owned(),
            password: password.to_owned(),
            ..Default::default()
        };
        call!(self, "user passwd", user_change_password, request).map(drop)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

fn from_wire(permission: &Permission) -> (Range, Access) {
    let range = Range { key: permission.key.to_vec(), end: permission.range_end.to_vec() };
    let access = match permission.perm_type() {
        permission::Type::Read => Access::Read,
        permission::Type::Write => Access::Write,
        permission::Type::Readwrite => Access::ReadWrite,
    };
    (range, access)
}

fn to_wire(range: Range, access: Access) -> Permission {
    let kind = match access {
        Access::Read => permission::Type::Read,
        Access::Write => permission::Type::Write,
        Access::ReadWrite => permission::Type::Readwrite,
    };
    Permission { perm_type: kind.into(), key: range.key.into(), range_end: range.end.into() }
}
