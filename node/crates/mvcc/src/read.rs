//! Reads: the index finds the records, the backend returns them.
//!
//! A range is read in chunks. The lock on the state is held only during the lookups in the index
//! for one chunk; the records are fetched without it. All chunks are read at the revision of the
//! first. If a compaction passes that revision in the meantime, records may be missing: a read of
//! the current revision then starts again, and one at a requested revision fails with `Compacted`.

use std::cell::Cell;
use std::ops::ControlFlow;

use api::etcdserverpb::range_request::SortTarget;
use api::mvccpb::KeyValue;
use backend::{Bucket, View, Writer};
use bytes::Bytes;

use crate::index::{Index, Keys, Located};
use crate::state::{State, check_revision};
use crate::{Error, Listing, Mvcc, Operations, RecordKey, Revision, record};

/// Entries of the index visited while holding the lock once: about 50 µs.
const WALK_MAX: usize = 1024;

/// The range to read, and options.
#[derive(Clone, Copy, Debug, Default)]
pub struct RangeOptions<'a> {
    /// The key, or the first key of the range.
    pub key: &'a [u8],
    /// Empty for the single key; `"\0"` for all keys from `key` on; otherwise the first key after
    /// the range. The range is empty if that is not above `key`.
    pub end: &'a [u8],
    /// The revision to read at; 0 or less for the current one.
    pub revision: i64,
    /// The maximum number of pairs; 0 or less for no limit.
    pub limit: i64,
    /// Return only the number of keys.
    pub count_only: bool,
    /// Return keys, revisions and versions from the index, without the value.
    pub keys_only: bool,
    /// With `keys_only`: return the leases too, for which the records that may have one are read.
    pub with_leases: bool,
    /// Count all keys of the range even if the limit ends the read earlier.
    pub total_count: bool,
    /// The caller sorts the pairs and keeps only the first ones, so the others need not be read.
    pub first: Option<First>,
    /// Counts the memory of the result; see [`MeteredView`].
    pub meter: Option<&'a dyn Meter>,
}

/// The first pairs in another order than that of the keys. Equal ones stay in key order.
#[derive(Clone, Copy, Debug)]
pub struct First {
    pub count: usize,
    /// Any but the value, which the index lacks.
    pub target: SortTarget,
    pub descending: bool,
}

/// Bounds the memory that the results of reads take.
pub trait Meter: std::fmt::Debug {
    /// Called with the size of each pair that a read has collected. If it returns false, the read
    /// ends with [`Error::TooLarge`].
    fn count(&self, bytes: usize) -> bool;
    /// The read has dropped its pairs, and begins again.
    fn begin_again(&self) {}
}

/// A view whose reads are counted by a meter.
#[derive(Clone, Copy)]
pub struct MeteredView<'a> {
    pub view: &'a dyn ReadView,
    pub meter: &'a dyn Meter,
}

impl ReadView for MeteredView<'_> {
    fn range(&self, options: &RangeOptions<'_>) -> Result<RangeResult, Error> {
        self.view.range(&RangeOptions { meter: Some(self.meter), ..*options })
    }

    fn revision(&self) -> i64 {
        self.view.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.view.compact_revision()
    }
}

/// The result of a read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeResult {
    /// In key order.
    pub kvs: Vec<KeyValue>,
    /// With `total_count` or `count_only` the number of keys in the range, otherwise of `kvs`.
    pub count: i64,
    /// The current revision of the store, also for a read of an older one.
    pub revision: i64,
}

impl<'a> RangeOptions<'a> {
    /// A single key at the current revision.
    pub fn key(key: &'a [u8]) -> Self {
        Self { key, ..Self::default() }
    }

    fn keys(&self) -> Keys<'a> {
        Keys { from: self.key, end: (self.end != b"\0").then_some(self.end) }
    }

    fn wants_one_record(&self) -> bool {
        self.end.is_empty() && !self.count_only && !self.keys_only
    }

    fn meter(&self, kv: &KeyValue) -> Result<(), Error> {
        self.meter_bytes(size_of::<KeyValue>() + kv.key.len() + kv.value.len())
    }

    fn meter_bytes(&self, bytes: usize) -> Result<(), Error> {
        match self.meter {
            Some(meter) if !meter.count(bytes) => Err(Error::TooLarge),
            _ => Ok(()),
        }
    }

    /// The revision that is read, if this is the current one.
    fn at(&self, current: i64) -> i64 {
        if self.revision > 0 { self.revision } else { current }
    }

    fn limit(&self) -> usize {
        if self.limit > 0 { usize::try_from(self.limit).unwrap_or(usize::MAX) } else { usize::MAX }
    }
}

