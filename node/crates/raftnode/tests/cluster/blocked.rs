//! A leader that sends heartbeats, but commits nothing. It is n1 in all tests.

use raftnode::{SnapshotReady, SnapshotSent};
use raftpb::MemberId;

use crate::harness::{Cluster, ELECTION_TICKS};

fn cluster(voters: &[u64], seed: u64) -> Cluster {
    let mut cluster = Cluster::new(voters, seed);
    cluster.elect(1);
    cluster.tick_all(1);
    cluster.trace.clear();
    cluster
}

/// Afterwards these followers wait for a snapshot that is never made.
fn leave_behind(cluster: &mut Cluster, followers: &[u64]) {
    cluster.partition(followers);
    cluster.put(1, "missed=1");
    cluster.put(1, "missed=2");
    cluster.node(1).inputs.compact_to = Some(u64::MAX);
    cluster.hold_snapshots = true;
    cluster.settle();
    cluster.cut.clear();
}

fn cut_from_leader(cluster: &mut Cluster, follower: u64) {
    cluster.cut.extend([(1, follower), (follower, 1)]);
}

/// Runs for these election timeouts. The transport reports lost appends once in each.
fn run(cluster: &mut Cluster, timeouts: u32) {
    for _ in 0..timeouts {
        cluster.tick_all(ELECTION_TICKS);
        for (from, to) in cluster.lost_appends.clone() {
            cluster.node(from).inputs.streams_ended.push(MemberId(to));
        }
    }
}

fn successor(cluster: &Cluster) -> u64 {
    let leader = cluster.leader().filter(|leader| *leader != 1);
    leader.unwrap_or_else(|| panic!("no other leader: {:#?}", cluster.trace))
}

fn has_left(cluster: &Cluster) -> bool {
    cluster.trace.iter().any(|line| line.starts_with("n1 Follower"))
}

/// Begins the transfer for which a follower waits. Returns the report that ends it with a failure.
fn begin_snapshot(cluster: &mut Cluster, follower: u64) -> SnapshotSent {
    // The response to a heartbeat makes the leader ask for it.
    cluster.read(1);
    let leader = cluster.node(1);
    let snapshot = Some(leader.machine.to_snapshot());
    leader.inputs.snapshots_ready.push(SnapshotReady { peer: MemberId(follower), snapshot });
    cluster.turn(1);
    cluster.wire.clear();
    let sent = cluster.node(1).inputs.snapshots_sent.pop().expect("it was sent");
    SnapshotSent { ok: false, ..sent }
}

#[track_caller]
fn assert_stays(cluster: &mut Cluster, timeouts: u32) {
    cluster.trace.clear();
    cluster.put(1, "waits=1");
    run(cluster, timeouts);
    assert!(!cluster.node(2).machine.keys.contains_key("waits"));
    assert!(!has_left(cluster), "{:#?}", cluster.trace);
}

#[track_caller]
fn assert_is_replaced_after(cluster: &mut Cluster, timeouts: u32) {
    assert_stays(cluster, timeouts - 1);
    run(cluster, 7);
    let leader = successor(cluster);
    cluster.put(leader, "after=1");
    assert!(cluster.node(leader).machine.keys.contains_key("after"), "{:#?}", cluster.trace);
}

#[test]
fn a_leader_whose_disk_hangs_makes_way_if_the_quorum_waits_for_that_disk() {
    for (voters, behind) in [(&[1, 2, 3][..], &[3][..]), (&[1, 2, 3, 4, 5], &[4, 5])] {
        let mut cluster = cluster(voters, 1);
        leave_behind(&mut cluster, behind);
        cluster.node(1).slow_disk = true;
        assert_is_replaced_after(&mut cluster, 3);
    }
}

#[test]
fn a_leader_whose_disk_hangs_makes_way_later_if_the_quorum_needs_a_silent_voter() {
    for behind in [&[][..], &[2], &[3]] {
        let mut cluster = cluster(&[1, 2, 3], 1);
        leave_behind(&mut cluster, behind);
        cut_from_leader(&mut cluster, 3);
        cluster.node(1).slow_disk = true;
        assert_is_replaced_after(&mut cluster, 10);
    }
}

#[test]
fn a_leader_whose_appends_are_lost_makes_way_although_its_log_is_the_longest() {
    for seed in 0..10 {
        let mut cluster = cluster(&[1, 2, 3], seed);
        cluster.lost_appends.extend([(1, 2), (1, 3)]);
        assert_is_replaced_after(&mut cluster, 3);
    }
}

