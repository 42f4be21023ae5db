//! Name constraints: the names for which an authority may issue certificates.
//!
//! As in Go, they apply to the subject alternative names of all certificates below the authority, and
//! not to the subject. A domain includes its subdomains, also for URIs and email addresses.

use std::net::IpAddr;

use crate::der::{Der, constructed};
use crate::names::{self, ADDRESS, DNS, EMAIL, Names, URI, ascii, is_domain};
use crate::uri::Mailbox;

#[derive(Debug, Clone)]
pub(crate) struct Constraints {
    permitted: Subtrees,
    excluded: Subtrees,
}

/// Domains are in lower case. A domain that starts with a period stands only for its subdomains.
#[derive(Debug, Clone, Default)]
struct Subtrees {
    dns: Vec<String>,
    uri_domains: Vec<String>,
    email_domains: Vec<String>,
    mailboxes: Vec<Mailbox>,
    networks: Vec<Network>,
    has_other_kinds: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Network {
    address: IpAddr,
    /// The bits of the mask that are zero.
    host_bits: u32,
}

/// A name in the form in which it is compared.
enum Name {
    Dns(String),
    Uri(String),
    Email(Mailbox),
    Address(IpAddr),
}

impl Constraints {
    pub(crate) fn read(mut value: Der<'_>) -> Option<Constraints> {
        let mut fields = value.sequence()?;
        let permitted = fields.optional(constructed(0))?.unwrap_or(Der(&[]));
        let excluded = fields.optional(constructed(1))?.unwrap_or(Der(&[]));
        if !value.is_empty() || !fields.is_empty() || permitted.is_empty() && excluded.is_empty() {
            return None;
        }
        Some(Constraints {
            permitted: Subtrees::read(permitted)?,
            excluded: Subtrees::read(excluded)?,
        })
    }

    pub(crate) fn are_understood(&self) -> bool {
        !self.permitted.has_other_kinds && !self.excluded.has_other_kinds
    }

    /// The most comparisons that one name needs.
    pub(crate) fn count(&self) -> usize {
        self.permitted.count() + self.excluded.count()
    }

    /// The error names the first name that is not allowed.
    pub(crate) fn check(&self, names: &Names) -> Result<(), String> {
        let dns = names.dns.iter().map(|text| {
            let name = is_domain(text).then(|| Name::Dns(text.to_ascii_lowercase()));
            ("DNS name", text.clone(), name)
        });
        let uris = names.uri_hosts.iter().map(|host| {
            let name = uri_domain(host).map(Name::Uri);
            ("URI with the host", host.clone(), name)
        });
        let emails = names.emails.iter().map(|text| {
            let name = Mailbox::parse(text).map(Name::Email);
            ("email address", text.clone(), name)
        });
        let addresses = names.addresses.iter().map(|address| {
            let name = Some(Name::Address(*address));
            ("IP address", address.to_string(), name)
        });
        for (kind, text, name) in addresses.chain(dns).chain(uris).chain(emails) {
            let problem = match &name {
                None => "cannot be matched against constraints",
                Some(name)
                    if self.permitted.has_kind_of(name) && !self.permitted.has(name, is_within) =>
                {
                    "is not permitted by any constraint"
                }
                Some(name) if self.excluded.has(name, overlaps) => "is excluded by a constraint",
                Some(_) => continue,
            };
            return Err(format!("{kind} {text:?} {problem}"));
        }
        Ok(())
    }
}

impl Subtrees {
    fn read(list: Der<'_>) -> Option<Subtrees> {
        let domain = |text: &str| {
            let is_valid = text != "." && is_domain(text.strip_prefix('.').unwrap_or(text));
            is_valid.then(|| text.to_ascii_lowercase())
        };
        let mut subtrees = Subtrees::default();
        let mut networks = Vec::new();
        for (tag, bytes) in list.all(|list| list.sequence()?.any())? {
            match tag {
                DNS => subtrees.dns.push(domain(ascii(bytes)?)?),
                URI => {
                    let text = ascii(bytes).filter(|text| text.parse::<IpAddr>().is_err())?;
                    subtrees.uri_domains.push(domain(text)?);
                }
                EMAIL if bytes.contains(&b'@') => {
                    subtrees.mailboxes.push(Mailbox::parse(ascii(bytes)?)?);
                }
                EMAIL => subtrees.email_domains.push(domain(ascii(bytes)?)?),
                ADDRESS => networks.push(Network::read(bytes)?),
                _ => subtrees.has_other_kinds = true,
            }
        }
        networks.sort_by_key(|network| (network.address, u32::MAX - network.host_bits));
        networks.dedup_by(|next, kept| kept.includes(*next));
        subtrees.networks = networks;
        Some(subtrees)
    }

