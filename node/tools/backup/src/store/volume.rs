//! A directory as a store, often on a file system of the network.
//!
//! The library's store for files reads and writes the objects. Two of its habits would lose backups:
//! its listings leave out a file whose `stat` fails, and its writes create the root again after an
//! unmount. Here such a listing fails, and so does every operation while the root is away.

use std::fmt;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use rustix::fs::{Mode, OFlags};
use walkdir::{DirEntry, WalkDir};

#[derive(Debug, Clone)]
pub(super) struct Volume {
    files: LocalFileSystem,
    pub(super) root: PathBuf,
    /// The fewest levels that the root has been below the mount point of its file system. An unmount
    /// raises that number, and unlike the number of the device, the next mount restores it.
    depth: Arc<AtomicUsize>,
}

impl Volume {
    pub(super) fn open(path: &str) -> Result<Self> {
        let root = std::fs::canonicalize(path).map_err(|error| missing(path, &error))?;
        let files = LocalFileSystem::new_with_prefix(&root)?.with_fsync(true);
        let volume = Self { files, root, depth: Arc::new(AtomicUsize::new(usize::MAX)) };
        volume.hold()?;
        Ok(volume)
    }

    /// Fails if the root is gone or unmounted. The result keeps its file system busy.
    pub(super) fn hold(&self) -> Result<OwnedFd> {
        let path = self.root.display();
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let held = rustix::fs::open(&self.root, flags, Mode::empty());
        let held = held.map_err(|error| missing(&path, &error.into()))?;
        let depth = self.current_depth().map_err(|error| missing(&path, &error))?;
        if depth > self.depth.fetch_min(depth, Ordering::Relaxed) {
            return Err(failure(format!(
                "the file system of {path} was unmounted; mount it again"
            )));
        }
        Ok(held)
    }

    fn current_depth(&self) -> io::Result<usize> {
        let device = self.root.metadata()?.dev();
        let mut depth = 0;
        for parent in self.root.ancestors().skip(1) {
            if parent.metadata()?.dev() != device {
                break;
            }
            depth += 1;
        }
        Ok(depth)
    }

    /// The entries below a directory, down to `levels`, with their keys.
    fn walk(
        &self,
        directory: Option<&Path>,
        levels: usize,
    ) -> impl Iterator<Item = Result<(Path, DirEntry)>> + use<> {
        let start = self.root.join(directory.map_or("", |directory| directory.as_ref()));
        let entries = WalkDir::new(start).min_depth(1).max_depth(levels).follow_links(true);
        let root = self.root.clone();
        let entries = entries.into_iter().filter_map(unless_deleted).filter_map(move |entry| {
            entry.map(|entry| Some((key_of(&root, &entry)?, entry))).transpose()
        });
        // An unmounted directory must not pass for an empty one.
        let volume = self.clone();
        let mut held = Some(self.hold());
        entries.chain(std::iter::from_fn(move || {
            held.take()?.and_then(|_held| volume.hold()).err().map(Err)
        }))
    }

    /// The stream blocks the thread that polls it, which is that of the command.
    fn objects(
        &self,
        directory: Option<&Path>,
        offset: Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let objects = self.walk(directory, usize::MAX).filter_map(move |entry| match entry {
            Ok((key, entry)) if key > offset => object(key, &entry),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        });
        futures::stream::iter(objects).boxed()
    }
}

#[async_trait]
impl ObjectStore for Volume {
    async fn put_opts(
        &self,
        key: &Path,
        data: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let _held = self.hold()?;
        self.files.put_opts(key, data, options).await
    }

    async fn put_multipart_opts(
        &self,
        key: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let _held = self.hold()?;
        self.files.put_multipart_opts(key, options).await
    }

    async fn get_opts(&self, key: &Path, options: GetOptions) -> Result<GetResult> {
        let _held = self.hold()?;
        self.files.get_opts(key, options).await
    }

    fn delete_stream(
        &self,
        keys: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let volume = self.clone();
        self.files.delete_stream(keys.map(move |key| volume.hold().and(key)).boxed())
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(directory, Path::default())
    }

    fn list_with_offset(
        &self,
        directory: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(directory, offset.clone())
    }

