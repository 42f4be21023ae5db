//! Tests of the behaviour that raft-rs lacks, or has only if it is used correctly.

use platform::SeededRng;
use raftnode::{
    ConfChangeChecker, Config, DropReason, Error, Inputs, Payload, RaftNode, ReadFailure,
    Recovered, Replication, Role, SnapshotReady, SnapshotSent, Status, Stop,
};
use raftpb::conf::Change;
use raftpb::{ConfChange, Entry, HardState, MemberId, Message, MessageType};

use crate::harness::{
    Cluster, Disk, ELECTION_TICKS, FOLLOWER_UNAPPLIED_BYTES_MAX, Node, UNAPPLIED_BYTES_MAX, member,
};

pub(crate) fn three() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], 1);
    cluster.elect(1);
    cluster.trace.clear();
    cluster
}

pub(crate) fn learner(id: u64) -> Change {
    let mut member = member(id);
    member.is_learner = true;
    Change::AddLearner(member)
}

/// A conf change that is not forwarded.
fn local_change(change: &ConfChange, condition: Option<u64>) -> Payload {
    Payload::ConfChangeHere { change: change.clone(), condition }
}

pub(crate) fn message(msg_type: MessageType, from: u64, to: u64, term: u64) -> Message {
    Message { msg_type: msg_type.into(), from, to, term, ..Message::default() }
}

pub(crate) fn config(id: u64) -> Config {
    Config::new(MemberId(id), Box::new(SeededRng::new(id)))
}

#[test]
fn etcds_conf_changes_reach_the_log_and_every_member_unchanged() {
    let mut cluster = three();
    cluster.change(2, &learner(9)); // through a follower
    cluster.change(1, &Change::Promote(MemberId(9)));
    let update =
        Change::Update { id: MemberId(3), peer_urls: vec!["http://other:2380".to_owned()] };
    cluster.change(1, &update);
    for id in [1, 2, 3] {
        let log = &cluster.node(id).machine.log;
        let changes: Vec<&String> = log.iter().skip(3).collect();
        assert!(changes[0].contains("AddLearner"), "{changes:?}");
        assert!(changes[1].contains("Promote"), "{changes:?}");
        assert!(changes[2].contains("Update"), "{changes:?}");
        let conf_state = cluster.node(id).raft.conf_state();
        assert_eq!(conf_state.voters, [1, 2, 3, 9], "an update keeps the roles");
        let stored = &cluster.node(id).disk.entries;
        let bytes: Vec<_> = stored.values().filter(|e| e.entry_type == 1 && e.term > 1).collect();
        assert_eq!(bytes.len(), 3);
        for entry in bytes {
            raftpb::conf::check_conf_change(entry).expect("etcd's own bytes are on disk");
        }
    }
}

/// For example the revoke of a lease that has expired according to one leader: the next leader may
/// have renewed it.
#[test]
fn a_leaders_decision_is_appended_in_its_term_or_dropped() {
    let mut cluster = three();
    let term = cluster.node(1).raft.status().term;
    let decide = |cluster: &mut Cluster, id: u64, term: u64, text: &str| {
        let data = text.to_owned().into_bytes().into();
        cluster.propose(id, Payload::DataHere { data, term });
        cluster.settle();
    };
    decide(&mut cluster, 1, term, "leader=1");
    decide(&mut cluster, 2, term, "follower=1");
    decide(&mut cluster, 1, term - 1, "earlier=1");

    // After another leader, the first one leads again. Its decisions of the earlier term are no
    // longer valid.
    let lead = |cluster: &mut Cluster, from: u64, to: u64| {
        cluster.node(from).inputs.transfer_to = Some(MemberId(to));
        cluster.settle();
        assert_eq!(cluster.node(to).raft.status().role, Role::Leader);
    };
    lead(&mut cluster, 1, 2);
    decide(&mut cluster, 1, term, "deposed=1");
    lead(&mut cluster, 2, 1);
    decide(&mut cluster, 1, term, "again=1");
    let now = cluster.node(1).raft.status().term;
    decide(&mut cluster, 1, now, "now=1");

    for id in [1, 2, 3] {
        let keys: Vec<_> = cluster.node(id).machine.keys.keys().cloned().collect();
        assert_eq!(keys, ["leader", "now"], "n{id}");
    }
    let dropped = [1, 2].map(|id| cluster.node(id).dropped.len());
    assert_eq!(dropped, [3, 1]);
    let reasons = cluster.node(1).dropped.iter().map(|d| d.reason.clone());
    assert!(reasons.into_iter().all(|r| r == DropReason::NotLeader));
}

#[test]
fn an_invalid_conf_change_is_rejected_before_it_is_proposed() {
    let mut cluster = three();
    let changes = [
        ConfChange { change_type: 7, node_id: 4, ..ConfChange::default() },
        ConfChange { node_id: 0, ..ConfChange::default() },
        ConfChange { node_id: 4, context: b"{".to_vec().into(), ..ConfChange::default() },
        ConfChange { node_id: 4, ..learner(5).to_conf_change(1) },
        ConfChange {
            context: b"x".to_vec().into(),
            ..Change::Remove(MemberId(3)).to_conf_change(1)
        },
    ];
    for change in changes {
        cluster.propose(1, Payload::ConfChange(change));
        cluster.settle();
        let last = cluster.trace.last().unwrap();
        assert!(last.contains("invalid conf change"), "{last}");
    }
}

#[test]
fn a_conf_change_that_fails_validation_has_no_effect_and_allows_the_next() {
    let mut cluster = three();
    cluster.change(1, &Change::Add(member(3))); // exists
    assert_eq!(cluster.node(1).raft.conf_state().voters, [1, 2, 3]);
    cluster.change(1, &learner(4));
    assert_eq!(cluster.node(1).raft.conf_state().learners, [4]);
}

#[test]
fn the_removal_of_the_last_voter_has_no_effect() {
    let mut cluster = Cluster::new(&[1], 1);
    cluster.elect(1);
    cluster.change(1, &Change::Remove(MemberId(1)));
    assert_eq!(cluster.node(1).raft.conf_state().voters, [1]);
    cluster.put(1, "a=1");
    assert_eq!(cluster.node(1).machine.keys.len(), 1);
}

#[test]
fn a_leader_is_removed_under_load_a_hundred_times() {
    for seed in 0..100 {
        let mut cluster = Cluster::new(&[1, 2, 3], seed);
        cluster.elect(1);
        cluster.node(1).slow_disk = seed % 2 == 1;
        let mut acknowledged = 0;
        for n in 0..10 {
            cluster.propose(1, Payload::Data(format!("k{n}=v").into_bytes().into()));
            if n == seed % 10 {
                let remove = Change::Remove(MemberId(1)).to_conf_change(1);
                cluster.propose(1, Payload::ConfChange(remove));
            }
            if n % 3 == 0 {
                cluster.turn(1);
            }
            acknowledged += 1;
        }
        cluster.settle();
        cluster.sync(1); // the entries
        cluster.sync(1); // the commit index
        assert_eq!(acknowledged, 10);
        let status = cluster.node(1).raft.status();
        assert!(status.removed, "{status:?}");
        assert_eq!(status.role, Role::Follower);
        // The removed member ignores late acknowledgements and requests, and does not campaign.
        let term = status.term;
        for from in [2, 3] {
            let mut late = message(MessageType::MsgAppResp, from, 1, term);
            late.index = status.last_index;
            cluster.node(1).inputs.messages.push(late);
        }
        cluster.node(1).inputs.reads.push(77);
        cluster.tick(1, 50);
        assert_eq!(cluster.node(1).raft.status().role, Role::Follower);
        assert!(cluster.trace.iter().any(|line| line.contains("n1 stops")));
        // The others elect a leader and continue.
        cluster.tick(2, ELECTION_TICKS);
        cluster.tick(3, 3 * ELECTION_TICKS);
        let leader = cluster.leader().expect("two voters are left");
        cluster.put(leader, "after=1");
        assert!(cluster.node(2).machine.keys.contains_key("after"));
        let log = cluster.node(2).machine.log.clone();
        assert_eq!(log, cluster.node(3).machine.log);
    }
}

