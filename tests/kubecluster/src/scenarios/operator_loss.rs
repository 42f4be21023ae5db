//! The node of the leading operator fails, and another replica of the chart's defaults takes over.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use super::writes::Writer;
use super::{NAMESPACE, OPERATOR_NAMESPACE, TIMEOUT, TestCluster, is_ready, name_of, node_of};
use crate::process::until;

/// The goal for the time from the loss of the node to an action of another replica.
const TAKE_OVER_MAX: Duration = Duration::from_secs(30);

/// The node has a member too, so the other replica finds a cluster with a voter that does not answer.
pub(super) fn kill_the_node_of_the_operator(test: &TestCluster) -> Result<String> {
    let replicas = until_two_replicas(test)?;
    let node = node_of(&test.leading_operator()?)?.to_owned();
    let mut writer = Writer::start(test, &[&node])?;
    let members = test.members()?;

    let start = Instant::now();
    test.kube.node(&["kill", &node])?;
    set_budget(test, false)?;
    let took = start.elapsed();
    // A new Pod would come in time too, but only because this Kubernetes evicts after seconds.
    let successor = name_of(&test.leading_operator()?)?.to_owned();
    ensure!(replicas.contains(&successor), "{successor} has acted, expected one of {replicas:?}");
    writer.excuse_failures()?;

    set_budget(test, true)?;
    test.kube.node(&["start", &node])?;
    test.until_ready(3)?;
    let now = test.members()?;
    ensure!(now == members, "the members were {members:?} and are {now:?}");
    let note = format!("another replica acted after {took:.1?}; {}", writer.finish()?);
    ensure!(took <= TAKE_OVER_MAX, "{note}; expected an action within {TAKE_OVER_MAX:?}");
    Ok(note)
}

/// Waits for two ready replicas, and returns their names. They must be on different nodes.
fn until_two_replicas(test: &TestCluster) -> Result<Vec<String>> {
    let running = "--field-selector=status.phase=Running";
    let pods = until("two ready operators", TIMEOUT, || {
        let list = test.kube.get(&["pods", "-n", OPERATOR_NAMESPACE, running])?;
        let pods: Vec<_> = super::items(&list["items"]).cloned().collect();
        let ready = pods.iter().filter(|pod| is_ready(pod)).count();
        ensure!(pods.len() == 2 && ready == 2, "{ready} of {} Pods are Ready", pods.len());
        Ok(pods)
    })?;
    let node = node_of(&pods[0])?;
    ensure!(node != node_of(&pods[1])?, "both replicas of the operator are on {node}");
    pods.iter().map(|pod| Ok(name_of(pod)?.to_owned())).collect()
}

/// Requests an action that affects no Pod, and waits for it.
pub(super) fn set_budget(test: &TestCluster, is_enabled: bool) -> Result<()> {
    test.patch(&json!({ "spec": { "podDisruptionBudget": { "enabled": is_enabled } } }))?;
    let expected = usize::from(is_enabled);
    until(&format!("{expected} disruption budgets"), TIMEOUT, || {
        let found = test.kube.kubectl(&["get", "pdb", "-n", NAMESPACE, "-o", "name"])?;
        ensure!(found.lines().count() == expected, "found {found:?}");
        Ok(())
    })
}
