//! What the operator shows and does when members report faults or warnings.

use planner::{
    Action, Answer, Budget, ConditionKind, Finding, Observed, Phase, Plan, Pod, PodFacts, PodPhase,
    Probe, Truth, WaitingOn, check, plan,
};

use crate::world::{MINUTE, Sickness, World};

const HANGS: &str = "DiskHangs: a write has not returned for 9 s; repair the disk";
const CUT_OFF: &str = "CutOff: this member has no leader; check the network";
const DAMAGED: &str = "Damaged: page 2 is damaged; make the other members healthy";
const STALL: &str = "NothingCommits: no write has committed for 5 s; check the disks";

fn answer(observed: &mut Observed, number: usize) -> &mut Answer {
    let Probe::Answered(answer) = &mut observed.members[number].probe else {
        panic!("a healthy member answers");
    };
    answer
}

fn pod(observed: &mut Observed, number: usize) -> &mut PodFacts {
    let Pod::Present(pod) = &mut observed.members[number].pod else {
        panic!("a healthy cluster has Pods");
    };
    pod
}

/// The member has reported this error for a minute, and its Pod is not ready.
fn report(observed: &mut Observed, number: usize, error: &str) {
    let since_ms = observed.now_ms - MINUTE;
    let answer = answer(observed, number);
    answer.errors.extend(Finding::parse(error));
    answer.good_since_ms = None;
    answer.bad_since_ms = Some(since_ms);
    pod(observed, number).phase = PodPhase::Running { ready: false };
}

fn checked_plan(observed: &Observed) -> Plan {
    let policy = World::healthy(3).policy;
    let plan = plan(observed, &policy);
    check(observed, &policy, &plan).expect("the plan is safe");
    plan
}

fn reasons(plan: &Plan) -> Vec<&str> {
    plan.waiting.iter().map(WaitingOn::reason).collect()
}

fn condition(plan: &Plan, kind: ConditionKind) -> (Truth, &str, &str) {
    let found = plan.summary.conditions.iter().find(|condition| condition.kind == kind);
    let found = found.expect("it is always there");
    (found.status, found.reason, &found.message)
}

/// The target asks for a new revision, which no member has.
fn outdate(observed: &mut Observed) {
    "r2".clone_into(&mut observed.desired.revision);
    "r2".clone_into(&mut observed.recorded.target.as_mut().expect("a target").revision);
}

#[test]
fn a_disk_is_named_with_its_claim_and_node_also_while_the_cluster_is_paused() {
    let mut observed = World::healthy(3).observe();
    report(&mut observed, 2, HANGS);
    let message = format!(
        "x-2 reports a fault of its disk, the volume claim data-x-2 on node n2: {HANGS}. If the \
         volume cannot be repaired or grown, replace the member with `kubectl delete quoratemember x-2`"
    );
    let plan = checked_plan(&observed);
    assert_eq!(condition(&plan, ConditionKind::Ready), (Truth::False, "DiskFailing", &*message));
    observed.desired.paused = true;
    let plan = checked_plan(&observed);
    assert_eq!(reasons(&plan), ["Paused", "DiskFailing"]);
    assert!(condition(&plan, ConditionKind::Degraded).2.ends_with(&message));
}

#[test]
fn a_member_that_is_cut_off_has_no_failing_disk() {
    let mut observed = World::healthy(3).observe();
    report(&mut observed, 2, CUT_OFF);
    let plan = checked_plan(&observed);
    let message = format!("x-2 reports a fault: {CUT_OFF}");
    let ready = condition(&plan, ConditionKind::Ready);
    assert_eq!(ready, (Truth::False, "MemberUnhealthy", &*message));
    assert!(plan.command(&plan.waiting[0]).is_some());
}

#[test]
fn the_last_member_that_runs_is_not_blamed_for_being_cut_off() {
    let mut observed = World::healthy(3).observe();
    report(&mut observed, 2, CUT_OFF);
    observed.membership = None;
    for member in &mut observed.members[..2] {
        member.probe = Probe::Silent { since_ms: 0, failed_since_ms: 0 };
    }
    assert!(!reasons(&checked_plan(&observed)).contains(&"MemberUnhealthy"));
}

