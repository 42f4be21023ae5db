//! What could close the way back: entries that etcd cannot apply, proposals of old members, and a
//! file beyond the quota. The clusters are quiet, so no member takes a snapshot of its own accord.

use serde_json::Value;
use testkit::Kind;

use super::super::page::Step;
use super::super::world::{Access, ETCD_3_5, ETCD_3_7, World};

#[test]
fn etcd_3_7_joins_after_the_finish() {
    let Some(mut world) = finished() else {
        return;
    };
    join_and_read(&mut world);
}

#[test]
fn etcd_3_7_starts_on_the_directory_after_the_finish() {
    let Some(mut world) = finished() else {
        return;
    };
    world.members[0].kill();
    world.start(0, Step::named("start-etcd"));
    assert_has_key(&mut world, 0);
}

#[test]
fn an_old_member_with_the_v2_api_is_healthy_under_a_quorate_leader() {
    let Some(mut world) = World::new(ETCD_3_5, Access::Open) else {
        return;
    };
    world.set_variable("ETCD_ENABLE_V2", "true");
    let [etcd, leader] = [(); 2].map(|()| world.machine());
    world.spawn(etcd, Step::named("start-etcd"));
    world.start(leader, Step::named("start-held"));
    world.await_version("3.5");
    world.lead(leader);
    world.await_health();
    assert!(!world.members[leader].log_text().contains("ignored an entry"));
}

#[test]
fn a_file_beyond_the_quota_blocks_the_way_out_until_it_is_defragmented() {
    let Some(mut world) = World::new(ETCD_3_7, Access::Open) else {
        return;
    };
    world.flags.push("--auto-defrag=false".to_owned());
    let index = world.machine();
    world.start(index, Step::named("start-final"));
    world.await_version("3.7");
    let url = world.members[index].client_url.clone();
    world.dialer.fill(&url, 40, 100_000);
    // Values that are compacted before they are written would never use disk space.
    world.until("the values on disk", |world| match world.status(index)?.db_size {
        bytes if bytes > 4_000_000 => Ok(()),
        bytes => Err(format!("{bytes} bytes")),
    });
    let etcdctl = format!("etcdctl --endpoints={url}");
    world.repeat(&format!("{etcdctl} del --prefix data/ && {etcdctl} put a b"), None);
    world.repeat(&format!("{etcdctl} compact --physical 43"), Some("has been compacted"));
    world.flags.push("--quota-backend-bytes=3000000".to_owned());
    world.members[index].terminate();
    world.start(index, Step::named("start-final"));
    assert_eq!(codes(&check_out(&world), "blocker"), ["file_over_quota"]);

    world.repeat(&format!("{etcdctl} defrag"), None);
    world.take_flags_for_etcd("3.7");
    assert_eq!(world.flags, ["--quota-backend-bytes=3000000"]);
    world.members[index].terminate();
    world.start(index, Step::named("start-etcd"));
    world.repeat(&format!("{etcdctl} put a c"), None);
}

/// One member with one key that has moved from etcd 3.5 by a join, in a world whose etcd is 3.7.
/// `finisher` is the program with which it ends the hold, if that is not the present one.
fn finished() -> Option<World> {
    let mut world = World::new(ETCD_3_5, Access::Open)?;
    world.flags.push("--strict-reconfig-check=false".to_owned());
    let old = world.machine();
    world.start(old, Step::named("start-etcd"));
    world.dialer.fill(&world.members[old].client_url, 1, 3);
    let new = world.add_learner("join-held");
    world.promote(new);
    world.lead(new);
    world.remove(old);

    world.members[0].terminate();
    world.start(0, Step::named("start-final"));
    world.await_version("3.7");
    world.take_flags_for_etcd("3.7");
    world.install("etcd", &ETCD_3_7.program()?);
    Some(world)
}

fn join_and_read(world: &mut World) {
    let new = world.add_learner("join-etcd");
    assert_eq!(world.members[new].kind, Kind::Etcd);
    world.promote(new);
    assert_has_key(world, new);
}

fn assert_has_key(world: &mut World, index: usize) {
    let get = format!("etcdctl --endpoints={} get data/0", world.members[index].client_url);
    assert_eq!(world.repeat(&get, None).as_deref(), Some("data/0\nxxx\n"));
}

fn check_out(world: &World) -> Value {
    let step = Step::named("check-out").on("node1", &world.members[0]);
    let step = step.with("--to-etcd=3.5", "--to-etcd=3.7 --method=in-place --json || true");
    serde_json::from_str(&world.shell(&step.script).expect("a report")).expect("JSON")
}

fn codes<'a>(report: &'a Value, severity: &str) -> Vec<&'a str> {
    let findings = report["findings"].as_array().expect("findings").iter();
    let wanted = findings.filter(|finding| finding["severity"] == severity);
    wanted.filter_map(|finding| finding["code"].as_str()).collect()
}
