//! The CustomResourceDefinitions at a real API server: no warnings, a description for every field,
//! for each validation rule an accepted and a rejected object, and the scale subresource.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::{
    Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams,
};
use serde_json::{Value, json};

use crate::world::{Ns, World, workspace, world};

mod fields;
mod migration;

const KINDS: [&str; 2] = ["quorateclusters", "quoratemembers"];

fn api(world: &World, namespace: &str, kind: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("quorate.dev", "v1alpha1", kind);
    Api::namespaced_with(world.client.clone(), namespace, &ApiResource::from_gvk(&kind))
}

/// The smallest spec. It is paused, in case an operator watches the namespace.
fn cluster(name: &str) -> Value {
    json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster", "metadata": {"name": name},
        "spec": {"paused": true, "version": "0.1.0", "storage": {"size": "1Gi"}},
    })
}

fn member(name: &str) -> Value {
    json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateMember", "metadata": {"name": name},
        "spec": {"clusterName": "nobody", "number": 0, "template": {"version": "0.1.0"}},
    })
}

/// Applies a merge patch.
pub(crate) fn with(mut value: Value, change: &Value) -> Value {
    fn merge(into: &mut Value, change: &Value) {
        let Value::Object(fields) = change else {
            *into = change.clone();
            return;
        };
        if !into.is_object() {
            *into = json!({});
        }
        for (name, field) in fields {
            if field.is_null() {
                into.as_object_mut().expect("the value is an object").remove(name);
            } else {
                merge(&mut into[name.as_str()], field);
            }
        }
    }
    merge(&mut value, change);
    value
}

/// Validates a new object by a dry run. Returns the error if it is rejected.
fn create(world: &World, namespace: &str, object: &Value) -> Result<(), String> {
    let kind = object["kind"].as_str().expect("the object has a kind");
    let parameters = PostParams { dry_run: true, ..PostParams::default() };
    let object: DynamicObject =
        serde_json::from_value(object.clone()).expect("the value is an object");
    world
        .wait(api(world, namespace, kind).create(&parameters, &object))
        .map(|_| ())
        .map_err(|error| error.to_string())
}

/// Validates a change of a stored object by a dry run.
fn change(
    world: &World,
    namespace: &str,
    kind: &str,
    name: &str,
    change: &Value,
) -> Result<(), String> {
    let parameters = PatchParams { dry_run: true, ..PatchParams::default() };
    world
        .wait(api(world, namespace, kind).patch(name, &parameters, &Patch::Merge(change)))
        .map(|_| ())
        .map_err(|error| error.to_string())
}

/// Changes of a new object that are accepted, and that are rejected.
struct CreationRule {
    text: &'static str,
    accepted: Vec<Value>,
    rejected: Vec<Value>,
}

