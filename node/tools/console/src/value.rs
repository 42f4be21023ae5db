//! Describes one revision of a key for the page.

use std::fmt::Write as _;

use api::mvccpb::KeyValue;
use readable::{escape, escape_except};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use usage::wire::field;

use crate::{difference, fields};

/// The rest of a longer text is shown on request.
const SHOWN_BYTES_MAX: usize = 64 << 10;

/// Deep nesting makes indented JSON or a tree many times larger than the value. Beyond this size,
/// the value is only offered as text and as hex.
const INDENTED_BYTES_MAX: usize = 8 << 20;

/// From the most readable to the most exact.
const FORMATS: [&str; 4] = ["json", "fields", "text", "hex"];

/// How a value is shown.
#[derive(Default)]
pub(crate) struct View {
    /// One of [`FORMATS`]. Otherwise, or if it does not fit the value, the first that fits is used.
    pub format: String,
    pub is_whole: bool,
    /// Without it, the value of a Secret does not leave the console.
    pub reveals: bool,
}

/// A value, and its difference from `base`: from the older of the two to the newer one.
pub(crate) fn describe(pair: &KeyValue, base: Option<&KeyValue>, view: &View) -> Value {
    let object = kubernetes(&pair.value);
    // The key also identifies a Secret that is encrypted at rest.
    let is_secret = object["kind"] == "Secret"
        || base.is_some_and(|base| kubernetes(&base.value)["kind"] == "Secret")
        || pair.key.starts_with(b"secrets/")
        || pair.key.windows(9).any(|part| part == b"/secrets/");
    let mut value = json!({
        "revision": pair.mod_revision,
        "version": pair.version,
        "bytes": pair.value.len(),
        "object": object,
        "hidden": is_secret && !view.reveals,
    });
    if is_secret && !view.reveals {
        return value;
    }
    let fits =
        |format: &&str| matches!(*format, "text" | "hex") || text(&pair.value, format).is_some();
    let formats: Vec<&str> = FORMATS.into_iter().filter(fits).collect();
    let chosen = formats.iter().position(|format| *format == view.format).unwrap_or(0);
    let whole = text(&pair.value, formats[chosen]).unwrap_or_default();
    let end = if view.is_whole { whole.len() } else { whole.floor_char_boundary(SHOWN_BYTES_MAX) };
    value["formats"] = json!(formats);
    value["format"] = formats[chosen].into();
    value["text"] = whole[..end].into();
    value["cut"] = (end < whole.len()).into();
    if let Some(base) = base {
        let is_older = base.mod_revision <= pair.mod_revision;
        let [old, new] = if is_older { [base, pair] } else { [pair, base] };
        value["difference"] = compare(old, new, &formats[chosen..]);
    }
    value
}

/// The difference in the first format that fits both values and in which they differ. Indented JSON, for
/// example, hides a change of white space; hex hides nothing.
fn compare(old: &KeyValue, new: &KeyValue, formats: &[&str]) -> Value {
    let differing = formats.iter().find_map(|format| {
        let texts = (text(&old.value, format)?, text(&new.value, format)?);
        (texts.0 != texts.1).then_some((format, texts))
    });
    let mut difference = json!({ "rows": [] });
    if let Some((format, (old, new))) = differing {
        difference = difference::between(&old, &new);
        difference["format"] = (*format).into();
    }
    difference["from"] = old.mod_revision.into();
    difference["to"] = new.mod_revision.into();
    difference
}

/// The whole value in a format; `None` if that does not fit.
fn text(value: &[u8], format: &str) -> Option<String> {
    let escaped = |bytes: &[u8]| escape_except(bytes, &['\n', '\t', '\\']);
    match format {
        "json" => {
            serde_json::from_slice::<IgnoredAny>(value).ok()?;
            Some(escaped(&indented(value)?))
        }
        "fields" => {
            let (tree, is_cut) = fields::tree(value, INDENTED_BYTES_MAX)?;
            (!is_cut).then_some(tree)
        }
        "hex" => Some(hex(value)),
        _ => Some(escaped(value)),
    }
}

/// The kind and the name of an object in protobuf or JSON; null for another value.
fn kubernetes(value: &[u8]) -> Value {
    let parsed = serde_json::from_slice::<Value>(value).ok();
    let [kind, name, namespace] = match (value.strip_prefix(b"k8s\0"), &parsed) {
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
fn indented(json: &[u8]) -> Option<Vec<u8>> {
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
        if text.len() > INDENTED_BYTES_MAX {
            return None;
        }
    }
    Some(text)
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
            let shown = describe(&pair, Some(&KeyValue::default()), &View::default());
            assert_eq!(shown.to_string().contains("hunter2"), !is_hidden, "{key}");
            let revealed = describe(&pair, None, &View { reveals: true, ..View::default() });
            assert_eq!(revealed["text"], "1: \"hunter2\"\n");
        }
    }

    fn pair(value: &[u8], mod_revision: i64) -> KeyValue {
        KeyValue { value: value.to_vec().into(), mod_revision, ..Default::default() }
    }

    #[test]
    fn a_difference_does_not_show_a_secret_that_was_overwritten() {
        let secret = pair(br#"{"apiVersion":"v1","kind":"Secret","data":"hunter2"}"#, 2);
        let shown = describe(&pair(b"{}", 3), Some(&secret), &View::default());
        assert!(!shown.to_string().contains("hunter2"), "{shown}");
    }

    #[test]
    fn values_that_differ_have_a_difference_even_if_their_format_hides_it() {
        for (old, new, format) in [
            (&br#"{"a":1}"#[..], &br#"{"a":2}"#[..], json!("json")),
            (br#"{"a":1}"#, br#"{"a": 1}"#, json!("text")),
            (b"plain", b"{}", json!("text")),
            (br"\xff", b"\xff", json!("hex")),
            (b"same", b"same", Value::Null),
        ] {
            let shown = describe(&pair(new, 3), Some(&pair(old, 2)), &View::default());
            assert_eq!(shown["difference"]["format"], format, "{shown}");
            assert_eq!(shown["difference"]["rows"] == json!([]), old == new, "{shown}");
        }
    }

    #[test]
    fn deeply_nested_json_is_shown_as_text() {
        let nested = ["[".repeat(100_000), "]".repeat(100_000)].concat();
        let shown = describe(&pair(nested.as_bytes(), 2), None, &View::default());
        assert_eq!(shown["formats"], json!(["text", "hex"]));
    }

    #[test]
    fn json_is_indented_and_otherwise_unchanged() {
        let usual = r#" {"a":[1,{},[]],"b":{"c":"\\\" {,:\\"}}"#;
        let parsed: Value = serde_json::from_str(usual).expect("JSON");
        assert_eq!(indented(usual.as_bytes()).unwrap(), format!("{parsed:#}").as_bytes());
        assert_eq!(
            indented(br#"{"b":12345678901234567890123,"b":1.10}"#).unwrap(),
            b"{\n  \"b\": 12345678901234567890123,\n  \"b\": 1.10\n}"
        );
    }
}
