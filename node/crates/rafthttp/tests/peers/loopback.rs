//! Tests with two Quorate members.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rafthttp::{ClusterId, Error};
use raftpb::{MemberId, Message, MessageType as Type};

use crate::support::*;

#[test]
fn messages_use_the_streams_and_arrive_in_order() {
    let (a, b) = pair();
    let data = Bytes::from_static(b"value");
    for index in 1..=500 {
        let batch = vec![
            append(a.id, b.id, index, &data),
            Message { commit: index, ..message(Type::MsgHeartbeat, a.id, b.id) },
        ];
        a.transport.send(batch);
    }
    eventually("all arrived", || b.record.messages.lock().len() == 1000);
    let messages = b.record.messages.lock();
    let of = |kind: Type| messages.iter().filter(move |m| m.msg_type == kind as i32);
    let appended: Vec<u64> = of(Type::MsgApp).map(|m| m.entries[0].index).collect();
    assert_eq!(appended, (1..=500).collect::<Vec<_>>());
    let commits: Vec<u64> = of(Type::MsgHeartbeat).map(|m| m.commit).collect();
    assert_eq!(commits, (1..=500).collect::<Vec<_>>());
    assert_eq!(of(Type::MsgApp).last(), Some(&append(a.id, b.id, 500, &data)));
    assert_eq!(a.record.unreachable.load(Ordering::Relaxed), 0);
}

#[test]
fn without_streams_messages_are_sent_by_post() {
    let a = Member::start(1);
    let b = Member::start(2);
    // a is not a peer of b, so b never dials it.
    a.add_peer(&b);
    for _ in 0..10 {
        a.transport.send(vec![message(Type::MsgVote, a.id, b.id)]);
    }
    eventually("votes arrived", || b.record.received(Type::MsgVote) == 10);
    assert!(!a.streams_attached(b.id));
    eventually("the bytes of all messages are counted", || {
        a.transport.peers()[0].stats.sent_bytes == 80
    });
}

#[test]
fn a_remote_is_answered_by_post() {
    // The new member b has no membership yet; member a dials it.
    let a = Member::start(1);
    let b = Member::start(2);
    a.add_peer(&b);
    eventually("b has added a as a remote", || b.transport.peers().iter().any(|peer| peer.remote));
    b.transport.send(vec![message(Type::MsgVoteResp, b.id, a.id)]);
    eventually("a has the response", || a.record.received(Type::MsgVoteResp) == 1);
    assert_eq!(b.transport.active_since(a.id), None, "a remote is not a peer");
    // With the membership the remote becomes a peer and has streams.
    b.add_peer(&a);
    eventually("the streams are open", || a.streams_attached(b.id) && b.streams_attached(a.id));
    assert!(b.transport.peers().iter().all(|peer| !peer.remote));
}

#[test]
fn a_million_appends_arrive_in_order() {
    const COUNT: u64 = 1_000_000;
    const BATCH: u64 = 256;
    let (a, b) = pair();
    b.record.count_only.store(true, Ordering::Relaxed);
    let data = Bytes::from(vec![7; 100]);
    let before = cpu_time();
    let started = Instant::now();
    let mut next = 1;
    while next <= COUNT {
        let end = (next + BATCH).min(COUNT + 1);
        a.transport.send((next..end).map(|index| append(a.id, b.id, index, &data)).collect());
        next = end;
        // Not more in flight than the queue can store.
        eventually("the stream keeps up", || {
            next - b.record.last_index.load(Ordering::Relaxed) <= 4096 - BATCH
        });
    }
    eventually("the last one arrived", || b.record.entries.load(Ordering::Relaxed) == COUNT);
    assert_eq!(b.record.last_index.load(Ordering::Relaxed), COUNT);
    assert_eq!(a.record.unreachable.load(Ordering::Relaxed), 0);
    let cpu = cpu_time().saturating_sub(before);
    println!(
        "{COUNT} appends of one entry in {:?}; CPU of both ends and the test {} ns an entry",
        started.elapsed(),
        cpu.as_nanos() as u64 / COUNT
    );
}

/// User and system time of this process.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    Duration::from_millis(ticks * 10)
}

#[test]
fn promise_05_requests_after_idle_time_never_fail() {
    let (a, b) = pair();
    let peer_client = a.peer_client();
    let urls = [b.url()];
    for round in 0..2 {
        for request in 0..50 {
            let versions = a.runtime.block_on(peer_client.version(&urls)).unwrap();
            assert_eq!(versions.server, "3.7.3", "round {round}, request {request}");
            // Also a request that may reuse an idle connection.
            assert_eq!(a.runtime.block_on(peer_client.lease_renew(&b.url(), 5, None)), Ok(60));
        }
        // The idle time is what is tested: three read timeouts of the listener.
        std::thread::sleep(quick().read * 3);
    }
    assert!(a.streams_attached(b.id), "the streams are still open");
}

