//! `quorate top`, the metrics of usage, and the API of `quorate console`, on real members and on etcd.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use api::etcdserverpb as pb;
use client::Connection;
use serde_json::{Value, json};
use testkit::{Cluster, Kind, Spec, SyncDelay, eventually, quorate, report_skipped_test};

use crate::leases::move_leader;
use crate::load::{client, runtime};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";
const WITHIN: Duration = Duration::from_secs(30);

/// Markup, an escape sequence, and invalid UTF-8.
const ODD: &[u8] = b"/odd/\x1b[2J\"\xff/<img src=x onerror=alert(1)>";
const ODD_TEXT: &str = r#"/odd/\x1b[2J"\xff/<img src=x onerror=alert(1)>"#;

/// A running `quorate console`.
pub(crate) struct Console {
    child: Child,
    pub address: String,
}

impl Console {
    pub(crate) fn start(flags: &[&str]) -> Self {
        Self::start_with(Command::new(quorate()), flags)
    }

    /// `command` is `quorate` without arguments.
    pub(crate) fn start_with(mut command: Command, flags: &[&str]) -> Self {
        command.args(["console", "--until-end-of-input"]).args(flags);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("quorate starts");
        let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let address = lines.next().expect("an address").expect("text");
        Self { child, address }
    }

    /// `host:port`, and the token.
    fn parts(&self) -> (&str, &str) {
        self.address["http://".len()..].split_once("/#").expect("a token")
    }

    fn get(&self, path: &str) -> Value {
        let (host, token) = self.parts();
        let head = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer {token}");
        let response = http(host, &head);
        let (_, body) = response.split_once("\r\n\r\n").expect("a body");
        serde_json::from_str(body).expect("JSON")
    }

    pub(crate) fn until(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(path, WITHIN, || match self.get(path) {
            value if holds(&value) => Ok(value),
            value => Err(value.to_string()),
        })
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.child.wait();
    }
}

fn http(address: &str, head: &str) -> String {
    let mut socket = TcpStream::connect(address).expect("a connection");
    write!(socket, "{head}\r\n\r\n").expect("sent");
    let mut response = String::new();
    socket.read_to_string(&mut response).expect("a response");
    response
}

fn run(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(quorate()).args(arguments).output();
    let output = output.expect("quorate starts");
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).expect("UTF-8"))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn top(arguments: &[&str]) -> Value {
    let text = run(&[&["top", "--json"], arguments].concat()).expect("a report");
    serde_json::from_str(&text).expect("JSON")
}

/// The calls of a method in the window.
fn requests(endpoint: &str, method: &str) -> f64 {
    let load = &top(&["--endpoints", endpoint])["load"];
    let mut methods = load["methods"].as_array().expect("methods").iter();
    let rate = methods.find(|row| row["name"] == method).expect(method);
    let number = |value: &Value| value.as_f64().expect("a number");
    (number(&rate["requests_per_second"]) * number(&load["seconds"])).round()
}

fn put(endpoint: &str, key: &[u8], value: &[u8]) -> bool {
    let request = pb::PutRequest {
        key: key.to_vec().into(),
        value: value.to_vec().into(),
        ..Default::default()
    };
    let mut client = client(&[endpoint.to_owned()]);
    runtime().block_on(client.put(request)).is_ok()
}

/// The keys that these tests and that of the page expect.
pub(crate) fn fill(endpoint: &str) {
    let put = |key: &[u8], value: &[u8]| assert!(put(endpoint, key, value));
    for number in 100..220 {
        put(format!("/app/big/{number}").as_bytes(), &[b'v'; 988]);
    }
    for number in 10..40 {
        put(b"/app/hot/k", format!("{{\"a\":1,\"n\":{number}}}").as_bytes());
    }
    put(ODD, b"<script>alert(1)</script>\x1b[2J\xff");
    let secret = b"k8s\0\x0a\x08\x12\x06Secret\x12\x0f\x0a\x04\x0a\x02db\x12\x07hunter2";
    put(b"/registry/secrets/ns/db", secret);
}

