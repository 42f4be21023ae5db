//! Property test of the start: whatever the disk holds, a node is refused or runs without a panic.

use platform::{Rng, SeededRng};
use raftnode::{ConfResult, Inputs, Payload, Proposal, RaftNode, Recovered, Role};
use raftpb::conf::Change;
use raftpb::{ConfState, Entry, EntryType, HardState};

use crate::admit::{near, pick};
use crate::harness::member;
use crate::node::config;

const ROUNDS: u64 = 3000;

#[test]
fn a_damaged_state_is_rejected_or_runs() {
    let seeds = testplatform::seeds(0..ROUNDS);
    let rounds = seeds.left();
    let mut started = 0;
    let mut led = 0;
    for seed in seeds {
        let recovered = random_state(&mut SeededRng::new(seed));
        if let Ok(mut node) = RaftNode::new(config(1), recovered) {
            started += 1;
            run(&mut node);
            led += u64::from(node.status().role == Role::Leader);
        }
    }
    if rounds >= ROUNDS {
        assert!(led > rounds / 50 && started < rounds * 9 / 10, "{started} started, {led} led");
    }
}

/// A valid state in which some of the numbers are changed.
fn random_state(rng: &mut SeededRng) -> Recovered {
    let damaged = |rng: &mut SeededRng, number| match rng.below(12) {
        0 => near(rng, &[number]),
        1 if rng.one_in(3) => pick(rng, &[0, u64::MAX - 1, u64::MAX]),
        _ => number,
    };
    let snapshot_index = pick(rng, &[0, 0, 5, 5, u64::MAX - 3]);
    let count = rng.below(4);
    let entries = (1..=count).map(|number| {
        let change = Change::Add(member(1 + rng.below(2))).to_entry(0);
        let entry = if rng.one_in(3) { change } else { Entry::default() };
        Entry { index: damaged(rng, snapshot_index + number), term: damaged(rng, 1), ..entry }
    });
    let entries = entries.collect();
    let commit = snapshot_index + rng.below(count + 1);
    let voters: [&[u64]; 6] = [&[1], &[1], &[1, 2], &[], &[1, 1], &[0, 1]];
    let learners: [&[u64]; 6] = [&[], &[], &[], &[3], &[1], &[0]];
    Recovered {
        hard_state: HardState {
            term: damaged(rng, 2),
            vote: damaged(rng, 1),
            commit: damaged(rng, commit),
        },
        snapshot_index: damaged(rng, snapshot_index),
        snapshot_term: damaged(rng, snapshot_index.min(1)),
        conf_state: ConfState {
            voters: voters[rng.below(6) as usize].to_vec(),
            learners: learners[rng.below(6) as usize].to_vec(),
            ..ConfState::default()
        },
        entries,
        applied: damaged(rng, snapshot_index),
        removed: rng.one_in(10),
    }
}

/// Runs a node without peers for long enough to elect itself, write and read.
fn run(node: &mut RaftNode) {
    let mut inputs = Inputs::default();
    for tag in 0..15 {
        inputs.ticks = 2;
        inputs.reads.push(tag);
        inputs.proposals.push(Proposal { tag, payload: Payload::Data("a=1".into()) });
        let effects = node.turn(std::mem::take(&mut inputs));
        inputs.persisted = effects.persist.map(|persist| persist.number);
        for entry in effects.committed {
            inputs.applied = Some(entry.index);
            if entry.entry_type() == EntryType::EntryConfChange {
                let change = raftpb::conf::decode_conf_change(&entry).ok();
                inputs.conf_results.push(ConfResult { index: entry.index, change });
            }
        }
    }
}
