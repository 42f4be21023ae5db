//! The object store: a bucket of S3 or a directory. An object is either complete or absent.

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
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    Certificate, ClientOptions, Error, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutResult, RetryConfig,
};
use replica::wait;
use serde::de::DeserializeOwned;

use crate::advice::{Advisor, read_secret};
use crate::codec::Codec;
use crate::download::Download;
use crate::encryption::Key;

/// The size of parts, unless an object would have too many. Two parts are in memory.
const PART_BYTES_MIN: usize = 8 << 20;

/// S3 accepts 10,000 parts. The rest is for data that grows when it is compressed and encrypted.
const PARTS_PLANNED: u64 = 8500;

/// A request is repeated if the store sends nothing for this time. It includes the upload of a
/// part, which therefore needs 70 kB/s.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The JSON objects of this program have a few hundred bytes. A larger one is rejected.
const JSON_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, Args)]
#[group(id = "store_flags")]
pub(crate) struct Flags {
    /// s3://BUCKET, or a directory; credentials are read from the AWS_* variables
    #[arg(long)]
    store: String,
    /// The URL of a store other than Amazon S3
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// The region of the bucket [default: $AWS_REGION or us-east-1]
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// Put the bucket into the path of URLs instead of the host name
    #[arg(long)]
    s3_path_style: bool,
    /// Additional certificate authorities for the store
    #[arg(long, value_name = "FILE")]
    s3_ca_file: Option<PathBuf>,
    /// How often a failed request is repeated
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    s3_retries: usize,
    /// Encrypt and decrypt with the key in this file: at least 32 random bytes
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

pub(crate) struct Store {
    objects: Box<dyn ObjectStore>,
    /// Set if the store is a directory.
    root: Option<PathBuf>,
    /// Set if the store is a bucket.
    builder: Option<AmazonS3Builder>,
    /// The client for uploads, once the bucket has demanded checksums, as Object Lock does. They are
    /// not sent earlier, because Google Cloud Storage and others reject them.
    with_checksums: OnceLock<AmazonS3>,
    has_returned_version: AtomicBool,
    advisor: Advisor,
    pub(crate) codec: Codec,
}

impl Store {
    pub(crate) fn open(flags: &Flags) -> Result<Self> {
        let key = flags.encryption_key_file.as_deref().map(Key::read);
        let codec = Codec(key.transpose()?);
        let cannot_open = || format!("cannot open the store {}", flags.store);
        let bucket = flags.store.strip_prefix("s3://");
        let builder = bucket.map(|bucket| s3(flags, bucket));
        let builder = builder.transpose().with_context(cannot_open)?;
        let objects: Box<dyn ObjectStore> = match &builder {
            Some(builder) => Box::new(builder.clone().build().with_context(cannot_open)?),
            None => {
                let files = LocalFileSystem::new_with_prefix(&flags.store);
                Box::new(files.with_context(cannot_open)?.with_fsync(true))
            }
        };
        Ok(Self {
            objects,
            root: bucket.is_none().then(|| PathBuf::from(&flags.store)),
            builder,
            with_checksums: OnceLock::new(),
            has_returned_version: AtomicBool::new(false),
            advisor: Advisor {
                endpoint: flags.s3_endpoint.clone().unwrap_or_default(),
                bucket: bucket.unwrap_or_default().to_owned(),
            },
            codec,
        })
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
        // A bucket whose versioning is suspended returns "null".
        if result.version.is_some_and(|id| !id.is_empty() && id != "null") {
            self.has_returned_version.store(true, Ordering::Relaxed);
        }
        Ok(parts.read_bytes)
    }

    /// Opens an object, if it exists.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Download<'_>>> {
        match wait(self.objects.get(&Path::parse(key)?)) {
            Ok(found) => Ok(Some(Download::new(self.objects.as_ref(), found))),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(self.failed("read", key)(error)),
        }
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

    /// The results of `select` for the keys and sizes of the objects in a directory.
    pub(crate) fn list<T>(
        &self,
        directory: &str,
        select: impl Fn(String, u64) -> Option<T>,
    ) -> Result<Vec<T>> {
        let objects = self.objects.list(Some(&Path::parse(directory)?));
        let selected = objects.try_filter_map(|object| {
            futures::future::ok(select(object.location.into(), object.size))
        });
        wait(selected.try_collect()).map_err(self.failed("list", directory))
    }

    /// The keys in a directory that sort after `offset`.
    pub(crate) fn list_after(&self, directory: &str, offset: &str) -> Result<Vec<String>> {
        let path = Path::parse(directory)?;
        let offset = Path::parse(offset)?;
        let objects = self.objects.list_with_offset(Some(&path), &offset);
        let keys = objects.map_ok(|object| String::from(object.location));
        wait(keys.try_collect()).map_err(self.failed("list", directory))
    }

