//! The strict reconfiguration check: calls `quorum::check_step` with this member's view of the
//! others.
//!
//! ```text
//!  this member leads:  raft loop, in the turn that appends ─▶ Leader::check ─▶ append or drop
//!  an etcd leads:      request ─▶ linearizable read ─▶ check_as_follower ─▶ forward as etcd does
//! ```
//!
//! Contact does not show whether a member can store entries. A change that would be allowed is
//! therefore returned with `untested` at first; its caller tests the members, and proposes it
//! again with the result in its `Terms`. A change that is refused anyway costs no test.
//!
//! A change that an etcd follower forwards to this leader is checked in the same place. If it is
//! rejected, the client receives etcd's timeout; the log and a metric of this member contain the
//! reason. There is no such check when an entry is applied, because an entry of the log must have
//! the same effect on every member.

pub mod digest;
pub(crate) mod terms;
mod view;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use membership::Membership;
use parking_lot::Mutex;
use quorum::{Answer, Policy, Reason, Rule, Step, Verdict, View};
use raftnode::Status;
use raftpb::conf::Change;
use raftpb::{ConfChange, MemberId};

use crate::log_window::LogWindow;
use crate::reconfig_check::digest::Digest;
use crate::reconfig_check::terms::{Proposed, Terms};
use crate::state::CurrentState;
use crate::state::peer_diagnostics::PeerDiagnostics;
use crate::state::progress::RaftProgress;
use metrics::Computed;

/// Used by the raft loop and by the requests of clients.
pub struct ReconfigChecker {
    rule: Rule,
    tick: Duration,
    election_timeout: Duration,
    state: Arc<CurrentState>,
    progress: Arc<RaftProgress>,
    peer_diagnostics: Arc<PeerDiagnostics>,
    transport: OnceLock<rafthttp::Handle>,
    pub(crate) proposed: Proposed,
    /// The first index is an [`Outcome`], the second whether an etcd member forwarded the step.
    counts: [[AtomicU64; 2]; Outcome::ALL.len()],
    /// Limits the lines about accepted steps. They have their own limit, because they show how the
    /// cluster changed and must not be left out because of rejections.
    accepted: Mutex<LogWindow>,
    /// Limits all other lines that a client can cause.
    refused: Mutex<LogWindow>,
}

/// The result of a check, for the metric.
#[derive(Clone, Copy)]
enum Outcome {
    Allowed,
    Warned,
    Etcd,
    QuorumLost,
    CrashesBecomeFatal,
    LearnerUnhealthy,
    LearnerNotReady,
    ChangeUnapplied,
    Expectation,
    Other,
}

/// The check that raft calls on the leader.
pub struct Leader(pub Arc<ReconfigChecker>);

impl raftnode::ConfChangeChecker for Leader {
    fn check(
        &mut self,
        change: &ConfChange,
        from: Option<MemberId>,
        condition: Option<u64>,
        status: &Status,
    ) -> Result<(), String> {
        let reconfig_checker = &self.0;
        let cluster = reconfig_checker.state.get().cluster.get();
        let asked = Change::from_conf_change(change).map_err(|error| error.to_string())?;
        let terms = reconfig_checker.proposed.take((from, change.id));
        let terms = terms.unwrap_or(Terms { rule: reconfig_checker.rule, tested: None });
        let checked = reconfig_checker
            .expected(&cluster, &asked, condition.map(Digest::from), LEADER)
            .and_then(|()| {
                let view = reconfig_checker.view_of_leader(&cluster, status);
                reconfig_checker.check(view, &asked, &terms, from, LEADER)
            });
        if checked == Err(untested()) {
            match from {
                Some(from) => reconfig_checker.note_untested(&asked, from),
                // An invalid change is not worth a test.
                None => valid(change, &cluster).map_err(|error| error.to_string())?,
            }
        }
        checked.map_err(|error| error.to_lines())?;
        if from.is_some() {
            // A client of an etcd follower receives errors about invalid changes when they are
            // applied, and no others.
            return reconfig_checker.undisputed(&cluster, change, from);
        }
        valid(change, &cluster).map_err(|error| error.to_string())
    }
}

impl ReconfigChecker {
    /// Until [`ReconfigChecker::set_transport`] is called, all other members count as not
    /// connected.
    pub fn new(
        rule: Rule,
        tick: Duration,
        election_timeout: Duration,
        state: Arc<CurrentState>,
        progress: Arc<RaftProgress>,
        peer_diagnostics: Arc<PeerDiagnostics>,
    ) -> ReconfigChecker {
        ReconfigChecker {
            rule,
            tick,
            election_timeout,
            state,
            progress,
            peer_diagnostics,
            transport: OnceLock::new(),
            proposed: Proposed::default(),
            counts: Default::default(),
            accepted: Mutex::default(),
            refused: Mutex::default(),
        }
    }

