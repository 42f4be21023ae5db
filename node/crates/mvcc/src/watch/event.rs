//! Events, and the responses sent to watchers.

use std::sync::{Arc, OnceLock};

use api::etcdserverpb as pb;
use api::mvccpb::{self, KeyValue};
use bytes::Bytes;

use super::budget::{Budget, Charge};
use super::wire::{self, Prefix};
use crate::record;
use crate::{Error, Revision};

/// The memory of an event in addition to its records: its fields, and what the allocator adds.
pub(super) const EVENT_BYTES: usize = size_of::<Event>() + 96;

/// One change of a transaction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Change {
    /// The new pair; for a deletion only the key and the revision of the deletion.
    pub kv: KeyValue,
    pub tombstone: bool,
    /// `kv` in its encoding, if that is at hand; otherwise empty.
    pub encoded: Bytes,
    /// The record of the key before this change, if it is known.
    pub replaced: Option<Revision>,
}

/// An event, shared by all watchers that receive it.
#[derive(Debug)]
pub struct Event {
    pub change: Change,
    before_kv: Prefix,
    /// The previous pair, once a watcher has requested it.
    prior: OnceLock<Option<Prior>>,
    charge: Charge,
}

/// Why a watcher was cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancellation {
    Requested,
    /// It has lost its permission.
    Denied,
    /// Its next events cannot be read.
    Damaged,
}

impl Cancellation {
    fn reason(self) -> String {
        match self {
            Cancellation::Requested => String::new(),
            Cancellation::Denied => super::permit::denial(),
            Cancellation::Damaged => api::Error::Damaged.text().to_owned(),
        }
    }
}

/// The source of the previous pairs of events. The store implements it: it owns the queues, so they
/// and their events do not refer to its type.
pub trait PriorRecords {
    /// Reads the record of a change's key at the revision before it; `None` if the key did not exist
    /// or that revision has been compacted.
    fn replaced_record(&self, change: &Change) -> Result<Option<(Revision, Bytes)>, Error>;
}

/// The pair that a change replaced, and the encoding of the event with it.
#[derive(Debug)]
struct Prior {
    at: Revision,
    record: Bytes,
    before_kv: Prefix,
    before_record: Prefix,
    _charge: Charge,
}

impl Event {
    pub(super) fn new(mut change: Change, budget: &Arc<Budget>) -> Arc<Self> {
        if change.encoded.is_empty() {
            change.encoded = record::encode(&change.kv);
        }
        Arc::new(Self {
            before_kv: wire::before_kv(change.tombstone, change.encoded.len(), None),
            charge: budget.charge(EVENT_BYTES + change.encoded.len()),
            change,
            prior: OnceLock::new(),
        })
    }

    /// An event that another member has sent, with the previous pair that it has.
    pub(super) fn received(event: &mvccpb::Event, budget: &Arc<Budget>) -> Arc<Self> {
        let encoded = record::encode(&event.kv.clone().unwrap_or_default());
        // Decoded again, so that it does not keep the whole message in memory.
        let kv = prost::Message::decode(encoded.clone()).unwrap_or_default();
        let tombstone = event.r#type() == mvccpb::event::EventType::Delete;
        let received = Self::new(Change { kv, tombstone, encoded, replaced: None }, budget);
        let prior = event.prev_kv.as_ref();
        let prior = prior
            .map(|kv| received.prior_of(Revision::new(kv.mod_revision, 0), record::encode(kv)));
        received.prior.get_or_init(|| prior);
        received
    }

    /// Its size in a response. It reads the previous pair; an error is left to the encoding.
    pub(super) fn encoded_bytes(&self, store: &dyn PriorRecords, prev_kv: bool) -> usize {
        let parts = self.parts(store, prev_kv).unwrap_or_default();
        parts.iter().map(|part| part.len()).sum()
    }

    /// Returns the encoded event as a field of a response. Parts may be empty.
    fn parts(&self, store: &dyn PriorRecords, prev_kv: bool) -> Result<[&[u8]; 4], Error> {
        let kv = &self.change.encoded;
        Ok(match self.prior(store, prev_kv)? {
            None => [&self.before_kv, kv, &[], &[]],
            Some(prior) => [&prior.before_kv, kv, &prior.before_record, &prior.record],
        })
    }

