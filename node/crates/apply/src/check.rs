//! Validation of client requests, before they are proposed or read any data.
//!
//! These are the checks of etcd's gRPC layer, in the same order, so that a request with two errors
//! gets the same response. The applier does not repeat them: an entry from an older member that did
//! not check is applied as in etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use api::Error;
use api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    range_request::{SortOrder, SortTarget},
    request_op::Request,
};
use mvcc::{RangeOptions, ReadView};

use crate::KEY_BYTES_MAX;

/// How deep transactions may be nested, with the outermost one. Real clients use two or three levels.
/// etcd has no such limit: its limit of operations allows 128 levels, and with a larger
/// `--max-txn-ops` up to 5000, which [`api::nesting`] can apply.
pub const TXN_DEPTH_MAX: usize = 32;

/// Operations and comparisons of a transaction and all transactions in it. `--max-txn-ops` limits
/// only each level on its own, so that a request of 1 MB may contain 100,000 of them. The applier
/// does nothing else while it executes a transaction, so without these limits a small request could
/// stop all members for hours.
pub const TXN_OPS_TOTAL_MAX: usize = 4096;

/// A transaction with one level may have `--max-txn-ops` comparisons and as many operations in each
/// branch. If that is more than [`TXN_OPS_TOTAL_MAX`], this is the limit.
const LISTS_PER_LEVEL: usize = 3;

/// Comparisons and reads over ranges of a transaction and all transactions in it. Each may visit
/// every key of the store. As above, a single level may always have as many as `--max-txn-ops`
/// allows; this is that number for the default.
pub const TXN_RANGES_MAX: usize = 384;

/// Keys that all ranges of a transaction may visit together in the applier, which takes about a
/// second. A single range may be larger. A read-only transaction has no limit: it runs on another
/// thread, like the range requests that a client could send in its place.
pub const TXN_VISITED_KEYS_MAX: usize = 1_000_000;

/// Validates a range request.
///
/// # Errors
/// An empty key, or an unknown sort order or target.
pub fn check_range_request(request: &RangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if SortOrder::try_from(request.sort_order).is_err()
        || SortTarget::try_from(request.sort_target).is_err()
    {
        return Err(Error::InvalidSortOption);
    }
    Ok(())
}

/// Validates a put request.
///
/// # Errors
/// An empty key, or a value or lease together with `ignore_value` or `ignore_lease`.
pub fn check_put_request(request: &PutRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

/// Validates the name of a user or a role.
///
/// # Errors
/// The name has more than [`KEY_BYTES_MAX`] bytes.
pub fn check_auth_name(name: &str) -> Result<(), Error> {
    if name.len() > KEY_BYTES_MAX {
        return Err(Error::RequestTooLarge);
    }
    Ok(())
}

/// Validates a delete request.
///
/// # Errors
/// An empty key.
pub fn check_delete_request(request: &DeleteRangeRequest) -> Result<(), Error> {
    if request.key.is_empty() { Err(Error::EmptyKey) } else { Ok(()) }
}

/// Validates a transaction: the number of operations, each operation, and that no key is changed
/// twice. `ops_max` is `--max-txn-ops`.
///
/// # Errors
/// Too many operations, an invalid operation, or a key that is put twice or both put and deleted.
pub fn check_txn_request(request: &TxnRequest, ops_max: usize) -> Result<(), Error> {
    check_ops(request, ops_max)?;
    check_total(request, ops_max)?;
    check_overlaps(&request.success)?;
    check_overlaps(&request.failure)?;
    Ok(())
}

/// The operations of a level are counted as the longest of its lists. Each transaction nested in it
/// may use the rest of the maximum.
fn check_ops(request: &TxnRequest, ops_max: usize) -> Result<(), Error> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    let Some(rest) = ops_max.checked_sub(ops) else {
        return Err(Error::TooManyOps);
    };
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(range)) => check_range_request(range)?,
            Some(Request::RequestPut(put)) => check_put_request(put)?,
            Some(Request::RequestDeleteRange(delete)) => check_delete_request(delete)?,
            Some(Request::RequestTxn(txn)) => check_ops(txn, rest)?,
            None => return Err(Error::KeyNotFound),
        }
    }
    Ok(())
}

