//! The monitor: judges the progress of a member, and decides when it withdraws from its clients.
//!
//! The member makes linearizable reads of its own. Such a read needs all that a client needs: a leader,
//! the link to it, the disk and the applier. If it stalls, the member asks its peers for a read.
//!
//! There are two remedies, and each needs its own proof:
//!
//! | remedy | begins | ends |
//! |---|---|---|
//! | relay calls | the own read stalls or the disk is slow, and a peer accepts calls | the own read is prompt, or no peer accepts them |
//! | reject calls | the own read has stalled and still waits, and the others do better or are silent | that read is served, however late |
//!
//! A relayed call is served, so the relay may last longer than its cause. A rejection helps only a
//! client with another endpoint, so it lasts only while this member could not answer anyway.
//!
//! A member that has withdrawn rejects the reads of its peers too. So no two members stay away
//! because each relies on the other.
//!
//! Time is counted in samples. A process that was paused or starved has therefore not waited.

use std::time::Duration;

use crate::verdict::Service;
use crate::{Cause, Finding};

/// The time between two calls of [`Monitor::sample`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// A peer that needs longer for a read is no better place for clients.
pub const PEER_CHECK_TIME_MAX: Duration = Duration::from_secs(1);

/// Samples between two own reads.
const READ_PAUSE: u32 = 2;

/// The same while there is no work, for which a member should not wake its peers.
const IDLE_READ_PAUSE: u32 = 10;

/// A read that has waited for this many samples is slow: the member begins to check its peers.
const READ_SLOW: u32 = 2;

/// After this many it has stalled. etcd's clients wait for five seconds, so their reads can still
/// be repeated elsewhere.
const READ_STALLED: u32 = 4;

/// A member that has recovered from a stall within [`RELAPSE_WINDOW`] rejects calls only after this
/// many samples, when etcd would have failed them. Its disk may be merely slow, and no call that
/// needs longer than [`READ_STALLED`] would ever be served.
const READ_TIMED_OUT: u32 = 14;

/// Samples for which peers must have served their reads. An election lets their reads succeed a moment
/// before this member learns of the new leader.
const PEERS_SERVE_MIN: u32 = 2;

/// Checks in a row that the peer of a relay may fail, unless it is down. A change opens all tunnels
/// again, and on a busy machine that work would make the next check late too.
const RELAY_MISSES_MAX: u32 = 3;

/// Samples between two checks while that peer passes them. Each costs several handshakes.
const RELAY_CHECK_PAUSE: u32 = 4;

/// Samples for which a new leader may need to serve the read that waited for it.
const NEW_LEADER_GRACE: u32 = 2;

/// Samples after which entries that wait for a quorum are reported.
const COMMIT_STALLED: u32 = 6;

/// The score at which a disk is slow. A sample in which the log trails a quorum adds one.
const SLOW_SCORE: u32 = 8;

/// What any other sample subtracts, so that single slow syncs never add up.
const PROMPT_CREDIT: u32 = 3;

/// A log that trails, and has stored nothing for this many samples, is not slow: it hangs.
const SLOW_WRITE_MAX: u32 = 10;

/// A member that stalls within this many samples after its last stall is unstable.
const RELAPSE_WINDOW: u32 = 60;

/// Samples for which an unstable member relays longer, for each relapse: every return delays the
/// calls at the beginning of the next stall.
const RELAPSE_WAIT: u32 = 10;

/// The limit of that wait, in which the member does not count as healthy.
const RELAPSE_WAIT_MAX: u32 = 30;

/// A leader that is only slow hands over while fewer than this many changes of the leader are recent.
/// If a slow disk moves from member to member, each hand-over would cost more than it gains.
const RECENT_LEADERS_MAX: u32 = 2;

/// Samples after which one change of the leader is no longer recent.
const RECENT_LEADER_SAMPLES: u32 = 240;