/// Three members, of which the third is down and lacks entries that the leader has compacted.
fn one_is_down_and_behind() -> Cluster {
    let mut cluster = three();
    cluster.crash(3);
    for n in 0..5 {
        cluster.put(1, &format!("k{n}=v"));
    }
    cluster.node(1).inputs.compact_to = Some(9);
    cluster.settle();
    cluster
}

/// Three members, of which the third needs a snapshot that is not created yet.
fn one_needs_a_snapshot() -> Cluster {
    let mut cluster = one_is_down_and_behind();
    cluster.hold_snapshots = true;
    cluster.trace.clear();
    cluster.restart(3);
    cluster.tick(1, 2);
    cluster
}

fn snapshot_requests(cluster: &Cluster) -> usize {
    cluster.trace.iter().filter(|line| line.contains("requests a snapshot for n3")).count()
}

fn deliver_snapshot(cluster: &mut Cluster) {
    let snapshot = Some(cluster.node(1).machine.to_snapshot());
    let ready = SnapshotReady { peer: MemberId(3), snapshot };
    cluster.node(1).inputs.snapshots_ready.push(ready);
    cluster.settle();
    cluster.tick(1, 2);
}

#[test]
fn promise_07_nothing_waits_while_a_snapshot_is_created() {
    let mut cluster = one_needs_a_snapshot();
    // The leader continues to serve writes, reads and heartbeats for many election timeouts.
    for n in 0..20 {
        cluster.tick_all(ELECTION_TICKS / 2);
        cluster.put(1, &format!("meanwhile{n}=v"));
    }
    assert_eq!(cluster.leader(), Some(1));
    assert_eq!(cluster.node(2).machine.keys.len(), 25);
    cluster.read(1);
    cluster.settle();
    assert!(cluster.trace.iter().any(|line| line.starts_with("n1 read ok")), "{:?}", cluster.trace);
    deliver_snapshot(&mut cluster);
    assert_eq!(cluster.node(3).machine.keys.len(), 25);
}

#[test]
fn promise_11_a_snapshot_is_temporarily_unavailable_until_it_is_created() {
    let mut cluster = one_needs_a_snapshot();
    assert_eq!(snapshot_requests(&cluster), 1);
    // Raft reads from its storage after each heartbeat response, but only one snapshot is
    // requested.
    cluster.tick(1, 5);
    assert_eq!(snapshot_requests(&cluster), 1);
    assert!(cluster.node(3).machine.keys.is_empty());
    deliver_snapshot(&mut cluster);
    assert_eq!(cluster.node(3).machine.keys.len(), 5);
    assert_eq!(snapshot_requests(&cluster), 1);
}

#[test]
fn an_unfit_leader_transfers_nothing_to_a_voter_that_was_silent_for_an_election_timeout() {
    // n2 is tried first while it counts as connected, and then n1 stays.
    for (silent_ticks, leader) in [(ELECTION_TICKS, 1), (ELECTION_TICKS + 1, 3)] {
        let mut cluster = Cluster::new(&[1, 2, 3], 1);
        cluster.elect(1);
        cluster.tick(1, 1);
        cluster.crash(2);
        cluster.tick(1, silent_ticks - 1);
        cluster.node(1).inputs.is_fit_to_lead = Some(false);
        cluster.tick(1, 1);
        assert_eq!(cluster.leader(), Some(leader), "after {silent_ticks} ticks");
    }
}

#[test]
fn the_result_of_an_older_snapshot_does_not_affect_a_newer_one() {
    let mut cluster = one_needs_a_snapshot();
    let snapshot = Some(cluster.node(1).machine.to_snapshot());
    let ready = SnapshotReady { peer: MemberId(3), snapshot };
    cluster.node(1).inputs.snapshots_ready.push(ready);
    cluster.turn(1);
    // The harness reports the result immediately; this removes the report.
    let newer = cluster.node(1).inputs.snapshots_sent.pop().expect("the snapshot was sent");
    for ok in [false, true] {
        cluster.node(1).inputs.snapshots_sent.extend([
            SnapshotSent { index: newer.index - 1, ok, ..newer },
            SnapshotSent { term: newer.term - 1, ok, ..newer },
        ]);
        cluster.turn(1);
        let status = cluster.node(1).raft.status();
        let peer = status.members.iter().find(|m| m.id == MemberId(3)).unwrap();
        assert_eq!(peer.replication, Replication::Snapshot, "older: {ok}");
    }
    cluster.node(1).inputs.snapshots_sent.push(newer);
    cluster.settle();
    cluster.tick(1, 2);
    assert_eq!(cluster.node(3).machine.keys.len(), 5);
}

#[test]
fn no_tick_campaigns_while_a_snapshot_is_being_installed() {
    let mut cluster = one_is_down_and_behind();
    cluster.restart(3);
    cluster.node(3).slow_disk = true; // the record of the snapshot does not become durable
    cluster.tick(1, 2);
    assert!(cluster.node(3).raft.status().installing);
    let timeout_now = message(MessageType::MsgTimeoutNow, 1, 3, 2);
    cluster.node(3).inputs.messages.push(timeout_now);
    cluster.tick(3, 5 * ELECTION_TICKS);
    assert_eq!(cluster.node(3).raft.status().role, Role::Follower);
    assert!(cluster.node(3).refused.last().unwrap().contains("cannot process the message now"));
    cluster.node(3).slow_disk = false;
    cluster.sync(3);
    assert_eq!(cluster.node(3).machine.keys.len(), 5);
    assert!(!cluster.node(3).raft.status().installing);
    cluster.crash(1);
    cluster.tick_all(6 * ELECTION_TICKS);
    let leader = cluster.leader().expect("two of three voters are running");
    cluster.put(leader, "after=1");
    assert_eq!(cluster.node(3).machine.keys.len(), 6);
}

#[test]
fn no_campaign_while_entries_are_not_durable() {
    let mut cluster = three();
    cluster.node(2).slow_disk = true;
    cluster.put(1, "a=1");
    cluster.crash(1);
    cluster.tick(3, ELECTION_TICKS);
    cluster.tick(2, 5 * ELECTION_TICKS);
    assert_eq!(cluster.node(2).raft.status().role, Role::Follower);
    cluster.node(2).slow_disk = false;
    cluster.sync(2);
    cluster.tick(2, 1);
    assert_eq!(cluster.node(2).raft.status().role, Role::Leader);
    cluster.put(2, "b=2");
    assert_eq!(cluster.node(3).machine.keys.len(), 2);
}

