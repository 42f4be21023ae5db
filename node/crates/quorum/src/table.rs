//! Tests of the rule: the verdict for each step in typical situations.

use std::time::Duration;

use crate::etcd::Refusal;
use crate::{
    Advice, Answer, Cause, Fault, Health, Member, MemberId, Policy, Reason, Role, Rule, Step,
    UnhealthyReason, Verdict, View, Warning, check_step,
};

const A: MemberId = MemberId(0xa);
const L: MemberId = MemberId(0x10);

/// State of a member.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Up,
    Dead,
    Unstarted,
    Damaged,
}
use State::{Damaged, Dead, Unstarted, Up};

fn member(id: MemberId, role: Role, state: State) -> Member {
    Member {
        id,
        role,
        started: state != Unstarted,
        connected_for: matches!(state, Up | Damaged).then_some(Duration::from_secs(60)),
        health: match state {
            Up => Health::Healthy,
            Dead => Health::Unhealthy(UnhealthyReason::NotConnected),
            Unstarted => Health::Unhealthy(UnhealthyReason::NotStarted),
            Damaged => Health::Healthy.with_fault(Some(Fault::Reported(Cause::Damaged))),
        },
        matched: Some(if state == Up { 100 } else { 95 }),
    }
}

/// Returns a view of voters a, b, c, … and an optional learner 10. Voter a is the leader and the
/// observer.
fn view(voters: &[State], learner: Option<State>) -> View {
    let mut members: Vec<_> =
        (A.0..).zip(voters).map(|(id, state)| member(MemberId(id), Role::Voter, *state)).collect();
    members.extend(learner.map(|state| member(L, Role::Learner, state)));
    View { observer: Some(A), leader: Some(A), members, committed: 100, unapplied_change: false }
}

fn check(voters: &[State], learner: Option<State>, step: Step) -> Verdict {
    check_step(&view(voters, learner), step, Policy::default())
}

fn id(letter: u64) -> MemberId {
    MemberId(letter)
}

const THREE: [State; 3] = [Up, Up, Up];
const THREE_ONE_DEAD: [State; 3] = [Up, Up, Dead];
const FIVE_ONE_DEAD: [State; 5] = [Up, Up, Up, Up, Dead];
const FIVE_TWO_DEAD: [State; 5] = [Up, Up, Up, Dead, Dead];

#[test]
fn three_healthy() {
    let promoted = check(&THREE, Some(Dead), Step::Promote(L));
    let reason = Reason::LearnerUnhealthy(L, UnhealthyReason::NotConnected);
    assert_eq!(promoted.answer, Answer::Refuse(reason));
    assert_eq!(promoted.advice, Some(Advice::StartFirst(vec![L])));

    let added = check(&THREE, None, Step::AddVoter);
    assert_eq!(added.answer, Answer::Warn(Warning::CrashesBecomeFatal));
    assert_eq!(added.newly_fatal(), [id(0xa), id(0xb), id(0xc)]);
    assert_eq!(added.advice, Some(Advice::AddLearnerFirst));

    assert_eq!(check(&THREE, None, Step::Remove(id(0xb))).answer, Answer::Allow);
    assert_eq!(check(&THREE, Some(Up), Step::Promote(L)).answer, Answer::Allow);
    assert_eq!(check(&THREE, None, Step::AddLearner).answer, Answer::Allow);
}

#[test]
fn three_with_one_dead() {
    let promoted = check(&THREE_ONE_DEAD, Some(Up), Step::Promote(L));
    assert_eq!(promoted.answer, Answer::Refuse(Reason::CrashesBecomeFatal(vec![L])));
    assert_eq!(promoted.before.fatal(), [id(0xa), id(0xb)]);
    assert_eq!(promoted.after.fatal(), [id(0xa), id(0xb), L]);
    assert_eq!(promoted.advice, Some(Advice::RestoreFirst(vec![id(0xc)])));

    let removed = check(&THREE_ONE_DEAD, None, Step::Remove(id(0xc)));
    assert_eq!(removed.answer, Answer::Allow);

    for step in [Step::AddLearner, Step::AddVoter] {
        let added = check(&THREE_ONE_DEAD, None, step);
        assert_eq!(added.answer, Answer::Refuse(Reason::Etcd(Refusal::Unhealthy)));
        assert_eq!(added.advice, Some(Advice::RestoreFirst(vec![id(0xc)])));
    }
}

#[test]
fn five_with_one_dead() {
    let healthy = [0xa, 0xb, 0xc, 0xd].map(MemberId);
    let added = check(&FIVE_ONE_DEAD, None, Step::AddVoter);
    let reason = Reason::CrashesBecomeFatal(healthy.into());
    assert_eq!(added.answer, Answer::Refuse(reason));

    let removed = check(&FIVE_ONE_DEAD, None, Step::Remove(id(0xb)));
    let three = [0xa, 0xc, 0xd].map(MemberId);
    let reason = Reason::CrashesBecomeFatal(three.into());
    assert_eq!(removed.answer, Answer::Refuse(reason));

    let promoted = check(&FIVE_ONE_DEAD, Some(Up), Step::Promote(L));
    assert_eq!(promoted.answer, Answer::Allow);
    let numbers = (promoted.after.voters, promoted.after.healthy.len(), promoted.after.need());
    assert_eq!(numbers, (6, 5, 4));

    let removed = check(&FIVE_ONE_DEAD, None, Step::Remove(id(0xe)));
    assert_eq!(removed.answer, Answer::Allow);
    assert_eq!(check(&FIVE_ONE_DEAD, None, Step::AddLearner).answer, Answer::Allow);
}