fn creation_rules() -> Vec<CreationRule> {
    let spec = |field: &str, value: Value| json!({"spec": {field: value}});
    let options = |value: Value| json!({"spec": {"storage": {"size": "20Gi"}, "options": value}});
    let auth = |value: Value| json!({"spec": {"tls": {"enabled": true}, "auth": value}});
    let own_certificates = |operator: Value| {
        let tls = json!({"serverSecretName": "a", "clientSecretName": "b", "operatorSecretName": operator});
        with(auth(json!({"enabled": true})), &spec("tls", tls))
    };
    let permission = |keys: Value| {
        let permission = with(keys, &json!({"access": "Read"}));
        auth(json!({"roles": [{"name": "a", "permissions": [permission]}]}))
    };
    let azure = |change: Value| {
        let azure = with(json!({"account": "shop", "container": "backups"}), &change);
        restore_by_key(json!({"store": {"s3": null, "azure": azure}}))
    };
    let gcs = |gcs: Value| restore_by_key(json!({"store": {"s3": null, "gcs": gcs}}));
    let compaction = |mode: &str, retention: &str| {
        options(json!({"autoCompaction": {"mode": mode, "retention": retention}}))
    };
    let pods = |field: &str, key: &str| json!({"spec": {"podTemplate": {field: {key: "x"}}}});
    vec![
        CreationRule {
            text: "metadata.name must be at most 40 characters",
            accepted: vec![json!({"metadata": {"name": "a".repeat(40)}})],
            rejected: vec![
                json!({"metadata": {"name": "a".repeat(41)}}),
                json!({"metadata": {"name": "a.b"}}),
                json!({"metadata": {"name": "1a"}}),
            ],
        },
        CreationRule {
            text: "replicas must be odd, or 0 to hibernate",
            accepted: vec![
                spec("replicas", json!(0)),
                spec("replicas", json!(7)),
                json!({"spec": {"replicas": 4, "membership": {"allowEvenReplicas": true}}}),
            ],
            rejected: vec![
                spec("replicas", json!(2)),
                json!({"spec": {"replicas": 6, "membership": {"allowEvenReplicas": false}}}),
            ],
        },
        CreationRule {
            text: "should be less than or equal to 7",
            accepted: vec![],
            rejected: vec![spec("replicas", json!(9))],
        },
        CreationRule {
            text: "spec.version",
            accepted: vec![spec("version", json!("10.0.123"))],
            rejected: vec![
                spec("version", json!("1.0")),
                spec("version", json!("v1.0.0")),
                spec("version", json!("1.0.0-rc.1")),
                spec("version", json!("01.0.0")),
                spec("version", Value::Null),
            ],
        },
        CreationRule {
            text: "options.quotaBackendBytes must be less than storage.size",
            accepted: vec![
                options(json!({"quotaBackendBytes": "19Gi"})),
                options(json!({"quotaBackendBytes": 8_589_934_592_i64})),
            ],
            rejected: vec![
                options(json!({"quotaBackendBytes": 20_i64 << 30})),
                options(json!({"quotaBackendBytes": "20Gi"})),
                options(json!({"quotaBackendBytes": "21474836481"})),
            ],
        },
        CreationRule {
            text: "options.audit.maxSize must be at least 1Mi",
            accepted: vec![options(json!({"audit": {"maxSize": "1Mi"}}))],
            rejected: vec![options(json!({"audit": {"maxSize": "1023Ki"}}))],
        },
        CreationRule {
            text: "options.audit.maxSize must be at most a quarter of storage.size",
            accepted: vec![options(json!({"audit": {"maxSize": "5Gi"}}))],
            rejected: vec![options(json!({"audit": {"maxSize": "5121Mi"}}))],
        },
        CreationRule {
            text: "storage.size must be at least 256Mi",
            accepted: vec![
                json!({"spec": {"storage": {"size": "256Mi"}}}),
                spec("storage", json!({"size": 256 << 20})),
            ],
            rejected: vec![
                json!({"spec": {"storage": {"size": "255Mi"}}}),
                spec("storage", json!({"size": 20})),
            ],
        },
        CreationRule {
            text: "spec.storage.size",
            accepted: vec![],
            rejected: vec![
                json!({"spec": {"storage": {"size": "1,5Gi"}}}),
                json!({"spec": {"storage": {"size": null}}}),
                json!({"spec": {"storage": {"size": "-1Gi"}}}),
            ],
        },
        CreationRule {
            text: "options.electionTimeout must be at least five times options.heartbeatInterval",
            accepted: vec![
                options(json!({"heartbeatInterval": "200ms"})),
                options(json!({"heartbeatInterval": "1s", "electionTimeout": "5s"})),
            ],
            rejected: vec![
                options(json!({"heartbeatInterval": "201ms"})),
                options(json!({"electionTimeout": "499ms"})),
            ],
        },
        CreationRule {
            text: "options.electionTimeout must be at most 50s",
            accepted: vec![options(json!({"electionTimeout": "50s"}))],
            rejected: vec![options(json!({"electionTimeout": "50001ms"}))],
        },
        CreationRule {
            text: "options.heartbeatInterval must be at least 10ms",
            accepted: vec![options(json!({"heartbeatInterval": "10ms"}))],
            rejected: vec![options(json!({"heartbeatInterval": "9ms"}))],
        },
        CreationRule {
            text: "options.quotaBackendBytes must be at least 16Mi",
            accepted: vec![options(json!({"quotaBackendBytes": "16Mi"}))],
            rejected: vec![options(json!({"quotaBackendBytes": "0"}))],
        },
        CreationRule {
            text: "auth requires tls.enabled",
            accepted: vec![auth(json!({"enabled": true})), spec("auth", json!({"users": []}))],
            rejected: vec![
                spec("auth", json!({"enabled": true})),
                spec("auth", json!({"users": [{"name": "a"}]})),
            ],
        },
        CreationRule {
            text: "auth with tls.serverSecretName requires tls.operatorSecretName",
            accepted: vec![own_certificates(json!("c"))],
            rejected: vec![own_certificates(Value::Null)],
        },
        CreationRule {
            text: "tls.operatorSecretName requires tls.serverSecretName",
            accepted: vec![own_certificates(json!("c"))],
            rejected: vec![spec("tls", json!({"operatorSecretName": "c"}))],
        },
        CreationRule {
            text: "the operator maintains the users root and quorate-operator",
            accepted: vec![auth(json!({"users": [{"name": "a", "roles": ["root"]}]}))],
            rejected: vec![
                auth(json!({"users": [{"name": "root"}]})),
                auth(json!({"users": [{"name": "quorate-operator"}]})),
            ],
        },
        CreationRule {
            text: "the name of a user must consist of letters, digits and",
            accepted: ["app_user", "App.User", "me@example.com", "system:apiserver"]
                .map(|name| auth(json!({"users": [{"name": name}]})))
                .into(),
            rejected: ["a b", "a/b", "_a", "a-", "ä"]
                .map(|name| auth(json!({"users": [{"name": name}]})))
                .into(),
        },
        CreationRule {
            text: "the names of two users must differ in more than case and punctuation",
            accepted: vec![auth(json!({"users": (0..32)
                .map(|number| json!({"name": format!("{}{number:02}", "A_.@:".repeat(12))}))
                .collect::<Vec<_>>()}))],
            rejected: vec![auth(json!({"users": [{"name": "a_b"}, {"name": "A-b"}]}))],
        },
        CreationRule {
            text: "the role root is built in",
            accepted: vec![auth(json!({"roles": [{"name": "quorate-client"}]}))],
            rejected: vec![auth(json!({"roles": [{"name": "root"}]}))],
        },
        CreationRule {
            text: "a permission needs either key or prefix",
            accepted: vec![permission(json!({"prefix": ""})), permission(json!({"key": "a"}))],
            rejected: vec![permission(json!({})), permission(json!({"key": "a", "prefix": "a"}))],
        },
        CreationRule {
            text: "rangeEnd of a permission needs a key that is less than it",
            accepted: vec![permission(json!({"key": "a", "rangeEnd": "b"}))],
            rejected: vec![
                permission(json!({"key": "b", "rangeEnd": "b"})),
                permission(json!({"prefix": "a", "rangeEnd": "b"})),
            ],
        },
        CreationRule {
            text: "tls.duration must be at least 1m",
            accepted: vec![spec("tls", json!({"duration": "60s"}))],
            rejected: vec![spec("tls", json!({"duration": "59s"}))],
        },
        CreationRule {
            text: "tls.duration must be at most 200 years",
            accepted: ["1752000h", "73000d"]
                .map(|text| spec("tls", json!({"duration": text})))
                .into(),
            rejected: ["2000000h", "73001d", "999999999h"]
                .map(|text| spec("tls", json!({"duration": text})))
                .into(),
        },
        CreationRule {
            text: "tls.duration must be a number of days",
            accepted: ["90d", "2160h0m0s"]
                .map(|text| spec("tls", json!({"duration": text})))
                .into(),
            rejected: ["90", "3 months", "-1h", "0d", ""]
                .map(|text| spec("tls", json!({"duration": text})))
                .into(),
        },
        CreationRule {
            text: "tls.serverSecretName and tls.clientSecretName must be set together",
            accepted: vec![spec("tls", json!({"serverSecretName": "a", "clientSecretName": "b"}))],
            rejected: vec![spec("tls", json!({"serverSecretName": "a"}))],
        },
        CreationRule {
            text: "set either tls.issuerRef, or tls.serverSecretName and tls.clientSecretName",
            accepted: vec![spec("tls", json!({"issuerRef": {"name": "a"}}))],
            rejected: vec![spec(
                "tls",
                json!({"issuerRef": {"name": "a"}, "serverSecretName": "a", "clientSecretName": "b"}),
            )],
        },
        CreationRule {
            text: "tls.extraNames must be DNS names or IP addresses",
            accepted: vec![spec(
                "tls",
                json!({"extraNames": ["*.a.example", "::1", "a_b.example."]}),
            )],
            rejected: ["a b", "https://a.example", "10.0.0.0/8", "[::1]"]
                .map(|name| spec("tls", json!({"extraNames": [name]})))
                .into(),
        },
        CreationRule {
            text: "options.autoCompaction.retention must be a duration",
            accepted: vec![
                compaction("Periodic", "1h30m"),
                compaction("Revision", "10000"),
                options(json!({"autoCompaction": {"mode": "Revision", "retention": 10000}})),
                options(json!({"autoCompaction": {"retention": "1h"}})),
            ],
            rejected: vec![
                compaction("Periodic", "10000"),
                options(json!({"autoCompaction": {"retention": 10000}})),
                compaction("Periodic", "0s"),
                compaction("Periodic", "h"),
                compaction("Revision", "1h"),
                compaction("Revision", "0"),
            ],
        },
        CreationRule {
            text: "podTemplate.labels must not begin with",
            accepted: vec![pods("labels", "example.dev/team")],
            rejected: vec![
                pods("labels", "quorate.dev/cluster"),
                pods("labels", "app.kubernetes.io/name"),
            ],
        },
        CreationRule {
            text: "podTemplate.annotations must not begin with",
            accepted: vec![pods("annotations", "app.kubernetes.io/name")],
            rejected: vec![pods("annotations", "quorate.dev/start")],
        },
        CreationRule {
            text: "spec.membership.domain",
            accepted: vec![json!({"spec": {"membership": {"domain": "cluster.local"}}})],
            rejected: vec![
                json!({"spec": {"membership": {"domain": "Cluster.local"}}}),
                json!({"spec": {"membership": {"domain": ".local"}}}),
            ],
        },
        CreationRule {
            text: "set either bootstrap.adopt",
            accepted: vec![restore(json!({"backupName": "b"}))],
            rejected: vec![with(
                restore(json!({"backupName": "b"})),
                &json!({"spec": {"bootstrap": {"adopt": true}}}),
            )],
        },
        CreationRule {
            text: "restoreFrom needs either",
            accepted: vec![restore_by_key(json!({}))],
            rejected: vec![
                restore(json!({})),
                restore_by_key(json!({"sha256": null})),
                restore_by_key(json!({"backupName": "b"})),
            ],
        },
        CreationRule {
            text: "restoreFrom may have only one",
            accepted: vec![restore_by_key(json!({"time": "2026-12-24T18:00:00Z"}))],
            rejected: vec![restore_by_key(json!({"revision": 1, "latest": true}))],
        },
        CreationRule {
            text: "expected the 64 hexadecimal digits",
            accepted: vec![restore_by_key(json!({}))],
            rejected: vec![restore_by_key(json!({"sha256": "abc"}))],
        },
        CreationRule {
            text: "expected names that are separated",
            accepted: vec![restore_by_key(json!({"store": {"prefix": "/a/b"}}))],
            rejected: vec![restore_by_key(json!({"store": {"prefix": "a//b"}}))],
        },
        CreationRule {
            text: "expected only the name of the bucket",
            accepted: vec![restore_by_key(json!({"store": {"s3": {"bucket": "a.b"}}}))],
            rejected: vec![restore_by_key(json!({"store": {"s3": {"bucket": "s3://b"}}}))],
        },
        CreationRule {
            text: "expected the URL of the store",
            accepted: vec![restore_by_key(json!({"store": {"s3": {"endpoint": "minio:9000"}}}))],
            rejected: vec![restore_by_key(json!({"store": {"s3": {"endpoint": "s3://b"}}}))],
        },
        CreationRule {
            text: "expected the name of a region",
            accepted: vec![restore_by_key(json!({"store": {"s3": {"region": "eu-1"}}}))],
            rejected: vec![restore_by_key(json!({"store": {"s3": {"region": "eu 1"}}}))],
        },
        CreationRule {
            text: "set either store.s3",
            accepted: vec![restore_by_key(json!({}))],
            rejected: vec![
                restore_by_key(json!({"store": {"s3": null}})),
                restore_by_key(json!({"store": {"gcs": {"bucket": "b"}}})),
                restore_by_key(json!({"store": {"volume": {"claimName": "a"}}})),
            ],
        },
        CreationRule {
            text: "expected only the name of the storage account",
            accepted: vec![azure(json!({}))],
            rejected: vec![azure(json!({"account": "shop.blob.core.windows.net"}))],
        },
        CreationRule {
            text: "expected only the name of the container",
            accepted: vec![azure(json!({"container": "a-1"}))],
            rejected: vec![azure(json!({"container": "backups/etcd"}))],
        },
        CreationRule {
            text: "expected a URL without a container",
            accepted: vec![azure(json!({"endpoint": "http://azurite:10000/shop"}))],
            rejected: vec![
                azure(json!({"endpoint": "https://shop.example/backups?sv=1"})),
                gcs(json!({"bucket": "b", "endpoint": "gs://b"})),
            ],
        },
        CreationRule {
            text: "expected the name of a bucket in lower case",
            accepted: vec![gcs(json!({"bucket": "a_b.c"}))],
            rejected: vec![gcs(json!({"bucket": "gs://b"}))],
        },
        CreationRule {
            text: "spec.membership.replaceFailedAfter",
            accepted: vec![json!({"spec": {"membership": {"replaceFailedAfter": "0s"}}})],
            rejected: vec![
                json!({"spec": {"membership": {"replaceFailedAfter": "-1s"}}}),
                json!({"spec": {"membership": {"replaceFailedAfter": "ten"}}}),
            ],
        },
    ]
}

