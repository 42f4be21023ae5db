//! TLS connections to the members of a cluster.

use std::sync::Arc;

use certificates::Content;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The operator's certificate for one cluster, and the authorities that it trusts there.
#[derive(Clone)]
pub(crate) struct Credentials {
    config: Arc<ClientConfig>,
    /// The certificate must have one of these. Every member of the operator has the name of the
    /// client Service, whatever its own address. Empty: the certificate has the host of the URL.
    server_names: Vec<ServerName<'static>>,
}

impl Credentials {
    /// `server_name` is the DNS name of the client Service.
    ///
    /// # Errors
    /// The reason why the certificate is invalid.
    pub(crate) fn new(content: &Content, server_name: &str) -> Result<Self, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let pair = &content.pair;
        // The operator accepts the same keys and certificates as the members.
        let mut config =
            tls::in_memory::client_config(&pair.certificate, &pair.key, &content.authorities)
                .map_err(|error| text(&error))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            config: Arc::new(config),
            server_names: vec![
                ServerName::try_from(server_name.to_owned()).map_err(|error| text(&error))?,
            ],
        })
    }

    /// The same certificates, for members that the operator does not run.
    pub(crate) fn for_any_host(self) -> Self {
        Self { server_names: Vec::new(), ..self }
    }

    /// The same certificates, for a process that may also have one of these hosts in its own. They
    /// are tried first, and in this order.
    pub(super) fn and_hosts(self, hosts: &[String]) -> Self {
        let names = hosts.iter().filter_map(|host| ServerName::try_from(host.clone()).ok());
        Self { server_names: names.chain(self.server_names).collect(), config: self.config }
    }

    /// The same, for a connection without HTTP/2.
    pub(crate) fn for_http1(mut self) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols.clear();
        self
    }

    /// Whether both are the same value, so that connections can be reused.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config) && self.server_names == other.server_names
    }

    pub(super) async fn connect(
        self,
        host: &str,
        port: u16,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let connector = TlsConnector::from(self.config);
        let connect_as = |name| async {
            let stream = TcpStream::connect((host, port)).await?;
            stream.set_nodelay(true)?;
            connector.connect(name, stream).await
        };
        let mut names = self.server_names.into_iter();
        let first = match names.next() {
            Some(name) => name,
            None => ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?,
        };
        let mismatch = match connect_as(first).await {
            Err(error) if is_for_other_name(&error) => error,
            result => return result,
        };
        for name in names {
            match connect_as(name).await {
                Err(error) if is_for_other_name(&error) => {}
                result => return result,
            }
        }
        Err(mismatch)
    }
}

fn is_for_other_name(error: &std::io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref()),
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
        ))
    )
}
