//! The client side of TLS.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::acceptor::{HANDSHAKE_TIMEOUT, Protocols};
use crate::error::{Error, reason};
use crate::files::Reloaded;
use crate::key::certified_key;
use crate::provider::provider;
use crate::settings::Settings;
use crate::stream::Stream;
use crate::trusted;
use crate::verify::ServerVerifier;

/// Opens TLS connections. Clones share the files, which are read before the first connection.
#[derive(Clone)]
pub struct Connector {
    inner: Arc<Inner>,
}

struct Inner {
    settings: Settings,
    protocols: Protocols,
    config: Reloaded<Arc<Config>>,
}

/// Each connection gets a copy of `tls` with a verifier for its host.
struct Config {
    tls: ClientConfig,
    verifier: Arc<ServerVerifier>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.settings.fmt(f)
    }
}

impl Default for Connector {
    /// Trusts the certificate authorities of the system, and has no client certificate.
    fn default() -> Connector {
        Connector::new(Settings::default(), Protocols::Http1)
    }
}

impl Connector {
    /// A connector with these settings. The files are not read yet.
    pub fn new(settings: Settings, protocols: Protocols) -> Connector {
        let separate = settings.client_certificate.as_ref();
        let certificate = separate.or(settings.certificate.as_ref()).into_iter();
        let paths = certificate.flat_map(|files| [&files.cert, &files.key]);
        let paths = paths.chain(&settings.trusted_ca_file).cloned().collect();
        let loaded = settings.clone();
        Connector {
            inner: Arc::new(Inner {
                settings,
                protocols,
                config: Reloaded::new(paths, move || client_config(&loaded, protocols)),
            }),
        }
    }

    /// A connector to servers that were found through the DNS records of a domain. If it trusts the
    /// authorities of the system, the servers need a certificate for the domain: a forged record
    /// could name any host, and these authorities issue certificates to the owner of every host.
    #[must_use]
    pub fn for_domain(&self, domain: &str) -> Connector {
        let mut settings = self.inner.settings.clone();
        if settings.trusted_ca_file.is_none() {
            settings.server_name = Some(domain.trim_end_matches('.').to_owned());
        }
        Connector::new(settings, self.inner.protocols)
    }

    /// The source address that connections must have, if any.
    pub fn local_address(&self) -> Option<IpAddr> {
        self.inner.settings.local_address
    }

    /// Reads the files, so that an invalid one is found before the first connection. The
    /// authorities of the system are not read, since there may be none if no URL is https.
    pub fn check(&self) -> Result<(), Error> {
        let settings = &self.inner.settings;
        if settings.trusted_ca_file.is_some() {
            return self.inner.config.read_now();
        }
        let certificates = settings.certificate.iter().chain(&settings.client_certificate);
        for files in certificates {
            certified_key(files)?;
        }
        Ok(())
    }

    /// Does the handshake with a server that must have a certificate for `host`, an IP address or a
    /// name, unless the settings have another name.
    ///
    /// # Errors
    /// The text names the reason, in Go's words if it has some.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidInput, text);
        let config = self.inner.config.get().await;
        let config = config.map_err(|error| invalid(error.to_string()))?;
        let host = self.inner.settings.server_name.as_deref().unwrap_or(host);
        let mut tls = config.tls.clone();
        let verifier = Arc::new(config.verifier.for_host(host));
        tls.dangerous().set_certificate_verifier(verifier);
        // The name is only sent to the server, unless it is an address.
        let name = ServerName::try_from(host.to_owned());
        let name = name.unwrap_or(ServerName::from(Ipv4Addr::UNSPECIFIED));
        let handshake = TlsConnector::from(Arc::new(tls)).connect(name, stream);
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => Ok(Stream::Tls(Box::new(stream.into()))),
            Ok(Err(error)) => Err(io::Error::new(error.kind(), reason(&error))),
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no TLS handshake within {HANDSHAKE_TIMEOUT:?}"),
            )),
        }
    }
}

fn client_config(settings: &Settings, protocols: Protocols) -> Result<Arc<Config>, Error> {
    let provider = provider(&settings.cipher_suites);
    let verifier = if settings.skip_server_verification {
        ServerVerifier::accept_all()
    } else {
        let authorities = trusted::read(settings.trusted_ca_file.as_deref())?;
        ServerVerifier::new(authorities, settings.allowed_names.clone())
    };
    let verifier = Arc::new(verifier);
    let separate = settings.client_certificate.as_ref();
    let certificate = separate.or(settings.certificate.as_ref());
    let certified = certificate.map(certified_key);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&settings.versions.supported())
        .map_err(|error| Error::new(format!("the TLS settings cannot be used: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone());
    let mut tls = match certified.transpose()? {
        Some(certified) => builder.with_client_cert_resolver(certified),
        None => builder.with_no_client_auth(),
    };
    tls.alpn_protocols = protocols.names();
    tls.resumption = Resumption::disabled();
    Ok(Arc::new(Config { tls, verifier }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_domain_is_verified_without_authorities_of_its_own() {
        let name = |trusted_ca_file| {
            let settings = Settings { trusted_ca_file, ..Settings::default() };
            let connector = Connector::new(settings, Protocols::Http1).for_domain("a.test.");
            connector.inner.settings.server_name.clone()
        };
        assert_eq!(name(None).as_deref(), Some("a.test"));
        assert_eq!(name(Some("ca.pem".into())), None);
    }
}
