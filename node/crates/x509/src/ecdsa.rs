//! ECDSA with every pair of P-256, P-384, P-521 and SHA-256, SHA-384, SHA-512, as in Go.
//!
//! ring is faster, but has neither P-521 nor SHA-512, and cannot compute a public key.

use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::signature::{self, UnparsedPublicKey};

use crate::Error;
use crate::der::{self, Der};
use crate::public_key::Hash;

/// The first byte of a point that consists of both coordinates. Go reads no other form.
const UNCOMPRESSED: u8 = 4;

/// An elliptic curve of NIST.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Curve {
    P256,
    P384,
    P521,
}

/// Evaluates an expression in which `$module` is the module `ecdsa` of the curve's crate.
macro_rules! on_curve {
    ($curve:expr, $module:ident => $expression:expr) => {
        match $curve {
            Curve::P256 => {
                use p256::ecdsa as $module;
                $expression
            }
            Curve::P384 => {
                use p384::ecdsa as $module;
                $expression
            }
            Curve::P521 => {
                use p521::ecdsa as $module;
                $expression
            }
        }
    };
}

impl Curve {
    /// The curve that the parameters of a key name. `None` is P-224, which only Go has.
    pub(crate) fn named_by(parameters: &[u8]) -> Result<Option<Curve>, Error> {
        match Der(parameters).oid() {
            Some([0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7]) => Ok(Some(Curve::P256)),
            Some([0x2b, 0x81, 4, 0, 34]) => Ok(Some(Curve::P384)),
            Some([0x2b, 0x81, 4, 0, 35]) => Ok(Some(Curve::P521)),
            Some([0x2b, 0x81, 4, 0, 33]) => Ok(None),
            Some(id) => Err(Error::new(format!(
                "x509: unsupported elliptic curve {}; expected P-256, P-384 or P-521",
                der::dotted(id)
            ))),
            None => Err(Error::new(
                "x509: invalid ECDSA parameters: expected the name of a curve (`openssl ec -param_enc named_curve`)",
            )),
        }
    }

    /// The hash that TLS 1.3 and JSON Web Tokens use with this curve.
    pub fn hash(self) -> Hash {
        match self {
            Curve::P256 => Hash::Sha256,
            Curve::P384 => Hash::Sha384,
            Curve::P521 => Hash::Sha512,
        }
    }

    /// Converts a signature from DER to two numbers of fixed length.
    pub fn signature_to_fixed(self, der: &[u8]) -> Option<Vec<u8>> {
        on_curve!(self, on => Some(on::Signature::from_der(der).ok()?.to_bytes().to_vec()))
    }

    /// Converts a signature from two numbers of fixed length to DER.
    pub fn signature_to_der(self, fixed: &[u8]) -> Option<Vec<u8>> {
        on_curve!(self, on => {
            Some(on::Signature::from_slice(fixed).ok()?.to_der().as_bytes().to_vec())
        })
    }

    /// The length of a coordinate and of a private key.
    pub(crate) fn bytes(self) -> usize {
        match self {
            Curve::P256 => 32,
            Curve::P384 => 48,
            Curve::P521 => 66,
        }
    }

    pub(crate) fn has_point(self, point: &[u8]) -> bool {
        point.first() == Some(&UNCOMPRESSED)
            && on_curve!(self, on => on::VerifyingKey::from_sec1_bytes(point).is_ok())
    }

    /// The public key of a private key.
    pub(crate) fn point_of(self, scalar: &[u8]) -> Option<Vec<u8>> {
        on_curve!(self, on => {
            let key = on::SigningKey::from_slice(scalar).ok()?;
            Some(on::VerifyingKey::from(&key).to_sec1_point(false).as_bytes().to_vec())
        })
    }

    pub(crate) fn verify(self, hash: Hash, point: &[u8], message: &[u8], der: &[u8]) -> Option<()> {
        let algorithm = match (self, hash) {
            (Curve::P256, Hash::Sha256) => &signature::ECDSA_P256_SHA256_ASN1,
            (Curve::P256, Hash::Sha384) => &signature::ECDSA_P256_SHA384_ASN1,
            (Curve::P384, Hash::Sha256) => &signature::ECDSA_P384_SHA256_ASN1,
            (Curve::P384, Hash::Sha384) => &signature::ECDSA_P384_SHA384_ASN1,
            _ => {
                let digest = hash.of(message);
                return on_curve!(self, on => {
                    let key = on::VerifyingKey::from_sec1_bytes(point).ok()?;
                    key.verify_prehash(&digest, &on::Signature::from_der(der).ok()?).ok()
                });
            }
        };
        let key = UnparsedPublicKey::new(algorithm, point);
        key.verify(message, der).ok()
    }
}
