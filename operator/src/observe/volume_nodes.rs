//! Whether a node is left on which a bound volume can be used: a local disk is lost with its node,
//! a zone's disk cannot be used when the zone has no node.
//!
//! ```text
//! Pod is unschedulable, or its node is leaving ─▶ node affinity of the volume ─▶ does any node match, and stay?
//! ```
//!
//! The cache of the nodes only shows for which members that is in question. Their volumes and nodes
//! are then read from the API server, with a selector.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use crate::cluster::objects::{ClusterObjects, Nodes};
use crate::cluster::responses::MemberResponses;
use crate::context::Scope;
use crate::kubernetes::nodes::{Leaving, NodeCache, leaving};
use crate::kubernetes::requests::answer;

/// A volume that this many nodes can use does not belong to one of them.
const NODES_READ_MAX: u32 = 4;

/// Reads the zones of the members, and whether nodes are left for the volumes that are in question.
/// A cached result may be at most `age_max` old.
pub(crate) async fn read_volume_nodes(
    scope: &Scope<'_>,
    objects: &mut ClusterObjects,
    responses: &MemberResponses,
    age_max: Duration,
) {
    let cache = &scope.context.caches.nodes;
    let nodes_in_use = objects.members.iter().filter_map(|member| objects.node_of(member));
    objects.zones =
        nodes_in_use.filter_map(|node| Some((node.clone(), cache.get(node)?.0?))).collect();
    let old = scope.with_cache(|cache| std::mem::take(&mut cache.nodes));
    let mut new = HashMap::new();
    for claim in in_question(objects, responses, cache) {
        let uid = claim.uid().unwrap_or_default();
        let answer = match old.get(&uid) {
            Some(known) if known.1.elapsed() < age_max => known.clone(),
            _ => (nodes(&scope.context.client, claim).await, Instant::now()),
        };
        new.insert(uid, answer);
    }
    objects.nodes = new.iter().map(|(uid, (nodes, _))| (uid.clone(), nodes.clone())).collect();
    scope.with_cache(|cache| cache.nodes = new);
}

/// Bound claims of members that do not respond and whose Pods are unschedulable, and of those
/// whose node is leaving, or was when it was last read, and the claim of a single member.
fn in_question<'a>(
    objects: &'a ClusterObjects,
    responses: &'a MemberResponses,
    nodes: &'a NodeCache,
) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
    objects.members.iter().filter_map(|member| {
        let name = member.name_any();
        let claim = objects.claim(&name)?;
        let is_pending = !responses.by_member.contains_key(&name)
            && objects.pod(&name).is_some_and(|pod| finds_no_node(pod));
        let was_leaving = member.status.iter().any(|status| status.node_leaving_since.is_some());
        let node = objects.node_of(member).and_then(|node| nodes.get(node));
        let is_leaving = node.as_ref().is_some_and(|(_, leaving)| leaving.is_some());
        // Once for each member, and only with the permission to read nodes.
        let may_be_local = objects.cluster.spec.replicas == 1
            && node.is_some()
            && member.status.iter().any(|status| status.local_volume.is_none());
        let asked_for = (is_pending || was_leaving || is_leaving || may_be_local)
            && volume_name(claim).is_some();
        asked_for.then_some(claim.as_ref())
    })
}

fn finds_no_node(pod: &Pod) -> bool {
    let placed = pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
    let refused = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten())
        .any(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    refused && !placed && pod.metadata.deletion_timestamp.is_none()
}

/// The volume that a claim is bound to.
fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    let bound =
        claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    let name = claim.spec.as_ref()?.volume_name.as_deref()?;
    (bound && claim.metadata.deletion_timestamp.is_none() && !name.is_empty()).then_some(name)
}

/// Reads whether there are nodes for the volume of a claim.
async fn nodes(client: &Client, claim: &PersistentVolumeClaim) -> Nodes {
    match look(client, claim).await {
        Ok(nodes) => nodes,
        Err(error) => {
            tracing::warn!(
                claim = claim.name_any(),
                error = answer(&error),
                "cannot read the nodes of the volume"
            );
            Nodes::Unread
        }
    }
}

async fn look(client: &Client, claim: &PersistentVolumeClaim) -> Result<Nodes, kube::Error> {
    let Some(name) = volume_name(claim) else {
        return Ok(Nodes::Some);
    };
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let volume = volumes.get(name).await?;
    let affinity = volume.spec.and_then(|spec| spec.node_affinity);
    let Some(required) = affinity.and_then(|affinity| affinity.required) else {
        return Ok(Nodes::Some);
    };
    let nodes: Api<Node> = Api::all(client.clone());
    let mut weakest: Option<Leaving> = None;
    for term in &required.node_selector_terms {
        let Some((labels, fields)) = selectors(term) else {
            continue;
        };
        let matching = ListParams::default().labels(&labels).fields(&fields);
        // The volume of a zone follows its Pod to a new node.
        if outlives_nodes(term) {
            if !nodes.list_metadata(&matching.limit(1)).await?.items.is_empty() {
                return Ok(Nodes::Some);
            }
            continue;
        }
        let found = nodes.list(&matching.limit(NODES_READ_MAX)).await?.items;
        if found.len() >= NODES_READ_MAX as usize {
            return Ok(Nodes::Some);
        }
        match found.iter().map(leaving).collect::<Option<Vec<Leaving>>>() {
            Some(reasons) => weakest = reasons.into_iter().chain(weakest).min(),
            None if found.len() == 1 => return Ok(Nodes::Local),
            None => return Ok(Nodes::Some),
        }
    }
    if let Some(leaving) = weakest {
        return Ok(Nodes::Leaving(leaving));
    }
    let terms = required.node_selector_terms.iter();
    let places: Vec<String> = terms.filter(|term| outlives_nodes(term)).map(place).collect();
    Ok(if places.is_empty() { Nodes::None } else { Nodes::NoneNow(places.join(" or ")) })
}