#[test]
fn two_leaders_whose_appends_are_lost_do_not_take_turns() {
    let mut successions = 0;
    for seed in 0..40 {
        let mut cluster = cluster(&[1, 2, 3, 4, 5], seed);
        cluster.lost_appends.extend((1..=5).flat_map(|to| [(1, to), (2, to)]));
        cluster.put(1, "waits=1");
        for _ in 0..6 {
            // A stream that is stuck ends after five seconds.
            cluster.tick_all(4 * ELECTION_TICKS);
            run(&mut cluster, 1);
        }
        let terms = |line| cluster.trace.iter().filter(|found| found.starts_with(line)).count();
        successions += terms("n2 Leader");
        assert_eq!(terms("n1 Leader"), 0, "seed {seed}");
        assert!(cluster.leader() > Some(2), "seed {seed}");
    }
    assert!(successions > 0);
}

#[test]
fn a_leader_that_has_recovered_comes_before_one_that_has_just_stepped_down() {
    for seed in 0..10 {
        let mut cluster = cluster(&[1, 2, 3], seed);
        cluster.lost_appends.extend([(1, 2), (1, 3)]);
        assert_is_replaced_after(&mut cluster, 3);
        let second = cluster.leader().unwrap();
        let third = if second == 2 { 3 } else { 2 };
        cluster.lost_appends.clear();
        cluster.lost_appends.insert((second, third));
        cluster.put(second, "missed=1");
        cluster.lost_appends.insert((second, 1));
        cluster.put(second, "waits=2");
        run(&mut cluster, 9);
        assert_eq!(cluster.leader(), Some(1), "seed {seed}");
    }
}

#[test]
fn an_unfit_follower_comes_before_a_leader_that_has_just_stepped_down() {
    for seed in 0..20 {
        let mut cluster = cluster(&[1, 2, 3], seed);
        cluster.lost_appends.insert((1, 3));
        cluster.put(1, "missed=1");
        cluster.lost_appends.insert((1, 2));
        cluster.node(2).inputs.is_fit_to_lead = Some(false);
        cluster.put(1, "waits=2");
        run(&mut cluster, 4);
        assert_eq!(cluster.leader(), None, "seed {seed}");
        let next = (0..10 * ELECTION_TICKS).find_map(|_| {
            cluster.tick_all(1);
            cluster.leader()
        });
        assert_eq!(next, Some(2), "seed {seed}");
    }
}

#[test]
fn the_delay_of_a_campaign_passes_while_the_log_hangs() {
    let mut cluster = cluster(&[1, 2, 3], 1);
    cluster.crash(3);
    cluster.lost_appends.insert((1, 2));
    cluster.node(1).slow_disk = true;
    cluster.put(1, "waits=1");
    run(&mut cluster, 20);
    assert_eq!(cluster.leader(), None);
    cluster.node(1).slow_disk = false;
    cluster.sync(1);
    cluster.tick_all(2);
    assert_eq!(cluster.leader(), Some(1), "{:#?}", cluster.trace);
}

#[test]
fn one_of_two_voters_does_not_wait_for_the_other_to_campaign() {
    let mut cluster = cluster(&[1, 2], 1);
    cluster.lost_appends.insert((1, 2));
    assert_stays(&mut cluster, 5);
    cluster.crash(2);
    run(&mut cluster, 2);
    assert!(has_left(&cluster));
    cluster.restart(2);
    run(&mut cluster, 2);
    assert_eq!(cluster.leader(), Some(1));
}

/// Restarts the leader with an entry that it alone has.
fn restart_with_tail(cluster: &mut Cluster) {
    cluster.lost_appends.extend([(1, 2), (1, 3)]);
    cluster.put(1, "tail=1");
    cluster.crash(1);
    cluster.restart(1);
    cluster.lost_appends.clear();
}

#[test]
fn a_restarted_leader_with_uncommitted_entries_lets_the_others_campaign_first() {
    for seed in 0..20 {
        let mut cluster = cluster(&[1, 2, 3], seed);
        restart_with_tail(&mut cluster);
        run(&mut cluster, 4);
        let leader = successor(&cluster);
        cluster.node(leader).inputs.transfer_to = Some(MemberId(1));
        cluster.settle();
        assert_eq!(cluster.leader(), Some(1), "it accepts a transfer at once");
    }
}

#[test]
fn a_restarted_leader_is_elected_if_its_log_is_needed() {
    for seed in 0..20 {
        let mut three = cluster(&[1, 2, 3], seed);
        three.crash(3);
        restart_with_tail(&mut three);
        run(&mut three, 5);
        assert_eq!(three.leader(), Some(1));

        let mut two = cluster(&[1, 2], seed);
        restart_with_tail(&mut two);
        run(&mut two, 2);
        assert_eq!(two.leader(), Some(1), "the other voter is no quorum, so there is no delay");
    }
}

