//! Compares the members of this member with those of the other voters, and stops it if it has not
//! followed its cluster.
//!
//! The log does not record whether a conf change was valid. Each member decides that itself, and
//! etcd members decide by their own `--max-learners`. A member that has decided otherwise than the
//! rest would later count other voters, so it stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use membership::{Member as MemberInfo, Membership};
use raftpb::MemberId;
use tokio::task::JoinSet;

use crate::loops::raft_client::RaftClient;
use crate::member::Member;

/// The pause after the start and after a conf change. It doubles with each comparison that finds
/// no difference, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(64);

/// A voter that needs longer is not counted.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);

/// A difference from the list of a peer in which this member may be wrong. Promotions and started
/// members that only this member has are proved by its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Difference {
    #[error("have member {0}, which this member has not added")]
    Missing(MemberId),
    #[error("have {0} as a voter, which is a learner here")]
    Voter(MemberId),
    #[error("have not added member {0}, which this member has added")]
    Extra(MemberId),
}

/// The differences from the list of each voter that has responded.
type Responses = BTreeMap<MemberId, BTreeSet<Difference>>;

/// Stops the member when two comparisons in a row find the same difference.
pub(super) async fn compare_members(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let mut changes = member.state.membership_changes();
    let mut pause = PAUSE_MIN;
    let mut suspected = None;
    loop {
        tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    changed = changes.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        pause = PAUSE_MIN;
        suspected = None;
                        continue;
                    }
                }
        if member.progress.leader() == 0 {
            continue;
        }
        let found = compare(&member, &raft_client).await;
        match found {
            Some(difference) if found == suspected => {
                return member.lifecycle.fatal(format!(
                    "this member has not followed a membership change: the other voters {difference}. It must not count other voters than they do. Give all members the same --max-learners (here {}); then replace this member by running `quorate repair --force` with its settings",
                    member.config.cluster.max_learners
                ));
            }
            Some(_) => pause = PAUSE_MIN,
            None => pause = (pause * 2).min(PAUSE_MAX),
        }
        suspected = found;
    }
}

async fn compare(member: &Arc<Member>, raft_client: &RaftClient) -> Option<Difference> {
    let ours = member.state.get().cluster.get();
    let mut requests = JoinSet::new();
    for id in ours.voters().map(|voter| voter.id) {
        if id != member.id {
            let member = member.clone();
            let ours = ours.clone();
            requests.spawn(async move { Some((id, request(&member, &ours, id).await?)) });
        }
    }
    let responses: Responses = requests.join_all().await.into_iter().flatten().collect();
    let leader = MemberId(member.progress.leader());
    let difference = decide(&responses, leader, ours.voters().count())?;
    // After this read, this member has applied everything that the others had when they responded.
    raft_client.linearizable_read().await.ok()?;
    let is_unchanged = member.state.get().cluster.get().conf_state() == ours.conf_state();
    is_unchanged.then_some(difference)
}

async fn request(member: &Member, ours: &Membership, id: MemberId) -> Option<BTreeSet<Difference>> {
    let deadline = Instant::now() + RESPONSE_TIME_MAX;
    if differences(ours, &member.peers.members(id, deadline).await?).is_empty() {
        return Some(BTreeSet::new());
    }
    member.peers.wait_applied(id, deadline).await?;
    Some(differences(ours, &member.peers.members(id, deadline).await?))
}

fn differences(ours: &Membership, theirs: &[MemberInfo]) -> BTreeSet<Difference> {
    let mut found = BTreeSet::new();
    for other in theirs {
        found.extend(match ours.member(other.id) {
            None if !ours.is_removed(other.id) => Some(Difference::Missing(other.id)),
            Some(own) if own.is_learner && !other.is_learner => Some(Difference::Voter(other.id)),
            _ => None,
        });
    }
    for own in ours.members().filter(|own| !membership::is_started(own)) {
        if theirs.iter().all(|other| other.id != own.id) {
            found.insert(Difference::Extra(own.id));
        }
    }
    found
}

/// Returns a difference in which the cluster is against this member: a majority of the voters, or
/// the leader and at least half of the members whose list is known.
fn decide(responses: &Responses, leader: MemberId, voters: usize) -> Option<Difference> {
    let mut all = responses.values().flatten().copied();
    all.find(|difference| {
        let has = |found: &BTreeSet<Difference>| found.contains(difference);
        let against = responses.values().filter(|found| has(found)).count();
        let with_leader = responses.get(&leader).is_some_and(has);
        2 * against > voters || with_leader && 2 * against > responses.len()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, is_learner: bool, name: &str) -> MemberInfo {
        MemberInfo { id: MemberId(id), is_learner, name: name.to_owned(), ..MemberInfo::default() }
    }

    #[test]
    fn only_differences_that_the_log_does_not_prove_are_counted() {
        let ours = vec![
            member(1, false, "promoted"),
            member(2, false, "started"),
            member(3, true, "learner"),
            member(4, true, ""),
        ];
        let theirs = [member(1, true, ""), member(3, false, ""), member(5, true, "")];
        assert_eq!(
            Vec::from_iter(differences(&Membership::of_remote(1, ours), &theirs)),
            [
                Difference::Missing(MemberId(5)),
                Difference::Voter(MemberId(3)),
                Difference::Extra(MemberId(4)),
            ]
        );
    }

    #[test]
    fn a_member_stops_only_if_the_cluster_is_against_it() {
        let difference = Difference::Missing(MemberId(9));
        // This member is 0. Member 1 and the following ones have responded.
        for (against, leader, voters, stops) in [
            (&[true, true][..], 0, 3, true),
            (&[true, false], 1, 3, false),
            (&[true], 1, 3, true),
            (&[true], 2, 3, false),
            (&[true], 1, 2, true),
            (&[true], 0, 2, false),
            (&[true, true], 0, 5, false),
            (&[true, true, false], 1, 4, true),
            (&[], 1, 3, false),
        ] {
            let responses = (1..).zip(against).map(|(id, differs)| {
                let found = BTreeSet::from_iter(differs.then_some(difference));
                (MemberId(id), found)
            });
            let found = decide(&responses.collect(), MemberId(leader), voters);
            assert_eq!(found.is_some(), stops, "{against:?} {leader} {voters}");
        }
    }
}
