//! The model of the store: all pairs at every revision, and the events between them.

use std::collections::{BTreeMap, BTreeSet};

use api::Error;
use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use bytes::Bytes;
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;
use pb::response_op::Response;

use super::deviations::{Deviation, Deviations};
use super::permissions::Permissions;
use super::request::{Answer, Caller, Request, contains};
use super::txn::{self, Conflict, Txn};

pub(super) type Pairs = BTreeMap<Bytes, KeyValue>;

/// An answer, or all errors that the request deserves.
pub(super) type Expected = Result<Answer, Vec<Error>>;

#[derive(Clone, Default)]
pub(super) struct Revision {
    pub pairs: Pairs,
    /// The events that have led to it, without previous pairs.
    pub events: Vec<Event>,
}

pub(super) struct Model {
    /// By number; a new store has revision 1.
    pub history: Vec<Revision>,
    /// -1 before the first compaction.
    pub compacted: i64,
    pub leases: BTreeSet<i64>,
    pub permissions: Permissions,
    pub deviations: Deviations,
}

impl Model {
    pub(super) fn new(deviations: Deviations) -> Model {
        Model {
            history: vec![Revision::default(); 2],
            compacted: -1,
            leases: BTreeSet::new(),
            permissions: Permissions::default(),
            deviations,
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.history.len() as i64 - 1
    }

    pub(super) fn pairs(&self) -> &Pairs {
        &self.history[self.history.len() - 1].pairs
    }

    /// Whether the request meets a deviation that the model cannot imitate.
    pub(super) fn must_avoid(&mut self, request: &Request) -> bool {
        match request {
            Request::RangeStream(range) => {
                has_target_without_order(range)
                    && self.deviations.meets(Deviation::StreamSortsEachChunk)
            }
            Request::Txn(txn) => {
                txn::conflicts(txn).contains(&Conflict::OpenDelete)
                    && self.deviations.meets(Deviation::PutIntoOpenDelete)
            }
            _ => false,
        }
    }

    /// Executes a request. The member's answer `seen` only decides what the documentation leaves open.
    pub(super) fn answer(
        &mut self,
        caller: Caller,
        request: &Request,
        seen: Option<&Answer>,
    ) -> Expected {
        let op = match request.clone() {
            Request::Range(range) => Op::RequestRange(range),
            Request::RangeStream(range) => {
                check_stream(&range)?;
                Op::RequestRange(range)
            }
            Request::Put(put) => Op::RequestPut(put),
            Request::Delete(delete) => Op::RequestDeleteRange(delete),
            Request::Txn(txn) => Op::RequestTxn(txn),
            _ => {
                return self.answer_other(caller, request, seen).map_err(|error| vec![error]);
            }
        };
        let seen = match seen {
            Some(Answer::Kv(_, response)) => Some(response),
            _ => None,
        };
        let (response, next) = Txn::execute(self, caller, &op, seen)?;
        self.commit(next);
        Ok(Answer::Kv(self.revision(), response))
    }

    fn answer_other(
        &mut self,
        caller: Caller,
        request: &Request,
        seen: Option<&Answer>,
    ) -> Result<Answer, Error> {
        self.permissions.check_login(caller)?;
        match request {
            Request::Compact(revision) => {
                self.permissions.check_root(caller)?;
                self.compact(*revision, seen.is_some())?;
            }
            Request::LeaseGrant(id) => {
                if !self.leases.insert(*id) {
                    return Err(Error::LeaseExists);
                }
            }
            Request::LeaseRevoke(id) => {
                self.check_lease(caller, Type::Write, *id)?;
                if !self.leases.remove(id) {
                    return Err(Error::LeaseNotFound);
                }
                let mut next = self.next_revision();
                for key in self.keys_of(*id) {
                    next.delete(&key, self.revision() + 1);
                }
                self.commit(next);
            }
            Request::LeaseKeys(id) => {
                self.check_lease(caller, Type::Read, *id)?;
                return Ok(Answer::Keys(self.leases.contains(id).then(|| self.keys_of(*id))));
            }
            Request::Grant(role, permission) => {
                self.permissions.check_root(caller)?;
                self.permissions.grant(role, permission, &mut self.deviations);
            }
            Request::Revoke(role, range) => {
                self.permissions.check_root(caller)?;
                self.permissions.revoke(role, range)?;
            }
            Request::RoleGet(role) => {
                return Ok(Answer::of_permissions(self.permissions.of_role(role)));
            }
            _ => unreachable!("{request:?} is about keys"),
        }
        Ok(Answer::Done)
    }

    /// Undocumented: to use a lease is to access all its keys.
    pub(super) fn check_lease(&self, caller: Caller, access: Type, id: i64) -> Result<(), Error> {
        let keys = self.keys_of(id);
        keys.iter().try_for_each(|key| self.permissions.check(caller, access, key, b""))
    }

    fn keys_of(&self, lease: i64) -> Vec<Bytes> {
        let attached = self.pairs().values().filter(|kv| kv.lease == lease && lease != 0);
        attached.map(|kv| kv.key.clone()).collect()
    }

    pub(super) fn next_revision(&self) -> Revision {
        Revision { pairs: self.pairs().clone(), events: Vec::new() }
    }

    /// The revision "is incremented each time the key space is modified".
    fn commit(&mut self, next: Revision) {
        if !next.events.is_empty() {
            self.history.push(next);
        }
    }

    fn compact(&mut self, revision: i64, has_succeeded: bool) -> Result<(), Error> {
        // Undocumented: no history lies before revision 1, so both results are right.
        if revision <= 0 && has_succeeded {
            self.compacted = self.compacted.max(revision);
            return Ok(());
        }
        if revision <= self.compacted.max(0) {
            return Err(Error::Compacted);
        }
        let Revision { pairs, events } =
            self.history.get_mut(revision as usize).ok_or(Error::FutureRevision)?;
        // Only `DeleteAfterSiblingPut` puts a key that its revision does not have.
        events.retain(|event| {
            event.r#type() == EventType::Delete
                || event.kv.iter().all(|kv| pairs.contains_key(&kv.key))
        });
        self.compacted = revision;
        Ok(())
    }

    /// Reads a range; `newest` includes the changes of a transaction so far.
    pub(super) fn range(
        &mut self,
        newest: &Pairs,
        request: &pb::RangeRequest,
        seen: Option<&Response>,
    ) -> Result<pb::RangeResponse, Error> {
        let pairs = match request.revision {
            // "If revision is less or equal to zero, the range is over the newest key-value store."
            ..=0 => newest,
            revision if revision < self.compacted => return Err(Error::Compacted),
            revision => &self.history.get(revision as usize).ok_or(Error::FutureRevision)?.pairs,
        };
        let inside =
            pairs.values().filter(|kv| contains(&request.key, &request.range_end, &kv.key));
        let mut kvs: Vec<KeyValue> = inside.cloned().collect();
        // "It is unaffected by limits and filters."
        let count = kvs.len() as i64;
        kvs.retain(|kv| !request.count_only && passes_filters(request, kv));
        // Undocumented: a negative limit is none, like 0.
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        let limit = limit.unwrap_or(usize::MAX);
        let more = kvs.len() > limit;
        if kvs.len() - usize::from(more) > limit
            && has_target_without_order(request)
            && !has_filters(request)
            && self.deviations.meets(Deviation::LimitBeforeSort)
        {
            kvs.truncate(limit + 1);
        }
        sort(&mut kvs, request, seen);
        kvs.truncate(limit);
        if request.keys_only {
            for kv in &mut kvs {
                // "Returns only the keys and not the values."
                kv.value = Bytes::new();
                if kv.lease != 0
                    && request.sort_target() != SortTarget::Value
                    && self.deviations.meets(Deviation::KeysWithoutLease)
                {
                    kv.lease = 0;
                }
            }
        }
        Ok(pb::RangeResponse { header: None, kvs, more, count })
    }
}

impl Revision {
    pub(super) fn put(&mut self, kv: KeyValue) {
        self.pairs.insert(kv.key.clone(), kv.clone());
        self.add_event(EventType::Put, kv);
    }

