//! Links between members that can be cut one by one.
//!
//! A member listens on one address and advertises another one, where a proxy accepts the
//! connections of its peers and forwards them. All peers of a member connect to the same proxy, and
//! their bytes do not identify them. Therefore [`Links`] looks up in `/proc` which process has
//! opened a connection.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use testkit::proxy::{Connection, Proxy, Route, Verdict};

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
    cuts: Mutex<Cuts>,
    /// The node of each process ID.
    processes: Mutex<BTreeMap<u32, usize>>,
}

impl Links {
    pub(super) fn new() -> Arc<Links> {
        Arc::new(Links { cuts: Mutex::default(), processes: Mutex::default() })
    }

    /// Registers the process that a node runs now.
    pub(super) fn set_process(&self, process: u32, node: usize) {
        let mut processes = self.processes.lock().expect("not poisoned");
        processes.retain(|_, other| *other != node);
        processes.insert(process, node);
    }

    /// Forwards connections to `at`, an advertised address of `node`, to its listen address `to`.
    pub(super) fn proxy(self: &Arc<Self>, node: usize, at: &str, to: &str) -> Proxy {
        let links = Arc::clone(self);
        let to = to.to_owned();
        Proxy::start(at, move |connection| Some(Arc::clone(&links).route(connection, node, &to)))
    }

    pub(super) fn cut(&self, a: usize, b: usize, cut: Cut) {
        self.cuts().insert(link(a, b), cut);
    }

    /// Heals all links, and returns those that were cut.
    pub(super) fn heal(&self) -> Vec<Link> {
        std::mem::take(&mut *self.cuts()).into_keys().collect()
    }

    pub(super) fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cuts().contains_key(&link(a, b))
    }

    fn route(self: Arc<Self>, connection: Connection, node: usize, to: &str) -> Route {
        // The lookup is expensive, so it is done only once a link of this node is cut.
        let source = OnceCell::new();
        Route::filtered(to, move |_| {
            if !self.cuts().keys().any(|&(a, b)| a == node || b == node) {
                return Verdict::Forward;
            }
            // A peer that has exited needs no connection.
            let Some(source) = *source.get_or_init(|| self.source(connection)) else {
                return Verdict::Close;
            };
            match self.cuts().get(&link(source, node)) {
                None => Verdict::Forward,
                Some(Cut::Silent) => Verdict::Hold,
                Some(Cut::Reset) => Verdict::Close,
            }
        })
    }

    /// The node that opened a connection.
    fn source(&self, connection: Connection) -> Option<usize> {
        let processes = self.processes.lock().expect("not poisoned").clone();
        let process = connection.opened_by(processes.keys().copied())?;
        Some(processes[&process])
    }

    fn cuts(&self) -> MutexGuard<'_, Cuts> {
        self.cuts.lock().expect("not poisoned")
    }
}

fn link(a: usize, b: usize) -> Link {
    (a.min(b), a.max(b))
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
