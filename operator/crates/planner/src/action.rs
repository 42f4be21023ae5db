//! Actions, and the operations that they belong to.

use std::fmt::{Display, Formatter};

use quorum::MemberId;

use crate::{AlarmKind, ClusterId, Remedy, Side, Stage, Start, Target};

/// One change of the API server's objects or of the members. Each action is conditional on what was
/// observed: on the resource version (records in the cluster's status), on a UID (deletions), or on
/// the digest of the membership. Each is idempotent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Record the target in the cluster's status, with the template for Pods of its revision.
    RecordTarget(Target),
    /// Record the cluster's ID, at its first quorum.
    RecordClusterId(ClusterId),
    /// Record an operation in the cluster's status before its first action, or record its progress.
    RecordOperation {
        operation: Operation,
        /// The new value of [`Recorded::member_number_next`](crate::Recorded::member_number_next).
        member_number_next: u64,
        /// It counts towards the limit of replacements per hour.
        counts_as_replacement: bool,
    },
    /// Remove the operation from the status.
    FinishOperation {
        id: u64,
        outcome: Outcome,
        /// The recovery request that this operation has completed.
        recovery_done: Option<String>,
    },
    /// Write the disruption budget; `None` deletes it.
    UpdateBudget {
        min_available: Option<u32>,
    },
    /// Create the member's object, or set its revision, if a dry run shows that the API server
    /// accepts the Pod.
    EnsureMemberObject {
        name: String,
        /// The number in its name.
        number: u64,
        /// It bootstraps the cluster.
        seed: bool,
        /// Selects the template of its Pod: that of the cluster's spec, of the target or of another
        /// member's object, whichever has this revision.
        revision: String,
    },
    /// Create the member's volume claim.
    EnsureVolume {
        name: String,
    },
    /// Request a larger size in the volume claim.
    GrowVolume {
        name: String,
        /// UID of the claim.
        uid: String,
        bytes: u64,
    },
    /// Create the member's Pod from the member's object.
    EnsurePod {
        name: String,
        /// The revision of its object.
        revision: String,
        /// Its initial cluster is the membership, or the member alone for `New`.
        start: Start,
        /// The digest of that membership, for the Pod's annotation. `None` for `New`, and when the
        /// membership cannot be read; then the member has data and ignores the initial cluster.
        membership: Option<String>,
    },
    /// Restore the Pod's labels, and set the one that the disruption budget counts.
    LabelPod {
        name: String,
        /// UID of the Pod.
        uid: String,
        /// The disruption budget counts it.
        voter: bool,
    },
    /// Delete the Pod, with its grace period.
    DeletePod {
        name: String,
        /// UID of the Pod.
        uid: String,
        why: Why,
    },
    /// Delete the volume claim, and with it the data.
    DeleteVolume {
        name: String,
        /// UID of the claim.
        uid: String,
    },
    /// Keep the volume claim: remove its owner, and mark it as left by a removed member.
    ReleaseVolume {
        name: String,
        /// UID of the claim.
        uid: String,
    },
    /// Delete the member's object and its finalizer.
    DeleteMemberObject {
        name: String,
        /// UID of the object.
        uid: String,
    },
    /// Record in the member's object that its stop is accepted, if it is still requested.
    AcceptStop {
        name: String,
    },
    /// Remove the fulfilled request from the object of the leader.
    ClearLeadRequest {
        name: String,
    },
    /// MemberAdd as a learner.
    MemberAddLearner {
        name: String,
        peer_url: String,
        /// Digest of the membership that the change applies to.
        expected: String,
    },
    MemberPromote {
        name: String,
        id: MemberId,
        /// Digest of the membership that the change applies to.
        expected: String,
    },
    /// Replace the peer URL of a member.
    MemberUpdate {
        name: String,
        id: MemberId,
        peer_url: String,
        /// Digest of the membership that the change applies to.
        expected: String,
    },
    MemberRemove {
        name: String,
        id: MemberId,
        /// Digest of the membership that the change applies to.
        expected: String,
    },
    /// MoveLeader, sent to the leader.
    MoveLeader {
        from: MemberId,
        to: MemberId,
    },
    Compact {
        revision: i64,
    },
    Defragment {
        name: String,
        id: MemberId,
    },
    Disarm {
        member: MemberId,
        kind: AlarmKind,
    },
    /// Remove the finalizer of a deleted cluster whose members are deleted, or are to be orphaned.
    ReleaseCluster,
    /// Record the stage of the migration in the cluster's status, with the members of etcd. The first
    /// record of a migration from etcd has the cluster's ID and the version to hold.
    RecordMigration(Stage),
    /// Create the Pod that examines the source of a migration.
    StartCheck,
    DeleteCheck,
    /// Create the `QuorateBackup` that precedes a migration.
    StartBackup,
    /// Request the member list from each voter, and the hash of the keys from some members.
    CompareMembers {
        /// Digest of the membership that each list must have.
        digest: String,
        hashed: Vec<MemberId>,
    },
    /// Let a Service of the migration select the members of one side.
    RouteService {
        name: String,
        to: Side,
    },
    /// Lower the replicas of the source's StatefulSet, if it has the observed number.
    ScaleStatefulSet {
        name: String,
        from: u32,
        to: u32,
    },
}

