//! At most once: a request is in the committed log at most once, regardless of how often and by
//! which members it was forwarded. A duplicate would be applied again, and could revert a write in
//! between.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;

use api::etcdserverpb::InternalRaftRequest;
use prost::Message as _;
use raftpb::{ConfChange, Entry, EntryType};

use crate::violation::{Checked, Violation};

#[derive(Debug, Default)]
pub(super) struct AtMostOnce {
    /// The index of each request, by its ID.
    requests: BTreeMap<u64, u64>,
}

impl AtMostOnce {
    /// Called with each newly committed entry, in order.
    pub(super) fn commit(&mut self, entry: &Entry) -> Checked {
        // The first entry of a term and the conf changes of a new cluster belong to no request.
        let request = request_of(entry).filter(|request| *request != 0);
        let Some(request) = request else {
            return Ok(());
        };
        match self.requests.entry(request) {
            Slot::Vacant(slot) => {
                slot.insert(entry.index);
                Ok(())
            }
            Slot::Occupied(first) => Err(Violation::new(
                "at most once",
                format!(
                    "request {request:x} is in the committed log at {} and again at {}",
                    first.get(),
                    entry.index
                ),
            )),
        }
    }
}

fn request_of(entry: &Entry) -> Option<u64> {
    let data = entry.data.clone();
    if entry.entry_type == i32::from(EntryType::EntryNormal) {
        let request = InternalRaftRequest::decode(data).ok()?;
        return request.header.map(|header| header.id);
    }
    ConfChange::decode(data).ok().map(|change| change.id)
}
