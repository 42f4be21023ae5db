//! `kubectl quorate claims`: the volume claims that no member uses.

use anyhow::Result;
use clap::Args;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::Timestamp;
use manifests::{CLUSTER_LABEL, CLUSTER_UID_ANNOTATION, RELEASED_LABEL};
use serde::Serialize;
use serde_json::{Value, json};

use crate::flags::{KubectlFlags, Output};
use crate::kubectl::{CLUSTERS, Kubectl, MEMBERS};
use crate::print;
use crate::words::{age, columns, or_dash};

/// Increased when a field is removed or changes its meaning.
const VERSION: u32 = 1;

const ADVICE: &str = "\nA new cluster continues with the claims of a deleted cluster of its name.\n\
                      `kubectl delete pvc CLAIM` deletes a claim with its data.\n";

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Only the claims of clusters of this name
    name: Option<String>,
    /// Show the claims of all namespaces
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

#[derive(Debug, Serialize)]
struct Unused {
    namespace: String,
    name: String,
    cluster: String,
    /// distinguishes clusters of the same name
    #[serde(rename = "clusterUID")]
    cluster_uid: Option<String>,
    size: Option<String>,
    created: Option<crd::Time>,
    reason: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
enum Reason {
    ClusterDeleted,
    MemberRemoved,
}

/// `kubectl quorate claims [NAME]`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let kubectl = Kubectl::with(flags.kubectl.given());
    let all = flags.all_namespaces;
    let selector = match &flags.name {
        Some(name) => manifests::selector_text(name),
        None => CLUSTER_LABEL.to_owned(),
    };
    // The claims first, so that a new one finds its member. As plain JSON, because the claims of an
    // object that is left out would look unused.
    let claims: Vec<PersistentVolumeClaim> =
        kubectl.select("persistentvolumeclaims", &selector, all)?;
    let members = kubectl.list(MEMBERS, all)?;
    let clusters = kubectl.list(CLUSTERS, all)?;
    let unused = claims.iter().filter_map(|claim| unused(claim, &clusters, &members));
    let unused: Vec<Unused> = unused.collect();
    if flags.output.is_json() {
        return print(&format!("{:#}\n", json!({"version": VERSION, "claims": unused})));
    }
    if unused.is_empty() {
        eprintln!("No unused volume claim found.");
        return Ok(());
    }
    print(&table(unused, Timestamp::now()))?;
    eprint!("{ADVICE}");
    Ok(())
}

fn unused(claim: &PersistentVolumeClaim, clusters: &[Value], members: &[Value]) -> Option<Unused> {
    let meta = &claim.metadata;
    let namespace = meta.namespace.clone()?;
    let name = meta.name.clone()?;
    let label = |key: &str| meta.labels.as_ref()?.get(key).cloned();
    let cluster = label(CLUSTER_LABEL)?;
    let member = manifests::member_of_volume_claim(&name)?;
    manifests::member_number(&cluster, member)?;
    let is = |object: &Value, name: &str| {
        object["metadata"]["namespace"] == namespace && object["metadata"]["name"] == name
    };
    if meta.deletion_timestamp.is_some() || members.iter().any(|object| is(object, member)) {
        return None;
    }
    let annotations = meta.annotations.as_ref();
    let cluster_uid = annotations.and_then(|all| all.get(CLUSTER_UID_ANNOTATION).cloned());
    // The operator creates a missing member again, and a new cluster may still adopt the claim.
    let may_use = |object: &Value| {
        object["status"]["clusterID"].is_null()
            || cluster_uid.iter().all(|uid| object["metadata"]["uid"] == *uid)
    };
    let reason = if label(RELEASED_LABEL).is_some_and(|value| value == "true") {
        Reason::MemberRemoved
    } else if clusters.iter().any(|object| is(object, &cluster) && may_use(object)) {
        return None;
    } else {
        Reason::ClusterDeleted
    };
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref());
    Some(Unused {
        size: capacity.and_then(|all| Some(all.get("storage")?.0.clone())),
        created: meta.creation_timestamp.clone(),
        namespace,
        name,
        cluster,
        cluster_uid,
        reason,
    })
}

fn table(unused: Vec<Unused>, now: Timestamp) -> String {
    let titles = ["NAMESPACE", "CLAIM", "CLUSTER", "CLUSTER UID", "SIZE", "AGE", "REASON"];
    let mut rows = vec![titles.map(str::to_owned)];
    rows.extend(unused.into_iter().map(|claim| {
        [
            claim.namespace,
            claim.name,
            claim.cluster,
            or_dash(claim.cluster_uid.map(|uid| format!("{uid:.8}"))),
            or_dash(claim.size),
            or_dash(claim.created.map(|created| age(&created, now))),
            format!("{:?}", claim.reason),
        ]
    }));
    columns(&rows, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_listed_only_if_no_cluster_can_still_use_it() {
        let named =
            |name: &str| json!({"metadata": {"namespace": "n", "name": name, "uid": "new"}});
        let mut running = named("a");
        running["status"] = json!({"clusterID": "1"});
        let clusters = [running, named("adopts")];
        let members = [named("a-3")];
        for (member, uid, released, expected) in [
            ("a-0", "old", "", Some(Reason::ClusterDeleted)),
            ("a-1", "new", "true", Some(Reason::MemberRemoved)),
            ("a-2", "new", "", None),
            ("a-3", "old", "", None),
            ("adopts-0", "old", "", None),
            ("gone-0", "old", "", Some(Reason::ClusterDeleted)),
        ] {
            let claim = json!({"metadata": {
                "namespace": "n", "name": format!("data-{member}"),
                "labels": {CLUSTER_LABEL: member[..member.len() - 2], RELEASED_LABEL: released},
                "annotations": {CLUSTER_UID_ANNOTATION: uid},
            }});
            let claim = serde_json::from_value(claim).expect("a claim");
            let reason = unused(&claim, &clusters, &members).map(|claim| claim.reason);
            assert_eq!(reason, expected, "{member}");
        }
    }
}
