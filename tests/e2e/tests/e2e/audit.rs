//! The audit log: what its lines have, the commands of its page, and disks that are full or hang.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use base64::Engine as _;
use serde_json::{Value, json};
use testkit::pages::{Page, Shell};
use testkit::pki::{self, Authority};
use testkit::{Cluster, Etcdctl, Kind, Member, Spec, eventually, metrics, quorate};
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{Message, WebSocket};

use crate::api::wire::http1_with;
use crate::faults::Unmount;
use crate::full_disk::mount;
use crate::load::{client, runtime};

const SOON: Duration = Duration::from_secs(30);
const REFUSED: &str = "the audit log of this member cannot be written";

/// Members whose logs are `logs/NAME/audit.log` in the directory of the cluster.
fn prepare(test: &str, members: usize, flags: &[&str]) -> Option<Cluster> {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, members)) else {
        testkit::report_skipped_test(test, "etcdctl is missing; run `make tools`");
        return None;
    };
    for member in &mut cluster.members {
        member.set_flag("audit-log-path", &log_of(member).display().to_string());
        member.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    }
    Some(cluster)
}

fn log_of(member: &Member) -> PathBuf {
    member.data_dir.with_file_name("logs").join(&member.name).join("audit.log")
}

/// The output of `quorate audit --json` for all members.
fn search(cluster: &Cluster, flags: &[&str]) -> Vec<Value> {
    let mut command = Command::new(quorate());
    command.args(["audit", "--json", "--limit=100000"]).args(flags);
    let output = command.args(cluster.members.iter().map(log_of)).output().expect("started");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// Waits for a line with these fields, and returns it. Null stands for a missing field.
fn line_with(cluster: &Cluster, flags: &[&str], fields: &Value) -> Value {
    eventually(&format!("a line with {fields}"), SOON, || {
        let lines = search(cluster, flags);
        let fields = fields.as_object().expect("an object");
        let found =
            lines.iter().find(|line| fields.iter().all(|(name, value)| line[name] == *value));
        found.cloned().ok_or_else(|| format!("{:.6000}", json!(lines).to_string()))
    })
}

fn post(member: &Member, path: &str, body: &Value) -> String {
    http1_with(&member.endpoint(), "POST", path, "Host: localhost", body.to_string().as_bytes())
}

fn base64(text: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(text)
}

fn error_of(etcdctl: &Etcdctl, words: &[&str]) -> String {
    let output = etcdctl.run(words);
    assert!(!output.status.success(), "{words:?} has succeeded");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn grant(etcdctl: &Etcdctl, seconds: &str) -> String {
    format!("{:016x}", etcdctl.json(&["lease", "grant", seconds])["ID"].as_i64().expect("an ID"))
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put(key: impl Into<bytes::Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: "SECRET".into(), ..Default::default() }
}

fn delete(key: impl Into<bytes::Bytes>) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.into(), ..Default::default() }
}

/// A transaction that puts this many keys of 4000 bytes.
fn large_txn(keys: usize) -> pb::TxnRequest {
    let request = |number| op(Request::RequestPut(put(format!("{number:04000}"))));
    pb::TxnRequest { success: (0..keys).map(request).collect(), ..Default::default() }
}

