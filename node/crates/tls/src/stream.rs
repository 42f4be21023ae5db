//! A connection, plain or TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;
use x509::Certificate;

use crate::error::reason;

/// A connection, plain or TLS. A write becomes one TLS record if it fits (16 KiB), so small
/// messages should be gathered before.
#[derive(Debug)]
pub enum Stream<S> {
    Plain(S),
    Tls(Box<TlsStream<S>>),
}

/// The verified certificate of the other end of a connection.
#[derive(Debug, Clone)]
pub struct PeerCertificate(Arc<Certificate>);

impl PeerCertificate {
    /// Whether it has this DNS name or IP address.
    pub fn is_valid_for(&self, host: &str) -> bool {
        self.0.is_valid_for(host)
    }

    /// Its common name, or else its first DNS name; empty if it has neither.
    pub fn name(&self) -> &str {
        match (self.0.common_name(), self.0.dns_names()) {
            ("", [first, ..]) => first,
            (name, _) => name,
        }
    }

    /// When it expires, in seconds since 1970. `None` for a certificate like those of `--auto-tls`,
    /// which nobody verifies, and which etcd uses beyond that date.
    pub fn expiry(&self) -> Option<i64> {
        (!is_automatic(&self.0)).then(|| self.0.not_after())
    }
}

/// Whether a certificate is like those of `--auto-tls`.
pub(crate) fn is_automatic(certificate: &Certificate) -> bool {
    certificate.is_self_issued() && certificate.common_name().is_empty()
}

impl<S> Stream<S> {
    /// `None` without TLS, and if no certificate was required.
    pub fn peer_certificate(&self) -> Option<PeerCertificate> {
        let Stream::Tls(stream) = self else {
            return None;
        };
        let first = stream.get_ref().1.peer_certificates()?.first()?;
        Some(PeerCertificate(Arc::new(Certificate::parse(first).ok()?)))
    }
}

/// With TLS 1.3, a client learns only after its handshake that its certificate was rejected.
fn explained<T>(result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    result.map_err(|error| match error.get_ref() {
        Some(inner) if inner.is::<rustls::Error>() => io::Error::new(error.kind(), reason(&error)),
        _ => error,
    })
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Stream::Tls(stream) => explained(Pin::new(stream.as_mut()).poll_read(cx, buf)),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Stream::Tls(stream) => explained(Pin::new(stream.as_mut()).poll_write(cx, buf)),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Stream::Tls(stream) => {
                explained(Pin::new(stream.as_mut()).poll_write_vectored(cx, bufs))
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Stream::Plain(stream) => stream.is_write_vectored(),
            Stream::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Stream::Tls(stream) => explained(Pin::new(stream.as_mut()).poll_flush(cx)),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Stream::Tls(stream) => Pin::new(stream.as_mut()).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    #[test]
    fn an_automatic_certificate_has_no_expiry() {
        let self_signed = |part| {
            let mut params = CertificateParams::default();
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(part, "etcd");
            let signed = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            PeerCertificate(Arc::new(Certificate::parse(signed.der()).unwrap()))
        };
        assert_eq!(self_signed(DnType::OrganizationName).expiry(), None);
        assert!(self_signed(DnType::CommonName).expiry().is_some());
    }
}
