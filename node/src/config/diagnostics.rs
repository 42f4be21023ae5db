//! The settings of distributed tracing and of profiles.

use anyhow::{Result, ensure};
use telemetry::trace::Settings;

use crate::flags::Given;

/// `--distributed-tracing-*`, if tracing is enabled. As in etcd, they are not validated otherwise.
pub(super) fn tracing(given: &Given) -> Result<Option<Settings>> {
    if !given.bool("enable-distributed-tracing") {
        return Ok(None);
    }
    let rate = given.int("distributed-tracing-sampling-rate");
    ensure!(
        (0..=1_000_000).contains(&rate),
        "invalid value \"{rate}\" for flag --distributed-tracing-sampling-rate: expected 0 to 1000000, the number of samples per million calls"
    );
    Ok(Some(Settings {
        address: given.text("distributed-tracing-address").to_owned(),
        service_name: given.text("distributed-tracing-service-name").to_owned(),
        instance_id: given.text("distributed-tracing-instance-id").to_owned(),
        samples_per_million: rate as u32,
    }))
}

/// Whether `/debug/pprof/` is served. As in etcd, the log level `debug` enables it too.
pub(super) fn has_profiles(given: &Given) -> bool {
    given.bool("enable-pprof") || given.text("log-level") == "debug"
}
