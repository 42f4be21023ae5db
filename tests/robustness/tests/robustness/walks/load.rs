//! Clients that write continuously. Every write has its own key, so each acknowledged write must
//! exist at the end, regardless of the other writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use testkit::Rng;
use tokio::task::JoinHandle;

use super::calls;
use crate::clients::runtime;

const WRITERS: usize = 3;

/// Pause between two writes of one client.
const PAUSE: Duration = Duration::from_millis(15);

/// Pause after a failed write.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// Prefix of all keys that are written.
pub(super) const PREFIX: &str = "w/";

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    endpoints: Mutex<Vec<String>>,
    acknowledged: Mutex<Vec<(String, String)>>,
}

pub(super) struct Load {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<()>>,
}

impl Load {
    pub(super) fn start(seed: u64) -> Load {
        let shared: Arc<Shared> = Arc::default();
        let writers = (0..WRITERS)
            .map(|writer| {
                let rng = Rng::new(seed.wrapping_mul(31).wrapping_add(writer as u64));
                runtime().spawn(write(writer, shared.clone(), rng))
            })
            .collect();
        Load { shared, writers }
    }

    /// Sets the members that the writers use from now on.
    pub(super) fn endpoints(&self, endpoints: Vec<String>) {
        *self.shared.endpoints.lock().expect("not poisoned") = endpoints;
    }

    pub(super) fn has_acknowledged_writes(&self) -> bool {
        let acknowledged = self.shared.acknowledged.lock();
        !acknowledged.expect("not poisoned").is_empty()
    }

    /// Stops the writers and returns the acknowledged writes.
    pub(super) fn finish(self) -> Vec<(String, String)> {
        self.shared.stop.store(true, Ordering::Relaxed);
        runtime().block_on(async {
            for writer in self.writers {
                writer.await.expect("a writer panicked");
            }
        });
        std::mem::take(&mut *self.shared.acknowledged.lock().expect("not poisoned"))
    }
}

async fn write(writer: usize, shared: Arc<Shared>, mut rng: Rng) {
    let mut count = 0u64;
    let mut open: Option<(String, tonic::transport::Channel)> = None;
    while !shared.stop.load(Ordering::Relaxed) {
        count += 1;
        let endpoint = {
            let endpoints = shared.endpoints.lock().expect("not poisoned");
            let choice = rng.next_u64() as usize;
            endpoints.get(choice % endpoints.len().max(1)).cloned()
        };
        let Some(endpoint) = endpoint else {
            tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            continue;
        };
        // Several writes share a connection.
        let reuse = open.take().filter(|_| !count.is_multiple_of(8));
        let (endpoint, channel) = reuse.unwrap_or_else(|| {
            let channel = calls::channel(&endpoint, Duration::from_secs(3));
            (endpoint, channel)
        });
        let key = format!("{PREFIX}{writer}/{count:08}");
        let value = format!("{:x}", rng.next_u64());
        match calls::put_over(&channel, key.clone(), value.clone()).await {
            Ok(_) => {
                let acknowledged = shared.acknowledged.lock();
                acknowledged.expect("not poisoned").push((key, value));
                open = Some((endpoint, channel));
                tokio::time::sleep(PAUSE).await;
            }
            Err(_) => tokio::time::sleep(PAUSE_AFTER_FAILURE).await,
        }
    }
}
