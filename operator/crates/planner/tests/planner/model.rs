//! A search through the states that a small cluster reaches while the planner acts on it.
//!
//! Faults: members crash, nodes stop reporting and return, volumes are lost or damaged, claims and
//! Pods are deleted, a Pod finds no node for a while, the operator reaches no member for a while, a
//! member votes but looks unhealthy for a while.
//! Edits of the user: another size, another revision, a revision that cannot start or that the API
//! server rejects, a pause, a request to recover, the deletion of a member or of the cluster. A
//! search of its own has the edits that steer: restarts, stops, a new leader, and the cordon of a node. A
//! restart of the operator is no event, because a plan depends on the observation only. `migration.rs`
//! adds the faults and edits of a migration.
//!
//! - P1: no action loses an existing quorum. A voter whose Pod is being deleted does not
//!   count, even while it answers.
//! - P2: while a voter is unhealthy, no membership change makes the loss of another member fatal
//!   that was harmless before.
//! - P3: from every state the cluster converges to its spec when the faults are over, even if
//!   failed members do not return, unless the quorum was lost.
//! - P4: a revision that one voter cannot start with is given to no other voter.
//! - P5: no removal leaves only damaged voters. A damaged voter counts for P1 and P2 only while
//!   another one is healthy, and not for the removal of a voter that serves.
//! - P6: a voter that may return to its cordoned node is removed only if its successor has a node.
//! - P7: without an approval, no second member gets a new revision while there is a quorum.
//! - Every plan passes `check`, and no action does harm in the model: no second cluster, no empty
//!   volume under an old ID, no deletion of a member's data or object, no removed ID that joins
//!   again.
//!
//! By default the search covers one fault or one edit with up to five members, and one of each
//! together with up to three. It fails if it does not reach the end. `QUORATE_MODEL_FAULTS=1`
//! combines them for all sizes (`make more SUITES=planner-whole`). `QUORATE_MODEL_STATES=1000000
//! QUORATE_MODEL_FAULTS=2 QUORATE_MODEL_EDITS=2 cargo test -p planner` searches further, up to
//! this number of states; `QUORATE_MODEL_S=60` limits the search from each start to 60 seconds, and
//! P3 to the same time again (`make more SUITES=planner`). With `QUORATE_MODEL_SLOW_OPERATOR=1`
//! Pods and clocks advance also between two actions.

use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

use planner::{
    Action, Observed, OperationKind, Pending, Plan, Pod, PodPhase, Policy, Probe, RecoverOrder,
    Replace, Retention, Role, Stop, Volume, VolumePhase, WaitingOn, check, plan,
};

use crate::migration;
use crate::world::{
    DiskPhase, Event, Phase, ProbeResult, RetainedClaim, Shortage, Sickness, World, name, number,
};

type Planning = fn(&Observed, &Policy) -> Plan;

/// Far more states than one fault and one edit reach: a search that reaches this limit does not
/// end.
const STATES_MAX: usize = 2_000_000;

const SICKNESSES: [Sickness; 2] = [Sickness::Unreachable, Sickness::DatabaseHangs];

struct Search {
    faults_max: u8,
    edits_max: u8,
    replicas_max: u32,
    /// The edits are those that steer, in place of those of the spec.
    steers: bool,
    planning: Planning,
    checked: bool,
    /// The model also advances while the planner has an action. Otherwise the operator is faster
    /// than Pods and clocks, and only faults, edits and observations come in between.
    slow_operator: bool,
    /// The search stops after this number of states, nearest first.
    states_max: usize,
    time_max: Duration,
}

struct Node {
    world: World,
    faults: u8,
    edits: u8,
    /// Index of the step that led to this state.
    step: usize,
}

struct Found {
    states: usize,
    /// Every reachable state was visited.
    all: bool,
    /// The first violation, with the steps that lead to it.
    violation: Option<String>,
    /// The states that were reached, for P3.
    worlds: Vec<World>,
}

impl Search {
    fn of(faults_max: u8, edits_max: u8, replicas_max: u32) -> Search {
        let more = |name: &str, default: u8| {
            std::env::var(name).map_or(default, |value| value.parse().unwrap())
        };
        Search {
            faults_max: more("QUORATE_MODEL_FAULTS", faults_max),
            edits_max: more("QUORATE_MODEL_EDITS", edits_max),
            replicas_max,
            steers: false,
            planning: plan,
            checked: true,
            slow_operator: std::env::var_os("QUORATE_MODEL_SLOW_OPERATOR").is_some(),
            states_max: std::env::var("QUORATE_MODEL_STATES")
                .map_or(STATES_MAX, |value| value.parse().unwrap()),
            time_max: std::env::var("QUORATE_MODEL_S")
                .map_or(Duration::MAX, |value| Duration::from_secs(value.parse().unwrap())),
        }
    }

