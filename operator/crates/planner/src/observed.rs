//! The planner's input: the observed state of one cluster. Times are milliseconds of the observer's
//! clock.
//!
//! A value that could not be read is `Unknown` or `None`. The observer never guesses a value and
//! never reuses one from an earlier reconcile. Only the `since` times are kept.

use quorum::{MemberId, Role};

use crate::{Action, ClusterId, Migration, Operation, Probe, RestartOf, Stop, Version};

/// The input of [`plan`](crate::plan()).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub now_ms: u64,
    /// From the spec and the annotations of the `QuorateCluster`.
    pub desired: DesiredState,
    /// The operator's records in the cluster's status.
    pub recorded: Recorded,
    /// The `QuorateMember` objects of this cluster, each with its Pod, volume claim and probe, in
    /// any order.
    pub members: Vec<MemberObject>,
    /// Volume claims named like members of this cluster that have no member object. `None`: they
    /// could not be read. Then no new member number is used, because it may be that of an old
    /// volume.
    pub kept_volumes: Option<Vec<KeptVolume>>,
    /// Pods named like members of this cluster that have neither a member object nor an owner.
    /// `None`: they could not be read.
    pub kept_pods: Option<Vec<KeptPod>>,
    pub origin: Origin,
    /// `None`: no member answered a linearizable MemberList. That does not prove that the quorum is
    /// lost.
    pub membership: Option<Membership>,
    /// Since when there has been a quorum without interruption, from the cluster's status. `None`:
    /// the last reconcile found none.
    pub quorum_since_ms: Option<u64>,
    pub budget: Budget,
    /// Actions that were rejected or failed and have not succeeded since. If the observer loses
    /// this list, each action is only tried once more.
    pub failed: Vec<FailedAction>,
    pub migration: Option<Migration>,
    /// The spec has a source, members have run, and the record of their migration is gone. Then
    /// `migration` is `None`, and unknown members may be the voters of the source.
    pub has_lost_migration: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredState {
    pub generation: i64,
    /// Name of the cluster. Its members are named `<cluster>-<number>`.
    pub cluster: String,
    /// UID of the `QuorateCluster`. It distinguishes this cluster from deleted ones of the same
    /// name.
    pub uid: String,
    /// Number of voters; 0 hibernates the cluster.
    pub replicas: u32,
    /// Quorate's version.
    pub version: Version,
    /// Hash of everything that a member's Pod is rendered from, including the version.
    pub revision: String,
    /// A new revision goes to one member, and to the others when it is approved.
    pub halts_after_first: bool,
    pub approved_revision: Option<String>,
    /// The loss of one such domain must not cost the quorum. Zones include nodes.
    pub spread: Option<Domain>,
    /// The operator takes no action.
    pub paused: bool,
    /// The cluster has a deletion timestamp.
    pub deletion_requested: bool,
    /// The deletion keeps everything that the cluster owns, as with `--cascade=orphan`.
    pub orphans: bool,
    pub deletion_protection: bool,
    /// Applies to the volume of a removed member, and to all volumes when the cluster is deleted.
    pub retention: Retention,
    pub storage: Storage,
    /// Of the volumes of several deleted clusters of the same name, adopt those of the last one.
    pub adopt: bool,
    /// The first member starts with the data of a backup.
    pub restores: bool,
    /// A user has requested the recovery of a lost quorum.
    pub recover: Option<RecoverOrder>,
    /// The text of a recovery request that does not name a cluster and a member.
    pub recover_malformed: Option<String>,
}

/// Something whose members fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    Node,
    Zone,
}

/// The volumes that the spec requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Storage {
    pub bytes: u64,
    pub expansion: Expansion,
    /// A member's data is lost with its Pod. There are no claims: see [`Volume::ephemeral`].
    pub ephemeral: bool,
}

/// How a member gets a larger volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expansion {
    /// The volume grows while the member runs.
    Online,
    /// The volume grows only while no Pod uses it.
    Offline,
    /// The member is replaced.
    Replace,
}

/// Whether volumes are kept when their member is removed or the cluster is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// They stay, without an owner.
    Retain,
    /// They are deleted.
    Delete,
}

