//! Azurite, the emulator of Azure Blob Storage, with the account `shop` and its container `backups`;
//! a front that limits it; and a mock of the services that issue tokens.

use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use ring::hmac;
use serde_json::json;
use tempfile::TempDir;
use testkit::pki::{self, Authority};
use testkit::{Process, eventually, ports, report_skipped_test, tool};

use crate::backup::clouds::server::{Request, Server, Throttling, error, form, response};
use crate::backup::tool::{outcome, spawn};
use crate::cluster::STEP;

pub(super) const STORE: &str = "az://shop/backups";
pub(super) const CLIENT_ID: &str = "client-1";
pub(super) const TENANT_ID: &str = "tenant-1";
pub(super) const POD_TOKEN: &str = "token-of-the-pod";

const KEY: &[u8] = b"the key of the account in a test";
const VERSION: &str = "2022-11-02";

pub(super) struct Azurite {
    pub url: String,
    pub authority: Authority,
    address: String,
    _process: Process,
    _dir: TempDir,
}

pub(super) fn account_key() -> String {
    BASE64_STANDARD.encode(KEY)
}

/// A SAS token for the container.
pub(super) fn sas_token(permissions: &str, valid_s: i64) -> String {
    let end = time_in(valid_s);
    let signed =
        format!("{permissions}\n\n{end}\n/blob/shop/backups\n\n\n\n{VERSION}\nc\n\n\n\n\n\n\n");
    format!("sp={permissions}&se={end}&sv={VERSION}&sr=c&sig={}", sign(&signed))
}

fn time_in(seconds: i64) -> String {
    format!("{:.0}", Timestamp::now() + SignedDuration::from_secs(seconds))
}

fn sign(text: &str) -> String {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY), text.as_bytes());
    BASE64_STANDARD.encode(signature).replace('+', "%2B").replace('/', "%2F").replace('=', "%3D")
}

impl Azurite {
    /// Only with `https` does it accept the tokens of identities.
    pub(super) fn start(test: &str, scheme: &str) -> Option<Self> {
        let Some(home) = tool("azurite") else {
            report_skipped_test(test, "azurite is missing; run `cargo xtask tools azurite`");
            return None;
        };
        let dir = tempfile::tempdir().expect("a temporary directory");
        let authority = Authority::new(dir.path(), "store");
        let port = ports::free().to_string();
        let mut command = Command::new(home.join("node_modules/.bin/azurite-blob"));
        command.args(["--disableTelemetry", "--skipApiVersionCheck", "--inMemoryPersistence"]);
        command.args(["--silent", "--blobHost", "127.0.0.1", "--blobPort", &port]);
        command.env("AZURITE_ACCOUNTS", format!("shop:{}", account_key()));
        if scheme == "https" {
            let files = authority.issue(&pki::Request::default());
            command.args(["--oauth", "basic", "--cert", files.cert(), "--key", files.key()]);
        }
        let process = spawn(command.current_dir(dir.path()).stdout(Stdio::null()));
        let address = format!("127.0.0.1:{port}");
        eventually("Azurite", 2 * STEP, || {
            TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        let url = format!("{scheme}://{address}/shop");
        // Only a token for the account can create a container.
        let end = time_in(600);
        let signature = sign(&format!("shop\nc\nb\nc\n\n{end}\n\n\n{VERSION}\n\n"));
        let query =
            format!("restype=container&sp=c&ss=b&srt=c&se={end}&sv={VERSION}&sig={signature}");
        let mut create = Command::new("curl");
        create.args(["--fail", "--no-progress-meter", "--noproxy", "*", "--request", "PUT"]);
        create.args(["--cacert", authority.cert(), &format!("{url}/backups?{query}")]);
        outcome(&mut create).expect("the container is created");
        Some(Self { url, authority, address, _process: process, _dir: dir })
    }

    /// The URL of a front that returns pages of one entry, and throttles whole `requests` and the
    /// `deletions` inside of batches. It needs a SAS token, which does not sign the query.
    pub(super) fn limited(&self, requests: Throttling, deletions: Throttling) -> String {
        let address = self.address.clone();
        let request_count = AtomicUsize::new(1);
        let batch_count = AtomicUsize::new(0);
        let front = Server::start(move |mut request| {
            if requests.rejects(request_count.fetch_add(1, Ordering::Relaxed)) {
                return error(503, "ServerBusy", "The server is busy.\nRequestId:1\nTime:2");
            }
            match request.query().get("comp").map(String::as_str) {
                Some("list") => request.target += "&maxresults=1",
                Some("batch") if deletions.rejects(batch_count.fetch_add(1, Ordering::Relaxed)) => {
                    return throttled_batch(&request);
                }
                _ => {}
            }
            request.forward(&address)
        });
        format!("http://{}/shop", front.address())
    }
}

/// The batch succeeds, and each of its parts fails.
fn throttled_batch(request: &Request) -> Vec<u8> {
    let count = String::from_utf8_lossy(&request.body).matches("DELETE /").count();
    let part = |id| {
        format!(
            "--b\r\nContent-Type: application/http\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 503 Server Busy\r\n\r\n"
        )
    };
    let body = (0..count).map(part).collect::<String>() + "--b--\r\n";
    response(202, &[("content-type", "multipart/mixed; boundary=b")], body.as_bytes())
}

/// Microsoft Entra ID for one federated credential, and at `/metadata` the service of a machine.
pub(super) fn token_service() -> Server {
    Server::start(|request| {
        let fields = form(&String::from_utf8_lossy(&request.body));
        let has = |name: &str, value: &str| fields.get(name).is_some_and(|found| found == value);
        let is_federated = request.path() == format!("/{TENANT_ID}/oauth2/v2.0/token")
            && has("client_id", CLIENT_ID)
            && has("client_assertion", POD_TOKEN)
            && has("scope", "https://storage.azure.com/.default");
        let is_managed = request.path() == "/metadata" && request.header("metadata") == "true";
        if !is_federated && !is_managed {
            let body = json!({"error": "invalid_client", "error_description": "AADSTS70021"});
            return response(400, &[], body.to_string().as_bytes());
        }
        let now = Timestamp::now().as_second();
        let claims = json!({"aud": "https://storage.azure.com", "iat": now, "nbf": now - 60,
            "exp": now + 3600, "iss": format!("https://sts.windows.net/{TENANT_ID}/")});
        // Azurite checks the claims, but no signature.
        let [header, claims] = [json!({"typ": "JWT", "alg": "RS256"}), claims]
            .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
        let token = json!({"access_token": format!("{header}.{claims}.c2ln"), "expires_in": 3600,
            "expires_on": (now + 3600).to_string()});
        response(200, &[], token.to_string().as_bytes())
    })
}
