//! The KV service (etcd `v3rpc/key.go`, `v3_server.go`).

mod enclosed;
mod ranged;
mod slow_read;
mod stream;

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use apply::{PermissionCheck, check};
use bytes::Bytes;
use marks::mark;
use mvcc::{Listing, MeteredView, Mvcc, ReadView};
use server::member::access::Credentials;
use tokio::task::spawn_blocking;

use self::ranged::Ranged;
use self::slow_read::TimedRange;
pub(crate) use self::stream::range_stream;
use crate::call::context::Context;
use crate::config::Config;
use crate::limits::memory::{self, Held, Line, Memory, ReadMeter};
use crate::limits::{Limit, LimitCounts};
use crate::shared::cold_reads::without_disk;
use crate::shared::read_turns::ReadTurn;
use crate::status::Status;

/// Reads with a larger result run on another thread, so that other clients and health checks do not
/// wait. A serving thread reads this much in about a millisecond.
static READ_INLINE_BYTES_MAX: marks::Limit =
    marks::Limit::new("rpc::READ_INLINE_BYTES_MAX", 1 << 20);

/// Transactions that may visit more keys run on another thread, for the same reason.
const VISIT_INLINE_KEYS_MAX: usize = 10_000;

/// `etcdctl endpoint health`, installers and the operator read these keys to test one member.
const PROBE_KEYS: [&[u8]; 2] = [b"health", b"quorate-operator"];

/// Whether a range tests this member. A relayed answer would make a sick voter look healthy, and its
/// caller would go on to restart another one.
pub(crate) fn is_probe(request: &pb::RangeRequest) -> bool {
    request.range_end.is_empty() && PROBE_KEYS.contains(&&request.key[..])
}

/// `KV.Range`. Its token and its permission are checked in [`read_range_from`].
pub(crate) async fn range(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::RangeRequest,
) -> Result<Ranged, Status> {
    check::check_range_request(&request)?;
    let may_list = Listing::answers(&request);
    let mut ranged = counted_range(&context, Some(&credentials), &request, may_list).await?;
    context.fill(&mut ranged.response.header);
    Ok(ranged)
}

/// [`range`] for a handler that uses the pairs.
pub(crate) async fn decoded_range(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::RangeRequest,
) -> Result<pb::RangeResponse, Status> {
    check::check_range_request(&request)?;
    let mut response = read_range(&context, Some(&credentials), &request).await?;
    context.fill(&mut response.header);
    Ok(response)
}

