//! Applies archived revisions to a snapshot, up to a revision or a time.
//!
//! The target is reached exactly, or the replay fails: it never skips a revision or ends early.
//! After each revision the keys must have the state that the archiver has recorded, so the result
//! is never a mixture of two histories. Segments of format 1 have no states. For them the replay
//! relies on the versions of the keys, and on the revisions that the snapshot has too.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use api::mvccpb::event::EventType;
use jiff::Timestamp;
use mvcc::Mvcc;
use prost::Message as _;
use replica::database::Database;
use replica::state::State;

use crate::history::Point;
use crate::layout::{Directory, Manifest, Segment, Segments, Transaction};
use crate::leases::Leases;
use crate::progress::Progress;
use crate::store::Store;
use crate::users::{AuthChanges, AuthVersion, outdated};

/// A time is rejected if the result could lack a revision that was made more than this before it.
pub(crate) const UNCERTAINTY_US_MAX: i64 = 10_000_000;

/// Segments of format 1 from before the snapshot that are compared with it.
const OVERLAP_SEGMENTS_MAX: usize = 64;

/// Changes stay in memory until they have this size.
const COMMIT_BYTES: u64 = 8 << 20;

/// The database is compacted whenever the changes reach this fraction of its size, so that a long
/// history fits into the volume and the quota.
const COMPACT_DIVISOR: u64 = 4;

/// The part of an archive that a restore needs.
pub(crate) struct Replay {
    pub(crate) directory: Directory,
    pub(crate) manifest: Manifest,
    /// The head, if the target depends on it.
    pub(crate) end: Option<Point>,
    /// Those of that head. A revision needs only the versions in the segments.
    pub(crate) auth_changes: AuthChanges,
    /// The replay ends at this revision, or earlier at `time`.
    pub(crate) last: i64,
    pub(crate) time: Option<Timestamp>,
    /// The result is the state of this time, or of that of the last applied revision if it is later.
    pub(crate) state_at: Timestamp,
    /// The revisions from this one on stay readable.
    pub(crate) kept_from: i64,
}

impl Replay {
    /// Returns the time at which the cluster had the resulting state. Fails if it may have had other
    /// users than the snapshot, which has the version `auth`; `None` accepts that.
    pub(crate) fn run(
        &self,
        store: &Store,
        database: &mut Database,
        auth: Option<AuthVersion>,
        progress: &Progress,
    ) -> Result<Timestamp> {
        // Users also change while no revision is made.
        if let Some(auth) = auth
            && let Some(later) = self.auth_changes.at(self.time.unwrap_or(Timestamp::MAX))
            && auth.is_outdated_by(later)
        {
            let end = self.auth_changes.end_of(auth).filter(|end| *end >= self.manifest.time);
            let until = end.map(|end| format!("a time up to {end}"));
            return Err(outdated(until.as_deref().unwrap_or("the snapshot alone")));
        }
        progress.step("applying archived revisions");
        let mut state_at = self.state_at;
        let first = database.mvcc.revision();
        ensure!(
            first == self.manifest.revision,
            "the snapshot has revision {first}, its manifest {}; restore it without a revision or a time",
            self.manifest.revision
        );
        let segments = self.directory.segments(store)?;
        if self.last > first {
            check_overlap(store, &segments, &database.mvcc)?;
        }
        let mut state = database.state()?;
        let mut leases = Leases::default();
        let mut uncommitted = 0;
        let mut uncompacted = 0;
        for (revisions, key) in segments {
            let current = database.mvcc.revision();
            if *revisions.end() <= current || current >= self.last {
                continue;
            }
            progress.advance(current.abs_diff(first), self.last.abs_diff(first));
            let segment = Segment::read(store, &key).with_context(|| {
                format!(
                    "the archive can be restored only up to revision {current}: cannot read {key}"
                )
            })?;
            check_cluster(&segment.cluster_id, &self.manifest.cluster_id)?;
            for transaction in &segment.transactions {
                let current = database.mvcc.revision();
                if transaction.revision <= current || current >= self.last {
                    continue;
                }
                check_complete(current, transaction.revision - 1)?;
                if let Some(time) = self.time
                    && is_after(time, &segment, transaction)?
                {
                    // Nothing has shown yet that the times of this archive are those of the snapshot's history.
                    if current == first {
                        advance(&mut state, transaction)?;
                    }
                    return leases.write(&mut database.writer).map(|()| state_at);
                }
                if let Some((auth, later)) = auth.zip(segment.auth_version)
                    && auth.is_outdated_by(AuthVersion(later))
                {
                    return Err(outdated(&format!("revision {current}")));
                }
                let continues = database.apply(transaction.revision, &transaction.events)?;
                ensure!(continues, foreign(transaction.revision));
                advance(&mut state, transaction)?;
                for event in &transaction.events {
                    leases.record(&segment, event);
                }
                state_at = state_at.max(Timestamp::from_microsecond(transaction.received_us)?);
            }
            uncommitted += segment.encoded_len() as u64;
            if uncommitted >= COMMIT_BYTES {
                uncompacted += std::mem::take(&mut uncommitted);
                let revision = database.mvcc.revision().min(self.kept_from);
                if uncompacted >= database.size_bytes()? / COMPACT_DIVISOR
                    && revision > database.mvcc.compact_revision().max(0)
                {
                    database.compact(revision)?;
                    while database.compaction_step()? {}
                    uncompacted = 0;
                }
                database.commit()?;
            }
        }
        check_complete(database.mvcc.revision(), self.last)?;
        if let Some(end) = &self.end
            && end.revision == self.last
        {
            let result = end.check(&store.codec, self.last, |_| Ok(Some(state.sum())));
            result.ok().with_context(|| foreign(self.last))?;
        }
        leases.write(&mut database.writer).map(|()| state_at)
    }
}

