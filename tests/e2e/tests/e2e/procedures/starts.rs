//! Starts after procedures that leave flags, directories or versions behind.

use std::io::{Read as _, Write as _};

use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use super::world::Program::{Etcd3_5_35, Etcd3_6, Quorate};
use super::world::{PATIENCE, World, new_url};
use crate::start::fake::Fake;

#[test]
fn a_cold_start_succeeds_if_another_cluster_has_the_address_of_a_member() {
    let Some(mut world) = World::start("stale_initial_cluster", &vec![Quorate.plain(); 3]) else {
        return;
    };
    world.nodes[2].member.kill();
    let mut other = Cluster::prepare(&Spec::of(Kind::Quorate, 1)).expect("found before");
    let other = &mut other.members[0];
    for flag in &mut other.flags {
        *flag = flag.replace(&other.peer_url, &world.nodes[2].member.peer_url);
    }
    other.start();
    // First it is the address of a lost member, then that of a removed one.
    for is_removed in [false, true] {
        if is_removed {
            world.remove(0, 2);
        }
        world.nodes[0].member.terminate();
        world.nodes[1].member.terminate();
        world.spawn(0);
        world.until("the start", |world| {
            let log = world.nodes[0].member.log_text();
            log.contains("loaded cluster").then_some(()).ok_or(log)
        });
        world.spawn(1);
        world.write(1);
    }
}

#[test]
fn a_complete_log_has_all_acknowledged_writes_after_a_clean_stop() {
    let Some(mut world) = World::start("clean_stop", &vec![Quorate.plain(); 3]) else {
        return;
    };
    world.await_version("3.7.0");
    world.lead(1);
    world.write(1);
    world.lose_all_but(0);
    std::fs::remove_file(world.nodes[0].member.database()).expect("the test's own file");
    world.force(Quorate.plain());
}

#[test]
fn a_missing_database_directory_is_rebuilt_from_a_complete_log() {
    let Some(mut world) = World::start("snap_moved_out", &vec![Quorate.plain(); 2]) else {
        return;
    };
    let remove_directory = |world: &mut World| {
        world.nodes[1].member.terminate();
        let snap = world.nodes[1].member.data_dir.join("member/snap");
        std::fs::remove_dir_all(&snap).expect("the test's own directory");
        world.start_as(1, Quorate.with(&["--snapshot-count=2"]));
    };
    remove_directory(&mut world);
    world.agree();
    world.until("a snapshot", |world| {
        let log = world.nodes[1].member.log_text();
        log.contains("saved snapshot to disk").then_some(()).ok_or(log)
    });
    // The log still begins with the first entry.
    remove_directory(&mut world);
    world.write(1);
    world.agree();
}

#[test]
fn the_last_copy_of_the_data_is_never_to_be_deleted() {
    let Some(mut world) = World::start("last_copy", &[Quorate.plain()]) else {
        return;
    };
    let wal = world.nodes[0].member.data_dir.join("member/wal");
    let old = wal.with_extension("old");
    world.nodes[0].member.terminate();
    crate::start::copy_directory(&wal, &old);
    world.spawn(0);
    world.agree();
    world.nodes[0].member.terminate();
    std::fs::remove_dir_all(&wal).expect("the test's own directory");
    for cause in ["contains no log", "log files are missing"] {
        let flags = ["--force-new-cluster", "--initial-cluster-state=existing"];
        world.start_as(0, Quorate.with(&flags));
        let log = world.failure(0);
        assert!(log.contains(cause) && log.contains("--skip-hash-check"), "{log}");
        assert!(!log.contains("delete"), "{log}");
        crate::start::copy_directory(&old, &wal);
    }
}

#[test]
fn etcd_3_6_joins_after_a_downgrade() {
    let Some(mut world) = World::start("join_after_downgrade", &vec![Quorate.plain(); 2]) else {
        return;
    };
    world.downgrade(1, Etcd3_6.plain());
    world.lead(0);
    world.join(0, Etcd3_6.plain());
}

