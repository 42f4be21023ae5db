//! The apply monitor: decides whether a member that cannot apply entries should be the leader.
//!
//! Raft only considers a member's log and its messages. A leader whose database cannot be written
//! (a full disk, an fsync that hangs, a stopped thread) still commits entries and sends heartbeats.
//! The followers therefore start no election, while every request that needs the leader's state
//! times out. etcd's process stops in most of these cases. Quorate transfers the leadership and
//! catches up later. So does a leader whose disk alone is slow.
//!
//! ```text
//!   leader cannot apply ─▶ transfer to each connected voter, the longest log first
//!        no voter took over ─▶ try again every RETRY_TIMEOUTS
//!            failed again, and nothing was applied ─▶ step down, once
//! ```
//!
//! A member that cannot apply rejects a transfer, and campaigns late (`campaign_delay.rs`). If it is
//! elected in this state, it stays leader, so the leadership does not move in circles if all disks
//! are full.
//!
//! All inputs are arguments: indexes, ticks, and the leader's information about the other voters.

use std::collections::BTreeSet;

use crate::voters::Voter;

/// Election timeouts after which a leader that has committed entries, but applies none, transfers
/// its leadership. With a lower value, a slow disk, which the other members may also have, would be
/// treated like a failed one.
const LEADER_STALLED_TIMEOUTS: u64 = 5;

/// Election timeouts after which a follower in the same state no longer accepts the leadership.
/// This is less than for a leader: otherwise a single entry that is slow on every member would move
/// the leadership from one to the next.
const FOLLOWER_STALLED_TIMEOUTS: u64 = 1;

/// Election timeouts for which a member must be fit again before it accepts the leadership.
/// Otherwise a disk that is nearly full, or often slow, would move the leadership again and again.
const RECOVERY_TIMEOUTS: u64 = 5;

/// Election timeouts between two attempts to transfer the leadership to all voters.
const RETRY_TIMEOUTS: u64 = 10;

/// Failed attempts after which a leader that applies nothing steps down. One is not enough, because
/// an entry can take long on every member.
const ATTEMPTS: u32 = 2;

/// The action that a leader should take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    Stay,
    Transfer(u64),
    StepDown,
}

/// See the documentation of this module.
#[derive(Debug)]
pub(crate) struct ApplyMonitor {
    election_ticks: u64,
    /// See [`crate::Inputs::is_fit_to_lead`].
    is_fit: bool,
    /// Ticks until a member that is fit again counts as recovered.
    recovery_ticks: u64,
    /// The applied index at the last tick.
    applied: u64,
    /// Ticks since the applied index last increased, while there are committed entries to apply.
    idle_ticks: u64,
    /// Voters to which a transfer was tried in this attempt.
    tried: BTreeSet<u64>,
    /// Failed attempts with all voters.
    attempts: u32,
    /// Ticks until the next attempt.
    retry_ticks: u64,
    /// Whether stepping down is pointless: this member has already done it, or was elected although
    /// it cannot apply entries.
    last_resort: bool,
}

impl ApplyMonitor {
    pub(crate) fn new(election_ticks: u32, applied: u64) -> ApplyMonitor {
        ApplyMonitor {
            election_ticks: u64::from(election_ticks),
            is_fit: true,
            recovery_ticks: 0,
            applied,
            idle_ticks: 0,
            tried: BTreeSet::new(),
            attempts: 0,
            retry_ticks: 0,
            last_resort: false,
        }
    }

    /// Sets [`crate::Inputs::is_fit_to_lead`].
    pub(crate) fn set_fit(&mut self, is_fit: bool) {
        self.is_fit = is_fit;
        if !is_fit {
            self.stand_back();
        }
    }

    /// Leaves the leadership to the others for a while.
    pub(crate) fn stand_back(&mut self) {
        self.recovery_ticks = RECOVERY_TIMEOUTS * self.election_ticks;
    }

    /// Processes a tick, with the current commit index and applied index.
    pub(crate) fn tick(&mut self, committed: u64, applied: u64) {
        if committed > applied && applied == self.applied {
            self.idle_ticks += 1;
        } else {
            self.idle_ticks = 0;
        }
        self.applied = applied;
        if self.is_fit {
            self.recovery_ticks = self.recovery_ticks.saturating_sub(1);
        }
        self.retry_ticks = self.retry_ticks.saturating_sub(1);
        if self.can_lead() {
            self.tried.clear();
            self.attempts = 0;
            self.retry_ticks = 0;
            self.last_resort = false;
        }
    }

    /// Whether there are committed entries, but none has been applied for a long time.
    pub(crate) fn is_stalled(&self) -> bool {
        self.idle_ticks >= LEADER_STALLED_TIMEOUTS * self.election_ticks
    }

    /// Whether this member should accept the leadership.
    pub(crate) fn can_lead(&self) -> bool {
        self.is_fit
            && self.recovery_ticks == 0
            && self.idle_ticks < FOLLOWER_STALLED_TIMEOUTS * self.election_ticks
    }

    /// Must be called when this member is elected.
    pub(crate) fn elected(&mut self) {
        self.tried.clear();
        self.retry_ticks = 0;
        self.last_resort |= !self.can_lead();
    }

