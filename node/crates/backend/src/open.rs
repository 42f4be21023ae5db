//! Opens or creates the database file.
//!
//! A new file is created in this order: root page (page 2), `fdatasync`, both meta pages,
//! `fdatasync`, sync of the directory. A file that holds only zeros and parts of the root page was
//! not completed, and is created again.
//!
//! Pages below the high water mark that no tree refers to are free. An existing freelist is not
//! read, and its pages are free after the first commit. Remains of an interrupted defragmentation
//! are removed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use platform::{Disk, DiskFile, OpenMode};

use crate::Options;
use crate::arrival::Leaves;
use crate::bucket::Bucket;
use crate::checksum::{self, PageSum};
use crate::error::Error;
use crate::meta::{BadMeta, MAGIC, META_BYTES, Meta, NO_FREELIST, PAGE_BYTES_MAX, PAGE_BYTES_MIN};
use crate::page::{ELEMENT_BUCKET, ELEMENT_BYTES, FLAG_LEAF, PAGE_HEADER_BYTES, PageHeader};
use crate::pages::Pages;
use crate::passing::Passing;
use crate::store::{Store, StoreOptions, directory_of, map};
use crate::tree::Tree;
use crate::walk::{Found, free_pages, freelist_run};

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// No real database has had more commits, and from here the next IDs cannot overflow.
const TXID_MAX: u64 = u64::MAX / 2;

/// Pages of a new file: two meta pages and the root bucket.
const NEW_PAGES: u64 = 3;

impl Store {
    /// Opens the file at `path` or creates it, and locks it.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: &Options,
    ) -> Result<(Store, Arc<Tree>), Error> {
        let io = |action| move |source| Error::io(path, action, source);
        let file = disk.open(path, OpenMode::Create).map_err(io("open"))?;
        if !file.try_lock_exclusive().map_err(io("lock"))? {
            return Err(Error::Locked { path: path.to_path_buf() });
        }
        if is_uninitialized(&*file).map_err(io("read"))? {
            initialize(&*file, path, options.page_bytes)?;
            let directory = directory_of(path);
            disk.sync_dir(directory)
                .map_err(|source| Error::io(directory, "sync the directory of", source))?;
        }
        remove_temporary_files(&*disk, path).map_err(io("remove temporary files of"))?;
        let defer_check_bytes = options.defer_check_bytes;
        Store::open_locked(disk, path, file, options.into(), defer_check_bytes)
    }

    /// Opens a file that is initialized and locked.
    fn open_locked(
        disk: Arc<dyn Disk>,
        path: &Path,
        file: Arc<dyn DiskFile>,
        options: StoreOptions,
        defer_check_bytes: u64,
    ) -> Result<(Store, Arc<Tree>), Error> {
        let (pages, meta) = map_pages(path, file, &options)?;
        let explain = |damage| pages.explain(damage);
        let freelist = freelist_run(&pages, &meta).map_err(explain)?;
        let is_deferred = pages.bytes() >= defer_check_bytes;
        let found = if is_deferred {
            Found::default()
        } else {
            free_pages(&pages, &meta, &Leaves::default(), &AtomicU64::new(0)).map_err(explain)?
        };
        let tree = Arc::new(Tree::load(pages.clone(), meta)?);
        let mut store = Store::new(disk, &pages, options, found, freelist)?;
        store.record.announce(&tree, &tree, store.free_count());
        store.withholds_root_sum = meta.root_sum.is_none();
        store.unchecked = is_deferred.then(|| Arc::clone(&tree));
        Ok((store, tree))
    }

    /// Creates a new, empty database next to `path` for a copy, and locks it.
    pub(crate) fn create_temporary(
        disk: Arc<dyn Disk>,
        path: &Path,
        page_size: usize,
        options: StoreOptions,
    ) -> Result<(PathBuf, Store, Arc<Tree>), Error> {
        let mut number = 0;
        let (temporary, file) = loop {
            let temporary = temporary_path(path, number);
            match disk.open(&temporary, OpenMode::CreateNew) {
                Ok(file) => break (temporary, file),
                Err(error)
                    if error.kind() == std::io::ErrorKind::AlreadyExists && number < 1000 =>
                {
                    number += 1
                }
                Err(source) => return Err(Error::io(&temporary, "create", source)),
            }
        };
        if !file.try_lock_exclusive().map_err(|source| Error::io(&temporary, "lock", source))? {
            return Err(Error::Locked { path: temporary });
        }
        initialize(&*file, &temporary, page_size)?;
        let (store, tree) = Store::open_locked(disk, &temporary, file, options, u64::MAX)?;
        Ok((temporary, store, tree))
    }
}

