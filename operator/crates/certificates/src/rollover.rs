//! Replaces certificates and authorities while they are in use.
//!
//! A renewed certificate of the same authority replaces the old one at once. A new authority takes
//! three steps, because the parties read a changed Secret at different times:
//!
//! ```text
//!     trusted    certificates of
//!     old        old
//! 1   old, new   old               until every Pod has the new files
//! 2   old, new   new               until the last certificate of the old one has expired
//! 3   new        new
//! ```
//!
//! Running clients never read the new authority. The members therefore take step 2 only with a
//! certificate that these clients accept too, as one with a cross certificate. Otherwise they keep
//! theirs until shortly before it expires, or until a user confirms that the clients were restarted.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::check::{check_authorities, leads_to, parse, roots};
use crate::parsed::{Parsed, certificates, same, to_pem};
use crate::{Error, KeyPair, Period, Subject, check, first_certificate, issue, usable_until_s};

/// Time in which every Pod gets a changed Secret. The kubelet updates the files of a Pod within two
/// minutes, and members read them for their next connection. Short lifetimes, as in tests, leave less
/// time.
const SPREAD_MAX_S: u64 = 600;

/// A certificate that members keep for old clients is replaced when a sixth of its lifetime is left,
/// within these limits: more than the time between two reconciles, and enough to repair an operator.
const MARGIN_MIN_S: u64 = 20;
const MARGIN_MAX_S: u64 = 7 * 24 * 3600;

/// The content of a Secret with a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// The trusted authorities, `ca.crt`.
    pub authorities: String,
    pub pair: KeyPair,
    /// When the last authority was added; 0 if there has been no other.
    pub extended_s: u64,
    /// When authorities that the source no longer has are removed; 0: one lifetime after step 1.
    pub trusted_until_s: u64,
    /// Replaced authorities that running clients may have, and with which they accept `pair`.
    pub former_authorities: String,
}

/// Where a certificate comes from.
#[derive(Clone, Copy, Debug)]
pub enum Leaf<'a> {
    /// From a user or from cert-manager.
    Given(&'a KeyPair),
    /// Issued here.
    Issued { authority: &'a KeyPair, subject: &'a Subject },
}

/// The desired content of a Secret.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The authorities of members and clients.
    pub authorities: &'a str,
    /// Some of them could not be read, so none may be removed.
    pub is_partial: bool,
    pub leaf: Leaf<'a>,
    /// The lifetime of certificates.
    pub lifetime_s: u64,
    /// The names without which members do not work.
    pub required_names: &'a [String],
    /// The certificates that are in the Secrets of clients now.
    pub client_certificates: &'a [&'a str],
    /// A user has confirmed that no client started before this time; 0 if not.
    pub clients_restarted_s: u64,
}

/// The next content of the members' Secret, which may be the current one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Next {
    pub content: Content,
    pub rollover: Option<Rollover>,
}

/// What a change of the authority means for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rollover {
    /// Clients that start from this time on have the new authority, and a certificate of it.
    pub complete_s: u64,
    /// From this time on, the other clients do not accept the members' certificate.
    pub restart_by_s: Option<u64>,
    /// Whether the members keep a certificate of the old authority until then.
    pub keeps_certificate: bool,
    /// Until when members accept certificates of the old authority.
    pub trusted_until_s: Option<u64>,
}

