//! The user of a watch stream or of `Observe`, whose permission the applier checks after each change.
//!
//! The token is verified once, and later checks use the name of its user: a stream lasts longer than
//! a token, and a JSON Web Token ends with every change of users or roles.

use std::sync::{Arc, OnceLock};

use api::etcdserverpb as pb;
use apply::PermissionCheck;
use auth::Identity;
use bytes::Bytes;
use mvcc::watch::Permit;
use server::member::access::Credentials;

use crate::call::context::Context;

pub(crate) struct Reader {
    context: Arc<Context>,
    credentials: Credentials,
    /// Not set while the stream has only run without authentication.
    identity: OnceLock<Identity>,
}

impl Reader {
    /// A reader whose user is not known yet.
    pub(crate) fn new(context: Arc<Context>, credentials: Credentials) -> Arc<Self> {
        Arc::new(Self { context, credentials, identity: OnceLock::new() })
    }

    /// Records the user that the credentials have proved; an empty name is none.
    pub(crate) fn set_user(&self, user: String) {
        if !user.is_empty() {
            // No change of users or roles makes this revision old.
            let _ = self.identity.set(Identity { user, revision: u64::MAX });
        }
    }

    /// The user that the credentials have proved.
    pub(crate) fn user(&self) -> Option<&str> {
        self.identity.get().map(|identity| identity.user.as_str())
    }

    /// Whether the credentials have ever proved a user.
    pub(crate) fn has_user(&self) -> bool {
        self.identity.get().is_some()
    }
}

impl Permit for Reader {
    fn version(&self) -> u64 {
        self.context.member.state.get().auth.version()
    }

    fn may_read(&self, key: &[u8], range_end: &[u8]) -> bool {
        let member = &self.context.member;
        let auth = &member.state.get().auth;
        if let Some(identity) = self.identity.get() {
            return auth.check(identity).read(key, range_end).is_ok();
        }
        if !auth.is_enabled() {
            return true;
        }
        // For example the name in a certificate, when authentication is enabled later.
        let range = pb::RangeRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
            ..Default::default()
        };
        let permits = |check: &PermissionCheck<'_>| check.range(&range);
        let is_permitted = member.is_permitted(&self.credentials, permits);
        if is_permitted && let Some(user) = member.user_of(&self.credentials) {
            self.set_user(user);
        }
        is_permitted
    }
}
