//! The values in the bucket `key`: `mvccpb.KeyValue`, encoded byte for byte as by etcd.
//!
//! Members compare hashes of these bytes, so the encoding is part of the protocol: fields in
//! ascending order, zero fields omitted, and only the key in a tombstone.

use api::mvccpb::KeyValue;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint,
    encoded_len_varint, int64, key_len, skip_field,
};

use crate::{Error, Revision};

/// The fields of a record that the index needs, decoded without copying the value.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordHead<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) created: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
}

const KEY: u32 = 1;
const CREATE_REVISION: u32 = 2;
const VERSION: u32 = 4;
const VALUE: u32 = 5;
const LEASE: u32 = 6;

impl<'a> RecordHead<'a> {
    /// Decodes the fields of the record at revision `at`.
    pub(crate) fn decode(at: Revision, record: &'a [u8]) -> Result<Self, Error> {
        Self::try_decode(record)
            .map_err(|what| Error::MalformedRecord { at, what: what.to_string() })
    }

    /// [`RecordHead::decode`], and the length of the value.
    pub(crate) fn decode_with_size(at: Revision, record: &'a [u8]) -> Result<(Self, usize), Error> {
        let head = Self::decode(at, record)?;
        let mut rest = record;
        while !rest.is_empty()
            && let Ok((field, wire_type)) = decode_key(&mut rest)
        {
            if (field, wire_type) == (VALUE, WireType::LengthDelimited) {
                return Ok((head, decode_varint(&mut rest).unwrap_or(0) as usize));
            }
            if skip_field(wire_type, field, &mut rest, DecodeContext::default()).is_err() {
                break;
            }
        }
        Ok((head, 0))
    }

    fn try_decode(record: &'a [u8]) -> Result<Self, prost::DecodeError> {
        let mut head = Self::default();
        let mut rest = record;
        while !rest.is_empty() {
            let (field, wire_type) = decode_key(&mut rest)?;
            match (field, wire_type) {
                (KEY, WireType::LengthDelimited) => {
                    let len = decode_varint(&mut rest)?;
                    let len = usize::try_from(len).ok().filter(|len| *len <= rest.len());
                    let Some(len) = len else {
                        // prost returns the right error for a truncated field.
                        KeyValue::decode(record)?;
                        return Ok(head);
                    };
                    (head.key, rest) = rest.split_at(len);
                }
                (CREATE_REVISION, WireType::Varint) => {
                    head.created = decode_varint(&mut rest)? as i64
                }
                (VERSION, WireType::Varint) => head.version = decode_varint(&mut rest)? as i64,
                (LEASE, WireType::Varint) => head.lease = decode_varint(&mut rest)? as i64,
                _ => skip_field(wire_type, field, &mut rest, DecodeContext::default())?,
            }
        }
        Ok(head)
    }
}

/// Decodes a whole record; key and value are slices of it.
pub(crate) fn decode(at: Revision, record: Bytes) -> Result<KeyValue, Error> {
    KeyValue::decode(record).map_err(|what| Error::MalformedRecord { at, what: what.to_string() })
}

pub(crate) fn encode(kv: &KeyValue) -> Bytes {
    kv.encode_to_vec().into()
}

/// The result of [`encode`] for a pair that has only a key.
pub(crate) fn tombstone(key: &[u8]) -> Bytes {
    if key.is_empty() {
        return Bytes::new();
    }
    let mut record =
        Vec::with_capacity(key_len(KEY) + encoded_len_varint(key.len() as u64) + key.len());
    encode_key(KEY, WireType::LengthDelimited, &mut record);
    encode_varint(key.len() as u64, &mut record);
    record.extend_from_slice(key);
    record.into()
}

/// Makes key and value slices of `record`, which is the result of [`encode`] for the pair. A holder
/// of both then keeps only one buffer in memory.
pub(crate) fn share(kv: &mut KeyValue, record: &Bytes) {
    let key_start = key_len(KEY) + encoded_len_varint(kv.key.len() as u64);
    let value_end = match kv.lease {
        0 => record.len(),
        lease => record.len() - int64::encoded_len(LEASE, &lease),
    };
    kv.key = record.slice(key_start..key_start + kv.key.len());
    kv.value = record.slice(value_end - kv.value.len()..value_end);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv() -> KeyValue {
        KeyValue {
            key: Bytes::from_static(b"foo"),
            create_revision: 300,
            mod_revision: 301,
            version: 2,
            value: Bytes::from_static(b"bar"),
            lease: i64::MIN,
        }
    }

    #[test]
    fn a_record_head_has_the_fields_of_the_record() {
        let record = encode(&kv());
        let head = RecordHead::decode(Revision::new(301, 0), &record).unwrap();
        assert_eq!(head, RecordHead { key: b"foo", created: 300, version: 2, lease: i64::MIN });
        assert_eq!(decode(Revision::new(301, 0), record).unwrap(), kv());
    }

    #[test]
    fn a_pair_can_share_the_buffer_of_its_record() {
        for (key, value, lease) in [(0, 0, 0), (1, 0, 7), (127, 128, -1), (128, 20_000, 0)] {
            let pair = KeyValue {
                key: vec![b'k'; key].into(),
                value: vec![b'v'; value].into(),
                lease,
                ..kv()
            };
            let mut shared = pair.clone();
            share(&mut shared, &encode(&pair));
            assert_eq!(shared, pair);
        }
    }

    #[test]
    fn a_tombstone_contains_only_the_key() {
        assert_eq!(
            &encode(&KeyValue { key: Bytes::from_static(b"foo"), ..KeyValue::default() })[..],
            b"\x0a\x03foo"
        );
    }

    #[test]
    fn a_truncated_record_is_rejected() {
        let record = encode(&kv());
        for len in 1..record.len() {
            let head = RecordHead::try_decode(&record[..len]);
            let whole = KeyValue::decode(&record[..len]);
            assert_eq!(head.is_ok(), whole.is_ok(), "{len} bytes");
        }
    }
}
