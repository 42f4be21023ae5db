//! Tests of the limits of a transaction, and of transactions that only an etcd member
//! accepts.

use std::cell::Cell;

use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::nesting;
use mvcc::{Meter, MeteredView};

use super::*;
use crate::check::{
    TXN_DEPTH_MAX, TXN_OPS_TOTAL_MAX, TXN_VISITED_KEYS_MAX, check_txn_request, check_visited_keys,
};

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// A transaction with `depth` levels around `inner`.
fn nested(depth: usize, inner: pb::TxnRequest) -> pb::TxnRequest {
    (1..depth).fold(inner, |txn, _| pb::TxnRequest {
        success: vec![op(Request::RequestTxn(txn))],
        ..pb::TxnRequest::default()
    })
}

fn with_put(key: &str) -> pb::TxnRequest {
    pb::TxnRequest {
        success: vec![op(Request::RequestPut(put(key, "v")))],
        ..pb::TxnRequest::default()
    }
}

/// Compares the modification revision of all keys with `revision`.
fn all_modified(result: CompareResult, revision: i64) -> pb::Compare {
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Mod.into(),
        key: b"\0"[..].into(),
        range_end: b"\0"[..].into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
    }
}

fn request(txn: pb::TxnRequest) -> InternalRaftRequest {
    InternalRaftRequest { txn: Some(txn), ..InternalRaftRequest::default() }
}

/// An etcd member with a large `--max-txn-ops` accepts this. The data of all members must be equal.
#[test]
fn a_transaction_as_deep_as_etcd_accepts_is_applied() {
    // Each level is a transaction and an operation; one more message is around them.
    const DEPTH: usize = (nesting::LEVELS_MAX - 2) / 2;
    let run = || {
        let mut node = node();
        for (key, depth) in [("a", 50), ("b", 128), ("c", DEPTH)] {
            let outcome = node.request(request(nested(depth, with_put(key))));
            assert_eq!((outcome.ignored, depth), (None, depth));
            assert!(matches!(outcome.result, Some(Ok(Response::Txn(_)))));
            assert_eq!(node.value(key).as_deref(), Some("v"));
        }
    };
    let thread = std::thread::Builder::new().stack_size(crate::STACK_BYTES);
    let thread = thread.spawn(run).expect("a thread starts");
    thread.join().expect("the stack is large enough");
}

#[test]
fn all_levels_of_a_transaction_are_limited_together() {
    const OPS_MAX: usize = 128;
    let reason = |txn: &pb::TxnRequest| {
        let error = check_txn_request(txn, OPS_MAX).expect_err("too many operations");
        assert_eq!(error.without_reason(), &api::Error::TooManyOps);
        error.reason().map(str::to_owned)
    };
    let deepest = nested(TXN_DEPTH_MAX, with_put("a"));
    assert_eq!(check_txn_request(&deepest, OPS_MAX), Ok(()));
    let text = reason(&nested(TXN_DEPTH_MAX + 1, with_put("a"))).expect("our own limit");
    assert!(text.contains("has 33 levels"), "{text}");
    // Only --max-txn-ops is exceeded.
    assert_eq!(reason(&nested(OPS_MAX + 1, with_put("a"))), None);

    // Each level has as many comparisons and reads as etcd accepts.
    let wide = |width: usize, range_end: &'static str| {
        let range = pb::RangeRequest {
            key: "a".into(),
            range_end: range_end.into(),
            ..pb::RangeRequest::default()
        };
        let inner = pb::TxnRequest {
            success: vec![op(Request::RequestRange(range)); 64],
            ..pb::TxnRequest::default()
        };
        pb::TxnRequest {
            success: vec![op(Request::RequestTxn(inner)); width],
            ..pb::TxnRequest::default()
        }
    };
    assert_eq!(check_txn_request(&wide(63, ""), OPS_MAX), Ok(()));
    let text = reason(&wide(64, "")).expect("our own limit");
    assert!(text.contains("have 4160 comparisons"), "{text}");
    assert!(text.contains(&TXN_OPS_TOTAL_MAX.to_string()), "{text}");
    assert_eq!(check_txn_request(&wide(6, "b"), OPS_MAX), Ok(()));
    let text = reason(&wide(7, "b")).expect("our own limit");
    assert!(text.contains("read 448 ranges"), "{text}");

    // A single level may always have what --max-txn-ops allows.
    let flat = pb::TxnRequest {
        compare: vec![all_modified(CompareResult::Equal, 1); 5000],
        success: vec![op(Request::RequestPut(put("a", "")))],
        ..pb::TxnRequest::default()
    };
    assert_eq!(check_txn_request(&flat, 5000), Ok(()));
}

