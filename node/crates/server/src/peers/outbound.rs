//! Raft messages and snapshots to the peers.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use marks::Limit;
use rafthttp::{BoxFuture, Handle, SnapshotSource};
use raftpb::{MemberId, Message, MessageType};

use crate::loops::raft_inbox::RaftInbox;
use crate::loops::raft_loop::Outbound;
use crate::loops::snapshots::{Pinned, PinnedSnapshots};
use crate::metrics::stats::Stats;

/// The size of the chunks in which a database is sent.
static SNAPSHOT_CHUNK_BYTES: Limit = Limit::new("server::SNAPSHOT_CHUNK_BYTES", 256 * 1024);

/// Passes messages from the raft loop to the transport.
pub(crate) struct RaftOutbound {
    handle: Handle,
    inbox: Arc<RaftInbox>,
    pinned: Arc<PinnedSnapshots>,
    stats: Arc<Stats>,
    runtime: tokio::runtime::Handle,
    heartbeats: Heartbeats,
}

impl RaftOutbound {
    /// `tick` is the heartbeat interval. Databases are read on the blocking threads of `runtime`.
    pub(crate) fn new(
        handle: Handle,
        inbox: Arc<RaftInbox>,
        pinned: Arc<PinnedSnapshots>,
        stats: Arc<Stats>,
        runtime: tokio::runtime::Handle,
        tick: Duration,
    ) -> RaftOutbound {
        RaftOutbound { handle, inbox, pinned, stats, runtime, heartbeats: Heartbeats::new(tick) }
    }
}

impl Outbound for RaftOutbound {
    fn send(&mut self, messages: Vec<Message>) {
        if !messages.is_empty() {
            let late = self.heartbeats.late(&messages, Instant::now());
            if late > 0 {
                self.stats.heartbeat_send_failures.inc_by(late);
            }
            self.handle.send(messages);
        }
    }

    fn send_snapshot(&mut self, message: Message) {
        let peer = MemberId(message.to);
        let Some(snapshot) = self.pinned.take(peer) else {
            self.inbox.snapshot_sent(raftnode::SnapshotSent {
                peer,
                term: message.term,
                index: message.snapshot.as_ref().map_or(0, raftpb::Snapshot::index),
                ok: false,
            });
            return;
        };
        let source = DatabaseSource::new(snapshot, self.runtime.clone());
        self.handle.send_snapshot(message, Box::new(source));
    }

    fn set_term(&mut self, term: u64) {
        self.handle.set_term(term);
    }
}

/// Detects heartbeats that this leader sent late because it was slow itself (etcd
/// `contention.TimeoutDetector`).
struct Heartbeats {
    /// Two heartbeat intervals, as in etcd.
    late_after: Duration,
    term: u64,
    /// The last heartbeat to each peer in this term.
    sent: BTreeMap<u64, Instant>,
}

impl Heartbeats {
    fn new(tick: Duration) -> Self {
        Self { late_after: 2 * tick, term: 0, sent: BTreeMap::new() }
    }

    /// Logs and counts the heartbeats among these messages that are too long after the previous ones.
    fn late(&mut self, messages: &[Message], now: Instant) -> u64 {
        let mut late = 0;
        for message in messages {
            if message.msg_type != MessageType::MsgHeartbeat as i32 {
                continue;
            }
            if message.term != self.term {
                self.term = message.term;
                self.sent.clear();
            }
            if let Some(before) = self.sent.insert(message.to, now)
                && now.saturating_duration_since(before) > self.late_after
            {
                late += 1;
                tracing::warn!(
                    to = %MemberId(message.to),
                    heartbeat_interval = ?(self.late_after / 2),
                    expected_duration = ?self.late_after,
                    exceeded_duration = ?(now - before - self.late_after),
                    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
                );
            }
        }
        late
    }
}

/// Reads a pinned database in chunks.
pub(super) struct DatabaseSource {
    snapshot: Arc<Pinned>,
    sent: u64,
    runtime: tokio::runtime::Handle,
}

impl DatabaseSource {
    pub(super) fn new(snapshot: Pinned, runtime: tokio::runtime::Handle) -> DatabaseSource {
        DatabaseSource { snapshot: Arc::new(snapshot), sent: 0, runtime }
    }
}

impl SnapshotSource for DatabaseSource {
    fn total_bytes(&self) -> u64 {
        self.snapshot.len()
    }

    fn read(&mut self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        Box::pin(async {
            let snapshot = self.snapshot.clone();
            let offset = self.sent;
            let read = self.runtime.spawn_blocking(move || {
                let mut chunk = vec![0; SNAPSHOT_CHUNK_BYTES.size()];
                let read = snapshot.read_at(offset, &mut chunk).map_err(io::Error::other)?;
                chunk.truncate(read);
                Ok::<Vec<u8>, io::Error>(chunk)
            });
            let chunk = read.await.map_err(io::Error::other)??;
            if chunk.is_empty() {
                return Ok(None);
            }
            self.sent += chunk.len() as u64;
            Ok(Some(chunk.into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_late_two_intervals_after_the_previous_one_of_its_term() {
        let tick = Duration::from_millis(100);
        let mut heartbeats = Heartbeats::new(tick);
        let message = |to, term, kind: MessageType| Message {
            msg_type: kind as i32,
            to,
            term,
            ..Default::default()
        };
        let beat = |to, term| message(to, term, MessageType::MsgHeartbeat);
        let began = Instant::now();
        let both = [beat(2, 5), beat(3, 5)];
        assert_eq!(heartbeats.late(&both, began), 0);
        assert_eq!(heartbeats.late(&both, began + 2 * tick), 0);
        assert_eq!(heartbeats.late(&[beat(2, 5)], began + 3 * tick), 0);
        // Only the heartbeat to 3 was late; other messages do not count.
        let later = began + 5 * tick;
        assert_eq!(heartbeats.late(&[message(3, 5, MessageType::MsgApp)], later), 0);
        assert_eq!(heartbeats.late(&both, later), 1);
        // The first heartbeats of a term are never late.
        assert_eq!(heartbeats.late(&[beat(2, 6), beat(3, 6)], later + 9 * tick), 0);
    }
}
