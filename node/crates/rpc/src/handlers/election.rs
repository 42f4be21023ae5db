//! The Election service (etcd `v3election`).
//!
//! An election is a lock ([`mutex`]) whose keys have values. Its leader is the holder of the lock, and
//! has nothing to do with the leader of raft.

use std::sync::Arc;

use api::Code;
use api::etcdserverpb as pb;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use mvcc::watch::Response;
use server::member::access::Credentials;

use super::kv;
use super::mutex::requests::{self, Prefix};
use super::mutex::watcher::Watcher;
use super::mutex::{self, retry::retry, without_code};
use crate::admission;
use crate::context::{Call, Context};
use crate::memory::LockMemory;
use crate::status::Status;
use crate::stream::{Encode, Responses, Sender};

/// Responses of `Observe` that are queued for the client.
const LEADERS_WAITING: usize = 4;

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
    match response.succeeded {
        true => Ok(ProclaimResponse {
            header: response.header,
        }),
        false => Err(Status::new(Code::Unknown, "election: not leader")),
    }
}

/// `Election.Resign`: deletes a key, if it still has its create revision, and succeeds in any case.
pub(crate) async fn resign(
    context: Arc<Context>,
    credentials: Credentials,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let response = write_as_leader(context, credentials, request.leader, requests::resign).await?;
    Ok(ResignResponse {
        header: response.header,
    })
}

async fn write_as_leader(
    context: Arc<Context>,
    credentials: Credentials,
    leader: Option<LeaderKey>,
    txn: impl FnOnce(LeaderKey) -> pb::TxnRequest,
) -> Result<pb::TxnResponse, Status> {
    let missing = || Status::new(Code::Unknown, "\"leader\" field must be provided");
    let mut leader = leader.ok_or_else(missing)?;
    leader.lease = mutex::lease_or_new(&context, &credentials, leader.lease)
        .await
        .map_err(without_code)?;
    kv::txn(context, credentials, txn(leader))
        .await
        .map_err(without_code)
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
    Ok(LeaderResponse {
        header: oldest.header,
        kv: oldest.kvs.pop(),
    })
}

/// `Election.Observe`: the present leader, each of its values, and each later leader.
pub(crate) async fn observe(
    context: Arc<Context>,
    call: Call,
    request: LeaderRequest,
    encode: Encode<LeaderResponse>,
) -> Result<Responses, Status> {
    let memory = LockMemory::for_call(request.name.len(), || true)?;
    let (sender, responses) = Sender::new(LEADERS_WAITING, encode);
    tokio::spawn(async move {
        let _memory = memory;
        let prefix = Prefix::of(&request.name);
        let mut stopping = context.member.lifecycle.stopping();
        let result = tokio::select! {
            result = send_leaders(&context, &call.credentials, &prefix, &sender) => match result {
                // etcd ends the stream without an error if it cannot read the election.
                Err(status) if is_about_user(&status) => Ok(()),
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
    // The mod revision of the last response. After a compaction, the same leader is read again.
    let mut sent = 0;
    loop {
        let read = || read_leader(context, credentials, prefix);
        let mut leader = Box::pin(retry(context, None, read)).await?;
        let mut revision = leader.header.as_ref().map_or(0, |header| header.revision);
        if leader.kv.is_none() {
            let watcher = Watcher::new(context, &prefix.key, &prefix.end, revision + 1);
            if let Response::Events { events, .. } = watcher.next().await
                && let Some(event) = events.iter().find(|event| !event.change.tombstone)
            {
                revision = event.change.kv.mod_revision;
                leader.header = Some(context.header(revision));
                leader.kv = Some(event.change.kv.clone());
            }
        }
        let Some(kv) = &leader.kv else { continue };
        let watcher = Watcher::new(context, &kv.key, &[], revision + 1);
        if kv.mod_revision != sent && !sender.message(&leader).await {
            return Ok(());
        }
        sent = kv.mod_revision;
        'key: while let Response::Events {
            revision, events, ..
        } = watcher.next().await
        {
            for event in events.iter() {
                if event.change.tombstone {
                    sent = 0;
                    break 'key;
                }
                sent = event.change.kv.mod_revision;
                let proclaimed = LeaderResponse {
                    header: Some(context.header(revision)),
                    kv: Some(event.change.kv.clone()),
                };
                if !sender.message(&proclaimed).await {
                    return Ok(());
                }
            }
        }
    }
}
