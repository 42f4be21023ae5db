//! Links between members that can be cut one by one.
//!
//! A member listens on one address and advertises another one, where a proxy accepts the
//! connections of its peers and forwards them. All peers of a member connect to the same proxy, and
//! their bytes do not identify them. Therefore [`Links`] looks up in `/proc` which process has
//! opened a connection.

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OnceCell, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::clients::runtime;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cut {
    /// Bytes are held back and the connections stay open, as after a pulled cable. Bytes in flight
    /// arrive when the link heals.
    Silent,
    /// Connections are closed, and new ones are refused.
    Reset,
}

/// Two nodes, the smaller number first.
type Link = (usize, usize);

type Cuts = BTreeMap<Link, Cut>;

/// All links of one cluster.
pub(super) struct Links {
    cuts: watch::Sender<Cuts>,
    /// The node of each process ID.
    processes: Mutex<BTreeMap<u32, usize>>,
}

/// The advertised peer address of a node. Closes with its connections when dropped.
pub(super) struct Proxy(JoinHandle<()>);

impl Drop for Proxy {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Links {
    pub(super) fn new() -> Arc<Links> {
        Arc::new(Links { cuts: watch::Sender::new(Cuts::new()), processes: Mutex::default() })
    }

    /// Registers the process that a node runs now.
    pub(super) fn set_process(&self, process: u32, node: usize) {
        let mut processes = self.processes.lock().expect("not poisoned");
        processes.retain(|_, other| *other != node);
        processes.insert(process, node);
    }

    /// Forwards connections to `at`, an advertised address of `node`, to its listen address `to`.
    pub(super) fn proxy(self: &Arc<Self>, node: usize, at: &str, to: &str) -> Proxy {
        let listener = runtime()
            .block_on(TcpListener::bind(at))
            .unwrap_or_else(|error| panic!("cannot listen on {at}: {error}"));
        let links = self.clone();
        let to = to.to_owned();
        Proxy(runtime().spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let Ok((stream, client)) = listener.accept().await else {
                    return;
                };
                connections.spawn(links.clone().serve(stream, client, node, to.clone()));
                while connections.try_join_next().is_some() {}
            }
        }))
    }

    pub(super) fn cut(&self, a: usize, b: usize, cut: Cut) {
        self.cuts.send_modify(|cuts| _ = cuts.insert(link(a, b), cut));
    }

    /// Heals all links, and returns those that were cut.
    pub(super) fn heal(&self) -> Vec<Link> {
        let mut healed = Vec::new();
        self.cuts.send_modify(|cuts| healed = std::mem::take(cuts).into_keys().collect());
        healed
    }

    pub(super) fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cuts.borrow().contains_key(&link(a, b))
    }

    async fn serve(
        self: Arc<Self>,
        client_stream: TcpStream,
        client: SocketAddr,
        node: usize,
        to: String,
    ) {
        let (SocketAddr::V4(client), Ok(SocketAddr::V4(server))) =
            (client, client_stream.local_addr())
        else {
            return;
        };
        let connection =
            Arc::new(Connection { links: self, node, client, server, source: OnceCell::new() });
        let mut cuts = connection.links.cuts.subscribe();
        if !connection.is_open(&mut cuts).await {
            return;
        }
        let Ok(member_stream) = TcpStream::connect(to).await else {
            return;
        };
        let _ = (client_stream.set_nodelay(true), member_stream.set_nodelay(true));
        let (from_client, to_client) = client_stream.into_split();
        let (from_member, to_member) = member_stream.into_split();
        tokio::select! {
            () = connection.forward(from_client, to_member, cuts.clone()) => {}
            () = connection.forward(from_member, to_client, cuts) => {}
        }
    }

    /// The node that opened the connection from `client` to `server`.
    fn source(&self, client: SocketAddrV4, server: SocketAddrV4) -> Option<usize> {
        let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
        let client = hexadecimal(client);
        let server = hexadecimal(server);
        let inode = table.lines().find_map(|line| {
            let mut words = line.split_whitespace().skip(1);
            let endpoints = (words.next()?, words.next()?);
            (endpoints == (&client, &server)).then(|| words.nth(6)).flatten()
        })?;
        let socket = format!("socket:[{inode}]");
        let processes = self.processes.lock().expect("not poisoned").clone();
        let has_open = |process: &u32| {
            let descriptors = std::fs::read_dir(format!("/proc/{process}/fd"));
            descriptors.into_iter().flatten().flatten().any(|entry| {
                std::fs::read_link(entry.path()).is_ok_and(|to| to.as_os_str() == socket.as_str())
            })
        };
        processes.into_iter().find_map(|(process, node)| has_open(&process).then_some(node))
    }
}

fn link(a: usize, b: usize) -> Link {
    (a.min(b), a.max(b))
}

