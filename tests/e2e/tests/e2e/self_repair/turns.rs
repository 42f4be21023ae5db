//! etcd and Quorate take turns on the database of one member, under load.

use std::process::Command;

use testkit::{
    Cluster, Kind, Member, Spec, eventually, metric, quorate, report_skipped_test, tool,
};

use super::{MISSING, PATIENCE, assert_equal_hashes, put_megabytes, until_logged};
use crate::load::{Load, assert_holds, read_all};

const RATIO: &str = "quorate_db_checksummed_ratio";

/// etcd reuses pages and leaves old trailers behind, which must never count as damage.
#[test]
fn the_pages_of_etcd_get_checksums_and_raise_no_finding() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Quorate], flags: Vec::new() };
    let (Some(mut cluster), Some(bbolt)) = (Cluster::start(&spec), tool("bbolt")) else {
        return report_skipped_test("turns", MISSING);
    };
    let others = cluster.endpoints()[1..].to_vec();
    let load = Load::start(&others, "load", 4);
    let etcdctl = cluster.members[2].etcdctl();
    let member = &mut cluster.members[0];
    let flags = member.flags.clone();
    let check_file = |member: &Member| {
        let by_bbolt = Command::new(&bbolt).arg("check").arg(member.database()).output();
        let by_us = Command::new(quorate()).args(["util", "check"]).arg(&member.data_dir).output();
        for output in [by_bbolt, by_us].map(|output| output.expect("the program starts")) {
            assert!(output.status.success(), "{output:?}");
        }
    };
    for stop in [Member::kill, |member: &mut Member| _ = member.terminate()] {
        stop(member);
        check_file(member);
        member.kind = Kind::Etcd;
        member.flags.clone_from(&flags);
        member.start();
        // These overwrite the keys of the turn before, so that the compaction frees their pages.
        put_megabytes(member, 2);
        let revision = etcdctl.json(&["get", "none"])["header"]["revision"].to_string();
        member.etcdctl().ok(&["compact", "--physical", &revision]);
        load.writers.wait_for_more(100, PATIENCE);
        stop(member);
        check_file(member);

        member.kind = Kind::Quorate;
        member.set_flag("scrub-interval", "200ms");
        member.start();
        until_logged(member, "adding checksums to the database");
        eventually("checksums for all pages", PATIENCE, || {
            match metric(&member.endpoint(), RATIO) {
                1.0 => Ok(()),
                ratio => Err(ratio.to_string()),
            }
        });
        until_logged(member, "the scrub has read the database");
        let log = member.log_text();
        assert!(!log.contains("amaged") && !log.contains("Diverged"), "{log}");
    }
    let acknowledged = load.finish();
    assert_holds(&read_all(&[member.endpoint()], "load"), &acknowledged);
    assert_equal_hashes(&cluster);
}

#[test]
fn both_members_get_checksums_while_the_third_is_down() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Etcd, 3)) else {
        return report_skipped_test("checksums_with_member_down", MISSING);
    };
    cluster.etcdctl().ok(&["put", "key", "value"]);
    cluster.members.iter_mut().for_each(Member::kill);
    for member in &mut cluster.members[..2] {
        member.kind = Kind::Quorate;
        member.spawn();
    }
    for member in &cluster.members[..2] {
        until_logged(member, "adding checksums to the database");
    }
}