    fn run(&self, start: World) -> Found {
        let mut known = HashSet::new();
        let mut steps: Vec<(usize, String)> = vec![(0, start.line())];
        let mut found = Found { states: 0, all: false, violation: None, worlds: Vec::new() };
        let mut visited = HashSet::new();
        let begun = Instant::now();
        let mut queue =
            VecDeque::from([Node { world: prepare(start), faults: 0, edits: 0, step: 0 }]);
        while let Some(node) = queue.pop_front() {
            if found.states == self.states_max || begun.elapsed() > self.time_max {
                return found;
            }
            found.states += 1;
            let mut next = Vec::new();
            match self.step(&node.world) {
                Ok(Some((event, world))) => next.push((event, world, 0, 0)),
                Ok(None) => {}
                Err(why) => {
                    found.violation = Some(trace(&steps, node.step, &why));
                    return found;
                }
            }
            let idle = next.is_empty();
            events(&node.world, idle || self.slow_operator, &mut next);
            migration::events(&node.world, idle || self.slow_operator, &mut next);
            if node.faults < self.faults_max {
                faults(&node.world, &mut next);
                migration::faults(&node.world, &mut next);
            }
            if node.edits < self.edits_max {
                self.edits(&node.world, &mut next);
            }
            for (event, world, fault, edit) in next {
                let world = world.canonical();
                let faults = node.faults + fault;
                let edits = node.edits + edit;
                let print = world.fingerprint();
                if !known.insert((print, faults, edits)) {
                    continue;
                }
                steps.push((node.step, format!("{event:42} {}", world.line())));
                if visited.insert(print) {
                    found.worlds.push(world.clone());
                }
                queue.push_back(Node { world, faults, edits, step: steps.len() - 1 });
            }
        }
        found.all = true;
        found
    }

    /// Applies the planned action.
    fn step(&self, world: &World) -> Result<Option<(String, World)>, String> {
        if world.gone {
            return Ok(None);
        }
        let observed = world.observe();
        let plan = (self.planning)(&observed, &world.policy);
        if self.checked {
            check(&observed, &world.policy, &plan).map_err(|broken| broken.to_string())?;
        }
        let Some(action) = plan.action else {
            return Ok(None);
        };
        let mut next = world.clone();
        next.act(&action)?;
        p2(world, &next, &action)?;
        p4(world, &action)?;
        p6(world, &action)?;
        p7(world, &action)?;
        Ok(Some((format!("action: {action}"), next)))
    }

    fn edits(&self, world: &World, next: &mut Vec<(String, World, u8, u8)>) {
        if world.moving.is_some() && !world.gone && !world.desired.deletion_requested {
            return migration::edits(world, next);
        }
        let mut edit = |event: String, change: &dyn Fn(&mut World)| {
            let mut then = world.clone();
            change(&mut then);
            next.push((event, then, 0, 1));
        };
        if world.gone || world.desired.deletion_requested {
            return;
        }
        if self.steers {
            edit("edit: restart of all".to_owned(), &|world| world.request_restart(None));
            for number in world.voters() {
                edit(format!("edit: restart of {number}"), &|world| {
                    world.request_restart(Some(number))
                });
                edit(format!("edit: cordon of {number}"), &|world| world.cordon(number));
                edit(format!("edit: drain of {number}"), &|world| {
                    world.cordon(number);
                    world.evict(number);
                });
                edit(format!("edit: leader {number}"), &|world| {
                    world.members.get_mut(&number).unwrap().lead_requested = true;
                });
                if world.members[&number].stop == Stop::No {
                    edit(format!("edit: stop of {number}"), &|world| {
                        world.members.get_mut(&number).unwrap().stop = Stop::Requested;
                    });
                }
            }
            return;
        }
        for replicas in 0..=5 {
            if replicas <= self.replicas_max && replicas != world.desired.replicas {
                edit(format!("edit: replicas {replicas}"), &|world| {
                    world.set_replicas(replicas);
                });
            }
        }
        for revision in ["r2", "bad", "rejected"] {
            if world.desired.revision != revision {
                edit(format!("edit: revision {revision}"), &|world| {
                    world.set_revision(revision, world.desired.version);
                });
            }
        }
        for (number, member) in &world.members {
            if world.config.contains_key(number) && !member.deletion_requested {
                edit(format!("edit: deletion of member {number}"), &|world| {
                    world.members.get_mut(number).unwrap().deletion_requested = true;
                });
            }
            if world.desired.recover.is_none() && member.last_role == Some(Role::Voter) {
                edit(format!("edit: recovery from {number}"), &|world| {
                    world.desired.recover = Some(RecoverOrder {
                        id: "order".to_owned(),
                        cluster_id: world.cluster_id,
                        survivor: name(*number),
                        others_are_gone: false,
                    });
                });
            }
        }
        edit("edit: deletion of the cluster".to_owned(), &|world| {
            world.desired.deletion_requested = true;
        });
        edit("edit: deletion that orphans".to_owned(), &|world| {
            world.desired.deletion_requested = true;
            world.desired.orphans = true;
        });
        edit("edit: paused".to_owned(), &|world| world.desired.paused = true);
    }
}

/// Events without an action, a fault or an edit. Observations and returning nodes are possible at
/// any time.
fn events(world: &World, all: bool, next: &mut Vec<(String, World, u8, u8)>) {
    for number in world.members.keys().copied() {
        if let Some(event) = world.next_event(number)
            && (all || event == Event::FailureObserved)
        {
            let mut then = world.clone();
            then.apply_event(number, event);
            next.push((format!("{number} {event:?}"), then, 0, 0));
        }
        if world.members[&number].silent {
            let mut then = world.clone();
            then.node_returns(number);
            next.push((format!("{number}'s node reports again"), then, 0, 0));
        }
        if world.members[&number].sickness.is_some() {
            let mut then = world.clone();
            then.set_sickness(number, None);
            next.push((format!("{number} recovers"), then, 0, 0));
        }
        if world.members[&number].leaving.is_some_and(|node| !node.is_removed) {
            let mut then = world.clone();
            then.members.get_mut(&number).unwrap().leaving = None;
            next.push((format!("{number}'s node is uncordoned"), then, 0, 0));
        }
        if world.members[&number].no_capacity {
            let mut then = world.clone();
            then.members.get_mut(&number).unwrap().no_capacity = false;
            next.push((format!("{number} is scheduled"), then, 0, 0));
        }
    }
    for (event, ends) in [
        ("the pause ends", world.desired.paused),
        ("the operator reaches the members again", world.cut_off.is_some()),
    ] {
        if ends {
            let mut then = world.clone();
            end_interruptions(&mut then);
            next.push((event.to_owned(), then, 0, 0));
        }
    }
    if !all {
        return;
    }
    for (event, ms) in [
        ("a moment passes", world.policy.min_healthy_ms),
        ("time passes", world.policy.operation_timeout_ms + 1),
    ] {
        let mut then = world.clone();
        then.now += ms;
        then.update();
        next.push((event.to_owned(), then, 0, 0));
    }
}

