//! Explanations for the errors of a store: the cause, and the setting to change.
//!
//! The settings have the names of the custom resources, which most users read.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use jiff::Timestamp;

/// Parts of errors, and what the user can do. The first match counts.
type Advice = &'static [(&'static [&'static str], &'static str)];

const CLOCKS: &str = "synchronize the clocks of the node and the store";
const RETENTION: &str = "the bucket's retention policy forbids replacing and deleting objects; use versioning to protect them";

const S3: Advice = &[
    (&["RequestTimeTooSkewed"], CLOCKS),
    (&["SignatureDoesNotMatch"], "check AWS_SECRET_ACCESS_KEY"),
    (&["UserNotFound", "InvalidAccessKeyId"], "check AWS_ACCESS_KEY_ID"),
    (&["ExpiredToken", "InvalidToken"], "renew or remove AWS_SESSION_TOKEN"),
    (&["RetentionPolicyNotMet", "retention policy"], RETENTION),
    (
        &["SecondLevelDomainForbidden", "PathStyleDomainForbidden", "InvalidPathAccess"],
        "this store needs the bucket in the host name; set store.s3.pathStyle to false",
    ),
    (&["AccessDenied"], "allow this identity to get, put, list and delete objects"),
    (
        &["AuthorizationHeaderMalformed", "redirect without LOCATION"],
        "check the region in store.s3.region",
    ),
    (&["NoSuchBucket"], "create the bucket"),
    (
        &["InvalidObjectState"],
        "the object is in an archive storage class; restore it in the store first",
    ),
    (
        &["not valid for name", "NotValidForName"],
        "the certificate of the store has another name; check store.s3.endpoint and store.s3.pathStyle",
    ),
    (
        &["169.254.169.254"],
        "set credentials in store.s3.credentialsSecretName, or a workload identity",
    ),
    (
        &["dns error"],
        "check the host in store.s3.endpoint; without DNS names for buckets, set store.s3.pathStyle",
    ),
];

const AZURE: Advice = &[
    (
        &["/oauth2/v2.0/token"],
        "Microsoft Entra ID issued no token; check that this Pod can reach it, the ServiceAccount's annotation azure.workload.identity/client-id, and the federated credential of that identity",
    ),
    (
        &["Error performing token request"],
        "set credentials in store.azure.credentialsSecretName, or a workload identity",
    ),
    (&["Request date header too old"], CLOCKS),
    (
        &["AuthorizationPermissionMismatch", "AuthorizationResourceTypeMismatch", "(code: 403)"],
        "give the SAS token the permissions read, write, delete and list for the container, or the identity the role Storage Blob Data Contributor",
    ),
    (
        &["KeyBasedAuthenticationNotPermitted"],
        "the account accepts no key, and no SAS token that was signed with one; use a workload identity",
    ),
    (
        &["AuthenticationFailed", "AuthorizationFailure", "InvalidAuthenticationInfo"],
        "check store.azure.account, the credentials and their period of validity, and the firewall of the account",
    ),
    (&["ContainerNotFound"], "create the container"),
    (
        &["BlobImmutableDueTo", "is immutable"],
        "the container's immutability policy forbids replacing and deleting blobs; use versioning to protect them",
    ),
    (&["BlobArchived"], "the blob is in the archive tier; rehydrate it first"),
    (&["dns error"], "check store.azure.account, and the host in store.azure.endpoint"),
];

const GCS: Advice = &[
    (
        &["Error performing token request"],
        "set credentials in store.gcs.credentialsSecretName, or a workload identity; a NetworkPolicy must allow the metadata server",
    ),
    (
        &["AuthenticationRequired", "401 Unauthorized"],
        "check that the key of the service account is not deleted or disabled, and the clock of the node",
    ),
    (&["RetentionPolicyNotMet", "retention policy"], RETENTION),
    (
        &["scope(s) are not authorized"],
        "this is the identity of the node; enable Workload Identity Federation for its node pool",
    ),
    (&["AccessDenied"], "give this identity the role roles/storage.objectUser for the bucket"),
    (&["NoSuchBucket"], "create the bucket"),
    (&["dns error"], "check the host in store.gcs.endpoint"),
];

/// For all stores, after their own. `STORE` stands for [`Provider::field`].
const COMMON: Advice = &[
    (
        &["SlowDown", "ServerBusy", "429 Too Many Requests", "(code: 503)", "(code: 429)"],
        "the store throttles requests, and all retries have failed; reduce its load, or raise its limits",
    ),
    (&["UnknownIssuer"], "set the certificate authority of the store in STORE.caSecretName"),
    (
        &["not valid for name", "NotValidForName"],
        "the certificate of the store has another name; check STORE.endpoint",
    ),
    (
        &["certificate expired", "certificate not valid yet"],
        "renew the certificate of the store, or correct the clock of the node",
    ),
    (
        &["InvalidContentType", "corrupt message"],
        "the store does not use TLS on this port; begin STORE.endpoint with http://, or correct its port",
    ),
    (&["Insufficient Storage", "QuotaExceeded", "No space left"], "free space in the store"),
    (
        &["Permission denied"],
        "the files of a volume are for the user and the group that wrote them; give this Pod that group in podTemplate.securityContext",
    ),
    (
        &["tcp connect error"],
        "check the host and the port in STORE.endpoint, and the NetworkPolicies of this Pod",
    ),
    (
        &["invalid list response", "API port"],
        "this is not the API of a store; check the port and the path in STORE.endpoint",
    ),
];

