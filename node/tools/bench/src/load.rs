//! Runs concurrent clients on one thread and records latencies and errors.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use client::{Connection, Error, Reply};
use connect::{Cause, Defaults, Failure, Link, Target, Variables, within};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hdrhistogram::Histogram;
use http::Request;
use tokio::sync::Mutex;

use crate::cpu;
use crate::progress::Progress;

/// The range of the latency histograms, in nanoseconds. Values outside it are recorded as its
/// bounds.
const LATENCY_NS_RANGE: (u64, u64) = (1_000, 600_000_000_000);
/// Significant digits of the latency histograms: 12.3 ms and 12.4 ms are distinguished.
const LATENCY_DIGITS: u8 = 3;
/// Pause after a failed attempt to reopen a connection.
pub(crate) const REOPEN_PAUSE: Duration = Duration::from_millis(100);

/// How clients identify themselves and the members.
#[derive(Debug, Clone)]
pub struct Access {
    pub target: Target,
    /// See [`Connection::open_as_go_client`].
    pub as_go_client: bool,
}

impl Default for Access {
    /// Without TLS and without a user.
    fn default() -> Access {
        let access = Access::of(&connect::Flags::default(), &Variables::default());
        access.expect("the defaults are valid")
    }
}

impl Access {
    /// The endpoints, certificates and user of etcdctl's flags and variables.
    pub fn of(flags: &connect::Flags, variables: &Variables) -> Result<Access> {
        Ok(Access {
            target: flags.resolve(variables, Defaults::with_timeout(CONNECT_TIMEOUT))?,
            as_go_client: false,
        })
    }

    /// Opens a connection and logs in; returns the token if there is one.
    pub(crate) async fn log_in(&self, endpoint: &str) -> Result<(Link, Option<String>), Error> {
        let link = self.open(endpoint).await?;
        let token = within(self.target.command_timeout, link.log_in()).await?;
        Ok((link, token))
    }

    async fn open(&self, endpoint: &str) -> Result<Link, Error> {
        // The user has named the endpoint, or a comparison has started its member.
        let target = self.target.at(endpoint);
        if self.as_go_client {
            target.open_as_go_client(endpoint).await
        } else {
            target.open(endpoint).await
        }
    }
}

/// Connections, clients, and the number and rate of their requests.
#[derive(Debug, Clone)]
pub struct Plan {
    /// `host:port` or `https://host:port`
    pub endpoints: Vec<String>,
    pub access: Access,
    /// Distributed over the endpoints round-robin.
    pub conns: usize,
    /// Distributed over the connections round-robin; each client has one request in flight.
    pub clients: usize,
    pub total: u64,
    /// Requests per second of all clients together; `None` for as many as possible.
    pub rate: Option<f64>,
}

/// The requests of a case.
pub struct Workload<'a> {
    pub name: &'static str,
    /// Paths of the gRPC methods, to which [`Call::method`] is an index.
    pub methods: &'a [&'static str],
    /// Kinds of calls with separate latencies, to which [`Call::kind`] is an index.
    pub kinds: &'a [&'static str],
    /// Returns the request with this number for the client with this index.
    pub next: &'a mut dyn FnMut(u64, usize) -> Call,
}

/// One request.
pub struct Call {
    pub method: usize,
    pub kind: usize,
    /// The message with its gRPC frame header.
    pub request: Bytes,
}

/// A client with one operation in flight.
pub(crate) trait Client {
    /// Performs the operation with this number.
    async fn operate(&mut self, number: u64) -> Result<Done, Error>;

    /// Replaces a broken connection, and logs in again.
    async fn reopen(&mut self);
}

/// A successful operation.
pub(crate) struct Done {
    /// An index of the kinds of the load.
    pub(crate) kind: usize,
    /// Size of its responses.
    pub(crate) bytes: u64,
}

/// The measurements of a load.
#[derive(Debug)]
pub struct Outcome {
    pub name: &'static str,
    /// From the first request to the last response, without the time to connect.
    pub elapsed: Duration,
    /// Latencies of successful requests in nanoseconds, by kind.
    pub kinds: Vec<(&'static str, Histogram<u64>)>,
    /// Number of failed requests by error text.
    pub errors: BTreeMap<String, u64>,
    /// Size of all responses.
    pub bytes: u64,
    /// CPU time of this process.
    pub client_cpu: Duration,
}

impl Outcome {
    /// An outcome without responses, with a histogram for each kind.
    pub fn new(name: &'static str, kinds: &[&'static str]) -> Self {
        Self {
            name,
            elapsed: Duration::ZERO,
            kinds: kinds.iter().map(|&kind| (kind, histogram())).collect(),
            errors: BTreeMap::new(),
            bytes: 0,
            client_cpu: Duration::ZERO,
        }
    }

    /// The latencies of all kinds together.
    pub fn latency(&self) -> Histogram<u64> {
        let mut all = histogram();
        for (_, kind) in &self.kinds {
            all.add(kind).expect("all histograms have the same range");
        }
        all
    }

