//! The checks at the end of a walk, after all faults have ended.

use std::time::{Duration, Instant};

use quorum::Role;

use super::super::calls;
use super::super::load::{self, Load};
use super::{POLL_PAUSE, Result, Walk};
use crate::clients::runtime;
use crate::leases;

/// Time limit for the recovery of the cluster once all members run.
const HEAL: Duration = Duration::from_secs(90);

/// Pause between two attempts to start a member.
const START_PAUSE: Duration = Duration::from_secs(1);

impl Walk {
    /// Ends all faults. Then the cluster must serve clients, and its members must agree and have
    /// all acknowledged writes.
    pub(super) fn heal_and_check(&mut self) -> Result<()> {
        self.record("final checks: end all faults".into());
        let load = self.load.take();
        let acknowledged = load.map(Load::finish).unwrap_or_default();
        self.summary.writes = acknowledged.len();
        if let Some(holders) = self.holders.take() {
            self.summary.renewals = holders.finish()?;
        }
        self.heal_links();
        let deadline = Instant::now() + HEAL;
        let mut last_start = None::<Instant>;
        loop {
            let condition = match self.unmet_condition(&acknowledged)? {
                None => return Ok(()),
                Some(condition) => condition,
            };
            if Instant::now() > deadline {
                return Err(format!("not recovered after {HEAL:?}: {condition}"));
            }
            if last_start.is_none_or(|at| at.elapsed() > START_PAUSE) {
                last_start = Some(Instant::now());
                for node in self.members() {
                    let member_node = &self.nodes[node];
                    if !member_node.member.is_running() && !member_node.removed {
                        self.record(format!("start m{node}"));
                        self.restart(node);
                    }
                }
            }
            std::thread::sleep(POLL_PAUSE);
        }
    }

    /// Returns a condition that does not hold yet. A condition that can never hold again is an
    /// error.
    fn unmet_condition(&mut self, acknowledged: &[(String, String)]) -> Result<Option<String>> {
        self.settled = false;
        self.check_exits()?;
        self.read_decisions();
        self.settle()?;
        if !self.settled {
            return Ok(Some("no member returns the member list".into()));
        }
        let members: Vec<usize> = self.config.keys().copied().collect();
        if let Some(node) = members.iter().find(|&&node| !self.nodes[node].ready) {
            return Ok(Some(format!("m{node} does not serve clients")));
        }
        let endpoint = |node: usize| self.nodes[node].member.endpoint();
        let all: Vec<String> = members.iter().map(|&node| endpoint(node)).collect();
        let voters: Vec<String> = self.of_role(Role::Voter).into_iter().map(endpoint).collect();

        // All voters accept writes.
        for voter in &voters {
            let write = calls::put(voter, "served".into(), voter.clone());
            if let Err(status) = runtime().block_on(write) {
                return Ok(Some(format!("{voter} rejects a write: {status}")));
            }
        }
        // All voters have the same member list. A learner does not return one.
        let mut lists = Vec::new();
        for endpoint in &voters {
            match calls::members(endpoint, false) {
                Err(status) => {
                    return Ok(Some(format!("{endpoint} returns no member list: {status}")));
                }
                Ok(list) => lists.push(list),
            }
        }
        if let Some(at) = lists.iter().position(|list| *list != lists[0]) {
            return Ok(Some(format!(
                "{} and {} have different member lists: {:?}, {:?}",
                voters[0], voters[at], lists[0], lists[at]
            )));
        }
        // Leases without a holder have expired.
        match leases::count(&voters[0]) {
            Ok(0) => {}
            Ok(count) => return Ok(Some(format!("{count} leases have not expired"))),
            Err(status) => return Ok(Some(format!("{} returns no leases: {status}", voters[0]))),
        }
        // All acknowledged writes exist.
        let (revision, pairs) = match calls::pairs(&voters[0], load::PREFIX, false) {
            Err(status) => return Ok(Some(format!("{} rejects a read: {status}", voters[0]))),
            Ok(read) => read,
        };
        let stored: std::collections::BTreeMap<_, _> = pairs.iter().cloned().collect();
        for (key, value) in acknowledged {
            if stored.get(key) != Some(value) {
                return Err(format!(
                    "the write {key}={value} was acknowledged and is lost: its value is {:?}, among {} keys",
                    stored.get(key),
                    stored.len()
                ));
            }
        }
        // All members have the same data.
        let mut hashes = Vec::new();
        for voter in &voters {
            match calls::hash(voter, revision) {
                Err(status) => return Ok(Some(format!("{voter} returns no hash: {status}"))),
                Ok(hash) => hashes.push(hash),
            }
        }
        if hashes.iter().any(|hash| *hash != hashes[0]) {
            return Err(format!("hashes at revision {revision} differ: {hashes:?}"));
        }
        for endpoint in &all {
            match calls::pairs(endpoint, load::PREFIX, true) {
                Err(status) => return Ok(Some(format!("{endpoint} rejects a read: {status}"))),
                Ok((at, _)) if at < revision => {
                    return Ok(Some(format!("{endpoint} is at {at}, behind {revision}")));
                }
                Ok((_, other)) if other != pairs => {
                    return Err(format!("{endpoint} has different keys than {}", voters[0]));
                }
                Ok(_) => {}
            }
        }
        match calls::alarms(&voters[0]) {
            Ok(0) => Ok(None),
            Ok(alarms) => Err(format!("{alarms} alarms are active")),
            Err(status) => Ok(Some(format!("{} returns no alarms: {status}", voters[0]))),
        }
    }
}
