//! The last confirmation of the leader by a quorum, on which the renewals of leases rely.
//!
//! A renewal promises its TTL from the time of its request. The next leader does not know of it, and
//! counts the TTL and one election timeout from its own election. So the promise holds if there was
//! no other leader when the request arrived, and has a margin of one election timeout.
//!
//! A quorum that confirms the leader proves that there was no other one when the confirmation *began*.
//! The arrival of a message proves nothing, because it may have been delayed for any time. The voters
//! of that quorum then reject other candidates for an election timeout, except for the target of a
//! transfer.

use std::time::{Duration, Instant};

/// The order to campaign may still arrive after the leader has given its transfer up, so a transfer
/// counts for this many election timeouts. A later arrival uses a part of the margin.
const TRANSFER_ELECTION_TIMEOUTS: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Confirmation {
    /// The term and the beginning of the latest one.
    latest: Option<(u64, Instant)>,
    /// When this member last ordered another one to campaign.
    transferred: Option<Instant>,
}

impl Confirmation {
    /// Records that a quorum has confirmed the leader of `term`, in a round that `began` earlier.
    pub(crate) fn record(&mut self, term: u64, began: Instant) {
        self.latest = self.latest.max(Some((term, began)));
    }

    /// Must be called before the order to campaign is sent.
    pub(crate) fn record_transfer(&mut self, now: Instant) {
        self.transferred = Some(now);
    }

    /// Whether the leader of `term` had no successor when a request `arrived`.
    pub(crate) fn covers(&self, term: u64, arrived: Instant, election_timeout: Duration) -> bool {
        let transfer_time = TRANSFER_ELECTION_TIMEOUTS * election_timeout;
        let is_transferring = self.transferred.is_some_and(|at| arrived < at + transfer_time);
        let valid = if is_transferring { Duration::ZERO } else { election_timeout / 2 };
        self.latest.is_some_and(|(confirmed, began)| confirmed == term && arrived <= began + valid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_counts_from_its_beginning_and_not_across_a_transfer() {
        let timeout = Duration::from_secs(1);
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut confirmation = Confirmation::default();
        assert!(!confirmation.covers(2, at(0), timeout));
        confirmation.record(2, at(100));
        confirmation.record(2, at(0));
        assert!(confirmation.covers(2, at(600), timeout));
        assert!(!confirmation.covers(2, at(601), timeout));
        assert!(!confirmation.covers(3, at(100), timeout));

        confirmation.record_transfer(at(200));
        assert!(!confirmation.covers(2, at(300), timeout));
        confirmation.record(2, at(400));
        assert!(confirmation.covers(2, at(400), timeout));
        assert!(!confirmation.covers(2, at(401), timeout));
        confirmation.record(2, at(10_200));
        assert!(confirmation.covers(2, at(10_300), timeout));
    }
}
