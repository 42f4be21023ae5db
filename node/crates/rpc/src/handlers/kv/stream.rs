//! `KV.RangeStream`: a range in chunks, all of one revision.

use std::sync::Arc;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use apply::{PermissionCheck, check};
use auth::Identity;
use mvcc::RangeCursor;
use pb::range_request::SortOrder;
use prost::Message as _;
use server::member::access::Credentials;

use super::read_permitted;
use crate::call::context::Context;
use crate::call::stream::{Encode, Responses, Sender};
use crate::limits::memory::Held;
use crate::status::Status;

/// Chunks of a range stream that are queued for the client.
const CHUNKS_WAITING: usize = 4;

/// The memory for which a stream waits before it reads a chunk of a still unknown size.
const CHUNK_ROOM_BYTES: usize = 1 << 20;

/// The chunks that are not sent yet.
enum Chunks {
    /// In key order, each is read when it is due.
    ByKey(RangeCursor),
    /// Any other order needs the whole range first.
    Sorted {
        pairs: std::vec::IntoIter<KeyValue>,
        /// The response without its pairs, until the last chunk.
        end: Option<pb::RangeResponse>,
        _memory: Held,
    },
}

/// `KV.RangeStream`; only the last chunk has header, `more` and count.
pub(crate) async fn range_stream(
    context: Arc<Context>,
    credentials: Credentials,
    request: pb::RangeRequest,
    encode: Encode<pb::RangeStreamResponse>,
) -> Result<Responses, Status> {
    check::check_range_request(&request)?;
    // etcd accepts a sort target without an order, and its clients expect ascending pairs.
    if !mvcc::is_key_order(&request) && request.sort_order() != SortOrder::None {
        return Err(api::Error::RangeStreamSortOrder.into());
    }
    if mvcc::has_revision_filters(&request) {
        return Err(api::Error::RangeStreamRevisionFilters.into());
    }
    if !request.serializable {
        context.raft_client.linearizable_read().await?;
    }
    let permits = |check: &PermissionCheck<'_>| check.range(&request);
    let member = &context.member;
    let identity = member.permit_read(&context.raft_client, &credentials, permits).await?;
    let mut chunks = Chunks::open(&context, request).await?;
    let (sender, responses) = Sender::new(&context.shared.memory, CHUNKS_WAITING, encode);
    // The first chunk is read before the headers are sent, so that an invalid revision fails the
    // whole call, as in etcd.
    let mut has_more = Ok(send_chunk(&context, &identity, &mut chunks, &sender).await?);
    tokio::spawn(async move {
        while matches!(has_more, Ok(true)) {
            // Lets other requests of this runtime proceed during a long range.
            tokio::task::yield_now().await;
            has_more = send_chunk(&context, &identity, &mut chunks, &sender).await;
        }
        sender.end(has_more.map(drop)).await;
    });
    Ok(responses)
}

/// Waits for room, and only then reads the next chunk. Returns whether another must follow.
async fn send_chunk(
    context: &Context,
    identity: &Identity,
    chunks: &mut Chunks,
    sender: &Sender<pb::RangeStreamResponse>,
) -> Result<bool, Status> {
    let bytes = match chunks {
        Chunks::ByKey(_) => CHUNK_ROOM_BYTES,
        // Its pairs are counted already, and it must not wait for their memory.
        Chunks::Sorted { .. } => 0,
    };
    let Some(room) = sender.room(bytes).await else {
        return Ok(false);
    };
    // Boxed, so that the tasks of frequent calls stay small.
    let Some(mut chunk) = Box::pin(chunks.next(context, identity)).await? else {
        return Ok(false);
    };
    let is_last = chunk.header.is_some();
    if is_last {
        context.fill(&mut chunk.header);
    }
    let range_response = Some(chunk);
    sender.send(room, &pb::RangeStreamResponse { range_response });
    Ok(!is_last)
}

impl Chunks {
    async fn open(context: &Context, request: pb::RangeRequest) -> Result<Chunks, Status> {
        if mvcc::is_key_order(&request) {
            return Ok(Chunks::ByKey(RangeCursor::new(request)));
        }
        let read = read_permitted(context, &request, false).await?;
        let mut response = read.map_err(|error| server::from_mvcc(&error))?.response;
        let bytes = response.encoded_len() + size_of_val(response.kvs.as_slice());
        Ok(Chunks::Sorted {
            _memory: Held::response(&context.shared.memory, bytes)?,
            pairs: std::mem::take(&mut response.kvs).into_iter(),
            end: Some(response),
        })
    }

    /// Returns the next chunk, unless users or roles have changed since the permission was checked:
    /// a client can keep a stream open for any time.
    async fn next(
        &mut self,
        context: &Context,
        identity: &Identity,
    ) -> Result<Option<pb::RangeResponse>, api::Error> {
        let target_bytes = context.config.max_request_bytes;
        let chunk = match self {
            Chunks::ByKey(cursor) => {
                let mvcc = context.member.state.get().mvcc.clone();
                let before = cursor.clone();
                let read = move || {
                    let mut cursor = before.clone();
                    cursor.next(mvcc.as_ref(), target_bytes).map(|chunk| (chunk, cursor))
                };
                let read = context.cold_reads.anywhere(read).await?;
                let (chunk, after) = read.map_err(|error| server::from_mvcc(&error))?;
                *cursor = after;
                chunk
            }
            Chunks::Sorted { end: None, .. } => None,
            Chunks::Sorted { pairs, end, .. } => {
                let kvs = take_pairs(pairs, target_bytes);
                let rest = end.take_if(|_| pairs.as_slice().is_empty());
                Some(pb::RangeResponse { kvs, ..rest.unwrap_or_default() })
            }
        };
        if chunk.is_some() {
            context.member.confirm_read(identity)?;
        }
        Ok(chunk)
    }
}

/// Takes pairs until they have `target_bytes`, and at least one if there is one.
fn take_pairs(pairs: &mut impl Iterator<Item = KeyValue>, target_bytes: usize) -> Vec<KeyValue> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    for pair in pairs {
        bytes += pair.encoded_len();
        taken.push(pair);
        if bytes >= target_bytes {
            break;
        }
    }
    taken
}
