//! Creates and replaces the certificate authority of the operator.
//!
//! Clients read their authorities once, at their start. So the old authority also signs its successor,
//! and members send this cross certificate after their own:
//!
//! ```text
//! member ◀── new authority                        for clients that started after the change
//! member ◀── cross certificate ◀── old authority  for the others, until the old authority expires
//! ```
//!
//! The cross certificates follow the certificate of the authority in its [`KeyPair`].

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyUsagePurpose};

use crate::issue::{common_name, encoded, failed, limit, private_key, signer};
use crate::parsed::{Parsed, certificates, to_pem};
use crate::{Error, KeyPair, Period};

/// Members send each cross certificate in each handshake. Beyond this number the oldest is left out,
/// and its clients get the time that is left of the members' certificate.
const CROSS_CERTIFICATES_MAX: usize = 4;

/// The authority that replaces `current`, or `None` if that need not be replaced. `deleted` is the
/// last authority, if a user has deleted it to get a new one.
///
/// # Errors
/// The name cannot be written into a certificate.
pub fn next_authority(
    current: Option<&KeyPair>,
    deleted: Option<&KeyPair>,
    name: &str,
    period: Period,
) -> Result<Option<KeyPair>, Error> {
    let previous = current.or(deleted).and_then(|pair| {
        let parsed = Parsed::first(&pair.certificate).ok()?;
        parsed.is_valid(period.now_s).then_some((pair, parsed))
    });
    // Without a usable predecessor there is nothing to preserve.
    let successor = match previous {
        Some((_, parsed)) if current.is_some() && !parsed.is_due(period.now_s) => return Ok(None),
        Some((pair, parsed)) if parsed.permits_intermediates() => {
            cross_signed(pair, name, period).ok()
        }
        // It cannot sign a successor, so it gets a new certificate for the same name and key.
        Some((pair, parsed)) if current.is_some() => {
            let key = private_key(pair);
            key.and_then(|key| self_signed(&parsed.common_name(), &key, period)).ok()
        }
        _ => None,
    };
    successor.map_or_else(|| new_authority(name, period), Ok).map(Some)
}

/// Creates a self-signed certificate authority.
///
/// # Errors
/// The name cannot be written into a certificate.
pub fn new_authority(name: &str, period: Period) -> Result<KeyPair, Error> {
    self_signed(name, &rcgen::KeyPair::generate().map_err(failed)?, period)
}

/// The valid cross certificates of an authority, the newest first.
pub(crate) fn cross_certificates(authority: &KeyPair, now_s: u64) -> Vec<Vec<u8>> {
    let all = certificates(&authority.certificate).unwrap_or_default();
    let is_valid = |der: &Vec<u8>| Parsed::read(der).is_ok_and(|parsed| parsed.is_valid(now_s));
    let valid = all.into_iter().skip(1).filter(is_valid);
    valid.take(CROSS_CERTIFICATES_MAX).collect()
}

fn self_signed(name: &str, key: &rcgen::KeyPair, period: Period) -> Result<KeyPair, Error> {
    let mut params = params(name, period);
    // The default is derived from the key, which may get a second certificate.
    params.serial_number = Some(period.now_s.into());
    Ok(encoded(&params.self_signed(key).map_err(failed)?, key))
}

fn cross_signed(old: &KeyPair, name: &str, period: Period) -> Result<KeyPair, Error> {
    let mut new = new_authority(name, period)?;
    let older = cross_certificates(old, period.now_s);
    // Clients of an older authority need this certificate too, and that authority may be valid longer.
    let mut until_s = Parsed::first(&old.certificate)?.until_s();
    for der in &older {
        until_s = until_s.max(Parsed::read(der)?.until_s());
    }
    let lifetime_s = until_s.saturating_sub(period.now_s);
    let mut params = params(name, Period { lifetime_s, ..period });
    params.use_authority_key_identifier_extension = true;
    let cross = params.signed_by(&private_key(&new)?, &signer(old)?);
    let cross = cross.map_err(failed)?.der().to_vec();
    new.certificate += &to_pem(std::iter::once(&cross).chain(&older));
    Ok(new)
}

fn params(name: &str, period: Period) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    limit(&mut params, period);
    params
}
