//! The wall clock, and conversions between milliseconds and the times of the API.

use crd::Time;
use k8s_openapi::jiff::Timestamp;

/// The current time in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default()
}

/// Milliseconds since 1970.
pub(crate) fn ms(time: &Time) -> u64 {
    u64::try_from(time.0.as_millisecond()).unwrap_or_default()
}

/// The inverse of [`ms`].
pub(crate) fn time(ms: u64) -> Time {
    let ms = i64::try_from(ms).unwrap_or(i64::MAX);
    Time(Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX))
}
