//! A Kubernetes API server and its controllers on three Quorate members.
//!
//! ```text
//! kubectl, kubeload → kube-apiserver 1.37.2 → three members of Quorate or etcd
//!                   ↗ kube-controller-manager
//! ```
//!
//! kubeload (tests/tools/kube) generates the load and compares every response with the acknowledged
//! writes. These tests start the programs, kill a leader during the writes, and check the log and
//! the metrics of the API server.
//!
//! Another test starts the members from the static Pods of kubeadm (kubeadm.rs), and a long suite
//! runs for hours with faults (soak.rs).
//!
//! `make test-all` runs a small load. `make more` sets `QUORATE_KUBE=whole`, which runs the full load
//! on Quorate and on etcd and prints the measurements of both.

mod audit;
mod control;
mod figures;
mod klog;
mod kubeadm;
mod run;
mod soak;
mod static_pod;
mod undo;
mod usage;
mod writer;

use testkit::{Kind, report_skipped_test, tool};

use crate::control::Cache;
use crate::run::Size;

#[test]
fn an_api_server_runs_on_three_members() {
    test("an_api_server_runs_on_three_members", Cache::Default);
}

/// The API server sends every list and watch of ConfigMaps to the store, instead of using its
/// cache.
#[test]
fn an_api_server_without_its_cache_runs_on_three_members() {
    test("an_api_server_without_its_cache_runs_on_three_members", Cache::NoConfigMaps);
}

#[test]
fn an_api_server_runs_on_the_static_pods_of_kubeadm() {
    if has_tools("an_api_server_runs_on_the_static_pods_of_kubeadm") {
        kubeadm::run(Kind::Quorate);
        if is_whole() {
            kubeadm::run(Kind::Etcd);
        }
    }
}

#[test]
fn the_usage_of_an_api_servers_store_agrees_with_a_scan() {
    if has_tools("the_usage_of_an_api_servers_store_agrees_with_a_scan") {
        usage::run();
    }
}

#[test]
fn the_audit_log_under_an_api_server_agrees_with_a_watch() {
    if has_tools("the_audit_log_under_an_api_server_agrees_with_a_watch") {
        audit::run();
    }
}

#[test]
fn a_deleted_namespace_and_type_return_with_their_uids() {
    if has_tools("a_deleted_namespace_and_type_return_with_their_uids") {
        if is_whole() { undo::whole() } else { undo::slice() }
    }
}

/// Whether to run the full load, and everything also on etcd.
fn is_whole() -> bool {
    std::env::var("QUORATE_KUBE").is_ok_and(|value| value == "whole")
}

/// Returns false, and reports the test as skipped, if a program is missing.
fn has_tools(name: &str) -> bool {
    let needed =
        ["etcd", "etcdctl", "kube-apiserver", "kube-controller-manager", "kubectl", "kubeload"];
    let missing = needed.iter().find(|program| tool(program).is_none());
    if let Some(missing) = missing {
        report_skipped_test(name, &format!("{missing} is missing; run `make tools`"));
    }
    missing.is_none()
}

fn test(name: &str, cache: Cache) {
    if !has_tools(name) {
        return;
    }
    if is_whole() {
        let size = Size::WHOLE;
        let quorate = run::run(Kind::Quorate, cache, size);
        let etcd = run::run(Kind::Etcd, cache, size);
        kubetest::figures::publish(&figures::side_by_side(cache, &quorate, &etcd));
    } else {
        let quorate = run::run(Kind::Quorate, cache, Size::SLICE);
        kubetest::figures::publish(&figures::single(cache, &quorate));
    }
}