    pub(crate) fn list_newest_first(&self, directory: &str) -> Result<Vec<String>> {
        let objects = self.objects.list(Some(&Path::parse(directory)?));
        let mut objects: Vec<ObjectMeta> =
            wait(objects.try_collect()).map_err(self.failed("list", directory))?;
        objects.sort_by_key(|object| std::cmp::Reverse(object.last_modified));
        Ok(objects.into_iter().map(|object| object.location.into()).collect())
    }

    /// The names of the directories in a directory.
    pub(crate) fn directories(&self, directory: &str) -> Result<Vec<String>> {
        let path = Path::parse(directory)?;
        let listed = wait(self.objects.list_with_delimiter(Some(&path)));
        let paths = listed.map_err(self.failed("list", directory))?.common_prefixes;
        let names = paths.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Deletes those of the objects that exist.
    pub(crate) fn delete(&self, keys: impl IntoIterator<Item = String>) -> Result<()> {
        let paths: Vec<_> = keys.into_iter().map(|key| Ok(Path::parse(key)?)).collect();
        let mut results = self.objects.delete_stream(futures::stream::iter(paths).boxed());
        while let Some(result) = wait(results.next()) {
            match result {
                Err(error) if !is_absent(&error) => {
                    return Err(self.failed("delete", "objects")(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes the temporary files, `NAME#NUMBER`, that killed uploads of the selected names have
    /// left in a directory. In S3 that is the task of a lifecycle rule.
    pub(crate) fn delete_unfinished(&self, directory: &str, select: impl Fn(&str) -> bool) {
        let Some(root) = &self.root else { return };
        let entries = std::fs::read_dir(root.join(directory));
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

fn s3(flags: &Flags, bucket: &str) -> Result<AmazonS3Builder> {
    let endpoint = flags.s3_endpoint.as_deref();
    let mut options = ClientOptions::new()
        .with_allow_http(endpoint.is_some_and(|url| url.starts_with("http://")))
        .with_timeout_disabled()
        .with_read_timeout(READ_TIMEOUT);
    if let Some(file) = &flags.s3_ca_file {
        let pem = read_secret(file, "the certificate authority", "store.s3.caSecretName")?;
        let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
        ensure!(
            !certificates.is_empty(),
            "{} has no certificate in PEM form; correct the Secret in store.s3.caSecretName",
            file.display()
        );
        for certificate in certificates {
            options = options.with_root_certificate(certificate);
        }
    }
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_virtual_hosted_style_request(!flags.s3_path_style)
        .with_client_options(options)
        // Google Cloud Storage and others cannot delete several objects with one request.
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig { max_retries: flags.s3_retries, ..RetryConfig::default() });
    if let Some(region) = &flags.s3_region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = endpoint.map(|url| url.trim_end_matches('/')) {
        let scheme = if endpoint.contains("://") { "" } else { "https://" };
        let endpoint = format!("{scheme}{endpoint}");
        let endpoint = if flags.s3_path_style {
            endpoint
        } else {
            endpoint.replacen("://", &format!("://{bucket}."), 1)
        };
        // The library panics at its first request with an invalid URL.
        reqwest::Url::parse(&endpoint).with_context(|| {
            format!("{endpoint:?} is not a URL; check store.s3.endpoint and store.s3.pathStyle")
        })?;
        builder = builder.with_endpoint(endpoint);
    }
    // A Secret that was created from a file often ends with a line break, which no header may have.
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"] {
        if let Ok(value) = std::env::var(name) {
            builder = builder.with_config(name.to_lowercase().parse()?, value.trim());
        }
    }
    Ok(builder)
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
        let result = self.upload_parts(upload.as_mut(), first);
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
    ) -> Result<Result<PutResult, Error>> {
        let mut sent = wait(upload.put_part(first.into()));
        let mut part = if sent.is_ok() { self.read()? } else { Bytes::new() };
        while sent.is_ok() && !part.is_empty() {
            let sending = tokio::spawn(upload.put_part(part.into()));
            let next = self.read();
            sent = wait(sending)?;
            part = next?;
        }
        Ok(sent.and_then(|()| wait(upload.complete())))
    }
}

fn demands_checksum(error: &Error) -> bool {
    let text = error.to_string().to_lowercase();
    let parts = ["content-md5", "contentmd5", "x-amz-checksum", "object lock"];
    text.contains("400 bad request") && parts.iter().any(|part| text.contains(part))
}

/// The status 404 may also mean that the bucket or the user does not exist.
fn is_absent(error: &Error) -> bool {
    let text = error.to_string();
    matches!(error, Error::NotFound { .. })
        && (text.contains("NoSuchKey") || !text.contains("<Code>"))
}

#[cfg(test)]
mod tests {
    use super::*;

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
