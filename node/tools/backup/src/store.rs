//! The object store: a bucket of S3 or Google Cloud Storage, a container of Azure Blob Storage, or a
//! directory. An object is either complete or absent.

mod azure;
mod gcs;
mod location;
mod proxy;
mod s3;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{
    BackoffConfig, Certificate, ClientOptions, Error, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutResult, RetryConfig,
};
use replica::wait;
use serde::de::DeserializeOwned;

use self::location::Location;
use self::volume::Volume;
use crate::advice::{Advisor, Provider, read_secret};
use crate::codec::Codec;
use crate::download::Download;
use crate::encryption::Key;

/// The size of parts, unless an object would have too many. Two parts are in memory.
const PART_BYTES_MIN: usize = 8 << 20;

/// S3 and Google accept 10,000 parts, and Azure 50,000. The rest is for data that grows when it is
/// compressed and encrypted.
const PARTS_PLANNED: u64 = 8500;

/// A request is repeated if the store sends nothing for this time. It includes the upload of a
/// part, which therefore needs 70 kB/s.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The JSON objects of this program have a few hundred bytes. A larger one is rejected.
const JSON_BYTES_MAX: u64 = 64 << 10;

/// Keys that are deleted together: one batch of Azure. The library would send twenty batches at
/// once, which invites throttling.
const DELETED_AT_ONCE: usize = 256;

/// A listing whose gaps would cause a deletion or a wrong choice is made this often. Gateways and
/// file systems of the network have returned incomplete ones without an error.
const LISTINGS: usize = 2;

/// The error for an object that is in an archive tier, and must be brought back before it is read.
#[derive(Debug)]
pub(crate) struct Archived(String);

impl std::error::Error for Archived {}

impl std::fmt::Display for Archived {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Debug, Args)]
#[group(id = "store_flags")]
pub(crate) struct Flags {
    /// s3://BUCKET, az://ACCOUNT/CONTAINER, gs://BUCKET, or a directory
    #[arg(long)]
    store: String,
    /// The URL of the store, if it is not the public one of Amazon, Azure or Google [default for S3: $AWS_ENDPOINT_URL_S3 or $AWS_ENDPOINT_URL]
    #[arg(long, value_name = "URL")]
    store_endpoint: Option<String>,
    /// Additional certificate authorities for the store
    #[arg(long, value_name = "FILE")]
    store_ca_file: Option<PathBuf>,
    /// How often a failed request is repeated
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    store_retries: usize,
    /// The region of the bucket [default: $AWS_REGION or us-east-1]; credentials are read from the AWS_* variables
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// Put the bucket into the path of URLs instead of the host name [default: true with an endpoint, or if the bucket's name has a dot]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    s3_path_style: Option<bool>,
    /// A directory with a file AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN [default: the variables of these names, or the identity of the Pod or the machine]
    #[arg(long, value_name = "DIRECTORY")]
    azure_credentials_dir: Option<PathBuf>,
    /// The JSON key of a service account [default: $GOOGLE_APPLICATION_CREDENTIALS, or the identity of the Pod or the machine]
    #[arg(long, value_name = "FILE")]
    gcs_key_file: Option<PathBuf>,
    /// Encrypt and decrypt with the key in this file: at least 32 random bytes
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

impl Flags {
    pub(crate) fn describe_encryption(&self) -> &'static str {
        match self.encryption_key_file {
            Some(_) => "the backups are encrypted",
            None => {
                "the backups are NOT encrypted, because QUORATE_BACKUP_ENCRYPTION_KEY_FILE is not set"
            }
        }
    }

    /// With a scheme, and without a slash at its end.
    fn endpoint(&self) -> Option<String> {
        let default = || s3::default_endpoint().filter(|_| self.store.starts_with("s3://"));
        let endpoint = self.store_endpoint.clone().or_else(default)?;
        let endpoint = endpoint.trim_end_matches('/');
        let scheme = if endpoint.contains("://") { "" } else { "https://" };
        Some(format!("{scheme}{endpoint}"))
    }

