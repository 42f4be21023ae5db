//! Members that are connected and answer heartbeats, while their disks hang.

use std::time::Duration;

use serde_json::Value;
use testkit::{Cluster, Kind, Spec, SyncDelay, eventually, report_skipped_test};

use super::{MISSING, UNUSED_URL, assert_documented, id_of, member_command, wait_connected};
use crate::leases::move_leader;

/// Rows of the document that these tests cover.
pub(super) const VOTER_HANGS: &str =
    "remove a healthy voter, or add a voter, while the disk of one of three hangs";
pub(super) const LEARNER_HANGS: &str = "promote a learner whose disk hangs";
pub(super) const URLS: &str =
    "change the peer URLs of a healthy voter while the disk of one of three hangs";

const HANGS: Duration = Duration::from_secs(3600);

/// Starts members, each Quorate member with a delay for the syncs of the files with its suffix. The
/// first one leads.
fn start(members: &[(Kind, &str)]) -> Option<(Cluster, Vec<SyncDelay>)> {
    let spec = Spec { kinds: members.iter().map(|(kind, _)| *kind).collect(), flags: Vec::new() };
    let mut cluster = Cluster::prepare(&spec)?;
    let dir = cluster.dir().to_owned();
    let delays = cluster
        .members
        .iter_mut()
        .zip(members)
        .map(|(member, (_, suffix))| SyncDelay::of(member, suffix, &dir))
        .collect();
    cluster.start_all();
    move_leader(&cluster, 0);
    wait_connected(&cluster);
    Some((cluster, delays))
}

fn ids(cluster: &Cluster) -> Vec<String> {
    let etcdctl = cluster.members[0].etcdctl();
    let members = cluster.members.iter();
    members.map(|member| id_of(&etcdctl, &member.peer_url)).collect()
}

fn explain(cluster: &Cluster) -> Value {
    crate::explain::json(&["--endpoints", &cluster.members[0].endpoint()])
}

/// Ends the hang of a disk, and waits until `explain` finds every voter healthy again.
fn recover(cluster: &Cluster, delay: &SyncDelay) {
    delay.set(Duration::ZERO);
    eventually("healthy voters", Duration::from_secs(20), || {
        let report = explain(cluster);
        let quorum = &report["clusters"][0]["quorum"];
        let healthy = quorum["healthy"].as_array().map(|ids| ids.len() as u64);
        if healthy == quorum["voters"].as_u64() {
            Ok(())
        } else {
            Err(report["findings"].to_string())
        }
    });
}

/// Each disk begins to hang directly before the call, in an idle cluster.
#[test]
fn no_step_relies_on_a_voter_whose_disk_hangs() {
    let members = [".wal", ".wal", "/db"].map(|suffix| (Kind::Quorate, suffix));
    let Some((cluster, delays)) = start(&members) else {
        return report_skipped_test("membership_hung_voter", MISSING);
    };
    let ids = ids(&cluster);
    let leader = cluster.members[0].etcdctl();
    let follower = cluster.members[2].etcdctl();
    let url = format!("--peer-urls={UNUSED_URL}");

    // The log of the leader itself.
    delays[0].set(HANGS);
    let error = member_command(&follower, &["remove", &ids[1]]);
    recover(&cluster, &delays[0]);
    assert_documented(&error, VOTER_HANGS);
    assert!(error.contains(&format!("voter {} has", ids[0])), "{error}");
    move_leader(&cluster, 0);

    // The database of a follower, whose log advances.
    delays[2].set(HANGS);
    let error = member_command(&leader, &["remove", &ids[1]]);
    assert_documented(&error, VOTER_HANGS);
    let reason = format!("voter {} has a disk that hangs", ids[2]);
    assert!(error.contains(&reason), "{error}");
    let error = member_command(&leader, &["add", "more", &url]);
    assert_documented(&error, VOTER_HANGS);
    let error = member_command(&leader, &["update", &ids[1], &url]);
    assert_documented(&error, URLS);

    // A majority.
    delays[1].set(HANGS);
    let report = explain(&cluster);
    assert_eq!(report["clusters"][0]["can_commit"], false, "{report}");
    assert_eq!(report["findings"][0]["code"], "no_quorum", "{report}");
    let error = member_command(&leader, &["remove", &ids[2]]);
    assert!(error.contains("3 voters, 1 healthy, 2 needed"), "{error}");
    delays[1].set(Duration::ZERO);

    // The member whose disk hangs can be removed.
    eventually("the removal", Duration::from_secs(20), || {
        let result = member_command(&leader, &["remove", &ids[2]]);
        if result == "ok" { Ok(()) } else { Err(result) }
    });
    leader.ok(&["put", "still", "alive"]);
}

