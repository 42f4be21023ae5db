//! A mock of Google Cloud Storage's XML API with the bucket `backups`, and of the metadata server.
//!
//! No emulator has the multipart uploads of this API. The mock verifies the signature of a service
//! account's token, and enforces the size of parts and the limit of one write a second to an object.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};

use super::server::{Request, Server, Throttling, error, response};

/// The only service account with access to the bucket.
pub(crate) const WRITER: &str = "writer@example.invalid";

const PRIVATE_KEY: &str = include_str!("../../../../../../node/crates/jwt/testdata/rsa-pkcs8.pem");
const KEY_ID: &str = "key-1";
const TOKEN_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";
const TOKEN_OF_GKE: &str = "token-of-the-metadata-server";
const PART_BYTES_MIN: usize = 5 << 20;

pub(crate) struct Gcs {
    server: Server,
    bucket: Arc<Mutex<Bucket>>,
}

#[derive(Default)]
struct Bucket {
    /// With the times of their writes.
    objects: BTreeMap<String, (Timestamp, Vec<u8>)>,
    /// The parts of each upload, by their numbers.
    uploads: BTreeMap<String, BTreeMap<usize, Vec<u8>>>,
    requests: usize,
    page_entries: usize,
    throttling: Throttling,
}

/// The key file of a service account.
pub(crate) fn key(email: &str) -> String {
    let key = json!({"type": "service_account", "project_id": "shop", "client_email": email,
        "private_key_id": KEY_ID, "private_key": PRIVATE_KEY});
    key.to_string()
}

impl Gcs {
    pub(crate) fn start() -> Self {
        let bucket = Arc::new(Mutex::new(Bucket { page_entries: 1000, ..Bucket::default() }));
        let shared = Arc::clone(&bucket);
        let server = Server::start(move |request| {
            shared.lock().expect("the mutex is not poisoned").handle(request)
        });
        Self { server, bucket }
    }

    pub(crate) fn address(&self) -> String {
        self.server.address()
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    pub(crate) fn limit(&self, page_entries: usize, throttling: Throttling) {
        let mut bucket = self.bucket.lock().expect("the mutex is not poisoned");
        bucket.page_entries = page_entries;
        bucket.throttling = throttling;
    }
}

impl Bucket {
    fn handle(&mut self, request: Request) -> Vec<u8> {
        let path = request.path();
        if path == TOKEN_PATH && request.header("metadata-flavor") == "Google" {
            let token = json!({"access_token": TOKEN_OF_GKE, "expires_in": 3599});
            return response(200, &[], token.to_string().as_bytes());
        }
        self.requests += 1;
        if self.throttling.rejects(self.requests) {
            return error(429, "SlowDown", "Reduce the rate of requests.");
        }
        let Some(identity) = identity(request.header("authorization")) else {
            return error(401, "AuthenticationRequired", "Authentication required.");
        };
        if identity != WRITER {
            let body = format!(
                "<Error><Code>AccessDenied</Code><Message>Access denied.</Message><Details>{identity} has no access.</Details></Error>"
            );
            return response(403, &[], body.as_bytes());
        }
        let (bucket, key) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
        if bucket != "backups" {
            return error(404, "NoSuchBucket", "The bucket does not exist.");
        }
        let query = request.query();
        let is_write = matches!(&*request.method, "PUT" | "POST");
        if is_write && request.header("content-length").is_empty() {
            return error(411, "MissingContentLength", "The length is missing.");
        }
        match (&*request.method, query.get("uploadId")) {
            (_, Some(id)) => self.continue_upload(key, id, request),
            ("POST", _) if query.contains_key("uploads") => {
                self.uploads.insert(self.requests.to_string(), BTreeMap::new());
                let id = format!("<UploadId>{}</UploadId>", self.requests);
                response(200, &[], element("InitiateMultipartUploadResult", &id).as_bytes())
            }
            ("GET", _) if key.is_empty() => self.list(&query),
            ("GET" | "HEAD", _) => self.read(key, request.header("range")),
            ("PUT", _) => self.write(key, request.body, ""),
            ("DELETE", _) if self.objects.remove(key).is_some() => response(204, &[], b""),
            ("DELETE", _) => error(404, "NoSuchKey", "The key does not exist."),
            _ => error(501, "NotImplemented", "The mock lacks this request."),
        }
    }

    fn read(&self, key: &str, range: &str) -> Vec<u8> {
        let Some((time, content)) = self.objects.get(key) else {
            return error(404, "NoSuchKey", "The key does not exist.");
        };
        if !range.is_empty() {
            return error(501, "NotImplemented", "The mock interrupts no download.");
        }
        let tag = format!("\"{}\"", time.as_microsecond());
        let modified = time.strftime("%a, %d %b %Y %T GMT").to_string();
        response(200, &[("etag", &tag), ("last-modified", &modified)], content)
    }