    fn client_options(&self, provider: Provider) -> Result<ClientOptions> {
        let mut options = ClientOptions::new()
            .with_allow_http(self.endpoint().is_some_and(|url| url.starts_with("http://")))
            .with_timeout_disabled()
            .with_read_timeout(READ_TIMEOUT);
        if let Some(file) = &self.store_ca_file {
            let field = format!("{}.caSecretName", provider.field());
            let pem = read_secret(file, "the certificate authority", &field)?;
            let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
            ensure!(
                !certificates.is_empty(),
                "{} has no certificate in PEM form; correct the Secret in {field}",
                file.display()
            );
            for certificate in certificates {
                options = options.with_root_certificate(certificate);
            }
        }
        Ok(options)
    }

    fn retry(&self) -> RetryConfig {
        RetryConfig { max_retries: self.store_retries, ..RetryConfig::default() }
    }
}

pub(crate) struct Store {
    objects: Box<dyn ObjectStore>,
    /// Set if the store is a directory.
    volume: Option<Volume>,
    /// Set if the store is a bucket of S3.
    builder: Option<AmazonS3Builder>,
    /// The client for uploads, once the bucket has demanded checksums, as Object Lock does. They are
    /// not sent earlier, because Google Cloud Storage and others reject them.
    with_checksums: OnceLock<AmazonS3>,
    has_returned_version: AtomicBool,
    retries: usize,
    advisor: Advisor,
    pub(crate) codec: Codec,
}

impl Store {
    pub(crate) fn open(flags: &Flags) -> Result<Self> {
        let key = flags.encryption_key_file.as_deref().map(Key::read);
        let codec = Codec(key.transpose()?);
        let name = location::without_query(&flags.store);
        Self::connect(flags, codec).with_context(|| format!("cannot open the store {name}"))
    }

    fn connect(flags: &Flags, codec: Codec) -> Result<Self> {
        let mut advisor =
            Advisor { endpoint: flags.endpoint().unwrap_or_default(), ..Advisor::default() };
        let mut volume = None;
        let mut builder = None;
        let objects: Box<dyn ObjectStore> = match Location::parse(&flags.store)? {
            Location::S3 { bucket } => {
                advisor.bucket = bucket.to_owned();
                Box::new(builder.insert(s3::builder(flags, bucket)?).clone().build()?)
            }
            Location::Azure { account, container } => {
                let credentials = azure::Credentials::find(flags)?;
                advisor.provider = Provider::Azure;
                advisor.bucket = container.to_owned();
                advisor.token_expiry = credentials.expiry();
                Box::new(azure::open(flags, account, container, credentials)?)
            }
            Location::Gcs { bucket } => {
                advisor.provider = Provider::Gcs;
                advisor.bucket = bucket.to_owned();
                Box::new(gcs::open(flags, bucket)?)
            }
            Location::Directory(path) => Box::new(volume.insert(Volume::open(path)?).clone()),
        };
        #[cfg(test)]
        let objects = crate::faults::replace(objects);
        Ok(Self {
            objects,
            volume,
            builder,
            with_checksums: OnceLock::new(),
            has_returned_version: AtomicBool::new(false),
            retries: flags.store_retries,
            advisor,
            codec,
        })
    }

