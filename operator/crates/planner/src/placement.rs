//! The limits on where the scheduler may put a new Pod.

use quorum::need;

use crate::facts::Facts;
use crate::{Domain, MemberObject, Observed, OperationKind, Policy, Replace};

/// The most members that may share the node and the zone of a Pod, itself included. A member that is
/// being replaced does not count. `None`: the scheduler only prefers to spread them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    pub per_node: Option<usize>,
    pub per_zone: Option<usize>,
}

/// The limits for the next Pod of this member.
pub fn placement(observed: &Observed, policy: &Policy, member: &str) -> Placement {
    let facts = Facts::of(observed, policy);
    let Some(object) = facts.object(member) else {
        return Placement::default();
    };
    let required =
        |domain| required(&facts, domain).filter(|limit| fits(&facts, object, domain, *limit));
    Placement {
        per_node: required(Domain::Node).or_else(|| for_move(&facts, object)),
        per_zone: required(Domain::Zone),
    }
}

/// The limit that the spec sets. A zone may have as many voters as the quorum can spare.
pub(crate) fn required(facts: &Facts<'_>, domain: Domain) -> Option<usize> {
    let desired = &facts.observed.desired;
    let voters = facts.target().map_or(desired.replicas, |target| target.replicas) as usize;
    match (desired.spread?, domain) {
        (_, Domain::Node) => Some(1),
        (Domain::Zone, Domain::Zone) => Some(voters.saturating_sub(need(voters)).max(1)),
        (Domain::Node, Domain::Zone) => None,
    }
}

/// A volume may tie a member to its node or zone. If the limit excluded that place, as when it was
/// set later, the member would never start again.
fn fits(facts: &Facts<'_>, object: &MemberObject, domain: Domain, limit: usize) -> bool {
    let Some(place) = object.place.of(domain) else {
        return !facts.has_data(object);
    };
    let leaving = facts.operation().and_then(|operation| operation.kind.leaving());
    let others = facts.objects.iter().filter(|other| {
        other.name != object.name
            && Some(other.name.as_str()) != leaving
            && other.place.of(domain) == Some(place)
    });
    others.count() < limit
}

/// The old member of a planned move may yet return to its node. So its successor must not crowd a
/// node more than any is now: a volume would keep it there, and a cluster that could lose a node
/// before the maintenance could not afterwards.
fn for_move(facts: &Facts<'_>, object: &MemberObject) -> Option<usize> {
    let OperationKind::ReplaceMember { old, new, why: Replace::NodeLeaves } =
        &facts.operation()?.kind
    else {
        return None;
    };
    facts.member_of(facts.object(old)?)?;
    let most = facts.voter_objects().map(|voter| facts.neighbours(voter, Domain::Node)).max()?;
    let may_lose_node = facts.voters() - most >= need(facts.voters());
    (*new == object.name && may_lose_node && !facts.has_data(object)).then_some(most)
}
