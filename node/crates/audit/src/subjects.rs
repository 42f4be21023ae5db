//! The subject of each kind of request. The table of methods names one of these functions in every row.

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use api::etcdserverpb::request_op::Request;
use api::v3electionpb::LeaderKey;
use bytes::Bytes;

use crate::subject::{Operation, Selection, Step, Subject, Verb};

/// The keys that `etcdctl endpoint health` and the operator read to test a member.
const PROBED_KEYS: [&[u8]; 2] = [b"health", b"quorate-operator"];

/// A call that changes nothing and returns no keys: it gets a line only if it is denied.
pub fn only_denials() -> Subject {
    Subject::default()
}

/// A call that gets a line under every policy.
pub fn always() -> Subject {
    Subject { selection: Selection::Always, ..Subject::default() }
}

/// A call that returns names of keys, which its request does not show.
pub fn any_keys() -> Subject {
    Subject { selection: Selection::WithReads, ..Subject::default() }
}

/// `Snapshot`
pub fn snapshot() -> Subject {
    Subject { selection: Selection::Snapshot, ..Subject::default() }
}

/// `Range` and `RangeStream`
pub fn range(request: &pb::RangeRequest) -> Subject {
    let is_essential = request.range_end.is_empty() && PROBED_KEYS.contains(&&request.key[..]);
    Subject { is_essential, ..single(operation(Verb::Get, &request.key, &request.range_end)) }
}

/// `Put`
pub fn put(request: &pb::PutRequest) -> Subject {
    single(of_put(request))
}

/// `DeleteRange`
pub fn delete_range(request: &pb::DeleteRangeRequest) -> Subject {
    single(of_delete(request))
}

/// `Txn`
pub fn txn(request: &pb::TxnRequest) -> Subject {
    let mut steps = Vec::with_capacity(request.compare.len() + 1);
    add_txn(&mut steps, request);
    Subject { steps, ..Subject::default() }
}

/// The creation of a watch.
pub fn watch(request: &pb::WatchCreateRequest) -> Subject {
    let key = if request.key.is_empty() { &Bytes::from_static(&[0]) } else { &request.key };
    single(operation(Verb::Watch, key, &request.range_end))
}

/// The deletion of single keys by `Unlock`, by an abandoned lock, or by the end of a lease.
pub fn deletion(keys: &[Bytes]) -> Subject {
    let step = |key| Step::Operation(operation(Verb::Delete, key, &Bytes::new()));
    Subject { steps: keys.iter().map(step).collect(), ..Subject::default() }
}

/// The grant or the revocation of a lease. A key can be attached to it until that is applied.
pub fn lease(id: i64) -> Subject {
    Subject { selection: Selection::WithWrites, lease: id, ..Subject::default() }
}

/// `LeaseTimeToLive`
pub fn time_to_live(request: &pb::LeaseTimeToLiveRequest) -> Subject {
    let subject = if request.keys { any_keys() } else { only_denials() };
    subject.of_lease(request.id)
}

/// `Lock` and `Campaign`
pub fn lock(name: &[u8], lease: i64) -> Subject {
    Subject { waits: true, ..single(Operation { lease, ..of_contenders(Verb::Lock, name) }) }
}

/// `Leader` and `Observe`
pub fn election(name: &[u8]) -> Subject {
    single(of_contenders(Verb::Get, name))
}

/// `Proclaim`
pub fn proclaim(leader: Option<&LeaderKey>) -> Subject {
    leader.map_or_else(only_denials, |leader| {
        let put = operation(Verb::Put, &leader.key, &Bytes::new());
        single(Operation { lease: leader.lease, ..put })
    })
}

/// `Resign`
pub fn resign(leader: Option<&LeaderKey>) -> Subject {
    leader.map_or_else(only_denials, |leader| deletion(std::slice::from_ref(&leader.key)))
}

/// `Compact`
pub fn compaction(request: &pb::CompactionRequest) -> Subject {
    always().with("compact_revision", request.revision.to_string())
}

