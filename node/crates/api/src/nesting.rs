//! Requests that are nested deeper than prost decodes.
//!
//! prost decodes 100 levels of messages, protobuf-go decodes 10,000. A client of an etcd member can
//! therefore create a log entry that `prost::Message::decode` rejects: with transactions within
//! transactions, or with unknown fields that are groups within groups. Quorate must apply such an
//! entry like etcd, or its data differ from then on.
//!
//! [`decode_request`] splits the messages itself, where they may be nested, and lets prost decode
//! the rest. It drops groups, because none of etcd's messages has one.

use bytes::{Buf as _, Bytes};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

use crate::etcdserverpb::{InternalRaftRequest, RequestOp, TxnRequest, request_op::Request};

/// Levels of messages that protobuf-go decodes. etcd members panic on deeper entries, so a log
/// contains none.
pub const LEVELS_MAX: usize = 10_000;

// Field numbers.
const REQUEST_TXN: u32 = 6;
const TXN_COMPARE: u32 = 1;
const TXN_SUCCESS: u32 = 2;
const TXN_FAILURE: u32 = 3;
const OP_TXN: u32 = 4;

/// Requests with a message inside, by field number: `lease_checkpoint`, `auth_user_add`,
/// `auth_role_grant_permission` and `cluster_member_attr_set`. The second number is its field.
const INNER_MESSAGES: [(u32, u32); 4] = [(11, 1), (1100, 3), (1203, 2), (1301, 2)];

/// No field has this number.
const NO_FIELD: u32 = 0;

/// Decodes the data of a log entry with up to [`LEVELS_MAX`] levels; `None` if they are invalid.
///
/// The function, and dropping its result, use the stack in proportion to the levels; see
/// `apply::STACK_BYTES`.
pub fn decode_request(data: &Bytes) -> Option<InternalRaftRequest> {
    let mut request = InternalRaftRequest::default();
    for_each_field(data, &mut |field| {
        if field.is_message(REQUEST_TXN) {
            return merge_txn(request.txn.get_or_insert_default(), &field.content, 2);
        }
        merge_field(&mut request, &field, inner_message(field.tag))
    })?;
    Some(request)
}

/// The field of a request's field `tag` that contains a message again, or [`NO_FIELD`].
fn inner_message(tag: u32) -> u32 {
    let inner = INNER_MESSAGES.iter().find(|(outer, _)| *outer == tag);
    inner.map_or(NO_FIELD, |(_, inner)| *inner)
}

/// Decodes the same data as [`decode_request`], but needs no stack: returns the transaction and all
/// transactions in it one by one. In the request and in these, transactions are empty.
pub fn decode_flat(data: &Bytes) -> Option<(InternalRaftRequest, Vec<TxnRequest>)> {
    let mut request = InternalRaftRequest::default();
    let mut waiting = Vec::new();
    for_each_field(data, &mut |field| {
        if field.is_message(REQUEST_TXN) {
            request.txn.get_or_insert_default();
            waiting.push((field.content, 2));
            return Some(());
        }
        merge_field(&mut request, &field, inner_message(field.tag))
    })?;
    let mut txns = Vec::new();
    while let Some((message, level)) = waiting.pop() {
        if level >= LEVELS_MAX {
            return None;
        }
        let mut txn = TxnRequest::default();
        for_each_field(&message, &mut |field| {
            let ops = if field.is_message(TXN_SUCCESS) {
                &mut txn.success
            } else if field.is_message(TXN_FAILURE) {
                &mut txn.failure
            } else {
                return merge_field(&mut txn, &field, NO_FIELD);
            };
            let mut op = RequestOp::default();
            for_each_field(&field.content, &mut |field| {
                if !field.is_message(OP_TXN) {
                    return merge_field(&mut op, &field, NO_FIELD);
                }
                op.request = Some(Request::RequestTxn(TxnRequest::default()));
                waiting.push((field.content, level + 2));
                Some(())
            })?;
            ops.push(op);
            Some(())
        })?;
        txns.push(txn);
    }
    Some((request, txns))
}

/// Returns how deep the transactions in an encoded transaction are nested: 1 if it contains no
/// other, `None` if it is invalid.
pub fn txn_depth(message: &Bytes) -> Option<usize> {
    let mut deepest = 0;
    let mut waiting = vec![(message.clone(), 1)];
    while let Some((txn, depth)) = waiting.pop() {
        deepest = deepest.max(depth);
        for_each_field(&txn, &mut |op| {
            if !op.is_message(TXN_SUCCESS) && !op.is_message(TXN_FAILURE) {
                return Some(());
            }
            for_each_field(&op.content, &mut |field| {
                if field.is_message(OP_TXN) {
                    waiting.push((field.content, depth + 1));
                }
                Some(())
            })
        })?;
    }
    Some(deepest)
}

/// The shortest encoded field: a key, and a number or a length.
const FIELD_BYTES_MIN: usize = 2;

