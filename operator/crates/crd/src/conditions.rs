//! Conditions, as `kubectl wait` and kstatus expect them.
//!
//! kstatus uses `observedGeneration` and the conditions Ready, Reconciling and Stalled. By its
//! convention, the last two are present only while they are true. Types and reasons are part of the
//! API, because users define alerts for them. They are therefore enumerated here.

use crate::{Condition, Time};

macro_rules! names {
    ($(#[$type_doc:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident,)* }) => {
        $(#[$type_doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name { $($(#[$doc])* $variant,)* }

        impl $name {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name in the API.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => stringify!($variant),)* }
            }
        }
    };
}

names! {
    /// The type of a condition.
    ConditionType {
        /// The cluster matches its spec or is paused, and all voters are healthy or hibernated.
        Ready,
        /// There is a quorum, so clients can write.
        Available,
        /// A change is in progress.
        Progressing,
        /// A voter is unhealthy or an alarm is active. The cluster may still serve clients.
        Degraded,
        /// More voters are healthy than a quorum needs. False if the loss of one more is fatal.
        QuorumHealthy,
        /// No member is being added or removed, and there is no unknown one.
        MembershipStable,
        /// Every member runs the version and the revision of the spec.
        VersionCurrent,
        /// The PodDisruptionBudget allows the eviction of a voter.
        Evictable,
        /// The NetworkPolicy of the cluster admits only some clients.
        ClientsRestricted,
        /// Only present while true: the cluster does not match its spec yet.
        Reconciling,
        /// Only present while true: a user has to act.
        Stalled,
        /// Only present while true: the cluster is protected from a requested deletion.
        DeletionBlocked,
        /// Only present while true: a member reports another cluster ID than the recorded one.
        ClusterIDMismatch,
        /// Only present while true: a member has raised the NOSPACE or CORRUPT alarm.
        AlarmRaised,
    }
}

impl ConditionType {
    /// Whether the condition is present only while it is true.
    pub(crate) fn abnormal(self) -> bool {
        matches!(
            self,
            Self::Reconciling
                | Self::Stalled
                | Self::DeletionBlocked
                | Self::ClusterIDMismatch
                | Self::AlarmRaised
        )
    }
}

