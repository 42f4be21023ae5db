//! The keys under which the API server stores objects.
//!
//! ```text
//!   /registry/secrets/NAMESPACE/NAME              a built-in type
//!   /registry/services/specs/NAMESPACE/NAME       a few have other names than in the API
//!   /registry/example.com/widgets/NAME            a custom type, here without a namespace
//! ```

use anyhow::Result;
use bytes::Bytes;

use crate::history::{KeyRange, View};

const DEFINITIONS_GROUP: &str = "apiextensions.k8s.io";
const DEFINITIONS: &str = "customresourcedefinitions";

/// The built-in types whose keys have a group.
const BUILT_IN_GROUPS: [&str; 2] = [DEFINITIONS_GROUP, "apiregistration.k8s.io"];

/// Those of kubectl that people type most.
const SHORT_NAMES: [(&str, &str); 14] = [
    ("cj", "cronjobs"),
    ("cm", "configmaps"),
    ("crd", DEFINITIONS),
    ("deploy", "deployments"),
    ("ds", "daemonsets"),
    ("ing", "ingresses"),
    ("netpol", "networkpolicies"),
    ("ns", "namespaces"),
    ("pv", "persistentvolumes"),
    ("pvc", "persistentvolumeclaims"),
    ("rs", "replicasets"),
    ("sa", "serviceaccounts"),
    ("sts", "statefulsets"),
    ("svc", "services"),
];

/// The `--etcd-prefix`, with a slash at each end.
#[derive(Debug, Clone)]
pub(crate) struct Registry(String);

/// The parts of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place<'a> {
    /// The prefix of all objects of the type.
    pub(crate) folder: &'a [u8],
    /// Empty for most built-in types.
    group: &'a str,
    /// The plural of the API.
    pub(crate) resource: &'a str,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) name: &'a str,
}

impl Registry {
    pub(crate) fn new(etcd_prefix: &str) -> Self {
        Self(format!("/{}/", etcd_prefix.trim().trim_matches('/')).replace("//", "/"))
    }

    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix(self.0.as_bytes())
    }

    /// The key for a path below the prefix.
    pub(crate) fn key(&self, path: &str) -> Vec<u8> {
        format!("{}{path}", self.0).into_bytes()
    }

    pub(crate) fn namespace_key(&self, name: &str) -> Vec<u8> {
        self.key(&format!("namespaces/{name}"))
    }

    pub(crate) fn definition_key(&self, name: &str) -> Vec<u8> {
        self.key(&format!("{DEFINITIONS_GROUP}/{DEFINITIONS}/{name}"))
    }

    /// `None` for a key that is not that of an object.
    pub(crate) fn place<'a>(&self, key: &'a [u8]) -> Option<Place<'a>> {
        let (first, rest) = str::from_utf8(key).ok()?.strip_prefix(&self.0)?.split_once('/')?;
        let (group, resource, rest) = match (first, rest.split_once('/')) {
            ("services", Some(("specs", rest))) => ("", "services", rest),
            ("services", Some(("endpoints", rest))) => ("", "endpoints", rest),
            ("services", _) => return None,
            ("minions", _) => ("", "nodes", rest),
            ("controllers", _) => ("", "replicationcontrollers", rest),
            ("ingress", _) => ("", "ingresses", rest),
            (group, Some((resource, rest))) if group.contains('.') => (group, resource, rest),
            (group, None) if group.contains('.') => return None,
            (resource, _) => ("", resource, rest),
        };
        let (namespace, name) = rest.split_once('/').unzip();
        let folder = &key[..key.len() - rest.len()];
        Some(Place { folder, group, resource, namespace, name: name.unwrap_or(rest) })
    }

    /// The key of the definition, if this is a custom object.
    pub(crate) fn definition_of(&self, place: &Place<'_>) -> Option<Vec<u8>> {
        (!place.is_built_in()).then(|| self.definition_key(&place.type_name()))
    }

    /// The keys of the Namespace and the definition with which an object is deleted.
    pub(crate) fn containers_of(&self, place: &Place<'_>) -> Vec<Vec<u8>> {
        let namespace = place.namespace.map(|name| self.namespace_key(name));
        namespace.into_iter().chain(self.definition_of(place)).collect()
    }

    /// The first key of each type. It takes one read for each, however many objects there are.
    pub(crate) fn first_keys(&self, view: View<'_>) -> Result<Vec<Bytes>> {
        let mut keys = Vec::new();
        let mut unread = self.range();
        while let Some(pair) = view.first(&unread)? {
            anyhow::ensure!(pair.key >= unread.start, "the keys of a range are not in order");
            match self.place(&pair.key) {
                Some(place) => {
                    unread.start = KeyRange::prefix(place.folder).end;
                    keys.push(Bytes::copy_from_slice(&pair.key));
                }
                None => unread = unread.after(&pair.key),
            }
        }
        Ok(keys)
    }
}

