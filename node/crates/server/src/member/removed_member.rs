//! Determines when a removed member can stop: as soon as the other members can elect a leader
//! without it.
//!
//! The voters before a removal commit it, including the removed member. A voter that has not
//! learned that the removal is committed still uses the old configuration, and may need the vote of
//! the removed member. For example, the leader of two voters removes itself, and the other voter
//! restarts before it has applied the removal: without that vote it can never become the leader. A
//! removed member therefore serves no clients, but continues to vote (see `removed_leader.rs` in
//! `raftnode`), also after a restart.
//!
//! As in etcd, a member that has applied the removal rejects streams of the removed member with
//! `410 Gone`. A restart does not change that, because raft returns a conf change only when its
//! commit index is durable.

use std::collections::BTreeSet;
use std::time::Duration;

use marks::mark;
use membership::{Member as MemberInfo, Membership};
use raftpb::MemberId;

use crate::member::Member;

/// The other members have usually applied the removal within this time. Nothing is logged before.
const QUIET_WAIT: Duration = Duration::from_secs(1);

/// How long a removed member waits for voters that do not respond. This is enough for a restart of
/// a voter; if the voters never return, the removed member must not occupy its ports forever.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Returns the remaining voters that may need the vote of this removed member. `known` are the
/// members that have applied its removal.
pub fn needed_by<'a>(members: &'a Membership, known: &BTreeSet<MemberId>) -> Vec<&'a MemberInfo> {
    let id = members.local_id();
    let others: Vec<_> = members.voters().filter(|voter| voter.id != id).collect();
    let majority = others.len() / 2 + 1;
    let with_this_one = others.len().div_ceil(2) + 1;
    let missing: Vec<_> =
        others.iter().copied().filter(|voter| !known.contains(&voter.id)).collect();
    // With an even number of remaining voters, each majority of them is also a majority of the old
    // configuration.
    if with_this_one == majority || others.len() - missing.len() >= majority {
        return Vec::new();
    }
    missing
}

/// Waits until no voter needs this removed member. After [`WAIT_MAX`] it returns a message for the
/// user.
pub async fn wait(member: &Member) -> Option<String> {
    let mut known = member.lifecycle.removal_known();
    let cluster = member.state.get().cluster.clone();
    let mut done = std::pin::pin!(known.wait_for(|known| {
        let members = cluster.get();
        needed_by(&members, known).is_empty()
    }));
    if tokio::time::timeout(QUIET_WAIT, &mut done).await.is_ok() {
        return None;
    }
    mark!("removed member stays for its vote");
    let missing = || {
        let members = member.state.get().cluster.get();
        let known = member.lifecycle.removal_known().borrow().clone();
        let missing = needed_by(&members, &known).into_iter();
        let missing =
            missing.map(|voter| format!("{} ({})", voter.name, voter.peer_urls.join(",")));
        missing.collect::<Vec<_>>().join(", ")
    };
    tracing::warn!(
        unconfirmed = missing(),
        wait_max_s = WAIT_MAX.as_secs(),
        "this member was removed, but the remaining voters may need its vote until they have applied the removal: it serves no clients, and votes until they confirm the removal"
    );
    if tokio::time::timeout(WAIT_MAX, &mut done).await.is_ok() {
        tracing::info!("the remaining voters have confirmed the removal of this member");
        return None;
    }
    Some(format!(
        "After {} s these remaining voters have not confirmed the removal: {}. If they are running without a leader, start this member again with the same data directory: they need its vote once",
        WAIT_MAX.as_secs(),
        missing()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of voters that need the removed one of `voters` members, if `known` others have
    /// applied the removal.
    fn missing(voters: u64, known: u64) -> usize {
        let urls = (1..=voters).map(|n| (format!("m{n}"), vec![format!("http://m{n}:2380")]));
        let mut members = Membership::seed(&urls.collect(), "token", 1).expect("a cluster");
        let ids: Vec<MemberId> = members.voters().map(|voter| voter.id).collect();
        let cluster_id = members.cluster_id();
        members.set_ids(ids[0], cluster_id);
        let known = ids[1..].iter().take(known as usize).copied().collect();
        needed_by(&members, &known).len()
    }

    #[test]
    fn a_removed_member_is_needed_while_the_old_majority_is_larger() {
        // Two voters: the other one needs two votes until it has applied the removal.
        assert_eq!(missing(2, 0), 1);
        assert_eq!(missing(2, 1), 0);
        // Two of three voters can always elect a leader.
        assert_eq!(missing(3, 0), 0);
        // Four voters: the other three need three votes until two of them have applied the removal.
        assert_eq!((missing(4, 0), missing(4, 1), missing(4, 2)), (3, 2, 0));
        assert_eq!(missing(5, 0), 0);
        assert_eq!(missing(1, 0), 0);
    }
}