/// The next content of the members' Secret.
///
/// # Errors
/// The source is invalid. Then the current content stays.
pub fn next_content(
    current: Option<&Content>,
    source: &Source<'_>,
    now_s: u64,
) -> Result<Next, Error> {
    let wanted = distinct(certificates(source.authorities)?);
    let wanted_pem = to_pem(&wanted);
    check_authorities(&wanted_pem)?;
    let new_pair = || source.pair(&wanted_pem, source.required_names, now_s);
    let Some(current) = current else {
        let content = Content {
            pair: new_pair()?,
            authorities: wanted_pem,
            extended_s: 0,
            trusted_until_s: 0,
            former_authorities: String::new(),
        };
        let rollover = None;
        return Ok(Next { content, rollover });
    };
    let mut next = current.clone();
    let mut old = extend(&mut next, &wanted, source, now_s);
    let complete_s = source.spread_until_s(&next) + source.spread_s();
    let has_old_clients =
        next.extended_s > 0 && !(complete_s..=now_s).contains(&source.clients_restarted_s);
    let former = certificates(&next.former_authorities).unwrap_or_default();
    let former = distinct([former, old.clone()].concat());

    let mut kept_until_s = None;
    if check(&next.pair, &next.authorities, source.required_names, now_s).is_err() {
        next.pair = new_pair()?;
    } else if !source.has(&next.pair, now_s)? {
        let pair = new_pair()?;
        let accepted = roots(&next.pair.certificate, former.iter().chain(&wanted), now_s);
        if has_old_clients && roots(&pair.certificate, &accepted, now_s) != accepted {
            let until_s = last_moment_s(&next)?.max(source.spread_until_s(&next));
            kept_until_s = (now_s < until_s).then_some(until_s);
        }
        if kept_until_s.is_none() && now_s >= source.spread_until_s(&next) {
            next.pair = pair;
        }
    }

    if !old.is_empty() {
        let soon_s = now_s + source.spread_s();
        if !has_old_clients && source.trusted_until_s(&next) > soon_s {
            next.trusted_until_s = soon_s;
        }
        // Members get their new certificate at different times.
        if next.pair != current.pair && source.trusted_until_s(&next) < soon_s {
            next.trusted_until_s = soon_s;
        }
        if !source.is_partial && now_s >= source.trusted_until_s(&next) {
            let in_use = source.client_certificates.iter().copied();
            let in_use = in_use.chain([next.pair.certificate.as_str()]);
            let in_use = in_use.filter(|chain| !leads_to(chain, &wanted_pem, now_s));
            let needed: Vec<_> = in_use.flat_map(|chain| roots(chain, &old, now_s)).collect();
            if old.iter().any(|authority| !needed.contains(authority)) {
                old.retain(|authority| needed.contains(authority));
                next.authorities = to_pem(wanted.iter().chain(&old));
            }
        }
    }

    let former = former.iter();
    let former = former.filter(|authority| has_old_clients && !wanted.contains(authority));
    next.former_authorities = to_pem(&roots(&next.pair.certificate, former, now_s));
    let restart_by_s = kept_until_s.or_else(|| former_until_s(&next, now_s));
    let trusted_until_s = (!old.is_empty()).then(|| {
        let replaced_s = kept_until_s.map_or(0, |until_s| until_s + source.spread_s());
        source.trusted_until_s(&next).max(replaced_s)
    });
    let trusted_until_s = trusted_until_s.filter(|until_s| !source.is_partial || *until_s > now_s);
    let rollover = restart_by_s.or(trusted_until_s).map(|_| Rollover {
        complete_s,
        restart_by_s,
        keeps_certificate: kept_until_s.is_some(),
        trusted_until_s,
    });
    let content = next;
    Ok(Next { content, rollover })
}

/// The next content of a client's Secret. It trusts the same authorities as `server`, the next content
/// of the members' Secret, and uses a new one when all members trust it.
///
/// # Errors
/// The source is invalid.
pub fn next_client_content(
    current: Option<&KeyPair>,
    server: &Content,
    source: &Source<'_>,
    now_s: u64,
) -> Result<Content, Error> {
    let usable = current.filter(|pair| check(pair, &server.authorities, &[], now_s).is_ok());
    let pair = match usable {
        Some(pair) if now_s < source.spread_until_s(server) || source.has(pair, now_s)? => {
            pair.clone()
        }
        _ => source.pair(&server.authorities, &[], now_s)?,
    };
    Ok(server.for_client(pair))
}

impl Content {
    /// The content of a client's Secret with this certificate and the same authorities.
    pub fn for_client(&self, pair: KeyPair) -> Content {
        Content {
            authorities: self.authorities.clone(),
            pair,
            extended_s: self.extended_s,
            trusted_until_s: 0,
            former_authorities: String::new(),
        }
    }
}