fn restore(from: Value) -> Value {
    json!({"spec": {"bootstrap": {"restoreFrom": from}}})
}

fn restore_by_key(change: Value) -> Value {
    let from = json!({"store": {"s3": {"bucket": "b"}}, "key": "k", "sha256": "0".repeat(64)});
    restore(with(from, &change))
}

/// A stored object, changes that are accepted, and changes that are rejected.
struct UpdateRule {
    text: &'static str,
    stored: Value,
    accepted: Vec<Value>,
    rejected: Vec<Value>,
}

fn update_rules() -> Vec<UpdateRule> {
    let pinned = |version: &str, digit: &str| {
        let digest = format!("sha256:{}", digit.repeat(64));
        json!({"spec": {"version": version, "image": {"digest": digest}}})
    };
    let tagged =
        |version: &str, image: Value| json!({"spec": {"version": version, "image": image}});
    let storage = |value: Value| json!({"spec": {"storage": value}});
    let membership = |value: Value| json!({"spec": {"membership": value}});
    vec![
        UpdateRule {
            text: "version was changed, but image.tag still selects the old image",
            stored: with(cluster("tag"), &tagged("0.1.0", json!({"tag": "0.3.0"}))),
            accepted: vec![
                tagged("0.2.0", json!({"tag": "new"})),
                tagged("0.2.0", json!({"tag": null})),
                tagged("0.2.0", json!({"repository": "r.example/other"})),
                pinned("0.2.0", "a"),
                // The tag was changed first.
                tagged("0.3.0", json!({})),
            ],
            rejected: vec![tagged("0.2.0", json!({}))],
        },
        UpdateRule {
            text: "storage.type cannot be changed",
            stored: cluster("type"),
            accepted: vec![
                storage(json!({"size": "2Gi", "className": "fast"})),
                storage(json!({"size": "512Mi", "retention": "Delete"})),
            ],
            rejected: vec![storage(json!({"type": "Memory"}))],
        },
        UpdateRule {
            text: "version was changed, but image.digest still selects the old image",
            stored: with(cluster("digest"), &pinned("0.1.0", "a")),
            accepted: vec![pinned("0.2.0", "b"), pinned("0.1.0", "b")],
            rejected: vec![pinned("0.2.0", "a")],
        },
        UpdateRule {
            text: "membership.domain cannot be changed",
            stored: with(cluster("domain"), &membership(json!({"domain": "a.b"}))),
            accepted: vec![membership(json!({"minHealthySeconds": 1}))],
            rejected: vec![
                membership(json!({"domain": "a.c"})),
                membership(json!({"domain": null})),
                json!({"spec": {"membership": null}}),
            ],
        },
        UpdateRule {
            text: "bootstrap is read once",
            stored: cluster("bootstrap"),
            accepted: vec![
                json!({"spec": {"bootstrap": {"adopt": false}}}),
                json!({"spec": {"bootstrap": null}}),
            ],
            rejected: vec![
                json!({"spec": {"bootstrap": {"adopt": true}}}),
                restore(json!({"backupName": "b"})),
            ],
        },
        UpdateRule {
            text: "bootstrap is read once",
            stored: with(cluster("restored"), &restore(json!({"backupName": "b"}))),
            accepted: vec![json!({"spec": {"replicas": 5}})],
            rejected: vec![restore(json!({"backupName": "c"}))],
        },
        UpdateRule {
            text: "restoreFrom cannot be removed",
            stored: with(cluster("restoring"), &restore(json!({"backupName": "b"}))),
            accepted: vec![json!({"spec": {"replicas": 5}})],
            rejected: vec![restore(Value::Null)],
        },
        UpdateRule {
            text: "clusterName, number and bootstrap of a member cannot be changed",
            stored: member("nobody-0"),
            accepted: vec![json!({"spec": {"template": {"version": "0.2.0"}}})],
            rejected: vec![
                json!({"spec": {"clusterName": "other"}}),
                json!({"spec": {"number": 1}}),
                json!({"spec": {"bootstrap": true}}),
            ],
        },
    ]
}