    /// The enabled part of the rule.
    pub fn rule(&self) -> Rule {
        self.rule
    }

    /// Sets the source of information about connections, once.
    pub(crate) fn set_transport(&self, transport: rafthttp::Handle) {
        let set = self.transport.set(transport);
        assert!(set.is_ok(), "the transport is set once");
    }

    /// Waits until a learner that has just connected can be promoted. etcd would promote it
    /// immediately, so a rejection would be a surprise. If the wait would exceed the deadline, it
    /// is omitted.
    pub(crate) async fn wait_until_trusted(
        &self,
        learner: MemberId,
        rule: Rule,
        deadline: Instant,
    ) {
        let connected = self.connected_for(learner, Instant::now());
        let (Rule::Strict, Some(connected)) = (rule, connected) else {
            return;
        };
        // The rule requires a longer time than the interval.
        let missing =
            (quorum::LEARNER_INTERVAL + Duration::from_millis(1)).saturating_sub(connected);
        if !missing.is_zero() && Instant::now() + missing < deadline {
            if let Some(suppressed) = self.may_log() {
                tracing::info!(%learner, ?missing, suppressed, "the promotion waits until the learner has been connected long enough");
            }
            tokio::time::sleep(missing).await;
        }
    }

    /// Checks a change with this member's view, for an etcd leader. The caller has made a
    /// linearizable read before.
    ///
    /// # Errors
    ///
    /// The change is rejected, or is [`untested`], and must not be forwarded.
    pub(crate) fn check_as_follower(
        &self,
        change: &Change,
        expected: Option<Digest>,
        terms: &Terms,
    ) -> Result<(), api::Error> {
        let cluster = self.state.get().cluster.get();
        self.expected(&cluster, change, expected, FOLLOWER)?;
        let view = self.view_of_follower(&cluster);
        self.check(view, change, terms, None, FOLLOWER)
    }

    /// Checks etcd's part of the rule with this member's view while there is no leader. An etcd
    /// member, too, checks a change before it forwards it, and therefore rejects an impossible one
    /// immediately.
    ///
    /// # Errors
    ///
    /// The same as in etcd.
    pub(crate) fn etcd_would_refuse(&self, change: &Change) -> Result<(), api::Error> {
        let step = step(change);
        if self.rule == Rule::Off || matches!(step, Step::UpdateUrls(_)) {
            return Ok(());
        }
        let cluster = self.state.get().cluster.get();
        let view = self.view_of_follower(&cluster);
        quorum::etcd::check(&view, step).map_err(etcd_error)
    }

    /// Counts a promotion that was rejected before the check. The result is that of
    /// [`LogWindow::line`].
    pub(crate) fn learner_not_ready(&self) -> Option<u64> {
        self.count(Outcome::LearnerNotReady, None);
        self.may_log()
    }

    /// Declares the number of checks by their result.
    pub(crate) fn metrics(checker: Computed<Arc<Self>>) -> Computed<Arc<Self>> {
        checker.counters(
            "quorate_membership_checks_total",
            "Membership steps checked by this member, by the answer of the strict reconfiguration check, the reason of a rejection, and whether an etcd member forwarded the step.",
            ["answer", "reason", "forwarded"],
            |checker, series| {
                for (outcome, counts) in Outcome::ALL.into_iter().zip(&checker.counts) {
                    let (answer, reason) = outcome.labels();
                    for (forwarded, count) in [false, true].into_iter().zip(counts) {
                        series.add([&answer, &reason, &forwarded], count.load(Ordering::Relaxed));
                    }
                }
            },
        )
    }

    /// Rejects a change if the membership is not the one that the client expects.
    fn expected(
        &self,
        cluster: &Membership,
        change: &Change,
        expected: Option<Digest>,
        how: &'static str,
    ) -> Result<(), api::Error> {
        let Some(why) = expected.and_then(|expected| differs(expected, cluster)) else {
            return Ok(());
        };
        self.count(Outcome::Expectation, None);
        if let Some(suppressed) = self.may_log() {
            let step = step(change);
            tracing::warn!(how, suppressed, "membership: {step}: refused, {why}");
        }
        Err(api::Error::refused(why))
    }

