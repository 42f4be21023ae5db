//! The object store: a bucket of S3 or a directory. An object is either complete or absent.

use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use bytes::{Buf as _, Bytes};
use clap::Args;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    Certificate, ClientOptions, Error, MultipartUpload, ObjectStore, ObjectStoreExt as _,
    RetryConfig,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::Codec;
use crate::encryption::Key;
use crate::wait;

/// S3 accepts 10,000 parts, so an object may have 83 GB. Two parts are in memory.
const PART_BYTES: usize = 8 << 20;

/// A request is repeated if the store sends nothing for this time. It includes the upload of a
/// part, which therefore needs 70 kB/s.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The JSON objects of this program have a few hundred bytes. A larger one is rejected.
const JSON_BYTES_MAX: u64 = 64 << 10;

/// Parts of errors, and what the user can do.
const ADVICE: &[(&str, &str)] = &[
    (
        "RequestTimeTooSkewed",
        "synchronize the clocks of the node and the store",
    ),
    ("SignatureDoesNotMatch", "check AWS_SECRET_ACCESS_KEY"),
    ("UserNotFound", "check AWS_ACCESS_KEY_ID"),
    ("InvalidAccessKeyId", "check AWS_ACCESS_KEY_ID"),
    (
        "AccessDenied",
        "allow this identity to get, put, list and delete objects",
    ),
    ("AuthorizationHeaderMalformed", "check the region"),
    ("NoSuchBucket", "create the bucket"),
    (
        "UnknownIssuer",
        "set the certificate authority of the store",
    ),
    ("169.254.169.254", "set credentials or a workload identity"),
    ("Insufficient Storage", "free space in the store"),
    ("QuotaExceeded", "free space in the store"),
    ("No space left", "free space in the store"),
];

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
    pub(crate) codec: Codec,
}

impl Store {
    pub(crate) fn open(flags: &Flags) -> Result<Self> {
        let key = flags.encryption_key_file.as_deref().map(Key::read);
        let codec = Codec(key.transpose()?);
        let cannot_open = || format!("cannot open the store {}", flags.store);
        if let Some(bucket) = flags.store.strip_prefix("s3://") {
            let objects = s3(flags, bucket).with_context(cannot_open)?;
            return Ok(Self {
                objects,
                root: None,
                codec,
            });
        }
        let files = LocalFileSystem::new_with_prefix(&flags.store).with_context(cannot_open)?;
        Ok(Self {
            objects: Box::new(files.with_fsync(true)),
            root: Some(PathBuf::from(&flags.store)),
            codec,
        })
    }

    /// Writes an object, and returns its size.
    pub(crate) fn put(&self, key: &str, mut source: impl Read) -> Result<u64> {
        let path = Path::parse(key)?;
        let first = next_part(&mut source)?;
        if first.len() < PART_BYTES {
            let size = first.len() as u64;
            wait(self.objects.put(&path, first.into())).map_err(failed("write", key))?;
            return Ok(size);
        }
        let mut upload = wait(self.objects.put_multipart(&path)).map_err(failed("write", key))?;
        let result = put_parts(upload.as_mut(), key, first, source);
        if result.is_err()
            && let Err(error) = wait(upload.abort())
        {
            eprintln!("the parts of {key} remain in the store: {error}");
        }
        result
    }

