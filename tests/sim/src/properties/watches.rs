//! Watches: a watcher gets every event of the model once and in order, also across streams and
//! members.
//!
//! The events of a revision come in one response. No header has a revision up to which an event is
//! missing, so a client may resume from it. A watch ends only for revisions that are compacted.

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_create_request::FilterType;
use api::mvccpb::Event;
use api::mvccpb::event::EventType;

use crate::calls::contains;
use crate::model::Model;
use crate::violation::{Checked, Violation};

/// The events that one watch of a client has received.
#[derive(Debug)]
pub(super) struct Delivery {
    request: pb::WatchCreateRequest,
    /// It has all events before this revision, and no others; 0 until a watch from now is created.
    next: i64,
}

impl Delivery {
    /// A new watch, before its creation.
    pub(super) fn new(request: &pb::WatchCreateRequest) -> Delivery {
        Delivery { request: request.clone(), next: request.start_revision }
    }

    /// The client creates the watch again, from `start` on.
    pub(super) fn resume(&mut self, start: i64, model: &Model) -> Checked {
        let between = self.expected(start.min(self.next), start.max(self.next) - 1, model);
        if !between.is_empty() {
            return Err(self.violation(&format!("resumes at {start}")));
        }
        self.next = start;
        Ok(())
    }

    /// Checks a response for this watch, whose fragments are joined.
    pub(super) fn check(&mut self, response: &pb::WatchResponse, model: &Model) -> Checked {
        let header = response.header.map_or(0, |header| header.revision);
        let latest = model.latest();
        if response.created {
            if self.next == 0 {
                self.next = header + 1;
            }
            return Ok(());
        }
        let compacted = response.compact_revision;
        if compacted != 0 {
            if compacted <= self.next || compacted > latest.compacted {
                return Err(self.violation(&format!("is cancelled as compacted at {compacted}")));
            }
            return Ok(());
        }
        let through = response.events.iter().map(revision_of).fold(header, i64::max);
        let expected = self.expected(self.next, through, model);
        let is_equal = expected.len() == response.events.len()
            && expected
                .iter()
                .zip(&response.events)
                .all(|(expected, found)| self.is_same_event(expected, found, latest.compacted));
        if !is_equal || through > latest.revision {
            let found: Vec<i64> = response.events.iter().map(revision_of).collect();
            let expected: Vec<i64> = expected.into_iter().map(revision_of).collect();
            return Err(self.violation(&format!(
                "gets events at {found:?} under the header {header}; the model has others, at {expected:?}"
            )));
        }
        self.next = self.next.max(through + 1);
        Ok(())
    }

    /// Checks that no event is outstanding, when the cluster has been quiet for a while.
    pub(super) fn check_complete(&self, model: &Model) -> Checked {
        let revision = model.latest().revision;
        if self.next == 0 || !self.expected(self.next, revision, model).is_empty() {
            return Err(self.violation(&format!("has not caught up with revision {revision}")));
        }
        Ok(())
    }

    fn expected<'m>(&self, from: i64, through: i64, model: &'m Model) -> Vec<&'m Event> {
        let request = &self.request;
        let is_wanted = |event: &&Event| {
            let filter = match event.r#type() {
                EventType::Put => FilterType::Noput,
                EventType::Delete => FilterType::Nodelete,
            };
            !request.filters.contains(&filter.into())
                && event.kv.iter().all(|kv| contains(&request.key, &request.range_end, &kv.key))
        };
        let revisions = from..=through.min(model.latest().revision);
        revisions.flat_map(|revision| &model.at(revision).events).filter(is_wanted).collect()
    }

    /// A previous pair may be missing if the revision before the event is compacted.
    fn is_same_event(&self, expected: &Event, found: &Event, compacted: i64) -> bool {
        let prior = expected.prev_kv.as_ref().filter(|_| self.request.prev_kv);
        let is_prior_compacted = found.prev_kv.is_none() && revision_of(found) <= compacted;
        found.r#type == expected.r#type
            && found.kv == expected.kv
            && (found.prev_kv.as_ref() == prior || is_prior_compacted)
    }

    fn violation(&self, description: &str) -> Violation {
        let Delivery { request, next } = self;
        Violation::new("watches", format!("{request:?} needs revision {next}, and {description}"))
    }
}

/// The revision of the change.
pub(crate) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
