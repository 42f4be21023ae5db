//! Binds the ports, and gives them their protocols.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use anyhow::{Context as _, Result, anyhow, ensure};
use rpc::Serves;
use tls::{Acceptor, Address, Endpoint, Listener, Port, Protocols, Settings};

use crate::config::Config;
use crate::security::Security;
use crate::urls::Listen;

/// The bound ports of a member, with their protocols.
pub(crate) struct Ports {
    pub peers: Vec<Listener>,
    pub clients: Vec<(Serves, Listener)>,
    /// The sockets of the metrics ports again, for the server that reports a long start.
    pub starting: Vec<Listener>,
}

/// Binds all ports and loads their certificates.
///
/// The ports are bound before anything is written, so that a start with a port in use leaves no
/// files. Certificates are checked even earlier, unless one has to be generated, which writes it.
pub(crate) fn open(config: &Config) -> Result<Ports> {
    let generates = [&config.client_security, &config.peer_security]
        .iter()
        .any(|security| security.self_signed.is_some());
    let given = (!generates).then(|| Protection::load(config)).transpose()?;
    let dialling = config.member.transport.peer_tls.check();
    dialling.context("TLS for connections to peers")?;
    let peers = bind(&config.listeners.peer)?;
    let client_serves = if config.listeners.http.is_empty() { Serves::All } else { Serves::Grpc };
    let listeners = [
        (client_serves, &config.listeners.client),
        (Serves::Http, &config.listeners.http),
        (Serves::Metrics, &config.listeners.metrics),
    ];
    let mut clients = Vec::new();
    for (serves, listeners) in listeners {
        let all = bind(listeners)?.into_iter();
        clients.extend(all.map(|bound| (serves, bound)));
    }
    let protection = match given {
        Some(given) => given,
        None => Protection::load(config)?,
    };
    let mut ports = Ports { peers: Vec::new(), clients: Vec::new(), starting: Vec::new() };
    for bound in peers {
        let port = protection.peer(&bound)?;
        ports.peers.push(bound.listener.with_port(port));
    }
    for (serves, bound) in clients {
        if matches!(serves, Serves::Metrics) {
            // That server has only HTTP/1, and curl and the kubelet choose HTTP/2 if TLS offers it.
            let port = port(Endpoint::Client, &bound, &protection.client, Protocols::Http1)?;
            let listener = bound.listener.try_clone().context("the socket of a metrics port")?;
            ports.starting.push(listener.with_port(port));
        }
        let port = protection.client(&bound, serves)?;
        ports.clients.push((serves, bound.listener.with_port(port)));
    }
    Ok(ports)
}

/// Loads the certificates, and binds each port for a moment. Returns a warning for each port that is
/// in use: the source of a mirror may have it, and stops before the member starts.
pub(crate) fn try_open(config: &Config) -> Result<Vec<String>> {
    Protection::load(config)?;
    config.member.transport.peer_tls.check().context("TLS for connections to peers")?;
    let all = &config.listeners;
    let mut warnings = Vec::new();
    for listen in [&all.peer, &all.client, &all.http, &all.metrics].into_iter().flatten() {
        // A shared port would take connections from the source.
        let Err(error) = bind(&[Listen { reuse_port: false, ..listen.clone() }]) else {
            continue;
        };
        if error.downcast_ref().map(io::Error::kind) != Some(io::ErrorKind::AddrInUse) {
            return Err(error);
        }
        warnings.push(format!(
            "--{} {} is in use; unless the source has it, choose another",
            listen.flag, listen.url
        ));
    }
    Ok(warnings)
}

/// The protocols of all ports: the certificates are loaded.
struct Protection {
    client: Settings,
    peer: Settings,
}

impl Protection {
    /// Generates missing certificates and checks all files.
    fn load(config: &Config) -> Result<Protection> {
        let protection = Protection {
            client: load(&config.client_security).context("TLS of the client port")?,
            peer: load(&config.peer_security).context("TLS of the peer port")?,
        };
        for (port, settings) in [("client", &protection.client), ("peer", &protection.peer)] {
            if settings.certificate.is_some() {
                tracing::info!(tls_info = %settings, "starting with {port} TLS");
            }
        }
        Ok(protection)
    }

    /// The peer port.
    fn peer(&self, bound: &Bound) -> Result<Port> {
        port(Endpoint::Peer, bound, &self.peer, Protocols::Http1)
    }

