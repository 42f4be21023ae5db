//! The flags for `options.audit`.
//!
//! They are flags and not variables: an image without an audit log must fail to start, which stops
//! the rollout at one member, and must not serve without the log.

use std::fmt::Write as _;

use crd::{Audit, AuditFailure};

use crate::names::AUDIT_LOG_PATH;

/// Together, the words that the member does not take as a prefix.
const WORDS_FOR_ALL: &str = "all any everything true yes on 1 enabled";
const WORDS_FOR_NONE: &str = "none nothing null false no off 0 disabled";

pub(crate) fn arguments(audit: &Audit) -> Vec<String> {
    let mut arguments = vec![format!("--audit-log-path={AUDIT_LOG_PATH}")];
    let bytes = audit.max_size.as_bytes().ok();
    arguments.extend(bytes.map(|bytes| format!("--audit-log-max-bytes={bytes}")));
    arguments.extend(audit.writes.iter().map(|list| format!("--audit-writes={}", prefixes(list))));
    arguments.push(format!("--audit-reads={}", prefixes(&audit.reads)));
    if audit.on_failure == Some(AuditFailure::Refuse) {
        arguments.push("--audit-on-failure=refuse".to_owned());
    }
    arguments
}

fn prefixes(list: &[String]) -> String {
    if list.is_empty() {
        return "none".to_owned();
    }
    let readings: Vec<&str> = list.iter().flat_map(|item| readings(item)).collect();
    if readings.contains(&"") {
        return "all".to_owned();
    }
    readings.into_iter().map(escaped).collect::<Vec<_>>().join(",")
}

/// The item, and the prefixes that it stands for if it was meant as a pattern, a list or a switch.
///
/// The member rejects such a value. An object that exists must stay valid, so here the log has the keys
/// of every reading.
fn readings(item: &str) -> Vec<&str> {
    let is_separator = |char: char| char.is_whitespace() || ",;|\"'`[]^".contains(char);
    let mut readings = vec![item];
    for part in item.split(is_separator).filter(|part| !part.is_empty()) {
        let prefix = match part.split_once(['*', '?']) {
            Some((start, _)) => start.strip_suffix('.').unwrap_or(start),
            None if is_one_of(part, WORDS_FOR_ALL) => "",
            None => part,
        };
        if !readings.contains(&prefix) {
            readings.push(prefix);
        }
    }
    readings
}

/// Escapes what the member's flag, or the kubelet with `$(NAME)`, would not take as a prefix.
fn escaped(prefix: &str) -> String {
    let is_word = is_one_of(prefix, WORDS_FOR_NONE);
    let mut text = String::new();
    for byte in prefix.bytes() {
        if is_word || !byte.is_ascii_graphic() || b",$*?^|;[]{}\"'`".contains(&byte) {
            let _ = write!(text, "\\x{byte:02x}");
        } else {
            text.push(byte.into());
        }
    }
    text
}

fn is_one_of(text: &str, words: &str) -> bool {
    words.split(' ').any(|word| text.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_stays_a_prefix_and_a_pattern_selects_its_keys() {
        let of =
            |list: &[&str]| prefixes(&list.iter().map(|&item| item.into()).collect::<Vec<_>>());
        assert_eq!(of(&[]), "none");
        assert_eq!(of(&["/a/", ""]), "all");
        assert_eq!(of(&["no", "$(B)", r"\xff", r"/a\x2a"]), r"\x6e\x6f,\x24(B),\xff,/a\x2a");
        assert_eq!(of(&["/a/*"]), r"/a/\x2a,/a/");
        assert_eq!(of(&["/a/, '/b/'"]), r"/a/\x2c\x20\x27/b/\x27,/a/,/b/");
        for everything in ["*", ".*", "ALL", "true"] {
            assert_eq!(of(&[everything]), "all");
        }
    }
}
