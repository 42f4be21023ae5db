//! Probes a peer URL with the first request of a member that joins.
//!
//! The two sides of TLS are tested on separate connections, so that one run reports both: the
//! requests do not verify the member's certificate and contain no secret, and one more handshake does
//! nothing else.

use std::io;
use std::net::ToSocketAddrs as _;
use std::time::{Duration, Instant};

use client::Page;
use migration::{Peer, PeerReply, PeerVersion};
use tls::Connector;
use tokio::net::TcpStream;

/// How the errors of [`Connector::connect`] begin if this side rejects a certificate, and if the other
/// side ends the handshake.
const NOT_VERIFIED: &str = "tls: failed to verify certificate: ";
const ALERT: &str = "remote error: ";

/// Enough for `/version`, the longest body that is needed.
const BODY_BYTES_MAX: u64 = 256;

/// The TLS settings of the new member.
#[derive(Clone)]
pub(super) struct Dialer {
    /// Presents its certificate, if there is one, and accepts every other.
    pub(super) trusting: Connector,
    /// `None` without any of its files.
    pub(super) verifying: Option<Connector>,
}

pub(super) async fn probe(url: String, dialer: Dialer, timeout: Duration) -> Peer {
    let mut peer = Peer {
        url,
        reply: PeerReply::Unreachable(format!("no answer within {timeout:?}")),
        untrusted: None,
        not_after_s: None,
        round_trip_us: None,
        is_downgrading: false,
        version: None,
    };
    // At the timeout, the results so far are kept.
    let _ = tokio::time::timeout(timeout, requests(&mut peer, &dialer, timeout)).await;
    peer
}

/// The host of `host:port` or of a URL without a path.
pub(super) fn host(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

async fn requests(peer: &mut Peer, dialer: &Dialer, timeout: Duration) {
    if let Some(verifying) = &dialer.verifying
        && is_tls(peer)
        && let Ok(socket) = connect(peer, timeout).await
        && let Err(error) = verifying.connect(host(&peer.url), socket).await
    {
        let text = error.to_string();
        // Without authorities on the system, the connector fails before the handshake.
        let is_unusable = error.kind() == io::ErrorKind::InvalidInput;
        let reason = text.strip_prefix(NOT_VERIFIED);
        peer.untrusted = reason.or(is_unusable.then_some(&text)).map(str::to_owned);
    }
    peer.reply = match get(peer, dialer, "/members", timeout).await {
        Ok(page) => {
            let id = page.header("X-Etcd-Cluster-ID");
            match id.and_then(|id| u64::from_str_radix(id, 16).ok()) {
                Some(id) if page.status == 200 => PeerReply::Cluster(id),
                _ => PeerReply::Unreachable(format!(
                    "HTTP status {} without a member list",
                    page.status
                )),
            }
        }
        Err(reply) => reply,
    };
    if matches!(peer.reply, PeerReply::Cluster(_)) {
        let page = get(peer, dialer, "/version", timeout).await;
        peer.version = page.ok().and_then(|page| version(&page));
        // The status of etcd 3.5 does not show a downgrade. Without a quorum this request waits, so
        // it is the last one.
        let page = get(peer, dialer, "/downgrade/enabled", timeout).await;
        peer.is_downgrading = page.is_ok_and(|page| page.body.trim() == "true");
    }
}

fn version(page: &Page) -> Option<PeerVersion> {
    let json: serde_json::Value = serde_json::from_str(&page.body).ok()?;
    Some(PeerVersion {
        server: json["etcdserver"].as_str()?.to_owned(),
        cluster: json["etcdcluster"].as_str()?.to_owned(),
        is_quorate: json["quorate"].is_string(),
    })
}

async fn get(
    peer: &mut Peer,
    dialer: &Dialer,
    path: &str,
    timeout: Duration,
) -> Result<Page, PeerReply> {
    let unreachable = |error: io::Error| PeerReply::Unreachable(error.to_string());
    let socket = connect(peer, timeout).await.map_err(unreachable)?;
    if !is_tls(peer) {
        return Page::get_start(socket, &peer.url, path, BODY_BYTES_MAX).await.map_err(unreachable);
    }
    let handshake = dialer.trusting.connect(host(&peer.url), socket).await;
    let stream = handshake.map_err(|error| {
        let text = error.to_string();
        match text.strip_prefix(NOT_VERIFIED) {
            Some(reason) => PeerReply::Unsupported(reason.to_owned()),
            None if text.starts_with(ALERT) => PeerReply::Rejected(text),
            None => PeerReply::Unreachable(text),
        }
    })?;
    peer.not_after_s = stream.peer_certificate().and_then(|certificate| certificate.expiry());
    // With TLS 1.3 the alert arrives after the handshake, and etcd checks the address in a certificate
    // even later and just closes the connection.
    let page = Page::get_start(stream, &peer.url, path, BODY_BYTES_MAX).await;
    page.map_err(|error| match error.to_string() {
        text if text.starts_with(ALERT) => PeerReply::Rejected(text),
        _ => PeerReply::Rejected("it closes the connection after the handshake".to_owned()),
    })
}

/// Opens a connection, which takes one round trip. It has its own thread, so that the time does not
/// include the work for other members.
async fn connect(peer: &mut Peer, timeout: Duration) -> io::Result<TcpStream> {
    let Some(("http" | "https", address)) = peer.url.split_once("://") else {
        return Err(io::Error::other("only http and https URLs can be checked"));
    };
    let address = address.to_owned();
    let connect = move || {
        let mut last = io::Error::other("the host has no address");
        for address in address.to_socket_addrs()? {
            let start = Instant::now();
            match std::net::TcpStream::connect_timeout(&address, timeout) {
                Ok(socket) => return Ok((socket, start.elapsed())),
                Err(error) => last = error,
            }
        }
        Err(last)
    };
    let (socket, took) = tokio::task::spawn_blocking(connect).await??;
    let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    peer.round_trip_us = Some(peer.round_trip_us.map_or(took_us, |least| least.min(took_us)));
    socket.set_nonblocking(true)?;
    TcpStream::from_std(socket)
}

fn is_tls(peer: &Peer) -> bool {
    peer.url.starts_with("https://")
}