#[test]
fn the_page_finds_who_deleted_a_key_also_with_its_lease() {
    let flags = ["--audit-writes=/orders/", "--bcrypt-cost=4"];
    let Some(mut cluster) = prepare("audit_page", 3, &flags) else { return };
    cluster.start_all();
    let anyone = cluster.etcdctl();
    for user in ["root", "ann", "bob"] {
        anyone.ok(&["user", "add", &format!("{user}:SECRET")]);
        anyone.ok(&["user", "grant-role", user, "root"]);
    }
    anyone.ok(&["auth", "enable"]);
    let leader = {
        let root = anyone.clone().flag("--user", "root:SECRET");
        let status = root.json(&["endpoint", "status"]);
        let leads =
            |item: &Value| item["Status"]["leader"] == item["Status"]["header"]["member_id"];
        status.as_array().expect("a list").iter().position(leads).expect("a leader")
    };
    let at = |offset: usize, user: &str| {
        cluster.members[(leader + offset) % 3].etcdctl().flag("--user", &format!("{user}:SECRET"))
    };
    let ann = at(1, "ann");
    let bob = at(2, "bob");

    // By a range that begins before the prefix, by a revocation, and by an expiry on the leader.
    ann.ok(&["put", "/orders/42", "SECRET"]);
    ann.ok(&["put", "/other", "SECRET"]);
    let revision = bob.json(&["del", "/a", "/p"])["header"]["revision"].clone();
    bob.ok(&["del", "/orders/42"]);
    let revoked = grant(&ann, "600");
    ann.ok(&["put", "/orders/42", "SECRET", "--lease", &revoked]);
    ann.ok(&["put", "/other", "SECRET", "--lease", &revoked]);
    bob.ok(&["lease", "revoke", &revoked]);
    let expired = eventually("a key with a short lease", SOON, || {
        let lease = grant(&ann, "2");
        let output = bob.run(&["put", "/orders/42", "SECRET", "--lease", &lease]);
        if output.status.success() { Ok(lease) } else { Err(format!("{output:?}")) }
    });
    line_with(&cluster, &[], &json!({"method": "LeaseExpired", "lease": expired}));
    line_with(&cluster, &[], &json!({"method": "Applied.LeaseEnd", "lease": expired}));

    let mut page = Page::open("on-call/audit.md");
    page.replace("quorate audit --deleted", &format!("{} audit --deleted", quorate().display()));
    let shell = Shell::new("sh", &["-eu"]).dir(&cluster.dir().join("logs"));
    let answer = shell.ok(&page.take("Who deleted this key?").text, "");
    // tests/kubetest runs the other one.
    assert!(page.take("Who deleted this key?").text.starts_with("kubectl quorate audit"));
    page.finish();
    let lines: Vec<_> = answer.lines().filter(|line| !line.starts_with("note: ")).collect();
    let expected: [&[&str]; 9] = [
        &[
            " DeleteRange OK address=127.0.0.1:",
            &format!("revision={revision} user=bob; delete /a to /p deleted=2"),
        ],
        &[" LeaseGrant OK ", &revoked, "user=ann"],
        &[" Put OK ", &revoked, "user=ann; put /orders/42"],
        &[" Applied.LeaseEnd OK ", &revoked, "delete /orders/42"],
        &[" LeaseRevoke OK ", &revoked, "user=bob"],
        &[" LeaseGrant OK ", &expired, "user=ann"],
        &[" Put OK ", &expired, "user=bob"],
        &[" Applied.LeaseEnd OK ", &expired, "delete /orders/42"],
        &[" LeaseExpired OK ", &expired],
    ];
    assert_eq!(lines.len(), expected.len(), "{answer}");
    for parts in expected {
        let has_parts = |line: &&str| parts.iter().all(|part| line.contains(part));
        assert!(lines.iter().any(has_parts), "{parts:?} is not in\n{answer}");
    }

    // Logins, denials and changes of the cluster need no prefix.
    let root = at(0, "root");
    root.ok(&["user", "add", "eve:SECRET"]);
    root.ok(&["compaction", "2"]);
    root.ok(&["member", "add", "new", "--learner", "--peer-urls=http://127.0.0.1:1"]);
    root.ok(&["snapshot", "save", &cluster.dir().join("snapshot").display().to_string()]);
    error_of(&at(0, "eve"), &["get", "/private"]);
    error_of(&at(0, "eve"), &["watch", "/private"]);
    error_of(&anyone.clone().flag("--user", "ann:WRONG-SECRET"), &["get", "a"]);
    let body = json!({"name": base64("l"), "lease": 1});
    post(&cluster.members[0], "/v3/lock/lock", &body);
    post(&cluster.members[0], "/v3/election/observe", &json!({"name": base64("l")}));
    let get = json!([{"op": "get", "key": "/private"}]);
    for fields in [
        json!({"method": "UserAdd", "user": "root", "target_user": "eve", "result": "OK"}),
        json!({"method": "UserGrantRole", "target_user": "ann", "role": "root"}),
        json!({"method": "Compact", "user": "root", "compact_revision": "2"}),
        json!({"method": "Applied.Compact", "compact_revision": "2"}),
        json!({"method": "MemberAdd", "user": "root", "result": "OK"}),
        json!({"method": "Applied.MemberAdd", "peer_urls": "http://127.0.0.1:1"}),
        json!({"method": "Snapshot", "user": "root"}),
        json!({"method": "Range", "user": "eve", "result": "PermissionDenied", "ops": get}),
        json!({"method": "Watch", "user": "eve", "result": "PermissionDenied"}),
        json!({"method": "Lock", "error": "etcdserver: user name is empty"}),
        json!({"method": "Observe", "error": "etcdserver: user name is empty"}),
        json!({"method": "Authenticate", "target_user": "bob", "result": "OK"}),
        json!({"method": "Authenticate", "target_user": "ann", "result": "InvalidArgument"}),
    ] {
        line_with(&cluster, &[], &fields);
    }
    for member in &cluster.members {
        let text = fs::read_to_string(log_of(member)).expect("the log exists");
        assert!(!text.contains("SECRET") && !text.contains("/other"), "{text}");
    }
}

