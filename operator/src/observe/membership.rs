//! The planner's facts about the membership: the member list, the leader and the alarms.

use std::collections::HashMap;

use api::etcdserverpb as pb;
use kube::ResourceExt as _;
use manifests::HostTemplate;
use planner::{Alarm, AlarmKind, ClusterId, ClusterMember, MemberId, Membership, Role};

use crate::cluster::objects::ClusterObjects;
use crate::cluster::responses::{MemberResponses, host, peer_url, revision};
use crate::cluster::tls_switch::with_scheme;

/// All members are started with this `--max-learners`.
const LEARNERS_MAX: u32 = 2;

/// Member numbers whose peer URLs are recognised as this cluster's, from the newest down. The URLs
/// are built in every reconcile.
const NUMBERS_MAX: u64 = 1000;

/// The default of `--quota-backend-bytes`, 2 GiB.
const QUOTA: u64 = 2 << 30;

pub(super) fn membership(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    template: &HostTemplate,
    number_next: u64,
) -> Option<Membership> {
    let member_list = responses.member_list.as_ref()?;
    // The list proves that there is a quorum. A member that is cut off from it knows no leader, and
    // can have the same term or a higher one.
    let leader = responses
        .by_member
        .values()
        .filter(|response| response.status.leader != 0)
        .max_by_key(|response| response.status.raft_term)
        .map(|response| response.status.leader)?;
    let quota = responses
        .by_member
        .values()
        .filter_map(|response| u64::try_from(response.status.db_size_quota).ok())
        .find(|quota| *quota > 0)
        .unwrap_or(QUOTA);
    let numbers = numbers(objects, template, number_next);
    Some(Membership {
        cluster_id: ClusterId(member_list.header.cluster_id),
        leader: MemberId(leader),
        digest: member_list.digest.clone(),
        members: member_list
            .members
            .iter()
            .map(|member| ClusterMember {
                id: MemberId(member.id),
                name: member.name.clone(),
                peer_urls: member.peer_urls.clone(),
                role: if member.is_learner { Role::Learner } else { Role::Voter },
                number: match &member.peer_urls[..] {
                    [url] => numbers
                        .get(url)
                        .copied()
                        .or_else(|| number_by_name(objects, template, member)),
                    _ => None,
                },
            })
            .collect(),
        committed: responses.committed,
        learners_max: LEARNERS_MAX,
        alarms: member_list
            .alarms
            .iter()
            .filter_map(|alarm| {
                let kind = match alarm.alarm() {
                    pb::AlarmType::Nospace => AlarmKind::NoSpace,
                    pb::AlarmType::Corrupt => AlarmKind::Corrupt,
                    pb::AlarmType::None => return None,
                };
                Some(Alarm { member: MemberId(alarm.member_id), kind })
            })
            .collect(),
        store_revision: revision(&responses.by_member),
        compacted_revision: responses.compacted,
        quota,
    })
}

/// The number of a member that has started under a name and a peer URL of this cluster, for when
/// the record of the assigned numbers was lost.
fn number_by_name(
    objects: &ClusterObjects,
    template: &HostTemplate,
    member: &pb::Member,
) -> Option<u64> {
    let number = manifests::member_number(&objects.cluster.name_any(), &member.name)?;
    let host = host(template, &objects.cluster, &member.name);
    let has_url = [false, true].iter().any(|tls| member.peer_urls == [host.peer_url(*tls)]);
    // In a migration, members of etcd may have such names.
    (has_url && !objects.cluster.is_mixed()).then_some(number)
}

/// Peer URLs of this cluster's members, including deleted ones, and their numbers.
fn numbers(
    objects: &ClusterObjects,
    template: &HostTemplate,
    number_next: u64,
) -> HashMap<String, u64> {
    let cluster = objects.cluster.name_any();
    let newest = number_next.saturating_sub(NUMBERS_MAX)..number_next;
    let made = newest.flat_map(|number| {
        let name = manifests::member_name(&cluster, number);
        let host = host(template, &objects.cluster, &name);
        [false, true].map(|tls| (host.peer_url(tls), number))
    });
    let mut numbers: HashMap<String, u64> = made.collect();
    // An object keeps the URL of its creation.
    let known = objects.members.iter().filter_map(|member| {
        let number = manifests::member_number(&cluster, &member.name_any())?;
        let url = peer_url(template, &objects.cluster, member, None);
        Some([false, true].map(|tls| (with_scheme(&url, tls), number)))
    });
    numbers.extend(known.flatten());
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Fixture;

    #[test]
    fn a_member_that_is_cut_off_does_not_hide_the_quorum() {
        let fixture = Fixture::settled_with(3);
        for (name, terms_ahead) in [("a-1", 0), ("a-2", 0), ("a-1", 1)] {
            let mut responses = fixture.responses();
            let status = &mut responses.by_member.get_mut(name).expect("a member").status;
            status.leader = 0;
            status.raft_term += terms_ahead;
            let found = membership(&fixture.objects, &responses, &HostTemplate::default(), 3);
            assert_eq!(found.map(|membership| membership.leader), Some(MemberId(8)), "{name}");
        }
    }
}
