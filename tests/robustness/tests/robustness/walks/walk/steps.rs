//! The steps of a walk: selects a random one, executes it and records the response.

use std::time::Duration;

use api::etcdserverpb as pb;
use quorum::{HEALTH_INTERVAL, Role};

use super::super::calls::{self, Change, Outcome};
use super::super::links::Cut;
use super::super::nodes::LEARNERS_MAX;
use super::super::timeline::now;
use super::{Result, Walk};
use crate::clients::runtime;

/// Limit of members at a time. With five voters all cases of the rule occur, and one more member
/// may be joining or leaving.
const MEMBERS_MAX: usize = 6;

/// A membership change of a walk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Add { learner: bool },
    Promote(usize),
    Remove(usize),
    Update(usize),
}

impl Walk {
    /// Takes one random step that is possible now.
    pub(super) fn step(&mut self) -> Result<()> {
        loop {
            let done = match self.below(100) {
                0..50 if self.settled => self.change_random()?,
                0..62 => self.kill_random(),
                62..76 => self.restart_random(),
                76..87 => self.cut_random(),
                87..95 => self.heal_links(),
                _ => self.move_leader(),
            };
            if done {
                return Ok(());
            }
        }
    }

    /// Kills a member or cuts links, if possible.
    pub(super) fn fault(&mut self) -> bool {
        (0..20).any(|_| self.kill_random() || self.cut_random())
    }

    fn change_random(&mut self) -> Result<bool> {
        // Most changes require members that have been connected for a while.
        if self.below(100) < 50 {
            let until = self.timeline.last_change() + HEALTH_INTERVAL + Duration::from_millis(300);
            std::thread::sleep(until.saturating_sub(now()));
        }
        let mut requests = vec![self.request()];
        // Sometimes two clients send a change at the same time.
        if self.below(8) == 0 {
            let other = self.request();
            let both_add =
                [requests[0], other].iter().all(|request| matches!(request, Request::Add { .. }));
            if other != requests[0] && !both_add {
                requests.push(other);
            }
        }
        self.send(&requests)
    }

    fn request(&mut self) -> Request {
        let members: Vec<usize> = self.config.keys().copied().collect();
        let learners = self.of_role(Role::Learner);
        let voters = members.len() - learners.len();
        let has_room = members.len() < MEMBERS_MAX;
        let mut requests = Vec::new();
        let mut add =
            |weight: usize, request| requests.extend(std::iter::repeat_n(request, weight));
        if has_room {
            add(if voters < 3 { 4 } else { 2 }, Request::Add { learner: false });
            let more = learners.len() < LEARNERS_MAX;
            add(if more { 3 } else { 1 }, Request::Add { learner: true });
        }
        for &learner in &learners {
            add(4, Request::Promote(learner));
        }
        let target = members[self.below(members.len())];
        requests.extend([Request::Update(target)]);
        if members.len() > 1 {
            let dead: Vec<usize> = members
                .iter()
                .copied()
                .filter(|&node| !self.nodes[node].member.is_running())
                .collect();
            let target = match dead.len() {
                0 => target,
                _ if self.below(2) == 0 => target,
                count => dead[self.below(count)],
            };
            let weight = if has_room { 3 } else { 6 };
            requests.extend(std::iter::repeat_n(Request::Remove(target), weight));
        }
        requests[self.below(requests.len())]
    }

    fn send(&mut self, requests: &[Request]) -> Result<bool> {
        let mut calls = Vec::new();
        for &request in requests {
            let Some(contacted) =
                self.random_running(|walk, node| walk.config.get(&node) != Some(&Role::Learner))
            else {
                return Ok(false);
            };
            let (change, node) = match request {
                Request::Add { learner } => {
                    let node = self.new_node();
                    self.proposed.push((node, learner));
                    let url = self.nodes[node].member.peer_url.clone();
                    (Change::Add { url, learner }, node)
                }
                Request::Promote(node) => (Change::Promote(self.id(node)?), node),
                Request::Remove(node) => (Change::Remove(self.id(node)?), node),
                Request::Update(node) => {
                    let links = self.links.clone();
                    let url = self.nodes[node].add_proxy(&links);
                    let id = self.id(node)?;
                    (Change::Update { id, url }, node)
                }
            };
            self.record(format!("call m{contacted}: {request:?} (m{node})"));
            let endpoint = self.nodes[contacted].member.endpoint();
            let call = change.clone();
            let call = runtime().spawn(async move { calls::change(&endpoint, call).await });
            calls.push((request, change, node, call));
        }
        for (request, change, node, call) in calls {
            let outcome = runtime().block_on(call).expect("a call panicked");
            self.handle_outcome(request, &change, node, outcome);
        }
        self.settled = false;
        Ok(true)
    }

