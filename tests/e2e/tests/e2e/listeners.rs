//! Client listeners that serve only a part of the API, and flags that change what is served or have
//! no effect, compared with etcd.

use std::error::Error as _;
use std::io::{Read as _, Write as _};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use testkit::{Cluster, Kind, Member, Spec, eventually, metric, ports, report_skipped_test};
use tonic::transport::Endpoint;

use crate::api::wire::http1;
use crate::load::runtime;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// The address of each kind of listener, as `127.0.0.1:port`.
struct Ports {
    grpc: String,
    http: String,
    metrics: String,
}

/// Starts a member with separate listeners for gRPC, HTTP and metrics.
fn split(kind: Kind) -> Option<(Cluster, Ports)> {
    let [http, metrics] = [(); 2].map(|()| format!("127.0.0.1:{}", ports::free()));
    let spec = Spec::of(kind, 1)
        .flag(&format!("--listen-client-http-urls=http://{http}"))
        .flag(&format!("--listen-metrics-urls=http://{metrics}"))
        .flag("--metrics=extensive");
    let mut cluster = Cluster::prepare(&spec)?;
    cluster.start_all();
    eventually("the cluster's version", Duration::from_secs(20), || {
        let version = http1(&http, "GET", "/version");
        if version.contains(r#""storage":"3.7.0""#) { Ok(()) } else { Err(version) }
    });
    let grpc = cluster.members[0].endpoint();
    Some((cluster, Ports { grpc, http, metrics }))
}

#[test]
fn each_listener_serves_only_its_part_of_the_api() {
    let (Some((_etcd, etcd)), Some((_ours, quorate))) = (split(Kind::Etcd), split(Kind::Quorate))
    else {
        return report_skipped_test("listeners", MISSING);
    };
    let mut differences = Vec::new();
    let mut compare = |call: String, etcd: String, quorate: String| {
        if etcd != quorate {
            differences.push(format!("{call}\n--- etcd\n{etcd}\n--- quorate\n{quorate}"));
        }
    };
    for target in [
        "/metrics",
        "/health",
        "/health?serializable=true",
        "/livez",
        "/livez/serializable_read",
        "/readyz",
        "/readyz/non_learner",
        "/version",
        "/nothing",
        "/etcdserverpb.KV/Put",
    ] {
        for method in ["GET", "POST", "HEAD", "OPTIONS"] {
            for (name, etcd, quorate) in
                [("metrics", &etcd.metrics, &quorate.metrics), ("http", &etcd.http, &quorate.http)]
            {
                let call = format!("{method} {target} on the {name} listener");
                let response = |endpoint: &str| {
                    let response = http1(endpoint, method, target);
                    match target {
                        // The values differ; status and content type are compared.
                        "/metrics" => response
                            .lines()
                            .filter(|line| {
                                line.starts_with("HTTP/1.1 ") || line.starts_with("content-type")
                            })
                            .collect(),
                        _ => response,
                    }
                };
                compare(call, response(etcd), response(quorate));
            }
        }
    }
    let vars = |endpoint: &str| http1(endpoint, "GET", "/debug/vars");
    for member in [&etcd, &quorate] {
        assert!(vars(&member.http).starts_with("HTTP/1.1 200 "));
        assert!(vars(&member.metrics).starts_with("HTTP/1.1 404 "));
    }
    // The gRPC listener does not serve HTTP.
    assert!(serves_http(&etcd.http) && serves_http(&quorate.http));
    assert!(!serves_http(&etcd.grpc) && !serves_http(&quorate.grpc));
    let put = |endpoint: &str| format!("{:?}", put(endpoint));
    for (name, etcd, quorate) in [
        ("client", &etcd.grpc, &quorate.grpc),
        ("http", &etcd.http, &quorate.http),
        ("metrics", &etcd.metrics, &quorate.metrics),
    ] {
        let call = format!("a put on the {name} listener");
        compare(call, put(etcd), put(quorate));
    }
    assert_eq!(put(&quorate.grpc), "Some(Ok)");
    assert_eq!(put(&quorate.metrics), "None");

    // `--metrics=extensive` adds the duration of calls, with the same methods and buckets.
    let took = |endpoint: &str| -> Vec<String> {
        let text = http1(endpoint, "GET", "/metrics");
        let lines = text.lines().filter(|line| {
            line.starts_with("grpc_server_handling_seconds_")
                && line.contains("grpc_method=\"Put\"")
                && !line.contains("_sum{")
        });
        let mut names: Vec<String> = lines
            .map(|line| {
                let (name, count) = line.rsplit_once(' ').expect("a value");
                // The buckets depend on the speed of the machine, but not the number of calls.
                let shown =
                    if name.contains("_count{") || name.contains("+Inf") { count } else { "" };
                format!("{name} {shown}")
            })
            .collect();
        names.sort();
        names
    };
    for endpoint in [&etcd.http, &etcd.metrics] {
        assert_eq!(took(endpoint).len(), 13, "{:?}", took(endpoint));
    }
    // The calls above included one more put to Quorate.
    runtime().block_on(async {
        let _ = crate::load::client(std::slice::from_ref(&etcd.grpc)).put(a_put()).await;
    });
    compare(
        "durations".to_owned(),
        took(&etcd.metrics).join("\n"),
        took(&quorate.metrics).join("\n"),
    );
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

/// Whether the endpoint responds to HTTP/1.1. It may also close the connection at the first bytes.
fn serves_http(endpoint: &str) -> bool {
    let mut socket = std::net::TcpStream::connect(endpoint).expect("the member listens");
    let request = format!("GET /health HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    let _ = socket.write_all(request.as_bytes());
    let mut response = Vec::new();
    let _ = socket.read_to_end(&mut response);
    response.starts_with(b"HTTP/1.1 ")
}

fn a_put() -> pb::PutRequest {
    pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() }
}

/// The status of a put; `None` if the connection is closed because the listener does not serve
/// gRPC.
fn put(endpoint: &str) -> Option<tonic::Code> {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}"));
    let endpoint = endpoint.expect("the endpoint is valid");
    runtime().block_on(async {
        let channel = endpoint.timeout(Duration::from_secs(5)).connect().await;
        let mut client = KvClient::new(channel.ok()?);
        match client.put(a_put()).await {
            Ok(_) => Some(tonic::Code::Ok),
            // An error with a source was created by the client after a connection failure.
            Err(status) if status.source().is_some() => None,
            Err(status) => Some(status.code()),
        }
    })
}

/// A member logs at its start which flags have no effect
/// (docs/reference/known-differences-settings.md).
#[test]
fn flags_without_effect_are_logged_and_pings_are_limited() {
    let flags = [
        "--grpc-keepalive-min-time=7s",
        "--feature-gates=TxnModeWriteWithSharedBuffer=false",
        // The URLs are http.
        "--cert-file=a.pem",
        "--key-file=a.key",
    ];
    let start = |kind| {
        let spec = flags.iter().fold(Spec::of(kind, 1), |spec, flag| spec.flag(flag));
        Cluster::start(&spec)
    };
    let (Some(etcd), Some(quorate)) = (start(Kind::Etcd), start(Kind::Quorate)) else {
        return report_skipped_test("without_effect", MISSING);
    };
    let log = quorate.members[0].log_text();
    for words in [
        "feature gate TxnModeWriteWithSharedBuffer=false has no effect",
        "scheme is http or unix while key and cert files are present; ignoring key and cert files",
    ] {
        let is_logged = |line: &&str| line.contains("\"level\":\"warn\"") && line.contains(words);
        assert!(log.lines().any(|line| is_logged(&line)), "{words:?} is not in:\n{log}");
    }
    for cluster in [&etcd, &quorate] {
        let too_many = Pinged::GoAway("too_many_pings".to_owned());
        assert_eq!(pings(&cluster.members[0]), too_many);
    }
    let closed = "quorate_client_connections_over_limit_total";
    assert_eq!(metric(&quorate.members[0].endpoint(), closed), 1.0);
}

/// The result of pings without a pause.
#[derive(Debug, PartialEq)]
enum Pinged {
    /// Every ping was answered.
    Answered,
    /// The server sent GOAWAY with this text.
    GoAway(String),
}

fn pings(member: &Member) -> Pinged {
    /// More than grpc-go accepts, which is three.
    const PINGS: usize = 8;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const ACK: u8 = 1;
    let mut socket = std::net::TcpStream::connect(member.endpoint()).expect("the member listens");
    socket.set_read_timeout(Some(Duration::from_secs(10))).expect("the timeout is valid");
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    // An empty SETTINGS frame, then pings, each with length, type, flags, stream and eight
    // arbitrary bytes.
    bytes.extend([0, 0, 0, 4, 0, 0, 0, 0, 0]);
    for _ in 0..PINGS {
        bytes.extend([0, 0, 8, PING, 0, 0, 0, 0, 0]);
        bytes.extend(*b"12345678");
    }
    socket.write_all(&bytes).expect("the pings are sent");
    let mut answered = 0;
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).expect("a frame arrives");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        socket.read_exact(&mut payload).expect("the frame has a payload");
        match (head[3], head[4]) {
            (PING, ACK) => answered += 1,
            // The text follows the last stream ID and an error code.
            (GOAWAY, _) => {
                let words = String::from_utf8_lossy(&payload[8..]);
                return Pinged::GoAway(words.into_owned());
            }
            _ => {}
        }
        if answered == PINGS {
            return Pinged::Answered;
        }
    }
}

