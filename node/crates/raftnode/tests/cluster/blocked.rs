//! A leader that sends heartbeats, but commits nothing. It is n1 in all tests.

use raftpb::MemberId;

use crate::harness::{Cluster, ELECTION_TICKS};

fn cluster(voters: &[u64], seed: u64) -> Cluster {
    let mut cluster = Cluster::new(voters, seed);
    cluster.elect(1);
    cluster.tick_all(1);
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
            cluster.node(from).inputs.unreachable.push(MemberId(to));
        }
    }
}

#[track_caller]
fn assert_stays(cluster: &mut Cluster, timeouts: u32) {
    cluster.trace.clear();
    cluster.put(1, "waits=1");
    run(cluster, timeouts);
    assert!(!cluster.node(2).machine.keys.contains_key("waits"));
    let has_left = cluster.trace.iter().any(|line| line.starts_with("n1 Follower"));
    assert!(!has_left, "{:#?}", cluster.trace);
}

#[track_caller]
fn assert_is_replaced_after(cluster: &mut Cluster, timeouts: u32) {
    assert_stays(cluster, timeouts - 1);
    run(cluster, 7);
    let leader = cluster.leader().filter(|leader| *leader != 1);
    let leader = leader.unwrap_or_else(|| panic!("no other leader: {:#?}", cluster.trace));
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
    cluster.crash(3);
    cluster.crash(4);
    assert_stays(&mut cluster, 15);
}
