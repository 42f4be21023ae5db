//! The commit monitor: decides when a leader that commits nothing makes way for the others.
//!
//! Heartbeats need no disk, and are small. So no follower starts an election if the log of its leader
//! hangs, or if appends are lost on the way. Usually a quorum stores the entries all the same. It
//! cannot if it needs a voter that this leader fails to supply: one that waits for old entries or a
//! snapshot from the disk that hangs, or whose link is bad. Another leader could, so this one steps
//! down. A transfer would not do, because its target must first receive the whole log.
//!
//! Without a leader, reads and lease renewals end too, and a snapshot must be sent again. So the leader
//! stays unless it has a sign of a fault on its side, and the others may be a quorum without it.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::Raft;

use crate::log::Log;
use crate::voters::{Source, Voter};

/// Election timeouts without a commit after which the leader steps down.
const BLOCKED_TIMEOUTS: u64 = 3;

/// The same if the quorum of the others needs silent voters. These are more often down than cut off
/// from the leader alone, and then no election helps.
const BLOCKED_TIMEOUTS_IN_DOUBT: u64 = 10;

/// A link is bad once it has lost messages at least this far apart. One reset, or the end of the
/// peer's process, causes several reports within a shorter time.
const LOSSES_SPAN_MIN: Duration = Duration::from_secs(2);

/// A loss is forgotten after this time. A bad link has lost more by then: a stream that is stuck ends
/// after five seconds, and a failed snapshot is repeated after at most ten.
const LOSS_MEMORY: Duration = Duration::from_secs(20);

/// Whether a member that starts may have blocked the commits before: it led its last term, and left
/// entries uncommitted. It has the longest log, and if it were elected again, it would have to notice
/// its fault from the beginning.
pub(crate) fn may_have_blocked(raft: &Raft<Log>) -> bool {
    let log = &raft.raft_log;
    let has_led = raft.vote == raft.id && log.last_term() == raft.term;
    has_led && log.last_index() > log.committed && others_are_quorum(raft)
}

/// Whether another leader could commit without this voter.
pub(crate) fn others_are_quorum(raft: &Raft<Log>) -> bool {
    raft.prs().conf().voters().ids().len() >= 3
}

/// The indexes of the leader's log.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Indexes {
    pub last: u64,
    pub committed: u64,
    pub persisted: u64,
}

/// Why the leader must step down.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    LogHangs,
    /// Appends or snapshots do not reach this peer, and maybe others.
    Undelivered {
        peer: u64,
    },
}

/// What keeps a follower from storing the entries that wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// It has stored them.
    Nothing,
    /// The leader's disk, or the link from the leader.
    Leader,
    /// Its own disk, or the time that it needs to catch up.
    Itself,
    /// It is silent.
    Unknown,
}

/// A time in which entries wait, and none commits.
#[derive(Debug, Default)]
struct Blockage {
    ticks: u64,
    /// The last index at its start. Under load, even a healthy follower never has the newest one.
    awaited: u64,
    /// Ticks for which entries have waited without a write of the own log.
    unwritten_ticks: u64,
    /// The matched indexes at the last tick.
    matched: BTreeMap<u64, u64>,
    /// For each peer, since it has last received something.
    losses: BTreeMap<u64, Losses>,
}

/// The times of the first and the last loss, from the start of the blockage.
#[derive(Debug, Clone, Copy)]
struct Losses {
    first: Duration,
    last: Duration,
}

/// See the documentation of this module.
#[derive(Debug)]
pub(crate) struct CommitMonitor {
    election_ticks: u64,
    tick: Duration,
    /// The leader's indexes at the last tick.
    indexes: Indexes,
    blockage: Blockage,
}

impl CommitMonitor {
    pub(crate) fn new(election_ticks: u64, tick: Duration) -> CommitMonitor {
        CommitMonitor {
            election_ticks,
            tick,
            indexes: Indexes::default(),
            blockage: Blockage::default(),
        }
    }

    /// Must be called when this member is not the leader. Returns whether a leadership has ended in
    /// which nothing had committed for long.
    pub(crate) fn reset(&mut self) -> bool {
        self.indexes = Indexes::default();
        std::mem::take(&mut self.blockage).ticks >= BLOCKED_TIMEOUTS * self.election_ticks
    }

