//! Records: the database of a member has exactly the records and leases that the model has at its
//! consistent index, and so the same as all others. During a compaction it may still have a part of
//! the records that this deletes.
//!
//! The key index is in a member's memory, where reads and hashes check it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use api::mvccpb::KeyValue;
use api::mvccpb::event::EventType;
use backend::{Backend, Bucket, View};
use mvcc::{RecordKey, Revision};
use prost::Message as _;
use simkernel::MachineId;
use testplatform::MemDisk;

use crate::cluster::DATABASE;
use crate::model::Model;
use crate::violation::{Checked, Violation};

/// The keys and values of a bucket.
type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// Checks the copy of a member's disk. A damaged file may fail to be read, but has no wrong record.
pub(super) fn check(
    machine: MachineId,
    disk: MemDisk,
    revision_min: i64,
    may_be_damaged: bool,
    model: &Model,
) -> Checked {
    if disk.inode(Path::new(DATABASE)).is_err() {
        return Ok(());
    }
    let opened = Backend::open(Arc::new(disk), Path::new(DATABASE), backend::Options::default());
    let difference =
        opened.and_then(|(backend, ..)| difference(&backend.view(), revision_min, model));
    if may_be_damaged && difference.as_ref().is_err_and(backend::Error::is_damage) {
        return Ok(());
    }
    match difference.unwrap_or_else(|error| Some(format!("cannot be read: {error}"))) {
        Some(what) => Err(Violation::new("records", format!("the database of n{machine} {what}"))),
        None => Ok(()),
    }
}

fn difference(
    view: &View,
    revision_min: i64,
    model: &Model,
) -> Result<Option<String>, backend::Error> {
    let index = view.committed().index;
    let state = model.state_at_entry(index);
    if state.revision < revision_min {
        return Ok(Some(format!("has revision {}, but had {revision_min}", state.revision)));
    }
    let compaction = |key: &[u8]| {
        let value = view.get(Bucket::Meta, key)?;
        Ok(value.and_then(|value| Some(i64::from_be_bytes(*value.first_chunk()?))).unwrap_or(-1))
    };
    let scheduled = compaction(b"scheduledCompactRev")?;
    let finished = compaction(b"finishedCompactRev")?;
    if scheduled != state.compacted || finished > scheduled {
        let expected = state.compacted;
        return Ok(Some(format!("has compacted {finished} of {scheduled}, expected {expected}")));
    }
    let leases = read(view, Bucket::Lease)?;
    if !leases.keys().eq(state.leases.iter().map(|id| id.to_be_bytes()).collect::<Vec<_>>().iter())
    {
        return Ok(Some(format!("has other leases than {:?} at entry {index}", state.leases)));
    }
    let found = read(view, Bucket::Key)?;
    let needed = records_of(model, scheduled, state.revision);
    let allowed = records_of(model, finished, state.revision);
    let describe = |verb: &str, (key, value): (&Vec<u8>, &Vec<u8>)| {
        let record = (RecordKey::from_bytes(key), KeyValue::decode(&value[..]));
        format!("{verb} at entry {index}, compacted at {finished} of {scheduled}: {record:?}")
    };
    let extra = found.iter().find(|(key, value)| allowed.get(*key) != Some(value));
    let missing = needed.iter().find(|(key, _)| !found.contains_key(*key));
    let extra = extra.map(|record| describe("has a wrong record", record));
    Ok(extra.or_else(|| missing.map(|record| describe("lacks a record", record))))
}

fn read(view: &View, bucket: Bucket) -> Result<Records, backend::Error> {
    let mut records = Records::new();
    view.scan(bucket, &[], None, &mut |key, value| {
        records.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(records)
}

/// A compaction keeps the pairs that are live at its revision, and all changes from that revision
/// on. The record of a deletion has only the key.
fn records_of(model: &Model, compacted: i64, revision: i64) -> Records {
    let compacted = compacted.max(1);
    let live = &model.at(compacted).pairs;
    let mut revisions: Vec<i64> = live.values().map(|kv| kv.mod_revision).collect();
    revisions.extend(compacted..=revision);
    revisions.sort_unstable();
    revisions.dedup();
    let mut records = Records::new();
    for main in revisions {
        for (event, sub) in model.at(main).events.iter().zip(0..) {
            let mut kv = event.kv.clone().unwrap_or_default();
            let tombstone = event.r#type() == EventType::Delete;
            let is_live = live.get(&kv.key).is_some_and(|live| live.mod_revision == main);
            if tombstone {
                kv.mod_revision = 0;
            }
            if main >= compacted || is_live {
                let key = RecordKey { revision: Revision::new(main, sub), tombstone };
                records.insert(key.to_bytes().to_vec(), kv.encode_to_vec());
            }
        }
    }
    records
}
