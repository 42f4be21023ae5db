//! Public keys, and the verification of signatures.

use std::ops::RangeInclusive;

use ring::digest;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};

use crate::Error;
use crate::der::{self, Der, INTEGER, Identifier, NULL, constructed};
use crate::ecdsa::Curve;

/// The supported lengths of RSA keys. Go also accepts shorter ones, from 1024 bits, but they are
/// weak, and ring does not support them.
///
/// A length is rounded up to whole bytes: some programs generate 2047 bits when asked for 2048.
pub const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

pub(crate) const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
pub(crate) const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
pub(crate) const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const DSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38, 4, 1];
const MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 8];

/// The identifiers of the three hashes are this and one more byte.
pub(crate) const SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublicKey {
    /// The numbers have no leading zeros.
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    Ecdsa {
        curve: Curve,
        point: Vec<u8>,
    },
    Ed25519(Vec<u8>),
    /// A key that verifies nothing, with a description of its kind.
    Other(String),
}

/// A hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// A signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    RsaPkcs1(Hash),
    /// The salt is as long as the hash.
    RsaPss(Hash),
    /// The signature is in DER.
    Ecdsa(Hash),
    Ed25519,
}

impl PublicKey {
    /// Parses a `SubjectPublicKeyInfo`.
    pub fn parse(der: &[u8]) -> Result<PublicKey, Error> {
        let parts = Der(der).sequence();
        let parts = parts.and_then(|mut parts| Some((parts.identifier()?, parts.bits()?)));
        let (Identifier { id, parameters }, (bytes, unused_bits)) =
            parts.ok_or_else(|| Error::malformed("spki"))?;
        let key = match id {
            RSA | EC | ED25519 | DSA if unused_bits > 0 => None,
            RSA => PublicKey::parse_pkcs1(bytes).filter(|_| parameters == NULL),
            EC => match Curve::named_by(parameters)? {
                Some(curve) => curve
                    .has_point(bytes)
                    .then(|| PublicKey::Ecdsa { curve, point: bytes.to_vec() }),
                None => Some(PublicKey::Other("ECDSA with P-224".to_owned())),
            },
            ED25519 => (parameters.is_empty() && bytes.len() == 32)
                .then(|| PublicKey::Ed25519(bytes.to_vec())),
            DSA => Der(parameters).sequence().and_then(|mut group| {
                (0..3).try_for_each(|_| group.positive().map(drop))?;
                Der(bytes).positive()?;
                Some(PublicKey::Other("DSA".to_owned()))
            }),
            _ => Some(PublicKey::Other(der::dotted(id))),
        };
        key.ok_or_else(|| Error::malformed("public key, or a compressed point"))
    }

    /// Parses an `RSAPublicKey`.
    pub fn parse_pkcs1(der: &[u8]) -> Option<PublicKey> {
        let mut numbers = Der(der).sequence()?;
        let modulus = numbers.positive()?;
        let exponent = numbers.positive()?;
        i64::try_from(der::to_u64(exponent)?).ok()?;
        Some(PublicKey::Rsa { modulus: modulus.to_vec(), exponent: exponent.to_vec() })
    }

    /// The length of an RSA key.
    pub fn rsa_bits(&self) -> Option<usize> {
        let PublicKey::Rsa { modulus, .. } = self else {
            return None;
        };
        Some(modulus.len() * 8 - modulus.first()?.leading_zeros() as usize)
    }

    /// Returns the reason if no signature can be verified with this key.
    pub fn check_supported(&self) -> Result<(), Error> {
        match (self, self.rsa_bits()) {
            (PublicKey::Other(kind), _) => Err(unsupported(kind)),
            (_, Some(bits)) if !RSA_BITS.contains(&bits.next_multiple_of(8)) => {
                Err(Error::new(format!(
                    "the RSA key has {bits} bits, and {} to {} are supported: create a certificate with such a key, or with an ECDSA key",
                    RSA_BITS.start(),
                    RSA_BITS.end()
                )))
            }
            (PublicKey::Rsa { exponent, .. }, _)
                if der::to_u64(exponent).is_none_or(|exponent| exponent >= 1 << 31) =>
            {
                Err(Error::new("crypto/rsa: public exponent too large"))
            }
            _ => Ok(()),
        }
    }

