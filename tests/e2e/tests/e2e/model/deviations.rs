//! Where etcd 3.7 and Quorate contradict etcd's documentation. Each deviation has a row in
//! docs/reference/known-differences*.md.

use std::collections::BTreeSet;

use testkit::Kind;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deviation {
    /// With a sort target, no order and a limit, only the first `limit + 1` keys are sorted.
    LimitBeforeSort,
    /// A stream with a sort target and no order omits and repeats keys. It is not sent.
    StreamSortsEachChunk,
    /// In a transaction, a range at a negative revision is "compacted".
    NegativeRevisionInTxn,
    /// A transaction may put a key into a range without an end that it deletes. It is not sent,
    /// because etcd crashes later.
    PutIntoOpenDelete,
    /// A grant adds a second permission for its range, unless that is the first one at its key.
    GrantAddsPermission,
    /// A range with `keys_only` has no leases, unless it is sorted by value.
    KeysWithoutLease,
    /// A nested transaction may delete a key that an earlier nested one puts. A compaction at their
    /// revision removes the event of the put.
    DeleteAfterSiblingPut,
    /// The comparisons of a nested transaction do not see the changes of earlier operations.
    NestedComparisonSeesOldState,
    /// A watch continues after its user has lost the permission.
    WatchOutlivesPermission,
}

const OF_BOTH: [Deviation; 2] =
    [Deviation::DeleteAfterSiblingPut, Deviation::NestedComparisonSeesOldState];

const ONLY_OF_ETCD: [Deviation; 7] = [
    Deviation::KeysWithoutLease,
    Deviation::WatchOutlivesPermission,
    Deviation::LimitBeforeSort,
    Deviation::StreamSortsEachChunk,
    Deviation::NegativeRevisionInTxn,
    Deviation::PutIntoOpenDelete,
    Deviation::GrantAddsPermission,
];

/// The deviations of one program. The model imitates them, so that it keeps the program's state, and
/// so that a deviation which has disappeared fails the test too.
pub(super) struct Deviations {
    listed: BTreeSet<Deviation>,
    seen: BTreeSet<Deviation>,
}

impl Deviations {
    pub(super) fn of(kind: Kind) -> Deviations {
        let mut listed = BTreeSet::from(OF_BOTH);
        if kind == Kind::Etcd {
            listed.extend(ONLY_OF_ETCD);
        }
        Deviations { listed, seen: BTreeSet::new() }
    }

    /// Whether the program deviates, for a request that meets the case.
    pub(super) fn meets(&mut self, deviation: Deviation) -> bool {
        self.seen.insert(deviation);
        self.listed.contains(&deviation)
    }

    /// The listed deviations that no request has met.
    pub(super) fn unseen(&self) -> BTreeSet<Deviation> {
        &self.listed - &self.seen
    }
}
