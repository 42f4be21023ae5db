//! Traits through which the transport uses its member; `server` implements them.

use std::future::Future;
use std::io;
use std::pin::Pin;

use bytes::Bytes;
use http::StatusCode;
use raftpb::{MemberId, Message};
use tokio::io::{AsyncRead, AsyncWrite};

/// The boxed future that these traits return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A connection of any kind.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// Takes over the connection of a tunnel. It must not block.
pub type ServeTunnel = Box<dyn FnOnce(Box<dyn Duplex>) + Send>;

/// What Quorate members ask each other when one of them is sick. Each is a POST with JSON that
/// `server` defines; etcd and earlier versions answer with 404.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// Would you execute the calls of my clients?
    Relay,
    /// Have you applied all that is committed, or sent your clients away?
    CaughtUp,
    /// How much time had the leases left when you handed over?
    LeaseTimes,
}

impl Question {
    pub(crate) const ALL: [Question; 3] =
        [Question::Relay, Question::CaughtUp, Question::LeaseTimes];

    pub(crate) fn path(self) -> &'static str {
        match self {
            Question::Relay => "/quorate/relay",
            Question::CaughtUp => "/quorate/caught-up",
            Question::LeaseTimes => "/quorate/lease-times",
        }
    }
}

/// Raft, as the transport sees it.
///
/// The functions are called on the peers' runtime, by the workers, or from [`crate::Handle::send`].
/// They must not block and must not call the transport: push to a queue and return.
pub trait Raft: Send + Sync + 'static {
    /// Receives messages in the order of their arrival. The transport has checked only that they
    /// are addressed to this member, not from a removed member and within the size limits;
    /// `raftnode` validates the rest. `false`: the member is stopping or its queue is full, and the
    /// messages are lost, as in a network.
    fn process(&self, batch: Vec<Message>) -> bool;

    /// Receives one message that was posted. Messages of a stream come from the process that this
    /// member has dialled at the sender's URL; a post may come from anyone who reaches the peer port.
    fn process_posted(&self, message: Message) -> bool {
        self.process(vec![message])
    }

    /// Whether this member was removed from the cluster. Its ID is never used again.
    fn is_removed(&self, member: MemberId) -> bool;

    /// Details of a member's removal, such as its time, for the response to that member.
    fn removal(&self, _member: MemberId) -> Option<String> {
        None
    }

    /// Messages to this peer were lost; raft stops optimistic replication to it.
    fn report_unreachable(&self, member: MemberId);

    /// A stream that has carried appends to this peer has ended, and its socket may still have held
    /// some. If only large packets are lost, nothing else shows that they do not arrive.
    fn report_stream_ended(&self, member: MemberId);

    /// The snapshot for this peer has not moved for long, because its source hangs or its packets are
    /// lost. It is not given up yet.
    fn report_snapshot_stuck(&self, member: MemberId);

    /// The result of [`crate::Handle::send_snapshot`] for the message of this term and the snapshot of
    /// this index. Called exactly once for each transfer that [`crate::Handle::set_term`] does not end;
    /// the error contains the reason of a failure.
    fn report_snapshot(
        &self,
        member: MemberId,
        term: u64,
        index: u64,
        delivered: Result<(), String>,
    );

    /// A peer answered that this member was removed from the cluster (410 or 403); `reason` is the
    /// text of the response. The member must stop. May be called repeatedly.
    fn report_removed(&self, peer: MemberId, reason: &str);

    /// A Quorate peer answered that an older process runs as this member (409). This process must
    /// stop. May be called repeatedly.
    fn report_duplicate(&self, _peer: MemberId, _reason: &str) {}
}

