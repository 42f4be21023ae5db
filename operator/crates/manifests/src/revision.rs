//! The revision of a template: a short hash that changes if, and only if, the Pod has to be
//! replaced.
//!
//! It is a hash of the fields that a user has set. A field with its default value does not count.
//! So a field that a later version adds, with a default in every stored object, changes no
//! revision.

use std::collections::BTreeSet;

use crd::{
    AutoCompaction, CompactionMode, MemberStorage, MemberTemplate, Options, QuorateCluster,
    RetentionText, StorageType, Transport,
};
use serde_json::Value;
use sha2::{Digest, Sha256};

/// Hexadecimal digits: 48 bits, for a few hundred revisions of a cluster.
const DIGITS: usize = 12;

/// The part of a cluster's spec from which Pods are built, and the connections that their ports accept.
pub fn template(cluster: &QuorateCluster, transport: Transport) -> MemberTemplate {
    let spec = &cluster.spec;
    let etcd_peers = cluster.etcd_peer_urls().into_iter();
    let etcd_peers = etcd_peers.filter(|url| transport.has_tls() && url.starts_with("https:"));
    let etcd_peers: BTreeSet<&str> = etcd_peers.map(crd::url_host).collect();
    MemberTemplate {
        version: spec.version.clone(),
        image: spec.image.clone(),
        options: spec.options.clone(),
        pod_template: spec.pod_template.clone(),
        storage: MemberStorage {
            kind: spec.storage.kind,
            // At the limit of an emptyDir on disk, the kubelets would evict all members together.
            size_limit: (spec.storage.kind == StorageType::Memory)
                .then(|| spec.storage.size.clone()),
            set_owner: spec.storage.set_owner,
        },
        transport,
        allow_without_client_certificate: transport.has_tls() && omits_client_certificates(cluster),
        jwt: spec.auth.jwt.clone(),
        held_version: cluster.migration_status().and_then(|status| status.held_version.clone()),
        etcd_peer_hosts: etcd_peers.into_iter().map(str::to_owned).collect(),
    }
}

/// The operator needs its certificate until the store has the password with which it logs in.
fn omits_client_certificates(cluster: &QuorateCluster) -> bool {
    let target = cluster.status.as_ref().and_then(|status| status.target.as_ref());
    let has_begun = target.is_some_and(|target| target.template.allow_without_client_certificate);
    let may_lack_password = cluster.auth_status().is_some() && cluster.is_auth_pending();
    cluster.spec.tls.allow_without_client_certificate && (has_begun || !may_lack_password)
}

/// The revision of a template, 12 hexadecimal digits.
pub fn revision(template: &MemberTemplate) -> String {
    let json = |template: &MemberTemplate| serde_json::to_value(template).unwrap_or_default();
    let mut written = json(template);
    without_defaults(&mut written, &json(&defaults()));
    let mut text = String::new();
    canonical(&written, &mut text);
    let hash = Sha256::digest(text);
    let mut revision = String::new();
    for byte in hash.iter().take(DIGITS / 2) {
        revision.push_str(&format!("{byte:02x}"));
    }
    revision
}

/// A template with every struct for which the schema has defaults.
fn defaults() -> MemberTemplate {
    MemberTemplate {
        options: Options {
            auto_compaction: Some(AutoCompaction {
                mode: CompactionMode::default(),
                retention: RetentionText::default(),
            }),
            ..Options::default()
        },
        ..MemberTemplate::default()
    }
}

/// JSON without spaces and with sorted keys, whatever the map type of serde_json is in this build.
fn canonical(value: &Value, text: &mut String) {
    match value {
        Value::Object(fields) => {
            let mut sorted: Vec<_> = fields.iter().collect();
            sorted.sort_by_key(|(name, _)| *name);
            text.push('{');
            for (name, field) in sorted {
                text.push_str(&Value::from(name.as_str()).to_string());
                text.push(':');
                canonical(field, text);
                text.push(',');
            }
            text.push('}');
        }
        Value::Array(items) => {
            text.push('[');
            for item in items {
                canonical(item, text);
                text.push(',');
            }
            text.push(']');
        }
        other => text.push_str(&other.to_string()),
    }
}

