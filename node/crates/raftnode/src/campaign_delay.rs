//! The campaign delay: lets the members that would be better leaders campaign first.
//!
//! Raft's timer fires after one to two election timeouts, so a difference of one timeout between two
//! delays decides the order. Every member campaigns eventually, because its log may be the only one
//! with all committed entries. All constants are in election timeouts.

/// For a member that has recently blocked the commits as a leader, but may have recovered.
const SUSPECT_DELAY: u64 = 1;

/// For a member that cannot apply entries, or may have blocked the commits before its restart.
const UNFIT_DELAY: u64 = 3;

/// For a leader that has only just blocked the commits. It comes after the unfit members, because a
/// follower is also unfit if it has fallen behind through the fault of this leader.
const BLOCKED_DELAY: u64 = 4;

/// How long [`SUSPECT_DELAY`] applies. This outlasts the terms of further leaders that block the
/// commits, or two of them could alternate indefinitely.
const SUSPECT_TIMEOUTS: u64 = 60;

/// The state of a member at a tick.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidacy {
    /// Whether raft would campaign in this tick.
    pub(crate) is_due: bool,
    pub(crate) has_leader: bool,
    /// See `ApplyMonitor::can_lead`.
    pub(crate) can_lead: bool,
}

/// See the documentation of this module.
#[derive(Debug)]
pub(crate) struct CampaignDelay {
    election_ticks: u64,
    /// The least delay of the next campaign, unless there is a leader before it.
    next_delay: u64,
    /// The ticks that remain of [`SUSPECT_TIMEOUTS`].
    suspect_ticks: u64,
    /// Ticks by which the current campaign has been delayed.
    delayed_ticks: u64,
}

impl CampaignDelay {
    pub(crate) fn new(election_ticks: u32) -> CampaignDelay {
        CampaignDelay {
            election_ticks: u64::from(election_ticks),
            next_delay: 0,
            suspect_ticks: 0,
            delayed_ticks: 0,
        }
    }

    /// Must be called when a leadership has ended in which nothing had committed for long.
    pub(crate) fn blocked(&mut self) {
        self.next_delay = BLOCKED_DELAY;
        self.suspect_ticks = SUSPECT_TIMEOUTS * self.election_ticks;
    }

    /// Must be called when a leader restarts with entries that did not commit.
    pub(crate) fn may_have_blocked(&mut self) {
        self.next_delay = UNFIT_DELAY;
    }

    /// Processes a tick, and returns whether a campaign that is due must wait.
    pub(crate) fn tick(&mut self, candidacy: Candidacy) -> bool {
        self.suspect_ticks = self.suspect_ticks.saturating_sub(1);
        if !candidacy.is_due && !candidacy.has_leader {
            // Without pre-votes, each campaign of another member resets raft's timer, even one that
            // cannot succeed. If that began the delay again, it would never end.
            self.delayed_ticks += u64::from(self.delayed_ticks > 0);
            return false;
        }
        let delay = if !candidacy.can_lead {
            UNFIT_DELAY
        } else if self.suspect_ticks > 0 {
            SUSPECT_DELAY
        } else {
            0
        };
        let delay_ticks = delay.max(self.next_delay) * self.election_ticks;
        let waits = candidacy.is_due && self.delayed_ticks < delay_ticks;
        if waits {
            self.delayed_ticks += 1;
        } else {
            self.delayed_ticks = 0;
            self.next_delay = 0;
        }
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: u64 = 10;
    const DUE: Candidacy = Candidacy { is_due: true, has_leader: true, can_lead: true };
    const UNFIT: Candidacy = Candidacy { can_lead: false, ..DUE };

    fn ticks_until_campaign(delay: &mut CampaignDelay, candidacy: Candidacy) -> u64 {
        (0..1000).take_while(|_| delay.tick(candidacy)).count() as u64
    }

    #[test]
    fn a_member_that_cannot_apply_campaigns_after_the_others() {
        let mut delay = CampaignDelay::new(TIMEOUT as u32);
        assert!(!delay.tick(DUE));
        for _ in 0..2 {
            assert!(delay.tick(UNFIT));
            assert!(!delay.tick(Candidacy { is_due: false, ..UNFIT }), "there is a leader");
            assert_eq!(ticks_until_campaign(&mut delay, UNFIT), UNFIT_DELAY * TIMEOUT);
        }
    }

    #[test]
    fn a_restarted_leader_delays_one_campaign() {
        let mut delay = CampaignDelay::new(TIMEOUT as u32);
        delay.may_have_blocked();
        let alone = Candidacy { has_leader: false, ..DUE };
        assert!(!delay.tick(Candidacy { is_due: false, ..alone }));
        assert_eq!(ticks_until_campaign(&mut delay, alone), UNFIT_DELAY * TIMEOUT);
        assert!(!delay.tick(alone));
    }

    #[test]
    fn the_delay_of_a_leader_that_has_blocked_the_commits_shrinks_and_ends() {
        let mut delay = CampaignDelay::new(TIMEOUT as u32);
        delay.blocked();
        assert_eq!(ticks_until_campaign(&mut delay, UNFIT), BLOCKED_DELAY * TIMEOUT);
        assert_eq!(ticks_until_campaign(&mut delay, DUE), SUSPECT_DELAY * TIMEOUT);
        for _ in 0..SUSPECT_TIMEOUTS * TIMEOUT {
            delay.tick(Candidacy { is_due: false, ..DUE });
        }
        assert!(!delay.tick(DUE));
    }
}
