//! The task of an HTTP/2 connection.
//!
//! Each poll is one turn: read, poll the calls that are new or were woken, write. A call that needs no
//! other thread is answered in the turn that has read it, with one read and one write for all calls
//! of the turn. Each of the three steps is limited, so that other connections get their share.

use std::cell::RefCell;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{self, Poll, Waker};
use std::time::{Duration, Instant};

use http2::{Close, Event, Stream};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::time::Sleep;

use crate::call::context::Context;
use crate::config::{Config, Serves};
use crate::limits::connections::{Connection, OpenConnection};
use crate::limits::unread::Recipient;
use crate::transport::calls::Calls;
use crate::transport::grpc;
use crate::transport::link::{Link, Outbound, Socket, State, without_budget};
use crate::transport::router::{self, Accepted};

/// The HTTP/2 receive window of a stream: what a call that does not read its requests can hold. It
/// grows for a larger message while that is read.
pub const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// The HTTP/2 receive window of a connection: the request bytes of one client that can be in transit.
/// grpc-go's window grows up to the same size.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// A larger header list gets the HTTP status 431, which gRPC clients report without a cause. So this
/// is well above the limit of [`check_headers`](crate::limits::connections::Connections::check_headers), which names it.
pub const HEADER_LIST_BYTES_MAX: u32 = 512 * 1024;

/// Concurrent calls of a connection if `--max-concurrent-streams` has its default, which means no
/// limit. Each takes some KiB. A client with more calls starts them when earlier ones end; that is
/// part of HTTP/2, and clients do it without an error.
pub const STREAMS_DEFAULT: u32 = 10_000;

/// A turn stops reading after this many bytes.
pub const TURN_READ_BYTES_MAX: usize = 64 * 1024;

/// A turn stops writing after this many bytes.
const TURN_WRITE_BYTES_MAX: usize = 512 * 1024;

/// A turn stops polling calls after this time.
const TURN_TIME_MAX: Duration = Duration::from_millis(1);

/// Buffers that have grown are freed after this time. A busy connection allocates them again.
const SHRINK_DELAY: Duration = Duration::from_secs(5);

/// The time for a client to receive GOAWAY and to close its side. If the member closed a socket with
/// unread input, the kernel would reset the connection, and the client might lose the last frames.
const LINGER: Duration = Duration::from_secs(1);

/// The same after a graceful shutdown, when the client may still be receiving responses. Only its
/// close shows that it has them all. The owner of the session has a shorter limit.
const LINGER_AFTER_SHUTDOWN: Duration = Duration::from_secs(60);

thread_local! {
    /// All connections of a thread read into this buffer, so that an idle one needs none. It is
    /// scratch space: no byte in it is used after the turn that has read it.
    static INPUT: RefCell<Box<[u8]>> = RefCell::new(vec![0; TURN_READ_BYTES_MAX].into());
}

/// Serves an HTTP/2 connection until it ends.
pub(crate) struct Session<'a> {
    context: &'a Arc<Context>,
    serves: Serves,
    client: &'a Connection,
    open: &'a OpenConnection,
    link: Arc<Link>,
    calls: Calls<'a, Stream, Accepted>,
    /// Input that had to wait for a later turn.
    unread: Vec<u8>,
    timer: Pin<Box<Sleep>>,
    /// When `timer` fires. It is never postponed, and seldom advanced, which can cost a system call.
    timer_at: Option<Instant>,
    shrink_at: Option<Instant>,
    /// The end of [`LINGER`], once the protocol has ended.
    close_at: Option<Instant>,
    has_sent_end: bool,
}

impl<'a> Session<'a> {
    /// `unread` was read from the socket already. `task` wakes the task that polls the session.
    pub(crate) fn new(
        context: &'a Arc<Context>,
        serves: Serves,
        client: &'a Connection,
        open: &'a OpenConnection,
        socket: Socket,
        unread: Vec<u8>,
        task: Waker,
    ) -> Self {
        let settings = settings(&context.config, serves.is_grpc_go(client.origin.is_tls));
        let protocol = http2::Connection::new(settings, Duration::ZERO);
        Self {
            context,
            serves,
            client,
            open,
            calls: Calls::new(task.clone()),
            link: Arc::new(Link::new(
                protocol,
                socket,
                client.origin.is_tls,
                task,
                &client.footprint,
            )),
            unread,
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            timer_at: None,
            shrink_at: None,
            close_at: None,
            has_sent_end: false,
        }
    }

    /// Sends GOAWAY. The session ends when its calls have ended.
    pub(crate) fn shut_down(&mut self) {
        self.link.shut_down();
    }

