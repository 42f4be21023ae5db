//! Why a step of a reconcile fails, and the time limit of a step.

use kube::Resource;

use crate::cluster::records;
use crate::flags::ACT;
use crate::kubernetes::ownership::{NameConflict, Ownership, ownership};
use crate::kubernetes::requests::answer;
use crate::member_client;

/// QuorateMember objects of one cluster: seven voters, their replacements, and those that are being
/// deleted.
pub(crate) const MEMBER_OBJECTS_MAX: usize = 64;

/// Why a reconcile ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot {what}: {}", answer(.source))]
    Api { what: &'static str, source: Box<kube::Error> },
    #[error("cannot write a status: {}", answer(.0))]
    Status(Box<kube::Error>),
    #[error(transparent)]
    Record(#[from] records::Error),
    /// the plan violates a safety rule: a bug of the planner
    #[error("the plan was not executed, it violates a safety rule: {0}")]
    UnsafePlan(planner::Violation),
    /// an object of another owner has the name of one of this cluster's
    #[error("{0}")]
    NameConflict(NameConflict),
    /// the garbage collector has not deleted an object of a former cluster yet
    #[error(
        "an object of a deleted cluster of the same name still exists; the garbage collector deletes it"
    )]
    DeletedCluster,
    #[error(transparent)]
    Slow(#[from] Slow),
    #[error(
        "the cluster has {0} QuorateMember objects, expected at most {MEMBER_OBJECTS_MAX}; the operator takes no action \
         until the surplus is deleted"
    )]
    TooManyMembers(usize),
    /// a certificate that a user must correct, or one that cannot be issued
    #[error("certificates: {0}")]
    Certificates(String),
    /// cert-manager has had too little time for this to be a problem
    #[error("certificates: {0}")]
    CertificatesPending(String),
    #[error("auth: {0}")]
    Auth(String),
    #[error(transparent)]
    NetworkPolicy(#[from] NetworkPolicyFailure),
    #[error("the lease has expired")]
    NotLeading,
}

impl Error {
    /// Whether no plan is possible until a user changes an object.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(self, Self::Record(_) | Self::UnsafePlan(_) | Self::TooManyMembers(_))
    }
}

impl From<member_client::Error> for Error {
    fn from(error: member_client::Error) -> Self {
        Error::Auth(error.to_string())
    }
}

/// Why the NetworkPolicy is not as the spec asks.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum NetworkPolicyFailure {
    #[error("the API server rejects the NetworkPolicy: {0}; correct spec.networkPolicy.clients")]
    Invalid(String),
    #[error(
        "the NetworkPolicy {0} restricts the clients of the source, and the operator does not guess who may reach \
         its own members; list the clients in spec.networkPolicy.clients, or set [] if your policies admit them"
    )]
    RestrictedSource(String),
    #[error(
        "{0}; without its NetworkPolicy, a new cluster does not start, and a running one may be open to other Pods"
    )]
    Other(String),
}

/// A step that was abandoned by [`within`].
#[derive(Debug, thiserror::Error)]
#[error("{0} took longer than {ACT:?}; its result is unknown, and the next reconcile reads it")]
pub(crate) struct Slow(&'static str);

/// Waits no longer than an action may take: after that another operator may hold the lease.
pub(crate) async fn within<T, E: From<Slow>>(
    what: &'static str,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    match tokio::time::timeout(ACT, work).await {
        Ok(done) => done,
        Err(_) => Err(Slow(what).into()),
    }
}

/// Converts the error of a request; `what` completes "cannot …".
pub(crate) fn api_error(what: &'static str) -> impl FnOnce(kube::Error) -> Error {
    move |source| Error::Api { what, source: Box::new(source) }
}

/// Fails if an existing object with the name of one of this cluster's has another owner.
pub(crate) fn check_owner<K>(there: &K, ours: &K) -> Result<(), Error>
where
    K: Resource<DynamicType = ()>,
{
    match ownership(there, ours) {
        Ownership::Ours => Ok(()),
        Ownership::DeletedCluster => Err(Error::DeletedCluster),
        Ownership::Others(name_conflict) => Err(Error::NameConflict(name_conflict)),
    }
}
