//! Range requests, with etcd's rules for order, filters and limit.
//!
//! - The limit applies after sorting and filtering. With an order other than that of the keys, the
//!   whole range is visited in the index; with a revision filter or by value, it is read too.
//! - `count` is the number of keys in the range, regardless of limit and filters.
//! - `header.revision` is the current revision, also for a read of an older one.
//! - `keys_only` is answered from the index, except for keys with a lease and for replaced revisions.
//!   It shows the leases, as in etcd 3.6; etcd 3.7 leaves them out.

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use pb::range_request::{SortOrder, SortTarget};

use crate::{Error, First, Listing, RangeOptions, ReadView};

/// Answers a range request from a view. The caller has validated the key and the sort options;
/// unknown options count as the default.
pub fn range_request(
    view: &dyn ReadView,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, Error> {
    range_with_total(view, request, true)
}

/// Like [`range_request`], but without `total_count` only the returned pairs are counted.
pub(crate) fn range_with_total(
    view: &dyn ReadView,
    request: &pb::RangeRequest,
    total_count: bool,
) -> Result<pb::RangeResponse, Error> {
    let sort = Sort::of(request);
    let limit = match request.limit {
        _ if !is_key_order(request) || has_revision_filters(request) => 0,
        // One more pair shows whether there are more.
        limit if limit > 0 => limit.saturating_add(1),
        limit => limit,
    };
    let is_cut = request.limit > 0 && !has_revision_filters(request);
    let by_index = sort.as_ref().filter(|sort| is_cut && sort.target != SortTarget::Value);
    let first = by_index.map(|&Sort { target, descending }| {
        let count = usize::try_from(request.limit).unwrap_or(usize::MAX).saturating_add(1);
        First { count, target, descending }
    });
    let result = view.range(&RangeOptions {
        key: &request.key,
        end: &request.range_end,
        revision: request.revision,
        limit,
        count_only: request.count_only,
        keys_only: request.keys_only && request.sort_target() != SortTarget::Value,
        with_leases: true,
        total_count,
        first,
        meter: None,
    })?;
    let mut kvs = result.kvs;
    if has_revision_filters(request) {
        kvs.retain(|kv| passes_revision_filters(request, kv));
    }
    if let Some(sort) = sort {
        sort.apply(&mut kvs);
    }
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
    let more = limit.is_some_and(|limit| kvs.len() > limit);
    kvs.truncate(limit.unwrap_or(usize::MAX));
    if request.keys_only {
        for kv in &mut kvs {
            kv.value = Bytes::new();
        }
    }
    Ok(pb::RangeResponse {
        header: Some(pb::ResponseHeader {
            revision: result.revision,
            ..pb::ResponseHeader::default()
        }),
        kvs,
        more,
        count: result.count,
    })
}

impl Listing {
    /// Whether the response has all pairs of the range, as they are stored.
    pub fn answers(request: &pb::RangeRequest) -> bool {
        let is_whole = request.limit <= 0 && !request.keys_only && !request.count_only;
        is_whole && is_key_order(request) && !has_revision_filters(request)
    }
}

/// Whether the request wants the order of the index, so that a read can end at its limit.
pub fn is_key_order(request: &pb::RangeRequest) -> bool {
    request.sort_target() == SortTarget::Key && request.sort_order() != SortOrder::Descend
}

/// Whether the request filters by revision, which range streams do not support.
pub fn has_revision_filters(request: &pb::RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

fn passes_revision_filters(request: &pb::RangeRequest, kv: &KeyValue) -> bool {
    let within = |revision: i64, min: i64, max: i64| {
        (min == 0 || revision >= min) && (max == 0 || revision <= max)
    };
    within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(kv.create_revision, request.min_create_revision, request.max_create_revision)
}

struct Sort {
    target: SortTarget,
    descending: bool,
}

impl Sort {
    /// The sort to apply, or `None` if the pairs are already in the wanted order.
    ///
    /// A target without an order sorts ascending.
    fn of(request: &pb::RangeRequest) -> Option<Self> {
        (!is_key_order(request)).then(|| Self {
            target: request.sort_target(),
            descending: request.sort_order() == SortOrder::Descend,
        })
    }

    /// Sorts the pairs; equal ones stay in key order, in both directions.
    fn apply(&self, kvs: &mut [KeyValue]) {
        match self.target {
            SortTarget::Key => kvs.reverse(),
            SortTarget::Version => self.by(kvs, |a, b| a.version.cmp(&b.version)),
            SortTarget::Create => self.by(kvs, |a, b| a.create_revision.cmp(&b.create_revision)),
            SortTarget::Mod => self.by(kvs, |a, b| a.mod_revision.cmp(&b.mod_revision)),
            SortTarget::Value => self.by(kvs, |a, b| a.value.cmp(&b.value)),
        }
    }

    fn by(&self, kvs: &mut [KeyValue], order: impl Fn(&KeyValue, &KeyValue) -> std::cmp::Ordering) {
        kvs.sort_by(|a, b| if self.descending { order(b, a) } else { order(a, b) });
    }
}
