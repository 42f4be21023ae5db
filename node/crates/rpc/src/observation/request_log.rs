//! The log line `request stats` with etcd's fields: a warning for each unary call that takes longer
//! than `--warning-unary-request-duration`, or with `--log-level=debug` a line for every unary
//! call.
//!
//! It contains keys, but only the sizes of values.

use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use server::request_text::{of_delete, of_put, of_range, of_txn};
use tls::Remote;

use crate::method::Method;

/// A completed unary call.
pub(crate) struct Ended<'a> {
    pub method: &'static Method,
    pub remote: Remote,
    /// From the headers of the request to the response.
    pub took: Duration,
    /// `None` if the request was not received completely.
    pub request: Option<&'a Bytes>,
    /// `None` if the call failed.
    pub response: Option<&'a [u8]>,
}

impl Ended<'_> {
    /// Writes the line if the call took longer than `slow` or the log level is `debug`.
    pub(crate) fn log(&self, slow: Duration) {
        let every = tracing::enabled!(tracing::Level::DEBUG);
        if !every && self.took <= slow {
            return;
        }
        let path = self.method.path();
        let figures = self.figures(&path).unwrap_or(NOT_COUNTED);
        // tracing needs a constant level.
        macro_rules! line {
            ($level:ident) => {
                tracing::$level!(
                    "start time" = format!("{:.6}", Timestamp::now() - self.took),
                    "time spent" = ?self.took,
                    "remote" = %self.remote,
                    "response type" = path,
                    "request count" = figures.request_count,
                    "request size" = figures.request_bytes,
                    "response count" = figures.response_count,
                    "response size" = figures.response_bytes,
                    "request content" = figures.content,
                    "request stats"
                )
            };
        }
        if every {
            line!(debug);
        } else {
            line!(warn);
        }
    }

    /// `None` for a method for which etcd logs no details.
    fn figures(&self, path: &str) -> Option<Figures> {
        let request = self.request?;
        let mut figures = Figures {
            request_bytes: request.len() as i64,
            response_bytes: self.response.map_or(0, <[u8]>::len) as i64,
            ..Figures::default()
        };
        match path.strip_prefix("/etcdserverpb.KV/")? {
            "Range" => {
                figures.content = of_range(&decode(request)?);
                figures.response_count = self.response.map_or(0, count_of_range);
            }
            "Put" => {
                figures.content = of_put(&decode(request)?);
                figures.request_count = 1;
            }
            "DeleteRange" => {
                figures.content = of_delete(&decode(request)?);
                figures.response_count = self.response.map_or(0, count_of_delete);
            }
            "Txn" => {
                let request: pb::TxnRequest = decode(request)?;
                figures.content = of_txn(&request);
                let response: Option<TxnFigures> = self.response.and_then(decode);
                // Only the executed branch is counted.
                let done = response.map(|response| {
                    if response.succeeded {
                        request.success.as_slice()
                    } else {
                        request.failure.as_slice()
                    }
                });
                let done = done.unwrap_or_default();
                figures.request_count = done.len() as i64;
                figures.request_bytes = done.iter().map(|op| op.encoded_len() as i64).sum();
            }
            _ => return None,
        }
        Some(figures)
    }
}

// Responses without their key-value pairs. This runs on a serving thread, where even skipping a
// million of them would delay other requests.

/// A response without key-value pairs is shorter.
const HEAD_BYTES: usize = 128;

/// With pairs, the count is not 0, and so it is the last field.
fn count_of_range(mut response: &[u8]) -> i64 {
    if let [before_last @ .., _] = response
        && response.len() > HEAD_BYTES
    {
        // The other bytes of a varint have their top bit set, and its tag has not.
        response = &response[before_last.iter().rposition(|byte| *byte < 0x80).unwrap_or(0)..];
    }
    decode(response).map_or(0, |figures: RangeFigures| figures.count)
}

/// The count precedes the pairs.
fn count_of_delete(response: &[u8]) -> i64 {
    let mut figures = DeleteFigures::default();
    // The fields before a truncated pair are kept.
    let _ = figures.merge(&response[..response.len().min(HEAD_BYTES)]);
    figures.deleted
}

/// The logged part of [`pb::RangeResponse`].
#[derive(Clone, PartialEq, Message)]
struct RangeFigures {
    #[prost(int64, tag = "4")]
    count: i64,
}

/// The logged part of [`pb::DeleteRangeResponse`].
#[derive(Clone, PartialEq, Message)]
struct DeleteFigures {
    #[prost(int64, tag = "2")]
    deleted: i64,
}

/// The logged part of [`pb::TxnResponse`].
#[derive(Clone, PartialEq, Message)]
struct TxnFigures {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

/// The fields that depend on the method.
#[derive(Default)]
struct Figures {
    request_count: i64,
    request_bytes: i64,
    response_count: i64,
    response_bytes: i64,
    content: String,
}

/// etcd's values for other methods.
const NOT_COUNTED: Figures = Figures {
    request_count: -1,
    request_bytes: -1,
    response_count: -1,
    response_bytes: -1,
    content: String::new(),
};

fn decode<M: Message + Default>(bytes: impl AsRef<[u8]>) -> Option<M> {
    M::decode(bytes.as_ref()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_responses_of_any_length_are_found() {
        let header = Some(pb::ResponseHeader {
            cluster_id: u64::MAX,
            member_id: u64::MAX,
            revision: i64::MAX,
            raft_term: u64::MAX,
        });
        for (pairs, count) in [(0, 0), (0, 5), (1, 1), (2, 32), (9, 128), (99, 1 << 40)] {
            for byte in [0, 0x20, 0xff] {
                let pair =
                    api::mvccpb::KeyValue { value: vec![byte; 40].into(), ..Default::default() };
                let range =
                    pb::RangeResponse { header, kvs: vec![pair; pairs], more: byte == 0, count };
                assert_eq!(count_of_range(&range.encode_to_vec()), count);
                let delete =
                    pb::DeleteRangeResponse { header, deleted: count, prev_kvs: range.kvs };
                assert_eq!(count_of_delete(&delete.encode_to_vec()), count);
            }
        }
    }
}
