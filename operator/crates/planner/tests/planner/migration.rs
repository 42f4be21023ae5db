//! The part of the model for a migration: the members of etcd, their StatefulSet, a Service, and the
//! owner. The members of etcd are in the raft configuration of [`World`], with numbers from [`ETCD`] on.

use std::collections::BTreeMap;

use planner::{
    Action, Answer, Backup, Check, EtcdMember, MemberId, Migration, Probe, Role, Service, Side,
    Stage, StatefulSet, Until, WaitingOn, check, plan,
};

use crate::world::{COMMITTED, HOUR, Peer, ProbeResult, START_MS, World, id, name, number, url};

pub(crate) const ETCD: u64 = 100;

/// Events as `model.rs` lists them: the text, the next state, and the faults and edits that it costs.
type Events = Vec<(String, World, u8, u8)>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Moving {
    pub to: Side,
    pub until: Until,
    pub rollback: bool,
    pub paused: bool,
    pub stage: Option<Stage>,
    pub etcd: BTreeMap<u64, Process>,
    pub check: Check,
    pub backup: Backup,
    pub service: Side,
    /// The Service has the selectors of both sides.
    pub is_torn: bool,
    /// Of the source's StatefulSet, if the spec names one.
    pub replicas: Option<u32>,
    /// The voters of the current membership were compared.
    pub is_compared: bool,
    /// No member reaches one of the other side.
    pub is_cut: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Process {
    pub is_up: bool,
    /// It has added itself again after its removal, with another ID.
    pub has_returned: bool,
    /// Its owner has stopped it for good.
    pub is_retired: bool,
    pub probed: ProbeResult,
    pub since: u64,
}

fn side_of(number: u64) -> Side {
    if number >= ETCD { Side::Etcd } else { Side::Own }
}

fn moving(to: Side, etcd: u64) -> Moving {
    let is_up = to == Side::Own;
    let process = Process {
        is_up,
        has_returned: false,
        is_retired: false,
        probed: if is_up { ProbeResult::Good } else { ProbeResult::Silent },
        since: START_MS - 3 * HOUR,
    };
    Moving {
        to,
        until: Until::Joined,
        rollback: false,
        paused: false,
        stage: None,
        etcd: (ETCD..ETCD + etcd).map(|number| (number, process)).collect(),
        check: Check::Absent,
        backup: Backup::Absent,
        service: to.other(),
        is_torn: false,
        replicas: None,
        is_compared: false,
        is_cut: false,
    }
}

impl World {
    /// A new cluster that is to join this many members of etcd.
    pub(crate) fn from_etcd(etcd: u32, replicas: u32, has_stateful_set: bool) -> World {
        let mut world = World::new(replicas);
        let mut moving = moving(Side::Own, etcd.into());
        moving.replicas = has_stateful_set.then_some(etcd);
        for number in moving.etcd.keys() {
            let role = Role::Voter;
            let started = true;
            world.config.insert(*number, Peer { role, started });
        }
        world.moving = Some(moving);
        world.learners_max = 1;
        world.update();
        world
    }

    pub(crate) fn to_etcd(replicas: u32, etcd: u32) -> World {
        let mut world = World::healthy(replicas);
        world.moving = Some(moving(Side::Etcd, etcd.into()));
        world
    }

    pub(crate) fn process(&self, number: u64) -> Option<&Process> {
        self.moving.as_ref()?.etcd.get(&number)
    }

    fn migration(&mut self) -> &mut Moving {
        self.moving.as_mut().unwrap()
    }

    pub(crate) fn is_scaled_away(&self, number: u64) -> bool {
        let replicas = self.moving.as_ref().and_then(|moving| moving.replicas);
        replicas.is_some_and(|replicas| number >= ETCD + u64::from(replicas))
    }

    /// The link between the sides is cut, and the side of this member is no quorum by itself.
    pub(crate) fn is_cut_off(&self, number: u64) -> bool {
        let is_cut = self.moving.as_ref().is_some_and(|moving| moving.is_cut);
        let of_side = self.voters().filter(|voter| side_of(*voter) == side_of(number));
        is_cut && 2 * of_side.count() <= self.voter_count()
    }

    /// The operator polls no member of etcd before its check has passed, or after it has left.
    pub(crate) fn polls_etcd(&self) -> bool {
        self.moving.as_ref().is_some_and(|moving| match (moving.to, moving.stage) {
            (Side::Own, None | Some(Stage::RolledBack)) => moving.check == Check::Passed,
            (Side::Own, _) => true,
            (Side::Etcd, stage) => {
                matches!(stage, Some(Stage::Reversible | Stage::Irreversible))
            }
        })
    }

    pub(crate) fn update_etcd(&mut self) {
        let numbers: Vec<u64> =
            self.moving.iter().flat_map(|moving| moving.etcd.keys().copied()).collect();
        for number in numbers {
            let serves = self.leader.is_some() && self.connected(number);
            let now = self.now;
            let is_member = self.config.contains_key(&number);
            let process = self.migration().etcd.get_mut(&number).unwrap();
            // A removed member exits.
            process.is_up &= is_member;
            let probed = match (process.is_up, serves) {
                (true, true) => ProbeResult::Good,
                (true, false) => ProbeResult::Bad,
                (false, _) => ProbeResult::Silent,
            };
            if process.probed != probed || !is_member {
                process.probed = probed;
                process.since = now;
            }
        }
    }

    pub(crate) fn observe_migration(&self) -> Option<Migration> {
        let moving = self.moving.as_ref()?;
        let members = moving.etcd.iter().filter(|(number, _)| self.config.contains_key(number));
        let probes = members.map(|(number, process)| (id(*number), self.probe(*number, process)));
        let is_listed = moving.to == Side::Etcd || moving.stage.is_some();
        let etcd = moving.etcd.iter().filter(|_| is_listed).map(|(number, process)| EtcdMember {
            name: name(*number),
            peer_url: url(*number, false),
            id: Some(if process.has_returned { MemberId(1) } else { id(*number) }),
        });
        Some(Migration {
            to: moving.to,
            until: moving.until,
            rollback: moving.rollback,
            paused: moving.paused,
            stage: moving.stage,
            etcd: etcd.collect(),
            probes: probes.collect(),
            check: moving.check.clone(),
            obstacles: Vec::new(),
            hand_over: planner::HandOver::default(),
            backup: moving.backup.clone(),
            services: vec![Service {
                name: "etcd".to_owned(),
                side: Ok(moving.service),
                is_torn: moving.is_torn,
            }],
            stateful_set: moving
                .replicas
                .map(|replicas| StatefulSet { name: "etcd".to_owned(), replicas: Ok(replicas) }),
            compared: moving.is_compared.then(|| self.digest()),
        })
    }

    fn probe(&self, number: u64, process: &Process) -> Probe {
        let is_silent = process.probed == ProbeResult::Silent;
        if let Some(since_ms) = self.cut_off.or(is_silent.then_some(process.since)) {
            return Probe::Silent { since_ms, failed_since_ms: since_ms };
        }
        let is_good = process.probed == ProbeResult::Good;
        Probe::Answered(Answer {
            id: id(number),
            cluster_id: self.cluster_id,
            errors: Vec::new(),
            good_since_ms: is_good.then_some(process.since),
            bad_since_ms: (!is_good).then_some(process.since),
            leader: self.leader.map(id),
            term: 2,
            raft_index: COMMITTED,
            applied_index: COMMITTED,
            version: None,
            db_size: 100,
            db_in_use: 100,
        })
    }

    /// Applies what an action does to the migration. `None`: [`World`] applies it.
    pub(crate) fn apply_to_migration(&mut self, action: &Action) -> Option<Result<(), String>> {
        let harm = |text: &str| Some(Err(format!("{action}: {text}")));
        let digest = self.digest();
        let has_quorum = self.has_quorum();
        let is_deleted = self.desired.deletion_requested;
        let moving = self.moving.as_mut()?;
        let is_approved = moving.until == Until::Replaced || is_deleted && moving.to == Side::Etcd;
        match action {
            Action::RecordMigration(stage) => {
                moving.stage = Some(*stage);
                self.recorded.cluster_id = Some(self.cluster_id);
            }
            Action::StartCheck => moving.check = Check::Running(String::new()),
            Action::DeleteCheck => moving.check = Check::Absent,
            Action::StartBackup => moving.backup = Backup::Running(String::new()),
            Action::CompareMembers { .. } => moving.is_compared = true,
            Action::RouteService { to, .. } => {
                moving.service = *to;
                moving.is_torn = false;
            }
            Action::ScaleStatefulSet { .. } if !is_approved => return harm("it is not approved"),
            Action::ScaleStatefulSet { to, .. } => moving.replicas = Some(*to),
            Action::MemberAddLearner { name, expected, .. }
            | Action::MemberPromote { name, expected, .. }
            | Action::MemberRemove { name, expected, .. } => {
                let number = number(name);
                let is_first = self.config.keys().all(|number| side_of(*number) != moving.to);
                let is_early = moving.stage == Some(Stage::Reversible);
                if is_first
                    && is_early
                    && side_of(number) == moving.to
                    && moving.backup != Backup::Done
                {
                    return harm("there is no backup");
                }
                moving.is_compared = false;
                if side_of(number) == Side::Own {
                    return None;
                }
                if *expected != digest || !has_quorum {
                    return Some(Ok(()));
                }
                let role = Role::Learner;
                let started = false;
                match action {
                    Action::MemberAddLearner { .. } => {
                        self.config.insert(number, Peer { role, started });
                    }
                    Action::MemberPromote { .. } => {
                        self.config.get_mut(&number).unwrap().role = Role::Voter
                    }
                    _ if moving.to == Side::Own && !is_approved => {
                        return harm("it is not approved");
                    }
                    _ => {
                        self.config.remove(&number);
                    }
                }
            }
            _ => return None,
        }
        Some(Ok(()))
    }

    /// The next event that needs no decision: a Pod ends its work, or etcd starts or stops.
    pub(crate) fn advance_migration(&mut self) -> bool {
        let numbers: Vec<u64> =
            self.config.keys().copied().filter(|number| *number >= ETCD).collect();
        let stopped =
            numbers.iter().find(|number| self.is_scaled_away(**number) && self.up(**number));
        let unstarted = numbers.iter().find(|number| !self.config[number].started);
        let Some(moving) = &mut self.moving else {
            return false;
        };
        if matches!(moving.check, Check::Running(_)) {
            moving.check = Check::Passed;
        } else if matches!(moving.backup, Backup::Running(_)) {
            moving.backup = Backup::Done;
        } else if let Some(number) = stopped {
            moving.etcd.get_mut(number).unwrap().is_up = false;
        } else if let Some(number) = unstarted {
            moving.etcd.get_mut(number).unwrap().is_up = true;
            self.config.get_mut(number).unwrap().started = true;
        } else {
            return false;
        }
        self.update();
        true
    }

    /// The link is back, a pause ends, and members of etcd that have crashed start again.
    pub(crate) fn end_migration_interruptions(&mut self) {
        let may_start = |number: &u64| {
            *number >= ETCD && self.config[number].started && !self.is_scaled_away(*number)
        };
        let numbers: Vec<u64> = self.config.keys().copied().filter(may_start).collect();
        let Some(moving) = &mut self.moving else {
            return;
        };
        moving.is_cut = false;
        moving.paused = false;
        for number in numbers {
            let process = moving.etcd.get_mut(&number).unwrap();
            process.is_up = !process.is_retired;
        }
        self.update();
    }

    /// Takes the step that the status requests from the owner. Returns whether there was one.
    pub(crate) fn owner_responds(&mut self, waiting: &[WaitingOn]) -> bool {
        let Some(moving) = &mut self.moving else {
            return false;
        };
        let before = moving.clone();
        for text in waiting.iter().map(WaitingOn::to_string) {
            if text.contains("until to Replaced") {
                moving.until = Until::Replaced;
            } else if text.contains("cannot be rolled back") {
                moving.rollback = false;
            } else if text.contains("has added itself again") {
                for process in moving.etcd.values_mut().filter(|process| process.is_up) {
                    process.is_up = !process.has_returned;
                    process.is_retired = process.has_returned;
                }
            }
        }
        let has_changed = *moving != before;
        self.update();
        has_changed
    }

    /// `None`: the operator has the voters, and the rules of every cluster apply.
    pub(crate) fn migration_result(&self) -> Option<Result<(), &'static str>> {
        let moving = self.moving.as_ref().filter(|_| self.has_quorum() && !self.gone)?;
        let side = if moving.rollback { moving.to.other() } else { moving.to };
        if self.config.keys().any(|number| side_of(*number) != side) {
            return Some(Err("both sides have members"));
        }
        if moving.service != side || moving.is_torn {
            return Some(Err("the Service selects the side without members"));
        }
        if !moving.rollback && moving.replicas > Some(0) {
            return Some(Err("Pods of the source are left"));
        }
        let is_whole = self.members.is_empty() && self.voter_count() == moving.etcd.len();
        (side == Side::Etcd).then(|| is_whole.then_some(()).ok_or("etcd is not complete and alone"))
    }

    pub(crate) fn canonical_migration(&self) -> Option<Moving> {
        let mut moving = self.moving.clone()?;
        for process in moving.etcd.values_mut() {
            let is_settled = self.now.saturating_sub(process.since) >= self.policy.min_healthy_ms;
            process.since = START_MS - if is_settled { self.policy.min_healthy_ms } else { 0 };
        }
        Some(moving)
    }
}

