//! The permissions that the chart adds to the roles `view`, `edit` and `admin`.

use manifests::rbac::{GRANTS, Scope};
use serde_json::json;
use testkit::eventually;

use super::{TIMEOUT, install_for_namespace, kubectl, ok, world_with_helm};
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};

#[test]
fn viewers_read_and_editors_manage_clusters_without_further_power() {
    let test = "viewers_read_and_editors_manage_clusters_without_further_power";
    let Some(world) = world_with_helm(test) else { return };
    let cluster = Cluster::planned(world, "roles");
    let n = cluster.ns.name.as_str();
    install_for_namespace(world, n, &[]);
    let _operator = Operator::start(world, &Options::of(n));
    for role in ["view", "edit", "admin"] {
        cluster.kubectl(&["create", "rolebinding", role, "--clusterrole", role, "--user", role]);
    }
    let run = |user: &str, command: &str, input: &str| {
        let words: Vec<_> = ["-n", n, "--as", user].into_iter().chain(command.split(' ')).collect();
        kubectl(world, &words, input)
    };
    let object = |kind: &str, spec| {
        json!({"apiVersion": "quorate.dev/v1alpha1", "kind": kind, "metadata": {"name": "q"}, "spec": spec})
            .to_string()
    };
    let manifest = object("QuorateCluster", spec(1));
    for user in ["admin", "edit"] {
        eventually("the aggregation", TIMEOUT, || run(user, "apply -f -", &manifest));
    }
    cluster.until_ready(1, STEP);
    eventually("the aggregation", TIMEOUT, || run("view", "get qc,qm,qb,qbs", ""));

    let store = json!({"volume": {"claimName": "backups"}});
    let backup = object("QuorateBackup", json!({"clusterName": "q", "store": store}));
    let schedule = json!({"clusterName": "q", "store": store, "schedule": "@daily"});
    let schedule = object("QuorateBackupSchedule", schedule);
    let assert_forbidden = |user: &str, command: &str, input: &str| {
        let error = run(user, command, input).expect_err(command);
        assert!(error.to_lowercase().contains("forbidden"), "{user}, {command}: {error}");
    };
    for (command, input) in [
        ("scale qc/q --replicas=3", ""),
        ("annotate qc/q note=a", ""),
        ("annotate qm/q-0 note=a", ""),
        ("delete qm/q-0", ""),
        ("delete qc/q", ""),
        ("create -f -", &backup),
        ("create -f -", &schedule),
    ] {
        let command = format!("{command} --dry-run=server");
        for user in ["edit", "admin"] {
            run(user, &command, input).unwrap_or_else(|error| panic!("{user}, {command}: {error}"));
        }
        assert_forbidden("view", &command, input);
    }

    let may = |user: &str, verb: &str, group: &str, resource: &str| {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let resource = format!("{resource}.{group}");
        let resource = resource.trim_end_matches('.');
        run(user, &format!("auth can-i {verb} {resource} --subresource={subresource}"), "").is_ok()
    };
    assert!(!may("admin", "create", crd::GROUP, "quoratemembers"));
    for grant in GRANTS.iter().filter(|grant| grant.scope == Scope::Watched) {
        for resource in grant.resources {
            for verb in grant.verbs {
                if resource.ends_with("/status") {
                    assert!(!may("admin", verb, grant.group, resource), "{verb} {resource}");
                } else if !["quorate.dev", "cert-manager.io"].contains(&grant.group)
                    && !["get", "list", "watch"].contains(verb)
                    && *resource != "events"
                {
                    // Otherwise an editor could gain this permission through the operator.
                    assert!(may("edit", verb, grant.group, resource), "{verb} {resource}");
                }
            }
        }
    }
    ok(world, &["uninstall", "quorate-operator", "-n", n]);
}
