//! Fixed requests: those that need a certain state or order.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use testkit::ports;

use super::pair::{Call, Pair};
use super::walk::routes;
use super::wire::{Framing, Request};

/// Requests that succeed in this order. `$url` is a peer URL on which no process listens.
const TOUR: &str = r#"
/v3/lease/grant {"ID":1,"TTL":3600}
/v3/lease/grant {"ID":2,"TTL":3600}
/v3/kv/put {"key":"YQ==","value":"+//+","lease":1}
/v3/election/campaign {"name":"bA==","lease":1,"value":"YQ=="}
/v3/election/proclaim {"leader":{"name":"bA==","key":"bC8x","rev":3,"lease":1},"value":"Yg=="}
/v3/election/leader {"name":"bA=="}
/v3/election/observe {"name":"bA=="}
/v3/election/resign {"leader":{"name":"bA==","key":"bC8x","rev":3,"lease":1}}
/v3/lock/lock {"name":"bA==","lease":2}
/v3/lock/unlock {"key":"bC8y"}
/v3/kv/range {"key":"YQ=="}
/v3/kv/txn {"success":[{"requestTxn":{}},{"request_range":{"key":"YQ=="}}]}
/v3/watch {"create_request":{"key":"YQ=="}}
/v3/lease/keepalive {"ID":1}
/v3/lease/timetolive {"ID":1,"keys":true}
/v3/kv/lease/timetolive {"ID":2}
/v3/lease/leases
/v3/kv/lease/leases
/v3/kv/deleterange {"key":"YQ==","prev_kv":true}
/v3/lease/revoke {"ID":1}
/v3/kv/lease/revoke {"ID":2}
/v3/kv/compaction {"revision":3,"physical":true}
/v3/maintenance/alarm {"action":"ACTIVATE","memberID":"$member","alarm":"NOSPACE"}
/v3/maintenance/status
/v3/maintenance/alarm {"action":"DEACTIVATE","memberID":$member,"alarm":1}
/v3/maintenance/defragment
/v3/maintenance/hash
/v3/maintenance/hashkv
/v3/maintenance/snapshot
/v3/maintenance/transfer-leadership {"targetID":$member}
/v3/maintenance/downgrade {"action":"VALIDATE","version":"3.6"}
/v3/cluster/member/add {"peerURLs":["$url"],"isLearner":true}
/v3/cluster/member/update {"ID":"$learner","peerURLs":["$url"]}
/v3/cluster/member/list
/v3/cluster/member/remove {"ID":$learner}
/v3/auth/user/add {"name":"root","password":"p"}
/v3/auth/user/add {"name":"u","options":{"no_password":true}}
/v3/auth/user/changepw {"name":"root","password":"é"}
/v3/auth/role/add {"name":"r"}
/v3/auth/role/grant {"name":"r","perm":{"permType":"WRITE","key":"YQ=="}}
/v3/auth/user/grant {"user":"root","role":"root"}
/v3/auth/user/grant {"user":"u","role":"r"}
/v3/auth/enable
/v3/auth/authenticate {"name":"root","password":"\u00e9"}
/v3/auth/status
/v3/auth/user/get {"name":"u"}
/v3/auth/user/list
/v3/auth/role/get {"role":"r"}
/v3/auth/role/list
/v3/auth/role/revoke {"role":"r","key":"YQ=="}
/v3/auth/user/revoke {"name":"u","role":"r"}
/v3/auth/role/delete {"role":"r"}
/v3/auth/user/delete {"name":"u"}
/v3/auth/disable
"#;

#[test]
fn every_path_succeeds_as_on_etcd() {
    let Some(mut pair) = Pair::start(&[]) else {
        return;
    };
    let url = format!("http://127.0.0.1:{}", ports::free());
    let mut missing: BTreeSet<&str> = routes().into_iter().map(|(path, _)| path).collect();
    let mut has_token = false;
    for line in TOUR.trim().lines() {
        let (path, body) = line.split_once(' ').unwrap_or((line, ""));
        let mut request = Request::post(path, body.replace("$url", &url));
        if has_token {
            request = request.with("authorization", "$root");
        }
        let mut call = pair.open(&request);
        call.wait(|response| !response.lines().is_empty());
        pair.compare_so_far(&mut call);
        let responses = call.responses;
        assert_eq!(responses[0].status, 200, "{line}: {}", responses[0].json());
        pair.set("$member", &responses, "/header/member_id");
        pair.set("$learner", &responses, "/member/ID");
        pair.set("$root", &responses, "/token");
        has_token |= path == "/v3/auth/authenticate";
        missing.remove(path);
    }
    // A promotion needs a second member that runs; generated requests compare its errors.
    assert_eq!(missing, BTreeSet::from(["/v3/cluster/member/promote"]));
    pair.finish();
}

