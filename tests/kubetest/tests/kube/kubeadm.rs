//! The control plane of kubeadm, with Quorate in place of etcd.
//!
//! Three nodes run the static Pods that kubeadm 1.37.2 writes for etcd: `kubeadm/node-1.yaml` is the
//! manifest of `kubeadm init`, `…-joins.yaml` of `kubeadm join --control-plane`, and
//! `…-upgraded.yaml` of `kubeadm upgrade`, which no longer names the other members. All connections
//! use mutual TLS with certificates like kubeadm's.
//!
//! While an API server writes objects, all certificates are renewed twice and every member is
//! restarted. In between, node 2 is restarted with certificates that expire a few seconds later:
//! connections that were opened with them must stay open.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use testkit::{Kind, eventually, metrics, ports};

use crate::control::{self, Control};

use crate::static_pod::Node;
use crate::writer::Writer;

/// The manifests with which nodes 2 and 3 join.
const JOINS: [&str; 2] =
    [include_str!("kubeadm/node-2-joins.yaml"), include_str!("kubeadm/node-3-joins.yaml")];

/// The manifests after an upgrade; that of node 1 is the same as at first.
const UPGRADED: [&str; 3] = [
    include_str!("kubeadm/node-1.yaml"),
    include_str!("kubeadm/node-2-upgraded.yaml"),
    include_str!("kubeadm/node-3-upgraded.yaml"),
];

/// The lifetime of kubeadm's certificates.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Writes that must be acknowledged between two steps.
const WRITES: u64 = 50;

/// The certificates that clients use, in `/etc/kubernetes/pki`.
const API_SERVER: &str = "apiserver-etcd-client";
const HEALTH_CHECK: &str = "etcd/healthcheck-client";

/// Requests that only the API server sends.
const TRANSACTIONS: &str = "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Txn\",\
     grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}";

/// Every error of Go about a certificate has one of these words. `certificate` alone is also in the
/// names of resources.
const TLS_ERRORS: &[&str] = &["x509", "tls: "];

/// The errors of a Go program that reads its own certificate and key for a handshake while they are
/// overwritten in place, as kubeadm does. The next attempt succeeds.
const HALF_WRITTEN: &[&str] =
    &["tls: failed to find any PEM data", "tls: private key does not match public key"];

/// What the other side of a handshake gets if that happens to etcd.
const HALF_WRITTEN_REMOTE: &str = "remote error: tls: internal error";

/// Runs the test with this program.
pub(crate) fn run(kind: Kind) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let addresses = [(); 3].map(|()| ports::address());
    let mut nodes = [1, 2, 3].map(|number| Node::new(kind, number, &addresses, dir.path()));
    nodes[0].write_certificates(YEAR);
    nodes[0].spawn(UPGRADED[0]);
    nodes[0].wait_ready();
    let mut control = std::thread::scope(|scope| {
        let (first, others) = nodes.split_at_mut(1);
        let first = &first[0];
        scope.spawn(move || {
            for (node, manifest) in others.iter_mut().zip(JOINS) {
                join(first, node, manifest);
            }
        });
        start_api_server(first, &addresses, dir.path())
    });

    control.kubectl(&["create", "namespace", "writes"]).unwrap_or_else(|error| panic!("{error}"));
    let mut load = Command::new(control::program("kubeload"));
    load.arg("writes").arg(&control.kubeconfig).args(["--namespace=writes", "--workers=2"]);
    let mut writer = Writer::start(load);
    renew_and_restart(&mut nodes, &mut writer);
    let result = writer.finish();
    control.assert_running();
    kubetest::figures::publish(&format!(
        "{kind:?} under kubeadm: {} writes, {} failed {}, at most {} ms without a write\n",
        result["acknowledged"], result["failed"], result["failures"], result["gap_ms"]
    ));
    assert_no_tls_errors(kind, &result, &control.api_log());
    for node in &mut nodes {
        check_health(node);
        node.assert_alive();
        let log = node.log();
        let rejected = log.lines().find(|line| {
            line.contains("rejected connection on peer endpoint")
                && (is_about_tls(line) || line.contains("certificate"))
                && !(kind == Kind::Etcd && is_half_written(kind, line))
        });
        assert_eq!(rejected, None, "{}", node.name);
    }
}

