//! Builds the index from the records, in parts that the caller may read on several threads.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};

use backend::{Backend, Bucket, View};
use bytes::Bytes;

use crate::index::{Index, Origin};
use crate::record::RecordHead;
use crate::store::{FINISHED_COMPACT, SCHEDULED_COMPACT, State};
use crate::{Error, RecordKey, Restored, Revision};

/// The highest revision in a database. No cluster reaches it, and the next transaction must be able
/// to increment the revision. A database with a higher one is damaged or forged.
const REVISION_MAX: i64 = i64::MAX >> 1;

/// Progress is reported each time after this many bytes of records.
const PROGRESS_BYTES: u64 = 1 << 20;

/// A database with its index. Its records and compactions must not change until a store has it.
#[derive(Debug)]
pub struct Indexed {
    pub(crate) state: State,
    /// The revision of a compaction that was started but not finished, or 0.
    pub(crate) scheduled: i64,
    pub(crate) restored: Restored,
}

/// The index of a range of records.
#[derive(Debug, Default)]
pub struct IndexPart {
    pub(crate) index: Index,
    /// The revision of the last record.
    pub(crate) current: i64,
    pub(crate) leases: BTreeMap<Bytes, i64>,
}

impl Indexed {
    /// Reads all records on this thread.
    pub fn read(backend: Backend) -> Result<Indexed, Error> {
        let part = IndexPart::read(&backend.view(), &[], None, &AtomicU64::new(0))?;
        Indexed::of_parts(backend, vec![part])
    }

    /// Combines the parts of all records, in their order.
    pub fn of_parts(backend: Backend, parts: Vec<IndexPart>) -> Result<Indexed, Error> {
        let current = parts.iter().map(|part| part.current).max().unwrap_or(0);
        let parts = parts.into_iter().map(|part| (part.index, part.leases));
        let (indexes, mut leases_of): (Vec<_>, Vec<_>) = parts.unzip();
        let mut leases = Vec::new();
        let index = Index::merge(indexes, &mut |key, part| {
            leases.extend(leases_of[part].remove_entry(key));
        });
        Indexed::new(backend, index, current, leases)
    }

    /// `last`: the revision of the last record.
    pub(crate) fn new(
        backend: Backend,
        index: Index,
        last: i64,
        leases: Vec<(Bytes, i64)>,
    ) -> Result<Indexed, Error> {
        let (compacted, scheduled) = compactions(&backend.view())?;
        // Compaction may have removed the newest records. The revision must not decrease then, even
        // if the crash came before the compaction was marked as finished.
        let current = last.max(1).max(compacted).max(scheduled);
        Ok(Indexed {
            state: State {
                backend,
                index,
                current,
                compacted,
            },
            scheduled: if scheduled > compacted { scheduled } else { 0 },
            restored: Restored { leases },
        })
    }

    pub fn backend(&self) -> &Backend {
        &self.state.backend
    }
}

impl IndexPart {
    /// Appends what the index needs of a record; see [`backend::Shorten`].
    pub fn shorten(key: &[u8], value: &[u8], short: &mut Vec<u8>) -> Option<()> {
        read_record(key, value)
            .ok()
            .map(|(_, head)| head.encode(short))
    }

    /// Reads the records between two keys of [`View::split_keys`], and adds their size to
    /// `read_bytes`.
    pub fn read(
        view: &View,
        from: &[u8],
        to: Option<&[u8]>,
        read_bytes: &AtomicU64,
    ) -> Result<IndexPart, Error> {
        let mut part = IndexPart::default();
        part.extend(view, from, to, read_bytes)?;
        Ok(part)
    }

    pub(crate) fn extend(
        &mut self,
        view: &View,
        from: &[u8],
        to: Option<&[u8]>,
        read_bytes: &AtomicU64,
    ) -> Result<(), Error> {
        let (mut result, mut unreported) = (Ok(()), 0);
        view.scan(Bucket::Key, from, to, &mut |key, value| {
            unreported += (key.len() + value.len()) as u64;
            if unreported >= PROGRESS_BYTES {
                read_bytes.fetch_add(std::mem::take(&mut unreported), Ordering::Relaxed);
            }
            result = self.take(key, value);
            match result {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        result
    }

    fn take(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let (record, head) = read_record(key, value)?;
        if record.tombstone {
            self.index.restore_tombstone(head.key, record.revision);
        } else {
            let origin = Origin {
                created: head.created,
                version: head.version,
            };
            self.index
                .restore_put(head.key, record.revision, origin, head.lease != 0);
        }
        if !record.tombstone && head.lease != 0 {
            self.leases
                .insert(Bytes::copy_from_slice(head.key), head.lease);
        } else if !self.leases.is_empty() {
            self.leases.remove(head.key);
        }
        self.current = record.revision.main;
        Ok(())
    }
}

/// The revisions of the last finished compaction, or -1, and of the last started one, or 0.
pub(crate) fn compactions(view: &View) -> Result<(i64, i64), Error> {
    let finished = read_meta(view, "finishedCompactRev", FINISHED_COMPACT)?;
    let scheduled = read_meta(view, "scheduledCompactRev", SCHEDULED_COMPACT)?;
    Ok((finished.unwrap_or(-1), scheduled.unwrap_or(0)))
}

fn read_record<'a>(key: &[u8], value: &'a [u8]) -> Result<(RecordKey, RecordHead<'a>), Error> {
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
        Ok(RecordKey {
            revision: Revision { main, .. },
            ..
        }) if main <= REVISION_MAX => Ok(Some(main)),
        _ => Err(Error::MalformedMeta {
            name,
            value: value.to_vec(),
        }),
    }
}
