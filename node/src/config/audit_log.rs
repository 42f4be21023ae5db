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
        return Ok(Some(Config { path: path.into(), bytes_max, policy, on_failure }));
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
