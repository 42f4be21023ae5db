//! The lines of the audit log about changes that need no call on this member: the end of a lease,
//! and compactions, alarms and membership changes, which members also request themselves or through
//! the peer port. Every member writes them, so they do not depend on the one that proposed the entry.

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use apply::{Applier, Outcome, Response};
use audit::{Log, subjects};
use bytes::Bytes;
use lease::LeaseId;
use membership::Applied;
use prost::Message as _;
use raftpb::{Entry, EntryType};

/// The keys of a lease are queued in parts of this many, so that the writer can begin with the first.
const KEYS_PER_EVENT: usize = 256;

/// [`pb::InternalRaftRequest`] without the requests that are frequent or large.
#[derive(prost::Message)]
struct RareRequest {
    #[prost(message, optional, tag = "7")]
    compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<pb::AlarmRequest>,
}

impl RareRequest {
    fn of(entry: &Entry) -> Self {
        let data = if entry.entry_type() == EntryType::EntryNormal { &entry.data[..] } else { &[] };
        Self::decode(data).unwrap_or_default()
    }
}

/// Whether an entry requests a compaction.
pub(super) fn is_compaction(entry: &Entry) -> bool {
    RareRequest::of(entry).compaction.is_some()
}

/// An entry that is about to be applied.
pub(super) struct AuditedEntry {
    request: RareRequest,
    /// The keys of the lease that it revokes, as far as the policy selects them.
    keys: Vec<Bytes>,
}

impl AuditedEntry {
    /// To be called before the entry is applied, while its lease has its keys.
    pub(super) fn read(log: &Log, applier: &Applier, entry: &Entry) -> Self {
        let request = RareRequest::of(entry);
        let keys = request.lease_revoke.as_ref().map_or_else(Vec::new, |revoke| {
            applier.lessor().with_keys(LeaseId(revoke.id), |keys| {
                let selected = keys.filter(|key| log.config.policy.writes.overlap(key, b""));
                selected.map(Bytes::copy_from_slice).collect()
            })
        });
        Self { request, keys }
    }

    /// Adds its lines, if it has changed something.
    pub(super) fn log(self, log: &Log, applied: &Outcome) {
        let outcome = || audit::Outcome { index: applied.index, ..Default::default() };
        if let Some(change) =
            applied.conf_change.as_ref().and_then(|change| change.applied.as_ref())
        {
            let (method, id, urls) = match change {
                Applied::Added(member) => ("Applied.MemberAdd", member.id, &member.peer_urls[..]),
                Applied::Promoted(id) => ("Applied.MemberPromote", *id, &[][..]),
                Applied::Removed(id) => ("Applied.MemberRemove", *id, &[][..]),
                Applied::Updated(id, Some(urls)) => ("Applied.MemberUpdate", *id, &urls[..]),
                Applied::Updated(_, None) => return,
            };
            return log.add_own(method, &subjects::member(id.0, urls), outcome());
        }
        match (&applied.result, &self.request) {
            (
                Some(Ok(Response::LeaseRevoke(response))),
                RareRequest { lease_revoke: Some(revoke), .. },
            ) => {
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                for keys in self.keys.chunks(KEYS_PER_EVENT) {
                    let subject = subjects::deletion(keys).of_lease(revoke.id);
                    let outcome = audit::Outcome { revision, deleted: Some(1), ..outcome() };
                    log.add_own("Applied.LeaseEnd", &subject, outcome);
                }
            }
            (Some(Ok(Response::Compaction(_))), RareRequest { compaction: Some(request), .. }) => {
                log.add_own("Applied.Compact", &subjects::compaction(request), outcome());
            }
            (Some(Ok(Response::Alarm(response))), RareRequest { alarm: Some(request), .. })
                if request.action() != AlarmAction::Get && !response.alarms.is_empty() =>
            {
                log.add_own("Applied.Alarm", &subjects::alarm(request), outcome());
            }
            _ => {}
        }
    }
}
