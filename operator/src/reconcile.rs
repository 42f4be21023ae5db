//! One reconcile of one cluster, as a list of steps. No step uses this module.
//!
//! ```text
//! finalizers, certificates ─▶ observe ─▶ plan ─▶ direct writes ─▶ status ─▶ one action
//!                                ▲        │
//!                                └────────┘ once more, if there is something to do
//! ```
//!
//! A plan from the caches only shows whether there may be something to do; an action is planned on
//! objects that were read from the API server in the same reconcile. The status is written before
//! the action, conditional on the resource version that was read: on a conflict the reconcile ends.

use std::time::Duration;

use crd::QuorateCluster;

use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::MemberResponses;
use crate::context::Scope;
use crate::ensure::WriteErrors;
use crate::ensure::auth::ensure_auth;
use crate::ensure::auth::login::ensure_login;
use crate::ensure::certificates::{ensure_certificates, has_certificates, tls_status};
use crate::ensure::claims::ensure_claims;
use crate::ensure::finalizers::ensure_finalizers;
use crate::ensure::network_policy::{ensure_network_policy, holds_back_first_pod};
use crate::ensure::owners::{ensure_owners, lacks_owners};
use crate::ensure::services::{ensure_services, has_services};
use crate::ensure::token_key::{check_token_key, report_token_key};
use crate::error::{Error, within};
use crate::execute::{execute, record_action};
use crate::intervals::{AFTER_ACTION, AT_REST, DETAILS_MAX_AGE, WAITING};
use crate::kubernetes::queue::Action;
use crate::observe::migration::objects::read_migration;
use crate::observe::objects::read_again;
use crate::observe::pod_warnings::read_pod_warnings;
use crate::observe::poll::poll_members;
use crate::observe::volume_nodes::read_volume_nodes;
use crate::plan::{plan, refuse_too_many_members};
use crate::status::clients::report_clients;
use crate::status::cluster::cluster_status;
use crate::status::report::{report, report_members};
use crate::status::waiting::Refused;

/// While a cluster cannot start because a certificate is missing.
const CERTIFICATES_AGAIN: Duration = Duration::from_secs(3);

/// While a cluster cannot start because its NetworkPolicy is not in place.
const NETWORK_POLICY_AGAIN: Duration = Duration::from_secs(3);

/// Reconciles one cluster, and returns when to do so again. `objects` are from the caches.
pub(crate) async fn reconcile(
    scope: &Scope<'_>,
    mut objects: ClusterObjects,
) -> Result<Action, Error> {
    if let Some(next) = ensure_finalizers(scope, &objects).await? {
        return Ok(next);
    }
    refuse_too_many_members(scope, &objects).await?;

    // A cluster that is protected from deletion continues to serve, and its members need their
    // names and certificates.
    let deleted = objects.cluster.metadata.deletion_timestamp.is_some();
    let may_change = |cluster: &QuorateCluster| {
        !cluster.spec.paused && (!deleted || cluster.spec.deletion_protection)
    };
    // The operator needs its certificate to poll the members.
    let certificates = ensure_certificates(scope, &objects, may_change(&objects.cluster)).await;
    objects.lacks_certificates = certificates.is_err();

    let login = ensure_login(scope, &objects, may_change(&objects.cluster));
    let login = within("reading the password of root", login).await;

    objects.migration = read_migration(scope, &objects).await;
    let responses = poll_members(scope, &objects).await;
    let mut current = observe_and_plan(scope, objects, responses, DETAILS_MAX_AGE).await?;
    if current.plan.action.is_some()
        || current.objects.misses_pod_or_claim()
        || lacks_owners(&current.objects)
    {
        let Some((objects, responses)) = read_again(scope, current).await? else {
            return Ok(Action::await_change());
        };
        current = observe_and_plan(scope, objects, responses, Duration::ZERO).await?;
    }

    let cluster = &current.objects.cluster;
    let mut errors = WriteErrors {
        certificates: certificates.err(),
        auth: login.err(),
        ..WriteErrors::default()
    };
    match ensure_owners(scope, &current.objects).await {
        Ok(true) => return Ok(Action::requeue(AFTER_ACTION)),
        owners => errors.owners = owners.err(),
    }
    if may_change(cluster) {
        errors.network_policy = ensure_network_policy(scope, &current).await.err();
        let services = ensure_services(scope, &current);
        errors.services = within("applying the services", services).await.err();
    }
    if !cluster.spec.paused {
        errors.claims = ensure_claims(scope, &current).await.err();
    }
    check_token_key(scope, &current, may_change(cluster)).await;
    if may_change(cluster) {
        match ensure_auth(scope, &current).await {
            Ok(true) => return Ok(Action::requeue(AFTER_ACTION)),
            auth => errors.auth = errors.auth.or(auth.err()),
        }
    }

    report_and_execute(scope, &current, errors.first()).await
}

