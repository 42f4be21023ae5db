//! The commit monitor: decides when a leader that commits nothing makes way for the others.
//!
//! Heartbeats need no disk, and are small. So no follower starts an election if the log of its leader
//! hangs, or if appends are lost on the way. Usually a quorum stores the entries all the same. It
//! cannot if it needs a voter that this leader fails to supply: one that waits for old entries or a
//! snapshot from the disk that hangs, or whose link is bad. Another leader could, so this one steps
//! down. A transfer would not do, because its target must first receive the whole log.
//!
//! Without a leader, reads and lease renewals end too, and a snapshot must be sent anew. So the leader
//! stays unless it has a sign of a fault on its side, and the others may be a quorum without it.

use std::collections::{BTreeMap, BTreeSet};

/// Election timeouts without a commit after which the leader steps down.
const BLOCKED_TIMEOUTS: u64 = 3;

/// The same if the quorum of the others needs silent voters. These are more often down than cut off
/// from the leader alone, and then no election helps.
const BLOCKED_TIMEOUTS_IN_DOUBT: u64 = 10;

/// The indexes of the leader's log.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Indexes {
    pub last: u64,
    pub committed: u64,
    pub persisted: u64,
}

/// From where a voter gets what it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Memory,
    /// The WAL, or a snapshot that is not on its way yet.
    Disk,
    Snapshot,
}

/// A voter other than the leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Follower {
    pub id: u64,
    /// The index up to which its log matches the leader's.
    pub matched: u64,
    /// Whether it has sent a message within an election timeout.
    pub is_connected: bool,
    pub source: Source,
}

/// What keeps a follower from storing the entries that wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// It has stored them.
    Nothing,
    /// The leader's disk, or the link from the leader.
    Leader,
    /// Its own disk, as far as the leader can tell.
    Itself,
    /// It is silent.
    Unknown,
}

/// See the documentation of this module. Each term as leader has a new one.
#[derive(Debug, Default)]
pub(crate) struct CommitMonitor {
    election_ticks: u64,
    /// The leader's indexes at the last tick.
    indexes: Indexes,
    /// Ticks for which entries have waited without a commit.
    blocked_ticks: u64,
    /// Ticks for which entries have waited without a write of the own log.
    unwritten_ticks: u64,
    /// The matched indexes at the last tick, while nothing commits.
    matched: BTreeMap<u64, u64>,
    /// Peers to which messages were lost since the last commit, and since they last stored an entry.
    lossy: BTreeSet<u64>,
}

impl CommitMonitor {
    pub(crate) fn new(election_ticks: u64) -> CommitMonitor {
        CommitMonitor { election_ticks, ..CommitMonitor::default() }
    }

    /// Must be called when messages to a peer were lost.
    pub(crate) fn messages_lost(&mut self, peer: u64) {
        if self.blocked_ticks > 0 {
            self.lossy.insert(peer);
        }
    }

    /// Processes a tick of the leader, and returns whether it must step down.
    pub(crate) fn tick(&mut self, indexes: Indexes, followers: &[Follower]) -> bool {
        let before = std::mem::replace(&mut self.indexes, indexes);
        let is_blocked = before.last > before.committed && indexes.committed == before.committed;
        if !is_blocked {
            *self = CommitMonitor { indexes, ..CommitMonitor::new(self.election_ticks) };
            return false;
        }
        self.blocked_ticks += 1;
        let is_unwritten = before.last > before.persisted && indexes.persisted == before.persisted;
        self.unwritten_ticks = if is_unwritten { self.unwritten_ticks + 1 } else { 0 };
        for follower in followers {
            if self.matched.insert(follower.id, follower.matched) != Some(follower.matched) {
                self.lossy.remove(&follower.id);
            }
        }
        // Newer entries may still be on their way to a healthy follower.
        self.is_in_the_way(before.last, followers)
    }

    fn is_in_the_way(&self, awaited: u64, followers: &[Follower]) -> bool {
        let count = |obstacle| {
            followers.iter().filter(|follower| self.obstacle(follower, awaited) == obstacle).count()
        };
        // A snapshot can take minutes, and would never arrive if each leader gave up before that.
        let sends_snapshot = followers
            .iter()
            .any(|follower| follower.is_connected && follower.source == Source::Snapshot);
        let fault_ticks = if self.does_log_hang() {
            self.unwritten_ticks
        } else if count(Obstacle::Leader) > 0 && !sends_snapshot {
            self.blocked_ticks
        } else {
            return false;
        };
        let quorum = raft::majority(followers.len() + 1);
        let able = count(Obstacle::Nothing) + count(Obstacle::Leader);
        let timeouts = if able >= quorum { BLOCKED_TIMEOUTS } else { BLOCKED_TIMEOUTS_IN_DOUBT };
        able + count(Obstacle::Unknown) >= quorum && fault_ticks >= timeouts * self.election_ticks
    }

    fn obstacle(&self, follower: &Follower, awaited: u64) -> Obstacle {
        let waits_for_disk = follower.source != Source::Memory && self.does_log_hang();
        if !follower.is_connected {
            Obstacle::Unknown
        } else if follower.matched >= awaited {
            Obstacle::Nothing
        } else if waits_for_disk || self.lossy.contains(&follower.id) {
            Obstacle::Leader
        } else {
            Obstacle::Itself
        }
    }

    fn does_log_hang(&self) -> bool {
        self.unwritten_ticks >= BLOCKED_TIMEOUTS * self.election_ticks
    }
}
