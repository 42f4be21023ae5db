//! Reports members that may sign tokens with another key than the one in `spec.auth.jwt`.
//!
//! A member reads its certificates again, but this key only at its start. The operator restarts no
//! member for it, because some tools write a new key at each sync (decision 62).
//!
//! Each Pod is marked with the last resource version of the Secret that is known to have its key, so
//! the warning survives a restart of the operator, and no object has a digest of the key.

use std::time::Instant;

use crd::{Jwt, QuorateCluster, QuorateClusterStatus, Reason, Waiting};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::Patch;
use manifests::{CONTAINER, REVISION_LABEL};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::certificates::secrets::read_given_secret;
use crate::clock::time;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::context::certificate_cache::read_interval;
use crate::context::token_key_cache::TokenKeyCache;
use crate::error::{Error, api_error, within};
use crate::kubernetes::requests::merging;
use crate::status::waiting::{add_note, in_namespace};

/// Annotation on a Pod: `VERSION/RESTARTS`, of the Secret and of the member's container.
const MARK: &str = "quorate.dev/token-key-version";

/// Compares the Pods with the Secret. A failure delays only the warning.
pub(crate) async fn check_token_key(scope: &Scope<'_>, current: &Reconciliation, may_change: bool) {
    let objects = &current.objects;
    let cluster = &objects.cluster;
    let jwt = cluster.spec.auth.jwt.as_ref();
    let Some(jwt) = jwt.filter(|_| cluster.metadata.deletion_timestamp.is_none()) else {
        return scope.with_cache(|all| all.token_key = TokenKeyCache::default());
    };
    if objects.pods.is_none() {
        return;
    }
    // A mark would invalidate the version of the Pod on which an action is conditional.
    let may_mark =
        may_change && current.plan.action.is_none() && scope.context.leadership.may_act();
    let pods = pods_with_key(objects, jwt);
    let mut cache = scope.with_cache(|all| all.token_key.clone());
    let work = async {
        let has_new_pod = pods.iter().any(|pod| mark(pod).is_none());
        if may_mark && has_new_pod || is_due(&cache, cluster) {
            read_key(scope, cluster, jwt, &mut cache).await?;
        }
        cache.digests.retain(|version, _| {
            let mut marked = pods.iter().filter_map(|pod| mark(pod));
            cache.version.as_ref() == Some(version) || marked.any(|(marked, _)| marked == version)
        });
        cache.warning = warning(cluster, jwt, &pods, &cache);
        if may_mark {
            write_marks(scope, &pods, &cache).await?;
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = within("comparing the key of the tokens", work).await {
        tracing::info!(cluster = %scope.key, %error, "the key of the tokens is compared later");
    }
    scope.with_cache(|all| all.token_key = cache);
}

/// Adds the warning of the last comparison to a new status.
pub(crate) fn report_token_key(
    scope: &Scope<'_>,
    current: &Reconciliation,
    new: &mut QuorateClusterStatus,
) {
    if let Some(message) = scope.with_cache(|all| all.token_key.warning.clone()) {
        let cluster = &current.objects.cluster;
        // Without the key, no member would start again.
        let has_key = scope.with_cache(|all| all.token_key.version.is_some());
        let verb = if has_key { "quorate restart" } else { "edit quoratecluster" };
        let command = format!("kubectl {verb} {}", cluster.name_any());
        let note = Waiting {
            command: Some(in_namespace(&command, cluster)),
            reason: Reason::TokenKeyChanged.as_str().to_owned(),
            member: None,
            message,
            since: Some(time(current.observed.now_ms)),
        };
        add_note(current.objects.cluster.status.as_ref(), new, note);
    }
}

/// The Pods that mount this key. The others are about to be replaced.
fn pods_with_key<'a>(objects: &'a ClusterObjects, jwt: &Jwt) -> Vec<&'a Pod> {
    let pods = objects.members.iter().filter_map(|member| {
        let template = &member.spec.template;
        let own = template.jwt.as_ref()?;
        let pod = objects.pod(&member.name_any())?;
        let has_key = own.secret_name == jwt.secret_name
            && own.secret_key == jwt.secret_key
            && pod.labels().get(REVISION_LABEL) == Some(&manifests::revision(template));
        has_key.then_some(pod.as_ref())
    });
    let mut pods: Vec<&Pod> = pods.collect();
    pods.sort_by_key(|pod| pod.name_any());
    pods
}

fn is_due(cache: &TokenKeyCache, cluster: &QuorateCluster) -> bool {
    cache.read.is_none_or(|(at, generation)| {
        generation != cluster.metadata.generation || at.elapsed() >= read_interval(cluster, 1)
    })
}

