//! Translates the settings of a Quorate member into the flags of a version of etcd.
//!
//! Quorate accepts the flags of etcd 3.5 to 3.7 and has some of its own. etcd does not start with a
//! flag that it lacks, and ignores such a variable or key.

use std::collections::BTreeMap;

use member_flags::{FEATURE_GATES, FLAGS, Flag, Kind};

use crate::version::Version;

/// The settings that a member was given, by the name of their flag without dashes. A value is `None`
/// if the member does not show it.
pub type Settings = BTreeMap<String, Option<String>>;

const GATES: &str = "feature-gates";
const V3_6: Version = Version::new(3, 6, 0);

/// How the flags of a Quorate member change for etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdFlags {
    /// As `--name=value`: the settings that clients or peers notice, and the replacements of `lost`.
    pub needed: Vec<String>,
    /// As `--name`: the same, where the member does not show the value.
    pub to_copy: Vec<String>,
    /// As `--name`: the flags that this etcd lacks, or has under another name.
    pub lost: Vec<String>,
}

impl EtcdFlags {
    /// The flags for an etcd of this series.
    pub fn of(settings: &Settings, series: Version) -> EtcdFlags {
        let mut flags = EtcdFlags::default();
        for (given, value) in settings {
            // A later version of Quorate may have more flags.
            let Some(flag) = member_flags::find(given) else {
                continue;
            };
            let present = match flag.kind {
                Kind::Gate(_) => continue,
                _ if flag.name == GATES => continue,
                Kind::Renamed => flag.successor(),
                _ => flag,
            };
            let spelled = spelling(present, series);
            let is_lost = spelled != Some(flag.name);
            if is_lost {
                flags.lost.push(format!("--{given}"));
            }
            // As at the start of a member, the present name has precedence.
            let is_overridden = flag.is_former() && settings.contains_key(present.name);
            if let Some(spelled) = spelled
                && !is_overridden
                && (is_lost || present.is_shared())
            {
                match value {
                    Some(value) => flags.needed.push(format!("--{spelled}={value}")),
                    None => flags.to_copy.push(format!("--{spelled}")),
                }
            }
        }
        flags.add_gates(settings, series);
        flags
    }

    /// The needed flags as a command line, since users paste them.
    pub fn command_line(&self) -> String {
        let words: Vec<String> = self.needed.iter().map(|flag| quoted(flag)).collect();
        words.join(" ")
    }

    fn add_gates(&mut self, settings: &Settings, series: Version) {
        let mut gates = BTreeMap::new();
        for (flag, value) in settings {
            if let Some((_, gate)) = former_gates().find(|(former, _)| former == flag) {
                gates.insert(gate, value.as_deref().unwrap_or("true"));
                self.lost.extend((series >= V3_6).then(|| format!("--{flag}")));
            }
        }
        let list = settings.get(GATES);
        let pairs = list.into_iter().flatten().flat_map(|list| list.split(','));
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        gates.extend(pairs.map(|(gate, value)| (gate.trim(), value.trim())));

        if series < V3_6 {
            self.lost.extend(list.map(|_| format!("--{GATES}")));
            for (flag, gate) in former_gates() {
                self.needed.extend(gates.get(gate).map(|value| format!("--{flag}={value}")));
            }
            return;
        }
        let given = gates.len();
        for gate in FEATURE_GATES.iter().filter(|gate| !series.is_among(gate.etcd)) {
            gates.remove(gate.name);
        }
        if gates.len() < given {
            self.lost.push(format!("--{GATES}"));
        }
        if !gates.is_empty() {
            let pairs = gates.iter().map(|(gate, value)| format!("{gate}={value}"));
            self.needed.push(format!("--{GATES}={}", pairs.collect::<Vec<_>>().join(",")));
        }
    }
}

/// A value as one word of a shell.
pub(crate) fn quoted(value: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.,:/=".contains(letter);
    if value.chars().all(is_plain) {
        value.to_owned()
    } else {
        format!("'{}'", value.replace('\'', r"'\''"))
    }
}

/// The flags of 3.5 that are feature gates from 3.6 on, each with its gate.
fn former_gates() -> impl Iterator<Item = (&'static str, &'static str)> {
    FLAGS.iter().filter_map(|flag| match flag.kind {
        Kind::Gate(gate) => Some((flag.name, gate)),
        _ => None,
    })
}

/// The name that a flag has in this series; `None` if it has no such flag.
fn spelling(present: &'static Flag, series: Version) -> Option<&'static str> {
    let mut renamed = FLAGS.iter().filter(|flag| flag.kind == Kind::Renamed);
    let former = renamed.find(|flag| flag.successor().name == present.name);
    let mut names = [present].into_iter().chain(former);
    names.find(|flag| series.is_among(flag.etcd)).map(|flag| flag.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `line` has the settings as `name=value`, or as `name` if the value is not shown.
    fn translate(line: &str, minor: u64) -> String {
        let settings = line.split_whitespace().map(|word| match word.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (word.to_owned(), None),
        });
        let flags = EtcdFlags::of(&settings.collect(), Version::new(3, minor, 0));
        [flags.command_line(), flags.to_copy.join(" "), flags.lost.join(" ")].join("|")
    }

    #[test]
    fn each_version_gets_its_own_names_and_loses_the_others() {
        #[rustfmt::skip]
        let cases = [
            ("name data-dir max-wals=3", 7, "||"),
            ("auto-defrag=false usage=false", 7, "||--auto-defrag --usage"),
            ("quota-backend-bytes=9 auth-token", 5, "--quota-backend-bytes=9|--auth-token|"),
            ("max-learners=2 log-format", 5, "||--log-format --max-learners"),
            ("max-learners=2 log-format", 6, "--max-learners=2||"),
            ("memory-mlock=true", 5, "--experimental-memory-mlock=true||--memory-mlock"),
            ("experimental-memory-mlock=true", 5, "||"),
            ("experimental-memory-mlock=true", 6, "--memory-mlock=true||--experimental-memory-mlock"),
            ("distributed-tracing-address", 5, "|--experimental-distributed-tracing-address|--distributed-tracing-address"),
            ("corrupt-check-time=1m experimental-corrupt-check-time=2m", 7, "--corrupt-check-time=1m||--experimental-corrupt-check-time"),
            ("enable-v2=false proxy discovery-proxy discovery-token", 5, "||--discovery-token"),
            ("enable-v2=false proxy discovery-proxy discovery-token", 6, "||--enable-v2 --proxy"),
            ("feature-gates=InitialCorruptCheck=true,PriorityRequest=true", 5, "--experimental-initial-corrupt-check=true||--feature-gates"),
            ("feature-gates=InitialCorruptCheck=true,PriorityRequest=true", 6, "--feature-gates=InitialCorruptCheck=true||--feature-gates"),
            ("feature-gates=PriorityRequest=true experimental-initial-corrupt-check=false", 7, "--feature-gates=InitialCorruptCheck=false,PriorityRequest=true||--experimental-initial-corrupt-check"),
            ("cors=*';halt", 7, r"'--cors=*'\'';halt'||"),
        ];
        for (settings, minor, expected) in cases {
            assert_eq!(translate(settings, minor), expected, "{settings} for 3.{minor}");
        }
    }
}
