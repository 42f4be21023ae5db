//! The client Service routes connections only to voters that will not be removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

/// Delay of the EndpointSlice, as from a busy controller.
const SLICE_DELAY: Duration = Duration::from_millis(300);

/// Replaces the EndpointSlice controller for the Service `q` until `stop` is set, because the real
/// one ignores Pods with loopback addresses. Returns when each Pod was last removed from the slice.
async fn update_slice(
    client: Client,
    namespace: String,
    stop: Arc<AtomicBool>,
) -> BTreeMap<String, Instant> {
    let services: Api<Service> = Api::namespaced(client.clone(), &namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
    let slices: Api<EndpointSlice> = Api::namespaced(client, &namespace);
    let mut before = BTreeMap::new();
    let mut removed_at = BTreeMap::new();
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let service = services.get_opt("q").await.expect("the read succeeds");
        let selector = service.and_then(|service| service.spec?.selector);
        let Some(selector) = selector else { continue };
        let selector: Vec<String> = selector.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let selected = ListParams::default().labels(&selector.join(","));
        let selected = pods.list(&selected).await.expect("the read succeeds");
        let now: BTreeMap<String, String> = selected
            .iter()
            .filter(|pod| is_ready(pod))
            .map(|pod| (pod.name_any(), pod.uid().unwrap_or_default()))
            .collect();
        if now == before {
            continue;
        }
        tokio::time::sleep(SLICE_DELAY).await;
        let endpoints = now.iter().zip(1..).map(|((name, uid), number)| {
            json!({"addresses": [format!("10.0.0.{number}")], "conditions": {"ready": true},
                "targetRef": {"kind": "Pod", "namespace": namespace, "name": name, "uid": uid}})
        });
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": "q-1", "labels": {"kubernetes.io/service-name": "q"}},
            "addressType": "IPv4", "endpoints": endpoints.collect::<Vec<_>>()});
        let params = PatchParams::apply("endpoints").force();
        let written = slices.patch("q-1", &params, &Patch::Apply(&slice)).await;
        written.expect("the EndpointSlice is accepted");
        for removed in before.keys().filter(|name| !now.contains_key(*name)) {
            removed_at.insert(String::clone(removed), Instant::now());
        }
        before = now;
    }
    removed_at
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| &status.conditions);
    let mut conditions = conditions.flatten();
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

#[test]
fn a_member_leaves_the_service_before_it_leaves_the_cluster() {
    let Some(world) = world("a_member_leaves_the_service_before_it_leaves_the_cluster") else {
        return;
    };
    let cluster = Cluster::with_member_proxy(world, "clients", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 2);
    let stop = Arc::new(AtomicBool::new(false));
    let slices = update_slice(world.client.clone(), cluster.ns.name.clone(), Arc::clone(&stop));
    let slices = world.handle().spawn(slices);
    // One member is replaced, then two are removed.
    cluster.kubectl(&["delete", "qm", "q-1", "--timeout=180s"]);
    cluster.until_ready(3, STEP);
    cluster.scale(1);
    cluster.until_ready(1, STEP * 2);
    cluster.assert_only_objects_of(1);
    stop.store(true, Ordering::Relaxed);
    let mut from_service = world.wait(slices).expect("the task does not panic");
    let remaining = cluster.members();
    from_service.retain(|name, _| !remaining.contains(name));
    let mut from_service: Vec<Instant> = from_service.into_values().collect();
    from_service.sort();
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    let calls = calls.seen().into_iter();
    let from_cluster: Vec<Instant> = calls
        .filter(|call| call.ok && call.name == "MemberRemove")
        .map(|call| call.began)
        .collect();
    assert_eq!((from_service.len(), from_cluster.len()), (3, 3));
    for (from_service, from_cluster) in from_service.iter().zip(&from_cluster) {
        assert!(
            from_service < from_cluster,
            "a member was removed from the Service {:?} after its removal from the cluster",
            *from_service - *from_cluster
        );
    }
    operator.assert_permissions_suffice();
}
