//! Damage that meets another fault. One intact copy is enough.

use std::fs;

use super::{
    WRITTEN, assert_equal_hashes, assert_refuses_value, damage_value, kept, start, until_logged,
    until_repaired, until_value_is_served,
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
