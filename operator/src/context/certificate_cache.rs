//! What the operator keeps of a cluster's certificates between two reconciles, and when it reads
//! the Secrets again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ::certificates::Content;
use crd::{ConditionType, QuorateCluster, TlsStatus};
use kube::ResourceExt as _;

use crate::member_client::credentials::Credentials;
use crate::metrics::Validity;

/// The longest time between two reads of the Secrets, so that a cluster at rest causes few requests.
pub(crate) const READ_AGAIN_MAX: Duration = Duration::from_secs(300);

/// The time between two reads for each Secret that somebody else maintains, and its limits. Up to three
/// are read in every reconcile of a cluster at rest.
const READ_GIVEN_EACH: Duration = Duration::from_secs(4);
const READ_GIVEN_MIN: Duration = Duration::from_secs(10);
const READ_GIVEN_MAX: Duration = Duration::from_secs(60);

/// The state of a cluster's certificates between two reconciles.
pub(crate) struct Certificates {
    /// For what all Secrets were updated; `None` after a failure.
    pub made_for: Option<Trigger>,
    pub credentials: Credentials,
    pub users: Users,
    pub validities: Vec<Validity>,
    pub status: Option<TlsStatus>,
    pub operator: Content,
    pub read_at: Instant,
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

impl Certificates {
    /// Whether it is time to read the Secrets again.
    pub(crate) fn is_due(&self, cluster: &QuorateCluster) -> bool {
        let tls = &cluster.spec.tls;
        let conditions = cluster.status.as_ref().map_or(&[][..], |status| &status.conditions);
        // A member may wait for a Secret that was deleted.
        let may_wait = cluster.spec.replicas > 0 && !crd::is_true(conditions, ConditionType::Ready);
        let is_given = tls.issuer_ref.is_some() || tls.server_secret_name.is_some();
        let count = if is_given || may_wait { self.validities.len() } else { 0 };
        // A certificate may be from a time with a shorter `duration`.
        let lifetimes = self.validities.iter();
        let lifetimes =
            lifetimes.map(|lifetime| lifetime.until_s.saturating_sub(lifetime.since_s).max(60));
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
