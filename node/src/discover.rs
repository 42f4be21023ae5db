//! The settings of discovery, and their use at the first start of a member.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use discovery::{Own, service, srv};

use crate::flags::Given;
use crate::urls::check_url;
use crate::values::or_default;

/// How a member finds the other members of its new cluster.
#[derive(Debug)]
pub(crate) enum Discovery {
    /// `--discovery-endpoints`
    Service(Box<service::Config>),
    /// `--discovery-srv`
    Srv(srv::Config),
}

/// Validates `--discovery-*`. Returns `None` if the members are those of `--initial-cluster`.
pub(crate) fn settings(given: &Given, warn: &mut Vec<String>) -> Result<Option<Discovery>> {
    /// The timeout of grpc-go for `--discovery-keepalive-timeout=0`.
    const KEEPALIVE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);

    let endpoints = given.text("discovery-endpoints");
    let token = given.text("discovery-token");
    let domain = given.text("discovery-srv");
    let initial_cluster = given.text("initial-cluster");
    let ways = [initial_cluster, domain, endpoints];
    ensure!(
        ways.iter().filter(|way| !way.is_empty()).count() <= 1,
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\""
    );
    ensure!(
        token.is_empty() == endpoints.is_empty(),
        "both --discovery-token and --discovery-endpoints must be set"
    );
    let service_name = given.text("discovery-srv-name");
    if !domain.is_empty() {
        return Ok(Some(Discovery::Srv(srv::Config {
            domain: domain.to_owned(),
            service_name: service_name.to_owned(),
        })));
    }
    if !service_name.is_empty() {
        // etcd does not start either; it misses this member in an empty cluster.
        ensure!(
            given.is_from_file || !ways.iter().all(|way| way.is_empty()),
            "--discovery-srv-name={service_name} requires --discovery-srv: add the domain of the SRV records"
        );
        warn.push(format!(
            "--discovery-srv-name={service_name} has no effect without --discovery-srv"
        ));
    }
    if endpoints.is_empty() {
        return Ok(None);
    }
    let mut addresses = endpoints
        .split(',')
        .map(|endpoint| address(endpoint.trim(), given))
        .collect::<Result<Vec<_>>>()?;
    addresses.sort();
    addresses.dedup();
    let request_timeout = given.duration("discovery-request-timeout");
    ensure!(
        !request_timeout.is_zero(),
        "--discovery-request-timeout must be >0 (set to {})",
        given.text("discovery-request-timeout")
    );
    Ok(Some(Discovery::Service(Box::new(service::Config {
        endpoints: addresses,
        security: security(given)?,
        token: token.to_owned(),
        dial_timeout: or_default(given.duration("discovery-dial-timeout"), Duration::MAX),
        request_timeout,
        keepalive_time: given.duration("discovery-keepalive-time"),
        keepalive_timeout: or_default(
            given.duration("discovery-keepalive-timeout"),
            KEEPALIVE_TIMEOUT_DEFAULT,
        ),
        login: login(given, warn),
    }))))
}

/// The `host:port` of an endpoint, with `https://` in front of it for TLS. As in etcd, the scheme
/// decides whether TLS is used; without a scheme, the flags for TLS do.
fn address(endpoint: &str, given: &Given) -> Result<String> {
    ensure!(!endpoint.is_empty(), "--discovery-endpoints must not contain empty endpoints");
    let (scheme, address) = endpoint.split_once("://").unwrap_or(("", endpoint));
    let uses_tls = match scheme {
        "http" => false,
        "https" => true,
        "" => {
            !given.bool("discovery-insecure-transport")
                || given.bool("discovery-insecure-skip-tls-verify")
                || ["discovery-cert", "discovery-key", "discovery-cacert"]
                    .iter()
                    .any(|file| !given.text(file).is_empty())
        }
        _ => bail!(
            "invalid value {endpoint:?} for flag --discovery-endpoints: expected host:port, http://host:port or https://host:port"
        ),
    };
    ensure!(
        !address.contains('@'),
        "invalid value for flag --discovery-endpoints: endpoints contain no user; use --discovery-user and --discovery-password"
    );
    let address = address.split('/').next().unwrap_or_default();
    let port = address.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    ensure!(
        matches!(port, Some(Ok(_))),
        "invalid value {endpoint:?} for flag --discovery-endpoints: expected host:port"
    );
    let address = service::Security::default().endpoint(address);
    Ok(if uses_tls { format!("https://{address}") } else { address })
}

/// The certificates of the connections to the service.
fn security(given: &Given) -> Result<service::Security> {
    let file = |flag| Some(PathBuf::from(given.text(flag)));
    service::Security::new(
        file("discovery-cacert"),
        file("discovery-cert"),
        file("discovery-key"),
        given.bool("discovery-insecure-skip-tls-verify"),
    )
    .context("--discovery-cacert, --discovery-cert and --discovery-key")
}

