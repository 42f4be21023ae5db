//! Reads past events with a watch, up to the revision at which a request began.
//!
//! One revision can have any number of events. Quorate sends them in fragments. etcd is not asked for
//! fragments, because it needs quadratic time for them: most of a minute for 500,000 deletions.

use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use api::etcdserverpb as pb;
use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::watch_request::RequestUnion;
use api::mvccpb::Event;
use bytes::Bytes;
use prost::Message;
use tokio::time::timeout;

use crate::store::{Keys, Store, with_remedy};

/// A member ignores a progress request while the watcher catches up, so it is repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// Which events are read.
pub(crate) struct Wanted<'a> {
    pub keys: &'a Keys,
    /// The events follow this revision.
    pub after: i64,
    pub filters: &'a [FilterType],
    /// A larger response is not received, and the error is [`TooLarge`].
    pub response_bytes_max: usize,
}

/// What a watch has returned.
pub(crate) enum Step {
    Event(Event),
    /// All events up to this revision have been passed on.
    Reached(i64),
    /// The history before this revision is compacted, and the events continue after it.
    Compacted(i64),
}

/// The error for a response above [`Wanted::response_bytes_max`].
#[derive(Debug, thiserror::Error)]
#[error("the member would send {} of events at once; enter a longer prefix", readable::size(*.0))]
pub(crate) struct TooLarge(u64);

/// [`pb::WatchResponse`] with encoded events, which need a fraction of the memory of decoded ones.
#[derive(Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    header: Option<pb::ResponseHeader>,
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(int64, tag = "5")]
    compact_revision: i64,
    #[prost(string, tag = "6")]
    cancel_reason: String,
    #[prost(bool, tag = "7")]
    fragment: bool,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    events: Vec<Bytes>,
}

/// Calls `receive` until the watch has reached [`Store::revision`], or until it breaks. The caller
/// limits the time.
pub(crate) async fn replay(
    store: &Store,
    mut wanted: Wanted<'_>,
    mut receive: impl FnMut(Step) -> ControlFlow<()>,
) -> Result<()> {
    'watch: while wanted.after < store.revision {
        let mut watch = open(store, &wanted).await?;
        loop {
            let response = next(&mut watch, wanted.response_bytes_max).await?;
            if response.canceled {
                if response.compact_revision <= wanted.after {
                    let reason = readable::printable(&response.cancel_reason);
                    bail!(with_remedy(anyhow!("the member has canceled the watch: {reason}")));
                }
                wanted.after = response.compact_revision;
                if receive(Step::Compacted(wanted.after)).is_break() {
                    break 'watch;
                }
                continue 'watch;
            }
            // Only without events does the header have the progress of the watch.
            let mut reached = response.header.unwrap_or_default().revision;
            for encoded in response.events {
                let event = Event::decode(encoded).context("cannot decode an event")?;
                reached = event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
                if receive(Step::Event(event)).is_break() {
                    break 'watch;
                }
                // The other requests of the page must not wait for a large response.
                tokio::task::consume_budget().await;
            }
            let is_whole = !response.created && !response.fragment;
            if is_whole && (receive(Step::Reached(reached)).is_break() || reached >= store.revision)
            {
                break 'watch;
            }
        }
    }
    Ok(())
}

async fn open(store: &Store, wanted: &Wanted<'_>) -> Result<client::Exchange> {
    let Store { session, endpoint, .. } = store;
    // Only Quorate has this method, and an empty request asks for nothing.
    let empty = usage::Request::default();
    let usage: Result<usage::Report, _> = session.call(endpoint, usage::METHOD, &empty).await;
    let unimplemented = api::Code::Unimplemented as u32;
    let is_etcd = matches!(usage, Err(client::Error::Status { code, .. }) if code == unimplemented);
    let (key, range_end) = wanted.keys.bounds();
    let create = pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: wanted.after + 1,
        filters: wanted.filters.iter().map(|filter| *filter as i32).collect(),
        fragment: !is_etcd,
        ..Default::default()
    };
    let mut watch = session.connect(endpoint).await?.exchange("/etcdserverpb.Watch/Watch").await?;
    watch.send(&pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
    Ok(watch)
}

/// The next response; without one, the member is asked for the progress.
async fn next(watch: &mut client::Exchange, bytes_max: usize) -> Result<Response> {
    let bytes = loop {
        if let Ok(bytes) = timeout(PROGRESS_INTERVAL, watch.next_length()).await {
            break bytes?;
        }
        let progress = RequestUnion::ProgressRequest(Default::default());
        watch.send(&pb::WatchRequest { request_union: Some(progress) })?;
    };
    if bytes > bytes_max {
        bail!(TooLarge(bytes as u64));
    }
    watch.next().await?.context("the member has ended the watch")
}
