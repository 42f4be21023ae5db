//! Damage that meets another fault. One intact copy is enough.

use std::fs;

use testkit::{Member, eventually};

use super::{
    PATIENCE, WRITTEN, assert_equal_hashes, assert_refuses_value, damage_value, kept,
    put_megabytes, start, until_logged, until_put, until_repaired, until_value_is_served,
};

#[test]
fn two_damaged_members_take_the_only_intact_database() {
    let Some(mut cluster) = start("two_damaged", &[]) else { return };
    let leader = cluster.leader();
    let damaged = [leader, (leader + 1) % 3];
    damaged.iter().for_each(|at| damage_value(&cluster.members[*at]));
    for at in damaged {
        let member = &mut cluster.members[at];
        // The second one may have found its damage already, when it was asked for its database.
        until_value_is_served(&member.etcdctl());
        until_repaired(member, &member.etcdctl());
    }
    assert!(!kept(&cluster.members[(leader + 2) % 3]).exists());
    assert_equal_hashes(&cluster);
}

#[test]
fn a_damaged_member_is_repaired_although_another_one_is_lost() {
    let Some(mut cluster) = start("damaged_and_lost", &[]) else { return };
    let leader = cluster.leader();
    let [intact, damaged, lost] =
        cluster.members.get_disjoint_mut([leader, (leader + 1) % 3, (leader + 2) % 3]).unwrap();
    lost.kill();
    damage_value(damaged);
    // From this entry on, the damaged member only stores and acknowledges.
    intact.etcdctl().ok(&["put", "marked", "--ignore-value"]);
    until_logged(damaged, "cannot apply further entries");
    intact.etcdctl().ok(&["put", "meanwhile", "value"]);
    until_repaired(damaged, &damaged.etcdctl());
    assert_eq!(damaged.etcdctl().ok(&["get", "meanwhile", "--print-value-only"]), "value\n");
}

/// A start may not read the damaged page, so only a check of the whole file ends the finding.
#[test]
fn the_finding_outlasts_a_restart_and_ends_with_the_damage() {
    let Some(mut cluster) = start("restart_of_damaged", &["--auto-repair=false"]) else { return };
    let member = &mut cluster.members[0];
    damage_value(member);
    assert_refuses_value(member);
    until_logged(member, "cannot repair its damaged database now");
    member.terminate();

    let mut bytes = fs::read(member.database()).expect("the database");
    while let Some(at) = bytes.windows(WRITTEN.len()).position(|text| text == b"Xs it was written")
    {
        bytes[at] = b'a';
    }
    fs::write(member.database(), bytes).expect("the database");
    member.spawn();
    until_logged(member, "all checksums of the database hold again");
    until_value_is_served(&member.etcdctl());
    assert!(!kept(member).exists());
}

#[test]
fn a_member_that_starts_damaged_takes_the_only_intact_database_although_that_is_behind() {
    let flags = ["--snapshot-catchup-entries=1"];
    let Some(mut cluster) = start("damaged_and_behind", &flags) else { return };
    let [damaged, lost, behind] = &mut cluster.members[..] else { unreachable!() };
    behind.terminate();
    (0..12).for_each(|number| until_put(&damaged.etcdctl(), &format!("key{number}")));
    [&mut *damaged, lost].into_iter().for_each(Member::kill);
    damage_value(damaged);
    behind.spawn();
    damaged.spawn();
    until_repaired(damaged, &damaged.etcdctl());
    assert_eq!(damaged.etcdctl().ok(&["get", "key11", "--print-value-only"]), "value\n");
}

/// It cannot compact, so its database is full before those of the others.
#[test]
fn a_damaged_member_without_a_repair_does_not_stop_the_writes_of_the_others() {
    let flags = ["--auto-repair=false", "--quota-backend-bytes=4000000"];
    let Some(mut cluster) = start("damaged_and_full", &flags) else { return };
    let leader = cluster.leader();
    let [intact, damaged] = cluster.members.get_disjoint_mut([leader, (leader + 1) % 3]).unwrap();
    damage_value(damaged);
    assert_refuses_value(damaged);
    for _ in 0..5 {
        put_megabytes(intact, 1);
        let revision = intact.etcdctl().json(&["get", "none"])["header"]["revision"].to_string();
        intact.etcdctl().ok(&["compact", "--physical", &revision]);
    }
    eventually("the exit", PATIENCE, || damaged.exited().ok_or_else(|| damaged.log_text()));
    assert_eq!(intact.etcdctl().ok(&["alarm", "list"]), "");
}
