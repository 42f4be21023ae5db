//! The Secrets with certificates that a cluster needs.

use ::certificates::Subject;
use crd::{OPERATOR_USER, QuorateCluster};
use kube::ResourceExt as _;
use manifests::{client_secret_name, operator_secret_name, server_secret_name, user_secret_name};

use super::cert_manager::issued_secret_name;

/// A Secret of the cluster with a certificate.
pub(super) struct DesiredSecret {
    pub name: String,
    pub subject: Subject,
    /// The Secret of a user or of cert-manager that is copied; `None`: the operator issues it.
    pub origin: Option<String>,
}

/// The Secret of the members, and those of the clients.
pub(super) fn desired_secrets(cluster: &QuorateCluster) -> (DesiredSecret, Vec<DesiredSecret>) {
    let name = cluster.name_any();
    let tls = &cluster.spec.tls;
    let desired_secret = |secret: &str, common_name: &str, given: Option<&String>| DesiredSecret {
        name: secret.to_owned(),
        subject: Subject { common_name: common_name.to_owned(), names: Vec::new() },
        origin: match tls.issuer_ref {
            Some(_) => Some(issued_secret_name(secret)),
            None => given.cloned(),
        },
    };
    let server = server_secret_name(&name);
    let client = client_secret_name(&name);
    let mut server = desired_secret(&server, &server, tls.server_secret_name.as_ref());
    let (required, others) = manifests::server_names(cluster);
    server.subject.names = [required, others].concat();
    let given_client = tls.client_secret_name.as_ref();
    let given_operator = tls.operator_secret_name.as_ref().or(given_client);
    let mut clients = vec![
        desired_secret(&operator_secret_name(&name), OPERATOR_USER, given_operator),
        desired_secret(&client, &client, given_client),
    ];
    if tls.server_secret_name.is_none() {
        let users = cluster.spec.auth.users.iter().map(|user| &user.name);
        clients
            .extend(users.map(|user| desired_secret(&user_secret_name(&name, user), user, None)));
    }
    (server, clients)
}
