//! Generates `flags.md` from the member's table of flags and the operator's struct for clap.

use std::collections::BTreeSet;

use super::interface::Interface;
use super::markdown::{code, prose, table};
use super::source::{Source, literal, literals};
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

/// Name, default and effect of each feature gate. The code has only the names as data.
const GATES: &[[&str; 3]] = &[
    [
        "CompactHashCheck",
        "false",
        "the leader compares the hashes of the members after compactions, every `--compact-hash-check-time`",
    ],
    [
        "FastLeaseKeepAlive",
        "true",
        "the leader renews a lease without waiting until the committed entries are applied",
    ],
    [
        "InitialCorruptCheck",
        "false",
        "a member compares its hash with those of its peers before it serves clients",
    ],
    [
        "LeaseCheckpoint",
        "false",
        "the leader replicates the remaining TTL of leases, so that a new leader does not reset it",
    ],
    [
        "LeaseCheckpointPersist",
        "false",
        "members store the remaining TTL in the database, whatever the cluster version",
    ],
    [
        "PriorityRequest",
        "false",
        "revocations of leases are accepted with twice as many unapplied entries as other writes",
    ],
    [
        "SetMemberLocalAddr",
        "false",
        "connections to peers come from the first IP address in `--initial-advertise-peer-urls` that is not a loopback address",
    ],
    [
        "StopGRPCServiceOnDefrag",
        "false",
        "the gRPC health service reports `NOT_SERVING` during a defragmentation",
    ],
    ["TxnModeWriteWithSharedBuffer", "true", IGNORED],
];

const IGNORED: &str = "ignored with a warning";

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

struct Flag {
    /// Without dashes.
    name: String,
    default: String,
    help: String,
}

/// A row of the member's table.
struct Row<'a> {
    section: String,
    flag: Flag,
    /// The expression of its kind, such as `Gate("CompactHashCheck")`.
    kind: &'a str,
}

pub(super) fn page(source: &Source, interface: &Interface) -> Result<String> {
    // `ETCD_CONFIG_FILE` has the row of its flag.
    interface.expect_covered("variable ", |name| {
        name == "ETCD_CONFIG_FILE" || VARIABLES.iter().any(|row| row[0] == name)
    })?;
    let variables: Vec<_> = VARIABLES
        .iter()
        .map(|&[name, program, meaning]| [code(name), program.to_owned(), meaning.to_owned()])
        .collect();
    Ok([
        INTRODUCTION,
        &member(source, interface)?,
        GATES_INTRODUCTION,
        &gates(source)?,
        OPERATOR_INTRODUCTION,
        &operator(source, interface)?,
        "## Other variables\n\n",
        &table(["variable", "program", "meaning"], &variables),
    ]
    .concat())
}

/// The default of a flag of the member.
pub(super) fn member_default(source: &Source, name: &str) -> Result<String> {
    let found = member_rows(source)?.into_iter().find(|row| row.flag.name == name);
    let row = found.ok_or_else(|| format!("the member has no flag --{name}"))?;
    Ok(row.flag.default)
}

fn member(source: &Source, interface: &Interface) -> Result<String> {
    let rows = member_rows(source)?;
    expect_flags(interface, "quorate", rows.iter().map(|row| &row.flag))?;
    let own = literals(source.after("migration", "const QUORATE_FLAGS: &[&str] = &[")?);
    let mut present = Vec::new();
    let mut former = Vec::new();
    let mut obsolete = Vec::new();
    for row in &rows {
        let name = code(&format!("--{}", row.flag.name));
        if let Some(meaning) = former_meaning(&row.flag.name, row.kind) {
            former.push([name, meaning]);
        } else if row.kind == "Ignored" && row.flag.help.is_empty() {
            obsolete.push(name);
        } else {
            present.push(row);
        }
    }
    let mut text = String::new();
    for section in present.chunk_by(|a, b| a.section == b.section) {
        let cells = section.iter().map(|row| member_cells(row, &own));
        let cells = cells.collect::<Result<Vec<_>>>()?;
        text += &format!("### {}\n\n", section[0].section);
        text += &table(["flag", "variable", "type", "default", "support", "meaning"], &cells);
    }
    Ok(format!(
        "{text}{FORMER_INTRODUCTION}{}These obsolete flags are ignored with a warning: {}.\n\n",
        table(["flag", "meaning"], &former),
        obsolete.join(", ")
    ))
}

