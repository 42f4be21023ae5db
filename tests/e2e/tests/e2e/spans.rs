//! Distributed tracing, with a collector in the test.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::Span;
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test, required_metric};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};

use crate::api::wire::http1_with;
use crate::load::{Load, runtime};

const TIMEOUT: Duration = Duration::from_secs(60);
const SECRET: &str = "a-value-or-password";

/// The span of the client that is the parent of each call.
const PARENT: u64 = 0x1122_3344_5566_7788;

/// The traces, by the number in their ID.
const INVALID: u8 = 13;
const CALLS: u8 = 14;
const NOT_SAMPLED: u8 = 20;
const BARE_HEADER: u8 = 21;
const BEFORE_STOP: u8 = 22;

#[test]
fn spans_are_those_of_etcd() {
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| traces(Kind::Etcd));
        let quorate = traces(Kind::Quorate);
        (etcd.join().expect("etcd is traced"), quorate)
    });
    let (Some(etcd), Some(mut quorate)) = (etcd, quorate) else {
        return report_skipped_test("spans", "etcd is missing; run `make tools`");
    };
    assert!(!format!("{quorate:?}").contains(SECRET), "{quorate:#?}");
    // etcd's gateway ignores the header without its prefix.
    assert_eq!(quorate.remove(&BARE_HEADER).as_ref(), quorate.get(&CALLS));
    // etcd validates a request before it starts its span.
    let invalid = quorate.get_mut(&INVALID).expect("a trace");
    invalid.retain(|span| !span.contains("> range_streaming"));
    let expected: Vec<u8> = (1..=CALLS).chain([BEFORE_STOP]).collect();
    assert!(quorate.keys().eq(&expected), "{quorate:#?}");
    assert!(etcd.keys().eq(&expected), "{etcd:#?}");
    for (trace, spans) in etcd {
        assert_eq!(quorate[&trace].join("\n"), spans.join("\n"), "{trace}");
    }
}

#[test]
fn an_absent_collector_is_reported_and_gets_spans_when_it_is_back() {
    let address = format!("127.0.0.1:{}", testkit::ports::free());
    let cluster = start(Kind::Quorate, &address, 1_000_000).expect("quorate is built");
    let member = &cluster.members[0];
    let mut kv = crate::load::client(&cluster.endpoints());
    let mut write = |key: &[u8]| runtime().block_on(kv.put(put(key))).expect("a put");
    write(b"lost");
    eventually("the warning", TIMEOUT, || {
        let log = member.log_text();
        log.contains("spans were dropped").then_some(()).ok_or(log)
    });
    assert!(required_metric(&member.endpoint(), "quorate_tracing_spans_dropped_total") > 0.0);

    let collector = Collector::start(&address);
    // Together, these keys would be more than a collector accepts.
    for _ in 0..5 {
        write(&vec![0xff; 1 << 20]);
    }
    eventually("the export", TIMEOUT, || {
        let sent = required_metric(&member.endpoint(), "quorate_tracing_spans_sent_total") as u64;
        (sent >= 10).then_some(()).ok_or(format!("{sent} spans"))
    });
    let spans = collector.0.lock().expect("no panic");
    let is_root =
        |span: &Span| span.name == "etcdserverpb.KV/Put" && span.parent_span_id.is_empty();
    assert!(spans.iter().any(|(_, span)| is_root(span)), "{spans:?}");
}

#[test]
fn a_collector_that_hangs_delays_neither_calls_nor_the_stop() {
    // The kernel completes the handshake, and nothing reads.
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = hanging.local_addr().expect("an address").to_string();
    let mut cluster = start(Kind::Quorate, &address, 1_000_000).expect("quorate is built");
    let load = Load::start(&cluster.endpoints(), "k", 32);
    let member = &mut cluster.members[0];
    // Each write has two spans, so this is more than the queue and one batch.
    load.writers.wait_for(1501, TIMEOUT);
    load.finish();
    assert!(required_metric(&member.endpoint(), "quorate_tracing_spans_dropped_total") > 0.0);
    assert_eq!(required_metric(&member.endpoint(), "quorate_tracing_spans_sent_total"), 0.0);
    assert_eq!(member.terminate(), Some(0));
    let log = member.log_text();
    // An export may have reached its own timeout just then.
    let gave_up = ["stopping without them", "no response within"];
    assert!(gave_up.iter().any(|text| log.contains(text)), "{log}");
}

