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
    for note in notes {
        eprintln!("Warning: {note}");
    }
    // The old cluster may have been stopped because of the accident.
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|field, value| field != "paused" && (field != "replicas" || *value != 0));
    }
    Ok(spec)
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
    let remove = |(section, field, effect): (&str, &str, &str)| {
        spec.get_mut(section)?.as_object_mut()?.remove(field)?;
        Some(format!(
            "the copy does not get {section}.{field} of {source}, so {effect}; for other settings, use --filename"
        ))
    };
    authority.into_iter().chain([port]).filter_map(remove).collect()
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
    use serde_json::json;

    use super::*;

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
