//! Reads of mapped files on threads that must not wait for the disk; see decision 73.
//!
//! An access to a page that is not in memory (a cold page) stops its thread, and the kernel offers no
//! way to let it fail instead. So within [`without_disk`], [`Mapping::peek`](crate::Mapping::peek)
//! first asks the kernel, and fails for a cold page. The caller repeats the read on another thread,
//! within [`ColdRead::run`], which measures the wait.
//!
//! To ask costs a system call, so the answer "in memory" is kept until [`Evictions`] finds that the
//! kernel takes pages away.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, Seek as _};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use procfs::FromRead;
use procfs::process::{Stat, StatM};

use crate::mmap::MappedRegion;

/// The smallest page of any system. A larger page has several bits in the table.
const PAGE_BYTES: usize = 4096;

/// Each word of the table has its generation in the upper half, and a bit for each page in the lower.
const WORD_PAGES: usize = 32;

/// Words of another generation count as empty. Of the process, like the page cache.
static GENERATION: AtomicU32 = AtomicU32::new(0);

/// Whether a read has found a cold page since the last [`Evictions::check`].
static FOUND_COLD: AtomicBool = AtomicBool::new(false);

static WAITS: Mutex<Waits> =
    Mutex::new(Waits { reads: Vec::new(), pages: 0, longest: Duration::ZERO });

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Unchecked) };
    /// The read of [`Mode::Measures`].
    static MEASURED: RefCell<Option<Arc<ColdRead>>> = const { RefCell::new(None) };
}

/// What this thread does at a cold page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Unchecked,
    Rejects,
    HasRejected,
    Measures,
}

/// Restores the mode of this thread, also after a panic.
struct Restore(Mode);

/// A read that may wait for the disk.
#[derive(Debug, Default)]
pub struct ColdRead {
    /// The sum of its finished waits, and the start of the present one.
    waited: Mutex<(Duration, Option<Instant>)>,
    is_abandoned: AtomicBool,
}

/// The waits of all [`ColdRead`]s since the last [`take_disk_waits`].
struct Waits {
    reads: Vec<Weak<ColdRead>>,
    pages: u64,
    longest: Duration,
}

/// Notices that the kernel has evicted pages of this process.
#[derive(Debug)]
pub struct Evictions {
    /// The files stay open, since a process that is short of descriptors needs them too.
    statm: Option<File>,
    stat: Option<File>,
    last: Option<Paging>,
}

#[derive(Debug, Clone, Copy)]
struct Paging {
    file_pages: u64,
    major_faults: u64,
}

/// The pages of one mapping that were in memory when the kernel was last asked.
#[derive(Debug, Default)]
pub(crate) struct WarmPages(OnceLock<Box<[AtomicU64]>>);

/// Runs a read that fails at a cold page instead of waiting. Returns `None` then, whatever `read` has
/// made of the error.
pub fn without_disk<T>(read: impl FnOnce() -> T) -> Option<T> {
    let _restore = Restore(MODE.replace(Mode::Rejects));
    let result = read();
    (MODE.get() == Mode::Rejects).then_some(result)
}

/// Returns how many pages [`ColdRead`]s have requested since the last call, and the longest total wait
/// of one that has waited since.
pub fn take_disk_waits() -> (u64, Duration) {
    let mut waits = WAITS.lock();
    let running = waits.reads.iter().filter_map(Weak::upgrade).filter_map(|read| {
        let (before, since) = *read.waited.lock();
        Some(before + since?.elapsed())
    });
    let running = running.max().unwrap_or_default();
    (std::mem::take(&mut waits.pages), std::mem::take(&mut waits.longest).max(running))
}

/// Lets the next access to each page ask the kernel again.
pub(crate) fn forget_warm_pages() {
    GENERATION.fetch_add(1, Ordering::Relaxed);
}

impl Drop for Restore {
    fn drop(&mut self) {
        MODE.set(self.0);
    }
}

impl ColdRead {
    /// Runs `read` on this thread, and measures its waits for the disk.
    pub fn run<T>(self: &Arc<Self>, read: impl FnOnce() -> T) -> T {
        let mut waits = WAITS.lock();
        waits.reads.retain(|read| read.strong_count() > 0);
        waits.reads.push(Arc::downgrade(self));
        drop(waits);
        let _restore = Restore(MODE.replace(Mode::Measures));
        MEASURED.set(Some(self.clone()));
        let result = read();
        MEASURED.set(None);
        result
    }

    /// Lets the read fail at its next cold page, because nobody waits for its result.
    pub fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    fn wait_for(&self, region: &MappedRegion, missing: &[Range<u64>]) -> io::Result<()> {
        if self.is_abandoned.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let bytes: u64 = missing.iter().map(|run| run.end - run.start).sum();
        WAITS.lock().pages += bytes / PAGE_BYTES as u64;
        let began = Instant::now();
        self.waited.lock().1 = Some(began);
        for run in missing {
            // One request for a large value, instead of one for each of its pages.
            region.read_ahead(run.clone());
            touch(region, run.start as usize..region.len().min(run.end as usize));
        }
        let total = {
            let mut waited = self.waited.lock();
            *waited = (waited.0 + began.elapsed(), None);
            waited.0
        };
        let mut waits = WAITS.lock();
        waits.longest = waits.longest.max(total);
        Ok(())
    }
}

