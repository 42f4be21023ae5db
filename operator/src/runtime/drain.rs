//! Limits the time for which the operator's own PodDisruptionBudget blocks a drain.
//!
//! The budget keeps the last replica until another one is ready. On a single node, or without room
//! on the others, that never happens, and a budget has no time limit. But it does not protect a Pod
//! that is not ready. So the last replica reports that, and continues to work until it is evicted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::flags::{ACT, Flags};
use crate::http::HttpState;
use crate::kubernetes::requests::answer;

/// Time between two reads of the budget. `kubectl drain` repeats an eviction as often.
const INTERVAL: Duration = Duration::from_secs(5);

/// The budget and the node of the operator's Pod.
pub(super) struct Drain {
    budgets: Api<PodDisruptionBudget>,
    budget: String,
    nodes: Api<Node>,
    node: String,
    timeout: Duration,
}

impl Drain {
    /// `None` if the operator has no budget.
    pub(super) fn of(flags: &Flags, client: &Client, namespace: &str) -> Option<Self> {
        Some(Self {
            budgets: Api::namespaced(client.clone(), namespace),
            budget: flags.own_budget.clone()?,
            nodes: Api::all(client.clone()),
            node: flags.own_node.clone()?,
            timeout: flags.own_budget_timeout,
        })
    }

    /// Updates the readiness until the process exits.
    pub(super) async fn report(self, http_state: Arc<HttpState>) {
        let mut blocked_since = None;
        loop {
            match tokio::time::timeout(ACT, self.is_blocked()).await {
                Ok(Ok(true)) => blocked_since = blocked_since.or(Some(Instant::now())),
                Ok(Ok(false)) => blocked_since = None,
                Ok(Err(error)) => {
                    tracing::warn!(error = answer(&error), "cannot read the own budget or node");
                }
                Err(_) => tracing::warn!("cannot read the own budget or node in time"),
            }
            let is_overdue = blocked_since.is_some_and(|since| since.elapsed() >= self.timeout);
            let was_overdue = http_state.blocks_drain.swap(is_overdue, Ordering::AcqRel);
            if is_overdue && !was_overdue {
                tracing::warn!(
                    node = self.node,
                    "the node is cordoned and no other replica is ready; permitting the eviction"
                );
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Whether the budget permits no eviction while the node is cordoned or being deleted.
    async fn is_blocked(&self) -> kube::Result<bool> {
        let budget = self.budgets.get_opt(&self.budget).await?;
        let status = budget.and_then(|budget| budget.status);
        if status.is_none_or(|status| status.disruptions_allowed.unwrap_or_default() > 0) {
            return Ok(false);
        }
        // The operator may list nodes, but not get them.
        let own = ListParams::default().fields(&format!("metadata.name={}", self.node));
        Ok(self.nodes.list(&own).await?.iter().any(|node| {
            let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
            is_cordoned || node.metadata.deletion_timestamp.is_some()
        }))
    }
}