/// The member's responses on the peer port, apart from raft's own paths.
///
/// The transport checks methods, paths, headers and body sizes, and encodes the results as HTTP.
pub trait PeerApi: Send + Sync + 'static {
    /// `GET /version`: JSON `{"etcdserver":…,"etcdcluster":…,"storage":…}`.
    fn version(&self) -> Bytes;

    /// `GET /members`: the members as etcd's JSON array, without a final newline.
    fn members(&self) -> Bytes;

    /// `POST /members/promote/<id>`: promotes a learner if this member is the leader, and returns
    /// the members as [`PeerApi::members`] does. `token` is the caller's `Authorization` header.
    fn promote(&self, member: MemberId, token: Option<String>)
    -> BoxFuture<'static, Answer<Bytes>>;

    /// `POST /quorate/membership`: a membership call that a Quorate follower forwards to the
    /// leader. Request and response are JSON defined by `server`; etcd has no such path. The
    /// follower has authorized the call.
    fn membership(&self, request: Bytes) -> BoxFuture<'static, Answer<Bytes>>;

    /// `POST /quorate/repair`: a request that concerns the repair of a member's database, in JSON
    /// defined by `server`. etcd has no such path.
    fn repair(&self, _request: Bytes) -> BoxFuture<'static, Answer<Bytes>> {
        Box::pin(async { Err(Refusal::text(StatusCode::NOT_FOUND, "404 page not found")) })
    }

    /// Answers a [`Question`].
    fn answer(&self, _question: Question, _request: Bytes) -> BoxFuture<'static, Answer<Bytes>> {
        Box::pin(async { Err(Refusal::text(StatusCode::NOT_FOUND, "404 page not found")) })
    }

    /// `GET /quorate/tunnel`: a peer wants to relay the calls of a client. `server` defines the request.
    fn tunnel(&self, _request: Bytes) -> BoxFuture<'static, Answer<ServeTunnel>> {
        Box::pin(async { Err(Refusal::text(StatusCode::NOT_FOUND, "404 page not found")) })
    }

    /// `POST /quorate/disks`: writes the log and the database, and returns the errors that `Status`
    /// would report about this member. etcd has no such path.
    fn test_disks(&self) -> BoxFuture<'static, Answer<Vec<String>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// `GET /members/hashkv`: the hash of all keys at `revision`.
    fn hash_kv(&self, revision: i64) -> BoxFuture<'static, Answer<HashKv>>;

    /// Whether the clients of a sick peer would do better here.
    fn is_fit_for_clients(&self) -> bool;

    /// `GET /downgrade/enabled`, after a linearizable read.
    fn downgrade_enabled(&self) -> BoxFuture<'static, Answer<bool>>;

    /// `POST /leases`: renews a lease if this member is the leader; returns its time to live in
    /// seconds. A Quorate sender adds the version of the users and roles that have permitted it.
    fn lease_renew(&self, lease: i64, auth_version: Option<u64>)
    -> BoxFuture<'static, Answer<i64>>;

    /// `POST /leases/internal`: the time to live, on request with the attached keys.
    fn lease_time_to_live(
        &self,
        lease: i64,
        keys: bool,
    ) -> BoxFuture<'static, Answer<LeaseTimeToLive>>;
}

/// A result, or an error with its HTTP status.
pub type Answer<T> = Result<T, Refusal>;

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub status: StatusCode,
    /// etcd's text where etcd has one, since etcd members compare it.
    pub text: String,
    /// Sent as `{"message": text}` instead of a line of plain text.
    pub json: bool,
}

impl Refusal {
    /// A line of plain text, as Go's `http.Error` sends it.
    pub fn text(status: StatusCode, text: impl Into<String>) -> Refusal {
        Refusal { status, text: text.into(), json: false }
    }

    /// `{"message": text}`, as etcd's `HTTPError` sends it.
    pub fn json(status: StatusCode, text: impl Into<String>) -> Refusal {
        Refusal { status, text: text.into(), json: true }
    }
}

/// The result of `/members/hashkv`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashKv {
    /// The current revision of the store.
    pub revision: i64,
    /// CRC-32C over the keys.
    pub hash: u32,
    pub compact_revision: i64,
    /// The revision that was hashed.
    pub hash_revision: i64,
}

/// The result of `/leases/internal`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTimeToLive {
    pub id: i64,
    /// Remaining seconds.
    pub ttl: i64,
    /// Granted seconds.
    pub granted_ttl: i64,
    /// Attached keys, if requested.
    pub keys: Vec<Bytes>,
}

/// Saves databases that peers send.
pub trait SnapshotStore: Send + Sync + 'static {
    /// Begins to receive the database of `message`, a MsgSnap. An error, for example for a stale
    /// snapshot, is answered with 500; the sender reports the failure to its raft, which retries.
    fn receive(&self, message: &Message)
    -> BoxFuture<'static, io::Result<Box<dyn SnapshotWriter>>>;
}

/// A database that is being received. If it is dropped before `finish`, its file is removed.
pub trait SnapshotWriter: Send {
    /// Writes the next bytes. The sender is slowed down by awaiting it.
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>>;

    /// Checks and syncs the file, and renames it to its final name. Only then is the message stepped
    /// and the request answered with 204.
    fn finish(self: Box<Self>) -> BoxFuture<'static, io::Result<()>>;
}

/// A database that is being sent.
pub trait SnapshotSource: Send + 'static {
    /// The size of the database; for logs and metrics.
    fn total_bytes(&self) -> u64;

    /// The next bytes (64 KiB to 1 MiB), or `None` at the end. An error aborts the HTTP body, so
    /// that the receiver cannot take it for complete.
    fn read(&mut self) -> BoxFuture<'_, io::Result<Option<Bytes>>>;
}
