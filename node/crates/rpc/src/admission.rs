//! Admission of calls: the checks before a handler runs.
//!
//! After its start, a member has the users and roles of its last run, or none. They are current
//! once it has published itself through raft, because it has then applied every earlier entry. Until
//! then it answers only the calls of [`DIAGNOSIS`]; etcd answers none.

use std::time::Duration;

use server::member::access::Credentials;

use crate::router::{Call, Router};
use crate::rules::{Basis, Needs};

/// The calls with which `quorate explain` and the operator examine a cluster without a quorum. They
/// change nothing, and return no keys.
const DIAGNOSIS: [(&str, &str); 2] = [
    ("etcdserverpb.Maintenance", "Status"),
    ("etcdserverpb.Cluster", "MemberList"),
];

/// How long a call of [`DIAGNOSIS`] waits for the data of a joining member. etcd's clients rely on
/// the revision of a status. A longer wait would hide a member that receives a large database, or
/// none, from `quorate explain` and from the operator.
const DIAGNOSIS_WAIT_FOR_DATA: Duration = Duration::from_secs(1);

/// An election, with one repetition, ends within this many election timeouts.
const ELECTION_TIMEOUTS: u32 = 2;

impl Router {
    /// Delays a call to a member that has not published itself yet.
    pub(crate) async fn wait_for_start(
        &self,
        call: &Call,
        service: &str,
        method: &str,
    ) -> Result<(), api::Error> {
        let published = self.member.wait_published();
        if call.require_leader || !DIAGNOSIS.contains(&(service, method)) {
            return published.await;
        }
        if self.has_no_data() {
            // After the time limit, the answer has the current state.
            let _ = tokio::time::timeout(DIAGNOSIS_WAIT_FOR_DATA, published).await;
        }
        Ok(())
    }

    /// Whether this member has never caught up with its cluster.
    fn has_no_data(&self) -> bool {
        let cluster = self.member.state.get().cluster.get();
        let member = cluster.member(cluster.local_id());
        // The name may come from `--initial-cluster`; the client URLs only come from the log.
        member.is_none_or(|member| member.client_urls.is_empty())
    }

    /// Whether this member has the member list of a cluster that has run without it, but not its
    /// users and roles. The list of a cluster that has never run comes from `--initial-cluster`.
    pub(crate) fn is_joining(&self) -> bool {
        if self.member.lifecycle.is_published() || !self.has_no_data() {
            return false;
        }
        let cluster = self.member.state.get().cluster.get();
        // The members of a new cluster apply their first entries without a leader.
        self.member.progress.applied() == 0
            || self.member.progress.leader() != 0
            || cluster.member(cluster.local_id()).is_none()
            || cluster.members().any(|other| !other.client_urls.is_empty())
    }

    /// The checks of etcd's interceptors.
    pub(crate) fn admit(&self, call: &Call, learner_may: bool) -> Result<(), api::Error> {
        if !learner_may && self.member.state.get().is_learner() {
            return Err(api::Error::NotSupportedForLearner);
        }
        if call.require_leader && self.member.progress.leader() == 0 {
            return Err(self.no_leader());
        }
        Ok(())
    }

    /// [`Router::admit`] for a stream that lasts. With `hasleader` it waits for an election that is in
    /// progress: the clients of a leader that has stopped arrive just then.
    pub(crate) async fn admit_stream(&self, call: &Call) -> Result<(), api::Error> {
        let member = &self.member;
        if call.require_leader
            && member.progress.leader() == 0
            && let Some(lost) = member.progress.leader_lost_at()
        {
            let deadline = lost + ELECTION_TIMEOUTS * member.config.raft.election_timeout();
            // Boxed, so that the tasks of other calls stay small.
            let _ = Box::pin(member.wait_leader(deadline)).await;
        }
        self.admit(call, false)
    }

    /// The error for a call that needs a leader. At `no leader`, Go clients end their watches and
    /// leases, so a member that leaves the cluster sends them to another one instead.
    pub(crate) fn no_leader(&self) -> api::Error {
        let member = &self.member;
        match member.lifecycle.is_leaving()
            || member.state.get().cluster.get().is_removed(member.id)
        {
            true => api::Error::Stopped,
            false => api::Error::NoLeader,
        }
    }

    /// Checks what the method needs while authentication is enabled.
    pub(crate) async fn permit(
        &self,
        credentials: &Credentials,
        needs: Needs,
    ) -> Result<(), api::Error> {
        let (Needs::User(basis) | Needs::Root(basis)) = needs else {
            return Ok(());
        };
        let (member, raft_client) = (&self.member, &self.raft_client);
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
}
