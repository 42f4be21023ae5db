//! The spec of a restored cluster. It is never guessed, because that could lose TLS or a network policy.

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::kubectl::{CLUSTERS, Kubectl};

/// With these fields a copy would trust the authority of the original, and each would accept the
/// other's members, clients and operator; see decision 18.
const AUTHORITY: [&str; 4] =
    ["issuerRef", "serverSecretName", "clientSecretName", "operatorSecretName"];

/// The spec for the cluster `name`: that of the file, or else that of the cluster `source`.
pub(super) fn of(kubectl: &Kubectl, file: Option<&str>, source: &str, name: &str) -> Result<Value> {
    let get = ["get", "--ignore-not-found", "--output=json", CLUSTERS, source];
    let original = kubectl.output(&get).map(|text| parse(&text));
    let (mut spec, notes) = match (file, original) {
        (Some(file), original) => {
            let create = ["create", "--dry-run=client", "--output=json", "--filename", file];
            let spec = parse(&kubectl.output(&create)?);
            let spec = spec.context("expected exactly one QuorateCluster in the file")?;
            let original = original.unwrap_or_default().filter(|_| name != source);
            let notes = shared_with(&spec, &original.unwrap_or_default(), source);
            (spec, notes)
        }
        (None, original) => {
            let mut spec = original?.with_context(|| {
                format!("QuorateCluster {source} does not exist; pass its manifest with --filename")
            })?;
            let notes = (name != source).then(|| separate(&mut spec, source));
            (spec, notes.unwrap_or_default())
        }
    };
    for note in notes.into_iter().chain(reset(&mut spec)) {
        eprintln!("Warning: {note}");
    }
    Ok(spec)
}

/// Removes what the old cluster was doing, whatever the name and the spec of the new one are.
/// Returns a note if that was a migration.
fn reset(spec: &mut Value) -> Option<String> {
    let fields = spec.as_object_mut()?;
    // The old cluster may have been stopped because of the accident.
    fields.retain(|field, value| field != "paused" && (field != "replicas" || *value != 0));
    fields.remove("migration")?;
    Some("the restored cluster does not get spec.migration, so it joins no etcd and takes no Service".to_owned())
}

fn parse(text: &str) -> Option<Value> {
    let object: Value = serde_json::from_str(text).ok()?;
    (object["kind"] == "QuorateCluster" && object["spec"].is_object())
        .then(|| object["spec"].clone())
}

/// Removes what two clusters cannot share. Returns a note for each field.
fn separate(spec: &mut Value, source: &str) -> Vec<String> {
    let authority =
        AUTHORITY.map(|field| ("tls", field, "the operator creates an authority of its own"));
    let port = ("service", "nodePort", "Kubernetes selects another port");
    // Clients that read the member list would go to the original.
    let addresses = ("options", "advertisedClientAddresses", "its members advertise their own");
    let remove = |(section, field, effect): (&str, &str, &str)| {
        spec.get_mut(section)?.as_object_mut()?.remove(field)?;
        Some(format!(
            "the copy does not get {section}.{field} of {source}, so {effect}; for other settings, use --filename"
        ))
    };
    authority.into_iter().chain([port, addresses]).filter_map(remove).collect()
}

