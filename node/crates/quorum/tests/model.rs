//! Model checker for the rule: searches every state that a cluster can reach from one to six
//! healthy voters with three faults, while two clients request any steps at any time.
//!
//! The model separates the actual state (which members run) from what the leader sees. A voter that
//! crashed a moment ago still looks healthy; one that hangs is connected, but sends no messages;
//! one that has restarted is unhealthy for five seconds. Members with the same role and condition
//! are equal, so a state is a sorted list. The model counts by itself and does not use the
//! functions of the crate.
//!
//! - P1: after an allowed step, the voters that the leader sees as healthy can elect a leader and
//!   commit. The exception is adding a voter to a single one, which is allowed with a warning.
//! - P2: while the leader sees an unhealthy voter, no allowed step makes a crash fatal that was not
//!   fatal before. For the actual state: a voter that has crashed unnoticed does no more harm after
//!   the step than before.
//! - P3: from every state with a quorum, allowed steps can reach every size with all voters
//!   healthy, even if no crashed member restarts. So the rule is not too strict.
//! - P4: the log never holds two unapplied changes, also across changes of the leader.
//!
//! `model/damage.rs` adds voters with a damaged database.
//!
//! `QUORATE_MODEL_MEMBERS=7 cargo test -p quorum` searches larger clusters.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

#[path = "model/damage.rs"]
mod damage;
#[path = "model/properties.rs"]
mod properties;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::{Display, Formatter, Write as _};
use std::time::Duration;

use quorum::{
    Health, Member, MemberId, Policy, Role, Rule, Step, UnhealthyReason, View, Warning, check_step,
};

use properties::Condition::{Dead, DeadUnseen, Healthy, Hung, Returning, Stillborn, Unstarted};
use properties::{
    Condition, Kind, Node, State, after, breaks_p1, breaks_p2, breaks_p2_in_truth, commits,
    has_unhealthy_voter,
};

// ---- Events

/// A transition between two states.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Event {
    Dies(Node),
    SeenDead,
    SeenHung,
    Restarts(Node),
    Settles,
    Starts,
    Elected { lost_change: bool },
    Applies,
    Appends(Kind),
}

impl State {
    fn pending(&self) -> bool {
        self.adds.is_some() || self.nodes.iter().any(|node| node.changes)
    }

    fn has_leader(&self) -> bool {
        self.nodes.iter().any(|node| node.leads)
    }

    /// Returns whether the running voters can elect a leader and commit.
    fn has_quorum(&self) -> bool {
        2 * self.count(|node| node.condition.runs()) > self.voters()
    }

    /// Returns one member of each group of equal ones.
    fn distinct(&self) -> impl Iterator<Item = (usize, Node)> {
        let differs = |at: &usize| *at == 0 || self.nodes[at - 1] != self.nodes[*at];
        (0..self.nodes.len()).filter(differs).map(|at| (at, self.nodes[at]))
    }

    /// Returns what the leader sees.
    fn view(&self) -> View {
        let long = Some(Duration::from_secs(60));
        let members = self.nodes.iter().zip(1..).map(|(node, id)| Member {
            id: MemberId(id),
            role: node.role,
            started: !matches!(node.condition, Unstarted | Stillborn),
            connected_for: match node.condition {
                Healthy | DeadUnseen | Hung => long,
                Returning => Some(Duration::from_secs(1)),
                Dead | Unstarted | Stillborn => None,
            },
            health: match node.condition {
                Healthy | DeadUnseen => Health::Healthy,
                Hung => Health::Unhealthy(UnhealthyReason::NoMessageFor(Duration::from_secs(9))),
                Returning => {
                    Health::Unhealthy(UnhealthyReason::ConnectedFor(Duration::from_secs(1)))
                }
                Dead => Health::Unhealthy(UnhealthyReason::NotConnected),
                Unstarted | Stillborn => Health::Unhealthy(UnhealthyReason::NotStarted),
            },
            matched: Some(100),
        });
        let members: Vec<_> = members.collect();
        let leads = self.nodes.iter().position(|node| node.leads);
        let leader = leads.map(|at| members[at].id);
        View {
            observer: leader,
            leader,
            members,
            committed: 100,
            unapplied_change: self.pending() || self.new_term,
        }
    }

