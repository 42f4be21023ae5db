//! Metrics of the client port, with the names of grpc-go and etcd.
//!
//! The counters are static, as in etcd. Each method has one set, in the table of the module `methods`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::Code;
use metrics::{Histogram, Text};
use telemetry::trace::Span;

use crate::spans;

/// Client versions that are counted separately. The limit is needed because a client may send any
/// text.
const CLIENT_VERSIONS_MAX: usize = 64;

/// The number of gRPC codes.
const CODES: usize = 17;

/// Upper bounds of the duration buckets in milliseconds: the defaults of Prometheus clients.
const TOOK_MS: [u64; 11] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];

/// The label `grpc_type`: in which directions a call is a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Unary,
    ServerStream,
    BidiStream,
}

/// The counters of a method, and their labels.
#[derive(Debug)]
pub(crate) struct Counters {
    pub service: &'static str,
    pub name: &'static str,
    kind: Kind,
    started: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    handled: [AtomicU64; CODES],
    /// Only with `--metrics=extensive`.
    took: Histogram,
}

/// etcd `client_grpc_received_bytes_total`
static RECEIVED_BYTES: AtomicU64 = AtomicU64::new(0);
/// etcd `client_grpc_sent_bytes_total`
static SENT_BYTES: AtomicU64 = AtomicU64::new(0);

/// Version, unary calls, streams.
type Client = (String, AtomicU64, AtomicU64);

static CLIENTS: [OnceLock<Client>; CLIENT_VERSIONS_MAX] =
    [const { OnceLock::new() }; CLIENT_VERSIONS_MAX];

/// The counters of the clients with one version; none beyond [`CLIENT_VERSIONS_MAX`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientVersion(Option<&'static Client>);

impl ClientVersion {
    /// Finds or adds the counters of a version.
    pub(crate) fn of(version: Option<&str>) -> Self {
        let version = version.unwrap_or("unknown");
        let new = || (version.to_owned(), AtomicU64::new(0), AtomicU64::new(0));
        let mut clients = CLIENTS.iter().map(|client| client.get_or_init(new));
        Self(clients.find(|client| client.0 == version))
    }

    fn count(self, is_unary: bool) {
        if let Some((_, unary, streams)) = self.0 {
            let counter = if is_unary { unary } else { streams };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Counters {
    pub(crate) const fn new(service: &'static str, name: &'static str, kind: Kind) -> Self {
        Self {
            service,
            name,
            kind,
            started: AtomicU64::new(0),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            handled: [const { AtomicU64::new(0) }; CODES],
            took: Histogram::with_bounds_ms(&TOOK_MS),
        }
    }

    /// The path of a request, such as `/etcdserverpb.KV/Put`.
    pub(crate) fn path(&self) -> String {
        format!("/{}/{}", self.service, self.name)
    }

    /// Whether request and response are one message each.
    pub(crate) fn is_unary(&self) -> bool {
        self.kind == Kind::Unary
    }

    /// Whether the response is a stream that only its client, an error or a stop ends.
    pub(crate) fn is_endless(&self) -> bool {
        !self.is_unary() && !matches!(self.name, "Snapshot" | "RangeStream")
    }

    /// Counts a call from a client of this version; with `timed` also its duration.
    pub(crate) fn start(
        &'static self,
        version: ClientVersion,
        timed: bool,
        began: Instant,
    ) -> CountedCall {
        self.started.fetch_add(1, Ordering::Relaxed);
        version.count(self.is_unary());
        CountedCall { method: self, began, timed, ended: false, span: Span::default() }
    }

    /// Counts a received message.
    pub(crate) fn receive(&self, bytes: usize) {
        self.received.fetch_add(1, Ordering::Relaxed);
        RECEIVED_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a sent message.
    pub(crate) fn send(&self, bytes: usize) {
        self.sent.fetch_add(1, Ordering::Relaxed);
        SENT_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn labels(&self) -> String {
        let Self { service, name, .. } = self;
        let kind = match self.kind {
            Kind::Unary => "unary",
            Kind::ServerStream => "server_stream",
            Kind::BidiStream => "bidi_stream",
        };
        format!("grpc_method=\"{name}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")
    }
}

/// A call between its start and its end. If it is dropped before [`CountedCall::end`], the client has
/// cancelled it or has disconnected, and it is counted as cancelled: each started call is also
/// counted as handled.
#[derive(Debug)]
pub(crate) struct CountedCall {
    method: &'static Counters,
    began: Instant,
    timed: bool,
    ended: bool,
    /// Ends with the call.
    pub span: Span,
}

impl CountedCall {
    pub(crate) fn method(&self) -> &'static Counters {
        self.method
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
        self.method.handled[code as usize].fetch_add(1, Ordering::Relaxed);
        if self.method.kind == Kind::BidiStream {
            // As in etcd, the end of the client's stream is a received message too.
            self.method.received.fetch_add(1, Ordering::Relaxed);
        }
        if self.timed {
            self.method.took.observe(self.began.elapsed());
        }
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.end(Code::Canceled);
    }
}

/// Writes the metrics.
pub(crate) fn write(text: &mut Text, methods: &[&Counters]) {
    let of = |value: fn(&Counters) -> &AtomicU64| -> Vec<(String, u64)> {
        let all = methods.iter();
        all.map(|method| (method.labels(), value(method).load(Ordering::Relaxed))).collect()
    };
    let started = of(|method| &method.started);
    let received = of(|method| &method.received);
    let sent = of(|method| &method.sent);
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
                let count = method.handled[code as usize].load(Ordering::Relaxed);
                let name = Code::from_number(code).name();
                (format!("grpc_code=\"{name}\",{}", method.labels()), count)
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
        bytes(&RECEIVED_BYTES),
    );
    text.counter(
        "etcd_network_client_grpc_sent_bytes_total",
        "The total number of bytes sent to grpc clients.",
        bytes(&SENT_BYTES),
    );
    let clients: Vec<(String, u64)> = CLIENTS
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
pub(crate) fn write_took(text: &mut Text, methods: &[&Counters]) {
    text.histograms(
        "grpc_server_handling_seconds",
        "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
        methods.iter().map(|method| (method.labels(), &method.took)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_fill_memory_with_versions_nor_break_the_text() {
        for number in 0..2 * CLIENT_VERSIONS_MAX {
            ClientVersion::of(Some(&format!("{number}\"}} 1\n"))).count(true);
        }
        let mut text = Text::default();
        write(&mut text, &[]);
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
        let method = Counters::new("etcdserverpb.Lease", "LeaseLeases", Kind::Unary);
        for millis in [5, 6, 10_001] {
            method.took.observe(Duration::from_millis(millis));
        }
        let mut text = Text::default();
        write_took(&mut text, &[&method]);
        let text = text.finish();
        let labels = method.labels();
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
        static METHOD: Counters =
            Counters::new("etcdserverpb.Maintenance", "Downgrade", Kind::Unary);
        let method = &METHOD;
        let handled = |code| method.handled[code as usize].load(Ordering::Relaxed);
        let call = || CountedCall {
            method,
            began: Instant::now(),
            timed: false,
            ended: false,
            span: Span::default(),
        };
        let mut ended = call();
        ended.end(Code::NotFound);
        drop(ended);
        assert_eq!((handled(Code::NotFound), handled(Code::Canceled)), (1, 0));
        drop(call());
        assert_eq!((handled(Code::NotFound), handled(Code::Canceled)), (1, 1));
    }
}
