//! A TCP proxy that can hold, change, answer and cut what passes through it.
//!
//! ```text
//! client ─▶ proxy ─▶ server
//!             └─ the filter of this connection: Chunk ─▶ Verdict
//! ```
//!
//! A test chooses a [`Route`] for each connection. The proxy passes every chunk of bytes to the
//! route's filter first, so a fault applies to all bytes that arrive after the test has set it.
//!
//! Each direction of a connection has a thread. A filter may therefore block, and the load of a
//! test's clients on their runtime delays no heartbeat.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

/// The address for a proxy whose port does not matter.
pub const ANY_PORT: &str = "127.0.0.1:0";

/// A direction without traffic calls its filter at this interval, so that a cut closes idle
/// connections too.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// A listening proxy. Dropping it closes its port and its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
}

/// The two ends of a connection that a proxy has accepted.
#[derive(Debug, Clone, Copy)]
pub struct Connection {
    pub client: SocketAddr,
    pub proxy: SocketAddr,
}

/// The server and the filter of one connection.
pub struct Route {
    server: String,
    filter: Mutex<Filter>,
}

type Filter = Box<dyn FnMut(&mut Chunk<'_>) -> Verdict + Send>;

/// The bytes of one read.
#[derive(Debug)]
pub struct Chunk<'a> {
    pub direction: Direction,
    /// The number of earlier bytes in this direction.
    pub offset: usize,
    /// Empty before the proxy connects to the server, while a direction is idle, and at its end.
    pub bytes: &'a mut [u8],
}

/// The direction of a [`Chunk`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    ToServer,
    ToClient,
}

/// What the proxy does with a [`Chunk`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Passes it on, with the filter's changes.
    Forward,
    /// Keeps it and the connection, and calls the filter with it again soon.
    Hold,
    /// Closes the connection at both ends.
    Close,
    /// Returns these bytes to the sender, and discards the chunk and all that follows it.
    Reply(&'static [u8]),
}

#[derive(Debug, Default)]
struct Shared {
    is_dropped: AtomicBool,
    held: AtomicUsize,
}

impl Proxy {
    /// Listens at `address`. Closes a connection for which `route` returns `None`, or whose server
    /// does not listen.
    pub fn start(
        address: &str,
        mut route: impl FnMut(Connection) -> Option<Route> + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind(address)
            .unwrap_or_else(|error| panic!("cannot listen on {address}: {error}"));
        let address = listener.local_addr().expect("the listener is bound");
        let shared = Arc::new(Shared::default());
        let state = Arc::clone(&shared);
        let acceptor = std::thread::spawn(move || {
            while let Ok((stream, client)) = listener.accept() {
                if state.is_dropped.load(Ordering::SeqCst) {
                    return;
                }
                let proxy = stream.local_addr().unwrap_or(address);
                if let Some(route) = route(Connection { client, proxy }) {
                    let relay = Relay { route, shared: Arc::clone(&state) };
                    // Either end may close the connection at any time.
                    std::thread::spawn(move || relay.serve(&stream).ok());
                }
            }
        });
        Self { address, shared, acceptor: Some(acceptor) }
    }

    /// The address at which the proxy listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The number of chunks that are held now.
    pub fn held(&self) -> usize {
        self.shared.held.load(Ordering::SeqCst)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Ordering::SeqCst);
        // Only a connection ends the wait in `accept`.
        if let Some(acceptor) = self.acceptor.take()
            && !acceptor.is_finished()
            && TcpStream::connect(self.address).is_ok()
        {
            let _ = acceptor.join();
        }
    }
}

impl Connection {
    /// The one of `processes` that has the client's end open. Reads much of `/proc`, which is slow,
    /// and finds only connections of IPv4.
    pub fn opened_by(&self, processes: impl IntoIterator<Item = u32>) -> Option<u32> {
        let client = hexadecimal(self.client)?;
        let proxy = hexadecimal(self.proxy)?;
        let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
        let inode = table.lines().find_map(|line| {
            let mut words = line.split_whitespace().skip(1);
            let is_match = words.next()? == client && words.next()? == proxy;
            if is_match { words.nth(6) } else { None }
        })?;
        let socket = format!("socket:[{inode}]");
        processes.into_iter().find(|process| {
            let descriptors = std::fs::read_dir(format!("/proc/{process}/fd"));
            descriptors.into_iter().flatten().flatten().any(|entry| {
                std::fs::read_link(entry.path())
                    .is_ok_and(|link| link.as_os_str() == socket.as_str())
            })
        })
    }
}