    /// Returns every step that a client can request.
    fn steps(&self, voters_max: usize) -> Vec<(Step, Kind, usize)> {
        let mut steps = Vec::new();
        let may_grow = self.voters() < voters_max;
        if may_grow {
            steps.push((Step::AddVoter, Kind::AddVoter, 0));
        }
        if self.nodes.iter().all(|node| node.role == Role::Voter) {
            steps.push((Step::AddLearner, Kind::AddLearner, 0));
        }
        for (at, node) in self.distinct() {
            let id = MemberId(at as u64 + 1);
            let healthy = node.condition.seen_healthy();
            let removal = match node.role {
                Role::Learner => Kind::RemoveLearner,
                Role::Voter if healthy => Kind::RemoveHealthy,
                Role::Voter => Kind::RemoveUnhealthy,
            };
            steps.push((Step::Remove(id), removal, at));
            if node.role == Role::Learner && may_grow {
                let kind = if healthy { Kind::PromoteHealthy } else { Kind::PromoteUnhealthy };
                steps.push((Step::Promote(id), kind, at));
            }
        }
        steps
    }

    /// Appends the change to the log. A new member may start or never start.
    fn append(&self, step: Step, at: usize) -> Vec<State> {
        let add = |role, condition| State { adds: Some((role, condition)), ..self.clone() };
        match step {
            Step::AddVoter => [Unstarted, Stillborn].map(|c| add(Role::Voter, c)).into(),
            Step::AddLearner => [Unstarted, Stillborn].map(|c| add(Role::Learner, c)).into(),
            _ => vec![self.with(at, |node| {
                node.changes = true;
                node.removes = matches!(step, Step::Remove(_));
            })],
        }
    }

    fn applied(&self) -> State {
        let mut next = self.clone();
        next.new_term = false;
        next.nodes.retain(|node| !(node.changes && node.removes));
        for node in &mut next.nodes {
            if node.changes {
                node.role = Role::Voter;
                node.changes = false;
            }
        }
        if let Some((role, condition)) = next.adds.take() {
            next.nodes.push(Node { role, condition, leads: false, changes: false, removes: false });
        }
        next.sorted()
    }

    fn without_change(&self) -> State {
        let mut next = self.clone();
        next.adds = None;
        for node in &mut next.nodes {
            node.changes = false;
            node.removes = false;
        }
        next.sorted()
    }

    /// A running voter becomes the leader. If it has just restarted, it sees all others as
    /// unhealthy for five seconds.
    fn elected(&self, at: usize) -> State {
        let mut next = self.clone();
        let newcomer = next.nodes[at].condition == Returning;
        for node in &mut next.nodes {
            node.condition = match node.condition {
                Healthy if newcomer => Returning,
                DeadUnseen | Hung if newcomer => Dead,
                other => other,
            };
        }
        next.nodes[at].condition = Healthy;
        next.nodes[at].leads = true;
        next.new_term = true;
        next.sorted()
    }

