//! The names in a certificate: distinguished names, and subject alternative names.

use std::net::IpAddr;

use crate::der::{Der, SET, primitive};
use crate::uri;

pub(crate) const EMAIL: u8 = primitive(1);
pub(crate) const DNS: u8 = primitive(2);
pub(crate) const URI: u8 = primitive(6);
pub(crate) const ADDRESS: u8 = primitive(7);

const COMMON_NAME: &[u8] = &[0x55, 4, 3];

const UTF8_STRING: u8 = 12;
const NUMERIC_STRING: u8 = 18;
const PRINTABLE_STRING: u8 = 19;
const T61_STRING: u8 = 20;
const IA5_STRING: u8 = 22;
const BMP_STRING: u8 = 30;

/// The subject alternative names of the four kinds that Go reads.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names {
    /// The content of the extension; empty if there is none.
    pub(crate) der: Vec<u8>,
    pub(crate) dns: Vec<String>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) emails: Vec<String>,
    /// The host and port of each URI, or an empty text.
    pub(crate) uri_hosts: Vec<String>,
}

impl Names {
    pub(crate) fn read(mut value: Der<'_>) -> Option<Names> {
        let mut names = Names { der: value.0.to_vec(), ..Names::default() };
        for (tag, bytes) in value.sequence()?.all(Der::any)? {
            match tag {
                EMAIL => names.emails.push(ascii(bytes)?.to_owned()),
                DNS => names.dns.push(ascii(bytes)?.to_owned()),
                URI => {
                    let host = uri::host(ascii(bytes)?).filter(|host| is_domain(host))?;
                    names.uri_hosts.push(host);
                }
                ADDRESS => names.addresses.push(address(bytes)?),
                _ => {}
            }
        }
        Some(names)
    }

    pub(crate) fn count(&self) -> usize {
        self.dns.len() + self.addresses.len() + self.emails.len() + self.uri_hosts.len()
    }

    /// Whether one of the names is for this IP address or host name.
    pub(crate) fn include(&self, host: &str) -> bool {
        let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Ok(address) = bracketed.unwrap_or(host).parse::<IpAddr>() {
            let mut addresses = self.addresses.iter();
            return addresses.any(|own| own.to_canonical() == address.to_canonical());
        }
        self.dns.iter().any(|name| matches(name, host))
    }
}

/// A wildcard stands for the first label, whatever follows it. Names that are not host names are only
/// compared.
fn matches(name: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    let domain = name.strip_prefix("*.");
    if !is_host_name(relative) || !is_host_name(domain.unwrap_or(name)) {
        return !relative.is_empty() && name.eq_ignore_ascii_case(host);
    }
    match (domain, relative.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => name.eq_ignore_ascii_case(relative),
    }
}

fn is_host_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.split('.')
        .all(|label| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
}

/// Whether a name can be compared with constraints: it is empty, or none of its labels is.
pub(crate) fn is_domain(name: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

pub(crate) fn ascii(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Reads a distinguished name. Returns its encoding and its last common name.
pub(crate) fn distinguished<'a>(fields: &mut Der<'a>) -> Option<(&'a [u8], String)> {
    let whole = fields.whole()?;
    let mut common_name = String::new();
    for set in Der(whole).sequence()?.all(|sets| sets.read(SET))? {
        for mut attribute in set.all(Der::sequence)? {
            let id = attribute.oid()?;
            let (tag, bytes) = attribute.any()?;
            let value = string(tag, bytes)?;
            if id == COMMON_NAME {
                common_name = value;
            }
        }
    }
    Some((whole, common_name))
}

fn string(tag: u8, bytes: &[u8]) -> Option<String> {
    let latin_1 = |is_allowed: fn(&u8) -> bool| {
        let is_valid = bytes.iter().all(is_allowed);
        is_valid.then(|| bytes.iter().copied().map(char::from).collect::<String>())
    };
    match tag {
        UTF8_STRING => String::from_utf8(bytes.to_vec()).ok(),
        NUMERIC_STRING => latin_1(|byte| byte.is_ascii_digit() || *byte == b' '),
        // `*` and `&` are not in the standard, but in many certificates.
        PRINTABLE_STRING => {
            latin_1(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte))
        }
        T61_STRING => latin_1(|_| true),
        IA5_STRING => latin_1(u8::is_ascii),
        BMP_STRING => {
            let (units, []) = bytes.as_chunks::<2>() else {
                return None;
            };
            let units = units.strip_suffix(&[[0, 0]]).unwrap_or(units);
            let characters = units.iter().map(|unit| match u16::from_be_bytes(*unit) {
                0xfdd0..=0xfdef | 0xfffe | 0xffff => None,
                unit => char::from_u32(unit.into()),
            });
            characters.collect()
        }
        _ => None,
    }
}