/// A readable view of the store: the shared store, or a transaction's view of it.
pub trait ReadView {
    fn range(&self, options: &RangeOptions<'_>) -> Result<RangeResult, Error>;
    /// The current revision of this view.
    fn revision(&self) -> i64;
    /// The compact revision: reads below it fail.
    fn compact_revision(&self) -> i64;

    /// Returns the revisions and the version of a key at the current revision, and counts as a
    /// range. The other fields of the pair may be empty.
    fn revisions_of(&self, key: &[u8]) -> Result<Option<KeyValue>, Error> {
        Ok(self.range(&RangeOptions::key(key))?.kvs.pop())
    }

    /// Returns the error that a read at this revision would fail with, if any. A transaction checks
    /// all its ranges this way before its first change.
    fn check_revision(&self, revision: i64) -> Result<(), Error> {
        check_revision(revision, self.revision(), self.compact_revision()).map(drop)
    }
}

impl ReadView for Mvcc {
    fn range(&self, options: &RangeOptions<'_>) -> Result<RangeResult, Error> {
        self.operations.count(Operations { ranges: 1, ..Operations::default() });
        loop {
            match self.try_range(options, None)? {
                Some(result) => return Ok(result),
                None if options.revision > 0 => return Err(Error::Compacted),
                None => {}
            }
        }
    }

    fn revision(&self) -> i64 {
        Mvcc::revision(self)
    }

    fn compact_revision(&self) -> i64 {
        Mvcc::compact_revision(self)
    }
}

/// A view in which all reads see the same revision, for a transaction without changes.
///
/// It holds no lock and no pages. If a compaction passes its revision, its reads fail with
/// `Compacted`; [`Mvcc::read_pinned`] then repeats them on a newer view.
#[derive(Debug)]
pub struct PinnedView<'a> {
    mvcc: &'a Mvcc,
    revision: i64,
    compacted: i64,
    /// Ranges so far, for [`Mvcc::operations`].
    ranges: Cell<u64>,
}

