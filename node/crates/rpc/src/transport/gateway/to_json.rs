//! Converts responses from protobuf to JSON.
//!
//! `prost-reflect` implements the mapping, but needs many times the size of a message, and much time
//! for a large one. So it gets only a few fields of a large message at a time, and this module writes
//! the brackets and commas between the results. The bulk of large responses, pairs and the blobs of a
//! snapshot, is written without the library, and the tests compare both.

use std::error::Error;
use std::io::Write as _;
use std::sync::{Arc, Weak};

use api::mvccpb::KeyValue;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, Bytes};
use prost::Message as _;
use prost::encoding::{self, DecodeContext};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions};

use crate::limits::connections::Activity;
use crate::limits::memory::{self, Held, Memory};
use crate::limits::unread::Recipient;
use crate::status::Status;

/// Protobuf that is converted at once, unless a single value is larger. With the smallest keys this
/// takes about a millisecond.
const PIECE_BYTES: usize = 16 * 1024;

const OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

type Failure = Box<dyn Error>;

/// A message that is being converted.
pub(super) struct Json {
    /// The message, and the large ones within it that have begun. Empty at the end.
    levels: Vec<Level>,
}

struct Level {
    descriptor: MessageDescriptor,
    /// The fields that are not converted yet.
    rest: Bytes,
    /// The field of the last value that was written.
    last: Option<FieldDescriptor>,
}

impl Json {
    /// `message` was encoded by prost, which keeps the items of a list together.
    pub(super) fn new(descriptor: &MessageDescriptor, message: Bytes) -> Self {
        Self { levels: vec![Level::new(descriptor.clone(), message)] }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.levels.is_empty()
    }

    /// The next part of the text, which counts as an unread response of `client`.
    pub(super) fn next_piece(&mut self, client: &Weak<Activity>, memory: &Arc<Memory>) -> Bytes {
        let mut text = Vec::with_capacity(capacity(self.rest_bytes().min(PIECE_BYTES)));
        self.write_piece(&mut text);
        until_received(text, client, memory)
    }

    /// The whole text between `before` and `after`, which counts as an unread response of `client`. It
    /// does not wait for memory: it replaces the message, which has waited.
    pub(super) async fn whole(
        mut self,
        before: &str,
        after: &str,
        client: &Weak<Activity>,
        memory: &Arc<Memory>,
    ) -> Bytes {
        let mut text = Vec::with_capacity(capacity(self.rest_bytes()));
        text.extend_from_slice(before.as_bytes());
        loop {
            self.write_piece(&mut text);
            if self.is_complete() {
                text.extend_from_slice(after.as_bytes());
                return until_received(text, client, memory);
            }
            let _held = Held::without_limit(memory, text.len());
            tokio::task::yield_now().await;
        }
    }

    fn rest_bytes(&self) -> usize {
        self.levels.iter().map(|level| level.rest.len()).sum()
    }

    fn write_piece(&mut self, text: &mut Vec<u8>) {
        let enough = text.len() + 4 * PIECE_BYTES;
        while text.len() < enough
            && let Some(level) = self.levels.last_mut()
        {
            match level.write_some(text) {
                Ok(Step::Continue) => {}
                Ok(Step::Enter(inner)) => self.levels.push(inner),
                Ok(Step::Leave) => drop(self.levels.pop()),
                Err(error) => {
                    // The text stays incomplete, so the client notices it.
                    tracing::error!(%error, "a response could not be converted to JSON");
                    self.levels.clear();
                }
            }
        }
    }
}

enum Step {
    Continue,
    Enter(Level),
    Leave,
}

impl Level {
    fn new(descriptor: MessageDescriptor, rest: Bytes) -> Self {
        Self { descriptor, rest, last: None }
    }

