//! Locks in a mixed cluster, across a change of the raft leader, and on a member that falls behind.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use testkit::{Cluster, Kind, Member, Process, Spec, eventually, metric, report_skipped_test};
use tonic::Code;

use super::compared::{next, observe};
use super::crowd::lock_bytes;
use super::{Client, LONG, MISSING, TIMEOUT, text, unknown};
use crate::leases::move_leader;
use crate::membership::id_of;
use crate::permissions::network::Network;

/// What the clients of one lock share.
#[derive(Default)]
struct Contest {
    is_over: AtomicBool,
    holders: AtomicUsize,
    overlaps: AtomicUsize,
    /// The turns that each member has granted.
    turns: [AtomicUsize; 3],
    leases: AtomicI64,
}

#[test]
fn a_lock_has_one_holder_in_a_mixed_cluster_whose_leader_is_killed() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Quorate], flags: Vec::new() };
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("locks_mixed", MISSING);
    };
    let clients: Vec<Client> = cluster.members.iter().map(Client::of).collect();
    let client = &clients[0];
    client.grant_all(1..=2);
    with_etcdctl(&cluster.members[0], client);

    move_leader(&cluster, 2);
    client.lock("kept", 1).ok();
    let waiter = client.queued("kept", || client.campaign("kept", 2, "second"));
    let mut observer = observe(client, "kept").ok();
    next(&mut observer).expect("the first leader");
    let contest = Contest::default();
    std::thread::scope(|scope| {
        // Also if an assertion fails, since the scope waits for its threads.
        struct End<'a>(&'a Contest);
        impl Drop for End<'_> {
            fn drop(&mut self) {
                self.0.is_over.store(true, SeqCst);
            }
        }
        let _end = End(&contest);
        for number in 0..6 {
            let contest = &contest;
            let clients = &clients;
            scope.spawn(move || contest.take_turns(clients, number % 3, number < 3));
        }
        contest.wait_for_turns(&[0, 1, 2]);
        cluster.members[2].kill();
        contest.wait_for_turns(&[0, 1]);
    });
    assert_eq!(contest.overlaps.load(SeqCst), 0);

    assert!(!waiter.has_ended());
    client.unlock("kept/1").ok();
    waiter.ok();
    let second = next(&mut observer).expect("the stream continues");
    assert_eq!(second.and_then(|response| response.kv).expect("a leader").value, "second");
}

/// etcd takes a key over without writing it, so the first member cannot see that the key is in use.
#[test]
fn an_abandoned_call_does_not_delete_the_key_of_its_repetition_at_etcd() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Etcd], flags: Vec::new() };
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("locks_repeated", MISSING);
    };
    let mut network = Network::new();
    cluster.members.iter_mut().for_each(|member| network.attach(member));
    cluster.start_all();
    move_leader(&cluster, 1);
    let first = &cluster.members[0];
    let id = id_of(&cluster.etcdctl(), &first.peer_url);
    let quorate = Client::of(first);
    let etcd = Client::of(&cluster.members[1]);
    let wait_until_idle = || {
        eventually("the end of all calls", TIMEOUT, || {
            let bytes = lock_bytes(first);
            (bytes == 0).then_some(()).ok_or(format!("{bytes} bytes"))
        });
    };
    etcd.grant_all(1..=2);
    for name in ["lock", "election", "paused"] {
        etcd.lock(name, 1).ok();
    }

    // Without a repetition, the key is deleted.
    drop(quorate.queued("lock", || quorate.lock("lock", 2)));
    etcd.wait_for_keys("lock/", 1);

    // The member is cut off, and its client gives up. One repetition holds the lock when the member
    // returns, and one still waits.
    let lock = quorate.queued("lock", || quorate.lock("lock", 2));
    let campaign = quorate.queued("election", || quorate.campaign("election", 2, "v"));
    network.cut_off(first, u64::from_str_radix(&id, 16).expect("an ID in hexadecimal"));
    drop((lock, campaign));
    let _campaign = etcd.campaign("election", 2, "v");
    etcd.unlock("lock/1").ok();
    etcd.lock("lock", 2).ok();
    // The cut outlasts the three seconds for which a member next to etcd tries to delete such a key.
    std::thread::sleep(Duration::from_secs(4));
    network.heal();
    wait_until_idle();
    assert_eq!((etcd.keys("lock/").len(), etcd.keys("election/").len()), (1, 2));

    // The member notices only late that its client has given up.
    wait_for_service(first);
    let lock = quorate.queued("paused", || quorate.lock("paused", 2));
    first.pause();
    drop(lock);
    etcd.unlock("paused/1").ok();
    etcd.lock("paused", 2).ok();
    first.resume();
    wait_until_idle();
    assert_eq!(etcd.keys("paused/").len(), 1);
}

fn wait_for_service(member: &Member) {
    eventually("the return of the member", TIMEOUT, || {
        Client::of(member).put("any").wait().map_err(|error| format!("{error:?}"))
    });
}

