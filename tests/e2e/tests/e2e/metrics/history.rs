//! The history after which metrics are compared: calls of every kind to one member, always in the
//! same order.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use pb::alarm_request::AlarmAction;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use crate::api::wire::http1;

/// Time limit of a response, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A learner that is added, never started, and removed.
const LEARNER_URL: &str = "http://127.0.0.1:3";

/// The result of a history.
pub(super) struct History {
    /// The ID of the learner, which differs in every run.
    pub learner: u64,
    /// Streams that stay open while the metrics are read.
    _open: (Watch, Streaming<pb::LeaseKeepAliveResponse>),
}

/// A watch stream. The client's half of the stream ends when `requests` is dropped, and the call
/// when `responses` is dropped.
struct Watch {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watch {
    async fn open(channel: &Channel, key: &str, start_revision: i64) -> Self {
        let (requests, sent) = mpsc::unbounded_channel();
        requests.send(create(key, start_revision)).expect("the channel is open");
        let mut client = WatchClient::new(channel.clone());
        let responses = client.watch(UnboundedReceiverStream::new(sent)).await;
        let mut watch =
            Self { requests, responses: responses.expect("the stream opens").into_inner() };
        assert!(watch.next().await.created);
        watch
    }

    fn send(&self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.requests.send(request).expect("the stream is open");
    }

    async fn next(&mut self) -> pb::WatchResponse {
        tokio::time::timeout(TIMEOUT, self.responses.message())
            .await
            .expect("a response arrives in time")
            .expect("the stream has no error")
            .expect("the stream does not end")
    }

    /// Reads until this many events have arrived.
    async fn events(&mut self, count: usize) {
        let mut seen = 0;
        while seen < count {
            seen += self.next().await.events.len();
        }
        assert_eq!(seen, count);
    }
}

fn create(key: &str, start_revision: i64) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.to_owned().into(),
            range_end: "z".into(),
            start_revision,
            ..Default::default()
        })),
    }
}

/// Runs the history at a member that has just been started.
pub(super) async fn run(endpoint: &str) -> History {
    let channel = Endpoint::from_shared(format!("http://{endpoint}"))
        .expect("the endpoint is valid")
        .connect()
        .await
        .expect("the member accepts connections");
    lease_that_expires(&channel).await;
    keys(&channel).await;
    transactions(&channel).await;
    let renewals = leases(&channel).await;
    let watch = watches(&channel).await;
    maintenance(&channel).await;
    let learner = learner(&channel).await;
    health(endpoint);
    alarms(&channel, endpoint).await;
    History { learner, _open: (watch, renewals) }
}

fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Status>, code: Code) {
    let status = result.expect_err("the request is rejected");
    assert_eq!(status.code(), code, "{status}");
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

fn range(key: &str, range_end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    }
}

fn delete(key: &str, range_end: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    }
}

/// Grants a lease that expires before the metrics are read. It has no keys, so that the time of its
/// expiry does not affect other metrics.
async fn lease_that_expires(channel: &Channel) {
    let mut lease = LeaseClient::new(channel.clone());
    let request = pb::LeaseGrantRequest { id: 1, ttl: 1 };
    lease.lease_grant(request).await.expect("the lease is granted");
}

async fn keys(channel: &Channel) {
    let mut kv = KvClient::new(channel.clone());
    for number in 0..5 {
        let put = put(&format!("k{number}"), &"v".repeat(100 * number));
        kv.put(put).await.expect("the put succeeds");
    }
    let again = pb::PutRequest { prev_kv: true, ..put("k0", "again") };
    kv.put(again).await.expect("the put returns the previous value");
    let kept = pb::PutRequest { ignore_value: true, ..put("k0", "") };
    kv.put(kept).await.expect("the put with ignore_value succeeds");
    assert_rejected(kv.put(put("", "value")).await, Code::InvalidArgument);
    let leased = pb::PutRequest { lease: 12345, ..put("k0", "value") };
    assert_rejected(kv.put(leased).await, Code::NotFound);

    for serializable in [false, true, true] {
        let range = pb::RangeRequest { serializable, ..range("k", "l") };
        kv.range(range).await.expect("the range succeeds");
    }
    let future = pb::RangeRequest { revision: 1000, ..range("k0", "") };
    assert_rejected(kv.range(future).await, Code::OutOfRange);
    assert_rejected(kv.range(range("", "")).await, Code::InvalidArgument);

    kv.delete_range(delete("k1", "")).await.expect("the deletion succeeds");
    kv.delete_range(delete("absent", "")).await.expect("the deletion of a missing key succeeds");
    let previous = pb::DeleteRangeRequest { prev_kv: true, ..delete("k3", "k5") };
    kv.delete_range(previous).await.expect("the deletion returns the previous values");
}

