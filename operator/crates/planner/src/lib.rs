//! # planner: computes the operator's next action for one cluster
//!
//! ```text
//!   Observed ─┐
//!             ├─▶ plan ─▶ Plan { one Action?, WaitingOn…, Summary }
//!   Policy  ──┘              │
//!                            └─▶ check: invariants, implemented without the code of plan
//! ```
//!
//! The planner is a pure function: no clock, no randomness, no Kubernetes types, no I/O. The same
//! input gives the same plan, so an operator that crashes between two actions continues at the same
//! point. A plan has at most one action, and a typed reason for each action that it does not take.
//!
//! **Stages.** `plan` runs these stages in order. The first one that acts or waits ends the plan:
//!
//! ```text
//! paused · deleted                                              no action, or deletion of the cluster
//! examine source                                                a migration from etcd has not begun
//! bootstrap · same cluster · recover · grow volumes · hibernate there is no quorum yet, or it is lost
//! start again · repair · without quorum                         safe with and without a quorum
//! unknown members · missing objects · cleanup · labels · alarms there is a quorum; no operation is needed
//! record · budget                                               the spec, and the disruption budget
//! steer                                                         a user stops a member, or moves the leader
//! migrate                                                       all steps next to members of etcd
//! postpone · continue operation                                 the operation in progress
//! restart first · replace · upgrade · scale · volumes · roll    the next operation
//! ```
//!
//! **One operation at a time.** Everything that takes more than one action is an [`Operation`]. It
//! is recorded in the cluster's status before its first action. The next action follows from the
//! membership and the Pods alone, so [`plan()`] also resumes an operation after a restart.
//!
//! **The quorum.** The crate `quorum` decides whether a membership change is safe, and the leader
//! checks the change again with the same code. This crate only adds refusals: it waits for a voter
//! that is unhealthy for a moment, and it adds, restarts or removes healthy members only while all
//! other voters are healthy. It adds no refusal for a promotion next to an unhealthy voter, because
//! `quorum` allows that only where the promotion makes the loss of any one voter harmless.
//!
//! **Without a quorum** the planner only creates a Pod again on the volume of its member, and gives
//! a Pod that cannot start the revision that repairs it. Everything else waits for a user. A
//! member that had data never starts on an empty volume. A Pod on a node that does not report is
//! not treated as deleted, even if it has a deletion timestamp.
//!
//! **The target** is the spec that the operator works on, recorded in the status, so that an edit
//! does not change an operation in progress. The next spec is taken between two operations, where
//! every state is safe, or when the operation is stuck.
//!
//! **An action that fails** delays only the actions that depend on it. It is retried with a growing
//! delay, and the plan continues with the next member and the next stage. A member object gets a
//! revision only if the API server accepts a Pod of it, and a revision that one member cannot start
//! with is given to no other member.
//!
//! The tests run the planner against a small model of Kubernetes and of the members
//! (`tests/planner/world.rs`): scenarios in `testdata`, and a search through all states that faults
//! and edits reach.
#![forbid(unsafe_code)]

mod action;
mod attention;
mod check;
mod conditions;
mod facts;
mod message;
mod migration;
mod no_quorum;
mod observed;
mod placement;
mod plan;
mod policy;
mod probe;
mod progress;
mod request;
mod summary;
mod waiting;

pub use action::{Action, Operation, OperationKind, Outcome, Replace, Why};
pub use check::{Violation, check};
pub use conditions::{Condition, ConditionKind, Truth};
pub use migration::{
    Backup, Check, Compared, EtcdMember, HandOver, Migration, SelectedPod, Service, Side, Stage,
    StatefulSet, Unidentified, Until,
};
pub use observed::{
    Alarm, AlarmKind, Budget, ClusterMember, DesiredState, Domain, Expansion, FailedAction, Growth,
    KeptPod, KeptVolume, LeavingNode, MemberObject, Membership, Observed, Origin, Pending, Place,
    Pod, PodFacts, PodPhase, Recorded, RecoverOrder, Remedy, Retention, Start, Storage, Target,
    Volume, VolumeFacts, VolumePhase, VolumeSize,
};
pub use placement::{Placement, placement};
pub use plan::{Plan, plan};
pub use policy::Policy;
pub use probe::{Answer, ClusterId, Probe, Version};
pub use progress::{EtcdSummary, MigrationPhase, Progress};
pub use quorum::{Cause, Finding, MemberId, Role};
pub use request::{Refusal, Request, RestartOf, Stop};
pub use summary::{MemberSummary, Phase, Quorum, Summary};
pub use waiting::{
    BlockedChange, Broken, ExistingData, Part, RecoveryRefused, Survivor, VersionRefused, WaitingOn,
};