#[test]
fn five_with_two_dead_may_remove_only_the_dead() {
    let allowed = |step| check(&FIVE_TWO_DEAD, Some(Up), step).allowed();
    assert!(!allowed(Step::AddVoter));
    assert!(!allowed(Step::Promote(L)));
    for letter in 0xa..=0xc {
        assert!(!allowed(Step::Remove(id(letter))));
    }
    for letter in 0xd..=0xe {
        assert!(allowed(Step::Remove(id(letter))));
    }
}

#[test]
fn one_and_two() {
    assert_eq!(check(&[Up, Up], None, Step::Remove(id(0xb))).answer, Answer::Allow);
    let added = check(&[Up], None, Step::AddVoter);
    assert_eq!(added.answer, Answer::Warn(Warning::StopsUntilStarted));
    assert_eq!(added.advice, Some(Advice::AddLearnerFirst));
    let last = check(&[Up], None, Step::Remove(A));
    assert_eq!(last.answer, Answer::Refuse(Reason::Etcd(Refusal::NotEnoughStarted)));
}

#[test]
fn a_started_member_is_not_removed_while_the_others_have_never_started() {
    let removed = check(&[Up, Unstarted], None, Step::Remove(A));
    assert_eq!(removed.answer, Answer::Refuse(Reason::Etcd(Refusal::NotEnoughStarted)));
    assert_eq!(removed.advice, Some(Advice::StartFirst(vec![id(0xb)])));
}

#[test]
fn the_operator_does_not_add_a_voter_that_needs_a_warning() {
    for voters in [&THREE[..], &[Up]] {
        let added = check_step(&view(voters, None), Step::AddVoter, Policy::operator(false));
        assert!(matches!(added.answer, Answer::Refuse(Reason::Warned(_))), "{added}");
        assert_eq!(added.advice, Some(Advice::AddLearnerFirst));
    }
    let learner = check_step(&view(&THREE, None), Step::AddLearner, Policy::operator(false));
    assert!(learner.allowed());
}

#[test]
fn restarts_and_new_urls_are_refused_if_a_crash_would_be_fatal() {
    let answer = |voters: &[State], step, accept| {
        check_step(&view(voters, None), step, Policy::operator(accept)).answer
    };
    for step in [Step::Restart(id(0xb)), Step::UpdateUrls(id(0xb))] {
        assert_eq!(answer(&THREE, step, false), Answer::Allow);
        let refused = Answer::Refuse(Reason::StopIsFatal(id(0xb)));
        assert_eq!(answer(&THREE_ONE_DEAD, step, true), refused);
        assert_eq!(answer(&[Up, Up], step, false), Answer::Refuse(Reason::Outage));
        assert_eq!(answer(&[Up, Up], step, true), Answer::Warn(Warning::Outage));
    }
    // An unhealthy voter may still vote, so it stops only next to a healthy quorum too.
    assert_eq!(answer(&THREE_ONE_DEAD, Step::Restart(id(0xc)), false), Answer::Allow);
    let may_vote = |voter| Answer::Refuse(Reason::Warned(Warning::MayStillVote(id(voter))));
    assert_eq!(answer(&[Up, Dead, Dead], Step::Restart(id(0xc)), true), may_vote(0xc));
    assert_eq!(answer(&[Up, Dead], Step::Restart(id(0xb)), false), may_vote(0xb));
    assert_eq!(answer(&[Up, Dead], Step::Restart(id(0xb)), true), Answer::Warn(Warning::Outage));
    assert_eq!(answer(&THREE_ONE_DEAD, Step::UpdateUrls(id(0xc)), false), Answer::Allow);
    let refused = Answer::Refuse(Reason::QuorumLost);
    assert_eq!(answer(&[Up, Dead, Dead], Step::UpdateUrls(id(0xc)), false), refused);
}

#[test]
fn the_leader_should_move_before_it_is_removed_or_restarted() {
    for step in [Step::Restart(A), Step::Remove(A)] {
        let verdict = check_step(&view(&THREE, None), step, Policy::operator(false));
        assert_eq!(verdict.answer, Answer::Allow);
        assert_eq!(verdict.advice, Some(Advice::MoveLeaderFirst));
    }
}

