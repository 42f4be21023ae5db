//! Transactions: evaluate the comparisons, check the chosen branches, then execute them.
//!
//! All comparisons on all levels are evaluated before the first change, and everything that could
//! make an operation fail is checked, because a change cannot be undone. Otherwise a range at a
//! compacted revision could fail after a change, and members that had compacted at different times
//! would end up with different data.

use api::etcdserverpb::{
    Compare, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
};
use api::mvccpb::KeyValue;
use lease::{KeyMove, Lessor};
use mvcc::{Meter as _, MeteredView, RangeOptions, ReadView, WriteTxn};

use crate::error::Failure;
use crate::kv;
use crate::outcome::header;
use crate::results::Results;

/// The memory for the results of the ranges in one transaction with changes. Many ranges over a large
/// store would otherwise use up the memory. Beyond the limit the client gets an error although the
/// transaction was applied. Read-only transactions do not use this limit.
pub const RANGES_BYTES_MAX: usize = 128 << 20;

/// Keys that a comparison over a range reads first; each further read takes four times as many, up
/// to [`COMPARED_KEYS_MAX`]. Most comparisons that fail do so at the first keys.
const COMPARED_KEYS_MIN: i64 = 64;

/// See [`COMPARED_KEYS_MIN`]; limits the memory of a comparison.
const COMPARED_KEYS_MAX: i64 = 1024;

/// Whether a transaction only reads. Nested transactions count as writes.
#[must_use]
pub fn is_read_only(request: &TxnRequest) -> bool {
    ops(request).all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Whether the client has asked for an answer from any member alone: there are operations, and all
/// are serializable ranges. Comparisons have no such option, so alone they are linearizable.
/// etcd answers those from the member's own data, but a client that checks its lock with a
/// comparison must not get an old result.
#[must_use]
pub fn is_serializable(request: &TxnRequest) -> bool {
    let is_serializable_range = |op: &RequestOp| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable);
    ops(request).next().is_some() && ops(request).all(is_serializable_range)
}

/// Replaces the negative revisions of all ranges in a valid transaction by 0. Both mean the current
/// revision, but etcd's applier, and so this one, rejects a negative one as compacted.
pub fn clear_negative_revisions(request: &mut TxnRequest) {
    for op in request.success.iter_mut().chain(&mut request.failure) {
        match &mut op.request {
            Some(Request::RequestRange(range)) => range.revision = range.revision.max(0),
            Some(Request::RequestTxn(nested)) => clear_negative_revisions(nested),
            _ => {}
        }
    }
}

fn ops(request: &TxnRequest) -> impl Iterator<Item = &RequestOp> {
    request.success.iter().chain(&request.failure)
}

/// Executes a transaction that only reads (see [`is_read_only`]) on a view of one revision. For the
/// current revision, call this through [`mvcc::Mvcc::read_pinned`].
///
/// # Errors
/// A range at a compacted or future revision; a view whose revision has been compacted; or an error
/// of the store after which the member must stop (see [`mvcc_error`](crate::mvcc_error)).
pub fn read_only_txn(
    view: &dyn ReadView,
    request: &TxnRequest,
) -> Result<TxnResponse, mvcc::Error> {
    let succeeded = compares_hold(view, &request.compare)?;
    let branch = branch(request, succeeded);
    let ranges = || {
        branch.iter().map(|op| match &op.request {
            Some(Request::RequestRange(range)) => Some(range),
            _ => None,
        })
    };
    ranges().flatten().try_for_each(|range| check_range(view, range))?;
    let responses = ranges()
        .map(|range| {
            let response = range.map(|range| mvcc::range_request(view, range)).transpose()?;
            Ok(ResponseOp { response: response.map(Response::ResponseRange) })
        })
        .collect::<Result<Vec<ResponseOp>, mvcc::Error>>()?;
    Ok(TxnResponse { header: header(view.revision()), succeeded, responses })
}

