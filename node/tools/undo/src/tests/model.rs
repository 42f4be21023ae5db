//! A store that is only its list of events, with the faults of a real one.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Result, ensure};
use api::etcdserverpb::compare::TargetUnion;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp, TxnRequest, TxnResponse};
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use bytes::Bytes;

use crate::{Answer, Compacted, History, KeyRange, Live, Page, Writer};

/// A key, and its new value and lease unless it is deleted.
type Write = (Bytes, Option<(Bytes, i64)>);

#[derive(Default)]
pub(super) struct Store {
    pub(super) events: RefCell<Vec<Event>>,
    pub(super) leases: RefCell<BTreeSet<i64>>,
    pub(super) compacted: Cell<i64>,
    pub(super) operations_max: Cell<Option<usize>>,
    /// Each transaction is executed twice.
    pub(super) loses_answers: Cell<bool>,
    /// Another client creates a key after each transaction, inside and outside of the prefix `b`.
    pub(super) writes_next_to_each: Cell<bool>,
    pub(super) transactions_left: Cell<Option<usize>>,
    /// During each of the next pauses, these prefixes are deleted, the last one first.
    pub(super) deleted_in_pauses: RefCell<Vec<String>>,
    /// The last parts of the keys of each transaction, and the pauses.
    pub(super) log: RefCell<Vec<String>>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Store {
    pub(super) fn revision(&self) -> i64 {
        self.events.borrow().last().map_or(1, |event| event.kv.as_ref().unwrap().mod_revision)
    }

    pub(super) fn pairs(&self, revision: i64) -> BTreeMap<String, KeyValue> {
        let mut pairs = BTreeMap::new();
        for event in self.events.borrow().iter() {
            let pair = event.kv.clone().unwrap();
            match event.r#type() {
                _ if revision != 0 && pair.mod_revision > revision => break,
                EventType::Put => pairs.insert(text(&pair.key), pair),
                EventType::Delete => pairs.remove(&text(&pair.key)),
            };
        }
        pairs
    }

    pub(super) fn values(&self, revision: i64) -> BTreeMap<String, Bytes> {
        self.pairs(revision).into_iter().map(|(key, pair)| (key, pair.value)).collect()
    }

    pub(super) fn put(&self, key: &str, value: &str) -> i64 {
        self.commit(&[(key.to_owned().into(), Some((value.to_owned().into(), 0)))])
    }

    pub(super) fn delete(&self, key: &str) -> i64 {
        self.commit(&[(key.to_owned().into(), None)])
    }

    pub(super) fn delete_prefix(&self, prefix: &str) -> i64 {
        let keys = self.pairs(0).into_keys().filter(|key| key.starts_with(prefix));
        self.commit(&keys.map(|key| (key.into(), None)).collect::<Vec<_>>())
    }

    pub(super) fn commit(&self, writes: &[Write]) -> i64 {
        let mod_revision = self.revision() + 1;
        let pairs = self.pairs(0);
        for (key, write) in writes.iter().cloned() {
            let old = pairs.get(&text(&key));
            let pair = KeyValue { key, mod_revision, ..KeyValue::default() };
            let (kind, pair) = match write {
                Some((value, lease)) => {
                    let create_revision = old.map_or(mod_revision, |old| old.create_revision);
                    let version = old.map_or(1, |old| old.version + 1);
                    (EventType::Put, KeyValue { value, lease, create_revision, version, ..pair })
                }
                None if old.is_some() => (EventType::Delete, pair),
                None => continue,
            };
            self.events.borrow_mut().push(Event {
                r#type: kind.into(),
                kv: Some(pair),
                prev_kv: None,
            });
        }
        self.revision()
    }

