//! Members that run and answer while their disks hang.

use serde_json::{Value, json};
use testkit::eventually;

use super::start_three;
use crate::cluster::{Cluster, STEP, condition, reasons, spec};
use crate::control::Control;
use crate::slow_disks::{HANGS_MS, SlowDisks};
use crate::world::world;

const MEMBERS: [&str; 3] = ["q-0", "q-1", "q-2"];

/// The names and process IDs of the members.
fn processes(cluster: &Cluster) -> Vec<(String, u32)> {
    let mut processes = cluster.world().kubelet.processes(&cluster.ns.name);
    processes.sort();
    processes
}

fn message(object: &Value, reason: &str) -> String {
    let mut waiting = object["status"]["waiting"].as_array().into_iter().flatten();
    waiting.find(|wait| wait["reason"] == reason).map(Value::to_string).unwrap_or_default()
}

#[test]
fn an_api_server_keeps_serving_and_the_disk_that_hangs_is_named() {
    let Some(world) = world("an_api_server_keeps_serving_and_the_disk_that_hangs_is_named") else {
        return;
    };
    let mut wanted = spec(3);
    // Otherwise the member would be replaced before the test has seen it.
    wanted["membership"]["replaceFailedAfter"] = json!("1h");
    let disks = SlowDisks::install(world, "hung-disk", &mut wanted);
    let (cluster, operator, _) = start_three(world, "hung-disk", &wanted);
    let urls = MEMBERS.map(|member| format!("http://{}:2379", cluster.address(member)));
    let dir = world.dir().join(format!("api-{}", cluster.ns.name));
    let api = Control::start_api_server(&dir, vec![format!("--etcd-servers={}", urls.join(","))]);
    let object = cluster.until_ready(3, STEP);
    let sick = object["status"]["leader"].as_str().expect("the cluster has a leader");
    let before = processes(&cluster);

    disks.delay(sick, HANGS_MS);
    let object = cluster.until("the name of the disk", STEP, |object| {
        let message = message(object, "DiskFailing");
        // The second cause shows that the member has sent its clients away.
        message.contains("DiskHangs: ") && message.contains("FallsBehind: ")
    });
    let named = message(&object, "DiskFailing");
    assert!(named.contains(&format!("data-{sick}")), "{named}");
    cluster.until_event("DiskFailing");
    // The client takes its endpoints in turn, so several of these reach the sick member first.
    for number in 0..9 {
        let name = format!("n{number}");
        api.kubectl(&["create", "namespace", &name]).expect("the write succeeds");
        api.kubectl(&["get", "namespace", &name]).expect("the read succeeds");
    }
    eventually("the last write in the cache, which a watch fills", STEP, || {
        api.kubectl(&["get", "--raw=/api/v1/namespaces/n8?resourceVersion=0"])
    });
    drop(api);

    let healthy = MEMBERS.into_iter().find(|member| *member != sick).expect("there are three");
    cluster.kubectl(&["delete", "quoratemember", healthy, "--wait=false"]);
    let object = cluster.until_waiting("QuorumUnsafe", STEP);
    assert!(object["status"]["operation"].is_null(), "{object}");
    assert_eq!(processes(&cluster), before);
    operator.assert_permissions_suffice();
}

#[test]
fn in_an_outage_of_the_storage_nothing_restarts_and_clients_still_read() {
    let test = "in_an_outage_of_the_storage_nothing_restarts_and_clients_still_read";
    let Some(world) = world(test) else {
        return;
    };
    let mut wanted = spec(3);
    let disks = SlowDisks::install(world, "hung-storage", &mut wanted);
    let (cluster, _operator, _) = start_three(world, "hung-storage", &wanted);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    let before = processes(&cluster);

    for member in MEMBERS {
        disks.delay(member, HANGS_MS);
    }
    cluster.patch(&json!({"options": {"logLevel": "warn"}}));
    let object = cluster.until("the report of the outage", STEP, |object| {
        let failing = reasons(object).iter().filter(|reason| *reason == "DiskFailing").count();
        failing >= 2 && !message(object, "NothingCommits").is_empty()
    });
    assert_eq!(condition(&object, "Available"), "False");
    let leader = eventually("the verdict in /readyz", STEP, || {
        let is_red = |member: &&str| {
            let address = format!("{}:2381", cluster.address(member));
            crate::operator::get(&address, "/readyz").contains("failed: ")
        };
        MEMBERS.into_iter().find(is_red).ok_or_else(|| "all are ready".to_owned())
    });
    let address = format!("{}:2381", cluster.address(leader));
    eventually("a member that stays in the Service", STEP, || {
        let probed = crate::operator::get(&address, manifests::READINESS_PATH);
        probed.contains("200 OK").then_some(()).ok_or(probed)
    });
    assert_eq!(cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]).trim(), "yes");
    assert_eq!(processes(&cluster), before);

    // The change of the spec has only waited.
    for member in MEMBERS {
        disks.delay(member, 0);
    }
    cluster
        .until("a restart", STEP, |object| object["status"]["operation"]["type"] == "RollMember");
}