    fn handle_outcome(
        &mut self,
        request: Request,
        change: &Change,
        node: usize,
        outcome: Outcome<Vec<pb::Member>>,
    ) {
        match outcome {
            Outcome::Done(members) => {
                self.record(format!("  {request:?}: done, {} members", members.len()));
                // The old proxy stays open, because members that have not applied the update still
                // use it.
                if let Change::Update { url, .. } = change {
                    url.clone_into(&mut self.nodes[node].member.peer_url);
                }
                self.adopt_member_list(&members);
                if matches!(request, Request::Add { .. }) {
                    // Most new members are started immediately.
                    if self.below(4) > 0 {
                        let known: Vec<usize> =
                            members.iter().filter_map(|member| self.node_of(member)).collect();
                        let initial = self.initial(&known);
                        self.spawn(node, &initial, "existing");
                    }
                }
            }
            Outcome::Refused(text) => {
                self.record(format!("  {request:?}: rejected, {text}"));
                self.proposed.retain(|(proposed, _)| *proposed != node);
            }
            Outcome::Unknown(text) => {
                self.record(format!("  {request:?}: result unknown, {text}"));
                self.summary.unknown += 1;
            }
        }
    }

    fn kill_random(&mut self) -> bool {
        let Some(node) = self.random_running(|_, _| true) else {
            return false;
        };
        if self.costs_the_quorum(&[node]) && self.below(6) > 0 {
            return false;
        }
        self.record(format!("kill m{node}"));
        self.kill(node);
        self.summary.kills += 1;
        true
    }

    pub(super) fn restart_random(&mut self) -> bool {
        let members = self.config.keys().copied();
        let down: Vec<usize> =
            members.filter(|&node| !self.nodes[node].member.is_running()).collect();
        if down.is_empty() {
            return false;
        }
        let node = down[self.below(down.len())];
        self.record(format!("start m{node}"));
        self.restart(node);
        true
    }

    fn cut_random(&mut self) -> bool {
        let cut = [Cut::Silent, Cut::Reset][self.below(2)];
        let Some(node) = self.random_running(|_, _| true) else {
            return false;
        };
        let mut others: Vec<usize> = self.config.keys().copied().collect();
        others.retain(|&other| other != node && !self.links.is_cut(node, other));
        if others.is_empty() {
            return false;
        }
        // Cut one link, or all links of a member.
        if self.below(3) > 0 {
            others = vec![others[self.below(others.len())]];
        } else if self.costs_the_quorum(&[node]) && self.below(6) > 0 {
            return false;
        }
        self.record(format!("cut m{node} from {others:?}, {cut:?}"));
        for other in others {
            self.links.cut(node, other, cut);
            self.timeline.is_cut(node, other, now());
            self.cut.insert((node.min(other), node.max(other)));
        }
        self.summary.cuts += 1;
        true
    }

    pub(super) fn heal_links(&mut self) -> bool {
        if self.cut.is_empty() {
            return false;
        }
        self.record(format!("heal {:?}", self.cut));
        for (a, b) in std::mem::take(&mut self.cut) {
            self.timeline.heals(a, b, now());
        }
        self.links.heal();
        true
    }

    fn move_leader(&mut self) -> bool {
        let voters = self.of_role(Role::Voter);
        let target = voters[self.below(voters.len())];
        let endpoint = |node: usize| self.nodes[node].member.endpoint();
        let is_leader = |node: &usize| calls::is_leader(&endpoint(*node));
        let (Some(leader), Some(id)) =
            (self.running().into_iter().find(is_leader), self.nodes[target].id)
        else {
            return false;
        };
        let outcome = calls::move_leader(&endpoint(leader), id);
        self.record(format!("move the leadership from m{leader} to m{target}: {outcome:?}"));
        true
    }
}