#[test]
fn streams_and_large_responses_are_those_of_etcd() {
    let Some(mut pair) = Pair::start(&[]) else {
        return;
    };
    pair.succeed(&Request::post("/v3/lease/grant", r#"{"ID":1,"TTL":3600}"#));
    watch_with_later_requests(&mut pair);
    keep_alive_with_later_requests(&mut pair);
    observe_and_wait_for_a_lock(&mut pair);
    large_responses(&mut pair);
    pair.finish();
}

/// Waits until both streams have this number of lines, and compares them.
fn expect_lines(pair: &mut Pair, call: &mut Call, count: usize) {
    call.wait(|response| response.lines().len() >= count);
    pair.compare_so_far(call);
}

fn open_body(path: &'static str, start: &str) -> Request {
    Request { framing: Framing::Open, ..Request::post(path, start).http2() }
}

fn watch_with_later_requests(pair: &mut Pair) {
    let create = r#"{"create_request":{"key":"YQ==","prev_kv":true}}"#;
    let put = Request::post("/v3/kv/put", r#"{"key":"YQ==","value":"Yg==","lease":1}"#);
    let mut whole = pair.open(&Request::post("/v3/watch", create));
    let mut open = pair.open(&open_body("/v3/watch", create));
    expect_lines(pair, &mut whole, 1);
    expect_lines(pair, &mut open, 1);
    pair.succeed(&put);
    expect_lines(pair, &mut open, 2);
    open.write(r#"{"progress_"#);
    open.write(r#"request":{}}"#);
    expect_lines(pair, &mut open, 3);
    open.write(
        r#"{"cancel_request":{}} {"createRequest":{"key":"YQ==","filters":["NOPUT"],"watchId":7}}"#,
    );
    expect_lines(pair, &mut open, 5);
    // The watches outlive the body.
    open.close();
    pair.succeed(&put);
    pair.succeed(&Request::post("/v3/kv/deleterange", r#"{"key":"YQ=="}"#));
    expect_lines(pair, &mut open, 6);
    expect_lines(pair, &mut whole, 4);

    pair.succeed(&Request::post("/v3/kv/compaction", r#"{"revision":3}"#));
    for start in [2, 3] {
        let create = json!({"create_request": {"key": "YQ==", "start_revision": start}});
        let mut call = pair.open(&Request::post("/v3/watch", create.to_string()));
        expect_lines(pair, &mut call, 2);
    }
}

fn keep_alive_with_later_requests(pair: &mut Pair) {
    let mut call = pair.open(&open_body("/v3/lease/keepalive", r#"{"ID":1}"#));
    expect_lines(pair, &mut call, 1);
    call.write(r#"{"ID":"9"}"#);
    expect_lines(pair, &mut call, 2);
    call.close();
    call.wait(|response| response.has_ended);
    pair.compare_so_far(&mut call);
}

fn observe_and_wait_for_a_lock(pair: &mut Pair) {
    let campaign = |value| {
        let body = json!({"name": "bA==", "lease": 1, "value": value});
        Request::post("/v3/election/campaign", body.to_string())
    };
    pair.succeed(&campaign("YQ=="));
    let mut observe = pair.open(&Request::post("/v3/election/observe", r#"{"name":"bA=="}"#));
    expect_lines(pair, &mut observe, 1);
    pair.succeed(&campaign("Yg=="));
    expect_lines(pair, &mut observe, 2);

    pair.succeed(&Request::post("/v3/lease/grant", r#"{"ID":2,"TTL":3600}"#));
    let mut waiter = pair.open(&Request::post("/v3/watch", r#"{"create_request":{"key":"bC8y"}}"#));
    expect_lines(pair, &mut waiter, 1);
    let mut lock = pair.open(&Request::post("/v3/lock/lock", r#"{"name":"bA==","lease":2}"#));
    expect_lines(pair, &mut waiter, 2);
    pair.succeed(&Request::post("/v3/lock/unlock", r#"{"key":"bC8x"}"#));
    expect_lines(pair, &mut lock, 1);
}

/// A response of more than 4 MiB, which is the default limit of gRPC clients, and a snapshot of many
/// messages.
fn large_responses(pair: &mut Pair) {
    let put = |key: &str, bytes: usize| {
        let body = format!(r#"{{"key":"{key}","value":"{}"}}"#, "+/9A".repeat(bytes / 3));
        Request::post("/v3/kv/put", body)
    };
    for key in ["eDE=", "eDI=", "eDM="] {
        pair.succeed(&put(key, 1_500_000));
    }
    pair.succeed(&Request::post("/v3/kv/range", r#"{"key":"eA==","range_end":"eQ=="}"#));
    assert_eq!(pair.compare(&put("eDQ=", 1_600_000))[0].status, 400);
    for response in pair.succeed(&Request::post("/v3/maintenance/snapshot", "")) {
        let lines = response.lines();
        let blobs = lines.iter().map(|line| line["result"]["blob"].as_str().unwrap());
        let bytes: usize = blobs.map(|blob| STANDARD.decode(blob).unwrap().len()).sum();
        assert!(lines[0]["result"]["remaining_bytes"].is_string());
        // Whole pages and a SHA-256.
        assert!(bytes > 4_500_000 && bytes % 4096 == 32, "{bytes}");
    }
}

#[test]
fn a_disabled_gateway_responds_as_that_of_etcd() {
    let Some(mut pair) = Pair::start(&["--enable-grpc-gateway=false"]) else {
        return;
    };
    for (path, _) in routes() {
        let mut call = pair.open(&Request::post(path, "{}"));
        call.wait(|response| response.has_ended);
        pair.compare_so_far(&mut call);
        assert_eq!(call.responses[0].status, 404);
    }
    pair.finish();
}
