//! Clients that write all the time and record what was acknowledged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use tonic::transport::{Channel, Endpoint};

/// Value and revision of each acknowledged write; `None` after an acknowledged deletion.
pub(crate) type Acknowledged = BTreeMap<Vec<u8>, Option<(Vec<u8>, i64)>>;

/// The runtime of all clients in all tests.
pub(crate) fn runtime() -> &'static tokio::runtime::Runtime {
    static RUNTIME: std::sync::OnceLock<tokio::runtime::Runtime> = std::sync::OnceLock::new();
    RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("the runtime can be created")
    })
}

/// A client that balances its calls over the reachable endpoints.
pub(crate) fn client(endpoints: &[String]) -> KvClient<Channel> {
    let _inside = runtime().enter();
    let endpoints = endpoints.iter().map(|endpoint| {
        Endpoint::from_shared(format!("http://{endpoint}"))
            .expect("the endpoint is valid")
            .connect_timeout(Duration::from_secs(2))
            .timeout(Duration::from_secs(10))
    });
    KvClient::new(Channel::balance_list(endpoints)).max_decoding_message_size(1 << 30)
}

/// Running writers. Each writes its own keys in order and records every acknowledgement.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Acknowledged>>,
    count: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    /// Starts `writers` clients that write keys with this prefix.
    pub(crate) fn start(endpoints: &[String], prefix: &str, writers: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged: Arc<Mutex<Acknowledged>> = Arc::default();
        let count: Arc<AtomicU64> = Arc::default();
        let tasks = (0..writers)
            .map(|writer| {
                let client = client(endpoints);
                let prefix = format!("{prefix}/{writer:03}/");
                let stop = stop.clone();
                let acknowledged = acknowledged.clone();
                let count = count.clone();
                runtime().spawn(write(client, prefix, stop, acknowledged, count))
            })
            .collect();
        Self { stop, acknowledged, count, tasks }
    }

    /// Number of acknowledged writes so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Stops the writers and returns the acknowledged writes.
    pub(crate) fn finish(self) -> Acknowledged {
        self.stop.store(true, Ordering::Relaxed);
        runtime().block_on(async {
            for task in self.tasks {
                task.await.expect("a writer panicked");
            }
        });
        Arc::try_unwrap(self.acknowledged)
            .expect("the writers have finished")
            .into_inner()
            .expect("no writer panicked")
    }
}

async fn write(
    mut client: KvClient<Channel>,
    prefix: String,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Acknowledged>>,
    count: Arc<AtomicU64>,
) {
    let key_of = |number: u64| format!("{prefix}{number:08}").into_bytes();
    let mut number = 0u64;
    while !stop.load(Ordering::Relaxed) {
        let key = key_of(number);
        let value =
            format!("value of {number} {}", "x".repeat((number % 200) as usize)).into_bytes();
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..Default::default()
        };
        // Most operations are puts; some are txns, and some delete an older key of the same writer.
        let result = match number % 10 {
            3 => client.txn(put_if_absent(put)).await.map(|response| response.into_inner().header),
            7 => {
                let old = key_of(number - 4);
                let was_put = acknowledged.lock().expect("no writer panicked").remove(&old);
                let delete =
                    pb::DeleteRangeRequest { key: old.clone().into(), ..Default::default() };
                if client.delete_range(delete).await.is_ok() {
                    count.fetch_add(1, Ordering::Relaxed);
                    // A put without a response may still be applied after the deletion.
                    if was_put.is_some() {
                        acknowledged.lock().expect("no writer panicked").insert(old, None);
                    }
                }
                client.put(put).await.map(|response| response.into_inner().header)
            }
            _ => client.put(put).await.map(|response| response.into_inner().header),
        };
        number += 1;
        match result {
            Ok(header) => {
                let revision = header.map_or(0, |header| header.revision);
                acknowledged
                    .lock()
                    .expect("no writer panicked")
                    .insert(key, Some((value, revision)));
                count.fetch_add(1, Ordering::Relaxed);
            }
            // The write may or may not be applied, so its key is not used again.
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

fn put_if_absent(put: pb::PutRequest) -> pb::TxnRequest {
    let absent = pb::Compare {
        result: pb::compare::CompareResult::Equal as i32,
        target: pb::compare::CompareTarget::Create as i32,
        key: put.key.clone(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    pb::TxnRequest {
        compare: vec![absent],
        success: vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }],
        failure: vec![],
    }
}

/// Reads all keys with this prefix.
pub(crate) fn read_all(endpoints: &[String], prefix: &str) -> Acknowledged {
    let mut client = client(endpoints);
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("the prefix is not empty") += 1;
    let request = pb::RangeRequest {
        key: prefix.as_bytes().to_vec().into(),
        range_end: end.into(),
        ..Default::default()
    };
    let response =
        runtime().block_on(client.range(request)).expect("the range succeeds").into_inner();
    assert_eq!(response.count as usize, response.kvs.len());
    response
        .kvs
        .into_iter()
        .map(|kv| {
            let written = (kv.value.to_vec(), kv.mod_revision);
            (kv.key.to_vec(), Some(written))
        })
        .collect()
}

/// Panics unless every acknowledged write exists with its value and revision, and no deleted key
/// exists.
pub(crate) fn assert_holds(found: &Acknowledged, acknowledged: &Acknowledged) {
    for (key, written) in acknowledged {
        let name = String::from_utf8_lossy(key);
        let found = found.get(key).and_then(Option::as_ref);
        match (found, written) {
            (None, None) => {}
            (Some((_, revision)), None) => {
                panic!("{name} exists at revision {revision}, but its deletion was acknowledged")
            }
            (None, Some((_, revision))) => {
                panic!("{name} was acknowledged at revision {revision} and does not exist")
            }
            (Some((found_value, found_revision)), Some((value, revision))) => {
                assert_eq!(found_revision, revision, "{name} is at another revision");
                assert_eq!(found_value, value, "{name} has another value");
            }
        }
    }
}

#[test]
fn detects_a_lost_deletion_and_a_lost_write() {
    let key = b"k".to_vec();
    let put = Acknowledged::from([(key.clone(), Some((b"v".to_vec(), 5)))]);
    let deleted = Acknowledged::from([(key, None)]);
    let nothing = Acknowledged::new();
    let holds = |found: &Acknowledged, acknowledged: &Acknowledged| {
        std::panic::catch_unwind(|| assert_holds(found, acknowledged)).is_ok()
    };
    assert!(holds(&put, &put) && holds(&nothing, &deleted));
    assert!(!holds(&put, &deleted), "a lost deletion");
    assert!(!holds(&nothing, &put), "a lost write");
}
