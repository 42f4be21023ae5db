//! Test scenarios for the operator and a cluster, which run in a fixed order and depend on each
//! other.
//!
//! ```text
//! images → install → create → scale → faults → drain → steer → exchange nodes → roll out → upgrade
//!        → recover → platforms → hung disk → delete → migrate → uninstall
//! ```
//!
//! From `three_members` on, a client in a Pod writes all the time. After every scenario the cluster
//! must be Ready with the configured number of members, writes must continue, and every
//! acknowledged key must exist. The first failure ends the run, because the next scenarios depend
//! on the state.
//!
//! Scenarios that stop nodes or signal containers need a cluster of `kube-cluster up`. The others
//! run on any Kubernetes cluster that can pull the images from `--registry`.

mod backup;
mod etcd_image;
mod hung_disk;
mod migration;
mod nodes;
mod operator_loss;
mod platforms;
mod rollouts;
mod steering;
mod writes;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use crate::client::{PASSWORD_VARIABLE, TLS_PATH};
use crate::kube::Kube;
use crate::process::until;

/// Namespace of the operator.
const OPERATOR_NAMESPACE: &str = "quorate-system";

/// Selects the Pods of the operator.
const OPERATOR_LABEL: &str = "app.kubernetes.io/name=quorate-operator";

/// Namespace of the QuorateCluster.
const NAMESPACE: &str = "whole";

/// Namespace in which the images are started without the operator.
const SMOKE_NAMESPACE: &str = "smoke";

/// Name of the QuorateCluster.
const CLUSTER: &str = "store";

/// The initial version. The next one is a build of the same source with another version number.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The version to which members and the operator are upgraded, as in the Makefile.
pub(crate) fn next_version() -> String {
    let minor: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().expect("cargo has checked it");
    format!("{}.{}.0", env!("CARGO_PKG_VERSION_MAJOR"), minor + 1)
}

/// Time limit for several Pods to become Ready one after the other, with the images present and the
/// minimum healthy time between two steps.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Time limit after the loss of a node. It is detected after 8 s and its Pods are evicted after 5 s
/// more; then a member may have to be replaced, which needs a Pod, a volume and a learner that
/// catches up.
const NODE_TIMEOUT: Duration = Duration::from_secs(180);

/// Time limits of a drain that succeeds, including the termination of Pods, and of one that must
/// fail.
const DRAIN: &str = "--timeout=90s";
const SHORT_DRAIN: &str = "--timeout=15s";

/// The status lags behind the cluster, so a state counts only if it lasts this long.
const STEADY: Duration = Duration::from_secs(3);

pub(crate) struct Scenario {
    /// Name on the command line.
    pub name: &'static str,
    needs: Needs,
    /// `--short` leaves it out, so no later scenario may depend on it.
    is_long: bool,
    run: fn(&TestCluster) -> Result<String>,
}

impl Scenario {
    const fn long(self) -> Self {
        Self { is_long: true, ..self }
    }
}

/// The requirements of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    /// At least one node.
    Any,
    /// A node for each of three members.
    ThreeNodes,
    /// A cluster of `kube-cluster up`, whose nodes can fail.
    NodeFailures,
    /// A cluster of `kube-cluster up` whose primary family is IPv4.
    Ipv4Nodes,
}

const fn any(name: &'static str, run: fn(&TestCluster) -> Result<String>) -> Scenario {
    Scenario { name, needs: Needs::Any, is_long: false, run }
}

const fn spread(name: &'static str, run: fn(&TestCluster) -> Result<String>) -> Scenario {
    Scenario { name, needs: Needs::ThreeNodes, is_long: false, run }
}

const fn node_failures(name: &'static str, run: fn(&TestCluster) -> Result<String>) -> Scenario {
    Scenario { name, needs: Needs::NodeFailures, is_long: false, run }
}

const fn ipv4(name: &'static str, run: fn(&TestCluster) -> Result<String>) -> Scenario {
    Scenario { name, needs: Needs::Ipv4Nodes, is_long: false, run }
}

/// All scenarios in their order.
pub(crate) const ALL: &[Scenario] = &[
    any("images_start", images_start),
    ipv4("run_the_etcd_image", etcd_image::run_the_etcd_image),
    any("install", install),
    any("helm_test", helm_test),
    any("three_members", three_members),
    any("reach_every_family", platforms::reach_every_family),
    spread("use_the_kubectl_plugin", use_the_kubectl_plugin),
    any("scale_to_five_and_back", scale_to_five_and_back),
    any("kill_a_pod", kill_a_pod),
    node_failures("kill_a_container", kill_a_container),
    node_failures("kill_the_node_of_the_operator", operator_loss::kill_the_node_of_the_operator),
    node_failures("kill_a_node_and_bring_it_back", kill_a_node_and_bring_it_back),
    node_failures("cut_a_node_off", cut_a_node_off),
    spread("drain_two_nodes", drain_two_nodes),
    any("restart_members", steering::restart_members).long(),
    any("stop_and_start_a_member", steering::stop_and_start_a_member).long(),
    any("move_the_leader", steering::move_the_leader),
    node_failures("cordon_without_a_spare_node", nodes::cordon_without_a_spare_node).long(),
    node_failures("exchange_nodes_by_surge", nodes::exchange_nodes_by_surge).long(),
    node_failures("exchange_nodes_blue_green", nodes::exchange_nodes_blue_green),
    any("halt_and_approve_a_rollout", rollouts::halt_and_approve_a_rollout).long(),
    any("revert_a_halted_rollout", rollouts::revert_a_halted_rollout).long(),
    node_failures("lose_a_node_with_its_volume", lose_a_node_with_its_volume),
    any("upgrade_the_operator", upgrade_the_operator),
    any("revert_a_halted_upgrade", rollouts::revert_a_halted_upgrade).long(),
    any("upgrade_members", upgrade_members),
    node_failures("lose_a_node", lose_a_node),
    any("recover_a_lost_quorum", recover_a_lost_quorum),
    any("add_a_sidecar", platforms::add_a_sidecar),
    node_failures("run_in_a_uid_range", platforms::run_in_a_uid_range),
    node_failures("run_on_a_host_path", platforms::run_on_a_host_path),
    any("run_in_memory", platforms::run_in_memory),
    ipv4("run_without_ipv6", platforms::run_without_ipv6),
    node_failures("hang_a_disk", hung_disk::hang_a_disk),
    node_failures("replace_a_hung_disk", hung_disk::replace_a_hung_disk).long(),
    any("delete_and_restore", backup::delete_and_restore),
    any("delete", delete),
    ipv4("migrate_from_etcd", migration::migrate_from_etcd),
    any("uninstall", uninstall),
];