#[test]
fn every_way_to_a_key_has_a_line() {
    let flags = ["--audit-reads=/r/", "--max-txn-ops=5000", "--audit-log-max-bytes=4194304"];
    let Some(mut cluster) = prepare("audit_ways", 1, &flags) else { return };
    cluster.start_all();
    let member = &cluster.members[0];
    let mut kv = client(&cluster.endpoints());

    // Thousands of keys, of which one is no text, in a nested transaction whose comparison fails.
    let odd = &b"\"a\"\n\x1b[2J\xff\\"[..];
    let shown = r#""a"\x0a\x1b[2J\xff\x5c"#;
    runtime().block_on(kv.put(put(odd))).expect("written");
    let puts = (0..4000).map(|number| op(Request::RequestPut(put(format!("{number:0150}")))));
    let nested = pb::TxnRequest {
        compare: vec![pb::Compare { key: odd.into(), ..Default::default() }],
        success: vec![op(Request::RequestDeleteRange(delete("kept")))],
        failure: puts.chain([op(Request::RequestDeleteRange(delete(odd)))]).collect(),
    };
    let txn =
        pb::TxnRequest { success: vec![op(Request::RequestTxn(nested))], ..Default::default() };
    runtime().block_on(kv.txn(txn)).expect("applied");
    let last = line_with(&cluster, &["--deleted", "--key", shown], &json!({"revision": 3}));
    let parts = search(&cluster, &[]).into_iter().filter(|line| line["id"] == last["id"]);
    let ops: Vec<Value> =
        parts.flat_map(|line| line["ops"].as_array().cloned().expect("ops")).collect();
    assert_eq!(ops.len(), 4002);
    assert_eq!(ops[4001], json!({"op": "delete", "key": shown, "deleted": 1}));
    assert!(
        log_of(member).with_extension("log.1.full").exists(),
        "the search has read a rotated file"
    );

    // The gateway, a websocket, locks and elections.
    let lease = json!({"ID": 7, "TTL": 600});
    post(member, "/v3/lease/grant", &lease);
    post(member, "/v3/lease/grant", &json!({"ID": 8, "TTL": 600}));
    post(member, "/v3/lock/lock", &json!({"name": base64("l"), "lease": 7}));
    let open = |path: &str, request: &Value| {
        let socket = TcpStream::connect(member.endpoint()).expect("connected");
        socket.set_read_timeout(Some(SOON)).expect("a timeout");
        let head = format!(
            "GET {path} HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        std::io::Write::write_all(&mut &socket, head.as_bytes()).expect("sent");
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            assert_eq!((&socket).take(1).read_to_end(&mut response).expect("a response"), 1);
        }
        let mut socket = WebSocket::from_raw_socket(socket, Role::Client, None);
        socket.send(Message::text(request.to_string())).expect("sent");
        socket
    };
    let _watch =
        open("/v3/watch", &json!({"create_request": {"key": base64("/"), "range_end": "AA=="}}));
    let waiting = open("/v3/lock/lock?method=POST", &json!({"name": base64("l"), "lease": 8}));
    eventually("a second contender", SOON, || {
        let found = member.etcdctl().ok(&["get", "l/8"]);
        if found.is_empty() { Err(found) } else { Ok(()) }
    });
    drop(waiting);
    let deleted = |key: &str| json!([{"op": "delete", "key": key, "deleted": 1}]);
    let abandoned = ["--deleted", "--key=l/8"];
    line_with(&cluster, &abandoned, &json!({"method": "LockAbandoned", "ops": deleted("l/8")}));
    line_with(&cluster, &abandoned, &json!({"method": "Lock", "result": "Canceled"}));
    post(member, "/v3/lock/unlock", &json!({"key": base64("l/7")}));
    line_with(&cluster, &[], &json!({"method": "Unlock", "ops": deleted("l/7")}));
    post(member, "/v3/election/campaign", &json!({"name": base64("e"), "lease": 7}));
    let created = member.etcdctl().json(&["get", "e/7"])["kvs"][0]["create_revision"].clone();
    let leader = json!({"leader": {"key": base64("e/7"), "rev": created, "lease": 7}});
    post(member, "/v3/election/resign", &leader);
    line_with(&cluster, &[], &json!({"method": "Resign", "ops": deleted("e/7")}));
    line_with(&cluster, &["--key=/r/a"], &json!({"method": "Watch", "result": "OK"}));
    let _invalid = open(
        "/v3/watch",
        &json!({"create_request": {"key": base64("/r/b"), "start_revision": -1}}),
    );
    line_with(&cluster, &["--key=/r/b"], &json!({"method": "Watch", "result": "InvalidArgument"}));
    // A lock without a lease gets one.
    post(member, "/v3/lock/lock", &json!({"name": base64("own")}));
    let lock = line_with(&cluster, &["--key=own/1"], &json!({"method": "Lock", "result": "OK"}));
    assert!(lock["lease"].is_string(), "{lock}");

    // Requests that reach no handler.
    post(member, "/v3/auth/user/add", &json!({"name": "a", "password": ["SECRET"]}));
    let large = pb::PutRequest { value: vec![0; 3 << 20].into(), ..put("large") };
    runtime().block_on(kv.put(large)).expect_err("too large");
    line_with(&cluster, &[], &json!({"method": "UserAdd", "result": "InvalidArgument"}));
    line_with(&cluster, &[], &json!({"method": "Put", "result": "ResourceExhausted"}));
    let all = json!(search(&cluster, &[])).to_string();
    assert!(!all.contains("SECRET") && !all.contains("kept") && !all.contains("\"Range\""));
}

