//! The terms in which the table of methods states the rules of a method: which permission a request
//! needs, against which state that is checked, and whether a learner serves it.

use audit::Subject;
use bytes::Bytes;

use crate::call::relay::Relay;
use crate::call::withdrawal::WhileWithdrawn;
use crate::config::Config;
use crate::limits::LimitCounts;
use crate::observation::spans::Child;
use crate::status::Status;

/// The rules of a method whose request is a `Q`.
pub(crate) struct Rules<Q> {
    /// The name of the method.
    pub name: &'static str,
    /// The permission that a request needs. It has no default, so that no method is open by mistake.
    pub needs: fn(&Q) -> Needs,
    /// `/service/name`
    pub path: &'static str,
    /// What the audit log has of a request. It has no default, so that no method is left out by mistake.
    pub audit: fn(&Q) -> Subject,
    /// Whether a learner answers a request (etcd `isRPCSupportedForLearner`). Default: no.
    pub served_by_learner: fn(&Q) -> bool,
    /// Whether the call runs on every member, also with `hasleader` and no leader. Default: no.
    pub always_admitted: bool,
    /// Whether a sick member passes a request to a peer. Default: once.
    pub relay: fn(&Q) -> Relay,
    /// What a request does otherwise while the member has withdrawn. Default: it is not executed.
    pub while_withdrawn: fn(&Q) -> WhileWithdrawn,
    /// Whether a unary call with `hasleader` waits for an election, as lasting streams do. Go clients
    /// log in before they open a stream, and give it up if that fails. Default: no.
    pub waits_for_election: bool,
    /// Whether it removes history, which the watches of a sick voter may need. Default: no.
    pub is_compaction: bool,
    /// Whether a request has an effect, and a response that can be too large to be sent. Default: no.
    pub is_write: fn(&Q) -> bool,
    /// Limits the lists in a request that is still protobuf, because their items need much more memory
    /// when they are decoded. Default: no limit.
    pub check_encoded: fn(&Bytes, &Config, &LimitCounts) -> Result<(), Status>,
    /// A better error than the usual one for protobuf that cannot be decoded. Default: none.
    pub explain_undecodable: fn(&Bytes, &LimitCounts) -> Option<Status>,
    /// The span of a request within that of its call. Default: none.
    pub span: fn(&Q) -> Child,
}

impl<Q> Rules<Q> {
    /// The defaults.
    pub(crate) const fn new(
        name: &'static str,
        path: &'static str,
        needs: fn(&Q) -> Needs,
        audit: fn(&Q) -> Subject,
    ) -> Self {
        Self {
            name,
            path,
            needs,
            audit,
            served_by_learner: |_| false,
            always_admitted: false,
            relay: |_| Relay::Once,
            is_compaction: false,
            while_withdrawn: |_| WhileWithdrawn::NotExecuted,
            waits_for_election: false,
            is_write: |_| false,
            check_encoded: |_, _, _| Ok(()),
            explain_undecodable: |_, _| None,
            span: |_| None,
        }
    }
}

/// The permission that a request needs while authentication is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Not even a user.
    Nothing,
    /// Any user.
    User(Basis),
    /// A user with the role `root`.
    Root(Basis),
    /// Permissions that depend on the content of the request and on the state. Nothing is checked
    /// before the handler runs, **not even the token**. The handler verifies it with
    /// [`server::Member::permit_read`] for a read, and with [`server::Member::propose_as`] for a write,
    /// whose permissions the applier checks. Reads of users and roles call [`server::Member::identify`].
    CheckedByHandler,
}

/// The users and roles against which a permission is checked. Those of a member can be old: it may
/// be cut off from the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// Those of this member, so that the request works without a quorum. It must not change the
    /// cluster, or return data that is newer than these users and roles.
    Own,
    /// Those of a member that has caught up with its present leader. For frequent requests, because
    /// it costs nothing while the leader stays the same.
    CaughtUp,
    /// Those after a linearizable read.
    Current,
}
