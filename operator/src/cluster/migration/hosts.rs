//! The hosts of etcd to which the operator connects.
//!
//! A user chooses them, and every cluster's NetworkPolicy admits the operator. So they are in the
//! user's namespace, or the operator's administrator has listed them.

use std::net::IpAddr;

use crd::url_host;
use manifests::migration::name_matches;

/// The URL that leads the operator to where `url` leads a Pod of `namespace`; `None` if the operator
/// may not connect there. `domain` is that of the Kubernetes cluster, and `allowed` has patterns.
pub(crate) fn for_operator(
    url: &str,
    namespace: &str,
    domain: &str,
    allowed: &[String],
) -> Option<String> {
    let host = url_host(url);
    let (scheme, address) = url.split_once("://")?;
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "-_.:[]".contains(letter);
    if !address.trim_end_matches('/').chars().all(is_valid) {
        return None;
    }
    let is_address = host.parse::<IpAddr>().is_ok() || host == "localhost";
    let is_allowed = allowed.iter().any(|pattern| name_matches(pattern, host));
    let is_full_name = domain_of(host, namespace) == Some(domain);
    let labels: Vec<&str> = host.trim_end_matches('.').split('.').collect();
    let suffix = match labels[..] {
        _ if is_address => return is_allowed.then(|| url.to_owned()),
        [_] => format!(".{namespace}.svc"),
        _ if is_full_name => String::new(),
        [.., _, label, "svc"] if label == namespace => String::new(),
        [.., label] if label == namespace => ".svc".to_owned(),
        _ if is_allowed => String::new(),
        [_, _] => format!(".{namespace}.svc"),
        _ => return None,
    };
    let address = address.replacen(host, &format!("{host}{suffix}"), 1);
    Some(format!("{scheme}://{address}"))
}

/// The next step for a URL that is not allowed.
pub(crate) fn hint(url: &str, namespace: &str) -> String {
    match domain_of(url_host(url), namespace) {
        Some(domain) => format!(
            "if {domain} is the DNS domain of this Kubernetes cluster, it must be \
             migration.clusterDomain of the operator's chart"
        ),
        None => "a host outside the cluster's namespace must be in migration.allowedHosts of the \
                 operator's chart"
            .to_owned(),
    }
}

/// What follows `.NAMESPACE.svc.` in a host.
fn domain_of<'a>(host: &'a str, namespace: &str) -> Option<&'a str> {
    let (_, domain) = host.trim_end_matches('.').split_once(&format!(".{namespace}.svc."))?;
    Some(domain)
}

/// Whether the URL is that of a Service, or of one of its Pods, in another namespace.
pub(crate) fn is_in_other_namespace(url: &str, namespace: &str) -> bool {
    let labels: Vec<&str> = url_host(url).split('.').collect();
    let at = labels.iter().skip(2).position(|label| *label == "svc");
    at.is_some_and(|at| labels[at + 1] != namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_in_the_namespace_or_is_listed() {
        let allowed = ["10.1.*", "*.example", "etcd.shared.svc"].map(str::to_owned);
        for (host, expected) in [
            ("etcd", Some("etcd.n.svc")),
            ("http", Some("http.n.svc")),
            ("etcd.n", Some("etcd.n.svc")),
            ("etcd-0.etcd", Some("etcd-0.etcd.n.svc")),
            ("a.b.n.svc", Some("a.b.n.svc")),
            ("a.n.svc.cluster.local", Some("a.n.svc.cluster.local")),
            ("10.1.2.3", Some("10.1.2.3")),
            ("a.example", Some("a.example")),
            ("etcd.shared.svc", Some("etcd.shared.svc")),
            ("q.other.svc", None),
            ("q-0.q-peers.other", None),
            ("a.n.svc.example.org", None),
            ("q.other.svc/.n.svc", None),
            ("10.2.2.3", None),
            ("[::1]", None),
            ("localhost", None),
        ] {
            let url = |host| format!("http://{host}:2379");
            let found = for_operator(&url(host), "n", "cluster.local", &allowed);
            assert_eq!(found, expected.map(url), "{host}");
        }
        assert_eq!(for_operator("http://a.n.svc:1@b", "n", "cluster.local", &[]), None);
        let is_other = |host| is_in_other_namespace(&format!("http://{host}:2380"), "n");
        assert!(is_other("a.b.other.svc.cluster.local") && is_other("a.other.svc"));
        assert!(!is_other("a.b.n.svc") && !is_other("a.svc") && !is_other("10.1.2.3"));
    }

    #[test]
    fn a_full_name_is_in_the_namespace_only_with_the_domain_of_the_operator() {
        let url = "http://etcd-0.etcd.n.svc.k8s.example:2379";
        assert_eq!(for_operator(url, "n", "k8s.example", &[]).as_deref(), Some(url));
        assert_eq!(for_operator(url, "other", "k8s.example", &[]), None);
        assert_eq!(for_operator(url, "n", "cluster.local", &[]), None);
        assert!(hint(url, "n").contains("if k8s.example is the DNS domain"));
        assert!(hint(url, "other").contains("allowedHosts"));
    }
}
