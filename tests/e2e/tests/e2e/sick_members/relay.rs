//! A member whose disk hangs relays the calls of clients that have no other endpoint.

use api::etcdserverpb::kv_client::KvClient;
use api::v3lockpb::lock_client::LockClient;
use api::v3lockpb::{LockRequest, UnlockRequest};
use serde_json::Value;
use testkit::pki::{Authority, Request};

use super::*;
use crate::api::wire::http1_with;

const RELAYS: &str = "this member relays the calls of its clients to a peer";

fn wait_for_relay(member: &Member) {
    eventually("the relay", TIMEOUT, || {
        let log = member.log_text();
        if log.contains(RELAYS) { Ok(()) } else { Err(log) }
    });
}

fn version_of(response: &pb::WatchResponse) -> Vec<(i64, Option<i64>)> {
    let versions = |event: &api::mvccpb::Event| {
        let version = event.kv.as_ref().expect("a pair").version;
        (version, event.prev_kv.as_ref().map(|prior| prior.version))
    };
    response.events.iter().map(versions).collect()
}

#[test]
fn a_hung_follower_serves_writes_reads_watches_leases_and_locks() {
    serves_while_its_disk_hangs(1);
}

#[test]
fn a_hung_leader_serves_writes_reads_watches_leases_and_locks() {
    serves_while_its_disk_hangs(0);
}

fn serves_while_its_disk_hangs(place: usize) {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("relay", MISSING);
    };
    let sick = &cluster.members[place];
    let healthy = &cluster.members[2];
    let lock = |member: &Member| {
        let request = LockRequest { name: "lock".into(), lease: grant(member, 300) };
        let mut locks = LockClient::new(channel(&member.endpoint()));
        runtime().spawn(async move { locks.lock(request).await })
    };
    let wait_for_keys = |wanted: usize| {
        eventually("the keys of the lock", TIMEOUT, || {
            let keys = sick.etcdctl().ok(&["get", "--prefix", "--keys-only", "lock/"]);
            if keys.matches("lock/").count() == wanted { Ok(()) } else { Err(keys) }
        });
    };
    let held = runtime().block_on(lock(healthy)).expect("no panic").expect("the lock is free");
    let first_waiter = lock(sick);
    wait_for_keys(2);
    let second_waiter = lock(healthy);
    wait_for_keys(3);
    let mut early = watch(sick);

    delays[place].set(HANGS);
    put(healthy, "watched").expect("the others are a quorum");
    // It waits at the sick member, and begins again at the peer.
    assert_eq!(count(sick, "watched", false).expect("a linearizable read"), 1);
    assert_eq!(version_of(&next(&mut early)), [(1, None)]);

    put(sick, "watched").expect("a write");
    assert_eq!(version_of(&next(&mut early)), [(2, Some(1))]);
    let mut late = watch(sick);
    put(sick, "watched").expect("a write");
    put(sick, "own").expect("a write");
    assert_eq!(count(sick, "own", true).expect("a serializable read"), 1);
    for events in [&mut early, &mut late] {
        assert_eq!(version_of(&next(events)), [(3, Some(2))]);
    }
    assert_eq!(renew(sick, grant(sick, 300)).expect("a renewal"), 300);
    let body = br#"{"key":"b3du"}"#;
    let json = http1_with(&sick.endpoint(), "POST", "/v3/kv/range", "Host: localhost", body);
    assert!(json.contains(r#""count":"1""#), "{json}");
    let revision = compact_all(sick);
    runtime().block_on(async {
        let mut go = as_go_client(sick).await;
        let mut chunks = go.exchange("/etcdserverpb.KV/RangeStream").await.expect("it opens");
        let range = pb::RangeRequest { key: "own".into(), ..Default::default() };
        chunks.send_last(&range).expect("it is open");
        let chunk = chunks.next::<pb::RangeStreamResponse>().await.expect("no error");
        assert_eq!(chunk.and_then(|chunk| chunk.range_response).expect("a chunk").kvs.len(), 1);

        // The cache of Kubernetes serves a consistent read only after this notification.
        let mut stream = go.exchange("/etcdserverpb.Watch/Watch").await.expect("it opens");
        stream.send(&create_watch(revision)).expect("it is open");
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        stream.send(&pb::WatchRequest { request_union: Some(progress) }).expect("it is open");
        stream.next::<pb::WatchResponse>().await.expect("it is created");
        let progress = tokio::time::timeout(TIMEOUT, stream.next::<pb::WatchResponse>()).await;
        let progress = progress.expect("in time").expect("no error").expect("a response");
        assert!(progress.header.expect("a header").revision >= revision);
    });
    let compacted = runtime().block_on(resume_watch(sick, 2));
    assert_eq!(compacted.compact_revision, revision);

    let unlock = UnlockRequest { key: held.into_inner().key };
    let mut locks = LockClient::new(channel(&sick.endpoint()));
    runtime().block_on(locks.unlock(unlock)).expect("it is released");
    let granted = runtime().block_on(async { tokio::time::timeout(TIMEOUT, first_waiter).await });
    granted.expect("it has kept its place").expect("no panic").expect("no error");
    assert!(!second_waiter.is_finished());

    // A health check must not report the member as healthy.
    assert!(!sick.etcdctl().run(&["endpoint", "health", "--command-timeout=1s"]).status.success());
    assert_probe(sick, "/readyz", 503, "DiskHangs");
    assert_eq!(grpc_health(sick), ServingStatus::Serving);

    delays[place].set(Duration::ZERO);
    wait_for_metric(sick, "quorate_withdrawn", 0.0);
    put(sick, "watched").expect("it has returned");
    for events in [&mut early, &mut late] {
        assert_eq!(version_of(&next(events)), [(4, Some(3))], "no event comes twice");
    }
}

#[test]
fn a_compaction_waits_until_the_watches_of_a_sick_voter_have_moved() {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("compaction_before_relay", MISSING);
    };
    let healthy = &cluster.members[0];
    let mut events = watch(&cluster.members[1]);
    let request = LockRequest { name: "lock".into(), lease: grant(healthy, 300) };
    delays[1].set(HANGS);
    // Its key is written, but this member cannot apply that.
    let mut locks = LockClient::new(channel(&cluster.members[1].endpoint()));
    let early_lock = runtime().spawn(async move { locks.lock(request).await });
    for key in ["watched", "other", "other"] {
        put(healthy, key).expect("the others are a quorum");
    }
    compact_all(healthy);
    assert_eq!(version_of(&next(&mut events)), [(1, None)]);
    runtime().block_on(early_lock).expect("no panic").expect("the lock is free");
    delays[1].set(Duration::ZERO);
}

