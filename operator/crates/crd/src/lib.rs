//! The kinds `QuorateCluster`, `QuorateMember`, `QuorateBackup` and `QuorateBackupSchedule`.
//!
//! ```text
//! QuorateCluster  spec    ← a user, GitOps, kubectl scale
//!                 status  ← the operator: members, quorum, current operation, reasons to wait
//! QuorateMember   spec    ← the operator: one object per member, with the template of its Pod
//!                 status  ← the operator: role, health, lag
//! ```
//!
//! The Rust types are the source of the CustomResourceDefinitions, which `definitions.rs` builds.
//! They are committed in `crds/` and in the operator's chart, and a test compares both with the
//! types (`cargo xtask crds` updates them). Conditions that a schema cannot express are CEL
//! validation rules next to the field, so that no webhook is needed.
//!
//! Rules of this crate:
//!
//! - A field of a spec is added when it works, not before.
//! - Every field has a description, which `kubectl explain` shows. A test checks the schemas.
//! - Every list, map and string has a maximum, so that the rules' cost stays within the API
//!   server's budget.
//! - IDs are strings of 16 hexadecimal digits, as a JSON number does not hold 64 bits.
//! - Objects that an older or newer version stored must load. New fields have defaults, and the
//!   enumerations of a status read unknown values as `Unknown`, since the operator does not
//!   manage an object that it cannot parse.
//!
//! This crate does not depend on the API server, the planner, or the shape of a Pod.
#![forbid(unsafe_code)]
#![expect(
    unreachable_pub,
    reason = "the derive macro KubeSchema repeats each public type inside a function"
)]

mod audit;
mod auth;
mod backup;
mod cluster;
mod conditions;
#[cfg(test)]
mod definitions;
mod extra_args;
mod forms;
mod member;
mod migration;
mod restorable;
mod schedule;
#[cfg(test)]
mod sentences;
mod service;
mod status;
mod steering;
mod store;
mod template;
mod tls;
mod values;

pub use audit::{Audit, AuditFailure};
pub use auth::{
    Access, Auth, AuthRole, AuthStatus, AuthUser, CLIENT_ROLE, Jwt, OPERATOR_USER, Permission,
};
pub use backup::{
    BackupAccounts, BackupPhase, BackupSource, DeletionPolicy, QuorateBackup, QuorateBackupSpec,
    QuorateBackupStatus, Snapshot,
};
pub use cluster::{
    Bootstrap, DisruptionBudget, Expansion, IssuerRef, Membership, NetworkPolicy, QuorateCluster,
    QuorateClusterSpec, Retention, Storage, Tls, WithoutTolerance,
};
pub use conditions::{ConditionStatus, ConditionType, Reason, condition, is_true, set_condition};
pub use extra_args::ExtraArg;
pub use member::{QuorateMember, QuorateMemberSpec, QuorateMemberStatus};
pub use migration::{
    EtcdMemberStatus, Migration, MigrationDestination, MigrationGoal, MigrationRecord,
    MigrationSource, MigrationStage, MigrationStatus, NewEtcdMember, RecordedEtcdMember, url_host,
};
pub use restorable::{Reach, Restorable, RestorePoint};
pub use schedule::{
    Archive, ArchiveStatus, BackupRetention, Gap, QuorateBackupSchedule, QuorateBackupScheduleSpec,
    QuorateBackupScheduleStatus, StoreCheck,
};
pub use service::{ClientService, PeerService};
pub use status::{
    Blocked, Health, MemberSummary, Operation, OperationKind, QuorateClusterStatus, QuorumNumbers,
    Recovery, Replacement, Restored, Role, Target, Waiting,
};
pub use steering::{
    APPROVE_ANNOTATION, LEAD_ANNOTATION, Placement, RESTART_ANNOTATION, Rollout, STOP_ACCEPTED,
    STOP_ANNOTATION, Spread, is_request,
};
pub use store::{AzureContainer, Bucket, GcsBucket, RestoreFrom, Store, StoreVolume};
pub use template::{
    AutoCompaction, CompactionMode, Image, MemberStorage, MemberTemplate, Options, PodTemplate,
    PrefixBudget, PullPolicy, PullSecret, StorageType, Transport,
};
pub use tls::{CLIENTS_RESTARTED_ANNOTATION, LifetimeText, TlsStatus};
pub use values::{DurationText, Error, MemberIdText, QuantityText, RetentionText};

pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

// For `quorate-operator reference limits`.
pub use tls::LIFETIME_MAX_DAYS;

pub const GROUP: &str = "quorate.dev";

pub const VERSION: &str = "v1alpha1";

/// Keeps a `QuorateCluster` until its deletion is allowed and its members are deleted.
pub const CLUSTER_FINALIZER: &str = "quorate.dev/cluster";

/// Keeps a `QuorateMember` until its member has left the cluster, or the cluster itself is deleted.
pub const MEMBER_FINALIZER: &str = "quorate.dev/member";

/// Keeps a `QuorateBackup` with the deletion policy `Delete` until its snapshot is deleted.
pub const BACKUP_FINALIZER: &str = "quorate.dev/backup";

/// Label on a `QuorateBackup`: the name of the schedule whose retention applies to it.
pub const SCHEDULE_LABEL: &str = "quorate.dev/schedule";

/// Annotation on a `QuorateCluster` that has lost its quorum: `<cluster ID>/<member name>` names
/// the survivor from whose data the cluster is recovered. Data that only the other members had is
/// lost. `/others-are-gone` after it confirms that members on nodes that do not report never
/// return; otherwise the recovery waits for them. The request is handled once, and removed when the
/// recovery is complete or there is a quorum.
pub const RECOVER_FROM_ANNOTATION: &str = "quorate.dev/recover-from";

/// Characters in a cluster's name. The names of its Services, Pods and volumes, which add `data-`
/// and `-` with a growing number, must not exceed the 63 characters of a DNS label.
pub const CLUSTER_NAME_MAX: u32 = 40;

/// With more than seven members every write waits for more machines, and the additional failures
/// that the cluster tolerates are unlikely.
pub const REPLICAS_MAX: i32 = 7;
