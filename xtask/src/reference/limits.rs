//! Generates `limits.md` from the template `limits.md.in`, which selects the limits that users can
//! reach and describes what they then see.
//!
//! A placeholder is a name that a program prints with `reference limits`, such as
//! `{{rpc::HEADERS_BYTES_MAX}}`, or a flag of the member, such as `{{--max-txn-ops}}`, which stands
//! for its default. A name that contains "bytes" is a size.

use std::collections::BTreeMap;

use super::{flags, metrics};
use crate::Result;

const TEMPLATE: &str = "xtask/src/reference/limits.md.in";

pub(super) fn page() -> Result<String> {
    let template = super::read(TEMPLATE)?;
    let values = values()?;
    check_names(&template, &values, &metrics::page()?)?;
    let mut text = String::new();
    let mut rest = template.as_str();
    while let Some((before, after)) = rest.split_once("{{") {
        let parts = after.split_once("}}");
        let (name, after) = parts.ok_or_else(|| format!("{TEMPLATE}: `}}}}` is missing"))?;
        let value = values.get(name).ok_or_else(|| {
            format!("{TEMPLATE}: no program prints {name}; add it to node/src/reference/limits.rs")
        })?;
        text += before;
        text += &with_unit(name, value)?;
        rest = after;
    }
    Ok(text + rest)
}

/// The values of the placeholders, by their names.
fn values() -> Result<BTreeMap<String, String>> {
    let mut values = BTreeMap::new();
    for program in ["quorate", "quorate-operator", "quorate-backup"] {
        let printed = super::printed(program, "limits")?;
        let pairs = printed.lines().filter_map(|line| line.split_once(' '));
        values.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    for flag in flags::rows("quorate", "flags")? {
        values.insert(format!("--{}", flag.get("name")), flag.get("default").to_owned());
    }
    Ok(values)
}

/// The flags and Quorate's metrics that the template names must exist.
fn check_names(template: &str, values: &BTreeMap<String, String>, metrics: &str) -> Result<()> {
    for span in template.split('`').skip(1).step_by(2) {
        let name = span.split(['{', '=']).next().unwrap_or_default();
        if (name.starts_with("--") && !values.contains_key(name))
            || (["quorate_", "etcd_", "grpc_"].iter().any(|start| name.starts_with(start))
                && !metrics.contains(&format!("`{name}`")))
        {
            return Err(format!("{TEMPLATE}: there is no flag or metric {name}"));
        }
    }
    Ok(())
}

fn with_unit(name: &str, value: &str) -> Result<String> {
    let seconds = value.strip_suffix('s');
    let number = seconds.unwrap_or(value).parse();
    let number =
        number.map_err(|_| format!("{name} is {value}; expected a number, or whole seconds"))?;
    Ok(match seconds {
        Some(_) => format!("{} s", grouped(number)),
        None if name.to_lowercase().contains("bytes") => size(number),
        None => grouped(number),
    })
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
    use super::with_unit;

    #[test]
    fn values_have_units() {
        for (name, value, expected) in [
            ("KEYS_MAX", "1000000", "1,000,000"),
            ("a_bytes_max", "65536", "64 KiB"),
            ("--max-request-bytes", "1572864", "1.5 MiB"),
            ("A_BYTES_MAX", "72", "72 bytes"),
            ("TIMEOUT", "60s", "60 s"),
        ] {
            assert_eq!(with_unit(name, value).unwrap(), expected);
        }
        assert!(with_unit("TIMEOUT", "500ms").unwrap_err().contains("whole seconds"));
    }
}
