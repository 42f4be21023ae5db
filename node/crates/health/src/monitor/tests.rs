//! Scenarios of one member of three, in samples of half a second.

use super::*;

const BOTH_SERVE: Peers = Peers { serving: 2, ..NONE_BETTER };
const ONE_RELAYS: Peers = Peers { relay: Some(2), ..BOTH_SERVE };
const BOTH_SILENT: Peers = Peers { silent: 2, ..NONE_BETTER };
const NONE_BETTER: Peers = Peers {
    voters: 3,
    serving: 0,
    silent: 0,
    down: 0,
    leader_serves: false,
    relay: None,
    is_relay_down: false,
};

struct Member {
    monitor: Monitor,
    sample: Sample,
    serves_reads: bool,
    peers: Peers,
}

impl Member {
    fn healthy() -> Member {
        let sample = Sample {
            has_leader: true,
            leader_changes: 1,
            may_withdraw: true,
            has_clients: true,
            ..Sample::default()
        };
        let mut member =
            Member { monitor: Monitor::default(), sample, serves_reads: true, peers: BOTH_SERVE };
        member.run(20);
        member
    }

    fn stalled(has_leader: bool, peers: Peers) -> Member {
        let mut member = Member { serves_reads: false, peers, ..Member::healthy() };
        member.sample.has_leader = has_leader;
        member.run(READ_PAUSE + READ_STALLED);
        member
    }

    fn run(&mut self, samples: u32) {
        for _ in 0..samples {
            self.monitor.sample(self.sample);
            while (self.monitor.begins_read() || self.monitor.read_waited.is_some())
                && self.serves_reads
            {
                self.monitor.read_served();
            }
            if self.monitor.begins_check(false) {
                self.monitor.peers_checked(self.peers);
            }
        }
    }

    /// Runs with new entries in each sample, of which the own log lacks the newest `behind`.
    fn write(&mut self, samples: u32, behind: u64) {
        for _ in 0..samples {
            self.sample.last_index += 10;
            self.sample.committed = self.sample.last_index;
            self.sample.persisted = self.sample.last_index.saturating_sub(behind);
            self.run(1);
        }
    }

    fn verdict(&self) -> (Service, Vec<Cause>) {
        let findings = self.monitor.findings();
        (self.monitor.service(), findings.iter().map(|finding| finding.cause).collect())
    }

    fn samples_until_return(&mut self) -> usize {
        self.serves_reads = true;
        let is_away = |_: &u32| {
            self.run(1);
            self.monitor.service().is_withdrawn()
        };
        (0..100).take_while(is_away).count()
    }
}

#[test]
fn a_stalled_member_withdraws_only_if_the_others_may_do_better() {
    use Cause::{CutOff, FallsBehind, NoQuorum, Overloaded};
    use Service::{Isolated, Serving, Withdrawn};
    let peers = |voters, serving, silent| Peers { voters, serving, silent, ..NONE_BETTER };
    for (has_leader, peers, service, cause) in [
        (true, BOTH_SERVE, Withdrawn, FallsBehind),
        (false, peers(3, 1, 1), Withdrawn, CutOff),
        (false, BOTH_SILENT, Isolated, CutOff),
        (true, peers(3, 1, 1), Serving, FallsBehind),
        (true, Peers { leader_serves: true, ..peers(3, 1, 1) }, Withdrawn, FallsBehind),
        (true, Peers { leader_serves: true, ..peers(3, 1, 0) }, Serving, FallsBehind),
        (true, NONE_BETTER, Serving, Overloaded),
        (true, peers(3, 1, 0), Serving, FallsBehind),
        (false, NONE_BETTER, Serving, NoQuorum),
        (false, peers(3, 0, 1), Serving, NoQuorum),
        (true, peers(1, 0, 0), Serving, Overloaded),
        (true, peers(2, 1, 0), Serving, FallsBehind),
        (true, peers(5, 3, 0), Withdrawn, FallsBehind),
        (true, peers(5, 2, 0), Serving, FallsBehind),
    ] {
        assert_eq!(
            Member::stalled(has_leader, peers).verdict(),
            (service, vec![cause]),
            "{peers:?}"
        );
    }
}

#[test]
fn a_short_stall_changes_nothing() {
    let mut member = Member::healthy();
    for _ in 0..20 {
        member.serves_reads = false;
        for _ in 0..READ_STALLED {
            member.run(1);
            assert_eq!(member.verdict(), (Service::Serving, vec![]));
        }
        member.serves_reads = true;
        member.run(1);
    }
}

