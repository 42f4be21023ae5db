//! Durations in the syntax of Go's `time.ParseDuration`: a sum of numbers with units, such as `1m30s`.
//!
//! No library fits. `jiff` rejects `.5s`, `1s1m` and `1.5h30m`, and accepts `1 hour`. `go-duration`
//! rejects `0`, `go-parse-duration` panics on `1µs`, and `kube` accepts `--1s`. The custom resources
//! also have days and weeks, and values beyond Go's 292 years.
#![forbid(unsafe_code)]

use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;
const HOUR_NS: u64 = 3600 * SECOND_NS;

/// Parses exactly what Go accepts, and returns the nanoseconds.
pub fn parse_signed(text: &str) -> Option<i64> {
    let magnitude = match text.strip_prefix(['-', '+']).unwrap_or(text) {
        "0" => 0,
        terms => sum_ns(terms, unit_ns)?,
    };
    i64::try_from(if text.starts_with('-') { -magnitude } else { magnitude }).ok()
}

/// Parses like [`parse_signed`], and rejects a negative duration.
pub fn parse(text: &str) -> Option<Duration> {
    u64::try_from(parse_signed(text)?).ok().map(Duration::from_nanos)
}

/// Parses a duration of a custom resource, and returns the milliseconds. It has no sign, may have
/// the units `d` and `w`, and may be longer than Go allows.
pub fn parse_long_ms(text: &str) -> Option<u64> {
    let nanoseconds = sum_ns(text, |unit| match unit {
        "d" => Some(24 * HOUR_NS),
        "w" => Some(7 * 24 * HOUR_NS),
        _ => unit_ns(unit),
    })?;
    u64::try_from(nanoseconds / 1_000_000).ok()
}

fn unit_ns(unit: &str) -> Option<u64> {
    match unit {
        "ns" => Some(1),
        // The micro sign, and the Greek letter.
        "us" | "\u{b5}s" | "\u{3bc}s" => Some(1_000),
        "ms" => Some(1_000_000),
        "s" => Some(SECOND_NS),
        "m" => Some(60 * SECOND_NS),
        "h" => Some(HOUR_NS),
        _ => None,
    }
}

/// Adds up one or more numbers with their units, which may repeat and have any order.
fn sum_ns(mut rest: &str, unit_ns: fn(&str) -> Option<u64>) -> Option<i128> {
    let is_in_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut sum = 0_i128;
    loop {
        let (number, after) = rest.split_at(rest.find(|letter| !is_in_number(letter))?);
        let (unit, after) = after.split_at(after.find(is_in_number).unwrap_or(after.len()));
        sum = sum.checked_add(term_ns(number, unit_ns(unit)?)?)?;
        if after.is_empty() {
            return Some(sum);
        }
        rest = after;
    }
}

/// `number` consists of digits and dots.
fn term_ns(number: &str, unit_ns: u64) -> Option<i128> {
    /// Further digits are far below a nanosecond, and would overflow.
    const DECIMALS_MAX: usize = 18;
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && decimals.is_empty()) || decimals.contains('.') {
        return None;
    }
    let decimals = &decimals[..decimals.len().min(DECIMALS_MAX)];
    let value = |digits: &str| format!("0{digits}").parse::<u64>().ok();
    // In floating point and in this order, to round as Go does.
    let fraction = value(decimals)? as f64 * (unit_ns as f64 / 10_f64.powi(decimals.len() as i32));
    Some(i128::from(value(whole)?) * i128::from(unit_ns) + fraction as i128)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_the_values_of_go() {
        for (text, nanoseconds) in [
            ("0", 0),
            ("-0", 0),
            ("+5s", 5_000_000_000),
            ("-1m30s", -90_000_000_000),
            ("1.5h30m", 7_200_000_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("1.001s", 1_001_000_000),
            ("1h1h", 7_200_000_000_000),
            ("1s1m", 61_000_000_000),
            ("1ms1us1µs1μs1ns", 1_003_001),
            ("0.100000000000000000000h", 360_000_000_000),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
        ] {
            assert_eq!(parse_signed(text), Some(nanoseconds), "{text}");
        }
    }

    #[test]
    fn other_texts_and_more_than_292_years_are_rejected() {
        let texts = ["", "-", "5", "00", "s", ".s", "1s2", "1.2.3s", "--1s", "1s-1s", "1 s", "1d"];
        for text in texts.into_iter().chain(["2562048h", "9223372036854775808ns"]) {
            assert_eq!(parse_signed(text), None, "{text}");
        }
        assert_eq!(parse("-1ns"), None);
    }

    #[test]
    fn a_long_duration_has_days_and_no_limit_of_292_years() {
        assert_eq!(parse_long_ms("1w2d3h"), Some(219 * 3_600_000));
        assert_eq!(parse_long_ms("999999999w"), Some(999_999_999 * 604_800_000));
        assert_eq!(parse_long_ms("18446744073709551615w"), None);
    }
}