pub(crate) fn check_cluster(found: &str, expected: &str) -> Result<()> {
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
pub(crate) fn is_after(
    time: Timestamp,
    segment: &Segment,
    transaction: &Transaction,
) -> Result<bool> {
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

fn foreign(revision: i64) -> String {
    format!(
        "revision {revision} of the archive does not continue this snapshot: they are of different histories, as after a rollback of the volumes; use another backup, or restore this one without a revision or a time"
    )
}

/// Compares the snapshot with the segments of format 1 that lead up to it. The restore does not
/// need them, so they may be missing or damaged.
fn check_overlap(store: &Store, segments: &Segments, mvcc: &Mvcc) -> Result<()> {
    let mut wanted = mvcc.revision();
    for _ in 0..OVERLAP_SEGMENTS_MAX {
        let found = segments.iter().rfind(|(range, _)| range.contains(&wanted));
        let Some((revisions, key)) = found else { break };
        let segment = Segment::read(store, key).ok();
        let Some(segment) = segment.filter(|segment| !segment.has_states()) else {
            break;
        };
        for transaction in &segment.transactions {
            if (1..=wanted).contains(&transaction.revision) {
                ensure!(has_had(mvcc, transaction)?, foreign(transaction.revision));
            }
        }
        wanted = revisions.start().saturating_sub(1);
    }
    Ok(())
}

/// Whether a database may have had a transaction. A compaction hides the keys that changed since.
fn has_had(mvcc: &Mvcc, transaction: &Transaction) -> Result<bool> {
    let revision = transaction.revision;
    let mut last_events = BTreeMap::new();
    let readable = revision.max(mvcc.compact_revision());
    for event in &transaction.events {
        last_events.extend(event.kv.as_ref().map(|kv| (&kv.key, (event.r#type(), kv))));
    }
    for (key, (kind, kv)) in last_events {
        let agrees = match mvcc.get(key, readable)?.0 {
            Some(found) => found.mod_revision > revision || found == *kv,
            None => kind == EventType::Delete || readable > revision,
        };
        if !agrees {
            return Ok(false);
        }
    }
    Ok(true)
}

fn advance(state: &mut State, transaction: &Transaction) -> Result<()> {
    state.apply(&transaction.events);
    let agrees = transaction.state.is_none_or(|sum| sum == state.sum());
    ensure!(agrees, foreign(transaction.revision));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_at_which_the_archiver_was_behind_is_rejected() {
        let segment = Segment { after_us: 100_000_000, ..Segment::default() };
        let transaction =
            Transaction { revision: 8, received_us: 200_000_000, ..Transaction::default() };
        let at = |second| is_after(Timestamp::from_second(second).unwrap(), &segment, &transaction);
        assert!(at(50).unwrap() && at(110).unwrap());
        assert!(!at(200).unwrap());
        let error = at(111).unwrap_err().to_string();
        assert!(error.contains("a revision from 7 on"), "{error}");
    }
}
