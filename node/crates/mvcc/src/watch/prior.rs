//! Reads the previous pair of an event from the store.

use backend::Bucket;
use bytes::Bytes;

use super::event::{Change, PriorRecords};
use crate::record::RecordHead;
use crate::{Error, Mvcc, Revision};

impl PriorRecords for Mvcc {
    fn replaced_record(&self, change: &Change) -> Result<Option<(Revision, Bytes)>, Error> {
        let before = change.kv.mod_revision.saturating_sub(1);
        let state = self.state.read();
        if before <= 0 || !(state.compacted..=state.current).contains(&before) {
            return Ok(None);
        }
        // The transaction itself may have written the replaced record.
        let known = change.replaced.filter(|at| at.main <= before);
        let find = || Some(state.index.get(&change.kv.key, before)?.modified);
        let Some(at) = known.or_else(find) else {
            return Ok(None);
        };
        let view = state.backend.view();
        drop(state);
        match view.get(Bucket::Key, &at.to_bytes())? {
            Some(record) => {
                RecordHead::decode(at, &record)?;
                Ok(Some((at, record)))
            }
            None => self.check_missing_record(at, before).map(|()| None),
        }
    }
}