    async fn list_with_delimiter(&self, directory: Option<&Path>) -> Result<ListResult> {
        let mut common_prefixes = Vec::new();
        let mut objects = Vec::new();
        for entry in self.walk(directory, 1) {
            let (key, entry) = entry?;
            if entry.file_type().is_dir() {
                common_prefixes.push(key);
            } else {
                objects.extend(object(key, &entry).transpose()?);
            }
        }
        Ok(ListResult { common_prefixes, objects, extensions: Default::default() })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let _held = self.hold()?;
        self.files.copy_opts(from, to, options).await
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

/// `None` for a name that no object can have.
fn key_of(root: &std::path::Path, entry: &DirEntry) -> Option<Path> {
    Path::parse(entry.path().strip_prefix(root).ok()?.to_str()?).ok()
}

/// `None` for a directory, and for the temporary file of an upload: `NAME#NUMBER`.
fn object(location: Path, entry: &DirEntry) -> Option<Result<ObjectMeta>> {
    let suffix = location.filename()?.split_once('#').map(|(_, suffix)| suffix);
    if !entry.file_type().is_file() || suffix.is_some_and(|suffix| suffix.parse::<u64>().is_ok()) {
        return None;
    }
    Some(unless_deleted(entry.metadata())?.and_then(|metadata| {
        let last_modified = metadata.modified().map_err(|error| failure(error.to_string()))?.into();
        Ok(ObjectMeta { location, last_modified, size: metadata.len(), e_tag: None, version: None })
    }))
}

/// Only ENOENT shows that a file does not exist.
fn unless_deleted<T>(result: Result<T, walkdir::Error>) -> Option<Result<T>> {
    match result {
        Err(error) if error.io_error().is_some_and(|io| io.kind() == ErrorKind::NotFound) => None,
        result => Some(result.map_err(|error| failure(format!("{:#}", anyhow::Error::new(error))))),
    }
}

fn missing(root: impl fmt::Display, error: &io::Error) -> Error {
    failure(format!("{root}: {error}; expected an existing directory, so check that it is mounted"))
}

fn failure(text: String) -> Error {
    Error::Generic { store: "directory", source: text.into() }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures::TryStreamExt as _;
    use object_store::ObjectStoreExt as _;

    use super::*;

    async fn keys(volume: &Volume, directory: &str) -> Result<Vec<String>> {
        let objects = volume.list(Some(&Path::parse(directory)?));
        objects.map_ok(|object| object.location.into()).try_collect().await
    }

    async fn assert_everything_fails(volume: &Volume, expected: &str) {
        let key = Path::from("d/new");
        for result in [
            volume.put(&key, "data".into()).await.map(drop),
            volume.put_multipart(&key).await.map(drop),
            volume.get(&key).await.map(drop),
            volume.delete(&key).await,
            volume.list_with_delimiter(None).await.map(drop),
            keys(volume, "d").await.map(drop),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn a_root_that_is_away_is_neither_created_nor_taken_for_empty() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("backups");
        fs::create_dir(&root).unwrap();
        let volume = Volume::open(root.to_str().unwrap()).unwrap();
        volume.put(&"d/old".into(), "data".into()).await.unwrap();
        fs::write(root.join("d/unfinished#1"), "").unwrap();

        fs::rename(&root, dir.path().join("away")).unwrap();
        assert_everything_fails(&volume, "check that it is mounted").await;
        assert!(!root.exists());
        fs::rename(dir.path().join("away"), &root).unwrap();
        assert_eq!(keys(&volume, "d").await.unwrap(), ["d/old"]);
        assert_eq!(keys(&volume, "other").await.unwrap(), [""; 0]);

        // As if the root had been a mount point.
        volume.depth.store(0, Ordering::Relaxed);
        assert_everything_fails(&volume, "was unmounted").await;
    }

    #[tokio::test]
    async fn a_listing_fails_if_the_stat_of_a_file_does() {
        let dir = tempfile::tempdir().unwrap();
        let volume = Volume::open(dir.path().to_str().unwrap()).unwrap();
        fs::create_dir(dir.path().join("short")).unwrap();
        fs::write(dir.path().join("short").join("f".repeat(255)), "").unwrap();
        // The path of this directory is shorter than PATH_MAX, and that of its file is longer.
        let levels = (4000 - volume.root.as_os_str().len()) / 100;
        let deep = vec!["d".repeat(99); levels].join("/");
        fs::create_dir_all(dir.path().join(&deep)).unwrap();
        fs::rename(dir.path().join("short"), dir.path().join(&deep)).unwrap();
        let error = keys(&volume, &deep).await.unwrap_err().to_string();
        assert!(error.contains("too long"), "{error}");
    }
}
