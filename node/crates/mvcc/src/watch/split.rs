//! Splits responses that are too large.
//!
//! Some clients resume a watch after the revision in the last header that they have received. So the
//! header of each part has the last revision whose events are complete with that part.

use api::etcdserverpb as pb;
use api::mvccpb;
use prost::Message;

use super::event::Response;
use crate::Mvcc;

/// Bytes of a response with previous pairs, which the size of a batch does not include: a thousand
/// small deletions may have a gigabyte of them. A part ends with a revision, which may exceed this.
pub const WITH_PRIORS_BYTES_MAX: usize = 4 << 20;

impl Response {
    /// Returns the later revisions of a response whose previous pairs make it too large.
    pub(super) fn split_off(&mut self, mvcc: &Mvcc) -> Option<Response> {
        let Response::Events { watch_id, revision, events, prev_kv: true, fragment } = self else {
            return None;
        };
        let mut bytes = 0;
        let end = 1 + events.windows(2).position(|pair| {
            bytes += pair[0].encoded_bytes(mvcc, true);
            bytes >= WITH_PRIORS_BYTES_MAX
                && pair[0].change.kv.mod_revision < pair[1].change.kv.mod_revision
        })?;
        let rest = Response::Events {
            watch_id: *watch_id,
            revision: *revision,
            events: events[end..].iter().cloned().collect(),
            prev_kv: true,
            fragment: *fragment,
        };
        *revision = events[end].change.kv.mod_revision - 1;
        *events = events[..end].iter().cloned().collect();
        Some(rest)
    }
}

/// Splits a response into parts smaller than `bytes_max`, but with at least one event in each.
///
/// A part ends with a revision if it can, and is then a response of its own: the Go client joins
/// fragments under the header of the first. Only the parts of a revision that is too large by itself
/// have `fragment` set, except for its last.
pub fn fragments(response: pb::WatchResponse, bytes_max: usize) -> Vec<pb::WatchResponse> {
    if response.encoded_len() < bytes_max || response.events.len() < 2 {
        return vec![response];
    }
    let mut empty = response;
    let events = std::mem::take(&mut empty.events);
    empty.fragment = true;
    let room = bytes_max.saturating_sub(empty.encoded_len());
    let mut groups: Vec<Vec<mvccpb::Event>> = Vec::new();
    // What the last group may still take.
    let mut left = 0;
    for revision in events.chunk_by(|a, b| revision_of(a) == revision_of(b)) {
        let revision_bytes: usize = revision.iter().map(field_bytes).sum();
        if revision_bytes >= left {
            left = 0;
        }
        for event in revision {
            let bytes = field_bytes(event);
            match groups.last_mut() {
                Some(group) if bytes < left => group.push(event.clone()),
                _ => {
                    groups.push(vec![event.clone()]);
                    left = room;
                }
            }
            left = left.saturating_sub(bytes);
        }
        if revision_bytes >= room {
            left = 0;
        }
    }
    let mut parts = Vec::with_capacity(groups.len());
    let mut groups = groups.into_iter().peekable();
    while let Some(events) = groups.next() {
        let next = groups.peek().and_then(|next| next.first()).map(revision_of);
        let mut part = empty.clone();
        part.fragment = next == events.last().map(revision_of);
        part.events = events;
        if let (Some(header), Some(next)) = (&mut part.header, next) {
            header.revision = next - 1;
        }
        parts.push(part);
    }
    parts
}

fn revision_of(event: &mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// The size of an event within a response.
fn field_bytes(event: &mvccpb::Event) -> usize {
    let bytes = event.encoded_len();
    1 + prost::length_delimiter_len(bytes) + bytes
}
