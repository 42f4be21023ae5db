//! The URLs on which a member listens, and those that it advertises.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};

use anyhow::{Context, Result, anyhow, bail, ensure};
use tls::Address;

use crate::flags::{self, Given};

/// The addresses of all ports.
#[derive(Debug)]
pub(crate) struct Listeners {
    /// `--listen-client-urls`
    pub client: Vec<Listen>,
    /// `--listen-client-http-urls`; if there is one, those in `client` serve only gRPC.
    pub http: Vec<Listen>,
    /// `--listen-peer-urls`
    pub peer: Vec<Listen>,
    /// `--listen-metrics-urls`
    pub metrics: Vec<Listen>,
}

/// One address to listen on, with the URL it came from.
#[derive(Debug, Clone)]
pub(crate) struct Listen {
    /// The name of the flag, for error texts.
    pub flag: &'static str,
    pub url: String,
    pub address: Address,
    /// The scheme is `https` or `unixs`.
    pub is_tls: bool,
    /// `--socket-reuse-port`
    pub reuse_port: bool,
}

/// The URLs under which others reach this member.
pub(crate) struct Advertised {
    pub peer: Vec<String>,
    pub client: Vec<String>,
}

/// `--listen-*-urls`
pub(crate) fn listeners(given: &Given) -> Result<Listeners> {
    let peer = listeners_of(given, "listen-peer-urls")?;
    let client = listeners_of(given, "listen-client-urls")?;
    let http = listeners_of(given, "listen-client-http-urls")?;
    let metrics = listeners_of(given, "listen-metrics-urls")?;
    ensure!(!peer.is_empty(), "--listen-peer-urls is empty; specify at least one URL");
    ensure!(!client.is_empty(), "--listen-client-urls is empty; specify at least one URL");

    for listen in &http {
        ensure!(
            !client.iter().any(|other| other.address == listen.address),
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {}; use different ports",
            listen.url
        );
    }

    Ok(Listeners { client, http, peer, metrics })
}

/// `--initial-advertise-peer-urls` and `--advertise-client-urls`
pub(crate) fn advertised(given: &Given, listeners: &Listeners) -> Result<Advertised> {
    let peer = urls(given, "initial-advertise-peer-urls")?;
    let peer = if is_listed(given, &peer) {
        peer
    } else {
        advertised_by(given, "initial-advertise-peer-urls", &listeners.peer)?
    };
    let client = advertised_by(given, "advertise-client-urls", &listeners.client)?;
    for url in &peer {
        ensure!(
            url.starts_with("unix") || !url_host(url).is_empty(),
            "--initial-advertise-peer-urls \"{url}\" must be \"host:port\" (unexpected empty host)"
        );
    }
    for url in &client {
        ensure!(
            url.starts_with("unix") || !url_host(url).is_empty(),
            "--advertise-client-urls \"{url}\" must be in the format \"host:port\" (unexpected empty host)"
        );
    }
    if given.is_set("listen-client-urls")
        && !given.is_set("advertise-client-urls")
        && !given.is_from_file
    {
        bail!("--advertise-client-urls is required when --listen-client-urls is set explicitly");
    }

    Ok(Advertised { peer, client })
}

/// Parses `--initial-cluster` into names and peer URLs.
pub(crate) fn initial_cluster(text: &str) -> Result<Vec<(String, String)>> {
    let mut members = Vec::new();
    for part in flags::split_list(text) {
        let (name, url) = part.split_once('=').ok_or_else(|| {
            anyhow!(
                "invalid value {part:?} in --initial-cluster: expected name=peerURL, for example node1=http://10.0.0.1:2380"
            )
        })?;
        members.push((name.trim().to_owned(), check_url("initial-cluster", url.trim())?));
    }
    Ok(members)
}

/// Whether `--initial-cluster` has this member at one of these URLs. It could not start with others.
fn is_listed(given: &Given, urls: &[String]) -> bool {
    let members = initial_cluster(given.text("initial-cluster")).unwrap_or_default();
    let mut members = members.iter();
    members.any(|(name, url)| name == given.text("name") && urls.contains(url))
}

/// The URLs to advertise. As in etcd, a member that listens on `0.0.0.0` replaces the default by the
/// address of the host's default route.
fn advertised_by(given: &Given, flag: &'static str, listeners: &[Listen]) -> Result<Vec<String>> {
    let urls = urls(given, flag)?;
    let is_default = flags::find(flag).is_some_and(|flag| urls == [flag.default]);
    if is_default
        && let Some(first) = listeners.first()
        && let ("0.0.0.0", Address::Tcp(address)) = (url_host(&first.url), &first.address)
        && let Some(host) = default_host()
    {
        return Ok(vec![format!("http://{}", SocketAddr::new(host, address.port()))]);
    }
    Ok(urls)
}

