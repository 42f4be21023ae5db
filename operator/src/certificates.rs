//! The Secrets with the certificates of a cluster.
//!
//! ```text
//! <cluster>-ca            the certificate authority of the operator
//! <cluster>-server        mounted by the members
//! <cluster>-operator      for the operator; its user has the role root
//! <cluster>-client        for applications
//! <cluster>-user-<name>   for each user in `spec.auth`
//! ```
//!
//! Certificates of users and of cert-manager are copied into these Secrets. So a change of their origin
//! restarts no member, and is the same as a change of the authority.
//!
//! What a Secret should contain is computed by the crate `certificates`. The Secrets are read every few
//! minutes by their names, since the operator has no permission to list or watch Secrets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ::certificates::{
    Content, KeyPair, Leaf, Period, Source, Subject, new_authority, next_client_content,
    next_content,
};
use crd::{IssuerRef, OPERATOR_USER, QuorateCluster, Tls};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, Preconditions,
};
use kube::{Api, ResourceExt as _};
use manifests::{
    authority_secret_name, client_secret_name, operator_secret_name, server_secret_name,
    user_secret_name,
};

use crate::cluster_objects::ClusterObjects;
use crate::execute;
use crate::member_tls::{Credentials, has_unknown_issuer};
use crate::metrics::Validity;
use crate::ownership::controller;
use crate::reconcile::{Error, Reconciler, api_error, check_owner, now_ms, within};

/// The authority is valid for this many lifetimes of a certificate: ten years with the default of 90
/// days. Clients outside of the Kubernetes cluster have copies of it.
const AUTHORITY_LIFETIMES: u64 = 40;

/// The longest time between two reads of the Secrets, so that a cluster at rest causes few requests.
const READ_AGAIN_MAX: Duration = Duration::from_secs(300);

/// Annotation of a Secret: when its last authority was added, in seconds since 1970.
const EXTENDED: &str = "quorate.dev/authority-added-at";

const AUTHORITIES: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
/// Key of the Secrets of clients: the URL of the client Service, in the form of `ETCDCTL_ENDPOINTS`.
const ENDPOINTS: &str = "endpoints";

/// The state of a cluster's certificates between two reconciles.
pub(crate) struct Certificates {
    /// UID and generation of the cluster for which all Secrets were updated; `None` after a failure.
    made_for: Option<(Option<String>, Option<i64>)>,
    pub credentials: Credentials,
    pub users: Users,
    pub validities: Vec<Validity>,
    operator: Content,
    read_again: Instant,
}

/// The common names of the certificates in use.
pub(crate) struct Users {
    pub operator: String,
    pub client: String,
}

/// A Secret of the cluster with a certificate.
struct DesiredSecret {
    name: String,
    subject: Subject,
    /// The Secret of a user or of cert-manager that is copied; `None`: the operator issues it.
    origin: Option<String>,
}

