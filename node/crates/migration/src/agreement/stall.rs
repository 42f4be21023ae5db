//! Whether a member can hash its database without letting a lease expire.
//!
//! During `HashKV`, etcd applies no write. As the leader it then renews no lease, and with auth no
//! member of etcd does, because the check of the permission waits for the database. `Hash` reads as
//! much and blocks nothing, so it fills the page cache, and its duration predicts that stall.

use std::time::Duration;

use quorum::MemberId;

use super::{Doubt, Members};

/// Clients renew a lease after a third of its TTL, so two thirds are left when a stall begins. The
/// stall may be predicted to take half of that.
const TTL_PARTS: u32 = 3;

/// The shortest TTL that a member grants.
const TTL_MIN: Duration = Duration::from_secs(1);

/// Lets the member read its database, and fails if its hash could then still outlast a lease.
pub(super) async fn prepare(member: MemberId, cluster: &mut impl Members) -> Result<(), Doubt> {
    let first = cluster.read_ahead(member).await;
    if is_harmless(first, TTL_MIN) || !cluster.may_stall_renewals(member).await {
        return Ok(());
    }
    // The first read has included the time of the disk.
    let stall = cluster.read_ahead(member).await;
    if is_harmless(stall, TTL_MIN) {
        return Ok(());
    }
    match cluster.shortest_ttl(member).await.map_err(Doubt::Unanswered)? {
        Some(ttl) if !is_harmless(stall, ttl) => Err(Doubt::LeasesAtRisk { stall, ttl }),
        _ => Ok(()),
    }
}

fn is_harmless(stall: Duration, ttl: Duration) -> bool {
    stall.saturating_mul(TTL_PARTS) <= ttl
}

/// The shortest of the granted TTLs of `LeaseTimeToLive`, which returns 0 for a lease that has ended.
pub(super) fn shortest_ttl(seconds: impl Iterator<Item = i64>) -> Option<Duration> {
    let shortest = seconds.filter(|seconds| *seconds > 0).min()?;
    Some(Duration::from_secs(shortest.unsigned_abs()))
}
