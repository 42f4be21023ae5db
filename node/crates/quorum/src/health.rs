//! Health of a member: healthy, or unhealthy with a reason. A member that is not known to be healthy
//! is unhealthy.

use std::fmt::{Display, Formatter, Result};
use std::time::Duration;

use crate::{Fault, Role};

/// How long a voter must have been connected to count as healthy: etcd's `HealthInterval`. A member
/// in a crash loop is connected most of the time, but never for long.
pub const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// The same for a learner that is promoted. It is shorter because a client waits for the result:
/// etcd promotes at once, and its clients time out after five seconds.
pub const LEARNER_INTERVAL: Duration = Duration::from_secs(2);

/// Returns how long a member of this role must have been connected to count as healthy.
pub fn interval(role: Role) -> Duration {
    match role {
        Role::Voter => HEALTH_INTERVAL,
        Role::Learner => LEARNER_INTERVAL,
    }
}

/// Health of a member, as the observer sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    Healthy,
    /// Not known to be healthy; it may still run.
    Unhealthy(UnhealthyReason),
}

/// Why a member is not known to be healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UnhealthyReason {
    /// The observer could not reach it.
    Unknown,
    NotStarted,
    /// Its peer streams are not connected.
    NotConnected,
    /// Its peer streams have been connected for this time only; see [`interval`].
    ConnectedFor(Duration),
    /// Time since the leader received its last raft message.
    NoMessageFor(Duration),
    /// The leader has received no raft message from it in this term.
    NoMessageInTerm,
    /// It did not answer the last probe.
    ProbeUnanswered,
    /// It answers, but is being stopped. Only the operator, which stops members, sets this.
    Leaving,
    /// It is connected and answers, but cannot store entries, or its data is damaged.
    Fault(Fault),
}

impl Health {
    /// Returns the health of another member, as the leader sees it. It is healthy if it has been
    /// connected for [`interval`] and its last raft message is no older than one election timeout.
    /// `last_message_ago` is the age of its last raft message in this leader's term.
    pub fn seen_by_leader(
        role: Role,
        connected_for: Option<Duration>,
        last_message_ago: Option<Duration>,
        election_timeout: Duration,
    ) -> Health {
        match (Health::connected(role, connected_for), last_message_ago) {
            (Some(reason), _) => Health::Unhealthy(reason),
            (None, None) => Health::Unhealthy(UnhealthyReason::NoMessageInTerm),
            (None, Some(age)) if age > election_timeout => {
                Health::Unhealthy(UnhealthyReason::NoMessageFor(age))
            }
            (None, Some(_)) => Health::Healthy,
        }
    }

    /// Returns the health of another member, as a follower sees it that checks a step because the
    /// leader runs etcd. It is healthy if it has been connected for [`interval`] and answered the
    /// last probe.
    pub fn seen_by_follower(
        role: Role,
        connected_for: Option<Duration>,
        probe_answered: bool,
    ) -> Health {
        match Health::connected(role, connected_for) {
            Some(reason) => Health::Unhealthy(reason),
            None if probe_answered => Health::Healthy,
            None => Health::Unhealthy(UnhealthyReason::ProbeUnanswered),
        }
    }

    /// Adds the result of [`Fault::of`]. A member that is already unhealthy keeps its reason: one
    /// without a connection cannot store entries either.
    #[must_use]
    pub fn with_fault(self, fault: Option<Fault>) -> Health {
        match (self, fault) {
            (Health::Healthy, Some(fault)) => Health::Unhealthy(UnhealthyReason::Fault(fault)),
            _ => self,
        }
    }

    /// Returns the fault of a member that is unhealthy because of one.
    pub fn fault(self) -> Option<Fault> {
        match self {
            Health::Unhealthy(UnhealthyReason::Fault(fault)) => Some(fault),
            _ => None,
        }
    }

    /// Whether [damage](Fault::is_damage) is all that is wrong with the member.
    pub fn is_only_damaged(self) -> bool {
        self.fault().is_some_and(Fault::is_damage)
    }

    fn connected(role: Role, connected_for: Option<Duration>) -> Option<UnhealthyReason> {
        match connected_for {
            None => Some(UnhealthyReason::NotConnected),
            // Strictly longer, as in etcd.
            Some(age) if age <= interval(role) => Some(UnhealthyReason::ConnectedFor(age)),
            Some(_) => None,
        }
    }
}

impl Display for UnhealthyReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            UnhealthyReason::Unknown => f.write_str("could not be asked"),
            UnhealthyReason::NotStarted => f.write_str("has never started"),
            UnhealthyReason::NotConnected => f.write_str("is not connected"),
            UnhealthyReason::ConnectedFor(age) => write!(
                f,
                "has been connected for only {age:.1?}, a voter needs {HEALTH_INTERVAL:?} and a learner {LEARNER_INTERVAL:?}"
            ),
            UnhealthyReason::NoMessageFor(age) => write!(f, "last sent a message {age:.1?} ago"),
            UnhealthyReason::NoMessageInTerm => f.write_str("has sent no message in this term"),
            UnhealthyReason::ProbeUnanswered => f.write_str("did not answer the last probe"),
            UnhealthyReason::Leaving => f.write_str("is terminating"),
            UnhealthyReason::Fault(fault) => write!(f, "{fault}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_secs(1);

    fn ms(ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(ms))
    }

    #[test]
    fn a_leader_requires_a_connection_and_a_recent_message() {
        let cases = [
            (ms(5001), ms(1000), Health::Healthy),
            (None, ms(0), Health::Unhealthy(UnhealthyReason::NotConnected)),
            (ms(5000), ms(0), Health::Unhealthy(UnhealthyReason::ConnectedFor(HEALTH_INTERVAL))),
            (
                ms(9000),
                ms(1001),
                Health::Unhealthy(UnhealthyReason::NoMessageFor(Duration::from_millis(1001))),
            ),
            (ms(9000), None, Health::Unhealthy(UnhealthyReason::NoMessageInTerm)),
        ];
        for (connected, last_message, health) in cases {
            assert_eq!(
                Health::seen_by_leader(Role::Voter, connected, last_message, ELECTION),
                health
            );
        }
    }

    #[test]
    fn a_learner_needs_a_shorter_connection() {
        let health = |connected| Health::seen_by_leader(Role::Learner, connected, ms(0), ELECTION);
        assert_eq!(health(ms(2001)), Health::Healthy);
        let early = Duration::from_millis(2000);
        assert_eq!(health(ms(2000)), Health::Unhealthy(UnhealthyReason::ConnectedFor(early)));
        assert_eq!(health(None), Health::Unhealthy(UnhealthyReason::NotConnected));
    }

    #[test]
    fn a_follower_requires_a_connection_and_an_answered_probe() {
        let cases = [
            (ms(5001), true, Health::Healthy),
            (ms(5001), false, Health::Unhealthy(UnhealthyReason::ProbeUnanswered)),
            (None, true, Health::Unhealthy(UnhealthyReason::NotConnected)),
        ];
        for (connected, answered, health) in cases {
            assert_eq!(Health::seen_by_follower(Role::Voter, connected, answered), health);
        }
    }
}
