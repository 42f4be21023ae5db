//! Members with the same history raise no CORRUPT alarm, whether Quorate or etcd checks.

use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use super::{MISSING, PATIENCE, PAUSING, hash_kv, overwrite, until_logged};
use crate::membership::id_of;

const QUORATE: usize = 0;
const ETCD: usize = 1;
const CHECKED: &str = "finished peer corruption check";

/// A cluster of two members that Quorate leads. The compactions of the member `slow` never finish.
fn mixed(slow: Option<usize>) -> Option<Cluster> {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd], flags: Vec::new() };
    let mut cluster = Cluster::prepare(&spec.flag("--corrupt-check-time=100ms"))?;
    if let Some(slow) = slow {
        let flags = &mut cluster.members[slow].flags;
        flags.extend(PAUSING.map(str::to_owned));
    }
    cluster.start_all();
    lead(&cluster, QUORATE);
    Some(cluster)
}

fn lead(cluster: &Cluster, leader: usize) {
    let id = id_of(&cluster.etcdctl(), &cluster.members[leader].peer_url);
    eventually("the transfer of the leadership", PATIENCE, || {
        let current = cluster.leader();
        if current == leader {
            return Ok(());
        }
        let etcdctl = cluster.members[current].etcdctl();
        Err(format!("{:?}", etcdctl.run(&["move-leader", &id])))
    });
}

/// Waits for whole checks by this member.
fn assert_no_alarm(cluster: &Cluster, leader: usize) {
    lead(cluster, leader);
    let member = &cluster.members[leader];
    let before = member.log_text().matches(CHECKED).count();
    until_logged(member, CHECKED, before + 3);
    assert_eq!(cluster.etcdctl().ok(&["alarm", "list"]), "");
}

#[test]
fn a_compaction_at_revision_0_changes_no_hash_and_raises_no_alarm() {
    let Some(cluster) = mixed(None) else {
        return report_skipped_test("compaction_at_0", MISSING);
    };
    let quorate = &cluster.members[QUORATE];
    let etcd = &cluster.members[ETCD];
    overwrite(quorate, "a", 1, 1);
    let hash = hash_kv(quorate, 0)["hash"].clone();
    quorate.etcdctl().ok(&["compact", "--physical", "0"]);
    etcd.etcdctl().ok(&["get", "a"]);
    assert_eq!(hash_kv(etcd, 0)["compact_revision"], -1);

    // etcd proposes it, and then takes the hash of that compaction for its current one.
    etcd.etcdctl().ok(&["compact", "--physical", "0"]);
    until_logged(quorate, super::FINISHED, 1);
    assert_eq!(hash_kv(quorate, 0)["hash"], hash);
    assert!(!quorate.etcdctl().run(&["compact", "0"]).status.success());
    assert_no_alarm(&cluster, QUORATE);
    assert_no_alarm(&cluster, ETCD);
}

#[test]
fn a_slow_compaction_of_a_store_without_keys_raises_no_alarm() {
    for (slow, leader) in [(ETCD, QUORATE), (QUORATE, ETCD)] {
        let Some(cluster) = mixed(Some(slow)) else {
            return report_skipped_test("slow_compaction", MISSING);
        };
        let member = &cluster.members[leader];
        let revision = overwrite(member, "k", 1, 10).to_string();
        member.etcdctl().ok(&["del", "k"]);
        member.etcdctl().ok(&["compact", "--physical", &revision]);
        assert_no_alarm(&cluster, leader);
    }
}

#[test]
fn a_compaction_at_the_deletion_of_the_last_key_stores_the_hash_of_etcd() {
    let Some(cluster) = mixed(None) else {
        return report_skipped_test("compaction_without_keys", MISSING);
    };
    let etcdctl = cluster.etcdctl();
    let put = overwrite(&cluster.members[QUORATE], "k", 1, 1);
    etcdctl.ok(&["del", "k"]);
    for (number, revision) in [put, put + 1].into_iter().enumerate() {
        etcdctl.ok(&["compact", &revision.to_string()]);
        until_logged(&cluster.members[QUORATE], super::FINISHED, number + 1);
        until_logged(&cluster.members[ETCD], "storing new hash", number + 1);
        // etcd's next compaction stores a hash only if this one is committed.
        cluster.members[ETCD].etcdctl().ok(&["defrag"]);
    }
    let [ours, theirs] = [QUORATE, ETCD].map(|index| hash_kv(&cluster.members[index], put + 1));
    assert_eq!(ours["compact_revision"], put);
    assert_eq!(ours["hash"], theirs["hash"], "{ours} {theirs}");
    assert_no_alarm(&cluster, QUORATE);
}
