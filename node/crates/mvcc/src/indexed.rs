//! Builds the index from the records, in parts that the caller may read on several threads.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};

use backend::{Backend, Bucket, View, Visit};
use bytes::Bytes;

use crate::index::{Index, Runs};
use crate::record::RecordHead;
use crate::state::State;
use crate::{Error, RecordKey, Revision};

/// Key in the bucket `meta`: the revision of the last compaction that was started.
pub(crate) const SCHEDULED_COMPACT: &[u8] = b"scheduledCompactRev";
/// Key in the bucket `meta`: the revision of the last compaction that finished.
pub(crate) const FINISHED_COMPACT: &[u8] = b"finishedCompactRev";

/// The highest revision in a database. No cluster reaches it, and the next transaction must be able
/// to increment the revision. A database with a higher one is damaged or forged.
const REVISION_MAX: i64 = i64::MAX >> 1;

/// Progress is reported each time after this many bytes of records.
const PROGRESS_BYTES: u64 = 1 << 20;

/// A database with its index. Its records and compactions must not change until a store has it.
#[derive(Debug)]
pub struct Indexed {
    pub(crate) state: State,
    pub(crate) restored: Restored,
}

/// Leases found by [`Mvcc::open`](crate::Mvcc::open).
#[derive(Debug, Default)]
pub struct Restored {
    /// The keys with a lease, and its ID, in key order. The lessor attaches them; a key whose lease
    /// does not exist stays without one.
    pub leases: Vec<(Bytes, i64)>,
}

/// A range of records, sorted for the index.
#[derive(Debug, Default)]
pub struct IndexPart(Runs);

impl Indexed {
    /// Reads all records on this thread.
    pub fn read(backend: Backend) -> Result<Indexed, Error> {
        let part = IndexPart::read(&backend.view(), &[], None, &AtomicU64::new(0))?;
        Indexed::of_parts(backend, vec![part])
    }

    /// Combines the parts of all records.
    pub fn of_parts(backend: Backend, parts: Vec<IndexPart>) -> Result<Indexed, Error> {
        let parts = parts.into_iter().map(|part| part.0).collect();
        let (index, last, leases) = Runs::merge(parts, &|_| true);
        Indexed::new(backend, index, last, leases)
    }

    /// `last`: the revision of the last record.
    pub(crate) fn new(
        backend: Backend,
        index: Index,
        last: i64,
        leases: Vec<(Bytes, i64)>,
    ) -> Result<Indexed, Error> {
        let (finished, scheduled) = compactions(&backend.view())?;
        // An unfinished compaction has deleted some of its records, so no read may be below it.
        let compacted = finished.max(scheduled);
        // Compaction may have removed the newest records. The revision must not decrease then, even
        // if the crash came before the compaction was marked as finished.
        let current = last.max(1).max(compacted);
        Ok(Indexed {
            state: State { backend, index, current, compacted },
            restored: Restored { leases },
        })
    }

    pub fn backend(&self) -> &Backend {
        &self.state.backend
    }
}

impl IndexPart {
    /// Reads the records between two keys of [`View::split_keys`], and adds their size to
    /// `read_bytes`.
    pub fn read(
        view: &View,
        from: &[u8],
        to: Option<&[u8]>,
        read_bytes: &AtomicU64,
    ) -> Result<IndexPart, Error> {
        let mut runs = Runs::default();
        let scan = |visit: &mut Visit<'_>| view.scan(Bucket::Key, from, to, visit);
        read_records(scan, read_bytes, |at, head| runs.push(at, head, 0))?;
        Ok(IndexPart(runs))
    }
}

/// Passes the records of a scan to `take`, and adds their size to `read_bytes`.
pub(crate) fn read_records<T>(
    scan: impl FnOnce(&mut Visit<'_>) -> Result<T, backend::Error>,
    read_bytes: &AtomicU64,
    mut take: impl FnMut(RecordKey, &RecordHead<'_>),
) -> Result<T, Error> {
    let mut result = Ok(());
    let mut unreported = 0;
    let scanned = scan(&mut |key, value| {
        unreported += (key.len() + value.len()) as u64;
        if unreported >= PROGRESS_BYTES {
            read_bytes.fetch_add(std::mem::take(&mut unreported), Ordering::Relaxed);
        }
        result = read_record(key, value).map(|(at, head)| take(at, &head));
        match result {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    result.map(|()| scanned)
}

/// The revisions of the last finished compaction and of the last started one; -1 for none.
pub(crate) fn compactions(view: &View) -> Result<(i64, i64), Error> {
    let finished = read_meta(view, "finishedCompactRev", FINISHED_COMPACT)?;
    let scheduled = read_meta(view, "scheduledCompactRev", SCHEDULED_COMPACT)?;
    Ok((finished.unwrap_or(-1), scheduled.unwrap_or(-1)))
}

pub(crate) fn read_record<'a>(
    key: &[u8],
    value: &'a [u8],
) -> Result<(RecordKey, RecordHead<'a>), Error> {
    let record = RecordKey::from_bytes(key)?;
    let revision = record.revision;
    if u32::try_from(revision.sub).is_err() || !(1..=REVISION_MAX).contains(&revision.main) {
        return Err(Error::MalformedRecordKey { key: key.to_vec() });
    }
    Ok((record, RecordHead::decode(revision, value)?))
}

fn read_meta(view: &View, name: &'static str, key: &[u8]) -> Result<Option<i64>, Error> {
    let Some(value) = view.get(Bucket::Meta, key)? else {
        return Ok(None);
    };
    match RecordKey::from_bytes(&value) {
        Ok(RecordKey { revision: Revision { main, .. }, .. }) if main <= REVISION_MAX => {
            Ok(Some(main))
        }
        _ => Err(Error::MalformedMeta { name, value: value.to_vec() }),
    }
}
