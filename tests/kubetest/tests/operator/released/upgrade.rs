//! The operator and then the members are upgraded while clients write.
//!
//! With `QUORATE_UPGRADE=released` the old programs are those of the latest release, which take
//! minutes to build. Otherwise they are those of this build, which tests only the procedure.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::writers::{Client, Pauses, Writers};
use testkit::{Etcdctl, Release, VERSION};

use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::tls::{etcdctl, pod_uids, tls_of};
use crate::world::{World, world};
use crate::writer::Writer;

/// Each cluster has its own image, because the images are shared by all tests.
fn image(cluster: &Cluster) -> String {
    format!("registry.invalid/{}", cluster.ns.name)
}

/// The origin of the old programs; `None` is this build.
fn origin() -> Option<Release> {
    let is_released = std::env::var("QUORATE_UPGRADE").is_ok_and(|value| value == "released");
    is_released.then_some(Release::LATEST)
}

#[test]
fn an_upgrade_under_load_loses_no_write() {
    let Some(world) = world("an_upgrade_under_load_loses_no_write") else {
        return;
    };
    let origin = origin();
    let cluster = Cluster::planned(world, "upgrade");
    let old = start(world, &cluster, origin, spec(3));
    let writer = Writer::start(world, &cluster);
    writer.until_more_writes(50);
    upgrade(world, &cluster, old);
    writer.until_more_writes(50);
    let (_, voters) = writer.check(world, &cluster);
    assert_eq!(voters, [3]);
}

#[test]
fn certificates_and_users_work_throughout_an_upgrade() {
    let Some(world) = world("certificates_and_users_work_throughout_an_upgrade") else {
        return;
    };
    let origin = origin();
    let cluster = Cluster::planned(world, "upgrade-tls");
    let mut wanted = spec(if origin.is_some() { 3 } else { 1 });
    wanted["membership"]["acceptOutage"] = json!(wanted["replicas"] == 1);
    wanted["tls"] = tls_of(&cluster, &json!({}));
    wanted["auth"] = json!({"enabled": true, "users": [{"name": "shop", "roles": ["shop"]}],
        "roles": [{"name": "shop", "permissions": [{"prefix": "/", "access": "ReadWrite"}]}]});
    let old = start(world, &cluster, origin, wanted);
    // It keeps the files that the old operator has issued.
    let client = etcdctl(&cluster, &manifests::user_secret_name("q", "shop"));
    let pause = Duration::from_millis(200);
    let pauses = Pauses { after_success: pause, after_failure: pause };
    let writers = Writers::start(&world.handle(), pauses, [NewKeys(client.clone())]);
    upgrade(world, &cluster, old);
    let acknowledged = writers.finish().acknowledged;
    assert!(!acknowledged.is_empty());
    let stored = client.ok(&["get", "/", "--prefix", "--keys-only"]);
    for key in acknowledged {
        assert!(stored.lines().any(|line| line == key), "{key} is lost");
    }
    assert!(!client.run(&["put", "other", ""]).status.success());
}

/// Puts a new key with each run of etcdctl.
struct NewKeys(Etcdctl);

impl Client for NewKeys {
    type Write = String;

    async fn write(&mut self, number: u64) -> Option<String> {
        let etcdctl = self.0.clone();
        let key = format!("/{number}");
        let put = move || etcdctl.run(&["put", &key, ""]).status.success().then_some(key);
        tokio::task::spawn_blocking(put).await.expect("etcdctl starts")
    }
}

/// Creates the cluster with the old programs, and returns the old operator.
fn start(world: &World, cluster: &Cluster, origin: Option<Release>, mut wanted: Value) -> Operator {
    let version = Release::LATEST.version();
    assert_ne!(version, VERSION, "raise the version in Cargo.toml after a release");
    let member = origin.map_or_else(testkit::quorate, |release| release.program("quorate"));
    let image = image(cluster);
    world.kubelet.add_image(&format!("{image}:{version}"), member);
    world.kubelet.add_image(&format!("{image}:{VERSION}"), testkit::quorate());
    wanted["version"] = json!(version);
    wanted["image"] = json!({"repository": image});
    wanted["membership"]["replaceFailedAfter"] = json!("10m");
    cluster.apply(&wanted);
    let operator =
        Operator::start(world, &Options { release: origin, ..Options::of(&cluster.ns.name) });
    cluster.until_ready(wanted["replicas"].as_u64().unwrap() as u32, STEP * 3);
    operator
}

fn upgrade(world: &World, cluster: &Cluster, old: Operator) {
    let pods = pod_uids(cluster);
    let members = cluster.members();
    let before = cluster.status();
    let voters = members.len() as u32;
    drop(old);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.patch(&json!({"membership": {"replaceFailedAfter": "11m"}}));
    cluster.until_ready(voters, STEP);
    assert_eq!(pod_uids(cluster), pods, "a new operator restarts no member");
    cluster.patch(&json!({"version": VERSION}));
    let after = cluster.until_ready(voters, STEP * 3);
    assert_eq!(after["status"]["clusterID"], before["clusterID"]);
    assert_eq!(cluster.members(), members);
    for pod in cluster.list("pods") {
        assert_eq!(pod["spec"]["containers"][0]["image"], format!("{}:{VERSION}", image(cluster)));
    }
    assert_eq!(after["status"]["version"], VERSION);
    operator.assert_permissions_suffice();
}
