//! Builds the Kubernetes objects of a cluster and its members.
//!
//! ```text
//! QuorateCluster ─┬─ Service <cluster>-peers   headless, names of members, ready or not
//!                 ├─ Service <cluster>         for clients, ready voters only
//!                 ├─ PodDisruptionBudget       voters, an integer
//!                 ├─ NetworkPolicy             only members reach the peer port
//!                 ├─ Secret <cluster>-ca, -server, -client, -operator   with spec.tls
//!                 ├─ Secret <cluster>-root, -user-<name>                with spec.auth
//!                 └─ QuorateMember <cluster>-<n>
//!                       ├─ Pod <cluster>-<n>
//!                       └╌ PersistentVolumeClaim data-<cluster>-<n>   by its name only, see volume.rs
//! ```
//!
//! Solid lines are owner references: when the owner is deleted, the garbage collector deletes the
//! object.
//!
//! A Pod is built from its `QuorateMember` alone, whose `template` is a copy of the cluster's spec
//! from when the operator last updated that member. So an edit of the cluster reaches one member at
//! a time, and a Pod that is lost during a rolling change is recreated as it was.
//!
//! The [`revision()`] of a template is a hash of the fields that a user has set, not of the resulting
//! Pod: an operator that adds a label or supports a new field computes the same revision and
//! restarts no member.
//!
//! The operator's permissions are one table in [`rbac`], from which the chart's roles are
//! generated.
//!
//! This crate has no access to an API server or a clock. The planner decides when an object is
//! created.
#![forbid(unsafe_code)]

mod audit;
pub mod backup;
mod budget;
mod host;
mod image;
mod member;
pub mod migration;
mod names;
mod network_policy;
mod owner;
mod placement;
mod pod;
pub mod rbac;
mod restart;
mod revision;
mod secrets;
mod security;
mod services;
mod volume;

pub use budget::budget;
pub use host::{Error, Host, HostTemplate};
pub use image::{LOCAL_REPOSITORY, is_local_image};
pub use member::member_object;
pub use names::*;
pub use network_policy::{DefaultClients, network_policy};
pub use owner::{owned_by_cluster, owned_by_member};
pub use placement::{NODE_TOPOLOGY, ZONE_TOPOLOGY, limit_members};
pub use pod::{
    Begin, READINESS_PATH, Settings, identifies_by_certificate, make_reservation, pod,
    shared_arguments,
};
pub use restart::{CLUSTER_RESTART_ANNOTATION, MEMBER_RESTART_ANNOTATION, awaits_restart};
pub use revision::{revision, template};
pub use secrets::{
    certificate, certificate_lifetime_s, client_url, password_secret, secret, server_names,
};
pub use security::PodUser;
pub use services::{client_service, peer_service};
pub use volume::{restored_from, volume_claim, volume_claim_annotations};