#[test]
fn each_rule_accepts_one_object_and_rejects_another() {
    let Some(world) = world("each_rule_accepts_one_object_and_rejects_another") else {
        return;
    };
    let namespace = Ns::new(world, "rules");
    let n = namespace.name.as_str();
    create(world, n, &cluster("a")).expect("the smallest cluster is valid");
    create(world, n, &member("nobody-0")).expect("the smallest member is valid");
    // By kind and message: the numbers of accepted and rejected objects.
    let mut seen: BTreeMap<(&str, &str), (usize, usize)> = BTreeMap::new();
    let member_messages = messages(world, "quoratemembers");
    let rules = [creation_rules(), fields::creation_rules(), migration::creation_rules()];
    for rule in rules.into_iter().flatten() {
        for accepted in &rule.accepted {
            create(world, n, &with(cluster("a"), accepted))
                .unwrap_or_else(|error| panic!("{accepted} should be accepted: {error}"));
        }
        for rejected in &rule.rejected {
            let error =
                create(world, n, &with(cluster("a"), rejected)).expect_err(&rejected.to_string());
            assert!(error.contains(rule.text), "{rejected}: {error:?}, expected {:?}", rule.text);
        }
        let pair = (rule.accepted.len(), rule.rejected.len());
        seen.insert(("quorateclusters", rule.text), pair);
        // The rules of options and podTemplate also apply to members.
        if !member_messages.iter().any(|error| error.starts_with(rule.text)) {
            continue;
        }
        for accepted in rule.accepted.iter().filter_map(as_member_change) {
            create(world, n, &with(member("nobody-0"), &accepted))
                .unwrap_or_else(|error| panic!("{accepted} should be accepted: {error}"));
        }
        for rejected in rule.rejected.iter().filter_map(as_member_change) {
            let error = create(world, n, &with(member("nobody-0"), &rejected))
                .expect_err(&rejected.to_string());
            assert!(error.contains(rule.text), "{rejected}: {error:?}");
        }
        seen.insert(("quoratemembers", rule.text), pair);
    }
    for rule in update_rules().into_iter().chain(migration::update_rules()) {
        let kind = rule.stored["kind"].as_str().expect("the object has a kind");
        let name = rule.stored["metadata"]["name"].as_str().expect("the object has a name");
        let stored: DynamicObject =
            serde_json::from_value(rule.stored.clone()).expect("the value is an object");
        world
            .wait(api(world, n, kind).create(&PostParams::default(), &stored))
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        for accepted in &rule.accepted {
            change(world, n, kind, name, accepted)
                .unwrap_or_else(|error| panic!("{accepted} should be accepted: {error}"));
        }
        for rejected in &rule.rejected {
            let error = change(world, n, kind, name, rejected).expect_err(&rejected.to_string());
            assert!(error.contains(rule.text), "{rejected}: {error:?}, expected {:?}", rule.text);
        }
        let kind = if kind == "QuorateCluster" { KINDS[0] } else { KINDS[1] };
        let pair = seen.entry((kind, rule.text)).or_default();
        pair.0 += rule.accepted.len();
        pair.1 += rule.rejected.len();
    }
    // Every rule has been tested in both directions.
    for kind in KINDS {
        for message in messages(world, kind) {
            let found =
                seen.iter().find(|((of, text), _)| *of == kind && message.starts_with(text));
            assert!(
                matches!(found, Some((_, (1.., 1..)))),
                "no pair for the rule of {kind} {message:?}: {found:?}"
            );
        }
    }
}

