//! Replaces certificates and authorities while they are in use.
//!
//! A renewed certificate of the same authority replaces the old one at once. A new authority takes
//! three steps, because the parties read a changed Secret at different times:
//!
//! ```text
//!              trusted      certificate of
//!              old          old
//! 1            old, new     old              until everybody trusts the new authority
//! 2            old, new     new              until the last certificate of the old one has expired
//! 3            new          new
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::parsed::{Parsed, certificates, same, to_pem};
use crate::{Error, KeyPair, Period, Subject, issue};

/// Time in which every member and client reads a changed Secret. The kubelet updates the files of a
/// Pod within two minutes, and members read them for their next connection. Short lifetimes, as in
/// tests, leave less time.
const SPREAD_MAX_S: u64 = 600;

/// The content of a Secret with a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// The trusted authorities, `ca.crt`.
    pub authorities: String,
    pub pair: KeyPair,
    /// When the last authority was added; 0 if there has been no other.
    pub extended_s: u64,
}

/// Where a certificate comes from.
#[derive(Clone, Copy, Debug)]
pub enum Leaf<'a> {
    /// From a user or from cert-manager.
    Given(&'a KeyPair),
    /// Issued here.
    Issued {
        authority: &'a KeyPair,
        subject: &'a Subject,
    },
}

/// The desired content of a Secret.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The authorities of members and clients.
    pub authorities: &'a str,
    pub leaf: Leaf<'a>,
    /// The lifetime of certificates.
    pub lifetime_s: u64,
}

impl Source<'_> {
    fn pair(&self, now_s: u64) -> Result<KeyPair, Error> {
        let lifetime_s = self.lifetime_s;
        match self.leaf {
            Leaf::Given(pair) => Ok(pair.clone()),
            Leaf::Issued { authority, subject } => {
                issue(authority, subject, Period { now_s, lifetime_s })
            }
        }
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
        Ok(used.is_issued_by(&Parsed::first(&authority.certificate)?)
            && !used.is_due(now_s)
            && used.common_name() == subject.common_name
            && used.names() == subject.names.iter().map(canonical).collect())
    }

    fn spread_s(&self) -> u64 {
        SPREAD_MAX_S.min(self.lifetime_s / 10)
    }
}

/// The next content of a Secret, or `None` if it need not change now.
///
/// # Errors
/// The source is invalid. Then the current content stays.
pub fn next_content(
    current: Option<&Content>,
    source: &Source<'_>,
    now_s: u64,
) -> Result<Option<Content>, Error> {
    let mut wanted = certificates(source.authorities)?;
    // Each given certificate comes with its authority.
    let mut seen = BTreeSet::new();
    wanted.retain(|one| seen.insert(one.clone()));
    if wanted.is_empty() {
        return Err(Error::NoCertificate);
    }
    // Nobody can use an expired certificate, so there is nothing to preserve.
    let usable = current.filter(|current| {
        Parsed::first(&current.pair.certificate).is_ok_and(|one| one.until_s() > now_s)
    });
    let Some(current) = usable else {
        return Ok(Some(Content {
            authorities: to_pem(&wanted),
            pair: source.pair(now_s)?,
            extended_s: 0,
        }));
    };
    let trusted = certificates(&current.authorities).unwrap_or_default();
    if wanted.iter().any(|one| !trusted.contains(one)) {
        let old = trusted.iter().filter(|one| !wanted.contains(one));
        return Ok(Some(Content {
            authorities: to_pem(wanted.iter().chain(old)),
            extended_s: now_s,
            ..current.clone()
        }));
    }
    let everybody_trusts_it_s = match current.extended_s {
        0 => 0,
        extended_s => extended_s + source.spread_s(),
    };
    if now_s < everybody_trusts_it_s {
        return Ok(None);
    }
    if !source.has(&current.pair, now_s)? {
        return Ok(Some(Content {
            pair: source.pair(now_s)?,
            ..current.clone()
        }));
    }
    if trusted.len() > wanted.len() && now_s >= everybody_trusts_it_s + source.lifetime_s {
        return Ok(Some(Content {
            authorities: to_pem(&wanted),
            ..current.clone()
        }));
    }
    Ok(None)
}