    fn write_some(&mut self, text: &mut Vec<u8>) -> Result<Step, Failure> {
        if self.last.is_none() && self.rest.len() <= PIECE_BYTES {
            write_message(&self.descriptor, std::mem::take(&mut self.rest), text)?;
            return Ok(Step::Leave);
        }
        if self.rest.is_empty() {
            self.end_list(text);
            text.push(b'}');
            return Ok(Step::Leave);
        }
        let (number, mut length) = first_field(&self.rest)?;
        let field = self.descriptor.get_field(number).ok_or("unknown field")?;
        self.begin_value(&field, text);
        match field.kind() {
            Kind::Message(inner) if length > PIECE_BYTES => {
                return Ok(Step::Enter(Self::new(inner, self.take_content(length)?)));
            }
            Kind::Message(inner) if inner.full_name() == "mvccpb.KeyValue" => {
                write_pair(&KeyValue::decode(self.take_content(length)?)?, text)?;
                return Ok(Step::Continue);
            }
            Kind::Bytes => {
                write_base64(&self.take_content(length)?, text)?;
                return Ok(Step::Continue);
            }
            _ => {}
        }
        // Further items of the same list.
        while length < self.rest.len() {
            let (next, more) = first_field(&self.rest[length..])?;
            if next != number || length + more > PIECE_BYTES {
                break;
            }
            length += more;
        }
        // The result is `{"name":value}` or `{"name":[values]}`; only the values are kept.
        let start = text.len();
        let list = usize::from(field.is_list());
        write_message(&self.descriptor, self.rest.split_to(length), text)?;
        text.truncate(text.len() - 1 - list);
        let name_end = start + r#"{"":"#.len() + field.name().len() + list;
        text.drain(start..name_end.min(text.len()));
        Ok(Step::Continue)
    }

    /// Removes the first field, which has this length, and returns it without its key and length.
    fn take_content(&mut self, length: usize) -> Result<Bytes, Failure> {
        let mut content = self.rest.split_to(length);
        encoding::decode_key(&mut content)?;
        encoding::decode_varint(&mut content)?;
        Ok(content)
    }

    fn begin_value(&mut self, field: &FieldDescriptor, text: &mut Vec<u8>) {
        if self.last.as_ref() == Some(field) {
            return text.push(b',');
        }
        self.end_list(text);
        let before = if self.last.is_some() { "," } else { "{" };
        let list = if field.is_list() { "[" } else { "" };
        text.extend_from_slice(format!("{before}\"{}\":{list}", field.name()).as_bytes());
        self.last = Some(field.clone());
    }

    fn end_list(&self, text: &mut Vec<u8>) {
        if self.last.as_ref().is_some_and(FieldDescriptor::is_list) {
            text.push(b']');
        }
    }
}

/// The number of the first field, and its length with its key.
fn first_field(fields: &[u8]) -> Result<(u32, usize), Failure> {
    let mut rest = fields;
    let (number, wire_type) = encoding::decode_key(&mut rest)?;
    encoding::skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
    Ok((number, fields.len() - rest.remaining()))
}

fn write_message(
    descriptor: &MessageDescriptor,
    fields: Bytes,
    text: &mut Vec<u8>,
) -> Result<(), Failure> {
    let message = DynamicMessage::decode(descriptor.clone(), fields)?;
    Ok(message.serialize_with_options(&mut serde_json::Serializer::new(text), &OPTIONS)?)
}

/// As the library does it: in the order of the fields, without empty ones, and with numbers as strings.
fn write_pair(pair: &KeyValue, text: &mut Vec<u8>) -> Result<(), Failure> {
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
    let bytes = |text: &mut Vec<u8>, name: &str, bytes: &[u8]| -> Result<(), Failure> {
        if !bytes.is_empty() {
            write!(text, "\"{name}\":")?;
            write_base64(bytes, text)?;
            text.push(b',');
        }
        Ok(())
    };
    let number = |text: &mut Vec<u8>, name: &str, number: i64| match number {
        0 => Ok(()),
        _ => write!(text, "\"{name}\":\"{number}\","),
    };
    text.push(b'{');
    bytes(text, "key", key)?;
    number(text, "create_revision", *create_revision)?;
    number(text, "mod_revision", *mod_revision)?;
    number(text, "version", *version)?;
    bytes(text, "value", value)?;
    number(text, "lease", *lease)?;
    text.pop_if(|last| *last == b',');
    text.push(b'}');
    Ok(())
}

fn write_base64(bytes: &[u8], text: &mut Vec<u8>) -> Result<(), Failure> {
    text.push(b'"');
    let start = text.len();
    text.resize(start + bytes.len().div_ceil(3) * 4, 0);
    BASE64_STANDARD.encode_slice(bytes, &mut text[start..])?;
    text.push(b'"');
    Ok(())
}

/// Enough for the JSON of most messages with this size.
fn capacity(protobuf_bytes: usize) -> usize {
    protobuf_bytes / 2 * 3 + 256
}

fn until_received(text: Vec<u8>, client: &Weak<Activity>, memory: &Arc<Memory>) -> Bytes {
    if text.len() <= memory::SMALL_BYTES_MAX {
        return text.into();
    }
    let text = Held::without_limit(memory, text.len()).attach_to(text.into());
    memory.unread.until_received(text, Recipient::from(client))
}

