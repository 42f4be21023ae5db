//! `--hold-cluster-version` alone: what it keeps possible, who obeys it, and what it does not do.

use std::process::Command;

use testkit::{eventually, quorate};

use super::page::Step;
use super::world::{Access, ETCD_3_5, ETCD_3_7, PATIENCE, World};

#[test]
fn etcd_3_5_starts_again_with_the_hold_and_not_without_it() {
    let Some(mut world) = single("start-etcd") else {
        return;
    };
    restart(&mut world, 0, "start-held");
    world.await_holders();
    world.await_log(0, "holding the cluster version at 3.5");
    assert_eq!(held_metric(&mut world), 1.0);
    restart(&mut world, 0, "start-etcd");
    assert_has_key(&mut world, 0);

    restart(&mut world, 0, "start-final");
    world.await_version("3.7");
    assert_eq!(held_metric(&mut world), 0.0);
    world.members[0].terminate();
    world.spawn(0, Step::named("start-etcd"));
    let etcd = &mut world.members[0];
    let status = eventually("the exit of etcd", PATIENCE, || etcd.exited().ok_or_else(String::new));
    let log = etcd.log_text();
    assert!(!status.success() && log.contains("invalid downgrade"), "{log}");
}

#[test]
fn a_hold_lowers_no_version_and_keeps_that_of_a_downgrade() {
    let Some(mut world) = single("start-final") else {
        return;
    };
    world.await_version("3.7");
    world.flags.push("--downgrade-check-time=100ms".to_owned());
    restart(&mut world, 0, "start-held");
    for (from, to) in [("3.7", "3.6"), ("3.6", "3.5")] {
        world.await_log(0, &format!("the cluster version is already {from}"));
        world.await_log(0, &format!("`etcdctl downgrade enable {to}`"));
        world.await_version(from);
        assert_eq!(held_metric(&mut world), 0.0);
        let step = Step::named("downgrade").on("node1", &world.members[0]);
        // The second one is rejected until the first has ended by itself.
        world.run(&step.with("enable 3.6", &format!("enable {to}")));
    }
    world.await_version("3.5");
    // etcd 3.5 has another name for the flag.
    world.flags.clear();
    restart(&mut world, 0, "start-etcd");
    assert_has_key(&mut world, 0);
}

#[test]
fn one_member_holds_the_version_under_a_leader_of_etcd_3_7() {
    one_member_holds("start-etcd");
}

#[test]
fn one_member_holds_the_version_under_a_leader_without_the_flag() {
    one_member_holds("start-final");
}

/// The cluster gets its version when the third member has started. The leader is one of the others.
fn one_member_holds(others: &str) {
    let Some(mut world) = World::new(ETCD_3_7, Access::Open) else {
        return;
    };
    world.held = "3.5";
    let [first, second, third] = [(); 3].map(|()| world.machine());
    world.spawn(first, Step::named(others));
    world.start(second, Step::named(others));
    for (step, version) in [("start-held", "3.5"), ("start-final", "3.7")] {
        restart(&mut world, third, step);
        // A new leader checks the versions at once.
        let next = if world.leader() == first { second } else { first };
        world.lead(next);
        world.await_version(version);
        if (others, version) == ("start-final", "3.5") {
            let downgrade = Step::named("downgrade").on("node1", &world.members[first]);
            let below = downgrade.with("enable 3.6", "enable 3.4");
            let refusal = world.change(&below, Some("invalid downgrade target version"));
            assert_eq!(refusal, None);
        }
    }
}

#[test]
fn a_hold_above_the_cluster_version_does_not_count() {
    let Some(mut world) = World::new(ETCD_3_5, Access::Open) else {
        return;
    };
    world.held = "3.6";
    let [quorate, etcd] = [(); 2].map(|()| world.machine());
    world.spawn(etcd, Step::named("start-etcd"));
    world.start(quorate, Step::named("start-held"));
    world.await_log(quorate, "set --hold-cluster-version=3.5");
    assert_eq!(held_metric(&mut world), 0.0);
}

#[test]
fn etcd_3_5_and_quorate_start_on_a_snapshot_of_a_held_cluster() {
    let Some(mut world) = single("start-held") else {
        return;
    };
    world.await_version("3.5");
    world.run(&Step::named("snapshot").on("node1", &world.members[0]));
    world.members.clear();
    let machines = [(); 3].map(|()| world.machine());
    for index in machines {
        let [own, next, last] = [0, 1, 2].map(|offset| &world.members[(index + offset) % 3]);
        let step = Step::named("restore").with("/var/lib/quorate", &own.data_dir.to_string_lossy());
        let step = step.on("node4", own).on("node5", next).on("node6", last);
        world.run(&step);
    }
    for (index, step) in machines.into_iter().zip(["start-etcd", "start-held", "start-held"]) {
        world.spawn(index, Step::named(step));
    }
    for index in machines {
        assert_has_key(&mut world, index);
    }
    // etcd 3.5 reads the cluster version from the v2 store, where a restore writes none, and sets it
    // when it leads.
    world.lead(machines[0]);
    world.await_version("3.5");
}

#[test]
fn a_bad_value_is_an_error_from_each_source() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(dir.path().join("etcd.yml"), "hold-cluster-version: 3.4").expect("a file");
    std::fs::write(dir.path().join("other.yml"), "name: a").expect("a file");
    for (flag, variable, value) in [
        ("--hold-cluster-version=3.5.21", "", "3.5.21"),
        ("--name=a", "3.8", "3.8"),
        ("--config-file=etcd.yml", "", "3.4"),
        // The variable also applies next to a file.
        ("--config-file=other.yml", "3.9", "3.9"),
    ] {
        let output = Command::new(quorate())
            .arg(flag)
            .env("ETCD_HOLD_CLUSTER_VERSION", variable)
            .current_dir(dir.path())
            .output()
            .expect("quorate starts");
        let error = String::from_utf8_lossy(&output.stderr);
        let expected = "for flag --hold-cluster-version: expected one of 3.5, 3.6, 3.7";
        assert!(error.contains(value) && error.contains(expected), "{error}");
        assert_eq!(output.status.code(), Some(2));
    }
}

/// A cluster of one member with one key, in a world whose etcd is 3.5.
fn single(step: &str) -> Option<World> {
    let mut world = World::new(ETCD_3_5, Access::Open)?;
    let index = world.machine();
    world.start(index, Step::named(step));
    let url = &world.members[index].client_url;
    world.dialer.fill(url, 1, 3);
    Some(world)
}

fn restart(world: &mut World, index: usize, step: &str) {
    world.members[index].terminate();
    world.start(index, Step::named(step));
}

fn assert_has_key(world: &mut World, index: usize) {
    let get = format!("etcdctl --endpoints={} get data/0", world.members[index].client_url);
    assert_eq!(world.repeat(&get, None).as_deref(), Some("data/0\nxxx\n"));
}

fn held_metric(world: &mut World) -> f64 {
    let get = format!("curl -sS {}/metrics", world.members[0].client_url);
    let metrics = world.repeat(&get, None).unwrap_or_default();
    testkit::metrics::find(&metrics, "quorate_cluster_version_held").expect("the metric")
}
