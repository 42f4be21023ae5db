//! The model of a watch: its events are ordered, unique, reliable and atomic.
//!
//! Undocumented: its permission is checked only when it is created. Quorate confirms that check in
//! the background, and ends the stream if the permission is lost before (decision 32).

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

/// In the status of a stream whose watch has lost its permission before it was confirmed.
const UNCONFIRMED: &str = "users or roles had changed before this member checked the permission";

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
    has_lost_permission: bool,
    /// The member has ended the stream with [`UNCONFIRMED`].
    has_ended: bool,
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
            has_lost_permission: false,
            has_ended: false,
            request,
        };
        let created = watch.response().expect("no permission has changed");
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
            let canceled = watch.response().expect("no permission has changed");
            let seen = (canceled.canceled, canceled.compact_revision, canceled.events.len());
            assert_eq!(seen, (true, model.compacted, 0), "{:?}", watch.request);
            return None;
        }
        watch.id = created.watch_id;
        Some(watch)
    }

    /// Must follow each change of the permissions.
    pub(super) fn note_permission(&mut self, model: &Model) {
        self.has_lost_permission |= !self.is_permitted(model);
    }

    fn is_permitted(&self, model: &Model) -> bool {
        let pb::WatchCreateRequest { key, range_end, .. } = &self.request;
        model.permissions.check(self.caller, Type::Read, key, range_end).is_ok()
    }

    /// Receives and compares all events up to the newest revision.
    pub(super) fn receive_events(&mut self, model: &Model) {
        let mut expected: Vec<Event> = (self.next..=model.revision())
            .flat_map(|revision| self.events_at(model, revision))
            .collect();
        while !expected.is_empty() {
            let Some(response) = self.response() else {
                return;
            };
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
    /// Returns whether the watch has continued without its permission.
    pub(super) fn close(mut self, model: &Model) -> bool {
        self.receive_events(model);
        let cancel = pb::WatchCancelRequest { watch_id: self.id };
        let request_union = Some(RequestUnion::CancelRequest(cancel));
        // If the stream has ended, its status follows.
        let _ = self.requests.send(pb::WatchRequest { request_union });
        let Some(last) = self.response() else {
            return false;
        };
        assert!(last.canceled && last.events.is_empty(), "{:?}\n{last:?}", self.request);
        self.has_lost_permission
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

    /// Returns `None` if the member has ended the stream, and was allowed to.
    fn response(&mut self) -> Option<pb::WatchResponse> {
        if self.has_ended {
            return None;
        }
        let next = async { tokio::time::timeout(TIMEOUT, self.responses.message()).await };
        match runtime().block_on(next) {
            Ok(Ok(Some(response))) => Some(response),
            Ok(Err(status))
                if self.has_lost_permission
                    && status.code() == Code::Unavailable
                    && status.message().contains(UNCONFIRMED) =>
            {
                self.has_ended = true;
                None
            }
            other => panic!("no response for {:?}: {other:?}", self.request),
        }
    }
}

fn revision_of(response: &pb::WatchResponse) -> i64 {
    response.header.map_or(0, |header| header.revision)
}

fn mod_revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
