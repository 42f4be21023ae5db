//! Identity of members: a removed member never returns, a member with an emptied disk does not vote
//! again, and a member of another cluster is rejected. Each start fails with its own error and
//! leaves the disk unchanged.

use std::time::{Duration, Instant};

use testkit::{Cluster, Kind, Member, Spec, eventually, report_skipped_test};

use super::{MISSING, id_of, member_command, wait_connected};

/// Waits for a member that must exit with an error, and returns its log.
fn log_of_failed_start(member: &mut Member) -> String {
    log_of_exit(member, 1)
}

/// Waits for a member that must exit because it was removed, and returns its log.
fn log_of_removed(member: &mut Member) -> String {
    log_of_exit(member, 0)
}

fn log_of_exit(member: &mut Member, code: i32) -> String {
    let status = eventually("exit of the member", Duration::from_secs(20), || {
        member.exited().ok_or_else(|| "it is still running".to_owned())
    });
    assert_eq!(status.code(), Some(code), "{}", member.log_text());
    member.log_text()
}

#[test]
fn a_removed_member_exits_and_never_starts_again() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("removed_member", MISSING);
    };
    wait_connected(&cluster);
    let etcdctl = cluster.members[0].etcdctl();
    let ids = [1, 2].map(|index| id_of(&etcdctl, &cluster.members[index].peer_url));

    // A member that was down during its removal is informed by its peers.
    cluster.members[2].kill();
    assert_eq!(member_command(&etcdctl, &["remove", &ids[1]]), "ok");
    for _ in 0..2 {
        cluster.members[2].spawn();
        let log = log_of_removed(&mut cluster.members[2]);
        assert!(log.contains("reports that this member was removed"), "{log}");
        assert!(
            log.contains("by the conf change at index"),
            "the index of the conf change is missing: {log}"
        );
        assert!(log.contains("data directory must be removed"), "{log}");
    }

    // A running member applies its own removal and exits. After that its own disk prevents a start.
    assert_eq!(member_command(&etcdctl, &["remove", &ids[0]]), "ok");
    let log = log_of_removed(&mut cluster.members[1]);
    assert!(log.contains("removed"), "{log}");
    cluster.members[1].spawn();
    let log = log_of_removed(&mut cluster.members[1]);
    assert!(log.contains("removed"), "{log}");
    assert_eq!(super::ids(&etcdctl).len(), 1);
}

/// The leader removes itself, twice in a row. The client receives a response, and the remaining
/// members continue without delay, in the end a single one.
#[test]
fn a_removed_leader_responds_and_the_other_members_continue() {
    let spec = Spec::of(Kind::Quorate, 3).flag("--strict-reconfig-check=false");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("removed_leader", MISSING);
    };
    for remaining in [2, 1] {
        let leader = cluster.leader();
        let etcdctl = cluster.members[leader].etcdctl();
        let id = id_of(&etcdctl, &cluster.members[leader].peer_url);
        assert_eq!(member_command(&etcdctl, &["remove", &id]), "ok");
        let log = log_of_removed(&mut cluster.members[leader]);
        assert!(log.contains("removed"), "{log}");
        let next = cluster.leader();
        let etcdctl = cluster.members[next].etcdctl();
        etcdctl.ok(&["put", "still", "alive"]);
        assert_eq!(super::ids(&etcdctl).len(), remaining);
    }
}

/// Both members are killed right after the leader has removed itself. The remaining one may not
/// have received the commit of the removal; then it needs the vote of the removed one.
#[test]
fn the_last_of_two_members_continues_if_both_crash_right_after_the_removal() {
    let spec = Spec::of(Kind::Quorate, 2).flag("--strict-reconfig-check=false");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("last_of_two", MISSING);
    };
    let leader = cluster.leader();
    let last = 1 - leader;
    let etcdctl = cluster.members[leader].etcdctl();
    let id = id_of(&etcdctl, &cluster.members[leader].peer_url);
    assert_eq!(member_command(&etcdctl, &["remove", &id]), "ok");
    cluster.members[last].kill();
    cluster.members[leader].kill();
    cluster.members[leader].spawn();
    cluster.members[last].start();
    let etcdctl = cluster.members[last].etcdctl();
    etcdctl.ok(&["put", "still", "alive"]);
    assert_eq!(super::ids(&etcdctl).len(), 1);
    let log = log_of_removed(&mut cluster.members[leader]);
    assert!(log.contains("removed"), "{log}");
}

#[test]
fn a_member_with_an_emptied_disk_does_not_vote_again() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("emptied_disk", MISSING);
    };
    let member = &mut cluster.members[2];
    member.kill();
    std::fs::remove_dir_all(&member.data_dir).expect("the data directory exists");
    let new = member.flags.clone();
    let existing: Vec<String> = new
        .iter()
        .map(|flag| flag.replace("cluster-state=new", "cluster-state=existing"))
        .collect();
    assert_ne!(new, existing);
    for flags in [new, existing] {
        member.flags = flags;
        member.spawn();
        let log = log_of_failed_start(member);
        assert!(log.contains("has already been bootstrapped"), "{log}");
        assert!(!member.data_dir.join("member").exists());
    }
}

