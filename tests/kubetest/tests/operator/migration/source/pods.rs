//! The Pod objects of the source's processes, in which the operator sees what a Service selects.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use testkit::Member;

use crate::fake_kubelet::IGNORED_LABEL;
use crate::world::World;

/// Gives each of these members a ready Pod with the labels of the StatefulSet, and deletes the others.
/// After an error, the next pass of the controllers continues.
pub(super) fn sync(world: &World, set: &StatefulSet, members: &[&Member]) -> kube::Result<()> {
    let api = Api::<Pod>::namespaced(world.client.clone(), &set.namespace().unwrap());
    let pods = world.wait(api.list(&ListParams::default().labels(IGNORED_LABEL)))?;
    for pod in &pods {
        if members.iter().all(|member| member.name != pod.name_any()) {
            world.wait(api.delete(&pod.name_any(), &DeleteParams::default()))?;
        }
    }
    let has_address = |pod: &&Pod| pod.status.iter().any(|status| status.pod_ip.is_some());
    let complete: Vec<String> = pods.iter().filter(has_address).map(|pod| pod.name_any()).collect();
    for member in members.iter().filter(|member| !complete.contains(&member.name)) {
        let (_, port) = member.client_url.rsplit_once(':').unwrap();
        let port = json!({"name": "client", "containerPort": port.parse::<u16>().unwrap()});
        let mut labels = json!(set.spec)["template"]["metadata"]["labels"].take();
        labels[IGNORED_LABEL] = json!("true");
        let restricted = json!({
            "runAsNonRoot": true, "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
        });
        let env = json!(set.spec)["template"]["spec"]["containers"][0]["env"].take();
        let container = json!({"name": "etcd", "image": "etcd", "env": env, "ports": [port], "securityContext": restricted});
        let pod = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": member.name, "labels": labels}, "spec": {"containers": [container]}});
        world.wait(api.patch(&member.name, &PatchParams::apply("test"), &Patch::Apply(pod)))?;
        let ready = json!({"type": "Ready", "status": "True"});
        let address = crd::url_host(&member.client_url);
        let status =
            json!({"status": {"phase": "Running", "podIP": address, "conditions": [ready]}});
        world.wait(api.patch_status(
            &member.name,
            &PatchParams::default(),
            &Patch::Merge(status),
        ))?;
    }
    Ok(())
}
