//! The Secrets with the certificates of a cluster.
//!
//! ```text
//! <cluster>-ca            the certificate authority of the operator, and <cluster>-ca-copy
//! <cluster>-server        mounted by the members
//! <cluster>-operator      for the operator; its user has the role root
//! <cluster>-client        for applications
//! <cluster>-user-<name>   for each user in `spec.auth`
//! ```
//!
//! Certificates of users and of cert-manager are copied into these Secrets. So a change of their origin
//! restarts no member, and is the same as a change of the authority.
//!
//! What a Secret should contain is computed by the crate `certificates`. The Secrets are read by their
//! names from time to time, since the operator has no permission to list or watch Secrets.

mod authority;
mod cert_manager;
mod given;
mod secrets;
mod status;
#[cfg(test)]
mod tests;
mod update;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ::certificates::{Content, common_name, usable_until_s, valid_since_s};
use crd::{ConditionType, QuorateCluster, TlsStatus};
use kube::ResourceExt as _;
use manifests::{client_secret_name, operator_secret_name, server_secret_name};

pub(crate) use self::secrets::text;
pub(crate) use self::status::authority_event;
use self::update::Updated;
use crate::cluster::objects::ClusterObjects;
use crate::member_client::credentials::Credentials;
use crate::metrics::Validity;
use crate::reconcile::{Error, Reconciler, within};

/// The longest time between two reads of the Secrets, so that a cluster at rest causes few requests.
const READ_AGAIN_MAX: Duration = Duration::from_secs(300);

/// The time between two reads for each Secret that somebody else maintains, and its limits. Up to three
/// are read in every reconcile of a cluster at rest.
const READ_GIVEN_EACH: Duration = Duration::from_secs(4);
const READ_GIVEN_MIN: Duration = Duration::from_secs(10);
const READ_GIVEN_MAX: Duration = Duration::from_secs(60);

/// The state of a cluster's certificates between two reconciles.
pub(crate) struct Certificates {
    /// For what all Secrets were updated; `None` after a failure.
    made_for: Option<Trigger>,
    pub credentials: Credentials,
    pub users: Users,
    pub validities: Vec<Validity>,
    status: Option<TlsStatus>,
    operator: Content,
    read_at: Instant,
}

/// The common names of the certificates in use.
pub(crate) struct Users {
    pub operator: String,
    pub client: String,
}

/// The parts of a cluster after whose change its Secrets are read at once.
#[derive(PartialEq, Eq)]
pub(crate) struct Trigger {
    uid: Option<String>,
    generation: Option<i64>,
    annotations: BTreeMap<String, String>,
}

impl Trigger {
    pub(crate) fn of(cluster: &QuorateCluster) -> Self {
        Self {
            uid: cluster.uid(),
            generation: cluster.metadata.generation,
            annotations: cluster.annotations().clone(),
        }
    }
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
        let made_for = Some(Trigger::of(cluster));
        let uses_tls = cluster.spec.tls.enabled || objects.needs_certificates();
        let (is_current, is_applied) = self.context.with_cache(&self.key, |cache| {
            if !uses_tls {
                cache.certificates = None;
            }
            let known = cache.certificates.as_ref();
            let known = known.filter(|known| known.made_for == made_for);
            let is_current = known.is_some_and(|known| !known.is_due(cluster));
            (is_current || !uses_tls, known.is_some())
        });
        if is_current {
            return Ok(());
        }
        let mut updated = Updated {
            contents: BTreeMap::new(),
            status: cluster.status.as_ref().and_then(|old| old.tls.clone()),
        };
        let mut result = Ok(());
        if may_change {
            let update = self.update_secrets(cluster, is_applied, &mut updated);
            result = within("updating the certificates", update).await;
        }
        // After a failure the operator still reaches the members with the last certificate.
        let made_for = made_for.filter(|_| result.is_ok());
        let used = self.use_certificate(cluster, made_for, updated);
        let result = result.and(within("reading the certificates", used).await);
        // A deletion starts no member and needs no response of one.
        let is_deleted =
            cluster.metadata.deletion_timestamp.is_some() && !cluster.spec.deletion_protection;
        if is_deleted { Ok(()) } else { result }
    }

    /// The value of `status.tls`.
    pub(crate) fn tls_status(&self) -> Option<TlsStatus> {
        self.context.with_cache(&self.key, |cache| {
            cache.certificates.as_ref()?.status.clone()
        })
    }

    /// Uses the operator's certificate for connections to the members. Secrets that were not updated
    /// are read.
    async fn use_certificate(
        &self,
        cluster: &QuorateCluster,
        made_for: Option<Trigger>,
        updated: Updated,
    ) -> Result<(), Error> {
        let mut contents = updated.contents;
        let operator = operator_secret_name(&self.key.name);
        let client = client_secret_name(&self.key.name);
        for name in [&operator, &client, &server_secret_name(&self.key.name)] {
            if !contents.contains_key(name)
                && let Some(content) = self.read_stored(cluster, name).await?.content
            {
                contents.insert(name.clone(), content);
            }
        }
        let user = |name: &String| common_name(&contents.get(name)?.pair.certificate).ok();
        let users = Users {
            operator: user(&operator).unwrap_or_default(),
            client: user(&client).unwrap_or_default(),
        };
        let validities = contents.iter().filter_map(|(secret, content)| {
            let chain = &content.pair.certificate;
            Some(Validity {
                secret: secret.clone(),
                since_s: valid_since_s(chain).ok()?,
                until_s: usable_until_s(chain, &content.authorities).ok()?,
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
                status: updated.status,
                operator,
                read_at: Instant::now(),
            });
            Ok(())
        })
    }
}

impl Certificates {
    /// Whether it is time to read the Secrets again.
    fn is_due(&self, cluster: &QuorateCluster) -> bool {
        let tls = &cluster.spec.tls;
        let conditions = cluster.status.as_ref().map_or(&[][..], |it| &it.conditions);
        // A member may wait for a Secret that was deleted.
        let may_wait = cluster.spec.replicas > 0 && !crd::is_true(conditions, ConditionType::Ready);
        let is_given = tls.issuer_ref.is_some() || tls.server_secret_name.is_some();
        let count = if is_given || may_wait {
            self.validities.len()
        } else {
            0
        };
        // A certificate may be from a time with a shorter `duration`.
        let lifetimes = self.validities.iter();
        let lifetimes = lifetimes.map(|one| one.until_s.saturating_sub(one.since_s).max(60));
        let intervals = lifetimes.map(|lifetime_s| Duration::from_secs(lifetime_s / 20));
        self.read_at.elapsed() >= intervals.fold(read_interval(cluster, count), Duration::min)
    }
}

/// The time between two reads of a cluster's Secrets, of which somebody else maintains `given`.
pub(crate) fn read_interval(cluster: &QuorateCluster, given: usize) -> Duration {
    let longest = match u32::try_from(given).unwrap_or(u32::MAX) {
        0 => READ_AGAIN_MAX,
        given => (READ_GIVEN_EACH * given).clamp(READ_GIVEN_MIN, READ_GIVEN_MAX),
    };
    longest.min(Duration::from_secs(cluster.spec.tls.duration.as_s()) / 20)
}
