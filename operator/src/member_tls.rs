//! TLS connections to the members of a cluster.

use std::sync::Arc;

use certificates::Content;
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The operator's certificate for one cluster, and the authorities that it trusts there.
#[derive(Clone)]
pub(crate) struct Credentials {
    config: Arc<ClientConfig>,
    /// Every member has this name in its certificate, whatever its own address.
    server_name: ServerName<'static>,
}

impl Credentials {
    /// `server_name` is the DNS name of the client Service.
    ///
    /// # Errors
    /// The reason why the certificate is invalid.
    pub(crate) fn new(content: &Content, server_name: &str) -> Result<Self, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let mut authorities = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(content.authorities.as_bytes()) {
            let authority = authority.map_err(|error| text(&error))?;
            authorities.add(authority).map_err(|error| text(&error))?;
        }
        let chain = CertificateDer::pem_slice_iter(content.pair.certificate.as_bytes());
        let chain = chain.collect::<Result<Vec<_>, _>>();
        let key = PrivateKeyDer::from_pem_slice(content.pair.key.as_bytes());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| text(&error))?
            .with_root_certificates(authorities)
            .with_client_auth_cert(
                chain.map_err(|error| text(&error))?,
                // The error must not contain parts of the key.
                key.map_err(|_| "the private key is not valid PEM".to_owned())?,
            )
            .map_err(|error| text(&error))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            config: Arc::new(config),
            server_name: ServerName::try_from(server_name.to_owned())
                .map_err(|error| text(&error))?,
        })
    }

    /// Whether both are the same value, so that connections can be reused.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config)
    }

    pub(crate) async fn connect(self, uri: Uri) -> std::io::Result<TokioIo<TlsStream<TcpStream>>> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(443);
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        let connector = TlsConnector::from(self.config);
        let stream = connector.connect(self.server_name, stream).await?;
        Ok(TokioIo::new(stream))
    }
}

/// Whether the chain of a client does not lead to one of the authorities. Both are in PEM. Members
/// are clients of each other.
pub(crate) fn has_unknown_issuer(chain: &str, authorities: &str) -> bool {
    let read = |pem: &str| -> Vec<_> {
        CertificateDer::pem_slice_iter(pem.as_bytes())
            .map_while(Result::ok)
            .collect()
    };
    let (chain, mut roots) = (read(chain), RootCertStore::empty());
    roots.add_parsable_certificates(read(authorities));
    let Some((leaf, intermediates)) = chain.split_first() else {
        return true;
    };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
    // There is no authority.
    let Ok(verifier) = verifier else {
        return true;
    };
    let verified = verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
    matches!(
        verified,
        Err(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        ))
    )
}
