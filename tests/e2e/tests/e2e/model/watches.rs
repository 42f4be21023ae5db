//! The model of a watch: its events are ordered, unique, reliable and atomic.
//!
//! Undocumented: it ends when its user loses the permission. Quorate ends the whole stream if that has
//! no user, or if the watch is so new that its check was not confirmed yet (decision 32).

use std::time::Duration;

use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use api::mvccpb::Event;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc::UnboundedSender;
use tonic::{Code, Streaming};

use super::client::Client;
use super::request::{Caller, contains};
use super::store::Model;
use crate::load::runtime;

/// Time limit for an expected response, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(30);

/// In the status of a stream that has ended with the permission of a watch.
const CREATE_AGAIN: &str = "create the watches again";

/// A watch on its own stream.
pub(super) struct Watch {
    caller: Caller,
    request: pb::WatchCreateRequest,
    requests: UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    id: i64,
    /// The first revision whose events have not been compared.
    next: i64,
    /// It has started in the past, and nothing shows when it has caught up.
    pub may_be_behind: bool,
}

impl Watch {
    /// Returns `None` if the member has rejected the watch, as the model expects.
    pub(super) fn create(
        client: &Client,
        model: &Model,
        caller: Caller,
        request: pb::WatchCreateRequest,
    ) -> Option<Watch> {
        let (requests, responses) = client.watch(caller, request.clone());
        let start = request.start_revision;
        let mut watch = Watch {
            // There are no tokens before authentication is enabled.
            caller: if model.permissions.is_enabled { caller } else { Caller::WithoutLogin },
            requests,
            responses,
            id: 0,
            // "No start_revision is "now"."
            next: if start == 0 { model.revision() + 1 } else { start },
            may_be_behind: start != 0 && start <= model.revision(),
            request,
        };
        let created = watch.response();
        let request = &watch.request;
        // Undocumented: a negative revision and an empty range are rejected.
        let is_empty = !contains(&request.key, &request.range_end, &request.key);
        let is_rejected = !watch.is_permitted(model) || start < 0 || is_empty;
        assert!(
            created.created && created.canceled == is_rejected,
            "{caller:?} with {:?}: {request:?}\n{created:?}",
            model.permissions
        );
        if is_rejected {
            return None;
        }
        assert_eq!(revision_of(&created), model.revision(), "{request:?}");
        // "The entire available event history can be watched starting from the last compaction
        // revision."
        if watch.next < model.compacted {
            let canceled = watch.response();
            let seen = (canceled.canceled, canceled.compact_revision, canceled.events.len());
            assert_eq!(seen, (true, model.compacted, 0), "{:?}", watch.request);
            return None;
        }
        watch.id = created.watch_id;
        Some(watch)
    }

    /// Expects the end of a watch that has received its events, and has then lost its permission.
    pub(super) fn expect_denial(&mut self) {
        match self.message() {
            Ok(Some(last))
                if last.canceled && last.cancel_reason.ends_with("permission denied") => {}
            Err(status)
                if status.code() == Code::Unavailable
                    && status.message().contains(CREATE_AGAIN) => {}
            other => panic!("no denial for {:?}: {other:?}", self.request),
        }
    }

    pub(super) fn is_of_root(&self) -> bool {
        self.caller == Caller::Root
    }

    pub(super) fn is_permitted(&self, model: &Model) -> bool {
        let pb::WatchCreateRequest { key, range_end, .. } = &self.request;
        model.permissions.check(self.caller, Type::Read, key, range_end).is_ok()
    }

    /// Receives and compares all events up to the newest revision.
    pub(super) fn receive_events(&mut self, model: &Model) {
        let mut expected: Vec<Event> = (self.next..=model.revision())
            .flat_map(|revision| self.events_at(model, revision))
            .collect();
        while !expected.is_empty() {
            let response = self.response();
            let rest = expected.split_off(response.events.len().min(expected.len()));
            let request = &self.request;
            assert!(!response.canceled, "{request:?}\n{response:?}");
            assert_eq!(response.events, expected, "compacted to {}: {request:?}", model.compacted);
            let last = expected.last().map_or(0, mod_revision);
            assert!(revision_of(&response) >= last, "{response:?}");
            // "Updates in the same revision over multiple keys will not be split."
            assert_ne!(rest.first().map(mod_revision), Some(last), "{request:?}");
            expected = rest;
        }
        self.next = self.next.max(model.revision() + 1);
    }

    /// Compares the remaining events, and checks that no other one comes before the cancellation.
    pub(super) fn close(mut self, model: &Model) {
        self.receive_events(model);
        let cancel = pb::WatchCancelRequest { watch_id: self.id };
        let request_union = Some(RequestUnion::CancelRequest(cancel));
        // If the stream has ended, its status follows.
        let _ = self.requests.send(pb::WatchRequest { request_union });
        let last = self.response();
        let is_requested = last.canceled && last.events.is_empty() && last.cancel_reason.is_empty();
        assert!(is_requested, "{:?}\n{last:?}", self.request);
    }

    fn events_at(&self, model: &Model, revision: i64) -> Vec<Event> {
        let request = &self.request;
        let mut events = model.history[revision as usize].events.clone();
        events.retain_mut(|event| {
            let key = &event.kv.as_ref().expect("an event has a pair").key;
            // The pair "from the revision immediately before the event". "If the previous KV is
            // already compacted, nothing will be returned."
            if request.prev_kv && revision > model.compacted {
                event.prev_kv = model.history[revision as usize - 1].pairs.get(key).cloned();
            }
            // NOPUT and NODELETE have the numbers of PUT and DELETE.
            contains(&request.key, &request.range_end, key)
                && !request.filters.contains(&event.r#type)
        });
        events
    }

    fn response(&mut self) -> pb::WatchResponse {
        match self.message() {
            Ok(Some(response)) => response,
            other => panic!("no response for {:?}: {other:?}", self.request),
        }
    }

    fn message(&mut self) -> Result<Option<pb::WatchResponse>, tonic::Status> {
        let next = async { tokio::time::timeout(TIMEOUT, self.responses.message()).await };
        runtime().block_on(next).unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("")))
    }
}

fn revision_of(response: &pb::WatchResponse) -> i64 {
    response.header.map_or(0, |header| header.revision)
}

fn mod_revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