#[test]
fn promise_05_a_listener_closes_idle_connections_and_no_others() {
    use std::io::{Read, Write};
    let (a, b) = pair();
    let mut idle = std::net::TcpStream::connect(b.address).unwrap();
    let mut slow = std::net::TcpStream::connect(b.address).unwrap();
    slow.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\n").unwrap();
    let mut kept = std::net::TcpStream::connect(b.address).unwrap();
    kept.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let started = Instant::now();
    for tcp in [&mut idle, &mut slow, &mut kept] {
        tcp.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let mut rest = Vec::new();
        // Either the end of the stream or a reset is correct.
        let _ = tcp.read_to_end(&mut rest);
    }
    let took = started.elapsed();
    assert!(took < quick().read * 4, "closed after {took:?}");
    assert!(took > quick().read / 2, "closed after {took:?}");
    let since = a.transport.active_since(b.id).unwrap();
    assert!(since < started, "the streams are still open");
}

#[test]
fn a_restarted_peer_is_active_again() {
    let (a, b) = pair();
    let first = a.transport.active_since(b.id).unwrap();
    let address = b.address;
    let id = b.id;
    drop(b);
    eventually("the peer is inactive", || a.transport.active_since(id).is_none());
    let view = &a.transport.peers()[0];
    assert!(view.stats.disconnected >= 1);
    let listener = std::net::TcpListener::bind(address).unwrap();
    let b = Member::start_on(listener, id, CLUSTER, |_| {});
    b.add_peer(&a);
    eventually("the streams are open again", || {
        a.streams_attached(b.id)
            && b.streams_attached(a.id)
            && a.transport.active_since(id).is_some()
    });
    assert!(a.transport.active_since(id).unwrap() > first);
    a.transport.send(vec![append(a.id, b.id, 1, &Bytes::new())]);
    eventually("a message arrives", || b.record.received(Type::MsgApp) == 1);
}

#[test]
fn a_failure_at_the_old_address_does_not_affect_the_streams_at_the_new_one() {
    use std::io::Read;
    let a = Member::start(1);
    let b = Member::start(2);
    // A listener at the old address accepts connections and never responds.
    let old = listen();
    let old_url = format!("http://{}", old.local_addr().unwrap());
    a.transport.add_peer(b.id, &[old_url]).unwrap();
    a.transport.send(vec![message(Type::MsgVote, a.id, b.id)]);
    let mut streams = Vec::new();
    let post = loop {
        let (mut tcp, _) = old.accept().unwrap();
        let mut method = [0; 4];
        tcp.read_exact(&mut method).unwrap();
        if &method == b"POST" {
            break tcp;
        }
        streams.push(tcp);
    };
    a.transport.update_peer(b.id, &[b.url()]).unwrap();
    b.add_peer(&a);
    eventually("the streams are open at the new address", || {
        a.streams_attached(b.id) && b.streams_attached(a.id)
    });
    let since = a.transport.active_since(b.id);
    assert!(since.is_some());
    assert_eq!(a.record.unreachable.load(Ordering::Relaxed), 0);
    drop(post);
    eventually("the POST to the old address has failed", || {
        a.record.unreachable.load(Ordering::Relaxed) > 0
    });
    assert_eq!(a.transport.active_since(b.id), since);
}

/// The strict reconfiguration check would otherwise count a voter that has just restarted as healthy.
#[test]
fn a_restart_is_an_interruption_even_if_the_peer_connects_before_its_old_streams_break() {
    use std::io::{BufRead, BufReader, Write};
    // No timeout ends a stream or a dial.
    let a = Member::start_with(1, |config| config.timeouts.read = Duration::from_secs(600));
    let b = Member::start(2);
    // The listener stands for b before its restart.
    let old = listen();
    let old_url = format!("http://{}", old.local_addr().unwrap());
    a.transport.add_peer(b.id, &[old_url]).unwrap();
    let mut streams = Vec::new();
    while streams.len() < 2 {
        let (mut tcp, _) = old.accept().unwrap();
        let lines = BufReader::new(&tcp).lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        if head[0].starts_with("GET /raft/stream/") {
            tcp.write_all(
                b"HTTP/1.1 200 OK\r\nX-Etcd-Cluster-ID: c1\r\nTransfer-Encoding: chunked\r\n\r\n",
            )
            .unwrap();
            streams.push(tcp);
        }
    }
    eventually("the peer is active", || a.transport.active_since(b.id).is_some());
    let restart = Instant::now();
    b.add_peer(&a);
    eventually("the new process has connected", || a.streams_attached(b.id));
    drop(streams);
    eventually("the time before the restart does not count", || {
        let since = a.transport.active_since(b.id);
        since.is_none_or(|since| since > restart)
    });
}