fn one(kind: Kind, flags: &[&str]) -> Option<(Cluster, String)> {
    let spec = flags.iter().fold(Spec::of(kind, 1), |spec, flag| spec.flag(flag));
    let cluster = Cluster::start(&spec)?;
    let endpoint = cluster.members[0].endpoint();
    Some((cluster, endpoint))
}

#[test]
fn a_member_etcd_and_a_snapshot_have_the_same_space() {
    for (kind, flag, is_counted) in [
        (Kind::Quorate, "--usage=true", true),
        (Kind::Quorate, "--usage=false", false),
        (Kind::Etcd, "--log-level=info", false),
    ] {
        let Some((cluster, endpoint)) = one(kind, &[flag]) else {
            return report_skipped_test("usage", MISSING);
        };
        fill(&endpoint);
        cluster.etcdctl().ok(&["del", "/app/big/100"]);
        let expected = |has_history: bool| {
            let old = |bytes| if has_history { bytes } else { 0 };
            [
                json!({"prefix": "/app/big/", "keys": 119, "live_bytes": 119_000, "history_bytes": old(1012)}),
                json!({"prefix": "/app/hot/", "keys": 1, "live_bytes": 24, "history_bytes": old(29 * 24)}),
            ]
        };
        let assert_space = |report: &Value, has_history| {
            let prefixes = report["space"]["prefixes"].as_array().expect("prefixes");
            assert_eq!(prefixes.len(), 4, "{report:#}");
            for row in expected(has_history) {
                assert!(prefixes.contains(&row), "{row} in {report:#}");
            }
            assert_eq!(prefixes[0]["prefix"], "/app/big/");
        };
        let report = top(&["--endpoints", &endpoint]);
        assert_space(&report, is_counted);
        assert_eq!(report["load"].is_object(), is_counted);
        let text = run(&["top", "--endpoints", &endpoint]).expect("a report");
        assert!(text.contains(r"/odd/\x1b[2J") && !text.contains('\x1b'), "{text}");
        let metrics = http(&endpoint, "GET /metrics HTTP/1.0");
        let series = "quorate_usage_keys{prefix=\"/registry/secrets/\"} 1\n";
        assert_eq!(metrics.contains(series), is_counted);
        assert!(!metrics.contains("/app/") && !metrics.contains("/odd/"), "{metrics}");

        let file = cluster.dir().join("snapshot.db");
        let path = file.to_str().expect("UTF-8");
        cluster.etcdctl().ok(&["snapshot", "save", path]);
        let saved = std::fs::read(&file).expect("a snapshot");
        let report = top(&["--snapshot", path]);
        assert_space(&report, true);
        let most = &report["space"]["most_revisions"][0];
        assert_eq!(*most, json!({"key": "/app/hot/k", "amount": 29}));
        assert!(std::fs::read(&file).expect("a snapshot") == saved);
        for damaged in [&saved[..0], &saved[..100], &saved[..20_000]] {
            std::fs::write(&file, damaged).expect("written");
            let error = run(&["top", "--snapshot", path]).expect_err("no database");
            assert!(error.contains("expected a file of"), "{error}");
        }
    }
}

#[test]
fn the_metrics_name_no_client_and_no_folder_that_a_user_has_chosen() {
    let Some((cluster, endpoint)) = one(Kind::Quorate, &[]) else {
        return report_skipped_test("usage_metrics", MISSING);
    };
    for key in [
        "/private/k",
        "/registry/private/k",
        "/registry/a.io/private/k",
        "/registry/pods/private/k",
    ] {
        cluster.etcdctl().ok(&["put", key, "v"]);
    }
    // It starts a scan, and shows what the metrics leave out.
    let report = top(&["--endpoints", &endpoint]).to_string();
    assert!(report.contains("/registry/private/") && report.contains("127.0.0.1 Put"), "{report}");
    let metrics = http(&endpoint, "GET /metrics HTTP/1.0");
    assert!(metrics.contains("quorate_usage_keys{prefix=\"/registry/pods/\"} 1\n"), "{metrics}");
    assert!(metrics.contains("quorate_usage_keys{prefix=\"(other)\"} 3\n"), "{metrics}");
    assert!(!metrics.contains("private") && !metrics.contains("127.0.0.1"), "{metrics}");
}

