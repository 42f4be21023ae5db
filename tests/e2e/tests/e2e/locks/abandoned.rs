//! Waits that end without the lock: the lease expires, the client gives up, or the member stops.

use std::time::Duration;

use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};
use tonic::Code;

use super::crowd::lock_bytes;
use super::{Client, MISSING, TIMEOUT, unknown};

#[test]
fn a_waiter_that_loses_its_key_fails_at_once() {
    // The short election timeout allows a TTL of one second.
    let spec =
        Spec::of(Kind::Quorate, 1).flag("--heartbeat-interval=50").flag("--election-timeout=500");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("locks_expired", MISSING);
    };
    let client = Client::of(&cluster.members[0]);
    client.grant_all(1..=5);
    client.lock("l", 1).ok();
    let deleted = client.queued("l", || client.lock("l", 2));
    let revoked = client.queued("l", || client.campaign("l", 3, "v"));
    let last = client.queued("l", || client.lock("l", 4));
    client.unlock("l/2").ok();
    assert_eq!(deleted.error(), unknown("mutex: session is expired"));
    client.revoke(3).ok();
    assert_eq!(revoked.error(), unknown("election: session is expired"));
    // On a busy machine the lease can expire before the call has arrived.
    eventually("the expiry of a waiter", TIMEOUT, || {
        let lease = client.grant(0, 1).ok().id;
        match client.campaign("l", lease, "v").error() {
            error if error == unknown("election: session is expired") => Ok(()),
            error => Err(format!("{error:?}")),
        }
    });
    assert!(!last.has_ended());
    client.unlock("l/1").ok();
    assert_eq!(last.ok().key, "l/4");
}

/// Mayastor abandons a call by a timeout, locks again with the same lease at once, and unlocks after it
/// has revoked the lease.
#[test]
fn an_abandoned_call_deletes_its_key_unless_another_call_uses_it() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("locks_abandoned", MISSING);
    };
    let clients: Vec<Client> = cluster.members.iter().map(Client::of).collect();
    let client = &clients[0];
    let wait_until_idle = |member: usize| {
        eventually("the end of all calls", TIMEOUT, || {
            let bytes = lock_bytes(&cluster.members[member]);
            (bytes == 0).then_some(()).ok_or(format!("{bytes} bytes"))
        });
    };
    client.grant_all(1..=3);
    client.lock("l", 1).ok();

    // A deadline, a reset and a closed connection.
    let (code, _) = client.within(Duration::from_millis(100)).lock("l", 2).error();
    assert!(matches!(code, Code::DeadlineExceeded | Code::Cancelled));
    wait_until_idle(0);
    client.wait_for_keys("l/", 1);
    drop(client.queued("l", || client.campaign("l", 2, "v")));
    client.wait_for_keys("l/", 1);
    drop(client.queued("l", || Client::of(&cluster.members[1]).lock("l", 2)));
    client.wait_for_keys("l/", 1);

    // The newer call arrives at another member before the older one ends.
    let older = client.queued("l", || client.lock("l", 2));
    let newer = clients[1].lock("l", 2);
    eventually("the write of the newer call", TIMEOUT, || {
        let kv = &client.keys("l/")[1];
        (kv.version == 2).then_some(()).ok_or(format!("{kv:?}"))
    });
    drop(older);
    wait_until_idle(0);
    assert_eq!(client.keys("l/").len(), 2);
    client.unlock("l/1").ok();
    assert_eq!(newer.ok().key, "l/2");
    client.unlock("l/2").ok();

    // The newer call is abandoned, and its member has no knowledge of the older one.
    client.lock("l", 1).ok();
    let older = client.queued("l", || client.lock("l", 2));
    let newer = clients[1].lock("l", 2);
    eventually("the write of the newer call", TIMEOUT, || {
        let kv = &client.keys("l/")[1];
        (kv.version == 2).then_some(()).ok_or(format!("{kv:?}"))
    });
    drop(newer);
    assert_eq!(older.error(), unknown("mutex: session is expired"));
    client.unlock("l/1").ok();

    // The lock is released at about the time at which the calls replace each other.
    for round in 0..24 {
        let first = &clients[round % 2];
        let second = &clients[round / 2 % 2];
        client.lock("l", 1).ok();
        let older = client.queued("l", || first.lock("l", 2));
        let early = (round / 4 % 2 == 0).then(|| clients[2].unlock("l/1"));
        drop(older);
        let newer = second.lock("l", 2);
        early.unwrap_or_else(|| clients[2].unlock("l/1")).ok();
        assert_eq!(newer.ok().key, "l/2", "round {round}");
        // The holder repeats its call, and abandons that.
        drop(first.lock("l", 2));
        wait_until_idle(0);
        wait_until_idle(1);
        assert_eq!(client.keys("l/").len(), 1, "round {round}");
        client.revoke(2).ok();
        client.unlock("l/2").ok();
        client.grant_all([2]);
    }

    // A member that stops deletes the keys of its waiters, but not those of holders.
    clients[2].lock("l", 1).ok();
    let waiter = client.queued("l", || clients[2].lock("l", 3));
    cluster.members[2].terminate();
    let stopped = (Code::Unavailable, "etcdserver: server stopped".to_owned());
    assert_eq!(waiter.error(), stopped);
    let keys = client.keys("l/");
    assert!(keys.len() == 1 && keys[0].key == "l/1", "{keys:?}");
}