/// An error as `google.rpc.Status`.
pub(super) fn error(status: &Status) -> String {
    let message = serde_json::Value::from(status.message.as_str());
    format!(r#"{{"code":{},"message":{message}}}"#, status.code as i32)
}

/// The last line of a stream that fails.
pub(super) fn error_line(status: &Status) -> Bytes {
    format!("{{\"error\":{}}}\n", error(status)).into()
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use api::etcdserverpb::response_op::Response;
    use prost::Message;

    use super::super::routes::route;
    use super::*;

    /// Converts the message in pieces, and compares their text with that of the library alone.
    fn pieces(path: &str, message: &impl Message) -> Vec<Vec<u8>> {
        let descriptor = &route(path).response;
        let message = Bytes::from(message.encode_to_vec());
        let mut expected = Vec::new();
        write_message(descriptor, message.clone(), &mut expected).unwrap();
        let mut json = Json::new(descriptor, message);
        let mut pieces = Vec::new();
        while !json.is_complete() {
            pieces.push(Vec::new());
            json.write_piece(pieces.last_mut().unwrap());
        }
        assert!(pieces.concat() == expected, "the texts differ");
        pieces
    }

    fn range(keys: usize, value_bytes: usize) -> pb::RangeResponse {
        let pair = |number: usize| KeyValue {
            key: number.to_string().into(),
            value: vec![0xff; value_bytes].into(),
            version: 1,
            ..Default::default()
        };
        pb::RangeResponse {
            header: Some(pb::ResponseHeader::default()),
            kvs: (0..keys).map(pair).collect(),
            more: true,
            count: keys as i64,
        }
    }

    #[test]
    fn numbers_are_strings_and_zeros_are_omitted() {
        let expected = r#"{"header":{},"kvs":[{"key":"MA==","version":"1","value":"/w=="}],"more":true,"count":"1"}"#;
        assert_eq!(pieces("/v3/kv/range", &range(1, 1)), [expected.as_bytes()]);
    }

    #[test]
    fn long_lists_are_converted_in_small_pieces_at_any_depth() {
        let txn = |responses: Vec<Response>| pb::TxnResponse {
            header: None,
            succeeded: true,
            responses: responses
                .into_iter()
                .map(Some)
                .map(|response| pb::ResponseOp { response })
                .collect(),
        };
        let ranges = [(0, 0), (9000, 1), (3, PIECE_BYTES), (1, 1), (40, 1000)];
        let ranges = ranges.map(|(keys, bytes)| Response::ResponseRange(range(keys, bytes)));
        let nested = txn(vec![Response::ResponseTxn(txn(ranges.into()))]);
        let lease = pb::LeaseTimeToLiveResponse {
            ttl: -1,
            keys: vec![Bytes::from_static(b"a key of a lease"); 20_000],
            ..Default::default()
        };
        for pieces in [pieces("/v3/kv/txn", &nested), pieces("/v3/lease/timetolive", &lease)] {
            assert!(pieces.len() > 3);
            assert!(pieces.iter().all(|piece| piece.len() < 8 * PIECE_BYTES));
        }
    }

    #[test]
    fn pairs_with_any_fields_and_blobs_have_the_text_of_the_library() {
        let pair = |number: i64| {
            let field = |bit: u32| if number >> bit & 1 == 1 { number - 500 } else { 0 };
            KeyValue {
                key: vec![0xfb; field(0).unsigned_abs() as usize % 5].into(),
                create_revision: field(1),
                mod_revision: field(2),
                version: field(3),
                value: vec![0xff; field(4).unsigned_abs() as usize].into(),
                lease: field(5) << 50,
            }
        };
        let kvs = (0..1000).map(pair).collect();
        assert!(pieces("/v3/kv/range", &pb::RangeResponse { kvs, ..Default::default() }).len() > 1);
        let blob = vec![0xfe; 2 * PIECE_BYTES].into();
        let snapshot = pb::SnapshotResponse { blob, remaining_bytes: 7, ..Default::default() };
        assert_eq!(pieces("/v3/maintenance/snapshot", &snapshot).len(), 1);
    }

    #[test]
    fn the_text_of_an_error_is_escaped() {
        let line = error_line(&Status::new(api::Code::NotFound, "\"a\"\n"));
        assert_eq!(line, concat!(r#"{"error":{"code":5,"message":"\"a\"\n"}}"#, "\n"));
    }
}
