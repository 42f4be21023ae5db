//! Status messages for the user. Each names the object, its state, since when, and the next step.
//!
//! A reason is a small value that stays the same from one plan to the next. The rest of its message
//! comes from the observation.

use std::fmt::Write as _;

use quorum::Finding;

use crate::facts::{answer, has_disk_fault, is_terminating};
use crate::waiting::{Span, release};
use crate::{
    Action, Broken, MemberObject, Observed, OperationKind, Outcome, Pending, Pod, PodFacts,
    PodPhase, Probe, Replace, Retention, Stop, WaitingOn,
};

/// Shorter durations are not shown, because most starts take less.
const LONG_MS: u64 = 60_000;

impl WaitingOn {
    /// The message for status and Events.
    pub fn message(&self, observed: &Observed) -> String {
        let found = |name: &str| observed.members.iter().find(|object| object.name == name);
        let sentence = match self {
            WaitingOn::MemberStarting { member, .. } => found(member)
                .and_then(|object| no_node(object).or_else(|| starting(object, observed))),
            WaitingOn::DiskFailing { member } => {
                found(member).and_then(|object| disk_failing(object, observed))
            }
            WaitingOn::MemberUnhealthy { member } => found(member)
                .and_then(answer)
                .map(|answer| format!("{self}: {}", Finding::join(&answer.errors))),
            WaitingOn::MemberWarning { member } => found(member)
                .and_then(answer)
                .map(|answer| format!("{self}: {}", Finding::join(&answer.warnings))),
            WaitingOn::NoSpareNode { member, .. } => found(member)
                .and_then(|object| pod(object)?.problem.as_ref())
                .map(|problem| format!("{self}: {problem}")),
            WaitingOn::MemberStopped { member } => Some(format!(
                "{self}; `kubectl quorate start {} {member}` starts it again",
                observed.desired.cluster
            )),
            WaitingOn::QuorumNotRunning { voters, answering, needed, .. } => {
                let stopped = observed.members.iter().find(|object| object.stop == Stop::Accepted);
                stopped.map(|stopped| {
                    format!(
                        "{answering} of {voters} voters run, {needed} are needed; {} has its data, but is stopped as requested",
                        stopped.name
                    )
                })
            }
            WaitingOn::NothingCommits => Some(nothing_commits(observed)),
            // A process that hangs on its disk keeps its Pod as a lost node does.
            WaitingOn::ReplacementDue { member, why: Replace::NodeSilent, .. }
            | WaitingOn::ReplacementsUsedUp { member, why: Replace::NodeSilent, .. }
            | WaitingOn::ReplacementNotAllowed { member, why: Replace::NodeSilent } => {
                found(member).filter(|object| is_terminating(object)).map(|_| {
                    let why = Replace::NodeSilent.to_string();
                    self.to_string().replace(&why, "whose pod does not end")
                })
            }
            WaitingOn::MemberUnreachable { member } => found(member)
                .and_then(|object| failing_ms(object, observed))
                .map(|for_ms| {
                    format!(
                        "{member} is ready, but the operator has not reached its port 2379 for {}; \
                         check for a NetworkPolicy or service mesh that blocks the operator",
                        Span(for_ms)
                    )
                }),
            WaitingOn::MemberCannotStart { member, how } => found(member).map(|object| {
                no_node(object).unwrap_or_else(|| cannot_start(object, *how, observed))
            }),
            WaitingOn::NodeSilent { member } => found(member).and_then(|object| {
                let node = node(object)?;
                let answers = match failing_ms(object, observed)? {
                    ..1000 => "does not answer".to_owned(),
                    for_ms => format!("has not answered for {}", Span(for_ms)),
                };
                Some(format!(
                    "{member} {answers}, and its node {node} does not report; {}",
                    delete_nodes(&[node])
                ))
            }),
            WaitingOn::PodTerminating {
                member,
                node_silent: true,
            } => found(member).and_then(node).map(|node| {
                format!(
                    "the pod of {member} is being deleted, but does not end: its process hangs on \
                     its disk, or its node {node} does not report, so it may still run; only if \
                     {node} is not ready and is lost for good, run `kubectl delete node {node}`"
                )
            }),
            WaitingOn::PodTerminating { member, node_silent: false } => {
                let kind = observed.recorded.operation.as_ref().map(|operation| &operation.kind);
                let has_begun = observed.recorded.cluster_id.is_some()
                    && matches!(kind, Some(OperationKind::Bootstrap { .. }));
                has_begun.then(|| {
                    format!("{member} restarts once, without the settings for the first start")
                })
            }
            WaitingOn::OthersMayDecide { members, .. } => others_may_decide(members, observed),
            WaitingOn::ExistingData(data) => Some(data.message(&observed.desired.cluster)),
            WaitingOn::UnknownMember { id, name, .. } if observed.has_lost_migration => {
                Some(format!(
                    "member {id} ({name}) may be one of the source, but the record of the migration \
                     is lost, so the operator neither continues nor rolls back; do that by hand, as \
                     docs/migrate/with-the-operator.md describes under \"A lost record\""
                ))
            }
            // A claim that was never bound looks like a restored one that waits for its volume.
            WaitingOn::AdoptionIncomplete { answering: 0, volumes: 1.. }
                if observed.recorded.cluster_id.is_none() =>
            {
                let mut members: Vec<&str> =
                    observed.members.iter().map(|object| object.name.as_str()).collect();
                members.sort_unstable();
                Some(format!(
                    "{self}; if they never had data, as after a failed first installation, run \
                     `kubectl delete quoratecluster {}` and {}, and create the cluster again",
                    observed.desired.cluster,
                    release(&members)
                ))
            }
            WaitingOn::ClusterIdMismatch { .. } => two_stores(observed),
            WaitingOn::TargetInProgress { .. } => Some(change_waits(observed)),
            WaitingOn::QuorumLost {
                voters,
                answering,
                needed,
                ..
            } if observed.desired.storage.ephemeral => Some(format!(
                "{answering} of {voters} voters answer, {needed} are needed; members without a \
                 volume claim lose their data with their pods, so if these are gone, delete the \
                 cluster and create it again"
            )),
            WaitingOn::ActionFailed { action, .. }
                if matches!(**action, Action::GrowVolume { .. }) =>
            {
                Some(format!(
                    "{self}; if the storage class does not allow expansion, set spec.storage.expansion \
                 to Replace"
                ))
            }
            WaitingOn::QuorumLost { .. } => Some(format!(
                "{self}. If the others are lost for good, run `kubectl quorate recover {}`",
                observed.desired.cluster
            )),
            _ => None,
        };
        sentence.unwrap_or_else(|| self.to_string())
    }
}

