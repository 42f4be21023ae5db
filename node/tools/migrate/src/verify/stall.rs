//! Whether a member can hash its database without letting a lease expire.
//!
//! During `HashKV`, etcd applies no write. As the leader it then renews no lease, and with auth no
//! member of etcd does, because the check of the permission waits for the database. `Hash` reads as
//! much and blocks nothing, so its duration predicts that stall.

use std::pin::pin;
use std::time::Duration;

use api::etcdserverpb as pb;
use client::Error;
use connect::Session;
use futures::{StreamExt as _, stream};

/// Clients renew a lease after a third of its TTL, so two thirds are left when a stall begins. The
/// stall may be predicted to take half of that.
const TTL_PARTS: u32 = 3;

/// The shortest TTL that a member grants.
pub(super) const TTL_MIN: Duration = Duration::from_secs(1);

/// Requests for the TTL of a lease that are in flight.
const REQUESTS_MAX: usize = 32;

/// Ends the reason for which a member was not hashed, so that the report can recognize it.
pub(super) const LEASES_AT_RISK: &str = "etcd may renew no lease during a hash";

/// Whether a lease with this TTL outlasts the stall.
pub(super) fn is_harmless(stall: Duration, ttl: Duration) -> bool {
    stall.saturating_mul(TTL_PARTS) <= ttl
}

/// The TTL of a lease that may not outlast the stall, if there is one.
pub(super) async fn ttl_at_risk(
    session: &Session,
    endpoint: &str,
    stall: Duration,
) -> Result<Option<Duration>, Error> {
    let path = "/etcdserverpb.Lease/LeaseLeases";
    let list: pb::LeaseLeasesResponse =
        session.call_with_token(endpoint, path, &pb::LeaseLeasesRequest {}).await?;
    let mut leases = pin!(
        stream::iter(list.leases)
            .map(|lease| granted_ttl(session, endpoint, lease.id))
            .buffer_unordered(REQUESTS_MAX)
    );
    while let Some(ttl) = leases.next().await {
        if let Some(ttl) = ttl?.filter(|ttl| !is_harmless(stall, *ttl)) {
            return Ok(Some(ttl));
        }
    }
    Ok(None)
}

/// `None` for a lease that has ended.
async fn granted_ttl(
    session: &Session,
    endpoint: &str,
    id: i64,
) -> Result<Option<Duration>, Error> {
    let path = "/etcdserverpb.Lease/LeaseTimeToLive";
    let request = pb::LeaseTimeToLiveRequest { id, keys: false };
    let lease: pb::LeaseTimeToLiveResponse =
        session.call_with_token(endpoint, path, &request).await?;
    let seconds = u64::try_from(lease.granted_ttl).ok().filter(|seconds| *seconds > 0);
    Ok(seconds.map(Duration::from_secs))
}
