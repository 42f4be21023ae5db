//! Client connections and the limit of open files.
//!
//! Every connection needs a file descriptor. Without any left, the member could not open its own
//! files, and would end. So clients may use only a part of them. If they have used their part, idle
//! connections are closed, the oldest first, and new ones are accepted only when there is room. The
//! same happens when connections have used up their memory (the module `footprint`).
//!
//! If none is idle, as when a client leaks watches, the newest few take turns: each is closed when it
//! opens a stream or has had a second. So probes and `quorate explain` still get their answers.
//!
//! etcd only lets new connections wait, but then a health check gets none.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use health::signs::Files;
use metrics::{Computed, Registry};
use parking_lot::Mutex;
use tls::{Aborted, Endpoint};
use tokio::sync::{Notify, watch};

use crate::config::Serves;
use crate::limits::backlog::Backlog;
use crate::limits::footprint::{self, Charge, Footprint, Footprints};
use crate::limits::{Limit, LimitCounts};
use crate::origin::Origin;
use crate::status::Status;

/// A request with larger headers is rejected. They stay in memory until the call ends, so grpc-go's
/// default of 16 MiB would allow a client to use up the memory. The largest header of a real client
/// is a token of some KiB.
pub const HEADERS_BYTES_MAX: usize = 32 * 1024;

/// File descriptors for the member's own files and the connections that it opens; the number is etcd's.
pub const RESERVED_FILES: usize = 150;

/// Connections to `--listen-metrics-urls` may use some of the reserve, because an administrator
/// needs them most when clients have used up theirs.
pub const METRICS_CONNECTIONS_MAX: usize = 16;

/// The pause between two attempts to find room.
const ROOM_POLL: Duration = Duration::from_millis(25);

/// The interval of [`OpenConnection::calls_ended`].
const CALLS_POLL: Duration = Duration::from_millis(10);

/// This share of the connections is closed at once, if they are idle.
const CLOSED_SHARE: usize = 16;

/// This many of the newest connections take turns, and at most a quarter of all. With [`ROOM_POLL`],
/// it limits the handshakes of clients that connect again at once to some hundred a second.
pub const TURNS_MAX: usize = 32;

/// The time for which such a connection stays open without a stream: enough for a handshake, a login
/// and some calls.
const TURN_TIME: Duration = Duration::from_secs(1);

/// At most one log line in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The open client connections of a member, on all its listeners.
pub(crate) struct Connections {
    connections_max: usize,
    /// The limit of open files; 0 if it is unknown.
    open_files: u64,
    largest_headers: AtomicUsize,
    open: Mutex<Open>,
    /// The text of the warning that the descriptors are used up.
    shortage: watch::Sender<Option<String>>,
    footprints: Arc<Footprints>,
    limits: Arc<LimitCounts>,
}

#[derive(Default)]
struct Open {
    next: u64,
    /// The oldest first.
    connections: BTreeMap<u64, Arc<Activity>>,
    logged: Option<Instant>,
    closed_idle: u64,
    evicted: u64,
    files: Files,
}

/// The client end of a connection.
pub(crate) struct Connection {
    pub origin: Arc<Origin>,
    /// The address of the member, for spans; `None` without tracing, and for a unix socket.
    pub local: Option<SocketAddr>,
    pub activity: Weak<Activity>,
    pub footprint: Arc<Footprint>,
    /// The call that takes the socket over after the response to a websocket's handshake.
    pub after_upgrade: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Each HTTP/1 call that may wait without limit has a clone of this value.
    pub lasting_calls: Arc<()>,
}

/// The activity of a connection. Each call has a reference to this value until its response begins,
/// or until a large one is written.
#[derive(Debug)]
pub(crate) struct Activity {
    /// Each response that is a stream has a reference to this value.
    streams: Arc<()>,
    close: Notify,
    is_closing: AtomicBool,
    /// Whether it is closed because its turn has ended.
    has_had_turn: AtomicBool,
    opened: Instant,
    /// The unsent messages of all its streams.
    pub backlog: Arc<Backlog>,
    footprint: Arc<Footprint>,
    /// When the socket last took the end of a large response.
    written: Mutex<Option<Instant>>,
}