async fn read_key(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    jwt: &Jwt,
    cache: &mut TokenKeyCache,
) -> Result<(), Error> {
    let found = read_given_secret(scope, &jwt.secret_name).await?.and_then(|secret| {
        let key = secret.data.as_ref()?.get(&jwt.secret_key)?;
        let digest: [u8; 32] = Sha256::digest(&key.0).into();
        Some((secret.resource_version()?, digest))
    });
    cache.read = Some((Instant::now(), cluster.metadata.generation));
    cache.version = found.as_ref().map(|(version, _)| version.clone());
    cache.digests.extend(found);
    Ok(())
}

async fn write_marks(scope: &Scope<'_>, pods: &[&Pod], cache: &TokenKeyCache) -> Result<(), Error> {
    let Some(version) = &cache.version else {
        return Ok(());
    };
    for pod in pods.iter().filter(|pod| has_key_of(pod, version, cache)) {
        let restarts = restarts(pod);
        if mark(pod) != Some((version.as_str(), restarts)) {
            let patch = json!({"metadata": {
                "resourceVersion": pod.resource_version(),
                "annotations": {MARK: format!("{version}/{restarts}")},
            }});
            let api = scope.api::<Pod>();
            let marked = api.patch(&pod.name_any(), &merging(), &Patch::Merge(&patch)).await;
            marked.map_err(api_error("annotate a Pod"))?;
        }
    }
    Ok(())
}

/// Whether a member has the key of this version of the Secret. A Pod without a mark is new. A container
/// that has restarted since its mark may have read any version in between.
fn has_key_of(pod: &Pod, version: &str, cache: &TokenKeyCache) -> bool {
    mark(pod).is_none_or(|(marked, marked_restarts)| {
        marked == version
            || marked_restarts == restarts(pod)
                && cache.digests.get(marked) == cache.digests.get(version)
    })
}

fn mark(pod: &Pod) -> Option<(&str, i32)> {
    let (version, restarts) = pod.annotations().get(MARK)?.rsplit_once('/')?;
    Some((version, restarts.parse().ok()?))
}

fn restarts(pod: &Pod) -> i32 {
    let mut all = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let own = all.find(|container| container.name == CONTAINER);
    own.map_or(0, |container| container.restart_count)
}

