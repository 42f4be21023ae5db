//! Plain connections or TLS, chosen as by etcdctl.

use std::path::{Path, PathBuf};

use tls::{Connector, KeyPairFiles, Protocols, Settings, Stream};
use tokio::net::TcpStream;

use crate::Error;

/// The TLS settings of a client. Without any, an `https` endpoint needs a certificate that the system
/// trusts.
#[derive(Debug, Clone)]
pub struct Security {
    /// Whether endpoints without a scheme use TLS.
    is_given: bool,
    settings: Settings,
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
            http1: Connector::new(settings.clone(), Protocols::Http1),
            settings,
        }
    }

    /// Endpoints without a scheme use TLS, as with `--insecure-transport=false`.
    #[must_use]
    pub fn with_tls_by_default(self) -> Security {
        Security { is_given: true, ..self }
    }

    /// The servers need a certificate for this name, instead of one for their host.
    #[must_use]
    pub fn with_server_name(self, name: &str) -> Security {
        Security::with(Settings {
            server_name: Some(name.trim_end_matches('.').to_owned()),
            ..self.settings
        })
    }

    /// Whether there is a client certificate, whose common name can be a user.
    pub fn has_certificate(&self) -> bool {
        self.settings.certificate.is_some()
    }

    /// Whether a server needs a trusted certificate for its name.
    pub fn verifies_servers(&self) -> bool {
        !self.settings.skip_server_verification
    }

    /// The file of `--cacert`.
    pub fn trusted_ca_file(&self) -> Option<&Path> {
        self.settings.trusted_ca_file.as_deref()
    }

    /// The endpoint as `host:port`, or as `https://host:port` if it uses TLS. As in etcd's client, only
    /// the scheme and the address of a URL count.
    pub fn endpoint(&self, text: &str) -> String {
        let text = text.trim().trim_end_matches('/');
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest),
            None if self.is_given => return format!("https://{}", without_brackets(text)),
            None => return without_brackets(text),
        };
        let authority = rest.split('/').next().unwrap_or(rest);
        let address = without_brackets(authority.rsplit('@').next().unwrap_or(authority));
        match scheme.as_str() {
            "http" => address,
            "https" => format!("https://{address}"),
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

/// Go accepts brackets around every host, and Rust only around an IPv6 address.
fn without_brackets(address: &str) -> String {
    match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) if !host.contains(':') => format!("{host}{port}"),
        _ => address.to_owned(),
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
            ("[127.0.0.1]:1", "127.0.0.1:1", "https://127.0.0.1:1"),
            ("https://[a]:1/", "https://a:1", "https://a:1"),
            ("[::1]:1", "[::1]:1", "https://[::1]:1"),
            ("HTTPS://u:p@a:1/v3", "https://a:1", "https://a:1"),
        ] {
            assert_eq!(plain.endpoint(text), without);
            assert_eq!(tls.endpoint(text), with);
        }
        assert!(Security::new(None, Some("a".into()), None, false).is_err());
    }
}
