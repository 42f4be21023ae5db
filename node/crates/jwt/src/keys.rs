//! The signing methods and their keys.

use ring::hmac;
use x509::Algorithm::{Ecdsa, Ed25519, RsaPkcs1, RsaPss};
use x509::Hash::{Sha256, Sha384, Sha512};
use x509::{PrivateKey, PublicKey};

/// A signing method of etcd 3.7.
pub(crate) struct Method {
    /// The value of `sign-method`, and of `alg` in the header of a token.
    pub(crate) name: &'static str,
    pub(crate) algorithm: Algorithm,
}

pub(crate) enum Algorithm {
    Hmac(&'static hmac::Algorithm),
    Signature(x509::Algorithm),
}

static METHODS: [Method; 13] = [
    hmac("HS256", &hmac::HMAC_SHA256),
    hmac("HS384", &hmac::HMAC_SHA384),
    hmac("HS512", &hmac::HMAC_SHA512),
    signature("RS256", RsaPkcs1(Sha256)),
    signature("RS384", RsaPkcs1(Sha384)),
    signature("RS512", RsaPkcs1(Sha512)),
    signature("PS256", RsaPss(Sha256)),
    signature("PS384", RsaPss(Sha384)),
    signature("PS512", RsaPss(Sha512)),
    signature("ES256", Ecdsa(Sha256)),
    signature("ES384", Ecdsa(Sha384)),
    signature("ES512", Ecdsa(Sha512)),
    signature("EdDSA", Ed25519),
];

const fn hmac(name: &'static str, algorithm: &'static hmac::Algorithm) -> Method {
    Method { name, algorithm: Algorithm::Hmac(algorithm) }
}

const fn signature(name: &'static str, algorithm: x509::Algorithm) -> Method {
    Method { name, algorithm: Algorithm::Signature(algorithm) }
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
    Key(x509::Algorithm, PrivateKey),
}

impl Signer {
    /// Returns `None` if the system has no random numbers.
    pub(crate) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Hmac(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Self::Key(algorithm, key) => {
                let signature = key.sign(*algorithm, message)?;
                match key.public_key() {
                    PublicKey::Ecdsa { curve, .. } => curve.signature_to_fixed(&signature),
                    _ => Some(signature),
                }
            }
        }
    }
}

/// The public key, or the secret of an HMAC.
pub(crate) enum Verifier {
    Hmac(hmac::Key),
    Key(x509::Algorithm, PublicKey),
}

impl Verifier {
    pub(crate) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Hmac(key) => hmac::verify(key, message, signature).is_ok(),
            Self::Key(algorithm, key @ PublicKey::Ecdsa { curve, .. }) => curve
                .signature_to_der(signature)
                .is_some_and(|signature| key.verify(*algorithm, message, &signature)),
            Self::Key(algorithm, key) => key.verify(*algorithm, message, signature),
        }
    }
}
