//! What the client port records about calls: metrics, traces, log lines, and the usage of each
//! client and prefix. Nothing here changes the result of a call.

pub(crate) mod call_metrics;
pub(crate) mod client_usage;
pub(crate) mod http_metrics;
pub(crate) mod request_log;
pub(crate) mod scans;
pub(crate) mod spans;