async fn transactions(channel: &Channel) {
    let mut kv = KvClient::new(channel.clone());
    let op = |request| pb::RequestOp { request: Some(request) };
    let txn = |success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>| pb::TxnRequest {
        compare: vec![pb::Compare {
            result: CompareResult::Greater as i32,
            target: CompareTarget::Version as i32,
            key: "k0".into(),
            target_union: Some(TargetUnion::Version(0)),
            ..Default::default()
        }],
        success,
        failure,
    };
    let writes = || Request::RequestPut(put("t0", "value"));
    let reads =
        |serializable| Request::RequestRange(pb::RangeRequest { serializable, ..range("k", "l") });
    let deletes = Request::RequestDeleteRange(delete("t1", ""));
    let inner = txn(vec![op(writes()), op(reads(false))], vec![]);
    for txn in [
        txn(vec![op(writes())], vec![]),
        txn(vec![op(writes()), op(reads(false)), op(deletes)], vec![]),
        txn(vec![op(Request::RequestTxn(inner))], vec![op(writes())]),
        txn(vec![op(reads(false))], vec![]),
        txn(vec![op(reads(false)), op(reads(false))], vec![]),
        txn(vec![op(reads(true))], vec![]),
        txn(vec![], vec![op(writes())]),
    ] {
        kv.txn(txn).await.expect("the transaction succeeds");
    }
    let twice = txn(vec![op(writes()), op(writes())], vec![]);
    assert_rejected(kv.txn(twice).await, Code::InvalidArgument);
}

async fn leases(channel: &Channel) -> Streaming<pb::LeaseKeepAliveResponse> {
    let mut kv = KvClient::new(channel.clone());
    let mut lease = LeaseClient::new(channel.clone());
    for (id, ttl) in [(2, 100), (3, 600), (4, 600)] {
        let request = pb::LeaseGrantRequest { id, ttl };
        lease.lease_grant(request).await.expect("the lease is granted");
    }
    let same = pb::LeaseGrantRequest { id: 2, ttl: 100 };
    assert_rejected(lease.lease_grant(same).await, Code::FailedPrecondition);
    for key in ["l0", "l1"] {
        let leased = pb::PutRequest { lease: 3, ..put(key, "value") };
        kv.put(leased).await.expect("the put with a lease succeeds");
    }
    for id in [3, 4] {
        let revoke = pb::LeaseRevokeRequest { id };
        lease.lease_revoke(revoke).await.expect("the lease is revoked");
    }
    let revoke = pb::LeaseRevokeRequest { id: 3 };
    assert_rejected(lease.lease_revoke(revoke).await, Code::NotFound);
    let query = pb::LeaseTimeToLiveRequest { id: 2, keys: true };
    lease.lease_time_to_live(query).await.expect("the time to live is returned");
    lease.lease_leases(pb::LeaseLeasesRequest {}).await.expect("the leases are listed");
    // Two renewals of a lease, and one of a lease that does not exist.
    let renewals = [2, 2, 3].map(|id| pb::LeaseKeepAliveRequest { id });
    let more = tokio_stream::StreamExt::chain(
        tokio_stream::iter(renewals),
        tokio_stream::pending::<pb::LeaseKeepAliveRequest>(),
    );
    let responses = lease.lease_keep_alive(more).await;
    let mut responses = responses.expect("the stream opens").into_inner();
    for ttl in [100, 100, 0] {
        let renewed = responses
            .message()
            .await
            .expect("the stream has no error")
            .expect("the stream does not end");
        assert_eq!(renewed.ttl, ttl);
    }
    responses
}

