//! The names and attributes of spans, which are etcd's (`otelgrpc`, `v3_server.go`).
//!
//! Each sampled call has a span. Some requests have a child of it, which names their keys but never a
//! value or a password.

use std::net::SocketAddr;

use api::Code;
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use bytes::Bytes;
use http::HeaderMap;
use metrics::{Computed, Registry};
use telemetry::trace::Value::{Bool, Int};
use telemetry::trace::{self, Attribute, Span, Value};

use crate::status::Status;

/// The name and the attributes of the span of a request, if it has one.
pub(crate) type Child = Option<(&'static str, Vec<Attribute>)>;

/// Starts the span of a call that has arrived at the address `local`.
pub(crate) fn of_call(
    service: &str,
    name: &str,
    metadata: &HeaderMap,
    local: Option<SocketAddr>,
) -> Span {
    Span::of_call(metadata, || {
        let method = format!("{service}/{name}");
        let mut attributes =
            vec![("rpc.method", Value::text(&method)), ("rpc.system.name", Value::text("grpc"))];
        if let Some(local) = local {
            let address = local.ip().to_canonical().to_string();
            attributes.push(("server.address", Value::Text(address)));
            attributes.push(("server.port", Int(local.port().into())));
        }
        (method, attributes)
    })
}

/// Adds the message of an error to the span of a call, before [`end`].
pub(crate) fn describe_error(span: &Span, status: &Status) {
    if is_fault_of_server(status.code) {
        span.set_error(&status.message);
    }
}

/// Ends the span of a call.
pub(crate) fn end(span: &Span, code: Code) {
    span.end(|| {
        if is_fault_of_server(code) {
            // An empty description does not replace an earlier one.
            span.set_error("");
        }
        ("rpc.response.status_code", Value::Text(code_name(code)))
    });
}

/// Only these codes make a span an error, by the conventions of OpenTelemetry.
fn is_fault_of_server(code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss)
}

/// The name in gRPC's specification, such as `NOT_FOUND`.
fn code_name(code: Code) -> String {
    match code {
        Code::OK => "OK".to_owned(),
        Code::Canceled => "CANCELLED".to_owned(),
        _ => {
            let name = code.name().chars().enumerate();
            name.flat_map(|(index, letter)| {
                let separator = (index > 0 && letter.is_ascii_uppercase()).then_some('_');
                separator.into_iter().chain([letter.to_ascii_uppercase()])
            })
            .collect()
        }
    }
}

/// `KV.Range`
pub(crate) fn range(request: &pb::RangeRequest) -> Child {
    let (_, mut attributes) = range_stream(request)?;
    attributes.push(("keys_only", Bool(request.keys_only)));
    Some(("range", attributes))
}

/// `KV.RangeStream`
pub(crate) fn range_stream(request: &pb::RangeRequest) -> Child {
    let attributes = vec![
        ("range_begin", Value::text(&request.key)),
        ("range_end", Value::text(&request.range_end)),
        ("rev", Int(request.revision)),
        ("limit", Int(request.limit)),
        ("count_only", Bool(request.count_only)),
    ];
    Some(("range_streaming", attributes))
}

/// `KV.Put`
pub(crate) fn put(request: &pb::PutRequest) -> Child {
    Some(("put", vec![("key", Value::text(&request.key))]))
}

/// `KV.DeleteRange`
pub(crate) fn delete_range(request: &pb::DeleteRangeRequest) -> Child {
    let attributes = vec![
        ("range_begin", Value::text(&request.key)),
        ("range_end", Value::text(&request.range_end)),
    ];
    Some(("delete_range", attributes))
}

/// `KV.Txn`
pub(crate) fn txn(request: &pb::TxnRequest) -> Child {
    fn first_key<'a>(mut keys: impl Iterator<Item = &'a Bytes>) -> Value {
        let key = keys.find(|key| !key.is_empty());
        Value::text(key.map_or(&[][..], |key| key))
    }
    let success = || request.success.iter().filter_map(|op| op.request.as_ref());
    let compared = request.compare.iter().map(|compare| &compare.key);
    let keys = success().filter_map(|op| match op {
        Request::RequestRange(range) => Some(&range.key),
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) => Some(&delete.key),
        Request::RequestTxn(_) => None,
    });
    let kind = success().next().map_or("", |op| match op {
        Request::RequestRange(_) => "range",
        Request::RequestPut(_) => "put",
        Request::RequestDeleteRange(_) => "delete_range",
        Request::RequestTxn(_) => "txn",
    });
    let lease = success().find_map(|op| match op {
        Request::RequestPut(put) => Some(put.lease),
        _ => None,
    });
    let attributes = vec![
        ("compare_first_key", first_key(compared)),
        ("success_first_key", first_key(keys)),
        ("success_first_type", Value::text(kind)),
        ("success_first_lease", Int(lease.unwrap_or(-1))),
        ("compare_len", Int(request.compare.len() as i64)),
        ("success_len", Int(request.success.len() as i64)),
        ("failure_len", Int(request.failure.len() as i64)),
        ("read_only", Bool(apply::is_read_only(request))),
    ];
    Some(("txn", attributes))
}

/// `KV.Compact`
pub(crate) fn compact(request: &pb::CompactionRequest) -> Child {
    let attributes = vec![("is_physical", Bool(request.physical)), ("rev", Int(request.revision))];
    Some(("compact", attributes))
}

/// The creation of a watcher in `Watch.Watch`.
pub(crate) fn watch(request: &pb::WatchCreateRequest) -> Child {
    let attributes = vec![
        ("key", Value::text(&request.key)),
        ("range_end", Value::text(&request.range_end)),
        ("start_rev", Int(request.start_revision)),
        ("progress_notify", Bool(request.progress_notify)),
        ("prev_kv", Bool(request.prev_kv)),
        ("fragment", Bool(request.fragment)),
    ];
    Some(("watch", attributes))
}

/// `Lease.LeaseGrant`
pub(crate) fn lease_grant(request: &pb::LeaseGrantRequest) -> Child {
    let attributes = vec![("id", Int(request.id)), ("ttl", Int(request.ttl))];
    Some(("lease_grant", attributes))
}

/// `Lease.LeaseRevoke`
pub(crate) fn lease_revoke(request: &pb::LeaseRevokeRequest) -> Child {
    Some(("lease_revoke", vec![("id", Int(request.id))]))
}

/// One renewal in `Lease.LeaseKeepAlive`.
pub(crate) fn lease_renew(request: &pb::LeaseKeepAliveRequest) -> Child {
    Some(("lease_renew", vec![("id", Int(request.id))]))
}

/// Declares the metrics.
pub(crate) fn declare_metrics(registry: &mut Registry) {
    Computed::new(|| Some(()))
        .counter(
            "quorate_tracing_spans_sent_total",
            "Spans that the collector has accepted.",
            |()| trace::spans_sent(),
        )
        .counter(
            "quorate_tracing_spans_dropped_total",
            "Spans that were lost because the collector was too slow or their export failed.",
            |()| trace::spans_dropped(),
        )
        .register(registry);
}