#[test]
fn a_cancelled_deletion_has_its_revision_and_one_that_times_out_is_in_doubt() {
    let Some(mut cluster) = prepare("audit_cancel", 2, &["--auto-withdraw=false"]) else { return };
    cluster.start_all();
    cluster.etcdctl().ok(&["put", "a", "1"]);
    let leader = cluster.leader();
    let endpoint = cluster.members[leader].endpoint();
    let mut kv = client(std::slice::from_ref(&endpoint));
    runtime().block_on(kv.put(put("b"))).expect("written");
    let other = &cluster.members[1 - leader];

    other.pause();
    let mut cancelled = kv.clone();
    let call = runtime().spawn(async move { cancelled.delete_range(delete("a")).await });
    let until_metric = |parts: &[&str]| {
        eventually(&format!("the metric {parts:?}"), SOON, || {
            let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
            let is_one = |line: &str| has_parts(line) && line.ends_with(" 1");
            if metrics::of(&endpoint).lines().any(is_one) { Ok(()) } else { Err(String::new()) }
        });
    };
    until_metric(&["etcd_server_proposals_pending"]);
    call.abort();
    until_metric(&["grpc_server_handled_total", "Canceled", "DeleteRange"]);
    other.resume();
    line_with(&cluster, &["--deleted", "--key=a"], &json!({"result": "OK", "revision": 4}));

    other.pause();
    runtime().block_on(kv.delete_range(delete("b"))).expect_err("there is no quorum");
    let fields = json!({"result": "Unavailable", "effect": "unknown"});
    line_with(&cluster, &["--deleted", "--key=b"], &fields);
}

