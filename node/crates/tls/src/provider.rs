//! The cryptography of TLS: that of ring, with the signatures of the crate `x509` and the groups of
//! `key_exchange`.

use std::sync::Arc;

use rustls::SignatureScheme as Scheme;
use rustls::crypto::{CryptoProvider, ring};
use x509::Algorithm::{self, Ecdsa, Ed25519, RsaPkcs1, RsaPss};
use x509::Hash::{Sha256, Sha384, Sha512};

use crate::key_exchange;
use crate::settings::CipherSuites;

/// The signatures in handshakes, the preferred ones first.
pub(crate) const SCHEMES: [(Scheme, Algorithm); 10] = [
    (Scheme::ECDSA_NISTP384_SHA384, Ecdsa(Sha384)),
    (Scheme::ECDSA_NISTP256_SHA256, Ecdsa(Sha256)),
    (Scheme::ED25519, Ed25519),
    (Scheme::RSA_PSS_SHA512, RsaPss(Sha512)),
    (Scheme::RSA_PSS_SHA384, RsaPss(Sha384)),
    (Scheme::RSA_PSS_SHA256, RsaPss(Sha256)),
    (Scheme::RSA_PKCS1_SHA512, RsaPkcs1(Sha512)),
    (Scheme::RSA_PKCS1_SHA384, RsaPkcs1(Sha384)),
    (Scheme::RSA_PKCS1_SHA256, RsaPkcs1(Sha256)),
    (Scheme::ECDSA_NISTP521_SHA512, Ecdsa(Sha512)),
];

/// Gives our key exchanges to the libraries that configure TLS themselves: the clients of Kubernetes
/// and of object stores. A program calls it before it creates such a client.
pub fn install_for_libraries() {
    let provider = Arc::unwrap_or_clone(provider(&CipherSuites::default()));
    // This fails only if a provider is installed already.
    let _ = provider.install_default();
}

/// The cryptography with the enabled cipher suites.
pub(crate) fn provider(suites: &CipherSuites) -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "for its lack of post-quantum groups, which the next line adds")]
    let mut provider = ring::default_provider();
    provider.kx_groups = key_exchange::groups();
    provider.cipher_suites.retain(|suite| suites.allows(suite));
    Arc::new(provider)
}