    /// Returns all events other than the steps of clients.
    fn happens(&self, faults_max: u8, deaths_are_final: bool) -> Vec<(Event, State)> {
        let mut events = Vec::new();
        for (at, node) in self.distinct() {
            let become_ = |condition| self.with(at, |node| node.condition = condition);
            if node.condition.runs() && self.faults < faults_max {
                let mut dead = self.with(at, |node| {
                    let seen = node.condition == Returning;
                    node.condition = if seen { Dead } else { DeadUnseen };
                    node.leads = false;
                });
                dead.faults += 1;
                events.push((Event::Dies(node), dead));
            }
            match node.condition {
                DeadUnseen => {
                    events.push((Event::SeenDead, become_(Dead)));
                    events.push((Event::SeenHung, become_(Hung)));
                }
                Hung => events.push((Event::SeenDead, become_(Dead))),
                Returning => events.push((Event::Settles, become_(Healthy))),
                Unstarted => events.push((Event::Starts, become_(Returning))),
                _ => {}
            }
            if matches!(node.condition, DeadUnseen | Hung | Dead) && !deaths_are_final {
                events.push((Event::Restarts(node), become_(Returning)));
            }
            let can_lead = node.role == Role::Voter && node.condition.runs();
            if can_lead && !self.has_leader() && self.has_quorum() {
                let lost_change = false;
                events.push((Event::Elected { lost_change }, self.elected(at)));
                if self.pending() {
                    // This voter does not have the entry of the change.
                    let mut lost = self.clone();
                    lost = lost.elected(at).without_change();
                    events.push((Event::Elected { lost_change: true }, lost));
                }
            }
        }
        if self.has_leader() && self.has_quorum() && (self.pending() || self.new_term) {
            events.push((Event::Applies, self.applied()));
        }
        events
    }
}

// ---- The search

/// Five voters and a sixth that a step adds, which three of the four violations by etcd's rule
/// need.
const MEMBERS_MAX: usize = 6;

struct Search {
    voters_max: usize,
    faults_max: u8,
    policy: Policy,
    /// Breaks the leader, to check that P4 can fail: it ignores unapplied changes.
    ignores_unapplied: bool,
    /// Breaks the rule, to check that P3 can fail: it refuses every step while a voter is
    /// unhealthy.
    refuses_while_unhealthy: bool,
}

#[derive(Default)]
struct Found {
    states: Vec<State>,
    /// For each state, the previous state and the event by which it was first reached.
    reached_by: Vec<Option<(usize, Event)>>,
    p1: Vec<(usize, Kind)>,
    p2: BTreeMap<Kind, usize>,
    /// Violations of P2 in states where the leader sees a quorum (without one, the step would not
    /// be committed) and every unhealthy voter has run and crashed.
    p2_with_dead: BTreeMap<Kind, usize>,
    p2_in_truth: Vec<(usize, Kind)>,
    p4: Vec<(usize, Kind)>,
    allowed: BTreeSet<Kind>,
}

impl Search {
    fn strict() -> Search {
        Search {
            voters_max: std::env::var("QUORATE_MODEL_MEMBERS")
                .map_or(MEMBERS_MAX, |members| members.parse().unwrap()),
            faults_max: 3,
            policy: Policy::default(),
            ignores_unapplied: false,
            refuses_while_unhealthy: false,
        }
    }

    /// Small enough to run in several tests.
    fn small() -> Search {
        Search { voters_max: 3, faults_max: 1, ..Search::strict() }
    }

    fn rule(self, rule: Rule) -> Search {
        let policy = Policy { rule, ..self.policy };
        Search { policy, ..self }
    }

    fn verdict(&self, state: &State, view: &View, step: Step) -> bool {
        let verdict = check_step(view, step, self.policy);
        if let quorum::Answer::Warn(warning) = &verdict.answer {
            let one = state.voters() == 1;
            assert_eq!(one, *warning == Warning::StopsUntilStarted, "{verdict}");
        }
        verdict.allowed()
    }

    fn view(&self, state: &State) -> View {
        let mut view = state.view();
        view.unapplied_change &= !self.ignores_unapplied;
        view
    }

    /// Returns the steps that the rule allows, with their kinds and the positions of their targets.
    fn allowed(&self, state: &State) -> Vec<(Step, Kind, usize)> {
        if !state.has_leader() || (self.refuses_while_unhealthy && has_unhealthy_voter(state)) {
            return Vec::new();
        }
        let view = self.view(state);
        let mut steps = state.steps(self.voters_max);
        steps.retain(|(step, ..)| self.verdict(state, &view, *step));
        steps
    }

