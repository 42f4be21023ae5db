//! The comparison of the auth revisions, which no hash covers.
//!
//! A write has the auth revision of the member that has received it, and a member with a higher one
//! drops it as outdated. So members with equal keys and different auth revisions split at the next
//! write. While auth is off nothing reads the revision, and it is not compared.
//!
//! One member is read before and after another. The reads are linearizable, and the pair of the
//! switch and the revision never returns to an earlier value. If the first member is unchanged, the
//! other one was therefore read at an index at which the first had that value.

use std::collections::BTreeMap;

use quorum::MemberId;

use super::{Agreement, Auth, Difference, Doubt, Evidence, Members, Position, ROUNDS_MAX};
use crate::version::Version;

/// etcd sends the request through the log, and an older member crashes at that entry.
const AUTH_STATUS_MIN: Version = Version::new(3, 5, 0);

/// The error is the result in place of [`Agreement::Equal`].
pub(super) async fn compare(
    members: &[MemberId],
    positions: &BTreeMap<MemberId, Position>,
    cluster: &mut impl Members,
) -> Result<(), Agreement> {
    let has_call = |position: &Position| Version::parse(&position.version) >= Some(AUTH_STATUS_MIN);
    if members.len() < 2 || !positions.values().all(has_call) {
        return Ok(());
    }
    let mut first = None;
    for member in members {
        first = match first {
            None => read(*member, cluster).await?,
            Some(before) => Some(compare_with(before, *member, cluster).await?),
        };
    }
    Ok(())
}

/// Returns the last response of the member that has returned `before`.
async fn compare_with(
    mut before: Auth,
    member: MemberId,
    cluster: &mut impl Members,
) -> Result<Auth, Agreement> {
    for _ in 0..ROUNDS_MAX {
        let Some(other) = read(member, cluster).await? else { return Ok(before) };
        let Some(after) = read(before.member, cluster).await? else { return Ok(before) };
        if after == before {
            let revisions = [after, other].map(|auth| auth.is_enabled.then_some(auth.revision));
            if revisions[0] == revisions[1] {
                return Ok(after);
            }
            let members = [after.member, member];
            let evidence = Evidence::Auth(revisions);
            return Err(Agreement::Differ(Difference { members, evidence }));
        }
        before = after;
    }
    let reason = format!("users or roles have changed during each of {ROUNDS_MAX} attempts");
    Err(Agreement::Unknown(vec![(member, Doubt::Unanswered(reason))]))
}

/// `None` for a learner of etcd, which is compared after its promotion.
async fn read(member: MemberId, cluster: &mut impl Members) -> Result<Option<Auth>, Agreement> {
    let doubt = match cluster.auth(member).await {
        Ok(auth) if auth.member == member => return Ok(Some(auth)),
        Ok(auth) => Doubt::OtherMember(auth.member),
        Err(reason) if reason.contains("not supported for learner") => return Ok(None),
        Err(reason) => Doubt::Unanswered(reason),
    };
    Err(Agreement::Unknown(vec![(member, doubt)]))
}