/// A user's request to recover a lost quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverOrder {
    /// Distinguishes this request from the next one; the value of the annotation. A request that
    /// [`Recorded::recovery_done`] names is complete and is not followed again.
    pub id: String,
    /// Must be the recorded ID of this cluster.
    pub cluster_id: ClusterId,
    /// Name of the member whose data the cluster continues with.
    pub survivor: String,
    /// The user asserts that members on nodes that do not report never return. Without this a
    /// recovery waits while those members could form a quorum without the survivor.
    pub others_are_gone: bool,
}

/// The operator's records in the cluster's status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recorded {
    /// The cluster's ID since its first quorum. If members report another ID, the operator stops.
    pub cluster_id: Option<ClusterId>,
    /// The number of the next member. It only increases, so that a new member never gets an old
    /// volume.
    pub member_number_next: u64,
    /// The spec that the operator is applying.
    pub target: Option<Target>,
    /// The last revision that all members had.
    pub current_revision: Option<String>,
    /// The operation in progress.
    pub operation: Option<Operation>,
    /// The ID of the next operation. It only increases.
    pub operation_id_next: u64,
    /// Start times of the operations that replaced a failed member without a request, oldest first.
    /// Entries older than an hour may be dropped.
    pub replacements_ms: Vec<u64>,
    /// [`RecoverOrder::id`] of the last completed recovery.
    pub recovery_done: Option<String>,
}

/// The spec that the operator applies until the cluster matches it or another spec can replace it
/// safely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The generation of the spec that it was taken from.
    pub generation: i64,
    /// Number of voters; 0 hibernates the cluster.
    pub replicas: u32,
    pub version: Version,
    /// Hash of everything that a member's Pod is rendered from.
    pub revision: String,
}

/// A `QuorateMember` with its Pod, its volume claim and the result of probing it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberObject {
    /// `<cluster>-<number>`; also the Pod's name.
    pub name: String,
    pub uid: String,
    /// The number in its name.
    pub number: u64,
    /// The only peer URL that the operator adds it with. It identifies the member in the
    /// membership.
    pub peer_url: String,
    /// The peer URL that replaces it, with another scheme. Every member can use both.
    pub peer_url_next: Option<String>,
    /// It was created to bootstrap the cluster.
    pub seed: bool,
    /// The revision that its Pod should have. The object holds everything that the Pod is rendered
    /// from, so this revision can still be rendered after the cluster's spec has changed.
    pub revision: String,
    /// The object has a deletion timestamp: a user requests the member's safe replacement, or the
    /// operator has removed the member.
    pub deletion_requested: bool,
    /// Its last known role, from its status, for when the membership cannot be read. `None`: it was
    /// never seen in the membership.
    pub last_role: Option<Role>,
    /// The last version that it ran, from its status. `None`: it has never answered.
    pub last_version: Option<Version>,
    /// Its volume is known to hold its data, from its status:
    /// [`MemberSummary::data_intact`](crate::MemberSummary::data_intact) of the last plan.
    pub data_intact: bool,
    /// From its status: [`MemberSummary::data_differs`](crate::MemberSummary::data_differs) of the
    /// last plan.
    pub data_differs: bool,
    /// From its status: [`MemberSummary::failed_since_ms`](crate::MemberSummary::failed_since_ms)
    /// of the last plan.
    pub failed_since_ms: Option<u64>,
    pub place: Place,
    /// Its volume is known to belong to a node. This is read only for a single voter.
    pub has_local_volume: bool,
    pub leaving_node: Option<LeavingNode>,
    pub stop: Stop,
    /// A user has requested that it becomes the leader.
    pub lead_requested: bool,
    pub pod: Pod,
    pub volume: Volume,
    pub probe: Probe,
}

/// Where the Pod of a member runs, or has run last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    pub node: Option<String>,
    pub zone: Option<String>,
}

impl Place {
    pub(crate) fn of(&self, domain: Domain) -> Option<&str> {
        match domain {
            Domain::Node => self.node.as_deref(),
            Domain::Zone => self.zone.as_deref(),
        }
    }
}

/// The only node that can use a member's volume is cordoned, or is being removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeavingNode {
    pub since_ms: u64,
    /// It is being deleted, an autoscaler has marked it, or it was deleted after its cordon.
    pub is_removed: bool,
}