    /// Whether the store is a directory that has been removed or unmounted since it was opened.
    pub(crate) fn is_away(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.hold().is_err())
    }

    /// Whether the writes so far have shown that the store keeps the objects that are replaced.
    pub(crate) fn keeps_versions(&self) -> bool {
        self.has_returned_version.load(Ordering::Relaxed) || self.with_checksums.get().is_some()
    }

    /// Writes an object of a few gigabytes at most, and returns its size.
    pub(crate) fn put(&self, key: &str, source: impl Read) -> Result<u64> {
        self.put_large(key, source, 0)
    }

    /// Writes an object whose content has `bytes` before it is encoded, and returns its size.
    pub(crate) fn put_large(&self, key: &str, source: impl Read, bytes: u64) -> Result<u64> {
        let path = Path::parse(key)?;
        let mut parts = Parts { source, part_bytes: part_bytes(bytes), read_bytes: 0 };
        let first = parts.read()?;
        let result = loop {
            let checked = self.with_checksums.get();
            let objects =
                checked.map_or(self.objects.as_ref(), |objects| objects as &dyn ObjectStore);
            let result = parts.upload(objects, &path, first.clone())?;
            let is_repeatable = checked.is_none() && parts.read_bytes == first.len() as u64;
            match (result, &self.builder) {
                (Err(error), Some(builder)) if is_repeatable && demands_checksum(&error) => {
                    let builder = builder.clone().with_checksum_algorithm(Checksum::SHA256);
                    let objects = builder.build()?;
                    self.with_checksums.get_or_init(|| objects);
                }
                (result, _) => break result.map_err(self.failed("write", key))?,
            }
        };
        // A bucket whose versioning is suspended returns "null". Google always returns a generation,
        // and by default it does keep replaced objects, for the week of its soft delete.
        if result.version.is_some_and(|id| !id.is_empty() && id != "null") {
            self.has_returned_version.store(true, Ordering::Relaxed);
        }
        Ok(parts.read_bytes)
    }

    /// Opens an object, if it exists.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Download<'_>>> {
        match wait(self.objects.get(&Path::parse(key)?)) {
            Ok(found) => Ok(Some(Download::new(self.objects.as_ref(), &self.advisor, found))),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) if is_archived(&error) => {
                Err(Archived(self.failed("read", key)(error).to_string()).into())
            }
            Err(error) => Err(self.failed("read", key)(error)),
        }
    }

    /// Requests an object by its key. The response to HEAD would not tell a missing object from a
    /// missing bucket.
    pub(crate) fn find(&self, key: &str) -> Result<Option<ObjectMeta>> {
        Ok(self.get(key)?.map(|object| object.meta))
    }

    /// Opens a snapshot, which must exist.
    pub(crate) fn get_snapshot(&self, key: &str) -> Result<Download<'_>> {
        if let Some(object) = self.get(key)? {
            return Ok(object);
        }
        // With a wrong endpoint every object is absent, and only a listing shows that.
        self.directories(key)?;
        anyhow::bail!("the store has no object {key}; check the key, or use another backup")
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        let parse = |object: Download<'_>| serde_json::from_reader(object.take(JSON_BYTES_MAX));
        let parsed = self.get(key)?.map(parse).transpose();
        parsed.with_context(|| format!("cannot read {key}"))
    }

    /// The objects in a directory, by their keys, that are in any of [`LISTINGS`] listings.
    pub(crate) fn list(&self, directory: &str) -> Result<BTreeMap<String, ObjectMeta>> {
        let mut objects = BTreeMap::new();
        for _ in 0..LISTINGS {
            let with_key = |object: ObjectMeta| Some((object.location.to_string(), object));
            objects.extend(self.scan(directory, with_key)?);
        }
        Ok(objects)
    }

    /// The results of `select` for the objects of one listing, for a large directory.
    pub(crate) fn scan<T>(
        &self,
        directory: &str,
        select: impl Fn(ObjectMeta) -> Option<T>,
    ) -> Result<Vec<T>> {
        let objects = self.objects.list(Some(&Path::parse(directory)?));
        let selected = objects.try_filter_map(|object| futures::future::ok(select(object)));
        wait(selected.try_collect()).map_err(self.failed("list", directory))
    }

    /// The keys in a directory that sort after `offset`. The caller expects at least one.
    pub(crate) fn list_after(&self, directory: &str, offset: &str) -> Result<Vec<String>> {
        let path = Path::parse(directory)?;
        let offset = Path::parse(offset)?;
        // Azure's emulator ignores the offset.
        let select =
            |object: ObjectMeta| (object.location > offset).then(|| String::from(object.location));
        let objects = self.objects.list_with_offset(Some(&path), &offset);
        let keys = objects.try_filter_map(|object| futures::future::ok(select(object)));
        let keys: Vec<String> = wait(keys.try_collect()).map_err(self.failed("list", directory))?;
        // With an offset, OneLake returns nothing.
        if keys.is_empty() { self.scan(directory, select) } else { Ok(keys) }
    }

    /// The names of the directories in a directory that are in any of [`LISTINGS`] listings.
    pub(crate) fn directories(&self, directory: &str) -> Result<BTreeSet<String>> {
        let path = Path::parse(directory)?;
        let mut names = BTreeSet::new();
        for _ in 0..LISTINGS {
            let listed = wait(self.objects.list_with_delimiter(Some(&path)));
            let paths = listed.map_err(self.failed("list", directory))?.common_prefixes;
            names.extend(paths.iter().filter_map(Path::filename).map(str::to_owned));
        }
        Ok(names)
    }

    /// Deletes those of the objects that exist.
    pub(crate) fn delete(&self, keys: impl IntoIterator<Item = String>) -> Result<()> {
        let paths: Vec<Path> = keys.into_iter().map(Path::parse).collect::<Result<_, _>>()?;
        let deleted = paths.chunks(DELETED_AT_ONCE).try_for_each(|paths| self.delete_batch(paths));
        deleted.map_err(self.failed("delete", "objects"))
    }

    /// The library repeats a request, but not the parts of a batch that Azure has throttled.
    fn delete_batch(&self, paths: &[Path]) -> Result<(), Error> {
        let backoff = BackoffConfig::default();
        let mut pause = backoff.init_backoff;
        let mut retries = self.retries;
        let mut remaining = paths.to_vec();
        loop {
            let paths = futures::stream::iter(remaining.clone()).map(Ok);
            let mut results = self.objects.delete_stream(paths.boxed());
            let mut throttled = Vec::new();
            // The results have the order of the paths.
            for path in remaining {
                match wait(results.next()) {
                    Some(Err(error)) if retries > 0 && azure::is_transient_in_batch(&error) => {
                        throttled.push(path);
                    }
                    Some(Err(error)) if !is_absent(&error) => return Err(error),
                    _ => {}
                }
            }
            if throttled.is_empty() {
                return Ok(());
            }
            std::thread::sleep(pause);
            pause = backoff.max_backoff.min(pause * 2);
            retries -= 1;
            remaining = throttled;
        }
    }

    /// Deletes the temporary files, `NAME#NUMBER`, that killed uploads of the selected names have
    /// left in a directory. In a bucket that is the task of a lifecycle rule; Azure does it unasked.
    pub(crate) fn delete_unfinished(&self, directory: &str, select: impl Fn(&str) -> bool) {
        let Some(volume) = &self.volume else { return };
        let entries = std::fs::read_dir(volume.root.join(directory));
        for entry in entries.into_iter().flatten().flatten() {
            if let Some((name, _)) = entry.file_name().to_string_lossy().rsplit_once('#')
                && select(name)
                && let Err(error) = std::fs::remove_file(entry.path())
            {
                eprintln!("{} remains in the store: {error}", entry.path().display());
            }
        }
    }

    fn failed<'a>(&'a self, verb: &'a str, key: &'a str) -> impl Fn(Error) -> anyhow::Error + 'a {
        move |error| {
            let text = self.advisor.explain(verb, &crate::one_line(&error.into()));
            anyhow!("cannot {verb} {key}: {text}")
        }
    }
}

