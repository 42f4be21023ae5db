//! Translates the settings of a Quorate member into the flags of a version of etcd.
//!
//! Quorate accepts the flags of etcd 3.5 to 3.7 and has some of its own. etcd does not start with a
//! flag that it lacks, and ignores such a variable or key.

use std::collections::BTreeMap;

use crate::version::Version;

/// The settings that a member was given, by the name of their flag without dashes. A value is `None`
/// if the member does not show it.
pub type Settings = BTreeMap<String, Option<String>>;

/// The flags that no etcd has.
pub const QUORATE_FLAGS: &[&str] = &[
    "audit-log-max-bytes",
    "audit-log-path",
    "audit-on-failure",
    "audit-reads",
    "audit-writes",
    "auto-defrag",
    "auto-repair",
    "auto-withdraw",
    "hold-cluster-version",
    "index-cache-min-bytes",
    "quorate-membership-rule",
    "repair-diverged",
    "scrub-interval",
    "usage",
];

/// The flags that a new member needs too, since clients or peers notice them. Their values are
/// printed, so none of them may contain a secret.
pub const SETTINGS: &[&str] = &[
    "auth-token",
    "auth-token-ttl",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "auto-tls",
    "bcrypt-cost",
    "cipher-suites",
    "client-cert-allowed-hostname",
    "client-cert-auth",
    "compact-hash-check-time",
    "corrupt-check-time",
    "cors",
    "election-timeout",
    "enable-grpc-gateway",
    "feature-gates",
    "grpc-keepalive-min-time",
    "heartbeat-interval",
    "host-whitelist",
    "max-concurrent-streams",
    "max-learners",
    "max-request-bytes",
    "max-txn-ops",
    "peer-auto-tls",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-client-cert-auth",
    "peer-skip-client-san-verification",
    "quota-backend-bytes",
    "snapshot-count",
    "strict-reconfig-check",
    "tls-max-version",
    "tls-min-version",
    "watch-progress-notify-interval",
];

const FORMER: &str = "experimental-";
const GATES: &str = "feature-gates";
const V3_6: Version = Version::new(3, 6, 0);
const V3_7: Version = Version::new(3, 7, 0);

/// The flags that have the prefix [`FORMER`] in 3.5, and none from 3.6 on.
const RENAMED: &[&str] = &[
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// The flags of 3.5 that are feature gates from 3.6 on.
const FORMER_GATES: &[(&str, &str)] = &[
    ("experimental-compact-hash-check-enabled", "CompactHashCheck"),
    ("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
    ("experimental-enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    ("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    ("experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    ("experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),
];

const GATES_FROM_3_7: &[&str] = &["FastLeaseKeepAlive", "PriorityRequest"];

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
            if given == GATES || former_gate(given).is_some() {
                continue;
            }
            let present = given.strip_prefix(FORMER).filter(|name| RENAMED.contains(name));
            let name = present.unwrap_or(given);
            let spelled = spelling(name, series);
            let is_lost = spelled.as_ref() != Some(given);
            if is_lost {
                flags.lost.push(format!("--{given}"));
            }
            // As at the start of a member, the present name has precedence.
            let is_overridden = present.is_some_and(|name| settings.contains_key(name));
            if let Some(spelled) = spelled
                && !is_overridden
                && (is_lost || SETTINGS.contains(&name))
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
            if let Some(gate) = former_gate(flag) {
                gates.insert(gate, value.as_deref().unwrap_or("true"));
                self.lost.extend((series >= V3_6).then(|| format!("--{flag}")));
            }
        }
        let list = settings.get(GATES);
        let pairs = list.into_iter().flatten().flat_map(|list| list.split(','));
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        gates.extend(pairs.map(|(gate, value)| (gate.trim(), value.trim())));

        let given = gates.len();
        gates.retain(|gate, _| series >= V3_7 || !GATES_FROM_3_7.contains(gate));
        if list.is_some() && (series < V3_6 || gates.len() < given) {
            self.lost.push(format!("--{GATES}"));
        }
        if series < V3_6 {
            for (flag, gate) in FORMER_GATES {
                self.needed.extend(gates.get(gate).map(|value| format!("--{flag}={value}")));
            }
        } else if !gates.is_empty() {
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

fn former_gate(flag: &str) -> Option<&'static str> {
    FORMER_GATES.iter().find(|(former, _)| *former == flag).map(|(_, gate)| *gate)
}

/// The name that a flag has in this series; `None` if it has no such flag.
fn spelling(name: &str, series: Version) -> Option<String> {
    let exists = match name {
        _ if QUORATE_FLAGS.contains(&name) => false,
        "discovery" | "discovery-proxy" => series < V3_7,
        "discovery-fallback" | "discovery-srv" | "discovery-srv-name" => true,
        "enable-v2" | "experimental-enable-v2v3" => series < V3_6,
        "log-format" | "max-learners" | "warning-unary-request-duration" => series >= V3_6,
        _ if name.starts_with("discovery-") => series >= V3_6,
        _ if name.starts_with("proxy") => series < V3_6,
        _ => true,
    };
    let prefix = if series < V3_6 && RENAMED.contains(&name) { FORMER } else { "" };
    exists.then(|| format!("{prefix}{name}"))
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
