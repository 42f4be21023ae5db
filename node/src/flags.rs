//! Command-line flags with the syntax of Go's `flag` package, as in etcd: `-x` and `--x`, `-x=v`
//! and `-x v`, booleans only as `-x` or `-x=v`; the first argument that is not a flag ends them.
//!
//! The crate `member-flags` has their table. A flag that has no effect causes a warning at the start.

mod former;

use std::collections::BTreeMap;

use member_flags::Kind::{
    Bool, Duration, Gate, Ignored, Int, Removed, Renamed, Text, Unsigned, Urls,
};
use member_flags::{Etcd, Operator, Scope};
pub(crate) use member_flags::{FEATURE_GATES, FLAGS, Flag, Kind, find};

/// The common names that may use the client port. As in etcd, only a file can set them.
pub(crate) const CLIENT_NAMES: Flag = Flag {
    name: "client-transport-security.allowed-cn",
    kind: Text,
    default: "",
    etcd: Etcd::All,
    scope: Scope::Local,
    operator: Operator::Reserved,
    help: "",
    section: "",
};

/// Flags that are validated and have no effect, because no value would make a difference.
#[cfg(test)]
pub(crate) const WITHOUT_EFFECT: &[(&str, &str)] =
    &[("socket-reuse-address", "the listeners of Go and of Quorate always have this option")];

/// The given values by the names of their flags.
#[derive(Debug, Default, Clone)]
pub(crate) struct Given {
    values: BTreeMap<&'static str, String>,
    /// The items of lists of names in a file, which may contain commas and spaces.
    names: BTreeMap<&'static str, Vec<String>>,
    /// The former names that are variables or keys, each with its origin as warnings name it.
    optional: BTreeMap<&'static str, String>,
    /// etcd omits some checks of flags for a file.
    pub is_from_file: bool,
    /// The keys of the file that apply here, and that etcd ignores.
    pub keys_ignored_by_etcd: Vec<String>,
}

/// An invalid command line or environment. The texts contain the flag, its value and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("flag provided but not defined: -{0}; `quorate help flags` lists the flags")]
    Unknown(String),
    #[error("flag needs an argument: -{0}")]
    NoValue(String),
    #[error("invalid value {value:?} for flag --{flag}: {why}")]
    Bad {
        /// The name without dashes.
        flag: &'static str,
        value: String,
        /// The expected value.
        why: String,
    },
    /// The texts of etcd 3.6 for a setting that is given under its former and its present name.
    #[error("cannot set --experimental-{0} and --{0} at the same time, please use --{0} only")]
    BothNames(&'static str),
    #[error(
        "cannot specify both flags: --{flag}={value} and --feature-gates={gate} at the same time, please just use --feature-gates={gate}"
    )]
    FlagAndGate {
        flag: &'static str,
        value: String,
        /// As `Name=value`.
        gate: String,
    },
    #[error("environment variable {variable}: {error}")]
    Variable { variable: String, error: Box<Error> },
    #[error(
        "{0:?} is not a valid flag; flags begin with - or --, and `quorate help` lists the commands"
    )]
    Stray(String),
    /// `-h`, `--help`
    #[error("help requested")]
    Help,
}

