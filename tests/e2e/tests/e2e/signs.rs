//! The warnings of a member about its surroundings, each with a real fault.

mod cgroup;
mod cold_reads;

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_client::WatchClient;
use futures::StreamExt as _;
use pb::watch_request::RequestUnion;
use testkit::{Cluster, Kind, Member, Spec, eventually, quorate, report_skipped_test};
use tonic::transport::{Channel, Endpoint};

use self::cgroup::Cgroup;
use crate::api::wire::http1;
use crate::clock::{WallClock, shim};
use crate::load::{Load, client, runtime};

const MISSING: &str = "etcdctl is missing; run `make tools`";

/// Three times what a warning may take on a machine that is not overloaded.
const PATIENCE: Duration = Duration::from_secs(30);

const CAUSES: [&str; 6] =
    ["PacketLoss", "CpuThrottled", "FilesUsedUp", "ClockDiffers", "LogBlocked", "ColdReads"];

/// The verdict of a member in one line. A warning does not fail this probe.
fn verdict(member: &Member) -> String {
    let response = http1(&member.endpoint(), "GET", "/health?serializable=true");
    assert!(response.contains(r#""health":"true""#), "{response}");
    response
}

/// Waits for a finding whose text contains `text`.
fn wait_for(member: &Member, cause: &str, text: &str) {
    let began = Instant::now();
    let found = eventually(cause, PATIENCE, || {
        let verdict = verdict(member);
        let finding = verdict.split_once(&format!("{cause}: "));
        let found = finding.and_then(|(_, rest)| rest.split(';').next());
        found.filter(|found| found.contains(text)).map(str::to_owned).ok_or(verdict.clone())
    });
    eprintln!("{cause} after {:.1?}: {found}", began.elapsed());
}

fn wait_for_end(member: &Member, cause: &str) {
    eventually(&format!("the end of {cause}"), PATIENCE, || {
        let verdict = verdict(member);
        if verdict.contains(cause) { Err(verdict) } else { Ok(()) }
    });
}

fn assert_never_warned(cluster: &Cluster, except: &str) {
    for member in &cluster.members {
        let log = member.log_text();
        for cause in CAUSES.iter().filter(|cause| **cause != except) {
            assert_eq!(log.lines().find(|line| line.contains(cause)), None, "{}", member.name);
        }
    }
}

/// One connection.
fn channel(member: &Member) -> Channel {
    let _inside = runtime().enter();
    Endpoint::from_shared(member.client_url.clone()).expect("a valid URL").connect_lazy()
}

async fn watch(
    channel: Channel,
    create: pb::WatchCreateRequest,
) -> Result<tonic::Streaming<pb::WatchResponse>, tonic::Status> {
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = futures::stream::iter([request]).chain(futures::stream::pending());
    let mut responses = WatchClient::new(channel).watch(requests).await?.into_inner();
    responses.message().await?;
    Ok(responses)
}

/// Runs the test again in a network namespace of its own, and returns true only there.
fn isolate(test: &str) -> bool {
    const INSIDE: &str = "QUORATE_SIGNS_ISOLATED";
    const PREPARE: &str = "ip link set lo up && nft add table ip faults \
        && nft 'add chain ip faults input { type filter hook input priority 0; }' && exec \"$@\"";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", PREPARE, "sh"]).env(INSIDE, "1");
        command
    };
    if !isolated().arg("true").output().is_ok_and(|output| output.status.success()) {
        report_skipped_test(test, "`unshare`, `ip` or `nft` does not work here; run as root");
        return false;
    }
    let output = isolated()
        .arg(std::env::current_exe().expect("the path of the test program is known"))
        .args(["--exact", "--nocapture", &format!("signs::{test}")])
        .output()
        .expect("unshare starts");
    let text = String::from_utf8_lossy(&output.stdout);
    eprintln!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains("1 passed"), "the test has failed in its namespace");
    false
}

/// Drops those packets of a member's outgoing streams that match; only in the namespace of [`isolate`].
fn drop_packets(member: &Member, matching: &str) {
    let (_, port) = member.peer_url.rsplit_once(':').expect("a URL with a port");
    nft(&format!("add rule ip faults input tcp sport {port} {matching} drop"));
}

fn nft(command: &str) {
    let status = Command::new("nft").arg(command).status().expect("nft starts");
    assert!(status.success(), "nft {command}: {status}");
}

#[test]
fn lost_packets_are_named_but_load_is_not() {
    if !isolate("lost_packets_are_named_but_load_is_not") {
        return;
    }
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("lost_packets", MISSING);
    };
    let load = Load::start(&cluster.endpoints(), "load", 10);
    // As long as a warning takes.
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(4) {
        load.writers.wait_for_more(50, PATIENCE);
    }
    load.finish();
    assert_never_warned(&cluster, "");

    let leader = &cluster.members[cluster.leader()];
    drop_packets(leader, "numgen random mod 100 < 20");
    wait_for(leader, "PacketLoss", "were lost in");
    nft("flush chain ip faults input");
    wait_for_end(leader, "PacketLoss");
}

