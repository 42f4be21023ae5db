//! The Election service (etcd `v3election`).
//!
//! An election is a lock ([`mutex`]) whose keys have values. Its leader is the holder of the lock, and
//! has nothing to do with the leader of raft.

use std::sync::Arc;
use std::time::Duration;

use api::Code;
use api::etcdserverpb as pb;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use bytes::Bytes;
use mvcc::watch::Response;
use prost::Message as _;
use server::member::access::Credentials;

use super::kv;
use super::mutex::requests::{self, Prefix};
use super::mutex::watcher::Watcher;
use super::mutex::{self, retry::retry, without_code};
use super::reader::Reader;
use crate::call::admission;
use crate::call::audited;
use crate::call::context::{CallInfo, Context};
use crate::call::handled::Deleting;
use crate::call::stream::{Encode, Responses, Room, Sender};
use crate::limits::memory::LockMemory;
use crate::status::Status;

/// Responses of `Observe` that are queued for the client.
const LEADERS_WAITING: usize = 4;

/// `Observe` keeps the events of a leader for this long while it cannot send. Then it leaves their
/// memory to others, and reads them again later.
const EVENTS_WAITING_TIME_MAX: Duration = Duration::from_millis(250);

/// Why [`send_values`] has returned.
enum Followed {
    /// The key was deleted.
    Resigned,
    /// Its history is compacted, the user has lost the permission, or the client has ended the stream.
    Lost,
}

/// `Election.Campaign`: returns when the lease leads.
pub(crate) async fn campaign(
    context: Arc<Context>,
    credentials: Credentials,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease, value } = request;
    let acquired = mutex::acquire(context, credentials, &name, lease, Some(value))
        .await
        .map_err(without_code)?;
    Ok(CampaignResponse {
        header: acquired.header,
        leader: Some(LeaderKey {
            name,
            key: acquired.key,
            rev: acquired.created,
            lease: acquired.lease,
        }),
    })
}

/// `Election.Proclaim`: replaces the value of a key, if it still has its create revision.
pub(crate) async fn proclaim(
    context: Arc<Context>,
    credentials: Credentials,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let txn = |mut leader: LeaderKey| {
        // A missing key has the create revision 0, so the transaction would create it. No key has -1.
        if leader.rev == 0 {
            leader.rev = -1;
        }
        requests::proclaim(leader, request.value)
    };
    let response = write_as_leader(context, credentials, request.leader, txn).await?;
    if response.succeeded {
        Ok(ProclaimResponse { header: response.header })
    } else {
        Err(Status::new(Code::Unknown, "election: not leader"))
    }
}

/// `Election.Resign`: deletes a key, if it still has its create revision, and succeeds in any case.
pub(crate) async fn resign(
    context: Arc<Context>,
    credentials: Credentials,
    request: ResignRequest,
) -> Result<Deleting<ResignResponse>, Status> {
    let response = write_as_leader(context, credentials, request.leader, requests::resign).await?;
    let deleted = response.succeeded.into();
    Ok(Deleting { response: ResignResponse { header: response.header }, deleted })
}

async fn write_as_leader(
    context: Arc<Context>,
    credentials: Credentials,
    leader: Option<LeaderKey>,
    txn: impl FnOnce(LeaderKey) -> pb::TxnRequest,
) -> Result<pb::TxnResponse, Status> {
    let missing = || Status::new(Code::Unknown, "\"leader\" field must be provided");
    let mut leader = leader.ok_or_else(missing)?;
    leader.lease =
        mutex::lease_or_new(&context, &credentials, leader.lease).await.map_err(without_code)?;
    kv::txn(context, credentials, txn(leader)).await.map_err(without_code)
}

/// `Election.Leader`
pub(crate) async fn leader(
    context: Arc<Context>,
    credentials: Credentials,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let response = read_leader(&context, &credentials, &Prefix::of(&request.name))
        .await
        .map_err(without_code)?;
    match response.kv {
        Some(_) => Ok(response),
        None => Err(Status::new(Code::Unknown, "election: no leader")),
    }
}

async fn read_leader(
    context: &Arc<Context>,
    credentials: &Credentials,
    prefix: &Prefix,
) -> Result<LeaderResponse, Status> {
    let mut oldest =
        kv::decoded_range(context.clone(), credentials.clone(), prefix.oldest()).await?;
    Ok(LeaderResponse { header: oldest.header, kv: oldest.kvs.pop() })
}

