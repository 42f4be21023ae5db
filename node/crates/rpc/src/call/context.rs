//! The context of a handler: the member that it works on, and the metadata of its call.

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use mvcc::watch::WatchStream;
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;
use server::{Member, RaftClient};
use telemetry::trace::Span;

use crate::config::Config;
use crate::observation::client_usage::{Caller, Chosen, Listed, ThreadUsage};
use crate::origin::Origin;
use crate::shared::Shared;
use crate::shared::cold_reads::ColdReads;
use crate::shared::due::Due;
use crate::shared::read_turns::ReadTurns;

/// What all calls of one runtime share.
pub struct Context {
    pub(crate) member: Arc<Member>,
    pub(crate) raft_client: Arc<RaftClient>,
    pub(crate) config: Config,
    pub(crate) shared: Arc<Shared>,
    /// The watch streams of this runtime that must be woken.
    pub(crate) due_streams: Due,
    pub(crate) cold_reads: ColdReads,
    pub(crate) read_turns: ReadTurns,
    usage: ThreadUsage,
}

/// The metadata that every call can have.
#[derive(Debug, Clone)]
pub(crate) struct CallInfo {
    /// `hasleader: true`: the call fails when there is no leader.
    pub require_leader: bool,
    /// The token or certificate name as the client sent it. The token is not verified yet.
    pub credentials: Credentials,
    /// The parent of the spans of its requests.
    pub span: Span,
    pub origin: Arc<Origin>,
    /// Whether it comes from etcd's Go client, which repeats a rejected call.
    pub is_repeated: bool,
    /// The end of its `grpc-timeout`.
    pub deadline: Option<Instant>,
}

/// The additional metadata of a call that changes the membership, or of the `Status` before one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChangeOptions {
    /// The change is made only if the membership has this digest.
    pub expected: Option<Digest>,
    /// For `MemberAdd`: promote the learner as soon as it is ready.
    pub promote_when_ready: bool,
    /// For `Status`: test the disks first.
    pub tests_disks: bool,
    /// For `Status`: add the member's findings to etcd's errors. Other callers must not get them,
    /// because kubeadm and RKE2 count a member with any error as failed, although it may serve.
    pub wants_findings: bool,
}

impl Context {
    /// The context of one serving runtime of `member`, which has this `raft_client` for it.
    pub fn new(
        member: Arc<Member>,
        raft_client: Arc<RaftClient>,
        config: Config,
        shared: Arc<Shared>,
    ) -> Self {
        let usage = ThreadUsage::new(shared.usage.clone());
        Self {
            member,
            raft_client,
            config,
            shared,
            due_streams: Due::default(),
            cold_reads: ColdReads::default(),
            read_turns: ReadTurns::default(),
            usage,
        }
    }

    /// A response header at the given revision.
    pub(crate) fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.member.cluster_id,
            member_id: self.member.id.0,
            revision,
            raft_term: self.member.progress.term(),
        }
    }

    /// Sets the IDs and the term of a header that has only a revision.
    pub(crate) fn fill(&self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(self.header(revision));
    }

    /// Decides whether a call that has arrived at `began` counts in the usage. `None` if usage is
    /// switched off, or if another call stands for this one.
    #[inline]
    pub(crate) fn choose_for_usage(&self, call: &CallInfo, began: Instant) -> Option<Chosen<'_>> {
        if !self.config.has_usage {
            return None;
        }
        self.usage.choose(began, || self.caller(call))
    }

    /// Counts the watchers of a stream for its client. `None` if usage is switched off.
    pub(crate) fn list_for_usage(
        &self,
        call: &CallInfo,
        stream: &Arc<WatchStream>,
    ) -> Option<Listed<'_>> {
        self.config.has_usage.then(|| self.shared.usage.list(self.caller(call), stream))
    }

    fn caller(&self, call: &CallInfo) -> Caller {
        Caller { name: self.member.name_of(&call.credentials), remote: call.origin.remote }
    }
}
