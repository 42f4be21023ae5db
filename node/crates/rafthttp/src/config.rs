//! The configuration of the transport: identity, timeouts, limits.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use raftpb::MemberId;

use crate::version::Version;

/// The id of a cluster. Printed, as etcd does, in lower-case hexadecimal without padding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// Reads what `Display` writes: 1 to 16 hexadecimal digits.
    pub fn from_hex(text: &str) -> Option<ClusterId> {
        MemberId::from_hex(text).map(|id| ClusterId(id.0))
    }
}

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The configuration of a [`crate::Transport`].
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's ID: `X-Server-From` of its requests, and the only `to` that it accepts.
    pub member_id: MemberId,
    /// A request that names another cluster is answered with 412.
    pub cluster_id: ClusterId,
    /// The etcd version that this member announces.
    pub server_version: Version,
    /// The oldest version that this member accepts; etcd 3.x announces 3.0.0.
    pub min_cluster_version: Version,
    /// The advertised peer URLs, sent as `X-PeerURLs`. A peer whose membership does not contain
    /// this member yet answers to them.
    pub peer_urls: Vec<String>,
    /// A random number of this process, by which Quorate peers notice that two processes run as
    /// one member. Zero: not sent.
    pub process: u64,
    /// For peers with https URLs.
    pub tls: tls::Connector,
    /// Asks the kernel for the retransmission timeouts of a connection since its last acknowledgement.
    pub retransmissions: fn(BorrowedFd<'_>) -> Option<u8>,
    /// Asks the kernel for how long a connection has left retransmissions or probes unanswered.
    pub silence: fn(BorrowedFd<'_>) -> Option<Duration>,
    pub timeouts: Timeouts,
    pub limits: Limits,
}

impl Config {
    /// A configuration with etcd's timeouts and the default limits.
    pub fn new(member_id: MemberId, cluster_id: ClusterId, peer_urls: Vec<String>) -> Config {
        Config {
            member_id,
            cluster_id,
            server_version: Version::new(3, 7, 5),
            min_cluster_version: Version::new(3, 0, 0),
            peer_urls,
            process: 0,
            tls: tls::Connector::default(),
            retransmissions: |_| None,
            silence: |_| None,
            timeouts: Timeouts::default(),
            limits: Limits::default(),
        }
    }
}

/// Timeouts of the transport. The defaults are etcd's where etcd has one.
#[derive(Clone, Debug)]
pub struct Timeouts {
    /// A connection on which nothing arrives for this time is closed. A third of it is the
    /// interval of link heartbeats. A peer listener also closes idle connections after it.
    /// etcd: 5 s.
    pub read: Duration,
    /// A write that makes no progress for this time ends its connection. etcd: 5 s.
    pub write: Duration,
    /// Until a connection must be established. etcd: 1 s plus the election timeout.
    pub dial: Duration,
    /// Between two attempts to dial a stream. etcd: 100 ms.
    pub redial: Duration,
    /// The pause between attempts doubles up to this. When the peer dials this member the pause
    /// ends at once, so that a restarted peer is connected without delay.
    pub redial_max: Duration,
    /// For one pipeline POST with its response. etcd has no limit and relies on TCP.
    pub post: Duration,
    /// For one request to a peer (`/version`, `/members` …), unless the caller sets another.
    pub ask: Duration,
    /// Either side aborts a snapshot transfer that makes no progress for this time.
    pub snapshot_stall: Duration,
    /// From the last byte of a snapshot until the receiver has synced it and answered. A large one
    /// gets ten times as long as its transfer took.
    pub snapshot_answer: Duration,
    /// Between two probes of a peer. etcd: one second less than the read timeout.
    pub probe: Duration,
}

impl Timeouts {
    /// The interval of link heartbeats on an idle stream.
    pub fn heartbeat(&self) -> Duration {
        self.read / 3
    }

    /// How long an idle connection may be reused. The peer's listener closes it after its read
    /// timeout; half of that allows for a slow network and a busy runtime.
    pub fn reuse(&self) -> Duration {
        self.read / 2
    }
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts {
            read: Duration::from_secs(5),
            write: Duration::from_secs(5),
            dial: Duration::from_secs(2),
            redial: Duration::from_millis(100),
            redial_max: Duration::from_secs(1),
            post: Duration::from_secs(10),
            ask: Duration::from_secs(10),
            snapshot_stall: Duration::from_secs(30),
            snapshot_answer: Duration::from_secs(300),
            probe: Duration::from_secs(4),
        }
    }
}

/// Limits of the transport, each with what happens when it is reached.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Messages queued for one stream of one peer. Beyond it messages are dropped and the peer is
    /// reported to raft as unreachable; raft sends again. etcd: 4096.
    pub stream_queue_messages_max: usize,
    /// Bytes queued for one stream of one peer, with the same consequence. raft-rs does not limit
    /// the bytes in flight: 512 appends of 1 MiB would be half a gigabyte for each slow follower.
    /// One message always fits, however large.
    pub stream_queue_bytes_max: usize,
    /// Messages queued for the pipeline of one peer, with the same consequence. etcd: 64.
    pub pipeline_queue_messages_max: usize,
    /// POSTs in flight to one peer. etcd: 4.
    pub pipeline_posts_max: usize,
    /// One message, encoded and decoded. etcd limits only the message stream, to 512 MiB; here the
    /// limit is for every inbound message. Memory grows with the bytes that arrive, not with the
    /// length that a peer announces. A larger message ends the stream, or is answered with 413.
    pub message_bytes_max: usize,
    /// Memory of the pipeline POSTs that are being received at a time, over all connections: anyone
    /// who reaches the peer port can send them. The next one is answered with 503, and its sender
    /// retries. A larger message is only received on a stream, which this member dials itself.
    pub posts_bytes_max: usize,
    /// The message before a database (metadata and the membership blob). etcd: 64 MiB.
    pub snapshot_message_bytes_max: usize,
    /// Databases that are being received at a time. A leader sends one; after a change of leader a
    /// second may arrive. More are answered with 503, since each needs disk space for a database.
    pub snapshots_received_max: usize,
    /// Connections of all peer listeners together. Each peer opens about ten; further ones wait in
    /// the kernel's backlog.
    pub connections_max: usize,
    /// Remotes: members that dialled this one and are not in its membership yet. No cluster adds
    /// this many at once. The next one replaces the oldest.
    pub remotes_max: usize,
    /// The body of a response (`/members`, `/leases/internal` with its keys).
    /// etcd: 100 MiB for leases.
    pub answer_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            stream_queue_messages_max: 4096,
            stream_queue_bytes_max: 64 << 20,
            pipeline_queue_messages_max: 64,
            pipeline_posts_max: 4,
            message_bytes_max: 512 << 20,
            posts_bytes_max: 128 << 20,
            snapshot_message_bytes_max: 64 << 20,
            snapshots_received_max: 4,
            connections_max: tls::sockets_max(),
            remotes_max: 64,
            answer_bytes_max: 100 << 20,
        }
    }
}
