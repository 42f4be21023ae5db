//! A migration that a released operator has begun: a learner with a held cluster version has joined
//! a member of etcd 3.5.

use serde_json::{Value, json};
use testkit::Release;

use super::objects::{copy, save_objects, start_released_operator, store_objects};
use crate::cluster::{Cluster, spec};
use crate::migration::source::{Access, Source, is_taken};
use crate::migration::{PATIENCE, service};
use crate::operator::{Operator, Options, get};
use crate::world::{Ns, world};

const FIXTURE: &str = "migration";

#[test]
fn a_migration_that_the_third_release_has_begun_is_completed() {
    complete(Release::THIRD);
}

#[test]
fn a_migration_that_the_latest_release_has_begun_is_completed() {
    complete(Release::LATEST);
}

fn complete(release: Release) {
    let Some(world) = world("a_migration_that_a_release_has_begun_is_completed") else {
        return;
    };
    let _addresses = release.lock(FIXTURE);
    // The addresses of the members depend on the name of the namespace.
    let cluster = Cluster::planned_in(world, Ns::named(world, format!("migration-{}", release.0)));
    if release.is_recorded_now() {
        return record(&cluster, release);
    }
    let dir = tempfile::tempdir().unwrap();
    release.unpack(FIXTURE, dir.path());
    copy(&dir.path().join("etcd"), &Source::dir(&cluster));
    store_objects(world, &cluster, dir.path());
    let source = start_source(&cluster, release);
    assert_eq!(content(&source), release.description(FIXTURE));
    source.pods().etcdctl().ok(&["put", "during", "the upgrade"]);

    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.patch(&json!({"migration": {"until": "Replaced"}}));
    until_phase(&cluster, "Replaced");
    cluster.until_ready(1, PATIENCE);
    // The last Pod of etcd stops next to two new voters. Their leader stays, which may be either.
    let members = cluster.members();
    assert!(members == ["q-0"] || members == ["q-1"], "{members:?}");
    assert_eq!(operator.created_pods(), ["q-1"], "the learner of the release is kept");
    assert!(is_taken(&service(&cluster)));
    let version = get(&cluster.endpoints()[0], "/version");
    assert!(version.contains(r#""etcdcluster":"3.5.0""#), "{version}");
    let keys = cluster.etcdctl().ok(&["get", "", "--from-key"]);
    assert_eq!(keys, "before\nthe migration\nduring\nthe upgrade\n");
    operator.assert_permissions_suffice();
}

fn record(cluster: &Cluster, release: Release) {
    let operator = start_released_operator(cluster, release);
    let source = start_source(cluster, release);
    source.pods().etcdctl().ok(&["put", "before", "the migration"]);
    let mut wanted = spec(1);
    wanted["membership"]["replaceFailedAfter"] = json!("10m");
    wanted["migration"] = json!({
        "from": {"endpoints": [source.endpoint()], "statefulSetName": "etcd"},
        "services": ["etcd"],
        "until": "Joined",
    });
    cluster.apply(&wanted);
    until_phase(cluster, "Joined");
    drop(operator);
    let description = content(&source);
    let dir = tempfile::tempdir().unwrap();
    save_objects(cluster, dir.path());
    let mut pods = source.pods();
    pods.is_manual = true;
    pods.members[0].terminate();
    let data_dir = &pods.members[0].data_dir;
    std::fs::create_dir(dir.path().join("etcd")).unwrap();
    copy(data_dir, &dir.path().join("etcd"));
    release.record(FIXTURE, dir.path(), &description);
}

fn start_source(cluster: &Cluster, release: Release) -> Source {
    // The fixtures have these addresses, which differ so that their tests can run at the same time.
    let address = if release == Release::THIRD { "127.63.1.1" } else { "127.63.2.1" };
    Source::start_at(cluster, "etcd-3.5.37", 1, Access::Open, Some(address))
}

fn content(source: &Source) -> Value {
    let members = source.member_names();
    let keys = source.pods().etcdctl().json(&["get", "", "--from-key"]);
    json!({"members": members, "cluster": keys["header"]["cluster_id"], "keys": keys["kvs"]})
}

fn until_phase(cluster: &Cluster, phase: &str) {
    cluster.until(phase, PATIENCE, |object| object["status"]["migration"]["phase"] == phase);
}