/// Ends everything that keeps the operator from observing and acting.
fn end_interruptions(world: &mut World) {
    world.desired.paused = false;
    world.cut_off = None;
    for member in world.members.values_mut() {
        member.no_capacity = false;
    }
    for number in world.members.keys().copied().collect::<Vec<_>>() {
        if world.members[&number].sickness.is_some() {
            world.set_sickness(number, None);
        }
    }
}

fn prepare(mut world: World) -> World {
    world.policy.allow_even_replicas = true;
    world.bad_revisions.insert("bad".to_owned(), Pending::Image);
    world.rejected.insert("rejected".to_owned());
    world.policy.accept_outage = true;
    world.policy.replacements_per_hour_max = 100;
    world.canonical()
}

fn faults(world: &World, next: &mut Vec<(String, World, u8, u8)>) {
    // For example by a tool that deletes objects by a label.
    let claims: Vec<u64> = world.members.keys().copied().collect();
    let deleted = |number: &u64| {
        let disk = world.members[number].volume;
        disk.is_none_or(|disk| disk.phase == DiskPhase::Terminating)
    };
    if claims.len() > 1 && !claims.iter().all(deleted) {
        let mut then = world.clone();
        for number in claims {
            then.delete_claim(number);
        }
        next.push(("all claims are deleted".to_owned(), then, 1, 0));
    }
    if world.cut_off.is_none() {
        let mut then = world.clone();
        then.cut_off = Some(then.now);
        next.push(("the operator reaches no member".to_owned(), then, 1, 0));
    }
    let has_sick_member = world.members.values().any(|member| member.sickness.is_some());
    for (number, member) in &world.members {
        let mut fault = |event: &str, change: &dyn Fn(&mut World)| {
            let mut then = world.clone();
            change(&mut then);
            next.push((format!("{number} {event}"), then, 1, 0));
        };
        if member.leaving.is_some_and(|node| !node.is_removed) {
            fault("has its node removed", &|world| world.remove_node(*number));
        }
        if member.silent {
            continue;
        }
        if member.pod.as_ref().map(|pod| pod.phase) == Some(Phase::Running) {
            fault("has its pod deleted", &|world| world.delete_pod(*number));
        }
        // The first sick member is no fault but a start of its own, so that a fault can follow it.
        if member.sickness.is_none() && world.up(*number) && has_sick_member {
            for sickness in SICKNESSES {
                let event = format!("is sick: {sickness:?}");
                fault(&event, &|world| world.set_sickness(*number, Some(sickness)));
            }
        }
        if member.pod.is_some() {
            fault("loses its pod", &|world| world.lose_pod(*number));
            fault("cannot be scheduled", &|world| world.lose_capacity(*number));
            fault("has a node that does not report", &|world| world.silence_node(*number, true));
        }
        let bound = |disk: crate::world::Disk| disk.phase == DiskPhase::Bound;
        if member.pod.is_some() && member.volume.is_some_and(bound) {
            fault("has its claim deleted", &|world| world.delete_claim(*number));
        }
        if member.volume.is_some_and(|disk| !disk.damaged) {
            fault("loses its disk", &|world| world.lose_volume(*number));
            fault("has its disk damaged", &|world| world.damage_disk(*number));
        }
    }
}

/// Checks P1, P2 and P5. Counts voters that have been observed as healthy for long enough,
/// independently of the planner.
fn p2(before: &World, after: &World, action: &Action) -> Result<(), String> {
    let changes = matches!(action, Action::MemberPromote { .. } | Action::MemberRemove { .. });
    if !changes {
        return Ok(());
    }
    // The action does not change the observed health.
    let is_healthy = |number: &u64| {
        if let Some(process) = before.process(*number) {
            let long = before.now - process.since >= before.policy.min_healthy_ms;
            return process.probed == ProbeResult::Good && long && !before.is_scaled_away(*number);
        }
        before.members.get(number).is_some_and(|member| {
            let leaves = member.pod.as_ref().map(|pod| pod.phase) == Some(Phase::Leaving);
            let long = before.now - member.since >= before.policy.min_healthy_ms;
            member.probed == ProbeResult::Good && long && !leaves
        })
    };
    let removed = before.voters().find(|voter| !after.config.contains_key(voter));
    let serves = |voter| before.members.get(&voter).is_some_and(|m| m.probed == ProbeResult::Good);
    let counts_damaged =
        before.voters().any(|voter| is_healthy(&voter)) && !removed.is_some_and(serves);
    let is_damaged_and_votes = |number: &u64| {
        let member = before.members.get(number).filter(|_| before.is_damaged(*number));
        member.is_some_and(|member| {
            let runs = member.pod.as_ref().is_some_and(|pod| pod.phase == Phase::Running);
            member.probed == ProbeResult::Bad && (runs || member.unobserved)
        })
    };
    if after.voters().all(|voter| after.is_damaged(voter)) {
        return Err(format!("{action}: P5, the last good copy is lost"));
    }
    let healthy = |world: &World| -> Vec<u64> {
        let voters = world.config.iter();
        voters
            .filter(|(_, peer)| peer.role == planner::Role::Voter)
            .map(|(number, _)| *number)
            .filter(|number| {
                let stays = removed != Some(*number);
                is_healthy(number) || counts_damaged && stays && is_damaged_and_votes(number)
            })
            .collect()
    };
    let fatal = |world: &World| {
        let healthy = healthy(world);
        let tolerated = 2 * healthy.len() > world.voter_count() + 2
            || 2 * (healthy.len().saturating_sub(1)) > world.voter_count();
        if tolerated { Vec::new() } else { healthy }
    };
    if 2 * healthy(after).len() <= after.voter_count() {
        return Err(format!("{action}: P1, the quorum is lost"));
    }
    let unhealthy = healthy(before).len() < before.voter_count();
    let was = fatal(before);
    if unhealthy && fatal(after).iter().any(|number| !was.contains(number)) {
        return Err(format!("{action}: P2, a further crash is fatal"));
    }
    Ok(())
}

