//! The keys and the contents of the objects in a store.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, ensure};
use api::mvccpb::Event;
use bytes::Bytes;
use jiff::Timestamp;
use object_store::ObjectMeta;
use prost::Message as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec::{EXTENSIONS, hex};
use crate::encryption::random;
use crate::signed::NotAuthentic;
use crate::store::{Archived, Store};
use crate::users::AuthChanges;

const ATTEMPT_BYTES: usize = 4;

/// The TTL in seconds that is recorded for a lease that ended before the archiver could query it.
pub(crate) const UNKNOWN_TTL: i64 = 60;

/// A segment ends with a whole response of a watch, which has at most 1 GiB. A larger one is
/// rejected.
const SEGMENT_BYTES_MAX: u64 = (1 << 30) + (64 << 20);

/// The revisions and the keys of segments.
pub(crate) type Segments = Vec<(RangeInclusive<i64>, String)>;

/// The name of a backup with a random suffix. An upload of a killed or unreachable Pod can arrive at
/// any time, so no two attempts to save a backup may write to the same key.
pub(crate) fn new_attempt(backup: &str) -> Result<String> {
    Ok(format!("{backup}.{}", hex(random::<ATTEMPT_BYTES>()?)))
}

/// Whether a path below `snapshots/` is that of a snapshot or a manifest of this backup.
fn belongs_to(backup: &str, file: &str) -> bool {
    backup_of(file) == Some(backup)
}

/// The name of the backup, if a path below `snapshots/` is that of a snapshot or a manifest.
pub(crate) fn backup_of(file: &str) -> Option<&str> {
    Some(attempt_of(file)?.rsplit_once('.')?.0)
}

/// As [`backup_of`], with the suffix of the attempt.
pub(crate) fn attempt_of(file: &str) -> Option<&str> {
    let of_snapshot = |extension: &&str| file.strip_suffix(extension)?.strip_suffix(".db.");
    let attempt = file.strip_suffix(".json").or_else(|| EXTENSIONS.iter().find_map(of_snapshot))?;
    (attempt.rsplit_once('.')?.1.len() == 2 * ATTEMPT_BYTES).then_some(attempt)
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

    /// A directory in this one.
    pub(crate) fn child(&self, name: &str) -> Self {
        format!("{}/{name}", self.0).as_str().into()
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    fn revisions(&self) -> String {
        format!("{}/revisions", self.0)
    }

    pub(crate) fn snapshots(&self) -> String {
        format!("{}/snapshots", self.0)
    }

    pub(crate) fn snapshot(&self, attempt: &str, extension: &str) -> String {
        format!("{}/{attempt}.db.{extension}", self.snapshots())
    }

    pub(crate) fn manifest(&self, attempt: &str) -> String {
        format!("{}/{attempt}.json", self.snapshots())
    }

    /// Deletes what killed uploads of the selected backups have left on a volume.
    pub(crate) fn delete_unfinished(&self, store: &Store, select: impl Fn(&str) -> bool) {
        store.delete_unfinished(&self.snapshots(), |file| backup_of(file).is_some_and(&select));
    }

    pub(crate) fn head(&self) -> String {
        format!("{}/revisions/head.json", self.0)
    }

    pub(crate) fn head_copy(&self, attempt: &str) -> String {
        format!("{}/{attempt}.json", self.revisions())
    }

    pub(crate) fn head_copies(&self, store: &Store) -> Result<Vec<String>> {
        Ok(self.after_head(store, i64::MAX)?.0)
    }

    /// The keys of the copies of the head, and the segments that begin at a revision or later.
    pub(crate) fn after_head(&self, store: &Store, first: i64) -> Result<(Vec<String>, Segments)> {
        let directory = self.revisions();
        let keys = store.list_after(&directory, &format!("{directory}/{first:019}"))?;
        let is_copy = |key: &&String| belongs_to("head", key.rsplit('/').next().unwrap_or(key));
        let copies = keys.iter().filter(is_copy).cloned().collect();
        let segment = |key: String| Some((revisions_of(&key)?, key));
        Ok((copies, keys.into_iter().filter_map(segment).collect()))
    }

    pub(crate) fn segment(&self, first: i64, last: i64, extension: &str) -> String {
        format!("{}/revisions/{first:019}-{last:019}.{extension}", self.0)
    }

    pub(crate) fn read_head(&self, store: &Store) -> Result<Option<Head>> {
        read_unless_damaged(store, &self.head(), "the archiver writes a new one")
    }

    /// A manifest names the directory to which it was written, which may have been copied since.
    pub(crate) fn with_own_key(&self, manifest: Manifest) -> Manifest {
        let file = manifest.key.rsplit('/').next().unwrap_or_default();
        Manifest { key: format!("{}/{file}", self.snapshots()), ..manifest }
    }

    /// The revisions and keys of all segments, in order. Segments overlap if an archiver was killed
    /// before it had written the head.
    pub(crate) fn segments(&self, store: &Store) -> Result<Segments> {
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
        let with_revisions = |object: ObjectMeta| {
            let key = String::from(object.location);
            Some((revisions_of(&key)?, of_key(key)))
        };
        let mut segments = store.scan(&self.revisions(), with_revisions)?;
        segments.sort_by_key(|(revisions, _)| (*revisions.start(), *revisions.end()));
        Ok(segments)
    }
}

fn revisions_of(key: &str) -> Option<RangeInclusive<i64>> {
    let (first, last) = key.rsplit_once('/')?.1.split_once('.')?.0.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// A damaged object counts as lost, so that it blocks neither the archiver nor deletions. No restore
/// can use it either. The same holds for one in an archive tier.
pub(crate) fn read_unless_damaged<T: DeserializeOwned>(
    store: &Store,
    key: &str,
    advice: &str,
) -> Result<Option<T>> {
    match store.get_signed(key) {
        Err(error) if is_damaged(&error) => {
            eprintln!("ignoring a damaged object: {error:#}; {advice}");
            Ok(None)
        }
        Err(error) if error.is::<Archived>() => {
            eprintln!("ignoring an object: {error:#}; {advice}");
            Ok(None)
        }
        result => result,
    }
}

/// Valid JSON with other fields is not damaged: it may be that of a later version.
pub(crate) fn is_damaged(error: &anyhow::Error) -> bool {
    let is_invalid = |error: &serde_json::Error| error.is_syntax() || error.is_eof();
    error.is::<NotAuthentic>() || error.downcast_ref().is_some_and(is_invalid)
}

/// The description of a snapshot. It is written after the snapshot was verified.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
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
    #[serde(default)]
    pub(crate) verification: Verification,
    /// The service has saved it only because users, roles or auth had changed.
    #[serde(default, rename = "forUsers", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_for_users: bool,
    /// The digest of the state at `revision`; absent in format 1.
    pub(crate) state: Option<String>,
    #[serde(rename = "keyID")]
    pub(crate) key_id: Option<String>,
    /// Present if the encryption key authenticates this object.
    #[serde(skip_serializing)]
    pub(crate) mac: Option<String>,
}

impl Manifest {
    pub(crate) fn is_encrypted(&self) -> bool {
        self.key.ends_with(".enc")
    }
}

/// How a snapshot was verified. In each case it was downloaded again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verification {
    /// As `Checksum`, and every page has its own checksum and matches it.
    PageChecksums,
    /// As `Checksum`, and its keys have the hash of another voter.
    OtherVoter,
    /// As `Checksum`, but another voter has another hash, and no third one shows which is right.
    Disputed,
    /// As `Checksum`, and its keys have the member's hash. Damage on that member is not noticed.
    #[default]
    #[serde(rename = "HashKV")]
    HashKv,
    /// It has the member's SHA-256, and all its pages and records are valid. The methods of later
    /// versions include that.
    #[serde(other)]
    Checksum,
}

