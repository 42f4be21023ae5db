//! The pairs of a large range, which are copied from the database straight into the response.
//!
//! A record is an encoded `KeyValue`. Decoded, a million small pairs would take twice the memory of
//! the response, in addition to it.

use std::collections::BTreeMap;

use backend::{Bucket, Near, View};
use bytes::{BufMut, Bytes};
use prost::encoding::bytes as field;

use crate::{Error, Revision};

/// About 100 µs of encoding.
const STEP_BYTES: usize = 128 << 10;

/// The number of the field `kvs` in `RangeResponse`.
const KVS: u32 = 2;

/// The result of [`Mvcc::list`](crate::Mvcc::list). A later compaction does not change it.
#[derive(Debug, Default)]
pub struct Listing {
    settled: Option<View>,
    records: Vec<Revision>,
    /// For each record, so that [`Listing::encode`] need not search the tree again.
    places: Vec<Near>,
    /// The records of the pending batch, from which a compaction may remove them, in their order.
    pending: Vec<Bytes>,
    encoded_len: usize,
}

impl Listing {
    /// Finds these records, and passes each to `check`. Returns the first one that is missing, if any.
    ///
    /// They are read in the order of the file. In that of the keys, each would need a search from the
    /// root, and a cold database a random read.
    pub(crate) fn of(
        view: &View,
        records: Vec<Revision>,
        mut check: impl FnMut(Revision, Bytes) -> Result<(), Error>,
    ) -> Result<Result<Self, Revision>, Error> {
        let settled = view.settled();
        let mut order: Vec<(Revision, usize)> = records.iter().copied().zip(0..).collect();
        order.sort_unstable();
        let mut places = vec![Near::default(); records.len()];
        let mut pending = BTreeMap::new();
        let mut encoded_len = 0;
        let mut near = Near::default();
        for (at, position) in order {
            let key = at.to_bytes();
            let record = match settled.get_near(Bucket::Key, &key, &mut near)? {
                Some(record) => record,
                None => match view.get(Bucket::Key, &key)? {
                    Some(record) => pending.entry(position).or_insert(record).clone(),
                    None => return Ok(Err(at)),
                },
            };
            places[position] = near;
            encoded_len += field::encoded_len(KVS, &record);
            check(at, record)?;
        }
        let pending = pending.into_values().collect();
        Ok(Ok(Self { settled: Some(settled), records, places, pending, encoded_len }))
    }

    pub fn count(&self) -> usize {
        self.records.len()
    }

    pub fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// Appends [`Listing::encoded_len`] bytes: the field `kvs` of a `RangeResponse`. If the file was
    /// damaged after the first read, they end with zeros, which no client can decode.
    ///
    /// Calls `after_step` at short intervals, so that the caller can let other threads run.
    pub fn encode(&self, buffer: &mut impl BufMut, after_step: impl Fn()) {
        let Some(settled) = &self.settled else {
            return;
        };
        let mut left = self.encoded_len;
        let mut pending = self.pending.iter().cloned();
        for (revision, mut near) in self.records.iter().zip(self.places.iter().copied()) {
            let record = settled.get_near(Bucket::Key, &revision.to_bytes(), &mut near).ok();
            let record = record.and_then(|record| record.or_else(|| pending.next()));
            let Some(record) = record.filter(|record| field::encoded_len(KVS, record) <= left)
            else {
                break;
            };
            let step = left / STEP_BYTES;
            left -= field::encoded_len(KVS, &record);
            if left / STEP_BYTES != step {
                after_step();
            }
            field::encode(KVS, &record, buffer);
        }
        buffer.put_bytes(0, left);
    }
}
