//! Explanations for the errors of a store: the cause, and the setting to change.
//!
//! The settings have the names of the custom resources, which most users read.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Result, anyhow};

/// Parts of errors, and what the user can do. The first match counts.
const ADVICE: &[(&[&str], &str)] = &[
    (&["RequestTimeTooSkewed"], "synchronize the clocks of the node and the store"),
    (&["SignatureDoesNotMatch"], "check AWS_SECRET_ACCESS_KEY"),
    (&["UserNotFound", "InvalidAccessKeyId"], "check AWS_ACCESS_KEY_ID"),
    (&["ExpiredToken", "InvalidToken"], "renew or remove AWS_SESSION_TOKEN"),
    (
        &["RetentionPolicyNotMet", "retention policy"],
        "the bucket's retention policy forbids replacing and deleting objects; use versioning to protect them",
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
    (&["UnknownIssuer"], "set the certificate authority of the store in store.s3.caSecretName"),
    (
        &["not valid for name", "NotValidForName"],
        "the certificate of the store has another name; check store.s3.endpoint and store.s3.pathStyle",
    ),
    (
        &["certificate expired", "certificate not valid yet"],
        "renew the certificate of the store, or correct the clock of the node",
    ),
    (
        &["InvalidContentType", "corrupt message"],
        "the store does not use TLS on this port; begin store.s3.endpoint with http://, or correct its port",
    ),
    (
        &["169.254.169.254"],
        "set credentials in store.s3.credentialsSecretName, or a workload identity",
    ),
    (&["Insufficient Storage", "QuotaExceeded", "No space left"], "free space in the store"),
    (
        &["Permission denied"],
        "the files of a volume are for the user and the group that wrote them; give this Pod that group in podTemplate.securityContext",
    ),
    (
        &["dns error"],
        "check the host in store.s3.endpoint; without DNS names for buckets, set store.s3.pathStyle",
    ),
    (
        &["tcp connect error"],
        "check the host and the port in store.s3.endpoint, and the NetworkPolicies of this Pod",
    ),
    (
        &["invalid list response", "API port"],
        "this is not the API of a store; check the port and the path in store.s3.endpoint",
    ),
];

/// Errors that a bucket in the endpoint causes.
const WRONG_PLACE: &[&str] =
    &["NoSuchKey", "NoSuchBucket", "404 Not Found", "dns error", "not valid for name"];

/// Ways in which a server with TLS ends a request without it.
const TLS_EXPECTED: &[&str] = &[
    "HTTPS server",
    "HTTPS port",
    "invalid HTTP version",
    "connection closed",
    "Connection reset",
    "400 Bad Request",
];

/// Entries of a Secret that an error lists.
const ENTRIES_MAX: usize = 5;

/// The settings of a store that may explain an error.
#[derive(Debug, Default)]
pub(crate) struct Advisor {
    pub(crate) endpoint: String,
    pub(crate) bucket: String,
}

impl Advisor {
    /// The essence of an error of the library, with advice.
    pub(crate) fn explain(&self, verb: &str, text: &str) -> String {
        let advice = self.advice(verb, text).map(|advice| format!("; {advice}"));
        let advice = advice.unwrap_or_default();
        // The rest of an error of S3 repeats the request, which may contain a session token.
        let element = |name: &str| Some(text.split_once(name)?.1.split_once('<')?.0);
        match element("<Code>").zip(element("<Message>")) {
            Some((code, message)) => format!("{code}: {}{advice}", message.trim_end_matches('.')),
            // A status has a limited length, and the advice must fit.
            None => format!("{text:.600}{advice}"),
        }
    }

    fn advice(&self, verb: &str, text: &str) -> Option<&'static str> {
        let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
        let (scheme, rest) = self.endpoint.split_once("://").unwrap_or_default();
        // Both forms may be correct, so they are not rejected at the start.
        let has_bucket = rest.starts_with(&format!("{}.", self.bucket))
            || rest.split('/').skip(1).any(|part| part == self.bucket);
        if has_bucket && has(WRONG_PLACE) {
            return Some(
                "store.s3.endpoint contains the bucket; remove it there, because store.s3.bucket is added to the URL",
            );
        }
        if verb == "list" && has(&["NoSuchKey"]) {
            return Some(
                "the store took the bucket for an object; store.s3.endpoint must have neither a bucket nor a prefix",
            );
        }
        let known = ADVICE.iter().find(|(parts, _)| has(parts));
        let needs_tls = scheme == "http" && has(TLS_EXPECTED) && !text.contains("<Code>");
        known
            .map(|(_, advice)| *advice)
            .or(needs_tls.then_some("if the store uses TLS, begin store.s3.endpoint with https://"))
    }
}

/// Reads a file that the operator mounts from the Secret that `field` names.
pub(crate) fn read_secret(file: &Path, what: &str, field: &str) -> Result<Vec<u8>> {
    std::fs::read(file).map_err(|error| {
        let problem = format!("cannot read {what} {}: {error}", file.display());
        let (ErrorKind::NotFound, Some(name)) = (error.kind(), file.file_name()) else {
            return anyhow!(problem);
        };
        let entries = file.parent().and_then(|parent| parent.read_dir().ok());
        let names = entries.into_iter().flatten().flatten();
        // The kubelet keeps hidden directories next to the entries.
        let mut names: Vec<_> = names
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .filter(|name| !name.starts_with(".."))
            .take(ENTRIES_MAX)
            .collect();
        names.sort();
        anyhow!("{problem}; the Secret in {field} needs an entry named {name:?}, found {names:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let text = Advisor { endpoint, bucket }.explain("list", error);
            assert!(text.contains(expected), "{text}");
        }
    }
}
