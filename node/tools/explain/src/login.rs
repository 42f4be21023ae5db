//! The login around the queries of the endpoints. The queries run also if it fails, since it needs a
//! quorum and they do not.

use std::time::Duration;

use api::etcdserverpb as pb;
use connect::{Cause, Session, Target};

use crate::access::Access;
use crate::observed::PolledEndpoint;
use crate::poll::{self, Unanswered};

/// Queries all endpoints for a single report, and finds out whether the user has the role `root`.
pub(crate) async fn poll_once(target: Target) -> (Vec<PolledEndpoint>, Access) {
    let timeout = target.dial_timeout.max(target.command_timeout);
    let session = Session::new(target);
    session.try_to_log_in(timeout).await;
    let lacks_root = tokio::time::timeout(timeout, lacks_root(&session));
    let ((endpoints, mut access), lacks_root) = tokio::join!(query(&session, timeout), lacks_root);
    access.lacks_root = lacks_root.unwrap_or(false);
    poll::wait_for_glimpses(&mut access.unanswered, timeout.saturating_mul(2)).await;
    (endpoints, access)
}

/// Queries all endpoints for one of many reports.
pub(crate) async fn poll(session: &Session, timeout: Duration) -> (Vec<PolledEndpoint>, Access) {
    session.try_to_log_in(timeout).await;
    query(session, timeout).await
}

/// Queries all endpoints, and once more after a new login if the token has expired.
async fn query(session: &Session, timeout: Duration) -> (Vec<PolledEndpoint>, Access) {
    let target = &session.target;
    let given = session.endpoints();
    let mut unanswered = Vec::new();
    let mut endpoints = poll::all(&given, target, timeout, &mut unanswered).await;
    let expires = |error: &Unanswered| target.expire_token(error.failure.cause);
    if unanswered.iter().any(expires) {
        unanswered.clear();
        session.try_to_log_in(timeout).await;
        endpoints = poll::all(&given, target, timeout, &mut unanswered).await;
    }
    let access = Access { unanswered, login_failure: target.login_failure(), lacks_root: false };
    (endpoints, access)
}

/// Only `root` may list the roles. Like the login, the request is an entry of the log that changes no
/// data.
async fn lacks_root(session: &Session) -> bool {
    let target = &session.target;
    let endpoints = target.endpoints.iter();
    for endpoint in endpoints.filter(|endpoint| target.sends_token_to(endpoint)) {
        let link = target.open(endpoint).await;
        let Ok(mut connection) = link.and_then(|link| link.without_login()) else {
            continue;
        };
        let request = pb::AuthRoleListRequest::default();
        let path = "/etcdserverpb.Auth/RoleList";
        let roles = connection.unary::<pb::AuthRoleListResponse>(path, &request);
        match roles.await {
            Ok(_) => return false,
            Err(error) if Cause::of(&error) == Cause::PermissionDenied => return true,
            Err(_) => {}
        }
    }
    false
}
