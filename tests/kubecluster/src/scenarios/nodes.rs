//! A provider exchanges the nodes of a cluster whose volumes are bound to their nodes, and nobody
//! helps the operator.
//!
//! ```text
//! surge        add a node → drain an old one → remove it → the same for the next
//! blue-green   add three nodes → cordon all old ones → drain them → remove them
//! ```
//!
//! The provider does not look at the QuorateCluster. It removes a node as soon as the drain has
//! ended, and also if the drain has run into its time limit.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use super::writes::Writer;
use super::{NAMESPACE, NODE_TIMEOUT, TIMEOUT, TestCluster, items, node_of};
use crate::process::{throughout, until};

/// `replaceFailedAfter`, scaled down from ten minutes.
const REPLACE_AFTER: Duration = Duration::from_secs(20);

/// How long the provider respects the disruption budget, scaled down from an hour. It has room for
/// [`REPLACE_AFTER`] and three replacements on a busy machine.
const PROVIDER_LIMIT: &str = "--timeout=240s";

/// How long the operator is tempted to use a node that it must not use.
const OBSERVED: Duration = Duration::from_secs(5);

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

const ZONES: [&str; 3] = ["a", "b", "c"];

/// The only free nodes have a voter. The member stays, and the uncordon leaves no trace.
pub(super) fn cordon_without_a_spare_node(test: &TestCluster) -> Result<String> {
    let nodes = prepare(test)?;
    let writer = Writer::start(test, &[])?;
    let pods = test.pods()?;
    let claims = claims(test)?;

    test.kube.kubectl(&["cordon", &nodes[0]])?;
    let message = until_no_spare_node(test, &nodes)?;
    test.kube.kubectl(&["uncordon", &nodes[0]])?;
    until("the state before the cordon", TIMEOUT, || {
        let waiting = test.status()?["waiting"].take();
        ensure!(waiting.is_null(), "the operator waits for {waiting}");
        let now = test.pods()?;
        ensure!(now == pods, "the Pods were {pods:?} and are {now:?}");
        let now = self::claims(test)?;
        ensure!(now == claims, "the volume claims were {claims:?} and are {now:?}");
        Ok(())
    })?;
    test.until_ready(3)?;
    let writes = writer.finish()?;
    restore_defaults(test)?;
    Ok(format!("{writes}; {message}"))
}

/// With one node in each of three zones, and a spec that demands this spread.
pub(super) fn exchange_nodes_by_surge(test: &TestCluster) -> Result<String> {
    let old = prepare(test)?;
    for (node, zone) in old.iter().zip(ZONES) {
        set_zone(test, node, zone)?;
    }
    test.patch(&json!({ "spec": { "placement": { "spread": "Zones" } } }))?;
    test.until_ready(3)?;
    let mut exchange = Exchange::begin(test)?;

    // The new node of the second zone comes early. It is free, but of no use to the first zone.
    let early = add_node_in(test, ZONES[1])?;
    let writer = Writer::start(test, &names(&old))?;
    test.kube.kubectl(&["cordon", &old[0]])?;
    until_no_spare_node(test, &old)?;

    let mut new = Vec::new();
    for (node, zone) in old.iter().zip(ZONES) {
        new.push(if zone == ZONES[1] { early.clone() } else { add_node_in(test, zone)? });
        exchange.retire(&[node])?;
    }
    let note = exchange.finish(&new, writer)?;
    test.patch(&json!({ "spec": { "placement": null } }))?;
    restore_defaults(test)?;
    Ok(note)
}

pub(super) fn exchange_nodes_blue_green(test: &TestCluster) -> Result<String> {
    let old = prepare(test)?;
    let mut exchange = Exchange::begin(test)?;
    let new = old.iter().map(|_| test.kube.node(&["add"])).collect::<Result<Vec<_>>>()?;
    let writer = Writer::start(test, &names(&old))?;
    exchange.retire(&names(&old))?;
    let note = exchange.finish(&new, writer)?;
    restore_defaults(test)?;
    Ok(note)
}

/// Shortens the time until a replacement, and returns the three nodes, each of which has a voter.
/// One replacement of a failed member per hour is the default, which no exchange may depend on.
fn prepare(test: &TestCluster) -> Result<Vec<String>> {
    test.patch(&json!({ "spec": { "membership": {
        "replaceFailedAfter": format!("{}s", REPLACE_AFTER.as_secs()),
        "maxReplacementsPerHour": 1,
    } } }))?;
    test.until_ready(3)?;
    let nodes = test.nodes()?;
    ensure!(nodes.len() == 3, "the nodes are {nodes:?}, expected three");
    must_have_one_member_each(test, &nodes)?;
    Ok(nodes)
}

