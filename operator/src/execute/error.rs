//! Errors of actions: whether to reconcile again, and what a user can do.
//!
//! The API server's codes, reasons and fields decide what the operator does next. The text of an
//! error may be that of an admission policy, so it only selects the advice in a message.

use kube::core::Status;
use kube::core::response::StatusDetails;
use planner::{MemberId, Observed, Role};

use crate::error::Slow;
use crate::kubernetes::ownership::NameConflict;
use crate::kubernetes::requests::answer;
use crate::member_client;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// the API server returned an error
    #[error("{act}: {}", answer(.source))]
    Api { act: String, source: Box<kube::Error> },
    /// the API server does not accept the Pod
    #[error("{act}: the pod is rejected: {why}")]
    Rejected {
        act: String,
        /// the API server's error, and what to do
        why: String,
    },
    /// a member returned an error, or did not respond
    #[error("{act}: {why}")]
    Member {
        act: String,
        /// the error, and what to do
        why: String,
    },
    /// an object of another owner has the name of the new one
    #[error("{act}: {name_conflict}")]
    NameConflict { act: String, name_conflict: NameConflict },
    /// the backup from which the cluster starts cannot be used
    #[error("{act}: {why}")]
    Restore { act: String, why: String },
    /// the plan names something that does not exist
    #[error("{act}: {missing}")]
    Missing { act: String, missing: &'static str },
    #[error(transparent)]
    Slow(#[from] Slow),
}

impl Error {
    /// Whether the API server rejected the Pod itself, as opposed to a failed request.
    pub(crate) fn rejects_pod(&self) -> bool {
        matches!(self, Self::Rejected { .. })
    }

    /// The error without the action, for a status that names the action too.
    pub(crate) fn why(&self) -> String {
        match self {
            Self::Api { source, .. } => answer(source),
            Self::Rejected { why, .. } | Self::Member { why, .. } | Self::Restore { why, .. } => {
                why.clone()
            }
            Self::NameConflict { name_conflict, .. } => name_conflict.to_string(),
            Self::Missing { missing, .. } => (*missing).to_owned(),
            Self::Slow(slow) => slow.to_string(),
        }
    }
}

/// Whether the error means that the object has changed since it was read: it was deleted or
/// created, or has another resource version or UID.
pub(super) fn is_conflict(status: &Status) -> bool {
    let names_uid = |details: &StatusDetails| {
        let mut causes = details.causes.iter();
        causes.any(|cause| cause.field == "metadata.uid")
    };
    status.is_not_found()
        || status.is_already_exists()
        || status.is_conflict()
        || status.is_invalid() && status.details.as_ref().is_some_and(names_uid)
}

/// Whether the API server has validated the object and rejected it: contradicting fields, an
/// unknown priority class, a quota, an admission policy.
pub(super) fn is_rejection(status: &Status) -> bool {
    matches!(status.code, 400 | 403 | 422)
}

/// Advice for the user whose Pod was rejected. `is_bare`: the spec sets no resources.
pub(super) fn advice(status: &Status, is_bare: bool) -> &'static str {
    let has = |part: &str| status.message.contains(part);
    if has(" cannot create resource ") {
        "grant this permission to the operator's ServiceAccount; charts/quorate-operator has the roles"
    } else if has("because it is being terminated") {
        "the cluster is deleted with its namespace"
    } else if has("denied the request") || has("denied request") {
        "correct spec.podTemplate, or the policy that forbids it"
    } else if status.code == 403 && is_bare {
        "if a quota or a policy requires requests or limits, set spec.podTemplate.resources"
    } else if status.code == 403 {
        "correct spec.podTemplate, or the quota or policy that forbids it"
    } else {
        "correct spec.podTemplate"
    }
}