    /// Returns whether work is left for another turn.
    ///
    /// # Errors
    /// The connection has ended.
    fn turn(&mut self, link: &Arc<Link>) -> io::Result<bool> {
        let now = Instant::now();
        let mut state = link.lock().ok_or(io::ErrorKind::NotConnected)?;
        // The calls that have arrived before an end of the input are still answered.
        let read = self.read(&mut state, now);
        // After the read, so that a member that was paused does not miss the answer to its ping.
        if self.timer_at.take_if(|at| *at <= now).is_some() {
            self.tick(&mut state, now)?;
        }
        self.notice_close(&state, now)?;
        drop(state);

        let has_run_all = self.run_calls(now);

        let mut state = link.lock().ok_or(io::ErrorKind::NotConnected)?;
        let written = state.write(&link.task, TURN_WRITE_BYTES_MAX)?;
        state.trim();
        state.count_memory();
        self.context.shared.connections.evict();
        if self.client.footprint.is_evicted() {
            let text = "it had the most memory when all connections together reached their limit";
            return Err(io::Error::new(io::ErrorKind::OutOfMemory, text));
        }
        while let Some(limit) = state.protocol.take_limit() {
            self.context.shared.limits.count_http2(limit);
        }
        let has_just_closed = self.notice_close(&state, now)?;
        if self.close_at.is_some() && written == Poll::Ready(true) && !self.has_sent_end {
            let end = |cx: &mut task::Context<'_>| Pin::new(&mut state.socket).poll_shutdown(cx);
            self.has_sent_end = without_budget(&link.task, end)?.is_ready();
        }
        let has_input = !read? && !state.protocol.is_backed_up();
        let is_due = self.set_timer(&state, now);
        Ok(has_input || !has_run_all || written == Poll::Ready(false) || has_just_closed || is_due)
    }

    /// Returns whether it has consumed all that the client has sent.
    fn read(&mut self, state: &mut State, now: Instant) -> io::Result<bool> {
        let mut total = self.unread.len();
        if total > 0 {
            let mut unread = std::mem::take(&mut self.unread);
            let left = self.receive(state, &unread, now).len();
            if left > 0 {
                unread.drain(..total - left);
                self.unread = unread;
                return Ok(false);
            }
        }
        INPUT.with_borrow_mut(|buffer| {
            while total < TURN_READ_BYTES_MAX {
                let mut input = ReadBuf::new(buffer);
                // After a read that did not fill the buffer, tokio makes no system call here.
                let read = without_budget(&self.link.task, |cx| {
                    Pin::new(&mut state.socket).poll_read(cx, &mut input)
                });
                if read?.is_pending() {
                    return Ok(true);
                }
                if input.filled().is_empty() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                total += input.filled().len();
                let left = self.receive(state, input.filled(), now);
                if !left.is_empty() {
                    self.unread = left.to_vec();
                    return Ok(false);
                }
            }
            self.context.shared.limits.count_http2(http2::Limit::Work);
            Ok(false)
        })
    }

