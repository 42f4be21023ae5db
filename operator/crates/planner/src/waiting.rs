//! The reasons why a plan does not take an action.

mod display;
mod existing;

use quorum::{MemberId, Verdict};

use crate::{Action, ClusterId, Domain, Pending, Refusal, Remedy, Replace, Request, Version};

pub(crate) use display::Span;
pub use existing::ExistingData;
pub(crate) use existing::release;

/// Why the operator waits or refuses an action. Each reason is shown in the status and reported
/// once as an Event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitingOn {
    /// `spec.paused` is set.
    Paused,
    /// The cluster has a deletion timestamp and `spec.deletionProtection`.
    DeletionProtected,
    /// Pods of the deleted cluster are terminating.
    PodsLeaving { pods: usize },
    /// An object could not be read, so no action that depends on it is taken.
    Unreadable { member: String, what: Part },
    /// A member belongs to another cluster.
    ClusterIdMismatch {
        /// `None`: the whole membership does.
        member: Option<String>,
        /// The cluster ID that it reports.
        found: ClusterId,
        /// The recorded ID of this cluster.
        recorded: ClusterId,
    },
    /// The operator did not add this member. It never removes it.
    UnknownMember {
        id: MemberId,
        /// Empty if it has not started yet.
        name: String,
        peer_urls: Vec<String>,
    },
    /// There is no quorum. The operator only restarts members that have their volume.
    QuorumLost {
        /// The voters that were known last.
        voters: usize,
        answering: usize,
        needed: usize,
        /// Members whose data the cluster could continue with, the best first.
        survivors: Vec<Survivor>,
    },
    /// There is no quorum, but nothing is lost: enough voters have their data, and their Pods do
    /// not run.
    QuorumNotRunning {
        /// The voters that were known last.
        voters: usize,
        answering: usize,
        needed: usize,
        /// The voters that have their data and do not run.
        members: Vec<String>,
        /// Too many of their Pods cannot start without a change by a user, such as a new node.
        stuck: bool,
    },
    /// The operator reaches no member, and the kubelets report the Pods of a quorum as ready.
    QuorumUnreachable { ready: usize, needed: usize },
    /// A member's Pod is ready, and the member does not answer the operator.
    MemberUnreachable { member: String },
    /// Enough voters answer, and there is no leader.
    NoLeader { answering: usize, needed: usize },
    /// Enough voters answer, and no write commits, as in an outage of the storage.
    NothingCommits,
    /// A user's request to recover the quorum is refused.
    RecoveryRefused(RecoveryRefused),
    /// Members that could form a quorum without the survivor may return.
    OthersMayDecide { members: Vec<String>, needed: usize },
    /// `quorum` refuses a membership change or a restart.
    QuorumUnsafe(Box<Verdict>),
    /// A change has to wait because a voter is unhealthy.
    UnhealthyVoter {
        member: String,
        change: BlockedChange,
        /// `None` if it is not known since when.
        for_ms: Option<u64>,
    },
    /// A member's Pod is starting.
    MemberStarting {
        member: String,
        /// `None`: its Pod is about to be created, or runs.
        pending: Option<Pending>,
    },
    /// A member's Pod cannot start. A new revision that may repair it is applied at once.
    MemberCannotStart { member: String, how: Broken },
    /// A member answers, but reports that its disk hangs, is full or is slow.
    DiskFailing { member: String },
    /// A member answers, but reports another fault of its own, such as that it is cut off.
    MemberUnhealthy { member: String },
    /// A member reports something that may become a fault. For information only.
    MemberWarning { member: String },
    /// A member is healthy, but another container of its Pod is not ready.
    SidecarNotReady { member: String, container: String },
    /// A member is healthy, but Kubernetes does not report its Pod as ready.
    PodNotReady { member: String },
    /// A member's probes succeed, but not for long enough to count as healthy.
    MemberSettling { member: String, for_ms: u64, needed_ms: u64 },
    PodTerminating {
        member: String,
        /// Its node does not report. The Pod may stay so, and the member may return.
        node_silent: bool,
    },
    /// A member's node does not report, so the member's state is unknown.
    NodeSilent { member: String },
    LearnerCatchingUp {
        member: String,
        /// Entries that its log lacks.
        behind: u64,
        /// Entries that it may lack.
        allowed: u64,
    },
    /// A failed member will be replaced if it stays unhealthy.
    ReplacementDue { member: String, why: Replace, in_ms: u64 },
    /// The only node that can use a member's volume is cordoned or being removed. For information only.
    NodeLeaving {
        member: String,
        /// Until the member is replaced; 0 if that is due.
        in_ms: u64,
    },
    /// A member is not restarted, because it could not start again on its cordoned node.
    NodeCordoned { member: String },
    /// No node accepts the successor of a voter.
    NoSpareNode { member: String, old: String },
    /// A node or zone has more voters than the spec allows. It blocks nothing.
    SpreadNotMet { domain: Domain, place: String, members: Vec<String>, allowed: usize },
    /// A user has stopped the member.
    MemberStopped { member: String },
    /// A user's request is not followed. It stays until it can be, or is withdrawn.
    RequestRefused { member: String, request: Request, why: Refusal },
    /// One member runs the new revision, and the others get it after an approval.
    RolloutHalted { revision: String, first: String },
    /// An upgrade was reverted after this member had run the newer version.
    NewerMember { member: String, runs: Version, wanted: Version },
    /// The limit of replacements per hour is reached.
    ReplacementsUsedUp {
        member: String,
        why: Replace,
        /// Replacements within the last hour.
        done: usize,
        allowed: u32,
        /// Until the next one is allowed.
        in_ms: u64,
    },
    /// The policy allows to replace a failed member only on request.
    ReplacementNotAllowed { member: String, why: Replace },
    /// A member's object was deleted, but the member cannot be removed yet.
    CannotLeaveYet { member: String },
    /// The spec has changed, and the operator first completes the current operation.
    TargetInProgress {
        /// The generation of the current target.
        generation: i64,
        /// The generation that waits.
        next: i64,
    },
    /// The version in the spec cannot follow the one that members run.
    VersionRefused { from: Version, to: Version, why: VersionRefused },
    /// The spec has an even number of replicas, and the policy does not allow that.
    EvenReplicasRefused { replicas: u32 },
    /// With one or two voters a restart is an outage, and the policy does not accept it.
    OutageNotAccepted { member: String, voters: usize },
    /// The disruption budget refuses every eviction. For information only.
    EvictionsRefused { voters: usize },
    /// No other voter can take over the leadership yet.
    LeaderMustMove { member: String },
    /// One of two voters is to leave. The other one must lead and have the whole log first.
    SurvivorNotReady {
        /// The voter that stays.
        survivor: String,
    },
    /// The live keys use up the quota, so compaction does not help.
    QuotaExhausted {
        /// The member with the largest database.
        member: String,
        /// Bytes in use.
        in_use: u64,
        /// In bytes.
        quota: u64,
    },
    /// A compaction or defragmentation of a full database has failed. Other work continues.
    RemedyFailed {
        remedy: Remedy,
        /// `None` for a compaction, which concerns all members.
        member: Option<String>,
        /// Until the next attempt; 0 if it is due.
        in_ms: u64,
    },
    /// The API server rejects the Pod that a member would get.
    PodRejected {
        member: String,
        revision: String,
        /// The error of the API server.
        why: String,
        /// Until the next attempt; 0 if it is due.
        in_ms: u64,
    },
    /// An action was rejected or has failed. Work that does not depend on it continues.
    ActionFailed {
        action: Box<Action>,
        /// The error of the API server or of the member.
        why: String,
        /// Until the next attempt; 0 if it is due.
        in_ms: u64,
    },
    AlarmRaised {
        /// `None`: the data of members differ, and there is no majority that agrees.
        member: Option<String>,
        kind: crate::AlarmKind,
    },
    /// Pods, claims or members of the cluster's name could hold data, and a user has to decide.
    ExistingData(ExistingData),
    /// Volumes of deleted clusters of the same name are not adopted. For information only.
    VolumesLeftAlone {
        /// The members that they belonged to.
        members: Vec<String>,
    },
    /// Voters run on the same node, so the cluster tolerates fewer node failures than member
    /// failures. For information only.
    VotersShareNode { node: String, members: Vec<String> },
    /// The volume of a member grows.
    VolumeGrowing {
        member: String,
        /// It takes longer than an operation may.
        overdue: bool,
    },
    /// The smaller size in the spec is not enough for the data.
    VolumeTooSmall { bytes: u64, needed: u64 },
    /// The volume claim of a running member was deleted. Kubernetes deletes the data when the Pod
    /// ends, so the Pod keeps running until the member was replaced, which takes a quorum.
    VolumeClaimDeleted { member: String },
    /// Hibernation or the deletion of the cluster would end the Pods that hold the last copies of
    /// the data.
    DataLossRefused {
        /// The members whose volume claims are being deleted.
        members: Vec<String>,
        /// The cluster is being deleted; otherwise it is to hibernate.
        deletes: bool,
    },
    /// An operation takes longer than the policy allows. It continues.
    OperationOverdue {
        id: u64,
        /// The operation, for users.
        what: String,
        for_ms: u64,
    },
    /// The members on the adopted volumes have no quorum yet.
    AdoptionIncomplete {
        /// Members that answer.
        answering: usize,
        /// Volumes that were adopted.
        volumes: usize,
    },
    /// A step of a migration takes time.
    Migrating { why: String },
    /// A migration continues when a user has resolved a problem.
    MigrationBlocked { why: String },
    /// A migration has gone as far as the spec allows, or its owner has to start a member.
    AwaitingApproval { why: String },
    /// The cluster has no members of the operator, and etcd serves the clients.
    HandedOver,
    /// During a migration, another program has removed a member of the operator.
    RemovedByOthers { member: String },
}