impl Given {
    /// Parses a command line without the program's name.
    pub(crate) fn from_arguments(arguments: &[String]) -> Result<Self, Error> {
        let mut given = Self::default();
        let mut rest = arguments.iter().peekable();
        while let Some(word) = rest.next() {
            let Some(body) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                return Err(Error::Stray(word.clone()));
            };
            if body.is_empty() {
                match rest.next() {
                    Some(stray) if word == "--" => return Err(Error::Stray(stray.clone())),
                    None if word == "--" => break,
                    _ => return Err(Error::Stray(word.clone())),
                }
            }
            let (name, value) = match body.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (body, None),
            };
            if name == "h" || name == "help" {
                return Err(Error::Help);
            }
            let flag = find(name).ok_or_else(|| Error::Unknown(name.to_owned()))?;
            let value = match value {
                Some(value) => value,
                None if flag.value_kind() == Bool => "true".to_owned(),
                // In etcd these are booleans, so the next flag is not their value.
                None if flag.kind == Ignored && flag.default.is_empty() => {
                    let value = rest.next_if(|next| !next.starts_with('-'));
                    value.cloned().unwrap_or_default()
                }
                None => rest.next().cloned().ok_or_else(|| Error::NoValue(name.to_owned()))?,
            };
            if let Removed(what) = flag.kind
                && !means(&value, flag.default)
            {
                return Err(Error::Bad {
                    flag: flag.name,
                    value,
                    why: format!("etcd has removed {what}; remove the flag"),
                });
            }
            given.set(flag, value)?;
        }
        Ok(given)
    }

    /// Adds the `ETCD_*` variables whose flags were not given. Adds a warning for each that has no
    /// effect.
    pub(crate) fn add_environment(
        &mut self,
        environment: impl Iterator<Item = (String, String)>,
        warn: &mut Vec<String>,
    ) -> Result<(), Error> {
        for (variable, value) in environment {
            let Some(rest) = variable.strip_prefix("ETCD_") else {
                continue;
            };
            let name = rest.to_ascii_lowercase().replace('_', "-");
            match find(&name) {
                _ if value.is_empty() => {}
                // Container images set it to the version of etcd.
                Some(flag) if flag.name == "version" => warn.push(format!(
                    "environment variable {variable}={value} is ignored: it is not a setting"
                )),
                Some(flag) if self.is_set(flag.name) => warn.push(format!(
                    "environment variable {variable} is ignored: it is shadowed by the flag --{name}; unset one of them"
                )),
                Some(flag) if flag.is_former() => {
                    let origin = format!("environment variable {variable}");
                    self.set_optional(flag, origin, warn, |given| given.set(flag, value));
                }
                Some(flag) => self.set(flag, value).map_err(|error| Error::Variable {
                    variable,
                    error: error.into(),
                })?,
                None => warn.push(format!(
                    "unrecognized environment variable {variable} is ignored{}",
                    nearest(&name)
                )),
            }
        }
        Ok(())
    }

    /// Sets a value after checking its kind; for flags, environment and file.
    pub(crate) fn set(&mut self, flag: &'static Flag, value: String) -> Result<(), Error> {
        let expected = match flag.value_kind() {
            // etcd 3.7 does not read such a variable or key.
            _ if matches!(flag.kind, Removed(_)) => None,
            Bool if parse_bool(&value).is_none() => Some("expected true or false"),
            kind @ (Int | Unsigned) => match parse_int(&value) {
                None => Some("expected a whole number"),
                Some(..0) if kind == Unsigned => Some("expected 0 or more"),
                Some(number) if kind == Unsigned && u64::try_from(number).is_ok() => None,
                Some(number) if i64::try_from(number).is_ok() => None,
                Some(_) => Some("expected a number that fits into 64 bits"),
            },
            Duration if parse_duration(&value).is_none() => {
                Some("expected a duration such as 100ms, 5s or 1m30s, of at most 292 years")
            }
            _ => None,
        };
        if let Some(why) = expected {
            return Err(Error::Bad { flag: flag.name, value, why: why.to_owned() });
        }
        let value = match self.values.get(flag.name) {
            _ if flag.kind == Urls && value.is_empty() => self.text(flag.name).to_owned(),
            Some(earlier) if flag.name == "feature-gates" => format!("{earlier},{value}"),
            _ => value,
        };
        self.names.remove(flag.name);
        self.values.insert(flag.name, value);
        Ok(())
    }

    /// Sets a list of a file. The names that a port allows are kept exactly as they are.
    pub(crate) fn set_list(
        &mut self,
        flag: &'static Flag,
        items: Vec<String>,
    ) -> Result<(), Error> {
        self.set(flag, items.join(","))?;
        if flag.name.contains("allowed-") {
            self.names.insert(flag.name, items);
        }
        Ok(())
    }

    /// Whether the flag was given at all.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The value given, or the default.
    pub(crate) fn text(&self, name: &'static str) -> &str {
        match self.values.get(name) {
            Some(value) => value,
            None if name == CLIENT_NAMES.name => CLIENT_NAMES.default,
            None => find(name).expect("a flag of the table").default,
        }
    }

    /// A boolean flag's value.
    pub(crate) fn bool(&self, name: &'static str) -> bool {
        parse_bool(self.text(name)).expect("checked when set")
    }

    /// A whole number's value. No limit above `i64::MAX` can be reached, so it stands for them.
    pub(crate) fn int(&self, name: &'static str) -> i64 {
        let number = parse_int(self.text(name)).expect("checked when set");
        i64::try_from(number).unwrap_or(i64::MAX)
    }

    /// A duration's value; zero for `0`.
    pub(crate) fn duration(&self, name: &'static str) -> std::time::Duration {
        parse_duration(self.text(name)).expect("checked when set")
    }

    /// The trimmed items of a comma-separated list, without empty ones.
    pub(crate) fn list(&self, name: &'static str) -> Vec<String> {
        let names = self.names.get(name).cloned();
        names.unwrap_or_else(|| split_list(self.text(name)))
    }
}