/// A term of zones and regions in words, such as `zone b`.
fn place(term: &NodeSelectorTerm) -> String {
    let parts = term.match_expressions.iter().flatten().map(|wanted| {
        let kind = wanted.key.rsplit('/').next().unwrap_or_default();
        match wanted.operator.as_str() {
            "In" => format!("{kind} {}", values(wanted)),
            _ => format!("a suitable {kind}"),
        }
    });
    parts.collect::<Vec<_>>().join(" and ")
}

/// Whether a volume with this term belongs to a zone or a region. The providers' labels differ, but
/// end with the same word (`topology.kubernetes.io/zone`, `topology.ebs.csi.aws.com/zone`). The data
/// of such a volume still exist while there is no node, as after a node pool was scaled to zero.
fn outlives_nodes(term: &NodeSelectorTerm) -> bool {
    let wide = |wanted: &NodeSelectorRequirement| {
        let key = wanted.key.rsplit('/').next();
        matches!(key, Some("zone" | "region" | "location"))
    };
    let fields = term.match_fields.iter().flatten().count();
    let mut labels = term.match_expressions.iter().flatten().peekable();
    fields == 0 && labels.peek().is_some() && labels.all(wide)
}

/// Label and field selectors that match every node that the term matches; `None` for an empty term,
/// which matches no node. Label selectors have no greater or less: they become "has the label".
fn selectors(term: &NodeSelectorTerm) -> Option<(String, String)> {
    let labels: Vec<String> = term
        .match_expressions
        .iter()
        .flatten()
        .map(|wanted| {
            let key = &wanted.key;
            match wanted.operator.as_str() {
                "In" => format!("{key} in ({})", values(wanted)),
                "NotIn" => format!("{key} notin ({})", values(wanted)),
                "DoesNotExist" => format!("!{key}"),
                _ => key.clone(),
            }
        })
        .collect();
    // The only field is the name, with one value.
    let fields: Vec<String> = term
        .match_fields
        .iter()
        .flatten()
        .map(|wanted| {
            let equals = if wanted.operator == "NotIn" { "!=" } else { "=" };
            format!("{}{equals}{}", wanted.key, values(wanted))
        })
        .collect();
    (!labels.is_empty() || !fields.is_empty()).then(|| (labels.join(","), fields.join(",")))
}

fn values(wanted: &NodeSelectorRequirement) -> String {
    wanted.values.iter().flatten().cloned().collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn of(term: Value) -> Option<(String, String)> {
        selectors(&serde_json::from_value(term).expect("a term"))
    }

    fn pair(labels: &str, fields: &str) -> Option<(String, String)> {
        Some((labels.to_owned(), fields.to_owned()))
    }

    #[test]
    fn the_selectors_of_a_term_match_every_node_that_it_matches() {
        let expressions = json!({"matchExpressions": [
            {"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["a", "b"]},
            {"key": "spot", "operator": "NotIn", "values": ["true"]},
            {"key": "disk", "operator": "Exists"},
            {"key": "old", "operator": "DoesNotExist"},
            {"key": "generation", "operator": "Gt", "values": ["3"]},
        ]});
        assert_eq!(
            of(expressions),
            pair("topology.kubernetes.io/zone in (a,b),spot notin (true),disk,!old,generation", "")
        );
        let names =
            json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]});
        assert_eq!(of(names), pair("", "metadata.name=n1"));
        let not = json!({"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["n1"]}]});
        assert_eq!(of(not), pair("", "metadata.name!=n1"));
        assert_eq!(of(json!({})), None);
    }

    #[test]
    fn a_zones_volume_outlives_nodes_and_that_of_a_node_does_not() {
        let outlives = |keys: &[&str]| {
            let wanted =
                keys.iter().map(|key| json!({"key": key, "operator": "In", "values": ["a"]}));
            let term = json!({"matchExpressions": wanted.collect::<Vec<_>>()});
            outlives_nodes(&serde_json::from_value(term).expect("a term"))
        };
        assert!(outlives(&["topology.kubernetes.io/zone"]));
        assert!(outlives(&["topology.kubernetes.io/region", "topology.ebs.csi.aws.com/zone"]));
        assert!(!outlives(&["kubernetes.io/hostname"]));
        assert!(!outlives(&["topology.kubernetes.io/zone", "topology.topolvm.io/node"]));
        assert!(!outlives(&[]));
    }

    #[test]
    fn nodes_are_read_only_for_an_unschedulable_pod() {
        let pod = |spec: Value, status: Value| -> Pod {
            serde_json::from_value(json!({"metadata": {}, "spec": spec, "status": status}))
                .expect("a Pod")
        };
        let refused = json!({"conditions": [{"type": "PodScheduled", "status": "False"}]});
        let placed = json!({"conditions": [{"type": "PodScheduled", "status": "True"}]});
        let spec = |node: Option<&str>| json!({"containers": [], "nodeName": node});
        assert!(finds_no_node(&pod(spec(None), refused.clone())));
        assert!(!finds_no_node(&pod(spec(Some("n1")), refused)));
        assert!(!finds_no_node(&pod(spec(None), placed)));
        assert!(!finds_no_node(&pod(spec(None), json!({}))));
    }
}
