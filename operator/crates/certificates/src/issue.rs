//! Issues certificates.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose,
};

use crate::parsed::{Parsed, key_der};
use crate::{Error, KeyPair};

/// Clocks of other machines may be this far behind. Short lifetimes allow only a part of it.
const CLOCK_SKEW_MAX_S: u64 = 300;

/// When a certificate is issued, and for how long it is valid from then on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub now_s: u64,
    pub lifetime_s: u64,
}

/// The subject and purpose of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub common_name: String,
    /// DNS names and IP addresses. With names it can be used by servers; all can be used by clients.
    pub names: Vec<String>,
}

fn failed(error: rcgen::Error) -> Error {
    Error::Issue(error.to_string())
}

fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

fn limit(params: &mut CertificateParams, period: Period) {
    let time = |seconds: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    let skew = CLOCK_SKEW_MAX_S.min(period.lifetime_s / 20);
    params.not_before = time(period.now_s.saturating_sub(skew)).into();
    params.not_after = time(period.now_s.saturating_add(period.lifetime_s)).into();
}

fn encoded(certificate: &rcgen::Certificate, key: &rcgen::KeyPair) -> KeyPair {
    KeyPair {
        certificate: pem::encode(&pem::Pem::new("CERTIFICATE", certificate.der().to_vec())),
        key: pem::encode(&pem::Pem::new("PRIVATE KEY", key.serialized_der())),
    }
}

/// Creates a self-signed certificate authority. Its name must differ from that of its predecessor:
/// the name tells which of them has issued a certificate.
///
/// # Errors
/// The name or the period cannot be written into a certificate.
pub fn new_authority(name: &str, period: Period) -> Result<KeyPair, Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(name);
    // It issues no further authorities.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    limit(&mut params, period);
    let key = rcgen::KeyPair::generate().map_err(failed)?;
    let certificate = params.self_signed(&key).map_err(failed)?;
    Ok(encoded(&certificate, &key))
}

/// Issues a certificate. It expires no later than its authority.
///
/// # Errors
/// The authority or a name is invalid.
pub fn issue(authority: &KeyPair, subject: &Subject, period: Period) -> Result<KeyPair, Error> {
    let issuer = Parsed::first(&authority.certificate)?;
    let key = key_der(&authority.key)?;
    let key = rcgen::KeyPair::try_from(key.as_slice()).map_err(failed)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&issuer.common_name());
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let authority = Issuer::new(params, key);

    let mut params = CertificateParams::new(subject.names.clone()).map_err(failed)?;
    params.distinguished_name = common_name(&subject.common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !subject.names.is_empty() {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    params.use_authority_key_identifier_extension = true;
    let left = issuer.until_s().saturating_sub(period.now_s);
    let lifetime_s = period.lifetime_s.min(left);
    limit(
        &mut params,
        Period {
            lifetime_s,
            ..period
        },
    );
    let key = rcgen::KeyPair::generate().map_err(failed)?;
    let certificate = params.signed_by(&key, &authority).map_err(failed)?;
    Ok(encoded(&certificate, &key))
}