#[test]
fn a_vote_before_the_own_vote_is_durable_is_not_counted() {
    let mut cluster = three();
    cluster.crash(1);
    cluster.tick(3, 2 * ELECTION_TICKS);
    cluster.node(2).slow_disk = true;
    while cluster.node(2).raft.status().role != Role::Candidate {
        cluster.node(2).inputs.ticks = 1;
        cluster.settle();
    }
    let term = cluster.node(2).raft.status().term;
    let early = message(MessageType::MsgVoteResp, 3, 2, term);
    cluster.node(2).inputs.messages.push(early);
    cluster.settle();
    assert_eq!(cluster.node(2).raft.status().role, Role::Candidate);
    cluster.node(2).slow_disk = false;
    cluster.sync(2);
    assert_eq!(cluster.node(2).raft.status().role, Role::Leader);
}

/// Two leaders alternate while a disk is slow: an entry is written, overwritten, and written again.
#[test]
fn an_entry_is_applied_only_when_no_pending_write_can_replace_it() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5], 1);
    for other in [1, 3, 4, 5] {
        cluster.crash(other);
    }
    cluster.node(2).slow_disk = true;
    let entry = |index, term, text: &'static str| Entry {
        index,
        term,
        data: text.into(),
        ..Entry::default()
    };
    let first = entry(6, 2, "a=1");
    for (leader, term, commit, entries) in [
        (1, 2, 5, vec![first.clone()]),
        (3, 3, 5, vec![entry(6, 3, "")]),
        (1, 4, 7, vec![first, entry(7, 4, "")]),
    ] {
        let append = Message {
            index: 5,
            log_term: 1,
            commit,
            entries,
            ..message(MessageType::MsgApp, leader, 2, term)
        };
        // The term is written separately, without entries.
        let heartbeat = message(MessageType::MsgHeartbeat, leader, 2, term);
        cluster.node(2).inputs.messages.push(heartbeat);
        cluster.settle();
        cluster.node(2).inputs.messages.push(append);
        cluster.settle();
    }
    // The first write is durable. After the second one, the log ends with the entry of n3, which is
    // not committed, and a crash would leave the log in this state.
    for applied in [5, 5, 5, 5, 5, 7] {
        let later = cluster.node(2).unwritten.split_off(1);
        cluster.sync(2);
        assert_eq!(cluster.node(2).machine.applied, applied);
        cluster.node(2).unwritten = later;
    }
}

#[test]
fn a_database_ahead_of_the_synced_commit_index_starts() {
    let mut cluster = three();
    cluster.put(1, "a=1");
    cluster.crash(2);
    let (disk, _) = cluster.down.get_mut(&2).unwrap();
    let applied = disk.machine.applied;
    disk.hard_state.commit = 3; // the hard state was not synced before a power failure
    cluster.restart(2);
    let status = cluster.node(2).raft.status();
    assert_eq!(status.committed, applied);
    assert_eq!(status.applied, applied);
}

#[test]
fn a_wal_that_ends_before_the_applied_index_is_rejected() {
    let mut cluster = three();
    cluster.put(1, "a=1");
    cluster.crash(2);
    let (disk, _) = &cluster.down[&2];
    let recovered = Recovered {
        hard_state: disk.hard_state,
        entries: disk.entries.values().take(3).cloned().collect(),
        applied: disk.machine.applied,
        ..Recovered::default()
    };
    let error = RaftNode::new(config(2), recovered).unwrap_err();
    assert!(matches!(error, Error::LogEndsEarly { last_index: 3, applied: 5, .. }), "{error}");
    assert!(error.to_string().contains("ends at 3"), "{error}");
}

#[test]
fn a_log_with_a_gap_is_rejected() {
    let entry = |index, term| Entry { index, term, ..Entry::default() };
    for entries in
        [vec![entry(2, 1)], vec![entry(1, 1), entry(3, 1)], vec![entry(1, 2), entry(2, 1)]]
    {
        let recovered = Recovered { entries, ..Recovered::default() };
        assert!(matches!(RaftNode::new(config(1), recovered), Err(Error::LogGap { .. })));
    }
    let recovered =
        Recovered { snapshot_index: 5, snapshot_term: 1, applied: 4, ..Recovered::default() };
    assert!(matches!(RaftNode::new(config(1), recovered), Err(Error::AppliedBeforeLog { .. })));
}

#[test]
fn a_node_starts_in_the_term_of_entries_whose_hard_state_was_lost() {
    let mut cluster = three();
    cluster.crash(3);
    let (disk, _) = cluster.down.get_mut(&3).unwrap();
    disk.hard_state = HardState { term: 1, vote: 3, commit: 3 };
    cluster.restart(3);
    let status = cluster.node(3).raft.status();
    assert_eq!((status.term, status.vote), (2, None));
}

#[test]
fn late_responses_to_an_old_read_do_not_confirm_a_new_one() {
    let mut cluster = three();
    cluster.put(1, "a=1");
    // A round starts, but the responses to its heartbeats are delayed.
    cluster.node(1).inputs.reads.push(501);
    cluster.turn(1);
    let heartbeats: Vec<Message> = cluster.wire.drain(..).collect();
    for heartbeat in heartbeats {
        cluster.node(heartbeat.to).inputs.messages.push(heartbeat);
    }
    cluster.turn(2);
    cluster.turn(3);
    let late: Vec<Message> = cluster.wire.drain(..).collect();
    assert_eq!(late.len(), 2);
    // The leader is disconnected; the others elect a new one and write. The old leader has not
    // noticed it yet.
    cluster.partition(&[1]);
    cluster.tick(3, ELECTION_TICKS);
    cluster.elect(2);
    cluster.put(2, "a=2");
    cluster.tick(1, 6); // long enough for a retry of the first read
    assert_eq!(cluster.node(1).raft.status().role, Role::Leader);
    cluster.trace.clear();
    cluster.node(1).inputs.reads.push(502);
    cluster.node(1).inputs.messages.extend(late);
    cluster.settle();
    // The first read began before the write, so the old index is correct for it.
    assert_eq!(cluster.trace, ["n1 read ok index 5"]);
    cluster.cut.clear();
    cluster.tick(2, 2);
    cluster.trace.retain(|line| line.contains("read"));
    assert_eq!(cluster.trace, ["n1 read ok index 5", "n1 read ok index 7"]);
}

#[test]
fn every_retry_of_a_read_has_a_new_context() {
    let mut cluster = three();
    cluster.node(2).inputs.reads.push(1);
    let mut contexts = Vec::new();
    for _ in 0..3 {
        cluster.turn(2);
        let is_read_index =
            |message: &Message| message.msg_type == i32::from(MessageType::MsgReadIndex);
        let request = cluster.wire.drain(..).find(is_read_index);
        let request = request.expect("a request to the leader");
        assert!(!contexts.contains(&request.entries), "{contexts:?}");
        contexts.push(request.entries);
        cluster.node(2).inputs.ticks = 5;
    }
}

#[test]
fn a_read_index_response_from_before_a_restart_is_ignored() {
    let mut cluster = three();
    cluster.node(2).inputs.reads.push(1);
    cluster.turn(2);
    let request = cluster.wire.pop_front().unwrap();
    cluster.crash(2);
    cluster.restart(2);
    cluster.tick(1, 1);
    cluster.node(2).inputs.reads.push(2);
    cluster.turn(2);
    cluster.wire.clear();
    let mut late = message(MessageType::MsgReadIndexResp, 1, 2, 2);
    late.index = 4;
    late.entries = request.entries;
    cluster.node(2).inputs.messages.push(late);
    cluster.trace.clear();
    cluster.settle();
    assert_eq!(cluster.trace, Vec::<String>::new());
}