/// Opens a watch that stays open, and others that end: by a cancel request, by a reset of the
/// stream, and after the client has closed its half of the stream.
async fn watches(channel: &Channel) -> Watch {
    let mut kv = KvClient::new(channel.clone());
    let mut open = Watch::open(channel, "w", 0).await;
    for number in 0..3 {
        let put = put(&format!("w{number}"), "value");
        kv.put(put).await.expect("the put succeeds");
    }
    open.events(3).await;
    let cancelled = Watch::open(channel, "w", 0).await;
    drop(cancelled);
    // A watch from an older revision: its events are read from the database.
    let first = kv.range(range("w0", "")).await.expect("the range succeeds");
    let first = first.into_inner().kvs[0].mod_revision;
    let mut past = Watch::open(channel, "w", first).await;
    past.events(3).await;
    past.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 }));
    assert!(past.next().await.canceled);
    drop(past.requests);
    drop(past.responses);
    open
}

async fn maintenance(channel: &Channel) {
    let mut kv = KvClient::new(channel.clone());
    let mut maintenance =
        MaintenanceClient::new(channel.clone()).max_decoding_message_size(1 << 30);
    let revision = kv.range(range("k0", "")).await.expect("the range succeeds");
    let revision = revision.into_inner().header.expect("the response has a header").revision - 2;
    let compact = pb::CompactionRequest { revision, physical: true };
    kv.compact(compact).await.expect("the compaction succeeds");
    assert_rejected(kv.compact(compact).await, Code::OutOfRange);
    let compacted = pb::RangeRequest { revision: revision - 1, ..range("k0", "") };
    assert_rejected(kv.range(compacted).await, Code::OutOfRange);
    maintenance.defragment(pb::DefragmentRequest {}).await.expect("the defragmentation succeeds");
    maintenance.hash(pb::HashRequest {}).await.expect("the hash is returned");
    maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.expect("the hash is returned");
    maintenance.status(pb::StatusRequest {}).await.expect("the status is returned");
    let snapshot = maintenance.snapshot(pb::SnapshotRequest {}).await;
    let mut snapshot = snapshot.expect("the snapshot starts").into_inner();
    while snapshot.message().await.expect("the stream has no error").is_some() {}
    let target = pb::MoveLeaderRequest { target_id: 1 };
    let moved = maintenance.move_leader(target).await;
    assert_rejected(moved, Code::FailedPrecondition);
}

async fn learner(channel: &Channel) -> u64 {
    let mut cluster = ClusterClient::new(channel.clone());
    let add = pb::MemberAddRequest { peer_urls: vec![LEARNER_URL.to_owned()], is_learner: true };
    let added = cluster.member_add(add).await.expect("the learner is added");
    let id = added.into_inner().member.expect("the response has the member").id;
    let promote = pb::MemberPromoteRequest { id };
    let promoted = cluster.member_promote(promote).await;
    assert_rejected(promoted, Code::FailedPrecondition);
    let remove = pb::MemberRemoveRequest { id };
    cluster.member_remove(remove).await.expect("the member is removed");
    cluster
        .member_list(pb::MemberListRequest { linearizable: true })
        .await
        .expect("the members are listed");
    id
}

fn health(endpoint: &str) {
    for path in ["/health", "/health", "/livez", "/readyz"] {
        let response = http1(endpoint, "GET", path);
        assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
    }
}

/// Raises and clears an alarm, then raises one that stays.
async fn alarms(channel: &Channel, endpoint: &str) {
    let mut kv = KvClient::new(channel.clone());
    let mut maintenance = MaintenanceClient::new(channel.clone());
    for action in
        [AlarmAction::Activate, AlarmAction::Deactivate, AlarmAction::Activate, AlarmAction::Get]
    {
        let alarm = pb::AlarmRequest {
            action: action as i32,
            member_id: 7,
            alarm: pb::AlarmType::Nospace as i32,
        };
        maintenance.alarm(alarm).await.expect("the alarm request succeeds");
    }
    assert_rejected(kv.put(put("k0", "value")).await, Code::ResourceExhausted);
    for path in ["/health", "/livez"] {
        http1(endpoint, "GET", path);
    }
}