/// The named scenarios in their order. Without names these are all, or all but the long ones.
pub(crate) fn select(chosen: &[String], is_short: bool) -> Result<Vec<&'static Scenario>> {
    if let Some(unknown) =
        chosen.iter().find(|name| ALL.iter().all(|scenario| scenario.name != **name))
    {
        let names: Vec<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        bail!("unknown scenario {unknown:?}, expected {}", names.join(", "));
    }
    let is_selected = |scenario: &&Scenario| match chosen {
        [] => !(is_short && scenario.is_long),
        _ => chosen.iter().any(|name| name == scenario.name),
    };
    Ok(ALL.iter().filter(is_selected).collect())
}

/// Runs the scenarios. Stops at the first failure.
pub(crate) fn run(kube: Kube, secure: bool, scenarios: &[&Scenario]) -> Result<()> {
    let test = TestCluster { kube, secure };
    let start = Instant::now();
    let mut passed = 0;
    let mut skipped = Vec::<String>::new();
    for scenario in scenarios {
        if let Some(reason) = test.missing_requirement(scenario.needs)? {
            skipped.push(format!("{} ({reason})", scenario.name));
            continue;
        }
        let scenario_start = Instant::now();
        match (scenario.run)(&test) {
            Ok(note) => {
                passed += 1;
                println!(
                    "ok   {} ({:.1} s) {note}",
                    scenario.name,
                    scenario_start.elapsed().as_secs_f64()
                );
            }
            Err(error) => {
                println!(
                    "FAIL {} ({:.1} s): {error:#}",
                    scenario.name,
                    scenario_start.elapsed().as_secs_f64()
                );
                test.print_diagnostics();
                println!("{passed} passed, 1 failed");
                bail!("{} failed", scenario.name);
            }
        }
    }
    if !skipped.is_empty() {
        println!("skipped: {}", skipped.join(", "));
    }
    println!(
        "{passed} passed, 0 failed, {} skipped, in {:.0} s",
        skipped.len(),
        start.elapsed().as_secs_f64()
    );
    Ok(())
}

/// Shared by all scenarios.
pub(crate) struct TestCluster {
    kube: Kube,
    /// The QuorateCluster has TLS and auth.
    secure: bool,
}

/// Each image starts without the operator, as its own non-root user and with a read-only root file
/// system.
fn images_start(test: &TestCluster) -> Result<String> {
    let registry = &test.kube.registry;
    let bare = json!({
        "runAsNonRoot": true,
        "readOnlyRootFilesystem": true,
        "allowPrivilegeEscalation": false,
        "capabilities": { "drop": ["ALL"] },
    });
    test.kube.apply(&restricted(SMOKE_NAMESPACE))?;
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "smoke", "namespace": SMOKE_NAMESPACE },
        "spec": {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 5,
            "automountServiceAccountToken": false,
            "securityContext": { "seccompProfile": { "type": "RuntimeDefault" } },
            "initContainers": [{
                "name": "operator",
                "image": format!("{registry}/quorate-operator:{VERSION}"),
                "args": ["--version"],
                "securityContext": bare,
            }],
            "containers": [{
                "name": "member",
                "image": format!("{registry}/quorate:{VERSION}"),
                "args": ["--data-dir=/data/member", "--listen-metrics-urls=http://0.0.0.0:2381"],
                "readinessProbe": { "httpGet": { "path": "/readyz", "port": 2381 }, "periodSeconds": 1 },
                "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
                "securityContext": bare,
            }],
            "volumes": [{ "name": "data", "emptyDir": {} }],
        },
    });
    // Until a new namespace has its service account, it rejects Pods.
    until("Pod in a new namespace", TIMEOUT, || test.kube.apply(&pod))?;
    test.kube.wait_for_fields(
        &["pod", "-n", SMOKE_NAMESPACE, "smoke"],
        "{.status.conditions[?(@.type==\"Ready\")].status}",
        "True",
        TIMEOUT,
    )?;
    let logs = test.kube.kubectl(&["logs", "-n", SMOKE_NAMESPACE, "smoke", "-c", "operator"])?;
    ensure!(
        logs.trim() == format!("quorate-operator {VERSION}"),
        "`quorate-operator --version` printed {logs:?}"
    );
    let member = ["exec", "-n", SMOKE_NAMESPACE, "smoke", "-c", "member", "--"];
    let program = ["/usr/local/bin/quorate", "--version"];
    let output = test.kube.kubectl(&[&member[..], &program[..]].concat())?;
    let line = output.lines().find(|line| line.starts_with("Quorate Version:"));
    ensure!(
        line == Some(&format!("Quorate Version: {VERSION}")),
        "`quorate --version` printed {output:?}"
    );
    test.kube.kubectl(&["delete", "namespace", SMOKE_NAMESPACE, "--timeout=120s"])?;
    Ok("as non-root users, with a read-only root file system".to_owned())
}

