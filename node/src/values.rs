//! Conversions that the values of several flags need.

use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::flags::Given;

/// The value of a flag that must not be negative.
pub(crate) fn positive(given: &Given, flag: &'static str) -> Result<u64> {
    let value = given.int(flag);
    u64::try_from(value)
        .map_err(|_| anyhow!("invalid value \"{value}\" for flag --{flag}: expected 0 or more"))
}

/// The default for a zero, which Go programs use as "not set".
pub(crate) fn or_default(value: Duration, default: Duration) -> Duration {
    if value.is_zero() { default } else { value }
}