names! {
    /// The reason of a condition, of an entry in `status.waiting`, or of an Event.
    Reason {
        /// The cluster matches its spec, and all voters are healthy.
        QuorumHealthy,
        /// No voter is unhealthy.
        AllHealthy,
        /// There is a quorum.
        QuorumAvailable,
        /// There is no quorum. The operator waits until a user names the survivor.
        QuorumLost,
        /// The operator has stopped members, for hibernation or for a restart, and they are
        /// starting again.
        Starting,
        /// The quorum survives the loss of one more voter.
        CrashTolerated,
        /// The loss of one more voter would lose the quorum.
        NoCrashTolerated,
        /// A voter is not healthy.
        VoterUnhealthy,
        /// An operation is in progress.
        Working,
        /// No operation is in progress.
        Idle,
        /// The cluster has had no quorum yet.
        Bootstrapping,
        /// `spec.replicas` is 0, and no Pod runs.
        Hibernated,
        /// No action by a user is needed.
        NotStalled,
        /// `spec.paused` is true.
        Paused,
        /// The deletion of the cluster was requested, and `spec.deletionProtection` is true.
        DeletionProtected,
        /// Pods of the deleted cluster are terminating.
        PodsLeaving,
        /// An object could not be read, and no action that depends on it is taken.
        Unreadable,
        /// A member reports another cluster ID than the recorded one.
        ClusterIDMismatch,
        /// There is a member that the operator did not add. It never removes it.
        UnknownMember,
        /// Enough voters answer, but there is no leader.
        NoLeader,
        /// Enough voters answer, but no write commits, as in an outage of the storage.
        NothingCommits,
        /// Too few voters run, but enough have their data.
        QuorumNotRunning,
        /// The operator reaches no member, but the Pods of a quorum are ready.
        QuorumUnreachable,
        /// A member's Pod is ready, but the member does not answer the operator.
        MemberUnreachable,
        /// A user's recovery request is rejected.
        RecoveryRefused,
        /// Members that could form a quorum without the survivor may return.
        OthersMayDecide,
        /// A step could cost the quorum.
        QuorumUnsafe,
        /// A member's Pod is starting.
        MemberStarting,
        /// A member's Pod cannot start.
        MemberCannotStart,
        /// A member reports that its disk hangs, is full or is slow.
        DiskFailing,
        /// A member reports another fault, such as that it is cut off or falls behind.
        MemberUnhealthy,
        /// A member reports something that may become a fault, such as a throttled CPU.
        MemberWarning,
        /// A member is healthy, but another container of its Pod is not ready.
        SidecarNotReady,
        /// A member is healthy, but Kubernetes does not report its Pod as ready.
        PodNotReady,
        /// A member has not been healthy for long enough yet.
        MemberSettling,
        /// A Pod is being deleted.
        PodTerminating,
        /// A member's node does not report.
        NodeSilent,
        /// A learner is receiving the log.
        LearnerCatchingUp,
        /// A failed member will be replaced if it stays unhealthy.
        ReplacementDue,
        /// The only node that can use a member's volume is cordoned or being removed.
        NodeLeaving,
        /// A member is not restarted, because it could not start again on its cordoned node.
        NodeCordoned,
        /// No node accepts the successor of a member.
        NoSpareNode,
        /// A node or zone has more voters than spec.placement.spread allows.
        SpreadNotMet,
        /// A user has stopped a member.
        MemberStopped,
        /// A request to restart or stop a member, or to move the leader, is refused.
        RequestRefused,
        /// One member runs the new revision, and the others get it after an approval.
        RolloutHalted,
        /// An upgrade was reverted after a member had run the newer version.
        NewerMember,
        /// The limit of replacements per hour is reached.
        ReplacementsUsedUp,
        /// The policy allows the replacement of a failed member only on request.
        ReplacementNotAllowed,
        /// A member is to be removed, but cannot be removed yet.
        CannotLeaveYet,
        /// The spec has changed, and the current operation is completed first.
        TargetInProgress,
        /// The requested version is lower, or more than one minor version ahead.
        UnsupportedVersionPath,
        /// The spec has an even number of replicas, and the policy does not allow that.
        EvenReplicasRefused,
        /// With one or two voters a restart is an outage, and `membership.acceptOutage` is false.
        OutageNotAccepted,
        /// The disruption budget refuses every eviction.
        EvictionsRefused,
        /// Another member must become leader first.
        LeaderMustMove,
        /// The voter that stays must first become leader and have the whole log.
        SurvivorNotReady,
        /// Live data uses up the quota.
        QuotaExhausted,
        /// The API server rejects a member's Pod.
        PodRejected,
        /// A member has raised the NOSPACE or CORRUPT alarm.
        AlarmRaised,
        /// Pods, volume claims or members of the cluster's name could hold data, and a user has to decide about it.
        ExistingData,
        /// Volumes of clusters of the same name that were deleted earlier are not adopted.
        VolumesLeftAlone,
        /// Voters run on the same node and fail together with it.
        VotersShareNode,
        /// The volume claim of a running member is being deleted.
        VolumeClaimDeleted,
        /// The volume of a member grows.
        VolumeGrowing,
        /// The smaller size in the spec is not enough for the data.
        VolumeTooSmall,
        /// Hibernation or deletion would lose data that the spec keeps.
        DataLossRefused,
        /// The current operation takes longer than `membership.operationTimeout`.
        OperationOverdue,
        /// The members on the adopted volumes have no quorum yet.
        AdoptionIncomplete,
        /// A step of a migration takes time.
        Migrating,
        /// A migration continues when a user has resolved a problem.
        MigrationBlocked,
        /// A migration has gone as far as the spec allows, or its owner has to start a member of etcd.
        AwaitingApproval,
        /// The cluster has no members of the operator, and etcd serves the clients.
        HandedOver,
        /// During a migration, another program has removed a member of the operator.
        RemovedByOthers,
        /// The API server or a member has rejected an action.
        Refused,
        /// The reconcile of this object panics, does not end, or cannot write its result.
        InternalError,
        /// The members are ready, but `spec.auth` is not applied completely.
        AuthPending,
        /// The Secret of `spec.auth.jwt` has changed since the start of a member.
        TokenKeyChanged,
        /// No member could be queried.
        Unreachable,
        /// No member is being added or removed.
        Stable,
        /// Every member runs the version and the revision of the spec.
        Current,
        /// Members run another version or revision.
        Outdated,
        /// No Pod runs, so no version can be compared with the spec.
        NoMemberRuns,
        /// A voter may be lost, so evictions are allowed.
        Tolerant,
        /// No voter may be lost, so evictions are refused, unless
        /// `podDisruptionBudget.withoutTolerance` is `Allow`.
        NoTolerance,
        /// The policy allows evictions although no voter may be lost.
        EvictionAllowed,
        /// The spec disables the PodDisruptionBudget or the NetworkPolicy.
        Disabled,
        /// The NetworkPolicy admits the clients in `spec.networkPolicy.clients`.
        ClientsListed,
        /// The NetworkPolicy admits the clients in the namespace of the cluster.
        OwnNamespace,
        /// Other NetworkPolicies select the members, and decide on their clients.
        OtherPolicies,
        /// The NetworkPolicy admits all clients, because the Service is external.
        ExternalService,
        /// The NetworkPolicy admits all clients, as the source of the migration did.
        OpenAsSource,
        /// The NetworkPolicy admits all clients, as it did before an upgrade of the operator.
        KeptOpen,
        /// The NetworkPolicy could not be applied, or the cluster is paused.
        PolicyNotApplied,
        /// A member's database has reached the quota.
        NoSpace,
        /// A member's data differs from that of the other members.
        Corrupt,
        /// The member has joined and serves clients.
        Serving,
        /// A member is being added or removed.
        Joining,
        /// The member does not serve clients.
        Failed,
        /// A backup waits for its cluster, or a schedule for its first backup.
        BackupPending,
        /// The Pod of a backup starts or runs.
        BackupRunning,
        /// The snapshot is saved and verified.
        BackupCompleted,
        /// A backup has ended without a snapshot.
        BackupFailed,
        /// No backup was completed within the timeout after it was due.
        BackupOverdue,
        /// The store is a volume, and the node on which the Pods can use it is cordoned.
        StoreNodeCordoned,
        /// The archive of revisions lags, or its Pod does not respond.
        ArchiveBehind,
        /// Revisions are missing in the archive, and there is no later snapshot yet.
        ArchiveGap,
        /// The store has lost the snapshot of a backup; for a schedule, its newest one.
        SnapshotLost,
        /// A schedule cannot check whether the store has its snapshots, so it deletes none.
        CheckFailed,
        /// A snapshot cannot be deleted.
        DeletionFailed,
        /// The times or the time zone of a schedule cannot be used.
        InvalidSchedule,
        /// A user has suspended a schedule.
        Suspended,
    }
}

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionStatus {
    True,
    False,
    Unknown,
}

