//! Reads certificates.

use std::collections::BTreeSet;
use std::net::IpAddr;

use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, SubjectAltName};

use crate::Error;

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const SERVER_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");

/// The certificates in a PEM text, in DER.
pub(crate) fn certificates(text: &str) -> Result<Vec<Vec<u8>>, Error> {
    let parts = pem::parse_many(text).map_err(|error| Error::Malformed(error.to_string()))?;
    let certificates = parts.into_iter().filter(|part| part.tag() == "CERTIFICATE");
    Ok(certificates.map(pem::Pem::into_contents).collect())
}

/// The certificates as PEM text.
pub(crate) fn to_pem<'a>(certificates: impl IntoIterator<Item = &'a Vec<u8>>) -> String {
    let certificates = certificates.into_iter().cloned();
    let parts: Vec<_> = certificates.map(|der| pem::Pem::new("CERTIFICATE", der)).collect();
    pem::encode_many(&parts)
}

/// The private key in a PEM text.
pub(crate) fn key_der(text: &str) -> Result<Vec<u8>, Error> {
    let parts = pem::parse_many(text).map_err(|_| Error::NoKey)?;
    let mut keys = parts.into_iter().filter(|part| part.tag().ends_with("PRIVATE KEY"));
    keys.next().map(pem::Pem::into_contents).ok_or(Error::NoKey)
}

pub(crate) struct Parsed(Certificate);

impl Parsed {
    /// The first certificate in a PEM text.
    pub(crate) fn first(text: &str) -> Result<Self, Error> {
        let certificates = certificates(text)?;
        Self::read(certificates.first().ok_or(Error::NoCertificate)?)
    }

    pub(crate) fn read(der: &[u8]) -> Result<Self, Error> {
        let certificate = Certificate::from_der(der);
        certificate.map(Self).map_err(|error| Error::Malformed(error.to_string()))
    }

    pub(crate) fn common_name(&self) -> String {
        let mut attributes = self.0.tbs_certificate().subject().iter();
        let name = attributes.find(|attribute| attribute.oid == COMMON_NAME);
        let bytes = name.map(|attribute| attribute.value.value()).unwrap_or_default();
        String::from_utf8_lossy(bytes).into_owned()
    }

    pub(crate) fn since_s(&self) -> u64 {
        let from = self.0.tbs_certificate().validity().not_before;
        from.to_unix_duration().as_secs()
    }

    pub(crate) fn until_s(&self) -> u64 {
        let until = self.0.tbs_certificate().validity().not_after;
        until.to_unix_duration().as_secs()
    }

    pub(crate) fn is_valid(&self, now_s: u64) -> bool {
        (self.since_s()..=self.until_s()).contains(&now_s)
    }

    /// The error for a time at which it is not valid. `kind` is its place in the chain.
    pub(crate) fn invalid(&self, kind: &str) -> Error {
        let validity = self.0.tbs_certificate().validity();
        Error::Validity {
            which: format!("the {kind} {:?}", self.common_name()),
            since: validity.not_before.to_string(),
            until: validity.not_after.to_string(),
        }
    }

    /// Whether this authority may sign another one.
    pub(crate) fn permits_intermediates(&self) -> bool {
        let constraints = self.0.tbs_certificate().get_extension::<BasicConstraints>();
        matches!(constraints, Ok(Some((_, basic))) if basic.ca && basic.path_len_constraint.is_none())
    }

    /// Whether two thirds of its lifetime are over.
    pub(crate) fn is_due(&self, now_s: u64) -> bool {
        let from = self.since_s();
        let until = self.until_s();
        now_s >= from + until.saturating_sub(from) / 3 * 2
    }

    /// Whether this certificate names `authority` as its issuer.
    pub(crate) fn is_issued_by(&self, authority: &Parsed) -> bool {
        self.0.tbs_certificate().issuer() == authority.0.tbs_certificate().subject()
    }

