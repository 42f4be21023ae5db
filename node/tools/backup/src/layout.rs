//! The keys and the contents of the objects in a store.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::Result;
use api::mvccpb::Event;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec::{EXTENSIONS, hex};
use crate::encryption::random;
use crate::store::Store;

const ATTEMPT_BYTES: usize = 4;

/// The name of a backup with a random suffix. An upload of a killed or unreachable Pod can arrive at
/// any time, so no two attempts to save a backup may write to the same key.
pub(crate) fn new_attempt(backup: &str) -> Result<String> {
    Ok(format!("{backup}.{}", hex(random::<ATTEMPT_BYTES>()?)))
}

/// Whether a path below `snapshots/` is that of a snapshot or a manifest of this backup.
fn belongs_to(backup: &str, file: &str) -> bool {
    let of_snapshot = |extension: &&str| file.strip_suffix(extension)?.strip_suffix(".db.");
    let attempt = file
        .strip_suffix(".json")
        .or_else(|| EXTENSIONS.iter().find_map(of_snapshot));
    attempt
        .and_then(|attempt| attempt.rsplit_once('.'))
        .is_some_and(|(name, suffix)| name == backup && suffix.len() == 2 * ATTEMPT_BYTES)
}

/// The common prefix of the snapshots and revisions of one history of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct Directory(String);

impl From<&str> for Directory {
    fn from(text: &str) -> Self {
        Self(text.trim_matches('/').to_owned())
    }
}

impl Directory {
    /// The directory and the attempt of the snapshot with this key.
    pub(crate) fn of_snapshot(key: &str) -> Option<(Self, &str)> {
        let (directory, file) = key.rsplit_once("/snapshots/")?;
        Some((directory.into(), file.rsplit_once(".db.")?.0))
    }

    fn snapshots(&self) -> String {
        format!("{}/snapshots", self.0)
    }

    pub(crate) fn snapshot(&self, attempt: &str, extension: &str) -> String {
        format!("{}/{attempt}.db.{extension}", self.snapshots())
    }

    pub(crate) fn manifest(&self, attempt: &str) -> String {
        format!("{}/{attempt}.json", self.snapshots())
    }

    /// The keys of the manifests and of the snapshots of all attempts to save a backup, in order.
    pub(crate) fn attempts(
        &self,
        store: &Store,
        backup: &str,
    ) -> Result<(Vec<String>, Vec<String>)> {
        let prefix = format!("{}/", self.snapshots());
        let of_backup =
            |key: String, _| belongs_to(backup, key.strip_prefix(&prefix)?).then_some(key);
        let mut keys = store.list(&self.snapshots(), of_backup)?;
        keys.sort();
        Ok(keys.into_iter().partition(|key| key.ends_with(".json")))
    }

    /// Deletes what killed uploads of a backup have left on a volume.
    pub(crate) fn delete_unfinished(&self, store: &Store, backup: &str) {
        store.delete_unfinished(&self.snapshots(), |file| belongs_to(backup, file));
    }

    pub(crate) fn head(&self) -> String {
        format!("{}/revisions/head.json", self.0)
    }

    pub(crate) fn segment(&self, first: i64, last: i64, extension: &str) -> String {
        format!("{}/revisions/{first:019}-{last:019}.{extension}", self.0)
    }

    pub(crate) fn read_head(&self, store: &Store) -> Result<Option<Head>> {
        read_unless_damaged(store, &self.head(), "the archiver writes a new one")
    }

    /// Each manifest, and whether its snapshot is stored with the right size; `None` if the manifest
    /// is damaged or was just deleted.
    pub(crate) fn manifests(&self, store: &Store) -> Result<Vec<Option<(Manifest, bool)>>> {
        let objects = store.list(&self.snapshots(), |key, size| Some((key, size)))?;
        let sizes: BTreeMap<String, u64> = objects.into_iter().collect();
        let advice = "delete it, otherwise no revisions of the archive are deleted";
        let with_state = |manifest: Manifest| {
            let is_complete = sizes.get(&manifest.key) == Some(&manifest.size_bytes);
            (manifest, is_complete)
        };
        let keys = sizes.keys().filter(|key| key.ends_with(".json"));
        keys.map(|key| Ok(read_unless_damaged(store, key, advice)?.map(with_state)))
            .collect()
    }

    /// The revisions and keys of all segments, in order. Segments overlap if an archiver was killed
    /// before it had written the head.
    pub(crate) fn segments(&self, store: &Store) -> Result<Vec<(RangeInclusive<i64>, String)>> {
        self.list_segments(store, |key| key)
    }

    /// Without the keys, which for a month of segments would need 100 MB.
    pub(crate) fn segment_revisions(&self, store: &Store) -> Result<Vec<RangeInclusive<i64>>> {
        let segments = self.list_segments(store, drop)?.into_iter();
        Ok(segments.map(|(revisions, ())| revisions).collect())
    }

