//! Applies archived revisions to a snapshot, up to a revision or a time.
//!
//! The target is reached exactly, or the replay fails: it never skips a revision or ends early.

use std::collections::HashMap;
use std::io::Read as _;

use anyhow::{Context as _, Result, bail, ensure};
use api::leasepb::Lease;
use api::mvccpb::event::EventType;
use backend::Bucket;
use bytes::Bytes;
use jiff::Timestamp;
use mvcc::{COMPACT_STEP_RECORDS, CompactStep, HASH_STEP_RECORDS};
use prost::Message as _;

use crate::database::Database;
use crate::layout::{Directory, Head, Manifest, Segment, Transaction};
use crate::progress::Progress;
use crate::store::Store;

/// A time is rejected if the result could lack a revision that was made more than this before it.
const UNCERTAINTY_US_MAX: i64 = 10_000_000;

/// A segment ends with a whole response of a watch, which has at most 1 GiB. A larger one is
/// rejected.
const SEGMENT_BYTES_MAX: u64 = (1 << 30) + (64 << 20);

/// Changes stay in memory until they have this size.
const COMMIT_BYTES: u64 = 8 << 20;

/// The database is compacted whenever the changes reach this fraction of its size, so that a long
/// history fits into the volume and the quota.
const COMPACT_DIVISOR: u64 = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Target {
    Revision(i64),
    Time(Timestamp),
    Latest,
}

/// The ID and the TTL of the lease of each key that the replay has written.
type Leased = HashMap<Vec<u8>, (i64, i64)>;

/// The part of an archive that a restore needs.
pub(crate) struct Replay {
    directory: Directory,
    cluster_id: String,
    /// The replay ends at this revision, or earlier at `time`.
    last: i64,
    time: Option<Timestamp>,
    /// The result is the state of this time, or of that of the last applied revision if it is later.
    state_at: Timestamp,
}

impl Replay {
    /// Checks that the target is between the snapshot with this key and the end of its archive.
    pub(crate) fn plan(store: &Store, key: &str, target: Target) -> Result<Self> {
        const NO_ARCHIVE: &str = "there is no archive of revisions for this snapshot; restore it without a revision or a time";
        let (directory, attempt) = Directory::of_snapshot(key).context(NO_ARCHIVE)?;
        let manifest = directory.manifest(attempt);
        let manifest: Manifest = store.get_json(&manifest)?.with_context(|| {
            format!("{manifest} is missing, so the archive cannot be applied to this snapshot; use another backup, or restore this one without a revision or a time")
        })?;
        let ends = directory
            .segments(store)?
            .into_iter()
            .map(|(revisions, _)| *revisions.end());
        let end = ends.fold(manifest.revision, i64::max);
        // A revision can be restored without the head.
        let read_head = || -> Result<Head> {
            let head = directory.read_head(store)?.with_context(|| {
                let lost = format!("{} is missing or damaged", directory.head());
                match end > manifest.revision {
                    true => format!("{lost}, so the end of the archive is unknown; its segments reach revision {end}, so restore with `revision: {end}` or --revision={end}"),
                    false => format!("{NO_ARCHIVE} ({lost})"),
                }
            })?;
            check_cluster(&head.cluster_id, &manifest.cluster_id)?;
            Ok(head)
        };
        let (last, time, state_at) = match target {
            Target::Latest => {
                let head = read_head()?;
                ensure!(
                    manifest.time.as_microsecond() - head.time.as_microsecond()
                        <= UNCERTAINTY_US_MAX,
                    "the archive ends at {}, before the snapshot was taken; restore the snapshot alone",
                    head.time
                );
                (end.max(head.revision), None, head.time.max(manifest.time))
            }
            Target::Revision(revision) => {
                ensure!(
                    revision >= manifest.revision,
                    "revision {revision} is before the snapshot, which has revision {}; use an older backup",
                    manifest.revision
                );
                ensure!(
                    revision <= end,
                    "the archive ends at revision {end}, before revision {revision}"
                );
                (revision, None, manifest.time)
            }
            Target::Time(time) => {
                let head = read_head()?;
                ensure!(
                    time >= manifest.time,
                    "{time} is before the snapshot, which was taken at {}; use an older backup",
                    manifest.time
                );
                ensure!(
                    time <= head.time,
                    "the archive ends at {}, before {time}",
                    head.time
                );
                (end.max(head.revision), Some(time), time)
            }
        };
        Ok(Self {
            directory,
            cluster_id: manifest.cluster_id,
            last,
            time,
            state_at,
        })
    }

