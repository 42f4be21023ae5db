//! Clients that write continuously. Every write has its own key, so each acknowledged write must
//! exist at the end, regardless of the other writes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use testkit::Rng;
use testkit::writers::{Client, Pauses, Writers};
use tonic::transport::Channel;

use super::calls;
use crate::clients::runtime;

const WRITERS: usize = 3;

const PAUSES: Pauses =
    Pauses { after_success: Duration::from_millis(15), after_failure: Duration::from_millis(100) };

/// Prefix of all keys that are written.
pub(super) const PREFIX: &str = "w/";

pub(super) struct Load {
    endpoints: Arc<Mutex<Vec<String>>>,
    writers: Writers<Writer>,
}

impl Load {
    pub(super) fn start(seed: u64) -> Load {
        let endpoints = Arc::default();
        let clients = (0..WRITERS).map(|id| Writer {
            id,
            endpoints: Arc::clone(&endpoints),
            rng: Rng::new(seed.wrapping_mul(31).wrapping_add(id as u64)),
            channel: None,
        });
        let writers = Writers::start(runtime().handle(), PAUSES, clients);
        Load { endpoints, writers }
    }

    /// Sets the members that the writers use from now on.
    pub(super) fn endpoints(&self, endpoints: Vec<String>) {
        *self.endpoints.lock().expect("not poisoned") = endpoints;
    }

    pub(super) fn has_acknowledged_writes(&self) -> bool {
        self.writers.count() > 0
    }

    /// Stops the writers and returns the acknowledged writes.
    pub(super) fn finish(self) -> Vec<(String, String)> {
        self.writers.finish().acknowledged
    }
}

struct Writer {
    id: usize,
    endpoints: Arc<Mutex<Vec<String>>>,
    rng: Rng,
    /// The connection of the last write, if that succeeded.
    channel: Option<Channel>,
}

impl Client for Writer {
    /// The key and the value.
    type Write = (String, String);

    async fn write(&mut self, number: u64) -> Option<Self::Write> {
        let count = number + 1;
        let endpoint = {
            let endpoints = self.endpoints.lock().expect("not poisoned");
            endpoints.get(self.rng.index(endpoints.len()))?.clone()
        };
        // Several writes share a connection.
        let reused = self.channel.take().filter(|_| !count.is_multiple_of(8));
        let channel = reused.unwrap_or_else(|| calls::channel(&endpoint, Duration::from_secs(3)));
        let key = format!("{PREFIX}{}/{count:08}", self.id);
        let value = format!("{:x}", self.rng.next_u64());
        calls::put_over(&channel, key.clone(), value.clone()).await.ok()?;
        self.channel = Some(channel);
        Some((key, value))
    }
}