/// A member's error for a user: with the names of members in place of their IDs.
pub(super) fn explained(error: &member_client::Error, observed: &Observed) -> String {
    let mut text = error.to_string();
    let Some(membership) = &observed.membership else {
        return text;
    };
    for member in membership.members.iter().filter(|member| !member.name.is_empty()) {
        let id = member.id.to_string();
        // A short one could be part of another word.
        if id.len() >= 8 {
            text = text.replace(&id, &member.name);
        }
    }
    let serves = |id: MemberId| {
        let mut members = observed.members.iter();
        members.any(|member| {
            matches!(&member.probe, planner::Probe::Answered(answer)
                if answer.id == id && answer.good_since_ms.is_some())
        })
    };
    let members = || membership.members.iter();
    let mut voters = members().filter(|member| member.role == Role::Voter);
    let leader = members().find(|member| member.id == membership.leader);
    match leader {
        Some(leader)
            if error.is(&api::Error::Unhealthy) && voters.all(|member| serves(member.id)) =>
        {
            format!(
                "the leader {} does not reach every voter, although all of them answer the operator ({text}); if \
                 this lasts, move the leadership to another voter with `etcdctl move-leader`",
                leader.name
            )
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use planner::Action;
    use serde_json::{Value, json};

    use super::*;
    use crate::execute::act::{Clients, Done};
    use crate::execute::dispatch::dispatch;
    use crate::fixtures::{Fixture, api_server, settings};
    use crate::member_client::Members;

    fn conflict(status: Value) -> bool {
        is_conflict(&serde_json::from_value(status).expect("a status"))
    }

    #[test]
    fn a_conflict_is_recognised_by_code_and_field_and_never_by_text() {
        let text = "admission webhook \"fluid.example\" denied the request: object has been modified, uid conflict";
        for (code, reason) in [(403, "Forbidden"), (422, "Invalid"), (400, "BadRequest")] {
            assert!(!conflict(
                json!({"status": "Failure", "code": code, "reason": reason, "message": text})
            ));
        }
        for (code, reason) in [(404, "NotFound"), (409, "Conflict"), (409, "AlreadyExists")] {
            assert!(conflict(json!({"status": "Failure", "code": code, "reason": reason})));
        }
        let invalid = |field: &str| {
            json!({"status": "Failure", "code": 422, "reason": "Invalid", "details": {
                "causes": [{"reason": "FieldValueInvalid", "message": "immutable", "field": field}]}})
        };
        assert!(conflict(invalid("metadata.uid")));
        assert!(!conflict(invalid("spec.containers[0].resources.requests")));
    }

    /// The result of the creation of a Pod and of a volume claim that the API server answers with
    /// this status.
    async fn results(code: u16, reason: &str, message: &str) -> [Result<Done, Error>; 2] {
        let status = json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason,
            "message": message});
        let (client, _) = api_server(move |request| {
            (request.method == http::Method::POST).then(|| status.clone())
        });
        let members = Members::default();
        let settings = settings();
        let clients = Clients { client: &client, members: &members, settings: &settings };
        let mut fixture = Fixture::settled();
        let current = fixture.plan(fixture.responses(), 1000);
        let name = || "a-0".to_owned();
        let pod = Action::EnsurePod {
            name: name(),
            revision: current.observed.desired.revision.clone(),
            start: planner::Start::Existing,
            membership: None,
        };
        let claim = Action::EnsureVolume { name: name() };
        [dispatch(clients, &current, &pod).await, dispatch(clients, &current, &claim).await]
    }

    #[tokio::test]
    async fn each_kind_of_rejected_pod_has_its_advice() {
        let webhook =
            "admission webhook \"images.example\" denied the request: the image is not signed";
        let policy =
            "ValidatingAdmissionPolicy 'probes' with binding 'all' denied request: no probes";
        let of_policy = "correct spec.podTemplate, or the policy that forbids it";
        for (code, reason, message, advice) in [
            (
                403,
                "Forbidden",
                "pods \"a-0\" is forbidden: exceeded quota: pods, requested: pods=1, used: pods=3, limited: pods=3",
                "if a quota or a policy requires requests or limits, set spec.podTemplate.resources",
            ),
            (
                403,
                "Forbidden",
                "pods is forbidden: User \"system:serviceaccount:n:operator\" cannot create resource \"pods\" in API \
                 group \"\" in the namespace \"n\"",
                "grant this permission to the operator's ServiceAccount; charts/quorate-operator has the roles",
            ),
            (
                403,
                "Forbidden",
                "pods \"a-0\" is forbidden: unable to create new content in namespace n because it is being terminated",
                "the cluster is deleted with its namespace",
            ),
            (
                422,
                "Invalid",
                "Pod \"a-0\" is invalid: spec.containers[0].resources.requests: Invalid value: \"2\": must be less \
                 than or equal to cpu limit",
                "correct spec.podTemplate",
            ),
            (400, "BadRequest", webhook, of_policy),
            (403, "Forbidden", webhook, of_policy),
            (422, "Invalid", policy, of_policy),
        ] {
            let [pod, claim] = results(code, reason, message).await;
            let pod = pod.expect_err("the pod is rejected");
            assert!(pod.rejects_pod(), "{code} {message}");
            assert_eq!(pod.why(), format!("{message}; {advice}"));
            // The advice is about Pods.
            let claim = claim.expect_err("the claim is rejected");
            assert!(!claim.rejects_pod(), "{code} {message}");
            assert_eq!(claim.why(), message);
        }
    }

    #[tokio::test]
    async fn a_conflict_leads_to_another_reconcile_and_a_server_error_to_a_retry() {
        for (code, reason, message) in [
            (409, "AlreadyExists", "\"a-0\" already exists"),
            (409, "Conflict", "the object has been modified"),
            (404, "NotFound", "namespaces \"n\" not found"),
        ] {
            for result in results(code, reason, message).await {
                let result = result.expect("no error");
                assert_eq!(result, Done::Stale(message.to_owned()));
            }
        }
        for (code, reason, message, why) in [
            (
                500,
                "InternalError",
                "Internal error occurred: failed calling webhook \"images.example\": context deadline exceeded",
                None,
            ),
            (504, "Timeout", "the request did not complete in time", None),
            (503, "ServiceUnavailable", "", Some("status 503 ServiceUnavailable")),
        ] {
            for result in results(code, reason, message).await {
                let error = result.expect_err("the request failed");
                assert!(!error.rejects_pod(), "{code} {message}");
                assert_eq!(error.why(), why.unwrap_or(message));
                // kube's own text repeats the status as a Rust value.
                assert!(!error.to_string().contains("Status {"), "{error}");
            }
        }
    }

    #[test]
    fn an_unhealthy_cluster_is_explained_by_what_the_operator_observes() {
        let mut fixture = Fixture::settled_with(3);
        let mut responses = fixture.responses();
        let text = "etcdserver: unhealthy cluster";
        let error = member_client::Error::Refused {
            what: "member add",
            error: client::Error::Status { code: 14, text: text.to_owned() },
        };
        let observed = fixture.plan(responses.clone(), 1000).observed;
        assert_eq!(
            explained(&error, &observed),
            format!(
                "the leader a-0 does not reach every voter, although all of them answer the operator (member add: \
                 {text}); if this lasts, move the leadership to another voter with `etcdctl move-leader`"
            )
        );
        // The operator does not reach the voter either: the leader is right.
        responses.by_member.remove("a-2");
        let observed = fixture.plan(responses, 2000).observed;
        assert_eq!(explained(&error, &observed), format!("member add: {text}"));
    }
}