    /// Returns the time at which the cluster had the resulting state.
    pub(crate) fn run(
        &self,
        store: &Store,
        database: &mut Database,
        progress: &Progress,
    ) -> Result<Timestamp> {
        progress.step("applying archived revisions");
        let mut state_at = self.state_at;
        let first = database.mvcc.revision();
        let mut leased = Leased::new();
        let (mut uncommitted, mut uncompacted) = (0, 0);
        for (revisions, key) in self.directory.segments(store)? {
            let current = database.mvcc.revision();
            if *revisions.end() <= current || current >= self.last {
                continue;
            }
            progress.advance(current.abs_diff(first), self.last.abs_diff(first));
            let segment = read_segment(store, &key).with_context(|| {
                format!(
                    "the archive can be restored only up to revision {current}: cannot read {key}"
                )
            })?;
            check_cluster(&segment.cluster_id, &self.cluster_id)?;
            for transaction in &segment.transactions {
                let current = database.mvcc.revision();
                if transaction.revision <= current || current >= self.last {
                    continue;
                }
                check_complete(current, transaction.revision - 1)?;
                if let Some(time) = self.time
                    && is_after(time, &segment, transaction)?
                {
                    return add_leases(database, leased).map(|()| state_at);
                }
                apply(database, &segment, transaction, &mut leased)?;
                state_at = state_at.max(Timestamp::from_microsecond(transaction.received_us)?);
            }
            uncommitted += segment.encoded_len() as u64;
            if uncommitted >= COMMIT_BYTES {
                uncompacted += std::mem::take(&mut uncommitted);
                if uncompacted >= database.size_bytes()? / COMPACT_DIVISOR {
                    compact(database)?;
                    uncompacted = 0;
                }
                database.commit()?;
            }
        }
        check_complete(database.mvcc.revision(), self.last)?;
        add_leases(database, leased).map(|()| state_at)
    }
}

fn check_cluster(found: &str, expected: &str) -> Result<()> {
    ensure!(
        found == expected,
        "the archive is of cluster {found}, expected {expected} as in the snapshot"
    );
    Ok(())
}

fn check_complete(current: i64, expected: i64) -> Result<()> {
    ensure!(
        current >= expected,
        "the archive has a gap: the revisions {} to {expected} are missing; restore revision {current}, or use a backup from after the gap",
        current + 1
    );
    Ok(())
}

/// Whether a transaction was made after a time. It is only known to be between two times, which are
/// far apart if the archiver was interrupted.
fn is_after(time: Timestamp, segment: &Segment, transaction: &Transaction) -> Result<bool> {
    if transaction.received_us <= time.as_microsecond() {
        return Ok(false);
    }
    if time.as_microsecond().saturating_sub(segment.after_us) > UNCERTAINTY_US_MAX {
        bail!(
            "the archiver was behind from {:.0} to {:.0}, so the revision at {time} is unknown; use another time, or a revision from {} on",
            Timestamp::from_microsecond(segment.after_us)?,
            Timestamp::from_microsecond(transaction.received_us)?,
            transaction.revision - 1
        );
    }
    Ok(true)
}

fn read_segment(store: &Store, key: &str) -> Result<Segment> {
    let object = store.get(key)?.context("it was deleted")?;
    let mut bytes = Vec::new();
    let size = store
        .codec
        .decode(object)?
        .take(SEGMENT_BYTES_MAX)
        .read_to_end(&mut bytes)?;
    ensure!(
        (1..SEGMENT_BYTES_MAX).contains(&(size as u64)),
        "it is empty or too large"
    );
    Ok(Segment::decode(Bytes::from(bytes))?)
}

fn apply(
    database: &mut Database,
    segment: &Segment,
    transaction: &Transaction,
    leased: &mut Leased,
) -> Result<()> {
    let foreign = || {
        format!(
            "revision {} of the archive does not continue this snapshot; use another backup",
            transaction.revision
        )
    };

    let mut txn = database.keys.txn(&mut database.writer);
    for event in &transaction.events {
        let kv = event
            .kv
            .as_ref()
            .filter(|kv| !kv.key.is_empty())
            .with_context(foreign)?;
        leased.remove(&kv.key[..]);
        if event.r#type() == EventType::Delete {
            ensure!(txn.delete_range(&kv.key, &[])?.len() == 1, foreign());
        } else {
            txn.put(kv.key.clone(), kv.value.clone(), kv.lease)?;
            leased.extend(
                segment
                    .leases
                    .get(&kv.lease)
                    .map(|ttl| (kv.key.to_vec(), (kv.lease, *ttl))),
            );
        }
    }
    txn.end();
    ensure!(database.mvcc.revision() == transaction.revision, foreign());
    Ok(())
}

/// Leases whose keys are all deleted are left out: a long history has millions of them.
fn add_leases(database: &mut Database, leased: Leased) -> Result<()> {
    for (id, ttl) in leased.into_values() {
        let key = id.to_be_bytes();
        if database.writer.get(Bucket::Lease, &key)?.is_none() {
            let lease = Lease {
                id,
                ttl,
                remaining_ttl: 0,
            };
            database
                .writer
                .put(Bucket::Lease, &key, lease.encode_to_vec().into());
        }
    }
    Ok(())
}

fn compact(database: &mut Database) -> Result<()> {
    let Database {
        keys, writer, mvcc, ..
    } = database;
    keys.compact(writer, mvcc.revision())?;
    while mvcc.compaction_hash_step(HASH_STEP_RECORDS)? {}
    while keys.compact_step(writer, COMPACT_STEP_RECORDS)? != CompactStep::Idle {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_at_which_the_archiver_was_behind_is_rejected() {
        let segment = Segment {
            after_us: 100_000_000,
            ..Segment::default()
        };
        let transaction = Transaction {
            revision: 8,
            received_us: 200_000_000,
            events: Vec::new(),
        };
        let at = |second| {
            is_after(
                Timestamp::from_second(second).unwrap(),
                &segment,
                &transaction,
            )
        };
        assert!(at(50).unwrap() && at(110).unwrap());
        assert!(!at(200).unwrap());
        let error = at(111).unwrap_err().to_string();
        assert!(error.contains("a revision from 7 on"), "{error}");
    }
}
