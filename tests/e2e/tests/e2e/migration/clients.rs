//! Clients that write, watch and renew leases during a move. Like etcd's own client, each goes to
//! another endpoint after an error, and a watcher continues after its last event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use bytes::Bytes;
use client::{Connection, Error, Security};
use prost::Message;
use testkit::eventually;
use testkit::writers::{self, Gaps, Pauses, Writers};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{PATIENCE, runtime};

const WRITERS: usize = 6;
const WATCHERS: usize = 3;

/// The pause between two renewals of all leases.
const RENEWAL_PAUSE: Duration = Duration::from_millis(200);

/// The pause before a client tries the next endpoint.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// After this time a client gives up a write, a renewal or a connection attempt.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The same for the calls of the test itself.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// gRPC's code for an invalid token.
const UNAUTHENTICATED: u32 = 16;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";

/// Opens connections with the credentials of the cluster.
#[derive(Clone, Default)]
pub(crate) struct Dialer {
    pub(crate) security: Security,
    pub(crate) token: Option<String>,
}

impl Dialer {
    async fn open(&self, url: &str) -> Result<Connection, Error> {
        let endpoint = self.security.endpoint(url);
        let mut connection =
            Connection::open_within(&endpoint, &self.security, CLIENT_TIMEOUT).await?;
        if let Some(token) = &self.token {
            connection.authorize(token)?;
        }
        Ok(connection)
    }

