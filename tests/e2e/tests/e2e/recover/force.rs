//! `--force-new-cluster` of Quorate and etcd on copies of the same disk.

use std::time::Duration;

use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use super::{MISSING, copy_dir, facts, move_to};

/// A leader without its followers has entries that cannot be committed. Both programs drop these
/// entries, keep all other data, and remove the two other members. Each program continues with the
/// result of the other.
#[test]
fn force_new_cluster_has_the_same_result_as_with_etcd() {
    for kind in [Kind::Quorate, Kind::Etcd] {
        // With and without a snapshot record in the log.
        let spec = match kind {
            Kind::Quorate => Spec::of(kind, 3).flag("--snapshot-count=20"),
            Kind::Etcd => Spec::of(kind, 3),
        };
        let Some(mut cluster) = Cluster::start(&spec) else {
            return report_skipped_test("force_new_cluster", MISSING);
        };
        compare(&mut cluster);
    }
}

fn compare(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let etcdctl = cluster.members[leader].etcdctl();
    for key in 0..30 {
        etcdctl.ok(&["put", &format!("k{key}"), "v"]);
    }
    for other in (0..3).filter(|index| *index != leader) {
        cluster.members[other].kill();
    }
    let lost = etcdctl.run(&["--command-timeout=1s", "put", "uncommitted", "v"]);
    assert!(!lost.status.success());
    let dir = cluster.dir().to_owned();
    let member = &mut cluster.members[leader];
    member.kill();

    let original = member.data_dir.clone();
    let results: Vec<_> = [Kind::Etcd, Kind::Quorate]
        .map(|kind| {
            let copy = dir.join(format!("{kind:?}"));
            copy_dir(&original, &copy);
            move_to(member, &copy);
            member.kind = kind;
            member.set_flag("force-new-cluster", "true");
            member.start();
            let found = facts(member);
            assert_eq!(found.0.as_array().map(Vec::len), Some(1), "{kind:?}");
            let keys =
                member.etcdctl().ok(&["get", "", "--prefix", "--count-only", "-w", "fields"]);
            assert!(keys.contains("\"Count\" : 30"), "{kind:?}: {keys}");
            member.terminate();
            found
        })
        .into();
    assert_eq!(results[0], results[1], "etcd, then quorate");

    // Each program continues with the result of the other, without the flag.
    member.flags.retain(|flag| !flag.starts_with("--force-new-cluster"));
    for (created_by, continued_by) in [(Kind::Etcd, Kind::Quorate), (Kind::Quorate, Kind::Etcd)] {
        move_to(member, &dir.join(format!("{created_by:?}")));
        member.kind = continued_by;
        member.start();
        assert_eq!(facts(member), results[0], "{continued_by:?} on the disk of {created_by:?}");
        member.etcdctl().ok(&["put", "after", "v"]);
        member.terminate();
    }
}

/// etcd panics here, because raft would have no voter. Quorate promotes the learner first.
#[test]
fn force_new_cluster_works_on_the_disk_of_a_learner() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("a_learners_disk", MISSING);
    };
    let etcdctl = cluster.members[0].etcdctl();
    etcdctl.ok(&["put", "k", "v"]);
    let learner = cluster.add_member(Kind::Quorate, &[]);
    let url = format!("--peer-urls={}", learner.peer_url);
    etcdctl.ok(&["member", "add", "m1", "--learner", &url]);
    cluster.members[1].start();
    let own = cluster.members[1].etcdctl();
    eventually("the learner's data", Duration::from_secs(20), || {
        let output = own.run(&["get", "k", "--consistency=s", "--print-value-only"]);
        let value = String::from_utf8_lossy(&output.stdout).into_owned();
        if value.trim() == "v" { Ok(()) } else { Err(value) }
    });
    cluster.members[0].kill();
    let learner = &mut cluster.members[1];
    learner.kill();
    learner.flags.push("--force-new-cluster".to_owned());
    learner.start();
    let (members, _) = facts(learner);
    assert_eq!(members.as_array().map(Vec::len), Some(1));
    assert_eq!(members[0]["isLearner"], serde_json::Value::Null);
    own.ok(&["put", "after", "v"]);
}
