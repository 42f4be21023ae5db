//! Migrations in the model, with the steps and the messages that their owner sees.

use planner::{
    Action, ClusterId, MemberId, MigrationPhase, Role, SelectedPod, Side, Stage, Unidentified,
    Until, WaitingOn, check, plan,
};

use super::ETCD;
use crate::world::{RetainedClaim, World};

/// Follows the plan until it waits for the owner. Returns the actions that the source notices.
fn run(world: &mut World) -> Vec<String> {
    let mut actions = Vec::new();
    let mut idle = 0;
    while idle < 8 {
        let observed = world.observe();
        let plan = plan(&observed, &world.policy);
        check(&observed, &world.policy, &plan).unwrap();
        let stalled = plan.commands.iter().find(|(wait, _)| *wait != WaitingOn::HandedOver);
        assert_eq!(stalled, None, "after {actions:#?}");
        let Some(action) = plan.action else {
            world.advance(world.policy.min_healthy_ms / 2);
            idle += 1;
            continue;
        };
        world.act(&action).unwrap();
        idle = 0;
        if action.calls_member() || action.changes_source() || action == Action::StartBackup {
            let text = action.to_string().replace(" the member lists of the voters", "");
            actions.push(text.replace(", and the hashes of", ""));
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
    assert_eq!(dry_run.phase, MigrationPhase::Checked);
    assert_eq!(
        dry_run.steps.join("; "),
        "save and verify a backup; add x-0 as a learner; promote x-0; add x-1 as a learner; \
         promote x-1; add x-2 as a learner; route the Service etcd to the new members; \
         wait until spec.migration.until is Replaced; promote x-2; \
         compare the hashes of all voters; a rollback is possible until then; stop and remove etcd-2; \
         stop and remove etcd-1; stop and remove etcd-0; \
         to finish, remove spec.migration; this raises the cluster version"
    );

    world.migration().until = Until::Joined;
    assert_eq!(
        run(&mut world).join("; "),
        "create the backup before the migration; compare; add x-0 as a learner; compare; \
         promote x-0; compare; add x-1 as a learner; compare a0, a1; promote x-1; compare; \
         add x-2 as a learner; compare a0, a1, 105; \
         route the Service etcd to the members of the operator"
    );
    assert_eq!(progress(&world).phase, MigrationPhase::Joined);
    assert_eq!(progress(&world).steps, dry_run.steps[7..]);

    world.migration().until = Until::Replaced;
    assert_eq!(
        run(&mut world).join("; "),
        "compare a0, a2; promote x-2; move the leader from 104 to a0; \
         compare a0, a1, a2, 104, 105, 106; \
         scale the StatefulSet etcd from 3 to 2; remove etcd-2 from the membership; \
         compare a0, a1, a2, 105; \
         scale the StatefulSet etcd from 2 to 1; remove etcd-1 from the membership; \
         compare a0, a1, a2, 104; \
         scale the StatefulSet etcd from 1 to 0; remove etcd-0 from the membership"
    );
    assert_eq!(progress(&world).phase, MigrationPhase::Replaced);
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
        step(&mut world);
    }
    assert_eq!(world.migration_result(), Some(Ok(())));
}

#[test]
fn no_migration_hides_the_claims_or_pods_of_an_earlier_cluster() {
    let mut world = World::from_etcd(3, 3, false);
    let mut claim = RetainedClaim { released: false, written: true, cluster: 1 };
    world.kept.insert(0, claim);
    world.kept_pods.insert(0);
    let assert_waits_for = |world: &World, commands: &str| {
        let observed = world.observe();
        let plan = plan(&observed, &world.policy);
        assert_eq!((plan.action, plan.waiting[0].reason()), (None, "ExistingData"));
        let message = plan.waiting[0].message(&observed);
        assert!(
            message.contains(commands) && message.contains("without spec.migration"),
            "{message}"
        );
    };
    assert_waits_for(&world, "run `kubectl delete pod x-0` and `kubectl label pvc data-x-0 ");
    world.kept_pods.clear();
    assert_waits_for(&world, "run `kubectl label pvc data-x-0 ");
    claim.released = true;
    world.kept.insert(0, claim);
    run(&mut world);
    assert_eq!(progress(&world).phase, MigrationPhase::Joined);
}

#[test]
fn a_deletion_at_any_step_before_the_approval_leaves_no_claim_that_blocks_a_retry() {
    let mut world = World::from_etcd(3, 3, false);
    while progress(&world).phase != MigrationPhase::Joined {
        step(&mut world);
        let mut deleted = world.clone();
        deleted.desired.deletion_requested = true;
        run_until(&mut deleted, |world| world.gone);
        assert!(deleted.kept.values().all(|claim| claim.released), "{}", world.line());
    }
}

/// Takes the next action, or lets a moment pass.
fn step(world: &mut World) {
    let observed = world.observe();
    let plan = plan(&observed, &world.policy);
    check(&observed, &world.policy, &plan).unwrap();
    match plan.action {
        Some(action) => world.act(&action).unwrap(),
        None => world.advance(world.policy.min_healthy_ms),
    }
}

fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    for _ in 0..200 {
        if is_done(world) {
            return;
        }
        step(world);
    }
    panic!("{}: {:?}", world.line(), plan(&world.observe(), &world.policy).waiting);
}

