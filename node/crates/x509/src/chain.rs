//! The search for a chain from a certificate to a trusted one (Go `Certificate.Verify`).
//!
//! A trusted certificate is checked like every other: it must be valid now, be an authority, and its
//! constraints and purposes apply. Only its own signature is not verified.
//!
//! The search is depth-first, by names, in Go's order. Signatures are verified when a chain is complete,
//! from the trusted end. A client therefore cannot make a member compute with keys of its choice.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use crate::certificate::Certificate;
use crate::{policies, time};

/// How many issuers one search considers, and so the most signatures that it verifies. Go has the same
/// limit, but can use it up in a loop of cross-signed authorities, which this search leaves. Beyond
/// it, the certificate is rejected.
pub const ISSUERS_MAX: usize = 100;

/// Comparisons of a name with a constraint in one search; some milliseconds. Beyond it, the certificate
/// is rejected.
pub const COMPARISONS_MAX: usize = 1_000_000;

const ANY_PURPOSE: &[u8] = &[0x55, 29, 37, 0];

/// The certificates of a trusted file.
#[derive(Debug, Clone)]
pub struct Trusted(Vec<Certificate>);

/// The role of a certificate in a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
}

/// Why a certificate is not accepted. The texts start with Go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The times are seconds since 1970.
    #[error(
        "x509: certificate has expired or is not yet valid: it is valid from {} to {}",
        time::text(*.not_before),
        time::text(*.not_after)
    )]
    Expired { not_before: i64, not_after: i64 },
    /// No trusted certificate has signed the chain.
    #[error("x509: certificate signed by unknown authority")]
    UnknownAuthority,
    /// A certificate with the name of an issuer cannot be used.
    #[error(
        "x509: certificate signed by unknown authority (possibly because of {reason:?} while trying to verify candidate authority certificate {name:?})"
    )]
    UnfitAuthority { name: String, reason: String },
    #[error("{0}")]
    Other(String),
}

impl Trusted {
    /// Trusts these certificates, as authorities and for themselves.
    pub fn new(certificates: Vec<Certificate>) -> Trusted {
        Trusted(distinct(&certificates).cloned().collect())
    }

    /// The trusted certificates, each once.
    pub fn certificates(&self) -> &[Certificate] {
        &self.0
    }

    /// Verifies a certificate, but not its host names. `others` are the certificates that were sent
    /// with it, in any order. `now` is in seconds since 1970.
    pub fn verify(
        &self,
        leaf: &Certificate,
        others: &[Certificate],
        purpose: Purpose,
        now: i64,
    ) -> Result<(), Rejected> {
        check_alone(leaf, now)?;
        if self.0.iter().any(|trusted| trusted.der == leaf.der) {
            return check_purpose(&[leaf], purpose);
        }
        let mut search = Search {
            trusted: self.0.iter().collect(),
            others: distinct(others).collect(),
            purpose,
            now,
            issuers: 0,
            comparisons: 0,
            signatures: BTreeMap::new(),
            unfit: None,
            invalid: None,
        };
        if search.extend(&[leaf], leaf) {
            return Ok(());
        }
        let exhausted = (search.issuers > ISSUERS_MAX).then(|| {
            Rejected::Other(format!(
                "x509: signature check attempts limit reached while verifying certificate chain: more than {ISSUERS_MAX} candidates for the issuer {:?} and its issuers",
                leaf.issuer_common_name
            ))
        });
        let reason = search.invalid.or(exhausted).or(search.unfit);
        Err(reason.unwrap_or(Rejected::UnknownAuthority))
    }
}

struct Search<'a> {
    trusted: Vec<&'a Certificate>,
    others: Vec<&'a Certificate>,
    purpose: Purpose,
    now: i64,
    issuers: usize,
    comparisons: usize,
    /// Whether the first certificate is signed by the second.
    signatures: BTreeMap<(*const Certificate, *const Certificate), bool>,
    /// The first reason for which an issuer was not used.
    unfit: Option<Rejected>,
    /// The first reason for which a chain with correct signatures was not used.
    invalid: Option<Rejected>,
}