    /// Must be called when appends or a snapshot for a connected peer may be lost.
    pub(crate) fn lost(&mut self, peer: u64) {
        if self.blockage.ticks > 0 {
            let now = self.blocked_for();
            self.blockage.losses.entry(peer).or_insert(Losses { first: now, last: now }).last = now;
        }
    }

    /// Must be called while the snapshot for a connected peer has not moved for long. Its failure would
    /// come too late, so this counts as losses from the start of the blockage.
    pub(crate) fn stuck(&mut self, peer: u64) {
        let losses = Losses { first: Duration::ZERO, last: self.blocked_for() };
        self.blockage.losses.insert(peer, losses);
    }

    /// Must be called when a peer has received a snapshot.
    pub(crate) fn delivered(&mut self, peer: u64) {
        self.blockage.losses.remove(&peer);
    }

    /// Processes a tick of the leader, which must step down if a fault is returned.
    pub(crate) fn tick(&mut self, indexes: Indexes, followers: &[Voter]) -> Option<Fault> {
        let before = std::mem::replace(&mut self.indexes, indexes);
        let is_blocked = before.last > before.committed && indexes.committed == before.committed;
        if !is_blocked {
            self.blockage = Blockage { awaited: indexes.last, ..Blockage::default() };
            return None;
        }
        let now = self.blocked_for();
        let blockage = &mut self.blockage;
        blockage.ticks += 1;
        let is_unwritten = before.last > before.persisted && indexes.persisted == before.persisted;
        blockage.unwritten_ticks = if is_unwritten { blockage.unwritten_ticks + 1 } else { 0 };
        blockage.losses.retain(|_, losses| now - losses.last <= LOSS_MEMORY);
        for follower in followers {
            if blockage.matched.insert(follower.id, follower.matched) != Some(follower.matched) {
                blockage.losses.remove(&follower.id);
            }
        }
        self.blocking_fault(followers)
    }

    fn blocking_fault(&self, followers: &[Voter]) -> Option<Fault> {
        let count = |obstacle| {
            followers.iter().filter(|follower| self.obstacle(follower) == obstacle).count()
        };
        let fault = self.fault(followers)?;
        let fault_ticks = match fault {
            Fault::LogHangs => self.blockage.unwritten_ticks,
            Fault::Undelivered { .. } => self.blockage.ticks,
        };
        let quorum = raft::majority(followers.len() + 1);
        let able = count(Obstacle::Nothing) + count(Obstacle::Leader);
        let timeouts = if able >= quorum { BLOCKED_TIMEOUTS } else { BLOCKED_TIMEOUTS_IN_DOUBT };
        let may_be_quorum = able + count(Obstacle::Unknown) >= quorum;
        (may_be_quorum && fault_ticks >= timeouts * self.election_ticks).then_some(fault)
    }

    fn fault(&self, followers: &[Voter]) -> Option<Fault> {
        if self.does_log_hang() {
            return Some(Fault::LogHangs);
        }
        // A snapshot can take minutes, and would never arrive if each leader gave up before that.
        let sends_snapshot = followers.iter().any(|follower| {
            follower.source == Source::Snapshot && self.obstacle(follower) == Obstacle::Itself
        });
        let waiting =
            followers.iter().find(|follower| self.obstacle(follower) == Obstacle::Leader)?;
        (!sends_snapshot).then_some(Fault::Undelivered { peer: waiting.id })
    }

    fn obstacle(&self, follower: &Voter) -> Obstacle {
        let waits_for_disk = follower.source != Source::Memory && self.does_log_hang();
        let losses = self.blockage.losses.get(&follower.id);
        let is_link_bad =
            losses.is_some_and(|losses| losses.last - losses.first >= LOSSES_SPAN_MIN);
        if !follower.is_connected {
            Obstacle::Unknown
        } else if follower.matched >= self.blockage.awaited {
            Obstacle::Nothing
        } else if waits_for_disk || is_link_bad {
            Obstacle::Leader
        } else {
            Obstacle::Itself
        }
    }

    fn does_log_hang(&self) -> bool {
        self.blockage.unwritten_ticks >= BLOCKED_TIMEOUTS * self.election_ticks
    }

    fn blocked_for(&self) -> Duration {
        self.tick.saturating_mul(u32::try_from(self.blockage.ticks).unwrap_or(u32::MAX))
    }
}
