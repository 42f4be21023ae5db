//! Views: read the pending batch, then the frozen batch, then the tree.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use crate::Applied;
use crate::bucket::Bucket;
use crate::cursor::Cursor;
use crate::error::Error;
use crate::layer::{Change, Layer, LayerWalk};
use crate::page::LeafElement;
use crate::tree::{Near, Tree};

/// Subtrees differ in size, which evens out among this many.
const SUBTREES_PER_PART: usize = 32;

/// The callback of a scan, called with each key and value until it breaks.
pub type Visit<'f> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'f;

/// A view of the database for readers.
///
/// It contains everything written before it was created. Later changes may become visible too,
/// until the batch that was pending at that time is handed over; a visible change never disappears
/// again. So readers of the `key` bucket read only revisions that are complete, and readers of
/// other buckets read a single value, or run while nothing is written.
///
/// While a view exists, the pages of one committed tree are not reused, and up to two batches stay
/// in memory. Cheap to clone, for any thread.
#[derive(Debug, Clone)]
pub struct View {
    layers: Arc<Layers>,
}

/// The state for readers. It is replaced as a whole, so that they see each change exactly once.
#[derive(Debug)]
pub(crate) struct Layers {
    pub(crate) pending: Arc<Layer>,
    pub(crate) frozen: Option<Arc<Layer>>,
    pub(crate) tree: Arc<Tree>,
}

impl View {
    pub(crate) fn new(layers: Arc<Layers>) -> View {
        View { layers }
    }

    /// The part of this view that never changes: it lacks the pending batch.
    pub fn settled(&self) -> View {
        View::new(Arc::new(Layers {
            pending: Arc::default(),
            frozen: self.layers.frozen.clone(),
            tree: self.layers.tree.clone(),
        }))
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.layers.tree
    }

    /// Returns a copy of the value of a key.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get_near(bucket, key, &mut Near::default())
    }

    /// Like [`View::get`], but it begins its search where an earlier call on this view has ended.
    pub fn get_near(
        &self,
        bucket: Bucket,
        key: &[u8],
        near: &mut Near,
    ) -> Result<Option<Bytes>, Error> {
        let layers = &*self.layers;
        if let Some(change) = layers.pending.get(bucket, key) {
            return Ok(change);
        }
        if let Some(change) = layers.frozen.as_ref().and_then(|frozen| frozen.get(bucket, key)) {
            return Ok(change);
        }
        layers.tree.get(bucket, key, near)
    }

    /// Calls `f` with each key and value from `from` to `to` (exclusive; `None` for the end of the
    /// bucket) in key order, until it breaks. No lock is held during the calls.
    pub fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        f: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.merge(self.cursor(bucket, from)?, bucket, from, to, f)
    }

    /// Up to `parts - 1` ascending keys that divide a bucket into parts of a similar size.
    pub fn split_keys(&self, bucket: Bucket, parts: usize) -> Result<Vec<Vec<u8>>, Error> {
        let tree = &*self.layers.tree;
        let keys = tree.upper_keys(bucket, parts * SUBTREES_PER_PART);
        let keys = keys.map_err(|damage| tree.pages.explain(damage))?;
        let chosen = (1..parts).filter_map(|part| keys.get(part * keys.len() / parts));
        Ok(BTreeSet::from_iter(chosen).into_iter().cloned().collect())
    }

    /// The names of all buckets in the committed file, sorted, including unknown ones.
    pub fn bucket_names(&self) -> Vec<Bytes> {
        self.layers.tree.entries.iter().map(|entry| entry.name.clone()).collect()
    }

    /// Like [`View::scan`] over a whole bucket, but for any bucket of the file; for hashes and
    /// copies. A bucket that does not exist is treated as empty.
    pub fn scan_named(&self, name: &[u8], f: &mut Visit<'_>) -> Result<(), Error> {
        if let Some(bucket) = Bucket::from_name(name) {
            return self.scan(bucket, &[], None, f);
        }
        let tree = &*self.layers.tree;
        let Some(entry) = tree.entries.iter().find(|entry| entry.name == name) else {
            return Ok(());
        };
        let (root, _) =
            entry.bucket(tree.meta.root).map_err(|damage| tree.pages.explain(damage))?;
        let mut cursor =
            tree.cursor(Some(&root), &[]).map_err(|damage| tree.pages.explain(damage))?;
        loop {
            let element = cursor.peek().map_err(|damage| tree.pages.explain(damage))?;
            let Some(LeafElement { key, value, .. }) = element else {
                return Ok(());
            };
            if f(key, value).is_break() {
                return Ok(());
            }
            cursor.advance().map_err(|damage| tree.pages.explain(damage))?;
        }
    }

    /// Index and term of the committed tree of this view.
    pub fn committed(&self) -> Applied {
        self.layers.tree.applied
    }

    fn cursor(&self, bucket: Bucket, from: &[u8]) -> Result<Cursor<'_>, Error> {
        let tree = &*self.layers.tree;
        tree.cursor(tree.root(bucket), from).map_err(|damage| tree.pages.explain(damage))
    }

    fn merge(
        &self,
        mut cursor: Cursor<'_>,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        f: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let layers = &*self.layers;
        let mut pending = layers.pending.walk(bucket, from, to);
        let mut frozen = layers.frozen.as_ref().map(|frozen| frozen.walk(bucket, from, to));
        let explain = |damage| layers.tree.pages.explain(damage);
        loop {
            let upper = pending.peek();
            let middle = frozen.as_ref().and_then(LayerWalk::peek);
            let lower = cursor
                .peek()
                .map_err(explain)?
                .filter(|element| to.is_none_or(|to| element.key < to));
            if upper.is_none() && middle.is_none() {
                // The batches have no more changes: only the tree is left.
                let Some(element) = lower else { return Ok(()) };
                if f(element.key, element.value).is_break() {
                    return Ok(());
                }
                cursor.advance().map_err(explain)?;
                continue;
            }
            // The smallest of the three keys. If several layers have it, the uppermost one
            // determines the value.
            let smallest = [
                upper.map(|(key, _)| key),
                middle.map(|(key, _)| key),
                lower.map(|element| element.key),
            ]
            .into_iter()
            .flatten()
            .min();
            let Some(key) = smallest else { return Ok(()) };
            let in_upper = upper.filter(|(at, _)| *at == key);
            let in_middle = middle.filter(|(at, _)| *at == key);
            let in_lower = lower.filter(|element| element.key == key);
            let value: Option<&[u8]> = match (in_upper, in_middle) {
                (Some((_, change)), _) | (None, Some((_, change))) => Change::as_deref(change),
                (None, None) => in_lower.map(|element| element.value),
            };
            let flow = value.map_or(ControlFlow::Continue(()), |value| f(key, value));
            let upper = in_upper.is_some();
            let middle = in_middle.is_some();
            let lower = in_lower.is_some();
            if flow.is_break() {
                return Ok(());
            }
            if upper {
                pending.advance();
            }
            if middle && let Some(frozen) = frozen.as_mut() {
                frozen.advance();
            }
            if lower {
                cursor.advance().map_err(explain)?;
            }
        }
    }
}