impl ConditionStatus {
    /// The value in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConditionStatus {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

/// Returns a condition whose last transition is `now`.
pub fn condition(
    kind: ConditionType,
    status: ConditionStatus,
    reason: Reason,
    message: impl Into<String>,
    generation: Option<i64>,
    now: &Time,
) -> Condition {
    Condition {
        type_: kind.as_str().to_owned(),
        status: status.as_str().to_owned(),
        reason: reason.as_str().to_owned(),
        message: message.into(),
        observed_generation: generation,
        last_transition_time: now.clone(),
    }
}

/// Replaces the condition of this type in the list, or adds it. Returns whether the list has
/// changed.
///
/// The time of the last transition changes only with the status, not with reason or message. A
/// condition that is present only while it is true is removed when it is not.
pub fn set_condition(conditions: &mut Vec<Condition>, mut new: Condition) -> bool {
    let at = conditions.iter().position(|old| old.type_ == new.type_);
    let abnormal =
        ConditionType::ALL.iter().any(|kind| kind.abnormal() && kind.as_str() == new.type_);
    if abnormal && new.status != ConditionStatus::True.as_str() {
        return at.map(|at| conditions.remove(at)).is_some();
    }
    let Some(old) = at.and_then(|at| conditions.get_mut(at)) else {
        conditions.push(new);
        return true;
    };
    if old.status == new.status {
        new.last_transition_time = old.last_transition_time.clone();
    }
    if *old == new {
        return false;
    }
    *old = new;
    true
}

/// Whether the condition of this type is present and true.
pub fn is_true(conditions: &[Condition], kind: ConditionType) -> bool {
    conditions.iter().any(|condition| {
        condition.type_ == kind.as_str() && condition.status == ConditionStatus::True.as_str()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;

    fn at(second: i64) -> Time {
        Time(k8s_openapi::jiff::Timestamp::from_second(second).expect("a time within range"))
    }

    fn ready(status: ConditionStatus, message: &str, second: i64) -> Condition {
        condition(
            ConditionType::Ready,
            status,
            Reason::QuorumHealthy,
            message,
            Some(1),
            &at(second),
        )
    }

    #[test]
    fn a_condition_keeps_its_time_while_its_status_stays() {
        let mut list = Vec::new();
        assert!(set_condition(&mut list, ready(ConditionStatus::True, "3/3", 1)));
        assert!(!set_condition(&mut list, ready(ConditionStatus::True, "3/3", 2)));
        assert!(set_condition(&mut list, ready(ConditionStatus::True, "5/5", 3)));
        assert_eq!(list[0].last_transition_time, at(1));
        assert!(is_true(&list, ConditionType::Ready));
        assert!(set_condition(&mut list, ready(ConditionStatus::Unknown, "5/5", 4)));
        assert_eq!(list[0].last_transition_time, at(4));
        assert!(!is_true(&list, ConditionType::Ready));
        assert_eq!(list.len(), 1);
    }

    #[test]
    fn an_abnormal_condition_is_present_only_while_it_is_true() {
        let stalled = |status: bool| {
            condition(
                ConditionType::Stalled,
                status.into(),
                Reason::OperationOverdue,
                "",
                None,
                &at(1),
            )
        };
        let mut list = Vec::new();
        assert!(!set_condition(&mut list, stalled(false)));
        assert!(set_condition(&mut list, stalled(true)));
        assert!(set_condition(&mut list, stalled(false)));
        assert_eq!(list, []);
    }

    /// The planner does not depend on this crate, so its reasons are strings.
    #[test]
    fn the_reasons_of_the_planner_are_enumerated() {
        let planner = Path::new(env!("CARGO_MANIFEST_DIR")).join("../planner/src");
        let mut seen = 0;
        for (file, from, to) in [
            ("waiting.rs", "pub fn reason(&self)", "pub fn "),
            ("conditions.rs", "fn conditions(", "#[cfg(test)]"),
        ] {
            let text = fs::read_to_string(planner.join(file)).expect("a file of the workspace");
            let at = text.find(from).expect("the function with the reasons") + from.len();
            let rest = &text[at..];
            let part = &rest[..rest.find(to).unwrap_or(rest.len())];
            // Every second part is a string literal.
            for word in part.split('"').skip(1).step_by(2) {
                if word.starts_with(|c: char| c.is_ascii_uppercase()) {
                    let known = Reason::ALL.iter().any(|reason| reason.as_str() == word);
                    assert!(known, "{word} in {file} is not a Reason");
                    seen += 1;
                }
            }
        }
        assert!(seen > 40, "only {seen} reasons were found");
    }

    #[test]
    fn names_are_valid_in_the_api() {
        let types = ConditionType::ALL.iter().map(|kind| kind.as_str());
        for word in types.chain(Reason::ALL.iter().map(|reason| reason.as_str())) {
            assert!(word.len() <= 64 && word.starts_with(|c: char| c.is_ascii_uppercase()));
            assert!(word.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{word}");
        }
    }
}