fn start(kind: Kind, collector: &str, samples_per_million: u32) -> Option<Cluster> {
    let spec = Spec::of(kind, 1)
        .flag("--enable-distributed-tracing")
        .flag(&format!("--distributed-tracing-address={collector}"))
        .flag("--distributed-tracing-service-name=store")
        .flag("--distributed-tracing-instance-id=first")
        .flag(&format!("--distributed-tracing-sampling-rate={samples_per_million}"))
        .flag("--bcrypt-cost=4");
    let mut cluster = Cluster::prepare(&spec)?;
    for (name, value) in [
        ("OTEL_RESOURCE_ATTRIBUTES", "zone=a,service.name=other"),
        // etcd would wait five seconds.
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
    ] {
        cluster.members[0].env.push((name.to_owned(), value.into()));
    }
    cluster.start_all();
    let log = cluster.members[0].log_text();
    assert!(log.contains("distributed tracing setup enabled"), "{log}");
    Some(cluster)
}

/// Makes calls and stops the member. Returns the spans of each trace as text.
fn traces(kind: Kind) -> Option<BTreeMap<u8, Vec<String>>> {
    let address = format!("127.0.0.1:{}", testkit::ports::free());
    let collector = Collector::start(&address);
    let mut cluster = start(kind, &address, 0)?;
    let member = &mut cluster.members[0];
    let endpoint = member.endpoint();
    let channel = Channel::from_shared(member.client_url.clone()).expect("a URL");
    let channel = runtime().block_on(channel.connect()).expect("a connection");
    runtime().block_on(call(&channel)).expect("a valid call");
    for (header, trace) in [("Grpc-Metadata-Traceparent", CALLS), ("Traceparent", BARE_HEADER)] {
        let headers = format!("Host: {endpoint}\r\n{header}: {}", traceparent(trace));
        let body = br#"{"key":"aw=="}"#;
        let response = http1_with(&endpoint, "POST", "/v3/kv/range", &headers, body);
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    }
    let port = endpoint.rsplit(':').next().expect("a port");
    // A stream that is still open at the stop would end with another code.
    eventually("the spans of all calls", TIMEOUT, || {
        let traces = collector.traces(port);
        let has_ended = |trace| traces.get(&trace).is_some_and(|spans| spans[0].contains("rpc."));
        (1..=CALLS).all(has_ended).then_some(()).ok_or(format!("{traces:#?}"))
    });
    let mut kv = KvClient::new(channel);
    let last = kv.put(traced(BEFORE_STOP, put(b"last")));
    runtime().block_on(last).expect("a put");
    drop(kv);
    member.terminate();
    Some(collector.traces(port))
}

