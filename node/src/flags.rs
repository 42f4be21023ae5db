//! Command-line flags with the syntax of Go's `flag` package, as in etcd: `-x` and `--x`, `-x=v`
//! and `-x v`, booleans only as `-x` or `-x=v`; the first argument that is not a flag ends them.
//!
//! The table contains every flag of etcd 3.7. One that has no effect causes a warning at the start.

mod former;

use std::collections::BTreeMap;

/// The kind of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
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

pub(crate) struct Flag {
    /// Without dashes.
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub help: &'static str,
    /// The heading in the help and in the reference.
    pub section: &'static str,
}

impl Flag {
    /// The kind of the value, also for a flag of an earlier version.
    pub(crate) fn value_kind(&self) -> Kind {
        match (self.kind, self.default) {
            (Gate(_), _) | (Removed(_), "false") => Bool,
            (Renamed, _) => self.successor().value_kind(),
            (kind, _) => kind,
        }
    }
}

macro_rules! flags {
    ($([$section:literal] $($name:literal $kind:expr, $default:literal, $help:literal;)*)*) => {
        &[$($(
            Flag { name: $name, kind: $kind, default: $default, help: $help, section: $section },
        )*)*]
    };
}

use Kind::{Bool, Duration, Gate, Ignored, Int, Removed, Renamed, Text, Unsigned, Urls};