/// Repeats a read once, for a caller that goes on without an unreadable object. Nothing else repeats
/// the operations on a directory, and one error does not show that an object is unreadable.
pub(crate) fn twice<T>(read: impl Fn() -> Result<T>) -> Result<T> {
    read().or_else(|error| if error.is::<Archived>() { Err(error) } else { read() })
}

/// The value of a variable, unless it is empty. A Secret that was created from a file often ends
/// with a line break, which no header may have.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// All parts but the last have this size, which some stores require.
fn part_bytes(object_bytes: u64) -> usize {
    PART_BYTES_MIN.max(object_bytes.div_ceil(PARTS_PLANNED) as usize)
}

/// The content of an object. Its functions return an error of the source, or the result of the store.
struct Parts<R> {
    source: R,
    part_bytes: usize,
    read_bytes: u64,
}

impl<R: Read> Parts<R> {
    fn read(&mut self) -> io::Result<Bytes> {
        let mut part = Vec::with_capacity(self.part_bytes);
        let mut source = (&mut self.source).take(self.part_bytes as u64);
        self.read_bytes += source.read_to_end(&mut part)? as u64;
        Ok(part.into())
    }

    fn upload(
        &mut self,
        objects: &dyn ObjectStore,
        path: &Path,
        first: Bytes,
    ) -> Result<Result<PutResult, Error>> {
        if first.len() < self.part_bytes {
            return Ok(wait(objects.put(path, first.into())));
        }
        let mut upload = match wait(objects.put_multipart(path)) {
            Ok(upload) => upload,
            Err(error) => return Ok(Err(error)),
        };
        let sent = self.upload_parts(upload.as_mut(), first);
        let complete = |()| complete(objects, upload.as_mut(), path, self.read_bytes);
        let result = sent.map(|sent| sent.and_then(complete));
        if !matches!(result, Ok(Ok(_)))
            && let Err(error) = wait(upload.abort())
        {
            eprintln!("the parts of {path} remain in the store: {error}");
        }
        result
    }

