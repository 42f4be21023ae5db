//! The watch streams of a member: moves the responses of the hub to the connections of clients.
//!
//! As in the server, a stream and the catching up of watchers continue only after a wake-up of the
//! hub, so a lost one leaves a watcher behind.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_request::RequestUnion as WatchRequest;
use mvcc::watch::{PriorRecords, Response, Sink, SyncStep, Wake, WatchStream, fragments};
use platform::Rng;
use prost::Message as _;

use super::{Action, Context, Local, Running};
use crate::Breakage;
use crate::properties::Checked;

pub(super) struct Stream {
    pub hub: WatchStream,
    token: Option<String>,
    connection: Connection,
    is_due: Flag,
    /// It waits for its client to read.
    is_stalled: bool,
}

/// A wake-up that has not been served yet.
#[derive(Clone, Default)]
pub(super) struct Flag(Arc<AtomicBool>);

/// The responses that a client has not read yet.
#[derive(Clone)]
struct Connection {
    responses: Arc<Mutex<Vec<pb::WatchResponse>>>,
    responses_max: usize,
    has_direct_events: Flag,
}

impl Running {
    /// Opens the stream of a client.
    pub(crate) fn open_stream(&mut self, client: usize, token: Option<String>, context: &Context) {
        let is_due = Flag::default();
        is_due.set();
        let connection = Connection {
            responses: Arc::default(),
            responses_max: context.settings.connection_responses,
            has_direct_events: Flag::default(),
        };
        let sink = Box::new(connection.clone());
        let hub = self.applier.mvcc().watch_stream_with_sink(is_due.wake(), sink);
        self.streams.insert(client, Stream { hub, token, connection, is_due, is_stalled: false });
    }

    pub(crate) fn close_stream(&mut self, client: usize) {
        self.streams.remove(&client);
    }

    /// Handles a request on an open stream.
    pub(crate) fn write_stream(&self, client: usize, request: WatchRequest, context: &Context) {
        let stream = &self.streams[&client];
        match request {
            WatchRequest::CreateRequest(create) => {
                let key = create.key.clone();
                let range_end = create.range_end.clone();
                let range = pb::RangeRequest { key, range_end, ..Default::default() };
                match self.permit(stream.token.as_deref(), context, |check| check.range(&range)) {
                    Ok(_) => stream.hub.create(&create),
                    Err(error) => stream.hub.refuse(&error.status_text()),
                }
            }
            WatchRequest::CancelRequest(cancel) => stream.hub.cancel(cancel.watch_id),
            WatchRequest::ProgressRequest(_) => stream.hub.request_progress(),
        }
    }

    /// The client reads what its connection has.
    pub(crate) fn read_stream(
        &mut self,
        client: usize,
        context: &mut Context<'_>,
    ) -> Vec<pb::WatchResponse> {
        let stream = self.streams.get_mut(&client).expect("the client has opened it");
        if std::mem::take(&mut stream.is_stalled) {
            stream.is_due.set();
        }
        if stream.connection.has_direct_events.take() {
            context.counters.reach("events sent by the applier");
        }
        std::mem::take(&mut *stream.connection.responses())
    }

    /// Called after anything that may have caused a wake-up.
    pub(crate) fn schedule_streams(&mut self, context: &mut Context<'_>) {
        for (client, stream) in &self.streams {
            if !stream.is_stalled && stream.is_due.take() {
                let delay = context.rng.below(300);
                context.actions.push(Action::After(delay, Local::Stream(*client)));
            }
        }
        if self.must_sync_watchers.take() {
            context.after_step_pause(Local::SyncWatchers);
        }
    }

    pub(super) fn sync_watchers(&mut self, context: &mut Context<'_>) -> Checked {
        let step = self.applier.mvcc().sync_watchers(context.settings.step_records);
        if step.map_err(|error| self.violation(&error))? == SyncStep::More {
            context.counters.reach("watchers catch up in steps");
            self.must_sync_watchers.set();
        }
        Ok(())
    }

    pub(super) fn send_responses(&mut self, client: usize, context: &mut Context<'_>) -> Checked {
        let Some(stream) = self.streams.get_mut(&client).filter(|stream| !stream.is_stalled) else {
            return Ok(());
        };
        let sent = stream.send_responses(context);
        sent.map_err(|error| self.violation(&error))
    }
}

impl Stream {
    fn send_responses(&mut self, context: &mut Context<'_>) -> Result<(), mvcc::Error> {
        while let Some(response) = self.hub.next() {
            if self.connection.is_full() {
                if context.breakage == Breakage::DroppedEvents && response.event_count() > 0 {
                    continue;
                }
                self.hub.put_back(response);
                self.is_stalled = true;
                // `put_back` leaves nothing in the queue only if the hub has dropped the events.
                let is_shed = self.hub.waiting() == 0;
                context.counters.reach(if is_shed { "stream shed" } else { "stream stalled" });
                break;
            }
            let may_fragment = response.may_fragment();
            let message = response.into_message(self.hub.mvcc().as_ref())?;
            let bytes_max = if may_fragment { context.settings.fragment_bytes } else { usize::MAX };
            self.connection.responses().extend(fragments(message, bytes_max));
        }
        Ok(())
    }
}

impl Flag {
    /// A function for the hub that sets this flag.
    pub(super) fn wake(&self) -> Wake {
        let flag = self.clone();
        Box::new(move || flag.set())
    }

    fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Connection {
    fn responses(&self) -> MutexGuard<'_, Vec<pb::WatchResponse>> {
        self.responses.lock().expect("a run has one thread")
    }

    fn is_full(&self) -> bool {
        self.responses().len() >= self.responses_max
    }
}

impl Sink for Connection {
    fn send(
        &self,
        store: &dyn PriorRecords,
        response: &Response,
        bytes_max: usize,
    ) -> Option<usize> {
        if self.is_full() {
            return None;
        }
        response.send_encoded(store, pb::ResponseHeader::default(), bytes_max, |parts| {
            let message = pb::WatchResponse::decode(&parts.concat()[..]);
            self.responses().push(message.expect("the hub encodes a valid message"));
            true
        })
    }

    fn flush(&self) {
        self.has_direct_events.set();
    }
}