    fn write(&mut self, key: &str, content: Vec<u8>, body: &str) -> Vec<u8> {
        let now = Timestamp::now();
        if let Some((time, _)) = self.objects.get(key)
            && now.duration_since(*time) < SignedDuration::from_secs(1)
        {
            return error(429, "SlowDown", "The object is changed too often.");
        }
        self.objects.insert(key.to_owned(), (now, content));
        let generation = now.as_microsecond().to_string();
        let tag = format!("\"{generation}\"");
        response(200, &[("etag", &tag), ("x-goog-generation", &generation)], body.as_bytes())
    }

    fn continue_upload(&mut self, key: &str, id: &str, request: Request) -> Vec<u8> {
        let Some(parts) = self.uploads.get_mut(id) else {
            return error(404, "NoSuchUpload", "The upload does not exist.");
        };
        if let Some(number) = request.query().get("partNumber") {
            parts.insert(number.parse().expect("a number"), request.body);
            return response(200, &[("etag", &format!("\"{number}\""))], b"");
        }
        let parts = self.uploads.remove(id).unwrap_or_default();
        if request.method == "DELETE" {
            return response(204, &[], b"");
        }
        let listed = String::from_utf8_lossy(&request.body);
        if !parts.keys().all(|number| listed.contains(&element("ETag", &format!("\"{number}\"")))) {
            return error(400, "InvalidPart", "A part is not listed.");
        }
        if parts.values().rev().skip(1).any(|part| part.len() < PART_BYTES_MIN) {
            return error(400, "EntityTooSmall", "A part is too small.");
        }
        let result = element("CompleteMultipartUploadResult", "<ETag>\"1\"</ETag>");
        let written = self.write(key, parts.into_values().collect::<Vec<_>>().concat(), &result);
        match self.throttling {
            Throttling::None => written,
            // The client repeats the request, and finds the upload gone.
            Throttling::OneIn(_) => error(503, "ServiceUnavailable", "The response is lost."),
        }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Vec<u8> {
        let parameter = |name: &str| query.get(name).map_or("", String::as_str);
        let prefix = parameter("prefix");
        let after = parameter("continuation-token").max(parameter("start-after"));
        let entry = |key: &String| {
            let slash = key.strip_prefix(prefix)?.find('/');
            let slash = slash.filter(|_| parameter("delimiter") == "/");
            Some(key[..slash.map_or(key.len(), |at| prefix.len() + at + 1)].to_owned())
        };
        let entries = self.objects.keys().filter_map(entry);
        let entries: BTreeSet<String> = entries.filter(|name| **name > *after).collect();
        let page: Vec<&String> = entries.iter().take(self.page_entries).collect();
        let is_truncated = page.len() < entries.len();
        let mut body = element("IsTruncated", &is_truncated.to_string());
        if let Some(last) = page.last().filter(|_| is_truncated) {
            body += &element("NextContinuationToken", last);
        }
        for name in &page {
            if let Some((time, content)) = self.objects.get(*name) {
                let size = content.len();
                let fields = format!(
                    "<Key>{name}</Key><Size>{size}</Size><LastModified>{time}</LastModified>"
                );
                body += &element("Contents", &fields);
            }
        }
        for name in page.iter().filter(|name| name.ends_with('/')) {
            body += &element("CommonPrefixes", &element("Prefix", name));
        }
        response(200, &[], element("ListBucketResult", &body).as_bytes())
    }
}

fn element(name: &str, content: &str) -> String {
    format!("<{name}>{content}</{name}>")
}

/// The service account of a request. The signatures of HMAC keys are left to the S3 server's tests.
fn identity(authorization: &str) -> Option<String> {
    let token = authorization.strip_prefix("Bearer ").unwrap_or_default();
    if token == TOKEN_OF_GKE || authorization.starts_with("AWS4-HMAC-SHA256 ") {
        return Some(WRITER.to_owned());
    }
    let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).ok();
    let parse = |part: &str| serde_json::from_slice::<Value>(&decode(part)?).ok();
    let (signed, signature) = token.rsplit_once('.')?;
    let der: String = PRIVATE_KEY.lines().filter(|line| !line.starts_with('-')).collect();
    let pair = RsaKeyPair::from_pkcs8(&BASE64_STANDARD.decode(der).ok()?).ok()?;
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public());
    public.verify(signed.as_bytes(), &decode(signature)?).ok()?;
    let (header, claims) = signed.split_once('.')?;
    let claims = parse(claims)?;
    let is_valid = parse(header)?["kid"] == KEY_ID
        && claims["exp"].as_i64()? > Timestamp::now().as_second()
        && claims["scope"] == "https://www.googleapis.com/auth/cloud-platform";
    claims["iss"].as_str().filter(|_| is_valid).map(str::to_owned)
}