    /// The event "contains the deleted key with its modification revision set to the revision of
    /// deletion".
    pub(super) fn delete(&mut self, key: &Bytes, mod_revision: i64) {
        self.pairs.remove(key);
        let deleted = KeyValue { key: key.clone(), mod_revision, ..KeyValue::default() };
        self.add_event(EventType::Delete, deleted);
    }

    fn add_event(&mut self, kind: EventType, kv: KeyValue) {
        self.events.push(Event { r#type: kind.into(), kv: Some(kv), prev_kv: None });
    }
}

/// Undocumented: a stream has no filters, and an explicit order only by ascending keys.
fn check_stream(request: &pb::RangeRequest) -> Result<(), Vec<Error>> {
    let is_sorted = match request.sort_order() {
        SortOrder::None => false,
        SortOrder::Ascend => request.sort_target() != SortTarget::Key,
        SortOrder::Descend => true,
    };
    if is_sorted || has_filters(request) {
        let mut errors = Vec::new();
        errors.extend(is_sorted.then_some(Error::RangeStreamSortOrder));
        errors.extend(has_filters(request).then_some(Error::RangeStreamRevisionFilters));
        errors.extend(request.key.is_empty().then_some(Error::EmptyKey));
        return Err(errors);
    }
    Ok(())
}

fn has_target_without_order(request: &pb::RangeRequest) -> bool {
    request.sort_order() == SortOrder::None && request.sort_target() != SortTarget::Key
}

fn has_filters(request: &pb::RangeRequest) -> bool {
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    bounds != [0; 4]
}

/// A bound of 0 is one that is not set.
fn passes_filters(request: &pb::RangeRequest, kv: &KeyValue) -> bool {
    let is_above = |revision, max| max != 0 && revision > max;
    kv.mod_revision >= request.min_mod_revision
        && kv.create_revision >= request.min_create_revision
        && !is_above(kv.mod_revision, request.max_mod_revision)
        && !is_above(kv.create_revision, request.max_create_revision)
}

/// `rpc.proto` calls the order NONE "no sorting". With a target, etcd's own tests expect it to ascend.
fn sort(kvs: &mut [KeyValue], request: &pb::RangeRequest, seen: Option<&Response>) {
    // Undocumented: the order of pairs with equal targets. The member's order is accepted.
    if let Some(Response::ResponseRange(seen)) = seen {
        let position = |key: &Bytes| seen.kvs.iter().position(|other| other.key == key);
        kvs.sort_by_key(|kv| position(&kv.key).unwrap_or(usize::MAX));
    }
    let target = |kv: &KeyValue| match request.sort_target() {
        SortTarget::Key => (0, kv.key.clone()),
        SortTarget::Version => (kv.version, Bytes::new()),
        SortTarget::Create => (kv.create_revision, Bytes::new()),
        SortTarget::Mod => (kv.mod_revision, Bytes::new()),
        SortTarget::Value => (0, kv.value.clone()),
    };
    if request.sort_order() == SortOrder::Descend {
        kvs.sort_by_key(|kv| std::cmp::Reverse(target(kv)));
    } else {
        kvs.sort_by_key(target);
    }
}