/// Adds what no cache has to the objects, and plans. What is known of the nodes of volumes may be
/// at most `nodes_age_max` old.
async fn observe_and_plan(
    scope: &Scope<'_>,
    mut objects: ClusterObjects,
    responses: MemberResponses,
    nodes_age_max: Duration,
) -> Result<Reconciliation, Error> {
    read_volume_nodes(scope, &mut objects, &responses, nodes_age_max).await;
    read_pod_warnings(scope, &mut objects).await;
    plan(scope, objects, responses).await
}

/// Writes the status, then executes the action. `write_error` is that of a direct write.
pub(crate) async fn report_and_execute(
    scope: &Scope<'_>,
    current: &Reconciliation,
    write_error: Option<Error>,
) -> Result<Action, Error> {
    let refused = write_error.as_ref().and_then(Refused::of_write);
    let template = &scope.context.settings.member_host;
    let mut new = cluster_status(current, refused.as_ref(), template);
    new.tls = tls_status(scope);
    report_token_key(scope, current, &mut new);
    report_clients(scope, current, &mut new);

    let stopped = write_error.filter(|_| !members_can_run(scope, &current.objects));
    let recorded = stopped.is_none() && record_action(&mut new, current);
    if recorded && !scope.context.leadership.may_act() {
        return Err(Error::NotLeading);
    }
    let Some(version) = report(scope, current, &new, recorded).await? else {
        return Ok(Action::requeue(AFTER_ACTION));
    };

    let next = match stopped {
        None => execute(scope, current, recorded.then_some(&version)).await,
        Some(Error::DeletedCluster) => Ok(Action::poll(WAITING, AT_REST)),
        // A user or cert-manager is about to create it.
        Some(Error::Certificates(_) | Error::CertificatesPending(_)) => {
            Ok(Action::poll(CERTIFICATES_AGAIN, AT_REST))
        }
        Some(Error::NetworkPolicy(_)) => Ok(Action::poll(NETWORK_POLICY_AGAIN, AT_REST)),
        Some(error) => Err(error),
    };
    // After the action, which matters more if the operator is killed here.
    report_members(scope, current, PartialEq::ne).await?;
    next
}

