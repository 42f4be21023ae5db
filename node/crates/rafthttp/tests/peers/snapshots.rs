//! Snapshots between members.

use std::io::{Read as _, Write as _};
use std::sync::atomic::{AtomicUsize, Ordering};

use prost::Message as _;
use raftpb::{MemberId, Message, MessageType as Type, Snapshot, SnapshotMetadata};

use crate::support::*;

fn snapshot_message(from: MemberId, to: MemberId, index: u64) -> Message {
    Message {
        snapshot: Some(Snapshot {
            data: vec![1, 2, 3].into(),
            metadata: Some(SnapshotMetadata { index, term: 1, ..SnapshotMetadata::default() }),
        }),
        ..message(Type::MsgSnap, from, to)
    }
}

fn send(from: &Member, to: MemberId, total: u64, end: End) {
    let message = snapshot_message(from.id, to, 77);
    let source = Pattern { at: 0, total, end };
    from.transport.send_snapshot(message, Box::new(source));
}

fn report(member: &Member) -> Vec<(MemberId, bool)> {
    eventually("the result of the snapshot is reported", || !member.record.reports().is_empty());
    member.record.reports()
}

#[test]
fn promise_08_a_database_is_saved_then_stepped_then_acknowledged() {
    const TOTAL: u64 = 50 << 20;
    let (a, b) = pair();
    send(&a, b.id, TOTAL, End::Whole);
    assert_eq!(report(&a), [(b.id, true)]);
    assert_eq!(*b.record.events.lock(), ["receiving", "saved", "stepped"]);
    let databases = b.record.databases.lock();
    assert_eq!((databases.len(), databases[0].index), (1, 77));
    assert_eq!(databases[0].bytes.len() as u64, TOTAL);
    let wrong = (0..TOTAL).find(|at| databases[0].bytes[*at as usize] != pattern_byte(*at));
    assert_eq!(wrong, None);
    let stepped = b.record.messages.lock();
    assert_eq!(*stepped, [snapshot_message(a.id, b.id, 77)]);
    let sent = &a.transport.peers()[0].stats.snapshot_sent;
    assert_eq!((sent.successes, sent.failures, sent.in_flight), (1, 0, 0));
    let received = &b.transport.peers()[0].stats.snapshot_received;
    assert_eq!((received.successes, received.failures), (1, 0));
}

#[test]
fn an_incomplete_database_is_rejected() {
    let (a, b) = pair();
    send(&a, b.id, 1 << 20, End::Fails);
    assert_eq!(report(&a), [(b.id, false)]);
    eventually("b has discarded the database", || {
        *b.record.events.lock() == ["receiving", "discarded"]
    });
    assert!(b.record.databases.lock().is_empty());
    eventually("b is reported as unreachable", || {
        a.record.unreachable.load(Ordering::Relaxed) == 1
    });
}

#[test]
fn a_failed_save_is_reported() {
    let (a, b) = pair();
    b.record.fail_saving.store(true, Ordering::Relaxed);
    send(&a, b.id, 1 << 20, End::Whole);
    assert_eq!(report(&a), [(b.id, false)]);
    eventually("b has discarded the database", || {
        *b.record.events.lock() == ["receiving", "discarded"]
    });
}

#[test]
fn a_snapshot_that_raft_rejects_is_not_acknowledged() {
    let (a, b) = pair();
    b.record.refuse.store(true, Ordering::Relaxed);
    send(&a, b.id, 1 << 10, End::Whole);
    assert_eq!(report(&a), [(b.id, false)]);
}

