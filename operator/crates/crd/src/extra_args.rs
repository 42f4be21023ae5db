//! `options.extraArgs`: which flags of a member a user may set, and with which values.
//!
//! Every supported flag of `quorate help flags` matches exactly one of the three tables, whose
//! entries are regular expressions. A test with the program and an API server checks this, so a new
//! flag needs a decision here.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Flags that the operator sets or relies on, and flags that endanger the data.
const RESERVED: &[&str] = &[
    "name",
    "data-dir",
    "wal-dir",
    "listen-[a-z-]+",
    "initial-advertise-peer-urls",
    "initial-cluster(-state|-token)?",
    "discovery-[a-z-]+",
    "strict-reconfig-check",
    "quorate-membership-rule",
    "hold-cluster-version",
    "max-learners",
    "pre-vote",
    "(peer-)?(client-)?(cert|key)-file",
    "(peer-)?(client-cert-auth|trusted-ca-file|auto-tls)",
    "(client|peer)-cert-allowed-(cn|hostname)",
    "peer-skip-client-san-verification",
    "self-signed-cert-validity",
    "force-new-cluster",
    "unsafe-no-fsync",
    "config-file",
    "version",
];

/// Flags that have a field in `options`.
const TYPED: &[&str] = &[
    "advertise-client-urls",
    "audit-[a-z-]+",
    "auto-compaction-(mode|retention)",
    "auto-defrag",
    "election-timeout",
    "heartbeat-interval",
    "log-(level|format)",
    "max-request-bytes",
    "max-txn-ops",
    "quota-backend-bytes",
    "snapshot-count",
    "watch-progress-notify-interval",
];

/// The other flags, after the form of their values.
const ALLOWED: &[(&str, &[&str])] = &[
    (
        "[0-9]{1,10}",
        &[
            "auth-token-ttl",
            "backend-batch-limit",
            "bcrypt-cost",
            "bootstrap-defrag-threshold-megabytes",
            "compaction-batch-limit",
            "distributed-tracing-sampling-rate",
            "index-cache-min-bytes",
            "max-concurrent-streams",
            "max-snapshots",
            "max-wals",
            "snapshot-catchup-entries",
        ],
    ),
    (
        "0|([0-9]{1,6}([.][0-9]+)?(ns|us|ms|s|m|h))+",
        &[
            "backend-batch-interval",
            "compaction-sleep-interval",
            "(compact-hash|corrupt|downgrade)-check-time",
            "grpc-keepalive-(min-time|interval|timeout)",
            "raft-(read|write)-timeout",
            "scrub-interval",
            "warning-(apply|unary-request)-duration",
        ],
    ),
    (
        "true|false",
        &[
            "auto-(repair|withdraw)",
            "enable-(distributed-tracing|grpc-gateway|log-rotation|pprof)",
            "initial-election-tick-advance",
            "memory-mlock",
            "repair-diverged",
            "socket-reuse-(port|address)",
            "usage",
        ],
    ),
    ("basic|extensive", &["metrics"]),
    ("|TLS1[.][23]", &["tls-(min|max)-version"]),
    ("([A-Za-z]+=(true|false)(,|$))*", &["feature-gates"]),
    (
        ".*",
        &[
            "auth-token",
            "cipher-suites",
            "(client|peer)-crl-file",
            "cors",
            "distributed-tracing-(address|instance-id|service-name)",
            "host-whitelist",
            "log-(outputs|rotation-config-json)",
            "logger",
            "v2-deprecation",
        ],
    ),
];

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
        let named = |names: &[&str]| format!("self.matches('^--({})(=|$)')", names.join("|"));
        let reserved = named(RESERVED);
        let typed = named(TYPED);
        let allowed: Vec<String> = ALLOWED
            .iter()
            .map(|(values, names)| format!("({})=({values})", names.join("|")))
            .collect();
        let allowed = allowed.join("|");
        let rule = |rule: String, message: &str| json!({"rule": rule, "message": message});
        let rules = [
            rule(
                format!("!{reserved}"),
                "options.extraArgs must not have this flag: the operator controls it, or it endangers the data",
            ),
            rule(
                format!("!{typed}"),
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
