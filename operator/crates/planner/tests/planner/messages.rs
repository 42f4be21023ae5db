//! Tests of status messages: each names the object, its state, since when, and the next step.

use planner::{
    Action, Broken, Observed, Operation, OperationKind, Outcome, Pending, Pod, PodPhase, Probe,
    RecoverOrder, Role, WaitingOn, plan,
};

use crate::world::{MINUTE, World, name};

/// A cluster of three. x-2 has not answered for ten minutes, and its Pod is in this phase.
fn silent(phase: PodPhase, problem: Option<&str>) -> Observed {
    let mut observed = World::healthy(3).observe();
    let since_ms = observed.now_ms - 10 * MINUTE;
    let member = &mut observed.members[2];
    member.probe = Probe::Silent { since_ms, failed_since_ms: since_ms };
    let Pod::Present(pod) = &mut member.pod else {
        panic!("a healthy cluster has Pods");
    };
    pod.phase = phase;
    pod.problem = problem.map(str::to_owned);
    observed
}

fn starting() -> WaitingOn {
    WaitingOn::MemberStarting { member: name(2), pending: None }
}

#[test]
fn an_outdated_pod_is_kept_while_velero_restores_its_files() {
    let deletes = |pending| {
        let mut observed = silent(PodPhase::Pending(pending), None);
        if let Pod::Present(pod) = &mut observed.members[2].pod {
            pod.revision = "earlier".to_owned();
        }
        let kind = OperationKind::RollMember { member: name(2) };
        let started_ms = observed.now_ms;
        let deadline_ms = started_ms + MINUTE;
        observed.recorded.operation = Some(Operation { id: 1, kind, started_ms, deadline_ms });
        let policy = World::healthy(3).policy;
        matches!(plan(&observed, &policy).action, Some(Action::DeletePod { .. }))
    };
    assert!(deletes(Pending::Starting));
    assert!(!deletes(Pending::Restoring));
}

#[test]
fn the_restart_that_ends_a_bootstrap_has_its_reason() {
    let mut observed = World::healthy(1).observe();
    let waiting = WaitingOn::PodTerminating { member: name(0), node_silent: false };
    assert_eq!(waiting.message(&observed), "the pod of x-0 is being deleted");
    let kind = OperationKind::Bootstrap { member: name(0) };
    observed.recorded.operation = Some(Operation { id: 1, kind, started_ms: 0, deadline_ms: 0 });
    assert_eq!(
        waiting.message(&observed),
        "x-0 restarts once, without the settings for the first start"
    );
}

#[test]
fn a_member_that_does_not_start_shows_the_reason() {
    let message_of = |phase, problem| starting().message(&silent(phase, problem));
    let pending = PodPhase::Pending(Pending::Starting);
    assert_eq!(
        message_of(pending, Some("MountVolume failed: path /disks/3 does not exist")),
        "x-2 has not started for 10m0s: MountVolume failed: path /disks/3 does not exist"
    );
    assert_eq!(
        message_of(pending, None),
        "x-2 has not started for 10m0s; see `kubectl describe pod x-2`"
    );
    let preparing = PodPhase::Pending(Pending::Preparing { since_ms: 0 });
    assert_eq!(
        message_of(preparing, Some("MountVolume failed")),
        "x-2 has not started for 10m0s: MountVolume failed"
    );
    assert_eq!(
        message_of(preparing, None),
        "x-2 has not started for 10m0s: its node has not set up its volume and network; see \
         `kubectl describe pod x-2`"
    );
    assert_eq!(
        message_of(PodPhase::Running { ready: false }, None),
        "x-2 runs and has not answered for 10m0s; see `kubectl logs x-2`"
    );
    assert_eq!(
        message_of(PodPhase::Running { ready: false }, Some("indexing keys: 40%")),
        "x-2 runs and has not answered for 10m0s: indexing keys: 40%"
    );
    // A short start needs no advice.
    let mut observed = silent(pending, None);
    observed.now_ms -= 9 * MINUTE + MINUTE / 2;
    assert_eq!(starting().message(&observed), "x-2 is starting");
}

#[test]
fn a_ready_member_that_does_not_answer_points_to_network_policies() {
    let member = name(2);
    assert_eq!(
        WaitingOn::MemberUnreachable { member }
            .message(&silent(PodPhase::Running { ready: true }, None)),
        "x-2 is ready, but the operator has not reached its port 2379 for 10m0s; check for a \
         NetworkPolicy or service mesh that blocks the operator"
    );
}