impl Evictions {
    /// Opens the counters of this process. Without them, each check assumes an eviction.
    pub fn open() -> Evictions {
        Evictions {
            statm: File::open("/proc/self/statm").ok(),
            stat: File::open("/proc/self/stat").ok(),
            last: None,
        }
    }

    /// Must be called at an interval: a read of a page that was evicted since the last call may wait.
    ///
    /// All pages in the tables are mapped, so an eviction lowers the resident pages of files. Pages that
    /// were mapped in the same interval can hide that, so any access to a cold page counts too.
    pub fn check(&mut self) {
        let now = self.read();
        let before = std::mem::replace(&mut self.last, now);
        let is_calm = now.zip(before).is_some_and(|(now, before)| {
            now.file_pages >= before.file_pages && now.major_faults == before.major_faults
        });
        if FOUND_COLD.swap(false, Ordering::Relaxed) || !is_calm {
            forget_warm_pages();
        }
    }

    fn read(&self) -> Option<Paging> {
        fn again<T: FromRead>(mut file: &File) -> Option<T> {
            file.rewind().ok()?;
            T::from_read(file).ok()
        }
        let memory: StatM = again(self.statm.as_ref()?)?;
        let stat: Stat = again(self.stat.as_ref()?)?;
        Some(Paging { file_pages: memory.shared, major_faults: stat.majflt })
    }
}

impl WarmPages {
    /// Called before each access to these bytes, which lie within `region`. Fails with `WouldBlock` if
    /// this thread must not wait for them.
    #[inline]
    pub(crate) fn admit(&self, region: &MappedRegion, bytes: Range<usize>) -> io::Result<()> {
        if MODE.get() == Mode::Unchecked {
            return Ok(());
        }
        let words = self.0.get_or_init(|| {
            (0..region.len().div_ceil(PAGE_BYTES * WORD_PAGES)).map(|_| AtomicU64::new(0)).collect()
        });
        let generation = u64::from(GENERATION.load(Ordering::Relaxed));
        let bits = |page: usize| {
            let word = words[page / WORD_PAGES].load(Ordering::Relaxed);
            if word >> WORD_PAGES == generation { word } else { generation << WORD_PAGES }
        };
        let bit = |page: usize| 1_u64 << (page % WORD_PAGES);
        let pages = bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES);
        if pages.clone().all(|page| bits(page) & bit(page) != 0) {
            return Ok(());
        }
        load(region, bytes)?;
        for page in pages {
            // A bit that another thread sets meanwhile is lost, which costs one more system call.
            words[page / WORD_PAGES].store(bits(page) | bit(page), Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Maps the pages of these bytes, as far as the mode of this thread allows.
#[cold]
fn load(region: &MappedRegion, bytes: Range<usize>) -> io::Result<()> {
    let missing = region.missing(bytes.start as u64..bytes.end as u64);
    if !missing.is_empty() {
        FOUND_COLD.store(true, Ordering::Relaxed);
        let measured = MEASURED.with_borrow(Clone::clone).filter(|_| MODE.get() == Mode::Measures);
        let Some(read) = measured else {
            MODE.set(Mode::HasRejected);
            return Err(io::ErrorKind::WouldBlock.into());
        };
        read.wait_for(region, &missing)?;
    }
    touch(region, bytes);
    Ok(())
}

fn touch(region: &MappedRegion, bytes: Range<usize>) {
    for page in bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES) {
        std::hint::black_box(region.bytes(page * PAGE_BYTES, 1)[0]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk as _, OpenMode, RealDisk};

    /// One test, because the state is that of the process.
    #[test]
    fn a_cold_page_is_rejected_until_a_cold_read_has_loaded_it() {
        const LEN: usize = 4 << 20;
        // Next to the program, because a temporary directory in memory has no cold pages.
        let program = std::env::current_exe().unwrap();
        let dir = tempfile::tempdir_in(program.parent().unwrap()).unwrap();
        let path = dir.path().join("file");
        let file = RealDisk.open(&path, OpenMode::Create).unwrap();
        file.write_all_at(&vec![7; LEN], 0).unwrap();
        file.sync_data().unwrap();
        let mapping = file.map(LEN as u64).unwrap();
        let read = || mapping.peek(0, LEN).map(|bytes| bytes[LEN - 1]).ok();
        assert_eq!(without_disk(read), Some(Some(7)));

        mapping.evict(0..LEN as u64);
        if mapping.missing(0..LEN as u64).is_empty() {
            return eprintln!("skipped: this file system keeps its pages in memory");
        }
        assert_eq!(without_disk(read), None);
        let abandoned = Arc::new(ColdRead::default());
        abandoned.abandon();
        assert_eq!(abandoned.run(read), None);
        assert_eq!(take_disk_waits(), (0, Duration::ZERO));

        assert_eq!(Arc::new(ColdRead::default()).run(read), Some(7));
        let (pages, longest) = take_disk_waits();
        assert!(pages > 0 && longest > Duration::ZERO, "{pages} pages in {longest:?}");
        assert_eq!(without_disk(read), Some(Some(7)));

        mapping.evict(0..LEN as u64);
        assert_eq!(read(), Some(7), "other reads wait");
    }
}
