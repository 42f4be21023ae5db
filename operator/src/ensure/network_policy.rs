//! The NetworkPolicy of a cluster, which closes the peer port to all Pods but its members, and the
//! client port to all but its clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};
use manifests::DefaultClients;

use super::owners::may_own;
use crate::cluster::clients::{
    Clients, admits_all, awaits_first_pod, is_decided, policy_of_source,
};
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::{PolicyAttempt, Scope};
use crate::error::{Error, NetworkPolicyFailure, api_error, check_owner, within};
use crate::intervals::BACKOFF_MAX;
use crate::kubernetes::other_policies;
use crate::kubernetes::ownership::{Ownership, is_ownerless, ownership};
use crate::kubernetes::requests::{answer, apply};

/// The policy is applied again after this time, in case that it was changed or deleted.
const APPLY_AGAIN: Duration = Duration::from_secs(600);

/// Applies or deletes the policy according to `spec.networkPolicy`.
///
/// # Errors
/// The failure of the last attempt, for the status.
pub(crate) async fn ensure_network_policy(
    scope: &Scope<'_>,
    current: &Reconciliation,
) -> Result<(), Error> {
    let objects = &current.objects;
    let is_new = awaits_first_pod(objects);
    // The first Pod depends on the policy, so no cache decides then.
    let starts = is_new && matches!(current.plan.action, Some(planner::Action::EnsurePod { .. }));
    let wanted = decide(scope, objects, starts).await.map(|clients| {
        let settings = &scope.context.settings;
        let policy = manifests::network_policy(&objects.cluster, clients.by_default(), settings);
        (clients, policy)
    });
    let known = scope.with_cache(|cache| {
        let last = cache.network_policy.as_ref()?;
        let is_same = wanted.is_ok() && last.wanted.as_ref() == wanted.as_ref().ok();
        let is_due = match last.failure {
            // A user who repairs a cluster without a quorum may have changed the policy on purpose.
            None => {
                starts || current.observed.membership.is_some() && Instant::now() >= last.again_at
            }
            // A new cluster waits for the policy.
            Some(_) => is_new || Instant::now() >= last.again_at,
        };
        (is_same && !is_due).then(|| last.failure.clone())
    });
    if let Some(failure) = known {
        return failure.map_or(Ok(()), |failure| Err(failure.into()));
    }
    let (wanted, result) = match wanted {
        Ok((clients, policy)) => {
            let result =
                within("applying the NetworkPolicy", write(scope, objects, &clients, &policy))
                    .await;
            (Some((clients, policy)), result)
        }
        Err(error) => (None, Err(error)),
    };
    let failure = match result {
        Ok(()) => None,
        // The next reconcile tries again.
        Err(Error::DeletedCluster) => {
            scope.with_cache(|cache| cache.network_policy = None);
            return Err(Error::DeletedCluster);
        }
        Err(Error::NetworkPolicy(failure)) => Some(failure),
        Err(Error::Api { source, .. }) if names_invalid_rule(&source) => {
            Some(NetworkPolicyFailure::Invalid(answer(&source)))
        }
        Err(error) => Some(NetworkPolicyFailure::Other(error.to_string())),
    };
    let apply_again = failure.as_ref().map_or(APPLY_AGAIN, |error| {
        tracing::warn!(cluster = %scope.key, %error, "cannot update the NetworkPolicy");
        BACKOFF_MAX
    });
    let attempt = PolicyAttempt {
        cluster_uid: objects.cluster.uid(),
        wanted,
        failure: failure.clone(),
        again_at: Instant::now() + apply_again,
    };
    scope.with_cache(|cache| cache.network_policy = Some(attempt));
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

/// Whether the cluster must not start, because its policy is not in place. A cluster that has run
/// does not wait for it: its clients need the members.
pub(crate) fn holds_back_first_pod(scope: &Scope<'_>, objects: &ClusterObjects) -> bool {
    let is_applied = scope.with_cache(|cache| {
        cache.network_policy.as_ref().is_some_and(|last| last.failure.is_none())
    });
    objects.cluster.spec.network_policy.enabled && !is_applied && awaits_first_pod(objects)
}

async fn decide(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    reads_again: bool,
) -> Result<Clients, Error> {
    if let Some(clients) = Clients::of_cluster(&objects.cluster) {
        return Ok(clients);
    }
    let cached = scope.context.caches.other_policies.of(scope.namespace());
    let mut others: Vec<Arc<NetworkPolicy>> = match cached.filter(|_| !reads_again) {
        Some(cached) => cached,
        None => {
            let list = async {
                let list = other_policies::list(scope.api()).await;
                list.map_err(api_error("list the NetworkPolicies"))
            };
            within("listing the NetworkPolicies", list).await?
        }
    };
    // The cluster's own policy may have lost its labels.
    others.retain(|policy| policy.name_any() != scope.key.name);
    if let Some(name) = policy_of_source(objects, &others) {
        return Err(NetworkPolicyFailure::RestrictedSource(name).into());
    }
    let clients = Clients::next_to(objects, &others);
    let may_close = clients.by_default() != DefaultClients::All && !is_decided(&objects.cluster);
    if may_close && within("reading the NetworkPolicy", was_open(scope, objects)).await? {
        return Ok(Clients::KeptOpen);
    }
    Ok(clients)
}

/// Whether the cluster has taken over a policy that admits all clients, as after a deletion that
/// orphans. Its Pods may be serving those clients.
async fn was_open(scope: &Scope<'_>, objects: &ClusterObjects) -> Result<bool, Error> {
    // The status may not have the last decision yet.
    let decided = scope.with_cache(|cache| {
        let last = cache.network_policy.as_ref().filter(|last| last.failure.is_none())?;
        let (clients, _) = last.wanted.as_ref()?;
        (last.cluster_uid == objects.cluster.uid()).then_some(*clients == Clients::KeptOpen)
    });
    if let Some(is_open) = decided {
        return Ok(is_open);
    }
    let settings = &scope.context.settings;
    let own = manifests::network_policy(&objects.cluster, DefaultClients::All, settings);
    let there = scope.api::<NetworkPolicy>().get_opt(&own.name_any()).await;
    let there = there.map_err(api_error("read the NetworkPolicy"))?;
    Ok(there.is_some_and(|there| {
        matches!(ownership(&there, &own), Ownership::Ours) && admits_all(&there)
    }))
}

async fn write(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    clients: &Clients,
    policy: &NetworkPolicy,
) -> Result<(), Error> {
    if *clients == Clients::Disabled {
        delete_network_policy(scope, policy).await
    } else {
        apply_network_policy(scope, objects, policy.clone()).await
    }
}

async fn apply_network_policy(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    mut policy: NetworkPolicy,
) -> Result<(), Error> {
    if let Some(there) = own_network_policy(scope, &policy).await? {
        policy.metadata.uid = there.uid();
        if is_ownerless(&there) && !may_own(scope, &objects.cluster).await? {
            policy.metadata.owner_references = None;
        }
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
    use parking_lot::Mutex;
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::responses::MemberResponses;
    use crate::fixtures::{Fixture, api_server, context, scope, settings};

    #[tokio::test]
    async fn the_network_policy_follows_the_spec_with_one_request_per_change() {
        let (client, requests) = api_server(|request| {
            (request.line() == "GET networkpolicies/a").then(|| {
                json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
                       "metadata": {"name": "a", "namespace": "n", "uid": "p", "labels": {"quorate.dev/cluster": "a"},
                       "ownerReferences": [{"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster", "name": "a", "uid": "cluster", "controller": true}]}})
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
                ensure_network_policy(&scope, &current).await.expect("it is written");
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
            ensure_network_policy(&scope, current).await.expect("it is applied");
            assert_eq!(!requests.take().is_empty(), is_applied);
            scope.with_cache(|cache| {
                cache.network_policy.as_mut().expect("it was applied").again_at = Instant::now();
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
        ensure_network_policy(&scope, &current).await.expect("it is applied");
        let applied = requests.take().pop().expect("the policy is applied");
        *stored.lock() = Some(applied.body);
        Arc::make_mut(&mut current.objects.cluster).metadata.uid = Some("new".to_owned());
        ensure_network_policy(&scope, &current).await.expect_err("the former one exists");
        assert_eq!(requests.take_lines(), ["GET networkpolicies/a"]);
        *stored.lock() = None;
        ensure_network_policy(&scope, &current).await.expect("it is applied");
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
            ensure_network_policy(&scope, &current).await.expect_err("the read fails");
        }
        assert_eq!(requests.take_lines(), ["GET networkpolicies/a"]);
        let until =
            scope.with_cache(|cache| cache.network_policy.as_ref().map(|last| last.again_at));
        let in_a_minute = Instant::now() + Duration::from_secs(60);
        assert!(until.is_some_and(|until| until <= in_a_minute));
    }

    #[tokio::test]
    async fn a_cluster_without_a_status_keeps_the_open_policy_that_it_takes_over() {
        let mut objects = Fixture::settled().objects;
        let mut earlier = (*objects.cluster).clone();
        earlier.metadata.uid = Some("deleted".to_owned());
        Arc::make_mut(&mut objects.cluster).status = None;
        for (default, is_orphaned, expected) in [
            (DefaultClients::All, true, Clients::KeptOpen),
            (DefaultClients::All, false, Clients::OwnNamespace),
            (DefaultClients::Namespace, true, Clients::OwnNamespace),
        ] {
            let mut there = manifests::network_policy(&earlier, default, &settings());
            if is_orphaned {
                there.metadata.owner_references = None;
            }
            let (client, _) = api_server(move |request| {
                (request.line() == "GET networkpolicies/a").then(|| json!(there))
            });
            let clients = decide(&scope(&context(client)), &objects, true).await;
            assert_eq!(clients.expect("a decision"), expected, "{default:?} {is_orphaned}");
        }
    }
}