#[test]
fn a_hanging_peer_becomes_inactive() {
    let (a, b) = pair();
    // b's runtime is blocked: its connections stay open, but nothing arrives.
    let (wake, sleep) = std::sync::mpsc::channel::<()>();
    b.runtime.spawn(async move {
        let _ = sleep.recv();
    });
    eventually("the peer is inactive", || a.transport.active_since(b.id).is_none());
    wake.send(()).unwrap();
    eventually("the peer is active again", || a.transport.active_since(b.id).is_some());
}

#[test]
fn the_end_of_a_stream_that_has_carried_appends_is_reported_although_none_is_queued() {
    let (a, b) = pair();
    a.transport.send(vec![append(a.id, b.id, 1, &Bytes::from_static(b"value"))]);
    eventually("the append has arrived", || b.record.received(Type::MsgApp) == 1);
    b.transport.remove_peer(a.id);
    eventually("the end is reported", || a.record.streams_ended.load(Ordering::Relaxed) > 0);
    assert_eq!(a.record.unreachable.load(Ordering::Relaxed), 0, "no loss is certain");
}

#[test]
fn a_paused_peer_exchanges_no_messages() {
    let (a, b) = pair();
    a.transport.pause(b.id);
    a.transport.send(vec![message(Type::MsgVote, a.id, b.id)]);
    b.transport.send(vec![message(Type::MsgVoteResp, b.id, a.id)]);
    eventually("b's message was sent", || b.transport.peers()[0].stats.sent_bytes > 0);
    a.transport.resume(b.id);
    a.transport.send(vec![message(Type::MsgHeartbeat, a.id, b.id)]);
    b.transport.send(vec![message(Type::MsgHeartbeatResp, b.id, a.id)]);
    eventually("later messages arrived", || {
        b.record.received(Type::MsgHeartbeat) == 1 && a.record.received(Type::MsgHeartbeatResp) == 1
    });
    assert_eq!(b.record.received(Type::MsgVote), 0);
    assert_eq!(a.record.unreachable.load(Ordering::Relaxed), 0, "the loss is not reported");
}

#[test]
fn a_url_that_fails_is_replaced_by_the_next() {
    let a = Member::start(1);
    let b = Member::start(2);
    let unreachable = listen().local_addr().unwrap();
    let urls = [format!("http://{unreachable}"), b.url()];
    a.transport.add_peer(b.id, &urls).unwrap();
    b.add_peer(&a);
    eventually("the streams are open", || a.streams_attached(b.id) && b.streams_attached(a.id));
    a.transport.update_peer(b.id, &[b.url()]).unwrap();
    assert!(a.transport.update_peer(b.id, &["ftp://x:1".to_owned()]).is_err());
    assert!(a.streams_attached(b.id));
}

#[test]
fn a_removed_member_is_informed() {
    let (a, b) = pair();
    b.record.removed.lock().push(a.id);
    b.transport.remove_peer(a.id);
    eventually("a was informed by its stream", || {
        a.record.removal_reports.load(Ordering::Relaxed) > 0
    });
    a.record.removal_reports.store(0, Ordering::Relaxed);
    // By POST as well, since the streams to b have ended.
    a.transport.send(vec![message(Type::MsgVote, a.id, b.id)]);
    eventually("the peer is reported as unreachable", || {
        a.record.unreachable.load(Ordering::Relaxed) > 0
    });
    assert_eq!(b.record.received(Type::MsgVote), 0);
    assert!(b.transport.peers().is_empty(), "b does not add it as a remote");
}

#[test]
fn removed_peers_get_no_more_messages() {
    let (a, b) = pair();
    a.transport.remove_peer(b.id);
    a.transport.send(vec![message(Type::MsgVote, a.id, b.id)]);
    assert_eq!(a.transport.active_since(b.id), None);
    b.transport.remove_peer(a.id);
    eventually("there is no peer", || {
        a.transport.peers().iter().all(|p| p.remote) && b.transport.peers().iter().all(|p| p.remote)
    });
    assert_eq!(b.record.received(Type::MsgVote), 0);
}

