//! The fields of a stored object that decide whether and when it can return.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use usage::wire::{Field, field, fields};

/// The beginning of an encrypted value, which goes on with `PROVIDER:VERSION:KEY:`.
const ENCRYPTED: &[u8] = b"k8s:enc:";

/// The beginning of a value in CBOR, which is not read either.
const CBOR: &[u8] = b"\xd9\xd9\xf7";

/// A longer name of a key is cut.
const ENCRYPTION_BYTES_MAX: usize = 256;

/// The controllers that list the addresses of Pods, as the values of a label `…/managed-by`.
const ENDPOINT_CONTROLLERS: [&str; 3] = [
    "endpoint-controller",
    "endpointslice-controller.k8s.io",
    "endpointslicemirroring-controller.k8s.io",
];

/// All fields but `encryption` are empty for a value that is not read.
#[derive(Debug, Default, Clone)]
pub(crate) struct Object {
    pub(crate) kind: String,
    /// That in the `apiVersion` of a value in JSON.
    pub(crate) version: String,
    /// See [`encryption_of`].
    pub(crate) encryption: String,
    pub(crate) uid: String,
    /// It has a `deletionTimestamp`.
    pub(crate) is_terminating: bool,
    pub(crate) owners: Vec<Owner>,
    /// A controller keeps the addresses of Pods in it.
    pub(crate) lists_pods: bool,
    pub(crate) spec: Spec,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
pub(crate) struct Owner {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) uid: String,
}

/// What an object needs, or what others need of it.
#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) enum Spec {
    #[default]
    Other,
    Definition {
        versions: BTreeSet<String>,
        is_namespaced: bool,
    },
    /// Each cluster IP as `address IP`, and each node port as `node port NUMBER`.
    Service {
        allocations: Vec<String>,
        has_load_balancer: bool,
    },
    Claim {
        volume: String,
    },
    Volume {
        claim_uid: String,
        is_deleted_with_claim: bool,
    },
}

#[derive(Deserialize)]
struct Json {
    #[serde(rename = "apiVersion")]
    api_version: String,
    kind: String,
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    uid: String,
    deletion_timestamp: Option<String>,
    owner_references: Option<Vec<Owner>>,
    labels: Option<BTreeMap<String, String>>,
}

