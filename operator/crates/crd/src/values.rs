//! Strings with a format: durations, quantities and IDs.
//!
//! The original string is kept, so that writing an object back changes nothing. Parsing may fail,
//! since an object of another version may have a value that this one does not know.

use std::borrow::Cow;
use std::fmt;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};

/// A string that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    Duration(String),
    /// Not a Kubernetes quantity, or more than 64 bits of bytes.
    Quantity(String),
    MemberId(String),
}

impl fmt::Display for Error {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Duration(text) => write!(
                to,
                "{text:?} is not a duration, expected whole numbers with ms, s, m or h, such as 500ms or 1m30s"
            ),
            Self::Quantity(text) => {
                write!(to, "{text:?} is not a number of bytes, expected a quantity such as 20Gi")
            }
            Self::MemberId(text) => {
                write!(to, "{text:?} is not an ID, expected 16 hexadecimal digits")
            }
        }
    }
}

impl std::error::Error for Error {}

/// A duration such as `500ms`, `10m` or `1m30s`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DurationText(pub String);

impl DurationText {
    /// The pattern in the schema. CEL's `duration()` accepts every string that matches.
    pub const PATTERN: &str = "^([0-9]{1,9}(ms|s|m|h))+$";

    /// Enough for three numbers with their units.
    pub const LENGTH_MAX: u32 = 32;

    /// In milliseconds.
    ///
    /// # Errors
    /// The string is not such a duration, or its milliseconds exceed 64 bits.
    pub fn as_ms(&self) -> Result<u64, Error> {
        duration::parse_long_ms(&self.0).ok_or_else(|| Error::Duration(self.0.clone()))
    }
}

impl From<&str> for DurationText {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl JsonSchema for DurationText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "DurationText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": Self::PATTERN, "maxLength": Self::LENGTH_MAX})
    }
}

/// A number of bytes as Kubernetes writes it: `20Gi`, `500M`, `1073741824`, or a JSON number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QuantityText(#[serde(deserialize_with = "text_or_number")] pub String);

impl QuantityText {
    /// The pattern in the schema. A fraction needs a unit.
    pub const PATTERN: &str = "^[0-9]{1,18}(([.][0-9]{1,3})?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi))?$";

    pub const LENGTH_MAX: u32 = 20;

    /// In bytes, rounded up as by Kubernetes.
    ///
    /// # Errors
    /// The string is not such a quantity, or its bytes exceed an `i64`.
    pub fn as_bytes(&self) -> Result<i64, Error> {
        let wrong = || Error::Quantity(self.0.clone());
        let unit_at =
            self.0.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(self.0.len());
        let (number, unit) = self.0.split_at(unit_at);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let number: u64 = format!("{whole}{fraction}").parse().map_err(|_| wrong())?;
        // The API server writes 0.1Gi in a claim as 107374182400m.
        let decimals = fraction.len() + if unit == "m" { 3 } else { 0 };
        let divisor =
            u32::try_from(decimals).ok().and_then(|decimals| 10_u128.checked_pow(decimals));
        let (base, power): (u128, u32) = match unit {
            "" | "m" => (1, 0),
            "k" => (1000, 1),
            "M" => (1000, 2),
            "G" => (1000, 3),
            "T" => (1000, 4),
            "P" => (1000, 5),
            "Ki" => (1024, 1),
            "Mi" => (1024, 2),
            "Gi" => (1024, 3),
            "Ti" => (1024, 4),
            "Pi" => (1024, 5),
            _ => return Err(wrong()),
        };
        let bytes = (u128::from(number) * base.pow(power)).div_ceil(divisor.ok_or_else(wrong)?);
        i64::try_from(bytes).map_err(|_| wrong())
    }
}

impl From<&str> for QuantityText {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl JsonSchema for QuantityText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "QuantityText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "x-kubernetes-int-or-string": true,
            "pattern": Self::PATTERN,
            "maxLength": Self::LENGTH_MAX,
        })
    }
}

