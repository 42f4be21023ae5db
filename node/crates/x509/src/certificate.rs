//! A parsed certificate (Go `ParseCertificate`).

use std::net::IpAddr;

use crate::der::{self, Der, INTEGER, SEQUENCE, constructed, primitive};
use crate::extensions::Extensions;
use crate::public_key::{Algorithm, PublicKey};
use crate::{Error, names, time};

/// A certificate that Go can parse. It is not verified.
#[derive(Debug, Clone)]
pub struct Certificate {
    pub(crate) der: Vec<u8>,
    /// The bytes that the issuer has signed.
    pub(crate) signed: Vec<u8>,
    /// The error describes an algorithm that is not accepted.
    pub(crate) algorithm: Result<Algorithm, Error>,
    pub(crate) signature: Vec<u8>,
    /// 1, 2 or 3. Only version 3 has extensions.
    pub(crate) version: i64,
    /// Without leading zeros.
    pub(crate) serial: Vec<u8>,
    /// Names are compared in their encoded form.
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    pub(crate) issuer_common_name: String,
    pub(crate) common_name: String,
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
    pub(crate) key_der: Vec<u8>,
    pub(crate) key: PublicKey,
    pub(crate) extensions: Extensions,
}

/// The three parts of a certificate or a revocation list.
pub(crate) struct Signed<'a> {
    pub(crate) content: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(crate) fn read(der: &mut Der<'a>) -> Option<Signed<'a>> {
        let mut parts = der.sequence()?;
        Some(Signed {
            content: parts.whole()?,
            algorithm: parts.whole()?,
            signature: match parts.bits()? {
                (bytes, 0) => bytes,
                // No algorithm has such signatures.
                _ => &[],
            },
        })
    }
}

impl Certificate {
    /// Parses DER. The error names the malformed part.
    pub fn parse(der: &[u8]) -> Result<Certificate, Error> {
        let malformed = |part: &'static str| move || Error::malformed(part);
        let mut input = Der(der);
        let signed = Signed::read(&mut input).ok_or_else(malformed("certificate"))?;
        if !input.is_empty() {
            return Err(Error::new("x509: trailing data after the certificate"));
        }
        let fields = Der(signed.content).sequence();
        let mut fields = fields.ok_or_else(malformed("tbs certificate"))?;
        let version = version(&mut fields).ok_or_else(malformed("version"))?;
        let serial = fields.integer(INTEGER);
        let serial = serial.ok_or_else(malformed("serial number"))?;
        if der::is_negative(serial) {
            return Err(Error::new("x509: negative serial number"));
        }
        if fields.whole() != Some(signed.algorithm) {
            return Err(Error::new(
                "x509: inner and outer signature algorithm identifiers don't match",
            ));
        }
        let algorithm = Der(signed.algorithm).identifier();
        let algorithm = algorithm.ok_or_else(malformed("signature algorithm identifier"))?;
        let (issuer, issuer_common_name) =
            names::distinguished(&mut fields).ok_or_else(malformed("issuer"))?;
        let (not_before, not_after) = validity(&mut fields).ok_or_else(malformed("validity"))?;
        let (subject, common_name) =
            names::distinguished(&mut fields).ok_or_else(malformed("subject"))?;
        let key_der = fields.whole().ok_or_else(malformed("spki"))?;
        let extensions = extensions(fields, version).ok_or_else(malformed("extensions"))?;
        Ok(Certificate {
            der: der.to_vec(),
            signed: signed.content.to_vec(),
            algorithm: Algorithm::identified_by(&algorithm),
            signature: signed.signature.to_vec(),
            version,
            serial: der::without_zeros(serial).to_vec(),
            issuer: issuer.to_vec(),
            subject: subject.to_vec(),
            issuer_common_name,
            common_name,
            not_before,
            not_after,
            key_der: key_der.to_vec(),
            key: PublicKey::parse(key_der)?,
            extensions: Extensions::read(extensions)?,
        })
    }

    /// The name of the subject, in DER.
    pub fn subject(&self) -> &[u8] {
        &self.subject
    }

    /// The common name of the subject; the last one if there are several, and empty if there is none.
    pub fn common_name(&self) -> &str {
        &self.common_name
    }

    /// The key of the subject.
    pub fn public_key(&self) -> &PublicKey {
        &self.key
    }

    /// The IP addresses among the subject alternative names.
    pub fn addresses(&self) -> &[IpAddr] {
        &self.extensions.names.addresses
    }

    /// The DNS names among the subject alternative names.
    pub fn dns_names(&self) -> &[String] {
        &self.extensions.names.dns
    }

    /// Whether the certificate is for this IP address or host name (Go `VerifyHostname`).
    pub fn is_valid_for(&self, host: &str) -> bool {
        self.extensions.names.include(host)
    }

    /// Whether it names itself as its issuer. The signature is not verified.
    pub fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    /// The end of the period of validity, in seconds since 1970.
    pub fn not_after(&self) -> i64 {
        self.not_after
    }

    /// Whether `now`, in seconds since 1970, is within the period of validity. Go's clock has
    /// fractions of a second, so the last second is not.
    pub fn is_valid_at(&self, now: i64) -> bool {
        (self.not_before..self.not_after).contains(&now)
    }
}

fn version(fields: &mut Der<'_>) -> Option<i64> {
    let number = match fields.optional(constructed(0))? {
        Some(mut version) => version.i64(INTEGER)?,
        None => 0,
    };
    (0..3).contains(&number).then(|| number + 1)
}

fn validity(fields: &mut Der<'_>) -> Option<(i64, i64)> {
    let mut times = fields.sequence()?;
    Some((time::read(&mut times)?, time::read(&mut times)?))
}

/// Finds the list of extensions in the fields after the key.
fn extensions(mut fields: Der<'_>, version: i64) -> Option<Der<'_>> {
    if version > 1 {
        // The unique identifiers of the issuer and the subject.
        fields.optional(primitive(1))?;
        fields.optional(primitive(2))?;
    }
    if version == 3 && fields.is_at(constructed(3)) {
        fields.read(constructed(3))?.read(SEQUENCE)
    } else {
        Some(Der(&[]))
    }
}
