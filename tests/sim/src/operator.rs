//! A careless administrator, who changes the membership whatever the state of the members, and so
//! relies on the strict check. It also damages a member's log now and then, and then replaces it.
//!
//! The property: no accepted change costs the quorum.

use std::rc::Rc;

use api::Error;
use api::etcdserverpb as pb;
use simkernel::MachineId;

use crate::calls::is_transient;
use crate::clients::{Channel, any_member};
use crate::cluster::{Stage, peer_url};
use crate::logs::membership::Membership;
use crate::world::World;
use crate::{FAULTS_TO_US, SECOND_US, faults, members};

const VOTERS_MAX: usize = 5;

/// The time between two looks at the membership.
const PAUSE_US: u64 = SECOND_US / 2;

/// The strict check must know that a member is down after this time.
const DEAD_AFTER_US: u64 = 8 * SECOND_US;

/// A change without a response may still be committed for this long.
const DOUBT_US: u64 = 20 * SECOND_US;

/// A removed member that has not ended by itself is switched off after this time.
const RETIRE_AFTER_US: u64 = 15 * SECOND_US;

#[derive(Debug, Clone, Copy)]
enum Change {
    AddLearner,
    AddVoter,
    Promote(MachineId),
    Remove(MachineId),
    Update(MachineId),
    MoveLeader(MachineId),
}

struct Operator {
    channel: Channel,
    /// Until then it may not know the membership.
    doubts_until_us: u64,
    /// A removal without a response may be in a log for any time.
    doubtful_removals: Vec<MachineId>,
}

pub(crate) async fn run(world: Rc<World>) {
    let mut operator = Operator {
        channel: Channel::new(&world),
        doubts_until_us: 0,
        doubtful_removals: Vec::new(),
    };
    let mut next_us = (4 * SECOND_US).max(world.settings.calm_until_us())
        + world.between(0..world.settings.change_gap_us);
    loop {
        world.sleep(PAUSE_US).await;
        let membership = membership(&world);
        start_and_retire(&world, &membership);
        let mut machines = membership.seats.values().map(|seat| seat.machine);
        let lost = machines.find(|machine| world.cluster.borrow().nodes[machine].is_lost);
        let may_lose_voter = lost.is_none() && operator.may_damage(&membership);
        world.cluster.borrow_mut().may_lose_voter = may_lose_voter;
        world.operator_has_ended.set(lost.is_none() && !world.has_faults());
        let hurries = world.now_us() < world.cluster.borrow().hurries_until_us && lost.is_none();
        if (world.now_us() < next_us.min(FAULTS_TO_US) && !hurries) || membership.seats.is_empty() {
            continue;
        }
        world.cluster.borrow_mut().may_lose_voter = false;
        let mut gap_us = world.settings.change_gap_us;
        if let Some(lost) = lost {
            operator.attempt(Change::Remove(lost), &membership).await;
            gap_us = 2 * SECOND_US;
        } else if !world.has_faults() {
            continue;
        } else if may_lose_voter && world.one_in(6) {
            faults::damage(&world, world.pick(&membership.voters()));
            gap_us = 40 * SECOND_US;
        } else {
            let change = if hurries {
                choose_quick(&world, &membership)
            } else {
                choose(&world, &membership)
            };
            operator.attempt(change, &membership).await;
        }
        if self::membership(&world).voters().len() != world.settings.members {
            gap_us = gap_us.min(8 * SECOND_US);
        }
        next_us = world.now_us() + world.between(0..gap_us);
    }
}

fn membership(world: &World) -> Membership {
    world.properties.borrow().logs.membership().clone()
}

/// A change that is allowed although a voter is unhealthy.
fn choose_quick(world: &World, membership: &Membership) -> Change {
    match membership.seats.values().find(|seat| seat.is_learner) {
        Some(learner) if world.one_in(2) => Change::Remove(learner.machine),
        _ if membership.seats.len() > VOTERS_MAX + 1 => choose(world, membership),
        _ => Change::AddLearner,
    }
}

/// The cluster wanders around its first size.
fn choose(world: &World, membership: &Membership) -> Change {
    let voters = membership.voters();
    let voter = world.pick(&voters);
    let learners = membership.seats.values().filter(|seat| seat.is_learner);
    let learners: Vec<MachineId> = learners.map(|seat| seat.machine).collect();
    let may_grow = membership.seats.len() < VOTERS_MAX.max(world.settings.members + 1);
    let is_large = voters.len() > world.settings.members;
    match world.between(0..10) {
        0 => Change::Update(voter),
        1 | 2 => Change::MoveLeader(voter),
        3 if !learners.is_empty() => Change::Remove(world.pick(&learners)),
        _ if !learners.is_empty() => Change::Promote(world.pick(&learners)),
        3 if may_grow => Change::AddVoter,
        4 | 5 if may_grow => Change::AddLearner,
        6..9 if may_grow && !is_large => Change::AddLearner,
        _ => Change::Remove(voter),
    }
}

fn start_and_retire(world: &Rc<World>, membership: &Membership) {
    for seat in membership.seats.values() {
        let mut cluster = world.cluster.borrow_mut();
        let node = cluster.node(seat.machine);
        if node.stage == Stage::Planned {
            node.stage = Stage::Supervised;
            world.spawn(members::start_after(world.clone(), seat.machine, 0));
        }
    }
    let possible = world.properties.borrow().logs.possible_memberships();
    let supervised = world.cluster.borrow().supervised();
    for machine in supervised.into_iter().filter(|machine| membership.removed.contains(machine)) {
        let mut cluster = world.cluster.borrow_mut();
        let node = cluster.node(machine);
        let removed_us = *node.removed_us.get_or_insert(world.now_us());
        let may_be_needed = possible.iter().any(|members| members.voters().contains(&machine));
        if !may_be_needed && (node.is_lost || world.now_us() > removed_us + RETIRE_AFTER_US) {
            node.stage = Stage::Retired;
            drop(cluster);
            members::signal(world, machine, libc::SIGKILL);
        }
    }
}