/// Removes fields that equal `default` from `value`, and then empty objects.
fn without_defaults(value: &mut Value, default: &Value) {
    let Value::Object(fields) = value else {
        return;
    };
    fields.retain(|name, field| {
        let default = &default[name.as_str()];
        if field == default {
            return false;
        }
        if !field.is_object() {
            return true;
        }
        without_defaults(field, default);
        field.as_object().is_some_and(|fields| !fields.is_empty())
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn of(value: Value) -> String {
        revision(&serde_json::from_value(value).expect("a template"))
    }

    fn full() -> Value {
        json!({
            "version": "0.1.0",
            "transport": "Plain",
            "image": {"repository": "registry.example/quorate", "pullSecrets": [{"name": "pull"}]},
            "options": {"quotaBackendBytes": "8Gi", "autoCompaction": {"retention": "1h"}},
            "podTemplate": {
                "labels": {"team": "orders"},
                "resources": {"requests": {"cpu": "500m", "memory": "2Gi"}},
                "tolerations": [{"key": "store", "operator": "Exists"}],
            },
        })
    }

    /// Recorded: if this value changes, an upgrade of the operator restarts every member of every
    /// cluster.
    #[test]
    fn operators_of_all_versions_compute_the_same_revision() {
        assert_eq!(of(json!({"version": "0.1.0"})), "3ec5c1657185");
        assert_eq!(of(full()), "0e37c7d661be");
    }

    #[test]
    fn explicit_defaults_do_not_change_the_revision() {
        let bare = of(json!({"version": "0.1.0"}));
        let written = json!({"version": "0.1.0", "image": {"pullPolicy": "IfNotPresent"}, "options": {}, "podTemplate": {"labels": {}}});
        assert_eq!(of(written), bare);
        let later = json!({"version": "0.1.0", "options": {"fieldOfALaterVersion": 7}});
        assert_eq!(of(later), bare);
    }

    #[test]
    fn every_field_of_the_pod_changes_the_revision() {
        let mut seen = vec![of(full())];
        for (path, value) in [
            ("/version", json!("0.1.1")),
            ("/image/repository", json!("registry.example/other")),
            ("/image/pullSecrets", json!([])),
            ("/options/quotaBackendBytes", json!("4Gi")),
            ("/options/autoCompaction/retention", json!("2h")),
            ("/podTemplate/labels/team", json!("stock")),
            ("/podTemplate/resources/requests/cpu", json!("1")),
            ("/podTemplate/tolerations/0/key", json!("other")),
            ("/transport", json!("TLS")),
        ] {
            let mut changed = full();
            *changed.pointer_mut(path).expect("a field") = value;
            seen.push(of(changed));
        }
        let all = seen.len();
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), all);
        assert!(seen.iter().all(|revision| revision.len() == DIGITS));
    }

    #[test]
    fn members_request_certificates_until_the_store_has_the_password_of_the_spec() {
        let omits = |transport, status: Value| {
            let tls = json!({"enabled": true, "allowWithoutClientCertificate": true});
            let spec = json!({"version": "0.1.0", "storage": {"size": "1Gi"}, "tls": tls});
            let mut cluster = QuorateCluster::new("q", serde_json::from_value(spec).unwrap());
            cluster.metadata.generation = Some(2);
            cluster.status = serde_json::from_value(status).unwrap();
            template(&cluster, transport).allow_without_client_certificate
        };
        assert!(omits(Transport::Tls, Value::Null));
        assert!(!omits(Transport::Plain, Value::Null));
        assert!(!omits(Transport::Tls, json!({"auth": {"observedGeneration": 1}})));
        assert!(omits(Transport::Tls, json!({"auth": {"observedGeneration": 2}})));
    }

    #[test]
    fn a_number_has_the_revision_of_its_text() {
        let quota =
            |bytes| of(json!({"version": "0.1.0", "options": {"quotaBackendBytes": bytes}}));
        assert_eq!(quota(json!(8_589_934_592_i64)), quota(json!("8589934592")));
    }
}
