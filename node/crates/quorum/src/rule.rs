//! The rule that decides whether a step is allowed.

use crate::etcd::{self, Refusal};
use crate::verdict::{Advice, Answer, Arithmetic, Reason, Verdict, Warning};
use crate::{Health, Member, MemberId, Policy, Role, Rule, Step, UnhealthyReason, View};

/// Checks a step.
///
/// The caller must use the verdict at once, since the state may change: a leader calls this
/// function in the raft turn that appends the change. No other check may allow a step that a
/// verdict refuses.
pub fn check_step(view: &View, step: Step, policy: Policy) -> Verdict {
    let counted_damaged = counted_damaged(view, step);
    let before = before(view, &counted_damaged);
    let after = after(view, &before, step);
    let mut verdict = Verdict {
        step,
        answer: Answer::Allow,
        unhealthy_voters: unhealthy_voters(view),
        counted_damaged,
        advice: None,
        before,
        after,
    };
    match decide(view, step, policy, &verdict) {
        Ok(None) => verdict.advice = better_order(view, step),
        Ok(Some(warning)) if policy.refuse_warnings && !warning.was_accepted() => {
            verdict.answer = Answer::Refuse(Reason::Warned(warning));
            verdict.advice = match warning {
                Warning::MayStillVote(id) => restore_others(&verdict, id),
                _ => Some(Advice::AddLearnerFirst),
            };
        }
        Ok(Some(warning)) => {
            verdict.answer = Answer::Warn(warning);
            verdict.advice = match warning {
                Warning::Outage => better_order(view, step),
                Warning::MayStillVote(_) => None,
                _ => Some(Advice::AddLearnerFirst),
            };
        }
        Err(reason) => {
            verdict.advice = remedy(view, step, &reason, &verdict);
            verdict.answer = Answer::Refuse(reason);
        }
    }
    verdict
}

fn decide(
    view: &View,
    step: Step,
    policy: Policy,
    verdict: &Verdict,
) -> Result<Option<Warning>, Reason> {
    let keeps_membership = matches!(step, Step::Restart(_) | Step::MoveLeader(_));
    if view.unapplied_change && !keeps_membership {
        return Err(Reason::ChangeUnapplied);
    }
    match policy.rule {
        Rule::Off => etcd::target(view, step).map_err(Reason::Etcd)?,
        Rule::Etcd | Rule::Strict => etcd::check(view, step).map_err(Reason::Etcd)?,
    }
    if policy.rule != Rule::Strict {
        return Ok(None);
    }
    match step {
        Step::AddVoter => {
            keeps_quorum(step, verdict)?;
            makes_no_crash_fatal(verdict)?;
            Ok(added_voter_warning(verdict))
        }
        Step::Promote(id) => {
            // (d)
            if let Some(Health::Unhealthy(reason)) = view.member(id).map(|learner| learner.health) {
                return Err(Reason::LearnerUnhealthy(id, reason));
            }
            keeps_quorum(step, verdict)?;
            makes_no_crash_fatal(verdict).map(|()| None)
        }
        Step::AddLearner | Step::Remove(_) => {
            keeps_quorum(step, verdict)?;
            makes_no_crash_fatal(verdict).map(|()| None)
        }
        Step::UpdateUrls(id) => {
            keeps_quorum(step, verdict)?;
            allows_interruption(view, id, policy, verdict)
        }
        Step::Restart(id) => allows_interruption(view, id, policy, verdict),
        Step::MoveLeader(id) => can_lead(view, id),
    }
}

/// Checks part (b). One voter may become two, as in etcd.
fn keeps_quorum(step: Step, verdict: &Verdict) -> Result<(), Reason> {
    let one_to_two = step == Step::AddVoter && verdict.before.voters == 1;
    if verdict.after.healthy.len() >= verdict.after.need() || one_to_two {
        Ok(())
    } else {
        Err(Reason::QuorumLost)
    }
}

/// Checks part (c).
fn makes_no_crash_fatal(verdict: &Verdict) -> Result<(), Reason> {
    let all_healthy = verdict.before.healthy.len() == verdict.before.voters;
    if all_healthy || verdict.newly_fatal().is_empty() {
        Ok(())
    } else {
        Err(Reason::CrashesBecomeFatal(verdict.newly_fatal()))
    }
}

fn added_voter_warning(verdict: &Verdict) -> Option<Warning> {
    if verdict.after.healthy.len() < verdict.after.need() {
        Some(Warning::StopsUntilStarted)
    } else if !verdict.newly_fatal().is_empty() {
        Some(Warning::CrashesBecomeFatal)
    } else {
        None
    }
}

/// Checks that a member may stop for a moment: the other voters must be a healthy quorum. That holds
/// for an unhealthy voter too, because it may still vote: its log can work while its database hangs,
/// and its peers can reach it while the observer does not. It gets a warning only, because a person
/// may know that its process has ended. A learner may always stop.
fn allows_interruption(
    view: &View,
    id: MemberId,
    policy: Policy,
    verdict: &Verdict,
) -> Result<Option<Warning>, Reason> {
    let Some(voter) = view.voters().find(|voter| voter.id == id) else {
        return Ok(None);
    };
    if !voter.is_healthy_voter() {
        let before = &verdict.before;
        return Ok(if before.healthy.len() >= before.need() {
            None
        } else if before.voters <= 2 && policy.accept_outage {
            Some(Warning::Outage)
        } else {
            Some(Warning::MayStillVote(id))
        });
    }
    if view.unapplied_change {
        return Err(Reason::ChangeUnapplied);
    }
    if verdict.before.voters <= 2 {
        return if policy.accept_outage { Ok(Some(Warning::Outage)) } else { Err(Reason::Outage) };
    }
    if verdict.before.fatal().contains(&id) { Err(Reason::StopIsFatal(id)) } else { Ok(None) }
}

