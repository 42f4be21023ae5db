//! A TCP proxy from the network of this machine into that of the cluster.
//!
//! A process has only one network namespace. So the relay is a separate process in the cluster's
//! namespace, and receives a listening socket of this machine's namespace as its standard input.

use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result};

use crate::network::with_network;

/// A running relay. Dropping it stops the process.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The address on this machine.
    pub address: SocketAddr,
    child: Child,
}

impl Relay {
    /// Forwards a free port of 127.0.0.1 to `target`, an address in the network namespace of
    /// process `pid`.
    pub(crate) fn start(pid: u32, target: &str, logs: &Path) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").context("no free port for a relay")?;
        let address = listener.local_addr()?;
        let log =
            std::fs::File::options().create(true).append(true).open(logs.join("relay.log"))?;
        let child = with_network(pid, std::env::current_exe()?)
            .args(["relay", target])
            .stdin(Stdio::from(OwnedFd::from(listener)))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .context("cannot start a relay")?;
        Ok(Self { address, child })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The relay process: serves the socket on standard input until it is killed.
pub(crate) fn serve(target: &str) -> Result<()> {
    let socket = std::io::stdin().as_fd().try_clone_to_owned()?;
    let listener = TcpListener::from(socket);
    for connection in listener.incoming() {
        let client = connection.context("standard input is not a listening socket")?;
        let target = target.to_owned();
        std::thread::spawn(move || {
            if let Err(error) = forward(client, &target) {
                eprintln!("relay to {target}: {error:#}");
            }
        });
    }
    Ok(())
}

fn forward(client: TcpStream, target: &str) -> Result<()> {
    let server = TcpStream::connect(target).context("cannot connect")?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut from = client.try_clone()?;
    let mut to = server.try_clone()?;
    let up = std::thread::spawn(move || {
        // An error on either side is passed on as the end of the stream.
        let _ = copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Write);
    });
    let mut from = server;
    let mut to = client;
    let _ = copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Write);
    let _ = up.join();
    Ok(())
}
