//! Certificate revocation lists (Go `ParseRevocationList`).
//!
//! etcd compares only serial numbers: it checks neither the issuer of the list, nor its signature or
//! its dates.

use std::collections::BTreeSet;

use crate::certificate::{Certificate, Signed};
use crate::der::{self, Der, INTEGER, SEQUENCE, constructed};
use crate::extensions::{AUTHORITY_KEY_ID, Extension, authority_key_id};
use crate::{Error, Pem, names, time};

const CRL_NUMBER: &[u8] = &[0x55, 29, 20];
const REASON_CODE: &[u8] = &[0x55, 29, 21];
const ENUMERATED: u8 = 10;

/// The serial numbers in a certificate revocation list.
#[derive(Debug)]
pub struct Revoked {
    serials: BTreeSet<Vec<u8>>,
}

impl Revoked {
    /// Reads a list of version 2 in DER.
    pub fn parse(der: &[u8]) -> Result<Revoked, Error> {
        let signed = Signed::read(&mut Der(der));
        let Some((signed, mut fields)) = signed.and_then(|signed| {
            let fields = Der(signed.content).sequence()?;
            Some((signed, fields))
        }) else {
            let found = if Pem::parse(der).blocks.is_empty() { "" } else { "the file is PEM; " };
            return Err(Error::new(format!(
                "x509: malformed crl: {found}expected a list in DER (`openssl crl -outform DER`)"
            )));
        };
        if fields.i64(INTEGER) != Some(1) {
            return Err(Error::new(
                "x509: unsupported crl version: expected version 2, which `openssl ca` writes if `crlnumber` is set",
            ));
        }
        let serials = serials(fields, signed.algorithm).ok_or_else(|| Error::malformed("crl"))?;
        Ok(Revoked { serials: serials.into_iter().collect() })
    }

    /// Returns an error if the certificate is in the list.
    pub fn check(&self, certificate: &Certificate) -> Result<(), Error> {
        if !self.serials.contains(&certificate.serial) {
            return Ok(());
        }
        let serial = certificate.serial.iter();
        let serial: String = serial.map(|byte| format!("{byte:02x}")).collect();
        Err(Error::new(format!("transport: certificate serial {serial} revoked")))
    }
}

/// Reads the fields after the version.
fn serials(mut fields: Der<'_>, algorithm: &[u8]) -> Option<Vec<Vec<u8>>> {
    Der(fields.whole().filter(|inner| *inner == algorithm)?).identifier()?;
    names::distinguished(&mut fields)?;
    time::read(&mut fields)?;
    if fields.is_at(time::UTC_TIME) || fields.is_at(time::GENERALIZED_TIME) {
        time::read(&mut fields)?;
    }
    let entries = fields.optional(SEQUENCE)?.unwrap_or(Der(&[]));
    if let Some(mut extensions) = fields.optional(constructed(0))? {
        for mut extension in extensions.sequence()?.all(Extension::read)? {
            match extension.id {
                AUTHORITY_KEY_ID if extension.is_critical => return None,
                AUTHORITY_KEY_ID => authority_key_id(extension.value)?,
                CRL_NUMBER => extension.value.integer(INTEGER)?,
                _ => continue,
            };
        }
    }
    entries.all(entry)
}

fn entry(entries: &mut Der<'_>) -> Option<Vec<u8>> {
    let mut fields = entries.sequence()?;
    let serial = fields.integer(INTEGER)?;
    time::read(&mut fields)?;
    let extensions = fields.optional(SEQUENCE)?.unwrap_or(Der(&[]));
    for mut extension in extensions.all(Extension::read)? {
        if extension.id == REASON_CODE {
            extension.value.i64(ENUMERATED)?;
        }
    }
    Some(magnitude(serial))
}

/// etcd ignores the sign of a serial number.
fn magnitude(integer: &[u8]) -> Vec<u8> {
    let mut bytes = integer.to_vec();
    if der::is_negative(integer) {
        let mut carry = true;
        for byte in bytes.iter_mut().rev() {
            (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
        }
    }
    der::without_zeros(&bytes).to_vec()
}
