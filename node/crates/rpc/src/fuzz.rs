//! Fuzzes the way of a request through the gateway, from bytes to protobuf.

use ::fuzz::{mutate, pick};
use bytes::Bytes;

use crate::limits::intake::Intake;
use crate::transport::gateway::from_json::to_protobuf;
use crate::transport::gateway::routes::route;
use crate::transport::gateway::split::Splitter;

const REQUESTS: [(&str, &str); 3] = [
    ("/v3/kv/put", r#"{"key":"YQ==","value":"\/\/4\r\n","lease":"1e2","x":["}\"\\",{}]} {}"#),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"target":"MOD","modRevision":5}],"success":[{"request_txn":{"failure":[{"request_range":{"key":"YQ"}}]}}]}"#,
    ),
    (
        "/v3/watch",
        r#"{"create_request":{"key":"YQ==","filters":[0,"NODELETE"]}}{"progress_request":{}}"#,
    ),
];

/// The first object, if the text arrives in parts of this size.
fn first_object(text: &[u8], part_bytes: usize, intake: &Intake) -> Option<Bytes> {
    let mut splitter = Splitter::new(4096, 4096);
    for part in text.chunks(part_bytes) {
        if let Some(object) = splitter.take(&mut Bytes::copy_from_slice(part), intake).ok()? {
            return Some(object.text);
        }
    }
    None
}

#[test]
fn an_object_ends_where_a_parser_ends_it() {
    let intake = Intake::for_test();
    ::fuzz::run("JSON", 5000, |rng| {
        let (path, text) = *pick(rng, &REQUESTS);
        let mut text = text.as_bytes().to_vec();
        mutate(rng, &mut text);
        text.truncate(4096);
        let object = first_object(&text, *pick(rng, &[1, 2, 7, 4096]), &intake);
        let mut values = serde_json::Deserializer::from_slice(&text).into_iter();
        // The splitter allows fewer levels than the parser.
        if let Some(Ok(serde_json::Value::Object(_))) = values.next()
            && values.byte_offset() < 240
        {
            let expected = text[..values.byte_offset()].trim_ascii_start();
            assert_eq!(object.as_deref(), Some(expected));
        }
        object.is_some_and(|object| to_protobuf(&route(path).request, &object).is_ok())
    });
}