/// A change of a cluster's options or podTemplate as one of a member's template.
fn as_member_change(change: &Value) -> Option<Value> {
    let spec = change["spec"].as_object()?;
    let template: serde_json::Map<String, Value> = spec
        .iter()
        .filter(|(name, _)| ["options", "podTemplate"].contains(&name.as_str()))
        .map(|(name, field)| (name.clone(), field.clone()))
        .collect();
    (!template.is_empty()).then(|| json!({"spec": {"template": template}}))
}

/// The messages of all validation rules of a kind. Every rule has one.
fn messages(world: &World, kind: &str) -> BTreeSet<String> {
    fn collect(value: &Value, into: &mut BTreeSet<String>) {
        if let Some(rules) = value["x-kubernetes-validations"].as_array() {
            into.extend(rules.iter().map(|rule| {
                let message = rule["message"].as_str();
                message.unwrap_or_else(|| panic!("a rule without a message: {rule}")).to_owned()
            }));
        }
        match value {
            Value::Object(fields) => fields.values().for_each(|field| collect(field, into)),
            Value::Array(items) => items.iter().for_each(|item| collect(item, into)),
            _ => {}
        }
    }
    let mut all = BTreeSet::new();
    for (_, definition) in KINDS.iter().zip(definitions(world)).filter(|(of, _)| **of == kind) {
        collect(&definition, &mut all);
    }
    assert!(all.len() >= 8, "{all:?}");
    all
}

