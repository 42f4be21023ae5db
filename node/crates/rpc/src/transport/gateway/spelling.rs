//! The spellings of integers and of base64 on which Go's `protojson` and `prost-reflect` disagree.

use std::borrow::Cow;

use serde::de::IgnoredAny;

/// Rewrites each number that a parser would read as a float, which has only 53 bits: an ID such as
/// `7.5878e+18`, which Lua writes, would become another one. No request has a field for a float.
pub(super) fn with_exact_numbers(json: &str) -> Cow<'_, str> {
    let mut exact = String::new();
    let mut copied = 0;
    let mut bytes = json.bytes().enumerate();
    let mut in_string = false;
    while let Some((start, byte)) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            b'-' | b'0'..=b'9' if !in_string => {
                let number = first_word(&json[start..]);
                (1..number.len()).for_each(|_| _ = bytes.next());
                let is_plain = number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok();
                if (!is_plain || number == "-0") && is_number(number) {
                    exact.push_str(&json[copied..start]);
                    // Every field rejects the fraction, and an unknown one ignores it.
                    exact.push_str(&integer(number).unwrap_or_else(|| "0.5".to_owned()));
                    copied = start + number.len();
                }
            }
            _ => {}
        }
    }
    match copied {
        0 => json.into(),
        _ => (exact + &json[copied..]).into(),
    }
}

/// The digits of an integer that is written as a string. Like `protojson`, it reads a JSON number, and
/// ignores what follows a separator.
pub(super) fn quoted_integer(text: &str) -> Option<String> {
    let number = first_word(text);
    let is_valid = is_number(number) && !text.ends_with(char::is_whitespace);
    is_valid.then(|| integer(number)).flatten()
}

/// Whether `protojson` accepts the padding. It expects padding exactly if the length is a multiple of
/// four, and counts line breaks for this.
pub(super) fn has_valid_padding(base64: &str) -> bool {
    let breaks = || base64.bytes().filter(|byte| matches!(byte, b'\r' | b'\n'));
    match base64.len() % 4 {
        0 => breaks().count() % 4 == 0,
        _ => !base64.contains('='),
    }
}

fn first_word(text: &str) -> &str {
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && !"+-._".contains(char);
    text.split(is_separator).next().unwrap_or_default()
}

fn is_number(word: &str) -> bool {
    word.starts_with(|char: char| char == '-' || char.is_ascii_digit())
        && serde_json::from_str::<IgnoredAny>(word).is_ok()
}

/// The digits of a JSON number, if it is an integer of 64 bits, with or without a sign.
fn integer(number: &str) -> Option<String> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let significant = digits.trim_end_matches('0');
    if matches!(significant, "" | "-") {
        return Some("0".to_owned());
    }
    let zeros =
        i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - significant.len() as i64;
    let factor = 10_i128.checked_pow(zeros.try_into().ok()?)?;
    let value = significant.parse::<i128>().ok()?.checked_mul(factor)?;
    (i128::from(i64::MIN)..=u64::MAX.into()).contains(&value).then(|| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_keeps_its_exact_value_or_becomes_a_fraction() {
        for (json, expected) in [
            ("[7.5878e+18,9007199254740993.0]", "[7587800000000000000,9007199254740993]"),
            ("[-100e-2, 0.05e2, -0e999, -0]", "[-1, 5, 0, 0]"),
            ("[1.00000000000000000001,1e999,-9223372036854775809]", "[0.5,0.5,0.5]"),
            (r#"["\"1.0","\\",1.0]"#, r#"["\"1.0","\\",1]"#),
            ("[1.,01.0,1e,-]", "[1.,01.0,1e,-]"),
        ] {
            assert_eq!(with_exact_numbers(json), expected);
        }
    }
}