impl Mvcc {
    /// Returns a view of the current revision.
    pub fn pin(&self) -> PinnedView<'_> {
        let state = self.state.read();
        PinnedView {
            mvcc: self,
            revision: state.current,
            compacted: state.compacted,
            ranges: Cell::new(0),
        }
    }

    /// Runs `read` on a view of the current revision. If a compaction passes that revision in the
    /// meantime, `read` is repeated on a newer view, because the caller did not request a revision
    /// and must not get `Compacted`. A repetition requires a write and a compaction up to that
    /// write, both while `read` runs.
    ///
    /// # Errors
    /// The error of `read`. `Compacted` means that `read` itself requested a compacted revision.
    pub fn read_pinned<T>(
        &self,
        mut read: impl FnMut(&PinnedView<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            let view = self.pin();
            match read(&view) {
                Err(Error::Compacted) if view.revision < Mvcc::compact_revision(self) => {}
                result => {
                    self.operations
                        .count(Operations { ranges: view.ranges.get(), ..Operations::default() });
                    return result;
                }
            }
        }
    }

    /// Returns the value of a single key, and the current revision. This is the hot path.
    pub fn get(&self, key: &[u8], revision: i64) -> Result<(Option<KeyValue>, i64), Error> {
        loop {
            match self.try_get(key, revision, None)? {
                Some(found) => return Ok(found),
                None if revision > 0 => return Err(Error::Compacted),
                None => {}
            }
        }
    }

    /// `None` if the record is missing because a compaction has passed the revision.
    fn try_get(
        &self,
        key: &[u8],
        revision: i64,
        pinned: Option<i64>,
    ) -> Result<Option<(Option<KeyValue>, i64)>, Error> {
        let (view, modified, current) = {
            let state = self.state.read();
            let current = pinned.unwrap_or(state.current);
            let at = check_revision(revision, current, state.compacted)?;
            match state.index.get(key, at) {
                None => return Ok(Some((None, current))),
                Some(located) => (state.backend.view(), located.modified, current),
            }
        };
        let kv = fetch(&view, modified)?;
        if kv.is_none() {
            self.check_missing_record(modified, if revision > 0 { revision } else { current })?;
        }
        Ok(kv.map(|kv| (Some(kv), current)))
    }

    pub(crate) fn try_range(
        &self,
        options: &RangeOptions<'_>,
        pinned: Option<i64>,
    ) -> Result<Option<RangeResult>, Error> {
        if options.wants_one_record() {
            let found = self.try_get(options.key, options.revision, pinned)?;
            if let Some((Some(kv), _)) = &found {
                options.meter(kv)?;
            }
            return Ok(found.map(|(kv, revision)| RangeResult {
                count: i64::from(kv.is_some()),
                kvs: kv.into_iter().collect(),
                revision,
            }));
        }
        if let Some(first) = options.first {
            return self.try_first(options, first, pinned);
        }
        let mut kvs = Vec::new();
        let walked = self.walk(options, pinned, &mut |view, found| {
            let modified = found.located.modified;
            let Some(kv) = found.pair(options, || fetch(view, modified))? else {
                return Ok(false);
            };
            options.meter(&kv)?;
            kvs.push(kv);
            Ok(true)
        })?;
        Ok(walked.map(|(count, revision)| RangeResult { kvs, count, revision }))
    }

    /// Chooses the pairs in the index, and reads only their records. Returns them in key order.
    fn try_first(
        &self,
        options: &RangeOptions<'_>,
        first: First,
        pinned: Option<i64>,
    ) -> Result<Option<RangeResult>, Error> {
        let cut = |chosen: &mut Vec<(i64, i64, Found)>| {
            chosen.sort_unstable_by_key(|(rank, position, _)| (*rank, *position));
            chosen.truncate(first.count);
        };
        let mut chosen = Vec::new();
        let mut position = 0;
        let mut records = None;
        let walked = self.walk(options, pinned, &mut |view, found| {
            records.get_or_insert_with(|| view.clone());
            position += 1;
            let Located { modified, origin, .. } = found.located;
            let rank = match (first.target, origin) {
                (SortTarget::Key | SortTarget::Value, _) => position,
                (SortTarget::Mod, _) => modified.main,
                (SortTarget::Create, Some(origin)) => origin.created,
                (SortTarget::Version, Some(origin)) => origin.version,
                (target, None) => match fetch(view, modified)? {
                    Some(kv) if target == SortTarget::Create => kv.create_revision,
                    Some(kv) => kv.version,
                    None => return Ok(false),
                },
            };
            chosen.push((if first.descending { !rank } else { rank }, position, found));
            if chosen.len() / 2 > first.count.max(WALK_MAX) {
                cut(&mut chosen);
            }
            Ok(true)
        })?;
        let Some((count, revision)) = walked else {
            return Ok(None);
        };
        cut(&mut chosen);
        chosen.sort_unstable_by_key(|(_, position, _)| *position);
        let mut kvs = Vec::new();
        for (_, _, found) in chosen {
            let modified = found.located.modified;
            let record = || records.as_ref().map_or(Ok(None), |view| fetch(view, modified));
            let Some(kv) = found.pair(options, record)? else {
                return self.check_missing_record(modified, options.at(revision)).map(|()| None);
            };
            options.meter(&kv)?;
            kvs.push(kv);
        }
        Ok(Some(RangeResult { kvs, count, revision }))
    }

    /// Reads all pairs of a range, but keeps only their positions. Returns them with the current
    /// revision.
    pub fn list(&self, options: &RangeOptions<'_>) -> Result<(Listing, i64), Error> {
        loop {
            match self.try_list(options)? {
                Some(found) => return Ok(found),
                None if options.revision > 0 => return Err(Error::Compacted),
                None => options.meter.iter().for_each(|meter| meter.begin_again()),
            }
        }
    }

    fn try_list(&self, options: &RangeOptions<'_>) -> Result<Option<(Listing, i64)>, Error> {
        let mut records = Vec::new();
        let mut pinned = None;
        let walked = self.walk(options, None, &mut |view, found| {
            pinned.get_or_insert_with(|| view.clone());
            records.push(found.located.modified);
            options.meter_bytes(size_of::<KeyValue>()).map(|()| true)
        })?;
        let Some(((_, revision), view)) = walked.zip(pinned) else {
            return Ok(walked.map(|(_, revision)| (Listing::default(), revision)));
        };
        let check = |at, record| {
            let kv = record::decode(at, record)?;
            options.meter_bytes(kv.key.len() + kv.value.len())
        };
        match Listing::of(&view, records, check)? {
            Ok(listing) => Ok(Some((listing, revision))),
            Err(missing) => self.check_missing_record(missing, options.at(revision)).map(|()| None),
        }
    }

    /// Passes the keys of a range to `take`, which returns false if the record is missing. Returns
    /// the count and the current revision; `None` if a compaction has passed the read.
    fn walk(
        &self,
        options: &RangeOptions<'_>,
        pinned: Option<i64>,
        take: &mut impl FnMut(&View, Found) -> Result<bool, Error>,
    ) -> Result<Option<(i64, i64)>, Error> {
        let lookup = Lookup::new(options);
        let (view, current, at, mut chunk, mut total) = {
            let state = self.state.read();
            let current = pinned.unwrap_or(state.current);
            let at = check_revision(options.revision, current, state.compacted)?;
            let total = lookup.total(&state.index, at);
            let chunk = if options.count_only {
                Chunk::default()
            } else {
                lookup.chunk(&state.index, at, None, lookup.limit, WALK_MAX)
            };
            (state.backend.view(), current, at, chunk, total)
        };
        let mut taken = 0;
        loop {
            taken += chunk.found.len();
            for found in chunk.found {
                let modified = found.located.modified;
                if !take(&view, found)? {
                    return self.check_missing_record(modified, at).map(|()| None);
                }
            }
            let Some(next) = chunk.next.filter(|_| taken < lookup.limit) else {
                break;
            };
            let state = self.state.read();
            if at < state.compacted {
                return Ok(None);
            }
            chunk = lookup.chunk(&state.index, at, Some(&next), lookup.limit - taken, WALK_MAX);
        }
        if total.is_none() && (options.count_only || options.total_count) {
            let Some(walked) = self.walk_count(&lookup, at) else {
                return Ok(None);
            };
            total = Some(walked);
        }
        Ok(Some((total.unwrap_or(taken) as i64, current)))
    }

    /// Counts keys by visiting them; `None` if a compaction passed the revision in the meantime.
    fn walk_count(&self, lookup: &Lookup<'_>, at: i64) -> Option<usize> {
        let mut count = 0;
        let mut next = None::<Box<[u8]>>;
        loop {
            let state = self.state.read();
            if at < state.compacted {
                return None;
            }
            let chunk = lookup.count_chunk(&state.index, at, next.as_deref(), WALK_MAX);
            count += chunk.0;
            match chunk.1 {
                None => return Some(count),
                more => next = more,
            }
        }
    }

    /// Returns an error unless a compaction has passed revision `at`, which explains the missing
    /// record.
    pub(crate) fn check_missing_record(&self, modified: Revision, at: i64) -> Result<(), Error> {
        if at < Mvcc::compact_revision(self) {
            Ok(())
        } else {
            self.missing_record.lock().get_or_insert(modified);
            Err(Error::MissingRecord { at: modified })
        }
    }
}