    /// Returns the action for this tick. `voters` are the other voters. Must not be called during a
    /// transfer.
    pub(crate) fn decide(&mut self, voters: &[Voter]) -> Decision {
        if self.is_fit && !self.is_stalled() || self.retry_ticks > 0 {
            return Decision::Stay;
        }
        let next = voters
            .iter()
            .filter(|voter| voter.is_connected && !self.tried.contains(&voter.id))
            .max_by_key(|voter| (voter.matched, std::cmp::Reverse(voter.id)));
        if let Some(next) = next {
            self.tried.insert(next.id);
            return Decision::Transfer(next.id);
        }
        // If no voter was tried, none is connected, and raft's own quorum check makes the leader
        // step down.
        self.attempts += u32::from(!self.tried.is_empty());
        if self.attempts >= ATTEMPTS && self.is_stalled() && !self.last_resort {
            self.last_resort = true;
            return Decision::StepDown;
        }
        self.tried.clear();
        self.retry_ticks = RETRY_TIMEOUTS * self.election_ticks;
        Decision::Stay
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::voters::Source;

    const TIMEOUT: u64 = 10;

    fn monitor() -> ApplyMonitor {
        ApplyMonitor::new(TIMEOUT as u32, 5)
    }

    fn ticks(monitor: &mut ApplyMonitor, ticks: u64, committed: u64, applied: u64) {
        for _ in 0..ticks {
            monitor.tick(committed, applied);
        }
    }

    fn voter(id: u64, matched: u64, is_connected: bool) -> Voter {
        Voter { id, matched, is_connected, source: Source::Memory }
    }

    fn two() -> [Voter; 2] {
        [voter(2, 8, true), voter(3, 9, true)]
    }

    #[test]
    fn a_leader_that_applies_or_has_nothing_to_apply_stays() {
        let mut monitor = monitor();
        ticks(&mut monitor, 100 * TIMEOUT, 5, 5);
        assert_eq!(monitor.decide(&two()), Decision::Stay);
        for applied in 6..500 {
            ticks(&mut monitor, LEADER_STALLED_TIMEOUTS * TIMEOUT - 1, 1000, applied);
            assert_eq!(monitor.decide(&two()), Decision::Stay, "slow, not stopped");
        }
    }

    #[test]
    fn a_stalled_leader_tries_each_connected_voter_twice_then_steps_down_once() {
        let mut monitor = monitor();
        ticks(&mut monitor, LEADER_STALLED_TIMEOUTS * TIMEOUT - 1, 9, 5);
        assert_eq!(monitor.decide(&two()), Decision::Stay);
        monitor.tick(9, 5);
        let voters = [two()[0], two()[1], voter(4, 9, false)];
        assert_eq!(monitor.decide(&voters), Decision::Transfer(3));
        assert_eq!(monitor.decide(&voters), Decision::Transfer(2));
        assert_eq!(monitor.decide(&voters), Decision::Stay);
        ticks(&mut monitor, RETRY_TIMEOUTS * TIMEOUT, 9, 5);
        assert_eq!(monitor.decide(&voters), Decision::Transfer(3));
        assert_eq!(monitor.decide(&voters), Decision::Transfer(2));
        assert_eq!(monitor.decide(&voters), Decision::StepDown);
        // It is elected again, because no other member can be. It stays leader, and tries a
        // transfer from time to time.
        monitor.elected();
        let mut transfers = 0;
        for _ in 0..100 * TIMEOUT {
            monitor.tick(9, 5);
            match monitor.decide(&two()) {
                Decision::Stay => {}
                Decision::Transfer(_) => transfers += 1,
                Decision::StepDown => panic!("leadership would move in circles"),
            }
        }
        assert!((16..=20).contains(&transfers), "{transfers} transfers");
    }

    #[test]
    fn a_leader_with_a_full_disk_transfers_its_leadership_at_once_or_continues_to_serve() {
        let mut monitor = monitor();
        monitor.set_fit(false);
        assert_eq!(monitor.decide(&two()), Decision::Transfer(3));
        assert_eq!(monitor.decide(&two()), Decision::Transfer(2));
        // It still applies entries, which is better than no leader.
        assert_eq!(monitor.decide(&two()), Decision::Stay);
        // The other voters are tried again, because their disks may have space now.
        ticks(&mut monitor, RETRY_TIMEOUTS * TIMEOUT, 5, 5);
        assert_eq!(monitor.decide(&two()), Decision::Transfer(3));
    }

    #[test]
    fn there_is_no_transfer_without_another_connected_voter() {
        for voters in [&[][..], &[voter(2, 9, false)]] {
            let mut monitor = monitor();
            ticks(&mut monitor, 100 * TIMEOUT, 9, 5);
            assert_eq!(monitor.decide(voters), Decision::Stay);
        }
    }

    #[test]
    fn a_follower_accepts_the_leadership_only_while_it_can_apply() {
        let mut monitor = monitor();
        assert!(monitor.can_lead());
        ticks(&mut monitor, FOLLOWER_STALLED_TIMEOUTS * TIMEOUT, 9, 5);
        assert!(!monitor.can_lead());
        monitor.tick(9, 6);
        assert!(monitor.can_lead());
        monitor.set_fit(false);
        monitor.set_fit(true);
        assert!(!monitor.can_lead(), "the disk has space only since this tick");
        ticks(&mut monitor, RECOVERY_TIMEOUTS * TIMEOUT, 6, 6);
        assert!(monitor.can_lead());
    }
}
