//! An HTTP front for the S3 server. It enforces rules that Amazon and Google document and that
//! versitygw does not check.

use std::collections::HashMap;
use std::error::Error;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use super::s3::BUCKET;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Provider {
    Amazon,
    /// Each write leaves a version.
    AmazonWithVersions,
    /// With a default retention: each write leaves a version, and needs a checksum.
    AmazonWithObjectLock,
    /// The XML API of Cloud Storage.
    Google,
}

/// The status, the code and the message of an error.
type Refusal = (u16, &'static str, &'static str);
type Failure = Box<dyn Error + Send + Sync>;

pub(super) struct Front {
    pub address: String,
    bucket: Arc<Mutex<Bucket>>,
    runtime: Option<Runtime>,
}

struct Bucket {
    provider: Provider,
    files: PathBuf,
    /// The times at which each path was written.
    writes: HashMap<String, Vec<Instant>>,
    /// Whether the last multipart upload to each path has announced checksums.
    uploads: HashMap<String, bool>,
}

impl Front {
    /// `server` keeps the objects of the bucket in `files`.
    pub(super) fn start(server: String, files: PathBuf) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build();
        let runtime = runtime.expect("the runtime can be created");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound").to_string();
        let bucket = Arc::new(Mutex::new(Bucket {
            provider: Provider::Amazon,
            files,
            writes: HashMap::new(),
            uploads: HashMap::new(),
        }));
        runtime.spawn(serve(listener, server, Arc::clone(&bucket)));
        Self { address, bucket, runtime: Some(runtime) }
    }

    pub(super) fn imitate(&self, provider: Provider) {
        lock(&self.bucket).provider = provider;
    }

    /// How often the objects were written whose keys contain a text.
    pub(super) fn writes(&self, part: &str) -> usize {
        let bucket = lock(&self.bucket);
        let writes = bucket.writes.iter().filter(|(path, _)| path.contains(part));
        writes.map(|(_, times)| times.len()).sum()
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Bucket {
    /// Returns the version that the request creates, if the bucket has versions.
    fn admit(&mut self, request: &Parts, body: &[u8]) -> Result<Option<usize>, Refusal> {
        let path = request.uri.path();
        let method = &request.method;
        let query = request.uri.query().unwrap_or_default();
        let parameter = |name: &str| {
            let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
            pairs.find(|pair| pair.0 == name).map(|pair| pair.1)
        };
        let has_header =
            |start: &str| request.headers.keys().any(|name| name.as_str().starts_with(start));
        let key = path.strip_prefix(&format!("/{BUCKET}/")).unwrap_or(path);
        let has_checksum = has_header("x-amz-checksum-");
        let is_checked = has_checksum || has_header("content-md5");
        let is_put = method == Method::PUT;
        let is_bulk = parameter("delete").is_some();
        let part = parameter("partNumber").map(|number| number.parse().unwrap_or(0));
        let in_upload = parameter("uploadId").is_some();
        let writes = is_put && !in_upload || method == Method::POST && in_upload;
        let is_recent = |times: &Vec<Instant>| {
            times.last().is_some_and(|time| time.elapsed() < Duration::from_secs(1))
        };
        let is_google = self.provider == Provider::Google;
        let is_locked = self.provider == Provider::AmazonWithObjectLock;
        let rules: [(bool, Refusal); 11] = [
            (key.len() > 1024, (400, "KeyTooLongError", "Your key is too long")),
            (
                is_put && !has_header("content-length"),
                (411, "MissingContentLength", "You must provide the Content-Length HTTP header"),
            ),
            (
                part.is_some_and(|number| !(1..=10_000).contains(&number)),
                (
                    400,
                    "InvalidArgument",
                    "Part number must be an integer between 1 and 10000, inclusive",
                ),
            ),
            (
                is_locked && is_put && !is_checked,
                (
                    400,
                    "InvalidRequest",
                    "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters",
                ),
            ),
            (
                part.is_some() && self.uploads.get(path) == Some(&!has_checksum),
                (400, "InvalidRequest", "Checksum Type mismatch occurred"),
            ),
            (
                is_google && is_bulk,
                (400, "NotImplemented", "POST ?delete is not implemented for objects"),
            ),
            (
                is_bulk && !is_checked,
                (400, "InvalidRequest", "Missing required header for this request: Content-MD5"),
            ),
            (
                is_bulk && String::from_utf8_lossy(body).matches("<Key>").count() > 1000,
                (400, "MalformedXML", "The XML did not validate against our published schema"),
            ),
            (is_google && has_checksum, (400, "InvalidArgument", "Invalid argument")),
            (
                is_google && writes && self.writes.get(path).is_some_and(is_recent),
                (429, "SlowDown", "Please reduce your request rate"),
            ),
            (
                is_google
                    && method == Method::DELETE
                    && !in_upload
                    && !self.files.join(key).exists(),
                (404, "NoSuchKey", "The specified key does not exist"),
            ),
        ];
        if let Some((_, refusal)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
            return Err(refusal);
        }
        if parameter("uploads").is_some() {
            self.uploads.insert(path.to_owned(), has_checksum);
        }
        if !writes {
            return Ok(None);
        }
        let times = self.writes.entry(path.to_owned()).or_default();
        times.push(Instant::now());
        Ok((is_locked || self.provider == Provider::AmazonWithVersions).then_some(times.len()))
    }
}

fn lock(bucket: &Mutex<Bucket>) -> MutexGuard<'_, Bucket> {
    bucket.lock().expect("the mutex is not poisoned")
}

async fn serve(
    listener: std::net::TcpListener,
    server: String,
    bucket: Arc<Mutex<Bucket>>,
) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    loop {
        let stream = listener.accept().await?.0;
        let server = server.clone();
        let bucket = Arc::clone(&bucket);
        stream.set_nodelay(true)?;
        let service =
            service_fn(move |request| forward(request, server.clone(), Arc::clone(&bucket)));
        tokio::spawn(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service),
        );
    }
}

/// The request stays as it is, so that the server checks its signature.
async fn forward(
    request: Request<Incoming>,
    server: String,
    bucket: Arc<Mutex<Bucket>>,
) -> Result<Response<Either<Incoming, Full<Bytes>>>, Failure> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let admitted = lock(&bucket).admit(&head, &body);
    let version = match admitted {
        Ok(version) => version,
        Err((status, code, message)) => {
            let text = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
            return Ok(Response::builder().status(status).body(Either::Right(text.into()))?);
        }
    };
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let mut response = sender.send_request(Request::from_parts(head, Full::new(body))).await?;
    if let Some(version) = version {
        response.headers_mut().insert("x-amz-version-id", version.into());
    }
    Ok(response.map(Either::Left))
}
