//! Observes the cluster: members that exited, the logged decisions of leaders, and the member list.

use api::etcdserverpb as pb;
use quorum::Role;

use super::super::calls;
use super::super::replay::{Config, Decision, Step, violation};
use super::super::timeline::now;
use super::{Result, Walk};
use crate::clients::runtime;

impl Walk {
    pub(super) fn observe(&mut self) -> Result<()> {
        self.check_exits()?;
        self.read_decisions();
        if !self.settled {
            self.settle()?;
        }
        let running = self.running();
        let endpoints: Vec<String> =
            running.iter().map(|&node| self.nodes[node].member.endpoint()).collect();
        if let Some(holders) = &self.holders {
            holders.endpoints(endpoints.clone());
        }
        if let Some(load) = &self.load {
            load.endpoints(endpoints);
        }
        Ok(())
    }

    /// Records members that exited without a signal of the test. Only members that were removed, or
    /// that could not join yet, may do so.
    pub(super) fn check_exits(&mut self) -> Result<()> {
        for node in 0..self.nodes.len() {
            let followed = &mut self.nodes[node];
            followed.update_ready();
            let Some(status) = followed.member.exited() else {
                continue;
            };
            let text = followed.member.log_text();
            let last = text.lines().last().unwrap_or_default().to_owned();
            let was_removed = text.contains("removed from the cluster");
            let removed = followed.removed;
            let ready = followed.ready;
            self.timeline.has_ended(node, now());
            self.record(format!("m{node} exited with {status}: {last}"));
            let expected = removed || was_removed || !ready;
            if !expected || text.contains("panicked at") {
                return Err(format!("m{node} exited unexpectedly with {status}: {last}"));
            }
        }
        Ok(())
    }

    /// Checks the decisions that leaders have logged since the last call.
    pub(super) fn read_decisions(&mut self) {
        let mut all = Vec::new();
        for node in 0..self.nodes.len() {
            let lines = self.nodes[node].new_lines();
            all.extend(lines.iter().filter_map(|line| Some((node, Decision::read(line)?))));
        }
        all.sort_by_key(|(_, decision)| decision.at);
        for (leader, decision) in all {
            self.check_decision(leader, &decision);
        }
    }

    fn check_decision(&mut self, leader: usize, decision: &Decision) {
        self.record(format!("  m{leader} decided: {}", decision.line));
        if decision.allowed {
            self.summary.allowed += 1;
        } else {
            self.summary.refused += 1;
        }
        let unhealthy = |node: usize, role: Role| {
            self.timeline.certainly_unhealthy(leader, node, role, decision.at)
        };
        // The configurations from which the leader can have started.
        let starts: Vec<(Config, Step<usize>)> = self
            .possible
            .iter()
            .filter(|config| {
                let voters = config.values().filter(|role| **role == Role::Voter);
                config.get(&leader) == Some(&Role::Voter) && voters.count() == decision.voters
            })
            .filter_map(|config| Some((config.clone(), self.step_in(config, decision.step)?)))
            .collect();
        let mut found = Vec::new();
        // Regardless of its decision, a leader must not count more healthy voters than can be
        // healthy.
        let healthy_max = |config: &Config| {
            let voters = config.iter().filter(|(_, role)| **role == Role::Voter);
            voters.filter(|(node, _)| !unhealthy(**node, Role::Voter)).count()
        };
        if !starts.is_empty() && starts.iter().all(|(from, _)| decision.healthy > healthy_max(from))
        {
            found.push("the leader counted a voter as healthy that cannot have been".to_owned());
        }
        if decision.allowed {
            let each: Option<Vec<&str>> = starts
                .iter()
                .map(|(from, step)| violation(from, leader, decision.healthy, *step, unhealthy))
                .collect();
            found.extend(each.and_then(|each| Some((*each.first()?).to_owned())));
            if let (true, Some((_, Step::Promote(learner)))) = (self.plan.strict, starts.first())
                && unhealthy(*learner, Role::Learner)
            {
                found.push("an unhealthy learner was promoted".to_owned());
            }
        }
        for violation_text in found {
            let violation_text = format!("{violation_text}: m{leader} logged {}", decision.line);
            self.record(format!("UNSAFE: {violation_text}"));
            self.summary.violations.push(violation_text);
        }
        if !decision.allowed {
            return;
        }
        self.settled = false;
        if starts.is_empty() {
            self.summary.unchecked += 1;
            self.unexplained = true;
            return;
        }
        for (mut config, step) in starts {
            match step {
                Step::Promote(node) => _ = config.insert(node, Role::Voter),
                Step::Remove(node) => _ = config.remove(&node),
                Step::AddVoter | Step::AddLearner => {
                    let role = match step {
                        Step::AddLearner => Role::Learner,
                        _ => Role::Voter,
                    };
                    let matches = |&&(node, learner): &&(usize, bool)| {
                        learner == (role == Role::Learner) && !config.contains_key(&node)
                    };
                    let Some(&(node, _)) = self.proposed.iter().rev().find(matches) else {
                        self.unexplained = true;
                        continue;
                    };
                    config.insert(node, role);
                }
            }
            if !self.possible.contains(&config) {
                self.possible.push(config);
            }
        }
    }

