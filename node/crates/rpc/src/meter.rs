//! Counts the calls and the watch streams of each client, unless `--usage=false`.
//!
//! Each serving thread has a table of its own, so that its lock is free except during a report.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use mvcc::watch::WatchStream;
use parking_lot::Mutex;
use tls::Remote;
use usage::{Client, Load, Sampler, Traffic, Watchers};

use crate::context::{Call, Context};

/// Clients in a list of watchers; the others have fewer, and lag less.
const WATCHING_CLIENTS_MAX: usize = 1000;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);
static THREADS: Mutex<Vec<Arc<Mutex<Traffic>>>> = Mutex::new(Vec::new());
static STREAMS: Mutex<BTreeMap<u64, (Caller, Weak<WatchStream>)>> = Mutex::new(BTreeMap::new());

thread_local! {
    static SAMPLER: RefCell<Sampler> = RefCell::default();
    static TRAFFIC: Arc<Mutex<Traffic>> = {
        let traffic = Arc::<Mutex<Traffic>>::default();
        THREADS.lock().push(traffic.clone());
        traffic
    };
}

/// The sender of a call.
#[derive(Clone)]
pub(crate) struct Caller {
    name: Option<Arc<str>>,
    remote: Remote,
}

/// Lists a watch stream until it is dropped.
pub(crate) struct Listed(u64);

impl Caller {
    /// `None` if usage is switched off.
    pub(crate) fn of(context: &Context, call: &Call) -> Option<Self> {
        context.config.has_usage.then(|| Self {
            name: context.member.name_of(&call.credentials),
            remote: call.remote,
        })
    }

    /// Counts a call that has ended, or a request on a stream. Under load, few calls need their `key`.
    pub(crate) fn count<'a>(
        &self,
        method: &'static str,
        key: impl FnOnce() -> Option<&'a [u8]>,
        bytes: usize,
        began: Instant,
        took: Duration,
    ) {
        let now = (began + took).saturating_duration_since(*START);
        let Some(sample) = SAMPLER.with_borrow_mut(|sampler| sampler.choose(now)) else {
            return;
        };
        let call = usage::Call {
            client: self.client(),
            method,
            key: key(),
            bytes,
            took,
        };
        // It fails only for the calls that are dropped while their thread ends.
        let _ = TRAFFIC.try_with(|traffic| traffic.lock().add(sample, &call));
    }

    /// Counts the watchers of a stream for this client.
    pub(crate) fn list(self, stream: &Arc<WatchStream>) -> Listed {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        STREAMS.lock().insert(id, (self, Arc::downgrade(stream)));
        Listed(id)
    }

    fn client(&self) -> Client<'_> {
        match (&self.name, self.remote) {
            (Some(name), _) => Client::Name(name),
            (None, Remote::Tcp(address)) => Client::Address(address.ip()),
            (None, Remote::Unix) => Client::Name("(unix socket)"),
        }
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        STREAMS.lock().remove(&self.0);
    }
}

/// The calls of all threads.
pub(crate) fn load(window_seconds: u32) -> Load {
    let (threads, now) = (THREADS.lock().clone(), START.elapsed());
    let mut load = Load::default();
    for traffic in threads {
        let of_thread = traffic.lock().load(now, window_seconds);
        load.add(of_thread);
    }
    load
}

/// The watchers by client.
pub(crate) fn watchers() -> Vec<Watchers> {
    let streams: Vec<_> = STREAMS.lock().values().cloned().collect();
    let row = |(caller, stream): (Caller, Weak<WatchStream>)| {
        let lag = stream.upgrade()?.lag();
        Some(Watchers {
            client: match caller.client() {
                Client::Name(name) => usage::text::escape(name.as_bytes()),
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
