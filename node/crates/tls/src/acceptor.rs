//! The server side of TLS.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use x509::{Certificate, Revoked};

use crate::error::{Error, reason};
use crate::files::{self, Reloaded};
use crate::handshakes::{Aborted, Handshakes};
use crate::key::certified_key;
use crate::lookups::is_named;
use crate::provider::provider;
use crate::settings::Settings;
use crate::socket::Socket;
use crate::trusted;
use crate::verify::ClientVerifier;

/// How long a handshake may take (etcd `tlsHandshakeTimeout`).
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The protocols that are offered in the handshake (ALPN).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    Http1,
    Http2,
    Both,
}

impl Protocols {
    pub(crate) fn names(self) -> Vec<Vec<u8>> {
        let names: &[&str] = match self {
            Protocols::Http1 => &["http/1.1"],
            Protocols::Http2 => &["h2"],
            Protocols::Both => &["h2", "http/1.1"],
        };
        names.iter().map(|name| name.as_bytes().to_vec()).collect()
    }
}

/// Accepts TLS connections. Clones share the files and the limit of unfinished handshakes.
#[derive(Clone)]
pub struct Acceptor {
    inner: Arc<Inner>,
}

struct Inner {
    settings: Settings,
    config: Reloaded<Arc<ServerConfig>>,
    handshakes: Handshakes,
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.settings.fmt(f)
    }
}

/// A failed handshake.
pub(crate) struct Failed {
    /// The name that the client requested, if it got that far.
    pub(crate) server_name: String,
    pub(crate) reason: String,
    /// The client closed the connection: a health check, or a client that does not trust the
    /// certificate and does not say so.
    pub(crate) is_eof: bool,
    pub(crate) aborted: Option<Aborted>,
}

impl Failed {
    pub(crate) fn new(reason: impl Into<String>) -> Failed {
        Failed { server_name: String::new(), reason: reason.into(), is_eof: false, aborted: None }
    }
}

impl From<std::io::Error> for Failed {
    fn from(error: std::io::Error) -> Failed {
        match error.kind() {
            std::io::ErrorKind::UnexpectedEof => Failed { is_eof: true, ..Failed::new("EOF") },
            _ => Failed::new(reason(&error)),
        }
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Failed {
        Failed::new(error.to_string())
    }
}

impl Acceptor {
    /// Reads the files of `settings`.
    ///
    /// # Errors
    /// There is no certificate, or a file cannot be used.
    pub fn new(settings: &Settings, protocols: Protocols) -> Result<Acceptor, Error> {
        // Read with the certificate only to find errors at the start; it is used by `Connector`.
        if let Some(files) = &settings.client_certificate {
            certified_key(files)?;
        }
        let certificate = settings.certificate.iter();
        let mut paths: Vec<_> = certificate.flat_map(|files| [&files.cert, &files.key]).collect();
        paths.extend(&settings.trusted_ca_file);
        paths.extend(&settings.crl_file);
        let paths = paths.into_iter().cloned().collect();
        let loaded = settings.clone();
        let config = Reloaded::new(paths, move || read_config(&loaded, protocols));
        config.read_now()?;
        Ok(Acceptor {
            inner: Arc::new(Inner {
                settings: settings.clone(),
                config,
                handshakes: Handshakes::default(),
            }),
        })
    }

    /// Waits for the first byte of a connection; see `Socket::first_byte`.
    pub(crate) async fn first_byte(
        &self,
        socket: &Socket,
        remote: Option<IpAddr>,
    ) -> Result<Option<u8>, Failed> {
        let first = async { socket.first_byte().await.map_err(Failed::from) };
        self.in_time(remote, first).await
    }

    /// Does the handshake. Returns the common name of the client certificate too, if
    /// `client_cert_auth` is set and the certificate has one.
    pub(crate) async fn accept<S>(
        &self,
        stream: S,
        remote: Option<IpAddr>,
    ) -> Result<(TlsStream<S>, Option<Arc<str>>), Failed>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut server_name = String::new();
        let handshake = self.handshake(stream, remote, &mut server_name);
        let accepted = self.in_time(remote, handshake).await;
        accepted.map_err(|failed| Failed { server_name, ..failed })
    }