#[test]
fn a_lock_that_has_moved_returns_when_its_peer_gets_sick() {
    let Some((cluster, delays)) = start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("lock_returns", MISSING);
    };
    let lock = |member: &Member| {
        let request = LockRequest { name: "lock".into(), lease: grant(member, 300) };
        let mut locks = LockClient::new(channel(&member.endpoint()));
        runtime().spawn(async move { locks.lock(request).await })
    };
    let [leader, first, other] = &cluster.members[..] else { panic!("three members") };
    let held = runtime().block_on(lock(other)).expect("no panic").expect("the lock is free");
    delays[1].set(HANGS);
    put(other, "k").expect("the others are a quorum");
    wait_for_relay(first);
    let waiter = lock(first);
    let started = r#"grpc_server_started_total{grpc_method="Lock",grpc_service="v3lockpb.Lock",grpc_type="unary"}"#;
    wait_for_metric(leader, started, 1.0);
    delays[1].set(Duration::ZERO);
    wait_for_metric(first, "quorate_withdrawn", 0.0);

    delays[0].set(HANGS);
    let unlock = UnlockRequest { key: held.into_inner().key };
    let mut locks = LockClient::new(channel(&other.endpoint()));
    runtime().block_on(locks.unlock(unlock)).expect("it is released");
    let granted = runtime().block_on(async { tokio::time::timeout(TIMEOUT, waiter).await });
    granted.expect("in time").expect("no panic").expect("no error");
    delays[0].set(Duration::ZERO);
}

