//! Plain connections or TLS, chosen as by etcdctl.

use std::path::PathBuf;

use tls::{Connector, KeyPairFiles, Protocols, Settings, Stream};
use tokio::net::TcpStream;

use crate::Error;

/// The TLS settings of a client. Without any, an `https` endpoint needs a certificate that the system
/// trusts.
#[derive(Debug, Clone)]
pub struct Security {
    /// Whether endpoints without a scheme use TLS.
    is_given: bool,
    /// TLS negotiates the protocol, so each has its connector. A connector reads the files only if
    /// they have changed.
    grpc: Connector,
    http1: Connector,
}

impl Default for Security {
    fn default() -> Security {
        Security::with(Settings::default())
    }
}

/// The protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Grpc,
    Http1,
}

impl Security {
    /// The settings from etcdctl's flags `--cacert`, `--cert`, `--key` and
    /// `--insecure-skip-tls-verify`.
    ///
    /// # Errors
    /// There is a certificate without a key or the reverse, or a file cannot be used.
    pub fn new(
        cacert: Option<PathBuf>,
        cert: Option<PathBuf>,
        key: Option<PathBuf>,
        insecure_skip_tls_verify: bool,
    ) -> Result<Security, Error> {
        let given = |path: Option<PathBuf>| path.filter(|path| !path.as_os_str().is_empty());
        let certificate = match (given(cert), given(key)) {
            (Some(cert), Some(key)) => Some(KeyPairFiles { cert, key }),
            (None, None) => None,
            _ => {
                let text = "--cert and --key must both be set or both be absent";
                return Err(Error::Broken(text.to_owned()));
            }
        };
        let security = Security::with(Settings {
            certificate,
            trusted_ca_file: given(cacert),
            skip_server_verification: insecure_skip_tls_verify,
            ..Settings::default()
        });
        let checked = security.grpc.check();
        checked.map_err(|error| Error::Broken(error.to_string()))?;
        Ok(security)
    }

    fn with(settings: Settings) -> Security {
        Security {
            is_given: settings != Settings::default(),
            grpc: Connector::new(settings.clone(), Protocols::Http2),
            http1: Connector::new(settings, Protocols::Http1),
        }
    }

    /// The endpoint as `host:port`, or as `https://host:port` if it uses TLS.
    pub fn endpoint(&self, text: &str) -> String {
        let text = text.trim().trim_end_matches('/');
        match text.split_once("://") {
            Some(("http", address)) => address.to_owned(),
            None if self.is_given => format!("https://{text}"),
            _ => text.to_owned(),
        }
    }

    /// Opens a socket for HTTP/1 to an endpoint of [`Security::endpoint`].
    pub async fn connect_http1(&self, endpoint: &str) -> std::io::Result<Stream<TcpStream>> {
        self.connect(endpoint, Protocol::Http1).await
    }

    /// Connects to `host:port` or `https://host:port`.
    pub(crate) async fn connect(
        &self,
        endpoint: &str,
        protocol: Protocol,
    ) -> std::io::Result<Stream<TcpStream>> {
        let address = endpoint.strip_prefix("https://");
        if address.is_none() && endpoint.contains("://") {
            return Err(std::io::Error::new(
                std::io::ErrorKind::InvalidInput,
                "unsupported scheme, expected http://host:port or https://host:port",
            ));
        }
        let socket = TcpStream::connect(address.unwrap_or(endpoint)).await?;
        socket.set_nodelay(true)?;
        let Some(address) = address else {
            return Ok(Stream::Plain(socket));
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']);
        let connector = match protocol {
            Protocol::Grpc => &self.grpc,
            Protocol::Http1 => &self.http1,
        };
        connector.connect(host, socket).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_or_the_flags_choose_tls() {
        let plain = Security::default();
        let tls = Security::new(None, None, None, true).expect("valid settings");
        for (text, without, with) in [
            ("a:1", "a:1", "https://a:1"),
            (" http://a:1/", "a:1", "a:1"),
            ("https://a:1", "https://a:1", "https://a:1"),
        ] {
            assert_eq!(plain.endpoint(text), without);
            assert_eq!(tls.endpoint(text), with);
        }
        assert!(Security::new(None, Some("a".into()), None, false).is_err());
    }
}
