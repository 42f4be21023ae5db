//! The strict reconfiguration check in mixed clusters, with a leader of either program.

use std::time::Duration;

use testkit::{Cluster, Etcdctl, Kind, Spec, eventually, report_skipped_test, required_metric};

use super::{
    MISSING, UNUSED_URL, add_learner, assert_documented, check_documented, id_of, member_command,
    wait_connected,
};
use crate::leases::move_leader;

/// Rows of the document that these tests cover.
pub(super) const HANGS: &str = "promote a learner that hangs, two of five voters dead";
pub(super) const NOT_PROBED: &str =
    "promote a learner that a follower of an etcd leader has not probed yet";
pub(super) const JUST_BACK: &str = "add a voter while one of five has just restarted";

const FATAL: &str = "a crash of";

/// Two of the five voters run Quorate.
const ETCD: usize = 0;
const QUORATE: usize = 1;
const SECOND_DEAD: usize = 2;
const SECOND_QUORATE: usize = 3;
const DEAD: usize = 4;

fn five() -> Option<Cluster> {
    let mut kinds = vec![Kind::Etcd; 5];
    kinds[QUORATE] = Kind::Quorate;
    kinds[SECOND_QUORATE] = Kind::Quorate;
    let flags = Vec::new();
    let cluster = Cluster::start(&Spec { kinds, flags })?;
    wait_connected(&cluster);
    Some(cluster)
}

/// With one of five voters dead, etcd adds a voter although one more crash could then cost the
/// quorum. Quorate rejects it.
#[test]
fn in_a_mixed_cluster_quorate_checks_additions_and_removals_under_any_leader() {
    let Some(mut cluster) = five() else {
        return report_skipped_test("membership_mixed", MISSING);
    };
    let quorate = cluster.members[QUORATE].etcdctl();
    let etcd = cluster.members[ETCD].etcdctl();
    let url = format!("--peer-urls={UNUSED_URL}");
    let add = ["add", "more", &url];
    cluster.members[DEAD].kill();

    move_leader(&cluster, ETCD);
    // As a follower, Quorate uses its own view of the members, in which the dead one is unhealthy
    // once it has missed a probe.
    let error = member_command(&quorate, &add);
    assert!(error.contains("desc = quorate: add a voter: refused"), "{error}");
    assert!(error.contains("5 voters, 4 healthy, 3 needed, any one may crash"), "{error}");
    assert_log(&cluster, QUORATE, "as follower: the leader runs etcd");
    call_with_stale_digest(&cluster, SECOND_QUORATE);
    assert_checks_total(&cluster, SECOND_QUORATE, "refused", "expectation", false, 1);

    // A change that etcd accepts and Quorate would reject has the same effect on all members when
    // it is applied.
    assert_eq!(member_command(&etcd, &add), "ok");
    etcd.ok(&["put", "still", "alive"]);
    for index in [QUORATE, SECOND_QUORATE] {
        let list = |etcdctl: &Etcdctl| {
            etcdctl.json(&["member", "list", "--consistency=s"])["members"].clone()
        };
        let quorate = cluster.members[index].etcdctl();
        eventually("the same members", Duration::from_secs(5), || {
            let quorate = list(&quorate);
            let etcds = list(&etcd);
            (quorate == etcds).then_some(()).ok_or(format!("{quorate} and {etcds}"))
        });
        quorate.ok(&["put", "six", "voters"]);
    }
    assert_eq!(member_command(&etcd, &["remove", &id_of(&etcd, UNUSED_URL)]), "ok");

    move_leader(&cluster, QUORATE);
    // etcd allows the change and forwards the proposal; the Quorate leader does not append it.
    timed_out(&etcd, &["add", "more", &url]);
    let forwarded_by = id_of(&etcd, &cluster.members[ETCD].peer_url);
    assert_log(&cluster, QUORATE, &format!("\"forwarded-by\":\"{forwarded_by}\""));
    for forwarded in [false, true] {
        assert_checks_total(&cluster, QUORATE, "refused", "crashes_become_fatal", forwarded, 1);
    }

    // A restarted member counts as unhealthy for five more seconds.
    cluster.members[DEAD].spawn();
    let error = eventually("a recent connection", Duration::from_secs(20), || {
        let error = member_command(&quorate, &add);
        assert!(error.contains("quorate: add a voter: refused"), "{error}");
        let recent = error.contains("has been connected for");
        if recent { Ok(error) } else { Err(error) }
    });
    assert_documented(&error, JUST_BACK);

    // Safe changes succeed through etcd to a Quorate leader, and through Quorate to an etcd leader.
    cluster.members[DEAD].kill();
    let dead = id_of(&etcd, &cluster.members[DEAD].peer_url);
    assert_eq!(member_command(&etcd, &["remove", &dead]), "ok");
    move_leader(&cluster, SECOND_DEAD);
    assert_eq!(member_command(&quorate, &add), "ok");
    assert_eq!(member_command(&quorate, &["remove", &id_of(&quorate, UNUSED_URL)]), "ok");
}

