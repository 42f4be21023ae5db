//! The protobuf encoding of events, in parts that all watchers share.
//!
//! A record is an encoded `KeyValue`, so an event needs only a few bytes around its records:
//!
//! ```text
//! header, watch_id │ events: length, type, kv: length │ record │ prev_kv: length │ record │ ...
//!  each response   │               each event                  │ with the previous pair   │
//! ```

use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, int32, key_len};

/// The field `WatchResponse.events`.
const EVENTS: u32 = 11;
/// The fields of `Event`.
const TYPE: u32 = 1;
const KV: u32 = 2;
const PREV_KV: u32 = 3;

/// The bytes before a record: at most three keys, a type and two lengths.
pub(super) type Prefix = Inline<24>;

/// A few bytes without an allocation.
#[derive(Debug)]
pub(super) struct Inline<const N: usize> {
    bytes: [u8; N],
    len: u8,
}

impl<const N: usize> Inline<N> {
    fn write(write: impl FnOnce(&mut &mut [u8])) -> Self {
        let mut bytes = [0; N];
        let mut rest = &mut bytes[..];
        write(&mut rest);
        let len = (N - rest.len()) as u8;
        Self { bytes, len }
    }
}

impl<const N: usize> std::ops::Deref for Inline<N> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// The fields of a response before its events: five numbers.
pub(super) fn head(header: pb::ResponseHeader, watch_id: i64) -> Inline<64> {
    let head = pb::WatchResponse { header: Some(header), watch_id, ..Default::default() };
    Inline::write(|buffer| head.encode_raw(buffer))
}

/// The bytes before the new pair of an event. The arguments are the lengths of its records.
pub(super) fn before_kv(tombstone: bool, kv: usize, prior: Option<usize>) -> Prefix {
    let field = |number, len: usize| key_len(number) + encoded_len_varint(len as u64) + len;
    let delete = EventType::Delete as i32;
    let len = usize::from(tombstone) * int32::encoded_len(TYPE, &delete)
        + field(KV, kv)
        + prior.map_or(0, |prior| field(PREV_KV, prior));
    Inline::write(|buffer| {
        begin_field(EVENTS, len, buffer);
        if tombstone {
            int32::encode(TYPE, &delete, buffer);
        }
        begin_field(KV, kv, buffer);
    })
}

/// The bytes before a previous pair of this length.
pub(super) fn before_prior(prior: usize) -> Prefix {
    Inline::write(|buffer| begin_field(PREV_KV, prior, buffer))
}

fn begin_field(number: u32, len: usize, buffer: &mut &mut [u8]) {
    encode_key(number, WireType::LengthDelimited, buffer);
    encode_varint(len as u64, buffer);
}
