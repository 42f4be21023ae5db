//! The Maintenance and Health services (etcd `v3rpc/maintenance.go`, `v3rpc/health.go`).

use std::sync::Arc;

use api::etcdserverpb as pb;
use api::health::HealthCheckResponse;
use api::health::health_check_response::ServingStatus;
use bytes::Bytes;
use server::config::ANNOUNCED_VERSION;
use server::loops::snapshots::Pinned;
use server::member::access::Credentials;
use sha2::{Digest as _, Sha256};

use crate::call::context::{ChangeOptions, Context};
use crate::call::rules::{Basis, Needs};
use crate::call::stream::{Encode, Responses, Sender};
use crate::call::{relay, withdrawal};
use crate::status::Status;

/// Bytes of the file in one message of a snapshot (etcd `snapshotSendBufferSize`); `etcdutl
/// snapshot restore` expects a multiple of 512.
const SNAPSHOT_CHUNK_BYTES: usize = 32 * 1024;

/// Bytes that are read at a time: eight messages, which takes much less than a millisecond.
const SNAPSHOT_READ_BYTES: usize = 8 * SNAPSHOT_CHUNK_BYTES;

/// Messages that are queued for the client; the file is read only as fast as the client reads.
const SNAPSHOT_CHUNKS_WAITING: usize = 16;

/// Checked before [`snapshot`] runs, which checks the role again before each part.
pub(crate) const SNAPSHOT_NEEDS: Needs = Needs::Root(Basis::Own);

/// `Maintenance.Status`
pub(crate) async fn status(
    context: Arc<Context>,
    _: Credentials,
    _: pb::StatusRequest,
    options: ChangeOptions,
) -> Result<pb::StatusResponse, Status> {
    let member = &context.member;
    let own_errors = member.own_errors(options.tests_disks).await;
    let state = member.state.get();
    let cluster = state.cluster.get();
    let leader = member.progress.leader();
    let mut errors = Vec::new();
    if leader == 0 {
        errors.push(api::Error::NoLeader.to_string());
    }
    errors.extend(state.alarms.get(0).iter().map(alarm_text));
    if options.wants_findings {
        errors.extend(own_errors.iter().map(ToString::to_string));
    }
    Ok(pb::StatusResponse {
        header: Some(context.header(state.mvcc.revision())),
        version: ANNOUNCED_VERSION.to_owned(),
        leader,
        raft_index: member.progress.committed(),
        raft_applied_index: member.progress.applied(),
        raft_term: member.progress.term(),
        db_size: state.backend.size_bytes() as i64,
        db_size_in_use: state.backend.size_in_use_bytes() as i64,
        is_learner: member.state.get().is_learner(),
        db_size_quota: member.quota_bytes(),
        storage_version: member.storage_version()?,
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: cluster.downgrade().enabled,
            target_version: cluster.downgrade().target_version.clone(),
        }),
        errors,
    })
}

/// Formats an alarm like Go.
fn alarm_text(alarm: &pb::AlarmMember) -> String {
    format!("memberID:{} alarm:{}", alarm.member_id, alarm.alarm().as_str_name())
}

/// `Maintenance.Alarm`
pub(crate) async fn alarm(
    context: Arc<Context>,
    _: Credentials,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    // etcd 3.7.3 writes an unknown action into the log and then panics because of the missing
    // response.
    if pb::alarm_request::AlarmAction::try_from(request.action).is_err() {
        return Err(api::Error::UnknownMethod.into());
    }
    let raft = pb::InternalRaftRequest { alarm: Some(request), ..Default::default() };
    match context.member.propose(&context.raft_client, raft).await? {
        apply::Response::Alarm(mut response) => {
            response.header = Some(context.header(context.member.state.get().mvcc.revision()));
            Ok(response)
        }
        other => Err(Status::new(api::Code::Internal, format!("alarm was answered by {other:?}"))),
    }
}

/// `Maintenance.Defragment`
pub(crate) async fn defragment(
    context: Arc<Context>,
    _: Credentials,
    _: pb::DefragmentRequest,
) -> Result<pb::DefragmentResponse, Status> {
    tracing::info!("starting defragment");
    context.member.defragment().await?;
    tracing::info!("finished defragment");
    Ok(pb::DefragmentResponse::default())
}

/// `Maintenance.Hash`: the hash of this member's whole database, which differs between members.
pub(crate) async fn hash(
    context: Arc<Context>,
    _: Credentials,
    _: pb::HashRequest,
) -> Result<pb::HashResponse, Status> {
    let (hash, revision) = context.member.hash().await?;
    Ok(pb::HashResponse { header: Some(context.header(revision)), hash })
}

