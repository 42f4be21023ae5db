//! The error for a proposal that has timed out (etcd `parseProposeCtxErr`).
//!
//! ```text
//! began     elected        now
//!   |---------|-------------|      a new leader after the proposal began: the old one may have lost it
//!      |<---->| at most two election timeouts; the old leader would have answered an older proposal
//! ```
//!
//! Only the new leader has the time of its election. The other members check their connections.

use std::time::{Duration, Instant};

use raftpb::MemberId;

use crate::member::Member;

impl Member {
    /// The error for a proposal that began at this time and has timed out now.
    pub(crate) fn timeout_reason(&self, began: Instant) -> api::Error {
        let situation = Situation {
            elected: self.progress.elected_at(),
            election_timeout: self.config.raft.election_timeout(),
            connected: self.is_connected_since(began),
        };
        situation.error(began)
    }

    /// Whether a leader has been connected to a majority since then, or a follower to its leader.
    /// True if there is no leader.
    fn is_connected_since(&self, began: Instant) -> bool {
        let held = |id: MemberId| {
            id == self.id || self.peers.active_since(id).is_some_and(|since| since < began)
        };
        match self.progress.leader() {
            0 => true,
            leader if leader == self.id.0 => {
                let cluster = self.state.get().cluster.get();
                // etcd counts learners too.
                let (all, connected) =
                    cluster.members().fold((0, 0), |(all, connected), member| {
                        (all + 1, connected + usize::from(held(member.id)))
                    });
                connected > all / 2
            }
            leader => held(MemberId(leader)),
        }
    }
}

struct Situation {
    /// When this member last became the leader.
    elected: Option<Instant>,
    election_timeout: Duration,
    connected: bool,
}

impl Situation {
    fn error(&self, began: Instant) -> api::Error {
        let leader_changed = self.elected.is_some_and(|elected| {
            began < elected && elected.duration_since(began) < 2 * self.election_timeout
        });
        if leader_changed {
            api::Error::TimeoutDueToLeaderFail
        } else if self.connected {
            api::Error::Timeout
        } else {
            api::Error::TimeoutDueToConnectionLost
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_depends_on_elections_and_connections() {
        let elected = Instant::now();
        let before = |ms| elected - Duration::from_millis(ms);
        let situation = |elected, connected| Situation {
            elected,
            election_timeout: Duration::from_millis(1000),
            connected,
        };
        let leads = situation(Some(elected), true);
        assert_eq!(leads.error(before(1)), api::Error::TimeoutDueToLeaderFail);
        assert_eq!(leads.error(before(1999)), api::Error::TimeoutDueToLeaderFail);
        assert_eq!(leads.error(before(2000)), api::Error::Timeout);
        assert_eq!(leads.error(elected), api::Error::Timeout);
        assert_eq!(situation(None, true).error(before(1)), api::Error::Timeout);
        assert_eq!(situation(None, false).error(elected), api::Error::TimeoutDueToConnectionLost);
    }
}