#[test]
fn the_leader_returns_the_read_context_of_a_peer_unchanged() {
    let mut cluster = three();
    let mut ask = message(MessageType::MsgReadIndex, 2, 1, 0);
    ask.entries = vec![Entry { data: b"any bytes".to_vec().into(), ..Entry::default() }];
    let entries = ask.entries.clone();
    cluster.node(1).inputs.messages.push(ask);
    cluster.turn(1);
    let heartbeats: Vec<Message> = cluster.wire.drain(..).collect();
    assert!(heartbeats.iter().all(|m| m.context.len() == 8), "{heartbeats:?}");
    for heartbeat in heartbeats {
        let mut answer = message(MessageType::MsgHeartbeatResp, heartbeat.to, 1, heartbeat.term);
        answer.context = heartbeat.context;
        cluster.node(1).inputs.messages.push(answer);
    }
    cluster.turn(1);
    let answer = cluster.wire.pop_front().unwrap();
    assert_eq!(answer.msg_type, i32::from(MessageType::MsgReadIndexResp));
    assert_eq!((answer.to, answer.index), (2, 4));
    assert_eq!(answer.entries, entries);
}

/// The types of the messages with which member 1 answers the next read of `reader`.
pub(crate) fn answer_to_a_read(cluster: &mut Cluster, reader: u64) -> Vec<MessageType> {
    cluster.node(reader).inputs.reads.push(1);
    cluster.turn(reader);
    let mut request = cluster.wire.pop_front().expect("a request");
    request.to = 1;
    cluster.node(1).inputs.messages.push(request);
    cluster.turn(1);
    cluster.wire.iter().map(Message::msg_type).collect()
}

#[test]
fn the_request_of_a_follower_confirms_the_leader_if_both_are_a_majority() {
    let mut cluster = three();
    assert_eq!(answer_to_a_read(&mut cluster, 2), [MessageType::MsgReadIndexResp]);
    let mut five = Cluster::new(&[1, 2, 3, 4, 5], 1);
    five.elect(1);
    assert_eq!(answer_to_a_read(&mut five, 2), [MessageType::MsgHeartbeat; 4]);
}

#[test]
fn the_request_of_a_follower_of_a_later_term_does_not_confirm_an_old_leader() {
    let mut cluster = three();
    cluster.partition(&[1]);
    cluster.tick(3, ELECTION_TICKS);
    cluster.elect(2);
    cluster.put(2, "a=2");
    assert_eq!(cluster.node(1).raft.status().role, Role::Leader);
    cluster.cut.clear();
    assert_eq!(answer_to_a_read(&mut cluster, 3), [MessageType::MsgHeartbeat; 2]);
}

#[test]
fn many_reads_share_one_round() {
    let mut cluster = three();
    cluster.node(1).inputs.reads.extend(0..1000);
    cluster.turn(1);
    assert_eq!(cluster.wire.len(), 2, "one heartbeat to each follower");
    cluster.settle();
    let answered = cluster.trace.iter().filter(|line| line.contains("read ok")).count();
    assert_eq!(answered, 1000);
}

#[test]
fn reads_fail_without_a_quorum() {
    let mut cluster = three();
    cluster.crash(2);
    cluster.crash(3);
    cluster.read(1);
    cluster.tick(1, 100);
    let failure = ReadFailure::TimedOut.to_string();
    assert!(cluster.trace.iter().any(|line| line.ends_with(&failure)), "{:?}", cluster.trace);
}

#[test]
fn a_leader_without_a_quorum_has_doubts_before_it_steps_down() {
    let mut cluster = three();
    cluster.crash(3);
    for _ in 0..30 {
        cluster.tick(1, 1);
        assert!(!cluster.node(1).raft.may_be_deposed());
    }
    cluster.crash(2);
    cluster.tick(1, 6);
    assert_eq!(cluster.leader(), Some(1));
    assert!(cluster.node(1).raft.may_be_deposed());
}

#[test]
fn a_single_voter_confirms_reads_immediately() {
    let mut cluster = Cluster::new(&[1], 1);
    cluster.elect(1);
    cluster.trace.clear();
    cluster.read(1);
    assert_eq!(cluster.trace, ["n1 read ok index 2"]);
}

#[test]
fn heartbeats_are_answered_while_the_disk_hangs_if_the_term_is_durable() {
    let mut cluster = three();
    cluster.node(2).slow_disk = true;
    cluster.put(1, "a=1");
    let mut heartbeat = message(MessageType::MsgHeartbeat, 1, 2, 2);
    cluster.node(2).inputs.messages.push(heartbeat.clone());
    cluster.turn(2);
    let answer = cluster.wire.pop_front().expect("the response is sent immediately");
    assert_eq!(answer.msg_type, i32::from(MessageType::MsgHeartbeatResp));
    heartbeat.term = 9;
    heartbeat.from = 3;
    cluster.node(2).inputs.messages.push(heartbeat);
    cluster.turn(2);
    assert!(cluster.wire.is_empty(), "term 9 is not durable");
    cluster.sync(2);
    assert_eq!(cluster.node(2).raft.status().term, 9);
}

#[test]
fn a_leader_with_slow_followers_stays_leader() {
    let mut cluster = three();
    cluster.crash(3);
    cluster.node(2).slow_disk = true;
    cluster.put(1, "a=1");
    cluster.tick_all(10 * ELECTION_TICKS);
    assert_eq!(cluster.node(1).raft.status().role, Role::Leader);
    cluster.crash(2);
    cluster.tick(1, 2 * ELECTION_TICKS);
    assert_eq!(
        cluster.node(1).raft.status().role,
        Role::Follower,
        "a leader without a quorum steps down"
    );
}

/// Member 2 has restarted without two entries that it had acknowledged.
fn with_rolled_back_log() -> Cluster {
    let mut cluster = three();
    for n in 0..3 {
        cluster.put(1, &format!("k{n}=v"));
    }
    cluster.crash(2);
    let (disk, _) = cluster.down.get_mut(&2).expect("it has crashed");
    disk.entries.split_off(&6); // 6 and 7 were synced
    disk.machine = crate::harness::Machine::default();
    disk.hard_state.commit = 5;
    cluster.restart(2);
    cluster
}