#[test]
fn a_member_that_cannot_start_shows_the_reason_of_kubernetes() {
    let message_of = |how, phase, problem| {
        let member = name(2);
        WaitingOn::MemberCannotStart { member, how }.message(&silent(phase, problem))
    };
    assert_eq!(
        message_of(Broken::Image, PodPhase::Pending(Pending::Image), Some("manifest unknown")),
        "x-2 has not been healthy for 10m0s: its image cannot be pulled: manifest unknown"
    );
    let crashes = PodPhase::CrashLooping { restarts: 6 };
    let broken = Broken::CrashLooping { restarts: 6 };
    assert_eq!(
        message_of(broken, crashes, None),
        "x-2 has not been healthy for 10m0s: its container has exited 7 times; see `kubectl logs --previous x-2`"
    );
    assert_eq!(
        message_of(broken, crashes, Some("exit code 1: no space left on device")),
        "x-2 has not been healthy for 10m0s: its container has exited 7 times: exit code 1: no space left on device"
    );
}

#[test]
fn a_member_whose_volume_is_on_a_drained_node_can_be_replaced_while_there_is_a_quorum() {
    let member = name(2);
    let how = Broken::VolumeNode;
    let waiting = WaitingOn::MemberCannotStart { member, how };
    let mut observed = silent(PodPhase::Pending(Pending::VolumeNode), None);
    let cause = "x-2 has not been healthy for 10m0s: its pod cannot be scheduled on a node that \
                 can use its volume";
    let replace = "; if a drain of that node is stuck, run `kubectl delete quoratemember x-2`: the \
                   operator replaces the member on another node, and the drain continues";
    assert_eq!(waiting.message(&observed), format!("{cause}{replace}"));
    observed.members[2].deletion_requested = true;
    assert_eq!(waiting.message(&observed), cause);
    observed.members[2].deletion_requested = false;
    observed.membership = None;
    assert_eq!(waiting.message(&observed), cause);
}

#[test]
fn a_node_that_does_not_report_is_named_with_the_command_that_removes_it() {
    let observed = silent(PodPhase::Terminating, None);
    let member = name(2);
    assert_eq!(
        WaitingOn::NodeSilent { member }.message(&observed),
        "x-2 has not answered for 10m0s, and its node n2 does not report; if n2 is lost \
         for good, run `kubectl delete node n2`"
    );
    let others = WaitingOn::OthersMayDecide { members: vec![name(1), name(2)], needed: 2 };
    assert_eq!(
        others.message(&observed),
        "x-1 and x-2 may still run on n1 and n2, which do not report, and could form a \
         quorum without the survivor; if they are lost for good, run `kubectl delete node n1 n2`"
    );
    let mut one_node = observed;
    for member in &mut one_node.members {
        if let Pod::Present(pod) = &mut member.pod {
            pod.node = Some("node3".to_owned());
        }
    }
    assert_eq!(
        others.message(&one_node),
        "x-1 and x-2 may still run on node3, which does not report, and could form a quorum \
         without the survivor; if node3 is lost for good, run `kubectl delete node node3`"
    );
}

#[test]
fn a_waiting_change_names_the_operation_in_progress() {
    let mut observed = World::healthy(5).observe();
    let operation = |kind| Operation {
        id: 12,
        kind,
        started_ms: observed.now_ms,
        deadline_ms: observed.now_ms + 10 * MINUTE,
    };
    observed.recorded.operation =
        Some(operation(OperationKind::AddMembers { members: vec![name(9)] }));
    observed.desired.generation += 1;
    observed.desired.replicas = 3;
    let waits = WaitingOn::TargetInProgress { generation: 8, next: 9 };
    assert_eq!(waits.message(&observed), "the change to 3 replicas waits until x-9 has joined");
    observed.desired.replicas = 0;
    assert_eq!(waits.message(&observed), "hibernation waits until x-9 has joined");
}

#[test]
fn a_restart_that_is_an_outage_names_the_setting_that_accepts_it() {
    let member = name(0);
    let refused = WaitingOn::OutageNotAccepted { member, voters: 1 };
    assert_eq!(
        refused.to_string(),
        "x-0 is not restarted: with 1 voter the cluster is unavailable during a restart; to accept \
         that, set spec.membership.acceptOutage to true"
    );
}

#[test]
fn a_failed_action_is_reported_with_its_effect_and_error() {
    let refused = WaitingOn::ActionFailed {
        action: Box::new(Action::MemberAddLearner {
            name: name(5),
            peer_url: String::new(),
            expected: String::new(),
        }),
        why: "the leader x-1 does not reach every voter".to_owned(),
        in_ms: 4000,
    };
    assert_eq!(
        refused.to_string(),
        "x-5 cannot join: the leader x-1 does not reach every voter; next attempt in 4s"
    );
}