impl Activity {
    /// The activity of a new connection, whose memory counts in `footprints`.
    pub(crate) fn new(footprints: Arc<Footprints>) -> Self {
        Self {
            streams: Arc::default(),
            close: Notify::new(),
            is_closing: AtomicBool::new(false),
            has_had_turn: AtomicBool::new(false),
            opened: Instant::now(),
            backlog: Arc::default(),
            footprint: Arc::new(Footprint::new(footprints)),
            written: Mutex::default(),
        }
    }

    /// Returns a value that marks the connection as used until it is dropped.
    pub(crate) fn stream(&self) -> Arc<()> {
        self.streams.clone()
    }

    /// Records that the socket has taken the end of a large response. The buffers of the kernel and of
    /// the network can hold megabytes, so the client may not have it yet.
    pub(crate) fn note_written(&self) {
        *self.written.lock() = Some(Instant::now());
    }

    /// Asks the connection to close. Returns false if it was asked before.
    pub(crate) fn close(&self) -> bool {
        let is_first = !self.is_closing.swap(true, Ordering::Relaxed);
        if is_first {
            self.close.notify_one();
        }
        is_first
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }
}

/// References to an [`Activity`] without any call: that of the [`OpenConnection`], and that in
/// [`Open::connections`].
const OWN_REFERENCES: usize = 2;

fn has_calls(activity: &Arc<Activity>) -> bool {
    Arc::strong_count(activity) > OWN_REFERENCES
}

fn is_idle(activity: &Arc<Activity>) -> bool {
    calls(activity) == 0
}

/// Calls that wait for their response, and open streams.
fn calls(activity: &Arc<Activity>) -> usize {
    let waiting = Arc::strong_count(activity).saturating_sub(OWN_REFERENCES);
    waiting + Arc::strong_count(&activity.streams) - 1
}

/// An open connection; the value is dropped with it.
pub(crate) struct OpenConnection {
    all: Arc<Connections>,
    number: u64,
    activity: Arc<Activity>,
    _memory: Charge,
}

impl OpenConnection {
    /// A reference for a new call.
    pub(crate) fn activity(&self) -> Arc<Activity> {
        self.activity.clone()
    }

    pub(crate) fn footprint(&self) -> &Arc<Footprint> {
        &self.activity.footprint
    }

    /// Returns when this connection should be closed to make room.
    pub(crate) async fn must_close(&self) {
        self.activity.close.notified().await;
    }

    /// Whether it must close for the next connection in the listener's queue, which may be long.
    pub(crate) fn has_had_turn(&self) -> bool {
        self.activity.has_had_turn.load(Ordering::Relaxed)
    }

    /// Returns when no call waits for its response, and the last large one has had `receipt` to reach
    /// the client. Only used while the connection is closed.
    pub(crate) async fn calls_ended(&self, receipt: Duration) {
        let is_in_transit = || {
            let written = *self.activity.written.lock();
            written.is_some_and(|at| at.elapsed() < receipt)
        };
        while has_calls(&self.activity) || is_in_transit() {
            tokio::time::sleep(CALLS_POLL).await;
        }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut open = self.all.open.lock();
        open.connections.remove(&self.number);
        self.all.judge_files(&mut open);
    }
}

impl Connections {
    /// `open_files` is the limit of the process; without one, connections are not limited.
    pub(crate) fn new(
        open_files: Option<u64>,
        footprints: Arc<Footprints>,
        limits: Arc<LimitCounts>,
    ) -> Self {
        Self {
            connections_max: open_files.map_or(usize::MAX, connections_max),
            open_files: open_files.unwrap_or(0),
            largest_headers: AtomicUsize::new(0),
            open: Mutex::default(),
            shortage: watch::Sender::default(),
            footprints,
            limits,
        }
    }

