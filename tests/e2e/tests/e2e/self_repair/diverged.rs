//! Hashes that differ although all checksums hold. Nothing is overwritten then.

use std::ops::ControlFlow;
use std::sync::Arc;

use backend::{Backend, Bucket};
use testkit::{Member, eventually, metric};

use super::{PATIENCE, WRITTEN, damage_value, kept, start, until_logged, until_reported};
use crate::membership::id_of;

/// Restarts the member with another first letter of the value, as a fault of a program could store it.
fn restart_with_value(member: &mut Member, letter: u8) {
    member.terminate();
    let opened = Backend::open(
        Arc::new(platform::RealDisk),
        &member.database(),
        backend::Options::default(),
    );
    let (backend, mut writer, mut committer) = opened.expect("the database of a stopped member");
    let mut change = |key: &[u8], record: &[u8]| {
        let Some(before) = record.strip_suffix(WRITTEN.as_bytes()) else {
            return ControlFlow::Continue(());
        };
        writer.put(Bucket::Key, key, [before, &[letter], &WRITTEN.as_bytes()[1..]].concat().into());
        ControlFlow::Break(())
    };
    backend.view().scan(Bucket::Key, &[], None, &mut change).expect("an intact database");
    writer.end_local();
    assert!(committer.commit_all(PATIENCE).expect("a commit"));
    drop((backend, writer, committer));
    member.start();
}

fn until_alarm(member: &Member) {
    eventually("the alarm", PATIENCE, || {
        let alarms = member.etcdctl().run(&["alarm", "list"]);
        let is_raised = String::from_utf8_lossy(&alarms.stdout).contains("CORRUPT");
        is_raised.then_some(()).ok_or_else(|| format!("{alarms:?}"))
    });
}

/// Two members with the same wrong value are what a snapshot of a wrong leader leaves behind.
#[test]
fn a_majority_of_hashes_does_not_replace_the_only_right_database() {
    let gate = "--feature-gates=CompactHashCheck=true";
    let flags = ["--repair-diverged", gate, "--compact-hash-check-time=200ms"];
    let Some(mut cluster) = start("outvoted", &flags) else { return };
    restart_with_value(&mut cluster.members[0], b'X');
    restart_with_value(&mut cluster.members[1], b'X');
    cluster.etcdctl().ok(&["compact", "5"]);
    let right = &mut cluster.members[2];
    until_alarm(right);

    // Nor at its start, even if an earlier version has requested that.
    right.terminate();
    std::fs::write(right.data_dir.join("member/repair-request"), "diverged\nit differs\n")
        .expect("the test's own directory");
    right.spawn();
    until_logged(right, "ready to serve");
    until_reported(right, "Diverged");
    assert_eq!(right.etcdctl().ok(&["get", "marked", "--print-value-only"]).trim(), WRITTEN);
    assert!(!right.log_text().contains("trying to repair") && !kept(right).exists());
}

#[test]
fn the_finding_of_the_scrub_says_who_differs_and_writes_go_on() {
    let Some(mut cluster) = start("scrub_diverged", &["--scrub-interval=300ms"]) else { return };
    let other = id_of(&cluster.etcdctl(), &cluster.members[1].peer_url);
    let member = &mut cluster.members[0];
    restart_with_value(member, b'X');
    until_reported(member, "Diverged");
    until_logged(member, &format!("member {other} has"));
    member.etcdctl().ok(&["put", "key", "value"]);
    assert!(!member.log_text().contains("trying to repair") && !kept(member).exists());

    // A leader sends snapshots.
    let id = id_of(&cluster.etcdctl(), &cluster.members[0].peer_url);
    cluster.etcdctl().run(&["move-leader", &id]);
    eventually("another leader", PATIENCE, || {
        (cluster.leader() != 0).then_some(()).ok_or_else(|| cluster.members[0].log_text())
    });
}

#[test]
fn damage_from_before_the_checksums_gets_none_and_is_reported() {
    let Some(mut cluster) = start("damage_of_etcd", &[]) else { return };
    let member = &mut cluster.members[0];
    member.terminate();
    testkit::disk::remove_checksums(&member.data_dir);
    damage_value(member);
    member.start();
    member.etcdctl().ok(&["defrag"]);
    until_reported(member, "Diverged");
    assert!(metric(&member.endpoint(), "quorate_db_checksummed_ratio") < 1.0);
}

#[test]
fn without_a_majority_of_equal_hashes_the_alarm_is_raised() {
    let Some(mut cluster) = start("diverged_without_majority", &[]) else { return };
    // No pass may see only one of the changes.
    restart_with_value(&mut cluster.members[0], b'X');
    restart_with_value(&mut cluster.members[1], b'Y');
    for member in &mut cluster.members {
        member.terminate();
        member.set_flag("feature-gates", "CompactHashCheck=true");
        member.set_flag("scrub-interval", "300ms");
    }
    cluster.start_all();
    until_alarm(&cluster.members[2]);
    assert!(cluster.members.iter().all(|member| !kept(member).exists()));
}