#[test]
fn with_auth_usage_needs_root_and_names_users() {
    let Some((cluster, endpoint)) = one(Kind::Quorate, &["--bcrypt-cost=4"]) else {
        return report_skipped_test("usage", MISSING);
    };
    for command in [
        "user add root:r",
        "user grant-role root root",
        "user add noisy:n",
        "role add app",
        "role grant-permission app readwrite --prefix /private/",
        "user grant-role noisy app",
        "auth enable",
    ] {
        cluster.etcdctl().ok(&command.split(' ').collect::<Vec<_>>());
    }
    let noisy = cluster.etcdctl().flag("--user", "noisy:n");
    for _ in 0..5 {
        noisy.ok(&["put", "/private/k", "hunter2"]);
    }
    for user in ["", "noisy:n", "root:wrong"] {
        let error = run(&["top", "--endpoints", &endpoint, "--user", user]).expect_err("denied");
        assert!(error.contains("a user with the role root"), "{error}");
    }
    let report = top(&["--endpoints", &endpoint, "--user=root:r"]);
    let flows = report["load"]["flows"].as_array().expect("flows");
    let is_noisy = |flow: &Value| flow["name"] == "noisy Put /private/";
    assert!(flows.iter().any(is_noisy), "{report:#}");
    assert_eq!(report["load"]["keys"][0]["name"], "/private/k");
    assert!(!report.to_string().contains("hunter2"));
    let metrics = http(&endpoint, "GET /metrics HTTP/1.0");
    assert!(metrics.contains("quorate_usage_keys{prefix=\"(other)\"} 1\n"));
    assert!(!metrics.contains("/private/") && !metrics.contains("noisy"));

    // The console has the permissions of its user.
    let console = Console::start(&["--endpoints", &endpoint, "--user=noisy:n"]);
    let listed = console.get("/api/keys?prefix=/private/");
    assert_eq!(listed["entries"], json!([{"key": "/private/k"}]));
    console.until("/api/deleted?prefix=/private/", |found| found["searched"]["done"] == true);
    for denied in ["/api/keys?prefix=/", "/api/deleted?prefix=/", "/api/usage"] {
        let error = console.get(denied)["error"].to_string();
        assert!(error.contains("permission denied"), "{error}");
    }
}

#[test]
fn a_watcher_that_does_not_read_is_listed_as_lagging() {
    let Some((_cluster, endpoint)) = one(Kind::Quorate, &[]) else {
        return report_skipped_test("usage", MISSING);
    };
    let mut watch = runtime().block_on(async {
        let mut connection = Connection::open(&endpoint).await.expect("a connection");
        let watch = connection.exchange("/etcdserverpb.Watch/Watch").await;
        watch.expect("a stream")
    });
    for _ in 0..20 {
        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        watch.send(&pb::WatchRequest { request_union }).expect("sent");
    }
    let until = |what, before: &dyn Fn(), holds: &dyn Fn(&Value) -> bool| {
        eventually(what, WITHIN, || {
            before();
            let watchers = &top(&["--endpoints", &endpoint])["watchers"];
            holds(watchers).then_some(()).ok_or(watchers.to_string())
        });
    };
    let synced =
        json!([{"client": "127.0.0.1", "watchers": 20, "lagging": 0, "revisions_behind": 0}]);
    until("20 watchers", &|| (), &|watchers| *watchers == synced);
    assert_eq!(requests(&endpoint, "WatchCreate"), 20.0);
    let write = || assert!((0..5).all(|_| put(&endpoint, b"k", &vec![0; 1 << 20])));
    until("a lag", &write, &|watchers| {
        watchers[0]["lagging"] == 20 && watchers[0]["revisions_behind"].as_u64() > Some(0)
    });
    drop(watch);
    until("no watcher", &|| (), &|watchers| *watchers == json!([]));
}

