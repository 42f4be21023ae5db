//! The model of operations on keys. A single range, put or delete is a transaction with one.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use api::Error;
use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use pb::compare::{CompareResult, TargetUnion};
use pb::request_op::Request as Op;
use pb::response_op::Response;

use super::deviations::Deviation;
use super::request::{Caller, contains};
use super::store::{Model, Pairs, Revision};

/// A request that is being executed on a copy of the newest revision.
pub(super) struct Txn<'a> {
    model: &'a mut Model,
    caller: Caller,
    next: Revision,
    errors: Vec<Error>,
}

/// How two operations "modify the same key several times within one txn". Deletes may overlap,
/// because only the first one modifies the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Conflict {
    Plain,
    /// The delete is in a later nested transaction than the put.
    LaterSibling,
    /// In addition to one of the others: the range of the delete has no end.
    OpenDelete,
}

impl Txn<'_> {
    /// Returns the response and the next revision, or all errors: "an operation either completes
    /// entirely or not at all".
    pub(super) fn execute(
        model: &mut Model,
        caller: Caller,
        op: &Op,
        seen: Option<&Response>,
    ) -> Result<(Response, Revision), Vec<Error>> {
        let mut txn = Txn { next: model.next_revision(), model, caller, errors: Vec::new() };
        txn.check(op);
        if let Op::RequestTxn(request) = op {
            txn.check_conflicts(request);
        }
        if txn.errors.is_empty() {
            let response = txn.run(op, seen);
            if txn.errors.is_empty() {
                return Ok((response, txn.next));
            }
        }
        Err(txn.errors)
    }

    /// Checks arguments and permissions. Undocumented: also in the branch that is not chosen.
    fn check(&mut self, op: &Op) {
        match op {
            Op::RequestRange(range) => self.access(Type::Read, &range.key, &range.range_end),
            Op::RequestPut(put) => {
                self.access(Type::Write, &put.key, b"");
                if put.prev_kv {
                    self.access(Type::Read, &put.key, b"");
                }
                let lease = self.model.check_lease(self.caller, Type::Write, put.lease);
                self.errors.extend(lease.err());
                self.reject_if(put.ignore_value && !put.value.is_empty(), Error::ValueProvided);
                self.reject_if(put.ignore_lease && put.lease != 0, Error::LeaseProvided);
            }
            Op::RequestDeleteRange(delete) => {
                self.access(Type::Write, &delete.key, &delete.range_end);
                if delete.prev_kv {
                    self.access(Type::Read, &delete.key, &delete.range_end);
                }
            }
            Op::RequestTxn(txn) => {
                for compare in &txn.compare {
                    self.access(Type::Read, &compare.key, &compare.range_end);
                }
                for op in ops(&txn.success).chain(ops(&txn.failure)) {
                    self.check(op);
                }
            }
        }
    }

    fn access(&mut self, access: Type, key: &[u8], end: &[u8]) {
        // "An empty key is not allowed."
        self.reject_if(key.is_empty(), Error::EmptyKey);
        let permitted = self.model.permissions.check(self.caller, access, key, end);
        self.errors.extend(permitted.err());
    }

    fn check_conflicts(&mut self, request: &pb::TxnRequest) {
        let conflicts = conflicts(request);
        let is_rejected = conflicts.contains(&Conflict::Plain)
            || conflicts.contains(&Conflict::LaterSibling)
                && !self.model.deviations.meets(Deviation::DeleteAfterSiblingPut);
        self.reject_if(is_rejected, Error::DuplicateKey);
    }

    fn reject_if(&mut self, condition: bool, error: Error) {
        self.errors.extend(condition.then_some(error));
    }

    fn run(&mut self, op: &Op, seen: Option<&Response>) -> Response {
        match op {
            Op::RequestRange(range) => {
                let read = self.model.range(&self.next.pairs, range, seen);
                self.errors.extend(read.clone().err());
                Response::ResponseRange(read.unwrap_or_default())
            }
            Op::RequestPut(put) => Response::ResponsePut(self.put(put)),
            Op::RequestDeleteRange(delete) => Response::ResponseDeleteRange(self.delete(delete)),
            Op::RequestTxn(txn) => Response::ResponseTxn(self.txn(txn, seen)),
        }
    }

    fn put(&mut self, put: &pb::PutRequest) -> pb::PutResponse {
        let prior = self.next.pairs.get(&put.key).cloned();
        // "Returns an error if the key does not exist."
        self.reject_if(
            (put.ignore_value || put.ignore_lease) && prior.is_none(),
            Error::KeyNotFound,
        );
        self.reject_if(
            put.lease != 0 && !self.model.leases.contains(&put.lease),
            Error::LeaseNotFound,
        );
        let revision = self.model.revision() + 1;
        let mut kv = prior.clone().unwrap_or(KeyValue {
            key: put.key.clone(),
            create_revision: revision,
            ..KeyValue::default()
        });
        kv.mod_revision = revision;
        kv.version += 1;
        if !put.ignore_value {
            kv.value = put.value.clone();
        }
        if !put.ignore_lease {
            kv.lease = put.lease;
        }
        self.next.put(kv);
        pb::PutResponse { header: None, prev_kv: prior.filter(|_| put.prev_kv) }
    }

    fn delete(&mut self, delete: &pb::DeleteRangeRequest) -> pb::DeleteRangeResponse {
        let pairs = self.next.pairs.values();
        let inside = pairs.filter(|kv| contains(&delete.key, &delete.range_end, &kv.key));
        let deleted: Vec<KeyValue> = inside.cloned().collect();
        for kv in &deleted {
            self.next.delete(&kv.key, self.model.revision() + 1);
        }
        pb::DeleteRangeResponse {
            header: None,
            deleted: deleted.len() as i64,
            prev_kvs: deleted.into_iter().filter(|_| delete.prev_kv).collect(),
        }
    }

    /// The requests of the chosen branch "will be processed in order".
    fn txn(&mut self, request: &pb::TxnRequest, seen: Option<&Response>) -> pb::TxnResponse {
        let all_hold = |pairs| request.compare.iter().all(|compare| holds(compare, pairs));
        let mut succeeded = all_hold(&self.next.pairs);
        let old = self.model.pairs().clone();
        if all_hold(&old) != succeeded
            && self.model.deviations.meets(Deviation::NestedComparisonSeesOldState)
        {
            succeeded = !succeeded;
        }
        let branch = if succeeded { &request.success } else { &request.failure };
        let mut responses = Vec::new();
        for (position, op) in ops(branch).enumerate() {
            let seen = match seen {
                Some(Response::ResponseTxn(seen)) => seen.responses.get(position),
                _ => None,
            };
            if matches!(op, Op::RequestRange(range) if range.revision < self.model.compacted.min(0))
                && self.model.deviations.meets(Deviation::NegativeRevisionInTxn)
            {
                self.errors.push(Error::Compacted);
            }
            let response = Some(self.run(op, seen.and_then(|seen| seen.response.as_ref())));
            responses.push(pb::ResponseOp { response });
        }
        pb::TxnResponse { header: None, succeeded, responses }
    }
}

