//! The certificates of a cluster: a certificate authority (CA), the certificates that it issues, and
//! the replacement of both while members and clients use them.
//!
//! ```text
//! CA of the operator ─┐                          ┌─▶ Secret of the members
//! user's Secrets     ─┼─▶ Source ─▶ next_content ┤
//! cert-manager       ─┘                          └─▶ Secret of the clients
//! ```
//!
//! [`next_content`] compares the content of a Secret with its source and returns the next content, one
//! step at a time. It is a function of its arguments; only keys and serial numbers are random.
//! Each certificate passes [`check()`], the loader and verifier of the members, before it is returned.
//!
//! Keys are ECDSA with P-256, which every TLS library supports. Texts are PEM, times are seconds since
//! 1970. This crate reads no clock and no API server: `quorate-operator` stores the Secrets.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod authority;
mod check;
mod issue;
mod parsed;
mod rollover;

pub use authority::{new_authority, next_authority};
pub use check::{check, read_authorities, usable_until_s};
pub use issue::{Period, Subject, issue};
pub use parsed::{common_name, first_certificate, valid_since_s};
pub use rollover::{Content, Leaf, Next, Rollover, Source, next_client_content, next_content};

/// A certificate and its private key, both in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPair {
    /// May be followed by intermediate certificates.
    pub certificate: String,
    pub key: String,
}

impl std::fmt::Debug for KeyPair {
    /// Without the key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyPair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A certificate that cannot be read or issued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("there is no certificate in PEM")]
    NoCertificate,
    #[error("there is no private key in PEM")]
    NoKey,
    #[error("the certificate is malformed: {0}")]
    Malformed(String),
    /// The members' loader rejects it.
    #[error("members cannot load it: {0}")]
    Load(String),
    #[error("it has {found} certificates, expected at most {most}")]
    TooMany { found: usize, most: usize },
    #[error("the certificate lacks the names {0}; issue one that has them")]
    Names(String),
    #[error("{which} is valid only from {since} until {until}; replace it")]
    Validity { which: String, since: String, until: String },
    /// The members' verifier rejects it.
    #[error(
        "the certificate was not issued by an authority in ca.crt, or members reject its chain ({0}); add the authority there, or the intermediate certificates to tls.crt"
    )]
    Chain(String),
    #[error("the certificate lacks the extended key usage {0}; issue one that has it")]
    Usage(&'static str),
    #[error("cannot issue a certificate: {0}")]
    Issue(String),
}