/// What a member observes about itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sample {
    pub has_leader: bool,
    /// How often it has seen a new leader.
    pub leader_changes: u64,
    /// A learner has no clients that it could send away.
    pub is_learner: bool,
    /// False if the owner has switched it off.
    pub may_withdraw: bool,
    /// Whether it serves no client, because its database is damaged.
    pub is_damaged: bool,
    /// Whether watchers or requests wait.
    pub has_clients: bool,
    /// Whether a snapshot replaces its database, which moves the indexes in one step.
    pub is_installing: bool,
    /// Whether raft has published no indexes since the last sample, as with heartbeats of seconds.
    pub are_indexes_old: bool,
    pub last_index: u64,
    pub committed: u64,
    /// The last index that is durable on this member.
    pub persisted: u64,
}

/// The result of asking each other voter for a linearizable read. Those that are not counted
/// answer, but serve no read or have a slow disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Peers {
    /// All voters, including this member unless it is a learner.
    pub voters: usize,
    /// Those that have served the read within [`PEER_CHECK_TIME_MAX`].
    pub serving: usize,
    /// Those that have not answered at all.
    pub silent: usize,
    /// Those that refuse connections.
    pub down: usize,
    /// Whether the leader is among those that have served the read.
    pub leader_serves: bool,
    /// The ID of one that has served the read, and accepts relayed calls.
    pub relay: Option<u64>,
    /// Whether the one to which this member relays now refuses connections.
    pub is_relay_down: bool,
}

impl Peers {
    /// Whether the others may be a working quorum without this member.
    fn may_suffice(self) -> bool {
        self.serving + self.silent >= quorum::need(self.voters)
    }
}

/// See the documentation of this module.
#[derive(Debug, Default)]
pub struct Monitor {
    last: Sample,
    /// Whether the log has grown between the last two samples.
    is_busy: bool,
    /// Samples for which the own read has waited; `None` if there is none.
    read_waited: Option<u32>,
    since_read: u32,
    /// From a read that has stalled until one that is not slow.
    is_stalled: bool,
    /// The last check since the reads became slow.
    peers: Option<Peers>,
    /// Whether the running check began under another leader.
    is_check_outdated: bool,
    /// Whether the last check was ignored, because it alone would have ended a withdrawal.
    has_doubted_check: bool,
    /// Samples since the first of the checks in a row in which a peer has served its read.
    peers_served: u32,
    since_new_leader: u32,
    /// [`RECENT_LEADER_SAMPLES`] for each change of the leader, less one for each sample.
    leader_debt: u32,
    /// Samples in which entries have waited without a commit.
    commit_waited: u32,
    slow_score: u32,
    is_disk_slow: bool,
    /// Samples for which the last late write of the log still shows that the disk works.
    late_write_left: u32,
    /// [`Service::Serving`] unless it rejects calls.
    rejection: Service,
    relay: Option<u64>,
    /// The last checks in a row that `relay` has failed.
    relay_misses: u32,
    since_check: u32,
    /// Samples since a read that had stalled was served; `None` if there was none.
    since_recovery: Option<u32>,
    /// Samples since the last relay has ended; `None` if there was none.
    since_return: Option<u32>,
    /// The wait after the present or the last relay, and what is left of it.
    relapse_wait: u32,
    wait_left: u32,
}

