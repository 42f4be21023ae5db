//! The verification of certificates, in both directions.
//!
//! The crate `x509` verifies the chain. In addition, and as in etcd, a verified certificate needs one
//! of the allowed names, and that of a client must not be revoked.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, PeerMisbehaved, SignatureScheme,
};
use x509::{Algorithm, Certificate, PublicKey, Purpose, RSA_BITS, Rejected, Revoked, Trusted};

use crate::error::{Error, refused};
use crate::provider::SCHEMES;
use crate::settings::{AllowedNames, Version};

impl AllowedNames {
    /// Rejects a certificate without an allowed name. As in Go, the other side receives the alert
    /// `bad certificate`.
    fn check(&self, certificate: &Certificate) -> Result<(), rustls::Error> {
        let allowed = match self {
            AllowedNames::All => true,
            AllowedNames::CommonNames(names) => {
                names.iter().any(|name| name == certificate.common_name())
            }
            AllowedNames::Hostnames(names) => {
                names.iter().any(|name| certificate.is_valid_for(name))
            }
        };
        if allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trusted: Trusted,
    subjects: Vec<DistinguishedName>,
    allowed: AllowedNames,
    revoked: Option<Revoked>,
}

impl ClientVerifier {
    pub(crate) fn new(trusted: Trusted, allowed: AllowedNames, revoked: Option<Revoked>) -> Self {
        let certificates = trusted.certificates().iter();
        let subjects =
            certificates.map(|certificate| DistinguishedName::from(certificate.subject().to_vec()));
        ClientVerifier { subjects: subjects.collect(), trusted, allowed, revoked }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let (leaf, others) = parse_chain(end_entity, intermediates)?;
        verify_chain(&self.trusted, &leaf, &others, Purpose::Client, now)?;
        self.allowed.check(&leaf)?;
        if let Some(revoked) = &self.revoked {
            for certificate in std::iter::once(&leaf).chain(&others) {
                revoked.check(certificate).map_err(refused)?;
            }
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_signature(Version::Tls12, message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_signature(Version::Tls13, message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|(scheme, _)| scheme).to_vec()
    }
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// `None`: every certificate is accepted.
    trusted: Option<Arc<Trusted>>,
    allowed: AllowedNames,
    /// Replaces the server name of rustls.
    host: Option<String>,
}

impl ServerVerifier {
    pub(crate) fn new(trusted: Trusted, allowed: AllowedNames) -> ServerVerifier {
        ServerVerifier { trusted: Some(Arc::new(trusted)), allowed, host: None }
    }

    /// Verifies a host as it is written. rustls removes a period at its end, and has no server name
    /// for some hosts that Go accepts, such as `etcd.1`.
    pub(crate) fn for_host(&self, host: &str) -> ServerVerifier {
        ServerVerifier {
            trusted: self.trusted.clone(),
            allowed: self.allowed.clone(),
            host: Some(host.to_owned()),
        }
    }

    /// Accepts every certificate that can be parsed.
    pub(crate) fn accept_all() -> ServerVerifier {
        ServerVerifier { trusted: None, allowed: AllowedNames::All, host: None }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (leaf, others) = parse_chain(end_entity, intermediates)?;
        if let Some(trusted) = &self.trusted {
            verify_chain(trusted, &leaf, &others, Purpose::Server, now)?;
            let name = server_name.to_str();
            verify_name(&leaf, self.host.as_deref().unwrap_or(&name))?;
            self.allowed.check(&leaf)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_signature(Version::Tls12, message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_signature(Version::Tls13, message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|(scheme, _)| scheme).to_vec()
    }
}

/// As in Go, every certificate that was sent must be well-formed, also one that no chain needs.
pub(crate) fn parse_chain(
    leaf: &CertificateDer<'_>,
    others: &[CertificateDer<'_>],
) -> Result<(Certificate, Vec<Certificate>), rustls::Error> {
    let parse = |der: &CertificateDer<'_>| -> Result<Certificate, rustls::Error> {
        let certificate = Certificate::parse(der).map_err(refused)?;
        let key = certificate.public_key();
        if key.rsa_bits().is_some_and(|bits| bits > *RSA_BITS.end()) {
            key.check_supported().map_err(refused)?;
        }
        Ok(certificate)
    };
    let others = others.iter().map(parse).collect::<Result<_, _>>()?;
    Ok((parse(leaf)?, others))
}

/// The kind of the error decides which alert the other side receives.
fn verify_chain(
    trusted: &Trusted,
    leaf: &Certificate,
    others: &[Certificate],
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let time = |seconds: i64| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.max(0).unsigned_abs()))
    };
    let verified = trusted.verify(leaf, others, purpose, seconds(now));
    verified.map_err(|rejected| match rejected {
        Rejected::UnknownAuthority => CertificateError::UnknownIssuer.into(),
        Rejected::Expired { not_before, .. } if seconds(now) < not_before => {
            CertificateError::NotValidYetContext { time: now, not_before: time(not_before) }.into()
        }
        Rejected::Expired { not_after, .. } => {
            CertificateError::ExpiredContext { time: now, not_after: time(not_after) }.into()
        }
        other => refused(other),
    })
}

pub(crate) fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

fn verify_name(certificate: &Certificate, host: &str) -> Result<(), rustls::Error> {
    if certificate.is_valid_for(host) {
        return Ok(());
    }
    let addresses = certificate.addresses().iter().map(IpAddr::to_string);
    let names = certificate.dns_names().iter().cloned();
    let presented: Vec<String> = addresses.chain(names).collect();
    Err(match ServerName::try_from(host.to_owned()) {
        Ok(expected) => CertificateError::NotValidForNameContext { expected, presented }.into(),
        Err(_) => refused(Error::new(format!(
            "x509: certificate is valid for {presented:?}, not {host:?}"
        ))),
    })
}

/// Verifies that the other side has the key of its certificate.
fn verify_signature(
    version: Version,
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let certificate = Certificate::parse(der).map_err(refused)?;
    let key = certificate.public_key();
    key.check_supported().map_err(refused)?;
    // In TLS 1.2, a scheme of ECDSA names only the hash.
    let is_allowed = |algorithm: &Algorithm| match (version, algorithm, key) {
        (Version::Tls13, Algorithm::RsaPkcs1(_), _) => false,
        (Version::Tls13, Algorithm::Ecdsa(hash), PublicKey::Ecdsa { curve, .. }) => {
            curve.hash() == *hash
        }
        _ => true,
    };
    let mut schemes = SCHEMES.into_iter();
    let (_, algorithm) = schemes
        .find(|(scheme, algorithm)| *scheme == signed.scheme && is_allowed(algorithm))
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    if key.verify(algorithm, message, signed.signature()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}