    /// Passes input to the protocol, and returns the part that has to wait.
    fn receive<'i>(&mut self, state: &mut State, mut input: &'i [u8], now: Instant) -> &'i [u8] {
        let shared = &self.context.shared;
        let time = now.duration_since(self.link.began);
        while let Some(event) = state.protocol.receive(&mut input, time) {
            match event {
                Event::Request { stream, end } => {
                    state.count_memory();
                    let protocol = &mut state.protocol;
                    let accepted = router::accept(
                        protocol,
                        stream,
                        self.serves,
                        self.client,
                        now,
                        &shared.connections,
                        &shared.call_metrics.versions,
                    );
                    if let Some((call, bytes)) = accepted {
                        state.open(stream, end, bytes);
                        let deadline = call.deadline();
                        self.calls.insert(stream.slot(), stream, call, deadline);
                    }
                }
                Event::Data { stream, data, end } => state.push(stream, data, end, &shared.memory),
                Event::Reset { stream, .. } => {
                    state.end(stream);
                    self.calls.cancel(stream.slot());
                }
            }
        }
        input
    }

    /// Returns false if calls are left for another turn.
    fn run_calls(&mut self, now: Instant) -> bool {
        let context = self.context;
        let serves = self.serves;
        let client = self.client;
        let link = &self.link;
        let open = self.open;
        let has_run_all = self.calls.run(
            now + TURN_TIME_MAX,
            |stream, call| {
                let to = Outbound::new(link.clone(), stream);
                let activity = open.activity();
                match call {
                    Accepted::Grpc(head) => {
                        // Allocated first, so that the future is created in place. `Box::pin` copies
                        // its three kilobytes, of which only the arguments have a value yet.
                        let room = Box::new_uninit();
                        let answer = grpc::answer(context, client, activity, head, to);
                        let answer = Box::write(room, answer);
                        Box::into_pin(answer as Box<dyn Future<Output = ()> + Send>)
                    }
                    Accepted::Http(head) => {
                        Box::pin(router::answer_http2(context, serves, client, activity, head, to))
                    }
                }
            },
            |stream| {
                if let Some(mut state) = link.lock() {
                    state.end(stream);
                }
            },
        );
        if !has_run_all {
            self.context.shared.limits.count_http2(http2::Limit::Work);
        }
        has_run_all
    }

    /// Does what is due at `now`.
    fn tick(&mut self, state: &mut State, now: Instant) -> io::Result<()> {
        if self.close_at.is_some_and(|at| at <= now) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        // After the end of the protocol, the socket may be closed for writing.
        if self.close_at.is_none() {
            state.protocol.tick(now.duration_since(self.link.began));
        }
        self.calls.expire(now);
        if self.shrink_at.take_if(|at| *at <= now).is_some() {
            state.shrink(
                &Recipient::from(&self.client.activity),
                &self.context.shared.memory.unread,
            );
            self.calls.shrink();
        }
        Ok(())
    }

    /// Cancels all calls and returns true if the protocol has ended since the last call.
    fn notice_close(&mut self, state: &State, now: Instant) -> io::Result<bool> {
        let (Some(close), None) = (state.protocol.closed(), self.close_at) else {
            return Ok(false);
        };
        let peer = self.client.origin.remote;
        match close {
            Close::Drained => {}
            Close::KeepaliveTimeout => {
                let text = "the client did not answer a keepalive ping";
                return Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            Close::Violation(_, error) => {
                tracing::debug!(error, %peer, "closed a client connection that violated HTTP/2");
            }
            Close::Limit(limit) => {
                self.context.shared.limits.count_closed_connection();
                let advice = match limit {
                    http2::Limit::Pings => {
                        "the client must not ping more often than --grpc-keepalive-min-time, nor while it has no call; change its keepalive, or lower the flag"
                    }
                    _ => &format!(
                        "the client must send at most {HEADER_LIST_BYTES_MAX} bytes of headers in a request"
                    ),
                };
                tracing::warn!(limit = limit.name(), %peer, advice, "closed a client connection that reached a limit of HTTP/2");
            }
        }
        self.calls.cancel_all();
        let linger = match close {
            Close::Drained => LINGER_AFTER_SHUTDOWN,
            _ => LINGER,
        };
        self.close_at = Some(now + linger);
        Ok(true)
    }

    /// Advances the timer if something is due before it fires. Returns true if that time has come.
    fn set_timer(&mut self, state: &State, now: Instant) -> bool {
        if state.has_grown && self.shrink_at.is_none() {
            self.shrink_at = Some(now + SHRINK_DELAY);
        }
        let protocol = state.protocol.deadline().and_then(|time| self.link.began.checked_add(time));
        let times = [protocol, self.calls.deadline(), self.shrink_at];
        let next = self.close_at.or_else(|| times.into_iter().flatten().min());
        let Some(next) = next.filter(|next| self.timer_at.is_none_or(|at| *next < at)) else {
            return false;
        };
        self.timer_at = Some(next);
        self.timer.as_mut().reset(next.into());
        without_budget(&self.link.task, |cx| self.timer.as_mut().poll(cx)).is_ready()
    }
}

impl Future for Session<'_> {
    type Output = io::Error;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Error> {
        let link = self.link.clone();
        match self.turn(&link) {
            Err(end) => Poll::Ready(end),
            Ok(false) => Poll::Pending,
            Ok(true) => {
                // Unlike a wake-up, this lets the runtime poll the other sockets first.
                let _ = pin!(tokio::task::yield_now()).poll(cx);
                Poll::Pending
            }
        }
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.link.close();
    }
}

/// The settings of a connection. Only grpc-go limits the pings of clients.
fn settings(config: &Config, is_grpc_go: bool) -> http2::Config {
    http2::Config {
        streams_max: match config.max_concurrent_streams {
            u32::MAX => STREAMS_DEFAULT,
            limit => limit,
        },
        stream_window_bytes: STREAM_WINDOW_BYTES,
        connection_window_bytes: CONNECTION_WINDOW_BYTES,
        header_list_bytes_max: HEADER_LIST_BYTES_MAX,
        strict: !is_grpc_go,
        keepalive: (!config.keepalive_interval.is_zero()).then_some(http2::Keepalive {
            interval: config.keepalive_interval,
            timeout: config.keepalive_timeout,
        }),
        ping_policy: is_grpc_go
            .then_some(http2::PingPolicy { interval_min: config.keepalive_min_time }),
    }
}
