//! Online defragmentation: writes a compact copy of the file and renames it over the original.
//!
//! The copy is made in steps, bucket by bucket in key order. Between the steps, batches that are
//! due are committed to the old file as usual. Their changes to the part that is already copied are
//! applied to the copy too; the rest will be copied later. So in the end both files have the same
//! content, and one rename replaces the old one. Readers of the old file keep it until they are
//! dropped.
//!
//! The copy is `db.tmp.<n>`. It is synced and renamed to `db`, and the directory is synced, before
//! the next commit.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use failpoint::failpoint;
use marks::{Limit, mark};
use platform::Disk;

use crate::bucket::Bucket;
use crate::committer::Committer;
use crate::cow::{BucketChanges, Change};
use crate::error::{Damage, Error};
use crate::key::Key;
use crate::layer::Layer;
use crate::meta::Meta;
use crate::pages::Pages;
use crate::replaced::ReplacedFile;
use crate::store::{Store, StoreOptions};
use crate::tree::Tree;

/// How full the pages of the copy are made, in percent; the same as in etcd.
const FILL_PERCENT: usize = 90;
/// The same for the revisions in a copy that nobody has requested. They are only appended, and with
/// room to spare the copy could have more pages in use than the file.
const RECLAIM_FILL_PERCENT: usize = 100;
/// Bytes copied in one step. Between steps the committer checks for batches that are due; a step
/// takes about 200 µs, for which a request on the same core may wait.
static STEP_BYTES: Limit = Limit::new("backend::STEP_BYTES", 128 << 10);
/// Under full load there is one step after each commit, which then grows with the batch, up to this.
const STEP_BYTES_MAX: usize = 1 << 20;
/// The copy is synced each time after this many bytes. A sync of the log on the same disk may have
/// to wait for them.
const SYNC_BYTES: u64 = 4 << 20;
/// The kernel caches a file in aligned blocks of up to this size, and evicts only whole ones.
const EVICT_BYTES: u64 = 2 << 20;
/// One step searches this much of the copy for pages that are not in memory.
const SEARCH_BYTES: u64 = 32 << 20;

/// The result of a defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Defragmented {
    /// See `Backend::size_bytes`.
    pub size_bytes_before: u64,
    pub size_bytes_after: u64,
    /// See `Backend::size_in_use_bytes`.
    pub(crate) size_in_use_bytes_before: u64,
    pub(crate) size_in_use_bytes_after: u64,
}

impl Committer {
    /// Copies the committed tree compactly to `<file>.tmp.<n>` and renames that to the file's name.
    /// Meanwhile, batches that are due are committed, and readers and the writer continue. After an
    /// error the old file stays in use.
    pub fn defragment(&mut self) -> Result<Defragmented, Error> {
        loop {
            if self.shared.is_due() {
                self.commit().inspect_err(|_| self.copy = None)?;
            }
            if let Some((sizes, _)) = self.defragment_step()? {
                return Ok(sizes);
            }
        }
    }

    /// [`Committer::defragment`] in short steps, between which the caller commits.
    /// Returns `None` while there is more to copy. After a result or an error, the next call begins
    /// another defragmentation.
    pub fn defragment_step(&mut self) -> Result<Option<(Defragmented, ReplacedFile)>, Error> {
        self.step(None)
    }

    /// Like [`Committer::defragment_step`], for a defragmentation that nobody has requested and that
    /// must therefore do no harm. It ends with [`Error::CopyTooLarge`] unless the copy is smaller than
    /// the file, and has no more in use than the file or `in_use_bytes_max`.
    pub fn reclaim_step(
        &mut self,
        in_use_bytes_max: u64,
    ) -> Result<Option<(Defragmented, ReplacedFile)>, Error> {
        self.step(Some(in_use_bytes_max))
    }