/// The error for a transaction with this many levels, at least; see [`TXN_DEPTH_MAX`].
#[must_use]
pub fn too_deep(depth: usize) -> Error {
    Error::TooManyOps.with_reason(format!(
        "the transaction has {depth} levels of nested transactions; at most {TXN_DEPTH_MAX} are accepted; use fewer levels"
    ))
}

/// Checks what `--max-txn-ops` does not limit: all levels together.
fn check_total(request: &TxnRequest, ops_max: usize) -> Result<(), Error> {
    let mut ranges = 0;
    let mut waiting = vec![(request, 1)];
    while let Some((txn, depth)) = waiting.pop() {
        if depth > TXN_DEPTH_MAX {
            return Err(too_deep(depth));
        }
        ranges += ranges_of(txn).count();
        waiting.extend(nested(txn).map(|txn| (txn, depth + 1)));
    }
    let ops = operations(request);
    let total_max = operations_max(ops_max);
    if ops > total_max {
        return Err(Error::TooManyOps.with_reason(format!(
            "the transaction and those in it have {ops} comparisons and operations; at most {total_max} are accepted; split it, or raise --max-txn-ops"
        )));
    }
    let ranges_max = TXN_RANGES_MAX.max(LISTS_PER_LEVEL.saturating_mul(ops_max));
    if ranges > ranges_max {
        return Err(Error::TooManyOps.with_reason(format!(
            "the transaction and those in it compare or read {ranges} ranges; at most {ranges_max} are accepted; split it, or raise --max-txn-ops"
        )));
    }
    Ok(())
}

/// The comparisons and operations of a transaction and of all transactions in it.
#[must_use]
pub fn operations(txn: &TxnRequest) -> usize {
    let inner: usize = nested(txn).map(operations).sum();
    inner + txn.compare.len() + txn.success.len() + txn.failure.len()
}

/// The limit of [`operations`]. `ops_max` is `--max-txn-ops`.
#[must_use]
pub fn operations_max(ops_max: usize) -> usize {
    TXN_OPS_TOTAL_MAX.max(LISTS_PER_LEVEL.saturating_mul(ops_max))
}

/// Whether a transaction, or one in it, compares or reads a range. Most only access single keys.
#[must_use]
pub fn has_ranges(request: &TxnRequest) -> bool {
    ranges_of(request).next().is_some() || nested(request).any(has_ranges)
}

/// Checks how many keys a valid transaction may visit, at the current revision of `view`. Returns
/// the number.
///
/// # Errors
/// Too many keys, see [`TXN_VISITED_KEYS_MAX`].
pub fn check_visited_keys(view: &dyn ReadView, request: &TxnRequest) -> Result<usize, Error> {
    let mut ranges = 0;
    let mut keys = 0;
    let mut waiting = vec![request];
    while let Some(txn) = waiting.pop() {
        for (key, end, limit) in ranges_of(txn) {
            let options = RangeOptions { key, end, count_only: true, ..RangeOptions::default() };
            let count = view.range(&options).map_or(0, |range| range.count);
            ranges += 1;
            keys += usize::try_from(count).map_or(0, |count| count.min(limit));
        }
        waiting.extend(nested(txn));
    }
    if ranges > 1 && keys > TXN_VISITED_KEYS_MAX && !crate::is_read_only(request) {
        return Err(Error::TooManyOps.with_reason(format!(
            "the {ranges} ranges that the transaction compares or reads have {keys} keys; at most {TXN_VISITED_KEYS_MAX} are accepted; read them in a transaction without writes, or use smaller ranges"
        )));
    }
    Ok(keys)
}

pub(crate) fn nested(txn: &TxnRequest) -> impl Iterator<Item = &TxnRequest> {
    let ops = txn.success.iter().chain(&txn.failure);
    ops.filter_map(|op| match &op.request {
        Some(Request::RequestTxn(txn)) => Some(txn),
        _ => None,
    })
}

