//! The gRPC client for the Auth service of a member.

use api::authpb::{Permission, permission};
use api::etcdserverpb as pb;
use crd::Access;
use futures::future::try_join_all;
use http::HeaderValue;

use super::changes::Change;
use crate::cluster::accounts::{Accounts, Range};
use crate::member_client::call::Call;
use crate::member_client::{CALL, Error, Members};

/// Bytes of one response: the names of some ten thousand users.
const RESPONSE_BYTES_MAX: u64 = 256 << 10;

pub(super) struct Client {
    members: Members,
    url: String,
    /// Without it, the user is that of the operator's certificate.
    token: Option<HeaderValue>,
}

impl Client {
    pub(super) fn new(members: Members, url: &str) -> Self {
        let token = members.login().and_then(|login| login.token(url));
        Self { members, url: url.to_owned(), token }
    }

    /// Returns a client for this user.
    pub(super) async fn log_in(&self, user: &str, password: &str) -> Result<Self, Error> {
        let token = self.call("authenticate").log_in(user, password).await?;
        Ok(Self { members: self.members.clone(), url: self.url.clone(), token: Some(token) })
    }

    /// Whether authentication is enabled, and the revision that each change of a user or role raises.
    pub(super) async fn status(&self) -> Result<(bool, u64), Error> {
        let status = self.call("auth status").send(pb::AuthStatusRequest {}).await?;
        Ok((status.enabled, status.auth_revision))
    }

    /// Reads the names of all users and roles, and the details of those in `desired`.
    pub(super) async fn accounts(&self, desired: &Accounts) -> Result<Accounts, Error> {
        let (enabled, _) = self.status().await?;
        let users = self.call("user list").send(pb::AuthUserListRequest {}).await?.users;
        let roles = self.call("role list").send(pb::AuthRoleListRequest {}).await?.roles;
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
                    self.call("user get").send(request).await.map(|user| roles.extend(user.roles))
                });
            }
        }
        try_join_all(users).await?;
        let mut roles = Vec::new();
        for (name, permissions) in &mut accounts.roles {
            if desired.roles.contains_key(name) {
                roles.push(async move {
                    let request = pb::AuthRoleGetRequest { role: name.clone() };
                    self.call("role get")
                        .send(request)
                        .await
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
                self.call("auth enable").send(pb::AuthEnableRequest {}).await.map(drop)
            }
            Change::Disable => {
                let request = pb::AuthDisableRequest {};
                self.call("auth disable").send(request).await.map(drop)
            }
            Change::AddUser(name) => {
                let request = pb::AuthUserAddRequest {
                    name,
                    password: password.to_owned(),
                    ..Default::default()
                };
                self.call("user add").send(request).await.map(drop)
            }
            Change::DeleteUser(name) => {
                let request = pb::AuthUserDeleteRequest { name };
                self.call("user delete").send(request).await.map(drop)
            }
            Change::GrantRole { user, role } => {
                let request = pb::AuthUserGrantRoleRequest { user, role };
                self.call("user grant-role").send(request).await.map(drop)
            }
            Change::RevokeRole { user, role } => {
                let request = pb::AuthUserRevokeRoleRequest { name: user, role };
                self.call("user revoke-role").send(request).await.map(drop)
            }
            Change::AddRole(name) => {
                self.call("role add").send(pb::AuthRoleAddRequest { name }).await.map(drop)
            }
            Change::DeleteRole(role) => {
                let request = pb::AuthRoleDeleteRequest { role };
                self.call("role delete").send(request).await.map(drop)
            }
            Change::GrantPermission(name, range, access) => {
                let perm = Some(to_wire(range, access));
                let request = pb::AuthRoleGrantPermissionRequest { name, perm };
                self.call("grant-permission").send(request).await.map(drop)
            }
            Change::RevokePermission(role, range) => {
                let request = pb::AuthRoleRevokePermissionRequest {
                    role,
                    key: range.key.into(),
                    range_end: range.end.into(),
                };
                self.call("revoke-permission").send(request).await.map(drop)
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
        self.call("user passwd").send(request).await.map(drop)
    }

    fn call(&self, what: &'static str) -> Call<'_> {
        let call = self.members.call(&self.url, what, CALL);
        call.with_token(self.token.clone()).with_bytes_max(RESPONSE_BYTES_MAX)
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