/// Without Services the members would not find each other, and without certificates they would not
/// start. Without the NetworkPolicy a new cluster would be open to all Pods. If these only differ from what they should be, the action is executed.
fn members_can_run(scope: &Scope<'_>, objects: &ClusterObjects) -> bool {
    (!objects.needs_certificates() || has_certificates(scope))
        && has_services(scope, objects)
        && !holds_back_first_pod(scope, objects)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::clock::now_ms;
    use crate::fixtures::{Fixture, api_server, context, grpc_server, scope};

    #[tokio::test]
    async fn a_settled_cluster_causes_no_requests() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        let scope = scope(&context);
        let mut fixture = Fixture::settled();
        // The first reconciles record the target and write the statuses.
        for _ in 0..5 {
            let current =
                plan(&scope, fixture.objects.clone(), fixture.responses()).await.expect("a plan");
            let next = report_and_execute(&scope, &current, None).await.expect("no error");
            let written = requests.take();
            if written.is_empty() {
                assert_eq!(current.plan.summary.phase, planner::Phase::Ready);
                assert_eq!(next, Action::requeue(AT_REST));
                return;
            }
            fixture.store(&written);
        }
        panic!("each reconcile writes something");
    }

    #[tokio::test]
    async fn a_member_reports_its_health_before_the_cluster_does() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        let mut fixture = Fixture::settled();
        let current = fixture.plan(fixture.responses(), now_ms());
        let next = report_and_execute(&scope(&context), &current, None).await;
        next.expect("no error");
        assert_eq!(
            requests.take_lines()[..2],
            ["PUT quoratemembers/a-0/status", "PUT quorateclusters/a/status"]
        );
    }

    #[tokio::test]
    async fn a_conflict_on_the_status_ends_the_reconcile_before_the_action() {
        let (client, requests) = api_server(|_| {
            Some(json!({"kind": "Status", "status": "Failure", "code": 409, "reason": "Conflict"}))
        });
        let context = context(client);
        let scope = scope(&context);
        let mut fixture = Fixture::settled();
        fixture.objects.pods = Some(Vec::new());
        let current =
            plan(&scope, fixture.objects, MemberResponses::default()).await.expect("a plan");
        assert!(matches!(current.plan.action, Some(planner::Action::EnsurePod { .. })));
        let next = report_and_execute(&scope, &current, None).await.expect("no error");
        assert_eq!(next, Action::requeue(AFTER_ACTION));
        assert_eq!(requests.take_lines(), ["PUT quorateclusters/a/status"]);
    }

    /// Reconciles a cluster without Services while the API server answers requests for the peer
    /// Service with this object or status, and returns its conditions.
    async fn conditions_with_service(answer: Value) -> Vec<String> {
        let mut fixture = Fixture::settled();
        fixture.objects.pods = Some(Vec::new());
        let name = manifests::peer_service_name("a");
        let is_object = answer["kind"] == "Service";
        let (client, requests) = api_server(move |request| {
            // An existing Service is found before the creation is tried.
            let expected = if is_object { "GET" } else { "PATCH" };
            let line = format!("{expected} services/{name}");
            (request.line() == line).then(|| answer.clone())
        });
        let context = context(client);
        let scope = scope(&context);
        let current = plan(&scope, fixture.objects.clone(), MemberResponses::default())
            .await
            .expect("a plan");
        let services = ensure_services(&scope, &current).await;
        let error = services.expect_err("the Service cannot be applied");
        let next = report_and_execute(&scope, &current, Some(error)).await;
        assert!(next.is_err(), "no action follows without Services");
        let written = requests.take();
        assert!(written.iter().all(|request| request.line() != "POST pods"));
        fixture.store(&written);
        fixture.conditions()
    }

    #[tokio::test]
    async fn a_service_of_another_owner_is_the_reason_in_the_conditions() {
        let name = manifests::peer_service_name("a");
        let conditions = conditions_with_service(json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": "n", "uid": "other", "ownerReferences": [
                {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "w", "controller": true},
            ]},
        }))
        .await;
        let message = format!(
            "there is a Service {name} that is not this cluster's (it belongs to StatefulSet web); it stays unchanged: \
             delete it, or give the cluster another name"
        );
        for condition in ["Ready=False", "Progressing=False", "Stalled=True"] {
            let expected = format!("{condition} Refused {message}");
            assert!(conditions.contains(&expected), "{conditions:#?}");
        }
        // This condition is present only while it is true.
        let mut conditions = conditions.iter();
        assert!(!conditions.any(|condition| condition.starts_with("Reconciling=")));
    }

    #[tokio::test]
    async fn a_quota_that_rejects_a_service_is_the_reason_in_the_conditions() {
        let rejection = "services \"a-peers\" is forbidden: exceeded quota: objects, requested: services=1, used: \
                         services=5, limited: services=5";
        let conditions = conditions_with_service(json!({
            "kind": "Status", "status": "Failure", "code": 403, "reason": "Forbidden", "message": rejection,
        }))
        .await;
        for condition in ["Ready=False", "Progressing=True", "Reconciling=True"] {
            let expected = format!("{condition} Refused cannot apply a Service: {rejection}");
            assert!(conditions.contains(&expected), "{conditions:#?}");
        }
    }

    /// The leader rejects membership changes while it does not reach a voter.
    #[tokio::test]
    async fn an_unhealthy_cluster_that_the_leader_reports_is_the_reason_in_the_conditions() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        let scope = scope(&context);
        let mut fixture = Fixture::settled_with(3);
        Arc::make_mut(&mut fixture.objects.cluster).spec.replicas = 5;
        let status = tonic::Status::unavailable("etcdserver: unhealthy cluster");
        let leader = grpc_server(Err(status)).await;
        let mut rejected = false;
        for _ in 0..20 {
            let mut responses = fixture.responses();
            responses.leader_url = Some(leader.clone());
            let current = plan(&scope, fixture.objects.clone(), responses).await.expect("a plan");
            report_and_execute(&scope, &current, None).await.expect("no error");
            fixture.store(&requests.take());
            if rejected {
                break;
            }
            let action = &current.plan.action;
            rejected = matches!(action, Some(planner::Action::MemberAddLearner { .. }));
        }
        assert!(rejected, "no member was added");
        let conditions = fixture.conditions();
        let message = "a-3 cannot join: the leader a-0 does not reach every voter";
        for condition in ["Ready=False", "Progressing=True", "Reconciling=True"] {
            let expected = format!("{condition} Refused {message}");
            let mut conditions = conditions.iter();
            assert!(
                conditions.any(|condition| condition.starts_with(&expected)),
                "{conditions:#?}"
            );
        }
        // The operator reaches every voter, so the cluster does not count as degraded.
        let degraded = "Degraded=False AllHealthy 3/3 voters healthy, 2 needed, 1 may be lost";
        assert!(conditions.iter().any(|condition| condition == degraded), "{conditions:#?}");
    }

    #[tokio::test]
    async fn a_rejected_pod_is_reported_in_the_next_status_and_not_retried_at_once() {
        let (client, requests) = api_server(|request| {
            (request.line() == "POST pods").then(|| {
                json!({"kind": "Status", "status": "Failure", "code": 422, "reason": "Invalid",
                    "message": "no PriorityClass with name gold was found"})
            })
        });
        let context = context(client);
        let scope = scope(&context);
        let mut fixture = Fixture::settled();
        fixture.objects.pods = Some(Vec::new());
        let mut attempts = 0;
        for _ in 0..2 {
            let current = plan(&scope, fixture.objects.clone(), MemberResponses::default())
                .await
                .expect("a plan");
            report_and_execute(&scope, &current, None).await.expect("no error");
            let written = requests.take();
            let creates = written.iter().filter(|request| request.line() == "POST pods");
            attempts += creates.count();
            fixture.store(&written);
        }
        assert_eq!(attempts, 1);
        let status = fixture.objects.cluster.status.clone().expect("a status");
        let mut waiting = status.waiting.iter();
        let rejected = waiting.find(|wait| wait.reason == "PodRejected");
        let message = &rejected.expect("the reason").message;
        assert!(message.contains("no PriorityClass"), "{message}");
        assert!(message.contains("spec.podTemplate"), "{message}");
    }
}
