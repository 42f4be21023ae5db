//! The cost of a reconcile does not depend on the number of clusters.
//!
//! Their Pods are not scheduled: a thousand members would reserve 64 GB for their logs.

use std::time::{Duration, Instant};

use kubetest::{figures, process};
use testkit::eventually;

use crate::bench::{RequestCounts, create};
use crate::cluster::{Cluster, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

const PATIENCE: Duration = Duration::from_secs(900);

/// Clusters that wait are reconciled again and again; this many times are measured.
const RECONCILES: u64 = 2000;

/// Those clusters share five writes of their status per second, which a short measurement sees unevenly.
const REQUESTS_PER_S_MAX: f64 = 7.0;

#[test]
fn a_reconcile_costs_as_much_with_a_thousand_clusters_as_with_a_hundred() {
    let Some(world) = world("a_reconcile_costs_as_much") else {
        return;
    };
    let home = Cluster::planned(world, "thousand");
    let namespace = home.ns.name.as_str();
    world.kubelet.set_schedulable(namespace, false);
    let operator = Operator::start(world, &Options::installed(namespace));
    operator.until_first_reconcile();
    let until = |what: &str, is_done: &dyn Fn() -> bool| {
        eventually(what, PATIENCE, || {
            // Each poll costs the operator or the API server time.
            std::thread::sleep(Duration::from_secs(10));
            is_done().then_some(()).ok_or_else(String::new)
        });
    };
    let [few_ms, many_ms] = [0..100, 100..1000].map(|numbers| {
        for number in numbers.clone() {
            create(world, namespace, &format!("c{number:03}"), &spec(1));
        }
        // After a minute a status says for how long its cluster is stuck, and so keeps changing.
        let messages = r#"--output=jsonpath={range .items[*]}{.status.waiting[*].message}{"\n"}{end}"#;
        until("each cluster to be stuck", &|| {
            let all = world.kubectl(&["get", "quorateclusters", messages, "--namespace", namespace]);
            let is_stuck = |line: &&str| line.contains("has not been healthy for");
            all.lines().filter(is_stuck).count() == numbers.end
        });
        // The measurement is repeated if it includes a late action.
        let (cpu_ms, requests_per_s) = eventually("the end of the actions", PATIENCE, || {
            let start = Instant::now();
            let sent = operator.proxy.seen().len();
            let before = operator.reconciles();
            let cpu = process::cpu(operator.pid());
            until("the reconciles", &|| {
                operator.reconciles() >= before + RECONCILES
            });
            let cpu_ms =
                (process::cpu(operator.pid()) - cpu) * 1e3 / (operator.reconciles() - before) as f64;
            let requests = RequestCounts::of(&operator.proxy.seen().split_off(sent));
            let per_s = requests.others as f64 / start.elapsed().as_secs_f64();
            if per_s <= REQUESTS_PER_S_MAX && operator.changes_since(start).is_empty() {
                return Ok((cpu_ms, per_s));
            }
            Err(format!("{per_s:.1} requests per second: {:?}", requests.kinds))
        });
        let (resident_kib, _) = process::memory(operator.pid());
        figures::publish(&format!(
            "{} clusters: {cpu_ms:.2} ms per reconcile, {requests_per_s:.1} requests per second, {resident_kib} KiB\n",
            numbers.end
        ));
        cpu_ms
    });
    assert!(many_ms < 1.5 * few_ms, "{few_ms} ms, then {many_ms} ms");
}
