//! `/debug/pprof/` and `/debug/vars`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use testkit::{Cluster, Kind, Member, Spec, eventually, report_skipped_test};

use crate::api::wire::http1;
use crate::load::Load;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn go_tool_pprof_reads_a_profile_of_a_member_under_load() {
    // The first use builds the tool.
    let tool = Command::new("go").args(["tool", "-n", "pprof"]).output();
    if !tool.is_ok_and(|output| output.status.success()) {
        return report_skipped_test("profiles", "Go is missing");
    }
    // As in a container whose root file system is read-only.
    let mut cluster = start("--enable-pprof", &[("TMPDIR", "/proc")]);
    let cluster = cluster.as_mut().expect("quorate is built");
    let load = Load::start(&cluster.endpoints(), "k", 16);
    let url = format!("{}/debug/pprof/profile", cluster.members[0].client_url);
    // A busy machine may leave the member too little time for these samples.
    eventually("a profile with names", TIMEOUT, || {
        let output = Command::new("go")
            .args(["tool", "pprof", "-top", "-nodefraction=0", "-seconds=1"])
            // By default the tool leaves the member five seconds to resolve the names.
            .args(["-timeout=60", &url])
            .env("PPROF_TMPDIR", cluster.dir())
            .output()
            .expect("go starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        let top = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(!top.contains("perf_signal_handler"), "{top}");
        let expected = ["Type: cpu", " rpc::", " server::", "[kernel and C library]"];
        let is_complete = expected.iter().all(|text| top.contains(text));
        is_complete.then_some(()).ok_or(top)
    });
    assert!(!load.finish().is_empty());
    assert_eq!(cluster.members[0].terminate(), Some(0));
}

#[test]
fn a_profile_ends_when_its_client_leaves_or_the_member_stops() {
    let mut cluster = start("--log-level=debug", &[]).expect("quorate is built");
    let member = &mut cluster.members[0];
    let endpoint = member.endpoint();
    let get = |query: &str| http1(&endpoint, "GET", &format!("/debug/pprof/profile?{query}"));
    let too_long = get("seconds=301");
    assert!(too_long.starts_with("HTTP/1.1 400 "), "{too_long}");
    assert!(too_long.contains("at most 300"), "{too_long}");

    let first = begin_profile(member);
    let second = get("seconds=1");
    assert!(second.starts_with("HTTP/1.1 500 "), "{second}");
    assert!(second.contains("already in use"), "{second}");
    let metrics = http1(&endpoint, "GET", "/metrics");
    assert!(metrics.contains("quorate_profiles_rejected_total 2"));
    drop(first);
    eventually("the end of the profile", TIMEOUT, || {
        let threads = thread_names(member);
        (!threads.contains("profiler")).then_some(()).ok_or(threads)
    });

    let mut last = begin_profile(member);
    assert_eq!(member.terminate(), Some(0));
    let mut response = Vec::new();
    last.read_to_end(&mut response).expect("a response");
    let response = String::from_utf8_lossy(&response);
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(!member.data_dir.join("profile.tmp").exists());
}

/// The figures of docs/on-call/profiling.md.
#[test]
fn profiles_need_no_more_memory_than_documented() {
    let cluster = start("--enable-pprof", &[]).expect("quorate is built");
    let member = &cluster.members[0];
    let mebibytes = |field: &str| -> u64 {
        let path = format!("/proc/{}/status", member.pid().expect("the member runs"));
        let status = std::fs::read_to_string(path).expect("the member runs");
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let number = line.expect("the field").trim().trim_end_matches(" kB");
        number.parse::<u64>().expect("a number") / 1024
    };
    let before = mebibytes("VmRSS:");
    // The kernel decides how many pages of the program's file are resident.
    let anonymous_before = mebibytes("RssAnon:");
    for _ in 0..2 {
        let url = format!("{}/debug/pprof/profile?seconds=1", member.client_url);
        let mut socket = TcpStream::connect(member.endpoint()).expect("the member listens");
        write!(socket, "GET {url} HTTP/1.0\r\n\r\n").expect("a connection");
        let mut response = Vec::new();
        socket.read_to_end(&mut response).expect("a response");
        assert!(response.starts_with(b"HTTP/1.0 200 "));
    }
    let kept = mebibytes("RssAnon:").saturating_sub(anonymous_before);
    let peak = mebibytes("VmHWM:") - before;
    assert!(kept <= 100 && peak <= 352, "{kept} MiB stay, of {peak}");
}

#[test]
fn a_member_with_little_memory_refuses_a_profile() {
    let cluster = start("--enable-pprof", &[("GOMEMLIMIT", "128MiB")]);
    let cluster = cluster.expect("quorate is built");
    let get = |path: &str| http1(&cluster.members[0].endpoint(), "GET", path);
    for (path, status, text) in [
        ("/debug/pprof/profile", 503, "128 MiB"),
        ("/debug/pprof/", 200, "profile: a CPU profile"),
        ("/debug/pprof/heap", 404, "only the CPU profile"),
        ("/debug/pprofile", 404, "404 page not found"),
    ] {
        let response = get(path);
        let expected = format!("HTTP/1.1 {status} ");
        assert!(response.starts_with(&expected), "{response}");
        assert!(response.contains(text), "{response}");
    }
}

#[test]
fn without_flags_only_the_variables_are_served_as_by_etcd() {
    let secret = "--initial-cluster-token=secret";
    let Some((etcd, quorate)) = crate::api::start_both(&[secret]) else {
        return report_skipped_test("profiles", "etcd is missing; run `make tools`");
    };
    let etcd = &etcd.members[0];
    let quorate = &quorate.members[0];
    for (method, path) in
        [("GET", "/debug/pprof/"), ("GET", "/debug/pprof/profile"), ("POST", "/debug/vars")]
    {
        let response = |member: &Member| http1(&member.endpoint(), method, path);
        assert_eq!(response(quorate), response(etcd), "{path}");
    }
    assert!(!thread_names(quorate).contains("span-exporter"));
    let [etcd, quorate] = [etcd, quorate].map(variables);
    for name in ["id", "lead", "term"] {
        assert_eq!(quorate["raft.status"][name], etcd["raft.status"][name]);
    }
    assert!(quorate["file_descriptor_limit"].as_u64() > Some(0));
    assert!(etcd.to_string().contains(secret) && !quorate.to_string().contains(secret));
}

fn start(flag: &str, environment: &[(&str, &str)]) -> Option<Cluster> {
    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 1).flag(flag))?;
    let variables = environment.iter();
    let variables = variables.map(|(name, value)| ((*name).to_owned(), value.into()));
    cluster.members[0].env.extend(variables);
    cluster.start_all();
    Some(cluster)
}