#[test]
fn the_loss_of_acknowledged_entries_stops_the_member() {
    let mut cluster = with_rolled_back_log();
    cluster.put(1, "more=1"); // with an append, the member learns who the leader is
    cluster.tick(1, 1);
    let stopped = cluster.node(2).stopped.clone();
    // Either the append restored the entries first, or the heartbeat proved the loss.
    if let Some(stop) = stopped {
        assert!(matches!(stop, Stop::LostEntries { last_index: 5, .. }), "{stop}");
    } else {
        assert_eq!(cluster.node(2).machine.keys.len(), 4);
    }

    let mut cluster = with_rolled_back_log();
    // Nothing is written, so the first message of the leader is a heartbeat.
    cluster.tick(1, 1);
    let stopped = &cluster.node(2).stopped;
    assert!(matches!(stopped, Some(Stop::LostEntries { last_index: 5, .. })), "{stopped:?}");

    let mut cluster = three();
    let last = cluster.node(2).raft.status().last_index;
    let mut heartbeat = message(MessageType::MsgHeartbeat, 1, 2, 2);
    heartbeat.commit = last + 5;
    // Anyone may have posted it, so it proves nothing.
    cluster.node(2).inputs.posted.push(heartbeat.clone());
    cluster.settle();
    assert_eq!(cluster.node(2).stopped, None);
    assert_eq!(cluster.node(2).refused.len(), 1);
    cluster.node(2).inputs.messages.push(heartbeat.clone());
    cluster.settle();
    assert!(
        matches!(cluster.node(2).stopped, Some(Stop::LostEntries { commit, .. }) if commit == last + 5)
    );
    // From any other member, the message is dropped and counted.
    heartbeat.from = 3;
    heartbeat.to = 1;
    heartbeat.term = 3;
    cluster.node(1).inputs.messages.push(heartbeat);
    cluster.settle();
    assert_eq!(cluster.node(1).stopped, None);
    assert_eq!(cluster.node(1).raft.status().role, Role::Leader);
    assert_eq!(cluster.node(1).refused.len(), 1);
}

#[test]
fn a_trace_is_reproducible_from_its_seed() {
    let run = |seed| {
        let mut cluster = Cluster::new(&[1, 2, 3], seed);
        cluster.show_messages = true;
        cluster.tick_all(40);
        if let Some(leader) = cluster.leader() {
            cluster.put(leader, "a=1");
            cluster.crash(leader);
        }
        cluster.tick_all(60);
        cluster.trace
    };
    assert_eq!(run(3), run(3));
    assert!((0..5).any(|seed| run(seed) != run(3)));
}

#[test]
fn a_snapshot_that_could_not_be_created_is_requested_again() {
    let mut cluster = one_is_down_and_behind();
    cluster.hold_snapshots = true;
    cluster.restart(3);
    cluster.tick(1, 5);
    let wanted = |cluster: &Cluster| {
        cluster.trace.iter().filter(|line| line.contains("requests a snapshot")).count()
    };
    assert_eq!(wanted(&cluster), 1, "requested once");
    // It could not be created, so it is requested again.
    let failed = SnapshotReady { peer: MemberId(3), snapshot: None };
    cluster.node(1).inputs.snapshots_ready.push(failed);
    cluster.tick(1, 2);
    assert_eq!(wanted(&cluster), 2);
    cluster.hold_snapshots = false;
    let failed = SnapshotReady { peer: MemberId(3), snapshot: None };
    cluster.node(1).inputs.snapshots_ready.push(failed);
    cluster.tick(1, 3);
    assert_eq!(cluster.node(3).machine.keys.len(), 5);
    let status = cluster.node(1).raft.status();
    let peer = status.members.iter().find(|m| m.id == MemberId(3)).unwrap();
    assert_ne!(peer.replication, Replication::Snapshot);
}

#[test]
fn entries_that_are_no_longer_in_memory_are_read_from_the_wal() {
    let mut cluster = three();
    cluster.crash(3);
    let value = "x".repeat(300_000);
    for n in 0..60 {
        cluster.put(1, &format!("k{n}={value}"));
    }
    cluster.tick(1, 2 * ELECTION_TICKS); // the stopped follower no longer counts as connected
    cluster.put(1, "last=1");
    let status = cluster.node(1).raft.status();
    assert!(status.log_bytes < raftnode::LOG_BYTES_MAX + 400_000, "{}", status.log_bytes);
    assert_eq!(status.first_index, 1, "nothing was compacted");
    cluster.restart(3);
    cluster.tick(1, 2);
    assert_eq!(cluster.node(3).machine.keys.len(), 61);
    assert!(cluster.node(1).fetches > 2);
    assert!(!cluster.trace.iter().any(|line| line.contains("snapshot")));
    // If the WAL does not have them either, the peer gets a snapshot.
    cluster.crash(3);
    let (disk, _) = cluster.down.get_mut(&3).unwrap();
    *disk = Disk::default();
    disk.machine.members.clear();
    cluster.node(1).disk.entries.clear();
    cluster.restart(3);
    cluster.put(1, "more=1");
    cluster.tick(1, 3);
    assert_eq!(cluster.node(3).machine.keys.len(), 62);
    assert!(cluster.trace.iter().any(|line| line.contains("requests a snapshot")));
}

/// The database is behind the applied index, and stays there while its disk is full.
#[test]
fn an_old_snapshot_replaces_entries_that_the_wal_has_lost() {
    let mut cluster = three();
    cluster.crash(3);
    cluster.put(1, "deleted=1");
    let snapshot = cluster.node(1).machine.to_snapshot();
    cluster.node(1).disk.entries.clear();
    cluster.tick(1, 2 * ELECTION_TICKS);
    let value = "x".repeat(300_000);
    for n in 0..40 {
        cluster.put(1, &format!("k{n}={value}"));
    }
    cluster.hold_snapshots = true;
    cluster.restart(3);
    cluster.tick(1, 3);
    let ready = SnapshotReady { peer: MemberId(3), snapshot: Some(snapshot) };
    cluster.node(1).inputs.snapshots_ready.push(ready);
    cluster.tick(1, 3);
    assert_eq!(cluster.node(3).machine.keys.len(), 41);
}

#[test]
fn proposals_of_one_turn_are_sent_in_one_append() {
    let mut cluster = three();
    for n in 0..500 {
        cluster.propose(1, Payload::Data(format!("k{n}=v").into_bytes().into()));
    }
    cluster.turn(1);
    assert_eq!(cluster.wire.len(), 2, "one append to each follower");
    assert!(cluster.wire.iter().all(|m| m.entries.len() == 500));
    cluster.settle();
    for n in 0..500 {
        cluster.propose(2, Payload::Data(format!("f{n}=v").into_bytes().into()));
    }
    cluster.turn(2);
    assert_eq!(cluster.wire.len(), 1, "one forwarded proposal");
    cluster.settle();
    assert_eq!(cluster.node(3).machine.keys.len(), 1000);
}

#[test]
fn batches_do_not_exceed_the_message_size_limit() {
    let mut cluster = three();
    let value = vec![b'x'; 400_000];
    for _ in 0..6 {
        cluster.propose(2, Payload::Data(value.clone().into()));
    }
    cluster.turn(2);
    assert_eq!(cluster.wire.len(), 3);
    cluster.settle();
    assert_eq!(cluster.node(3).raft.status().applied, 10);
}

#[test]
fn a_proposal_without_a_leader_is_returned() {
    let mut cluster = Cluster::new(&[1, 2, 3], 1);
    cluster.put(1, "a=1");
    assert_eq!(cluster.trace, ["n1 drops proposal: no leader"]);
}

/// Rejects the second change that it checks.
struct RejectSecond(u32);

impl ConfChangeChecker for RejectSecond {
    fn check(
        &mut self,
        _: &ConfChange,
        from: Option<MemberId>,
        _: Option<u64>,
        status: &Status,
    ) -> Result<(), String> {
        assert_eq!(status.role, Role::Leader);
        self.0 += 1;
        if self.0 == 2 {
            return Err(format!("the second, from {from:?}"));
        }
        Ok(())
    }
}

