//! A watcher that the member creates for itself.

use std::sync::Arc;

use api::etcdserverpb as pb;
use bytes::Bytes;
use mvcc::watch::{Response, WatchStream};
use tokio::sync::Notify;

use crate::call::context::Context;
use crate::handlers::reader::Reader;

/// Watches one range.
pub(crate) struct Watcher {
    stream: WatchStream,
    wake: Arc<Notify>,
}

impl Watcher {
    /// Without a `reader`, no permission is checked. The other arguments are those of a watch request.
    pub(crate) fn new(
        context: &Context,
        reader: Option<&Arc<Reader>>,
        key: &[u8],
        end: &[u8],
        start_revision: i64,
    ) -> Self {
        let wake = Arc::new(Notify::new());
        let stream = context.member.state.get().mvcc.watch_stream({
            let wake = wake.clone();
            Box::new(move || wake.notify_one())
        });
        if let Some(reader) = reader {
            stream.set_permit(reader.clone());
        }
        stream.create(&pb::WatchCreateRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(end),
            start_revision,
            ..Default::default()
        });
        Self { stream, wake }
    }

    /// The next events. Any other response means that the watcher has ended, because it has no
    /// permission, or has fallen behind a compaction; a snapshot from the raft leader can cause that.
    /// Safe to cancel.
    pub(crate) async fn next(&self) -> Response {
        // A range that is written without pause must not occupy the runtime.
        tokio::task::coop::consume_budget().await;
        loop {
            match self.stream.next() {
                None => self.wake.notified().await,
                Some(Response::Created { .. }) => {}
                Some(response) => return response,
            }
        }
    }
}
