//! `status.waiting`: the reasons of the plan, and an error outside of it.

use crd::{QuorateCluster, QuorateClusterStatus, Waiting};
use kube::ResourceExt as _;
use planner::{Observed, Plan};

use super::messages::bounded;
use crate::clock::time;
use crate::error::{Error, NetworkPolicyFailure};

/// The limit of the schema.
const WAITING_MAX: usize = 32;

/// Reason for an error of the API server or a member that the planner does not know.
pub(crate) const REFUSED: &str = "Refused";

/// An error outside of the plan that stops the next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub message: String,
    /// Only a user can resolve it, so there is no progress until then.
    pub(crate) needs_user: bool,
    /// Waiting does not help, so the condition `Stalled` is true. A missing Secret is no such case,
    /// because another controller may be about to create it.
    pub(crate) stalls: bool,
}

impl Refused {
    pub(crate) fn of(error: &impl ToString) -> Self {
        Self { message: error.to_string(), needs_user: false, stalls: false }
    }

    /// The reason for a direct write that has failed; `None` if it only has to wait a moment.
    pub(crate) fn of_write(error: &Error) -> Option<Self> {
        match error {
            Error::DeletedCluster | Error::CertificatesPending(_) => None,
            error => Some(Self {
                needs_user: matches!(error, Error::NameConflict(_) | Error::Certificates(_)),
                stalls: matches!(
                    error,
                    Error::NameConflict(_)
                        | Error::NetworkPolicy(
                            NetworkPolicyFailure::Invalid(_)
                                | NetworkPolicyFailure::RestrictedSource(_)
                        )
                ),
                ..Self::of(error)
            }),
        }
    }
}

/// All reasons to wait, each with the time since when. The reason for a failing member changes with
/// each of its starts, so its time is that of the member's failure; otherwise it is that of the
/// same reason in the old status.
pub(super) fn waiting(
    plan: Option<(&Plan, &Observed)>,
    refused: Option<&Refused>,
    cluster: &QuorateCluster,
    failing: impl Fn(&str) -> Option<u64>,
    now_ms: u64,
) -> Vec<Waiting> {
    let planned = plan.iter().flat_map(|(plan, observed)| {
        let reasons = plan.waiting.iter();
        reasons
            .map(|wait| (wait.reason(), wait.about(), wait.message(observed), plan.command(wait)))
    });
    let describe =
        refused.map(|_| format!("kubectl describe quoratecluster {}", cluster.name_any()));
    let refused =
        refused.map(|refusal| (REFUSED, None, refusal.message.clone(), describe.as_deref()));
    let all = planned.chain(refused);
    let old = cluster.status.as_ref().map_or(&[][..], |status| &status.waiting);
    let mut waiting: Vec<Waiting> = Vec::new();
    for (reason, member, message, command) in all {
        let is_it = |wait: &&Waiting| wait.reason == reason && wait.member == member;
        if waiting.len() == WAITING_MAX || waiting.iter().any(|wait| is_it(&wait)) {
            continue;
        }
        let same = || old.iter().find(is_it)?.since.clone();
        let since = member.as_deref().and_then(&failing).map(time).or_else(same);
        waiting.push(Waiting {
            reason: reason.to_owned(),
            member,
            message: bounded(message),
            command: command.map(|command| in_namespace(command, cluster)),
            since: since.or_else(|| Some(time(now_ms))),
        });
    }
    waiting
}

/// The command as it works from any context of kubectl.
pub(crate) fn in_namespace(command: &str, cluster: &QuorateCluster) -> String {
    match &cluster.metadata.namespace {
        Some(namespace) if command.starts_with("kubectl ") => {
            bounded(format!("{command} --namespace={namespace}"))
        }
        _ => bounded(command.to_owned()),
    }
}

/// Adds a reason that is not from the plan, and for which nothing waits. It keeps its time.
pub(crate) fn add_note(
    old: Option<&QuorateClusterStatus>,
    new: &mut QuorateClusterStatus,
    note: Waiting,
) {
    let mut known = old.into_iter().flat_map(|old| &old.waiting);
    let since = known.find(|wait| wait.reason == note.reason).and_then(|wait| wait.since.clone());
    if new.waiting.len() < WAITING_MAX {
        let since = since.or(note.since);
        new.waiting.push(Waiting { since, message: bounded(note.message), ..note });
    }
}

/// The time since when a member has not been healthy, in whole seconds, as the API server stores
/// times.
pub(super) fn failing_since(observed: &Observed, member: &str) -> Option<u64> {
    let object = observed.members.iter().find(|object| object.name == member)?;
    let since = match &object.probe {
        planner::Probe::Silent { failed_since_ms, .. } => Some(*failed_since_ms),
        planner::Probe::Answered(answer) => answer.bad_since_ms,
        planner::Probe::Unknown => None,
    };
    since.map(|ms| ms / 1000 * 1000)
}

#[cfg(test)]
mod tests {
    use kube::runtime::events::EventType;
    use planner::WaitingOn;

    use super::*;
    use crate::fixtures::Fixture;
    use crate::status::events::new_events;

    #[test]
    fn an_error_is_a_warning_event_and_each_unknown_member_has_its_own() {
        let unknown = |id| WaitingOn::UnknownMember {
            id: planner::MemberId(id),
            name: String::new(),
            peer_urls: Vec::new(),
        };
        let starting = WaitingOn::MemberStarting { member: "a-1".to_owned(), pending: None };
        let plan = Plan {
            action: None,
            waiting: vec![unknown(1), unknown(2), starting],
            commands: [1, 2].map(|id| (unknown(id), format!("etcdctl member remove {id}"))).into(),
            summary: planner::Summary {
                current_revision: None,
                phase: planner::Phase::Working,
                quorum: None,
                members: Vec::new(),
                operation: None,
                cancelled: None,
                migration: None,
                conditions: Vec::new(),
            },
        };
        let refused = Refused::of(&"no");
        let observed = Fixture::new().observed(0);
        let old = QuorateClusterStatus::default();
        let new = QuorateClusterStatus {
            waiting: waiting(
                Some((&plan, &observed)),
                Some(&refused),
                &Fixture::new().objects.cluster,
                |_| None,
                0,
            ),
            ..QuorateClusterStatus::default()
        };
        let events: Vec<_> = new_events(&old, &new, Some(&plan))
            .into_iter()
            .map(|event| (event.reason, event.kind))
            .collect();
        let warning = |reason: &str| (reason.to_owned(), EventType::Warning);
        assert_eq!(
            events,
            [
                warning("UnknownMember"),
                warning("UnknownMember"),
                ("MemberStarting".to_owned(), EventType::Normal),
                warning("Refused"),
            ]
        );
        assert_eq!(new_events(&new, &new, Some(&plan)), []);
    }
}