/// Step 1: adds the wanted authorities. Returns the others that are trusted.
fn extend(
    content: &mut Content,
    wanted: &[Vec<u8>],
    source: &Source<'_>,
    now_s: u64,
) -> Vec<Vec<u8>> {
    let mut trusted = certificates(&content.authorities).unwrap_or_default();
    let is_damaged = check_authorities(&content.authorities).is_err();
    if is_damaged {
        trusted.retain(|authority| check_authorities(&to_pem([authority])).is_ok());
    }
    let is_extended = wanted.iter().any(|authority| !trusted.contains(authority));
    trusted.retain(|authority| !wanted.contains(authority));
    if is_extended || is_damaged {
        content.authorities = to_pem(wanted.iter().chain(&trusted));
    }
    // A time in the future would delay every renewal.
    if is_extended || content.extended_s > now_s + source.spread_s() {
        content.extended_s = now_s;
        let in_use = source.client_certificates.iter();
        let in_use =
            in_use.flat_map(|chain| Parsed::first(chain).map(|certificate| certificate.until_s()));
        let issued_s = source.spread_until_s(content).saturating_add(source.lifetime_s);
        content.trusted_until_s = in_use.fold(issued_s.max(content.trusted_until_s), u64::max);
    }
    trusted
}

/// When members must give up the certificate that they keep for old clients.
fn last_moment_s(content: &Content) -> Result<u64, Error> {
    let chain = &content.pair.certificate;
    let until_s = usable_until_s(chain, &content.authorities)?;
    let lifetime_s = until_s.saturating_sub(Parsed::first(chain)?.since_s());
    Ok(until_s.saturating_sub((lifetime_s / 6).clamp(MARGIN_MIN_S, MARGIN_MAX_S)))
}

/// When the first of the former authorities expires, or an intermediate certificate that leads to them.
fn former_until_s(content: &Content, now_s: u64) -> Option<u64> {
    let former = parse(&content.former_authorities);
    let until_s = former.iter().map(Parsed::until_s).min()?;
    let chain = parse(&content.pair.certificate);
    let intermediates = chain.iter().skip(1).filter(|certificate| certificate.is_valid(now_s));
    Some(intermediates.map(Parsed::until_s).fold(until_s, u64::min))
}

/// Each given certificate comes with its authority.
fn distinct(mut authorities: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut seen = BTreeSet::new();
    authorities.retain(|authority| seen.insert(authority.clone()));
    authorities
}

impl Source<'_> {
    /// A certificate from this source that members with these authorities accept.
    fn pair(&self, authorities: &str, names: &[String], now_s: u64) -> Result<KeyPair, Error> {
        let lifetime_s = self.lifetime_s;
        let pair = match self.leaf {
            Leaf::Given(pair) => pair.clone(),
            Leaf::Issued { authority, subject } => {
                issue(authority, subject, Period { now_s, lifetime_s })?
            }
        };
        check(&pair, authorities, names, now_s)?;
        Ok(pair)
    }

    /// Whether a certificate in use need not be replaced.
    fn has(&self, pair: &KeyPair, now_s: u64) -> Result<bool, Error> {
        let (authority, subject) = match self.leaf {
            Leaf::Given(given) => {
                return Ok(same(&pair.certificate, &given.certificate) && pair.key == given.key);
            }
            Leaf::Issued { authority, subject } => (authority, subject),
        };
        let used = Parsed::first(&pair.certificate)?;
        // An IPv6 address has several spellings.
        let canonical = |name: &String| match name.parse::<IpAddr>() {
            Ok(address) => address.to_string(),
            Err(_) => name.clone(),
        };
        let authority = first_certificate(&authority.certificate)?;
        Ok(leads_to(&pair.certificate, &authority, now_s)
            && !used.is_due(now_s)
            && used.common_name() == subject.common_name
            && used.names() == subject.names.iter().map(canonical).collect())
    }

    fn spread_s(&self) -> u64 {
        SPREAD_MAX_S.min(self.lifetime_s / 10)
    }

    /// When every Pod has the authorities of a Secret.
    fn spread_until_s(&self, content: &Content) -> u64 {
        match content.extended_s {
            0 => 0,
            extended_s => extended_s.saturating_add(self.spread_s()),
        }
    }

    fn trusted_until_s(&self, content: &Content) -> u64 {
        match (content.trusted_until_s, self.spread_until_s(content)) {
            (0, 0) => 0,
            (0, spread_until_s) => spread_until_s.saturating_add(self.lifetime_s),
            (until_s, _) => until_s,
        }
    }
}

#[cfg(test)]
mod tests;
