//! What a leader does with more than it or a follower can take.

use raftnode::{DropReason, Effects, Inputs, Payload, Proposal};
use raftpb::{Entry, Message, MessageType};

use crate::harness::{Cluster, UNAPPLIED_BYTES_MAX};
use crate::node::{message, three};

fn put(bytes: u64) -> Payload {
    Payload::Data(format!("k={}", "x".repeat(bytes as usize)).into_bytes().into())
}

#[test]
fn a_forwarded_proposal_that_is_dropped_gets_an_answer_unless_it_is_from_etcd() {
    let mut cluster = three();
    cluster.node(1).cannot_apply = true;
    cluster.propose(2, put(UNAPPLIED_BYTES_MAX));
    cluster.settle();
    assert_eq!(cluster.node(2).declined, []);
    let last = cluster.node(1).raft.status().last_index;

    let tag = cluster.propose(2, put(1));
    cluster.settle();
    assert_eq!(cluster.node(2).declined, [(tag, DropReason::TooManyUnapplied)]);

    let entries = vec![Entry { data: "k=v".into(), ..Entry::default() }];
    let messages = vec![Message { entries, ..message(MessageType::MsgProp, 3, 1, 0) }];
    let effects = cluster.node(1).raft.turn(Inputs { messages, ..Inputs::default() });
    assert!(effects.messages.is_empty() && effects.refused.len() == 1, "{effects:?}");
    assert_eq!(cluster.node(1).raft.status().last_index, last);
}

/// Proposes one entry in each turn, of which no follower acknowledges any. Returns how many are sent.
fn unacknowledged(cluster: &mut Cluster, payload: &Payload, count: u64) -> usize {
    let sent = |effects: Effects| {
        let messages = effects.messages.into_iter().filter(|message| message.to == 2);
        messages.map(|message| message.entries.len()).sum::<usize>()
    };
    let turns = (0..count).map(|tag| {
        let proposals = vec![Proposal { tag, payload: payload.clone() }];
        cluster.node(1).raft.turn(Inputs { proposals, ..Inputs::default() })
    });
    turns.map(sent).sum()
}

#[test]
fn a_follower_whose_whole_window_was_lost_catches_up_after_one_heartbeat() {
    let mut cluster = three();
    cluster.lost_appends.insert((1, 2));
    for number in 0..300 {
        cluster.put(1, &format!("k{number}=v"));
    }
    cluster.lost_appends.clear();
    cluster.tick(1, 1);
    assert_eq!(cluster.node(2).machine.keys.len(), 300);
}

#[test]
fn the_window_of_large_appends_fits_the_queues_and_that_of_small_ones_stays_wide() {
    for (bytes, expected) in [(1_000_000, 32), (2_000_000, 16), (100, 100)] {
        let mut cluster = Cluster::new(&[1, 2, 3], 1);
        cluster.crash(1);
        cluster.restart_with(1, |config| config.unapplied_bytes_max = u64::MAX);
        cluster.elect(1);
        assert_eq!(unacknowledged(&mut cluster, &put(bytes), 100), expected, "{bytes} bytes");
    }
}
