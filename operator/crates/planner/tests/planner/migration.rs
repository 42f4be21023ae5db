//! The part of the model for a migration: the members of etcd, their StatefulSet, a Service, and the
//! owner. The members of etcd are in the raft configuration of [`World`], with numbers from [`ETCD`] on.
//!
//! It is harm if a Service moves to no ready voter or away from another cluster, if clients or the
//! last step get a member whose data differs, or if an old member leaves without the approval.

mod scenarios;

use std::collections::BTreeMap;

use planner::{
    Action, Answer, Backup, Check, Compared, EtcdMember, MemberId, Migration, Probe, Role,
    SelectedPod, Service, Side, Stage, StatefulSet, Until, WaitingOn, plan,
};

use crate::world::{COMMITTED, HOUR, Peer, ProbeResult, START_MS, World, id, name, number, url};

pub(crate) const ETCD: u64 = 100;

const FOREIGN: &str = "the Service selects another QuorateCluster";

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
    /// The Service selects another QuorateCluster.
    pub is_foreign: bool,
    /// Its selector for etcd selects no Pod.
    pub misses_etcd: bool,
    /// Of the source's StatefulSet, if the spec names one.
    pub replicas: Option<u32>,
    /// If the current membership was compared, whether each of its members was hashed.
    pub compared: Option<Vec<bool>>,
    /// The voters of the new side have other data than the old ones.
    pub is_diverged: bool,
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
        is_foreign: false,
        misses_etcd: false,
        compared: None,
        is_diverged: false,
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

    /// As a preStop hook does in each Pod.
    fn remove_etcd(&mut self) {
        self.config.retain(|number, _| *number < ETCD);
        self.migration().compared = None;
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
            services: vec![self.observe_service(moving)],
            stateful_set: moving
                .replicas
                .map(|replicas| StatefulSet { name: "etcd".to_owned(), replicas: Ok(replicas) }),
            compared: self.observe_comparison(moving),
        })
    }

    fn observe_service(&self, moving: &Moving) -> Service {
        let running =
            moving.etcd.iter().filter(|(_, process)| process.is_up && !moving.misses_etcd);
        let pods = running.map(|(number, process)| SelectedPod {
            name: name(*number),
            is_ready: process.probed == ProbeResult::Good && !self.is_scaled_away(*number),
            answers_as: match self.cut_off {
                None => Ok((self.cluster_id, id(*number))),
                Some(_) => Err(planner::Unidentified::Silent("no answer".to_owned())),
            },
        });
        Service {
            name: "etcd".to_owned(),
            side: if moving.is_foreign { Err(FOREIGN.to_owned()) } else { Ok(moving.service) },
            is_torn: moving.is_torn && !moving.is_foreign,
            may_select_own: moving.service == Side::Own && !moving.is_foreign,
            etcd_selector: "app=etcd".to_owned(),
            etcd_pods: Ok(pods.collect()),
        }
    }

    fn observe_comparison(&self, moving: &Moving) -> Option<Compared> {
        let members = self.config.keys().zip(moving.compared.as_ref()?);
        let hashed: Vec<u64> =
            members.filter_map(|(number, is_hashed)| is_hashed.then_some(*number)).collect();
        let has = |side| hashed.iter().any(|number| side_of(*number) == side);
        let differs = moving.is_diverged && has(Side::Own) && has(Side::Etcd);
        Some(Compared {
            digest: self.digest(),
            hashed: hashed.into_iter().map(id).collect(),
            is_recent: true,
            difference: differs.then(|| "a key is missing".to_owned()),
        })
    }

    fn has_voters(&self, side: Side) -> bool {
        self.voters().any(|number| side_of(number) == side)
    }

    /// Whether the Service would lead to a voter that serves.
    fn has_endpoint(&self, side: Side) -> bool {
        let misses_etcd = self.moving.as_ref().is_some_and(|moving| moving.misses_etcd);
        let mut voters = self.voters().filter(|number| side_of(*number) == side);
        voters.any(|number| match (self.process(number), self.members.get(&number)) {
            (Some(process), _) => process.is_up && !self.is_scaled_away(number) && !misses_etcd,
            (None, Some(member)) => {
                member.probed == ProbeResult::Good
                    && member.pod.as_ref().is_some_and(|pod| pod.labelled_voter)
            }
            (None, None) => false,
        })
    }

    /// Whether a deletion has to leave a quorum behind.
    pub(crate) fn shares_quorum_with_etcd(&self) -> bool {
        let stage = self.moving.as_ref().and_then(|moving| moving.stage);
        matches!(stage, Some(Stage::Reversible | Stage::Irreversible))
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
            commit_stall: None,
            warnings: Vec::new(),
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
        let new = self.moving.as_ref()?.to;
        let has_both = self.has_voters(Side::Own) && self.has_voters(Side::Etcd);
        let has_new = self.has_voters(new);
        if matches!(action, Action::RouteService { to, .. } if !self.has_endpoint(*to)) {
            return harm("it selects no ready voter");
        }
        let is_stopped = action.member().is_some_and(|name| self.is_scaled_away(number(name)));
        let moving = self.moving.as_mut()?;
        let is_approved =
            if is_deleted { new == Side::Etcd } else { moving.until == Until::Replaced };
        moving.is_diverged &= has_new;
        let differs = moving.is_diverged && has_both;
        match action {
            Action::RecordMigration(Stage::Irreversible) if !is_approved => {
                return harm("it is not approved");
            }
            Action::RecordMigration(Stage::Irreversible) if differs => {
                return harm("the data of the sides differs");
            }
            Action::RecordMigration(stage) => {
                moving.stage = Some(*stage);
                self.recorded.cluster_id = Some(self.cluster_id);
            }
            Action::StartCheck => moving.check = Check::Running(String::new()),
            Action::DeleteCheck => moving.check = Check::Absent,
            Action::StartBackup => moving.backup = Backup::Running(String::new()),
            Action::CompareMembers { hashed, .. } => {
                let numbers = self.config.keys();
                moving.compared =
                    Some(numbers.map(|number| hashed.contains(&id(*number))).collect());
            }
            Action::RouteService { .. } if moving.is_foreign => return harm(FOREIGN),
            Action::RouteService { to, .. } if *to == new && differs => {
                return harm("the data of the sides differs");
            }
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
                moving.compared = None;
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
                    _ if moving.to == Side::Own && !is_approved && !is_stopped => {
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
        if let Some(number) = self.lost_member_to_remove(waiting) {
            self.config.remove(&number);
            self.migration().compared = None;
            self.update();
            return true;
        }
        let Some(moving) = &mut self.moving else {
            return false;
        };
        let before = moving.clone();
        for text in waiting.iter().map(WaitingOn::to_string) {
            if text.contains("until to Replaced") {
                moving.until = Until::Replaced;
            } else if text.contains("cannot be rolled back") {
                moving.rollback = false;
            } else if text.contains("the data of the members differs") {
                moving.rollback = true;
            } else if text.contains(FOREIGN) {
                moving.is_foreign = false;
            } else if text.contains("let it select the Pods of etcd") {
                moving.misses_etcd = false;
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

    /// A member of etcd that its owner has stopped for good, if the status advises its removal.
    fn lost_member_to_remove(&self, waiting: &[WaitingOn]) -> Option<u64> {
        let moving = self.moving.as_ref().filter(|_| self.has_quorum())?;
        let is_advised = |number: &u64| {
            let advice = format!("if it is lost, run `etcdctl member remove {}`", id(*number));
            waiting.iter().any(|reason| reason.to_string().contains(&advice))
        };
        let retired = moving.etcd.iter().filter(|(_, process)| process.is_retired);
        retired.map(|(number, _)| *number).find(is_advised)
    }

    /// `None`: the operator has the voters, and the rules of every cluster apply.
    pub(crate) fn migration_result(&self) -> Option<Result<(), &'static str>> {
        let moving = self.moving.as_ref().filter(|_| self.has_quorum() && !self.gone)?;
        let side = if moving.rollback { moving.to.other() } else { moving.to };
        if self.config.keys().any(|number| side_of(*number) != side) {
            return Some(Err("both sides have members"));
        }
        if !moving.is_foreign && (moving.service != side || moving.is_torn) {
            return Some(Err("the Service selects the side without members"));
        }
        if !moving.rollback && moving.replicas > Some(0) {
            return Some(Err("Pods of the source are left"));
        }
        // Members of the source may have left by themselves.
        let is_complete = moving.to == Side::Own || self.voter_count() == moving.etcd.len();
        let is_whole = self.members.is_empty() && is_complete;
        (side == Side::Etcd).then(|| is_whole.then_some(()).ok_or("etcd is not complete and alone"))
    }

    pub(crate) fn canonical_migration(&self) -> Option<Moving> {
        let mut moving = self.moving.clone()?;
        for process in moving.etcd.values_mut() {
            let is_settled = self.now.saturating_sub(process.since) >= self.policy.min_healthy_ms;
            // Only a retired member stays away for so long that the planner calls it lost.
            let settled_ms = if process.is_retired { HOUR } else { self.policy.min_healthy_ms };
            process.since = START_MS - if is_settled { settled_ms } else { 0 };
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
                world.migration().compared = None;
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
            world.migration().compared = None;
            let pods = world.members.values_mut().filter_map(|member| member.pod.as_mut());
            pods.for_each(|pod| pod.end());
        });
    }
    // These have no effect on an operation, so the search has them only between two.
    if moving.stage == Some(Stage::Reversible) && world.recorded.operation.is_none() {
        faults_before_the_irreversible_step(world, moving, next);
    }
}

fn faults_before_the_irreversible_step(world: &World, moving: &Moving, next: &mut Events) {
    if !world.has_voters(moving.to) {
        return;
    }
    push(next, world, "another cluster takes the Service", (1, 0), |world| {
        world.migration().is_foreign = true;
    });
    push(next, world, "the selector for etcd selects no Pod", (1, 0), |world| {
        world.migration().misses_etcd = true;
    });
    push(next, world, "the new side drops a write", (1, 0), |world| {
        world.migration().is_diverged = true;
        world.migration().compared = None;
    });
    if moving.to == Side::Own && world.has_quorum() {
        push(next, world, "the old members leave", (1, 0), World::remove_etcd);
    }
}

pub(crate) fn edits(world: &World, next: &mut Events) {
    push(next, world, "edit: rollback", (0, 1), |world| world.migration().rollback = true);
    push(next, world, "edit: pause", (0, 1), |world| world.migration().paused = true);
    push(next, world, "edit: approval", (0, 1), |world| world.migration().until = Until::Replaced);
    push(next, world, "edit: revision r2", (0, 1), |world| {
        world.set_revision("r2", world.desired.version);
    });
    push(next, world, "edit: deletion of the cluster", (0, 1), |world| {
        world.desired.deletion_requested = true;
    });
}
