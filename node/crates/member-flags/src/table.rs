//! The rows of the table. `quorate help flags` and the reference have the same order.

use crate::Etcd::{All, Never, Only, Since, Until};
use crate::Kind::{Bool, Duration, Gate, Ignored, Int, Removed, Renamed, Text, Unsigned, Urls};
use crate::Operator::{Extra, Field, Matching, Reserved, Unsupported};
use crate::Scope::{Equal, Local, Shared};
use crate::{FeatureGate, Flag};

macro_rules! flags {
    ($([$section:literal] $(
        $name:literal $kind:expr, $default:literal, $etcd:expr, $scope:expr, $operator:expr, $help:literal;
    )*)*) => {
        &[$($(Flag {
            name: $name,
            kind: $kind,
            default: $default,
            etcd: $etcd,
            scope: $scope,
            operator: $operator,
            help: $help,
            section: $section,
        },)*)*]
    };
}

/// Every flag of etcd 3.7 in the sections of its help, Quorate's own among them, and those that only
/// etcd 3.5 and 3.6 have. The columns are the fields of [`Flag`].
pub const FLAGS: &[Flag] = flags! {
    ["General"]
    "config-file" Text, "", All, Local, Reserved, "Path to the server configuration file; other flags and variables are then ignored, except those that only Quorate has.";
    "version" Bool, "false", All, Local, Reserved, "Print the version and exit.";

    ["Member"]
    "name" Text, "default", All, Local, Reserved, "Human-readable name for this member.";
    "data-dir" Text, "", All, Local, Reserved, "Path to the data directory (default ${name}.etcd).";
    "wal-dir" Text, "", All, Local, Reserved, "Path to the dedicated wal directory.";
    "snapshot-count" Unsigned, "10000", All, Shared, Field("snapshotCount"), "Number of committed transactions to trigger a snapshot to disk.";
    "heartbeat-interval" Unsigned, "100", All, Equal, Field("heartbeatInterval"), "Time (in milliseconds) of a heartbeat interval.";
    "election-timeout" Unsigned, "1000", All, Equal, Field("electionTimeout"), "Time (in milliseconds) for an election to timeout.";
    "initial-election-tick-advance" Bool, "true", All, Local, Extra, "Whether to fast-forward initial election ticks on boot for faster election.";
    "listen-peer-urls" Urls, "http://localhost:2380", All, Local, Reserved, "List of URLs to listen on for peer traffic.";
    "listen-client-urls" Urls, "http://localhost:2379", All, Local, Reserved, "List of URLs to listen on for client traffic.";
    "listen-client-http-urls" Urls, "", All, Local, Reserved, "List of URLs to listen on for http-only client traffic; the URLs of --listen-client-urls then serve only gRPC.";
    "max-snapshots" Unsigned, "5", All, Local, Extra, "Maximum number of snapshot files to retain (0 is unlimited).";
    "max-wals" Unsigned, "5", All, Local, Extra, "Maximum number of wal files to retain (0 is unlimited).";
    "quota-backend-bytes" Int, "0", All, Shared, Field("quotaBackendBytes"), "Raise alarms when backend size exceeds the given quota (0 defaults to 2 GiB, <0 turns it off).";
    "backend-bbolt-freelist-type" Ignored, "map", All, Local, Unsupported, "Freelist type of bbolt; no effect in Quorate.";
    "backend-batch-interval" Duration, "0", All, Local, Extra, "Maximum time before the backend transaction is committed (0 defaults to 100ms, and to 5s while there are few changes).";
    "backend-batch-limit" Int, "0", All, Local, Extra, "Maximum operations before the backend transaction is committed (0 defaults to 10000).";
    "max-txn-ops" Unsigned, "128", All, Equal, Field("maxTxnOps"), "Maximum number of operations permitted in a transaction.";
    "max-request-bytes" Unsigned, "1572864", All, Equal, Field("maxRequestBytes"), "Maximum client request size in bytes the server will accept.";
    "max-concurrent-streams" Unsigned, "4294967295", All, Shared, Extra, "Maximum concurrent streams that each client can open at a time (0 is the default).";
    "enable-grpc-gateway" Bool, "true", All, Shared, Extra, "Serve the API as JSON over HTTP and websockets, under /v3/ on the client port.";
    "grpc-keepalive-min-time" Duration, "5s", All, Shared, Extra, "Minimum interval between the pings of a client that receives nothing; 0 means 5m. Not applied on a TLS port that also serves HTTP, as in etcd.";
    "grpc-keepalive-interval" Duration, "2h", All, Local, Extra, "Frequency of server-to-client ping to check if a connection is alive (0 to disable).";
    "grpc-keepalive-timeout" Duration, "20s", All, Local, Extra, "Additional duration of wait before closing a non-responsive connection (0 to disable).";
    "socket-reuse-port" Bool, "false", All, Local, Extra, "Set socket option SO_REUSEPORT on listeners.";
    "socket-reuse-address" Bool, "false", All, Local, Extra, "No effect: as in etcd, listeners always have the socket option SO_REUSEADDR.";
    "raft-read-timeout" Duration, "5s", All, Local, Extra, "Read timeout set on each rafthttp connection.";
    "raft-write-timeout" Duration, "5s", All, Local, Extra, "Write timeout set on each rafthttp connection.";
    "memory-mlock" Bool, "false", Since(6), Local, Extra, "Lock the database in memory, so that reads never wait for the disk.";
    "feature-gates" Text, "", Since(6), Shared, Matching("([A-Za-z]+=(true|false)(,|$))*"), "A set of key=value pairs that describe server level feature gates.";
    "auto-defrag" Bool, "true", Never, Local, Field("autoDefrag"), "Defragment the database while serving when much of it is free or it nears its quota. The quota then limits the part in use, not the file.";
    "auto-limit" Bool, "true", Never, Local, Extra, "Refuse the new keys of a prefix that fills the database, and slow its updates, before the quota stops all writes. If false, the prefix is only reported.";
    "prefix-budgets" Text, "", Never, Local, Field("prefixBudgets"), "Comma-separated PREFIX=BYTES. A prefix whose keys and values take that much accepts no new keys.";
    "auto-repair" Bool, "true", Never, Local, Extra, "Replace a damaged database by that of a peer, if the log is intact.";
    "repair-diverged" Bool, "false", Never, Local, Extra, "No effect: a member whose hash differs from that of a majority keeps its database.";
    "scrub-interval" Duration, "24h", Never, Local, Extra, "Time between two slow passes that search the database for damage and compare the hashes of the members (0 turns them off).";
    "auto-withdraw" Bool, "true", Never, Local, Extra, "Relay calls to a healthy member while this one falls behind, and send Go clients away while it is cut off.";
    "index-cache-min-bytes" Int, "67108864", Never, Local, Extra, "From this size of the database on, keep a cache of the key index in the data directory, with which a start does not read all values (<0 turns it off).";

    ["Clustering"]
    "initial-advertise-peer-urls" Urls, "http://localhost:2380", All, Local, Reserved, "List of this member's peer URLs to advertise to the rest of the cluster.";
    "initial-cluster" Text, "", All, Local, Reserved, "Initial cluster configuration for bootstrapping (default name=peer URLs).";
    "initial-cluster-state" Text, "new", All, Local, Reserved, "Initial cluster state ('new' when bootstrapping a new cluster or 'existing' when adding new members to an existing cluster).";
    "initial-cluster-token" Text, "etcd-cluster", All, Local, Reserved, "Initial cluster token for the etcd cluster during bootstrap.";
    "advertise-client-urls" Urls, "http://localhost:2379", All, Local, Field("advertisedClientAddresses"), "List of this member's client URLs to advertise to the public.";
    "strict-reconfig-check" Bool, "true", All, Shared, Reserved, "Reject reconfiguration requests that would cause quorum loss.";
    "pre-vote" Bool, "true", All, Local, Reserved, "Enable the raft Pre-Vote algorithm.";
    "auto-compaction-retention" Text, "0", All, Shared, Field("autoCompaction.retention"), "Auto compaction retention length. 0 means disable auto compaction.";
    "auto-compaction-mode" Text, "periodic", All, Shared, Field("autoCompaction.mode"), "Interpret 'auto-compaction-retention' one of: periodic|revision.";
    "v2-deprecation" Text, "write-only", All, Local, Extra, "With write-only-drop-data, drop keys of the v2 API, which otherwise stop a learner and a start on etcd's directory. Other values have no effect.";
    "discovery-srv" Text, "", All, Local, Reserved, "DNS domain whose SRV records list the members of the new cluster, in place of --initial-cluster.";
    "discovery-srv-name" Text, "", All, Local, Reserved, "Suffix of the service name of the SRV records.";
    "discovery-fallback" Text, "exit", All, Local, Reserved, "Expected behavior when discovery services fails.";
    "discovery-endpoints" Text, "", Since(6), Local, Reserved, "V3 discovery: list of gRPC endpoints of the discovery service.";
    "discovery-token" Text, "", Since(6), Local, Reserved, "V3 discovery: discovery token for the etcd cluster to be bootstrapped.";
    "discovery-dial-timeout" Duration, "2s", Since(6), Local, Reserved, "V3 discovery: dial timeout for client connections (0 is unlimited).";
    "discovery-request-timeout" Duration, "5s", Since(6), Local, Reserved, "V3 discovery: timeout for discovery requests (excluding dial timeout).";
    "discovery-keepalive-time" Duration, "2s", Since(6), Local, Reserved, "V3 discovery: keepalive time for client connections; at least 10s are used, as in etcd.";
    "discovery-keepalive-timeout" Duration, "6s", Since(6), Local, Reserved, "V3 discovery: keepalive timeout for client connections.";
    "discovery-insecure-transport" Bool, "true", Since(6), Local, Reserved, "V3 discovery: disable transport security for endpoints without a scheme.";
    "discovery-insecure-skip-tls-verify" Bool, "false", Since(6), Local, Reserved, "V3 discovery: skip server certificate verification (only for testing purposes).";
    "discovery-cert" Text, "", Since(6), Local, Reserved, "V3 discovery: identify secure client using this TLS certificate file.";
    "discovery-key" Text, "", Since(6), Local, Reserved, "V3 discovery: identify secure client using this TLS key file.";
    "discovery-cacert" Text, "", Since(6), Local, Reserved, "V3 discovery: verify certificates of TLS-enabled secure servers using this CA bundle.";
    "discovery-user" Text, "", Since(6), Local, Reserved, "V3 discovery: username[:password] for authentication.";
    "discovery-password" Text, "", Since(6), Local, Reserved, "V3 discovery: password for authentication.";
    "quorate-membership-rule" Text, "strict", Never, Local, Reserved, "Which membership changes --strict-reconfig-check rejects: 'strict' (those that etcd rejects, and those that would make a further crash fatal while a voter is unhealthy) or 'etcd' (only those that etcd rejects).";
    "hold-cluster-version" Text, "", Never, Local, Reserved, "Keep the cluster version and the storage version from rising above this one (3.5, 3.6 or 3.7), so that etcd of that version can still start on the data and join. It holds while any member has the flag, and never lowers a version.";

    ["Security"]
    "cert-file" Text, "", All, Local, Reserved, "Path to the client server TLS cert file.";
    "key-file" Text, "", All, Local, Reserved, "Path to the client server TLS key file.";
    "client-cert-file" Text, "", All, Local, Reserved, "Path to an explicit peer client TLS cert file.";
    "client-key-file" Text, "", All, Local, Reserved, "Path to an explicit peer client TLS key file.";
    "client-cert-auth" Bool, "false", All, Shared, Reserved, "Enable client cert authentication.";
    "client-crl-file" Text, "", All, Local, Extra, "Path to the client certificate revocation list file (DER).";
    "client-cert-allowed-hostname" Text, "", All, Shared, Reserved, "Allowed TLS hostname for client cert authentication.";
    "trusted-ca-file" Text, "", All, Local, Reserved, "Path to the client server TLS trusted CA cert file.";
    "auto-tls" Bool, "false", All, Shared, Reserved, "Client TLS using generated certificates, which clients cannot verify.";
    "peer-cert-file" Text, "", All, Local, Reserved, "Path to the peer server TLS cert file.";
    "peer-key-file" Text, "", All, Local, Reserved, "Path to the peer server TLS key file.";
    "peer-client-cert-file" Text, "", All, Local, Reserved, "Path to an explicit peer client TLS cert file.";
    "peer-client-key-file" Text, "", All, Local, Reserved, "Path to an explicit peer client TLS key file.";
    "peer-client-cert-auth" Bool, "false", All, Shared, Reserved, "Enable peer client cert authentication.";
    "peer-crl-file" Text, "", All, Local, Extra, "Path to the peer certificate revocation list file (DER).";
    "peer-trusted-ca-file" Text, "", All, Local, Reserved, "Path to the peer server TLS trusted CA file.";
    "peer-auto-tls" Bool, "false", All, Shared, Reserved, "Peer TLS using self-generated certificates.";
    "peer-cert-allowed-cn" Text, "", All, Shared, Reserved, "Comma-separated list of allowed CNs for inter-peer TLS authentication.";
    "peer-cert-allowed-hostname" Text, "", All, Shared, Reserved, "Allowed TLS hostname for inter peer authentication.";
    "self-signed-cert-validity" Unsigned, "1", All, Local, Reserved, "The validity period of the client and peer certificates in years.";
    "cipher-suites" Text, "", All, Shared, Extra, "Comma-separated list of supported TLS cipher suites between client/server and peers.";
    "tls-min-version" Text, "TLS1.2", All, Shared, Matching("|TLS1[.][23]"), "Minimum TLS version supported: TLS1.2 or TLS1.3.";
    "tls-max-version" Text, "", All, Shared, Matching("|TLS1[.][23]"), "Maximum TLS version supported: TLS1.2 or TLS1.3.";
    "cors" Text, "*", All, Shared, Extra, "Whitelist of origins for CORS, or cross-origin resource sharing. Web pages can use the JSON gateway only if this flag is given and has their origin or *.";
    "host-whitelist" Text, "*", All, Shared, Extra, "Acceptable hostnames from HTTP client requests, if server is not secure.";

    ["Auth"]
    "auth-token" Text, "simple", All, Equal, Extra, "Specify a v3 authentication token type and its options.";
    "bcrypt-cost" Unsigned, "10", All, Shared, Extra, "The cost / strength of the bcrypt algorithm for hashing auth passwords.";
    "auth-token-ttl" Unsigned, "300", All, Shared, Extra, "Time (in seconds) of the auth-token-ttl.";

    ["Profiling and monitoring"]
    "listen-metrics-urls" Urls, "", All, Local, Reserved, "List of URLs to listen on for the /metrics and /health endpoints.";
    "enable-pprof" Bool, "false", All, Local, Extra, "Serve CPU profiles at /debug/pprof/profile of the client URLs.";
    "metrics" Text, "basic", All, Local, Matching("basic|extensive"), "Set level of detail for exported metrics, 'extensive' to include server side grpc histogram metrics.";
    "usage" Bool, "true", Never, Local, Extra, "Count requests by prefix and client, and report them and the space by prefix to `quorate top` and the console.";

    ["Logging"]
    "logger" Text, "zap", All, Local, Extra, "Logger type; the only value is zap.";
    "log-outputs" Text, "default", All, Local, Extra, "'systemd/journal', or a list of 'stdout', 'stderr' and files.";
    "log-level" Text, "info", All, Local, Field("logLevel"), "Log level: debug, info, warn, error, panic, or fatal.";
    "log-format" Text, "json", Since(6), Local, Field("logFormat"), "Log format: json or console.";
    "enable-log-rotation" Bool, "false", All, Local, Extra, "Enable log rotation of a single log-outputs file target.";
    "log-rotation-config-json" Text, "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}", All, Local, Extra, "Log rotation: the size of a file in MiB, the age in days and the number of backups to keep (0 is unlimited), local time in their names, and gzip.";
    "warning-unary-request-duration" Duration, "300ms", Since(6), Local, Extra, "Set time duration after which a warning is logged if a unary request takes more than this duration.";

    ["Audit log"]
    "audit-log-path" Text, "", Never, Local, Field("audit"), "File for one line of JSON about each selected call; stdout or - is standard output, and empty turns the audit log off. A link or a device is not rotated.";
    "audit-log-max-bytes" Int, "1073741824", Never, Local, Field("audit.maxSize"), "Size of the audit log with its rotated files, beyond which the oldest is removed.";
    "audit-writes" Text, "all", Never, Local, Field("audit.writes"), "Keys whose changes are in the audit log: all, none, or a comma-separated list of prefixes.";
    "audit-reads" Text, "none", Never, Local, Field("audit.reads"), "Keys whose reads and watches are in the audit log: all, none, or a comma-separated list of prefixes.";
    "audit-on-failure" Text, "drop", Never, Local, Field("audit.onFailure"), "While the audit log cannot be written: drop and count its lines, or refuse the selected calls, each of which then waits for a sync of the log.";

    ["Distributed tracing"]
    "enable-distributed-tracing" Bool, "false", Since(6), Local, Extra, "Send spans of calls to an OpenTelemetry collector.";
    "distributed-tracing-address" Text, "localhost:4317", Since(6), Local, Extra, "Distributed tracing collector address.";
    "distributed-tracing-service-name" Text, "etcd", Since(6), Local, Extra, "Distributed tracing service name.";
    "distributed-tracing-instance-id" Text, "", Since(6), Local, Extra, "Distributed tracing instance ID.";
    "distributed-tracing-sampling-rate" Int, "0", Since(6), Local, Extra, "Number of samples to collect per million spans.";

    ["Features"]
    "snapshot-catchup-entries" Unsigned, "5000", Since(6), Local, Extra, "Number of entries for a slow follower to catch up after compacting the raft log (0 is the default).";
    "peer-skip-client-san-verification" Bool, "false", Since(6), Shared, Reserved, "Skip verification of SAN field in client certificate for peer connections.";
    "corrupt-check-time" Duration, "0s", Since(6), Shared, Extra, "Duration of time between cluster corruption check passes.";
    "compact-hash-check-time" Duration, "1m0s", Since(6), Shared, Extra, "Duration of time between leader checks followers compaction hashes.";
    "compaction-batch-limit" Int, "0", Since(6), Local, Extra, "Sets the maximum revisions deleted in each compaction batch (0 defaults to 1000).";
    "compaction-sleep-interval" Duration, "0", Since(6), Local, Extra, "Sets the sleep interval between each compaction batch (0 defaults to 10ms).";
    "downgrade-check-time" Duration, "5s", Since(6), Local, Extra, "Duration of time between two downgrade status checks.";
    "watch-progress-notify-interval" Duration, "10m0s", Since(6), Shared, Field("watchProgressNotifyInterval"), "Duration of periodical watch progress notification (0 is the default).";
    "warning-apply-duration" Duration, "100ms", Since(6), Local, Extra, "Warning is generated if requests take more than this duration.";
    "max-learners" Int, "1", Since(6), Equal, Reserved, "Set the max number of learner members allowed in the cluster membership.";
    "bootstrap-defrag-threshold-megabytes" Unsigned, "0", Since(6), Local, Extra, "Enable the defrag during server bootstrap on condition that it will free at least the provided threshold of disk space.";

    ["Unsafe features"]
    "unsafe-no-fsync" Bool, "false", All, Local, Reserved, "Disables fsync, unsafe, will cause data loss.";
    "force-new-cluster" Bool, "false", All, Local, Reserved, "Make this member the only one of its cluster: all other members are removed, and entries that are not known to be committed are dropped. Unsafe; `quorate util recover` first shows what would be lost.";

    ["Flags of etcd 3.5 and 3.6"]
    "experimental-bootstrap-defrag-threshold-megabytes" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-compact-hash-check-time" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-compaction-batch-limit" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-compaction-sleep-interval" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-corrupt-check-time" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-distributed-tracing-address" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-distributed-tracing-instance-id" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-distributed-tracing-sampling-rate" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-distributed-tracing-service-name" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-downgrade-check-time" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-enable-distributed-tracing" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-memory-mlock" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-peer-skip-client-san-verification" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-snapshot-catchup-entries" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-warning-apply-duration" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-warning-unary-request-duration" Renamed, "", Only(6), Local, Unsupported, "";
    "experimental-watch-progress-notify-interval" Renamed, "", Until(6), Local, Unsupported, "";
    "experimental-compact-hash-check-enabled" Gate("CompactHashCheck"), "", Until(6), Local, Unsupported, "";
    "experimental-enable-lease-checkpoint" Gate("LeaseCheckpoint"), "", Until(6), Local, Unsupported, "";
    "experimental-enable-lease-checkpoint-persist" Gate("LeaseCheckpointPersist"), "", Until(6), Local, Unsupported, "";
    "experimental-initial-corrupt-check" Gate("InitialCorruptCheck"), "", Until(6), Local, Unsupported, "";
    "experimental-stop-grpc-service-on-defrag" Gate("StopGRPCServiceOnDefrag"), "", Until(6), Local, Unsupported, "";
    "experimental-txn-mode-write-with-shared-buffer" Gate("TxnModeWriteWithSharedBuffer"), "", Until(6), Local, Unsupported, "";
    "discovery" Removed("v2 discovery"), "", Until(6), Local, Unsupported, "";
    "enable-v2" Removed("the v2 API"), "false", Until(5), Local, Unsupported, "";
    "experimental-enable-v2v3" Removed("the v2 API"), "", Until(5), Local, Unsupported, "";
    "proxy" Removed("the v2 proxy"), "off", Until(5), Local, Unsupported, "";
    "discovery-proxy" Ignored, "", Until(6), Local, Unsupported, "";
    "proxy-dial-timeout" Ignored, "", Until(5), Local, Unsupported, "";
    "proxy-failure-wait" Ignored, "", Until(5), Local, Unsupported, "";
    "proxy-read-timeout" Ignored, "", Until(5), Local, Unsupported, "";
    "proxy-refresh-interval" Ignored, "", Until(5), Local, Unsupported, "";
    "proxy-write-timeout" Ignored, "", Until(5), Local, Unsupported, "";
    "cluster-active-size" Ignored, "", All, Local, Unsupported, "";
    "cluster-remove-delay" Ignored, "", All, Local, Unsupported, "";
    "cluster-sync-interval" Ignored, "", All, Local, Unsupported, "";
    "config" Ignored, "", All, Local, Unsupported, "";
    "force" Ignored, "", All, Local, Unsupported, "";
    "max-result-buffer" Ignored, "", All, Local, Unsupported, "";
    "max-retry-attempts" Ignored, "", All, Local, Unsupported, "";
    "peer-heartbeat-interval" Ignored, "", All, Local, Unsupported, "";
    "peer-election-timeout" Ignored, "", All, Local, Unsupported, "";
    "retry-interval" Ignored, "", All, Local, Unsupported, "";
    "snapshot" Ignored, "", All, Local, Unsupported, "";
    "v" Ignored, "", All, Local, Unsupported, "";
    "vv" Ignored, "", All, Local, Unsupported, "";
    "test.coverprofile" Ignored, "", All, Local, Unsupported, "";
    "test.outputdir" Ignored, "", All, Local, Unsupported, "";
};

