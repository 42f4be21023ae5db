//! The model of operations on keys. A single range, put or delete is a transaction with one.
//!
//! It has the options that the workloads use. The model in `tests/e2e` has all options and the
//! invalid requests, and is compared with etcd.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::rc::Rc;

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, TargetUnion};
use api::etcdserverpb::range_request::SortTarget;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::response_op::Response;
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};

use super::{Model, Pairs, Revision, State};
use crate::calls::{Request, contains, ops};

/// Works on a copy of the pairs, so a failure leaves nothing behind.
pub(super) struct Transaction<'a> {
    model: &'a Model,
    state: &'a State,
    pairs: Cow<'a, Pairs>,
    events: Vec<Event>,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(model: &'a Model, state: &'a State) -> Transaction<'a> {
        let pairs = Cow::Borrowed(&model.at(state.revision).pairs);
        Transaction { model, state, pairs, events: Vec::new() }
    }

    /// Executes an operation. Its response has no headers.
    pub(super) fn run(&mut self, op: &Op) -> Result<Response, Error> {
        Ok(match op {
            Op::RequestRange(range) => Response::ResponseRange(self.range(range)?),
            Op::RequestPut(put) => Response::ResponsePut(self.put(put)?),
            Op::RequestDeleteRange(delete) => {
                let deleted =
                    self.delete_where(|kv| contains(&delete.key, &delete.range_end, &kv.key));
                Response::ResponseDeleteRange(pb::DeleteRangeResponse {
                    header: None,
                    deleted: deleted.len() as i64,
                    prev_kvs: if delete.prev_kv { deleted } else { Vec::new() },
                })
            }
            Op::RequestTxn(txn) => Response::ResponseTxn(self.txn(txn)?),
        })
    }

    /// Deletes pairs in the order of their keys, and returns them.
    pub(super) fn delete_where(&mut self, is_chosen: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let chosen = self.pairs.values().filter(|kv| is_chosen(kv));
        let deleted: Vec<KeyValue> = chosen.map(|kv| KeyValue::clone(kv)).collect();
        for kv in &deleted {
            self.pairs.to_mut().remove(&kv.key);
            let mod_revision = self.state.revision + 1;
            self.events.push(Event {
                r#type: EventType::Delete.into(),
                kv: Some(KeyValue { key: kv.key.clone(), mod_revision, ..KeyValue::default() }),
                prev_kv: Some(kv.clone()),
            });
        }
        deleted
    }

    /// The next revision, if any key has changed.
    pub(super) fn end(self) -> Option<Revision> {
        let has_changes = !self.events.is_empty();
        has_changes.then(|| Revision { pairs: self.pairs.into_owned(), events: self.events })
    }

    fn range(&self, range: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        let pairs = match range.revision {
            0 => &*self.pairs,
            revision if revision > self.state.revision => return Err(Error::FutureRevision),
            revision if revision < self.state.compacted => return Err(Error::Compacted),
            revision => &self.model.at(revision).pairs,
        };
        let mut found = inside(pairs, &range.key, &range.range_end);
        let count = found.len();
        if range.count_only {
            found.clear();
        }
        if range.sort_target() == SortTarget::Create {
            found.sort_by_key(|kv| kv.create_revision);
        }
        let limit = if range.limit > 0 { range.limit as usize } else { usize::MAX };
        Ok(pb::RangeResponse {
            header: None,
            more: found.len() > limit,
            kvs: found.into_iter().take(limit).cloned().collect(),
            count: count as i64,
        })
    }

    fn put(&mut self, put: &pb::PutRequest) -> Result<pb::PutResponse, Error> {
        if put.lease != 0 && !self.state.leases.contains(&put.lease) {
            return Err(Error::LeaseNotFound);
        }
        let prior = self.pairs.get(&put.key).map(|kv| KeyValue::clone(kv));
        if put.ignore_lease && prior.is_none() {
            return Err(Error::KeyNotFound);
        }
        let revision = self.state.revision + 1;
        let mut kv = prior.clone().unwrap_or(KeyValue {
            key: put.key.clone(),
            create_revision: revision,
            ..KeyValue::default()
        });
        kv.mod_revision = revision;
        kv.version += 1;
        kv.value = put.value.clone();
        if !put.ignore_lease {
            kv.lease = put.lease;
        }
        self.pairs.to_mut().insert(put.key.clone(), Rc::new(kv.clone()));
        let prev_kv = prior.clone();
        self.events.push(Event { r#type: EventType::Put.into(), kv: Some(kv), prev_kv });
        Ok(pb::PutResponse { header: None, prev_kv: prior.filter(|_| put.prev_kv) })
    }

    /// As in etcd, the comparisons of all levels see the pairs from before the transaction.
    fn txn(&mut self, txn: &pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        let before = &self.model.at(self.state.revision).pairs;
        let succeeded = txn.compare.iter().all(|compare| holds(compare, before));
        let mut responses = Vec::new();
        for op in ops(if succeeded { &txn.success } else { &txn.failure }) {
            responses.push(pb::ResponseOp { response: Some(self.run(op)?) });
        }
        Ok(pb::TxnResponse { header: None, succeeded, responses })
    }
}

/// Whether the alarm NOSPACE rejects a request: a put in any branch suffices.
pub(super) fn needs_space(request: &Request) -> bool {
    match request {
        Request::Kv(op) => has_put(op),
        Request::LeaseGrant { .. } => true,
        _ => false,
    }
}

fn has_put(op: &Op) -> bool {
    match op {
        Op::RequestPut(_) => true,
        Op::RequestTxn(txn) => ops(&txn.success).chain(ops(&txn.failure)).any(has_put),
        Op::RequestRange(_) | Op::RequestDeleteRange(_) => false,
    }
}

fn inside<'p>(pairs: &'p Pairs, begin: &[u8], end: &[u8]) -> Vec<&'p KeyValue> {
    pairs.values().map(Rc::as_ref).filter(|kv| contains(begin, end, &kv.key)).collect()
}

/// A comparison must hold for all keys of its range. Without a key, none of the value holds, and
/// all numbers are 0.
fn holds(compare: &pb::Compare, pairs: &Pairs) -> bool {
    let operand = compare.target_union.as_ref().expect("the workloads set an operand");
    let missing = KeyValue::default();
    let mut compared = inside(pairs, &compare.key, &compare.range_end);
    if compared.is_empty() {
        if matches!(operand, TargetUnion::Value(_)) {
            return false;
        }
        compared.push(&missing);
    }
    compared.iter().all(|kv| {
        let order = match operand {
            TargetUnion::Version(version) => kv.version.cmp(version),
            TargetUnion::CreateRevision(revision) => kv.create_revision.cmp(revision),
            TargetUnion::ModRevision(revision) => kv.mod_revision.cmp(revision),
            TargetUnion::Value(value) => kv.value.cmp(value),
            TargetUnion::Lease(lease) => kv.lease.cmp(lease),
        };
        match compare.result() {
            CompareResult::Equal => order == Ordering::Equal,
            CompareResult::NotEqual => order != Ordering::Equal,
            CompareResult::Greater => order == Ordering::Greater,
            CompareResult::Less => order == Ordering::Less,
        }
    })
}