/// Renews all certificates twice and restarts each node, while the writes continue.
fn renew_and_restart(nodes: &mut [Node], writer: &mut Writer) {
    writer.wait_for_writes(WRITES);
    let start = Instant::now();
    renew(nodes, YEAR);
    nodes[0].restart(UPGRADED[0]);
    wait_for_api_server(&nodes[0]);
    // Enough time for the same with the next node, also on a slow machine, and if the API server
    // pauses before it connects again.
    let lifetime = start.elapsed() * 3 + Duration::from_secs(15);
    writer.wait_for_writes(WRITES);

    renew(nodes, lifetime);
    nodes[1].restart(UPGRADED[1]);
    wait_for_api_server(&nodes[1]);
    let connections = nodes[1].connections();
    for suffix in ["crt", "key"] {
        let file = |name| nodes[0].pki.join(format!("{name}.{suffix}"));
        fs::copy(file(API_SERVER), file("expiring")).expect("the test's own directory");
    }
    renew(nodes, YEAR);
    nodes[2].restart(UPGRADED[2]);
    wait_for_api_server(&nodes[2]);

    let expiring = nodes[0].etcdctl("expiring");
    eventually("the expiry", lifetime + Duration::from_secs(20), || {
        let output = expiring.run(&["--command-timeout=1s", "get", "foo"]);
        if nodes[0].log().contains("certificate has expired") {
            Ok(())
        } else {
            Err(format!("etcdctl with the expiring certificate: {output:?}"))
        }
    });
    writer.wait_for_writes(WRITES);
    let remaining = nodes[1].connections();
    assert!(
        !connections.is_disjoint(&remaining),
        "all connections with expired certificates were closed: {connections:?} became {remaining:?}"
    );
}

/// `kubeadm join --control-plane`: adds a learner, starts its Pod and promotes it.
fn join(first: &Node, node: &mut Node, manifest: &str) {
    const TIMEOUT: Duration = Duration::from_secs(60);
    node.copy_authority(first);
    node.write_certificates(YEAR);
    let etcdctl = first.etcdctl(HEALTH_CHECK);
    // kubeadm repeats both calls, too.
    let repeat = |arguments: &[&str]| {
        eventually(&format!("{arguments:?}"), TIMEOUT, || {
            let output = etcdctl.run(arguments);
            if output.status.success() {
                Ok(output.stdout)
            } else {
                Err(String::from_utf8_lossy(&output.stderr).into_owned())
            }
        })
    };
    let url = format!("--peer-urls=https://{}:2380", node.address);
    let added = repeat(&["member", "add", &node.name, "--learner", &url, "-w=json"]);
    let added: Value = serde_json::from_slice(&added).expect("etcdctl prints JSON");
    let id = added["member"]["ID"].as_u64().expect("the member has an ID");
    node.spawn(manifest);
    repeat(&["member", "promote", &format!("{id:x}")]);
    node.wait_ready();
}

/// Starts an API server on the first node, with kubeadm's flags for the store. In a cluster of
/// kubeadm, each API server uses the member of its own node; here one API server uses all, so that
/// it can write while a member is restarted.
fn start_api_server(node: &Node, addresses: &[String], dir: &std::path::Path) -> Control {
    let urls: Vec<String> =
        addresses.iter().map(|address| format!("https://{address}:2379")).collect();
    let file = |name: &str| node.pki.join(name).display().to_string();
    let flags = vec![
        format!("--etcd-servers={}", urls.join(",")),
        format!("--etcd-cafile={}", file("etcd/ca.crt")),
        format!("--etcd-certfile={}", file(&format!("{API_SERVER}.crt"))),
        format!("--etcd-keyfile={}", file(&format!("{API_SERVER}.key"))),
    ];
    Control::start_api_server(&dir.join("control"), flags)
}

/// `kubeadm certs renew` on each node.
fn renew(nodes: &[Node], lifetime: Duration) {
    for node in nodes {
        node.write_certificates(lifetime);
    }
}

/// Waits until the API server uses a member that was restarted.
fn wait_for_api_server(node: &Node) {
    let name = format!("a request of the API server to {}", node.name);
    eventually(&name, Duration::from_secs(60), || {
        match metrics::total(&node.metrics(), TRANSACTIONS) {
            0.0 => Err("no transaction".to_owned()),
            _ => Ok(()),
        }
    });
}

fn is_about_tls(text: &str) -> bool {
    TLS_ERRORS.iter().any(|word| text.contains(word))
}

fn is_half_written(kind: Kind, line: &str) -> bool {
    HALF_WRITTEN.iter().any(|error| line.contains(error))
        || kind == Kind::Etcd && line.contains(HALF_WRITTEN_REMOTE)
}

/// Neither the client of the API server nor the API server itself has seen an error of TLS, except
/// about half-written files, from which Quorate must not suffer.
fn assert_no_tls_errors(kind: Kind, result: &Value, log: &str) {
    let failures = result["failures"].to_string();
    assert!(!is_about_tls(&failures), "{failures}");
    let lines: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("etcd") || line.contains("grpc"))
        .filter(|line| is_about_tls(line) && !is_half_written(kind, line))
        .collect();
    assert!(lines.is_empty(), "{lines:#?}");
}

/// The health checks that use kubeadm's certificate for them: the command that was the liveness
/// probe of former versions, and those that its users run.
fn check_health(node: &Node) {
    let etcdctl = node.etcdctl(HEALTH_CHECK);
    etcdctl.ok(&["get", "foo"]);
    let health = etcdctl.json(&["endpoint", "health", "--cluster"]);
    let healthy = health.as_array().expect("a list").iter();
    let healthy = healthy.filter(|endpoint| endpoint["health"] == true).count();
    assert_eq!(healthy, 3, "{}: {health}", node.name);
}
