//! The network between members: a proxy in front of each peer port, which can cut a member off.

use std::sync::Arc;

use testkit::{Member, ports};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// A member that is cut off.
#[derive(Clone)]
struct Cut {
    peer_url: String,
    /// The header with which it identifies itself to its peers, in lower case.
    header: String,
}

pub(super) struct Network {
    cut: watch::Sender<Option<Cut>>,
    /// Not that of the clients, which would delay heartbeats.
    runtime: Runtime,
}

impl Network {
    pub(super) fn new() -> Network {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Network {
            cut: watch::Sender::new(None),
            runtime: runtime.expect("the runtime can be created"),
        }
    }

    /// Moves the peer port of a member that has not started, and listens at its peer URL.
    pub(super) fn attach(&mut self, member: &mut Member) {
        let behind = format!("127.0.0.1:{}", ports::free());
        for flag in &mut member.flags {
            if flag.starts_with("--listen-peer-urls=") {
                *flag = format!("--listen-peer-urls=http://{behind}");
            }
        }
        let listener =
            self.runtime.block_on(TcpListener::bind(member.peer_url.replace("http://", "")));
        let listener = listener.expect("the port is free");
        let route = Arc::new((member.peer_url.clone(), behind));
        let cut = self.cut.subscribe();
        let proxy = async move {
            while let Ok((socket, _)) = listener.accept().await {
                let route = route.clone();
                let cut = cut.clone();
                tokio::spawn(async move { forward(socket, &route.0, &route.1, cut).await });
            }
        };
        self.runtime.spawn(proxy);
    }

    /// Ends all raft traffic from and to a member. Its other requests still arrive, so it can join.
    pub(super) fn cut_off(&self, member: &Member, id: u64) {
        self.cut.send_replace(Some(Cut {
            peer_url: member.peer_url.clone(),
            header: format!("x-server-from: {id:x}\r\n"),
        }));
    }

    pub(super) fn heal(&self) {
        self.cut.send_replace(None);
    }
}

async fn forward(
    mut from: TcpStream,
    peer_url: &str,
    behind: &str,
    mut cut: watch::Receiver<Option<Cut>>,
) -> std::io::Result<()> {
    let mut to = TcpStream::connect(behind).await?;
    let mut head = String::new();
    let mut is_cut = false;
    let mut buffer = vec![0; 16 * 1024];
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let (mut requests, mut client) = from.split();
    let (mut responses, mut server) = to.split();
    let mut back = std::pin::pin!(tokio::io::copy(&mut responses, &mut client));
    while !is_cut {
        let length = tokio::select! {
            biased;
            changed = cut.changed() => changed.map(|()| 0).map_err(std::io::Error::other)?,
            _ = &mut back => break,
            length = requests.read(&mut buffer) => match length? {
                0 => break,
                length => length,
            },
        };
        // A connection can be used for several requests.
        if length > 0 && !head.contains("x-server-from") {
            head = String::from_utf8_lossy(&buffer[..length]).to_lowercase();
        }
        let applies = |cut: &Cut| cut.peer_url == peer_url || head.contains(&cut.header);
        is_cut = cut.borrow().as_ref().is_some_and(applies);
        if !is_cut {
            server.write_all(&buffer[..length]).await?;
        }
    }
    Ok(())
}
