//! Converts a request from JSON to protobuf.
//!
//! `prost-reflect` implements the mapping. This module adds the rules in which Go's `protojson`
//! differs: [`Strict`] rejects what only the former accepts, and [`respell`] rewrites what only the
//! latter accepts.

use std::borrow::Cow;
use std::fmt;

use api::Code;
use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::spelling;
use super::split::{Object, Rejected};
use crate::limits::intake::Intake;
use crate::limits::memory::Held;
use crate::status::Status;

/// A parsed value takes at most this much memory, in addition to its text.
const VALUE_BYTES: usize = 1024;

/// A request that needs more memory while it is converted is counted, and is converted on another
/// thread. One of this size takes less than a millisecond.
const INLINE_BYTES_MAX: usize = 512 * 1024;

/// An error quotes the value that it rejects; it is cut to this length.
const ERROR_CHARS_MAX: usize = 300;

const OPTIONS: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);

/// Converts a request without delaying other clients.
pub(super) async fn convert(
    descriptor: &'static MessageDescriptor,
    object: Object,
    intake: &Intake,
) -> Result<Bytes, Rejected> {
    let bytes = 2 * object.text.len() + object.values * VALUE_BYTES;
    if bytes <= INLINE_BYTES_MAX {
        return to_protobuf(descriptor, &object.text).map_err(Rejected::Invalid);
    }
    let permit = intake.conversions.clone().acquire_owned().await;
    let mut held = Held::default();
    held.grow_to(&intake.memory, bytes)?;
    let converted = tokio::task::spawn_blocking(move || {
        let _until_converted = (permit, held);
        to_protobuf(descriptor, &object.text)
    });
    let converted = converted.await.map_err(|_| Status::from(api::Error::Stopped))?;
    converted.map_err(Rejected::Invalid)
}

/// Converts one object that is within the limits of [`super::split`].
pub(crate) fn to_protobuf(descriptor: &MessageDescriptor, json: &[u8]) -> Result<Bytes, Status> {
    let invalid = |error: &dyn fmt::Display| {
        let cause: String = error.to_string().chars().take(ERROR_CHARS_MAX).collect();
        let name = descriptor.name();
        let text = format!("quorate: the request is not a valid {name} in JSON: {cause}");
        Status::new(Code::InvalidArgument, text)
    };
    let json = std::str::from_utf8(json).map_err(|error| invalid(&error))?;
    let message = parse(descriptor, json).map_err(|error| invalid(&error))?;
    Ok(message.encode_to_vec().into())
}

fn parse(descriptor: &MessageDescriptor, json: &str) -> serde_json::Result<DynamicMessage> {
    let json = &*spelling::with_exact_numbers(json);
    let parser = || serde_json::Deserializer::from_str(json);
    let kind = Kind::Message(descriptor.clone());
    Strict(Some(&kind)).deserialize(&mut parser())?;
    DynamicMessage::deserialize_with_options(descriptor.clone(), &mut parser(), &OPTIONS).or_else(
        |error| {
            let mut value = serde_json::from_str(json)?;
            respell(&kind, &mut value);
            // Only the first error has a position.
            DynamicMessage::deserialize_with_options(descriptor.clone(), value, &OPTIONS)
                .map_err(|_| error)
        },
    )
}

fn field(message: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))
}

/// Rewrites values that only `protojson` accepts: base64 with line breaks, as the program `base64`
/// writes it, and a fraction or an exponent in a quoted integer.
fn respell(kind: &Kind, value: &mut Value) {
    match (kind, &mut *value) {
        (_, Value::Array(items)) => items.iter_mut().for_each(|item| respell(kind, item)),
        (Kind::Message(message), Value::Object(members)) => {
            for (name, value) in members {
                if let Some(field) = field(message, name) {
                    respell(&field.kind(), value);
                }
            }
        }
        (Kind::Bytes, Value::String(text)) => text.retain(|char| !matches!(char, '\r' | '\n')),
        (Kind::Int64 | Kind::Uint64, Value::String(text)) => {
            *text = spelling::quoted_integer(text).unwrap_or_default();
        }
        _ => {}
    }
}

