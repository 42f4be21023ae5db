//! The states of the model, and its properties. `tests/model.rs` uses them for its search;
//! `tests/robustness` includes this file and checks membership changes of real clusters with it.

use std::fmt::{Display, Formatter};

use quorum::Role;

/// The actual state of a member together with what the leader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Condition {
    /// Runs, and the leader sees it as healthy.
    Healthy,
    /// Runs, but has restarted a moment ago: the leader sees it as unhealthy.
    Returning,
    /// Has just crashed: the leader still sees it as healthy.
    DeadUnseen,
    /// Its streams are connected, but it sends no messages.
    Hung,
    /// Has crashed, and the leader has noticed.
    Dead,
    /// Was added and may still start.
    Unstarted,
    /// Was added with URLs that no process serves: it never starts.
    Stillborn,
}
use Condition::{DeadUnseen, Healthy, Returning};

impl Condition {
    pub(super) fn runs(self) -> bool {
        matches!(self, Healthy | Returning)
    }

    pub(super) fn seen_healthy(self) -> bool {
        matches!(self, Healthy | DeadUnseen)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node {
    pub role: Role,
    pub condition: Condition,
    pub leads: bool,
    /// The log has an unapplied change of this member: its removal or its promotion.
    pub changes: bool,
    /// That change is a removal.
    pub removes: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// Sorted.
    pub nodes: Vec<Node>,
    /// The log has an unapplied change that adds this member.
    pub adds: Option<(Role, Condition)>,
    /// The leader has not yet applied its own first entry.
    pub new_term: bool,
    pub faults: u8,
}

/// A step, described by the kind of its target instead of an ID, since states have no IDs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    AddVoter,
    AddLearner,
    PromoteHealthy,
    PromoteUnhealthy,
    RemoveHealthy,
    RemoveUnhealthy,
    RemoveLearner,
}

impl State {
    /// Returns a state of healthy voters, the first of which is the leader.
    pub(super) fn of(voters: usize) -> State {
        let nodes = (0..voters).map(|at| Node {
            role: Role::Voter,
            condition: Healthy,
            leads: at == 0,
            changes: false,
            removes: false,
        });
        State { nodes: nodes.collect(), adds: None, new_term: false, faults: 0 }.sorted()
    }

    pub(super) fn sorted(mut self) -> State {
        self.nodes.sort_unstable();
        self
    }

    pub(super) fn with(&self, at: usize, change: impl FnOnce(&mut Node)) -> State {
        let mut next = self.clone();
        change(&mut next.nodes[at]);
        next.sorted()
    }

    pub(super) fn voters(&self) -> usize {
        self.count(|_| true)
    }

    pub(super) fn count(&self, voters: impl Fn(&Node) -> bool) -> usize {
        let is = |node: &&Node| node.role == Role::Voter && voters(node);
        self.nodes.iter().filter(is).count()
    }
}

// ---- The properties

pub(super) fn commits(healthy: usize, voters: usize) -> bool {
    2 * healthy > voters
}

/// Returns the number of voters after a step, and how many of them the leader sees as healthy.
pub(super) fn after(state: &State, kind: Kind) -> (usize, usize) {
    let voters = state.voters();
    let healthy = state.count(|node| node.condition.seen_healthy());
    match kind {
        Kind::AddLearner | Kind::RemoveLearner => (voters, healthy),
        Kind::AddVoter | Kind::PromoteUnhealthy => (voters + 1, healthy),
        Kind::PromoteHealthy => (voters + 1, healthy + 1),
        Kind::RemoveHealthy => (voters - 1, healthy - 1),
        Kind::RemoveUnhealthy => (voters - 1, healthy),
    }
}

pub(super) fn breaks_p1(state: &State, kind: Kind) -> bool {
    let (voters, healthy) = after(state, kind);
    let one_to_two = kind == Kind::AddVoter && state.voters() == 1;
    !commits(healthy, voters) && !one_to_two
}

pub(super) fn has_unhealthy_voter(state: &State) -> bool {
    state.count(|node| !node.condition.seen_healthy()) > 0
}

/// Returns whether, after the step, the crash of a healthy voter is fatal that was not fatal
/// before.
pub(super) fn breaks_p2(state: &State, kind: Kind) -> bool {
    let (voters, healthy) = after(state, kind);
    let was = state.count(|node| node.condition.seen_healthy());
    let fatal_then = healthy > 0 && !commits(healthy - 1, voters);
    let fatal_now = !commits(was - 1, state.voters());
    // A promoted learner was not a voter before, so its crash was not fatal.
    let newcomer = kind == Kind::PromoteHealthy;
    has_unhealthy_voter(state) && fatal_then && (!fatal_now || newcomer)
}

/// P2 for the actual state: with one voter that has crashed unnoticed, the step must not lose a
/// quorum that the running voters still have.
pub(super) fn breaks_p2_in_truth(state: &State, kind: Kind, target: Option<Node>) -> bool {
    let unseen = state.count(|node| node.condition == DeadUnseen);
    let alive = state.count(|node| node.condition == Healthy);
    if unseen != 1 || !has_unhealthy_voter(state) || !commits(alive, state.voters()) {
        return false;
    }
    let target = target.map(|node| node.condition);
    let (voters, _) = after(state, kind);
    let alive = match (kind, target) {
        (Kind::RemoveHealthy, Some(Healthy)) => alive - 1,
        (Kind::PromoteHealthy, Some(Healthy)) => alive + 1,
        // The learner has crashed unnoticed, too. No rule can detect two such members.
        (Kind::PromoteHealthy, _) => return false,
        _ => alive,
    };
    !commits(alive, voters)
}

impl Display for Kind {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Kind::AddVoter => "ALLOWED: add a voter",
            Kind::AddLearner => "ALLOWED: add a learner",
            Kind::PromoteHealthy => "ALLOWED: promote the healthy learner",
            Kind::PromoteUnhealthy => "ALLOWED: promote the unhealthy learner",
            Kind::RemoveHealthy => "ALLOWED: remove a healthy voter",
            Kind::RemoveUnhealthy => "ALLOWED: remove an unhealthy voter",
            Kind::RemoveLearner => "ALLOWED: remove the learner",
        })
    }
}