    /// Aborts a part of a handshake that takes too long, or when there are too many.
    async fn in_time<T>(
        &self,
        remote: Option<IpAddr>,
        part: impl Future<Output = Result<T, Failed>>,
    ) -> Result<T, Failed> {
        let unfinished = self.inner.handshakes.begin(remote);
        tokio::select! {
            result = part => result,
            () = unfinished.displaced() => Err(Failed {
                aborted: Some(Aborted::Limit),
                ..Failed::new("too many unfinished TLS handshakes, most of them from this address: the oldest was aborted")
            }),
            () = tokio::time::sleep(HANDSHAKE_TIMEOUT) => Err(Failed {
                aborted: Some(Aborted::Timeout),
                ..Failed::new(format!(
                    "i/o timeout: no TLS handshake within {HANDSHAKE_TIMEOUT:?}"
                ))
            }),
        }
    }

    async fn handshake<S>(
        &self,
        stream: S,
        remote: Option<IpAddr>,
        server_name: &mut String,
    ) -> Result<(TlsStream<S>, Option<Arc<str>>), Failed>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream);
        let hello = hello.await?;
        if let Some(name) = hello.client_hello().server_name() {
            name.clone_into(server_name);
        }
        let config = self.inner.config.get().await?;
        let stream = hello.into_stream(config).await?;
        let settings = &self.inner.settings;
        let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() else {
            return Ok((stream, None));
        };
        let certificate = Certificate::parse(certificate).map_err(Error::from)?;
        if settings.check_client_address
            && let Some(remote) = remote
        {
            check_address(&certificate, remote).await?;
        }
        let name = settings.client_cert_auth.then(|| certificate.common_name());
        Ok((stream, name.map(Arc::from)))
    }
}

fn read_config(settings: &Settings, protocols: Protocols) -> Result<Arc<ServerConfig>, Error> {
    let files = settings.certificate.as_ref().ok_or_else(|| {
        Error::new("cannot listen on TLS: KeyFile and CertFile are not presented")
    })?;
    let certified = certified_key(files)?;
    let verifier = client_verifier(settings)?;
    let mut config = ServerConfig::builder_with_provider(provider(&settings.cipher_suites))
        .with_protocol_versions(&settings.versions.supported())
        .map_err(|error| Error::new(format!("the TLS settings cannot be used: {error}")))?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certified);
    config.alpn_protocols = protocols.names();
    // A resumed session would skip the verification of a client certificate that was revoked or has
    // expired meanwhile. Connections live long, and Go's clients resume none.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn client_verifier(settings: &Settings) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    if !settings.client_cert_auth && settings.trusted_ca_file.is_none() {
        return Ok(Arc::new(NoClientAuth));
    }
    let authorities = trusted::read(settings.trusted_ca_file.as_deref())?;
    let revoked = settings.crl_file.as_deref().map(|path| {
        Revoked::parse(&files::read(path)?)
            .map_err(|error| Error::new(format!("{}: {error}", path.display())))
    });
    let allowed = settings.allowed_names.clone();
    Ok(Arc::new(ClientVerifier::new(authorities, allowed, revoked.transpose()?)))
}

/// Checks that the address of a client is in its certificate: as IP address, as a DNS name that has
/// the address, or as the name of the address. A certificate without both is valid for every
/// address (etcd `checkCertSAN`).
async fn check_address(certificate: &Certificate, remote: IpAddr) -> Result<(), Error> {
    let remote = remote.to_canonical();
    let addresses = certificate.addresses();
    let names = certificate.dns_names();
    if addresses.is_empty() && names.is_empty() || certificate.is_valid_for(&remote.to_string()) {
        return Ok(());
    }
    if names.is_empty() {
        let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        return Err(Error::new(format!(
            "x509: certificate is valid for {}, not {remote}",
            addresses.join(", ")
        )));
    }
    if is_named(remote, names).await {
        Ok(())
    } else {
        Err(Error::new(format!("tls: \"{remote}\" does not match any of DNSNames {names:?}")))
    }
}
