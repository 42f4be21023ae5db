//! Invariants of every plan, checked independently of how the plan was made.

mod migration;
mod steering;

use std::fmt::{Display, Formatter};

use quorum::Cause;

use crate::{
    Action, AlarmKind, Budget, ClusterMember, MemberId, MemberObject, Membership, Observed,
    OperationKind, Plan, Pod, PodFacts, PodPhase, Policy, Probe, Retention, Role, Start, Stop,
    Volume, VolumePhase, Why,
};

/// An invariant that a plan violates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub invariant: &'static str,
    /// The action that was planned.
    pub action: String,
}

impl Display for Violation {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.action, self.invariant)
    }
}

impl std::error::Error for Violation {}

/// Returns an error for a plan that violates an invariant. The check shares only types with the
/// planner: it uses neither `Facts` nor the crate `quorum`, so an error in one of them is found
/// here.
///
/// # Errors
///
/// The first invariant that is violated.
pub fn check(observed: &Observed, policy: &Policy, plan: &Plan) -> Result<(), Violation> {
    let Some(action) = &plan.action else {
        return Ok(());
    };
    let safety = SafetyCheck { observed, policy, membership: observed.membership.as_ref() };
    let checked = safety
        .allowed_now(action)
        .and_then(|()| safety.recorded_operation(action))
        .and_then(|()| safety.migration(action))
        .and_then(|()| safety.membership(action))
        .and_then(|()| safety.pods(action))
        .and_then(|()| safety.requests(action))
        .and_then(|()| safety.rollout(action))
        .and_then(|()| safety.planned_move(action))
        .and_then(|()| safety.data(action))
        .and_then(|()| safety.records(action));
    checked.map_err(|invariant| Violation { invariant, action: action.to_string() })
}

/// The first violated invariant is the error.
type Checked = Result<(), &'static str>;

fn require(holds: bool, invariant: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(invariant) }
}

fn reports_damage(object: &MemberObject) -> bool {
    matches!(&object.probe, Probe::Answered(a) if a.errors.iter().any(|e| e.cause == Cause::Damaged))
}

struct SafetyCheck<'a> {
    observed: &'a Observed,
    policy: &'a Policy,
    membership: Option<&'a Membership>,
}

