//! Connects to a unix socket, or to a host that may have several addresses, as RFC 8305 (Happy
//! Eyeballs) does.
//!
//! IPv4 and IPv6 addresses alternate. The next address is tried when the last attempt has failed or
//! has not succeeded for a short time; attempts continue concurrently, and the first connection is
//! used. An address that does not respond therefore costs 300 ms and not the whole dial timeout.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tls::Socket;
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio::task::JoinSet;

use crate::resolver::resolve;
use crate::url::{Destination, PeerUrl};

/// How long an attempt may take before the next address is tried too. Go uses the same time, and
/// RFC 8305 recommends 250 ms.
const NEXT_ADDRESS: Duration = Duration::from_millis(300);

/// Connects to a peer; a TCP connection has the source address `local`. The caller sets the timeout.
pub(crate) async fn dial(url: &PeerUrl, local: Option<IpAddr>) -> io::Result<Socket> {
    let port = match url.destination() {
        Destination::Port(port) => *port,
        Destination::Unix(path) => return UnixStream::connect(path).await.map(Socket::Unix),
    };
    let addresses = resolve(url.host(), port).await?;
    let connected = connect_first(alternate_families(addresses), local).await;
    connected.map(Socket::Tcp)
}

/// Keeps the resolver's order within each address family.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let Some(first) = addresses.first().map(SocketAddr::is_ipv6) else {
        return addresses;
    };
    let (preferred, other): (Vec<SocketAddr>, Vec<SocketAddr>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == first);
    let mut preferred = preferred.into_iter();
    let mut other = other.into_iter();
    let mut ordered = Vec::new();
    loop {
        let before = ordered.len();
        ordered.extend(preferred.next());
        ordered.extend(other.next());
        if ordered.len() == before {
            return ordered;
        }
    }
}

async fn connect_first(addresses: Vec<SocketAddr>, local: Option<IpAddr>) -> io::Result<TcpStream> {
    if let [only] = addresses[..] {
        return connect(only, local).await;
    }
    let mut addresses = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        let more = addresses.next();
        let last = more.is_none();
        if let Some(address) = more {
            attempts.spawn(connect(address, local));
        }
        tokio::select! {
            ended = attempts.join_next() => match ended {
                Some(Ok(Ok(connection))) => return Ok(connection),
                Some(Ok(Err(error))) => failed = error,
                Some(Err(error)) => failed = io::Error::other(error),
                None => return Err(failed),
            },
            () = tokio::time::sleep(NEXT_ADDRESS), if !last => {}
        }
    }
}

async fn connect(address: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(local) = local else {
        return TcpStream::connect(address).await;
    };
    let connect = async {
        let socket = match local {
            IpAddr::V4(_) => TcpSocket::new_v4()?,
            IpAddr::V6(_) => TcpSocket::new_v6()?,
        };
        socket.bind(SocketAddr::new(local, 0))?;
        socket.connect(address).await
    };
    connect.await.map_err(|error| {
        let text = format!("from {local} (feature gate SetMemberLocalAddr): {error}");
        io::Error::new(error.kind(), text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn an_address_that_does_not_answer_does_not_use_up_the_dial_timeout() {
        // The accept queue has room for one connection; the kernel drops further ones.
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
        let silent = socket.listen(0).expect("a listener");
        let silent = silent.local_addr().expect("its address");
        let _queued = TcpStream::connect(silent).await.expect("the only one");
        let attempt = tokio::time::timeout(NEXT_ADDRESS, TcpStream::connect(silent));
        assert!(attempt.await.is_err(), "the silent address answers");

        let reachable = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let reachable = reachable.local_addr().expect("its address");
        let connected = tokio::time::timeout(
            Duration::from_secs(10),
            connect_first(vec![silent, silent, reachable], None),
        );
        let connected = connected.await.expect("in time").expect("a connection");
        assert_eq!(connected.peer_addr().expect("its address"), reachable);
    }

    #[tokio::test]
    async fn the_next_address_is_tried_immediately_after_a_refused_connection() {
        let closed = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let closed_address = closed.local_addr().expect("its address");
        drop(closed);
        let reachable = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let address = reachable.local_addr().expect("its address");
        connect_first(vec![closed_address, address], None).await.expect("a connection");
        let refused = connect_first(vec![closed_address, closed_address], None).await;
        let error = refused.expect_err("both addresses refuse");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        connect_first(vec![], None).await.expect_err("no address");
    }

    #[tokio::test]
    async fn a_connection_comes_from_the_local_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        let url = PeerUrl::parse(&url).expect("a URL");
        let local = IpAddr::from([127, 0, 0, 7]);
        let _socket = dial(&url, Some(local)).await.expect("a connection");
        let (_, from) = listener.accept().await.expect("the connection");
        assert_eq!(from.ip(), local);
    }

    #[test]
    fn address_families_alternate() {
        let parse = |list: &[&str]| -> Vec<SocketAddr> {
            let all = list.iter().map(|address| address.parse().expect("an address"));
            all.collect()
        };
        let given = parse(&["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1", "2.2.2.2:1"]);
        let expected = parse(&["[::1]:1", "1.1.1.1:1", "[::2]:1", "2.2.2.2:1", "[::3]:1"]);
        assert_eq!(alternate_families(given), expected);
    }
}
