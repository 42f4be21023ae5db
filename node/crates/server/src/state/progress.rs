//! The progress of raft on this member: term, role and leader, the committed and the applied index,
//! the ticks of the raft loop.
//!
//! The raft loop and the applier write it. Requests read the positions as atomics, without a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use marks::{Limit, mark};
use parking_lot::{Mutex, RwLock};
use raftnode::{Role, SoftState, Status};
use raftpb::MemberId;
use tokio::sync::watch;

use crate::state::confirmation::Confirmation;

/// Committed entries that are not applied yet. With more of them, new proposals are rejected (etcd
/// `maxGapBetweenApplyAndCommitIndex`).
pub static UNAPPLIED_MAX: Limit = Limit::new("server::UNAPPLIED_MAX", 5000);

/// The same limit in bytes. A leader reaches its own limit first, except for entries that earlier
/// leaders appended.
const UNAPPLIED_BYTES_MAX: u64 = raftnode::UNAPPLIED_BYTES_MAX;

/// A raft loop that has not ticked for this many ticks counts as paused. This is shorter than any
/// election timeout: within it, no other member can have become the leader.
const PAUSE_TICKS: u32 = 3;

/// Between two ticks, the status is updated after this many turns, which is often enough for
/// readers that compute the lag of a member.
const TURNS_PER_STATUS: u32 = 256;

pub struct RaftProgress {
    id: MemberId,
    started: Instant,
    term: AtomicU64,
    /// The ID of the leader; 0 if there is none.
    leader: AtomicU64,
    is_leader: AtomicBool,
    leader_changes: AtomicU64,
    committed: AtomicU64,
    applied: AtomicU64,
    /// See [`raftnode::RaftNode::acknowledged_max`].
    acknowledged_max: AtomicU64,
    ticks: RwLock<Ticks>,
    /// A raft loop that has not ticked for this long is paused.
    pause_min: Duration,
    doubts: AtomicU64,
    /// The doubts after which this member was confirmed as the leader.
    doubts_settled: AtomicU64,
    pub(crate) confirmation: RwLock<Confirmation>,
    turns_since_status: AtomicU32,
    /// The number of [`EveryTurn`] guards.
    every_turn: AtomicU32,
    /// As of the last status, the applier is behind by too many bytes, or has stopped at a disk that fails.
    overloaded: AtomicBool,
    does_database_fail: AtomicBool,
    /// The last term in which this leader has begun a transfer by itself; 0 if there was none.
    handed_over: AtomicU64,
    status: RwLock<Arc<Status>>,
    leadership: watch::Sender<SoftState>,
    elected: Mutex<Option<Instant>>,
    leader_lost: Mutex<Option<Instant>>,
}

/// Times since the start.
#[derive(Default)]
struct Ticks {
    last: Duration,
    /// The sum of all pauses before it.
    paused: Duration,
    /// At that tick, this member led without messages from a quorum.
    may_be_deposed: bool,
}

/// While it exists, the raft loop publishes its status after each turn.
pub(crate) struct EveryTurn<'a>(&'a RaftProgress);

impl Drop for EveryTurn<'_> {
    fn drop(&mut self) {
        self.0.every_turn.fetch_sub(1, Ordering::Relaxed);
    }
}

impl RaftProgress {
    /// Starts as a follower of `term` that has applied all entries up to `applied`.
    pub fn new(id: MemberId, tick: Duration, term: u64, applied: u64) -> RaftProgress {
        RaftProgress {
            id,
            started: Instant::now(),
            term: AtomicU64::new(term),
            leader: AtomicU64::new(0),
            is_leader: AtomicBool::new(false),
            leader_changes: AtomicU64::new(0),
            committed: AtomicU64::new(applied),
            applied: AtomicU64::new(applied),
            acknowledged_max: AtomicU64::new(applied),
            ticks: RwLock::default(),
            pause_min: PAUSE_TICKS * tick,
            doubts: AtomicU64::new(0),
            doubts_settled: AtomicU64::new(0),
            confirmation: RwLock::default(),
            turns_since_status: AtomicU32::new(0),
            every_turn: AtomicU32::new(0),
            overloaded: AtomicBool::new(false),
            does_database_fail: AtomicBool::new(false),
            handed_over: AtomicU64::new(0),
            status: RwLock::default(),
            leadership: watch::Sender::new(SoftState { leader: None, role: Role::Follower, term }),
            elected: Mutex::new(None),
            leader_lost: Mutex::new(None),
        }
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// The ID of the leader; 0 if there is none.
    pub fn leader(&self) -> u64 {
        self.leader.load(Ordering::Acquire)
    }

    /// Whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.is_leader.load(Ordering::Relaxed)
    }