impl<'a> Search<'a> {
    /// Whether the chain, which ends with `last`, can be continued to a valid one.
    fn extend(&mut self, chain: &[&'a Certificate], last: &'a Certificate) -> bool {
        let trusted = issuers_of(last, &self.trusted).map(|issuer| (issuer, true));
        let others = issuers_of(last, &self.others).map(|issuer| (issuer, false));
        let candidates: Vec<_> = trusted.chain(others).collect();
        for (issuer, is_trusted) in candidates {
            self.issuers += 1;
            if self.issuers > ISSUERS_MAX {
                return false;
            }
            if chain.iter().any(|used| is_same_subject(used, issuer)) {
                continue;
            }
            if let Err(reason) = check_issuer(issuer, is_trusted, chain.len() - 1, self.now) {
                self.skip(issuer, reason);
                continue;
            }
            let mut longer = chain.to_vec();
            longer.push(issuer);
            let is_found = if is_trusted {
                self.is_signed(&longer) && self.is_valid(&longer)
            } else {
                self.extend(&longer, issuer)
            };
            if is_found {
                return true;
            }
        }
        false
    }

    fn skip(&mut self, issuer: &Certificate, reason: String) {
        let name = issuer.common_name.clone();
        self.unfit.get_or_insert(Rejected::UnfitAuthority { name, reason });
    }

    fn is_signed(&mut self, chain: &[&Certificate]) -> bool {
        let mut links = chain.iter().zip(chain.iter().skip(1)).rev();
        links.all(|(subject, issuer)| {
            let link = (ptr::from_ref(*subject), ptr::from_ref(*issuer));
            if let Some(known) = self.signatures.get(&link) {
                return *known;
            }
            let supported = issuer.key.check_supported();
            let is_signed = match supported.and(subject.algorithm.clone()) {
                Ok(algorithm) => issuer.key.verify(algorithm, &subject.signed, &subject.signature),
                Err(error) => {
                    self.skip(issuer, error.to_string());
                    false
                }
            };
            self.signatures.insert(link, is_signed);
            is_signed
        })
    }

    fn is_valid(&mut self, chain: &[&Certificate]) -> bool {
        let result = check_purpose(chain, self.purpose)
            .and_then(|()| check_policies(chain))
            .and_then(|()| self.check_names(chain));
        let Err(reason) = result else {
            return true;
        };
        self.invalid.get_or_insert(reason);
        false
    }

    fn check_names(&mut self, chain: &[&Certificate]) -> Result<(), Rejected> {
        for (position, authority) in chain.iter().enumerate() {
            let Some(constraints) = &authority.extensions.constraints else {
                continue;
            };
            for names in chain[..position].iter().map(|certificate| &certificate.extensions.names) {
                let comparisons = names.count().saturating_mul(constraints.count().max(1));
                self.comparisons = self.comparisons.saturating_add(comparisons);
                if self.comparisons > COMPARISONS_MAX {
                    return Err(Rejected::Other(format!(
                        "x509: the names and name constraints of the chain need more than {COMPARISONS_MAX} comparisons"
                    )));
                }
                constraints.check(names).map_err(|problem| {
                    Rejected::Other(format!(
                        "x509: a root or intermediate certificate is not authorized to sign for this name: {problem} of {:?}",
                        authority.common_name
                    ))
                })?;
            }
        }
        Ok(())
    }
}

fn distinct(certificates: &[Certificate]) -> impl Iterator<Item = &Certificate> {
    let mut seen = BTreeSet::new();
    let certificates = certificates.iter();
    certificates.filter(move |certificate| seen.insert(certificate.der.as_slice()))
}

/// The certificates with the name of the issuer. Key identifiers decide only their order.
fn issuers_of<'a>(
    subject: &Certificate,
    pool: &[&'a Certificate],
) -> std::vec::IntoIter<&'a Certificate> {
    let mut issuers = pool.to_vec();
    issuers.retain(|issuer| issuer.subject == subject.issuer);
    let wanted = &subject.extensions.authority_key_id;
    issuers.sort_by_key(|issuer| {
        let id = &issuer.extensions.subject_key_id;
        (id != wanted, id.is_empty() == wanted.is_empty())
    });
    issuers.into_iter()
}

/// Whether a chain with both would have a loop, as authorities that sign each other can cause.
fn is_same_subject(a: &Certificate, b: &Certificate) -> bool {
    a.subject == b.subject
        && a.key_der == b.key_der
        && a.extensions.names.der == b.extensions.names.der
}

/// The conditions for every certificate of a chain.
fn check_alone(certificate: &Certificate, now: i64) -> Result<(), Rejected> {
    if let Some(id) = &certificate.extensions.unhandled {
        return Err(Rejected::Other(format!("x509: unhandled critical extension {id}")));
    }
    if certificate.is_valid_at(now) {
        Ok(())
    } else {
        Err(Rejected::Expired {
            not_before: certificate.not_before,
            not_after: certificate.not_after,
        })
    }
}

/// `below` is the number of intermediate authorities between the issuer and the leaf.
fn check_issuer(
    issuer: &Certificate,
    is_trusted: bool,
    below: usize,
    now: i64,
) -> Result<(), String> {
    const CANNOT_SIGN: &str =
        "x509: invalid signature: parent certificate cannot sign this kind of certificate";
    let extensions = &issuer.extensions;
    // Before version 3 there are no basic constraints, and only a trusted certificate may sign.
    let is_authority = extensions.is_authority || is_trusted && issuer.version < 3;
    if !is_authority {
        return Err(format!("{CANNOT_SIGN}: it lacks CA:TRUE"));
    }
    if extensions.must_not_sign {
        return Err(format!("{CANNOT_SIGN}: it lacks the key usage keyCertSign"));
    }
    check_alone(issuer, now).map_err(|reason| reason.to_string())?;
    match extensions.intermediates_max {
        Some(max) if below > max => Err(format!(
            "x509: too many intermediates for path length constraint: {below}, at most {max}"
        )),
        _ => Ok(()),
    }
}

fn check_purpose(chain: &[&Certificate], purpose: Purpose) -> Result<(), Rejected> {
    let (id, name) = match purpose {
        Purpose::Server => ([0x2b, 6, 1, 5, 5, 7, 3, 1], "serverAuth"),
        Purpose::Client => ([0x2b, 6, 1, 5, 5, 7, 3, 2], "clientAuth"),
    };
    for certificate in chain {
        let purposes = &certificate.extensions.purposes;
        let mut ids = purposes.iter().map(Vec::as_slice);
        if !purposes.is_empty() && !ids.any(|purpose| purpose == id || purpose == ANY_PURPOSE) {
            return Err(Rejected::Other(format!(
                "x509: certificate specifies an incompatible key usage: {:?} lacks the extended key usage {name}",
                certificate.common_name
            )));
        }
    }
    Ok(())
}

fn check_policies(chain: &[&Certificate]) -> Result<(), Rejected> {
    if policies::are_valid(chain) {
        Ok(())
    } else {
        Err(Rejected::Other(
            "x509: no valid chains built: the chain has invalid policies".to_owned(),
        ))
    }
}