fn definitions(world: &World) -> Vec<Value> {
    KINDS
        .iter()
        .map(|kind| {
            let text = world.kubectl(&["get", "crd", &format!("{kind}.quorate.dev"), "-o", "json"]);
            serde_json::from_str(&text).expect("kubectl prints JSON")
        })
        .collect()
}

#[test]
fn crds_are_accepted_without_a_warning() {
    let Some(world) = world("crds_are_accepted_without_a_warning") else {
        return;
    };
    let crds = workspace().join("crds");
    let file = crds.to_str().expect("the path is valid UTF-8");
    // A dry run, because another test changes the CRDs of this API server.
    world.kubectl(&[
        "apply",
        "--dry-run=server",
        "--server-side",
        "--force-conflicts",
        "--warnings-as-errors",
        "-f",
        file,
    ]);
    for definition in definitions(world) {
        let conditions = definition["status"]["conditions"].as_array().cloned().unwrap_or_default();
        for condition in conditions {
            // The API server reports NonStructuralSchema and violations of API conventions here.
            let expected = ["Established", "NamesAccepted", "StoredVersionMigrated"];
            let kind = condition["type"].as_str().unwrap_or_default();
            assert!(expected.contains(&kind) && condition["status"] != "False", "{condition}");
        }
    }
    // Client-side apply puts the whole object into an annotation, whose size is limited.
    world.kubectl(&["apply", "--dry-run=server", "--warnings-as-errors", "-f", file]);
    let namespace = Ns::new(world, "names");
    world
        .wait(api(world, &namespace.name, "QuorateCluster").create(
            &PostParams::default(),
            &serde_json::from_value(cluster("short")).expect("the value is an object"),
        ))
        .expect("the smallest cluster is valid");
    for words in [["get", "qc"], ["get", "quorate"], ["get", "all"]] {
        let output = world.kubectl(&[&words[..], &["-n", &namespace.name]].concat());
        assert!(output.contains("short"), "{words:?}: {output}");
    }
    let output = world.kubectl(&["get", "qc", "-n", &namespace.name, "-o", "wide"]);
    let columns: Vec<&str> = output
        .lines()
        .next()
        .unwrap_or_default()
        .split("  ")
        .map(str::trim)
        .filter(|word| !word.is_empty())
        .collect();
    assert_eq!(
        columns,
        [
            "NAME",
            "DESIRED",
            "READY",
            "MAY LOSE",
            "VERSION",
            "STATUS",
            "OPERATION",
            "MAY LOSE ZONES",
            "BLOCKED",
            "LEADER",
            "MIGRATION",
            "AGE"
        ]
    );
    world.kubectl(&[
        "get",
        "qm",
        "-n",
        &namespace.name,
        "--field-selector",
        "spec.clusterName=short",
    ]);
}