/// Only the syncs of the copy hang, so no commit is under way.
#[test]
fn a_disk_that_hangs_during_a_defragmentation_is_reported() {
    let Some((cluster, delays)) = start(&[(Kind::Quorate, "/db.tmp.0")]) else {
        return report_skipped_test("membership_hung_defragmentation", MISSING);
    };
    let etcdctl = cluster.members[0].etcdctl();
    delays[0].set(HANGS);
    let defragmented = etcdctl.run(&["defrag", "--command-timeout=1s"]);
    assert!(!defragmented.status.success());
    eventually("the report", Duration::from_secs(30), || {
        let status = crate::status_errors::errors(&cluster.members[0], &[]).concat();
        let is_reported = status.contains("its disk does not answer");
        is_reported.then_some(()).ok_or(status)
    });
    recover(&cluster, &delays[0]);
}

#[test]
fn a_learner_is_promoted_if_its_disk_is_slow_and_not_if_it_hangs() {
    let Some((mut cluster, _)) = start(&[(Kind::Quorate, ".wal")]) else {
        return report_skipped_test("membership_hung_learner", MISSING);
    };
    let leader = cluster.members[0].etcdctl();
    // The learner lacks less than a tenth of the log, also after some tests.
    for _ in 0..30 {
        leader.ok(&["put", "k", "v"]);
    }
    let dir = cluster.dir().to_owned();
    let learner = cluster.add_member(Kind::Quorate, &[]);
    let delay = SyncDelay::of(learner, ".wal", &dir);
    let url = format!("--peer-urls={}", learner.peer_url);
    leader.ok(&["member", "add", &learner.name, "--learner", &url]);
    learner.start();
    let id = id_of(&leader, &learner.peer_url);

    delay.set(HANGS);
    // `explain` finds it in an idle cluster.
    let report = explain(&cluster);
    assert_eq!(report["findings"][0]["code"], "member_error", "{report}");
    assert_eq!(report["findings"][0]["member"], id, "{report}");
    assert_documented(&member_command(&leader, &["promote", &id]), LEARNER_HANGS);

    recover(&cluster, &delay);
    delay.set(Duration::from_millis(300));
    // It may still be in the sync that hung.
    eventually("the promotion", Duration::from_secs(20), || {
        let result = member_command(&leader, &["promote", &id]);
        if result == "ok" { Ok(()) } else { Err(result) }
    });
}

#[test]
fn a_disk_that_hangs_is_found_under_an_etcd_leader_and_for_an_etcd_follower() {
    let members = [Kind::Etcd, Kind::Quorate, Kind::Quorate].map(|kind| (kind, ".wal"));
    let Some((cluster, delays)) = start(&members) else {
        return report_skipped_test("membership_hung_mixed", MISSING);
    };
    let ids = ids(&cluster);
    let etcd = cluster.members[0].etcdctl();
    let quorate = cluster.members[1].etcdctl();

    delays[2].set(HANGS);
    let error = member_command(&quorate, &["remove", &ids[0]]);
    assert_documented(&error, VOTER_HANGS);
    assert!(error.contains("3 voters, 2 healthy"), "{error}");

    // A member answers heartbeats only when the term is on its disk.
    recover(&cluster, &delays[2]);
    move_leader(&cluster, 1);
    cluster.members[2].etcdctl().ok(&["put", "new", "term"]);
    delays[2].set(HANGS);
    // The leader does not append the change, so the call times out.
    let output = etcd.run(&["--command-timeout=1s", "member", "remove", &ids[0]]);
    assert!(!output.status.success(), "{output:?}");
    let refusal = eventually("the refusal", Duration::from_secs(20), || {
        let log = cluster.members[1].log_text();
        let mut lines = log.lines().filter(|line| line.contains("\"as leader\""));
        let line = lines.find_map(|line| serde_json::from_str::<Value>(line).ok());
        line.ok_or(log)
    });
    let verdict = refusal["msg"].as_str().unwrap_or_default();
    let verdict = verdict.replacen("membership", "quorate", 1);
    assert_documented(&verdict, VOTER_HANGS);
}

/// As in etcd, although the leader makes the check.
#[test]
fn the_rule_of_the_called_member_applies() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("membership_called_rule", MISSING);
    };
    let no_check = "--strict-reconfig-check=false".to_owned();
    cluster.members[1].flags.push(no_check);
    cluster.start_all();
    let url = format!("--peer-urls={UNUSED_URL}");
    let add = ["add", "more", "--learner", &url];
    move_leader(&cluster, 1);
    cluster.members[2].kill();
    let strict = cluster.members[0].etcdctl();
    let lenient = cluster.members[1].etcdctl();
    assert_eq!(member_command(&strict, &add), "etcdserver: unhealthy cluster");
    move_leader(&cluster, 0);
    assert_eq!(member_command(&lenient, &add), "ok");
}