fn can_lead(view: &View, id: MemberId) -> Result<Option<Warning>, Reason> {
    let Some(target) = view.member(id) else {
        return Err(Reason::Etcd(Refusal::BadLeaderTransferee));
    };
    if let Health::Unhealthy(reason) = target.health {
        return Err(Reason::TransfereeUnhealthy(id, reason));
    }
    match target.matched {
        Some(matched) if matched >= view.committed => Ok(None),
        matched => Err(Reason::TransfereeBehind { id, matched, committed: view.committed }),
    }
}

/// Returns the damaged voters that count as healthy for this step. There are none if the step gives
/// up a voter that serves, or if no healthy voter has a good copy of the data.
fn counted_damaged(view: &View, step: Step) -> Vec<MemberId> {
    let serves = |voter: &Member| {
        matches!(voter.health, Health::Healthy | Health::Unhealthy(UnhealthyReason::Leaving))
    };
    let replaces = match step {
        Step::AddLearner | Step::Promote(_) => true,
        Step::Remove(id) => !view.voters().any(|voter| voter.id == id && serves(voter)),
        Step::AddVoter | Step::UpdateUrls(_) | Step::Restart(_) | Step::MoveLeader(_) => false,
    };
    if !replaces || !view.voters().any(Member::is_healthy_voter) {
        return Vec::new();
    }
    // A damaged voter leaves like any other unhealthy one.
    let staying = view.voters().filter(|voter| step != Step::Remove(voter.id));
    ids(staying.filter(|voter| voter.health.is_only_damaged()))
}

fn before(view: &View, counted_damaged: &[MemberId]) -> Arithmetic {
    let counts = |voter: &&Member| voter.is_healthy_voter() || counted_damaged.contains(&voter.id);
    Arithmetic { voters: view.voters().count(), healthy: ids(view.voters().filter(counts)) }
}

fn after(view: &View, before: &Arithmetic, step: Step) -> Arithmetic {
    let mut after = before.clone();
    let role = |id| view.member(id).map(|member| member.role);
    match step {
        // The new member is a voter at once, but it has not started, so it is unhealthy.
        Step::AddVoter => after.voters += 1,
        Step::Promote(id) if role(id) == Some(Role::Learner) => {
            after.voters += 1;
            if view.member(id).map(|learner| learner.health) == Some(Health::Healthy) {
                after.healthy.push(id);
                after.healthy.sort_unstable();
            }
        }
        Step::Remove(id) if role(id) == Some(Role::Voter) => {
            after.voters -= 1;
            after.healthy.retain(|healthy| *healthy != id);
        }
        _ => {}
    }
    after
}

fn unhealthy_voters(view: &View) -> Vec<(MemberId, UnhealthyReason)> {
    let mut unhealthy: Vec<_> = view
        .voters()
        .filter_map(|voter| match voter.health {
            Health::Healthy => None,
            Health::Unhealthy(reason) => Some((voter.id, reason)),
        })
        .collect();
    unhealthy.sort_unstable();
    unhealthy
}

fn ids<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<MemberId> {
    let mut ids: Vec<_> = members.map(|member| member.id).collect();
    ids.sort_unstable();
    ids
}

/// Returns advice for an allowed step if the leader should be moved before it.
fn better_order(view: &View, step: Step) -> Option<Advice> {
    let target = match step {
        Step::Remove(id) | Step::Restart(id) | Step::UpdateUrls(id) => id,
        _ => return None,
    };
    let others = view.voters().any(|voter| voter.id != target && voter.is_healthy_voter());
    (view.leader == Some(target) && others).then_some(Advice::MoveLeaderFirst)
}

/// Returns the advice to bring back the unhealthy voters other than this one, if there are any.
fn restore_others(verdict: &Verdict, id: MemberId) -> Option<Advice> {
    let unhealthy = verdict.unhealthy_voters.iter().map(|(other, _)| *other);
    let others: Vec<_> = unhealthy.filter(|other| *other != id).collect();
    (!others.is_empty()).then_some(Advice::RestoreFirst(others))
}

/// Returns advice that would make a refused step, or its purpose, possible.
fn remedy(view: &View, step: Step, reason: &Reason, verdict: &Verdict) -> Option<Advice> {
    let unhealthy = verdict.unhealthy_voters.iter().map(|(id, _)| *id);
    let unhealthy: Vec<_> = unhealthy.filter(|id| !verdict.counted_damaged.contains(id)).collect();
    let unhealthy_first = || {
        let others = unhealthy.iter().any(|id| step != Step::Remove(*id));
        (!unhealthy.is_empty() && others).then(|| Advice::RestoreFirst(unhealthy.clone()))
    };
    match reason {
        Reason::ChangeUnapplied => Some(Advice::Wait),
        Reason::Etcd(Refusal::NotEnoughStarted) => {
            let unstarted = ids(view.voters().filter(|voter| !voter.started));
            (!unstarted.is_empty()).then_some(Advice::StartFirst(unstarted))
        }
        Reason::Etcd(Refusal::Unhealthy)
        | Reason::QuorumLost
        | Reason::CrashesBecomeFatal(_)
        | Reason::StopIsFatal(_) => unhealthy_first(),
        Reason::Etcd(Refusal::LearnerNotReady) => Some(Advice::Wait),
        Reason::LearnerUnhealthy(id, _) => Some(Advice::StartFirst(vec![*id])),
        Reason::Outage => Some(Advice::AcceptOutage),
        Reason::TransfereeBehind { .. } => Some(Advice::Wait),
        Reason::Etcd(_) | Reason::TransfereeUnhealthy(..) | Reason::Warned(_) => None,
    }
}
