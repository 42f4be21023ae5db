//! Tests of the confirmation of reads while the leader or the membership changes.

use raftnode::{Payload, Role};
use raftpb::conf::Change;
use raftpb::{Entry, MemberId, Message, MessageType};

use crate::harness::{Cluster, ELECTION_TICKS};
use crate::node::{answer_to_a_read, message, three};

fn request(from: u64, to: u64) -> Message {
    Message { entries: vec![Entry::default()], ..message(MessageType::MsgReadIndex, from, to, 0) }
}

fn reads(cluster: &Cluster) -> Vec<&String> {
    cluster.trace.iter().filter(|line| line.contains(" read ")).collect()
}

#[test]
fn a_new_leader_confirms_no_read_that_lacks_a_write_of_its_predecessor() {
    let mut cluster = Cluster::new(&[1, 2, 3], 1);
    cluster.elect(2);
    // The followers store a write, but do not learn that it is committed.
    cluster.propose(2, Payload::Data("a=1".into()));
    cluster.turn(2);
    for append in std::mem::take(&mut cluster.wire) {
        cluster.node(append.to).inputs.messages.push(append);
    }
    cluster.cut.extend([(2, 1), (2, 3)]);
    cluster.settle();
    let acknowledged = cluster.node(2).machine.applied;
    cluster.crash(2);
    cluster.lost_appends.insert((1, 3));
    cluster.tick(3, ELECTION_TICKS);
    cluster.elect(1);
    cluster.tick(1, 1);
    assert!(cluster.node(1).raft.status().committed < acknowledged);

    assert!(cluster.node(1).raft.acknowledged_max() >= acknowledged);
    assert_eq!(answer_to_a_read(&mut cluster, 3), []);
    cluster.lost_appends.clear();
    cluster.tick(1, 2);
    assert_eq!(reads(&cluster), [&format!("n3 read ok index {}", acknowledged + 1)]);
}

#[test]
fn no_read_is_sent_while_there_is_no_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3], 1);
    cluster.node(2).inputs.reads.push(1);
    cluster.node(2).inputs.messages.push(request(3, 2));
    cluster.turn(2);
    assert_eq!(cluster.wire, []);
    cluster.elect(1);
    assert_eq!(reads(&cluster), ["n2 read ok index 4"]);
}

/// The peers send their reads to the new leader themselves.
#[test]
fn a_deposed_leader_drops_the_reads_of_its_peers() {
    let mut cluster = three();
    cluster.node(1).inputs.messages.push(request(3, 1));
    cluster.turn(1);
    cluster.wire.clear();
    cluster.show_messages = true;
    cluster.node(1).inputs.transfer_to = Some(MemberId(2));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(2));
    assert!(!cluster.trace.iter().any(|line| line.contains("ReadIndex")), "{:?}", cluster.trace);
}

#[test]
fn the_reads_of_a_removed_member_fail_at_once() {
    let mut cluster = three();
    cluster.node(3).inputs.reads.push(1);
    cluster.turn(3);
    cluster.wire.clear();
    cluster.change(1, &Change::Remove(MemberId(3)));
    cluster.read(3);
    assert_eq!(reads(&cluster), ["n3 read failed: the member was removed from the cluster"; 2]);
}

/// Without a leader, a member accepts most messages from senders that it does not know.
#[test]
fn only_a_valid_response_of_a_member_confirms_a_read() {
    let mut cluster = three();
    cluster.node(2).inputs.reads.push(1);
    cluster.turn(2);
    let entries = cluster.wire.pop_front().expect("a request").entries;
    cluster.partition(&[2]);
    cluster.tick(2, 2 * ELECTION_TICKS);
    assert_eq!(cluster.node(2).raft.status().role, Role::PreCandidate);
    let response = |from, entries| Message {
        index: 4,
        entries,
        ..message(MessageType::MsgReadIndexResp, from, 2, 2)
    };
    let twice = [&entries[..], &entries[..]].concat();
    let invalid = [response(9, entries.clone()), response(1, twice), request(9, 2)];
    cluster.node(2).inputs.messages.extend(invalid);
    cluster.settle();
    assert!(reads(&cluster).is_empty(), "{:?}", cluster.trace);
    let refusal = cluster.node(2).refused.pop().expect("a refusal");
    assert!(refusal.contains("not a member"), "{refusal}");
    cluster.node(2).inputs.messages.push(response(1, entries));
    cluster.settle();
    assert_eq!(reads(&cluster), ["n2 read ok index 4"]);
}