/// Errors that a bucket in the endpoint causes.
const WRONG_PLACE: &[&str] =
    &["NoSuchKey", "NoSuchBucket", "404 Not Found", "dns error", "not valid for name"];

/// Errors that an expired SAS token causes.
const REJECTED: &[&str] = &["403 Forbidden", "(code: 403)"];

/// Ways in which a server with TLS ends a request without it.
const TLS_EXPECTED: &[&str] = &[
    "HTTPS server",
    "HTTPS port",
    "invalid HTTP version",
    "connection closed",
    "Connection reset",
    "400 Bad Request",
];

/// The name of a variable, and of an entry of a Secret.
pub(crate) const SAS_TOKEN: &str = "AZURE_STORAGE_SAS_TOKEN";

/// Entries of a Secret that an error lists.
const ENTRIES_MAX: usize = 5;

/// A longer name of a file is not shown: a key of a service account has over 2000 bytes.
const PATH_BYTES_MAX: usize = 1024;

/// The protocol of a store.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provider {
    /// Also stands for a directory, whose errors are among the common ones.
    #[default]
    S3,
    Azure,
    Gcs,
}

impl Provider {
    /// The field of the custom resources with the settings of this store.
    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::S3 => "store.s3",
            Self::Azure => "store.azure",
            Self::Gcs => "store.gcs",
        }
    }

    fn advice(self) -> Advice {
        match self {
            Self::S3 => S3,
            Self::Azure => AZURE,
            Self::Gcs => GCS,
        }
    }
}

/// The settings of a store that may explain an error.
#[derive(Debug, Default)]
pub(crate) struct Advisor {
    pub(crate) provider: Provider,
    pub(crate) endpoint: String,
    /// Or the container.
    pub(crate) bucket: String,
    /// The end of a SAS token.
    pub(crate) token_expiry: Option<Timestamp>,
}

impl Advisor {
    /// The essence of an error of the library, with advice.
    pub(crate) fn explain(&self, verb: &str, text: &str) -> String {
        let text = without_signatures(text);
        let advice = self.advice(verb, &text).map(|advice| format!("; {advice}"));
        let advice = advice.unwrap_or_default().replace("STORE", self.provider.field());
        // The rest of an error of S3 repeats the request, which may contain a session token.
        let element = |name: &str| Some(text.split_once(name)?.1.split_once('<')?.0);
        let essence = match element("<Code>").zip(element("<Message>")) {
            Some((code, message)) => {
                // Azure appends an ID and a time, with which each attempt would change a status.
                let message = message.split(" RequestId:").next().unwrap_or(message);
                // Google names the identity and the permission there.
                let details = element("<Details>").filter(|_| self.provider == Provider::Gcs);
                format!("{code}: {}", details.unwrap_or(message).trim_end_matches('.'))
            }
            None => text.clone(),
        };
        // A status has a limited length, and the advice must fit.
        format!("{essence:.600}{advice}")
    }

    fn advice(&self, verb: &str, text: &str) -> Option<String> {
        let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
        // The clock of the store decides, so the token is not rejected at the start.
        if let Some(expiry) = self.token_expiry
            && expiry <= Timestamp::now()
            && has(REJECTED)
        {
            return Some(format!("the SAS token expired at {expiry}; renew {SAS_TOKEN}"));
        }
        let (scheme, rest) = self.endpoint.split_once("://").unwrap_or_default();
        // Both forms may be correct, so they are not rejected at the start.
        let is_in_host = rest.starts_with(&format!("{}.", self.bucket));
        let is_in_path = rest.split('/').skip(1).any(|part| part == self.bucket);
        let misplaced = match self.provider {
            Provider::Azure => (is_in_path && has(&["400 Bad Request", "404 Not Found"])).then_some(
                "STORE.endpoint contains the container; remove it there, because STORE.container is added to the URL",
            ),
            _ if (is_in_host || is_in_path) && has(WRONG_PLACE) => Some(
                "STORE.endpoint contains the bucket; remove it there, because STORE.bucket is added to the URL",
            ),
            _ => (verb == "list" && has(&["NoSuchKey"])).then_some(
                "the store took the bucket for an object; STORE.endpoint must have neither a bucket nor a prefix",
            ),
        };
        let known = self.provider.advice().iter().chain(COMMON).find(|(parts, _)| has(parts));
        let needs_tls = scheme == "http" && has(TLS_EXPECTED) && !text.contains("<Code>");
        misplaced
            .or(known.map(|(_, advice)| *advice))
            .or(needs_tls.then_some("if the store uses TLS, begin STORE.endpoint with https://"))
            .map(str::to_owned)
    }
}