#[test]
fn a_start_defragments_the_database_above_the_configured_threshold() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("defragment_at_start", MISSING);
    };
    let member = &mut cluster.members[0];
    let mut kv = crate::load::client(&[member.endpoint()]);
    let revision = runtime().block_on(async {
        let mut revision = 0;
        for number in 0..12u8 {
            let put = pb::PutRequest {
                key: "k".into(),
                value: vec![number; 1 << 20].into(),
                ..Default::default()
            };
            let response = kv.put(put).await.expect("the put succeeds").into_inner();
            revision = response.header.expect("the response has a header").revision;
        }
        revision
    });
    let size = |member: &Member| {
        let status = member.etcdctl().json(&["endpoint", "status"]);
        status[0]["Status"]["dbSize"].as_u64().expect("a size")
    };
    // Values that are compacted before they are written would never use disk space.
    let full = eventually("the values on disk", Duration::from_secs(10), || match size(member) {
        bytes if bytes > 12 << 20 => Ok(bytes),
        bytes => Err(format!("{bytes} bytes")),
    });
    let revision = revision.to_string();
    member.etcdctl().ok(&["compact", "--physical", &revision]);

    // There is less free space than 1000 MB, but more than 8 MB.
    for (megabytes, shrinks) in [(1000, false), (8, true)] {
        member.terminate();
        let flag = format!("--bootstrap-defrag-threshold-megabytes={megabytes}");
        member.flags.push(flag);
        member.start();
        let now = size(member);
        assert_eq!(now < 3 << 20, shrinks, "{now} of {full} bytes at {megabytes} MB");
    }
    let value = member.etcdctl().json(&["get", "k"]);
    assert_eq!(value["kvs"][0]["version"], 12, "{}", value["header"]);
}
