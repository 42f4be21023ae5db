//! Listeners on TCP and unix sockets.

use std::fmt;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use socket2::{Domain, Protocol, SockAddr, SockRef, TcpKeepalive, Type};

use crate::endpoint::Endpoint;
use crate::port::Port;
use crate::socket::{Remote, Socket};

/// Connections that wait to be accepted; the kernel rejects further ones.
const LISTEN_BACKLOG: i32 = 1024;

/// The kernel probes a connection that is idle for this time, as for etcd. HTTP/1 has no pings: without
/// probes, the watch of a client whose machine has failed would stay forever, and firewalls would drop
/// that of a client which still waits.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);

/// The time between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// A connection is closed after this many unanswered probes.
const KEEPALIVE_PROBES: u32 = 9;

/// The address of a listener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    Tcp(SocketAddr),
    /// The file of a unix socket.
    Unix(PathBuf),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp(address) => address.fmt(f),
            Address::Unix(path) => path.display().fmt(f),
        }
    }
}

/// A bound socket with its protocols. It is not part of a runtime yet.
#[derive(Debug)]
pub struct Listener {
    socket: socket2::Socket,
    port: Port,
    /// The file of a unix socket, which is removed with the last clone.
    file: Option<Arc<SocketFile>>,
}

/// Binds an address. The port is plain until [`Listener::with_port`].
pub fn bind(address: &Address, reuse_port: bool) -> io::Result<Listener> {
    let (socket, address, path) = match address {
        Address::Tcp(address) => {
            let domain = Domain::for_address(*address);
            let socket = socket2::Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
            if address.is_ipv6() {
                socket.set_only_v6(false)?;
            }
            // As in Go's net package: a port in TIME_WAIT can be bound, a port with a listener
            // cannot.
            socket.set_reuse_address(true)?;
            if reuse_port {
                socket.set_reuse_port(true)?;
            }
            (socket, SockAddr::from(*address), None)
        }
        Address::Unix(path) => {
            remove_unused(path)?;
            let socket = socket2::Socket::new(Domain::UNIX, Type::STREAM, None)?;
            (socket, SockAddr::unix(path)?, Some(path))
        }
    };
    socket.bind(&address)?;
    let file = match path {
        Some(path) => Some(SocketFile { path: path.clone(), id: file_id(path)? }),
        None => None,
    };
    socket.listen(LISTEN_BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(Listener { socket, port: Port::plain(Endpoint::Client), file: file.map(Arc::new) })
}

/// Removes the socket file that a killed process left. A file of another kind, and a socket on
/// which a process listens, stay.
fn remove_unused(path: &Path) -> io::Result<()> {
    let file = match fs::symlink_metadata(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if !file.file_type().is_socket() {
        let text = "the file exists and is not a socket";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
    }
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        let text = "another process listens on this socket";
        return Err(io::Error::new(io::ErrorKind::AddrInUse, text));
    }
    fs::remove_file(path)
}

/// The file of a unix socket. It is removed when the socket is closed.
#[derive(Debug)]
struct SocketFile {
    path: PathBuf,
    /// Device and inode.
    id: (u64, u64),
}

fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    let file = fs::symlink_metadata(path)?;
    Ok((file.dev(), file.ino()))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Another process may have replaced the file already.
        if file_id(&self.path).is_ok_and(|id| id == self.id) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Listener {
    /// A TCP socket that listens already.
    pub fn from_std(socket: std::net::TcpListener) -> io::Result<Listener> {
        socket.set_nonblocking(true)?;
        Ok(Listener { socket: socket.into(), port: Port::plain(Endpoint::Client), file: None })
    }

    /// The listener with other protocols.
    pub fn with_port(self, port: Port) -> Listener {
        Listener { port, ..self }
    }

    /// Another listener with the same socket.
    pub fn try_clone(&self) -> io::Result<Listener> {
        Ok(Listener {
            socket: self.socket.try_clone()?,
            port: self.port.clone(),
            file: self.file.clone(),
        })
    }

    /// Registers the socket with the current runtime.
    pub fn serve(self) -> io::Result<Serving> {
        let socket = match self.file {
            None => ServingSocket::Tcp(tokio::net::TcpListener::from_std(self.socket.into())?),
            Some(_) => ServingSocket::Unix(tokio::net::UnixListener::from_std(self.socket.into())?),
        };
        Ok(Serving { socket, port: self.port, _file: self.file })
    }
}

/// A listener of the current runtime.
#[derive(Debug)]
pub struct Serving {
    socket: ServingSocket,
    /// The protocols of the connections.
    pub port: Port,
    _file: Option<Arc<SocketFile>>,
}

#[derive(Debug)]
enum ServingSocket {
    Tcp(tokio::net::TcpListener),
    Unix(tokio::net::UnixListener),
}

impl Serving {
    /// Accepts a connection. Its protocol is not known before [`Port::open`].
    pub async fn accept(&self) -> io::Result<(Socket, Remote)> {
        match &self.socket {
            ServingSocket::Tcp(listener) => {
                let (socket, remote) = listener.accept().await?;
                if let Err(error) = socket.set_nodelay(true) {
                    tracing::debug!(%error, %remote, "TCP_NODELAY could not be set");
                }
                let keepalive = TcpKeepalive::new()
                    .with_time(KEEPALIVE_IDLE)
                    .with_interval(KEEPALIVE_INTERVAL)
                    .with_retries(KEEPALIVE_PROBES);
                if let Err(error) = SockRef::from(&socket).set_tcp_keepalive(&keepalive) {
                    tracing::debug!(%error, %remote, "TCP keepalive could not be set");
                }
                Ok((Socket::Tcp(socket), Remote::Tcp(remote)))
            }
            ServingSocket::Unix(listener) => {
                let (socket, _) = listener.accept().await?;
                Ok((Socket::Unix(socket), Remote::Unix))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_connections_are_probed_while_idle() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        let listener = Listener::from_std(socket).unwrap().serve().unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let options = SockRef::from(accepted.as_tcp().unwrap());
        assert!(options.keepalive().unwrap());
        assert_eq!(options.tcp_keepalive_time().unwrap(), KEEPALIVE_IDLE);
    }
}