/// An object that could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    Pod,
    Volume,
    /// The volume claims without a member.
    KeptVolumes,
    /// The nodes that can use a member's volume.
    Nodes,
    Budget,
}

/// A change that waits for an unhealthy voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BlockedChange {
    /// Add a member.
    Grow,
    /// Remove a healthy member.
    Shrink,
    /// Restart a healthy member.
    Restart,
}

/// Why a Pod cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Broken {
    /// No node accepts it.
    Unschedulable,
    /// Its image cannot be pulled.
    Image,
    /// Its volume claim is not bound.
    Volume,
    /// Its volume restricts it to some nodes, and none of these accepts it.
    VolumeNode,
    /// No existing node can use its volume.
    Stranded,
    /// Its volume claim was created again, and other members may have newer data.
    RecreatedVolume,
    /// Its volume is lost, and a member that had data never starts on an empty volume.
    NoVolume,
    /// Its container cannot be created from its spec.
    Config,
    /// Its container exits after each start.
    CrashLooping { restarts: u32 },
}

/// A member whose data the cluster could continue with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    pub member: String,
    /// Its current term; 0 if it does not answer. Status does not report the term of its last
    /// entry.
    pub term: u64,
    /// Its commit index; `None` if it does not answer. Status does not report the end of its log.
    pub raft_index: Option<u64>,
}

