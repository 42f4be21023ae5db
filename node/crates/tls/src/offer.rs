//! What a server offers to its clients, read from one handshake that carries no data.

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use x509::Certificate;

use crate::acceptor::Protocols;
use crate::provider::provider;
use crate::settings::Settings;
use crate::verify::{ServerVerifier, parse_chain};

/// The part of a handshake that the server decides. Nothing in it is verified.
#[derive(Debug, Clone)]
pub struct Offer {
    pub certificate: Certificate,
    /// The certificates that were sent with it.
    pub others: Vec<Certificate>,
    /// The subjects of the authorities whose client certificates the server accepts, in DER. `None` if
    /// it requests no certificate; etcd requires one whenever it requests one.
    pub client_authorities: Option<Vec<Vec<u8>>>,
}

/// Accepts every server, presents no certificate, and keeps what the server has sent.
#[derive(Debug)]
struct Recorder {
    verifier: ServerVerifier,
    chain: OnceLock<(Certificate, Vec<Certificate>)>,
    client_authorities: OnceLock<Vec<Vec<u8>>>,
}

impl Offer {
    /// Does a handshake with the server of `host`. The caller limits its time.
    ///
    /// # Errors
    /// The server has sent no certificate, for example because it serves no TLS.
    pub async fn read(
        host: &str,
        stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<Offer> {
        let recorder = Arc::new(Recorder {
            verifier: ServerVerifier::accept_all(),
            chain: OnceLock::new(),
            client_authorities: OnceLock::new(),
        });
        let settings = Settings::default();
        let mut config = ClientConfig::builder_with_provider(provider(&settings.cipher_suites))
            .with_protocol_versions(&settings.versions.supported())
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(recorder.clone())
            .with_client_cert_resolver(recorder.clone());
        config.alpn_protocols = Protocols::Both.names();
        config.resumption = Resumption::disabled();
        let name = ServerName::try_from(host.to_owned());
        let name = name.unwrap_or(ServerName::from(Ipv4Addr::UNSPECIFIED));
        // With TLS 1.2, the handshake fails if the server requires a certificate. In both versions its
        // request is read before its own certificate is verified.
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let Some((certificate, others)) = recorder.chain.get().cloned() else {
            return Err(handshake.err().unwrap_or_else(|| io::Error::other("no certificate")));
        };
        let client_authorities = recorder.client_authorities.get().cloned();
        Ok(Offer { certificate, others, client_authorities })
    }

    /// Whether the certificate is like those of `--auto-tls`, which no client verifies.
    pub fn is_automatic(&self) -> bool {
        crate::stream::is_automatic(&self.certificate)
    }
}

impl ResolvesClientCert for Recorder {
    fn resolve(&self, subjects: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let subjects = subjects.iter().map(|subject| subject.to_vec());
        self.client_authorities.get_or_init(|| subjects.collect());
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let chain = parse_chain(end_entity, intermediates)?;
        self.chain.get_or_init(|| chain);
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