/// Whether an encoded transaction and those in it have more than `max` comparisons and operations.
/// A short one is not read; a longer one gives `None` if it is invalid.
pub fn txn_exceeds(message: &Bytes, max: usize) -> Option<bool> {
    if message.len() / FIELD_BYTES_MIN <= max {
        return Some(false);
    }
    let mut count = 0;
    let mut waiting = vec![message.clone()];
    while let Some(txn) = waiting.pop() {
        let read = for_each_field(&txn, &mut |item| {
            let is_op = item.is_message(TXN_SUCCESS) || item.is_message(TXN_FAILURE);
            count += usize::from(is_op || item.is_message(TXN_COMPARE));
            if is_op {
                for_each_field(&item.content, &mut |field| {
                    if field.is_message(OP_TXN) {
                        waiting.push(field.content);
                    }
                    Some(())
                })?;
            }
            (count <= max).then_some(())
        });
        if count > max {
            return Some(true);
        }
        read?;
    }
    Some(false)
}

/// Whether an encoded message has more than `max` fields, including the items of its lists.
pub fn fields_exceed(message: &Bytes, max: usize) -> bool {
    let mut count = 0;
    // The decoder stops at the same invalid field.
    let _ = for_each_field(message, &mut |_| {
        count += 1;
        (count <= max).then_some(())
    });
    count > max
}

fn merge_txn(txn: &mut TxnRequest, message: &Bytes, level: usize) -> Option<()> {
    if level >= LEVELS_MAX {
        return None;
    }
    for_each_field(message, &mut |field| {
        let ops = if field.is_message(TXN_SUCCESS) {
            &mut txn.success
        } else if field.is_message(TXN_FAILURE) {
            &mut txn.failure
        } else {
            return merge_field(txn, &field, NO_FIELD);
        };
        let mut op = RequestOp::default();
        merge_op(&mut op, &field.content, level + 1)?;
        ops.push(op);
        Some(())
    })
}

fn merge_op(op: &mut RequestOp, message: &Bytes, level: usize) -> Option<()> {
    for_each_field(message, &mut |field| {
        if !field.is_message(OP_TXN) {
            return merge_field(op, &field, NO_FIELD);
        }
        // A field that occurs twice is merged, as by every protobuf library.
        let mut txn = match op.request.take() {
            Some(Request::RequestTxn(txn)) => txn,
            _ => TxnRequest::default(),
        };
        merge_txn(&mut txn, &field.content, level + 1)?;
        op.request = Some(Request::RequestTxn(txn));
        Some(())
    })
}

/// Merges a field that is a number or a message. `inner` is the field of that message that contains
/// a message again, or [`NO_FIELD`].
fn merge_field(message: &mut impl Message, field: &Field, inner: u32) -> Option<()> {
    let encoded = match field.wire_type {
        WireType::LengthDelimited => {
            // An unknown field may also be text.
            let content =
                without_groups(&field.content, inner).unwrap_or_else(|| field.content.to_vec());
            let mut encoded = Vec::with_capacity(content.len() + 16);
            append_message(&mut encoded, field.tag, &content);
            encoded.into()
        }
        _ => field.encoded.clone(),
    };
    message.merge(encoded).ok()
}

fn without_groups(message: &Bytes, inner: u32) -> Option<Vec<u8>> {
    let mut kept = Vec::with_capacity(message.len());
    for_each_field(message, &mut |field| {
        if field.is_message(inner) {
            append_message(&mut kept, field.tag, &without_groups(&field.content, NO_FIELD)?);
        } else {
            kept.extend_from_slice(&field.encoded);
        }
        Some(())
    })?;
    Some(kept)
}

fn append_message(encoded: &mut Vec<u8>, tag: u32, content: &[u8]) {
    encode_key(tag, WireType::LengthDelimited, encoded);
    encode_varint(content.len() as u64, encoded);
    encoded.extend_from_slice(content);
}

struct Field {
    tag: u32,
    wire_type: WireType,
    /// The whole field with its key.
    encoded: Bytes,
    /// The bytes of a length-delimited field, otherwise empty.
    content: Bytes,
}

impl Field {
    fn is_message(&self, tag: u32) -> bool {
        self.tag == tag && self.wire_type == WireType::LengthDelimited
    }
}

/// Calls `visit` for each field of a message except groups. Returns `None` if the message is
/// invalid, or as soon as `visit` does.
fn for_each_field(message: &Bytes, visit: &mut dyn FnMut(Field) -> Option<()>) -> Option<()> {
    let mut rest = message.clone();
    while !rest.is_empty() {
        let begin = rest.clone();
        let (tag, wire_type) = decode_key(&mut rest).ok()?;
        if wire_type == WireType::StartGroup {
            skip_group(tag, &mut rest)?;
            continue;
        }
        let content = take_value(wire_type, &mut rest)?;
        let encoded = begin.slice(..begin.len() - rest.len());
        visit(Field { tag, wire_type, encoded, content })?;
    }
    Some(())
}

