//! The fields of `apply request took too long` for reads.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::response_op::Response;
use prost::Message as _;
use server::{Member, request_text};

use super::ranged::Ranged;

const RANGE_PREFIX: &str = "read-only range ";

/// A range that is being served. During a stall most clients give up before the member does, so a
/// range that is dropped is counted and logged too, as in etcd.
pub(super) struct TimedRange<'a> {
    member: &'a Member,
    request: &'a pb::RangeRequest,
    began: Instant,
    has_ended: bool,
}

impl<'a> TimedRange<'a> {
    pub(super) fn new(member: &'a Member, request: &'a pb::RangeRequest, began: Instant) -> Self {
        TimedRange { member, request, began, has_ended: false }
    }

    pub(super) fn end(mut self, result: &Result<Ranged, api::Error>) {
        self.has_ended = true;
        let took = self.began.elapsed();
        self.member.stats.count_request("Range", result.is_ok(), took);
        self.member.note_read(RANGE_PREFIX, took, || {
            let result = match result {
                Ok(ranged) => Ok(format!(
                    "range_response_count:{} size:{}",
                    ranged.pairs(),
                    ranged.encoded_len()
                )),
                Err(error) => Err(error.to_string()),
            };
            (request_text::of_range(self.request), result)
        });
    }
}

impl Drop for TimedRange<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            let describe = || {
                let error = "context canceled".to_owned();
                (request_text::of_range(self.request), Err(error))
            };
            let took = self.began.elapsed();
            self.member.stats.count_request("Range", false, took);
            self.member.note_read(RANGE_PREFIX, took, describe);
        }
    }
}

/// Logs a transaction without changes, if it was slow.
pub(super) fn note_txn(
    member: &Member,
    request: &pb::TxnRequest,
    took: Duration,
    result: &Result<pb::TxnResponse, mvcc::Error>,
) {
    member.note_read("read-only txn ", took, || {
        let result = result.as_ref().map(of_txn_response);
        let result = result.map_err(|error| server::from_mvcc(error).to_string());
        (request_text::of_txn(request), result)
    });
}

fn of_txn_response(response: &pb::TxnResponse) -> String {
    let counts = response.responses.iter().filter_map(|op| match &op.response {
        Some(Response::ResponseRange(range)) => {
            Some(format!("range_response_count:{}", range.kvs.len()))
        }
        _ => None,
    });
    let counts: Vec<String> = counts.collect();
    format!("responses:<{}> size:{}", counts.join(" "), response.encoded_len())
}