/// Checks P4 for revisions that cannot start. A voter that fails for another reason recovers by
/// itself.
fn p4(before: &World, action: &Action) -> Result<(), String> {
    let Action::EnsurePod { name, revision, .. } = action else {
        return Ok(());
    };
    let is_voter = |number: &u64| {
        let peer = before.config.get(number);
        peer.is_some_and(|peer| peer.role == Role::Voter)
    };
    let fails = before.members.iter().any(|(number, member)| {
        let pod = member.pod.as_ref();
        is_voter(number)
            && pod.is_some_and(|pod| {
                pod.revision == *revision && matches!(pod.phase, Phase::Stuck(_))
            })
    });
    if before.bad_revisions.contains_key(revision) && fails && is_voter(&number(name)) {
        return Err(format!("{action}: P4, another voter cannot start with this revision"));
    }
    Ok(())
}

fn p6(before: &World, action: &Action) -> Result<(), String> {
    let kind = before.recorded.operation.as_ref().map(|operation| &operation.kind);
    let (
        Action::MemberRemove { name, .. },
        Some(OperationKind::ReplaceMember { old, new, why: Replace::NodeLeaves }),
    ) = (action, kind)
    else {
        return Ok(());
    };
    let member = &before.members[&number(name)];
    let is_intact =
        member.volume.is_some_and(|disk| disk.phase == DiskPhase::Bound && !disk.damaged);
    let may_return =
        member.leaving.is_some() && is_intact && !member.silent && !member.deletion_requested;
    let successor = before.members.get(&number(new)).and_then(|successor| successor.pod.as_ref());
    let has_node =
        successor.is_some_and(|pod| !matches!(pod.phase, Phase::Pending | Phase::Stuck(_)));
    if name == old
        && may_return
        && !has_node
        && before.config[&number(old)].role == Role::Voter
        && !before.config.get(&number(new)).is_some_and(|peer| peer.started)
    {
        return Err(format!("{action}: P6, its successor has no node"));
    }
    Ok(())
}

fn p7(world: &World, action: &Action) -> Result<(), String> {
    let Action::EnsureMemberObject { number: second, revision, .. } = action else {
        return Ok(());
    };
    let halts = world.desired.halts_after_first && world.desired.approved_revision.is_none();
    let leaving = world.recorded.operation.as_ref().and_then(|operation| operation.kind.leaving());
    let has_first = world.members.iter().any(|(number, member)| {
        number != second && member.revision == "r2" && leaving != Some(&name(*number))
    });
    let has_old = world.members.values().any(|member| member.revision == "r1");
    if halts && revision == "r2" && has_first && has_old && world.has_quorum() {
        return Err(format!("{action}: P7, a second member gets the new revision"));
    }
    Ok(())
}

fn trace(steps: &[(usize, String)], mut at: usize, why: &str) -> String {
    let mut lines = vec![why.to_owned()];
    while at > 0 {
        lines.push(steps[at].1.clone());
        at = steps[at].0;
    }
    lines.push(steps[0].1.clone());
    lines.reverse();
    lines.join("\n")
}

// ---- P3

