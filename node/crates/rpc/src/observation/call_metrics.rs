//! Metrics of the client port, with the names of grpc-go and etcd.
//!
//! Each member has one set of counters for each method, which a call finds by the index of its method.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use api::Code;
use metrics::{Computed, Histogram, Registry, Series};
use telemetry::trace::Span;

use crate::method::{Kind, METHODS_CAPACITY, Method};
use crate::observation::spans;

/// Client versions that are counted separately. The limit is needed because a client may send any
/// text.
const CLIENT_VERSIONS_MAX: usize = 64;

/// The number of gRPC codes.
const CODES: usize = 17;

/// Upper bounds of the duration buckets in milliseconds: the defaults of Prometheus clients.
const TOOK_MS: [u64; 11] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];

/// The labels of a method.
const LABELS: [&str; 3] = ["grpc_method", "grpc_service", "grpc_type"];

/// The metrics of all calls of a member.
#[derive(Debug)]
pub(crate) struct CallMetrics {
    /// By [`Method::index`].
    methods: Box<[Counters]>,
    /// etcd `client_grpc_received_bytes_total`
    received_bytes: AtomicU64,
    /// etcd `client_grpc_sent_bytes_total`
    sent_bytes: AtomicU64,
    pub versions: ClientVersions,
}

/// The counters of a method.
#[derive(Debug)]
struct Counters {
    started: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    handled: [AtomicU64; CODES],
    /// Only with `--metrics=extensive`.
    took: Histogram,
}

/// The calls by the version of their client, in the order in which the versions first occurred.
#[derive(Debug)]
pub(crate) struct ClientVersions([OnceLock<Client>; CLIENT_VERSIONS_MAX]);

/// Version, unary calls, streams.
type Client = (String, AtomicU64, AtomicU64);

/// The place of a version in [`ClientVersions`]; none beyond [`CLIENT_VERSIONS_MAX`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientVersion(Option<u8>);

impl ClientVersions {
    /// Finds or adds the counters of a version.
    pub(crate) fn find(&self, version: Option<&str>) -> ClientVersion {
        let version = version.unwrap_or("unknown");
        let new = || (version.to_owned(), AtomicU64::new(0), AtomicU64::new(0));
        let place = self.0.iter().position(|client| client.get_or_init(new).0 == version);
        const { assert!(CLIENT_VERSIONS_MAX <= u8::MAX as usize) };
        ClientVersion(place.map(|place| place as u8))
    }

