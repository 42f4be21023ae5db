//! The settings of the audit log.

use anyhow::{Result, anyhow, bail, ensure};
use audit::{Config, OnFailure, Policy, Prefixes};

use crate::flags::Given;

/// Each of the files must have room for the longest line.
const AUDIT_LOG_BYTES_MIN: u64 = 1 << 20;

/// `--audit-*`, if there is a path.
pub(super) fn settings(given: &Given, warn: &mut Vec<String>) -> Result<Option<Config>> {
    let prefixes = |flag| {
        let text = given.text(flag);
        Prefixes::parse(text)
            .map_err(|why| anyhow!("invalid value {text:?} for flag --{flag}: {why}"))
    };
    let policy = Policy { writes: prefixes("audit-writes")?, reads: prefixes("audit-reads")? };
    let on_failure = match given.text("audit-on-failure") {
        "drop" => OnFailure::Drop,
        "refuse" => OnFailure::Refuse,
        other => {
            bail!("invalid value {other:?} for flag --audit-on-failure: expected drop or refuse")
        }
    };
    let bytes = given.int("audit-log-max-bytes");
    let bytes_max = u64::try_from(bytes).unwrap_or(0);
    ensure!(
        bytes_max >= AUDIT_LOG_BYTES_MIN,
        "invalid value \"{bytes}\" for flag --audit-log-max-bytes: expected at least {AUDIT_LOG_BYTES_MIN}"
    );
    let path = given.text("audit-log-path");
    if !path.is_empty() {
        return Ok(Some(Config { path: output(path)?.into(), bytes_max, policy, on_failure }));
    }
    ensure!(
        on_failure == OnFailure::Drop,
        "--audit-on-failure=refuse is set, but there is no audit log; set --audit-log-path"
    );
    let others = ["audit-log-max-bytes", "audit-reads", "audit-writes"].into_iter();
    let others = others.filter(|flag| given.is_set(flag));
    warn.extend(others.map(|flag| format!("--{flag} has no effect without --audit-log-path")));
    Ok(None)
}

/// Translates the names of the standard streams, and rejects what was not meant as the name of a file.
fn output(text: &str) -> Result<&str> {
    let lower = text.to_ascii_lowercase();
    match lower.as_str() {
        "-" | "stdout" | "/dev/fd/1" | "/proc/self/fd/1" => return Ok("/dev/stdout"),
        "stderr" | "/dev/fd/2" | "/proc/self/fd/2" => return Ok("/dev/stderr"),
        _ => {}
    }
    let words = "stdout stderr default systemd/journal journal journald syslog true false on off yes no none null";
    let is_word = |item: &str| words.split(' ').any(|word| item.trim() == word);
    let is_unexpanded = text.starts_with(['~', '$', '"', '\'', '[']) || text.trim() != text;
    ensure!(
        !lower.split(',').any(is_word) && !is_unexpanded && !text.contains("://"),
        "invalid value {text:?} for flag --audit-log-path: expected the path of one file, stdout or stderr, or an empty value for no audit log; ~, variables and quotes are not expanded; for a file with this name, begin with ./"
    );
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_a_file_only_if_it_was_meant_as_one() {
        for (text, expected) in [
            ("-", "/dev/stdout"),
            ("STDOUT", "/dev/stdout"),
            ("stderr", "/dev/stderr"),
            ("./stdout", "./stdout"),
            ("Audit log", "Audit log"),
        ] {
            assert_eq!(output(text).unwrap(), expected);
        }
        for text in ["true", "off", "systemd/journal", "stdout,/a", "~/a", "\"/a\"", "file:///a"] {
            assert!(output(text).is_err(), "{text}");
        }
    }
}