/// Splits a comma-separated list into its trimmed items, without empty ones.
pub(crate) fn split_list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|s| !s.is_empty()).map(str::to_owned).collect()
}

/// Suggests the most similar flag or feature gate, as the end of a sentence.
pub(crate) fn nearest(unknown: &str) -> String {
    /// The part of the characters that may differ.
    const DIFFERENT_MAX: f64 = 0.3;
    // Many flags of former versions had the prefix `experimental-`.
    let unknown = unknown.to_ascii_lowercase().replace('_', "-");
    let unknown = unknown.strip_prefix("experimental-").unwrap_or(&unknown);
    let flags =
        FLAGS.iter().filter(|flag| !matches!(flag.kind, Ignored | Removed(_) | Renamed | Gate(_)));
    let flags = flags.map(|flag| (strsim::normalized_levenshtein(unknown, flag.name), flag.name));
    let flags = flags.map(|(likeness, name)| (likeness, format!("--{name}")));
    let switch = unknown.strip_prefix("enable-").unwrap_or(unknown);
    let switch = switch.strip_suffix("-enabled").unwrap_or(switch).replace('-', "");
    let gates = FEATURE_GATES.iter().map(|gate| gate.name).map(|gate| {
        let likeness = strsim::normalized_levenshtein(&switch, &gate.to_ascii_lowercase());
        (likeness, format!("--feature-gates={gate}=true"))
    });
    let best = flags.chain(gates).max_by(|a, b| a.0.total_cmp(&b.0));
    match best {
        Some((likeness, name)) if likeness >= 1.0 - DIFFERENT_MAX => {
            format!("; the most similar setting is {name}")
        }
        _ => String::new(),
    }
}

/// Whether a value equals the default, possibly in another form.
fn means(value: &str, default: &str) -> bool {
    fn same<T: PartialEq>(read: impl Fn(&str) -> Option<T>, value: &str, default: &str) -> bool {
        matches!((read(value), read(default)), (Some(a), Some(b)) if a == b)
    }
    // The default determines the kind: `1` is a number if the default is a number.
    value == default
        || match default {
            "true" | "false" => same(parse_bool, value, default),
            _ => same(parse_int, value, default) || same(parse_duration, value, default),
        }
}

