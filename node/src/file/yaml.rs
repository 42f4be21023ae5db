//! A YAML document as etcd reads it: the scalars of YAML 1.1, anchors, merge keys, and only the
//! first document of a file. JSON is read as YAML.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;

use super::events::{self, Event, Kind};
use crate::flags::parse_int;

/// The memory of a document. A few aliases of aliases can stand for gigabytes; such a file is
/// rejected.
const EXPANDED_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Null,
    Scalar(Scalar),
    List(Vec<Value>),
    Mapping(Mapping),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Scalar {
    pub text: String,
    /// Quoted or tagged as a string, and so neither a number nor a merge key.
    is_string: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Mapping {
    /// Sorted by key, which is the order in which etcd applies them.
    pub entries: BTreeMap<String, Value>,
    /// The earlier values of keys that are written more than once.
    pub replaced: Vec<(String, Value)>,
}

/// Reads the first document, which is a mapping or empty.
pub(super) fn read(bytes: &[u8], warn: &mut Vec<String>) -> Result<Mapping> {
    let mut reader =
        Reader { events: events::parse(bytes).into_iter(), anchors: BTreeMap::new(), bytes: 0 };
    let document = reader.value()?;
    reader.events.next().transpose()?; // the end of the document
    if !matches!(reader.value(), Ok(None | Some(Value::Null))) {
        warn.push(
            "the configuration file continues after its first YAML document; the rest is ignored, as in etcd: remove the `---` or `...` before it"
                .to_owned(),
        );
    }
    match document {
        None | Some(Value::Null) => Ok(Mapping::default()),
        Some(Value::Mapping(mapping)) => Ok(mapping),
        Some(_) => bail!("expected lines such as `name: a`, with a space after the colon"),
    }
}

impl Scalar {
    /// The number in decimal digits, if this is one: `010` is 8, `1_000` and `1e3` are 1000.
    pub(super) fn number(&self) -> Option<String> {
        let begins = |first: char| first.is_ascii_digit() || "+-.".contains(first);
        if self.is_string || !self.text.starts_with(begins) {
            return None;
        }
        let digits = self.text.replace('_', "");
        if let Some(whole) = parse_int(&digits) {
            return Some(whole.to_string());
        }
        let float = digits.parse::<f64>().ok()?;
        float.is_finite().then(|| float.to_string())
    }

    /// The boolean, if this is a word for one.
    pub(super) fn bool(&self) -> Option<bool> {
        match self.text.to_ascii_lowercase().as_str() {
            "y" | "yes" | "on" | "true" => Some(true),
            "n" | "no" | "off" | "false" => Some(false),
            _ => None,
        }
    }
}

struct Reader {
    events: std::vec::IntoIter<Result<Event>>,
    /// The values with their sizes.
    anchors: BTreeMap<String, (Value, usize)>,
    /// The size of all values so far.
    bytes: usize,
}

impl Reader {
    /// Reads the next value; `None` at the end of a list, a mapping or the file.
    fn value(&mut self) -> Result<Option<Value>> {
        let Some(Event { kind, anchor, line }) = self.events.next().transpose()? else {
            return Ok(None);
        };
        if let Some(anchor) = &anchor {
            self.anchors.remove(anchor);
        }
        let before = self.bytes;
        self.bytes += size_of::<Value>();
        let value = match kind {
            Kind::End | Kind::DocumentEnd => return Ok(None),
            Kind::Alias(name) => {
                let (value, bytes) = self.anchors.get(&name).with_context(|| {
                    format!("line {line}: the alias *{name} has no anchor &{name} before it; put text that begins with * in quotes")
                })?;
                self.bytes += bytes;
                value.clone()
            }
            Kind::Scalar { text, tag, is_plain } => {
                self.bytes += text.len();
                scalar(text, tag.as_deref(), is_plain).with_context(|| format!("line {line}"))?
            }
            Kind::List => {
                let items = std::iter::from_fn(|| self.value().transpose());
                Value::List(items.collect::<Result<_>>()?)
            }
            Kind::Mapping => Value::Mapping(self.mapping(line)?),
        };
        if let Some(anchor) = anchor {
            let bytes = self.bytes - before;
            self.bytes += bytes;
            self.anchors.insert(anchor, (value.clone(), bytes));
        }
        ensure!(
            self.bytes <= EXPANDED_BYTES_MAX,
            "line {line}: with its aliases, the document is larger than {EXPANDED_BYTES_MAX} bytes"
        );
        Ok(Some(value))
    }

    /// As in etcd, and unlike in the standard, a merge key also replaces the keys before it.
    fn mapping(&mut self, line: u64) -> Result<Mapping> {
        let mut mapping = Mapping::default();
        let mut written = BTreeSet::new();
        while let Some(key) = self.value()? {
            let value = self.value()?.unwrap_or(Value::Null);
            let key = match key {
                Value::Scalar(key) if key.text == "<<" && !key.is_string => {
                    merge(&mut mapping, value)
                        .with_context(|| format!("the mapping in line {line}"))?;
                    continue;
                }
                Value::Scalar(key) => key.text,
                Value::Null => "null".to_owned(),
                Value::List(_) | Value::Mapping(_) => bail!(
                    "the mapping in line {line} has a list or a mapping as a key, such as {{{{ name }}}} of a template; expected the name of a setting"
                ),
            };
            let is_repeated = !written.insert(key.clone());
            let old = mapping.entries.insert(key.clone(), value);
            let old = old.filter(|_| is_repeated);
            mapping.replaced.extend(old.map(|old| (key, old)));
        }
        Ok(mapping)
    }
}

/// Adds the entries of `<<: value`. In a list of mappings, the earlier ones have precedence.
fn merge(mapping: &mut Mapping, value: Value) -> Result<()> {
    let sources = match value {
        Value::List(sources) => sources,
        source => vec![source],
    };
    for source in sources.into_iter().rev() {
        let Value::Mapping(source) = source else {
            bail!("the merge key << requires a mapping or a list of mappings");
        };
        mapping.entries.extend(source.entries);
    }
    Ok(())
}

fn scalar(text: String, tag: Option<&str>, is_plain: bool) -> Result<Value> {
    let is_string = match tag.map(|tag| tag.strip_prefix("tag:yaml.org,2002:")) {
        None => !is_plain,
        Some(Some("null" | "bool" | "int" | "float" | "merge")) => false,
        Some(Some("binary")) => {
            let bytes = base64::prelude::BASE64_STANDARD.decode(text.replace(['\r', '\n'], ""));
            let bytes = bytes.context("the value of !!binary is not base64")?;
            return scalar(String::from_utf8_lossy(&bytes).into_owned(), None, false);
        }
        Some(_) => true,
    };
    Ok(match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" if !is_string => Value::Null,
        _ => Value::Scalar(Scalar { text, is_string }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(text: &str) -> BTreeMap<String, Value> {
        let mapping = read(text.as_bytes(), &mut Vec::new());
        mapping.expect(text).entries
    }

    #[test]
    fn aliases_and_merge_keys_are_resolved_as_in_etcd() {
        for (text, expected) in [
            ("a: &a {x: 1, y: 1}\nv: {<<: *a, y: 2}", "{x: 1, y: 2}"),
            ("a: &a {x: 1, y: 1}\nv: {y: 2, <<: *a}", "{x: 1, y: 1}"),
            ("v: {<<: [{x: 1}, {x: 2, y: 2}]}", "{x: 1, y: 2}"),
            ("a: &a {<<: {x: 1}}\nv: {<<: *a, <<: {y: 2}}", "{x: 1, y: 2}"),
            ("v: {'<<': 1}", "{\"<<\": 1}"),
            ("a: &a 1\nb: &a 2\nc: &c 3\nv: *a", "2"),
            ("v: !!binary YQ==", "'a'"),
        ] {
            let expected = entries(&format!("v: {expected}"));
            assert_eq!(entries(text)["v"], expected["v"], "{text}");
        }
    }

    #[test]
    fn an_invalid_document_is_rejected_with_its_cause() {
        let mut laughs = "a0: &a0 [x, x]\n".to_owned();
        for level in 1..60 {
            laughs += &format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1);
        }
        let deep = "[".repeat(1 << 20);
        for (text, part) in [
            (laughs.as_bytes(), "with its aliases"),
            (deep.as_bytes(), "more than 100 levels"),
            (b"a: &a [*a]", "line 1: the alias *a has no anchor"),
            (b"a: {<<: 1}", "requires a mapping"),
            (b"a: {{ name }}", "of a template"),
            (b"a: 1\n\tb: 2", "line 2, column 1"),
            (b"# caf\xe9 \na: 1", "save the file as UTF-8"),
            (b"name=a", "with a space after the colon"),
        ] {
            let error = format!("{:#}", read(text, &mut Vec::new()).expect_err(part));
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn damaged_files_cause_no_panic() {
        let good = "%YAML 1.1\n---\na: &a {b: [1, \"\\u00e9\", !!str x], ? c : 'd'}\n<<: *a\ne: |\n  f\ng:\n- >-\n  h\n...\n";
        for at in 0..good.len() {
            let _ = read(&good.as_bytes()[..at], &mut Vec::new());
            for wrong in b"\0\t\n !\"#%&'*,-:>?[\\]{|}\xff" {
                let mut bytes = good.as_bytes().to_vec();
                bytes[at] = *wrong;
                let _ = read(&bytes, &mut Vec::new());
            }
        }
    }
}