    fn count(&self, version: ClientVersion, is_unary: bool) {
        let client = version.0.and_then(|place| self.0[usize::from(place)].get());
        if let Some((_, unary, streams)) = client {
            let counter = if is_unary { unary } else { streams };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Adds a series for each version and type that has had a call.
    fn add_to(&self, series: &mut Series<'_, '_, 2>) {
        for (version, unary, streams) in self.0.iter().filter_map(OnceLock::get) {
            for (kind, count) in [("unary", unary), ("stream", streams)] {
                let count = count.load(Ordering::Relaxed);
                if count > 0 {
                    series.add([version, &kind], count);
                }
            }
        }
    }
}

impl Default for CallMetrics {
    fn default() -> Self {
        let counters = |_| Counters {
            started: AtomicU64::new(0),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            handled: [const { AtomicU64::new(0) }; CODES],
            took: Histogram::with_bounds_ms(&TOOK_MS),
        };
        Self {
            methods: (0..METHODS_CAPACITY).map(counters).collect(),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            versions: ClientVersions([const { OnceLock::new() }; CLIENT_VERSIONS_MAX]),
        }
    }
}

impl CallMetrics {
    /// Counts a call from a client of this version; with `timed` also its duration.
    pub(crate) fn start(
        self: &Arc<Self>,
        method: &'static Method,
        version: ClientVersion,
        timed: bool,
        began: Instant,
    ) -> CountedCall<'_> {
        self.of(method).started.fetch_add(1, Ordering::Relaxed);
        self.versions.count(version, method.is_unary());
        CountedCall {
            metrics: Cow::Borrowed(self),
            method,
            began,
            timed,
            ended: false,
            span: Span::default(),
        }
    }

    /// Counts a received message.
    pub(crate) fn receive(&self, method: &Method, bytes: usize) {
        self.of(method).received.fetch_add(1, Ordering::Relaxed);
        self.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a sent message.
    pub(crate) fn send(&self, method: &Method, bytes: usize) {
        self.of(method).sent.fetch_add(1, Ordering::Relaxed);
        self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Declares the metrics. As in etcd, each method has all its series from the start.
    pub(crate) fn declare_metrics(
        self: &Arc<Self>,
        methods: &[&'static Method],
        registry: &mut Registry,
    ) {
        let by_method = |counter: fn(&Counters) -> &AtomicU64| {
            let methods = methods.to_vec();
            move |calls: &Arc<Self>, series: &mut Series<'_, '_, 3>| {
                for method in &methods {
                    let count = counter(calls.of(method)).load(Ordering::Relaxed);
                    series.add([&method.name, &method.service, &kind(method)], count);
                }
            }
        };
        let methods = methods.to_vec();
        Computed::of(self)
            .counters(
                "grpc_server_started_total",
                "Total number of RPCs started on the server.",
                LABELS,
                by_method(|counters| &counters.started),
            )
            .counters(
                "grpc_server_msg_received_total",
                "Total number of RPC stream messages received on the server.",
                LABELS,
                by_method(|counters| &counters.received),
            )
            .counters(
                "grpc_server_msg_sent_total",
                "Total number of gRPC stream messages sent by the server.",
                LABELS,
                by_method(|counters| &counters.sent),
            )
            .counters(
                "grpc_server_handled_total",
                "Total number of RPCs completed on the server, regardless of success or failure.",
                ["grpc_code", "grpc_method", "grpc_service", "grpc_type"],
                move |calls, series| {
                    for method in &methods {
                        for (code, count) in (0..).zip(&calls.of(method).handled) {
                            let code = Code::from_number(code).name();
                            let count = count.load(Ordering::Relaxed);
                            series
                                .add([&code, &method.name, &method.service, &kind(method)], count);
                        }
                    }
                },
            )
            .counter(
                "etcd_network_client_grpc_received_bytes_total",
                "The total number of bytes received from grpc clients.",
                |calls| calls.received_bytes.load(Ordering::Relaxed),
            )
            .counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "The total number of bytes sent to grpc clients.",
                |calls| calls.sent_bytes.load(Ordering::Relaxed),
            )
            .counters(
                "etcd_server_client_requests_total",
                "The total number of client requests per client version.",
                ["client_api_version", "type"],
                |calls, series| calls.versions.add_to(series),
            )
            .register(registry);
    }

    /// Declares the durations of calls, for `--metrics=extensive`.
    pub(crate) fn declare_durations(
        self: &Arc<Self>,
        methods: &[&'static Method],
        registry: &mut Registry,
    ) {
        let methods = methods.to_vec();
        Computed::of(self)
            .histograms(
                "grpc_server_handling_seconds",
                "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
                LABELS,
                move |calls, series| {
                    for method in &methods {
                        series.add(
                            [&method.name, &method.service, &kind(method)],
                            &calls.of(method).took,
                        );
                    }
                },
            )
            .register(registry);
    }

    fn of(&self, method: &Method) -> &Counters {
        &self.methods[method.index]
    }
}

/// The value of the label `grpc_type`.
fn kind(method: &Method) -> &'static str {
    match method.kind {
        Kind::Unary => "unary",
        Kind::ServerStream => "server_stream",
        Kind::BidiStream => "bidi_stream",
    }
}

/// A call between its start and its end. If it is dropped before [`CountedCall::end`], the client has
/// cancelled it or has disconnected, and it is counted as cancelled: each started call is also
/// counted as handled.
#[derive(Debug)]
pub(crate) struct CountedCall<'a> {
    metrics: Cow<'a, Arc<CallMetrics>>,
    method: &'static Method,
    began: Instant,
    timed: bool,
    ended: bool,
    /// Ends with the call.
    pub span: Span,
}

impl CountedCall<'_> {
    pub(crate) fn method(&self) -> &'static Method {
        self.method
    }

