//! The objects that only a migration needs, and the report of the Pod that checks its source.

pub(crate) mod hosts;
mod remedies;
pub(crate) mod surroundings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use crd::{MemberIdText, MigrationStage, QuorateBackup};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod, Service};
use kube::ResourceExt as _;
use manifests::migration::{CHECK_CONTAINER, GENERATION_ANNOTATION, check_pod_name};
use serde::Deserialize;

use self::surroundings::Surroundings;
use super::objects::ClusterObjects;

/// An object, or why it cannot be used.
pub(crate) type Found<T> = Result<T, String>;

/// They are in no cache, and are read in each reconcile.
#[derive(Debug, Clone, Default)]
pub(crate) struct MigrationObjects {
    /// those of `spec.migration.services`; `Ok(None)`: it does not exist
    pub services: Vec<(String, Found<Option<Service>>)>,
    /// by the name of a Service, the Pods of its selector for etcd
    pub endpoints: BTreeMap<String, Found<Vec<Endpoint>>>,
    /// what the API server would refuse in a later step, or lacks for it
    pub refusals: Vec<String>,
    /// the source's StatefulSet; `Ok(None)`: it does not exist
    pub stateful_set: Option<Found<Option<Scale>>>,
    /// the backup before the migration, while it is awaited; `Ok(None)`: it does not exist
    pub backup: Option<Found<Option<QuorateBackup>>>,
    /// the obstacle if another `QuorateCluster` has the same source
    pub rival: Option<String>,
    /// the operator's `--migration-host`
    pub allowed_hosts: Vec<String>,
    /// the operator's `--cluster-domain`
    pub cluster_domain: String,
    pub surroundings: Surroundings,
}

/// A Pod as a Service would reach it.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub pod: String,
    pub address: SocketAddr,
    pub is_ready: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Scale {
    pub replicas: u32,
    /// the labels that its selector requires
    pub labels: BTreeMap<String, String>,
}

/// The file of `quorate migrate check --summary-file`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CheckReport {
    pub verdict: String,
    #[serde(rename = "clusterID")]
    pub cluster_id: Option<MemberIdText>,
    pub cluster_version: Option<String>,
    #[serde(rename = "memberIDs")]
    pub member_ids: Vec<MemberIdText>,
    pub has_quorate: bool,
    pub has_auth: bool,
    #[serde(rename = "hasJWT")]
    pub has_jwt: Option<bool>,
    pub database_bytes: Option<i64>,
    pub quota_bytes: Option<i64>,
    /// `None` from an image that does not examine the clients
    #[serde(rename = "hasClientTLS")]
    pub has_client_tls: Option<bool>,
    /// the values of flags by their names; `None` if only a finding has them
    pub settings: Option<BTreeMap<String, String>>,
    pub findings: Vec<Finding>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Finding {
    pub severity: String,
    pub code: String,
    cause: Option<String>,
    message: String,
    next_step: String,
}

impl CheckReport {
    /// Whether members of the operator can join.
    pub(crate) fn has_passed(&self) -> bool {
        let can_hold = matches!(self.cluster_version.as_deref(), Some("3.5" | "3.6" | "3.7"));
        self.verdict == "ready" && !self.has_quorate && can_hold
    }
}

impl Finding {
    /// The message with the next step, which names the field of the spec in place of a flag.
    pub(crate) fn text(&self) -> String {
        let next_step = remedies::next_step(&self.code, self.cause.as_deref());
        let next_step = next_step.unwrap_or(&self.next_step);
        format!("{}; {next_step}", self.message)
    }
}

impl ClusterObjects {
    /// The URL by which the operator reaches a URL of etcd, if it may.
    pub(crate) fn etcd_url(&self, url: &str) -> Option<String> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let migration = &self.migration;
        hosts::for_operator(url, &namespace, &migration.cluster_domain, &migration.allowed_hosts)
    }

    /// The next step for a URL to which the operator may not connect.
    pub(crate) fn etcd_url_hint(&self, url: &str) -> String {
        hosts::hint(url, &self.cluster.namespace().unwrap_or_default())
    }

    /// The Pod that checks the source.
    pub(crate) fn check_pod(&self) -> Option<&Arc<Pod>> {
        self.pod(&check_pod_name(&self.cluster.name_any()))
    }

    /// That Pod, if it checks the current spec.
    pub(crate) fn current_check_pod(&self) -> Option<&Arc<Pod>> {
        let generation = self.cluster.metadata.generation?.to_string();
        let is_current = |pod: &&Arc<Pod>| {
            pod.annotations().get(GENERATION_ANNOTATION) == Some(&generation)
                && pod.metadata.deletion_timestamp.is_none()
        };
        self.check_pod().filter(is_current)
    }

    /// The last run of the check that has ended.
    pub(crate) fn check_run(&self) -> Option<&ContainerStateTerminated> {
        let statuses = self.current_check_pod()?.status.as_ref()?;
        let mut containers = statuses.container_statuses.iter().flatten();
        let container = containers.find(|container| container.name == CHECK_CONTAINER)?;
        let mut states = container.state.iter().chain(&container.last_state);
        states.find_map(|state| state.terminated.as_ref())
    }

    pub(crate) fn check_report(&self) -> Option<CheckReport> {
        serde_json::from_str(self.check_run()?.message.as_ref()?).ok()
    }

    /// Whether the spec has a source, and no migration from it is in progress or complete.
    pub(crate) fn awaits_source(&self) -> bool {
        let stage = self.cluster.migration_stage();
        self.cluster.migration_source().is_some()
            && matches!(stage, None | Some(MigrationStage::RolledBack))
            && !self.has_lost_migration()
    }

    /// The objects were restored without their statuses. The cluster is then adopted like any other,
    /// and members of etcd count as unknown.
    pub(crate) fn has_lost_migration(&self) -> bool {
        let has_id = self.cluster.status.iter().any(|status| status.cluster_id.is_some());
        self.cluster.migration_source().is_some()
            && self.cluster.migration_record().is_none()
            && (has_id || !self.members.is_empty())
    }

    /// The ID of the cluster in which members of etcd are polled; `None` if there are none to poll.
    pub(crate) fn etcd_cluster_id(&self) -> Option<u64> {
        let recorded = self.cluster.status.as_ref()?.cluster_id.as_ref();
        if self.awaits_source() {
            let checked = self.check_report().filter(CheckReport::has_passed)?.cluster_id?;
            return recorded.unwrap_or(&checked).number().ok();
        }
        let is_moved = self.cluster.migration_stage() == Some(MigrationStage::Replaced);
        let may_return = is_moved && self.cluster.migration_source().is_some();
        recorded.filter(|_| self.cluster.is_mixed() || may_return)?.number().ok()
    }
}