/// The Pod of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pod {
    /// Could not be read.
    Unknown,
    Absent,
    Present(PodFacts),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodFacts {
    pub uid: String,
    /// The revision that it was rendered from.
    pub revision: String,
    pub start: Start,
    /// A user has requested a restart since it was created.
    pub restart: Option<RestartOf>,
    /// Digest of the membership that its `--initial-cluster` was made from, from an annotation of
    /// the Pod. It matters only until the member has started once. `None` where it is not known.
    pub membership: Option<String>,
    /// It has the labels of its cluster and member. Without them no Service selects the Pod, and
    /// the other members cannot resolve its name.
    pub labelled: bool,
    /// It has the label of a voter, so the disruption budget counts it.
    pub labelled_voter: bool,
    pub phase: PodPhase,
    /// Its member's process has just started, or still reads its data, so it need not answer yet.
    pub starting: bool,
    /// When its process began, if that runs and has not passed its startup probe: it reads its data,
    /// or repairs its database.
    pub loading_since_ms: Option<u64>,
    /// Its node has stopped reporting. The Pod's status is outdated, and its process may still
    /// run.
    pub node_silent: bool,
    /// The node that it is scheduled on.
    pub node: Option<String>,
    /// The cause that Kubernetes reports if it does not run, such as the last line of its log.
    pub problem: Option<String>,
    /// Another container than the member's that is not ready. The member may be healthy, but no
    /// Service routes clients to it.
    pub unready_sidecar: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodPhase {
    Pending(Pending),
    Running {
        /// The result of its readiness probe.
        ready: bool,
    },
    /// Its container exits after each start.
    CrashLooping {
        restarts: u32,
    },
    /// It has a deletion timestamp. On a node that does not report it may stay so, and its process
    /// may still run.
    Terminating,
    /// It has terminated and will not be restarted: it was evicted, or its node was shut down.
    Ended,
}

/// Why a Pod has not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pending {
    /// No problem is known.
    Starting,
    /// It is scheduled, and its node has not set up its volume and network yet.
    Preparing { since_ms: u64 },
    /// Velero is to restore the files of its volume, which it does only through this Pod.
    Restoring,
    /// No node accepts it.
    Unschedulable,
    /// Its image cannot be pulled, or its name is invalid.
    Image,
    /// Its claim waits for a volume or a storage class.
    Volume,
    /// Its volume restricts it to some nodes, and none of these accepts it.
    VolumeNode,
    /// Its container cannot be created from its spec.
    Config,
}

/// How a member starts. A member with data on its volume ignores `New` and `Existing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Start {
    /// It bootstraps a cluster of one: `--initial-cluster-state=new`. This happens once in the
    /// lifetime of a cluster.
    New,
    /// It joins the existing cluster: `--initial-cluster-state=existing`.
    Existing,
    /// Its data becomes a cluster of one before it starts (`quorate util recover`, which keeps a
    /// copy).
    Recover,
    /// It does not start: its Pod only takes a node and a volume, before the member is added. The
    /// phase of such a Pod is `Ended` exactly if its container has succeeded.
    Reserve,
}

/// The volume claim of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// Could not be read.
    Unknown,
    Absent,
    Present(VolumeFacts),
}