impl Action {
    /// The kind of action, for metrics and Events.
    pub fn name(&self) -> &'static str {
        match self {
            Action::RecordTarget(_) => "RecordTarget",
            Action::RecordClusterId(_) => "RecordClusterID",
            Action::RecordOperation { .. } => "RecordOperation",
            Action::FinishOperation { .. } => "FinishOperation",
            Action::UpdateBudget { .. } => "UpdateBudget",
            Action::EnsureMemberObject { .. } => "EnsureMemberObject",
            Action::EnsureVolume { .. } => "EnsureVolume",
            Action::GrowVolume { .. } => "GrowVolume",
            Action::EnsurePod { .. } => "EnsurePod",
            Action::LabelPod { .. } => "LabelPod",
            Action::DeletePod { .. } => "DeletePod",
            Action::DeleteVolume { .. } => "DeleteVolume",
            Action::ReleaseVolume { .. } => "ReleaseVolume",
            Action::DeleteMemberObject { .. } => "DeleteMemberObject",
            Action::AcceptStop { .. } => "AcceptStop",
            Action::ClearLeadRequest { .. } => "ClearLeadRequest",
            Action::MemberAddLearner { .. } => "MemberAdd",
            Action::MemberPromote { .. } => "MemberPromote",
            Action::MemberUpdate { .. } => "MemberUpdate",
            Action::MemberRemove { .. } => "MemberRemove",
            Action::MoveLeader { .. } => "MoveLeader",
            Action::Compact { .. } => "Compact",
            Action::Defragment { .. } => "Defragment",
            Action::Disarm { .. } => "Disarm",
            Action::ReleaseCluster => "ReleaseCluster",
            Action::RecordMigration(_) => "RecordMigration",
            Action::StartCheck => "StartCheck",
            Action::DeleteCheck => "DeleteCheck",
            Action::StartBackup => "StartBackup",
            Action::CompareMembers { .. } => "CompareMembers",
            Action::RouteService { .. } => "RouteService",
            Action::ScaleStatefulSet { .. } => "ScaleStatefulSet",
        }
    }

    /// Whether it cannot be undone if it was decided on stale data.
    pub fn is_removal(&self) -> bool {
        matches!(
            self,
            Action::DeletePod { .. }
                | Action::DeleteVolume { .. }
                | Action::DeleteMemberObject { .. }
                | Action::MemberRemove { .. }
                | Action::ScaleStatefulSet { .. }
        )
    }

    /// Whether it reads or writes the whole database, which may take minutes. Such actions are
    /// idempotent, and may run twice at the same time.
    pub fn takes_long(&self) -> bool {
        self.remedy().is_some() || matches!(self, Action::CompareMembers { .. })
    }

    /// Whether it changes an object of the source of a migration.
    pub fn changes_source(&self) -> bool {
        matches!(self, Action::RouteService { .. } | Action::ScaleStatefulSet { .. })
    }

    /// Whether it is a request to a member. The others change objects of Kubernetes.
    pub fn calls_member(&self) -> bool {
        matches!(
            self,
            Action::MemberAddLearner { .. }
                | Action::MemberPromote { .. }
                | Action::MemberUpdate { .. }
                | Action::MemberRemove { .. }
                | Action::MoveLeader { .. }
                | Action::Compact { .. }
                | Action::Defragment { .. }
                | Action::Disarm { .. }
                | Action::CompareMembers { .. }
        )
    }

    /// The member that the action changes.
    pub fn member(&self) -> Option<&str> {
        match self {
            Action::EnsureMemberObject { name, .. }
            | Action::EnsureVolume { name }
            | Action::GrowVolume { name, .. }
            | Action::EnsurePod { name, .. }
            | Action::LabelPod { name, .. }
            | Action::DeletePod { name, .. }
            | Action::DeleteVolume { name, .. }
            | Action::ReleaseVolume { name, .. }
            | Action::DeleteMemberObject { name, .. }
            | Action::AcceptStop { name }
            | Action::ClearLeadRequest { name }
            | Action::MemberAddLearner { name, .. }
            | Action::MemberPromote { name, .. }
            | Action::MemberUpdate { name, .. }
            | Action::MemberRemove { name, .. }
            | Action::Defragment { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Whether this is the same request as an earlier one, so that the earlier result applies.
    pub fn repeats(&self, earlier: &Action) -> bool {
        match (self, earlier) {
            (Action::Compact { .. }, Action::Compact { .. }) => true,
            // The membership only affects the arguments of its container.
            (
                Action::EnsurePod { name, revision, start, .. },
                Action::EnsurePod {
                    name: earlier_name,
                    revision: earlier_revision,
                    start: earlier_start,
                    ..
                },
            ) => (name, revision, start) == (earlier_name, earlier_revision, earlier_start),
            _ => self == earlier,
        }
    }

    /// This action as a remedy for a full database; `None` for other actions.
    pub fn remedy(&self) -> Option<Remedy> {
        match self {
            Action::Compact { .. } => Some(Remedy::Compact),
            Action::Defragment { id, .. } => Some(Remedy::Defragment(*id)),
            _ => None,
        }
    }
}

/// Why a Pod is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Why {
    /// It starts with `new`, and the cluster exists. If its volume were emptied, its container
    /// would restart with the same arguments and bootstrap a second cluster with the same IDs.
    Begun,
    /// It has an older revision.
    Outdated,
    /// A user has requested its restart.
    Requested,
    /// A user has requested its stop.
    Stopped,
    /// It has only reserved a node, and its member joins now.
    Reserved,
    /// Its volume does not grow while it runs.
    VolumeGrows,
    /// It cannot start, and its revision has changed.
    CannotStart,
    /// It runs with an older revision, which may be why the operator reaches no quorum.
    OutdatedWithoutQuorum,
    /// It has terminated, and the kubelet will not restart it.
    Ended,
    /// It has never started, and the membership has changed since it was created.
    JoinsAnOldMembership,
    /// Its member was removed from the membership.
    Removed,
    Hibernates,
    ClusterDeleted,
    /// The quorum is being recovered from another member.
    Abandoned,
    /// It is the survivor of a recovery: it starts again to recover its data, or as an ordinary
    /// member after that.
    Recovers,
}

/// Work that takes more than one action. A cluster has at most one operation at a time. It is
/// recorded before its first action, so that the operator resumes it after a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Only increases.
    pub id: u64,
    pub kind: OperationKind,
    pub started_ms: u64,
    /// After this the operation is reported as overdue.
    pub deadline_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationKind {
    /// The first member bootstraps the cluster.
    Bootstrap {
        member: String,
    },
    /// The volumes that a deleted cluster has left are adopted.
    Adopt {
        /// UID of the deleted cluster. Volumes of other clusters are not changed.
        cluster_uid: String,
    },
    /// Members join: added as learner, promoted once they have caught up. Two at a time only from
    /// one voter to three.
    AddMembers {
        members: Vec<String>,
    },
    RemoveMember {
        member: String,
    },
    /// A member is replaced. A failed one is removed first, a healthy one after its replacement was
    /// promoted.
    ReplaceMember {
        old: String,
        new: String,
        why: Replace,
    },
    /// A member restarts with another revision.
    RollMember {
        member: String,
    },
    /// A member restarts because a user has requested it.
    RestartMember {
        member: String,
    },
    /// A member stops, so that its volume can grow, and starts again.
    GrowOffline {
        member: String,
    },
    /// The members start after hibernation.
    Wake,
    /// The cluster continues with the data of one member.
    RecoverQuorum {
        survivor: String,
        /// [`RecoverOrder::id`](crate::RecoverOrder::id).
        order: String,
        /// The survivor's Pod may have made its data a cluster of one. This is recorded before that
        /// Pod is created. From then on the recovery continues, even if its request is removed.
        begun: bool,
        /// The survivor serves as a cluster of one. It only has to start again as an ordinary
        /// member.
        recovered: bool,
    },
}

/// Why a member is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Replace {
    /// Its volume or its volume claim no longer exists.
    VolumeLost,
    /// Its node no longer exists, and no other node can use its volume.
    NodeGone,
    /// Its node has not reported for too long.
    NodeSilent,
    /// Its node does not set up its volume and network.
    NotPrepared,
    /// Its container exits after each start.
    CrashLoop,
    /// Its process runs, but does not finish reading or repairing its data.
    StartHangs,
    /// It reports that its disk hangs or fails.
    DiskFails,
    /// The only node that can use its volume stays cordoned, or is being removed.
    NodeLeaves,
    /// It reports a damaged database.
    Corrupt,
    /// Its data differ from those of the other members. A voter is replaced only on request then.
    Differs,
    /// Its volume claim is being deleted while it runs.
    ClaimDeleted,
    /// A user has deleted its object.
    Asked,
    /// Its volume cannot be changed to the class or size of the spec.
    OtherVolume,
    /// It needs a new Pod, and its data is lost with the old one.
    Ephemeral,
}

