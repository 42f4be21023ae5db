//! Sources whose clients or whose root differ from the defaults of the members.

use serde_json::json;
use testkit::eventually;

use super::{joining, until_phase, until_stalled};
use crate::cluster::Cluster;
use crate::crds::with;
use crate::migration::PATIENCE;
use crate::migration::source::{Access, PASSWORD, Source};
use crate::operator::{Operator, Options};
use crate::world::world;

#[test]
fn clients_without_a_certificate_block_until_the_members_admit_them() {
    let Some(world) = world("clients_without_a_certificate_block_until_the_members_admit_them")
    else {
        return;
    };
    let cluster = Cluster::planned(world, "anonymous");
    let source = Source::start(&cluster, "etcd-3.5.37", 1, Access::TlsWithoutCertificates);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let change = json!({
        "replicas": 1,
        "options": {"extraArgs": ["--bcrypt-cost=4"]},
        "auth": {"jwt": {"secretName": "etcd-jwt-token", "secretKey": "jwt-token.pem"}},
    });
    cluster.apply(&with(joining(&cluster, &source, "Replaced"), &change));
    until_stalled(&cluster, "set spec.tls.allowWithoutClientCertificate");
    assert_eq!(cluster.members(), [""; 0]);

    cluster.patch(&json!({"tls": {"allowWithoutClientCertificate": true}}));
    until_phase(&cluster, "Replaced");
    cluster.patch(&json!({"migration": null}));
    cluster.until_ready(1, PATIENCE);

    let put = || {
        let etcdctl = cluster.etcdctl().flag("--cacert", source.authority.cert());
        let etcdctl = etcdctl.flag("--user", &format!("root:{PASSWORD}"));
        etcdctl.run(&["put", "key", "value"]).status.success()
    };
    eventually("a put without a certificate", PATIENCE, || {
        put().then_some(()).ok_or(String::new())
    });

    // The operator logs in until the member has restarted, and then uses its certificate.
    cluster.patch(&json!({"tls": {"allowWithoutClientCertificate": false}}));
    cluster.until_ready(1, PATIENCE);
    assert!(!put());
    operator.assert_permissions_suffice();
}

#[test]
fn a_root_without_a_password_moves_with_the_commands_of_the_status() {
    let Some(world) = world("a_root_without_a_password_moves_with_the_commands_of_the_status")
    else {
        return;
    };
    let cluster = Cluster::planned(world, "passwordless");
    let source = Source::start(&cluster, "etcd-3.5.37", 1, Access::Tls);
    let etcdctl = source.pods().etcdctl();
    for command in [
        "auth disable",
        "user delete root",
        "user add root --no-password",
        "user grant-role root root",
        "auth enable",
    ] {
        etcdctl.ok(&command.split(' ').collect::<Vec<_>>());
    }
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.apply(&with(joining(&cluster, &source, "Replaced"), &json!({"replicas": 1})));
    until_stalled(&cluster, "remove spec.auth.rootPasswordSecretName");

    let message = cluster.status()["migration"]["waitingFor"].to_string();
    for command in message.split('`').filter_map(|part| part.strip_prefix("etcdctl user ")) {
        if command != "passwd" {
            etcdctl.ok(&["user"].into_iter().chain(command.split(' ')).collect::<Vec<_>>());
        }
    }
    cluster.patch(&json!({"auth": {"rootPasswordSecretName": null}}));
    until_phase(&cluster, "Replaced");
    cluster.patch(&json!({"migration": null}));
    cluster.until_ready(1, PATIENCE);
}
