//! The NetworkPolicy of a cluster, which closes the peer port to all Pods but its members.

use std::time::{Duration, Instant};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};

use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::error::{Error, NetworkPolicyFailure, api_error, check_owner, within};
use crate::intervals::BACKOFF_MAX;
use crate::kubernetes::requests::{answer, apply};

/// The policy is applied again after this time, in case that it was changed or deleted. No action
/// depends on it, so a watch would cost more than it is worth.
const APPLY_AGAIN: Duration = Duration::from_secs(600);

/// Applies or deletes the policy according to `spec.networkPolicy`. Returns the failure of the
/// last attempt, for the status. It stops no action, because the members work without the policy.
pub(crate) async fn ensure_network_policy(
    scope: &Scope<'_>,
    current: &Reconciliation,
) -> Option<NetworkPolicyFailure> {
    let cluster = &current.objects.cluster;
    let enabled = cluster.spec.network_policy.enabled;
    let policy = manifests::network_policy(cluster, &scope.context.settings);
    let is_current = scope.with_cache(|cache| {
        // A user who repairs a cluster without a quorum may have changed the policy on purpose.
        let stays = current.observed.membership.is_none() && cache.network_policy_failure.is_none();
        let known = cache.network_policy.as_ref();
        known.is_some_and(|(was_enabled, was, until)| {
            (*was_enabled, was) == (enabled, &policy) && (stays || Instant::now() < *until)
        })
    });
    if is_current {
        return scope.with_cache(|cache| cache.network_policy_failure.clone());
    }
    let work = async {
        if enabled {
            apply_network_policy(scope, policy.clone()).await
        } else {
            delete_network_policy(scope, &policy).await
        }
    };
    let failure = match within("applying the NetworkPolicy", work).await {
        Ok(()) => None,
        // The next reconcile tries again.
        Err(Error::DeletedCluster) => return None,
        Err(Error::Api { source, .. }) if names_invalid_rule(&source) => {
            Some(NetworkPolicyFailure::Invalid(answer(&source)))
        }
        Err(error) => Some(NetworkPolicyFailure::Other(error.to_string())),
    };
    let apply_again = failure.as_ref().map_or(APPLY_AGAIN, |error| {
        tracing::warn!(cluster = %scope.key, %error, "cannot update the NetworkPolicy");
        BACKOFF_MAX
    });
    scope.with_cache(|cache| {
        cache.network_policy = Some((enabled, policy, Instant::now() + apply_again));
        cache.network_policy_failure.clone_from(&failure);
    });
    failure
}

async fn apply_network_policy(scope: &Scope<'_>, mut policy: NetworkPolicy) -> Result<(), Error> {
    if let Some(there) = own_network_policy(scope, &policy).await? {
        policy.metadata.uid = there.uid();
    }
    apply(&scope.api(), &policy).await.map_err(api_error("apply the NetworkPolicy"))?;
    Ok(())
}

async fn delete_network_policy(scope: &Scope<'_>, policy: &NetworkPolicy) -> Result<(), Error> {
    let Some(there) = own_network_policy(scope, policy).await? else {
        return Ok(());
    };
    let params = DeleteParams {
        preconditions: Some(Preconditions {
            uid: there.uid(),
            resource_version: there.resource_version(),
        }),
        ..DeleteParams::background()
    };
    scope
        .api::<NetworkPolicy>()
        .delete(&there.name_any(), &params)
        .await
        .map_err(api_error("delete the NetworkPolicy"))?;
    Ok(())
}

/// The existing policy. One of another owner is an error, and is neither changed nor deleted.
async fn own_network_policy(
    scope: &Scope<'_>,
    policy: &NetworkPolicy,
) -> Result<Option<NetworkPolicy>, Error> {
    let there = scope
        .api::<NetworkPolicy>()
        .get_opt(&policy.name_any())
        .await
        .map_err(api_error("read the NetworkPolicy"))?;
    if let Some(there) = &there {
        check_owner(there, policy)?;
    }
    Ok(there)
}

