//! Tests of a follower that receives a snapshot while its disk or its applier is behind.
//!
//! The follower is member 3. It is cut off from the others, and the tests play its leaders.

use platform::{Rng, SeededRng};
use raftnode::Role;
use raftpb::conf::Change;
use raftpb::{ConfState, Entry, MemberId, Message, MessageType, Snapshot, SnapshotMetadata};

use crate::harness::{Cluster, ELECTION_TICKS};
use crate::node::{learner, message, three};

/// Index and term of the follower's last entry at the beginning, which is applied.
const LAST: (u64, u64) = (4, 2);

fn follower() -> Cluster {
    let mut cluster = three();
    cluster.partition(&[3]);
    cluster
}

fn append(term: u64, (index, log_term): (u64, u64), entries: Vec<Entry>, commit: u64) -> Message {
    let entries = entries.into_iter().zip(index + 1..);
    let entries = entries.map(|(entry, index)| Entry { index, term, ..entry }).collect();
    Message { index, log_term, entries, commit, ..message(MessageType::MsgApp, 1, 3, term) }
}

fn snapshot(index: u64, term: u64) -> Message {
    snapshot_with(index, term, ConfState::default())
}

fn snapshot_with(index: u64, term: u64, conf_state: ConfState) -> Message {
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..conf_state });
    let metadata = Some(SnapshotMetadata { conf_state, index, term });
    let snapshot = Some(Snapshot { metadata, ..Snapshot::default() });
    Message { snapshot, ..message(MessageType::MsgSnap, 1, 3, term) }
}

fn receive(cluster: &mut Cluster, message: Message) {
    cluster.node(3).inputs.messages.push(message);
    cluster.settle();
}

#[test]
fn a_snapshot_is_installed_while_the_entries_after_it_are_not_durable() {
    let mut cluster = follower();
    cluster.node(3).slow_disk = true;
    // The snapshot ends inside a log that it replaces, and so the next entry is written twice.
    receive(&mut cluster, append(2, LAST, vec![Entry::default(); 10], 4));
    receive(&mut cluster, snapshot(8, 3));
    receive(&mut cluster, append(3, (8, 3), vec![Entry::default()], 9));
    cluster.sync_one(3);
    cluster.sync_one(3);
    cluster.settle();
    assert_eq!(cluster.node(3).raft.status().applied, 8);
    cluster.sync(3);
    assert_eq!(cluster.node(3).raft.status().applied, 9);
}

#[test]
fn a_snapshot_replaces_a_conf_change_that_waits_for_the_disk() {
    let mut cluster = follower();
    receive(&mut cluster, append(2, LAST, vec![learner(9).to_entry(1)], 4));
    cluster.node(3).slow_disk = true;
    receive(&mut cluster, append(2, (5, 2), Vec::new(), 5));
    receive(&mut cluster, snapshot(50, 2));
    cluster.sync(3);
    assert_eq!(cluster.node(3).machine.log, ["50:snapshot"]);
}

/// The learner was added before the snapshot, and removed again.
#[test]
fn a_late_result_of_a_conf_change_does_not_change_the_members_of_a_snapshot() {
    let mut cluster = follower();
    cluster.node(3).cannot_apply = true;
    receive(&mut cluster, append(2, LAST, vec![learner(9).to_entry(1)], 5));
    receive(&mut cluster, snapshot(50, 2));
    assert_eq!(cluster.node(3).raft.status().applied, 50);
    assert_eq!(cluster.node(3).raft.conf_state().learners, [0; 0]);
}

#[test]
fn a_member_neither_campaigns_nor_takes_another_snapshot_until_its_database_is_replaced() {
    let mut cluster = follower();
    cluster.node(3).inputs.messages.push(snapshot(50, 2));
    cluster.turn(3);
    cluster.turn(3);
    let installed = cluster.node(3).inputs.snapshot_installed.take();
    assert_eq!(installed, Some(50), "its record is durable");
    receive(&mut cluster, snapshot(60, 2));
    cluster.tick(3, 10 * ELECTION_TICKS);
    assert_eq!(cluster.node(3).raft.status().role, Role::Follower);
    cluster.node(3).inputs.snapshot_installed = installed;
    cluster.settle();
    assert_eq!(cluster.node(3).raft.status().applied, 50);
}

#[test]
fn a_snapshot_that_no_leader_can_have_made_is_rejected() {
    let joint = ConfState { voters_outgoing: vec![1, 2], ..ConfState::default() };
    for (message, reason) in [
        (snapshot(u64::MAX, 2), "index out of range"),
        (snapshot_with(50, 2, joint), "joint conf state"),
        (snapshot(LAST.0, 3), "differs from that of the committed entry"),
    ] {
        let mut cluster = follower();
        receive(&mut cluster, message);
        let refused = cluster.node(3).refused.join("");
        assert!(refused.contains(reason), "{reason}: {refused}");
        assert_eq!(cluster.node(3).raft.status().last_index, LAST.0);
    }
}

/// Few of the messages in `admit.rs` change the log. Here nearly all do, and the writes end one by one.
#[test]
fn a_follower_applies_all_that_changing_leaders_commit() {
    for seed in testplatform::seeds(0..100) {
        let mut rng = SeededRng::new(seed);
        let mut cluster = follower();
        cluster.node(3).slow_disk = true;
        let mut term = 2;
        for _ in 0..60 {
            let node = cluster.node(3);
            let status = node.raft.status();
            let index = status.committed + rng.below(status.last_index - status.committed + 1);
            match rng.below(10) {
                0 => term += 1,
                1..4 => {
                    let previous = (index, node.raft.term_of(index).expect("it is in the log"));
                    let entries = (0..rng.below(6)).map(|_| match rng.below(8) {
                        0 => learner(9).to_entry(1),
                        1 => Change::Remove(MemberId(9)).to_entry(1),
                        _ => Entry::default(),
                    });
                    let entries = entries.collect();
                    let commit = status.committed + rng.below(3);
                    node.inputs.messages.push(append(term, previous, entries, commit));
                }
                4 => node.inputs.messages.push(snapshot(index + rng.below(3), term)),
                5 => node.cannot_apply = rng.one_in(3),
                _ => cluster.sync_one(3),
            }
            if !rng.one_in(4) {
                cluster.turn(3);
            }
        }
        cluster.node(3).slow_disk = false;
        cluster.sync(3);
        cluster.resume_apply(3);
        let status = cluster.node(3).raft.status();
        assert_eq!(status.applied, status.committed, "seed {seed}");
    }
}
