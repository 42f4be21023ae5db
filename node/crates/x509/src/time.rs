//! The times in certificates and revocation lists, as seconds since 1970.

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::der::Der;

pub(crate) const UTC_TIME: u8 = 23;
pub(crate) const GENERALIZED_TIME: u8 = 24;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Beyond RFC 5280, Go accepts an offset in place of `Z`, and a `UTCTime` without seconds.
pub(crate) fn read(der: &mut Der<'_>) -> Option<i64> {
    let (tag, text) = der.any()?;
    let (digits, zone) = text.split_at(text.iter().position(|byte| !byte.is_ascii_digit())?);
    let (year, rest) = match (tag, &pairs(digits)?[..]) {
        (UTC_TIME, [year, rest @ ..]) => {
            let century = if *year < 50 { 2000 } else { 1900 };
            (century + i16::from(*year), rest.to_vec())
        }
        (GENERALIZED_TIME, [century, year, rest @ ..]) if rest.len() == 5 => {
            (i16::from(*century) * 100 + i16::from(*year), rest.to_vec())
        }
        _ => return None,
    };
    let time = match rest[..] {
        [month, day, hour, minute] => DateTime::new(year, month, day, hour, minute, 0, 0),
        [month, day, hour, minute, second] => {
            DateTime::new(year, month, day, hour, minute, second, 0)
        }
        _ => return None,
    };
    Some(time.ok()?.duration_since(EPOCH).as_secs() - offset_seconds(zone)?)
}

fn offset_seconds(zone: &[u8]) -> Option<i64> {
    let (sign, digits) = match zone {
        b"Z" => return Some(0),
        [b'+', digits @ ..] => (1, digits),
        [b'-', digits @ ..] => (-1, digits),
        _ => return None,
    };
    match pairs(digits)?[..] {
        [0, 0] => None,
        [hours @ 0..=24, minutes @ 0..60] => {
            Some(sign * (i64::from(hours) * 3600 + i64::from(minutes) * 60))
        }
        _ => None,
    }
}

/// Numbers of two digits.
fn pairs(digits: &[u8]) -> Option<Vec<i8>> {
    let pairs = digits.chunks(2).map(|pair| match *pair {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            i8::try_from((tens - b'0') * 10 + (ones - b'0')).ok()
        }
        _ => None,
    });
    pairs.collect()
}

/// The time in the form of RFC 3339.
pub(crate) fn text(seconds: i64) -> String {
    format!("{}Z", EPOCH.saturating_add(SignedDuration::from_secs(seconds)))
}