#[test]
fn a_new_leader_must_be_healthy_and_have_the_log() {
    let mut three = view(&THREE_ONE_DEAD, Some(Up));
    let check = |view: &View, target| check_step(view, Step::MoveLeader(target), Policy::default());
    assert_eq!(check(&three, id(0xb)).answer, Answer::Allow);
    let refused = Reason::TransfereeUnhealthy(id(0xc), UnhealthyReason::NotConnected);
    assert_eq!(check(&three, id(0xc)).answer, Answer::Refuse(refused));
    for target in [L, id(0x99)] {
        let refused = Reason::Etcd(Refusal::BadLeaderTransferee);
        assert_eq!(check(&three, target).answer, Answer::Refuse(refused));
    }
    three.committed = 101;
    let behind = Reason::TransfereeBehind { id: id(0xb), matched: Some(100), committed: 101 };
    assert_eq!(check(&three, id(0xb)).answer, Answer::Refuse(behind));
}

#[test]
fn etcds_errors_take_precedence() {
    let mut slow = view(&THREE, Some(Up));
    slow.members[3].matched = Some(89);
    let promoted = check_step(&slow, Step::Promote(L), Policy::default());
    let not_ready = Answer::Refuse(Reason::Etcd(Refusal::LearnerNotReady));
    assert_eq!(promoted.answer, not_ready);
    slow.members[3].matched = Some(90);
    assert!(check_step(&slow, Step::Promote(L), Policy::default()).allowed());
    slow.members[3].matched = None;
    assert!(check_step(&slow, Step::Promote(L), Policy::default()).allowed());

    let answer = |step| check(&THREE, None, step).answer;
    let not_found = Answer::Refuse(Reason::Etcd(Refusal::MemberNotFound));
    assert_eq!(answer(Step::Remove(id(0x99))), not_found);
    assert_eq!(answer(Step::Promote(id(0x99))), not_found);
    let voter = Answer::Refuse(Reason::Etcd(Refusal::NotALearner));
    assert_eq!(answer(Step::Promote(id(0xb))), voter);
}

#[test]
fn all_changes_are_refused_while_a_change_is_unapplied() {
    let mut busy = view(&THREE, Some(Up));
    busy.unapplied_change = true;
    let steps = [
        Step::AddVoter,
        Step::AddLearner,
        Step::Promote(L),
        Step::Remove(id(0xc)),
        Step::UpdateUrls(id(0xc)),
        Step::Restart(id(0xc)),
    ];
    for rule in [Rule::Off, Rule::Etcd, Rule::Strict] {
        let policy = Policy { rule, ..Policy::default() };
        for step in &steps[..5] {
            let verdict = check_step(&busy, *step, policy);
            assert_eq!(verdict.answer, Answer::Refuse(Reason::ChangeUnapplied), "{verdict}");
            assert_eq!(verdict.advice, Some(Advice::Wait));
        }
    }
    assert!(!check_step(&busy, steps[5], Policy::operator(true)).allowed());
}

#[test]
fn the_rule_can_be_reduced_or_disabled() {
    let dead = view(&FIVE_ONE_DEAD, Some(Dead));
    let allowed = |rule, step| {
        let policy = Policy { rule, ..Policy::default() };
        check_step(&dead, step, policy).allowed()
    };
    for step in [Step::Promote(L), Step::AddVoter, Step::Remove(id(0xb))] {
        assert!(!allowed(Rule::Strict, step));
        assert!(allowed(Rule::Etcd, step));
    }
    let three = view(&[Up, Dead, Dead], None);
    let policy = |rule| Policy { rule, ..Policy::default() };
    assert!(!check_step(&three, Step::AddVoter, policy(Rule::Etcd)).allowed());
    assert!(check_step(&three, Step::AddVoter, policy(Rule::Off)).allowed());
}

#[test]
fn a_verdict_is_displayed_with_numbers_and_advice() {
    let promoted = check(&THREE_ONE_DEAD, Some(Up), Step::Promote(L));
    assert_eq!(
        promoted.to_string(),
        "promote 10: refused, with an unhealthy voter, a crash of 10 would lose the quorum; \
         now 3 voters, 2 healthy, 2 needed, no healthy one may crash; \
         then 4 voters, 3 healthy, 3 needed, no healthy one may crash; \
         voter c is not connected; bring back or remove c first"
    );
    let added = check(&[Up], None, Step::AddVoter);
    assert_eq!(
        added.to_string(),
        "add a voter: allowed, but the cluster stops until the new voter has started; \
         now 1 voter, 1 healthy, 1 needed, no healthy one may crash; \
         then 2 voters, 1 healthy, 2 needed, no quorum; \
         safer: add it as a learner, start it, then promote it"
    );
}

#[test]
fn a_verdict_names_the_damaged_voter_that_it_counts() {
    assert_eq!(
        check(&[Up, Damaged, Dead], None, Step::Remove(id(0xc))).to_string(),
        "remove c: allowed; now 3 voters, 2 healthy, 2 needed, no healthy one may crash; \
         then 2 voters, 2 healthy, 2 needed, no healthy one may crash; \
         voter b has a damaged database, but counts as healthy for this step; \
         voter c is not connected"
    );
    let added = check(&[Up, Damaged, Dead], None, Step::AddLearner);
    assert_eq!(added.advice, Some(Advice::RestoreFirst(vec![id(0xc)])));
}
