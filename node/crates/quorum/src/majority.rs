//! The size of a quorum, and the crashes that lose it.

use crate::MemberId;

/// Returns the number of healthy voters that a configuration needs to elect a leader and to commit.
pub fn need(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the healthy voters whose crash would leave fewer healthy voters than needed.
pub(crate) fn fatal(voters: usize, healthy: &[MemberId]) -> Vec<MemberId> {
    if healthy.len() <= need(voters) { healthy.to_vec() } else { Vec::new() }
}
