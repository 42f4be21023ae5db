//! A walk over all records with their sizes, for the usage by prefix.

use std::ops::ControlFlow;

use backend::Bucket;

use crate::record::RecordHead;
use crate::{Error, Mvcc, RecordKey, Revision};

/// Records of one step. Writers wait for their lookups in the index, but not for the disk.
const STEP_RECORDS: usize = 256;

/// One stored revision of a key.
#[derive(Debug)]
pub struct RecordSize {
    pub key: Box<[u8]>,
    pub value_bytes: usize,
    pub revision: Revision,
    /// Whether a read at the revision of the walk returns it.
    pub is_live: bool,
}

impl Mvcc {
    /// The next records after `after`, up to the revision `at`; none at the end.
    ///
    /// A walk holds nothing between its steps. If a compaction passes `at` meanwhile, the keys that
    /// have changed since are missing.
    pub fn record_sizes(&self, after: Revision, at: i64) -> Result<Vec<RecordSize>, Error> {
        let view = self.state.read().backend.view();
        let from = Revision::new(after.main, after.sub.saturating_add(1)).to_bytes();
        let to = Revision::new(at.saturating_add(1), 0).to_bytes();
        let mut found = Vec::new();
        view.scan(Bucket::Key, &from, Some(&to), &mut |key, record| {
            found.push(size_of_record(key, record));
            if found.len() < STEP_RECORDS {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        let mut found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
        let state = self.state.read();
        for record in &mut found {
            let live = state.index.get(&record.key, at);
            record.is_live = live.is_some_and(|live| live.modified == record.revision);
        }
        Ok(found)
    }
}

fn size_of_record(key: &[u8], record: &[u8]) -> Result<RecordSize, Error> {
    let revision = RecordKey::from_bytes(key)?.revision;
    let (head, value_bytes) = RecordHead::decode_with_size(revision, record)?;
    Ok(RecordSize { key: head.key.into(), value_bytes, revision, is_live: false })
}
