//! Clients that write all the time and record what was acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use testkit::writers::{Client, Pauses, Writers};
use tonic::transport::{Channel, Endpoint};

/// Value and revision of each acknowledged write; `None` after an acknowledged deletion.
pub(crate) type Acknowledged = BTreeMap<Vec<u8>, Option<(Vec<u8>, i64)>>;

const PAUSES: Pauses =
    Pauses { after_success: Duration::ZERO, after_failure: Duration::from_millis(5) };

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
    pub(crate) writers: Writers<Writer>,
}

impl Load {
    /// Starts `writers` clients that write keys with this prefix.
    pub(crate) fn start(endpoints: &[String], prefix: &str, writers: usize) -> Self {
        let clients = (0..writers).map(|writer| Writer {
            client: client(endpoints),
            prefix: format!("{prefix}/{writer:03}/"),
            next_key: 0,
            key_to_delete: None,
            failed_deletions: Vec::new(),
        });
        Self { writers: Writers::start(runtime().handle(), PAUSES, clients) }
    }

    /// Stops the writers and returns the acknowledged writes.
    pub(crate) fn finish(self) -> Acknowledged {
        let finished = self.writers.finish();
        let mut acknowledged = Acknowledged::new();
        for write in finished.acknowledged {
            match write {
                Write::Put { key, value, revision } => {
                    acknowledged.insert(key, Some((value, revision)));
                }
                // A put without a response may still be applied after the deletion.
                Write::Delete { key } => {
                    acknowledged.entry(key).and_modify(|written| *written = None);
                }
            }
        }
        for key in finished.clients.iter().flat_map(|writer| &writer.failed_deletions) {
            acknowledged.remove(key);
        }
        acknowledged
    }
}

pub(crate) enum Write {
    Put { key: Vec<u8>, value: Vec<u8>, revision: i64 },
    Delete { key: Vec<u8> },
}

/// Most of its operations are puts; some are txns, and some delete one of its older keys.
pub(crate) struct Writer {
    client: KvClient<Channel>,
    prefix: String,
    /// A write that fails may or may not be applied, so each key is put only once.
    next_key: u64,
    key_to_delete: Option<u64>,
    /// These keys may or may not exist.
    failed_deletions: Vec<Vec<u8>>,
}

impl Client for Writer {
    type Write = Write;

    async fn write(&mut self, _: u64) -> Option<Write> {
        if let Some(number) = self.key_to_delete.take() {
            return self.delete(number).await;
        }
        let number = self.next_key;
        self.next_key += 1;
        if self.next_key % 10 == 7 {
            self.key_to_delete = Some(self.next_key - 4);
        }
        self.put(number).await
    }
}

impl Writer {
    async fn put(&mut self, number: u64) -> Option<Write> {
        let key = self.key(number);
        let value =
            format!("value of {number} {}", "x".repeat((number % 200) as usize)).into_bytes();
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..Default::default()
        };
        let header = if number % 10 == 3 {
            self.client.txn(put_if_absent(put)).await.ok()?.into_inner().header
        } else {
            self.client.put(put).await.ok()?.into_inner().header
        };
        Some(Write::Put { key, value, revision: header.map_or(0, |header| header.revision) })
    }

    async fn delete(&mut self, number: u64) -> Option<Write> {
        let key = self.key(number);
        let delete = pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
        if self.client.delete_range(delete).await.is_err() {
            self.failed_deletions.push(key);
            return None;
        }
        Some(Write::Delete { key })
    }

    fn key(&self, number: u64) -> Vec<u8> {
        format!("{}{number:08}", self.prefix).into_bytes()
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