impl ReadView for PinnedView<'_> {
    fn range(&self, options: &RangeOptions<'_>) -> Result<RangeResult, Error> {
        self.ranges.update(|ranges| ranges + 1);
        self.mvcc.try_range(options, Some(self.revision))?.ok_or(Error::Compacted)
    }

    fn revision(&self) -> i64 {
        self.revision
    }

    fn compact_revision(&self) -> i64 {
        self.compacted
    }
}

/// Reads within a write transaction, which has exclusive access to the state and the writer.
pub(crate) fn range_inside(
    state: &State,
    writer: &Writer,
    current: i64,
    options: &RangeOptions<'_>,
) -> Result<RangeResult, Error> {
    let at = check_revision(options.revision, current, state.compacted)?;
    let record = |modified: Revision| match writer.get(Bucket::Key, &modified.to_bytes())? {
        Some(bytes) => record::decode(modified, bytes).map(Some),
        None => Err(Error::MissingRecord { at: modified }),
    };
    if options.wants_one_record() {
        let located = state.index.get(options.key, at);
        let kv = located.map_or(Ok(None), |located| record(located.modified))?;
        kv.iter().try_for_each(|kv| options.meter(kv))?;
        return Ok(RangeResult {
            count: i64::from(kv.is_some()),
            kvs: kv.into_iter().collect(),
            revision: current,
        });
    }
    let lookup = Lookup::new(options);
    let mut result = RangeResult { revision: current, ..RangeResult::default() };
    let total = lookup.total(&state.index, at);
    if !options.count_only {
        for found in lookup.chunk(&state.index, at, None, lookup.limit, usize::MAX).found {
            let modified = found.located.modified;
            if let Some(kv) = found.pair(options, || record(modified))? {
                options.meter(&kv)?;
                result.kvs.push(kv);
            }
        }
    }
    result.count = match total {
        Some(total) => total,
        None if options.count_only || options.total_count => {
            lookup.count_chunk(&state.index, at, None, usize::MAX).0
        }
        None => result.kvs.len(),
    } as i64;
    Ok(result)
}

