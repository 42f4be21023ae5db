//! Clients that write, read and compare-and-swap, and record every operation for the
//! linearizability checker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use testkit::Rng;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};

/// Pause between two operations of a client, so that histories stay small enough to check.
const PAUSE: Duration = Duration::from_millis(20);

/// Keys in use at a time. They change every epoch, so that the history of each key, and the number
/// of its operations without a response, stay small.
const KEYS: u64 = 12;
const EPOCH: Duration = Duration::from_secs(2);

/// One operation on one key.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub client: usize,
    pub key: String,
    pub kind: &'static str,
    pub value: String,
    pub expect: String,
    pub found: bool,
    pub known: bool,
    pub revision: i64,
    pub call: i64,
    pub end: i64,
}

impl Operation {
    /// Whether the operation has written a value.
    pub(crate) fn wrote(&self) -> bool {
        self.kind == "put" || (self.kind == "swap" && self.found)
    }

    /// One line of the input of `historycheck`.
    pub(crate) fn to_json(&self) -> String {
        serde_json::json!({
            "client": self.client, "key": self.key, "kind": self.kind, "value": self.value,
            "expect": self.expect, "found": self.found,
            "outcome": if self.known { "ok" } else { "unknown" },
            "call_ns": self.call, "return_ns": self.end,
        })
        .to_string()
    }
}

pub(crate) fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("the runtime can be created")
    })
}

pub(crate) fn channel(endpoint: &str) -> Channel {
    let _inside = runtime().enter();
    Endpoint::from_shared(format!("http://{endpoint}"))
        .expect("the endpoint is valid")
        .connect_timeout(Duration::from_secs(1))
        .timeout(Duration::from_secs(5))
        .connect_lazy()
}

pub(crate) struct Clients {
    began: Instant,
    stop: Arc<AtomicBool>,
    history: Arc<Mutex<Vec<Operation>>>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Clients {
    /// Starts `count` clients. Each begins with a different member.
    pub(crate) fn start(endpoints: &[String], count: usize, seed: u64) -> Self {
        let stop: Arc<AtomicBool> = Arc::default();
        let history: Arc<Mutex<Vec<Operation>>> = Arc::default();
        let began = Instant::now();
        let tasks = (0..count)
            .map(|client| {
                let channels: Vec<Channel> =
                    endpoints.iter().map(|endpoint| channel(endpoint)).collect();
                let running = Client {
                    number: client,
                    channels,
                    began,
                    rng: Rng::new(seed.wrapping_mul(1000) + client as u64),
                    history: history.clone(),
                };
                runtime().spawn(running.run(stop.clone()))
            })
            .collect();
        Self { began, stop, history, tasks }
    }

    /// The current time on the clock of the history.
    pub(crate) fn now(&self) -> i64 {
        self.began.elapsed().as_nanos() as i64
    }

    /// Stops the clients and returns their history.
    pub(crate) fn finish(self) -> Vec<Operation> {
        self.stop.store(true, Ordering::Relaxed);
        runtime().block_on(async {
            for task in self.tasks {
                task.await.expect("a client panicked");
            }
        });
        std::mem::take(&mut *self.history.lock().expect("no client panicked"))
    }
}

struct Client {
    number: usize,
    channels: Vec<Channel>,
    began: Instant,
    rng: Rng,
    history: Arc<Mutex<Vec<Operation>>>,
}

impl Client {
    async fn run(mut self, stop: Arc<AtomicBool>) {
        let mut count = 0u64;
        while !stop.load(Ordering::Relaxed) {
            count += 1;
            let choice = self.rng.next_u64();
            let epoch = self.began.elapsed().as_secs() / EPOCH.as_secs();
            let key = format!("r/{epoch:04}/{:02}", choice % KEYS);
            let value = format!("{}-{count}", self.number);
            // Clients switch between members, so that a value read from one member must also be
            // read from the next one.
            let member = (self.number as u64 + count / 7) as usize % self.channels.len();
            let client = KvClient::new(self.channels[member].clone());
            let operation = match choice >> 32 & 7 {
                0..=2 => self.put(client, key, value).await,
                3..=5 => self.get(client, key).await,
                _ => self.swap(client, key, value).await,
            };
            let known = operation.known;
            self.history.lock().expect("no client panicked").push(operation);
            tokio::time::sleep(if known { PAUSE } else { 10 * PAUSE }).await;
        }
    }

    fn now(&self) -> i64 {
        self.began.elapsed().as_nanos() as i64
    }

    fn operation(&self, key: String, kind: &'static str, value: String) -> Operation {
        Operation {
            client: self.number,
            key,
            kind,
            value,
            expect: String::new(),
            found: false,
            known: false,
            revision: 0,
            call: self.now(),
            end: i64::MAX,
        }
    }

    async fn put(&self, mut client: KvClient<Channel>, key: String, value: String) -> Operation {
        let mut operation = self.operation(key.clone(), "put", value.clone());
        let put = pb::PutRequest {
            key: key.into_bytes().into(),
            value: value.into_bytes().into(),
            ..Default::default()
        };
        if let Ok(response) = client.put(put).await {
            operation.known = true;
            operation.found = true;
            operation.revision = response.into_inner().header.map_or(0, |header| header.revision);
            operation.end = self.now();
        }
        operation
    }

    async fn get(&self, mut client: KvClient<Channel>, key: String) -> Operation {
        let mut operation = self.operation(key.clone(), "get", String::new());
        let range = pb::RangeRequest { key: key.into_bytes().into(), ..Default::default() };
        if let Ok(response) = client.range(range).await {
            operation.known = true;
            operation.end = self.now();
            if let Some(kv) = response.into_inner().kvs.into_iter().next() {
                operation.found = true;
                operation.value = String::from_utf8_lossy(&kv.value).into_owned();
            }
        }
        operation
    }

    /// Reads with `serializable`, then replaces the value in a txn that compares it with the value
    /// read.
    async fn swap(&self, mut client: KvClient<Channel>, key: String, value: String) -> Operation {
        let range = pb::RangeRequest {
            key: key.clone().into_bytes().into(),
            serializable: true,
            ..Default::default()
        };
        let seen = match client.range(range).await {
            Ok(response) => response.into_inner().kvs.into_iter().next(),
            Err(_) => return self.get(client, key).await,
        };
        let mut operation = self.operation(key.clone(), "swap", value.clone());
        let bytes: bytes::Bytes = bytes_of(&key);
        let compare = match &seen {
            Some(kv) => {
                operation.expect = String::from_utf8_lossy(&kv.value).into_owned();
                pb::Compare {
                    result: pb::compare::CompareResult::Equal as i32,
                    target: pb::compare::CompareTarget::Value as i32,
                    key: bytes.clone(),
                    target_union: Some(pb::compare::TargetUnion::Value(kv.value.clone())),
                    ..Default::default()
                }
            }
            None => pb::Compare {
                result: pb::compare::CompareResult::Equal as i32,
                target: pb::compare::CompareTarget::Create as i32,
                key: bytes.clone(),
                target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
                ..Default::default()
            },
        };
        let put = pb::PutRequest { key: bytes, value: bytes_of(&value), ..Default::default() };
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: vec![pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            }],
            failure: vec![],
        };
        if let Ok(response) = client.txn(txn).await {
            let response = response.into_inner();
            operation.known = true;
            operation.found = response.succeeded;
            operation.revision = response.header.map_or(0, |header| header.revision);
            operation.end = self.now();
        }
        operation
    }
}

fn bytes_of<B: From<Vec<u8>>>(text: &str) -> B {
    B::from(text.as_bytes().to_vec())
}
