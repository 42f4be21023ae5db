//! Backups on a volume whose node is drained.

use serde_json::json;

use super::assert_contains;
use crate::cluster::{Cluster, STEP, condition, names, spec};
use crate::fake_kubelet::IGNORED_LABEL;
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::world;

/// The words of kube-scheduler for a Pod whose only node is cordoned.
const REJECTION: &str = "0/3 nodes are available: 1 node(s) were unschedulable, 2 node(s) didn't match Pod's node affinity/selector.";

#[test]
fn a_cordoned_node_of_the_store_is_reported_with_the_next_step() {
    let Some(world) = world("a_cordoned_node_of_the_store_is_reported_with_the_next_step") else {
        return;
    };
    let cluster = Cluster::create(world, "drained", &spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let user = User::of(world, &cluster.ns.name);
    cluster.until_ready(1, STEP);
    // The test is the scheduler of the Pods with this label.
    let template = json!({"nodeSelector": {"kubernetes.io/hostname": "n2"}, "labels": {IGNORED_LABEL: "true"}});
    crate::existing_data::schedule_on_volume(&cluster, &template);
    let reject = |pod: &str| {
        cluster.until(pod, STEP, |_| names(&cluster.list("pods")).iter().any(|name| name == pod));
        let condition = json!({"type": "PodScheduled", "status": "False", "message": REJECTION});
        let status = json!({"status": {"conditions": [condition]}}).to_string();
        cluster.kubectl(&["patch", "pod", pod, "--subresource=status", "-p", &status]);
    };
    let step = "run `kubectl uncordon --selector=kubernetes.io/hostname=n2`";

    reject("nightly-archive");
    cluster.kubectl(&["wait", "--for=condition=Stalled", "--timeout=30s", "qbs/nightly"]);
    let status = user.ok(&["quorate", "status", "q"]);
    assert_contains(&status, "StoreNodeCordoned: nothing is saved to the volume claim backups");
    assert_contains(&status, step);
    let error = std::thread::scope(|scope| {
        scope.spawn(|| reject("kept-save"));
        user.expect_error(&["quorate", "backup", "q", "--keep-as=kept", "--wait-timeout=120"])
    });
    assert_contains(&error, step);
    assert_contains(&error, "kept starts when a node accepts its Pod");
    cluster.until("a Warning for the schedule and one for the backup", STEP, |_| {
        let mut events = cluster.list("events");
        events.retain(|event| event["reason"] == "StoreNodeCordoned" && event["type"] == "Warning");
        events.len() == 2
    });

    let accepted = format!("{IGNORED_LABEL}-");
    cluster.kubectl(&["label", "pod", "nightly-archive", "kept-save", &accepted]);
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "qb/kept"]);
    testkit::eventually("the end of the report", STEP, || {
        let schedule = cluster.list("quoratebackupschedules").remove(0);
        let is_over = condition(&schedule, "Stalled") != "True";
        is_over.then_some(()).ok_or_else(|| schedule["status"].to_string())
    });
    operator.assert_permissions_suffice();
}
