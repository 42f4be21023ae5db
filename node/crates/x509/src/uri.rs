//! The hosts of URIs and of email addresses, which name constraints apply to.

use std::net::Ipv6Addr;

use crate::names::is_domain;

/// The host of a URI with its port; empty if it has none. `None` if Go's `url.Parse` fails.
pub(crate) fn host(uri: &str) -> Option<String> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.bytes().any(|byte| byte.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let (scheme, rest) = match uri.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (Some(scheme), rest),
        _ => (None, uri),
    };
    let rest = rest.split_once('?').map_or(rest, |(rest, _)| rest);
    let first_segment = rest.split_once('/').map_or(rest, |(first, _)| first);
    match scheme {
        // As in `urn:uuid:…`.
        Some(_) if !rest.starts_with('/') => return Some(String::new()),
        None if first_segment.contains(':') => return None,
        _ => {}
    }
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
        None => ("", rest),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_valid = has_valid_escapes(path)
        && has_valid_escapes(user)
        && consists_of(user, b"-._:~!$&'()*+,;=%@")
        && is_host(host, scheme.unwrap_or_default());
    is_valid.then(|| host.replace("%25", "%"))
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && consists_of(text, b"+-.")
}

fn is_host(host: &str, scheme: &str) -> bool {
    let is_number = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let is_plain = |text: &str| consists_of(&text.replace("%25", ""), b"-_.~!$&'()*+,;=:]<>\"");
    if let Some(bracketed) = host.strip_prefix('[') {
        return bracketed.rsplit_once(']').is_some_and(|(address, port)| {
            let address = match address.split_once("%25") {
                Some((address, zone)) if !zone.is_empty() && is_plain(zone) => address,
                _ => address,
            };
            address.parse::<Ipv6Addr>().is_ok()
                && (port.is_empty() || port.strip_prefix(':').is_some_and(is_number))
        });
    }
    // Other schemes may have a list of hosts with ports.
    let parts = match scheme.to_ascii_lowercase().as_str() {
        "http" | "https" => host.split_once(':'),
        _ => host.rsplit_once(':'),
    };
    is_plain(host) && parts.is_none_or(|(_, port)| is_number(port))
}

fn has_valid_escapes(text: &str) -> bool {
    text.split('%').skip(1).all(|rest| {
        let digits = rest.as_bytes().first_chunk::<2>();
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    })
}

/// Whether a text has only letters, digits and these signs.
fn consists_of(text: &str, signs: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || signs.contains(&byte))
}

/// An email address by RFC 2821.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mailbox {
    /// Without quotes and backslashes.
    local: Vec<u8>,
    /// In lower case.
    pub(crate) domain: String,
}

impl Mailbox {
    pub(crate) fn parse(text: &str) -> Option<Mailbox> {
        let is_quoted = text.starts_with('"');
        let may_be_quoted = |byte: &u8| !b"\0\n\r".contains(byte);
        let mut bytes = text.bytes().skip(usize::from(is_quoted));
        let mut local = Vec::new();
        loop {
            local.push(match (is_quoted, bytes.next()?) {
                (true, b'"') if bytes.next()? == b'@' => break,
                (true, b'"' | b'\t') => return None,
                (true, b'\\') => bytes.next().filter(may_be_quoted)?,
                (true, byte) => Some(byte).filter(may_be_quoted)?,
                (false, b'@') => break,
                (false, b'\\') => bytes.next()?,
                (false, byte) if byte.is_ascii_alphanumeric() => byte,
                (false, byte) => b"!#$%&'*+-/=?^_`{|}~.".contains(&byte).then_some(byte)?,
            });
        }
        if !is_quoted && local.split(|byte| *byte == b'.').any(<[u8]>::is_empty) {
            return None;
        }
        let domain: String = bytes.map(|byte| char::from(byte.to_ascii_lowercase())).collect();
        is_domain(&domain).then_some(Mailbox { local, domain })
    }
}
