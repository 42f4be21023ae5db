//! A voter that looks unhealthy to the operator, and whose vote the quorum needs.

use serde_json::{Value, json};

use crate::cluster::{Cluster, STEP, reasons, spec};
use crate::operator::{Operator, Options};
use crate::slow_disks::{HANGS_MS, SlowDisks};
use crate::world::world;
use crate::writer::Writer;

/// Changes the spec, and asserts that the operator accepts the change, but begins no restart.
fn assert_refuses_restart(cluster: &Cluster, operator: &Operator, change: &Value) {
    cluster.patch(change);
    cluster.until("the new target", STEP, |object| {
        object["status"]["target"]["generation"] == object["metadata"]["generation"]
    });
    // One may be running, and the next would record the operation.
    operator.until_more_reconciles(2);
    let status = cluster.status();
    assert!(status["operation"].is_null(), "{}", status["operation"]);
    assert_eq!(status["blocked"]["reason"], "QuorumUnsafe", "{}", status["waiting"]);
}

#[test]
fn a_rollout_stops_no_sick_voter_that_the_quorum_needs() {
    let Some(world) = world("a_rollout_stops_no_sick_voter_that_the_quorum_needs") else {
        return;
    };
    let mut wanted = spec(3);
    // Until the other follower is gone, the quorum can spare the sick one, and the operator would replace it.
    let soon = json!({"membership": wanted["membership"]});
    wanted["membership"]["replaceFailedAfter"] = json!("10m");
    let databases = SlowDisks::install_for(world, "sick-voter", "snap/db", &mut wanted);
    let cluster = Cluster::with_member_proxy(world, "sick-voter", &wanted);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    let mut followers = cluster.members();
    followers.retain(|member| object["status"]["leader"] != member.as_str());
    let [sick, lost] = &followers[..] else {
        panic!("expected two followers: {object}");
    };
    let process = || {
        let mut processes = world.kubelet.processes(&cluster.ns.name).into_iter();
        processes.find(|(member, _)| member == sick)
    };
    let before = process();
    let writer = Writer::start(world, &cluster);

    // Its database hangs, and its log works.
    databases.delay(sick, HANGS_MS);
    cluster.until_waiting("DiskFailing", STEP);
    cluster.lose_volume(lost);
    cluster.until("the loss of the other follower", STEP, |object| {
        object["status"]["quorum"]["healthyVoters"] == 1
    });
    cluster.patch(&soon);
    cluster.until_waiting("QuorumUnsafe", STEP);
    assert_refuses_restart(
        &cluster,
        &operator,
        &json!({"image": {"tag": "missing", "pullPolicy": "Never"}}),
    );
    writer.until_more_writes(20);
    assert_eq!(process(), before);

    // Nothing is wrong with it, but the operator does not reach it.
    let proxy = world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a proxy");
    proxy.drop_operator_calls(Some(cluster.address(sick)));
    cluster.until("the silence of the member", STEP, |object| {
        !reasons(object).iter().any(|reason| reason == "DiskFailing")
    });
    databases.delay(sick, 0);
    let harmless =
        json!({"image": {"tag": null, "pullPolicy": null}, "options": {"snapshotCount": 5000}});
    assert_refuses_restart(&cluster, &operator, &harmless);
    writer.until_more_writes(20);
    assert_eq!(process(), before);

    // The replacement and the change have only waited.
    proxy.drop_operator_calls(None);
    cluster.until("the restart of the member", STEP * 3, |_| process() != before);
    cluster.until_ready(3, STEP * 3);
    assert!(!cluster.members().contains(lost));
    writer.check(world, &cluster);
    operator.assert_permissions_suffice();
}