/// Executes and counts a range request of a client, after its check, or of a health check, which has
/// no credentials and needs no permission.
pub(crate) async fn read_range(
    context: &Context,
    credentials: Option<&Credentials>,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, api::Error> {
    Ok(counted_range(context, credentials, request, false).await?.response)
}

async fn counted_range(
    context: &Context,
    credentials: Option<&Credentials>,
    request: &pb::RangeRequest,
    may_list: bool,
) -> Result<Ranged, api::Error> {
    let began = Instant::now();
    let timed = TimedRange::new(&context.member, request, began);
    let result = read_range_from(context, credentials, request, may_list, began).await;
    timed.end(&result);
    result
}

/// Waits for the read index, **checks the token and the permission**, and reads.
///
/// No earlier step has looked at the token. The check follows the read index, so that a linearizable
/// range is checked against current users and roles; `confirm_read` fails the range if they have
/// changed during the read.
async fn read_range_from(
    context: &Context,
    credentials: Option<&Credentials>,
    request: &pb::RangeRequest,
    may_list: bool,
    mut began: Instant,
) -> Result<Ranged, api::Error> {
    if !request.serializable {
        context.raft_client.linearizable_read().await?;
        began = Instant::now();
    }
    let member = &context.member;
    let identity = match credentials {
        None => None,
        Some(credentials) => {
            let permits = |check: &PermissionCheck<'_>| check.range(request);
            let permitted = member.permit_read(&context.raft_client, credentials, permits);
            Some(permitted.await?)
        }
    };
    let result = read_permitted(context, request, may_list).await?;
    member.stats.count_range(result.is_ok(), began.elapsed());
    let response = result.map_err(|error| server::from_mvcc(&error))?;
    if let Some(identity) = &identity {
        member.confirm_read(identity)?;
    }
    Ok(response)
}

/// Reads a range whose permission was checked; a large or cold one on another thread.
async fn read_permitted(
    context: &Context,
    request: &pb::RangeRequest,
    may_list: bool,
) -> Result<Result<Ranged, mvcc::Error>, api::Error> {
    let has_several_keys = !request.range_end.is_empty();
    let turn = if has_several_keys { Some(context.read_turns.wait().await) } else { None };
    let state = context.member.state.get();
    let memory = &context.shared.memory;
    let is_cold = match without_disk(|| short_read(memory, turn, &state.mvcc, request)) {
        None => true,
        Some(Err(mvcc::Error::TooLarge)) => {
            mark!("large range moves to another thread");
            false
        }
        Some(result) => return Ok(result.map(Ranged::from)),
    };
    let mvcc = state.mvcc.clone();
    let request = request.clone();
    let read = move |meter: &ReadMeter| {
        if may_list {
            return Ranged::list(&mvcc, &request, meter);
        }
        read_again(&mvcc, meter, |view| mvcc::range_request(view, &request)).map(Ranged::from)
    };
    // Boxed, so that the tasks of short reads stay small.
    Box::pin(on_another_thread(context, is_cold, read)).await
}

fn short_read(
    memory: &Memory,
    turn: Option<ReadTurn>,
    mvcc: &Mvcc,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, mvcc::Error> {
    if request.range_end.is_empty() && memory.has_room(Line::Reads) {
        return mvcc::range_request(mvcc, request);
    }
    on_this_thread(memory, turn, |meter| {
        mvcc::range_request(&MeteredView { view: mvcc, meter }, request)
    })
}

/// Runs a read that fails when it becomes too large for a serving thread.
fn on_this_thread<T>(
    memory: &Memory,
    turn: Option<ReadTurn>,
    read: impl FnOnce(&ReadMeter) -> T,
) -> T {
    let meter = ReadMeter::short(memory, READ_INLINE_BYTES_MAX.size());
    let result = read(&meter);
    if let Some(turn) = turn {
        turn.end(meter.bytes());
    }
    result
}

/// Runs a long read, or one that has found a cold page. It ends early if the caller is dropped, because
/// the client has cancelled.
///
/// While clients hold much memory, reads wait without a result, and then run one at a time.
async fn on_another_thread<T: Send + 'static>(
    context: &Context,
    mut is_cold: bool,
    read: impl Fn(&ReadMeter) -> Result<T, mvcc::Error> + Send + Sync + 'static,
) -> Result<Result<T, mvcc::Error>, api::Error> {
    let memory = &context.shared.memory;
    let read = Arc::new(read);
    let caller = Arc::new(());
    let mut has_turn = !memory.has_room(Line::Reads);
    loop {
        let _turn = if has_turn { Some(Box::pin(memory.wait(Line::Reads)).await) } else { None };
        let meter = ReadMeter::long(memory, Arc::downgrade(&caller), has_turn);
        let read = read.clone();
        // The meter returns too, so that the result counts until the caller encodes it.
        let read = move || (read(&meter), meter);
        let done = if is_cold {
            Some(context.cold_reads.run(read).await?)
        } else {
            // A cold page may come later, and reads that wait for one must not fill the pool.
            spawn_blocking(|| without_disk(read)).await.map_err(|_| api::Error::Stopped)?
        };
        let Some((result, meter)) = done else {
            is_cold = true;
            continue;
        };
        if !meter.lacks_room() {
            return Ok(result);
        }
        has_turn = true;
    }
}

/// Runs a read that has ended on the serving thread because it is large or cold. That attempt was
/// counted in the metrics, so this one is not.
fn read_again<T>(
    mvcc: &Mvcc,
    meter: &ReadMeter,
    read: impl Fn(&dyn ReadView) -> Result<T, mvcc::Error>,
) -> Result<T, mvcc::Error> {
    loop {
        let view = mvcc.pin();
        meter.restart();
        let metered = MeteredView { view: &view, meter };
        match read(&metered) {
            // A compaction has passed the view in the meantime.
            Err(mvcc::Error::Compacted) if view.revision() < mvcc.compact_revision() => {}
            result => return result,
        }
    }
}

/// `KV.Put`
pub(crate) async fn put(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::PutRequest,
) -> Result<pb::PutResponse, Status> {
    let valid = check::check_put_request(&request);
    let cost = apply::quota::put_cost(&request);
    let is_accepted = || {
        let permits = |check: &PermissionCheck<'_>| check.put(&request);
        valid.is_ok() && context.member.is_permitted(&credentials, permits)
    };
    context.member.check_quota(&context.raft_client, cost, is_accepted).await?;
    valid?;
    let raft = pb::InternalRaftRequest { put: Some(request), ..Default::default() };
    match context.member.propose_as(&context.raft_client, &credentials, raft).await? {
        apply::Response::Put(mut response) => {
            context.fill(&mut response.header);
            Ok(response)
        }
        other => Err(unexpected("put", &other)),
    }
}

/// `KV.DeleteRange`
pub(crate) async fn delete_range(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::DeleteRangeRequest,
) -> Result<pb::DeleteRangeResponse, Status> {
    check::check_delete_request(&request)?;
    let raft = pb::InternalRaftRequest { delete_range: Some(request), ..Default::default() };
    match context
        .member
        .propose_as(&context.raft_client, &credentials, raft)
        .await
        .map_err(|error| write_failure(error, &context.shared.limits))?
    {
        apply::Response::DeleteRange(mut response) => {
            context.fill(&mut response.header);
            Ok(response)
        }
        other => Err(unexpected("delete range", &other)),
    }
}

/// `KV.Txn`. A read-only transaction is served like a range, without the log.
pub(crate) async fn txn(
    context: Arc<Context>,
    credentials: Credentials,
    mut request: pb::TxnRequest,
) -> Result<pb::TxnResponse, Status> {
    let _held = hold_operations(&context.shared.memory, &request)?;
    let valid = check::check_txn_request(&request, context.config.max_txn_ops);
    let cost = apply::quota::txn_cost(&request);
    let is_accepted = || {
        let permits = |check: &PermissionCheck<'_>| check.txn(&request);
        valid.is_ok() && context.member.is_permitted(&credentials, permits)
    };
    context.member.check_quota(&context.raft_client, cost, is_accepted).await?;
    valid.map_err(|error| invalid_txn(error, &context.shared.limits))?;
    apply::clear_negative_revisions(&mut request);
    let visited_keys = if check::has_ranges(&request) {
        visited_keys(&context, &credentials, &request).await?
    } else {
        0
    };
    if apply::is_read_only(&request) {
        if !apply::is_serializable(&request) {
            context.raft_client.linearizable_read().await?;
        }
        let began = Instant::now();
        let member = &context.member;
        let permits = |check: &PermissionCheck<'_>| check.txn(&request);
        let identity = member.permit_read(&context.raft_client, &credentials, permits).await?;
        let mvcc = member.state.get().mvcc.clone();
        // An empty transaction needs no user, also while authentication is enabled.
        let has_or_needs_user = identity.revision != 0 || check::operations(&request) > 0;
        let request = Arc::new(request);
        let result = read_only_txn(&context, mvcc, request.clone(), visited_keys).await?;
        let took = began.elapsed();
        let stats = &member.stats;
        stats.count_request("ReadonlyTxn", result.is_ok(), took);
        slow_read::note_txn(member, &request, took, &result);
        let mut response = result.map_err(|error| server::from_mvcc(&error))?;
        if has_or_needs_user {
            member.confirm_read(&identity)?;
        }
        context.fill(&mut response.header);
        return Ok(response);
    }
    let is_enclosed = enclosed::is_needed(&request) && may_have_old_members(&context);
    let request = if is_enclosed { enclosed::enclose(request) } else { request };
    let raft = pb::InternalRaftRequest { txn: Some(request), ..Default::default() };
    match context
        .member
        .propose_as(&context.raft_client, &credentials, raft)
        .await
        .map_err(|error| write_failure(error, &context.shared.limits))?
    {
        apply::Response::Txn(mut response) => {
            if is_enclosed {
                response = enclosed::disclose(response);
            }
            context.fill(&mut response.header);
            Ok(response)
        }
        other => Err(unexpected("txn", &other)),
    }
}

/// Whether etcd 3.5 or 3.6 can be a member, or become one.
fn may_have_old_members(context: &Context) -> bool {
    let cluster = context.member.state.get().cluster.get();
    cluster.version().is_none_or(|version| *version < membership::Version::new(3, 7))
}

/// The status of a write that returns pairs, which is applied even if they are too large.
fn write_failure(error: api::Error, limits: &LimitCounts) -> Status {
    if !matches!(error, api::Error::ResponseTooLarge) {
        return error.into();
    }
    limits.count(Limit::TxnResults);
    let text = "the results of its ranges, or its previous values, are too large";
    Status::new(error.code(), text).after_write()
}

async fn read_only_txn(
    context: &Context,
    mvcc: Arc<Mvcc>,
    request: Arc<pb::TxnRequest>,
    visited_keys: usize,
) -> Result<Result<pb::TxnResponse, mvcc::Error>, api::Error> {
    if visited_keys > VISIT_INLINE_KEYS_MAX {
        let read = move |meter: &ReadMeter| {
            mvcc.read_pinned(|view| {
                meter.restart();
                apply::read_only_txn(&MeteredView { view, meter }, &request)
            })
        };
        return Box::pin(on_another_thread(context, false, read)).await;
    }
    let turn = if visited_keys > 0 { Some(context.read_turns.wait().await) } else { None };
    let result = without_disk(|| {
        on_this_thread(&context.shared.memory, turn, |meter| {
            mvcc.read_pinned(|view| {
                meter.restart();
                apply::read_only_txn(&MeteredView { view, meter }, &request)
            })
        })
    });
    let is_cold = match result {
        None => true,
        Some(Err(mvcc::Error::TooLarge)) => false,
        Some(result) => return Ok(result),
    };
    let read = move |meter: &ReadMeter| {
        read_again(&mvcc, meter, |view| apply::read_only_txn(view, &request))
    };
    Box::pin(on_another_thread(context, is_cold, read)).await
}

/// The error for a transaction that prost does not decode because it is nested too deep.
pub(crate) fn explain_invalid_txn(request: &Bytes, limits: &LimitCounts) -> Option<Status> {
    let depth = api::nesting::txn_depth(request)?;
    (depth > check::TXN_DEPTH_MAX).then(|| invalid_txn(check::too_deep(depth), limits))
}

/// Rejects a transaction with too many operations before it is decoded: two bytes of a request can
/// become more than a hundred.
pub(crate) fn check_encoded_txn(
    request: &Bytes,
    config: &Config,
    limits: &LimitCounts,
) -> Result<(), Status> {
    let max = check::operations_max(config.max_txn_ops);
    match api::nesting::txn_exceeds(request, max) {
        Some(false) => Ok(()),
        Some(true) => Err(invalid_txn(api::Error::TooManyOps.with_reason(format!(
            "the transaction and those in it have more than {max} comparisons and operations; split it, or raise --max-txn-ops"
        )), limits)),
        None => Err(Status::undecodable()),
    }
}

/// Counts the errors of Quorate's own limits, which are those with a reason.
fn invalid_txn(error: api::Error, limits: &LimitCounts) -> Status {
    if error.reason().is_some() {
        limits.count(Limit::TxnSize);
    }
    error.into()
}

/// Counts the memory of the decoded operations, which can be many times that of the request.
fn hold_operations(memory: &Arc<Memory>, request: &pb::TxnRequest) -> Result<Held, Status> {
    let bytes = check::operations(request) * size_of::<pb::RequestOp>();
    let mut held = Held::default();
    if bytes > memory::SMALL_BYTES_MAX {
        held.grow_to(memory, bytes)?;
    }
    Ok(held)
}

/// Returns how many keys the ranges of a transaction may visit.
async fn visited_keys(
    context: &Context,
    credentials: &Credentials,
    request: &pb::TxnRequest,
) -> Result<usize, api::Error> {
    let member = &context.member;
    let keys = check::check_visited_keys(&member.state.get().mvcc.pin(), request);
    if keys.is_err() {
        // The error has the number of keys, which only a user who may read them gets.
        let permits = |check: &PermissionCheck<'_>| check.txn(request);
        member.permit_read(&context.raft_client, credentials, permits).await?;
        context.shared.limits.count(Limit::TxnKeys);
    }
    keys
}

/// `KV.Compact`; with `physical` it returns after the removal of the records is on disk.
pub(crate) async fn compact(
    context: Arc<Context>,
    _: Credentials,
    request: pb::CompactionRequest,
) -> Result<pb::CompactionResponse, Status> {
    let physical = request.physical;
    let revision = request.revision;
    if revision == 0 && context.member.state.get().cluster.get().members().count() > 1 {
        // This would remove nothing, but after the entry, peers that run etcd or an earlier version
        // return a constant as their current hash, and raise false CORRUPT alarms.
        context.raft_client.linearizable_read().await?;
        let mvcc = context.member.state.get().mvcc.clone();
        if mvcc.compact_revision() >= 0 {
            return Err(api::Error::Compacted.into());
        }
        let header = Some(context.header(mvcc.revision()));
        return Ok(pb::CompactionResponse { header });
    }
    let raft = pb::InternalRaftRequest { compaction: Some(request), ..Default::default() };
    match context.member.propose(&context.raft_client, raft).await? {
        apply::Response::Compaction(mut response) => {
            if physical {
                context.member.wait_compacted(revision).await?;
            }
            response.header = Some(context.header(context.member.state.get().mvcc.revision()));
            Ok(response)
        }
        other => Err(unexpected("compaction", &other)),
    }
}

/// The error for a response of the applier that does not belong to its request.
pub(super) fn unexpected(what: &str, response: &apply::Response) -> Status {
    Status::new(api::Code::Internal, format!("{what} was answered by {response:?}"))
}