impl Reconciler<'_> {
    /// Creates and renews the Secrets of a cluster whose members use TLS.
    ///
    /// `may_change` is false if the cluster is paused or deleted. Then the Secrets are only read, so that
    /// the operator can query the members.
    pub(crate) async fn ensure_certificates(
        &self,
        objects: &ClusterObjects,
        may_change: bool,
    ) -> Result<(), Error> {
        let cluster = &objects.cluster;
        let made_for = Some((cluster.uid(), cluster.metadata.generation));
        let uses_tls = cluster.spec.tls.enabled || objects.needs_certificates();
        let (is_current, is_applied) = self.context.with_cache(&self.key, |cache| {
            if !uses_tls {
                cache.certificates = None;
            }
            let known = cache.certificates.as_ref();
            let known = known.filter(|known| known.made_for == made_for);
            let is_current = known.is_some_and(|known| Instant::now() < known.read_again);
            (is_current || !uses_tls, known.is_some())
        });
        if is_current {
            return Ok(());
        }
        let mut contents = BTreeMap::new();
        let mut updated = Ok(());
        if may_change {
            let update = self.update_secrets(cluster, is_applied, &mut contents);
            updated = within("updating the certificates", update).await;
        }
        // After a failure the operator still reaches the members with the last certificate.
        let made_for = made_for.filter(|_| updated.is_ok());
        let used = self.use_certificate(cluster, made_for, contents);
        updated.and(within("reading the certificates", used).await)
    }

    /// Uses the operator's certificate for connections to the members. Secrets that are not in `contents`
    /// are read.
    async fn use_certificate(
        &self,
        cluster: &QuorateCluster,
        made_for: Option<(Option<String>, Option<i64>)>,
        mut contents: BTreeMap<String, Content>,
    ) -> Result<(), Error> {
        let operator = operator_secret_name(&self.key.name);
        let client = client_secret_name(&self.key.name);
        for name in [&operator, &client, &server_secret_name(&self.key.name)] {
            if !contents.contains_key(name)
                && let (_, Some(content)) = self.read_content(cluster, name).await?
            {
                contents.insert(name.clone(), content);
            }
        }
        let user = |name: &String| {
            let certificate = &contents.get(name)?.pair.certificate;
            ::certificates::common_name(certificate).ok()
        };
        let users = Users {
            operator: user(&operator).unwrap_or_default(),
            client: user(&client).unwrap_or_default(),
        };
        let validities = contents.iter().filter_map(|(secret, content)| {
            Some(Validity {
                secret: secret.clone(),
                since_s: ::certificates::valid_since_s(&content.pair.certificate).ok()?,
                until_s: ::certificates::valid_until_s(&content.pair.certificate).ok()?,
            })
        });
        let validities = validities.collect();
        let operator = contents.remove(&operator).ok_or_else(|| {
            Error::Certificates(format!("there is no Secret {operator} with a certificate, so the members cannot be queried; it is created when the cluster is neither paused nor deleted"))
        })?;
        self.context.with_cache(&self.key, |cache| {
            // New credentials would close all connections.
            let credentials = match cache.certificates.take() {
                Some(old) if old.operator == operator => old.credentials,
                _ => {
                    let (required, _) = manifests::server_names(cluster);
                    Credentials::new(&operator, &required[0]).map_err(Error::Certificates)?
                }
            };
            cache.certificates = Some(Certificates {
                made_for,
                credentials,
                users,
                validities,
                operator,
                read_again: Instant::now() + read_interval(&cluster.spec.tls),
            });
            Ok(())
        })
    }

    /// Writes at most one step of each Secret, and adds them to `contents`. A certificate of
    /// a client that fails does not delay the renewal of the others. `is_applied`: the requests to
    /// cert-manager exist.
    async fn update_secrets(
        &self,
        cluster: &QuorateCluster,
        is_applied: bool,
        contents: &mut BTreeMap<String, Content>,
    ) -> Result<(), Error> {
        let (now_s, tls) = (now_ms() / 1000, &cluster.spec.tls);
        let wanted = wanted(cluster);
        let mut result = Ok(());
        if let Some(issuer) = tls.issuer_ref.as_ref().filter(|_| !is_applied) {
            for one in &wanted {
                result = result.and(self.request_certificate(cluster, issuer, one).await);
            }
        }
        let (mut authorities, mut given) = (String::new(), BTreeMap::new());
        let mut candidates = Vec::new();
        for one in &wanted {
            let Some(origin) = &one.origin else { continue };
            let read = self.given(cluster, one, origin, now_s).await;
            if let Ok((_, trusted)) = &read {
                authorities.extend([trusted.trim_end(), "\n"]);
            }
            candidates.push((one, origin, read));
        }
        // Members accept a client of any of these authorities, whichever Secret has it.
        let combined = authorities.clone();
        for (one, origin, read) in candidates {
            match read.and_then(|(pair, _)| check_chain(&pair, origin, &combined).map(|()| pair)) {
                Ok(pair) => drop(given.insert(&one.name, pair)),
                Err(error) => {
                    result = result.and(Err(error));
                    // Its holder continues with its last certificate, which must stay trusted.
                    if let Ok((_, Some(last))) = self.read_content(cluster, &one.name).await {
                        authorities.push_str(&last.authorities);
                    }
                }
            }
        }
        let mut authority = None;
        if wanted.iter().all(|one| one.origin.is_none()) {
            let own = self.own_authority(cluster, now_s).await?;
            authorities.clone_from(&own.certificate);
            authority = Some(own);
        }
        let mut server = None;
        for DesiredSecret { name, subject, .. } in &wanted {
            let leaf = match (&authority, given.get(name)) {
                (Some(authority), _) => Leaf::Issued { authority, subject },
                (None, Some(pair)) => Leaf::Given(pair),
                (None, None) if server.is_none() => break,
                (None, None) => continue,
            };
            let source = Source {
                authorities: &authorities,
                leaf,
                lifetime_s: lifetime_s(tls),
            };
            let Some(server) = &server else {
                let content = self.update_server(cluster, name, &source, now_s).await?;
                contents.insert(name.clone(), content.clone());
                server = Some(content);
                continue;
            };
            match self
                .update_client(cluster, name, server, &source, now_s)
                .await
            {
                Ok(content) => drop(contents.insert(name.clone(), content)),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    async fn update_server(
        &self,
        cluster: &QuorateCluster,
        name: &str,
        source: &Source<'_>,
        now_s: u64,
    ) -> Result<Content, Error> {
        let (object, current) = self.read_content(cluster, name).await?;
        let next = next_content(current.as_ref(), source, now_s).map_err(invalid)?;
        if let Some(next) = &next {
            self.write_content(cluster, name, object, next, None)
                .await?;
        }
        next.or(current)
            .ok_or_else(|| Error::Certificates("no certificate was issued".to_owned()))
    }

    async fn update_client(
        &self,
        cluster: &QuorateCluster,
        name: &str,
        server: &Content,
        source: &Source<'_>,
        now_s: u64,
    ) -> Result<Content, Error> {
        let (object, current) = self.read_content(cluster, name).await?;
        let pair = current.as_ref().map(|current| &current.pair);
        let next = next_client_content(pair, server, source, now_s).map_err(invalid)?;
        let endpoints = manifests::client_url(cluster, true);
        let has_endpoints = text(object.as_ref(), ENDPOINTS).as_ref() == Some(&endpoints);
        if current.as_ref() != Some(&next) || !has_endpoints {
            let extra = Some((ENDPOINTS.to_owned(), endpoints));
            self.write_content(cluster, name, object, &next, extra)
                .await?;
        }
        Ok(next)
    }

    /// The certificate authority of the operator. It is replaced after two thirds of its lifetime, or if
    /// its Secret was deleted.
    async fn own_authority(&self, cluster: &QuorateCluster, now_s: u64) -> Result<KeyPair, Error> {
        let name = authority_secret_name(&cluster.name_any());
        let object = self.read_secret(cluster, &name).await?;
        let known = pair(object.as_ref()).filter(|known| {
            ::certificates::is_due(&known.certificate, now_s).is_ok_and(|is_due| !is_due)
        });
        let authority = match known {
            Some(known) => known,
            None => {
                // The time distinguishes it from its predecessor.
                let common_name = format!("{name} {now_s}");
                let lifetime_s = lifetime_s(&cluster.spec.tls).saturating_mul(AUTHORITY_LIFETIMES);
                let period = Period { now_s, lifetime_s };
                let new = new_authority(&common_name, period).map_err(invalid)?;
                let data = [
                    (CERTIFICATE, new.certificate.clone()),
                    (KEY, new.key.clone()),
                ];
                self.write_secret(cluster, &name, object, BTreeMap::new(), data.into())
                    .await?;
                new
            }
        };
        Ok(authority)
    }

    /// The API for the kind `Certificate` of cert-manager.
    fn certificate_api(&self) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate");
        let kind = ApiResource::from_gvk_with_plural(&kind, "certificates");
        let namespace = self.key.namespace.as_deref().unwrap_or_default();
        Api::namespaced_with(self.context.client.clone(), namespace, &kind)
    }

    async fn request_certificate(
        &self,
        cluster: &QuorateCluster,
        issuer: &IssuerRef,
        wanted: &DesiredSecret,
    ) -> Result<(), Error> {
        let (name, Subject { common_name, names }) = (&wanted.name, &wanted.subject);
        let secret = issued_secret_name(name);
        let object = manifests::certificate(cluster, name, &secret, common_name, names, issuer);
        let (api, params) = (self.certificate_api(), PatchParams::apply(execute::MANAGER));
        match api.patch(name, &params, &Patch::Apply(&object)).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 404 => {
                let text = "the API server has no kind Certificate; install cert-manager, or remove spec.tls.issuerRef";
                Err(Error::Certificates(text.to_owned()))
            }
            Err(error) => Err(api_error("apply a Certificate of cert-manager")(error)),
        }
    }

    /// Reads and checks a certificate that the operator has not issued. Returns it with its authorities.
    async fn given(
        &self,
        cluster: &QuorateCluster,
        wanted: &DesiredSecret,
        origin: &str,
        now_s: u64,
    ) -> Result<(KeyPair, String), Error> {
        let fail = |text: String| Err(Error::Certificates(text));
        let object = self.api::<Secret>().get_opt(origin).await;
        let object = object.map_err(api_error("read a Secret"))?;
        let name = &wanted.name;
        if object.is_none() && cluster.spec.tls.issuer_ref.is_some() {
            return fail(format!(
                "cert-manager has not issued the certificate {name} yet; see `kubectl describe certificate {name}`"
            ));
        }
        let (Some(pair), Some(trusted)) =
            (pair(object.as_ref()), text(object.as_ref(), AUTHORITIES))
        else {
            return fail(format!(
                "there is no Secret {origin} with the keys {AUTHORITIES}, {CERTIFICATE} and {KEY}; add what is missing, or correct spec.tls"
            ));
        };
        let invalid = |error| Error::Certificates(format!("Secret {origin}: {error}"));
        ::certificates::check_pair(&pair).map_err(invalid)?;
        if ::certificates::valid_until_s(&pair.certificate).map_err(invalid)? <= now_s {
            return fail(format!(
                "the certificate in Secret {origin} has expired; replace it"
            ));
        }
        // Open connections would hide a certificate that members reject, until they restart.
        let is_member = *name == server_secret_name(&self.key.name);
        ::certificates::check_usage(&pair.certificate, is_member).map_err(invalid)?;
        if is_member {
            check_chain(&pair, origin, &trusted)?;
            let (required, _) = manifests::server_names(cluster);
            let missing = ::certificates::missing_names(&pair.certificate, &required);
            let missing = missing.map_err(invalid)?.join(", ");
            if !missing.is_empty() {
                return fail(format!(
                    "the certificate in Secret {origin} lacks the names {missing}; issue one that has them"
                ));
            }
        }
        let uses_auth = cluster.spec.auth.is_used() || cluster.auth_status().is_some();
        let user = ::certificates::common_name(&pair.certificate).map_err(invalid)?;
        if uses_auth && wanted.subject.common_name == OPERATOR_USER && user != OPERATOR_USER {
            return fail(format!(
                "the operator's certificate in Secret {origin} has the common name {user:?}; with auth, issue one for {OPERATOR_USER}"
            ));
        }
        Ok((pair, trusted))
    }

    /// Deletes the Secret and the Certificate of a user that was removed from the spec.
    pub(crate) async fn delete_user_certificate(
        &self,
        cluster: &QuorateCluster,
        user: &str,
    ) -> Result<(), Error> {
        let name = user_secret_name(&self.key.name, user);
        if cluster.spec.tls.issuer_ref.is_some() {
            delete_if_owned(&self.certificate_api(), &name, cluster)
                .await
                .map_err(api_error("delete a Certificate of cert-manager"))?;
        }
        // cert-manager keeps its Secret, and would give the old key to a new user of this name.
        for secret in [issued_secret_name(&name), name] {
            delete_if_owned(&self.api::<Secret>(), &secret, cluster)
                .await
                .map_err(api_error("delete a Secret"))?;
        }
        Ok(())
    }

    /// A Secret of the cluster. One of another owner is an error.
    pub(crate) async fn read_secret(
        &self,
        cluster: &QuorateCluster,
        name: &str,
    ) -> Result<Option<Secret>, Error> {
        let object = self.api::<Secret>().get_opt(name).await;
        let object = object.map_err(api_error("read a Secret"))?;
        if let Some(object) = &object {
            let ours = manifests::secret(cluster, name, BTreeMap::new(), BTreeMap::new());
            check_owner(object, &ours)?;
        }
        Ok(object)
    }

    async fn read_content(
        &self,
        cluster: &QuorateCluster,
        name: &str,
    ) -> Result<(Option<Secret>, Option<Content>), Error> {
        let object = self.read_secret(cluster, name).await?;
        let content = pair(object.as_ref()).and_then(|pair| {
            let extended = object.as_ref()?.annotations().get(EXTENDED);
            Some(Content {
                authorities: text(object.as_ref(), AUTHORITIES)?,
                pair,
                extended_s: extended.and_then(|at| at.parse().ok()).unwrap_or_default(),
            })
        });
        Ok((object, content))
    }

    async fn write_content(
        &self,
        cluster: &QuorateCluster,
        name: &str,
        object: Option<Secret>,
        content: &Content,
        extra: Option<(String, String)>,
    ) -> Result<(), Error> {
        let data = [
            (AUTHORITIES, content.authorities.clone()),
            (CERTIFICATE, content.pair.certificate.clone()),
            (KEY, content.pair.key.clone()),
        ];
        let mut data = BTreeMap::from(data.map(|(key, value)| (key.to_owned(), value)));
        data.extend(extra);
        let extended = (EXTENDED.to_owned(), content.extended_s.to_string());
        let annotations = (content.extended_s > 0).then_some(extended);
        let data = data.iter().map(|(key, value)| (&**key, value.clone()));
        let annotations = annotations.into_iter().collect();
        self.write_secret(cluster, name, object, annotations, data.collect())
            .await
    }

    /// Applies a Secret if it has not changed since it was read.
    async fn write_secret(
        &self,
        cluster: &QuorateCluster,
        name: &str,
        object: Option<Secret>,
        annotations: BTreeMap<String, String>,
        data: BTreeMap<&str, String>,
    ) -> Result<(), Error> {
        if !self.context.leadership.may_act() {
            return Err(Error::NotLeading);
        }
        let data = data.into_iter().map(|(key, value)| (key.to_owned(), value));
        let mut secret = manifests::secret(cluster, name, annotations, data.collect());
        if let Some(object) = object {
            secret.metadata.uid = object.uid();
            secret.metadata.resource_version = object.resource_version();
        }
        tracing::info!(cluster = %self.key, secret = name, "writing certificates");
        execute::apply(&self.api::<Secret>(), &secret)
            .await
            .map_err(api_error("write a Secret"))?;
        Ok(())
    }
}