/// The history that a compaction keeps: a duration, or a number of revisions as text or JSON number.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RetentionText(#[serde(deserialize_with = "text_or_number")] pub String);

impl JsonSchema for RetentionText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "RetentionText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"x-kubernetes-int-or-string": true, "maxLength": 16})
    }
}

/// The CEL expression for the value of a [`QuantityText`]. `quantity(string(field))` would exceed the
/// cost limit of the API server, which cannot estimate the length of that string.
pub(crate) fn cel_quantity(field: &str) -> String {
    format!("(type({field}) == int ? quantity('0').add(int({field})) : quantity({field}))")
}

/// The CEL expression for a field on which [`cel_quantity`] would fail with a regular expression as its
/// message. The field's own rule reports such a value.
pub(crate) fn cel_no_quantity(field: &str) -> String {
    format!("type({field}) != int && !isQuantity({field})")
}

/// Reads a number as its text, so that both forms of a value have the same revision.
fn text_or_number<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(Quantity::deserialize(from)?.0)
}

/// The ID of a member or of a cluster: 16 hexadecimal digits, with leading zeros.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MemberIdText(pub String);

impl MemberIdText {
    pub const PATTERN: &str = "^[0-9a-f]{16}$";

    /// The number.
    ///
    /// # Errors
    /// The string is not 16 hexadecimal digits.
    pub fn number(&self) -> Result<u64, Error> {
        let wrong = || Error::MemberId(self.0.clone());
        if self.0.len() != 16 || !self.0.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(wrong());
        }
        u64::from_str_radix(&self.0, 16).map_err(|_| wrong())
    }
}

impl From<u64> for MemberIdText {
    fn from(id: u64) -> Self {
        Self(format!("{id:016x}"))
    }
}

impl fmt::Display for MemberIdText {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.0)
    }
}

impl JsonSchema for MemberIdText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "MemberIdText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": Self::PATTERN, "maxLength": 16})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_the_format_of_go() {
        let ms = |text: &str| DurationText::from(text).as_ms();
        assert_eq!(ms("100ms"), Ok(100));
        assert_eq!(ms("10m"), Ok(600_000));
        assert_eq!(ms("1h30m1s5ms"), Ok(5_401_005));
        assert_eq!(ms("0s"), Ok(0));
        assert_eq!(ms("1s999999999h1s"), Ok(3_599_999_996_402_000));
        assert_eq!(ms("1w2d3h"), ms("219h"));
        for wrong in
            ["", "5", "s", "-1s", "1y", "1sm", "99999999999999999999h", "9999999999999999h"]
        {
            assert_eq!(ms(wrong), Err(Error::Duration(wrong.to_owned())));
        }
    }

    #[test]
    fn quantities_are_parsed_as_bytes() {
        let bytes = |text: &str| QuantityText::from(text).as_bytes();
        assert_eq!(bytes("0"), Ok(0));
        assert_eq!(bytes("20Gi"), Ok(20 << 30));
        assert_eq!(bytes("500M"), Ok(500_000_000));
        assert_eq!(bytes("7Pi"), Ok(7 << 50));
        assert_eq!(bytes("1.5Gi"), Ok(3 << 29));
        assert_eq!(bytes("0.1Gi"), Ok(107_374_183));
        assert_eq!(bytes("107374182400m"), Ok(107_374_183));
        for wrong in ["", "Gi", "1.5.0Gi", "-1", "1E", "1gi", "999999999999Pi"] {
            assert_eq!(bytes(wrong), Err(Error::Quantity(wrong.to_owned())));
        }
    }

    #[test]
    fn ids_keep_their_leading_zeros() {
        assert_eq!(MemberIdText::from(0xabc).0, "0000000000000abc");
        assert_eq!(MemberIdText::from(u64::MAX).number(), Ok(u64::MAX));
        for wrong in ["", "abc", "+000000000000abc", "g000000000000abc"] {
            let id = MemberIdText(wrong.to_owned());
            assert_eq!(id.number(), Err(Error::MemberId(wrong.to_owned())));
        }
    }
}
