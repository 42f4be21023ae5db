//! The pairs of a large range, which are copied from the database straight into the response.
//!
//! A record is an encoded `KeyValue`. Decoded, a million small pairs would take twice the memory of
//! the response, in addition to it.

use api::etcdserverpb as pb;
use backend::{Bucket, View};
use bytes::{BufMut, Bytes};
use prost::encoding::bytes as field;

use crate::{Revision, has_revision_filters, is_default_order};

/// The number of the field `kvs` in `RangeResponse`.
const KVS: u32 = 2;

/// The result of [`Mvcc::list`](crate::Mvcc::list). Its view keeps the records readable.
#[derive(Debug)]
pub struct Listing {
    view: View,
    records: Vec<Revision>,
    encoded_len: usize,
}

impl Listing {
    /// Whether the response has all pairs of the range, as they are stored.
    pub fn answers(request: &pb::RangeRequest) -> bool {
        let is_whole = request.limit <= 0 && !request.keys_only && !request.count_only;
        let is_by_key = request.sort_target() == pb::range_request::SortTarget::Key;
        is_whole && is_by_key && is_default_order(request) && !has_revision_filters(request)
    }

    pub(crate) fn new(view: View, records: Vec<Revision>, encoded_len: usize) -> Listing {
        Listing {
            view,
            records,
            encoded_len,
        }
    }

    pub(crate) fn encoded_len_of(record: &Bytes) -> usize {
        field::encoded_len(KVS, record)
    }

    pub fn count(&self) -> usize {
        self.records.len()
    }

    pub fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// Appends [`Listing::encoded_len`] bytes: the field `kvs` of a `RangeResponse`. If the file was
    /// damaged after the first read, they end with zeros, which no client can decode.
    pub fn encode(&self, buffer: &mut impl BufMut) {
        let mut left = self.encoded_len;
        for revision in &self.records {
            let record = self
                .view
                .get(Bucket::Key, &revision.to_bytes())
                .ok()
                .flatten();
            let Some(record) = record.filter(|it| Listing::encoded_len_of(it) <= left) else {
                break;
            };
            left -= Listing::encoded_len_of(&record);
            field::encode(KVS, &record, buffer);
        }
        buffer.put_bytes(0, left);
    }
}
