//! `RangeStream`: sends one range in chunks, all at the revision of the first chunk.

use api::etcdserverpb as pb;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use crate::request::range_with_total;
use crate::{Error, RangeOptions, ReadView};

/// Pairs in the first chunk: it arrives early, and shows how large the pairs are.
const FIRST_CHUNK_PAIRS: i64 = 10;

/// The state of a range stream between two chunks. It holds no lock and no pages. If a compaction
/// passes its revision, the next chunk fails with `Compacted`.
#[derive(Clone, Debug)]
pub struct RangeCursor {
    request: pb::RangeRequest,
    /// The maximum number of pairs to send.
    pairs_max: i64,
    sent: i64,
    /// The current revision at the time of the first chunk; the last chunk's header contains it.
    revision: i64,
    done: bool,
}

impl RangeCursor {
    /// A stream for a request in key order and without revision filters, see
    /// [`crate::is_key_order`] and [`crate::has_revision_filters`].
    pub fn new(request: pb::RangeRequest) -> Self {
        let pairs_max = if request.limit <= 0 { i64::MAX } else { request.limit };
        let request = pb::RangeRequest { limit: pairs_max.min(FIRST_CHUNK_PAIRS), ..request };
        Self { request, pairs_max, sent: 0, revision: 0, done: false }
    }

    /// Returns the next chunk, of about `target_bytes`, and `None` after the last one. Only the
    /// last chunk has `header`, `more` and `count`.
    ///
    /// The last chunk takes two reads if the limit ends the stream. A compaction between the two
    /// does not fail the stream if no revision was requested and nothing has been sent yet: the
    /// chunk is read again.
    pub fn next(
        &mut self,
        view: &dyn ReadView,
        target_bytes: usize,
    ) -> Result<Option<pb::RangeResponse>, Error> {
        loop {
            let mut next = self.clone();
            match next.chunk(view, target_bytes) {
                Err(Error::Compacted) if self.request.revision <= 0 => {}
                result => {
                    *self = next;
                    return result;
                }
            }
        }
    }

    fn chunk(
        &mut self,
        view: &dyn ReadView,
        target_bytes: usize,
    ) -> Result<Option<pb::RangeResponse>, Error> {
        if self.done {
            return Ok(None);
        }
        let response = range_with_total(view, &self.request, false)?;
        let revision = response.header.map_or(0, |header| header.revision);
        if self.request.count_only {
            self.done = true;
            let header = Some(pb::ResponseHeader { revision, ..Default::default() });
            return Ok(Some(pb::RangeResponse {
                header,
                count: response.count,
                ..Default::default()
            }));
        }
        if self.revision == 0 {
            self.revision = revision;
            if self.request.revision <= 0 {
                self.request.revision = revision;
            }
        }
        self.sent += response.kvs.len() as i64;
        let size = response.kvs.iter().map(Message::encoded_len).sum();
        let next_key = response.kvs.last().filter(|_| response.more).map(|last| after(&last.key));
        let mut chunk = pb::RangeResponse { kvs: response.kvs, ..Default::default() };
        match next_key {
            Some(key) if self.sent != self.pairs_max => {
                self.request.key = key;
                let limit = next_limit(self.request.limit, size, target_bytes);
                self.request.limit = limit.min(self.pairs_max - self.sent);
            }
            next_key => {
                self.done = true;
                chunk.header =
                    Some(pb::ResponseHeader { revision: self.revision, ..Default::default() });
                chunk.more = response.more;
                chunk.count = self.sent;
                if let Some(key) = next_key {
                    let rest = RangeOptions {
                        key: &key,
                        end: &self.request.range_end,
                        revision: self.request.revision,
                        count_only: true,
                        ..RangeOptions::default()
                    };
                    chunk.count += view.range(&rest)?.count;
                }
            }
        }
        Ok(Some(chunk))
    }
}

/// The smallest key above `key`.
fn after(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}

/// Doubles or halves the limit only if the chunk was smaller than half or larger than twice the
/// target, so that the limit does not oscillate.
fn next_limit(limit: i64, bytes: usize, target_bytes: usize) -> i64 {
    if bytes < target_bytes / 2 {
        limit.saturating_mul(2)
    } else if bytes > target_bytes.saturating_mul(2) {
        (limit / 2).max(1)
    } else {
        limit
    }
}