    fn list_segments<T>(
        &self,
        store: &Store,
        of_key: impl Fn(String) -> T,
    ) -> Result<Vec<(RangeInclusive<i64>, T)>> {
        let with_revisions = |key: String, _| {
            let (first, last) = key.rsplit_once('/')?.1.split_once('.')?.0.split_once('-')?;
            let revisions: RangeInclusive<i64> = first.parse().ok()?..=last.parse().ok()?;
            Some((revisions, of_key(key)))
        };
        let mut segments = store.list(&format!("{}/revisions", self.0), with_revisions)?;
        segments.sort_by_key(|(revisions, _)| (*revisions.start(), *revisions.end()));
        Ok(segments)
    }
}

/// A damaged object counts as lost, so that it blocks neither the archiver nor deletions. No restore
/// can use it either.
fn read_unless_damaged<T: DeserializeOwned>(
    store: &Store,
    key: &str,
    advice: &str,
) -> Result<Option<T>> {
    // Valid JSON with other fields may be that of a later version.
    let is_damaged = |error: &serde_json::Error| error.is_syntax() || error.is_eof();
    match store.get_json(key) {
        Err(error) if error.downcast_ref().is_some_and(is_damaged) => {
            eprintln!("ignoring a damaged object: {error:#}; {advice}");
            Ok(None)
        }
        result => result,
    }
}

/// The description of a snapshot. It is written after the snapshot was verified.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) key: String,
    pub(crate) size_bytes: u64,
    /// Of the object as it is stored.
    pub(crate) sha256: String,
    pub(crate) database_bytes: u64,
    pub(crate) revision: i64,
    /// The result of `HashKV` at `revision`.
    pub(crate) hash: u32,
    pub(crate) storage_version: String,
    #[serde(rename = "clusterID")]
    pub(crate) cluster_id: String,
    /// The snapshot has no change that was made after this time.
    pub(crate) time: Timestamp,
}

/// The end of an archive. It shows whether the last segments are lost, and until when a cluster was
/// idle.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Head {
    #[serde(rename = "clusterID")]
    pub(crate) cluster_id: String,
    /// All revisions after this one were archived.
    pub(crate) start_revision: i64,
    /// The last archived revision.
    pub(crate) revision: i64,
    /// Later revisions were made after this time.
    pub(crate) time: Timestamp,
    /// The digest of the events of `revision`.
    pub(crate) digest: Option<String>,
    pub(crate) last_gap: Option<Gap>,
    /// Other missing revisions since the oldest snapshot. A new snapshot would not help.
    #[serde(default)]
    pub(crate) older_gaps: Vec<Gap>,
    #[serde(rename = "keyID")]
    pub(crate) key_id: Option<String>,
}

impl Head {
    /// A restore has one key for the snapshot and the revisions.
    pub(crate) fn check_key(&self, store: &Store) -> Result<()> {
        anyhow::ensure!(
            self.key_id == store.codec.key_id(),
            "the archive in this directory has another encryption key; set the previous key again, or use a new prefix"
        );
        Ok(())
    }
}

/// Revisions that are not in the archive: the cluster was compacted before they were read, or the
/// store has lost them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Gap {
    pub(crate) first_revision: i64,
    pub(crate) last_revision: i64,
}

/// Consecutive revisions.
#[derive(prost::Message)]
pub(crate) struct Segment {
    #[prost(string, tag = "1")]
    pub(crate) cluster_id: String,
    /// All of them were made after this time, in microseconds since 1970.
    #[prost(int64, tag = "2")]
    pub(crate) after_us: i64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) transactions: Vec<Transaction>,
    /// The granted TTL of each lease in the events, by ID.
    #[prost(btree_map = "int64, int64", tag = "4")]
    pub(crate) leases: BTreeMap<i64, i64>,
}

/// The changes of one revision.
#[derive(prost::Message)]
pub(crate) struct Transaction {
    #[prost(int64, tag = "1")]
    pub(crate) revision: i64,
    /// When the archiver received it, in microseconds since 1970.
    #[prost(int64, tag = "2")]
    pub(crate) received_us: i64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) events: Vec<Event>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_belongs_to_one_backup() {
        let attempt = new_attempt("a").expect("a name");
        for extension in ["db.gz", "db.gz.enc", "json"] {
            let file = format!("{attempt}.{extension}");
            assert!(belongs_to("a", &file), "{file}");
            assert!(!belongs_to(&attempt, &file), "{file}");
            assert!(!belongs_to("a", &format!("copies/{file}")), "{file}");
        }
        for other in ["a.b", "ab", "a.0123abcd", "a.0123abcd.db.gz"] {
            let attempt = new_attempt(other).expect("a name");
            assert!(!belongs_to("a", &format!("{attempt}.json")), "{other}");
        }
        assert!(!belongs_to("a", "a.copy.db.gz"));
    }
}