fn install(test: &TestCluster) -> Result<String> {
    let registry = &test.kube.registry;
    test.kube.helm(&[
        "upgrade",
        "--install",
        "quorate-operator",
        "charts/quorate-operator",
        "--namespace",
        OPERATOR_NAMESPACE,
        "--create-namespace",
        "--set",
        &format!("image.repository={registry}/quorate-operator"),
        "--set",
        &format!("memberImage.repository={registry}/quorate"),
        "--wait",
        "--timeout=2m",
    ])?;
    let pods = test.kube.get(&["pods", "-n", OPERATOR_NAMESPACE])?;
    let pod = &pods["items"][0];
    let account = pod["spec"]["serviceAccountName"].as_str().unwrap_or("");
    ensure!(
        account == "quorate-operator",
        "the operator runs as {account:?}, expected quorate-operator"
    );
    Ok(format!("the operator runs as {account}"))
}

/// Runs the test of the chart, which connects to the operator from another Pod through its Service
/// and NetworkPolicy. Whether the policy blocks other traffic depends on the network plugin; that
/// of `kube-cluster up` does not enforce policies.
fn helm_test(test: &TestCluster) -> Result<String> {
    let policy = test.kube.get(&["networkpolicy", "-n", OPERATOR_NAMESPACE, "quorate-operator"])?;
    ensure!(
        policy["spec"]["policyTypes"] == json!(["Ingress"]),
        "the policy has the spec {}",
        policy["spec"]
    );
    let output = test.kube.helm(&[
        "test",
        "quorate-operator",
        "--namespace",
        OPERATOR_NAMESPACE,
        "--timeout=2m",
    ])?;
    ensure!(
        output.lines().any(|line| line.starts_with("Phase:") && line.ends_with("Succeeded")),
        "helm test printed {output:?}"
    );
    Ok("a Pod can connect to the operator".to_owned())
}

fn three_members(test: &TestCluster) -> Result<String> {
    // Members must run in a restricted namespace too.
    test.kube.apply(&restricted(NAMESPACE))?;
    let mut cluster = cluster(3, VERSION);
    if test.secure {
        cluster["spec"]["tls"] = json!({ "enabled": true });
        cluster["spec"]["auth"] = json!({ "enabled": true });
    }
    test.kube.apply(&cluster)?;
    test.until_ready(3)?;
    test.start_writing(1, &[])?;
    test.check_cluster()
}

/// `exec` and port forwarding through a real kubelet.
fn use_the_kubectl_plugin(test: &TestCluster) -> Result<String> {
    let status = test.kube.plugin(&["status", CLUSTER, "-n", NAMESPACE])?;
    let healthy = "3 voters, 3 healthy, 2 needed: tolerates 1 failure";
    ensure!(status.contains(": ready\n") && status.contains(healthy), "status printed {status}");
    let explained = test.kube.plugin(&["explain", CLUSTER, "-n", NAMESPACE])?;
    ensure!(
        explained.contains(healthy) && explained.contains("nothing looks wrong"),
        "explain printed {explained}"
    );
    let leader = test.leader()?;
    let promoted = test.kube.plugin(&["promote", CLUSTER, &leader, "-n", NAMESPACE]);
    let output = promoted.unwrap_or_else(|error| format!("{error:#}"));
    ensure!(
        output.contains(&format!("{leader} is already a voter")),
        "promote of a voter printed {output}"
    );
    test.check_cluster()
}

fn scale_to_five_and_back(test: &TestCluster) -> Result<String> {
    let before = test.written()?;
    test.scale(5)?;
    test.until_ready(5)?;
    test.scale(3)?;
    test.until_ready(3)?;
    ensure!(
        test.written()?.acknowledged > before.acknowledged,
        "no write was acknowledged meanwhile"
    );
    test.check_cluster()
}

fn kill_a_pod(test: &TestCluster) -> Result<String> {
    let member = test.leader()?;
    let uid = test.uid_of(&member)?;
    test.kube.kubectl(&[
        "delete",
        "pod",
        "-n",
        NAMESPACE,
        &member,
        "--grace-period=0",
        "--force",
    ])?;
    until("new Pod of the same member", TIMEOUT, || {
        ensure!(test.uid_of(&member)? != uid, "{member} has not been replaced");
        Ok(())
    })?;
    test.until_ready(3)?;
    test.check_cluster()
}

fn kill_a_container(test: &TestCluster) -> Result<String> {
    let member = test.leader()?;
    let pod = test.pod(&member)?;
    let status = &pod["status"]["containerStatuses"][0];
    let restarts = status["restartCount"].as_i64().unwrap_or(0);
    let container = status["containerID"]
        .as_str()
        .and_then(|id| id.strip_prefix("containerd://"))
        .context("the container has no ID")?;
    test.kube.node(&["signal", node_of(&pod)?, container, "KILL"])?;
    until("restart", TIMEOUT, || {
        let pod = test.pod(&member)?;
        let now = pod["status"]["containerStatuses"][0]["restartCount"].as_i64();
        ensure!(now > Some(restarts), "{member} was restarted {now:?} times");
        Ok(())
    })?;
    test.until_ready(3)?;
    test.check_cluster()
}

fn kill_a_node_and_bring_it_back(test: &TestCluster) -> Result<String> {
    let member = test.alone_on_its_node()?;
    let members = test.members()?;
    let node = node_of(&test.pod(&member)?)?.to_owned();
    test.keep_writer_off(&node)?;
    test.kube.node(&["kill", &node])?;
    test.until_node(&node, "Unknown")?;
    let before = test.written()?;
    until("writes without the node", TIMEOUT, || {
        let now = test.written()?;
        ensure!(now.acknowledged > before.acknowledged + 100, "{} writes", now.acknowledged);
        Ok(())
    })?;
    test.kube.node(&["start", &node])?;
    test.until_ready(3)?;
    let now = test.members()?;
    ensure!(
        now == members,
        "the members were {members:?} and are {now:?}: a member was replaced although it came back"
    );
    test.check_cluster()
}

