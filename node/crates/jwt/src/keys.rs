//! The signing methods and their keys.

use std::ops::RangeInclusive;

use der::Decode as _;
use der::asn1::UintRef;
use p521::ecdsa::signature::{Signer as _, Verifier as _};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED,
    ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384,
    RSA_PSS_SHA512, RsaEncoding, RsaKeyPair, UnparsedPublicKey, VerificationAlgorithm,
};

/// The sizes of public keys that `ring` supports. It signs with keys of up to 4096 bits.
const RSA_MODULUS_BYTES: RangeInclusive<usize> = 2048 / 8..=8192 / 8;

/// The first byte of a point that consists of both coordinates. `ring` and Go read no other form.
const UNCOMPRESSED_POINT: u8 = 4;

/// A signing method of etcd 3.7.
pub(crate) struct Method {
    /// The value of `sign-method`, and of `alg` in the header of a token.
    pub(crate) name: &'static str,
    pub(crate) algorithm: Algorithm,
}

pub(crate) enum Algorithm {
    Hmac(&'static hmac::Algorithm),
    Rsa {
        sign: &'static dyn RsaEncoding,
        verify: &'static dyn VerificationAlgorithm,
    },
    /// ECDSA on a curve that `ring` has.
    Ecdsa {
        curve: Curve,
        sign: &'static EcdsaSigningAlgorithm,
        verify: &'static dyn VerificationAlgorithm,
    },
    /// ECDSA on the curve P-521.
    P521,
    Ed25519,
}

#[derive(Clone, Copy)]
pub(crate) enum Curve {
    P256,
    P384,
}

static METHODS: [Method; 13] = [
    hmac("HS256", &hmac::HMAC_SHA256),
    hmac("HS384", &hmac::HMAC_SHA384),
    hmac("HS512", &hmac::HMAC_SHA512),
    rsa("RS256", &RSA_PKCS1_SHA256, &RSA_PKCS1_2048_8192_SHA256),
    rsa("RS384", &RSA_PKCS1_SHA384, &RSA_PKCS1_2048_8192_SHA384),
    rsa("RS512", &RSA_PKCS1_SHA512, &RSA_PKCS1_2048_8192_SHA512),
    rsa("PS256", &RSA_PSS_SHA256, &RSA_PSS_2048_8192_SHA256),
    rsa("PS384", &RSA_PSS_SHA384, &RSA_PSS_2048_8192_SHA384),
    rsa("PS512", &RSA_PSS_SHA512, &RSA_PSS_2048_8192_SHA512),
    Method {
        name: "ES256",
        algorithm: Algorithm::Ecdsa {
            curve: Curve::P256,
            sign: &ECDSA_P256_SHA256_FIXED_SIGNING,
            verify: &ECDSA_P256_SHA256_FIXED,
        },
    },
    Method {
        name: "ES384",
        algorithm: Algorithm::Ecdsa {
            curve: Curve::P384,
            sign: &ECDSA_P384_SHA384_FIXED_SIGNING,
            verify: &ECDSA_P384_SHA384_FIXED,
        },
    },
    Method {
        name: "ES512",
        algorithm: Algorithm::P521,
    },
    Method {
        name: "EdDSA",
        algorithm: Algorithm::Ed25519,
    },
];

const fn hmac(name: &'static str, algorithm: &'static hmac::Algorithm) -> Method {
    Method {
        name,
        algorithm: Algorithm::Hmac(algorithm),
    }
}

const fn rsa(
    name: &'static str,
    sign: &'static dyn RsaEncoding,
    verify: &'static dyn VerificationAlgorithm,
) -> Method {
    Method {
        name,
        algorithm: Algorithm::Rsa { sign, verify },
    }
}

impl Method {
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        METHODS.iter().find(|method| method.name == name)
    }

    /// The names of all methods.
    pub(crate) fn names() -> String {
        METHODS.each_ref().map(|method| method.name).join(", ")
    }
}

/// A private key, or the secret of an HMAC.
pub(crate) enum Signer {
    Hmac(hmac::Key),
    Rsa(&'static dyn RsaEncoding, Box<RsaKeyPair>),
    Ecdsa(EcdsaKeyPair),
    P521(p521::ecdsa::SigningKey),
    Ed25519(Ed25519KeyPair),
}

impl Signer {
    /// Returns `None` if the system has no random numbers.
    pub(crate) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Hmac(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Self::Rsa(encoding, pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(*encoding, &random, message, &mut signature)
                    .ok()?;
                Some(signature)
            }
            Self::Ecdsa(pair) => Some(pair.sign(&random, message).ok()?.as_ref().to_vec()),
            Self::P521(key) => Some(key.try_sign(message).ok()?.to_bytes().to_vec()),
            Self::Ed25519(pair) => Some(pair.sign(message).as_ref().to_vec()),
        }
    }
}

/// The public key, or the secret of an HMAC.
pub(crate) struct Verifier {
    algorithm: &'static Algorithm,
    /// As in the field `subjectPublicKey` of a certificate.
    key: Vec<u8>,
}

impl Verifier {
    pub(crate) fn new(algorithm: &'static Algorithm, key: Vec<u8>) -> Self {
        Self { algorithm, key }
    }

    /// Whether a public key is valid and has a size that is supported. Otherwise every token would
    /// be rejected.
    pub(crate) fn is_valid(&self) -> bool {
        match self.algorithm {
            Algorithm::Hmac(_) => true,
            Algorithm::Rsa { .. } => Vec::<UintRef<'_>>::from_der(&self.key).is_ok_and(|parts| {
                parts.len() == 2 && RSA_MODULUS_BYTES.contains(&parts[0].as_bytes().len())
            }),
            Algorithm::Ecdsa { .. } => self.key.first() == Some(&UNCOMPRESSED_POINT),
            Algorithm::P521 => {
                self.key.first() == Some(&UNCOMPRESSED_POINT)
                    && p521::ecdsa::VerifyingKey::from_sec1_bytes(&self.key).is_ok()
            }
            Algorithm::Ed25519 => self.key.len() == 32,
        }
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(crate) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self.algorithm {
            Algorithm::Hmac(algorithm) => {
                hmac::verify(&hmac::Key::new(**algorithm, &self.key), message, signature).is_ok()
            }
            Algorithm::Rsa { verify, .. } | Algorithm::Ecdsa { verify, .. } => {
                UnparsedPublicKey::new(*verify, &self.key)
                    .verify(message, signature)
                    .is_ok()
            }
            Algorithm::P521 => verify_p521(&self.key, message, signature).is_ok(),
            Algorithm::Ed25519 => UnparsedPublicKey::new(&signature::ED25519, &self.key)
                .verify(message, signature)
                .is_ok(),
        }
    }
}

fn verify_p521(
    key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Result<(), p521::ecdsa::signature::Error> {
    let signature = p521::ecdsa::Signature::from_slice(signature)?;
    p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify(message, &signature)
}