impl SafetyCheck<'_> {
    // ---- counting

    fn object(&self, name: &str) -> Option<&MemberObject> {
        self.observed.members.iter().find(|m| m.name == name)
    }

    fn member_of(&self, object: &MemberObject) -> Option<&ClusterMember> {
        let membership = self.membership?;
        membership.members.iter().find(|m| m.peer_urls.contains(&object.peer_url))
    }

    /// It serves, and its Pod is not being deleted.
    fn healthy(&self, member: &ClusterMember) -> bool {
        !self.is_terminating(member) && !self.is_scaled_away(member) && self.serves(member)
    }

    fn is_terminating(&self, member: &ClusterMember) -> bool {
        self.observed.members.iter().any(|o| {
            member.peer_urls.contains(&o.peer_url)
                && matches!(&o.pod, Pod::Present(pod) if pod.phase == PodPhase::Terminating)
        })
    }

    fn probe(&self, member: &ClusterMember) -> Option<&Probe> {
        let mut objects = self.observed.members.iter();
        match objects.find(|o| member.peer_urls.contains(&o.peer_url)) {
            Some(object) => Some(&object.probe),
            None => self.observed.migration.as_ref()?.probe(member.id),
        }
    }

    fn serves(&self, member: &ClusterMember) -> bool {
        let Some(membership) = self.membership else {
            return false;
        };
        let corrupt =
            membership.alarms.iter().any(|a| a.member == member.id && a.kind == AlarmKind::Corrupt);
        let answer = self.probe(member).and_then(|probe| match probe {
            Probe::Answered(answer) => Some(answer),
            _ => None,
        });
        let good = answer.is_some_and(|a| {
            a.id == member.id
                && a.cluster_id == membership.cluster_id
                && a.good_since_ms
                    .is_some_and(|t| self.observed.now_ms >= t + self.policy.min_healthy_ms)
        });
        good && !corrupt && !member.name.is_empty()
    }

    fn voters(&self) -> Vec<&ClusterMember> {
        let members = self.membership.map_or(&[][..], |membership| &membership.members);
        members.iter().filter(|m| m.role == Role::Voter).collect()
    }

    fn last_voters(&self) -> usize {
        self.observed.members.iter().filter(|m| m.last_role == Some(Role::Voter)).count()
    }

    fn healthy_voters(&self) -> usize {
        self.voters().iter().filter(|m| self.healthy(m)).count()
    }

    /// The voters that the replacement of another member may rely on: the healthy ones, and next to
    /// one of those the ones that follow the leader and report nothing but damage.
    fn working_voters(&self, but: Option<MemberId>) -> usize {
        let healthy = self.healthy_voters();
        let mut damaged = self.voters();
        damaged.retain(|m| healthy > 0 && Some(m.id) != but && self.is_only_damaged(m));
        healthy + damaged.len()
    }

    fn is_only_damaged(&self, member: &ClusterMember) -> bool {
        let (Some(membership), Some(Probe::Answered(answer))) =
            (self.membership, self.probe(member))
        else {
            return false;
        };
        let faults: Vec<_> = answer.errors.iter().filter(|error| error.is_fault()).collect();
        !faults.is_empty()
            && faults.iter().all(|fault| matches!(fault.cause, Cause::Damaged | Cause::Diverged))
            && answer.id == member.id
            && answer.cluster_id == membership.cluster_id
            && answer.leader == Some(membership.leader)
            && !self.is_terminating(member)
            && !self.healthy(member)
    }

    fn is_healthy_voter(&self, object: &MemberObject) -> bool {
        self.member_of(object).is_some_and(|m| m.role == Role::Voter && self.healthy(m))
    }

    /// For longer than a short interruption.
    fn long_unhealthy(&self, member: &ClusterMember) -> bool {
        let since = match self.probe(member) {
            Some(Probe::Silent { .. }) if self.is_scaled_away(member) => return true,
            Some(Probe::Silent { failed_since_ms, .. }) => Some(*failed_since_ms),
            Some(Probe::Answered(answer)) => answer.bad_since_ms,
            Some(Probe::Unknown) | None => None,
        };
        let long = since.is_some_and(|t| self.observed.now_ms >= t + self.policy.min_healthy_ms);
        let corrupt = self.membership.is_some_and(|membership| {
            membership.alarms.iter().any(|a| a.member == member.id && a.kind == AlarmKind::Corrupt)
        });
        long || corrupt
    }

    fn kind(&self) -> Option<&OperationKind> {
        self.observed.recorded.operation.as_ref().map(|o| &o.kind)
    }

    fn is_deleted(&self) -> bool {
        self.observed.desired.deletion_requested && !self.observed.desired.deletion_protection
    }

    fn target_replicas(&self) -> usize {
        let target = self.observed.recorded.target.as_ref();
        target.map_or(0, |t| t.replicas as usize)
    }

    // ---- the invariants

    /// Situations in which no action, or almost none, is allowed.
    fn allowed_now(&self, action: &Action) -> Checked {
        require(!self.observed.desired.paused, "a paused cluster is not changed")?;
        if self.is_deleted() {
            return require(
                !self.observed.desired.orphans || *action == Action::ReleaseCluster,
                "a deletion that orphans changes no member, Pod or volume",
            );
        }
        if let Some(recorded) = self.observed.recorded.cluster_id {
            let other =
                self.membership.is_some_and(|l| l.cluster_id != recorded)
                    || self.observed.members.iter().any(
                        |m| matches!(&m.probe, Probe::Answered(a) if a.cluster_id != recorded),
                    );
            require(!other, "no action is taken while a member reports another cluster ID")?;
        }
        let harmless = matches!(
            action,
            Action::EnsurePod { .. }
                | Action::EnsureVolume { .. }
                | Action::GrowVolume { .. }
                | Action::EnsureMemberObject { .. }
                | Action::LabelPod { .. }
                | Action::RecordTarget(_)
                | Action::RecordClusterId(_)
                | Action::StartCheck
                | Action::DeleteCheck
                | Action::RouteService { .. }
                | Action::DeletePod {
                    why: Why::CannotStart
                        | Why::OutdatedWithoutQuorum
                        | Why::Ended
                        | Why::JoinsAnOldMembership,
                    ..
                }
        );
        let unknown_member = self.membership.is_some_and(|membership| {
            membership.members.iter().any(|member| {
                member.number.is_none()
                    && !self.is_etcd(member)
                    && !self.observed.members.iter().any(|o| member.peer_urls.contains(&o.peer_url))
            })
        });
        require(
            !unknown_member
                || harmless
                || self.target_replicas() == 0
                || self.recovers()
                || self.may_ignore_unknown_members(action),
            "members are not changed while there is an unknown member",
        )?;
        if self.membership.is_none() {
            let allowed = harmless
                || self.target_replicas() == 0
                || self.recovers()
                || matches!(action, Action::DeletePod { why: Why::VolumeGrows, .. })
                || self.observed.recorded.cluster_id.is_none()
                || matches!(action, Action::UpdateBudget { min_available: Some(min) } if *min as usize >= self.last_voters())
                || matches!(
                    action,
                    Action::RecordOperation { operation, .. }
                        if matches!(
                            operation.kind,
                            OperationKind::RecoverQuorum { .. } | OperationKind::Adopt { .. }
                        )
                );
            require(allowed, "without a quorum, only members that have their volume are started")?;
        }
        Ok(())
    }

    fn recovers(&self) -> bool {
        matches!(self.kind(), Some(OperationKind::RecoverQuorum { .. }))
    }

    /// Membership changes belong to the recorded operation.
    fn recorded_operation(&self, action: &Action) -> Checked {
        let joining = |name: &str| self.kind().is_some_and(|kind| kind.joining().contains(&name));
        let leaving = |name: &str| self.kind().and_then(OperationKind::leaving) == Some(name);
        match action {
            _ if self.changed_etcd(action).is_some() => Ok(()),
            Action::MemberAddLearner { name, .. } | Action::MemberPromote { name, .. } => {
                require(joining(name), "a joining member is part of the recorded operation")
            }
            Action::MemberRemove { name, .. } => require(
                leaving(name) || joining(name),
                "a removed member is part of the recorded operation",
            ),
            _ => Ok(()),
        }
    }

    /// The arithmetic of the quorum.
    fn membership(&self, action: &Action) -> Checked {
        let (name, id, expected) = match action {
            Action::MemberAddLearner { name, expected, .. } => (name, None, expected),
            Action::MemberPromote { name, id, expected }
            | Action::MemberRemove { name, id, expected } => (name, Some(*id), expected),
            Action::MemberUpdate { name, id, expected, .. } => {
                return self.peer_url(name, *id, expected);
            }
            Action::MoveLeader { from, to } => return self.leader(*from, *to),
            _ => return Ok(()),
        };
        let Some(membership) = self.membership else {
            return Err("the membership is changed only if it could be read");
        };
        require(
            *expected == membership.digest,
            "a membership change has the digest of the observed membership",
        )?;
        let etcd = self.changed_etcd(action);
        let url = match (etcd, self.object(name)) {
            (Some(etcd), _) => &etcd.peer_url,
            (None, Some(object)) => &object.peer_url,
            (None, None) => return Err("a member that joins or leaves has a member object"),
        };
        let member = membership.members.iter().find(|m| m.peer_urls.contains(url));
        // The budget selects only Pods of the operator.
        let budget_covers = |voters| etcd.map_or_else(|| self.budget_covers(voters), |_| Ok(()));
        require(member.map(|m| m.id) == id, "the ID is that of the member")?;
        let voters = self.voters().len();
        let healthy = self.working_voters(id);
        match (action, member) {
            (Action::MemberAddLearner { .. }, None) => {
                let learners = membership.members.len() - voters;
                require(healthy * 2 > voters, "a learner is added only while a quorum is healthy")?;
                require(
                    learners == 0 || (voters == 1 && learners == 1),
                    "one learner at a time, two only with a single voter",
                )
            }
            (Action::MemberPromote { .. }, Some(learner)) => {
                require(learner.role == Role::Learner, "only a learner is promoted")?;
                require(self.healthy(learner), "a learner is healthy before its promotion")?;
                require((healthy + 1) * 2 > voters + 1, "a quorum is healthy after a promotion")?;
                // The loss of the learner was harmless. Next to an unhealthy voter it has to stay
                // so.
                require(
                    healthy == voters || healthy * 2 > voters + 1,
                    "while a voter is unhealthy, a promotion makes no further crash fatal",
                )?;
                budget_covers(voters + 1)
            }
            (Action::MemberRemove { .. }, Some(leaver)) if leaver.role == Role::Learner => {
                require(healthy * 2 > voters, "a learner is removed only while a quorum is healthy")
            }
            (Action::MemberRemove { .. }, Some(leaver)) => {
                require(voters > 1, "the last voter is not removed")?;
                budget_covers(voters)?;
                if self.serves(leaver) {
                    let others = self.healthy_voters() - usize::from(self.healthy(leaver));
                    require(
                        others == voters - 1,
                        "a healthy voter is removed only while all others are healthy",
                    )?;
                    require(
                        leaver.id != membership.leader,
                        "a healthy leader transfers its leadership before its removal",
                    )
                } else {
                    require(
                        self.long_unhealthy(leaver),
                        "a voter is not removed after a short interruption",
                    )?;
                    require(healthy * 2 > voters - 1, "a quorum is healthy after a removal")?;
                    let tolerated = (healthy - 1) * 2 > voters;
                    let still = (healthy - 1) * 2 > voters - 1;
                    require(!tolerated || still, "a removal makes no further crash fatal")
                }
            }
            _ => Err("only a non-member is added, and only a member is promoted or removed"),
        }
    }

    /// The other members connect again when a peer URL changes.
    fn peer_url(&self, name: &str, id: MemberId, expected: &str) -> Checked {
        let digest = self.membership.map(|membership| &*membership.digest);
        require(
            digest == Some(expected),
            "a membership change has the digest of the observed membership",
        )?;
        let member = self.object(name).and_then(|object| self.member_of(object));
        require(member.map(|member| member.id) == Some(id), "the ID is that of the member")?;
        require(
            self.healthy_voters() == self.voters().len(),
            "a peer URL is changed only while all voters are healthy",
        )
    }

    fn budget_covers(&self, voters: usize) -> Checked {
        let needed = voters / 2 + 1;
        let holds = match self.observed.budget {
            Budget::Present(min) => min as usize >= needed || self.policy.evict_with_outage,
            Budget::Absent | Budget::Unknown => !self.policy.budget,
        };
        let refused = self.observed.failed.iter();
        let refused = refused.map(|failed| &failed.action);
        let refused = refused.filter(|action| matches!(action, Action::UpdateBudget { .. }));
        require(
            holds || !self.policy.budget || refused.count() > 0,
            "the disruption budget is updated before the membership changes, unless that fails",
        )
    }

    fn leader(&self, from: MemberId, to: MemberId) -> Checked {
        let Some(membership) = self.membership else {
            return Err("the leadership is transferred only if there is a leader");
        };
        require(
            membership.leader == from && from != to,
            "the leadership is transferred from the leader to another member",
        )?;
        let successor = membership.members.iter().find(|m| m.id == to);
        require(
            successor.is_some_and(|m| m.role == Role::Voter && self.healthy(m)),
            "the new leader is a healthy voter",
        )
    }

    /// Which Pods may be deleted and created.
    fn pods(&self, action: &Action) -> Checked {
        match action {
            Action::DeletePod { name, uid, why } => {
                let Some(object) = self.object(name) else {
                    return Err("a deleted Pod has a member object");
                };
                let Pod::Present(pod) = &object.pod else {
                    return Err("a deleted Pod was observed");
                };
                require(pod.uid == *uid, "a deleted Pod has the observed UID")?;
                self.stop(object, pod, *why)
            }
            Action::EnsurePod { name, start, revision, .. } => {
                let Some(object) = self.object(name) else {
                    return Err("a created Pod has a member object");
                };
                require(object.pod == Pod::Absent, "one Pod per member")?;
                require(
                    object.revision == *revision,
                    "a Pod has the revision of its member object",
                )?;
                let desired = &self.observed.desired;
                require(
                    self.target_replicas() > 0 || desired.replicas > 0,
                    "no Pod is created in a hibernated cluster",
                )?;
                require(
                    matches!(&object.volume, Volume::Present(v) if !matches!(v.phase, VolumePhase::Lost | VolumePhase::Terminating)),
                    "a Pod is created only if its volume exists",
                )?;
                self.start(object, *start)
            }
            _ => Ok(()),
        }
    }

    fn stop(&self, object: &MemberObject, pod: &PodFacts, why: Why) -> Checked {
        let ends =
            matches!(&object.volume, Volume::Present(v) if v.phase == VolumePhase::Terminating);
        let votes = match self.membership {
            Some(_) => self.member_of(object).is_some_and(|m| m.role == Role::Voter),
            None => self.may_vote(object),
        };
        if ends && votes {
            let may_go = match why {
                Why::Removed => true,
                Why::Abandoned => match self.kind() {
                    Some(OperationKind::RecoverQuorum { survivor, .. }) => {
                        self.object(survivor).is_some_and(|m| m.data_intact)
                    }
                    _ => false,
                },
                Why::ClusterDeleted => {
                    self.observed.desired.retention == Retention::Delete
                        || self.volumes_are_a_quorum()
                }
                Why::Hibernates => self.volumes_are_a_quorum(),
                _ => false,
            };
            require(
                may_go,
                "a Pod is not deleted while its volume claim is being deleted and its data is \
                 needed",
            )?;
        }
        let restarts = matches!(
            why,
            Why::Outdated
                | Why::Requested
                | Why::Stopped
                | Why::OutdatedWithoutQuorum
                | Why::Begun
                | Why::Recovers
        );
        require(
            !(restarts && self.observed.desired.storage.ephemeral),
            "a member with an ephemeral volume is not restarted",
        )?;
        match why {
            Why::Stopped => {
                require(
                    object.stop == Stop::Accepted,
                    "a stop is accepted before its Pod is deleted",
                )?;
                self.may_stay_down(object)
            }
            Why::Reserved => require(
                pod.start == Start::Reserve
                    && self.membership.is_some()
                    && self.member_of(object).is_none(),
                "a reservation ends before its member is added",
            ),
            Why::Outdated
            | Why::Requested
            | Why::VolumeGrows
            | Why::CannotStart
            | Why::Ended
            | Why::JoinsAnOldMembership => {
                let serves =
                    matches!(&object.probe, Probe::Answered(a) if a.good_since_ms.is_some());
                let down = matches!(
                    pod.phase,
                    PodPhase::CrashLooping { .. } | PodPhase::Pending(_) | PodPhase::Ended
                );
                let begun = pod.start == Start::Recover && self.membership.is_none();
                let recorded =
                    matches!(self.kind(), Some(OperationKind::RecoverQuorum { begun: true, .. }));
                require(
                    !begun || recorded,
                    "a Pod that may have started a recovery is deleted only if that is recorded",
                )?;
                require(
                    why != Why::VolumeGrows || down || self.membership.is_some(),
                    "without a quorum, no running member is stopped for its volume",
                )?;
                require(
                    down || !reports_damage(object),
                    "a member that reports damage is not restarted",
                )?;
                let loads = pod.loading_since_ms.is_some()
                    && !pod.node_silent
                    && !matches!(object.probe, Probe::Answered(_));
                require(down || !loads, "a member that may be repairing itself is not restarted")?;
                if !self.is_healthy_voter(object) {
                    require(
                        down || !serves,
                        "a member that serves but does not count as a healthy voter is not stopped",
                    )?;
                    let answers = matches!(object.probe, Probe::Answered(_));
                    let has_stopped = pod.phase == PodPhase::Ended || down && !answers;
                    return require(
                        !votes
                            || has_stopped && !pod.node_silent
                            || self.unhealthy_voter_may_stop(),
                        "a voter that may run is stopped only if the others are a healthy quorum",
                    );
                }
                require(
                    matches!(why, Why::Outdated | Why::VolumeGrows | Why::Requested),
                    "a healthy voter is restarted only for a new revision, a larger volume or a user",
                )?;
                let recorded = matches!(self.kind(), Some(OperationKind::RollMember { member } | OperationKind::RestartMember { member } | OperationKind::GrowOffline { member }) if *member == object.name);
                require(recorded, "the restart of a healthy voter is the recorded operation")?;
                let voters = self.voters().len();
                let healthy = self.healthy_voters();
                if voters <= 2 {
                    return require(
                        self.policy.accept_outage,
                        "with one or two voters, a restart requires acceptOutage",
                    );
                }
                require((healthy - 1) * 2 > voters, "a quorum is healthy during a restart")?;
                let leads =
                    self.membership.map(|l| l.leader) == self.member_of(object).map(|m| m.id);
                require(!leads, "a leader transfers its leadership before its restart")
            }
            Why::OutdatedWithoutQuorum => {
                let is_ready = |m: &MemberObject| matches!(&m.pod, Pod::Present(pod) if pod.phase == PodPhase::Running { ready: true });
                let is_allowed = match self.kind() {
                    Some(OperationKind::Adopt { .. }) => {
                        !self.observed.members.iter().any(is_ready)
                    }
                    Some(OperationKind::RollMember { member }) => {
                        let mut members = self.observed.members.iter();
                        *member == object.name
                            && self.policy.accept_outage
                            && members.all(|m| m.name == *member || !self.may_vote(m))
                    }
                    _ => false,
                };
                require(
                    self.membership.is_none() && is_allowed,
                    "without a quorum, a running member is restarted only in an adoption without a \
                     ready Pod, or as the only voter with acceptOutage",
                )
            }
            Why::Begun => {
                require(
                    pod.start == Start::New && self.observed.recorded.cluster_id.is_some(),
                    "only a Pod that starts with `new` is replaced after the bootstrap",
                )?;
                require(
                    matches!(self.kind(), Some(OperationKind::Bootstrap { member }) if *member == object.name),
                    "the Pod of the first member is replaced as part of the bootstrap",
                )
            }
            Why::Removed => require(
                self.membership.is_some() && self.member_of(object).is_none(),
                "a Pod is deleted only after its member was removed",
            ),
            Why::Hibernates => require(
                self.target_replicas() == 0 && self.observed.desired.replicas == 0,
                "the cluster hibernates only if the spec requires it",
            ),
            Why::ClusterDeleted => require(
                self.is_deleted(),
                "the cluster's Pods are deleted only if its deletion was requested",
            ),
            Why::Abandoned | Why::Recovers => {
                let Some(OperationKind::RecoverQuorum { survivor, .. }) = self.kind() else {
                    return Err("a recovery is the recorded operation");
                };
                let is_survivor = *survivor == object.name;
                require(
                    is_survivor == (why == Why::Recovers),
                    "a recovery restarts the survivor and stops the other members",
                )?;
                require(
                    is_survivor || self.membership.is_none(),
                    "a recovery stops no member while there is a quorum",
                )
            }
        }
    }

    /// The healthy voters are a quorum, or no quorum can spare a voter and that outage is accepted.
    fn unhealthy_voter_may_stop(&self) -> bool {
        let voters = self.voters().len();
        self.healthy_voters() * 2 > voters || matches!(voters, 1 | 2) && self.policy.accept_outage
    }

    /// Without a membership: it was a voter, or it is the first member and may have bootstrapped
    /// the cluster.
    fn may_vote(&self, object: &MemberObject) -> bool {
        let has_run = matches!(
            &object.pod,
            Pod::Present(pod) if !matches!(pod.phase, PodPhase::Pending(_) | PodPhase::Terminating)
        );
        let begins = self.observed.recorded.cluster_id.is_none() && object.seed;
        object.last_role == Some(Role::Voter) || begins && has_run
    }

    /// Without any Pod, the volumes that hold their data are still those of a quorum.
    fn volumes_are_a_quorum(&self) -> bool {
        let votes = |m: &&MemberObject| match self.membership {
            Some(_) => self.member_of(m).is_some_and(|m| m.role == Role::Voter),
            None => self.may_vote(m),
        };
        let voters: Vec<_> = self.observed.members.iter().filter(votes).collect();
        let stays = |m: &&&MemberObject| {
            let Volume::Present(volume) = &m.volume else {
                return false;
            };
            let fails = match &m.pod {
                Pod::Present(pod) => match pod.phase {
                    PodPhase::CrashLooping { .. } => true,
                    PodPhase::Running { .. } => !matches!(m.probe, Probe::Answered(_)),
                    _ => false,
                },
                Pod::Absent | Pod::Unknown => false,
            };
            let proven = m.data_intact || self.member_of(m).is_some_and(|m| self.serves(m));
            let stays = matches!(volume.phase, VolumePhase::Bound | VolumePhase::NoNodeNow);
            stays && proven && !fails && !reports_damage(m)
        };
        voters.iter().filter(stays).count() * 2 > voters.len()
    }

    fn start(&self, object: &MemberObject, start: Start) -> Checked {
        let others = || self.observed.members.iter().filter(|m| m.name != object.name);
        match start {
            Start::New => {
                let recorded = &self.observed.recorded;
                require(
                    recorded.cluster_id.is_none() && object.seed && self.membership.is_none(),
                    "a cluster is bootstrapped once",
                )?;
                let members = &self.observed.members;
                require(
                    members.iter().all(|m| m.last_role.is_none()),
                    "a cluster that had members is not bootstrapped again",
                )?;
                // The members' statuses may have been lost, and with them their roles.
                require(
                    others().count() == 0,
                    "a cluster is not bootstrapped while other members exist",
                )?;
                let kept = &self.observed.kept_volumes;
                require(
                    kept.iter().flatten().all(|volume| {
                        volume.released
                            || self.observed.desired.restores && volume.number < object.number
                    }),
                    "a cluster is not bootstrapped while volumes with data exist",
                )?;
                require(
                    self.observed.kept_pods.as_ref().is_some_and(Vec::is_empty),
                    "a cluster is not bootstrapped while Pods without a member may exist",
                )
            }
            Start::Existing => Ok(()),
            Start::Reserve => require(
                matches!(self.kind(), Some(OperationKind::ReplaceMember { new, .. }) if *new == object.name)
                    && self.membership.is_some()
                    && self.member_of(object).is_none(),
                "only a successor that has not been added reserves a node",
            ),
            Start::Recover => {
                let named = matches!(
                    self.kind(),
                    Some(OperationKind::RecoverQuorum { survivor, begun: true, recovered: false, .. })
                        if *survivor == object.name
                );
                require(
                    named && self.membership.is_none(),
                    "a recovery is the recorded operation",
                )?;
                require(
                    others().all(|m| match &m.pod {
                        Pod::Absent => true,
                        Pod::Present(pod) => pod.node_silent,
                        Pod::Unknown => false,
                    }),
                    "the other members have stopped before the survivor starts alone",
                )
            }
        }
    }

    /// Volumes and member objects.
    fn data(&self, action: &Action) -> Checked {
        let gone = |name: &str| {
            self.is_deleted()
                || self.membership.is_some()
                    && self.object(name).is_some_and(|o| self.member_of(o).is_none())
        };
        let own = |name: &str| {
            let volume = self.object(name).map(|object| &object.volume);
            matches!(volume, Some(Volume::Present(v)) if v.cluster_uid == self.observed.desired.uid)
        };
        match action {
            Action::DeleteVolume { name, .. } => {
                require(gone(name), "a volume is deleted only after its member was removed")?;
                require(own(name), "a volume of another cluster is not deleted")?;
                let volume = self.object(name).map(|object| &object.volume);
                require(
                    !matches!(volume, Some(Volume::Present(v)) if v.recreated),
                    "a claim that a user has created again is not deleted",
                )?;
                let deletes = self.observed.desired.retention == Retention::Delete;
                require(
                    deletes || self.is_needless_successor(name),
                    "a volume is deleted only if its retention is Delete, or it is a needless copy",
                )
            }
            Action::ReleaseVolume { name, .. } => {
                require(gone(name), "a volume is released only after its member was removed")?;
                require(own(name), "a volume of another cluster is not changed")
            }
            Action::DeleteMemberObject { name, .. } => {
                require(
                    gone(name),
                    "a member object is deleted only after its member was removed",
                )?;
                let joins = self.kind().is_some_and(|kind| kind.joining().contains(&name.as_str()));
                require(
                    !joins || self.is_deleted(),
                    "the object of a joining member is not deleted",
                )
            }
            Action::ReleaseCluster => require(
                self.is_deleted()
                    && (self.observed.members.is_empty() || self.observed.desired.orphans),
                "the cluster's finalizer is removed only after all member objects are deleted",
            ),
            Action::EnsureVolume { name } => {
                let Some(object) = self.object(name) else {
                    return Err("a volume has a member object");
                };
                require(object.volume == Volume::Absent, "one volume per member")?;
                let started = self.member_of(object).is_some_and(|m| !m.name.is_empty());
                require(
                    !started && object.last_role != Some(Role::Voter),
                    "a member that had data never starts on an empty volume",
                )
            }
            Action::EnsureMemberObject { name, number, .. } => {
                let mut kept = self.observed.kept_volumes.iter().flatten();
                let kept = kept.find(|v| v.member == *name);
                let adopts = matches!(
                    (self.kind(), kept),
                    (Some(OperationKind::Adopt { cluster_uid }), Some(v)) if v.cluster_uid == *cluster_uid
                );
                let lives = self.membership.is_some_and(|membership| {
                    membership.members.iter().any(|m| m.number == Some(*number))
                });
                require(
                    self.object(name).is_some() || kept.is_none() || adopts || lives,
                    "a new member never gets an old volume",
                )
            }
            Action::Disarm { member, kind: AlarmKind::Corrupt } => require(
                member.0 != 0
                    && self.membership.is_some_and(|l| l.members.iter().all(|m| m.id != *member)),
                "a corrupt member is replaced before its alarm is disarmed",
            ),
            _ => Ok(()),
        }
    }

    /// Records in the status.
    fn records(&self, action: &Action) -> Checked {
        let recorded = &self.observed.recorded;
        match action {
            Action::RecordClusterId(_) => {
                require(recorded.cluster_id.is_none(), "the cluster ID is recorded once")
            }
            Action::RecordTarget(target) => {
                let ran = self.observed.members.iter().filter_map(|m| m.last_version);
                require(
                    ran.min().is_none_or(|oldest| target.version >= oldest),
                    "the target version is not older than the versions that all members have run",
                )
            }
            Action::RecordOperation { operation, member_number_next, .. } => {
                let begins = matches!(
                    operation.kind,
                    OperationKind::Bootstrap { .. } | OperationKind::Adopt { .. }
                );
                require(
                    !begins || self.observed.kept_volumes.is_some(),
                    "a cluster is not bootstrapped before its volume claims could be read",
                )?;
                require(
                    *member_number_next >= recorded.member_number_next,
                    "member numbers only increase",
                )?;
                let follows = match (self.kind(), &operation.kind) {
                    (None, _) | (_, OperationKind::RecoverQuorum { .. }) => true,
                    // The volumes that the operation was about are gone.
                    (_, OperationKind::Adopt { .. }) => self.membership.is_none(),
                    // A voter failed while this member joined, and is removed first.
                    (Some(old), OperationKind::ReplaceMember { new, .. }) => {
                        old.joining() == [new.as_str()]
                    }
                    _ => false,
                };
                require(follows, "one operation at a time")
            }
            Action::UpdateBudget { min_available: Some(min) } => {
                let voters = self.voters().len();
                let lifted = self.policy.evict_with_outage && voters <= 2;
                require(
                    lifted || *min as usize > voters / 2,
                    "the disruption budget protects a quorum",
                )
            }
            Action::UpdateBudget { min_available: None } => require(
                !self.policy.budget || self.target_replicas() == 0,
                "a running cluster has a disruption budget",
            ),
            _ => Ok(()),
        }
    }
}