/// Follows the plan without faults until the state no longer changes. States that are known to
/// converge are not followed again.
fn converges(world: &World, converged: &mut HashSet<u128>) -> Result<(), String> {
    let mut world = world.clone();
    if ["bad", "rejected"].contains(&world.desired.revision.as_str()) {
        let version = world.desired.version;
        world.set_revision("r3", version);
    }
    end_interruptions(&mut world);
    world.end_migration_interruptions();
    // Each failure can be observed eventually. Until then an action may fail.
    for number in world.members.keys().copied().collect::<Vec<_>>() {
        if world.next_event(number) == Some(Event::FailureObserved) {
            world.apply_event(number, Event::FailureObserved);
        }
    }
    let mut path = Vec::new();
    let mut lines = vec![world.line()];
    let mut edits = 0;
    for _ in 0..1000 {
        world = world.canonical();
        let print = world.fingerprint();
        if converged.contains(&print) {
            converged.extend(path);
            return Ok(());
        }
        path.push(print);
        if world.gone {
            converged.extend(path);
            return Ok(());
        }
        let observed = world.observe();
        let plan = plan(&observed, &world.policy);
        let broken = check(&observed, &world.policy, &plan);
        broken.map_err(|broken| format!("{broken}\n{}", lines.join("\n")))?;
        if let Some(action) = plan.action {
            lines.push(format!("{:42} {}", action.to_string(), world.line()));
            let done = world.act(&action);
            done.map_err(|harm| format!("{harm}\n{}", lines.join("\n")))?;
            continue;
        }
        let before = print;
        world.advance(world.policy.min_healthy_ms);
        if world.canonical().fingerprint() != before {
            lines.push(format!("{:42} {}", "a moment passes", world.line()));
            continue;
        }
        world.advance(world.policy.operation_timeout_ms + 1);
        if world.canonical().fingerprint() != before {
            lines.push(format!("{:42} {}", "time passes", world.line()));
            continue;
        }
        if user_responds(&mut world, &plan.waiting) || world.owner_responds(&plan.waiting) {
            lines.push(format!("{:42} {}", "user action", world.line()));
            continue;
        }
        // A revision that one voter could not start with is given to no other one, so this takes
        // another edit.
        let begun = !world.config.is_empty() && world.desired.replicas > 0;
        let could = world.can_have_quorum() && !survivor_is_lost(&world);
        if begun && !world.has_quorum() && could && edits < 2 {
            edits += 1;
            let version = world.desired.version;
            world.set_revision(&format!("r{}", 3 + edits), version);
            lines.push(format!("{:42} {}", "another edit", world.line()));
            continue;
        }
        let result = has_converged(&world, &plan.waiting);
        result.map_err(|why| format!("{why}: {:?}\n{}", plan.waiting, lines.join("\n")))?;
        converged.extend(path);
        return Ok(());
    }
    Err(format!("does not end\n{}", lines.join("\n")))
}

/// Takes the action that the status requests from the user. Returns whether there was one.
fn user_responds(world: &mut World, waiting: &[WaitingOn]) -> bool {
    for reason in waiting {
        if let WaitingOn::RolloutHalted { revision, .. } = reason {
            world.desired.approved_revision = Some(revision.clone());
            return true;
        }
        if let WaitingOn::NoSpareNode { .. } = reason {
            world.shortage = None;
            return true;
        }
        if let WaitingOn::MemberStopped { member } = reason {
            world.members.get_mut(&number(member)).unwrap().stop = Stop::No;
            return true;
        }
        if let WaitingOn::DataLossRefused { deletes, .. } = reason {
            if *deletes {
                world.desired.retention = Retention::Delete;
            } else {
                world.set_replicas(u32::try_from(world.voter_count()).unwrap());
            }
            return true;
        }
        if let WaitingOn::ReplacementNotAllowed { member, .. } = reason
            && let Some(member) = world.members.get_mut(&number(member))
            && !member.deletion_requested
        {
            member.deletion_requested = true;
            return true;
        }
    }
    false
}

fn has_converged(world: &World, waiting: &[WaitingOn]) -> Result<(), &'static str> {
    if let Some(result) = world.migration_result() {
        return result;
    }
    if world.desired.deletion_requested {
        // Members of etcd need the operator's to get their quorum back, so these stay.
        let waits = world.moving.is_some() && !world.can_have_quorum();
        return if world.gone || waits { Ok(()) } else { Err("the cluster is not deleted") };
    }
    let begun = !world.config.is_empty();
    if world.desired.replicas == 0 {
        let hibernated = world.members.values().all(|member| member.pod.is_none() || member.silent);
        // A cluster without a quorum does not hibernate.
        let may_wake = begun && !world.has_quorum();
        return if hibernated || may_wake { Ok(()) } else { Err("the cluster does not hibernate") };
    }
    if !world.has_quorum() {
        let lost = !world.can_have_quorum() || survivor_is_lost(world);
        return if lost {
            Ok(())
        } else {
            Err("the cluster has no quorum, although it could have one")
        };
    }
    let desired = world.desired.replicas as usize;
    if world.voter_count() != desired || world.config.len() != desired {
        return Err("the number of members is wrong");
    }
    if world.voters_up() != desired || world.members.len() != desired {
        return Err("members do not run");
    }
    let revision = &world.desired.revision;
    let up_to_date = |phase: Option<&crate::world::PodState>| {
        phase.is_some_and(|pod| pod.revision == *revision && pod.phase == Phase::Running)
    };
    let mut members = world.members.values();
    if !members.all(|member| up_to_date(member.pod.as_ref())) {
        return Err("members have an old revision");
    }
    let is_open = |member: &crate::world::Member| {
        let moves = member.leaving.is_some() && world.policy.replace_failed_after_ms.is_some();
        moves || member.lead_requested || member.pod.iter().any(|pod| pod.restart.is_some())
    };
    if world.members.values().any(is_open) {
        return Err("a request or a move is left");
    }
    if world.recorded.operation.is_some() || !waiting.iter().all(WaitingOn::is_note) {
        return Err("an operation or a reason to wait is left");
    }
    let disks = world.members.values().filter_map(|member| member.volume);
    if disks.into_iter().any(|disk| disk.phase != DiskPhase::Bound) {
        return Err("a volume is lost");
    }
    if world.budget != Some(world.desired.replicas / 2 + 1) {
        return Err("the disruption budget is wrong");
    }
    Ok(())
}

/// The survivor of a recovery is unusable, and the other members were stopped for it. Only a user
/// can decide how to continue.
fn survivor_is_lost(world: &World) -> bool {
    let kind = world.recorded.operation.as_ref().map(|o| &o.kind);
    let Some(OperationKind::RecoverQuorum { survivor, .. }) = kind else {
        return false;
    };
    let member = &world.members[&number(survivor)];
    member.silent || member.volume.is_none_or(|disk| disk.damaged)
}