/// The next content of a client's Secret. It trusts the same authorities as `server`, the next content
/// of the members' Secret, and uses a new one at the same time.
///
/// # Errors
/// The source is invalid.
pub fn next_client_content(
    current: Option<&KeyPair>,
    server: &Content,
    source: &Source<'_>,
    now_s: u64,
) -> Result<Content, Error> {
    let with = |pair: KeyPair| Content {
        pair,
        ..server.clone()
    };
    let Some(current) = current.cloned().map(with) else {
        return Ok(with(source.pair(now_s)?));
    };
    let next = next_content(Some(&current), source, now_s)?;
    Ok(with(next.unwrap_or(current).pair))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{missing_names, new_authority, valid_until_s};

    const DAY: u64 = 24 * 3600;
    const LIFETIME: u64 = 90 * DAY;
    const START: u64 = 1_800_000_000;

    fn authority(name: &str) -> KeyPair {
        let period = Period {
            now_s: START,
            lifetime_s: 3600 * DAY,
        };
        new_authority(name, period).expect("an authority")
    }

    fn subject(names: &[&str]) -> Subject {
        Subject {
            common_name: "orders".to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    fn issued<'a>(authority: &'a KeyPair, subject: &'a Subject) -> Source<'a> {
        Source {
            authorities: &authority.certificate,
            leaf: Leaf::Issued { authority, subject },
            lifetime_s: LIFETIME,
        }
    }

    fn issuer_is(content: &Content, authority: &KeyPair) -> bool {
        let read = |pair: &KeyPair| Parsed::first(&pair.certificate).expect("a certificate");
        read(&content.pair).is_issued_by(&read(authority))
    }

    fn authorities(content: &Content) -> usize {
        certificates(&content.authorities)
            .expect("certificates")
            .len()
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
        let (ca, subject) = (
            authority("a"),
            subject(&["a.example", "10.0.0.7", "FD00:0::7"]),
        );
        let source = issued(&ca, &subject);
        let next = |content: Option<&Content>, at| next_content(content, &source, at);
        let first = next(None, START).expect("valid").expect("a certificate");
        let until = valid_until_s(&first.pair.certificate).expect("a certificate");
        assert_eq!(until, START + LIFETIME);
        assert_eq!(next(Some(&first), START + 59 * DAY), Ok(None));
        let renewed = next(Some(&first), START + 60 * DAY);
        let renewed = renewed.expect("valid").expect("a new certificate");
        assert_eq!(renewed.authorities, first.authorities);
        assert_ne!(renewed.pair, first.pair);
        assert_eq!(next(Some(&renewed), START + 61 * DAY), Ok(None));
    }

    #[test]
    fn changed_names_need_a_new_certificate() {
        let ca = authority("a");
        let (old, new) = (subject(&["a.example"]), subject(&["b.example"]));
        let first = next_content(None, &issued(&ca, &old), START);
        let first = first.expect("valid").expect("a certificate");
        let second = next_content(Some(&first), &issued(&ca, &new), START + 1);
        let second = second.expect("valid").expect("a new certificate");
        let missing = missing_names(&second.pair.certificate, &new.names);
        assert_eq!(missing, Ok(Vec::new()));
    }

    #[test]
    fn a_new_authority_is_trusted_before_it_is_used_and_the_old_one_as_long_as_it_is() {
        let (old, new) = (authority("a 1"), authority("a 2"));
        let subject = subject(&["a.example"]);
        let first = next_content(None, &issued(&old, &subject), START);
        let first = first.expect("valid").expect("a certificate");
        let source = issued(&new, &subject);
        let next = |content: &Content, at| next_content(Some(content), &source, at);

        let changed = START + DAY;
        let both = next(&first, changed).expect("valid").expect("a change");
        assert_eq!((authorities(&both), &both.pair), (2, &first.pair));
        assert_eq!(next(&both, changed + SPREAD_MAX_S - 1), Ok(None));
        let replaced = next(&both, changed + SPREAD_MAX_S);
        let replaced = replaced.expect("valid").expect("a change");
        assert!(issuer_is(&replaced, &new) && authorities(&replaced) == 2);

        // A renewal in between does not extend the trust in the old authority.
        let renewed = next(&replaced, changed + 70 * DAY);
        let renewed = renewed.expect("valid").expect("a change");
        assert_eq!(authorities(&renewed), 2);
        let end = changed + SPREAD_MAX_S + LIFETIME;
        assert_eq!(next(&renewed, end - 1), Ok(None));
        let last = next(&renewed, end).expect("valid").expect("a change");
        assert_eq!(authorities(&last), 1);
        assert!(issuer_is(&last, &new));
    }

    /// cert-manager replaces the certificates of a cluster one after the other.
    #[test]
    fn an_old_authority_is_removed_also_if_the_new_one_is_listed_twice() {
        let (old, new) = (authority("a 1"), authority("a 2"));
        let subject = subject(&["a.example"]);
        let mut source = issued(&new, &subject);
        let both = [&*old.certificate, &*new.certificate].concat();
        source.authorities = &both;
        let first = next_content(None, &source, START).expect("valid");
        let twice = new.certificate.repeat(2);
        source.authorities = &twice;
        let next = next_content(first.as_ref(), &source, START + 1);
        assert_eq!(authorities(&next.expect("valid").expect("a change")), 1);
    }

    #[test]
    fn clients_change_their_authority_together_with_the_members() {
        let (old, new) = (authority("a 1"), authority("a 2"));
        let subject = subject(&[]);
        let first = next_content(None, &issued(&old, &subject), START);
        let first = first.expect("valid").expect("a certificate");
        let source = issued(&new, &subject);
        let server = next_content(Some(&first), &source, START);
        let server = server.expect("valid").expect("a change");
        let client = |pair, at| next_client_content(pair, &server, &source, at).expect("valid");
        assert_eq!(client(Some(&first.pair), START), server);
        assert!(issuer_is(
            &client(Some(&first.pair), START + SPREAD_MAX_S),
            &new
        ));
        // A new client must accept the members' old certificate.
        assert_eq!(authorities(&client(None, START)), 2);
    }

    #[test]
    fn an_expired_certificate_is_replaced_at_once() {
        let (old, new) = (authority("a 1"), authority("a 2"));
        let subject = subject(&["a.example"]);
        let first = next_content(None, &issued(&old, &subject), START);
        let first = first.expect("valid").expect("a certificate");
        let late = START + LIFETIME;
        let next = next_content(Some(&first), &issued(&new, &subject), late);
        let next = next.expect("valid").expect("a change");
        assert!(issuer_is(&next, &new) && authorities(&next) == 1);
    }

    #[test]
    fn a_given_certificate_is_used_as_it_is() {
        let (ca, subject) = (authority("a"), subject(&["*.a.example"]));
        let period = Period {
            now_s: START,
            lifetime_s: 3650 * DAY,
        };
        let pair = issue(&ca, &subject, period).expect("a certificate");
        let source = Source {
            authorities: &ca.certificate,
            leaf: Leaf::Given(&pair),
            lifetime_s: LIFETIME,
        };
        let first = next_content(None, &source, START);
        let first = first.expect("valid").expect("the first content");
        assert_eq!(first.pair, pair);
        assert_eq!(next_content(Some(&first), &source, START + 1), Ok(None));
        // It does not outlive its authority.
        let until = valid_until_s(&pair.certificate).expect("a certificate");
        assert_eq!(until, START + 3600 * DAY);
        let needed = ["b.a.example", "a.example", "c.b.a.example"].map(str::to_owned);
        let missing = missing_names(&pair.certificate, &needed).expect("a certificate");
        assert_eq!(missing, ["a.example", "c.b.a.example"]);
        assert_eq!(crate::check_pair(&pair), Ok(()));
        let mixed = KeyPair {
            key: ca.key.clone(),
            ..pair
        };
        assert_eq!(crate::check_pair(&mixed), Err(Error::OtherKey));
    }
}