#[test]
fn the_keys_that_a_transaction_visits_are_limited() {
    /// A store with many keys.
    struct Many;
    impl ReadView for Many {
        fn range(&self, options: &RangeOptions<'_>) -> Result<mvcc::RangeResult, mvcc::Error> {
            assert!(options.count_only, "only the index is needed");
            Ok(mvcc::RangeResult {
                count: (TXN_VISITED_KEYS_MAX / 2) as i64 + 1,
                ..mvcc::RangeResult::default()
            })
        }
        fn revision(&self) -> i64 {
            1
        }
        fn compact_revision(&self) -> i64 {
            -1
        }
    }
    let compares = |count| pb::TxnRequest {
        compare: vec![all_modified(CompareResult::Equal, 1); count],
        ..pb::TxnRequest::default()
    };
    let check = |txn| check_visited_keys(&Many, &txn);
    assert_eq!(check(compares(1)), Ok(TXN_VISITED_KEYS_MAX / 2 + 1));
    let error = check(nested(3, compares(2))).expect_err("too many keys");
    assert_eq!(error.without_reason(), &api::Error::TooManyOps);
    assert_eq!(check(compares(2)), Ok(TXN_VISITED_KEYS_MAX + 2), "read-only");
    let mut counts = with_put("k");
    let count = op(Request::RequestRange(pb::RangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        count_only: true,
        ..pb::RangeRequest::default()
    }));
    counts.success.extend(vec![count; 127]);
    assert_eq!(check(counts), Ok(0));
    // A limit is considered, except for reads that ignore it.
    let limited = |revision| pb::TxnRequest {
        success: vec![
            op(Request::RequestRange(pb::RangeRequest {
                key: "a".into(),
                range_end: "b".into(),
                limit: 10,
                revision,
                ..pb::RangeRequest::default()
            }));
            9
        ],
        ..pb::TxnRequest::default()
    };
    assert_eq!(check(limited(0)), Ok(90));
    assert_eq!(check(limited(1)), Ok(9 * (TXN_VISITED_KEYS_MAX / 2 + 1)));
}

/// Counts without a limit.
#[derive(Debug, Default)]
struct Pairs(Cell<usize>);

impl Meter for Pairs {
    fn count(&self, _: usize) -> bool {
        self.0.update(|pairs| pairs + 1);
        true
    }
}

#[test]
fn a_comparison_over_a_range_holds_for_every_key_and_stops_at_the_first_that_fails() {
    const KEYS: i64 = 700;
    let mut node = node();
    for number in 0..KEYS {
        node.put(put(&format!("{number:03}"), "x"));
    }
    // The first key has revision 2.
    let last = KEYS + 1;
    let mvcc = node.applier.mvcc().clone();
    let compare = |compare: pb::Compare| {
        let pairs = Pairs::default();
        let txn = pb::TxnRequest { compare: vec![compare], ..pb::TxnRequest::default() };
        let view = MeteredView { view: &*mvcc, meter: &pairs };
        let succeeded = read_only_txn(&view, &txn).expect("a read").succeeded;
        (succeeded, pairs.0.get() as i64)
    };
    assert_eq!(compare(all_modified(CompareResult::Greater, 1)), (true, KEYS));
    assert_eq!(compare(all_modified(CompareResult::Less, last)), (false, KEYS));
    let (succeeded, visited) = compare(all_modified(CompareResult::Greater, 2));
    assert!(!succeeded && visited <= 64, "{visited} keys were read");
    // Values and leases are not in the index.
    let value = |value: &str| pb::Compare {
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value(value.to_owned().into())),
        ..all_modified(CompareResult::Equal, 0)
    };
    assert_eq!(compare(value("x")), (true, KEYS));
    assert!(!compare(value("y")).0);
    let lease = pb::Compare {
        target: CompareTarget::Lease.into(),
        target_union: Some(TargetUnion::Lease(0)),
        ..all_modified(CompareResult::Equal, 0)
    };
    assert!(compare(lease).0);
}

#[test]
fn a_transaction_whose_response_is_too_large_is_applied() {
    const VALUE_BYTES: usize = 8 << 20;
    let mut node = node();
    node.put(put("large", &"x".repeat(VALUE_BYTES)));
    let range = op(Request::RequestRange(pb::RangeRequest {
        key: "large".into(),
        ..pb::RangeRequest::default()
    }));
    let txn = |ranges: usize, key: &str| {
        let mut txn = with_put(key);
        txn.success.extend(vec![range.clone(); ranges]);
        request(txn)
    };
    assert_eq!(error(&node.request(txn(2, "a"))), None);
    let outcome = node.request(txn(20, "b"));
    assert_eq!(error(&outcome), Some(api::Error::ResponseTooLarge));
    assert_eq!(node.value("b").as_deref(), Some("v"));
}
