//! The context of a handler: the member that it works on, and the metadata of its call.

use std::sync::Arc;

use api::etcdserverpb as pb;
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;
use server::{Member, RaftClient};
use telemetry::trace::Span;
use tls::Remote;

use crate::config::Config;

/// What all calls of one runtime share.
pub struct Context {
    pub member: Arc<Member>,
    pub raft_client: Arc<RaftClient>,
    pub config: Config,
}

/// The metadata that every call can have.
#[derive(Debug)]
pub(crate) struct CallInfo {
    /// `hasleader: true`: the call fails when there is no leader.
    pub require_leader: bool,
    /// The token or certificate name as the client sent it. The token is not verified yet.
    pub credentials: Credentials,
    /// The parent of the spans of its requests.
    pub span: Span,
    pub remote: Remote,
}

/// The additional metadata of a call that changes the membership, or of the `Status` before one.
#[derive(Debug)]
pub(crate) struct ChangeOptions {
    /// The change is made only if the membership has this digest.
    pub expected: Option<Digest>,
    /// For `MemberAdd`: promote the learner as soon as it is ready.
    pub promote_when_ready: bool,
    /// For `Status`: test the disks first.
    pub tests_disks: bool,
}

impl Context {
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
}
