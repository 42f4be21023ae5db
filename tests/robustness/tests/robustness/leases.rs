//! Clients that hold leases.
//!
//! Each client renews its lease at any member that responds, and relies on it for the whole TTL
//! from the time of its request. The lease must exist until then, regardless of the faults. A lease
//! that is not renewed must expire.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::lease_client::LeaseClient;
use testkit::Rng;
use tonic::Status;
use tonic::transport::Channel;

use crate::clients::{channel, runtime};

const HOLDERS: usize = 8;

const TTL_SECONDS: i64 = 5;

/// Tolerance for a busy machine, on which threads wake up late.
const SLACK: Duration = Duration::from_millis(500);

/// Longest pause between two renewals.
const PAUSE_MS: u64 = 1500;

/// Pause after a failed call.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    endpoints: Mutex<Vec<String>>,
    renewed: AtomicU64,
    lost: Mutex<Vec<String>>,
}

pub(crate) struct Holders {
    shared: Arc<Shared>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Holders {
    pub(crate) fn start(seed: u64) -> Holders {
        let shared: Arc<Shared> = Arc::default();
        let hold_lease = |number| {
            let rng = Rng::new(seed.wrapping_mul(101).wrapping_add(number as u64));
            runtime().spawn(hold_lease(shared.clone(), rng))
        };
        let tasks = (0..HOLDERS).map(hold_lease).collect();
        Holders { shared, tasks }
    }

    /// Sets the members that the holders use from now on.
    pub(crate) fn endpoints(&self, endpoints: Vec<String>) {
        *self.shared.endpoints.lock().expect("not poisoned") = endpoints;
    }

    /// Stops the holders. Returns the number of granted and renewed leases, or the leases that
    /// ended too early.
    pub(crate) fn finish(self) -> Result<u64, String> {
        self.shared.stop.store(true, Ordering::Relaxed);
        runtime().block_on(async {
            for task in self.tasks {
                task.await.expect("a holder panicked");
            }
        });
        let lost = self.shared.lost.lock().expect("not poisoned");
        if lost.is_empty() {
            Ok(self.shared.renewed.load(Ordering::Relaxed))
        } else {
            Err(lost.join("\n"))
        }
    }
}

/// Number of leases on a member.
pub(crate) fn count(endpoint: &str) -> Result<usize, Status> {
    let mut client = LeaseClient::new(channel(endpoint));
    let response = runtime().block_on(client.lease_leases(pb::LeaseLeasesRequest {}))?;
    Ok(response.into_inner().leases.len())
}

async fn hold_lease(shared: Arc<Shared>, mut rng: Rng) {
    let time = Duration::from_secs(TTL_SECONDS.unsigned_abs());
    let mut lease: Option<(i64, Instant)> = None;
    while !shared.stop.load(Ordering::Relaxed) {
        let choice = rng.next_u64();
        let endpoint = {
            let endpoints = shared.endpoints.lock().expect("not poisoned");
            let index = choice as usize % endpoints.len().max(1);
            endpoints.get(index).cloned()
        };
        let requested_at = Instant::now();
        let response = match (endpoint, lease) {
            (None, _) => Err(Status::unavailable("no member is running")),
            (Some(endpoint), None) => grant(channel(&endpoint)).await,
            (Some(endpoint), Some((id, _))) => renew(channel(&endpoint), id).await,
        };
        let Ok((id, seconds)) = response else {
            tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            continue;
        };
        if seconds > 0 {
            shared.renewed.fetch_add(1, Ordering::Relaxed);
            // Some holders drop their lease without revoking it.
            lease = (choice >> 32 & 15 != 0).then_some((id, requested_at + time));
        } else {
            let early = lease.map(|(_, until)| until.saturating_duration_since(Instant::now()));
            if let Some(early) = early.filter(|early| *early > SLACK) {
                let message = format!("lease {id:x} ended {early:?} too early");
                shared.lost.lock().expect("not poisoned").push(message);
            }
            lease = None;
        }
        let pause = Duration::from_millis(rng.below(PAUSE_MS));
        tokio::time::sleep(pause).await;
    }
}

/// Returns the ID and the TTL.
async fn grant(channel: Channel) -> Result<(i64, i64), Status> {
    let request = pb::LeaseGrantRequest { id: 0, ttl: TTL_SECONDS };
    let granted = LeaseClient::new(channel).lease_grant(request).await?;
    let granted = granted.into_inner();
    Ok((granted.id, granted.ttl))
}

/// Returns the ID and the TTL, which is 0 if the lease does not exist.
async fn renew(channel: Channel, id: i64) -> Result<(i64, i64), Status> {
    let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
    let responses = LeaseClient::new(channel).lease_keep_alive(request).await?;
    let response = responses.into_inner().message().await?;
    let response =
        response.ok_or_else(|| Status::unavailable("the stream ended without a response"))?;
    Ok((id, response.ttl))
}
