//! The keys of a lock, and the requests that read and write them.

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::mvccpb::KeyValue;
use api::v3electionpb::LeaderKey;
use bytes::Bytes;

/// The range of all keys of a lock. As in etcd, that of `a` includes the keys of `a/b`.
#[derive(Clone)]
pub(crate) struct Prefix {
    pub key: Bytes,
    pub end: Bytes,
}

/// A lease that contends for a lock.
pub(super) struct Contender {
    pub prefix: Prefix,
    pub key: Bytes,
    pub lease: i64,
    /// Only `Campaign` has one.
    pub value: Option<Bytes>,
}

/// The result of [`Contender::enqueue`].
pub(super) struct Enqueued<'a> {
    /// The key, unless the transaction has created it.
    pub existing: Option<&'a KeyValue>,
    /// The number of keys of the lock, including this one.
    pub keys: i64,
}

impl Prefix {
    /// The prefix of the lock or election with this name.
    pub(crate) fn of(name: &[u8]) -> Self {
        Self { key: [name, b"/"].concat().into(), end: [name, &[b'/' + 1]].concat().into() }
    }

    /// Reads the key that holds the lock, with its value.
    pub(crate) fn oldest(&self) -> pb::RangeRequest {
        pb::RangeRequest {
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Ascend.into(),
            limit: 1,
            ..self.range()
        }
    }

    /// Counts the keys, which the index does without visiting them.
    pub(super) fn count(&self) -> pb::RangeRequest {
        pb::RangeRequest { count_only: true, ..self.range() }
    }

    /// Reads all keys as this member has them, without values.
    pub(super) fn keys(&self) -> pb::RangeRequest {
        pb::RangeRequest { keys_only: true, serializable: true, ..self.range() }
    }

    /// Reads one of the [`keys`](Self::keys) that are older than a revision above 1.
    pub(super) fn created_before(&self, revision: i64) -> pb::RangeRequest {
        pb::RangeRequest { max_create_revision: revision - 1, limit: 1, ..self.keys() }
    }

    fn range(&self) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.key.clone(),
            range_end: self.end.clone(),
            ..Default::default()
        }
    }
}

impl Contender {
    /// The contender of `lease` for the lock `name`.
    pub(super) fn new(name: &[u8], lease: i64, value: Option<Bytes>) -> Self {
        // Go prints a negative number with a sign.
        let sign = if lease < 0 { "-" } else { "" };
        let suffix = format!("/{sign}{:x}", lease.unsigned_abs());
        Self {
            prefix: Prefix::of(name),
            key: [name, suffix.as_bytes()].concat().into(),
            lease,
            value,
        }
    }

    /// Creates the key or reads it, and counts the keys of the lock. Because of the count, the user
    /// needs the permission to read all of them.
    pub(super) fn enqueue(&self) -> pb::TxnRequest {
        let value = self.value.clone().unwrap_or_default();
        let get = pb::RangeRequest { key: self.key.clone(), ..Default::default() };
        let count = op(Request::RequestRange(self.prefix.count()));
        pb::TxnRequest {
            compare: vec![created_at(&self.key, 0)],
            success: vec![op(put(&self.key, value, self.lease)), count.clone()],
            failure: vec![op(Request::RequestRange(get)), count],
        }
    }

    /// Gives the key a new mod revision, and optionally a new value, if it has not changed.
    pub(super) fn rewrite(&self, modified: i64, value: Option<&Bytes>) -> pb::TxnRequest {
        let request = match value {
            Some(value) => put(&self.key, value.clone(), self.lease),
            None => touch(&self.key),
        };
        only_if(modified_at(&self.key, modified), request)
    }

    /// Gives the key a new mod revision, if it has not been deleted.
    pub(super) fn reclaim(&self, created: i64) -> pb::TxnRequest {
        only_if(created_at(&self.key, created), touch(&self.key))
    }

    /// Deletes the key, if it has not changed.
    pub(super) fn withdraw(&self, modified: i64) -> pb::TxnRequest {
        only_if(modified_at(&self.key, modified), delete(&self.key))
    }

    /// Deletes the key, if it has not changed and does not hold the lock.
    pub(super) fn withdraw_unless_oldest(&self, created: i64, modified: i64) -> pb::TxnRequest {
        // The comparison of a range holds if it holds for each key.
        let is_oldest = pb::Compare {
            range_end: self.prefix.end.clone(),
            result: CompareResult::Greater.into(),
            ..created_at(&self.prefix.key, created - 1)
        };
        let unless_oldest = pb::TxnRequest {
            compare: vec![is_oldest],
            success: Vec::new(),
            failure: vec![op(delete(&self.key))],
        };
        only_if(modified_at(&self.key, modified), Request::RequestTxn(unless_oldest))
    }
}

/// Whether [`Contender::withdraw`] or [`Contender::withdraw_unless_oldest`] has deleted the key.
pub(super) fn is_withdrawn(response: &pb::TxnResponse) -> bool {
    match response.responses.first().and_then(|first| first.response.as_ref()) {
        Some(Response::ResponseTxn(nested)) => !nested.succeeded,
        _ => response.succeeded,
    }
}

impl<'a> From<&'a pb::TxnResponse> for Enqueued<'a> {
    fn from(response: &'a pb::TxnResponse) -> Self {
        let range = |index: usize| match &response.responses.get(index)?.response {
            Some(Response::ResponseRange(range)) => Some(range),
            _ => None,
        };
        Self {
            existing: range(0).and_then(|range| range.kvs.first()),
            keys: range(1).map_or(0, |range| range.count),
        }
    }
}

/// The transaction of `Proclaim`.
pub(crate) fn proclaim(leader: LeaderKey, value: Bytes) -> pb::TxnRequest {
    let request = put(&leader.key, value, leader.lease);
    only_if(created_at(&leader.key, leader.rev), request)
}

/// The transaction of `Resign`.
pub(crate) fn resign(leader: LeaderKey) -> pb::TxnRequest {
    only_if(created_at(&leader.key, leader.rev), delete(&leader.key))
}

fn only_if(compare: pb::Compare, request: Request) -> pb::TxnRequest {
    pb::TxnRequest { compare: vec![compare], success: vec![op(request)], failure: Vec::new() }
}

fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

fn modified_at(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        key: key.clone(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    }
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest { key: key.clone(), value, lease, ..Default::default() })
}

fn touch(key: &Bytes) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.clone(),
        ignore_value: true,
        ignore_lease: true,
        ..Default::default()
    })
}

fn delete(key: &Bytes) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() })
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}