/// Waits until no member has connected to the first two for a second. A stream that is younger than
/// half a second is considered a reconnect of the same process.
fn wait_settled(cluster: &Cluster) {
    let connections = || {
        let logs = [0, 1].map(|index| cluster.members[index].log_text());
        logs.map(|log| log.matches("stream-writer-type").count())
    };
    let mut last = connections();
    let mut since = Instant::now();
    eventually("stable streams", Duration::from_secs(20), || {
        let now = connections();
        if now != last {
            last = now;
            since = Instant::now();
        }
        if since.elapsed() >= Duration::from_secs(1) {
            Ok(())
        } else {
            Err(format!("{now:?} so far"))
        }
    });
}

/// A copy of a member's directory is started while the member is down; then the member itself
/// starts again. The other members detect two processes with the same ID, and the one that started
/// last exits.
#[test]
fn a_copied_data_directory_does_not_run_twice() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("copied_directory", MISSING);
    };
    let copy = cluster.add_member(Kind::Quorate, &[]).data_dir.clone();
    cluster.members[2].kill();
    crate::start::copy_directory(&cluster.members[2].data_dir, &copy);
    cluster.members[3].start();
    wait_settled(&cluster);
    // The old directory lacks the latest entry. A heartbeat that arrives first ends it for that reason.
    let log = eventually("the detection of both processes", Duration::from_secs(60), || {
        cluster.members[2].spawn();
        let log = log_of_failed_start(&mut cluster.members[2]);
        if log.contains("another process runs") {
            return Ok(log);
        }
        assert!(log.contains("an old copy of the directory of a member"), "{log}");
        Err(log)
    });
    for text in [
        "another process runs as member",
        "an older process is still connected",
        "Two processes of one member could vote twice",
    ] {
        assert!(log.contains(text), "{text:?} is not in\n{log}");
    }
    let log = cluster.members[0].log_text() + &cluster.members[1].log_text();
    assert!(log.contains("two processes run as this member"), "{log}");
    // The first process continues, and can be restarted.
    cluster.members[3].terminate();
    cluster.members[3].start();
    cluster.members[3].etcdctl().ok(&["put", "still", "alive"]);
}

#[test]
fn a_member_of_another_cluster_is_rejected() {
    let one = Cluster::start(&Spec::of(Kind::Quorate, 1));
    let (Some(one), Some(mut other)) = (one, Cluster::prepare(&Spec::of(Kind::Quorate, 1))) else {
        return report_skipped_test("another_cluster", MISSING);
    };
    // This member tries to join a running cluster that has not added it.
    let joiner = &mut other.members[0];
    for flag in &mut joiner.flags {
        if let Some(initial) = flag.strip_prefix("--initial-cluster=") {
            *flag = format!("--initial-cluster={initial},one={}", one.members[0].peer_url);
        } else if flag.starts_with("--initial-cluster-state=") {
            "--initial-cluster-state=existing".clone_into(flag);
        }
    }
    joiner.spawn();
    let log = log_of_failed_start(joiner);
    assert!(log.contains("has no member with the peer URLs"), "{log}");
    assert!(!joiner.data_dir.join("member").exists());
}

#[test]
fn learners_are_limited_caught_up_and_promoted() {
    let flags = ["--max-learners=2".to_owned()];
    let spec = Spec::of(Kind::Quorate, 1).flag(&flags[0]);
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("learners", MISSING);
    };
    let etcdctl = cluster.members[0].etcdctl();
    for n in 190..200 {
        etcdctl_put(&cluster, n);
    }
    let learner = super::add_learner(&mut cluster, Kind::Quorate, &flags, 0);
    let add = |url: &str| {
        member_command(&etcdctl, &["add", "l", "--learner", &format!("--peer-urls={url}")])
    };
    assert_eq!(add(super::UNUSED_URL), "ok");
    assert_eq!(add("http://127.0.0.1:2"), "etcdserver: too many learner members in cluster");
    // The learner has caught up, but is promoted only after it has been connected for two seconds;
    // the call waits.
    let id = id_of(&etcdctl, &cluster.members[learner].peer_url);
    eventually("the promotion", Duration::from_secs(20), || {
        match member_command(&etcdctl, &["promote", &id]).as_str() {
            "ok" => Ok(()),
            other if other.ends_with("in sync with leader") => Err(other.to_owned()),
            other => panic!("{other}"),
        }
    });
    let text = "waits until the learner has been connected long enough";
    assert!(cluster.members[0].log_text().contains(text));
    let read = cluster.members[learner].etcdctl().ok(&["get", "k199", "--print-value-only"]);
    assert_eq!(read.trim_end(), "v");
}

#[test]
fn a_member_restarts_although_the_cluster_has_too_many_learners() {
    for kind in [Kind::Etcd, Kind::Quorate] {
        let Some(mut cluster) = Cluster::start(&Spec::of(kind, 1)) else {
            return report_skipped_test("learners_at_a_restart", MISSING);
        };
        let url = format!("--peer-urls={}", super::UNUSED_URL);
        let etcdctl = cluster.members[0].etcdctl();
        etcdctl.ok(&["member", "add", "l", "--learner", &url]);
        let member = &mut cluster.members[0];
        member.terminate();
        member.flags.push("--max-learners=0".to_owned());
        member.spawn();
        let log = if kind == Kind::Etcd {
            log_of_failed_start(member)
        } else {
            member.wait_ready();
            etcdctl.ok(&["put", "k", "v"]);
            member.log_text()
        };
        let expected = "membership: too many learner members in cluster";
        assert!(log.contains(expected), "{kind:?}: {log}");
    }
}

fn etcdctl_put(cluster: &Cluster, n: usize) {
    cluster.members[0].etcdctl().ok(&["put", &format!("k{n}"), "v"]);
}
