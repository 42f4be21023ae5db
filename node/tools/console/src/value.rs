//! Describes one revision of a key for the page.

use std::fmt::Write as _;

use api::mvccpb::KeyValue;
use readable::{escape, escape_except};
use serde_json::{Value, json};
use usage::wire::field;

use crate::fields;

/// The rest of a larger value is not shown.
const SHOWN_BYTES_MAX: usize = 64 << 10;

/// The same for its tree of fields, which is longer than the value.
const TREE_BYTES_MAX: usize = 4 * SHOWN_BYTES_MAX;

/// The value of a Secret does not leave the console unless `reveal` is set.
pub(crate) fn describe(pair: &KeyValue, reveal: bool) -> Value {
    let parsed = serde_json::from_slice::<Value>(&pair.value).ok();
    let object = kubernetes(&pair.value, parsed.as_ref());
    // The key also identifies a Secret that is encrypted at rest.
    let is_secret = object["kind"] == "Secret"
        || pair.key.starts_with(b"secrets/")
        || pair.key.windows(9).any(|part| part == b"/secrets/");
    let mut value = json!({
        "revision": pair.mod_revision,
        "version": pair.version,
        "bytes": pair.value.len(),
        "object": object,
        "hidden": is_secret && !reveal,
    });
    if !is_secret || reveal {
        let shown = &pair.value[..pair.value.len().min(SHOWN_BYTES_MAX)];
        let text = |bytes| escape_except(bytes, &['\n', '\t', '\\']);
        let (tree, is_tree_cut) = fields::tree(&pair.value, TREE_BYTES_MAX).unzip();
        value["cut"] = (shown.len() < pair.value.len() || is_tree_cut == Some(true)).into();
        value["fields"] = tree.into();
        value["text"] = text(shown).into();
        value["hex"] = hex(shown).into();
        let parsed = parsed.filter(|_| shown.len() == pair.value.len());
        // Deep nesting makes the indentation many times larger than the value.
        let pretty = parsed.map(|_| indented(&pair.value));
        let pretty = pretty.filter(|text| text.len() <= TREE_BYTES_MAX);
        value["json"] = pretty.as_deref().map(text).into();
    }
    value
}

/// The kind and the name of an object in protobuf or JSON; null for another value.
fn kubernetes(value: &[u8], parsed: Option<&Value>) -> Value {
    let [kind, name, namespace] = match (value.strip_prefix(b"k8s\0"), parsed) {
        // `runtime.Unknown` has the type and the object, whose first field is its metadata.
        (Some(unknown), _) => {
            [&[1, 2][..], &[2, 1, 1], &[2, 1, 3]].map(|bytes| field(unknown, bytes))
        }
        (None, Some(object)) if object["apiVersion"].is_string() => {
            ["/kind", "/metadata/name", "/metadata/namespace"]
                .map(|path| Some(object.pointer(path)?.as_str()?.as_bytes()))
        }
        _ => return Value::Null,
    }
    .map(|part| part.map(escape));
    kind.map_or(Value::Null, |kind| json!({ "kind": kind, "name": name, "namespace": namespace }))
}

/// Indents valid JSON. Printing it again would round numbers, sort fields and drop duplicates.
fn indented(json: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;
    let mut previous = 0;
    for &byte in json {
        if in_string {
            in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            let has_opened = b"{[".contains(&previous);
            let closes = b"}]".contains(&byte);
            depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));
            if has_opened != closes || previous == b',' {
                text.push(b'\n');
                text.resize(text.len() + 2 * depth, b' ');
            } else if previous == b':' {
                text.push(b' ');
            }
            in_string = byte == b'"';
            previous = byte;
        }
        text.push(byte);
    }
    text
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (number, line) in bytes.chunks(16).enumerate() {
        let _ = write!(text, "{:04x} ", number * 16);
        for byte in line {
            let _ = write!(text, " {byte:02x}");
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_in_a_folder_of_secrets_is_hidden_in_every_form() {
        for (key, is_hidden) in
            [("secrets/a", true), ("/b/secrets/a", true), ("nosecrets/a", false)]
        {
            let pair =
                KeyValue { key: key.into(), value: "\n\x07hunter2".into(), ..Default::default() };
            assert_eq!(describe(&pair, false).to_string().contains("hunter2"), !is_hidden, "{key}");
            assert_eq!(describe(&pair, true)["fields"], "1: \"hunter2\"\n");
        }
    }

    #[test]
    fn json_is_indented_and_otherwise_unchanged() {
        let usual = r#" {"a":[1,{},[]],"b":{"c":"\\\" {,:\\"}}"#;
        let parsed: Value = serde_json::from_str(usual).expect("JSON");
        assert_eq!(indented(usual.as_bytes()), format!("{parsed:#}").as_bytes());
        assert_eq!(
            indented(br#"{"b":12345678901234567890123,"b":1.10}"#),
            b"{\n  \"b\": 12345678901234567890123,\n  \"b\": 1.10\n}"
        );
    }
}
