//! Other threads never find a lease with only a part of its keys.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

/// Attaching this many keys one by one would take several time slices of the scheduler.
const KEYS: usize = 20_000;

const LEASE: i64 = 1;

#[test]
fn a_transaction_attaches_and_detaches_its_keys_at_once() {
    let mut node = node_with_lease();
    let counts = counts_during(&mut node, |node| {
        attach_all(node);
        node.request(InternalRaftRequest {
            delete_range: Some(pb::DeleteRangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                ..pb::DeleteRangeRequest::default()
            }),
            ..InternalRaftRequest::default()
        });
    });
    assert!(counts.is_subset(&[0, KEYS].into()), "{counts:?}");
}

/// A lease without keys would pass the permission checks of `LeaseLeases` and of a renewal.
#[test]
fn a_lease_keeps_its_keys_while_a_snapshot_is_installed() {
    let mut sender = node_with_lease();
    attach_all(&mut sender);
    let mut receiver = node();
    receiver.install_copy_of(&sender);
    let counts = counts_during(&mut receiver, |receiver| receiver.install_copy_of(&sender));
    assert_eq!(counts, [KEYS].into());
}

fn node_with_lease() -> Node {
    let mut node = node();
    node.request(InternalRaftRequest {
        lease_grant: Some(pb::LeaseGrantRequest { id: LEASE, ttl: 60 }),
        ..InternalRaftRequest::default()
    });
    node
}

fn attach_all(node: &mut Node) {
    let attach = |number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            lease: LEASE,
            ..put(&format!("k{number}"), "")
        })),
    };
    let outcome = node.request(InternalRaftRequest {
        txn: Some(pb::TxnRequest {
            success: (0..KEYS).map(attach).collect(),
            ..pb::TxnRequest::default()
        }),
        ..InternalRaftRequest::default()
    });
    assert_eq!(error(&outcome), None);
}

/// The numbers of keys that another thread finds in the lease while `change` runs.
fn counts_during(node: &mut Node, change: impl FnOnce(&mut Node)) -> BTreeSet<usize> {
    /// Also ends the reader if `change` panics.
    struct SetOnDrop<'a>(&'a AtomicBool);
    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let lessor = node.applier.lessor().clone();
    let count = || lessor.with_keys(LeaseId(LEASE), |keys| keys.count());
    let started = Barrier::new(2);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut counts = BTreeSet::from([count()]);
            started.wait();
            while !is_done.load(Ordering::Relaxed) {
                counts.insert(count());
            }
            counts
        });
        let done = SetOnDrop(&is_done);
        started.wait();
        change(node);
        drop(done);
        reader.join().expect("the reader does not panic")
    })
}
