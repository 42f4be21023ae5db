//! Operations in which nothing fails give no reason that warns.

use planner::{Phase, Pod, PodPhase, Probe, Version, WaitingOn, plan};

use crate::world::{MINUTE, OWN, RetainedClaim, World};

/// Runs the planner until the cluster is at rest, and returns the reasons that warn.
fn warnings(world: &mut World) -> Vec<WaitingOn> {
    let mut all = Vec::new();
    for _ in 0..5000 {
        let plan = plan(&world.observe(), &world.policy);
        all.extend(plan.commands.into_iter().map(|(reason, _)| reason));
        match plan.action {
            Some(action) => world.act(&action).unwrap(),
            None if matches!(plan.summary.phase, Phase::Ready | Phase::Hibernated) => return all,
            None => world.advance(1000),
        }
    }
    panic!("the cluster does not come to rest: {all:?}");
}

#[test]
fn no_healthy_operation_warns() {
    type Change = fn(&mut World);
    let changes: [(&str, Change); 11] = [
        ("nothing", |_| ()),
        ("scale to 1", |world| world.set_replicas(1)),
        ("scale to 3", |world| world.set_replicas(3)),
        ("scale to 5", |world| world.set_replicas(5)),
        ("hibernate", |world| world.set_replicas(0)),
        ("upgrade", |world| world.set_revision("r2", Version::parse("0.2.0").unwrap())),
        ("restart", |world| world.request_restart(None)),
        ("move the leader", |world| {
            world.members.values_mut().last().unwrap().lead_requested = true
        }),
        ("delete a Pod", |world| world.delete_pod(0)),
        ("replace", |world| world.members.get_mut(&0).unwrap().deletion_requested = true),
        ("scale during a restart", |world| {
            world.delete_pod(0);
            world.set_replicas(7);
        }),
    ];
    for replicas in [1, 3, 5] {
        for (name, change) in changes {
            let mut world = World::new(replicas);
            world.policy.accept_outage = replicas == 1;
            assert_eq!(warnings(&mut world), [], "a new cluster of {replicas}");
            change(&mut world);
            assert_eq!(warnings(&mut world), [], "{name} with {replicas}");
            world.set_replicas(replicas);
            assert_eq!(warnings(&mut world), [], "back from {name} to {replicas}");
        }
    }
}

#[test]
fn a_single_member_that_is_starting_has_not_lost_the_quorum() {
    let world = World::healthy(1);
    for (ready, starting, expected) in [
        (false, true, None),
        (true, true, None),
        (false, false, Some("QuorumLost")),
        (true, false, Some("QuorumUnreachable")),
    ] {
        let mut observed = world.observe();
        let since_ms = observed.now_ms - MINUTE;
        observed.membership = None;
        let member = &mut observed.members[0];
        member.probe = Probe::Silent { since_ms, failed_since_ms: since_ms };
        let Pod::Present(pod) = &mut member.pod else {
            panic!("a healthy cluster has Pods");
        };
        pod.phase = PodPhase::Running { ready };
        pod.starting = starting;
        let commands = plan(&observed, &world.policy).commands;
        assert_eq!(commands.last().map(|(wait, _)| wait.reason()), expected, "{commands:?}");
    }
}

#[test]
fn a_ready_cluster_names_the_claims_of_a_deleted_one() {
    let mut world = World::healthy(1);
    for number in 1..11 {
        let released = number == 10;
        let written = true;
        let cluster = OWN + 1;
        world.kept.insert(number, RetainedClaim { released, written, cluster });
    }
    assert_eq!(warnings(&mut world), []);
    let observed = world.observe();
    let waiting = plan(&observed, &world.policy).waiting;
    let note = waiting.iter().find(|wait| wait.reason() == "VolumesLeftAlone");
    let message = note.unwrap().message(&observed);
    for part in ["claims data-x-3, data-x-4", "data-x-9 and 2 older ones", "create it again"] {
        assert!(message.contains(part), "{message}");
    }
}

/// A release with the retention Delete is installed again before its claim is gone.
#[test]
fn a_claim_that_is_being_deleted_is_not_adopted() {
    let mut world = World::new(1);
    while world.members.is_empty() {
        world.act(&plan(&world.observe(), &world.policy).action.unwrap()).unwrap();
    }
    let phase = crate::world::DiskPhase::Terminating;
    let disk = crate::world::Disk { phase, cluster: OWN + 1, ..crate::world::Disk::empty() };
    world.members.get_mut(&0).unwrap().volume = Some(disk);
    assert_eq!(plan(&world.observe(), &world.policy).action, None);
    world.update();
    let action = plan(&world.observe(), &world.policy).action;
    assert_eq!(action.map(|action| action.name()), Some("EnsureVolume"));
}