    /// The same call, for a response that outlives the borrow of the metrics.
    pub(crate) fn into_owned(mut self) -> CountedCall<'static> {
        CountedCall {
            metrics: Cow::Owned(Arc::clone(&self.metrics)),
            method: self.method,
            began: self.began,
            timed: self.timed,
            // Only the returned value counts the end.
            ended: std::mem::replace(&mut self.ended, true),
            span: std::mem::take(&mut self.span),
        }
    }

    /// Counts a sent message.
    pub(crate) fn send(&self, bytes: usize) {
        self.metrics.send(self.method, bytes);
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Counts the end of the call; only the first call of this function has an effect.
    pub(crate) fn end(&mut self, code: Code) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        spans::end(&self.span, code);
        let counters = self.metrics.of(self.method);
        counters.handled[code as usize].fetch_add(1, Ordering::Relaxed);
        if self.method.kind == Kind::BidiStream {
            // As in etcd, the end of the client's stream is a received message too.
            counters.received.fetch_add(1, Ordering::Relaxed);
        }
        if self.timed {
            counters.took.observe(self.began.elapsed());
        }
    }
}

impl Drop for CountedCall<'_> {
    fn drop(&mut self) {
        self.end(Code::Canceled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_fill_memory_with_versions_nor_break_the_text() {
        let metrics = Arc::new(CallMetrics::default());
        for number in 0..2 * CLIENT_VERSIONS_MAX {
            let version = metrics.versions.find(Some(&format!("{number}\"}} 1\n")));
            metrics.versions.count(version, true);
        }
        let mut registry = Registry::default();
        metrics.declare_metrics(&[], &mut registry);
        let text = registry.text();
        let clients =
            text.lines().filter(|line| line.starts_with("etcd_server_client_requests_total{"));
        assert_eq!(clients.clone().count(), CLIENT_VERSIONS_MAX);
        for line in clients {
            assert!(line.ends_with("\",type=\"unary\"} 1"), "{line}");
        }
    }

    #[test]
    fn a_duration_is_counted_in_all_buckets_above_it() {
        let metrics = Arc::new(CallMetrics::default());
        let method = &Method {
            service: "etcdserverpb.Lease",
            name: "LeaseLeases",
            kind: Kind::Unary,
            index: 0,
        };
        for millis in [5, 6, 10_001] {
            metrics.of(method).took.observe(Duration::from_millis(millis));
        }
        let mut registry = Registry::default();
        metrics.declare_durations(&[method], &mut registry);
        let text = registry.text();
        let labels =
            r#"grpc_method="LeaseLeases",grpc_service="etcdserverpb.Lease",grpc_type="unary""#;
        for (suffix, le, value) in [
            ("_bucket", ",le=\"0.005\"", "1"),
            ("_bucket", ",le=\"0.01\"", "2"),
            ("_bucket", ",le=\"10\"", "2"),
            ("_bucket", ",le=\"+Inf\"", "3"),
            ("_count", "", "3"),
            ("_sum", "", "10.012"),
        ] {
            let line = format!("grpc_server_handling_seconds{suffix}{{{labels}{le}}} {value}\n");
            assert!(text.contains(&line), "{line} is not in\n{text}");
        }
    }

    #[test]
    fn a_call_is_counted_once_and_as_cancelled_when_it_is_dropped() {
        let metrics = Arc::new(CallMetrics::default());
        let method = &Method {
            service: "etcdserverpb.Maintenance",
            name: "Downgrade",
            kind: Kind::Unary,
            index: 0,
        };
        let handled = |code| metrics.of(method).handled[code as usize].load(Ordering::Relaxed);
        let call = || metrics.start(method, ClientVersion(None), false, Instant::now());
        let mut ended = call();
        ended.end(Code::NotFound);
        drop(ended);
        assert_eq!((handled(Code::NotFound), handled(Code::Canceled)), (1, 0));
        drop(call());
        assert_eq!((handled(Code::NotFound), handled(Code::Canceled)), (1, 1));
        call().into_owned().end(Code::NotFound);
        assert_eq!((handled(Code::NotFound), handled(Code::Canceled)), (2, 1));
    }
}
