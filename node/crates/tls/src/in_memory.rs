//! The loader and the verifiers of a member, for PEM texts that are in no file.
//!
//! The operator checks certificates with them before it gives them to members, and uses them for its
//! own connections. Times are seconds since 1970.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;

use crate::error::{Error, reason};
use crate::key::Identity;
use crate::provider::provider;
use crate::settings::{AllowedNames, CipherSuites};
use crate::trusted;
use crate::verify::{ClientVerifier, ServerVerifier};

/// Checks that a member can load a certificate and its key.
pub fn check_key_pair(chain: &str, key: &str) -> Result<(), Error> {
    Identity::parse(chain.as_bytes(), key.as_bytes()).map(drop)
}

/// Checks that a member can load a file of trusted certificates.
pub fn check_authorities(authorities: &str) -> Result<(), Error> {
    trusted::parse(authorities.as_bytes()).map(drop)
}

/// Verifies the certificates of a client, as a member with these authorities does.
pub fn verify_client(chain: &str, authorities: &str, now_s: u64) -> Result<(), Error> {
    let trusted = trusted::parse(authorities.as_bytes())?;
    let verifier = ClientVerifier::new(trusted, AllowedNames::All, None);
    let (leaf, others) = split(chain)?;
    let verified = verifier.verify_client_cert(&leaf, &others, time(now_s));
    verified.map(drop).map_err(rejected)
}

/// Verifies the certificates of the server `name`, as a member with these authorities does.
pub fn verify_server(chain: &str, authorities: &str, name: &str, now_s: u64) -> Result<(), Error> {
    let name = ServerName::try_from(name)
        .map_err(|_| Error::new(format!("{name:?} is not a valid host name for TLS")))?;
    let (leaf, others) = split(chain)?;
    let verifier = server_verifier(authorities)?;
    let verified = verifier.verify_server_cert(&leaf, &others, &name, &[], time(now_s));
    verified.map(drop).map_err(rejected)
}

/// The configuration of a client with this certificate that trusts these authorities.
pub fn client_config(chain: &str, key: &str, authorities: &str) -> Result<ClientConfig, Error> {
    let identity = Identity::parse(chain.as_bytes(), key.as_bytes())?;
    let builder = ClientConfig::builder_with_provider(provider(&CipherSuites::default()));
    Ok(builder
        .with_safe_default_protocol_versions()
        .map_err(rejected)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(server_verifier(authorities)?))
        .with_client_cert_resolver(identity.into_resolver()))
}

fn server_verifier(authorities: &str) -> Result<ServerVerifier, Error> {
    let trusted = trusted::parse(authorities.as_bytes())?;
    Ok(ServerVerifier::new(trusted, AllowedNames::All))
}

/// The first certificate, and the others.
fn split(chain: &str) -> Result<(CertificateDer<'static>, Vec<CertificateDer<'static>>), Error> {
    let blocks = x509::Pem::parse(chain.as_bytes()).blocks.into_iter();
    let blocks = blocks.filter(|block| block.label == "CERTIFICATE");
    let mut all = blocks.map(|block| CertificateDer::from(block.der));
    let leaf = all.next().ok_or_else(|| Error::new("there is no certificate"))?;
    Ok((leaf, all.collect()))
}

fn time(now_s: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(now_s))
}

fn rejected(error: rustls::Error) -> Error {
    Error::new(reason(&std::io::Error::other(error)))
}
