//! Generates `flags.md` from the JSON that the member and the operator print.

use serde_json::Value;

use super::markdown::{code, prose, table};
use crate::Result;

const INTRODUCTION: &str = "\
# Flags and variables

This page lists the settings of the [member](#member) and of the [operator](#operator).

## Member

These are the flags of `quorate`: all flags of etcd 3.7 in the sections of its help, and those marked \"Quorate only\".
`quorate help flags` prints them.
[How settings are read](../machines/settings.md) describes their precedence, special values and the configuration file.
With the operator, use the [fields of the cluster](../kubernetes/cluster-spec.md) instead.

| support | meaning |
|---|---|
| works | the flag takes effect |
| Quorate only | the flag takes effect; etcd does not have it |
| ignored | the flag is accepted and has no effect |
| ignored with a warning | the same; the member logs a warning at the start |

";

const FORMER_INTRODUCTION: &str = "\
### Flags of etcd 3.5 and 3.6

These names [are accepted with a warning](../machines/settings.md#flags-of-etcd-35-and-36), also as variables and in the configuration file.

";

const GATES_INTRODUCTION: &str = "\
### Feature gates

`--feature-gates=NAME=true,…` accepts these names.
`AllAlpha=true` enables every gate that is off by default and is not named.
`AllBeta=false` disables every gate that is on by default and is not named.

";

const OPERATOR_INTRODUCTION: &str = "\
## Operator

These are the flags of `quorate-operator`.
A flag has precedence over its variable.
The chart sets flags from its [values](chart-values.md#quorate-operator), and passes `extraArgs` on.

";

/// Name, program and meaning of each variable that belongs to no flag.
const VARIABLES: &[[&str; 3]] = &[
    [
        "GODEBUG",
        "all",
        "With `tlsmlkem=0`, TLS uses no [post-quantum key exchange](../machines/certificate-files.md#key-exchange). Other settings are ignored.",
    ],
    [
        "GOMEMLIMIT",
        "member",
        "The memory of the process, such as `2GiB`, if it is less than that of the machine and the container. The [limits for clients](limits.md#memory) are shares of it.",
    ],
    ["NOTIFY_SOCKET", "member", "The socket of systemd, to which the member sends `READY=1`."],
    [
        "QUORATE_LOG",
        "operator",
        "The level of the log: `error`, `warn`, `info` (default), `debug` or `trace`.",
    ],
    ["POD_NAME", "operator", "The name of this operator in the lease."],
    ["HOSTNAME", "operator", "The same, if `POD_NAME` is not set."],
];

/// A flag or a feature gate.
pub(super) struct Row(Value);

impl Row {
    /// The text of a field; empty if it has none.
    pub(super) fn get(&self, field: &str) -> &str {
        self.0[field].as_str().unwrap_or_default()
    }

    fn flag(&self) -> String {
        code(&format!("--{}", self.get("name")))
    }

    fn variable(&self, prefix: &str) -> String {
        code(&format!("{prefix}_{}", self.get("name").to_uppercase().replace('-', "_")))
    }
}

pub(super) fn page() -> Result<String> {
    let gates = rows("quorate", "gates")?;
    let gates = gates.iter().map(|gate| {
        [code(gate.get("name")), code(gate.get("default")), gate.get("effect").to_owned()]
    });
    let operator: Vec<_> = rows("quorate-operator", "flags")?.iter().map(operator_cells).collect();
    let variables: Vec<_> = VARIABLES
        .iter()
        .map(|&[name, program, meaning]| [code(name), program.to_owned(), meaning.to_owned()])
        .collect();
    Ok([
        INTRODUCTION,
        &member(&rows("quorate", "flags")?),
        GATES_INTRODUCTION,
        &table(["gate", "default", "effect"], &gates.collect::<Vec<_>>()),
        OPERATOR_INTRODUCTION,
        &table(["flag", "variable", "default", "meaning"], &operator),
        "## Other variables\n\n",
        &table(["variable", "program", "meaning"], &variables),
    ]
    .concat())
}

/// A list in the output of `PROGRAM reference flags`.
pub(super) fn rows(program: &str, list: &str) -> Result<Vec<Row>> {
    let printed = serde_json::from_str::<Value>(&super::printed(program, "flags")?);
    let rows = printed.and_then(|mut lists| serde_json::from_value::<Vec<_>>(lists[list].take()));
    let rows = rows.map_err(|error| format!("cannot read the {list} of {program}: {error}"))?;
    Ok(rows.into_iter().map(Row).collect())
}

fn member(flags: &[Row]) -> String {
    let mut present = Vec::new();
    let mut former = Vec::new();
    let mut obsolete = Vec::new();
    for row in flags {
        match (row.get("help"), row.get("successor")) {
            ("", "") => obsolete.push(row.flag()),
            ("", successor) => former.push([row.flag(), successor.to_owned()]),
            _ => present.push(row),
        }
    }
    let mut text = String::new();
    for section in present.chunk_by(|a, b| a.get("section") == b.get("section")) {
        let cells: Vec<_> = section.iter().map(|row| member_cells(row)).collect();
        text += &format!("### {}\n\n", section[0].get("section"));
        text += &table(["flag", "variable", "type", "default", "support", "meaning"], &cells);
    }
    format!(
        "{text}{FORMER_INTRODUCTION}{}These obsolete flags are ignored with a warning: {}.\n\n",
        table(["flag", "meaning"], &former),
        obsolete.join(", ")
    )
}

fn member_cells(row: &Row) -> [String; 6] {
    // `ETCD_VERSION` is ignored.
    let variable = if row.get("name") == "version" { String::new() } else { row.variable("ETCD") };
    [
        row.flag(),
        variable,
        row.get("type").to_owned(),
        code(row.get("default")),
        row.get("support").to_owned(),
        prose(row.get("help")),
    ]
}

fn operator_cells(row: &Row) -> [String; 4] {
    // A default that depends on other flags is part of the help text.
    let (help, default) = match row.get("help").split_once("[default: ") {
        Some((help, default)) => (help, prose(default.trim_end_matches(']'))),
        None => (row.get("help"), code(row.get("default"))),
    };
    [row.flag(), row.variable("QUORATE"), default, prose(help) + "."]
}
