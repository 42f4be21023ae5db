//! A store in memory in which one operation goes wrong.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, Result,
};
use parking_lot::Mutex;

/// An archiver is killed after it has written `head.json` this often.
const HEADS_MAX: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// It fails, and has no effect.
    Fail,
    /// It has its effect, and the response or its body is lost.
    LoseResponse,
    /// It fails, and has its effect at [`Faulty::deliver`].
    ArriveLate,
    /// Another command runs from start to end before it.
    Wait,
    /// The listing lacks the entry at this position.
    Omit(usize),
    OmitAll,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Operation {
    Read,
    Change,
    /// With the number of entries.
    List(usize),
}

impl Operation {
    pub(super) fn faults(self) -> Vec<Fault> {
        let mut faults = vec![Fault::Fail, Fault::Wait];
        match self {
            Self::Read => faults.push(Fault::LoseResponse),
            Self::Change => faults.extend([Fault::LoseResponse, Fault::ArriveLate]),
            Self::List(entries) => {
                faults.extend((0..entries).map(Fault::Omit));
                faults.extend((entries > 1).then_some(Fault::OmitAll));
            }
        }
        faults
    }
}

#[derive(Clone, Default)]
pub(super) struct Faulty {
    pub(super) objects: Arc<InMemory>,
    /// The number of the operation, and what happens to it.
    pub(super) fault: Option<(usize, Fault)>,
    /// The command of [`Fault::Wait`].
    pub(super) rival: Option<Arc<dyn Fn() + Send + Sync>>,
    /// No listing has the keys that contain this text.
    pub(super) hidden: Option<String>,
    /// The keys that contain this text cannot be read, with this code of Azure.
    pub(super) refused: Option<(&'static str, &'static str)>,
    /// As with OneLake, a listing with an offset is empty.
    pub(super) lacks_offsets: bool,
    pub(super) log: Arc<Mutex<Log>>,
}

#[derive(Default)]
pub(super) struct Log {
    pub(super) operations: Vec<(Operation, Path)>,
    heads: usize,
    /// A write, or without data a deletion.
    late: Option<(Path, Option<PutPayload>)>,
}

/// The payload of the panic that ends an archiver.
pub(super) struct Killed;

impl Faulty {
    /// Lets the change of [`Fault::ArriveLate`] arrive.
    pub(super) async fn deliver(&self) {
        let late = self.log.lock().late.take();
        if let Some((key, data)) = late {
            self.apply(&key, data).await.unwrap();
        }
    }

    fn begin(&self, operation: Operation, key: &Path) -> Result<Option<Fault>> {
        let mut log = self.log.lock();
        if log.heads >= HEADS_MAX {
            std::panic::resume_unwind(Box::new(Killed));
        }
        let fault = self.fault.filter(|(number, _)| *number == log.operations.len());
        log.operations.push((operation, key.clone()));
        drop(log);
        match (fault.map(|(_, fault)| fault), &self.rival) {
            (Some(Fault::Fail), _) => Err(failure("injected")),
            (Some(Fault::Wait), Some(rival)) => {
                rival();
                Ok(None)
            }
            (fault, _) => Ok(fault),
        }
    }

    async fn change(&self, key: &Path, data: Option<PutPayload>) -> Result<()> {
        let fault = self.begin(Operation::Change, key)?;
        if fault == Some(Fault::ArriveLate) {
            self.log.lock().late = Some((key.clone(), data));
            return Err(failure("timed out"));
        }
        self.apply(key, data).await?;
        if fault == Some(Fault::LoseResponse) {
            return Err(failure("connection reset"));
        }
        self.log.lock().heads += usize::from(key.filename() == Some("head.json"));
        Ok(())
    }

    async fn apply(&self, key: &Path, data: Option<PutPayload>) -> Result<()> {
        match data {
            Some(data) => self.objects.put(key, data).await.map(drop),
            None => self.objects.delete(key).await,
        }
    }

    async fn listing(&self, directory: Path, offset: Path) -> Result<Vec<ObjectMeta>> {
        let list = || self.objects.list_with_offset(Some(&directory), &offset).try_collect();
        let before: Vec<ObjectMeta> = list().await?;
        let fault = self.begin(Operation::List(before.len()), &directory)?;
        let mut objects = omit(list().await?, fault);
        objects.retain(|object| !contains(&object.location, self.hidden.as_deref()));
        Ok(objects)
    }
}

#[async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(&self, key: &Path, data: PutPayload, _: PutOptions) -> Result<PutResult> {
        self.change(key, Some(data)).await?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("all objects are small")
    }

    async fn get_opts(&self, key: &Path, options: GetOptions) -> Result<GetResult> {
        let fault = self.begin(Operation::Read, key)?;
        let mut found = self.objects.get_opts(key, options).await?;
        if let Some((_, code)) = self.refused.filter(|(text, _)| contains(key, Some(text))) {
            return Err(failure(&format!("<Code>{code}</Code><Message>Not permitted.</Message>")));
        }
        if fault == Some(Fault::LoseResponse) {
            let body = futures::stream::iter([Err(failure("connection reset"))]);
            found.payload = GetResultPayload::Stream(body.boxed());
        }
        Ok(found)
    }

    fn delete_stream(
        &self,
        keys: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |key: Path| {
            let store = store.clone();
            async move { store.change(&key, None).await.map(|()| key) }
        };
        keys.and_then(delete).boxed()
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        Self { lacks_offsets: false, ..self.clone() }.list_with_offset(directory, &Path::default())
    }

    fn list_with_offset(
        &self,
        directory: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let directory = directory.cloned().unwrap_or_default();
        let offset = if self.lacks_offsets { Path::from("z") } else { offset.clone() };
        let listing = futures::stream::once(async move { store.listing(directory, offset).await });
        listing.map_ok(|objects| futures::stream::iter(objects).map(Ok)).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, directory: Option<&Path>) -> Result<ListResult> {
        let before = self.objects.list_with_delimiter(directory).await?.common_prefixes;
        let key = directory.cloned().unwrap_or_default();
        let fault = self.begin(Operation::List(before.len()), &key)?;
        let mut listed = self.objects.list_with_delimiter(directory).await?;
        listed.common_prefixes = omit(listed.common_prefixes, fault);
        Ok(listed)
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("no command copies")
    }
}

impl fmt::Debug for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in {:?}", self.fault, self.log.lock().operations)
    }
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

fn omit<T>(mut entries: Vec<T>, fault: Option<Fault>) -> Vec<T> {
    match fault {
        Some(Fault::Omit(position)) if position < entries.len() => drop(entries.remove(position)),
        Some(Fault::OmitAll) => entries.clear(),
        _ => {}
    }
    entries
}

fn contains(key: &Path, text: Option<&str>) -> bool {
    text.is_some_and(|text| key.as_ref().contains(text))
}

fn failure(text: &str) -> Error {
    Error::Generic { store: "faulty", source: text.into() }
}