fn push(
    next: &mut Events,
    world: &World,
    event: &str,
    cost: (u8, u8),
    change: impl FnOnce(&mut World),
) {
    let mut then = world.clone();
    change(&mut then);
    then.update();
    next.push((event.to_owned(), then, cost.0, cost.1));
}

/// `is_idle`: the planner has no action.
pub(crate) fn events(world: &World, is_idle: bool, next: &mut Events) {
    if world.moving.is_none() || !is_idle {
        return;
    }
    push(next, world, "the migration advances", (0, 0), |world| {
        world.advance_migration();
    });
    push(next, world, "etcd and the link are back", (0, 0), World::end_migration_interruptions);
    let waiting = plan(&world.observe(), &world.policy).waiting;
    push(next, world, "the owner responds", (0, 0), |world| {
        world.owner_responds(&waiting);
    });
}

pub(crate) fn faults(world: &World, next: &mut Events) {
    let Some(moving) = &world.moving else { return };
    push(next, world, "the link is cut", (1, 0), |world| world.migration().is_cut = true);
    if moving.to == Side::Own && moving.service == Side::Own {
        push(next, world, "Helm merges the selector", (1, 0), |world| {
            world.migration().is_torn = true;
        });
    }
    for (&number, process) in &moving.etcd {
        if process.is_up {
            push(next, world, &format!("{} crashes", name(number)), (1, 0), |world| {
                world.migration().etcd.get_mut(&number).unwrap().is_up = false;
            });
        }
        let is_removed = !world.config.contains_key(&number) && !world.is_scaled_away(number);
        if moving.to == Side::Own && is_removed && world.has_quorum() {
            push(next, world, &format!("{} adds itself again", name(number)), (1, 0), |world| {
                let role = Role::Voter;
                let started = true;
                world.config.insert(number, Peer { role, started });
                world.migration().is_compared = false;
                let process = world.migration().etcd.get_mut(&number).unwrap();
                process.is_up = true;
                process.has_returned = true;
            });
        }
    }
    let has_own = world.config.keys().any(|number| *number < ETCD);
    if moving.to == Side::Own && moving.stage == Some(Stage::Reversible) && has_own {
        push(next, world, "a hook removes the new members", (1, 0), |world| {
            world.config.retain(|number, _| *number >= ETCD);
            world.migration().is_compared = false;
            let pods = world.members.values_mut().filter_map(|member| member.pod.as_mut());
            pods.for_each(|pod| pod.end());
        });
    }
}

