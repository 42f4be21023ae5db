//! Metrics of the client port, with the names of grpc-go and etcd.
//!
//! Each member has one set of counters for each method.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use api::Code;
use metrics::{Histogram, Text};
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

    /// Writes the metrics.
    pub(crate) fn write(&self, text: &mut Text, methods: &[&Method]) {
        let of = |value: fn(&Counters) -> &AtomicU64| -> Vec<(String, u64)> {
            let all = methods.iter();
            all.map(|method| (labels(method), value(self.of(method)).load(Ordering::Relaxed)))
                .collect()
        };
        let started = of(|counters| &counters.started);
        let received = of(|counters| &counters.received);
        let sent = of(|counters| &counters.sent);
        text.labelled(
            "grpc_server_started_total",
            "counter",
            "Total number of RPCs started on the server.",
            &started,
        );
        text.labelled(
            "grpc_server_msg_received_total",
            "counter",
            "Total number of RPC stream messages received on the server.",
            &received,
        );
        text.labelled(
            "grpc_server_msg_sent_total",
            "counter",
            "Total number of gRPC stream messages sent by the server.",
            &sent,
        );
        let handled: Vec<(String, u64)> = methods
            .iter()
            .flat_map(|method| {
                (0..CODES as i32).map(move |code| {
                    let count = self.of(method).handled[code as usize].load(Ordering::Relaxed);
                    let name = Code::from_number(code).name();
                    (format!("grpc_code=\"{name}\",{}", labels(method)), count)
                })
            })
            .collect();
        text.labelled(
            "grpc_server_handled_total",
            "counter",
            "Total number of RPCs completed on the server, regardless of success or failure.",
            &handled,
        );
        let bytes = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        text.counter(
            "etcd_network_client_grpc_received_bytes_total",
            "The total number of bytes received from grpc clients.",
            bytes(&self.received_bytes),
        );
        text.counter(
            "etcd_network_client_grpc_sent_bytes_total",
            "The total number of bytes sent to grpc clients.",
            bytes(&self.sent_bytes),
        );
        let clients: Vec<(String, u64)> = self
            .versions
            .0
            .iter()
            .filter_map(OnceLock::get)
            .flat_map(|(version, unary, stream)| {
                // The client's text must not end the label.
                let version = version.replace(['"', '\\', '\n'], "?");
                [("unary", unary), ("stream", stream)].map(|(kind, count)| {
                    (format!("client_api_version=\"{version}\",type=\"{kind}\""), bytes(count))
                })
            })
            .filter(|(_, count)| *count > 0)
            .collect();
        text.labelled(
            "etcd_server_client_requests_total",
            "counter",
            "The total number of client requests per client version.",
            &clients,
        );
    }

    /// Writes the durations of calls, for `--metrics=extensive`.
    pub(crate) fn write_took(&self, text: &mut Text, methods: &[&Method]) {
        text.histograms(
            "grpc_server_handling_seconds",
            "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
            methods.iter().map(|method| (labels(method), &self.of(method).took)),
        );
    }

    fn of(&self, method: &Method) -> &Counters {
        &self.methods[method.index]
    }
}

fn labels(method: &Method) -> String {
    let Method { service, name, .. } = method;
    let kind = match method.kind {
        Kind::Unary => "unary",
        Kind::ServerStream => "server_stream",
        Kind::BidiStream => "bidi_stream",
    };
    format!("grpc_method=\"{name}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")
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
        let metrics = CallMetrics::default();
        for number in 0..2 * CLIENT_VERSIONS_MAX {
            let version = metrics.versions.find(Some(&format!("{number}\"}} 1\n")));
            metrics.versions.count(version, true);
        }
        let mut text = Text::default();
        metrics.write(&mut text, &[]);
        let text = text.finish();
        let clients =
            text.lines().filter(|line| line.starts_with("etcd_server_client_requests_total{"));
        assert_eq!(clients.clone().count(), CLIENT_VERSIONS_MAX);
        for line in clients {
            assert!(line.ends_with("\",type=\"unary\"} 1"), "{line}");
        }
    }

    #[test]
    fn a_duration_is_counted_in_all_buckets_above_it() {
        let metrics = CallMetrics::default();
        let method = Method {
            service: "etcdserverpb.Lease",
            name: "LeaseLeases",
            kind: Kind::Unary,
            index: 0,
        };
        for millis in [5, 6, 10_001] {
            metrics.of(&method).took.observe(Duration::from_millis(millis));
        }
        let mut text = Text::default();
        metrics.write_took(&mut text, &[&method]);
        let text = text.finish();
        let labels = labels(&method);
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
