//! The file: allocation and reuse of pages, and the order of writes and syncs in a commit.
//!
//! A commit has these steps:
//!
//! 1. The changed leaves, and the branches above them, are written to free pages, lowest first;
//!    adjacent pages in one write.
//! 2. `fdatasync`.
//! 3. The meta page; `fdatasync`.
//!
//! If step 1 or 2 fails, the transaction has no effect, and all of it is written again. If step 3
//! fails, the meta page may still be on the disk after a power failure. Until a later meta page is
//! durable, the pages that it refers to are not overwritten.
//!
//! A page that a transaction no longer refers to is reused when that transaction is durable and no
//! view or snapshot of an older transaction uses the page.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, Weak};

use marks::mark;
use platform::{Disk, DiskFile, Mapping};

use crate::bucket::Bucket;
use crate::commit_record::CommitRecord;
use crate::cow::{BucketChanges, Change, Rewrite};
use crate::error::{Damage, Error};
use crate::freelist::{Allocator, PageSet, Run};
use crate::layer::Layer;
use crate::meta::{Meta, NO_FREELIST};
use crate::page_writer::PageWriter;
use crate::pages::Pages;
use crate::tree::Tree;
use crate::walk::Found;
use crate::{Applied, CONSISTENT_INDEX_KEY, Options, TERM_KEY};

/// Bytes that are locked in memory at a time. They may have to be read, which delays the next commit.
const LOCK_STEP_BYTES: u64 = 32 << 20;

/// The file and its free pages. Owned by the committer.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: Arc<PathBuf>,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) page_size: usize,
    pub(crate) options: StoreOptions,
    file_bytes: u64,
    mapping: Arc<dyn Mapping>,
    /// This much of the start of `mapping` is locked in memory.
    locked_bytes: u64,
    high_water: u64,
    free: PageSet,
    /// Previous trees that readers may still use, by transaction.
    trees_in_use: VecDeque<(u64, Weak<Tree>)>,
    /// Pages freed by the last commit.
    freed: Vec<Freed>,
    /// Freed pages that belong to a tree in use, by the newest such tree.
    waiting: BTreeMap<u64, Vec<Freed>>,
    /// All pages in `freed` and `waiting`.
    pending: PageSet,
    /// The transaction that wrote each page, as long as previous trees are in use. Pages not listed
    /// here were written before all of these trees.
    written: BTreeMap<u64, u64>,
    /// Pages written by a commit that failed while writing or syncing its meta page, so that it is
    /// unknown whether that meta page is on disk. They are not reused until a later meta page is
    /// durable, because after a power failure the unconfirmed one may be valid.
    unconfirmed: Vec<Run>,
    unconfirmed_high_water: u64,
    /// Whether the meta page found at open may exist only in the page cache: the previous process
    /// may have ended between writing and syncing it. After a power failure the older meta page
    /// would be the valid one, but its pages are treated as free. The newer one is therefore
    /// written and synced again before the first commit.
    pub(crate) meta_unsynced: bool,
    /// The pages of the freelist, if the file had one when it was opened.
    freelist: Option<Run>,
    /// The file was renamed, but the directory is not synced yet.
    pub(crate) directory_unsynced: bool,
    /// The tree at open, until its pages are checked. The pages that it leaves free are not used.
    pub(crate) unchecked: Option<Arc<Tree>>,
    /// The number of these pages, if a previous process has recorded it.
    pub(crate) unchecked_free: u64,
    /// The pages without a checksum at open, and how many of them commits have replaced since.
    uncovered_at_open: u64,
    covered_since_open: u64,
    /// The content comes from pages without checksums, and nobody has confirmed it yet. Commits and
    /// copies then leave the root page uncovered, so that new sums do not make it look verified.
    pub(crate) withholds_root_sum: bool,
    /// The root pages that commits have written without a sum.
    withheld_since_open: u64,
    pub(crate) record: Arc<CommitRecord>,
}

/// The options that concern the file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoreOptions {
    pub(crate) growth_bytes: u64,
    pub(crate) map_bytes: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) sync: bool,
}

impl From<&Options> for StoreOptions {
    fn from(options: &Options) -> StoreOptions {
        StoreOptions {
            growth_bytes: options.growth_bytes,
            map_bytes: options.map_bytes,
            memory_bytes: options.memory_bytes,
            sync: options.sync,
        }
    }
}

/// Pages that belong to the trees of transactions `from` to `to` (exclusive).
#[derive(Debug, Clone, Copy)]
struct Freed {
    run: Run,
    from: u64,
    to: u64,
}