    /// The limit of open files; 0 if it is unknown.
    pub(crate) fn open_files(&self) -> u64 {
        self.open_files
    }

    /// Counts a connection that was accepted just now.
    pub(crate) fn open(self: &Arc<Self>) -> OpenConnection {
        let activity = Arc::new(Activity::new(self.footprints.clone()));
        let mut open = self.open.lock();
        let number = open.next;
        open.next += 1;
        open.connections.insert(number, activity.clone());
        self.judge_files(&mut open);
        let memory = activity.footprint.charge(footprint::CONNECTION_BYTES);
        OpenConnection { all: self.clone(), number, activity, _memory: memory }
    }

    /// Counts a connection that this member opens for a client, unless that would make others wait.
    /// The last eighth of the descriptors stays free for new clients.
    pub(crate) fn open_if_spare(self: &Arc<Self>) -> Option<OpenConnection> {
        let spare_max = self.connections_max - self.connections_max / 8;
        let is_spare = self.open.lock().connections.len() < spare_max;
        (is_spare && !self.footprints.is_tight()).then(|| self.open())
    }

    /// Changes of the text of [`health::Cause::FilesUsedUp`].
    pub(crate) fn shortage(&self) -> watch::Receiver<Option<String>> {
        self.shortage.subscribe()
    }

    /// Records that a listener could not accept a connection.
    pub(crate) fn accept_failed(&self, error: &std::io::Error) {
        const ENFILE: i32 = 23;
        const EMFILE: i32 = 24;
        if matches!(error.raw_os_error(), Some(ENFILE | EMFILE)) {
            let mut open = self.open.lock();
            let count = open.connections.len();
            open.files.accept_failed(count, &error.to_string());
            self.publish_shortage(&open);
        }
    }

    /// Checks, records and returns the size of a request's headers. As in HTTP/2, each counts 32 bytes more than
    /// its text; of a pseudo-header only the value counts.
    pub(crate) fn check_headers<'a>(
        &self,
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<usize, Status> {
        let mut bytes = 0;
        let mut pseudo = 0;
        for (name, value) in fields {
            match name {
                [b':', ..] => pseudo += value.len(),
                _ => bytes += name.len() + value.len() + 32,
            }
        }
        let all = bytes + pseudo;
        if all > HEADERS_BYTES_MAX {
            self.limits.count(Limit::Headers);
            let text = format!(
                "quorate: the headers (metadata) of the request have {all} bytes, at most {HEADERS_BYTES_MAX} are accepted: send less metadata, or a shorter token"
            );
            return Err(Status::new(api::Code::ResourceExhausted, text));
        }
        // Only a write makes the runtimes contend for the value.
        if bytes > self.largest_headers.load(Ordering::Relaxed) {
            self.largest_headers.fetch_max(bytes, Ordering::Relaxed);
        }
        Ok(all)
    }

    /// Waits until another connection may be accepted, and closes idle ones if necessary.
    pub(crate) async fn room(&self, serves: Serves) {
        let extra = match serves {
            Serves::Metrics => METRICS_CONNECTIONS_MAX,
            _ => 0,
        };
        let max = self.connections_max.saturating_add(extra);
        while !self.has_room(max) || serves != Serves::Metrics && !self.has_memory() {
            tokio::time::sleep(ROOM_POLL).await;
        }
    }

    /// Closes the heaviest connection if all together exceed their memory, even without those that were
    /// closed for that reason before.
    pub(crate) fn evict(&self) {
        let excess_bytes = self.footprints.excess_bytes();
        if excess_bytes == 0 {
            return;
        }
        let mut open = self.open.lock();
        let footprints = open.connections.values().map(|activity| &activity.footprint);
        let evicted = footprints.filter(|footprint| footprint.is_evicted());
        if evicted.map(|footprint| footprint.bytes()).sum::<usize>() < excess_bytes {
            open.evict_heaviest(|_| true);
        }
    }

