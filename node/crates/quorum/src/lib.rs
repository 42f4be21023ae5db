//! The safety check for membership changes: may this step be taken without losing the quorum?
//!
//! The leader runs it in the raft turn that appends the change; the operator's planner runs it
//! before it requests a step. All functions are pure and have no dependencies: no I/O, no clock.
//!
//! ```text
//!   state of each member ─┐
//!   requested step ───────┼─▶ check_step ─▶ Verdict: allow | allow with a warning | refuse
//!   policy ───────────────┘            with the numbers, the unhealthy voters, and advice
//! ```
//!
//! **The rule.** A configuration has N voters, of which H are healthy. To elect a leader and to
//! commit, it needs need(N) = ⌊N/2⌋ + 1 healthy voters. A crash is *fatal* if it leaves fewer;
//! fatal(C) is the set of healthy voters whose crash is fatal. A step from configuration C to D is
//! allowed if
//!
//! - (a) etcd 3.7's own check allows it ([`etcd`]);
//! - (b) H(D) ≥ need(N(D)), where an added voter does not count as healthy; as in etcd, one voter
//!   may become two;
//! - (c) every voter of C is healthy, or fatal(D) ⊆ fatal(C): while a voter is unhealthy, no step
//!   may make a further crash fatal;
//! - (d) a promoted learner is healthy.
//!
//! A member is *unhealthy* if it is not known to be healthy ([`Health`]). It may still
//! run: it counts as a voter, but not as a healthy one. While every voter is healthy, the only step
//! that the rule refuses and etcd allows is the promotion of an unhealthy learner; other steps may
//! get a warning.
//!
//! **Damaged voters.** A voter whose only fault is [damage](Fault::is_damage) votes and stores
//! entries. It counts as healthy for the steps that replace another member: the removal of an
//! unhealthy voter or of a learner, the addition of a learner, and a promotion. That requires a
//! healthy voter, which has the good copy for the learner. For all other steps it is unhealthy, so
//! no healthy voter is removed or stopped in reliance on it.
//!
//! **Verification.** `tests/model.rs` searches all states that a cluster can reach with three
//! faults, and models the actual state separately from what the leader sees. It checks four
//! properties of the rule. With etcd's rule, the same search finds four kinds of step that make a
//! crash fatal. `tests/model/damage.rs` checks every step in every small cluster with damaged voters.
//!
//! This crate derives health from what an observer has seen ([`Health`], [`Fault`]) and from what a
//! member reports ([`Finding`], [`Cause`]), but observes nothing itself,
//! and contains no raft, authorization or error codes. The rule applies only before a change is in the log: when an entry is applied,
//! it must mean the same on every member.
#![forbid(unsafe_code)]

mod cause;
pub mod etcd;
mod fault;
mod finding;
mod health;
mod majority;
mod rule;
#[cfg(test)]
mod table;
mod verdict;

use std::time::Duration;

pub use cause::{Cause, Level};
pub use fault::{
    DATABASE_STALL_MIN, DISK_TEST_TIME_MAX, Fault, LOG_STALL_MIN, TEST_DISKS_METADATA,
};
pub use finding::Finding;
pub use health::{HEALTH_INTERVAL, Health, LEARNER_INTERVAL, UnhealthyReason, interval};
pub use majority::need;
pub use rule::check_step;
pub use verdict::{Advice, Answer, Arithmetic, Reason, Verdict, Warning};

/// The ID of a member. `Display` writes lower-case hexadecimal without padding, as etcd does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl std::fmt::Display for MemberId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The role of a member in the raft configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    Voter,
    Learner,
}

/// The state of one member, as the observer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    pub role: Role,
    /// Whether it has published its name. etcd's check uses this; such a member may have stopped
    /// since.
    pub started: bool,
    /// How long its peer streams have been connected without interruption; `None` if they are not
    /// connected. etcd's check uses this. An observer without peer streams sets `Duration::MAX` for
    /// a member that has answered it.
    pub connected_for: Option<Duration>,
    /// The observer itself is healthy unless it has a [`Fault`].
    pub health: Health,
    /// Index up to which its log is known to match the leader's; `None` if unknown.
    pub matched: Option<u64>,
}

impl Member {
    pub fn is_healthy_voter(&self) -> bool {
        self.role == Role::Voter && self.health == Health::Healthy
    }
}

/// The membership as one observer sees it at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The observer, if it is a member.
    pub observer: Option<MemberId>,
    /// The leader, if known.
    pub leader: Option<MemberId>,
    /// The members of the applied configuration.
    pub members: Vec<Member>,
    /// The commit index.
    pub committed: u64,
    /// Whether the log may hold a conf change that is not applied, or a new leader has not yet
    /// applied its own first entry. Until then it is unknown from which configuration a step would
    /// start.
    pub unapplied_change: bool,
}

impl View {
    /// The member with this ID; `None` if it is not in the view.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.role == Role::Voter)
    }
}

/// A step to check: a membership change, or an operation that interrupts a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Add a member that is a voter at once.
    AddVoter,
    AddLearner,
    /// Make a learner a voter.
    Promote(MemberId),
    Remove(MemberId),
    /// Change the peer URLs of a member. etcd does not check this step, and a member checks it
    /// only while a voter has a [`Fault`].
    UpdateUrls(MemberId),
    /// Restart the process of a member. Only the operator checks this step.
    Restart(MemberId),
    /// Transfer the leadership to a member.
    MoveLeader(MemberId),
}

/// Which parts of the rule apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Rule {
    /// None: `--strict-reconfig-check=false`.
    Off,
    /// (a) only: `--quorate-membership-rule=etcd`.
    Etcd,
    /// (a) to (d).
    #[default]
    Strict,
}

/// How strict the check is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Policy {
    pub rule: Rule,
    /// Whether to refuse steps that would otherwise get a warning.
    pub refuse_warnings: bool,
    /// Whether a restart may make a cluster of one or two voters unavailable while it lasts.
    pub accept_outage: bool,
}

impl Policy {
    /// Returns the operator's policy. It refuses every step with a warning, except for a restart
    /// whose outage the user has accepted.
    pub fn operator(accept_outage: bool) -> Policy {
        Policy { rule: Rule::Strict, refuse_warnings: true, accept_outage }
    }
}
