//! Opens and closes the tunnel of a client's connection.
//!
//! Each connection has its own tunnel. The peer then applies its limits to each client as if it had
//! connected there, and a client that does not read delays no other.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use marks::mark;
use server::{Member, MemberId};

use crate::call::context::Context;
use crate::config::Serves;
use crate::limits::connections::OpenConnection;
use crate::limits::footprint;
use crate::origin::{Origin, Tunnel};

/// The bytes of a relayed stream that this member holds while its client does not read.
const WINDOW_BYTES: u32 = 256 * 1024;

/// How often a tunnel to a peer that is no longer the relay checks whether that peer is gone.
const PEER_POLL: Duration = Duration::from_millis(500);

/// Returns the tunnel of this client to `peer`, and opens it if necessary.
pub(crate) async fn to(context: &Context, origin: &Arc<Origin>, peer: MemberId) -> Option<Tunnel> {
    let deadline = Instant::now() + context.member.config.raft.request_timeout();
    let tunnel = async {
        let mut slot = origin.tunnel.lock().await;
        let is_usable = |tunnel: &Tunnel| tunnel.peer == peer && tunnel.connection.is_open();
        if !slot.as_deref().is_some_and(is_usable) {
            *slot = None;
            *slot = open(context, origin, peer, deadline).await.map(Box::new);
        }
        slot.as_deref().cloned()
    };
    tokio::time::timeout_at(deadline.into(), tunnel).await.ok()?
}

async fn open(
    context: &Context,
    origin: &Arc<Origin>,
    peer: MemberId,
    deadline: Instant,
) -> Option<Tunnel> {
    let member = &context.member;
    let shared = &context.shared;
    let _turn = shared.opening_tunnels.acquire().await.ok()?;
    // It counts like a client's connection, so that the descriptors for the member's files stay free.
    shared.connections.room(Serves::All).await;
    let counted = shared.connections.open();
    let opened =
        member.peers.open_tunnel(peer, origin.describe(), member.audit.is_some(), deadline);
    let log = |error: &_| tracing::debug!(%error, %peer, "opening a tunnel failed");
    let (socket, is_tls) = opened.await.inspect_err(log).ok()?;
    let (connection, driver) =
        client::Connection::driven_by_caller(socket, WINDOW_BYTES).await.ok()?;
    mark!("tunnel to a peer is opened");
    tokio::spawn(drive(driver, member.clone(), Arc::downgrade(origin), peer, counted));
    Some(Tunnel { peer, connection, is_tls })
}

/// Drives a tunnel until its last call has ended. Dropping `driver` fails all its calls.
async fn drive(
    driver: impl Future<Output = ()>,
    member: Arc<Member>,
    origin: Weak<Origin>,
    peer: MemberId,
    counted: OpenConnection,
) {
    let _in_use = counted.activity().stream();
    let _memory = counted.footprint().charge(footprint::TLS_BYTES);
    let retired = pin!(async {
        let mut relay = member.health.relay_changes();
        let _ = relay.wait_for(|relay| *relay != Some(peer)).await;
        if let Some(origin) = origin.upgrade() {
            origin.tunnel.lock().await.take_if(|tunnel| tunnel.peer == peer);
        }
        // Its writes and locks go on. But the kernel of a frozen peer would keep them waiting.
        while member.peers.active_since(peer).is_some() {
            tokio::time::sleep(PEER_POLL).await;
        }
    });
    tokio::select! {
        () = driver => {}
        () = retired => {}
        () = counted.must_close() => {}
    }
}