impl Place<'_> {
    /// Whether it is of this built-in type.
    pub(crate) fn is(&self, resource: &str) -> bool {
        self.is_built_in() && self.resource == resource
    }

    /// Whether it is a Namespace or a definition.
    pub(crate) fn is_container(&self) -> bool {
        self.is("namespaces") || self.is(DEFINITIONS)
    }

    /// Whether the cluster makes such objects by itself, so that an old one would be wrong.
    pub(crate) fn is_generated(&self) -> bool {
        ["events", "masterleases", "peerserverleases", "ranges", "ipaddresses"]
            .iter()
            .any(|resource| self.is(resource))
    }

    /// Whether a user means this type. A custom type needs its group, because it may have the plural
    /// of another.
    pub(crate) fn has_type(&self, name: &str) -> bool {
        let (resource, group) = name.split_once('.').unwrap_or((name, ""));
        if !self.is_built_in() {
            return group == self.group && resource == self.resource;
        }
        let is_built_in = !group.contains('.') || group.ends_with(".k8s.io");
        let plural = resource.strip_suffix('y').map(|stem| format!("{stem}ies"));
        let is_same = matches!(self.resource.strip_prefix(resource), Some("" | "s" | "es"))
            || plural.as_deref() == Some(self.resource)
            || SHORT_NAMES.contains(&(resource, self.resource));
        is_built_in && is_same
    }

    /// Whether the plural of this type is similar to a kind, as `policies` is to `Policy`.
    pub(crate) fn may_have_kind(&self, kind: &str) -> bool {
        let mut stem = kind.to_lowercase();
        stem.pop();
        self.resource.starts_with(&stem)
    }

    /// The name of the type for kubectl.
    pub(crate) fn type_name(&self) -> String {
        if self.is_built_in() {
            self.resource.to_owned()
        } else {
            format!("{}.{}", self.resource, self.group)
        }
    }

    /// The kind, or the type if the kind is unknown, and the name.
    pub(crate) fn describe(&self, kind: &str) -> String {
        let kind = if kind.is_empty() { &self.type_name() } else { kind };
        let namespace = self.namespace.map(|name| format!("{name}/")).unwrap_or_default();
        readable::escape(format!("{kind} {namespace}{}", self.name).as_bytes())
    }

    fn is_built_in(&self) -> bool {
        self.group.is_empty() || BUILT_IN_GROUPS.contains(&self.group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_the_type_that_kubectl_knows() {
        let registry = Registry::new("registry/");
        for (path, described, names) in [
            ("services/specs/a/b", "services a/b", &["services", "service"][..]),
            ("minions/n", "nodes n", &["nodes"]),
            ("ingress/a/b", "ingresses a/b", &["ingress", "ingresses.networking.k8s.io"]),
            ("deployments/a/b", "deployments a/b", &["deployments.apps", "deploy"]),
            ("networkpolicies/a/b", "networkpolicies a/b", &["networkpolicy"]),
            ("example.com/services/a/b", "services.example.com a/b", &["services.example.com"]),
        ] {
            let key = registry.key(path);
            let place = registry.place(&key).unwrap();
            assert_eq!(place.describe(""), described);
            for name in ["services", "service", "services.example.com", "nodes", "deployments.apps"]
            {
                assert_eq!(place.has_type(name), names.contains(&name), "{path} {name}");
            }
            assert!(names.iter().all(|name| place.has_type(name)), "{path}");
        }
        assert!(registry.place(b"/registry/health").is_none());
    }
}