#[test]
fn a_line_has_the_certificate_also_where_it_names_no_user() {
    let Some(mut cluster) = prepare("audit_certificate", 1, &[]) else { return };
    let authority = Authority::new(cluster.dir(), "ca");
    let files = authority.issue(&pki::Request { common_name: "billing", ..Default::default() });
    let member = &mut cluster.members[0];
    member.client_url = member.client_url.replace("http:", "https:");
    let url = member.client_url.clone();
    member.set_flag("listen-client-urls", &url);
    member.set_flag("advertise-client-urls", &url);
    member.set_flag("trusted-ca-file", authority.cert());
    member.set_flag("cert-file", files.cert());
    member.set_flag("key-file", files.key());
    member.start();
    let etcdctl = member.etcdctl().flag("--cacert", authority.cert());
    etcdctl.flag("--cert", files.cert()).flag("--key", files.key()).ok(&["put", "a", "1"]);
    // A stop writes the queued lines.
    assert_eq!(member.terminate(), Some(0));
    let lines = search(&cluster, &["--by=billing"]);
    assert_eq!((&lines[0]["method"], &lines[0]["user"]), (&json!("Put"), &Value::Null));

    let member = &mut cluster.members[0];
    member.set_flag("audit-log-path", &format!("{}/audit.log", files.cert()));
    member.spawn();
    assert!(!member.wait_exit(SOON).success());
    assert!(member.log_text().contains("--audit-log-path: cannot write"), "{}", member.log_text());
}

#[test]
fn the_denial_of_an_outdated_token_has_a_line() {
    let Some(mut cluster) = prepare("audit_jwt", 1, &["--bcrypt-cost=4"]) else { return };
    let key = cluster.dir().join("jwt.key");
    fs::write(&key, "0123456789abcdef0123456789abcdef").expect("written");
    let token = format!("jwt,priv-key={},sign-method=HS256", key.display());
    cluster.members[0].set_flag("auth-token", &token);
    cluster.start_all();
    let anyone = cluster.etcdctl();
    for user in ["root", "bob"] {
        anyone.ok(&["user", "add", &format!("{user}:SECRET")]);
        anyone.ok(&["user", "grant-role", user, "root"]);
    }
    anyone.ok(&["auth", "enable"]);
    let member = &cluster.members[0];
    let login =
        post(member, "/v3/auth/authenticate", &json!({"name": "bob", "password": "SECRET"}));
    let token = login.split("\"token\":\"").nth(1).and_then(|rest| rest.split('"').next());
    let headers = format!("Host: localhost\r\nAuthorization: {}", token.expect(&login));
    anyone.flag("--user", "root:SECRET").ok(&["user", "delete", "bob"]);
    let body = json!({"key": base64("a")}).to_string();
    http1_with(&member.endpoint(), "POST", "/v3/kv/range", &headers, body.as_bytes());
    let error = "etcdserver: revision of auth store is old";
    line_with(&cluster, &[], &json!({"method": "Range", "user": "bob", "error": error}));
}

