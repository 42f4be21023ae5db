//! The lifetime of a cluster's certificates, and `status.tls`.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::{DurationText, Time};

/// Annotation on a `QuorateCluster`: a time in RFC 3339 before which no running client has started.
/// If it is not before `status.tls.authorityChangedAt`, the old authority is no longer needed.
pub const CLIENTS_RESTARTED_ANNOTATION: &str = "quorate.dev/clients-restarted-at";

const DAY_S: u64 = 24 * 3600;

/// 200 years. The authority is valid 40 times as long, and certificates end with the year 9999.
pub const LIFETIME_MAX_DAYS: u64 = 73_000;

/// The lifetime of certificates: a number of days such as `90d`, or a duration such as `2160h`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LifetimeText(pub String);

impl LifetimeText {
    /// In seconds, within the limits of the validation, which an object of another version may exceed.
    pub fn as_s(&self) -> u64 {
        let seconds = match self.0.strip_suffix('d').map(str::parse::<u64>) {
            Some(Ok(days)) => days.saturating_mul(DAY_S),
            _ => match DurationText::from(self.0.as_str()).as_ms() {
                Ok(ms) => ms / 1000,
                Err(_) => return Self::default().as_s(),
            },
        };
        seconds.clamp(60, LIFETIME_MAX_DAYS * DAY_S)
    }
}

impl Default for LifetimeText {
    fn default() -> Self {
        Self("2160h".to_owned())
    }
}

impl JsonSchema for LifetimeText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "LifetimeText".into()
    }

    /// The rules are on the field, so that the API server applies them only when this field changes.
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let is_days = "self.matches('^[1-9][0-9]{0,8}d$')";
        let is_duration = "self.matches('^([0-9]{1,9}(ms|s|m|h))+$')";
        let days = LIFETIME_MAX_DAYS;
        let hours = LIFETIME_MAX_DAYS * 24;
        let rules = [
            (
                format!("{is_days} || {is_duration}"),
                "tls.duration must be a number of days, or whole numbers with h, m or s, such as 90d or 1h30m",
            ),
            (
                format!("!{is_duration} || duration(self) >= duration('1m')"),
                "tls.duration must be at least 1m",
            ),
            (
                format!(
                    "{is_days} ? int(self.replace('d', '')) <= {days} : !{is_duration} || duration(self) <= duration('{hours}h')"
                ),
                "tls.duration must be at most 200 years; certificates are renewed without a restart, so a value such as 90d is enough",
            ),
        ];
        let rules = rules.map(|(rule, message)| {
            json_schema!({"rule": rule, "message": message, "reason": "FieldValueInvalid"})
        });
        json_schema!({"type": "string", "maxLength": 32, "x-kubernetes-validations": rules})
    }
}

/// A change of the certificate authority, for as long as it affects clients that started before it.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TlsStatus {
    /// Clients that start after this time have the new authority, and a certificate of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority_changed_at: Option<Time>,

    /// Clients that started earlier, and read ca.crt only at their start, cannot connect after this time. Restart them before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_clients_by: Option<Time>,

    /// Until this time the members accept certificates of the old authority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_authority_trusted_until: Option<Time>,

    /// What to do, for people.
    #[serde(default)]
    #[schemars(length(max = 1024))]
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_gives_a_lifetime_within_the_limits() {
        let days = |text: &str| LifetimeText(text.to_owned()).as_s() / DAY_S;
        assert_eq!([days("30d"), days("720h"), days("719h60m")], [30; 3]);
        for long in ["2000000h", "999999999h999999999h", "18446744073709551615d"] {
            assert_eq!(days(long), LIFETIME_MAX_DAYS);
        }
        assert_eq!([days(""), days("d"), days("-1d"), days("1y")], [90; 4]);
        assert_eq!(LifetimeText("0s".to_owned()).as_s(), 60);
    }
}