    /// Whether the owner of this key has signed the message.
    pub fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (self, algorithm) {
            (PublicKey::Rsa { modulus, exponent }, _) => {
                let parameters = match algorithm {
                    Algorithm::RsaPkcs1(Hash::Sha256) => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RsaPkcs1(Hash::Sha384) => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RsaPkcs1(Hash::Sha512) => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::RsaPss(Hash::Sha256) => &signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::RsaPss(Hash::Sha384) => &signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::RsaPss(Hash::Sha512) => &signature::RSA_PSS_2048_8192_SHA512,
                    Algorithm::Ecdsa(_) | Algorithm::Ed25519 => return false,
                };
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                self.check_supported().is_ok() && key.verify(parameters, message, signature).is_ok()
            }
            (PublicKey::Ecdsa { curve, point }, Algorithm::Ecdsa(hash)) => {
                curve.verify(hash, point, message, signature).is_some()
            }
            (PublicKey::Ed25519(key), Algorithm::Ed25519) => {
                let key = UnparsedPublicKey::new(&signature::ED25519, key);
                key.verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}

pub(crate) fn unsupported(kind: &str) -> Error {
    Error::new(format!(
        "the key has the unsupported algorithm {kind}; expected RSA, Ed25519, or ECDSA with P-256, P-384 or P-521"
    ))
}

impl Hash {
    pub(crate) fn of(self, message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message).as_ref().to_vec()
    }

    fn identified_by(identifier: &Identifier<'_>) -> Option<Hash> {
        match (identifier.id.strip_prefix(SHA2)?, identifier.parameters) {
            ([1], [] | NULL) => Some(Hash::Sha256),
            ([2], [] | NULL) => Some(Hash::Sha384),
            ([3], [] | NULL) => Some(Hash::Sha512),
            _ => None,
        }
    }
}

impl Algorithm {
    /// The algorithm of a certificate's signature.
    pub(crate) fn identified_by(identifier: &Identifier<'_>) -> Result<Algorithm, Error> {
        let insecure =
            |name| Error::new(format!("x509: cannot verify signature: insecure algorithm {name}"));
        let algorithm = match identifier.id {
            [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, number] => match number {
                4 => return Err(insecure("MD5-RSA")),
                5 => return Err(insecure("SHA1-RSA")),
                10 => pss_hash(identifier.parameters).map(Algorithm::RsaPss),
                11 => Some(Algorithm::RsaPkcs1(Hash::Sha256)),
                12 => Some(Algorithm::RsaPkcs1(Hash::Sha384)),
                13 => Some(Algorithm::RsaPkcs1(Hash::Sha512)),
                _ => None,
            },
            [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, rest @ ..] => match rest {
                [1] => return Err(insecure("ECDSA-SHA1")),
                [3, 2] => Some(Algorithm::Ecdsa(Hash::Sha256)),
                [3, 3] => Some(Algorithm::Ecdsa(Hash::Sha384)),
                [3, 4] => Some(Algorithm::Ecdsa(Hash::Sha512)),
                _ => None,
            },
            ED25519 if identifier.parameters.is_empty() => Some(Algorithm::Ed25519),
            _ => None,
        };
        algorithm.ok_or_else(|| {
            Error::new(format!(
                "x509: cannot verify signature: algorithm unimplemented: {} with these parameters",
                der::dotted(identifier.id)
            ))
        })
    }
}

/// Reads `RSASSA-PSS-params` in which the mask has the same hash, and the salt has its length.
fn pss_hash(parameters: &[u8]) -> Option<Hash> {
    let mut fields = Der(parameters).sequence()?;
    let hash = Hash::identified_by(&fields.read(constructed(0))?.identifier()?)?;
    let mask = fields.read(constructed(1))?.identifier()?;
    let mask_hash = Hash::identified_by(&Der(mask.parameters).identifier()?)?;
    let salt_bytes = usize::try_from(fields.read(constructed(2))?.i64(INTEGER)?).ok()?;
    let trailer = match fields.optional(constructed(3))? {
        Some(mut trailer) => trailer.i64(INTEGER)?,
        None => 1,
    };
    (mask.id == MGF1 && mask_hash == hash && salt_bytes == hash.of(&[]).len() && trailer == 1)
        .then_some(hash)
}