impl Replace {
    /// The member may be healthy. Then it is removed last, after its replacement was promoted, and
    /// the limit of replacements per hour does not apply.
    pub(crate) fn is_voluntary(self) -> bool {
        matches!(
            self,
            Replace::Asked
                | Replace::ClaimDeleted
                | Replace::OtherVolume
                | Replace::Ephemeral
                | Replace::NodeLeaves
        )
    }

    /// The member may yet return, so it stays a voter until its successor has a node.
    pub(crate) fn needs_successor_first(self) -> bool {
        matches!(self, Replace::NodeLeaves | Replace::DiskFails)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    Done,
    /// The failed member has recovered by itself.
    CameBack,
    /// The target no longer requires it.
    NotWanted,
    /// The new member cannot join.
    CannotJoin,
    /// Other work is more urgent; the operation starts again later.
    Preempted,
    /// The API server rejects the Pod that the member would get. The operation starts again later.
    Rejected,
}

impl OperationKind {
    /// The name that the status uses.
    pub fn name(&self) -> &'static str {
        match self {
            OperationKind::Bootstrap { .. } => "Bootstrap",
            OperationKind::Adopt { .. } => "Adopt",
            OperationKind::AddMembers { .. } => "AddMembers",
            OperationKind::RemoveMember { .. } => "RemoveMember",
            OperationKind::ReplaceMember { .. } => "ReplaceMember",
            OperationKind::RollMember { .. } => "RollMember",
            OperationKind::RestartMember { .. } => "RestartMember",
            OperationKind::GrowOffline { .. } => "GrowOffline",
            OperationKind::Wake => "Wake",
            OperationKind::RecoverQuorum { .. } => "RecoverQuorum",
        }
    }

