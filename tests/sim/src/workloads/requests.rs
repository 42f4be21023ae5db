//! Short forms of the requests that several workloads send.

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;
use platform::Rng;

use super::Context;

/// The range of the keys that [`key`] returns.
pub(super) const KEYS_BEGIN: Bytes = Bytes::from_static(b"key/");
pub(super) const KEYS_END: Bytes = Bytes::from_static(b"key0");

/// The keys that all clients share, by number.
pub(super) fn key(number: u64) -> Bytes {
    format!("key/{number:02}").into()
}

/// One of these keys.
pub(super) fn any_key(context: &mut Context<'_>) -> Bytes {
    key(context.rng.below(context.settings.keys))
}

/// A value that no other request has, with this many further bytes.
pub(super) fn value(context: &mut Context<'_>, padding: u64) -> Bytes {
    format!("{:x}{}", context.rng.next_u64(), "x".repeat(padding as usize)).into()
}

/// An empty `range_end` reads one key.
pub(crate) fn range(key: Bytes, range_end: Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key, range_end, ..Default::default() }
}

/// Lease 0 is none.
pub(crate) fn put(key: Bytes, value: Bytes, lease: i64) -> Op {
    Op::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() })
}

/// An empty `range_end` deletes one key.
pub(crate) fn delete(key: Bytes, range_end: Bytes, prev_kv: bool) -> Op {
    Op::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv })
}

/// A transaction that reads all shared keys between two puts.
pub(crate) fn read_between_puts(context: &mut Context<'_>) -> Op {
    let [first, last] = [0, 1].map(|number| put(key(number), value(context, 0), 0));
    let ops = vec![first, Op::RequestRange(range(KEYS_BEGIN, KEYS_END)), last];
    txn(compare(KEYS_END, CompareResult::Equal, TargetUnion::Version(0)), ops, Vec::new())
}

/// Compares the property of a key that `operand` names.
pub(super) fn compare(key: Bytes, result: CompareResult, operand: TargetUnion) -> pb::Compare {
    let target = match operand {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    };
    pb::Compare {
        key,
        result: result.into(),
        target: target.into(),
        target_union: Some(operand),
        range_end: Bytes::new(),
    }
}

/// A transaction with one comparison.
pub(super) fn txn(compare: pb::Compare, success: Vec<Op>, failure: Vec<Op>) -> Op {
    let branch = |ops: Vec<Op>| ops.into_iter().map(|op| pb::RequestOp { request: Some(op) });
    Op::RequestTxn(pb::TxnRequest {
        compare: vec![compare],
        success: branch(success).collect(),
        failure: branch(failure).collect(),
    })
}