    fn run(&self) -> Found {
        let mut found = Found::default();
        let mut known = HashMap::new();
        let mut reach = |found: &mut Found, state: State, reached_by| {
            if known.insert(state.clone(), ()).is_none() {
                found.states.push(state);
                found.reached_by.push(reached_by);
            }
        };
        for voters in 1..=self.voters_max {
            reach(&mut found, State::of(voters), None);
        }
        let mut at = 0;
        while at < found.states.len() {
            let state = found.states[at].clone();
            for (event, next) in state.happens(self.faults_max, false) {
                reach(&mut found, next, Some((at, event)));
            }
            for (step, kind, target) in self.allowed(&state) {
                let node = (!matches!(step, Step::AddVoter | Step::AddLearner))
                    .then(|| state.nodes[target]);
                found.allowed.insert(kind);
                if state.pending() {
                    found.p4.push((at, kind));
                    continue;
                }
                if breaks_p1(&state, kind) {
                    found.p1.push((at, kind));
                }
                if breaks_p2(&state, kind) {
                    found.p2.entry(kind).or_insert(at);
                    let healthy = state.count(|node| node.condition.seen_healthy());
                    let dead = state.count(|node| node.condition == Dead);
                    let quorum = commits(healthy, state.voters());
                    if quorum && healthy + dead == state.voters() {
                        found.p2_with_dead.entry(kind).or_insert(at);
                    }
                }
                if breaks_p2_in_truth(&state, kind, node) {
                    found.p2_in_truth.push((at, kind));
                }
                for next in state.append(step, target) {
                    reach(&mut found, next, Some((at, Event::Appends(kind))));
                }
            }
            at += 1;
        }
        found
    }
}

impl Found {
    /// Returns the path to a state, with a line for each event.
    fn trace(&self, at: usize, kind: Kind) -> String {
        let mut lines = vec![format!("{:16} {kind}", self.states[at].to_string())];
        let mut at = at;
        while let Some((from, event)) = &self.reached_by[at] {
            lines.push(format!("{:16} {event}", self.states[*from].to_string()));
            at = *from;
        }
        lines.reverse();
        lines.join("\n")
    }

    fn first(&self, broken: &[(usize, Kind)]) -> String {
        broken.first().map(|(at, kind)| self.trace(*at, *kind)).unwrap_or_default()
    }
}

#[test]
fn the_rule_keeps_p1_p2_and_p4() {
    let search = Search::strict();
    let found = search.run();
    println!("{} states", found.states.len());
    assert!(found.states.len() > 10_000, "the search must reach many states");
    assert_eq!(found.first(&found.p1), "", "P1");
    let p2: Vec<_> = found.p2.iter().map(|(kind, at)| (*at, *kind)).collect();
    assert_eq!(found.first(&p2), "", "P2");
    assert_eq!(found.first(&found.p2_in_truth), "", "P2 for the actual state");
    assert_eq!(found.first(&found.p4), "", "P4");
    // Every kind of step is allowed in some state, except for promoting an unhealthy learner.
    assert_eq!(found.allowed.len(), 6);
    assert!(!found.allowed.contains(&Kind::PromoteUnhealthy));
}

#[test]
fn the_operators_rule_keeps_p1_without_exception() {
    let mut search = Search::strict();
    search.policy = Policy::operator(false);
    let found = search.run();
    for (at, state) in found.states.iter().enumerate() {
        for (_, kind, _) in search.allowed(state) {
            let (voters, healthy) = after(state, kind);
            assert!(commits(healthy, voters), "{}", found.trace(at, kind));
        }
    }
    assert_eq!(breaks_p3(&search, &found), None);
}

#[test]
fn the_rule_keeps_p3() {
    let search = Search::strict();
    assert_eq!(breaks_p3(&search, &search.run()), None);
}