/// Three members; the first one is the leader and has this checker.
fn three_with_a_checker(checker: impl ConfChangeChecker + 'static) -> Cluster {
    let mut cluster = three();
    cluster.crash(1);
    let (disk, seed) = cluster.down.remove(&1).expect("it was stopped above");
    let mut node = Node::start(1, seed, disk.clone());
    let mut with_checker = config(1);
    with_checker.checker = Some(Box::new(checker));
    node.raft = RaftNode::new(
        with_checker,
        Recovered {
            hard_state: disk.hard_state,
            conf_state: node.raft.conf_state(),
            entries: disk.entries.values().cloned().collect(),
            applied: disk.machine.applied,
            ..Recovered::default()
        },
    )
    .expect("a valid disk");
    cluster.nodes.insert(1, node);
    for id in [2, 3] {
        cluster.tick(id, ELECTION_TICKS);
    }
    cluster.elect(1);
    cluster.trace.clear();
    cluster
}

#[test]
fn the_leader_checks_its_own_and_forwarded_conf_changes() {
    let mut cluster = three_with_a_checker(RejectSecond(0));
    cluster.change(1, &learner(8));
    cluster.change(2, &learner(9)); // forwarded, then rejected
    assert_eq!(cluster.node(1).raft.conf_state().learners, [8]);
    assert!(
        cluster.node(1).refused[0].contains("the second, from Some"),
        "{:?}",
        cluster.node(1).refused
    );
    cluster.change(2, &learner(9));
    assert_eq!(cluster.node(1).raft.conf_state().learners, [8, 9]);
}

#[test]
fn the_status_has_the_progress_and_last_contact_of_each_member() {
    let mut cluster = three();
    cluster.crash(3);
    cluster.tick(1, 4);
    cluster.put(1, "a=1");
    let status = cluster.node(1).raft.status();
    assert_eq!(status.role, Role::Leader);
    assert_eq!((status.committed, status.applied), (5, 5));
    let ids: Vec<u64> = status.members.iter().map(|m| m.id.0).collect();
    assert_eq!(ids, [1, 2, 3]);
    assert_eq!(status.members[1].matched, 5);
    assert_eq!(status.members[1].last_contact_ticks, Some(0));
    assert_eq!(status.members[2].matched, 4);
    assert!(status.members[2].last_contact_ticks >= Some(4));
}

#[test]
fn a_turn_without_inputs_has_no_effects() {
    let mut cluster = three();
    let effects = cluster.node(1).raft.turn(Inputs::default());
    assert_eq!(format!("{effects:?}"), format!("{:?}", raftnode::Effects::default()));
}

#[test]
fn a_message_is_forwarded_only_once() {
    let mut cluster = three();
    for (msg_type, at) in [(MessageType::MsgProp, 2), (MessageType::MsgReadIndex, 3)] {
        let mut to_a_follower = message(msg_type, 5 - at, at, 0);
        to_a_follower.entries = vec![Entry { data: b"k=v".to_vec().into(), ..Entry::default() }];
        cluster.node(at).inputs.messages.push(to_a_follower);
        cluster.turn(at);
        let mut forwarded = cluster.wire.pop_front().expect("a message to the leader");
        assert_eq!((forwarded.from, forwarded.to), (5 - at, 1));
        forwarded.to = 5 - at;
        forwarded.from = at;
        cluster.node(5 - at).inputs.messages.push(forwarded);
        cluster.turn(5 - at);
        assert!(cluster.wire.is_empty(), "not a second time");
    }
}

#[test]
fn a_new_leader_appends_no_conf_change_before_it_applied_an_entry_of_its_term() {
    let mut cluster = three();
    for id in [2, 3] {
        cluster.node(id).slow_disk = true;
    }
    cluster.node(1).inputs.transfer_to = Some(MemberId(2));
    cluster.settle();
    cluster.sync(2); // its vote
    cluster.node(3).slow_disk = false;
    cluster.sync(3);
    cluster.crash(1);
    cluster.crash(3); // the first entry of the term gets no acknowledgement
    assert_eq!(cluster.node(2).raft.status().role, Role::Leader);
    assert!(cluster.node(2).raft.status().conf_change_pending);
    cluster.trace.clear();
    cluster.change(2, &learner(4));
    let pending = "n2 drops proposal: an earlier conf change is not applied yet";
    assert_eq!(cluster.trace, [pending]);
    cluster.node(2).slow_disk = false;
    cluster.sync(2);
    cluster.restart(3);
    cluster.tick(2, 2);
    cluster.change(2, &learner(4));
    assert_eq!(cluster.node(2).raft.conf_state().learners, [4]);
}

#[test]
fn a_local_conf_change_is_not_forwarded() {
    let mut cluster = three();
    let change = learner(4).to_conf_change(1);
    cluster.propose(2, local_change(&change, None));
    cluster.settle();
    assert_eq!(cluster.trace, ["n2 drops proposal: this member is not the leader"]);
    cluster.propose(1, local_change(&change, None));
    cluster.settle();
    assert_eq!(cluster.node(3).raft.conf_state().learners, [4]);
}

/// Allows a change only for the expected number.
struct ExpectNumber(u64);

impl ConfChangeChecker for ExpectNumber {
    fn check(
        &mut self,
        _: &ConfChange,
        _: Option<MemberId>,
        condition: Option<u64>,
        _: &Status,
    ) -> Result<(), String> {
        match condition {
            None => Ok(()),
            Some(expected) if expected == self.0 => Ok(()),
            Some(expected) => Err(format!("expected {expected}, found {}", self.0)),
        }
    }
}

/// A change that is dropped because another one is pending can be proposed again with its
/// condition.
#[test]
fn a_dropped_conf_change_is_returned_with_its_condition() {
    let mut cluster = three_with_a_checker(ExpectNumber(7));
    for id in [2, 3] {
        cluster.node(id).slow_disk = true;
    }
    let first = learner(8).to_conf_change(1);
    cluster.propose(1, local_change(&first, Some(7)));
    cluster.settle();
    let second = local_change(&learner(9).to_conf_change(2), Some(6));
    cluster.propose(1, second.clone());
    cluster.settle();
    let dropped = cluster.node(1).dropped.pop().expect("the first one is not applied");
    assert_eq!(dropped.reason, DropReason::ConfChangePending);
    assert_eq!(dropped.payload, second);
    for id in [2, 3] {
        cluster.node(id).slow_disk = false;
        cluster.sync(id);
    }
    cluster.settle();
    assert_eq!(cluster.node(1).raft.conf_state().learners, [8]);
    cluster.propose(1, dropped.payload);
    cluster.settle();
    let dropped = cluster.node(1).dropped.pop().expect("the proposal is dropped");
    let refused = DropReason::Refused("expected 6, found 7".to_owned());
    assert_eq!(dropped.reason, refused);
    assert_eq!(cluster.node(1).raft.conf_state().learners, [8]);
}