    /// DNS names and IP addresses.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let names = self.0.tbs_certificate().get_extension::<SubjectAltName>();
        let names = names.ok().flatten().map(|(_, names)| names.0);
        let text = |name: GeneralName| match name {
            GeneralName::DnsName(name) => Some(name.as_str().to_owned()),
            GeneralName::IpAddress(address) => {
                let bytes = address.as_bytes();
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                Some(address.ok()?.to_string())
            }
            _ => None,
        };
        names.into_iter().flatten().filter_map(text).collect()
    }
}

/// The common name of the first certificate of a PEM text; empty if it has none.
///
/// # Errors
/// It is no certificate.
pub fn common_name(certificate: &str) -> Result<String, Error> {
    Ok(Parsed::first(certificate)?.common_name())
}

/// When the first certificate of a PEM text becomes valid.
///
/// # Errors
/// It is no certificate.
pub fn valid_since_s(certificate: &str) -> Result<u64, Error> {
    Ok(Parsed::first(certificate)?.since_s())
}

/// The first certificate of a PEM text, in PEM.
///
/// # Errors
/// It is no certificate.
pub fn first_certificate(text: &str) -> Result<String, Error> {
    let all = certificates(text)?;
    Ok(to_pem([all.first().ok_or(Error::NoCertificate)?]))
}

/// Checks that a certificate may authenticate a client, and with `is_member` also a server: members
/// are clients of each other. One without extended key usages may do both (RFC 5280, 4.2.1.12).
///
/// # Errors
/// The usage that it lacks.
pub(crate) fn check_usage(certificate: &str, is_member: bool) -> Result<(), Error> {
    let Parsed(certificate) = Parsed::first(certificate)?;
    let usages = certificate.tbs_certificate().get_extension::<ExtendedKeyUsage>();
    match usages.map_err(|error| Error::Malformed(error.to_string()))? {
        Some((_, usages)) if !usages.0.contains(&CLIENT_AUTH) => Err(Error::Usage("clientAuth")),
        Some((_, usages)) if is_member && !usages.0.contains(&SERVER_AUTH) => {
            Err(Error::Usage("serverAuth"))
        }
        _ => Ok(()),
    }
}

/// The names that a certificate lacks. A name may also be covered by a wildcard.
///
/// # Errors
/// It is no certificate.
pub(crate) fn missing_names(certificate: &str, needed: &[String]) -> Result<Vec<String>, Error> {
    let names = Parsed::first(certificate)?.names();
    let names: BTreeSet<_> = names.iter().map(|name| name.to_ascii_lowercase()).collect();
    let covered = |name: &str| {
        let wildcard = name.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        names.contains(name) || wildcard.is_some_and(|wildcard| names.contains(&wildcard))
    };
    let missing = needed.iter().filter(|name| !covered(name));
    Ok(missing.cloned().collect())
}

/// Whether two certificates are the same, byte by byte.
pub(crate) fn same(one: &str, other: &str) -> bool {
    let one = certificates(one);
    let other = certificates(other);
    one.is_ok() && one == other
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    use super::*;

    #[test]
    fn the_certificate_of_members_needs_both_usages() {
        let check = |usages, is_member| {
            let mut params = rcgen::CertificateParams::default();
            params.extended_key_usages = usages;
            params.is_ca = rcgen::IsCa::ExplicitNoCa;
            let key = rcgen::KeyPair::generate().expect("a key");
            let certificate = params.self_signed(&key).expect("a certificate");
            check_usage(&to_pem([&certificate.der().to_vec()]), is_member)
        };
        assert_eq!(check(vec![], true), Ok(()));
        assert_eq!(check(vec![ServerAuth, ClientAuth], true), Ok(()));
        assert_eq!(check(vec![ClientAuth], false), Ok(()));
        assert_eq!(check(vec![ClientAuth], true), Err(Error::Usage("serverAuth")));
        assert_eq!(check(vec![ServerAuth], true), Err(Error::Usage("clientAuth")));
    }
}
