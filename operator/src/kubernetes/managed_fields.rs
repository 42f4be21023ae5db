//! Removes `metadata.managedFields` from the responses of the API server before they are parsed.
//!
//! The operator does not use them, and they are the larger half of many objects. Every user who may
//! change an object can also write times into them, and nest them so deeply, that no parser here
//! accepts even the object's metadata.

use bytes::Bytes;
use http::Response;
use http_body_util::BodyExt as _;
use kube::client::{ClientBuilder, DynBody};
use kube::{Client, Config};
use tower::util::MapResponseLayer;

/// The API server writes JSON without spaces.
const START: &[u8] = br#""managedFields":["#;

/// A client in whose responses every list of managed fields is `null`.
///
/// # Errors
/// The configuration cannot be used.
pub(crate) fn client_without_them(config: Config) -> kube::Result<Client> {
    let layer = MapResponseLayer::new(|response: Response<Box<DynBody>>| {
        let mut filter = Filter::default();
        response.map(move |body| {
            body.map_frame(move |frame| frame.map_data(|chunk| filter.pass(&chunk)))
        })
    });
    Ok(ClientBuilder::try_from(config)?.with_layer(&layer).build())
}

/// The position in a stream of JSON, whose chunks may end anywhere.
#[derive(Default)]
struct Filter {
    in_string: bool,
    escaped: bool,
    /// how much of [`START`] the last bytes were
    matched: usize,
    /// open brackets of the list that is being removed
    depth: usize,
}

impl Filter {
    fn pass(&mut self, chunk: &[u8]) -> Bytes {
        let mut kept = Vec::with_capacity(chunk.len());
        for &byte in chunk {
            let is_structure = !self.in_string;
            if self.escaped {
                self.escaped = false;
            } else if byte == b'"' {
                self.in_string = !self.in_string;
            } else {
                self.escaped = byte == b'\\';
            }
            if self.depth > 0 {
                match byte {
                    b'[' if is_structure => self.depth += 1,
                    b']' if is_structure => self.depth -= 1,
                    _ => {}
                }
                continue;
            }
            let continues = byte == START[self.matched] && (self.matched > 0 || is_structure);
            self.matched = if continues { self.matched + 1 } else { 0 };
            if self.matched == START.len() {
                self.matched = 0;
                self.depth = 1;
                kept.extend_from_slice(b"null");
            } else {
                kept.push(byte);
            }
        }
        kept.into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_managed_fields_are_removed_wherever_a_chunk_ends() {
        let object = |fields| {
            let annotations = json!({"managedFields": "[", "copy": r#"{"managedFields":[1]}\"#});
            let metadata =
                json!({"annotations": annotations, "managedFields": fields, "name": "a"});
            let object =
                json!({"metadata": metadata, "x\"managedFields": [1], "": ["managedFields"]});
            format!("{object}\n{object}\n")
        };
        let input = object(json!([{"fieldsV1": {"k:[\"]]": {"\\": [[], "]"]}}}, {}]));
        for size in 1..=input.len() {
            let mut filter = Filter::default();
            let chunks = input.as_bytes().chunks(size);
            let output: Vec<u8> = chunks.flat_map(|chunk| filter.pass(chunk)).collect();
            assert_eq!(String::from_utf8(output), Ok(object(json!(null))), "{size}");
        }
    }
}