/// Visits the value of a field of this kind, or of an unknown field. Fails if a message has a field
/// twice, by either of its names, and at a string that `protojson` rejects.
#[derive(Clone, Copy)]
struct Strict<'a>(Option<&'a Kind>);

impl<'de> DeserializeSeed<'de> for Strict<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Strict<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        match self.0 {
            Some(Kind::Int64 | Kind::Uint64) if spelling::quoted_integer(text).is_none() => {
                Err(E::invalid_value(de::Unexpected::Str(text), &"an integer"))
            }
            Some(Kind::Bytes) if !spelling::has_valid_padding(text) => Err(E::custom(
                "invalid base64: expected complete padding or none, and no line breaks",
            )),
            _ => Ok(()),
        }
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        #[derive(serde::Deserialize)]
        struct Name<'a>(#[serde(borrow)] Cow<'a, str>);
        // One bit for each field; the highest number in a request is 64.
        let mut seen = 0_u128;
        while let Some(Name(name)) = members.next_key()? {
            let field = self.0.and_then(Kind::as_message).and_then(|known| field(known, &name));
            let bit = field.as_ref().and_then(|field| 1_u128.checked_shl(field.number()));
            if bit.is_some_and(|bit| seen & bit != 0) {
                return Err(de::Error::custom(format!("duplicate field {name:?}")));
            }
            seen |= bit.unwrap_or(0);
            members.next_value_seed(Strict(field.map(|field| field.kind()).as_ref()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;

    use super::super::routes::route;
    use super::*;

    fn range(json: &str) -> Result<pb::RangeRequest, Status> {
        let protobuf = to_protobuf(&route("/v3/kv/range").request, json.as_bytes())?;
        Ok(pb::RangeRequest::decode(protobuf).unwrap())
    }

    #[test]
    fn all_spellings_give_the_same_request() {
        let expected = pb::RangeRequest {
            range_end: Bytes::from_static(b"\xff\xfe"),
            limit: 100,
            sort_order: 2,
            ..Default::default()
        };
        for json in [
            r#"{"range_end":"//4=","limit":"100","sort_order":"DESCEND"}"#,
            r#"{"rangeEnd":"__4","limit":100,"sortOrder":2,"key":null}"#,
            r#"{"range_end":"\/\/\n4\n","limit":"1e2","sort_order":2.0}"#,
            r#"{"range_end":"//4=","limit":1e2,"sort_order":2,"sort_target":"?","x":[{}],"x":1}"#,
        ] {
            assert_eq!(range(json).as_ref(), Ok(&expected), "{json}");
        }
    }

    #[test]
    fn an_error_names_its_cause_and_is_short() {
        let long = format!(r#"{{"keys_only":"{}"}}"#, "é".repeat(10_000));
        for (json, cause) in [
            (r#"{"key":"!"}"#, "invalid base64"),
            (r#"{"limit":1.5}"#, "expected integer"),
            (r#"{"range_end":null,"rangeEnd":""}"#, "duplicate field"),
            (r#"{"key":""]"#, "line 1 column 10"),
            (&long, "invalid type"),
        ] {
            let error = range(json).unwrap_err();
            assert!(error.message.contains(cause), "{error:?}");
            assert!(error.message.len() < 1000);
        }
    }

    #[test]
    fn a_field_is_unique_within_each_message() {
        let txn = |json: &str| to_protobuf(&route("/v3/kv/txn").request, json.as_bytes());
        assert!(txn(r#"{"compare":[{"range_end":""},{"range_end":""}]}"#).is_ok());
        assert!(txn(r#"{"compare":[{"range_end":"","range_end":""}]}"#).is_err());
    }
}