    /// Returns the previous pair, unless it is not wanted, the key was created or the pair has been
    /// compacted. It is read once for all watchers.
    fn prior(&self, store: &dyn PriorRecords, is_wanted: bool) -> Result<Option<&Prior>, Error> {
        if !is_wanted || self.is_creation() {
            return Ok(None);
        }
        if let Some(prior) = self.prior.get() {
            return Ok(prior.as_ref());
        }
        let prior = store.replaced_record(&self.change)?;
        let prior = prior.map(|(at, record)| self.prior_of(at, record));
        Ok(self.prior.get_or_init(|| prior).as_ref())
    }

    fn prior_of(&self, at: Revision, record: Bytes) -> Prior {
        let change = &self.change;
        Prior {
            at,
            before_kv: wire::before_kv(change.tombstone, change.encoded.len(), Some(record.len())),
            before_record: wire::before_prior(record.len()),
            _charge: self.charge.budget().charge(record.len()),
            record,
        }
    }

    fn is_creation(&self) -> bool {
        !self.change.tombstone && self.change.kv.create_revision == self.change.kv.mod_revision
    }

    /// The approximate size of the event, in memory and on the wire.
    fn bytes(&self) -> usize {
        const FIELDS: usize = 64;
        self.change.kv.key.len() + self.change.kv.value.len() + FIELDS
    }
}

/// The events of a response, at least one. The usual single event needs no allocation.
#[derive(Clone, Debug)]
pub enum Events {
    One([Arc<Event>; 1]),
    Many(Vec<Arc<Event>>),
}

impl std::ops::Deref for Events {
    type Target = [Arc<Event>];

    fn deref(&self) -> &[Arc<Event>] {
        match self {
            Events::One(event) => event,
            Events::Many(events) => events,
        }
    }
}

/// A response to the client of a watch stream.
#[derive(Clone, Debug)]
pub enum Response {
    /// A watcher was created.
    Created {
        watch_id: i64,
        /// The current revision of the store, even if the watcher starts before it: etcd's tests
        /// require that.
        revision: i64,
    },
    /// A watcher was not created.
    Refused {
        /// The current revision of the store.
        revision: i64,
        /// The text that etcd sends.
        reason: String,
    },
    /// A watcher was cancelled for another cause than a compaction.
    Canceled {
        watch_id: i64,
        /// The watcher has received all its events up to this revision.
        revision: i64,
        cause: Cancellation,
    },
    /// A watcher was cancelled because its next revision has been compacted.
    Compacted { watch_id: i64, compact_revision: i64 },
    /// A progress notification: all changes up to a revision have been sent.
    Progress {
        /// The watcher, or [`NO_WATCH_ID`] for all watchers of the stream.
        watch_id: i64,
        revision: i64,
    },
    Events {
        watch_id: i64,
        /// With this response, the watcher has received all its events up to this revision.
        revision: i64,
        /// In order; the events of one revision are never split.
        events: Events,
        /// Whether the client wants the previous pairs.
        prev_kv: bool,
        /// Whether the client accepts fragmented responses.
        fragment: bool,
    },
}

/// The watch ID of a response that concerns no watcher, or all of a stream.
pub(crate) const NO_WATCH_ID: i64 = -1;

