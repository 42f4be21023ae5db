//! The cost of a reconcile does not depend on the number of clusters.
//!
//! Their Pods are not scheduled: a thousand members would reserve 64 GB for their logs.

use std::time::Duration;

use kubetest::process;
use testkit::eventually;

use crate::bench::create;
use crate::cluster::{Cluster, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

const PATIENCE: Duration = Duration::from_secs(900);

/// Clusters that wait are reconciled again and again; this many times are measured.
const RECONCILES: u64 = 2000;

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
            std::thread::sleep(Duration::from_secs(2));
            is_done().then_some(()).ok_or_else(String::new)
        });
    };
    let [few_ms, many_ms] = [0..100, 100..1000].map(|numbers| {
        for number in numbers.clone() {
            create(world, namespace, &format!("c{number:03}"), &spec(1));
        }
        let pods = || world.kubectl(&["get", "pods", "--output=name", "--namespace", namespace]);
        until("a Pod of each cluster", &|| {
            pods().lines().count() == numbers.end
        });
        let settled = operator.reconciles() + 2 * numbers.end as u64;
        until("the status of each cluster", &|| {
            operator.reconciles() >= settled
        });
        let (before, cpu) = (operator.reconciles(), process::cpu(operator.pid()));
        until("the reconciles", &|| {
            operator.reconciles() >= before + RECONCILES
        });
        let cpu_ms =
            (process::cpu(operator.pid()) - cpu) * 1e3 / (operator.reconciles() - before) as f64;
        let (resident_kib, _) = process::memory(operator.pid());
        eprintln!(
            "{} clusters: {cpu_ms:.2} ms per reconcile, {resident_kib} KiB",
            numbers.end
        );
        cpu_ms
    });
    assert!(many_ms < 1.5 * few_ms, "{few_ms} ms, then {many_ms} ms");
}