/// The Secrets with certificates, first that of the members.
fn wanted(cluster: &QuorateCluster) -> Vec<DesiredSecret> {
    let (name, tls) = (cluster.name_any(), &cluster.spec.tls);
    let one = |secret: &str, common_name: &str, given: Option<&String>| DesiredSecret {
        name: secret.to_owned(),
        subject: Subject {
            common_name: common_name.to_owned(),
            names: Vec::new(),
        },
        origin: match tls.issuer_ref {
            Some(_) => Some(issued_secret_name(secret)),
            None => given.cloned(),
        },
    };
    let (server, client) = (server_secret_name(&name), client_secret_name(&name));
    let mut server = one(&server, &server, tls.server_secret_name.as_ref());
    let (required, others) = manifests::server_names(cluster);
    server.subject.names = [required, others].concat();
    let given_client = tls.client_secret_name.as_ref();
    let given_operator = tls.operator_secret_name.as_ref().or(given_client);
    let mut all = vec![
        server,
        one(&operator_secret_name(&name), OPERATOR_USER, given_operator),
        one(&client, &client, given_client),
    ];
    if tls.server_secret_name.is_none() {
        let users = cluster.spec.auth.users.iter().map(|user| &user.name);
        all.extend(users.map(|user| one(&user_secret_name(&name, user), user, None)));
    }
    all
}

