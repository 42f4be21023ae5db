//! A gRPC connection to a member, with the crate `h2` over a simulated socket.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use api::{Code, Error};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::{AbortHandle, abortable};
use futures::task::AtomicWaker;
use h2::client::SendRequest;
use h2::{PingPong, RecvStream, SendStream};
use prost::Message;
use simkernel::{MachineId, SocketId};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::cluster::{CLIENT_PORT, CLIENTS};
use crate::world::World;

/// A flag for compression, and the length.
const HEADER_BYTES: usize = 5;

/// It is closed when it is dropped.
pub(super) struct Connection {
    pub opened_us: u64,
    /// Whether it has the metadata of etcd's Go client, which a member may send away.
    is_go: bool,
    requests: SendRequest<Bytes>,
    task: AbortHandle,
}

/// The two directions of a call.
pub(super) struct Requests(SendStream<Bytes>);

pub(super) struct Responses {
    head: Option<h2::client::ResponseFuture>,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

struct Socket {
    world: Rc<World>,
    id: SocketId,
    waker: Arc<SocketWaker>,
}

#[derive(Default)]
struct SocketWaker(AtomicWaker);

impl Connection {
    /// A stream takes `window_bytes` before its client reads.
    pub(super) async fn open(
        world: &Rc<World>,
        machine: MachineId,
        window_bytes: u32,
        is_go: bool,
    ) -> Result<(Connection, PingPong), Error> {
        let address = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, machine as u8), CLIENT_PORT);
        let opened_us = world.now_us();
        let waker = Arc::new(SocketWaker::default());
        let id = world.kernel.borrow_mut().connect(CLIENTS, address, waker.clone().into());
        let (requests, mut connection) = h2::client::Builder::new()
            .initial_window_size(window_bytes)
            // h2 measures this with the clock of the host, which must not matter.
            .reset_stream_duration(Duration::from_secs(u32::MAX.into()))
            .max_concurrent_reset_streams(usize::MAX)
            .handshake(Socket { world: world.clone(), id, waker })
            .await
            .map_err(broken)?;
        let pings = connection.ping_pong().expect("it is taken once");
        let (connection, task) = abortable(connection);
        world.spawn(connection.map(drop));
        Ok((Connection { opened_us, is_go, requests, task }, pings))
    }

    /// Begins a call, with the headers that are given.
    pub(super) async fn call(
        &self,
        method: &str,
        token: Option<&str>,
        timeout_us: Option<u64>,
    ) -> Result<(Requests, Responses), Error> {
        let mut head = http::Request::post(format!("http://member/{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if self.is_go {
            head = head.header("user-agent", "grpc-go/1.82.1").header("client-api-version", "3.7");
        }
        if let Some(token) = token {
            head = head.header("token", token);
        }
        if let Some(us) = timeout_us {
            head = head.header("grpc-timeout", format!("{us}u"));
        }
        let head = head.body(()).expect("the headers are valid");
        let mut requests = self.requests.clone().ready().await.map_err(broken)?;
        let (head, requests) = requests.send_request(head, false).map_err(broken)?;
        Ok((
            Requests(requests),
            Responses { head: Some(head), body: None, buffer: BytesMut::new() },
        ))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Requests {
    pub(super) fn send(&mut self, message: &impl Message, is_last: bool) {
        let mut frame = BytesMut::with_capacity(HEADER_BYTES + message.encoded_len());
        frame.put_u8(0);
        frame.put_u32(message.encoded_len() as u32);
        message.encode(&mut frame).expect("the buffer grows");
        // If the call has ended, its responses have the reason.
        let _ = self.0.send_data(frame.freeze(), is_last);
    }
}

impl Responses {
    /// The next message; `None` after a successful end. No message is lost if this is cancelled.
    pub(super) async fn next<T: Message + Default>(&mut self) -> Result<Option<T>, Error> {
        if let Some(head) = &mut self.head {
            let (head, body) = head.await.map_err(broken)?.into_parts();
            self.head = None;
            self.body = Some(body);
            status(&head.headers)?;
        }
        let body = self.body.as_mut().expect("the head has arrived");
        loop {
            if let Some([_, len @ ..]) = self.buffer.first_chunk::<HEADER_BYTES>()
                && let len = u32::from_be_bytes(*len) as usize
                && self.buffer.len() >= HEADER_BYTES + len
            {
                self.buffer.advance(HEADER_BYTES);
                let message = T::decode(self.buffer.split_to(len).freeze());
                return message.map(Some).map_err(|error| Error::Other(error.to_string().into()));
            }
            let Some(data) = body.data().await.transpose().map_err(broken)? else {
                let trailers = body.trailers().await.map_err(broken)?;
                return status(&trailers.unwrap_or_default()).map(|()| None);
            };
            body.flow_control().release_capacity(data.len()).map_err(broken)?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

fn status(headers: &http::HeaderMap) -> Result<(), Error> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let code = text("grpc-status").and_then(|code| code.parse().ok());
    let code = code.filter(|code| *code != 0).map(Code::from_number);
    match (code, Error::from_text(text("grpc-message").unwrap_or_default())) {
        (None, _) => Ok(()),
        (Some(Code::DeadlineExceeded), _) => Err(Error::Timeout),
        (Some(Code::Unavailable), Error::Other(_) | Error::Refused(_)) => Err(Error::Stopped),
        (_, error) => Err(error),
    }
}

fn broken(_: h2::Error) -> Error {
    Error::Stopped
}

impl Wake for SocketWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

impl Socket {
    fn pending<T>(&self, cx: &Context<'_>, result: io::Result<T>) -> Poll<io::Result<T>> {
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.waker.0.register(cx.waker());
            return Poll::Pending;
        }
        Poll::Ready(result)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let received = self.world.kernel.borrow_mut().receive(self.id, buffer.remaining());
        self.pending(cx, received.map(|bytes| buffer.put_slice(&bytes)))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let sent = self.world.kernel.borrow_mut().send(self.id, bytes);
        self.pending(cx, sent)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.world.kernel.borrow_mut().disconnect(self.id);
    }
}
