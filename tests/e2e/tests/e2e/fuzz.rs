//! Fuzz target: gRPC frames with changed bytes, sent to a running member in pieces.

use std::io::Write as _;
use std::time::Duration;

use ::fuzz::{Rng as _, SeededRng, below, mutate, pick};
use api::etcdserverpb as pb;
use bytes::Bytes;
use flate2::write::GzEncoder;
use prost::Message as _;
use testkit::{Cluster, Kind, Spec, report_skipped_test};

use crate::api::wire::{Step, Wire};

#[test]
fn a_changed_request_gets_a_status_and_the_member_goes_on() {
    let spec = Spec::of(Kind::Quorate, 1)
        .flag("--unsafe-no-fsync")
        .flag("--auto-compaction-retention=10s");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("fuzz", "etcdctl is missing; run `make tools`");
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let wire = runtime.block_on(Wire::connect(&cluster.members[0].endpoint()));
    let valid = requests();
    ::fuzz::run("gRPC frames", 1_000, |rng| {
        let (method, message) = pick(rng, &valid);
        let gzip = rng.one_in(4);
        let body = body(rng, message.clone(), gzip);
        let pieces = body.chunks(1 + below(rng, 4 * body.len()));
        let steps = pieces.map(|piece| Step::Send(Bytes::copy_from_slice(piece)));
        let steps: Vec<Step> = steps.chain([Step::Close]).collect();
        let headers: &[(&str, &[u8])] = if gzip { &[("grpc-encoding", b"gzip")] } else { &[] };
        let path = format!("/etcdserverpb.{method}");
        let response = runtime.block_on(wire.call(&path, headers, &steps, Duration::ZERO));
        let mut all = response.headers.iter().chain(response.trailers.iter().flatten());
        let status = all.find(|header| header.starts_with("grpc-status"));
        assert!(status.is_some(), "{path} {body:x?}: {response:?}");
        !response.messages.is_empty()
    });
    cluster.etcdctl().ok(&["put", "after", "all"]);
    assert_eq!(cluster.members[0].exited(), None);
    assert!(!cluster.members[0].log_text().contains("panicked"));
}

/// A frame in which either the message or any bytes are changed.
fn body(rng: &mut SeededRng, mut message: Vec<u8>, gzip: bool) -> Vec<u8> {
    let keeps_framing = rng.one_in(2);
    if keeps_framing {
        mutate(rng, &mut message);
    }
    if gzip {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&message).unwrap();
        message = encoder.finish().unwrap();
    }
    let length = (message.len() as u32).to_be_bytes();
    let mut body = [&[u8::from(gzip)][..], &length, &message].concat();
    if !keeps_framing {
        mutate(rng, &mut body);
    }
    body
}

/// Valid requests of calls that end when the client has sent everything.
fn requests() -> Vec<(&'static str, Vec<u8>)> {
    use pb::request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
    let range = pb::RangeRequest {
        key: "a".into(),
        range_end: "c".into(),
        limit: 2,
        revision: 1,
        sort_order: 1,
        sort_target: 2,
        min_mod_revision: 1,
        max_create_revision: 9,
        ..Default::default()
    };
    let put = pb::PutRequest {
        key: "b".into(),
        value: "value".into(),
        prev_kv: true,
        ..Default::default()
    };
    let delete = pb::DeleteRangeRequest { key: "c".into(), range_end: "z".into(), prev_kv: true };
    let txn = |requests: Vec<pb::request_op::Request>| pb::TxnRequest {
        compare: vec![pb::Compare {
            result: 3,
            target: 2,
            key: "b".into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(1)),
            range_end: "c".into(),
        }],
        success: requests.into_iter().map(|inner| pb::RequestOp { request: Some(inner) }).collect(),
        failure: Vec::new(),
    };
    let inner = txn(vec![RequestRange(range.clone()), RequestDeleteRange(delete.clone())]);
    let outer = txn(vec![RequestPut(put.clone()), RequestTxn(inner)]);
    vec![
        ("KV/Range", range.encode_to_vec()),
        ("KV/Put", put.encode_to_vec()),
        ("KV/DeleteRange", delete.encode_to_vec()),
        ("KV/Txn", outer.encode_to_vec()),
        ("Lease/LeaseGrant", pb::LeaseGrantRequest { ttl: 5, id: 7 }.encode_to_vec()),
        ("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec()),
        ("Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id: 7, keys: true }.encode_to_vec()),
        ("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: 7 }.encode_to_vec()),
    ]
}
