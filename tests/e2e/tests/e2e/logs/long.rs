//! The counted messages that need a history of many seconds; see `history.rs`. Only `make more` runs
//! this module.

use testkit::{Cluster, Spec, report_skipped_test};

use super::history::{all_lines, compare, loss_of_quorum, start, wait_logged, with_message};
use super::{MISSING, on_both};

const READ_TIMEOUT: &str =
    "timed out waiting for read index response (local node might have slow network)";
const UNHEALTHY: &str = "prober detected unhealthy status";
const MISMATCH: [&str; 2] = [
    "request cluster ID mismatch",
    "request sent was ignored by remote peer due to cluster ID mismatch",
];

#[test]
fn a_long_stall_and_another_cluster_leave_the_messages_of_etcd() {
    let run = |kind| {
        let mut cluster = start(kind)?;
        loss_of_quorum(&cluster, READ_TIMEOUT);
        let foreign = &mut cluster.members[2];
        foreign.kill();
        wait_logged(&cluster, UNHEALTHY);

        // A member of another cluster takes over the peer URL.
        let foreign = &mut cluster.members[2];
        std::fs::remove_dir_all(&foreign.data_dir).expect("the directory exists");
        let alone = format!("--initial-cluster={}={}", foreign.name, foreign.peer_url);
        foreign.flags.push(alone);
        foreign.start();
        for message in MISMATCH {
            wait_logged(&cluster, message);
        }
        Some(all_lines(&cluster))
    };
    let Some((etcd, quorate)) = on_both(run) else {
        return report_skipped_test("long_log_history", MISSING);
    };
    compare(&[READ_TIMEOUT, UNHEALTHY], &etcd, &quorate);
    compare(&MISMATCH, &etcd, &quorate);
    let drifts = with_message(&quorate, "prober found high clock drift");
    assert_eq!(drifts.count(), 0);
}

#[test]
fn an_automatic_compaction_is_logged_like_by_etcd() {
    const COMPLETED: &str = "completed auto periodic compaction";
    let run = |kind| {
        let cluster = Cluster::start(&Spec::of(kind, 1).flag("--auto-compaction-retention=2s"))?;
        cluster.etcdctl().ok(&["put", "k", "v"]);
        wait_logged(&cluster, COMPLETED);
        Some(all_lines(&cluster))
    };
    let Some((etcd, quorate)) = on_both(run) else {
        return report_skipped_test("log_of_auto_compaction", MISSING);
    };
    compare(&[COMPLETED], &etcd, &quorate);
}
