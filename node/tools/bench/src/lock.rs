//! Hand-overs of one lock. Each client waits for the lock, releases it at once, and waits again.

use anyhow::Result;
use api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse,
};
use api::v3lockpb::{LockRequest, UnlockRequest};
use bytes::Bytes;
use client::{Error, framed};

use crate::load::{self, Client, Done, Handle, Outcome, Plan, SharedConnection};
use crate::methods::GRANT;

const METHODS: [&str; 2] = ["/v3lockpb.Lock/Lock", "/v3lockpb.Lock/Unlock"];
const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";

/// The leases are not kept alive, so that only hand-overs are measured. This is therefore the longest
/// run, and the time for which an interrupted one holds the lock.
const LEASE_TTL_S: i64 = 600;

/// Runs the load on the lock with this name.
pub(crate) fn run(name: &str, plan: &Plan, show: bool) -> Result<Outcome> {
    load::runtime()?.block_on(async {
        let mut first = load::connect(&plan.endpoints, &plan.access, 1).await?.remove(0);
        let connections = load::share_connections(plan, &METHODS).await?;
        let mut clients = Vec::new();
        let mut leases = Vec::new();
        for shared in connections.iter().cycle().take(plan.clients) {
            let grant = LeaseGrantRequest { ttl: LEASE_TTL_S, ..Default::default() };
            let LeaseGrantResponse { id: lease, .. } = first.unary(GRANT, &grant).await?;
            leases.push(lease);
            let name = Bytes::copy_from_slice(name.as_bytes());
            clients.push(Waiter {
                shared,
                handle: shared.handle(),
                unlock: framed(&UnlockRequest {
                    key: [&name[..], format!("/{lease:x}").as_bytes()].concat().into(),
                }),
                lock: framed(&LockRequest { name, lease }),
            });
        }
        let outcome = Outcome::new("lock", &["hand-over"]);
        let outcome = load::measure(plan, outcome, clients, show).await?;
        for id in leases {
            let _: LeaseRevokeResponse = first.unary(REVOKE, &LeaseRevokeRequest { id }).await?;
        }
        Ok(outcome)
    })
}

struct Waiter<'a> {
    shared: &'a SharedConnection,
    handle: Handle,
    lock: Bytes,
    unlock: Bytes,
}

impl Client for Waiter<'_> {
    async fn operate(&mut self, _number: u64) -> Result<Done, Error> {
        let locked = self.handle.call(0, self.lock.clone(), false).await;
        // Also after a failure: a key that remains would block the others.
        let unlocked = self.handle.call(1, self.unlock.clone(), false).await;
        let bytes = locked?.bytes + unlocked?.bytes;
        Ok(Done { kind: 0, bytes })
    }

    async fn reopen(&mut self) {
        self.shared.reopen(&mut self.handle).await;
    }
}
