//! Counts the calls and the watch streams of each client, unless `--usage=false`.
//!
//! Each serving thread has a table of its own, so that its lock is free except during a report.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use mvcc::watch::WatchStream;
use parking_lot::Mutex;
use tls::Remote;
use usage::{Client, Load, Sample, Sampler, Traffic, Watchers};

/// Clients in a list of watchers; the others have fewer, and lag less.
const WATCHING_CLIENTS_MAX: usize = 1000;

/// The calls and the watch streams of all clients of a member.
#[derive(Default)]
pub(crate) struct ClientUsage {
    /// The origin of the times in the tables: their first use.
    start: OnceLock<Instant>,
    threads: Mutex<Vec<Arc<Mutex<Traffic>>>>,
    streams: Mutex<BTreeMap<u64, (Caller, Weak<WatchStream>)>>,
    next_stream: AtomicU64,
}

/// The part of one serving thread in [`ClientUsage`].
pub(crate) struct ThreadUsage {
    all: Arc<ClientUsage>,
    sampler: Sampler,
    /// Added to [`ClientUsage::threads`] with the first call.
    traffic: OnceLock<Arc<Mutex<Traffic>>>,
}

/// The sender of a call.
#[derive(Clone)]
pub(crate) struct Caller {
    /// The user, or the common name of the certificate.
    pub name: Option<Arc<str>>,
    pub remote: Remote,
}

/// A call, or a request on a stream, that counts. Under load, most do not.
pub(crate) struct Chosen<'a> {
    thread: &'a ThreadUsage,
    caller: Caller,
    sample: Sample,
}

/// Lists a watch stream until it is dropped.
pub(crate) struct Listed<'a> {
    all: &'a ClientUsage,
    id: u64,
}

impl ClientUsage {
    /// Counts the watchers of a stream for its client.
    pub(crate) fn list(&self, caller: Caller, stream: &Arc<WatchStream>) -> Listed<'_> {
        let id = self.next_stream.fetch_add(1, Ordering::Relaxed);
        self.streams.lock().insert(id, (caller, Arc::downgrade(stream)));
        Listed { all: self, id }
    }

    /// The calls of all threads.
    pub(crate) fn load(&self, window_seconds: u32) -> Load {
        let threads = self.threads.lock().clone();
        let now = self.start().elapsed();
        let mut load = Load::default();
        for traffic in threads {
            let of_thread = traffic.lock().load(now, window_seconds);
            load.add(of_thread);
        }
        load
    }

    /// The watchers by client.
    pub(crate) fn watchers(&self) -> Vec<Watchers> {
        let streams: Vec<_> = self.streams.lock().values().cloned().collect();
        let row = |(caller, stream): (Caller, Weak<WatchStream>)| {
            let lag = stream.upgrade()?.lag();
            Some(Watchers {
                client: match caller.client() {
                    Client::Name(name) => readable::escape(name.as_bytes()),
                    Client::Address(address) => address.to_canonical().to_string(),
                },
                watchers: lag.watchers as u64,
                lagging: lag.unsynced as u64,
                revisions_behind: lag.revisions,
            })
        };
        let mut rows = streams.into_iter().filter_map(row).collect();
        Watchers::merge(&mut rows);
        rows.truncate(WATCHING_CLIENTS_MAX);
        rows
    }

    fn start(&self) -> Instant {
        *self.start.get_or_init(Instant::now)
    }
}

impl ThreadUsage {
    pub(crate) fn new(all: Arc<ClientUsage>) -> Self {
        Self { all, sampler: Sampler::default(), traffic: OnceLock::new() }
    }

    /// `None` if another call stands for the one that has arrived at `began`.
    #[inline]
    pub(crate) fn choose(
        &self,
        began: Instant,
        caller: impl FnOnce() -> Caller,
    ) -> Option<Chosen<'_>> {
        let now = began.saturating_duration_since(self.all.start());
        let sample = self.sampler.choose(now)?;
        Some(Chosen { thread: self, caller: caller(), sample })
    }

    fn traffic(&self) -> &Mutex<Traffic> {
        self.traffic.get_or_init(|| {
            let traffic = Arc::<Mutex<Traffic>>::default();
            self.all.threads.lock().push(traffic.clone());
            traffic
        })
    }
}

impl Chosen<'_> {
    /// Counts the call, which has ended.
    pub(crate) fn count(
        &self,
        method: &'static str,
        key: Option<&[u8]>,
        bytes: usize,
        took: Duration,
    ) {
        let call = usage::Call { client: self.caller.client(), method, key, bytes, took };
        let mut traffic = self.thread.traffic().lock();
        traffic.add(self.thread.all.start().elapsed(), self.sample, &call);
    }
}

impl Caller {
    fn client(&self) -> Client<'_> {
        match (&self.name, self.remote) {
            (Some(name), _) => Client::Name(name),
            (None, Remote::Tcp(address)) => Client::Address(address.ip()),
            (None, Remote::Unix) => Client::Name("(unix socket)"),
        }
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.all.streams.lock().remove(&self.id);
    }
}
