//! The snapshots and manifests that one history has in the store.
//!
//! Deletions and restores act on what is absent, and a listing may be incomplete. A snapshot and its
//! manifest have the same name, so if only one of them is listed, the other is requested by its key.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use object_store::ObjectMeta;

use crate::codec::EXTENSIONS;
use crate::layout::{Directory, Manifest, attempt_of, backup_of, read_unless_damaged};
use crate::store::Store;

/// An upload without a manifest has failed after this time. Until then, another process may still
/// be verifying it.
pub(crate) const UNVERIFIED_AGE_MAX: SignedDuration = SignedDuration::from_hours(24);

pub(crate) struct Inventory<'a> {
    directory: &'a Directory,
    objects: BTreeMap<String, ObjectMeta>,
}

impl<'a> Inventory<'a> {
    pub(crate) fn read(store: &Store, directory: &'a Directory) -> Result<Self> {
        let mut inventory = Self { directory, objects: store.list(&directory.snapshots())? };
        let mut unlisted = Vec::new();
        for key in inventory.objects.keys() {
            let partners = inventory.partners(key);
            if !partners.iter().any(|partner| inventory.objects.contains_key(partner)) {
                unlisted.extend(partners);
            }
        }
        for key in unlisted {
            if let Some(object) = store.find(&key)? {
                inventory.objects.insert(key, object);
            }
        }
        Ok(inventory)
    }

    /// The name of the backup of a snapshot or a manifest.
    pub(crate) fn backup_of<'k>(&self, key: &'k str) -> Option<&'k str> {
        backup_of(self.file(key)?)
    }

    pub(crate) fn manifest_keys(&self) -> impl Iterator<Item = &String> {
        self.objects.keys().filter(|key| is_manifest(key))
    }

    /// The keys of the manifests, the last written one first.
    pub(crate) fn newest_manifests(&self) -> Vec<&String> {
        let mut keys: Vec<&String> = self.manifest_keys().collect();
        keys.sort_by_key(|key| std::cmp::Reverse(self.objects[*key].last_modified));
        keys
    }

    /// The keys of the manifests and of the snapshots of all attempts to save some backups, in order.
    pub(crate) fn attempts(&self, select: impl Fn(&str) -> bool) -> (Vec<String>, Vec<String>) {
        let keys = self.objects.keys().filter(|key| self.backup_of(key).is_some_and(&select));
        keys.cloned().partition(|key| is_manifest(key))
    }

    /// Whether the snapshot of a manifest is stored with the right size.
    pub(crate) fn is_complete(&self, manifest: &Manifest) -> bool {
        let key = self.directory.with_own_key(manifest.clone()).key;
        self.objects.get(&key).is_some_and(|object| object.size == manifest.size_bytes)
    }

    /// Each manifest, and whether it is complete; `None` if the manifest is damaged, is in an archive
    /// tier, or was just deleted.
    pub(crate) fn manifests(&self, store: &Store) -> Result<Vec<Option<(Manifest, bool)>>> {
        let advice = "until it is readable or deleted, no revisions of the archive are deleted";
        let with_state = |manifest: Manifest| {
            let is_complete = self.is_complete(&manifest);
            (self.directory.with_own_key(manifest), is_complete)
        };
        let read = |key: &String| Ok(read_unless_damaged(store, key, advice)?.map(with_state));
        self.manifest_keys().map(read).collect()
    }

    /// The names and the keys of the snapshots whose backup has no manifest.
    pub(crate) fn unverified(&self) -> impl Iterator<Item = (&str, &String)> {
        let verified = self.manifest_keys().filter_map(|key| self.backup_of(key));
        let verified: BTreeSet<&str> = verified.collect();
        let all = self.objects.keys().filter_map(|key| Some((self.backup_of(key)?, key)));
        all.filter(move |(name, _)| !verified.contains(name))
    }

    /// Whether a snapshot may still get its manifest.
    pub(crate) fn has_recent_upload(&self, now: Timestamp) -> bool {
        self.unverified().any(|(_, key)| {
            let age_s = now.as_second() - self.objects[key].last_modified.timestamp();
            age_s <= UNVERIFIED_AGE_MAX.as_secs()
        })
    }

    /// The key of a snapshot's manifest, or the possible keys of a manifest's snapshot.
    fn partners(&self, key: &str) -> Vec<String> {
        let Some(attempt) = self.file(key).and_then(attempt_of) else {
            return Vec::new();
        };
        if is_manifest(key) {
            EXTENSIONS.map(|extension| self.directory.snapshot(attempt, extension)).into()
        } else {
            vec![self.directory.manifest(attempt)]
        }
    }

    fn file<'k>(&self, key: &'k str) -> Option<&'k str> {
        key.strip_prefix(self.directory.as_str())?.strip_prefix("/snapshots/")
    }
}

fn is_manifest(key: &str) -> bool {
    key.ends_with(".json")
}