    pub fn members(&self) -> Vec<&str> {
        match self {
            OperationKind::Bootstrap { member }
            | OperationKind::RemoveMember { member }
            | OperationKind::GrowOffline { member }
            | OperationKind::RestartMember { member }
            | OperationKind::RollMember { member } => vec![member],
            OperationKind::AddMembers { members } => members.iter().map(String::as_str).collect(),
            OperationKind::ReplaceMember { old, new, .. } => vec![old, new],
            OperationKind::RecoverQuorum { survivor, .. } => vec![survivor],
            OperationKind::Adopt { .. } | OperationKind::Wake => Vec::new(),
        }
    }

    /// The members that are to join.
    pub fn joining(&self) -> Vec<&str> {
        match self {
            OperationKind::AddMembers { members } => members.iter().map(String::as_str).collect(),
            OperationKind::ReplaceMember { new, .. } => vec![new],
            OperationKind::Bootstrap { member } => vec![member],
            _ => Vec::new(),
        }
    }

    /// The member that is to be removed.
    pub fn leaving(&self) -> Option<&str> {
        match self {
            OperationKind::RemoveMember { member } => Some(member),
            OperationKind::ReplaceMember { old, .. } => Some(old),
            _ => None,
        }
    }
}

impl Display for OperationKind {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        match self {
            OperationKind::Bootstrap { member } => {
                write!(f, "bootstrap the cluster with {member}")
            }
            OperationKind::Adopt { cluster_uid } => {
                write!(f, "adopt the volumes of cluster {cluster_uid}")
            }
            OperationKind::AddMembers { members } => write!(f, "add {}", members.join(" and ")),
            OperationKind::RemoveMember { member } => write!(f, "remove {member}"),
            OperationKind::ReplaceMember { old, new, why } => {
                write!(f, "replace {old}, {why}, with {new}")
            }
            OperationKind::RollMember { member } => {
                write!(f, "restart {member} with the new revision")
            }
            OperationKind::RestartMember { member } => write!(f, "restart {member} as requested"),
            OperationKind::GrowOffline { member } => {
                write!(f, "stop {member} while its volume grows")
            }
            OperationKind::Wake => f.write_str("end the hibernation"),
            OperationKind::RecoverQuorum { survivor, begun, recovered, .. } => {
                let rest = match (begun, recovered) {
                    (_, true) => ", recovered",
                    (true, false) => ", started",
                    (false, false) => "",
                };
                write!(f, "recover the quorum from {survivor}{rest}")
            }
        }
    }
}