/// The end of an archive. It shows whether the last segments are lost, and until when a cluster was
/// idle.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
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
    /// The digest of the state at `revision`; absent in format 1.
    pub(crate) state: Option<String>,
    /// The time until the next head, if that is more than one interval.
    #[serde(default)]
    pub(crate) pause_ms: u32,
    #[serde(default)]
    pub(crate) auth_changes: AuthChanges,
    /// Present if the encryption key authenticates this object.
    #[serde(skip_serializing)]
    pub(crate) mac: Option<String>,
}

impl Head {
    /// A restore has one key for the snapshot and the revisions.
    pub(crate) fn check_key(&self, store: &Store) -> Result<()> {
        ensure!(
            self.key_id == store.codec.key_id(),
            "the archive in this directory has another encryption key; set the previous key again, or use a new prefix"
        );
        Ok(())
    }
}

/// Revisions that are not in the archive: the cluster was compacted before they were read, or the
/// store has lost them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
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
    /// All later revisions were made after this time; 0 in format 1.
    #[prost(int64, tag = "5")]
    pub(crate) until_us: i64,
    /// The leases that have [`UNKNOWN_TTL`] because they had ended, in order.
    #[prost(int64, repeated, tag = "6")]
    pub(crate) ended_leases: Vec<i64>,
    /// The version of auth after all of them; absent before format 3.
    #[prost(uint64, optional, tag = "7")]
    pub(crate) auth_version: Option<u64>,
}

impl Segment {
    pub(crate) fn read(store: &Store, key: &str) -> Result<Self> {
        let object = store.get(key)?.context("it was deleted")?;
        let mut bytes = Vec::new();
        let size = store.codec.decode(object)?.take(SEGMENT_BYTES_MAX).read_to_end(&mut bytes)?;
        ensure!((1..SEGMENT_BYTES_MAX).contains(&(size as u64)), "it is empty or too large");
        Ok(Self::decode(Bytes::from(bytes))?)
    }

    /// Whether it has format 2.
    pub(crate) fn has_states(&self) -> bool {
        self.transactions.first().is_some_and(|transaction| transaction.state.is_some())
    }

    /// The TTL of a lease, if the archiver could query it. Format 1 does not record that.
    pub(crate) fn known_ttl(&self, id: i64) -> Option<i64> {
        let is_known = self.has_states() && self.ended_leases.binary_search(&id).is_err();
        let ttl = self.leases.get(&id).copied();
        ttl.filter(|ttl| is_known || *ttl != UNKNOWN_TTL)
    }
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
    /// The sum of the state after the events; absent in format 1.
    #[prost(fixed64, optional, tag = "4")]
    pub(crate) state: Option<u64>,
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
