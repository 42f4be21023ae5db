//! The forms of `--store`, and the checks of URLs.
//!
//! The library panics at its first request if a URL or a header is invalid, so each part of them
//! is checked before.

use anyhow::{Result, bail, ensure};

const FORMS: &str = "expected s3://BUCKET, az://ACCOUNT/CONTAINER, gs://BUCKET or a directory";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Location<'a> {
    S3 { bucket: &'a str },
    Azure { account: &'a str, container: &'a str },
    Gcs { bucket: &'a str },
    Directory(&'a str),
}

impl<'a> Location<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self> {
        ensure!(!text.contains("AccountKey="), "{FORMS}, not a connection string");
        let Some((scheme, rest)) = text.split_once("://") else {
            return Ok(Self::Directory(text));
        };
        let names: Vec<&str> = rest.trim_end_matches('/').split('/').collect();
        let are_valid = names.iter().all(|name| is_name(name));
        Ok(match (scheme, &names[..]) {
            // Ceph has buckets named TENANT:BUCKET.
            ("s3", &[bucket]) if bucket.split(':').all(is_name) => Self::S3 { bucket },
            ("az", &[account, container]) if are_valid => Self::Azure { account, container },
            ("gs", &[bucket]) if are_valid => Self::Gcs { bucket },
            ("s3" | "gs", [_, _, ..]) | ("az", [_, _, _, ..]) => bail!(
                "{FORMS}, without a path after the bucket or the container; a path belongs in --directory or QUORATE_BACKUP_DIRECTORY"
            ),
            _ => bail!("{FORMS}, with names of letters, digits, dots, hyphens and underscores"),
        })
    }
}

/// Whether a text can be a part of a host name or of a path as it is.
pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
}

/// A URL for a message: its query may be a SAS token, and it may be a connection string with a key.
pub(super) fn without_query(url: &str) -> &str {
    url.split_once(['?', '=']).map_or(url, |(rest, _)| rest)
}

/// Checks a URL to which paths are appended. `setting` is where the user has written it.
pub(super) fn check_url(url: &str, setting: &str) -> Result<()> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-:/[]".contains(letter);
    let is_http = |url: reqwest::Url| matches!(url.scheme(), "http" | "https");
    let has_host = url.split_once("://").is_some_and(|(_, rest)| !rest.starts_with('/'));
    ensure!(
        has_host && url.chars().all(is_plain) && reqwest::Url::parse(url).is_ok_and(is_http),
        "expected an HTTP URL without a query, a user or a token in {setting}, found one that begins with {:?}",
        // A user and a password precede the host.
        if url.contains('@') {
            url.split(':').next().unwrap_or_default()
        } else {
            without_query(url)
        }
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_a_bucket_a_container_or_a_directory() {
        let parse = |text| Location::parse(text).ok();
        assert_eq!(parse("s3://a.b"), Some(Location::S3 { bucket: "a.b" }));
        assert_eq!(parse("az://a/c/"), Some(Location::Azure { account: "a", container: "c" }));
        assert_eq!(parse("gs://a_b"), Some(Location::Gcs { bucket: "a_b" }));
        assert_eq!(parse("/var/backups"), Some(Location::Directory("/var/backups")));
        for wrong in ["az://c", "az://a/c/d", "az://a b/c", "az://a/c?sig=1", "gs://", "gcs://b"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_wrong_url_is_rejected_without_its_token() {
        check_url("http://[::1]:10000/account", "it").unwrap();
        for wrong in ["https://a/c?sig=secret", "https://a b", "https://a/b c", "ftp://a", "http:a"]
        {
            let error = check_url(wrong, "it").unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