/// A leader of two voters removes itself. The other voter has the entry, but has not learned that
/// it is committed.
fn removed_leader_of_two_voters() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2], 1);
    cluster.elect(1);
    let remove = Change::Remove(MemberId(1)).to_conf_change(1);
    cluster.propose(1, Payload::ConfChange(remove));
    cluster.turn(1); // appends
    cluster.turn(1); // the entry is durable
    let append = cluster.wire.pop_front().expect("to the follower");
    cluster.node(2).inputs.messages.push(append);
    cluster.turn(2);
    cluster.turn(2);
    let answer = cluster.wire.pop_front().expect("to the leader");
    cluster.node(1).inputs.messages.push(answer);
    cluster.propose(1, Payload::Data("late=1".into())); // appended, and never committed
    cluster.turn(1); // commits
    cluster.turn(1); // the commit index is durable
    cluster.turn(1); // applies
    assert!(cluster.node(1).raft.status().removed);
    assert!(cluster.node(1).stopped.is_none(), "not yet");
    cluster.wire.clear(); // the messages with the commit index are lost
    assert_eq!(cluster.node(2).raft.conf_state().voters, [1, 2]);
    cluster
}

#[test]
fn the_last_voter_learns_that_the_removal_of_its_leader_is_committed() {
    let mut cluster = removed_leader_of_two_voters();
    cluster.tick(1, 2);
    assert_eq!(cluster.node(2).raft.conf_state().voters, [2]);
    // MsgTimeoutNow makes it campaign immediately.
    assert_eq!(cluster.node(2).raft.status().role, Role::Leader);
    cluster.put(2, "a=1");
    assert_eq!(cluster.node(2).machine.keys.len(), 1);
    cluster.tick(1, 8);
    assert!(matches!(cluster.node(1).stopped, Some(Stop::Removed { index: 4 })));
}

#[test]
fn a_removed_member_votes_for_a_voter_that_has_not_applied_the_removal() {
    for removed_restarts in [false, true] {
        let mut cluster = removed_leader_of_two_voters();
        cluster.crash(2);
        cluster.tick(1, 3 * ELECTION_TICKS);
        assert!(matches!(cluster.node(1).stopped, Some(Stop::Removed { .. })));
        if removed_restarts {
            cluster.crash(1);
            cluster.restart(1);
        }
        cluster.restart(2);
        assert_eq!(cluster.node(2).raft.conf_state().voters, [1, 2]);
        // It campaigns twice: from the first rejection it learns that the removal is committed.
        cluster.tick_all(5 * ELECTION_TICKS);
        assert_eq!(cluster.leader(), Some(2));
        assert_eq!(cluster.node(2).raft.conf_state().voters, [2]);
        cluster.crash(1);
        cluster.put(2, "a=1");
        assert_eq!(cluster.node(2).machine.keys.len(), 1);
    }
}

#[test]
fn a_removed_member_neither_campaigns_nor_accepts_requests() {
    let mut cluster = removed_leader_of_two_voters();
    cluster.crash(2);
    cluster.crash(1);
    cluster.restart(1);
    let term = cluster.node(1).raft.status().term;
    cluster.show_messages = true;
    cluster.trace.clear();
    cluster.tick(1, 20 * ELECTION_TICKS);
    assert_eq!(cluster.trace, [""; 0]);
    cluster.put(1, "a=1");
    let dropped = cluster.node(1).dropped.pop().expect("the proposal is dropped");
    assert_eq!(dropped.reason, DropReason::Removed);
    let status = cluster.node(1).raft.status();
    assert!(status.removed && status.role == Role::Follower && status.term == term);
}

#[test]
fn an_applied_conf_change_is_still_committed_after_a_restart() {
    let mut cluster = Cluster::new(&[1, 2], 1);
    cluster.elect(1);
    cluster.change(1, &Change::Remove(MemberId(1)));
    assert_eq!(cluster.node(2).raft.conf_state().voters, [2]);
    // The removed member shuts down, because all others have applied the removal. The last voter
    // must not need it any more.
    cluster.crash(1);
    cluster.crash_before_commit(2);
    cluster.restart(2);
    assert_eq!(cluster.node(2).raft.conf_state().voters, [2]);
    cluster.tick(2, 2 * ELECTION_TICKS);
    cluster.put(2, "a=1");
    assert_eq!(cluster.node(2).machine.keys.len(), 1);
}

/// Returns a proposal that n3 has sent to the leader n1, and that has not arrived.
fn forwarded_by_3(cluster: &mut Cluster) -> raftpb::Message {
    cluster.propose(3, Payload::Data("a=1".into()));
    cluster.turn(3);
    let proposal = cluster.wire.pop_front().expect("to the leader");
    assert_eq!((proposal.from, proposal.to), (3, 1));
    assert!(cluster.wire.is_empty());
    proposal
}

/// Returns how often each member has applied the write.
fn applied(cluster: &mut Cluster) -> [usize; 3] {
    [1, 2, 3].map(|id| {
        let log = &cluster.node(id).machine.log;
        log.iter().filter(|line| line.ends_with(":a=1")).count()
    })
}

#[test]
fn a_forwarded_proposal_waits_during_a_leadership_transfer() {
    // The transfer fails, because n2 is disconnected.
    let mut cluster = three();
    cluster.partition(&[2]);
    cluster.node(1).inputs.transfer_to = Some(MemberId(2));
    cluster.settle();
    cluster.put(3, "a=1");
    assert_eq!(applied(&mut cluster), [0, 0, 0]);
    cluster.cut.clear();
    cluster.tick(1, 2 * ELECTION_TICKS);
    assert_eq!(cluster.leader(), Some(1));
    assert_eq!(applied(&mut cluster), [1, 1, 1]);

    // When the proposal arrives at the old leader, there is a new one: a third member, or the
    // sender.
    for next in [2, 3] {
        let mut cluster = three();
        let proposal = forwarded_by_3(&mut cluster);
        cluster.node(1).inputs.transfer_to = Some(MemberId(next));
        cluster.settle();
        assert_eq!(cluster.leader(), Some(next));
        cluster.node(1).inputs.messages.push(proposal);
        cluster.settle();
        assert_eq!(applied(&mut cluster), [1, 1, 1], "n{next} is the leader");
    }
}

#[test]
fn a_forwarded_proposal_waits_for_the_next_leader_until_its_client_times_out() {
    for waits in [true, false] {
        let mut cluster = three();
        let proposal = forwarded_by_3(&mut cluster);
        cluster.crash(1);
        cluster.restart(1);
        cluster.node(1).inputs.messages.push(proposal);
        cluster.settle();
        if !waits {
            cluster.partition(&[1]);
            cluster.tick(1, 100);
            cluster.cut.clear();
        }
        cluster.tick(2, ELECTION_TICKS);
        cluster.tick(3, ELECTION_TICKS);
        cluster.elect(2);
        assert_eq!(applied(&mut cluster), [usize::from(waits); 3]);
    }
}

fn long(text: &str, bytes: usize) -> Payload {
    Payload::Data(format!("{text}={}", "x".repeat(bytes)).into_bytes().into())
}

#[test]
fn a_follower_that_cannot_apply_accepts_appends_up_to_its_memory_limit() {
    let mut cluster = three();
    cluster.node(3).cannot_apply = true;
    let max = FOLLOWER_UNAPPLIED_BYTES_MAX;
    let entry = 90_000;
    for n in 0..2 * max / entry {
        cluster.propose(1, long(&format!("k{n}"), entry as usize));
        cluster.settle();
        cluster.tick(1, 1);
    }
    let status = cluster.node(3).raft.status();
    let held = status.unapplied_bytes;
    assert!(held > max && held < max + 2 * entry, "{held} bytes");
    assert!(status.last_index < cluster.node(1).raft.status().last_index);
    assert_eq!(cluster.leader(), Some(1), "it is still a follower");
    // It catches up.
    cluster.resume_apply(3);
    cluster.tick(1, 3);
    let expected = cluster.node(1).machine.keys.clone();
    assert_eq!(cluster.node(3).machine.keys, expected);
    assert_eq!(cluster.node(3).raft.status().unapplied_bytes, 0);
}