#[test]
fn kubectl_explains_every_field() {
    let Some(world) = world("kubectl_explains_every_field") else {
        return;
    };
    let mut explained = 0;
    for (kind, definition) in KINDS.iter().zip(definitions(world)) {
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let tree = world.kubectl(&["explain", kind, "--recursive"]);
        // Checks the kinds' own fields; the types of Kubernetes below them have their own
        // descriptions.
        let mut levels = vec![(vec![(*kind).to_owned()], schema)];
        while let Some((path, schema)) = levels.pop() {
            let output = world.kubectl(&["explain", &path.join(".")]);
            explained += 1;
            for (name, field) in
                schema["properties"].as_object().expect("the schema has properties")
            {
                assert!(tree.contains(name.as_str()), "{path:?} lacks {name}: {tree}");
                let lines: Vec<&str> = output.lines().collect();
                let at = lines
                    .iter()
                    .position(|line| line.trim_start().starts_with(&format!("{name}\t")));
                let at = at.unwrap_or_else(|| panic!("{path:?} does not list {name}: {output}"));
                let below = lines.get(at + 1..at + 3).unwrap_or_default().join("");
                assert!(
                    below.trim().len() > 8 && !below.contains("<no description>"),
                    "{path:?}: {name} has no description: {output}"
                );
                let inner = if field["type"] == "array" { &field["items"] } else { field };
                let own_struct = inner["properties"].is_object()
                    && ![
                        "affinity",
                        "resources",
                        "tolerations",
                        "topologySpreadConstraints",
                        "conditions",
                        "metadata",
                    ]
                    .contains(&name.as_str());
                if own_struct
                    && path.len() < 4
                    && !path.iter().any(|segment| segment == "podTemplate")
                {
                    levels.push(([path.clone(), vec![name.clone()]].concat(), inner));
                }
            }
        }
    }
    assert!(explained > 20, "only {explained} levels were explained");
}