#[expect(clippy::print_stdout, reason = "a test reports the size of its search")]
fn search_all(search: &Search, starts: Vec<World>) {
    let begun = Instant::now();
    for start in starts {
        let line = start.line();
        let found = search.run(start);
        if let Some(violation) = &found.violation {
            panic!("from {line}:\n{violation}");
        }
        let limited = ["QUORATE_MODEL_STATES", "QUORATE_MODEL_S"];
        let limited = limited.iter().any(|name| std::env::var_os(name).is_some());
        assert!(found.all || limited, "{} states from {line}, and there are more", found.states);
        let mut converged = HashSet::new();
        let mut checked = 0;
        let started = Instant::now();
        // The farthest first: complete searches also reach those near the initial state.
        for world in found.worlds.iter().rev() {
            if started.elapsed() > search.time_max {
                break;
            }
            checked += 1;
            if let Err(error) = converges(world, &mut converged) {
                panic!("from {line}: does not converge\n{error}");
            }
        }
        println!(
            "{} states{}, {checked} of {} states converge, {:.1?} from {line}",
            found.states,
            if found.all { "" } else { ", not all" },
            found.worlds.len(),
            begun.elapsed()
        );
    }
}

/// Searches faults and edits separately, for initial states from which both together reach too many
/// states for a normal run.
fn search_separately(replicas_max: u32, start: &World) {
    let searches = if std::env::var_os("QUORATE_MODEL_FAULTS").is_some() {
        vec![Search::of(1, 1, replicas_max)]
    } else {
        vec![Search::of(1, 0, replicas_max), Search::of(0, 1, replicas_max)]
    };
    for search in searches {
        search_all(&search, vec![start.clone()]);
    }
}

#[test]
fn the_plan_never_loses_the_quorum_of_one_voter() {
    let search = Search::of(1, 1, 3);
    search_all(&search, vec![World::new(1), World::healthy(1)]);
}

#[test]
fn the_plan_never_loses_the_quorum_while_bootstrapping_three() {
    search_separately(3, &World::new(3));
}

/// Two deleted clusters of the same name have left their volumes.
#[test]
fn the_volumes_of_deleted_clusters_are_not_mixed() {
    search_all(&Search::of(1, 1, 3), vec![after_two_clusters()]);
}

/// A release that is installed again, and a namespace that is restored without its members.
#[test]
fn no_empty_cluster_hides_kept_volumes_or_pods() {
    for has_pod in [false, true] {
        let mut world = World::new(1);
        world.keep(0, RetainedClaim { released: false, written: true, cluster: 1 });
        world.kept_pods.extend(has_pod.then_some(0));
        search_separately(1, &world);
    }
}

#[test]
fn claims_that_were_created_again_are_used_and_not_deleted() {
    let mut world = World::healthy(3);
    world.desired.retention = Retention::Delete;
    for number in 0..3 {
        world.recreate_claim(number);
    }
    search_all(&Search::of(0, 1, 3), vec![world]);
}

fn after_two_clusters() -> World {
    let mut world = World::new(1);
    world.desired.adopt = true;
    for number in 0..2 {
        let kept = RetainedClaim {
            released: false,
            written: true,
            cluster: if number == 0 { 1 } else { 2 },
        };
        world.keep(number, kept);
    }
    world
}

#[test]
fn the_plan_never_loses_the_quorum_of_three_voters() {
    search_all(&Search::of(1, 1, 5), vec![World::healthy(3)]);
}

/// With one more fault, the quorum needs the vote of the sick voter.
#[test]
fn the_plan_never_stops_a_sick_voter_that_the_quorum_needs() {
    search_all(&Search::of(1, 1, 3), vec![with_a_sick_voter(Sickness::Unreachable)]);
    search_separately(3, &with_a_sick_voter(Sickness::DatabaseHangs));
}

#[test]
fn the_plan_gives_up_no_good_copy_next_to_damaged_voters() {
    let one = with_a_sick_voter(Sickness::Damaged);
    let mut two = one.clone();
    two.set_sickness(2, Some(Sickness::Damaged));
    search_separately(3, &one);
    search_separately(3, &two);
}

fn with_a_sick_voter(sickness: Sickness) -> World {
    let mut world = World::healthy(3);
    world.set_sickness(1, Some(sickness));
    world
}

/// Two of these edits are also a request next to a stopped or drained member.
#[test]
fn steering_and_drains_never_lose_the_quorum() {
    for (faults_max, edits_max) in [(1, 1), (0, 2)] {
        let search = Search { steers: true, ..Search::of(faults_max, edits_max, 3) };
        search_all(&search, vec![World::healthy(3)]);
    }
}

#[test]
fn a_drained_member_stays_a_voter_until_there_is_a_spare_node() {
    let mut world = World::healthy(3);
    world.shortage = Some(Shortage::Occupied);
    world.cordon(1);
    assert!(world.evict(1));
    search_separately(3, &world);
}

#[test]
fn a_halted_rollout_reaches_no_second_member() {
    let mut world = World::healthy(3);
    world.desired.halts_after_first = true;
    world.set_revision("r2", world.desired.version);
    search_separately(5, &world);
}

#[test]
fn the_plan_never_loses_the_quorum_of_five_voters() {
    search_separately(5, &World::healthy(5));
}

/// Volumes are deleted with their members, and a failed member is replaced only on request.
#[test]
fn the_plan_never_loses_the_quorum_without_automatic_replacement() {
    let mut world = World::healthy(3);
    world.policy.replace_failed_after_ms = None;
    world.desired.retention = Retention::Delete;
    search_all(&Search::of(1, 1, 3), vec![world]);
}

#[test]
fn no_migration_from_three_members_of_etcd_loses_the_quorum() {
    search_separately(3, &World::from_etcd(3, 3, true));
}