    fn step(
        &mut self,
        in_use_bytes_max: Option<u64>,
    ) -> Result<Option<(Defragmented, ReplacedFile)>, Error> {
        let mut copy = self.copy.take().unwrap_or_else(|| self.begin_copy())?;
        let tree = Arc::clone(&self.shared.layers().tree);
        let key_fill_percent = in_use_bytes_max.map_or(FILL_PERCENT, |_| RECLAIM_FILL_PERCENT);
        let has_more = copy.step(&tree, key_fill_percent)? || copy.read_back()?;
        if let Some(in_use_bytes_max) = in_use_bytes_max {
            self.check_gain(&copy, in_use_bytes_max)?;
        }
        if has_more {
            self.copy = Some(Ok(copy));
            return Ok(None);
        }
        let (size_bytes_before, size_in_use_bytes_before) = self.store.sizes();
        self.swap(copy, &tree)?;
        let (size_bytes_after, size_in_use_bytes_after) = self.store.sizes();
        let sizes = Defragmented {
            size_bytes_before,
            size_bytes_after,
            size_in_use_bytes_before,
            size_in_use_bytes_after,
        };
        Ok(Some((sizes, ReplacedFile::new(tree.pages.clone()))))
    }

    /// Ends a defragmentation, and removes its copy.
    pub fn cancel_defragment(&mut self) {
        self.copy = None;
    }

    fn check_gain(&self, copy: &Copy, in_use_bytes_max: u64) -> Result<(), Error> {
        let (size_bytes, in_use_bytes) = self.store.sizes();
        let (copy_size_bytes, copy_in_use_bytes) = copy.store.sizes();
        if copy_size_bytes < size_bytes && copy_in_use_bytes <= in_use_bytes.max(in_use_bytes_max) {
            return Ok(());
        }
        Err(Error::CopyTooLarge { size_bytes, in_use_bytes, copy_size_bytes, copy_in_use_bytes })
    }

    fn begin_copy(&self) -> Result<Copy, Error> {
        failpoint!("defragOpenFileError", text => {
            let error = std::io::Error::other(text);
            return Err(Error::io(&self.store.path, "defragment", error));
        });
        let copy = Copy::begin(&self.store, &self.shared.layers().tree)?;
        failpoint!("defragBeforeCopy");
        failpoint!("defragdbFail", text => {
            let error = std::io::Error::other(text);
            return Err(Error::io(&self.store.path, "defragment", error));
        });
        Ok(copy)
    }

    fn swap(&mut self, mut copy: Copy, old: &Tree) -> Result<(), Error> {
        copy.finish(old)?;
        failpoint!("defragBeforeRename");
        let path = Arc::clone(&self.store.path);
        let record = Arc::clone(&self.store.record);
        record.announce(old, &copy.tree, copy.store.free_count());
        copy.temporary.rename(&path)?;
        // From here on the copy is the database, even if the directory cannot be synced: the next
        // commit first syncs it.
        let Copy { mut store, tree, .. } = copy;
        store.path = path;
        store.record = record;
        store.options = self.store.options;
        store.directory_unsynced = true;
        store.meta_unsynced = false;
        self.store = store;
        {
            let mut handover = self.shared.handover.lock();
            self.shared.replace_tree(&mut handover, tree);
        }
        self.shared.report_sizes(&self.store);
        self.store.sync_directory()
    }
}

/// The copy while it is being written.
#[derive(Debug)]
pub(crate) struct Copy {
    temporary: Temporary,
    store: Store,
    tree: Arc<Tree>,
    progress: Progress,
    unsynced_bytes: u64,
    /// This much of the start of the copy is no longer in memory. `None`: all of it will fit.
    evicted_bytes: Option<u64>,
    /// What [`Copy::read_back`] has yet to search, once everything is copied.
    unsearched: Option<Range<u64>>,
    /// Written to the part that is not copied yet, since the last step. The next step copies as many
    /// more, so that the copy ends under any load.
    added_bytes: usize,
    step_bytes: usize,
}

/// The name of the copy. Dropping it removes the file, unless that was renamed.
#[derive(Debug)]
struct Temporary {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    is_renamed: bool,
}

impl Temporary {
    fn rename(&mut self, to: &Path) -> Result<(), Error> {
        let renamed = self.disk.rename(&self.path, to);
        self.is_renamed = renamed.is_ok();
        renamed.map_err(|source| Error::io(&self.path, "rename", source))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.is_renamed {
            // Best effort: otherwise the next open removes it.
            let _ = self.disk.remove_file(&self.path);
        }
    }
}

/// How much has been copied.
#[derive(Debug)]
enum Progress {
    /// All buckets before `bucket`, and of `bucket` the keys up to `last` (`None`: no key yet).
    In {
        bucket: Bytes,
        last: Option<Key>,
    },
    End,
}

