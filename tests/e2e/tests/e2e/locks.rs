//! The Lock and Election services: next to etcd, in mixed clusters, under faults, and with many waiters.

mod abandoned;
mod compared;
mod crowd;
mod faults;

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::mvccpb::KeyValue;
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{CampaignRequest, CampaignResponse};
use api::v3lockpb::lock_client::LockClient;
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use bytes::Bytes;
use testkit::{Member, eventually};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use crate::load::runtime;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// Time limit of each step, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(40);

/// The TTL of a lease that outlasts its test, in seconds.
const LONG: i64 = 900;

/// A response, or the code and the text of an error.
type Outcome<T> = Result<T, (Code, String)>;

/// A call in progress. Dropping it resets its stream.
struct Pending<T>(tokio::task::JoinHandle<Outcome<T>>);

/// One connection to a member.
#[derive(Clone)]
struct Client {
    channel: Channel,
    token: Option<String>,
    /// The deadline of each call.
    timeout: Option<Duration>,
}

impl<T: Send + 'static> Pending<T> {
    fn start(call: impl Future<Output = Result<Response<T>, Status>> + Send + 'static) -> Self {
        Self(runtime().spawn(async {
            let result = call.await.map(Response::into_inner);
            result.map_err(|status| (status.code(), status.message().to_owned()))
        }))
    }

    fn has_ended(&self) -> bool {
        self.0.is_finished()
    }

    #[track_caller]
    fn wait(mut self) -> Outcome<T> {
        let ended = runtime().block_on(async { tokio::time::timeout(TIMEOUT, &mut self.0).await });
        ended.expect("the call ends").expect("it does not panic")
    }

    #[track_caller]
    fn ok(self) -> T {
        self.wait().expect("the call succeeds")
    }

    #[track_caller]
    fn error(self) -> (Code, String) {
        self.wait().map(drop).expect_err("the call fails")
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Starts a call: `call!(client, KvClient::range, message)`.
macro_rules! call {
    ($client:expr, $service:ident::$method:ident, $message:expr) => {{
        let request = $client.request($message);
        let mut service = $service::new($client.channel.clone());
        $crate::locks::Pending::start(async move { service.$method(request).await })
    }};
}
use call;

impl Client {
    fn of(member: &Member) -> Self {
        let _inside = runtime().enter();
        let endpoint = Endpoint::from_shared(member.client_url.clone()).expect("a valid URL");
        Self { channel: endpoint.connect_lazy(), token: None, timeout: None }
    }

    fn within(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            let token = token.parse().expect("a token is ASCII");
            request.metadata_mut().insert("token", token);
        }
        if let Some(timeout) = self.timeout {
            request.set_timeout(timeout);
        }
        request
    }

    fn grant(&self, id: i64, ttl: i64) -> Pending<pb::LeaseGrantResponse> {
        let request = pb::LeaseGrantRequest { ttl, id };
        call!(self, LeaseClient::lease_grant, request)
    }

    /// Grants leases that outlast the test.
    fn grant_all(&self, ids: impl IntoIterator<Item = i64>) {
        let ids: Vec<i64> = ids.into_iter().collect();
        for ids in ids.chunks(500) {
            let grants: Vec<_> = ids.iter().map(|id| self.grant(*id, LONG)).collect();
            for grant in grants {
                grant.ok();
            }
        }
    }

    fn revoke(&self, id: i64) -> Pending<pb::LeaseRevokeResponse> {
        call!(self, LeaseClient::lease_revoke, pb::LeaseRevokeRequest { id })
    }

    fn put(&self, key: &str) -> Pending<pb::PutResponse> {
        let request = pb::PutRequest { key: bytes(key), ..Default::default() };
        call!(self, KvClient::put, request)
    }

    fn lock(&self, name: &str, lease: i64) -> Pending<LockResponse> {
        let name = bytes(name);
        call!(self, LockClient::lock, LockRequest { name, lease })
    }

    fn unlock(&self, key: &str) -> Pending<UnlockResponse> {
        call!(self, LockClient::unlock, UnlockRequest { key: bytes(key) })
    }

    fn campaign(&self, name: &str, lease: i64, value: &str) -> Pending<CampaignResponse> {
        let name = bytes(name);
        let value = bytes(value);
        let request = CampaignRequest { name, lease, value };
        call!(self, ElectionClient::campaign, request)
    }

    /// The keys that begin with `prefix`, the oldest first.
    fn keys(&self, prefix: &str) -> Vec<KeyValue> {
        let request = pb::RangeRequest {
            key: [prefix.as_bytes(), b"\0"].concat().into(),
            range_end: [prefix.as_bytes(), b"\xff"].concat().into(),
            ..Default::default()
        };
        let mut kvs = call!(self, KvClient::range, request).ok().kvs;
        kvs.sort_by_key(|kv| kv.create_revision);
        kvs
    }

    /// Waits until this many keys begin with `prefix`.
    fn wait_for_keys(&self, prefix: &str, count: usize) {
        let description = format!("{count} keys under {prefix:?}");
        eventually(&description, TIMEOUT, || match self.keys(prefix).len() {
            found if found == count => Ok(()),
            found => Err(format!("{found} keys")),
        });
    }

    /// Starts a call, and returns when it has added a key to the lock `name`.
    fn queued<T>(&self, name: &str, start: impl FnOnce() -> Pending<T>) -> Pending<T> {
        let prefix = format!("{name}/");
        let before = self.keys(&prefix).len();
        let pending = start();
        self.wait_for_keys(&prefix, before + 1);
        pending
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// An error with the code that etcd's Lock and Election services give to all of theirs.
fn unknown(text: &str) -> (Code, String) {
    (Code::Unknown, text.to_owned())
}