    /// The step with node numbers instead of IDs, if it is possible in this configuration.
    fn step_in(&self, config: &Config, step: Step<u64>) -> Option<Step<usize>> {
        let node = |id| {
            let node = self.nodes.iter().position(|node| node.id == Some(id));
            node.filter(|node| config.contains_key(node))
        };
        match step {
            Step::AddVoter => Some(Step::AddVoter),
            Step::AddLearner => Some(Step::AddLearner),
            Step::Promote(id) => {
                Some(Step::Promote(node(id).filter(|node| config[node] == Role::Learner)?))
            }
            Step::Remove(id) => Some(Step::Remove(node(id)?)),
        }
    }

    /// Determines the membership. A write comes first: after it, every earlier entry is either
    /// committed or lost.
    pub(super) fn settle(&mut self) -> Result<()> {
        let Some(node) =
            self.random_running(|walk, node| walk.config.get(&node) != Some(&Role::Learner))
        else {
            return Ok(());
        };
        let endpoint = self.nodes[node].member.endpoint();
        let write = calls::put(&endpoint, "settled".into(), String::new());
        if runtime().block_on(write).is_err() {
            // Without a quorum, only the local list of some member may contain the members to start
            // next.
            if let Ok(members) = calls::members(&endpoint, false) {
                self.adopt_member_list(&members);
            }
            return Ok(());
        }
        match calls::members(&endpoint, true) {
            Ok(members) => self.adopt_settled_list(&members),
            Err(_) => Ok(()),
        }
    }

    /// Adopts a member list, which may be outdated. A member that has just started returns an empty
    /// one.
    pub(super) fn adopt_member_list(&mut self, members: &[pb::Member]) {
        self.record_ids(members);
        let role =
            |member: &pb::Member| if member.is_learner { Role::Learner } else { Role::Voter };
        let nodes = members.iter().map(|member| Some((self.node_of(member)?, role(member))));
        let config: Option<Config> = nodes.collect();
        if let Some(config) = config.filter(|config| config.values().any(|r| *r == Role::Voter)) {
            self.config = config;
        }
    }

    fn adopt_settled_list(&mut self, members: &[pb::Member]) -> Result<()> {
        let before = self.members();
        self.record_ids(members);
        self.read_decisions();
        let mut config = Config::new();
        for member in members {
            let Some(node) = self.node_of(member) else {
                return Err(format!("this member was never proposed: {member:?}"));
            };
            let role = if member.is_learner { Role::Learner } else { Role::Voter };
            config.insert(node, role);
            if let [url] = &member.peer_urls[..] {
                url.clone_into(&mut self.nodes[node].member.peer_url);
            }
        }
        if !self.unexplained && !self.possible.contains(&config) {
            return Err(format!(
                "the members are {config:?}, which no logged decision explains; possible are {:?}",
                self.possible
            ));
        }
        for node in before {
            self.nodes[node].removed = !config.contains_key(&node);
        }
        self.proposed.retain(|(node, _)| !config.contains_key(node));
        if config != self.config {
            self.record(format!("  members: {config:?}"));
        }
        self.config = config;
        self.possible = vec![self.config.clone()];
        self.settled = true;
        self.unexplained = false;
        Ok(())
    }
}
