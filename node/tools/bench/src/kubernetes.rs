//! The case `kubernetes`: the traffic that three API servers send for a number of nodes.
//!
//! ```text
//!   traffic::schedule ─▶ pacing thread ─▶ update, read or compact ─▶ connection ─▶ member
//!                                                     watch ◀─ events ─┘  (API server × resource)
//! ```
//!
//! A request is sent when it is due, however many are in flight. The case fails unless every
//! transaction succeeds, every read is current, and every watcher receives every event in order.

pub mod go_client;
mod requests;
pub mod traffic;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use api::etcdserverpb::{
    CompactionRequest, CompactionResponse, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
    WatchResponse,
};
use clap::Args;
use cli::number;
use client::{Exchange, framed};
use connect::Link;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::HeaderValue;
use prost::Message;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::common::{Common, Ready};
use crate::cpu;
use crate::load::{self, Access, Outcome, Plan};
use crate::methods::{RANGE, TXN};
use crate::progress::Progress;
use crate::watch::WATCH;
use traffic::{Action, Arrival, Object, RESOURCES, Traffic};

#[derive(Debug, Args)]
#[command(
    mut_arg("conns", |flag| flag.hide(true)),
    mut_arg("clients", |flag| flag.hide(true))
)]
pub(crate) struct Kubernetes {
    /// Number of nodes; 1000 nodes cause 105 writes a second
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = number(1..=NODES_MAX))]
    nodes: usize,
    /// Number of writes [default: those of 10 seconds]
    #[arg(long, value_name = "N", value_parser = number(1..=WRITES_MAX))]
    total: Option<u64>,
    /// Ratio of linearizable reads to writes
    #[arg(long, value_name = "X", default_value_t = 0.1, value_parser = number(0.0..=10.0))]
    rw_ratio: f64,
    /// Number of compactions during the run; they remove the history of all keys of the cluster
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = number(0..=WRITES_MAX))]
    compactions: u64,
    /// Send the traffic with etcd's Go client, without TLS or a user: the program kubetraffic of
    /// `make tools`
    #[arg(long, value_name = "FILE")]
    go_client: Option<PathBuf>,
    /// As Kubernetes 1.38: watch without previous values, and let reads wait for the watch
    #[arg(long, requires = "go_client")]
    reads_from_cache: bool,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// The objects and the whole schedule are in memory.
const NODES_MAX: usize = 1_000_000;
const WRITES_MAX: u64 = 10_000_000;
/// Duration of a run without `--total`, in seconds.
const DEFAULT_S: f64 = 10.0;
/// The length of the schedule of [`during`].
const BACKGROUND_S: f64 = 1200.0;

const API_SERVERS: usize = 3;
/// Objects that one transaction creates before the run; within etcd's limits of 128 operations and
/// 1.5 MiB.
const CREATE_BATCH: usize = 100;
/// The case fails if a response or an event is missing for this long: a step of the preparation, or
/// after the last request was due.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The revision of a watcher that has all its events, and so holds back no compaction.
const COMPLETE: i64 = i64::MAX;

const COMPACT: &str = "/etcdserverpb.KV/Compact";

/// Kinds of latencies in the [`Outcome`].
const KINDS: &[&str] = &["write", "read", "event after the write was sent"];
pub const WRITE: usize = 0;
pub const READ: usize = 1;
pub const EVENT: usize = 2;

impl Kubernetes {
    pub(crate) fn writes(&self) -> u64 {
        let default = self.nodes as f64 * traffic::writes_per_node() * DEFAULT_S;
        self.total.unwrap_or(default.round() as u64)
    }
}

/// The state of one run.
struct Run {
    /// By resource, then by API server.
    connections: Vec<Link>,
    /// The revision of each object's last write, by resource. Locked during a write.
    revisions: Vec<Vec<Mutex<i64>>>,
    schedule: Vec<Arrival>,
    /// When each write of the schedule was sent.
    sent: Vec<Cell<Option<Instant>>>,
    /// The revision that the watcher of each connection has reached.
    watched: Vec<Cell<i64>>,
    /// The revision of the last compaction. Locked during a compaction.
    compacted: Mutex<i64>,
    outcome: RefCell<Outcome>,
}