#[test]
fn a_warning_is_shown_and_holds_up_nothing() {
    let mut observed = World::healthy(3).observe();
    answer(&mut observed, 1)
        .warnings
        .extend(Finding::parse("CpuThrottled: for 40 %; raise the limit"));
    let plan = checked_plan(&observed);
    assert_eq!(plan.summary.phase, Phase::Ready);
    let messages: Vec<_> = plan.waiting.iter().map(|wait| wait.message(&observed)).collect();
    assert_eq!(messages, ["x-1 reports a warning: CpuThrottled: for 40 %; raise the limit"]);
    outdate(&mut observed);
    assert!(checked_plan(&observed).action.is_some());
}

#[test]
fn an_outage_of_the_storage_is_no_lack_of_a_leader() {
    let mut observed = World::healthy(3).observe();
    outdate(&mut observed);
    observed.membership = None;
    answer(&mut observed, 0).commit_stall = Finding::parse(STALL).map(Box::new);
    let no_eviction = Action::UpdateBudget { min_available: Some(3) };
    assert_eq!(checked_plan(&observed).action, Some(no_eviction));
    observed.budget = Budget::Present(3);
    let plan = checked_plan(&observed);
    let (status, reason, message) = condition(&plan, ConditionKind::Available);
    assert_eq!((status, reason), (Truth::False, "NothingCommits"));
    assert!(message.ends_with(STALL), "{message}");

    // Before the leader reports it.
    answer(&mut observed, 0).commit_stall = None;
    report(&mut observed, 1, HANGS);
    report(&mut observed, 2, HANGS);
    let plan = checked_plan(&observed);
    assert_eq!(plan.action, None);
    assert_eq!(reasons(&plan), ["NothingCommits", "DiskFailing", "DiskFailing"]);
    let message = condition(&plan, ConditionKind::Ready).2;
    assert!(message.ends_with("check the disks of x-1 and x-2"), "{message}");
    assert!(!plan.waiting[1].message(&observed).contains("kubectl delete"));
}

#[test]
fn nothing_restarts_while_the_leader_reports_that_nothing_commits() {
    let mut observed = World::healthy(3).observe();
    outdate(&mut observed);
    assert!(checked_plan(&observed).action.is_some());
    answer(&mut observed, 0).commit_stall = Finding::parse(STALL).map(Box::new);
    let plan = checked_plan(&observed);
    assert_eq!((&plan.action, reasons(&plan)), (&None, vec!["NothingCommits"]));
}

#[test]
fn no_voter_is_evicted_while_the_pod_of_a_sick_one_is_ready() {
    let mut observed = World::healthy(3).observe();
    report(&mut observed, 2, HANGS);
    assert_eq!(checked_plan(&observed).action, None);
    pod(&mut observed, 2).phase = PodPhase::Running { ready: true };
    let budget = |min| Some(Action::UpdateBudget { min_available: Some(min) });
    assert_eq!(checked_plan(&observed).action, budget(3));
    let mut recovered = World::healthy(3).observe();
    recovered.budget = Budget::Present(3);
    assert_eq!(checked_plan(&recovered).action, budget(2));
}

#[test]
fn the_status_of_a_pod_does_not_prove_that_a_member_that_answers_is_down() {
    let mut observed = World::healthy(3).observe();
    outdate(&mut observed);
    let since_ms = observed.now_ms - MINUTE;
    let silent = Probe::Silent { since_ms, failed_since_ms: since_ms };
    observed.members[1].probe = silent.clone();
    report(&mut observed, 2, HANGS);
    pod(&mut observed, 2).phase = PodPhase::Pending(planner::Pending::Image);
    observed.members[2].revision = observed.desired.revision.clone();
    let deletes = |observed: &Observed| {
        matches!(checked_plan(observed).action, Some(Action::DeletePod { .. }))
    };
    assert!(!deletes(&observed));
    observed.members[2].probe = silent;
    assert!(deletes(&observed));
}