/// Every feature gate of etcd 3.7.
pub const FEATURE_GATES: &[FeatureGate] = &[
    FeatureGate {
        name: "CompactHashCheck",
        default: false,
        etcd: Since(6),
        effect: "the leader compares the hashes of the members after compactions, every `--compact-hash-check-time`",
    },
    FeatureGate {
        name: "FastLeaseKeepAlive",
        default: true,
        etcd: Since(7),
        effect: "the leader renews a lease without waiting until the committed entries are applied",
    },
    FeatureGate {
        name: "InitialCorruptCheck",
        default: false,
        etcd: Since(6),
        effect: "a member compares its hash with those of its peers before it serves clients",
    },
    FeatureGate {
        name: "LeaseCheckpoint",
        default: false,
        etcd: Since(6),
        effect: "the leader replicates the remaining TTL of leases, so that a new leader does not reset it",
    },
    FeatureGate {
        name: "LeaseCheckpointPersist",
        default: false,
        etcd: Since(6),
        effect: "members store the remaining TTL in the database, whatever the cluster version",
    },
    FeatureGate {
        name: "PriorityRequest",
        default: false,
        etcd: Since(7),
        effect: "revocations of leases are accepted with twice as many unapplied entries as other writes",
    },
    FeatureGate {
        name: "SetMemberLocalAddr",
        default: false,
        etcd: Since(6),
        effect: "connections to peers come from the first IP address in `--initial-advertise-peer-urls` that is not a loopback address",
    },
    FeatureGate {
        name: "StopGRPCServiceOnDefrag",
        default: false,
        etcd: Since(6),
        effect: "the gRPC health service reports `NOT_SERVING` during a defragmentation",
    },
    FeatureGate {
        name: "TxnModeWriteWithSharedBuffer",
        default: true,
        etcd: Since(6),
        effect: "ignored with a warning",
    },
];
