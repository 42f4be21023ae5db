//! Admission of calls: the checks before a handler runs.
//!
//! After its start, a member has the users and roles of its last run, or none. They are current
//! once it has published itself through raft, because it has then applied every earlier entry. Until
//! then it answers only the methods that are marked `diagnosis` in the table of methods; etcd answers
//! none.

use std::time::Duration;

use server::member::access::Credentials;

use crate::call::context::{CallInfo, Context};
use crate::call::rules::{Basis, Needs};
use crate::call::withdrawal;
use crate::status::Status;

/// How long a call for diagnosis waits for the data of a joining member. etcd's clients rely on
/// the revision of a status. A longer wait would hide a member that receives a large database, or
/// none, from `quorate explain` and from the operator.
const DIAGNOSIS_WAIT_FOR_DATA: Duration = Duration::from_secs(1);

/// An election, with one repetition, ends within this many election timeouts.
const ELECTION_TIMEOUTS: u32 = 2;

/// Delays a call to a member that has not published itself yet.
pub(crate) async fn wait_for_start(
    context: &Context,
    call: &CallInfo,
    is_diagnosis: bool,
) -> Result<(), api::Error> {
    let published = context.member.wait_published();
    if call.require_leader || !is_diagnosis {
        return tokio::select! {
            biased;
            result = published => result,
            error = withdrawal::during_start(context, call) => Err(error),
        };
    }
    if has_no_data(context) {
        // After the time limit, the answer has the current state.
        let _ = tokio::time::timeout(DIAGNOSIS_WAIT_FOR_DATA, published).await;
    }
    Ok(())
}

/// Whether this member has never caught up with its cluster.
fn has_no_data(context: &Context) -> bool {
    let cluster = context.member.state.get().cluster.get();
    let member = cluster.member(cluster.local_id());
    // The name may come from `--initial-cluster`; the client URLs only come from the log.
    member.is_none_or(|member| member.client_urls.is_empty())
}

/// Whether this member has the member list of a cluster that has run without it, but not its
/// users and roles. The list of a cluster that has never run comes from `--initial-cluster`.
pub(crate) fn is_joining(context: &Context) -> bool {
    if context.member.lifecycle.is_published() || !has_no_data(context) {
        return false;
    }
    let cluster = context.member.state.get().cluster.get();
    // The members of a new cluster apply their first entries without a leader.
    context.member.progress.applied() == 0
        || context.member.progress.leader() != 0
        || cluster.member(cluster.local_id()).is_none()
        || cluster.members().any(|other| !other.client_urls.is_empty())
}

/// The checks of etcd's interceptors.
pub(crate) fn admit(
    context: &Context,
    call: &CallInfo,
    learner_may: bool,
) -> Result<(), api::Error> {
    if !learner_may && context.member.state.get().is_learner() {
        return Err(api::Error::NotSupportedForLearner);
    }
    if call.require_leader && has_no_leader(context) {
        return Err(no_leader(context));
    }
    Ok(())
}

/// A member that relays its calls has the leader of its peer.
fn has_no_leader(context: &Context) -> bool {
    context.member.progress.leader() == 0 && context.member.health.relay().is_none()
}

/// With `hasleader`, delays a call while an election is in progress: the clients of a leader that
/// has stopped reopen their streams just then.
pub(crate) async fn wait_for_election(context: &Context, call: &CallInfo) {
    let member = &context.member;
    if call.require_leader
        && has_no_leader(context)
        && let Some(lost) = member.progress.leader_lost_at()
    {
        let deadline = lost + ELECTION_TIMEOUTS * member.config.raft.election_timeout();
        // Boxed, so that the tasks of other calls stay small.
        let _ = Box::pin(member.wait_leader(deadline)).await;
    }
}

/// Returns when there has been no leader for three election timeouts (etcd's stream interceptor).
pub(crate) async fn leader_lost(context: &Context) -> Status {
    let time_limit = 3 * context.member.config.raft.election_timeout();
    let mut leadership = context.member.progress.leadership();
    loop {
        // There may be many streams: none is woken while there is a leader.
        if leadership.wait_for(|soft| soft.leader.is_none()).await.is_err() {
            return api::Error::Stopped.into();
        }
        let found = leadership.wait_for(|soft| soft.leader.is_some());
        if tokio::time::timeout(time_limit, found).await.is_err() && has_no_leader(context) {
            return no_leader(context).into();
        }
    }
}

/// The error for a call that needs a leader. At `no leader`, Go clients end their watches and
/// leases, so a member that leaves the cluster sends them to another one instead.
pub(crate) fn no_leader(context: &Context) -> api::Error {
    let member = &context.member;
    if member.lifecycle.is_leaving() || member.state.get().cluster.get().is_removed(member.id) {
        api::Error::Stopped
    } else {
        api::Error::NoLeader
    }
}

/// Checks [`Needs::User`] and [`Needs::Root`] while authentication is enabled.
///
/// It checks nothing for [`Needs::CheckedByHandler`], which ranges, puts, transactions and watches have.
/// The token of a `Range` is verified by [`server::Member::permit_read`], which `read_range_from` in
/// `handlers/kv.rs` calls.
pub(crate) async fn permit_user_or_root(
    context: &Context,
    credentials: &Credentials,
    needs: Needs,
) -> Result<(), api::Error> {
    let (Needs::User(basis) | Needs::Root(basis)) = needs else {
        return Ok(());
    };
    let member = &context.member;
    let raft_client = &context.raft_client;
    let check = || async {
        match needs {
            Needs::Root(_) => member.require_root(raft_client, credentials).await,
            _ => member.require_user(raft_client, credentials).await,
        }
    };
    // Also first, so that a client without permission does not wait for a quorum.
    check().await?;
    match basis {
        Basis::Own => return Ok(()),
        Basis::CaughtUp => member.catch_up(raft_client).await?,
        Basis::Current => raft_client.linearizable_read().await?,
    }
    check().await
}