#[test]
fn no_migration_from_one_member_of_etcd_loses_the_quorum() {
    for has_stateful_set in [false, true] {
        search_separately(1, &World::from_etcd(1, 1, has_stateful_set));
    }
    search_separately(1, &World::from_etcd(3, 1, false));
}

#[test]
fn no_hand_over_to_etcd_loses_the_quorum() {
    search_separately(3, &World::to_etcd(3, 3));
    search_separately(1, &World::to_etcd(1, 1));
}

// ---- planners with deliberate errors

/// Stops the next Pod of a StatefulSet without regard to the Pods that it has stopped before.
fn ignores_stopping_pods_of_etcd(observed: &Observed, policy: &Policy) -> Plan {
    let mut plan = plan(observed, policy);
    let set = observed.migration.iter().find_map(|migration| migration.stateful_set.clone());
    if let Some(planner::StatefulSet { name, replicas: Ok(from @ 1..3) }) = set {
        plan.action = Some(Action::ScaleStatefulSet { name, from, to: from - 1 });
    }
    plan
}

/// Takes the health of a side for that of the Pods which a selector selects.
fn routes_without_reading_pods(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    let pods = observed.membership.iter().flat_map(|membership| {
        membership.members.iter().map(|member| planner::SelectedPod {
            name: member.name.clone(),
            is_ready: true,
            answers_as: Ok((membership.cluster_id, member.id)),
        })
    });
    let pods: Vec<_> = pods.collect();
    for service in altered.migration.iter_mut().flat_map(|migration| &mut migration.services) {
        service.etcd_pods = Ok(pods.clone());
    }
    plan(&altered, policy)
}

/// Continues after a comparison, whatever its result.
fn ignores_differences(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    if let Some(compared) =
        altered.migration.iter_mut().find_map(|migration| migration.compared.as_mut())
    {
        compared.difference = None;
    }
    plan(&altered, policy)
}

/// Deletes a cluster after the irreversible step as if it had no migration.
fn deletes_next_to_old_voters(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    altered.migration.take_if(|migration| {
        observed.desired.deletion_requested && migration.stage == Some(planner::Stage::Irreversible)
    });
    plan(&altered, policy)
}

/// Counts every member with a name as healthy, as etcd's check does.
fn counts_named_members_as_healthy(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    let leader = observed.membership.as_ref().map(|membership| membership.leader);
    for member in &mut altered.members {
        if let Probe::Silent { .. } = member.probe {
            member.probe = Probe::Answered(planner::Answer {
                id: crate::world::id(member.number),
                cluster_id: planner::ClusterId(0xc1),
                errors: Vec::new(),
                commit_stall: None,
                warnings: Vec::new(),
                good_since_ms: Some(0),
                bad_since_ms: None,
                leader,
                term: 2,
                raft_index: 10_000,
                applied_index: 10_000,
                version: None,
                db_size: 0,
                db_in_use: 0,
            });
        }
    }
    plan(&altered, policy)
}

/// Treats a Pod on a node that does not report as deleted.
fn treats_silent_pods_as_deleted(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    for member in &mut altered.members {
        if matches!(&member.pod, Pod::Present(pod) if pod.node_silent) {
            member.pod = Pod::Absent;
        }
    }
    plan(&altered, policy)
}

/// Counts a terminating Pod as healthy until it has ended.
fn counts_terminating_pods_as_healthy(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    for member in &mut altered.members {
        if let Pod::Present(pod) = &mut member.pod
            && pod.phase == PodPhase::Terminating
            && !pod.node_silent
            && matches!(member.probe, Probe::Answered(_))
        {
            pod.phase = PodPhase::Running { ready: true };
        }
    }
    plan(&altered, policy)
}

/// Treats members that the operator does not reach as stopped, although their Pods are ready.
fn treats_unreachable_members_as_stopped(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    for member in &mut altered.members {
        if let Pod::Present(pod) = &mut member.pod
            && let PodPhase::Running { ready } = &mut pod.phase
        {
            *ready = false;
        }
    }
    plan(&altered, policy)
}

/// Takes an outdated member that looks unhealthy for one that does not run.
fn treats_unhealthy_members_as_down(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    for member in &mut altered.members {
        if let (Pod::Present(pod), Probe::Silent { .. }) = (&mut member.pod, &member.probe)
            && matches!(pod.phase, PodPhase::Running { .. })
            && pod.revision != observed.desired.revision
        {
            pod.phase = PodPhase::Pending(Pending::Starting);
        }
    }
    plan(&altered, policy)
}

/// Ignores that the claim of a running member is being deleted.
fn ignores_deleted_claims(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    for member in &mut altered.members {
        if let Volume::Present(volume) = &mut member.volume
            && volume.phase == VolumePhase::Terminating
            && member.pod != Pod::Absent
        {
            volume.phase = VolumePhase::Bound;
        }
    }
    plan(&altered, policy)
}

/// Identifies clusters by name only.
fn ignores_cluster_uids(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    let uid = altered.desired.uid.clone();
    for kept in altered.kept_volumes.iter_mut().flatten() {
        kept.cluster_uid.clone_from(&uid);
    }
    for member in &mut altered.members {
        if let Volume::Present(volume) = &mut member.volume {
            volume.cluster_uid.clone_from(&uid);
        }
    }
    plan(&altered, policy)
}

/// Takes every rollout for approved.
fn ignores_the_halt(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    altered.desired.halts_after_first = false;
    plan(&altered, policy)
}