#[test]
fn a_cancelled_recovery_is_reported_with_the_reason() {
    let mut observed = World::healthy(3).observe();
    observed.recorded.operation = Some(Operation {
        id: 12,
        kind: OperationKind::RecoverQuorum {
            survivor: name(0),
            order: "order".to_owned(),
            begun: false,
            recovered: false,
        },
        started_ms: observed.now_ms,
        deadline_ms: observed.now_ms + 10 * MINUTE,
    });
    let finish = |outcome| Action::FinishOperation { id: 12, outcome, recovery_done: None };
    assert_eq!(
        finish(Outcome::NotWanted).message(&observed),
        "the recovery from x-0 is cancelled: its request was withdrawn"
    );
    assert_eq!(
        finish(Outcome::CameBack).message(&observed),
        "the recovery from x-0 is cancelled: the quorum is back"
    );
    observed.desired.recover = Some(RecoverOrder {
        id: "order".to_owned(),
        cluster_id: planner::ClusterId(1),
        survivor: name(0),
        others_are_gone: false,
    });
    assert_eq!(
        finish(Outcome::NotWanted).message(&observed),
        "the recovery from x-0 is cancelled: the volume or the node of x-0 is lost; name another \
         survivor"
    );
    // With a quorum there is nothing to recover. The summary has the reason, for an Event.
    let summary = plan(&observed, &World::healthy(3).policy).summary;
    assert_eq!(
        summary.cancelled.as_deref(),
        Some("the recovery from x-0 is cancelled: the quorum is back")
    );
}

/// Members serve clients in the same way while the cluster is paused.
#[test]
fn a_paused_cluster_is_available_while_its_members_have_a_quorum() {
    let available = |observed: &Observed| {
        let world = World::healthy(3);
        let summary = plan(observed, &world.policy).summary;
        let mut conditions = summary.conditions.into_iter();
        let found =
            conditions.find(|condition| condition.kind == planner::ConditionKind::Available);
        let found = found.expect("it is always there");
        (found.status, found.reason, found.message)
    };
    let mut observed = World::healthy(3).observe();
    observed.desired.paused = true;
    assert_eq!(
        available(&observed),
        (
            planner::Truth::True,
            "QuorumAvailable",
            "3/3 voters healthy, 2 needed, 1 may be lost".to_owned()
        )
    );
    observed.membership = None;
    for member in &mut observed.members {
        member.probe =
            Probe::Silent { since_ms: observed.now_ms, failed_since_ms: observed.now_ms };
        assert_eq!(member.last_role, Some(Role::Voter));
    }
    let lost = PodPhase::CrashLooping { restarts: 6 };
    let not_running = PodPhase::Pending(Pending::Unschedulable);
    let unreachable = PodPhase::Running { ready: true };
    for (phase, status, reason) in [
        (lost, planner::Truth::False, "QuorumLost"),
        (not_running, planner::Truth::False, "QuorumNotRunning"),
        (unreachable, planner::Truth::Unknown, "QuorumUnreachable"),
    ] {
        for member in &mut observed.members {
            let Pod::Present(pod) = &mut member.pod else {
                panic!("a healthy cluster has Pods");
            };
            pod.phase = phase;
        }
        let message = "0 of 3 voters answer, 2 are needed".to_owned();
        assert_eq!(available(&observed), (status, reason, message));
    }
}

#[test]
fn of_two_stores_the_message_names_the_earlier_one_and_the_way_back_to_it() {
    let world = World::healthy(4);
    let mut observed = world.observe();
    for member in &mut observed.members {
        member.seed = member.number == 3;
        if let planner::Probe::Answered(answer) = &mut member.probe
            && member.number < 3
        {
            answer.cluster_id = planner::ClusterId(0xa);
        }
    }
    let plan = planner::plan(&observed, &world.policy);
    assert_eq!(plan.action, None);
    let mismatch = plan.waiting.iter().find(|wait| wait.reason() == "ClusterIDMismatch");
    let message = mismatch.unwrap().message(&observed);
    for part in [
        "the earlier data is on x-0, x-1 and x-2",
        "a new store was started on x-3",
        "`kubectl label pvc data-x-3 quorate.dev/released=true`",
    ] {
        assert!(message.contains(part), "{message}");
    }
}
