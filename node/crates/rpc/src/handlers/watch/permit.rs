//! `quorate.Relay/PermitWatch`: checks a new watcher for a sick peer, whose users and roles are old.

use std::sync::Arc;

use api::etcdserverpb as pb;
use audit::Outcome;
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;

use crate::call::context::Context;
use crate::call::handled::Handled;
use crate::status::Status;

pub(super) const PATH: &str = "/quorate.Relay/PermitWatch";

/// The response. It has nothing that the caller may not know.
#[derive(prost::Message)]
pub(crate) struct WatchPermit {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// The caller's user; empty without authentication.
    #[prost(string, tag = "2")]
    pub user: String,
    /// The [`auth::Auth::version`] at the check.
    #[prost(uint64, tag = "3")]
    pub auth_version: u64,
}

/// Checks that the caller may read these keys now.
pub(crate) async fn permit_watch(
    context: Arc<Context>,
    credentials: Credentials,
    range: pb::RangeRequest,
) -> Result<WatchPermit, Status> {
    let member = &context.member;
    let raft_client = &context.raft_client;
    raft_client.linearizable_read().await?;
    // Read first, so that a later change is one that the peer checks.
    let auth_version = member.state.get().auth.version();
    let identity =
        member.permit_read(raft_client, &credentials, |check| check.range(&range)).await?;
    let revision = member.state.get().mvcc.revision();
    Ok(WatchPermit { revision, user: identity.user, auth_version })
}

impl Handled for WatchPermit {
    type Message = Self;

    fn outcome(&self) -> Outcome<'_> {
        Outcome::default()
    }

    fn into_message(self) -> (Self, Option<Digest>) {
        (self, None)
    }
}