/// `own` has the names of the flags that only Quorate has.
fn member_cells(row: &Row<'_>, own: &[String]) -> Result<[String; 6]> {
    let flag = &row.flag;
    let name = code(&format!("--{}", flag.name));
    let meaning = prose(&flag.help);
    if meaning.is_empty() {
        return Err(format!("the flag {name} has no help text"));
    }
    // `ETCD_VERSION` is ignored.
    let has_variable = flag.name != "version";
    let variable = has_variable.then(|| variable("ETCD", &flag.name));
    let support =
        if own.contains(&flag.name) { "Quorate only" } else { support(row.kind, &flag.help) };
    Ok([
        name,
        code(&variable.unwrap_or_default()),
        type_name(row.kind)?.to_owned(),
        code(&flag.default),
        support.to_owned(),
        meaning,
    ])
}

/// The meaning of a flag that only etcd 3.5 or 3.6 has; `None` for other flags.
fn former_meaning(name: &str, kind: &str) -> Option<String> {
    if kind == "Renamed" {
        return Some(format!("`--{}`", name.strip_prefix("experimental-")?));
    }
    let (variant, argument) = kind.split_once('(')?;
    let (argument, _) = literal(argument)?;
    match variant {
        "Gate" => Some(format!("the feature gate `{argument}`")),
        "Removed" => Some(format!("none: etcd has removed {argument}")),
        _ => None,
    }
}

/// Parses the member's table, in which a line `["Title"]` begins a section.
fn member_rows(source: &Source) -> Result<Vec<Row<'_>>> {
    let lines = source.after("node", "= flags! {\n")?.lines().map(str::trim);
    let mut rows = Vec::new();
    let mut section = String::new();
    for line in lines.take_while(|line| *line != "};") {
        if let Some((title, _)) = line.strip_prefix('[').and_then(literal) {
            section = title;
        } else if !line.is_empty() && !line.starts_with("//") {
            let (flag, kind) =
                member_flag(line).ok_or_else(|| format!("cannot parse the flag `{line}`"))?;
            rows.push(Row { section: section.clone(), flag, kind });
        }
    }
    Ok(rows)
}

/// Parses `"name" Kind, "default", "Help.";`.
fn member_flag(line: &str) -> Option<(Flag, &str)> {
    let (name, rest) = literal(line)?;
    let (kind, rest) = rest.split_once(',')?;
    let [default, help] = literals(rest).try_into().ok()?;
    Some((Flag { name, default, help }, kind.trim()))
}

/// Returns the word for the column "support".
fn support(kind: &str, help: &str) -> &'static str {
    match kind {
        "Ignored" => IGNORED,
        _ if help.starts_with("No effect") => "ignored",
        _ => "works",
    }
}

/// Returns the word for the column "type", which `quorate help flags` uses too.
fn type_name(kind: &str) -> Result<&'static str> {
    Ok(match kind {
        "Bool" => "boolean",
        "Text" | "Ignored" => "string",
        "Urls" => "URLs",
        "Int" => "integer",
        "Unsigned" => "unsigned",
        "Duration" => "duration",
        _ => return Err(format!("the kind of flag `{kind}` is unknown")),
    })
}

fn gates(source: &Source) -> Result<String> {
    let names = literals(source.after("node", "const FEATURE_GATES: &[&str] = &[")?);
    if !names.iter().eq(GATES.iter().map(|row| row[0])) {
        return Err(format!(
            "the member has the feature gates {names:?}; update GATES in xtask/src/reference/flags.rs"
        ));
    }
    let rows: Vec<_> = GATES
        .iter()
        .map(|&[name, default, effect]| [code(name), code(default), effect.to_owned()])
        .collect();
    Ok(table(["gate", "default", "effect"], &rows))
}

