//! Encloses a transaction in another one, so that etcd 3.5 and 3.6 apply it like Quorate.
//!
//! These releases look only at the outermost operations in two places:
//!
//! - A member that has not received the request removes its ranges before it checks them. So it
//!   applies the writes, although a range at a compacted or future revision fails the transaction.
//! - Before 3.5.33 and 3.6.14, only outermost puts make the alarm NOSPACE reject a transaction.
//!
//! A check before the proposal would miss a compaction or an alarm that enters the log first. The
//! enclosing transaction has no comparison, so its `failure` is never executed.

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, TxnResponse};

/// Whether etcd 3.5 or 3.6 could apply this valid transaction differently.
pub(super) fn is_needed(request: &TxnRequest) -> bool {
    let has_revision =
        |op: &Request| matches!(op, Request::RequestRange(range) if range.revision != 0);
    let has_own_put = ops(request).any(|op| matches!(op, Request::RequestPut(_)));
    ops(request).any(has_revision) || (!has_own_put && first_put(request).is_some())
}

/// Returns a transaction with the same effect, permissions and cost on a member of Quorate.
pub(super) fn enclose(request: TxnRequest) -> TxnRequest {
    let put =
        first_put(&request).map(|put| PutRequest { key: put.key.clone(), ..Default::default() });
    let op = |request| RequestOp { request: Some(request) };
    TxnRequest {
        compare: Vec::new(),
        failure: put.into_iter().map(|put| op(Request::RequestPut(put))).collect(),
        success: vec![op(Request::RequestTxn(request))],
    }
}

/// Returns the response to the transaction that was enclosed.
pub(super) fn disclose(mut response: TxnResponse) -> TxnResponse {
    let Some(Response::ResponseTxn(inner)) = response.responses.pop().and_then(|op| op.response)
    else {
        unreachable!("the applier returns a response for each operation of `success`");
    };
    TxnResponse { header: response.header, ..inner }
}

fn first_put(request: &TxnRequest) -> Option<&PutRequest> {
    ops(request).find_map(|op| match op {
        Request::RequestPut(put) => Some(put),
        Request::RequestTxn(nested) => first_put(nested),
        _ => None,
    })
}

fn ops(request: &TxnRequest) -> impl Iterator<Item = &Request> {
    request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref())
}