/// Executes a transaction. Without `answer_ranges`, its ranges are not read: no client waits for
/// the response, and they change nothing. The inner result is an error if the transaction was
/// applied, but its response is too large.
pub(crate) fn txn(
    txn: &mut WriteTxn<'_>,
    lessor: &Lessor,
    request: &TxnRequest,
    answer_ranges: bool,
    results: Results,
) -> Result<Result<TxnResponse, api::Error>, Failure> {
    let mut path = Vec::new();
    decide(txn, request, &mut path)?;
    check(txn, lessor, request, &mut path.iter().copied())?;
    txn.end_reads();
    let mut executor = Executor {
        moves: Vec::new(),
        answer_ranges,
        ranges: Results::new(results.bytes_max().min(RANGES_BYTES_MAX)),
        priors: results,
    };
    // Every possible error of the client was checked. Any other error leaves part of the
    // transaction behind, and the member must stop.
    let mut response =
        executor.run(txn, request, &mut path.iter().copied()).map_err(Failure::Node)?;
    lessor.move_keys(executor.moves);
    response.header = header(txn.revision());
    let response = executor.ranges.complete(response);
    Ok(response.and_then(|response| executor.priors.complete(response)))
}

/// Evaluates the comparisons of a transaction, then those of the transactions nested in the chosen
/// branch. Appends the results to `path` in this order.
fn decide(view: &dyn ReadView, request: &TxnRequest, path: &mut Vec<bool>) -> Result<(), Failure> {
    let succeeded = compares_hold(view, &request.compare)?;
    path.push(succeeded);
    for op in branch(request, succeeded) {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            decide(view, nested, path)?;
        }
    }
    Ok(())
}