/// Returns a state from which a cluster size cannot be reached.
fn breaks_p3(search: &Search, found: &Found) -> Option<String> {
    // No more faults happen, so the number of earlier ones does not matter.
    let mut ids = HashMap::new();
    let mut states = Vec::new();
    for state in &found.states {
        let without_faults = State { faults: 0, ..state.clone() };
        if !ids.contains_key(&without_faults) {
            ids.insert(without_faults.clone(), states.len());
            states.push(without_faults);
        }
    }
    let mut backward = vec![Vec::new(); states.len()];
    for (from, state) in states.iter().enumerate() {
        let happens = state.happens(0, true).into_iter().map(|(_, next)| next);
        let steps = search.allowed(state).into_iter();
        let steps = steps.flat_map(|(step, _, target)| state.append(step, target));
        for next in happens.chain(steps) {
            let to = *ids.get(&next).unwrap_or_else(|| panic!("{next} was not reached"));
            backward[to].push(from);
        }
    }
    for size in 1..=search.voters_max {
        let goal = ids[&State::of(size)];
        let mut reaches = vec![false; states.len()];
        reaches[goal] = true;
        let mut queue = vec![goal];
        while let Some(at) = queue.pop() {
            for from in &backward[at] {
                if !std::mem::replace(&mut reaches[*from], true) {
                    queue.push(*from);
                }
            }
        }
        for (state, reaches) in states.iter().zip(&reaches) {
            let concerned = state.has_quorum() && !state.pending();
            if concerned && !reaches {
                return Some(format!("{state} cannot reach {size} voters"));
            }
        }
    }
    None
}

/// Checks that the search can find violations: without parts (b) and (c) it finds some of P1 and
/// P2. With etcd's rule it finds some of P1, since etcd counts a member as healthy that is
/// connected but hangs.
#[test]
fn p1_and_p2_fail_without_the_rule() {
    // Five voters are needed for one unnoticed crash, one unhealthy voter, and a quorum.
    let search = Search { faults_max: 1, ..Search::strict() };
    let off = search.rule(Rule::Off).run();
    assert!(!off.p1.is_empty());
    assert!(!off.p2_in_truth.is_empty());
    let etcd = Search::small().rule(Rule::Etcd).run();
    let hung = |at: usize| etcd.states[at].count(|node| node.condition == Condition::Hung) > 0;
    assert!(etcd.p1.iter().any(|(at, _)| hung(*at)));
}

#[test]
fn p3_fails_if_all_steps_are_refused_while_a_voter_is_unhealthy() {
    let search = Search { refuses_while_unhealthy: true, ..Search::small() };
    let stuck = breaks_p3(&search, &search.run());
    let stuck = stuck.expect("a member that never starts can never be removed");
    assert!(stuck.contains(letter(Stillborn)), "{stuck}");
    assert_eq!(breaks_p3(&Search::small(), &Search::small().run()), None);
}

#[test]
fn p4_fails_if_the_leader_ignores_unapplied_changes() {
    let search = Search { ignores_unapplied: true, ..Search::small() };
    assert!(!search.run().p4.is_empty());
}

/// With etcd's rule, the search finds four kinds of step that make a crash fatal. The shortest
/// trace of each is recorded in `testdata`.
#[test]
fn etcds_rule_breaks_p2_in_four_ways() {
    let found = Search::strict().rule(Rule::Etcd).run();
    let mut traces = String::from(HEADER);
    for (kind, at) in &found.p2_with_dead {
        write!(traces, "\n{}\n", found.trace(*at, *kind)).unwrap();
    }
    let kinds: Vec<_> = found.p2_with_dead.keys().copied().collect();
    let four = [Kind::AddVoter, Kind::PromoteHealthy, Kind::PromoteUnhealthy, Kind::RemoveHealthy];
    assert!(kinds == four, "{traces}");
    let recorded = include_str!("../testdata/etcd_breaks_p2.txt");
    assert_eq!(traces, recorded, "expected testdata/etcd_breaks_p2.txt to contain:\n{traces}");
}

const HEADER: &str = "\
# While a voter is unhealthy, etcd 3.7's own check allows steps that make a crash fatal.
# The shortest trace for each of the four kinds of step: the state, then the event.
# H healthy, R restarted, x crashed unnoticed, h hangs, D dead, u not started, s never starts;
# * leader, learners after |, unapplied changes: - removal, + promotion or new member.
";