/// Parses a whole number like Go: also `10_000`, `0x10`, `0b1`, `0o17` and `017`. The caller
/// checks its range.
pub(crate) fn parse_int(text: &str) -> Option<i128> {
    let (negative, digits) = match text.strip_prefix(['-', '+']) {
        Some(rest) => (text.starts_with('-'), rest),
        None => (false, text),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.split_at_checked(2) {
        Some(("0x", rest)) => (16, rest.strip_prefix('_').unwrap_or(rest)),
        Some(("0b", rest)) => (2, rest.strip_prefix('_').unwrap_or(rest)),
        Some(("0o", rest)) => (8, rest.strip_prefix('_').unwrap_or(rest)),
        Some(_) if lower.starts_with('0') => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let digits = match radix {
        8 => digits.strip_prefix('_').unwrap_or(digits),
        _ => digits,
    };
    // Underscores are allowed only between digits.
    if digits.split('_').any(str::is_empty) || digits.starts_with(['-', '+']) {
        return None;
    }
    let magnitude = i128::from_str_radix(&digits.replace('_', ""), radix).ok()?;
    Some(if negative { -magnitude } else { magnitude })
}

/// Parses a boolean like Go.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a duration like Go. A negative one becomes zero, which has the same effect for all of
/// etcd's flags.
pub(crate) fn parse_duration(text: &str) -> Option<std::time::Duration> {
    let nanoseconds = duration::parse_signed(text)?;
    Some(std::time::Duration::from_nanos(nanoseconds.try_into().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(line: &str) -> Result<Given, Error> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Given::from_arguments(&words)
    }

    #[test]
    fn one_or_two_dashes_and_an_optional_equals_sign_are_accepted() {
        let g =
            given("-name a --data-dir=/d --pre-vote=false --unsafe-no-fsync --max-wals 3").unwrap();
        assert_eq!(g.text("name"), "a");
        assert_eq!(g.text("data-dir"), "/d");
        assert!(!g.bool("pre-vote"));
        assert!(g.bool("unsafe-no-fsync"));
        assert_eq!(g.int("max-wals"), 3);
        assert_eq!(g.int("max-snapshots"), 5);
    }

    #[test]
    fn flags_of_former_versions_are_accepted() {
        for line in ["--discovery= --name a", "--force --name a", "--snapshot 5 --name a -v"] {
            assert_eq!(given(line).expect(line).text("name"), "a", "{line}");
        }
    }

    #[test]
    fn an_error_contains_flag_and_value() {
        let text = |line: &str| given(line).unwrap_err().to_string();
        assert_eq!(
            text("--max-wals=x"),
            "invalid value \"x\" for flag --max-wals: expected a whole number"
        );
        assert!(text("--nope").starts_with("flag provided but not defined: -nope"));
        assert!(text("--name").starts_with("flag needs an argument: -name"));
        assert!(text("member").contains("is not a valid flag"));
    }

    /// The values from the environment, and the warnings.
    fn from_environment(line: &str, variables: &[(&str, &str)]) -> (Given, Vec<String>) {
        let mut given = given(line).unwrap();
        let mut warnings = Vec::new();
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        given.add_environment(variables, &mut warnings).unwrap();
        (given, warnings)
    }

    #[test]
    fn a_flag_has_precedence_over_the_environment_with_a_warning() {
        let variables = [("ETCD_NAME", "b"), ("ETCD_MAX_WALS", "7"), ("HOME", "/")];
        let (given, warnings) = from_environment("--name a", &variables);
        assert_eq!(given.text("name"), "a");
        assert_eq!(given.int("max-wals"), 7);
        assert!(
            matches!(&warnings[..], [warning] if warning.contains("ETCD_NAME is ignored") && warning.contains("--name")),
            "{warnings:?}"
        );
    }

    #[test]
    fn unknown_variables_cause_a_warning_and_have_no_effect() {
        let variables = [
            ("ETCD_VERSION", "v3.7.3"),
            ("ETCD_PORT", "tcp://10.0.0.1:2379"),
            ("ETCD_INITIAL_CORRUPT_CHECK", "true"),
            ("ETCD_SNAPSHOT_CUONT", "5"),
            ("ETCD_UNSUPPORTED_ARCH", ""),
        ];
        let (given, warnings) = from_environment("", &variables);
        assert!(given.values.is_empty(), "{given:?}");
        assert_eq!(warnings.len(), 4, "{warnings:?}");
        assert!(warnings[0].contains("ETCD_VERSION=v3.7.3 is ignored"), "{}", warnings[0]);
        assert!(warnings[1].ends_with("ETCD_PORT is ignored"), "{}", warnings[1]);
        let nearest = "is --feature-gates=InitialCorruptCheck=true";
        assert!(warnings[2].ends_with(nearest), "{}", warnings[2]);
        assert!(warnings[3].ends_with("is --snapshot-count"), "{}", warnings[3]);
    }

    #[test]
    fn numbers_have_the_syntax_of_go() {
        for (text, expected) in [
            ("10", Some(10)),
            ("+10", Some(10)),
            ("-0x10", Some(-16)),
            ("1_000_000", Some(1_000_000)),
            ("0x_ff", Some(255)),
            ("0b101", Some(5)),
            ("0o17", Some(15)),
            ("017", Some(15)),
            ("0_17", Some(15)),
            ("0", Some(0)),
            ("-9223372036854775808", Some(i64::MIN.into())),
            ("18446744073709551615", Some(u64::MAX.into())),
            ("", None),
            ("-", None),
            ("--1", None),
            ("+-1", None),
            ("0x-1", None),
            ("_1", None),
            ("1_", None),
            ("1__0", None),
            ("08", None),
            ("0x", None),
            ("1e4", None),
            (" 1", None),
            ("é", None),
        ] {
            assert_eq!(parse_int(text), expected, "{text:?}");
        }
    }

    #[test]
    fn a_negative_duration_is_zero() {
        assert_eq!(parse_duration("-1s"), Some(std::time::Duration::ZERO));
    }
}