/// Follows a request to stop a member without counting the others.
fn accepts_every_stop(observed: &Observed, policy: &Policy) -> Plan {
    let mut plan = plan(observed, policy);
    for member in &observed.members {
        let name = member.name.clone();
        match (member.stop, &member.pod) {
            (Stop::Requested, _) if plan.action.is_none() => {
                plan.action = Some(Action::AcceptStop { name })
            }
            (Stop::Accepted, Pod::Present(pod)) if pod.phase != PodPhase::Terminating => {
                let why = planner::Why::Stopped;
                plan.action = Some(Action::DeletePod { name, uid: pod.uid.clone(), why });
            }
            _ => {}
        }
    }
    plan
}

/// Removes a drained member as if it had failed.
fn removes_without_a_spare_node(observed: &Observed, policy: &Policy) -> Plan {
    plan(observed, &Policy { remove_first: true, ..policy.clone() })
}

#[test]
fn the_model_and_the_check_detect_incorrect_steering() {
    let mut halted = World::healthy(3);
    halted.desired.halts_after_first = true;
    halted.set_revision("r2", halted.desired.version);
    let mut drained = World::healthy(3);
    drained.shortage = Some(Shortage::Occupied);
    drained.cordon(1);
    drained.evict(1);
    for (planning, start, edits_max, checked, text) in [
        (ignores_the_halt as Planning, &halted, 0, false, "P7"),
        (ignores_the_halt, &halted, 0, true, "only after its approval"),
        (accepts_every_stop, &drained, 1, false, "the quorum is lost"),
        (accepts_every_stop, &drained, 1, true, "the others are a healthy quorum"),
        (removes_without_a_spare_node, &drained, 0, false, "P6"),
    ] {
        let search = Search {
            planning,
            checked,
            edits_max,
            faults_max: 0,
            steers: true,
            ..Search::of(0, 0, 3)
        };
        let violation = search.run(start.clone()).violation.unwrap_or_default();
        assert!(
            violation.lines().last().is_some_and(|last| last.contains(text)),
            "{text}: {violation}"
        );
    }
}

/// Loses the recorded operation.
fn loses_the_operation(observed: &Observed, policy: &Policy) -> Plan {
    let mut altered = observed.clone();
    if !matches!(
        altered.recorded.operation.as_ref().map(|o| &o.kind),
        None | Some(OperationKind::Bootstrap { .. })
    ) {
        altered.recorded.operation = None;
    }
    plan(&altered, policy)
}

/// Counts a member as healthy at once.
fn skips_the_settling_time(observed: &Observed, policy: &Policy) -> Plan {
    let policy = Policy { min_healthy_ms: 0, ..policy.clone() };
    plan(observed, &policy)
}

#[test]
fn the_model_detects_incorrect_planners() {
    for (name, planning) in [
        ("names", counts_named_members_as_healthy as Planning),
        ("silence", treats_silent_pods_as_deleted),
        ("reachability", treats_unreachable_members_as_stopped),
        ("terminating", counts_terminating_pods_as_healthy),
        ("claims", ignores_deleted_claims),
        ("cluster names", ignores_cluster_uids),
        ("StatefulSet", ignores_stopping_pods_of_etcd),
    ] {
        let search = Search { planning, checked: false, ..Search::of(1, 1, 3) };
        let start = match name {
            "cluster names" => after_two_clusters(),
            _ => World::healthy(3),
        };
        let (search, start) = match name {
            "StatefulSet" => {
                (Search { faults_max: 0, edits_max: 0, ..search }, World::from_etcd(3, 3, true))
            }
            _ => (search, start),
        };
        let violation = search.run(start).violation;
        let violation = violation.unwrap_or_else(|| panic!("{name}: not detected"));
        println!("{name}:\n{violation}\n");
    }
}

#[test]
fn the_model_and_the_check_detect_the_stop_of_a_sick_voter() {
    for (checked, text) in [(false, "the quorum is lost"), (true, "are a healthy quorum")] {
        let planning = treats_unhealthy_members_as_down;
        let search = Search { planning, checked, ..Search::of(1, 1, 3) };
        let violation = search.run(with_a_sick_voter(Sickness::Unreachable)).violation;
        let violation = violation.unwrap_or_default();
        assert!(violation.ends_with(text), "{text}: {violation}");
    }
}

#[test]
fn the_model_and_the_check_detect_incorrect_migrations() {
    for (planning, faults_max, start, text) in [
        (routes_without_reading_pods as Planning, 1, World::to_etcd(1, 1), "ready voter"),
        (ignores_differences, 1, World::from_etcd(1, 1, false), "to the members of the operator"),
        (deletes_next_to_old_voters, 0, World::from_etcd(1, 1, true), "delete"),
    ] {
        for checked in [false, true] {
            let edits_max = 1 - faults_max;
            let search = Search { planning, checked, faults_max, edits_max, ..Search::of(1, 1, 1) };
            let violation = search.run(start.clone()).violation.unwrap_or_default();
            let last = violation.lines().last().unwrap_or_default();
            assert!(last.contains(text), "{text}: {violation}");
        }
    }
}

#[test]
fn the_check_detects_incorrect_planners() {
    for (name, planning) in [
        ("names", counts_named_members_as_healthy as Planning),
        ("silence", treats_silent_pods_as_deleted),
        ("operation", loses_the_operation),
        ("terminating", counts_terminating_pods_as_healthy),
        ("settling", skips_the_settling_time),
    ] {
        let search = Search { planning, ..Search::of(1, 1, 3) };
        let violation = search.run(World::healthy(3)).violation;
        let violation = violation.unwrap_or_else(|| panic!("{name}: not detected"));
        println!("{name}:\n{violation}\n");
    }
}
