//! The head: the end of an archive.
//!
//! `head.json` is the only object that is replaced, so it may be older than the archive: an
//! archiver was killed after a segment, or the request of a lost one has arrived late. Segments and
//! copies of the head, whose keys no other archiver uses for other data, therefore advance it.

use std::time::Duration;

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use crate::codec::Codec;
use crate::layout::{Directory, Head, Segment, new_attempt, read_unless_damaged};
use crate::store::{Store, twice};
use crate::users::AuthVersion;

/// A bucket that keeps or locks old versions gets `head.json` only after this many intervals:
/// 480 versions a day by default.
const VERSIONED_INTERVALS: u32 = 36;

/// That many of the longest intervals fit into this. A head with a longer pause is not believed.
const PAUSE_MAX: SignedDuration = SignedDuration::from_mins(5);

/// Reads `head.json`, and advances it by the objects that were written later.
pub(crate) fn read(store: &Store, directory: &Directory) -> Result<Option<Head>> {
    let Some(mut head) = directory.read_head(store)? else {
        return Ok(None);
    };
    let (copies, mut segments) = directory.after_head(store, head.revision)?;
    for key in copies {
        let copy: Option<Head> = read_unless_damaged(store, &key, "the archiver deletes it")?;
        if let Some(copy) = copy
            && (&copy.cluster_id, &copy.key_id) == (&head.cluster_id, &head.key_id)
            && (copy.mac.is_some() || store.codec.0.is_none())
            && (copy.revision, copy.time) > (head.revision, head.time)
        {
            head = copy;
        }
    }
    segments.sort_by_key(|(revisions, _)| *revisions.end());
    if let Some((revisions, key)) = segments.pop()
        && *revisions.end() > head.revision
    {
        advance(store, &mut head, &key, *revisions.end());
    }
    Ok(Some(head))
}

/// The head of an archive that has lost `head.json`: it continues after its last segment.
pub(crate) fn recover(store: &Store, directory: &Directory, empty: Head) -> Result<Option<Head>> {
    let segments = directory.segments(store)?.into_iter();
    let last = segments.max_by_key(|(revisions, _)| *revisions.end());
    Ok(last.map(|(revisions, key)| {
        let mut head = Head {
            start_revision: *revisions.end(),
            revision: *revisions.end(),
            time: Timestamp::UNIX_EPOCH,
            ..empty
        };
        advance(store, &mut head, &key, *revisions.end());
        head
    }))
}

/// Without a usable segment the head stays. The archiver then writes these revisions again, and a
/// restore that needs them fails.
fn advance(store: &Store, head: &mut Head, key: &str, last: i64) {
    let ends_there = |segment: &Segment| {
        segment.transactions.last().map(|transaction| transaction.revision) == Some(last)
    };
    match twice(|| Segment::read(store, key)) {
        Ok(segment) if segment.cluster_id == head.cluster_id && ends_there(&segment) => {
            head.end_with(&store.codec, &segment);
            let time = Timestamp::from_microsecond(segment.until_us.max(segment.after_us));
            let time = time.map_or(head.time, |time| time.max(head.time));
            if let Some(version) = segment.auth_version {
                head.auth_changes.record(AuthVersion(version), head.time, time);
            }
            head.time = time;
        }
        Ok(_) => eprintln!(
            "ignoring {key}, which has other revisions than its name, or is of another cluster"
        ),
        Err(error) => eprintln!("ignoring {key}: {error:#}"),
    }
}

impl Head {
    /// How much later than usual the next head is written.
    pub(crate) fn pause(&self) -> SignedDuration {
        SignedDuration::from_millis(self.pause_ms.into()).min(PAUSE_MAX)
    }

    /// Records the last revision of a segment.
    pub(crate) fn end_with(&mut self, codec: &Codec, segment: &Segment) {
        if let Some(last) = segment.transactions.last() {
            self.revision = last.revision;
            self.digest = Some(codec.events_digest(&last.events));
            self.state = last.state.map(|sum| codec.state_digest(sum));
        }
    }
}

/// Writes the head of one archiver.
pub(crate) struct Writer {
    directory: Directory,
    interval: Duration,
    /// The key of this archiver's copy.
    copy: String,
    /// The copies of earlier archivers, until they are deleted.
    old_copies: Vec<String>,
    /// The time and the content of the last write.
    written: Option<(Instant, Head)>,
    /// A later head that was not due.
    postponed: Option<Head>,
}

impl Writer {
    pub(crate) fn new(store: &Store, directory: &Directory, interval: Duration) -> Result<Self> {
        Ok(Self {
            directory: directory.clone(),
            interval,
            copy: directory.head_copy(&new_attempt("head")?),
            old_copies: directory.head_copies(store)?,
            written: None,
            postponed: None,
        })
    }

    /// Writes the head of the time `now` if it is due.
    /// `has_segment`: a segment that ends there was just written.
    pub(crate) fn write(
        &mut self,
        store: &Store,
        head: &mut Head,
        has_segment: bool,
        now: Instant,
    ) -> Result<()> {
        let is_versioned = store.keeps_versions();
        let pause = self.interval * if is_versioned { VERSIONED_INTERVALS } else { 1 };
        head.pause_ms = if is_versioned { pause.as_millis() as u32 } else { 0 };
        // Segments may follow each other faster than Google Cloud Storage replaces an object.
        let is_due = self.written.as_ref().is_none_or(|(time, old)| {
            now >= *time + pause
                || (old.start_revision, old.pause_ms) != (head.start_revision, head.pause_ms)
                || old.older_gaps != head.older_gaps
                || old.auth_changes != head.auth_changes
        });
        self.postponed = (!is_due).then(|| head.clone());
        if !is_due {
            return Ok(());
        }
        store.put_signed(&self.directory.head(), head)?;
        if !has_segment && !store.keeps_versions() {
            store.put_signed(&self.copy, head)?;
        }
        self.written = Some((now, head.clone()));
        // The archiver works without the permission to delete.
        if let Err(error) = store.delete(std::mem::take(&mut self.old_copies)) {
            eprintln!("old copies of the head remain in the store: {error:#}");
        }
        Ok(())
    }

    /// Writes a head that was postponed, because the cluster may be gone for good.
    pub(crate) fn finish(&self, store: &Store) {
        if let Some(head) = &self.postponed
            && let Err(error) = store.put_signed(&self.directory.head(), head)
        {
            eprintln!("cannot record the last idle time: {error:#}");
        }
    }
}
