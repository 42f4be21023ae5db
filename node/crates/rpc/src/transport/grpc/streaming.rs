//! Sends the messages of a streaming response: those that its handler queues, and those that another
//! thread passes to its [`Outlet`].

use std::sync::Arc;

use super::response::{self, PREFIX_BYTES};
use crate::call::stream::{Outgoing, Outlet, Responses};
use crate::limits::memory::Memory;
use crate::method::Method;
use crate::observation::call_metrics::CallMetrics;
use crate::status::Status;
use crate::transport::link::Outbound;

/// Sends the messages after the headers, as fast as the client receives them. Returns the status for
/// the trailers.
pub(super) async fn send(
    to: &Outbound,
    mut responses: Responses,
    first: Option<Outgoing>,
    method: Option<&'static Method>,
    gzip: bool,
    metrics: &Arc<CallMetrics>,
    memory: &Arc<Memory>,
) -> Result<(), Status> {
    if let Some(method) = method
        && !gzip
    {
        let to = to.clone();
        let _ = responses.outlet.set(Box::new(Direct { to, method, metrics: metrics.clone() }));
    }
    let mut next = first;
    loop {
        let mut data = match next {
            Some(Outgoing::Message(data)) => data,
            Some(Outgoing::End(result)) => return result,
            // The handler ended without a status: the member is stopping.
            None => return Err(api::Error::Stopped.into()),
        };
        if let Some(method) = method {
            metrics.send(method, data.len() - PREFIX_BYTES);
        }
        if gzip {
            data = response::compress(data, memory).await;
        }
        to.data(data, false);
        to.drained().await;
        next = responses.receiver.recv().await;
    }
}

/// The outlet of a stream whose headers were sent. It keeps the order of messages, because the
/// connection drops a queued one only when it is in the output.
struct Direct {
    to: Outbound,
    method: &'static Method,
    metrics: Arc<CallMetrics>,
}

impl Outlet for Direct {
    fn try_send(&self, parts: &[&[u8]]) -> bool {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let is_sent = self.to.try_data(PREFIX_BYTES + length, |output| {
            output.extend_from_slice(&response::prefix(false, length));
            parts.iter().for_each(|part| output.extend_from_slice(part));
        });
        if is_sent {
            self.metrics.send(self.method, length);
        }
        is_sent
    }

    fn flush(&self) {
        self.to.flush();
    }

    fn wake(&self) {
        self.to.wake();
    }
}
