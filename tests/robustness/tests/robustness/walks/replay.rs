//! Checks the logged decisions of the leaders against the model in `quorum`.
//!
//! The leader logs each decision about a membership change, with the time and the number of healthy
//! voters that it counted. It is not known exactly which members the leader considered healthy: one
//! that was killed half a second ago may still count. So it tries every view that has the leader's
//! count and in which no member is healthy that cannot have been. A step is unsafe if it violates a
//! property of the model in each of these views. The properties are those of the model search
//! (`node/crates/quorum/tests/model`), not the rule under test.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use quorum::Role;
use serde_json::Value;

use super::properties::{Condition, Kind, Node, State, breaks_p1, breaks_p2};

/// The members by node number.
pub(super) type Config = BTreeMap<usize, Role>;

/// A membership change. `Target` is the type that identifies a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step<Target> {
    AddVoter,
    AddLearner,
    Promote(Target),
    Remove(Target),
}

/// A logged decision of a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Decision {
    pub at: Duration,
    /// Identifies targets by member ID.
    pub step: Step<u64>,
    pub allowed: bool,
    /// The voters, and the healthy voters, that the leader counted.
    pub voters: usize,
    pub healthy: usize,
    pub line: String,
}

impl Decision {
    /// Parses a line of a member's log. Returns `None` for all lines that are not decisions.
    pub(super) fn read(line: &str) -> Option<Decision> {
        const MARKER: &str = "\"msg\":\"membership: ";
        if !line.contains(MARKER) {
            return None;
        }
        let json: Value = serde_json::from_str(line).ok()?;
        let time: Timestamp = json["ts"].as_str()?.parse().ok()?;
        let text = json["msg"].as_str()?.strip_prefix("membership: ")?;
        let (step, rest) = text.split_once(": ")?;
        let id = |prefix| u64::from_str_radix(step.strip_prefix(prefix)?, 16).ok();
        let step = match step {
            "add a voter" => Step::AddVoter,
            "add a learner" => Step::AddLearner,
            _ => match (id("promote "), id("remove ")) {
                (Some(id), _) => Step::Promote(id),
                (_, Some(id)) => Step::Remove(id),
                _ => return None,
            },
        };
        let (_, numbers) = rest.split_once("; now ")?;
        let mut numbers = numbers.split(|c: char| !c.is_ascii_digit());
        let mut number = || numbers.find_map(|word| word.parse().ok());
        Some(Decision {
            at: time.as_duration().try_into().ok()?,
            step,
            allowed: rest.starts_with("allowed"),
            voters: number()?,
            healthy: number()?,
            line: text.to_owned(),
        })
    }
}

/// Returns the violated property if a step that `leader` allowed is unsafe in every view in which
/// `count` voters are healthy and no voter that is `certainly_unhealthy`.
pub(super) fn violation(
    config: &Config,
    leader: usize,
    count: usize,
    step: Step<usize>,
    certainly_unhealthy: impl Fn(usize, Role) -> bool,
) -> Option<&'static str> {
    let target = match step {
        Step::Promote(target) | Step::Remove(target) => Some(target),
        Step::AddVoter | Step::AddLearner => None,
    };
    let matters = |node: usize| config[&node] == Role::Voter || target == Some(node);
    let undetermined: Vec<usize> = config
        .keys()
        .copied()
        .filter(|&node| {
            matters(node) && node != leader && !certainly_unhealthy(node, config[&node])
        })
        .collect();
    let mut property = None;
    for view in 0..1u32 << undetermined.len() {
        let healthy = |node: usize| {
            let at = undetermined.iter().position(|&other| other == node);
            node == leader || at.is_some_and(|at| view >> at & 1 == 1)
        };
        let voters = config.iter().filter(|(_, role)| **role == Role::Voter);
        if voters.filter(|(node, _)| healthy(**node)).count() != count {
            continue;
        }
        property = Some(violation_in(config, leader, step, healthy)?);
    }
    property
}