#[test]
fn large_packets_that_are_lost_are_named() {
    if !isolate("large_packets_that_are_lost_are_named") {
        return;
    }
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("large_packets", MISSING);
    };
    let leader = &cluster.members[cluster.leader()];
    drop_packets(leader, "meta length > 1000");
    let mut kv = client(&[leader.endpoint()]);
    let put = pb::PutRequest { key: "k".into(), value: vec![0; 2000].into(), ..Default::default() };
    let put = runtime().spawn(async move { kv.put(put).await });
    wait_for(leader, "PacketLoss", "times in a row while others pass");
    put.abort();
}

#[test]
fn a_cpu_limit_that_stops_the_member_is_named() {
    let Some(group) = Cgroup::create("cpu", "throttled") else {
        return report_skipped_test("throttled", "no control group can be created; run as root");
    };
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("throttled", MISSING);
    };
    let member = &cluster.members[0];
    group.add(member);
    if !group.set(&[("cpu.cfs_quota_us", "2000"), ("cpu.max", "2000 100000")]) {
        return report_skipped_test("throttled", "the control group has no CPU controller");
    }
    let load = Load::start(&cluster.endpoints(), "load", 4);
    wait_for(member, "CpuThrottled", "the CPU limit has stopped this member in");
    assert!(group.set(&[("cpu.cfs_quota_us", "-1"), ("cpu.max", "max")]));
    load.finish();
    wait_for_end(member, "CpuThrottled");
    assert_never_warned(&cluster, "CpuThrottled");
}

#[test]
fn all_members_name_the_one_whose_clock_is_wrong() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("wrong_clock", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let clock = WallClock::of(&mut cluster.members[0], &shim(&dir), &dir);
    cluster.start_all();
    let odd = &cluster.members[0];
    clock.set(3600);
    wait_for(odd, "ClockDiffers", "the clock of this member is 3");
    wait_for(&cluster.members[1], "ClockDiffers", &format!("the clock of {} is 3", odd.name));
    clock.set(0);
    for member in &cluster.members {
        wait_for_end(member, "ClockDiffers");
    }
    assert_never_warned(&cluster, "ClockDiffers");
}

#[test]
fn a_log_that_nobody_reads_is_named() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--warning-apply-duration=1ns");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("blocked_log", MISSING);
    };
    let path = cluster.dir().join("pipe");
    let created = Command::new("mkfifo").arg(&path).status();
    assert!(created.expect("mkfifo is installed").success());
    let member = &mut cluster.members[0];
    member.set_flag("log-outputs", &format!("stderr,{}", path.display()));
    // For both directions, so that no side waits for the other to open it.
    let _open = File::options().read(true).write(true).open(&path).expect("the pipe exists");
    member.start();
    // The log has the key of each request, and these fill the pipe.
    let range = pb::RangeRequest { key: vec![b'k'; 60_000].into(), ..Default::default() };
    let mut kv = client(&[member.endpoint()]);
    for _ in 0..3 {
        runtime().block_on(kv.range(range.clone())).expect("the member serves");
    }
    wait_for(member, "LogBlocked", "has accepted no line for");
    let mut pipe = File::open(&path).expect("the pipe exists");
    std::thread::spawn(move || std::io::copy(&mut pipe, &mut std::io::sink()));
    wait_for_end(member, "LogBlocked");
}

#[test]
fn leaked_watches_are_named_and_leave_room_for_probes() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("leaked_watches", MISSING);
    };
    let limited = "ulimit -n 256 && exec \"$0\" \"$@\"";
    cluster.members[0].launcher = ["sh", "-c", limited].map(str::to_owned).to_vec();
    cluster.start_all();
    let member = &cluster.members[0];
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let mut oldest = runtime().block_on(watch(channel(member), create.clone())).expect("a watch");
    // Like etcd's client, each opens its watch again when the connection ends.
    let leaks = tokio::runtime::Runtime::new().expect("a runtime can be created");
    let endpoint = Endpoint::from_shared(member.client_url.clone()).expect("a valid URL");
    for _ in 0..300 {
        let create = create.clone();
        let endpoint = endpoint.clone();
        leaks.spawn(async move {
            let channel = endpoint.connect_lazy();
            loop {
                if let Ok(mut responses) = watch(channel.clone(), create.clone()).await {
                    while let Ok(Some(_)) = responses.message().await {}
                }
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        });
    }

    wait_for(member, "FilesUsedUp", "128 connections that a limit of 256 open files");
    let mut explain = Command::new(quorate());
    explain.args(["explain", &format!("--endpoints={}", member.client_url)]);
    eventually("an answer for `quorate explain`", PATIENCE, || {
        let output = explain.output().expect("the program starts");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if text.contains("that a limit of 256 open files") { Ok(()) } else { Err(text) }
    });
    member.etcdctl().ok(&["put", "k", "v"]);
    let response = runtime().block_on(oldest.message()).expect("an old watch stays open");
    assert_eq!(response.map(|response| response.events.len()), Some(1));
    drop(leaks);
    wait_for_end(member, "FilesUsedUp");
    assert!(!member.log_text().contains("Too many open files"));
}
