//! The workload of watches: a client with several watches on one stream, which it resumes on the
//! next stream or after a cancellation.

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::watch_request::RequestUnion as WatchRequest;
use api::mvccpb::Event;
use bytes::Bytes;
use platform::Rng;

use super::Context;
use super::requests::{KEYS_BEGIN, KEYS_END, any_key};
use crate::properties::{Observation, revision_of};
use crate::settings::pick;
use crate::violation::{Checked, Violation};

const WATCHES: usize = 2;

const ALL_KEYS: (Bytes, Bytes) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));

/// The watch ID of a response that concerns the whole stream.
const WHOLE_STREAM: i64 = -1;

#[derive(Default)]
pub(crate) struct Watcher {
    watches: Vec<Watch>,
    last_id: i64,
    /// The requests that are not sent yet.
    requests: Vec<WatchRequest>,
}

struct Watch {
    /// Its start revision is that at which the client would resume.
    request: pb::WatchCreateRequest,
    /// Some clients resume after the last header, others after the last event.
    resumes_from_header: bool,
    is_created: bool,
    /// The events of a response that is not complete yet.
    fragments: Vec<Event>,
    /// Its number in observations.
    number: u64,
}

impl Watcher {
    /// A client whose first watch has all keys.
    pub(crate) fn of_all_keys(context: &mut Context<'_>) -> Watcher {
        Watcher { watches: vec![Watch::of(ALL_KEYS, 0, context)], ..Watcher::default() }
    }

    /// Creates all watches on a new stream.
    pub(crate) fn connect(&mut self, context: &mut Context<'_>) {
        self.requests.clear();
        while self.watches.len() < WATCHES {
            self.watches.push(Watch::new(0, context));
        }
        (0..WATCHES).for_each(|place| self.create(place, context));
    }

    /// Sometimes requests progress, or cancels a watch in order to resume it.
    pub(crate) fn disturb(&mut self, context: &mut Context<'_>) {
        match context.rng.below(20) {
            0 => self.cancel(self.last_id),
            1..4 => self.requests.push(WatchRequest::ProgressRequest(Default::default())),
            _ => {}
        }
    }

    /// Takes the next response of the stream. Returns false if the client needs another stream,
    /// because its token was rejected.
    pub(crate) fn on_response(
        &mut self,
        response: pb::WatchResponse,
        context: &mut Context<'_>,
    ) -> Checked<bool> {
        let id = response.watch_id;
        if response.created && response.canceled {
            return Ok(false);
        }
        if id == WHOLE_STREAM {
            for watch in self.watches.iter_mut().filter(|watch| watch.is_created) {
                watch.take(response.clone(), context);
            }
            return Ok(true);
        }
        let Some(place) = self.watches.iter().position(|watch| watch.request.watch_id == id) else {
            // Only the cancellation of a compacted watch is still expected.
            if response.canceled {
                return Ok(true);
            }
            return Err(Violation::new("watches", format!("no watch expects {response:?}")));
        };
        let is_cancelled = response.canceled;
        let compacted = response.compact_revision;
        self.watches[place].take(response, context);
        if compacted != 0 {
            context.counters.reach("watch compacted");
            self.cancel(id);
            self.watches[place] = Watch::new(pick(context.rng, &[0, compacted]), context);
        }
        if is_cancelled {
            self.create(place, context);
        }
        Ok(true)
    }

    /// The requests to send now.
    pub(crate) fn take_requests(&mut self) -> Vec<WatchRequest> {
        std::mem::take(&mut self.requests)
    }

    /// Has the properties check that no event is outstanding.
    pub(crate) fn expect_complete(&self, context: &mut Context<'_>) {
        for watch in &self.watches {
            context.observe(Observation::WatchIsComplete(watch.number));
        }
    }

    fn create(&mut self, place: usize, context: &mut Context<'_>) {
        let watch = &mut self.watches[place];
        if std::mem::take(&mut watch.is_created) {
            context.counters.reach("watch resumed");
            context.observe(Observation::WatchResumes(watch.number, watch.request.start_revision));
        }
        self.last_id += 1;
        watch.request.watch_id = self.last_id;
        watch.fragments.clear();
        self.requests.push(WatchRequest::CreateRequest(watch.request.clone()));
    }

    fn cancel(&mut self, watch_id: i64) {
        self.requests.push(WatchRequest::CancelRequest(pb::WatchCancelRequest { watch_id }));
    }
}

impl Watch {
    fn new(start_revision: i64, context: &mut Context<'_>) -> Watch {
        let keys = match context.rng.below(4) {
            0 => (any_key(context), Bytes::new()),
            1 => (KEYS_BEGIN, KEYS_END),
            2 => (any_key(context), KEYS_END),
            _ => ALL_KEYS,
        };
        Watch::of(keys, start_revision, context)
    }

    fn of(
        (key, range_end): (Bytes, Bytes),
        start_revision: i64,
        context: &mut Context<'_>,
    ) -> Watch {
        let filter = pick(context.rng, &[FilterType::Noput, FilterType::Nodelete]);
        let request = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            filters: Vec::from_iter(context.rng.one_in(4).then_some(filter.into())),
            prev_kv: context.rng.one_in(2),
            progress_notify: context.rng.one_in(2),
            fragment: context.rng.one_in(2),
            watch_id: 0,
        };
        let number = context.properties.new_number();
        context.observe(Observation::WatchBegins(number, request.clone()));
        Watch {
            number,
            request,
            resumes_from_header: context.rng.one_in(2),
            is_created: false,
            fragments: Vec::new(),
        }
    }

    fn take(&mut self, mut response: pb::WatchResponse, context: &mut Context<'_>) {
        self.fragments.append(&mut response.events);
        if response.fragment {
            context.counters.reach("watch fragment");
            return;
        }
        response.events = std::mem::take(&mut self.fragments);
        context.counters.events += response.events.len() as u64;
        let header = response.header.map_or(0, |header| header.revision);
        let start = &mut self.request.start_revision;
        let received = match response.events.last() {
            // The header of a creation is no progress, except for a watch from now on.
            None if response.created && *start != 0 => 0,
            Some(last) if !self.resumes_from_header => revision_of(last),
            _ => header,
        };
        *start = (received + 1).max(*start);
        if response.events.is_empty() && !response.created && !response.canceled {
            context.counters.reach("watch progress");
        }
        self.is_created = true;
        context.observe(Observation::WatchResponse(self.number, response));
    }
}
