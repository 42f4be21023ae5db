//! Part (a) of the rule: the checks of etcd 3.7 (3.6.11, 3.5.30) with `--strict-reconfig-check`, in
//! etcd's order, so that a client gets the same error as from etcd.
//!
//! etcd uses two conditions. A member is *started* if it has published its name, even if it stopped
//! weeks ago. It is *connected* if its peer streams to the checking member have been connected for
//! five seconds. For a promotion, etcd does not check connections.

use crate::{HEALTH_INTERVAL, Member, MemberId, Role, Step, View, need};

/// A learner may be promoted once its log has reached this fraction of the leader's.
const LEARNER_READY: f64 = 0.9;

/// The error that etcd returns; `api` has its code and text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refusal {
    /// `re-configuration failed due to not enough started members`
    NotEnoughStarted,
    /// `unhealthy cluster`
    Unhealthy,
    /// `can only promote a learner member which is in sync with leader`
    LearnerNotReady,
    /// `can only promote a learner member`
    NotALearner,
    /// `member not found`
    MemberNotFound,
    /// `bad leader transferee`
    BadLeaderTransferee,
}

/// Checks whether etcd would refuse the step with its strict check enabled. etcd returns two of
/// these errors when it applies the change, independently of the check: see [`target`].
///
/// # Errors
///
/// The error that etcd returns.
pub fn check(view: &View, step: Step) -> Result<(), Refusal> {
    match step {
        Step::AddVoter => {
            let after = view.voters().count() + 1;
            let started = started(view, None);
            if started < need(after) && !(started == 1 && after == 2) {
                return Err(Refusal::NotEnoughStarted);
            }
            connected_with_one_more(view)
        }
        Step::AddLearner => connected_with_one_more(view),
        Step::Promote(id) => {
            target(view, step)?;
            ready(view, id)?;
            // The learner counts as a voter that has started.
            let after = view.voters().count() + 1;
            if started(view, None) + 1 < need(after) {
                return Err(Refusal::NotEnoughStarted);
            }
            Ok(())
        }
        Step::Remove(id) => {
            let member = view.member(id);
            if member.is_some_and(|member| member.role == Role::Learner) {
                return Ok(());
            }
            let voters = view.voters().count();
            let others = view.voters().filter(|voter| voter.id != id).count();
            if started(view, Some(id)) < need(others) {
                return Err(Refusal::NotEnoughStarted);
            }
            target(view, step)?;
            let inactive = member.is_some_and(|member| member.connected_for.is_none());
            if inactive && view.observer != Some(id) {
                return Ok(());
            }
            // etcd: (active - 1) < 1 + (n - 1) / 2; written to avoid an underflow.
            if connected(view) < 2 + voters.saturating_sub(1) / 2 {
                return Err(Refusal::Unhealthy);
            }
            Ok(())
        }
        Step::UpdateUrls(_) | Step::MoveLeader(_) | Step::Restart(_) => target(view, step),
    }
}

/// Checks that the target of a step exists and has the right role, independently of the strict
/// check.
///
/// # Errors
///
/// The error that etcd returns.
pub fn target(view: &View, step: Step) -> Result<(), Refusal> {
    let member = |id| view.member(id).ok_or(Refusal::MemberNotFound);
    match step {
        Step::AddVoter | Step::AddLearner => Ok(()),
        Step::Remove(id) | Step::UpdateUrls(id) | Step::Restart(id) => member(id).map(|_| ()),
        Step::Promote(id) if member(id)?.role == Role::Voter => Err(Refusal::NotALearner),
        Step::Promote(_) => Ok(()),
        Step::MoveLeader(id) => match view.member(id) {
            Some(member) if member.role == Role::Voter => Ok(()),
            _ => Err(Refusal::BadLeaderTransferee),
        },
    }
}

fn started(view: &View, without: Option<MemberId>) -> usize {
    view.voters().filter(|voter| Some(voter.id) != without && voter.started).count()
}

fn connected(view: &View) -> usize {
    let is_connected = |voter: &&Member| {
        view.observer == Some(voter.id)
            || voter.connected_for.is_some_and(|age| age > HEALTH_INTERVAL)
    };
    view.voters().filter(is_connected).count()
}

/// Checks that the connected voters are a quorum after one more member is added, which counts as
/// not connected. A single member may always add another.
fn connected_with_one_more(view: &View) -> Result<(), Refusal> {
    let voters = view.voters().count();
    if voters == 1 || connected(view) >= need(voters + 1) {
        Ok(())
    } else {
        Err(Refusal::Unhealthy)
    }
}

/// Checks that a learner has enough of the log. Only the leader has the indexes; without them this
/// function succeeds, and the leader checks again.
fn ready(view: &View, learner: MemberId) -> Result<(), Refusal> {
    let matched = |id: MemberId| view.member(id).and_then(|member| member.matched);
    let (Some(learner), Some(leader)) = (matched(learner), view.leader.and_then(matched)) else {
        return Ok(());
    };
    #[expect(clippy::cast_precision_loss, reason = "etcd divides the same floating-point numbers")]
    let part = learner as f64 / leader as f64;
    if part < LEARNER_READY { Err(Refusal::LearnerNotReady) } else { Ok(()) }
}