#[test]
fn relayed_lists_wait_for_memory_and_slow_watchers_lose_nothing() {
    const LIMIT_BYTES: u64 = 64 << 20;
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("relay_memory", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let delay = SyncDelay::of(&mut cluster.members[2], ".wal", &dir);
    cluster.members[2].limit_memory(LIMIT_BYTES);
    cluster.start_all();
    let sick = &cluster.members[2];
    let mut kv = client(&cluster.endpoints()[..1]);
    for number in 0..4 {
        let key = format!("large/{number}").into();
        let put = pb::PutRequest { key, value: vec![0; 1 << 20].into(), ..Default::default() };
        runtime().block_on(kv.put(put)).expect("written");
    }
    delay.set(HANGS);
    put(&cluster.members[0], "k").expect("the others are a quorum");
    wait_for_relay(sick);
    let before = sick.peak_memory_bytes();
    let list = async |_| {
        let range = pb::RangeRequest {
            key: "large/".into(),
            range_end: "large0".into(),
            ..Default::default()
        };
        let mut connection = client::Connection::open(&sick.endpoint()).await?;
        let method = connection.method("/etcdserverpb.KV/Range")?;
        connection.call(method, client::framed(&range), false).await
    };
    let lists = runtime().block_on(futures::future::try_join_all((0..60).map(list)));
    assert!(lists.expect("all succeed").iter().all(|reply| reply.bytes > 4 << 20));
    let grown = sick.peak_memory_bytes() - before;
    assert!(grown < 2 * LIMIT_BYTES, "{grown} bytes");

    // Their queued events exceed the limit, so the member drops them and must fetch them again.
    const PUTS: i64 = 100;
    let mut watchers: Vec<_> = (0..4).map(|_| watch(sick)).collect();
    for _ in 0..PUTS {
        let put = pb::PutRequest {
            key: "watched".into(),
            value: vec![0; 100_000].into(),
            ..Default::default()
        };
        runtime().block_on(kv.put(put)).expect("written");
    }
    for events in &mut watchers {
        let mut versions = Vec::new();
        while versions.last() != Some(&PUTS) {
            versions.extend(version_of(&next(events)).into_iter().map(|(version, _)| version));
        }
        assert_eq!(versions, Vec::from_iter(1..=PUTS));
    }
    delay.set(Duration::ZERO);
}

/// The peer has dropped the token, because it was only used at the sick member.
#[test]
fn a_token_that_only_the_sick_member_knows_works_until_users_change() {
    let spec = Spec::of(Kind::Quorate, 3).flag("--bcrypt-cost=4");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("relay_with_token", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let delay = SyncDelay::of(&mut cluster.members[2], ".wal", &dir);
    for member in &mut cluster.members[..2] {
        member.set_flag("auth-token-ttl", "1");
    }
    cluster.start_all();
    move_leader(&cluster, 0);
    let sick = &cluster.members[2];
    let mut client = Client::connect(&sick.endpoint());
    client.add_users(&[]);
    client.enable_auth();
    let write = |caller| {
        let request = pb::PutRequest { key: "watched".into(), ..Default::default() };
        let mut kv = KvClient::new(client.channel.clone());
        runtime()
            .block_on(kv.put(client.by(caller, request)))
            .map(drop)
            .map_err(|error| error.code())
    };
    let watch = |caller| {
        let requests = futures::stream::iter([create_watch(0)]).chain(futures::stream::pending());
        let mut watches = WatchClient::new(client.channel.clone());
        runtime()
            .block_on(watches.watch(client.by(caller, requests)))
            .expect("it opens")
            .into_inner()
    };
    let mut events = watch(Caller::Root);
    assert!(!next(&mut events).canceled);
    let root = cluster.members[0].etcdctl().flag("--user", "root:root");
    delay.set(HANGS);
    root.ok(&["put", "k", "v"]);
    wait_for_relay(sick);

    assert_eq!(write(Caller::Root), Ok(()));
    assert_eq!(next(&mut events).events.len(), 1);
    assert_eq!(write(Caller::User), Err(Code::PermissionDenied));
    assert_eq!(write(Caller::WithoutLogin), Err(Code::InvalidArgument));
    assert!(next(&mut watch(Caller::User)).cancel_reason.contains("permission denied"));

    root.ok(&["user", "delete", "user"]);
    assert_eq!(write(Caller::User), Err(Code::Unauthenticated));
    assert!(next(&mut watch(Caller::User)).cancel_reason.contains("invalid auth token"));
    sick.etcdctl().flag("--user", "root:root").ok(&["put", "watched", "after a new login"]);
    assert_eq!(next(&mut events).events.len(), 1, "a watch outlasts its token");

    // The sick member will pass states in which this user does not exist, or may not read.
    root.ok(&["user", "add", "user:user"]);
    root.ok(&["role", "add", "reader"]);
    root.ok(&["role", "grant-permission", "reader", "read", "watched"]);
    root.ok(&["user", "grant-role", "user", "reader"]);
    let mut later = Client::connect(&sick.endpoint());
    let mut events = eventually("a watch within the time of a token", TIMEOUT, || {
        later.log_in();
        let requests = futures::stream::iter([create_watch(0)]).chain(futures::stream::pending());
        let mut watches = WatchClient::new(later.channel.clone());
        let opened = runtime().block_on(watches.watch(later.by(Caller::User, requests)));
        let mut events = opened.expect("it opens").into_inner();
        let created = next(&mut events);
        if created.canceled { Err(created.cancel_reason) } else { Ok(events) }
    });
    delay.set(Duration::ZERO);
    wait_for_metric(sick, "quorate_withdrawn", 0.0);
    root.ok(&["put", "watched", "after the recovery"]);
    assert_eq!(next(&mut events).events.len(), 1);
}

#[test]
fn the_peer_sees_the_certificate_and_gets_no_password_without_tls() {
    let spec = Spec::of(Kind::Quorate, 3).flag("--bcrypt-cost=4");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("relay_with_certificate", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let authority = Authority::new(&dir, "ca");
    let issue =
        |name| authority.issue(&Request { file: name, common_name: name, ..Request::default() });
    let mut flags = authority.mutual_tls_flags(&issue("member"));
    flags.retain(|flag| !flag.starts_with("--peer-"));
    crate::tls::secure(&mut cluster, true, &flags);
    let log_of = |member: &Member| dir.join(format!("{}.audit", member.name));
    let delay = SyncDelay::of(&mut cluster.members[2], ".wal", &dir);
    for member in &mut cluster.members {
        member.set_flag("audit-log-path", &log_of(member).display().to_string());
        member.spawn();
    }
    let [root_files, alice_files] = ["root", "alice"].map(issue);
    let etcdctl = |place: usize, files: &testkit::pki::Files| {
        let etcdctl = Etcdctl::new(&[cluster.members[place].endpoint()]).expect("it was found");
        etcdctl
            .flag("--cacert", authority.cert())
            .flag("--cert", files.cert())
            .flag("--key", files.key())
    };
    for place in 0..3 {
        eventually("the start", TIMEOUT, || {
            let output = etcdctl(place, &root_files).run(&["endpoint", "health"]);
            if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
        });
    }
    let root = etcdctl(0, &root_files);
    root.ok(&["user", "add", "root:secret"]);
    root.ok(&["user", "add", "alice", "--no-password"]);
    root.ok(&["role", "add", "writer"]);
    root.ok(&["role", "grant-permission", "writer", "write", "hers"]);
    root.ok(&["user", "grant-role", "alice", "writer"]);
    root.ok(&["auth", "enable"]);
    delay.set(HANGS);
    root.ok(&["put", "k", "v"]);
    wait_for_relay(&cluster.members[2]);

    let alice = etcdctl(2, &alice_files);
    alice.ok(&["put", "hers", "v"]);
    let denied = alice.run(&["put", "k", "v"]);
    assert!(String::from_utf8_lossy(&denied.stderr).contains("permission denied"), "{denied:?}");
    let line = eventually("the line of the write", TIMEOUT, || {
        let logs =
            cluster.members[..2].iter().flat_map(|member| std::fs::read_to_string(log_of(member)));
        let logs: String = logs.collect();
        let lines = logs.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let mut puts = lines.filter(|line| line["method"] == "Put" && line["result"] == "OK");
        puts.find(|line| line.to_string().contains("hers")).ok_or_else(|| logs.clone())
    });
    assert_eq!((&line["user"], &line["certificate"]), (&"alice".into(), &"alice".into()), "{line}");

    let login = etcdctl(2, &root_files).flag("--user", "root:secret").flag("--dial-timeout", "1s");
    assert!(!login.run(&["get", "k"]).status.success(), "the password has crossed a plain link");
    delay.set(Duration::ZERO);
}

/// Everyone can learn the IDs of the members, but not the numbers of their processes.
#[test]
fn only_a_member_gets_a_tunnel_and_only_a_tunnel_can_name_a_user() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 2).flag("--bcrypt-cost=4")) else {
        return report_skipped_test("relay_for_members", MISSING);
    };
    let member = &cluster.members[0];
    let status = cluster.members[1].etcdctl().json(&["endpoint", "status"]);
    let from = &status[0]["Status"]["header"]["member_id"];
    let request = format!(r#"{{"from":{from},"process":1,"client":{{}}}}"#);
    let hex: String = request.bytes().map(|byte| format!("{byte:02x}")).collect();
    let headers = format!("Host: peer\r\nUpgrade: quorate-tunnel\r\nX-Quorate-Tunnel: {hex}");
    let peer_port = member.peer_url.trim_start_matches("http://");
    let response = http1_with(peer_port, "GET", "/quorate/tunnel", &headers, b"");
    assert!(response.contains("503") && response.contains("does not confirm"), "{response}");

    let mut client = Client::connect(&member.endpoint());
    client.add_users(&[]);
    client.enable_auth();
    let mut request = tonic::Request::new(pb::PutRequest { key: "k".into(), ..Default::default() });
    let root = "*:cm9vdA==".parse().expect("ASCII");
    request.metadata_mut().insert("quorate-relayed-user", root);
    let denied = runtime().block_on(KvClient::new(client.channel.clone()).put(request));
    assert_eq!(denied.expect_err("it has no token").message(), api::Error::UserEmpty.text());
}
