//! The keys that an undo may change.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Result;
use readable::{escape, printable};

use crate::history::{KeyRange, View};
use crate::kubernetes::Registry;

/// A prefix, one key, or objects of Kubernetes.
#[derive(Debug, Clone)]
pub struct Scope {
    /// Objects are treated as such however they are selected.
    pub(crate) registry: Registry,
    selection: Selection,
}

#[derive(Debug, Clone)]
enum Selection {
    Prefix(Vec<u8>),
    Key(Vec<u8>),
    Objects { namespace: Option<String>, resource: Option<String> },
}

impl Scope {
    pub(crate) fn prefix(root: &str, prefix: Vec<u8>) -> Self {
        Self { registry: Registry::new(root), selection: Selection::Prefix(prefix) }
    }

    pub(crate) fn key(root: &str, key: Vec<u8>) -> Self {
        Self { registry: Registry::new(root), selection: Selection::Key(key) }
    }

    pub(crate) fn objects(root: &str, namespace: Option<&str>, resource: Option<&str>) -> Self {
        let [namespace, resource] =
            [namespace, resource].map(|name| name.map(|name| name.trim().to_lowercase()));
        Self {
            registry: Registry::new(root),
            selection: Selection::Objects { namespace, resource },
        }
    }

    /// One range that contains all keys of the scope, and maybe others.
    pub fn bounds(&self) -> KeyRange {
        match &self.selection {
            Selection::Prefix(prefix) => KeyRange::prefix(prefix),
            Selection::Key(key) => KeyRange::key(key),
            Selection::Objects { .. } => self.registry.range(),
        }
    }

    pub(crate) fn is_kubernetes(&self) -> bool {
        matches!(self.selection, Selection::Objects { .. })
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match &self.selection {
            Selection::Prefix(prefix) => key.starts_with(prefix),
            Selection::Key(selected) => key == selected,
            Selection::Objects { namespace, resource } => {
                let is_selected = self.registry.place(key).is_some_and(|place| {
                    namespace.as_deref().is_none_or(|name| place.namespace == Some(name))
                        && resource.as_deref().is_none_or(|name| place.has_type(name))
                });
                is_selected || self.container().is_some_and(|container| container == key)
            }
        }
    }

    /// The key of the Namespace or the definition whose deletion removes the whole scope.
    pub(crate) fn container(&self) -> Option<Vec<u8>> {
        match &self.selection {
            Selection::Objects { namespace: Some(name), resource: None } => {
                Some(self.registry.namespace_key(name))
            }
            Selection::Objects { namespace: None, resource: Some(name) } => {
                Some(self.registry.definition_key(name))
            }
            _ => None,
        }
    }

    /// Disjoint ranges with exactly the keys that the scope has in any of the views.
    pub(crate) fn ranges(&self, views: &[View<'_>]) -> Result<BTreeSet<KeyRange>> {
        let Selection::Objects { namespace, resource } = &self.selection else {
            return Ok(BTreeSet::from([self.bounds()]));
        };
        let mut ranges: BTreeSet<_> =
            self.container().iter().map(|key| KeyRange::key(key)).collect();
        for view in views {
            for key in self.registry.first_keys(*view)? {
                let Some(place) = self.registry.place(&key) else { continue };
                if resource.as_deref().is_none_or(|name| place.has_type(name)) {
                    let inner =
                        namespace.as_ref().map(|name| format!("{name}/")).unwrap_or_default();
                    ranges.insert(KeyRange::prefix(&[place.folder, inner.as_bytes()].concat()));
                }
            }
        }
        Ok(ranges)
    }

    /// What to check if the scope has no key.
    pub fn hint(&self) -> &'static str {
        match &self.selection {
            Selection::Prefix(_) | Selection::Key(_) => {
                "check the spelling, and a slash at the beginning"
            }
            Selection::Objects { resource: None, .. } => "check the name, and --etcd-prefix",
            Selection::Objects { .. } => {
                "check the names and --etcd-prefix; a custom type needs its group, as in widgets.example.com"
            }
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.selection {
            Selection::Prefix(prefix) if prefix.is_empty() => f.write_str("all keys"),
            Selection::Prefix(prefix) => write!(f, "the prefix {}", escape(prefix)),
            Selection::Key(key) => write!(f, "the key {}", escape(key)),
            Selection::Objects { namespace, resource } => {
                let resource = resource.iter().map(|name| format!("the type {name}"));
                let namespace = namespace.iter().map(|name| format!("the namespace {name}"));
                f.write_str(&printable(&resource.chain(namespace).collect::<Vec<_>>().join(" in ")))
            }
        }
    }
}
