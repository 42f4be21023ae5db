//! The state of a cluster without its history, so that two clusters with the same spec are equal,
//! regardless of the names of their members and of earlier changes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::cluster::{Cluster, names};

/// Fields that the API server or the fake kubelet sets, or that only affect the start of a member.
const IGNORED_FIELDS: [&str; 15] = [
    "annotations/quorate.dev~1cluster-uid",
    "annotations/quorate.dev~1start",
    "annotations/quorate.dev~1membership",
    "spec/bootstrap",
    "spec/clusterIP",
    "spec/clusterIPs",
    "spec/nodeName",
    "spec/number",
    "spec/volumeName",
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Selectors that place a Pod. Those of a replacement exclude the member that it has replaced.
const PLACEMENT_SELECTORS: [&str; 2] = [
    "/spec/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/0/podAffinityTerm/labelSelector",
    "/spec/topologySpreadConstraints/0/labelSelector",
];

/// Start parameters of a member, which a member with data ignores.
const START_FLAGS: [&str; 3] =
    ["--initial-cluster=", "--initial-cluster-state=", "--initial-cluster-token="];

/// Objects, command line options, member list and status, with members numbered from 0.
pub(crate) fn end_state(cluster: &Cluster) -> Value {
    let mut object = cluster.object();
    // The addresses of the members depend on the namespace.
    if let Some(Value::Array(names)) = object.pointer_mut("/spec/tls/extraNames") {
        names.retain(|name| !name.as_str().unwrap_or_default().starts_with("127."));
    }
    let released = |claim: &Value| claim["metadata"]["labels"]["quorate.dev/released"] == "true";
    let claims: Vec<Value> = cluster
        .list("persistentvolumeclaims")
        .into_iter()
        .filter(|claim| !released(claim))
        .collect();
    let pods = cluster.list("pods");
    let mut state = json!({
        "spec": object["spec"],
        "status": status(&object["status"]),
        "members": comparable_objects(cluster.list("quoratemembers")),
        "pods": comparable_objects(pods.clone()),
        "claims": comparable_objects(claims),
        "services": comparable_objects(cluster.list("services")),
        "budgets": comparable_objects(cluster.list("poddisruptionbudgets")),
        "voters": cluster.member_list().values().filter(|(_, learner)| !learner).count(),
        "learners": cluster.member_list().values().filter(|(_, learner)| *learner).count(),
    });
    let mut replacements = vec![(cluster.ns.name.clone(), "NAMESPACE".to_owned())];
    let mut members = cluster.members();
    members.sort_by_key(|name| number(name));
    for (index, name) in members.iter().enumerate() {
        replacements.push((name.clone(), format!("MEMBER{index}")));
    }
    for pod in &pods {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let index = members.iter().position(|member| member == name);
        if let (Some(index), Some(address)) = (index, pod["status"]["podIP"].as_str()) {
            replacements.push((address.to_owned(), format!("ADDRESS{index}")));
        }
    }
    // Longest first, as one name may be the prefix of another.
    replacements.sort_by_key(|(word, _)| std::cmp::Reverse(word.len()));
    let mut text = state.to_string();
    for (word, replacement) in replacements {
        text = text.replace(&word, &replacement);
    }
    state = serde_json::from_str(&text).expect("the text is valid JSON");
    state
}

fn number(member: &str) -> u64 {
    let last = member.rsplit('-').next().unwrap_or_default();
    last.parse().unwrap_or(u64::MAX)
}

fn comparable_objects(mut all: Vec<Value>) -> Value {
    all.sort_by_key(|object| {
        names(std::slice::from_ref(object)).pop().map(|name| (number(&name), name))
    });
    Value::Array(all.into_iter().map(comparable).collect())
}

/// An object without fields that differ from run to run.
fn comparable(object: Value) -> Value {
    let mut comparable = json!({
        "name": object["metadata"]["name"],
        "labels": object["metadata"]["labels"],
        "annotations": object["metadata"]["annotations"],
        "finalizers": object["metadata"]["finalizers"],
        "owners": object["metadata"]["ownerReferences"].as_array().map(|all| {
            all.iter().map(|owner| json!([owner["kind"], owner["name"]])).collect::<Vec<_>>()
        }),
        "spec": object["spec"],
    });
    for path in IGNORED_FIELDS {
        let mut at = &mut comparable;
        let mut rest: Vec<&str> = path.split('/').collect();
        let last = rest.pop().unwrap_or_default().replace("~1", "/");
        for name in rest {
            at = &mut at[name];
        }
        if let Some(fields) = at.as_object_mut() {
            fields.remove(&last);
        }
    }
    for path in PLACEMENT_SELECTORS {
        if let Some(Value::Object(selector)) = comparable.pointer_mut(path) {
            selector.remove("matchExpressions");
        }
    }
    if let Some(args) = comparable.pointer_mut("/spec/containers/0/args") {
        let kept: Vec<Value> = args
            .as_array()
            .into_iter()
            .flatten()
            .filter(|word| {
                let word = word.as_str().unwrap_or_default();
                !START_FLAGS.iter().any(|flag| word.starts_with(flag))
            })
            .cloned()
            .collect();
        *args = Value::Array(kept);
    }
    comparable
}

fn status(status: &Value) -> Value {
    let conditions: BTreeMap<String, Value> = status["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|condition| {
            let kind = condition["type"].as_str().unwrap_or_default().to_owned();
            (kind, json!([condition["status"], condition["reason"]]))
        })
        .collect();
    let mut roles: Vec<String> = status["members"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|member| format!("{} {} {}", member["role"], member["health"], member["version"]))
        .collect();
    roles.sort();
    let target = &status["target"];
    json!({
        "replicas": status["replicas"],
        "readyReplicas": status["readyReplicas"],
        "version": status["version"],
        "voters": status["quorum"]["voters"],
        "tolerance": status["quorum"]["tolerance"],
        "target": [target["replicas"], target["version"], target["revision"], target["revisionHash"]],
        "operation": status["operation"],
        "conditions": conditions,
        "members": roles,
    })
}
