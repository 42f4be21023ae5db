//! Running clients while the authority changes and a member restarts.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::{Application, give_certificates, pod_uids, secret, tls_of, until_secret};
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

const HOUR: Duration = Duration::from_secs(3600);

/// Starts one member, whose new authority is used after six seconds, and an application.
fn start(cluster: &Cluster, mut tls: Value) -> (Operator, Application) {
    let mut spec = spec(1);
    tls["duration"] = json!("1m");
    spec["tls"] = tls_of(cluster, &tls);
    cluster.apply(&spec);
    let operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(1, STEP * 2);
    assert_eq!(object["status"]["tls"], Value::Null);
    let application = Application::start(cluster.world(), cluster, true);
    application.check("before");
    (operator, application)
}

/// Waits until the operator has added an authority, and then replaced the certificate in a Secret.
fn until_changed(cluster: &Cluster, name: &str) {
    until_secret(cluster, name, "ca.crt", |all| all.matches("BEGIN").count() == 2);
    let old = secret(cluster, name, "tls.crt");
    until_secret(cluster, name, "tls.crt", |new| new != old);
}

/// Ends the connections of the application, which must open new ones. Returns `restartClientsBy`.
fn restart_member(cluster: &Cluster, application: &Application) -> Timestamp {
    let pods = pod_uids(cluster);
    cluster.kubectl(&["delete", "pod", "q-0", "--wait=false"]);
    cluster.until("another Pod", STEP, |_| pod_uids(cluster).iter().any(|uid| !pods.contains(uid)));
    cluster.until_endpoints();
    application.until_go_client_receives("after the restart");
    cluster.until_event("AuthorityChanged");
    let by = cluster.status()["tls"]["restartClientsBy"].take();
    by.as_str().expect("a date").parse().expect("RFC 3339")
}

#[test]
fn a_go_client_reconnects_after_the_operator_has_replaced_its_authority() {
    let test = "a_go_client_reconnects_after_the_operator_has_replaced_its_authority";
    let Some(world) = world(test) else { return };
    let cluster = Cluster::planned(world, "new-ca");
    let (operator, application) = start(&cluster, json!({}));
    cluster.kubectl(&["delete", "secret", "q-ca"]);
    until_changed(&cluster, "q-server");
    // The old authority is valid for 40 minutes.
    let by = restart_member(&cluster, &application);
    assert!(by > Timestamp::now() + HOUR / 2, "{by}");
    application.end(world);
    operator.assert_permissions_suffice();
}

#[test]
fn a_go_client_reconnects_after_the_user_has_replaced_the_authority() {
    let test = "a_go_client_reconnects_after_the_user_has_replaced_the_authority";
    let Some(world) = world(test) else { return };
    let cluster = Cluster::planned(world, "new-own");
    give_certificates(&cluster, "first");
    let tls = json!({"serverSecretName": "server", "clientSecretName": "shop"});
    let (operator, application) = start(&cluster, tls);
    give_certificates(&cluster, "second");
    until_secret(&cluster, "q-client", "tls.crt", |copy| {
        copy == secret(&cluster, "shop", "tls.crt")
    });
    // The old certificates are valid for ten days.
    let by = restart_member(&cluster, &application);
    assert!(by > Timestamp::now() + 6 * 24 * HOUR, "{by}");
    application.end(world);
    operator.assert_permissions_suffice();
}