/// Sends a request of the v2 API to the first member.
fn request_v2(world: &mut World, request: &str, action: &str) {
    let endpoint = world.nodes[0].member.endpoint();
    world.until("a v2 request", |_| {
        let mut stream = std::net::TcpStream::connect(&endpoint).expect("the member runs");
        let mut response = String::new();
        let _ = stream.write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes());
        let _ = stream.read_to_string(&mut response);
        response.contains(&format!(r#""action":"{action}""#)).then_some(()).ok_or(response)
    });
}

fn assert_stopped_by_v2_keys(world: &mut World, index: usize) {
    let log = world.failure(index);
    assert!(log.contains("does not serve and would drop"), "{log}");
}

#[test]
fn keys_of_the_v2_api_stop_a_takeover_and_a_learner_but_no_voter() {
    let runs = [
        Etcd3_5_35.with(&["--enable-v2", "--snapshot-count=2"]),
        Etcd3_5_35.with(&["--enable-v2"]),
        Etcd3_5_35.with(&["--snapshot-count=2"]),
    ];
    let Some(mut world) = World::start("directory_of_3_5", &runs) else {
        return;
    };
    world.await_version("3.5.0");
    request_v2(&mut world, "PUT /v2/keys/old/key?value=1", "set");
    world.write(4);
    // The first member has the key in its snapshot, the second one in its log.
    for index in [0, 1] {
        world.nodes[index].member.terminate();
        world.start_as(index, Quorate.plain());
        assert_stopped_by_v2_keys(&mut world, index);
        world.start_as(index, runs[index].clone());
        world.agree();
    }
    request_v2(&mut world, "GET /v2/keys/old/key", "get");

    world.exchange(2, Quorate.with(&["--v2-deprecation=write-only-drop-data"]));
    world.await_version("3.5.0");
    let status = world.nodes[2].member.etcdctl().json(&["endpoint", "status"]);
    assert_eq!(status[0]["Status"]["storageVersion"], "3.5.0");

    world.lead(0);
    request_v2(&mut world, "DELETE /v2/keys/old?recursive=true", "delete");
    world.agree();
    world.exchange(1, Quorate.plain());

    // A voter goes on with a key that is written while it runs, also after a crash.
    world.lead(0);
    request_v2(&mut world, "PUT /v2/keys/new?value=1", "set");
    world.until("the error", |world| {
        let log = world.nodes[1].member.log_text();
        log.contains("which this member does not serve or keep").then_some(()).ok_or(log)
    });
    world.nodes[1].member.kill();
    world.spawn(1);
    world.agree();

    // A learner does not, until the key is deleted, which is not in the log that it starts with.
    world.lead(0);
    let learner = world.add(0, Quorate.plain());
    for _ in 0..2 {
        world.spawn(learner);
        assert_stopped_by_v2_keys(&mut world, learner);
    }
    let learner_node = world.nodes.pop().expect("the learner");
    request_v2(&mut world, "DELETE /v2/keys/new", "delete");
    world.nodes.push(learner_node);
    world.spawn(learner);
    world.agree();

    // etcd has had the directory in between, so this is a takeover again.
    world.exchange(1, runs[1].clone());
    request_v2(&mut world, "PUT /v2/keys/last?value=1", "set");
    world.write(1);
    world.agree();
    world.nodes[1].member.terminate();
    world.start_as(1, Quorate.plain());
    assert_stopped_by_v2_keys(&mut world, 1);
}

#[test]
fn the_first_snapshot_of_a_cluster_has_a_storage_version() {
    // The leader decides the version one tick after its election.
    let spec = Spec::of(Kind::Quorate, 1).flag("--heartbeat-interval=1000");
    let Some(cluster) = Cluster::start(&spec.flag("--election-timeout=5000")) else {
        return report_skipped_test("first_snapshot", "etcdctl is missing; run `make tools`");
    };
    let file = cluster.dir().join("snapshot.db").display().to_string();
    let output = cluster.etcdctl().ok(&["snapshot", "save", &file]);
    assert!(output.contains("Server version 3.7.0"), "{output}");
}

#[test]
fn a_member_proposes_nothing_next_to_etcd_3_4() {
    const VERSION: &str = r#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#;
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("etcd_3_4", "etcdctl is missing; run `make tools`");
    };
    let old = new_url();
    let (third, members) = cluster.members.split_last_mut().expect("three members");
    for flag in members.iter_mut().flat_map(|member| &mut member.flags) {
        *flag = flag.replace(&third.peer_url, &old);
    }
    let [first, second] = members else { unreachable!("three members") };
    let refused = |member: &mut testkit::Member| {
        eventually("the exit", PATIENCE, || member.exited().ok_or_else(|| "it runs".to_owned()));
        let log = member.log_text();
        assert!(log.contains("has version 3.4.23") && !log.contains("published local"), "{log}");
    };
    // Both start while the old member is down, and one at a time, so that they have no leader.
    for member in [&mut *second, &mut *first] {
        member.spawn();
        eventually("the start", PATIENCE, || {
            let log = member.log_text();
            log.contains("loaded cluster").then_some(()).ok_or(log)
        });
        if member.name == "m1" {
            member.pause();
        }
    }
    Fake::start_at(&old, "[]", VERSION, "");
    second.resume();
    // The first one that learns of a leader exits. The other one may then be without a leader.
    let stopped = eventually("an exit", PATIENCE, || {
        let first_stops = first.log_text().contains("the member stops");
        let any = first_stops || second.log_text().contains("the member stops");
        any.then_some(first_stops).ok_or_else(|| "both run".to_owned())
    });
    let member = if stopped { first } else { second };
    refused(member);
    member.spawn();
    refused(member);
    assert!(!member.log_text().contains("loaded cluster"));
}