/// The format of `/proc/net/tcp`: the address as one number in native byte order, and the port.
fn hexadecimal(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else {
        return None;
    };
    let number = u32::from_ne_bytes(address.ip().octets());
    Some(format!("{number:08X}:{:04X}", address.port()))
}

impl Route {
    /// Forwards everything to `server`, which is `host:port`.
    pub fn to(server: &str) -> Self {
        Self::filtered(server, |_| Verdict::Forward)
    }

    /// Forwards to `server` what `filter` lets pass. Both directions call the same filter.
    pub fn filtered(
        server: &str,
        filter: impl FnMut(&mut Chunk<'_>) -> Verdict + Send + 'static,
    ) -> Self {
        Self { server: server.to_owned(), filter: Mutex::new(Box::new(filter)) }
    }
}

/// Serves one connection.
struct Relay {
    route: Route,
    shared: Arc<Shared>,
}

impl Relay {
    fn serve(&self, client: &TcpStream) -> io::Result<()> {
        let mut opening = Chunk { direction: Direction::ToServer, offset: 0, bytes: &mut [] };
        if self.decide(&mut opening) == Verdict::Close {
            return Ok(());
        }
        let server = &TcpStream::connect(&self.route.server)?;
        for stream in [client, server] {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(IDLE_INTERVAL))?;
        }
        let run = |from: &TcpStream, to: &TcpStream, direction| {
            let _ = self.copy(from, to, direction);
            // Not `from`: the other direction may still have a response to deliver there. It ends
            // when it has read what `to` has received.
            let _ = to.shutdown(Shutdown::Both);
        };
        std::thread::scope(|scope| {
            scope.spawn(|| run(server, client, Direction::ToClient));
            run(client, server, Direction::ToServer);
        });
        Ok(())
    }

    fn copy(
        &self,
        mut from: &TcpStream,
        mut to: &TcpStream,
        direction: Direction,
    ) -> io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        let mut offset = 0;
        loop {
            let length = read(from, &mut buffer);
            let mut chunk = Chunk { direction, offset, bytes: &mut buffer[..length.unwrap_or(0)] };
            // The end passes the filter too: a link that holds bytes must not report a close.
            match self.decide(&mut chunk) {
                Verdict::Close => return from.shutdown(Shutdown::Both),
                Verdict::Reply(reply) => {
                    from.write_all(reply)?;
                    // A close with unread bytes is a reset, which could overtake the reply.
                    while !self.is_dropped() && read(from, &mut buffer).is_some() {}
                    return Ok(());
                }
                _ if length.is_none() => return Ok(()),
                _ => to.write_all(chunk.bytes)?,
            }
            offset += chunk.bytes.len();
        }
    }

    /// Calls the filter until its verdict is not `Hold`.
    fn decide(&self, chunk: &mut Chunk<'_>) -> Verdict {
        let mut verdict = self.filter(chunk);
        if verdict == Verdict::Hold {
            self.shared.held.fetch_add(1, Ordering::SeqCst);
            while verdict == Verdict::Hold {
                std::thread::sleep(crate::wait::INTERVAL);
                verdict = self.filter(chunk);
            }
            self.shared.held.fetch_sub(1, Ordering::SeqCst);
        }
        verdict
    }

    fn filter(&self, chunk: &mut Chunk<'_>) -> Verdict {
        if self.is_dropped() {
            return Verdict::Close;
        }
        let mut filter = self.route.filter.lock().expect("the filter has not panicked");
        filter(chunk)
    }

    fn is_dropped(&self) -> bool {
        self.shared.is_dropped.load(Ordering::SeqCst)
    }
}

/// Returns the number of bytes, which is 0 after [`IDLE_INTERVAL`], or `None` at the stream's end.
fn read(mut stream: &TcpStream, buffer: &mut [u8]) -> Option<usize> {
    match stream.read(buffer).map_err(|error| error.kind()) {
        Err(ErrorKind::WouldBlock | ErrorKind::Interrupted) => Some(0),
        Ok(0) | Err(_) => None,
        Ok(length) => Some(length),
    }
}

#[cfg(test)]
mod tests;
