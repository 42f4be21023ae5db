//! gRPC calls of a walk, each to one member and with a deadline.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::clients::runtime;

/// Deadline of a promotion, which waits for up to five seconds, and of reads of all keys.
const LONG_TIMEOUT: Duration = Duration::from_secs(7);

/// Deadline of the other membership changes, long enough for an election.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);

/// Deadline of all other calls.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Limit of a response, large enough for all key-value pairs of a walk.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The result of a call.
#[derive(Debug)]
pub(super) enum Outcome<T> {
    Done(T),
    /// The change was not made.
    Refused(String),
    /// The change may have been made, or may still be made.
    Unknown(String),
}

/// A membership call.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Add { url: String, learner: bool },
    Promote(u64),
    Remove(u64),
    Update { id: u64, url: String },
}

/// Sends a membership change to `endpoint`. Returns the members after it.
pub(super) async fn change(endpoint: &str, change: Change) -> Outcome<Vec<pb::Member>> {
    let mut client = ClusterClient::new(channel(endpoint, LONG_TIMEOUT));
    let response = match change {
        Change::Add { url, learner } => {
            let add = pb::MemberAddRequest { peer_urls: vec![url], is_learner: learner };
            let response = client.member_add(within(CHANGE_TIMEOUT, add)).await;
            response.map(|response| response.into_inner().members)
        }
        Change::Promote(id) => {
            let promote = within(LONG_TIMEOUT, pb::MemberPromoteRequest { id });
            let response = client.member_promote(promote).await;
            response.map(|response| response.into_inner().members)
        }
        Change::Remove(id) => {
            let remove = within(CHANGE_TIMEOUT, pb::MemberRemoveRequest { id });
            let response = client.member_remove(remove).await;
            response.map(|response| response.into_inner().members)
        }
        Change::Update { id, url } => {
            let update = pb::MemberUpdateRequest { id, peer_urls: vec![url] };
            let response = client.member_update(within(CHANGE_TIMEOUT, update)).await;
            response.map(|response| response.into_inner().members)
        }
    };
    outcome(response)
}

fn outcome<T>(response: Result<T, Status>) -> Outcome<T> {
    match response {
        Ok(response) => Outcome::Done(response),
        Err(status) => {
            let text = format!("{:?}: {}", status.code(), status.message());
            let decided = matches!(
                status.code(),
                Code::FailedPrecondition | Code::NotFound | Code::InvalidArgument
            );
            // etcd returns this error with the code Unavailable, which otherwise means that the
            // result is unknown.
            if decided || status.message() == "etcdserver: unhealthy cluster" {
                Outcome::Refused(text)
            } else {
                Outcome::Unknown(text)
            }
        }
    }
}

/// The member list of `endpoint`, or with `linearizable` that of the leader.
pub(super) fn members(endpoint: &str, linearizable: bool) -> Result<Vec<pb::Member>, Status> {
    let list = within(READ_TIMEOUT, pb::MemberListRequest { linearizable });
    let response = runtime()
        .block_on(ClusterClient::new(channel(endpoint, READ_TIMEOUT)).member_list(list))?;
    Ok(response.into_inner().members)
}

/// Writes a key over a new connection. Returns the revision.
pub(super) async fn put(endpoint: &str, key: String, value: String) -> Result<i64, Status> {
    put_over(&channel(endpoint, READ_TIMEOUT), key, value).await
}

/// Writes a key over an existing connection. Returns the revision.
pub(super) async fn put_over(channel: &Channel, key: String, value: String) -> Result<i64, Status> {
    let put = pb::PutRequest {
        key: key.into_bytes().into(),
        value: value.into_bytes().into(),
        ..Default::default()
    };
    let response = KvClient::new(channel.clone()).put(within(READ_TIMEOUT, put)).await?;
    Ok(revision(response.into_inner().header.as_ref()))
}

/// Reads all key-value pairs with this prefix, and the revision of the read.
pub(super) fn pairs(
    endpoint: &str,
    prefix: &str,
    serializable: bool,
) -> Result<(i64, Vec<(String, String)>), Status> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("a prefix is not empty") += 1;
    let range = pb::RangeRequest {
        key: prefix.as_bytes().to_vec().into(),
        range_end: end.into(),
        serializable,
        ..Default::default()
    };
    let mut client = KvClient::new(channel(endpoint, LONG_TIMEOUT));
    client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
    let response = runtime().block_on(client.range(within(LONG_TIMEOUT, range)))?.into_inner();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs = response.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value)));
    Ok((revision(response.header.as_ref()), pairs.collect()))
}

/// The hash of all keys at a revision.
pub(super) fn hash(endpoint: &str, revision: i64) -> Result<u32, Status> {
    let mut client = MaintenanceClient::new(channel(endpoint, LONG_TIMEOUT));
    let request = within(LONG_TIMEOUT, pb::HashKvRequest { revision });
    let response = runtime().block_on(client.hash_kv(request))?;
    Ok(response.into_inner().hash)
}

/// Number of active alarms.
pub(super) fn alarms(endpoint: &str) -> Result<usize, Status> {
    let mut client = MaintenanceClient::new(channel(endpoint, READ_TIMEOUT));
    let response =
        runtime().block_on(client.alarm(within(READ_TIMEOUT, pb::AlarmRequest::default())))?;
    Ok(response.into_inner().alarms.len())
}

/// Transfers the leadership from `endpoint`, which must be the leader, to `target`.
pub(super) fn move_leader(endpoint: &str, target: u64) -> Outcome<()> {
    let mut client = MaintenanceClient::new(channel(endpoint, READ_TIMEOUT));
    let request = within(READ_TIMEOUT, pb::MoveLeaderRequest { target_id: target });
    outcome(runtime().block_on(client.move_leader(request)).map(|_| ()))
}

/// Whether the member at `endpoint` is the leader, according to itself.
pub(super) fn is_leader(endpoint: &str) -> bool {
    let mut client = MaintenanceClient::new(channel(endpoint, READ_TIMEOUT));
    let response =
        runtime().block_on(client.status(within(READ_TIMEOUT, pb::StatusRequest::default())));
    response.is_ok_and(|response| {
        let status = response.into_inner();
        status.leader != 0 && Some(status.leader) == status.header.map(|header| header.member_id)
    })
}

/// A channel to one member, for calls that take at most `timeout`.
pub(super) fn channel(endpoint: &str, timeout: Duration) -> Channel {
    let _inside = runtime().enter();
    Endpoint::from_shared(format!("http://{endpoint}"))
        .expect("the endpoint is valid")
        .connect_timeout(Duration::from_secs(1))
        .timeout(timeout + Duration::from_secs(1))
        .connect_lazy()
}

fn within<T>(timeout: Duration, request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.set_timeout(timeout);
    request
}

fn revision(header: Option<&pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
