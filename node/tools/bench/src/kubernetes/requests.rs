//! The requests of a kube-apiserver, with the headers that etcd's Go client adds.
//!
//! A write is a transaction that compares the key's revision, puts the key if it is unchanged, and
//! reads it otherwise. As in etcd's Go client, a connection sends a different `grpc-timeout` with
//! each call, and a ping when data arrives.

use api::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
    compare, request_op, watch_request,
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request};

use super::traffic::{Object, RESOURCES};
use crate::random::Random;

/// An API server gives a write 34 seconds.
const TIMEOUT_US: u64 = 34_000_000;
/// The part of that time which the API server has used before it calls the store, at most.
const TIMEOUT_USED_US_MAX: u64 = 5_000;

/// Adds the time that is left for the request with this number. It differs between requests, so
/// HPACK cannot replace it by an index.
pub(super) fn add_timeout(request: &mut Request<()>, number: usize) {
    const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
    let left = TIMEOUT_US - Random::seeded(number as u64).next_u64() % TIMEOUT_USED_US_MAX;
    let value = HeaderValue::try_from(format!("{left}u")).expect("digits and a letter");
    request.headers_mut().insert(TIMEOUT, value);
}

/// A put of random bytes. They begin with `number`, by which a watcher finds the request.
pub(super) fn put(object: Object, number: usize) -> RequestOp {
    let size = RESOURCES[object.resource].value_bytes;
    let mut random = Random::seeded(number as u64);
    let mut value = Vec::with_capacity(size + 8);
    value.extend(number.to_le_bytes());
    while value.len() < size {
        value.extend_from_slice(&random.next_u64().to_le_bytes());
    }
    value.truncate(size);
    RequestOp {
        request: Some(request_op::Request::RequestPut(PutRequest {
            key: object.key(),
            value: value.into(),
            ..Default::default()
        })),
    }
}

/// The `number` of the [`put`] that wrote a value.
pub(super) fn number_of(value: &[u8]) -> Option<usize> {
    value.first_chunk().copied().map(usize::from_le_bytes)
}

/// Writes the object if it is still at `revision`, and reads it otherwise.
pub(super) fn update(object: Object, revision: i64, number: usize) -> TxnRequest {
    let key = object.key();
    TxnRequest {
        compare: vec![Compare {
            result: compare::CompareResult::Equal.into(),
            target: compare::CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(compare::TargetUnion::ModRevision(revision)),
            ..Default::default()
        }],
        success: vec![put(object, number)],
        failure: vec![RequestOp {
            request: Some(request_op::Request::RequestRange(RangeRequest {
                key,
                ..Default::default()
            })),
        }],
    }
}

/// A linearizable read.
pub(super) fn get(object: Object) -> RangeRequest {
    RangeRequest { key: object.key(), limit: 1, ..Default::default() }
}

/// A watch of all objects of a resource, for the changes after `revision`.
pub(super) fn watch(resource: usize, revision: i64) -> WatchRequest {
    let prefix = RESOURCES[resource].prefix;
    let create = WatchCreateRequest {
        key: Bytes::from_static(prefix.as_bytes()),
        // `0` is the character after `/`.
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        start_revision: revision + 1,
        prev_kv: true,
        progress_notify: true,
        ..Default::default()
    };
    WatchRequest { request_union: Some(watch_request::RequestUnion::CreateRequest(create)) }
}