/// A transaction that is written except for its meta page.
pub(crate) struct Staged {
    pub(crate) tree: Arc<Tree>,
    taken: Vec<Run>,
    freed: Vec<Freed>,
    written: Vec<u64>,
    /// The number of freed pages that had no checksum.
    covered: u64,
}

impl Store {
    /// Creates a store for an open file whose free pages are known.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        pages: &Pages,
        options: StoreOptions,
        found: Found,
        freelist: Option<Run>,
    ) -> Result<Store, Error> {
        let file_bytes =
            pages.file.len().map_err(|source| Error::io(&pages.path, "get the size of", source))?;
        Ok(Store {
            disk,
            path: Arc::clone(&pages.path),
            file: Arc::clone(&pages.file),
            page_size: pages.page_size,
            options,
            file_bytes,
            mapping: Arc::clone(&pages.mapping),
            locked_bytes: 0,
            high_water: pages.high_water,
            free: found.free,
            trees_in_use: VecDeque::new(),
            freed: Vec::new(),
            waiting: BTreeMap::new(),
            pending: PageSet::default(),
            written: BTreeMap::new(),
            unconfirmed: Vec::new(),
            unconfirmed_high_water: 0,
            meta_unsynced: true,
            freelist,
            directory_unsynced: false,
            unchecked: None,
            unchecked_free: 0,
            uncovered_at_open: found.uncovered,
            covered_since_open: 0,
            withholds_root_sum: false,
            withheld_since_open: 0,
            record: Arc::default(),
        })
    }

    /// Adds the pages that were free at open.
    pub(crate) fn add_free(&mut self, found: &Found) {
        self.unchecked = None;
        self.unchecked_free = 0;
        self.free.extend(&found.free);
        self.uncovered_at_open = found.uncovered;
    }

    /// The number of pages in the tree that no checksum covers; `None` until they are checked.
    pub(crate) fn uncovered_pages(&self) -> Option<u64> {
        let all = self.uncovered_at_open + self.withheld_since_open;
        let left = all.saturating_sub(self.covered_since_open);
        self.unchecked.is_none().then_some(left)
    }

    /// The size of the freed pages that readers still use.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.pending.count() * self.page_size as u64
    }

    pub(crate) fn free_count(&self) -> u64 {
        self.free.count() + self.unchecked_free
    }

    /// Size up to the highest page, with and without free pages.
    pub(crate) fn sizes(&self) -> (u64, u64) {
        let page = self.page_size as u64;
        let free = self.free_count();
        (self.high_water * page, self.high_water.saturating_sub(free) * page)
    }

    /// Makes `base`, the last committed tree, durable if it may not be.
    pub(crate) fn sync_last_commit(&mut self, base: &Tree) -> Result<(), Error> {
        if self.directory_unsynced {
            self.sync_directory()?;
        }
        if self.meta_unsynced {
            // A database that is newer than its record counts as edited.
            self.record.announce(base, base, self.free_count());
            self.write_meta(&base.meta)?;
            self.meta_unsynced = false;
        }
        Ok(())
    }

    /// Writes a batch durably. `base` is the last committed tree. After an error the state is
    /// unchanged and the caller can try again.
    pub(crate) fn commit(&mut self, base: &Arc<Tree>, batch: &Layer) -> Result<Arc<Tree>, Error> {
        let maps = Bucket::ALL.map(|bucket| (bucket, batch.map(bucket)));
        let changes: Vec<BucketChanges<'_>> = maps
            .iter()
            .filter(|(_, map)| !map.is_empty())
            .map(|(bucket, map)| BucketChanges {
                name: bucket.name(),
                fill_percent: bucket.fill_percent(),
                sequence: None,
                changes: map
                    .iter()
                    .map(|(key, value)| Change { key, value: value.as_deref() })
                    .collect(),
            })
            .collect();
        let number = |key, previous| match batch.get(Bucket::Meta, key) {
            Some(Some(value)) => {
                value.first_chunk().map_or(previous, |bytes| u64::from_be_bytes(*bytes))
            }
            _ => previous,
        };
        let applied = Applied {
            index: number(CONSISTENT_INDEX_KEY, base.applied.index),
            term: number(TERM_KEY, base.applied.term),
        };
        self.commit_changes(base, &changes, applied)
    }

    /// [`Store::commit`] for changes after which the tree must have this index and term.
    pub(crate) fn commit_changes(
        &mut self,
        base: &Arc<Tree>,
        changes: &[BucketChanges<'_>],
        expected: Applied,
    ) -> Result<Arc<Tree>, Error> {
        self.sync_last_commit(base)?;
        let staged = self.stage(base, changes)?;
        // They can come from a page without a checksum, which was damaged while the member ran.
        let found = staged.tree.applied;
        if found != expected {
            let what = format!("the bucket meta reads back as {found:?}, expected {expected:?}");
            let error = staged.tree.pages.explain(Damage::new(staged.tree.meta.root, what));
            self.free_unused(staged.taken, base.meta.high_water);
            return Err(error);
        }
        if let Err(error) = self.sync() {
            mark!("commit fails at the sync of its pages");
            self.free_unused(staged.taken, base.meta.high_water);
            return Err(error);
        }
        self.record.announce(base, &staged.tree, self.free_count());
        if let Err(error) = self.write_meta(&staged.tree.meta) {
            mark!("commit fails at its meta page");
            self.unconfirmed_high_water =
                self.unconfirmed_high_water.max(staged.tree.meta.high_water);
            self.unconfirmed.extend(staged.taken);
            return Err(error);
        }
        Ok(self.accept(base, staged))
    }

    /// Writes all pages of a transaction except its meta page, without syncing.
    pub(crate) fn stage(
        &mut self,
        base: &Arc<Tree>,
        batch: &[BucketChanges<'_>],
    ) -> Result<Staged, Error> {
        self.release();
        let high_water_before = base.meta.high_water.max(self.unconfirmed_high_water);
        let allocator = Allocator::new(&mut self.free, high_water_before);
        let writer = PageWriter::new(
            &self.path,
            &*self.file,
            self.page_size,
            self.options.growth_bytes,
            &mut self.file_bytes,
        );
        let mut rewrite = Rewrite::new(&base.pages, allocator, writer);
        let root = rewrite.run(base, batch);
        let Rewrite { allocator, freed, written, .. } = rewrite;
        let (taken, high_water) = allocator.finish();
        let covered = freed.iter().filter(|page| !page.is_covered).map(|page| page.run.len).sum();
        let freed = freed.into_iter().map(|page| page.run).collect();
        let staged = root.and_then(|root| {
            let meta = Meta {
                root: root.id,
                root_sum: root.sum.filter(|_| !self.withholds_root_sum),
                freelist: NO_FREELIST,
                high_water,
                txid: base.meta.txid + 1,
                ..base.meta
            };
            let freed = self.check_freed(base, freed, &taken, meta.txid)?;
            self.map(high_water)?;
            let pages = Pages {
                path: Arc::clone(&self.path),
                mapping: Arc::clone(&self.mapping),
                high_water,
                ..base.pages.clone()
            };
            Ok((Arc::new(Tree::load(pages, meta)?), freed))
        });
        match staged {
            Ok((tree, freed)) => Ok(Staged { tree, taken, freed, written, covered }),
            Err(error) => {
                self.free_unused(taken, high_water_before);
                Err(error)
            }
        }
    }

    /// Makes a staged transaction the current one.
    pub(crate) fn accept(&mut self, base: &Arc<Tree>, staged: Staged) -> Arc<Tree> {
        let txid = staged.tree.meta.txid;
        self.trees_in_use.push_back((base.meta.txid, Arc::downgrade(base)));
        for freed in &staged.freed {
            self.written.remove(&freed.run.start);
            let added = self.pending.insert(freed.run);
            assert!(added, "pages {}+{} must not be freed twice", freed.run.start, freed.run.len);
        }
        self.written.extend(staged.written.into_iter().map(|page| (page, txid)));
        self.freed.extend(staged.freed);
        self.freelist = None;
        self.covered_since_open += staged.covered;
        let withheld = staged.tree.root_pages.iter().filter(|page| !page.is_covered);
        self.withheld_since_open += withheld.map(|page| page.run.len).sum::<u64>();
        self.high_water = staged.tree.meta.high_water;
        self.unconfirmed_high_water = 0;
        for run in std::mem::take(&mut self.unconfirmed) {
            self.set_free(run);
        }
        staged.tree
    }

    /// Frees the pages that belong to no tree in use any more.
    pub(crate) fn release(&mut self) {
        let mut released = std::mem::take(&mut self.freed);
        let waiting = &mut self.waiting;
        self.trees_in_use.retain(|(txid, tree)| {
            let in_use = tree.strong_count() > 0;
            if !in_use {
                released.extend(waiting.remove(txid).unwrap_or_default());
            }
            in_use
        });
        // The last reader stored the count of zero after all its reads, so they happen before the
        // next writes to its pages.
        fence(Ordering::Acquire);
        for freed in released {
            let above = self.trees_in_use.partition_point(|(txid, _)| *txid < freed.to);
            match above.checked_sub(1).map(|at| self.trees_in_use[at].0) {
                Some(newest) if newest >= freed.from => {
                    self.waiting.entry(newest).or_default().push(freed)
                }
                _ => {
                    self.pending.remove(freed.run);
                    self.set_free(freed.run);
                }
            }
        }
        if self.trees_in_use.is_empty() {
            self.written.clear();
        }
    }

    /// Syncs everything written so far.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        if !self.options.sync {
            return Ok(());
        }
        self.file.sync_data().map_err(|source| Error::io(&self.path, "sync", source))
    }

    /// Writes the meta page of a transaction and syncs it.
    pub(crate) fn write_meta(&self, meta: &Meta) -> Result<(), Error> {
        let mut page = vec![0; self.page_size];
        meta.write(meta.page(), &mut page);
        self.file
            .write_all_at(&page, meta.page() * self.page_size as u64)
            .map_err(|source| Error::io(&self.path, "write a meta page of", source))?;
        self.sync()
    }

    pub(crate) fn sync_directory(&mut self) -> Result<(), Error> {
        let directory = directory_of(&self.path);
        self.disk
            .sync_dir(directory)
            .map_err(|source| Error::io(directory, "sync the directory of", source))?;
        self.directory_unsynced = false;
        Ok(())
    }

    /// Checks freed pages: each must have been in use, be freed only once, and not be written by
    /// the same transaction.
    fn check_freed(
        &self,
        base: &Tree,
        freed: Vec<Run>,
        taken: &[Run],
        txid: u64,
    ) -> Result<Vec<Freed>, Error> {
        let mut freed: Vec<Freed> = freed
            .into_iter()
            .chain(self.freelist)
            .map(|run| Freed {
                run,
                from: self.written.get(&run.start).copied().unwrap_or(0),
                to: txid,
            })
            .collect();
        freed.sort_unstable_by_key(|freed| freed.run);
        let twice = freed
            .windows(2)
            .find(|pair| pair[0].run.end() > pair[1].run.start)
            .map(|pair| pair[1].run.start);
        if let Some(page) = twice {
            return Err(base.pages.explain(Damage::new(page, "it is in the tree twice")));
        }
        let mut taken = taken.to_vec();
        taken.sort_unstable();
        for Freed { run, .. } in &freed {
            let above = taken.partition_point(|taken| taken.start < run.end());
            if let Some(taken) = above.checked_sub(1).map(|at| taken[at])
                && taken.end() > run.start
            {
                let what = format!(
                    "it is in the tree, but was free before this transaction wrote pages {}+{}",
                    taken.start, taken.len
                );
                return Err(base.pages.explain(Damage::new(run.start, what)));
            }
        }
        let unused = |page: &u64| self.free.contains(*page) || self.pending.contains(*page);
        if let Some(page) =
            freed.iter().flat_map(|freed| freed.run.start..freed.run.end()).find(unused)
        {
            return Err(base
                .pages
                .explain(Damage::new(page, "it is in the tree, but was already freed")));
        }
        Ok(freed)
    }

    /// Extends the mapping if it does not reach the high water mark.
    fn map(&mut self, high_water: u64) -> Result<(), Error> {
        let needed = high_water * self.page_size as u64;
        if needed > self.mapping.len() {
            self.mapping = map(&self.path, &*self.file, needed, self.options.map_bytes)?;
            self.locked_bytes = 0;
        }
        Ok(())
    }

    /// Locks the next pages below the high water mark in memory.
    pub(crate) fn lock_in_memory(&mut self) -> Result<(), Error> {
        let used = (self.high_water * self.page_size as u64).min(self.file_bytes);
        let len = used.saturating_sub(self.locked_bytes).min(LOCK_STEP_BYTES);
        if len > 0 {
            let locked = self.mapping.lock(self.locked_bytes, len as usize);
            locked.map_err(|source| Error::io(&self.path, "mlock", source))?;
            self.locked_bytes += len;
        }
        Ok(())
    }

    fn free_unused(&mut self, taken: Vec<Run>, high_water: u64) {
        let high_water = high_water.max(self.unconfirmed_high_water);
        for run in taken {
            // Pages above the mark did not exist before this transaction; a run may extend across
            // it.
            let end = run.end().min(high_water);
            if run.start < end {
                self.set_free(Run { start: run.start, len: end - run.start });
            }
        }
    }

    fn set_free(&mut self, run: Run) {
        let added = self.free.insert(run);
        assert!(added, "pages {}+{} are already free", run.start, run.len);
    }
}

/// Maps a file with space to grow, so that few mappings are needed.
pub(crate) fn map(
    path: &Path,
    file: &dyn DiskFile,
    needed: u64,
    map_bytes: u64,
) -> Result<Arc<dyn Mapping>, Error> {
    let len = (needed + needed / 2).max(map_bytes).next_multiple_of(1 << 20);
    file.map(len).map_err(|source| Error::io(path, "map", source))
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}