pub(crate) fn run(
    flags: &Kubernetes,
    plan: &Plan,
    show: bool,
    ready: Ready<'_>,
) -> Result<Outcome> {
    let traffic = Traffic {
        nodes: flags.nodes,
        writes: flags.writes(),
        reads_per_write: flags.rw_ratio,
        compactions: flags.compactions,
    };
    match &flags.go_client {
        Some(program) => go_client::run(program, traffic, flags.reads_from_cache, plan, ready),
        None => run_until(traffic, plan, show, ready, std::future::pending()),
    }
}

/// Runs `work` under the traffic of this many nodes, for at most `BACKGROUND_S`.
pub fn during<T>(
    plan: &Plan,
    nodes: usize,
    work: impl FnOnce() -> T,
) -> Result<(T, Result<Outcome>)> {
    let traffic = Traffic {
        nodes,
        writes: (nodes as f64 * traffic::writes_per_node() * BACKGROUND_S).ceil() as u64,
        reads_per_write: 0.1,
        compactions: 0,
    };
    let (began, has_begun) = std::sync::mpsc::channel();
    let (working, has_ended) = oneshot::channel::<()>();
    std::thread::scope(|scope| {
        let thread = scope.spawn(move || {
            let ready = &mut || Ok(began.send(())?);
            run_until(traffic, plan, false, ready, has_ended.map(drop))
        });
        let result = has_begun.recv().map(|()| work());
        drop(working);
        let outcome = thread.join().map_err(|_| anyhow!("the traffic has panicked"))?;
        match result {
            Ok(result) => Ok((result, outcome)),
            Err(ended) => Err(outcome.err().unwrap_or_else(|| ended.into())),
        }
    })
}

/// After `stop`, only the requests in flight are completed.
fn run_until(
    traffic: Traffic,
    plan: &Plan,
    show: bool,
    ready: Ready<'_>,
    stop: impl Future<Output = ()>,
) -> Result<Outcome> {
    load::runtime()?.block_on(async {
        let mut run = Run::connect(plan, traffic.schedule()).await?;
        let revision = run.create_objects(traffic.nodes).await?;
        let streams = in_time("the creation of the watchers", run.open_watches(revision)).await?;
        ready()?;
        let cpu = cpu::own()?;
        let start = Instant::now();
        let progress = Progress::new("kubernetes", traffic.writes, show);
        run.send_and_watch(streams, progress, stop).await?;
        let mut outcome = run.outcome.into_inner();
        outcome.elapsed = start.elapsed();
        outcome.client_cpu = cpu::own()?.saturating_sub(cpu);
        Ok(outcome)
    })
}

impl Run {
    async fn connect(plan: &Plan, schedule: Vec<Arrival>) -> Result<Self> {
        let access = Access { as_go_client: true, ..plan.access.clone() };
        let mut connections = Vec::new();
        for _ in &RESOURCES {
            connections.extend(load::links(plan, &access, API_SERVERS).await?);
        }
        Ok(Self {
            watched: vec![Cell::new(0); connections.len()],
            connections,
            revisions: Vec::new(),
            sent: vec![Cell::new(None); schedule.len()],
            schedule,
            compacted: Mutex::new(0),
            outcome: RefCell::new(Outcome::new("kubernetes", KINDS)),
        })
    }

    /// Returns the revision after the last object.
    async fn create_objects(&mut self, nodes: usize) -> Result<i64> {
        let mut revision = 0;
        for (resource, about) in RESOURCES.iter().enumerate() {
            let objects = (0..about.objects(nodes)).map(|number| Object { resource, number });
            let mut revisions = Vec::new();
            for batch in objects.collect::<Vec<_>>().chunks(CREATE_BATCH) {
                let puts = batch.iter().map(|object| requests::put(*object, !object.number));
                let request = TxnRequest { success: puts.collect(), ..Default::default() };
                let call = self.call(batch[0], TXN, &request, 0);
                let response: TxnResponse = in_time("the creation of the objects", call).await?;
                revision = revision_of(response.header.as_ref())?;
                revisions.extend(batch.iter().map(|_| Mutex::new(revision)));
            }
            self.revisions.push(revisions);
        }
        *self.compacted.get_mut() = revision;
        Ok(revision)
    }

