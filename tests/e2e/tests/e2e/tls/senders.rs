//! Members with a certificate each, and an attacker who has the key of one.

use prost::Message as _;
use raftpb::{Message, MessageType, Snapshot};
use testkit::pki::{Files, Request};
use testkit::{Cluster, Kind, Spec, report_skipped_test};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{MISSING, Pki, put};

/// Sends one HTTP request with a client certificate, and returns the beginning of the response.
fn send(pki: &Pki, files: &Files, address: &str, request: &[u8]) -> String {
    let settings = tls::Settings {
        certificate: Some(tls::KeyPairFiles { cert: files.cert.clone(), key: files.key.clone() }),
        trusted_ca_file: Some(pki.ca.cert.clone()),
        ..tls::Settings::default()
    };
    let connector = tls::Connector::new(settings, tls::Protocols::Http1);
    let (host, _) = address.split_once(':').expect("a host and a port");
    let exchange = async {
        let socket = tokio::net::TcpStream::connect(address).await?;
        let mut stream = connector.connect(host, socket).await?;
        stream.write_all(request).await?;
        let mut response = Vec::new();
        // The member may close the connection without a TLS alert.
        let _ = stream.take(400).read_to_end(&mut response).await;
        std::io::Result::Ok(String::from_utf8_lossy(&response).into_owned())
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(exchange).expect("the member responds")
}

#[test]
fn the_certificate_of_one_member_does_not_allow_the_id_of_another() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Quorate, Kind::Etcd], flags: Vec::new() };
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("tls_senders", MISSING);
    };
    let pki = Pki::new();
    let mut certificates = Vec::new();
    let mut addresses = Vec::new();
    for (index, host) in ["127.0.0.11", "127.0.0.12", "127.0.0.13"].into_iter().enumerate() {
        let old = cluster.members[index].peer_url.clone();
        let address = old.replace("http://127.0.0.1", host);
        for flag in cluster.members.iter_mut().flat_map(|member| &mut member.flags) {
            *flag = flag.replace(&old, &format!("https://{address}"));
        }
        let files = pki.ca.issue(&Request {
            file: &format!("peer-{index}"),
            // Connections come from 127.0.0.1.
            hosts: &[host, "127.0.0.1"],
            serial: 10 + index as u64,
            ..Request::default()
        });
        cluster.members[index].flags.extend([
            format!("--peer-cert-file={}", files.cert()),
            format!("--peer-key-file={}", files.key()),
            format!("--peer-trusted-ca-file={}", pki.ca.cert()),
        ]);
        certificates.push(files);
        addresses.push(address);
    }
    cluster.start_all();
    for member in &cluster.members {
        put(&member.etcdctl(), "before");
    }
    let header = |index: usize, field: &str| {
        let response = cluster.members[index].etcdctl().json(&["get", "before"]);
        response["header"][field].as_u64().expect("an ID")
    };
    let [target, stolen, other] = [0, 1, 2].map(|index| header(index, "member_id"));
    let cluster_id = header(0, "cluster_id");
    let request = |line: &str, from: u64, body: &[u8]| {
        let head = format!(
            "{line} HTTP/1.1\r\nHost: peer\r\nConnection: close\r\nX-Server-From: {from:x}\r\n\
             X-Server-Version: 3.7.3\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Raft-To: {target:x}\r\n\
             X-Etcd-Cluster-ID: {cluster_id:x}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        let bytes = [head.as_bytes(), body].concat();
        send(&pki, &certificates[1], &addresses[0], &bytes)
    };
    let message = |kind: MessageType, from: u64| {
        let snapshot = Snapshot { metadata: Some(Default::default()), ..Snapshot::default() };
        let message = Message {
            msg_type: kind.into(),
            from,
            to: target,
            term: 1,
            snapshot: (kind == MessageType::MsgSnap).then_some(snapshot),
            ..Message::default()
        };
        message.encode_to_vec()
    };
    let vote = |from| message(MessageType::MsgVoteResp, from);
    let own = request("POST /raft", stolen, &vote(stolen));
    assert!(own.starts_with("HTTP/1.1 204"), "{own}");
    let snapshot = message(MessageType::MsgSnap, other);
    let snapshot = [&(snapshot.len() as u64).to_be_bytes()[..], &snapshot].concat();
    for response in [
        request("POST /raft", other, &vote(stolen)),
        request("POST /raft", stolen, &vote(other)),
        request("POST /raft/snapshot", stolen, &snapshot),
        request(&format!("GET /raft/stream/message/{other:x}"), stolen, &[]),
    ] {
        assert!(response.contains("belongs to another member"), "{response}");
    }
    put(&cluster.etcdctl(), "after");
}