fn cut_a_node_off(test: &TestCluster) -> Result<String> {
    let member = test.alone_on_its_node()?;
    let members = test.members()?;
    let node = node_of(&test.pod(&member)?)?.to_owned();
    test.keep_writer_off(&node)?;
    test.kube.node(&["cut", &node])?;
    test.until_node(&node, "Unknown")?;
    let before = test.written()?;
    until("writes without the node", TIMEOUT, || {
        let now = test.written()?;
        ensure!(now.acknowledged > before.acknowledged + 100, "{} writes", now.acknowledged);
        Ok(())
    })?;
    test.kube.node(&["heal", &node])?;
    test.until_ready(3)?;
    let now = test.members()?;
    ensure!(
        now == members,
        "the members were {members:?} and are {now:?}: a member was replaced although it came back"
    );
    test.check_cluster()
}

/// The procedure of docs/kubernetes/operations.md. The drain of the second node is rejected until the member
/// of the first one is back.
fn drain_two_nodes(test: &TestCluster) -> Result<String> {
    let members = test.members()?;
    let mut nodes = Vec::new();
    for member in &members {
        nodes.push((member.clone(), node_of(&test.pod(member)?)?.to_owned()));
    }
    // Begin with a node without the leading operator, so that it is running when the second node
    // is drained.
    let home = node_of(&test.leading_operator()?)?.to_owned();
    nodes.sort_by_key(|(_, node)| *node == home);
    let [(first, first_node), (second, second_node), ..] = nodes.as_slice() else {
        bail!("expected three members on nodes, found {nodes:?}");
    };
    // `kubectl drain` rejects Pods without a controller, such as the writer.
    test.keep_writer_off(second_node)?;
    // Cordon the second node too, so that the first member cannot move there.
    test.kube.kubectl(&["cordon", second_node])?;
    test.keep_writer_off(first_node)?;
    let uids = (test.uid_of(first)?, test.uid_of(second)?);
    test.drain(first_node, DRAIN)?;
    ensure!(test.uid_of(first).ok() != Some(uids.0), "{first} was not evicted");
    if test.kube.nodes.is_some() {
        // Volumes of `kube-cluster up` are bound to their node, so the member cannot start
        // elsewhere and stays Pending.
        until("disruption budget without allowed disruptions", TIMEOUT, || {
            let budgets = test.kube.get(&["pdb", "-n", NAMESPACE])?;
            let status = &budgets["items"][0]["status"];
            ensure!(
                status["disruptionsAllowed"] == 0 && status["currentHealthy"] == 2,
                "the disruption budget has the status {status}"
            );
            Ok(())
        })?;
        test.must_not_evict(NAMESPACE, second)?;
        let Err(refusal) = test.drain(second_node, SHORT_DRAIN) else {
            bail!("the second node was drained although one of three members was down");
        };
        let refusal = format!("{refusal:#}");
        ensure!(
            refusal.contains("disruption budget"),
            "the second drain failed for another reason: {refusal}"
        );
        ensure!(
            test.uid_of(second)? == uids.1,
            "{second} was evicted although the drain was rejected"
        );
    }
    test.kube.kubectl(&["uncordon", first_node])?;
    test.until_ready(3)?;
    test.drain(second_node, DRAIN)?;
    test.kube.kubectl(&["uncordon", second_node])?;
    test.until_ready(3)?;
    test.check_cluster()
}

/// The node is lost for good, and the administrator deletes the Node and the volume on it.
fn lose_a_node_with_its_volume(test: &TestCluster) -> Result<String> {
    test.lose_a_node(|member| {
        let claim = format!("data-{member}");
        let claim = test.kube.get(&["pvc", "-n", NAMESPACE, &claim])?;
        let volume = claim["spec"]["volumeName"].as_str();
        let volume = volume.context("the claim is not bound")?;
        test.kube.kubectl(&["delete", "pv", volume, "--wait=false"])?;
        // The finalizer of a volume in use would never be removed.
        let release = r#"{"metadata":{"finalizers":null}}"#;
        test.kube.kubectl(&["patch", "pv", volume, "--type=merge", "--patch", release])?;
        Ok(())
    })
}

/// The same, but the volume still exists and is bound to the deleted node.
fn lose_a_node(test: &TestCluster) -> Result<String> {
    test.lose_a_node(|_| Ok(()))
}

/// A new version of the operator takes over and reconciles without changing the Pods of members.
fn upgrade_the_operator(test: &TestCluster) -> Result<String> {
    let before = test.pods()?;
    let registry = &test.kube.registry;
    let next = next_version();
    test.kube.helm(&[
        "upgrade",
        "quorate-operator",
        "charts/quorate-operator",
        "--namespace",
        OPERATOR_NAMESPACE,
        "--set",
        &format!("image.repository={registry}/quorate-operator"),
        "--set",
        &format!("image.tag={next}"),
        "--set",
        &format!("memberImage.repository={registry}/quorate"),
        "--wait",
        "--timeout=2m",
    ])?;
    let operator = until("lease of the new operator", TIMEOUT, || {
        let pod = test.leading_operator()?;
        let image = pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default();
        ensure!(image.ends_with(&format!(":{next}")), "the holder has the image {image}");
        Ok(name_of(&pod)?.to_owned())
    })?;
    let program = ["/usr/local/bin/quorate-operator", "--version"];
    let words = [&["exec", "-n", OPERATOR_NAMESPACE, &operator, "--"][..], &program].concat();
    let output = test.kube.kubectl(&words)?;
    ensure!(
        output.trim() == format!("quorate-operator {next}"),
        "`quorate-operator --version` printed {output:?}"
    );
    // Prove that the new operator reconciles, with a change that affects no Pod.
    operator_loss::set_budget(test, false)?;
    operator_loss::set_budget(test, true)?;
    test.until_ready(3)?;
    let after = test.pods()?;
    ensure!(before == after, "the Pods were {before:?} and are {after:?}");
    test.check_cluster()
}