/// The ranges that one level compares or reads: first key, end, and how many keys are visited at
/// most. Deletes are not among them, because each key can be deleted only once.
fn ranges_of(txn: &TxnRequest) -> impl Iterator<Item = (&[u8], &[u8], usize)> {
    let compares =
        txn.compare.iter().map(|compare| (&compare.key[..], &compare.range_end[..], usize::MAX));
    let ops = txn.success.iter().chain(&txn.failure);
    let reads = ops.filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => {
            let reads_all = range.revision != 0
                || !mvcc::is_key_order(range)
                || mvcc::has_revision_filters(range);
            let limit = match usize::try_from(range.limit) {
                // The index has the number.
                _ if range.count_only && !reads_all => 0,
                Ok(limit) if limit > 0 && !reads_all => limit,
                _ => usize::MAX,
            };
            Some((&range.key[..], &range.range_end[..], limit))
        }
        _ => None,
    });
    compares.chain(reads).filter(|(_, end, _)| !end.is_empty())
}

/// Whether a key is changed twice by the operations of a branch.
pub(crate) fn has_overlaps(ops: &[RequestOp]) -> bool {
    check_overlaps(ops).is_err()
}

/// The keys changed by the operations of a branch.
#[derive(Default)]
struct Changed<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Ranges<'a>,
}

/// The order of these steps determines what counts as an overlap, and is that of etcd: the deletes
/// of this level, then each nested transaction, with its two branches as alternatives, then the
/// puts of this level.
fn check_overlaps(ops: &[RequestOp]) -> Result<Changed<'_>, Error> {
    let mut changed = Changed::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            changed.deletes.insert(&delete.key, &delete.range_end);
        }
    }
    for op in ops {
        let Some(Request::RequestTxn(txn)) = &op.request else {
            continue;
        };
        let then = check_overlaps(&txn.success)?;
        let other = check_overlaps(&txn.failure)?;
        for key in &then.puts {
            if changed.puts.contains(key) || changed.deletes.contains(key) {
                return Err(Error::DuplicateKey);
            }
        }
        for key in &other.puts {
            if changed.puts.contains(key) || changed.deletes.contains(key) {
                return Err(Error::DuplicateKey);
            }
        }
        changed.puts.extend(then.puts);
        changed.puts.extend(other.puts);
        changed.deletes.extend(then.deletes);
        changed.deletes.extend(other.deletes);
    }
    for op in ops {
        let Some(Request::RequestPut(put)) = &op.request else {
            continue;
        };
        let key: &[u8] = &put.key;
        if changed.deletes.contains(key) || !changed.puts.insert(key) {
            return Err(Error::DuplicateKey);
        }
    }
    Ok(changed)
}

/// A set of keys as disjoint ranges, by their first key. Searching and inserting take logarithmic
/// time, so a transaction with many deletes and puts is not expensive to check.
#[derive(Default)]
struct Ranges<'a> {
    by_begin: BTreeMap<&'a [u8], End<'a>>,
}

