//! The hidden command `quorate-operator reference TOPIC`, from which xtask writes the pages of
//! `docs/reference/`. Its output is no interface for users.

use clap::{Arg, CommandFactory as _};
use serde_json::{Value, json};

use crate::flags::Flags;

/// The output for a topic; `None` for an unknown one.
pub fn text(topic: &str) -> Option<String> {
    match topic {
        "flags" => Some(flags()),
        "limits" => Some(limits()),
        "metrics" => Some(crate::metrics::metrics_reference()),
        _ => None,
    }
}

/// A JSON object with the list `flags`.
fn flags() -> String {
    let flags: Value = Flags::command().get_arguments().map(row).collect();
    format!("{:#}\n", json!({"flags": flags}))
}

fn row(flag: &Arg) -> Value {
    let mut help = flag.get_help().map(ToString::to_string).unwrap_or_default();
    let values = flag.get_possible_values();
    match flag.get_value_names() {
        Some([unit]) if unit == "SECONDS" => help += ", in seconds",
        Some([unit]) if unit != "BOOL" && !values.is_empty() => {
            let values = values.iter().map(|value| format!("`{}`", value.get_name()));
            help += &format!(": {}", values.collect::<Vec<_>>().join(" or "));
        }
        _ => {}
    }
    let default = flag.get_default_values().first().and_then(|value| value.to_str());
    json!({"name": flag.get_long(), "default": default, "help": help})
}

fn limits() -> String {
    let limits = [
        format!("crd::CLUSTER_NAME_MAX {}\n", crd::CLUSTER_NAME_MAX),
        format!("crd::LIFETIME_MAX_DAYS {}\n", crd::LIFETIME_MAX_DAYS),
        format!("crd::REPLICAS_MAX {}\n", crd::REPLICAS_MAX),
    ];
    limits.concat()
}