    /// Declares the metrics.
    pub(crate) fn declare_metrics(self: &Arc<Self>, registry: &mut Registry) {
        Computed::of(self)
            .gauge("quorate_client_connections", "Open client connections.", |all| {
                all.open.lock().connections.len()
            })
            .gauge(
                "quorate_client_busiest_connection_calls",
                "Concurrent calls of the client connection that has the most.",
                |all| all.open.lock().connections.values().map(calls).max().unwrap_or(0),
            )
            .gauge(
                "quorate_client_largest_headers_bytes",
                "Size of the largest accepted request headers since the start, without pseudo-headers.",
                |all| all.largest_headers.load(Ordering::Relaxed),
            )
            .counter(
                "quorate_client_connections_closed_idle_total",
                "Idle client connections closed because clients had used up their share of the open files, or quorate_client_connection_bytes_max.",
                |all| all.open.lock().closed_idle,
            )
            .counter(
                "quorate_client_connections_closed_heavy_total",
                "Client connections closed because they had the most memory at quorate_client_connection_bytes_max.",
                |all| all.open.lock().evicted,
            )
            .counters(
                "quorate_tls_handshakes_aborted_total",
                "TLS handshakes aborted because they took too long, or because there were too many on a port.",
                ["port", "reason"],
                |_, series| {
                    for (port, endpoint) in [("client", Endpoint::Client), ("peer", Endpoint::Peer)]
                    {
                        for (label, reason) in
                            [("limit", Aborted::Limit), ("timeout", Aborted::Timeout)]
                        {
                            series.add([&port, &label], tls::aborted_handshakes(endpoint, reason));
                        }
                    }
                },
            )
            .register(registry);
    }

    fn judge_files(&self, open: &mut Open) {
        open.files.count(open.connections.len(), self.connections_max, self.open_files);
        self.publish_shortage(open);
    }

    fn publish_shortage(&self, open: &Open) {
        let text = open.files.text();
        if self.shortage.borrow().as_deref() != text {
            self.shortage.send_replace(text.map(str::to_owned));
        }
    }

    /// Without room, asks idle connections to close, or else those whose turn has ended.
    fn has_room(&self, max: usize) -> bool {
        let mut open = self.open.lock();
        let count = open.connections.len();
        if count < max {
            return true;
        }
        let turns = TURNS_MAX.min(max / 4);
        let closed = open.close_idle(max, turns);
        open.end_turns(turns);
        if open.may_log() {
            tracing::warn!(
                connections = count,
                closing_idle = closed,
                open_files_max = self.open_files,
                "clients have used up their file descriptors: idle connections are closed, and new ones take turns; raise the limit of open files (RLIMIT_NOFILE, `ulimit -n`, LimitNOFILE=)"
            );
        }
        false
    }

    /// Without memory for another connection, asks idle ones to close, or else the heaviest.
    fn has_memory(&self) -> bool {
        if !self.footprints.is_full() {
            return true;
        }
        let mut open = self.open.lock();
        let count = open.connections.len();
        let closed = open.close_idle(count, 0);
        let is_closing = |activity: &Arc<Activity>| activity.is_closing();
        if !open.connections.values().any(is_closing) {
            open.evict_heaviest(Footprint::exceeds_guarantee);
        }
        if open.may_log() {
            tracing::warn!(
                connections = count,
                closing_idle = closed,
                "client connections and their calls have used up their memory: idle connections are closed, and new ones wait; give the member more memory"
            );
        }
        false
    }
}

/// The share of clients in this limit of open files.
fn connections_max(open_files: u64) -> usize {
    // Unfinished handshakes and connections.
    let peer_port = 2 * tls::sockets_max();
    let limit = usize::try_from(open_files).unwrap_or(usize::MAX);
    // With a very low limit, both get half.
    let reserved = (RESERVED_FILES + peer_port).min(limit / 2);
    limit - reserved
}

