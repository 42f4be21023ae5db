//! Host names and URLs of members. They are built from a template, so that tests can run members as
//! processes on one machine.

use std::fmt;

use sha2::{Digest, Sha256};

use crate::names::{CLIENT_PORT, PEER_PORT, peer_service_name};

/// A member's host: text with `{member}`, `{service}`, `{namespace}`, `{cluster}`, or `{loopback}`,
/// an address in 127.0.0.0/8 that is derived from the member's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostTemplate(String);

/// An invalid template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    template: String,
    at: String,
}

impl fmt::Display for Error {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            to,
            "member host template {:?} has {:?}, expected {}",
            self.template,
            self.at,
            PLACEHOLDERS.join(", ")
        )
    }
}

impl std::error::Error for Error {}

const PLACEHOLDERS: [&str; 5] = ["{member}", "{service}", "{namespace}", "{cluster}", "{loopback}"];

impl Default for HostTemplate {
    /// The name that the headless Service gives to a Pod, without the DNS domain of the Kubernetes
    /// cluster, which the resolver of every Pod adds.
    fn default() -> Self {
        Self("{member}.{service}.{namespace}.svc".to_owned())
    }
}

impl HostTemplate {
    /// Parses a template.
    ///
    /// # Errors
    /// An unknown placeholder, or none that differs between members.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |at: &str| Error { template: text.to_owned(), at: at.to_owned() };
        let mut rest = text.to_owned();
        for known in PLACEHOLDERS {
            rest = rest.replace(known, "");
        }
        if let Some(at) = rest.find(['{', '}']) {
            return Err(invalid(&rest[at..]));
        }
        if !text.contains("{member}") && !text.contains("{loopback}") {
            return Err(invalid("neither {member} nor {loopback}"));
        }
        Ok(Self(text.to_owned()))
    }

    /// The host of `member`. `domain` is the cluster's `membership.domain`.
    pub fn host(&self, namespace: &str, cluster: &str, member: &str, domain: Option<&str>) -> Host {
        let local = self.0.contains("{loopback}");
        let address = loopback(namespace, member);
        let mut host = self
            .0
            .replace("{member}", member)
            .replace("{service}", &peer_service_name(cluster))
            .replace("{namespace}", namespace)
            .replace("{cluster}", cluster)
            .replace("{loopback}", &address);
        if let Some(domain) = domain.filter(|_| !local) {
            host.push('.');
            host.push_str(domain);
        }
        Host {
            // A Pod has its own network. For a member, this address includes those of IPv6.
            listen: if local { address } else { "0.0.0.0".to_owned() },
            name: host,
        }
    }
}

/// An address for each namespace and member, from a hash. Other programs use 127.0.0.x.
fn loopback(namespace: &str, member: &str) -> String {
    let hash = Sha256::digest(format!("{namespace}/{member}"));
    format!("127.{}.{}.{}", 1 + hash[0] % 254, hash[1], 1 + hash[2] % 254)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// The name or address that others use.
    pub name: String,
    /// The address on which the member listens.
    pub listen: String,
}

impl Host {
    /// For other members.
    pub fn peer_url(&self, tls: bool) -> String {
        format!("{}://{}:{PEER_PORT}", scheme(tls), self.name)
    }

    /// For clients, including the operator.
    pub fn client_url(&self, tls: bool) -> String {
        format!("{}://{}:{CLIENT_PORT}", scheme(tls), self.name)
    }
}

pub(crate) fn scheme(tls: bool) -> &'static str {
    if tls { "https" } else { "http" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_a_name_in_its_service() {
        let template = HostTemplate::default();
        assert_eq!(HostTemplate::parse(&template.0), Ok(template.clone()));
        let host = template.host("shop", "orders", "orders-4", None);
        assert_eq!(host.peer_url(false), "http://orders-4.orders-peers.shop.svc:2380");
        assert_eq!(host.listen, "0.0.0.0");
        let host = template.host("shop", "orders", "orders-4", Some("cluster.local"));
        assert_eq!(
            host.client_url(true),
            "https://orders-4.orders-peers.shop.svc.cluster.local:2379"
        );
    }

    #[test]
    fn members_on_one_machine_have_different_addresses() {
        let template = HostTemplate::parse("{loopback}").expect("a template");
        let host = template.host("shop", "orders", "orders-4", Some("cluster.local"));
        assert_eq!(host.name, host.listen);
        assert_eq!(host.name, loopback("shop", "orders-4"));
        assert_ne!(host.name, template.host("shop", "orders", "orders-5", None).name);
        assert_ne!(host.name, template.host("farm", "orders", "orders-4", None).name);
        assert!(!host.name.starts_with("127.0."));
    }

    #[test]
    fn an_invalid_template_is_rejected_with_the_reason() {
        let text = |template: &str| {
            HostTemplate::parse(template).expect_err("an invalid template").to_string()
        };
        assert!(
            text("{pod}.x").contains("has \"{pod}.x\", expected {member}, "),
            "{}",
            text("{pod}.x")
        );
        assert!(text("{member").contains("{member"));
        assert!(text("{service}.svc").contains("neither {member} nor {loopback}"));
    }
}