fn blocker(waiting: &[WaitingOn]) -> Option<String> {
    waiting.iter().find(|reason| reason.is_stalled()).map(WaitingOn::to_string)
}

fn run_until_blocked(world: &mut World) -> String {
    let blocked = |world: &World| {
        let plan = plan(&world.observe(), &world.policy);
        blocker(&plan.waiting).filter(|_| plan.action.is_none())
    };
    run_until(world, |world| blocked(world).is_some());
    blocked(world).unwrap()
}

fn joined() -> World {
    let mut world = World::from_etcd(3, 3, true);
    run(&mut world);
    world
}

fn dry_run() -> World {
    let mut world = World::from_etcd(3, 3, true);
    world.migration().until = Until::Checked;
    run(&mut world);
    world
}

#[test]
fn the_only_member_of_a_source_is_hashed_once_and_not_as_the_leader() {
    let mut world = World::from_etcd(1, 3, true);
    world.migration().until = Until::Replaced;
    let mut actions = run(&mut world);
    actions.retain(|action| action.contains("104"));
    assert_eq!(actions, ["move the leader from 104 to a0", "compare a0, a1, a2, 104"]);
}

#[test]
fn a_hand_over_moves_the_leadership_once_and_the_service_only_to_voters() {
    let mut world = World::to_etcd(3, 3);
    run(&mut world);
    // The Pod of the learner is ready too.
    assert_eq!(world.migration().service, Side::Own);
    assert_eq!(progress(&world).phase, MigrationPhase::Joined);
    world.migration().until = Until::Replaced;
    assert_eq!(
        run(&mut world).join("; "),
        "promote etcd-2; compare a0, a1, a2, 104, 105, 106; \
         route the Service etcd to the members of etcd; remove x-2 from the membership; \
         compare a0, a1, 104; remove x-1 from the membership; compare a0, 104; \
         move the leader from a0 to 104; remove x-0 from the membership"
    );
}

#[test]
fn a_hand_over_blocks_before_the_approval_if_its_service_would_select_nothing() {
    for etcd in [1, 3] {
        let mut world = World::to_etcd(3, etcd);
        world.migration().misses_etcd = true;
        let why = run_until_blocked(&mut world);
        assert!(why.contains("the selector app=etcd of the Service etcd selects no Pod"), "{why}");
        assert_eq!(world.migration().service, Side::Own);
    }
}

#[test]
fn a_hand_over_takes_no_service_that_selects_other_pods() {
    let mut world = World::to_etcd(1, 1);
    world.migration().service = Side::Etcd;
    assert!(run_until_blocked(&mut world).contains("nothing to hand over"));
    assert_eq!(world.migration().stage, None);
}