#[test]
fn campaigns_that_cannot_succeed_do_not_prevent_the_only_one_that_can() {
    for seed in 0..20 {
        let mut cluster = cluster(&[1, 2, 3], seed);
        cluster.crash(2);
        cluster.crash(3);
        cluster.put(1, "tail=1");
        cluster.crash(1);
        for id in [1, 2] {
            cluster.restart_with(id, |config| config.pre_vote = false);
        }
        cluster.node(1).inputs.is_fit_to_lead = Some(seed % 2 == 0);
        run(&mut cluster, 30);
        assert!(cluster.node(2).machine.keys.contains_key("tail"), "seed {seed}");
    }
}

#[test]
fn a_restarted_leader_yields_only_until_there_is_another() {
    let mut cluster = cluster(&[1, 2, 3], 1);
    restart_with_tail(&mut cluster);
    cluster.tick(3, ELECTION_TICKS);
    cluster.elect(2);
    cluster.lost_appends.insert((2, 3));
    cluster.put(2, "needed=1");
    cluster.crash(2);
    cluster.tick_all(2 * ELECTION_TICKS);
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn a_leader_stays_if_the_others_are_no_quorum_without_it() {
    let three = &[1, 2, 3][..];
    for (voters, hung, behind) in [
        (three, three, &[][..]),
        (three, three, &[3]),
        (three, &[1, 3], &[]),
        (three, &[2, 3], &[]),
        (&[1, 2], &[1], &[]),
    ] {
        let mut cluster = cluster(voters, 1);
        leave_behind(&mut cluster, behind);
        for id in hung {
            cluster.node(*id).slow_disk = true;
        }
        assert_stays(&mut cluster, 15);
    }
}

#[test]
fn a_healthy_leader_waits_for_the_snapshot_that_its_quorum_needs() {
    let mut cluster = cluster(&[1, 2, 3, 4, 5], 1);
    leave_behind(&mut cluster, &[5]);
    begin_snapshot(&mut cluster, 5);
    cluster.crash(3);
    cluster.lost_appends.extend([(1, 4), (1, 5)]);
    assert_stays(&mut cluster, 15);
}

#[test]
fn a_leader_does_not_wait_for_a_snapshot_that_keeps_failing() {
    let mut cluster = cluster(&[1, 2, 3], 1);
    leave_behind(&mut cluster, &[3]);
    cluster.lost_appends.insert((1, 2));
    let mut failure = begin_snapshot(&mut cluster, 3);
    for _ in 0..2 {
        assert_stays(&mut cluster, 5);
        cluster.node(1).inputs.snapshots_sent.push(failure);
        failure = begin_snapshot(&mut cluster, 3);
    }
    run(&mut cluster, 1);
    assert!(has_left(&cluster));
}

#[test]
fn a_leader_does_not_wait_for_a_snapshot_that_is_stuck() {
    let mut cluster = cluster(&[1, 2, 3], 1);
    leave_behind(&mut cluster, &[3]);
    cluster.lost_appends.insert((1, 2));
    begin_snapshot(&mut cluster, 3);
    assert_stays(&mut cluster, 10);
    cluster.node(1).inputs.snapshots_stuck.push(MemberId(3));
    run(&mut cluster, 1);
    assert!(has_left(&cluster));
}

#[test]
fn a_follower_that_lacks_only_the_newest_entries_counts_as_healthy() {
    let mut cluster = cluster(&[1, 2, 3], 1);
    leave_behind(&mut cluster, &[3]);
    cluster.node(1).slow_disk = true;
    cluster.node(2).slow_disk = true;
    for _ in 0..4 * ELECTION_TICKS {
        cluster.put(1, "load=1");
        let follower = cluster.node(2);
        while follower.unwritten.len() > 5 {
            follower.inputs.persisted = follower.unwritten.pop_front().map(|write| write.number);
        }
        cluster.tick_all(1);
    }
    assert!(has_left(&cluster));
}

#[test]
fn single_resets_and_the_downtime_of_a_peer_are_no_bad_link() {
    let mut cluster = cluster(&[1, 2, 3, 4, 5], 1);
    cluster.node(3).slow_disk = true;
    cluster.crash(4);
    cluster.crash(5);
    for second in 0..30 {
        let inputs = &mut cluster.node(1).inputs;
        inputs.unreachable.extend([MemberId(4), MemberId(5)]);
        inputs.streams_ended.extend([2, 3, 28].contains(&second).then_some(MemberId(3)));
        assert_stays(&mut cluster, 1);
    }
    cluster.restart(4);
    cluster.node(4).slow_disk = true;
    assert_stays(&mut cluster, 1);
}