#[test]
fn a_failed_voter_whose_pod_fills_the_quota_is_removed_before_its_successor_is_admitted() {
    let mut world = World::healthy(3);
    world.damage_disk(2);
    world.advance(20 * MINUTE);
    let next = |world: &World| checked_plan(&world.observe()).action.expect("there is an action");
    world.act(&next(&world)).expect("the replacement is recorded");
    let action = next(&world);
    assert!(matches!(action, Action::EnsureMemberObject { .. }), "{action}");
    let why = "pods \"x-3\" is forbidden: exceeded quota: few, requested: pods=1".to_owned();
    let at_ms = world.now;
    world.failed.push(planner::FailedAction { action, at_ms, failures: 1, rejected: true, why });
    assert!(matches!(next(&world), Action::MemberRemove { .. }));
}

#[test]
fn a_damaged_voter_is_not_restarted_for_a_revision() {
    let mut observed = World::healthy(3).observe();
    outdate(&mut observed);
    report(&mut observed, 2, HANGS);
    assert!(checked_plan(&observed).action.is_some(), "a restart may help a disk");
    answer(&mut observed, 2).errors.extend(Finding::parse(DAMAGED));
    assert_eq!(checked_plan(&observed).action, None);
}

/// The member has been silent for some minutes, and its process has run for the last ones.
fn load(observed: &mut Observed, number: usize, silent_minutes: u64, running_minutes: u64) {
    let since_ms = observed.now_ms - silent_minutes * MINUTE;
    let loading_since_ms = Some(observed.now_ms - running_minutes * MINUTE);
    observed.members[number].probe = Probe::Silent { since_ms, failed_since_ms: since_ms };
    let pod = pod(observed, number);
    pod.phase = PodPhase::Running { ready: false };
    pod.starting = true;
    pod.loading_since_ms = loading_since_ms;
}

#[test]
fn a_rollout_does_not_interrupt_a_repair_at_the_start() {
    let mut observed = World::healthy(3).observe();
    outdate(&mut observed);
    load(&mut observed, 2, 5, 5);
    assert_eq!(checked_plan(&observed).action, None);

    pod(&mut observed, 2).loading_since_ms = None;
    let Some(Action::RecordOperation { operation, .. }) = checked_plan(&observed).action else {
        panic!("a silent member that has finished its start is restarted");
    };
    observed.recorded.operation = Some(operation);
    load(&mut observed, 2, 5, 5);
    let action = checked_plan(&observed).action;
    assert!(matches!(action, Some(Action::FinishOperation { .. })), "{action:?}");

    // The operation has restarted it already.
    "r2".clone_into(&mut observed.members[2].revision);
    "r2".clone_into(&mut pod(&mut observed, 2).revision);
    assert_eq!(checked_plan(&observed).action, None);
}

#[test]
fn a_member_whose_start_hangs_is_replaced() {
    let mut world = World::healthy(3);
    world.advance(60 * MINUTE);
    let mut observed = world.observe();
    load(&mut observed, 2, 50, 9);
    assert_eq!(checked_plan(&observed).action, None, "its Pod may have waited for a node");
    load(&mut observed, 2, 10, 10);
    let action = checked_plan(&observed).action.expect("the replacement begins").to_string();
    assert!(action.contains("x-2, which does not finish its start"), "{action}");
}

#[test]
fn a_member_that_stays_damaged_is_replaced_after_the_usual_time() {
    let mut observed = World::healthy(3).observe();
    report(&mut observed, 2, DAMAGED);
    let plan = checked_plan(&observed);
    let messages: Vec<_> = plan.waiting.iter().map(|wait| wait.message(&observed)).collect();
    let due = "x-2, whose data is corrupt, will be replaced in 9m0s".to_owned();
    assert!(plan.action.is_none() && messages.contains(&due), "{plan:?}");
    observed.now_ms += 9 * MINUTE;
    let action = checked_plan(&observed).action;
    assert!(matches!(action, Some(Action::RecordOperation { .. })), "{action:?}");
}

/// Executes plans for this many minutes, and returns the membership after each change.
fn memberships(world: &mut World, minutes: u64) -> Vec<String> {
    let mut digests = vec![world.digest()];
    let end = world.now + minutes * MINUTE;
    for _ in 0..2000 {
        let observed = world.observe();
        let plan = plan(&observed, &world.policy);
        check(&observed, &world.policy, &plan).expect("the plan is safe");
        match plan.action {
            Some(action) => world.act(&action).expect("it does no harm"),
            None if world.now < end => world.advance(MINUTE / 4),
            None => {
                digests.dedup();
                return digests.split_off(1);
            }
        }
        digests.push(world.digest());
    }
    panic!("the plan does not end");
}

