//! The flags for `options.audit`.
//!
//! They are flags and not variables: an image without an audit log must fail to start, which stops
//! the rollout at one member, and must not serve without the log.

use std::fmt::Write as _;

use crd::{Audit, AuditFailure};

use crate::names::AUDIT_LOG_PATH;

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
    if list.iter().any(String::is_empty) {
        return "all".to_owned();
    }
    list.iter().map(|prefix| escaped(prefix)).collect::<Vec<_>>().join(",")
}

/// Escapes what the member's flag, or the kubelet with `$(NAME)`, would not take as a prefix.
fn escaped(prefix: &str) -> String {
    let is_word = matches!(prefix, "all" | "none");
    let mut text = String::new();
    for byte in prefix.bytes() {
        if is_word || !byte.is_ascii_graphic() || b",$*".contains(&byte) {
            let _ = write!(text, "\\x{byte:02x}");
        } else {
            text.push(byte.into());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_stays_a_prefix() {
        let of =
            |list: &[&str]| prefixes(&list.iter().map(|&item| item.into()).collect::<Vec<_>>());
        assert_eq!(of(&[]), "none");
        assert_eq!(of(&["/a/", ""]), "all");
        assert_eq!(of(&["all", "a,$(B) ", r"\xff"]), r"\x61\x6c\x6c,a\x2c\x24(B)\x20,\xff");
    }
}