impl Display for Replace {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Replace::VolumeLost => "whose volume is lost",
            Replace::NodeGone => "whose node no longer exists",
            Replace::NodeSilent => "whose node does not report",
            Replace::NotPrepared => "whose node does not set up its volume and network",
            Replace::CrashLoop => "which exits after each start",
            Replace::StartHangs => "which does not finish its start",
            Replace::DiskFails => "whose disk hangs or fails",
            Replace::NodeLeaves => "whose node is cordoned or being removed",
            Replace::Corrupt => "whose data is corrupt",
            Replace::Differs => "whose data differs from that of the others",
            Replace::ClaimDeleted => "whose volume claim is being deleted",
            Replace::Asked => "as requested",
            Replace::OtherVolume => "for another class or size of volume",
            Replace::Ephemeral => "because its data does not outlive its pod",
        })
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Outcome::Done => "done",
            Outcome::CameBack => "the member has recovered",
            Outcome::NotWanted => "no longer required",
            Outcome::CannotJoin => "the member cannot join",
            Outcome::Preempted => "postponed",
            Outcome::Rejected => "the API server rejects the new pod",
        })
    }
}

impl Display for Why {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Why::Begun => "the cluster is bootstrapped",
            Why::Outdated => "outdated",
            Why::Requested => "restart requested",
            Why::Stopped => "stop requested",
            Why::Reserved => "it has reserved its node",
            Why::VolumeGrows => "its volume grows",
            Why::CannotStart => "cannot start",
            Why::OutdatedWithoutQuorum => "outdated, and no quorum is reachable",
            Why::Ended => "terminated",
            Why::JoinsAnOldMembership => "outdated initial cluster",
            Why::Removed => "member removed",
            Why::Hibernates => "hibernation",
            Why::ClusterDeleted => "cluster deleted",
            Why::Abandoned => "recovery from another member",
            Why::Recovers => "recovery",
        })
    }
}