impl Operator {
    /// Only if the cluster can lose a member for good.
    fn may_damage(&self, membership: &Membership) -> bool {
        let world = &self.channel.world;
        let possible = world.properties.borrow().logs.possible_memberships();
        possible.iter().all(|members| members.voters().len() >= 3)
            && world.now_us() > self.doubts_until_us
            && self.doubtful_removals.iter().all(|machine| membership.removed.contains(machine))
    }

    async fn attempt(&mut self, change: Change, before: &Membership) {
        let world = self.channel.world.clone();
        let hurries = world.now_us() < world.cluster.borrow().hurries_until_us;
        let leader = world.cluster.borrow().leader.filter(|_| hurries || world.one_in(2));
        let machine = leader.unwrap_or_else(|| any_member(&world));
        let began_us = world.now_us();
        world.line(format_args!("operator asks n{machine} for {change:?}"));
        let was_asked = |machine| world.cluster.borrow().nodes[&machine].may_be_removed;
        let first_removal = match change {
            Change::Remove(machine) if !was_asked(machine) => Some(machine),
            _ => None,
        };
        let result = self.send(machine, change, before).await;
        world.headline(format_args!("operator has asked n{machine} for {change:?}: {result:?}"));
        let is_certain = began_us > self.doubts_until_us;
        match (result, change) {
            (Err(error), _) if is_transient(&error) && error != Error::Unhealthy => {
                self.doubts_until_us = world.now_us() + DOUBT_US;
                if let Change::Remove(machine) = change {
                    self.doubtful_removals.push(machine);
                }
            }
            (Err(_), _) => {
                world.reach("change refused");
                // A member with a damaged log may fail after it has proposed the change.
                let mut cluster = world.cluster.borrow_mut();
                if let Some(kept) = first_removal.filter(|_| !cluster.nodes[&machine].is_lost) {
                    cluster.node(kept).may_be_removed = false;
                }
            }
            (Ok(()), Change::MoveLeader(_)) => world.reach("leader moved"),
            (Ok(()), _) => {
                world.reach(change.name());
                let is_dead = dead_since(&world, began_us);
                let deadline_us = world.now_us() + DOUBT_US;
                while membership(&world) == *before && world.now_us() < deadline_us {
                    world.sleep(PAUSE_US / 4).await;
                }
                let after = membership(&world);
                if after == *before {
                    self.doubts_until_us = world.now_us() + DOUBT_US;
                } else if is_certain && !after.has_quorum(|voter| !is_dead.contains(&voter)) {
                    let what = format!("{change:?} was accepted, although {is_dead:?} are down");
                    world.violate("quorum", what);
                }
            }
        }
    }

    async fn send(&self, to: MachineId, change: Change, members: &Membership) -> Result<(), Error> {
        let channel = &self.channel;
        let world = &channel.world;
        let id = |machine| members.id_of(machine).expect("it was chosen from the members");
        match change {
            Change::AddLearner | Change::AddVoter => {
                let peer_urls = vec![peer_url(members::add_machine(world), 0)];
                let is_learner = matches!(change, Change::AddLearner);
                let request = pb::MemberAddRequest { peer_urls, is_learner };
                channel.administer(to, "etcdserverpb.Cluster/MemberAdd", &request).await
            }
            Change::Promote(machine) => {
                let request = pb::MemberPromoteRequest { id: id(machine) };
                channel.administer(to, "etcdserverpb.Cluster/MemberPromote", &request).await
            }
            Change::Remove(machine) => {
                world.cluster.borrow_mut().node(machine).may_be_removed = true;
                let request = pb::MemberRemoveRequest { id: id(machine) };
                channel.administer(to, "etcdserverpb.Cluster/MemberRemove", &request).await
            }
            Change::Update(machine) => {
                // A network that no earlier change has used.
                let peer_urls = vec![peer_url(machine, world.now_us() / SECOND_US)];
                let request = pb::MemberUpdateRequest { id: id(machine), peer_urls };
                channel.administer(to, "etcdserverpb.Cluster/MemberUpdate", &request).await
            }
            Change::MoveLeader(machine) => {
                let request = pb::MoveLeaderRequest { target_id: id(machine) };
                channel.administer(to, "etcdserverpb.Maintenance/MoveLeader", &request).await
            }
        }
    }
}

/// The members that had been down for long at this time, and still are.
fn dead_since(world: &World, at_us: u64) -> Vec<MachineId> {
    let cluster = world.cluster.borrow();
    let dead = cluster.nodes.iter().filter(|(_, node)| {
        node.stage != Stage::Planned
            && node.started_us.is_none()
            && node.ended_us + DEAD_AFTER_US < at_us
    });
    dead.map(|(machine, _)| *machine).collect()
}

impl Change {
    fn name(self) -> &'static str {
        match self {
            Change::AddLearner => "learner added",
            Change::AddVoter => "voter added",
            Change::Promote(_) => "learner promoted",
            Change::Remove(_) => "member removed",
            Change::Update(_) => "member updated",
            Change::MoveLeader(_) => "leader moved",
        }
    }
}