#[test]
fn a_keep_alive_is_counted_once() {
    let Some((cluster, endpoint)) = one(Kind::Quorate, &[]) else {
        return report_skipped_test("usage", MISSING);
    };
    let etcdctl = cluster.etcdctl();
    let granted = etcdctl.ok(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("an ID");
    etcdctl.ok(&["lease", "keep-alive", "--once", lease]);
    assert_eq!(requests(&endpoint, "LeaseRenew"), 1.0);
}

#[test]
fn the_live_view_restores_the_terminal_at_a_key_and_at_a_signal() {
    let Some((_cluster, endpoint)) = one(Kind::Quorate, &[]) else {
        return report_skipped_test("usage", MISSING);
    };
    fill(&endpoint);
    for signal in [None, Some("-TERM"), Some("-INT")] {
        // util-linux's `script` provides the terminal.
        let line = r#"echo $$; exec "$PROGRAM" top --endpoints "$ENDPOINT""#;
        let mut command = Command::new("timeout");
        command.args(["30", "script", "-qec", line, "/dev/null"]);
        command.env("SHELL", "/bin/sh").env("PROGRAM", quorate());
        let command = command.env("ENDPOINT", &endpoint).stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let mut output = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut text = String::new();
        while !text.contains("/app/big/") {
            assert!(output.read_line(&mut text).expect("text") > 0, "{text}");
        }
        let mut input = child.stdin.take().expect("a pipe");
        match (signal, text.lines().next().expect("the process ID")) {
            (None, _) => input.write_all(b"q").expect("sent"),
            (Some(signal), id) => {
                let kill = ["-c", r#"kill "$0" "$1""#, signal, id.trim()];
                assert!(Command::new("sh").args(kill).status().expect("sh").success());
            }
        }
        output.read_to_string(&mut text).expect("text");
        assert!(child.wait().expect("it ends").success(), "{text:?}");
        assert!(text.ends_with("\x1b[?1049l"), "{signal:?}: {text:?}");
        assert!(!text.contains("\x1b[2J"), "a key has cleared the screen");
    }
}

#[test]
fn a_member_that_hangs_hides_no_other() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("usage", MISSING);
    };
    let leader = &cluster.members[cluster.leader()];

    // It accepts connections, and answers nothing.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = silent.local_addr().expect("an address").to_string();
    let began = std::time::Instant::now();
    let report = top(&["--endpoints", &format!("{silent},{}", leader.endpoint())]);
    assert!(began.elapsed() < Duration::from_secs(9));
    assert_eq!(report["members"].as_array().map(Vec::len), Some(3));
    assert!(report["missing"].to_string().contains(&silent), "{report}");
}

#[test]
fn with_nospace_explain_names_the_largest_prefixes() {
    let Some((_cluster, endpoint)) = one(Kind::Quorate, &["--quota-backend-bytes=2000000"]) else {
        return report_skipped_test("usage", MISSING);
    };
    for (key, bytes) in [("/b/k", 3), ("/c/k", 2), ("/d/k", 1)] {
        assert!(put(&endpoint, key.as_bytes(), &vec![0; bytes]));
    }
    eventually("the prefixes", WITHIN, || {
        put(&endpoint, b"/a/k", &vec![0; 500_000]);
        let text = run(&["explain", "--endpoints", &endpoint])?;
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let phrase = "the largest prefixes are /a/ (100 %), /b/ (0 %), /c/ (0 %)";
        text.contains(phrase).then_some(()).ok_or(text)
    });
}

