//! Shows protobuf as a tree of fields, without a schema, like `protoc --decode_raw`.
//!
//! The encoding does not distinguish strings from messages: bytes that read as text are a string, and
//! others are a message if they parse as one.

use std::fmt::Write as _;

use readable::escape;
use usage::wire::{Field, fields};

/// Deeper messages are shown as bytes. The limit bounds the stack and the indentation.
const DEPTH_MAX: usize = 24;

/// The fields that all objects of Kubernetes have, by their paths: `runtime.Unknown` and `ObjectMeta`.
const KUBERNETES_NAMES: [(&[u32], &str); 17] = [
    (&[1], "typeMeta"),
    (&[1, 1], "apiVersion"),
    (&[1, 2], "kind"),
    (&[2], "object"),
    (&[2, 1], "metadata"),
    (&[2, 1, 1], "name"),
    (&[2, 1, 2], "generateName"),
    (&[2, 1, 3], "namespace"),
    (&[2, 1, 5], "uid"),
    (&[2, 1, 7], "generation"),
    (&[2, 1, 8], "creationTimestamp"),
    (&[2, 1, 9], "deletionTimestamp"),
    (&[2, 1, 11], "labels"),
    (&[2, 1, 12], "annotations"),
    (&[2, 1, 13], "ownerReferences"),
    (&[2, 1, 14], "finalizers"),
    (&[2, 1, 17], "managedFields"),
];

/// The tree of a value, and whether it was cut near `bytes_max`; `None` if the value is not protobuf.
pub(crate) fn tree(value: &[u8], bytes_max: usize) -> Option<(String, bool)> {
    let (message, names) = match value.strip_prefix(b"k8s\0") {
        Some(object) => (object, &KUBERNETES_NAMES[..]),
        // Lines of text can be valid protobuf by chance.
        None if is_text(value, &['\n', '\r', '\t']) && !value.starts_with(b"\n") => return None,
        None => (value, &[][..]),
    };
    let mut tree = Tree { text: String::new(), path: Vec::new(), names, bytes_max, is_cut: false };
    tree.write(fields(message)?);
    Some((tree.text, tree.is_cut))
}

struct Tree {
    text: String,
    path: Vec<u32>,
    names: &'static [(&'static [u32], &'static str)],
    bytes_max: usize,
    is_cut: bool,
}

impl Tree {
    fn write(&mut self, message: Vec<(u32, Field<'_>)>) {
        let indent = "  ".repeat(self.path.len());
        for (number, field) in message {
            if self.text.len() >= self.bytes_max {
                self.is_cut = true;
                return;
            }
            self.path.push(number);
            let _ = write!(self.text, "{indent}{number}");
            if let Some((_, name)) = self.names.iter().find(|(path, _)| *path == self.path) {
                let _ = write!(self.text, " {name}");
            }
            let _ = match field {
                // Negative numbers are more common than those above 2^63.
                Field::Varint(value) => writeln!(self.text, ": {}", value as i64),
                Field::Fixed32(value) => writeln!(self.text, ": {value:#010x}"),
                Field::Fixed64(value) => writeln!(self.text, ": {value:#018x}"),
                Field::Bytes(bytes) => self.write_bytes(bytes, &indent),
            };
            self.path.pop();
        }
    }

    fn write_bytes(&mut self, bytes: &[u8], indent: &str) -> std::fmt::Result {
        let may_nest = self.path.len() < DEPTH_MAX && !is_text(bytes, &[]);
        if let Some(message) = may_nest.then(|| fields(bytes)).flatten() {
            self.text.push_str(" {\n");
            self.write(message);
            return writeln!(self.text, "{indent}}}");
        }
        let room = self.bytes_max.saturating_sub(self.text.len());
        self.is_cut |= bytes.len() > room;
        let text = escape(&bytes[..bytes.len().min(room)]).replace('"', "\\x22");
        writeln!(self.text, ": \"{text}\"")
    }
}

/// Whether the bytes are UTF-8 without other control characters than these.
fn is_text(bytes: &[u8], controls: &[char]) -> bool {
    let is_allowed = |char: char| !char.is_control() || controls.contains(&char);
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(is_allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_of_kubernetes_is_a_tree_with_the_names_of_its_metadata() {
        let pod = b"k8s\0\x0a\x05\x12\x03Pod\x12\x17\x0a\x05\x0a\x03web\
            \x12\x0e\x08\x96\x01\x15\x01\0\0\0\x1a\x02\xff\x1b\x22\0";
        let expected = r#"1 typeMeta {
  2 kind: "Pod"
}
2 object {
  1 metadata {
    1 name: "web"
  }
  2 {
    1: 150
    2: 0x00000001
    3: "\xff\x1b"
    4: ""
  }
}
"#;
        assert_eq!(tree(pod, 1000), Some((expected.to_owned(), false)));
        assert!(tree(pod, 20).is_some_and(|(text, is_cut)| is_cut && text.len() < 40));
        assert_eq!(tree(&pod[..pod.len() - 1], 1000), None);
    }

    #[test]
    fn text_is_not_protobuf_and_the_depth_is_bounded() {
        assert_eq!(tree(b"hi", 1000), None);
        assert_eq!(tree(b"", 1000), None);
        let nest = |inner: Vec<u8>, _| [&[0x0a, inner.len() as u8][..], &inner].concat();
        let (text, _) = tree(&(0..60).fold(Vec::new(), nest), 100_000).unwrap();
        assert_eq!(text.matches('{').count(), DEPTH_MAX - 1);
    }
}