impl Object {
    /// `None` for a value that the API server has not written.
    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        if value.starts_with(ENCRYPTED) || value.starts_with(CBOR) {
            return Some(Self { encryption: encryption_of(value), ..Self::default() });
        }
        match value.strip_prefix(b"k8s\0") {
            Some(unknown) => Some(Self::of_protobuf(unknown).unwrap_or_default()),
            None if value.starts_with(b"{") => Self::of_json(value),
            None => None,
        }
    }

    pub(crate) fn is_opaque(&self) -> bool {
        self.kind.is_empty()
    }

    /// What a user should know before this object returns.
    pub(crate) fn caveat(&self) -> Option<&'static str> {
        match &self.spec {
            _ if self.is_opaque() => Some(
                "Encrypted values are not read, so their owners are not checked. They need a revision from before their deletion began.",
            ),
            Spec::Service { has_load_balancer: true, .. } => Some(
                "The load balancer of a deleted Service is gone. It gets a new one, which may have another address.",
            ),
            _ => None,
        }
    }

    /// The numbers are those of `runtime.Unknown`, `ObjectMeta` and `core/v1/generated.proto`.
    fn of_protobuf(unknown: &[u8]) -> Option<Self> {
        let kind = text(unknown, &[1, 2]);
        let metadata = field(unknown, &[2, 1])?;
        let spec = field(unknown, &[2, 2]).unwrap_or_default();
        let spec = match kind.as_str() {
            "Service" => {
                let ports = repeated(spec, 1).filter_map(|port| number(port, 5));
                let addresses = repeated(spec, 3).chain(repeated(spec, 18));
                let addresses = addresses.filter_map(|address| str::from_utf8(address).ok());
                service(addresses, ports.chain(number(spec, 12)), &text(spec, &[4]))
            }
            "CustomResourceDefinition" => Spec::Definition {
                versions: repeated(spec, 7).map(|version| text(version, &[1])).collect(),
                is_namespaced: text(spec, &[4]) == "Namespaced",
            },
            "PersistentVolumeClaim" => Spec::Claim { volume: text(spec, &[3]) },
            "PersistentVolume" => volume(text(spec, &[4, 4]), &text(spec, &[5])),
            _ => Spec::Other,
        };
        let owner = |owner| Owner {
            kind: text(owner, &[1]),
            name: text(owner, &[3]),
            uid: text(owner, &[4]),
        };
        let mut labels = repeated(metadata, 11);
        Some(Self {
            uid: text(metadata, &[5]),
            is_terminating: field(metadata, &[9]).is_some(),
            owners: repeated(metadata, 13).map(owner).collect(),
            lists_pods: labels.any(|label| is_of_pods(&text(label, &[1]), &text(label, &[2]))),
            kind,
            spec,
            ..Self::default()
        })
    }

    fn of_json(value: &[u8]) -> Option<Self> {
        let Json { api_version, kind, metadata } = serde_json::from_slice(value).ok()?;
        let is_core = api_version == "v1";
        let is_definition = api_version.starts_with("apiextensions.k8s.io/");
        let whole: Value = if is_core || is_definition {
            serde_json::from_slice(value).ok()?
        } else {
            Value::Null
        };
        let spec = &whole["spec"];
        let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let list = |name: &str| spec[name].as_array().into_iter().flatten();
        let spec = match kind.as_str() {
            _ if is_definition => Spec::Definition {
                versions: list("versions").map(|version| string(&version["name"])).collect(),
                is_namespaced: spec["scope"] == "Namespaced",
            },
            "Service" if is_core => {
                let ports = list("ports").map(|port| &port["nodePort"]);
                let ports = ports.chain([&spec["healthCheckNodePort"]]).filter_map(Value::as_u64);
                let addresses = list("clusterIPs").chain([&spec["clusterIP"]]);
                service(addresses.filter_map(Value::as_str), ports, &string(&spec["type"]))
            }
            "PersistentVolumeClaim" if is_core => {
                Spec::Claim { volume: string(&spec["volumeName"]) }
            }
            "PersistentVolume" if is_core => volume(
                string(&spec["claimRef"]["uid"]),
                &string(&spec["persistentVolumeReclaimPolicy"]),
            ),
            _ => Spec::Other,
        };
        let mut labels = metadata.labels.iter().flatten();
        Some(Self {
            lists_pods: labels.any(|(name, value)| is_of_pods(name, value)),
            version: api_version.rsplit('/').next().unwrap_or_default().to_owned(),
            encryption: String::new(),
            uid: metadata.uid,
            is_terminating: metadata.deletion_timestamp.is_some(),
            owners: metadata.owner_references.unwrap_or_default(),
            kind,
            spec,
        })
    }
}

/// The provider and the name of the key, such as `aescbc:v1:key1`; empty for a value without encryption.
pub(super) fn encryption_of(value: &[u8]) -> String {
    let header = value.strip_prefix(ENCRYPTED).unwrap_or_default();
    let parts = header[..header.len().min(ENCRYPTION_BYTES_MAX)].split(|byte| *byte == b':');
    parts.take(3).map(readable::escape).collect::<Vec<_>>().join(":")
}

fn service<'a>(
    addresses: impl Iterator<Item = &'a str>,
    ports: impl Iterator<Item = u64>,
    service_type: &str,
) -> Spec {
    let addresses = addresses.filter(|address| !matches!(*address, "" | "None"));
    let ports = ports.filter(|port| *port != 0).map(|port| format!("node port {port}"));
    let mut allocations: Vec<_> =
        addresses.map(|ip| format!("address {ip}")).chain(ports).collect();
    allocations.sort();
    allocations.dedup();
    Spec::Service { allocations, has_load_balancer: service_type == "LoadBalancer" }
}

fn volume(claim_uid: String, reclaim_policy: &str) -> Spec {
    Spec::Volume {
        claim_uid,
        is_deleted_with_claim: matches!(reclaim_policy, "Delete" | "Recycle"),
    }
}

fn is_of_pods(label: &str, value: &str) -> bool {
    label.ends_with(".kubernetes.io/managed-by") && ENDPOINT_CONTROLLERS.contains(&value)
}

fn text(message: &[u8], path: &[u32]) -> String {
    String::from_utf8_lossy(field(message, path).unwrap_or_default()).into_owned()
}

fn repeated(message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    fields(message).into_iter().flatten().filter_map(move |found| match found {
        (number, Field::Bytes(bytes)) if number == wanted => Some(bytes),
        _ => None,
    })
}

fn number(message: &[u8], wanted: u32) -> Option<u64> {
    fields(message)?.into_iter().find_map(|found| match found {
        (number, Field::Varint(value)) if number == wanted => Some(value),
        _ => None,
    })
}
