//! Validation and formatting of peer and client URLs, exactly like Go's `net/url`: a member's ID is
//! a hash of their text.

use std::collections::BTreeMap;

use crate::Error;

/// Validates URLs and returns them sorted, in their canonical form.
///
/// `http` and `https` require `host:port` and no path; `unix` and `unixs` accept any path.
///
/// # Errors
/// [`Error::BadUrl`] with the URL and the reason; also for an empty list.
pub fn parse_urls<S: AsRef<str>>(urls: &[S]) -> Result<Vec<String>, Error> {
    if urls.is_empty() {
        return Err(Error::BadUrl { url: String::new(), reason: "no valid URLs given" });
    }
    let mut parsed =
        urls.iter().map(|url| parse_url(url.as_ref())).collect::<Result<Vec<String>, Error>>()?;
    parsed.sort();
    Ok(parsed)
}

/// Parses `name=url,name=url,…`, the format of `--initial-cluster`. A name may occur several times,
/// once for each of its URLs. The URLs of each name are returned sorted.
///
/// # Errors
/// [`Error::BadUrl`], as from [`parse_urls`].
pub fn parse_initial_cluster(text: &str) -> Result<BTreeMap<String, Vec<String>>, Error> {
    let mut by_name: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for pair in text.split(',').filter(|pair| !pair.is_empty()) {
        let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
        by_name.entry(name.to_owned()).or_default().push(url);
    }
    by_name.into_iter().map(|(name, urls)| Ok((name, parse_urls(&urls)?))).collect()
}

/// The inverse of [`parse_initial_cluster`]. The pairs are sorted as text, as etcd prints them.
#[must_use]
pub fn format_initial_cluster(by_name: &BTreeMap<String, Vec<String>>) -> String {
    let mut pairs: Vec<String> = by_name
        .iter()
        .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")))
        .collect();
    pairs.sort();
    pairs.join(",")
}

fn parse_url(text: &str) -> Result<String, Error> {
    let text = text.trim();
    let bad = |reason| Error::BadUrl { url: text.to_owned(), reason };
    if text.bytes().any(|byte| byte < 0x20 || byte == 0x7f) {
        return Err(bad("a URL must not contain control characters"));
    }
    let Some((scheme, rest)) = text.split_once(':') else {
        return Err(bad("URL scheme must be http, https, unix, or unixs"));
    };
    let scheme = scheme.to_ascii_lowercase();
    // Go omits an empty fragment when it formats a URL.
    let rest = rest.strip_suffix('#').unwrap_or(rest);
    match scheme.as_str() {
        "http" | "https" => {
            let Some(after) = rest.strip_prefix("//") else {
                return Err(bad("URL address does not have the form \"host:port\""));
            };
            let end = after.find(['/', '?', '#']).unwrap_or(after.len());
            let (authority, tail) = after.split_at(end);
            let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
            check_host_port(host).map_err(bad)?;
            if tail.starts_with('/') {
                return Err(bad("URL must not contain a path"));
            }
        }
        "unix" | "unixs" => {}
        _ => return Err(bad("URL scheme must be http, https, unix, or unixs")),
    }
    Ok(format!("{scheme}:{rest}"))
}

/// Checks `host:port` or `[v6]:port`. Host and port may be empty, but the colon is required.
fn check_host_port(host: &str) -> Result<(), &'static str> {
    const FORM: &str = "URL address does not have the form \"host:port\"";
    let (name, port) = if let Some(inner) = host.strip_prefix('[') {
        let (name, after) = inner.split_once(']').ok_or("missing ']' in host")?;
        (name, after.strip_prefix(':').ok_or(FORM)?)
    } else {
        let (name, port) = host.rsplit_once(':').ok_or(FORM)?;
        if name.contains(':') {
            return Err(FORM);
        }
        (name, port)
    };
    if !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("invalid port");
    }
    if name.bytes().any(|byte| {
        matches!(byte, b' ' | b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}')
    }) {
        return Err("invalid character in host name");
    }
    let escapes = name.match_indices('%').map(|(at, _)| &name.as_bytes()[at..]);
    if !host.starts_with('[') && !escapes.into_iter().all(is_host_escape) {
        return Err("invalid URL escape in host name");
    }
    Ok(())
}

/// Whether Go accepts an escape in a host name: only for non-ASCII bytes and the percent sign.
fn is_host_escape(text: &[u8]) -> bool {
    match text {
        [_, b'2', b'5', ..] => true,
        [_, first, second, ..] => {
            first.is_ascii_hexdigit() && second.is_ascii_hexdigit() && !matches!(first, b'0'..=b'7')
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_urls_are_returned_in_canonical_form() {
        for (text, expected) in [
            ("http://127.0.0.1:2380", "http://127.0.0.1:2380"),
            (" HTTPS://Host:1 ", "https://Host:1"),
            ("http://[::1]:2380", "http://[::1]:2380"),
            ("http://:2380", "http://:2380"),
            ("http://a:", "http://a:"),
            ("http://user@a:1?x=1", "http://user@a:1?x=1"),
            ("http://a:1#", "http://a:1"),
            ("unix://localhost:m0", "unix://localhost:m0"),
            ("unixs:///tmp/x.sock", "unixs:///tmp/x.sock"),
        ] {
            assert_eq!(parse_url(text).expect(text), expected);
        }
    }

    #[test]
    fn urls_that_etcd_rejects_are_rejected() {
        for text in [
            "",
            "127.0.0.1:2380",
            "http://127.0.0.1",
            "http://a:1/",
            "http://a:1/x",
            "ftp://a:1",
            "http://a:b",
            "http://::1:2380",
            "http://[::1",
            "http:a:1",
            "http://a b:1",
            "http://a\n:1",
        ] {
            assert!(parse_url(text).is_err(), "{text:?}");
        }
        assert!(parse_urls::<&str>(&[]).is_err());
    }

    #[test]
    fn initial_clusters_are_parsed_and_formatted() {
        let parsed =
            parse_initial_cluster("b=http://h2:2,a=http://h1:9,,a=http://h1:1").expect("valid");
        assert_eq!(parsed["a"], ["http://h1:1", "http://h1:9"]);
        assert_eq!(parsed["b"], ["http://h2:2"]);
        assert_eq!(format_initial_cluster(&parsed), "a=http://h1:1,a=http://h1:9,b=http://h2:2");
        assert!(parse_initial_cluster("a").is_err());
        assert!(parse_initial_cluster("").expect("no member").is_empty());
    }
}