impl Monitor {
    /// Processes the next sample.
    pub fn sample(&mut self, sample: Sample) {
        let last = std::mem::replace(&mut self.last, sample);
        self.is_busy = sample.last_index != last.last_index;
        let is_same_leader = sample.leader_changes == last.leader_changes;
        self.since_new_leader =
            if is_same_leader { self.since_new_leader.saturating_add(1) } else { 0 };
        let debt =
            if is_same_leader || last.leader_changes == 0 { 0 } else { RECENT_LEADER_SAMPLES };
        let debt_max = RECENT_LEADERS_MAX * RECENT_LEADER_SAMPLES;
        self.leader_debt = debt_max.min(self.leader_debt.saturating_sub(1) + debt);
        let is_withdrawn = self.service().is_withdrawn();
        if (!is_same_leader || sample.has_leader != last.has_leader) && !is_withdrawn {
            // That the peers have served under the previous leader says nothing about an election.
            self.peers = None;
            self.is_check_outdated = true;
        }
        let do_peers_serve = self.peers.is_some_and(|peers| peers.serving > 0);
        self.peers_served = if do_peers_serve { self.peers_served.saturating_add(1) } else { 0 };
        self.since_read = self.since_read.saturating_add(1);
        self.since_check = self.since_check.saturating_add(1);
        self.since_recovery = self.since_recovery.map(|samples| samples.saturating_add(1));
        self.since_return = self.since_return.map(|samples| samples.saturating_add(1));
        self.read_waited = self.read_waited.map(|samples| samples.saturating_add(1));
        self.is_stalled |= self.read_waited >= Some(READ_STALLED);
        if !self.is_stalled {
            self.wait_left = self.wait_left.saturating_sub(1);
        }

        if !sample.are_indexes_old {
            self.judge_indexes(last);
        }
        // Only here, because a result of a read or a check may be newer than the last sample.
        self.begin_remedies();
        self.end_remedies();
    }

    fn judge_indexes(&mut self, last: Sample) {
        let sample = self.last;
        let is_same_leader = sample.leader_changes == last.leader_changes;
        let entries_wait = last.last_index > last.committed && sample.committed == last.committed;
        // Only a member that serves reads has the commit index of the cluster.
        let waits = entries_wait && sample.has_leader && is_same_leader && !self.is_stalled;
        self.commit_waited = if waits { self.commit_waited.saturating_add(1) } else { 0 };

        // A quorum had stored these entries a whole sample ago. This compares the disk with those of
        // the peers, also of etcd members, and never finds a majority slow.
        let trails = sample.persisted < last.committed && !sample.is_installing;
        let is_late_write = trails && self.slow_score > 0 && sample.persisted > last.persisted;
        self.late_write_left =
            if is_late_write { SLOW_WRITE_MAX } else { self.late_write_left.saturating_sub(1) };
        self.slow_score = if trails {
            SLOW_SCORE.min(self.slow_score + 1)
        } else {
            self.slow_score.saturating_sub(PROMPT_CREDIT)
        };
        self.is_disk_slow = self.slow_score >= if self.is_disk_slow { 1 } else { SLOW_SCORE };
    }

    /// Returns whether the caller must begin a read now, and repeat it until it is served.
    pub fn begins_read(&mut self) -> bool {
        let has_work = self.is_busy || self.last.has_clients || !self.last.has_leader;
        let pause = if has_work { READ_PAUSE } else { IDLE_READ_PAUSE };
        let begins = self.read_waited.is_none() && (self.is_stalled || self.since_read >= pause);
        if begins {
            self.read_waited = Some(0);
            self.since_read = 0;
        }
        begins
    }

    /// The read has been served.
    pub fn read_served(&mut self) {
        let waited = self.read_waited.take();
        if waited < Some(READ_SLOW) {
            self.is_stalled = false;
        } else if waited >= Some(READ_STALLED) {
            self.since_recovery = Some(0);
        }
        self.end_remedies();
    }

    /// Returns whether the caller must check the peers now, and abandon a check that is running.
    pub fn begins_check(&mut self, is_running: bool) -> bool {
        let is_settled = self.relay.is_some() && self.relay_misses == 0;
        let is_due = self.wants_peers() && (!is_settled || self.since_check >= RELAY_CHECK_PAUSE);
        let begins = is_due && (!is_running || self.is_check_outdated);
        if begins {
            self.since_check = 0;
        }
        self.is_check_outdated &= !begins;
        begins
    }

    fn wants_peers(&self) -> bool {
        self.is_stalled
            || self.read_waited >= Some(READ_SLOW)
            || self.is_disk_slow
            || self.last.is_damaged
            || self.service().is_withdrawn()
    }