/// The exclusive end of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End<'a> {
    /// Directly after this key: the end of a range with a single key.
    After(&'a [u8]),
    /// Directly before this key.
    Before(&'a [u8]),
    /// No end: all keys from the first one on.
    Never,
}

impl<'a> End<'a> {
    /// Orders ends like the keys `key + "\0"` and `key`; the first element puts `Never` last.
    fn order(&self) -> (bool, &'a [u8], bool) {
        match self {
            End::After(key) => (false, key, true),
            End::Before(key) => (false, key, false),
            End::Never => (true, &[], false),
        }
    }

    /// Whether a range with this end contains `key`, if it begins at or before `key`.
    fn is_beyond(&self, key: &[u8]) -> bool {
        match self {
            End::After(last) => key <= *last,
            End::Before(end) => key < *end,
            End::Never => true,
        }
    }

    fn max(self, other: End<'a>) -> End<'a> {
        // `After(k)` is the same as `Before(k + "\0")`, because no key is between them.
        if self.order() >= other.order() { self } else { other }
    }
}

impl<'a> Ranges<'a> {
    /// Adds the range of a delete. For the end `"\0"` (all keys from the first one on), etcd
    /// compares literally at this point, which makes the range empty. So it accepts a transaction
    /// that deletes such a range and puts keys into it, and its next compaction removes these keys.
    fn insert(&mut self, key: &'a [u8], range_end: &'a [u8]) {
        if range_end.is_empty() {
            self.add(key, End::After(key));
        } else if range_end == b"\0" {
            self.add(key, End::Never);
        } else if key < range_end {
            self.add(key, End::Before(range_end));
        }
    }

    fn extend(&mut self, other: Ranges<'a>) {
        for (begin, end) in other.by_begin {
            self.add(begin, end);
        }
    }

    fn add(&mut self, mut begin: &'a [u8], mut end: End<'a>) {
        if let Some((before, its_end)) = self.before(begin)
            && its_end.is_beyond(begin)
        {
            begin = before;
            end = end.max(its_end);
        }
        while let Some((next, its_end)) =
            self.by_begin.range::<[u8], _>((Bound::Included(begin), Bound::Unbounded)).next()
            && (end.is_beyond(next) || *next == begin)
        {
            end = end.max(*its_end);
            let next: &[u8] = next;
            self.by_begin.remove(next);
        }
        self.by_begin.insert(begin, end);
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.before(key).is_some_and(|(_, end)| end.is_beyond(key))
    }

    /// Returns the last range that begins at or before `key`.
    fn before(&self, key: &[u8]) -> Option<(&'a [u8], End<'a>)> {
        let (begin, end) =
            self.by_begin.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        Some((begin, *end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::{Rng, SeededRng};

    /// See docs/reference/known-differences.md: etcd accepts such a transaction, and loses the keys at its
    /// next compaction.
    #[test]
    fn a_put_into_a_deleted_range_without_end_is_rejected() {
        let op = |request| RequestOp { request: Some(request) };
        let delete = |key: &str, range_end: &str| {
            op(Request::RequestDeleteRange(DeleteRangeRequest {
                key: key.to_owned().into(),
                range_end: range_end.to_owned().into(),
                ..DeleteRangeRequest::default()
            }))
        };
        let put = |key: &str| {
            op(Request::RequestPut(PutRequest {
                key: key.to_owned().into(),
                ..PutRequest::default()
            }))
        };
        let nested =
            |success| op(Request::RequestTxn(TxnRequest { success, ..TxnRequest::default() }));
        let check = |success| {
            let txn = TxnRequest { success, ..TxnRequest::default() };
            check_txn_request(&txn, 128)
        };
        assert_eq!(check(vec![delete("b", "\0"), put("c")]), Err(Error::DuplicateKey));
        assert_eq!(
            check(vec![delete("b", "\0"), nested(vec![put("b")])]),
            Err(Error::DuplicateKey)
        );
        assert_eq!(check(vec![delete("b", "\0"), put("a")]), Ok(()));
    }

    /// `tests/replay.rs` compares the validation of whole transactions with etcd. This test checks
    /// the set of ranges alone, with many more of them.
    #[test]
    fn merged_ranges_contain_the_same_keys_as_the_single_ones() {
        let mut rng = SeededRng::new(7);
        let keys: Vec<Vec<u8>> =
            (0..16u8).flat_map(|first| [vec![first], vec![first, 0], vec![first, 1]]).collect();
        for round in 0..400 {
            let mut merged = Ranges::default();
            let mut single = Vec::new();
            for _ in 0..rng.below(12) {
                let begin = &keys[rng.below(48) as usize];
                let end: &[u8] = match rng.below(4) {
                    0 => &[],
                    1 => b"\0",
                    _ => &keys[rng.below(48) as usize],
                };
                merged.insert(begin, end);
                single.push((begin, end));
            }
            for key in &keys {
                let expected = single.iter().any(|(begin, end)| {
                    if end.is_empty() {
                        key == *begin
                    } else if end == b"\0" {
                        key >= *begin
                    } else {
                        key >= *begin && &key[..] < *end
                    }
                });
                assert_eq!(merged.contains(key), expected, "round {round}: {key:?} in {single:?}");
            }
        }
    }
}
