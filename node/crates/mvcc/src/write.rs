//! Writes: one transaction at a time, by the applier.
//!
//! All changes of a transaction have the next revision of the store as main revision, and their
//! number as sub-revision. A transaction without changes leaves the revision as it is. The state is
//! locked from the first change to the end, so that no reader sees half of the transaction.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::mvccpb::KeyValue;
use backend::{Bucket, Writer};
use bytes::Bytes;
use failpoint::failpoint;
use parking_lot::{RwLockUpgradableReadGuard, RwLockWriteGuard};

use crate::index::{Index, Prior};
use crate::indexed::{Restored, compactions};
use crate::read::{put_key, range_inside};
use crate::record::{self, RecordHead};
use crate::state::State;
use crate::watch::Change;
use crate::{
    Error, Indexed, Mvcc, Operations, RangeOptions, RangeResult, ReadView, RecordKey, Revision,
};

/// The only handle that can change the store.
#[derive(Debug)]
pub struct MvccWriter {
    pub(crate) mvcc: Arc<Mvcc>,
}

/// A write transaction. Dropping it also ends it.
#[derive(Debug)]
pub struct WriteTxn<'a> {
    mvcc: &'a Mvcc,
    /// Held until the transaction ends.
    state: Option<Locked<'a>>,
    writer: &'a mut Writer,
    /// The revision of the store when the transaction began.
    begin: i64,
    changes: Vec<Change>,
    /// The number of records so far.
    written: i64,
    /// Whether a record could not be read, so that the transaction cannot be completed.
    has_failed: Cell<bool>,
    /// Not counted yet.
    operations: Cell<Operations>,
}

#[derive(Debug)]
enum Locked<'a> {
    /// Nothing has changed yet, and others may read.
    Reads(RwLockUpgradableReadGuard<'a, State>),
    Changes(RwLockWriteGuard<'a, State>),
}

/// The result of [`WriteTxn::put`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Put {
    /// The revision of the transaction.
    pub revision: i64,
    /// The lease of the replaced value; 0 for none. The caller detaches the key from it unless it
    /// is the new lease.
    pub prior_lease: i64,
}

/// A key that [`WriteTxn::delete_range`] deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    pub key: Bytes,
    /// The lease of its last value; 0 for none. The caller detaches the key from it.
    pub lease: i64,
}

/// The changes of a transaction.
#[derive(Clone, Debug)]
pub struct Changes {
    /// The revision of the transaction, which is now the current one.
    pub revision: i64,
    /// In order; a deleted key has only key and mod revision.
    pub changes: Vec<Change>,
}

/// The keys of a lease are scattered over the heap. This many are read ahead, so that the processor
/// waits for all of them at once.
const FETCHED_KEYS: usize = 64;

const HELD: &str = "the state is locked until the transaction ends";

impl MvccWriter {
    pub(crate) fn new(mvcc: Arc<Mvcc>) -> Self {
        Self { mvcc }
    }

    pub fn mvcc(&self) -> &Arc<Mvcc> {
        &self.mvcc
    }

    /// Begins a transaction. Until it ends, this thread must read only through the transaction: any
    /// other read of the store would deadlock.
    pub fn txn<'a>(&'a mut self, writer: &'a mut Writer) -> WriteTxn<'a> {
        WriteTxn::new(&self.mvcc, Locked::Changes(self.mvcc.state.write()), writer)
    }

    /// As [`MvccWriter::txn`], but others can read until the first change, so they do not wait while
    /// the transaction reads records from the disk. The caller must change nothing else before that.
    pub fn reading_txn<'a>(&'a mut self, writer: &'a mut Writer) -> WriteTxn<'a> {
        WriteTxn::new(&self.mvcc, Locked::Reads(self.mvcc.state.upgradable_read()), writer)
    }

    /// Replaces the database, after this member has received a snapshot. Readers and watchers are
    /// kept.
    pub fn replace(&mut self, indexed: Indexed, writer: &mut Writer) -> Result<Restored, Error> {
        let (finished, _) = compactions(&writer.view())?;
        self.mvcc.replace(indexed.state, finished);
        Ok(indexed.restored)
    }

    /// Takes the database and its index out of a store that nothing else uses, for
    /// [`MvccWriter::replace`] of another one. `leases`: see [`Restored::leases`].
    pub fn into_indexed(self, leases: Vec<(Bytes, i64)>) -> Option<Indexed> {
        let state = Arc::into_inner(self.mvcc)?.state.into_inner();
        Some(Indexed { state, restored: Restored { leases } })
    }
}

impl<'a> Locked<'a> {
    fn state(&self) -> &State {
        match self {
            Locked::Reads(state) => state,
            Locked::Changes(state) => state,
        }
    }

    fn exclusive(self) -> RwLockWriteGuard<'a, State> {
        match self {
            Locked::Reads(state) => RwLockUpgradableReadGuard::upgrade(state),
            Locked::Changes(state) => state,
        }
    }
}

