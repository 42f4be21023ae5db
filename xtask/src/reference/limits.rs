//! Generates `limits.md` from the template `limits.md.in`, which selects the limits that users can
//! reach and describes what they then see. Values and reasons come from the code:
//!
//! | placeholder | is replaced by |
//! |---|---|
//! | `{{rpc::HEADERS_BYTES_MAX}}` | the value of a constant, or the default of a field, in the crate with that folder |
//! | `{{doc rpc::HEADERS_BYTES_MAX}}` | the doc comment of the constant |
//! | `{{--max-txn-ops}}` | the default of a flag of the member |
//!
//! A name that contains "bytes" is a size. The flags and metrics that the template names must exist.

use super::flags;
use super::interface::Interface;
use super::markdown::prose;
use super::source::Source;
use crate::Result;

const TEMPLATE: &str = "xtask/src/reference/limits.md.in";

pub(super) fn page(source: &Source, interface: &Interface) -> Result<String> {
    let template = super::read(TEMPLATE)?;
    check_names(&template, interface).map_err(|error| format!("{TEMPLATE}: {error}"))?;
    let mut text = String::new();
    let mut rest = template.as_str();
    while let Some((before, after)) = rest.split_once("{{") {
        let parts = after.split_once("}}");
        let (placeholder, after) = parts.ok_or_else(|| format!("{TEMPLATE}: `}}}}` is missing"))?;
        text += before;
        text += &expand(source, placeholder).map_err(|error| format!("{TEMPLATE}: {error}"))?;
        rest = after;
    }
    Ok(text + rest)
}

fn check_names(template: &str, interface: &Interface) -> Result<()> {
    let flags = interface.names("flag quorate ");
    let metrics = interface.names("metric ");
    for span in template.split('`').skip(1).step_by(2) {
        let name = span.split(['{', '=']).next().unwrap_or_default();
        let is_metric = ["quorate_", "etcd_", "grpc_"].iter().any(|start| name.starts_with(start));
        if (name.starts_with("--") && !flags.contains(name))
            || (is_metric && !metrics.contains(name))
        {
            return Err(format!("there is no flag or metric {name}"));
        }
    }
    Ok(())
}

fn expand(source: &Source, placeholder: &str) -> Result<String> {
    if let Some(flag) = placeholder.strip_prefix("--") {
        return value(flag, &flags::member_default(source, flag)?);
    }
    let doc_of = placeholder.strip_prefix("doc ");
    let path = doc_of.unwrap_or(placeholder).split_once("::");
    let (folder, name) =
        path.ok_or_else(|| format!("expected crate::NAME, found {placeholder}"))?;
    let constant = source.constant(folder, name)?;
    match doc_of {
        Some(_) if constant.doc.is_empty() => Err(format!("{name} has no doc comment")),
        Some(_) => Ok(prose(&constant.doc)),
        // Defined as another constant of its crate.
        None if constant.expression.ends_with("_MAX") => {
            expand(source, &format!("{folder}::{}", constant.expression))
        }
        None => value(name, constant.expression),
    }
}

/// The value of an expression, with its unit.
fn value(name: &str, expression: &str) -> Result<String> {
    let seconds = expression.strip_prefix("Duration::from_secs(");
    let seconds = seconds.and_then(|rest| rest.strip_suffix(')'));
    let number = evaluate(seconds.unwrap_or(expression))
        .ok_or_else(|| format!("cannot evaluate `{expression}`, the value of {name}"))?;
    Ok(match seconds {
        Some(_) => format!("{} s", grouped(number)),
        None if name.to_lowercase().contains("bytes") => size(number),
        None => grouped(number),
    })
}

/// Evaluates products and shifts of numbers.
fn evaluate(expression: &str) -> Option<u64> {
    if let Some((left, right)) = expression.split_once(" << ") {
        let shift = u32::try_from(evaluate(right)?).ok()?;
        return evaluate(left)?.checked_mul(1_u64.checked_shl(shift)?);
    }
    if let Some((left, right)) = expression.split_once(" * ") {
        return evaluate(left)?.checked_mul(evaluate(right)?);
    }
    match expression {
        "i32::MAX as usize" => u64::try_from(i32::MAX).ok(),
        number => number.replace('_', "").parse().ok(),
    }
}

/// A size in the largest unit of which it is a multiple, or a multiple and a half.
fn size(bytes: u64) -> String {
    for (unit, name) in [(1_u64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")] {
        if bytes >= unit && bytes.is_multiple_of(unit / 2) {
            let half = if bytes.is_multiple_of(unit) { "" } else { ".5" };
            return format!("{}{half} {name}", bytes / unit);
        }
    }
    format!("{} bytes", grouped(bytes))
}

/// A number with commas between the thousands.
fn grouped(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::value;

    #[test]
    fn values_have_units_and_unknown_expressions_are_errors() {
        for (name, expression, expected) in [
            ("KEYS_MAX", "1_000_000", "1,000,000"),
            ("A_BYTES_MAX", "16 * 1024 * 1024", "16 MiB"),
            ("a_bytes_max", "64 << 10", "64 KiB"),
            ("max-request-bytes", "1572864", "1.5 MiB"),
            ("A_BYTES_MAX", "72", "72 bytes"),
            ("TIMEOUT", "Duration::from_secs(60)", "60 s"),
        ] {
            assert_eq!(value(name, expression).unwrap(), expected);
        }
        assert!(value("A", "4 * B").is_err());
        assert!(value("A", "1 + 2").is_err());
    }
}