/// A note for each field by which a spec has the authority of the original.
fn shared_with(spec: &Value, original: &Value, source: &str) -> Vec<String> {
    // The API server has added defaults to the original.
    let name = |value: &Value| value.get("name").unwrap_or(value).clone();
    let is_shared = |field: &&str| {
        let own = name(&spec["tls"][field]);
        !own.is_null() && own == name(&original["tls"][field])
    };
    let note = |field| {
        format!(
            "tls.{field} is that of {source}, so each cluster accepts the certificates of the other; give the copy an authority of its own"
        )
    };
    AUTHORITY.into_iter().filter(is_shared).map(note).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kube::CustomResourceExt as _;
    use serde_json::json;

    use super::*;

    /// The fields that a copy gets, by section. Add a field only if two clusters can have the same
    /// value without sharing clients, members or trust; otherwise remove it from the copy.
    const COPIED: [(&str, &str); 16] = [
        ("", "deletionProtection replicas version"),
        (
            "auth",
            "allowWithoutTLS enabled jwt roles rootPasswordSecretKey rootPasswordSecretName users",
        ),
        // The command replaces it.
        ("bootstrap", "adopt restoreFrom"),
        ("image", "digest pullPolicy pullSecrets repository tag"),
        (
            "membership",
            "acceptOutage allowEvenReplicas domain maxReplacementsPerHour minHealthySeconds \
            operationTimeout removeFirst replaceFailedAfter",
        ),
        ("migration", ""),
        ("networkPolicy", "clients enabled"),
        (
            "options",
            "audit autoCompaction autoDefrag electionTimeout extraArgs heartbeatInterval logFormat \
            logLevel maxRequestBytes maxTxnOps prefixBudgets quotaBackendBytes snapshotCount \
            watchProgressNotifyInterval",
        ),
        ("peerService", "annotations labels"),
        ("placement", "spread"),
        ("rollout", "haltAfterFirst"),
        ("podDisruptionBudget", "enabled withoutTolerance"),
        (
            "podTemplate",
            "affinity annotations automountServiceAccountToken containerSecurityContext dnsConfig \
            env initContainers labels nodeSelector priorityClassName resources runtimeClassName \
            schedulerName securityContext serviceAccountName sidecars tolerations \
            topologySpreadConstraints volumeMounts volumes",
        ),
        (
            "service",
            "annotations appProtocol externalTrafficPolicy ipFamilies ipFamilyPolicy labels \
            loadBalancerClass loadBalancerSourceRanges type",
        ),
        ("storage", "annotations className expansion labels retention setOwner size type"),
        ("tls", "allowPlaintext allowWithoutClientCertificate duration enabled extraNames"),
    ];

    #[test]
    fn a_copy_gets_only_the_fields_of_the_spec_that_are_listed() {
        let definition = json!(crd::QuorateCluster::crd());
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let sections = schema["properties"]["spec"]["properties"].as_object().unwrap();
        let mut spec: Value =
            sections.iter().map(|(name, section)| (name, section["properties"].clone())).collect();
        separate(&mut spec, "a");
        assert!(reset(&mut spec).unwrap().contains("spec.migration"));

        let mut copied = BTreeSet::new();
        for (name, section) in spec.as_object().unwrap() {
            match section.as_object() {
                Some(fields) => copied.extend(fields.keys().map(|field| (&**name, &**field))),
                None => copied.extend([("", &**name)]),
            }
        }
        let listed = COPIED.into_iter().flat_map(|(section, fields)| {
            fields.split_whitespace().map(move |field| (section, field))
        });
        let listed: BTreeSet<_> = listed.collect();
        let undecided: Vec<_> = copied.symmetric_difference(&listed).collect();
        assert!(undecided.is_empty(), "decide whether a copy gets {undecided:?}; see COPIED");
    }

    #[test]
    fn a_copy_does_not_share_the_authority_or_the_port_of_its_original() {
        for tls in [
            json!({"enabled": true, "issuerRef": {"name": "ca", "kind": "Issuer"}}),
            json!({"enabled": true, "serverSecretName": "s", "clientSecretName": "c", "operatorSecretName": "o"}),
        ] {
            let original = json!({"tls": tls, "service": {"type": "NodePort", "nodePort": 30000}});
            let mut copy = original.clone();
            let notes = separate(&mut copy, "a");
            assert_eq!(copy, json!({"tls": {"enabled": true}, "service": {"type": "NodePort"}}));
            assert_eq!(shared_with(&original, &original, "a").len() + 1, notes.len());
            assert!(shared_with(&copy, &original, "a").is_empty());
        }
    }
}