fn violation_in(
    config: &Config,
    leader: usize,
    step: Step<usize>,
    healthy: impl Fn(usize) -> bool,
) -> Option<&'static str> {
    let nodes = config.iter().map(|(&node, &role)| Node {
        role,
        condition: if healthy(node) { Condition::Healthy } else { Condition::Dead },
        leads: node == leader,
        changes: false,
        removes: false,
    });
    let state = State { nodes: nodes.collect(), adds: None, new_term: false, faults: 0 };
    let kind = match step {
        Step::AddVoter => Kind::AddVoter,
        Step::AddLearner => Kind::AddLearner,
        Step::Promote(target) if healthy(target) => Kind::PromoteHealthy,
        Step::Promote(_) => Kind::PromoteUnhealthy,
        Step::Remove(target) if config[&target] == Role::Learner => Kind::RemoveLearner,
        Step::Remove(target) if healthy(target) => Kind::RemoveHealthy,
        Step::Remove(_) => Kind::RemoveUnhealthy,
    };
    if breaks_p1(&state, kind) {
        Some("P1: the healthy voters would not be a quorum")
    } else if breaks_p2(&state, kind) {
        Some(
            "P2: with an unhealthy voter, one more crash would cost the quorum, which it did not before",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(voters: usize, learners: usize) -> Config {
        (0..voters + learners)
            .map(|node| (node, if node < voters { Role::Voter } else { Role::Learner }))
            .collect()
    }

    #[test]
    fn parses_a_logged_decision() {
        let line = r#"{"caller":"server::reconfig_check:240","how":"as leader","level":"info","msg":"membership: remove a1: refused, too few voters are connected; now 3 voters, 2 healthy, 2 needed, no healthy one may crash","ts":"2026-11-23T22:42:01.302949Z"}"#;
        let decision = Decision::read(line).expect("the line is a decision");
        assert_eq!(decision.step, Step::Remove(0xa1));
        assert_eq!((decision.voters, decision.healthy), (3, 2));
        assert!(!decision.allowed);
        assert_eq!(decision.at, Duration::from_micros(1_795_473_721_302_949));
        let line = line.replace(
            "remove a1: refused, too few voters are connected",
            "add a voter: allowed, but the cluster stops until the new voter has started",
        );
        let decision = Decision::read(&line).expect("the line is a decision");
        assert!(decision.allowed && decision.step == Step::AddVoter);
        assert_eq!(Decision::read(r#"{"msg":"membership of another kind"}"#), None);
    }

    /// The four ways in which etcd's rule violates P2, with one voter that is certainly dead.
    #[test]
    fn steps_that_only_etcd_allows_are_unsafe_in_every_view() {
        let five = config(5, 0);
        for step in [Step::AddVoter, Step::Remove(1)] {
            let found = violation(&five, 0, 4, step, |node, _| node == 4);
            assert!(found.is_some(), "{step:?}");
        }
        let three = config(3, 1);
        for dead in [vec![2], vec![2, 3]] {
            let found = violation(&three, 0, 2, Step::Promote(3), |node, _| dead.contains(&node));
            assert!(found.is_some(), "{dead:?}");
        }
    }

    #[test]
    fn steps_that_the_rule_allows_are_safe() {
        let none_unhealthy = |_, _| false;
        let three = config(3, 1);
        for step in [Step::AddVoter, Step::AddLearner, Step::Promote(3), Step::Remove(1)] {
            assert_eq!(violation(&three, 0, 3, step, none_unhealthy), None, "{step:?}");
        }
        let dead = |node, _| node == 2;
        assert_eq!(violation(&three, 0, 2, Step::Remove(2), dead), None);
        assert_eq!(violation(&config(1, 0), 0, 1, Step::AddVoter, none_unhealthy), None);
        let dead = |node, _| node == 4;
        assert_eq!(violation(&config(5, 1), 0, 4, Step::Promote(5), dead), None);
        // It is unknown which of the five voters was unhealthy. It may be the one that is removed.
        let five = config(5, 0);
        assert_eq!(violation(&five, 0, 4, Step::Remove(1), none_unhealthy), None);
    }
}
