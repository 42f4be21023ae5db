//! Removes a member's Pod from the client Service before the member is removed from the cluster.
//!
//! A removed member answers `server stopped` until its Pod ends. With its Pod out of the Service,
//! new connections go to the other voters.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ListParams, Patch};
use kube::{Api, Client, ResourceExt as _};
use manifests::{VOTER_LABEL, client_service_name};
use serde_json::json;

use crate::kubernetes::requests::{answer, merging};

/// EndpointSlices follow a label within milliseconds. If they do not, their controller has a
/// problem, and the removal does not wait for it.
const SLICES_WITHIN: Duration = Duration::from_secs(3);

/// How often the EndpointSlices are read.
const LOOK: Duration = Duration::from_millis(100);

/// kube-proxy follows the EndpointSlices: it writes its rules at most once a second.
const NODES_FOLLOW: Duration = Duration::from_secs(1);

/// Removes a voter's Pod from the Service, and waits until no new connections are routed to it, or
/// for as long as that usually takes. If the member is not removed after all, the planner restores
/// the Pod's label.
pub(crate) async fn leave_service(client: &Client, cluster: &str, pod: &Pod) {
    let namespace = pod.namespace().unwrap_or_default();
    let name = pod.name_any();
    if pod.labels().get(VOTER_LABEL).is_none_or(|value| value != "false") {
        let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
        let patch = json!({"metadata": {"uid": pod.uid(), "labels": {VOTER_LABEL: "false"}}});
        if let Err(error) = pods.patch(&name, &merging(), &Patch::Merge(&patch)).await {
            tracing::warn!(
                pod = name,
                error = answer(&error),
                "cannot remove the Pod from the client Service before its member is removed"
            );
            return;
        }
    }
    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), &namespace);
    let service = client_service_name(cluster);
    let of_service = ListParams::default().labels(&format!("kubernetes.io/service-name={service}"));
    let left = async {
        loop {
            match slices.list(&of_service).await {
                Ok(list) if list.iter().any(|slice| has_endpoint(slice, pod)) => {
                    tokio::time::sleep(LOOK).await;
                }
                Ok(_) => return,
                Err(error) => {
                    tracing::warn!(
                        service,
                        error = answer(&error),
                        "cannot read the EndpointSlices"
                    );
                    return;
                }
            }
        }
    };
    if tokio::time::timeout(SLICES_WITHIN, left).await.is_err() {
        tracing::warn!(
            service,
            pod = name,
            "the EndpointSlices still contain a Pod that was removed from the Service"
        );
    }
    tokio::time::sleep(NODES_FOLLOW).await;
}

/// Whether the slice routes connections to this Pod.
fn has_endpoint(slice: &EndpointSlice, pod: &Pod) -> bool {
    slice.endpoints.iter().flatten().any(|endpoint| {
        let target = endpoint.target_ref.as_ref();
        let ready = endpoint.conditions.as_ref().and_then(|is| is.ready);
        ready != Some(false) && target.is_some_and(|target| target.uid == pod.metadata.uid)
    })
}
