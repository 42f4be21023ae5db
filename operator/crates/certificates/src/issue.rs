//! Issues certificates.

use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyUsagePurpose,
};

use crate::authority::cross_certificates;
use crate::parsed::{Parsed, key_der, to_pem};
use crate::{Error, KeyPair};

/// The begin of the year 9999, the last one that a certificate can name.
const TIME_MAX_S: u64 = 253_370_764_800;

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

pub(crate) fn failed(error: rcgen::Error) -> Error {
    Error::Issue(error.to_string())
}

pub(crate) fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

pub(crate) fn limit(params: &mut CertificateParams, period: Period) {
    let time = |seconds: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.min(TIME_MAX_S));
    let skew = CLOCK_SKEW_MAX_S.min(period.lifetime_s / 20);
    params.not_before = time(period.now_s.saturating_sub(skew)).into();
    params.not_after = time(period.now_s.saturating_add(period.lifetime_s)).into();
}

pub(crate) fn encoded(certificate: &rcgen::Certificate, key: &rcgen::KeyPair) -> KeyPair {
    KeyPair {
        certificate: pem::encode(&pem::Pem::new("CERTIFICATE", certificate.der().to_vec())),
        key: pem::encode(&pem::Pem::new("PRIVATE KEY", key.serialized_der())),
    }
}

pub(crate) fn private_key(pair: &KeyPair) -> Result<rcgen::KeyPair, Error> {
    rcgen::KeyPair::try_from(key_der(&pair.key)?.as_slice()).map_err(failed)
}

/// An authority of this crate in the form in which it signs.
pub(crate) fn signer(authority: &KeyPair) -> Result<Issuer<'static, rcgen::KeyPair>, Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&Parsed::first(&authority.certificate)?.common_name());
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(Issuer::new(params, private_key(authority)?))
}

/// Issues a certificate. It expires no later than its authority. That of a server is followed by the
/// cross certificates of the authority.
///
/// # Errors
/// The authority or a name is invalid.
pub fn issue(authority: &KeyPair, subject: &Subject, period: Period) -> Result<KeyPair, Error> {
    let issuer = Parsed::first(&authority.certificate)?;
    let mut params = CertificateParams::new(subject.names.clone()).map_err(failed)?;
    params.distinguished_name = common_name(&subject.common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !subject.names.is_empty() {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    params.use_authority_key_identifier_extension = true;
    let left = issuer.until_s().saturating_sub(period.now_s);
    let lifetime_s = period.lifetime_s.min(left);
    limit(&mut params, Period { lifetime_s, ..period });
    let key = rcgen::KeyPair::generate().map_err(failed)?;
    let certificate = params.signed_by(&key, &signer(authority)?);
    let mut pair = encoded(&certificate.map_err(failed)?, &key);
    if !subject.names.is_empty() {
        pair.certificate += &to_pem(&cross_certificates(authority, period.now_s));
    }
    Ok(pair)
}