/// Checks that the certificate from the Secret `origin` leads to one of the authorities.
fn check_chain(pair: &KeyPair, origin: &str, authorities: &str) -> Result<(), Error> {
    if has_unknown_issuer(&pair.certificate, authorities) {
        return Err(Error::Certificates(format!(
            "the certificate in Secret {origin} was not issued by an authority in its {AUTHORITIES}; add the authority there, or the intermediate certificates to {CERTIFICATE}"
        )));
    }
    Ok(())
}

/// The Secret in which cert-manager stores a certificate.
fn issued_secret_name(name: &str) -> String {
    format!("{name}-issued")
}

async fn delete_if_owned<K>(api: &Api<K>, name: &str, cluster: &QuorateCluster) -> kube::Result<()>
where
    K: kube::Resource + Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    let is_owned = |one: &K| {
        let annotated = one.annotations().get(manifests::CLUSTER_UID_ANNOTATION);
        annotated.or(controller(one).map(|owner| &owner.uid)) == cluster.metadata.uid.as_ref()
    };
    if let Some(object) = api.get_opt(name).await?.filter(is_owned) {
        let params = DeleteParams::default().preconditions(Preconditions {
            uid: object.uid(),
            resource_version: None,
        });
        api.delete(name, &params).await?;
    }
    Ok(())
}