#[test]
fn a_leader_that_cannot_apply_accepts_proposals_up_to_its_memory_limit() {
    let mut cluster = Cluster::new(&[1], 1);
    cluster.elect(1);
    cluster.node(1).cannot_apply = true;
    let entry = 900_000;
    for n in 0..8 {
        cluster.propose(1, long(&format!("k{n}"), entry as usize));
        cluster.settle();
    }
    let held = cluster.node(1).raft.status().unapplied_bytes;
    let max = UNAPPLIED_BYTES_MAX;
    assert!(held > max && held < max + 2 * entry, "{held} bytes");
    let reasons = |cluster: &mut Cluster| -> Vec<DropReason> {
        let dropped = cluster.node(1).dropped.drain(..);
        dropped.map(|dropped| dropped.reason).collect()
    };
    assert_eq!(reasons(&mut cluster), vec![DropReason::TooManyUnapplied; 3]);
    cluster.resume_apply(1);
    cluster.put(1, "after=1");
    assert_eq!(reasons(&mut cluster), []);
    assert_eq!(cluster.node(1).machine.keys.len(), 6);
}

#[test]
fn reads_repeat_a_probe_only_once_in_a_tick() {
    let mut cluster = three();
    cluster.crash(2);
    cluster.node(3).slow_disk = true;
    cluster.put(1, "a=1");
    cluster.node(1).inputs.unreachable.push(MemberId(3));
    cluster.tick_all(1);
    cluster.show_messages = true;
    for _ in 0..3 {
        cluster.tick_all(1);
        for _ in 0..10 {
            cluster.read(1);
        }
    }
    let count = |start| cluster.trace.iter().filter(|line| line.starts_with(start)).count();
    assert_eq!(count("n1 read ok"), 30);
    assert_eq!(count("n1 → n3 MsgApp"), 3);
    cluster.sync(3);
    assert!(cluster.node(1).machine.keys.contains_key("a"));
}

#[test]
fn a_member_that_cannot_apply_votes_for_one_that_can() {
    // The seed draws the election timeouts.
    for seed in 0..40 {
        let mut cluster = Cluster::new(&[1, 2, 3], seed);
        cluster.elect(1);
        cluster.node(3).inputs.is_fit_to_lead = Some(false);
        cluster.tick_all(1);
        cluster.crash(1);
        cluster.tick_all(6 * ELECTION_TICKS);
        assert_eq!(cluster.leader(), Some(2), "seed {seed}");
        let led = |line: &String| line.starts_with("n3 Leader");
        assert!(!cluster.trace.iter().any(led), "seed {seed}");
    }
}

#[test]
fn a_transfer_to_a_member_that_cannot_apply_is_rejected() {
    let mut cluster = three();
    cluster.node(2).cannot_apply = true;
    cluster.put(1, "a=1");
    // It learns from a heartbeat that the entry is committed; its timeout starts then.
    cluster.tick_all(2 * ELECTION_TICKS);
    cluster.node(1).inputs.transfer_to = Some(MemberId(2));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(1));
    let refused = cluster.node(2).refused.last().cloned().unwrap_or_default();
    assert!(refused.contains("cannot apply"), "{refused}");
    cluster.tick_all(ELECTION_TICKS);
    cluster.resume_apply(2);
    cluster.tick_all(5 * ELECTION_TICKS);
    cluster.node(1).inputs.transfer_to = Some(MemberId(2));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(2));
}

#[test]
fn a_member_that_follows_a_leader_ignores_senders_that_are_no_members() {
    let mut cluster = three();
    let term = cluster.node(2).raft.status().term;
    for at in [1, 2] {
        for kind in [MessageType::MsgHeartbeat, MessageType::MsgVote] {
            let forged = message(kind, 9, at, term + 5);
            cluster.node(at).inputs.messages.push(forged);
            cluster.settle();
            assert_eq!(cluster.node(at).raft.status().term, term, "{kind:?}");
        }
        assert_eq!(cluster.node(at).refused.len(), 2);
    }
    // Without a leader, the sender may be a new leader that this member does not know yet.
    cluster.partition(&[2]);
    cluster.tick(2, 2 * ELECTION_TICKS);
    let heartbeat = message(MessageType::MsgHeartbeat, 9, 2, term + 5);
    cluster.node(2).inputs.messages.push(heartbeat);
    cluster.settle();
    assert_eq!(cluster.node(2).raft.status().term, term + 5);
}

/// Three voters become five while n3 is down. It then receives both changes, and a power failure
/// keeps them without the commit index. Its log is as long as that of n2, which would vote for it.
#[test]
fn a_torn_write_does_not_let_two_of_five_voters_elect_a_leader() {
    let mut cluster = three();
    for id in [4, 5] {
        cluster.join(id);
        cluster.change(1, &learner(id));
    }
    cluster.tick_all(2);
    cluster.crash(3);
    cluster.change(1, &Change::Promote(MemberId(4)));
    cluster.change(1, &Change::Promote(MemberId(5)));
    assert_eq!(cluster.node(1).raft.conf_state().voters, [1, 2, 3, 4, 5]);
    let log = cluster.node(1).disk.entries.clone();
    let (torn, _) = cluster.down.get_mut(&3).expect("n3 is down");
    torn.entries = log;
    cluster.partition(&[2, 3]);
    cluster.put(1, "acknowledged=1");

    cluster.crash(2);
    cluster.restart(2);
    cluster.restart(3);
    for _ in 0..10 * ELECTION_TICKS {
        cluster.tick(3, 1);
        assert_ne!(cluster.node(3).raft.status().role, Role::Leader);
    }
    cluster.cut.clear();
    cluster.tick_all(3 * ELECTION_TICKS);
    assert!(cluster.node(3).machine.keys.contains_key("acknowledged"));
}

#[test]
fn a_part_of_the_bootstrap_entries_does_not_make_a_cluster_of_one() {
    let mut disk = Cluster::new(&[1, 2, 3], 1).node(1).disk.clone();
    disk.entries.remove(&3);
    disk.hard_state = HardState::default();
    let status = Node::start(1, 1, disk).raft.status();
    assert_eq!(status.committed, 0);
    assert!(status.members.is_empty(), "{status:?}");
}

#[test]
fn a_pause_of_all_members_causes_no_election_but_ages_their_contacts() {
    let mut cluster = three();
    cluster.tick_all(1);
    let term = cluster.node(1).raft.status().term;
    for pause in 1..3 * ELECTION_TICKS {
        // The followers resume first.
        for id in [2, 3, 1] {
            let inputs = &mut cluster.node(id).inputs;
            inputs.add_due_ticks(pause);
            cluster.turn(id);
            let status = cluster.node(id).raft.status();
            assert_eq!(status.leader, Some(MemberId(1)), "n{id} after {pause}");
            let other = status.members.iter().find(|member| member.id.0 != id);
            let silence = other.and_then(|member| member.last_contact_ticks);
            assert!(silence >= Some(u64::from(pause)), "{status:?}");
        }
        cluster.settle();
    }
    assert_eq!(cluster.node(1).raft.status().term, term);
}
