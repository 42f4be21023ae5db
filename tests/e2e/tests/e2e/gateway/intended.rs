//! The intended differences from etcd. Each has a row in docs/reference/known-differences*.md.

use serde_json::json;
use testkit::pki::{self, Authority};
use testkit::{Cluster, Kind, Spec, ports, report_skipped_test};

use super::pair::Pair;
use super::response::Response;
use super::wire::Request;
use crate::api::wire::http1_with;

const INVALID_URLS: &str = "etcdserver: given member URLs are invalid";

/// Whether the responses differ in one of the ways that generated requests meet.
pub(super) fn is_intended(request: &Request, [etcd, quorate]: &[Response; 2]) -> bool {
    let message = quorate.message();
    let statuses = (etcd.status, quorate.status);
    if statuses == (421, 421) {
        return quorate.json().as_str().is_some_and(|text| text.contains("--host-whitelist"));
    }
    match request.path {
        // The first request of a stream is not valid, and etcd does not respond to it.
        "/v3/watch" | "/v3/lease/keepalive" => {
            let is_invalid = message.contains("JSON") || message == "unexpected EOF";
            matches!(statuses, (0 | 200, 400)) && etcd.body.is_empty() && is_invalid
        }
        "/v3/cluster/member/update" => {
            message == INVALID_URLS && etcd.message() == "etcdserver: member not found"
        }
        "/v3/maintenance/downgrade" => {
            etcd.status == 200 && message == api::Error::NoInflightDowngrade.text()
        }
        // A negative revision means the current one, and so does 0 after a compaction at 0.
        "/v3/maintenance/hashkv" => {
            let revision = &etcd.json()["hash_revision"];
            statuses == (200, 200) && revision.as_str().is_none_or(|text| text.starts_with('-'))
        }
        // With revision 0, etcd goes on to write the key.
        "/v3/election/proclaim" => {
            message == "election: not leader"
                && etcd.message() == "etcdserver: requested lease not found"
        }
        // The permission is checked first.
        "/v3/cluster/member/add" => {
            let is_about_user = ["user name", "permission", "token"];
            etcd.message() == INVALID_URLS
                && is_about_user.iter().any(|text| message.contains(text))
        }
        _ => false,
    }
}

#[test]
fn the_gateways_differ_in_limits_web_pages_and_unusual_headers() {
    let Some(pair) = Pair::start(&[]) else {
        return;
    };
    let differs = |request: Request, statuses: [u16; 2], cause: &str| {
        let responses = pair.send(&request);
        let message = responses[1].message();
        assert_eq!(responses.map(|response| response.status), statuses, "{request}\n{message}");
        assert!(message.contains(cause), "{request}\n{message}");
    };
    let put = |more: &str| Request::post("/v3/kv/put", format!(r#"{{"key":"YQ==","x":{more}}}"#));
    differs(put("1").with("origin", "http://page.test"), [200, 403], "--cors");
    differs(put(&("[".repeat(200) + &"]".repeat(200))), [200, 400], "levels");
    differs(put(&format!("[{}1]", "1,".repeat(500_000))), [200, 400], "JSON values");
    differs(put(&format!("\"{}\"", "x".repeat(7 << 20))), [200, 429], "--max-request-bytes");
    differs(Request::post("/v3/lease/keepalive", r#"{"ID":"x"}"#), [200, 400], "JSON");
    // Invalid JSON for a number, which etcd's version of `protojson` lets pass.
    differs(Request::post("/v3/lease/timetolive", r#"{"ID":"100e/2"}"#), [200, 400], "an integer");
    let counts = pair.send(&Request::post("/v3/kv/range", r#"{"key":"YQ=="}"#));
    assert_eq!(counts.map(|response| response.json()["count"].clone()), [json!("1"), json!(null)]);

    let range = || Request::post("/v3/kv/range", r#"{"key":"YQ=="}"#);
    differs(range().with("authorization", "é"), [500, 200], "");
    differs(range().with("grpc-metadata-x-bin", "*"), [400, 200], "");
    let form = range().with("content-type", "application/x-www-form-urlencoded");
    differs(form.with("x-http-method-override", "POST"), [400, 200], "");
    pair.finish();
}

/// etcd's gateway calls the gRPC port with the member's own certificate.
#[test]
fn the_certificate_of_the_member_is_never_the_user_of_the_gateway() {
    for (kind, status) in [(Kind::Etcd, "HTTP/1.1 200 "), (Kind::Quorate, "HTTP/1.1 400 ")] {
        let Some(mut cluster) = Cluster::prepare(&Spec::of(kind, 1)) else {
            return report_skipped_test("gateway", "etcd or etcdctl is missing; run `make tools`");
        };
        let authority = Authority::new(cluster.dir(), "ca");
        let own = authority.issue(&pki::Request { common_name: "root", ..pki::Request::default() });
        let member = &mut cluster.members[0];
        member.flags.extend([
            format!("--listen-client-urls=https://127.0.0.1:{}", ports::free()),
            format!("--listen-client-http-urls={}", member.client_url),
            format!("--cert-file={}", own.cert()),
            format!("--key-file={}", own.key()),
            format!("--trusted-ca-file={}", authority.cert()),
            "--client-cert-auth".to_owned(),
            "--bcrypt-cost=4".to_owned(),
        ]);
        member.start();
        let post = |path, body: &str| {
            http1_with(&member.endpoint(), "POST", path, "Host: 127.0.0.1", body.as_bytes())
        };
        post("/v3/auth/user/add", r#"{"name":"root","password":"p"}"#);
        post("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#);
        let enabled = post("/v3/auth/enable", "");
        assert!(enabled.starts_with("HTTP/1.1 200 "), "{kind:?}: {enabled}");
        let put = post("/v3/kv/put", r#"{"key":"YQ=="}"#);
        assert!(put.starts_with(status), "{kind:?}: {put}");
    }
}
