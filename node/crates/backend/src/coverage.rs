//! Adds checksums to the pages that etcd or an earlier release wrote, in short commits.
//!
//! A step puts the first record of each such leaf again, with its present value. The commit then
//! rewrites that leaf and the branches above it, as for any other change.

use std::sync::Arc;

use marks::{Limit, mark};

use crate::committer::{Committer, CoverPosition};
use crate::cow::{BucketChanges, Change};
use crate::error::{Damage, Error};
use crate::key::Key;
use crate::tree::Tree;

/// Bytes of records that one step reads, and so rewrites at most. The next batch waits for them.
static STEP_BYTES: Limit = Limit::new("backend::COVER_STEP_BYTES", 1 << 20);

/// A long reader keeps the replaced pages in use. Steps wait while the freed pages that cannot be
/// reused yet have this many times [`STEP_BYTES`], or the file would grow to twice its size.
const HELD_STEPS_MAX: u64 = 8;

/// A leaf without room for its trailer becomes two. The steps leave the rest of the limit to clients.
const IN_USE_PERCENT_MAX: u64 = 80;

/// The result of [`Committer::cover_step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoverStep {
    More,
    /// Nothing was done, because the file would grow too much, or a defragmentation is running.
    Waits,
    Finished,
}

impl Committer {
    /// Gives the next pages their checksums, unless the file could grow beyond `size_bytes_max`.
    /// The content of the database stays the same, and the caller vouches for it: only this gives
    /// the root page of such a file a sum.
    ///
    /// # Errors
    /// As [`Committer::commit`].
    pub fn cover_step(&mut self, size_bytes_max: u64) -> Result<CoverStep, Error> {
        let base = Arc::clone(&self.shared.layers().tree);
        let uncovered = self.store.uncovered_pages();
        let entry = base.entries.get(self.covered.bucket);
        let Some(entry) = entry.filter(|_| uncovered != Some(0)) else {
            return Ok(CoverStep::Finished);
        };
        self.store.release();
        let margin = HELD_STEPS_MAX * STEP_BYTES.get();
        let (size_bytes, in_use_bytes) = self.store.sizes();
        if uncovered.is_none()
            || self.copy.is_some()
            || self.store.held_bytes() > margin
            || size_bytes.saturating_add(margin) > size_bytes_max
            || in_use_bytes > size_bytes_max / 100 * IN_USE_PERCENT_MAX
        {
            return Ok(CoverStep::Waits);
        }
        self.store.withholds_root_sum = false;
        let found = find_uncovered(&base, &self.covered);
        let (records, next) = found.map_err(|damage| base.pages.explain(damage))?;
        if !records.is_empty() || base.meta.root_sum.is_none() {
            mark!("pages of another program get their checksums");
            let changes = BucketChanges {
                name: &entry.name,
                // A leaf that has no room for its trailer is split in the middle.
                fill_percent: crate::bucket::FILL_PERCENT_DEFAULT,
                sequence: None,
                changes: records
                    .iter()
                    .map(|(key, value)| Change { key: key.as_ref(), value: Some(value) })
                    .collect(),
            };
            let tree = self.store.commit_changes(&base, &[changes], base.applied)?;
            self.shared.replace_tree(&mut self.shared.handover.lock(), tree);
            drop(base);
            self.store.release();
            self.shared.report_sizes(&self.store);
        }
        self.covered = next;
        Ok(CoverStep::More)
    }
}

/// A key with its value.
type Record = (Key, Vec<u8>);

/// Returns a record of each of the next leaves that has an uncovered page on its path.
fn find_uncovered(tree: &Tree, at: &CoverPosition) -> Result<(Vec<Record>, CoverPosition), Damage> {
    let (root, _) = tree.entries[at.bucket].bucket(tree.meta.root)?;
    let mut cursor = tree.cursor(Some(&root), at.from.as_ref().map_or(&[], Key::as_ref))?;
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut leaf = None;
    while let Some(element) = cursor.peek()? {
        if std::mem::replace(&mut leaf, cursor.leaf()) != cursor.leaf() {
            if bytes >= STEP_BYTES.size() {
                let from = Some(Key::new(element.key));
                return Ok((records, CoverPosition { bucket: at.bucket, from }));
            }
            if !cursor.is_covered() {
                records.push((Key::new(element.key), element.value.to_vec()));
            }
        }
        bytes += element.key.len() + element.value.len();
        cursor.advance()?;
    }
    Ok((records, CoverPosition { bucket: at.bucket + 1, from: None }))
}