#[test]
fn a_member_that_must_not_withdraw_still_reports_the_cause() {
    let mut member = Member::stalled(true, BOTH_SERVE);
    member.sample.may_withdraw = false;
    member.run(1);
    assert_eq!(member.verdict(), (Service::Serving, vec![Cause::FallsBehind]));
}

#[test]
fn the_end_of_a_long_election_is_no_reason_to_withdraw() {
    let mut member = Member::stalled(false, NONE_BETTER);
    member.sample.has_leader = true;
    member.sample.leader_changes += 1;
    member.peers = BOTH_SERVE;
    member.run(NEW_LEADER_GRACE);
    assert_eq!(member.verdict(), (Service::Serving, vec![]));
    member.run(1);
    assert_eq!(member.monitor.service(), Service::Withdrawn);
}

#[test]
fn peers_that_learn_of_an_election_first_are_no_reason_to_withdraw() {
    let mut member = Member::stalled(false, NONE_BETTER);
    member.monitor.peers_checked(ONE_RELAYS);
    assert_eq!(member.monitor.service(), Service::Serving);
    member.monitor.sample(member.sample);
    assert_eq!(member.monitor.service(), Service::Serving);
    member.monitor.read_served();
    member.run(PEERS_SERVE_MIN);
    assert_eq!(member.monitor.service(), Service::Serving);
}

#[test]
fn a_member_rejects_calls_only_while_its_read_waits() {
    let mut member = Member::stalled(true, BOTH_SERVE);
    assert_eq!(member.monitor.service(), Service::Withdrawn);
    // Each read needs longer than a stall, as with syncs of three seconds.
    for _ in 0..20 {
        member.monitor.read_served();
        assert_eq!(member.monitor.service(), Service::Serving);
        assert!(member.monitor.begins_read());
        for _ in 1..READ_TIMED_OUT {
            member.run(1);
            assert_eq!(member.monitor.service(), Service::Serving);
        }
    }
    member.run(1);
    assert_eq!(member.monitor.service(), Service::Withdrawn);
}

#[test]
fn a_slow_or_damaged_member_relays_and_rejects_nothing() {
    let mut member = Member { peers: ONE_RELAYS, ..Member::healthy() };
    member.write(SLOW_SCORE + 2, 11);
    assert_eq!(member.verdict(), (Service::Relaying, vec![Cause::DiskSlow]));
    assert_eq!(member.monitor.relay(), Some(2));
    member.write(3, 0);
    assert_eq!(member.verdict(), (Service::Serving, vec![]));

    member.sample.is_damaged = true;
    member.run(2);
    assert_eq!(member.verdict(), (Service::Relaying, vec![]));
}

#[test]
fn the_relay_stays_with_a_peer_that_is_late_and_leaves_one_that_is_down() {
    let mut member = Member::stalled(true, ONE_RELAYS);
    let other = Peers { relay: Some(3), ..BOTH_SERVE };
    let mut check = |peers, times| {
        (0..times).for_each(|_| member.monitor.peers_checked(peers));
        member.monitor.relay()
    };
    for _ in 0..3 {
        assert_eq!(check(other, RELAY_MISSES_MAX), Some(2));
        assert_eq!(check(ONE_RELAYS, 1), Some(2));
    }
    assert_eq!(check(other, RELAY_MISSES_MAX + 1), Some(3));
    assert_eq!(check(Peers { is_relay_down: true, ..ONE_RELAYS }, 1), Some(2));
    assert_eq!(check(BOTH_SERVE, RELAY_MISSES_MAX + 1), None);
}

#[test]
fn a_slow_leader_stays_after_many_changes_of_the_leader() {
    let mut member = Member::healthy();
    member.write(SLOW_SCORE + 1, 11);
    let mut hand_overs = 0;
    for _ in 0..10 * RECENT_LEADER_SAMPLES {
        if member.monitor.is_slower_than_peers(true) {
            member.sample.leader_changes += 1;
            hand_overs += 1;
        }
        member.write(1, 11);
    }
    assert!((10..=10 + RECENT_LEADERS_MAX).contains(&hand_overs), "{hand_overs}");
}

#[test]
fn a_relay_ends_at_once_and_after_each_relapse_later() {
    let mut member = Member::stalled(true, ONE_RELAYS);
    let mut waits = Vec::new();
    for healthy in [1, 1, 1, 1, RELAPSE_WINDOW, 0] {
        waits.push(member.samples_until_return());
        member.run(healthy);
        member.serves_reads = false;
        member.run(READ_PAUSE + READ_STALLED);
    }
    assert_eq!(waits, [0, 10, 20, 30, 30, 0]);
}

