//! Objects in JSON. `tests/kubetest` has those in protobuf, and real controllers.

use serde_json::{Value, json};

use super::model::Store;
use super::{assert_has, list, plan, refusal, undo};

const DEFINITION: &str = "apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";

/// The UID of an object is its name.
fn create(store: &Store, path: &str, kind: &str, owners: &[(&str, &str)], spec: Value) -> i64 {
    let owners: Vec<_> = owners
        .iter()
        .map(|(kind, name)| json!({"kind": kind, "name": name, "uid": name}))
        .collect();
    let metadata = json!({"uid": path.rsplit('/').next(), "ownerReferences": owners});
    let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec});
    store.put(&format!("/registry/{path}"), &object.to_string())
}

fn plain(store: &Store, path: &str, kind: &str) -> i64 {
    create(store, path, kind, &[], Value::Null)
}

fn mark(store: &Store, path: &str) -> i64 {
    let key = format!("/registry/{path}");
    let mut object: Value = serde_json::from_slice(&store.values(0)[&key]).unwrap();
    object["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z".into();
    store.put(&key, &object.to_string())
}

fn delete(store: &Store, path: &str) -> i64 {
    store.delete(&format!("/registry/{path}"))
}

/// As the namespace controller does it, without the last step.
fn empty_namespace(store: &Store) {
    mark(store, "namespaces/shop");
    for key in store.pairs(0).keys().filter(|key| key.contains("/shop/")) {
        store.delete(key);
    }
}

#[test]
fn a_namespace_returns_last_and_from_before_its_deletion() {
    let store = Store::default();
    plain(&store, "namespaces/shop", "Namespace");
    plain(&store, "configmaps/shop-2/other", "ConfigMap");
    plain(&store, "deployments/shop/web", "Deployment");
    create(&store, "replicasets/shop/web-1", "ReplicaSet", &[("Deployment", "web")], Value::Null);
    create(&store, "pods/shop/web-1-a", "Pod", &[("ReplicaSet", "web-1")], Value::Null);
    create(&store, "configmaps/shop/leaf", "ConfigMap", &[("ReplicaSet", "web-1")], Value::Null);
    plain(&store, "pods/shop/bare", "Pod");
    plain(&store, "secrets/shop/token", "Secret");
    let before = plain(&store, "serviceaccounts/shop/account", "ServiceAccount");
    empty_namespace(&store);
    let middle = format!("--namespace=shop --revision={}", before + 3);
    assert_has(
        &refusal(&store, &format!("{middle} --ignore-running-deletion")),
        &["Namespace shop is still being deleted"],
    );
    assert_has(&list(&store, "--namespace=shop"), &["Namespace shop, still running"]);
    delete(&store, "namespaces/shop");
    delete(&store, "configmaps/shop-2/other");
    assert_has(
        &list(&store, "--namespace=shop"),
        &[&format!("6 deleted Namespace shop --revision={before}")],
    );

    let text = plan(&store, &format!("--resource=secrets --revision={before}")).to_string();
    assert_has(
        &text,
        &["undo that with its objects: 1 key (1 Secret) ! Secret shop/token (namespaces shop)"],
    );
    let text = plan(&store, &middle).to_string();
    assert_has(
        &text,
        &[&format!("from revision {before}"), "+ Deployment shop/web", "! Pod shop/bare"],
    );
    assert_has(&text, &["restart kube-controller-manager before the writes"]);
    let text = undo(&store, &middle).text("undo");
    assert!(
        text.ends_with(
            "To undo this:\n  kubectl --context=CONTEXT_OF_THESE_OBJECTS delete namespaces shop\n"
        ),
        "{text}"
    );
    assert_eq!(*store.log.borrow(), ["account token", "web web-1", "1s", "leaf shop", "1s"]);
    let mut expected = store.values(before);
    expected.retain(|key, _| !key.contains("pods") && !key.contains("shop-2"));
    assert_eq!(store.values(0), expected);
    assert_has(
        &refusal(&store, &format!("--namespace=shop --revert={}", store.revision())),
        &["kubectl delete"],
    );
}

#[test]
fn custom_objects_wait_for_their_definition_and_for_the_garbage_collector() {
    let store = Store::default();
    plain(&store, DEFINITION, "CustomResourceDefinition");
    plain(&store, "example.com/widgets/top", "Widget");
    create(&store, "example.com/widgets/middle", "Widget", &[("Widget", "top")], Value::Null);
    let before =
        create(&store, "example.com/widgets/low", "Widget", &[("Widget", "middle")], Value::Null);
    store.delete_prefix("/registry/");
    let line = format!("--resource=widgets.example.com --revision={before}");
    assert_has(&refusal(&store, &line), &["Widget low", "restart kube-controller-manager"]);
    undo(&store, &format!("{line} --ignore-running-deletion"));
    assert_eq!(
        *store.log.borrow(),
        ["widgets.example.com", "1s", "top", "middle", "40s", "low", "1s"]
    );
}

#[test]
fn an_object_returns_only_when_its_deletion_has_ended_and_with_its_owner() {
    let store = Store::default();
    plain(&store, "deployments/shop/web", "Deployment");
    let before = create(
        &store,
        "replicasets/shop/web-1",
        "ReplicaSet",
        &[("Deployment", "web")],
        Value::Null,
    );
    let marked = mark(&store, "deployments/shop/web");
    let all = format!("--prefix=/registry/ --revision={before}");
    assert_has(&refusal(&store, &all), &["Deployment shop/web is still being deleted"]);
    delete(&store, "deployments/shop/web");
    assert_has(&refusal(&store, &all), &["has yet to delete ReplicaSet shop/web-1"]);
    assert_eq!(plan(&store, &format!("{all} --ignore-running-deletion")).writes(), 1);
    delete(&store, "replicasets/shop/web-1");
    let text = plan(&store, &format!("--resource=replicasets --revision={before}")).to_string();
    assert_has(&text, &["owner is gone", "! ReplicaSet shop/web-1 (Deployment web)"]);

    let late = format!("--prefix=/registry/ --revision={marked}");
    store.compacted.set(marked);
    assert_has(
        &plan(&store, &late).to_string(),
        &["oldest available revision: 1 key", "owner is gone"],
    );
    store.compacted.set(0);
    let text = undo(&store, &late).text("undo");
    assert_has(
        &text,
        &["Restart kube-controller-manager", "delete --namespace=shop deployments web"],
    );
    assert_eq!(store.values(0), store.values(before));
}

#[test]
fn addresses_and_volumes_that_are_gone_do_not_return() {
    let store = Store::default();
    let service = |name: &str, ip: &str, port: u32| {
        let spec = json!({"clusterIPs": [ip], "ports": [{"nodePort": port}]});
        create(&store, &format!("services/specs/{name}"), "Service", &[], spec)
    };
    plain(&store, "namespaces/shop", "Namespace");
    for (name, policy) in [("deleted", "Delete"), ("doomed", "Delete"), ("kept", "Retain")] {
        let spec = json!({"claimRef": {"uid": name}, "persistentVolumeReclaimPolicy": policy});
        create(&store, &format!("persistentvolumes/pv-{name}"), "PersistentVolume", &[], spec);
        let spec = json!({"volumeName": format!("pv-{name}")});
        create(
            &store,
            &format!("persistentvolumeclaims/shop/{name}"),
            "PersistentVolumeClaim",
            &[],
            spec,
        );
    }
    service("shop/ip", "10.0.0.1", 0);
    service("shop/port", "10.0.0.2", 30_000);
    let before = service("shop/headless", "None", 0);
    empty_namespace(&store);
    delete(&store, "namespaces/shop");
    delete(&store, "persistentvolumes/pv-deleted");
    service("new/a", "10.0.0.1", 30_000);
    service("new/b", "None", 0);
    assert_has(
        &plan(&store, &format!("--namespace=shop --revision={before}")).to_string(),
        &[
            "will return: 3 keys",
            "+ PersistentVolumeClaim shop/kept + Service shop/headless",
            "! Service shop/ip (Service new/a has its address 10.0.0.1)",
            "! Service shop/port (Service new/a has its node port 30000)",
            "(the volume pv-deleted was deleted)",
            "(the volume pv-doomed is about to be deleted",
        ],
    );
}

#[test]
fn an_encrypted_namespace_is_found_and_returns() {
    let store = Store::default();
    let put = |path: &str, text: &str| {
        store.put(&format!("/registry/{path}"), &format!("k8s:enc:aescbc:v1:key:{text}"))
    };
    put("namespaces/shop", "new");
    put("namespaces/shop", "with a label");
    let before = put("secrets/shop/a", "a");
    put("namespaces/shop", "marked");
    put("secrets/shop/a", "marked");
    delete(&store, "secrets/shop/a");
    let line = format!("--namespace=shop --revision={before}");
    assert_has(&refusal(&store, &line), &["is encrypted and has changed"]);
    delete(&store, "namespaces/shop");
    assert_has(
        &list(&store, "--namespace=shop"),
        &[&format!("2 deleted namespaces shop --revision={before}")],
    );
    undo(&store, &line);
    assert_eq!(store.values(0), store.values(before));
}

#[test]
fn the_keys_of_another_application_under_that_prefix_are_ordinary() {
    let store = Store::default();
    let before = store.put("/registry/pods/eu/7", r#"{"address": "10.0.0.7"}"#);
    store.delete_prefix("/");
    undo(&store, &format!("--prefix=/registry/ --revision={before}"));
    assert_eq!(store.values(0), store.values(before));
}

#[test]
fn a_revision_has_one_object_of_a_type_and_an_owner_has_its_newest_dependents() {
    let store = Store::default();
    plain(&store, "deployments/shop/web", "Deployment");
    create(&store, "configmaps/shop/map", "ConfigMap", &[("Deployment", "web")], Value::Null);
    for name in ["web-b", "web-c", "web-a"] {
        let path = format!("replicasets/shop/{name}");
        create(&store, &path, "ReplicaSet", &[("Deployment", "web")], Value::Null);
    }
    let before = store.revision();
    store.delete_prefix("/registry/");
    undo(&store, &format!("--namespace=shop --revision={before}"));
    assert_eq!(*store.log.borrow(), ["web web-a map", "web-c", "web-b", "1s"]);
}

#[test]
fn dependents_wait_until_the_garbage_collector_can_have_finished() {
    let store = Store::default();
    let renew = || plain(&store, "leases/kube-system/apiserver-a", "Lease");
    renew();
    plain(&store, "deployments/shop/web", "Deployment");
    for (folder, kind, count) in [("secrets", "Secret", 700), ("pods", "Pod", 75)] {
        for number in 0..count {
            let path = format!("{folder}/shop/{number}");
            create(&store, &path, kind, &[("Deployment", "web")], Value::Null);
        }
    }
    // The last good state is half a minute before the deletion, which takes another half.
    let line = format!("--namespace=shop --revision={}", [(); 4].map(|()| renew())[0]);
    delete(&store, "deployments/shop/web");
    store.delete_prefix("/registry/pods/");
    store.delete_prefix("/registry/secrets/shop/9");
    for _ in 0..3 {
        renew();
    }
    store.delete_prefix("/registry/secrets/");
    for seconds in [20, 20, 10, 0] {
        assert_eq!(plan(&store, &line).backlog.as_secs(), seconds);
        renew();
    }
}

/// A cluster with a clock, one dependent in `shop`, and groups of other objects. Returns the flags.
fn next_to_others(store: &Store, groups: usize, each: usize) -> String {
    plain(store, "leases/kube-system/apiserver-a", "Lease");
    let keys = (0..groups * each).map(|at| format!("/registry/secrets/big/{}/{at}", at / each));
    store.commit(&keys.map(|key| (key.into(), Some(("{}".into(), 0)))).collect::<Vec<_>>());
    plain(store, "deployments/shop/web", "Deployment");
    let before =
        create(store, "configmaps/shop/a", "ConfigMap", &[("Deployment", "web")], Value::Null);
    format!("--namespace=shop --revision={before}")
}

fn delete_shop(store: &Store) {
    delete(store, "deployments/shop/web");
    delete(store, "configmaps/shop/a");
}

#[test]
fn the_dependents_of_another_namespace_may_be_ahead_in_the_queue() {
    let store = Store::default();
    let line = next_to_others(&store, 1, 1500);
    store.delete_prefix("/registry/secrets/");
    plain(&store, "leases/kube-system/apiserver-a", "Lease");
    delete_shop(&store);
    assert_eq!(plan(&store, &line).backlog.as_secs(), 45);
    // An interrupted run has brought the owner back.
    undo(&store, &format!("{line} --resource=deployments"));
    assert_eq!(plan(&store, &line).backlog.as_secs(), 45);
}

#[test]
fn the_wait_lasts_while_the_collector_deletes_others_and_a_few_deletions_cause_none() {
    for (each, pauses) in [(100, 3), (20, 0)] {
        let store = Store::default();
        let line = next_to_others(&store, 5, each);
        let group = |number: usize| format!("/registry/secrets/big/{number}/");
        delete_shop(&store);
        for number in 0..3 {
            store.delete_prefix(&group(number));
            plain(&store, "leases/kube-system/apiserver-a", "Lease");
        }
        store.deleted_in_pauses.replace(vec![group(3), group(4)]);
        store.log.take();
        undo(&store, &line);
        let log = store.log.borrow();
        assert_eq!(log.iter().position(|entry| entry == "web a"), Some(pauses), "{log:?}");
    }
}

#[test]
fn custom_dependents_are_refused_however_their_definition_returns_and_if_they_are_encrypted() {
    for (is_applied_again, is_encrypted) in [(true, false), (false, true), (true, true)] {
        let store = Store::default();
        plain(&store, DEFINITION, "CustomResourceDefinition");
        plain(&store, "example.com/widgets/top", "Widget");
        create(&store, "example.com/widgets/low", "Widget", &[("Widget", "top")], Value::Null);
        for name in ["top", "low"].into_iter().filter(|_| is_encrypted) {
            store.put(&format!("/registry/example.com/widgets/{name}"), "k8s:enc:aescbc:v1:key:");
        }
        let before = store.revision();
        let line =
            format!("--resource=widgets.example.com --revision={before} --accept-old-encryption");
        store.delete_prefix("/registry/example.com/");
        assert_eq!(plan(&store, &line).writes(), 2);
        delete(&store, DEFINITION);
        if is_applied_again {
            plain(&store, DEFINITION, "CustomResourceDefinition");
        }
        assert_has(&refusal(&store, &line), &["restart kube-controller-manager"]);
    }
}

#[test]
fn encrypted_objects_come_after_their_possible_owners_and_before_their_dependents() {
    let store = Store::default();
    plain(&store, "namespaces/shop", "Namespace");
    plain(&store, "deployments/shop/web", "Deployment");
    create(&store, "replicasets/shop/web-1", "ReplicaSet", &[("Deployment", "web")], Value::Null);
    for name in ["older", "newer", "owner"] {
        store.put(&format!("/registry/secrets/shop/{name}"), "k8s:enc:aescbc:v1:key:");
    }
    let before =
        create(&store, "configmaps/shop/owned", "ConfigMap", &[("Secret", "owner")], Value::Null);
    store.delete_prefix("/registry/");
    undo(&store, &format!("--namespace=shop --revision={before}"));
    assert_eq!(
        *store.log.borrow(),
        ["owner", "web web-1", "1s", "owned", "1s", "older", "newer shop", "1s"]
    );
}

#[test]
fn values_that_the_api_server_may_not_read_do_not_return() {
    let store = Store::default();
    let define = |version: &str| {
        let spec = json!({"scope": "Cluster", "versions": [{"name": version}]});
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"uid": "same"}, "spec": spec});
        store.put(&format!("/registry/{DEFINITION}"), &definition.to_string())
    };
    let encrypt = |path: &str, key: &str| {
        store.put(&format!("/registry/{path}"), &format!("k8s:enc:aescbc:v1:{key}:x"))
    };
    define("v1");
    plain(&store, "example.com/widgets/old", "Widget");
    encrypt("secrets/a/rotated", "first");
    encrypt("secrets/a/current", "second");
    let before = plain(&store, "secrets/a/plain", "Secret");
    store.delete_prefix("/registry/secrets/");
    delete(&store, "example.com/widgets/old");
    define("v2");
    encrypt("secrets/b/other", "second");
    let line = format!("--prefix=/registry/ --revision={before} --overwritten");
    assert_has(
        &plan(&store, &line).to_string(),
        &[
            "will return: 1 key (1 secrets) + secrets a/current",
            "! Secret a/plain (not encrypted) ! secrets a/rotated (aescbc:v1:first)",
            "widgets.example.com (the current one has more versions",
            "! Widget old (the definition has no version v1)",
        ],
    );
    assert_eq!(plan(&store, &format!("{line} --accept-old-encryption")).writes(), 3);
}

#[test]
fn an_address_that_is_given_away_during_the_prompt_stops_the_writes() {
    let store = Store::default();
    let service = |name: &str| {
        create(
            &store,
            &format!("services/specs/shop/{name}"),
            "Service",
            &[],
            json!({"clusterIP": "10.0.0.1"}),
        )
    };
    let line = format!("--resource=svc --revision={}", service("old"));
    delete(&store, "services/specs/shop/old");
    let plan = plan(&store, &line);
    let last = service("new");
    let outcome = plan.write(&super::parse(&line).1, &store, &store, 20);
    assert_has(&outcome.failure.unwrap().to_string(), &["Service shop/new has its address"]);
    assert_eq!(store.revision(), last);
}