#[test]
fn kubectl_scales_a_cluster() {
    let Some(world) = world("kubectl_scales_a_cluster") else {
        return;
    };
    let namespace = Ns::new(world, "scale");
    let n = namespace.name.as_str();
    let clusters = api(world, n, "QuorateCluster");
    let object = serde_json::from_value(cluster("a")).expect("the value is an object");
    world
        .wait(clusters.create(&PostParams::default(), &object))
        .expect("the smallest cluster is valid");
    world.kubectl(&["-n", n, "scale", "quoratecluster/a", "--replicas=5"]);
    let error = world
        .control
        .kubectl(&["-n", n, "scale", "quoratecluster/a", "--replicas=4"])
        .expect_err("an even number of replicas is rejected");
    assert!(error.contains("replicas must be odd"), "{error}");
    let status =
        json!({"status": {"replicas": 2, "readyReplicas": 1, "selector": "quorate.dev/cluster=a"}});
    world
        .wait(clusters.patch_status("a", &PatchParams::default(), &Patch::Merge(&status)))
        .expect("the scale has a status");
    let scale = world.wait(clusters.get_scale("a")).expect("the scale can be read");
    assert_eq!(scale.spec.and_then(|spec| spec.replicas), Some(5));
    let status = scale.status.expect("the scale has a status");
    assert_eq!((status.replicas, status.selector.as_deref()), (2, Some("quorate.dev/cluster=a")));
}