/// A SAS token is a part of each URL. The library omits those URLs, but the error page of a proxy
/// may repeat one, also with percent-encoding.
fn without_signatures(text: &str) -> String {
    let is_encoded = |letter: char| letter.is_ascii_alphanumeric() || "%+/=".contains(letter);
    ["sig=", "sig%3D", "sig%3d"].iter().fold(text.to_owned(), |text, name| {
        let mut parts = text.split(name);
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |kept, part| {
            format!("{kept}{name}REDACTED{}", part.trim_start_matches(is_encoded))
        })
    })
}

/// Reads a file that the operator mounts from the Secret that `field` names.
pub(crate) fn read_secret(file: &Path, what: &str, field: &str) -> Result<Vec<u8>> {
    ensure!(
        file.as_os_str().len() <= PATH_BYTES_MAX,
        "expected the name of a file with {what}, found a long text; if that is the content, put it into a file"
    );
    std::fs::read(file).map_err(|error| {
        let problem = format!("cannot read {what} {}: {error}", file.display());
        let (ErrorKind::NotFound, Some(name)) = (error.kind(), file.file_name()) else {
            return anyhow!(problem);
        };
        let names = file.parent().map(entries_of_secret).unwrap_or_default();
        anyhow!("{problem}; the Secret in {field} needs an entry named {name:?}, found {names:?}")
    })
}

/// The names of some files in a directory, for an error.
pub(crate) fn entries_of_secret(directory: &Path) -> Vec<String> {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    // The kubelet keeps hidden directories next to the entries.
    let mut names: Vec<_> = entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| !name.starts_with(".."))
        .take(ENTRIES_MAX)
        .collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advisor(provider: Provider) -> Advisor {
        Advisor { provider, ..Advisor::default() }
    }

    #[test]
    fn a_rejected_sas_token_is_called_expired_only_after_its_end() {
        let error = "403 Forbidden: <Error><Code>AuthenticationFailed</Code><Message>Rejected. RequestId:1 Time:2</Message></Error>";
        let explain = |expiry, error| {
            Advisor { token_expiry: Some(expiry), ..advisor(Provider::Azure) }
                .explain("list", error)
        };
        assert_eq!(
            explain(Timestamp::UNIX_EPOCH, error),
            "AuthenticationFailed: Rejected; the SAS token expired at 1970-01-01T00:00:00Z; renew AZURE_STORAGE_SAS_TOKEN"
        );
        assert!(explain(Timestamp::MAX, error).contains("check store.azure.account"));
        assert!(
            explain(Timestamp::UNIX_EPOCH, "tcp connect error").contains("store.azure.endpoint")
        );
    }

    #[test]
    fn the_signature_of_a_sas_token_is_never_shown() {
        let page = "502: <a href=\"/c?sv=1&amp;sig=a%2Bb/c%3D&amp;sp=r\">?u=%26sig%3Da%252Bb</a>";
        assert_eq!(
            advisor(Provider::Azure).explain("list", page),
            "502: <a href=\"/c?sv=1&amp;sig=REDACTED&amp;sp=r\">?u=%26sig%3DREDACTED</a>"
        );
    }

    #[test]
    fn advice_names_only_the_settings_of_its_store() {
        for provider in [Provider::S3, Provider::Azure, Provider::Gcs] {
            for (parts, _) in provider.advice().iter().chain(COMMON) {
                let text =
                    advisor(provider).explain("read", parts[0]).replace(provider.field(), "");
                assert!(text.contains("; ") && !text.contains("store."), "{text}");
                assert!(!text.contains("STORE"), "{text}");
            }
        }
    }

    #[test]
    fn a_bucket_in_the_endpoint_is_named_only_if_it_explains_the_error() {
        for (endpoint, error, expected) in [
            ("https://b.s3.example", "dns error", "contains the bucket"),
            ("https://s3.example/b", "NoSuchKey", "contains the bucket"),
            ("https://b.example", "AccessDenied", "allow this identity"),
            ("https://s3.example/other", "NoSuchKey", "nor a prefix"),
            ("https://s3.example", "dns error", "check the host"),
            ("http://s3.example", "connection closed", "https://"),
        ] {
            let endpoint = endpoint.to_owned();
            let bucket = "b".to_owned();
            let text = Advisor { endpoint, bucket, ..Advisor::default() }.explain("list", error);
            assert!(text.contains(expected), "{text}");
        }
    }
}