/// Starts a member whose log is on a disk of its own, and fills that. Returns the file that fills it.
fn with_full_disk(test: &str, flags: &[&str]) -> Option<(Unmount, Cluster, PathBuf)> {
    let mut cluster = prepare(test, 1, flags)?;
    let disk = cluster.dir().join("logs");
    fs::create_dir(&disk).expect("created");
    if !mount(&disk, 32, false) {
        testkit::report_skipped_test(test, "a tmpfs cannot be mounted here; run as root");
        return None;
    }
    let unmount = Unmount(disk.clone());
    cluster.start_all();
    line_with(&cluster, &[], &json!({"method": "AuditStarted"}));
    let filler = disk.join("filler");
    fs::write(&filler, vec![1; 33 << 20]).expect_err("the disk is full");
    Some((unmount, cluster, filler))
}

#[test]
fn on_a_full_disk_lines_are_dropped_and_counted() {
    let Some((_disk, cluster, filler)) = with_full_disk("audit_drop", &[]) else { return };
    let endpoint = &cluster.members[0].endpoint();
    let mut kv = client(&cluster.endpoints());
    let mut calls = 0;
    let mut dropped = 0.0;
    eventually("a full queue", 4 * SOON, || {
        runtime().block_on(kv.txn(large_txn(128))).expect("calls are served");
        calls += 1;
        dropped = metrics::required_metric(endpoint, "quorate_audit_lines_dropped_total");
        if dropped > 0.0 { Ok(()) } else { Err(format!("{calls} calls")) }
    });
    assert_eq!(metrics::required_metric(endpoint, "quorate_audit_failing"), 1.0);
    assert!(cluster.members[0].log_text().contains("No space left on device"));

    fs::remove_file(filler).expect("removed");
    let text = eventually("the mark of the gap", SOON, || {
        let text = fs::read_to_string(log_of(&cluster.members[0])).expect("the log exists");
        if text.contains("AuditDropped") && text.ends_with('\n') {
            Ok(text)
        } else {
            Err(String::new())
        }
    });
    let is_whole = |line: &str| line.starts_with("{\"time\"") && line.ends_with('}');
    assert!(text.lines().all(is_whole));
    assert!(text.contains(&format!("\"lines\":\"{dropped}\"")));
    // Each call but the last has all its lines, and that one had as many.
    let written = text.lines().filter(|line| line.contains("\"method\":\"Txn\"")).count();
    assert_eq!(written, (calls - 1) * dropped as usize);
}

#[test]
fn on_a_full_disk_calls_are_refused_and_leases_go_on() {
    let flags = ["--audit-on-failure=refuse", "--audit-reads=all"];
    let Some((_disk, cluster, filler)) = with_full_disk("audit_refuse", &flags) else { return };
    let etcdctl = cluster.etcdctl();
    // These lines fit into the last page of the file.
    let lease = grant(&etcdctl, "600");
    etcdctl.ok(&["put", "kept", "1"]);
    let mut kv = client(&cluster.endpoints());
    let status = runtime().block_on(kv.txn(large_txn(2))).expect_err("refused");
    assert_eq!(status.code(), tonic::Code::Unavailable);
    assert!(status.message().contains("No space left on device"), "{status}");
    for words in [&["del", "kept"][..], &["lease", "revoke", &lease], &["role", "add", "r"]] {
        let error = error_of(&etcdctl, words);
        assert!(error.contains(REFUSED), "{words:?}: {error}");
    }
    let read = post(&cluster.members[0], "/v3/kv/range", &json!({"key": base64("kept")}));
    assert!(read.contains(REFUSED), "{read}");
    assert!(error_of(&etcdctl, &["watch", "kept"]).contains(REFUSED));
    etcdctl.ok(&["lease", "keep-alive", "--once", &lease]);
    etcdctl.ok(&["endpoint", "health"]);
    etcdctl.ok(&["defrag"]);

    fs::remove_file(filler).expect("removed");
    let revision = eventually("a served write", SOON, || {
        let response =
            runtime().block_on(kv.put(put("later"))).map_err(|status| status.to_string())?;
        Ok(response.into_inner().header.expect("a header").revision)
    });
    assert_eq!(revision, 3, "a refused call has had an effect");
    line_with(
        &cluster,
        &["--key=kept"],
        &json!({"method": "DeleteRange", "result": "Unavailable"}),
    );
    assert!(search(&cluster, &["--deleted"]).iter().all(|line| line["note"].is_string()));
}

