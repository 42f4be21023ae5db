//! Disks and clusters whose records of the voters are wrong, or differ.

use std::sync::Arc;
use std::time::Duration;

use backend::{Backend, Bucket};
use platform::RealDisk;
use testkit::Member;

use super::world::Program::{Etcd3_5_16, Etcd3_5_35, Etcd3_7, Quorate};
use super::world::{World, new_url};

#[test]
fn a_restored_cluster_has_the_voters_of_the_restore() {
    let Some(mut world) = World::start("restores", &[Quorate.plain()]) else {
        return;
    };
    world.restore(0, &vec![Quorate.plain(); 3], 1, "etcd-cluster");
    world.spawn(0);
    world.until("the start", |world| {
        let log = world.nodes[0].member.log_text();
        log.contains("loaded cluster").then_some(()).ok_or(log)
    });
    world.check_no_write(&[0]);
    world.spawn(1);
    world.spawn(2);
    world.agree();

    world.restore(0, &[Quorate.plain()], 0, "other");
    world.spawn(0);
    world.agree();
}

/// etcd 3.6 writes the conf state of each entry that it replays, and may be killed meanwhile.
#[test]
fn a_stale_conf_state_is_not_used_and_not_sent() {
    let run = Quorate.with(&["--snapshot-count=3", "--snapshot-catchup-entries=1"]);
    let Some(mut world) = World::start("stale_conf_state", &vec![run.clone(); 2]) else {
        return;
    };
    let member = &mut world.nodes[0].member;
    let id =
        member.etcdctl().json(&["endpoint", "status"])[0]["Status"]["header"]["member_id"].clone();
    member.terminate();
    put_into_database(member, b"confState", format!(r#"{{"voters":[{id}]}}"#));
    world.spawn(0);
    world.agree();
    world.check_minority(1);
    world.lead(0);
    world.write(4);
    let joined = world.join(0, run);
    world.promote(0, joined);
    world.check_minority(0);
}

fn put_into_database(member: &Member, key: &[u8], value: String) {
    let opened = Backend::open(Arc::new(RealDisk), &member.database(), backend::Options::default());
    let (_backend, mut writer, mut committer) = opened.expect("the database of a stopped member");
    writer.put(Bucket::Meta, key, value.into());
    writer.end_local();
    assert!(committer.commit_all(Duration::from_secs(60)).expect("a commit"));
}

/// Two voters of etcd 3.5.16. Their databases list the second one as a learner, at its first URL.
fn with_unstored_changes(test: &str, flags: &[&str]) -> Option<World> {
    let mut world = World::start(test, &[Etcd3_5_16.with(flags)])?;
    world.join(0, Etcd3_5_16.with(flags));
    world.promote(0, 1);
    world.relocate(0, 1);
    world.write(4);
    Some(world)
}

#[test]
fn changes_that_etcd_3_5_16_has_not_stored_are_taken_from_the_log() {
    exchange_in_place(&[]);
}

#[test]
fn changes_that_etcd_3_5_16_has_not_stored_are_taken_from_the_snapshot() {
    exchange_in_place(&["--snapshot-count=3"]);
}

fn exchange_in_place(flags: &[&str]) {
    let Some(mut world) = with_unstored_changes("unstored_in_place", flags) else {
        return;
    };
    world.exchange(1, Quorate.plain());
    world.exchange(0, Quorate.plain());
    world.check_minority(1);
    world.join(1, Quorate.plain());
}

#[test]
fn changes_that_etcd_3_5_16_has_not_stored_are_taken_from_its_snapshot_message() {
    let flags = ["--snapshot-count=3"];
    let Some(mut world) = with_unstored_changes("unstored_by_join", &flags) else {
        return;
    };
    // After a restart its log begins at a snapshot.
    world.exchange(0, Etcd3_5_16.with(&flags));
    world.lead(0);
    let first = world.join(0, Quorate.plain());
    assert!(world.nodes[first].member.log_text().contains("applied snapshot"));
    world.promote(0, first);
    world.join(0, Quorate.plain());
    world.exchange(first, Quorate.plain());
}

#[test]
fn in_a_cluster_of_version_3_5_one_learner_is_allowed_whatever_the_flag_is() {
    let runs = [Etcd3_5_35.plain(), Quorate.with(&["--max-learners=2"])];
    let Some(mut world) = World::start("learners_of_3_5", &runs) else {
        return;
    };
    world.join(0, Quorate.with(&["--max-learners=2"]));
    for leader in [0, 1] {
        world.lead(leader);
        world.until("a rejection", |world| {
            let error = world.request_learner(leader, &new_url()).expect_err("a second learner");
            error.contains("too many learner").then_some(()).ok_or(error)
        });
        world.agree();
    }
}

/// Two etcd members and a Quorate member with another `--max-learners`, and one learner.
fn with_different_limits(of_etcd: &str, of_quorate: &str) -> Option<World> {
    let etcd = Etcd3_7.with(&[of_etcd]);
    let runs = [etcd.clone(), etcd.clone(), Quorate.with(&[of_quorate])];
    let mut world = World::start("different_limits", &runs)?;
    world.join(0, etcd);
    world.lead(0);
    Some(world)
}

#[test]
fn a_member_that_has_rejected_an_addition_stops_and_follows_after_a_restart() {
    let Some(mut world) = with_different_limits("--max-learners=2", "--max-learners=1") else {
        return;
    };
    let second = world.add(0, Etcd3_7.with(&["--max-learners=2"]));
    let log = world.failure(2);
    assert!(log.contains("which this member has not added"), "{log}");
    world.spawn(second);
    world.nodes[second].member.wait_ready();
    // It stops again at the entry that publishes the learner, which proves the addition.
    world.spawn(2);
    let log = world.failure(2);
    assert!(log.contains("failed to update; member unknown"), "{log}");
    world.spawn(2);
    world.agree();
    world.promote(0, second);
}

#[test]
fn a_member_that_has_accepted_a_rejected_addition_stops() {
    let Some(mut world) = with_different_limits("--max-learners=1", "--max-learners=2") else {
        return;
    };
    assert!(world.request_learner(0, &new_url()).is_err());
    let log = world.failure(2);
    assert!(log.contains("which this member has added"), "{log}");
}