#[test]
fn probes_measure_round_trip_time_and_clock() {
    let (a, b) = pair();
    eventually("a probe has succeeded", || {
        let probe = &a.transport.peers()[0].probe;
        probe.rtt.is_some()
    });
    let view = &a.transport.peers()[0];
    assert!(view.probe.rtt.unwrap() < Duration::from_secs(1));
    assert!(view.probe.clock_drift_ms.unwrap().abs() < 1000);
    assert!(view.stats.rtt.count() >= 1);
    let id = b.id;
    drop(b);
    eventually("a probe has failed", || {
        let peers = a.transport.peers();
        peers.iter().any(|p| p.id == id && p.probe.failure.is_some())
    });
}

#[test]
fn promise_12_every_request_to_a_peer_returns_its_result_or_the_exact_reason() {
    let a = Member::start(1);
    let b = Member::start(2);
    let peer_client = a.peer_client();
    let url = b.url();
    assert!(a.runtime.block_on(peer_client.promote(&url, MemberId(7), Some("secret"))).is_ok());
    let (members, cluster) = a.runtime.block_on(peer_client.members(&url)).unwrap();
    assert_eq!(cluster, CLUSTER);
    assert!(members.starts_with(b"[{\"id\":1,") && members.ends_with(b"]\n"));
    let hash = a.runtime.block_on(peer_client.hash_kv(&url, CLUSTER, 9)).unwrap();
    assert_eq!((hash.hash, hash.revision), (0xdead_beef, 100));
    assert_eq!((hash.compact_revision, hash.hash_revision), (-1, 9));
    assert_eq!(
        a.runtime.block_on(peer_client.downgrade_enabled(std::slice::from_ref(&url))),
        Ok(true)
    );
    let lease = a.runtime.block_on(peer_client.lease_time_to_live(&url, 5, true)).unwrap();
    assert_eq!((lease.id, lease.ttl, lease.granted_ttl), (5, 10, 60));
    assert_eq!(lease.keys, [Bytes::from_static(b"k")]);

    let status = |error: Result<(), Error>| match error {
        Err(Error::Status { status, body, .. }) => (status, body),
        other => panic!("{other:?}"),
    };
    let promote = |id, token| {
        let result = a.runtime.block_on(peer_client.promote(&url, MemberId(id), token));
        status(result.map(|_| ()))
    };
    assert_eq!(promote(7, None).0, 500);
    assert_eq!(promote(8, None), (412, "etcdserver: can only promote a learner member".to_owned()));
    assert_eq!(promote(9, None).0, 404);
    let membership = |cluster, request| {
        let request = Bytes::from_static(request);
        a.runtime.block_on(peer_client.membership(&url, cluster, request))
    };
    assert_eq!(membership(CLUSTER, b"{}").unwrap(), "{\"code\":0}");
    assert_eq!(status(membership(CLUSTER, b"[").map(|_| ())).0, 400);
    let other = rafthttp::ClusterId(CLUSTER.0 + 1);
    assert_eq!(status(membership(other, b"{}").map(|_| ())).0, 412);
    let result = a.runtime.block_on(peer_client.lease_renew(&url, 6, None));
    assert_eq!(status(result.map(|_| ())), (404, "lease not found".to_owned()));
    let result = a.runtime.block_on(peer_client.hash_kv(&url, CLUSTER, 101));
    let future = "mvcc: required revision is a future revision".to_owned();
    assert_eq!(status(result.map(|_| ())), (400, future));
    let result = a.runtime.block_on(peer_client.hash_kv(&url, ClusterId(7), 1));
    assert_eq!(status(result.map(|_| ())), (412, "cluster ID mismatch".to_owned()));

    let unreachable = format!("http://{}", listen().local_addr().unwrap());
    let error =
        a.runtime.block_on(peer_client.version(std::slice::from_ref(&unreachable))).unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains(&unreachable)
            && text.contains("refused")
            && text.contains("--listen-peer-urls"),
        "{text}"
    );
    let silent = listen();
    let silent_url = format!("http://{}", silent.local_addr().unwrap());
    let short_timeout = peer_client.within(Duration::from_millis(50));
    let error = a.runtime.block_on(short_timeout.members(&silent_url)).unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
    assert!(matches!(a.runtime.block_on(peer_client.version(&[])), Err(Error::NoUrl { .. })));
    // The first URL that answers is enough.
    assert!(a.runtime.block_on(peer_client.version(&[unreachable, b.url()])).is_ok());
}