fn warning(
    cluster: &QuorateCluster,
    jwt: &Jwt,
    pods: &[&Pod],
    cache: &TokenKeyCache,
) -> Option<String> {
    let Jwt { secret_name, secret_key, .. } = jwt;
    let Some(version) = &cache.version else {
        // Before the first start, the Pods report it.
        return pods.iter().any(|pod| mark(pod).is_some()).then(|| {
            format!(
                "the key {secret_key} of Secret {secret_name} no longer exists, and no member starts without it; restore it, or change spec.auth.jwt"
            )
        });
    };
    let outdated = pods.iter().filter(|pod| !has_key_of(pod, version, cache));
    let outdated: Vec<String> = outdated.map(|pod| pod.name_any()).collect();
    let remedy = if cluster.is_mixed() {
        "restore the key that the members of etcd have, and delete the Pods that this message still names, one at a time".to_owned()
    } else {
        format!(
            "restore the former key, or restart all members with `kubectl patch --namespace={} quoratecluster/{} --type=merge --patch='{}'`",
            cluster.namespace().unwrap_or_default(),
            cluster.name_any(),
            json!({"spec": {"podTemplate": {"annotations": {"token-key": version}}}})
        )
    };
    (!outdated.is_empty()).then(|| {
        format!(
            "Secret {secret_name} has changed since the start of {}, and members with different keys reject each other's tokens; {remedy}",
            outdated.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::ByteString;
    use kube::runtime::events::EventType;
    use parking_lot::Mutex;
    use serde_json::Value;

    use super::*;
    use crate::context::Context;
    use crate::fixtures::{Fixture, Requests, api_server, context, scope};
    use crate::status::events::new_events;

    /// Three members that have started with the key `first`.
    struct Scene {
        context: Context,
        requests: Requests,
        secret: Arc<Mutex<Option<Value>>>,
        current: Reconciliation,
    }

    impl Scene {
        async fn new() -> Scene {
            let secret: Arc<Mutex<Option<Value>>> = Arc::default();
            let served = Arc::clone(&secret);
            let (client, requests) = api_server(move |request| {
                served.lock().clone().filter(|_| request.line() == "GET secrets/jwt")
            });
            let mut fixture = Fixture::settled_with(3);
            let mut current = fixture.plan(fixture.responses(), 0);
            current.plan.action = None;
            let objects = &mut current.objects;
            let jwt = serde_json::from_value(json!({"secretName": "jwt", "secretKey": "key"})).ok();
            Arc::make_mut(&mut objects.cluster).spec.auth.jwt.clone_from(&jwt);
            for (member, pod) in objects.members.iter_mut().zip(objects.pods.iter_mut().flatten()) {
                let template = &mut Arc::make_mut(member).spec.template;
                template.jwt.clone_from(&jwt);
                let labels = Arc::make_mut(pod).labels_mut();
                labels.insert(REVISION_LABEL.to_owned(), manifests::revision(template));
            }
            let mut scene = Scene { context: context(client), requests, secret, current };
            scene.store(1, "first");
            assert_eq!(scene.check().await, "");
            scene
        }

        fn store(&self, version: u32, key: &str) {
            let metadata = json!({"resourceVersion": version.to_string()});
            let data = json!({"key": ByteString(key.into())});
            *self.secret.lock() = Some(json!({"metadata": metadata, "data": data}));
        }

        fn pod(&mut self, name: &str) -> &mut Pod {
            let mut pods = self.current.objects.pods.iter_mut().flatten();
            Arc::make_mut(pods.find(|pod| pod.name_any() == name).expect("a Pod"))
        }

        fn restart_operator(&self) {
            self.context.remove_cache(&scope(&self.context).key);
        }

        /// Stores the marks, and returns the warning.
        async fn check(&mut self) -> String {
            let scope = scope(&self.context);
            scope.with_cache(|all| all.token_key.read = None);
            check_token_key(&scope, &self.current, true).await;
            let mut status = QuorateClusterStatus::default();
            report_token_key(&scope, &self.current, &mut status);
            for request in self.requests.take() {
                if let Some(name) = request.line().strip_prefix("PATCH pods/") {
                    let mark = request.body["metadata"]["annotations"][MARK].as_str();
                    let mark = mark.expect("a mark").to_owned();
                    self.pod(name).annotations_mut().insert(MARK.to_owned(), mark);
                }
            }
            let event = new_events(&QuorateClusterStatus::default(), &status, None).pop();
            assert!(event.iter().all(|event| event.kind == EventType::Warning));
            event.map(|event| event.note).unwrap_or_default()
        }

        async fn assert_names(&mut self, members: &str) {
            let warning = self.check().await;
            assert!(warning.contains(&format!("start of {members}, and")), "{warning}");
        }
    }

    #[tokio::test]
    async fn a_member_is_reported_until_it_has_a_new_pod_also_by_the_next_operator() {
        let mut scene = Scene::new().await;
        scene.store(2, "second");
        scene.assert_names("a-0, a-1, a-2").await;
        scene.pod("a-2").annotations_mut().clear();
        scene.restart_operator();
        scene.assert_names("a-0, a-1").await;
        scene.pod("a-0").annotations_mut().clear();
        scene.pod("a-1").annotations_mut().clear();
        assert_eq!(scene.check().await, "");
        scene.restart_operator();
        scene.store(3, "third");
        scene.assert_names("a-0, a-1, a-2").await;
    }

    #[tokio::test]
    async fn another_change_of_the_secret_is_not_reported() {
        let mut scene = Scene::new().await;
        for version in 2..5 {
            scene.store(version, "first");
            assert_eq!(scene.check().await, "");
        }
        assert!(scope(&scene.context).with_cache(|all| all.token_key.digests.len()) <= 2);
        scene.restart_operator();
        assert_eq!(scene.check().await, "");
    }

    #[tokio::test]
    async fn a_restored_key_leaves_the_members_that_have_started_in_between() {
        let mut scene = Scene::new().await;
        scene.store(2, "second");
        scene.pod("a-1").annotations_mut().clear();
        let status = json!({"containerStatuses": [
            {"name": CONTAINER, "image": "", "imageID": "", "ready": true, "restartCount": 1},
        ]});
        scene.pod("a-2").status = serde_json::from_value(status).expect("a status");
        scene.assert_names("a-0, a-2").await;
        scene.store(3, "first");
        scene.assert_names("a-1, a-2").await;
    }

    #[tokio::test]
    async fn a_deleted_secret_is_reported() {
        let mut scene = Scene::new().await;
        *scene.secret.lock() = None;
        assert!(scene.check().await.contains("no longer exists"));
        scene.store(2, "first");
        assert_eq!(scene.check().await, "");
    }
}