/// For a cluster that has started next to the members of an earlier one. Its recorded ID is then
/// that of the newer store, which says nothing about the data that the user wants.
fn two_stores(observed: &Observed) -> Option<String> {
    let recorded = observed.recorded.cluster_id?;
    let mut members: Vec<&MemberObject> = observed.members.iter().collect();
    members.sort_by_key(|object| object.number);
    let (earlier, own): (Vec<_>, Vec<_>) = members
        .into_iter()
        .filter_map(|object| Some((object, answer(object)?.cluster_id)))
        .partition(|(_, cluster_id)| *cluster_id != recorded);
    let (first, _) = own.first()?;
    let (_, found) = earlier.first()?;
    let is_earlier = |object: &MemberObject| {
        let claim = crate::facts::volume(object);
        object.number < first.number && first.seed
            || claim.is_some_and(|claim| claim.cluster_uid != observed.desired.uid)
    };
    if !earlier.iter().all(|(object, _)| is_earlier(object)) || observed.desired.storage.ephemeral {
        return None;
    }
    let earlier: Vec<&str> = earlier.iter().map(|(object, _)| object.name.as_str()).collect();
    let own: Vec<&str> = own.iter().map(|(object, _)| object.name.as_str()).collect();
    let retain = match observed.desired.retention {
        Retention::Retain => "",
        Retention::Delete => "set spec.storage.retention to Retain, ",
    };
    Some(format!(
        "two stores have this name: the earlier data is on {} (cluster ID {found}), and a new \
         store was started on {} (cluster ID {recorded}); to continue with the earlier data, \
         {retain}run {}, then delete the QuorateCluster and create it again; to continue with the \
         new store, label the other claims instead",
        and(&earlier),
        and(&own),
        release(&own)
    ))
}

/// Names the disk as Kubernetes does, because the member knows only its path.
fn disk_failing(object: &MemberObject, observed: &Observed) -> Option<String> {
    let name = &object.name;
    let mut text = format!("{name} reports a fault of its disk");
    if !observed.desired.storage.ephemeral {
        let _ = write!(text, ", the volume claim data-{name}");
    }
    if let Some(node) = node(object) {
        let _ = write!(text, " on node {node}");
    }
    let _ = write!(text, ": {}", Finding::join(&answer(object)?.errors));
    // Without a quorum the member cannot be replaced, and its data may be needed.
    if observed.membership.is_some() && !object.deletion_requested {
        let _ = write!(
            text,
            ". If the volume cannot be repaired or grown, replace the member with `kubectl delete \
             quoratemember {name}`"
        );
    }
    Some(text)
}