#[test]
fn an_unstable_member_returns_when_no_peer_accepts_its_calls() {
    for peers in [BOTH_SERVE, BOTH_SILENT] {
        let mut member = Member::stalled(true, ONE_RELAYS);
        member.samples_until_return();
        member.serves_reads = false;
        member.run(READ_PAUSE + READ_STALLED);
        member.serves_reads = true;
        member.run(1);
        assert_eq!(member.verdict(), (Service::Relaying, vec![Cause::Unstable]));
        member.peers = peers;
        member.run(RELAY_CHECK_PAUSE + RELAY_MISSES_MAX);
        assert_eq!(member.verdict(), (Service::Serving, vec![]));
    }
}

#[test]
fn a_disk_is_slow_if_it_keeps_trailing_a_quorum() {
    let mut member = Member::healthy();
    member.write(100, 10);
    for _ in 0..20 {
        member.write(PROMPT_CREDIT, 11);
        assert_eq!(member.verdict(), (Service::Serving, vec![]));
        member.write(1, 0);
    }
    member.write(SLOW_SCORE, 11);
    assert_eq!(member.verdict(), (Service::Serving, vec![Cause::DiskSlow]));
    assert!(member.monitor.is_slower_than_peers(true));
    member.write(3, 0);
    assert_eq!(member.verdict(), (Service::Serving, vec![]));
}

#[test]
fn a_disk_that_stores_nothing_is_not_called_slow() {
    let mut member = Member::healthy();
    member.write(5, 0);
    for _ in 0..20 {
        member.write(1, member.sample.last_index + 10 - member.sample.persisted);
        assert_eq!(member.verdict(), (Service::Serving, vec![]));
    }
    assert!(member.monitor.is_slower_than_peers(true));
    member.write(1, 11);
    assert_eq!(member.verdict(), (Service::Serving, vec![Cause::DiskSlow]));
}

#[test]
fn a_check_from_before_an_election_is_no_reason_to_withdraw() {
    let mut member = Member { serves_reads: false, ..Member::healthy() };
    while member.monitor.peers.is_none() {
        member.run(1);
    }
    assert!(member.monitor.begins_check(false));
    member.sample.has_leader = false;
    for _ in 0..READ_STALLED {
        member.monitor.sample(member.sample);
    }
    member.monitor.peers_checked(BOTH_SERVE);
    assert_eq!(member.verdict(), (Service::Serving, vec![]));
    assert!(member.monitor.begins_check(true) && !member.monitor.begins_check(true));
}

#[test]
fn a_stalled_member_returns_only_if_the_others_are_no_better_twice() {
    let mut member = Member::stalled(true, BOTH_SERVE);
    let one_serves = Peers { serving: 1, ..NONE_BETTER };
    for peers in [NONE_BETTER, BOTH_SERVE, one_serves, one_serves, NONE_BETTER] {
        member.peers = peers;
        member.run(1);
        assert_eq!(member.monitor.service(), Service::Withdrawn);
    }
    member.run(1);
    assert_eq!(member.verdict(), (Service::Serving, vec![Cause::Overloaded]));
}

#[test]
fn entries_that_no_quorum_stores_are_reported_and_the_member_keeps_serving() {
    let mut member = Member::healthy();
    member.sample.last_index += 1;
    member.run(COMMIT_STALLED);
    assert_eq!(member.verdict(), (Service::Serving, vec![]));
    member.run(1);
    assert_eq!(member.verdict(), (Service::Serving, vec![Cause::NothingCommits]));
    assert!(!member.monitor.is_slower_than_peers(true));
    member.write(1, 0);
    assert_eq!(member.verdict(), (Service::Serving, vec![]));
}

#[test]
fn a_long_heartbeat_or_election_timeout_is_no_finding() {
    let mut member = Member::healthy();
    member.sample.last_index += 1;
    member.run(1);
    member.sample.are_indexes_old = true;
    member.run(2 * COMMIT_STALLED);
    assert_eq!(member.verdict(), (Service::Serving, vec![]));

    let leader_is_down = Peers { down: 1, ..NONE_BETTER };
    assert_eq!(Member::stalled(true, leader_is_down).verdict(), (Service::Serving, vec![]));
}

#[test]
fn a_member_without_work_seldom_wakes_its_peers() {
    let mut monitor = Monitor::default();
    let reads = (0..100).filter(|_| {
        monitor.sample(Sample { has_leader: true, ..Sample::default() });
        let begins = monitor.begins_read();
        monitor.read_served();
        begins
    });
    assert_eq!(reads.count(), 10);
}