    /// Rejects a change that an etcd member forwarded if members would disagree about its validity.
    /// It does not contain the limit of learners, so each member applies its own `--max-learners`.
    fn undisputed(
        &self,
        cluster: &Membership,
        change: &ConfChange,
        from: Option<MemberId>,
    ) -> Result<(), String> {
        let (lowest, highest) = self.peer_diagnostics.learner_limits(cluster.learners_max());
        // A change that cannot be decoded would stop every Quorate member that applies it.
        let change = membership::Change::decode(change).map_err(|error| error.to_string())?;
        if !cluster.depends_on_learners_max(&change, lowest, highest) {
            return Ok(());
        }
        self.count(Outcome::Other, from);
        let why = format!(
            "add a learner: refused, members have different values of --max-learners, from {lowest} to {highest}; set the same value on all members"
        );
        if let Some(suppressed) = self.may_log() {
            let forwarded_by = from.map(tracing::field::display);
            tracing::warn!(forwarded_by, suppressed, "membership: {why}");
        }
        Err(why)
    }

    fn check(
        &self,
        mut view: View,
        change: &Change,
        terms: &Terms,
        from: Option<MemberId>,
        how: &'static str,
    ) -> Result<(), api::Error> {
        let step = step(change);
        let is_tested = terms.rule != Rule::Strict || view::add_faults(&mut view, step, terms);
        let policy = Policy { rule: terms.rule, ..Policy::default() };
        let verdict = quorum::check_step(&view, step, policy);
        if !is_tested && depends_on_test(&view, &verdict) {
            return Err(untested());
        }
        // As in etcd, URLs may change while members are down: that is how they are repaired. A
        // voter with a fault looks as if it ran, so the user may not know of the risk.
        let has_fault = view.voters().any(|voter| voter.health.fault().is_some());
        if matches!(step, Step::UpdateUrls(_)) && !(has_fault && is_healthy_target(&view, step)) {
            return Ok(());
        }
        self.note(&verdict, from, how);
        match verdict.answer {
            Answer::Allow | Answer::Warn(_) => Ok(()),
            Answer::Refuse(Reason::Etcd(refusal)) => Err(etcd_error(refusal).with_reason(verdict)),
            Answer::Refuse(_) => Err(api::Error::refused(verdict)),
        }
    }

    fn note(&self, verdict: &Verdict, from: Option<MemberId>, how: &'static str) {
        self.count(Outcome::of(verdict), from);
        let window = if verdict.allowed() { &self.accepted } else { &self.refused };
        let Some(suppressed) = window.lock().line(Instant::now()) else {
            return;
        };
        let forwarded_by = from.map(tracing::field::display);
        if verdict.answer == Answer::Allow {
            tracing::info!(forwarded_by, how, suppressed, "membership: {verdict}");
        } else {
            tracing::warn!(forwarded_by, how, suppressed, "membership: {verdict}");
        }
    }

    /// The leader has changed during the test, or too many forwarded changes wait for one.
    fn note_untested(&self, change: &Change, from: MemberId) {
        self.count(Outcome::Other, Some(from));
        if let Some(suppressed) = self.may_log() {
            let step = step(change);
            tracing::warn!(forwarded_by = %from, suppressed, "membership: {step}: refused, {UNTESTED}");
        }
    }

    fn count(&self, outcome: Outcome, from: Option<MemberId>) {
        self.counts[outcome as usize][usize::from(from.is_some())].fetch_add(1, Ordering::Relaxed);
    }

    /// Like [`LogWindow::line`], for lines that are not about accepted steps.
    fn may_log(&self) -> Option<u64> {
        self.refused.lock().line(Instant::now())
    }
}

const UNTESTED: &str = "the members have not been tested for this change; retry it";

/// The error of a check that needs a recent test of the members.
pub(crate) fn untested() -> api::Error {
    api::Error::refused(UNTESTED)
}

/// Whether the faults that a test may find could change a verdict. They can forbid any step, and
/// they can allow the removal of the member that has one.
fn depends_on_test(view: &View, verdict: &Verdict) -> bool {
    match (verdict.step, &verdict.answer) {
        (Step::UpdateUrls(_), _) => is_healthy_target(view, verdict.step),
        (_, Answer::Allow | Answer::Warn(_)) => true,
        (_, Answer::Refuse(Reason::Etcd(_))) => false,
        (step, Answer::Refuse(_)) => is_healthy_target(view, step),
    }
}

/// Whether a step removes a healthy voter or changes its URLs.
fn is_healthy_target(view: &View, step: Step) -> bool {
    let (Step::Remove(id) | Step::UpdateUrls(id)) = step else {
        return false;
    };
    view.member(id).is_some_and(quorum::Member::is_healthy_voter)
}

/// The role in which a member has made a check, for the log.
const LEADER: &str = "as leader";
const FOLLOWER: &str = "as follower: the leader runs etcd, which does not check connections";