    /// Uploads each part while the next one is compressed; except the first, which may have to be
    /// sent again with a checksum.
    fn upload_parts(
        &mut self,
        upload: &mut dyn MultipartUpload,
        first: Bytes,
    ) -> Result<Result<(), Error>> {
        let mut sent = wait(upload.put_part(first.into()));
        let mut part = if sent.is_ok() { self.read()? } else { Bytes::new() };
        while sent.is_ok() && !part.is_empty() {
            let sending = tokio::spawn(upload.put_part(part.into()));
            let next = self.read();
            sent = wait(sending)?;
            part = next?;
        }
        Ok(sent)
    }
}

/// The library repeats a completion whose response was lost. The store rejects that, although it
/// has the object.
fn complete(
    objects: &dyn ObjectStore,
    upload: &mut dyn MultipartUpload,
    path: &Path,
    bytes: u64,
) -> Result<PutResult, Error> {
    wait(upload.complete()).or_else(|error| match wait(objects.head(path)) {
        Ok(ObjectMeta { size, e_tag, version, .. }) if size == bytes => {
            Ok(PutResult { e_tag, version, extensions: Default::default() })
        }
        _ => Err(error),
    })
}

fn demands_checksum(error: &Error) -> bool {
    let text = error.to_string().to_lowercase();
    let parts = ["content-md5", "contentmd5", "x-amz-checksum", "object lock"];
    text.contains("400 bad request") && parts.iter().any(|part| text.contains(part))
}

fn is_archived(error: &Error) -> bool {
    let text = error.to_string();
    ["BlobArchived", "BlobBeingRehydrated", "InvalidObjectState"]
        .iter()
        .any(|code| text.contains(&format!("<Code>{code}</Code>")))
}

/// The status 404 may also mean that the bucket, the container or the user does not exist.
fn is_absent(error: &Error) -> bool {
    let text = error.to_string();
    matches!(error, Error::NotFound { .. })
        && (text.contains("NoSuchKey") || text.contains("BlobNotFound") || !text.contains("<Code>"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_object_is_absent() {
        for (code, expected) in [
            ("NoSuchKey", true),
            ("BlobNotFound", true),
            ("NoSuchBucket", false),
            ("ContainerNotFound", false),
            ("ResourceNotFound", false),
        ] {
            let source = format!("<Error><Code>{code}</Code></Error>").into();
            assert_eq!(is_absent(&Error::NotFound { path: String::new(), source }), expected);
        }
    }

    #[test]
    fn an_object_of_any_size_fits_the_limits_of_s3() {
        for bytes in [0_u64, 83_886_080_000, 100 << 30, 4 << 40] {
            // In the worst case, deflate needs nine bits for a byte.
            let encoded = bytes / 8 * 9 + bytes / 4096;
            let part = part_bytes(bytes) as u64;
            assert!((5 << 20..=5 << 30).contains(&part), "{bytes}");
            assert!(encoded.div_ceil(part) <= 10_000, "{bytes}");
        }
    }
}