/// Maps the last commit of a file.
pub(crate) fn map_pages(
    path: &Path,
    file: Arc<dyn DiskFile>,
    options: &StoreOptions,
) -> Result<(Pages, Meta), Error> {
    let meta = read_meta(path, &*file)?;
    // Not a check of one meta page: falling back to the other one would drop a commit.
    if meta.txid > TXID_MAX {
        return Err(Error::DamagedPage {
            file: path.to_path_buf(),
            page: meta.page(),
            page_size: meta.page_size.into(),
            what: format!("transaction ID {}, expected at most {TXID_MAX}", meta.txid),
        });
    }
    let page_size = meta.page_size as usize;
    let needed = meta.high_water * page_size as u64;
    let len = file.len().map_err(|source| Error::io(path, "get the size of", source))?;
    if len < needed {
        return Err(Error::Truncated { path: path.to_path_buf(), len, needed });
    }
    let mapping = map(path, &*file, needed, options.map_bytes)?;
    let path = Arc::new(path.to_path_buf());
    let pages = Pages {
        path,
        file,
        mapping,
        passing: Arc::new(Passing::new(options.memory_bytes)),
        damage: Arc::default(),
        prechecked: None,
        page_size,
        high_water: meta.high_water,
    };
    Ok((pages, meta))
}

/// `db.tmp.<n>`, the name that etcd uses; it removes such files at start.
fn temporary_path(path: &Path, number: u32) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(format!(".tmp.{number}"));
    path.with_file_name(name)
}

/// Removes the copies of interrupted defragmentations. None is running, because this process has
/// locked the database. Removes only names that [`temporary_path`] returns; a user's `db.tmp.old`
/// is kept.
fn remove_temporary_files(disk: &dyn Disk, path: &Path) -> std::io::Result<()> {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
        return Ok(());
    };
    let prefix = format!("{name}.tmp.");
    let directory = directory_of(path);
    for name in disk.read_dir(directory)? {
        let number = name.strip_prefix(&prefix);
        let is_temporary = number.is_some_and(|digits| {
            !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit())
        });
        if is_temporary {
            disk.remove_file(&directory.join(name))?;
        }
    }
    Ok(())
}

/// Whether the creation of this file was interrupted: it is empty, or contains only zeros and
/// possibly parts of the root bucket, which [`initialize`] writes first.
fn is_uninitialized(file: &dyn DiskFile) -> std::io::Result<bool> {
    let len = file.len()?;
    if len > NEW_PAGES * PAGE_BYTES_MAX as u64 {
        return Ok(false);
    }
    let mut content = vec![0; len as usize];
    file.read_exact_at(&mut content, 0)?;
    let is_uninitialized = page_sizes().any(|size| {
        let (metas, root) = content.split_at((2 * size).min(content.len()));
        let (expected, _) = new_root(size);
        // After a power failure, any of its sectors may be missing.
        let sectors = root.chunks(SECTOR_BYTES).zip(expected.chunks(SECTOR_BYTES));
        root.len() <= size
            && metas.iter().all(|byte| *byte == 0)
            && sectors.into_iter().all(|(seen, expected)| {
                expected.starts_with(seen) || seen.iter().all(|byte| *byte == 0)
            })
    });
    Ok(is_uninitialized)
}

/// Writes an empty database with etcd's buckets: first the root bucket, then both meta pages.
fn initialize(file: &dyn DiskFile, path: &Path, page_size: usize) -> Result<(), Error> {
    if !page_size.is_power_of_two() || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_size) {
        let what = format!(
            "the requested page size is {page_size}, expected a power of two from {PAGE_BYTES_MIN} to {PAGE_BYTES_MAX}"
        );
        return Err(Error::Unsupported { path: path.to_path_buf(), what });
    }
    let io = |source| Error::io(path, "create", source);
    let (root, root_sum) = new_root(page_size);
    file.write_all_at(&root, 2 * page_size as u64).map_err(io)?;
    file.sync_data().map_err(io)?;
    let mut metas = vec![0; 2 * page_size];
    for txid in 0..2 {
        let meta = Meta {
            page_size: page_size as u32,
            flags: 0,
            root: 2,
            root_sum: Some(root_sum),
            sequence: 0,
            freelist: NO_FREELIST,
            high_water: NEW_PAGES,
            txid,
        };
        let at = txid as usize * page_size;
        meta.write(txid, &mut metas[at..at + page_size]);
    }
    file.write_all_at(&metas, 0).map_err(io)?;
    file.sync_data().map_err(io)
}