/// Every flag of etcd 3.7, in the sections of its help, and those that only 3.5 and 3.6 have.
/// A flag that only Quorate has must also be in [`migration::QUORATE_FLAGS`].
pub(crate) const FLAGS: &[Flag] = flags! {
    ["General"]
    "config-file" Text, "", "Path to the server configuration file; other flags and variables are then ignored, except those that only Quorate has.";
    "version" Bool, "false", "Print the version and exit.";

    ["Member"]
    "name" Text, "default", "Human-readable name for this member.";
    "data-dir" Text, "", "Path to the data directory (default ${name}.etcd).";
    "wal-dir" Text, "", "Path to the dedicated wal directory.";
    "snapshot-count" Unsigned, "10000", "Number of committed transactions to trigger a snapshot to disk.";
    "heartbeat-interval" Unsigned, "100", "Time (in milliseconds) of a heartbeat interval.";
    "election-timeout" Unsigned, "1000", "Time (in milliseconds) for an election to timeout.";
    "initial-election-tick-advance" Bool, "true", "Whether to fast-forward initial election ticks on boot for faster election.";
    "listen-peer-urls" Urls, "http://localhost:2380", "List of URLs to listen on for peer traffic.";
    "listen-client-urls" Urls, "http://localhost:2379", "List of URLs to listen on for client traffic.";
    "listen-client-http-urls" Urls, "", "List of URLs to listen on for http-only client traffic; the URLs of --listen-client-urls then serve only gRPC.";
    "max-snapshots" Unsigned, "5", "Maximum number of snapshot files to retain (0 is unlimited).";
    "max-wals" Unsigned, "5", "Maximum number of wal files to retain (0 is unlimited).";
    "quota-backend-bytes" Int, "0", "Raise alarms when backend size exceeds the given quota (0 defaults to 2 GiB, <0 turns it off).";
    "backend-bbolt-freelist-type" Ignored, "map", "Freelist type of bbolt; no effect in Quorate.";
    "backend-batch-interval" Duration, "0", "Maximum time before the backend transaction is committed (0 defaults to 100ms).";
    "backend-batch-limit" Int, "0", "Maximum operations before the backend transaction is committed (0 defaults to 10000).";
    "max-txn-ops" Unsigned, "128", "Maximum number of operations permitted in a transaction.";
    "max-request-bytes" Unsigned, "1572864", "Maximum client request size in bytes the server will accept.";
    "max-concurrent-streams" Unsigned, "4294967295", "Maximum concurrent streams that each client can open at a time (0 is the default).";
    "enable-grpc-gateway" Bool, "true", "Serve the API as JSON over HTTP and websockets, under /v3/ on the client port.";
    "grpc-keepalive-min-time" Duration, "5s", "Minimum interval between the pings of a client that receives nothing; 0 means 5m. Not applied on a TLS port that also serves HTTP, as in etcd.";
    "grpc-keepalive-interval" Duration, "2h", "Frequency of server-to-client ping to check if a connection is alive (0 to disable).";
    "grpc-keepalive-timeout" Duration, "20s", "Additional duration of wait before closing a non-responsive connection (0 to disable).";
    "socket-reuse-port" Bool, "false", "Set socket option SO_REUSEPORT on listeners.";
    "socket-reuse-address" Bool, "false", "No effect: as in etcd, listeners always have the socket option SO_REUSEADDR.";
    "raft-read-timeout" Duration, "5s", "Read timeout set on each rafthttp connection.";
    "raft-write-timeout" Duration, "5s", "Write timeout set on each rafthttp connection.";
    "memory-mlock" Bool, "false", "Lock the database in memory, so that reads never wait for the disk.";
    "feature-gates" Text, "", "A set of key=value pairs that describe server level feature gates.";
    "auto-defrag" Bool, "true", "Defragment the database while serving when much of it is free or it nears its quota. The quota then limits the part in use, not the file.";
    "auto-repair" Bool, "true", "Replace a damaged database by that of a peer, if the log is intact and the other members are a healthy majority.";
    "repair-diverged" Bool, "false", "No effect: a member whose hash differs from that of a majority keeps its database.";
    "scrub-interval" Duration, "24h", "Time between two slow passes that search the database for damage and compare the hashes of the members (0 turns them off).";
    "auto-withdraw" Bool, "true", "Send clients to the other members while this one is cut off or falls behind, and those may do better.";
    "index-cache-min-bytes" Int, "67108864", "From this size of the database on, keep a cache of the key index in the data directory, with which a start does not read all values (<0 turns it off).";

    ["Clustering"]
    "initial-advertise-peer-urls" Urls, "http://localhost:2380", "List of this member's peer URLs to advertise to the rest of the cluster.";
    "initial-cluster" Text, "", "Initial cluster configuration for bootstrapping (default name=peer URLs).";
    "initial-cluster-state" Text, "new", "Initial cluster state ('new' when bootstrapping a new cluster or 'existing' when adding new members to an existing cluster).";
    "initial-cluster-token" Text, "etcd-cluster", "Initial cluster token for the etcd cluster during bootstrap.";
    "advertise-client-urls" Urls, "http://localhost:2379", "List of this member's client URLs to advertise to the public.";
    "strict-reconfig-check" Bool, "true", "Reject reconfiguration requests that would cause quorum loss.";
    "pre-vote" Bool, "true", "Enable the raft Pre-Vote algorithm.";
    "auto-compaction-retention" Text, "0", "Auto compaction retention length. 0 means disable auto compaction.";
    "auto-compaction-mode" Text, "periodic", "Interpret 'auto-compaction-retention' one of: periodic|revision.";
    "v2-deprecation" Text, "write-only", "With write-only-drop-data, drop keys of the v2 API, which otherwise stop a learner and a start on etcd's directory. Other values have no effect.";
    "discovery-srv" Text, "", "DNS domain whose SRV records list the members of the new cluster, in place of --initial-cluster.";
    "discovery-srv-name" Text, "", "Suffix of the service name of the SRV records.";
    "discovery-fallback" Text, "exit", "Expected behavior when discovery services fails.";
    "discovery-endpoints" Text, "", "V3 discovery: list of gRPC endpoints of the discovery service.";
    "discovery-token" Text, "", "V3 discovery: discovery token for the etcd cluster to be bootstrapped.";
    "discovery-dial-timeout" Duration, "2s", "V3 discovery: dial timeout for client connections (0 is unlimited).";
    "discovery-request-timeout" Duration, "5s", "V3 discovery: timeout for discovery requests (excluding dial timeout).";
    "discovery-keepalive-time" Duration, "2s", "V3 discovery: keepalive time for client connections; at least 10s are used, as in etcd.";
    "discovery-keepalive-timeout" Duration, "6s", "V3 discovery: keepalive timeout for client connections.";
    "discovery-insecure-transport" Bool, "true", "V3 discovery: disable transport security for endpoints without a scheme.";
    "discovery-insecure-skip-tls-verify" Bool, "false", "V3 discovery: skip server certificate verification (only for testing purposes).";
    "discovery-cert" Text, "", "V3 discovery: identify secure client using this TLS certificate file.";
    "discovery-key" Text, "", "V3 discovery: identify secure client using this TLS key file.";
    "discovery-cacert" Text, "", "V3 discovery: verify certificates of TLS-enabled secure servers using this CA bundle.";
    "discovery-user" Text, "", "V3 discovery: username[:password] for authentication.";
    "discovery-password" Text, "", "V3 discovery: password for authentication.";
    "quorate-membership-rule" Text, "strict", "Which membership changes --strict-reconfig-check rejects: 'strict' (those that etcd rejects, and those that would make a further crash fatal while a voter is unhealthy) or 'etcd' (only those that etcd rejects).";
    "hold-cluster-version" Text, "", "Keep the cluster version and the storage version from rising above this one (3.5, 3.6 or 3.7), so that etcd of that version can still start on the data and join. It holds while any member has the flag, and never lowers a version.";

    ["Security"]
    "cert-file" Text, "", "Path to the client server TLS cert file.";
    "key-file" Text, "", "Path to the client server TLS key file.";
    "client-cert-file" Text, "", "Path to an explicit peer client TLS cert file.";
    "client-key-file" Text, "", "Path to an explicit peer client TLS key file.";
    "client-cert-auth" Bool, "false", "Enable client cert authentication.";
    "client-crl-file" Text, "", "Path to the client certificate revocation list file (DER).";
    "client-cert-allowed-hostname" Text, "", "Allowed TLS hostname for client cert authentication.";
    "trusted-ca-file" Text, "", "Path to the client server TLS trusted CA cert file.";
    "auto-tls" Bool, "false", "Client TLS using generated certificates, which clients cannot verify.";
    "peer-cert-file" Text, "", "Path to the peer server TLS cert file.";
    "peer-key-file" Text, "", "Path to the peer server TLS key file.";
    "peer-client-cert-file" Text, "", "Path to an explicit peer client TLS cert file.";
    "peer-client-key-file" Text, "", "Path to an explicit peer client TLS key file.";
    "peer-client-cert-auth" Bool, "false", "Enable peer client cert authentication.";
    "peer-crl-file" Text, "", "Path to the peer certificate revocation list file (DER).";
    "peer-trusted-ca-file" Text, "", "Path to the peer server TLS trusted CA file.";
    "peer-auto-tls" Bool, "false", "Peer TLS using self-generated certificates.";
    "peer-cert-allowed-cn" Text, "", "Comma-separated list of allowed CNs for inter-peer TLS authentication.";
    "peer-cert-allowed-hostname" Text, "", "Allowed TLS hostname for inter peer authentication.";
    "self-signed-cert-validity" Unsigned, "1", "The validity period of the client and peer certificates in years.";
    "cipher-suites" Text, "", "Comma-separated list of supported TLS cipher suites between client/server and peers.";
    "tls-min-version" Text, "TLS1.2", "Minimum TLS version supported: TLS1.2 or TLS1.3.";
    "tls-max-version" Text, "", "Maximum TLS version supported: TLS1.2 or TLS1.3.";
    "cors" Text, "*", "Whitelist of origins for CORS, or cross-origin resource sharing. Web pages can use the JSON gateway only if this flag is given and has their origin or *.";
    "host-whitelist" Text, "*", "Acceptable hostnames from HTTP client requests, if server is not secure.";

    ["Auth"]
    "auth-token" Text, "simple", "Specify a v3 authentication token type and its options.";
    "bcrypt-cost" Unsigned, "10", "The cost / strength of the bcrypt algorithm for hashing auth passwords.";
    "auth-token-ttl" Unsigned, "300", "Time (in seconds) of the auth-token-ttl.";

    ["Profiling and monitoring"]
    "listen-metrics-urls" Urls, "", "List of URLs to listen on for the /metrics and /health endpoints.";
    "enable-pprof" Bool, "false", "Serve CPU profiles at /debug/pprof/profile of the client URLs.";
    "metrics" Text, "basic", "Set level of detail for exported metrics, 'extensive' to include server side grpc histogram metrics.";
    "usage" Bool, "true", "Count requests by prefix and client, and report them and the space by prefix to `quorate top` and the console.";

    ["Logging"]
    "logger" Text, "zap", "Logger type; the only value is zap.";
    "log-outputs" Text, "default", "'systemd/journal', or a list of 'stdout', 'stderr' and files.";
    "log-level" Text, "info", "Log level: debug, info, warn, error, panic, or fatal.";
    "log-format" Text, "json", "Log format: json or console.";
    "enable-log-rotation" Bool, "false", "Enable log rotation of a single log-outputs file target.";
    "log-rotation-config-json" Text, "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}", "Log rotation: the size of a file in MiB, the age in days and the number of backups to keep (0 is unlimited), local time in their names, and gzip.";
    "warning-unary-request-duration" Duration, "300ms", "Set time duration after which a warning is logged if a unary request takes more than this duration.";

    ["Audit log"]
    "audit-log-path" Text, "", "File for one line of JSON about each selected call; stdout or - is standard output, and empty turns the audit log off. A link or a device is not rotated.";
    "audit-log-max-bytes" Int, "1073741824", "Size of the audit log with its rotated files, beyond which the oldest is removed.";
    "audit-writes" Text, "all", "Keys whose changes are in the audit log: all, none, or a comma-separated list of prefixes.";
    "audit-reads" Text, "none", "Keys whose reads and watches are in the audit log: all, none, or a comma-separated list of prefixes.";
    "audit-on-failure" Text, "drop", "While the audit log cannot be written: drop and count its lines, or refuse the selected calls, each of which then waits for a sync of the log.";

    ["Distributed tracing"]
    "enable-distributed-tracing" Bool, "false", "Send spans of calls to an OpenTelemetry collector.";
    "distributed-tracing-address" Text, "localhost:4317", "Distributed tracing collector address.";
    "distributed-tracing-service-name" Text, "etcd", "Distributed tracing service name.";
    "distributed-tracing-instance-id" Text, "", "Distributed tracing instance ID.";
    "distributed-tracing-sampling-rate" Int, "0", "Number of samples to collect per million spans.";

    ["Features"]
    "snapshot-catchup-entries" Unsigned, "5000", "Number of entries for a slow follower to catch up after compacting the raft log (0 is the default).";
    "peer-skip-client-san-verification" Bool, "false", "Skip verification of SAN field in client certificate for peer connections.";
    "corrupt-check-time" Duration, "0s", "Duration of time between cluster corruption check passes.";
    "compact-hash-check-time" Duration, "1m0s", "Duration of time between leader checks followers compaction hashes.";
    "compaction-batch-limit" Int, "0", "Sets the maximum revisions deleted in each compaction batch (0 defaults to 1000).";
    "compaction-sleep-interval" Duration, "0", "Sets the sleep interval between each compaction batch (0 defaults to 10ms).";
    "downgrade-check-time" Duration, "5s", "Duration of time between two downgrade status checks.";
    "watch-progress-notify-interval" Duration, "10m0s", "Duration of periodical watch progress notification (0 is the default).";
    "warning-apply-duration" Duration, "100ms", "Warning is generated if requests take more than this duration.";
    "max-learners" Int, "1", "Set the max number of learner members allowed in the cluster membership.";
    "bootstrap-defrag-threshold-megabytes" Unsigned, "0", "Enable the defrag during server bootstrap on condition that it will free at least the provided threshold of disk space.";

    ["Unsafe features"]
    "unsafe-no-fsync" Bool, "false", "Disables fsync, unsafe, will cause data loss.";
    "force-new-cluster" Bool, "false", "Make this member the only one of its cluster: all other members are removed, and entries that are not known to be committed are dropped. Unsafe; `quorate util recover` first shows what would be lost.";

    ["Flags of etcd 3.5 and 3.6"]
    "experimental-bootstrap-defrag-threshold-megabytes" Renamed, "", "";
    "experimental-compact-hash-check-time" Renamed, "", "";
    "experimental-compaction-batch-limit" Renamed, "", "";
    "experimental-compaction-sleep-interval" Renamed, "", "";
    "experimental-corrupt-check-time" Renamed, "", "";
    "experimental-distributed-tracing-address" Renamed, "", "";
    "experimental-distributed-tracing-instance-id" Renamed, "", "";
    "experimental-distributed-tracing-sampling-rate" Renamed, "", "";
    "experimental-distributed-tracing-service-name" Renamed, "", "";
    "experimental-downgrade-check-time" Renamed, "", "";
    "experimental-enable-distributed-tracing" Renamed, "", "";
    "experimental-memory-mlock" Renamed, "", "";
    "experimental-peer-skip-client-san-verification" Renamed, "", "";
    "experimental-snapshot-catchup-entries" Renamed, "", "";
    "experimental-warning-apply-duration" Renamed, "", "";
    "experimental-warning-unary-request-duration" Renamed, "", "";
    "experimental-watch-progress-notify-interval" Renamed, "", "";
    "experimental-compact-hash-check-enabled" Gate("CompactHashCheck"), "", "";
    "experimental-enable-lease-checkpoint" Gate("LeaseCheckpoint"), "", "";
    "experimental-enable-lease-checkpoint-persist" Gate("LeaseCheckpointPersist"), "", "";
    "experimental-initial-corrupt-check" Gate("InitialCorruptCheck"), "", "";
    "experimental-stop-grpc-service-on-defrag" Gate("StopGRPCServiceOnDefrag"), "", "";
    "experimental-txn-mode-write-with-shared-buffer" Gate("TxnModeWriteWithSharedBuffer"), "", "";
    "discovery" Removed("v2 discovery"), "", "";
    "enable-v2" Removed("the v2 API"), "false", "";
    "experimental-enable-v2v3" Removed("the v2 API"), "", "";
    "proxy" Removed("the v2 proxy"), "off", "";
    "discovery-proxy" Ignored, "", "";
    "proxy-dial-timeout" Ignored, "", "";
    "proxy-failure-wait" Ignored, "", "";
    "proxy-read-timeout" Ignored, "", "";
    "proxy-refresh-interval" Ignored, "", "";
    "proxy-write-timeout" Ignored, "", "";
    "cluster-active-size" Ignored, "", "";
    "cluster-remove-delay" Ignored, "", "";
    "cluster-sync-interval" Ignored, "", "";
    "config" Ignored, "", "";
    "force" Ignored, "", "";
    "max-result-buffer" Ignored, "", "";
    "max-retry-attempts" Ignored, "", "";
    "peer-heartbeat-interval" Ignored, "", "";
    "peer-election-timeout" Ignored, "", "";
    "retry-interval" Ignored, "", "";
    "snapshot" Ignored, "", "";
    "v" Ignored, "", "";
    "vv" Ignored, "", "";
    "test.coverprofile" Ignored, "", "";
    "test.outputdir" Ignored, "", "";
};

/// The common names that may use the client port. As in etcd, only a file can set them.
pub(crate) const CLIENT_NAMES: Flag = Flag {
    name: "client-transport-security.allowed-cn",
    kind: Text,
    default: "",
    help: "",
    section: "",
};

/// Every feature gate of etcd 3.7.
pub(crate) const FEATURE_GATES: &[&str] = &[
    "CompactHashCheck",
    "FastLeaseKeepAlive",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "PriorityRequest",
    "SetMemberLocalAddr",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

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

/// Finds a flag by its name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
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
    let gates = FEATURE_GATES.iter().map(|gate| {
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
