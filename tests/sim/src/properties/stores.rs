//! The stores of the members, at any revision and after any fault.
//!
//! - Hashes: two members have the same hash for the same revisions, whether it is stored by a
//!   compaction or computed. Otherwise a leader would raise the alarm CORRUPT.
//! - Index: it names exactly the records of the database, and yields the keys of the model.
//! - Records: they are exactly those that the model keeps after the same compaction, and so the
//!   same on all members.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::ControlFlow;
use std::rc::Rc;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use api::mvccpb::event::EventType;
use backend::{Backend, Bucket};
use bytes::Bytes;
use mvcc::{Difference, KeyValueHash, Mvcc, RecordKey, Revision};
use prost::Message as _;
use raftpb::MemberId;

use super::{Checked, Violation};
use crate::model::Model;

/// The hash of a multiple of this revision is computed, so that members meet at the same ones.
const HASHED_REVISIONS: i64 = 16;

#[derive(Debug, Default)]
pub(super) struct Stores {
    /// The first member with a hash, by its compact revision and its revision.
    hashes: BTreeMap<(i64, i64), (MemberId, u32)>,
}

impl Stores {
    /// Checks a store between two entries. Returns how many of its hashes another member has too.
    pub(super) fn check(
        &mut self,
        member: MemberId,
        mvcc: &Mvcc,
        backend: &Backend,
        model: &Model,
    ) -> Checked<u64> {
        let revision = mvcc.revision();
        if revision > model.latest().revision {
            return Err(violation("records", member, format!("has the revision {revision}")));
        }
        let mut hashes = mvcc.stored_hashes();
        let hashed = revision - revision % HASHED_REVISIONS;
        if hashed > mvcc.compact_revision().max(0) {
            let computed = mvcc.hash_by_revision(hashed);
            hashes.push(computed.map_err(|error| violation("hashes", member, error))?.0);
        }
        let mut compared = 0;
        for hash in hashes.into_iter().filter(KeyValueHash::is_comparable) {
            compared += u64::from(self.compare(member, hash)?);
        }
        // A compaction removes records from the index before it deletes them.
        if !mvcc.is_compacting() {
            check_index(member, mvcc)?;
            check_records(member, mvcc, backend, model)?;
        }
        check_keys(member, mvcc, model)?;
        Ok(compared)
    }

    fn compare(&mut self, member: MemberId, hash: KeyValueHash) -> Checked<bool> {
        let covered = (hash.compact_revision, hash.revision);
        let (first, known) = *self.hashes.entry(covered).or_insert((member, hash.hash));
        if known != hash.hash {
            return Err(violation("hashes", member, format!("has {hash:?}, {first} had {known}")));
        }
        Ok(first != member)
    }
}

fn check_index(member: MemberId, mvcc: &Mvcc) -> Checked {
    match mvcc.compare(&|| true) {
        Ok(Some(difference)) if difference == Difference::default() => Ok(()),
        found => Err(violation("index", member, format!("differs from its records: {found:?}"))),
    }
}

fn check_keys(member: MemberId, mvcc: &Mvcc, model: &Model) -> Checked {
    let all = Bytes::from_static(b"\0");
    let request = pb::RangeRequest { key: all.clone(), range_end: all, ..Default::default() };
    let found =
        mvcc::range_request(mvcc, &request).map_err(|error| violation("index", member, error))?;
    let revision = mvcc.revision();
    if !found.kvs.iter().eq(model.at(revision).pairs.values().map(Rc::as_ref)) {
        return Err(violation("index", member, format!("has other keys at revision {revision}")));
    }
    Ok(())
}

fn check_records(member: MemberId, mvcc: &Mvcc, backend: &Backend, model: &Model) -> Checked {
    let mut expected = records_of(model, mvcc.compact_revision(), mvcc.revision()).into_iter();
    let mut difference = None;
    let scanned =
        backend.view().scan(Bucket::Key, &[], None, &mut |key, value| match expected.next() {
            Some((record, kv)) if *key == *record.to_bytes() && value == kv.encode_to_vec() => {
                ControlFlow::Continue(())
            }
            other => {
                let found = (RecordKey::from_bytes(key), KeyValue::decode(value));
                difference = Some(format!("has the record {found:?}, expected {other:?}"));
                ControlFlow::Break(())
            }
        });
    scanned.map_err(|error| violation("records", member, error))?;
    match difference.or_else(|| Some(format!("lacks the record {:?}", expected.next()?))) {
        Some(difference) => Err(violation("records", member, difference)),
        None => Ok(()),
    }
}

/// A compaction keeps the pairs that are live at its revision, and all changes from that revision
/// on. The record of a deletion has only the key.
fn records_of(model: &Model, compacted: i64, revision: i64) -> Vec<(RecordKey, KeyValue)> {
    let compacted = compacted.max(1);
    let live = &model.at(compacted).pairs;
    let mut revisions: Vec<i64> = live.values().map(|kv| kv.mod_revision).collect();
    revisions.extend(compacted..=revision);
    revisions.sort_unstable();
    revisions.dedup();
    let mut records = Vec::new();
    for main in revisions {
        for (event, sub) in model.at(main).events.iter().zip(0..) {
            let mut kv = event.kv.clone().unwrap_or_default();
            let tombstone = event.r#type() == EventType::Delete;
            let is_live = live.get(&kv.key).is_some_and(|live| live.mod_revision == main);
            if tombstone {
                kv.mod_revision = 0;
            }
            if main >= compacted || is_live {
                records.push((RecordKey { revision: Revision::new(main, sub), tombstone }, kv));
            }
        }
    }
    records
}

fn violation(property: &'static str, member: MemberId, description: impl Display) -> Violation {
    Violation::new(property, format!("{member}: {description}"))
}