/// `--discovery-user=user[:password]` and `--discovery-password`.
fn login(given: &Given, warn: &mut Vec<String>) -> Option<service::Login> {
    let user = given.text("discovery-user");
    let password = given.text("discovery-password");
    let (user, password) = match (user.split_once(':'), password) {
        (Some((user, password)), "") => (user, password),
        _ => (user, password),
    };
    if user.is_empty() != password.is_empty() {
        warn.push(
            "--discovery-user and --discovery-password have no effect without each other"
                .to_owned(),
        );
    }
    (!user.is_empty() && !password.is_empty())
        .then(|| service::Login { user: user.to_owned(), password: password.to_owned() })
}

/// Finds the members of the cluster and sets them as `--initial-cluster`.
///
/// # Errors
/// Discovery has failed. Nothing was written to the disk, so the next start can succeed.
pub(crate) async fn find_members(
    discovery: &Discovery,
    cluster: &mut server::config::Cluster,
    transport: &mut server::config::Transport,
) -> Result<()> {
    let own = Own { name: &cluster.name, peer_urls: &cluster.advertise_peer_urls };
    let peers = match discovery {
        Discovery::Service(_) if !cluster.new_cluster => bail!(
            "discovery URL should not be set when joining existing initial cluster: to join a running cluster, replace --discovery-endpoints and --discovery-token by its members in --initial-cluster"
        ),
        Discovery::Service(config) => service::join(config, own).await?,
        Discovery::Srv(config) => srv::lookup(config, own).await?,
    };
    let peers = peers.into_iter().map(|peer| {
        let url = check_url("initial-cluster", &peer.url)
            .with_context(|| format!("the discovered member {} cannot be used", peer.name))?;
        Ok((peer.name, url))
    });
    cluster.initial_cluster = peers.collect::<Result<_>>()?;
    if let Discovery::Srv(config) = discovery {
        transport.peer_tls = transport.peer_tls.for_domain(&config.domain);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Option<Discovery>, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let given = Given::from_arguments(&words).expect("valid flags");
        settings(&given, &mut Vec::new()).map_err(|error| format!("{error:#}"))
    }

    fn service(flags: &str) -> service::Config {
        match read(&format!("--discovery-token=t {flags}")) {
            Ok(Some(Discovery::Service(config))) => *config,
            other => panic!("{flags}: {other:?}"),
        }
    }

    #[test]
    fn endpoints_are_addresses_without_duplicates() {
        let config = service("--discovery-endpoints=http://b:2/,a:1,http://a:1");
        assert_eq!(config.endpoints, ["a:1", "b:2"]);
        // As in etcd, the scheme has precedence over the flags for TLS.
        for (flags, endpoint) in [
            ("https://a:1", "https://a:1"),
            ("a:1 --discovery-insecure-skip-tls-verify", "https://a:1"),
            ("a:1 --discovery-insecure-transport=false", "https://a:1"),
            ("http://a:1 --discovery-insecure-transport=false", "a:1"),
        ] {
            let config = service(&format!("--discovery-endpoints={flags}"));
            assert_eq!(config.endpoints, [endpoint], "{flags}");
        }
        for (endpoint, text) in [
            ("https://a:1 --discovery-cacert=no-such.pem", "--discovery-cacert"),
            ("https://a:1 --discovery-cert=c.pem", "must both be set"),
            ("a:1,,b:1", "must not contain empty endpoints"),
            ("a", "expected host:port"),
            ("ftp://a:1", "expected host:port"),
        ] {
            let flags = format!("--discovery-token=t --discovery-endpoints={endpoint}");
            let error = read(&flags).expect_err(endpoint);
            assert!(error.contains(text), "{endpoint}: {error}");
        }
    }

    #[test]
    fn the_password_can_follow_the_user() {
        let login = |flags: &str| {
            let login = service(&format!("--discovery-endpoints=a:1 {flags}")).login;
            login.map(|login| (login.user, login.password))
        };
        let pair = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        assert_eq!(login("--discovery-user=u:p:q"), pair("u", "p:q"));
        let both = "--discovery-user=u:p --discovery-password=q";
        assert_eq!(login(both), pair("u:p", "q"));
        assert_eq!(login("--discovery-user=u"), None);
        assert_eq!(login("--discovery-password=q"), None);
    }

    #[test]
    fn the_name_of_the_service_requires_a_domain() {
        let error = read("--discovery-srv-name=blue").expect_err("no domain");
        assert!(error.contains("requires --discovery-srv"), "{error}");
        let other = "--discovery-srv-name=blue --initial-cluster=a=http://a:1";
        assert!(matches!(read(other), Ok(None)));
    }
}
