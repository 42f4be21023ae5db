//! The parsed fields of a certificate: names, addresses, serial number and validity.
//! Chains and signatures are verified by webpki.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use x509_cert::certificate::Version;
use x509_cert::crl::CertificateList;
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::der::{Decode as _, Encode as _, Header, SliceReader, Tag, Tagged as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, SubjectAltName};

use crate::error::Error;

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const ANY_PURPOSE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.37.0");

/// The purpose of a certificate in a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Server,
    Client,
}

impl Purpose {
    fn id(self) -> ObjectIdentifier {
        match self {
            Purpose::Server => ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1"),
            Purpose::Client => ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2"),
        }
    }
}

/// A parsed certificate.
pub(crate) struct Certificate {
    pub(crate) inner: x509_cert::Certificate,
}

impl Certificate {
    pub(crate) fn read(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
        let inner = x509_cert::Certificate::from_der(der)
            .map_err(|error| Error::new(format!("x509: malformed certificate: {error}")))?;
        Ok(Certificate { inner })
    }

    /// Older versions have no extensions, and so no names.
    pub(crate) fn is_version_3(&self) -> bool {
        self.inner.tbs_certificate.version == Version::V3
    }

    pub(crate) fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'static>> {
        let key = &self.inner.tbs_certificate.subject_public_key_info;
        Some(key.to_der().ok()?.into())
    }

    /// The length of an RSA key.
    pub(crate) fn rsa_bits(&self) -> Option<usize> {
        let key = &self.inner.tbs_certificate.subject_public_key_info;
        if key.algorithm.oid != RSA {
            return None;
        }
        let mut reader = SliceReader::new(key.subject_public_key.as_bytes()?).ok()?;
        Header::decode(&mut reader).ok()?;
        let modulus = UintRef::decode(&mut reader).ok()?;
        Some(modulus.as_bytes().len() * 8)
    }

    /// The common name of the subject. If there are several, the last one counts, as in Go.
    pub(crate) fn common_name(&self) -> Option<String> {
        let names = self.inner.tbs_certificate.subject.0.iter().rev();
        let mut attributes = names.flat_map(|name| name.0.iter());
        let value = &attributes.find(|one| one.oid == COMMON_NAME)?.value;
        let bytes = value.value();
        let text = match value.tag() {
            Tag::BmpString => {
                let (units, odd) = bytes.as_chunks::<2>();
                if !odd.is_empty() {
                    return None;
                }
                let units = units.iter().map(|unit| u16::from_be_bytes(*unit));
                char::decode_utf16(units).collect::<Result<_, _>>().ok()?
            }
            _ => String::from_utf8(bytes.to_vec()).ok()?,
        };
        Some(text).filter(|text| !text.is_empty())
    }

    /// The subject alternative names: IP addresses and DNS names.
    pub(crate) fn hosts(&self) -> Result<(Vec<IpAddr>, Vec<String>), Error> {
        let names = self
            .inner
            .tbs_certificate
            .get::<SubjectAltName>()
            .map_err(|error| Error::new(format!("x509: invalid names: {error}")))?;
        let (mut addresses, mut dns_names) = (Vec::new(), Vec::new());
        for name in names.into_iter().flat_map(|(_, names)| names.0) {
            match name {
                GeneralName::DnsName(name) => dns_names.push(name.as_str().to_owned()),
                GeneralName::IpAddress(address) => {
                    let bytes = address.as_bytes();
                    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    addresses.extend(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)));
                }
                _ => {}
            }
        }
        Ok((addresses, dns_names))
    }

    /// Checks that the certificate is valid now and for a purpose. webpki checks this for the
    /// certificates that it verifies.
    pub(crate) fn check_validity(&self, now: UnixTime, purpose: Purpose) -> Result<(), Error> {
        let validity = self.inner.tbs_certificate.validity;
        let now = now.as_secs();
        let (begin, end) = (validity.not_before, validity.not_after);
        if now < begin.to_unix_duration().as_secs() || now > end.to_unix_duration().as_secs() {
            return Err(Error::new(format!(
                "x509: certificate has expired or is not yet valid: it is valid from {begin} to {end}"
            )));
        }
        let purposes = self.inner.tbs_certificate.get::<ExtendedKeyUsage>();
        match purposes {
            Ok(Some((_, ExtendedKeyUsage(purposes))))
                if !purposes.contains(&purpose.id()) && !purposes.contains(&ANY_PURPOSE) =>
            {
                Err(Error::new(format!(
                    "x509: certificate specifies an incompatible key usage, expected {purpose:?}"
                )))
            }
            Ok(_) => Ok(()),
            Err(error) => Err(Error::new(format!("x509: invalid key usage: {error}"))),
        }
    }

    /// The serial number without leading zeros.
    fn serial(&self) -> &[u8] {
        without_zeros(self.inner.tbs_certificate.serial_number.as_bytes())
    }
}

fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}

/// Whether a certificate is valid for an IP address or a host name (Go `VerifyHostname`).
pub(crate) fn is_valid_for(der: &CertificateDer<'_>, host: &str) -> bool {
    let (Ok(certificate), Ok(name)) =
        (ParsedCertificate::try_from(der), ServerName::try_from(host))
    else {
        return false;
    };
    verify_server_name(&certificate, &name).is_ok()
}

/// The serial numbers in a certificate revocation list.
#[derive(Debug)]
pub(crate) struct Revoked {
    serials: BTreeSet<Vec<u8>>,
}

impl Revoked {
    /// Reads a list in DER.
    pub(crate) fn read(der: &[u8]) -> Result<Revoked, Error> {
        let list = CertificateList::from_der(der).map_err(|error| {
            Error::new(format!(
                "x509: malformed crl: {error}; expected a list in DER (`openssl crl -outform DER`)"
            ))
        })?;
        let revoked = list.tbs_cert_list.revoked_certificates;
        let serials = revoked
            .iter()
            .flatten()
            .map(|one| without_zeros(one.serial_number.as_bytes()).to_vec());
        Ok(Revoked {
            serials: serials.collect(),
        })
    }

    /// Returns an error if the certificate is in the list.
    pub(crate) fn check(&self, certificate: &Certificate) -> Result<(), Error> {
        let serial = certificate.serial();
        if !self.serials.contains(serial) {
            return Ok(());
        }
        let serial: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
        Err(Error::new(format!(
            "transport: certificate serial {serial} revoked"
        )))
    }
}