    /// The term in which this member is the leader, if it is.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        let soft = *self.leadership.borrow();
        (soft.role == Role::Leader).then_some(soft.term)
    }

    /// Changes of term, role and leader.
    pub fn leadership(&self) -> watch::Receiver<SoftState> {
        self.leadership.subscribe()
    }

    /// When this member last became the leader.
    pub(crate) fn elected_at(&self) -> Option<Instant> {
        *self.elected.lock()
    }

    /// When this member last lost its leader.
    pub fn leader_lost_at(&self) -> Option<Instant> {
        *self.leader_lost.lock()
    }

    /// How often this member has seen a new leader.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// The highest committed index that the raft loop has passed to the applier.
    pub fn committed(&self) -> u64 {
        self.committed.load(Ordering::Acquire)
    }

    /// The highest applied index.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// On a leader: whether it has applied every entry that any member has acknowledged to a client.
    pub(crate) fn has_applied_acknowledged(&self) -> bool {
        self.acknowledged_max.load(Ordering::Acquire) <= self.applied()
    }

    /// Rejects a new proposal if the applier is too far behind.
    pub(crate) fn admit_proposal(&self) -> Result<(), api::Error> {
        self.admit_within(UNAPPLIED_MAX.get())
    }

    /// The same for a proposal with priority, which may follow twice as many entries, as in etcd.
    pub(crate) fn admit_priority_proposal(&self) -> Result<(), api::Error> {
        self.admit_within(2 * UNAPPLIED_MAX.get())
    }

    fn admit_within(&self, unapplied_max: u64) -> Result<(), api::Error> {
        let is_behind = self.committed() > self.applied() + unapplied_max;
        if is_behind || self.is_overloaded() {
            mark!("proposal is rejected because the applier is behind");
            return Err(api::Error::TooManyRequests);
        }
        Ok(())
    }

    /// A stall alone is no overload: the requests that wait succeed if it ends in time. A full disk stays
    /// full, and they would only take the space of the log.
    fn is_overloaded(&self) -> bool {
        self.overloaded.load(Ordering::Relaxed)
    }

    /// The status of the raft core at its last tick or change of role.
    pub fn status(&self) -> Arc<Status> {
        self.status.read().clone()
    }

    /// For a caller that waits for a change of [`RaftProgress::status`], and not for a whole tick.
    pub(crate) fn publish_every_turn(&self) -> EveryTurn<'_> {
        self.every_turn.fetch_add(1, Ordering::Relaxed);
        EveryTurn(self)
    }

    /// The error of a member that has stopped applying its committed entries.
    pub(crate) fn apply_stall(&self) -> Option<String> {
        let status = self.status();
        status.apply_stalled.then(|| {
            format!(
                "entries up to {} are committed, none after {} has been applied for several election timeouts: a disk of this member does not answer",
                status.committed, status.applied
            )
        })
    }

    /// `Ok` if the raft loop has ticked without a pause or another doubt since this member was last
    /// confirmed as the leader. Otherwise the number of doubts, for
    /// [`RaftProgress::confirm_leadership`].
    pub fn doubts(&self) -> Result<(), u64> {
        let is_ticking = self.since_tick() < self.pause_min;
        let doubts = self.doubts.load(Ordering::Relaxed);
        if is_ticking && doubts == self.doubts_settled.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err(doubts)
        }
    }

    /// Records that a round of reads, which began after this many doubts, has confirmed this member
    /// as the leader.
    pub(crate) fn confirm_leadership(&self, doubts: u64) {
        self.doubts_settled.fetch_max(doubts, Ordering::Relaxed);
    }

    fn since_tick(&self) -> Duration {
        let last = self.ticks.read().last;
        self.started.elapsed().saturating_sub(last)
    }

    /// The time since the start without the pauses, also without one that the raft loop has not
    /// noticed yet. It never goes back.
    pub(crate) fn running_time(&self) -> Duration {
        let ticks = self.ticks.read();
        self.started.elapsed().min(self.pause_start(&ticks)) - ticks.paused
    }

    /// When a pause begins unless another tick comes first. A leader without a quorum is paused too:
    /// its renewals wait, and if the quorum returns in the same term, no election extends the leases.
    fn pause_start(&self, ticks: &Ticks) -> Duration {
        if ticks.may_be_deposed { ticks.last } else { ticks.last + self.pause_min }
    }

    /// Called by the raft loop at each tick: whether the last commit of the database has failed.
    pub(crate) fn set_database_fails(&self, does_fail: bool) {
        self.does_database_fail.store(does_fail, Ordering::Relaxed);
    }

    /// Called by the raft loop with [`raftnode::Effects::hands_over`].
    pub(crate) fn set_handed_over(&self, term: u64) {
        self.handed_over.store(term, Ordering::Relaxed);
    }

    /// Whether this member has begun a transfer of its leadership of `term` by itself.
    pub(crate) fn has_handed_over(&self, term: u64) -> bool {
        self.handed_over.load(Ordering::Relaxed) == term
    }

    /// Called by the applier before it sends the responses up to this index.
    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.store(index, Ordering::Release);
    }

    /// Called by the raft loop when it passes entries to the applier.
    pub(crate) fn set_committed(&self, index: u64) {
        self.committed.fetch_max(index, Ordering::AcqRel);
    }

    /// Called by the raft loop before it sends the messages of a turn.
    pub(crate) fn set_acknowledged_max(&self, index: u64) {
        self.acknowledged_max.store(index, Ordering::Release);
    }

    /// Called by the raft loop after each turn. `make` is only called if a new status is due.
    pub(crate) fn offer_status(&self, ticked: bool, make: impl FnOnce() -> Status) {
        let turns = self.turns_since_status.load(Ordering::Relaxed) + 1;
        if ticked || turns >= TURNS_PER_STATUS || self.every_turn.load(Ordering::Relaxed) > 0 {
            self.turns_since_status.store(0, Ordering::Relaxed);
            let status = make();
            let is_blocked =
                status.apply_stalled && self.does_database_fail.load(Ordering::Relaxed);
            let overloaded = is_blocked || status.unapplied_bytes > UNAPPLIED_BYTES_MAX;
            self.overloaded.store(overloaded, Ordering::Relaxed);
            *self.status.write() = Arc::new(status);
        } else {
            self.turns_since_status.store(turns, Ordering::Relaxed);
        }
    }

    /// Called by the raft loop when the term, the role or the leader has changed.
    pub(crate) fn set_soft_state(&self, soft: SoftState) {
        let leader = soft.leader.map_or(0, |id| id.0);
        let before = self.leader();
        // Counted first: `Member::catch_up` must not see a new leader with the old count.
        if before != leader && leader != 0 {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        } else if before != leader {
            *self.leader_lost.lock() = Some(Instant::now());
        }
        self.leader.store(leader, Ordering::Release);
        self.term.store(soft.term, Ordering::Relaxed);
        self.is_leader.store(soft.role == Role::Leader, Ordering::Relaxed);
        if before != leader {
            if leader == self.id.0 {
                *self.elected.lock() = Some(Instant::now());
            }
            self.log_leader(before, leader, soft.term);
        }
        self.leadership.send_replace(soft);
    }

    /// Logs a change of the leader in etcd's words.
    fn log_leader(&self, before: u64, leader: u64, term: u64) {
        let change = match (before, leader) {
            (0, _) => format!("elected leader {leader:x}"),
            (_, 0) => format!("lost leader {before:x}"),
            _ => format!("changed leader from {before:x} to {leader:x}"),
        };
        tracing::info!(target: "raft", "raft.node: {} {change} at term {term}", self.id);
    }

    /// Called by the raft loop at each tick, with [`raftnode::RaftNode::may_be_deposed`].
    pub(crate) fn ticked(&self, may_be_deposed: bool) {
        // Held while the pause is counted: a reader that sees this tick also sees the pause.
        let mut ticks = self.ticks.write();
        let now = self.started.elapsed();
        if may_be_deposed || now >= ticks.last + self.pause_min {
            self.doubts.fetch_add(1, Ordering::Relaxed);
        }
        let paused = ticks.paused + now.saturating_sub(self.pause_start(&ticks));
        *ticks = Ticks { last: now, paused, may_be_deposed };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_rejects_proposals_only_if_the_database_fails() {
        let progress = RaftProgress::new(MemberId(1), Duration::from_secs(1), 1, 0);
        for (does_fail, expected) in [(false, Ok(())), (true, Err(api::Error::TooManyRequests))] {
            progress.set_database_fails(does_fail);
            let mut status = Status::default();
            status.apply_stalled = true;
            progress.offer_status(true, || status);
            assert_eq!(progress.admit_proposal(), expected);
        }
    }

    #[test]
    fn the_running_time_stands_still_during_a_pause() {
        let tick = Duration::from_secs(10);
        let mut progress = RaftProgress::new(MemberId(1), tick, 1, 0);
        progress.started -= 4 * tick;
        assert_eq!(progress.running_time(), PAUSE_TICKS * tick, "before the next tick");
        progress.ticked(false);
        progress.started -= tick;
        let after_pause = progress.running_time() - PAUSE_TICKS * tick;
        assert!((tick..2 * tick).contains(&after_pause), "{after_pause:?}");
    }

    #[test]
    fn leases_do_not_age_while_their_renewals_wait_for_a_quorum() {
        let tick = Duration::from_secs(10);
        let mut progress = RaftProgress::new(MemberId(1), tick, 1, 0);
        progress.ticked(true);
        let stopped = progress.running_time();
        for may_be_deposed in [true, false] {
            progress.started -= tick;
            assert_eq!(progress.running_time(), stopped);
            progress.ticked(may_be_deposed);
        }
        progress.started -= tick;
        let after_return = progress.running_time() - stopped;
        assert!((tick..2 * tick).contains(&after_return), "{after_return:?}");

        progress.confirm_leadership(progress.doubts().expect_err("messages confirm nothing"));
        assert_eq!(progress.doubts(), Ok(()));
    }
}