#[test]
fn a_lost_voter_is_replaced_next_to_a_damaged_one_which_follows_it() {
    let mut world = World::healthy(3);
    world.policy.replacements_per_hour_max = 2;
    world.set_sickness(1, Some(Sickness::Damaged));
    world.lose_volume(2);
    assert_eq!(memberships(&mut world, 9), [""; 0]);
    let steps = ["0 1", "0 1 (3)", "0 1 3", "0 3", "0 3 (4)", "0 3 4"];
    assert_eq!(memberships(&mut world, 10), steps);
}

#[test]
fn two_damaged_voters_are_replaced_one_after_the_other() {
    let mut world = World::healthy(3);
    world.policy.replacements_per_hour_max = 2;
    world.set_sickness(1, Some(Sickness::Damaged));
    world.set_sickness(2, Some(Sickness::Damaged));
    world.members.get_mut(&0).expect("a member").deletion_requested = true;
    assert_eq!(memberships(&mut world, 9), [""; 0]);
    let steps = ["0 2", "0 2 (3)", "0 2 3", "0 3", "0 3 (4)", "0 3 4"];
    assert_eq!(memberships(&mut world, 10)[..6], steps);
}

#[test]
fn the_only_undamaged_voter_is_not_removed_while_it_is_down() {
    let mut world = World::healthy(3);
    world.set_sickness(0, Some(Sickness::Damaged));
    world.set_sickness(1, Some(Sickness::Damaged));
    world.silence_node(2, false);
    assert_eq!(memberships(&mut world, 30), [""; 0]);
}

#[test]
fn the_vote_of_a_damaged_voter_with_another_fault_does_not_count() {
    let faults: [fn(&mut Observed); 3] = [
        |observed| report(observed, 1, "FallsBehind: for 9 s"),
        |observed| answer(observed, 1).leader = None,
        |observed| pod(observed, 1).phase = PodPhase::Terminating,
    ];
    let mut world = World::healthy(3);
    world.lose_volume(2);
    world.advance(20 * MINUTE);
    for (case, fault) in faults.into_iter().enumerate() {
        let mut observed = world.observe();
        observed.budget = Budget::Present(2);
        report(&mut observed, 1, DAMAGED);
        let begins = |observed: &Observed| {
            matches!(checked_plan(observed).action, Some(Action::RecordOperation { .. }))
        };
        assert!(begins(&observed), "{case}");
        fault(&mut observed);
        assert!(!begins(&observed), "{case}");
    }
}

#[test]
fn a_scale_down_removes_a_lost_voter_before_a_damaged_one() {
    let mut world = World::healthy(3);
    world.set_sickness(2, Some(Sickness::Damaged));
    world.lose_volume(1);
    world.set_replicas(1);
    assert_eq!(memberships(&mut world, 2), ["0 2", "0"]);
}

#[test]
fn the_replacement_of_a_healthy_voter_does_not_remove_one_that_repairs_itself() {
    let mut world = World::healthy(3);
    world.members.get_mut(&2).expect("a member").deletion_requested = true;
    while world.digest() != "0 1 2 (3)" {
        let action = checked_plan(&world.observe()).action.expect("the learner is added");
        world.act(&action).expect("it does no harm");
    }
    world.set_sickness(1, Some(Sickness::Damaged));
    assert_eq!(memberships(&mut world, 9), [""; 0]);
    world.set_sickness(1, None);
    assert_eq!(memberships(&mut world, 5), ["0 1 2 3", "0 1 3"]);
}

#[test]
fn damaged_volumes_do_not_count_as_copies_of_a_deleted_claim() {
    let mut world = World::healthy(3);
    world.delete_claim(0);
    world.desired.deletion_requested = true;
    let mut observed = world.observe();
    report(&mut observed, 1, DAMAGED);
    report(&mut observed, 2, DAMAGED);
    let plan = checked_plan(&observed);
    assert!(plan.action.is_none() && reasons(&plan).contains(&"DataLossRefused"), "{plan:?}");
}

