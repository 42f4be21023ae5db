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
use crate::limits::connections::OpenConnection;
use crate::limits::footprint;
use crate::origin::{Attempt, Failures, Origin, Tunnel};

/// The bytes of a relayed stream that this member holds while its client does not read.
const WINDOW_BYTES: u32 = 256 * 1024;

/// How often a tunnel to a peer that is no longer the relay checks whether that peer is gone.
const PEER_POLL: Duration = Duration::from_millis(500);

/// After a failed attempt, the calls of a connection make no other one for this time.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(5);

/// Why a client has no tunnel.
pub(crate) enum NoTunnel {
    /// This member needs its descriptors or its memory for the connections of clients.
    NoRoom,
    /// The peer has accepted none since then.
    FailsSince(Instant),
}

/// Returns the tunnel of this client to `peer`, and opens it if necessary.
pub(crate) async fn to(
    context: &Context,
    origin: &Arc<Origin>,
    peer: MemberId,
) -> Result<Tunnel, NoTunnel> {
    let mut slot = origin.tunnel.lock().await;
    let last = slot.as_deref().filter(|last| last.peer == peer).map(|last| &last.result);
    let first_failure = match last {
        Some(Ok(tunnel)) if tunnel.connection.is_open() => return Ok(tunnel.clone()),
        Some(Err(failures)) if failures.last.elapsed() < ATTEMPT_PAUSE => {
            return Err(NoTunnel::FailsSince(failures.first));
        }
        Some(Err(failures)) => Some(failures.first),
        _ => None,
    };
    *slot = None;
    let counted = context.shared.connections.open_if_spare().ok_or(NoTunnel::NoRoom)?;
    let deadline = Instant::now() + context.member.config.raft.request_timeout();
    let opening = open(context, origin, peer, counted, deadline);
    let opened = tokio::time::timeout_at(deadline.into(), opening).await.ok().flatten();
    let last = Instant::now();
    let result = opened.ok_or(Failures { first: first_failure.unwrap_or(last), last });
    *slot = Some(Box::new(Attempt { peer, result: result.clone() }));
    result.map_err(|failures| NoTunnel::FailsSince(failures.first))
}

async fn open(
    context: &Context,
    origin: &Arc<Origin>,
    peer: MemberId,
    counted: OpenConnection,
    deadline: Instant,
) -> Option<Tunnel> {
    let member = &context.member;
    let in_use = counted.activity().stream();
    let _turn = context.shared.opening_tunnels.acquire().await.ok()?;
    let opened = member.peers.open_tunnel(peer, origin.describe(), member.audit_rules(), deadline);
    let log = |error: &_| tracing::debug!(%error, %peer, "opening a tunnel failed");
    let (socket, is_tls) = opened.await.inspect_err(log).ok()?;
    let (connection, driver) =
        client::Connection::driven_by_caller(socket, WINDOW_BYTES).await.ok()?;
    mark!("tunnel to a peer is opened");
    let driver = async {
        let _in_use = in_use;
        driver.await;
    };
    tokio::spawn(drive(driver, member.clone(), Arc::downgrade(origin), peer, counted));
    Some(Tunnel { connection, is_tls })
}

/// Drives a tunnel until its last call has ended. Dropping `driver` fails all its calls.
async fn drive(
    driver: impl Future<Output = ()>,
    member: Arc<Member>,
    origin: Weak<Origin>,
    peer: MemberId,
    counted: OpenConnection,
) {
    let _memory = counted.footprint().charge(footprint::TLS_BYTES);
    let retired = pin!(async {
        let mut relay = member.health.relay_changes();
        let _ = relay.wait_for(|relay| *relay != Some(peer)).await;
        if let Some(origin) = origin.upgrade() {
            origin.tunnel.lock().await.take_if(|attempt| attempt.peer == peer);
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