async fn call(channel: &Channel) -> Result<(), tonic::Status> {
    let mut kv = KvClient::new(channel.clone());
    let mut leases = LeaseClient::new(channel.clone());
    kv.put(put(b"without a parent")).await?;
    kv.put(traced(NOT_SAMPLED, put(b"k"))).await?;
    let mut invalid = tonic::Request::new(put(b"k"));
    let header = "00-nonsense-01".parse().expect("ASCII");
    invalid.metadata_mut().insert("traceparent", header);
    kv.put(invalid).await?;

    kv.put(traced(1, put(b"k"))).await?;
    let range = |revision| pb::RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 7,
        keys_only: true,
        revision,
        ..Default::default()
    };
    kv.range(traced(2, range(2))).await?;
    kv.range(traced(3, range(99))).await.expect_err("future");
    let mut chunks = kv.range_stream(traced(4, range(0))).await?.into_inner();
    while chunks.message().await?.is_some() {}
    let id = 5;
    let ttl = 600;
    let grant = pb::LeaseGrantRequest { id, ttl };
    leases.lease_grant(traced(5, grant)).await?;
    let op = |op| pb::RequestOp { request: Some(op) };
    let leased = pb::PutRequest { lease: id, ..put(b"leased") };
    let txn = pb::TxnRequest {
        compare: vec![pb::Compare { key: "compared".into(), ..Default::default() }],
        success: vec![op(Op::RequestRange(range(0))), op(Op::RequestPut(leased))],
        failure: Vec::new(),
    };
    kv.txn(traced(6, txn)).await?;
    let renewals = tokio_stream::iter([pb::LeaseKeepAliveRequest { id }]);
    let renewed = leases.lease_keep_alive(traced(7, renewals)).await?;
    let mut renewed = renewed.into_inner();
    while renewed.message().await?.is_some() {}
    let revoke = pb::LeaseRevokeRequest { id };
    leases.lease_revoke(traced(8, revoke)).await?;
    let delete =
        pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    kv.delete_range(traced(9, delete)).await?;
    let revision = 2;
    let physical = true;
    let compaction = pb::CompactionRequest { revision, physical };
    kv.compact(traced(10, compaction)).await?;
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "w".into(),
            start_revision: 50,
            prev_kv: true,
            ..Default::default()
        })),
    };
    let mut watches = WatchClient::new(channel.clone());
    let watch = watches.watch(traced(11, tokio_stream::iter([create])));
    watch.await?.into_inner().message().await?;
    let user =
        pb::AuthUserAddRequest { name: "u".into(), password: SECRET.into(), ..Default::default() };
    let mut auth = AuthClient::new(channel.clone());
    auth.user_add(traced(12, user)).await?;
    // This code makes the span an error.
    let filtered = pb::RangeRequest { min_mod_revision: 1, ..range(0) };
    let unsupported =
        async { kv.range_stream(traced(INVALID, filtered)).await?.into_inner().message().await };
    let status = unsupported.await.expect_err("a stream has no filters");
    assert_eq!(status.code(), tonic::Code::Unimplemented);
    Ok(())
}

fn put(key: &[u8]) -> pb::PutRequest {
    pb::PutRequest { key: key.to_vec().into(), value: SECRET.into(), ..Default::default() }
}

fn traceparent(trace: u8) -> String {
    let flags = u8::from(trace != NOT_SAMPLED);
    format!("00-{trace:032x}-{PARENT:016x}-{flags:02x}")
}

fn traced<T>(trace: u8, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let header = traceparent(trace).parse().expect("ASCII");
    request.metadata_mut().insert("traceparent", header);
    request
}

/// The received spans, each with the attributes of its resource.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

impl Collector {
    fn start(address: &str) -> Self {
        let _inside = runtime().enter();
        let incoming = TcpIncoming::bind(address.parse().expect("an address"));
        let collector = Self::default();
        let service = TraceServiceServer::new(collector.clone());
        let incoming = incoming.expect("a free port");
        runtime().spawn(Server::builder().serve_with_incoming(service, incoming));
        collector
    }

    /// Describes the spans without their times, their IDs and the member's port. In each trace the span
    /// of the call is first.
    fn traces(&self, port: &str) -> BTreeMap<u8, Vec<String>> {
        let spans = self.0.lock().expect("no panic");
        let mut traces: BTreeMap<u8, Vec<String>> = BTreeMap::new();
        for (resource, span) in spans.iter() {
            let mut all = spans.iter().map(|(_, span)| span);
            let parent = match all.find(|other| other.span_id == span.parent_span_id) {
                _ if span.parent_span_id == PARENT.to_be_bytes() => "(client)",
                Some(parent) => &parent.name,
                None => "unknown",
            };
            let text = format!(
                "{parent} > {}, kind {}, {:?}, {}, of {resource}",
                span.name,
                span.kind,
                span.status.clone().unwrap_or_default(),
                attributes(&span.attributes).replace(&format!("({port})"), "(port)"),
            );
            let trace = traces.entry(span.trace_id[15]).or_default();
            trace.push(text);
            trace.sort();
        }
        traces
    }
}

fn attributes(attributes: &[KeyValue]) -> String {
    let value = |attribute: &KeyValue| attribute.value.clone()?.value;
    let pairs = attributes.iter().map(|attribute| (&attribute.key, value(attribute)));
    format!("{:?}", pairs.collect::<BTreeMap<_, _>>())
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        let mut received = self.0.lock().expect("no panic");
        for group in request.into_inner().resource_spans {
            let resource = attributes(&group.resource.unwrap_or_default().attributes);
            let spans = group.scope_spans.into_iter().flat_map(|scope| scope.spans);
            received.extend(spans.map(|span| (resource.clone(), span)));
        }
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}