#[test]
fn the_dry_run_finds_what_a_later_step_needs() {
    let blocked = |change: &dyn Fn(&mut planner::Observed)| {
        let world = dry_run();
        let mut observed = world.observe();
        change(&mut observed);
        let plan = plan(&observed, &world.policy);
        let progress = plan.summary.migration.unwrap();
        assert_eq!(progress.phase, MigrationPhase::Checking);
        assert_eq!(blocker(&plan.waiting).as_ref(), progress.obstacles.first());
        progress.obstacles.concat()
    };
    let why = blocked(&|observed| {
        observed.membership.as_mut().unwrap().members[0].name = "etcd-3".to_owned();
    });
    assert!(why.contains("begin with 0, but etcd-3"), "{why}");
    let why = blocked(&|observed| {
        observed.membership.as_mut().unwrap().members[2].role = Role::Learner;
    });
    assert!(why.contains("etcd-2 is a learner"), "{why}");
    let why = blocked(&|observed| {
        let answers_as = Ok((ClusterId(1), MemberId(1)));
        let other = SelectedPod { name: "other-0".to_owned(), is_ready: true, answers_as };
        let service = &mut observed.migration.as_mut().unwrap().services[0];
        service.etcd_pods.as_mut().unwrap().push(other);
    });
    assert!(why.contains("the Pod other-0 of another cluster"), "{why}");
}

/// The plan if the Service selects one more ready Pod on the side of etcd.
fn plan_with_unidentified_pod(world: &World, error: Unidentified) -> planner::Plan {
    let mut observed = world.observe();
    let other = SelectedPod { name: "other-0".to_owned(), is_ready: true, answers_as: Err(error) };
    let service = &mut observed.migration.as_mut().unwrap().services[0];
    service.etcd_pods.as_mut().unwrap().push(other);
    plan(&observed, &world.policy)
}

fn routes(plan: &planner::Plan) -> bool {
    matches!(plan.action, Some(Action::RouteService { .. }))
}

fn is_about_to_route(world: &World) -> bool {
    routes(&plan(&world.observe(), &world.policy))
}

#[test]
fn a_ready_pod_that_is_not_identified_blocks_unless_it_is_silent_on_the_way_back() {
    let refused = Unidentified::Refused("the error".to_owned());
    let silent = Unidentified::Silent("the error".to_owned());
    let assert_blocks = |world: &World, error: &Unidentified| {
        let plan = plan_with_unidentified_pod(world, error.clone());
        let why = blocker(&plan.waiting).unwrap();
        assert!(why.contains("the Pod other-0") && why.contains("(the error)"), "{why}");
        assert!(!routes(&plan));
    };
    let mut hand_over = World::to_etcd(3, 3);
    hand_over.migration().until = Until::Replaced;
    run_until(&mut hand_over, is_about_to_route);
    for world in [dry_run(), hand_over] {
        assert_blocks(&world, &refused);
        assert_blocks(&world, &silent);
    }
    let mut rollback = joined();
    rollback.migration().rollback = true;
    run_until(&mut rollback, is_about_to_route);
    assert_blocks(&rollback, &refused);
    assert!(routes(&plan_with_unidentified_pod(&rollback, silent)));
}

#[test]
fn a_service_is_not_taken_if_a_rollback_could_not_route_it_back() {
    let mut world = World::from_etcd(3, 3, true);
    run_until(&mut world, is_about_to_route);
    world.migration().misses_etcd = true;
    assert!(progress(&world).obstacles.concat().contains("selects no Pod"));
    assert!(run_until_blocked(&mut world).contains("selects no Pod"));
    assert_eq!(world.migration().service, Side::Etcd);
}