impl<'a> WriteTxn<'a> {
    fn new(mvcc: &'a Mvcc, state: Locked<'a>, writer: &'a mut Writer) -> Self {
        WriteTxn {
            mvcc,
            begin: state.state().current,
            state: Some(state),
            writer,
            changes: Vec::new(),
            written: 0,
            has_failed: Cell::new(false),
            operations: Cell::default(),
        }
    }

    /// Puts a key. The caller has checked that the lease exists, and attaches the key to it.
    pub fn put(&mut self, key: Bytes, value: Bytes, lease: i64) -> Result<Put, Error> {
        self.operations.get_mut().puts += 1;
        self.mvcc.put_bytes.fetch_add((key.len() + value.len()) as u64, Ordering::Relaxed);
        let revision = self.next_revision();
        let inserted = self.index().put(&key, revision, lease != 0);
        if let Some(observer) = self.mvcc.observer.get() {
            observer.put(&key, value.len(), inserted.prior.is_none());
        }
        let prior_lease = match inserted.prior {
            Some(prior) => self.lease_of(prior)?,
            None => 0,
        };
        let mut kv = KeyValue {
            key,
            create_revision: inserted.origin.created,
            mod_revision: revision.main,
            version: inserted.origin.version,
            value,
            lease,
        };
        let record = record::encode(&kv);
        let mut encoded = Bytes::new();
        // Sharing the record costs an allocation.
        if self.mvcc.watch_hub().has_streams() {
            record::share(&mut kv, &record);
            encoded = record.clone();
        }
        self.writer.put(Bucket::Key, &put_key(revision).to_bytes(), record);
        self.written += 1;
        self.changes.push(Change {
            kv,
            tombstone: false,
            encoded,
            replaced: inserted.prior.map(|prior| prior.modified),
        });
        Ok(Put { revision: revision.main, prior_lease })
    }

    /// Deletes the keys of a range (see [`RangeOptions::end`]) and returns them in order.
    pub fn delete_range(&mut self, key: &[u8], end: &[u8]) -> Result<Vec<Deleted>, Error> {
        let keys = RangeOptions { key, end, keys_only: true, ..RangeOptions::default() };
        self.operations.get_mut().deletes += 1;
        let found = self.read(&keys)?.kvs;
        let mut deleted = Vec::with_capacity(found.len());
        for KeyValue { key, .. } in found {
            let prior = self.tombstone(&key);
            let prior = prior.expect("the range returned this key as live");
            self.changes.push(deletion(key.clone(), self.revision(), prior.modified));
            let lease = self.lease_of(prior)?;
            deleted.push(Deleted { key, lease });
        }
        Ok(deleted)
    }

    /// Deletes the keys of a lease that is being revoked, and ends the transaction. No record is read.
    pub fn end_with_deletions(mut self, keys: impl Iterator<Item = Box<[u8]>>) {
        let mut deleted = Deletions::default();
        deleted.priors.reserve_exact(keys.size_hint().0);
        let mut keys = keys.peekable();
        let mut next = Vec::new();
        while keys.peek().is_some() {
            next.extend(keys.by_ref().take(FETCHED_KEYS));
            let ends = next.iter().flat_map(|key| [key.first(), key.last()]);
            std::hint::black_box(ends.flatten().fold(0, |all, byte| all | byte));
            for key in next.drain(..) {
                self.operations.get_mut().deletes += 1;
                if let Some(prior) = self.tombstone(&key) {
                    deleted.keys.extend_from_slice(&key);
                    deleted.priors.push((key.len(), prior.modified));
                }
            }
        }
        self.finish(deleted);
    }

    /// Returns the replaced record; `None` if the key is not live.
    fn tombstone(&mut self, key: &[u8]) -> Option<Prior> {
        let revision = self.next_revision();
        let prior = self.index().tombstone(key, revision)?;
        if let Some(observer) = self.mvcc.observer.get() {
            observer.delete(key);
        }
        let record_key = RecordKey { revision, tombstone: true };
        self.writer.put(Bucket::Key, &record_key.to_bytes(), record::tombstone(key));
        self.written += 1;
        Some(prior)
    }

    /// Counts the reads so far as a transaction of their own, as etcd does: it evaluates the
    /// compares of a client's transaction in one transaction, and its operations in a second.
    pub fn end_reads(&self) {
        self.mvcc.operations.count(self.operations.take());
    }

    /// Ends the transaction: publishes its revision and notifies watchers. Returns `None` if
    /// nothing changed.
    pub fn end(mut self) -> Option<Changes> {
        self.finish(Deletions::default())
    }