    /// Opens an object, if it exists.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Download>> {
        match wait(self.objects.get(&Path::parse(key)?)) {
            Ok(found) => Ok(Some(Download {
                size: found.meta.size,
                stream: found.into_stream().fuse().boxed(),
                rest: Bytes::new(),
                error: None,
            })),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(failed("read", key)(error)),
        }
    }

    pub(crate) fn put_json(&self, key: &str, value: &impl Serialize) -> Result<()> {
        self.put(key, &serde_json::to_vec_pretty(value)?[..])
            .map(|_| ())
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        let parse = |object: Download| serde_json::from_reader(object.take(JSON_BYTES_MAX));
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
        wait(selected.try_collect()).map_err(failed("list", directory))
    }

    /// Deletes those of the objects that exist.
    pub(crate) fn delete(&self, keys: impl IntoIterator<Item = String>) -> Result<()> {
        let paths: Vec<_> = keys.into_iter().map(|key| Ok(Path::parse(key)?)).collect();
        let mut results = self
            .objects
            .delete_stream(futures::stream::iter(paths).boxed());
        while let Some(result) = wait(results.next()) {
            match result {
                Err(error) if !is_absent(&error) => return Err(failed("delete", "objects")(error)),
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
}

fn s3(flags: &Flags, bucket: &str) -> Result<Box<dyn ObjectStore>> {
    let endpoint = flags.s3_endpoint.as_deref();
    let mut options = ClientOptions::new()
        .with_allow_http(endpoint.is_some_and(|url| url.starts_with("http://")))
        .with_timeout_disabled()
        .with_read_timeout(READ_TIMEOUT);
    if let Some(file) = &flags.s3_ca_file {
        let pem = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        for certificate in Certificate::from_pem_bundle(&pem)? {
            options = options.with_root_certificate(certificate);
        }
    }
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_virtual_hosted_style_request(!flags.s3_path_style)
        .with_client_options(options)
        .with_retry(RetryConfig {
            max_retries: flags.s3_retries,
            ..RetryConfig::default()
        });
    if let Some(region) = &flags.s3_region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = endpoint.map(|url| url.trim_end_matches('/')) {
        let endpoint = match flags.s3_path_style {
            true => endpoint.to_owned(),
            false => endpoint.replacen("://", &format!("://{bucket}."), 1),
        };
        // The library panics at its first request with an invalid URL.
        reqwest::Url::parse(&endpoint).with_context(|| format!("{endpoint:?} is not a URL"))?;
        builder = builder.with_endpoint(endpoint);
    }
    // A Secret that was created from a file often ends with a line break, which no header may have.
    for name in [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
    ] {
        if let Ok(value) = std::env::var(name) {
            builder = builder.with_config(name.to_lowercase().parse()?, value.trim());
        }
    }
    Ok(Box::new(builder.build()?))
}

/// Uploads each part while the next one is compressed.
fn put_parts(
    upload: &mut dyn MultipartUpload,
    key: &str,
    mut part: Vec<u8>,
    mut source: impl Read,
) -> Result<u64> {
    let mut size = 0;
    while !part.is_empty() {
        size += part.len() as u64;
        let sending = tokio::spawn(upload.put_part(part.into()));
        let next = next_part(&mut source);
        wait(sending)?.map_err(failed("write", key))?;
        part = next?;
    }
    wait(upload.complete()).map_err(failed("write", key))?;
    Ok(size)
}

fn next_part(source: impl Read) -> io::Result<Vec<u8>> {
    let mut part = Vec::with_capacity(PART_BYTES);
    source.take(PART_BYTES as u64).read_to_end(&mut part)?;
    Ok(part)
}

/// The status 404 may also mean that the bucket or the user does not exist.
fn is_absent(error: &Error) -> bool {
    let text = error.to_string();
    matches!(error, Error::NotFound { .. })
        && (text.contains("NoSuchKey") || !text.contains("<Code>"))
}

fn failed<'a>(verb: &'a str, key: &'a str) -> impl Fn(Error) -> anyhow::Error + 'a {
    move |error| {
        let text = crate::one_line(&error.into());
        let advice = ADVICE.iter().find(|(part, _)| text.contains(part));
        let advice = advice
            .map(|(_, advice)| format!("; {advice}"))
            .unwrap_or_default();
        // The rest of an error of S3 repeats the request, which may contain a session token.
        let element = |name: &str| Some(text.split_once(name)?.1.split_once('<')?.0);
        match element("<Code>").zip(element("<Message>")) {
            Some((code, message)) => {
                let message = message.trim_end_matches('.');
                anyhow!("cannot {verb} {key}: {code}: {message}{advice}")
            }
            None => anyhow!("cannot {verb} {key}: {text}{advice}"),
        }
    }
}

/// An object that is being read. After an error all reads fail, so that an interrupted download is
/// not taken for a truncated object.
pub(crate) struct Download {
    pub(crate) size: u64,
    stream: BoxStream<'static, object_store::Result<Bytes>>,
    rest: Bytes,
    error: Option<String>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            if let Some(error) = &self.error {
                return Err(io::Error::other(format!(
                    "the download was interrupted: {error}"
                )));
            }
            match wait(self.stream.next()) {
                Some(Ok(bytes)) => self.rest = bytes,
                Some(Err(error)) => self.error = Some(error.to_string()),
                None => break,
            }
        }
        (&mut self.rest).reader().read(buffer)
    }
}