impl Display for Action {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        match self {
            Action::RecordTarget(target) => write!(
                f,
                "record target: {} replicas, version {}, revision {}",
                target.replicas, target.version, target.revision
            ),
            Action::RecordClusterId(id) => write!(f, "record cluster ID {id}"),
            Action::RecordOperation { operation, .. } => {
                write!(f, "record operation {}: {}", operation.id, operation.kind)
            }
            Action::FinishOperation { id, outcome, .. } => {
                write!(f, "finish operation {id}: {outcome}")
            }
            Action::UpdateBudget { min_available: Some(min) } => {
                write!(f, "set the disruption budget: minAvailable {min}")
            }
            Action::UpdateBudget { min_available: None } => {
                f.write_str("delete the disruption budget")
            }
            Action::EnsureMemberObject { name, seed, revision, .. } => {
                let seed = if *seed { ", first member" } else { "" };
                write!(f, "apply QuorateMember {name}, revision {revision}{seed}")
            }
            Action::EnsureVolume { name } => write!(f, "create the volume claim of {name}"),
            Action::EnsurePod { name, revision, start, .. } => {
                let start = match start {
                    Start::New => "new",
                    Start::Existing => "existing",
                    Start::Recover => "recover",
                    Start::Reserve => "to reserve a node",
                };
                write!(f, "create pod {name}, revision {revision}, {start}")
            }
            Action::GrowVolume { name, bytes, .. } => {
                write!(f, "grow the volume of {name} to {bytes} bytes")
            }
            Action::LabelPod { name, voter, .. } => write!(f, "label pod {name}: voter={voter}"),
            Action::DeletePod { name, why, .. } => write!(f, "delete pod {name}: {why}"),
            Action::DeleteVolume { name, .. } => write!(f, "delete the volume claim of {name}"),
            Action::ReleaseVolume { name, .. } => write!(f, "release the volume claim of {name}"),
            Action::DeleteMemberObject { name, .. } => write!(f, "delete QuorateMember {name}"),
            Action::AcceptStop { name } => write!(f, "accept the request to stop {name}"),
            Action::ClearLeadRequest { name } => {
                write!(f, "remove the request that {name} becomes the leader")
            }
            Action::MemberAddLearner { name, .. } => write!(f, "add {name} as a learner"),
            Action::MemberPromote { name, .. } => write!(f, "promote {name}"),
            Action::MemberUpdate { name, peer_url, .. } => {
                write!(f, "change the peer URL of {name} to {peer_url}")
            }
            Action::MemberRemove { name, .. } => write!(f, "remove {name} from the membership"),
            Action::MoveLeader { from, to } => write!(f, "move the leader from {from} to {to}"),
            Action::Compact { revision } => write!(f, "compact at revision {revision}"),
            Action::Defragment { name, .. } => write!(f, "defragment {name}"),
            Action::Disarm { member, kind } => {
                let kind = match kind {
                    AlarmKind::NoSpace => "NOSPACE",
                    AlarmKind::Corrupt => "CORRUPT",
                };
                write!(f, "disarm {kind} of {member}")
            }
            Action::ReleaseCluster => f.write_str("remove the finalizer of the cluster"),
            Action::RecordMigration(stage) => f.write_str(match stage {
                Stage::Reversible => "record the beginning of the migration",
                Stage::Irreversible => "record that the migration cannot be rolled back",
                Stage::Replaced => "record that the old members are replaced",
                Stage::RolledBack => "record that the migration is rolled back",
            }),
            Action::StartCheck => f.write_str("create the pod that checks the source"),
            Action::DeleteCheck => f.write_str("delete the pod that checks the source"),
            Action::StartBackup => f.write_str("create the backup before the migration"),
            Action::CompareMembers { hashed, .. } => {
                f.write_str("compare the member lists of the voters")?;
                for (at, id) in hashed.iter().enumerate() {
                    let separator = if at == 0 { ", and the hashes of" } else { "," };
                    write!(f, "{separator} {id}")?;
                }
                Ok(())
            }
            Action::RouteService { name, to } => match to {
                Side::Own => write!(f, "route the Service {name} to the members of the operator"),
                Side::Etcd => write!(f, "route the Service {name} to the members of etcd"),
            },
            Action::ScaleStatefulSet { name, from, to } => {
                write!(f, "scale the StatefulSet {name} from {from} to {to}")
            }
        }
    }
}
