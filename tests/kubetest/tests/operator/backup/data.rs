//! A blocking client that writes and reads the data of these tests.

use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use testkit::Rng;
use tokio::runtime::Runtime;
use tonic::transport::Channel;

pub(crate) struct Data {
    client: KvClient<Channel>,
    leases: LeaseClient<Channel>,
    runtime: Runtime,
}

impl Data {
    /// Connects to `host:port`.
    pub(crate) fn of(endpoint: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("the runtime can be created");
        let channel = Channel::from_shared(format!("http://{endpoint}")).expect("a URL");
        let channel = runtime.block_on(channel.connect()).expect("the member runs");
        let leases = LeaseClient::new(channel.clone());
        let client = KvClient::new(channel).max_decoding_message_size(usize::MAX);
        Self { client, leases, runtime }
    }

    /// Runs one transaction, and returns the revision.
    pub(super) fn write(&self, requests: impl IntoIterator<Item = Request>) -> i64 {
        let operations = requests.into_iter().map(|request| RequestOp { request: Some(request) });
        let txn = TxnRequest { success: operations.collect(), ..TxnRequest::default() };
        let response = self.runtime.block_on(self.client.clone().txn(txn));
        response.expect("the write succeeds").into_inner().header.expect("a header").revision
    }

    pub(crate) fn put(&self, key: &str, value: &str) -> i64 {
        self.write([put(key, value.to_owned(), 0)])
    }

    pub(super) fn grant(&self, id: i64, ttl: i64) {
        let request = LeaseGrantRequest { id, ttl };
        let response = self.runtime.block_on(self.leases.clone().lease_grant(request));
        response.expect("the lease is granted");
    }

    pub(super) fn granted_ttl(&self, id: i64) -> i64 {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = self.runtime.block_on(self.leases.clone().lease_time_to_live(request));
        response.expect("the read succeeds").into_inner().granted_ttl
    }

    /// Writes values of 8000 bytes. Half of each value cannot be compressed.
    pub(crate) fn fill(&self, megabytes: usize) {
        let mut rng = Rng::new(1);
        for batch in 0..megabytes {
            self.write((0..125).map(|number| {
                let random: Vec<u8> =
                    (0..500).flat_map(|_| rng.below(u64::MAX).to_le_bytes()).collect();
                put(&format!("/fill/{batch}/{number}"), random.repeat(2), 0)
            }));
        }
    }

    /// All keys with their values, revisions, versions and leases, read in pages.
    pub(crate) fn all(&self) -> impl Iterator<Item = KeyValue> {
        let mut request = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            limit: 1000,
            ..RangeRequest::default()
        };
        let next_page = move || {
            let response = self.runtime.block_on(self.client.clone().range(request.clone()));
            let page = response.expect("the read succeeds").into_inner().kvs;
            request.key = [&page.last()?.key[..], b"\0"].concat().into();
            Some(page)
        };
        std::iter::from_fn(next_page).flatten()
    }
}

pub(super) fn put(key: &str, value: impl Into<Bytes>, lease: i64) -> Request {
    Request::RequestPut(PutRequest {
        key: key.to_owned().into(),
        value: value.into(),
        lease,
        ..PutRequest::default()
    })
}