/// Other scenarios keep a node cordoned or down, and expect no replacement.
fn restore_defaults(test: &TestCluster) -> Result<()> {
    test.patch(&json!({ "spec": { "membership": { "replaceFailedAfter": null } } }))?;
    test.until_ready(3)
}

/// Waits for the reason `NoSpareNode`, and returns its message. The members must stay where they are.
fn until_no_spare_node(test: &TestCluster, nodes: &[String]) -> Result<String> {
    let message = test.until_waiting("NoSpareNode")?;
    throughout(OBSERVED, || must_have_one_member_each(test, nodes))?;
    Ok(message)
}

/// Checks that each of these nodes has the Pod of one member, and no other node has any.
fn must_have_one_member_each(test: &TestCluster, nodes: &[String]) -> Result<()> {
    let pods = test.kube.get(&["pods", "-n", NAMESPACE, "-l", "quorate.dev/member"])?;
    let mut used: Vec<&str> = items(&pods["items"]).filter_map(|pod| node_of(pod).ok()).collect();
    used.sort_unstable();
    let mut expected = names(nodes);
    expected.sort_unstable();
    ensure!(used == expected, "the members are on {used:?}, expected {expected:?}");
    Ok(())
}

fn claims(test: &TestCluster) -> Result<String> {
    test.kube.kubectl(&["get", "pvc", "-n", NAMESPACE, "-o", "name"])
}

fn add_node_in(test: &TestCluster, zone: &str) -> Result<String> {
    let node = test.kube.node(&["add"])?;
    set_zone(test, &node, zone)?;
    Ok(node)
}

fn set_zone(test: &TestCluster, node: &str, zone: &str) -> Result<()> {
    let label = format!("{ZONE_LABEL}={zone}");
    test.kube.kubectl(&["label", "node", node, "--overwrite", &label]).map(drop)
}

fn names(nodes: &[String]) -> Vec<&str> {
    nodes.iter().map(String::as_str).collect()
}

/// An exchange of all nodes, with the state that must outlast it.
struct Exchange<'a> {
    test: &'a TestCluster,
    status_before: Value,
    /// The run of the client before the exchange, and its acknowledged writes. Only old members
    /// have received them from a client.
    earlier_writes: (u32, u64),
    longest_drain: Duration,
}

impl<'a> Exchange<'a> {
    fn begin(test: &'a TestCluster) -> Result<Self> {
        Ok(Self {
            test,
            status_before: test.status()?,
            earlier_writes: (test.run_number()?, test.written()?.acknowledged),
            longest_drain: Duration::ZERO,
        })
    }

    /// Cordons the nodes, drains them at the same time, and removes them with their disks. Fails
    /// afterwards if that has overridden the budget.
    fn retire(&mut self, nodes: &[&str]) -> Result<()> {
        let test = self.test;
        test.kube.kubectl(&[&["cordon"], nodes].concat())?;
        let start = Instant::now();
        let drains: Vec<_> = std::thread::scope(|scope| {
            let drain = |node| scope.spawn(move || test.drain(node, PROVIDER_LIMIT));
            let threads: Vec<_> = nodes.iter().copied().map(drain).collect();
            threads.into_iter().map(|thread| thread.join().expect("a drain panicked")).collect()
        });
        self.longest_drain = self.longest_drain.max(start.elapsed());
        let waiting = test.status()?["waiting"].take();
        for node in nodes {
            test.kube.node(&["remove", node])?;
        }
        test.kube.kubectl(&[&["delete", "node"], nodes].concat())?;
        if let Some(error) = drains.into_iter().find_map(Result::err) {
            // kubectl has printed a line for each attempt.
            let error = format!("{error:#}");
            let last_line = error.lines().last().unwrap_or_default();
            bail!("a drain has failed: {last_line}; the operator waited for {waiting}");
        }
        Ok(())
    }

    /// Waits for one voter on each new node, and checks the data.
    fn finish(self, new: &[String], writer: Writer<'_>) -> Result<String> {
        let test = self.test;
        until("member on each new node", NODE_TIMEOUT, || must_have_one_member_each(test, new))?;
        test.until_ready(3)?;
        must_have_one_member_each(test, new)?;
        let status = test.status()?;
        ensure!(status["quorum"]["tolerance"] == 1, "the quorum is {}", status["quorum"]);
        let id = &self.status_before["clusterID"];
        ensure!(status["clusterID"] == *id, "the cluster {id} is now {}", status["clusterID"]);
        let counted = |status: &Value| -> BTreeSet<String> {
            items(&status["replacements"]).map(Value::to_string).collect()
        };
        ensure!(
            counted(&status).is_subset(&counted(&self.status_before)),
            "planned moves count against the limit on replacements: {}",
            status["replacements"]
        );
        let writes = writer.finish()?;
        let (run, count) = self.earlier_writes;
        test.check_writes(run, count)?;
        Ok(format!("longest drain {:.0?}; {writes}", self.longest_drain))
    }
}
