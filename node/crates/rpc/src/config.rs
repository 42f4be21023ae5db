//! The configuration of the client port and of its listeners.

use std::collections::BTreeMap;
use std::time::Duration;

/// Bytes of a message in addition to the largest raft request (etcd `grpcOverheadBytes`).
pub const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The configuration of the client port.
#[derive(Debug, Clone)]
pub struct Config {
    /// `--max-request-bytes`
    pub max_request_bytes: usize,
    /// `--max-txn-ops`
    pub max_txn_ops: usize,
    /// `--enable-pprof`: serve `/debug/pprof/`.
    pub has_profiles: bool,
    /// `--max-concurrent-streams`
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-min-time`
    pub keepalive_min_time: Duration,
    /// `--grpc-keepalive-interval`; zero: no keepalive
    pub keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`
    pub keepalive_timeout: Duration,
    /// `--warning-unary-request-duration`: longer unary calls are logged.
    pub warning_unary_request_duration: Duration,
    /// `--cors`: allowed origins of browsers; `*` for all.
    pub cors: Vec<String>,
    /// `--enable-grpc-gateway`
    pub enable_gateway: bool,
    /// The origins whose web pages may use the gateway: `--cors` if it was given, otherwise none.
    pub gateway_origins: Vec<String>,
    /// `--host-whitelist`: accepted Host headers of plain HTTP; `*` for all.
    pub host_whitelist: Vec<String>,
    /// `--watch-progress-notify-interval`
    pub watch_progress_notify_interval: Duration,
    /// `--metrics=extensive`: also measure the durations of calls.
    pub extensive_metrics: bool,
    /// `--usage`: count calls by prefix and client, and serve the Usage service.
    pub has_usage: bool,
    pub shown_settings: ShownSettings,
}

/// What `/debug/vars` shows of the member's settings, for `quorate migrate check`.
#[derive(Debug, Clone, Default)]
pub struct ShownSettings {
    /// By the name of the flag, from any source; without a value that could be a secret.
    pub given: BTreeMap<&'static str, Option<String>>,
    /// The keys of the configuration file that apply here, and that etcd ignores.
    pub keys_ignored_by_etcd: Vec<String>,
}

impl Config {
    /// The size limit of a client's message.
    pub fn message_bytes_max(&self) -> usize {
        self.max_request_bytes + GRPC_OVERHEAD_BYTES
    }
}

/// The resources of the process, of which clients may use a share.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProcessLimits {
    /// `None`: client connections are not limited. The share of the peer port is that of
    /// [`tls::sockets_max`], so [`tls::set_open_files`] must have been called with this value.
    pub open_files: Option<u64>,
    /// `None`: 2 GiB are assumed.
    pub memory_bytes: Option<u64>,
}

/// The protocols of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Serves {
    /// gRPC and HTTP.
    All,
    /// Only gRPC, because HTTP has separate listeners.
    Grpc,
    /// Only HTTP, `--listen-client-http-urls`.
    Http,
    /// Only metrics and health over HTTP, `--listen-metrics-urls`.
    Metrics,
}

impl Serves {
    /// Whether etcd serves HTTP/2 on such a connection with grpc-go's own transport. With TLS on a port
    /// that also serves HTTP, it uses Go's HTTP/2 server, which has other rules.
    pub(crate) fn is_grpc_go(self, is_tls: bool) -> bool {
        self == Self::Grpc || !is_tls
    }
}