    /// A check of the peers has ended.
    pub fn peers_checked(&mut self, peers: Peers) {
        if self.is_check_outdated {
            return;
        }
        let previous = self.peers.replace(peers);
        // A peer that is late once must not bring clients back to a member that still stalls.
        let ends_rejection = self.rejection.rejects() && !self.advice().rejects();
        self.has_doubted_check = ends_rejection && !self.has_doubted_check;
        if self.has_doubted_check {
            self.peers = previous;
        }
        if self.relay.is_some() {
            self.relay_misses = if peers.relay == self.relay { 0 } else { self.relay_misses + 1 };
            if peers.is_relay_down || self.relay_misses > RELAY_MISSES_MAX {
                self.set_relay(peers.relay);
            }
        }
        self.end_remedies();
    }

    /// Whether the member serves its clients.
    pub fn service(&self) -> Service {
        match (self.rejection, self.relay) {
            (Service::Serving, Some(_)) => Service::Relaying,
            (rejection, _) => rejection,
        }
    }

    /// The ID of the peer that executes the calls of this member's clients.
    pub fn relay(&self) -> Option<u64> {
        self.relay
    }

    /// Whether another voter would be a better leader.
    pub fn is_slower_than_peers(&self, is_leader: bool) -> bool {
        if !is_leader {
            // A follower that has caught up must be able to take over at once, as in a rolling restart.
            return self.is_disk_slow;
        }
        // Beyond this limit, raft's own monitor still replaces a leader that applies nothing.
        let may_hand_over = self.leader_debt <= (RECENT_LEADERS_MAX - 1) * RECENT_LEADER_SAMPLES;
        // Not before the relay begins, which would then wait for the new leader.
        let is_stuck = self.advice() == Service::Withdrawn && self.peers_served >= PEERS_SERVE_MIN;
        may_hand_over && (self.is_disk_slow || is_stuck)
    }