/// The source address of the default route. Connecting a UDP socket selects it and sends nothing;
/// the destinations are reserved for documentation, so that no other route matches them.
fn default_host() -> Option<IpAddr> {
    let routes = [("0.0.0.0:0", "203.0.113.1:9"), ("[::]:0", "[2001:db8::1]:9")];
    routes.into_iter().find_map(|(any, destination)| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(destination).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

fn urls(given: &Given, flag: &'static str) -> Result<Vec<String>> {
    let mut list =
        given.list(flag).iter().map(|url| check_url(flag, url)).collect::<Result<Vec<_>>>()?;
    list.sort();
    list.dedup();
    Ok(list)
}

/// etcd's `types.NewURLs`: a scheme, `host:port` and no path, or the path of a unix socket.
pub(crate) fn check_url(flag: &str, url: &str) -> Result<String> {
    let invalid_scheme = || {
        anyhow!(
            "invalid value {url:?} for flag --{flag}: URL scheme must be http, https, unix, or unixs: {url}"
        )
    };
    let (scheme, rest) = url.split_once(':').ok_or_else(invalid_scheme)?;
    let scheme = scheme.to_ascii_lowercase();
    let scheme = scheme.as_str();
    if matches!(scheme, "unix" | "unixs") {
        ensure!(
            !rest.trim_start_matches("//").is_empty(),
            "invalid value {url:?} for flag --{flag}: the path of the socket is missing, for example unix:///run/etcd.sock"
        );
        return Ok(format!("{scheme}:{rest}"));
    }
    let rest = rest.strip_prefix("//").ok_or_else(invalid_scheme)?;
    ensure!(matches!(scheme, "http" | "https"), invalid_scheme());
    let host_port = rest.strip_suffix('/').unwrap_or(rest);
    ensure!(
        !host_port.contains('/'),
        "invalid value {url:?} for flag --{flag}: URL must not contain a path: {url}"
    );
    let port = host_port.rsplit_once(':').map(|(_, port)| port).unwrap_or("");
    ensure!(
        port.parse::<u16>().is_ok(),
        "invalid value {url:?} for flag --{flag}: URL address does not have the form \"host:port\": {url}"
    );
    Ok(format!("{scheme}://{host_port}"))
}

/// The name of a listener in a generated certificate; empty if it has none. Clients verify the host of
/// a unix socket's URL too, with or without a port.
pub(crate) fn certified_host(url: &str) -> &str {
    let Some(rest) = url.strip_prefix("unixs://") else {
        return url_host(url);
    };
    rest.split(['/', ':']).next().filter(|host| host.is_ascii()).unwrap_or_default()
}

/// The host part of a checked URL, without brackets; empty for a unix socket.
pub(crate) fn url_host(url: &str) -> &str {
    if url.starts_with("unix") {
        return "";
    }
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = rest.rsplit_once(':').map_or(rest, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

fn listeners_of(given: &Given, flag: &'static str) -> Result<Vec<Listen>> {
    let urls = urls(given, flag)?.into_iter();
    let listeners = urls.map(|url| {
        Ok(Listen {
            flag,
            address: listen_address(flag, &url)?,
            is_tls: url.starts_with("https:") || url.starts_with("unixs:"),
            url,
            reuse_port: given.bool("socket-reuse-port"),
        })
    });
    listeners.collect()
}

fn listen_address(flag: &str, url: &str) -> Result<Address> {
    if let Some((_, path)) = url.split_once(':').filter(|_| url.starts_with("unix")) {
        return Ok(Address::Unix(path.strip_prefix("//").unwrap_or(path).into()));
    }
    let host = url_host(url);
    // As etcd (`checkBindURLs`): a listener is an IP address or localhost.
    ensure!(
        host == "localhost" || host.is_empty() || host.parse::<std::net::IpAddr>().is_ok(),
        "invalid value {url:?} for flag --{flag}: expected IP in URL for binding ({url})"
    );
    let port: u16 = url.rsplit_once(':').and_then(|(_, p)| p.parse().ok()).expect("checked before");
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let addresses: Vec<SocketAddr> = (host, port)
        .to_socket_addrs()
        .with_context(|| format!("flag --{flag}={url}: the host cannot be resolved"))?
        .collect();
    let v4 = addresses.iter().find(|address| address.is_ipv4());
    let address = v4.or(addresses.first());
    address
        .map(|address| Address::Tcp(*address))
        .ok_or_else(|| anyhow!("flag --{flag}={url}: the host has no address"))
}