    /// Number of successful requests.
    pub(crate) fn answered(&self) -> u64 {
        self.kinds.iter().map(|(_, kind)| kind.len()).sum()
    }

    /// Number of failed requests.
    pub(crate) fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    pub(crate) fn per_second(&self) -> f64 {
        self.answered() as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    pub(crate) fn record(&mut self, kind: usize, latency: Duration) {
        let latency = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.kinds[kind].1.saturating_record(latency.max(LATENCY_NS_RANGE.0));
    }

    pub(crate) fn count_error(&mut self, error: &Error) {
        *self.errors.entry(error.to_string()).or_insert(0) += 1;
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(LATENCY_NS_RANGE.0, LATENCY_NS_RANGE.1, LATENCY_DIGITS)
        .expect("bounds and digits are constants")
}

/// Runs a load on the current thread until all requests are finished.
pub fn run(plan: &Plan, workload: Workload<'_>, show: bool) -> Result<Outcome> {
    runtime()?.block_on(drive(plan, workload, show))
}

/// A single-threaded tokio runtime.
pub fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

/// By default, an endpoint that does not respond within this time is an error. The load is not moved to the
/// others, because that would be another measurement.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens `count` connections, distributed over the endpoints round-robin, and logs in.
pub async fn connect(
    endpoints: &[String],
    access: &Access,
    count: usize,
) -> Result<Vec<Connection>> {
    let opened = open_all(endpoints, access, count).await?.into_iter();
    Ok(opened.map(|(_, connection)| connection).collect())
}

/// As [`connect()`], for a case that has its own loop and must renew the token.
pub(crate) async fn links(plan: &Plan, access: &Access, count: usize) -> Result<Vec<Link>> {
    let opened = open_all(&plan.endpoints, access, count).await?.into_iter();
    Ok(opened.map(|(link, _)| link).collect())
}

async fn open_all(
    endpoints: &[String],
    access: &Access,
    count: usize,
) -> Result<Vec<(Link, Connection)>> {
    ensure!(!endpoints.is_empty(), "--endpoints is empty, expected host:port");
    let mut connections = Vec::new();
    // A member accepts a token as soon as it has applied the login, and so first the member that
    // returned it.
    let mut tokens = Vec::new();
    for (index, endpoint) in endpoints.iter().cycle().take(count).enumerate() {
        let failed = |error| Failure::new(endpoint, &error);
        let link = if index < endpoints.len() {
            let (link, token) = access.log_in(endpoint).await.map_err(failed)?;
            tokens.push(token);
            link
        } else {
            access.open(endpoint).await.map_err(failed)?
        };
        let connection = link.with(tokens[index % endpoints.len()].as_deref())?;
        connections.push((link, connection));
    }
    Ok(connections)
}

async fn drive(plan: &Plan, workload: Workload<'_>, show: bool) -> Result<Outcome> {
    let connections = share_connections(plan, workload.methods).await?;
    let next = RefCell::new(workload.next);
    let clients = connections.iter().cycle().take(plan.clients).enumerate();
    let clients = clients.map(|(index, shared)| GrpcClient {
        index,
        next: &next,
        shared,
        handle: shared.handle(),
    });
    let outcome = Outcome::new(workload.name, workload.kinds);
    measure(plan, outcome, clients.collect(), show).await
}

/// Opens the connections of a plan, for calls of these methods.
pub(crate) async fn share_connections(
    plan: &Plan,
    methods: &[&'static str],
) -> Result<Vec<SharedConnection>> {
    let opened = connect(&plan.endpoints, &plan.access, plan.conns.min(plan.clients)).await?;
    let opened = opened.into_iter().zip(plan.endpoints.iter().cycle());
    opened
        .map(|(connection, endpoint)| {
            SharedConnection::new(endpoint, &plan.access, connection, methods)
        })
        .collect()
}

/// Runs the clients until the operations of the plan are finished, and adds them to `outcome`.
pub(crate) async fn measure(
    plan: &Plan,
    outcome: Outcome,
    clients: Vec<impl Client>,
    show: bool,
) -> Result<Outcome> {
    let mut progress = Progress::new(outcome.name, plan.total, show);
    let shared = Shared {
        total: plan.total,
        taken: Cell::new(0),
        outcome: RefCell::new(outcome),
        start: Instant::now(),
        interval_s: plan.rate.map(f64::recip),
    };
    let cpu = cpu::own()?;
    let clients = clients.into_iter().map(|client| work(&shared, &plan.access.target, client));
    let mut clients: FuturesUnordered<_> = clients.collect();
    loop {
        tokio::select! {
            biased;
            ended = clients.next() => if ended.is_none() { break },
            () = progress.tick() => progress.show(shared.outcome.borrow().answered()),
        }
    }
    drop((progress, clients));
    let elapsed = shared.start.elapsed();
    let mut outcome = shared.outcome.into_inner();
    outcome.elapsed = elapsed;
    outcome.client_cpu = cpu::own()?.saturating_sub(cpu);
    Ok(outcome)
}

/// State that all clients share.
struct Shared {
    total: u64,
    taken: Cell<u64>,
    outcome: RefCell<Outcome>,
    start: Instant,
    /// Time between two requests if the rate is limited.
    interval_s: Option<f64>,
}

impl Shared {
    /// Returns the number of the next request, or `None` after the last one.
    fn take(&self) -> Option<u64> {
        let number = self.taken.get();
        (number < self.total).then(|| {
            self.taken.set(number + 1);
            number
        })
    }

    /// Waits until the request is due and returns the start of its latency.
    async fn due(&self, number: u64) -> Instant {
        let Some(interval_s) = self.interval_s else {
            return Instant::now();
        };
        let due = self.start + Duration::from_secs_f64(interval_s * number as f64);
        if due <= Instant::now() {
            return due;
        }
        // tokio's timer has a resolution of one millisecond; the excess is not the server's
        // latency.
        tokio::time::sleep_until(due.into()).await;
        Instant::now()
    }
}

async fn work(shared: &Shared, target: &Target, mut client: impl Client) {
    while let Some(number) = shared.take() {
        let start = shared.due(number).await;
        let mut result = client.operate(number).await;
        // As in etcd's client, the new login is part of the latency.
        if matches!(&result, Err(error) if target.expire_token(Cause::of(error))) {
            client.reopen().await;
            result = client.operate(number).await;
        }
        match result {
            Ok(done) => {
                let mut outcome = shared.outcome.borrow_mut();
                outcome.bytes += done.bytes;
                outcome.record(done.kind, start.elapsed());
            }
            Err(error) => {
                shared.outcome.borrow_mut().count_error(&error);
                if error.is_broken() {
                    client.reopen().await;
                }
            }
        }
    }
}

/// Sends the calls of a [`Workload`].
struct GrpcClient<'a, 'w> {
    index: usize,
    next: &'a RefCell<&'w mut dyn FnMut(u64, usize) -> Call>,
    shared: &'a SharedConnection,
    handle: Handle,
}

impl Client for GrpcClient<'_, '_> {
    async fn operate(&mut self, number: u64) -> Result<Done, Error> {
        let call = (self.next.borrow_mut())(number, self.index);
        let reply = self.handle.call(call.method, call.request, false).await?;
        Ok(Done { kind: call.kind, bytes: reply.bytes })
    }

    async fn reopen(&mut self) {
        self.shared.reopen(&mut self.handle).await;
    }
}

/// A connection that several clients share and that is reopened after an error.
pub(crate) struct SharedConnection {
    endpoint: String,
    access: Access,
    paths: Vec<&'static str>,
    current: RefCell<Handle>,
    reopening: Mutex<()>,
}

/// A client's copy of the current connection.
#[derive(Clone)]
pub(crate) struct Handle {
    connection: Connection,
    /// Requests without a message, with the token if there is a user.
    methods: Vec<Request<()>>,
    generation: u64,
}

impl Handle {
    fn new(connection: Connection, paths: &[&'static str], generation: u64) -> Result<Self, Error> {
        let methods = paths.iter().map(|&path| connection.method(path));
        Ok(Self { methods: methods.collect::<Result<_, _>>()?, connection, generation })
    }

    /// Calls the method with this index; see [`Connection::call`].
    pub(crate) async fn call(
        &mut self,
        method: usize,
        request: Bytes,
        keep: bool,
    ) -> Result<Reply, Error> {
        let method = self.methods[method].clone();
        self.connection.call(method, request, keep).await
    }
}

impl SharedConnection {
    fn new(
        endpoint: &str,
        access: &Access,
        connection: Connection,
        paths: &[&'static str],
    ) -> Result<Self> {
        Ok(Self {
            endpoint: endpoint.to_owned(),
            access: access.clone(),
            paths: paths.to_vec(),
            current: RefCell::new(Handle::new(connection, paths, 0)?),
            reopening: Mutex::new(()),
        })
    }

    pub(crate) fn handle(&self) -> Handle {
        self.current.borrow().clone()
    }

    /// Updates a handle whose connection is broken or whose token has expired. Reopens the connection
    /// unless another client has already replaced it; if that fails, the handle keeps the old one after a
    /// pause.
    pub(crate) async fn reopen(&self, broken: &mut Handle) {
        let _guard = self.reopening.lock().await;
        if self.current.borrow().generation == broken.generation {
            let opened = self.access.log_in(&self.endpoint).await;
            let opened = opened.and_then(|(link, token)| link.with(token.as_deref()));
            let generation = broken.generation + 1;
            match opened.and_then(|connection| Handle::new(connection, &self.paths, generation)) {
                Ok(handle) => *self.current.borrow_mut() = handle,
                Err(_) => tokio::time::sleep(REOPEN_PAUSE).await,
            }
        }
        *broken = self.handle();
    }
}
