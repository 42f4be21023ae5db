//! Converts between the times of Kubernetes' objects and those of the crate `schedule`.
//!
//! k8s-openapi has an older version of jiff than the rest of the workspace, so the types differ.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

pub(super) fn for_schedule(time: Timestamp) -> jiff::Timestamp {
    let limit =
        if time < Timestamp::UNIX_EPOCH { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX };
    jiff::Timestamp::from_nanosecond(time.as_nanosecond()).unwrap_or(limit)
}

/// `None` after the last time that an object can have.
pub(super) fn for_object(time: jiff::Timestamp) -> Option<Timestamp> {
    Timestamp::from_nanosecond(time.as_nanosecond()).ok()
}

pub(super) const fn duration(duration: jiff::SignedDuration) -> SignedDuration {
    SignedDuration::new(duration.as_secs(), duration.subsec_nanos())
}
