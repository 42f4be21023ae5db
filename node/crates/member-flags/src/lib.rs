//! The table of a member's flags and feature gates.
//!
//! A row has everything that any part of the project needs to know about a flag. The member parses
//! its command line and writes its help from the table, `migration` translates flags for a version of
//! etcd, and the operator derives the validation of `options.extraArgs`.
#![forbid(unsafe_code)]

mod table;

pub use table::{FEATURE_GATES, FLAGS};

/// A row of the table.
#[derive(Debug)]
pub struct Flag {
    /// Without dashes.
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub etcd: Etcd,
    pub scope: Scope,
    pub operator: Operator,
    /// Empty for a flag of an earlier version.
    pub help: &'static str,
    /// The heading in the help and in the reference.
    pub section: &'static str,
}

/// A name that `--feature-gates` accepts.
#[derive(Debug)]
pub struct FeatureGate {
    pub name: &'static str,
    /// `AllAlpha` applies to the gates that are off by default, and `AllBeta` to the others.
    pub default: bool,
    pub etcd: Etcd,
    /// For the reference, in Markdown.
    pub effect: &'static str,
}

/// The kind of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Text,
    /// Comma-separated URLs; an empty value changes nothing.
    Urls,
    /// Go's `int64`.
    Int,
    /// Go's `uint64`.
    Unsigned,
    /// A Go duration such as `1m30s`.
    Duration,
    /// Has no effect with any value: accepted with a warning.
    Ignored,
    /// Switched on a feature that etcd has removed: accepted with a warning. As in etcd 3.7, the
    /// command line cannot request the feature.
    Removed(&'static str),
    /// The name in etcd 3.5 or 3.6 of the flag without the prefix `experimental-`.
    Renamed,
    /// The flag in etcd 3.5 or 3.6 for this feature gate.
    Gate(&'static str),
}

/// The versions of etcd, from 3.5 on, that have a flag under this name. A number is a minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Etcd {
    All,
    Since(u64),
    /// Including this version.
    Until(u64),
    Only(u64),
    /// Only Quorate has the flag. It also applies next to a configuration file.
    Never,
}

/// Whether the other members need the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Local,
    /// Clients or peers notice the value, so a migration copies it to the new members. It is printed
    /// for that, and must not contain a secret.
    Shared,
    /// As [`Scope::Shared`], and members decide differently if their values differ.
    Equal,
}

/// How a user of the operator sets a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// Not at all: the operator sets it or relies on its default, or it endangers the data.
    Reserved,
    /// Not at all: it has no effect, or has another name now.
    Unsupported,
    /// With this field of `spec.options`.
    Field(&'static str),
    /// In `options.extraArgs`, with a value of its kind.
    Extra,
    /// In `options.extraArgs`, with a value that matches this regular expression.
    Matching(&'static str),
}

/// Finds a flag by its name.
pub fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// The names of the wanted flags, in alphabetical order.
pub fn names(is_wanted: impl Fn(&Flag) -> bool) -> Vec<&'static str> {
    let wanted = FLAGS.iter().filter(|flag| is_wanted(flag));
    let mut names: Vec<_> = wanted.map(|flag| flag.name).collect();
    names.sort_unstable();
    names
}

impl Flag {
    /// Whether only Quorate has the flag.
    pub fn is_own(&self) -> bool {
        self.etcd == Etcd::Never
    }

    /// Whether a new member needs the value too.
    pub fn is_shared(&self) -> bool {
        self.scope != Scope::Local
    }

    /// Whether this is the former name of a flag or of a feature gate.
    pub fn is_former(&self) -> bool {
        matches!(self.kind, Kind::Renamed | Kind::Gate(_))
    }

    /// The flag that has replaced one of the kind [`Kind::Renamed`].
    ///
    /// # Panics
    /// If the flag is of another kind.
    pub fn successor(&self) -> &'static Flag {
        let name = self.name.strip_prefix("experimental-");
        name.and_then(find).expect("a flag of the table")
    }

    /// The kind of the value, also for a flag of an earlier version.
    pub fn value_kind(&self) -> Kind {
        match (self.kind, self.default) {
            (Kind::Gate(_), _) | (Kind::Removed(_), "false") => Kind::Bool,
            (Kind::Renamed, _) => self.successor().value_kind(),
            (kind, _) => kind,
        }
    }

    /// The word for the type of the value, in the help and in the reference.
    pub fn type_name(&self) -> &'static str {
        match self.value_kind() {
            Kind::Bool => "boolean",
            Kind::Urls => "URLs",
            Kind::Int => "integer",
            Kind::Unsigned => "unsigned",
            Kind::Duration => "duration",
            Kind::Text | Kind::Ignored | Kind::Removed(_) | Kind::Renamed | Kind::Gate(_) => {
                "string"
            }
        }
    }
}

impl Etcd {
    /// Whether etcd 3.`minor` is one of these versions.
    pub fn includes(self, minor: u64) -> bool {
        match self {
            Etcd::All => true,
            Etcd::Since(first) => minor >= first,
            Etcd::Until(last) => minor <= last,
            Etcd::Only(only) => minor == only,
            Etcd::Never => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_former_name_has_a_successor() {
        for flag in FLAGS {
            match flag.kind {
                Kind::Renamed => assert_ne!(flag.successor().kind, Kind::Renamed),
                Kind::Gate(name) => {
                    assert!(FEATURE_GATES.iter().any(|gate| gate.name == name), "{name}");
                }
                _ => {}
            }
        }
    }
}
