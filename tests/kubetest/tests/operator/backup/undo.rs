//! `kubectl quorate undo`, with TLS, an audit log and an archive in S3.

use serde_json::json;
use testkit::eventually;

use super::assert_contains;
use super::s3::{CREDENTIALS, S3};
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::tls::{etcdctl, tls_of};
use crate::world::world;

#[test]
fn the_plugin_undoes_a_compacted_deletion() {
    let Some((world, s3)) = world("backup::undo").zip(S3::start("backup::undo", "http")) else {
        return;
    };
    let mut cluster = Cluster::planned(world, "undo");
    cluster.name = "orders".to_owned();
    let namespace = &cluster.ns.name;
    let _operator = Operator::start(world, &Options::of(namespace));
    let mut wanted = spec(1);
    wanted["tls"] = tls_of(&cluster, &json!({}));
    wanted["options"] = json!({"audit": {"maxSize": "10Mi"}});
    cluster.apply(&wanted);
    cluster.until_ready(1, STEP);
    let mut page = Page::open(world, namespace, "on-call/undo.md");
    let literals =
        CREDENTIALS.map(|(name, value)| format!("--from-literal={name}={value}")).join(" ");
    let store =
        json!({"s3": {"bucket": "backups", "endpoint": s3.url, "credentialsSecretName": "s3"}});
    let schedule = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackupSchedule",
        "metadata": {"name": "nightly"},
        "spec": {"clusterName": "orders", "schedule": "0 3 * * *", "store": store,
            "archive": {"enabled": true, "intervalSeconds": 1}}});
    page.shell(&format!(
        "kubectl create secret generic s3 {literals}; echo '{schedule}' | kubectl apply -f -
        kubectl wait --for=condition=Ready --timeout=2m qbs/nightly
        ln -s '{}' \"${{PATH%%:*}}/log-volume-orders-0\"",
        world
            .kubelet
            .volume(cluster.list("persistentvolumeclaims")[0]["metadata"]["uid"].as_str().unwrap())
            .display()
    ));

    let etcdctl = etcdctl(&cluster, "orders-client");
    etcdctl.ok(&["put", "/orders/1", "apples"]);
    etcdctl.ok(&["put", "/orders/2", "pears"]);
    etcdctl.ok(&["del", "--prefix", "/orders/"]);
    page.shell("kubectl wait --for=jsonpath={.status.archive.revision}=4 --timeout=2m qbs/nightly");
    etcdctl.ok(&["compact", "4"]);

    let list = page.run("With the operator");
    assert_contains(&list, "TIME                  USER");
    let command = list.lines().last().expect("a command");
    assert_eq!(command, "  kubectl quorate undo orders --prefix=/orders/ --revision=3");
    assert_contains(&page.shell(&format!("! {command} 2>&1")), "add --yes");
    assert_contains(
        &page.shell(&format!("! {command} --without-backups 2>&1")),
        "has compacted revision 3",
    );
    let done = page.shell(&format!("{command} --yes"));
    assert_contains(&done, "and its archive");
    assert_eq!(etcdctl.ok(&["get", "--prefix", "/"]), "/orders/1\napples\n/orders/2\npears\n");
    page.shell(&format!("{} --yes", done.lines().last().expect("a command")));
    assert_eq!(etcdctl.ok(&["get", "--prefix", "/"]), "");
    eventually("the end of the Pods", STEP, || {
        let pods = page.shell("kubectl get pods --output=name");
        (!pods.contains("-undo-")).then_some(()).ok_or(pods)
    });
}