impl Outcome {
    const ALL: [Outcome; 10] = [
        Outcome::Allowed,
        Outcome::Warned,
        Outcome::Etcd,
        Outcome::QuorumLost,
        Outcome::CrashesBecomeFatal,
        Outcome::LearnerUnhealthy,
        Outcome::LearnerNotReady,
        Outcome::ChangeUnapplied,
        Outcome::Expectation,
        Outcome::Other,
    ];

    fn of(verdict: &Verdict) -> Outcome {
        match &verdict.answer {
            Answer::Allow => Outcome::Allowed,
            Answer::Warn(_) => Outcome::Warned,
            Answer::Refuse(reason) => match reason {
                Reason::Etcd(_) => Outcome::Etcd,
                Reason::QuorumLost => Outcome::QuorumLost,
                Reason::CrashesBecomeFatal(_) => Outcome::CrashesBecomeFatal,
                Reason::LearnerUnhealthy(..) => Outcome::LearnerUnhealthy,
                Reason::ChangeUnapplied => Outcome::ChangeUnapplied,
                // Reasons that only exist for steps and policies of the operator.
                _ => Outcome::Other,
            },
        }
    }

    /// The labels `answer` and `reason`.
    fn labels(self) -> (&'static str, &'static str) {
        match self {
            Outcome::Allowed => ("allowed", ""),
            Outcome::Warned => ("warned", ""),
            Outcome::Etcd => ("refused", "etcd"),
            Outcome::QuorumLost => ("refused", "quorum_lost"),
            Outcome::CrashesBecomeFatal => ("refused", "crashes_become_fatal"),
            Outcome::LearnerUnhealthy => ("refused", "learner_unhealthy"),
            Outcome::LearnerNotReady => ("refused", "learner_not_ready"),
            Outcome::ChangeUnapplied => ("refused", "change_unapplied"),
            Outcome::Expectation => ("refused", "expectation"),
            Outcome::Other => ("refused", "other"),
        }
    }
}

/// Returns an error text if the membership is not the expected one.
fn differs(expected: Digest, cluster: &Membership) -> Option<String> {
    let found = Digest::of(cluster.members());
    (found != expected).then(|| format!(
        "the membership is {found}, expected {expected}: it has changed in the meantime; list the members and check the change again"
    ))
}

/// Makes the same check of validity as all members when they apply the change. Raft accepts a
/// change only when all earlier ones are applied, so the result is the same, and invalid changes do
/// not fill the log.
fn valid(change: &ConfChange, cluster: &Membership) -> Result<(), api::Error> {
    membership::Change::decode(change)
        .and_then(|change| cluster.validate(&change))
        .map_err(|error| apply::membership_error(&error))
}

fn step(change: &Change) -> Step {
    let id = |id: &MemberId| quorum::MemberId(id.0);
    match change {
        Change::Add(_) => Step::AddVoter,
        Change::AddLearner(_) => Step::AddLearner,
        Change::Promote(member) => Step::Promote(id(member)),
        Change::Remove(member) => Step::Remove(id(member)),
        Change::Update { id: member, .. } => Step::UpdateUrls(id(member)),
    }
}

fn etcd_error(refusal: quorum::etcd::Refusal) -> api::Error {
    use quorum::etcd::Refusal;
    match refusal {
        Refusal::NotEnoughStarted => api::Error::MemberNotEnoughStarted,
        Refusal::Unhealthy => api::Error::Unhealthy,
        Refusal::LearnerNotReady => api::Error::LearnerNotReady,
        Refusal::NotALearner => api::Error::MemberNotLearner,
        Refusal::MemberNotFound => api::Error::MemberNotFound,
        Refusal::BadLeaderTransferee => api::Error::BadLeaderTransferee,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_outcome_has_its_own_labels_and_count() {
        let mut seen = std::collections::BTreeSet::new();
        for (at, outcome) in Outcome::ALL.into_iter().enumerate() {
            assert_eq!(outcome as usize, at);
            assert!(seen.insert(outcome.labels()), "{:?}", outcome.labels());
        }
    }

    /// Raft returns the error of the check as a text, from which the same error must be read.
    #[test]
    fn errors_keep_their_code_on_their_way_through_raft() {
        use quorum::etcd::Refusal;
        let mut errors: Vec<api::Error> = [
            Refusal::NotEnoughStarted,
            Refusal::Unhealthy,
            Refusal::LearnerNotReady,
            Refusal::NotALearner,
            Refusal::MemberNotFound,
        ]
        .map(etcd_error)
        .to_vec();
        errors.push(api::Error::refused("promote 1: refused"));
        errors.push(untested());
        errors.push(etcd_error(Refusal::Unhealthy).with_reason("add a voter: refused"));
        for error in errors {
            assert_eq!(api::Error::from_lines(&error.to_lines()), error);
        }
    }
}
