//! What a member that has withdrawn does with a call that it does not relay; decision 69 compares the
//! ways.
//!
//! An error helps only a client that repeats the call, and harms all others. So only etcd's Go client
//! is sent away, and every other call waits as it does with etcd.
//!
//! - A new call is rejected before its handler runs, with an error after which that client repeats it at
//!   its next endpoint. Only here may a write get that error: it has certainly not been executed.
//! - Each rejection is delayed, so that the attempts of a client with one endpoint outlast the time for
//!   which its call would have waited.
//! - Its open watches end with `Unavailable`, and it resumes them.
//! - Lease renewals go on while they work.

use std::time::{Duration, Instant};

use health::Service;

use crate::call::context::{CallInfo, Context};
use crate::call::relay;
use crate::status::Status;

/// The delay of a rejection. The Go client gives up after 100 attempts, and these then last longer than
/// the request timeout, at which a write fails with etcd.
const REJECTION_DELAY: Duration = Duration::from_millis(100);

/// The Go client repeats a read that has timed out, so with etcd it waits until its deadline. The
/// rejection of a read is therefore delayed by this share of the time left, up to [`READ_DELAY_MAX`].
const READ_DELAY_SHARE: u32 = 50;

const READ_DELAY_MAX: Duration = Duration::from_secs(1);

/// The time for the renewal of a lease at a member that has withdrawn. It needs only the leader.
const RENEWAL_TIME_MAX: Duration = Duration::from_millis(500);

/// A connection of this age gets GOAWAY with its next call. Behind a load balancer, such as a
/// Service, only a new connection reaches another member; the age limits the handshakes of other clients.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(3);

/// The part of a compaction's deadline that it does not spend waiting for other members.
const COMPACTION_TIME: Duration = Duration::from_secs(1);

/// What a call does while its member has withdrawn, unless it is relayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhileWithdrawn {
    /// It is served, because it needs no progress of this member, or concerns this very member.
    Served,
    /// A serializable read. It is served unless the member has withdrawn because its data is damaged.
    ServedIfIntact,
    /// It waits, because no client repeats it.
    Waits,
    /// A membership change. A follower needs a read for it, so it is not executed there. A leader checks
    /// it, and a member without one refuses it with the reason.
    NotExecutedByFollower,
    /// A read. It is rejected with a text that explains it; the Go client repeats it after any `Unavailable`.
    Explained,
    /// A watch stream. It is rejected like a read, and the Go client repeats it without a limit.
    Resumed,
    /// It is rejected with the text after which the Go client repeats even a write.
    NotExecuted,
}

/// The result of [`admit`] if the call is not rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admitted {
    Here,
    /// The state of the member has changed during the delay.
    DecideAgain,
}

/// Decides on a new call at a member that has withdrawn. `admitted` is the result of etcd's checks.
pub(crate) async fn admit(
    context: &Context,
    call: &CallInfo,
    rule: WhileWithdrawn,
    admitted: Result<(), api::Error>,
) -> Result<Admitted, api::Error> {
    let member = &context.member;
    let mut service = member.health.service_changes();
    let relay_begins = relay::begins(context);
    let Some((error, delay)) = rejection(context, call, rule) else {
        return Ok(Admitted::Here);
    };
    // A call with `hasleader` still gets `no leader`, unless it is certain to do better elsewhere:
    // after that error the Go client repeats no write, and ends its watches.
    if member.health.service() == Service::Isolated {
        admitted?;
    }
    tokio::select! {
        () = tokio::time::sleep(delay) => {}
        _ = service.changed() => return Ok(Admitted::DecideAgain),
        () = relay_begins => return Ok(Admitted::DecideAgain),
    }
    if rule == WhileWithdrawn::Resumed && !member.health.returning_watches.send_away() {
        return Ok(Admitted::Here);
    }
    Err(error.with_reason(member.verdict()))
}

/// The error for a call that must not wait here, and the time after which it is sent.
fn rejection(
    context: &Context,
    call: &CallInfo,
    rule: WhileWithdrawn,
) -> Option<(api::Error, Duration)> {
    use WhileWithdrawn as Rule;
    let member = &context.member;
    let is_damaged = member.health.has_withdrawn_its_data();
    let is_follower = member.progress.leader() != 0 && !member.progress.is_leader();
    if !call.is_repeated || rule == Rule::Waits {
        // It waits for the repair, or for a relay.
        let needs_data = !matches!(rule, Rule::Served | Rule::NotExecutedByFollower);
        let time_limit = member.config.raft.request_timeout();
        return (is_damaged && needs_data).then_some((api::Error::Withdrawn, time_limit));
    }
    if !member.health.service().rejects() {
        return None;
    }
    match rule {
        Rule::ServedIfIntact if is_damaged => Some((api::Error::NotExecuted, REJECTION_DELAY)),
        Rule::Served | Rule::ServedIfIntact | Rule::Waits => member
            .lacks_login(&call.credentials)
            .then_some((api::Error::NotExecuted, REJECTION_DELAY)),
        Rule::NotExecutedByFollower if !is_follower => None,
        Rule::NotExecutedByFollower | Rule::NotExecuted => {
            Some((api::Error::NotExecuted, REJECTION_DELAY))
        }
        Rule::Explained => Some((api::Error::Withdrawn, read_delay(call))),
        Rule::Resumed => Some((api::Error::Withdrawn, REJECTION_DELAY)),
    }
}

