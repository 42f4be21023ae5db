//! Clients with different implementations of HTTP/2, each with and without TLS.

use std::net::UdpSocket;

use api::etcdserverpb as pb;
use testkit::ports;

use super::*;
use crate::api::wire::framed;

const GRPC_HEADERS: [&str; 4] = ["-H", "content-type: application/grpc", "-H", "te: trailers"];

#[test]
fn go_client_3_4_13_works() {
    go("3.4.13", "");
}

/// Its `:authority` is `#initially=[URL]`.
#[test]
fn go_client_3_5_0_works() {
    go("3.5.0", "");
}

#[test]
fn go_client_3_5_9_works() {
    go("3.5.9", "");
}

/// The slash becomes a part of `:authority`.
#[test]
fn go_client_3_5_9_works_with_an_endpoint_that_ends_in_a_slash() {
    go("3.5.9", "/");
}

#[test]
fn go_client_3_5_35_works() {
    go("3.5.35", "");
}

#[test]
fn go_client_3_6_works() {
    go("3.6", "");
}

#[test]
fn go_client_3_7_works() {
    go("3.7", "");
}

fn go(version: &str, suffix: &str) {
    let Some(clients) = installed("go-clients") else {
        return;
    };
    for store in Store::with_and_without_tls() {
        let endpoint = format!("{}{suffix}", store.urls()[store.leader()]);
        run(store.client(clients.join(version)).args([&endpoint, "20000"]));
    }
}

#[test]
fn etcd3_of_node_uses_keys_watches_and_leases() {
    run_with_and_without_tls(installed("node-clients").map(|packages| {
        let mut node = Command::new("node");
        node.env("NODE_PATH", packages.join("node_modules"))
            .arg(source("node-clients/use_etcd3.js"));
        node
    }));
}

#[test]
fn etcd3_of_node_gets_every_event_once_although_its_connection_breaks() {
    run_on_all_members(installed("node-clients").map(|packages| {
        let mut node = Command::new("node");
        node.env("NODE_PATH", packages.join("node_modules"))
            .arg(source("node-clients/resume_etcd3.js"));
        node
    }));
}

#[test]
fn grpcio_of_python_uses_keys_watches_and_leases() {
    run_with_and_without_tls(installed("grpcio").map(|environment| {
        let mut python = Command::new(environment.join("bin/python"));
        python.arg(source("grpcio/use_grpcio.py"));
        python
    }));
}

#[test]
fn coredns_resolves_a_name() {
    let Some(coredns) = installed("coredns-1.8.4") else {
        return;
    };
    for store in Store::with_and_without_tls() {
        let record = ["put", "/skydns/test/www", r#"{"host":"192.0.2.7"}"#];
        store.etcdctl(0).ok(&record);
        let port = ports::free();
        let urls = store.urls().join(" ");
        let tls = store.tls.as_ref().map(|(ca, _)| format!("tls {}", ca.cert()));
        let tls = tls.unwrap_or_default();
        let text = format!(
            "test:{port} {{\nbind 127.0.0.1\nerrors\netcd {{\nendpoint {urls}\n{tls}\n}}\n}}\n"
        );
        let file = store.cluster.dir().join("Corefile");
        fs::write(&file, text).expect("the directory is writable");
        let mut command = store.client(coredns.join("bin/coredns"));
        let _coredns = Process::start(command.arg("-conf").arg(file));

        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let timeout = socket.set_read_timeout(Some(Duration::from_secs(1)));
        timeout.expect("the timeout is valid");
        // One question, for the IPv4 address of www.test.
        let query = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x03www\x04test\0\0\x01\0\x01";
        eventually("an answer", Duration::from_secs(30), || {
            let mut response = [0; 512];
            let sent = socket.send_to(query, ("127.0.0.1", port));
            let length = sent.and_then(|_| socket.recv(&mut response));
            let response = &response[..length.map_err(|error| error.to_string())?];
            if response.ends_with(&[0, 4, 192, 0, 2, 7]) {
                Ok(())
            } else {
                Err(response.escape_ascii().to_string())
            }
        });
    }
}

#[test]
fn curl_calls_grpc_and_http() {
    for store in Store::with_and_without_tls() {
        let curl = |path: &str, arguments: &[&str]| {
            let mut curl = store.client("curl");
            curl.args(["--silent", "--show-error", "--dump-header", "-"]);
            curl.args(store.tls.iter().flat_map(|(ca, _)| ["--cacert", ca.cert()]));
            run(curl.args(arguments).arg(format!("{}{path}", store.urls()[0])))
        };
        let body = format!("@{}", put_request(&store).display());
        let put = ["--http2-prior-knowledge", "--data-binary", &body];
        let response = curl("/etcdserverpb.KV/Put", &[&put[..], &GRPC_HEADERS].concat());
        assert!(response.contains("grpc-status: 0"), "{response}");

        // Without TLS, curl asks for an upgrade to HTTP/2, which the member ignores.
        let status = match store.tls {
            Some(_) => "HTTP/2 200",
            None => "HTTP/1.1 200",
        };
        let response = curl("/v3/kv/range", &["--http2", "--data", r#"{"key":"aw=="}"#]);
        assert!(response.starts_with(status), "{response}");
        assert!(response.contains(r#""value":"dg==""#), "{response}");
    }
}

#[test]
fn h2load_writes_on_many_streams() {
    const PUTS: u64 = 20_000;
    for store in Store::with_and_without_tls() {
        let Some(mut h2load) = http2_program("h2load") else {
            return;
        };
        h2load
            .args([&format!("--requests={PUTS}"), "--clients=4", "--max-concurrent-streams=100"])
            .args(GRPC_HEADERS)
            .arg("--data")
            .arg(put_request(&store))
            .arg(format!("{}/etcdserverpb.KV/Put", store.urls()[0]));
        let report = run(&mut h2load);
        assert!(report.contains(&format!(" {PUTS} succeeded")), "{report}");
        // h2load does not read the status of gRPC.
        let key = store.etcdctl(0).json(&["get", "k"]);
        assert_eq!(key["kvs"][0]["version"], PUTS);
    }
}

/// Writes the body of a put of `k` to a file.
fn put_request(store: &Store) -> PathBuf {
    let request = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
    let file = store.cluster.dir().join("put");
    fs::write(&file, framed(&request)).expect("the directory is writable");
    file
}