/// The format of an address in `/proc/net/tcp`.
fn hexadecimal(address: SocketAddrV4) -> String {
    let ip = u32::from_le_bytes(address.ip().octets());
    format!("{ip:08X}:{:04X}", address.port())
}

/// A connection through a proxy.
struct Connection {
    links: Arc<Links>,
    node: usize,
    client: SocketAddrV4,
    server: SocketAddrV4,
    /// The node at the other end. The lookup is expensive, so it is done only once a link of this
    /// node is cut.
    source: OnceCell<Option<usize>>,
}

impl Connection {
    /// Waits while the link is cut with `Silent`. Returns false if the connection must be closed.
    async fn is_open(&self, cuts: &mut watch::Receiver<Cuts>) -> bool {
        loop {
            let is_relevant = |&(a, b): &Link| a == self.node || b == self.node;
            if !cuts.borrow_and_update().keys().any(is_relevant) {
                return true;
            }
            // A peer that has exited needs no connection.
            let Some(source) = self.source().await else {
                return false;
            };
            let cut = cuts.borrow_and_update().get(&link(source, self.node)).copied();
            match cut {
                None => return true,
                Some(Cut::Reset) => return false,
                Some(Cut::Silent) if cuts.changed().await.is_err() => return false,
                Some(Cut::Silent) => {}
            }
        }
    }

    async fn source(&self) -> Option<usize> {
        let find_source = || async {
            let links = self.links.clone();
            let client = self.client;
            let server = self.server;
            let found = tokio::task::spawn_blocking(move || links.source(client, server));
            found.await.ok().flatten()
        };
        *self.source.get_or_init(find_source).await
    }

    async fn forward(
        &self,
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
        mut cuts: watch::Receiver<Cuts>,
    ) {
        let mut buffer = vec![0; 64 * 1024];
        while self.is_open(&mut cuts).await {
            let length = tokio::select! {
                length = from.read(&mut buffer) => length.unwrap_or(0),
                _ = cuts.changed() => continue,
            };
            if length == 0 || !self.is_open(&mut cuts).await {
                return;
            }
            if to.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use testkit::{eventually, ports};

    use super::*;

    /// This process is node 0; node 1 is an echo server behind a proxy.
    #[test]
    fn a_cut_link_carries_nothing_until_it_heals() {
        let host = ports::address();
        let echo = TcpListener::bind((host.as_str(), 0)).expect("a port is free");
        let to = echo.local_addr().expect("the listener is bound").to_string();
        std::thread::spawn(move || {
            for mut stream in echo.incoming().flatten() {
                std::thread::spawn(move || {
                    let mut byte = [0];
                    while stream.read_exact(&mut byte).is_ok() && stream.write_all(&byte).is_ok() {}
                });
            }
        });
        let links = Links::new();
        links.set_process(std::process::id(), 0);
        let at = format!("{host}:{}", ports::free_at(&host));
        let _proxy = links.proxy(1, &at, &to);
        let mut stream = TcpStream::connect(&at).expect("the proxy listens");
        let wait_at_most = |stream: &TcpStream, limit| {
            let set = stream.set_read_timeout(Some(limit));
            set.expect("the timeout is valid");
        };
        wait_at_most(&stream, Duration::from_secs(30));
        let echo_byte = |stream: &mut TcpStream| {
            let mut byte = [0];
            stream.write_all(b"x")?;
            stream.read_exact(&mut byte).map(|()| byte[0])
        };
        assert_eq!(echo_byte(&mut stream).expect("the echo arrives"), b'x');

        // A cut between other nodes changes nothing.
        links.cut(2, 1, Cut::Reset);
        assert_eq!(echo_byte(&mut stream).expect("the echo arrives"), b'x');

        links.cut(0, 1, Cut::Silent);
        wait_at_most(&stream, Duration::from_millis(300));
        let silence = echo_byte(&mut stream).expect_err("the link is cut");
        assert_eq!(silence.kind(), ErrorKind::WouldBlock);
        links.heal();
        let mut late = [0];
        eventually("delivery of the bytes in flight", Duration::from_secs(30), || {
            stream.read_exact(&mut late).map_err(|error| error.to_string())
        });
        assert_eq!(late, *b"x");

        links.cut(0, 1, Cut::Reset);
        eventually("close of the connection", Duration::from_secs(30), || {
            match echo_byte(&mut stream).map_err(|error| error.kind()) {
                Ok(_) | Err(ErrorKind::WouldBlock) => Err("it is still open".to_owned()),
                Err(_) => Ok(()),
            }
        });
        let another = TcpStream::connect(&at);
        let mut another = another.expect("the proxy listens");
        wait_at_most(&another, Duration::from_secs(30));
        let error = echo_byte(&mut another).expect_err("the link is cut");
        assert_ne!(error.kind(), ErrorKind::WouldBlock);
    }
}
