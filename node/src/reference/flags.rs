//! The member's flags and feature gates, for `docs/reference/flags.md`.

use serde_json::{Value, json};

use crate::flags::{FEATURE_GATES, FLAGS, Flag, Kind};

/// A JSON object with the lists `flags` and `gates`.
pub(super) fn text() -> String {
    let flags: Value = FLAGS.iter().map(row).collect();
    let gates = FEATURE_GATES.iter().map(|gate| {
        json!({"name": gate.name, "default": gate.default.to_string(), "effect": gate.effect})
    });
    format!("{:#}\n", json!({"flags": flags, "gates": gates.collect::<Value>()}))
}

fn row(flag: &Flag) -> Value {
    let support = match flag.kind {
        _ if flag.is_own() => "Quorate only",
        Kind::Ignored => "ignored with a warning",
        _ if flag.help.starts_with("No effect") => "ignored",
        _ => "works",
    };
    let successor = match flag.kind {
        Kind::Renamed => format!("`--{}`", flag.successor().name),
        Kind::Gate(gate) => format!("the feature gate `{gate}`"),
        Kind::Removed(what) => format!("none: etcd has removed {what}"),
        _ => String::new(),
    };
    json!({
        "section": flag.section,
        "name": flag.name,
        "type": flag.type_name(),
        "default": flag.default,
        "support": support,
        "help": flag.help,
        "successor": successor,
    })
}