/// `Maintenance.HashKV`
pub(crate) async fn hash_kv(
    context: Arc<Context>,
    _: Credentials,
    request: pb::HashKvRequest,
) -> Result<pb::HashKvResponse, Status> {
    // As in a range, a negative revision means the current one. Its hash would cover no key, and be
    // equal on all members.
    let (hash, revision) = context.member.hash_kv(request.revision.max(0)).await?;
    Ok(pb::HashKvResponse {
        header: Some(context.header(revision)),
        hash: hash.hash,
        compact_revision: hash.compact_revision,
        hash_revision: hash.revision,
    })
}

/// `Maintenance.MoveLeader`, only on the leader.
pub(crate) async fn move_leader(
    context: Arc<Context>,
    _: Credentials,
    request: pb::MoveLeaderRequest,
) -> Result<pb::MoveLeaderResponse, Status> {
    context.member.move_leader(request.target_id).await?;
    Ok(pb::MoveLeaderResponse::default())
}

/// `Maintenance.Downgrade`
pub(crate) async fn downgrade(
    context: Arc<Context>,
    _: Credentials,
    request: pb::DowngradeRequest,
) -> Result<pb::DowngradeResponse, Status> {
    use pb::downgrade_request::DowngradeAction;
    let member = &context.member;
    let raft_client = &context.raft_client;
    let version = match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => {
            member.downgrade_validate(raft_client, &request.version).await?
        }
        Ok(DowngradeAction::Enable) => {
            member.downgrade_enable(raft_client, &request.version).await?
        }
        Ok(DowngradeAction::Cancel) => member.downgrade_cancel(raft_client).await?,
        Err(_) => return Err(api::Error::UnknownMethod.into()),
    };
    let header = context.header(member.state.get().mvcc.revision());
    Ok(pb::DowngradeResponse { header: Some(header), version })
}

/// `Maintenance.Snapshot`: the database file, then its SHA-256.
pub(crate) async fn snapshot(
    context: Arc<Context>,
    credentials: Credentials,
    _: pb::SnapshotRequest,
    encode: Encode<pb::SnapshotResponse>,
) -> Result<Responses, Status> {
    let (sender, responses) = Sender::new(&context.shared.memory, SNAPSHOT_CHUNKS_WAITING, encode);
    relay::catch_up_with_all(&context).await?;
    let version = context.member.snapshot_version().await?;
    let source = context.member.snapshot().await?;
    // The snapshot may have changes of users and roles that came after the check of the call.
    let identity = context.member.identify(&context.raft_client, &credentials).await?;
    let auth = context.member.state.get().auth.clone();
    // The token may expire during a long stream, but its user must keep the role.
    let permit = move || auth.check(&identity).root();
    permit()?;
    // A long stream keeps its pages of the database, but no thread between two reads.
    tokio::spawn(async move {
        let began = std::time::Instant::now();
        let bytes = source.len();
        // A stopping member completes it, or closes the connection at the end of its grace period.
        let sending = send_database(source, version, permit, &sender);
        let result = server::logging_slow_transfer(bytes, sending).await;
        context.member.stats.snapshots.observe(began.elapsed());
        sender.end(result).await;
    });
    Ok(responses)
}

/// Sends the file in messages of [`SNAPSHOT_CHUNK_BYTES`], then its SHA-256. Returns early when the
/// client has disconnected, or when `permit` fails.
async fn send_database(
    source: Pinned,
    version: String,
    permit: impl Fn() -> Result<(), api::Error>,
    sender: &Sender<pb::SnapshotResponse>,
) -> Result<(), Status> {
    let total = source.len();
    let source = Arc::new(source);
    let message = |blob: Bytes, remaining_bytes: u64| pb::SnapshotResponse {
        header: None,
        remaining_bytes,
        blob,
        version: version.clone(),
    };
    let began = std::time::Instant::now();
    let size = readable::size(total);
    tracing::info!(
        total_bytes = total,
        size,
        storage_version = version,
        "sending database snapshot to client"
    );
    let mut digest = Sha256::new();
    let mut sent = 0;
    while sent < total {
        let Some(room) = sender.room(SNAPSHOT_READ_BYTES).await else {
            return Ok(());
        };
        let _piece_memory = room.into_held();
        let reading = source.clone();
        let hashing = digest;
        let read = move || read_and_hash(&reading, sent, hashing);
        let (mut piece, hashed) = tokio::task::spawn_blocking(read)
            .await
            .map_err(|_| Status::from(api::Error::Stopped))??;
        digest = hashed;
        permit()?;
        while !piece.is_empty() {
            let blob = piece.split_to(piece.len().min(SNAPSHOT_CHUNK_BYTES));
            sent += blob.len() as u64;
            if !sender.message(&message(blob, total - sent)).await {
                return Ok(());
            }
        }
    }
    let digest = Bytes::copy_from_slice(&digest.finalize());
    if sender.message(&message(digest, 0)).await {
        tracing::info!(
            total_bytes = total,
            size,
            took = ?began.elapsed(),
            storage_version = version,
            "successfully sent database snapshot to client"
        );
    }
    Ok(())
}