/// `Election.Observe`: the present leader, each of its values, and each later leader.
pub(crate) async fn observe(
    context: Arc<Context>,
    call: CallInfo,
    request: LeaderRequest,
    encode: Encode<LeaderResponse>,
) -> Result<Responses, Status> {
    let memory = LockMemory::for_call(&context.shared.memory.locks, request.name.len(), || true)?;
    let (sender, responses) = Sender::new(&context.shared.memory, LEADERS_WAITING, encode);
    // A copy, so that the stream does not keep its request.
    let prefix = Prefix::of(&request.name);
    tokio::spawn(async move {
        let _memory = memory;
        let mut stopping = context.member.lifecycle.stopping();
        let result = tokio::select! {
            result = send_leaders(&context, &call.credentials, &prefix, &sender) => match result {
                // etcd ends the stream without an error if it cannot read the election.
                Err(status) if is_about_user(&status) => {
                    let name = &prefix.key[..prefix.key.len() - 1];
                    let subject = || audit::subjects::election(name);
                    audited::stream_failed(&context, &call, "Observe", subject, &status);
                    Ok(())
                }
                result => result,
            },
            status = admission::leader_lost(&context), if call.require_leader => Err(status),
            () = sender.closed() => return,
            _ = stopping.wait_for(Option::is_some) => Err(api::Error::Stopped.into()),
        };
        sender.end(result).await;
    });
    Ok(responses)
}

fn is_about_user(status: &Status) -> bool {
    use api::Error::{AuthOldRevision, InvalidAuthToken, PermissionDenied, UserEmpty};
    matches!(
        api::Error::from_text(&status.message),
        PermissionDenied | UserEmpty | InvalidAuthToken | AuthOldRevision
    )
}

/// Reads the leader and follows its key, until the client has ended the stream.
async fn send_leaders(
    context: &Arc<Context>,
    credentials: &Credentials,
    prefix: &Prefix,
    sender: &Sender<LeaderResponse>,
) -> Result<(), Status> {
    let reader = Reader::new(context.clone(), credentials.clone());
    // The mod revision of the last response. After a compaction, the same leader is read again.
    let mut sent = 0;
    let mut awaited: Option<Room<'_>> = None;
    loop {
        let read = || read_leader(context, credentials, prefix);
        let mut leader = Box::pin(retry(context, None, read)).await?;
        let mut revision = leader.header.as_ref().map_or(0, |header| header.revision);
        if leader.kv.is_none() {
            awaited = None;
            let watcher =
                Watcher::new(context, Some(&reader), &prefix.key, &prefix.end, revision + 1);
            if let Response::Events { events, .. } = watcher.next().await
                && let Some(event) = events.iter().find(|event| !event.change.tombstone)
            {
                revision = event.change.kv.mod_revision;
                leader.header = Some(context.header(revision));
                leader.kv = Some(event.change.kv.clone());
            }
        }
        let Some(kv) = &leader.kv else { continue };
        let key = Bytes::copy_from_slice(&kv.key);
        let room = awaited.take();
        if kv.mod_revision != sent {
            let bytes = leader.encoded_len();
            let room = room.filter(|room| room.fits(bytes));
            let Some(room) = room.or_else(|| sender.try_room(bytes)) else {
                // A stream that waits holds no value.
                drop(leader);
                awaited = sender.room(bytes).await;
                if awaited.is_none() {
                    return Ok(());
                }
                continue;
            };
            sender.send(room, &leader);
            sent = kv.mod_revision;
        } else {
            drop(room);
        }
        drop(leader);
        let followed =
            Box::pin(send_values(context, &reader, &key, revision + 1, &mut sent, sender));
        if let Followed::Resigned = followed.await {
            sent = 0;
        }
    }
}

/// Sends each value of a leader's key from `start` on. `sent` is the mod revision of the last one.
async fn send_values(
    context: &Context,
    reader: &Arc<Reader>,
    key: &[u8],
    mut start: i64,
    sent: &mut i64,
    sender: &Sender<LeaderResponse>,
) -> Followed {
    let mut awaited: Option<Room<'_>> = None;
    loop {
        let watcher = Watcher::new(context, Some(reader), key, &[], start);
        let bytes = 'stalled: loop {
            let Response::Events { events, .. } = watcher.next().await else {
                return Followed::Lost;
            };
            let deadline = tokio::time::Instant::now() + EVENTS_WAITING_TIME_MAX;
            for event in events.iter() {
                if event.change.tombstone {
                    return Followed::Resigned;
                }
                // Not the revision of the batch, whose later values the client does not have yet.
                start = event.change.kv.mod_revision;
                let proclaimed = LeaderResponse {
                    header: Some(context.header(start)),
                    kv: Some(event.change.kv.clone()),
                };
                let bytes = proclaimed.encoded_len();
                let mut room = awaited.take();
                if room.is_none() {
                    let waiting = tokio::time::timeout_at(deadline, sender.room(bytes));
                    room = waiting.await.ok().flatten();
                }
                let Some(room) = room else {
                    break 'stalled bytes;
                };
                sender.send(room, &proclaimed);
                *sent = start;
            }
        };
        drop(watcher);
        awaited = sender.room(bytes).await;
        if awaited.is_none() {
            return Followed::Lost;
        }
    }
}
