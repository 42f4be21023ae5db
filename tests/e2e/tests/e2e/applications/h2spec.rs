//! h2spec, the conformance suite of HTTP/2: Quorate passes each case that etcd passes, except
//! [`HEADERS_AFTER_RESET`].

use std::collections::BTreeSet;

use super::*;
use crate::connections::raw::{Port, Server};

/// Some cases depend on whether the response overtakes the next frame. A case counts as a difference
/// if it is one in each of these runs.
const RUNS: usize = 3;

/// grpc-go closes a connection one second after its GOAWAY. h2spec must wait longer for a frame, or
/// etcd passes such cases by chance.
const FRAME_TIMEOUT: &str = "--timeout=2";

/// A port only for gRPC has rejected h2spec's request, and so has reset the stream, when these
/// headers arrive. grpc-go then ends the connection. Quorate resets the stream with PROTOCOL_ERROR
/// and keeps the connection. h2spec follows RFC 7540; RFC 9113 §5.1 does not require STREAM_CLOSED.
const HEADERS_AFTER_RESET: (&str, &str) =
    ("http2/5.1", "closed: Sends a HEADERS frame after sending RST_STREAM frame");

#[test]
fn a_plain_port_passes_what_etcd_passes() {
    compare(Port::Plain);
}

#[test]
fn a_tls_port_passes_what_etcd_passes() {
    compare(Port::Tls);
}

#[test]
fn a_tls_port_only_for_grpc_passes_what_etcd_passes() {
    compare(Port::TlsOnlyGrpc);
}

/// The section and the description of a case.
type Case = (String, String);

fn compare(port: Port) {
    let (Some(h2spec), Some(_)) = (installed("h2spec"), installed("etcd")) else {
        return;
    };
    // One case opens as many streams as the server allows: with TLS, etcd's default is 2^32 - 1.
    let servers = Server::pair(port, &["--max-concurrent-streams=100"])
        .expect("etcdctl is installed with etcd");
    let run = |sections: &BTreeSet<&str>| {
        std::thread::scope(|scope| {
            let runs = servers.each_ref();
            let runs = runs.map(|server| scope.spawn(|| passed(&h2spec, server, sections)));
            runs.map(|run| run.join().expect("h2spec has run"))
        })
    };
    let [etcd, quorate] = run(&BTreeSet::new());
    eprintln!("h2spec, {port:?}: etcd passes {}, Quorate {}", etcd.len(), quorate.len());
    assert!(etcd.len() > 50, "etcd passes only {etcd:#?}");
    let mut differences = &etcd - &quorate;
    if port == Port::TlsOnlyGrpc {
        differences.retain(|(section, case)| (&**section, &**case) != HEADERS_AFTER_RESET);
    }
    for _ in 1..RUNS {
        if !differences.is_empty() {
            let [etcd, quorate] = run(&differences.iter().map(|case| case.0.as_str()).collect());
            differences = &differences & &(&etcd - &quorate);
        }
    }
    assert!(differences.is_empty(), "only etcd passes {differences:#?}");
}

/// Runs these sections, or all, and returns the cases that have passed.
fn passed(h2spec: &Path, server: &Server, sections: &BTreeSet<&str>) -> BTreeSet<Case> {
    let url = &server.member().client_url;
    let (_, port) = url.rsplit_once(':').expect("the URL has a port");
    let report = NamedTempFile::new().expect("a temporary file can be created");
    let mut command = Command::new(h2spec);
    command
        .args(["--host=127.0.0.1", "--port", port, "--path=/version"])
        .args(["--strict", FRAME_TIMEOUT, "--insecure"])
        .args(url.starts_with("https").then_some("--tls"))
        .arg("--junit-report")
        .arg(report.path());
    // It fails if a case fails.
    let output = command.args(sections).output().expect("h2spec starts");
    let report = fs::read_to_string(&report).expect("the file exists");
    assert!(report.contains("<testcase "), "no report: {output:?}");
    let case = |element: &str| {
        let (attributes, content) = element.split_once('>')?;
        let attribute = |name| Some(attributes.split_once(name)?.1.split('"').next()?.to_owned());
        let case = (attribute("package=\"")?, attribute("classname=\"")?);
        // The content would be a failure, an error or a note that the case was skipped.
        content.starts_with("</testcase>").then_some(case)
    };
    report.split("<testcase ").skip(1).filter_map(case).collect()
}