/// `Alarm`
pub fn alarm(request: &pb::AlarmRequest) -> Subject {
    if request.action() == AlarmAction::Get {
        return only_denials();
    }
    let subject = member(request.member_id, &[]).with("action", request.action().as_str_name());
    subject.with("alarm", request.alarm().as_str_name())
}

/// `Downgrade`
pub fn downgrade(request: &pb::DowngradeRequest) -> Subject {
    let is_check = request.action() == DowngradeAction::Validate;
    let subject = if is_check { only_denials() } else { always() };
    subject.with("action", request.action().as_str_name()).with("version", &request.version)
}

/// A change of the member with this ID, which is 0 for one that is to be added.
pub fn member(id: u64, peer_urls: &[String]) -> Subject {
    let mut subject = always();
    if id != 0 {
        subject = subject.with("target_member", format!("{id:x}"));
    }
    if !peer_urls.is_empty() {
        // The URLs are not validated yet, and could have a password before the host.
        let urls = peer_urls.iter().filter_map(|url| url.rsplit('@').next());
        subject = subject.with("peer_urls", urls.collect::<Vec<_>>().join(","));
    }
    subject
}

/// A change of a user.
pub fn user(name: &str) -> Subject {
    always().with("target_user", name)
}

/// A change of a role.
pub fn role(name: &str) -> Subject {
    always().with("role", name)
}

/// `RoleGrantPermission`
pub fn grant(request: &pb::AuthRoleGrantPermissionRequest) -> Subject {
    let Some(granted) = &request.perm else {
        return role(&request.name);
    };
    permission(&request.name, &granted.key, &granted.range_end)
        .with("permission", granted.perm_type().as_str_name())
}

/// A change of the permission of a role for a range.
pub fn permission(name: &str, key: &Bytes, end: &Bytes) -> Subject {
    Subject { steps: vec![Step::Operation(operation(Verb::Permission, key, end))], ..role(name) }
}

/// The depth of the recursion is limited by the decoder of requests.
fn add_txn(steps: &mut Vec<Step>, request: &pb::TxnRequest) {
    for compare in &request.compare {
        steps.push(Step::Operation(operation(Verb::Compare, &compare.key, &compare.range_end)));
    }
    steps.push(Step::Txn { success: branch(&request.success), failure: branch(&request.failure) });
}

fn branch(requests: &[pb::RequestOp]) -> Vec<Step> {
    let mut steps = Vec::with_capacity(requests.len());
    for request in requests.iter().filter_map(|request| request.request.as_ref()) {
        match request {
            Request::RequestRange(range) => {
                steps.push(Step::Operation(operation(Verb::Get, &range.key, &range.range_end)));
            }
            Request::RequestPut(put) => steps.push(Step::Operation(of_put(put))),
            Request::RequestDeleteRange(delete) => steps.push(Step::Operation(of_delete(delete))),
            Request::RequestTxn(nested) => add_txn(&mut steps, nested),
        }
    }
    steps
}

fn of_put(request: &pb::PutRequest) -> Operation {
    let put = operation(Verb::Put, &request.key, &Bytes::new());
    Operation { lease: request.lease, returns_values: request.prev_kv, ..put }
}

fn of_delete(request: &pb::DeleteRangeRequest) -> Operation {
    let delete = operation(Verb::Delete, &request.key, &request.range_end);
    Operation { returns_values: request.prev_kv, ..delete }
}

/// An operation on all keys of a lock or an election.
fn of_contenders(verb: Verb, name: &[u8]) -> Operation {
    operation(verb, &[name, b"/"].concat().into(), &[name, b"0"].concat().into())
}

fn operation(verb: Verb, key: &Bytes, end: &Bytes) -> Operation {
    Operation { verb, key: key.clone(), end: end.clone(), lease: 0, returns_values: false }
}

fn single(operation: Operation) -> Subject {
    Subject { steps: vec![Step::Operation(operation)], ..Subject::default() }
}