/// Why a request to recover the quorum is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryRefused {
    /// It does not name a cluster and a member.
    Malformed {
        /// The text of the request.
        order: String,
    },
    OtherCluster {
        named: ClusterId,
        /// `None`: this cluster never had a quorum.
        recorded: Option<ClusterId>,
    },
    NoSuchMember {
        named: String,
    },
    NoVolume {
        named: String,
    },
    /// The members of etcd may have a quorum that the operator does not reach.
    Migrates,
    /// A recovery needs a new Pod, and the data would be lost with the old one.
    Ephemeral,
    /// It is not known that the data of the named member are intact, and the recovery would delete
    /// the Pods of members whose volume claims are being deleted, and with them their data.
    EndsLastCopies {
        named: String,
        /// The members whose volume claims are being deleted.
        members: Vec<String>,
    },
    /// The member's node does not report, so its Pod can neither be stopped there nor be started
    /// elsewhere.
    NodeSilent {
        named: String,
    },
    /// Enough voters answer, so they may elect a leader at any moment.
    QuorumAnswers {
        answering: usize,
        needed: usize,
    },
    /// The Pods of enough voters are ready or terminating. A readiness probe needs a quorum, so
    /// only the operator does not reach them.
    PodsReady {
        ready: usize,
        needed: usize,
    },
    /// The operator has stopped the members, and they are starting again.
    StartsAgain,
    /// There is a quorum.
    NotLost,
    /// It names another member than the recovery in progress.
    UnderWay {
        /// The survivor of the recovery in progress.
        survivor: String,
    },
}

