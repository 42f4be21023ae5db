//! The Lock service (etcd `v3lock`). [`mutex`] describes how a lock works.

use std::sync::Arc;

use api::etcdserverpb as pb;
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use server::member::access::Credentials;

use super::kv;
use super::mutex::{self, without_code};
use crate::call::context::Context;
use crate::call::handled::Deleting;
use crate::call::relay::Relay;
use crate::status::Status;

/// How a call for a lock or an election is relayed. Without a lease, each repetition would grant one,
/// and wait behind the key of the last.
pub(crate) fn relay(lease: i64) -> Relay {
    if lease == 0 { Relay::Once } else { Relay::Lock }
}

/// `Lock.Lock`: returns when the lease holds the lock.
pub(crate) async fn lock(
    context: Arc<Context>,
    credentials: Credentials,
    request: LockRequest,
) -> Result<LockResponse, Status> {
    let acquired = mutex::acquire(context, credentials, &request.name, request.lease, None)
        .await
        .map_err(without_code)?;
    Ok(LockResponse { header: acquired.header, key: acquired.key })
}

/// `Lock.Unlock`. As in etcd, it deletes any key, and succeeds if there is none.
pub(crate) async fn unlock(
    context: Arc<Context>,
    credentials: Credentials,
    request: UnlockRequest,
) -> Result<Deleting<UnlockResponse>, Status> {
    let delete = pb::DeleteRangeRequest { key: request.key, ..Default::default() };
    let deleted = kv::delete_range(context, credentials, delete).await.map_err(without_code)?;
    Ok(Deleting { response: UnlockResponse { header: deleted.header }, deleted: deleted.deleted })
}