/// The time between two reads of a cluster's Secrets.
pub(crate) fn read_interval(tls: &Tls) -> Duration {
    READ_AGAIN_MAX.min(Duration::from_secs(lifetime_s(tls)) / 20)
}

fn invalid(error: ::certificates::Error) -> Error {
    Error::Certificates(error.to_string())
}

pub(crate) fn lifetime_s(tls: &Tls) -> u64 {
    // The API server's validation accepts no other values.
    let ms = tls
        .duration
        .as_ms()
        .or_else(|_| Tls::default().duration.as_ms());
    ms.unwrap_or_default() / 1000
}

/// The value of a key.
pub(crate) fn text(secret: Option<&Secret>, key: &str) -> Option<String> {
    let value = secret?.data.as_ref()?.get(key)?;
    String::from_utf8(value.0.clone()).ok()
}

fn pair(secret: Option<&Secret>) -> Option<KeyPair> {
    Some(KeyPair {
        certificate: text(secret, CERTIFICATE)?,
        key: text(secret, KEY)?,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ::certificates::issue;
    use k8s_openapi::ByteString;
    use parking_lot::Mutex;
    use serde_json::{Value, json};

    use super::*;
    use crate::context::Context;
    use crate::fixtures::{Fixture, Requests, api_server, context, reconciler};

    type Secrets = Arc<Mutex<BTreeMap<String, Value>>>;

    /// An API server that stores Secrets, and a cluster with TLS.
    fn start(tls: Value) -> (Context, Requests, Secrets, Fixture) {
        let secrets = Secrets::default();
        let (client, requests) = api_server({
            let secrets = Arc::clone(&secrets);
            move |request| {
                let line = request.line();
                let name = line.split_once(" secrets/")?.1.to_owned();
                let mut secrets = secrets.lock();
                if request.method != http::Method::GET {
                    let mut object = request.body.clone();
                    object["metadata"]["uid"] = json!(name);
                    secrets.insert(name.clone(), object);
                }
                secrets.get(&name).cloned()
            }
        });
        let mut fixture = Fixture::settled();
        let tls = serde_json::from_value(tls).expect("a spec");
        Arc::make_mut(&mut fixture.objects.cluster).spec.tls = tls;
        (context(client), requests, secrets, fixture)
    }

    async fn ensure(context: &Context, fixture: &Fixture) -> Result<(), String> {
        let reconciler = reconciler(context);
        context.with_cache(&reconciler.key, |cache| {
            if let Some(certificates) = &mut cache.certificates {
                certificates.read_again = Instant::now();
            }
        });
        let done = reconciler.ensure_certificates(&fixture.objects, true).await;
        done.map_err(|error| error.to_string())
    }

    fn value(secrets: &Secrets, name: &str, key: &str) -> String {
        let data = secrets.lock()[name]["data"][key].clone();
        let ByteString(value) = serde_json::from_value(data).expect("a value in base64");
        String::from_utf8(value).expect("text")
    }

    #[tokio::test]
    async fn a_cluster_with_tls_gets_its_certificates_once() {
        let (context, requests, secrets, fixture) = start(json!({"enabled": true}));
        ensure(&context, &fixture)
            .await
            .expect("the Secrets are written");
        let written = |requests: &Requests| -> Vec<String> {
            let lines = requests.take_lines().into_iter();
            lines.filter(|line| !line.starts_with("GET")).collect()
        };
        assert_eq!(
            written(&requests),
            [
                "PATCH secrets/a-ca",
                "PATCH secrets/a-server",
                "PATCH secrets/a-operator",
                "PATCH secrets/a-client"
            ]
        );
        assert_eq!(
            value(&secrets, "a-client", ENDPOINTS),
            "https://a.n.svc:2379"
        );
        let authority = value(&secrets, "a-ca", CERTIFICATE);
        for name in ["a-client", "a-server"] {
            assert_eq!(value(&secrets, name, AUTHORITIES), authority);
        }
        ensure(&context, &fixture).await.expect("nothing to do");
        assert_eq!(written(&requests), [""; 0]);
        // A new authority is trusted first, and used later.
        secrets.lock().remove("a-ca");
        let before = value(&secrets, "a-server", CERTIFICATE);
        ensure(&context, &fixture).await.expect("a new authority");
        assert_eq!(written(&requests).len(), 4);
        let trusted = value(&secrets, "a-server", AUTHORITIES);
        assert!(trusted.contains(authority.trim()) && trusted.len() > authority.len());
        assert_eq!(value(&secrets, "a-server", CERTIFICATE), before);
    }

    #[tokio::test]
    async fn certificates_of_a_user_are_checked_and_copied() {
        let tls = json!({"enabled": true, "serverSecretName": "mine", "clientSecretName": "app"});
        let (context, _, secrets, mut fixture) = start(tls);
        let error = ensure(&context, &fixture).await.expect_err("no Secret");
        assert!(
            error.contains("there is no Secret mine with the keys ca.crt"),
            "{error}"
        );
        let now_s = now_ms() / 1000;
        let period = Period {
            now_s,
            lifetime_s: 3600,
        };
        let authority = new_authority("of the user", period).expect("an authority");
        let store = |name: &str, names: &[&str]| {
            let subject = Subject {
                common_name: name.to_owned(),
                names: names.iter().map(|name| (*name).to_owned()).collect(),
            };
            let pair = issue(&authority, &subject, period).expect("a certificate");
            let base64 = |text: &str| json!(ByteString(text.as_bytes().to_vec()));
            let data = json!({
                AUTHORITIES: base64(&authority.certificate),
                CERTIFICATE: base64(&pair.certificate), KEY: base64(&pair.key),
            });
            let object = json!({"metadata": {"name": name}, "data": data});
            secrets.lock().insert(name.to_owned(), object);
            pair
        };
        let app = store("app", &[]);
        store("mine", &["a.n.svc", "a-peers.n.svc"]);
        let error = ensure(&context, &fixture)
            .await
            .expect_err("a name is missing");
        assert!(
            error.contains("in Secret mine lacks the names *.a-peers.n.svc"),
            "{error}"
        );
        let mine = store("mine", &["a.n.svc", "a-peers.n.svc", "*.a-peers.n.svc"]);
        ensure(&context, &fixture)
            .await
            .expect("valid certificates");
        assert_eq!(value(&secrets, "a-client", CERTIFICATE), app.certificate);
        assert_eq!(value(&secrets, "a-server", KEY), mine.key);
        assert!(!secrets.lock().contains_key("a-ca"));
        assert_eq!(value(&secrets, "a-operator", KEY), app.key);

        // A renewal that the members would reject does not reach them.
        let valid = secrets.lock()["mine"].clone();
        store("mine", &[]);
        let error = ensure(&context, &fixture)
            .await
            .expect_err("only for clients");
        assert!(error.contains("lacks the extended key usage"), "{error}");
        for name in ["of the user", "another one"] {
            let other = new_authority(name, period).expect("an authority");
            let mut object = valid.clone();
            object["data"][AUTHORITIES] = json!(ByteString(other.certificate.into_bytes()));
            secrets.lock().insert("mine".to_owned(), object);
            let error = ensure(&context, &fixture)
                .await
                .expect_err("another authority");
            assert!(error.contains("was not issued by an authority"), "{error}");
        }
        assert_eq!(value(&secrets, "a-server", KEY), mine.key);
        secrets.lock().insert("mine".to_owned(), valid);

        // Nor does a client get one. Its authority may be in the Secret of the members.
        let other = new_authority("another one", period).expect("an authority");
        let subject = Subject {
            common_name: "app".to_owned(),
            names: Vec::new(),
        };
        let foreign = issue(&other, &subject, period).expect("a certificate");
        let set = |name: &str, key: &str, text: &str| {
            let mut secrets = secrets.lock();
            let object = secrets.get_mut(name).expect("the Secret exists");
            object["data"][key] = json!(ByteString(text.as_bytes().to_vec()));
        };
        set("app", CERTIFICATE, &foreign.certificate);
        set("app", KEY, &foreign.key);
        let error = ensure(&context, &fixture).await.expect_err("no chain");
        assert!(error.contains("in Secret app was not issued by"), "{error}");
        for name in ["a-client", "a-operator"] {
            assert_eq!(value(&secrets, name, KEY), app.key);
        }
        store("app", &[]);
        set("app", AUTHORITIES, "");
        ensure(&context, &fixture).await.expect("a known authority");

        // With auth, a certificate for another user would lock the operator out.
        let own = store(OPERATOR_USER, &[]);
        let spec = &mut Arc::make_mut(&mut fixture.objects.cluster).spec;
        spec.auth.enabled = true;
        spec.tls.operator_secret_name = Some(OPERATOR_USER.to_owned());
        ensure(&context, &fixture)
            .await
            .expect("valid certificates");
        let spec = &mut Arc::make_mut(&mut fixture.objects.cluster).spec;
        spec.tls.operator_secret_name = Some("app".to_owned());
        let renewed = store("app", &[]);
        let error = ensure(&context, &fixture).await.expect_err("another user");
        assert!(error.contains("has the common name \"app\""), "{error}");
        assert_eq!(value(&secrets, "a-operator", KEY), own.key);
        assert_eq!(value(&secrets, "a-client", KEY), renewed.key);
    }

    /// The members run without TLS until the certificates are valid.
    #[tokio::test]
    async fn a_running_cluster_does_not_change_while_its_certificates_are_missing() {
        let tls = json!({"enabled": true, "serverSecretName": "mine", "clientSecretName": "app"});
        let (context, _, _, mut fixture) = start(tls);
        let goal = |objects: &ClusterObjects| objects.transport_goal(None).transport;
        assert_eq!(goal(&fixture.objects), crd::Transport::Mixed);
        let missing = ensure(&context, &fixture).await.is_err();
        fixture.objects.lacks_certificates = missing;
        assert_eq!(goal(&fixture.objects), crd::Transport::Plain);
        assert!(!fixture.objects.needs_certificates());
    }

    #[tokio::test]
    async fn certificates_are_requested_from_cert_manager() {
        let tls = json!({"enabled": true, "issuerRef": {"name": "shop-ca"}});
        let (context, requests, _, fixture) = start(tls);
        let error = ensure(&context, &fixture)
            .await
            .expect_err("nothing is issued");
        assert!(
            error.contains("has not issued the certificate a-server yet"),
            "{error}"
        );
        let requests = requests.take();
        let lines: Vec<String> = requests
            .iter()
            .map(crate::fixtures::Request::line)
            .collect();
        assert_eq!(
            lines[..3],
            [
                "PATCH certificates/a-server",
                "PATCH certificates/a-operator",
                "PATCH certificates/a-client"
            ]
        );
        let spec = &requests[0].body["spec"];
        assert_eq!(spec["issuerRef"]["kind"], "Issuer");
        assert_eq!(spec["secretName"], "a-server-issued");
    }
}
