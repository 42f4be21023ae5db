//! A cluster in which every failpoint runs at least once.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use testkit::ports::free;
use testkit::{Cluster, Kind, Process, Spec, eventually, tool};

/// After this number of entries a member that was down needs a snapshot.
const SNAPSHOT_ENTRIES: usize = 10;

#[test]
fn every_failpoint_runs() {
    let spec = Spec::of(Kind::Quorate, 3)
        .flag(&format!("--snapshot-count={SNAPSHOT_ENTRIES}"))
        .flag(&format!("--snapshot-catchup-entries={SNAPSHOT_ENTRIES}"))
        .flag("--compaction-batch-limit=10");
    let mut cluster = Cluster::prepare(&spec).expect("etcdctl is built; run `make tools`");
    let addresses: Vec<String> = (0..3).map(|_| format!("127.0.0.1:{}", free())).collect();
    for (member, address) in cluster.members.iter_mut().zip(&addresses) {
        member.env.push(("GOFAIL_HTTP".to_owned(), address.into()));
    }
    cluster.start_all();
    let names: Vec<String> = get(&addresses[0], "")
        .lines()
        .filter_map(|line| line.split_once('='))
        .map(|(name, _)| name.to_owned())
        .collect();
    assert!(!names.is_empty(), "`quorate` was built without the feature failpoints");
    // `off` does nothing and is counted.
    let all_off: Vec<String> = names.iter().map(|name| format!("{name}=off")).collect();
    let all_off = all_off.join(";");
    for (member, address) in cluster.members.iter_mut().zip(&addresses) {
        member.env.push(("GOFAIL_FAILPOINTS".to_owned(), all_off.clone().into()));
        assert!(request("PUT", address, "failpoints", &all_off).starts_with("HTTP/1.1 204"));
    }

    // The follower starts again with the variable, and receives a snapshot at the second attempt.
    let follower = (cluster.leader() + 1) % 3;
    cluster.members[follower].kill();
    let (_, terms) = cluster.members[follower].env.last_mut().expect("the variable");
    *terms = all_off
        .replace("snapDBDirSyncError=off", "snapDBDirSyncError=1*return(\"no sync\")->off")
        .into();
    let leader = cluster.leader();
    let etcdctl = cluster.members[leader].etcdctl();
    for number in 0..5 * SNAPSHOT_ENTRIES {
        etcdctl.ok(&["put", "key", &number.to_string()]);
    }
    cluster.members[follower].start();

    let mut watch = Command::new(tool("etcdctl").expect("etcdctl is built"));
    watch
        .args(["watch", "key", "--rev=1", "--endpoints"])
        .arg(cluster.members[leader].endpoint())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let _watch = Process::spawn(&mut watch);
    let lease = etcdctl.ok(&["lease", "grant", "60"]);
    let lease = lease.split(' ').nth(1).expect("`lease ID granted with TTL(60s)`");
    etcdctl.ok(&["lease", "keep-alive", "--once", lease]);
    etcdctl.ok(&["compact", &(4 * SNAPSHOT_ENTRIES).to_string()]);
    etcdctl.ok(&["defrag"]);
    eventually("a membership change", Duration::from_secs(30), || {
        // Rejected until the follower has been connected for some seconds.
        let add = ["member", "add", "learner", "--learner", "--peer-urls=http://127.0.0.1:1"];
        let output = etcdctl.run(&add);
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    });

    eventually("the last failpoint", Duration::from_secs(30), || {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for (name, address) in
            names.iter().flat_map(|name| addresses.iter().map(move |address| (name, address)))
        {
            let count = get(address, &format!("{name}/count")).parse::<u64>();
            *counts.entry(name).or_default() +=
                count.map_err(|error| format!("{name}: {error}"))?;
        }
        counts.retain(|_, count| *count == 0);
        if counts.is_empty() {
            Ok(())
        } else {
            Err(format!("these did not run: {:?}", counts.keys()))
        }
    });

    let log = cluster.members[follower].log_text();
    let failed = log.lines().any(|line| {
        line.contains("failed to save incoming database snapshot") && line.contains("no sync")
    });
    assert!(failed, "the first snapshot was saved: {log}");

    // The response arrives before the crash, and the data survives it.
    let response = request("PUT", &addresses[leader], "beforeCommit", "panic");
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    let crashed = &mut cluster.members[leader];
    let _ = crashed.etcdctl().run(&["put", "after", "x"]);
    let status = eventually("the crash", Duration::from_secs(30), || {
        crashed.exited().ok_or_else(|| "the member is running".to_owned())
    });
    assert_eq!(status.code(), Some(2), "{}", crashed.log_text());
    crashed.start();
    let value = crashed.etcdctl().ok(&["get", "key", "--print-value-only"]);
    assert_eq!(value.trim(), (5 * SNAPSHOT_ENTRIES - 1).to_string());
}

/// The body of the response.
fn get(address: &str, path: &str) -> String {
    let response = request("GET", address, path, "");
    let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    body.to_owned()
}

fn request(method: &str, address: &str, path: &str, body: &str) -> String {
    let mut response = String::new();
    let mut stream = TcpStream::connect(address).unwrap_or_else(|error| {
        panic!("{address}: {error}; build `quorate` with the feature failpoints, or use `cargo xtask more`")
    });
    let length = body.len();
    write!(
        stream,
        "{method} /{path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .and_then(|()| stream.read_to_string(&mut response))
    .expect("the member answers");
    response
}
