//! Tests of the proxy, with the test at both ends of a connection.

use std::sync::mpsc;

use super::*;
use crate::eventually;

const PATIENCE: Duration = Duration::from_secs(30);

/// A connection through a proxy.
struct Link {
    proxy: Proxy,
    client: TcpStream,
    server: TcpStream,
}

impl Link {
    fn new(filter: impl FnMut(&mut Chunk<'_>) -> Verdict + Send + 'static) -> Self {
        let listener = TcpListener::bind(ANY_PORT).unwrap();
        let mut route = Some(Route::filtered(&listener.local_addr().unwrap().to_string(), filter));
        let proxy = Proxy::start(ANY_PORT, move |_| route.take());
        let client = TcpStream::connect(proxy.address()).unwrap();
        let (server, _) = listener.accept().unwrap();
        client.set_read_timeout(Some(PATIENCE)).unwrap();
        server.set_read_timeout(Some(PATIENCE)).unwrap();
        Self { proxy, client, server }
    }

    /// A link whose verdict the test sets.
    fn switched() -> (Self, Arc<Mutex<Verdict>>) {
        let verdict = Arc::new(Mutex::new(Verdict::Forward));
        let current = Arc::clone(&verdict);
        (Self::new(move |_| *current.lock().unwrap()), verdict)
    }
}

fn receive<const N: usize>(mut stream: &TcpStream) -> [u8; N] {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).unwrap();
    bytes
}

fn is_closed(mut stream: &TcpStream) -> bool {
    stream.read(&mut [0]).unwrap() == 0
}

#[test]
fn a_filter_changes_bytes_by_direction_and_offset() {
    let mut link = Link::new(|chunk| {
        if chunk.direction == Direction::ToClient && chunk.offset == 2 {
            chunk.bytes.make_ascii_uppercase();
        }
        Verdict::Forward
    });
    for (sent, expected) in [(b"ab", b"ab"), (b"cd", b"CD"), (b"ef", b"ef")] {
        link.client.write_all(sent).unwrap();
        assert_eq!(&receive(&link.server), sent);
        link.server.write_all(sent).unwrap();
        assert_eq!(&receive(&link.client), expected);
    }
}

#[test]
fn held_bytes_and_a_held_close_arrive_after_the_release() {
    for sent in [&b"late"[..], b""] {
        let (mut link, verdict) = Link::switched();
        *verdict.lock().unwrap() = Verdict::Hold;
        link.client.write_all(sent).unwrap();
        drop(link.client);
        eventually("a hold of both directions", PATIENCE, || {
            (link.proxy.held() == 2).then_some(()).ok_or_else(String::new)
        });
        link.server.set_nonblocking(true).unwrap();
        assert_eq!(link.server.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        link.server.set_nonblocking(false).unwrap();
        *verdict.lock().unwrap() = Verdict::Forward;
        let mut received = Vec::new();
        link.server.read_to_end(&mut received).unwrap();
        assert_eq!(received, sent);
    }
}

#[test]
fn a_cut_closes_an_idle_connection() {
    let (link, verdict) = Link::switched();
    *verdict.lock().unwrap() = Verdict::Close;
    assert!(is_closed(&link.client) && is_closed(&link.server));
}

#[test]
fn a_request_with_a_reply_does_not_reach_the_server() {
    let mut link = Link::new(|chunk| {
        if chunk.bytes.starts_with(b"PUT") { Verdict::Reply(b"full") } else { Verdict::Forward }
    });
    link.client.write_all(b"PUT").unwrap();
    assert_eq!(&receive(&link.client), b"full");
    link.client.write_all(b"body").unwrap();
    drop(link.client);
    assert!(is_closed(&link.server));
}

#[test]
fn a_dropped_proxy_closes_its_connections() {
    let (link, verdict) = Link::switched();
    *verdict.lock().unwrap() = Verdict::Hold;
    drop(link.proxy);
    assert!(is_closed(&link.client) && is_closed(&link.server));
}

#[test]
fn a_connection_names_its_process_and_is_closed_without_a_route() {
    let (sender, openers) = mpsc::channel();
    let proxy = Proxy::start(ANY_PORT, move |connection| {
        sender
            .send([connection.opened_by([std::process::id()]), connection.opened_by([])])
            .unwrap();
        None
    });
    let client = TcpStream::connect(proxy.address()).unwrap();
    assert_eq!(openers.recv_timeout(PATIENCE).unwrap(), [Some(std::process::id()), None]);
    assert!(is_closed(&client));
}
