//! How a member that has withdrawn sends its clients to the others; decision 69 compares the ways.
//!
//! - A new call is rejected before its handler runs, with an error after which etcd's Go client repeats
//!   it at its next endpoint. Only here may a write get that error: it has certainly not been executed.
//! - Open watches, and calls that wait for a lock, end with `Unavailable`, and clients resume them elsewhere.
//! - Lease renewals go on while they work.

use std::time::Duration;

use health::Service;

use crate::call::context::Context;
use crate::status::Status;

/// A member that is isolated or starts delays each rejection by this time. The Go client gives up after
/// 100 attempts, and these then last longer than the call would have waited here.
const REJECTION_DELAY: Duration = Duration::from_millis(100);

/// The time for the renewal of a lease at a member that has withdrawn. It needs only the leader.
const RENEWAL_TIME_MAX: Duration = Duration::from_millis(500);

/// A connection of this age gets GOAWAY with its next rejection. Behind a load balancer, such as a
/// Service, only a new connection reaches another member; the age limits the handshakes of other clients.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(3);

/// What a call does while its member has withdrawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhileWithdrawn {
    /// It is served, because it needs no progress of this member, or concerns this very member.
    Served,
    /// A serializable read. It is served unless the member has withdrawn because its data is damaged.
    ServedIfIntact,
    /// A membership change. A follower needs a read for it, so it is not executed there. A leader checks
    /// it, and a member without one refuses it with the reason.
    NotExecutedByFollower,
    /// It is rejected with a text that explains it; clients repeat such a call after any `Unavailable`.
    Explained,
    /// It is rejected with the text after which the Go client repeats even a write.
    NotExecuted,
}

/// Decides on a new call at a member that has withdrawn. `admitted` is the result of etcd's checks.
pub(crate) async fn admit(
    context: &Context,
    rule: WhileWithdrawn,
    admitted: Result<(), api::Error>,
) -> Result<(), api::Error> {
    let health = &context.member.health;
    // A call with `hasleader` still gets `no leader`, unless it is certain to do better elsewhere:
    // after that error the Go client repeats no write, and ends its watches.
    let progress = &context.member.progress;
    let error = match rule {
        WhileWithdrawn::ServedIfIntact if health.has_withdrawn_its_data() => {
            api::Error::NotExecuted
        }
        WhileWithdrawn::Served | WhileWithdrawn::ServedIfIntact => return admitted,
        WhileWithdrawn::NotExecutedByFollower if progress.leader() == 0 || progress.is_leader() => {
            return admitted;
        }
        WhileWithdrawn::NotExecutedByFollower => api::Error::NotExecuted,
        WhileWithdrawn::NotExecuted if health.service() == Service::Withdrawn => {
            api::Error::NotExecuted
        }
        WhileWithdrawn::Explained if health.service() == Service::Withdrawn => {
            api::Error::Withdrawn
        }
        WhileWithdrawn::NotExecuted => admitted.clone().map(|()| api::Error::NotExecuted)?,
        WhileWithdrawn::Explained => admitted.clone().map(|()| api::Error::Withdrawn)?,
    };
    if health.service() == Service::Isolated {
        let mut changes = health.service_changes();
        let changed = changes.wait_for(|service| *service != Service::Isolated);
        let _ = tokio::time::timeout(REJECTION_DELAY, changed).await;
    }
    if health.service().is_withdrawn() {
        return Err(error.with_reason(context.member.verdict()));
    }
    admitted
}

/// Returns the error for a call that waits for the start of this member, once others are known to serve.
pub(crate) async fn during_start(context: &Context) -> api::Error {
    tokio::time::sleep(REJECTION_DELAY).await;
    let mut changes = context.member.health.service_changes();
    let _ = changes.wait_for(|service| *service == Service::Withdrawn).await;
    api::Error::NotExecuted.with_reason(context.member.verdict())
}

/// Returns the error for an open stream when this member withdraws.
pub(crate) async fn begun(context: &Context) -> Status {
    let mut changes = context.member.health.service_changes();
    // The context keeps the sender.
    let _ = changes.wait_for(|service| service.is_withdrawn()).await;
    api::Error::Withdrawn.with_reason(context.member.verdict()).into()
}

/// Returns when this member has withdrawn, and a renewal that began with this call has had its time.
pub(crate) async fn renewal_is_late(context: &Context) -> Status {
    let began = tokio::time::Instant::now();
    let status = begun(context).await;
    tokio::time::sleep_until(began + RENEWAL_TIME_MAX).await;
    status
}

/// Whether GOAWAY precedes this error of a call, on a connection of this age.
pub(crate) fn ends_connection(
    context: &Context,
    method: &str,
    status: &Status,
    age: Duration,
) -> bool {
    // The Go client reopens this stream after a fixed time at the next endpoint in turn, which under
    // a regular load can be this one every time. A new connection makes it start at a random one.
    if method == "LeaseKeepAlive" && status.code == api::Code::Unavailable {
        return context.member.health.service().is_withdrawn();
    }
    age >= CONNECTION_AGE_MAX && is_rejection(status)
}

/// Whether a call that has sent nothing ends with REFUSED_STREAM instead of this error.
///
/// gRPC libraries then repeat it at once at the next endpoint. The Go client would first log in again,
/// so that with two endpoints each login goes to the other member, and each stream to this one. It uses its
/// keep-alive stream in a way that rules this repetition out.
pub(crate) fn refuses_stream(method: &str, status: &Status) -> bool {
    method == "Watch" && is_rejection(status)
}

fn is_rejection(status: &Status) -> bool {
    let rejections = [api::Error::Withdrawn, api::Error::NotExecuted];
    rejections.iter().any(|error| error.text() == status.message)
}