    fn count(&self) -> usize {
        let domains = self.dns.len() + self.uri_domains.len() + self.email_domains.len();
        domains + self.mailboxes.len() + self.networks.len()
    }

    fn has_kind_of(&self, name: &Name) -> bool {
        match name {
            Name::Dns(_) => !self.dns.is_empty(),
            Name::Uri(_) => !self.uri_domains.is_empty(),
            Name::Email(_) => !self.email_domains.is_empty() || !self.mailboxes.is_empty(),
            Name::Address(_) => !self.networks.is_empty(),
        }
    }

    fn has(&self, name: &Name, matches: fn(&str, &str) -> bool) -> bool {
        let any =
            |domains: &[String], name: &str| domains.iter().any(|domain| matches(name, domain));
        match name {
            Name::Dns(name) => any(&self.dns, name),
            Name::Uri(host) => any(&self.uri_domains, host),
            Name::Email(mailbox) => {
                self.mailboxes.contains(mailbox) || any(&self.email_domains, &mailbox.domain)
            }
            Name::Address(address) => {
                // Go looks only at the nearest network. This matters if the address of a network has
                // bits outside of its mask.
                let networks = self.networks.iter();
                let mut family =
                    networks.filter(|network| network.address.is_ipv4() == address.is_ipv4());
                let below = family.clone().rfind(|network| network.address <= *address);
                let nearest = below.or_else(|| family.next());
                nearest.is_some_and(|network| network.contains(*address))
            }
        }
    }
}

impl Network {
    fn read(bytes: &[u8]) -> Option<Network> {
        let (address, mask) = bytes.split_at(bytes.len() / 2);
        let address = names::address(address).filter(|_| address.len() == mask.len())?;
        let hosts = mask.iter();
        let hosts = hosts.fold(0, |sum, byte| (sum << 8) | u128::from(!byte));
        let host_bits = hosts.trailing_ones();
        (host_bits == hosts.count_ones()).then_some(Network { address, host_bits })
    }

    /// An IPv4 address that is written as IPv6 is in no other IPv6 network.
    fn contains(self, address: IpAddr) -> bool {
        let difference = match (self.address.to_canonical(), address.to_canonical()) {
            (IpAddr::V4(a), IpAddr::V4(b)) => u128::from(a.to_bits() ^ b.to_bits()),
            (IpAddr::V6(a), IpAddr::V6(b)) => a.to_bits() ^ b.to_bits(),
            _ => return false,
        };
        u128::BITS - difference.leading_zeros() <= self.host_bits
    }

    fn includes(self, other: Network) -> bool {
        let hosts = u128::MAX.unbounded_shr(u128::BITS - other.host_bits);
        let last = match other.address {
            IpAddr::V4(address) => IpAddr::V4((address.to_bits() | hosts as u32).into()),
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() | hosts).into()),
        };
        self.address.is_ipv4() == other.address.is_ipv4()
            && self.contains(other.address)
            && self.contains(last)
    }
}

/// The domain in the host of a URI; `None` if there is no host, or it is an IP address.
fn uri_domain(host: &str) -> Option<String> {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let is_name = !name.contains(':') && !host.contains(['[', ']']) && is_domain(name);
    (is_name && !host.is_empty() && name.parse::<IpAddr>().is_err())
        .then(|| name.to_ascii_lowercase())
}

fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|labels| {
        labels.is_empty() || labels.ends_with('.') || domain.is_empty() || domain.starts_with('.')
    })
}

/// Whether a name is within a domain, or is a wildcard that can stand for it.
fn overlaps(name: &str, domain: &str) -> bool {
    let is_sibling = match (name.split_once('.'), domain.split_once('.')) {
        (Some((label, parent)), Some((_, other))) => label.starts_with('*') && parent == other,
        _ => false,
    };
    is_sibling || is_within(name, domain)
}