impl Open {
    /// Asks a share of `count` connections to close, if they are idle and not among the newest `turns`.
    /// Returns how many it has asked.
    fn close_idle(&mut self, count: usize, turns: usize) -> u64 {
        let older = self.connections.len().saturating_sub(turns);
        let all = || self.connections.values().take(older);
        let already = all().filter(|activity| activity.is_closing()).count();
        let idle = all().filter(|activity| !activity.is_closing() && is_idle(activity));
        let mut closed = 0;
        for activity in idle.take((1 + count / CLOSED_SHARE).saturating_sub(already)) {
            closed += u64::from(activity.close());
        }
        self.closed_idle += closed;
        closed
    }

    /// Asks those of the newest `turns` connections to close that have a stream or have had their time,
    /// unless an older one is about to make room.
    fn end_turns(&self, turns: usize) {
        let newest_first = || self.connections.values().rev();
        if newest_first().skip(turns).any(|activity| activity.is_closing()) {
            return;
        }
        for activity in newest_first().take(turns) {
            if Arc::strong_count(&activity.streams) > 1 || activity.opened.elapsed() >= TURN_TIME {
                activity.has_had_turn.store(true, Ordering::Relaxed);
                activity.close();
            }
        }
    }

    fn evict_heaviest(&mut self, qualifies: fn(&Footprint) -> bool) {
        let all = self.connections.values();
        let remaining = all.filter(|activity| !activity.footprint.is_evicted());
        if let Some(heaviest) = remaining.max_by_key(|activity| activity.footprint.bytes())
            && qualifies(&heaviest.footprint)
        {
            heaviest.footprint.evict();
            heaviest.close();
            self.evicted += 1;
        }
    }

    fn may_log(&mut self) -> bool {
        let is_due = self.logged.is_none_or(|at| at.elapsed() > LOG_INTERVAL);
        if is_due {
            self.logged = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_idle_connection_is_closed_when_there_is_no_room() {
        let footprints = Arc::new(Footprints::new(usize::MAX, Arc::default()));
        let connections = Arc::new(Connections::new(None, footprints, Arc::default()));
        let busy = connections.open();
        let idle = connections.open();
        let newer = connections.open();
        let stream = busy.activity().stream();
        let is_closed = |connection: &OpenConnection| {
            let mut closed = std::pin::pin!(connection.must_close());
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            closed.as_mut().poll(&mut context).is_ready()
        };
        assert!(connections.has_room(4));
        assert!(![&busy, &idle, &newer].into_iter().any(is_closed));
        assert!(!connections.has_room(3));
        assert_eq!([&busy, &idle, &newer].map(is_closed), [false, true, false]);
        // It takes a moment until the connection ends.
        assert!(!connections.has_room(3));
        assert!(!is_closed(&newer));
        drop(idle);
        assert!(connections.has_room(3));
        drop(stream);
        assert!(is_idle(&busy.activity));
        let call = busy.activity();
        assert!(!is_idle(&busy.activity));
        drop(call);
    }

    #[test]
    fn without_an_idle_connection_only_the_newest_take_turns() {
        let footprints = Arc::new(Footprints::new(usize::MAX, Arc::default()));
        let connections = Arc::new(Connections::new(Some(32), footprints, Arc::default()));
        let mut all: Vec<OpenConnection> = (0..15).map(|_| connections.open()).collect();
        let _streams: Vec<Arc<()>> = all.iter().map(|open| open.activity.stream()).collect();
        assert!(connections.has_room(16) && connections.shortage().borrow().is_none());
        all.push(connections.open());
        assert!(!connections.has_room(16) && connections.shortage().borrow().is_some());
        // The last one has not had the time for its first call.
        let closed: Vec<usize> = (0..16).filter(|at| all[*at].activity.is_closing()).collect();
        assert_eq!(closed, [12, 13, 14]);
        assert!(all[14].has_had_turn());
        all.truncate(8);
        assert!(connections.shortage().borrow().is_none());
    }
}