pub(crate) fn edits(world: &World, next: &mut Events) {
    push(next, world, "edit: rollback", (0, 1), |world| world.migration().rollback = true);
    push(next, world, "edit: pause", (0, 1), |world| world.migration().paused = true);
    push(next, world, "edit: approval", (0, 1), |world| world.migration().until = Until::Replaced);
    push(next, world, "edit: revision r2", (0, 1), |world| {
        world.set_revision("r2", world.desired.version);
    });
    // Otherwise the deletion destroys the cluster on purpose.
    let leaves_to_etcd = |moving: &Moving| match moving.to {
        Side::Own => matches!(moving.stage, None | Some(Stage::Reversible)),
        Side::Etcd => matches!(moving.stage, Some(Stage::Irreversible | Stage::Replaced)),
    };
    if world.moving.iter().any(leaves_to_etcd) {
        push(next, world, "edit: deletion of the cluster", (0, 1), |world| {
            world.desired.deletion_requested = true;
        });
    }
}

/// Follows the plan until it waits for the owner. Returns the actions that the source notices.
fn run(world: &mut World) -> Vec<String> {
    let mut actions = Vec::new();
    let mut idle = 0;
    while idle < 8 {
        let observed = world.observe();
        let plan = plan(&observed, &world.policy);
        check(&observed, &world.policy, &plan).unwrap();
        let stalled =
            plan.waiting.iter().find(|wait| wait.warns() && **wait != WaitingOn::HandedOver);
        assert_eq!(stalled, None, "after {actions:#?}");
        let Some(action) = plan.action else {
            world.advance(world.policy.min_healthy_ms / 2);
            idle += 1;
            continue;
        };
        world.act(&action).unwrap();
        idle = 0;
        if action.calls_member() || action.changes_source() || action == Action::StartBackup {
            actions
                .push(action.to_string().replace(" the hashes and member lists of the voters", ""));
        }
    }
    actions
}