#[test]
fn the_console_answers_only_its_own_page_and_reads_quorate_and_etcd() {
    for kind in [Kind::Quorate, Kind::Etcd] {
        let Some((_cluster, endpoint)) = one(kind, &[]) else {
            return report_skipped_test("usage", MISSING);
        };
        fill(&endpoint);
        let console = Console::start(&["--endpoints", &endpoint]);
        let (host, token) = console.parts();
        let wrong = "0".repeat(token.len());
        for (method, name, origin, token, status) in [
            ("GET", host, host, token, "200"),
            ("GET", host, host, &wrong, "401"),
            ("GET", host, host, &token[..8], "401"),
            ("GET", "evil.example", "evil.example", token, "403"),
            ("GET", host, "127.0.0.1:1", token, "403"),
            ("POST", host, host, token, "405"),
        ] {
            let head = format!(
                "{method} /api/keys HTTP/1.0\r\nHost: {name}\r\nOrigin: http://{origin}\r\nAuthorization: Bearer {token}"
            );
            let response = http(host, &head);
            assert_eq!(&response[9..12], status, "{head}");
            assert!(response.contains("content-security-policy: default-src 'none'"));
        }

        let folders = json!([{"key": "/app/big/", "keys": 120}, {"key": "/app/hot/", "keys": 1}]);
        assert_eq!(console.get("/api/keys?prefix=%2Fapp%2F")["entries"], folders);
        let mut from = Some(String::new());
        let mut keys = 0;
        while let Some(next) = from {
            let page = console.get(&format!("/api/keys?prefix=/app/big/&from={next}"));
            keys += page["entries"].as_array().expect("entries").len();
            from = page["next"].as_str().map(|next| next.replace('\\', "%5C"));
        }
        assert_eq!(keys, 120);
        let odd: String = ODD_TEXT.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let odd = console.get(&format!("/api/value?key={odd}"));
        assert_eq!(odd["text"], r"<script>alert(1)</script>\x1b[2J\xff");
        let hot = &console.get("/api/history?key=/app/hot/k")["revisions"][9]["revision"];
        let hot = console.get(&format!("/api/value?key=/app/hot/k&revision={hot}&format=text"));
        assert_eq!(hot["text"], r#"{"a":1,"n":30}"#);

        let secret = console.get("/api/value?key=/registry/secrets/ns/db");
        assert_eq!(secret["object"], json!({"kind": "Secret", "name": "db", "namespace": null}));
        assert!(secret["text"].is_null() && !secret.to_string().contains("hunter2"));
        let secret = console.get("/api/value?key=/registry/secrets/ns/db&reveal=true");
        assert!(secret.to_string().contains("hunter2"));

        let after = &console.get("/api/changes?prefix=/app/")["revision"];
        assert!(put(&endpoint, b"/other", b"") && put(&endpoint, b"/app/new", b""));
        let changes = console.get(&format!("/api/changes?prefix=/app/&after={after}"));
        assert_eq!(changes["changes"][0]["key"], "/app/new", "{changes}");
        let after = &changes["revision"];
        assert!((0..5).all(|_| put(&endpoint, b"/large", &vec![0; 1 << 20])));
        let changes = console.get(&format!("/api/changes?prefix=/large&after={after}"));
        let listed = changes["changes"].as_array().expect("changes").len();
        let continues = changes["revision"] == changes["changes"][0]["revision"];
        assert!(listed < 5, "{changes}");
        assert!(continues || changes["skipped"] == true, "{changes}");
        console.until("/api/usage", |usage| usage["space"]["prefixes"][1]["keys"] == 120);
        console.until("/api/plots", |points| {
            put(&endpoint, b"/other", b"");
            let last = points.as_array().and_then(|points| points.last());
            let member = last.and_then(|last| last["members"].as_object()?.values().next());
            let fields = [
                "requests_per_second",
                "request_p99_seconds",
                "sync_p99_seconds",
                "database_bytes",
            ];
            member.is_some_and(|seen| fields.iter().all(|field| seen[field].as_f64() > Some(0.0)))
        });
    }
}

#[test]
fn the_console_counts_a_large_deletion_and_searches_older_history_only_on_request() {
    for kind in [Kind::Quorate, Kind::Etcd] {
        let Some((cluster, endpoint)) = one(kind, &[]) else {
            return report_skipped_test("usage", MISSING);
        };
        // More keys than the console keeps of one revision, and than fit into one response.
        let long = "k".repeat(1000);
        let put_all = |keys: Vec<String>| {
            let writers = keys.chunks(200).map(async |keys| {
                let mut client = client(std::slice::from_ref(&endpoint));
                for key in keys {
                    let request = pb::PutRequest { key: key.clone().into(), ..Default::default() };
                    client.put(request).await.expect("a put");
                }
            });
            runtime().block_on(futures::future::join_all(writers));
        };
        put_all((1000..4000).map(|number| format!("/old/{number}/{long}")).collect());
        cluster.etcdctl().ok(&["del", "--prefix", "/old/"]);
        put_all(vec!["/later".to_owned(); 10_000]);
        let console = Console::start(&["--endpoints", &endpoint]);
        let search = |query: &str| {
            let path = format!("/api/deleted?{query}");
            console.until(&path, |found| found["searched"]["done"] == true)
        };
        let recent = search("prefix=/");
        assert_eq!(recent["bursts"], json!([]));
        let depth = &recent["searched"]["deeper"];
        for (prefix, count) in [("/", 3000), ("/old/39", 100)] {
            let found = search(&format!("prefix={prefix}&depth={depth}"));
            assert_eq!(found["bursts"][0]["count"], count, "{kind:?} {prefix}");
            assert_eq!(found["bursts"][0]["first"], 3002);
            assert_eq!(found["searched"]["deeper"], Value::Null);
        }
    }
}

#[test]
fn explain_top_and_the_console_show_the_outage_of_a_member_that_has_withdrawn() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("usage_outage", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let delay = SyncDelay::of(&mut cluster.members[0], ".wal", &dir);
    cluster.start_all();
    move_leader(&cluster, 1);
    // The sick member is the only endpoint of all three commands.
    let sick = cluster.members[0].endpoint();
    let name = &cluster.members[0].name;
    let console = Console::start(&["--endpoints", &sick]);
    let healthy = cluster.members[1].endpoint();
    assert!((0..20).all(|_| put(&healthy, b"/small/k", b"")));
    assert!(put(&healthy, b"/large/k", &[0; 100_000]));
    delay.set(Duration::from_secs(3600));
    assert!(put(&healthy, b"/small/k", b""));

    let has_withdrawn = |health: &Value| {
        let verdict = health["members"][0]["verdict"].as_str().unwrap_or_default();
        verdict.starts_with("DiskHangs") && verdict.ends_with("withdrawn")
    };
    console.until("/api/cluster", |seen| has_withdrawn(&seen["health"]));
    console.until("/api/cluster", |seen| {
        // It relays the call.
        assert!(put(&sick, b"/small/k", b""));
        seen["health"]["members"][0]["activity"]["requests_per_second"].as_f64() > Some(0.0)
    });
    let report = crate::explain::until_cause(&sick, "DiskHangs");
    assert_eq!(report["clusters"][0]["failures_tolerated"], 0, "{report}");

    let report = top(&["--endpoints", &sick, "--sort=bytes"]);
    let health = &report["health"];
    assert!(has_withdrawn(health), "{health:#}");
    assert!(
        health["members"][0]["activity"]["sync_p99_seconds"].as_f64() > Some(2.0),
        "{health:#}"
    );
    assert_eq!(report["load"]["keys"][0]["name"], "/large/k");
    let text = run(&["top", "--endpoints", &sick, "--rows=20"]).expect("a report");
    for part in ["reports DiskHangs: ", &format!("ago  {name}: sends its clients"), "round trips: "]
    {
        assert!(text.contains(part), "{part} in {text}");
    }

    delay.set(Duration::ZERO);
    console.until("/api/cluster", |seen| {
        let health = &seen["health"];
        health["events"].to_string().contains("DiskHangs has ended")
            && health["members"][0]["activity"]["round_trip_seconds"]
                .as_object()
                .is_some_and(|peers| peers.len() == 2)
    });
}