impl Response {
    /// The approximate size in memory.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Response::Events { events, .. } => events.iter().map(|event| event.bytes()).sum(),
            _ => 0,
        }
    }

    /// Whether both responses consist of the same single event.
    pub(super) fn has_the_event_of(&self, other: &Response) -> bool {
        let single = |response: &Response| match response {
            Response::Events { events: Events::One([event]), .. } => Some(Arc::as_ptr(event)),
            _ => None,
        };
        single(self).is_some() && single(self) == single(other)
    }

    /// Whether it answers a request to create or cancel a watcher.
    pub(super) fn is_control(&self) -> bool {
        matches!(
            self,
            Response::Created { .. } | Response::Refused { .. } | Response::Canceled { .. }
        )
    }

    /// The size of its events in a message, with the previous pairs, which it reads.
    pub fn events_bytes(&self, store: &dyn PriorRecords) -> usize {
        let Response::Events { events, prev_kv, .. } = self else {
            return 0;
        };
        let sizes = events.iter().map(|event| event.encoded_bytes(store, *prev_kv));
        sizes.sum()
    }

    /// The number of its events.
    pub fn event_count(&self) -> usize {
        match self {
            Response::Events { events, .. } => events.len(),
            _ => 0,
        }
    }

    /// Whether the client accepts this response in fragments, see [`fragments`](super::fragments).
    pub fn may_fragment(&self) -> bool {
        matches!(self, Response::Events { fragment: true, .. })
    }

    /// Passes the protobuf encoding of a response with events to `send`, in parts, and returns its
    /// size. The response sets the revision of `header`.
    ///
    /// Returns `None` for other responses, for more than `bytes_max`, if `send` returns false, and if
    /// a previous pair cannot be read; [`Response::into_message`] then returns the error.
    pub fn send_encoded(
        &self,
        store: &dyn PriorRecords,
        mut header: pb::ResponseHeader,
        bytes_max: usize,
        send: impl FnOnce(&[&[u8]]) -> bool,
    ) -> Option<usize> {
        let Response::Events { watch_id, revision, events, prev_kv, .. } = self else {
            return None;
        };
        header.revision = *revision;
        let head = wire::head(header, *watch_id);
        let mut bytes = head.len();
        let mut parts_of = |event| {
            let parts = Event::parts(event, store, *prev_kv).ok()?;
            bytes += parts.iter().map(|part| part.len()).sum::<usize>();
            (bytes <= bytes_max).then_some(parts)
        };
        let is_sent = if let [event] = &events[..] {
            let [before_kv, kv, before_prior, prior] = parts_of(&**event)?;
            send(&[&head, before_kv, kv, before_prior, prior])
        } else {
            let mut parts = vec![&head[..]];
            for event in events.iter() {
                parts.extend(parts_of(&**event)?);
            }
            send(&parts)
        };
        is_sent.then_some(bytes)
    }

    /// Converts the response to its message, and reads the previous pairs if requested. In the
    /// header only the revision is set.
    pub fn into_message(self, store: &dyn PriorRecords) -> Result<pb::WatchResponse, Error> {
        let header = |revision| Some(pb::ResponseHeader { revision, ..Default::default() });
        Ok(match self {
            Response::Created { watch_id, revision } => pb::WatchResponse {
                header: header(revision),
                watch_id,
                created: true,
                ..Default::default()
            },
            Response::Refused { revision, reason } => pb::WatchResponse {
                header: header(revision),
                watch_id: NO_WATCH_ID,
                created: true,
                canceled: true,
                cancel_reason: reason,
                ..Default::default()
            },
            Response::Canceled { watch_id, revision, cause } => pb::WatchResponse {
                header: header(revision),
                watch_id,
                canceled: true,
                cancel_reason: cause.reason(),
                ..Default::default()
            },
            Response::Compacted { watch_id, compact_revision } => pb::WatchResponse {
                header: header(0),
                watch_id,
                canceled: true,
                compact_revision,
                ..Default::default()
            },
            Response::Progress { watch_id, revision } => {
                pb::WatchResponse { header: header(revision), watch_id, ..Default::default() }
            }
            Response::Events { watch_id, revision, events, prev_kv, .. } => {
                let message = |event: &Arc<Event>| {
                    let decode = |prior: &Prior| record::decode(prior.at, prior.record.clone());
                    let prior = event.prior(store, prev_kv)?.map(decode).transpose()?;
                    let kind = if event.change.tombstone {
                        mvccpb::event::EventType::Delete
                    } else {
                        mvccpb::event::EventType::Put
                    };
                    Ok(mvccpb::Event {
                        r#type: kind.into(),
                        kv: Some(event.change.kv.clone()),
                        prev_kv: prior,
                    })
                };
                let events = events.iter().map(message).collect::<Result<_, Error>>()?;
                pb::WatchResponse {
                    header: header(revision),
                    watch_id,
                    events,
                    ..Default::default()
                }
            }
        })
    }
}
