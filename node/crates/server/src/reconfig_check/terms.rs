//! The terms on which one change is checked, on their way from its request to the raft loop.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorum::{Fault, Rule};
use raftpb::MemberId;

/// A test of the members is valid for this long. A change that has waited longer, for example for
/// an earlier one, needs another test.
const TEST_AGE_MAX: Duration = Duration::from_secs(1);

/// Terms that no check has taken are dropped after this time, which is longer than any request
/// waits: the longest election timeout is 50 s.
const TERMS_AGE_MAX: Duration = Duration::from_secs(120);

/// The result of a test of the members.
#[derive(Clone, Debug)]
pub(crate) struct Tested {
    pub(crate) ended: Instant,
    /// Has an entry for each member that was tested.
    pub(crate) faults: BTreeMap<MemberId, Option<Fault>>,
}

/// What the check of one change needs in addition to the state of raft.
#[derive(Clone, Debug)]
pub(crate) struct Terms {
    /// The rule of the member that the client has called, as in etcd.
    pub(crate) rule: Rule,
    pub(crate) tested: Option<Tested>,
}

impl Terms {
    /// The result of a recent test of this member; `None` if there was no such test.
    pub(super) fn result_of(&self, id: MemberId, now: Instant) -> Option<Option<Fault>> {
        let tested = self.tested.as_ref()?;
        let is_recent = now.saturating_duration_since(tested.ended) <= TEST_AGE_MAX;
        tested.faults.get(&id).copied().filter(|_| is_recent)
    }
}

/// Identifies a proposed change: the peer that has forwarded it, and the ID of its request.
pub(crate) type ProposalId = (Option<MemberId>, u64);

/// The terms of the changes that are proposed and not checked yet.
#[derive(Default)]
pub(crate) struct Proposed(Mutex<BTreeMap<ProposalId, (Instant, Terms)>>);

impl Proposed {
    /// Must be called before the change is passed to raft.
    pub(crate) fn insert(&self, id: ProposalId, terms: Terms) {
        let now = Instant::now();
        let mut proposed = self.0.lock();
        proposed.retain(|_, (since, _)| now.saturating_duration_since(*since) < TERMS_AGE_MAX);
        proposed.insert(id, (now, terms));
    }

    /// Removes the terms of a change, and returns them.
    pub(crate) fn take(&self, id: ProposalId) -> Option<Terms> {
        self.0.lock().remove(&id).map(|(_, terms)| terms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_counts_only_for_its_members_and_only_for_a_moment() {
        let ended = Instant::now();
        let faults = BTreeMap::from([(MemberId(1), None), (MemberId(2), Some(Fault::Log))]);
        let terms = Terms { rule: Rule::Strict, tested: Some(Tested { ended, faults }) };
        assert_eq!(terms.result_of(MemberId(1), ended), Some(None));
        assert_eq!(terms.result_of(MemberId(2), ended), Some(Some(Fault::Log)));
        assert_eq!(terms.result_of(MemberId(3), ended), None);
        assert_eq!(terms.result_of(MemberId(1), ended + 2 * TEST_AGE_MAX), None);
    }
}
