//! Certificates and keys, read and verified by the rules of Go's `crypto/x509` and `encoding/pem`.
//!
//! ```text
//!  file ──▶ Pem ──▶ Certificate ──▶ Trusted::verify(chain, purpose, now)
//!            └────▶ PrivateKey  ──▶ sign
//! ```
//!
//! Users bring the certificates that worked with etcd, and rely on the refusals of etcd. Go differs
//! from RFC 5280 and from the rules of the web in both directions, so this crate follows Go
//! (decision 27). The program in `tests/tools/certificates` generates cases with Go's verdict, and the
//! tests of the crate `tls` compare them.
//!
//! The cryptography is that of ring and RustCrypto. Not in this crate: files, clocks and TLS.
#![forbid(unsafe_code)]

mod certificate;
mod chain;
mod constraints;
mod crl;
mod der;
mod ecdsa;
mod extensions;
#[cfg(test)]
mod fuzz;
mod names;
mod pem;
mod policies;
mod private_key;
mod public_key;
mod rsa;
mod time;
mod uri;

pub use certificate::Certificate;
pub use chain::{Purpose, Rejected, Trusted};
pub use crl::Revoked;
pub use ecdsa::Curve;
pub use pem::{Block, Pem};
pub use private_key::PrivateKey;
pub use public_key::{Algorithm, Hash, PublicKey, RSA_BITS};

// For `quorate reference limits`.
pub use chain::{COMPARISONS_MAX, ISSUERS_MAX};

/// Data that cannot be used. The text never contains a part of a private key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    fn new(text: impl Into<String>) -> Error {
        Error(text.into())
    }

    fn malformed(part: &str) -> Error {
        Error(format!("x509: malformed {part}"))
    }
}
