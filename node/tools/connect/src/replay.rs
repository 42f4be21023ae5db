//! Reads past events with a watch, up to a revision.

use std::ops::ControlFlow;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_request::RequestUnion;
use api::mvccpb::Event;
use bytes::Bytes;
use client::{Connection, Error, Exchange};
use prost::Message;
use tokio::time::timeout;

use crate::target::within;

/// A member ignores a progress request while the watcher catches up, so it is repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);

/// The longest wait for one response.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(60);

/// Which events are read.
pub struct Replay {
    /// The keys, the filters and the first revision. Do not ask etcd for fragments, because it needs
    /// quadratic time for them: most of a minute for 500,000 deletions in one revision.
    pub watch: pb::WatchCreateRequest,
    /// The last revision that is waited for. Its response may have later events.
    pub last: i64,
    /// A larger response is not received.
    pub response_bytes_max: usize,
}

/// What a watch has returned.
pub enum Step {
    Event(Event),
    /// All events up to this revision have been passed on.
    Reached(i64),
    /// The history up to this revision is compacted, and the events continue after it.
    Compacted(i64),
}

/// Why a replay has ended early.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("the member would send {} of events at once; use a longer prefix", readable::size(*.0))]
    TooLarge(u64),
    #[error(transparent)]
    Call(#[from] Error),
}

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

impl Replay {
    /// Calls `receive` until the watch has reached the last revision, or until it breaks.
    ///
    /// # Errors
    /// The member has canceled the watch, is silent for a minute, or would send too much.
    pub async fn run(
        mut self,
        connection: &mut Connection,
        mut receive: impl FnMut(Step) -> ControlFlow<()>,
    ) -> Result<(), ReplayError> {
        'watch: while self.watch.start_revision <= self.last {
            let opened = connection.exchange("/etcdserverpb.Watch/Watch");
            let mut watch = within(RESPONSE_TIME_MAX, opened).await?;
            send(&mut watch, RequestUnion::CreateRequest(self.watch.clone()))?;
            let mut is_created = false;
            loop {
                let response = self.next(&mut watch, is_created).await?;
                is_created = true;
                if response.compact_revision >= self.watch.start_revision {
                    self.watch.start_revision = response.compact_revision.saturating_add(1);
                    if receive(Step::Compacted(response.compact_revision)).is_break() {
                        break 'watch;
                    }
                    continue 'watch;
                }
                if response.canceled {
                    let code = api::Code::Canceled as u32;
                    return Err(Error::Status { code, text: response.cancel_reason }.into());
                }
                // Only without events does the header have the progress of the watch.
                let mut reached = response.header.unwrap_or_default().revision;
                for encoded in response.events {
                    let event = Event::decode(encoded).map_err(|error| {
                        Error::Broken(format!("cannot decode an event: {error}"))
                    })?;
                    reached = event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
                    if receive(Step::Event(event)).is_break() {
                        break 'watch;
                    }
                    // The other tasks of the caller must not wait for a large response.
                    tokio::task::consume_budget().await;
                }
                let is_whole = !response.created && !response.fragment;
                if is_whole && (receive(Step::Reached(reached)).is_break() || reached >= self.last)
                {
                    break 'watch;
                }
            }
        }
        Ok(())
    }

    /// The next response; without one, the member is asked for the progress. Before the watch is
    /// confirmed, etcd could send that answer ahead of the events.
    async fn next(&self, watch: &mut Exchange, is_created: bool) -> Result<Response, ReplayError> {
        let length = async {
            loop {
                match timeout(PROGRESS_INTERVAL, watch.next_length()).await {
                    Ok(bytes) => return bytes,
                    Err(_) if is_created => {
                        send(watch, RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))?;
                    }
                    Err(_) => {}
                }
            }
        };
        let bytes = within(RESPONSE_TIME_MAX, length).await?;
        if bytes > self.response_bytes_max {
            return Err(ReplayError::TooLarge(bytes as u64));
        }
        let response = within(RESPONSE_TIME_MAX, watch.next()).await?;
        Ok(response.ok_or_else(|| Error::Broken("the member has ended the watch".to_owned()))?)
    }
}

fn send(watch: &mut Exchange, request: RequestUnion) -> Result<(), Error> {
    watch.send(&pb::WatchRequest { request_union: Some(request) })
}
