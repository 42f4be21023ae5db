//! The result of a check: allowed, allowed with a warning, or refused, with numbers and advice.

use std::fmt::{Display, Formatter, Result};

use crate::etcd::Refusal;
use crate::majority::{fatal, need};
use crate::{MemberId, Step, UnhealthyReason};

/// The result for one step. `Display` writes it as one line of text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub step: Step,
    pub answer: Answer,
    /// The current configuration.
    pub before: Arithmetic,
    /// The configuration after the step.
    pub after: Arithmetic,
    /// The unhealthy voters with the reasons, sorted by ID.
    pub(crate) unhealthy_voters: Vec<(MemberId, UnhealthyReason)>,
    /// Those of them that are only damaged, and count as healthy in `before` and `after`.
    pub(crate) counted_damaged: Vec<MemberId>,
    /// A safer way, or one that would make a refused step possible.
    pub advice: Option<Advice>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Allow,
    /// Allowed, with a risk or an outage.
    Warn(Warning),
    Refuse(Reason),
}

/// The numbers of one configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arithmetic {
    pub voters: usize,
    /// The voters that count as healthy for the step, sorted by ID.
    pub healthy: Vec<MemberId>,
}

/// The risk or the outage that comes with an allowed step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Warning {
    /// Until the new voter starts, crashes are fatal that are not fatal now.
    CrashesBecomeFatal,
    /// The cluster cannot commit until the new voter starts.
    StopsUntilStarted,
    /// The cluster is unavailable until the member runs again.
    Outage,
    /// This voter is unhealthy, but may still vote, and the others are not a healthy quorum.
    MayStillVote(MemberId),
}

/// Why a step is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Part (a): etcd would also refuse the step, with this error.
    Etcd(Refusal),
    /// Part (b): the healthy voters would not be a quorum.
    QuorumLost,
    /// Part (c): a voter is unhealthy, and the crash of these voters would become fatal.
    CrashesBecomeFatal(Vec<MemberId>),
    /// Part (d): the learner is unhealthy and would become an unhealthy voter.
    LearnerUnhealthy(MemberId, UnhealthyReason),
    /// An earlier change is not applied yet; the caller may retry after that.
    ChangeUnapplied,
    /// Without this voter there would be no quorum.
    StopIsFatal(MemberId),
    /// With one or two voters every restart is an outage, which the policy does not accept.
    Outage,
    /// The new leader would be unhealthy.
    TransfereeUnhealthy(MemberId, UnhealthyReason),
    /// The new leader would have to catch up first.
    TransfereeBehind {
        id: MemberId,
        /// Index up to which its log is known to match the leader's.
        matched: Option<u64>,
        committed: u64,
    },
    /// The step would have this warning, and the policy refuses warnings.
    Warned(Warning),
}

/// The action to take instead of the step, or before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Advice {
    /// First bring these unhealthy voters back, or remove them.
    RestoreFirst(Vec<MemberId>),
    /// Add the member as a learner, start it, then promote it.
    AddLearnerFirst,
    /// First start these members; remove those that cannot start.
    StartFirst(Vec<MemberId>),
    /// First move the leadership to another member.
    MoveLeaderFirst,
    /// Retry in a moment.
    Wait,
    /// Accept an outage in the policy.
    AcceptOutage,
}

impl Verdict {
    /// Returns whether the step may be taken, with or without a warning.
    pub fn allowed(&self) -> bool {
        !matches!(self.answer, Answer::Refuse(_))
    }

    /// Returns the healthy voters whose crash is not fatal now, but would be after the step.
    pub(crate) fn newly_fatal(&self) -> Vec<MemberId> {
        let before = self.before.fatal();
        let mut newly = self.after.fatal();
        newly.retain(|id| !before.contains(id));
        newly
    }
}

impl Arithmetic {
    /// Returns the number of healthy voters that the configuration needs.
    pub fn need(&self) -> usize {
        need(self.voters)
    }

    /// Returns the healthy voters whose crash is fatal.
    pub fn fatal(&self) -> Vec<MemberId> {
        fatal(self.voters, &self.healthy)
    }
}

impl Warning {
    /// Returns whether a policy that refuses warnings still allows this one: an outage is checked
    /// against `accept_outage` before.
    pub(crate) fn was_accepted(self) -> bool {
        self == Warning::Outage
    }
}