fn progress(world: &World) -> planner::Progress {
    plan(&world.observe(), &world.policy).summary.migration.unwrap()
}

#[test]
fn three_members_are_replaced_in_the_steps_that_the_dry_run_lists() {
    let mut world = World::from_etcd(3, 3, true);
    world.migration().until = Until::Checked;
    assert_eq!(run(&mut world), [""; 0]);
    let dry_run = progress(&world);
    assert_eq!(dry_run.phase, planner::MigrationPhase::Checked);
    assert_eq!(
        dry_run.steps.join("; "),
        "save and verify a backup; add x-0 as a learner; promote x-0; add x-1 as a learner; \
         promote x-1; add x-2 as a learner; route the Service etcd to the new members; \
         wait until spec.migration.until is Replaced; promote x-2; stop and remove etcd-2; \
         stop and remove etcd-1; stop and remove etcd-0; \
         to finish, remove spec.migration; this raises the cluster version"
    );

    world.migration().until = Until::Joined;
    assert_eq!(
        run(&mut world).join("; "),
        "create the backup before the migration; compare; add x-0 as a learner; compare; \
         promote x-0; compare; add x-1 as a learner; compare; promote x-1; compare; \
         add x-2 as a learner; route the Service etcd to the members of the operator"
    );
    assert_eq!(progress(&world).phase, planner::MigrationPhase::Joined);
    assert_eq!(progress(&world).steps, dry_run.steps[7..]);

    world.migration().until = Until::Replaced;
    assert_eq!(
        run(&mut world).join("; "),
        "compare; promote x-2; compare; move the leader from 104 to a0; \
         scale the StatefulSet etcd from 3 to 2; remove etcd-2 from the membership; compare; \
         scale the StatefulSet etcd from 2 to 1; remove etcd-1 from the membership; compare; \
         scale the StatefulSet etcd from 1 to 0; remove etcd-0 from the membership"
    );
    assert_eq!(progress(&world).phase, planner::MigrationPhase::Replaced);
}