fn read_delay(call: &CallInfo) -> Duration {
    (time_left(call) / READ_DELAY_SHARE).clamp(REJECTION_DELAY, READ_DELAY_MAX)
}

fn time_left(call: &CallInfo) -> Duration {
    call.deadline.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()))
}

/// Whether a step has failed only because the member has begun to relay or to reject. It has had no
/// effect that a repetition would double, so the call begins again.
pub(crate) fn is_interruption(status: &Status) -> bool {
    status.message == api::Error::Withdrawn.text()
}

/// Returns the error for a call that waits for the start of this member, once others are known to serve.
pub(crate) async fn during_start(context: &Context, call: &CallInfo) -> api::Error {
    if !call.is_repeated {
        return std::future::pending().await;
    }
    // The method is not known yet.
    tokio::time::sleep(read_delay(call)).await;
    let mut changes = context.member.health.service_changes();
    let _ = changes.wait_for(|service| *service == Service::Withdrawn).await;
    api::Error::NotExecuted.with_reason(context.member.verdict())
}

/// Whether this member makes no progress, and has no peer that takes its calls.
pub(crate) fn is_stuck(context: &Context) -> bool {
    let health = &context.member.health;
    health.service().rejects() && health.relay().is_none()
}

/// Returns the error for an open stream of the Go client when this member is stuck.
pub(crate) async fn begun(context: &Context, call: &CallInfo) -> Status {
    let health = &context.member.health;
    if !call.is_repeated {
        return std::future::pending().await;
    }
    loop {
        // The context keeps the sender.
        let _ = health.service_changes().wait_for(|service| service.rejects()).await;
        if is_stuck(context) {
            return api::Error::Withdrawn.with_reason(context.member.verdict()).into();
        }
        let _ = health.relay_changes().wait_for(Option::is_none).await;
    }
}

/// [`begun`] for a watch stream, which stays while the member is about to apply a compaction.
pub(crate) async fn sends_watches_away(context: &Context, call: &CallInfo) -> Status {
    loop {
        let status = begun(context, call).await;
        if context.member.health.returning_watches.send_away() {
            return status;
        }
        tokio::time::sleep(REJECTION_DELAY).await;
    }
}

/// Returns when this member is stuck, and a renewal that began with this call has had its time.
pub(crate) async fn renewal_is_late(context: &Context, call: &CallInfo) -> Status {
    let began = tokio::time::Instant::now();
    let status = begun(context, call).await;
    tokio::time::sleep_until(began + RENEWAL_TIME_MAX).await;
    status
}

/// Delays a compaction while another voter is about to move its watches.
pub(crate) async fn wait_for_moving_watches(context: &Context, call: &CallInfo) {
    let limit = time_left(call).saturating_sub(COMPACTION_TIME);
    context.member.peers.wait_for_lagging_voters(limit).await;
}

/// Whether a connection of this age gets GOAWAY when a call arrives.
pub(crate) fn retires_connection(context: &Context, age: impl FnOnce() -> Duration) -> bool {
    is_stuck(context) && age() >= CONNECTION_AGE_MAX
}

/// Whether GOAWAY precedes this error of a call.
///
/// The Go client reopens its keep-alive stream after a fixed time at the next endpoint in turn, which under
/// a regular load can be this one every time. A new connection makes it start at a random one.
pub(crate) fn ends_connection(context: &Context, method: &str, status: &Status) -> bool {
    method == "LeaseKeepAlive" && status.code == api::Code::Unavailable && is_stuck(context)
}

/// Whether a call that has sent nothing ends with REFUSED_STREAM instead of this error.
///
/// gRPC libraries then repeat it at once at the next endpoint. The Go client would first log in again,
/// so that with two endpoints each login goes to the other member, and each stream to this one. It uses its
/// keep-alive stream in a way that rules this repetition out.
pub(crate) fn refuses_stream(method: &str, status: &Status) -> bool {
    method == "Watch" && status.message == api::Error::Withdrawn.text()
}