    /// Opens one watch on each connection.
    async fn open_watches(&self, revision: i64) -> Result<Vec<Exchange>> {
        let mut streams = Vec::new();
        for (index, connection) in self.connections.iter().enumerate() {
            let mut connection = connection.authorized().await?;
            connection.set_header("hasleader", HeaderValue::from_static("true"));
            let mut stream = connection.exchange(WATCH).await?;
            stream.send(&requests::watch(index / API_SERVERS, revision))?;
            let response: WatchResponse = stream.next().await?.context("the watch stream ended")?;
            ensure!(
                response.created && !response.canceled,
                "a watcher was not created: {:?}",
                response.cancel_reason
            );
            self.watched[index].set(revision);
            streams.push(stream);
        }
        Ok(streams)
    }

    /// Runs the schedule until all responses and events have arrived.
    async fn send_and_watch(
        &self,
        streams: Vec<Exchange>,
        mut progress: Progress,
        stop: impl Future<Output = ()>,
    ) -> Result<()> {
        let mut stop = std::pin::pin!(stop.fuse());
        let watchers = streams.into_iter().enumerate();
        let mut watchers: FuturesUnordered<_> =
            watchers.map(|(index, stream)| self.watch(index, stream)).collect();
        // An API server does not close a watch while other requests are measured.
        let mut complete = Vec::new();
        let mut in_flight = FuturesUnordered::new();
        let mut unsent = self.schedule.len();
        let last = self.schedule.last().map_or(Duration::ZERO, |arrival| arrival.at);
        let mut deadline = std::pin::pin!(tokio::time::sleep(last + TIMEOUT));
        let mut due = pace(self.schedule.iter().map(|arrival| arrival.at).collect())?;
        while unsent > 0 || !in_flight.is_empty() || !watchers.is_empty() {
            tokio::select! {
                biased;
                Some(result) = in_flight.next() => result?,
                () = &mut stop => {
                    unsent = 0;
                    watchers.clear();
                    deadline.as_mut().reset((Instant::now() + TIMEOUT).into());
                }
                Some(number) = due.recv(), if unsent > 0 => {
                    unsent -= 1;
                    in_flight.push(self.perform(number));
                }
                Some(stream) = watchers.next() => complete.push(stream?),
                () = progress.tick() => progress.show(self.outcome.borrow().kinds[WRITE].1.len()),
                () = &mut deadline => return Err(anyhow!(
                    "{} requests have no response and {} watchers lack events {TIMEOUT:?} after the last request; try fewer --nodes",
                    in_flight.len(),
                    watchers.len()
                )),
            }
        }
        Ok(())
    }

    async fn perform(&self, number: usize) -> Result<()> {
        match self.schedule[number].action {
            Action::Update(object) => self.update(object, number).await,
            Action::Read(object) => self.read(object, number).await,
            Action::Compact => self.compact(number).await,
        }
    }

    async fn update(&self, object: Object, number: usize) -> Result<()> {
        let start = Instant::now();
        let mut revision = self.revisions[object.resource][object.number].lock().await;
        self.sent[number].set(Some(Instant::now()));
        let request = requests::update(object, *revision, number);
        let response: TxnResponse = self.call(object, TXN, &request, number).await?;
        ensure!(
            response.succeeded,
            "{:?} is no longer at revision {revision}, where this command wrote it; run only one load at a time",
            object.key()
        );
        *revision = revision_of(response.header.as_ref())?;
        self.outcome.borrow_mut().record(WRITE, start.elapsed());
        Ok(())
    }

    async fn read(&self, object: Object, number: usize) -> Result<()> {
        let start = Instant::now();
        let written = self.revisions[object.resource][object.number].try_lock();
        // During a write of the object, it only has to exist.
        let written = written.map_or(1, |revision| *revision);
        let request = requests::get(object);
        let response: RangeResponse = self.call(object, RANGE, &request, number).await?;
        let read = response.kvs.first().map_or(0, |pair| pair.mod_revision);
        ensure!(
            read >= written,
            "a linearizable read returned {:?} at revision {read}, expected at least {written}",
            object.key()
        );
        self.outcome.borrow_mut().record(READ, start.elapsed());
        Ok(())
    }

