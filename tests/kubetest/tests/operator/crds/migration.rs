//! The rules of `spec.migration`, and of auth without TLS.

use serde_json::{Value, json};

use super::{CreationRule, UpdateRule, cluster, with};

fn migration(value: &Value) -> Value {
    json!({"spec": {"migration": value}})
}

fn from() -> Value {
    migration(&json!({"from": {"endpoints": ["http://etcd:2379"]}}))
}

fn to() -> Value {
    migration(&json!({"to": {"members": [{"name": "a", "peerURL": "http://a:2380"}]}}))
}

pub(super) fn creation_rules() -> Vec<CreationRule> {
    let store = |change: Value| {
        let backup = with(json!({"s3": {"bucket": "backups"}}), &change);
        with(from(), &migration(&json!({"backup": backup})))
    };
    let s3 = |field: &str, text: &str| store(json!({"s3": {field: text}}));
    let auth = |name: Value| {
        let auth =
            json!({"enabled": true, "allowWithoutTLS": true, "rootPasswordSecretName": name});
        json!({"spec": {"auth": auth}})
    };
    let anonymous = |name: Value| {
        let tls = json!({"enabled": true, "allowWithoutClientCertificate": true});
        json!({"spec": {"tls": tls, "auth": {"enabled": true, "rootPasswordSecretName": name}}})
    };
    let spec = |value: Value| with(from(), &json!({"spec": value}));
    #[rustfmt::skip]
    let rules = [
        ("auth.allowWithoutTLS requires auth.rootPasswordSecretName", auth(json!("a")), auth(Value::Null)),
        ("auth with tls.allowWithoutClientCertificate requires", anonymous(json!("a")), anonymous(Value::Null)),
        ("set either migration.from or migration.to", to(), with(from(), &to())),
        ("migration allows no replicas 0", from(), spec(json!({"replicas": 0}))),
        ("migration allows no replicas 0", from(), spec(json!({"bootstrap": {"adopt": true}}))),
        ("set either store.s3, store.azure, store.gcs or store.volume", store(json!({})), store(json!({"volume": {"claimName": "a"}}))),
        ("expected names that are separated by single slashes", store(json!({"prefix": "a/b"})), store(json!({"prefix": "a//b"}))),
        ("expected only the name of the bucket", s3("bucket", "a"), s3("bucket", "s3://a")),
        ("expected the URL of the store", s3("endpoint", "http://minio:9000"), s3("endpoint", "a b")),
        ("expected the name of a region", s3("region", "eu-central-1"), s3("region", "a b")),
    ];
    let rule = |(text, accepted, rejected)| CreationRule {
        text,
        accepted: vec![accepted],
        rejected: vec![rejected],
    };
    rules.into_iter().map(rule).collect()
}

pub(super) fn update_rules() -> Vec<UpdateRule> {
    vec![
        UpdateRule {
            text: "migration.from can be set only when the cluster is created",
            stored: cluster("unmoved"),
            accepted: vec![to()],
            rejected: vec![from()],
        },
        UpdateRule {
            text: "migration cannot be removed or reversed before it is complete",
            stored: with(cluster("moving"), &from()),
            accepted: vec![migration(&json!({"rollback": true}))],
            rejected: vec![migration(&Value::Null)],
        },
    ]
}