/// The mutex and the election of the Go client share a queue with the services.
fn with_etcdctl(member: &Member, client: &Client) {
    for command in [&["lock", "go"][..], &["elect", "go", "proposal"]] {
        client.lock("go", 1).ok();
        let mut etcdctl = Command::new(testkit::tool("etcdctl").expect("it has run before"));
        etcdctl.env("ETCDCTL_ENDPOINTS", member.endpoint());
        let mut etcdctl = Process::spawn(etcdctl.args(command).stdout(Stdio::piped()));
        client.wait_for_keys("go/", 2);
        let waiter = client.queued("go", || client.campaign("go", 2, "v"));
        let theirs = client.keys("go/").swap_remove(1);
        client.unlock("go/1").ok();
        let output = BufReader::new(etcdctl.stdout.as_mut().expect("a pipe"));
        let line = output.lines().next().and_then(Result::ok);
        assert_eq!(line, Some(text(&theirs.key)));
        assert!(!waiter.has_ended());
        client.revoke(theirs.lease).ok();
        waiter.ok();
        client.unlock("go/2").ok();
    }
}

impl Contest {
    /// Each attempt has a new lease, which is revoked at the first member. That member is not killed.
    fn take_turns(&self, clients: &[Client], member: usize, campaigns: bool) {
        let client = clients[member].within(Duration::from_secs(3));
        let survivor = clients[0].within(Duration::from_secs(1));
        while !self.is_over.load(SeqCst) {
            let lease = 100 + self.leases.fetch_add(1, SeqCst);
            if survivor.grant(lease, LONG).wait().is_err() {
                continue;
            }
            let result = if campaigns {
                client.campaign("l", lease, "v").wait().map(drop)
            } else {
                client.lock("l", lease).wait().map(drop)
            };
            if result.is_ok() {
                let others = self.holders.fetch_add(1, SeqCst);
                self.overlaps.fetch_add(others, SeqCst);
                // The work under the lock.
                let _ = survivor.put("work").wait();
                self.holders.fetch_sub(1, SeqCst);
                self.turns[member].fetch_add(1, SeqCst);
            }
            eventually("the revocation", TIMEOUT, || match survivor.revoke(lease).wait() {
                Ok(_) | Err((Code::NotFound, _)) => Ok(()),
                Err(error) => Err(format!("{error:?}")),
            });
        }
    }

    fn wait_for_turns(&self, members: &[usize]) {
        for member in members {
            let turns = || self.turns[*member].load(SeqCst);
            let goal = turns() + 4;
            eventually("turns at a member", TIMEOUT, || match turns() {
                turns if turns >= goal => Ok(()),
                turns => Err(format!("{turns} of {goal} at member {member}")),
            });
        }
    }
}

/// While a member is paused, its first waiter gets the lock and loses it again. The member learns the
/// first from the log, and the rest from a snapshot whose history is compacted.
#[test]
fn a_member_that_falls_behind_grants_the_lock_only_to_its_present_holder() {
    let spec =
        Spec::of(Kind::Quorate, 3).flag("--snapshot-count=10").flag("--snapshot-catchup-entries=5");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("locks_behind", MISSING);
    };
    let leader = cluster.leader();
    let paused = &cluster.members[(leader + 1) % 3];
    let client = Client::of(&cluster.members[leader]);
    let behind = Client::of(paused);
    client.grant_all(1..=4);
    client.lock("l", 1).ok();
    let expired = behind.queued("l", || behind.campaign("l", 2, "expired"));
    let holder = behind.queued("l", || behind.campaign("l", 3, "holder"));
    let last = behind.queued("l", || behind.lock("l", 4));
    let mut observer = observe(&behind, "l").ok();
    next(&mut observer).expect("the first leader");

    paused.pause();
    client.unlock("l/1").ok();
    // More messages than the leader sends without a response.
    for _ in 0..300 {
        client.put("filler").ok();
    }
    client.revoke(2).ok();
    let mut revision = 0;
    for _ in 0..40 {
        let header = client.put("filler").ok().header;
        revision = header.expect("a header").revision;
    }
    let etcdctl = cluster.members[leader].etcdctl();
    etcdctl.ok(&["compact", "--physical", &revision.to_string()]);
    paused.resume();

    assert_eq!(expired.error(), unknown("election: session is expired"));
    holder.ok();
    let observed = next(&mut observer).expect("the stream continues");
    assert_eq!(observed.and_then(|response| response.kv).expect("a leader").value, "holder");
    let snapshots = "etcd_network_snapshot_receive_success";
    assert!(metric(&paused.endpoint(), snapshots) >= 1.0);
    assert!(!last.has_ended());
    client.unlock("l/3").ok();
    last.ok();

    // A call that arrives during an election waits for its end.
    let began = Instant::now();
    cluster.members[leader].kill();
    let result = behind.lock("other", 1).wait();
    result.unwrap_or_else(|error| panic!("{error:?} after {:?}", began.elapsed()));
}