/// Reads the next bytes of the file and adds them to the digest.
fn read_and_hash(
    source: &Pinned,
    offset: u64,
    mut digest: Sha256,
) -> Result<(Bytes, Sha256), Status> {
    let mut piece = vec![0; SNAPSHOT_READ_BYTES];
    let mut filled = 0;
    while filled < piece.len() {
        match source.read_at(offset + filled as u64, &mut piece[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.is_damage() => {
                return Err(api::Error::DamagedForGood.with_reason(error).into());
            }
            Err(error) => return Err(server::from_mvcc(&error.into()).into()),
        }
    }
    if filled == 0 {
        return Err(Status::new(api::Code::Unknown, "the database ended early"));
    }
    piece.truncate(filled);
    for part in piece.chunks(2 * SNAPSHOT_CHUNK_BYTES) {
        server::give_way();
        digest.update(part);
    }
    Ok((piece.into(), digest))
}

/// `grpc.health.v1.Health/Check`
pub(crate) async fn health_check(
    context: Arc<Context>,
    _: Credentials,
    request: api::health::HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    if !request.service.is_empty() {
        return Err(Status::new(api::Code::NotFound, "unknown service"));
    }
    Ok(health(&context))
}

/// `grpc.health.v1.Health/List`: the only service is the whole server.
pub(crate) async fn health_list(
    context: Arc<Context>,
    _: Credentials,
    _: api::health::HealthListRequest,
) -> Result<api::health::HealthListResponse, Status> {
    let whole = health(&context);
    Ok(api::health::HealthListResponse { statuses: [(String::new(), whole)].into() })
}

/// `grpc.health.v1.Health/Watch`: the status now, and again when it changes.
pub(crate) async fn health_watch(
    context: Arc<Context>,
    _: Credentials,
    request: api::health::HealthCheckRequest,
    encode: Encode<HealthCheckResponse>,
) -> Result<Responses, Status> {
    let (sender, responses) = Sender::new(&context.shared.memory, 1, encode);
    let mut stopping = context.member.lifecycle.stopping();
    let mut service = context.member.health.service_changes();
    let mut relay = context.member.health.relay_changes();
    let mut defragmenting = context.member.committer.defragmenting.subscribe();
    // The stream must not keep the name, which may be as large as a request.
    let is_unknown = !request.service.is_empty();
    tokio::spawn(async move {
        let mut sent = None;
        loop {
            let mut message = health(&context);
            if is_unknown {
                message.status = ServingStatus::ServiceUnknown as i32;
            }
            let is_new = sent.replace(message.status) != Some(message.status);
            if is_new && !sender.message(&message).await {
                return;
            }
            tokio::select! {
                () = sender.closed() => return,
                _ = stopping.wait_for(Option::is_some) => return,
                Ok(()) = defragmenting.changed() => {}
                Ok(()) = service.changed() => {}
                Ok(()) = relay.changed() => {}
            }
        }
    });
    Ok(responses)
}

/// `quorate.Health/Report`
pub(crate) async fn health_report(
    context: Arc<Context>,
    _: Credentials,
    _: health::Request,
) -> Result<health::Report, Status> {
    Ok(context.member.health_report())
}

/// The status of the whole server. `StopGRPCServiceOnDefrag` makes clients that check it use another
/// member during a defragmentation.
fn health(context: &Context) -> HealthCheckResponse {
    let member = &context.member;
    let is_stopped = member.config.features.stop_grpc_service_on_defrag
        && *member.committer.defragmenting.borrow();
    // Not for a cause that all members share: such a client would have no endpoint for its reads.
    let status = if is_stopped || withdrawal::is_stuck(context) {
        ServingStatus::NotServing
    } else {
        ServingStatus::Serving
    };
    HealthCheckResponse { status: status as i32 }
}
