//! Sends the messages of a streaming response: those that its handler queues, and those that another
//! thread passes to its [`Outlet`].

use super::response::{self, PREFIX_BYTES};
use crate::call_metrics::Counters;
use crate::link::Outbound;
use crate::status::Status;
use crate::stream::{Outgoing, Outlet, Responses};

/// Sends the messages after the headers, as fast as the client receives them. Returns the status for
/// the trailers.
pub(super) async fn send(
    to: &Outbound,
    mut responses: Responses,
    first: Option<Outgoing>,
    counters: Option<&'static Counters>,
    gzip: bool,
) -> Result<(), Status> {
    if let (Some(counters), false) = (counters, gzip) {
        let to = to.clone();
        let _ = responses.outlet.set(Box::new(Direct { to, counters }));
    }
    let mut next = first;
    loop {
        let mut data = match next {
            Some(Outgoing::Message(data)) => data,
            Some(Outgoing::End(result)) => return result,
            // The handler ended without a status: the member is stopping.
            None => return Err(api::Error::Stopped.into()),
        };
        if let Some(counters) = counters {
            counters.send(data.len() - PREFIX_BYTES);
        }
        if gzip {
            data = response::compress(data).await;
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
    counters: &'static Counters,
}

impl Outlet for Direct {
    fn try_send(&self, parts: &[&[u8]]) -> bool {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let is_sent = self.to.try_data(PREFIX_BYTES + length, |output| {
            output.extend_from_slice(&response::prefix(false, length));
            parts.iter().for_each(|part| output.extend_from_slice(part));
        });
        if is_sent {
            self.counters.send(length);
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