/// Names the members whose disks are the cause; failing that, quotes a member.
fn nothing_commits(observed: &Observed) -> String {
    let reason = WaitingOn::NothingCommits;
    let failing = observed.members.iter().filter(|object| has_disk_fault(object));
    let mut failing: Vec<&str> = failing.map(|object| object.name.as_str()).collect();
    failing.sort_unstable();
    if !failing.is_empty() {
        return format!("{reason}; check the disks of {}", and(&failing));
    }
    let stall = observed.members.iter().find_map(|object| answer(object)?.commit_stall.as_ref());
    stall.map_or_else(|| reason.to_string(), |stall| format!("{reason}: {stall}"))
}

/// For a volume whose zone has no node, as after a node pool was scaled to zero.
fn no_node(object: &MemberObject) -> Option<String> {
    let place = crate::facts::volume(object)?.node_needed_in.as_ref()?;
    Some(format!(
        "no node in {place} for the volume of {}; the member starts when there is one",
        object.name
    ))
}

fn cannot_start(object: &MemberObject, how: Broken, observed: &Observed) -> String {
    let name = &object.name;
    let mut text = match failing_ms(object, observed) {
        Some(for_ms) if for_ms >= LONG_MS => {
            format!("{name} has not been healthy for {}: {how}", Span(for_ms))
        }
        _ => format!("{name} cannot start: {how}"),
    };
    match pod(object) {
        Some(PodFacts { problem: Some(problem), .. }) => {
            let _ = write!(text, ": {problem}");
        }
        Some(PodFacts { phase: PodPhase::CrashLooping { .. }, .. }) => {
            let _ = write!(text, "; see `kubectl logs --previous {name}`");
        }
        _ => {}
    }
    if how == Broken::RecreatedVolume {
        let _ = write!(
            text,
            "; if it has all data of the old claim, run `kubectl patch quoratemember {name} \
             --subresource=status --type=merge --patch='{{\"status\":{{\"volumeUID\":null}}}}'`"
        );
    }
    // Without a quorum the member cannot be replaced, and its data may be needed.
    let is_replaced = object.deletion_requested
        || observed
            .recorded
            .operation
            .iter()
            .any(|operation| operation.kind.leaving() == Some(name));
    if how == Broken::VolumeNode && observed.membership.is_some() && !is_replaced {
        let _ = write!(
            text,
            "; if a drain of that node is stuck, run `kubectl delete quoratemember {name}`: the \
             operator replaces the member on another node, and the drain continues"
        );
    }
    text
}

/// Why a member has not started yet; `None` while there is nothing to add.
fn starting(object: &MemberObject, observed: &Observed) -> Option<String> {
    let name = &object.name;
    let pod = pod(object)?;
    let for_ms = failing_ms(object, observed)?;
    let silent = matches!(object.probe, Probe::Silent { .. });
    match pod.phase {
        PodPhase::Pending(
            pending @ (Pending::Starting | Pending::Preparing { .. } | Pending::Restoring),
        ) => {
            let why = match (&pod.problem, pending) {
                (Some(problem), _) => format!(": {problem}"),
                (None, _) if for_ms < LONG_MS => return None,
                (None, Pending::Starting) => format!("; see `kubectl describe pod {name}`"),
                (None, _) => format!(": {pending}; see `kubectl describe pod {name}`"),
            };
            Some(format!("{name} has not started for {}{why}", Span(for_ms)))
        }
        PodPhase::Running { .. } if silent && pod.problem.is_some() => {
            let since = Span(for_ms);
            let problem = pod.problem.as_ref()?;
            Some(format!("{name} runs and has not answered for {since}: {problem}"))
        }
        // A process that has run for long does not start: it has served before.
        PodPhase::Running { .. } if for_ms >= LONG_MS || !pod.starting => {
            let state = if silent { "has not answered" } else { "answers, but has served no read" };
            let since =
                if for_ms < 1000 { String::new() } else { format!(" for {}", Span(for_ms)) };
            Some(format!("{name} runs and {state}{since}; see `kubectl logs {name}`"))
        }
        _ => None,
    }
}