/// In a healthy cluster a learner is promoted through either program. With two of five voters dead,
/// an etcd follower would promote it, and the Quorate leader rejects it.
#[test]
fn in_a_mixed_cluster_quorate_checks_promotions_under_any_leader() {
    let Some(mut cluster) = five() else {
        return report_skipped_test("membership_mixed_promotion", MISSING);
    };
    let quorate = cluster.members[QUORATE].etcdctl();
    let etcd = cluster.members[ETCD].etcdctl();

    // First through Quorate with an etcd leader, then through etcd with a Quorate leader.
    for (leader, contacted, kind) in [(ETCD, &quorate, Kind::Quorate), (QUORATE, &etcd, Kind::Etcd)]
    {
        move_leader(&cluster, leader);
        let learner = add_learner(&mut cluster, kind, &[], ETCD);
        let id = id_of(contacted, &cluster.members[learner].peer_url);
        promote(contacted, &id);
        assert_log(&cluster, QUORATE, &format!("promote {id}: allowed"));
        assert_eq!(member_command(&etcd, &["remove", &id]), "ok");
        // The next learner uses the same ports and directory.
        let mut gone = cluster.members.pop().expect("the learner was added");
        gone.kill();
        std::fs::remove_dir_all(&gone.data_dir).expect("the test's own directory");
    }
    // The etcd follower has forwarded an addition and a removal.
    assert_checks_total(&cluster, QUORATE, "allowed", "", true, 2);

    let learner = add_learner(&mut cluster, Kind::Quorate, &[], ETCD);
    let id = id_of(&quorate, &cluster.members[learner].peer_url);
    // Wait until the learner has the log, because the promotion must fail only because of the dead
    // voters.
    wait_in_sync(&cluster, learner);
    for dead in [SECOND_DEAD, DEAD] {
        cluster.members[dead].kill();
    }
    move_leader(&cluster, QUORATE);
    let error =
        eventually("a rejection because of the dead voters", Duration::from_secs(20), || {
            let error = member_command(&quorate, &["promote", &id]);
            assert_ne!(error, "ok");
            if error.contains(FATAL) { Ok(error) } else { Err(error) }
        });
    assert!(error.contains("5 voters, 3 healthy, 3 needed"), "{error}");
    let before = checks_total(&cluster, QUORATE, "refused", "crashes_become_fatal", false);
    let output = etcd.run(&["--command-timeout=2s", "member", "promote", &id]);
    assert!(!output.status.success(), "the leader accepted the promotion");
    // The call arrived on the peer port and was checked by the leader like any other.
    let after = checks_total(&cluster, QUORATE, "refused", "crashes_become_fatal", false);
    assert!(after > before, "{before} before, {after} after");
    assert_log(&cluster, QUORATE, "as leader");

    // A paused learner is still connected.
    cluster.members[learner].pause();
    let error = eventually("detection of the paused learner", Duration::from_secs(20), || {
        let error = member_command(&quorate, &["promote", &id]);
        assert_ne!(error, "ok");
        let silent = error.contains("last sent a message");
        if silent { Ok(error) } else { Err(error) }
    });
    assert_documented(&error, HANGS);
}

/// Requests the promotion until the learner has enough of the log.
fn promote(etcdctl: &Etcdctl, id: &str) {
    eventually("the promotion", Duration::from_secs(20), || {
        let error = member_command(etcdctl, &["promote", id]);
        let early =
            error.ends_with("in sync with leader") || check_documented(&error, NOT_PROBED).is_ok();
        match error.as_str() {
            "ok" => Ok(()),
            _ if early => Err(error),
            _ => panic!("{error}"),
        }
    });
}

fn wait_in_sync(cluster: &Cluster, learner: usize) {
    let applied = |index: usize| {
        let json = cluster.members[index].etcdctl().json(&["endpoint", "status"]);
        json[0]["Status"]["raftAppliedIndex"].as_u64().unwrap_or(0)
    };
    eventually("the learner's log", Duration::from_secs(20), || {
        let has = applied(learner);
        let all = applied(QUORATE);
        (has == all).then_some(()).ok_or(format!("{has} of {all}"))
    });
}

/// Sends a call that expects another membership.
fn call_with_stale_digest(cluster: &Cluster, index: usize) {
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    let error =
        runtime.block_on(super::digest::add_expecting(&cluster.members[index], "0123456789abcdef"));
    let error = error.expect_err("the expected membership is stale");
    assert_eq!(error.code(), tonic::Code::FailedPrecondition, "{error:?}");
    assert_documented(error.message(), "an expected membership that differs");
}

/// Runs a change through etcd that the leader does not append, so that the call times out.
fn timed_out(etcdctl: &Etcdctl, arguments: &[&str]) {
    let output = etcdctl.run(&[&["--command-timeout=2s", "member"], arguments].concat());
    let error = String::from_utf8_lossy(&output.stderr);
    // The timeout of etcdctl or that of etcd, whichever expires first.
    let timed_out = ["context deadline exceeded", "etcdserver: request timed out"];
    assert!(timed_out.iter().any(|text| error.contains(text)), "{error}");
}

fn checks_total(
    cluster: &Cluster,
    index: usize,
    answer: &str,
    reason: &str,
    forwarded: bool,
) -> u64 {
    let name = format!(
        "quorate_membership_checks_total{{answer=\"{answer}\",reason=\"{reason}\",forwarded=\"{forwarded}\"}}"
    );
    required_metric(&cluster.members[index].endpoint(), &name) as u64
}

fn assert_checks_total(
    cluster: &Cluster,
    index: usize,
    answer: &str,
    reason: &str,
    forwarded: bool,
    expected: u64,
) {
    let counted = checks_total(cluster, index, answer, reason, forwarded);
    assert_eq!(counted, expected, "{answer} {reason} {forwarded}");
}

fn assert_log(cluster: &Cluster, index: usize, text: &str) {
    let log = cluster.members[index].log_text();
    assert!(log.contains(text), "{text:?} is not in the log:\n{log}");
}