impl Display for Verdict {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match &self.answer {
            Answer::Allow => write!(f, "{}: allowed", self.step)?,
            Answer::Warn(warning) => write!(f, "{}: allowed, but {warning}", self.step)?,
            Answer::Refuse(reason) => write!(f, "{}: refused, {reason}", self.step)?,
        }
        write!(f, "; now {}", self.before)?;
        if self.after != self.before {
            write!(f, "; then {}", self.after)?;
        }
        for (id, reason) in &self.unhealthy_voters {
            write!(f, "; voter {id} {reason}")?;
            if self.counted_damaged.contains(id) {
                f.write_str(", but counts as healthy for this step")?;
            }
        }
        match &self.advice {
            Some(advice) => write!(f, "; {advice}"),
            None => Ok(()),
        }
    }
}

impl Display for Arithmetic {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let Arithmetic { voters, healthy } = self;
        let crashes = if healthy.len() < self.need() {
            "no quorum"
        } else if self.fatal().is_empty() {
            "any one may crash"
        } else {
            "no healthy one may crash"
        };
        write!(
            f,
            "{voters} voter{}, {} healthy, {} needed, {crashes}",
            if *voters == 1 { "" } else { "s" },
            healthy.len(),
            self.need()
        )
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Step::AddVoter => f.write_str("add a voter"),
            Step::AddLearner => f.write_str("add a learner"),
            Step::Promote(id) => write!(f, "promote {id}"),
            Step::Remove(id) => write!(f, "remove {id}"),
            Step::UpdateUrls(id) => write!(f, "change the peer urls of {id}"),
            Step::Restart(id) => write!(f, "restart {id}"),
            Step::MoveLeader(id) => write!(f, "move the leader to {id}"),
        }
    }
}

impl Display for Warning {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Warning::CrashesBecomeFatal => {
                "until the new voter has started, no healthy voter may crash"
            }
            Warning::StopsUntilStarted => "the cluster stops until the new voter has started",
            Warning::Outage => "the cluster stops until it is back",
            Warning::MayStillVote(_) => {
                "it may still vote, and the others are not a healthy quorum without it"
            }
        })
    }
}

impl Display for Reason {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Reason::Etcd(refusal) => write!(f, "{refusal}"),
            Reason::QuorumLost => f.write_str("the healthy voters would not be a quorum"),
            Reason::CrashesBecomeFatal(ids) => {
                write!(f, "with an unhealthy voter, a crash of {} would lose the quorum", List(ids))
            }
            Reason::LearnerUnhealthy(id, reason) => write!(f, "learner {id} {reason}"),
            Reason::ChangeUnapplied => f.write_str("another membership change is not applied yet"),
            Reason::StopIsFatal(id) => write!(f, "without {id} there is no quorum"),
            Reason::Outage => f.write_str("the cluster would stop until it is back"),
            Reason::TransfereeUnhealthy(id, reason) => write!(f, "member {id} {reason}"),
            Reason::TransfereeBehind { id, matched, committed } => {
                write!(f, "member {id} has ")?;
                match matched {
                    Some(matched) => write!(f, "the log up to {matched}")?,
                    None => f.write_str("an unknown part of the log")?,
                }
                write!(f, ", {committed} is committed")
            }
            Reason::Warned(warning) => write!(f, "{warning}"),
        }
    }
}

impl Display for Refusal {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Refusal::NotEnoughStarted => "too few of the voters have started",
            Refusal::Unhealthy => "too few voters are connected",
            Refusal::LearnerNotReady => "the learner is not in sync with the leader",
            Refusal::NotALearner => "it is already a voter",
            Refusal::MemberNotFound => "there is no such member",
            Refusal::BadLeaderTransferee => "it is not a voter",
        })
    }
}

impl Display for Advice {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Advice::RestoreFirst(ids) => write!(f, "bring back or remove {} first", List(ids)),
            Advice::AddLearnerFirst => {
                f.write_str("safer: add it as a learner, start it, then promote it")
            }
            Advice::StartFirst(ids) => write!(f, "start {} first", List(ids)),
            Advice::MoveLeaderFirst => f.write_str("smoother: move the leader first"),
            Advice::Wait => f.write_str("retry in a moment"),
            Advice::AcceptOutage => f.write_str("the policy does not accept an outage"),
        }
    }
}

struct List<'a>(&'a [MemberId]);

impl Display for List<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        for (at, id) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{id}")?;
        }
        Ok(())
    }
}