    /// One call on a connection of its own.
    pub(crate) fn call<T: Message + Default>(
        &self,
        url: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, String> {
        let call = async { self.open(url).await?.unary(path, request).await };
        let response = runtime().block_on(within(CALL_TIMEOUT, call));
        response.map_err(|error| format!("{url}: {error}"))
    }

    /// Writes `count` keys with values of this size.
    pub(crate) fn fill(&self, url: &str, count: usize, value_bytes: usize) {
        const AT_ONCE: usize = 16;
        let value = Bytes::from(vec![b'x'; value_bytes]);
        let fill = async |first: usize| {
            let mut connection = None;
            for number in (first..count).step_by(AT_ONCE) {
                let request =
                    pb::PutRequest { value: value.clone(), ..put(&format!("data/{number}")) };
                let deadline = Instant::now() + PATIENCE;
                loop {
                    let attempt = async {
                        let mut open = match connection.take() {
                            Some(open) => open,
                            None => self.open(url).await?,
                        };
                        open.unary::<pb::PutResponse>(PUT, &request).await?;
                        Ok(open)
                    };
                    match within(CALL_TIMEOUT, attempt).await {
                        Ok(open) => break connection = Some(open),
                        Err(error) => assert!(Instant::now() < deadline, "a put fails: {error}"),
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        };
        runtime().block_on(futures::future::join_all((0..AT_ONCE).map(fill)));
    }
}

/// What the clients do.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The pause between two writes of one writer.
    pub(crate) write_pause: Duration,
    pub(crate) leases: i64,
    pub(crate) ttl_s: i64,
}

/// What the clients share.
#[derive(Default)]
struct Record {
    urls: Vec<String>,
    /// The watchers begin after it. For one that begins earlier, etcd reads all data, and applies
    /// nothing meanwhile.
    revision_before: i64,
    /// The revision and the key of each event, for each watcher.
    events: [Vec<(i64, Bytes)>; WATCHERS],
    /// The leases from 1 to this ID are granted.
    leases: i64,
    /// How often all leases were renewed.
    renewals: u64,
    /// What must never happen.
    failures: BTreeSet<String>,
}

#[derive(Clone)]
struct Client {
    dialer: Dialer,
    record: Arc<Mutex<Record>>,
    /// Selects the endpoint.
    turn: usize,
}

/// Writes new keys, by puts and by transactions with two keys. A write that fails may have been
/// applied, so its keys are not used again.
struct Writer {
    client: Client,
    id: usize,
    connection: Option<Connection>,
}

/// The running clients. They end when this is dropped.
pub(crate) struct Clients {
    shared: Client,
    leases: i64,
    writers: Writers<Writer>,
    _tasks: JoinSet<()>,
}

impl Clients {
    /// Starts the clients, and grants the leases, each with a key.
    pub(crate) fn start(dialer: &Dialer, urls: Vec<String>, load: Load) -> Clients {
        let Load { write_pause, leases, ttl_s } = load;
        let first = urls[0].clone();
        let before = eventually("a first write", PATIENCE, || {
            dialer.call::<pb::PutResponse>(&first, PUT, &put("start"))
        });
        let shared = Client {
            dialer: dialer.clone(),
            record: Arc::new(Mutex::new(Record {
                urls,
                revision_before: before.header.unwrap_or_default().revision,
                ..Record::default()
            })),
            turn: 0,
        };
        let client = |turn| Client { turn, ..shared.clone() };
        let mut tasks = JoinSet::new();
        let handle = runtime().handle();
        let pauses = Pauses { after_success: write_pause, ..Pauses::default() };
        let writers = (0..WRITERS).map(|id| Writer { client: client(id), id, connection: None });
        let writers = Writers::start(handle, pauses, writers);
        for number in 0..WATCHERS {
            tasks.spawn_on(client(number).watch(number), handle);
        }
        tasks.spawn_on(client(0).renew(), handle);
        for id in 1..=leases {
            let grant = pb::LeaseGrantRequest { id, ttl: ttl_s };
            let put = pb::PutRequest { lease: id, ..put(&format!("lease/{id}")) };
            eventually("a lease with a key", PATIENCE, || {
                // If the lease does not exist, the put fails.
                let _: Result<pb::LeaseGrantResponse, _> =
                    dialer.call(&first, "/etcdserverpb.Lease/LeaseGrant", &grant);
                dialer.call::<pb::PutResponse>(&first, PUT, &put)
            });
            shared.record().leases = id;
        }
        Clients { shared, leases, writers, _tasks: tasks }
    }

    /// Gives the clients other endpoints. Each keeps its connection until that fails.
    pub(crate) fn set_urls(&self, urls: Vec<String>) {
        self.shared.record().urls = urls;
    }

    /// Waits for further writes, and returns the gaps since the last call.
    pub(crate) fn take_gaps(&self) -> Gaps {
        let goal = self.writers.count() + 2 * WRITERS as u64;
        self.wait("more writes", |_| self.writers.count() >= goal);
        self.writers.take_gaps()
    }

    /// Checks that each member has all acknowledged writes and the keys of all leases, that each
    /// watcher has received each write once and in order, and that the leases can be renewed.
    pub(crate) fn check(&self) {
        let acknowledged = self.writers.acknowledged().concat();
        let renewals = self.shared.record().renewals;
        // Each attempt takes the endpoints again: they follow a removal with a delay.
        let members = eventually("a read on each member", PATIENCE, || {
            let urls = self.shared.record().urls.clone();
            let read = |url: String| {
                let stored = self.read(&url, "load/")?;
                let leases = self.read(&url, "lease/")?;
                Ok((url, stored.kvs, leases.count))
            };
            urls.into_iter().map(read).collect::<Result<Vec<_>, String>>()
        });
        let mut history = Vec::new();
        for (url, stored, leases) in members {
            let found: BTreeMap<_, _> = stored.iter().map(|kv| (&kv.key, kv)).collect();
            for (key, revision) in &acknowledged {
                let found = found.get(key).map(|kv| (kv.mod_revision, kv.version, &kv.value));
                assert_eq!(found, Some((*revision, 1, key)), "{key:?} on {url}");
            }
            assert_eq!(leases, self.leases, "leases on {url}");
            history = stored.into_iter().map(|kv| (kv.mod_revision, kv.key)).collect();
        }
        history.sort();
        let last = history.last().expect("a write");
        self.wait("the last event", |record| {
            record.events.iter().all(|events| events.last() >= Some(last))
        });
        // The first of the two may have begun before this check.
        self.wait("renewals", |record| record.renewals >= renewals + 2);
        let record = self.shared.record();
        for events in &record.events {
            for (at, write) in history.iter().enumerate() {
                assert_eq!(events.get(at), Some(write), "event {at} of a watcher");
            }
            assert!(events.is_sorted_by(|a, b| a < b), "an event is doubled");
        }
    }

    fn read(&self, url: &str, prefix: &str) -> Result<pb::RangeResponse, String> {
        let request = pb::RangeRequest {
            key: prefix.to_owned().into(),
            range_end: prefix.replace('/', "0").into(),
            ..Default::default()
        };
        self.shared.dialer.call(url, RANGE, &request)
    }

    fn wait(&self, what: &str, is_done: impl Fn(&Record) -> bool) {
        eventually(what, PATIENCE, || {
            let record = self.shared.record();
            assert!(record.failures.is_empty(), "{:?}", record.failures);
            is_done(&record).then_some(()).ok_or_else(String::new)
        });
    }
}

impl Client {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Connects to the first endpoint that responds, in turn.
    async fn connect(&mut self) -> Connection {
        loop {
            let urls = self.record().urls.clone();
            self.turn += 1;
            match self.dialer.open(&urls[self.turn % urls.len()]).await {
                Ok(connection) => return connection,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Any error is expected during a move, except that the token is not valid.
    async fn note(&self, error: Error) {
        if matches!(error, Error::Status { code: UNAUTHENTICATED, .. }) {
            self.record().failures.insert(error.to_string());
        }
        sleep(RETRY_PAUSE).await;
    }

    async fn watch(mut self, watcher: usize) {
        loop {
            let connection = self.connect().await;
            if let Err(error) = self.follow(connection, watcher).await {
                self.note(error).await;
            }
        }
    }

    /// Records the events after the last recorded one, until the stream ends.
    async fn follow(&self, mut connection: Connection, watcher: usize) -> Result<(), Error> {
        let before = self.record().revision_before;
        let last = self.record().events[watcher].last().map_or(before, |event| event.0);
        let create = pb::WatchCreateRequest {
            key: "load/".into(),
            range_end: "load0".into(),
            start_revision: last + 1,
            ..Default::default()
        };
        let mut stream = connection.exchange("/etcdserverpb.Watch/Watch").await?;
        stream.send(&pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        })?;
        while let Some(response) = stream.next::<pb::WatchResponse>().await? {
            let mut record = self.record();
            if response.canceled {
                record.failures.insert(format!("a watch was cancelled: {response:?}"));
            }
            let kvs = response.events.into_iter().filter_map(|event| event.kv);
            record.events[watcher].extend(kvs.map(|kv| (kv.mod_revision, kv.key)));
        }
        Ok(())
    }

    async fn renew(mut self) {
        loop {
            let connection = self.connect().await;
            if let Err(error) = self.keep_alive(connection).await {
                self.note(error).await;
            }
        }
    }

    /// Renews all leases again and again, until the stream ends.
    async fn keep_alive(&self, mut connection: Connection) -> Result<(), Error> {
        let mut stream = connection.exchange("/etcdserverpb.Lease/LeaseKeepAlive").await?;
        loop {
            let leases = self.record().leases;
            for id in 1..=leases {
                stream.send(&pb::LeaseKeepAliveRequest { id })?;
            }
            for _ in 0..leases {
                let response = stream.next::<pb::LeaseKeepAliveResponse>();
                let Some(response) = within(CLIENT_TIMEOUT, response).await? else {
                    return Ok(());
                };
                if response.ttl <= 0 {
                    let failure = format!("lease {} has expired", response.id);
                    self.record().failures.insert(failure);
                }
            }
            self.record().renewals += 1;
            sleep(RENEWAL_PAUSE).await;
        }
    }
}

impl writers::Client for Writer {
    /// Each key with its revision.
    type Write = Vec<(Bytes, i64)>;

    async fn write(&mut self, number: u64) -> Option<Self::Write> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.client.connect().await,
        };
        let keys = ["a", "b"].map(|part| format!("load/{}/{number:08}{part}", self.id));
        let keys = &keys[..if number.is_multiple_of(3) { 2 } else { 1 }];
        match within(CLIENT_TIMEOUT, write(&mut connection, keys)).await {
            Ok(revision) => {
                self.connection = Some(connection);
                Some(keys.iter().map(|key| (key.clone().into(), revision)).collect())
            }
            Err(error) => {
                self.client.note(error).await;
                None
            }
        }
    }
}

/// Writes one key with a put, or several with a transaction. Returns the revision.
async fn write(connection: &mut Connection, keys: &[String]) -> Result<i64, Error> {
    let header = if let [key] = keys {
        connection.unary::<pb::PutResponse>(PUT, &put(key)).await?.header
    } else {
        let absent = keys.iter().map(|key| pb::Compare {
            target: pb::compare::CompareTarget::Create.into(),
            key: key.clone().into(),
            target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
            ..Default::default()
        });
        let puts = keys.iter().map(|key| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(key))),
        });
        let txn = pb::TxnRequest {
            compare: absent.collect(),
            success: puts.collect(),
            failure: Vec::new(),
        };
        connection.unary::<pb::TxnResponse>("/etcdserverpb.KV/Txn", &txn).await?.header
    };
    Ok(header.unwrap_or_default().revision)
}

/// A put whose value is its key.
fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: key.to_owned().into(),
        ..Default::default()
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late = |_| Error::Broken(format!("no response within {limit:?}"));
    timeout(limit, call).await.map_err(late)?
}