/// Otherwise the database would wait for the decision of raft, which never received the message, and
/// would block all later snapshots of the same index.
#[test]
fn a_saved_database_is_stepped_although_the_sender_has_disconnected() {
    let (a, b) = pair();
    b.record.hold_saving.store(true, Ordering::Relaxed);
    let message = snapshot_message(a.id, b.id, 77).encode_to_vec();
    let body = [&(message.len() as u64).to_be_bytes()[..], &message, b"data"].concat();
    let head = format!(
        "POST /raft/snapshot HTTP/1.1\r\nHost: x\r\nX-Server-From: 1\r\nX-Server-Version: 3.7.3\r\n\
         X-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c1\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut tcp = std::net::TcpStream::connect(b.address).unwrap();
    tcp.write_all(&[head.as_bytes(), &body].concat()).unwrap();
    eventually("the database is complete", || b.record.events.lock().contains(&"saving"));
    // The listener closes its side as soon as it has noticed the disconnect.
    tcp.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(tcp.read(&mut [0; 1]).unwrap(), 0);
    b.record.hold_saving.store(false, Ordering::Relaxed);
    eventually("the snapshot is passed to raft", || {
        *b.record.events.lock() == ["receiving", "saving", "saved", "stepped"]
    });
}

#[test]
fn a_stalled_transfer_is_aborted() {
    let stall = |config: &mut rafthttp::Config| {
        config.timeouts.snapshot_stall = std::time::Duration::from_millis(200);
    };
    let a = Member::start_with(1, stall);
    let b = Member::start(2);
    a.add_peer(&b);
    b.add_peer(&a);
    send(&a, b.id, 1 << 20, End::Hangs);
    assert_eq!(report(&a), [(b.id, false)]);
    assert!(a.record.snapshots_stuck.load(Ordering::Relaxed) > 0);
    eventually("b has discarded the database", || b.record.events.lock().contains(&"discarded"));
}

#[test]
fn a_snapshot_whose_packets_are_lost_is_reported_as_stuck_and_can_still_arrive() {
    let a = Member::start_with(1, |config| {
        config.timeouts.snapshot_stall = std::time::Duration::from_millis(1500);
        config.retransmissions = |_| Some(5);
        config.silence = |_| Some(std::time::Duration::from_millis(600));
    });
    let b = Member::start(2);
    a.add_peer(&b);
    b.add_peer(&a);
    b.record.hold_saving.store(true, Ordering::Relaxed);
    send(&a, b.id, 1 << 10, End::Whole);
    eventually("it is stuck", || a.record.snapshots_stuck.load(Ordering::Relaxed) > 0);
    b.record.hold_saving.store(false, Ordering::Relaxed);
    assert_eq!(report(&a), [(b.id, true)]);
}

#[test]
fn a_transfer_ends_when_its_connection_has_been_silent_for_15_seconds() {
    let a = Member::start_with(1, |config| {
        config.silence = |_| Some(std::time::Duration::from_secs(15));
    });
    let b = Member::start(2);
    a.add_peer(&b);
    b.add_peer(&a);
    b.record.hold_saving.store(true, Ordering::Relaxed);
    send(&a, b.id, 1 << 10, End::Whole);
    assert_eq!(report(&a), [(b.id, false)]);
    b.record.hold_saving.store(false, Ordering::Relaxed);
}

#[test]
fn a_snapshot_that_waits_for_its_receiver_is_not_stuck() {
    static CHECKS: AtomicUsize = AtomicUsize::new(0);
    let a = Member::start_with(1, |config| {
        config.timeouts.snapshot_stall = std::time::Duration::from_millis(1500);
        config.retransmissions = |_| {
            CHECKS.fetch_add(1, Ordering::Relaxed);
            Some(1)
        };
    });
    let b = Member::start(2);
    a.add_peer(&b);
    b.add_peer(&a);
    b.record.hold_saving.store(true, Ordering::Relaxed);
    send(&a, b.id, 1 << 10, End::Whole);
    eventually("it stands still", || CHECKS.load(Ordering::Relaxed) > 1);
    b.record.hold_saving.store(false, Ordering::Relaxed);
    assert_eq!(report(&a), [(b.id, true)]);
    assert_eq!(a.record.snapshots_stuck.load(Ordering::Relaxed), 0);
}

#[test]
fn a_transfer_ends_with_its_term_and_is_not_reported() {
    let (a, b) = pair();
    a.transport.set_term(1);
    send(&a, b.id, 1 << 20, End::Hangs);
    eventually("b receives the database", || b.record.events.lock().contains(&"receiving"));
    a.transport.set_term(2);
    eventually("b has discarded the database", || b.record.events.lock().contains(&"discarded"));
    let next = Message { term: 2, ..snapshot_message(a.id, b.id, 77) };
    a.transport.send_snapshot(next, Box::new(Pattern { at: 0, total: 10, end: End::Whole }));
    assert_eq!(report(&a), [(b.id, true)]);
}

#[test]
fn a_transfer_that_has_ended_does_not_send_what_is_buffered() {
    let a = Member::start(1);
    let listener = listen();
    let url = format!("http://{}", listener.local_addr().unwrap());
    a.transport.add_peer(MemberId(2), &[url]).unwrap();
    send(&a, MemberId(2), 1 << 30, End::Whole);
    let mut connections = listener.incoming().map(Result::unwrap);
    let transfer = connections.find(|mut tcp| {
        let mut line = [0; 19];
        tcp.read_exact(&mut line).is_ok() && &line == b"POST /raft/snapshot"
    });
    let transfer = transfer.unwrap();
    a.transport.set_term(2);
    eventually("the connection is reset", || transfer.take_error().unwrap().is_some());
}

#[test]
fn every_snapshot_is_reported_exactly_once() {
    let (a, b) = pair();
    // To an unknown member.
    send(&a, MemberId(99), 10, End::Whole);
    assert_eq!(a.record.reports(), [(MemberId(99), false)]);
    // Without its database.
    a.transport.send(vec![snapshot_message(a.id, b.id, 1)]);
    assert_eq!(a.record.reports()[1..], [(b.id, false)]);
    // To a disconnected peer.
    a.transport.pause(b.id);
    send(&a, b.id, 10, End::Whole);
    a.transport.resume(b.id);
    assert_eq!(a.record.reports()[2..], [(b.id, false)]);
    // To a peer that is removed during the transfer.
    send(&a, b.id, 1 << 20, End::Hangs);
    eventually("the transfer has started", || b.record.events.lock().contains(&"receiving"));
    a.transport.remove_peer(b.id);
    eventually("reported", || a.record.reports().len() == 4);
    // While the transport is stopping.
    a.add_peer(&b);
    send(&a, b.id, 1 << 20, End::Hangs);
    a.transport.stop();
    eventually("reported", || a.record.reports().len() == 5);
    assert!(a.record.reports().iter().all(|report| !report.1));
    drop(b);
    assert_eq!(a.record.reports().len(), 5);
}

/// A peer that reads a whole snapshot and answers with this status. It closes all other
/// connections.
fn answers_snapshots_with(status: &'static str) -> std::net::TcpListener {
    const END_OF_CHUNKS: &[u8] = b"\r\n0\r\n\r\n";
    let listener = listen();
    let theirs = listener.try_clone().unwrap();
    std::thread::spawn(move || {
        while let Ok((mut tcp, _)) = theirs.accept() {
            std::thread::spawn(move || {
                let mut request = Vec::new();
                let mut piece = [0; 4096];
                while let Ok(count @ 1..) = tcp.read(&mut piece) {
                    request.extend_from_slice(&piece[..count]);
                    if !request.starts_with(b"POST /raft/snapshot") {
                        return;
                    }
                    if request.ends_with(END_OF_CHUNKS) {
                        let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
                        let _ = tcp.write_all(answer.as_bytes());
                    }
                }
            });
        }
    });
    listener
}

#[test]
fn promise_08_a_snapshot_is_received_with_204_and_with_no_other_success() {
    for (status, is_received) in [
        ("204 No Content\r\nX-Etcd-Cluster-ID: c1", true),
        ("204 No Content", false),
        ("200 OK\r\nX-Etcd-Cluster-ID: c1", false),
        ("202 Accepted\r\nX-Etcd-Cluster-ID: c1", false),
    ] {
        let a = Member::start(1);
        let listener = answers_snapshots_with(status);
        let url = format!("http://{}", listener.local_addr().unwrap());
        a.transport.add_peer(MemberId(2), &[url]).unwrap();
        send(&a, MemberId(2), 1 << 10, End::Whole);
        assert_eq!(report(&a), [(MemberId(2), is_received)], "{status}");
    }
}