impl Volume {
    /// The volume that is part of a member's Pod. It is lost if the member has started and has no Pod.
    pub fn ephemeral(pod: &Pod, has_started: bool, bytes: Option<u64>) -> Volume {
        match pod {
            Pod::Unknown => Volume::Unknown,
            Pod::Absent if has_started => Volume::Absent,
            // Without the UID of a cluster, it is neither deleted nor released.
            Pod::Absent | Pod::Present(_) => Volume::Present(VolumeFacts {
                uid: String::new(),
                phase: VolumePhase::Bound,
                nodes_unread: false,
                node_needed_in: None,
                released: false,
                recreated: false,
                cluster_uid: String::new(),
                size: bytes.map(|bytes| VolumeSize {
                    requested_bytes: bytes,
                    bytes,
                    growth: None,
                    grows_since_ms: None,
                }),
                other_class: false,
            }),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeFacts {
    pub uid: String,
    pub phase: VolumePhase,
    /// It is bound, its Pod is not scheduled or its node is leaving, and the operator could not read
    /// the nodes that can use the volume.
    pub nodes_unread: bool,
    /// With [`VolumePhase::NoNodeNow`]: where a node is needed, such as `zone b`.
    pub node_needed_in: Option<String>,
    /// It has the label of a released volume: its member was removed, and it is never adopted.
    pub released: bool,
    /// It has replaced the claim that the member last ran on, and may have the same data, older
    /// data or none. Until the member answers from it, it is never deleted, and its phase is `Lost`
    /// unless it has a Pod, or an adoption or a recovery is in progress.
    pub recreated: bool,
    /// UID of the cluster that its data belongs to; empty if the claim does not have the
    /// annotation.
    pub cluster_uid: String,
    /// `None` if it is not known; then the size is no reason for a change.
    pub size: Option<VolumeSize>,
    /// The spec names another storage class than the one that the claim was created with.
    pub other_class: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VolumeSize {
    /// The size that the operator has last requested.
    pub requested_bytes: u64,
    /// The size that it has or grows to. It is larger if a provider has rounded it up, or if a user
    /// has edited the claim.
    pub bytes: u64,
    pub growth: Option<Growth>,
    /// When the operator requested the growth.
    pub grows_since_ms: Option<u64>,
}

/// The two steps in which a volume grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Growth {
    /// The provider enlarges the device.
    Device,
    /// The kubelet enlarges the file system, at the latest when a Pod mounts it.
    FileSystem {
        since_ms: u64,
        /// The member's Pod is older than this step.
        mounted_before: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumePhase {
    /// Not bound yet. Some storage classes bind a volume only when a Pod uses it.
    Pending,
    Bound,
    /// Bound, and no Node object is left that can use the volume.
    Stranded,
    /// Bound to a volume that does not belong to one node but, for example, to a zone, and there is
    /// no node at the moment that can use it.
    NoNodeNow,
    /// Its volume no longer exists.
    Lost,
    /// It is being deleted. No Pod is started on it.
    Terminating,
}

/// A volume claim without a member object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptVolume {
    /// The member that it belonged to, `<cluster>-<number>`.
    pub member: String,
    /// The number in the member's name.
    pub number: u64,
    pub uid: String,
    /// It has the label of the cluster. Otherwise it may belong to another program.
    pub labelled: bool,
    /// It has the label of a released volume: its member was removed.
    pub released: bool,
    /// UID of the cluster that its data belongs to; empty if the claim does not have the
    /// annotation.
    pub cluster_uid: String,
}

/// A Pod without a member object, as a restore creates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptPod {
    /// Its name, `<cluster>-<number>`.
    pub member: String,
    pub number: u64,
    /// It has the label of a voter, so the client Service selects it.
    pub labelled_voter: bool,
}

/// Where the data on the claims that are not released comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// A cluster has started from the backup that the spec names, and has run on these claims since.
    pub is_restored: bool,
    /// The data was written there, and has the peer URLs of that namespace.
    pub other_namespace: Option<String>,
}

/// The membership, from a linearizable MemberList.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub cluster_id: ClusterId,
    pub leader: MemberId,
    /// The digest that docs/machines/membership.md describes.
    pub digest: String,
    pub members: Vec<ClusterMember>,
    /// The leader's commit index. It is read before the other members are probed, so that a member
    /// with the whole log is not taken for one that is behind while clients write.
    pub committed: u64,
    /// The leader's `--max-learners`.
    pub learners_max: u32,
    pub alarms: Vec<Alarm>,
    pub store_revision: i64,
    /// The highest revision that is known to be compacted, because a read at the revision before it
    /// was rejected. 0: not known.
    pub compacted_revision: i64,
    /// The backend quota, in bytes.
    pub quota: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    pub id: MemberId,
    /// Empty until it has started once.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub role: Role,
    /// The number n if its peer URL is that of `<cluster>-<n>` and n was assigned already,
    /// or the member has started under that name. It distinguishes a member whose object was
    /// deleted from one that the operator did not add.
    pub number: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alarm {
    pub member: MemberId,
    pub kind: AlarmKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlarmKind {
    /// The quota is used up.
    NoSpace,
    /// The member's data differ from those of the others.
    Corrupt,
}

/// An action that was rejected or that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedAction {
    pub action: Action,
    /// The time of the last failure.
    pub at_ms: u64,
    /// Failures in a row, at least one.
    pub failures: u32,
    /// The API server rejected the Pod that the action would create. Otherwise the failure has
    /// another cause than the Pod.
    pub rejected: bool,
    /// The error of the API server or of the member.
    pub why: String,
}

/// An action that frees space in a full database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Remedy {
    /// Compact the store.
    Compact,
    /// Defragment this member's database.
    Defragment(MemberId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// Could not be read.
    Unknown,
    Absent,
    /// Its `minAvailable`.
    Present(u32),
}