#[test]
fn the_source_serves_the_clients_again_when_the_link_is_cut_before_the_approval() {
    let mut world = World::from_etcd(3, 3, false);
    run(&mut world);
    world.migration().is_cut = true;
    world.update();
    assert!(world.has_quorum());
    world.advance(world.policy.min_healthy_ms);
    let name = "etcd".to_owned();
    let to = Side::Etcd;
    let action = plan(&world.observe(), &world.policy).action;
    assert_eq!(action, Some(Action::RouteService { name, to }));
}

#[test]
fn a_member_that_the_source_has_added_stops_the_migration_but_not_its_rollback() {
    let mut world = World::from_etcd(3, 3, false);
    run(&mut world);
    world.unknown_members.push(Role::Learner);
    world.migration().until = Until::Replaced;
    let stopped = plan(&world.observe(), &world.policy);
    assert_eq!((stopped.action, stopped.waiting[0].reason()), (None, "UnknownMember"));
    world.migration().rollback = true;
    for _ in 0..100 {
        let observed = world.observe();
        let plan = plan(&observed, &world.policy);
        check(&observed, &world.policy, &plan).unwrap();
        match plan.action {
            Some(action) => world.act(&action).unwrap(),
            None => world.advance(world.policy.min_healthy_ms),
        }
    }
    assert_eq!(world.migration_result(), Some(Ok(())));
}