fn others_may_decide(members: &[String], observed: &Observed) -> Option<String> {
    let mut nodes: Vec<&str> = Vec::new();
    for member in members {
        let object = observed.members.iter().find(|object| object.name == *member)?;
        let node = node(object)?;
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    let do_not = if nodes.len() == 1 { "does not" } else { "do not" };
    Some(format!(
        "{} may still run on {}, which {do_not} report, and could form a quorum without the \
         survivor; {}",
        and(members),
        and(&nodes),
        delete_nodes(&nodes)
    ))
}

/// Kubernetes does not delete the Pods of a node that never returns until the Node is deleted.
fn delete_nodes(nodes: &[&str]) -> String {
    let (it, is) = match nodes {
        [node] => (*node, "is"),
        _ => ("they", "are"),
    };
    format!("if {it} {is} lost for good, run `kubectl delete node {}`", nodes.join(" "))
}

/// Names the change of the spec that waits, and the operation that it waits for.
fn change_waits(observed: &Observed) -> String {
    let desired = &observed.desired;
    let target = observed.recorded.target.as_ref();
    let change = match target {
        Some(target) if target.replicas != desired.replicas => match desired.replicas {
            0 => "hibernation".to_owned(),
            1 => "the change to 1 replica".to_owned(),
            many => format!("the change to {many} replicas"),
        },
        Some(target) if target.version != desired.version => {
            format!("the change to version {}", desired.version)
        }
        _ => "the last change of the spec".to_owned(),
    };
    let until = match &observed.recorded.operation {
        Some(operation) => end_of(&operation.kind),
        None => "the members whose volume claims are being deleted have been replaced".to_owned(),
    };
    format!("{change} waits until {until}")
}

fn end_of(kind: &OperationKind) -> String {
    match kind {
        OperationKind::Bootstrap { member } => format!("{member} has bootstrapped the cluster"),
        OperationKind::Adopt { .. } => "the kept volumes are adopted".to_owned(),
        OperationKind::AddMembers { members } => {
            let have = if members.len() == 1 { "has" } else { "have" };
            format!("{} {have} joined", and(members))
        }
        OperationKind::RemoveMember { member } => format!("{member} has been removed"),
        OperationKind::ReplaceMember { old, new, .. } => {
            format!("{old} has been replaced by {new}")
        }
        OperationKind::RollMember { member } | OperationKind::RestartMember { member } => {
            format!("{member} has restarted")
        }
        OperationKind::GrowOffline { member } => format!("the volume of {member} has grown"),
        OperationKind::Wake => "the members have started again".to_owned(),
        OperationKind::RecoverQuorum { survivor, .. } => {
            format!("the quorum is recovered from {survivor}")
        }
    }
}

impl Action {
    /// The message for status and Events.
    pub fn message(&self, observed: &Observed) -> String {
        match (self, &observed.recorded.operation) {
            (Action::FinishOperation { outcome, .. }, Some(operation)) => {
                ended(&operation.kind, *outcome, observed)
            }
            _ => self.to_string(),
        }
    }

    /// The message if the action was rejected or has failed.
    pub(crate) fn failure(&self) -> String {
        match self {
            Action::UpdateBudget { .. } => "the disruption budget cannot be written".to_owned(),
            Action::EnsureMemberObject { name, .. }
            | Action::AcceptStop { name }
            | Action::ClearLeadRequest { name } => {
                format!("the QuorateMember {name} cannot be written")
            }
            Action::EnsureVolume { name } => {
                format!("the volume claim of {name} cannot be created")
            }
            Action::GrowVolume { name, .. } => format!("the volume of {name} cannot grow"),
            Action::EnsurePod { name, .. } => format!("the pod of {name} cannot be created"),
            Action::LabelPod { name, .. } => format!("the pod of {name} cannot be labelled"),
            Action::DeletePod { name, .. } => format!("the pod of {name} cannot be deleted"),
            Action::DeleteVolume { name, .. } => {
                format!("the volume claim of {name} cannot be deleted")
            }
            Action::ReleaseVolume { name, .. } => {
                format!("the volume claim of {name} cannot be released")
            }
            Action::DeleteMemberObject { name, .. } => {
                format!("the QuorateMember {name} cannot be deleted")
            }
            Action::MemberAddLearner { name, .. } => format!("{name} cannot join"),
            Action::MemberPromote { name, .. } => format!("{name} cannot become a voter"),
            Action::MemberUpdate { name, .. } => {
                format!("the peer URL of {name} cannot be changed")
            }
            Action::MemberRemove { name, .. } => format!("{name} cannot leave the cluster"),
            Action::MoveLeader { .. } => "the leadership cannot be moved".to_owned(),
            Action::Disarm { .. } => "the alarm cannot be disarmed".to_owned(),
            Action::ReleaseCluster => "the finalizer of the cluster cannot be removed".to_owned(),
            Action::StartCheck => "the pod that checks the source cannot be created".to_owned(),
            Action::DeleteCheck => "the pod that checks the source cannot be deleted".to_owned(),
            Action::StartBackup => "the backup before the migration cannot be created".to_owned(),
            Action::CompareMembers { .. } => "the voters are not known to be equal".to_owned(),
            Action::RouteService { name, .. } => format!("the Service {name} cannot be changed"),
            Action::ScaleStatefulSet { name, .. } => {
                format!("the StatefulSet {name} cannot be scaled down")
            }
            Action::RecordTarget(_)
            | Action::RecordClusterId(_)
            | Action::RecordMigration(_)
            | Action::RecordOperation { .. }
            | Action::FinishOperation { .. }
            | Action::Compact { .. }
            | Action::Defragment { .. } => format!("{self} has failed"),
        }
    }
}

/// The result of an operation.
fn ended(kind: &OperationKind, outcome: Outcome, observed: &Observed) -> String {
    let operation = match kind {
        OperationKind::Bootstrap { member } => {
            format!("the bootstrap of the cluster with {member}")
        }
        OperationKind::Adopt { .. } => "the adoption of the kept volumes".to_owned(),
        OperationKind::AddMembers { members } => format!("the addition of {}", and(members)),
        OperationKind::RemoveMember { member } => format!("the removal of {member}"),
        OperationKind::ReplaceMember { old, new, .. } => {
            format!("the replacement of {old} by {new}")
        }
        OperationKind::RollMember { member } | OperationKind::RestartMember { member } => {
            format!("the restart of {member}")
        }
        OperationKind::GrowOffline { member } => format!("the growth of the volume of {member}"),
        OperationKind::Wake => "the end of hibernation".to_owned(),
        OperationKind::RecoverQuorum { survivor, .. } => format!("the recovery from {survivor}"),
    };
    let desired = &observed.desired;
    let requested = desired.recover.is_some() || desired.recover_malformed.is_some();
    let how = match (outcome, kind) {
        (Outcome::Done, _) => "is complete".to_owned(),
        (Outcome::CameBack, OperationKind::RecoverQuorum { .. }) => {
            "is cancelled: the quorum is back".to_owned()
        }
        (Outcome::CameBack, _) => "is cancelled: the member is healthy again".to_owned(),
        (Outcome::NotWanted, OperationKind::RecoverQuorum { survivor, .. }) if requested => {
            format!(
                "is cancelled: the volume or the node of {survivor} is lost; name another survivor"
            )
        }
        (Outcome::NotWanted, OperationKind::RecoverQuorum { .. }) => {
            "is cancelled: its request was withdrawn".to_owned()
        }
        (Outcome::NotWanted, OperationKind::ReplaceMember { why, .. })
            if why.needs_successor_first() =>
        {
            "is cancelled: it is no longer needed".to_owned()
        }
        (Outcome::NotWanted, _) => "is cancelled: the spec no longer requires it".to_owned(),
        (Outcome::CannotJoin, _) => {
            "is cancelled: the new member cannot join, and another one replaces it".to_owned()
        }
        (Outcome::Preempted, _) => "is postponed: other work comes first".to_owned(),
        (Outcome::Rejected, _) => "is postponed: the API server rejects the new pod".to_owned(),
    };
    format!("{operation} {how}")
}

/// Since when a member has not been healthy.
fn failing_ms(object: &MemberObject, observed: &Observed) -> Option<u64> {
    let since = match &object.probe {
        Probe::Unknown => None,
        Probe::Silent { failed_since_ms, .. } => Some(*failed_since_ms),
        Probe::Answered(answer) => answer.bad_since_ms,
    };
    since.map(|since| observed.now_ms.saturating_sub(since))
}

fn pod(object: &MemberObject) -> Option<&PodFacts> {
    match &object.pod {
        Pod::Present(pod) => Some(pod),
        Pod::Unknown | Pod::Absent => None,
    }
}

fn node(object: &MemberObject) -> Option<&str> {
    pod(object)?.node.as_deref()
}

/// `a`, `a and b`, `a, b and c`.
fn and(names: &[impl AsRef<str>]) -> String {
    let mut text = String::new();
    for (at, name) in names.iter().enumerate() {
        text.push_str(match names.len() - at {
            _ if at == 0 => "",
            1 => " and ",
            _ => ", ",
        });
        text.push_str(name.as_ref());
    }
    text
}
