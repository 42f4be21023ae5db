//! Decides whether members can use a certificate, with their own loader and verifier.
//!
//! Open connections would hide a certificate that members reject until one of them restarts.

use tls::in_memory;

use crate::parsed::{Parsed, certificates, check_usage, missing_names, to_pem};
use crate::{Error, KeyPair};

/// Certificates in one chain. The time for its verification grows with them, and the operator has one
/// thread for all clusters.
const CHAIN_MAX: usize = 10;

/// For the same reason, a chain is tried with at most this many authorities of a matching name.
const ISSUERS_MAX: usize = 16;

/// Checks that members accept a certificate of a client. With `names` it is that of the members, which
/// are servers with these names, and clients of each other.
///
/// # Errors
/// What is wrong.
pub fn check(pair: &KeyPair, authorities: &str, names: &[String], now_s: u64) -> Result<(), Error> {
    let chain = &pair.certificate;
    let found = certificates(chain)?.len();
    let most = CHAIN_MAX;
    if found > most {
        return Err(Error::TooMany { found, most });
    }
    in_memory::check_key_pair(chain, &pair.key).map_err(|error| Error::Load(error.to_string()))?;
    check_usage(chain, !names.is_empty())?;
    let missing = missing_names(chain, names)?;
    if !missing.is_empty() {
        return Err(Error::Names(missing.join(", ")));
    }
    let mut verified = in_memory::verify_client(chain, authorities, now_s);
    for name in names {
        let name = name.replace('*', "member");
        verified =
            verified.and_then(|()| in_memory::verify_server(chain, authorities, &name, now_s));
    }
    verified.map_err(|error| {
        out_of_date(chain, authorities, now_s).unwrap_or_else(|| Error::Chain(error.to_string()))
    })
}

/// The certificates in a `ca.crt` of a user, without anything else; there may be none.
///
/// # Errors
/// Members cannot load them.
pub fn read_authorities(text: &str) -> Result<String, Error> {
    let authorities = to_pem(&certificates(text)?);
    if !authorities.is_empty() {
        check_authorities(&authorities)?;
    }
    Ok(authorities)
}

/// Checks that members can load a `ca.crt`.
pub(crate) fn check_authorities(authorities: &str) -> Result<(), Error> {
    certificates(authorities)?;
    in_memory::check_authorities(authorities).map_err(|error| Error::Load(error.to_string()))
}

/// When members begin to reject a chain: when its first certificate expires, or earlier, when an
/// intermediate certificate or the authority does.
///
/// # Errors
/// It is no certificate.
pub fn usable_until_s(chain: &str, authorities: &str) -> Result<u64, Error> {
    let until_s = Parsed::first(chain)?.until_s();
    let parts = parse(chain);
    let issuers = issuers(&parts, authorities);
    let others = parts.iter().take(CHAIN_MAX).chain(&issuers);
    let mut ends: Vec<u64> = others.map(Parsed::until_s).collect();
    ends.retain(|end| *end < until_s);
    ends.sort_unstable();
    let is_last = |end: &u64| !leads_to(chain, authorities, end + 1);
    Ok(ends.into_iter().find(is_last).unwrap_or(until_s))
}

/// Whether somebody who trusts these authorities accepts the chain.
pub(crate) fn leads_to(chain: &str, authorities: &str, now_s: u64) -> bool {
    in_memory::verify_client(chain, authorities, now_s).is_ok()
}

/// Those of the authorities each of which suffices to accept the chain.
pub(crate) fn roots<'a>(
    chain: &str,
    authorities: impl IntoIterator<Item = &'a Vec<u8>>,
    now_s: u64,
) -> Vec<Vec<u8>> {
    let parts = parse(chain);
    let may_be_root = |der: &&Vec<u8>| match Parsed::read(der) {
        Ok(issuer) => issuer.is_valid(now_s) && parts.iter().any(|part| part.is_issued_by(&issuer)),
        Err(_) => true,
    };
    let candidates = authorities.into_iter().filter(may_be_root);
    let candidates = candidates.take(ISSUERS_MAX);
    candidates.filter(|der| leads_to(chain, &to_pem([*der]), now_s)).cloned().collect()
}

/// The certificates of a PEM text that can be read.
pub(crate) fn parse(text: &str) -> Vec<Parsed> {
    let all = certificates(text).unwrap_or_default();
    all.iter().flat_map(|der| Parsed::read(der)).collect()
}

/// The authorities that a part of a chain names as its issuer.
fn issuers(parts: &[Parsed], authorities: &str) -> Vec<Parsed> {
    let mut issuers = parse(authorities);
    issuers.retain(|issuer| parts.iter().any(|part| part.is_issued_by(issuer)));
    issuers.truncate(ISSUERS_MAX);
    issuers
}

/// Names the certificate that is not valid now, which the verifier does not.
fn out_of_date(chain: &str, authorities: &str, now_s: u64) -> Option<Error> {
    let parts = parse(chain);
    let issuers = issuers(&parts, authorities);
    let kinds = std::iter::once("certificate").chain(std::iter::repeat("intermediate certificate"));
    let all = parts.iter().zip(kinds);
    let mut all = all.chain(issuers.iter().map(|issuer| (issuer, "authority")));
    let (certificate, kind) = all.find(|(certificate, _)| !certificate.is_valid(now_s))?;
    Some(certificate.invalid(kind))
}

#[cfg(test)]
mod tests;
