//! Requests about users, roles and permissions, and logins.

use std::time::Duration;

use api::Error;
use api::authpb::permission::Type;
use api::etcdserverpb::InternalRaftRequest;
use auth::Identity;

use crate::permission::changes_auth;
use crate::{Applier, Response};

impl Applier {
    /// Applies a login, or a change of users, roles or permissions. Returns `None` if the request is
    /// none of these. `index` is that of the log entry.
    pub(crate) fn apply_auth(
        &mut self,
        request: &InternalRaftRequest,
        caller: &Identity,
        index: u64,
        now: Duration,
    ) -> Option<Result<Response, Error>> {
        let result = if let Some(login) = &request.authenticate {
            // etcd reads its consistent index, which is still that of the previous entry. A token is
            // valid on all members only if they agree on it.
            self.auth.login(login, index - 1, now)
        } else if changes_auth(request) {
            let changed = self.change_auth(request, caller);
            if changed.is_ok() && may_end_reading(request) {
                self.mvcc().watch_hub().cancel_denied();
            }
            changed.map(|()| String::new())
        } else {
            return None;
        };
        Some(result.map(|token| Response::Auth { header: self.header(), token }))
    }

    fn change_auth(
        &mut self,
        request: &InternalRaftRequest,
        caller: &Identity,
    ) -> Result<(), Error> {
        self.auth.check(caller).root()?;
        let auth = &self.auth;
        let writer = &mut self.writer;
        if request.auth_enable.is_some() {
            auth.enable(writer)
        } else if request.auth_disable.is_some() {
            auth.disable(writer);
            Ok(())
        } else if let Some(add) = &request.auth_user_add {
            auth.user_add(add, writer)
        } else if let Some(delete) = &request.auth_user_delete {
            auth.user_delete(&delete.name, writer)
        } else if let Some(change) = &request.auth_user_change_password {
            auth.user_change_password(change, writer)
        } else if let Some(grant) = &request.auth_user_grant_role {
            auth.user_grant_role(&grant.user, &grant.role, writer)
        } else if let Some(revoke) = &request.auth_user_revoke_role {
            auth.user_revoke_role(&revoke.name, &revoke.role, writer)
        } else if let Some(add) = &request.auth_role_add {
            auth.role_add(&add.name, writer)
        } else if let Some(delete) = &request.auth_role_delete {
            auth.role_delete(&delete.role, writer)
        } else if let Some(grant) = &request.auth_role_grant_permission {
            auth.role_grant_permission(&grant.name, grant.perm.as_ref(), writer)
        } else if let Some(revoke) = &request.auth_role_revoke_permission {
            auth.role_revoke_permission(&revoke.role, &revoke.key, &revoke.range_end, writer)
        } else {
            Ok(())
        }
    }
}

/// Returns the name of a request that only reads. Members of etcd send it through the log for their
/// own clients.
pub(crate) fn without_effect(request: &InternalRaftRequest) -> Option<&'static str> {
    let requests = [
        (request.auth_status.is_some(), "auth status"),
        (request.auth_user_get.is_some(), "auth user get"),
        (request.auth_user_list.is_some(), "auth user list"),
        (request.auth_role_get.is_some(), "auth role get"),
        (request.auth_role_list.is_some(), "auth role list"),
    ];
    requests.into_iter().find(|(is_set, _)| *is_set).map(|(_, name)| name)
}

/// Whether a change can take the permission to read from a client.
fn may_end_reading(request: &InternalRaftRequest) -> bool {
    let granted = request.auth_role_grant_permission.as_ref().and_then(|grant| grant.perm.as_ref());
    request.auth_enable.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_revoke_permission.is_some()
        // A grant replaces the type of its range.
        || granted.is_some_and(|new| ![Type::Read, Type::Readwrite].map(i32::from).contains(&new.perm_type))
}