fn fetch(view: &View, modified: Revision) -> Result<Option<KeyValue>, Error> {
    match view.get(Bucket::Key, &modified.to_bytes())? {
        Some(bytes) => record::decode(modified, bytes).map(Some),
        None => Ok(None),
    }
}

/// A range as the index needs it.
struct Lookup<'a> {
    keys: Keys<'a>,
    single: bool,
    limit: usize,
    keys_only: bool,
    wants_total: bool,
}

/// The keys found by one walk over the index, and the key at which to continue.
#[derive(Default)]
struct Chunk {
    found: Vec<Found>,
    next: Option<Box<[u8]>>,
}

struct Found {
    located: Located,
    /// Set only if the value is not wanted.
    key: Option<Bytes>,
}

impl Found {
    /// Returns the pair: from the index if the value is not needed and the index has the rest,
    /// otherwise from the record.
    fn pair(
        self,
        options: &RangeOptions<'_>,
        record: impl FnOnce() -> Result<Option<KeyValue>, Error>,
    ) -> Result<Option<KeyValue>, Error> {
        let needs_lease = options.with_leases && self.located.may_have_lease;
        match (self.key, self.located.origin) {
            (None, _) => record(),
            (Some(key), Some(origin)) if !needs_lease => Ok(Some(KeyValue {
                key,
                create_revision: origin.created,
                mod_revision: self.located.modified.main,
                version: origin.version,
                ..KeyValue::default()
            })),
            // The key of the record would keep its value in memory.
            (Some(key), _) => Ok(record()?.map(|kv| KeyValue { key, value: Bytes::new(), ..kv })),
        }
    }
}

impl<'a> Lookup<'a> {
    fn new(options: &RangeOptions<'a>) -> Self {
        Self {
            keys: options.keys(),
            single: options.end.is_empty(),
            limit: options.limit(),
            keys_only: options.keys_only,
            wants_total: options.count_only || options.total_count,
        }
    }

    /// The number of keys in the range, if it is wanted and cheap to compute.
    fn total(&self, index: &Index, at: i64) -> Option<usize> {
        if self.single {
            Some(usize::from(index.get(self.keys.from, at).is_some()))
        } else if self.wants_total {
            index.count(self.keys, at)
        } else {
            None
        }
    }

    fn chunk(
        &self,
        index: &Index,
        at: i64,
        from: Option<&[u8]>,
        limit: usize,
        walk_max: usize,
    ) -> Chunk {
        let mut chunk = Chunk::default();
        let found = |key: &[u8], located| Found {
            located,
            key: self.keys_only.then(|| Bytes::copy_from_slice(key)),
        };
        if self.single {
            let located = index.get(self.keys.from, at);
            chunk.found.extend(located.map(|located| found(self.keys.from, located)));
            return chunk;
        }
        let keys = Keys { from: from.unwrap_or(self.keys.from), end: self.keys.end };
        let mut walked = 0;
        index.visit(keys, at, &mut |key, located| {
            if walked == walk_max || chunk.found.len() == limit {
                chunk.next = Some(key.into());
                return ControlFlow::Break(());
            }
            walked += 1;
            chunk.found.extend(located.map(|located| found(key, located)));
            ControlFlow::Continue(())
        });
        chunk
    }

    fn count_chunk(
        &self,
        index: &Index,
        at: i64,
        from: Option<&[u8]>,
        walk_max: usize,
    ) -> (usize, Option<Box<[u8]>>) {
        let keys = Keys { from: from.unwrap_or(self.keys.from), end: self.keys.end };
        let mut count = 0;
        let mut walked = 0;
        let mut next = None;
        index.visit(keys, at, &mut |key, located| {
            if walked == walk_max {
                next = Some(key.into());
                return ControlFlow::Break(());
            }
            walked += 1;
            count += usize::from(located.is_some());
            ControlFlow::Continue(())
        });
        (count, next)
    }
}

/// The key of the record of a put.
pub(crate) fn put_key(revision: Revision) -> RecordKey {
    RecordKey { revision, tombstone: false }
}
