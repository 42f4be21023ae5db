//! The commands of docs/kubernetes/managed-tls.md and docs/kubernetes/managed-users.md, with the controllers of cert-manager.

use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use testkit::{eventually, report_skipped_test, tool};

use super::{Application, etcdctl, pod_uids, secret, tls_of, until_secret, until_transport};
use crate::cluster::{Cluster, STEP};
use crate::control::{program, run};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::{World, whole, workspace, world};

/// cert-manager for one namespace.
pub(crate) struct CertManager(Child);

impl CertManager {
    pub(crate) fn start(world: &World, namespace: &str) -> Self {
        let module = run(Command::new("go")
            .current_dir(workspace().join("tests/tools/cert-manager"))
            .args(["mod", "download", "-json", "github.com/cert-manager/cert-manager"]));
        let module: Value = serde_json::from_str(&module).expect("go prints JSON");
        let crds = format!("{}/deploy/crds", module["Dir"].as_str().expect("a path"));
        world.kubectl(&["apply", "--server-side", "-f", &crds]);
        world.kubectl(&["wait", "--for=condition=Established", "-f", &crds]);
        let log = std::fs::File::create(world.dir().join("cert-manager.log"));
        let child = Command::new(program("cert-manager"))
            .arg(&world.control.kubeconfig)
            .arg(namespace)
            .stdin(Stdio::piped())
            .stderr(log.expect("the test directory is writable"))
            .spawn();
        Self(child.expect("cert-manager can be started"))
    }
}

impl Drop for CertManager {
    fn drop(&mut self) {
        // This closes its standard input, at which it exits.
        let _ = self.0.wait();
    }
}

#[test]
fn the_commands_of_the_tls_page_work_with_cert_manager() {
    let test = "the_commands_of_the_tls_page_work_with_cert_manager";
    let Some(world) = world(test) else { return };
    if tool("cert-manager").is_none() {
        return report_skipped_test(test, "cert-manager is missing; run `make tools`");
    }
    let mut cluster = Cluster::planned(world, "tls-page");
    cluster.name = "orders".to_owned();
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let _cert_manager = CertManager::start(world, &cluster.ns.name);
    let mut page = Page::open(world, &cluster.ns.name, "kubernetes/managed-tls.md")
        .and("kubernetes/managed-users.md");
    // A new authority is used after 12 seconds, and the operator renews certificates after 80.
    let tls = tls_of(&cluster, &json!({"duration": "2m"}));
    page.replace("tls:\n    enabled: true", &format!("tls: {tls}"));
    let replicas = if whole() { 3 } else { 1 };
    let membership = json!({"minHealthySeconds": 0, "acceptOutage": true});
    let smaller = format!("replicas: {replicas}\n  membership: {membership}");
    page.replace("replicas: 3", &smaller);
    page.run("Create a cluster");
    page.replace("127.0.0.1", &cluster.address("orders-0"));
    assert_eq!(page.run("Connect"), "OK\n");
    let output = page.run("Add a user");
    assert!(output.ends_with("OK\nnot permitted\n"), "{output}");
    let users = page.run("Passwords");
    assert_eq!(users, "orders-client\nquorate-operator\nroot\nshop\n");

    let pods = pod_uids(&cluster);
    let stolen = etcdctl(&cluster, "orders-client");
    let authority = secret(&cluster, "orders-client", "ca.crt");
    page.run("After a theft");
    until_secret(&cluster, "orders-client", "ca.crt", |new| !new.contains(&authority));
    eventually("the end of the old authority", STEP, || {
        let words = ["--insecure-skip-tls-verify", "--command-timeout=1s", "get", "a"];
        let is_rejected = !stolen.run(&words).status.success();
        is_rejected.then_some(()).ok_or("it is accepted".to_owned())
    });

    let application = Application::start(world, &cluster, true);
    application.check("before");
    let authority = secret(&cluster, "orders-server", "ca.crt");
    page.run("Replace the authority");
    until_secret(&cluster, "orders-server", "ca.crt", |new| new != authority);
    page.run("cert-manager");
    let until_copied = |name: &str| {
        let issued = format!("{name}-issued");
        cluster.kubectl(&["wait", "--for=create", "--timeout=1m", "secret", &issued]);
        until_secret(&cluster, name, "tls.crt", |copy| {
            copy == secret(&cluster, &issued, "tls.crt")
        });
    };
    for name in ["orders-operator", "orders-client", "orders-user-shop"] {
        until_copied(name);
    }
    etcdctl(&cluster, "orders-user-shop").ok(&["put", "/orders/2", "coffee"]);
    application.check_certificates(&cluster, "change to cert-manager");
    application.restart();
    let message = page.run("Restart the clients");
    assert!(message.contains("restart clients that read"), "{message}");
    page.run("Restart the clients");
    until_copied("orders-server");
    application.check_certificates(&cluster, "restarted clients");

    // A deleted Certificate is requested again, and here also issued again.
    let old = secret(&cluster, "orders-client", "tls.crt");
    cluster.kubectl(&["delete", "certificate/orders-client", "secret/orders-client-issued"]);
    cluster.kubectl(&["annotate", "--overwrite", "qc/orders", "reload=now"]);
    until_secret(&cluster, "orders-client", "tls.crt", |new| new != old);
    application.check_certificates(&cluster, "renewal by cert-manager");
    application.end(world);
    assert_eq!(pod_uids(&cluster), pods, "no Pod was restarted");

    page.run("Switch TLS off");
    cluster.etcdctl().ok(&["get", "/orders/2"]);
    page.run("Switch TLS off");
    until_transport(&cluster, "Plain");
    eventually("the deletion of the user's Certificate", STEP, || {
        let left = cluster.kubectl(&["get", "certificates,secrets", "--output=name"]);
        (!left.contains("shop")).then_some(()).ok_or(left)
    });
    assert!(page.run("Switch TLS on").contains("https://orders."));
    page.run("Switch TLS on");
    until_transport(&cluster, "TLS");
    page.finish();
    operator.assert_permissions_suffice();
}