impl Copy {
    fn begin(old: &Store, tree: &Tree) -> Result<Copy, Error> {
        let options = StoreOptions { sync: false, ..old.options };
        let (temporary, mut store, copy) =
            Store::create_temporary(Arc::clone(&old.disk), &old.path, old.page_size, options)?;
        store.withholds_root_sum = old.withholds_root_sum;
        let progress = match tree.entries.first() {
            Some(entry) => Progress::In { bucket: entry.name.clone(), last: None },
            None => Progress::End,
        };
        Ok(Copy {
            temporary: Temporary {
                disk: Arc::clone(&old.disk),
                path: temporary,
                is_renamed: false,
            },
            store,
            tree: copy,
            progress,
            unsynced_bytes: 0,
            evicted_bytes: (!tree.pages.passing.fits(old.sizes().1)).then_some(0),
            unsearched: None,
            added_bytes: 0,
            step_bytes: STEP_BYTES.size(),
        })
    }

    /// Copies the next part of `tree`, the last committed one. Returns false when everything is
    /// copied.
    fn step(&mut self, tree: &Tree, key_fill_percent: usize) -> Result<bool, Error> {
        let Progress::In { bucket, last } = &mut self.progress else {
            return Ok(false);
        };
        let explain = |damage| tree.pages.explain(damage);
        let Some(at) = tree.entries.iter().position(|entry| entry.name == *bucket) else {
            // Cannot happen: buckets are never removed.
            self.progress = Progress::End;
            return Ok(false);
        };
        let (root, sequence) = tree.entries[at].bucket(tree.meta.root).map_err(explain)?;
        let mut cursor = tree
            .cursor(Some(&root), last.as_ref().map_or(&[], |last| last.as_ref()))
            .map_err(explain)?;
        let mut copied: Vec<(Key, Bytes)> = Vec::new();
        let step_bytes = std::mem::replace(&mut self.step_bytes, STEP_BYTES.size());
        let mut bytes = 0;
        let bytes_max = step_bytes + std::mem::take(&mut self.added_bytes);
        while bytes < bytes_max
            && let Some(element) = cursor.peek().map_err(explain)?
        {
            if last.as_ref().is_none_or(|last| element.key > last.as_ref()) {
                bytes += element.key.len() + element.value.len();
                copied.push((Key::new(element.key), Bytes::copy_from_slice(element.value)));
            }
            cursor.advance().map_err(explain)?;
        }
        if cursor.saw_nested() {
            let what = format!(
                "bucket {} contains nested buckets, which etcd does not create; defragmentation is not supported",
                bucket.escape_ascii()
            );
            return Err(Error::Unsupported { path: tree.pages.path.to_path_buf(), what });
        }
        let fill_percent =
            if bucket == Bucket::Key.name() { key_fill_percent } else { FILL_PERCENT };
        let changes = BucketChanges {
            name: bucket,
            fill_percent,
            sequence: Some(sequence),
            changes: copied
                .iter()
                .map(|(key, value)| Change { key: key.as_ref(), value: Some(value) })
                .collect(),
        };
        let staged = self.store.stage(&self.tree, &[changes])?;
        self.tree = self.store.accept(&self.tree, staged);
        match copied.pop() {
            Some((key, _)) if bytes >= bytes_max => *last = Some(key),
            _ => {
                self.progress = match tree.entries.get(at + 1) {
                    Some(entry) => Progress::In { bucket: entry.name.clone(), last: None },
                    None => Progress::End,
                };
            }
        }
        self.count(bytes)?;
        self.evict();
        Ok(!matches!(self.progress, Progress::End))
    }

