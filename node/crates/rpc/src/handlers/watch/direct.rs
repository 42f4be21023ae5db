//! Copies events into the buffer of their connection, on the applier's thread or in the stream's
//! task. Every case that needs more than that is left to the queue of the stream's `Sender`.

use std::sync::Arc;

use failpoint::failpoint;
use mvcc::Mvcc;
use mvcc::watch::{PriorRecords, Response, Sink};

use crate::call::context::Context;
use crate::call::stream::Bypass;
use crate::handlers::unconfirmed::Unconfirmed;
use crate::shared::cold_reads::without_disk;

/// The direct path of one stream.
#[derive(Clone)]
pub(super) struct Direct {
    pub context: Arc<Context>,
    pub unconfirmed: Arc<Unconfirmed>,
    pub bypass: Bypass,
}

impl Direct {
    /// Sends a response from the stream's task. Returns false if the caller must queue it.
    pub(super) async fn send_from_task(&self, mvcc: &Mvcc, response: &Response) -> bool {
        let (Response::Events { .. }, Some(outlet)) = (response, self.bypass.outlet()) else {
            return false;
        };
        if self.send(mvcc, response, usize::MAX).is_none() {
            // The connection's task can empty the buffer and the queue. Otherwise one queued message
            // would make the rest of a burst use the queue too.
            tokio::task::yield_now().await;
            if self.send(mvcc, response, usize::MAX).is_none() {
                return false;
            }
        }
        // Not `flush`: other streams of the connection may have events too.
        outlet.wake();
        true
    }
}

impl Sink for Direct {
    fn send(
        &self,
        store: &dyn PriorRecords,
        response: &Response,
        bytes_max: usize,
    ) -> Option<usize> {
        failpoint!("beforeSendWatchResponse", is set => return None);
        let outlet = self.bypass.free_outlet()?;
        if !self.unconfirmed.is_checked() {
            return None;
        }
        let context = &self.context;
        // A larger response may need fragments.
        let bytes_max = bytes_max.min(context.config.message_bytes_max().saturating_sub(1));
        let send = |parts: &[&[u8]]| outlet.try_send(parts);
        // Neither the applier nor a serving thread may wait for a previous pair. Nothing is sent then.
        let bytes =
            without_disk(|| response.send_encoded(store, context.header(0), bytes_max, send))??;
        context.member.stats.events.inc_by(response.event_count() as u64);
        Some(bytes)
    }

    fn flush(&self) {
        if let Some(outlet) = self.bypass.outlet() {
            outlet.flush();
        }
    }
}
