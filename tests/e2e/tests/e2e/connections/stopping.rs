//! A member that is removed or stopped completes its responses, and its streams continue on another.

use std::process::{Child, Command, Stdio};

use testkit::{Signal, tool};

use super::*;
use crate::membership::id_of;

const TIMEOUT: Duration = Duration::from_secs(60);

/// `etcdctl watch` with all endpoints, until it is dropped.
struct Watcher {
    process: Child,
    output: std::path::PathBuf,
}

impl Watcher {
    fn start(cluster: &Cluster, number: usize) -> Watcher {
        let output = cluster.dir().join(format!("watcher{number}"));
        let file = std::fs::File::create(&output).expect("the directory is writable");
        let mut endpoints = cluster.endpoints();
        endpoints.rotate_left(number % cluster.members.len());
        let process = Command::new(tool("etcdctl").expect("etcdctl was found before"))
            .args(["--endpoints", &endpoints.join(","), "watch", "--rev=1", "k"])
            .args(number.is_multiple_of(2).then_some("--user=root:root"))
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a descriptor"))
            .stderr(file)
            .spawn();
        let process = process.expect("etcdctl starts");
        Watcher { process, output }
    }

    fn wait_for(&mut self, value: &str) {
        eventually(value, TIMEOUT, || {
            let ended = self.process.try_wait().expect("a child process");
            let text = std::fs::read_to_string(&self.output).expect("the file exists");
            assert!(ended.is_none(), "etcdctl has ended: {text}");
            text.contains(value).then_some(()).ok_or(text)
        });
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn watches_continue_on_another_member_after_a_removal_or_a_stop() {
    let spec = Spec::of(Kind::Quorate, 5).flag("--strict-reconfig-check=false");
    let Some(mut cluster) = Cluster::start(&spec.flag("--unsafe-no-fsync")) else {
        return report_skipped_test("resumed_watches", "etcdctl is missing; run `make tools`");
    };
    let put = |cluster: &Cluster, value: &str| {
        let running = cluster.members.iter().find(|member| member.is_running());
        let etcdctl = running.expect("a member runs").etcdctl();
        eventually("a put", TIMEOUT, || {
            let output = etcdctl.run(&["--command-timeout=2s", "put", "k", value]);
            output.status.success().then_some(()).ok_or(format!("{output:?}"))
        });
    };
    let mut watchers: Vec<Watcher> = Vec::new();
    let mut last = "first";
    put(&cluster, last);
    for step in ["removed leader", "removed follower", "stopped leader"] {
        let leader = cluster.leader();
        let mut running = (0..5).filter(|index| cluster.members[*index].is_running());
        let follower = running.find(|index| *index != leader).expect("a follower");
        let (leaving, other) =
            if step.ends_with("leader") { (leader, follower) } else { (follower, leader) };
        let endpoint = cluster.members[leaving].endpoint();
        // A client chooses its member itself.
        eventually("watches on the member", TIMEOUT, || {
            let mut watcher = Watcher::start(&cluster, watchers.len());
            watcher.wait_for(last);
            watchers.push(watcher);
            let count = metric(&endpoint, "etcd_debugging_mvcc_watcher_total");
            (count >= 2.0).then_some(()).ok_or(format!("{count} watches"))
        });
        let mut connection = Connection::open(&endpoint, 1 << 20);
        connection.send(Burst::default().call(1, WATCH).message(1, &watch_of("other")));
        connection.messages::<pb::WatchResponse>(1, 1);
        let renewal = pb::LeaseKeepAliveRequest { id: 1 };
        connection.send(Burst::default().call(3, KEEP_ALIVE).message(3, &renewal));
        connection.messages::<pb::LeaseKeepAliveResponse>(3, 1);

        if step.starts_with("removed") {
            let etcdctl = cluster.members[other].etcdctl();
            let id = id_of(&etcdctl, &cluster.members[leaving].peer_url);
            etcdctl.ok(&["--command-timeout=30s", "member", "remove", &id]);
        } else {
            cluster.members[leaving].signal(Signal::TERM);
        }
        let mut kinds = std::iter::repeat_with(|| connection.next().kind);
        let first = kinds.find(|kind| [GOAWAY, HEADERS, RST_STREAM].contains(kind));
        assert_eq!(first, Some(GOAWAY), "{step}: a stream ended before GOAWAY");
        drop(connection);
        cluster.members[leaving].terminate();
        put(&cluster, step);
        last = step;
        for watcher in &mut watchers {
            watcher.wait_for(step);
        }
    }
}

/// Each client has only the beginning of its response when the member is stopped.
#[test]
fn a_stopping_member_completes_large_responses_and_snapshots() {
    const VALUE_BYTES: usize = 200_000;
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("stopped_responses", raw::MISSING);
    };
    let member = &mut cluster.members[0];
    let endpoint = member.endpoint();
    // More than a snapshot queues.
    runtime().block_on(async {
        let mut client = client(std::slice::from_ref(&endpoint));
        for key in 0..5 {
            let put = pb::PutRequest {
                key: format!("k{key}").into(),
                value: vec![b'v'; VALUE_BYTES].into(),
                ..Default::default()
            };
            client.put(put).await.expect("the put succeeds");
        }
    });
    let range = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let gateway = |path, json: &str| {
        let headers = Burst::default().headers(1, &call_headers(path)[..4]);
        headers.frame(DATA, END_STREAM, 1, json.as_bytes())
    };
    let begin = |request: Burst| {
        let mut connection = Connection::open(&endpoint, 0);
        connection.send(request);
        while connection.next().kind != HEADERS {}
        connection
    };
    let finite = [
        Burst::default().unary(1, RANGE, &range),
        Burst::default().unary(1, "/etcdserverpb.KV/RangeStream", &range),
        Burst::default().unary(1, "/etcdserverpb.Maintenance/Snapshot", &()),
        gateway("/v3/kv/range", r#"{"key":"aw==","range_end":"bA=="}"#),
        gateway("/v3/maintenance/snapshot", "{}"),
    ];
    let connections = finite.map(begin);
    let mut unread_watch = begin(Burst::default().call(1, WATCH).message(1, &watch_of("k")));

    member.signal(Signal::TERM);
    // The member does not wait for this client, so the others now have had the same time.
    let _ = unread_watch.0.read_to_end(&mut Vec::new());
    for (number, mut connection) in connections.into_iter().enumerate() {
        connection.send(Burst::default().window(1, 1 << 30));
        let mut bytes = 0;
        loop {
            let frame = connection.next();
            if frame.kind == DATA {
                bytes += frame.payload.len();
            }
            if frame.stream == 1 && frame.flags & END_STREAM != 0 {
                break;
            }
        }
        assert!(bytes > 5 * VALUE_BYTES, "response {number}: {bytes} bytes");
    }
    assert_eq!(member.terminate(), Some(0));
}