/// Skips a group and all groups in it, without recursion.
fn skip_group(tag: u32, rest: &mut Bytes) -> Option<()> {
    let mut open = vec![tag];
    while let Some(&innermost) = open.last() {
        let (tag, wire_type) = decode_key(rest).ok()?;
        match wire_type {
            WireType::StartGroup if open.len() < LEVELS_MAX => open.push(tag),
            WireType::EndGroup if tag == innermost => {
                open.pop();
            }
            other => {
                take_value(other, rest)?;
            }
        }
    }
    Some(())
}

/// Takes a value that is not a group. Returns its bytes if it is length-delimited.
fn take_value(wire_type: WireType, rest: &mut Bytes) -> Option<Bytes> {
    let length = match wire_type {
        WireType::Varint => {
            decode_varint(rest).ok()?;
            return Some(Bytes::new());
        }
        WireType::LengthDelimited => {
            let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
            return (length <= rest.len()).then(|| rest.split_to(length));
        }
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    (length <= rest.len()).then(|| rest.advance(length))?;
    Some(Bytes::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb as pb;

    /// A transaction with `depth` levels that puts a key in the innermost one.
    fn nested(depth: usize) -> TxnRequest {
        let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
        let mut request = Request::RequestPut(put);
        for _ in 1..depth {
            request = Request::RequestTxn(TxnRequest {
                compare: vec![pb::Compare::default()],
                failure: vec![RequestOp { request: Some(request) }],
                ..Default::default()
            });
        }
        TxnRequest { success: vec![RequestOp { request: Some(request) }], ..Default::default() }
    }

    #[test]
    fn requests_are_decoded_like_by_prost_and_deeper() {
        for depth in [1, 2, 40, 60, 200] {
            let request = InternalRaftRequest {
                id: 7,
                header: Some(pb::RequestHeader { username: "u".to_owned(), ..Default::default() }),
                txn: Some(nested(depth)),
                ..Default::default()
            };
            let data = Bytes::from(request.encode_to_vec());
            let by_prost = InternalRaftRequest::decode(data.clone());
            assert_eq!(by_prost.is_ok(), depth <= 49, "{depth}");
            let (flat, txns) = decode_flat(&data).expect("a valid request");
            assert_eq!((flat.id, flat.header.as_ref()), (7, request.header.as_ref()));
            assert_eq!((flat.txn, txns.len()), (Some(TxnRequest::default()), depth));
            let innermost = nested(1).success;
            assert!(txns.iter().any(|txn| [&txn.success, &txn.failure].contains(&&innermost)));
            assert_eq!(decode_request(&data), Some(request), "{depth}");
            let txn = Bytes::from(nested(depth).encode_to_vec());
            assert_eq!(txn_depth(&txn), Some(depth));
        }
    }

    #[test]
    fn operations_are_counted_without_decoding_them() {
        // One operation, and a comparison and an operation on each further level.
        let txn = Bytes::from(nested(10).encode_to_vec());
        assert_eq!(txn_exceeds(&txn, 19), Some(false));
        assert_eq!(txn_exceeds(&txn, 18), Some(true));
        // prost decodes a field that is longer than the message around it, and fails only then.
        let overlong = [&[0x12, 2, 0x22, 100][..], &[0x12, 0].repeat(50)].concat();
        assert_eq!(txn_exceeds(&overlong.into(), 10), None);
        let urls = Bytes::from([0x0a, 0].repeat(5));
        assert!(fields_exceed(&urls, 4) && !fields_exceed(&urls, 5));
    }

    #[test]
    fn groups_within_groups_are_ignored_in_every_message() {
        const GROUPS: usize = 5000;
        // Field 100 as a group: its first and its last byte pairs.
        let groups = [[0xa3, 6].repeat(GROUPS), [0xa4, 6].repeat(GROUPS)].concat();
        let with_groups = |message: Vec<u8>| [message, groups.clone()].concat();
        let user = pb::AuthUserAddRequest { name: "u".to_owned(), ..Default::default() };
        let mut user = user.encode_to_vec();
        append_message(&mut user, 3, &with_groups(vec![8, 1]));
        let mut data = groups.clone();
        append_message(&mut data, 1100, &with_groups(user));
        let data = Bytes::from(data);
        assert!(InternalRaftRequest::decode(data.clone()).is_err());
        let decoded = decode_request(&data).and_then(|request| request.auth_user_add);
        let decoded = decoded.expect("a valid request");
        assert_eq!(decoded.name, "u");
        assert!(decoded.options.is_some_and(|options| options.no_password));
    }

    #[test]
    fn invalid_data_are_rejected() {
        let request = InternalRaftRequest { txn: Some(nested(3)), ..Default::default() };
        let data = Bytes::from(request.encode_to_vec());
        for length in 1..data.len() {
            assert_eq!(decode_request(&data.slice(..length)), None, "{length}");
            assert_eq!(decode_flat(&data.slice(..length)), None, "{length}");
        }
        let open_group = Bytes::from_static(&[0xa3, 6]);
        assert_eq!(decode_request(&open_group), None);
        assert_eq!(txn_depth(&open_group), None);
    }
}