    /// Applies a committed batch to the part that is already copied.
    pub(crate) fn follow(&mut self, batch: &Layer) -> Result<(), Error> {
        self.step_bytes = batch.bytes().clamp(STEP_BYTES.size(), STEP_BYTES_MAX);
        let maps = Bucket::ALL.map(|bucket| (bucket, batch.map(bucket)));
        let is_copied = |name: &[u8], key: &[u8]| match &self.progress {
            Progress::End => true,
            Progress::In { bucket, last } => {
                name < &bucket[..]
                    || name == bucket && last.as_ref().is_some_and(|last| key <= last.as_ref())
            }
        };
        let mut bytes = 0;
        let mut changes = Vec::new();
        for (bucket, map) in &maps {
            let part: Vec<Change<'_>> = map
                .iter()
                .filter(|(key, _)| is_copied(bucket.name(), key))
                .map(|(key, value)| Change { key, value: value.as_deref() })
                .collect();
            bytes += part.iter().map(|change| change.value.map_or(0, <[u8]>::len)).sum::<usize>();
            let later = map.iter().filter(|(key, _)| !is_copied(bucket.name(), key));
            self.added_bytes += later
                .filter_map(|(key, value)| Some(key.len() + value.as_ref()?.len()))
                .sum::<usize>();
            if !part.is_empty() {
                let fill_percent = bucket.fill_percent();
                changes.push(BucketChanges {
                    name: bucket.name(),
                    fill_percent,
                    sequence: None,
                    changes: part,
                });
            }
        }
        if !changes.is_empty() {
            mark!("commit changes the copied part of a defragmentation");
            let staged = self.store.stage(&self.tree, &changes)?;
            self.tree = self.store.accept(&self.tree, staged);
        }
        self.count(bytes)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.unsynced_bytes += bytes as u64;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    /// The part of the copy that should stay in memory: all of it if it fits, and otherwise its end,
    /// where the newest revisions will be.
    fn kept(&self) -> Range<u64> {
        let pages = &self.tree.pages;
        let len = match self.evicted_bytes {
            Some(_) => pages.passing.share_bytes().max(2 * SYNC_BYTES),
            None => u64::MAX,
        };
        pages.bytes().saturating_sub(len) / EVICT_BYTES * EVICT_BYTES..pages.bytes()
    }

    fn evict(&mut self) {
        let pages = &self.tree.pages;
        let end = self.kept().start;
        if let Some(evicted) = self.evicted_bytes.as_mut().filter(|evicted| **evicted < end) {
            pages.mapping.evict(*evicted..*evicted + EVICT_BYTES);
            *evicted += EVICT_BYTES;
        }
    }

    /// Reads the next part of the copy that should be in memory, but that the kernel has evicted since
    /// nobody uses it yet. Otherwise requests would wait for it, behind the freeing of the old file.
    /// Returns false when there is no more.
    fn read_back(&mut self) -> Result<bool, Error> {
        let pages = &self.tree.pages;
        let kept = self.kept();
        let left = self.unsearched.get_or_insert(kept);
        let searched = left.start..left.end.min(left.start + SEARCH_BYTES);
        left.start = searched.end;
        if let Some(first) = pages.mapping.missing(searched).first() {
            left.start = left.end.min(first.start + STEP_BYTES_MAX as u64);
            let mut buffer = vec![0; (left.start - first.start) as usize];
            let read = pages.file.read_at(&mut buffer, first.start);
            read.map_err(|source| Error::io(&self.temporary.path, "read", source))?;
        }
        Ok(!left.is_empty())
    }

    fn sync(&mut self) -> Result<(), Error> {
        self.unsynced_bytes = 0;
        self.store
            .file
            .sync_data()
            .map_err(|source| Error::io(&self.temporary.path, "sync", source))
    }

    /// Completes the copy: syncs its pages and writes both meta pages.
    fn finish(&mut self, old: &Tree) -> Result<(), Error> {
        self.sync()?;
        // Transaction IDs keep increasing across the replacement.
        let txid = self.tree.meta.txid.max(old.meta.txid) + 1;
        for txid in [txid - 1, txid] {
            self.store.write_meta(&Meta { txid, ..self.tree.meta })?;
        }
        self.sync()?;
        let meta = Meta { txid, ..self.tree.meta };
        let pages = Pages { path: Arc::clone(&old.pages.path), ..self.tree.pages.clone() };
        let tree = Tree::load(pages, meta)?;
        if tree.applied != old.applied {
            // The file was damaged while it was read: do not replace it with this copy.
            let what =
                format!("the copy ends at {:?}, the file at {:?}", tree.applied, old.applied);
            return Err(old.pages.explain(Damage::new(old.meta.root, what)));
        }
        self.tree = Arc::new(tree);
        Ok(())
    }
}
