//! A user's request for a single member, and the reasons to refuse it.

use std::fmt::{Display, Formatter, Result};

/// A request that the operator has not fulfilled yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Restart(RestartOf),
    Stop,
    /// The member is to become the leader.
    Lead,
}

/// Whose restart a user has requested since a Pod was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RestartOf {
    Member,
    /// All members, one after the other.
    Cluster,
}

/// The request to stop a member until the request is withdrawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Stop {
    #[default]
    No,
    /// The member runs on, and gets a new Pod if it loses its own.
    Requested,
    /// The quorum could spare the member. It now stays stopped whatever happens to the others,
    /// because somebody may be working on its volume.
    Accepted,
}

/// Why a request is not followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The other voters are no healthy quorum.
    Quorum {
        voters: usize,
        needed: usize,
        /// Those of the other voters that are not healthy.
        unhealthy: Vec<String>,
    },
    /// This voter has to be healthy first.
    Unhealthy {
        member: String,
    },
    NoQuorum,
    NoVoter,
    /// Its volume is deleted with its Pod.
    LosesData,
    /// It reads or repairs its data, or these differ from those of the others.
    Repairs,
    /// It could not start again on its node.
    NodeLeaves,
    Migrates,
    Paused,
}

impl Display for Refusal {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Refusal::Quorum { voters, needed, unhealthy } => {
                let left = voters.saturating_sub(unhealthy.len() + 1);
                write!(
                    f,
                    "it would cost the quorum: {left} of {voters} voters would be healthy, and a \
                     quorum needs {needed}"
                )?;
                if unhealthy.is_empty() {
                    return Ok(());
                }
                write!(f, "; not healthy: {}", unhealthy.join(", "))
            }
            Refusal::Unhealthy { member } => write!(f, "{member} has to be healthy first"),
            Refusal::NoQuorum => f.write_str("the operator reaches no quorum"),
            Refusal::NoVoter => f.write_str("it is no voter"),
            Refusal::LosesData => f.write_str(
                "its data would be lost with its pod; delete its QuorateMember to replace it",
            ),
            Refusal::Repairs => f.write_str(
                "it is reading or repairing its data, or has data that a restart could destroy",
            ),
            Refusal::NodeLeaves => f.write_str("it could not start again, because the only node that can use its volume is cordoned"),
            Refusal::Migrates => f.write_str("a migration is in progress"),
            Refusal::Paused => f.write_str("spec.paused is set"),
        }
    }
}