    /// A port of clients.
    fn client(&self, bound: &Bound, serves: Serves) -> Result<Port> {
        let protocols = match serves {
            Serves::All | Serves::Http | Serves::Metrics => Protocols::Both,
            Serves::Grpc => Protocols::Http2,
        };
        port(Endpoint::Client, bound, &self.client, protocols)
    }
}

fn load(security: &Security) -> Result<Settings> {
    let mut settings = security.settings.clone();
    if let Some(generate) = &security.self_signed {
        let files = tls::self_signed(&generate.dir, &generate.hosts, generate.years)?;
        settings.certificate = Some(files);
    }
    if settings.certificate.is_some() {
        Acceptor::new(&settings, Protocols::Both)?;
    }
    Ok(settings)
}

fn port(
    endpoint: Endpoint,
    bound: &Bound,
    settings: &Settings,
    protocols: Protocols,
) -> Result<Port> {
    let acceptor = if bound.is_tls { Some(Acceptor::new(settings, protocols)?) } else { None };
    Ok(Port::new(endpoint, bound.is_plain, acceptor))
}

/// A bound address. `http` and `https` URLs may share it.
struct Bound {
    listener: Listener,
    is_plain: bool,
    is_tls: bool,
}

/// Binds the address of each listener once.
fn bind(listeners: &[Listen]) -> Result<Vec<Bound>> {
    let mut addresses: Vec<(&Address, Vec<&Listen>)> = Vec::new();
    for listen in listeners {
        match addresses.iter_mut().find(|(address, _)| **address == listen.address) {
            Some((_, same)) => same.push(listen),
            None => addresses.push((&listen.address, vec![listen])),
        }
    }
    let bound = addresses.into_iter().map(|(address, same)| {
        let listen = same[0];
        let advice = match address {
            Address::Tcp(_) => {
                "is another member running there (`ss -ltnp`)? choose another port, or an address of this host"
            }
            Address::Unix(_) => {
                "is another member running there? choose another path, in a directory that exists"
            }
        };
        let is_tls = same.iter().any(|listen| listen.is_tls);
        let is_plain = same.iter().any(|listen| !listen.is_tls);
        // The first byte of a unix socket cannot be examined.
        ensure!(
            !(is_tls && is_plain && matches!(address, Address::Unix(_))),
            "--{}: unix:// and unixs:// URLs have the same path {address}; use two paths",
            listen.flag
        );
        let listener = all_families(address, |address| tls::bind(address, listen.reuse_port));
        let listener = listener.map_err(|error| {
            anyhow!(error).context(format!(
                "--{} {}: cannot listen on {address}; {advice}",
                listen.flag, listen.url
            ))
        })?;
        Ok(Bound {
            listener,
            is_plain,
            is_tls,
        })
    });
    bound.collect()
}

/// As in Go, and therefore in etcd, both `0.0.0.0` and `[::]` stand for all addresses of IPv4 and
/// IPv6, or for those of IPv4 if the kernel has no IPv6.
fn all_families<T>(address: &Address, bind: impl Fn(&Address) -> io::Result<T>) -> io::Result<T> {
    let port = match address {
        Address::Tcp(address) if address.ip().is_unspecified() => address.port(),
        _ => return bind(address),
    };
    match bind(&Address::Tcp((Ipv6Addr::UNSPECIFIED, port).into())) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            bind(&Address::Tcp((Ipv4Addr::UNSPECIFIED, port).into()))
        }
        bound => bound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_stands_for_all_families_of_the_kernel() {
        use io::ErrorKind::{AddrInUse, Unsupported};
        for (given, ipv6_error, expected) in [
            ("0.0.0.0:1", None, Ok("[::]:1")),
            ("0.0.0.0:1", Some(Unsupported), Ok("0.0.0.0:1")),
            ("[::]:1", Some(Unsupported), Ok("0.0.0.0:1")),
            ("0.0.0.0:1", Some(AddrInUse), Err(AddrInUse)),
            ("127.0.0.1:1", None, Ok("127.0.0.1:1")),
            ("[::1]:1", Some(Unsupported), Err(Unsupported)),
        ] {
            let address = Address::Tcp(given.parse().expect("an address"));
            let bound = all_families(&address, |address| match (address, ipv6_error) {
                (Address::Tcp(address), Some(error)) if address.is_ipv6() => Err(error.into()),
                _ => Ok(address.to_string()),
            });
            assert_eq!(bound.as_deref().map_err(io::Error::kind), expected, "{given}");
        }
    }
}