#[test]
fn a_member_whose_hash_differs_is_replaced_only_on_request() {
    let text = "found data inconsistency with peers: at revision 5";
    let reporting = |cause| {
        let mut observed = World::healthy(3).observe();
        report(&mut observed, 2, &format!("{cause}: {text}"));
        observed
    };
    let mut ending = World::healthy(3).observe();
    let since_ms = ending.now_ms - MINUTE;
    ending.members[2].probe = Probe::Silent { since_ms, failed_since_ms: since_ms };
    pod(&mut ending, 2).phase = PodPhase::CrashLooping { restarts: 3 };
    pod(&mut ending, 2).problem = Some(format!("exit code 1: a2 {text}"));
    // `Damaged` is the cause that 0.2.0 reports.
    for mut observed in [reporting("Diverged"), reporting("Damaged"), ending] {
        observed.now_ms += 60 * MINUTE;
        let plan = checked_plan(&observed);
        let mut messages = plan.waiting.iter().map(|wait| wait.message(&observed));
        let is_explained = messages.any(|message| message.contains("the only right copy"));
        assert!(plan.action.is_none() && is_explained, "{plan:?}");
        observed.members[2].deletion_requested = true;
        let action = checked_plan(&observed).action;
        assert!(matches!(action, Some(Action::RecordOperation { .. })), "{action:?}");
    }
}

#[test]
fn a_voter_whose_hash_has_differed_stays_whatever_it_fails_of_later() {
    let failures: [fn(&mut World); 4] = [
        |world| world.damage_disk(2),
        |world| world.silence_node(2, false),
        |world| world.lose_node(2),
        |world| {
            world.damage_disk(2);
            world.desired.replicas = 3;
            world.recorded.target.as_mut().expect("a target").replicas = 3;
        },
    ];
    // The next action that begins or continues a removal.
    let removal = |world: &mut World, data_differs: bool| {
        for _ in 0..5 {
            let mut observed = world.observe();
            observed.members[2].data_differs = data_differs;
            match checked_plan(&observed).action? {
                action @ (Action::RecordOperation { .. } | Action::MemberRemove { .. }) => {
                    return Some(action);
                }
                action => world.act(&action).expect("it does no harm"),
            }
        }
        panic!("the plan does not end");
    };
    for (case, fail) in failures.into_iter().enumerate() {
        let mut world = World::healthy(5);
        fail(&mut world);
        world.advance(60 * MINUTE);
        assert_eq!(removal(&mut world, true), None, "{case}");
        let mut requested = world.clone();
        requested.members.get_mut(&2).expect("it stays").deletion_requested = true;
        assert!(removal(&mut requested, true).is_some(), "{case}");
        let begin = removal(&mut world, false).expect("another failed voter is removed");
        if world.desired.replicas == 5 {
            world.act(&begin).expect("it is recorded");
            assert_eq!(removal(&mut world, true), None, "{case}: the replacement is cancelled");
        }
    }
    let mut healthy = World::healthy(3).observe();
    healthy.members[2].data_differs = true;
    assert!(!checked_plan(&healthy).summary.members[2].data_differs);
}

#[test]
fn a_pod_that_does_not_end_is_not_reported_as_a_lost_node() {
    let mut observed = World::healthy(3).observe();
    let since_ms = observed.now_ms - MINUTE;
    observed.members[2].probe = Probe::Silent { since_ms, failed_since_ms: since_ms };
    pod(&mut observed, 2).phase = PodPhase::Terminating;
    pod(&mut observed, 2).node_silent = true;
    let message = checked_plan(&observed).waiting[0].message(&observed);
    assert_eq!(message, "x-2, whose pod does not end, will be replaced in 9m0s");
}

#[test]
fn a_member_that_has_served_is_not_said_to_start() {
    let mut observed = World::healthy(3).observe();
    let now_ms = observed.now_ms;
    answer(&mut observed, 2).good_since_ms = None;
    answer(&mut observed, 2).bad_since_ms = Some(now_ms);
    let message = |observed: &Observed| checked_plan(observed).waiting[0].message(observed);
    let expected = "x-2 runs and answers, but has served no read; see `kubectl logs x-2`";
    assert_eq!(message(&observed), expected);
    pod(&mut observed, 2).starting = true;
    assert_eq!(message(&observed), "x-2 is starting");
}