    /// What is wrong with the progress of this member.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        if self.is_disk_slow && self.late_write_left > 0 {
            let text = format!(
                "the log of this member stores entries more than {SAMPLE_INTERVAL:?} after a quorum has stored them"
            );
            findings.push(Finding::new(Cause::DiskSlow, text));
        }
        if self.is_stalled {
            findings.extend(self.peers.and_then(|peers| self.stall(peers)));
        } else if self.relay.is_some() && !self.is_disk_slow && !self.last.is_damaged {
            let text = format!(
                "this member has stalled again shortly after a return, and relays calls for {} s more",
                seconds(self.wait_left + 1)
            );
            findings.push(Finding::new(Cause::Unstable, text));
        }
        if self.commit_waited >= COMMIT_STALLED {
            let text = format!(
                "no write has committed for {} s, although there is a leader and entries wait",
                seconds(self.commit_waited)
            );
            findings.push(Finding::new(Cause::NothingCommits, text));
        }
        findings
    }

    /// The cause of reads that stall.
    fn stall(&self, peers: Peers) -> Option<Finding> {
        let stalled = seconds(READ_STALLED);
        let Peers { voters, serving, silent, down, .. } = peers;
        let others = voters.saturating_sub(usize::from(!self.last.is_learner));
        if !self.last.has_leader {
            if serving > 0 {
                let text = format!(
                    "this member has no leader, although {serving} of {others} other voters serve reads"
                );
                return Some(Finding::new(Cause::CutOff, text));
            }
            if peers.may_suffice() {
                let text = format!(
                    "this member has no leader, and {silent} of {others} other voters do not answer"
                );
                return Some(Finding::new(Cause::CutOff, text));
            }
            let text = format!("no leader has been elected for more than {stalled} s");
            return Some(Finding::new(Cause::NoQuorum, text));
        }
        if self.is_leader_new() && !self.service().is_withdrawn() {
            return None;
        }
        if serving > 0 {
            let text = format!(
                "a read has waited for {stalled} s or more at this member, while {serving} of {others} other voters serve theirs"
            );
            return Some(Finding::new(Cause::FallsBehind, text));
        }
        let text =
            format!("a read has waited for {stalled} s or more, and no other voter is faster");
        // Otherwise the leader may be gone, and the election timeout has not passed yet.
        (silent + down == 0).then(|| Finding::new(Cause::Overloaded, text))
    }

    fn is_leader_new(&self) -> bool {
        self.last.has_leader && self.since_new_leader < NEW_LEADER_GRACE
    }

    /// What would be best for clients with all endpoints.
    fn advice(&self) -> Service {
        if !self.is_stalled {
            return Service::Serving;
        }
        let was_withdrawn = self.rejection.rejects();
        // It takes a quorum to leave, but one peer that serves is better than a member that stalls.
        let stays_away = |peers: &Peers| was_withdrawn && peers.serving > 0;
        let Some(peers) = self.peers.filter(|peers| peers.may_suffice() || stays_away(peers))
        else {
            return Service::Serving;
        };
        // A peer that is silent may be the leader. Then this member is not the sick one, and an election
        // will follow.
        let suspects_leader = self.last.has_leader
            && !peers.leader_serves
            && peers.serving < quorum::need(peers.voters);
        if (self.is_leader_new() || suspects_leader) && !was_withdrawn {
            Service::Serving
        } else if peers.serving > 0 {
            Service::Withdrawn
        } else if !self.last.has_leader {
            Service::Isolated
        } else {
            Service::Serving
        }
    }

    fn may_withdraw(&self) -> bool {
        self.last.may_withdraw && !self.last.is_learner
    }

    fn begin_remedies(&mut self) {
        let Some(peers) = self.peers else { return };
        let are_peers_better = self.peers_served >= PEERS_SERVE_MIN;
        let is_stuck = self.read_waited >= Some(READ_STALLED) && !self.is_leader_new();
        let is_sick = is_stuck && are_peers_better || self.is_disk_slow || self.last.is_damaged;
        let relay = peers.relay.filter(|_| is_sick && !self.has_doubted_check);
        if self.relay.is_none() && relay.is_some() && self.may_withdraw() {
            let is_relapse = self.since_return.is_some_and(|samples| samples < RELAPSE_WINDOW);
            self.relapse_wait =
                if is_relapse { RELAPSE_WAIT_MAX.min(self.relapse_wait + RELAPSE_WAIT) } else { 0 };
            self.set_relay(relay);
        }

        let has_just_recovered =
            self.since_recovery.is_some_and(|samples| samples < RELAPSE_WINDOW);
        let patience = if has_just_recovered { READ_TIMED_OUT } else { READ_STALLED };
        let advice = self.advice();
        if self.read_waited >= Some(patience) && (advice == Service::Isolated || are_peers_better) {
            self.rejection = advice;
        }
    }

    /// Ends the remedies that have lost their reason, and keeps the others up to date.
    fn end_remedies(&mut self) {
        if self.rejection.rejects() {
            let is_stuck = self.read_waited.is_some() && self.may_withdraw();
            self.rejection = if is_stuck { self.advice() } else { Service::Serving };
        }
        if self.relay.is_some() {
            if self.is_stalled || self.is_disk_slow {
                self.wait_left = self.relapse_wait;
            }
            let is_sick =
                self.is_stalled || self.is_disk_slow || self.last.is_damaged || self.wait_left > 0;
            if !is_sick || !self.may_withdraw() {
                self.set_relay(None);
            }
        }
        if !self.wants_peers() {
            // The next stall must not be judged by what the peers did during this one.
            self.peers = None;
        }
    }

    fn set_relay(&mut self, relay: Option<u64>) {
        self.relay = relay;
        self.relay_misses = 0;
        if relay.is_none() {
            self.since_return = Some(0);
            self.wait_left = 0;
        }
    }
}

/// Whole seconds in this many samples.
fn seconds(samples: u32) -> u64 {
    SAMPLE_INTERVAL.saturating_mul(samples).as_secs()
}

#[cfg(test)]
mod tests;