/// Checks the version of the running programs, because the status only shows the version that the
/// operator requested.
fn upgrade_members(test: &TestCluster) -> Result<String> {
    let members = test.members()?;
    // The member of `revert_a_halted_upgrade` has the next version already.
    let old = members.iter().filter(|member| test.must_run(member, VERSION).is_ok()).count();
    ensure!(old >= 2, "only {old} of {members:?} run {VERSION} before the upgrade");
    let next = next_version();
    test.patch(&json!({ "spec": { "version": next } }))?;
    test.kube.wait_for_fields(
        &["qc", "-n", NAMESPACE, CLUSTER],
        "{.status.version}",
        &next,
        NODE_TIMEOUT,
    )?;
    test.until_ready(3)?;
    let now = test.members()?;
    ensure!(now == members, "the upgrade replaced members: they were {members:?} and are {now:?}");
    for member in &members {
        test.must_run(member, &next)?;
    }
    test.check_cluster()
}

/// Two of three volumes are lost. Nothing changes until the administrator selects the survivor,
/// here the leader, which has every acknowledged write.
fn recover_a_lost_quorum(test: &TestCluster) -> Result<String> {
    test.check_cluster()?;
    let run = test.run_number()?;
    let count = test.written()?.acknowledged;
    test.stop_writing()?;
    let survivor = test.leader()?;
    let id = test.kube.get(&["qc", "-n", NAMESPACE, CLUSTER])?["status"]["clusterID"].clone();
    let id = id.as_str().context("the cluster has no ID")?.to_owned();
    let members = test.members()?;
    let lost: Vec<&String> = members.iter().filter(|name| **name != survivor).collect();
    for name in &lost {
        let claim = format!("data-{name}");
        let words = ["delete", "pvc", "-n", NAMESPACE, &claim, "--wait=false"];
        test.kube.kubectl(&words)?;
    }
    let mut words = vec!["delete", "pod", "-n", NAMESPACE, "--grace-period=1"];
    words.extend(lost.iter().map(|name| name.as_str()));
    test.kube.kubectl(&words)?;
    test.kube.wait_for_fields(
        &["qc", "-n", NAMESPACE, CLUSTER],
        "{.status.conditions[?(@.type==\"Stalled\")].reason}",
        "QuorumLost",
        TIMEOUT,
    )?;
    let output = test.kube.plugin(&[
        "recover",
        CLUSTER,
        "-n",
        NAMESPACE,
        "--survivor",
        &survivor,
        "--cluster-id",
        &id,
    ])?;
    ensure!(output.contains("is ready: 3 voters, 3 healthy"), "recover printed {output}");
    test.until_ready(3)?;
    let object = test.kube.get(&["qc", "-n", NAMESPACE, CLUSTER])?;
    ensure!(
        object["status"]["recovery"]["survivor"] == survivor.as_str()
            && object["status"]["clusterID"] == id.as_str(),
        "the status reports the recovery {} and the cluster ID {}",
        object["status"]["recovery"],
        object["status"]["clusterID"]
    );
    test.start_writing(run + 1, &[])?;
    test.check_writes(run, count)?;
    test.check_cluster()
}

fn delete(test: &TestCluster) -> Result<String> {
    test.stop_writing()?;
    test.kube.kubectl(&["delete", "qc", "-n", NAMESPACE, CLUSTER, "--timeout=120s"])?;
    until("deletion of all Pods", TIMEOUT, || {
        let left = test.kube.kubectl(&["get", "pods,qm", "-n", NAMESPACE, "-o", "name"])?;
        ensure!(left.is_empty(), "still there: {left}");
        Ok(())
    })?;
    let kept = test.kube.kubectl(&["get", "pvc", "-n", NAMESPACE, "-o", "name"])?;
    ensure!(
        kept.lines().count() >= 3,
        "the retention policy Retain must keep the volume claims; found {kept:?}"
    );
    test.kube.kubectl(&["delete", "namespace", NAMESPACE, "--timeout=120s"])?;
    Ok(format!("{} volume claims were kept", kept.lines().count()))
}

fn uninstall(test: &TestCluster) -> Result<String> {
    test.kube.helm(&[
        "uninstall",
        "quorate-operator",
        "--namespace",
        OPERATOR_NAMESPACE,
        "--wait",
        "--timeout=2m",
    ])?;
    let kinds = test.kube.kubectl(&[
        "get",
        "crd",
        "quorateclusters.quorate.dev",
        "quoratemembers.quorate.dev",
        "-o",
        "name",
    ])?;
    ensure!(kinds.lines().count() == 2, "the CRDs must be kept; found {kinds:?}");
    test.kube.kubectl(&["delete", "namespace", OPERATOR_NAMESPACE, "--timeout=120s"])?;
    Ok("the CRDs were kept".to_owned())
}

/// A namespace that enforces the Pod Security Standard `restricted`.
fn restricted(name: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {
            "name": name,
            "labels": { "pod-security.kubernetes.io/enforce": "restricted" },
        },
    })
}

/// A QuorateCluster as a user would write it, with a short minimum healthy time between two steps.
pub(crate) fn cluster(replicas: u32, version: &str) -> Value {
    json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "QuorateCluster",
        "metadata": { "name": CLUSTER, "namespace": NAMESPACE },
        "spec": {
            "replicas": replicas,
            "version": version,
            "storage": { "size": "1Gi" },
            "membership": { "minHealthySeconds": 2 },
        },
    })
}

/// The progress of the writing client.
#[derive(Debug, Default)]
struct Written {
    acknowledged: u64,
    failed: u64,
    /// Those of the failed writes after which the cluster had a new leader.
    failed_at_hand_over: u64,
    longest_gap_ms: u64,
}

