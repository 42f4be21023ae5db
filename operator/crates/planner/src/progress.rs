//! The progress of a migration for the status: its phase, the members of etcd, and the steps that remain.

use std::cmp::Reverse;

use quorum::{MemberId, Role};

use crate::facts::{Facts, Route};
use crate::{Backup, Check, ClusterMember, Migration, Probe, Side, Stage, Until};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    pub phase: MigrationPhase,
    /// The members without an object; empty while the membership cannot be read.
    pub etcd: Vec<EtcdSummary>,
    /// Entries that the slowest member of the new side lacks, if that is known.
    pub lag: Option<u64>,
    /// The remaining steps, for users; empty while the membership cannot be read.
    pub steps: Vec<String>,
    /// The reasons not to begin and not to replace the old side.
    pub obstacles: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPhase {
    Checking,
    Checked,
    BackingUp,
    Joining,
    Joined,
    Replacing,
    Replaced,
    RollingBack,
    RolledBack,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdSummary {
    pub name: String,
    pub id: MemberId,
    pub role: Role,
    pub leads: bool,
    pub healthy: bool,
}

impl Progress {
    pub(crate) fn of(facts: &Facts<'_>, migration: &Migration) -> Progress {
        let members = facts.membership.into_iter().flat_map(|membership| &membership.members);
        let etcd = members.filter(|member| facts.side_of(member) != Some(Side::Own));
        let etcd = etcd.map(|member| EtcdSummary {
            name: facts.member_name(member),
            id: member.id,
            role: member.role,
            leads: facts.is_leader(member),
            healthy: facts.is_healthy_or_settles(member),
        });
        let lag = |member: &ClusterMember| match facts.probe_of(member)? {
            Probe::Answered(answer) => Some(facts.view.committed.saturating_sub(answer.raft_index)),
            _ => None,
        };
        let (steps, has_joined) = steps(facts, migration);
        Progress {
            phase: phase(facts, migration, has_joined),
            etcd: etcd.collect(),
            lag: facts.side(migration.to).into_iter().filter_map(lag).max(),
            steps,
            obstacles: facts.obstacles(migration),
        }
    }
}

fn phase(facts: &Facts<'_>, migration: &Migration, has_joined: bool) -> MigrationPhase {
    let has_passed = (migration.to == Side::Etcd || migration.check == Check::Passed)
        && facts.obstacles(migration).is_empty()
        && facts.membership.is_some();
    match migration.stage {
        Some(Stage::Replaced) => MigrationPhase::Replaced,
        _ if facts.rolls_back(migration) => MigrationPhase::RollingBack,
        Some(Stage::Irreversible) => MigrationPhase::Replacing,
        Some(Stage::Reversible) if has_joined => MigrationPhase::Joined,
        Some(Stage::Reversible) if needs_backup(facts, migration) => MigrationPhase::BackingUp,
        Some(Stage::Reversible) => MigrationPhase::Joining,
        _ if migration.rollback => MigrationPhase::RolledBack,
        _ if has_passed && migration.until == Until::Checked => MigrationPhase::Checked,
        _ => MigrationPhase::Checking,
    }
}

fn needs_backup(facts: &Facts<'_>, migration: &Migration) -> bool {
    let is_early = !matches!(migration.stage, Some(Stage::Irreversible | Stage::Replaced));
    is_early && migration.backup != Backup::Done && facts.side(migration.to).is_empty()
}

/// The remaining steps, and whether the new side has joined as far as the spec allows.
fn steps(facts: &Facts<'_>, migration: &Migration) -> (Vec<String>, bool) {
    let Some(membership) = facts.membership else {
        return (Vec::new(), false);
    };
    // Before the beginning, the source has no recorded members.
    let is_own = |member: &&ClusterMember| facts.side_of(member) == Some(Side::Own);
    let (own, etcd): (Vec<_>, Vec<_>) = membership.members.iter().partition(is_own);
    let (new, old) = match migration.to {
        Side::Own => (own, etcd),
        Side::Etcd => (etcd, own),
    };
    let routes = |side: Side| {
        let services = migration.services.iter();
        let others = services.filter(move |service| service.side != Ok(side));
        let to = if side == migration.to { "new" } else { "old" };
        others.map(move |service| {
            let step = format!("route the Service {} to the {to} members", service.name);
            match side {
                Side::Own => step,
                Side::Etcd => format!("{step}, by the selector {}", service.etcd_selector),
            }
        })
    };
    let removals = |members: &[&ClusterMember]| {
        let mut members = members.to_vec();
        members.sort_by_key(|member| {
            let name = facts.member_name(member);
            (is_own(member) && facts.is_leader(member), Reverse((name.len(), name)))
        });
        let names = members.iter().map(|member| facts.member_name(member));
        let stops =
            |name: &str| migration.stateful_set.iter().any(|set| set.ordinal(name).is_some());
        let steps = names.map(|name| {
            if stops(&name) { format!("stop and remove {name}") } else { format!("remove {name}") }
        });
        steps.collect::<Vec<_>>()
    };
    if facts.rolls_back(migration) {
        let steps = routes(migration.to.other()).chain(removals(&new));
        return (steps.collect(), false);
    }
    if migration.rollback && !migration.has_begun() {
        return (Vec::new(), false);
    }

    let mut before = Vec::new();
    let mut after = Vec::new();
    if needs_backup(facts, migration) {
        before.push("save and verify a backup".to_owned());
    }
    let mut voters = new.iter().filter(|member| member.role == Role::Voter).count();
    let mut serves_early = voters > 0;
    let is_replaced = migration.stage == Some(Stage::Replaced);
    for (name, learner) in joining(facts, migration, &new).filter(|_| !is_replaced) {
        let steps = if after.is_empty() { &mut before } else { &mut after };
        match learner {
            None => steps.push(format!("add {name} as a learner")),
            Some(learner) if !facts.is_healthy(learner) => {
                steps.push(format!("let {name} catch up"))
            }
            Some(_) => {}
        }
        voters += 1;
        let is_early = voters < old.len() || old.is_empty();
        serves_early |= is_early;
        let steps = if is_early { &mut before } else { &mut after };
        steps.push(format!("promote {name}"));
    }
    let mut services = migration.services.iter();
    let awaits_promotion = before.is_empty()
        && services.any(|service| facts.route(migration, service, migration.to) == Route::Early);
    let steps = if serves_early && !awaits_promotion { &mut before } else { &mut after };
    steps.extend(routes(migration.to));
    let is_approved = facts.is_approved(migration);
    let has_joined = before.is_empty() && (after.is_empty() || !is_approved);
    let is_reversible = !matches!(migration.stage, Some(Stage::Irreversible | Stage::Replaced));
    if !is_approved && (is_reversible || !old.is_empty()) {
        before.push("wait until spec.migration.until is Replaced".to_owned());
    }
    if is_reversible {
        after
            .push("compare the hashes of all voters; a rollback is possible until then".to_owned());
    }
    after.extend(removals(&old));
    if migration.stage == Some(Stage::Irreversible) && old.is_empty() {
        after.push("clean up after the old members".to_owned());
    }
    after.push(match migration.to {
        Side::Own => "to finish, remove spec.migration; this raises the cluster version".to_owned(),
        Side::Etcd if facts.is_deleted() => {
            "complete the deletion; to delete without a hand-over, set spec.migration.rollback"
                .to_owned()
        }
        Side::Etcd => "to finish, delete this QuorateCluster".to_owned(),
    });
    ([before, after].concat(), has_joined)
}

/// The names of the members that are still to become voters, each with its entry if it is a learner.
fn joining<'a>(
    facts: &Facts<'_>,
    migration: &Migration,
    new: &[&'a ClusterMember],
) -> impl Iterator<Item = (String, Option<&'a ClusterMember>)> + use<'a> {
    let learners = new.iter().filter(|member| member.role == Role::Learner);
    let mut all: Vec<_> =
        learners.map(|member| (facts.member_name(member), Some(*member))).collect();
    let wanted = facts.voters_wanted(migration);
    let missing = wanted.saturating_sub(new.len() - all.len());
    let others: Vec<String> = match migration.to {
        Side::Own => {
            let numbers = (0..wanted as u64).map(|more| facts.next_number().saturating_add(more));
            let added = facts.being_added().map(str::to_owned).into_iter();
            added.chain(numbers.map(|number| facts.name_for(number))).collect()
        }
        Side::Etcd => {
            let is_member = |url| new.iter().any(|member| member.peer_urls.contains(url));
            let listed = migration.etcd.iter().filter(|member| !is_member(&member.peer_url));
            listed.map(|member| member.name.clone()).collect()
        }
    };
    all.extend(others.into_iter().map(|name| (name, None)));
    all.into_iter().take(missing)
}