fn branch(request: &TxnRequest, succeeded: bool) -> &[RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

/// Returns the result of the comparisons for the next transaction.
fn next(path: &mut dyn Iterator<Item = bool>) -> bool {
    path.next().expect("`decide` visited the same transactions in the same order")
}

fn check(
    view: &dyn ReadView,
    lessor: &Lessor,
    request: &TxnRequest,
    path: &mut dyn Iterator<Item = bool>,
) -> Result<(), Failure> {
    for op in branch(request, next(path)) {
        match &op.request {
            Some(Request::RequestRange(range)) => check_range(view, range)?,
            Some(Request::RequestPut(put)) => kv::check_put(view, lessor, put)?,
            Some(Request::RequestTxn(nested)) => check(view, lessor, nested, path)?,
            Some(Request::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}

/// Checks the revision of a range in a transaction. Unlike in a single range request, a negative
/// revision is taken literally: it is below the compact revision, which is −1 in a store that was
/// never compacted. Only entries of other members have one, see [`clear_negative_revisions`].
fn check_range(view: &dyn ReadView, range: &RangeRequest) -> Result<(), mvcc::Error> {
    if range.revision == 0 {
        Ok(())
    } else if range.revision > view.revision() {
        Err(mvcc::Error::Future)
    } else if range.revision < view.compact_revision() {
        Err(mvcc::Error::Compacted)
    } else {
        Ok(())
    }
}

struct Executor {
    moves: Vec<KeyMove>,
    answer_ranges: bool,
    ranges: Results,
    priors: Results,
}

impl Executor {
    fn run(
        &mut self,
        txn: &mut WriteTxn<'_>,
        request: &TxnRequest,
        path: &mut dyn Iterator<Item = bool>,
    ) -> Result<TxnResponse, mvcc::Error> {
        let succeeded = next(path);
        let ops = branch(request, succeeded);
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            let response = match &op.request {
                Some(Request::RequestRange(range)) => {
                    Some(Response::ResponseRange(self.range(txn, range)?))
                }
                Some(Request::RequestPut(put)) => {
                    let prior = kv::prior(txn, put)?;
                    let mut response = kv::put(txn, &mut self.moves, put, prior)?;
                    response
                        .prev_kv
                        .take_if(|kv| !self.priors.count(kv.key.len() + kv.value.len()));
                    Some(Response::ResponsePut(response))
                }
                Some(Request::RequestDeleteRange(delete)) => Some(Response::ResponseDeleteRange(
                    kv::delete_range(txn, &mut self.moves, delete, &self.priors)?,
                )),
                Some(Request::RequestTxn(nested)) => {
                    Some(Response::ResponseTxn(self.run(txn, nested, path)?))
                }
                None => None,
            };
            responses.push(ResponseOp { response });
        }
        // The response of a nested transaction has an empty header.
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
    }

    fn range(
        &self,
        txn: &WriteTxn<'_>,
        range: &RangeRequest,
    ) -> Result<RangeResponse, mvcc::Error> {
        if self.answer_ranges && !self.ranges.is_exceeded() {
            let view = MeteredView { view: txn, meter: &self.ranges };
            match mvcc::range_request(&view, range) {
                Err(mvcc::Error::TooLarge) => {}
                result => return result,
            }
        }
        Ok(RangeResponse { header: header(txn.revision()), ..RangeResponse::default() })
    }
}

fn compares_hold(view: &dyn ReadView, compares: &[Compare]) -> Result<bool, mvcc::Error> {
    for compare in compares {
        if !compare_holds(view, compare)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a comparison holds for every key in its range. If there is no key, a comparison of the
/// value is false, and all other properties are zero.
fn compare_holds(view: &dyn ReadView, compare: &Compare) -> Result<bool, mvcc::Error> {
    let target = CompareTarget::try_from(compare.target);
    // The index has these properties; the records are read only for the others.
    let keys_only =
        matches!(target, Ok(CompareTarget::Create | CompareTarget::Mod | CompareTarget::Version));
    if keys_only && compare.range_end.is_empty() {
        let kv = view.revisions_of(&compare.key)?;
        return Ok(pair_holds(compare, &kv.unwrap_or_default()));
    }
    let mut from = compare.key.clone();
    let mut limit = COMPARED_KEYS_MIN;
    let mut is_empty = true;
    loop {
        let options = RangeOptions {
            key: &from,
            end: &compare.range_end,
            limit,
            keys_only,
            ..RangeOptions::default()
        };
        let found = view.range(&options)?.kvs;
        if !found.iter().all(|kv| pair_holds(compare, kv)) {
            return Ok(false);
        }
        is_empty &= found.is_empty();
        let Some(last) = found.last().filter(|_| found.len() as i64 == limit) else {
            break;
        };
        from = [&last.key[..], &[0]].concat().into();
        limit = (4 * limit).min(COMPARED_KEYS_MAX);
    }
    Ok(!is_empty
        || (target != Ok(CompareTarget::Value) && pair_holds(compare, &KeyValue::default())))
}

/// Evaluates a comparison for one pair. If the type of the operand does not match the target, the
/// operand is zero or empty. If the target is unknown, zero is compared with zero.
fn pair_holds(compare: &Compare, kv: &KeyValue) -> bool {
    use std::cmp::Ordering;
    let operand = compare.target_union.as_ref();
    let order = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Value) => match operand {
            Some(TargetUnion::Value(value)) => kv.value.cmp(value),
            _ => kv.value[..].cmp(&[]),
        },
        Ok(CompareTarget::Create) => kv.create_revision.cmp(&match operand {
            Some(TargetUnion::CreateRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => kv.mod_revision.cmp(&match operand {
            Some(TargetUnion::ModRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Version) => kv.version.cmp(&match operand {
            Some(TargetUnion::Version(version)) => *version,
            _ => 0,
        }),
        Ok(CompareTarget::Lease) => kv.lease.cmp(&match operand {
            Some(TargetUnion::Lease(lease)) => *lease,
            _ => 0,
        }),
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order == Ordering::Equal,
        Ok(CompareResult::NotEqual) => order != Ordering::Equal,
        Ok(CompareResult::Greater) => order == Ordering::Greater,
        Ok(CompareResult::Less) => order == Ordering::Less,
        Err(_) => true,
    }
}