/// Why a version is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VersionRefused {
    /// The new version is older.
    Downgrade,
    /// The new version is more than one minor version ahead.
    SkipsMinor,
    /// The new version has another major version.
    OtherMajor,
}

impl WaitingOn {
    /// The reason of conditions and Events: CamelCase, part of the API.
    pub fn reason(&self) -> &'static str {
        match self {
            WaitingOn::Paused => "Paused",
            WaitingOn::DeletionProtected => "DeletionProtected",
            WaitingOn::PodsLeaving { .. } => "PodsLeaving",
            WaitingOn::Unreadable { .. } => "Unreadable",
            WaitingOn::ClusterIdMismatch { .. } => "ClusterIDMismatch",
            WaitingOn::UnknownMember { .. } => "UnknownMember",
            WaitingOn::QuorumLost { .. } => "QuorumLost",
            WaitingOn::QuorumNotRunning { .. } => "QuorumNotRunning",
            WaitingOn::QuorumUnreachable { .. } => "QuorumUnreachable",
            WaitingOn::MemberUnreachable { .. } => "MemberUnreachable",
            WaitingOn::NoLeader { .. } => "NoLeader",
            WaitingOn::NothingCommits => "NothingCommits",
            WaitingOn::RecoveryRefused(_) => "RecoveryRefused",
            WaitingOn::OthersMayDecide { .. } => "OthersMayDecide",
            WaitingOn::QuorumUnsafe(_) => "QuorumUnsafe",
            WaitingOn::UnhealthyVoter { .. } => "QuorumUnsafe",
            WaitingOn::MemberStarting { .. } => "MemberStarting",
            WaitingOn::MemberCannotStart { .. } => "MemberCannotStart",
            WaitingOn::DiskFailing { .. } => "DiskFailing",
            WaitingOn::MemberUnhealthy { .. } => "MemberUnhealthy",
            WaitingOn::MemberWarning { .. } => "MemberWarning",
            WaitingOn::SidecarNotReady { .. } => "SidecarNotReady",
            WaitingOn::PodNotReady { .. } => "PodNotReady",
            WaitingOn::MemberSettling { .. } => "MemberSettling",
            WaitingOn::PodTerminating { .. } => "PodTerminating",
            WaitingOn::NodeSilent { .. } => "NodeSilent",
            WaitingOn::LearnerCatchingUp { .. } => "LearnerCatchingUp",
            WaitingOn::ReplacementDue { .. } => "ReplacementDue",
            WaitingOn::NodeLeaving { .. } => "NodeLeaving",
            WaitingOn::NodeCordoned { .. } => "NodeCordoned",
            WaitingOn::NoSpareNode { .. } => "NoSpareNode",
            WaitingOn::SpreadNotMet { .. } => "SpreadNotMet",
            WaitingOn::MemberStopped { .. } => "MemberStopped",
            WaitingOn::RequestRefused { .. } => "RequestRefused",
            WaitingOn::RolloutHalted { .. } => "RolloutHalted",
            WaitingOn::NewerMember { .. } => "NewerMember",
            WaitingOn::ReplacementsUsedUp { .. } => "ReplacementsUsedUp",
            WaitingOn::ReplacementNotAllowed { .. } => "ReplacementNotAllowed",
            WaitingOn::CannotLeaveYet { .. } => "CannotLeaveYet",
            WaitingOn::TargetInProgress { .. } => "TargetInProgress",
            WaitingOn::VersionRefused { .. } => "UnsupportedVersionPath",
            WaitingOn::EvenReplicasRefused { .. } => "EvenReplicasRefused",
            WaitingOn::OutageNotAccepted { .. } => "OutageNotAccepted",
            WaitingOn::EvictionsRefused { .. } => "EvictionsRefused",
            WaitingOn::LeaderMustMove { .. } => "LeaderMustMove",
            WaitingOn::SurvivorNotReady { .. } => "SurvivorNotReady",
            WaitingOn::QuotaExhausted { .. } => "QuotaExhausted",
            WaitingOn::PodRejected { .. } => "PodRejected",
            WaitingOn::RemedyFailed { .. } | WaitingOn::ActionFailed { .. } => "Refused",
            WaitingOn::AlarmRaised { .. } => "AlarmRaised",
            WaitingOn::ExistingData(_) => "ExistingData",
            WaitingOn::VolumesLeftAlone { .. } => "VolumesLeftAlone",
            WaitingOn::VotersShareNode { .. } => "VotersShareNode",
            WaitingOn::VolumeGrowing { .. } => "VolumeGrowing",
            WaitingOn::VolumeTooSmall { .. } => "VolumeTooSmall",
            WaitingOn::VolumeClaimDeleted { .. } => "VolumeClaimDeleted",
            WaitingOn::DataLossRefused { .. } => "DataLossRefused",
            WaitingOn::OperationOverdue { .. } => "OperationOverdue",
            WaitingOn::AdoptionIncomplete { .. } => "AdoptionIncomplete",
            WaitingOn::Migrating { .. } => "Migrating",
            WaitingOn::MigrationBlocked { .. } => "MigrationBlocked",
            WaitingOn::AwaitingApproval { .. } => "AwaitingApproval",
            WaitingOn::HandedOver => "HandedOver",
            WaitingOn::RemovedByOthers { .. } => "RemovedByOthers",
        }
    }

    pub fn member(&self) -> Option<&str> {
        match self {
            WaitingOn::Unreadable { member, .. }
            | WaitingOn::UnhealthyVoter { member, .. }
            | WaitingOn::MemberUnreachable { member }
            | WaitingOn::MemberStarting { member, .. }
            | WaitingOn::MemberCannotStart { member, .. }
            | WaitingOn::DiskFailing { member }
            | WaitingOn::MemberUnhealthy { member }
            | WaitingOn::MemberWarning { member }
            | WaitingOn::SidecarNotReady { member, .. }
            | WaitingOn::PodNotReady { member }
            | WaitingOn::MemberSettling { member, .. }
            | WaitingOn::PodTerminating { member, .. }
            | WaitingOn::NodeSilent { member }
            | WaitingOn::LearnerCatchingUp { member, .. }
            | WaitingOn::ReplacementDue { member, .. }
            | WaitingOn::NodeLeaving { member, .. }
            | WaitingOn::NodeCordoned { member }
            | WaitingOn::NoSpareNode { member, .. }
            | WaitingOn::MemberStopped { member }
            | WaitingOn::RequestRefused { member, .. }
            | WaitingOn::NewerMember { member, .. }
            | WaitingOn::ReplacementsUsedUp { member, .. }
            | WaitingOn::ReplacementNotAllowed { member, .. }
            | WaitingOn::CannotLeaveYet { member }
            | WaitingOn::VolumeGrowing { member, .. }
            | WaitingOn::VolumeClaimDeleted { member }
            | WaitingOn::OutageNotAccepted { member, .. }
            | WaitingOn::LeaderMustMove { member }
            | WaitingOn::PodRejected { member, .. }
            | WaitingOn::RemovedByOthers { member }
            | WaitingOn::QuotaExhausted { member, .. } => Some(member),
            WaitingOn::ActionFailed { action, .. } => action.member(),
            WaitingOn::ClusterIdMismatch { member, .. }
            | WaitingOn::AlarmRaised { member, .. }
            | WaitingOn::RemedyFailed { member, .. } => member.as_deref(),
            WaitingOn::SurvivorNotReady { survivor } => Some(survivor),
            _ => None,
        }
    }

    /// Distinguishes this reason from others with the same name: the member, or its ID if it has no
    /// object.
    pub fn about(&self) -> Option<String> {
        match self {
            WaitingOn::UnknownMember { id, .. } => Some(id.to_string()),
            WaitingOn::VotersShareNode { members, .. }
            | WaitingOn::SpreadNotMet { members, .. } => members.first().cloned(),
            _ => self.member().map(str::to_owned),
        }
    }

    /// Only a user can resolve this: `Stalled` of kstatus.
    pub fn is_stalled(&self) -> bool {
        matches!(
            self,
            WaitingOn::ClusterIdMismatch { .. }
                | WaitingOn::UnknownMember { .. }
                | WaitingOn::QuorumLost { .. }
                | WaitingOn::QuorumNotRunning { stuck: true, .. }
                | WaitingOn::QuorumUnreachable { .. }
                | WaitingOn::VersionRefused { .. }
                | WaitingOn::NewerMember { .. }
                | WaitingOn::EvenReplicasRefused { .. }
                | WaitingOn::OutageNotAccepted { .. }
                | WaitingOn::QuotaExhausted { .. }
                | WaitingOn::AlarmRaised { member: None, .. }
                | WaitingOn::ReplacementNotAllowed { .. }
                | WaitingOn::PodRejected { .. }
                | WaitingOn::VolumeGrowing { overdue: true, .. }
                | WaitingOn::VolumeTooSmall { .. }
                | WaitingOn::DataLossRefused { .. }
                | WaitingOn::ExistingData(_)
                | WaitingOn::OperationOverdue { .. }
                | WaitingOn::MigrationBlocked { .. }
                | WaitingOn::HandedOver
        ) || matches!(
            self,
            WaitingOn::RecoveryRefused(why)
                if !matches!(why, RecoveryRefused::NotLost | RecoveryRefused::UnderWay { .. })
        )
    }

    /// For information only: a cluster that has no other reasons is ready.
    pub fn is_note(&self) -> bool {
        matches!(
            self,
            WaitingOn::EvictionsRefused { .. }
                | WaitingOn::DeletionProtected
                | WaitingOn::VolumesLeftAlone { .. }
                | WaitingOn::VotersShareNode { .. }
                | WaitingOn::SpreadNotMet { .. }
                | WaitingOn::NodeLeaving { .. }
                | WaitingOn::MemberWarning { .. }
                | WaitingOn::RemovedByOthers { .. }
                | WaitingOn::RecoveryRefused(
                    RecoveryRefused::NotLost | RecoveryRefused::UnderWay { .. }
                )
        )
    }

    /// A member reports a fault of its own.
    pub(crate) fn is_member_fault(&self) -> bool {
        matches!(self, WaitingOn::DiskFailing { .. } | WaitingOn::MemberUnhealthy { .. })
    }

    /// A step was refused to protect the quorum. Listed in `status.blocked`.
    pub fn is_blocked(&self) -> bool {
        matches!(
            self,
            WaitingOn::QuorumUnsafe(_)
                | WaitingOn::UnhealthyVoter { .. }
                | WaitingOn::QuorumLost { .. }
                | WaitingOn::OthersMayDecide { .. }
                | WaitingOn::RequestRefused { .. }
                | WaitingOn::OutageNotAccepted { .. }
                | WaitingOn::SurvivorNotReady { .. }
                | WaitingOn::ReplacementsUsedUp { .. }
                | WaitingOn::PodRejected { .. }
                | WaitingOn::ActionFailed { .. }
                | WaitingOn::VolumeClaimDeleted { .. }
        )
    }
}