/// Whether the validation of the API server has rejected a rule. Only the clients in the rules come
/// from the user.
fn names_invalid_rule(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.field.starts_with("spec.ingress"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::responses::MemberResponses;
    use crate::fixtures::{Fixture, api_server, context, scope};

    #[tokio::test]
    async fn the_network_policy_follows_the_spec_with_one_request_per_change() {
        let (client, requests) = api_server(|request| {
            (request.line() == "GET networkpolicies/a").then(|| {
                json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
                       "metadata": {"name": "a", "namespace": "n", "uid": "p", "labels": {"quorate.dev/cluster": "a"}}})
            })
        });
        let context = context(client);
        let scope = scope(&context);
        let mut current = Fixture::settled().plan(MemberResponses::default(), 0);
        for (enabled, clients, expected) in [
            (true, None, "PATCH networkpolicies/a"),
            (true, Some(Vec::new()), "PATCH networkpolicies/a"),
            (false, None, "DELETE networkpolicies/a"),
        ] {
            let mut cluster = (*current.objects.cluster).clone();
            cluster.spec.network_policy = crd::NetworkPolicy { enabled, clients };
            current.objects.cluster = cluster.into();
            for _ in 0..2 {
                ensure_network_policy(&scope, &current).await;
            }
            let lines = requests.take_lines();
            assert_eq!(lines, ["GET networkpolicies/a", expected]);
        }
    }

    #[tokio::test]
    async fn the_same_policy_is_applied_again_only_with_a_quorum() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        let scope = scope(&context);
        let mut fixture = Fixture::settled();
        let healthy = fixture.plan(fixture.responses(), 0);
        let lost = fixture.plan(MemberResponses::default(), 0);
        for (current, is_applied) in [(&healthy, true), (&lost, false), (&healthy, true)] {
            ensure_network_policy(&scope, current).await;
            assert_eq!(!requests.take().is_empty(), is_applied);
            scope.with_cache(|cache| {
                let (_, _, until) = cache.network_policy.as_mut().expect("it was applied");
                *until = Instant::now();
            });
        }
    }

    /// The garbage collector deletes the policy of the old cluster after the new one was created.
    #[tokio::test]
    async fn a_new_cluster_of_the_same_name_gets_its_own_network_policy() {
        let stored: Arc<Mutex<Option<Value>>> = Arc::default();
        let (client, requests) = api_server({
            let stored = Arc::clone(&stored);
            move |request| stored.lock().clone().filter(|_| request.method == "GET")
        });
        let context = context(client);
        let scope = scope(&context);
        let mut current = Fixture::settled().plan(MemberResponses::default(), 0);
        ensure_network_policy(&scope, &current).await;
        let applied = requests.take().pop().expect("the policy is applied");
        *stored.lock() = Some(applied.body);
        Arc::make_mut(&mut current.objects.cluster).metadata.uid = Some("new".to_owned());
        ensure_network_policy(&scope, &current).await;
        assert_eq!(requests.take_lines(), ["GET networkpolicies/a"]);
        *stored.lock() = None;
        ensure_network_policy(&scope, &current).await;
        let lines = requests.take_lines();
        assert_eq!(lines, ["GET networkpolicies/a", "PATCH networkpolicies/a"]);
    }

    #[tokio::test]
    async fn a_failed_update_is_repeated_within_a_minute() {
        let (client, requests) = api_server(|_| {
            Some(
                json!({"kind": "Status", "status": "Failure", "code": 500, "reason": "InternalError"}),
            )
        });
        let context = context(client);
        let scope = scope(&context);
        let current = Fixture::settled().plan(MemberResponses::default(), 0);
        for _ in 0..2 {
            ensure_network_policy(&scope, &current).await;
        }
        assert_eq!(requests.take_lines(), ["GET networkpolicies/a"]);
        let until =
            scope.with_cache(|cache| cache.network_policy.as_ref().map(|(_, _, until)| *until));
        let in_a_minute = Instant::now() + Duration::from_secs(60);
        assert!(until.is_some_and(|until| until <= in_a_minute));
    }
}
