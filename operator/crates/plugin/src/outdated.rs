//! Detects a status that the operator has not kept up to date, because it is down or hangs.
//!
//! A status has no time, since an idle operator writes nothing. But the kubelets probe each member with
//! a linearizable read, so the Pods show whether a member that is listed as healthy still is.

use crd::{ConditionType, Health, MemberSummary, QuorateClusterStatus, Reason, Role};
use k8s_openapi::api::core::v1::Pod;

use crate::kubectl::Cluster;

/// The reason in the output that replaces that of the condition `Ready`.
pub(crate) const REASON: &str = "StatusOutdated";

/// Takes back what the Pods contradict.
pub(crate) fn correct(cluster: &mut Cluster, pods: &[Pod]) {
    let (meta, Some(status)) = (&cluster.metadata, &mut cluster.status) else {
        return;
    };
    let has_failed = |member: &&MemberSummary| {
        let pod = pods.iter().find(|pod| {
            pod.metadata.namespace.as_ref() == Some(&meta.namespace)
                && pod.metadata.name.as_ref() == Some(&member.name)
        });
        member.health == Health::Healthy
            && matches!(member.role, Role::Leader | Role::Voter)
            && !is_known_as_unready(status, member)
            && pod.is_none_or(|pod| has_become_unready(pod, member))
    };
    let failed = status.members.iter().filter(has_failed);
    let failed: Vec<String> = failed.map(|member| member.name.clone()).collect();
    if failed.is_empty() {
        return;
    }
    for member in &mut status.members {
        if failed.contains(&member.name) {
            member.health = Health::Unknown;
        }
    }
    status.leader.take_if(|leader| failed.contains(leader));
    if let Some(quorum) = &mut status.quorum {
        let count = i32::try_from(failed.len()).unwrap_or(i32::MAX);
        quorum.healthy_voters = quorum.healthy_voters.saturating_sub(count).max(0);
        quorum.tolerance = quorum.tolerance.saturating_sub(count).max(0);
    }
    let message = format!(
        "the status is outdated: the Pods of {} are missing or not ready, and the operator has not \
         reported that; check that the operator is running, and ask the members with `kubectl quorate explain {}`",
        failed.join(", "),
        meta.name
    );
    let kinds = [ConditionType::Ready, ConditionType::Available].map(ConditionType::as_str);
    for condition in &mut status.conditions {
        if kinds.contains(&condition.type_.as_str()) {
            "Unknown".clone_into(&mut condition.status);
            REASON.clone_into(&mut condition.reason);
            condition.message.clone_from(&message);
        }
    }
}

fn is_known_as_unready(status: &QuorateClusterStatus, member: &MemberSummary) -> bool {
    let reasons = [Reason::PodNotReady, Reason::SidecarNotReady].map(Reason::as_str);
    let mut waiting = status.waiting.iter();
    waiting.any(|wait| {
        wait.member.as_ref() == Some(&member.name) && reasons.contains(&wait.reason.as_str())
    })
}

/// The Pod of a member that has just started is not ready until its first probe.
fn has_become_unready(pod: &Pod, member: &MemberSummary) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| {
        condition.type_ == "Ready"
            && condition.status != "True"
            && condition.last_transition_time >= member.since
    })
}
