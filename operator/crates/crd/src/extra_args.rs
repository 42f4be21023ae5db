//! `options.extraArgs`: which flags of a member a user may set, and with which values.
//!
//! The rules come from the column `operator` of the table of flags.

use std::borrow::Cow;
use std::collections::BTreeMap;

use member_flags::{FLAGS, Flag, Kind, Operator};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Enough for a list of cipher suites. The cost of the rules grows with it.
const LENGTH_MAX: u32 = 512;

/// A flag of a member, as `--NAME=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExtraArg(pub String);

impl JsonSchema for ExtraArg {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "ExtraArg".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let reserved = is_one_of(|flag| flag.operator == Operator::Reserved);
        let typed = is_one_of(|flag| matches!(flag.operator, Operator::Field(_)));
        let allowed = allowed();
        let rule = |rule: String, message: &str| json!({"rule": rule, "message": message});
        let rules = [
            rule(
                format!("!({reserved})"),
                "options.extraArgs must not have this flag: the operator controls it, or it endangers the data",
            ),
            rule(
                format!("!({typed})"),
                "options.extraArgs must not have a flag that has its own field; see `kubectl explain quoratecluster.spec.options`",
            ),
            rule(
                format!("{reserved} || {typed} || self.matches('^--({allowed})$')"),
                "options.extraArgs has an unknown flag or an invalid value, expected --NAME=VALUE as in `quorate help flags`",
            ),
        ];
        json_schema!({"type": "string", "maxLength": LENGTH_MAX, "x-kubernetes-validations": rules})
    }
}

/// The CEL expression for an argument that names one of these flags. A list costs far less than a
/// regular expression, and the API server limits the cost of a rule.
fn is_one_of(is_wanted: fn(&Flag) -> bool) -> String {
    format!("self.split('=')[0] in ['--{}']", member_flags::names(is_wanted).join("', '--"))
}

/// The regular expression for `NAME=VALUE` of all flags that a user may set.
fn allowed() -> String {
    let mut names_by_values: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for flag in FLAGS {
        let values = match (flag.operator, flag.kind) {
            (Operator::Reserved | Operator::Unsupported | Operator::Field(_), _) => continue,
            (Operator::Matching(values), _) => values,
            (Operator::Extra, Kind::Bool) => "true|false",
            (Operator::Extra, Kind::Int | Kind::Unsigned) => "[0-9]{1,10}",
            (Operator::Extra, Kind::Duration) => "0|([0-9]{1,6}([.][0-9]+)?(ns|us|ms|s|m|h))+",
            (Operator::Extra, _) => ".*",
        };
        names_by_values.entry(values).or_default().push(flag.name);
    }
    let groups = names_by_values.iter();
    let groups = groups.map(|(values, names)| format!("({})=({values})", names.join("|")));
    groups.collect::<Vec<_>>().join("|")
}