/// Requests the longest profile, and returns when the member has begun it.
fn begin_profile(member: &Member) -> TcpStream {
    let mut socket = TcpStream::connect(member.endpoint()).expect("the member listens");
    let request = "GET /debug/pprof/profile?seconds=300 HTTP/1.1\r\nHost: localhost\r\n\r\n";
    socket.write_all(request.as_bytes()).expect("a connection");
    eventually("the start of the profile", TIMEOUT, || {
        let exists = member.data_dir.join("profile.tmp").exists();
        exists.then_some(()).ok_or_else(|| member.log_text())
    });
    socket
}

fn thread_names(member: &Member) -> String {
    let threads = format!("/proc/{}/task", member.pid().expect("the member runs"));
    let threads = std::fs::read_dir(threads).expect("the member runs");
    let name = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("comm")).ok();
    threads.flatten().filter_map(name).collect()
}

fn variables(member: &Member) -> Value {
    // With HTTP/1.0 the body has no chunks.
    let mut socket = TcpStream::connect(member.endpoint()).expect("the member listens");
    let request = b"GET /debug/vars HTTP/1.0\r\n\r\n";
    socket.write_all(request).expect("a connection");
    let mut response = String::new();
    socket.read_to_string(&mut response).expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("a body");
    assert!(head.contains("application/json; charset=utf-8"), "{head}");
    serde_json::from_str(body).expect("JSON")
}
