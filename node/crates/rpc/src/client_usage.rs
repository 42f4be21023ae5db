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
use usage::{Client, Load, Sample, Sampler, Traffic, Watchers};

use crate::context::{CallInfo, Context};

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
struct Caller {
    name: Option<Arc<str>>,
    remote: Remote,
}

/// A call, or a request on a stream, that counts. Under load, most do not.
pub(crate) struct Chosen {
    caller: Caller,
    sample: Sample,
}

/// Lists a watch stream until it is dropped.
pub(crate) struct Listed(u64);

impl Chosen {
    /// `None` if usage is switched off, or if another call stands for this one.
    #[inline]
    pub(crate) fn of(context: &Context, call: &CallInfo, began: Instant) -> Option<Self> {
        if !context.config.has_usage {
            return None;
        }
        let now = began.saturating_duration_since(*START);
        let sample = SAMPLER.with_borrow_mut(|sampler| sampler.choose(now))?;
        let caller = Caller::of(context, call);
        Some(Self { caller, sample })
    }

    /// Counts the call, which has ended.
    pub(crate) fn count(
        &self,
        method: &'static str,
        key: Option<&[u8]>,
        bytes: usize,
        took: Duration,
    ) {
        let call = usage::Call { client: self.caller.client(), method, key, bytes, took };
        // It fails only for the calls that are dropped while their thread ends.
        let _ = TRAFFIC.try_with(|traffic| traffic.lock().add(START.elapsed(), self.sample, &call));
    }
}

impl Listed {
    /// Counts the watchers of a stream for its client. `None` if usage is switched off.
    pub(crate) fn of(
        context: &Context,
        call: &CallInfo,
        stream: &Arc<WatchStream>,
    ) -> Option<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        context.config.has_usage.then(|| {
            let id = NEXT.fetch_add(1, Ordering::Relaxed);
            let caller = Caller::of(context, call);
            STREAMS.lock().insert(id, (caller, Arc::downgrade(stream)));
            Self(id)
        })
    }
}

impl Caller {
    fn of(context: &Context, call: &CallInfo) -> Self {
        Self { name: context.member.name_of(&call.credentials), remote: call.remote }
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
    let threads = THREADS.lock().clone();
    let now = START.elapsed();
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
