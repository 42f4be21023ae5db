//! Private keys in the forms PKCS #1, PKCS #8 and SEC 1, and signing.
//!
//! As in Go, the content decides the form, not the label of the PEM block, and the public key is
//! computed, not read.

use std::fmt;

use p521::ecdsa::signature::Signer as _;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};

use crate::der::{self, Der, INTEGER, OCTET_STRING, SEQUENCE, constructed};
use crate::ecdsa::Curve;
use crate::public_key::{self, Algorithm, EC, ED25519, PublicKey, RSA};
use crate::{Error, rsa};

/// A private key that can sign.
pub struct PrivateKey {
    public: PublicKey,
    secret: Secret,
}

enum Secret {
    Rsa(Box<rsa::Key>),
    Ecdsa(Box<EcdsaKeyPair>),
    P521(Box<p521::ecdsa::SigningKey>),
    Ed25519(Box<Ed25519KeyPair>),
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

impl PrivateKey {
    /// Parses DER.
    pub fn parse(der: &[u8]) -> Result<PrivateKey, Error> {
        let mut fields = Der(der).sequence().ok_or_else(malformed)?;
        fields.i64(INTEGER).ok_or_else(malformed)?;
        if fields.is_at(INTEGER) {
            return pkcs1(der);
        }
        if !fields.is_at(SEQUENCE) {
            return sec1(der, None);
        }
        let algorithm = fields.identifier().ok_or_else(malformed)?;
        let inner = fields.read(OCTET_STRING).ok_or_else(malformed)?.0;
        match algorithm.id {
            RSA => pkcs1(inner),
            EC => {
                let is_named = Der(algorithm.parameters).oid().is_some();
                sec1(inner, is_named.then_some(algorithm.parameters))
            }
            ED25519 if algorithm.parameters.is_empty() => ed25519(inner).ok_or_else(malformed),
            id => Err(public_key::unsupported(&der::dotted(id))),
        }
    }

    /// The key that verifies the signatures of this one.
    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// Whether the key can sign with this algorithm. An ECDSA key signs with the hash of its curve.
    pub fn supports(&self, algorithm: Algorithm) -> bool {
        match (&self.public, algorithm) {
            (PublicKey::Rsa { .. }, Algorithm::RsaPkcs1(_) | Algorithm::RsaPss(_))
            | (PublicKey::Ed25519(_), Algorithm::Ed25519) => true,
            (PublicKey::Ecdsa { curve, .. }, Algorithm::Ecdsa(hash)) => curve.hash() == hash,
            _ => false,
        }
    }

    /// Returns `None` if the algorithm is not supported, or the system has no random numbers.
    pub fn sign(&self, algorithm: Algorithm, message: &[u8]) -> Option<Vec<u8>> {
        if !self.supports(algorithm) {
            return None;
        }
        match &self.secret {
            Secret::Rsa(key) => key.sign(&self.public, algorithm, message),
            Secret::Ecdsa(key) => {
                let signature = key.sign(&SystemRandom::new(), message).ok()?;
                Some(signature.as_ref().to_vec())
            }
            Secret::P521(key) => {
                let signature: p521::ecdsa::Signature = key.try_sign(message).ok()?;
                Some(signature.to_der().as_bytes().to_vec())
            }
            Secret::Ed25519(key) => Some(key.sign(message).as_ref().to_vec()),
        }
    }
}

fn malformed() -> Error {
    Error::new("the key is damaged, or is not in the form PKCS #1, PKCS #8 or SEC 1")
}

fn pkcs1(der: &[u8]) -> Result<PrivateKey, Error> {
    let (public, key) = rsa::Key::parse(der)?;
    Ok(PrivateKey { public, secret: Secret::Rsa(Box::new(key)) })
}

/// `outer` is the curve in the PKCS #8 structure around the key.
fn sec1(der: &[u8], outer: Option<&[u8]>) -> Result<PrivateKey, Error> {
    let read = || {
        let mut fields = Der(der).sequence()?;
        fields.i64(INTEGER).filter(|version| *version == 1)?;
        let scalar = fields.read(OCTET_STRING)?.0;
        let inner = fields.optional(constructed(0))?;
        if let Some(mut point) = fields.optional(constructed(1))? {
            point.bits()?;
        }
        Some((scalar, inner.map(|inner| inner.0)))
    };
    let (scalar, inner) = read().ok_or_else(malformed)?;
    let curve = Curve::named_by(outer.or(inner).unwrap_or_default())?;
    let curve = curve.ok_or_else(|| public_key::unsupported("ECDSA with P-224"))?;
    ecdsa(curve, scalar).ok_or_else(malformed)
}

fn ecdsa(curve: Curve, scalar: &[u8]) -> Option<PrivateKey> {
    // Some programs write more or fewer leading zeros than the length of the curve requires.
    let scalar = der::padded(scalar, curve.bytes())?;
    let point = curve.point_of(&scalar)?;
    let with_ring = |algorithm| {
        let random = SystemRandom::new();
        let key =
            EcdsaKeyPair::from_private_key_and_public_key(algorithm, &scalar, &point, &random);
        Some(Secret::Ecdsa(Box::new(key.ok()?)))
    };
    let secret = match curve {
        Curve::P256 => with_ring(&signature::ECDSA_P256_SHA256_ASN1_SIGNING)?,
        Curve::P384 => with_ring(&signature::ECDSA_P384_SHA384_ASN1_SIGNING)?,
        Curve::P521 => Secret::P521(Box::new(p521::ecdsa::SigningKey::from_slice(&scalar).ok()?)),
    };
    let public = PublicKey::Ecdsa { curve, point };
    Some(PrivateKey { public, secret })
}

fn ed25519(der: &[u8]) -> Option<PrivateKey> {
    let key = Ed25519KeyPair::from_seed_unchecked(Der(der).read(OCTET_STRING)?.0).ok()?;
    Some(PrivateKey {
        public: PublicKey::Ed25519(key.public_key().as_ref().to_vec()),
        secret: Secret::Ed25519(Box::new(key)),
    })
}