#[test]
fn an_obstacle_after_the_join_keeps_the_quorum_with_the_source() {
    let mut world = joined();
    world.migration().until = Until::Replaced;
    let mut observed = world.observe();
    let set = observed.migration.as_mut().unwrap().stateful_set.as_mut().unwrap();
    set.replicas = Err("it is another StatefulSet".to_owned());
    let plan = plan(&observed, &world.policy);
    assert_eq!(
        (plan.action, blocker(&plan.waiting).unwrap()),
        (None, "it is another StatefulSet".into())
    );
}

#[test]
fn a_difference_returns_the_clients_and_the_leadership_to_the_source() {
    let mut world = joined();
    world.migration().is_diverged = true;
    world.migration().until = Until::Replaced;
    assert!(run_until_blocked(&mut world).contains("differs: a key is missing"));
    assert!(world.leader >= Some(ETCD));
    assert_eq!(world.migration().service, Side::Etcd);
    assert_eq!(world.migration().stage, Some(Stage::Reversible));
}

#[test]
fn a_deletion_during_the_replacement_leaves_the_remaining_old_voters_a_quorum() {
    let mut world = joined();
    world.migration().until = Until::Replaced;
    run_until(&mut world, |world| world.is_scaled_away(ETCD + 2));
    world.desired.deletion_requested = true;
    assert_eq!(progress(&world).phase, MigrationPhase::RollingBack);
    run_until(&mut world, |world| world.gone);
    assert_eq!(world.voters().collect::<Vec<_>>(), [ETCD, ETCD + 1]);
    assert_eq!(world.migration().service, Side::Etcd);
}

#[test]
fn old_members_that_leave_are_no_approval() {
    let mut world = joined();
    world.remove_etcd();
    world.update();
    assert!(run_until_blocked(&mut world).contains("the old members have left"));
    assert_eq!(world.voter_count(), 3);
    assert_eq!(
        (world.migration().stage, world.migration().replicas),
        (Some(Stage::Reversible), Some(3))
    );
}

#[test]
fn a_rollback_names_an_old_member_as_lost_only_after_a_minute() {
    let mut world = joined();
    world.migration().etcd.get_mut(&(ETCD + 1)).unwrap().is_up = false;
    world.migration().rollback = true;
    world.update();
    let began = world.now;
    let why = run_until_blocked(&mut world);
    assert!(why.contains("etcd-1 does not serve the operator, and the rollback keeps"), "{why}");
    assert!(world.now - began >= 60_000);
    assert_eq!((world.migration().service, world.config.len()), (Side::Etcd, 5));
}

#[test]
fn a_member_list_that_is_missing_for_a_moment_is_no_warning() {
    let mut world = joined();
    world.cut_off = Some(world.now);
    let plan = plan(&world.observe(), &world.policy);
    assert!(!plan.waiting.is_empty() && plan.commands.is_empty(), "{:?}", plan.waiting);
    assert!(run_until_blocked(&mut world).contains("reaches no quorum"));
}

#[test]
fn a_source_that_has_just_been_reached_is_shown_as_healthy() {
    let mut world = dry_run();
    let now = world.now;
    world.migration().etcd.values_mut().for_each(|process| process.since = now);
    let progress = progress(&world);
    assert_eq!(progress.phase, MigrationPhase::Checked);
    assert_eq!(progress.etcd.iter().filter(|member| member.healthy).count(), 3);
}

#[test]
fn each_phase_has_only_its_own_steps() {
    for etcd in [1, 3] {
        let mut world = World::from_etcd(etcd, 3, true);
        run(&mut world);
        world.migration().until = Until::Replaced;
        run_until(&mut world, |world| {
            let progress = progress(world);
            let steps: &[&str] = match progress.phase {
                MigrationPhase::Joining => &["add", "let", "promote", "route"],
                MigrationPhase::Joined => &["compare"],
                MigrationPhase::Replacing => &["stop and remove", "clean up"],
                _ => &["to finish"],
            };
            assert!(steps.iter().any(|step| progress.steps[0].starts_with(step)), "{progress:?}");
            progress.phase == MigrationPhase::Replaced
        });
    }
}
