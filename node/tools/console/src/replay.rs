//! Reads past events with a watch, up to the revision at which a request began.

use std::ops::ControlFlow;

use anyhow::{Result, anyhow};
use api::etcdserverpb as pb;
use api::etcdserverpb::watch_create_request::FilterType;
use connect::{Replay, ReplayError, Step};

use crate::store::{Keys, Store, with_remedy};

/// Which events are read.
pub(crate) struct Wanted<'a> {
    pub keys: &'a Keys,
    /// The events follow this revision.
    pub after: i64,
    pub filters: &'a [FilterType],
    /// A larger response is not received; see [`is_too_large`].
    pub response_bytes_max: usize,
}

/// Calls `receive` until the watch has reached [`Store::revision`], or until it breaks. The caller
/// limits the time.
pub(crate) async fn replay(
    store: &Store,
    wanted: Wanted<'_>,
    receive: impl FnMut(Step) -> ControlFlow<()>,
) -> Result<()> {
    let Store { session, endpoint, revision, .. } = store;
    if wanted.after >= *revision {
        return Ok(());
    }
    // Only Quorate has this method, and an empty request asks for nothing.
    let empty = usage::Request::default();
    let usage: Result<usage::Report, _> = session.call(endpoint, usage::METHOD, &empty).await;
    let unimplemented = api::Code::Unimplemented as u32;
    let is_etcd = matches!(usage, Err(client::Error::Status { code, .. }) if code == unimplemented);
    let (key, range_end) = wanted.keys.bounds();
    let watch = pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: wanted.after + 1,
        filters: wanted.filters.iter().map(|filter| *filter as i32).collect(),
        fragment: !is_etcd,
        ..Default::default()
    };
    let replay = Replay { watch, last: *revision, response_bytes_max: wanted.response_bytes_max };
    let result = replay.run(&mut session.connect(endpoint).await?, receive).await;
    result.map_err(|error| with_remedy(anyhow!(error)))
}

/// Whether a replay has failed because of [`Wanted::response_bytes_max`].
pub(crate) fn is_too_large(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ReplayError::TooLarge(_)))
}
