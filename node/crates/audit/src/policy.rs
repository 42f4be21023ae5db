//! The policy: which calls get a line.

use crate::subject::{Operation, Selection, Subject};

/// Words with which people switch a setting on or off.
const WORDS: &str =
    "all any everything true yes on 1 enabled none nothing null false no off 0 disabled";

/// Characters of patterns, of other forms of lists, and of a shell.
const SPECIAL: &str = "*?^$|;[]{}\"'`\u{2018}\u{2019}\u{201c}\u{201d}";

/// The prefixes whose writes and whose reads are logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub writes: Prefixes,
    pub reads: Prefixes,
}

/// Prefixes of keys. The empty one stands for all keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prefixes(Vec<Vec<u8>>);

impl Policy {
    /// Whether a call gets a line, whatever its result. In a transaction both branches count.
    pub fn selects(&self, subject: &Subject) -> bool {
        match subject.selection {
            Selection::ByKeys => subject.any_operation(&|operation| self.has(operation)),
            Selection::WithWrites => !self.writes.is_empty(),
            Selection::WithReads => !self.reads.is_empty(),
            Selection::Always | Selection::Snapshot => true,
        }
    }

    fn has(&self, operation: &Operation) -> bool {
        let Operation { verb, key, end, returns_values, .. } = operation;
        let is_read = !verb.is_write() || *returns_values;
        verb.is_write() && self.writes.overlap(key, end) || is_read && self.reads.overlap(key, end)
    }
}

impl Prefixes {
    /// Parses `all`, `none`, or prefixes with commas between them, in which `\xNN` is a byte.
    ///
    /// # Errors
    /// An item is empty, or was probably not meant literally: it would select nothing, without a sign.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.trim() {
            "all" => Ok(Self(vec![Vec::new()])),
            "none" => Ok(Self(Vec::new())),
            _ => {
                text.split(',').map(|item| prefix(item.trim())).collect::<Result<_, _>>().map(Self)
            }
        }
    }

    /// Whether they select no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a key with one of the prefixes can be in the range; `end` is as `range_end` in the API.
    pub fn overlap(&self, key: &[u8], end: &[u8]) -> bool {
        self.0.iter().any(|prefix| overlaps(prefix, key, end))
    }

    /// The form that [`Prefixes::parse`] reads, but not escaped.
    pub(crate) fn text(&self) -> Vec<u8> {
        match &self.0[..] {
            [] => b"none".to_vec(),
            [only] if only.is_empty() => b"all".to_vec(),
            prefixes => prefixes.join(&b','),
        }
    }
}

fn prefix(item: &str) -> Result<Vec<u8>, String> {
    const EXPECTED: &str = "expected all, none, or prefixes of keys with commas between them";
    let escaped =
        |text: &str| text.bytes().map(|byte| format!(r"\x{byte:02x}")).collect::<Vec<_>>().concat();
    if item.is_empty() {
        return Err(format!(r"{EXPECTED}; write a comma in a prefix as \x2c"));
    }
    if WORDS.split(' ').any(|word| item.eq_ignore_ascii_case(word)) {
        let (first, rest) = item.split_at(1);
        return Err(format!(
            "{EXPECTED}; all and none stand alone, in lower case; for keys that begin with {item:?}, write {}{rest}",
            escaped(first)
        ));
    }
    let is_special = |char: &char| char.is_whitespace() || SPECIAL.contains(*char);
    if let Some(special) = item.chars().find(is_special) {
        return Err(format!(
            "{EXPECTED}, without patterns, quotes or spaces; remove {special:?}, or write it as {} if the keys contain it",
            escaped(&special.to_string())
        ));
    }
    Ok(readable::unescape(item))
}

/// Whether a key with the prefix can be in the range. The first such key is the prefix itself, so a
/// range that begins before the prefix overlaps it if it contains that key.
fn overlaps(prefix: &[u8], key: &[u8], end: &[u8]) -> bool {
    key.starts_with(prefix) || key < prefix && (end == [0] || prefix < end)
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use api::etcdserverpb::request_op::Request;

    use super::*;
    use crate::subjects;

    fn policy(writes: &str, reads: &str) -> Policy {
        Policy { writes: Prefixes::parse(writes).unwrap(), reads: Prefixes::parse(reads).unwrap() }
    }

    #[test]
    fn a_range_overlaps_a_prefix_if_it_contains_a_key_with_it() {
        let mut keys: Vec<Vec<u8>> = vec![Vec::new()];
        for length in 0..3 {
            for key in keys.clone().iter().filter(|key| key.len() == length) {
                keys.extend([0, 1, 2, 255].map(|byte| [&key[..], &[byte]].concat()));
            }
        }
        for prefix in keys.iter().filter(|prefix| prefix.len() < 3) {
            for key in keys.iter().filter(|key| !key.is_empty()) {
                for end in keys.iter().filter(|end| end.is_empty() || **end == [0] || *end > key) {
                    let is_inside = |other: &Vec<u8>| match &end[..] {
                        [] => other == key,
                        [0] => other >= key,
                        _ => other >= key && other < end,
                    };
                    let expected =
                        keys.iter().any(|other| other.starts_with(prefix) && is_inside(other));
                    assert_eq!(overlaps(prefix, key, end), expected, "{prefix:?} {key:?} {end:?}");
                }
            }
        }
    }

    #[test]
    fn comparisons_previous_values_and_nested_branches_are_selected() {
        let secret = pb::PutRequest { key: "/s/a".into(), ..Default::default() };
        let reads = policy("none", "/s/");
        assert!(!reads.selects(&subjects::put(&secret)));
        assert!(reads.selects(&subjects::put(&pb::PutRequest { prev_kv: true, ..secret.clone() })));
        let compare = vec![pb::Compare { key: "/s/a".into(), ..Default::default() }];
        assert!(reads.selects(&subjects::txn(&pb::TxnRequest { compare, ..Default::default() })));

        let on_failure = |request| pb::TxnRequest {
            failure: vec![pb::RequestOp { request: Some(request) }],
            ..Default::default()
        };
        let nested = on_failure(Request::RequestTxn(on_failure(Request::RequestPut(secret))));
        assert!(policy("/t/,/s/", "none").selects(&subjects::txn(&nested)));
        assert!(!policy("/t/", "all").selects(&subjects::txn(&nested)));
    }

    #[test]
    fn a_list_with_a_mistake_is_an_error() {
        assert!(policy(r"a\x2cb", "none").writes.overlap(b"a,b/c", b""));
        assert!(policy(r"/a/, \x74rue,/b\x20\x2a", "none").writes.overlap(b"/b *c", b""));
        for text in [
            "",
            "/a,",
            "/a,all",
            "*",
            "/a/*",
            "/a/*/b",
            "^/a/",
            "ALL",
            "None",
            "true",
            "off",
            "\"/a/\"",
            "'all'",
            "/a/ /b/",
            "/a/\n/b/",
            "/a/;/b/",
            "[/a/,/b/]",
            "$PREFIX",
        ] {
            assert!(Prefixes::parse(text).is_err(), "{text}");
        }
    }
}