impl TestCluster {
    /// The reason why a scenario with these requirements cannot run here, if any.
    fn missing_requirement(&self, needs: Needs) -> Result<Option<&'static str>> {
        Ok(match needs {
            Needs::Any => None,
            Needs::NodeFailures => {
                let node_failures = self.kube.nodes.is_some();
                (!node_failures).then_some("needs a cluster of `kube-cluster up`")
            }
            Needs::Ipv4Nodes => {
                let service = self.kube.get(&["service", "-n", "default", "kubernetes"])?;
                let fits = self.kube.nodes.is_some() && service["spec"]["ipFamilies"][0] == "IPv4";
                (!fits).then_some("needs an IPv4 cluster of `kube-cluster up`")
            }
            Needs::ThreeNodes => {
                let nodes = self.kube.kubectl(&["get", "nodes", "-o", "name"])?;
                (nodes.lines().count() < 3).then_some("fewer than three nodes")
            }
        })
    }

    fn url(&self) -> String {
        self.url_of(&format!("{CLUSTER}.{NAMESPACE}.svc:2379"))
    }

    fn url_of(&self, address: &str) -> String {
        let scheme = if self.secure { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    /// Runs `kube-cluster client` in the Pod of the writer.
    fn client(&self, words: &[&str]) -> Result<String> {
        let exec = ["exec", "-n", NAMESPACE, "writer", "--", "kube-cluster", "client"];
        self.kube.kubectl(&[&exec, words].concat())
    }

    /// Starts the client with a new run number, on any node except those in `avoid`.
    fn start_writing(&self, run: u32, avoid: &[&str]) -> Result<()> {
        self.start_writer(&self.url(), run, avoid)
    }

    /// The client logs in as root if the namespace has the Secret of Bitnami's chart.
    fn start_writer(&self, url: &str, run: u32, avoid: &[&str]) -> Result<()> {
        let password = json!({ "name": "etcd", "key": "etcd-root-password", "optional": true });
        // The list of `NotIn` must not be empty.
        let elsewhere = json!({
            "key": "kubernetes.io/hostname", "operator": "NotIn", "values": ([avoid, &["no-node"]].concat()),
        });
        self.kube.apply(&json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": "writer",
                "namespace": NAMESPACE,
                "labels": { "run": run.to_string() },
            },
            "spec": {
                "restartPolicy": "Never",
                "terminationGracePeriodSeconds": 1,
                "affinity": { "nodeAffinity": {
                    "requiredDuringSchedulingIgnoredDuringExecution": {
                        "nodeSelectorTerms": [{ "matchExpressions": [elsewhere] }],
                    },
                } },
                "securityContext": {
                    "runAsNonRoot": true,
                    "seccompProfile": { "type": "RuntimeDefault" },
                },
                "volumes": [{
                    "name": "tls",
                    "secret": { "secretName": format!("{CLUSTER}-client"), "optional": url.starts_with("http:") },
                }],
                "containers": [{
                    "name": "writer",
                    "image": format!("{}/kube-cluster:{VERSION}", self.kube.registry),
                    "args": ["client", "write", url, run.to_string()],
                    "env": [{ "name": PASSWORD_VARIABLE, "valueFrom": { "secretKeyRef": password } }],
                    "volumeMounts": [{ "name": "tls", "mountPath": TLS_PATH }],
                    "securityContext": {
                        "allowPrivilegeEscalation": false,
                        "readOnlyRootFilesystem": true,
                        "capabilities": { "drop": ["ALL"] },
                    },
                }],
            },
        }))?;
        until("first writes", TIMEOUT, || {
            let written = self.written()?;
            ensure!(written.acknowledged > 0, "no write is acknowledged");
            Ok(())
        })
    }

    fn stop_writing(&self) -> Result<()> {
        self.kube.kubectl(&[
            "delete",
            "pod",
            "-n",
            NAMESPACE,
            "--ignore-not-found",
            "writer",
            "--grace-period=1",
        ])?;
        Ok(())
    }

    fn run_number(&self) -> Result<u32> {
        let writer = self.pod("writer")?;
        let run = writer["metadata"]["labels"]["run"].as_str();
        Ok(run.context("the writer has no run number")?.parse()?)
    }

    /// Moves the client to another node before a node is broken, because it must continue to write.
    fn keep_writer_off(&self, node: &str) -> Result<()> {
        if node_of(&self.pod("writer")?)? != node {
            return Ok(());
        }
        self.check_cluster()?;
        let run = self.run_number()?;
        self.stop_writing()?;
        self.start_writing(run + 1, &[node])
    }

    fn written(&self) -> Result<Written> {
        let text = self.kube.kubectl(&["logs", "-n", NAMESPACE, "writer", "--tail=-1"])?;
        let mut written = Written::default();
        for line in text.lines() {
            if let [
                "acknowledged",
                number,
                "failed",
                failed,
                "at_hand_over",
                at_hand_over,
                "longest_gap_ms",
                gap,
            ] = line.split(' ').collect::<Vec<_>>().as_slice()
            {
                written.acknowledged = number.parse()?;
                written.failed = failed.parse()?;
                written.failed_at_hand_over = at_hand_over.parse()?;
                written.longest_gap_ms = written.longest_gap_ms.max(gap.parse()?);
            }
        }
        Ok(written)
    }

    /// Checks that writes continue and that all acknowledged writes exist.
    fn check_cluster(&self) -> Result<String> {
        let before = self.written()?;
        until("further writes", TIMEOUT, || {
            let now = self.written()?;
            ensure!(now.acknowledged > before.acknowledged, "{} writes", now.acknowledged);
            Ok(())
        })?;
        let written = self.written()?;
        let count = written.acknowledged;
        self.check_writes(self.run_number()?, count)?;
        match self.client(&["users", &self.url()]) {
            Ok(users) => ensure!(!self.secure, "auth is off: the client may list {users}"),
            Err(error) => {
                ensure!(self.secure && format!("{error:#}").contains("permission denied"), error)
            }
        }
        Ok(format!(
            "{count} writes verified, longest time without an acknowledged write so far {} ms",
            written.longest_gap_ms
        ))
    }

    /// Checks the first `count` writes of a run.
    fn check_writes(&self, run: u32, count: u64) -> Result<()> {
        let url = self.url();
        let run = run.to_string();
        let count = count.to_string();
        self.client(&["check", &url, &run, &count])?;
        Ok(())
    }

    /// Patches the QuorateCluster.
    fn patch(&self, patch: &Value) -> Result<()> {
        let patch = patch.to_string();
        let words = ["patch", "qc", "-n", NAMESPACE, CLUSTER, "--type=merge", "--patch", &patch];
        self.kube.kubectl(&words).map(|_| ())
    }

    fn scale(&self, replicas: u32) -> Result<()> {
        self.kube.kubectl(&[
            "scale",
            "qc",
            "-n",
            NAMESPACE,
            CLUSTER,
            &format!("--replicas={replicas}"),
        ])?;
        Ok(())
    }

    /// Waits until the operator reports the cluster as Ready for its newest spec, with this number
    /// of serving voters.
    fn until_ready(&self, replicas: u32) -> Result<()> {
        let mut since = Instant::now();
        until(&format!("{replicas} ready members"), NODE_TIMEOUT, || {
            let before = std::mem::replace(&mut since, Instant::now());
            let object = self.kube.get(&["qc", "-n", NAMESPACE, CLUSTER])?;
            let status = &object["status"];
            let ready = ready_of(&object);
            ensure!(
                ready.is_some_and(|ready| ready["status"] == "True"
                    && ready["observedGeneration"] == object["metadata"]["generation"]),
                "Ready is {}, waiting {}",
                ready.unwrap_or(&Value::Null),
                status["waiting"]
            );
            ensure!(
                status["readyReplicas"] == replicas && status["operation"].is_null(),
                "{} members are ready, in operation {}",
                status["readyReplicas"],
                status["operation"]
            );
            let members = self.members()?;
            ensure!(members.len() == replicas as usize, "the members are {members:?}");
            // The status may be outdated, especially after the operator's node was lost, so check
            // the Pods too.
            for member in &members {
                let pod = self.pod(member)?;
                ensure!(
                    pod["metadata"]["deletionTimestamp"].is_null() && is_ready(&pod),
                    "the Pod of {member} is not Ready: {}",
                    pod["status"]["conditions"]
                );
            }
            since = before;
            ensure!(since.elapsed() >= STEADY, "it has not been Ready for {STEADY:?}");
            Ok(())
        })
    }

    /// The sorted names of the members.
    fn members(&self) -> Result<Vec<String>> {
        let list = self.kube.get(&["qm", "-n", NAMESPACE])?;
        let mut names: Vec<String> = list["items"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|member| member["metadata"]["name"].as_str())
            .map(str::to_owned)
            .collect();
        names.sort();
        Ok(names)
    }

    fn leader(&self) -> Result<String> {
        until("leader", TIMEOUT, || {
            let object = self.kube.get(&["qc", "-n", NAMESPACE, CLUSTER])?;
            let leader = object["status"]["leader"].as_str();
            leader.map(str::to_owned).context("the status has no leader")
        })
    }

    /// The status of the QuorateCluster.
    fn status(&self) -> Result<Value> {
        Ok(self.kube.get(&["qc", "-n", NAMESPACE, CLUSTER])?["status"].take())
    }

    /// Waits until the operator waits for this reason, and returns its message.
    fn until_waiting(&self, reason: &str) -> Result<String> {
        until(reason, TIMEOUT, || self.must_wait(reason))
    }

    fn must_wait(&self, reason: &str) -> Result<String> {
        let waiting = self.status()?["waiting"].take();
        let entry = items(&waiting).find(|entry| entry["reason"] == reason);
        let message = entry.and_then(|entry| entry["message"].as_str());
        let message =
            message.with_context(|| format!("the operator waits for {waiting}, not {reason}"))?;
        Ok(message.to_owned())
    }

    /// Runs a command of the plugin for the QuorateCluster.
    fn steer(&self, command: &str, arguments: &[&str]) -> Result<String> {
        self.kube.plugin(&[&[command, "-n", NAMESPACE, CLUSTER], arguments].concat())
    }

    /// The Pod of the operator that holds the lease.
    fn leading_operator(&self) -> Result<Value> {
        until("holder of the operator's lease", TIMEOUT, || {
            let lease = self.kube.get(&["lease", "-n", OPERATOR_NAMESPACE, "quorate-operator"])?;
            let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
            let (pod, _) = holder.split_once('_').context("the lease has no holder")?;
            self.kube.get(&["pod", "-n", OPERATOR_NAMESPACE, pod])
        })
    }

    /// The names of all nodes.
    fn nodes(&self) -> Result<Vec<String>> {
        let nodes = self.kube.get(&["nodes"])?;
        items(&nodes["items"]).map(|node| Ok(name_of(node)?.to_owned())).collect()
    }

    /// A member that is alone on its node, preferably the leader. After a node was lost, two
    /// members may share a node, and with it the quorum would be lost.
    fn alone_on_its_node(&self) -> Result<String> {
        let leader = self.leader()?;
        let mut nodes = Vec::new();
        for member in self.members()? {
            let pod = self.pod(&member)?;
            nodes.push((node_of(&pod)?.to_owned(), member));
        }
        nodes.sort_by_key(|(_, member)| *member != leader);
        let alone = nodes
            .iter()
            .find(|(node, _)| nodes.iter().filter(|(other, _)| other == node).count() == 1);
        let (_, member) =
            alone.with_context(|| format!("no member is alone on its node: {nodes:?}"))?;
        Ok(member.clone())
    }

    fn pod(&self, name: &str) -> Result<Value> {
        self.kube.get(&["pod", "-n", NAMESPACE, name])
    }

    fn uid_of(&self, pod: &str) -> Result<String> {
        let uid = self.pod(pod)?["metadata"]["uid"].clone();
        uid.as_str().map(str::to_owned).context("the Pod has no UID")
    }

    /// The Pods of all members with their UIDs and restart counts.
    fn pods(&self) -> Result<Vec<(String, Value, Value)>> {
        let mut pods = Vec::new();
        for name in self.members()? {
            let pod = self.pod(&name)?;
            let restarts = pod["status"]["containerStatuses"][0]["restartCount"].clone();
            pods.push((name, pod["metadata"]["uid"].clone(), restarts));
        }
        Ok(pods)
    }

    /// Kills a node, deletes its Node object and calls `more`. The member must be replaced by a new
    /// one. Then the node starts again with an empty disk.
    fn lose_a_node(&self, more: impl FnOnce(&str) -> Result<()>) -> Result<String> {
        self.patch(&json!({ "spec": { "membership": {
            "replaceFailedAfter": "20s",
            "maxReplacementsPerHour": 10,
        } } }))?;
        self.until_ready(3)?;
        let member = self.alone_on_its_node()?;
        let node = node_of(&self.pod(&member)?)?.to_owned();
        self.keep_writer_off(&node)?;
        self.kube.node(&["kill", &node])?;
        self.until_node(&node, "Unknown")?;
        self.kube.kubectl(&["delete", "node", &node])?;
        more(&member)?;
        until("replacement", NODE_TIMEOUT, || {
            let members = self.members()?;
            ensure!(!members.contains(&member), "{member} is still among {members:?}");
            ensure!(members.len() == 3, "the members are {members:?}");
            Ok(())
        })?;
        self.until_ready(3)?;
        self.kube.node(&["replace", &node])?;
        self.until_ready(3)?;
        self.check_cluster()
    }

    fn until_node(&self, node: &str, ready: &str) -> Result<()> {
        self.kube.wait_for_fields(
            &["node", node],
            "{.status.conditions[?(@.type==\"Ready\")].status}",
            ready,
            TIMEOUT,
        )
    }

    fn evict(&self, namespace: &str, pod: &str) -> Result<()> {
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": { "name": pod, "namespace": namespace },
        });
        let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/eviction");
        self.kube.create_raw(&path, &eviction)
    }

    /// Drains a node.
    fn drain(&self, node: &str, timeout: &str) -> Result<()> {
        let flags = ["--ignore-daemonsets", "--delete-emptydir-data"];
        let words = [&["drain", node, timeout][..], &flags].concat();
        self.kube.kubectl(&words).map(|_| ())
    }

    /// Checks the version of a member's program.
    fn must_run(&self, member: &str, version: &str) -> Result<()> {
        let program = ["/usr/local/bin/quorate", "--version"];
        let words = [&["exec", "-n", NAMESPACE, member, "--"][..], &program].concat();
        let output = self.kube.kubectl(&words)?;
        let line = output.lines().find_map(|line| line.strip_prefix("Quorate Version: "));
        ensure!(line == Some(version), "{member} printed {output:?}");
        Ok(())
    }

    fn must_not_evict(&self, namespace: &str, pod: &str) -> Result<()> {
        let Err(refusal) = self.evict(namespace, pod) else {
            bail!("the second eviction was allowed although one of three members was down");
        };
        let refusal = format!("{refusal:#}");
        ensure!(
            refusal.contains("disruption budget"),
            "the second eviction was rejected for another reason: {refusal}"
        );
        Ok(())
    }

    /// Prints the state of the cluster and the log of the operator, to help find the cause of a
    /// failure.
    fn print_diagnostics(&self) {
        for words in [
            &["get", "nodes"][..],
            &["logs", "-n", NAMESPACE, "writer", "--tail=10"],
            &["get", "qc,qm,pods,pvc", "-A", "-o", "wide"],
            &["get", "qc", "-n", NAMESPACE, CLUSTER, "-o", "yaml"],
            &["get", "events", "-n", NAMESPACE, "--sort-by=.lastTimestamp"],
            &["logs", "-n", OPERATOR_NAMESPACE, "-l", OPERATOR_LABEL, "--prefix", "--tail=40"],
        ] {
            match self.kube.kubectl(words) {
                Ok(text) => println!("--- kubectl {}\n{text}", words.join(" ")),
                Err(error) => println!("--- {error:#}"),
            }
        }
    }
}

/// The condition Ready of a QuorateCluster or a Pod.
fn ready_of(object: &Value) -> Option<&Value> {
    let conditions = object["status"]["conditions"].as_array();
    let mut all = conditions.into_iter().flatten();
    all.find(|condition| condition["type"] == "Ready")
}

fn is_ready(pod: &Value) -> bool {
    ready_of(pod).is_some_and(|ready| ready["status"] == "True")
}

/// The elements of a list that may be missing.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn name_of(object: &Value) -> Result<&str> {
    object["metadata"]["name"].as_str().context("the object has no name")
}

fn node_of(pod: &Value) -> Result<&str> {
    pod["spec"]["nodeName"].as_str().context("the Pod is not scheduled")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{ALL, select};

    #[test]
    fn a_short_run_has_a_long_scenario_only_by_name() {
        let long = "exchange_nodes_by_surge";
        let has_it = |chosen: &[String], is_short| {
            let selected = select(chosen, is_short).expect("the names exist");
            selected.iter().any(|scenario| scenario.name == long)
        };
        assert!(has_it(&[], false) && !has_it(&[], true) && has_it(&[long.to_owned()], true));
    }

    #[test]
    fn scenario_names_are_unique() {
        let names: BTreeSet<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), ALL.len());
    }
}