/// A leaf with etcd's ten buckets, all empty and inline, and its checksum.
fn new_root(page_size: usize) -> (Vec<u8>, PageSum) {
    let mut names = Bucket::ALL.map(Bucket::name);
    names.sort_unstable();
    let mut empty = [0; 32];
    PageHeader { id: 0, flags: FLAG_LEAF, count: 0, overflow: 0 }.write(&mut empty[16..]);
    let mut page = vec![0; page_size];
    PageHeader { id: 2, flags: FLAG_LEAF, count: names.len() as u16, overflow: 0 }.write(&mut page);
    let mut data = PAGE_HEADER_BYTES + names.len() * ELEMENT_BYTES;
    for (index, name) in names.into_iter().enumerate() {
        let at = PAGE_HEADER_BYTES + index * ELEMENT_BYTES;
        let words = [ELEMENT_BUCKET, (data - at) as u32, name.len() as u32, empty.len() as u32];
        for (place, word) in words.into_iter().enumerate() {
            page[at + 4 * place..at + 4 * place + 4].copy_from_slice(&word.to_le_bytes());
        }
        page[data..data + name.len()].copy_from_slice(name);
        data += name.len();
        page[data..data + empty.len()].copy_from_slice(&empty);
        data += empty.len();
    }
    let sum = checksum::write_trailer(&mut page, 2, |_| None);
    (page, sum)
}

fn page_sizes() -> impl Iterator<Item = usize> {
    std::iter::successors(Some(PAGE_BYTES_MIN), |size| Some(size * 2))
        .take_while(|size| *size <= PAGE_BYTES_MAX)
}

/// Reads the meta page of the last commit: the valid one with the higher transaction ID.
fn read_meta(path: &Path, file: &dyn DiskFile) -> Result<Meta, Error> {
    let read = |offset: u64| -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; META_BYTES];
        let mut filled = 0;
        while filled < bytes.len() {
            match file.read_at(&mut bytes[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(source) => return Err(Error::io(path, "read", source)),
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    };
    let first_bytes = read(0)?;
    let first = Meta::read(&first_bytes);
    let mut second: Option<Result<Meta, BadMeta>> = None;
    // The position of the second one depends on the page size, which is unknown if the first is
    // invalid.
    let sizes: Vec<usize> = match &first {
        Ok(meta) => vec![meta.page_size as usize],
        Err(_) => page_sizes().collect(),
    };
    for size in sizes {
        let found = Meta::read(&read(size as u64)?).and_then(|meta| {
            if meta.page_size as usize == size {
                Ok(meta)
            } else {
                Err(BadMeta::Field(format!("page size {} at offset {size}", meta.page_size)))
            }
        });
        let done = found.is_ok();
        let is_more_specific =
            second.is_none() || !matches!(found, Err(BadMeta::Magic(_) | BadMeta::Short(_)));
        if is_more_specific {
            second = Some(found);
        }
        if done {
            break;
        }
    }
    let second = second.unwrap_or(Err(BadMeta::Short(0)));
    match (first, second) {
        (Ok(first), Ok(second)) => Ok(if second.txid > first.txid { second } else { first }),
        (Ok(meta), Err(_)) | (Err(_), Ok(meta)) => Ok(meta),
        (Err(BadMeta::Version(seen)), Err(_)) => Err(Error::Unsupported {
            path: path.to_path_buf(),
            what: format!("bolt format version {seen}, expected {}", crate::meta::VERSION),
        }),
        (Err(BadMeta::Magic(seen)), Err(BadMeta::Magic(_) | BadMeta::Short(_))) => {
            let len = file.len().map_err(|source| Error::io(path, "get the size of", source))?;
            Err(Error::NotBolt { path: path.to_path_buf(), seen, expected: MAGIC, len })
        }
        (Err(first), Err(second)) => Err(Error::BadMeta {
            path: path.to_path_buf(),
            first: first.to_string(),
            second: second.to_string(),
        }),
    }
}
