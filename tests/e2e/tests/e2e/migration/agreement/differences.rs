//! The entries that releases of etcd apply differently from Quorate, with real members.

use api::authpb::Permission;
use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use pb::request_op::Request as Op;

use super::{Mixed, QUORATE};
use crate::api::calls::{delete, op, put, put_op, range, txn_op};
use crate::model::{Caller, ROLES, Request};

/// Prepares a cluster, and returns the request of a difference.
type Cause = fn(&mut Mixed) -> (Caller, Request);

/// Each cause with a release that has the difference, and a later one that does not.
const CASES: [(&str, Cause, &str, &str); 5] = [
    ("nested", nested_put_without_permission, "etcd-3.5.16", "etcd-3.5.30"),
    ("lease", put_with_a_shared_lease, "etcd-3.5.16", "etcd-3.5.30"),
    ("quota", nested_put_without_space, "etcd-3.5.30", "etcd-3.5.35"),
    ("alarm", deletion_without_permission_in_an_alarm, "etcd-3.5.35", "etcd-3.5.37"),
    ("range", put_with_a_compacted_range, "etcd-last-release", "etcd"),
];

/// An etcd member that receives the request splits the cluster only in the listed releases, and a
/// Quorate member never does.
pub(in crate::migration) fn send_each_to_both_programs() {
    for (name, cause, old, new) in CASES {
        for (release, verdict) in [(old, "differ"), (new, "equal")] {
            // The range is only removed by an etcd member that has not received it.
            let Some(mut mixed) = Mixed::start(&[QUORATE, release, release], true, &[]) else {
                return;
            };
            let (caller, request) = cause(&mut mixed);
            assert!(mixed.clients[0].call(caller, &request).is_err(), "{name}");
            mixed.verify("equal", &format!("{name}, sent to Quorate next to {release}"));
            let _ = mixed.clients[1].call(caller, &request);
            mixed.verify(verdict, &format!("{name}, sent to {release}"));
        }
    }
}

/// An upgrade does not change the log, so a learner still drops the write, until it receives a
/// database.
pub(in crate::migration) fn replay_a_write_from_before_an_upgrade() {
    let Some(mut mixed) = Mixed::start(&["etcd-3.5.16"], true, &[]) else {
        return;
    };
    let (caller, request) = put_with_a_shared_lease(&mut mixed);
    mixed.call(caller, request);
    let (code, text) = mixed.migrate(&["check"]);
    assert!(code == 3 && text.contains("blocker version_applies_differently"), "{text}");

    let restart = |mixed: &mut Mixed, snapshot_count: &str| {
        let member = &mut mixed.cluster.members[0];
        member.terminate();
        member.program = Some(testkit::tool("etcd-3.5.37").expect("it is built with 3.5.16"));
        member.set_flag("snapshot-count", snapshot_count);
        member.start();
    };
    restart(&mut mixed, "100000");
    let (code, text) = mixed.migrate(&["check"]);
    assert!(code == 0 && text.contains("warning log_replayed"), "{text}");
    let learner = mixed.add_learner(QUORATE);
    let report = mixed.verify("differ", "after the replay");
    assert_eq!(report["findings"][0]["code"], "revisions_differ");
    assert!(report["findings"][0]["next_step"].to_string().contains("--snapshot-count=1 "));

    mixed.cluster.members.pop();
    mixed.etcdctl().ok(&["member", "remove", &learner]);
    restart(&mut mixed, "1");
    restart(&mut mixed, "100000");
    std::fs::remove_dir_all(mixed.cluster.members[0].data_dir.with_file_name("m1")).expect("m1");
    mixed.add_learner(QUORATE);
    mixed.verify("equal", "after a snapshot");
}

fn txn(success: Vec<pb::RequestOp>) -> Request {
    Request::Txn(pb::TxnRequest { success, ..pb::TxnRequest::default() })
}

fn nested_put_without_permission(_: &mut Mixed) -> (Caller, Request) {
    (Caller::User, txn(vec![txn_op(vec![put_op("a", "")], Vec::new())]))
}

fn put_with_a_shared_lease(mixed: &mut Mixed) -> (Caller, Request) {
    let permission =
        Permission { perm_type: Type::Readwrite.into(), key: "a".into(), ..Permission::default() };
    mixed.call(Caller::Root, Request::Grant(ROLES[0], permission));
    mixed.clients[0].log_in();
    mixed.share_tokens();
    mixed.call(Caller::Root, Request::LeaseGrant(1));
    mixed.call(Caller::Root, Request::Put(pb::PutRequest { lease: 1, ..put("b", "") }));
    (Caller::User, txn(vec![op(Op::RequestPut(pb::PutRequest { lease: 1, ..put("a", "") }))]))
}

fn nested_put_without_space(mixed: &mut Mixed) -> (Caller, Request) {
    mixed.alarm(AlarmAction::Activate, pb::AlarmType::Nospace);
    (Caller::Root, txn(vec![txn_op(vec![put_op("a", "")], Vec::new())]))
}

fn deletion_without_permission_in_an_alarm(mixed: &mut Mixed) -> (Caller, Request) {
    mixed.call(Caller::Root, Request::Put(put("a", "")));
    mixed.alarm(AlarmAction::Activate, pb::AlarmType::Nospace);
    (Caller::User, Request::Delete(delete("a", "")))
}

fn put_with_a_compacted_range(mixed: &mut Mixed) -> (Caller, Request) {
    mixed.call(Caller::Root, Request::Put(put("a", "")));
    mixed.call(Caller::Root, Request::Compact(2));
    let old = pb::RangeRequest { revision: 1, ..range("a", "") };
    (Caller::Root, txn(vec![put_op("b", ""), op(Op::RequestRange(old))]))
}
