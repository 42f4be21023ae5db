//! Whether a reason to wait needs a person, and the command with which that person begins.
//!
//! The Event of a reason is a Warning exactly if it has a command. The same reason may need nobody
//! at first, or while the operator has a remedy, and get its command later.

use crate::facts::{Facts, PROVISIONING_MS, Replacement, Trial, answer, has_usable_volume, pod};
use crate::{
    AlarmKind, Broken, MemberObject, OperationKind, Part, RecoveryRefused, Replace, Request,
    RestartOf, WaitingOn,
};

/// A pull is retried, a leader is elected and a gate of a load balancer opens within this time.
const BRIEF_MS: u64 = 60_000;

/// The first failures of an action are usually a restart of the API server, or an election.
const FAILURES_TOLERATED: u32 = 2;

/// `None`: the reason passes by itself, the operator has a remedy, or it is the state that the user
/// has asked for.
pub(crate) fn command(facts: &Facts<'_>, reason: &WaitingOn) -> Option<String> {
    let cluster = &facts.observed.desired.cluster;
    let object = reason.member().and_then(|name| facts.object(name));
    let plugin = |words: &str| format!("kubectl quorate {words} {cluster}");
    let edit = || format!("kubectl edit quoratecluster {cluster}");
    let patch = |spec: &str| {
        format!("kubectl patch quoratecluster {cluster} --type=merge --patch='{{\"spec\":{spec}}}'")
    };
    let describe = |member: &str| format!("kubectl describe pod {member}");
    let replace = |member: &str| format!("kubectl delete quoratemember {member} --wait=false");
    let is_left_alone = || object.is_none_or(|object| !has_remedy(facts, object));
    let lasts = |ms: u64| object.is_some_and(|object| failing_ms(facts, object) >= ms);
    match reason {
        WaitingOn::Paused
        | WaitingOn::PodsLeaving { .. }
        | WaitingOn::MemberSettling { .. }
        | WaitingOn::LearnerCatchingUp { .. }
        | WaitingOn::ReplacementDue { .. }
        | WaitingOn::NodeLeaving { .. }
        | WaitingOn::CannotLeaveYet { .. }
        | WaitingOn::TargetInProgress { .. }
        | WaitingOn::EvictionsRefused { .. }
        | WaitingOn::LeaderMustMove { .. }
        | WaitingOn::SurvivorNotReady { .. }
        | WaitingOn::VolumesLeftAlone { .. }
        | WaitingOn::VotersShareNode { .. }
        | WaitingOn::AdoptionIncomplete { .. }
        | WaitingOn::Migrating { .. }
        | WaitingOn::AwaitingApproval { .. }
        | WaitingOn::RecoveryRefused(RecoveryRefused::NotLost | RecoveryRefused::UnderWay { .. }) => {
            None
        }
        WaitingOn::MemberStopped { member } => {
            let is_lost = object.is_some_and(|object| !has_usable_volume(object));
            is_lost.then(|| format!("kubectl describe pvc data-{member}"))
        }
        WaitingOn::NodeCordoned { .. } => {
            let node = object?.place.node.as_ref()?;
            is_left_alone().then(|| format!("kubectl uncordon {node}"))
        }
        WaitingOn::DeletionProtected => Some(patch(r#"{"deletionProtection":false}"#)),
        WaitingOn::OutageNotAccepted { .. } => {
            Some(patch(r#"{"membership":{"acceptOutage":true}}"#))
        }
        WaitingOn::VersionRefused { .. }
        | WaitingOn::EvenReplicasRefused { .. }
        | WaitingOn::QuotaExhausted { .. }
        | WaitingOn::PodRejected { .. }
        | WaitingOn::VolumeTooSmall { .. }
        | WaitingOn::DataLossRefused { .. } => Some(edit()),
        WaitingOn::ClusterIdMismatch { .. }
        | WaitingOn::NothingCommits
        | WaitingOn::MemberWarning { .. }
        | WaitingOn::RemedyFailed { .. }
        | WaitingOn::ReplacementNotAllowed { why: Replace::Differs, .. } => Some(plugin("explain")),
        WaitingOn::ReplacementNotAllowed { member, .. }
        | WaitingOn::ReplacementsUsedUp { member, .. }
        | WaitingOn::NewerMember { member, .. } => Some(replace(member)),
        WaitingOn::SpreadNotMet { members, .. } => members.last().map(|member| replace(member)),
        WaitingOn::Unreadable { member, what } => (*what == Part::Nodes).then(|| describe(member)),
        WaitingOn::UnknownMember { .. } if facts.observed.has_lost_migration => {
            Some(plugin("explain"))
        }
        WaitingOn::UnknownMember { id, .. } => Some(format!("etcdctl member remove {id}")),
        WaitingOn::QuorumLost { .. } | WaitingOn::QuorumNotRunning { .. }
            if let Some(stopped) = stopped_voter(facts) =>
        {
            Some(format!("{} {}", plugin("start"), stopped.name))
        }
        WaitingOn::QuorumLost { .. } if facts.is_ephemeral() => Some(plugin("explain")),
        WaitingOn::QuorumLost { .. } | WaitingOn::RecoveryRefused(_) => Some(plugin("recover")),
        WaitingOn::QuorumNotRunning { members, stuck, .. } => {
            let mut objects = members.iter().filter_map(|name| facts.object(name));
            let lasts = objects.all(|object| failing_ms(facts, object) >= PROVISIONING_MS);
            (*stuck || lasts).then(|| describe(&members.join(" ")))
        }
        WaitingOn::QuorumUnreachable { .. } | WaitingOn::MemberUnreachable { .. } => {
            Some("kubectl describe networkpolicies".to_owned())
        }
        WaitingOn::NoLeader { .. } => {
            let mut voters = facts.last_voters();
            voters.all(|voter| failing_ms(facts, voter) >= BRIEF_MS).then(|| plugin("explain"))
        }
        WaitingOn::OthersMayDecide { members, .. } => Some(describe(&members.join(" "))),
        WaitingOn::QuorumUnsafe(_) | WaitingOn::UnhealthyVoter { .. } => {
            if let Some(stopped) = stopped_voter(facts) {
                return Some(format!("{} {}", plugin("start"), stopped.name));
            }
            // A replacement that is due, and still holds up this step, is refused itself.
            let is_refused = matches!(reason, WaitingOn::QuorumUnsafe(_));
            let mut failed = facts.voter_objects().filter(|voter| facts.dead(voter));
            let needs_user = |voter: &MemberObject| {
                !has_remedy(facts, voter)
                    || is_refused && matches!(facts.replacement(voter), Replacement::Now { .. })
            };
            failed.any(needs_user).then(|| plugin("explain"))
        }
        WaitingOn::DiskFailing { .. } | WaitingOn::MemberUnhealthy { .. } => {
            is_left_alone().then(|| plugin("explain"))
        }
        WaitingOn::AlarmRaised { kind, member } => {
            let is_handled = match kind {
                AlarmKind::NoSpace => facts.moving().is_none(),
                AlarmKind::Corrupt => member.is_some() && !is_left_alone(),
            };
            (!is_handled).then(|| plugin("explain"))
        }
        WaitingOn::MemberStarting { member, .. }
        | WaitingOn::PodTerminating { member, node_silent: false } => {
            let lasts = lasts(facts.policy.operation_timeout_ms.max(PROVISIONING_MS));
            (lasts && is_left_alone()).then(|| describe(member))
        }
        WaitingOn::NodeSilent { member } | WaitingOn::PodTerminating { member, .. } => {
            is_left_alone().then(|| describe(member))
        }
        WaitingOn::MemberCannotStart { member, how } => match how {
            Broken::CrashLooping { .. } => {
                let is_hopeless =
                    is_left_alone() || object.is_some_and(|object| is_untried(facts, object));
                (is_hopeless && lasts(BRIEF_MS))
                    .then(|| format!("kubectl logs --previous {member}"))
            }
            Broken::Image | Broken::Config => lasts(BRIEF_MS).then(|| describe(member)),
            Broken::Unschedulable | Broken::Volume | Broken::VolumeNode => {
                (lasts(PROVISIONING_MS) && is_left_alone()).then(|| describe(member))
            }
            Broken::Stranded | Broken::RecreatedVolume | Broken::NoVolume => {
                is_left_alone().then(|| format!("kubectl describe pvc data-{member}"))
            }
        },
        WaitingOn::NoSpareNode { member, .. } => {
            (lasts(PROVISIONING_MS) || facts.is_overdue()).then(|| describe(member))
        }
        WaitingOn::SidecarNotReady { member, .. } | WaitingOn::PodNotReady { member } => {
            let good_since_ms = object.and_then(answer)?.good_since_ms?;
            (facts.since(good_since_ms) >= BRIEF_MS).then(|| describe(member))
        }
        WaitingOn::ActionFailed { action, .. } => {
            let failed = facts.failed(action)?;
            (failed.failures > FAILURES_TOLERATED).then(|| plugin("status"))
        }
        WaitingOn::ExistingData(_) => Some(plugin("claims")),
        WaitingOn::VolumeGrowing { member, overdue } => {
            overdue.then(|| format!("kubectl describe pvc data-{member}"))
        }
        // The operator replaces the member, but cannot stop the program that deletes claims.
        WaitingOn::VolumeClaimDeleted { member } => {
            Some(format!("kubectl describe pvc data-{member}"))
        }
        WaitingOn::OperationOverdue { .. } => Some(plugin("status")),
        WaitingOn::MigrationBlocked { .. } | WaitingOn::RemovedByOthers { .. } => {
            Some(plugin("migrate"))
        }
        WaitingOn::HandedOver => Some(format!("kubectl delete quoratecluster {cluster}")),
        WaitingOn::RolloutHalted { .. } => Some(plugin("approve")),
        WaitingOn::RequestRefused { member, request, .. } => Some(match request {
            Request::Restart(RestartOf::Cluster) => {
                format!("kubectl annotate quoratecluster {cluster} quorate.dev/restart-")
            }
            Request::Restart(RestartOf::Member) => {
                format!("kubectl annotate quoratemember {member} quorate.dev/restart-")
            }
            Request::Stop => format!("{} {member}", plugin("start")),
            Request::Lead => format!("kubectl annotate quoratemember {member} quorate.dev/lead-"),
        }),
    }
}

/// The operator replaces this member, now or when its time is up, or the member is only restarting.
fn has_remedy(facts: &Facts<'_>, object: &MemberObject) -> bool {
    let is_leaving = facts.operation().and_then(|operation| operation.kind.leaving());
    let is_planned = facts.move_due_in_ms(object).is_some() || is_leaving == Some(&object.name);
    let is_replaced = is_planned && (facts.serves(object) || facts.may_remove(object))
        || matches!(facts.replacement(object), Replacement::Later { .. } | Replacement::Now { .. });
    let acts = facts.membership.is_some() && !facts.observed.desired.paused;
    acts && (is_replaced || facts.is_on_its_way(object))
}

/// No other member runs the revision of its Pod, so a successor would probably fail too.
fn is_untried(facts: &Facts<'_>, object: &MemberObject) -> bool {
    pod(object).is_some_and(|pod| facts.trial(object, &pod.revision) != Trial::Works)
}

fn stopped_voter<'a>(facts: &Facts<'a>) -> Option<&'a MemberObject> {
    facts.objects.iter().copied().find(|object| facts.is_stopped(object))
}

/// For how long a member that should run has been unhealthy. A hibernation does not count.
fn failing_ms(facts: &Facts<'_>, object: &MemberObject) -> u64 {
    let for_ms = facts.unhealthy_ms(object).unwrap_or_default();
    match facts.operation() {
        Some(operation) if operation.kind == OperationKind::Wake => {
            for_ms.min(facts.since(operation.started_ms))
        }
        _ if facts.membership.is_some() => facts.evident_ms(object).unwrap_or_default(),
        _ if facts.target().is_some_and(|target| target.replicas == 0) => 0,
        _ => for_ms,
    }
}