    /// Compacts the revisions that no watcher needs any more.
    async fn compact(&self, number: usize) -> Result<()> {
        let mut compacted = self.compacted.lock().await;
        let revision = self.watched.iter().map(Cell::get).min().unwrap_or(0);
        if revision > *compacted && revision != COMPLETE {
            *compacted = revision;
            let request = CompactionRequest { revision, physical: false };
            let first = Object { resource: 0, number: 0 };
            let _: CompactionResponse = self.call(first, COMPACT, &request, number).await?;
        }
        Ok(())
    }

    /// Receives an event for each write to the resource of the connection with this index.
    async fn watch(&self, index: usize, mut stream: Exchange) -> Result<Exchange> {
        let resource = index / API_SERVERS;
        let prefix = RESOURCES[resource].prefix;
        let is_write = |arrival: &&Arrival| matches!(arrival.action, Action::Update(object) if object.resource == resource);
        let expected = self.schedule.iter().filter(is_write).count();
        let mut received = 0;
        while received < expected {
            let response: WatchResponse = stream.next().await?.context("the watch stream ended")?;
            ensure!(
                !response.canceled,
                "the watcher of {prefix} was canceled: {:?}",
                response.cancel_reason
            );
            let mut outcome = self.outcome.borrow_mut();
            outcome.bytes += response.encoded_len() as u64;
            for event in &response.events {
                let (Some(pair), Some(_)) = (&event.kv, &event.prev_kv) else {
                    return Err(anyhow!(
                        "an event of {prefix} lacks its value or the previous one"
                    ));
                };
                let before = self.watched[index].replace(pair.mod_revision);
                ensure!(
                    pair.mod_revision > before,
                    "the watcher of {prefix} received revision {} after {before}",
                    pair.mod_revision
                );
                let sent = requests::number_of(&pair.value)
                    .and_then(|number| self.sent.get(number)?.get());
                let sent = sent.with_context(|| {
                    format!("{:?} has a value that this command did not send; run only one load at a time", pair.key)
                })?;
                outcome.record(EVENT, sent.elapsed());
                received += 1;
            }
        }
        self.watched[index].set(COMPLETE);
        Ok(stream)
    }

    /// A unary call by the API server that the object's node is connected to.
    async fn call<Response: Message + Default>(
        &self,
        object: Object,
        path: &'static str,
        request: &impl Message,
        number: usize,
    ) -> Result<Response> {
        let index = object.resource * API_SERVERS + object.number % API_SERVERS;
        let link = &self.connections[index];
        let send = || async {
            let mut connection = link.authorized().await?;
            let mut method = connection.method(path)?;
            requests::add_timeout(&mut method, number);
            connection.call(method, framed(request), true).await
        };
        let reply = match send().await {
            Err(error) if link.renews_after(&error) => send().await,
            reply => reply,
        };
        let reply = reply.with_context(|| format!("{path} failed"))?;
        self.outcome.borrow_mut().bytes += reply.bytes;
        Response::decode(reply.message).with_context(|| format!("invalid response to {path}"))
    }
}

/// Sends the index of each time when it has passed. This needs a thread: tokio's timer fires once a
/// millisecond, and would hand the server batches that real traffic does not have.
fn pace(times: Vec<Duration>) -> Result<mpsc::UnboundedReceiver<usize>> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let start = Instant::now();
    std::thread::Builder::new().spawn(move || {
        for (number, at) in times.into_iter().enumerate() {
            std::thread::sleep(at.saturating_sub(start.elapsed()));
            if sender.send(number).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}

async fn in_time<T>(what: &str, step: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(TIMEOUT, step).await;
    result.map_err(|_| anyhow!("no response within {TIMEOUT:?} during {what}"))?
}

fn revision_of(header: Option<&ResponseHeader>) -> Result<i64> {
    Ok(header.context("a response has no header")?.revision)
}
