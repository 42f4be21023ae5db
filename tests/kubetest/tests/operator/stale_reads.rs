//! Stale reads, lost watch events, conflicts and errors of the API server.

use std::time::Instant;

use serde_json::Value;
use testkit::Rng;

use crate::api_proxy::ProxiedRequest;
use crate::cluster::{Cluster, STEP, names, spec};
use crate::operator::{Operator, Options};
use crate::world::{whole, world};

/// Asserts that there were deletions, each with the UID of its object.
fn assert_deletions_name_their_object(seen: &[ProxiedRequest]) {
    let deletions = seen.iter().filter(|request| request.method == http::Method::DELETE);
    let deletions: Vec<_> = deletions.collect();
    assert!(!deletions.is_empty(), "nothing was deleted");
    for deletion in deletions {
        let body: Value = serde_json::from_slice(&deletion.body).unwrap_or_default();
        assert!(body["preconditions"]["uid"].is_string(), "{deletion:?}");
    }
}

#[test]
fn stale_reads_cause_no_wrong_action() {
    let Some(world) = world("stale_reads_cause_no_wrong_action") else {
        return;
    };
    let cluster = Cluster::create(world, "stale", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let before = cluster.until_ready(3, STEP * 2);
    // From now on the operator reads deleted Pods as existing, and new objects as missing. In whole
    // runs the cluster's object is up to date, so that only the preconditions of the requests
    // prevent mistakes.
    let serve_stale_reads = || {
        operator.proxy.serve_stale_reads(if whole() {
            &["/pods", "/quoratemembers", "/persistentvolumeclaims"]
        } else {
            &["/namespaces/"]
        });
    };
    // A reconcile that had already begun does not count.
    let reconciles = if whole() { 10 } else { 2 };
    serve_stale_reads();
    let members = cluster.members();
    let deleted = members[0].clone();
    cluster.kubectl(&["delete", "pod", &deleted, "--wait=true", "--timeout=40s"]);
    cluster.scale(5);
    operator.until_more_reconciles(reconciles);
    operator.proxy.serve_stale_reads(&[]);
    cluster.until_ready(5, STEP * 3);
    assert_eq!(cluster.object()["status"]["clusterID"], before["status"]["clusterID"]);
    for member in &members {
        assert!(cluster.members().contains(member), "{member} was removed");
    }
    cluster.assert_only_objects_of(5);
    assert_eq!(cluster.status()["nextMember"], 5, "a member was created twice");

    // Scaling down removes members, while the operator still reads a Pod that was deleted.
    serve_stale_reads();
    let since = Instant::now();
    cluster.kubectl(&["delete", "pod", &deleted, "--wait=true", "--timeout=40s"]);
    cluster.scale(3);
    operator.until_more_reconciles(reconciles);
    operator.proxy.serve_stale_reads(&[]);
    cluster.until_ready(3, STEP * 3);
    cluster.assert_only_objects_of(3);
    assert_eq!(cluster.status()["nextMember"], 5, "a member was created again");
    let mut seen = operator.proxy.seen();
    seen.retain(|request| request.at > since);
    assert_deletions_name_their_object(&seen);
}

#[test]
fn lost_watch_events_are_recovered() {
    let Some(world) = world("lost_watch_events_are_recovered") else {
        return;
    };
    let cluster = Cluster::create(world, "events", &spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    operator.proxy.drop_events(true);
    // The operator receives no event of these changes.
    cluster.scale(5);
    cluster.scale(1);
    let only = cluster.members()[0].clone();
    cluster.kubectl(&["delete", "pod", &only, "--wait=true", "--timeout=40s"]);
    cluster.scale(3);
    operator.proxy.drop_events(false);
    cluster.until_ready(3, STEP * 3);
    cluster.assert_only_objects_of(3);
    assert!(cluster.members().contains(&only), "{only} was removed");
    assert_eq!(cluster.status()["nextMember"], 3);
}

#[test]
fn conflicts_and_errors_of_the_api_server_only_cause_retries() {
    let test = "conflicts_and_errors_of_the_api_server_only_cause_retries";
    let Some(world) = world(test) else {
        return;
    };
    let seed = Rng::seed();
    eprintln!("{test}: QUORATE_SEED_FIRST={seed}");
    let goal = if whole() { 5 } else { 3 };
    let cluster = Cluster::with_member_proxy(world, "errors", &spec(0));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    operator.proxy.inject_faults(Some(Rng::new(seed)));
    cluster.scale(goal);
    cluster.until_ready(goal, STEP * (2 + goal));
    if whole() {
        cluster.scale(3);
        cluster.until_ready(3, STEP * 4);
    }
    operator.proxy.inject_faults(None);
    cluster.assert_only_objects_of(3);
    let seen = operator.proxy.seen();
    assert_deletions_name_their_object(&seen);
    let faults = operator.log().matches("injected by the test").count();
    assert!(faults > 0, "no fault was injected in {} requests", seen.len());
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    calls.assert_one_at_a_time();
    assert_eq!(names(&cluster.list("pods")).len(), 3);
    assert_eq!(cluster.status()["nextMember"], goal);
}