    fn execute(&self, request: &TxnRequest) -> TxnResponse {
        let pairs = self.pairs(0);
        let succeeded = request.compare.iter().all(|compare| {
            let revision = pairs.get(&text(&compare.key)).map_or(0, |pair| pair.mod_revision);
            compare.target_union == Some(TargetUnion::ModRevision(revision))
        });
        let mut writes = Vec::new();
        let mut responses = Vec::new();
        for operation in request.success.iter().filter(|_| succeeded) {
            match operation.request.clone().unwrap() {
                Request::RequestPut(put) => writes.push((put.key, Some((put.value, put.lease)))),
                Request::RequestDeleteRange(delete) => writes.push((delete.key, None)),
                Request::RequestRange(range) => {
                    let kvs = pairs.get(&text(&range.key)).cloned().into_iter().collect();
                    let range = RangeResponse { kvs, ..RangeResponse::default() };
                    responses.push(ResponseOp { response: Some(Response::ResponseRange(range)) });
                }
                Request::RequestTxn(_) => panic!("a nested transaction"),
            }
        }
        let names: Vec<_> = writes
            .iter()
            .map(|(key, _)| text(key).rsplit('/').next().unwrap().to_owned())
            .collect();
        self.log.borrow_mut().extend((!names.is_empty()).then(|| names.join(" ")));
        let header =
            Some(ResponseHeader { revision: self.commit(&writes), ..ResponseHeader::default() });
        TxnResponse { header, succeeded, responses }
    }
}

impl History for Store {
    fn page(&self, range: &KeyRange, revision: i64, limit: usize) -> Result<Page> {
        ensure!(
            revision == 0 || revision >= self.compacted.get(),
            Compacted("compacted".to_owned())
        );
        let is_inside = |pair: &KeyValue| match &range.end[..] {
            [] => pair.key == range.start,
            end => pair.key >= range.start && (end == [0] || *pair.key < *end),
        };
        let mut all = self.pairs(revision).into_values().filter(is_inside);
        Ok(Page { pairs: all.by_ref().take(limit).collect(), has_more: all.next().is_some() })
    }
}

impl Live for Store {
    fn revision(&self) -> Result<i64> {
        Ok(Store::revision(self))
    }

    fn deletions(
        &self,
        range: &KeyRange,
        revisions: RangeInclusive<i64>,
        visit: &mut dyn FnMut(&[u8], i64),
    ) -> Result<()> {
        for event in self.events.borrow().iter().filter(|event| event.r#type() == EventType::Delete)
        {
            let KeyValue { key, mod_revision, .. } = event.kv.as_ref().unwrap();
            let is_stored = *mod_revision > self.compacted.get();
            if is_stored
                && revisions.contains(mod_revision)
                && (&range.start..&range.end).contains(&key)
            {
                visit(key, *mod_revision);
            }
        }
        Ok(())
    }
}

impl Writer for Store {
    fn transact(&self, request: &TxnRequest) -> Result<Answer> {
        if request.success.len() > self.operations_max.get().unwrap_or(128) {
            return Ok(Answer::Rejected("too many operations".to_owned()));
        }
        let lacks_lease = |operation: &api::etcdserverpb::RequestOp| match &operation.request {
            Some(Request::RequestPut(put)) => {
                put.lease != 0 && !self.leases.borrow().contains(&put.lease)
            }
            _ => false,
        };
        if request.success.iter().any(lacks_lease) {
            return Ok(Answer::Rejected("requested lease not found".to_owned()));
        }
        ensure!(self.transactions_left.get() != Some(0), "the store is full");
        self.transactions_left.update(|left| left.map(|left| left - 1));
        let is_repeated = self.loses_answers.get();
        if is_repeated {
            self.execute(request);
        }
        let response = self.execute(request);
        if self.writes_next_to_each.get() {
            let revision = self.revision();
            self.put(
                &format!("{}-other-{revision}", if revision % 5 == 0 { "b" } else { "a" }),
                "",
            );
        }
        Ok(Answer::Executed { response, is_repeated })
    }

    fn pause(&self, time: Duration) -> Result<()> {
        self.log.borrow_mut().push(format!("{time:?}"));
        if let Some(prefix) = self.deleted_in_pauses.borrow_mut().pop() {
            self.delete_prefix(&prefix);
        }
        Ok(())
    }

    fn advance(&self, _: u64) {}
}