/// A pipe without a reader, which takes the place of the file, stands for the disk.
#[test]
fn with_a_log_that_hangs_no_change_takes_effect_and_the_member_stops() {
    let Some(mut cluster) = prepare("audit_hang", 1, &["--audit-on-failure=refuse"]) else {
        return;
    };
    let pipe = cluster.dir().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("started").success());
    let member = &mut cluster.members[0];
    let log = log_of(member);
    member.set_flag("audit-log-path", &pipe.display().to_string());
    member.spawn();
    assert!(!member.wait_exit(SOON).success());
    assert!(member.log_text().contains("cannot be synced"), "{}", member.log_text());
    member.set_flag("audit-log-path", &log.display().to_string());
    cluster.start_all();
    fs::rename(&pipe, log).expect("the test's own directory");
    let mut kv = client(&cluster.endpoints());
    let status = runtime().block_on(kv.txn(large_txn(128))).expect_err("refused");
    assert!(status.message().contains(REFUSED), "{status}");
    let endpoint = cluster.members[0].endpoint();
    eventually("the metric", SOON, || {
        let failing = metrics::required_metric(&endpoint, "quorate_audit_failing");
        if failing == 1.0 { Ok(()) } else { Err(failing.to_string()) }
    });
    assert!(error_of(&cluster.etcdctl(), &["put", "a", "1"]).contains("has not responded"));
    assert_eq!(cluster.etcdctl().json(&["get", "a"])["header"]["revision"], 1);
    drop(kv);
    assert_eq!(cluster.members[0].terminate(), Some(0));
    assert!(cluster.members[0].log_text().contains("the last lines of the audit log are lost"));
}

/// As under systemd, both streams are one socket. It is read in small pieces, so it is often full.
#[test]
fn lines_of_both_logs_stay_whole_on_a_shared_output() {
    const CALLS: usize = 200;
    let flags = ["--warning-apply-duration=1ns", "--warning-unary-request-duration=1ns"];
    let Some(mut cluster) = prepare("audit_stdout", 1, &flags) else {
        return;
    };
    let member = &mut cluster.members[0];
    member.set_flag("audit-log-path", "/dev/stdout");
    let (mut journal, output) = UnixStream::pair().expect("descriptors");
    let stream = || OwnedFd::from(output.try_clone().expect("a descriptor"));
    let child =
        Command::new(quorate()).args(&member.flags).stdout(stream()).stderr(stream()).spawn();
    let mut child = Killed(child.expect("quorate starts"));
    drop(output);
    let endpoint = member.endpoint();
    eventually("the port", SOON, || {
        TcpStream::connect(&endpoint).map_err(|error| error.to_string())
    });
    let mut kv = client(&[endpoint]);
    eventually("the member", SOON, || {
        let read = pb::RangeRequest { key: "k".into(), ..Default::default() };
        runtime().block_on(kv.range(read)).map_err(|status| status.to_string())
    });
    for _ in 0..CALLS {
        let put = pb::PutRequest { key: "k".repeat(4000).into(), ..Default::default() };
        runtime().block_on(kv.put(put)).expect("the output delays no call");
    }

    journal.set_read_timeout(Some(SOON)).expect("a socket");
    let lines = BufReader::with_capacity(256, &mut journal).lines();
    let lines = lines.map(|line| line.expect("a line"));
    let parsed = lines.map(|line| serde_json::from_str::<Value>(&line).expect(&line));
    assert_eq!(parsed.filter(|line| line["method"] == "Put").take(CALLS).count(), CALLS);
    assert!(child.0.try_wait().expect("a child").is_none());
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
