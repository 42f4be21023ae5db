//! The deletion of clusters that lack certificates or passwords.

use serde_json::json;

use super::tls_of;
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

fn delete(cluster: &Cluster) {
    cluster.kubectl(&["delete", "qc", &cluster.name, "--wait=false"]);
    cluster.until("the deletion", STEP, |object| object.is_null());
}

#[test]
fn a_cluster_that_never_got_its_certificates_can_be_deleted() {
    let Some(world) = world("a_cluster_that_never_got_its_certificates_can_be_deleted") else {
        return;
    };
    let mut cluster = Cluster::planned(world, "no-certs");
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.kubectl(&["create", "secret", "generic", "taken-operator"]);
    for (name, tls) in [
        ("typo", json!({"serverSecretName": "a", "clientSecretName": "b"})),
        ("path", json!({"serverSecretName": "a/b c", "clientSecretName": ".."})),
        ("issuer", json!({"issuerRef": {"name": "missing"}})),
        ("taken", json!({})),
    ] {
        cluster.name = name.to_owned();
        let mut spec = spec(1);
        spec["tls"] = tls_of(&cluster, &tls);
        cluster.apply(&spec);
        cluster.until("a status", STEP, |object| object["status"]["observedGeneration"] == 1);
        delete(&cluster);
    }
}

#[test]
fn a_cluster_that_has_lost_its_secrets_can_be_deleted() {
    let Some(world) = world("a_cluster_that_has_lost_its_secrets_can_be_deleted") else {
        return;
    };
    let cluster = Cluster::planned(world, "lost-certs");
    let mut spec = spec(1);
    spec["tls"] = tls_of(&cluster, &json!({}));
    spec["auth"] = json!({"enabled": true, "rootPasswordSecretName": "missing"});
    cluster.apply(&spec);
    let options = Options::of(&cluster.ns.name);
    let mut operator = Operator::start(world, &options);
    cluster.until("the missing password", STEP * 2, |object| {
        object["status"].to_string().contains("needs a Secret missing")
    });
    operator.kill();
    cluster.kubectl(&["delete", "secrets", "--all"]);
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    let _operator = Operator::start(world, &options);
    cluster.until("the deletion", STEP, |object| object.is_null());
}