/// Checks all states of one to seven voters that are healthy or dead and have a leader and a
/// quorum, with no learner, a healthy one or a dead one. In these states the rule refuses what etcd
/// refuses, keeps P2, and is stricter than etcd only while a member is unhealthy.
#[test]
fn the_rule_is_as_strict_as_etcds_and_keeps_p2_in_all_small_states() {
    let mut etcd_breaks = BTreeSet::new();
    let mut checked = 0;
    for voters in 1..=7 {
        for dead in 0..voters {
            for learner in [None, Some(Healthy), Some(Dead)] {
                let mut state = State::of(voters);
                for node in state.nodes.iter_mut().filter(|node| !node.leads).take(dead) {
                    node.condition = Dead;
                }
                state.nodes.extend(learner.map(|condition| Node {
                    role: Role::Learner,
                    condition,
                    leads: false,
                    changes: false,
                    removes: false,
                }));
                let state = state.sorted();
                if !state.has_quorum() {
                    continue;
                }
                let view = state.view();
                for (step, kind, _) in state.steps(8) {
                    let allows = |rule| {
                        let policy = Policy { rule, ..Policy::default() };
                        check_step(&view, step, policy).allowed()
                    };
                    let etcd = allows(Rule::Etcd);
                    let strict = allows(Rule::Strict);
                    assert!(
                        etcd || !strict,
                        "{state}: the strict rule allows {kind}, etcd's does not"
                    );
                    assert!(!strict || !breaks_p2(&state, kind), "{state}: {kind}");
                    if etcd && breaks_p2(&state, kind) {
                        etcd_breaks.insert(kind);
                    }
                    // With every voter healthy, only the promotion of an unhealthy learner differs.
                    if dead == 0 && kind != Kind::PromoteUnhealthy {
                        assert_eq!(etcd, strict, "{state}: {kind}");
                    }
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 200, "checked only {checked} steps");
    assert_eq!(etcd_breaks.len(), 4);
}

// ---- Display

impl Display for State {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let mut text = String::new();
        let mut bar = false;
        for node in &self.nodes {
            if node.role == Role::Learner && !bar {
                text.push('|');
                bar = true;
            }
            text.push(letter(node.condition));
            if node.leads {
                text.push('*');
            }
            if node.changes {
                text.push(if node.removes { '-' } else { '+' });
            }
        }
        if let Some((role, condition)) = self.adds {
            let bar = if role == Role::Learner { "|" } else { "" };
            write!(text, " +{bar}{}", letter(condition))?;
        }
        if self.new_term {
            text.push_str(" new");
        }
        f.pad(&text)
    }
}

fn letter(condition: Condition) -> char {
    match condition {
        Healthy => 'H',
        Returning => 'R',
        DeadUnseen => 'x',
        Hung => 'h',
        Dead => 'D',
        Unstarted => 'u',
        Stillborn => 's',
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let name = |node: &Node| match (node.leads, node.role) {
            (true, _) => "the leader",
            (_, Role::Voter) => "a voter",
            (_, Role::Learner) => "the learner",
        };
        match self {
            Event::Dies(node) => write!(f, "{} crashes", name(node)),
            Event::SeenDead => f.write_str("the leader notices the crash"),
            Event::SeenHung => f.write_str("the leader notices missing messages"),
            Event::Restarts(node) => write!(f, "{} restarts", name(node)),
            Event::Settles => f.write_str("the started member becomes healthy"),
            Event::Starts => f.write_str("the new member starts"),
            Event::Elected { lost_change: false } => f.write_str("a leader is elected"),
            Event::Elected { lost_change: true } => {
                f.write_str("a leader without the change is elected")
            }
            Event::Applies => f.write_str("the log is applied"),
            Event::Appends(kind) => write!(f, "{kind}"),
        }
    }
}
