//! The campaign delay: lets the members that would be better leaders campaign first.
//!
//! Raft's timer fires after one to two election timeouts, so a difference of one timeout between two
//! delays decides the order if the timers start together. Every member campaigns eventually, because
//! its log may be the only one with all committed entries. All delays are in election timeouts.

use std::time::Duration;

/// For a member that has recently blocked the commits as a leader, but may have recovered. If its
/// links still fail, it loses a leader before the others do, so one timeout is not enough.
const SUSPECT_DELAY: u64 = 2;

/// For a member that cannot apply entries, or may have blocked the commits before its restart.
const UNFIT_DELAY: u64 = 3;

/// For a leader that has only just blocked the commits. It comes after the unfit members, because a
/// follower is also unfit if it has fallen behind through the fault of this leader.
const BLOCKED_DELAY: u64 = 4;

/// Election timeouts for which [`SUSPECT_DELAY`] applies. They outlast the terms of further leaders
/// that block the commits, or two of them could alternate indefinitely.
const SUSPECT_TIMEOUTS: u64 = 60;

/// Such a term lasts until its streams time out, however short the election timeout is.
const SUSPECT_TIME_MIN: Duration = Duration::from_secs(60);

/// The state of a member at a tick.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidacy {
    /// Whether raft would campaign in this tick.
    pub(crate) is_due: bool,
    /// False while writes are pending or a snapshot is being installed, which rules a campaign out.
    pub(crate) is_durable: bool,
    pub(crate) is_only_voter: bool,
    pub(crate) has_leader: bool,
    /// See `ApplyMonitor::can_lead`.
    pub(crate) can_lead: bool,
}

/// See the documentation of this module.
#[derive(Debug)]
pub(crate) struct CampaignDelay {
    election_ticks: u64,
    tick: Duration,
    /// The least delay of the next campaign, unless there is a leader before it.
    next_delay: u64,
    /// How much longer [`SUSPECT_DELAY`] applies.
    suspect_for: Duration,
    /// Ticks by which the current campaign has been delayed.
    delayed_ticks: u64,
}

impl CampaignDelay {
    pub(crate) fn new(election_ticks: u32, tick: Duration) -> CampaignDelay {
        CampaignDelay {
            election_ticks: u64::from(election_ticks),
            tick,
            next_delay: 0,
            suspect_for: Duration::ZERO,
            delayed_ticks: 0,
        }
    }

    /// Must be called when a leadership has ended in which nothing had committed for long.
    pub(crate) fn blocked(&mut self) {
        self.next_delay = BLOCKED_DELAY;
        let ticks = u32::try_from(SUSPECT_TIMEOUTS * self.election_ticks).unwrap_or(u32::MAX);
        self.suspect_for = self.tick.saturating_mul(ticks).max(SUSPECT_TIME_MIN);
    }

    /// Must be called when a leader restarts with entries that did not commit.
    pub(crate) fn may_have_blocked(&mut self) {
        self.next_delay = UNFIT_DELAY;
    }

    /// Processes a tick, and returns whether a campaign that is due must wait.
    pub(crate) fn tick(&mut self, candidacy: Candidacy) -> bool {
        self.suspect_for = self.suspect_for.saturating_sub(self.tick);
        if !candidacy.is_due && !candidacy.has_leader {
            // Without pre-votes, each campaign of another member resets raft's timer, even one that
            // cannot succeed. If that began the delay again, it would never end.
            self.delayed_ticks += u64::from(self.delayed_ticks > 0);
            return false;
        }
        let is_early = self.delayed_ticks < self.delay(candidacy) * self.election_ticks;
        let waits = candidacy.is_due && (is_early || !candidacy.is_durable);
        if waits {
            self.delayed_ticks += 1;
        } else {
            self.delayed_ticks = 0;
            self.next_delay = 0;
        }
        waits
    }

    fn delay(&self, candidacy: Candidacy) -> u64 {
        if candidacy.is_only_voter {
            0
        } else if !candidacy.can_lead {
            self.next_delay.max(UNFIT_DELAY)
        } else if !self.suspect_for.is_zero() {
            self.next_delay.max(SUSPECT_DELAY)
        } else {
            self.next_delay
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: u64 = 10;
    const TICK: Duration = Duration::from_millis(100);
    const DUE: Candidacy = Candidacy {
        is_due: true,
        is_durable: true,
        is_only_voter: false,
        has_leader: true,
        can_lead: true,
    };
    const UNFIT: Candidacy = Candidacy { can_lead: false, ..DUE };

    fn ticks_until_campaign(delay: &mut CampaignDelay, candidacy: Candidacy) -> u64 {
        (0..1000).take_while(|_| delay.tick(candidacy)).count() as u64
    }

    #[test]
    fn a_member_that_cannot_apply_campaigns_after_the_others() {
        let mut delay = CampaignDelay::new(TIMEOUT as u32, TICK);
        assert!(!delay.tick(DUE));
        for _ in 0..2 {
            assert!(delay.tick(UNFIT));
            assert!(!delay.tick(Candidacy { is_due: false, ..UNFIT }), "there is a leader");
            assert_eq!(ticks_until_campaign(&mut delay, UNFIT), UNFIT_DELAY * TIMEOUT);
        }
    }

    #[test]
    fn a_restarted_leader_delays_one_campaign() {
        let mut delay = CampaignDelay::new(TIMEOUT as u32, TICK);
        delay.may_have_blocked();
        let alone = Candidacy { has_leader: false, ..DUE };
        assert!(!delay.tick(Candidacy { is_due: false, ..alone }));
        assert_eq!(ticks_until_campaign(&mut delay, alone), UNFIT_DELAY * TIMEOUT);
        assert!(!delay.tick(alone));
    }

    #[test]
    fn the_delay_of_a_leader_that_has_blocked_the_commits_shrinks_and_ends() {
        for (tick_ms, suspect_ms) in [(15, 60_000), (100, 60_000), (500, 300_000)] {
            let mut delay = CampaignDelay::new(TIMEOUT as u32, Duration::from_millis(tick_ms));
            delay.blocked();
            assert_eq!(ticks_until_campaign(&mut delay, UNFIT), BLOCKED_DELAY * TIMEOUT);
            for expected in [SUSPECT_DELAY * TIMEOUT, 0] {
                for _ in 0..suspect_ms / tick_ms * 2 / 3 {
                    delay.tick(Candidacy { is_due: false, ..DUE });
                }
                assert_eq!(ticks_until_campaign(&mut delay, DUE), expected, "{tick_ms} ms");
            }
        }
    }
}