    fn finish(&mut self, deleted: Deletions) -> Option<Changes> {
        self.mvcc.operations.count(self.operations.take());
        let state = self.state.take()?;
        // Half of a transaction must reach no reader and no watcher. Its changes stay in the index
        // and in the batch, so the caller can only give up this store.
        if self.written == 0 || self.has_failed.get() {
            return None;
        }
        let mut state = state.exclusive();
        let mut changes =
            Changes { revision: self.begin + 1, changes: std::mem::take(&mut self.changes) };
        // A client that reads the new revision and then starts a watch "from now" must not get this
        // revision's events. So new watches wait until all watchers are notified; reads do not.
        let mut hub = self.mvcc.watch_hub().lock();
        failpoint!("beforeWritebackBuf");
        state.current = changes.revision;
        self.mvcc.publish(&state);
        failpoint!("afterWritebackBuf");
        drop(state);
        if !changes.changes.is_empty() || hub.needs(deleted.iter().map(|(key, _)| key)) {
            let change =
                |(key, prior)| deletion(Bytes::copy_from_slice(key), changes.revision, prior);
            changes.changes.extend(deleted.iter().map(change));
        }
        hub.notify(changes.revision, &changes.changes);
        Some(changes)
    }

    fn state(&self) -> &State {
        self.state.as_ref().expect(HELD).state()
    }

    fn index(&mut self) -> &mut Index {
        self.state = self.state.take().map(|state| Locked::Changes(state.exclusive()));
        match &mut self.state {
            Some(Locked::Changes(state)) => &mut state.index,
            _ => unreachable!("{HELD}"),
        }
    }

    fn count_range(&self) {
        self.operations
            .update(|operations| Operations { ranges: operations.ranges + 1, ..operations });
    }

    fn next_revision(&self) -> Revision {
        Revision::new(self.begin + 1, self.written)
    }

    fn lease_of(&self, prior: Prior) -> Result<i64, Error> {
        if !prior.leased {
            return Ok(0);
        }
        let at = prior.modified;
        let read = || {
            let record = self.writer.get(Bucket::Key, &put_key(at).to_bytes())?;
            Ok(RecordHead::decode(at, &record.ok_or(Error::MissingRecord { at })?)?.lease)
        };
        self.note_failure(read())
    }

    fn read(&self, options: &RangeOptions<'_>) -> Result<RangeResult, Error> {
        self.note_failure(range_inside(self.state(), self.writer, self.revision(), options))
    }

    fn note_failure<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.inspect_err(|error| self.has_failed.update(|failed| failed || error.is_local()))
    }
}

impl ReadView for WriteTxn<'_> {
    /// Reads include the changes of the transaction.
    fn range(&self, options: &RangeOptions<'_>) -> Result<RangeResult, Error> {
        self.count_range();
        self.read(options)
    }

    /// Reads only the index.
    fn revisions_of(&self, key: &[u8]) -> Result<Option<KeyValue>, Error> {
        self.count_range();
        let Some(located) = self.state().index.get(key, i64::MAX) else {
            return Ok(None);
        };
        let origin = located.origin.expect("the index has the origin of a key's last revision");
        Ok(Some(KeyValue {
            create_revision: origin.created,
            mod_revision: located.modified.main,
            version: origin.version,
            ..KeyValue::default()
        }))
    }

    /// The revision of the store, plus one after the first change.
    fn revision(&self) -> i64 {
        self.begin + i64::from(self.written > 0)
    }

    fn compact_revision(&self) -> i64 {
        self.state().compacted
    }
}

impl Drop for WriteTxn<'_> {
    fn drop(&mut self) {
        self.finish(Deletions::default());
    }
}

/// The keys of a revoked lease. A [`Change`] is five times as large, so they become changes only if a
/// watcher needs them.
#[derive(Default)]
struct Deletions {
    /// In one buffer, so that each original is freed while it is in the processor's cache.
    keys: Vec<u8>,
    /// The length of each key, and its replaced record.
    priors: Vec<(usize, Revision)>,
}

impl Deletions {
    fn iter(&self) -> impl Iterator<Item = (&[u8], Revision)> {
        let mut start = 0;
        self.priors.iter().map(move |&(len, prior)| {
            start += len;
            (&self.keys[start - len..start], prior)
        })
    }
}

fn deletion(key: Bytes, mod_revision: i64, replaced: Revision) -> Change {
    Change {
        kv: KeyValue { key, mod_revision, ..KeyValue::default() },
        tombstone: true,
        encoded: Bytes::new(),
        replaced: Some(replaced),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    #[test]
    fn others_can_read_until_the_first_change() {
        let mut store = Fixture::new();
        store.put("k", "v");
        let mut txn = store.mvcc_writer.reading_txn(&mut store.writer);
        assert_eq!(txn.range(&RangeOptions::key(b"k")).unwrap().count, 1);
        assert!(store.mvcc.state.try_read().is_some());
        txn.put("k".into(), "w".into(), 0).unwrap();
        assert!(store.mvcc.state.try_read().is_none());
        txn.end();
        assert_eq!(store.mvcc.get(b"k", 0).unwrap().0.unwrap().value, "w");
    }
}