fn operator(source: &Source, interface: &Interface) -> Result<String> {
    let flags = operator_flags(source.after("operator", "struct Flags {\n")?)?;
    expect_flags(interface, "quorate-operator", flags.iter())?;
    let row = |flag: &Flag| {
        // A default that depends on other flags is part of the help text.
        let (help, default) = match flag.help.split_once("[default: ") {
            Some((help, default)) => (help, prose(default.trim_end_matches(']'))),
            None => (flag.help.as_str(), code(&flag.default)),
        };
        let name = format!("--{}", flag.name);
        let variable = variable("QUORATE", &flag.name);
        [code(&name), code(&variable), default, prose(help) + "."]
    };
    let rows: Vec<_> = flags.iter().map(row).collect();
    Ok(table(["flag", "variable", "default", "meaning"], &rows))
}

/// Parses the fields of a struct that derives clap's `Parser`.
fn operator_flags(fields: &str) -> Result<Vec<Flag>> {
    let mut flags = Vec::new();
    let mut help = String::new();
    let mut attribute = String::new();
    for line in fields.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            help += comment;
        } else if line.starts_with("//") || line.is_empty() {
        } else if attribute.ends_with(']') {
            let help = std::mem::take(&mut help);
            let attribute = std::mem::take(&mut attribute);
            let flag = operator_flag(line, &attribute, help);
            flags.push(flag.ok_or_else(|| format!("cannot parse the flag `{attribute} {line}`"))?);
        } else {
            attribute += line;
        }
    }
    Ok(flags)
}

fn operator_flag(field: &str, attribute: &str, mut help: String) -> Option<Flag> {
    if help.is_empty() || !attribute.starts_with("#[arg(long") {
        return None;
    }
    let argument = |key| attribute.split_once(key).map(|(_, rest)| rest);
    let name = match argument("long = ") {
        Some(rest) => literal(rest)?.0,
        None => field.split(':').next()?.rsplit(' ').next()?.replace('_', "-"),
    };
    let default = match (argument("default_value = \""), argument("default_value_t = ")) {
        (Some(rest), _) => rest.split('"').next()?,
        (None, Some(rest)) => rest.split([',', ')']).next()?,
        (None, None) => "",
    };
    if let Some(rest) = argument("PossibleValuesParser::new([") {
        let values: Vec<String> = literals(rest).iter().map(|value| code(value)).collect();
        help += &format!(": {}", values.join(" or "));
    }
    let default = default.to_owned();
    let help = match argument("value_name = \"SECONDS\"") {
        Some(_) => help + ", in seconds",
        None => help,
    };
    Some(Flag { name, default, help })
}

fn expect_flags<'a>(
    interface: &Interface,
    program: &str,
    flags: impl Iterator<Item = &'a Flag>,
) -> Result<()> {
    let names: BTreeSet<&str> = flags.map(|flag| flag.name.as_str()).collect();
    interface.expect_covered(&format!("flag {program} --"), |name| {
        name == "help" || names.contains(name)
    })
}

fn variable(prefix: &str, flag: &str) -> String {
    format!("{prefix}_{}", flag.to_uppercase().replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_of_the_member_needs_a_default_and_a_help_text() {
        let (flag, kind) = member_flag(r#""a-b" Gate("c"), "0", "D, e.";"#).unwrap();
        let found = [&flag.name, kind, &flag.default, &flag.help];
        assert_eq!(found, ["a-b", r#"Gate("c")"#, "0", "D, e."]);
        assert!(member_flag(r#""a" Text, DEFAULT, "B.";"#).is_none());
    }

    #[test]
    fn an_unknown_kind_is_an_error() {
        assert_eq!(support("Bool", "A."), "works");
        assert_eq!(support("Bool", "No effect."), "ignored");
        assert_eq!(type_name("Bool").unwrap(), "boolean");
        assert!(type_name("Float").is_err());
    }

    #[test]
    fn a_field_of_the_operator_needs_a_help_text() {
        let fields = "/// A\n#[arg(\nlong,\ndefault_value_t = 8\n)]\npub a_b: u8,\n}\n";
        let flags = operator_flags(fields).unwrap();
        assert_eq!([&flags[0].name, &flags[0].default], ["a-b", "8"]);
        assert!(operator_flags("#[arg(long)]\npub a: u8,\n}\n").is_err());
    }
}