/// "Compares the given target to all keys in the range". Undocumented: without a key, no comparison
/// of the value holds, and all numbers are 0.
fn holds(compare: &pb::Compare, pairs: &Pairs) -> bool {
    let inside = pairs.values().filter(|kv| contains(&compare.key, &compare.range_end, &kv.key));
    let mut compared: Vec<KeyValue> = inside.cloned().collect();
    let operand = compare.target_union.as_ref().expect("it has an operand");
    if compared.is_empty() {
        if matches!(operand, TargetUnion::Value(_)) {
            return false;
        }
        compared.push(KeyValue::default());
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

/// The conflicts between all operations that could run together.
pub(super) fn conflicts(request: &pb::TxnRequest) -> BTreeSet<Conflict> {
    let mut found = BTreeSet::new();
    for branch in [&request.success, &request.failure] {
        for (position, first) in ops(branch).enumerate() {
            if let Op::RequestTxn(nested) = first {
                found.extend(conflicts(nested));
            }
            for second in ops(&branch[position + 1..]) {
                let kind = match (first, second) {
                    (Op::RequestTxn(_), Op::RequestTxn(_)) => Conflict::LaterSibling,
                    _ => Conflict::Plain,
                };
                add_conflicts(first, second, kind, &mut found);
                add_conflicts(second, first, Conflict::Plain, &mut found);
            }
        }
    }
    found
}

/// Adds the conflicts of the puts in `putting` with `other`; `with_delete` for its deletes.
fn add_conflicts(putting: &Op, other: &Op, with_delete: Conflict, found: &mut BTreeSet<Conflict>) {
    for leaf in leaves(putting) {
        let Op::RequestPut(put) = leaf else { continue };
        for other in leaves(other) {
            match other {
                Op::RequestPut(other) if other.key == put.key => found.extend([Conflict::Plain]),
                Op::RequestDeleteRange(delete)
                    if contains(&delete.key, &delete.range_end, &put.key) =>
                {
                    found.insert(with_delete);
                    found.extend((delete.range_end == "\0").then_some(Conflict::OpenDelete));
                }
                _ => {}
            }
        }
    }
}

/// An operation, or those of a transaction on all levels.
fn leaves(op: &Op) -> Vec<&Op> {
    match op {
        Op::RequestTxn(txn) => {
            ops(&txn.success).chain(ops(&txn.failure)).flat_map(leaves).collect()
        }
        _ => vec![op],
    }
}

fn ops(branch: &[pb::RequestOp]) -> impl Iterator<Item = &Op> {
    branch.iter().flat_map(|op| &op.request)
}
