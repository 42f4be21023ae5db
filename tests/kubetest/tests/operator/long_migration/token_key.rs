//! A new key in the Secret of `spec.auth.jwt`, as a chart writes it at an upgrade.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::{Cluster, STEP, reasons, spec};
use crate::crds::with;
use crate::operator::{Operator, Options};
use crate::world::world;

const REASON: &str = "TokenKeyChanged";

fn pod_uids(cluster: &Cluster) -> BTreeSet<String> {
    cluster.list("pods").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

fn warning(object: &Value) -> &str {
    let mut all = object["status"]["waiting"].as_array().into_iter().flatten();
    let note = all.find(|note| note["reason"] == REASON);
    note.and_then(|note| note["message"].as_str()).unwrap_or_default()
}

#[test]
fn a_changed_token_key_is_reported_until_its_remedy_has_restarted_each_member() {
    let name = "a_changed_token_key_is_reported_until_its_remedy_has_restarted_each_member";
    let Some(world) = world(name) else {
        return;
    };
    let cluster = Cluster::planned(world, "token-key");
    let store = |key: &str| {
        let secret = json!({"apiVersion": "v1", "kind": "Secret",
            "stringData": {"key": key, "password": "word"},
            "metadata": {"name": "jwt", "namespace": cluster.ns.name}});
        world.apply(&secret).expect("the Secret is accepted");
    };
    store("first");
    let jwt = json!({"secretName": "jwt", "secretKey": "key", "signMethod": "HS256"});
    let auth = json!({"auth": {"enabled": true, "allowWithoutTLS": true,
        "rootPasswordSecretName": "jwt", "jwt": jwt}});
    cluster.apply(&with(spec(3), &auth));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 4);
    cluster.until("a mark on each Pod", STEP, |_| {
        cluster.list("pods").iter().all(|pod| pod.to_string().contains("token-key-version"))
    });
    let started = pod_uids(&cluster);

    drop(operator);
    store("second");
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until("the warning", STEP, |object| warning(object).contains("q-0, q-1, q-2, and"));
    cluster.until_event(REASON);
    assert_eq!(pod_uids(&cluster), started);

    let object = cluster.object();
    let patch = warning(&object).split('\'').rev().nth(1).expect("a patch in quotes");
    cluster.patch(&serde_json::from_str::<Value>(patch).expect("JSON")["spec"]);
    cluster.until("new Pods", STEP * 4, |_| pod_uids(&cluster).is_disjoint(&started));
    let object = cluster.until_ready(3, STEP * 4);
    assert!(!reasons(&object).iter().any(|reason| reason == REASON), "{object}");

    // The restarts have one reason, and each has its own Event.
    let events = cluster.list("events");
    for member in ["q-0", "q-1", "q-2"] {
        let mut notes = events.iter().filter_map(|event| event["note"].as_str());
        assert!(notes.any(|note| note.contains(&format!("restart {member}"))), "{events:#?}");
    }
}
